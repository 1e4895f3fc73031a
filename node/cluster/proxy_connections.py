"""Keeps a proxy's late writes from running after their clients have given up. No I/O.

In a cut, a write waits in the network, or here for a lease. Its client times out, closes and sends it again.
Only the router knows that, and it cannot take back what it has sent on a connection that others share.

So after such trouble the node fences the connection: it refuses what arrives, until the router has seen the
first refusal. The router then sends again what clients still wait for. A needless fence costs a round trip.

A router can also *recall* a connection that waits for TCP's next retransmission, over a new one. It learns
which requests have not arrived, and sends those again at once. A reset would leave their outcome unknown.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from node.engine.requests.routers import arm_fence, recall, send_no_lease_notice

if TYPE_CHECKING:
    from gossip.topology import Topology
    from node.engine.requests.session import Session

WORD_BYTES_MAX: Final = 64


class _Owner(NamedTuple):
    router_id: str
    token: bytes  # any client can call itself a router, so a recall needs this secret


class ProxyConnections:
    """The shared connections of proxies to this node. `sessions` are the pump's, by id.

    Attributes:
        owners: the router of each connection, by the id of its session. Some sessions may have ended.
    """

    def __init__(self, sessions: Mapping[int, Session]) -> None:
        self._sessions = sessions
        self.owners: dict[int, _Owner] = {}

    def add(self, session: Session, router_id: bytes, token: bytes) -> None:
        """HELLO ROUTER SHARED."""
        self.owners[session.id] = _Owner(router_id[:WORD_BYTES_MAX].decode("latin-1"), token[:WORD_BYTES_MAX])

    def recall(self, token: bytes) -> int | None:
        """HELLO ROUTER RECALL. Returns the bytes that have arrived; None if that connection has ended."""
        for session, owner in self._open():
            if hmac.compare_digest(owner.token, token):
                return recall(session)
        return None

    def fence_unheard(self, topology: Topology) -> None:
        """Fences the connections of the routers that the bus does not hear."""
        for session, owner in self._open():
            router = topology.members.get(owner.router_id)
            if router is not None and router.status in ("suspect", "dead"):
                arm_fence(session)

    def fence_all(self) -> None:
        """Call it while the voters do not renew the lease."""
        for session, _ in self._open():
            arm_fence(session)
            if session.stalled:
                send_no_lease_notice(session)

    def _open(self) -> Iterator[tuple[Session, _Owner]]:
        for session_id, owner in list(self.owners.items()):
            if session_id in self._sessions:
                yield self._sessions[session_id], owner
            else:
                del self.owners[session_id]
