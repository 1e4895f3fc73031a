"""Chooses between a node's snapshot file and its AOF, and loads the data.

find()   locates the files and reads their replication position
load()   loads them while clients get LOADING; an unreadable file aborts the start
"""

from __future__ import annotations

import errno
import logging
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

from node import shard_state
from node.config.config import Config
from node.engine.data.rdb import Decoder
from node.engine.reports.kept import do_not_keep
from node.engine.requests.engine import Engine
from node.engine.structures.whole_databases import database_of
from node.persistence.append_log import AppendLog
from node.persistence.clean_shutdown import is_end
from node.persistence.loading import Loader, LoadError, Translate, adopt_state, loading_file
from node.persistence.log_loading import LogLoader
from node.persistence.manifest import BadLogManifest, LogManifest
from node.persistence.outdated_snapshot import obey_mark
from node.replication.history import StreamPosition
from node.replication.manager import ReplicationManager
from node.snapshots.disk import NO_ROOM, Blocking, Files

log = logging.getLogger("grapevine.persistence")

_SCAN_COUNT: Final = 1000


@dataclass(slots=True)
class _Loading:
    """The progress of loading."""

    began_s: int
    total_bytes: int
    loaded_bytes: int = 0

    def progress(self, more_bytes: int) -> None:
        self.loaded_bytes += more_bytes


