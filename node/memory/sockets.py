"""Counts the sockets in a container, whose memory the kernel reports only together with its caches.

Rejected: /proc/net/sockstat. On the host's network it counts the sockets of all containers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from node.memory.guests import PROC

PROCESSES_MAX: Final = 32  # a cgroup with more is no container of ours
_TABLE_SIZE: Final = re.compile(rb"\nFDSize:\s+(\d+)")


def processes_beside(cgroup: Path) -> list[str]:
    """The pids of the cgroup's processes, or only "self" if it is large. Raises OSError."""
    pids = (cgroup / "cgroup.procs").read_text().split()
    return pids if 0 < len(pids) <= PROCESSES_MAX else ["self"]


def count_sockets(pids: Iterable[str], proc: Path = PROC) -> int:
    """An upper bound, at a cost that does not grow with the sockets. Raises OSError."""
    return sum(_count_descriptors(proc / pid) for pid in pids)


def _count_descriptors(process: Path) -> int:
    """Before Linux 6.2 the directory has no size. The table of descriptors then gives a bound."""
    try:
        return (process / "fd").stat().st_size or _table_size(process)
    except FileNotFoundError, ProcessLookupError, PermissionError:  # it has ended, or is another user's
        return 0


def _table_size(process: Path) -> int:
    found = _TABLE_SIZE.search((process / "status").read_bytes())
    return int(found[1]) if found else 0
