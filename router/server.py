"""The entry point of a router: builds an engine without slots, a pump and a gossip member.

    options -> directory lock, gossip -> engine, commands -> sockets bound -> pump -> ready

A router is an ordinary member of the kind `router`. It learns every change by gossip. It can vote, and makes
a good witness because it holds no data and belongs to no shard. It serves clients with the same engine and
pump as a node. It owns no slot, so the engine redirects every command with keys in compiled code.
`_watch_topology` keeps the engine's table of owners up to date.
"""

import argparse
import gc
import logging
import math
import os
import random
import secrets
import socket
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.login import Login, log_in_as
from client.tls import present_tls
from client.topology import Address
from foundation.alarm import Alarm
from foundation.slots import SLOT_COUNT
from foundation.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from gossip.service import Service
from gossip.state import StateError, await_directory
from node.acl.cluster_users import ClusterUsers
from node.apply_config import users_of, watch_config, watch_renames
from node.cluster.announcement import PORT_MAX, announced, is_own_port_secure, parse_seeds, watch_announcement
from node.cluster.gossip_config import gossip_config
from node.cluster.gossip_keys import (
    gossip_keyring,
    reload_on_hangup,
    restore_choice,
    share_gossip_keys,
    watch_gossip_keys,
)
from node.cluster.health import ClusterHealth
from node.cluster.member import ClusterMember
from node.cluster.own_host import OwnHost
from node.cluster.settings import ClusterSettings
from node.cluster.tags import ClusterTags, ConnectedPeers
from node.command_table import CommandSpec
from node.commands import all_commands
from node.config.command_line import EPILOG, ServerParser
from node.config.config import Config, ConfigError, StartError
from node.config.service_parameters import OWN_PORT
from node.config.siblings import Siblings
from node.databases import MemberDatabases, stored_count
from node.engine.memory.alloc import keep_pages
from node.engine.proxy.pump import ProxyPump
from node.engine.reports.info_sections import Sources, unix_us
from node.engine.reports.kept import Part, keep_until_changed, live_fields
from node.engine.requests.reply import OK, Reply
from node.engine.requests.session import Session
from node.engine.sockets.fatal_signals import report_clients_of
from node.engine.sockets.pump import boottime_ms
from node.engine_factory import assemble_engine, observe
from node.event_loop import drive_pump
from node.lifecycle.crash_report import crash_fields
from node.lifecycle.daemon import log_to_stderr, settled
from node.lifecycle.log_format import set_log_format
from node.lifecycle.preload import preload
from node.lifecycle.signals import run_to_end, stop_on_signals
from node.lifecycle.stop_mark import stops_with_cluster
from node.lifecycle.supervisor import report_ready, report_stopping
from node.memcached.listener import MemcachedListeners
from node.memory.keeper import MemoryKeeper
from node.monitoring.http_port import serve_pages
from node.network.background_jobs import BackgroundJobs
from node.network.certificate_expiry import CertificateExpiry
from node.network.client_networks import guard_bus
from node.network.client_ports import ClientPorts
from node.network.kept_listeners import KEPT
from node.network.listeners import (
    BACKLOG,
    addresses_for_members,
    addresses_to_bind,
    allow_clients,
    listening,
    member_bind,
)
from node.network.member_tls import MemberTls, watch_tls_files
from node.network.shared_listeners import SHARED
from node.network.shown_topology import shown_topology
from node.persistence.file_keys import watch_file_keys
from node.recorders.audit_log import AuditLog
from router.commands import router_commands
from router.cut_off import CutOff
from router.drain import STEP_S, Drain
from router.endpoints import Endpoints
from router.local_port import LocalPort
from router.proxy.config_set import NOT_FOR_PROXIES, conflict_of
from router.proxy.memcached import MemcachedProxyPort
from router.proxy.memcached_stats import RouterStats
from router.proxy.node_connections import SHARED_DESCRIPTORS
from router.proxy.proxy import Proxy, ProxyPort
from router.redirected_clients import RedirectedClients
from router.redirecting_port import RedirectingPort, unless_meant_for_cluster
from router.replica_role import listed_as_myself
from router.routes import redirections_of
from router.sentinel import Sentinel
from router.sentinel_peers import SentinelPeers
from router.siblings.clients import SiblingClients
from router.siblings.limits import SiblingLimits
from router.siblings.links import SiblingLinks
from router.time_limits import SLOW_READER_S
from router.whole_server import WholeServer

