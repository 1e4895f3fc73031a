"""The memory of the container, or any other cgroup, in which a command runs. It imports little."""

from __future__ import annotations

from typing import Final, NamedTuple

from node.memory.budget import PARTS, Budget
from node.memory.cgroup import Cgroup
from node.memory.guests import ROOM_BYTES, become_guest, private_bytes

PROCESS_BYTES: Final = 40 << 20  # of a launcher, node or router without data
CODE_BYTES: Final = 25 << 20  # the files that they all have mapped
IMPORTS_BYTES: Final = 34 << 20  # what a command takes after `admit`


class Container(NamedTuple):
    """Its limit, and what all its processes hold now."""

    limit_bytes: int
    used_bytes: int

    @property
    def free_bytes(self) -> int:
        return max(0, self.limit_bytes - self.used_bytes)

    def spare_bytes(self) -> int:
        """What a command's child may still take before nodes beside it would evict; can be negative."""
        reserve_bytes = Budget(self.limit_bytes, has_maxmemory=True).share_bytes + self.used_bytes // PARTS
        return self.free_bytes - reserve_bytes - CODE_BYTES - max(0, ROOM_BYTES - private_bytes())

    def __str__(self) -> str:
        return f"the container's memory limit of {self.limit_bytes >> 20} MB"


def find_container() -> Container | None:
    """None without a limit that can be read."""
    try:
        limit = Cgroup().limit()
        return None if limit is None else Container(limit.limit_bytes, limit.used_bytes())
    except OSError:
        return None


def admit(command: str) -> str:
    """Prepares this process for a command. Returns why it must not run, or ''."""
    container = find_container()
    if container is None:
        return ""

    if command != "up":  # its nodes would inherit that
        become_guest()
    if container.free_bytes >= IMPORTS_BYTES:
        return ""

    other_way = {"up": "", "down": ", or stop the container"}.get(
        command, ", or run it outside the container"
    )
    return (
        f"{container} leaves {container.free_bytes >> 20} MB, and this command takes about"
        f" {PROCESS_BYTES >> 20} MB: raise the limit{other_way}"
    )
