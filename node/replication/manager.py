"""Coordinates the replication of one node: its primary, its replicas and its history.

This module connects the link to our primary (replicator.py) with our own replicas (feeder.py). They share one
data set, one backlog and one history. On a stand-alone node REPLICAOF chooses the primary. In a cluster the
shard role does, through the same methods.

    replicate(...)      become or stay a replica: only the primary's stream may write
    stop_replicating()    end the stream at once, but stay a replica (the first step of an election)
    become_primary()    accept writes; the history forks
    hand_over(...)      stand-alone: one of our replicas becomes the primary, and we become its replica
"""

from __future__ import annotations

import logging
import random
import secrets
import time
from collections.abc import Awaitable, Callable, Collection, Iterator
from functools import partial
from typing import Final

import trio

from gossip.alarm import Alarm
from node import shard_state
from node.config.config import Config
from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.tag_metadata import sweep_again
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.sockets.pump import boottime_ms
from node.persistence.paced_snapshot import Paced
from node.replication.actions import Myself, Position, Report, Target
from node.replication.events import ReplicationListener
from node.replication.feeder import Feeder, Sessions
from node.replication.history import History, StreamPosition
from node.replication.link import Link, LinkState
from node.replication.local_copy import LocalCopy
from node.replication.replicator import Replicator, Wire
from node.replication.report import info_fields
from node.replication.settings import ReplicationSettings
from node.replication.standalone_failover import FailoverEvent, FailoverStep, Phase, StandaloneFailover
from node.replication.throttling import Throttling
from node.slots.databases import used_databases

log = logging.getLogger("grapevine.replication")

FOREVER_MS: Final = 1 << 62  # for a pause that only `unpause` ends
DRAIN_POLL_MS: Final = 1
CATCH_UP_POLL_MS: Final = 5  # compiled code applies the stream, and does not report its progress
EXCUSED_MS_MIN: Final = 100  # timeouts are whole seconds, and must still end behind many shorter requests