if TYPE_CHECKING:
    from node.monitoring.http import Page

log = logging.getLogger("grapevine.router")

PROXY_PORT: Final = "router-proxy-port"
REFUSAL_S: Final = 1  # to deliver the error of a SHUTDOWN, while no other client is served
FREED_PER_STEP: Final = 2_000  # in entries: about 0.7 MB of pages
DESCRIPTORS_MAX: Final = 1_000_000  # a client can need a connection to each primary
CUT_OFF_LOOKS: Final = 5  # in a row: a router that has stood still needs a moment to hear the others again
SPREAD_MAX: Final = 1_024  # a router stores nothing, so it has room to spread any database
THREAD_SLICE_S: Final = 0.000_2  # for which a thread that computes, as for the console, holds the clients

type StartConsole = Callable[
    [
        trio.Nursery,
        list[Address],
        list[str],
        Callable[[], bool],
        Callable[[], Login],
        Callable[[str], bool],
        AuditLog,
    ],
    Awaitable["dict[str, Page]"],
]
"""Starts the web console in a nursery and returns its pages. The caller supplies it, because console/ lies
above router/. It gets the router's addresses, its host names, whether a local browser may go without a
login, the router's own login, `Users.has_password`, and the router's audit log."""


def _replication_fields() -> list[tuple[str, object]]:
    """Clients get the role of their port (replica_role.py)."""
    keep_until_changed()
    return [("role", "master"), ("connected_slaves", 0), ("master_repl_offset", 0)]


def _sibling_fields(siblings: SiblingLinks, config: Config) -> list[tuple[str, object]]:
    # A tool goes on to that port in the way in which it has reached the own one.
    tls_port = config.integer("tls-port") if is_own_port_secure(config) else 0
    return [
        ("grapevine_shared_port", tls_port or siblings.shared_port),
        ("grapevine_own_port", siblings.own_port),
        ("grapevine_router_votes", config.flag("router-votes")),
        ("grapevine_sibling_ports", ",".join(map(str, siblings.ports))),
    ]


def _option_fields(config: Config) -> list[tuple[str, object]]:
    fields: list[tuple[str, object]] = []
    if config.flag("router-hide-cluster"):
        fields.append(("grapevine_router_hides_cluster", 1))
    if config.text("member-bind"):
        fields.append(("grapevine_member_bind", member_bind(config)))
    return fields


