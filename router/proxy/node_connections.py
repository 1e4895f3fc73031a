"""Connections to the nodes, shared by clients with the same login and protocol.

There is one to each node in the slot map, reopened when it breaks. A node with data tiering gets several
(tiering_connections.py), and one that throttles writes gets a bypass for reads (engine/proxy/backends.pyx).
A tracking client shares none. Without BCAST, it begins with one, and gets the others when it needs them.

A shared connection is *stuck* if it loses its packets, or the bus does not hear its silent node. Requests
then wait in the router. One that loses packets is replaced as soon as the node takes a new one, and the node
tells which of its requests have not arrived (node/cluster/proxy_connections.py). So is one whose replies had
to be fetched (caught_replies.py).
"""

from __future__ import annotations

import logging
import math
import re
import secrets
import socket
from collections.abc import Callable
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final, Literal

import trio

from client.resp import encode_command
from client.topology import Address, parse_address
from node.cluster.time_limits import DIAL_S
from node.context import process_with
from node.engine.proxy.backends import CRASH_NOTE, SILENT, UNKNOWN, UNSENT, Backend, Pool
from node.engine.proxy.messages import ListeningBackend
from node.engine.proxy.pipeline import INVALIDATE_ALL
from node.engine.sockets.tls import TlsStream
from node.engine.structures.whole_databases import home_of
from node.network.member_tls import present_context, shake_hands
from node.network.tcp_health import LOST_RETRANSMISSIONS, tcp_retransmissions
from router.proxy.attempts import Attempts
from router.proxy.identity import Identity
from router.proxy.pacer import Pacer
from router.proxy.refusals import NO_DESCRIPTOR, NO_HANDSHAKE, Refusals, is_refusal_at_accept
from router.proxy.rights import database_refusal, greeting_for
from router.proxy.slot_owners import SlotOwners
from router.proxy.spare_connections import REPLACED, SpareConnections
from router.proxy.tiering_connections import HELLO_FIELD, UNUSED, Lanes
from router.relay_sockets import dial, dial_eagerly
from router.time_limits import IDLE_MS, RECONNECT_PAUSES_MS, RETIRED_MS, STUCK_MS, THROTTLED_MS

if TYPE_CHECKING:
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.session import Session
    from router.proxy.silent_primaries import SilentPrimaries
    from router.proxy.wait_clock import WaitClock

log = logging.getLogger("grapevine.router")

USERS_LAG_MS: Final = 2_000  # how long after a node the router may learn of a new password
ACT_AS: Final = b"$9\r\nGRAPEVINE\r\n$6\r\nACT-AS\r\n"  # behind the head of that command
NO_TOUCH: Final = encode_command("CLIENT", "NO-TOUCH", "ON")
WRONG_LOGIN: Final = (b"-WRONGPASS ", b"-NOAUTH ")
TOO_LONG: Final = "it did not answer in time"
NOT_TAKEN: Final = b"CLUSTERDOWN no node has taken the request for %d ms"
BUSY: Final = b"BUSY a long script or command has kept the request waiting for %d ms: it was not executed"
BROKEN: Final = frozenset({UNSENT, UNKNOWN, SILENT})  # markers that stand in for a missing reply
SHARED_DESCRIPTORS: Final = 64  # reserved for the node connections that all clients share
FENCES_FIELD: Final = b"$6\r\nfences\r\n:1\r\n"  # in a node's reply to HELLO
TRIES_FIELD: Final = b"$5\r\ntries\r\n:1\r\n"
ID_FIELD: Final = re.compile(rb"\$2\r\nid\r\n:(\d+)\r\n")

# A shared connection's node and use: any request, READONLY at a replica, or reads beside throttled writes.
type Place = tuple[Address, Literal["any", "replica", "bypass"]]
type Dialed = tuple[socket.socket, TlsStream | None]

# The id of the client for which this task asks the nodes. Their slow logs name it.
serving: ContextVar[int] = ContextVar("serving", default=0)


class LoginRefused(Exception):
    """A node refused the login or a setup command. Both the error and the command are encoded."""

    def __init__(self, reply: bytes, command: bytes = b"") -> None:
        super().__init__(reply)
        self.reply = reply
        self.command = command

    @property
    def forbids_acting(self) -> bool:
        """Whether the node does not let this router act for a user, also if it asks again."""
        is_act_as = self.command.partition(b"\r\n")[2].startswith(ACT_AS)
        return is_act_as and self.reply.startswith((b"-ERR ", b"-NOPERM "))


class NotAccepted(LoginRefused):
    """A node keeps refusing new connections, whatever their login. Or the router has no room for one."""


