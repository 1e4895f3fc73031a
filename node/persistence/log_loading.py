"""Loads an append-only log written by Grapevine, Redis or Valkey.

    manifest -> scan each increment (log_scan.pyx) -> load the base -> replay the increments

A crash can leave a file that ends inside a command or transaction (a torn tail). Such a file is truncated
before that command. Marks with checksums reveal altered bytes. The node then refuses to start, unless the
owner has allowed the loss: the file is then truncated at the last valid mark. The removed part is saved in a
separate file, and a warning names it. The replayed stream refills the backlog at its original offsets, so
replicas can resume with a partial resync.

After a full disk, version 0.5.0 could leave holes of zeros with acknowledged writes after them. A hole is
skipped if the next mark proves that nothing is missing. Any other hole is damage.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import zip_longest
from pathlib import Path
from typing import Final

from node.engine.data.compressed_rdb import MAGIC as COMPRESSED_MAGIC
from node.engine.data.hidden_databases import own_database
from node.engine.data.rdb import SLOTS_ARRIVING
from node.engine.files.log_scan import LogScan, find_mark
from node.engine.requests.engine import Engine
from node.engine.requests.followed_stream import REDISJSON_NOTE
from node.engine.requests.session import Session
from node.persistence.loading import READ_BYTES, Loader, LoadError, adopt_state, loading_file
from node.persistence.manifest import LogFile, LogManifest
from node.replication.history import StreamPosition, is_replication_id
from node.slot_databases import LOG_HEAD_BYTES, databases_in_head, databases_of_unmarked_log
from node.snapshots.disk import NO_ROOM, Blocking, Files

log = logging.getLogger("grapevine.persistence")

_MARK_BYTES: Final = 81
_LATER_ENTRY: Final = re.compile(rb"(?:\0\0\0\0|\r\n)(?:\*\d+\r\n\$|#gv1 |#TS:)")
_REPAIR: Final = "redis-check-aof --fix truncates it there"


@dataclass(frozen=True, slots=True)
class ScannedFile:
    """The result of scanning one file.

    Attributes:
        good_bytes: the length of the part that can be loaded.
        why: why that is not the whole file; '' if it is.
        stream_position: (replication id, offset) at `good_bytes`; None for a file without marks.
        damaged: data that had been written completely is corrupt, which is worse than a torn tail.
    """

    scan: LogScan
    size_bytes: int
    good_bytes: int
    why: str
    stream_position: tuple[bytes, int] | None
    damaged: bool = False


@dataclass(frozen=True, slots=True)
class LoadedLog:
    """The result of loading a log.

    Attributes:
        manifest: the files that were loaded.
        stream_position: the data's position in its replication history; None if it has none.
        dropped_bytes: the bytes that could not be loaded, not counting a torn tail.
        torn: a torn tail remains because the disk is full. No increment may follow it.
    """

    manifest: LogManifest
    total_bytes: int
    stream_position: StreamPosition | None
    dropped_bytes: int = 0
    torn: bool = False


def scan_log_file(files: Files, path: Path, begin: int = 0) -> ScannedFile:
    """Finds how much of a file can be loaded. Blocks while it reads the whole file.

    Args:
        begin: where the commands begin.

    Raises:
        OSError: it cannot be read.
        LoadError: the file is not an AOF, or it has no marks and is damaged in the middle.
    """
    scan = LogScan()
    size_bytes = files.size(path) or 0
    for piece in _pieces(files, path, begin):
        if not scan.feed(piece):
            break
    whole, marked = begin + scan.whole_bytes, begin + scan.marked_bytes
    for first, end in scan.holes:
        if end > scan.marked_bytes and begin + end < size_bytes:
            text = f"it has a hole of zeros at byte {begin + first}, and commands may be missing there"
            if not scan.mark_count:
                raise LoadError(f"cannot load {path}: {text}. {_REPAIR}")
            return ScannedFile(scan, size_bytes, marked, text, scan.marked_position, damaged=True)
    if not scan.trouble and whole == size_bytes:
        return ScannedFile(scan, size_bytes, size_bytes, "", scan.stream_position)
    last = b""
    for piece in _pieces(files, path, whole):
        if find_mark(last + piece):  # a later mark proves that this is damage, not a torn tail
            why = scan.trouble or "a length is wrong"
            text = f"from byte {marked} on it is damaged ({why}, byte {whole})"
            return ScannedFile(scan, size_bytes, marked, text, scan.marked_position, damaged=True)
        last = piece[-_MARK_BYTES:]
    if scan.trouble and not scan.mark_count:
        raise LoadError(f"cannot load {path}: byte {begin + scan.trouble_at}: {scan.trouble}. {_REPAIR}")
    text = f"it ends in the middle of a command or transaction that began at byte {whole}"
    if scan.trouble and _has_later_entry(files, path, whole):
        text = f"from byte {whole} on it is damaged ({scan.trouble})"
        return ScannedFile(scan, size_bytes, whole, text, scan.stream_position, damaged=True)
    return ScannedFile(scan, size_bytes, whole, text, scan.stream_position)


def scan_increments(
    files: Files, paths: Sequence[Path], *, truncated: bool, corrupt_tail_bytes: int
) -> list[ScannedFile]:
    """Scans the increments of a log. Blocks. See LogLoader for the options.

    Raises:
        LoadError: they cannot be loaded with these options.
    """
    scans = [_scan_loadable(files, path, 0, truncated) for path in paths]
    at = next((at for at, each in enumerate(scans) if each.good_bytes < each.size_bytes), None)
    if at is not None and (lost_bytes := _lost_bytes(scans[at:])) > corrupt_tail_bytes:
        raise LoadError(
            f"cannot load {paths[at]}: {scans[at].why}. To load the part before it and lose the rest:"
            f" --set aof-load-corrupt-tail-max-size={lost_bytes}"
        )
    return scans


def _scan_loadable(files: Files, path: Path, begin: int, truncated: bool) -> ScannedFile:
    with loading_file(path):
        found = scan_log_file(files, path, begin)
    if found.why and not truncated:
        raise LoadError(f"cannot load {path}: {found.why}. aof-load-truncated yes loads the intact part")
    return found


def _lost_bytes(scans: Sequence[ScannedFile]) -> int:
    """The bytes lost by truncating the log in the first of these; 0 if only a torn tail is removed."""
    found, *later = scans
    if not found.damaged and not any(each.scan.command_count for each in later):
        return 0
    return found.size_bytes - found.good_bytes + sum(each.size_bytes for each in later)


def _has_later_entry(files: Files, path: Path, begin: int) -> bool:
    """Whether a command or mark follows the unreadable one at `begin`, which then is no torn tail."""
    last = b""
    for piece in _pieces(files, path, begin):
        if _LATER_ENTRY.search(last + piece):
            return True
        last = piece[-_MARK_BYTES:]
    return False


def _pieces(files: Files, path: Path, begin: int) -> Iterator[bytes]:
    fd = files.open(path)
    try:
        files.allow_holes(fd)
        files.seek(fd, begin)
        while data := files.read(fd, READ_BYTES):
            yield data
    finally:
        files.close(fd)


def _is_copy(files: Files, copy: Path, original: Path) -> bool:
    """Whether `copy` exists and has the content of `original`. Blocks while it reads both."""
    pairs = zip_longest(_pieces(files, copy, 0), _pieces(files, original, 0))
    return files.size(copy) == files.size(original) and all(one == other for one, other in pairs)


class LogLoader:
    """Loads one log into an empty engine. The keyspace must be in `replica_mode`: only the log expires keys.

    Args:
        directory, name: the log's directory and file name prefix [appenddirname, appendfilename].
        truncated: whether a truncated file may be loaded [aof-load-truncated].
        corrupt_tail_bytes: how many bytes may be dropped at damage [aof-load-corrupt-tail-max-size].
        now_s: the Unix time, for the names of the files that save removed parts.
    """

    def __init__(
        self,
        engine: Engine,
        loader: Loader,
        directory: Path,
        name: str,
        *,
        files: Files,
        blocking: Blocking,
        truncated: bool,
        corrupt_tail_bytes: int,
        now_s: int,
    ) -> None:
        self._engine = engine
        self._loader = loader
        self._directory = directory
        self._name = name
        self._files = files
        self._blocking = blocking
        self._truncated = truncated
        self._corrupt_tail_bytes = corrupt_tail_bytes
        self._dropped_bytes = 0
        self._now_s = now_s
        self._total_bytes = 0
        self._found: list[ScannedFile] = []
        self._slots_arriving = False  # whether the base was written by a cluster's member
        self._is_from_valkey = False  # whether Valkey wrote the base
        self._last_increment = ""  # the last one that has any content
        self._databases: dict[str, int] = {}  # cluster-databases by increment, if its first line states it

    @property
    def is_of_cluster(self) -> bool:
        """After `load`: whether a cluster's member has written the end of the log."""
        return self._last_increment in self._databases

    async def read_manifest(self) -> LogManifest | None:
        """Reads the manifest. Returns None if there is no log.

        Raises:
            LoadError: the manifest is unreadable or invalid.
        """
        path = self._directory / f"{self._name}.manifest"
        with loading_file(path):
            manifest: LogManifest | None = await self._blocking(LogManifest.read, self._files, path)
        return manifest

    async def scan(self, manifest: LogManifest) -> StreamPosition | None:
        """Scans the increments, which reads them in full. Returns the replication position at their end.

        Raises:
            LoadError: as `load`.
        """
        paths = [self._directory / file.name for file in manifest.increments]
        self._found = await self._blocking(
            partial(
                scan_increments,
                self._files,
                paths,
                truncated=self._truncated,
                corrupt_tail_bytes=self._corrupt_tail_bytes,
            )
        )

        stream_position = None
        if manifest.base is not None:
            path = self._directory / manifest.base.name
            stream_position = await self._loader.peek(path) if await self._is_snapshot(path) else None
        for found in self._found:
            stream_position = position_after(found, stream_position, 0)
            if found.good_bytes < found.size_bytes:
                break
        return stream_position

    async def load(self, manifest: LogManifest) -> LoadedLog:
        """Loads the manifest's files. Call `scan` first.

        Raises:
            LoadError: a file is missing, or has damage that truncation cannot repair. No file is changed.
        """
        for file in manifest.increments:
            if head := await self._head(self._directory / file.name, LOG_HEAD_BYTES):
                self._last_increment = file.name
            if count := databases_in_head(head):
                self._databases[file.name] = count
        stream_position, found = await self._load_base(manifest.base)
        last, count = manifest.base, 0
        while count < len(manifest.increments) and not (found and found.good_bytes < found.size_bytes):
            last, found = manifest.increments[count], self._found[count]
            stream_position = await self._apply(last, found, stream_position)
            count += 1
        torn = False
        if last and found and found.good_bytes < found.size_bytes:
            shorter = await self._cut(manifest, last, count, found)
            manifest, torn = shorter or manifest, shorter is None
        self._check_databases()
        return LoadedLog(manifest, self._total_bytes, stream_position, self._dropped_bytes, torn)

    async def load_single(self, path: Path, claim: Callable[[LogFile], Awaitable[LogFile]]) -> LoadedLog:
        """Loads a single-file AOF from before Redis 7, and makes it the base of a new log.

        Args:
            claim: frees the base's name, which a log without a manifest may still use.
        """
        base = LogManifest().next_base(self._name, "rdb" if await self._is_snapshot(path) else "aof")
        with loading_file(self._directory):
            await self._blocking(self._files.make_directory, self._directory)
            target = self._directory / base.name
            # Each failed start leaves a copy of `path` there, and those must not pile up.
            if not await self._blocking(_is_copy, self._files, target, path):
                await claim(base)
            await self._blocking(self._files.copy_or_link, path, target)
        return await self.load(LogManifest(base))

    # --- inside -------------------------------------------------------------------------------------------
    async def _scan_file(self, file: LogFile, begin: int = 0) -> ScannedFile:
        path = self._directory / file.name
        found: ScannedFile = await self._blocking(_scan_loadable, self._files, path, begin, self._truncated)
        return found

    async def _load_base(self, base: LogFile | None) -> tuple[StreamPosition | None, ScannedFile | None]:
        """Returns the position after the base, and the scan of its commands if it has any."""
        effects = self._engine.effects
        effects.activate()
        if base is None:
            return None, None
        path = self._directory / base.name
        begin = 0
        stream_position = None
        if await self._is_snapshot(path):
            decoder = await self._loader.load_snapshot(path, self._engine.keyspace, keep_expired=True)
            self._slots_arriving = SLOTS_ARRIVING in decoder.aux
            self._is_from_valkey = b"valkey-ver" in decoder.aux
            adopt_state(self._engine, decoder, path)
            stream_position = StreamPosition.from_facts(decoder.aux)
            begin = decoder.offset
        elif base.name.endswith(".base.rdb") and await self._head(path, 1) not in (b"*", b"#"):
            # Even a snapshot without keys has a header. The increments alone would pass for a complete copy.
            raise LoadError(
                f"cannot load {path}: it is empty or has lost its beginning. If no other copy has its keys,"
                " remove its line from the manifest to load the later writes alone"
            )
        if stream_position is not None:
            effects.reset(stream_position.offset)
        if begin < (await self._blocking(self._files.size, path) or 0):
            found = await self._scan_file(base, begin)
            if found.damaged or (found.why and any(each.scan.command_count for each in self._found)):
                raise LoadError(f"cannot load {path}: {found.why}. {_REPAIR}")
            return await self._apply(base, found, stream_position, begin), found
        self._total_bytes += begin
        return stream_position, None

    def _check_databases(self) -> None:
        """Refuses keys beyond cluster-databases. They would be mistaken for arriving slots and deleted."""
        keyspace = self._engine.keyspace
        hidden = range(keyspace.shown_count, keyspace.database_count)
        by_member = self._slots_arriving or self._databases
        if keyspace.shown_count == 1 and not by_member and any(map(keyspace.size, hidden)):
            raise LoadError(
                f"cannot load {self._directory}: it has keys beyond database 0: raise cluster-databases"
            )

    async def _is_snapshot(self, path: Path) -> bool:
        return (await self._head(path, 6)).startswith((b"REDIS", b"VALKEY", COMPRESSED_MAGIC))

    async def _head(self, path: Path, count_bytes: int) -> bytes:
        with loading_file(path):
            head: bytes = await self._blocking(self._files.content, path, count_bytes, True)
        return head

    async def _apply(
        self, file: LogFile, found: ScannedFile, before: StreamPosition | None, begin: int = 0
    ) -> StreamPosition | None:
        """Executes a file's commands, and returns the replication position after them."""
        engine, scan, path = self._engine, found.scan, self._directory / file.name
        self._total_bytes += found.good_bytes
        if scan.mark_count:
            if before is not None and before.offset != scan.begins_at:
                raise LoadError(
                    f"cannot load {path}: it goes on from offset {scan.begins_at}, and the files before it"
                    f" end at {before.offset}: one is missing, or of another node"
                )
            if before is None:
                engine.effects.reset(scan.begins_at)
        written = self._databases.get(file.name) or databases_of_unmarked_log(
            engine, by_member=self._slots_arriving, later=next(iter(self._databases.values()), 0)
        )
        database = own_database(engine.keyspace, scan.database, written)
        if database is None and engine.cluster:
            raise LoadError(f"cannot load {path}: it uses database {scan.database}: raise cluster-databases")
        engine.log_databases = written
        troubles: list[BaseException] = []
        previous, engine.on_python_error = engine.on_python_error, troubles.append
        session = Session(engine)
        if scan.mark_count:  # a file without marks is replayed from its first byte, in database 0
            session.database = engine.keyspace.database_count - 1 if database is None else database
        elif not self._is_from_valkey:  # it is Redis's, whose JSON writes mean what a client's do
            session.notes = {REDISJSON_NOTE: True}
        session.start_applying(engine.effects.offset, from_file=True)

        def take(piece: memoryview) -> bool:
            session.feed(piece)
            return not troubles and not session.applied_failure

        try:
            at = max(begin, scan.body_at)
            for first, end in scan.holes:
                if at <= begin + first < found.good_bytes:
                    log.warning("%s: skipped a hole of %d zeros; no command is missing", path, end - first)
                    await self._loader.read(path, take, begin=at, end=begin + first)
                    at = begin + end
            await self._loader.read(path, take, begin=at, end=found.good_bytes)
        finally:
            engine.on_python_error = previous
            engine.log_databases = 0
        if engine.cluster and written != engine.keyspace.shown_count:
            engine.effects.reset(engine.effects.offset)  # replicas would misread the file's database numbers
        if troubles:
            raise LoadError(f"cannot load {path}: {troubles[0]}")
        if session.applied_failure:
            raise LoadError(
                f"cannot load {path}: {session.applied_failure}. Load the log with the server that wrote it"
                " and SAVE a snapshot there; on a replica, move the log away"
            )
        return position_after(found, before, session.database)

    async def _cut(
        self, manifest: LogManifest, file: LogFile, count: int, found: ScannedFile
    ) -> LogManifest | None:
        """Moves the unloadable end of `file` and the increments after the first `count` into separate files.

        If this is interrupted, the next start loads the same data. Returns the new manifest, or None if a
        mere torn tail has to stay because the disk is full.
        """
        self._dropped_bytes = _lost_bytes(self._found[count - 1 :]) if count else 0
        later = manifest.increments[count:]
        rests = [self._beside(each) for each in (file, *later)]
        try:
            await self._blocking(
                self._files.copy_end, self._directory / file.name, found.good_bytes, rests[0]
            )
            for each, rest in zip(later, rests[1:], strict=True):
                await self._blocking(self._files.link, self._directory / each.name, rest)
            manifest = replace(manifest, increments=manifest.increments[:count])
            await self._blocking(manifest.write, self._files, self._directory / f"{self._name}.manifest")
            await self._blocking(self._files.truncate, self._directory / file.name, found.good_bytes)
            for each in later:
                await self._blocking(self._files.remove, self._directory / each.name)
        except OSError as error:
            if error.errno in NO_ROOM and not self._dropped_bytes:
                log.warning("%s: %s. That part was not loaded", self._directory / file.name, found.why)
                return None
            raise LoadError(
                f"cannot set aside the damaged part of {self._directory / file.name}: {error.strerror}"
            ) from error
        if self._dropped_bytes:
            log.error(
                "DATA LOSS: %d bytes of the log in %s cannot be loaded, and held acknowledged writes",
                self._dropped_bytes,
                self._directory,
            )
        log.warning(
            "%s: %s. The last %d bytes were not loaded; they are in %s",
            self._directory / file.name,
            found.why,
            found.size_bytes - found.good_bytes,
            rests[0],
        )
        for each, rest in zip(later, rests[1:], strict=True):
            path = self._directory / each.name
            log.warning(
                "%s was not loaded, because the file before it was truncated; it is in %s", path, rest
            )
        return manifest

    def _beside(self, file: LogFile) -> Path:
        return self._directory / f"{file.name}.cut-{self._now_s}"


