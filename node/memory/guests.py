"""The commands that run in a node's container for a while: `grapevine status`, a health check.

The nodes keep room for one, and evict nothing while it stays within that room. A command of ours counts for
as long as it runs. Its command line shows it from the first moment. It then also becomes the kernel's first
victim, which its children inherit.

Nothing shows whether another program will stay, so that gets the room only while it is new.
"""

from __future__ import annotations

import resource
import time
from contextlib import suppress
from itertools import islice, pairwise
from pathlib import Path
from typing import Final

PROC: Final = Path("/proc")
ROOM_BYTES: Final = 48 << 20  # the largest commands take about 42 MB
ROOM_PARTS_MIN: Final = 4  # that room takes at most one of them in a tiny container
FORK_BYTES: Final = 8 << 20  # the shared pages that a server and its converting child copy
STRANGER_S: Final = 2.0
REVIEW_BYTES: Final = 256 << 10  # after this much growth, a known process may have become a command
REVIEWED_MAX: Final = 32  # of the latest arrivals, because a large cgroup may have thousands
_FIRST_VICTIM: Final = b"1000\n"
_PROGRAMS: Final = (b"grapevine", b"grapevine.py")
_SERVERS: Final = (b"up", b"node", b"router", b"pod", b"manage", b"chaos", b"bench", b"-m")


def become_guest() -> None:
    """Declares this process and its children."""
    with suppress(OSError):  # some sandboxes lack the file
        (PROC / "self/oom_score_adj").write_bytes(_FIRST_VICTIM)


def is_guest(pid: str = "self") -> bool:
    """Whether a process has declared itself. False for one that has ended."""
    return _read(pid, "oom_score_adj") == _FIRST_VICTIM


def private_bytes(pid: str = "self") -> int:
    """The resident memory of a process without its files; 0 if it has ended."""
    pages = _read(pid, "statm").split()
    return (int(pages[1]) - int(pages[2])) * resource.getpagesize() if pages else 0


def added_bytes(pid: str) -> int:
    """Like `private_bytes`, but estimates what a fork adds to its parent. The true count takes 2 ms."""
    own_bytes = private_bytes(pid)
    parent = b"".join(_read(pid, "stat").rpartition(b") ")[2].split()[1:2]).decode()
    if not parent or _read(parent, "cmdline") != _read(pid, "cmdline"):
        return own_bytes
    return min(own_bytes, FORK_BYTES + max(0, own_bytes - private_bytes(parent)))


def is_command(pid: str) -> bool:
    """Whether a process is one of our commands, even if it has not declared itself yet."""
    words = _read(pid, "cmdline").split(b"\0")[:-1]
    return is_guest(pid) or any(
        program.rpartition(b"/")[2] in _PROGRAMS and name not in _SERVERS
        for program, name in pairwise(words[:4])  # the interpreter and an option may come first
    )


def _has_ended(pid: str) -> bool:
    """False while the kernel still frees its memory."""
    return _read(pid, "stat").rpartition(b") ")[2][:1] in (b"", b"Z", b"X")


def _read(pid: str, name: str) -> bytes:
    try:
        return (PROC / pid / name).read_bytes()
    except OSError:  # it has ended
        return b""


class Guests:
    """Those of one cgroup."""

    def __init__(self) -> None:
        self._commands: set[str] = set()
        self._others: dict[str, float] = {}  # until when each pid counts, in the order of arrival
        self._sizes: dict[str, int] = {}  # the bytes of each guest at the last look
        self._was_leaving = False
        self._last_bytes = 0
        self._last_total_bytes = 0
        self._reviewed_total_bytes = 0  # the lowest since the last review

    def used_bytes(self, cgroup: Path, total_bytes: int) -> int:
        """The guests' part of `total_bytes`, which the cgroup has just counted."""
        now_s = time.monotonic()
        with suppress(OSError):  # clients may have used up the descriptors
            self._sort(set((cgroup / "cgroup.procs").read_text().split()), total_bytes, now_s)
        strangers = [pid for pid, until_s in self._others.items() if now_s < until_s]
        sizes = {pid: added_bytes(pid) for pid in (*self._commands, *strangers)}
        for pid in (self._sizes.keys() - sizes.keys()) & self._others.keys():  # it has come to stay
            self._last_bytes -= self._sizes.pop(pid)

        # The cgroup counts freed memory longer than /proc shows it. So the guests' part falls with that
        # count. A count that rises after they have gone is a fresh one.
        found_bytes, released_bytes = sum(sizes.values()), self._last_total_bytes - total_bytes
        is_leaving = 0 in sizes.values() or found_bytes < sum(self._sizes.values())
        if is_leaving or self._was_leaving or released_bytes >= 0:
            found_bytes = max(found_bytes, self._last_bytes - max(0, released_bytes))

        self._sizes, self._was_leaving = sizes, is_leaving
        self._last_bytes, self._last_total_bytes = found_bytes, total_bytes
        return found_bytes

    def _sort(self, pids: set[str], total_bytes: int, now_s: float) -> None:
        until_s = now_s + STRANGER_S if self._others else now_s  # at the first look, none is new
        self._commands = {pid for pid in self._commands if pid in pids or not _has_ended(pid)}
        self._others = {pid: end_s for pid, end_s in self._others.items() if pid in pids}
        unknown = pids - self._commands - self._others.keys()
        self._others |= dict.fromkeys(sorted(unknown, key=int), until_s)

        self._reviewed_total_bytes = min(self._reviewed_total_bytes, total_bytes)
        if total_bytes >= self._reviewed_total_bytes + REVIEW_BYTES:
            self._reviewed_total_bytes = total_bytes
            unknown.update(islice(reversed(self._others), REVIEWED_MAX))

        for pid in filter(is_command, unknown):
            self._commands.add(pid)
            del self._others[pid]
