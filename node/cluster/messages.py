"""Relays pub/sub messages over direct links between members, so that they reach all subscribers.

    PUBLISH   -> clients here, and a link to each other node
    SPUBLISH  -> clients here, and a link to each other member of our shard (all, for a foreign channel)

A link is an ordinary connection to the other member's client port, opened for the first message. It carries
RELAY commands with replies turned off, so a slow or dead member blocks no publisher. Messages that such a
member cannot take in time are lost for its subscribers; pub/sub delivers at most once.

The messages of a turn go straight into the sockets at its end. A link's task only connects, and sends what a
socket has not taken: waking it would cost several times as much as the message.

Behind a proxy, most nodes never have a subscriber of their own. Such a node answers RELAY PROBE with `quiet`,
and says `listens` at its first SUBSCRIBE. Meanwhile the link keeps the messages of PUBLISH, and drops those
that a later `quiet` proves unwanted. After `listens` it sends the rest, each behind a RELAY AGE, by which the
node skips those from before that SUBSCRIBE. So its first subscriber misses nothing, and waits for nobody.

Rejected: relaying by gossip, which repeats messages and needs them to fit into datagrams. Also rejected:
exchanging each subscription, which would make every SUBSCRIBE a request to every node.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from operator import call
from typing import Final, NamedTuple, cast

import trio

from client.host_names import resolving
from client.resp import ReplyParser, encode_command
from gossip.service import Service
from gossip.topology import MemberView, Topology
from node.cluster.time_limits import DIAL_S, withheld_ms
from node.command_table import command
from node.config.config import Config
from node.engine.requests.engine import Engine
from node.engine.requests.pubsub import QUIET_NOTICE, announce_handover
from node.engine.sockets.pump import Pump
from node.engine.sockets.tls import TlsStream
from node.network.endpoints import member_address
from node.network.member_connection import MemberConnection
from node.network.member_requests import member_login
from node.network.member_tls import present_context

log = logging.getLogger("grapevine.messages")

WAITING_BYTES_MAX: Final = 32 << 20
PIECE_BYTES: Final = 256 << 10  # sent in one pass of the event loop
PAUSE_S: Final = 0.2  # after a link broke
REFUSED_PAUSE_S: Final = 10.0  # after a member refused the login or RELAY
ANSWER_BYTES_MAX: Final = 4096
PROBE_BYTES: Final = 256 << 10  # a link asks again whether its node is quiet, when it keeps this much
KEPT_BYTES_MAX: Final = 4 << 20  # it has had no answer, so it sends them
KEPT_OVERHEAD_BYTES: Final = 150  # of the objects that hold one turn's messages
ROUTERS_WAIT_STEPS: Final = 10

_GREETING: Final = b"CLIENT SETNAME grapevine-messages\r\nRELAY\r\n"
_REFUSED: Final = (b"-NOAUTH", b"-WRONGPASS", b"-NOPERM")
_NO_REPLIES: Final = b"CLIENT REPLY OFF\r\n"
_PROBE: Final = encode_command("RELAY", "PROBE")

RELAY: Final = command(
    "relay", -1, "admin noscript loading stale",
    group="pubsub", since="7.0.0", internal_flags="members_only",
    arguments="[delivery=(kind:string [channel:string] [message:string])]",
    complexity="O(N) in the number of subscribers of the channel",
    summary="Delivers a message that was published at another member.",
)  # fmt: skip
"""For members only: a stand-alone node does not have it."""


class _Published(NamedTuple):
    """The messages of one turn, and the time of its end."""

    relays: bytes
    at_s: float


class MessageLinks:
    """The pub/sub links to the other members. Start `run` as a task after the service.

    Args:
        pump: its engine must have RELAY in its command table.
        service: provides the members.
        config: provides `masteruser` and `masterauth` for logging in to them.
    """

    def __init__(self, pump: Pump, service: Service, config: Config) -> None:
        self._config = config
        self._pump = pump
        self._engine = pump.engine
        self._pubsub = pump.engine.observer.pubsub
        self._service = service
        self._links: dict[str, _Link] = {}
        self._linked: tuple[Topology, list[_Link]] | None = None  # a map, and the links to all its nodes

    async def run(self) -> None:
        """Relays the messages published on this member, until cancelled."""
        async with trio.open_nursery() as nursery:
            self._pubsub.on_outgoing = partial(self._pass_on, nursery)
            self._pubsub.withheld.on_asked = lambda give_up: nursery.start_soon(self._limit_wait, give_up)
            try:
                await self._watch_topology()
            finally:
                self._pubsub.on_outgoing = None
                self._pubsub.withheld.on_asked = call

    async def _limit_wait(self, give_up: Callable[[], None]) -> None:
        wait_s = withheld_ms(self._config.integer("router-timeout-ms")) / 1000
        try:
            for _ in range(ROUTERS_WAIT_STEPS):  # a stall of our own, as in a long script, uses up only one
                await trio.sleep(wait_s / ROUTERS_WAIT_STEPS)
        finally:
            give_up()

    def _pass_on(self, nursery: trio.Nursery) -> None:
        for_members, for_shard = self._pubsub.take_outgoing()
        topology = self._service.client_topology  # a removed node still has clients, and uses its last map

        if for_members:
            self._publish(for_members, topology, nursery)

        if for_shard and (shard_id := self._service.topology.members[self._service.id].shard_id):
            in_shard = (each for each in topology.members.values() if each.shard_id == shard_id)
            for link in self._links_to(in_shard, nursery):
                link.send(for_shard)

    def _publish(self, relays: bytes, topology: Topology, nursery: trio.Nursery) -> None:
        # This runs after every turn with a PUBLISH, so the members are walked only once for each topology.
        if self._linked is None or self._linked[0] is not topology:
            self._linked = topology, self._links_to(topology.members.values(), nursery)

        published = _Published(relays, time.monotonic())
        for link in self._linked[1]:
            link.publish(published)

        if (stand_in := self._stand_in()) is not None:
            for link in self._links_to([stand_in], nursery):
                link.send(_for_routers(relays))

    def _links_to(self, members: Iterable[MemberView], nursery: trio.Nursery) -> list[_Link]:
        """The links to the other nodes among them. A router needs none: a proxy subscribes at the nodes."""
        nodes = [
            each for each in members if each.kind == "node" and each.usable and each.id != self._service.id
        ]

        for member in nodes:
            if member.id not in self._links:
                self._links[member.id] = _Link(member, self._greeting)
                nursery.start_soon(self._links[member.id].run)
        return [self._links[each.id] for each in nodes]

    def _stand_in(self) -> MemberView | None:
        """The node that gives our messages to the routers, if we are removed and they have left us."""
        last = self._service.client_topology
        has_routers = self._pubsub.of_routers.subscription_count or self._pubsub.withheld.routers
        if last is self._service.topology or has_routers:
            return None
        return last.primary_of(last.slot_owner(0))

    def _greeting(self) -> bytes:
        login = member_login(self._config).words()
        return encode_command(*login) + _GREETING if login else _GREETING

    async def _watch_topology(self) -> None:
        topology = self._service.topology
        was_primary = False
        while True:
            is_primary = any(shard.primary == self._service.id for shard in topology.shards.values())
            if was_primary and not is_primary:
                announce_handover(self._pump.sessions.values())
            was_primary = is_primary

            # The next message opens a new link, if the member is usable by then.
            for member_id, link in list(self._links.items()):
                member = topology.members.get(member_id)
                if member is None or not member.usable or member_address(member) != link.address:
                    self._links.pop(member_id).end()
                    self._linked = None

            self._pubsub.keep_shard_channels(_served(self._engine, topology, self._service.id))
            topology = await self._service.wait_changed(topology.version)


def _for_routers(relays: bytes) -> bytes:
    """The same RELAY commands, for the receiver's shared subscriptions."""
    commands = cast("list[list[bytes]]", ReplyParser().feed(relays))
    published = (words[2:] for words in commands if words[1] == b"PUBLISH")
    return b"".join(encode_command("RELAY", "ROUTERS", *words) for words in published)


