"""Holds the processes and the data that `grapevine up` would start against the memory of its container."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.container import CODE_BYTES, PROCESS_BYTES, Container
from deploy.launch.footprint import FORKED_BYTES, Footprint, harm, member_bytes
from deploy.processes import is_forked
from node.databases import DATABASES_MAX
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotError
from node.memory.guests import ROOM_BYTES

if TYPE_CHECKING:
    from deploy.spec.facts import Backup
    from deploy.spec.plan import ClusterPlan
    from node.config.config import Config

LAUNCHER_GROWTH_BYTES: Final = 12 << 20  # what the launcher will no longer share with the fork server
WAITER_BYTES: Final = 16 << 20  # what the process that waits for a detached launcher frees at its end
DATA_BYTES_MIN: Final = 16 << 20  # a replica that leaves less room is not worth its memory
GROWTH_MAX: Final = 100  # from a file to memory; LZF compresses less than that
HEAD_BYTES: Final = 256 << 10  # of a snapshot; scripts come before the field that has its memory


def check_processes(container: Container, count: int, *, has_run: bool) -> None:
    """Raises Failed if the kernel would kill one of `count` new processes, even without data.

    Args:
        has_run: the cluster exists, perhaps in this very container. It is refused only if it has no chance.
    """
    processes_bytes = count * FORKED_BYTES + LAUNCHER_GROWTH_BYTES
    needed_bytes = processes_bytes + (0 if has_run else CODE_BYTES)
    if needed_bytes > container.free_bytes:
        enough_bytes = container.used_bytes + processes_bytes + CODE_BYTES + ROOM_BYTES
        raise Failed(
            f"{container} is too small: each of the {count} processes takes about {FORKED_BYTES >> 20}"
            f" MB. Raise it to {enough_bytes >> 20} MB plus the data, or run one process with grapevine node"
        )


def why_no_replica(container: Container, plan: ClusterPlan, backup: Backup | None) -> str:
    """The note for a new drop-in whose replicas do not fit; '' if they do. Blocks while it reads `backup`."""
    maxmemory = plan.config.integer("maxmemory")
    # After an upgrade, the processes are not forked.
    processes_bytes = container.used_bytes + len(list(plan.processes())) * PROCESS_BYTES + CODE_BYTES

    def fits(copy_bytes: int) -> bool:
        # One shard may hold all the data.
        copies = (copy_bytes, copy_bytes, *[0] * (plan.node_count - 2))
        wanted = Footprint(copies, processes_bytes, maxmemory > 0)
        return wanted.free_bytes(container.limit_bytes) >= wanted.budget(container.limit_bytes).slack_bytes

    # A maxmemory above the limit only turns eviction on.
    data_bytes = DATA_BYTES_MIN
    if 0 < maxmemory < container.limit_bytes:
        data_bytes = maxmemory * plan.shards
    elif backup is not None and fits(data_bytes) and not fits(GROWTH_MAX * backup.file_bytes):
        data_bytes = backup.loaded_bytes() * 9 // 8  # the first write must not be refused

    if fits(data_bytes):
        return ""
    return (
        f"warning: starting without a replica, because {container} cannot hold another node with"
        f" {data_bytes >> 20} MB of data. A crash then loses the unsaved writes, as with one Redis. With more"
        f" memory, run grapevine scale --replicas 1 --dir {plan.directory}"
    )


def why_data_is_short(container: Container, plan: ClusterPlan, backup: Backup | None) -> str:
    """The warning for a start whose data does not fit; '' if it does. Blocks while it reads `backup`.

    It is no refusal: the figures are estimates, and a full cluster still serves reads.

    Args:
        backup: what a new cluster takes over; None for the nodes' own files.
    """
    config = plan.config
    count, maxmemory = len(list(plan.processes())), config.integer("maxmemory")
    other_bytes = container.used_bytes + LAUNCHER_GROWTH_BYTES + member_bytes(count, count)
    other_bytes -= WAITER_BYTES if is_forked(os.getpid()) else 0

    def holding(copy_bytes: int) -> Footprint:
        node_bytes = min(copy_bytes // plan.shards, maxmemory or copy_bytes)
        return Footprint((node_bytes,) * plan.node_count, other_bytes, maxmemory > 0)

    if backup is None:
        saved = tuple(_saved_bytes(plan.process_directory(each), config) for each in plan.nodes())
        wanted = Footprint(saved, other_bytes, maxmemory > 0)
    else:
        wanted = holding(GROWTH_MAX * backup.file_bytes)
        if not wanted.fits(container.limit_bytes):
            wanted = holding(backup.loaded_bytes())

    if not any(wanted.data_bytes) or wanted.fits(container.limit_bytes):
        return ""
    evicts = maxmemory > 0 and config.text("maxmemory-policy") != "noeviction"
    lack_mb = max(1, -wanted.free_bytes(container.limit_bytes) >> 20)
    return (
        f"warning: {container} lacks about {lack_mb} MB for {sum(wanted.data_bytes) >> 20} MB of data and"
        f" copies, {other_bytes >> 20} MB of processes, and the reserves. The nodes may"
        f" {harm(evicts=evicts)}, or fail to load. Raise the limit to {wanted.enough_bytes() >> 20} MB"
    )


def _saved_bytes(directory: Path, config: Config) -> int:
    """The memory of a node's keys at its latest snapshot; 0 if that does not say."""
    decoder = Decoder(Keyspace(databases=DATABASES_MAX), keep_expired=True, slots=())
    bases = (directory / config.text("appenddirname")).glob("*.rdb")
    with suppress(OSError, SnapshotError):  # it is encrypted, or the node will report what is wrong with it
        if files := [each for each in (directory / config.text("dbfilename"), *bases) if each.is_file()]:
            with max(files, key=lambda each: each.stat().st_mtime_ns).open("rb") as file:
                decoder.feed(file.read(HEAD_BYTES))

    text = decoder.aux.get(b"used-mem", b"")
    return int(text) if text.isdigit() else 0
