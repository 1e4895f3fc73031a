"""Finds the dumps that an owner has copied in while the drop-in was stopped.

A start loads one unasked only if Redis would have done so, because that replaces all data.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from deploy.local.plan import ClusterPlan
from deploy.local.processes import PROC
from node.engine.data.rdb import CLUSTER_DATABASES, SLOTS_ARRIVING
from router.dump.node_files import NodeFile, latest_of_shards
from router.dump.record import DumpRecord, Stamp, stamp_of

SERVERS: Final = ("redis-server", "valkey-server")


@dataclass(frozen=True, slots=True)
class CopiedDump:
    """`doubt`: why it is not loaded unasked, as the rest of a sentence about the file; '' if it is."""

    path: Path
    doubt: str = ""


@dataclass(frozen=True, slots=True)
class StoppedDropIn:
    """What a start finds. The methods raise OSError.

    Attributes:
        has_log: the nodes load their logs, and not their snapshots.
        unrecorded_stop_ns: when a launcher without a record of the dump has stopped; None for any other.
    """

    plan: ClusterPlan
    record: DumpRecord
    node_files: list[NodeFile]
    has_log: bool
    unrecorded_stop_ns: int | None = None

    def copied_dumps(self, redis_path: str) -> list[CopiedDump]:
        """`redis_path`: the file that Redis would load with the configuration of this start."""
        return [
            *self._in_own_place(),
            *self._in_place_of_redis(),
            *self._in_new_place(redis_path),
            *self._among_nodes(),
        ]

    @property
    def _has_true_times(self) -> bool:
        """False if the whole directory has been copied, and all its files look new."""
        known = self.record.stopped_files or self.record.node_files
        pairs = [(each.stamp, known[each.node]) for each in self.node_files if each.node in known]
        return all(now == before for now, before in pairs if now.digest == before.digest)

    def _in_own_place(self) -> Iterator[CopiedDump]:
        record = self.record
        path = record.path(self.plan.directory)
        found = stamp_of(path)
        if found is None or record.is_original(found):
            return

        if record.is_own(found):
            if found not in record.own and self._has_true_times and self._may_have_later_data():
                yield CopiedDump(path, "was copied back, and the nodes have saved later data")
        elif record.is_disputed or self._has_unrecorded_save_after(path):
            yield CopiedDump(path, "was copied in, and the nodes have saved their data since")
        elif self.has_log:
            yield CopiedDump(path, "was copied in, but with appendonly yes the data comes from the log")
        else:
            yield CopiedDump(path)

    def _has_unrecorded_save_after(self, path: Path) -> bool:
        """The nodes may outlive those who keep the record. `cp -p` and `mv` keep an mtime, but no ctime."""
        if self.record.stopped_files is not None or not self._has_true_times:
            return False
        copied_ns = max(path.lstat().st_ctime_ns, path.stat().st_ctime_ns)
        return any(each.stamp.mtime_ns > copied_ns for each in self.node_files)

    def _may_have_later_data(self) -> bool:
        covered = {each.digest for each in self.record.node_files.values()}
        is_behind = any(each.stamp.digest not in covered for each in latest_of_shards(self.node_files))
        return is_behind or (self.has_log and self.record.stopped_files is None)

    def _in_place_of_redis(self) -> Iterator[CopiedDump]:
        path, original = Path(self.record.redis_path), self.record.original
        if self.record.keeps_path or (found := original_stamp(self.record.redis_path)) in (None, original):
            return

        assert found is not None
        is_same = original is not None and found.digest == original.digest
        if (self._has_true_times or not is_same) and not runs_redis_in(path.parent):
            yield CopiedDump(path, "has been replaced since the drop-in took Redis's data")

    def _in_new_place(self, redis_path: str) -> Iterator[CopiedDump]:
        """The owner may have pointed `dir` or `dbfilename` at a backup, or only have moved the files."""
        record = self.record
        if record.redis_path in ("", redis_path) or (found := original_stamp(redis_path)) is None:
            return
        is_known = any(each and each.digest == found.digest for each in (record.original, *record.own))
        if not (is_known and self.node_files):
            yield CopiedDump(Path(redis_path), "is named by a new dir or dbfilename, and has not been loaded")

    def _among_nodes(self) -> Iterator[CopiedDump]:
        """A node's own earlier file is served as it is, unless a log or another node's file would win."""
        readable = [each for each in self.node_files if each.aux is not None]
        replaced = [each for each in readable if self._is_replaced(each)]
        untouched = [each for each in readable if each not in replaced]
        for file in replaced:
            rivals = (each for each in untouched if self.plan.shards == 1 or file.shard in ("", each.shard))
            loses = any(each.shard != file.shard or each.position > file.position for each in rivals)
            if loses or not _has_stored_names(file) or (self.has_log and self._is_earlier(file)):
                yield CopiedDump(
                    file.path, "is not the file that its node wrote last, and would not be served"
                )

    def _is_replaced(self, file: NodeFile) -> bool:
        if not _has_stored_names(file):
            return True
        if self.unrecorded_stop_ns is not None:
            return file.stamp.mtime_ns > self.unrecorded_stop_ns
        if self.record.stopped_files is not None:
            return all(file.stamp.digest != each.digest for each in self.record.stopped_files.values())
        return self._is_earlier(file)

    def _is_earlier(self, file: NodeFile) -> bool:
        """Whether it was begun before the end of another file that we have seen in its place."""
        seen = (self.record.stopped_files or self.record.node_files).get(file.node)
        began_s = (file.aux or {}).get(b"ctime", b"")
        if seen is None or seen.digest == file.stamp.digest or not began_s.isdigit():
            return False
        return int(began_s) < seen.mtime_ns // 1_000_000_000


def _has_stored_names(file: NodeFile) -> bool:
    return not {CLUSTER_DATABASES, SLOTS_ARRIVING}.isdisjoint(file.aux or ())


def original_stamp(redis_path: str) -> Stamp | None:
    """None also for a file that this user cannot read: an existing drop-in does not need Redis's files."""
    try:
        return stamp_of(Path(redis_path)) if redis_path else None
    except OSError:
        return None


def runs_redis_in(directory: Path) -> bool:
    """Whether a Redis that we can see saves there. It makes its `dir` its working directory."""
    for process in PROC.glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or is another user's
            name = (process / "comm").read_text(errors="replace")
            if name.startswith(SERVERS) and (process / "cwd").samefile(directory):
                return True
    return False