class Router:
    """One router process. Implements node.context.ProcessContext."""

    active_expiry = False  # there is nothing to expire
    persistence = None

    def __init__(self, config: Config, service: Service, start_console: StartConsole | None) -> None:
        """
        Args:
            config: a complete and validated configuration with cluster-enabled.
            service: the gossip service, not yet running. `run` starts it.
            start_console: None for a router without a console.
        """
        self._start_console = start_console
        self.config = config
        self.service = service

        # The member.
        jobs = BackgroundJobs()
        self.cluster = ClusterMember(service, ClusterHealth(service, config), jobs)
        self._whole_server = WholeServer(config, jobs, self.stop)
        self._own_host = OwnHost(config, service)
        self.cluster.meeting = self._own_host.meeting
        self.cluster.myself_for = listed_as_myself
        self.started_ms = boottime_ms()
        self.run_id = secrets.token_hex(20)

        # The engine, with the commands of a router.
        self._redirected = RedirectedClients(config.integer(PROXY_PORT))
        self._siblings = SiblingLinks(config, service) if config.integer(OWN_PORT) else None
        commands = router_commands(all_commands(), self._redirected.on_slots_asked)
        commands = map(self._whole_server.extend, map(self._with_announcement, commands))
        self._memcached_stats = RouterStats(config, service)
        commands = map(self._memcached_stats.extend, commands)
        if self._siblings is not None:
            commands = map(self._siblings.extend, map(SiblingClients(self._siblings).extend, commands))
        self.engine = assemble_engine(
            self,
            map(unless_meant_for_cluster, commands),
            cluster=True,
            cluster_databases=max(stored_count(config), min(config.integer("databases"), SPREAD_MAX)),
            hash_key=secrets.token_bytes(16),
            clock_ms=time.time_ns() // 1_000_000,
        )
        if self._siblings is not None:
            self.engine.next_session_id = self._siblings.first_client_id()
        self.engine.on_moved = self._redirected.on_moved
        if port := config.integer(PROXY_PORT):
            self.engine.plain_clients_hint = b"connect to port %d" % port
        self.cluster.tags = self._tags = ClusterTags(self.cluster, self.engine, ConnectedPeers(config))

        # The pump, and what watches it.
        self.pump = ProxyPump(self.engine, max_clients=config.integer("maxclients"))
        self.meter, self.slow_commands = observe(self.pump, config, self.clock_us, self.started_ms)
        self.audit = AuditLog(self.clock_us)
        self.audit.watch(self.engine, self._find_user)
        self._certificates = CertificateExpiry(config)
        self.memory = MemoryKeeper(config, self.pump, None)
        self.info_sources: Sources | None = None
        self.info_sections: dict[str, Part] = {
            "memory": Part(self.memory.info_fields),
            "server": Part(self._certificates.info_fields, crash_fields),
            "replication": Part(_replication_fields),
        }
        self.member_tls = MemberTls(config)

        # The start and the stop.
        self.joined = trio.Event()  # set once `cluster` works
        self.searches = False  # it discovers its cluster by itself, as a pod does; set before `run`
        self.before_drain: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint  # a pod may wait
        self.after_drain: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint  # a pod's last step
        self._stop = trio.Event()
        self._draining = trio.CancelScope()
        self._stop_deadline_s: float | None = None  # the end of shutdown-timeout; None before the drain

        # Parameters, users and the cluster's settings.
        self.pump.descriptors_max = allow_clients(DESCRIPTORS_MAX, reserved=SHARED_DESCRIPTORS)
        watch_config(
            config, self.engine, self.pump, self.cluster.hosts, holds_keys=False, reserved=SHARED_DESCRIPTORS
        )
        self.users = users_of(self)
        share_gossip_keys(config, service, self.users)
        databases = MemberDatabases(config, self.engine, is_router=True)
        self.settings = ClusterSettings(config, service, lambda: self.users.member_login, databases)
        config.require(NOT_FOR_PROXIES, self._check_proxy_mode)
        watch_renames(config, self.engine)

        # What serves clients.
        self.endpoints = Endpoints(self.cluster, config, self.pump, self.users)
        self._sentinel_peers = SentinelPeers(self.cluster, config)
        self.proxy = Proxy(self.engine, self.pump, config, self._siblings)
        self.settings.on_applied = self.proxy.apply_settings
        self.settings.pending_for = self.proxy.changing.pending
        self.users.on_login = self.proxy.states.on_login
        self.users.on_certified = self.proxy.states.on_certified
        self.users.watchers.append(self.proxy.states.on_users_changed)
        self._tags.on_invalidated = self.proxy.hot.forget
        self.pump.on_close = self._on_close
        self._is_proxy = config.text("router-mode") == "proxy"
        self.ports = ClientPorts(config, self.pump, "" if self._is_proxy else member_bind(config))
        self._local_port = LocalPort(config, self.pump)
        self._redirecting = RedirectingPort(self.pump, self.proxy)
        self._cut_off = CutOff(self.pump, self.ports, self.endpoints, self._redirecting)
        self.proxy.on_client = self._cut_off.on_client
        self.info_sections["cluster"] = Part(
            self._shard_fields,
            self.cluster.gossip_fields,
            self.settings.info_fields,
            self._login_fields,
            self.endpoints.info_fields,
            self._port_fields,
            self.proxy.info_fields,
            self.proxy.states.refusals.info_fields,
            partial(self._redirected.info_fields, self.pump.sessions.values()),
        )

        # What follows a CONFIG SET.
        for name in ("masteruser", "masterauth"):
            config.on_change(
                name, lambda _: log_in_as(Login(config.text("masteruser"), config.text("masterauth")))
            )
        coverage = "cluster-require-full-coverage"
        config.on_change(
            coverage, lambda _: setattr(self.cluster.health, "full_coverage", config.flag(coverage))
        )
        bus_below = config.integer("port") or config.integer("tls-port")
        watch_announcement(config, service, bus_below, self._prefer_endpoint, self._own_host.chosen)
        service.update_self(promotable=config.flag("router-votes"))

    # ------------------------------------------------------------------------------------- for commands

    @property
    def is_replica(self) -> bool:
        return False

    def _find_user(self, name: str) -> object | None:
        return self.users.engine_user(name)

    def _on_close(self, session: Session) -> None:
        self.proxy.gone(session)
        self.meter.closed_clients.on_close(session)
        self._redirected.on_close(session)
        self._memcached_stats.on_close(session)
        self.proxy.loading.note_restore(session, is_running=False)

    def _with_announcement(self, spec: CommandSpec) -> CommandSpec:
        """A router's row for this command. Of BACKUP, it answers only ANNOUNCE."""

        def announce(session: Session, _args: list[bytes]) -> Reply:
            self.proxy.loading.note_restore(session, is_running=True)
            session.may_idle = True
            return OK

        if spec.name == "backup|announce":
            return replace(spec, handler=announce)
        return replace(spec, subcommands=tuple(map(self._with_announcement, spec.subcommands)))

    clock_us = staticmethod(unix_us)

    def stop(self, *, now: bool = False) -> None:
        """Ends `run`, after the clients have got their replies or `now`."""
        self._stop.set()
        if now:
            self._draining.cancel()

    @property
    def stops_in_ms(self) -> int | None:
        """The longest time that the drain may still take; None before it."""
        if self._stop_deadline_s is None:
            return None
        return max(0, int((self._stop_deadline_s - trio.current_time()) * 1000))

    def announce_stop(self, serves_s: float) -> None:
        """For `before_drain`: the router is no longer ready, but the drain begins only after this time."""
        self._stop_deadline_s = trio.current_time() + serves_s + self.config.integer("shutdown-timeout")

    def abort_stop(self) -> bool:
        return False

    def _check_proxy_mode(self) -> None:
        if self.config.text("router-mode") == "proxy" and (
            text := conflict_of(self.config, "router-mode proxy")
        ):
            raise ValueError(text)

    # ----------------------------------------------------------------------- the section `cluster` of INFO

    def _shard_fields(self) -> list[tuple[str, object]]:
        topology = shown_topology(self.service)
        keep_until_changed(self.config)
        assigned_count = topology.slots_assigned()
        return [
            ("grapevine_kind", "router"),
            ("cluster_shards", len(topology.shards)),
            ("cluster_slots_assigned", assigned_count),
            ("cluster_slots_unassigned", SLOT_COUNT - assigned_count),
            ("cluster_topology_version", topology.version),
            ("grapevine_console_port", self.config.integer("http-port")),
        ]

    def _login_fields(self) -> list[tuple[str, object]]:
        return [] if self.users.cluster is None else self.users.cluster.info_fields()

    def _port_fields(self) -> list[tuple[str, object]]:
        config, siblings = self.config, self._siblings
        keep_until_changed(config)
        return [
            *self._sentinel_peers.info_fields(),
            ("grapevine_proxy_port", config.integer(PROXY_PORT)),
            *self._local_port.info_fields(),
            *(() if siblings is None else live_fields(_sibling_fields, siblings, config)),
            *_option_fields(config),
        ]

    # ---------------------------------------------------------------------------------------- running

    async def run(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Serves until `stop`; reports the client port once everything is bound and ready.

        Raises:
            StartError: an address or port cannot be bound.
            OSError: the bus port cannot be bound.
            StateError: the state file cannot be written.
        """
        report_clients_of(self.pump)
        self.settings.apply()
        memcached = MemcachedListeners(self.config, self.pump, self.ports)

        with ExitStack() as stack:
            stack.callback(self._tags.close)
            stack.enter_context(self.ports.bound())
            stack.enter_context(memcached.bound())
            self.ports.protocol = ProxyPort(self.proxy) if self._is_proxy else self._redirecting
            beside = self._bind_proxy_ports(stack)

            async with trio.open_nursery() as nursery:
                # Join the cluster, and learn its users.
                cluster_users = ClusterUsers(self.users, self.service, searches=self.searches)
                await nursery.start(stop_on_signals, lambda _name, hurry: self.stop(now=hurry))
                await nursery.start(serve_pages, self, await self._console(nursery))
                await nursery.start(reload_on_hangup, self.config, self.service)
                await nursery.start(self.service.run)
                await nursery.start(self.cluster.run)
                nursery.start_soon(cluster_users.run)
                await nursery.start(self.settings.run)
                self.joined.set()
                await cluster_users.wait_confirmed()

                # Start all that clients need.
                await nursery.start(self.proxy.run)
                self._install_routes()
                nursery.start_soon(self._watch_topology)
                await nursery.start(self.memory.run)
                nursery.start_soon(self._tick)
                nursery.start_soon(watch_tls_files, self.config)
                nursery.start_soon(self._certificates.run)
                await nursery.start(self.endpoints.run)
                if self.config.integer("sentinel-port"):
                    sentinel = Sentinel(
                        self.cluster,
                        self.config,
                        self.endpoints.watch,
                        self.users,
                        self.ports,
                        self._sentinel_peers,
                    )
                    self.audit.watch(sentinel.engine, self._find_user)
                    await nursery.start(sentinel.run)
                await nursery.start(drive_pump, self.pump, None)
                if self._siblings is not None:
                    await self._meet_siblings(self._siblings, nursery, stack)

                # Let them in.
                self.ports.open()
                for listener, protocol in beside:
                    self.ports.open_beside(self.pump, listener, protocol)
                local_protocol = (
                    self.ports.protocol if self._is_proxy else ProxyPort(self.proxy, isolated=True)
                )
                await nursery.start(self._local_port.run, local_protocol, stack, self._stop)
                if memcached.wanted:
                    memcached.open(MemcachedProxyPort(self, self.proxy, self._memcached_stats))
                nursery.start_soon(self._watch_ports)
                nursery.start_soon(self._own_host.run)
                KEPT.discard()
                KEPT.deposit()
                log.info("ready: port %d, process %d", self.ports.port, os.getpid())
                task_status.started(self.ports.port)
                report_ready(self.config)

                await self._stop.wait()
                report_stopping(self.config)
                with self._draining:
                    await self.before_drain()
                    await self._depart()
                    if await self._whole_server.outlast_nodes():
                        await Drain(self.pump, self.endpoints).run(REFUSAL_S)

                self.ports.close()
                memcached.close()
                self.endpoints.close_relayed()
                self.pump.close_all()
                nursery.cancel_scope.cancel("stopped")

    async def _meet_siblings(self, siblings: SiblingLinks, nursery: trio.Nursery, stack: ExitStack) -> None:
        """Opens the router's own port, and returns when the siblings know it. Raises StartError."""
        nursery.start_soon(SiblingLimits(self, siblings).run)
        for listener in stack.enter_context(listening(self.config, OWN_PORT, bind=member_bind(self.config))):
            self.ports.open_beside(
                self.pump, listener, self._redirecting, secure=is_own_port_secure(self.config)
            )
        await nursery.start(siblings.run)

    async def _depart(self) -> None:
        """Drains the clients and meanwhile hands the vote over, both within `shutdown-timeout`."""
        timeout_s = self.config.integer("shutdown-timeout")
        self._stop_deadline_s = trio.current_time() + timeout_s
        has_left = False
        ends_cluster = stops_with_cluster(self.service.state_directory)
        if not ends_cluster:
            self.service.set_stopping(True)
            if self._siblings is not None and await self._siblings.hand_over():
                await SHARED.leave()
                has_left = True
        KEPT.deposit()
        for listener in KEPT.held():  # their clients wait for the next router; the drain would refuse them
            self.pump.unlisten(listener.fileno())

        drain = Drain(self.pump, self.endpoints, SLOW_READER_S if ends_cluster else math.inf)
        waited_s = await drain.relay_newcomers(timeout_s) if has_left else 0.0
        await drain.run(max(timeout_s - waited_s, 0.0))
        with trio.move_on_at(self._stop_deadline_s):
            while not self.service.may_stop:  # noqa: ASYNC110 - the core has no event for this
                await trio.sleep(STEP_S)
            await self.after_drain()

    def _bind_proxy_ports(self, stack: ExitStack) -> list[tuple[socket.socket, ProxyPort]]:
        """The proxy's listeners beside the main port. `stack` closes them. Raises StartError."""
        protocols = {PROXY_PORT: ProxyPort(self.proxy, isolated=True)}
        if self._is_proxy:
            protocols["router-reader-port"] = ProxyPort(self.proxy, reads=True)
        return [
            (listener, protocol)
            for name, protocol in protocols.items()
            if self.config.integer(name)
            for listener in stack.enter_context(listening(self.config, name))
        ]

    async def _console(self, nursery: trio.Nursery) -> dict[str, Page]:
        """Starts the console and returns its pages, if `http-port` is set."""
        if self._start_console is None or not self.config.integer("http-port"):
            return {}
        host = {"0.0.0.0": "127.0.0.1", "::": "::1"}
        port = self.config.integer("port" if present_tls() is None else "tls-port")
        bound = addresses_to_bind(self.config) if self._is_proxy else addresses_for_members(self.config)
        seeds = [Address(host.get(address, address), port) for address in bound]

        def admits() -> bool:
            """A browser must not get in by the router's certificate."""
            config = self.config
            needs_certificate = config.text("tls-auth-clients") == "yes"
            ours_logs_in = present_tls() is not None and config.text("tls-auth-clients-user") != "off"
            return not (config.integer("tls-port") and (needs_certificate or ours_logs_in))

        hostnames = [self.config.text("cluster-announce-hostname")]
        return await self._start_console(
            nursery,
            seeds,
            hostnames,
            admits,
            lambda: self.users.member_login,
            self.users.has_password,
            self.audit,
        )

    def _prefer_endpoint(self, preferred: str) -> None:
        self.cluster.prefer_endpoint(preferred)
        self._install_routes()

    def _install_routes(self) -> int:
        """Installs the newest topology in the engine and the proxy, and returns its version."""
        topology = self.service.client_topology
        redirections_of(topology, self.cluster.preferred_endpoint).install(self.engine)
        self.proxy.apply_topology(topology)
        self.cluster.health.note_dead_primaries()
        return self.service.topology.version

    async def _watch_topology(self) -> None:
        while True:
            await self.service.wait_changed(self._install_routes())

    async def _watch_ports(self) -> None:
        """Until the stop: lets a launcher keep the ports, and turns clients away if cut off or removed."""
        health = self.cluster.health
        alarm = Alarm()
        looks = 0
        while not self._stop.is_set():
            now_ms = boottime_ms()
            is_starting = now_ms - self.started_ms < health.node_timeout_ms
            serves_reads = self.config.flag("cluster-allow-reads-when-down")
            is_cut_off = health.is_cut_off and not (
                is_starting or serves_reads or self.proxy.outages.are_all_stalled
            )
            looks = looks + 1 if is_cut_off else 0
            backlog = self.config.integer("tcp-backlog") or BACKLOG
            KEPT.deposit()
            has_no_cluster = health.is_removed and not health.only_redirects
            self._cut_off.review(is_cut_off=looks >= CUT_OFF_LOOKS or has_no_cluster, backlog=backlog)
            await alarm.sleep(next_beat_ms(now_ms, IDLE_BEAT_MS) - now_ms)

    async def _tick(self) -> None:
        """Periodically closes idle clients, samples the counters for INFO's rates, and frees memory."""
        alarm = Alarm()
        while True:
            now_ms = boottime_ms()
            await alarm.sleep(next_beat_ms(now_ms, IDLE_BEAT_MS) - now_ms)
            self.pump.tick()
            self.cluster.health.prolong_patience()
            self._redirected.review()
            self.meter.sample(self.engine.monotonic_now_ms)
            self.meter.add_turns(*self.pump.take_turns())
            self.meter.add_sleeps(*self.pump.take_sleeps())
            while self.engine.keyspace.free_some(FREED_PER_STEP):  # the blocks of large arguments
                await trio.lowlevel.checkpoint()


def build_parser() -> argparse.ArgumentParser:
    parser = ServerParser(
        prog="grapevine router",
        description="Runs a router, which redirects or proxies clients to the nodes of a cluster and votes in"
        " failovers. It holds no data.",
        epilog=EPILOG,
    )

    parser.add_argument("--port", type=int, metavar="P", help="client port (default: 6379)")
    parser.add_argument(
        "--join", metavar="HOST:PORT[@BUS],...",
        help="client addresses of members of the cluster; needed at the first start only",
    )  # fmt: skip
    parser.add_argument(
        "--dir", metavar="DIR", help="directory for the router's state file (default: the current one)"
    )
    parser.add_argument(
        "--standby", action="store_true",
        help="if another process has that directory, load, and take its place when it stops",
    )  # fmt: skip
    parser.add_argument("--bind", metavar="A", help="address to listen on (default: 127.0.0.1)")
    parser.add_argument("--config", type=Path, metavar="FILE", help="configuration file; options override it")
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="set a parameter (docs/reference/parameters.md); repeatable",
    )
    return parser


