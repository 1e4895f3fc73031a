"""The primary and reader endpoints: two stable addresses for clients without cluster support.

    a client connects -> choose a node -> open a channel (tunnels.py), or connect -> the pump relays the bytes
    topology changes  -> connections to the wrong node are closed, and their clients reconnect

New connections wait until the primary confirms that it serves and holds a lease. So a client sees a failover
as one closed connection and one slow reconnect. If no node is reachable in time, the client's first command
gets an error with the reason. A client that closes meanwhile is still relayed in its turn, unless the primary
has failed or was out of reach: it may have written again (node/engine/sockets/leaving.pyx).

Relayed bytes cannot be sent again. So before a planned failover pauses the primary, new connections wait, and
the primary answers and closes the relayed ones. Both begin together: a relayed client that went on could
overtake the write of a waiting one.

TLS passes through: the client sees the node's certificate.
"""

from __future__ import annotations

import ipaddress
import logging
import re
import socket
from collections.abc import Awaitable, Callable, Container, Iterable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Final

import trio

from client.call import call, connect
from client.connection import NoAnswer
from client.tls import present_tls
from client.topology import Address, BadView, parse_info
from node.cluster.time_limits import DIAL_S, ROUTERS_MS
from node.engine.proxy.pump import has_closed, unread_bytes
from node.engine.reports.kept import keep_until_changed, live
from node.engine.requests.reply import OK, ROUTER_NAME, Reply
from node.engine.sockets.connections import DENIED, NOT_ALLOWED
from node.engine.sockets.leaving import asks_for_no_reply
from node.network.client_networks import ClientNetworks
from node.network.listeners import listening
from node.network.overflow import SHARED_NAME
from router.failures import failed_shards
from router.node_identity import is_stranger
from router.relay_sockets import accept_clients, dial, dial_eagerly, keep_alive, serve_client
from router.single_shard import (
    PrimaryAddress,
    address_of,
    current_primary,
    nearest_first,
    readable,
    shard_count,
)
from router.tcp_relay import TcpRelay
from router.time_limits import HANDSHAKE_MS, HOLD_S, PROBE_TIMEOUT_MS
from router.tunnels import ChannelEnd, NodeTunnels, OutOfReach

if TYPE_CHECKING:
    from gossip.topology import Topology
    from node.acl.users import Users
    from node.cluster.member import ClusterMember
    from node.config.config import Config
    from node.engine.proxy.pump import ProxyPump
    from node.engine.proxy.tcp_relay import Carried

log = logging.getLogger("grapevine.router")

FULL_SOCKET_BYTES: Final = 32 * 1024  # behind this much unread input, a close may not have arrived
RETRY_INTERVAL_MS: Final = 10
DRAIN_INTERVAL_S: Final = 0.001
FIRST_BYTE_S: Final = 5.0  # a TLS client sends at once; a plain client in a pool may stay silent
LOGIN_S: Final = 10  # a client that has not logged in by then may be evicted for a new one
EVICT_PAUSE_S: Final = 1.0
NO_PRIMARY: Final = "MASTERDOWN no primary serves just now"
NO_MAJORITY: Final = (
    "MASTERDOWN this router reaches no majority of voters and does not know the primary: try another"
)
# Every user may send HELLO.
GREETING: Final = ("HELLO", 2, "SETNAME", SHARED_NAME, "SETNAME", ROUTER_NAME)
HANDS_OVER: Final = (b"hands_over", 1)  # in the reply to it
TLS_BEGINS: Final = b"\x16"  # a TLS handshake record; no Redis request starts with this byte
PORT_AND_COMMAND: Final = re.compile(r" addr=\S*:(\d+) .* cmd=(\S+)")  # in a line of CLIENT LIST

type NodeEnd = socket.socket | ChannelEnd
type Lead = Callable[[bool], Awaitable[tuple["Upstream", NodeEnd]]]


