"""The entry point of a node: builds its parts, starts them in order and shuts them down.

    config -> file locks -> engine, commands -> sockets bound -> pump, replication -> data loaded
           -> cluster -> ready

Parameters come in the same order as at a router: the file, the stored choice of gossip keys, the cluster's
settings.

Everything runs in one nursery of `Node.run`. Shutdown goes in reverse: the node hands its shard to a replica
and lets replicas catch up, each with a deadline. It then saves the data, if required, and closes connections.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import logging
import math
import os
import random
import secrets
import ssl
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

import trio

from client.topology import Address, BadView, parse_address
from foundation.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from gossip.service import Service
from gossip.state import StateError
from node.acl.cluster_users import ClusterUsers
from node.acl.users import Users
from node.apply_config import users_of, watch_config, watch_forecast, watch_renames
from node.backups.backup_commands import BackupCommands
from node.backups.cluster_state import ClusterState
from node.backups.manager import Backups
from node.backups.saved_layout import translation_into
from node.backups.scheduler import Scheduler
from node.cluster.announcement import announced, is_loopback, parse_seeds, watch_announcement
from node.cluster.gossip_config import gossip_config
from node.cluster.gossip_keys import (
    gossip_keyring,
    reload_on_hangup,
    restore_choice,
    share_gossip_keys,
    watch_gossip_keys,
)
from node.cluster.hot_keys import HotKeyNews
from node.cluster.member_node import ClusterNode
from node.cluster.messages import RELAY, MessageLinks
from node.cluster.namespace_voters import NamespaceVoters
from node.cluster.own_host import OwnHost
from node.cluster.settings import ClusterSettings
from node.cluster.tags import ConnectedPeers, NodeTags
from node.commands import all_commands
from node.commands.cluster import in_a_group
from node.commands.search_shard import SEARCH_SHARD
from node.commands.tags import INVALIDATED
from node.config.command_line import EPILOG, ServerParser
from node.config.config import Config, ConfigError, StartError
from node.config.parameters import LOG_LEVELS
from node.config.redis_conf import EFFECTIVE_PARAMETERS
from node.config.redis_defaults import DEFAULTS, differing_defaults
from node.config.service_parameters import UNIX_SOCKETS
from node.config.system_call_filter import is_permitted
from node.context import InfoSection, leads_stream
from node.databases import MemberDatabases, stored_count
from node.engine.files.log_writer import LogWriter
from node.engine.memory.alloc import keep_pages
from node.engine.memory.checkpoints import Job, stop_halted, when_open
from node.engine.reports.info_sections import Sources, unix_us
from node.engine.reports.kept import Part
from node.engine.requests.pubsub import close_with_handover
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from node.engine.scripts.scripts import scripts_in
from node.engine.sockets.fatal_signals import report_clients_of
from node.engine.sockets.pump import Pump, boottime_ms
from node.engine_factory import assemble_engine, observe
from node.event_loop import drive_pump
from node.follow.manager import FollowManager
from node.follow.sockets import SourceSockets
from node.halting import STOP_AFTER_MS, despite_halts, hold_during_halts, run_as_request
from node.kinds.clearing import KindChanges
from node.lifecycle.clock_jumps import ClockJumps
from node.lifecycle.crash_report import crash_fields
from node.lifecycle.daemon import log_to_stderr, settled
from node.lifecycle.graceful_shutdown import Departure
from node.lifecycle.housekeeping import Housekeeping
from node.lifecycle.preload import preload
from node.lifecycle.restore_mark import withhold_while_marked
from node.lifecycle.signals import run_to_end, stop_on_signals
from node.lifecycle.stop_mark import stops_with_cluster
from node.lifecycle.supervisor import report_ready, report_stopping
from node.memcached.listener import MemcachedPort
from node.memory.compression import watch_compression
from node.memory.keeper import MemoryKeeper
from node.monitoring.http_port import serve_pages
from node.namespaces.manager import NamespaceManager
from node.network.background_jobs import BackgroundJobs
from node.network.certificate_expiry import CertificateExpiry
from node.network.client_networks import guard_bus
from node.network.client_ports import ClientPorts
from node.network.endpoints import member_address
from node.network.listeners import addresses_for_members, member_bind
from node.network.member_tls import MemberTls, watch_tls_files
from node.persistence.after_drop_in import check_after_drop_in
from node.persistence.file_keys import watch_file_keys
from node.persistence.manager import Persistence
from node.persistence.redis_files import RedisFiles
from node.persistence.sealed_files import SealedFiles
from node.recorders.audit_log import AuditLog
from node.replication import quota, report
from node.replication.manager import ReplicationManager
from node.replication.replica_of import ReplicaOf
from node.replication.spool import Spool
from node.replication.wire import Sockets
from node.search_hooks import LazyIndexes, stemmer_fields, used_service
from node.snapshots.saved_indexes import SavedIndexes
from node.tiering.manager import Tiering
from node.version import GRAPEVINE_VERSION, REDIS_VERSION
from node.write_refusals import Reason, WriteRefusals

IDLE_COMMANDS: Final = 5  # per beat; replicas' acknowledgements and a primary's pings do not count as load
AFTER_CLIENTS: Final = 0  # the next step of a beat is due when the waiting clients are served
EXIT_WRITES_LOST: Final = 3
EARLY_SAVE_S: Final = 2  # a longer wait for a replica saves meanwhile, because a supervisor may kill us
ABANDON_MS: Final = 1500  # longer than STOP_AFTER_MS, so that a script that can be stopped ends in order
log = logging.getLogger("grapevine.node")


class Node:
    """One cache process, stand-alone or a member of a cluster. Implements node.context.NodeContext."""

    def __init__(self, config: Config, seeds: str = "", replica_of: str = "") -> None:
        """
        Args:
            config: complete and checked.
            seeds: members to join, as `parse_seeds` reads them; empty: those of the parameter `join`.
            replica_of: a shard's id (cluster mode), or `host:port` of a primary; empty: not a replica.

        Raises:
            StartError: seeds or replica_of is malformed.
        """
        self.config = config
        self._gossip_keys = restore_choice(config) if config.is_member else None
        self._seeds = seeds or config.text("join")
        self._replica_of = replica_of

        self.started_ms = boottime_ms()
        self.run_id = secrets.token_hex(20)
        clustered = config.flag("cluster-enabled")
        table = list(all_commands())
        if config.flag("replication-group"):
            table = [in_a_group(spec) for spec in table]
        if clustered:
            table += [RELAY, INVALIDATED, SEARCH_SHARD]
        self.engine = assemble_engine(
            self,
            table,
            cluster=clustered,
            databases=config.integer("databases"),
            cluster_databases=stored_count(config),
            hash_key=secrets.token_bytes(16),
            clock_ms=time.time_ns() // 1_000_000,
        )
        self.pump = Pump(self.engine, max_clients=config.integer("maxclients"))
        self.pump.on_close = self._on_close

        self._certificates = CertificateExpiry(config)
        self.member_tls = MemberTls(config)
        self._wire = Sockets(self.pump, lambda: self.member_tls.replication)
        self.jobs = BackgroundJobs()
        self._file_keys = watch_file_keys(config)
        self.files = SealedFiles(self._file_keys)
        self._spool = Spool(config, self.jobs, self.files, trio.to_thread.run_sync, boottime_ms)
        self.replication = ReplicationManager(
            self.engine, self.pump, self._wire, self._spool, config, random.Random(secrets.randbits(64))
        )
        self.replication.feeder.spool = self._spool

        self._refusals = WriteRefusals(self.engine)
        self.tiering = Tiering(config, self.pump, self.replication, self._file_keys)
        self.replication.feeder.expects_stop = lambda: stops_with_cluster(Path(config.text("dir")))
        may_bind = is_permitted("sched_setaffinity")
        self.persistence = Persistence(
            self.engine,
            self.pump,
            self.replication,
            config,
            self.jobs,
            self._refusals,
            files=self.files,
            blocking=trio.to_thread.run_sync,
            make_writer=lambda: LogWriter(self.pump.wake_fd, may_bind=may_bind),
            attach=lambda writer: setattr(self.pump, "log", writer),
        )

        if not clustered and not config.converts_log:
            self.persistence.stored.translate = partial(translation_into, None)

        self.backups = Backups(
            self.engine,
            self.pump,
            self.replication,
            config,
            lambda: self.cluster,
            BackupCommands(config, self.jobs, self.files, trio.to_thread.run_sync),
            state=lambda: ClusterState.of(self.users, self.settings),
        )
        self._close_listeners: list[Callable[[Session], None]] = [
            self.replication.on_close,
            self.backups.on_close,
        ]

        self.active_expiry = True
        self.meter, self.slow_commands = observe(self.pump, config, self.clock_us, self.started_ms)
        self._close_listeners.append(self.meter.closed_clients.on_close)
        self.audit = AuditLog(self.clock_us)
        self.audit.watch(self.engine, self._find_user)

        self.housekeeping = Housekeeping(
            self.engine,
            now_ms=self.started_ms,
            work_us=lambda: time.thread_time_ns() // 1_000,
            clock_us=lambda: time.monotonic_ns() // 1_000,
            expiring=lambda: self.active_expiry and not self.replication.copy.is_loading,
            on_cycle=self.slow_commands.on_cycle,
        )
        self._housekeeping_due = trio.Event()
        self._slow_beat_ms = 0

        self.memory = MemoryKeeper(config, self.pump, self.replication, self._shard_replica_count)
        self._scheduler = Scheduler(
            config,
            self._own_address,
            lambda: self.cluster,
            lambda: self.is_replica,
            room_for=self.memory.room_for,
        )
        self._clock = ClockJumps(
            self.pump, self._primary_address, self._node_addresses, lambda: self.users.member_login
        )

        self.info_sources: Sources | None = None
        self.info_sections: dict[str, InfoSection] = {
            "memory": Part(self.memory.info_fields),
            "tiering": Part(self.tiering.info_fields),
            "server": Part(
                self._certificates.info_fields,
                crash_fields,
                self._clock.info_fields,
                partial(stemmer_fields, self.engine),
                *(() if config.is_member else [self._refusals.info_fields]),
            ),
            "replication": Part(partial(report.info_fields, self.replication, boottime_ms)),
            "syncs": Part(partial(report.sync_fields, self.replication)),
            "replicacalls": lambda: self.replication.replica_calls.fields,
            "persistence": Part(self.persistence.info_fields, self._scheduler.info_fields),
        }

        self.service: Service | None = None
        self.cluster: ClusterNode | None = None
        self.settings: ClusterSettings | None = None
        self.kinds: KindChanges | None = None
        self.follow: FollowManager | None = None
        self._peers = ConnectedPeers(config)
        self.joined = trio.Event()  # set once `cluster` works
        self.loaded = trio.Event()  # set once the data on disk is in memory
        self.searches = False  # the node discovers its cluster itself, as a pod does; set before `run`

        self._stop = trio.Event()
        self._stop_asked_ms = 0
        self.exit_status = 0
        self._drain_scope = trio.CancelScope()  # limits the wait for replicas at shutdown
        self._waits_to_stop = False  # inside `_drain_scope`, and not aborted
        self._leaving = trio.CancelScope()
        self.before_end: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        """Awaited after a stop request, while the process still serves normally."""
        self.before_last_save: Callable[[], Awaitable[None]] | None = None
        """Awaited when the shutdown has made its last handover, and can no longer be aborted."""
        self._loading = trio.CancelScope()

        watch_config(config, self.engine, self.pump, self._member_hosts)
        watch_forecast(config, self.engine)
        watch_compression(config, self.engine)
        config.watch(["min-replicas-to-write", "min-replicas-max-lag"], self._count_replicas)
        config.require(["write-durability", "appendonly"], self._check_durability)
        config.require(["snapshot-retention-limit"], self._check_tcp_port)
        config.before_rewrite(self._check_log_in_file)

        self._databases = MemberDatabases(config, self.engine)
        self.namespaces = NamespaceManager(config, self.pump, self.jobs, lambda: leads_stream(self.engine))
        self.indexes: SavedIndexes = LazyIndexes(self.engine)
        self.users: Users = users_of(self)
        watch_renames(config, self.engine)
        self.ports = ClientPorts(config, self.pump, member_bind(config))
        self.memcached = MemcachedPort(self, self.ports)
        self._close_listeners.append(self.memcached.on_close)

    # ----------------------------------------------------------------------------------- for commands

    def stop(self, *, now: bool = False) -> None:
        """Begins the orderly shutdown. `now` skips or ends all waiting for other members."""
        if now:
            self._leaving.cancel("told to end now")
            self._drain_scope.cancel("told to end now")
        self._loading.cancel("told to end")
        if not self._stop.is_set():
            self._stop_asked_ms = boottime_ms()
        self._stop.set()

    @property
    def stops_in_ms(self) -> int | None:
        """The longest time that the shutdown still waits for replicas; None unless it waits."""
        if not self._waits_to_stop:
            return None
        return max(0, int((self._drain_scope.deadline - trio.current_time()) * 1000))

    def abort_stop(self) -> bool:
        """SHUTDOWN ABORT. Returns False unless the shutdown still waits for replicas."""
        if not self._waits_to_stop or self._drain_scope.cancel_called or not self.loaded.is_set():
            return False

        log.warning("the shutdown is aborted")
        self._waits_to_stop = False
        self._drain_scope.cancel("aborted")
        # At once, so that a SHUTDOWN in the same turn begins anew.
        self.persistence.stay()
        self._stay()
        return True

    def _stay(self) -> None:
        """Serves on after a shutdown that has failed or was aborted. The next one takes every step again."""
        self._stop = trio.Event()
        self._leaving = trio.CancelScope()
        self._drain_scope = trio.CancelScope()

        self.engine.unpause("shutdown")  # that of a Departure, which outlasts its run
        self.replication.stay()
        if self.service is not None:
            self.service.set_stopping(False)

    def stop_at_signal(self, name: str, hurry: bool) -> None:
        """Stops with the options in `shutdown-on-sigterm` or `shutdown-on-sigint`.

        As in Redis, only a second SIGINT gives the last save up. A tool that runs again repeats its SIGTERM.
        """
        hurry = hurry and self._stop.is_set()  # a shutdown that was refused or aborted does not count
        parameter = f"shutdown-on-{name.lower()}"
        options = self.config.text(parameter).split()
        if "safe" in options and "force" not in options and not self.is_replica and self.engine.own_slots():
            log.warning("not stopping: %s is safe, and this primary has slots. Fail over first", parameter)
            return

        if {"save", "nosave", "force"}.intersection(options):
            save = None  # as the `save` rules say
            if "save" in options or "nosave" in options:
                save = "save" in options
            self.persistence.end(None, save, force="force" in options)
        if hurry and name == "SIGINT":
            self.persistence.give_up()
        self.stop(now=hurry or ("now" in options and "failover" not in options))

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    def _find_user(self, name: str) -> object | None:
        return self.users.engine_user(name)

    clock_us = staticmethod(unix_us)

    def _on_close(self, session: Session) -> None:
        for listener in self._close_listeners:
            listener(session)

    def _check_durability(self) -> None:
        wanted = self.config.text("write-durability")
        if wanted != "async" and not self.config.is_member:
            raise ValueError(
                f"write-durability '{wanted}' needs a cluster: its voters decide which replicas must"
                " acknowledge. On a stand-alone server use appendfsync always"
            )
        if wanted == "fsync" and not self.config.flag("appendonly"):
            raise ValueError("write-durability fsync needs appendonly yes: it relies on the log of each copy")

    def _check_log_in_file(self) -> None:
        """A start checks the file before it applies the cluster's settings."""
        own = self.config.without_setting
        if own("write-durability") == "fsync" and not own("appendonly"):
            raise ConfigError(
                "no node would start with write-durability fsync and appendonly no in its file: first run"
                " CONFIG SET appendonly yes, or set another write-durability"
            )

    def _check_tcp_port(self) -> None:
        config = self.config
        if config.integer("port") or config.integer("tls-port") or not any(map(config.text, UNIX_SOCKETS)):
            return
        if self.config.is_member:
            raise ValueError("port 0: a member of a cluster needs a port or a tls-port for the other members")
        if config.integer("snapshot-retention-limit"):
            raise ValueError("port 0: automatic backups (snapshot-retention-limit) need a port or a tls-port")

    def _member_hosts(self) -> set[str]:
        if self.service is None:
            return set()
        return {each.host for each in self.service.topology.members.values()}

    def _primary_address(self) -> tuple[Address, ssl.SSLContext | None] | None:
        target = self.replication.target
        return None if target is None else (Address(target.host, target.port), self.member_tls.to_primary)

    def _node_addresses(self) -> list[Address]:
        """Of the cluster's other live nodes."""
        if self.cluster is None:
            return []
        others = (each for each in self.cluster.topology.members.values() if each.id != self.cluster.id)
        return [member_address(each) for each in others if each.kind != "router" and each.usable]

    def _count_replicas(self) -> None:
        """Runs on every beat, so min-replicas-to-write takes effect up to 1 / hz seconds late."""
        refusal = quota.refusal(
            self.replication.feeder.source.attached(),
            self.config.integer("min-replicas-to-write"),
            self.config.integer("min-replicas-max-lag"),
            boottime_ms(),
        )
        self._refusals.note(Reason.REPLICAS, refusal)

    # ---------------------------------------------------------------------------------------- running

    async def run(self, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED) -> None:
        """Serves until `stop`; reports the client port once everything is bound and ready.

        Raises:
            StartError: an address or port cannot be bound.
        """
        hold_during_halts()
        async with contextlib.AsyncExitStack() as stack:
            stack.enter_context(self.persistence.locks.held())
            await stack.enter_async_context(self.tiering.opened())
            stack.callback(self._peers.close)
            stack.callback(lambda: self.engine.search and self.engine.search.close())
            stack.enter_context(self.ports.bound())
            stack.enter_context(self.memcached.bound())
            self.replication.port = port = self.ports.port

            nursery = await stack.enter_async_context(trio.open_nursery())
            await self._start_tasks(nursery)
            await self._take_role(nursery, port)

            self.ports.open()
            self.memcached.open()
            nursery.start_soon(self._scheduler.run)
            task_status.started(port)

            while True:
                await self._stop.wait()
                with self._leaving:
                    await self.before_end()
                if await self._shut_down():
                    break
            nursery.cancel_scope.cancel()

    async def _start_tasks(self, nursery: trio.Nursery) -> None:
        """Starts what every node runs, whatever its role."""
        self.replication.data.begin_loading()  # before /readyz can be asked
        await nursery.start(withhold_while_marked, Path(self.config.text("dir")), self.engine)
        await nursery.start(despite_halts, serve_pages, self)
        on_halt = partial(self._during_halt, nursery)
        await nursery.start(despite_halts, drive_pump, self.pump, on_halt, self._beat())
        await nursery.start(self.memory.run)

        nursery.start_soon(self._clock.run)
        nursery.start_soon(self._do_housekeeping)
        nursery.start_soon(watch_tls_files, self.config)
        nursery.start_soon(self._certificates.run)

        nursery.start_soon(self._wire.run, self.replication.replicator)
        await nursery.start(self.replication.run)
        await nursery.start(self.jobs.run)
        nursery.start_soon(self.backups.run)

    async def _take_role(self, nursery: trio.Nursery, port: int) -> None:
        """Loads the data, and becomes a member of a cluster, a replica or a primary."""
        # Create the service first: it locks the directory.
        service = self._make_service(port) if self.config.is_member else None
        if service is not None:
            self._apply_saved_settings(service)
        else:
            check_after_drop_in(RedisFiles.of(self.config), self.files)
            self.namespaces.read_file()

        self._spool.remove_leftovers()
        log_is_switched = self.settings is not None and self.settings.applied.decides("appendonly")
        log_is_switched |= self.config.flag("router-hide-cluster")  # by an edit of a drop-in's redis.conf
        found = await self.persistence.stored.find(log_is_switched=log_is_switched)

        replica_of = None
        if service is not None:  # a member votes while it loads its data
            await self._join_cluster(nursery, port, service)
        else:
            option = _address(self._replica_of, "--replica-of") if self._replica_of else None
            replica_of = ReplicaOf(self.config, self.replication, option)

        with self._loading:
            await self._load(found)
            self.loaded.set()
        if self.settings is not None:  # newer ones wait for the end of the loading
            await nursery.start(self.settings.run)

        if replica_of is None:  # the cluster decides
            return
        if replica_of.primary is not None:
            self.replication.replicate(*replica_of.primary)
        elif not self.replication.copy.is_leading:
            self.replication.become_primary()

    def _apply_saved_settings(self, service: Service) -> None:
        """They decide which files hold the data."""
        self.settings = ClusterSettings(
            self.config, service, lambda: self.users.member_login, self._databases
        )
        self.settings.applied.on_namespaces = self.namespaces.take_decision

        siblings = self.users.siblings
        if siblings is not None and self.config.flag("router-hide-cluster"):
            self.persistence.stored.keeps_snapshot = bool(self.config.text("save"))
            self.settings.applied.has_ended = siblings.ended_settings().covers

        with self.persistence.before_loading():
            self.settings.apply()

    def _during_halt(self, nursery: trio.Nursery) -> None:
        """Keeps the lease while a long request is halted, and ends one that prevents a shutdown."""
        if self.cluster is not None:
            self.cluster.shard_role.serving.during_halt()
        when_open(self._after_halt)

        if not self._stop.is_set() or nursery.cancel_scope.cancel_called:
            return
        stop_halted(b"TRYAGAIN the request was stopped: the node shuts down", STOP_AFTER_MS)

        if scripts_in(self.engine).running is None or self.persistence.must_save:
            return

        timeout_ms = 0 if self.persistence.discards else 1000 * self.config.integer("shutdown-timeout")
        since_ms = max(self._stop_asked_ms, self.engine.monotonic_now_ms)  # the engine has the script's start
        if boottime_ms() - since_ms >= timeout_ms + ABANDON_MS:
            # Half a script must reach neither the disk nor a client, so the orderly steps are skipped.
            log.warning("a script does not end: the node stops without it, and none of its writes are kept")
            report_stopping(self.config)
            nursery.cancel_scope.cancel()

    def _after_halt(self) -> None:
        self.replication.excuse(self.engine.last_halt_ms)

    def _shard_replica_count(self) -> int:
        shard_id = self.replication.shard_id
        if self.cluster is None or not shard_id:
            return 0
        return len(self.cluster.service.topology.replicas_of(shard_id))

    def _own_address(self) -> Address:
        host = max(addresses_for_members(self.config), key=is_loopback)  # protected mode admits that one
        return Address({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), self.replication.port)

    async def _load(self, found: bool) -> None:
        """Loads the data from disk and starts persistence. Meanwhile, clients get LOADING."""
        if found:
            self.ports.open()
        await self.persistence.load(
            keep_expired=self.config.is_member or bool(self.config.text("replicaof")),
            room_bytes=self.memory.room_for_loading,
        )
        self.engine.evictor.accept_excess()
        if found:
            self.ports.close()

        if self.cluster is not None:
            # Those decided since our last run. The task of the settings comes later, and reports an error.
            with contextlib.suppress(ValueError):
                self.namespaces.take_decision(self.cluster.topology.settings.namespaces)
            self.cluster.shard_role.loaded()

    def _make_service(self, port: int) -> Service:
        """Creates the service for gossip and voting, which locks the directory."""
        config = self.config
        me = announced(config, "node", port)
        seeds = parse_seeds(self._seeds)
        rng = random.Random(secrets.randbits(64))
        service = Service(
            gossip_config(config),
            me,
            Path(config.text("dir")),
            rng,
            join=seeds,
            keyring=gossip_keyring(config),
            encryption=self._file_keys,
        )

        assert self._gossip_keys is not None
        watch_gossip_keys(config, service, self._gossip_keys)
        share_gossip_keys(config, service, self.users)
        guard_bus(config, service)
        return service

    async def _join_cluster(self, nursery: trio.Nursery, port: int, service: Service) -> None:
        """Becomes a member: starts gossip and voting, then the parts that carry out the decisions."""
        config = self.config
        self.service = service
        stored = self.persistence.stored.found
        if stored is not None and stored.shard_id == service.core.meta.shard_id:
            # Set this before gossip starts. Otherwise the other members would conclude that we have no data.
            service.core.update_stored((stored.epoch, stored.offset))

        cluster_users = ClusterUsers(self.users, service, searches=self.searches)
        own_host = OwnHost(config, service)
        await nursery.start(reload_on_hangup, config, service)
        try:
            await nursery.start(despite_halts, service.run)
        except OSError as error:
            raise StartError(str(error)) from error
        nursery.start_soon(cluster_users.run)

        cluster = ClusterNode(
            self.engine,
            self.replication,
            service,
            config,
            random.Random(secrets.randbits(64)),
            self._refusals,
        )
        cluster.tags = tags = NodeTags(cluster, cluster.shard_role, self._peers)
        self.cluster = cluster
        assert self.settings is not None

        self.namespaces.voters = NamespaceVoters(cluster, self.settings)
        self.kinds = KindChanges(self, cluster.shard_role, self.settings)
        nursery.start_soon(self.kinds.run)

        self.follow = follow = FollowManager(
            cluster.shard_role,
            config,
            self._refusals,
            BackgroundJobs(),
            random.Random(secrets.randbits(128)),
            dial=SourceSockets(config).dial,
            peers=self._peers,
            users=cluster_users,
            unix_ms=lambda: self.clock_us() // 1_000,
            work_us=lambda: time.thread_time_ns() // 1_000,
        )
        follow.settings = self.settings

        self._close_listeners.append(cluster.shard_role.migrations.imports.on_close)
        cluster.shard_role.files = self.persistence
        self.replication.data.begin_loading(stored)

        watch_announcement(config, service, port, cluster.prefer_endpoint, own_host.chosen)
        cluster.meeting = own_host.meeting
        nursery.start_soon(own_host.run)

        hot_keys = HotKeyNews(self.engine, self.replication, config, lambda: tags.serves)
        settings = self.settings
        assert settings is not None
        self.info_sections = {
            **self.info_sections,
            "cluster": Part(
                cluster.shard_role.info_fields,
                cluster.gossip_fields,
                hot_keys.info_fields,
                follow.info_fields,
                settings.info_fields,
                cluster_users.info_fields,
            ),
        }

        await nursery.start(follow.jobs.run)
        await nursery.start(cluster.run)
        nursery.start_soon(MessageLinks(self.pump, service, self.config).run)
        nursery.start_soon(hot_keys.run)
        if self._replica_of:
            nursery.start_soon(_enlist, cluster, service, self._replica_of)
        self.joined.set()
        await cluster_users.wait_confirmed()

    async def _shut_down(self) -> bool:
        """Returns False if it is aborted, or the data cannot be saved. The process then keeps running."""
        self._waits_to_stop = True
        self.backups.abandon_restore()
        departure = await self._depart()
        if not self._waits_to_stop:
            return False
        self._waits_to_stop = False

        if self.before_last_save is not None:
            await self.before_last_save()
        if not await self.persistence.finish():
            self._stay()
            return False

        report_stopping(self.config)
        self.ports.close()
        self.memcached.close()
        if self.cluster is not None and not self.cluster.election.leads:
            close_with_handover(self.pump)
        self.pump.close_all()

        if departure.loss:
            log.error("a failover may lose acknowledged writes: %s (shutdown-timeout)", departure.loss)
            self.exit_status = EXIT_WRITES_LOST
        return True

    async def _depart(self) -> Departure:
        """Waits for the replicas, until none has made progress for `shutdown-timeout`."""
        scope = self._drain_scope
        save_at_s = trio.current_time() + EARLY_SAVE_S

        def allow_more_time() -> None:
            nonlocal save_at_s
            scope.deadline = trio.current_time() + self.config.integer("shutdown-timeout")
            if trio.current_time() >= save_at_s and self.persistence.must_save:
                save_at_s = math.inf
                self.persistence.save_soon()

        allow_more_time()
        role = None if self.cluster is None else self.cluster.shard_role
        departure = Departure(self.engine, self.replication, role, allow_more_time)
        with scope:
            await departure.run(keeps_vote=self.replication.feeder.expects_stop())
        return departure

    def _beat(self) -> Iterator[int]:
        """Runs the periodic checks `hz` times a second, and begins the housekeeping. See LongWork."""
        commands = -IDLE_COMMANDS - 1
        while True:
            period_ms = max(1, 1000 // self.config.integer("hz"))
            before = commands
            commands = self.engine.command_count
            is_idle = 0 <= commands - before <= IDLE_COMMANDS and not self.housekeeping.more
            if is_idle:
                period_ms = max(period_ms, self._idle_beat_ms())
            yield next_beat_ms(boottime_ms(), period_ms)

            self.pump.tick()
            self._take_samples()
            yield AFTER_CLIENTS

            self._tick_parts()
            yield AFTER_CLIENTS

            # Mostly no work is left after one step, and the task of the housekeeping can sleep on.
            is_due = self.housekeeping.more or self.housekeeping.rest_ms(boottime_ms())
            if is_due or Job(self.housekeeping.step).result():
                self._housekeeping_due.set()

    def _take_samples(self) -> None:
        self.meter.sample(self.engine.monotonic_now_ms)
        turns = self.pump.take_turns()
        self.meter.add_turns(*turns)
        self.meter.add_step(self.housekeeping.take_longest_us())
        self.meter.add_sleeps(*self.pump.take_sleeps())
        self.slow_commands.on_cycle("turn", turns[2])

    def _tick_parts(self) -> None:
        """Each call finds cold caches, so a part gets one only if it may have work."""
        now_ms = self.engine.monotonic_now_ms
        is_slow_beat = now_ms >= self._slow_beat_ms  # as often as an idle node beats
        if is_slow_beat:
            self._slow_beat_ms = next_beat_ms(now_ms, IDLE_BEAT_MS)
            self._clock.tick()
        if is_slow_beat or self.persistence.needs_each_beat:
            self.persistence.tick()

        self.memcached.tick()
        self.namespaces.tick()
        self.housekeeping.tick()

        if self.config.integer("min-replicas-to-write"):
            self._count_replicas()
        if self.tiering.is_on:
            self.tiering.tick()
            if self.cluster is not None:
                self.cluster.shard_role.fitness.note_disk(failed=bool(self.tiering.problem))
        if search := used_service(self.engine):
            search.tick()

    def _idle_beat_ms(self) -> int:
        """Keys must expire on time, whatever the cluster's timings are."""
        if self.service is None or self.replication.copy.has_keys():
            return IDLE_BEAT_MS
        return self.service.config.idle_beat_ms

    async def _do_housekeeping(self) -> None:
        """After each beat, alternates housekeeping steps and pauses until no work is left."""
        while True:
            await self._housekeeping_due.wait()
            self._housekeeping_due = trio.Event()
            while True:
                rest_ms = self.housekeeping.rest_ms(boottime_ms())
                if rest_ms > 0:
                    await trio.sleep(rest_ms / 1000)
                elif await run_as_request(self.housekeeping.step):
                    await trio.lowlevel.checkpoint()
                else:
                    break


async def _enlist(cluster: ClusterNode, service: Service, wanted: str) -> None:
    """--replica-of: waits for the shard, given by its id or its primary's address, and joins it."""
    topology = service.topology
    while not topology.members[service.id].shard_id:
        shard = topology.shards.get(wanted)
        primary = shard.primary if shard is not None else ""
        if shard is None and ":" in wanted:
            address = _address(wanted, "--replica-of")
            there = (each.id for each in topology.members.values() if (each.host, each.port) == address)
            primary = next(there, "")

        if primary:
            try:
                await cluster.replicate(primary)
            except CommandError as error:
                log.warning("cannot replicate %s yet: %s", wanted, error.text.decode("utf-8", "replace"))
            else:
                return
        topology = await service.wait_changed(topology.version)


def _address(text: str, flag: str) -> Address:
    with contextlib.suppress(BadView):
        if (address := parse_address(text)).host:
            return address
    raise StartError(f"{flag} {text}: write it as host:port")


async def serve(node: Node) -> None:
    """Runs a node until a signal or SHUTDOWN stops it."""
    report_clients_of(node.pump)
    async with trio.open_nursery() as nursery:
        await nursery.start(despite_halts, stop_on_signals, node.stop_at_signal)
        port = await nursery.start(_run_and_cancel, node, nursery.cancel_scope)

        # The objects that exist now live as long as the process, so the collector need not scan them again.
        gc.collect()
        gc.freeze()

        for line in differing_defaults(node.config):
            log.warning("%s", line)
        log.info("ready: port %d, process %d", port, os.getpid())
        if node.config.like_redis:
            log.info("Ready to accept connections")  # test containers and scripts wait for these words
        report_ready(node.config)


async def _run_and_cancel(
    node: Node, scope: trio.CancelScope, *, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
) -> None:
    await node.run(task_status=task_status)
    scope.cancel()


def build_parser() -> argparse.ArgumentParser:
    parser = ServerParser(
        prog="grapevine node",
        description="Runs one cache node. Without --cluster it is a stand-alone server.",
        epilog=EPILOG,
    )
    parser.add_argument(
        "file",
        nargs="?",
        type=Path,
        metavar="FILE",
        help="a redis.conf, with Redis's defaults; - for standard input",
    )
    version = f"Grapevine v={REDIS_VERSION} grapevine={GRAPEVINE_VERSION}"  # scripts look for Redis's `v=`
    parser.add_argument("-v", "--version", action="version", version=version)

    parser.add_argument(
        "--defaults",
        choices=tuple(DEFAULTS),
        help="whose defaults apply (default: redis with FILE, or with --PARAMETER options and none that"
        " redis-server lacks; else grapevine)",
    )
    parser.add_argument(
        "--engine",
        choices=("redis", "memcached"),
        help="memcached: by default, evict any item, save nothing and start empty (default: redis)."
        " The parameter memcached-port opens its port",
    )

    parser.add_argument(
        "--port", type=int, help="client port (default: 6379); the cluster bus uses this port + 10000"
    )
    parser.add_argument("--bind", help="addresses to listen on, separated by spaces (default: 127.0.0.1)")
    parser.add_argument("--dir", help="directory for the node's files (default: the current one)")
    parser.add_argument("--cluster", action="store_true", help="run as a member of a cluster")
    parser.add_argument(
        "--join",
        metavar="HOST:PORT[@BUS],...",
        help="client addresses of cluster members to join",
    )
    parser.add_argument(
        "--replica-of",
        default="",
        metavar="SHARD|HOST:PORT",
        help="replicate this shard, or the primary at this address",
    )

    parser.add_argument(
        "--config", type=Path, metavar="FILE", help="configuration file, in redis.conf format"
    )
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="set a parameter (docs/reference/parameters.md); repeatable, overrides the file",
    )
    parser.add_argument("--converts-log", action="store_true", help=argparse.SUPPRESS)  # see log_source.py
    parser.add_argument(
        "--log-level",
        choices=("debug", "info", "warning", "error"),
        help="lowest severity that is logged (default: info)",
    )
    return parser


