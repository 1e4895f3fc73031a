"""Holds a rolling restart against the memory of the cluster's container.

After an upgrade the processes come back larger, mostly because they are no longer forked. The nodes say what
the container holds, because the command may run outside it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.errors import Failed
from deploy.launch.footprint import (
    HEADROOM_BYTES,
    LAUNCHER_BYTES,
    LONE_LAUNCHER_BYTES,
    Footprint,
    harm,
    member_bytes,
)
from deploy.local.orders import Forking
from deploy.local.stopping import finds_data_again
from deploy.processes import PROC, is_forked
from node.memory.cgroup import Cgroup
from node.memory.guests import added_bytes, is_command, private_bytes
from node.version import GRAPEVINE_VERSION

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from node.config.config import Config

VERSION_BYTES: Final = 3 << 19  # by which a process of a new version may be larger
SAVE_BYTES: Final = 4 << 20  # for a while, as a node stops and loads


@dataclass(frozen=True, slots=True)
class Situation:
    """The facts before a restart.

    Attributes:
        command_bytes: what this command and others hold in the container.
        versions: of all nodes and routers.
        forked_count: how many of them are forked.
        evicts: a shortage costs keys, not writes.
    """

    limit_bytes: int
    now: Footprint
    command_bytes: int
    versions: Sequence[str]
    forked_count: int
    forking: Forking
    evicts: bool

    def fits_rolling(self) -> bool:
        """Whether a rolling restart costs nothing. One that adds no memory always passes."""
        if self._rolling_growth_bytes() <= 0:
            return True

        after = self._rolling()
        needed_bytes = after.total_bytes + min(self.command_bytes, after.guest_room_bytes)
        return after.fits(self.limit_bytes) and needed_bytes < self.limit_bytes

    def fits_cold(self) -> bool:
        """Whether the data fits after a stop and a start, which forks all processes."""
        count = len(self.versions)
        more_bytes = member_bytes(count, count) - member_bytes(count, self.forked_count)
        if self.forking is Forking.NONE:
            more_bytes += LAUNCHER_BYTES - LONE_LAUNCHER_BYTES
        return self.now.plus(more_bytes).fits(self.limit_bytes)

    def enough_bytes(self) -> int:
        """A limit at which the rolling restart fits."""
        return max(self.limit_bytes + HEADROOM_BYTES, self._rolling().enough_bytes())

    def shortage(self) -> str:
        """The figures of a rolling restart that does not fit."""
        lack_bytes = -self._rolling().free_bytes(self.limit_bytes)
        return (
            f"the restart lacks about {max(1, lack_bytes >> 20)} MB: the container's memory limit of"
            f" {self.limit_bytes >> 20} MB holds {sum(self.now.data_bytes) >> 20} MB of data and copies, and"
            f" the new processes take {max(0, self._rolling_growth_bytes()) >> 20} MB more, beside the"
            f" headroom for a command. The nodes would {harm(evicts=self.evicts)}"
        )

    def _rolling(self) -> Footprint:
        return self.now.plus(self._rolling_growth_bytes() + SAVE_BYTES)

    def _rolling_growth_bytes(self) -> int:
        if self.forking is Forking.CURRENT:
            return 0

        count = len(self.versions)
        unshared_bytes = member_bytes(count, 0) - member_bytes(count, self.forked_count)
        return unshared_bytes + VERSION_BYTES * sum(each != GRAPEVINE_VERSION for each in self.versions)


async def check_memory(
    views: Collection[NodeView], forking: Forking, directory: Path, then: Config, *, force: bool
) -> str:
    """Returns a warning if `force` accepts a shortage, or ''.

    Args:
        views: of all members that answer.
        then: the configuration of the next processes.
    Raises:
        Failed: the restart would cost keys or writes.
    """
    found = _situation(views, forking, then)
    if found is None or found.fits_rolling():
        return ""

    remedy = f"Raise the limit to {found.enough_bytes() >> 20} MB, for example with docker update --memory"
    if force:
        return f"warning: {found.shortage()}. {remedy}"

    if found.evicts:
        remedy += ". Or first lower maxmemory with grapevine config set"
    are_saved = [await finds_data_again(each.address, then.shown()) for each in views if each.owned]
    if found.fits_cold() and all(are_saved):
        stop = f"grapevine down --dir {directory}"
        remedy += f". Or stop the cluster with {stop} and start it again, which fits into this limit"
    raise Failed(f"{found.shortage()}. Nothing was restarted. {remedy}. --force accepts the shortage")


def _situation(views: Collection[NodeView], forking: Forking, then: Config) -> Situation | None:
    """None if the nodes do not divide a container."""
    nodes = [each for each in views if each.role != "router"]
    sources = {each.info.get("memory_limit_source") for each in nodes}
    if sources != {"cgroup"} or then.integer("memory-limit") >= 0:
        return None

    largest = max(nodes, key=lambda each: each.number("used_memory"))
    limit_bytes, total_bytes, command_bytes = _count_container(largest)
    data_bytes = tuple(each.number("used_memory") for each in nodes)
    waste_bytes = sum(each.number("mem_account_fragmentation") for each in nodes)  # ends with its process
    other_bytes = total_bytes - command_bytes - sum(data_bytes) - waste_bytes

    has_maxmemory = largest.number("maxmemory") > 0
    if not has_maxmemory:  # buffers then live in the shares that keys leave free
        other_bytes -= largest.number("mem_account_clients") + largest.number("mem_account_replication")

    return Situation(
        limit_bytes,
        Footprint(data_bytes, other_bytes, has_maxmemory),
        command_bytes,
        versions=[each.version for each in views],
        forked_count=sum(is_forked(each.pid) for each in views),
        forking=forking,
        evicts=has_maxmemory and largest.info["maxmemory_policy"] != "noeviction",
    )


def _count_container(node: NodeView) -> tuple[int, int, int]:
    """The bytes of a node's limit, of all that the node counts against it, and of the commands in that."""
    limit_bytes = node.number("memory_limit")
    total_bytes = node.number("used_memory_rss") + node.number("mem_account_outside")

    with suppress(OSError):  # no cgroup can be read here
        own = Cgroup().limit()
        pids = [] if own is None else (own.directory / "cgroup.procs").read_text().split()
        if own is not None and str(node.pid) in pids and _sees(node.pid, own.directory):
            # The node's own figures can be older than this command, or than a new limit.
            code_bytes = node.number("used_memory_rss") - private_bytes(str(node.pid))
            command_bytes = sum(map(added_bytes, filter(is_command, pids)))
            return own.limit_bytes, own.used_bytes() + code_bytes, command_bytes
    return limit_bytes, total_bytes, 0


def _sees(pid: int, directory: Path) -> bool:
    """Whether a process has the same directory under this name. Raises OSError."""
    try:
        return Path(f"{PROC}/{pid}/root{directory}").samefile(directory)
    except PermissionError:  # root in a container may not inspect another user's process
        return True
