"""Several connections to a node with data tiering, so that a client that waits for the disk delays no other.

The compiled pool gives each client an idle lane (node/engine/proxy/backends.pyx). This module opens another
lane when all are busy, and closes those that are no longer used.

Rejected: one shared connection, on which the node refuses a request for a cold value. The node cannot tell
which of the later requests are from the same client, and must not overtake that request.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

import trio

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend
    from node.engine.sockets.pump import Pump

LANES_MAX: Final = 256  # for each node and identity. Further clients wait for an idle lane
RETRY_S: Final = 0.25  # after a lane could not be opened
UNUSED: Final = "the connection is unused"
HELLO_FIELD: Final = b"$7\r\ntiering\r\n:1\r\n"


class Lanes:
    """The connections of one identity to one node.

    Attributes:
        backends: the open lanes. The pool reads this very list, and prefers the first ones.
    """

    def __init__(self, pump: Pump) -> None:
        self.backends: list[Backend] = []
        self._pump = pump
        self._is_growing = False

    def lead_with(self, backend: Backend) -> None:
        """Makes the pool's connection to the node the first lane."""
        self.backends.insert(0, backend)
        backend.lanes = self.backends

    def may_grow(self) -> bool:
        """Whether to open a lane now. If so, the caller must run `grow`."""
        if self._is_growing or len(self.backends) >= LANES_MAX:
            return False
        self._is_growing = True
        return True

    async def grow(self, connect: Callable[[], Awaitable[Backend | None]]) -> None:
        """Adds the connection that `connect` returns. Without one, clients take turns on the open lanes."""
        try:
            if (backend := await connect()) is None:
                await trio.sleep(RETRY_S)
            else:
                backend.lanes = None
                self.backends.append(backend)
        finally:
            self._is_growing = False

    def lost(self, backend: Backend) -> bool:
        """Forgets a connection that has ended. Returns whether it was one of these."""
        if backend not in self.backends:
            return False
        self.backends.remove(backend)
        backend.lanes = None
        if backend.close_reason != UNUSED:  # each idle lane to a dead machine would cost a timeout
            self.close_idle(until_ms=backend.engine.monotonic_now_ms)
        return True

    def close_idle(self, until_ms: int) -> None:
        """Closes the additional lanes that have been idle since `until_ms` or earlier."""
        for backend in self.backends[::-1]:
            is_idle = not backend.owed and backend.heard_ms <= until_ms
            if backend.lanes is None and is_idle:
                self._pump.close(backend, UNUSED)
