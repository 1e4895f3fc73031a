"""Spreads the work for a crowd of clients over many passes of the event loop.

Trio runs every task that is ready before the pump has its next turn. A failover wakes thousands of waiting
clients at once, and the clients of the other shards must not wait for all of them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from node.network.boundary import boundary

CALLS_PER_PASS: Final = 6  # about as fast as the pool dials, so that few tasks exist at once
CROWD_MIN: Final = 16  # new calls in one pass


class Pacer:
    """A queue of calls. Callers add at most one for each connection, which is its limit.

    Args:
        start: starts a task that may run as long as the router.
    """

    def __init__(self, start: Callable[..., None]) -> None:
        self._start = start
        self._calls: deque[Callable[[], object]] = deque()

    def soon(self, call: Callable[[], object]) -> None:
        """Makes the call after the earlier ones, in a later pass."""
        if not self._calls:
            self._start(self._run)
        self._calls.append(call)

    async def _run(self) -> None:
        calls = self._calls
        while True:
            for _ in range(min(len(calls), CALLS_PER_PASS)):
                with boundary("a paced call"):
                    calls[0]()
                calls.popleft()
            if not calls:
                return
            await self._let_pump_read()

    async def _let_pump_read(self) -> None:
        """Sockets are read in the order of their events, so other clients stand behind a crowd's arrival."""
        while True:
            before = len(self._calls)
            await trio.lowlevel.checkpoint()
            await trio.lowlevel.checkpoint()  # the order within a pass is random, so one may miss the pump
            if len(self._calls) - before < CROWD_MIN:
                return
