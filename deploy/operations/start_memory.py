"""Holds the processes that `grapevine up` would start against the memory of its container."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.backups.rehearsal import loaded_bytes
from deploy.container import CODE_BYTES, PROCESS_BYTES, Container
from node.memory.budget import Budget, Usage
from node.memory.guests import ROOM_BYTES

if TYPE_CHECKING:
    from deploy.backups.backup_files import BackupSource
    from deploy.local.plan import ClusterPlan
    from node.config.config import Config

FORKED_BYTES: Final = 24 << 20  # what a process without data does not share with the fork server
LAUNCHER_GROWTH_BYTES: Final = 12 << 20  # the same for the launcher
DATA_BYTES_MIN: Final = 16 << 20  # a replica that leaves less room is not worth its memory
GROWTH_MAX: Final = 100  # from a file to memory; LZF compresses less than that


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


def why_no_replica(
    container: Container, plan: ClusterPlan, config: Config, source: BackupSource | None
) -> str:
    """The note for a new drop-in whose replicas do not fit; '' if they do. Blocks while it reads `source`."""
    maxmemory = config.integer("maxmemory")
    budget = Budget(
        container.limit_bytes,
        has_maxmemory=maxmemory > 0,
        node_count=plan.node_count,
        guest_room_bytes=ROOM_BYTES,
    )
    # After an upgrade, the processes are not forked.
    processes_bytes = container.used_bytes + len(list(plan.processes())) * PROCESS_BYTES + CODE_BYTES

    def fits(copy_bytes: int) -> bool:
        usage = Usage(keys=copy_bytes, outside=processes_bytes + copy_bytes)
        return budget.free_bytes(usage) >= budget.slack_bytes

    # A maxmemory above the limit only turns eviction on.
    data_bytes = DATA_BYTES_MIN
    if 0 < maxmemory < container.limit_bytes:
        data_bytes = maxmemory * plan.shards
    elif source is not None and fits(data_bytes):
        file_bytes = sum(part.size_bytes for part in source.parts)
        if not fits(GROWTH_MAX * file_bytes):
            data_bytes = loaded_bytes(source) * 9 // 8  # the first write must not be refused

    if fits(data_bytes):
        return ""
    return (
        f"warning: starting without a replica, because {container} has no room for another node with"
        f" {data_bytes >> 20} MB of data. A crash then loses the unsaved writes, as with one Redis. With more"
        f" memory, run grapevine scale --replicas 1 --dir {plan.directory}"
    )
