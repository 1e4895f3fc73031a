"""The connection on which the proxy subscribes at one node for many clients, and gets their messages."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.engine.proxy.messages import ListeningBackend
from node.engine.proxy.uplink_requests import UplinkRequests
from node.engine.requests.pubsub import HANDOVER_NOTICE, TAKEOVER_NOTICE
from node.engine.requests.withheld_channels import PUBLISHES_NOTICE, TOPIC_OF_ALL
from router.proxy.attempts import Attempts
from router.proxy.identity import Identity
from router.proxy.node_connections import TOO_LONG, LoginRefused
from router.proxy.slot_owners import SlotOwners
from router.proxy.tiering_connections import UNUSED
from router.time_limits import HICCUP_MS, LATE_MS, RECONNECT_PAUSES_MS

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.requests.session import Session
    from router.proxy.pubsub import SharedSubscriptions


UNANSWERED_MAX: Final = 100_000
ALL_TOPICS: Final = b"\1" * (TOPIC_OF_ALL + 1)
NO_TOPICS: Final = bytes(len(ALL_TOPICS))
BEGIN_SHARING: Final = encode_command("HELLO", "ROUTER", "SUBSCRIBERS")
ON_DEMAND: Final = encode_command("HELLO", "ROUTER", "SUBSCRIBERS", "ON-DEMAND")
TOLD: Final = encode_command("HELLO", "ROUTER", "SUBSCRIBERS", "TOLD")
COMPLETE: Final = encode_command("HELLO", "ROUTER", "SUBSCRIBERS", "COMPLETE")


def _topics_in(reply: bytes) -> bytes:
    """The slots at the end of a node's reply or notice, and TOPIC_OF_ALL."""
    return reply[-2 - TOPIC_OF_ALL : -2] + b"\1"


class Uplink(UplinkRequests):
    """The connection to one node. It is opened again until `end`.

    Attributes:
        proven_routes: the last slot map after which it has answered. It may owe messages for that one.
        published: the topics on which its node has published, as far as this connection has told.
    """

    address: Address

    def __init__(self, shared: SharedSubscriptions, address: Address) -> None:
        super().__init__(shared.engine, address, ALL_TOPICS)
        self.proven_routes = SlotOwners()
        self.published = NO_TOPICS
        self._shared = shared
        self._attempts: Attempts | None = None  # since it was last in force
        self._has_ended = False
        self._has_handed_over = False  # the node has said so: if this connection ends, no message is lost
        shared.start(self._connect)

    async def _connect(self) -> None:
        links = self._shared.links
        while not self._has_ended:
            if self._attempts is None:
                self._attempts = Attempts(links, math.inf, pauses_ms=RECONNECT_PAUSES_MS)
            else:
                await self._attempts.again()
            dialed_ms = self.engine.monotonic_now_ms
            try:
                backend = await links.open(
                    self.address, listens=True, needed=False, identity=Identity(resp=3)
                )
            except LoginRefused as error:
                backend = None
                if not self._has_ended:
                    self._shared.on_refused(self, error.reply)
            if isinstance(backend, ListeningBackend) and not backend.closing:
                self._begin(backend)
                return
            self.is_late |= self.engine.monotonic_now_ms - dialed_ms < LATE_MS  # `tick` judges a silence

    def _begin(self, backend: ListeningBackend) -> None:
        if self._has_ended:
            self._shared.pump.close(backend, UNUSED)
            return
        self.backend = backend
        self._has_handed_over = False
        self.published = NO_TOPICS
        backend.on_push = self.on_reply
        backend.on_resume = partial(self._on_lost, backend.on_resume)
        if self.address != self._shared.routes.owner(0):
            self.is_offering = True
            self.waits_since_ms = self.engine.monotonic_now_ms
            backend.on_push = partial(self._on_offer_answered, backend)
            backend.say(ON_DEMAND)
        else:
            self._shared.on_connected(self, backend, [BEGIN_SHARING])

    def _on_offer_answered(self, backend: ListeningBackend, reply: bytes) -> None:
        if reply.startswith(b">"):
            return
        backend.on_push = self.on_reply
        self.is_offering = False
        if reply.startswith(b"$"):
            self.wanted = self.published = _topics_in(reply)
            self._shared.on_published_unheard(self.published)

        self._shared.on_connected(self, backend, [])

    def on_notice(self, notice: bytes) -> None:
        """Takes what is neither a message nor the reply to a request."""
        self._has_handed_over |= notice == HANDOVER_NOTICE
        if notice.startswith(PUBLISHES_NOTICE):
            self.published = _topics_in(notice)
            self._shared.disclose(self, self.published)
        elif notice.startswith(TAKEOVER_NOTICE) and self.backend is not None:
            self._shared.on_takeover(self.backend, int(notice.removeprefix(TAKEOVER_NOTICE)))

    @property
    def has_lost_slots(self) -> bool:
        """Whether it may still owe messages for slots that another node has now."""
        owned = self._shared.routes.ranges_of(self.address)
        return not set(self.proven_routes.ranges_of(self.address)).issubset(owned)

    def prove(self, routes: SlotOwners) -> None:
        """Finds out that all its messages from before this slot map have arrived."""

        def note(_uplink: Uplink, _error: bytes) -> None:
            if self.address in self.proven_routes.owners and self.address not in routes.owners:
                self._has_handed_over = False  # that is complete, and says nothing of its time as a replica
            self.proven_routes = routes

        if self.address in routes.owners and self.address not in self.proven_routes.owners:
            self._has_handed_over = False
        self.send([], note)

    def tick(self, now_ms: int, timeout_ms: int, *, is_primary: bool) -> None:
        """Notes a silent node. A primary keeps its connection, because it may only be paused."""
        waits = self.unanswered or self.is_offering or self.backend is None
        silent_ms = now_ms - self.waits_since_ms if waits else 0
        # Clients that went on without a primary's new connection would be closed as soon as it is in force.
        self.is_late |= silent_ms > (HICCUP_MS if is_primary and not self.is_in_force else LATE_MS)

        has_timed_out = silent_ms > timeout_ms and not is_primary
        if has_timed_out or len(self.unanswered) > UNANSWERED_MAX:
            self.close(TOO_LONG)

    def close(self, reason: str) -> None:
        """Gives up the present connection."""
        if self.backend is not None:
            self._shared.pump.close(self.backend, reason)

    def end(self, *, has_failed: bool = False) -> None:
        """Closes it for good. Unless its node has failed, that hands its messages to another one."""
        if not has_failed:
            self.published = NO_TOPICS
        self._has_ended = True
        self.close(UNUSED)

    def _on_lost(self, also: Callable[[Session], None] | None, session: Session) -> None:
        if also is not None:
            also(session)
        was_in_force = self.is_in_force
        self.is_in_force = False
        self.backend = None
        self.wanted = ALL_TOPICS
        self.is_offering = False
        self.unanswered.clear()
        self._shared.order.forget(self)
        if was_in_force:
            self._attempts = None
            self.waits_since_ms = self.engine.monotonic_now_ms
            if not self._has_handed_over:
                self._shared.on_lost(self)
        else:
            self.is_late = True
        if not self._has_ended:
            self._shared.start(self._connect)
