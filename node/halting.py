"""Decides which trio tasks run while a request is halted: none, except those started through `despite_halts`.

A halted request has left data, replies and the stream of effects half done, so the engine is closed. Every
other task of the node is *held*: when trio resumes it during a halt, it sleeps on until the request has
ended. So its code always runs between two requests, and needs to know nothing of halts.
docs/internals/halting.md explains the whole.

Trio cannot suspend a task from outside. So each held task's coroutine is wrapped, by replacing `Task.coro`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final, cast

import trio
from trio.lowlevel import Abort, RunVar, Task, current_task, reschedule, wait_task_rescheduled

from node.engine.memory.checkpoints import Job, is_halted
from node.engine.requests.engine import Engine

# A shutdown or a change of the primary stops a request that has run this long, if it has not written.
STOP_AFTER_MS: Final = 1000
RECENT_MS: Final = 1000


class _Holder(trio.abc.Instrument):
    """Makes the children of held tasks held too, and keeps those that wait for the end of the halt."""

    def __init__(self) -> None:
        self.waiting: list[Task] = []

    def task_spawned(self, task: Task) -> None:
        parent = None if task.parent_nursery is None else task.parent_nursery.parent_task
        if parent is not None and isinstance(parent.coro, _Held) and parent.coro.is_on:
            _Held.wrap(task, self)


class _Held:
    """Stands in for a task's coroutine. During a halt it keeps what trio sends, and goes back to sleep."""

    def __init__(self, task: Task, holder: _Holder) -> None:
        self.is_on = True
        self._task, self._coroutine, self._holder = task, task.coro, holder
        self._kept: list[Any] = []

    @classmethod
    def wrap(cls, task: Task, holder: _Holder) -> None:
        if not isinstance(task.coro, cls):
            task.coro = cast("Any", cls(task, holder))

    def send(self, outcome: Any) -> object:
        if self._kept:
            outcome = self._kept.pop()
        if not (self.is_on and is_halted()):
            return self._coroutine.send(outcome)
        self._kept.append(outcome)
        self._holder.waiting.append(self._task)
        sleep = wait_task_rescheduled(lambda _raise_cancel: Abort.FAILED)  # noqa: ASYNC105  driven by hand
        return sleep.send(None)

    def __getattr__(self, name: str) -> object:
        return getattr(self._coroutine, name)


_HOLDER: RunVar[_Holder | None] = RunVar("holder of tasks", default=None)


def hold_during_halts() -> None:
    """From now on the current task, and all that it starts, run only between requests."""
    holder = _HOLDER.get()
    if holder is None:
        _HOLDER.set(holder := _Holder())
        trio.lowlevel.add_instrument(holder)
    _Held.wrap(current_task(), holder)


async def despite_halts[**P, T](function: Callable[P, Awaitable[T]], *args: P.args, **kwargs: P.kwargs) -> T:
    """Runs `function` and the tasks that it starts during halts too. Start it as a task of its own.

    They may read the engine's counters. Anything else raises EngineClosed during a halt.
    """
    coroutine: object = current_task().coro
    if isinstance(coroutine, _Held):
        coroutine.is_on = False
    return await function(*args, **kwargs)


def release_held() -> bool:
    """Resumes the tasks that have waited for the end of a halt. Returns whether there were any."""
    holder = _HOLDER.get()
    if holder is None or not holder.waiting or is_halted():
        return False
    waiting, holder.waiting = holder.waiting, []
    for task in waiting:
        reschedule(task)
    return True


def recent_halt_ms(engine: Engine, now_ms: int) -> int:
    """The duration of the last long request if it has just ended, so that another may follow; otherwise 0.

    Each wait of a held task then costs a whole request. Work with deadlines pauses the clients first.
    """
    return engine.last_halt_ms if now_ms - engine.halt_ended_ms < RECENT_MS else 0


async def run_as_request[T](function: Callable[[], T]) -> T:
    """Runs `function` as a request, so that it can halt. Returns or raises what it does."""
    job = Job(function)
    while not job.done and is_halted():
        await trio.lowlevel.cancel_shielded_checkpoint()
    if not job.done:  # the pump has abandoned it, because the process ends
        await trio.sleep_forever()
    try:
        return job.result()
    finally:
        del job  # its exception refers to this frame: a cycle that would keep the result
