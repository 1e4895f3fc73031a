"""Coordinates persistence: loads at the start, and saves on request, by `save` rules and at shutdown.

    startup    load()       loads the files while clients get LOADING (stored_data.py)
    running    tick()       a few times a second: starts a snapshot if a `save` rule is due
    shutdown   finish()     writes a last snapshot if `save` has rules, or on SHUTDOWN SAVE

One snapshot file is written at a time, while clients are served (saving.py). With `appendonly`, the node
loads the AOF (append_log.py) at startup. If there is no AOF yet, the snapshot file becomes its base.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from node import shard_state
from node.config.config import Config
from node.config.own_paths import own_path
from node.config.siblings import Siblings
from node.engine.data.rdb import SnapshotError
from node.engine.data.rdb_values import SnapshotOverrun
from node.engine.data.snapshot import SnapshotBusy
from node.engine.reports.info_sections import changes_since
from node.engine.reports.kept import do_not_keep, keep_until_changed, live
from node.engine.requests.engine import Engine
from node.engine.requests.reply import OK, CommandError, Failure, Reply, Status
from node.engine.requests.session import Session
from node.engine.scripts.shard_scripts import script_facts
from node.engine.sockets.pump import boottime_ms
from node.persistence.append_log import AppendLog, EffectsWriter
from node.persistence.clean_shutdown import record_end
from node.persistence.data_files import DataFiles
from node.persistence.file_locks import FileLocks
from node.persistence.loading import LoadError
from node.persistence.outdated_snapshot import Retirement, due_retirement, retire, rules_facts
from node.persistence.rules import RETRY_S, due, parse_rules
from node.persistence.stored_data import StoredData
from node.replication.copy_states import CopyEvent, CopyState
from node.replication.failover_command import FOREVER_MS
from node.replication.history import StreamPosition
from node.replication.manager import ReplicationManager
from node.replication.sessions import Sessions
from node.snapshots.disk import Blocking, Files
from node.snapshots.nameless_file import NamelessFile
from node.snapshots.paced_snapshot import PacedSnapshot
from node.snapshots.saving import SaveCancelled, write_snapshot
from node.write_refusals import Reason, WriteRefusals

if TYPE_CHECKING:
    from node.network.background_jobs import BackgroundJobs

log = logging.getLogger("grapevine.persistence")

BUSY_RETRY_MS: Final = 100
# Data is at risk and memory is held until a file is complete, so it gets more time than other snapshots.
STEP_US: Final = 300
STEP_SHARE: Final = 0.7
FLUSHALL_MS: Final = 1_000  # how long the reply to FLUSHALL waits for the new snapshot file
OVERFLOW_NAME: Final = "snapshot.overflow"
IN_PROGRESS: Final = "ERR Background save already in progress"
IN_PIECES: Final = "ERR this node has only a part of its data just now: the file would lose the rest"
# Redis's error texts, which client libraries recognise.
MISCONF: Final = (
    b"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk."
    b" Commands that may modify the data set are disabled, because this instance is configured to report"
    b" errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). Please check the"
    b" Redis logs for details about the RDB error."
)
NOT_ENDED: Final = Failure(b"ERR Errors trying to SHUTDOWN. Check logs.")


@dataclass(frozen=True, slots=True)
class _Moment:
    """A snapshot for the file, and the state of `Persistence` when it was taken."""

    snapshot: PacedSnapshot
    position: StreamPosition | None
    changes: int
    outdatings: int
    due_ms: int | None


@dataclass(slots=True)
class _Save:
    """A snapshot file that is being written."""

    began_ms: int
    hurry: bool  # no client is served any more, so the snapshot need not be paced
    wanted: bool = True
    snapshot: PacedSnapshot | None = None
    overruns: int = 0
    is_done: bool = False  # the file holds the present state already
    later: _Moment | None = None  # the save begins again with this one


@dataclass  # without slots, so that INFO can watch it
class _SaveStatus:
    """Past results, for INFO."""

    saved_s: int  # LASTSAVE: Unix time of the last good file, or of the start
    saved_ms: int
    tried_ms: int
    took_s: int = -1
    trouble: str = ""  # why the last save has failed
    saves: int = 0
    without_rules: bool = False  # there were no `save` rules when the last file was written
    failures: int = 0  # consecutive failures

    @property
    def good(self) -> bool:
        return not self.trouble


class Persistence(DataFiles):
    """The files of one node.

    Args:
        jobs: runs long tasks in the background.
        blocking: runs the calls that wait for the disk.
        clock_ms, now_s, work_us: return the monotonic time, the Unix time and this thread's processor time.
        make_writer, attach: see AppendLog.

    Attributes:
        locks: keep other nodes away from these files.
        log: the AOF.
        stored: finds and loads the files.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        replication: ReplicationManager,
        config: Config,
        jobs: BackgroundJobs,
        refusals: WriteRefusals,
        *,
        files: Files,
        blocking: Blocking,
        clock_ms: Callable[[], int] = boottime_ms,
        now_s: Callable[[], float] = time.time,
        work_us: Callable[[], int] = lambda: time.thread_time_ns() // 1_000,
        make_writer: Callable[[], EffectsWriter],
        attach: Callable[[EffectsWriter | None], None],
    ) -> None:
        self._refusals = refusals
        self._engine = engine
        self._pump = pump
        self._replication = replication
        self._config = config
        self._jobs = jobs
        self._files = files
        self._blocking = blocking
        self._clock_ms = clock_ms
        self._now_s = now_s
        self._work_us = work_us

        self._save: _Save | None = None
        self._ending = False
        self._refused_to_end = False
        self._save_at_end: bool | None = None  # SHUTDOWN's SAVE or NOSAVE; None: the rules decide
        self._ends_anyway = False
        self._enders: list[Session] = []  # the clients that sent SHUTDOWN
        self._saved_changes = 0
        self._discounted = 0  # of the changes since the last snapshot began
        self._saved_position: StreamPosition | None = None  # of the last snapshot that we have written
        self._last_description: dict[bytes, bytes] | None = None  # of a snapshot written in this stop
        self._tried_offset = -1  # for which `secure` has begun a snapshot
        self._save_due_ms: int | None = None  # set while the snapshot file must be replaced, see `save_soon`
        self._outdatings = 0  # counts `save_anew`
        self._is_outrun = False  # the next snapshot must expect more changes than its buffer holds
        self._given_up = ""  # the last file of `keep_copy`
        self._is_drop_in = config.flag("router-hide-cluster") and Siblings.of(config) is not None
        self._switching = False  # the AOF is being turned on or off
        self._started_with_rules = False
        self._retirement = Retirement.NONE  # of the present snapshot file
        self._is_retiring = False
        self._is_file_loaded = True  # we have not replaced the file since the start
        self._is_replaced = False  # the data has changed since the last snapshot, unseen by `_changes`
        self._status = _SaveStatus(int(now_s()), clock_ms(), clock_ms())

        self.locks = FileLocks(config)
        self.log = AppendLog(
            engine,
            pump,
            replication,
            config,
            jobs,
            files=files,
            blocking=blocking,
            make_writer=make_writer,
            attach=attach,
            take_snapshot=self._take_snapshot,
            whole=lambda: self._is_whole,
            on_refusal=self._judge_writes,
            clock_ms=clock_ms,
        )
        self.stored = StoredData(
            engine,
            replication,
            config,
            self.log,
            files=files,
            blocking=blocking,
            pause=jobs.pause,
            clock_ms=clock_ms,
            now_s=now_s,
            on_loaded=self._note_loaded,
        )

        self._rules = parse_rules(self._rules_text)
        config.on_change(
            "rdb-dialect", lambda dialect: setattr(engine.keyspace, "valkey_dialect", dialect == "valkey")
        )
        replication.data.on_replaced = self.save_soon
        config.on_change("appendonly", self._switch_log, now=False)
        config.after_change("save", self._choose_rules)
        for name in ("stop-writes-on-bgsave-error", "write-durability"):
            config.after_change(name, self._judge_writes)

    # --- queries ------------------------------------------------------------------------------------------
    @property
    def path(self) -> Path:
        """The snapshot file."""
        return self.stored.path

    @property
    def has_file(self) -> bool:
        """False if `dbfilename` is empty. `path` then names the directory."""
        return self.stored.has_file

    def _judge_writes(self) -> None:
        self._refusals.note(Reason.DISK, self._write_refusal)

    @property
    def _write_refusal(self) -> bytes | None:
        """The error for writes while persistence is failing; None if writes are accepted."""
        if self._replication.is_replica:
            return None
        if self.log.trouble:
            return b"MISCONF Errors writing to the AOF file: " + self.log.trouble.encode()
        if self._config.text("write-durability") == "fsync" and not self.log.has_all:
            return b"MISCONF write-durability fsync: the log on disk does not have all data yet"
        return MISCONF if self._save_stops_writes else None

    @property
    def _save_stops_writes(self) -> bool:
        return (
            not self._status.good and bool(self._rules) and self._config.flag("stop-writes-on-bgsave-error")
        )

    @property
    def failure(self) -> str:
        if self.log.failure:
            return f"cannot write the AOF: {self.log.failure}"
        return self._status.trouble if self._save_stops_writes else ""

    @property
    def keeping_failure(self) -> str:
        """Like `failure`, but also while writes go on although a restart needs the snapshot that fails."""
        needs_snapshot = bool(self._rules) and not self._config.flag("appendonly")
        return self._status.trouble if needs_snapshot and not self._status.good else self.failure

    @property
    def trouble(self) -> str:
        if refusal := self._write_refusal:
            return refusal.decode().partition(" ")[2].partition(". ")[0]
        return "" if self.holds(0) else "its log on disk does not have all data yet"

    def holds(self, offset: int) -> bool:
        return not self._config.flag("appendonly") or self.log.holds(offset)

    def flush(self, offset: int) -> bool:
        return self._config.text("appendfsync") == "no" or self.log.flush(offset)

    @property
    def keeps_data(self) -> bool:
        return bool(self._rules) or self._config.flag("appendonly") or self.is_saved_by_hand

    @property
    def is_saved_by_hand(self) -> bool:
        is_unasked = not self._rules and not self._config.flag("appendonly")
        return is_unasked and self._status.without_rules

    @property
    def is_saving(self) -> bool:
        return self._save is not None

    def secure(self, offset: int, *, anyway: bool = False) -> bool:
        if not (self.keeps_data or (anyway and self.has_file)):
            return True
        if self._replication.offset < offset or not self._is_whole or self._ending:
            return False
        if self._config.flag("appendonly"):
            return bool(self.log.failure) or (self.log.has_all and self.log.flush(offset))

        saved = self._saved_position
        if saved is not None and saved.id == self._replication.history.id and saved.offset >= offset:
            return True
        if self._save is not None:
            return False
        if not self._status.good and self._tried_offset == offset:
            return True  # `stop-writes-on-bgsave-error` decides whether a primary takes slots then
        self._tried_offset = offset
        self.save_beside()
        return False

    def save_soon(self, quiet_ms: int = 0) -> None:
        self._is_replaced = True
        if self._rules:
            self._save_due_ms = self._clock_ms() + quiet_ms

    def save_anew(self) -> None:
        """Like `save_soon`, and a snapshot that is being written begins again, because it is outdated."""
        if self._rules:
            self._outdatings += 1
            self.save_soon()

    def discount(self, changes: int) -> None:
        """Keeps these changes from making a `save` rule due. The caller has them saved itself."""
        self._discounted += changes

    @property
    def is_save_due(self) -> bool:
        """Whether the snapshot file that `save_soon` has asked for is still missing."""
        return self._save_due_ms is not None

    @property
    def last_save_s(self) -> int:
        """LASTSAVE: Unix time of the last good file, or of the start."""
        return self._status.saved_s

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self._status.saves = self._status.failures = 0
        self.log.reset_statistics()

    def info_fields(self) -> list[tuple[str, object]]:
        """The section `persistence` of INFO."""
        save, stored, status = self._save, self.stored, self._status
        keep_until_changed(self, stored, status, self._config)
        if save is not None:
            do_not_keep()

        snapshot = None if save is None else save.snapshot
        running_s = -1 if save is None else (self._clock_ms() - save.began_ms) // 1000
        return [
            ("loading", live(getattr, self._engine, "loading")),
            ("async_loading", 0),
            ("current_cow_peak", 0),
            ("current_cow_size", 0),
            ("current_cow_size_age", 0),
            ("current_fork_perc", "0.00" if snapshot is None else f"{100 * snapshot.progress:.2f}"),
            ("current_save_keys_processed", 0 if snapshot is None else snapshot.entry_count),
            ("current_save_keys_total", 0 if snapshot is None else snapshot.entries),
            ("rdb_changes_since_last_save", live(changes_since, self._engine.keyspace, self._saved_changes)),
            ("rdb_bgsave_in_progress", save is not None),
            ("rdb_last_save_time", status.saved_s),
            ("rdb_last_bgsave_status", "ok" if status.good else "err"),
            ("rdb_last_bgsave_time_sec", status.took_s),
            ("rdb_current_bgsave_time_sec", running_s),
            ("rdb_saves", status.saves),
            ("rdb_saves_consecutive_failures", status.failures + (0 if save is None else save.overruns)),
            ("rdb_last_cow_size", 0),
            ("rdb_last_load_keys_expired", stored.loaded_expired),
            ("rdb_last_load_keys_loaded", stored.loaded_keys),
            *self.log.info_fields(),
            ("grapevine_disk_failure", self.failure),
            ("grapevine_rdb_save_due", self.is_save_due),
            ("grapevine_local_drop_in", self._is_drop_in),
            ("grapevine_given_up_copy", self._given_up),
            ("grapevine_aof_dropped_bytes", stored.dropped_bytes),
            ("grapevine_shutdown", "saving" if self._ending else "refused" if self._refused_to_end else "no"),
            ("grapevine_encryption_key", self._files.key_name),
            ("module_fork_in_progress", 0),
            ("module_fork_last_cow_size", 0),
            *stored.progress_fields(),
        ]

    # --- commands -----------------------------------------------------------------------------------------
    def save(self, session: Session) -> Reply:
        """SAVE: replies when the file is complete. Other clients are served meanwhile."""
        save = self._begin()

        async def job() -> Reply:
            trouble = await self._write(save)
            return Failure(f"ERR {trouble}".encode()) if trouble else OK

        try:
            return self._jobs.start(session, job)
        except CommandError:
            self._save = None
            raise

    def save_beside(self) -> None:
        """BGSAVE.

        Raises:
            CommandError: a save is already running, or the data in memory is incomplete.
        """
        save = self._begin()

        async def job() -> None:
            await self._write(save)

        self._jobs.start_own(job, urgent=True)

    def save_this_moment(self) -> PacedSnapshot:
        """Like `save_beside`, but takes the snapshot at once. A running save begins again with it.

        Raises:
            CommandError: TRYAGAIN while a save is being cancelled, or the node loads or ends.
            SnapshotBusy, SnapshotError: no snapshot is possible now, or at all.
        """
        if self._ending or not self._is_whole or (self._save is not None and not self._save.wanted):
            raise CommandError("TRYAGAIN this node cannot begin a save just now")

        moment = self._moment_of(self._new_snapshot())
        if self._save is None:
            self.save_beside()
        assert self._save is not None
        if self._save.later is not None:
            self._save.later.snapshot.close()
        self._save.later = moment
        return moment.snapshot

    def flushed(self, session: Session, database: int) -> bool:
        """FLUSHDB has run, or FLUSHALL (`database` -1).

        After FLUSHALL with `save` rules the snapshot file is replaced, or a crash would undo it. Returns
        whether the client gets its reply later, when the new file is in place.
        """
        if not session.apply_stream:
            shard_state.flush(self._engine, database)
        if database >= 0 or not self._rules or not self._is_whole:
            return False
        self.save_anew()
        if session.apply_stream or not session.may_block or self._jobs.full:
            return False

        async def until_saved() -> None:
            while self._save_due_ms is not None and self._status.good:
                self._save_if_due()
                await self._jobs.pause(1)

        async def job() -> Reply:
            await self._jobs.within(FLUSHALL_MS, until_saved())
            return OK

        self._jobs.start(session, job)
        return True

    async def keep_copy(self, label: str) -> str:
        if not self.has_file:
            return ""

        path = self.path.with_name(f"given-up-{label}.rdb")
        try:
            with closing(await self._take_snapshot()) as snapshot:
                await write_snapshot(
                    snapshot,
                    path,
                    files=self._files,
                    blocking=self._blocking,
                    pause=self._jobs.pause,
                )
        except OSError as error:
            return f"cannot write {path}: {error.strerror}"
        except SnapshotError as error:
            return f"cannot write {path}: {error}"

        self._given_up = str(path)
        log.warning(
            "the shard has gone on without this node's data: %d keys are in %s", snapshot.entries, path
        )
        return ""

    def cancel_save(self) -> None:
        """BGSAVE CANCEL: the previous file stays, unless the new one is complete already.

        Raises:
            CommandError: no snapshot is being written, or it is the last one before shutdown.
        """
        if self._save is None or self._ending:
            raise CommandError("ERR Background saving is currently not in progress or scheduled")
        self._save.wanted = False

    def rewrite_log(self) -> Reply:
        """BGREWRITEAOF. With `appendonly no` it writes a base without increments."""
        if self.log.rewriting:
            raise CommandError("ERR Background append only file rewriting already in progress")
        if not self._is_whole:
            raise CommandError(IN_PIECES)
        try:
            self.locks.take_log()
        except ValueError as reason:
            raise CommandError(f"ERR {reason}") from None
        self.log.rewrite()
        return Status(b"Background append only file rewriting started")

    def reload(self, session: Session, *, save: bool) -> Reply:
        """DEBUG RELOAD: saves a snapshot (if `save`) and loads it again. Writes wait until it is done."""
        if self._replication.is_replica:
            raise CommandError("ERR DEBUG RELOAD: this is a replica, whose primary goes on writing")
        if self._save is not None:
            raise CommandError(IN_PROGRESS)
        return self._jobs.start(session, lambda: self._reload(save))

    def end(self, session: Session | None, save: bool | None, *, force: bool) -> None:
        """Prepares for SHUTDOWN. `session` gets an error if that fails; with `force` the process ends
        anyway."""
        if self._ending and save is False:
            self.give_up()
        elif not self._ending:  # otherwise the running save goes on as it was asked for
            self._save_at_end = save
        self._ends_anyway = force or (self._ending and self._ends_anyway)
        if session is not None:
            self._enders.append(session)

    @property
    def shutdown_requested(self) -> bool:
        """Whether a client has sent SHUTDOWN."""
        return bool(self._enders)

    @property
    def discards(self) -> bool:
        """Whether the shutdown was asked for with NOSAVE."""
        return self._save_at_end is False

    @property
    def must_save(self) -> bool:
        """Whether the process may end only after a last snapshot."""
        wanted = bool(self._rules) if self._save_at_end is None else self._save_at_end
        return wanted and not self._ends_anyway

    def save_at_end(self) -> None:
        """Requests a last snapshot even without save rules. The process exits even if that fails."""
        self._save_at_end = self._ends_anyway = True

    # --- startup and shutdown -----------------------------------------------------------------------------
    async def load(self, *, keep_expired: bool, room_bytes: Callable[[], int | None] = lambda: None) -> None:
        """Loads what `stored.find` has found, and starts the AOF if it is on. See `StoredData.load`."""
        logged = self._config.flag("appendonly")
        self._started_with_rules = bool(self._rules) or self.stored.keeps_snapshot
        self._switching = True  # CONFIG SET appendonly takes effect after the loading
        await self.stored.load(keep_expired=keep_expired, room_bytes=room_bytes)

        self._switching = False
        if logged != self._config.flag("appendonly"):
            self._switch_log(not logged)

    @contextmanager
    def before_loading(self) -> Iterator[None]:
        """For changes of the configuration at the start. They start no log, because `load` does that."""
        self._switching = True
        try:
            yield
        finally:
            self._switching = False

    def _switch_log(self, is_wanted: object) -> None:
        """CONFIG SET appendonly. One job follows the parameter, which may change again meanwhile."""
        if is_wanted:
            self.locks.take_log()

        async def switch() -> None:
            try:
                while (on := self._config.flag("appendonly")) != self.log.on:
                    await (self._open_log() if on else self.log.close())
            finally:
                self._switching = False

        if not self._switching:
            self._switching = self._jobs.start_own(switch, urgent=True)

    async def _open_log(self) -> None:
        """One try. The parameter says `yes` already, so a failure must not be the last word."""
        try:
            self.log.open()
        except OSError as error:
            log.error("cannot begin the log; the next try is in %d s: %s", RETRY_S, error)
            await self._jobs.pause(RETRY_S * 1000)

    @property
    def needs_each_beat(self) -> bool:
        """Whether `tick` has more to watch than the `save` rules, which count in seconds."""
        return self._save_due_ms is not None or self._config.flag("appendonly")

    def tick(self) -> None:
        """Starts a snapshot if a `save` rule is due. Call it a few times a second."""
        self._judge_writes()
        self.log.tick()
        self._save_if_due()
        if not self._is_retiring and self._due_retirement > self._retirement:
            self._is_retiring = self._jobs.start_own(self._retire_file, urgent=True)

    def _save_if_due(self) -> None:
        if self._save is not None or not self._rules or self._ending or not self._is_whole:
            return
        now_ms, status = self._clock_ms(), self._status
        is_due = self._save_due_ms is not None and now_ms >= self._save_due_ms
        is_due = is_due or self._save_stops_writes  # no rule may ever be due while writes are refused
        if is_due and (status.good or now_ms - status.tried_ms >= RETRY_S * 1000):
            self.save_beside()
            return
        if self._replication.is_replica and self._engine.changing_databases:
            return  # it cannot discount the copy, at whose end its primary has it save
        rule = due(
            self._rules,
            self._changes - self._discounted,
            (now_ms - status.saved_ms) / 1000,
            failed=not status.good,
            tried_s=(now_ms - status.tried_ms) / 1000,
        )
        if rule is not None:
            log.info("%d changes in %d seconds: saving", self._changes, rule.after_s)
            self.save_beside()

    async def finish(self) -> bool:
        """Saves the data before exit, if required. Returns False if that failed and the process must stay."""
        self._ending = True
        self._replication.freeze()
        if self._save is not None:  # cancel it: its snapshot is older than the data in memory
            self._save.wanted = False
            while self._save is not None:
                await self._jobs.pause(1)
        wanted = bool(self._rules) if self._save_at_end is None else self._save_at_end
        saved = not wanted or not self._is_whole or not await self._write_last()
        # The next start loads the log and not the snapshot. A replica gets the rest from its primary.
        if saved and self._is_whole and self._save_at_end is not False and not self._replication.is_replica:
            saved = await self.log.catch_up(lambda: self._save_at_end is not False)
        if saved or self._ends_anyway or self._save_at_end is False:  # `give_up` may have been called
            while self._is_retiring:
                await self._jobs.pause(1)
            await self._retire_file()

            await self.log.close()
            if wanted and saved and self._is_whole:
                await self._record_end()
            return True
        log.error(
            "cannot shut down: the data would be lost. Free disk space, or discard the data: SHUTDOWN NOSAVE"
        )
        self._refused_to_end = True
        self.stay()
        return False

    async def _record_end(self) -> None:
        """With this record, the next start need not wait for a replica that may have more."""
        position, copy = self._saved_position, self._replication.copy
        if position is not None and position.shard_id and copy.is_leading and copy.is_current:
            await self._blocking(record_end, self._files, self.path.parent, position)

    async def _write_last(self) -> str:
        """Like `_write`. A launcher has its primaries save before it ends any node, and that file may do."""
        save = self._begin(hurry=True)
        if self._replication.feeder.expects_stop() and self.has_file:
            try:
                save.is_done = await self._keep_own_file()
            except (LoadError, OSError, SnapshotError) as error:
                log.info("cannot use an existing snapshot as the last one: %s", error)
        return await self._write(save)

    async def _keep_own_file(self) -> bool:
        """Returns whether this stop has saved the present state. The file's time then tells the launcher."""
        position = self._replication.stream_position
        if position is None or self._changes or self.is_save_due:
            return False
        with closing(await self._take_snapshot()) as snapshot:
            if snapshot.description != self._last_description:
                return False
        if await self.stored.position_of(self.path) != position:  # somebody has replaced it
            return False

        await self._blocking(self._files.touch, self.path)
        return True

    def stay(self) -> None:
        """The shutdown has failed or was aborted. Its client gets an error, and its options end."""
        self._ending, self._ends_anyway, self._save_at_end = False, False, None
        enders, self._enders = self._enders, []
        for session in enders:
            if session.blocked:
                session.unblock(NOT_ENDED)

    def give_up(self) -> None:
        """On a second SIGINT or SHUTDOWN NOSAVE: stops saving, and loses the data that is not on disk."""
        self._save_at_end = False
        if self._save is not None:
            self._save.wanted = False

    # --- inside: writing ----------------------------------------------------------------------------------
    @property
    def _changes(self) -> int:
        return changes_since(self._engine.keyspace, self._saved_changes)

    @property
    def _rules_text(self) -> str:
        """The `save` rules in effect."""
        return self._config.text("save") if self.has_file else ""

    def _choose_rules(self) -> None:
        self._rules = parse_rules(self._rules_text)
        if not self._rules:
            self._save_due_ms = None
        self._judge_writes()

    @property
    def _is_whole(self) -> bool:
        return self._replication.copy.is_whole and not self._engine.loading

    def _begin(self, *, hurry: bool = False) -> _Save:
        if self._save is not None:
            raise CommandError(IN_PROGRESS)
        if not self._is_whole:
            raise CommandError(IN_PIECES)
        self._save = _Save(self._clock_ms(), hurry)
        return self._save

    async def _write(self, save: _Save) -> str:
        """Writes the snapshot file for `save`. Returns an error text, or '' on success."""
        status, path = self._status, self.path
        status.tried_ms = self._clock_ms()
        trouble, written = "", "the data has not changed since it was saved" if save.is_done else None
        try:
            if not self.has_file:
                raise SnapshotError("dbfilename is empty")
            while self._is_retiring:  # it would rename the new file
                await self._jobs.pause(1)
            while written is None or save.later is not None:
                written = None
                written = await self._write_once(save)
                is_member = any(map(self._config.flag, ("cluster-enabled", "replication-group")))
                if written is not None and is_member and not self.log.on:
                    await self.log.mark_outdated(lambda: save.wanted)
        except SaveCancelled:
            return f"{path} is not written: it was cancelled"
        except OSError as error:
            trouble = f"cannot write {path}: {error.strerror}"
        except SnapshotError as error:
            trouble = f"cannot write {path}: {error}"
        finally:
            self._save = None
            if save.later is not None:
                save.later.snapshot.close()

        status.trouble = trouble
        status.failures = status.failures + 1 if trouble else 0
        if written is None:
            log.error("%s. The old file, if there is one, is unchanged", trouble)
        else:
            log.info("%s to %s", written, path)
            status.saved_ms, status.saved_s = self._clock_ms(), int(self._now_s())
            status.took_s = (status.saved_ms - save.began_ms) // 1000
            status.saves += 1
            status.without_rules = not self._rules
            self._retirement, self._is_file_loaded, self._is_replaced = Retirement.NONE, False, False
        self._judge_writes()
        return trouble

    async def _write_once(self, save: _Save) -> str | None:
        """Returns words for the log; None if the save must begin again. Raises as `write_snapshot`."""
        moment = save.later
        save.later = None
        moment = moment or self._moment_of(await self._take_snapshot())
        outdatings, is_in_stop = moment.outdatings, self._replication.feeder.expects_stop()

        with closing(moment.snapshot) as snapshot:
            if not self._is_whole:  # a full sync or a restore has begun while the snapshot had to wait
                raise SaveCancelled
            save.snapshot = snapshot
            try:
                size_bytes = await write_snapshot(
                    snapshot,
                    self.path,
                    files=self._files,
                    blocking=self._blocking,
                    pause=self._jobs.pause,
                    pressure=lambda: self._pressure(save),
                    wanted=lambda: save.wanted and save.later is None and outdatings == self._outdatings,
                    sync_often=self._config.flag("rdb-save-incremental-fsync"),
                    like=self.path,
                )
            except SaveCancelled:
                if save.wanted:
                    return None
                raise
            except SnapshotOverrun as error:
                log.warning("the save begins again: %s", error)
                save.overruns += 1
                self._is_outrun = True
                return None

        self._is_outrun = save.overruns > 0
        self._saved_changes = moment.changes
        self._saved_position = moment.position
        self._last_description = snapshot.description if is_in_stop else None
        if (outdatings, moment.due_ms) == (self._outdatings, self._save_due_ms):
            self._save_due_ms = None
        return f"saved {snapshot.entry_count} keys, {size_bytes} bytes,"

    def _pressure(self, save: _Save) -> float:
        """See Throttle.rest_ms. While a database changes its kind, its clients wait for the file."""
        return 1.0 if save.hurry or save.overruns or self._engine.changing_databases else 0.0

    def _moment_of(self, snapshot: PacedSnapshot) -> _Moment:
        self._discounted = 0
        position, changes = self._replication.stream_position, self._engine.keyspace.changes
        return _Moment(snapshot, position, changes, self._outdatings, self._save_due_ms)

    async def _take_snapshot(self) -> PacedSnapshot:
        while True:
            try:
                return self._new_snapshot()
            except SnapshotBusy:
                await self._jobs.pause(BUSY_RETRY_MS)

    def _new_snapshot(self) -> PacedSnapshot:
        if self._replication.copy.is_current:
            # Without a stream, a member's file would not say whose data it holds, and of which epoch.
            self._engine.effects.activate()

        position = self._replication.stream_position
        limit_bytes, overflow = self._replication.settings.window_bytes, None
        # Writes wait for an overflow file. A first attempt has none, so a disk that hangs holds no client.
        if self._is_outrun or self.log.is_overrun:
            limit_bytes = max(limit_bytes, self._replication.window_bytes_max)
            overflow = NamelessFile(self._files, own_path(self._config, OVERFLOW_NAME))

        return PacedSnapshot(
            self._engine,
            {
                **({} if position is None else position.facts()),
                **(rules_facts(self.path) if self._rules else {}),
                **script_facts(self._engine),
                b"ctime": b"%d" % self._now_s(),
                b"used-mem": b"%d" % self._engine.keyspace.memory()["used_bytes"],
            },
            limit_bytes=limit_bytes,
            packed=self._config.flag("rdbcompression"),
            summed=self._config.flag("rdbchecksum"),
            graphs=True,
            overflow=overflow,
            step_us=STEP_US,
            step_share=STEP_SHARE,
            clock_ms=self._clock_ms,
            work_us=self._work_us,
        )

    # --- inside: a file without rules (outdated_snapshot.py) ----------------------------------------------
    @property
    def _due_retirement(self) -> Retirement:
        if self._rules or not self.has_file or self.stored.starts_empty or self._save is not None:
            return Retirement.NONE
        if self._config.like_redis and not self._config.is_member:  # a trial with `--save ""` must spare it
            return Retirement.NONE

        # Until the shard or the log has the file's data, a crash must find it again.
        is_unused = self._config.is_member and not self._replication.copy.is_current
        is_unlogged = self._config.flag("appendonly") and not self.log.has_all
        if is_unused or is_unlogged or not self._is_whole:
            return Retirement.NONE

        differs = self._changes > 0 or self._is_replaced
        return due_retirement(started_with_rules=self._started_with_rules, differs=differs)

    async def _retire_file(self) -> None:
        try:
            if (step := self._due_retirement) > self._retirement:
                self._retirement = step
                was_loaded = self._started_with_rules and self._is_file_loaded
                await self._blocking(
                    partial(retire, self._files, self.path, step, was_loaded_with_rules=was_loaded)
                )
        except OSError as error:
            log.error("cannot keep the next start from loading %s: %s. Delete it", self.path, error.strerror)
        finally:
            self._is_retiring = False

    # --- inside: loading ----------------------------------------------------------------------------------
    def _note_loaded(self) -> None:
        self._saved_changes = self._engine.keyspace.changes
        self._discounted = 0

    async def _reload(self, save: bool) -> Reply:
        engine = self._engine
        engine.pause(FOREVER_MS, False, "reload")
        try:
            if save and (trouble := await self._write(self._begin())):
                return Failure(f"ERR {trouble}".encode())
            if self._replication.copy.state is not CopyState.LEADING:
                return Failure(f"ERR DEBUG RELOAD: the data {self._replication.copy.state.value}".encode())

            self._replication.data.happened(CopyEvent.RELOAD)
            try:
                await self.stored.reload()
            except LoadError as error:
                return Failure(f"ERR {error}. The data is unchanged".encode())

            if not save and engine.effects.active:  # the data has changed: force full syncs
                engine.effects.reset(engine.effects.offset + 1)
            return OK
        finally:
            engine.unpause("reload")
            self._pump.resume_stalled()
