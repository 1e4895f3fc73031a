"""Tells a node that runs a long request from one that has failed.

Both leave their connections without replies. But a busy node still answers HELLO on another one
(docs/internals/halting.md), and the time for which it says that it is busy does not count towards a timeout.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import trio

from client.resp import encode_command
from router.proxy.node_connections import DIAL_S, Identity, LoginRefused, NodeConnections, send_and_wait
from router.proxy.tiering_connections import UNUSED

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.sockets.pump import Pump

IS_BUSY: Final = encode_command("HELLO", "ROUTER", "BUSY")
YES: Final = [b":1\r\n"]
QUESTIONS_PER_TIMEOUT: Final = 4


class BusyNodes:
    """Asks each silent primary, on one connection for the whole router.

    Args:
        start: starts a task that may run as long as the router.
        all_links: returns the node connections of all identities.
    """

    def __init__(
        self, pump: Pump, start: Callable[..., None], all_links: Callable[[], list[NodeConnections]]
    ) -> None:
        self._pump = pump
        self._start = start
        self._all_links = all_links
        self._asked: set[Address] = set()

    def tick(self, timeout_ms: int) -> None:
        """Call it several times a second."""
        for links in self._all_links():
            for address in links.silent_primaries(timeout_ms // QUESTIONS_PER_TIMEOUT):
                self.ask(address, links, timeout_ms)

    def ask(self, address: Address, links: NodeConnections, timeout_ms: int) -> None:
        """Begins to ask a node that owes these links a reply."""
        if address not in self._asked and links.was_accepted:
            self._asked.add(address)
            self._start(self._watch, address, links, timeout_ms / QUESTIONS_PER_TIMEOUT / 1000)

    async def _watch(self, address: Address, links: NodeConnections, pause_s: float) -> None:
        try:
            with suppress(LoginRefused):  # then the timeout applies
                await self._ask_while_busy(address, links, pause_s)
            await trio.sleep(pause_s)
        finally:
            self._asked.remove(address)

    async def _ask_while_busy(self, address: Address, links: NodeConnections, pause_s: float) -> None:
        # A busy node would refuse to select a database.
        backend = await links.open(address, listens=True, needed=False, identity=Identity())
        if backend is None:
            return

        try:
            while not backend.closing:
                answer = None
                with trio.move_on_after(DIAL_S):
                    answer = await send_and_wait(backend, IS_BUSY)
                if answer != YES:
                    return

                for each in self._all_links():
                    each.clock.note_busy(str(address))
                await trio.sleep(pause_s)
        finally:
            self._pump.close(backend, UNUSED)
