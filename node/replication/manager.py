"""Coordinates the replication of one node: its primary, its replicas and its history.

This module connects the link to our primary (replicator.py) with our own replicas (feeder.py). They share one
data set (data_set.py) and its backlog. On a stand-alone node REPLICAOF chooses the primary. In a cluster the
shard role does, through the same methods.

    replicate(...)      become or stay a replica: only the primary's stream may write
    stop_replicating()    end the stream at once, but stay a replica (the first step of an election)
    become_primary()    accept writes; the history forks
"""

from __future__ import annotations

import logging
import random
import secrets
import time
from collections.abc import Awaitable, Callable, Collection
from functools import partial
from typing import Final

import trio

from foundation.alarm import Alarm
from node.config.config import Config
from node.config.tls_parameters import asks_members_for_tls
from node.engine.commands.slot_writer import SlotWriter
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.sockets.pump import boottime_ms
from node.replication.actions import Myself, Position, Report, Target
from node.replication.copy_states import WITHOUT_PRIMARY, CopyEvent, CopyState
from node.replication.data_set import DataSet
from node.replication.events import ReplicationListener
from node.replication.failover_command import FOREVER_MS, FailoverCommand
from node.replication.feeder import Feeder
from node.replication.history import History, StreamPosition
from node.replication.link import Link, LinkState
from node.replication.replica_calls import ReplicaCalls
from node.replication.replicator import Replicator, Wire
from node.replication.sessions import Sessions
from node.replication.settings import PARAMETERS, settings_of
from node.replication.spool import Spool
from node.replication.standalone_failover import FailoverEvent, Phase
from node.replication.throttling import Throttling
from node.slot_databases import used_databases
from node.snapshots.paced_snapshot import Paced

log = logging.getLogger("grapevine.replication")

DRAIN_POLL_MS: Final = 1
CATCH_UP_POLL_MS: Final = 5  # compiled code applies the stream, and does not report its progress
EXCUSED_MS_MIN: Final = 100  # timeouts are whole seconds, and must still end behind many shorter requests


