"""Lets trio's event loop and the socket loop (the pump) share one thread. The pump sleeps for both, and only
while no trio task can run.

    trio: run what is ready -> (epoll_wait 0) -> run what is ready -> ... nothing is ready but this task
    pump:    epoll_wait(clients and trio's own epoll descriptor, until trio's next deadline)

Trio always finds this task ready, so trio never sleeps. The pump sleeps until a client sends data, until
trio's next deadline, or until a socket, thread or signal that trio waits for is ready (trio's epoll
descriptor shows all three). While clients keep the pump busy, the same events give control to trio: the pump
checks for them after each turn, which lasts 1 ms plus one command.

A task that another task has woken does not show in epoll. `RunnableTasks` tracks such tasks.

The pump reads trio's next deadline only when it begins to run. So a command's handler or a callback of the
pump must not shorten a task's deadline: it wakes the task instead. A pass through trio after each of them
would cost twice as much as a short command.

The node's beat is no task: the pump runs its steps between two turns. The periodic tasks run a turn
themselves between their steps, if a client waits (foundation/waiting_clients.py).

A command or a script may run long, but the lease and gossip cannot wait. So it halts every few ms, together
with the pump's turn, and the few tasks that may run get a pass through trio (halting.py).
"""

from __future__ import annotations

import math
import os
import select
import socket
from collections.abc import Callable, Iterator
from typing import Final

import trio
import trio.lowlevel

from foundation.alarm import alarm_clock
from foundation.timer_alignment import IDLE_BEAT_MS
from foundation.waiting_clients import offering
from node.engine.memory.checkpoints import is_halted
from node.engine.scripts.long_work import LongWork
from node.engine.sockets.pump import Pump
from node.halting import release_held

# How long the pump runs while a trio task is ready. The last turn adds up to 1 ms (TURN_US in
# sockets/pump.pyx), so a task waits up to 2 ms. One pass through trio costs about 60 us, or 6 %.
SHARED_US: Final = 1_000
# How long the pump runs while no task is ready. It bounds the delay of events that wake neither loop.
ALONE_US: Final = 1_000 * IDLE_BEAT_MS
# After a halt, the tasks that have waited get at most this many passes through trio before the next request.
CATCH_UP_PASSES: Final = 32
SLEEP_MAX_S: Final = 60.0  # when trio has no deadline at all
SEARCH_ROUNDS: Final = 100
TICKS_PAUSE_S: Final = 0.002  # the pump needs 10 ms to calibrate its tick counter


class RunnableTasks(trio.abc.Instrument):
    """Tracks the runnable trio tasks, and notifies the pump of each new one."""

    def __init__(self, pump: Pump, own: trio.lowlevel.Task) -> None:
        self._pump = pump
        self._own = own
        self._ready: set[trio.lowlevel.Task] = set()

    @property
    def ready(self) -> bool:
        return bool(self._ready)

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        if task is not self._own:
            self._ready.add(task)
            self._pump.leave_soon()

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self._ready.discard(task)


async def drive_pump(
    pump: Pump,
    on_halt: Callable[[], None] | None = lambda: None,
    beat: Iterator[int] | None = None,
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs the pump whenever clients have work for it, until cancelled.

    Args:
        on_halt: called in each halt of a long request. None: requests never halt.
        beat: see LongWork. The rules for a command's handler apply to its steps.
    """
    bystanders = RunnableTasks(pump, trio.lowlevel.current_task())
    trio.lowlevel.add_instrument(bystanders)
    turns = LongWork(pump, on_halt is not None, beat)
    try:
        pump.watch_others(await epoll_of_trio())
        while not pump.measure_ticks():  # noqa: ASYNC110 (time itself is awaited)
            await trio.sleep(TICKS_PAUSE_S)
        with alarm_clock() as alarms, offering(turns):
            task_status.started()
            while True:
                if release_held():
                    await _let_tasks_run(bystanders)
                if turns.halted and on_halt is not None:
                    on_halt()
                sleep_us = 0
                if not bystanders.ready and not turns.halted:
                    deadline_s = trio.lowlevel.current_statistics().seconds_to_next_deadline
                    sleep_s = min(deadline_s, alarms.seconds_to_next(), SLEEP_MAX_S)
                    sleep_us = math.ceil(max(0, sleep_s) * 1_000_000)
                turns.run(ALONE_US if sleep_us else SHARED_US, sleep_us)
                alarms.ring_due()
                await trio.lowlevel.checkpoint()
    finally:
        turns.close()
        release_held()
        trio.lowlevel.remove_instrument(bystanders)


async def _let_tasks_run(bystanders: RunnableTasks) -> None:
    for _ in range(CATCH_UP_PASSES):
        if bystanders.ready and not is_halted():
            await trio.lowlevel.checkpoint()


async def epoll_of_trio() -> int:
    """The descriptor that trio's event loop waits on.

    Trio does not expose it. So trio watches a new socket, and we ask each epoll descriptor about it.

    Raises:
        RuntimeError: the descriptor was not found.
    """
    watched, other = socket.socketpair()
    with watched, other:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.lowlevel.wait_readable, watched)
            try:
                for _ in range(SEARCH_ROUNDS):
                    await trio.lowlevel.checkpoint()
                    found = _epoll_that_watches(watched.fileno())
                    if found is not None:
                        return found
            finally:
                nursery.cancel_scope.cancel()
    raise RuntimeError("cannot find the descriptor of trio's event loop")


def _epoll_that_watches(fd: int) -> int | None:
    for entry in sorted(os.listdir("/proc/self/fd"), key=int):
        try:
            if os.readlink(f"/proc/self/fd/{entry}") != "anon_inode:[eventpoll]":
                continue
            with select.epoll.fromfd(os.dup(int(entry))) as epoll:
                epoll.modify(fd, select.EPOLLIN | select.EPOLLONESHOT)  # what trio has asked for
            return int(entry)
        except FileNotFoundError:  # it does not watch `fd`, or was just closed, as that of the listing is
            continue
    return None