def load_config(arguments: argparse.Namespace) -> Config:
    """The configuration of a command line: file first, then flags, then --set.

    Raises:
        ConfigError: the first thing that is wrong, with its parameter and place.
        StartError: flags that contradict each other.
    """
    settings = []
    for name in ("port", "bind", "dir", "join"):
        value = getattr(arguments, name)
        if value is not None:
            settings.append(f"{name}={value}")
    if arguments.log_level:  # `loglevel` has no word for error; its default leaves the level to this option
        settings.append(f"loglevel={arguments.log_level if arguments.log_level in LOG_LEVELS else 'notice'}")
    if arguments.cluster:
        settings.append("cluster-enabled=yes")

    if arguments.file and arguments.config:
        raise StartError(f"{arguments.file} and --config {arguments.config}: name one file, with `include`")

    directives = [["dir", arguments.dir]] if arguments.dir else []
    usual_defaults = "redis" if _is_redis_form(arguments) else "grapevine"
    config = Config.load(
        arguments.file or arguments.config,
        [*settings, *arguments.set],
        piped=arguments.piped,
        directives=[*directives, *arguments.directives],
        defaults=arguments.defaults or usual_defaults,
        is_memcached=arguments.engine == "memcached",
    )

    config.converts_log = arguments.converts_log
    if config.text("join") and not config.is_member:
        needs = "--join needs --cluster" if arguments.join else "join needs cluster-enabled yes"
        raise StartError(f"{needs} or replication-group: only members of a cluster join one")
    return config


