"""Predicts what the processes of a local cluster take of their container. A core without I/O.

The sizes are measured on x86-64. Whether data fits beside them is decided by the nodes' own budget.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, replace
from typing import Final

from deploy.container import CODE_BYTES, PROCESS_BYTES
from node.memory.budget import Budget, Usage
from node.memory.guests import ROOM_BYTES

FORKED_BYTES: Final = 24 << 20  # what a process without data does not share with the fork server
UNFORKED_BYTES: Final = PROCESS_BYTES + (1 << 20)  # once it has saved or loaded
LAUNCHER_BYTES: Final = 57 << 20  # with its fork server
LONE_LAUNCHER_BYTES: Final = 36 << 20
# A node also counts the pages of files that it has touched. A forked one has not run the imports.
FORKED_CODE_BYTES: Final = 11 << 20
HEADROOM_BYTES: Final = 16 << 20  # in a limit that we advise, for saves and for the error of these sizes
LIMIT_STEP_BYTES: Final = 8 << 20
LIMIT_BYTES_MAX: Final = 1 << 50


@dataclass(frozen=True, slots=True)
class Footprint:
    """What a container holds, as its largest node counts it.

    Attributes:
        data_bytes: of each node, replicas too.
        other_bytes: everything else but commands.
        guest_room_bytes: what the nodes keep free for a command.
    """

    data_bytes: tuple[int, ...]
    other_bytes: int
    has_maxmemory: bool
    guest_room_bytes: int = ROOM_BYTES

    @property
    def total_bytes(self) -> int:
        return sum(self.data_bytes) + self.other_bytes

    def plus(self, more_bytes: int) -> Footprint:
        return replace(self, other_bytes=self.other_bytes + more_bytes)

    def budget(self, limit_bytes: int) -> Budget:
        return Budget(
            limit_bytes,
            has_maxmemory=self.has_maxmemory,
            node_count=len(self.data_bytes),
            guest_room_bytes=self.guest_room_bytes,
        )

    def free_bytes(self, limit_bytes: int) -> int:
        """What is left for more data; negative for a shortage."""
        keys = max(self.data_bytes)
        return self.budget(limit_bytes).free_bytes(Usage(keys=keys, outside=self.total_bytes - keys))

    def fits(self, limit_bytes: int) -> bool:
        """Whether the nodes keep all keys and take writes."""
        is_little = max(self.data_bytes) < self.budget(limit_bytes).data_bytes_min
        return self.total_bytes < limit_bytes if is_little else self.free_bytes(limit_bytes) >= 0

    def enough_bytes(self) -> int:
        """The limit to advise. The reserves grow with it, so adding the shortage would not do."""
        limits = range(LIMIT_STEP_BYTES, LIMIT_BYTES_MAX, LIMIT_STEP_BYTES)
        return limits[bisect_left(limits, HEADROOM_BYTES, key=self.free_bytes)]


def member_bytes(count: int, forked_count: int) -> int:
    """What `count` nodes and routers take without data, if that many of them are forked."""
    code_bytes = FORKED_CODE_BYTES if forked_count == count else CODE_BYTES
    return forked_count * FORKED_BYTES + (count - forked_count) * UNFORKED_BYTES + code_bytes


def harm(*, evicts: bool) -> str:
    """What a shortage makes the nodes do."""
    return "evict keys" if evicts else "refuse writes"
