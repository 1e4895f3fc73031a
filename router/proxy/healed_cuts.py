"""Notices the end of a cut between this router and a node, so that no request times out after it.

Before Linux 6.15, TCP doubles its pauses without a useful limit. A request or reply that a cut has caught may
then arrive as long after the heal as it had waited before. The router fetches most such replies
(caught_replies.py), but it cannot replace a connection that a WATCH or tracked keys belong to. So the
timeouts begin anew at the heal (wait_clock.py). They had not run out, so the retransmission comes within the
new ones.

A connect tells a cut from other silence: the kernel of a paused or busy node still answers it. The bus could
not tell them apart, and misses a cut of the data port alone.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

from client.topology import parse_address
from node.cluster.time_limits import DIAL_S
from node.network.tcp_health import LOST_RETRANSMISSIONS, tcp_retransmissions
from router.relay_sockets import dial_eagerly
from router.time_limits import REDIAL_S, cut_check_ms

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend
    from router.proxy.wait_clock import WaitClock


class HealedCuts:
    """Has one task for each silent node.

    Args:
        start: starts a task that may run as long as the router.
        timeout_ms: returns the current limit for a request.
        on_cut: called with a node's address, again and again while it is cut off.
    """

    def __init__(
        self,
        clock: WaitClock,
        start: Callable[..., None],
        timeout_ms: Callable[[], int],
        on_cut: Callable[[str], None],
    ) -> None:
        self._clock = clock
        self._on_cut = on_cut
        self._start = start
        self._timeout_ms = timeout_ms
        self._silent: dict[str, dict[Backend, int]] = {}  # by address: when each connection was last heard

    def note_silence(self, backend: Backend) -> None:
        """Call it again and again while this connection's reply is late."""
        if backend.address not in self._silent:
            self._silent[backend.address] = {}
            self._start(self._check, backend.address)
        self._silent[backend.address][backend] = backend.heard_ms
        if not backend.closing and tcp_retransmissions(backend) >= LOST_RETRANSMISSIONS:
            self._on_cut(backend.address)

    async def _check(self, address: str) -> None:
        try:
            while self._is_silent(address):
                await trio.sleep(cut_check_ms(self._timeout_ms()) / 1000)
                await self._await_heal(address)
        finally:
            del self._silent[address]

    def _is_silent(self, address: str) -> bool:
        """False if the process has ended, since that ends its connections. So a restart is no heal."""
        noted = self._silent[address].items()
        self._silent[address] = {each: ms for each, ms in noted if each.heard_ms == ms and not each.closing}
        return bool(self._silent[address])

    async def _await_heal(self, address: str) -> None:
        """Returns at once if there is no cut."""
        node = parse_address(address)
        unanswered = trio.Event()

        def note_unanswered() -> None:
            unanswered.set()
            self._on_cut(address)

        while self._is_silent(address):
            sock = await dial_eagerly(node.host, node.port, DIAL_S, note_unanswered)
            if sock is not None:
                sock.close()
                if unanswered.is_set():
                    self._clock.note_heal()
                return

            note_unanswered()  # a cut may also show as a missing route, or as a firewall's refusal
            await trio.sleep(REDIAL_S)
