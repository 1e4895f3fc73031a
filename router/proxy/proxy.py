"""The proxy: serves clients without cluster support inside a router.

a request with keys of one slot    forwarding.pyx sends it to the slot's owner
any other request for data         `Proxy._reply` handles it, in its own task
a request about the connection     the router's own engine answers it
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from client.resp import ErrorReply, ReplyParser, encode_command
from gossip.slots import slot_of
from node.commands import all_commands, find_command
from node.commands.arguments import on_or_off, shown
from node.commands.slot_migration import read_slot
from node.config.config import StartError
from node.context import process_of
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.whole_databases import home_of
from node.engine.proxy.backends import Pool
from node.engine.proxy.forwarding import Client
from node.engine.proxy.hot import Hot
from node.engine.proxy.memcached_client import MemcachedClient
from node.engine.requests.engine import Engine
from node.engine.requests.reply import POLL_NAME, CommandError, Failure, Reply, Verbatim
from node.engine.sockets.pump import Pump
from node.monitoring.info import LOCAL, collect, format_sections, section_names
from node.network.boundary import boundary
from router.proxy import client_tracking, config_set, fan_out, info, namespaces, reports, search
from router.proxy.attempts import timed_out
from router.proxy.audit import audited
from router.proxy.batches import Batches
from router.proxy.client_state import CHANGES, ClientStates
from router.proxy.command_routing import OF_A_SLOT, needs_all_shards, routings_of
from router.proxy.crossslot import CROSSSLOT, CrossSlotErrors
from router.proxy.databases import WITHIN, check_flush, flush_first, flush_whole, selected
from router.proxy.dedicated_connections import DedicatedConnections, waits
from router.proxy.memcached import WholeCluster
from router.proxy.node_connections import (
    Identity,
    LoginRefused,
    NodeConnections,
    routes_of,
    serving,
)
from router.proxy.pubsub import COMMANDS, WHILE_SUBSCRIBED, ping
from router.proxy.retries import NODE_BROKE, Broken, Retries, gather
from router.proxy.scratch import count_distinct
from router.proxy.scripts import Scripts
from router.proxy.split import split

if TYPE_CHECKING:
    from gossip.topology import Topology
    from node.config.config import Config
    from node.engine.memcached.conversation import Memcached

log = logging.getLogger("grapevine.router")

TICK_S: Final = 0.1
INFO_SECTIONS_MAX: Final = 64  # more arguments than that can only repeat a section
LOGIN_TICKS: Final = 10
IDLE_TICKS: Final = 300  # node connections without clients are closed at this interval

# The client's user decides which connections it uses.
LOGINS: Final = frozenset({"auth", "hello", "reset"})
BLOCKING: Final = frozenset(spec.name for spec in all_commands() if "blocking" in spec.flags)
ENDINGS: Final = frozenset({"exec", "discard", "unwatch"})
COPIES: Final = frozenset({"wait", "waitaof"})  # they count the copies that have the client's writes
RUN_AT_NODES: Final = frozenset({"exec", "publish", "spublish"})  # besides the data commands
TRACKING_INFO: Final = frozenset({"client|trackinginfo", "client|getredir"})
OWN: Final = frozenset({"quit", "discard", "debug"})
PAUSES: Final = frozenset({"client|pause", "client|unpause"})
DEBUGS_DATA: Final = (b"audit", b"digest", b"reload", b"set-active-expire")
ONLY_LISTENS: Final = (
    b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in"
    b" this context"
)
HANDLED_IN_PYTHON: Final = (
    LOGINS | BLOCKING | ENDINGS | COMMANDS | COPIES | TRACKING_INFO | fan_out.COMMANDS | search.COMMANDS
    | {"role", "watch", "scan", "select", "monitor", "client|tracking", "client|caching"}
    | {"client|import-source", "client|no-touch", "debug", "info"} | OF_A_SLOT | PAUSES | set(reports.JOINS)
)  # fmt: skip


class Proxy:
    """The proxy of one router. Start `run` with `nursery.start` before the first client connects."""

    def __init__(self, engine: Engine, pump: Pump, config: Config) -> None:
        """
        Args:
            engine: the router's engine, with its complete command table.
        Raises:
            StartError: `router-database` does not fit the other parameters.
        """
        self._engine, self._pump, self._config = engine, pump, config
        self._routings = routings_of(engine.registry, all_commands(), HANDLED_IN_PYTHON)
        spread = 1 if config.flag("router-prefix-databases") else config.integer("cluster-databases")
        self._unset_layout = DatabaseLayout(
            max(spread, config.integer("databases")), frozenset(range(spread))
        )
        self._first_database = self._checked_first_database()
        self._reports = info.PrimaryReports(self._begin_task)
        self._forecasts = info.PrimaryReports(self._begin_task, info.FORECAST_REQUEST)
        self._data_commands = {
            each.name
            for command in engine.registry.commands()
            for each in (command, *(command.children or {}).values())
            if each.databases and each.name != "select"
        }
        self._crossslot = CrossSlotErrors()
        self._needed = trio.Event()  # set when the first node connections are created
        self._start: Callable[..., None] = _not_running
        timeout_ms = partial(config.integer, "router-timeout-ms")
        self._retries = Retries(pump, self._begin_task, timeout_ms)
        self._batches = Batches(config, self._retries)
        self._dedicated = DedicatedConnections(pump, self._retries, self._batches)
        self._memcached = WholeCluster(config, self._ask_all)
        self._changers: set[Client] = set()  # they wait for their own change of `spread-databases`
        self.hot = Hot()
        self._scripts = Scripts()
        self.states = ClientStates(
            engine, pump, self._new_pool, self._begin_task, self._dedicated, timeout_ms
        )
        pump.on_close = self.states.gone
        config.on_change("router-hot-key-ms", lambda _: self._keep_hot(config.integer("router-hot-key-ms")))
        config.on_change("hot-key-replica-ms", partial(setattr, self.hot, "replica_ms"))

    def _checked_first_database(self) -> int:
        config, number = self._config, self._config.integer("router-database")
        if number and config.text("router-mode") != "proxy" and not config.integer("router-proxy-port"):
            raise StartError("router-database needs router-mode proxy or router-proxy-port")
        if number >= self._unset_layout.count:
            raise StartError(
                f"router-database {number} does not exist: set databases to {number + 1} or more"
            )
        return number

    def _layout_of(self, identity: Identity) -> DatabaseLayout:
        """The cluster's setting, or else what the older parameters give this client's port."""
        layout = self._engine.database_layout
        return layout if layout.isolated or identity.layout is None else identity.layout

    def _in_database(self, identity: Identity, number: int) -> Identity:
        return replace(identity, database=number, whole=number not in self._layout_of(identity).spread)

    def _first_identity(self, *, reads: bool, isolated: bool) -> Identity:
        layout = replace(self._unset_layout, isolated=isolated, zero_is_own=self._first_database > 0)
        return self._in_database(Identity(reads=reads, layout=layout), self._first_database)

    def _keep_hot(self, keep_ms: int) -> None:
        self.hot.keep_ms = keep_ms
        self.hot.forget()

    def info_fields(self) -> Iterable[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        clients = sum(isinstance(each, Client) for each in self._pump.sessions.values())
        yield "grapevine_router_mode", self._config.text("router-mode")
        yield "grapevine_carried_clients", clients
        yield "grapevine_hot_key_answers", self.hot.answered
        yield "grapevine_hot_key_spread", self.hot.spread
        yield "grapevine_node_connections", len(self._pump.sessions) - clients
        yield "grapevine_router_database", self._config.integer("router-database")
        yield "grapevine_split_batches", self._batches.count
        yield from self._crossslot.info_fields()

    # --- clients connect and disconnect ---------------------------------------------------------------

    def welcome(self, address: str, local_address: str, *, reads: bool, isolated: bool) -> Client:
        """Creates the session of a new client. See ProxyPort for the options."""
        client = Client(self._engine, address=address, local_address=local_address)
        self.states.join(client, self._first_identity(reads=reads, isolated=isolated))
        if conflict := config_set.conflict_of(self._config, "router-proxy-port"):
            client.write(b"-ERR %b\r\n" % conflict.encode())
            client.close_after_reply(conflict)
        return client

    def welcome_memcached(self, memcached: Memcached, address: str, local_address: str) -> MemcachedClient:
        """Creates the session of a new memcached client."""
        client = MemcachedClient(self._engine, address=address, local_address=local_address)
        self.states.join(client, Identity())
        client.speak(memcached)
        return client

    def _new_pool(self) -> Pool:
        pool = Pool(self._engine, self._routings)
        pool.on_retry = self._settle
        pool.handle_in_python = self._handle_in_python
        pool.needs_all_shards = needs_all_shards
        pool.hot = self.hot
        pool.scripts = self._scripts
        self._needed.set()
        return pool

    # --- the cluster changes --------------------------------------------------------------------------

    def apply_topology(self, topology: Topology) -> None:
        """Updates the routes. Call it together with the engine's update, without awaiting in between."""
        self.states.apply_routes(
            routes_of(topology, self._config.text("zone"), helped=self.hot.replica_ms > 0)
        )

    def apply_settings(self) -> None:
        """Takes the clients of a database that has changed its kind along. Call it after each decision."""
        conflict = config_set.conflict_of(self._config, "router-proxy-port")
        for client in self.states.clients():
            links = self.states.of(client)
            identity = self._in_database(links.identity, links.identity.database)
            if identity.layout is None:
                continue
            if conflict:
                client.close_after_reply(conflict)
            elif identity == links.identity:
                continue
            elif client.is_idle or client in self._changers:
                if client.is_watching:
                    client.close_after_reply("its watched keys' database has changed its kind")
                self.states.move(client, identity)
            else:  # its requests are bound to their slots
                self._pump.close(client, "its database has changed its kind")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs the proxy's tasks and timeouts until cancelled."""
        async with trio.open_nursery() as nursery:
            self._start = nursery.start_soon
            task_status.started()
            ticks = 0
            while True:
                if not self.states.all_links():
                    self._needed = trio.Event()
                    await self._needed.wait()
                await trio.sleep(TICK_S)
                ticks += 1
                timeout_ms = self._config.integer("router-timeout-ms")
                now_ms = self._engine.monotonic_now_ms
                self.states.review_logins(tokens=ticks % LOGIN_TICKS == 0)
                for links in self.states.all_links():
                    links.tick(now_ms, timeout_ms)
                    for client in links.pool.waiting:
                        if (
                            client.waits_ms
                            and not self._engine.paused
                            and now_ms - client.waits_ms > timeout_ms
                            and not links.is_throttled(client.waits_slot)
                        ):
                            client.refuse(
                                links.refusal[1:-2]
                                or b"CLUSTERDOWN no node has taken the request for %d ms" % timeout_ms
                            )
                if ticks % IDLE_TICKS == 0:
                    self.states.end_unused()

    def _begin_task(self, work: Callable[..., Awaitable[object]], *args: object) -> None:
        async def run() -> None:
            with boundary(f"the proxy's task {getattr(work, '__name__', work)}"):
                await work(*args)

        self._start(run)

    # --- commands that are not simply forwarded -------------------------------------------------------

    def _settle(self, client: Client) -> None:
        self._retries.settle(client, self.states.of(client))

    def _handle_in_python(self, client: Client, name: str, words: list[bytes]) -> None:
        """Handles a command that the compiled path passes up. The client is blocked until its reply."""
        self.states.review_logins()
        if name == "memcached|login":  # the session has already confirmed the login
            self.states.on_login(client, words[0], words[1])
        elif name == "crossslot":  # a report; the client is not blocked
            self._note_crossslot(client, words[0].decode())
        elif name == "unwatched":  # a report
            self._dedicated.unwatch(client)
        elif name == "subscribes":  # a report
            self.states.changes.expect(client)
        elif name == "leaves":  # a report
            self._dedicated.leaves(client)
        elif client.subscribed and name not in WHILE_SUBSCRIBED:
            client.unblock(Failure(ONLY_LISTENS % name.encode()))
        elif name == "role":  # to its clients the proxy is one primary without replicas
            client.unblock([b"master", 0, []])
        elif name == "ping":
            client.finish(ping(words))
        elif name in LOGINS | OWN or (name in TRACKING_INFO and not self.states.of(client).identity.tracking):
            self._own(client, name, words)
        elif name in CHANGES:
            self.states.begin_change(client, name, words)
            self._begin_task(self._change_state, client, name, words)
        else:
            self._begin_task(self._answer, client, name, words)

    def _note_crossslot(self, client: Client, name: str) -> None:
        remedy = self._engine.database_layout.crossslot_remedy(client.database_number)
        self._crossslot.record(name, client.address, remedy)

    def _own(self, client: Client, name: str, words: list[bytes]) -> None:
        """Answers with the router's own command handler."""
        try:
            if name == "discard":
                client.discard_transaction()
                return client.finish(b"+OK\r\n")
            if name == "debug" and words[1].lower() in DEBUGS_DATA:
                raise CommandError(
                    f"ERR DEBUG {shown(words[1]).upper()} needs data, and this is a router, which holds none:"
                    " send it to each primary (CLUSTER SLOTS names them)"
                )
            reply = _run_here(client, words)
        except CommandError as error:
            return client.unblock(error.failure)
        if name in LOGINS:
            self._use_login(client, name)
        if name == "hello" and isinstance(reply, dict):
            reply = {**reply, b"mode": b"standalone"}  # to its clients the proxy is a single server
        return client.unblock(reply)

    def _use_login(self, client: Client, name: str) -> None:
        """Updates the client's identity after AUTH, HELLO or RESET."""
        if name == "reset":
            before = self.states.of(client).identity
            isolated = bool(before.layout and before.layout.isolated)
            self.states.reset(client, self._first_identity(reads=before.reads, isolated=isolated))
        else:
            self.states.speak(client)

    async def _change_state(self, client: Client, name: str, words: list[bytes]) -> None:
        try:
            await self._answer(client, name, words)
        finally:
            await self.states.changes.end(client)

    async def _answer(self, client: Client, name: str, words: list[bytes]) -> None:
        if client.closing:
            return
        links = self.states.of(client)
        serving.set(client.id)
        links.is_untracked = client_tracking.drop_lead(client, words)
        with (
            trio.CancelScope() as scope,
            client_tracking.reply_first(client, waits=name in BLOCKING | COPIES and waits(words)),
        ):
            client.on_resume = lambda _: scope.cancel()  # the client has disconnected
            try:
                if name == "info":
                    client.unblock(await self._info(client, links, words))
                    return
                if name in reports.JOINS:
                    client.unblock(await self._report(client, links, name, words))
                    return
                reply = await audited(client, name, words, partial(self._reply, client, links, name, words))
            except CommandError as error:
                text = error.failure.text
                if text == CROSSSLOT and name not in COMMANDS:  # channels belong to no database
                    self._note_crossslot(client, name)
                    text = client.crossslot_error
                reply = b"-%b\r\n" % text
            except LoginRefused as error:
                reply = error.reply
            except Broken:
                client.close_after_reply(NODE_BROKE)
                return
            except Exception:  # a bug must fail only this request, not the router
                log.exception("%s broke", name)
                reply = b"-ERR internal error: the log has the details\r\n"
            client.finish(reply)
            if links.is_untracked:
                links.forget_copies()

    def _for_no_database(self, links: NodeConnections) -> NodeConnections:
        """The connections for a command that uses no database. The user may lack the selected one."""
        return (
            links
            if links.forbidden is None
            else self.states.links_for(replace(links.identity, database=0, whole=False))
        )

    async def _info(self, client: Client, links: NodeConnections, words: list[bytes]) -> Verbatim:
        names = section_names([shown(word) for word in words[1 : 1 + INFO_SECTIONS_MAX]])
        layout = self._layout_of(links.identity)
        summed = LOCAL not in names and not names.isdisjoint(info.SUMMED_SECTIONS)
        if summed:
            links = self._for_no_database(links)
            await self._reports.refresh(links.routes, partial(self._retries.ask, links))
        sections = collect(process_of(client), names)
        if LOCAL not in names:
            self._reports.apply_rules(
                sections,
                clients=self.states.figures,
                layout=layout,
                forwarded=self._data_commands | RUN_AT_NODES,
            )
        elif "replication" in sections:
            sections["replication"] = list((dict(sections["replication"]) | {"role": "master"}).items())
        if "hitratio" in names and LOCAL not in names:
            links = self._for_no_database(links)
            await self._forecasts.refresh(links.routes, partial(self._retries.ask, links))
            sections["hitratio"] = self._forecasts.forecast(links.routes)
        return Verbatim(b"txt", format_sections(sections).encode("utf-8", "surrogateescape"))

    async def _report(self, client: Client, links: NodeConnections, name: str, words: list[bytes]) -> Reply:
        """A command of reports.JOINS. The router runs it first, and so checks its arguments."""
        found: dict[str, object] = {}
        try:
            own = _run_here(client, words)
            if client.name == POLL_NAME:  # the console asks each member
                return own
            found["router"] = reports.as_resp2(own)
        except CommandError as error:
            if not error.failure.text.startswith(reports.NO_SAMPLES.encode()):
                raise
        plain = replace(self._for_no_database(links).identity, resp=2, tracking=(), owner=0)
        links, request = self.states.links_for(plain), encode_command(*words)
        routes = links.routes
        changes = name.endswith(("|reset", "|purge")) or words[-1].lower() == b"reset"

        async def ask(slot: int) -> bytes:
            with trio.move_on_after(math.inf if changes else reports.WAIT_S):
                return await self._retries.ask(links, slot, request)
            return timed_out(slot, 0)

        replies = await gather([partial(ask, slot) for slot in routes.slots])
        for address, encoded in zip(routes.owners, replies, strict=True):
            if encoded.startswith(b"-CLUSTERDOWN") and not changes:  # monitoring must work in an outage
                if reports.JOINS[name] is reports.texts:
                    found[f"primary {address}"] = b"It does not answer.\n"
                continue
            [reply] = ReplyParser().feed(encoded)
            if not isinstance(reply, ErrorReply):
                found[f"primary {address}"] = reply
            elif not reply.text.startswith((reports.NO_SAMPLES, reports.OLDER_NODE)):
                raise CommandError(encoded[1:-2])
        return reports.JOINS[name](found, words) if found else _run_here(client, words)

    async def _reply(self, client: Client, links: NodeConnections, name: str, words: list[bytes]) -> bytes:
        """Executes the command, and returns the encoded reply."""
        match name:
            case "exec":
                return await self._execute(client, links)
            case "unwatch":
                self._dedicated.unwatch(client)
                return b"+OK\r\n"
            case "watch":
                return await self._dedicated.watch(client, links, words[1:])
            case "scan":
                return await self._scan(links, words)
            case "select":
                return await self._select(client, links, words[1])
            case "cluster|flushslot":
                slot = read_slot(words[2])
                client.wrote_to(slot)
                return await self._retries.ask(links, slot, encode_command(*words))
            case "cluster|countkeysinslot" | "cluster|getkeysinslot":
                _run_here(client, words)  # checks the arguments
                return await self._retries.ask(links, int(words[2]), encode_command(*words))
            case "client|pause":
                # The router holds its clients, so that no paused write delays reads on a shared connection.
                _run_here(client, words)
                return await self._dedicated.tell_all(self._for_no_database(links), words)
            case "client|unpause":
                reply = await self._dedicated.tell_all(self._for_no_database(links), words)
                _run_here(client, words)
                return reply
            case "config|set" if config_set.sets_databases(words):
                self._changers.add(client)
                try:
                    await config_set.set_databases(process_of(client), words)
                finally:
                    self._changers.remove(client)
                return b"+OK\r\n"
            case "script|kill" | "function|kill":
                # A busy node would refuse the other commands that set up a connection.
                login = Identity(links.identity.name, links.identity.password)
                return await self._dedicated.tell_all(self.states.links_for(login), words)
            case "auditlog|delete-by-pattern":
                _run_here(client, words)
                return b"+OK\r\n"
            case "client|no-touch":
                _run_here(client, words)
                self.states.change(client, no_touch=client.no_touch)
                return b"+OK\r\n"
            case "client|tracking":
                if words[2].lower() == b"off":
                    _run_here(client, words)  # checks the options
                    self.states.stop_tracking(client)
                else:
                    await self.states.track(client, words)
                return b"+OK\r\n"
            case "client|import-source":
                if imports := on_or_off(words[2]):
                    await self.states.check_greeting(links, replace(links.identity, imports=True))
                self.states.change(client, imports=imports)
                return b"+OK\r\n"
            case "client|caching":
                client.lead = client_tracking.lead_of(links.identity, words[2])
                return b"+OK\r\n"
            case "memcached" if isinstance(client, MemcachedClient):
                return await self._memcached.answer(client, links, words)
            case "memcached":
                raise CommandError("ERR MEMCACHED is for routers: memcached clients use the memcached-port")
            case "monitor":
                return await self.states.monitor(client)
            case "config|resetstat":
                reply = await self._ask_everybody(self._for_no_database(links), words)
                if not reply.startswith(b"-"):
                    process_of(client).engine.reset_statistics()
                    process_of(client).meter.reset_statistics()
                    self._reports.reset()
                return reply
            case "pubsub|numpat":
                reply = await self._ask_everybody(self._for_no_database(links), words)
                if reply.startswith(b"-"):
                    return reply
                return b":%d\r\n" % max(int(reply[1:]) - self.states.repeated_patterns(), 0)
        if name in BLOCKING:
            command = self._engine.registry.get(name)
            assert command is not None
            keys = [words[at] for at in command.spec.key_positions(words) if at < len(words)]
            return await self._dedicated.wait(client, links, keys, words)
        if name in search.COMMANDS:
            return await search.forward(self._pump, client, links, name, words, self._retries.timeout_ms())
        if name in COPIES:
            return await self._dedicated.count_copies(client, links, words)
        if name in TRACKING_INFO:
            return await self._tracking_info(client, links, name, words)
        if name in COMMANDS:
            is_unnamed = client.proxy_layout is not None and client.proxy_layout.zero_is_own
            return await self.states.subscribe(client, words, self._first_database if is_unnamed else 0)
        if name.startswith("script|"):
            return self._scripts.answer(words, await self._ask_everybody(links, words))
        if name == "pfcount":
            return await self._count_distinct(links, words[1:])
        if name in ("flushall", "flushdb"):
            check_flush(words)
            for slot in links.routes.slots:
                client.wrote_to(slot)
        if name in WITHIN and (name == "flushdb" or links.identity.whole):
            return await self._ask_database(links, name, words)
        if (command := self._engine.registry.get(name)) is not None and command.spec.splits_by_key:
            return await split(partial(self._retries.ask_each, links), client, command.spec, words)
        if name not in self._data_commands:
            links = self._for_no_database(links)
        if name in namespaces.CHANGES:
            return await search.forward(self._pump, client, links, name, words, self._retries.timeout_ms())
        if name == "config|set" and (refusal := await config_set.objection(process_of(client), words)):
            return refusal
        reply = await self._ask_everybody(links, words)
        if name == "config|set" and reply == b"+OK\r\n":
            await config_set.follow(process_of(client), links.identity, words)
        return reply

    async def _execute(self, client: Client, links: NodeConnections) -> bytes:
        """EXEC. A CONFIG SET in the transaction has changed one primary, so it follows for all members."""
        queued = client.queued
        reply = await self._dedicated.execute(client, links)
        for words in queued if reply.startswith(b"*") and reply != b"*-1\r\n" else ():
            if words[0].lower() == b"config" and words[1].lower() == b"set":
                spread = await self._reply(client, links, "config|set", words)
                if spread not in reply:  # the transaction has the same OK or the same error
                    return b"-ERR the transaction has run, but its CONFIG SET failed elsewhere: " + spread[1:]
        return reply

    async def _select(self, client: Client, links: NodeConnections, word: bytes) -> bytes:
        identity = self._in_database(links.identity, selected(word, self._layout_of(links.identity).count))
        if identity.layout is not None:
            identity = replace(identity, layout=replace(identity.layout, zero_is_own=False))
        if identity.database and not identity.whole:
            await self.states.check_greeting(links, identity)
        self.states.change(client, database=identity.database, whole=identity.whole, layout=identity.layout)
        return b"+OK\r\n"

    async def _ask_database(self, links: NodeConnections, name: str, words: list[bytes]) -> bytes:
        """Runs a command that applies to all keys of the client's database."""
        identity, request = links.identity, encode_command(*words)
        if identity.whole and name == "flushdb":
            return await flush_whole(self._retries, links, request)
        if identity.whole:
            return await self._retries.ask(links, home_of(identity.database), request)
        if identity.database == 0 and links.routes.slots:
            spared = self._layout_of(identity).for_flush(self._engine.database_layout)
            return await flush_first(self._retries, links, spared, request)
        return await self._ask_everybody(links, words)

    async def _ask_everybody(self, links: NodeConnections, words: list[bytes]) -> bytes:
        """Sends the command to all primaries, or to one if any can answer it."""
        request = encode_command(*words)
        join = fan_out.join_of(words)
        if join is None and links.routes.slots:
            return await self._retries.ask(links, links.routes.slots[0], request)
        return await self._ask_all(links, request, join or fan_out.all_succeeded)

    async def _ask_all(self, links: NodeConnections, request: bytes, join: fan_out.Join) -> bytes:
        """Sends the request to all primaries, and merges their replies with `join`."""
        slots = links.routes.slots
        if not slots:
            return timed_out(0, 0)
        return join(await self._retries.ask_each(links, [(slot, request) for slot in slots]))

    async def _count_distinct(self, links: NodeConnections, keys: list[bytes]) -> bytes:
        """PFCOUNT of keys on several nodes."""
        values = await self._retries.ask_each(
            links, [(slot_of(key), encode_command("GET", key)) for key in keys]
        )
        return fan_out.first_error(values) or count_distinct(values)

    async def _scan(self, links: NodeConnections, words: list[bytes]) -> bytes:
        if links.identity.whole:
            return await self._retries.ask(links, home_of(links.identity.database), encode_command(*words))
        slot = fan_out.scan_slot(words[1])
        if slot is None:
            raise CommandError("ERR invalid cursor")
        reply = await self._retries.ask(links, slot, encode_command(*words))
        last = next((last for first, last, _ in links.routes.ranges if first <= slot <= last), slot)
        return fan_out.scanned(reply, last)

    async def _tracking_info(
        self, client: Client, links: NodeConnections, name: str, words: list[bytes]
    ) -> bytes:
        """CLIENT TRACKINGINFO and CLIENT GETREDIR of a client that is tracked."""
        if name == "client|getredir":
            return b":%d\r\n" % client_tracking.redirected_to(links.identity)
        reply = await self._retries.ask(links, links.routes.slots[0], encode_command(*words))
        return client_tracking.completed_info(client, links.identity, self._pump, reply)


class ProxyPort:
    """The proxy port's `protocol` for Pump.listen.

    Args:
        reads: read-only requests go to replicas.
        isolated: database 0 hides the whole databases, even if the cluster has not set `spread-databases`.
    """

    def __init__(self, proxy: Proxy, *, reads: bool = False, isolated: bool = False) -> None:
        self._proxy, self._reads, self._isolated = proxy, reads, isolated

    def __call__(self, _engine: Engine, *, address: str, local_address: str) -> Client:
        return self._proxy.welcome(address, local_address, reads=self._reads, isolated=self._isolated)

    @staticmethod
    def refusal(text: bytes) -> bytes:
        """Formats an error for this port's clients."""
        return text


def _run_here(client: Client, words: list[bytes]) -> Reply:
    """Runs a command on the router alone. Raises CommandError as its handler does."""
    spec = find_command(words)
    assert spec is not None
    assert spec.handler is not None
    return spec.handler(client, words)


def _not_running(*_: object) -> None:
    raise RuntimeError("the proxy does not run")
