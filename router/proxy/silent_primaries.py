"""The primaries that MONITOR or CLIENT TRACKING has waited for in vain.

One client finds that out, and the next ones do not wait again, nor hold up others (state_changes.py).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING

from router.proxy.attempts import Attempts
from router.proxy.identity import Identity
from router.proxy.node_connections import LoginRefused, NodeConnections
from router.time_limits import RECONNECT_PAUSES_MS

if TYPE_CHECKING:
    from client.topology import Address


class SilentPrimaries:
    """
    Args:
        start: starts a task that may run as long as the router.
        is_primary: whether this node still owns slots.
        on_back: called when one of them answers again, or has been replaced.
    """

    def __init__(
        self, start: Callable[..., None], is_primary: Callable[[Address], bool], on_back: Callable[[], None]
    ) -> None:
        self._start = start
        self._is_primary = is_primary
        self._on_back = on_back
        self._addresses: set[Address] = set()

    def __contains__(self, address: Address) -> bool:
        return address in self._addresses

    def add(self, address: Address, links: NodeConnections) -> None:
        """Counts the primary as silent, until it answers a connection with the login of `links`."""
        if address not in self._addresses:
            self._addresses.add(address)
            self._start(self._probe, address, links)

    async def _probe(self, address: Address, links: NodeConnections) -> None:
        attempts = Attempts(links, math.inf, pauses_ms=RECONNECT_PAUSES_MS)
        try:
            with suppress(LoginRefused):  # that is an answer too
                while self._is_primary(address) and not await links.accepts(address, Identity()):
                    await attempts.again()
        finally:
            self._addresses.remove(address)
        self._on_back()
