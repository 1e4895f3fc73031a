"""Coordinates the backups and restores of this node, with their clients and timeouts.

The connection that sends BACKUP PREPARE owns the backup. Closing it ends the pause of writes and discards the
snapshot or the partly restored data. Only one backup or restore runs at a time.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from foundation.slots import SLOT_COUNT
from node.backups.backup_commands import BackupCommands
from node.backups.cluster_state import ClusterState
from node.backups.dump import DumpStage, ShardDump
from node.backups.manifest import Ranges, slot_set, write_slots
from node.backups.old_keys import set_databases_aside
from node.backups.present_keys import check_present, room_bytes, room_bytes_max, spare_bytes
from node.backups.restore import BadBackup, ShardRestore
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.backups.strays import stray_facts
from node.config.config import Config
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SnapshotError
from node.engine.data.snapshot import SnapshotBusy
from node.engine.requests.engine import Engine
from node.engine.requests.phrases import Cause
from node.engine.requests.reply import BLOCKED, OK, CommandError, Failure, Reply
from node.engine.requests.session import Session
from node.engine.scripts.functions import library_codes
from node.engine.sockets.pump import boottime_ms
from node.replication.manager import ReplicationManager
from node.replication.sessions import Sessions
from node.slot_databases import filled_slots, slot_size
from node.slots.shard_ids import shard_id_of
from node.snapshots.paced_snapshot import PacedSnapshot, take_functions
from node.snapshots.saved_indexes import indexes_of
from node.version import GRAPEVINE_VERSION

if TYPE_CHECKING:
    from node.cluster.member_node import ClusterNode
    from node.cluster.shard_role import ShardRole

log = logging.getLogger("grapevine.backups")

HOLD_MS_MAX: Final = 5_000
POLL_INTERVAL_MS: Final = 50  # how often a restore checks that this node is still the primary
OWNER: Final = "backup"


@dataclass(frozen=True, slots=True)
class Place:
    """The part of the data for which this node is primary."""

    cluster_id: str
    member_id: str
    shard_id: str
    epoch: int
    ranges: Ranges


def check_keys_placed(role: ShardRole) -> None:
    """Raises CommandError (TRYAGAIN) if a backup now would have old keys of this primary, or lack some."""
    if role.misplaced_keys.superseded():
        raise CommandError("TRYAGAIN slots have just left this node, and it still has their old keys")
    for slot, target in role.routes.migrating.items():
        if not role.topology.ranges_of(shard_id_of(role.topology, target)):
            raise CommandError(
                f"TRYAGAIN keys of slot {slot} are at a shard without slots, which a backup leaves out:"
                " finish the move, or run redis-cli --cluster fix"
            )


def _check_transit(keyspace: Keyspace, sent_expiries_ms: Mapping[tuple[int, bytes], int]) -> None:
    """Raises CommandError (TRYAGAIN) if a restore would take a copy from MIGRATE that outlives its key."""
    for place, sent_ms in sent_expiries_ms.items():
        if not keyspace.exists(*place):
            raise CommandError("TRYAGAIN MIGRATE has yet to delete a key at its target")
        expiry_ms = keyspace.expiry_ms(*place)  # -1: none
        if expiry_ms >= 0 and not 0 <= sent_ms <= expiry_ms:
            raise CommandError("TRYAGAIN MIGRATE has yet to shorten the TTL of a key at its target")


def _stray_facts(role: ShardRole, owned: Ranges) -> dict[bytes, bytes | int]:
    keyspace, routes = role.engine.keyspace, role.routes
    counts = {slot: slot_size(keyspace, slot) for slot in set(filled_slots(keyspace)) - slot_set(owned)}
    targets = {slot: shard_id_of(role.topology, member) for slot, member in routes.migrating.items()}
    return stray_facts(counts, routes.importing, targets)


class Backups:
    """The backups and restores of one node. Start `run` as a task.

    Args:
        cluster: returns this node as a cluster member, once it is one.
        local: handles the backups on this node's own disk.
        state: returns the users and settings for a backup.
        clock_ms: monotonic. now_s: Unix time. work_us: processor time of this thread.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        replication: ReplicationManager,
        config: Config,
        cluster: Callable[[], ClusterNode | None],
        local: BackupCommands,
        *,
        state: Callable[[], ClusterState] = ClusterState,
        clock_ms: Callable[[], int] = boottime_ms,
        now_s: Callable[[], float] = time.time,
        work_us: Callable[[], int] = lambda: time.thread_time_ns() // 1_000,
    ) -> None:
        self._engine = engine
        self._pump = pump
        self._replication = replication
        self._config = config
        self._cluster = cluster
        self.local = local
        self._state = state
        self._clock_ms = clock_ms
        self._now_s = now_s
        self._work_us = work_us
        self._session: Session | None = None  # the owner of the current backup or restore
        self._outgoing: ShardDump | None = None
        self._incoming: ShardRestore | None = None
        self._place: Place | None = None  # our shard and slots at the start of the restore
        self._reader: Session | None = None  # the client that is blocked in BACKUP READ
        self._announcers: set[Session] = set()  # of a restore at our primary
        self._woken = trio.Event()

    @property
    def restoring(self) -> ShardRestore | None:
        """The restore that is under way here."""
        return self._incoming

    # --- backing up -----------------------------------------------------------------------------------------
    def prepare(self, session: Session) -> Reply:
        """BACKUP PREPARE: checks that a backup can begin here, and replies with the shard's status.

        Raises:
            CommandError: it cannot begin; TRYAGAIN if that is temporary.
        """
        return self._prepare(session, self._check_place())

    def _prepare(self, session: Session, place: Place) -> Reply:
        self._check_free(session)
        if not self._engine.keyspace.snapshot_ready():
            raise CommandError("TRYAGAIN no snapshot can begin just now: their numbers are being reset")
        self._end(self._session)
        self._session = session
        session.may_idle = True
        self._outgoing = ShardDump(
            self._take_snapshot,
            self._clock_ms(),
            self._replication.settings.timeout_ms,
            self._engine.evictor.ceiling_bytes,
        )
        self._woken.set()
        return self._status(place)

    def hold(self, session: Session, hold_ms: int) -> Reply:
        """BACKUP HOLD: pauses writes until BACKUP BEGIN, for at most `hold_ms`.

        Raises:
            CommandError: TRYAGAIN while another shard has a copy of a key that outlives it.
        """
        outgoing = self._of(session)
        _check_transit(self._engine.keyspace, self.local.jobs.keys_in_transit)
        self._engine.pause(outgoing.hold(self._clock_ms(), hold_ms), False, OWNER)
        self._woken.set()
        return OK

    def begin(self, session: Session, save: Callable[[], PacedSnapshot] | None = None) -> Reply:
        """BACKUP BEGIN: starts the snapshot and resumes writes. For `save`, see ShardDump.begin."""
        reply, role = self._begin(session, self._check_settled, save), self._role_with_slots()
        return reply if role is None else {**reply, **_stray_facts(role, self._current_place().ranges)}

    def _role_with_slots(self) -> ShardRole | None:
        cluster = self._cluster()
        return cluster.shard_role if cluster is not None and self._engine.cluster else None

    def _check_settled(self) -> Place:
        """Like `_check_place`, and our keys must agree with the slots that it names."""
        if (role := self._role_with_slots()) is not None:
            role.observe()  # slots that have just become ours may still be hidden
            if role.election.leads:
                check_keys_placed(role)
        return self._check_place()

    def salvage(self, session: Session) -> Reply:
        """BACKUP SALVAGE: begins a snapshot of this node's copy, in any role and without a lease.

        Raises:
            CommandError: TRYAGAIN while the copy is being loaded or replaced.
        """
        cluster, replication = self._cluster(), self._replication
        if cluster is None:
            raise CommandError("ERR BACKUP SALVAGE is for members of a cluster: use BACKUP PREPARE")
        if replication.copy.is_loading or replication.copy.is_syncing or not replication.copy.is_whole:
            raise CommandError("TRYAGAIN this node has no complete copy of its data just now")
        shard = cluster.election.shard
        epoch, ranges = replication.copy.position[0], cluster.topology.ranges_of(shard.id)
        place = Place(cluster.service.cluster_id, cluster.id, shard.id, epoch, ranges)
        self._prepare(session, place)
        self._of(session).hold(self._clock_ms(), HOLD_MS_MAX)  # no other shard waits for this moment
        return self._begin(session, lambda: place)

    def _begin(
        self,
        session: Session,
        find_place: Callable[[], Place],
        save: Callable[[], PacedSnapshot] | None = None,
    ) -> Mapping[bytes, Reply]:
        outgoing = self._of(session)
        try:
            place = find_place()
            began_s = self._now_s()
            snapshot = outgoing.begin(self._clock_ms(), save)
        except SnapshotBusy as error:
            raise CommandError(f"TRYAGAIN {error}") from None
        except SnapshotError as error:
            raise CommandError(f"ERR {error}") from None
        finally:
            self._let_go()
        if snapshot is None:
            raise CommandError(
                "TRYAGAIN writes are not held any more, so the backup would not be consistent across shards"
            )
        self._woken.set()
        log.info("starting a backup of %d keys for %s", snapshot.entries, session.address)
        return {
            **self._status(place),
            b"time-ms": int(began_s * 1000),
            b"history": self._replication.history.id.encode(),
            b"offset": self._replication.offset,
            b"rdb-version": snapshot.version,
        }

    def read(self, session: Session) -> Reply:
        """BACKUP READ: replies with the next piece of the snapshot when it is ready; empty at the end."""
        if self.local.has_opened(session):
            return self.local.read(session)
        outgoing = self._of(session)
        if outgoing.snapshot is None:
            raise CommandError("ERR BACKUP BEGIN or BACKUP OPEN comes before BACKUP READ")
        if not session.may_block:
            raise CommandError("ERR BACKUP READ cannot wait here")
        piece = outgoing.take(self._clock_ms())
        self._woken.set()
        if piece is not None:
            return piece
        self._reader = session
        session.on_resume = self._forget_reader
        return BLOCKED

    def keep(self, session: Session, name: str) -> Reply:
        """BACKUP KEEP: writes the snapshot to a local file."""
        return self.local.keep(session, name, self.hand_over(session), lambda: self._session is session)

    def hand_over(self, session: Session) -> PacedSnapshot:
        """The snapshot that BACKUP BEGIN has started. The caller writes and closes it."""
        snapshot = self._of(session).hand_over()
        if snapshot is None:
            raise CommandError("ERR BACKUP KEEP comes right after BACKUP BEGIN")
        return snapshot

    # --- restoring ------------------------------------------------------------------------------------------
    def check_restore(self, session: Session, order: RestoreOrder) -> Mapping[bytes, Reply]:
        """BACKUP RESTORE CHECK: refuses like `restore`, and replies with what a backup must fit into."""
        place, engine = self._check_place(), self._engine
        self._check_free(session)
        check_present(session, order)
        if not order.needs_empty_cluster:
            self.check_undisturbed()
        return {
            **self._status(place),
            b"database-count": engine.database_layout.count,
            b"spread": engine.database_layout.text.encode(),
            b"spread-is-set": int(engine.database_layout.isolated),
            b"room-bytes": room_bytes(engine, order),
            b"room-bytes-max": room_bytes_max(engine, order),
            b"spare-bytes": spare_bytes(session, order),
        }

    def check_undisturbed(self) -> None:
        """Raises CommandError if keys arrive from other servers, or leave for them."""
        cluster, keyspace = self._cluster(), self._engine.keyspace
        if cluster is not None and cluster.topology.follow.mode != "none":
            raise CommandError(
                "ERR this cluster follows another, or is fenced: run grapevine follow --promote"
            )
        if (role := self._role_with_slots()) is not None:
            has_hidden = any(map(keyspace.size, range(keyspace.shown_count, keyspace.database_count)))
            if has_hidden or role.migrations.outgoing() or role.routes.migrating or role.routes.importing:
                raise CommandError("TRYAGAIN slots are moving")

    def restore(self, session: Session, order: RestoreOrder = INTO_EMPTY) -> Reply:
        """BACKUP RESTORE: begins a restore. Clients get LOADING until BACKUP COMMIT."""
        status, data = self.check_restore(session, order), self._replication.data
        self._end(self._session)
        self._session, self._place = session, self._current_place()
        session.may_idle = True
        slots = slot_set(self._place.ranges)
        chosen = None if len(slots) == SLOT_COUNT else sorted(slots)
        self._woken.set()
        log.info("a backup is being restored, from %s", session.address)
        if order.databases is None:
            data.begin_restore()
        else:
            data.begin_restore(partial(set_databases_aside, self._engine, order.databases))
        keyspace = self._engine.keyspace
        keeps_others = any(map(keyspace.size, range(keyspace.shown_count)))
        make_room = partial(data.give_up_replaced, keeps_others=keeps_others)
        self._incoming = ShardRestore(self._engine, chosen, order, make_room)
        return status

    def announce(self, session: Session) -> Reply:
        """BACKUP ANNOUNCE: a replica's clients get LOADING until it has the restored data."""
        self._announcers.add(session)
        session.may_idle = True
        self._replication.data.note_restore(is_awaited=True)
        return OK

    def begin_file(self, session: Session, name: str, chosen: Ranges | None, *, strays: bool) -> Reply:
        """BACKUP FILE: names the file that the following BACKUP WRITE commands carry."""
        self._fill(session, lambda incoming: incoming.begin_file(name, chosen, strays=strays))
        return OK

    def write(self, session: Session, data: bytes) -> Reply:
        """BACKUP WRITE: receives the next piece of the file, of any size."""
        self._fill(session, lambda incoming: incoming.feed(data))
        return OK

    def finish(self, session: Session) -> Reply:
        """BACKUP FINISH: ends the file, and replies with the counts of restored and skipped keys."""
        incoming = self._fill(session, lambda incoming: incoming.end_file())
        restored = incoming.restored
        rare_facts: dict[bytes, bytes | int] = {
            b"duplicates": restored.duplicates,
            b"unwanted": restored.unwanted,
            b"captured": restored.captured,
            b"changes-slots": int(incoming.changes_slots),
            b"left-out": "\n".join(self._left_out(incoming)).encode(),
            b"namespaces": "\n".join(incoming.namespaces).encode(),
            b"spread-databases": incoming.setting_to_adopt.encode(),
            b"doubtful-databases": "\n".join(map(str, incoming.doubtful_databases(session))).encode(),
        }
        counts = {b"keys": restored.keys, b"expired": restored.expired, b"others": restored.others}
        return {**counts, **{name: fact for name, fact in rare_facts.items() if fact}}

    def _left_out(self, incoming: ShardRestore) -> list[str]:
        """Describes what the commit will not restore."""
        left_out, present = [*incoming.left_out], library_codes(self._engine)
        if incoming.order.databases is None:
            left_out += take_functions(self._engine, [*incoming.functions])
            take_functions(self._engine, present)  # that was a trial: the restore may still be called off
        elif incoming.functions.keys() - set(present):
            left_out.append("the function libraries, which belong to no database")
        return left_out

    def commit(self, session: Session) -> Reply:
        """BACKUP COMMIT: clients are served from now on.

        Raises:
            CommandError: TRYAGAIN without a lease; the restored data is kept for the next try.
        """
        incoming = self._fill(session, lambda incoming: incoming.end_file())
        if catalogs := incoming.catalogs:
            indexes = indexes_of(self._engine)
            assert indexes is not None, "only a whole node restores indexes"
            return indexes.restore(session, catalogs, incoming.order.covers, lambda: self._commit(session))
        return self._commit(session)

    def _commit(self, session: Session) -> Reply:
        cluster = self._cluster()
        if cluster is not None and cluster.shard_role.election.leads and not cluster.shard_role.has_lease:
            raise CommandError("TRYAGAIN this node has no lease just now")
        incoming = self._fill(session, lambda incoming: incoming.end_file())
        self._incoming = self._session = None
        left_out = [*incoming.left_out]
        if incoming.order.databases is None:
            left_out += take_functions(self._engine, [*incoming.functions])
        for what in left_out:
            log.warning("left out of the backup: %s", what)
        self._replication.data.end_restore(whole=True)
        restored = incoming.restored
        log.info("the backup is restored: %d keys, %d had expired", restored.keys, restored.expired)
        return OK

    def _fill(self, session: Session, work: Callable[[ShardRestore], None]) -> ShardRestore:
        incoming = self._incoming
        if incoming is None or session is not self._session:
            raise CommandError("ERR BACKUP RESTORE comes first; if it did, this node gave it up: see its log")
        try:
            self._check_unchanged()
            work(incoming)
        except (BadBackup, CommandError) as error:
            self._end(session)
            raise error if isinstance(error, CommandError) else CommandError(f"ERR {error}") from None
        return incoming

    def _check_unchanged(self) -> None:
        """Checks the epoch and slots, not the lease, which may lapse briefly while the voters change."""
        if self._replication.ending:
            raise CommandError("ERR this node is shutting down")
        if self._current_place() != self._place or self._replication.copy.is_whole:  # a new role has ended it
            raise CommandError("ERR this node leads another shard or other slots by now: begin again")

    # --- timeouts and closed connections --------------------------------------------------------------------
    def on_close(self, session: Session) -> None:
        """Ends the backup or restore of a session that has closed."""
        self.local.on_close(session)
        self._end(session)
        if session in self._announcers:
            self._announcers.remove(session)
            self._replication.data.note_restore(is_awaited=bool(self._announcers))

    def abandon_restore(self) -> None:
        """Call it before a shutdown, which can neither save nor hand over the old keys during a restore."""
        if self._incoming is not None:
            self._end(self._session)
        if self._announcers:
            self._announcers.clear()
            self._replication.data.note_restore(is_awaited=False)

    async def run(self) -> None:
        """Advances the current backup or restore, until cancelled."""
        while True:
            self._woken = trio.Event()
            wait_ms = self._advance()
            if wait_ms == 0:
                await trio.lowlevel.checkpoint()
                continue
            with trio.move_on_after(float("inf") if wait_ms is None else wait_ms / 1000):
                await self._woken.wait()

    def _advance(self) -> int | None:
        """Returns the ms until the next call, or None to wait until woken."""
        if self._incoming is not None:
            try:
                self._check_unchanged()
            except CommandError as error:
                log.warning("restore aborted: %s", error)
                self._end(self._session)
                return None
            return POLL_INTERVAL_MS
        outgoing = self._outgoing
        if outgoing is None:
            return None
        held = outgoing.stage is DumpStage.HOLDING
        now_ms = self._clock_ms()
        wait_ms = outgoing.advance(now_ms)
        if held and outgoing.stage is not DumpStage.HOLDING:
            log.warning("resuming writes: the backup that paused them did not begin in time")
            self._let_go()
        if outgoing.stage is DumpStage.FAILED:
            log.error("backup aborted: %s", outgoing.trouble)
            self._answer(Failure(f"ERR {outgoing.trouble}".encode()))
        elif self._reader is not None:
            piece = outgoing.take(now_ms)
            if piece is not None:
                self._answer(piece)
        return wait_ms

    def _answer(self, reply: Reply) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.on_resume = None
            reader.unblock(reply)

    def _forget_reader(self, _session: Session) -> None:
        self._reader = None

    # --- inside ---------------------------------------------------------------------------------------------
    def _check_place(self) -> Place:
        """Returns the shard and slots that this node serves as primary.

        Raises:
            CommandError: the node is not a primary, has no lease, or is handing its shard over.
        """
        place, cluster = self._current_place(), self._cluster()
        if self._engine.database_layout.reserved is not None:  # its keys may exist twice
            raise CommandError(f"TRYAGAIN {Cause.KIND_CHANGING.told()}")
        if cluster is not None and (not cluster.shard_role.has_lease or cluster.shard_role.handing_over):
            raise CommandError("TRYAGAIN this node does not lead its shard just now")
        return place

    def _current_place(self) -> Place:
        replication, cluster = self._replication, self._cluster()
        if replication.is_replica:
            raise CommandError("ERR this node is a replica: backups are made and restored at its primary")
        if cluster is None:
            return Place("", "", "", -1, ((0, SLOT_COUNT - 1),))
        role = cluster.shard_role
        if not role.election.leads:
            raise CommandError("TRYAGAIN this node does not lead its shard just now")
        shard = role.election.shard
        ranges = role.topology.ranges_of(shard.id)
        return Place(cluster.service.cluster_id, cluster.id, shard.id, shard.epoch, ranges)

    def _status(self, place: Place) -> Mapping[bytes, Reply]:
        keyspace = self._engine.keyspace
        used = [number for number in range(keyspace.shown_count) if keyspace.size(number)]
        return {
            b"cluster-id": place.cluster_id.encode(),
            b"member": place.member_id.encode(),
            b"shard": place.shard_id.encode(),
            b"epoch": place.epoch,
            b"slots": write_slots(place.ranges).encode(),
            b"cluster": int(self._engine.cluster),
            b"databases": keyspace.shown_count,
            b"database-max": max(used, default=0),
            b"keys": sum(keyspace.size(number) for number in used),
            b"bytes": keyspace.memory()["used_bytes"]
            + keyspace.memory()["saved_bytes"]
            + (keyspace.tier.stored_bytes if keyspace.tier else 0),
            b"version": GRAPEVINE_VERSION.encode(),
        }

    def _check_free(self, session: Session) -> None:
        other = self._session
        aborted = self._outgoing is not None and self._outgoing.stage is DumpStage.FAILED
        if other is not None and other is not session and not other.closing and not aborted:
            raise CommandError("TRYAGAIN " + Cause.ANOTHER_BACKUP.told(f", for {other.address}"))

    def _of(self, session: Session) -> ShardDump:
        outgoing = self._outgoing
        if outgoing is None or session is not self._session:
            raise CommandError("ERR BACKUP PREPARE comes first")
        if outgoing.stage is DumpStage.FAILED:
            raise CommandError(f"ERR {outgoing.trouble}")
        return outgoing

    def _take_snapshot(self) -> PacedSnapshot:
        settings, history = self._replication.settings, self._replication.history
        return PacedSnapshot(
            self._engine,
            {
                b"ctime": b"%d" % self._now_s(),
                b"used-mem": b"%d" % self._engine.keyspace.memory()["used_bytes"],
                b"repl-id": history.id.encode(),
                b"repl-offset": b"%d" % self._replication.offset,
                **self._state().to_aux(),
            },
            limit_bytes=settings.window_bytes,
            packed=self._config.flag("rdbcompression"),
            databases=range(self._engine.keyspace.shown_count),
            step_us=settings.step_us,
            step_share=settings.step_share,
            clock_ms=self._clock_ms,
            work_us=self._work_us,
        )

    def _let_go(self) -> None:
        self._engine.unpause(OWNER)
        self._pump.resume_stalled()

    def _end(self, session: Session | None) -> None:
        """Ends the backup or restore that this connection owns, if any."""
        if session is None or session is not self._session:
            return
        self._session = self._reader = None
        if self._outgoing is not None:
            if self._outgoing.stage is DumpStage.HOLDING:
                self._let_go()
            self._outgoing.close()
            self._outgoing = None
        if self._incoming is not None:
            self._incoming = None
            log.warning("the restore did not finish: its keys are deleted again")
            self._replication.data.end_restore(whole=False)
