"""Reads the facts that data_choice.py decides by. All of it blocks, and changes nothing."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.backups.backup_files import READ_BYTES, SnapshotFile
from deploy.backups.data_choice import DataFile, NodeCopy, NodeData
from deploy.backups.decoding import decode
from deploy.backups.verify import read_through
from deploy.local.member_states import read_state
from node.backups.dump_label import NOWHERE, DumpLabel, position_of
from node.backups.redis_file import END, STEP_BYTES, scratch_keyspace
from node.backups.saved_layout import NAMES_FIELD, OWN_NAMES
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING
from node.engine.data.rdb_entries import EntryCopier
from node.engine.memory.crc64 import crc64
from node.persistence.file_keys import HEAD_BYTES, MAGIC, SealError
from node.persistence.loading import LoadError
from node.persistence.log_loading import position_after, scan_increments
from node.persistence.manifest import BadLogManifest, LogManifest
from node.replication.history import StreamPosition
from node.snapshots.disk import Files
from router.dump.record import stamp_of

if TYPE_CHECKING:
    from deploy.local.plan import ClusterPlan, ProcessPlan
    from node.config.config import Config

CHECKSUM_BYTES: Final = 8


def examine_file(path: Path, files: Files) -> DataFile | None:
    """A dump or a log's directory, as far as its beginning tells; None if it does not exist."""
    try:
        if path.is_dir():
            stamps = [stamp_of(each) for each in sorted(path.iterdir()) if each.is_file()]
            digests = " ".join(each.digest for each in stamps if each is not None)
            return DataFile(path, hashlib.sha256(digests.encode()).hexdigest())
        if (stamp := stamp_of(path)) is None:
            return None
        is_sealed = Files().content(path, len(MAGIC), part=True) == MAGIC
    except OSError as error:
        return DataFile(path, damage=_describe(path, error))

    try:
        head = _read_head(path, files)
    except (Failed, OSError) as error:
        return DataFile(path, stamp.digest, is_by_grapevine=is_sealed, damage=_describe(path, error))
    return DataFile(
        path,
        stamp.digest,
        DumpLabel.from_aux(head.aux),
        is_by_grapevine=head.aux.get(NAMES_FIELD) == OWN_NAMES,
        is_empty=not head.has_head,
    )


def find_damage(path: Path, files: Files) -> str:
    """Decodes a whole dump. Returns why it cannot be loaded, or ''."""
    try:
        read_through(SnapshotFile(path, 0, files), lambda _: None)
    except (Failed, OSError) as error:
        return _describe(path, error)
    return ""


