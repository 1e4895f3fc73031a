"""Keeps a proxy's late writes from running after their clients have given up.

In a network partition, a write waits in the network, or here for a lease. Its client times out, closes and
sends it again. Only the router knows that, and it cannot take back what it has sent on a connection that
others share.

So after such trouble the node fences the connection: it refuses what arrives, until the router has seen the
first refusal. The router then sends again what clients still wait for. A needless fence costs a round trip.

A router can also *recall* a connection that waits for TCP's next retransmission, over a new one. It learns
which requests have not arrived, and sends those again at once. A reset would leave their outcome unknown.
In the same way it fetches the replies that have not arrived (router/proxy/caught_replies.py).

A router's machine can vanish without closing anything, and each pop that it has left here would swallow a
job. So when the bus stops hearing a router, the node refuses the pops on the connections that this router
*lends* to single clients. A router that lives sends them again, which proves that a reply can arrive.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Final

from node.engine.requests.routers import arm_fence, recall, send_no_lease_notice, withdraw_pops
from node.engine.sockets.kept_replies import keep_replies, replies_from
from node.network.tcp_health import tcp_retransmissions

if TYPE_CHECKING:
    from gossip.topology import Topology
    from node.engine.requests.session import Session

WORD_BYTES_MAX: Final = 64


class ProxyConnections:
    """The connections of proxies to this node. `sessions` are the pump's, by id.

    Attributes:
        owners: the router of each shared connection, by the id of its session. Some sessions may have ended.
    """

    def __init__(self, sessions: Mapping[int, Session]) -> None:
        self._sessions = sessions
        self.owners: dict[int, str] = {}
        self._lenders: dict[int, str] = {}  # the same for the lent connections
        # Any client can call itself a router. So it takes a secret to name another connection.
        self._by_token: dict[bytes, int] = {}
        self._unheard: set[tuple[str, str, int]] = set()  # the id, status and incarnation of such routers

    def add(self, session: Session, router_id: bytes, token: bytes) -> None:
        """HELLO ROUTER SHARED."""
        self.owners[session.id] = router_id[:WORD_BYTES_MAX].decode("latin-1")
        self._add_token(session, token)

    def add_lent(self, session: Session, router_id: bytes, token: bytes) -> None:
        """HELLO ROUTER LENT."""
        # Ended sessions are swept out only once they outnumber the others, so a sweep is rare.
        if len(self._lenders) > 2 * len(self._sessions):
            self._lenders = {key: each for key, each in self._lenders.items() if key in self._sessions}

        self._lenders[session.id] = router_id[:WORD_BYTES_MAX].decode("latin-1")
        self._add_token(session, token)

    def _add_token(self, session: Session, token: bytes) -> None:
        # The same sweep. It keeps one token for each session, however many a client has sent.
        if len(self._by_token) > 2 * len(self._sessions):
            newest = {key: each for each, key in self._by_token.items() if key in self._sessions}
            self._by_token = {each: key for key, each in newest.items()}

        self._by_token[token[:WORD_BYTES_MAX]] = session.id
        keep_replies(session)

    def _session_with(self, token: bytes) -> Session | None:
        return self._sessions.get(self._by_token.get(token, -1))

    def withdraw_unheard_pops(self, topology: Topology) -> None:
        """Call it with each new topology. It acts once when a router turns suspect, and once when dead."""
        before = self._unheard
        self._unheard = {
            (each.id, each.status, each.incarnation)
            for each in topology.members.values()
            if each.kind == "router" and each.status != "alive"
        }

        if routers := {router_id for router_id, _, _ in self._unheard - before}:
            for session_id, router_id in self._lenders.items():
                if router_id in routers and session_id in self._sessions:
                    withdraw_pops(self._sessions[session_id])

    def recall(self, token: bytes) -> int | None:
        """HELLO ROUTER RECALL. Returns the bytes that have arrived; None if that connection has ended."""
        session = self._session_with(token)
        return None if session is None else recall(session)

    def caught_replies(self, token: bytes, offset_bytes: int) -> bytes | None:
        """HELLO ROUTER CAUGHT. Returns what was sent from that offset on, as far as it is kept.

        Returns None if TCP has nothing to resend on that connection, or the connection has ended.
        """
        session = self._session_with(token)
        if session is None or not tcp_retransmissions(session):
            return None
        return replies_from(session, offset_bytes)

    def fence_unheard(self, topology: Topology) -> None:
        """Fences the connections of the routers that the bus does not hear."""
        for session, router_id in self._open():
            router = topology.members.get(router_id)
            if router is not None and router.status in ("suspect", "dead"):
                arm_fence(session)

    def fence_all(self) -> None:
        """Call it while the voters do not renew the lease."""
        for session, _ in self._open():
            arm_fence(session)
            if session.stalled:
                send_no_lease_notice(session)

    def _open(self) -> Iterator[tuple[Session, str]]:
        for session_id, router_id in list(self.owners.items()):
            if session_id in self._sessions:
                yield self._sessions[session_id], router_id
            else:
                del self.owners[session_id]
