"""Derives maxmemory from the container's memory limit, at startup and after an in-place resize.

The limit comes from the cgroup. The pod's spec would also show a resize that is deferred or infeasible.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from deploy.kubernetes.events import Record
from node.config.config import Config, StartError

log = logging.getLogger("grapevine.pod")

CGROUP: Final = Path("/sys/fs/cgroup")
LIMITS: Final = ("memory.max", "memory/memory.limit_in_bytes")  # in cgroup versions 2 and 1
LIMIT_BYTES_MAX: Final = 1 << 60  # version 1 shows "no limit" as a huge number
OWN_BYTES: Final = 50 << 20  # interpreter and code; the node keeps its buffers within the limit itself
POLL_S: Final = 1.0


class MemoryLimit:
    """The container's memory limit. Raises as `share_of`.

    Attributes:
        percent: how much of it keys and values may take; None while maxmemory is a fixed amount.
        limit_bytes: 0 for none.
    """

    def __init__(self, percent: int | None, cgroup: Path = CGROUP) -> None:
        self.percent, self._cgroup = percent, cgroup
        self.limit_bytes = container_limit_bytes(cgroup)
        if percent is not None:
            self.share_of(percent)

    @property
    def share_bytes(self) -> int:
        """The value for maxmemory; 0 without a `percent`."""
        return self.limit_bytes * (self.percent or 0) // 100

    def share_of(self, percent: int) -> int:
        """The value for maxmemory with this `percent`.

        Raises:
            StartError: there is no limit, or too little would be left for the process itself.
        """
        if not 0 < percent < 100:
            raise StartError(f"--memory-percent {percent}: choose 1 to 99")
        if not self.limit_bytes:
            raise StartError(
                f"--memory-percent {percent}: this container has no memory limit to take a share of: set"
                " resources.limits.memory, or use --set maxmemory=BYTES instead"
            )

        share_bytes = self.limit_bytes * percent // 100
        if shortage := self._shortage(share_bytes):
            raise StartError(f"--memory-percent {percent}: {shortage}")
        return share_bytes

    async def watch(self, config: Config, record: Record, usage: Callable[[], tuple[int, int]]) -> None:
        """Sets maxmemory as a restart would, whenever the limit changes. Runs until cancelled.

        It only warns if a fixed amount does not fit.

        Args:
            usage: returns the bytes of the node's data, and the room for it.
        """
        while True:
            await trio.sleep(POLL_S)
            try:
                limit_bytes = container_limit_bytes(self._cgroup)
            except OSError as error:  # clients may have taken all file descriptors
                log.debug("cannot read the memory limit: %s", error)
                continue
            if limit_bytes in (0, self.limit_bytes):
                continue
            self.limit_bytes = limit_bytes
            data_bytes, _ = usage()
            if self.percent and config.reconfigure("maxmemory", self.share_bytes):
                text = f"maxmemory is {self.share_bytes >> 20} MB of the new limit of {limit_bytes >> 20} MB"
                log.info("%s", text)
                record("MaxmemoryChanged", text)
                if data_bytes > (room_bytes := usage()[1]):
                    text = (
                        f"Evicts or refuses keys: {data_bytes >> 20} MB do not fit into {room_bytes >> 20} MB"
                    )
                    log.warning("%s", text)
                    record("DataDoesNotFit", text)
            if shortage := self._shortage(config.integer("maxmemory")):
                text = f"maxmemory is {config.integer('maxmemory') >> 20} MB: {shortage}"
                log.warning("%s", text)
                record("MemoryLimitTooLow", text)

    def _shortage(self, maxmemory: int) -> str:
        left_bytes = max(0, self.limit_bytes - maxmemory)
        if left_bytes >= OWN_BYTES:
            return ""
        return (
            f"of the container's {self.limit_bytes >> 20} MB that leaves {left_bytes >> 20} MB to the"
            f" process itself, which needs {OWN_BYTES >> 20}: raise resources.limits.memory"
        )


def container_limit_bytes(cgroup: Path = CGROUP) -> int:
    """The memory limit; 0: none."""
    for name in LIMITS:
        if (cgroup / name).exists():
            text = (cgroup / name).read_text().strip()
            return int(text) if text.isdecimal() and int(text) <= LIMIT_BYTES_MAX else 0
    return 0