def make_router(
    options: argparse.Namespace, start_console: StartConsole | None = None, console_module: str = ""
) -> Router:
    """Creates a router from the command line, and locks its directory.

    Args:
        console_module: the one that `start_console` imports.
    Raises:
        ConfigError: an option or parameter that cannot be used.
        StateError: the directory or the state file cannot be used.
    """
    if options.port is not None and not 0 < options.port <= PORT_MAX:
        raise ConfigError(f"--port {options.port}: choose 1 to {PORT_MAX}")

    flags = {name: getattr(options, name) for name in ("port", "bind", "dir", "join")}
    settings = [f"{name}={value}" for name, value in flags.items() if value is not None]
    settings += ["cluster-enabled=yes", *options.set]
    config = Config.load(options.config, settings, piped=options.piped, directives=options.directives)
    config.refuse_retired()
    if not (config.integer("port") or config.integer("tls-port")):
        raise ConfigError(f"port 0: a router needs a port or a tls-port, 1 to {PORT_MAX}")
    set_log_format(config.text("log-format"))  # the service may log before `settled`
    if options.standby:
        _stand_by(config, console_module)

    me = announced(config, "router")
    rng = random.Random(secrets.randbits(64))
    choice = restore_choice(config)
    service = Service(
        gossip_config(config),
        me,
        Path(config.text("dir")),
        rng,
        join=parse_seeds(config.text("join")),
        keyring=gossip_keyring(config),
        encryption=watch_file_keys(config),
    )

    watch_gossip_keys(config, service, choice)
    guard_bus(config, service)
    return Router(config, service, start_console)