class NoUpstream(Exception):
    """No node is available for a client. The text is the client's error."""


@dataclass(frozen=True, slots=True)
class Upstream:
    """The node that a client is relayed to, and whether it came through the reader endpoint."""

    to: PrimaryAddress
    reads: bool


@dataclass(slots=True)
class _Place:
    """A new client's place in the line to the primary.

    Attributes:
        change_count: the watch's, when the client last began to connect.
        moved: set when it begins to connect, and then replaced; or set when it is done.
    """

    change_count: int = -1
    moved: trio.Event = field(default_factory=trio.Event)
    done: trio.Event = field(default_factory=trio.Event)


class PrimaryWatch:
    """Tracks the current primary, and whether it serves.

    Attributes:
        primary: the decided primary, or None.
        serves: it has confirmed that it serves, and no connection to it has failed since.
        in_handover: a planned failover has begun, and no primary has confirmed since that it serves.
        change_count: grows with each new primary and each handover.
        outage_count: grows while the primary or the voters are out of reach.
        changed: set, and then replaced, when these attributes or the topology change.
    """

    def __init__(self, cluster: ClusterMember) -> None:
        self._cluster = cluster
        self.primary: PrimaryAddress | None = None
        self.serves = False
        self.in_handover = False
        self.change_count = 0
        self.outage_count = 0
        self.changed = trio.Event()

    def decide(self, primary: PrimaryAddress | None) -> None:
        """Records a new primary from the topology."""
        self.primary = primary
        self.change_count += 1
        self._set(serves=False)

    def doubt(self, primary: PrimaryAddress) -> None:
        """Records that a connection to this primary failed, or that gossip holds it dead."""
        if primary == self.primary and self.serves:
            self._set(serves=False)

    def note_handover(self) -> None:
        """Records that the primary is about to hand over."""
        self.in_handover = True
        self.change_count += 1
        self._set(serves=False)

    def _set(self, *, serves: bool) -> None:
        self.serves = serves
        self.touch()

    def touch(self) -> None:
        """Wakes the tasks that wait for `changed`."""
        self.changed.set()
        self.changed = trio.Event()

    async def run(self) -> None:
        """Polls the primary until it serves, and again after a failover or a failed connection."""
        while True:
            primary = self.primary
            change_count = self.change_count
            began_s = trio.current_time()
            if primary is None or self.serves:
                await self.changed.wait()
            elif await _serves(primary, self._cluster.topology):
                if (primary, change_count) == (self.primary, self.change_count):
                    self.in_handover = False
                    self._set(serves=True)
            elif primary == self.primary:
                if trio.current_time() - began_s >= PROBE_TIMEOUT_MS / 1000:
                    await self._await_machine(primary)
                await trio.sleep(RETRY_INTERVAL_MS / 1000)

    async def _await_machine(self, primary: PrimaryAddress) -> None:
        """Returns when a connection to it is made or refused, or it is replaced."""
        while primary == self.primary:
            outage_count = self.outage_count
            on_silence = partial(self.note_outage, primary)
            sock = await dial_eagerly(primary.host, primary.port, PROBE_TIMEOUT_MS / 1000, on_silence)
            if sock is not None:
                sock.close()
            if sock is not None or outage_count == self.outage_count:
                return

    def note_outage(self, node: PrimaryAddress) -> None:
        """Records that this node's machine does not answer."""
        if node == self.primary:
            self.outage_count += 1

    async def serving(self) -> PrimaryAddress:
        """Waits until the primary serves, and returns it.

        Raises:
            NoUpstream: the cluster has several shards, or this router reaches no majority of the voters.
        """
        has_waited = False  # a router that has just started, or stood still, has yet to hear the voters
        while True:
            shards = shard_count(self._cluster.topology)
            if shards > 1:
                raise NoUpstream(
                    f"ERR this port leads to the primary of a cluster with one shard, and this one has"
                    f" {shards}: use a client that knows clusters, with the router's own port"
                )

            is_confirmed = self.serves and self._cluster.health.reaches_majority
            if is_confirmed and self.primary is not None:
                return self.primary
            if self._cluster.health.is_cut_off and has_waited:
                raise NoUpstream(NO_MAJORITY)

            was_alone = not self._cluster.health.reaches_majority
            with trio.move_on_after(PROBE_TIMEOUT_MS / 1000) as pause:  # no event tells of the voters
                await self.changed.wait()
            has_waited |= pause.cancelled_caught
            stays_alone = was_alone and not self._cluster.health.reaches_majority
            if pause.cancelled_caught and stays_alone:
                self.outage_count += 1


