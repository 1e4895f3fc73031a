"""Tells a primary that runs a long request from one that has failed.

Both leave their connections without replies. But a busy node still answers on the bus, and says that it is
busy (docs/internals/halting.md). The requests that it has got then do not time out. Further ones stay in the
router, so that they can get BUSY at their timeout.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from node.network.endpoints import member_address
from router.time_limits import ASK_FOR_MS, ask_after_ms

if TYPE_CHECKING:
    from gossip.membership import Membership
    from node.engine.proxy.backends import Backend
    from router.proxy.healed_cuts import HealedCuts
    from router.proxy.node_connections import NodeConnections
    from router.proxy.wait_clock import WaitClock


class BusyNodes:
    """Asks the silent primaries of one router."""

    def __init__(self, service: Membership, clock: WaitClock, cuts: HealedCuts) -> None:
        self._cuts = cuts
        self._clock = clock
        self._service = service
        self._asked_until_ms: dict[str, int] = {}  # by address

    def note_silence(self, backend: Backend) -> None:
        """This connection has owed a reply for `ask_after_ms`. Its node may be busy, or cut off."""
        self._cuts.note_silence(backend)
        self._ask(backend.address)

    def _ask(self, address: str) -> None:
        self._asked_until_ms[address] = self._service.now_ms() + ASK_FOR_MS

    def tick(self, awake: Sequence[NodeConnections], timeout_ms: int) -> None:
        """Call it several times a second with the connections that await anything, before their timeouts."""
        for links in awake:
            for silent in links.silent_connections(ask_after_ms(timeout_ms)):
                self.note_silence(silent)
            for dialed in links.unconnected_nodes(ask_after_ms(timeout_ms)):
                self._ask(dialed)
        if not self._asked_until_ms:
            return

        now_ms = self._service.now_ms()
        self._asked_until_ms = {each: ms for each, ms in self._asked_until_ms.items() if ms > now_ms}

        topology = self._service.topology
        for primary in filter(None, map(topology.primary_of, topology.shards)):
            address = member_address(primary)
            if str(address) in self._asked_until_ms:
                busy_ms, refuses = self._service.ask_if_busy(primary.id)
                self._clock.note_busy(str(address), busy_ms)
                for links in awake:
                    links.note_busy(address, busy_ms, refuses=refuses)
