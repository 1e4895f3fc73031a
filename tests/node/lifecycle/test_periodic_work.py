"""Clients are served between the steps of periodic work, and never see or disturb half of a step."""

import socket
import time
from contextlib import asynccontextmanager
from itertools import count

import pytest
import trio

from client.resp import encode_command
from foundation.alarm import Alarm
from foundation.waiting_clients import clients_are_waiting, serve_waiting_clients
from node.engine.memory.checkpoints import Job, is_halted, with_checkpoints
from node.engine.requests.reply import OK
from node.engine.sockets.pump import boottime_ms
from node.event_loop import drive_pump
from node.halting import despite_halts, hold_during_halts
from tests.support.oracle import Ours
from tests.support.pumps import make
from tests.support.waiting import until

NEVER_MS = 1 << 50


class Served:
    """A node's engine with one client, whose requests are in the socket as soon as it has sent them."""

    def __init__(self):
        self.ours = Ours()
        self.events = []
        self.halts = 0
        self.client = socket.socket()
        self.client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def send(self, name):
        self.client.sendall(encode_command(name))

    def command(self, name, work=lambda: None):
        def handle(_session, _args):
            work()
            self.events.append(name)
            return OK

        self.ours.engine.add_command(make(name, 1, handle))

    def halt_thrice(self):
        until_halts = self.halts + 3
        for _ in with_checkpoints(count()):
            if self.halts >= until_halts:
                return

    def _count_halt(self):
        self.halts += 1

    @asynccontextmanager
    async def running(self, beat=None):
        hold_during_halts()
        pump = self.ours.pump
        with socket.create_server(("127.0.0.1", 0)) as listener, self.client, trio.fail_after(30):
            listener.setblocking(False)
            async with trio.open_nursery() as nursery:
                await nursery.start(despite_halts, drive_pump, pump, self._count_halt, beat)
                pump.listen(listener.fileno())
                self.client.connect(listener.getsockname())
                await until(lambda: pump.sessions)
                await trio.sleep(0.01)  # the pump has slept, and so has time to spare
                yield
                pump.close_all()
                nursery.cancel_scope.cancel()


async def test_a_task_serves_a_waiting_client_before_any_other_task_runs():
    served = Served()
    served.command("note")

    async def other():
        served.events.append("other task")

    async with served.running(), trio.open_nursery() as nursery:
        assert not clients_are_waiting()
        nursery.start_soon(other)
        served.send("note")
        assert clients_are_waiting()
        await serve_waiting_clients()
        assert served.events == ["note"]


async def test_a_request_that_halts_holds_the_task_that_serves_it():
    served = Served()
    served.command("long", served.halt_thrice)
    served.command("note")
    async with served.running():
        served.send("long")
        await serve_waiting_clients()
        assert (served.events, served.halts, is_halted()) == (["long"], 3, False)

        served.send("note")
        assert not clients_are_waiting()  # the tasks that have waited go first


@pytest.mark.parametrize("halts", [False, True])
async def test_a_task_takes_no_further_step_after_it_has_served_the_request_that_cancels_it(halts):
    """As SHUTDOWN ABORT does. The next step of a shutdown would pause the writes for ever."""
    served, scope = Served(), trio.CancelScope()

    def abort():
        if halts:
            served.halt_thrice()
        scope.cancel()

    served.command("abort", abort)
    async with served.running():
        with scope:
            served.send("abort")
            await serve_waiting_clients()
            served.events.append("next step")
        assert (served.events, is_halted()) == (["abort"], False)


async def test_busy_clients_cannot_keep_a_task_from_its_work():
    served = Served()
    served.command("slow", lambda: time.sleep(0.001))
    async with served.running():
        for _ in range(5):
            served.send("slow")
            await serve_waiting_clients()
        assert served.events == ["slow"]
        await until(lambda: len(served.events) == 5)


async def test_an_alarm_hears_the_request_that_it_serves_before_its_sleep():
    served, alarm = Served(), Alarm()
    served.command("ring", alarm.ring)
    async with served.running():
        served.send("ring")
        await alarm.sleep(3_600_000)
        assert served.events == ["ring"]


def beat_with(is_ready, steps):
    """Runs the steps in one beat, as soon as the test is ready for them."""
    while not is_ready():
        yield boottime_ms() + 5
    for step in steps:
        step()
        yield 0
    yield NEVER_MS


async def test_a_client_is_served_between_two_steps_of_a_beat_and_never_within_one():
    served, ready, done = Served(), trio.Event(), trio.Event()
    served.command("note")

    def first():
        served.send("note")
        served.events.append("first")

    async with served.running(
        beat_with(ready.is_set, [first, lambda: served.events.append("second"), done.set])
    ):
        ready.set()
        await done.wait()
        assert served.events == ["first", "note", "second"]


async def test_a_beat_waits_for_the_end_of_a_halted_request_and_may_halt_itself():
    served, ready, done = Served(), trio.Event(), trio.Event()
    served.command("long", served.halt_thrice)

    def own_work():
        served.events.append(("beat", is_halted(), served.halts))
        Job(served.halt_thrice).result()
        served.events.append(("beat", is_halted(), served.halts))

    async with served.running(beat_with(ready.is_set, [lambda: served.send("long"), own_work, done.set])):
        ready.set()
        await done.wait()
        assert served.events == ["long", ("beat", False, 3), ("beat", False, 6)]


async def test_a_beat_without_work_for_tasks_needs_no_pass_through_trio():
    served, done = Served(), trio.Event()
    passes, seen = [], []

    class Passes(trio.abc.Instrument):
        def before_io_wait(self, timeout):
            passes.append(timeout)

    def beat():
        while len(seen) < 20:
            yield boottime_ms() + 2
            seen.extend([len(passes)] if passes else [])
        done.set()
        yield NEVER_MS

    async with served.running(beat()):
        trio.lowlevel.add_instrument(Passes())
        await done.wait()
    assert len(set(seen)) < 5