def _lacking(stream_position: StreamPosition | None) -> StreamPosition | None:
    """Lowers the epoch of a position whose files may lack writes that were reported as flushed.

    An election then treats the data as older, and does not compare its offset with current copies.
    """
    if stream_position is None or stream_position.epoch <= 0:
        return stream_position
    return replace(stream_position, epoch=stream_position.epoch - 1)


def position_after(found: ScannedFile, before: StreamPosition | None, database: int) -> StreamPosition | None:
    """The replication position after a file, given the position before it."""
    if found.damaged and found.stream_position is None:  # damaged from the start: nothing is loaded
        return _lacking(before)
    if found.stream_position is None:  # another server's file, or cut before its first mark (only a SELECT)
        return None if found.scan.command_count > 1 else before
    history, offset = found.stream_position
    if not is_replication_id(history.decode("latin-1")):
        return None  # the checksum is valid, but Grapevine did not write this mark
    shard_id, epoch = ("", -1) if before is None else (before.shard_id, before.epoch)
    words = found.scan.data_of.split()
    if len(words) == 2 and words[1].isdigit():
        shard_id, epoch = words[0].decode("latin-1"), int(words[1])
    stream_position = StreamPosition(
        history.decode("latin-1"), offset, database, shard_id, epoch, logged=True
    )
    return _lacking(stream_position) if found.damaged else stream_position
