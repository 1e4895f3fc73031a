"""Limits for a benchmark's own servers: cgroups below that of this process, of version 1 or 2."""

import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

PERIOD_US: Final = 10_000  # short, because a process that has used its quota stands still for the rest
EXIT_S: Final = 10


def own_cgroup(controller: str = "memory") -> Path | None:
    """This process's cgroup of a controller, if cgroups with a limit can be made below it."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        directory = Path("/sys/fs/cgroup", controllers, path.lstrip("/"))
        delegated = directory / "cgroup.subtree_control"
        names = delegated.read_text().split() if delegated.exists() else controllers.split(",")
        if controller in names and os.access(directory, os.W_OK):
            return directory
    return None


@contextmanager
def memory_cgroup(parent: Path, limit_bytes: int) -> Iterator[Path]:
    """A new cgroup with this limit. Its processes must have ended when the block does.

    Args:
        parent: from `own_cgroup()`.
    """
    group = Path(tempfile.mkdtemp(prefix="grapevine-", dir=parent))
    try:
        limit = "memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes"
        (group / limit).write_text(str(limit_bytes))
        yield group
    finally:
        deadline_s = time.monotonic() + EXIT_S
        while (group / "cgroup.procs").read_text() and time.monotonic() < deadline_s:
            time.sleep(0.02)
        group.rmdir()


def entering(group: Path) -> list[str]:
    """The words ahead of a command line that is to run in this cgroup."""
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]


def kill_count(group: Path) -> int:
    """How many processes the kernel has killed at the memory limit of this cgroup."""
    events = next(filter(Path.exists, (group / "memory.events", group / "memory.oom_control")))
    words = events.read_text().split()
    return int(words[words.index("oom_kill") + 1])


@contextmanager
def cpu_quota(parent: Path, pid: int, share: float) -> Iterator[None]:
    """Lets a process use only this share of one core, from 0.1 on, while the block runs.

    Args:
        parent: from `own_cgroup("cpu")`.
    """
    group, quota_us = Path(tempfile.mkdtemp(prefix="grapevine-", dir=parent)), round(share * PERIOD_US)
    try:
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota_us} {PERIOD_US}")
        else:
            (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        with suppress(ProcessLookupError):  # it has ended, which the load reports
            (parent / "cgroup.procs").write_text(str(pid))
        group.rmdir()
