"""A node whose machine seems to be an hour ahead."""

from __future__ import annotations

from pathlib import Path

from tests.support.oracle import NodeServer

AHEAD_S = 3600
_PROGRAM = f"""
import runpy, time
real = time.time_ns
time.time_ns = lambda: real() + {AHEAD_S} * 10**9
runpy.run_module("node", run_name="__main__")
"""


class NodeAhead(NodeServer):
    """Only the time that it reports is wrong. Its engine keeps the right one."""

    def command(self, directory: Path) -> list[str]:
        python, _, _, *words = super().command(directory)
        return [python, "-c", _PROGRAM, *words]
