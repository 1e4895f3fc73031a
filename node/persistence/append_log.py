"""The append-only log (AOF): a directory with a base snapshot and the changes since [appendonly].

    effects -> writer (own threads) -> increment n
    snapshot ------------------------> base m          periodically, or after a gap in the stream

    ordinary rewrite    Increment n + 1 is added to the manifest. Then the stream switches to it, and a
                        snapshot starts at the same moment. When the snapshot is complete, the manifest is
                        replaced by one with just these two files. A crash between any two steps leaves a
                        manifest that names all data.
    after a gap         The stream continued without the log: the ring was overrun, a flush failed, a full
                        sync ran, or the log was off. The old files, with slightly older data, stay until the
                        new base is complete. Then the manifest changes once, to both new files.
    after a failure     An ordinary rewrite that fails leaves its increment in the manifest. So the next one
                        first writes a trial base, and adds an increment only if that fits.
    disk full at start  The node serves reads. Once the disk has space it adds an increment, or writes a base
                        if the data has changed meanwhile.

A reply waits until the writes that it depends on are written (`appendfsync` everysec, no) or flushed
(always). While the disk fails, new writes are refused, and waiting replies end with an error that names the
cause.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from client.resp import encode_command
from node.config.config import Config
from node.engine.data.rdb import SnapshotError
from node.engine.data.rdb_values import SnapshotOverrun
from node.engine.reports.kept import do_not_keep, keep_until_changed, live_fields
from node.engine.requests.engine import Engine
from node.engine.requests.phrases import ErrorCause
from node.persistence.manifest import BadLogManifest, LogFile, LogManifest
from node.replication.manager import ReplicationManager
from node.replication.sessions import Sessions
from node.slot_databases import log_head
from node.snapshots.disk import Blocking, Files
from node.snapshots.paced_snapshot import PacedSnapshot
from node.snapshots.saving import SaveCancelled, write_snapshot

if TYPE_CHECKING:
    from node.engine.files.records import RecordSealer
    from node.engine.structures.effects import Effects
    from node.network.background_jobs import BackgroundJobs

log = logging.getLogger("grapevine.persistence")

RETRY_MS: Final = 5_000  # the retry delay after a base could not be written
RETRY_MS_MAX: Final = 300_000  # while the files hold all data, the delay doubles up to this
RESUME_MS: Final = 500  # the retry delay after an increment could not be added
STALL_MS: Final = 200  # how long replies wait for a stalled write
SYNC_STALL_MS: Final = 5_000  # how long replies wait for a stalled flush
INCREMENTS_MAX: Final = 32  # this many increments trigger a rewrite; each restart adds one
CATCH_UP_MS: Final = 1
GAP: Final = "it has a gap, and a rewrite is under way"
NO_PROMISE: Final = b"UNKNOWN applied here, and not in the log on disk: "
NO_ANSWER: Final = b"what was read is not in the log on disk: "


class EffectsWriter(Protocol):
    """Writes the stream to a file: node.engine.files.log_writer.LogWriter, or the simulator's writer."""

    @property
    def taken(self) -> int: ...
    @property
    def lost(self) -> bool: ...
    @property
    def written(self) -> int: ...
    @property
    def synced(self) -> int: ...
    @property
    def is_switching(self) -> bool: ...
    @property
    def file_bytes(self) -> int: ...
    @property
    def queued_bytes(self) -> int: ...
    @property
    def delayed(self) -> int: ...
    @property
    def trouble(self) -> int: ...
    @property
    def broken(self) -> bool: ...
    def begin(
        self,
        effects: Effects,
        fd: int,
        history: bytes,
        head: bytes = b"",
        sealer: RecordSealer | None = None,
    ) -> None: ...
    def caught_up(self, effects: Effects) -> bool: ...
    def rename(self, effects: Effects, history: bytes) -> None: ...
    def note(self, effects: Effects, line: bytes) -> None: ...
    def let_go(self, effects: Effects) -> None: ...

    complete: bool

    def wait_for(self, what: str) -> None: ...
    def set_policy(self, policy: str, stamped: bool) -> None: ...
    def end(self) -> None: ...