def _unheard(topology: Topology) -> set[str]:
    return {each.id for each in topology.members.values() if each.status != "alive"}


def _is_dead(node: PrimaryAddress, topology: Topology) -> bool:
    member = topology.members.get(node.member_id)
    return member is None or not member.usable


async def _serves(primary: PrimaryAddress, topology: Topology) -> bool:
    try:
        port = primary.port_for(secure=present_tls() is not None)
        async with connect(Address(primary.host, port), PROBE_TIMEOUT_MS) as connection:
            reply = await connection.request("CLUSTER", "INFO")
            hello = await connection.request(*GREETING)
            state = parse_info(reply, connection.address).get("cluster_state")
    except NoAnswer, BadView:
        return False
    fields = list(pairwise(hello)) if isinstance(hello, list) else []
    named = next((value for name, value in fields if name == b"cluster_id"), None)
    if is_stranger(named, topology.cluster_id, is_dead=_is_dead(primary, topology)):
        return False
    return state == "ok" and (b"role", b"master") in fields and HANDS_OVER not in fields


async def _hands_over(primary: PrimaryAddress) -> bool:
    try:
        hello = await _ask(primary, *GREETING)
    except NoAnswer as error:
        log.info("cannot confirm a handover: %s", error)
        return False
    return isinstance(hello, list) and HANDS_OVER in pairwise(hello)


async def _ask(node: PrimaryAddress, *words: str | bytes | int) -> object:
    address = Address(node.host, node.port_for(secure=present_tls() is not None))
    return await call(address, *words, timeout_ms=PROBE_TIMEOUT_MS)


async def _kill_unauthenticated(node: PrimaryAddress) -> None:
    """Asks a node to close the connections that have not logged in."""
    try:
        reply = await _ask(node, "CLIENT", "KILL", "AUTHENTICATED", "no", "MAXAGE", LOGIN_S)
    except NoAnswer as error:
        log.info("cannot free connections at a node: %s", error)
        return
    if not isinstance(reply, int):
        log.info("cannot free connections at a node: %s:%d answers %s", node.host, node.port, reply)