@dataclass(frozen=True, slots=True)
class NodeSurvey:
    """Examines the files of a stopped cluster's nodes.

    Attributes:
        config: the parameters of this start, with those that the cluster has decided.
        before: those of the last start. The launcher renames the files later.
        is_log_switched: see `StoredData.find`.
        stopped: the digests of the snapshots after the last stop; None after a kill.
    """

    plan: ClusterPlan
    files: Files
    config: Config
    before: Config
    is_log_switched: bool
    stopped: frozenset[str] | None

    def examine(self, node: ProcessPlan) -> NodeData:
        """Raises OSError."""
        try:
            state = read_state(self.plan, node)
        except Failed:  # the node reports a wrong key or a damaged state itself
            return NodeData(node.name, tuple(NodeCopy(path) for path in self._paths(node)))

        shard = "" if state is None else state.shard_id
        copies = [self._examine_copy(path, shard) for path in self._paths(node)]
        if len(copies) > 1 and not copies[1].damage and self._is_outdated(log := copies[0].path):
            copies[0] = NodeCopy(
                log, damage=f"{log} is from an earlier time, so the snapshot begins a new log"
            )
        if state is None:  # it joins as a new member, and its primary's data replaces these
            why = "cannot be served, because its node has lost its state file"
            copies = [replace(each, is_log=False, damage=f"{each.path} {why}") for each in copies]
        return NodeData(shard, tuple(copies))

    def _paths(self, node: ProcessPlan) -> Iterator[Path]:
        """The log and the snapshot that exist, in the order in which the node tries them."""
        log, snapshot = (self._path_of(node, name) for name in ("appenddirname", "dbfilename"))
        has_log = self.config.flag("appendonly") and self._manifest_in(log).exists()
        if has_log and not (self.is_log_switched and snapshot.is_file() and self._is_outdated(log)):
            yield log
        if snapshot.is_file():
            yield snapshot

    def _path_of(self, node: ProcessPlan, parameter: str) -> Path:
        directory = self.plan.process_directory(node).absolute()
        new = directory / self.config.text(parameter)
        return new if new.exists() else directory / self.before.text(parameter)

    def _manifest_in(self, log: Path) -> Path:
        return log / f"{self.config.text('appendfilename')}.manifest"

    def _is_outdated(self, log: Path) -> bool:
        """Whether its node has written a snapshot while this log was off."""
        manifest = self._manifest_in(log)
        with suppress(OSError, BadLogManifest):  # `_examine_copy` finds that again
            return LogManifest.read(self.files, manifest.with_suffix(".outdated")) == LogManifest.read(
                self.files, manifest
            )
        return False

    def _examine_copy(self, path: Path, shard: str) -> NodeCopy:
        is_log = path.is_dir()
        try:
            return self._examine_log(path, shard) if is_log else self._examine_snapshot(path, shard)
        except (Failed, LoadError, BadLogManifest, OSError) as error:
            damage = "" if self._is_locked(error.__cause__ or error) else _describe(path, error)
            return NodeCopy(path, is_log=is_log, damage=damage)

    def _is_locked(self, error: BaseException) -> bool:
        """Whether only a permission or a key is missing. Such a file is sound, and must stay in its place."""
        if isinstance(error, SealError) and error.filename:
            path = Path(error.filename)
            try:
                self.files.close(self.files.open(path))
            except SealError:
                return path.stat().st_size >= HEAD_BYTES
        return isinstance(error, PermissionError)

    def _examine_snapshot(self, path: Path, shard: str) -> NodeCopy:
        _check_sum(path, self.files)
        head = _read_head(path, self.files)
        if {CLUSTER_DATABASES, SLOTS_ARRIVING}.isdisjoint(head.aux):
            raise Failed(f"{path} is not a node's own snapshot, so only a restore can load it")

        stamp = stamp_of(path)
        return NodeCopy(
            path,
            DumpLabel.from_aux(head.aux).position.get(shard, NOWHERE),
            is_empty=not head.has_head,
            is_copied_in=self.stopped is not None and stamp is not None and stamp.digest not in self.stopped,
        )

    def _examine_log(self, log: Path, shard: str) -> NodeCopy:
        """Raises LoadError where its node would. A part that the node can cut off is no damage."""
        manifest = LogManifest.read(self.files, self._manifest_in(log)) or LogManifest()
        base = None
        if manifest.base is not None and manifest.base.name.endswith(".rdb"):
            base = StreamPosition.from_facts(_read_head(log / manifest.base.name, self.files).aux)
            if base is not None:  # in another server's base, commands may follow the checksum
                _check_sum(log / manifest.base.name, self.files)

        scans = scan_increments(
            self.files,
            [log / each.name for each in manifest.increments],
            truncated=self.config.flag("aof-load-truncated"),
            corrupt_tail_bytes=self.config.integer("aof-load-corrupt-tail-max-size"),
        )
        end = base
        for scanned in scans:
            end = position_after(replace(scanned, damaged=False), end, 0)
            if scanned.why:
                break

        point = max(position_of(each).get(shard, NOWHERE) for each in (base, end))
        return NodeCopy(
            log,
            point,
            is_log=True,
            is_cut=any(each.why for each in scans),
            is_copied_in=point == NOWHERE and self.stopped is not None,
        )


def _read_head(path: Path, files: Files) -> EntryCopier:
    """Reads up to the first key. Raises Failed or OSError."""
    head = EntryCopier(scratch_keyspace(), keep_expired=True, slots=())
    try:
        with closing(decode(SnapshotFile(path, 0, files), head, STEP_BYTES)) as steps:
            for _ in steps:
                if head.has_head:
                    break
    except Failed:
        if not head.has_head:
            raise
    return head


def _check_sum(path: Path, files: Files) -> None:
    """Raises Failed if a snapshot is cut off or altered. It is about as fast as reading the file."""
    checksum = 0
    end = b""
    for piece in SnapshotFile(path, 0, files).pieces(READ_BYTES):
        checksum = crc64(piece, checksum)
        end = (end + piece[-1 - CHECKSUM_BYTES :])[-1 - CHECKSUM_BYTES :]

    # A CRC over the data and its own CRC is 0. With `rdbchecksum no`, the file has zeros in its place.
    if not end.startswith(END) or (checksum and any(end[1:])):
        raise Failed(f"{path} is cut off or damaged")


def _describe(path: Path, error: Exception) -> str:
    if isinstance(error, OSError):
        return f"cannot read {error.filename or path}: {error.strerror}"
    return f"the manifest in {path} is damaged: {error}" if isinstance(error, BadLogManifest) else str(error)
