"""Alarms behave alike with a loop that rings them and without."""

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from foundation.alarm import Alarm, alarm_clock


async def ring_alarms(task_status: trio.TaskStatus[None]) -> None:
    with alarm_clock() as clock:
        task_status.started()
        while True:
            await trio.sleep(1)
            clock.ring_due()


@pytest.mark.parametrize("with_loop", [False, True])
async def test_a_sleep_ends_in_time_when_rung_and_when_cancelled(
    autojump_clock: MockClock, nursery: trio.Nursery, with_loop: bool
) -> None:
    if with_loop:
        await nursery.start(ring_alarms)
    alarm = Alarm()
    alarm.ring()
    await alarm.sleep(9_000)
    async with trio.open_nursery() as sleepers:
        sleepers.start_soon(alarm.sleep, 9_000)
        await wait_all_tasks_blocked()
        alarm.ring()
        alarm.ring()
    assert trio.current_time() == 0
    with trio.move_on_after(2):
        await alarm.sleep(3_000)
    await alarm.sleep(4_500)
    assert trio.current_time() == (7 if with_loop else 6.5)


async def test_nobody_sleeps_for_ever_when_the_loop_ends(autojump_clock: MockClock) -> None:
    with trio.fail_after(10):
        async with trio.open_nursery() as nursery:
            with alarm_clock():
                nursery.start_soon(Alarm().sleep, 9_000)
                await wait_all_tasks_blocked()
    assert trio.current_time() == 0


async def test_alarms_of_one_beat_ring_together_and_on_time(
    mock_clock: MockClock, nursery: trio.Nursery
) -> None:
    alarms = [Alarm(), Alarm()]
    with alarm_clock() as clock:
        for each in alarms:
            nursery.start_soon(each.sleep, 1)
        await wait_all_tasks_blocked()
        assert clock.seconds_to_next() == 0.001

        mock_clock.jump(0.001)
        clock.ring_due()
        assert not any(each.is_sleeping for each in alarms)
