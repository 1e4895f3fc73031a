"""The proxy: serves clients without cluster support inside a router.

a request with keys of one slot    forwarding.pyx sends it to the slot's owner
a question to several primaries    its gatherer asks them (gatherers.py); a task does if that fails
any other request for data         a task handles it, in the way that its row names (`Proxy._ways`)
a request about the connection     the router's own engine answers it

**The model.** A client has one connection to the router. The router has a few to each node, which clients
share, and a node answers each in order. So an attempt ends in one of three ways. It is *answered*. It is
*refused* (MOVED, TRYAGAIN and the like), and has not run. Or it is *lost* with its connection, and may have
run. The router's slot map may be old. Real clients time out, close, and send their requests again.
Only a change of the whole cluster, such as INVALIDATE, can be refused and still have run (node/removed.py).

**The invariants.** Each names the tests that check it. docs/reference/proxy.md has their limits, and
node/cluster/election.py says what a failover does to acknowledged writes.

1. A client's replies come in the order of its requests, and its requests for one key run in that order. A
   request keeps its place in the client's ring through all attempts (pipeline.pyx). A node that refuses a
   request also refuses those behind it for that slot (routers.pyx), and the router takes no new one from the
   client until it has resent them. Requests on old routes are answered before any takes a new route.
   A transaction counts as one request. Behind SELECT, a request stays on the connection of those ahead of it
   (selection.pyx). No request behind a blocking command runs before that has its reply (tried_pops.pyx).
   A WATCH on a shared connection is sent in one piece with all up to its EXEC (watch_runs.pyx).
   A read that goes to a replica or to a hot key's copy has no order with the client's writes.
     tests/node/engine/proxy/test_forwarding.py
       test_whatever_happens_each_client_sees_one_server
     tests/cluster/test_proxy_whole.py
       test_nothing_overtakes_a_refused_request
     tests/router/proxy/test_select_in_pipelines.py
       test_the_requests_share_one_connection_and_leave_it_in_its_database
     tests/router/proxy/test_pipelines.py
       test_nothing_behind_a_pop_runs_while_that_waits

2. A message follows its publisher's earlier writes and messages. It leaves when those writes are answered,
   unless it has their connection, where 1 holds (publishing.pyx). When another node takes over, its messages
   wait until the other nodes have delivered theirs (message_order.py).
     tests/node/engine/proxy/test_publishing.py
       test_each_message_runs_once_in_order_and_after_the_writes_ahead_of_it
     tests/cluster/test_clients_that_repeat.py
       test_messages_keep_their_order_at_a_router_that_lags

3. At one router, no request overtakes a closed client's write to its key, or a subscription that must hear
   of it. The later request waits (departures.pyx, state_changes.py). If a primary fails or is out of reach,
   or the client has timed out beside other routers, its write is dropped instead, because its retry may have
   gone to another router.
     tests/router/proxy/test_departures.py
       test_a_write_that_missed_its_turn_runs_ahead_of_its_retry
       test_the_write_of_a_closed_client_ends_with_its_primary
     tests/router/proxy/test_state_changes.py
       test_each_request_of_a_pipeline_waits_for_its_listeners

4. The router repeats a lost request only if a second run gives the same reply and data. repeats.py judges it
   together with the requests behind it, which may have run too. Otherwise the client learns that the outcome
   is unknown, by a close or an error, and never that the request has not run. The one exception is a plain
   blocking pop that was waiting at a primary which has been replaced.
     tests/router/proxy/test_repeats.py
       test_a_repeatable_sequence_can_run_again_from_any_point
     tests/router/proxy/test_retries.py
       test_a_write_is_not_resent_after_ask
       test_a_refusal_of_the_second_attempt_does_not_deny_the_first

5. After a close, a library resends its whole pipeline. So once a write of a pipeline has run, the router
   answers all of it: a request that is lost, or that no node serves, gets an error in place of the close.
   If the router must close the client, it first stops taking requests (node/engine/proxy/pump.pyx), or waits
   for the pipeline's end (router/drain.py).
     tests/router/proxy/test_last_replies.py
       test_a_pipeline_with_a_write_that_has_run_is_answered_whole
     tests/router/test_drain.py
       test_new_clients_are_refused_and_the_reply_in_flight_arrives

6. What a connection remembers is in force at the nodes, or its client is told. With Redis, a failure closes
   the connection. The proxy hides the failure, so it restores the state without a gap, or ends it in a way
   that libraries know (client_state.py). That includes the writes that WAIT speaks of (confirmations.py).
     tests/router/proxy/test_retries.py
       test_a_listener_does_not_stay_with_a_failed_primary
       test_a_readers_cache_is_invalidated_when_its_replica_is_given_up
     tests/router/proxy/test_confirmations.py
       test_after_a_failure_a_write_has_no_copies_and_its_client_is_closed

**The nine ways in which a client is held.** A held request has not run, and keeps its place. Only the reply
gate in 5 holds what has run. The end of one hold ends no other, because each pause of the engine has its own
owner, given in quotes. A router's timeout covers a request that a node holds, unless the row says otherwise.
It closes a plain client, and stands still while a primary is stalled (outages.py).
The limits are in router/time_limits.py and node/cluster/time_limits.py.
     tests/node/engine/test_pauses.py
       test_nobody_ends_anothers_pause
     tests/router/proxy/test_contract.py
       test_a_change_of_kind_holds_a_write_beyond_the_shortest_timeout

                     at      begins with                            ends with
1 no primary serves  node    a lapsed lease, a planned failover     a lease, a successor, or
                             ("leadership"); FAILOVER ("failover")  cluster-node-timeout
                             a new lease, with tags ("leadership")  the missed invalidations, or LEARN_MS
                             no majority, at a replica (the same)   a majority, or cluster-node-timeout
                     router  a refusal, no connection; a new        a node that serves, or the timeout;
                             client of a group's endpoint           HOLD_S
2 a slot moves       node    the vote on its owner: for its keys,   the decision, or HOLD_MS
                             or for all ("slot move")               (node/slots/slot_export.py)
3 CLIENT PAUSE       both    that command ("client")                its time, or CLIENT UNPAUSE. This
                                                                    router's timeout stands still
4 a process stops    node    writes: "shutdown", "last save",       a handover, the exit, SHUTDOWN ABORT;
  or saves                   "reload", "backup"                     the load; BACKUP BEGIN or its time
                     router  blocking pops, in a drain              the client's close by the router
5 a copy lags        node    writes: a far replica ("throttle")     it catches up, or is dropped. No timeout
                             writes: a required one is away (same)  its return, or absent_copy_ms
                             replies: quorum, fsync (gate.pyx)      the copies confirm, or an error
                             replies: a changed index (votes.pyx)   the vote, or index_vote_ms
6 a node is busy     node    a long request; a value on disk        its end. No timeout for what a long
                                                                    request holds at the node
7 a rate limit       both    the user's requests exceed it          the client's turn. No timeout
8 a database         router  the vote that freezes it               the decision, or FREEZE_S without a
  changes its kind           (changing_databases.py)                renewal. No timeout
9 something must     router  a closed client's write (3 above)      its reply, or its drop
  come first                 a subscription (3 above)               its reply, PUBLISH_WAIT_S, OTHERS_WAIT_S
                             EVALSHA of an unknown digest           the nodes' answers, or DIAL_S
                     node    PUBLISH on a withheld channel          the routers' answers, or `withheld_ms`
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from functools import cache, partial
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.crossslot import SPLITS
from foundation.alarm import Alarm
from node.command_facts import ProxyRule
from node.commands import all_commands, commands_by_name, find_command
from node.commands.arguments import shown
from node.context import process_with
from node.engine.data.database_layout import DatabaseLayout
from node.engine.proxy.backends import Backend, Pool
from node.engine.proxy.forwarding import Client
from node.engine.proxy.hot import Hot
from node.engine.proxy.memcached_client import MemcachedClient
from node.engine.proxy.pipeline import OUTCOME_UNKNOWN
from node.engine.proxy.pump import ProxyPump
from node.engine.reports.kept import checked, keep_until_changed, live_fields
from node.engine.requests.engine import Engine
from node.engine.requests.reply import BLOCKED, CommandError, Failure
from node.monitoring.slices import run_in_slices
from node.network.boundary import boundary
from node.network.endpoints import member_address
from router.commands import SHOW_THE_ROLE
from router.dump import sync
from router.failures import failed_shards
from router.proxy import (
    all_keys,
    client_tracking,
    config_set,
    search,
    slot_commands,
)
from router.proxy.all_primaries import AllPrimaries
from router.proxy.audit import audited
from router.proxy.batches import Batches
from router.proxy.busy_nodes import BusyNodes
from router.proxy.caught_replies import CaughtReplies
from router.proxy.changing_databases import ChangingDatabases
from router.proxy.client_state import CHANGES, ClientStates
from router.proxy.command_routing import needs_all_shards, routings_of, rule_of
from router.proxy.confirmations import Confirmations, Doubtful, check_transaction
from router.proxy.connection_commands import ConnectionCommands
from router.proxy.crossslot import CrossSlot, CrossSlotErrors
from router.proxy.dedicated_connections import DedicatedConnections, WaitsOn, waits
from router.proxy.gatherers import gatherers
from router.proxy.healed_cuts import HealedCuts
from router.proxy.identity import Identity
from router.proxy.late_replies import LateReplies
from router.proxy.memcached import WholeCluster
from router.proxy.monitoring import Monitoring
from router.proxy.node_connections import LoginRefused, serving
from router.proxy.outages import Outages
from router.proxy.request import Request, run_here
from router.proxy.retries import NODE_BROKE, Broken, Retries
from router.proxy.script_search import ScriptSearch
from router.proxy.scripts import Scripts
from router.proxy.slot_owners import routes_of
from router.proxy.transactions import Transactions
from router.siblings.invalidations import SiblingRedirects
from router.time_limits import IDLE_MS, REVIEW_MS, tick_ms

if TYPE_CHECKING:
    from client.topology import Address
    from gossip.topology import Topology
    from node.config.config import Config
    from node.engine.memcached.conversation import Memcached
    from node.engine.proxy.redirecting import RedirectedClient
    from node.engine.requests.session import Session
    from router.siblings.links import SiblingLinks

log = logging.getLogger("grapevine.router")


RULES: Final = {name: rule_of(spec) for name, spec in commands_by_name().items()}
SUBSCRIPTION_COMMANDS: Final = frozenset(name for name, rule in RULES.items() if rule == "subscription")
REPORTS: Final = frozenset({"crossslot", "held", "subscribes"})  # no commands; requests may be under way
DEBUGS_DATA: Final = (b"audit", b"digest", b"reload", b"set-active-expire")
ONLY_LISTENS: Final = (
    b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in"
    b" this context"
)


def _warn_if_set(name: str, value: object) -> None:
    if value:
        log.warning("this router shares its ports, so it ignores %s and asks the primaries", name)


class Proxy:
    """The proxy of one router. Start `run` with `nursery.start` before the first client connects."""

    def __init__(
        self, engine: Engine, pump: ProxyPump, config: Config, siblings: SiblingLinks | None
    ) -> None:
        """
        Args:
            engine: the router's engine, with its complete command table.
            siblings: None if the router shares no ports.
        """
        self._engine = engine
        self._pump = pump
        self._config = config
        self._routings = routings_of(engine.registry, all_commands())

        spread = config.integer("cluster-databases")
        self._unset_layout = DatabaseLayout(
            max(spread, config.integer("databases")), frozenset(range(spread))
        )

        data_commands = {
            each.name
            for command in engine.registry.commands()
            for each in (command, *(command.children or {}).values())
            if each.databases and each.name != "select"
        }
        self._first_identity = cache(self._find_first_identity)

        self._topology: Topology | None = None
        self._databases = engine.database_layout, engine.changing_databases  # at the last decision
        self._relieved: frozenset[Address] = frozenset()  # see SlotOwners.relieved
        self._unheard: frozenset[Address] = frozenset()  # likewise
        self._crossslot = CrossSlotErrors()
        self._needed = trio.Event()  # set when the first node connections are created
        self._start: Callable[..., None] = _not_running

        # The parts that reach the nodes.
        timeout_ms = partial(config.integer, "router-timeout-ms")
        self.outages = Outages(config)
        self.states = ClientStates(engine, pump, self._new_pool, self._begin_task, timeout_ms)
        self._retries = Retries(
            pump, self._begin_task, timeout_ms, self.outages, self.states.links_in, self._ask_anew
        )
        self._batches = Batches(config, self._retries)
        self.on_client: Callable[[Client], None] = lambda _: None
        self.hot = Hot()
        self._scripts = Scripts()
        self.states.clock.stalled = self.outages.stalled
        member = process_with(engine).cluster
        assert member is not None
        self._caught = CaughtReplies(pump, self.states, self._begin_task)
        cuts = HealedCuts(self.states.clock, self._begin_task, timeout_ms, self._caught.note_cut)
        self._busy = BusyNodes(member.service, self.states.clock, cuts)
        self._late_replies = LateReplies(pump, self._busy, timeout_ms)
        self._dedicated = DedicatedConnections(pump, self._retries, self._answer_anew)
        if siblings is not None:
            self.states.redirects = SiblingRedirects(pump, siblings)
        self._scripts.holds = ScriptSearch(self._scripts, self.states, self._begin_task).holds
        self.changing = ChangingDatabases(engine, pump, self.states, self._dedicated)

        # The parts that answer commands.
        self._confirmations = Confirmations(pump, self.states.clients, timeout_ms)
        self._monitoring = Monitoring(
            process_with(engine), self.states, self._retries, self._begin_task, data_commands, siblings
        )
        self.loading = self._monitoring.loading
        self._primaries = AllPrimaries(
            pump,
            self.states,
            self._retries,
            self._dedicated,
            data_commands=data_commands,
            on_statistics_reset=self._monitoring.reset_statistics,
            siblings=siblings,
        )
        ask_primaries = self._primaries.reply
        self._transactions = Transactions(pump, self._retries, self._batches, ask_primaries, self._monitoring)
        self.memcached = WholeCluster(config, self._primaries.ask_all, partial(all_keys.ask, self._retries))
        connection = ConnectionCommands(self.states, self._retries)

        # Each way returns the encoded reply.
        self._ways: dict[ProxyRule | None, Callable[[Request], Awaitable[bytes]]] = {
            None: self._monitoring.ping,  # the router's own table answers all other commands without a rule
            "all_primaries": ask_primaries,
            "blocking": self._dedicated.wait,
            "caching": connection.reply,
            "connection": connection.reply,
            "cursor": partial(slot_commands.scan, self._retries),
            "exec": self._execute,
            "memcached": self._answer_memcached,
            "merge_in_python": partial(slot_commands.count_merged, self._retries),
            "named_slot": partial(slot_commands.ask_named_slot, self._retries),
            "search": self._search,
            "select": connection.select,
            "snapshot": sync.reply,
            "split_in_python": partial(slot_commands.split_by_slot, self._retries),
            "watch": self._transactions.watch,
            "written_shards": self._confirmations.count_copies,
        }
        self._gatherers = gatherers(self._scripts, self._batches) | self._monitoring.gatherers()
        self._watch_hot_keys(shares_ports=siblings is not None)
        config.on_change("tls-cluster", lambda _: self._route_anew(), now=False)

    def _watch_hot_keys(self, *, shares_ports: bool) -> None:
        """A router sees neither the writes nor the invalidations that pass through its siblings."""
        config = self._config
        if shares_ports:
            for name in ("router-hot-key-ms", "hot-key-replica-ms"):
                config.on_change(name, partial(_warn_if_set, name))
            return
        config.on_change("router-hot-key-ms", lambda _: self._keep_hot(config.integer("router-hot-key-ms")))
        config.on_change("hot-key-replica-ms", partial(setattr, self.hot, "replica_ms"))

    def _has_port(self) -> bool:
        return self._config.text("router-mode") == "proxy" or self._config.integer("router-proxy-port") > 0

    def _find_first_identity(self, *, reads: bool, isolated: bool) -> Identity:
        layout = replace(self._unset_layout, isolated=isolated)
        return self.states.in_database(Identity(reads=reads, layout=layout), 0)

    def _keep_hot(self, keep_ms: int) -> None:
        self.hot.keep_ms = keep_ms
        self.hot.forget()

    def info_fields(self) -> Iterable[tuple[str, object]]:
        """For the section `cluster` of INFO."""
        keep_until_changed(self._config)
        yield "grapevine_router_mode", self._config.text("router-mode")
        yield from live_fields(self._counter_fields)
        layout = checked(getattr, self._engine, "database_layout")
        yield from self._crossslot.info_fields(layout, splits=self._config.flag(SPLITS))

    def _counter_fields(self) -> Iterable[tuple[str, object]]:
        clients = self._pump.forwarded_count
        return (
            ("grapevine_carried_clients", clients),
            ("grapevine_hot_key_answers", self.hot.answered),
            ("grapevine_hot_key_spread", self.hot.spread),
            ("grapevine_node_connections", len(self._pump.sessions) - clients),
            ("grapevine_split_batches", self._batches.count),
        )

    # --- clients connect and disconnect ---------------------------------------------------------------

    def welcome(self, address: str, local_address: str, *, reads: bool, isolated: bool) -> Client:
        """Creates the session of a new client. See ProxyPort for the options."""
        client = Client(self._engine, address=address, local_address=local_address)
        self.states.join(client, self._first_identity(reads=reads, isolated=isolated))
        if conflict := config_set.conflict_of(self._config, "router-proxy-port"):
            client.write(b"-ERR %b\r\n" % conflict.encode())
            client.close_after_reply(conflict)
        self.on_client(client)
        return client

    def welcome_memcached(self, memcached: Memcached, address: str, local_address: str) -> MemcachedClient:
        """Creates the session of a new memcached client."""
        client = MemcachedClient(self._engine, address=address, local_address=local_address)
        self.states.join(client, Identity())
        client.speak(memcached)
        return client

    def prepare(self, client: RedirectedClient) -> bool:
        """Gives a redirected client node connections for its present state. Returns False if it cannot."""
        if config_set.conflict_of(self._config, "the proxy"):
            return False
        self.states.follow(client, replace(self._unset_layout, isolated=True))
        return True

    def gone(self, session: Session) -> None:
        """Called by the pump when a connection has ended."""
        self.states.gone(session)
        if isinstance(session, Backend):
            self._late_replies.forget(session)

    def _new_pool(self) -> Pool:
        pool = Pool(self._engine, self._routings)
        pool.on_retry = self._settle
        pool.handle_in_python = self._handle_in_python
        pool.gatherers = self._gatherers
        pool.on_failed_attempt = self._take_over
        pool.needs_all_shards = needs_all_shards
        pool.closes_in_outage = self.outages.closes
        pool.hot = self.hot
        pool.scripts = self._scripts
        self._needed.set()
        return pool

    # --- the cluster changes --------------------------------------------------------------------------

    def apply_topology(self, topology: Topology) -> None:
        """Updates the routes. Call it together with the engine's update, without awaiting in between."""
        self._confirmations.apply_topology(topology)
        self.loading.apply_topology(topology)
        before = self._topology or topology
        self._topology = topology
        routers = [
            each for each in topology.members.values() if each.kind == "router" and each.status != "left"
        ]
        self._pump.departures.has_other_routers = len(routers) > 1

        failed = failed_shards(before, topology)
        if failed:
            self._pump.note_failure([each for shard in failed for each in before.ranges_of(shard)])
        routes = routes_of(topology, self._config.text("zone"), helped=self.hot.replica_ms > 0)
        unharmed = (before.primary_of(shard) for shard in before.shards if shard not in failed)
        self._relieved |= {member_address(each) for each in unharmed if each is not None}
        self._relieved = (self._relieved & routes.nodes).difference(routes.owners)
        self.states.apply_routes(replace(routes, relieved=self._relieved))
        self.outages.apply_routes(routes)

        # A connection on which a worker waits is silent anyway, so only the bus shows its cut.
        for address in routes.unheard - self._unheard if self.states.has_links else ():
            self._caught.note_cut(str(address))
        self._unheard = routes.unheard

    def _route_anew(self) -> None:
        """The routes name the nodes' plain ports or their TLS ports, and the topology may not change soon."""
        if self._topology is not None:
            self.apply_topology(self._topology)

    def apply_settings(self) -> None:
        """Takes the clients of a database that has changed its kind along. Call it after each decision."""
        conflict = config_set.conflict_of(self._config, "router-proxy-port")
        databases = self._engine.database_layout, self._engine.changing_databases
        is_settled = databases == self._databases and not self._engine.changing_databases
        if is_settled and not conflict:
            return
        self._databases = databases

        self._first_identity.cache_clear()
        self.states.forget_steps()
        self.states.wake_all()
        for client in self.states.clients():
            links = self.states.of(client)
            identity = self.states.in_database(links.identity, links.identity.database)
            if identity.layout is None:
                continue
            if conflict:
                client.close_after_reply(conflict)
            elif identity == links.identity:
                continue
            elif client in self._primaries.changers:
                self.states.move(client, identity)
            else:
                self.changing.move(client, identity)
        self.changing.review()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Runs the proxy's tasks and timeouts until cancelled."""
        async with trio.open_nursery() as nursery:
            self._start = nursery.start_soon
            nursery.start_soon(self.outages.run)
            if self._has_port():
                nursery.start_soon(self.loading.run)
            task_status.started()

            alarm = Alarm()
            ticked_ms = 0
            while True:
                if not self.states.has_links:
                    self._scripts.flush()  # no node could report a flush
                    self._pump.departures.pause_reviews()
                    self._needed = trio.Event()
                    await self._needed.wait()
                    self._pump.review_departures()

                step_ms = tick_ms(self._retries.timeout_ms())
                await alarm.sleep(step_ms)
                ticked_ms += step_ms

                self._tick(reviews=ticked_ms % REVIEW_MS < step_ms)
                if ticked_ms % IDLE_MS < step_ms:
                    self.states.end_unused()

    def _tick(self, *, reviews: bool) -> None:
        """Applies the timeouts. `reviews`: also those that are looked at only every REVIEW_MS."""
        timeout_ms = self._retries.timeout_ms()
        now_ms = self._engine.monotonic_now_ms
        self.states.review_logins(tokens=reviews)
        self._pump.review_departures()
        self.states.tick(now_ms)
        self._monitoring.tick(now_ms)

        awake = self.states.awake_links()
        self._busy.tick(awake, timeout_ms)
        for links in awake:
            links.tick(now_ms, timeout_ms)

        if reviews:
            self._late_replies.review()
            self.states.review_pauses()
            self.states.held_keys.update()
            self._confirmations.end_overdue()

    def _begin_task(self, work: Callable[..., Awaitable[object]], *args: object) -> None:
        async def run() -> None:
            with boundary(f"the proxy's task {getattr(work, '__name__', work)}"):
                await work(*args)

        self._start(run)

    # --- commands that are not simply forwarded -------------------------------------------------------

    def _settle(self, client: Client) -> None:
        self._retries.settle(client, self.states.of(client))

    def _take_over(self, client: Client, name: str, words: list[bytes]) -> None:
        """Goes on from a compiled first attempt. A failover ends those of all waiting clients at once."""
        self.states.of(client).pacer.soon(partial(self._begin_task, self._answer, client, name, words))

    def _answer_anew(self, request: Request) -> None:
        self._begin_task(self._answer, request.client, request.name, request.words)

    def _handle_in_python(self, client: Client, name: str, words: list[bytes]) -> None:
        """Handles a command that the compiled path passes up. The client is blocked until its reply."""
        self.states.review_logins()
        if client.tracking_switch is not None and name not in REPORTS:
            self.states.end_pause(client)
        if name == "untracks":  # the client is not blocked
            return
        if name != "select":  # its line has the new database
            self.states.show(client, name, words)

        if name in SUBSCRIPTION_COMMANDS:
            self.states.subscribers.take(client)
        elif name == "memcached|login":  # the session has already confirmed the login
            self.states.on_login(client, words[0], words[1])
        elif name == "crossslot":  # a report; the client is not blocked
            self._note_crossslot(client, words[0].decode())
        elif name == "held":  # a report
            self.changing.hold(client)
        elif name == "subscribes":  # a report
            self.states.changes.expect(client)
        elif client.subscribed and "while_subscribed" not in commands_by_name()[name].internal_flags:
            client.unblock(Failure(ONLY_LISTENS % name.encode()))
        elif name == "ping":
            self._begin_task(self._answer, client, name, words)
        elif RULES[name] in (None, "as_one_server"):
            self._own(client, name, words)
        elif name in CHANGES:
            self.states.changes.begin(client, hears_writes=any(word.lower() == b"bcast" for word in words))
            self._begin_task(self._change_state, client, name, words)
        elif not self._try_without_task(client, name, words):
            self._begin_task(self._answer, client, name, words)

    def _try_without_task(self, client: Client, name: str, words: list[bytes]) -> bool:
        if name in search.READS:
            return search.try_at_once(client, self.states.of(client), words)

        is_wait = RULES[name] == "written_shards"
        return is_wait and self._confirmations.try_count(Request(client, self.states.of(client), name, words))

    def _note_crossslot(self, client: Client, name: str, *, may_split: bool = False) -> str:
        """Returns the remedy."""
        layout = self._engine.database_layout
        may_split = may_split and not layout.is_whole(client.database_number)
        return self._crossslot.record(
            name, client.address, client.database_number, layout, may_split=may_split
        )

    def _own(self, client: Client, name: str, words: list[bytes]) -> None:
        """Answers with the router's own command handler."""
        try:
            if name == "debug" and words[1].lower() in DEBUGS_DATA:
                raise CommandError(
                    f"ERR DEBUG {shown(words[1]).upper()} needs data, and this is a router, which holds none:"
                    " send it to each primary (GRAPEVINE CLUSTER SLOTS names them)"
                )
            if name == "hello" and words[1:3] == [b"ROUTER", b"SUBSCRIBERS"]:
                raise CommandError("ERR only a node takes shared subscriptions: use SUBSCRIBE")
            reply = SHOW_THE_ROLE[name](client, words) if name in SHOW_THE_ROLE else run_here(client, words)
        except CommandError as error:
            return client.unblock(error.failure)
        if reply is BLOCKED:  # a background job answers
            return None
        if name in ("hello", "reset"):
            self._use_login(client, name)
        return client.unblock(reply)

    def _use_login(self, client: Client, name: str) -> None:
        """Updates the client's identity after HELLO or RESET."""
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
            self.states.changes.end(client)

    async def _answer(self, client: Client, name: str, words: list[bytes]) -> None:
        if client.closing:
            return

        links = self.states.of(client)
        request = Request(client, links, name, words)
        rule = RULES[name]
        serving.set(client.id)
        links.is_untracked = client_tracking.drop_lead(client, words)

        with (
            trio.CancelScope() as scope,
            client_tracking.reply_first(
                client, waits=rule in ("blocking", "written_shards") and waits(words)
            ),
        ):
            client.on_resume = lambda _: scope.cancel()  # the client has disconnected
            try:
                if rule == "report":
                    report = client.reply_in_steps(await self._monitoring.reply(request))
                    if report is not BLOCKED:
                        client.unblock(report)
                    return
                reply = await audited(client, name, words, partial(self._ways[rule], request))
            except CrossSlot as error:
                remedy = self._note_crossslot(client, name, may_split=error.may_split)
                reply = b"-%b: %b\r\n" % (error.text, remedy.encode())
            except CommandError as error:
                reply = b"-%b\r\n" % error.failure.text
            except LoginRefused as error:
                reply = error.reply
            except Doubtful as error:
                client.finish(error.reply)
                self._pump.dismiss(client, str(error))
                return
            except WaitsOn:
                return
            except Broken:
                if not client.would_repeat_write:
                    self._pump.give_up(client, NODE_BROKE)
                    return
                reply = OUTCOME_UNKNOWN
            except Exception:  # a bug must fail only this request, not the router
                log.exception("%s broke", name)
                reply = b"-ERR internal error: the log has the details\r\n"

            # An administrator's command keeps its error, which says what became of the change.
            if self.outages.closes(client, reply) and "admin" not in commands_by_name()[name].flags:
                self._pump.give_up(client, reply[1:-2].decode("latin-1"))
                return

            client.finish(reply)
            if links.is_untracked:
                links.forget_copies()

    async def _ask_anew(self, client: Client, words: list[bytes]) -> bytes:
        """The encoded reply to a command whose gathering has failed. Raises Broken."""
        spec = find_command(words)
        assert spec is not None
        request = Request(client, self.states.of(client), spec.name, words)
        try:
            if RULES[spec.name] == "report":
                return client.encoded(await run_in_slices(await self._monitoring.reply(request)))
            return await self._ways[RULES[spec.name]](request)
        except CommandError as error:
            return b"-%b\r\n" % error.failure.text
        except LoginRefused as error:
            return error.reply

    async def _search(self, request: Request) -> bytes:
        return await search.forward(self._pump, *request, self._retries.timeout_ms())

    async def _answer_memcached(self, request: Request) -> bytes:
        client, links, _, words = request
        if not isinstance(client, MemcachedClient):  # only the router knows what may be inside
            raise CommandError("ERR MEMCACHED is for routers: memcached clients use the memcached-port")
        return await self.memcached.answer(client, links, words)

    async def _execute(self, request: Request) -> bytes:
        client, links, _, _ = request
        check_transaction(client)
        return await self._transactions.execute(client, links)


class ProxyPort:
    """The proxy port's `protocol` for Pump.listen.

    Args:
        reads: read-only requests go to replicas.
        isolated: as in DatabaseLayout, even if the cluster has not set `spread-databases`.
    """

    speaks_resp = True  # so an administrator can get in at maxclients

    def __init__(self, proxy: Proxy, *, reads: bool = False, isolated: bool = False) -> None:
        self._proxy = proxy
        self._reads = reads
        self._isolated = isolated

    def __call__(self, _engine: Engine, *, address: str, local_address: str) -> Client:
        return self._proxy.welcome(address, local_address, reads=self._reads, isolated=self._isolated)

    @staticmethod
    def refusal(text: bytes) -> bytes:
        """Formats an error for this port's clients."""
        return text


def _not_running(*_: object) -> None:
    raise RuntimeError("the proxy does not run")
