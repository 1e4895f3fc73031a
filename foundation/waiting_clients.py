"""Lets periodic work serve the clients that wait for it, without a pass through trio.

A periodic task runs with cold caches, and so does the pass through trio around it. Together they would hold a
request for half a millisecond. A look at the clients' sockets costs a hundredth of that.

The event loop (node/event_loop.py) offers its clients here. Without such a loop, nobody waits.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol

from trio.lowlevel import RunVar, checkpoint, checkpoint_if_cancelled


class Clients(Protocol):
    """The clients of one event loop."""

    @property
    def halted(self) -> bool:
        """Whether a request is halted half way."""

    def are_waiting(self) -> bool:
        """Whether one has sent something, and the other tasks can spare the time for it."""

    def serve_waiting(self) -> None:
        """Runs one turn. It returns early if a request halts."""


_OFFERED: RunVar[tuple[Clients, ...]] = RunVar("clients of the event loops", default=())


@contextmanager
def offering(clients: Clients) -> Iterator[None]:
    """Within the block, tasks may serve these clients. Several nodes may share one trio run."""
    _OFFERED.set((*_OFFERED.get(), clients))
    try:
        yield
    finally:
        _OFFERED.set(tuple(each for each in _OFFERED.get() if each is not clients))


def clients_are_waiting() -> bool:
    """For a task that must first complete its step, and would rather not."""
    return any(clients.are_waiting() for clients in _OFFERED.get())


async def serve_waiting_clients() -> None:
    """Await it only where any other `await` could stand: a request may read or change anything.

    If a request halts, this is a checkpoint. So a task that halts hold (node/halting.py) goes on only after
    the request has ended. As after a sleep, a task that a request has cancelled does not go on at all.
    """
    for clients in _OFFERED.get():
        if clients.are_waiting():
            clients.serve_waiting()
            if clients.halted:
                await checkpoint()
            else:
                await checkpoint_if_cancelled()