@dataclass(slots=True)
class _Rewrite:
    """A rewrite in progress."""

    began_ms: int
    wanted: bool = True


@dataclass(slots=True)
class _Postponed:
    """The state of a log that could not start because the disk was full.

    Attributes:
        position: the stream's (breaks, offset) at the end of the files; None if a new base is needed.
    """

    why: str
    position: tuple[int, int] | None


class AppendLog:
    """The log of one node.

    Args:
        make_writer: creates a writer that has no file yet.
        attach: makes the event loop feed the stream to this writer; None detaches it.
        take_snapshot: starts a snapshot of the current data.
        whole: returns whether the data in memory is complete and not being replaced.
        on_refusal: called when `trouble` may have changed.

    Attributes:
        trouble: why writes are refused; '' if they are accepted.
        is_overrun: the clients were too fast for the last rewrite. The disk is not to blame.
    """

    def __init__(
        self,
        engine: Engine,
        pump: Sessions,
        replication: ReplicationManager,
        config: Config,
        jobs: BackgroundJobs,
        *,
        files: Files,
        blocking: Blocking,
        make_writer: Callable[[], EffectsWriter],
        attach: Callable[[EffectsWriter | None], None],
        take_snapshot: Callable[[], Awaitable[PacedSnapshot]],
        whole: Callable[[], bool],
        on_refusal: Callable[[], None],
        clock_ms: Callable[[], int],
    ) -> None:
        self.trouble = ""
        self.is_overrun = False
        self.manifest = LogManifest()
        self._engine = engine
        self._pump = pump
        self._replication = replication
        self._config = config
        self._jobs = jobs
        self._files = files
        self._blocking = blocking
        self._make_writer = make_writer
        self._attach = attach
        self._take_snapshot = take_snapshot
        self._whole = whole
        self._on_refusal = on_refusal
        self._clock_ms = clock_ms
        self._writer: EffectsWriter | None = None
        self._complete = False  # the manifest's files, including the open increment, hold all data
        self._rewrite: _Rewrite | None = None
        self._other_bytes = 0  # the size of the files other than the open increment
        self._rewritten_bytes = 0  # the size of all files after the last rewrite, or at startup
        self._progress = (0, 0)  # (the written or synced offset, when it last advanced)
        self._retry_ms = 0
        self._needs_new_base = False  # a gap broke the promise of flushed writes; a new base restores it
        self._postponed: _Postponed | None = None
        self._unguarded_from: int | None = None  # the offset from which replies do not wait for the log
        self._unlogged_acked_offset = (
            -1
        )  # writes up to this offset were acknowledged without waiting for the log
        self._history_id = ""
        self._begun_breaks = 0
        self._prepared_fd = -1
        self._took_s = -1
        self._good = True
        self._rewrites = 0
        self._failures = 0
        self._delayed_at_reset = 0
        self._has_read_manifest = False
        self._created: set[str] = set()  # our files that no manifest has listed yet
        self._flush_to = -1  # until this offset is flushed, the writer flushes as with `always`
        replication.data.on_history = self._history_changed
        for name in ("appendfsync", "aof-timestamp-enabled", "write-durability"):
            config.on_change(name, lambda _: self._set_policy())

    # --- queries ------------------------------------------------------------------------------------------
    @property
    def directory(self) -> Path:
        """The directory of the log's files."""
        return Path(self._config.text("dir")) / self._config.text("appenddirname")

    @property
    def manifest_path(self) -> Path:
        return self.directory / f"{self._config.text('appendfilename')}.manifest"

    @property
    def _outdated_path(self) -> Path:
        """Holds a copy of the manifest of a log that a later snapshot has overtaken."""
        return self.manifest_path.with_suffix(".outdated")

    @property
    def on(self) -> bool:
        """Whether the log is on."""
        return self._writer is not None

    @property
    def rewriting(self) -> bool:
        """Whether a new base is being written."""
        return self._rewrite is not None

    @property
    def has_all(self) -> bool:
        """Whether the files hold all data, apart from the writes that are still queued."""
        writer = self._writer
        return self._complete and writer is not None and not writer.lost and not self._stream_restarted

    @property
    def failure(self) -> str:
        """Why the disk does not take the log; '' if it does. A rewrite that closes a gap is no failure."""
        if self.trouble not in ("", GAP):
            return self.trouble
        has_bad_disk = not self._good and not self.is_overrun
        return "its rewrite has failed" if self.on and not self._complete and has_bad_disk else ""

    def holds(self, offset: int) -> bool:
        """Whether the files have all data up to this stream offset, as safely as a reply requires."""
        writer = self._writer
        if writer is None or not self.has_all or writer.broken:
            return False
        return (writer.written if self._awaited == "written" else writer.synced) >= offset

    def flush(self, offset: int) -> bool:
        """Brings the next flush forward, with any `appendfsync`. Returns whether `offset` needs no more."""
        if self._writer is None or self.synced >= offset:
            return True
        if offset > self._flush_to:
            self._flush_to = offset
            self._set_policy()
        return False

    @property
    def synced(self) -> int:
        """The stream offset that is flushed to disk; -1 if the log is off or incomplete."""
        return self._writer.synced if self._writer is not None and self._complete else -1

    @property
    def lacks_writes(self) -> bool:
        """Whether memory holds acknowledged writes that the files do not have."""
        writer = self._writer
        if writer is None:
            return False
        self._watch_disk(writer, self._clock_ms())
        if self._postponed is not None:
            return self._unlogged_acked_offset >= 0
        return (
            not self._complete or writer.lost or writer.broken or writer.written < self._unlogged_acked_offset
        )

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT."""
        self._rewrites = self._failures = 0
        self._delayed_at_reset = 0 if self._writer is None else self._writer.delayed

    def info_fields(self) -> list[tuple[str, object]]:
        """Fields for INFO persistence."""
        writer, rewrite = self._writer, self._rewrite
        keep_until_changed(self)
        if rewrite is not None:
            do_not_keep()

        running_s = -1 if rewrite is None else (self._clock_ms() - rewrite.began_ms) // 1000
        fields: list[tuple[str, object]] = [
            ("aof_enabled", writer is not None),
            ("aof_rewrite_in_progress", rewrite is not None),
            ("aof_rewrite_scheduled", writer is not None and rewrite is None and not self._complete),
            ("aof_last_rewrite_time_sec", self._took_s),
            ("aof_current_rewrite_time_sec", running_s),
            ("aof_last_bgrewrite_status", "ok" if self._good else "err"),
            ("aof_rewrites", self._rewrites),
            ("aof_rewrites_consecutive_failures", self._failures),
            ("aof_last_write_status", "err" if self.trouble else "ok"),
            ("aof_last_cow_size", 0),
        ]
        if writer is not None:
            fields += live_fields(self._writer_fields)
        return fields

    def _writer_fields(self) -> list[tuple[str, object]]:
        writer = self._writer
        assert writer is not None
        return [
            ("aof_current_size", self._size_bytes(writer)),
            ("aof_base_size", self._rewritten_bytes),
            ("aof_pending_rewrite", 0),
            ("aof_buffer_length", writer.queued_bytes),
            ("aof_pending_bio_fsync", int(writer.synced < writer.written)),
            ("aof_delayed_fsync", writer.delayed - self._delayed_at_reset),
            ("grapevine_aof_complete", self.has_all),
        ]

    # --- starting, rewriting and stopping -----------------------------------------------------------------
    def loaded(self, manifest: LogManifest, total_bytes: int) -> None:
        """Records the files from which the data in memory was loaded."""
        self.manifest, self._has_read_manifest = manifest, True
        self._other_bytes = self._rewritten_bytes = total_bytes

    async def mark_outdated(self, wanted: Callable[[], bool]) -> None:
        """Call it after a snapshot. If the log is off, it records that the log's files hold older data.

        Args:
            wanted: polled while a cancelled rewrite ends; False ends that wait.
        """
        while wanted() and self._rewrite is not None and not self._rewrite.wanted:
            await self._jobs.pause(CATCH_UP_MS)  # in its last flush, it still replaces the manifest
        try:
            found = await self._blocking(LogManifest.read, self._files, self.manifest_path)
            if found is not None and not self.on:
                await self._blocking(found.write, self._files, self._outdated_path)
        except (OSError, BadLogManifest) as error:
            log.warning("cannot mark the log in %s as older than the snapshot: %s", self.directory, error)

    async def is_outdated(self, manifest: LogManifest) -> bool:
        """Whether `mark_outdated` has marked this manifest. Raises as `LogManifest.read`."""
        marked: LogManifest | None = await self._blocking(LogManifest.read, self._files, self._outdated_path)
        return marked == manifest

    def _unmark(self) -> None:
        if self._files.size(self._outdated_path) is not None:
            self._files.remove(self._outdated_path)
            self._files.sync_directory(self.directory)

    async def adopt(self, path: Path) -> None:
        """Copies a snapshot file as the base of a new log. It must hold exactly the data in memory.

        Raises:
            OSError: the directory cannot be written to.
        """
        await self._blocking(self._files.make_directory, self.directory)
        base = await self.claim(self.manifest.next_base(self._config.text("appendfilename")))
        await self._blocking(self._files.copy_or_link, path, self.directory / base.name)
        self.manifest = LogManifest(base)
        self._other_bytes = self._rewritten_bytes = await self._blocking(self._files.size, path) or 0

    async def prepare(self) -> None:
        """Adds a new increment to the manifest, for `open` to write to. No data may change until `open`.

        Raises:
            OSError: the directory cannot be written to.
        """
        await self._blocking(self._files.make_directory, self.directory)
        self._has_read_manifest = True  # the start has found none, or has loaded it
        for file in self.manifest.files():  # a killed process may have left them unflushed
            await self._blocking(self._files.keep, self.directory / file.name)
        increment, self._prepared_fd = await self._new_increment()
        try:
            await self._save(self.manifest.with_increment(increment))
        except BaseException:
            self._files.close(self._prepared_fd)
            self._prepared_fd = -1
            raise

    def postpone(self, why: str, *, appendable: bool) -> None:
        """Refuses writes until the disk has space. Call it instead of `prepare`, right before `open`.

        Args:
            appendable: the manifest's files hold exactly the data in memory.
        """
        self._engine.effects.activate()
        self._postponed = _Postponed(why, self._position if appendable else None)
        self._has_read_manifest = True

    async def catch_up(self, wanted: Callable[[], bool]) -> bool:
        """Before the process ends: one attempt to get all acknowledged writes into the files.

        Args:
            wanted: polled throughout; False ends the attempt.
        """
        while wanted() and self.lacks_writes and self._rewrite is not None and not self._complete:
            await self._jobs.pause(CATCH_UP_MS)
        writer = self._writer
        if writer is not None and self.lacks_writes and (not self._complete or writer.lost or writer.broken):
            self.rewrite()
            while wanted() and self._rewrite is not None:
                await self._jobs.pause(CATCH_UP_MS)
        retried_ms = self._clock_ms() + RESUME_MS  # by then the writer has tried a full disk again
        while wanted() and writer is not None and self._complete and self.lacks_writes:
            writer.caught_up(self._engine.effects)
            if writer.lost or (self.trouble and self._clock_ms() > retried_ms):
                break
            await self._jobs.pause(CATCH_UP_MS)
        return not self.lacks_writes

    def open(self) -> None:
        """Starts the writer. After `prepare` the files hold all data; otherwise `tick` writes a base.

        Raises:
            OSError: the writer's threads cannot be started.
        """
        self._engine.effects.activate()
        writer = self._make_writer()
        writer.set_policy(self._policy, self._config.flag("aof-timestamp-enabled"))
        if self._prepared_fd >= 0:
            fd, self._prepared_fd = self._prepared_fd, -1
            self._begin(writer, fd)
            self._complete = True
        self._writer = writer
        self._delayed_at_reset = 0
        self._progress = (-1, self._clock_ms())
        self._attach(writer)
        self._watch_disk(writer, self._clock_ms())
        self._on_refusal()  # with `fsync`, writes were refused for lack of a log

    async def close(self) -> None:
        """Writes the queued changes and stops the writer. The files stay."""
        writer, self._writer = self._writer, None
        if self._rewrite is not None:
            self._rewrite.wanted = False
        if writer is None:
            return
        while not writer.caught_up(self._engine.effects) and not writer.lost and not writer.trouble:
            await self._jobs.pause(CATCH_UP_MS)
        writer.wait_for("nothing")
        self._attach(None)
        writer.let_go(self._engine.effects)
        self._engine.gate.log(None)
        await self._blocking(writer.end)
        self._complete = self._needs_new_base = self._has_read_manifest = False
        self._flush_to, self._retry_ms = -1, 0
        self._postponed, self._unlogged_acked_offset, self._unguarded_from = None, -1, None
        self._judge("")

    def rewrite(self) -> None:
        """Starts to write a new base, unless a rewrite is already running."""
        if self._rewrite is None:
            rewrite = self._rewrite = _Rewrite(self._clock_ms())
            self._jobs.start_own(lambda: self._renew(rewrite), urgent=True)

    def tick(self) -> None:
        """Checks the disk, and starts a rewrite if one is due. Call it a few times a second."""
        writer = self._writer
        if writer is None:
            return
        now_ms = self._clock_ms()
        if self._flush_to >= 0 and (writer.synced >= self._flush_to or not self.has_all):
            self._flush_to = -1
            self._set_policy()
        self._watch_disk(writer, now_ms)
        if self._complete and (writer.lost or writer.broken):
            self._retry_ms = 0  # the long delays apply only while the files hold all data
        if self._rewrite is not None or not self._whole() or now_ms < self._retry_ms:
            return
        if self._postponed is not None and self._postponed.position == self._position:
            resume = self._rewrite = _Rewrite(now_ms)
            self._jobs.start_own(lambda: self._resume(resume, writer), urgent=True)
        elif writer.lost or writer.broken or not self._complete:
            self._note_gap(writer)
            self.rewrite()
        elif self._has_grown(writer):
            log.info("the log has grown to %d bytes: rewriting it", self._size_bytes(writer))
            self.rewrite()

    # --- inside: the state of the disk ----------------------------------------------------------------------
    @property
    def _position(self) -> tuple[int, int]:
        return self._engine.effects.breaks, self._engine.effects.offset

    @property
    def _stream_restarted(self) -> bool:
        """Whether the stream was reset, as by a full sync or a restore, after the current file began."""
        return self._engine.effects.breaks != self._begun_breaks

    def _note_gap(self, writer: EffectsWriter) -> None:
        """Records that the manifest's files lack data until a new base is complete."""
        if not self._complete:
            return
        if self._stream_restarted and not writer.broken:
            log.info("the stream of changes starts anew, as after a full sync: rewriting the log")
        else:
            why = "a flush failed" if writer.broken else "it fell behind the stream of changes"
            log.warning("the append-only log cannot continue: %s. Rewriting it", why)
        self._complete = False
        self._needs_new_base = self._awaited != "written"
        self._watch_disk(writer, self._clock_ms())

    async def _resume(self, resume: _Rewrite, writer: EffectsWriter) -> None:
        """Tries again to add the increment for which the disk had no space at startup."""
        position = self._position
        try:
            await self.prepare()
        except OSError as error:
            self._retry_ms = self._clock_ms() + RESUME_MS
            if self._postponed is not None:
                self._postponed.why = error.strerror or str(error)
            return
        finally:
            self._rewrite = None
        fd, self._prepared_fd = self._prepared_fd, -1
        if not resume.wanted or position != self._position:
            self._files.close(fd)
            return
        self._begin(writer, fd)
        self._complete, self._postponed = True, None
        self._watch_disk(writer, self._clock_ms())

    def _set_policy(self) -> None:
        writer = self._writer
        if writer is not None:
            policy = self._policy if self._flush_to < 0 else "always"
            writer.set_policy(policy, self._config.flag("aof-timestamp-enabled"))
            self._watch_disk(writer, self._clock_ms())

    @property
    def _policy(self) -> str:
        """The effective `appendfsync`. With `write-durability fsync` it is always `always`."""
        if self._config.text("write-durability") == "fsync":
            return "always"
        return self._config.text("appendfsync")

    @property
    def _awaited(self) -> str:
        if self._config.text("write-durability") == "fsync":
            return "kept"
        return "synced" if self._policy == "always" else "written"

    def _watch_disk(self, writer: EffectsWriter, now_ms: int) -> None:
        """Detects a failed or stalled disk, and sets what replies wait for, so that none waits for ever."""
        if self._stream_restarted:  # the writer notices only when it is fed, and an idle node feeds none
            writer.caught_up(self._engine.effects)
        strict = self._awaited != "written"
        done = writer.synced if strict else writer.written
        if done != self._progress[0] or done >= writer.taken or not self._complete:
            self._progress = (done, now_ms)
        stalled = now_ms - self._progress[1] >= (SYNC_STALL_MS if strict else STALL_MS)
        trouble = ""
        if writer.trouble or writer.broken:
            trouble = os.strerror(writer.trouble) if writer.trouble else "a flush failed"
        elif stalled and strict:
            trouble = "the disk does not answer"
        elif self._postponed is not None:
            trouble = self._postponed.why
        elif self._needs_new_base:
            trouble = GAP
        offset = self._engine.effects.offset
        if self._unguarded_from not in (None, offset):
            self._unlogged_acked_offset = offset
        unguarded = self._replication.is_replica or (not trouble and (stalled or not self._complete))
        self._unguarded_from = offset if unguarded else None
        self._judge(trouble)
        writer.complete = self._complete and not trouble
        if self._awaited == "kept":  # write-durability fsync: wait even for a failed disk
            writer.wait_for("kept")
            if trouble:
                self._end_held()
        else:
            writer.wait_for(self._awaited if writer.complete and not stalled else "nothing")
            if stalled:
                self._pump.interrupt()  # the replies that have waited leave with the next turn

    def _judge(self, trouble: str) -> None:
        if trouble == self.trouble:
            return
        if trouble == GAP and self._replication.is_replica:
            log.info("the log in %s counts as no copy until its rewrite ends", self.directory)
        elif trouble:
            log.error(
                "cannot write the log in %s: %s. Writes are refused until it works", self.directory, trouble
            )
        elif self._writer is not None:
            log.info("the log in %s is writable again", self.directory)
        self.trouble = trouble
        self._on_refusal()
        if trouble:
            self._end_held()

    def _end_held(self) -> None:
        """Ends the replies that wait for the disk with an error."""
        trouble = self.trouble.encode()
        if self._engine.gate.end_held(
            self._pump.sessions.values(),
            NO_PROMISE + trouble,
            ErrorCause.UNCONFIRMED.told(NO_ANSWER + trouble),
        ):
            self._pump.interrupt()

    # --- inside: bases -------------------------------------------------------------------------------------
    def _size_bytes(self, writer: EffectsWriter) -> int:
        return self._other_bytes + writer.file_bytes

    def _has_grown(self, writer: EffectsWriter) -> bool:
        size_bytes = self._size_bytes(writer)
        percentage = self._config.integer("auto-aof-rewrite-percentage")
        if len(self.manifest.increments) >= INCREMENTS_MAX:
            return True
        if not percentage or size_bytes < self._config.integer("auto-aof-rewrite-min-size"):
            return False
        return size_bytes * 100 >= max(1, self._rewritten_bytes) * (100 + percentage)

    async def _save(self, manifest: LogManifest) -> None:
        new_names = self._created.intersection(file.name for file in manifest.files())

        def write() -> None:
            model = self._model_of_access()
            for name in new_names:
                self._files.copy_access(model, self.directory / name)
            manifest.write(self._files, self.manifest_path, model)
            self._unmark()

        try:
            await self._blocking(write)
        except OSError:
            self._has_read_manifest = False  # it may be in place, if only the flush of the directory failed
            raise
        self.manifest = manifest
        self._created -= {file.name for file in manifest.files()}

    def _model_of_access(self) -> Path:
        """New files get the owner and mode of the manifest, or at first those of the snapshot. Blocks."""
        snapshot = self._config.text("dbfilename")
        if snapshot and self._files.size(self.manifest_path) is None:
            return self.directory.with_name(snapshot)
        return self.manifest_path

    async def _read_manifest(self) -> None:
        """Learns which files an earlier log has left. They must stay until the new base is complete."""
        await self._blocking(self._files.make_directory, self.directory)
        if not self._has_read_manifest:
            found = await self._blocking(LogManifest.read, self._files, self.manifest_path)
            self.manifest, self._has_read_manifest = found or LogManifest(), self._writer is not None

    async def claim(self, file: LogFile) -> LogFile:
        """Frees the name of a new file. Data that the manifest does not list is kept under another name."""
        path = self.directory / file.name
        if file.name not in self._created and await self._blocking(self._files.size, path):
            for number in count(1):
                aside = path.with_name(f"{file.name}.unlisted-{number}")
                if await self._blocking(self._files.size, aside) is None:
                    break
            await self._blocking(self._files.replace, path, aside)
            log.warning("the manifest does not list %s: it is kept as %s", path, aside)
        await self._blocking(self._files.remove, path)  # the writer may still have a file of that name open
        self._created.add(file.name)
        return file

    async def _new_increment(self) -> tuple[LogFile, int]:
        """Creates an increment that is not in the manifest yet. Returns it and its descriptor."""
        increment = await self.claim(self.manifest.next_increment(self._config.text("appendfilename")))
        return increment, await self._blocking(self._files.create, self.directory / increment.name)

    def _begin(self, writer: EffectsWriter, fd: int) -> None:
        """Switches the stream to this file."""
        effects, replication = self._engine.effects, self._replication
        head = log_head(self._engine)
        if replication.is_replica:  # our primary's stream will not repeat its SELECT
            head += encode_command(b"SELECT", b"%d" % replication.replicator.stream_database)
        else:
            effects.reselect()
        shard_id, epoch = replication.copy.label
        if shard_id:
            head += b"#gv1-of %s %d\r\n" % (shard_id.encode(), epoch)
        self._history_id, self._begun_breaks = replication.history.id, effects.breaks
        writer.begin(effects, fd, self._history_id.encode(), head, self._files.hand_over(fd))

    def _history_changed(self) -> None:
        """Records a new replication id, shard or epoch in the log."""
        writer, history_id = self._writer, self._replication.history.id
        if writer is None or writer.lost:
            return
        if history_id != self._history_id:
            self._history_id = history_id
            writer.rename(self._engine.effects, history_id.encode())
        shard_id, epoch = self._replication.copy.label
        if shard_id:
            writer.note(self._engine.effects, b"gv1-of %s %d" % (shard_id.encode(), epoch))

    async def _renew(self, rewrite: _Rewrite) -> None:
        """Writes a new base, and deletes the files that it replaces."""
        trouble, is_overrun = "", False
        try:
            try:
                await self._try_base(rewrite)
            except SnapshotOverrun as error:
                log.warning("the rewrite of the log begins again: %s", error)
                self.is_overrun = True
                await self._try_base(rewrite)
        except SaveCancelled:
            return
        except OSError as error:
            trouble = error.strerror or str(error)
        except SnapshotError as error:
            trouble, is_overrun = str(error), isinstance(error, SnapshotOverrun)
        except BadLogManifest as error:
            trouble = f"{self.manifest_path.name}: {error}; move the directory away"
        finally:
            self._rewrite = None
        self._good = not trouble
        self.is_overrun = is_overrun
        if not trouble:
            self._failures = self._retry_ms = 0
            self._took_s = (self._clock_ms() - rewrite.began_ms) // 1000
            return
        self._failures += 1
        delay_ms = min(RETRY_MS << min(self._failures - 1, 16), RETRY_MS_MAX) if self.has_all else RETRY_MS
        self._retry_ms = self._clock_ms() + delay_ms
        log.error("cannot write a new base of the log in %s: %s", self.directory, trouble)

    async def _try_base(self, rewrite: _Rewrite) -> None:
        if self._writer is None:
            await self._write_base_alone(rewrite)
        else:
            await self._write_base(rewrite, self._writer)

    async def _write_base_alone(self, rewrite: _Rewrite) -> None:
        """Writes a base without increments while the log is off. A start with `appendonly yes` loads it."""
        await self._read_manifest()
        base = await self.claim(self.manifest.next_base(self._config.text("appendfilename")))
        with closing(await self._take_snapshot()) as snapshot:
            if not self._whole():
                raise SaveCancelled
            base_bytes = await self._write_file(snapshot, base, lambda: rewrite.wanted)
        await self._save(LogManifest(base, (), (*self.manifest.outdated, *self.manifest.files())))
        self._rewrites += 1
        log.info("the log is off and has a new base: %d keys, %d bytes", snapshot.entry_count, base_bytes)
        await self._tidy()

    async def _write_file(self, snapshot: PacedSnapshot, base: LogFile, wanted: Callable[[], bool]) -> int:
        return await write_snapshot(
            snapshot,
            self.directory / base.name,
            files=self._files,
            blocking=self._blocking,
            pause=self._jobs.pause,
            pressure=lambda: float(self.is_overrun),
            wanted=wanted,
            may_finish=self._has_switched,
            sync_often=self._config.flag("aof-rewrite-incremental-fsync"),
        )

    def _has_switched(self) -> bool:
        """Until the writer has left the old increment, its offsets may be those from before a full sync."""
        writer = self._writer
        return writer is None or not writer.is_switching or writer.trouble != 0

    async def _write_base(self, rewrite: _Rewrite, writer: EffectsWriter) -> None:
        await self._read_manifest()
        base = await self.claim(self.manifest.next_base(self._config.text("appendfilename")))
        had_all = self.has_all and not writer.broken
        # A writer that cannot finish its file would keep the next one open too, after each attempt.
        if self._failures and (had_all or writer.trouble):
            with closing(await self._take_snapshot()) as trial:
                await self._write_file(trial, base, lambda: rewrite.wanted and (self.has_all or not had_all))
            await self.claim(base)
        increment, fd = await self._new_increment()
        continuous = self._complete and not writer.lost and not writer.broken
        try:
            if continuous:
                await self._save(self.manifest.with_increment(increment))
            snapshot = await self._moment(writer, continuous)
        except BaseException:
            self._files.close(fd)
            raise
        if not continuous:
            self._note_gap(writer)
            writer.let_go(self._engine.effects)  # the snapshot has what the writer has not taken
        self._other_bytes = self._size_bytes(writer)
        if self._postponed is not None:
            self._postponed.position = None  # the writer has a file that the manifest does not name
        self._begin(writer, fd)
        with closing(snapshot):
            base_bytes = await self._write_file(
                snapshot, base, lambda: rewrite.wanted and not writer.lost and not writer.broken
            )
        await self._save(self.manifest.rebased(base, increment))
        if writer is self._writer:  # the log may have been turned off during the last flushes
            self._complete, self._needs_new_base, self._postponed = True, False, None
            # A full sync may lower the offset.
            self._unlogged_acked_offset = min(self._unlogged_acked_offset, self._engine.effects.offset)
            self._other_bytes = base_bytes
            self._rewritten_bytes = self._size_bytes(writer)
            self._watch_disk(writer, self._clock_ms())
        self._rewrites += 1
        log.info("the log has a new base: %d keys, %d bytes", snapshot.entry_count, base_bytes)
        await self._tidy()

    async def _moment(self, writer: EffectsWriter, continuous: bool) -> PacedSnapshot:
        """Starts a snapshot. If `continuous`, it starts when the writer has taken the whole stream.

        Raises:
            SaveCancelled: the writer failed or was closed, or the data is being replaced.
        """
        while True:
            while continuous and not writer.caught_up(self._engine.effects):
                if writer.lost or writer.broken:
                    raise SaveCancelled
                await self._jobs.pause(CATCH_UP_MS)
            snapshot = await self._take_snapshot()
            if writer is not self._writer or not self._whole():
                snapshot.close()
                raise SaveCancelled
            if not continuous or writer.caught_up(self._engine.effects):
                return snapshot
            snapshot.close()

    async def _tidy(self) -> None:
        """Deletes the files that the manifest lists as outdated."""
        if not self.manifest.outdated:
            return
        for file in self.manifest.outdated:
            await self._blocking(self._files.remove, self.directory / file.name)
        await self._save(self.manifest.tidied())
