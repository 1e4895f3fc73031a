"""Work in steps, between which clients are served. `Session.reply_in_steps` runs it for a command.

A report yields wherever it may be interrupted, and `in_slices` decides where it is. The clock decides,
because the same step takes ten times as long at its first call or on a slow machine.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from time import perf_counter
from typing import Final

type Steps[T] = Generator[None, None, T]

SLICE_S: Final = 0.000_15  # a request through a router may meet one slice on each way
SLICE_S_MAX: Final = 0.000_5


def in_slices[T](steps: Steps[T]) -> Steps[T]:
    """Joins short steps into slices of SLICE_S, plus the step that is running.

    Where the clients' own turns are long, a slice takes half as long as those. So a busy server's reports end
    before their timeouts.
    """
    slice_s = SLICE_S
    while True:
        until_s = perf_counter() + slice_s
        try:
            next(steps)
            while perf_counter() < until_s:
                next(steps)
        except StopIteration as end:
            result: T = end.value
            return result

        paused_s = perf_counter()
        yield
        slice_s = min(max(SLICE_S, (perf_counter() - paused_s) / 2), SLICE_S_MAX)


def at_once[T](steps: Steps[T]) -> T:
    """Takes all steps, and returns their result."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


class SharedSteps[T]:
    """Work that is done once for several clients. Each advances it, so any of them may leave.

    Args:
        begin: called again by the next client if its steps have raised an exception.
    """

    __slots__ = ("__weakref__", "_begin", "_results", "_running")

    def __init__(self, begin: Callable[[], Steps[T]]) -> None:
        self._begin = begin
        self._running: Steps[T] | None = None
        self._results: tuple[T, ...] = ()

    @property
    def has_begun(self) -> bool:
        return bool(self._running or self._results)

    def follow(self) -> Steps[T]:
        """The steps that are left."""
        while not self._results:
            running = self._running or self._begin()
            self._running = None
            try:
                next(running)
            except StopIteration as end:
                self._results = (end.value,)
            else:
                self._running = running
                yield
        return self._results[0]
