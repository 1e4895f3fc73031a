"""Finds and supervises processes that this launcher did not start.

cluster.json identifies those of a dead launcher by pid and start time. A process started by hand is
identified by the lock that it holds on its directory.
"""

import signal
from pathlib import Path
from typing import Final

import trio

from deploy.local.record import ClusterRecord
from deploy.processes import PROC, ProcessKey, identify, is_alive, pidfd_of, send_signal
from deploy.spec.plan import ClusterPlan, ProcessPlan
from gossip.state import LOCK_FILE

POLL_INTERVAL_S: Final = 0.05  # without pidfds, the kernel reports an exit only to the parent


class Adopted:
    """A process that this launcher did not start."""

    returncode: int | None = None  # only a parent learns it

    def __init__(self, key: ProcessKey) -> None:
        self.key = key

    @property
    def pid(self) -> int:
        return self.key.pid

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def send_signal(self, number: signal.Signals) -> None:
        send_signal(self.key, number)

    async def wait(self) -> int | None:
        """Returns `returncode` when it has ended."""
        with pidfd_of(self.key.pid) as descriptor:
            while is_alive(self.key):  # checked after it is opened, so it cannot be for a reused pid
                if descriptor is None:
                    await trio.sleep(POLL_INTERVAL_S)
                else:
                    await trio.lowlevel.wait_readable(descriptor)
        return self.returncode


type Running = trio.Process | Adopted


def find_running(plan: ClusterPlan, record: ClusterRecord) -> dict[str, ProcessKey]:
    """The running processes of a cluster by name, including those that this launcher did not start."""
    return {each.name: key for each in plan.processes() if (key := running_as(plan, each, record))}


def running_as(plan: ClusterPlan, process: ProcessPlan, record: ClusterRecord) -> ProcessKey | None:
    """The key of the process that currently runs as `process`, or None."""
    known = next((each.key for each in record.started if each.name == process.name), None)
    if known is not None and is_alive(known):
        return known
    return holder(plan.process_directory(process))


def holder(directory: Path, file: str = LOCK_FILE) -> ProcessKey | None:
    """The process that holds the lock `file` in a directory, or None.

    It reads /proc/locks and never tries the lock, because that would make a starting member fail.
    """
    lock = directory / file
    try:
        suspects = _lock_holders(lock)
    except OSError:  # no member has ever run there
        return None
    for pid in suspects:
        key = identify(pid)
        if key is not None and _has_open(pid, lock) and is_alive(key):
            return key
    return None


def _lock_holders(lock: Path) -> list[int]:
    """The processes that may hold this lock. The device is ignored: the kernel names it unreliably."""
    inode = lock.stat().st_ino
    try:
        lines = [line.split() for line in (PROC / "locks").read_text().splitlines()]
    except FileNotFoundError, PermissionError:  # as under gVisor. Only a holder keeps the file open
        written = lock.read_bytes().strip()  # a member's pid. A launcher writes none
        return [int(written)] if written.isdigit() else sorted(int(each.name) for each in PROC.glob("[0-9]*"))
    return [int(line[4]) for line in lines if line[1] == "FLOCK" and line[5].rpartition(":")[2] == str(inode)]


def _has_open(pid: int, path: Path) -> bool:
    try:
        return any(_same(path, each) for each in (PROC / str(pid) / "fd").iterdir())
    except OSError:  # it has exited, or belongs to another user
        return False


def _same(path: Path, descriptor: Path) -> bool:
    try:
        return path.samefile(descriptor)
    except OSError:  # closed meanwhile
        return False