def _served(engine: Engine, topology: Topology, member_id: str) -> Callable[[bytes], bool]:
    """Whether a shard channel belongs to that member's shard."""
    shard_id = topology.members[member_id].shard_id
    return lambda channel: topology.slot_owner(engine.keyspace.slot_of(channel)) == shard_id != ""


class _Link:
    """The link to one member."""

    def __init__(self, member: MemberView, greeting: Callable[[], bytes]) -> None:
        self._greeting = greeting
        self.address = member_address(member)

        self._waiting: list[bytes | memoryview] = []  # a long script's messages are shared by all links
        self._waiting_bytes = 0
        self._woken = trio.Event()
        self._scope = trio.CancelScope()
        self._dropping = False  # the queue has overflowed, and the log has said so
        self._idle: MemberConnection | None = None  # the connection, while nothing waits to be sent

        self._kept: list[_Published] | None = None  # None: the member is not known to be quiet
        self._kept_bytes = 0
        self._probed = (0, 0)  # the number and the size of the kept messages from before an open probe

    def publish(self, published: _Published) -> None:
        """Sends the messages, or keeps them while the member has no subscriber."""
        if self._kept is None:
            self.send(published.relays)
            return

        self._kept.append(published)
        self._kept_bytes += len(published.relays) + KEPT_OVERHEAD_BYTES
        if self._kept_bytes < PROBE_BYTES:
            return

        # One probe is open at a time. Its `quiet` proves only the messages before it unwanted.
        if not any(self._probed):
            self._probed = len(self._kept), self._kept_bytes
            self.send(_PROBE)
        if self._kept_bytes > KEPT_BYTES_MAX:
            self._send_kept()

    def _on_quiet(self) -> None:
        count, size_bytes = self._probed
        self._probed = (0, 0)
        self._kept = (self._kept or [])[count:]
        self._kept_bytes -= size_bytes

    def _send_kept(self) -> None:
        """Ends the keeping."""
        kept = self._kept
        now_s = time.monotonic()

        self._kept = None
        self._kept_bytes = 0
        self._probed = (0, 0)

        # The age of 0 at the end is for the messages that follow, which carry none of their own.
        if kept:
            aged = (part for each in kept for part in (_age(now_s - each.at_s), each.relays))
            self._queue([*aged, _age(0)])

    def send(self, data: bytes) -> None:
        """Sends or queues the data, or drops it if the queue is full."""
        sent_bytes = 0
        if self._idle is not None:
            with suppress(OSError):  # the task meets it again, and reports it
                sent_bytes = self._idle.send_at_once(data)

        if sent_bytes < len(data):
            self._queue([memoryview(data)[sent_bytes:] if sent_bytes else data])

    def _queue(self, parts: list[bytes | memoryview]) -> None:
        # A direct send would overtake what is queued.
        self._idle = None

        if self._waiting_bytes > WAITING_BYTES_MAX:
            if not self._dropping:
                log.warning(
                    "%s:%d reads pub/sub messages too slowly: its subscribers miss some", *self.address
                )
            self._dropping = True
            return

        self._waiting += parts
        # One long script does not make the member slow, so the messages behind its own must still pass.
        self._waiting_bytes += min(sum(map(len, parts)), WAITING_BYTES_MAX // 2)
        self._woken.set()

    def end(self) -> None:
        self._scope.cancel()

    async def run(self) -> None:
        """Connects whenever there is something to send."""
        with self._scope:
            while True:
                await self._woken.wait()

                pause_s = PAUSE_S
                try:
                    pause_s = await self._connect()
                except* (OSError, trio.BrokenResourceError, trio.TooSlowError) as group:
                    log.info(
                        "cannot relay messages to %s:%d: %s",
                        *self.address,
                        str(group.exceptions[0]) or "it is silent",
                    )

                # Pub/sub delivers at most once, so what is queued now or during the pause is dropped.
                self._take()
                if self._kept is not None:  # it may have missed `listens`, so it connects again at once
                    self._send_kept()
                    continue
                await trio.sleep(pause_s)
                self._take()

    async def _connect(self) -> float:
        with trio.fail_after(DIAL_S), resolving(self.address.host):
            plain = (await trio.open_tcp_stream(*self.address)).socket

        with plain:
            context = present_context()
            tls = None if context is None else TlsStream(context, plain.fileno())
            with MemberConnection(plain, tls) as connection:
                try:
                    return await self._converse(connection)
                finally:
                    self._idle = None

    async def _converse(self, connection: MemberConnection) -> float:
        """Logs in and sends messages until the link breaks. If refused, returns the seconds to back off."""
        with trio.fail_after(DIAL_S):
            greeting = self._greeting()
            await connection.begin()
            await connection.send(greeting)

            # CLIENT SETNAME and RELAY get one line each, and a login gets one more.
            line_count = 2 if greeting is _GREETING else 3
            answer = b""
            while answer.count(b"\n") < line_count and len(answer) < ANSWER_BYTES_MAX:
                more = await connection.receive()
                if not more:
                    raise trio.BrokenResourceError("it closed the link")
                answer += more

            if any(line.startswith(_REFUSED) for line in answer.splitlines()):
                log.warning(
                    "cannot relay messages to %s:%d: it refuses masteruser and masterauth", *self.address
                )
                return REFUSED_PAUSE_S
            if not answer.endswith(b"+OK\r\n"):
                log.info("cannot relay messages to %s:%d: it answers %.100r", *self.address, answer)
                return REFUSED_PAUSE_S

            await connection.send(_NO_REPLIES + _PROBE)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read_notices, connection)
            while True:
                await self._woken.wait()
                for piece in _in_pieces(self._take()):
                    await connection.send(piece)
                    await trio.lowlevel.checkpoint()

                # From now on `send` writes to the socket itself.
                if not self._waiting:
                    self._idle = connection

    async def _read_notices(self, connection: MemberConnection) -> None:
        rest = b""
        while more := await connection.receive():
            received = (rest + more)[-ANSWER_BYTES_MAX:]
            *lines, rest = received.split(b"\n")
            for line in lines:
                if line + b"\n" == QUIET_NOTICE:
                    self._on_quiet()
                else:
                    self._send_kept()

        raise trio.BrokenResourceError("it closed the link")

    def _take(self) -> list[bytes | memoryview]:
        """Empties the queue and returns its data."""
        data, self._waiting = self._waiting, []
        self._waiting_bytes = 0
        self._dropping = False
        self._woken = trio.Event()
        return data


def _in_pieces(parts: list[bytes | memoryview]) -> Iterator[bytes]:
    """Joins small parts and cuts large ones, without a copy of them all."""
    piece = bytearray()
    for part in parts:
        for at in range(0, len(part), PIECE_BYTES):
            piece += part[at : at + PIECE_BYTES]
            if len(piece) >= PIECE_BYTES:
                yield bytes(piece)
                piece.clear()

    if piece:
        yield bytes(piece)


def _age(age_s: float) -> bytes:
    return encode_command("RELAY", "AGE", int(age_s * 1e6))
