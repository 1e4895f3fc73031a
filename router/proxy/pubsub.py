"""Subscribes at every node, once for all clients, and passes the messages on to them.

A node sends only the messages and keyspace events that begin there, so each arrives once. It knows for how
many clients a subscription stands, so PUBLISH counts them wherever it runs. Replicas and new nodes have the
subscriptions before they get slots, so a planned failover or a slot migration has nothing to move.

A subscription's *source* is where the proxy publishes: the owner of slot 0, or of a shard channel's slot.
But scripts publish at every primary, and cluster clients at any node. If a node fails that may have published
for it, or has served without the subscription, messages may be lost. The proxy then closes the client, as a
single server would. Clients such as Celery fetch what they missed.

Ordinary channels come and go quickly, so only their source and the nodes that have asked for their slot are
told of them. A node asks before its first message there (node/engine/requests/withheld_channels.pyx).

Rejected: subscribing at one node, which saves requests. Messages have no numbers, so a move to another node
would lose or repeat some.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import gt, or_
from typing import TYPE_CHECKING, Final

from node.commands.pubsub import CHANNELS, SHARD_CHANNELS, SUBSCRIBING, UNSUBSCRIBING
from node.engine.proxy.subscriptions import Change, Subscription, SubscriptionChanges
from node.engine.proxy.uplink_requests import share_commands
from node.engine.requests.withheld_channels import TOPIC_OF_ALL, among, topic_of
from router.proxy.attempts import timed_out
from router.proxy.message_order import MessageOrder
from router.proxy.retries import REFUSALS
from router.proxy.uplinks import ALL_TOPICS, COMPLETE, TOLD, Uplink

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.forwarding import Client
    from node.engine.proxy.messages import ListeningBackend
    from node.engine.sockets.pump import Pump
    from router.proxy.node_connections import NodeConnections
    from router.proxy.slot_owners import SlotOwners

KINDS: Final = tuple(SUBSCRIBING.values())
COMMANDS: Final = frozenset({*SUBSCRIBING, *UNSUBSCRIBING})
MISSED: Final = "its subscription's node disconnected: messages may be lost"


class SharedSubscriptions(SubscriptionChanges):
    """Keeps the subscriptions of one Identity at the nodes. Its compiled base takes the clients' commands.

    Args:
        start: starts a task that may run as long as the router.
        on_answered: called after the reply to a client's command.
        on_stuck: called when a command has to wait for a silent primary.
    """

    routes: SlotOwners
    uplinks: dict[Address | None, Uplink]

    def __init__(
        self,
        links: NodeConnections,
        pump: Pump,
        start: Callable[..., None],
        *,
        on_answered: Callable[[Client], None],
        on_stuck: Callable[[Client], None],
    ) -> None:
        super().__init__(links.pool.engine, links.routes, on_answered)
        self.links = links
        self.pump = pump
        self.start = start
        self._on_stuck = on_stuck
        self.order = MessageOrder(partial(self._close_clients, lambda _: True))
        self._choose_uplinks()

    # --- clients --------------------------------------------------------------------------------------

    def on_error(self, change: Change, uplink: Uplink, error: bytes) -> None:
        """A node has refused the commands of this change."""
        awaits_subscription = self.changes.get(change.client) is change and change.adds
        if awaits_subscription and self._is_final(uplink, error):
            self.refuse(change, error)
        elif change.subscriptions:  # another node's refusal has not undone it
            _reopen_after_error(uplink, error)

    def _is_final(self, uplink: Uplink, error: bytes) -> bool:
        return uplink.address in self.routes.owners and not error.startswith(REFUSALS)

    def on_withdrawn(self, uplink: Uplink, error: bytes) -> None:
        """A node has answered a change that no client waits for."""
        _reopen_after_error(uplink, error)

    def _close_clients(self, may_miss: Callable[[Subscription], bool]) -> None:
        for client, known in self.confirmed.items():
            if any(map(may_miss, known.values())):
                self.links.pacer.soon(partial(self.pump.dismiss, client, MISSED))

    # --- nodes ----------------------------------------------------------------------------------------

    def commands_for(self, uplink: Uplink, kind: int, counts: dict[bytes, int]) -> list[bytes]:
        """What tells this node of these numbers of clients."""
        return share_commands(kind, among(uplink.wanted, kind, counts))

    def on_connected(self, uplink: Uplink, backend: ListeningBackend, commands: list[bytes]) -> None:
        """Gives a new connection its subscriptions, behind the commands that prepare it."""
        backend.receivers = self.receivers
        backend.on_event = self._on_event
        for kind in KINDS:
            commands += self.commands_for(uplink, kind, self.counts[kind])
        uplink.send(commands, partial(self._on_subscribed, list(self.changes.values())))
        if uplink.address == self.routes.owner(0):  # the slot has moved since it connected
            self.disclose(uplink)

    def disclose(self, uplink: Uplink, wanted: bytes = ALL_TOPICS) -> None:
        """Tells a node of the withheld channels of these topics, and of each change there from now on."""
        if uplink.wanted == ALL_TOPICS:
            return
        added = bytes(map(gt, wanted, uplink.wanted, strict=False))
        uplink.wanted = bytes(map(or_, wanted, uplink.wanted, strict=False))
        counts = among(added, CHANNELS, self.counts[CHANNELS]) if any(added) else {}
        commands = share_commands(CHANNELS, counts)
        commands.append(COMPLETE if uplink.wanted == ALL_TOPICS else TOLD)
        uplink.send(commands, partial(self._on_disclosed, list(self.changes.values())))

    def _on_disclosed(self, changes: list[Change], uplink: Uplink, error: bytes) -> None:
        if error:
            self._on_subscribed(changes, uplink, error)
            return
        for change in changes:
            self.on_reply(change, uplink, b"")

    def on_takeover(self, backend: ListeningBackend, rank: int) -> None:
        """The next messages on this connection follow those of another node."""
        self.order.on_takeover(backend, rank, self.uplinks.values())

    def _on_event(self) -> None:
        if (hot := self.links.pool.hot) is not None:  # the client may read the key next
            hot.forget()

    def _on_subscribed(self, changes: list[Change], uplink: Uplink, error: bytes) -> None:
        if error:
            self.on_refused(uplink, error)
            _reopen_after_error(uplink, error)
            return
        uplink.is_in_force = True
        uplink.proven_routes = self.routes
        self._close_unserved(uplink.address)
        for change in changes:
            self.on_reply(change, uplink, b"")
        if uplink.wanted != ALL_TOPICS:  # later changes get no reply if it was not told of them
            for change in list(self.changes.values()):
                self.review(change)

    def on_refused(self, uplink: Uplink, error: bytes) -> None:
        """A node does not take a new connection, or its subscriptions."""
        if self._is_final(uplink, error):
            self._close_unserved(uplink.address)
            for change in [each for each in self.changes.values() if each.adds]:
                self.refuse(change, error)
                if self.links.identity.password is None:
                    self.links.on_login_refused(change.client.id)

    def _close_unserved(self, address: Address) -> None:
        """Closes the clients that a primary has not known of. Its scripts may publish on any channel."""
        if address in self.routes.owners:
            self._close_clients(partial(_may_publish_for, self.routes, address))

    def on_published_unheard(self, topics: bytes) -> None:
        """A node has published on these topics, and we may lack some of that. `topics`: as Uplink.wanted."""
        if any(topics[:TOPIC_OF_ALL]):
            self._close_clients(
                lambda each: each.kind != SHARD_CHANNELS and bool(topics[topic_of(each.kind, each.name)])
            )

    def on_lost(self, uplink: Uplink) -> None:
        """A connection that was in force has ended."""
        address = uplink.address
        maps = [each for each in {self.routes, uplink.proven_routes} if address in each.owners]
        for routes in maps:
            self._close_clients(partial(_may_publish_for, routes, address))
        for change in self.changes.values() if maps else ():
            change.awaited.add(address)  # until the next review
        if not maps:
            self.on_published_unheard(uplink.published)

    def apply_routes(self, routes: SlotOwners) -> None:
        """Adopts a new slot map."""
        before = self.routes
        self.set_routes(routes)
        self._choose_uplinks()
        if (routes.owners, routes.ranges) != (before.owners, before.ranges):
            for uplink in self.uplinks.values():
                if uplink.address == routes.owner(0):
                    self.disclose(uplink)
                uplink.prove(routes)
            for change in list(self.changes.values()):
                self.review(change)

    def _choose_uplinks(self) -> None:
        wanted = {*self.routes.owners, *self.routes.nodes}
        for address in self.uplinks.keys() - wanted:
            self.uplinks.pop(address).end(has_failed=address in self.routes.dead)
        for address in wanted.difference(self.uplinks):
            self.uplinks[address] = Uplink(self, address)

    def tick(self, now_ms: int, timeout_ms: int) -> None:
        """Lets commands go on without silent nodes, or fail."""
        if self.confirmed or self.changes:
            self.used_ms = now_ms
        primaries = set(self.routes.owners)
        for address, uplink in self.uplinks.items():
            uplink.tick(now_ms, timeout_ms, is_primary=address in primaries)
        self.order.review()
        for change in list(self.changes.values()):
            self.review(change)
            if change.adds:
                self._limit_wait(change, self.links.clock.waited_ms(change.begun_ms), timeout_ms)

    def _limit_wait(self, change: Change, passed_ms: int, timeout_ms: int) -> None:
        awaited = [self.uplinks.get(address) for address in change.awaited]
        if late := [each for each in awaited if each is None or each.is_late]:
            self._on_stuck(change.client)
            # A node that keeps its connection is only paused, or it will be replaced.
            is_paused = self.engine.paused or all(each and each.is_in_force for each in late)
            if change.client.leaves:
                self.pump.close(change.client, MISSED)
            elif passed_ms > timeout_ms and not is_paused:
                self._time_out(change, timed_out(change.subscriptions[0].slot, passed_ms))

    def _time_out(self, change: Change, error: bytes) -> None:
        closes = self.links.pool.closes_in_outage
        if closes is not None and closes(change.client, error):
            self.pump.close(change.client, error[1:-2].decode("latin-1"))
        else:
            self.refuse(change, error)

    def end(self) -> None:
        """Closes its node connections and its clients."""
        for client in {*self.confirmed, *self.changes}:
            self.links.pacer.soon(partial(self.pump.dismiss, client, MISSED))
        while self.uplinks:
            self.uplinks.popitem()[1].end()


def _may_publish_for(routes: SlotOwners, primary: Address, subscription: Subscription) -> bool:
    return subscription.kind != SHARD_CHANNELS or routes.owner(subscription.slot) == primary


def _reopen_after_error(uplink: Uplink, error: bytes) -> None:
    if error and uplink.backend is not None:  # not closed at once: the pump is reading from it
        uplink.backend.close_after_reply(f"it refused a subscription: {error[1:-2].decode('latin-1')}")
