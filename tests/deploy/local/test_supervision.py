"""deploy/local/supervision.py: lives of a process as its launcher sees them, by a model that knows no
table."""

import random

import pytest

from deploy.local.supervision import (
    BACKOFF_FIRST_MS,
    BACKOFF_MOST_MS,
    LONG_LIFE_MS,
    ImpossibleEvent,
    Order,
    ProcessAction,
    ProcessEvent,
    ProcessState,
    Supervision,
)
from tests.support.seeds import seeds


def in_state(state: ProcessState) -> Supervision:
    core = Supervision()
    core.state = state
    return core


ALIVE = {ProcessState.STARTING, ProcessState.RUNNING}


@pytest.mark.parametrize("seed", seeds(100))
def test_a_process_is_spawned_again_exactly_when_it_may_be(seed: int) -> None:
    rng, core, now_ms = random.Random(seed), Supervision(), 0
    assert core.handle(ProcessEvent.START, now_ms) == [Order(ProcessAction.SPAWN)]
    for _ in range(rng.randrange(20)):
        now_ms += rng.randrange(2 * LONG_LIFE_MS)
        if rng.random() < 0.5:
            assert core.handle(ProcessEvent.READY, now_ms) == []
        (order,) = core.exited(now_ms, restarts=True)
        assert BACKOFF_FIRST_MS <= order.timer_ms <= BACKOFF_MOST_MS
        assert core.handle(ProcessEvent.TIMER, now_ms) == [Order(ProcessAction.SPAWN)]

    assert core.exited(now_ms, restarts=False) == []
    assert core.state is ProcessState.ENDED


@pytest.mark.parametrize(
    ("state", "event"),
    [
        (state, event)
        for state in ProcessState
        if state not in ALIVE
        for event in (ProcessEvent.EXIT_AGAIN, ProcessEvent.READY)
    ]
    + [(state, ProcessEvent.START) for state in ProcessState if state is not ProcessState.IDLE]
    + [(state, ProcessEvent.TIMER) for state in ProcessState if state is not ProcessState.WAITING],
)
def test_an_impossible_event_is_rejected(state: ProcessState, event: ProcessEvent) -> None:
    core = in_state(state)
    with pytest.raises(ImpossibleEvent, match=state.value):
        core.handle(event, 0)
    assert core.state is state


@pytest.mark.parametrize("state", list(ProcessState))
def test_a_release_ends_the_supervision(state: ProcessState) -> None:
    core = in_state(state)
    assert core.handle(ProcessEvent.RELEASE, 0) == []
    assert core.state is ProcessState.ENDED


def live_and_die(core: Supervision, now_ms: int, life_ms: int) -> tuple[int, int]:
    """One life from its spawn at `now_ms` to the next spawn: that moment, and the back-off before it."""
    core.handle(ProcessEvent.READY, now_ms)
    (order,) = core.exited(now_ms + life_ms, restarts=True)
    assert order.action is ProcessAction.ARM_BACKOFF
    later_ms = now_ms + life_ms + order.timer_ms
    assert core.handle(ProcessEvent.TIMER, later_ms) == [Order(ProcessAction.SPAWN)]
    return later_ms, order.timer_ms


def test_backoff_doubles_up_to_its_limit_and_forgives_after_a_long_life() -> None:
    core = Supervision()
    assert core.handle(ProcessEvent.START, 0) == [Order(ProcessAction.SPAWN)]
    now_ms, waits = 0, []
    for _ in range(7):
        now_ms, wait_ms = live_and_die(core, now_ms, life_ms=100)
        waits.append(wait_ms)
    assert waits == [BACKOFF_FIRST_MS * 2**n for n in range(5)] + [BACKOFF_MOST_MS] * 2
    now_ms, wait_ms = live_and_die(core, now_ms, life_ms=LONG_LIFE_MS)
    assert wait_ms == BACKOFF_FIRST_MS
    assert core.lives == 9


def test_hurrying_skips_only_the_first_pause() -> None:
    core = Supervision()
    core.handle(ProcessEvent.START, 0)
    waits = []
    for now_ms in (100, 200, 200 + LONG_LIFE_MS):
        waits += [each.timer_ms for each in core.exited(now_ms, restarts=True, hurries=True)]
        core.handle(ProcessEvent.TIMER, now_ms)
    assert waits == [0, 2 * BACKOFF_FIRST_MS, 0]
