"""Applies the router's timeout to borrowed node connections, beyond the time for which a command may block.

A connection is looked at when it has been used, and then only when its reply may be late. So a worker that
waits for a job costs nothing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING, Final

from node.engine.proxy.client_census import borrower_id
from node.engine.proxy.forwarding import Client
from node.network.tcp_health import delivered_ago_ms
from router.proxy import search
from router.proxy.busy_nodes import BusyNodes
from router.proxy.dedicated_connections import blocks_ms
from router.proxy.node_connections import TOO_LONG
from router.proxy.spare_connections import lender_of
from router.time_limits import ask_after_ms

if TYPE_CHECKING:
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.pump import ProxyPump

SECOND_MS: Final = 1_000


class LateReplies:
    """
    Args:
        timeout_ms: returns the current limit for a request.
    """

    def __init__(self, pump: ProxyPump, busy: BusyNodes, timeout_ms: Callable[[], int]) -> None:
        self._pump = pump
        self._busy = busy
        self._timeout_ms = timeout_ms
        self._due_s: dict[Backend, int] = {}  # when the reply of each may be late
        self._by_second: defaultdict[int, set[Backend]] = defaultdict(set)
        self._reviewed_s = 0

    def review(self) -> None:
        """Ends the connections whose reply is late by the timeout. Call it every second."""
        now_ms = self._pump.engine.monotonic_now_ms
        backends = self._pump.census.take_asked()
        for backend in backends:
            lender_of(backend).note_use()

        now_s = now_ms // SECOND_MS
        for second in range(self._reviewed_s + 1, now_s + 1) if self._by_second else ():
            backends |= self._by_second.get(second, set())
        self._reviewed_s = now_s

        for backend in backends:
            self.forget(backend)
            due_ms = self._judge(backend, now_ms)
            if due_ms < inf:
                self._due_s[backend] = second = max(int(due_ms) // SECOND_MS, now_s + 1)
                self._by_second[second].add(backend)

    def forget(self, backend: Backend) -> None:
        """Call it when a connection has ended."""
        if (second := self._due_s.pop(backend, None)) is not None:
            self._by_second[second].remove(backend)
            if not self._by_second[second]:
                del self._by_second[second]

    def _judge(self, backend: Backend, now_ms: int) -> float:
        """Acts if the reply is late. Returns when to look again, unless the connection is used before."""
        lender = lender_of(backend)
        if not backend.owed or not lender.is_timed(backend):
            return inf

        timeout_ms = self._timeout_ms()
        allowed_ms = self._allowed_ms(backend)
        late_ms = lender.silent_ms(backend, allowed_ms + timeout_ms) - allowed_ms
        if late_ms > timeout_ms and (delivered_ms := delivered_ago_ms(backend)) is not None:
            late_ms = min(late_ms, delivered_ms - allowed_ms)  # after a cut, it has begun to block late
        if late_ms > timeout_ms:
            lender.close_soon(backend, TOO_LONG)
            return inf

        if late_ms > ask_after_ms(timeout_ms):
            self._busy.note_silence(backend)
        return now_ms - late_ms

    def _allowed_ms(self, backend: Backend) -> float:
        client = self._pump.sessions.get(borrower_id(backend))
        if isinstance(client, Client) and client.last_command in search.READS:
            return inf

        wait = client.node_wait if isinstance(client, Client) else None
        return blocks_ms(wait.words) if wait is not None and backend in wait.backends else 0
