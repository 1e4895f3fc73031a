"""Owns what a client's connection remembers: login, database, subscriptions, tracking and watches.

All of it lives on node connections that the client does not see, and one rule holds for all of it:

    1. The reply comes when the state is in force at the nodes.
    2. A later request of another client does not overtake it (state_changes.py).
    3. Pushes keep their order with the replies.
    4. If a node connection is lost, the state is restored without a gap, or else the client learns of it:

    login, database, protocol   every new connection repeats them (Identity), also after a new password
    tracking                    restored, and the client's whole cache is invalidated
    WATCH                       EXEC fails, as if the key had changed
    subscriptions, MONITOR      the client is closed
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from client.resp import encode_command
from node.commands.arguments import shown
from node.context import process_with
from node.engine.proxy.forwarding import Client, uses_proxy
from node.engine.proxy.redirecting import RedirectedClient
from node.engine.proxy.subscribers import Subscribers
from node.engine.proxy.tracking_switch import TrackingSwitch
from node.engine.requests.connection_state import ConnectionState
from node.engine.structures.whole_databases import prefix_of
from router.proxy import client_tracking
from router.proxy.held_keys import HeldKeys
from router.proxy.identity import Identity
from router.proxy.key_events import gets_events
from router.proxy.monitor import Monitor, show_command
from router.proxy.node_connections import NodeConnections
from router.proxy.pubsub import COMMANDS, KINDS, SharedSubscriptions
from router.proxy.refusals import Refusals
from router.proxy.silent_primaries import SilentPrimaries
from router.proxy.slot_owners import SlotOwners
from router.proxy.state_changes import StateChanges
from router.proxy.wait_clock import WaitClock
from router.time_limits import IDLE_MS

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout
    from node.engine.proxy.backends import Pool
    from node.engine.proxy.pump import ProxyPump
    from node.engine.requests.engine import Engine
    from node.engine.requests.session import Session

CHANGES: Final = COMMANDS | {"client|tracking"}  # the commands that others must not overtake
LOGIN_LOST: Final = "its password has changed, and the nodes do not let the router act for it"
OUTLIVED_NOTE: Final = "outlived"  # in Session.notes: its password has ended


class ClientStates:
    """The node connections of all clients, and what is remembered on them.

    Args:
        new_pool: creates a pool for one Identity.
        start: starts a task that may run as long as the router.
        timeout_ms: returns the current limit for a request.
    """

    def __init__(
        self,
        engine: Engine,
        pump: ProxyPump,
        new_pool: Callable[[], Pool],
        start: Callable[..., None],
        timeout_ms: Callable[[], int],
    ) -> None:
        self._engine = engine
        self._pump = pump
        self._new_pool = new_pool
        self._start = start
        self.refusals = Refusals()
        self.redirects = client_tracking.Redirects(pump)
        self._timeout_ms = timeout_ms
        self.changes = StateChanges(CHANGES, start)
        self.clock = WaitClock(engine, timeout_ms)
        self.held_keys = HeldKeys(pump.census)

        self._of: dict[Pool, NodeConnections] = {}  # all that have not ended, or still have clients
        self._awake: set[NodeConnections] = set()  # those that need the next tick
        self._tracking_count = 0
        self._paused: set[Client] = set()  # they count there (node/engine/proxy/tracking_switch.pyx)
        self._valid_tracking: set[Identity] = set()  # a node has accepted these since `forget_steps`
        self._logins: set[Identity] = set()  # the names and passwords in `_of`, and some former ones
        self._joinable: dict[Identity, NodeConnections] = {}  # the others only keep the clients they have

        self._shared: dict[NodeConnections, SharedSubscriptions] = {}
        self._monitors: dict[Client, Monitor] = {}
        self.subscribers = Subscribers(
            self._shared, self._monitors, self.changes, self._shared_for, gets_events
        )
        self._subscribers: dict[Client, list[SharedSubscriptions]] = self.subscribers.used

        self._routes = SlotOwners()
        self.silent = SilentPrimaries(start, lambda each: each in self._routes.owners, self._check_monitors)
        self._have_users_changed = False  # since the last `review_logins`

    # --- node connections -----------------------------------------------------------------------------

    def clients(self) -> list[Client]:
        """All clients of the proxy."""
        return [each for each in self._pump.sessions.values() if uses_proxy(each)]

    def all_links(self) -> list[NodeConnections]:
        """The node connections of all identities."""
        return list(self._of.values())

    @property
    def has_links(self) -> bool:
        """Whether any identity has node connections."""
        return bool(self._of)

    def awake_links(self) -> list[NodeConnections]:
        """The node connections that need a tick now. Those at rest need none, however many they are."""
        self._awake.update(self._of[pool] for pool in self._pump.census.busy_pools() if pool in self._of)
        awake = list(self._awake)
        self._awake.difference_update([each for each in awake if not each.needs_ticks])
        return awake

    def wake_all(self) -> None:
        """The users or the databases have changed, and with them the errors that some identities get."""
        self._awake.update(self._of.values())

    def of(self, client: Client) -> NodeConnections:
        """The node connections that the client uses now."""
        return self._of[client.pool]

    def links_for(
        self, identity: Identity, on_push: Callable[[bytes], None] | None = None
    ) -> NodeConnections:
        """The node connections of this identity. They are opened if it is new."""
        links = self._joinable.get(identity)
        if links is None:
            pool = self._new_pool()
            pool.changing = self.changes.changing
            pool.holds = self.changes.holds
            pool.state_of = self._state_of
            _describe(pool, identity)

            pool.links = links = NodeConnections(
                identity, pool, self._pump, self._start, self.refusals, self.clock, self._awake, on_push
            )
            pool.on_missing = links.on_missing if identity.connects_on_demand else None
            pool.on_lanes_busy = links.on_lanes_busy
            pool.on_throttle_notice = links.on_throttle_notice
            pool.on_no_lease = links.on_no_lease
            links.on_login_refused = partial(self._close_refused, links)

            self._joinable[identity] = self._of[pool] = links
            self._tracking_count += bool(identity.owner)
            self._note_login(identity)
            links.apply_routes(self._routes)
        return links

    def for_no_database(self, links: NodeConnections) -> NodeConnections:
        """The connections for a command that uses no database. The user may lack the selected one."""
        return (
            links
            if links.forbidden is None
            else self.links_for(replace(links.identity, database=0, whole=False))
        )

    def layout_of(self, identity: Identity) -> DatabaseLayout:
        """The cluster's setting, or else what the older parameters give this client's port."""
        layout = self._engine.database_layout
        return layout if layout.isolated or identity.layout is None else identity.layout

    def in_database(self, identity: Identity, number: int) -> Identity:
        """The identity after SELECT of this database."""
        return replace(identity, database=number, whole=number not in self.layout_of(identity).spread)

    def links_in(self, client: Client, number: int) -> NodeConnections:
        """The node connections that the client has used in this database."""
        links = self.of(client)
        if number != client.database_number:
            links = self.links_for(self.in_database(links.identity, number))
            links.pool.was_entered = True  # or they would count as unused
        return links

    def join(self, client: Client, identity: Identity) -> None:
        """Gives a new client its node connections."""
        self.review_logins()
        client.join(self._pump, self.links_for(identity).pool)

    def follow(self, client: RedirectedClient, layout: DatabaseLayout) -> None:
        """Gives a redirected client the node connections for what it has told the router's own engine."""
        self.review_logins()
        identity = self.of(client).identity if uses_proxy(client) else self._login_of(client, layout)
        identity = self.in_database(
            replace(identity, resp=client.resp, layout=layout), client.database_number
        )
        if uses_proxy(client):
            self.move(client, identity)
        else:
            client.enter(self.links_for(identity).pool)

    def _login_of(self, client: RedirectedClient, layout: DatabaseLayout) -> Identity:
        """Its login may be long past. If that password has ended since, the router acts for it."""
        identity = Identity(layout=layout)
        if client.login is not None and client.login[0] == client.user.name:  # RESET ends a login
            identity = Identity(*client.login, layout=layout)
        return (
            replace(identity, name=identity.user, password=None) if self._is_outdated(identity) else identity
        )

    def move(self, client: Client, identity: Identity) -> None:
        """Switches the client to the node connections of this identity."""
        old = self.of(client)
        if identity != old.identity:
            client.enter(self.links_for(identity, self._push_receiver(client, identity)).pool)
            if old.identity.owner:
                self._end(old)
                if old.invalidates:  # the new receiver is told: the old target of REDIRECT may have gone
                    self.of(client).forget_copies()

    async def select(self, client: Client, identity: Identity) -> None:
        """`move` to another database. A tracking client keeps its connections, and so its tracked keys."""
        links = self.of(client)
        is_forbidden = links.forbidden is not None or links.forbids(identity) is not None
        can_follow = bool(identity.owner) and not is_forbidden and client.node_watch is None
        if not can_follow or identity == links.identity:
            self.move(client, identity)
            return

        if self._joinable.get(links.identity) is links:
            del self._joinable[links.identity]
        self._joinable[identity] = links
        _describe(links.pool, identity)
        client.enter(links.pool)
        await links.change_database(identity)

    def change(self, client: Client, **changes: object) -> None:
        """`move` to the client's identity with other values for these attributes."""
        before = client.pool
        step = tuple(changes.items())
        if (known := before.successors.get(step)) is not None:
            client.enter(known)
        else:
            self.move(client, replace(self.of(client).identity, **changes))  # type: ignore[arg-type]
            self.remember_step(before, step, client.pool)

    def remember_step(self, before: Pool, step: object, after: Pool) -> None:
        """Saves the next client that makes this change the search for its pool. See Pool.successors."""
        if not (before.tracks or after.tracks):
            before.successors[step] = after

    def forget_steps(self) -> None:
        """The same change may now lead to another pool."""
        self._valid_tracking.clear()
        for pool in self._of:
            pool.successors.clear()

    def reset(self, client: Client, first: Identity) -> None:
        """RESET."""
        self._stop_listening(client)
        client.lead = client.tracking_switch = None
        self.move(client, first)

    def gone(self, session: Session) -> None:
        """Called by the pump when a connection has ended."""
        if uses_proxy(session):
            self._stop_listening(session)
            self._paused.discard(session)
            if self.of(session).identity.owner:
                self._end(self.of(session))

    def _end(self, links: NodeConnections) -> None:
        del self._of[links.pool]
        self._tracking_count -= bool(links.identity.owner)
        self._disconnect(links)

    def _disconnect(self, links: NodeConnections) -> None:
        """Closes the connections, and opens no more. Closing clients may still refer to them."""
        if self._joinable.get(links.identity) is links:
            del self._joinable[links.identity]
        if links in self._shared:
            self._shared.pop(links).end()
        links.end()
        if links.pool.hot is not None:
            links.pool.hot.forget()  # it knows a pool by its address, which the next one may get

    def end_unused(self) -> None:
        """Closes the node connections that have no clients, and have got none since the last call."""
        users = self._users_of_pools()
        for pool, links in list(self._of.items()):
            if pool not in users and not pool.was_entered:
                self._end(links)
            pool.was_entered = False
        self._collect_logins()
        self.forget_steps()

    def _users_of_pools(self) -> dict[Pool, list[Client]]:
        users = defaultdict(list)
        for client in self.clients():
            users[client.pool].append(client)
            if client.is_carried and client.carrier is not client.pool:
                users[client.carrier].append(client)
        for client, used in self._subscribers.items():
            for shared in used:
                users[shared.links.pool].append(client)
        for client, monitor in self._monitors.items():
            users[monitor.links.pool].append(client)
        return users

    def apply_routes(self, routes: SlotOwners) -> None:
        """Adopts a new slot map."""
        if routes == self._routes:  # most decisions of the cluster are about something else
            return

        owners = self._routes.owners
        self._routes = routes
        for links in self.all_links():
            links.apply_routes(routes)
        for shared in [each for each in self._shared.values() if each.routes != routes]:
            shared.apply_routes(routes)
        if owners != routes.owners:
            self._check_monitors()

    def _check_monitors(self) -> None:
        for monitor in list(self._monitors.values()):
            monitor.check_routes()

    async def check_greeting(self, links: NodeConnections, identity: Identity) -> bool:
        """Whether a node accepts a connection with this identity. Raises LoginRefused if it refuses."""
        if identity in self._joinable:
            return True
        if not links.owners or (address := links.owners[0]) in self.silent:
            return False

        is_accepted = await links.accepts(address, identity)
        if not is_accepted:
            self.silent.add(address, links)
        return is_accepted

    # --- logins ---------------------------------------------------------------------------------------

    def on_login(self, session: Session, name: bytes, password: bytes) -> None:
        """Switches the client to node connections of the user that the router has just authenticated."""
        if uses_proxy(session):
            self.end_pause(session)  # this user may not be allowed to track
            self.change(session, name=name, password=password)
        elif isinstance(session, RedirectedClient):
            session.login = name, password

    def on_certified(self, session: Session) -> None:
        """Like `on_login`, for a client that its certificate has logged in. The router vouches for it."""
        if uses_proxy(session):
            self.change(session, name=session.user.name, password=None)

    def on_users_changed(self) -> None:
        """A password may have ended. The next `review_logins` finds out."""
        self._have_users_changed = True
        self._limit_pauses()
        self.wake_all()
        self.forget_steps()

    def review_logins(self, *, tokens: bool = False) -> None:
        """Lets connections outlive their password, as on one server.

        The router then logs in as itself, and acts as their user. It does so only for the clients that have
        logged in, and only if a node has accepted that login too: a router may know the users late. Clients
        that arrive afterwards do not get these node connections.

        Args:
            tokens: look also if no user has changed, because a token ends by itself.
        """
        has_changed = self._have_users_changed
        self._have_users_changed = False
        is_due = has_changed or (tokens and any(map(self._is_outdated, self._logins)))
        if not is_due:
            return

        doubtful = (each for each in self._of.values() if has_changed or each.identity.name)
        outdated = [each for each in doubtful if not each.has_ended and self._is_outdated(each.identity)]
        users = self._users_of_pools() if outdated else {}
        if outdated:
            self.forget_steps()

        for links in outdated:
            before = links.identity
            clients = users.get(links.pool, [])
            known = [each for each in clients if each.authenticated]
            if self._is_deleted(before):  # its clients are closed with it
                self._disconnect(links)
                continue

            if not (known and links.was_accepted):
                for client in known:
                    self._pump.close(client, LOGIN_LOST)
                if before.name:  # each new connection would try the old password
                    self._disconnect(links)
                continue

            # From now on the router acts for the clients that have logged in.
            del self._joinable[before]
            links.identity = replace(before, name=before.user, password=None)
            self._joinable.setdefault(links.identity, links)
            for client in clients:
                if client.authenticated:
                    client.notes = notes = client.notes or {}
                    notes[OUTLIVED_NOTE] = True
                elif client.pool is links.pool:
                    self.move(client, before)

        self._collect_logins()

    def _note_login(self, identity: Identity) -> None:
        if identity.name:
            self._logins.add(Identity(identity.name, identity.password))

    def _collect_logins(self) -> None:
        self._logins.clear()
        for links in self._of.values():
            if not links.has_ended:
                self._note_login(links.identity)

    def _is_deleted(self, identity: Identity) -> bool:
        return process_with(self._engine).users.engine_user(shown(identity.user)) is None

    def _is_outdated(self, identity: Identity) -> bool:
        if identity.password is None:
            return self._is_deleted(identity)
        if not identity.name:  # memcached clients have no layout, and are asked for a login at once
            return identity.layout is not None and not self._engine.default_user.open
        return not process_with(self._engine).users.accepts(shown(identity.name), identity.password)

    def _close_refused(self, links: NodeConnections, client_id: int) -> None:
        """Closes the client that needed the connection, or with the id 0 all, so that they log in anew.

        A client with a certificate could not, so it gets the node's error.
        """
        for client in self._users_of_pools().get(links.pool, []):
            if client_id in (0, client.id) and OUTLIVED_NOTE in (client.notes or ()):
                self._pump.dismiss(client, LOGIN_LOST)

    # --- subscriptions and MONITOR --------------------------------------------------------------------

    def speak(self, client: Client) -> None:
        """The client may have changed its protocol."""
        self.subscribers.note_listening(client)
        self.change(client, resp=client.resp)

    def _shared_for(self, client: Client) -> SharedSubscriptions:
        """Where the client's present user subscribes. Earlier subscriptions cannot move without a gap."""
        for shared in self._subscribers.get(client, ()):
            if shared.links.identity.user == self.of(client).identity.user:
                return shared
        links = self._links_to_listen(client)
        if links not in self._shared:
            self._shared[links] = SharedSubscriptions(
                links,
                self._pump,
                self._start,
                on_answered=self.subscribers.on_answered,
                on_stuck=self.changes.forget,
            )
        return self._shared[links]

    def _links_to_listen(self, client: Client) -> NodeConnections:
        """Connections that stay when the client turns tracking off."""
        links = self.of(client)
        return (
            self.links_for(replace(links.identity, tracking=(), owner=0)) if links.identity.owner else links
        )

    def tick(self, now_ms: int) -> None:
        """Applies the timeouts of subscriptions, and closes their node connections if nobody uses them."""
        self.clock.tick()
        for links, shared in list(self._shared.items()):
            shared.tick(now_ms, self._timeout_ms())
            if now_ms - shared.used_ms > IDLE_MS:
                self._shared.pop(links).end()

    async def monitor(self, client: Client) -> bytes:
        """MONITOR. Raises CommandError or LoginRefused."""
        self._stop_monitor(client)
        self._monitors[client] = Monitor(client, self._links_to_listen(client), self._pump, self.silent)
        self.subscribers.note_listening(client)
        try:
            return await self._monitors[client].begin(self._timeout_ms())
        except BaseException:
            self._stop_monitor(client)
            raise

    def show(self, client: Client, name: str, words: list[bytes]) -> None:
        """Tells the monitors of a command that the compiled path has passed up."""
        if self._monitors:
            show_command(client, name, words)

    def _stop_monitor(self, client: Client) -> None:
        if client in self._monitors:
            self._monitors.pop(client).end()
            self.subscribers.note_listening(client)

    def _stop_listening(self, client: Client) -> None:
        self._stop_monitor(client)
        if client in self._subscribers:
            for shared in self._subscribers.pop(client):
                shared.forget(client)
            self.changes.forget(client)
            self.subscribers.note_listening(client)

    # --- tracking -------------------------------------------------------------------------------------

    async def track(self, client: Client, words: list[bytes]) -> None:
        """CLIENT TRACKING ON. Nodes track keys per connection, so the client gets its own connections.

        Raises:
            CommandError, LoginRefused: the options are wrong.
        """
        await self.redirects.check(words)
        links = self.of(client)
        said = client_tracking.tracked(links.identity.tracking, words)
        await self._check_tracking(links, replace(links.identity, tracking=said, owner=client.id))
        self.change(client, tracking=client_tracking.still_valid(said), owner=client.id)
        identity = self.of(client).identity
        may_pause = identity.connects_on_demand and not (identity.redirects or client.is_redirected)
        client.tracking_switch = TrackingSwitch(words, self._paused) if may_pause else None

        await self.of(client).begin_tracking(self.silent)
        if links.identity.broadcasts and links is not self.of(client):
            self.of(client).forget_copies()  # no node has announced the changes in between

    async def _check_tracking(self, links: NodeConnections, identity: Identity) -> None:
        """Raises LoginRefused for wrong options. Libraries send the same ones on each connection."""
        options = replace(identity, owner=0)
        if options in self._valid_tracking:
            return

        is_accepted = await self.check_greeting(links, identity)
        if is_accepted and not (identity.broadcasts or identity.redirects):  # those depend on other clients
            self._valid_tracking.add(options)

    def stop_tracking(self, client: Client) -> None:
        """CLIENT TRACKING OFF."""
        self._paused.discard(client)
        client.lead = client.tracking_switch = None
        self.change(client, tracking=(), owner=0)

    def end_pause(self, client: Client) -> None:
        """Makes the client's CLIENT TRACKING OFF final, if it has paused. No request may be under way."""
        if client in self._paused:
            self.stop_tracking(client)

    def review_pauses(self) -> None:
        """Ends the pauses of idle clients now, and the others before their next request."""
        for client in list(self._paused):
            if not client.has_request_under_way and client.taken_bytes == client.input_bytes:
                self.stop_tracking(client)
        self._limit_pauses()

    def _limit_pauses(self) -> None:
        for client in self._paused:
            assert client.tracking_switch is not None
            client.tracking_switch.is_overdue = True

    def _push_receiver(self, client: Client, identity: Identity) -> Callable[[bytes], None] | None:
        receiver = client_tracking.push_receiver(client, identity, self.redirects)
        hot = client.pool.hot
        if receiver is None or hot is None:
            return receiver

        def receive(message: bytes) -> None:
            hot.forget()  # the client may fill its cache again over a connection that is not tracked
            receiver(message)

        return receive

    # --- what monitoring sees -------------------------------------------------------------------------

    def _state_of(self, client: Client) -> ConnectionState:
        identity = self.of(client).identity
        tracks = identity.tracking and client not in self._paused
        return ConnectionState(
            subscriptions=(0, 0, 0) if client.subscriptions is None else client.subscriptions.counts(),
            monitors=client in self._monitors,
            watched_count=0 if client.node_watch is None else len(client.node_watch.keys),
            is_blocked=client.node_wait is not None,
            redirect_id=client_tracking.redirected_to(identity) if tracks else -1,
            broadcasts=identity.broadcasts,
            imports=identity.imports,
        )

    def figures(self) -> list[tuple[str, int]]:
        """The fields of INFO that count this router's clients and what they remember."""
        channel_count, pattern_count, shard_count = map(self._engine.observer.pubsub.name_count, KINDS)
        return [
            ("connected_clients", self._pump.client_count),
            *self.held_keys.figures().items(),
            ("tracking_clients", self._tracking_count - len(self._paused)),
            ("pubsub_clients", len(self._subscribers)),
            ("pubsub_channels", channel_count),
            ("pubsub_patterns", pattern_count),
            ("pubsubshard_channels", shard_count),
        ]


def _describe(pool: Pool, identity: Identity) -> None:
    """Tells the compiled path what it must know of the identity."""
    pool.layout = identity.layout
    pool.tracks = bool(identity.owner)
    pool.leads = client_tracking.leads_of(identity)
    pool.answers.clear()
    pool.uses_hot = identity.may_read_stale
    pool.database = 0 if identity.whole else identity.database
    pool.selection = encode_command(
        "ROUTER-SELECT", identity.database, "WHOLE" if identity.whole else "SPREAD"
    )
    pool.prefix = prefix_of(identity.database) if identity.whole else b""
