"""Decides whether the disk has room for the dump. The nodes' saves come first: writes stop without them."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from client.errors import Failed
from client.units import size
from router.dump.kept_copies import bytes_in
from router.dump.node_files import NodeFile, latest_of_shards, snapshot_paths
from router.dump.record import DumpRecord, stamp_of

MARGIN_BYTES: Final = 2 << 20  # what the nodes may write between two pieces of the dump


class Crowding(Failed):
    """The dump has stopped, because a node that is saving needs the space."""


@dataclass(frozen=True, slots=True)
class Room:
    """The disk of the dump. A save writes its new file beside the old one.

    Attributes:
        new_bytes: the size that a new dump would have.
        old_bytes: that of the file which it would delete.
        saves_bytes: for each node on this disk, what its next save takes.
    """

    free_bytes: int
    new_bytes: int
    old_bytes: int = 0
    saves_bytes: tuple[int, ...] = ()

    @property
    def is_ample(self) -> bool:
        """Whether the dump and all nodes can be saved at the same time."""
        return self.free_bytes >= self.new_bytes + sum(self.saves_bytes)

    @property
    def is_enough(self) -> bool:
        """Whether a dump may be written after the nodes have saved."""
        return self.is_ample or (self.old_bytes > 0 and self.free_bytes >= self.new_bytes)

    def must_give_way(self, *, has_node_failed: bool) -> bool:
        """Whether the old dump is deleted: a node cannot save beside it, and could without it."""
        needed_bytes = max(self.saves_bytes, default=0)
        is_short = self.free_bytes < needed_bytes or has_node_failed
        return is_short and self.old_bytes > 0 and 0 < needed_bytes <= self.free_bytes + self.old_bytes

    def describe(self) -> str:
        nodes = f", and the nodes' saves {size(sum(self.saves_bytes))}" * bool(self.saves_bytes)
        return (
            f"The disk has {size(self.free_bytes)} of space. The dump needs {size(self.new_bytes)}{nodes}."
            " Free some space, or start with --no-dump"
        )


def free_bytes_at(path: Path, *, with_reserve: bool = True) -> int:
    """The space that this user can take on the disk of `path`. Root may have a reserve. Raises OSError."""
    disk = os.statvfs(path)
    blocks = disk.f_bfree if with_reserve and os.geteuid() == 0 else disk.f_bavail
    return blocks * disk.f_frsize if disk.f_blocks else sys.maxsize  # some report no size


def measure_room(directory: Path, record: DumpRecord, found: list[NodeFile]) -> Room:
    """The room of the cluster in `directory`, whose nodes have these snapshots. Raises OSError."""
    path = record.path(directory)
    old = stamp_of(path)
    latest = [bytes_in(each.path) for each in latest_of_shards(found)]

    beside = _snapshots_beside(directory, record)
    return Room(
        free_bytes_at(path.parent) + sum(bytes_in(Path(f"{each}.new")) for each in beside),
        sum(latest),
        bytes_in(path) if old is not None and record.is_own(old) else 0,
        tuple(bytes_in(each) or max(latest, default=0) for each in beside),
    )


def check_crowding(directory: Path, record: DumpRecord, written_bytes: int) -> None:
    """Call it between the pieces of a new dump. Raises Crowding or OSError."""
    is_tight = free_bytes_at(record.path(directory).parent) < max(written_bytes, MARGIN_BYTES)
    if is_tight and any(os.path.exists(f"{each}.new") for each in _snapshots_beside(directory, record)):
        raise Crowding("a node needs the disk's space for its own snapshot")


def _snapshots_beside(directory: Path, record: DumpRecord) -> list[Path]:
    """Where the nodes on the dump's disk save."""
    device = record.path(directory).parent.stat().st_dev
    return [each for each in snapshot_paths(directory, record.name) if each.parent.stat().st_dev == device]
