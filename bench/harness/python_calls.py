"""Counts the calls that the Python code of other processes makes: a cost that no other load can change.

It sees each call of a function from Python, and each step of a generator. It leaves out trio, whose work
depends on how the requests happen to fall into turns. Under deploy/sanitize.sh, it also counts the engine's
basic blocks.
"""

import ctypes
import os
import signal
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

from chaos.launching import READY_S, ServerFailed

BEGIN: Final = signal.SIGRTMIN + 3  # counting begins after the start, which it would slow down
COUNTS: Final = struct.Struct("QQ")  # calls and blocks
BLOCKS_PER_CALL: Final = 20  # these take about as long
COUNT_BLOCKS: Final = "coverage_count_blocks"  # in tests/fuzz/coverage.c
HOOK_MODULE: Final = "sitecustomize"  # Python imports it at its start
HOOK: Final = f"""
import ctypes, mmap, os, signal, sys

def begin(*_):
    path = os.path.join(os.path.dirname(__file__), str(os.getpid()))
    with open(path + ".new", "w+b") as file:
        file.truncate({COUNTS.size})
        counts = memoryview(mmap.mmap(file.fileno(), {COUNTS.size})).cast("Q")
    if count_blocks := getattr(ctypes.CDLL(None), "{COUNT_BLOCKS}", None):
        count_blocks(ctypes.byref(ctypes.c_uint64.from_buffer(counts[1:])))
    os.rename(path + ".new", path)

    def count(frame, event, _argument):
        counts[0] += event in ("call", "c_call") and "/trio/" not in frame.f_code.co_filename

    sys.setprofile(count)

signal.signal({BEGIN}, begin)
"""


def sees_the_engine() -> bool:
    """Whether the processes that this one starts can count the engine's blocks."""
    return hasattr(ctypes.CDLL(None), COUNT_BLOCKS)


class PythonCalls:
    """Keeps its hook and the counts in a directory."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        directory.mkdir()
        (directory / f"{HOOK_MODULE}.py").write_text(HOOK)

    @contextmanager
    def hooked(self) -> Iterator[None]:
        """The Python processes that start in this block can be counted, and their children too."""
        paths = [str(self._directory), *filter(None, [os.environ.get("PYTHONPATH")])]
        with patch.dict(os.environ, PYTHONPATH=os.pathsep.join(paths)):
            yield

    def of(self, pid: int) -> float:
        """The calls of this process's main thread since the first question, and its blocks as calls.

        Raises:
            ServerFailed: it does not begin to count.
        """
        path, deadline_s = self._directory / str(pid), time.monotonic() + READY_S
        if not path.exists():
            os.kill(pid, BEGIN)
        while not path.exists():
            if time.monotonic() > deadline_s:
                raise ServerFailed(f"process {pid} does not count its calls")
            time.sleep(0.002)
        calls, blocks = COUNTS.unpack(path.read_bytes())
        return float(calls + blocks / BLOCKS_PER_CALL)