class ReplicationManager:
    """The replication of one node.

    Attributes:
        data: our data and its history. `copy` is its state.
        link: the state of the connection to our primary.
        target: our primary, also after `stop_replicating`; None on a primary.
        failover: a stand-alone node's FAILOVER.
        feeder: serves the replicas attached to us.
        throttling: slows down writers for replicas and slot moves that lag.
        replicator: replicates from our primary.
        port: our client port, which our primary shows in INFO.
        member_id, shard_id, epoch: our identity in handshakes with Grapevine nodes, set by `identify`; '' and
            -1 on a stand-alone node.
        ending: this process is shutting down, so it does not connect to a new primary.
        wake: called when `tick` must run earlier than it last returned. The driver sets it.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        wire: Wire,
        spool: Spool,
        config: Config,
        source_of_chance: random.Random,
        *,
        clock_ms: Callable[[], int] = boottime_ms,
        new_id: Callable[[], str] = lambda: secrets.token_hex(20),
        work_us: Callable[[], int] = lambda: time.thread_time_ns() // 1_000,
    ) -> None:
        """
        Args:
            pump: the connections of our replicas.
            wire: the connection to our primary.
            spool: makes the file that may take its snapshot.
            clock_ms: a monotonic clock.
            new_id: returns 40 random characters.
            work_us: returns the processor time of this thread.
        """
        self.settings = settings_of(config)
        self.data = DataSet(engine, config, new_id, lambda why: self.feeder.drop_all(why))  # noqa: PLW0108 (it is set below)
        self.copy = self.data.copy
        self.wake: Callable[[], None] = lambda: None
        self._clock_ms = clock_ms
        self._work_us = work_us
        self.port = config.integer("port")
        self._announced_host = config.text("cluster-announce-ip")
        self.member_id = ""
        self.shard_id = ""
        self.epoch = -1
        self.ending = self._frozen = False
        self._listener = ReplicationListener()
        self.pump = pump
        self.engine = engine
        self._config = config
        self.target: Target | None = None
        self.replica_calls = ReplicaCalls(engine)
        self._failures_logged: Report | None = None
        link = self.link = Link(self.settings, source_of_chance)
        self.replicator = Replicator(engine, wire, spool, link, self.data, self, clock_ms, self._wake)
        self.feeder: Feeder = Feeder(
            engine,
            pump,
            lambda: self.settings,
            lambda: self.history,
            clock_ms,
            self._wake,
            new_id,
            work_us,
            lambda: self.replicator.stream_database,
        )
        self.feeder.is_replica = lambda: not self.copy.is_leading
        self.throttling = Throttling(engine, pump, self.feeder, lambda: self.settings, clock_ms, self._wake)
        self.failover = FailoverCommand(engine, pump, self.feeder, self, clock_ms)
        self.window_bytes_max = 0  # what the memory budget allows; 0: there is none
        for name in PARAMETERS:
            config.on_change(name, self._settings_changed)
        config.on_change("repl-diskless-load", partial(setattr, self.replicator.second_copy, "mode"))
        for name in ("replica-announce-ip", "replica-announce-port"):
            config.after_change(name, lambda: link.announce(self._myself()))

    # --- queries ------------------------------------------------------------------------------------------
    @property
    def is_replica(self) -> bool:
        """Whether this node has a primary, even if the link is down."""
        return self.target is not None

    @property
    def offset(self) -> int:
        """The offset of our data in `history`. On a replica, the offset that has been applied."""
        return self.engine.effects.offset

    @property
    def history(self) -> History:
        return self.data.history

    @property
    def stream_position(self) -> StreamPosition | None:
        """The position of our data; None if no replication stream is kept."""
        effects = self.engine.effects
        if not effects.active:
            return None
        database = max(0, effects.database) if self.copy.is_leading else self.replicator.stream_database
        return StreamPosition(self.history.id, effects.offset, database, self.copy.shard_id, self.copy.epoch)

    @property
    def link_up(self) -> bool:
        """Whether our primary's stream is being applied."""
        return self.link.state is LinkState.ONLINE

    @property
    def in_sync(self) -> bool:
        """Whether our data is complete and, on a replica, has caught up over a link that is up."""
        return self.copy.is_whole and (not self.is_replica or (self.link_up and not self.copy.is_catching_up))

    # --- commands -----------------------------------------------------------------------------------------
    def _myself(self) -> Myself:
        """Our identity for the handshake, with the port that a replica of this node would use."""
        tls_port = self._config.integer("tls-port")
        secure = tls_port > 0 and asks_members_for_tls(self._config, "tls-replication")
        databases = self.engine.keyspace.shown_count if self.engine.cluster else 1
        port = self._config.integer("replica-announce-port") or (tls_port if secure else self.port)
        host = self._config.text("replica-announce-ip") or self._announced_host
        return Myself(port, self.member_id, host, databases)

    def snapshot_of(self, slots: Collection[int]) -> Paced:
        """Starts a snapshot of these slots, written as commands and paced like a full sync.

        Raises:
            SnapshotBusy: no snapshot can start now.
        """
        keyspace, settings = self.engine.keyspace, self.settings
        return Paced(
            self.engine,
            SlotWriter(keyspace, slots, limit_bytes=settings.window_bytes),
            entries=sum(
                keyspace.slot_size(each, slot) for each in used_databases(keyspace) for slot in slots
            ),
            limit_bytes=settings.window_bytes,
            step_us=settings.step_us,
            step_share=settings.step_share,
            clock_ms=self._clock_ms,
            work_us=self._work_us,
        )

    def report_to(self, listener: ReplicationListener) -> None:
        """Sets the listener for events of replication links."""
        self._listener = self.feeder.listener = listener

    def identify(self, *, member_id: str, shard_id: str, epoch: int) -> None:
        """Sets our identity in the cluster, which the replication handshake sends and checks."""
        self.member_id = member_id
        self.shard_id = shard_id
        self.epoch = epoch

    def limit_memory(self, window_bytes: int, *, second_copy: bool | None) -> None:
        """Applies the memory budget.

        Args:
            window_bytes: lowers `settings.window_bytes`; 0: there is no budget.
            second_copy: whether a full sync has room to keep the old data; None: unknown.
        """
        self.replicator.second_copy.fits_memory = second_copy
        if window_bytes != self.window_bytes_max:
            self.window_bytes_max = window_bytes
            self._settings_changed(None)

    def cut_backlog(self, kept_bytes: int) -> None:
        """Frees the backlog beyond its newest bytes. Readers that needed more must start again."""
        effects = self.engine.effects
        effects.resize(max(min(kept_bytes, effects.capacity_bytes), self.settings.backlog_bytes))
        self.feeder.check_ring()
        self.pump.interrupt()
        while effects.release_some():
            continue

    def replicate(
        self,
        host: str,
        port: int,
        *,
        epoch: int = -1,
        member_id: str = "",
        shard_id: str = "",
        promote: bool = False,
    ) -> None:
        """Makes us a replica of host:port. Returns at once; the link comes up by itself, or keeps trying.

        Repeating the current target does nothing. If we share a history with the target, a partial resync
        keeps our data. Otherwise a full sync replaces it, once the primary starts to send the snapshot.

        Args:
            epoch, member_id, shard_id: in a cluster, the primary's decided identity. We refuse a primary with
                an older epoch. We also refuse the same primary in the same epoch if it has lost its data
                (`link_broken` reports HISTORY_LOST).
            promote: the target is our replica, and must become primary when it accepts our PSYNC.
        """
        target = Target(host, port, epoch, member_id, shard_id, promote)
        if target == self.target and self.link.state is not LinkState.IDLE:
            return
        self._end_transfers()
        hidden = self._would_mislead(shard_id)
        if self.target is None:  # we were a primary, which has a position only if it kept a stream
            self._offer_position(known=self.engine.effects.active)
            self.feeder.end_waits()
        changed, self.target = target != self.target, target
        self.replica_calls.follow()
        self.engine.read_only = not self.engine.cluster
        self.data.follow(hidden=hidden)
        log.info("following %s%s", target.address, f" at epoch {epoch}" if epoch >= 0 else "")
        self._connect()
        if changed:
            self._listener.primary_changed()
        if not promote:
            self.failover.overrule()

    def _would_mislead(self, shard_id: str) -> bool:
        """Whether reads would wrongly find none of that shard's keys, or are refused already."""
        if self.target is not None and self.copy.state not in WITHOUT_PRIMARY:
            return self.target.shard_id != shard_id
        return self.copy.shard_id != shard_id or not self.copy.has_keys() or self.engine.stale

    def _end_transfers(self) -> None:
        """Ends the stream, a full sync and a restore. Each belongs to the role that we give up."""
        self.replicator.stop()
        self.data.end_restore(whole=False)

    def _offer_position(self, *, known: bool) -> None:
        self.link.resume_position(Position(self.history.id, self.offset) if known else None)

    def _connect(self) -> None:
        waits = (
            self.ending
            or self.copy.is_loading
            or self.copy.state in (*WITHOUT_PRIMARY, CopyState.WITHHELD_BROKEN)
        )
        if self.target is not None and not waits:
            self.replicator.replicate(self.target, self._myself())

    def stand_by(self, *, withheld: bool) -> None:
        """Neither leads nor follows, so nothing changes our data. `withheld`: nobody may read it either."""
        self._end_transfers()
        self.data.happened(CopyEvent.WITHHOLD if withheld else CopyEvent.STEP_DOWN)

    def end_loading(self, position: StreamPosition | None) -> None:
        """Finishes loading at this position (None: without a history), and connects to our primary.

        Without a primary, data that has a history stays unchanged until the caller gives us a role.
        """
        self.data.end_loading(position)
        if position is not None:
            self.replicator.resume(position.database)
        if self.target is not None:
            self.data.follow(hidden=position is None or position.shard_id != self.target.shard_id)
            self._offer_position(known=position is not None)
            self._connect()
        elif position is None:
            self.data.happened(CopyEvent.LEAD)

    def leave_history(self) -> None:
        """Call it right after `end_loading` if keys were evicted meanwhile. It forces full syncs."""
        self.data.leave_history()
        self._offer_position(known=self.link.position is not None)

    def stop_replicating(self) -> None:
        """Ends the stream. Nothing more of it is applied after this returns. We stay a replica."""
        self.replicator.stop()

    def become_primary(self) -> None:
        """Accepts writes from now on, under a new history that continues the old one.

        In a cluster, call it only after the shard's register has named us. Our own replicas are disconnected,
        and resume by a partial resync.
        """
        self.replicator.stop()
        self.target = None
        self.replica_calls.lead()
        self.engine.read_only = False
        self.data.lead()
        if self._frozen:  # elected while the last snapshot is being written
            self._pause_writes()
        self._listener.primary_changed()
        self.failover.overrule()

    def abort_handover(self) -> bool:
        """FAILOVER ABORT. False when there is nothing to abort."""
        self._note_acceptance()
        return self.failover.happened(FailoverEvent.ABORT)

    def promoted_by(self, asked_id: str) -> bool:
        """Promotes this node on PSYNC ... FAILOVER. Returns False unless we hold the history `asked_id`."""
        if not self.is_replica or not self.copy.is_whole or asked_id != self.history.id:
            return False
        self.become_primary()
        return True

    def _note_acceptance(self) -> None:
        """Ends a FAILOVER whose successor has accepted our PSYNC. It leads, even if our full sync fails."""
        target = self.link.target
        if self.failover.phase is Phase.OFFERING and target is not None and not target.promote:
            self.target = target
            self.failover.happened(FailoverEvent.ACCEPTED)

    # --- driving ------------------------------------------------------------------------------------------
    def _wake(self) -> None:
        self.wake()

    def excuse(self, halted_ms: int) -> None:
        """Nothing was read during a long request, so its time does not count as silence of our peers."""
        if halted_ms < EXCUSED_MS_MIN:
            return
        for replica in self.feeder.source.attached():
            replica.heard_ms = min(replica.heard_ms + halted_ms, self._clock_ms())
        if self.link.deadline_ms is not None and self.link.state is not LinkState.RESTING:
            self.link.deadline_ms += halted_ms

    def tick(self, now_ms: int) -> int:
        """Does the work that is due. Returns the latest time for the next call; now means next turn."""
        # A PING would take replicas past our last snapshot, and cost them a full sync after our restart.
        due_ms = self.feeder.tick(now_ms, pings=not self._frozen)
        rest_ms = self.feeder.advance()
        if rest_ms is not None:
            due_ms = min(due_ms, now_ms + rest_ms)
        if (poll_ms := self.throttling.check(now_ms)) is not None:
            due_ms = min(due_ms, poll_ms)
        link_due_ms = self.replicator.tick(now_ms)
        self.data.note_offset()
        if self.copy.is_catching_up:
            due_ms = min(due_ms, now_ms + CATCH_UP_POLL_MS)
        if link_due_ms is not None:
            due_ms = min(due_ms, link_due_ms)
        if (failover_ms := self.failover.tick(now_ms)) is not None:
            due_ms = min(due_ms, failover_ms)
        return due_ms

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Drives the link to our primary and the feeder until cancelled."""
        alarm = Alarm()
        self.wake = alarm.ring
        task_status.started()
        try:
            while True:
                await alarm.sleep(self.tick(self._clock_ms()) - self._clock_ms())
        finally:
            self.feeder.close()

    def freeze(self) -> None:
        """Ends all changes before the last save: no write is acknowledged from now on, in any role.

        A replica disconnects, so that its primary neither counts on it nor hands the shard over to it.
        """
        self.ending = self._frozen = True
        if self.is_replica:
            self.stop_replicating()
            self.data.happened(CopyEvent.LINK_DOWN)
        else:
            self._pause_writes()

    def _pause_writes(self) -> None:
        self.engine.pause(FOREVER_MS, False, "last save")

    def stay(self) -> None:
        """Resumes replication and writes after an aborted shutdown."""
        self.ending = self._frozen = False
        self.engine.unpause("last save")
        self.pump.resume_stalled()
        self._connect()

    async def catch_up(self, member_id: str, *, pause: Callable[[int], Awaitable[None]]) -> None:
        """Returns when this replica has acknowledged all writes so far. The caller sets the deadline.

        Args:
            pause: sleeps for the given ms between two polls.
        """
        self.feeder.ask_offsets()
        offset = self.offset
        while not self.feeder.is_drained(offset, member_id):
            await pause(DRAIN_POLL_MS)

    def on_close(self, session: Session) -> None:
        """The pump calls this for every session that ends."""
        if not self.replicator.on_close(session):
            self.feeder.on_close(session)

    # --- LinkOwner: events from the replicator ------------------------------------------------------------
    def continues(self, position: Position, proof_offset: int) -> None:
        """Our primary's stream starts or resumes."""
        self._failures_logged = None
        target = self.target
        assert target is not None
        log.info("in sync with %s from offset %d on", target.address, position.offset)
        self.data.continues(target, position, proof_offset)
        self._note_acceptance()
        self._listener.link_up(target)

    def file_loaded(self) -> None:
        """The file of a full sync is loaded, or could not be. We take the role that was given meanwhile."""
        self.copy.advance(self.offset)
        if not self.link_up:
            self.link.position = Position(self.history.id, self.offset) if self.copy.is_whole else None

        if self.target is None:
            self.data.lead()
        elif self.link.state is LinkState.IDLE:
            self.data.follow(hidden=self.copy.shard_id != self.target.shard_id)
            self._connect()
        self._listener.sync_file_loaded()
        self.wake()

    def link_failed(self, report: Report) -> None:
        """The link broke or could not be made; the core tries again."""
        self.data.happened(CopyEvent.LINK_DOWN)
        if self._failures_logged != report:  # do not log the same failure repeatedly
            self._failures_logged = report
            log.warning("%s", report.text)
        self._note_acceptance()
        self.failover.happened(FailoverEvent.REFUSED)
        if self.target is not None:
            self._listener.link_broken(self.target, report)

    # --- inside ---------------------------------------------------------------------------------------------
    def _settings_changed(self, _value: object) -> None:
        self.settings = settings_of(self._config, self.window_bytes_max)
        self.link.settings = self.settings
        self.engine.effects.limit_growth(self.settings.window_bytes)
        self.feeder.check_ring()
        self.pump.stream_check_offset = 1  # the next turn decides by the new limit