def _stand_by(config: Config, console_module: str) -> None:
    """Waits for the directory. Clients wait for all that follows, so the late imports come first."""
    modules = []
    if config.text("gossip-key-file"):
        modules.append("cryptography.hazmat.primitives.ciphers.aead")
    if config.integer("tls-port"):
        modules.append("cryptography.x509")
    if config.integer("http-port"):
        modules += ["node.monitoring.http", "node.monitoring.metrics", console_module]

    for name in filter(None, modules):
        import_module(name)
    await_directory(Path(config.text("dir")))


def main(argv: Sequence[str], start_console: StartConsole | None = None, console_module: str = "") -> int:
    """Runs a router until a signal, and returns the exit status. A user's error is one line on stderr."""
    options = build_parser().parse_args(argv)
    log_to_stderr()
    keep_pages()
    preload()
    try:
        router = make_router(options, start_console, console_module)
    except (ConfigError, StartError, StateError) as error:
        return _fail(error)
    gc.freeze()  # each full collection would scan all imported modules, while the clients wait
    sys.setswitchinterval(THREAD_SLICE_S)
    try:
        if siblings := Siblings.of(router.config):
            KEPT.inherit(siblings.directory, siblings.own_name)
        with settled(router.config):
            run_to_end(router.run, mendable=(StartError, StateError, OSError))
    except (ConfigError, StartError, StateError, OSError) as error:
        return _fail(error)
    return 0


def _fail(error: BaseException) -> int:
    sys.stderr.write(f"grapevine router: {error}\n")
    return 1
