"""A timer for tasks that wake many times a minute in an idle process. Part of the trio shell.

A trio timeout is a cancel scope and an exception, which cost more than most of these tasks do when they
wake. A node's event loop computes its own sleep anyway (node/event_loop.py), so it rings alarms directly.
Without such a loop an alarm uses a trio timeout.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager

import trio
from trio.lowlevel import Abort, RunVar, Task, current_task, reschedule, wait_task_rescheduled

from foundation.waiting_clients import serve_waiting_clients


class Alarm:
    """A timer on which one task sleeps. Other tasks may wake it early."""

    def __init__(self) -> None:
        self._task: Task | None = None
        self._rung = False

    @property
    def is_sleeping(self) -> bool:
        """Whether a task waits for it, and has not been woken."""
        return self._task is not None

    def ring(self) -> None:
        """Ends the current sleep, or the next one if no task is sleeping."""
        task, self._task = self._task, None
        if task is None:
            self._rung = True
        else:
            reschedule(task)

    async def sleep(self, duration_ms: int) -> None:
        """Returns after `duration_ms`, or after a `ring`. A checkpoint."""
        clock = _CLOCK.get()
        if self._rung or duration_ms <= 0:
            await trio.lowlevel.checkpoint()
        elif clock is None:
            with trio.move_on_after(duration_ms / 1000):
                self._task = current_task()
                await wait_task_rescheduled(self._abort)
        else:
            await self._sleep_on(clock, duration_ms)
        self._rung = False

    async def _sleep_on(self, clock: AlarmClock, duration_ms: int) -> None:
        """Clients need not wait for the task's work and for the passes through trio around it in a row."""
        due_s = trio.current_time() + duration_ms / 1000
        await serve_waiting_clients()
        if self._rung or _CLOCK.get() is not clock:  # a request has rung, or the loop has ended in a halt
            await trio.lowlevel.checkpoint()
            return

        clock.due_s[self] = due_s
        self._task = current_task()
        try:
            await wait_task_rescheduled(self._abort)
        finally:
            del clock.due_s[self]

        if trio.current_time() >= due_s:  # whoever rings earlier is waiting for the task
            await serve_waiting_clients()

    def _abort(self, _raise_cancel: object) -> Abort:
        self._task = None
        return Abort.SUCCEEDED


class AlarmClock:
    """The alarms that tasks sleep on, for the loop that rings them.

    Attributes:
        due_s: when each rings, on trio's clock.
    """

    def __init__(self) -> None:
        self.due_s: dict[Alarm, float] = {}

    def seconds_to_next(self) -> float:
        return min(self.due_s.values(), default=math.inf) - trio.current_time()

    def ring_due(self) -> None:
        """Rings the alarms whose time has come."""
        now_s = trio.current_time()
        for alarm, due_s in self.due_s.items():
            if due_s <= now_s and alarm.is_sleeping:
                alarm.ring()


_CLOCK: RunVar[AlarmClock | None] = RunVar("alarm clock", default=None)
_LOOPS: RunVar[int] = RunVar("loops that ring alarms", default=0)


@contextmanager
def alarm_clock() -> Iterator[AlarmClock]:
    """Within the block the caller must call `ring_due` on time. At its end all sleepers are woken."""
    clock = _CLOCK.get() or AlarmClock()
    _CLOCK.set(clock)
    _LOOPS.set(_LOOPS.get() + 1)  # several nodes may share one trio run
    try:
        yield clock
    finally:
        _LOOPS.set(_LOOPS.get() - 1)
        if not _LOOPS.get():
            _CLOCK.set(None)
            for alarm in clock.due_s:
                alarm.ring()
