"""Subscribes at every node, once for all clients, and passes the messages on to them.

A node sends only the messages and keyspace events that begin there, so each arrives once. It knows for how
many clients a subscription stands, so PUBLISH counts them wherever it runs. Replicas and new nodes have the
subscriptions before they get slots, so a planned failover or a slot migration has nothing to move.

A subscription's *source* is where the proxy publishes: the owner of slot 0, or of a shard channel's slot.
For keyspace events, it is every primary. If a source fails, or a primary has served without the subscription,
messages may be lost. The proxy then closes the client, as a single server would. Clients such as Celery fetch
what they missed.

Ordinary channels come and go quickly, so only their source and the nodes that have asked for their slot are
told of them. A node asks before its first message there (node/engine/requests/withheld_channels.pyx).

Nodes of 0.8 send relayed messages too. While there is one, only the sources have a subscription.

Rejected: subscribing at one node, which saves requests. Messages have no numbers, so a move to another node
would lose or repeat some.
"""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from operator import gt, or_
from typing import TYPE_CHECKING, Final, TypeAlias

from client.resp import encode_command
from gossip.slots import slot_of
from node.commands.pubsub import CHANNELS, SHARD_CHANNELS, SUBSCRIBING, UNSUBSCRIBING
from node.engine.proxy.messages import push_message
from node.engine.requests.reply import CommandError
from node.engine.requests.withheld_channels import among, topic_of
from router.proxy.attempts import timed_out
from router.proxy.key_events import as_of_zero, gets_events, name_at_nodes
from router.proxy.message_order import MessageOrder
from router.proxy.retries import REFUSALS
from router.proxy.uplinks import ALL_TOPICS, COMPLETE, TOLD, Uplink, plain_commands, share_commands

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.proxy.messages import ListeningBackend
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.proxy.node_connections import NodeConnections
    from router.proxy.slot_owners import SlotOwners

Receiver: TypeAlias = "Session | Callable[[Backend, bytes], None]"

KINDS: Final = tuple(SUBSCRIBING.values())
COMMANDS: Final = frozenset({*SUBSCRIBING, *UNSUBSCRIBING})
HELD_BYTES_MAX: Final = 1 << 20  # of messages that wait for a confirmation
MISSED: Final = "its subscription's node disconnected: messages may be lost"


def ping(words: list[bytes]) -> bytes:
    """The answer to PING of a client that has subscribed in RESP2."""
    if len(words) > 2:
        return b"-ERR wrong number of arguments for 'ping' command\r\n"
    return encode_command(b"pong", b"".join(words[1:]))


@dataclass(slots=True, eq=False)
class Subscription:
    """One client's channel or pattern.

    Attributes:
        name: at the nodes. It differs from `own_name` for the events of an unnamed database.
    """

    kind: int
    name: bytes
    own_name: bytes
    receiver: Receiver

    @property
    def slot(self) -> int:
        """The slot at whose owner the proxy publishes for it."""
        return slot_of(self.name) if self.kind == SHARD_CHANNELS else 0


@dataclass(slots=True, eq=False)
class Change:
    """A command that subscribes or unsubscribes, until it is answered.

    Attributes:
        names: its arguments.
        subscriptions: those that it adds or removes.
        topics: those of its subscriptions, which decide the nodes that are told of it.
        confirmed: the connections on which it is in force.
        awaited: the nodes that have yet to confirm it. None stands for the owner of a slot that has none.
        held: the messages that must not overtake its reply.
    """

    client: Client
    adds: bool
    kind: int
    names: list[bytes]
    begun_ms: int
    subscriptions: list[Subscription] = field(default_factory=list)
    topics: Collection[int] = ()
    confirmed: set[Backend | None] = field(default_factory=set)
    awaited: set[Address | None] = field(default_factory=set)
    held: list[bytes] = field(default_factory=list)
    held_bytes: int = 0

    def hold(self, is_renamed: bool, backend: Backend, message: bytes) -> None:
        if self.held_bytes > HELD_BYTES_MAX:  # the subscription begins later, but has no gap
            self.held, self.held_bytes = [], 0
        if backend in self.confirmed:
            self.held.append(as_of_zero(message) if is_renamed else message)
            self.held_bytes += len(message)


