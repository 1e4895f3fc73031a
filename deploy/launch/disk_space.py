"""Holds the files of a local cluster against its disks, before a start or a restart changes anything."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from client.settings import own_parameters, settings_at
from client.text import many
from client.units import size
from deploy.backups.backup_files import SnapshotFile, files_with
from deploy.backups.decoding import read_aux
from deploy.local.disk import bytes_in, free_bytes_at
from deploy.local.encryption_key import key_file_of
from deploy.local.kept_copies import describe_kept
from deploy.local.stopping import needs_snapshot

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from deploy.spec.plan import ClusterPlan, ProcessPlan
    from node.config.config import Config

GROWTH_MAX: Final = 4  # beyond that, the last snapshot is no sample of the data


@dataclass(slots=True)
class DiskNeed:
    """The free space that one disk needs for the nodes' saves."""

    path: Path = Path()
    node_bytes: int = 0
    node_count: int = 0

    def shortage(self, free_bytes: int) -> str:
        """The figures and what follows from them; '' if there is enough space."""
        if free_bytes >= self.node_bytes:
            return ""
        return (
            f"the disk of {self.path} has {size(free_bytes)} of space, and needs {size(self.node_bytes)} for"
            f" the saves of {many(self.node_count, 'node')}. Writes are refused while a primary cannot save."
            " Free some space, or use fewer replicas"
        )


def start_warnings(plan: ClusterPlan, loaded_bytes: int) -> list[str]:
    """A warning for each disk that is too small. Each save writes its new file beside the old one.

    Args:
        loaded_bytes: the size of the backup that this start loads; 0 for none.
    Raises:
        OSError: a directory cannot be read.
    """
    config = plan.config
    if not (config.text("save") or config.flag("appendonly")):
        return []

    directories = list(map(plan.process_directory, plan.nodes()))
    sizes = [loaded_bytes // plan.shards or save_bytes(each, config) for each in directories]
    needs: defaultdict[int, DiskNeed] = defaultdict(DiskNeed)

    def need_at(path: Path) -> DiskNeed:
        path = next(each for each in (path.absolute(), *path.absolute().parents) if each.exists())
        need = needs[path.stat().st_dev]
        need.path = plan.directory if path.parent == plan.directory.absolute() else path
        return need

    for directory, size_bytes in zip(directories, sizes, strict=True):
        lacks_files = loaded_bytes > 0 or size_bytes == 0
        copies = 1 + lacks_files * (1 + config.flag("appendonly"))
        need_at(directory).node_bytes += copies * (size_bytes or max(sizes))
        need_at(directory).node_count += 1

    kept = describe_kept(plan.directory)
    shortages = (each.shortage(free_bytes_at(each.path)) for each in needs.values())
    return [f"warning: {each}" + f". Earlier copies: {kept}" * bool(kept) for each in shortages if each]


def save_bytes(directory: Path, config: Config) -> int:
    """What the next save of the node in this directory takes, to judge by its last one. Raises OSError."""
    bases = (directory / config.text("appenddirname")).glob("*.base.*") if config.flag("appendonly") else ()
    return max(
        map(bytes_in, filter(os.path.isfile, (directory / config.text("dbfilename"), *bases))), default=0
    )


async def check_disk(
    plan: ClusterPlan, nodes: Mapping[ProcessPlan, NodeView], then: Config, *, force: bool
) -> str:
    """Before a rolling restart, in which each node saves. Returns a warning if `force` accepts a shortage.

    Args:
        then: the configuration of the next processes, which may save although the present ones do not.
    Raises:
        Failed: a node's snapshot does not fit. It would stay, and as a primary refuse writes from then on.
        OSError: a directory cannot be read.
    """
    for path, needed_bytes in space_for_saves(await _coming_saves(plan, nodes, then)):
        free_bytes = free_bytes_at(path.parent) + _unfinished_bytes(plan)
        if free_bytes >= needed_bytes:
            continue

        shortage = (
            f"the nodes' saves need about {size(needed_bytes)},"
            f" and the disk of {path.parent} has {size(free_bytes)} of space"
        )
        if force:
            return f"warning: {shortage}"
        raise Failed(
            f"{shortage}. Nothing was restarted. Free some space, or accept the shortage with --force"
        )
    return ""


def space_for_saves(saves: Mapping[Path, int]) -> Iterator[tuple[Path, int]]:
    """Each save, with the free space that it needs. Any first snapshot may have been written before it."""
    first_bytes = sum(each_bytes for path, each_bytes in saves.items() if not path.exists())
    inodes: set[int] = set()
    unshared_bytes = 0  # a save frees no file that another node still has

    for path, snapshot_bytes in saves.items():
        if not path.exists():
            yield path, first_bytes
            continue

        if path.stat().st_ino in inodes:
            unshared_bytes += bytes_in(path)
        inodes.add(path.stat().st_ino)
        yield path, first_bytes + unshared_bytes + snapshot_bytes


async def _coming_saves(
    plan: ClusterPlan, nodes: Mapping[ProcessPlan, NodeView], then: Config
) -> dict[Path, int]:
    """The snapshots that the present or the next processes will write, with their estimated sizes."""
    saves = {}
    for process, view in nodes.items():
        values = await own_parameters(view)
        if not needs_snapshot(values):
            with suppress(Failed):  # the present values decide
                values = then.shown() | await settings_at(view.address)

        if needs_snapshot(values):
            path = plan.process_directory(process) / values["dbfilename"]
            saves[path] = _snapshot_bytes(plan, path, view)
    return saves


def _snapshot_bytes(plan: ClusterPlan, path: Path, view: NodeView) -> int:
    """The last snapshot tells how well the data compresses, and the node how much it has grown since."""
    then_bytes = 0
    files = files_with(key_file_of(plan))
    with suppress(Failed, OSError):  # without a readable one, the memory decides
        then_bytes = int(read_aux(SnapshotFile(path, 0, files)).get(b"used-mem", 0))

    now_bytes = view.number("used_memory")
    if then_bytes < now_bytes // GROWTH_MAX:
        return now_bytes
    return bytes_in(path) * now_bytes // max(1, then_bytes)


def _unfinished_bytes(plan: ClusterPlan) -> int:
    """A save that is running gives its space back."""
    return sum(
        bytes_in(each) for end in ("new", "grapevine-partial") for each in plan.directory.glob(f"*/*.{end}")
    )