class StoredData:
    """The data in one node's directory.

    Args:
        on_loaded: called when a loading ends, before any client can change the data.

    Attributes:
        found: the replication position of the data that `find` located; None if the files record none.
        translate: set for a node without cluster mode, because a cluster stores the key `b` of its whole
            database 3 as `{db3}:b` in database 0.
        loaded_keys, loaded_expired: the keys of the last loading, and those that it left out.
        dropped_bytes: the bytes of a damaged AOF that were not loaded.
        keeps_snapshot: only a command can have turned `save` off, which in Redis costs no snapshot.
    """

    def __init__(
        self,
        engine: Engine,
        replication: ReplicationManager,
        config: Config,
        aof: AppendLog,
        *,
        files: Files,
        blocking: Blocking,
        pause: Callable[[int], Awaitable[None]],
        clock_ms: Callable[[], int],
        now_s: Callable[[], float],
        on_loaded: Callable[[], None],
    ) -> None:
        self.found: StreamPosition | None = None
        self.translate: Translate | None = None
        self.loaded_keys = 0
        self.loaded_expired = 0
        self.dropped_bytes = 0
        self.keeps_snapshot = False

        self._engine = engine
        self._replication = replication
        self._config = config
        self._aof = aof
        self._files = files
        self._blocking = blocking
        self._pause = pause
        self._clock_ms = clock_ms
        self._now_s = now_s
        self._on_loaded = on_loaded

        self._manifest: LogManifest | None = None  # the manifest of the AOF to load
        self._single: Path | None = None  # or a single-file AOF from before Redis 7
        self._loading: _Loading | None = None
        self._torn = False  # see LoadedLog

    @property
    def path(self) -> Path:
        """The snapshot file."""
        return Path(self._config.text("dir")) / self._config.text("dbfilename")

    @property
    def has_file(self) -> bool:
        """False if `dbfilename` is empty. `path` then names the directory."""
        return bool(self._config.text("dbfilename"))

    @property
    def starts_empty(self) -> bool:
        """Whether the node ignores a snapshot file, because memcached's clients count on an empty start."""
        config = self._config
        saves = config.text("save") or "save" in config.text("shutdown-on-sigterm").split()
        return config.is_memcached and not (saves or config.flag("appendonly"))

    def progress_fields(self) -> list[tuple[str, object]]:
        """The fields that INFO has only while data is loaded."""
        loading = self._loading
        if loading is None:
            return []

        do_not_keep()
        part = loading.loaded_bytes / max(1, loading.total_bytes)
        spent_s = self._now_s() - loading.began_s
        return [
            ("loading_start_time", loading.began_s),
            ("loading_total_bytes", loading.total_bytes),
            ("loading_rdb_used_mem", 0),
            ("loading_loaded_bytes", loading.loaded_bytes),
            ("loading_loaded_perc", f"{100 * part:.2f}"),
            ("loading_eta_seconds", round(spent_s * (1 - part) / part) if part else 1),
        ]

    async def find(self, *, log_is_switched: bool = False) -> bool:
        """Looks for data to load and puts its position in `found`. False if there is none.

        Args:
            log_is_switched: the cluster decides `appendonly`. It may then be on although no new log has
                replaced one that was turned off, so a later snapshot wins.

        Raises:
            LoadError: a file is unreadable or invalid.
        """
        loading = self._loading = _Loading(int(self._now_s()), 0)
        self._loader = Loader(self._files, self._blocking, self._pause, self._note_progress)
        self._log_loader = LogLoader(
            self._engine,
            self._loader,
            self._aof.directory,
            self._config.text("appendfilename"),
            files=self._files,
            blocking=self._blocking,
            truncated=self._config.flag("aof-load-truncated"),
            corrupt_tail_bytes=self._config.integer("aof-load-corrupt-tail-max-size"),
            now_s=loading.began_s,
        )

        if self.has_file:
            has_rules = bool(self._config.text("save")) or self.keeps_snapshot
            with self._saying_how_to_go_without(log=False), loading_file(self.path):
                await self._blocking(partial(obey_mark, self._files, self.path, has_rules=has_rules))

        self._manifest = self._single = None
        if self._config.flag("appendonly"):
            with self._saying_how_to_go_without(log=True):
                self._manifest = await self._log_loader.read_manifest()
            single = Path(self._config.text("dir")) / self._config.text("appendfilename")
            if log_is_switched and self._manifest is not None and await self._is_overtaken(self._manifest):
                log.warning("the log in %s is not loaded, because the snapshot is newer", self._aof.directory)
                self._manifest = None
                return await self._find_snapshot()
            if self._manifest is not None:
                with self._saying_how_to_go_without(log=True):
                    self.found = await self._log_loader.scan(self._manifest)
                return True
            try:
                paths = await self._blocking(self._log_files, single)
            except OSError as error:
                raise LoadError(f"cannot load {error.filename}: {error.strerror}") from error
            if unlisted := [path.name for path in paths if path != single]:  # Redis starts without them too
                log.warning(
                    "%s is missing, so the data in %s is not loaded. The files are kept: to load them, stop"
                    " the node, give each file that is then NAME.unlisted-N its old name back, and list"
                    " them in the manifest",
                    self._aof.manifest_path,
                    ", ".join(unlisted),
                )
            if single in paths:
                self._single = single
                return True
        return await self._find_snapshot()

    async def _is_overtaken(self, manifest: LogManifest) -> bool:
        try:
            is_outdated = await self._aof.is_outdated(manifest)
        except (OSError, BadLogManifest) as error:
            raise LoadError(
                f"cannot tell whether the log in {self._aof.directory} is current: {error}"
            ) from error
        return is_outdated and await self._has_snapshot()

    async def _has_snapshot(self) -> bool:
        """Whether the snapshot file exists. Raises LoadError."""
        return self.has_file and await self._size(self.path) is not None

    async def _find_snapshot(self) -> bool:
        has_snapshot = await self._has_snapshot()
        if has_snapshot and self.starts_empty:
            log.warning("%s is not loaded: with --engine memcached, that needs save or appendonly", self.path)
        if not has_snapshot or self.starts_empty:
            self._loading = None
            return False

        with self._saying_how_to_go_without(log=False):
            self.found = found = await self._loader.peek(self.path)
        if found is not None and found.shard_id:
            is_final = await self._blocking(is_end, self._files, self.path.parent, found)
            self.found = replace(found, is_final=is_final)
        return True

    async def load(self, *, keep_expired: bool, room_bytes: Callable[[], int | None]) -> None:
        """Loads the data found, if any, and starts the append-only log if it is on. Clients get LOADING
        meanwhile.

        Args:
            keep_expired: also load expired keys. This node may become a replica, whose primary expires them.
            room_bytes: see Loader.

        Raises:
            LoadError: the data cannot be loaded, or the AOF cannot be written. The process must exit.
        """
        self._loader.room_bytes = room_bytes
        found, keys, began_ms = self._loading is not None, 0, self._clock_ms()
        stream_position: StreamPosition | None = None
        from_log = self._manifest is not None or self._single is not None
        logged, is_translated = self._config.flag("appendonly"), False

        with self._saying_how_to_go_without(log=from_log):
            if from_log:
                stream_position, keys, began_ms = await self._load_log()
            elif found:
                # The AOF's base and replicas that resume have the expired keys too, and need a DEL for each.
                shared = logged or self.found is not None
                began_ms, decoder = await self._load(keep_expired=keep_expired or shared)
                stream_position, keys = StreamPosition.from_facts(decoder.aux), decoder.key_count
                is_translated = bool(decoder.renamed)

        if is_translated:
            self._accept_translation()
            stream_position = None  # that history has the stored names
        if from_log:
            self._refuse_members_log()

        try:
            no_room = os.strerror(errno.ENOSPC) if self._torn else ""
            appendable = False
            try:
                if logged and not no_room:
                    if found and not from_log:  # the snapshot file becomes the base of the AOF
                        await self._aof.adopt(self.path)
                    appendable = True
                    await self._aof.prepare()
            except OSError as error:
                if error.errno not in NO_ROOM:
                    raise
                no_room = error.strerror or str(error)

            # No await from here on: no data may change between the end of loading and the start of the AOF.
            if found:
                self._end_loading(stream_position, keys, began_ms)
            else:
                self._replication.end_loading(None)
            if no_room:
                self._aof.postpone(no_room, appendable=appendable)
            if logged:
                self._aof.open()
        except OSError as error:
            why = error.strerror or error
            raise LoadError(f"cannot write the log in {self._aof.directory}: {why}") from error
        self._note_evictions(keys)

    async def reload(self) -> None:
        """Replaces the data with that of the snapshot file. After a LoadError, the data is unchanged."""
        take_back = shard_state.set_aside(self._engine)
        try:
            self._loading = _Loading(int(self._now_s()), 0)
            self._loader = Loader(self._files, self._blocking, self._pause, self._loading.progress)
            began_ms, decoder = await self._load(keep_expired=True)
            self._end_loading(None, decoder.key_count, began_ms)
        except LoadError:
            take_back()
            self._end_loading(None, 0, self._clock_ms())
            raise
        finally:
            self._engine.touch_database(-1)
        self._engine.keyspace.drop_aside()

    async def position_of(self, path: Path) -> StreamPosition | None:
        """A snapshot file's replication position; None if it is missing or records none. Raises LoadError."""
        return await self._loader.peek(path) if await self._size(path) else None

    def _accept_translation(self) -> None:
        if self._config.flag("appendonly"):  # the file would become the base, with the stored names
            raise LoadError(
                f"{self.path} is the snapshot of a cluster's member, and cannot begin an AOF. Start with"
                " --appendonly no, and then send CONFIG SET appendonly yes"
            )
        log.info("%s is the snapshot of a cluster's member: its keys have their clients' names", self.path)

    def _refuse_members_log(self) -> None:
        """Its commands have the stored names, and it does not say which databases are whole."""
        if self.translate is None or not self._log_loader.is_of_cluster:
            return

        cursor = 0
        while True:
            cursor, names = self._engine.keyspace.scan(0, cursor, _SCAN_COUNT)
            if any(database_of(name) >= 0 for name in names):
                raise LoadError(
                    f"{self._aof.directory} is the AOF of a cluster's member, in which clients would not find"
                    " their keys. Start the node in an empty directory, and run grapevine restore --from"
                    f" {self._aof.directory}"
                )
            if not cursor:
                return

    def _log_files(self, single: Path) -> list[Path]:
        """The AOF files that hold data: the single file, and those in the log's directory. Blocks."""
        names = [
            name for name in self._files.names(self._aof.directory) if name.startswith(f"{single.name}.")
        ]
        paths = [self._aof.directory / name for name in names if name.endswith((".aof", ".rdb"))]
        return list(filter(self._files.size, [single, *paths]))

    @contextmanager
    def _saying_how_to_go_without(self, *, log: bool) -> Iterator[None]:
        try:
            yield
        except LoadError as error:
            way = "The file is left as it is; to start without it, move it away or name another with --set"
            way += " dbfilename=NAME"
            if log:
                way = f"To start without the log: --set appendonly=no, or move {self._aof.directory} away"
            raise LoadError(f"{error}. {way}") from error

    async def _size(self, path: Path) -> int | None:
        with loading_file(path):
            size_bytes: int | None = await self._blocking(self._files.size, path)
        return size_bytes

    def _begin_loading(self, what: object, total_bytes: int) -> int:
        """Enters the loading state. Returns the current time in ms."""
        assert self._loading is not None
        self._loading.total_bytes = total_bytes
        self._replication.data.begin_loading()
        log.info("loading %s: %d bytes", what, total_bytes)
        return self._clock_ms()

    def _note_progress(self, more_bytes: int) -> None:
        assert self._loading is not None
        self._loading.progress(more_bytes)
        # The commands of an AOF need every key. A replica would only fetch the evicted ones again.
        if self._manifest is None and self._single is None and not self._replication.is_replica:
            self._replication.data.trim_if_full()

    def _note_evictions(self, loaded_keys: int) -> None:
        keyspace = self._engine.keyspace
        evicted = loaded_keys - sum(map(keyspace.size, range(keyspace.database_count)))
        if evicted > 0:
            log.warning(
                "%s exceeds maxmemory: %d keys were evicted, so replication needs a full sync",
                self.path,
                evicted,
            )
            self._replication.leave_history()

    def _end_loading(self, stream_position: StreamPosition | None, keys: int, began_ms: int) -> None:
        self._loading = None
        self._on_loaded()
        self.loaded_keys = keys
        self._replication.end_loading(stream_position)
        log.info("loaded %d keys in %d ms", keys, self._clock_ms() - began_ms)

    async def _load(self, *, keep_expired: bool) -> tuple[int, Decoder]:
        """Loads the snapshot file. Returns the start time and the decoder with its results."""
        path = self.path
        began_ms = self._begin_loading(path, await self._size(path) or 0)
        decoder = await self._loader.load_snapshot(
            path, self._engine.keyspace, keep_expired=keep_expired, translate=self.translate
        )
        adopt_state(self._engine, decoder, path)
        self.loaded_expired = decoder.expired_count
        return began_ms, decoder

    async def _load_log(self) -> tuple[StreamPosition | None, int, int]:
        """Loads the AOF. Returns its replication position, the number of keys, and the start time."""
        keyspace, manifest = self._engine.keyspace, self._manifest
        if manifest is None:
            assert self._single is not None
            began_ms = self._begin_loading(self._single, await self._size(self._single) or 0)
            loaded = await self._log_loader.load_single(self._single, self._aof.claim)
        else:
            sizes = [await self._size(self._aof.directory / file.name) or 0 for file in manifest.files()]
            began_ms = self._begin_loading(self._aof.directory, sum(sizes))
            loaded = await self._log_loader.load(manifest)
        self._aof.loaded(loaded.manifest, loaded.total_bytes)
        self.dropped_bytes, self._torn = loaded.dropped_bytes, loaded.torn
        keys = sum(map(keyspace.size, range(keyspace.database_count)))
        return loaded.stream_position, keys, began_ms