class SharedSubscriptions:
    """The subscriptions of the clients of one Identity.

    The router's own engine keeps each client's names too. It writes the confirmations, and applies Redis's
    limits and counters.

    Args:
        start: starts a task that may run as long as the router.
        on_answered: called after the reply to a client's command.
        on_stuck: called when a command has to wait for a silent primary.
    Attributes:
        used_ms: when it last had a client.
    """

    def __init__(
        self,
        links: NodeConnections,
        pump: Pump,
        start: Callable[..., None],
        *,
        on_answered: Callable[[Client], None],
        on_stuck: Callable[[Client], None],
    ) -> None:
        self.links, self.pump, self.start, self.routes = links, pump, start, links.routes
        self._engine, self._on_answered, self._on_stuck = links.pool.engine, on_answered, on_stuck
        self.used_ms = self._engine.monotonic_now_ms
        self._receivers: tuple[dict[bytes, dict[Receiver, None]], ...] = tuple({} for _ in KINDS)
        self._counts: tuple[dict[bytes, int], ...] = tuple({} for _ in KINDS)  # what the nodes are told
        self._confirmed: dict[Client, dict[tuple[int, bytes], Subscription]] = {}  # by kind and own name
        self._changes: dict[Client, Change] = {}
        self._uplinks: dict[Address | None, Uplink] = {}
        self.order = MessageOrder(partial(self._close_clients, lambda _: True))
        self._choose_uplinks()

    # --- clients --------------------------------------------------------------------------------------

    def subscribe(
        self,
        client: Client,
        kind: int,
        names: list[bytes],
        unnamed_database: int,
        former: list[SharedSubscriptions],
    ) -> None:
        """Answers the blocked client when the subscriptions are in force at the nodes.

        Args:
            unnamed_database: the database that the client takes for 0, because it has never selected one.
            former: those that have its subscriptions from before a login as another user.
        """
        change = Change(client, True, kind, names, self._engine.monotonic_now_ms)
        known: Mapping[tuple[int, bytes], Subscription] = self._confirmed.get(client, {})
        if former:
            known = ChainMap(*(each._confirmed.get(client, {}) for each in (self, *former)))
        for own_name in dict.fromkeys(names):
            if (kind, own_name) not in known:
                name = name_at_nodes(kind, own_name, unnamed_database)
                subscription = Subscription(kind, name, own_name, partial(change.hold, name != own_name))
                self._receivers[kind].setdefault(name, {})[subscription.receiver] = None
                change.subscriptions.append(subscription)
        self._begin(change)

    def unsubscribe(self, client: Client, kind: int, names: list[bytes]) -> None:
        """Answers the blocked client after the earlier messages. Without names, it ends all of this kind."""
        ended = self._take(client, kind, names)
        self._begin(Change(client, False, kind, names, self._engine.monotonic_now_ms, ended))

    def drop(self, client: Client, kind: int, names: list[bytes]) -> None:
        """Like `unsubscribe`, at once and without a reply."""
        self._withdraw(self._take(client, kind, names))

    def _take(self, client: Client, kind: int, names: list[bytes]) -> list[Subscription]:
        known = self._confirmed.get(client, {})
        keys = {(kind, name) for name in names} or [key for key in known if key[0] == kind]
        return [known.pop(key) for key in keys if key in known]

    def serves(self, client: Client) -> bool:
        """Whether it has a subscription of this client."""
        return bool(self._confirmed.get(client))

    def forget(self, client: Client) -> None:
        """Ends all that a client has, without a reply."""
        ended = list(self._confirmed.pop(client, {}).values())
        if (change := self._changes.pop(client, None)) is not None:
            if change.adds:
                ended += change.subscriptions
            else:
                self._stop_receiving(change.subscriptions)
        if ended:
            self._withdraw(ended)

    def _begin(self, change: Change) -> None:
        self._changes[change.client], self.used_ms = change, change.begun_ms
        if change.subscriptions:
            step = 1 if change.adds else -1
            done = partial(self._on_reply, change)
            change.topics = self._tell_nodes(change.kind, change.subscriptions, step, done)
            self._review(change)
        else:
            self._confirm(change)

    def _review(self, change: Change) -> None:
        """Finds the nodes that the change waits for, and confirms it if there is none."""
        needed = {self.routes.owner(each.slot) for each in change.subscriptions} if change.adds else set()
        change.awaited = needed.difference(self._uplinks)
        uplinks = self._uplinks.values()
        concerned = {
            each for topic in change.topics for each in uplinks if each.wanted[topic] or not each.is_in_force
        }
        for uplink in concerned:
            address = uplink.address
            is_useful = address in self.routes.owners if uplink.is_in_force else change.adds
            if uplink.backend not in change.confirmed and (
                address in needed or (is_useful and not uplink.is_late)
            ):
                change.awaited.add(address)
        if not change.awaited:
            self._confirm(change)

    def _on_reply(self, change: Change, uplink: Uplink, error: bytes) -> None:
        is_open = self._changes.get(change.client) is change
        if not error:
            change.confirmed.add(uplink.backend)
            change.awaited.discard(uplink.address)
            if is_open and not change.awaited:
                self._confirm(change)
        elif is_open and change.adds and self._is_final(uplink, error):
            self._refuse(change, error)
        elif change.subscriptions:  # another node's refusal has not undone it
            _reopen_after_error(uplink, error)

    def _is_final(self, uplink: Uplink, error: bytes) -> bool:
        return uplink.address in self.routes.owners and not error.startswith(REFUSALS)

    def _confirm(self, change: Change) -> None:
        client, own = change.client, self._engine.observer.pubsub
        if change.adds:
            try:
                own.subscribe(client, change.kind, change.names)
            except CommandError as error:
                self._refuse(change, b"-%b\r\n" % error.failure.text)
                return
            self._begin_receiving(change)
        else:
            self._stop_receiving(change.subscriptions)
            own.unsubscribe(client, change.kind, change.names)
        self._answer(client, b"")

    def _refuse(self, change: Change, error: bytes) -> None:
        self._withdraw(change.subscriptions)
        change.subscriptions = []
        self._answer(change.client, error)

    def _answer(self, client: Client, reply: bytes) -> None:
        del self._changes[client]
        client.finish(reply)
        self._on_answered(client)

    def _begin_receiving(self, change: Change) -> None:
        client = change.client
        known = self._confirmed.setdefault(client, {})
        for each in change.subscriptions:
            receivers = self._receivers[each.kind][each.name]
            del receivers[each.receiver]
            each.receiver = client if each.name == each.own_name else partial(_push_as_of_zero, client)
            receivers[each.receiver] = None
            known[each.kind, each.own_name] = each
        for message in change.held:
            push_message(client, message)

    def _stop_receiving(self, subscriptions: list[Subscription]) -> None:
        for each in subscriptions:
            by_name = self._receivers[each.kind]
            del by_name[each.name][each.receiver]
            if not by_name[each.name]:
                del by_name[each.name]

    def _withdraw(self, subscriptions: list[Subscription]) -> None:
        self._stop_receiving(subscriptions)
        for kind in KINDS:
            if of_kind := [each for each in subscriptions if each.kind == kind]:
                self._tell_nodes(kind, of_kind, -1, self._on_withdrawn)

    def _on_withdrawn(self, uplink: Uplink, error: bytes) -> None:
        # A node of 0.8 refuses it to a user who lacks UNSUBSCRIBE. The name stays there, and nothing is lost.
        if self.routes.shares_subscriptions:
            _reopen_after_error(uplink, error)

    def _close_clients(self, may_miss: Callable[[Subscription], bool]) -> None:
        for client, known in self._confirmed.items():
            if any(map(may_miss, known.values())):
                self.links.pacer.soon(partial(self.pump.dismiss, client, MISSED))

    # --- nodes ----------------------------------------------------------------------------------------

    def _tell_nodes(
        self, kind: int, subscriptions: list[Subscription], step: int, done: Callable[[Uplink, bytes], None]
    ) -> set[int]:
        """Adds `step` to the number of clients of each name. Returns their topics."""
        counts, changed, topics = self._counts[kind], {}, set()
        for each in subscriptions:
            topics.add(topic_of(kind, each.name))
            counts[each.name] = changed[each.name] = counts.get(each.name, 0) + step
            if not counts[each.name]:
                del counts[each.name]
        are_alike = self.routes.shares_subscriptions and len(topics) == 1
        for_all = share_commands(kind, changed) if are_alike else None
        for uplink in {each for topic in topics for each in self._uplinks.values() if each.wanted[topic]}:
            uplink.send(for_all or self._commands_for(uplink, kind, changed), done)
        return topics

    def _commands_for(self, uplink: Uplink, kind: int, counts: dict[bytes, int]) -> list[bytes]:
        if self.routes.shares_subscriptions:
            return share_commands(kind, among(uplink.wanted, kind, counts))
        its_names = (name for name in counts if uplink.address in _sources(self.routes, kind, name))
        return plain_commands(kind, {name: counts[name] for name in its_names})

    def on_connected(self, uplink: Uplink, backend: ListeningBackend, commands: list[bytes]) -> None:
        """Gives a new connection its subscriptions, behind the commands that prepare it."""
        shares = self.routes.shares_subscriptions
        backend.receivers, backend.on_event = self._receivers, self._on_event
        backend.skips_published = not shares and uplink.address != self.routes.owner(0)
        for kind in KINDS:
            commands += self._commands_for(uplink, kind, self._counts[kind])
        uplink.send(commands, partial(self._on_subscribed, list(self._changes.values())))
        if uplink.address == self.routes.owner(0):  # the slot has moved since it connected
            self.disclose(uplink)

    def disclose(self, uplink: Uplink, wanted: bytes = ALL_TOPICS) -> None:
        """Tells a node of the withheld channels of these topics, and of each change there from now on."""
        if uplink.wanted == ALL_TOPICS:
            return
        added = bytes(map(gt, wanted, uplink.wanted))
        uplink.wanted = bytes(map(or_, wanted, uplink.wanted))
        counts = among(added, CHANNELS, self._counts[CHANNELS]) if any(added) else {}
        commands = share_commands(CHANNELS, counts)
        commands.append(COMPLETE if uplink.wanted == ALL_TOPICS else TOLD)
        uplink.send(commands, partial(self._on_disclosed, list(self._changes.values())))

    def _on_disclosed(self, changes: list[Change], uplink: Uplink, error: bytes) -> None:
        if error:
            self._on_subscribed(changes, uplink, error)
            return
        for change in changes:
            self._on_reply(change, uplink, b"")

    def on_takeover(self, backend: ListeningBackend, rank: int) -> None:
        """The next messages on this connection follow those of another node."""
        self.order.on_takeover(backend, rank, self._uplinks.values())

    def _on_event(self) -> None:
        if (hot := self.links.pool.hot) is not None:  # the client may read the key next
            hot.forget()

    def _on_subscribed(self, changes: list[Change], uplink: Uplink, error: bytes) -> None:
        if error:
            self.on_refused(uplink, error)
            _reopen_after_error(uplink, error)
            return
        uplink.is_in_force, uplink.proven_routes = True, self.routes
        self._close_unserved(uplink.address)
        for change in changes:
            self._on_reply(change, uplink, b"")
        if uplink.wanted != ALL_TOPICS:  # later changes get no reply if it was not told of them
            for change in list(self._changes.values()):
                self._review(change)

    def on_refused(self, uplink: Uplink, error: bytes) -> None:
        """A node does not take a new connection, or its subscriptions."""
        if self._is_final(uplink, error):
            self._close_unserved(uplink.address)
            for change in [each for each in self._changes.values() if each.adds]:
                self._refuse(change, error)
                if self.links.identity.password is None:
                    self.links.on_login_refused(change.client.id)

    def _close_unserved(self, address: Address) -> None:
        """Closes the clients that a primary has not known of. Its scripts may publish on any channel."""
        routes = self.routes
        if address in routes.owners:
            self._close_clients(
                lambda each: (
                    (routes.shares_subscriptions and each.kind != SHARD_CHANNELS)
                    or address in _sources(routes, each.kind, each.name)
                )
            )

    def on_lost(self, uplink: Uplink) -> None:
        """A connection that was in force has ended."""
        address = uplink.address
        if maps := [each for each in {self.routes, uplink.proven_routes} if address in each.owners]:
            self._close_clients(
                lambda each: any(address in _sources(routes, each.kind, each.name) for routes in maps)
            )
            for change in self._changes.values():
                change.awaited.add(address)  # until the next review

    def apply_routes(self, routes: SlotOwners) -> None:
        """Adopts a new slot map, for which `can_follow` holds."""
        before, self.routes = self.routes, routes
        self._choose_uplinks()
        if (routes.owners, routes.ranges) != (before.owners, before.ranges):
            for uplink in self._uplinks.values():
                if uplink.address == routes.owner(0):
                    self.disclose(uplink)
                uplink.prove(routes)
            for change in list(self._changes.values()):
                self._review(change)

    def can_follow(self, routes: SlotOwners) -> bool:
        """Whether its clients would get each message once under this slot map too."""
        before = self.routes
        if before.shares_subscriptions or routes.shares_subscriptions:
            return before.shares_subscriptions == routes.shares_subscriptions
        return before.owner(0) == routes.owner(0) and all(
            _sources(before, kind, name) == _sources(routes, kind, name)
            for kind in KINDS
            for name in self._counts[kind]
        )

    def _choose_uplinks(self) -> None:
        wanted = {*self.routes.owners, *(self.routes.nodes if self.routes.shares_subscriptions else ())}
        for address in self._uplinks.keys() - wanted:
            self._uplinks.pop(address).end()
        for address in wanted.difference(self._uplinks):
            self._uplinks[address] = Uplink(self, address)

    def tick(self, now_ms: int, timeout_ms: int) -> None:
        """Lets commands go on without silent nodes, or fail."""
        if self._confirmed or self._changes:
            self.used_ms = now_ms
        primaries = set(self.routes.owners)
        for address, uplink in self._uplinks.items():
            uplink.tick(now_ms, timeout_ms, is_primary=address in primaries)
        self.order.review()
        for change in list(self._changes.values()):
            self._review(change)
            if change.adds:
                self._limit_wait(change, self.links.clock.waited_ms(change.begun_ms), timeout_ms)

    def _limit_wait(self, change: Change, passed_ms: int, timeout_ms: int) -> None:
        awaited = [self._uplinks.get(address) for address in change.awaited]
        if late := [each for each in awaited if each is None or each.is_late]:
            self._on_stuck(change.client)
            # A node that keeps its connection is only paused, or it will be replaced.
            is_paused = self._engine.paused or all(each and each.is_in_force for each in late)
            if change.client.leaves:
                self.pump.close(change.client, MISSED)
            elif passed_ms > timeout_ms and not is_paused:
                self._refuse(change, timed_out(change.subscriptions[0].slot, passed_ms))

    def end(self) -> None:
        """Closes its node connections and its clients."""
        for client in {*self._confirmed, *self._changes}:
            self.links.pacer.soon(partial(self.pump.dismiss, client, MISSED))
        while self._uplinks:
            self._uplinks.popitem()[1].end()


def _sources(routes: SlotOwners, kind: int, name: bytes) -> Iterable[Address | None]:
    if gets_events(kind, name):
        return routes.owners
    return (routes.owner(slot_of(name) if kind == SHARD_CHANNELS else 0),)


def _reopen_after_error(uplink: Uplink, error: bytes) -> None:
    if error and uplink.backend is not None:  # not closed at once: the pump is reading from it
        uplink.backend.close_after_reply(f"it refused a subscription: {error[1:-2].decode('latin-1')}")


def _push_as_of_zero(client: Client, _backend: Backend, message: bytes) -> None:
    push_message(client, as_of_zero(message))