async def send_and_wait(
    backend: Backend,
    request: bytes,
    replies: int = 1,
    on_answered: Callable[[], None] | None = None,
    pacer: Pacer | None = None,
) -> list[bytes]:
    """Sends requests in one piece, and returns that many encoded replies.

    UNSENT, UNKNOWN or SILENT stand in for replies that will never arrive.

    Args:
        on_answered: called with the last reply, before anything that the node has sent behind it.
        pacer: delays the return after an error or a break, which may have hit a whole crowd.
    """
    got: list[bytes] = []
    whole = trio.Event()

    def on_reply(reply: bytes) -> None:
        got.append(got[-1] if got and got[-1] == reply else reply)  # one object for a transaction's QUEUED
        if len(got) == replies:
            has_failed = reply.startswith(b"-") or reply in BROKEN
            if pacer is not None and has_failed:
                pacer.soon(whole.set)
            else:
                whole.set()
            if on_answered is not None:
                on_answered()

    backend.ask(request, on_reply, replies, serving.get())
    await whole.wait()
    return got


class NodeConnections:
    """The connections of one Identity.

    Args:
        start: starts a task that may run as long as the router.
        awake: it adds itself to this set when it needs `tick`. See `needs_ticks`.
    Attributes:
        pool: the compiled pool through which its clients send.
        spares: the connections that it lends to single clients.
        refusal: the error reply with which a node refused the login; empty if it is accepted.
        was_accepted: a node has accepted the login.
        on_login_refused: called if a node does not let the router act as the user. The argument is the id of
            the client that needed the connection; 0 if all did.
        has_ended: `end` was called.
        invalidates: somebody receives the invalidations of their tracking client.
        is_untracked: their tracking client may cache the reply under way, but no node tracks its keys.
    """

    def __init__(
        self,
        identity: Identity,
        pool: Pool,
        pump: ProxyPump,
        start: Callable[..., None],
        refusals: Refusals,
        clock: WaitClock,
        awake: set[NodeConnections],
        on_push: Callable[[bytes], None] | None = None,
    ) -> None:
        self.identity = identity
        self.pool = pool
        self.clock = clock
        self._awake = awake
        self.pacer = Pacer(start)
        self.spares = SpareConnections(self, pump, start)

        self.refusal = b""
        self.invalidates = on_push is not None
        self.is_untracked = False
        self.was_accepted = False
        self.on_login_refused: Callable[[int], None] = lambda _: None

        self._pump = pump
        self._start = start
        self._refusals = refusals
        self._refusing: dict[Address, bytes] = {}  # the errors of the nodes that take no shared connection
        self._changed = trio.Event()  # set, and then replaced, when routes or connections change
        self._on_push = on_push

        self._routes = SlotOwners()
        self._demanded: set[Address] = set()  # the primaries in use, if the identity connects on demand
        self._shared: dict[Place, Backend] = {}  # the open connections that the routes want
        self._dialing: dict[Place, int] = {}  # since when each is being connected
        self._lanes: dict[Place, Lanes] = {}  # of the nodes with data tiering
        self._throttling: dict[Address, int] = {}  # the time of each node's last throttle notice
        self._given_up: set[Address] = set()  # primaries that have been unreachable for too long
        self._retired: dict[Backend, int] = {}  # connections no longer in the routes, and since when
        self._others: set[Backend] = set()  # all connections outside `_shared` and `_retired`
        self._passing: dict[Address, Backend] = {}  # those of `_others` that go to ASK targets
        # A tracked connection and the one for its invalidations, in both directions. They close together.
        self._tied: dict[Backend, Backend] = {}

        self.has_ended = False
        self._is_beginning = False  # CLIENT TRACKING waits for the connections

    # --- the shared connections -----------------------------------------------------------------------

    def apply_routes(self, routes: SlotOwners) -> None:
        """Adopts new routes, and starts to open the missing connections."""
        new = (routes.owners, routes.ranges) != (self._routes.owners, self._routes.ranges)
        began = not self._routes.owners
        has_new_durability = routes.with_quorum != self._routes.with_quorum
        self._routes = routes
        if has_new_durability:
            further = (each for lanes in self._lanes.values() for each in lanes.backends)
            for backend in (*self._shared.values(), *further):
                self._let_messages_follow(backend)
        self.spares.apply_owners(routes.owners, routes.unheard)
        if self.identity.connects_on_demand:
            self._keep_demanded()

        wanted = self._wanted()
        for place in self._shared.keys() - wanted:
            self._retired[self._shared.pop(place)] = self.pool.engine.monotonic_now_ms
        for place in self._lanes.keys() - wanted:
            lanes = self._lanes.pop(place)
            self._retired |= dict.fromkeys(lanes.backends, self.pool.engine.monotonic_now_ms)
        self._dial_missing(wanted)

        if new and not began:
            self.forget_copies()
        self._connect(new_routes=new)

    def _keep_demanded(self) -> None:
        """Forgets former primaries. It keeps at least one primary, so that the client hears of a flush."""
        self._demanded.intersection_update(self._routes.owners)
        first = self.owner(home_of(self.identity.database) if self.identity.whole else 0)
        if not self._demanded and first is not None:
            self._demanded.add(first)

    def on_missing(self, owner: int) -> None:
        """Connects to the primary with this index, which a request needs."""
        address = self._routes.owners[owner]
        if address not in self._demanded:
            self._demanded.add(address)
            self._dial_missing(self._wanted())
            self.wake()

    def _dial_missing(self, wanted: set[Place]) -> None:
        for place in wanted - self._shared.keys() - self._dialing.keys():
            self._dialing[place] = self.pool.engine.monotonic_now_ms
            self._start(self._keep, place)

    def _let_messages_follow(self, backend: Backend) -> None:
        """With a quorum, a node delivers a message while a failover can still undo the write ahead of it."""
        backend.fences_messages = parse_address(backend.address) not in self._routes.with_quorum

    def forget_copies(self) -> None:
        """Invalidates a tracking client's whole cache, because a node's record of its keys is lost."""
        if self.identity.tracking and self._on_push is not None:
            self._on_push(INVALIDATE_ALL)

    async def begin_tracking(self, silent: SilentPrimaries) -> None:
        """Waits until the nodes announce all changes. One that is late invalidates the cache instead."""

        def awaited() -> list[Address]:
            return [each for each, _ in self._dialing if self.identity.broadcasts and each not in silent]

        self._is_beginning = True
        try:
            with trio.move_on_after(DIAL_S):
                while awaited():
                    await self._changed.wait()
            for address in awaited():
                silent.add(address, self)
        finally:
            self._is_beginning = False

    async def change_database(self, identity: Identity) -> None:
        """Takes a tracking client's connections into another database, so that the nodes go on tracking.

        A connection that does not follow is closed, which invalidates the cache.
        """
        commands = identity.change_from(self.identity)
        self.identity = identity
        backends = (*self._shared.values(), *self._others)
        behind = {each for each in backends if not isinstance(each, ListeningBackend) and not each.closing}

        async def change(backend: Backend) -> None:
            replies = await send_and_wait(backend, b"".join(commands), len(commands))
            if not any(each.startswith(b"-") for each in replies):
                behind.remove(backend)

        with trio.move_on_after(DIAL_S):
            async with trio.open_nursery() as nursery:
                for backend in behind:
                    nursery.start_soon(change, backend)
        for backend in behind:
            self._pump.close(backend, "it has not changed its database")

    async def wait_changed(self, within_s: float) -> None:
        """Waits for new routes or connections, for at most this time."""
        with trio.move_on_after(within_s):
            await self._changed.wait()

    def _wanted(self) -> set[Place]:
        owners = self._demanded if self.identity.connects_on_demand else self._routes.owners
        wanted: set[Place] = {(address, "any") for address in owners}
        if not self.identity.owner:  # a tracking client's connection, like a lane, has no other client
            wanted |= {
                (address, "bypass")
                for address in self._throttling
                if (address, "any") in wanted and (address, "any") not in self._lanes
            }
        if self.identity.reads:
            wanted |= {
                (reader, "replica")
                for reader, owner in zip(self._routes.readers, self._routes.owners, strict=True)
                if reader != owner and (owner, "any") in wanted
            }
        elif self.identity.may_read_stale:
            wanted |= {(helper, "any") for helpers in self._routes.helpers for helper in helpers}
        return set() if self.has_ended else wanted

    def _connect(self, *, new_routes: bool = False) -> None:
        owners = [self._shared.get((address, "any")) for address in self._routes.owners]
        bypasses = [self._shared.get((address, "bypass")) for address in self._routes.owners]
        readers = None
        if self.identity.reads:
            readers = [self._shared.get((address, "replica")) for address in self._routes.readers]
        elif self.identity.may_read_stale:
            self.pool.helpers = [
                [self._shared.get((address, "any")) for address in helpers]
                for helpers in self._routes.helpers
            ]
        self._unavailable_reason()
        self.wake()
        self.pool.connect(owners, readers, new_routes, bypasses if any(bypasses) else None)
        self._changed.set()
        self._changed = trio.Event()

    def _unavailable_reason(self) -> None:
        """Sets the errors that clients get at once, instead of waiting for a connection."""
        forbidden = self.forbidden
        self.pool.unavailable_reasons = [
            forbidden or self._refusing.get(address) or self._silence_of(address)
            for address in self._routes.owners
        ]

    def _silence_of(self, address: Address) -> bytes | None:
        if address not in self._given_up:
            return None
        return b"CLUSTERDOWN %b has not answered for a while" % str(address).encode()

    @property
    def forbidden(self) -> bytes | None:
        """The error that a node would give this user for selecting the database; None if there is none.

        A client is in a whole database 0 without having asked for it, even before its login.
        Connecting anyway would only fill the nodes' ACL LOG.
        """
        return self.forbids(self.identity)

    def forbids(self, identity: Identity) -> bytes | None:
        """`forbidden`, for any identity."""
        return database_refusal(self.pool.engine, identity)

    async def _keep(self, place: Place) -> None:
        """Retries a shared connection until it is open or no longer needed."""
        attempts = Attempts(self, math.inf, pauses_ms=RECONNECT_PAUSES_MS)
        try:
            while self._needs(place):
                reading = place[1] == "replica"
                needed = place[1] != "bypass"
                try:
                    backend = await self.open(place[0], reading=reading, shared=True, needed=needed)
                    self._refusing.pop(place[0], None)
                except NotAccepted as error:
                    self._note_refusing(place, error.reply)
                    backend = None
                except LoginRefused as error:
                    if needed:
                        self.refusal = error.reply
                    if self.forbidden is not None:  # the node is reachable; only this user is refused
                        self._dialing[place] = self.pool.engine.monotonic_now_ms
                    elif self.identity.owner and error.reply.startswith(b"-NOPERM "):
                        self._note_refusing(place, error.reply)  # its user may no longer track
                    backend = None

                if backend is not None:
                    self.refusal = b""
                    if self._needs(place):
                        self._share(place, backend)
                    else:
                        self._pump.close(backend, UNUSED)
                    return
                await attempts.again()
        finally:
            del self._dialing[place]
            self._refusing.pop(place[0], None)

    def _note_refusing(self, place: Place, reply: bytes) -> None:
        """Only news counts as a change. A change ends the pauses between the attempts at other nodes."""
        address, use = place
        if use == "any" and self._refusing.get(address) != reply[1:-2]:
            self._refusing[address] = reply[1:-2]
            self._connect()

    def _needs(self, place: Place) -> bool:
        backend = self._shared.get(place)
        return place in self._wanted() and (backend is None or backend.is_stuck or backend.is_ahead_of_socket)

    def _share(self, place: Place, backend: Backend) -> None:
        stuck = self._shared.get(place)
        if stuck is not None:
            self._retired[stuck] = self.pool.engine.monotonic_now_ms
            _recall(stuck, backend)

        self._shared[place] = backend
        self._given_up.discard(place[0])
        if backend.lanes is not None or place in self._lanes:
            self._lanes.setdefault(place, Lanes(self._pump)).lead_with(backend)

        self._connect(new_routes=stuck is not None)
        if self.identity.broadcasts and not self._is_beginning:
            self.forget_copies()

    def note_out_of_reach(self, address: Address, pool: Pool | None = None) -> None:
        """Drops the unsent writes of closed clients to this primary (node/engine/proxy/departures.pyx).

        Args:
            pool: only its clients are affected. None: all are.
        """
        if ranges := self._routes.ranges_of(address):
            self._pump.note_out_of_reach(ranges, pool)

    def on_no_lease(self, backend: Backend) -> None:
        """A primary without a lease counts as out of reach."""
        self.note_out_of_reach(parse_address(backend.address))

    def on_throttle_notice(self, backend: Backend) -> None:
        """Opens a bypass to the node of `backend`, or keeps it open."""
        address = parse_address(backend.address)
        is_new = address not in self._throttling
        self._throttling[address] = self.pool.engine.monotonic_now_ms
        if is_new:
            self.apply_routes(self._routes)

    def on_lanes_busy(self, first: Backend) -> None:
        """Opens another lane to the node of `first`, if it may have one more."""
        for place, lanes in self._lanes.items():
            if lanes.backends is first.lanes and lanes.may_grow():
                self._start(self._add_lane, place, lanes)

    async def _add_lane(self, place: Place, lanes: Lanes) -> None:
        async def connect() -> Backend | None:
            try:
                backend = await self.open(place[0], reading=place[1] == "replica", shared=True)
            except LoginRefused as error:  # the open lanes stay logged in after a change of password
                log.debug("no further connection to %s: %s", place[0], error)
                return None

            is_too_late = self.has_ended or self._lanes.get(place) is not lanes
            if backend is not None and is_too_late:
                self._pump.close(backend, UNUSED)
                return None
            return backend

        await lanes.grow(connect)
        self._connect()

    # --- one connection -------------------------------------------------------------------------------

    async def open(
        self,
        address: Address,
        *,
        reading: bool = False,
        shared: bool = False,
        listens: bool = False,
        needed: bool = True,
        identity: Identity | None = None,
    ) -> Backend | None:
        """Opens and sets up a connection. Returns None if the node cannot be reached.

        Args:
            reading: the node may be a replica.
            shared: all clients of this identity use it. Otherwise the caller owns it and must close it.
            listens: it is for subscriptions or MONITOR, whose messages a request's reply must not meet.
            needed: clients cannot be served without it, so a refused login may close them.
            identity: one to try out in place of its own.
        Raises:
            LoginRefused: the node refused the login.
        """
        attempts = Attempts(self, USERS_LAG_MS, pauses_ms=RECONNECT_PAUSES_MS)
        while True:
            own = self.identity
            tried = own if identity is None else replace(identity, name=own.name, password=own.password)

            try:
                if (forbidden := self.forbids(tried)) is not None:
                    raise LoginRefused(b"-%b\r\n" % forbidden)
                backend = await self._open_as(tried, address, reading=reading, shared=shared, listens=listens)
                is_outdated = bool(tried.owner) and own is not self.identity
                if backend is None or not is_outdated:
                    return backend
                self._pump.close(backend, "its client may have changed its database meanwhile")

            except LoginRefused as error:
                is_wrong = error.reply.startswith(WRONG_LOGIN)
                if own.password is None:
                    may_not_act = is_wrong or error.forbids_acting
                    if needed and may_not_act:
                        self.on_login_refused(0 if shared else serving.get())
                    raise

                # Once the router has the new password too, it acts for these clients (client_state.py).
                has_new_password = is_wrong and self.was_accepted
                tries_again = has_new_password and await attempts.again()
                if not tries_again or self.has_ended:
                    raise

    async def accepts(self, address: Address, identity: Identity) -> bool:
        """Whether the node answers a connection with these options. Raises LoginRefused."""
        backend = await self.open(address, identity=identity)
        if backend is not None:
            self._pump.close(backend, "the connection's options were validated")
        return backend is not None

    async def _open_as(
        self, identity: Identity, address: Address, *, reading: bool, shared: bool, listens: bool
    ) -> Backend | None:
        greet = partial(greeting_for, self.pool.engine)
        if not identity.redirects:
            greeting = greet(identity, reading=reading, shared=(shared or listens) and not identity.owner)
            return await self._reach(address, greeting, shared=shared, listens=listens, on_push=self._on_push)

        # With REDIRECT, a second connection receives the invalidations.
        receiver = Identity(identity.name, identity.password, resp=3)
        connection = await self._reach(address, greet(receiver), listens=True, on_push=self._on_push)
        if connection is None:
            return None

        [hello] = await send_and_wait(connection, encode_command("HELLO"))  # the user may lack CLIENT ID
        backend = None
        try:
            if number := ID_FIELD.search(hello):
                greeting = greet(identity, reading=reading, connection=int(number[1]))
                backend = await self._reach(address, greeting, shared=shared)
        finally:
            if backend is None:
                self._pump.close(connection, "the connection for reads is missing")

        if backend is not None:
            self._tied[connection] = backend
            self._tied[backend] = connection
            if connection.closing:
                self._pump.close(backend, "the connection for invalidations is missing")
                return None
        return backend

    async def _reach(
        self,
        address: Address,
        greeting: list[bytes],
        *,
        shared: bool = False,
        listens: bool = False,
        on_push: Callable[[bytes], None] | None = None,
    ) -> Backend | None:
        """Opens one connection and sends `greeting` on it."""
        dialed = await self._dial_within_budget(address, uses_reserve=shared and not self.identity.owner)
        if dialed is None:
            return None

        sock, tls = dialed
        backend = (ListeningBackend if listens else Backend)(self.pool.engine, address=str(address))
        backend.join(self._pump, self.pool if shared else None)
        backend.on_push = on_push
        backend.on_resume = self._lost
        self._others.add(backend)
        try:
            self._pump.adopt(sock.detach(), backend, tls=tls)
        except OSError as error:  # this process has no capacity for another connection
            self._others.discard(backend)
            log.warning("no connection to %s: %s", address, error)
            return None

        replies = [UNKNOWN]
        try:
            with trio.move_on_after(DIAL_S):
                replies = await send_and_wait(backend, b"".join(greeting), len(greeting))
        except trio.Cancelled:
            self._pump.close(backend, UNUSED)
            raise

        # The server must have taken the connection, and be our node.
        if refusal := next(filter(is_refusal_at_accept, replies), None):
            self._pump.close(backend, "the node refused the connection")
            self._note_refusal(address, refusal[1:-2].decode("latin-1"))
            return None
        if len(replies) == len(greeting) and self._routes.has_stranger_at(address, replies[-3]):
            self._pump.close(backend, "another server has the node's address")
            return None

        # The client can do without NO-TOUCH, if both its user and the members' lack that.
        errors = (
            LoginRefused(reply, command)
            for command, reply in zip(greeting[1:], replies[1:-3], strict=False)
            if reply.startswith(b"-") and not (command == NO_TOUCH and reply.startswith(b"-NOPERM "))
        )
        refused = next(errors, None)
        is_anonymous = replies[-1].startswith(b"-NOAUTH ")
        has_first_password = is_anonymous and self.was_accepted
        if refused is None and has_first_password:
            refused = LoginRefused(replies[-1])
        if refused is not None:
            self._pump.close(backend, "the node refused the login")
            raise refused

        if replies[-1] in BROKEN or backend.closing:
            self._pump.close(backend, "it does not answer")
            return None

        self._refusals.note_accepted(address)
        self.was_accepted |= not is_anonymous
        if self.pool.scripts is not None:
            self.pool.scripts.on_greeting(backend.address, replies[-3])
        if FENCES_FIELD in replies[-3] and not listens:
            backend.resume()
        if shared:
            self._prepare_shared(backend, replies[-3])
        elif not listens:
            self._introduce(backend, "LENT")
        return backend

    def _introduce(self, backend: Backend, kind: str) -> None:
        """Tells the node that this is a router's connection, SHARED or LENT, and gives it a token."""
        if (member := process_with(self.pool.engine).cluster) is not None:
            backend.token = secrets.token_hex(16)
            backend.ask(encode_command("HELLO", "ROUTER", kind, member.id, backend.token), lambda _: None)

    def _prepare_shared(self, backend: Backend, hello: bytes) -> None:
        self._others.discard(backend)
        backend.tries = TRIES_FIELD in hello
        if HELLO_FIELD in hello and not self.identity.owner:
            backend.lanes = []

        self._let_messages_follow(backend)
        self._introduce(backend, "SHARED")

    async def _dial_within_budget(self, address: Address, *, uses_reserve: bool) -> Dialed | None:
        """`_dial`, if that leaves the descriptors that gossip and votes need. Raises NotAccepted."""
        if self._pump.spare_descriptors + SHARED_DESCRIPTORS * uses_reserve <= 0:
            self._note_refusal(address, NO_DESCRIPTOR)
            return None
        self._pump.descriptors_max -= 1  # the pump does not count the socket yet
        try:
            return await _dial(address, partial(self.note_out_of_reach, address) if uses_reserve else None)
        except OSError as error:
            self._note_refusal(address, NO_HANDSHAKE.format(error))
            return None
        finally:
            self._pump.descriptors_max += 1

    def _note_refusal(self, address: Address, reason: str) -> None:
        """Raises NotAccepted if it lasts."""
        if reply := self._refusals.record(address, reason, self.pool.engine.monotonic_now_ms):
            raise NotAccepted(reply)

    def refusal_at(self, slot: int) -> bytes:
        """The error with which the slot's node refuses the connection or the login; empty if it does not."""
        owner = self.owner(slot)
        return b"-%b\r\n" % self._refusing[owner] if owner in self._refusing else self.refusal

    def known(self, address: Address) -> Backend | None:
        """An open connection to that node, shared by all."""
        return self._shared.get((address, "any")) or self._passing.get(address)

    def remember(self, address: Address, backend: Backend) -> Backend:
        """Shares a connection to an ASK target that owns no slots yet. Returns the connection to use."""
        self.wake()
        shared = self._passing.setdefault(address, backend)
        if shared is not backend and not shared.closing:  # another task was faster
            self._pump.close(backend, UNUSED)
            return shared
        self._passing[address] = backend
        return backend

    @property
    def routes(self) -> SlotOwners:
        """The current slot map."""
        return self._routes

    @property
    def owners(self) -> tuple[Address, ...]:
        """All primaries."""
        return self._routes.owners

    def owner(self, slot: int) -> Address | None:
        """The address of the slot's owner."""
        return self._routes.owner(slot)

    async def borrow(self, address: Address) -> Backend | None:
        """Lends a connection to one client, until `give_back`. Returns None if the node is unreachable.

        Raises:
            LoginRefused: the node refused the login.
        """
        return await self.spares.borrow(address)

    def give_back(self, backend: Backend) -> None:
        """Takes back a borrowed connection. It must have no WATCH, subscription or pending reply."""
        self.spares.give_back(backend)

    def _lost(self, session: Session) -> None:
        """Called by the pump when a connection has ended."""
        assert isinstance(session, Backend)
        self._others.discard(session)
        was_retired = self._retired.pop(session, None) is not None
        may_have_tracked = self.spares.lost(session) or was_retired or session in self._passing.values()
        if may_have_tracked:
            self.forget_copies()
        if any(lanes.lost(session) for lanes in list(self._lanes.values())):
            self._connect()  # its holder may be waiting for it

        other = self._tied.pop(session, None)
        if other is not None:
            del self._tied[other]
            self._pump.close(other, "its paired tracking connection closed")

        self._passing = {address: each for address, each in self._passing.items() if each is not session}
        place = next((place for place, each in self._shared.items() if each is session), None)
        if place is not None:
            del self._shared[place]
            if place in self._dialing:  # for a replacement; the wait for a connection begins only now
                self._dialing[place] = self.pool.engine.monotonic_now_ms
            if place[1] == "any":  # the node may have died
                self._throttling.pop(place[0], None)
            self.forget_copies()
            self.apply_routes(self._routes)

        if session.notes and CRASH_NOTE in session.notes and self.pool.scripts is not None:
            self.pool.scripts.proven.note_crash(self.pool.engine.monotonic_now_ms)
        session.fail(SILENT if session.close_reason == TOO_LONG else UNKNOWN)

    def wake(self) -> None:
        """Asks for `tick`."""
        if not self.has_ended:
            self._awake.add(self)

    @property
    def needs_ticks(self) -> bool:
        """Whether time alone can change something here. Requests under way are known to the census."""
        has_more_lanes = any(len(lanes.backends) > 1 for lanes in self._lanes.values())
        is_unsettled = self._dialing or self._given_up or self._retired or self._passing or self._throttling
        return bool(is_unsettled) or has_more_lanes or self.spares.needs_ticks

    def tick(self, now_ms: int, timeout_ms: int) -> None:
        """Closes retired connections, and those whose node has not answered for `timeout_ms`.

        A replica gets half of that time, so that its primary can still answer.
        """
        self._given_up = {
            address
            for (address, use), since_ms in self._dialing.items()
            if use == "any"
            and (address, use) not in self._shared
            and self.clock.waited_ms(since_ms, str(address)) > timeout_ms
        }
        self._unavailable_reason()
        self._find_stuck(now_ms)
        self._refuse_overdue(timeout_ms)

        # Close what is no longer used.
        self.spares.tick(now_ms)
        for address, noticed_ms in list(self._throttling.items()):
            if now_ms - noticed_ms > THROTTLED_MS:
                del self._throttling[address]
                self.apply_routes(self._routes)
        for lanes in list(self._lanes.values()):
            lanes.close_idle(until_ms=now_ms - IDLE_MS)

        # Close what has not answered in time.
        for backend in [*self._in_routes(), *self._passing.values(), *self._retired]:
            if backend.owed and self._is_overdue(backend, timeout_ms):
                self._pump.close(backend, TOO_LONG)
        for backend, since_ms in list(self._retired.items()):
            if not backend.owed:
                self._pump.close(backend, UNUSED)
            elif self.clock.waited_ms(max(since_ms, backend.heard_ms), limit_ms=RETIRED_MS) > RETIRED_MS:
                will_answer = (*self._routes.owners, *self._routes.relieved)
                if parse_address(backend.address) not in will_answer:
                    self._pump.close(backend, REPLACED)

    def _find_stuck(self, now_ms: int) -> None:
        for place, backend in list(self._shared.items()):
            if backend.closing:
                continue
            is_silent = backend.owed and now_ms - backend.heard_ms >= STUCK_MS
            loses_packets = is_silent and tcp_retransmissions(backend) >= LOST_RETRANSMISSIONS
            if loses_packets or (is_silent and place[0] in self._routes.unheard):
                backend.mark_stuck()
            if not (loses_packets or backend.is_ahead_of_socket):
                continue

            # Waiting clients may time out and retry. After a fetch the cut is over, and holds only this pool.
            self.note_out_of_reach(place[0], None if loses_packets else self.pool)

            # A lane has others beside it, and a node tracks keys for each connection.
            is_replaceable = backend.lanes is None and not self.identity.owner
            if is_replaceable and place not in self._dialing:
                self._dialing[place] = now_ms
                self._start(self._keep, place)

    def _refuse_overdue(self, timeout_ms: int) -> None:
        """Ends the wait of clients for a connection. A node that throttles lives, and takes writes slowly."""
        for client in self.pool.waiting:
            owner = self.owner(client.waits_slot)
            if not client.waits_ms or owner in self._throttling:
                continue
            if self.clock.queued_ms(client.waits_ms, str(owner), has_left=client.leaves) <= timeout_ms:
                continue

            if self.clock.waited_ms(client.waits_ms, str(owner)) <= timeout_ms:
                client.refuse(BUSY % timeout_ms)
            else:
                client.refuse(self.refusal[1:-2] or NOT_TAKEN % timeout_ms)

    def note_busy(self, address: Address, busy_ms: int, *, refuses: bool) -> None:
        """At that time the primary ran a long request. `refuses`: it would not run a closed client's."""
        backend = self._shared.get((address, "any"))
        if backend is not None and backend.owed and busy_ms > backend.heard_ms:
            backend.mark_stuck()
            if refuses:
                self.note_out_of_reach(address)

    def silent_connections(self, least_ms: int) -> list[Backend]:
        """The connections that have owed a reply for longer than this, except borrowed ones."""
        before_ms = self.pool.engine.monotonic_now_ms - least_ms
        backends = (*self._in_routes(), *self._passing.values(), *self._retired)
        return [each for each in backends if each.owed and each.heard_ms < before_ms]

    def unconnected_nodes(self, least_ms: int) -> list[str]:
        """The addresses of the nodes that have owed a shared connection for longer than this."""
        before_ms = self.pool.engine.monotonic_now_ms - least_ms
        return [str(place[0]) for place, since_ms in self._dialing.items() if since_ms < before_ms]

    def _is_overdue(self, backend: Backend, timeout_ms: int) -> bool:
        """A replica gets half of the time, which leaves the rest for its primary."""

        def has_passed(limit_ms: int) -> bool:
            return self.clock.waited_ms(backend.heard_ms, backend.address, limit_ms=limit_ms) > limit_ms

        return has_passed(timeout_ms // 2) and (self._is_replica(backend) or has_passed(timeout_ms))

    def _is_replica(self, backend: Backend) -> bool:
        address = parse_address(backend.address)
        routes = self._routes
        return address not in routes.owners and any(
            address in each for each in (routes.readers, *routes.helpers)
        )

    def _in_routes(self) -> list[Backend]:
        further = [each for lanes in self._lanes.values() for each in lanes.backends if each.lanes is None]
        return [*self._shared.values(), *further]

    def end(self) -> None:
        """Closes all connections, and sends no invalidation for them."""
        self._on_push = None
        self.has_ended = True
        self._awake.discard(self)
        for backend in [*self._in_routes(), *self._retired, *self._others]:
            self._pump.close(backend, "its clients have gone")


def _recall(stuck: Backend, successor: Backend) -> None:
    """Takes back the requests that have not reached the node. The others await their replies on `stuck`."""

    def withdraw(reply: bytes) -> None:
        if reply.startswith(b":"):
            stuck.withdraw_after(int(reply[1:]))

    if stuck.token:
        successor.ask(encode_command("HELLO", "ROUTER", "RECALL", stuck.token), withdraw)


async def _dial(address: Address, on_silence: Callable[[], None] | None) -> Dialed | None:
    """Connects to a node, with TLS if members use it. Returns None if it is unreachable or silent.

    Args:
        on_silence: as for `dial_eagerly`; None for the many connections of single clients.
    Raises:
        OSError: the handshake failed.
    """
    if on_silence is None:
        sock = await dial(address.host, address.port, DIAL_S)
    else:
        sock = await dial_eagerly(address.host, address.port, DIAL_S, on_silence)

    context = present_context()
    if sock is None or context is None:
        return None if sock is None else (sock, None)
    with sock:
        try:
            tls = TlsStream(context, sock.fileno())
            with trio.fail_after(DIAL_S):
                await shake_hands(tls, sock)
        except trio.TooSlowError:
            log.warning("no connection to %s: %s", address, TOO_LONG)
            return None
        return socket.socket(fileno=sock.detach()), tls
