"""Keeps a publisher's messages in order when another node takes over their slot.

The earlier messages come from the old node, and the later ones from the new one. A router that lags reads
both connections side by side, and does not know of the change yet. So the new node sends a notice ahead of
its messages. The router holds those until every other node has answered a request, and so has delivered all
that it had sent before.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from node.engine.proxy.messages import ListeningBackend
    from router.proxy.uplinks import Uplink

HELD_BYTES_MAX: Final = 32 << 20


class _Takeover(NamedTuple):
    rank: int
    backend: ListeningBackend
    messages: list[bytes]


class MessageOrder:
    """The held messages of one SharedSubscriptions. `on_overflow` must close all its subscribers."""

    def __init__(self, on_overflow: Callable[[], None]) -> None:
        self._on_overflow = on_overflow
        self._takeovers: list[_Takeover] = []
        self._held_bytes = 0
        self._unanswered: Counter[Uplink] = Counter()

    def on_takeover(self, backend: ListeningBackend, rank: int, uplinks: Iterable[Uplink]) -> None:
        """Holds the next messages of this connection. `rank` is higher for a later takeover."""
        earlier_ranks = (each.rank for each in self._takeovers if each.backend is backend)
        takeover = _Takeover(max([rank, *earlier_ranks]), backend, [])
        self._takeovers.append(takeover)
        backend.hold = partial(self._hold, takeover.messages)

        for uplink in uplinks:
            if uplink.is_in_force and uplink.backend is not backend:
                self._unanswered[uplink] += 1
                uplink.send([], self._on_answer)
        self.review()

    def forget(self, uplink: Uplink) -> None:
        """Its connection has ended. The next `review` no longer waits for it."""
        del self._unanswered[uplink]

    def review(self) -> None:
        """Passes the held messages on, unless earlier ones may still arrive."""
        if not self._takeovers or any(not each.is_late or each.has_lost_slots for each in self._unanswered):
            return

        for _, backend, messages in sorted(self._take(), key=attrgetter("rank")):
            for message in messages:
                backend.deliver(message)

    def _on_answer(self, uplink: Uplink, _error: bytes) -> None:
        self._unanswered[uplink] -= 1
        if self._unanswered[uplink] <= 0:
            del self._unanswered[uplink]
            self.review()

    def _hold(self, messages: list[bytes], message: bytes) -> None:
        messages.append(message)
        self._held_bytes += len(message)
        if self._held_bytes > HELD_BYTES_MAX:
            self._take()
            self._on_overflow()

    def _take(self) -> list[_Takeover]:
        takeovers = self._takeovers
        self._takeovers = []
        self._held_bytes = 0
        for each in takeovers:
            each.backend.hold = None
        return takeovers