class Endpoints:
    """The primary and reader endpoints of one router. Start `run` with `nursery.start`.

    Args:
        cluster: the router's cluster membership.
        config: the router's configuration.
        pump: relays the bytes.
        users: the router's users, which determine protected mode.
    """

    def __init__(self, cluster: ClusterMember, config: Config, pump: ProxyPump, users: Users) -> None:
        self.carrier: TcpRelay[Upstream] = TcpRelay(pump)
        self.watch = PrimaryWatch(cluster)
        self._cluster = cluster
        self._config = config
        self._pump = pump
        self._users = users
        self._accepting = trio.CancelScope()
        self._acceptors: trio.Nursery | None = None  # the parent of the clients that have no node yet
        self._tunnels = NodeTunnels(pump, self.watch.note_outage)
        self._listeners: list[socket.socket] = []
        self._resumed: trio.Event | None = None  # while the ports are suspended
        self._is_stopping = False
        self._held: set[socket.socket] = set()  # the clients that have no node yet
        self._last_held: _Place | None = None  # the end of the line to the primary
        self._failure_count = 0  # grows with each primary that fails, but not with a planned failover
        self._next_eviction_s = 0.0
        self._networks = ClientNetworks(config, cluster.hosts)

    def info_fields(self) -> Iterable[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        keep_until_changed(self, self._config, self.carrier.load)
        to_replicas = sum(count for led, count in self.carrier.load.items() if led.reads)
        return (
            ("grapevine_primary_port", self._config.integer("router-primary-port")),
            ("grapevine_reader_port", self._config.integer("router-reader-port")),
            ("grapevine_sentinel_port", self._config.integer("sentinel-port")),
            ("grapevine_clients_to_primary", self.carrier.load.total() - to_replicas),
            ("grapevine_clients_to_replicas", to_replicas),
            ("grapevine_clients_without_primary", live(len, self._held)),
            ("grapevine_tunnel_channels", live(getattr, self._tunnels, "channel_count")),
        )

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Relays clients until cancelled. Reports `started` when the ports are open.

        Raises:
            StartError: a port cannot be bound.
        """
        with ExitStack() as stack:
            doors: list[tuple[socket.socket, Lead]] = []
            for name, lead in (
                ("router-primary-port", self._to_primary),
                ("router-reader-port", self._to_replica),
            ):
                carried = name == "router-reader-port" and self._config.text("router-mode") == "proxy"
                if self._config.integer(name) and not carried:
                    doors += [(each, lead) for each in stack.enter_context(listening(self._config, name))]

            async with trio.open_nursery() as nursery:
                await nursery.start(self._tunnels.run)
                if doors or self._config.integer("sentinel-port"):
                    nursery.start_soon(self.watch.run)
                    nursery.start_soon(self._watch_topology)
                self._listeners = [listener for listener, _ in doors]
                if self._config.integer("router-primary-port"):
                    self._cluster.on_handover = self.prepare_handover

                task_status.started()
                while not self._is_stopping:
                    await self._accept(doors)
                stack.close()

    async def _accept(self, doors: list[tuple[socket.socket, Lead]]) -> None:
        """Accepts clients, once the ports are not suspended, until `_accepting` is cancelled."""
        with trio.CancelScope() as self._accepting:
            if self._resumed is not None:
                await self._resumed.wait()
            async with trio.open_nursery() as acceptors:
                for listener, lead in doors:
                    acceptors.start_soon(accept_clients, listener, partial(self._welcome, lead))
                self._acceptors = acceptors
                try:
                    await trio.sleep_forever()
                finally:
                    self._acceptors = None

    def is_accepting(self) -> bool:
        """Whether a client has been accepted and has no node yet."""
        acceptors = self._acceptors.child_tasks if self._acceptors is not None else ()
        # A client is in `_held` only once its task has begun to run.
        has_tasks = any(nursery.child_tasks for each in acceptors for nursery in each.child_nurseries)
        return has_tasks or bool(self._held)

    def refuse_connections(self) -> None:
        """Closes the ports, and the clients that have no node yet. The relayed ones stay."""
        self._is_stopping = True
        self._accepting.cancel()

    def suspend(self) -> None:
        """Closes all clients. The kernel refuses new ones until `resume`."""
        self._resumed = trio.Event()
        self._accepting.cancel()
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)
        self.close_relayed()

    def close_relayed(self) -> None:
        """Closes the relayed clients. Those of their requests that have not reached a node never will."""
        self.carrier.cut(lambda _: True)
        self._tunnels.close_unless(lambda _: False)

    def resume(self, backlog: int) -> None:
        """Ends `suspend`. Raises OSError if another process has taken a port meanwhile."""
        for listener in self._listeners:
            listener.listen(backlog)
        if self._resumed is not None:
            self._resumed.set()

    async def clients_after(self, commands: Container[str]) -> set[Carried]:
        """The primary's clients whose running or last command is one of these. Only the primary knows."""
        if self.watch.primary is None or not self.carrier.count:
            return set()
        try:
            reply = await _ask(self.watch.primary, "CLIENT", "LIST")
        except NoAnswer as error:
            log.info("cannot tell workers from other clients: %s", error)
            return set()
        listed = PORT_AND_COMMAND.findall(reply.decode("latin-1")) if isinstance(reply, bytes) else []
        return self.carrier.clients_at({int(port) for port, command in listed if command in commands})

    async def _watch_topology(self) -> None:
        version = 0
        before = self._cluster.topology
        while True:
            topology = await self._cluster.service.wait_changed(version)
            self._failure_count += bool(failed_shards(before, topology))
            self._tunnels.note_unheard(_unheard(topology) - _unheard(before))
            version = topology.version
            before = topology
            primary = current_primary(topology)
            if primary != self.watch.primary:
                self.watch.decide(primary)
                if primary is not None:
                    log.info("forwarding clients to %s:%d", primary.host, primary.port)
            self.watch.touch()
            if primary is not None:
                if _is_dead(primary, topology):  # another server may get its address
                    self.watch.doubt(primary)
                readers = self._readers()
                self.carrier.cut(partial(_misplaced, primary, readers))
                self._tunnels.close_unless(partial(_is_upstream, primary, readers))

    def _readers(self) -> frozenset[str]:
        """The ids of the members that may serve readers: the in-sync replicas, or else the primary."""
        replicas = frozenset(replica.id for replica in readable(self._cluster.topology))
        primary = self.watch.primary
        return replicas or frozenset([primary.member_id] if primary else ())

    # -- a planned failover ----------------------------------------------------------------------------------

    async def prepare_handover(self) -> Reply:
        """Holds new connections, and returns when the primary has answered and closed the relayed ones.

        Any client can send the notice, and it may be late. So nothing happens unless the primary confirms it.
        """
        primary = self.watch.primary
        if primary is not None and await _hands_over(primary) and primary == self.watch.primary:
            self.watch.note_handover()
            led = Upstream(primary, reads=False)
            with trio.move_on_after(ROUTERS_MS / 1000):
                if primary.port == primary.tls_port:
                    await self._await_handshakes(led)
                await self._end_relayed(led)
        return OK

    async def _await_handshakes(self, led: Upstream) -> None:
        """Lets the newest clients get to their first request. TLS hides when they have, so their age decides.

        They overtake no write if all clients use TLS, because a waiting one is still in its handshake.
        """
        began_s = trio.current_time()
        began_ms = self._pump.engine.monotonic_now_ms
        while clients := self.carrier.unfinished(led):
            wait_ms = max(each.created_ms for each in clients) + HANDSHAKE_MS - began_ms
            if trio.current_time() >= began_s + wait_ms / 1000:
                return
            await trio.sleep(RETRY_INTERVAL_MS / 1000)

    async def _end_relayed(self, led: Upstream) -> None:
        """Relays the input that has arrived by now, and then a close."""
        ends = {each: each.input_bytes + unread_bytes(each.fd) for each in self.carrier.unfinished(led)}
        while clients := [each for each in self.carrier.unfinished(led) if each in ends]:
            for client in clients:
                if client.input_ended or client.input_bytes < ends[client]:
                    continue

                is_in_use = client.input_bytes or client.output_bytes
                if is_in_use or self._acceptors is None:
                    self._pump.end_input(client)
                else:
                    self._take_back(client, self._acceptors)
            await trio.sleep(DRAIN_INTERVAL_S)

    def _take_back(self, client: Carried, acceptors: trio.Nursery) -> None:
        """Treats a client that has sent nothing as a new one. Its write may be on its way."""
        fd = self._pump.detach(client, "it waits for the next primary")
        if fd >= 0:
            welcome = partial(self._welcome, self._to_primary)
            acceptors.start_soon(serve_client, socket.socket(fileno=fd), welcome)

    async def _until_it_sends(self, client: socket.socket) -> None:
        """In a handover, a client gets its place with its first byte, so that writes keep their order."""
        while self.watch.in_handover and not unread_bytes(client.fileno()):
            with trio.move_on_after(PROBE_TIMEOUT_MS / 1000):
                await trio.lowlevel.wait_readable(client)
                return

    # -- one client ------------------------------------------------------------------------------------------

    async def _welcome(self, lead: Lead, client: socket.socket) -> None:
        """Relays a new client to its node, or refuses it with an error."""
        if self._users.local_only and not _is_local(client):
            await _refuse(client, DENIED)
            return
        if self._networks.given and not self._networks.admits(_address_of(client)):
            await _refuse(client, NOT_ALLOWED)
            return

        if self._is_full():
            await self._evict_unauthenticated()
        if self._is_full():
            await _refuse(client, b"-ERR max number of clients reached\r\n")
            return

        self._held.add(client)
        try:
            keep_alive(client, self._config.integer("tcp-keepalive"))
            secure = await self._speaks_tls(client)
            with trio.move_on_after(HOLD_S):
                await self._relay(lead, client, secure)
                return
            raise NoUpstream(NO_PRIMARY if self._cluster.health.reaches_majority else NO_MAJORITY)
        except NoUpstream as error:
            await _refuse(client, f"-{error}\r\n".encode())
        except OSError as error:  # the pump has closed both connections, and other clients go on
            log.error("cannot relay a client: %s", error)
        finally:
            self._held.remove(client)

    async def _relay(self, lead: Lead, client: socket.socket, secure: bool) -> None:
        failure_count = self._failure_count
        ahead = None
        place = _Place()
        outage_count = self.watch.outage_count

        # Trio wakes tasks in any order, but a client's retry must not overtake its closed connection.
        if lead == self._to_primary:
            await self._until_it_sends(client)
            ahead = self._last_held
            self._last_held = place

        try:
            while True:
                if lead == self._to_primary:
                    await self._until_it_may_connect(place, ahead)
                change_count = self.watch.change_count
                led, server = await lead(secure)

                with closing(server):
                    if ahead is not None and not ahead.done.is_set():
                        await ahead.done.wait()
                    # A node that leads again has closed the connections of its earlier term.
                    is_current = change_count == self.watch.change_count and not self.watch.in_handover
                    if led.reads or is_current:
                        is_lost = failure_count != self._failure_count and _may_have_closed(client)
                        has_given_up = outage_count != self.watch.outage_count and _may_repeat(client)
                        if not (is_lost or has_given_up):
                            self.carrier.carry(client, server, led)
                        return
        finally:
            place.moved.set()
            place.done.set()
            if self._last_held is place:
                self._last_held = None

    async def _until_it_may_connect(self, place: _Place, ahead: _Place | None) -> None:
        """A node reads waiting connections in the order in which they were opened.

        A connection from before the last change does not count, because its client will open another.
        """
        await self.watch.serving()
        while ahead is not None and not ahead.done.is_set() and ahead.change_count != self.watch.change_count:
            await ahead.moved.wait()
            await self.watch.serving()
        place.change_count = self.watch.change_count
        place.moved.set()
        place.moved = trio.Event()

    def _is_full(self) -> bool:
        if self._pump.spare_descriptors < 2 * (len(self._held) + 1):  # for a client and its way to the node
            return True
        free = self._config.integer("maxclients") - len(self._held) - self.carrier.count
        if free > 0:
            return False
        closed_count = self.carrier.closed_count + sum(has_closed(each.fileno()) for each in self._held)
        return free + min(closed_count, self._pump.uncounted_leavers_max) <= 0

    async def _evict_unauthenticated(self) -> None:
        """Frees capacity, as other client ports do. Only the nodes know which clients have logged in."""
        if trio.current_time() < self._next_eviction_s:
            return
        self._next_eviction_s = trio.current_time() + EVICT_PAUSE_S
        with trio.move_on_after(EVICT_PAUSE_S):
            for node in {led.to for led in self.carrier.load}:
                await _kill_unauthenticated(node)
            await trio.sleep(RETRY_INTERVAL_MS / 1000)  # the pump notices the closes in its next turn
        self.carrier.cut_half_closed()

    async def _speaks_tls(self, client: socket.socket) -> bool:
        """Whether the client needs a node's TLS port. If members have two ports, its first byte decides."""
        members = self._cluster.topology.members.values()
        if all(each.tls_port in (0, each.port) for each in members):
            return False
        try:
            with trio.fail_after(FIRST_BYTE_S):
                await trio.lowlevel.wait_readable(client)
            return client.recv(1, socket.MSG_PEEK) == TLS_BEGINS
        except OSError, trio.TooSlowError:  # closed or silent: the node deals with that
            return False

    async def _connect(self, node: PrimaryAddress, secure: bool) -> NodeEnd | None:
        port = node.port_for(secure=secure)
        if self._config.flag("router-tunnels"):
            try:
                channel = await self._tunnels.channel_to(node, secure=port == node.tls_port)
            except OutOfReach:
                return None
            if channel is not None:
                return channel
        return await dial(node.host, port, DIAL_S)

    async def _to_primary(self, secure: bool, *, reads: bool = False) -> tuple[Upstream, NodeEnd]:
        while True:
            primary = await self.watch.serving()
            server = await self._connect(primary, secure)
            if server is None:
                self.watch.doubt(primary)
            elif primary == self.watch.primary:  # the primary may have changed while we connected
                return Upstream(primary, reads), server
            else:
                server.close()

    async def _to_replica(self, secure: bool) -> tuple[Upstream, NodeEnd]:
        load = {led.to.member_id: count for led, count in self.carrier.load.copy().items() if led.reads}
        for replica in nearest_first(readable(self._cluster.topology), self._config.text("zone"), load):
            target = address_of(replica)
            server = await self._connect(target, secure)
            if server is not None:
                if replica.id in self._readers():
                    return Upstream(target, reads=True), server
                server.close()
        return await self._to_primary(secure, reads=True)


def _misplaced(primary: PrimaryAddress, readers: frozenset[str], led: Upstream) -> bool:
    """Whether a client must reconnect, because its node is no longer the primary or a reader."""
    return led.to.member_id not in readers if led.reads else led.to != primary


def _is_upstream(primary: PrimaryAddress, readers: frozenset[str], node: PrimaryAddress) -> bool:
    return node == primary or node.member_id in readers


def _may_have_closed(client: socket.socket) -> bool:
    return has_closed(client.fileno()) or unread_bytes(client.fileno()) >= FULL_SOCKET_BYTES


def _may_repeat(client: socket.socket) -> bool:
    """Whether it has closed without the replies that it asked for."""
    if not has_closed(client.fileno()):
        return False
    return not (
        unread_bytes(client.fileno()) and asks_for_no_reply(client.recv(FULL_SOCKET_BYTES, socket.MSG_PEEK))
    )


def _address_of(client: socket.socket) -> str:
    try:
        host, port = client.getpeername()[:2]
    except OSError, ValueError:  # the client has already disconnected
        return "?:0"
    return f"{host}:{port}"


def _is_local(client: socket.socket) -> bool:
    try:
        return ipaddress.ip_address(client.getpeername()[0]).is_loopback
    except OSError, ValueError:
        return False


async def _refuse(client: socket.socket, text: bytes) -> None:
    """Sends an error before closing. The client reads it as the reply to its first command."""
    stream = trio.SocketStream(trio.socket.from_stdlib_socket(client))
    with trio.move_on_after(1):
        try:
            await stream.send_all(text)
            await stream.send_eof()
            while await stream.receive_some(4096):  # closing with unread input resets and loses the error
                pass
        except trio.BrokenResourceError:
            pass
