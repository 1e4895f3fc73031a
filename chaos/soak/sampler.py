"""Measures the processes of a local cluster from outside."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from statistics import median
from typing import Final

import trio

from chaos.soak.load import TIMEOUT_MS
from chaos.soak.verdict import DESCRIPTORS, DISK, HEAP, LATENCY, MEASURES, RESIDENT, Measure
from chaos.workloads.history import Outcomes
from client.call import connect
from client.connection import NoAnswer, WriteOutcome
from client.errors import Failed
from client.topology import Address, parse_info
from deploy.local.record import ClusterRecord
from deploy.processes import is_alive

PINGS: Final = 5
MB: Final = 1 << 20
# A busy machine drops pages of libraries and swaps others out. Plain RSS would then hide a leak.
_OWN_MEMORY: Final = re.compile(r"^(?:RssAnon|VmSwap):\s+(\d+) kB", re.MULTILINE)


class Sampler:
    """Attributes:
    series: values by measure and process.
    outcomes: how often a process answered, and how often not.
    """

    def __init__(self, directory: Path, record: ClusterRecord) -> None:
        self.series: dict[str, dict[str, list[float]]] = {measure.name: {} for measure in MEASURES}
        self.outcomes = Outcomes()
        self._directory = directory
        self._started = record.started
        self._plan = record.plan(directory)

    async def sample(self) -> None:
        """Adds one value to each series.

        Raises:
            Failed: a process has died.
        """
        for each in self._started:
            process = Path(f"/proc/{each.key.pid}")
            with suppress(FileNotFoundError, ProcessLookupError):  # reported below
                sizes_kb = _OWN_MEMORY.findall((process / "status").read_text())
                self._add(RESIDENT, each.name, sum(map(int, sizes_kb)) * 1024 / MB)
                self._add(DESCRIPTORS, each.name, len(list((process / "fd").iterdir())))
            if not is_alive(each.key):
                raise Failed(f"{each.name} has died: see {self._directory / each.name / 'node.log'}")
            self._add(DISK, each.name, _size_bytes(self._directory / each.name) / MB)
            try:
                await self._ask(each.name, self._plan.address_of(each.port))
                self.outcomes.add(WriteOutcome.ACKNOWLEDGED)
            except NoAnswer:
                self.outcomes.add(WriteOutcome.UNKNOWN, f"{each.name} does not answer")

    async def _ask(self, name: str, address: Address) -> None:
        async with connect(address, TIMEOUT_MS) as connection:
            took_ms = []
            for _ in range(PINGS):
                began_s = trio.current_time()
                await connection.request("PING")
                took_ms.append((trio.current_time() - began_s) * 1000)
            self._add(LATENCY, name, median(took_ms))
            info = parse_info(await connection.request("INFO", "server"), address)
            self._add(HEAP, name, int(info["grapevine_python_blocks"]))

    def _add(self, measure: Measure, process: str, value: float) -> None:
        self.series[measure.name].setdefault(process, []).append(round(value, 3))


def _size_bytes(directory: Path) -> int:
    total_bytes = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # a rewrite has just removed it
            total_bytes += path.stat().st_size
    return total_bytes