class ReplicationManager:
    """The replication of one node.

    Attributes:
        copy: what our data holds.
        history: the replication id of our stream.
        feeder: serves the replicas attached to us.
        throttling: slows down writers for replicas and slot moves that lag.
        replicator: replicates from our primary.
        port: our client port, which our primary shows in INFO.
        member_id, shard_id, epoch: our identity in handshakes with Grapevine nodes, set by `identify`; '' and
            -1 on a stand-alone node.
        on_history: called when our replication id, or the shard or epoch of our data, has changed.
        on_replaced: called when our data was restored or discarded, which the stream does not show.
        resumed: the data came from our disk, and keeps its old history until we become primary.
        ending: this process is shutting down, so it does not connect to a new primary.
        wake: called when `tick` must run earlier than it last returned. The driver sets it.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        wire: Wire,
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
            clock_ms: a monotonic clock.
            new_id: returns 40 random characters.
            work_us: returns the processor time of this thread.
        """
        self.settings = _settings_of(config)
        self.history = History(new_id())
        self.wake: Callable[[], None] = lambda: None
        self._clock_ms = clock_ms
        self._work_us = work_us
        self._new_id = new_id
        self.port = config.integer("port")
        self._announced_host = config.text("cluster-announce-ip")
        self.member_id = ""
        self.shard_id = ""
        self.epoch = -1
        self.on_history: Callable[[], None] = lambda: None
        self.copy = LocalCopy(on_change=lambda: self.on_history())  # noqa: PLW0108 (it is set later)
        self.on_replaced: Callable[[], None] = lambda: None
        self.resumed = False
        self._take_back: Callable[[], None] = lambda: None  # undoes the beginning of a full sync or restore
        self._replaying = self._has_source = False
        self._withheld = False
        self._syncing = False
        self._restoring = False
        self.ending = self._frozen = False
        self._listener = ReplicationListener()
        self.pump = pump
        self._engine = engine
        self._config = config
        self._target: Target | None = None
        self.failover = StandaloneFailover()
        self._failures_logged: Report | None = None
        self._down_since_ms: int | None = None
        self._counted_on = False
        # Clients may read our data: it is our own, or a possibly stale copy of our shard.
        self._presentable = True
        link = Link(self.settings, source_of_chance)
        self.replicator = Replicator(engine, wire, link, self, clock_ms, self._wake)
        self.feeder = Feeder(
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
        self.feeder.is_replica = lambda: self.is_replica or self.loading
        self.throttling = Throttling(engine, pump, self.feeder, lambda: self.settings, clock_ms, self._wake)
        self._link = link
        self._window_bytes_max = 0
        self._second_copy_fits, self._second_copy_failed = True, False
        self._second_copy_fits_disk = True
        for name in (
            "repl-backlog-size",
            "repl-timeout",
            "repl-ping-replica-period",
            "client-output-buffer-limit",
            "repl-assumed-version",
            "repl-throttling-enabled",
            "min-replicas-to-write",
            "write-durability",
            "write-quorum",
            "masteruser",
            "masterauth",
        ):
            config.on_change(name, self._settings_changed)
        config.on_change("repl-diskless-load", lambda _: self._choose_load())
        config.after_change("replica-serve-stale-data", self._apply_stale_data_rule)
        for name in ("replica-announce-ip", "replica-announce-port"):
            config.after_change(name, lambda: link.announce(self._myself()))

    # --- queries ------------------------------------------------------------------------------------------
    @property
    def is_replica(self) -> bool:
        """Whether this node has a primary, even if the link is down."""
        return self._target is not None

    @property
    def target(self) -> Target | None:
        """Our primary, also after `stop_replicating`; None on a primary."""
        return self._target

    @property
    def offset(self) -> int:
        """The offset of our data in `history`. On a replica, the offset that has been applied."""
        return self._engine.effects.offset

    @property
    def loading(self) -> bool:
        """Whether the data is being loaded from disk. We do not connect to our primary until then."""
        return self.copy.loading

    @property
    def stream_position(self) -> StreamPosition | None:
        """The position of our data; None if no replication stream is kept."""
        effects = self._engine.effects
        if not effects.active:
            return None
        database = self.replicator.stream_database if self.is_replica else max(0, effects.database)
        return StreamPosition(self.history.id, effects.offset, database, self.copy.shard_id, self.copy.epoch)

    @property
    def link_up(self) -> bool:
        """Whether our primary's stream is being applied."""
        return self._link.state is LinkState.ONLINE

    @property
    def link_state(self) -> LinkState:
        """The state of the link to our primary."""
        return self._link.state

    @property
    def link_trouble(self) -> Report | None:
        """Why the link is down, if it is."""
        return self._link.refused

    @property
    def complete(self) -> bool:
        """Whether we have a whole data set, not a part of a full sync or restore."""
        return self._link.complete and not self._restoring

    @property
    def in_sync(self) -> bool:
        """Whether our data is complete and, on a replica, has caught up over a link that is up."""
        return self.complete and (not self.is_replica or (self.link_up and not self.copy.is_catching_up))

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """The section `replication` of INFO."""
        return info_fields(self, self._clock_ms())

    @property
    def heard_ms(self) -> int:
        """When our primary last sent anything, accurate to a second; 0: never."""
        return self._link.heard_ms

    def last_io_ms(self) -> int:
        """Time since the primary last sent anything."""
        return max(0, self._clock_ms() - self._link.heard_ms)

    def link_down_ms(self) -> int:
        """The time since the link to our primary was lost; -1 if it is up or has never been up."""
        return -1 if self._down_since_ms is None else max(0, self._clock_ms() - self._down_since_ms)

    # --- commands -----------------------------------------------------------------------------------------
    def _myself(self) -> Myself:
        """Our identity for the handshake, with the port that a replica of this node would use."""
        tls_port = self._config.integer("tls-port")
        secure = tls_port > 0 and self._config.flag("tls-replication")
        databases = self._engine.keyspace.shown_count if self._engine.cluster else 1
        port = self._config.integer("replica-announce-port") or (tls_port if secure else self.port)
        host = self._config.text("replica-announce-ip") or self._announced_host
        return Myself(port, self.member_id, host, databases)

    @property
    def announced(self) -> bool:
        """Whether Redis Sentinel may name this replica to its clients."""
        return self._config.flag("replica-announced")

    def snapshot_of(self, slots: Collection[int]) -> Paced:
        """Starts a snapshot of these slots, written as commands and paced like a full sync.

        Raises:
            SnapshotBusy: no snapshot can start now.
        """
        keyspace, settings = self._engine.keyspace, self.settings
        return Paced(
            self._engine,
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

    def note_durability(self, quorum: bool) -> None:
        """Records whether the shard's durability relies on our copy. If so, a full sync keeps it until the
        new data is complete, unless `repl-diskless-load` overrides that.
        """
        self._counted_on = quorum
        self._choose_load()

    def _choose_load(self) -> None:
        mode = self._config.text("repl-diskless-load")
        fits = self._second_copy_fits and self._second_copy_fits_disk
        may_keep = mode == "auto" and fits and not self._second_copy_failed
        self._link.keeps_old = mode == "swapdb" or (may_keep and self._counted_on)
        self._link.keeps_from_others = mode == "swapdb" or may_keep

    @property
    def is_syncing(self) -> bool:
        """Whether a full sync is being loaded."""
        return self._syncing

    def limit_memory(self, window_bytes: int, *, second_copy: bool) -> None:
        """Applies the memory budget.

        Args:
            window_bytes: lowers `settings.window_bytes`; 0: there is no budget.
            second_copy: whether a full sync has room to keep the old data.
        """
        self._second_copy_fits = second_copy
        self._choose_load()
        if window_bytes != self._window_bytes_max:
            self._window_bytes_max = window_bytes
            self._settings_changed(None)

    def limit_disk(self, *, second_copy: bool) -> None:
        """Says whether the tiering file has room for the old data during a full sync."""
        self._second_copy_fits_disk = second_copy
        self._choose_load()

    def cut_backlog(self, kept_bytes: int) -> None:
        """Frees the backlog beyond its newest bytes. Readers that needed more must start again."""
        effects = self._engine.effects
        effects.resize(max(min(kept_bytes, effects.capacity_bytes), self.settings.backlog_bytes))
        self.feeder.check_ring()
        self.pump.interrupt()
        while effects.release_some():
            continue

    def abandon_sync(self, reason: str) -> None:
        """Ends the full sync that is being loaded. With `repl-diskless-load auto` the next one deletes the
        old data first."""
        self._second_copy_failed = True
        self._choose_load()
        self.replicator.differs(reason)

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
        if target == self._target and self._link.state is not LinkState.IDLE:
            return
        self.end_restore(whole=False)
        effects = self._engine.effects
        if self._lacks_data_of(shard_id):
            self._presentable = False
            self._engine.stale = True
        if self._target is None:  # we were a primary, which has a position only if it kept a stream
            self._link.resume_position(Position(self.history.id, effects.offset) if effects.active else None)
            self.feeder.end_waits()
        effects.activate()
        changed, self._target = target != self._target, target
        self._engine.read_only = not self._engine.cluster
        self._update_replica_mode()
        self._note_loss()
        log.info("following %s%s", target.address, f" at epoch {epoch}" if epoch >= 0 else "")
        if not (self.ending or self.loading):
            self.replicator.replicate(target, self._myself())
        if changed:
            self._listener.primary_changed()
        if not promote:
            self._end_handover()

    def _lacks_data_of(self, shard_id: str) -> bool:
        """Whether we have none of that shard's data, so that reads would wrongly find no keys."""
        if self._target is not None:
            return self._target.shard_id != shard_id
        if self.resumed and self.copy.shard_id != shard_id:
            return True
        keyspace = self._engine.keyspace
        return not any(keyspace.size(number) for number in range(keyspace.database_count))

    def withhold(self, withheld: bool) -> None:
        """Hides our data from clients and replicas, or shows it again."""
        self._withheld = withheld
        self._update_loading()

    def begin_loading(self, found: StreamPosition | None = None) -> None:
        """Notes that our data is being loaded from disk. `found`: its position, once that is known."""
        self.copy.loading = True
        if found is not None:
            self.copy.found(found.shard_id, found.epoch, found.offset, logged=found.logged)
        self._update_loading()

    def begin_replay(self) -> None:
        """Notes that our AOF is being replayed. Until `end_loading`, only the AOF expires keys."""
        self._replaying = True
        self._update_replica_mode()

    def end_loading(self, stream_position: StreamPosition | None) -> None:
        """Finishes loading, at this position (None: without a history), and connects to the configured
        primary.
        """
        self.copy.loading = self._replaying = False
        self._update_replica_mode()
        if stream_position is not None:
            self._resume(stream_position)
        if self._target is not None:
            known = stream_position is not None and stream_position.shard_id == self._target.shard_id
            self._presentable = self._presentable or known
            self._engine.stale = not self._presentable or self._hides_stale_data
            self._link.resume_position(
                None if stream_position is None else Position(stream_position.id, stream_position.offset)
            )
            if not self.ending:
                self.replicator.replicate(self._target, self._myself())
        self._update_loading()

    def note_source(self, following: bool) -> None:
        """Records whether our cluster follows another, which then decides what expires and is evicted."""
        self._has_source = following
        self._update_replica_mode()

    def _update_replica_mode(self) -> None:
        """The only place that decides whether this node may expire and evict keys by itself."""
        keyspace, replica_mode = self._engine.keyspace, self.is_replica or self._replaying or self._has_source
        if keyspace.replica_mode and not replica_mode:
            sweep_again(keyspace)  # earlier sweeps have left invalidated keys to our primary
        keyspace.replica_mode = replica_mode
        if self.is_replica and self._engine.leases is not None:
            self._engine.leases.end_all(-1)  # no primary tells us that it has deleted a missing key

    def _update_loading(self) -> None:
        self._engine.loading = self.loading or self._withheld or self._syncing or self._restoring

    def _move_stream(self, offset: int) -> None:
        """Continues the stream at another offset, which may be lower."""
        self._engine.effects.reset(offset)
        # Replies wait until the AOF has a client's last write. Reset that offset: it belongs to the old
        # stream.
        self._engine.gate.note_written(0)

    def _resume(self, stream_position: StreamPosition) -> None:
        effects = self._engine.effects
        effects.activate()
        if effects.offset != stream_position.offset:
            self._move_stream(stream_position.offset)
        self.history = History(stream_position.id)
        self.replicator.resume(stream_position.database)
        self.resumed = True

    def stop_replicating(self) -> None:
        """Ends the stream. Nothing more of it is applied after this returns. We stay a replica."""
        self.replicator.stop()

    def become_primary(self) -> None:
        """Accepts writes from now on, under a new history that continues the old one.

        In a cluster, call it only after the shard's register has named us. Our own replicas are disconnected,
        and resume by a partial resync.
        """
        was_replica = self._target is not None or self.resumed
        self.resumed = False
        self.replicator.stop()
        self._target = None
        if not self._link.complete:  # our replicas and the AOF have data that we have given up
            self._move_stream(self.offset + 1)
        self._link.complete = True
        self.copy.linked, self._down_since_ms = False, None
        self._engine.read_only = False
        self._show_data()
        self._update_replica_mode()
        if self._frozen:  # elected while the last snapshot is being written
            self._pause_writes()
        if was_replica:
            self.history = self.history.forked(self._new_id(), self.offset)
            self.on_history()
            self._engine.effects.reselect()
            self.feeder.drop_all("this node is a primary now, with a history of its own")
            log.info("primary from offset %d on, history %s", self.offset, self.history.id)
        self._listener.primary_changed()
        self._end_handover()

    def hand_over(self, successor: tuple[str, int] | None, *, timeout_ms: int, force: bool) -> bool:
        """FAILOVER: starts a handover to `successor`, or to the first replica that catches up.

        Args:
            timeout_ms: 0 for no limit.
            force: at the timeout the successor takes over even without the last writes.

        Returns:
            False if a handover is already in progress.
        """
        if self.failover.phase is Phase.IDLE:
            deadline_ms = self._clock_ms() + timeout_ms if timeout_ms > 0 else None
            self.failover = StandaloneFailover(successor=successor, deadline_ms=deadline_ms, force=force)
        return self._hand(self.failover.happened(FailoverEvent.START))

    def abort_handover(self) -> bool:
        """FAILOVER ABORT. False when there is nothing to abort."""
        self._note_acceptance()
        return self._hand(self.failover.happened(FailoverEvent.ABORT))

    def promoted_by(self, asked_id: str) -> bool:
        """Promotes this node on PSYNC ... FAILOVER. Returns False unless we hold the history `asked_id`."""
        if not self.is_replica or not self.complete or asked_id != self.history.id:
            return False
        self.become_primary()
        return True

    def _hand(self, step: FailoverStep) -> bool:
        engine, successor = self._engine, self.failover.successor
        self.feeder.watch_acknowledgements = self.failover.phase is Phase.WAITING
        match step:
            case FailoverStep.COMPLAIN:
                return False
            case FailoverStep.PAUSE_WRITES:
                engine.pause(FOREVER_MS, False, "failover")
                self.feeder.ask_offsets()
                self._wake()  # the TIMEOUT may end before the next tick
            case FailoverStep.OFFER:
                assert successor is not None
                log.info("handing over to %s:%d", *successor)
                self.replicate(*successor, promote=True)
            case FailoverStep.RELEASE:
                log.warning("no replica caught up in time: this node stays the primary")
                self._release("failover")
            case FailoverStep.FOLLOW:
                self._release("failover")
            case FailoverStep.TAKE_BACK:
                log.warning("the replica did not take over: this node stays the primary")
                self.become_primary()
                self._release("failover")
            case FailoverStep.NOTHING:
                pass
        return True

    def _note_acceptance(self) -> None:
        """Ends a FAILOVER whose successor has accepted our PSYNC. It leads, even if our full sync fails."""
        target = self._link.target
        if self.failover.phase is Phase.OFFERING and target is not None and not target.promote:
            self._target = target
            self._hand(self.failover.happened(FailoverEvent.ACCEPTED))

    def _end_handover(self) -> None:
        """Ends a FAILOVER that REPLICAOF has overruled."""
        if self.failover.phase is not Phase.IDLE:
            self.failover = StandaloneFailover()
            self._hand(FailoverStep.FOLLOW)

    def _release(self, owner: str) -> None:
        self._engine.unpause(owner)
        self.pump.resume_stalled()

    # --- driving ------------------------------------------------------------------------------------------
    def _wake(self) -> None:
        self.wake()

    def excuse(self, halted_ms: int) -> None:
        """Nothing was read during a long request, so its time does not count as silence of our peers."""
        if halted_ms < EXCUSED_MS_MIN:
            return
        for replica in self.feeder.source.attached():
            replica.heard_ms = min(replica.heard_ms + halted_ms, self._clock_ms())
        if self._link.deadline_ms is not None and self._link.state is not LinkState.RESTING:
            self._link.deadline_ms += halted_ms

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
        self.copy.advance(self.offset)
        if self.copy.is_catching_up:
            due_ms = min(due_ms, now_ms + CATCH_UP_POLL_MS)
        if link_due_ms is not None:
            due_ms = min(due_ms, link_due_ms)
        self._hand(self.failover.tick(self.feeder.source.attached(), self.offset, now_ms))
        if self.failover.phase is Phase.WAITING and self.failover.deadline_ms is not None:
            due_ms = min(due_ms, max(now_ms + 1, self.failover.deadline_ms))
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
            self._note_loss()
        else:
            self._pause_writes()

    def _pause_writes(self) -> None:
        self._engine.pause(FOREVER_MS, False, "shutdown")

    def stay(self) -> None:
        """Resumes replication and writes after an aborted shutdown."""
        self.ending = self._frozen = False
        self._release("shutdown")
        if self._target is not None:
            self.replicator.replicate(self._target, self._myself())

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

    # --- DataOwner: events from the replicator ------------------------------------------------------------
    def replacing(self, keep: bool) -> None:
        """A full sync begins."""
        engine = self._engine
        self.feeder.drop_all("this node's data is being replaced by a full sync")
        self._syncing = True
        self._update_loading()
        engine.stale = False  # clients get LOADING, which is more informative than MASTERDOWN
        if keep:
            self._take_back = shard_state.set_aside(engine)
        else:
            self.copy.lose()
            shard_state.discard(engine)
            self._take_back = partial(shard_state.discard, engine)
        engine.touch_database(-1)

    def replaced(self, position: Position) -> None:
        """The full sync is complete."""
        self._engine.keyspace.drop_aside()
        self._second_copy_failed = False
        self._take_back = lambda: None
        self._engine.effects.activate()
        self._move_stream(position.offset)
        self.history = History(position.id)
        self._syncing = False
        self._update_loading()
        self._show_data()
        log.info("full sync done: history %s at offset %d", position.id, position.offset)

    def begin_restore(self) -> None:
        """Prepares this empty primary for a restore. Until `end_restore` it serves no client.

        The stream and the AOF stay as they are, so a restore that fails leaves no trace. The AOF
        may be the very source of the restore.
        """
        self._restoring = True
        self._take_back = shard_state.set_aside(self._engine)
        self._update_loading()
        self.feeder.drop_all("this node's data is being restored from a backup")  # one may await a snapshot

    def end_restore(self, *, whole: bool) -> None:
        """Finishes a restore; if it is not `whole`, the node is empty again. Does nothing if the restore has
        ended already, because the node became a replica.
        """
        if not self._restoring:
            return
        take_back, self._take_back, self._restoring = self._take_back, lambda: None, False
        if whole:
            self._engine.keyspace.drop_aside()
            self._break_stream("this node's data was restored from a backup")
        else:
            take_back()
        self._engine.touch_database(-1)
        self._update_loading()

    def discard_data(self) -> None:
        """Deletes the copy of a shard that this former replica has left, in memory and on disk."""
        shard_state.discard(self._engine)
        self._engine.touch_database(-1)
        self._break_stream("this node has left its shard")
        self.copy.discard()

    def _break_stream(self, why: str) -> None:
        """Follows a change of the data that the stream does not hold. The AOF writes a new base."""
        self._move_stream(self.offset + 1)  # no replica has this offset, so each takes a full sync
        self.feeder.drop_all(why)
        self.on_replaced()

    def replacement_failed(self) -> None:
        """A full sync was interrupted. Deletes the partial data, and restores the old data if it was kept."""
        engine = self._engine
        self._take_back()
        engine.touch_database(-1)
        self._syncing = False
        self._update_loading()
        # Without usable data the node answers MASTERDOWN instead of "no such key".
        self._apply_stale_data_rule()
        if self._link.complete:
            log.warning("the full sync did not end: back to our own data, up to offset %d", self.offset)

    def continues(self, position: Position, proof_offset: int) -> None:
        """Our primary's stream starts or resumes."""
        effects = self._engine.effects
        self._show_data()
        if position.offset != effects.offset:
            self._move_stream(position.offset)
        if position.id != self.history.id:
            self.history = self.history.forked(position.id, position.offset)
            self.on_history()
            self.feeder.drop_all("the primary goes on under a new history")
        self._failures_logged = None
        self._down_since_ms = None
        target = self._target
        assert target is not None
        log.info("in sync with %s from offset %d on", target.address, position.offset)
        self.copy.follow(target.shard_id, target.epoch, proof_offset, position.offset)
        self._note_acceptance()
        self._listener.link_up(target)

    def _note_loss(self) -> None:
        if self.copy.linked:
            self.copy.linked, self._down_since_ms = False, self._clock_ms()
        self._engine.stale |= self._hides_stale_data

    @property
    def _hides_stale_data(self) -> bool:
        return self.is_replica and not self.copy.linked and not self._config.flag("replica-serve-stale-data")

    def _apply_stale_data_rule(self) -> None:
        if self.is_replica and not self._syncing:
            self._engine.stale = self._hides_stale_data or not (self._link.complete and self._presentable)

    def _show_data(self) -> None:
        """Lets clients read our data, because we are in sync or have become the primary."""
        self._presentable = True
        self._engine.stale = False

    def link_failed(self, report: Report) -> None:
        """The link broke or could not be made; the core tries again."""
        self.copy.advance(self.offset)
        if not self._link.complete:
            self.copy.lose()
        self._note_loss()
        if self._failures_logged != report:  # do not log the same failure repeatedly
            self._failures_logged = report
            log.warning("%s", report.text)
        self._note_acceptance()
        self._hand(self.failover.happened(FailoverEvent.REFUSED))
        if self._target is not None:
            self._listener.link_broken(self._target, report)

    # --- inside ---------------------------------------------------------------------------------------------
    def _settings_changed(self, _value: object) -> None:
        self.settings = _settings_of(self._config, self._window_bytes_max)
        self._link.settings = self.settings
        self._engine.effects.limit_growth(self.settings.window_bytes)
        self.feeder.check_ring()
        self.pump.stream_check_offset = 1  # the next turn decides by the new limit


def _settings_of(config: Config, window_bytes_max: int = 0) -> ReplicationSettings:
    backlog_bytes = max(16 << 10, config.integer("repl-backlog-size"))
    limit_bytes = config.output_limits()["slave"].hard_bytes or 1 << 30
    timeout_ms = config.integer("repl-timeout") * 1000
    ping_period_ms = config.integer("repl-ping-replica-period") * 1000
    copies_min = 1 if config.text("write-durability") == "async" else config.integer("write-quorum")
    # Redis accepts any pair, and then drops idle links. Here both sides speak often enough to keep them.
    return ReplicationSettings(
        timeout_ms=timeout_ms,
        ping_period_ms=ping_period_ms if ping_period_ms < timeout_ms else timeout_ms // 3,
        ack_period_ms=min(1_000, timeout_ms // 2),
        cut_timeout_ms=config.integer("lease-ms"),
        user=config.text("masteruser"),
        password=config.text("masterauth"),
        assumed_rdb_version={"7.2": 11, "7.4": 12, "8.6": 13}[config.text("repl-assumed-version")],
        backlog_bytes=backlog_bytes,
        window_bytes=max(backlog_bytes, min(limit_bytes, window_bytes_max or limit_bytes)),
        throttles=config.flag("repl-throttling-enabled"),
        replicas_needed=max(1, copies_min - 1, config.integer("min-replicas-to-write")),
    )
