"""Finds out which optional system calls the supervisor's seccomp filter allows."""

import errno
import os
import subprocess
import sys
from functools import cache
from pathlib import Path
from typing import Final

# Calls that change only the probe. Debian's redis-server.service forbids them all.
_PROBES: Final = {
    "sched_setaffinity": "os.sched_setaffinity(0, os.sched_getaffinity(0))",
    "chown": "os.chown('/', -1, -1)",
}
_PROBE: Final = """
import ctypes, os
ctypes.CDLL(None).prctl(4, 0, 0, 0, 0)  # PR_SET_DUMPABLE: leave no core
try:
    {call}
except OSError:
    pass
"""
_PROBE_S: Final = 10


@cache
def is_permitted(name: str) -> bool:
    """Whether the process survives this system call, which is a key of _PROBES.

    A seccomp filter, such as systemd's SystemCallFilter=, may kill for a call, and cannot be read. So a
    child process tries it, which blocks for about 20 ms. Without a filter, none is started.
    """
    try:
        if "\nSeccomp:\t2" not in Path("/proc/self/status").read_text(errors="replace"):
            return True
        words = [sys.executable, "-I", "-S", "-c", _PROBE.format(call=_PROBES[name])]
        return subprocess.run(words, stdin=subprocess.DEVNULL, timeout=_PROBE_S, check=False).returncode == 0
    except OSError, subprocess.TimeoutExpired:
        return False


def chown(path: Path, user_id: int, group_id: int) -> None:
    """As `os.chown`. Raises PermissionError where a filter would kill the process."""
    if not is_permitted("chown"):
        raise PermissionError(errno.EPERM, "a filter of system calls forbids chown", str(path))
    os.chown(path, user_id, group_id)
