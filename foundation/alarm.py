"""A timer for tasks that wake many times a minute in an idle process. Part of the trio shell.

A trio timeout is a cancel scope and an exception, which cost more than most of these tasks do when they
wake. A node's event loop computes its own sleep anyway (node/event_loop.py), so it rings alarms directly.
Without such a loop an alarm uses a trio timeout.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import starmap
from typing import Final

import trio
from trio.lowlevel import Abort, RunVar, Task, current_task, reschedule, wait_task_rescheduled

REST_S: Final = 0.003  # in which the requests that have waited for one task get their replies
LATE_MS_MAX: Final = 20  # a sleep that is no longer than this paces some work, and ends on time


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
        """Returns after `duration_ms` and up to LATE_MS_MAX more, or after a `ring`. A checkpoint."""
        clock = _CLOCK.get()
        if self._rung or duration_ms <= 0:
            await trio.lowlevel.checkpoint()
        elif clock is None:
            with trio.move_on_after(duration_ms / 1000):
                self._task = current_task()
                await wait_task_rescheduled(self._abort)
        else:
            due_s = trio.current_time() + duration_ms / 1000
            late_ms = LATE_MS_MAX if duration_ms > LATE_MS_MAX else 0
            clock.windows[self] = due_s, due_s + late_ms / 1000
            self._task = current_task()
            try:
                await wait_task_rescheduled(self._abort)
            finally:
                del clock.windows[self]
        self._rung = False

    def _abort(self, _raise_cancel: object) -> Abort:
        self._task = None
        return Abort.SUCCEEDED


class AlarmClock:
    """The alarms that tasks sleep on, for the loop that rings them.

    Attributes:
        windows: when each may ring at the earliest and must at the latest, on trio's clock.
    """

    def __init__(self) -> None:
        self.windows: dict[Alarm, tuple[float, float]] = {}
        self._rung_s = -math.inf

    def seconds_to_next(self) -> float:
        return min(starmap(self._turn_s, self.windows.values()), default=math.inf) - trio.current_time()

    def ring_due(self) -> None:
        """Rings the alarms whose turn has come."""
        now_s = trio.current_time()
        for alarm, window in self.windows.items():
            if alarm.is_sleeping and self._turn_s(*window) <= now_s:
                alarm.ring()
                self._rung_s = now_s

    def _turn_s(self, due_s: float, latest_s: float) -> float:
        """When an alarm rings: after a rest from the last one, and from gossip, which has the beat itself.

        Timers share their beats (timer_alignment.py), and their tasks in a row would make one long pause for
        the clients.
        """
        return min(max(due_s, self._rung_s) + REST_S, latest_s)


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
            for alarm in clock.windows:
                alarm.ring()
