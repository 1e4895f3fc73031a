"""The primary's side of replication: answers REPLCONF and PSYNC, sends snapshots, and manages the backlog.

It never waits, and gets the time from its caller. The caller runs `advance` and `tick` at the times that they
return, and after `wake`.

One snapshot serves all replicas that are waiting when it starts and can read its format (capabilities.py). It
is sent to them in pieces. The slowest replica sets the pace, and one that reads nothing for repl-timeout is
dropped. Busy clients slow it down further (node/snapshots/paced_snapshot.py). Only one such snapshot runs
at a time; a replica that asks meanwhile waits for the next.

A replica that lacks a feature (field expiry, idempotent streams) is served while no key uses it. It is
disconnected before it would receive the first use, and gets the reason whenever it asks again.

The backlog is a ring. While a replica is in a full sync or reads slowly, the ring grows up to the window (256
MiB), so that no needed byte is overwritten. This module shrinks it again. A replica that falls behind by more
than the window is dropped, so replicas cannot exhaust a primary's memory. If the shard needs it, writers
are slowed down before that happens (write_throttle.py). A member that loses its link in a cut keeps its part
of the ring for repl-timeout, within the same window.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, NoReturn

from foundation.timer_alignment import IDLE_BEAT_MS, next_beat_ms, on_beat
from node.engine.data.field_expiry import expiring_hash
from node.engine.data.idempotency_expiry import idempotent_stream
from node.engine.data.rdb import VERSION_FIELDS, SnapshotError
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.call import SessionKind
from node.engine.requests.engine import Engine
from node.engine.requests.reply import (
    BLOCKED,
    NO_REPLY,
    UNBLOCK_NOTE,
    UNBLOCKED,
    CommandError,
    Failure,
    Reply,
)
from node.engine.requests.session import Session
from node.engine.scripts.functions import functions_snapshot
from node.engine.scripts.shard_scripts import script_facts
from node.network.tcp_health import tcp_retransmissions
from node.replication.capabilities import FIELD_EXPIRY, IDEMPOTENCY, Capabilities, Feature, capabilities_of
from node.replication.data_set import keep_backlog
from node.replication.events import ReplicationListener
from node.replication.history import Continue, Full, History, Ring
from node.replication.link import END_CAPABILITY, RANKING_CAPABILITY
from node.replication.replica_databases import ReplicaDatabases
from node.replication.replicator import STREAM_DATABASE
from node.replication.sessions import Sessions
from node.replication.settings import ReplicationSettings
from node.replication.shared_flushes import SharedFlushes
from node.replication.source import Replica, ReplicaAction, ReplicaEvent, Source, SyncStage
from node.replication.write_throttle import Lag
from node.snapshots.paced_snapshot import PacedSnapshot

if TYPE_CHECKING:
    from node.replication.spool import Spool

log = logging.getLogger("grapevine.replication")

MARK_BYTES = 40
BUSY_RETRY_MS = 100  # the retry delay while snapshot epochs are being reset
FIRST_PROGRESS = 0.01  # the least progress assumed when estimating a snapshot's duration
# Redis's error text.
NO_PRIMARY = Failure(
    b"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
)
REFUSALS_NOTED_MAX = 64
ROOM_POLL_MS = 1_000  # how often to check a replica whose output buffer is full
DISK_POLL_INTERVAL_MS = 10  # we poll, because another thread flushes the AOF and sends no signal
# For each feature: a function that finds a key using it, and the keyspace callback that runs before a use.
_FEATURES = {
    FIELD_EXPIRY: (expiring_hash, "on_field_expiry"),
    IDEMPOTENCY: (idempotent_stream, "on_idempotency"),
}


@dataclass(slots=True)
class Waiter:
    """A client in WAIT or WAITAOF."""

    session: Session
    offset: int
    deadline_ms: int | None  # None: it waits for ever
    poll: Callable[[int], tuple[bool, Reply]]
    for_disk: bool


@dataclass(slots=True)
class _Round:
    """A snapshot in progress, and the replicas that still receive it."""

    snapshot: PacedSnapshot
    mark: bytes
    taking: list[Replica]
    full: bool = False  # a replica's output buffer is full; wake when it drains


class Feeder:
    """Serves the replicas of this node.

    Args:
        wake: called when `advance` or `tick` must run earlier than it last returned.
        new_id: returns 40 random characters, for the end mark of a snapshot.
        work_us: returns the processor time of this thread.
        stream_database: returns the selected database of our primary's stream, while we are a replica.

    Attributes:
        source: the state of each attached replica.
        full_sync_count, partial_sync_count, refused_partial_count: for INFO.
        may_have_successor: a PING could fork the stream, and cost us and our replicas a full sync.
        expects_stop: returns True while the whole cluster is being stopped.
        no_lease: the reason to refuse Grapevine replicas (`send_away`); '' while they are served.
        may_be_deposed: returns True while a member must not copy our data, because a newer primary may exist.
        watch_acknowledgements: if set, every acknowledgement calls `wake`.
        kept_for: other readers of the stream, and the offset that each needs. Call `check_ring` after a
            change.
        listener: receives the replicas' events.
        spool: sends snapshots that start with their length. If None, replicas that need that are refused.
        retransmissions: returns the kernel's retransmission count for a connection; see tcp_health.py.
        fed_offset: returns how far a replica's connection has taken the stream.
        on_new_reader: called when a replica has resumed the stream.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        settings: Callable[[], ReplicationSettings],
        history: Callable[[], History],
        clock_ms: Callable[[], int],
        wake: Callable[[], None],
        new_id: Callable[[], str],
        work_us: Callable[[], int],
        stream_database: Callable[[], int],
    ) -> None:
        self.source = Source()
        self.databases = ReplicaDatabases(engine, pump)
        self.spool: Spool | None = None
        self.retransmissions: Callable[[Session], int] = tcp_retransmissions
        self.fed_offset: Callable[[Session], int] = attrgetter("feed_offset")
        self.on_new_reader: Callable[[], None] = lambda: None
        self.full_sync_count = 0
        self.partial_sync_count = 0
        self.refused_partial_count = 0
        self._engine = engine
        self._pump = pump
        self._settings = settings
        self._history = history
        self._clock_ms = clock_ms
        self._wake = wake
        self._new_id = new_id
        self._work_us = work_us
        self._stream_database = stream_database
        self.no_lease = ""
        self.may_have_successor = False
        self.expects_stop: Callable[[], bool] = lambda: False
        self._deferred: list[list[bytes]] | None = None  # what `append` got while the stream is sealed
        self.may_be_deposed: Callable[[], bool] = lambda: False
        self.watch_acknowledgements = False
        self.listener = ReplicationListener()
        self.is_replica: Callable[[], bool] = lambda: False  # the manager sets it
        self.kept_for: dict[object, int] = {}
        self.flushes = SharedFlushes(engine.effects, pump, self.source, self.kept_for)
        self._absent: dict[str, Replica] = {}  # the members that a cut has disconnected, by id
        self._round: _Round | None = None
        self._waiters: list[Waiter] = []
        self._waits_due_ms: int | None = None  # a tick comes by then, even if that waiter has gone
        self._pinged_ms: int | None = None
        self._refusals_noted: set[str] = set()
        # The offset since which the stream has not used each feature. An entry is deleted when the feature is
        # used, and added again when a replica that lacks the feature is admitted.
        self._unused_from: dict[Feature, int] = {}
        for feature in _FEATURES:
            self._watch(feature, 0)

    # --- commands -----------------------------------------------------------------------------------------
    def ring(self) -> Ring | None:
        """The range of offsets in the backlog; None if no backlog is kept."""
        effects = self._engine.effects
        return Ring(effects.start, effects.offset) if effects.active else None

    def greet(self, session: Session) -> Replica:
        """Returns the session's replica record. The first REPLCONF or PSYNC creates it."""
        return self.source.greet(session.id, session.address.rpartition(":")[0], self._clock_ms())

    def note_version(self, session: Session, version: str) -> None:
        """REPLCONF version."""
        self.greet(session).version = version

    def acknowledged(self, session: Session, offset: int, synced_offset: int = -1) -> None:
        """REPLCONF ACK. `synced_offset` is its FACK argument: the offset on the replica's disk."""
        replica = self.source.replicas.get(session.id)
        if replica is None:
            return
        if self._is_long_ago(replica.heard_ms):
            replica.back_ms = self._clock_ms()
        action = self.source.acknowledged(session.id, offset, self._clock_ms(), synced_offset)
        if action is ReplicaAction.STREAM:
            self._start_stream(session, replica)
            self.check_ring()
        self._answer_waiters(self._clock_ms())
        if self.watch_acknowledgements:
            self._wake()
        self.listener.replica_acknowledged()
        if replica.is_leaving:
            self.listener.replica_leaves()

    def ask(self, session: Session, asked_id: str, asked_offset: int) -> Reply:
        """PSYNC from a replica that has the history `asked_id` up to, but not including, `asked_offset`."""
        replica = self.greet(session)
        plain_from = self._check_capabilities(replica)
        history = self._history()
        decision = history.decide(asked_id, asked_offset, self.ring())
        if isinstance(decision, Continue) and decision.offset < plain_from:
            decision = Full(f"the stream after offset {decision.offset} has commands that the replica lacks")
        if self.databases.differs(replica):
            decision = Full("it has another number of databases")
        if asked_id == history.second_id:
            self.listener.replica_returned(replica.member_id, max(0, asked_offset - history.second_end))
        if isinstance(decision, Continue) and self.no_lease and replica.member_id:
            raise CommandError(f"NOLEASE {self.no_lease}")
        if replica.member_id and self.may_be_deposed():
            raise CommandError("MASTERDOWN this primary has no lease, so another one may have newer writes")
        if isinstance(decision, Continue):
            return self._continue(session, replica, decision)
        if asked_id != "?":
            self.refused_partial_count += 1
        return self.ask_full(session, decision)

    def ask_full(self, session: Session, why: Full) -> Reply:
        """Queues this session for a full sync with the next snapshot."""
        replica = self.greet(session)
        if replica.functions_only:
            return self._send_functions(session, replica)
        self._check_capabilities(replica)
        if "eof" not in replica.capabilities and self.spool is None:
            raise CommandError(
                "ERR this node sends its data without a length: announce REPLCONF capa eof first"
            )
        self.databases.admit(replica)
        if self.source.happened(session.id, ReplicaEvent.ASKS_FULL) is ReplicaAction.REFUSE:
            return NO_REPLY
        session.kind = SessionKind.REPLICA
        log.info("replica %s asks for a full sync: %s", session.address, why.reason)
        if replica.rdb_only:
            self._engine.effects.activate()
        else:
            keep_backlog(self._engine)
        self._wake()
        return NO_REPLY

    def wait_for_replicas(self, session: Session, wanted: int, timeout_ms: int) -> Reply:
        """WAIT, once the engine has found fewer than `wanted` replicas up to date. See `wait`."""

        def poll(offset: int) -> tuple[bool, Reply]:
            count = self.source.count_at(offset)
            return count >= wanted, count

        return self.wait(session, timeout_ms, poll)

    def wait(
        self,
        session: Session,
        timeout_ms: int,
        poll: Callable[[int], tuple[bool, Reply]],
        *,
        for_disk: bool = False,
    ) -> Reply:
        """WAIT and WAITAOF: replies when enough copies have all writes so far, or at the timeout.

        Args:
            timeout_ms: 0 for no limit.
            poll: takes a stream offset, and returns whether enough copies have it and the current reply.
            for_disk: also wait for our own disk, which must be polled.
        """
        offset = self._engine.effects.offset
        met, reply = poll(offset)
        if met or not session.may_block:
            return reply
        deadline_ms = self._clock_ms() + timeout_ms if timeout_ms > 0 else None
        waiter = Waiter(session, offset, deadline_ms, poll, for_disk)
        self._waiters.append(waiter)
        self._wake_for(waiter)
        session.on_resume = lambda _session: self._forget_waiter(waiter)
        session.notes = session.notes or {}
        session.notes[UNBLOCK_NOTE] = lambda with_error: self._end_wait(
            waiter, UNBLOCKED if with_error else poll(offset)[1]
        )
        self.ask_offsets()
        return BLOCKED

    def _wake_for(self, waiter: Waiter) -> None:
        """Makes sure of a tick by its deadline. A tick for each WAIT would cost more than the wait."""
        deadline_ms = waiter.deadline_ms
        is_sooner = deadline_ms is not None and deadline_ms < (self._waits_due_ms or inf)
        if is_sooner:
            self._waits_due_ms = deadline_ms
        if is_sooner or waiter.for_disk:
            self._wake()

    def end_waits(self) -> None:
        """Ends all waits with an error, because this node has become a replica."""
        for waiter in list(self._waiters):
            self._end_wait(waiter, NO_PRIMARY)

    def ask_offsets(self) -> None:
        """Makes every replica acknowledge at once."""
        self.append([b"REPLCONF", b"GETACK", b"*"])

    def ask_always(self, always: bool) -> None:
        """Makes Grapevine replicas acknowledge every batch, or only periodically again.

        A redis-server ignores the argument, and answers once as for any GETACK.
        """
        self.append([b"REPLCONF", b"GETACK", b"ALWAYS" if always else b"SELDOM"])

    def drop_all(self, reason: str) -> None:
        """Disconnects all replicas, so that they send a new PSYNC after our history has changed."""
        for replica in list(self.source.attached()):
            session = self._pump.sessions.get(replica.session_id)
            if session is not None:
                self._pump.close(session, reason)
        self._absent.clear()

    def send_away(self, why: str) -> None:
        """Notifies Grapevine replicas that we cannot serve, so that one of them may take over. Their partial
        resyncs get the same reply until `no_lease` is cleared. Replicas without a copy, or outside the
        cluster (a redis-server), are served as usual.
        """
        self.no_lease = why
        for replica in list(self.source.attached()):
            session = self._pump.sessions.get(replica.session_id)
            if session is not None and replica.member_id and replica.stage is SyncStage.ONLINE:
                self._pump.close(session, why)

    def on_close(self, session: Session) -> None:
        """Called when a session of the pump has ended."""
        self.databases.forget(session.id)
        if session.id in self.source.replicas:
            replica = self.source.replicas[session.id]
            stage = replica.stage
            # The engine itself closes an online replica at the limit.
            behind_bytes = self._engine.effects.offset - max(replica.offset, replica.ack_offset)
            is_overrun = stage is SyncStage.ONLINE and behind_bytes >= self._settings().window_bytes
            if not is_overrun:
                self._await_return(replica)
            self.source.happened(session.id, ReplicaEvent.OVERRUN if is_overrun else ReplicaEvent.CLOSED)
            self.check_ring()
            self._wake()
            if stage is not SyncStage.GREETING:
                log.info("replica %s disconnected: %s", session.address, session.close_reason)
                self.listener.replica_leaves()

    def _await_return(self, replica: Replica) -> None:
        """Keeps the backlog of a member that is cut off. One whose process ends is heard until then."""
        # Its last acknowledgements may arrive after the cut, just ahead of its close.
        is_just_back = replica.back_ms is not None and not self._is_long_ago(replica.back_ms)
        is_silent = is_just_back or self._is_long_ago(replica.heard_ms)
        if replica.epoch >= 0 and replica.stage is SyncStage.ONLINE and (is_silent or self.no_lease):
            # It has got more than it has acknowledged, and the pump has kept what it lacks.
            replica.offset = max(replica.ack_offset, self._engine.effects.start)
            self._absent[replica.member_id] = replica

    def _is_long_ago(self, time_ms: int) -> bool:
        """Whether an acknowledgement has been due since then."""
        return self._clock_ms() - time_ms > self._settings().ack_period_ms + IDLE_BEAT_MS

    def _is_awaited(self, absent: Replica) -> bool:
        links = (each for each in self.source.attached() if each.member_id == absent.member_id)
        is_back = any(each.session_id > absent.session_id for each in links)
        is_overdue = self._clock_ms() - absent.heard_ms > self._settings().timeout_ms
        return not (is_back or is_overdue) and self._engine.effects.can_continue_from(absent.offset)

    # --- timers -------------------------------------------------------------------------------------------
    def advance(self) -> int | None:
        """Starts or continues a snapshot for the waiting replicas.

        Returns:
            The ms until the next call. 0 means after the next turn; None means after `wake`.
        """
        if self._round is not None:
            return self._go_on(self._round)
        if self.source.waiting():
            return self._begin_round()
        return None

    def close(self) -> None:
        """Ends the snapshot in progress, if there is one."""
        if self._round is not None:
            self._round.snapshot.close()
            self._round = None

    def tick(self, now_ms: int, *, pings: bool = True) -> int:
        """Sends pings, drops silent and overrun replicas, ends waits. Returns the next call's time in ms."""
        settings = self._settings()
        for replica in self.source.syncing():
            session = self._pump.sessions.get(replica.session_id)
            if session is not None:
                moved_bytes = session.input_bytes + session.output_bytes
                self.source.moved(replica.session_id, moved_bytes, now_ms)
        for session_id in self.source.silent(now_ms, settings.timeout_ms):
            text = f"the replica was silent for more than {settings.timeout_ms} ms (repl-timeout)"
            self._drop(session_id, ReplicaEvent.SILENT, text)
        self.check_ring()
        pings = pings and not self.may_have_successor
        if pings and any(True for _ in self.source.attached()) and self._is_ping_due(now_ms):
            self._pinged_ms = now_ms
            self.append([b"PING"])
            for replica in self.source.waiting() if self._round is not None else []:  # they may wait long
                session = self._pump.sessions.get(replica.session_id)
                if session is not None:
                    session.write(b"\n")
        self._answer_waiters(now_ms)
        due_ms = [on_beat(now_ms + 1000, IDLE_BEAT_MS, late_ms=IDLE_BEAT_MS)]
        if self._waits_due_ms is not None and self._waits_due_ms <= now_ms:
            deadlines_ms = (each.deadline_ms for each in self._waiters if each.deadline_ms is not None)
            self._waits_due_ms = min(deadlines_ms, default=None)
        due_ms += [] if self._waits_due_ms is None else [self._waits_due_ms]
        due_ms += [now_ms + DISK_POLL_INTERVAL_MS for waiter in self._waiters if waiter.for_disk]
        members = [each for each in self.source.attached() if each.epoch >= 0]
        due_ms += [self._check_cut(each, now_ms, pings=pings) for each in members]
        return min(due_ms)

    def _is_ping_due(self, now_ms: int) -> bool:
        """In a stop, a PING would outdate the snapshot just written. So it waits as long as it safely can."""
        if self._pinged_ms is None:
            return True
        settings, silent_ms = self._settings(), now_ms - self._pinged_ms
        may_wait = silent_ms < settings.timeout_ms * 3 // 4
        return silent_ms >= settings.ping_period_ms and not (may_wait and self.expects_stop())

    def _check_cut(self, replica: Replica, now_ms: int, *, pings: bool) -> int:
        """Drops a silent cluster replica that our packets do not reach. Returns the next check's time."""
        settings = self._settings()
        missed_ms = replica.heard_ms + settings.ack_period_ms
        if now_ms <= missed_ms:
            return next_beat_ms(missed_ms, IDLE_BEAT_MS)
        if pings and replica.stage is SyncStage.ONLINE and replica.probed_ms <= replica.heard_ms:
            replica.probed_ms = now_ms
            self.append([b"PING"])
        cut_ms = missed_ms + settings.cut_timeout_ms
        if now_ms < cut_ms:
            return cut_ms
        session = self._pump.sessions.get(replica.session_id)
        if session is not None and self.retransmissions(session):
            self._await_return(replica)
            self._drop(session.id, ReplicaEvent.SILENT, "it is silent, and packets to it stay unconfirmed")
            self.check_ring()
        return next_beat_ms(now_ms, IDLE_BEAT_MS)

    def lags(self) -> dict[object, Lag]:
        """How far each replica is behind, by its session id. A tool that only wants a snapshot is none."""
        lags: dict[object, Lag] = {}
        offset, sending = self._engine.effects.offset, self._round
        for replica in self.source.attached():
            session = self._pump.sessions.get(replica.session_id)
            if session is None or replica.rdb_only or replica.stage is SyncStage.WAITING:
                continue
            name, is_member = f"replica {replica.address}:{replica.port}", bool(replica.member_id)
            if replica.stage is SyncStage.ONLINE:
                fed_offset = self.fed_offset(session)
                lags[session.id] = Lag(name, offset - fed_offset, fed_offset, is_member=is_member)
                continue
            buffered_bytes, copied = offset - replica.offset, 1.0
            if sending is not None and replica in sending.taking:
                # The old values of changed keys have a buffer of their own, with the same limit.
                buffered_bytes = max(buffered_bytes, sending.snapshot.waiting_bytes)
                copied = sending.snapshot.progress
            moved_bytes = session.input_bytes + session.output_bytes
            lags[session.id] = Lag(name, buffered_bytes, moved_bytes, copied, is_member=is_member)
        return lags

    def is_drained(self, offset: int, member_id: str, *, on_disk: bool = False) -> bool:
        """Whether the replica `member_id` has acknowledged up to `offset`.

        Args:
            on_disk: `member_id` must also have flushed its AOF that far.
        """
        return any(
            replica.member_id == member_id
            and replica.ack_offset >= offset
            and (not on_disk or replica.synced_offset >= offset)
            for replica in self.source.attached()
        )

    def append(self, args: list[bytes]) -> None:
        """Sends the replicas a command that changes no data; after `seal`, only once that ends."""
        effects = self._engine.effects
        if self._deferred is not None:
            self._deferred = [*(each for each in self._deferred if each != args), args]
        elif not self.is_replica():  # a replica only forwards its primary's stream
            effects.append(max(effects.database, 0), args)
            self._pump.interrupt()

    def seal(self) -> None:
        """Ends the stream for a handover, with a request to acknowledge it. Clients must be held."""
        if self._deferred is None:
            self.ask_offsets()
            self._deferred = []

    def unseal(self, *, leads: bool) -> None:
        """Ends `seal`, if it holds. `leads`: the handover has failed, so the deferred commands are sent."""
        deferred, self._deferred = self._deferred, None
        if deferred and leads:
            for args in deferred:
                self.append(args)

    # --- inside -------------------------------------------------------------------------------------------
    def _capabilities(self, replica: Replica) -> Capabilities:
        return capabilities_of(replica, replica.version, self._settings().assumed_rdb_version)

    def _check_capabilities(self, replica: Replica) -> int:
        """Returns the offset from which the replica understands every command in our stream.

        Raises CommandError if a key uses a feature that the replica lacks.
        """
        capabilities = self._capabilities(replica)
        plain_from = self.flushes.readable_from(replica)
        for feature, (find_key, _) in _FEATURES.items():
            if capabilities.supports(feature):
                continue
            if (key := find_key(self._engine.keyspace)) is not None:
                self._refuse(replica, capabilities.refusal(feature, key))
            if feature not in self._unused_from:
                self._watch(feature, self._engine.effects.offset)
            plain_from = max(plain_from, self._unused_from[feature])
        return plain_from

    def _refuse(self, replica: Replica, text: str) -> NoReturn:
        where = f"{replica.address}:{replica.port}"
        if where not in self._refusals_noted and len(self._refusals_noted) < REFUSALS_NOTED_MAX:
            self._refusals_noted.add(where)  # log once: the replica retries every second
            log.warning("replica %s refused: %s", where, text)
        # After any other error code a redis-server falls back to SYNC, and then retries without a pause.
        raise CommandError(f"NOMASTERLINK {text}")

    def _watch(self, feature: Feature, offset: int) -> None:
        self._unused_from[feature] = offset
        setattr(self._engine.keyspace, _FEATURES[feature][1], partial(self._before_use, feature))

    def _before_use(self, feature: Feature) -> None:
        """Disconnects the replicas that lack a feature which a key is about to use."""
        setattr(self._engine.keyspace, _FEATURES[feature][1], None)  # once is enough
        del self._unused_from[feature]
        self._refusals_noted.clear()
        for replica in list(self.source.attached()):
            capabilities = self._capabilities(replica)
            session = self._pump.sessions.get(replica.session_id)
            if session is not None and not capabilities.supports(feature):
                text = capabilities.refusal(feature, None)
                log.warning("replica %s:%d rejected: %s", replica.address, replica.port, text)
                self._pump.close(session, text)

    def _continue(self, session: Session, replica: Replica, decision: Continue) -> Reply:
        if self.source.happened(session.id, ReplicaEvent.ASKS_CONTINUE) is ReplicaAction.REFUSE:
            return NO_REPLY
        line, replica.proof_offset = b"+CONTINUE", self._engine.effects.offset
        if "psync2" in replica.capabilities:
            line += b" " + self._history().id.encode()
            if END_CAPABILITY in replica.capabilities:
                line += b" %d" % replica.proof_offset
        session.write(line + b"\r\n")
        replica.offset = decision.offset
        replica.ack_offset = decision.offset
        keep_backlog(self._engine)
        session.start_feed(decision.offset)
        if replica.epoch >= 0 and decision.offset < replica.proof_offset:
            self.ask_offsets()  # so that it reports as soon as it has caught up
        self.listener.replica_online()
        self.on_new_reader()
        self.partial_sync_count += 1
        log.info("replica %s resumes from offset %d", session.address, decision.offset)
        return NO_REPLY

    def _send_functions(self, session: Session, replica: Replica) -> Reply:
        if not (replica.rdb_only and replica.plain_sync):
            raise CommandError("ERR a filtered snapshot needs REPLCONF rdb-only 1 and SYNC")
        content = functions_snapshot(self._engine)
        session.write(b"$%d\r\n%b" % (len(content), content))
        session.close_after_reply("it asked for functions only")
        return NO_REPLY

    def _start_stream(self, session: Session, replica: Replica) -> None:
        if replica.rdb_only:
            session.close_after_reply("it asked for a snapshot only")
            return
        effects = self._engine.effects
        if not effects.can_continue_from(replica.offset):
            self._drop_overrun(replica)
            return
        session.start_feed(replica.offset)
        self.listener.replica_online()
        log.info("replica %s is in sync from offset %d on", session.address, replica.offset)

    def _drop(self, session_id: int, event: ReplicaEvent, text: str) -> None:
        session = self._pump.sessions.get(session_id)
        self.source.happened(session_id, event)
        if session is not None:
            log.warning("replica %s dropped: %s", session.address, text)
            self._pump.close(session, text)

    def drop_replicas(self, text: str) -> None:
        """Closes all links, and keeps no backlog for them."""
        for replica in list(self.source.attached()):
            self._drop(replica.session_id, ReplicaEvent.OVERRUN, text)
        self._absent.clear()
        self._engine.effects.keep_for_feeds(None)

    def _drop_overrun(self, replica: Replica) -> None:
        self._engine.event_counts["replicas_over_limit"] += 1
        text = (
            f"its full sync took too long: it needs offset {replica.offset}, the backlog begins at"
            f" {self._engine.effects.start} (its limit is that of client-output-buffer-limit replica)"
        )
        self._drop(replica.session_id, ReplicaEvent.OVERRUN, text)

    def check_ring(self) -> None:
        """Reserves the backlog that full syncs need, drops overrun replicas, and shrinks a grown ring."""
        effects = self._engine.effects
        for replica in self.source.syncing():
            if not effects.can_continue_from(replica.offset):
                self._drop_overrun(replica)
        if self._absent:
            self._absent = {name: each for name, each in self._absent.items() if self._is_awaited(each)}

        needed = [replica.offset for replica in (*self.source.syncing(), *self._absent.values())]
        needed += self.kept_for.values()
        effects.keep_for_syncs(min(needed, default=None))
        backlog_bytes = self._settings().backlog_bytes
        if effects.capacity_bytes != backlog_bytes and effects.offset - effects.oldest_needed < backlog_bytes:
            effects.resize(backlog_bytes)

    def _begin_round(self) -> int:
        settings = self._settings()
        taking = self.source.waiting()
        newest = self._capabilities(taking[0]).newest_version
        facts = script_facts(self._engine)
        if self.is_replica():  # a forwarded stream need not begin with SELECT, unlike our own
            facts[STREAM_DATABASE] = b"%d" % self._stream_database()
        try:
            snapshot = PacedSnapshot(
                self._engine,
                facts,
                limit_bytes=settings.window_bytes,
                newest_version=newest,
                graphs=any(RANKING_CAPABILITY in replica.capabilities for replica in taking),
                step_us=settings.step_us,
                step_share=settings.step_share,
                clock_ms=self._clock_ms,
                work_us=self._work_us,
            )
        except SnapshotBusy as error:
            log.info("full sync postponed: %s", error)
            return BUSY_RETRY_MS
        except SnapshotError as error:  # the replica has announced another version since its PSYNC
            self._drop(taking[0].session_id, ReplicaEvent.CLOSED, str(error))
            return 0
        if "eof" not in taking[0].capabilities:
            self._spool(taking[0], snapshot)
            return 0
        taking = [replica for replica in taking if "eof" in replica.capabilities]
        if snapshot.version >= VERSION_FIELDS:  # the others wait for a snapshot of their own
            taking = [replica for replica in taking if self._capabilities(replica).newest_version == newest]
        mark = self._new_id()[:MARK_BYTES].encode()
        self._round = _Round(snapshot, mark, self._begin(taking, mark))
        return 0

    def _spool(self, replica: Replica, snapshot: PacedSnapshot) -> None:
        """Sends a snapshot to a replica that needs its length first."""
        session_id = replica.session_id

        def ended(trouble: str) -> None:
            if trouble:
                self._drop(session_id, ReplicaEvent.OVERRUN, trouble)
                return
            self.source.happened(session_id, ReplicaEvent.SENT)
            # Such a replica knows where the snapshot ends and need not ACK. It has confirmed nothing yet.
            self.acknowledged(self._pump.sessions[session_id], 0)

        self._begin([replica], b"")
        assert self.spool is not None  # `ask_full` has checked this
        self.spool.send(
            snapshot,
            self._pump.sessions[session_id],
            wanted=lambda: self.source.replicas.get(session_id) is replica,
            sent=ended,
        )

    def _begin(self, taking: list[Replica], mark: bytes) -> list[Replica]:
        """Announces a snapshot to these replicas. No write may have run since the snapshot started.

        Args:
            mark: the snapshot's end mark; empty if its length is sent first.
        """
        effects = self._engine.effects
        effects.reselect()
        for replica in taking:
            replica.offset = replica.proof_offset = effects.offset
            replica.heard_ms = self._clock_ms()
            self.source.happened(replica.session_id, ReplicaEvent.BEGINS)
            line = b"+FULLRESYNC %s %d\r\n" % (self._history().id.encode(), effects.offset)
            form = b"$EOF:" + mark + b"\r\n" if mark else b""
            self._write(replica, (b"" if replica.plain_sync else line) + form)
        self.check_ring()
        self.full_sync_count += len(taking)
        return taking

    def _go_on(self, sending: _Round) -> int:
        self.check_ring()
        sending.taking = [r for r in sending.taking if self.source.replicas.get(r.session_id) is r]
        if not sending.taking:
            self.close()
            return 0
        settings, sessions = self._settings(), self._pump.sessions
        sending.full = any(
            sessions[replica.session_id].output_pending_bytes >= settings.pending_bytes
            for replica in sending.taking
        )
        if sending.full:
            return ROOM_POLL_MS
        rest_ms = sending.snapshot.rest_ms(self._ring_fill(sending))
        if rest_ms > 0:
            return rest_ms

        def send(piece: bytes) -> None:
            for replica in sending.taking:
                self._write(replica, piece)

        try:
            more = sending.snapshot.step(send)
        except SnapshotError as error:
            log.error("full sync failed: %s", error)
            for replica in sending.taking:
                self._drop(replica.session_id, ReplicaEvent.OVERRUN, str(error))
            self.close()
            return 0
        if not more:
            send(sending.mark)
            for replica in sending.taking:
                replica.heard_ms = self._clock_ms()
                self.source.happened(replica.session_id, ReplicaEvent.SENT)
                where = f"{replica.address}:{replica.port}"
                log.info("full sync: %d bytes to %s", sending.snapshot.written_bytes, where)
                if replica.rdb_only:  # it will not acknowledge
                    self._start_stream(sessions[replica.session_id], replica)
            self.close()
        return 0

    def _ring_fill(self, sending: _Round) -> float:
        """Estimates the share of the window in use when the snapshot ends, at the current write rate."""
        written_bytes = self._engine.effects.offset - min(replica.offset for replica in sending.taking)
        progress = max(sending.snapshot.progress, FIRST_PROGRESS)
        return min(1.0, written_bytes / self._settings().window_bytes / progress)

    def _write(self, replica: Replica, data: bytes) -> None:
        session = self._pump.sessions.get(replica.session_id)
        if session is not None:
            session.on_drained = self._on_drained
            session.write(data)

    def _on_drained(self, session: Session) -> None:
        session.on_drained = None
        if self._round is not None and self._round.full:
            self._wake()

    def _answer_waiters(self, now_ms: int) -> None:
        for waiter in list(self._waiters):
            met, reply = waiter.poll(waiter.offset)
            if met or (waiter.deadline_ms is not None and now_ms >= waiter.deadline_ms):
                self._end_wait(waiter, reply)

    def _end_wait(self, waiter: Waiter, reply: Reply) -> None:
        self._forget_waiter(waiter)
        waiter.session.on_resume = None
        waiter.session.unblock(reply)

    def _forget_waiter(self, waiter: Waiter) -> None:
        if waiter in self._waiters:
            self._waiters.remove(waiter)
        if waiter.session.notes is not None:
            waiter.session.notes.pop(UNBLOCK_NOTE, None)