def _is_redis_form(arguments: argparse.Namespace) -> bool:
    """Whether the command line was written for redis-server. --port, --bind and --dir fit both forms."""
    if arguments.file or arguments.piped:
        return True

    own_options = ("cluster", "engine", "join", "replica_of", "config", "set", "log_level")
    if any(getattr(arguments, each) for each in own_options):
        return False

    names = {words[0] for words in arguments.directives}
    own_names = {each.name for each in EFFECTIVE_PARAMETERS if each.grapevine_only}
    return bool(names) and names.isdisjoint(own_names)


def main(argv: Sequence[str] | None = None, run: Callable[[Node], Awaitable[None]] = serve) -> int:
    """Runs one node. Returns the exit status: 0 after a requested stop, 1 if it could not start, and
    EXIT_WRITES_LOST if it has stopped with writes that no replica of its shard has confirmed.
    """
    preload()
    gc.freeze()  # the collection in `serve` would otherwise scan every imported module
    arguments = build_parser().parse_args(argv)
    log_to_stderr(arguments.log_level or "info")
    keep_pages()

    try:
        config = load_config(arguments)
        if config.text("logfile") or config.flag("daemonize"):  # the log does not go to the terminal
            for line in differing_defaults(config):
                print(f"grapevine node: {line}", file=sys.stderr)
        with settled(config):
            node = Node(config, replica_of=arguments.replica_of)
            run_to_end(run, node, mendable=(StartError, StateError))
    except (ConfigError, StartError, StateError) as error:
        print(f"grapevine node: {error}", file=sys.stderr)
        return 1
    return node.exit_status
