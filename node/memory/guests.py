"""The commands that run in a local cluster's container for a while: `grapevine status`, a health check.

The nodes keep room for one, and evict nothing while it stays within that room. A command declares itself by
becoming the kernel's first victim. Any new process counts too, because it needs a moment to do that.
"""

from __future__ import annotations

import math
import resource
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

ROOM_BYTES: Final = 48 << 20  # the largest commands take about 42 MB
NEW_S: Final = 2.0
EXIT_S: Final = 0.2  # the cgroup counts the memory of a process a little longer than /proc shows it
_FIRST_VICTIM: Final = "1000\n"


def become_guest() -> None:
    """Declares this process and its children."""
    with suppress(OSError):  # some sandboxes lack the file
        Path("/proc/self/oom_score_adj").write_text(_FIRST_VICTIM)


def is_guest(pid: str = "self") -> bool:
    """False for a process that has ended."""
    try:
        return Path("/proc", pid, "oom_score_adj").read_text() == _FIRST_VICTIM
    except OSError:
        return False


def private_bytes(pid: str = "self") -> int:
    """The resident memory of a process without its files; 0 if it has ended."""
    try:
        _, resident, shared, *_ = Path("/proc", pid, "statm").read_bytes().split()
    except OSError:
        return 0
    return (int(resident) - int(shared)) * resource.getpagesize()


class Guests:
    """Those of one cgroup."""

    def __init__(self) -> None:
        self._counts_until_s: dict[str, float] = {}  # by pid
        self._residents: set[str] = set()
        self._last_bytes = 0
        self._last_outside_bytes = 0
        self._missed_s = math.inf  # since when the cgroup counts more than we find

    def used_bytes(self, cgroup: Path, outside_bytes: int) -> int:
        """The guests' part of `outside_bytes`, which the cgroup's other processes have just held."""
        now_s = time.monotonic()
        with suppress(OSError):  # clients may have used up the descriptors
            self._sort(set((cgroup / "cgroup.procs").read_text().split()), now_s)

        found_bytes = sum(map(private_bytes, self._counts_until_s))
        released_bytes = max(0, self._last_outside_bytes - outside_bytes)
        if found_bytes >= self._last_bytes - released_bytes:
            self._missed_s = math.inf
        else:
            self._missed_s = min(self._missed_s, now_s)
            if now_s - self._missed_s < EXIT_S:
                return self._last_bytes - released_bytes

        self._last_bytes = found_bytes
        self._last_outside_bytes = outside_bytes
        return found_bytes

    def _sort(self, pids: set[str], now_s: float) -> None:
        until_s = now_s + NEW_S if self._residents else now_s  # at the first look, none is new
        self._residents &= pids
        self._counts_until_s = {pid: self._counts_until_s.get(pid, until_s) for pid in pids - self._residents}
        for pid in [pid for pid, end_s in self._counts_until_s.items() if end_s <= now_s]:
            if not is_guest(pid):
                self._residents.add(pid)
                del self._counts_until_s[pid]
