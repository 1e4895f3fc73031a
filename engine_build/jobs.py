"""How many processes a build may run at once. `python -m engine_build.jobs` prints the number."""

import math
import os
import re
from pathlib import Path
from typing import Final

from node.memory.cgroup import Cgroup, cgroup_directories

SHARED_BYTES: Final = 256 << 20  # the process that holds Cython and the common declarations
JOB_BYTES: Final = 320 << 20  # its fork and the C compiler, for the largest module


def job_count(core_count: int, proc: Path = Path("/proc")) -> int:
    """The number of jobs that the cores and the free memory allow, at least 1.

    A container sees all cores and all memory of its host. Only its cgroup says how much it may use.

    Args:
        core_count: the cores that this process may run on.
        proc: where /proc is mounted.
    """
    by_quota = [math.ceil(cores) for cores in _cpu_quotas(proc)]
    by_memory = [(free_bytes - SHARED_BYTES) // JOB_BYTES for free_bytes in _free_bytes(proc)]
    return max(1, min([core_count, *by_quota, *by_memory]))


def _cpu_quotas(proc: Path) -> list[float]:
    """The quotas of our cgroup and its ancestors, in cores."""
    quotas = []
    for directory in cgroup_directories(proc / "self", "cpu"):
        # Version 2 has the quota and the period in one file, and version 1 in two.
        files = (directory / name for name in ("cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"))
        match " ".join(map(_read, files)).split():
            case [quota_us, period_us] if quota_us.isdigit():
                quotas.append(int(quota_us) / int(period_us))
    return quotas


def _free_bytes(proc: Path) -> list[int]:
    """The free memory of the machine, and that of our cgroup."""
    found = [int(kib) << 10 for kib in re.findall(r"MemAvailable: +(\d+)", _read(proc / "meminfo"))]
    if limit := Cgroup(proc / "self").limit():
        try:
            found.append(limit.limit_bytes - limit.used_bytes())
        except OSError:  # a sandbox may show the limit alone
            found.append(limit.limit_bytes)
    return found


def _read(file: Path) -> str:
    return file.read_text() if os.access(file, os.R_OK) else ""


if __name__ == "__main__":
    print(job_count(len(os.sched_getaffinity(0))))
