"""Samples the engine's counters, for the rates and peaks that INFO reports."""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Final, NamedTuple

from node.engine.data.survey import count_keys
from node.engine.memory.resident import resident_bytes
from node.engine.scripts.scripts import scripts_in
from node.recorders.closed_clients import ClosedClients

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.engine.requests.registry import Command

_PAGE_BYTES: Final = resource.getpagesize()
_RUN_OTHERS: Final = ("exec", "eval", "fcall")
_SAMPLES: Final = 16  # at ten a second: rates are means of the last 1.6 s


class Rates(NamedTuple):
    """Recent averages, per second."""

    commands: float = 0.0
    received_bytes: float = 0.0
    sent_bytes: float = 0.0
    sent_to_replicas_bytes: float = 0.0
    received_from_primary_bytes: float = 0.0
    turns: float = 0.0
    turn_us: float = 0.0  # the mean duration of one turn


class ProcessSample(NamedTuple):
    """Figures that are slow to read and slow to change."""

    python_blocks: int
    system_bytes: int


class Meter:
    """Rates, peaks and times, from samples taken about ten times a second.

    Attributes:
        started_s: Unix time of the start.
        peak_s: Unix time of the sample with the most memory.
        startup_bytes: resident memory after the start, without data: interpreter, code, libraries.
        exceeded_ms: the total time above maxmemory, excluding the current period.
        on_reset: the further parts of CONFIG RESETSTAT. The engine and the keyspace are reset before them.
    """

    def __init__(self, engine: Engine, now_ms: int) -> None:
        self._engine = engine
        self.closed_clients = ClosedClients()
        self.on_reset: list[Callable[[], None]] = []
        self._samples: list[tuple[int, Rates]] = []  # the time in ms, and the totals so far
        self._rates: Rates | None = None  # of these samples, once somebody has asked
        self._process: ProcessSample | None = None
        self._starting = _SAMPLES
        self._exceeded_since_ms: int | None = None
        self.started_s = self.peak_s = engine.now_ms // 1000
        self.startup_bytes = self.peak_bytes = self.exceeded_ms = 0
        self.turns = self.turns_us = self.longest_turn_us = self.longest_step_us = 0
        self.sleeps = self.busy_polls = self.finds = self.busy_polled_us = 0
        self.key_counts: dict[int, tuple[int, int, int]] = {}
        """`count_keys` at the last sample. INFO shows these while a write is half done."""
        self._counted_changes = -1
        self.sample(now_ms)

    def sample(self, now_ms: int) -> None:
        """Takes a sample.

        Args:
            now_ms: monotonic; samples of the same millisecond replace each other.
        """
        counters = self._engine.statistics()
        sync_bytes = self._engine.event_counts["sync_input_bytes"]
        taken = Rates(
            counters["commands"],
            counters["net_input_bytes"] + sync_bytes,
            counters["net_output_bytes"] + counters["net_repl_output_bytes"],
            counters["net_repl_output_bytes"],
            counters["net_repl_input_bytes"] + sync_bytes,
            self.turns,
            self.turns_us,
        )
        if self._samples and taken.commands < self._samples[-1][1].commands:
            self._samples.clear()  # the counters were reset
        if self._samples and self._samples[-1][0] >= now_ms:
            self._samples.pop()
        self._samples = [*self._samples[-_SAMPLES:], (now_ms, taken)]
        self._rates = self._process = None
        if self._counted_changes != self._engine.keyspace.changes:
            self._counted_changes = self._engine.keyspace.changes
            self.key_counts = count_keys(self._engine.keyspace)
        heap = self._engine.keyspace.memory()
        if heap["used_bytes"] > self.peak_bytes:
            self.peak_bytes, self.peak_s = heap["used_bytes"], self._engine.now_ms // 1000
        if self._starting:  # the process still grows during its first samples
            self._starting -= 1
            self.startup_bytes = max(self.startup_bytes, resident_bytes() - heap["held_bytes"])
        self._watch_limit(now_ms, heap["used_bytes"])

    def _watch_limit(self, now_ms: int, used_bytes: int) -> None:
        if 0 < self._engine.evictor.limit_bytes < used_bytes:
            if self._exceeded_since_ms is None:
                self._exceeded_since_ms = now_ms
        elif self._exceeded_since_ms is not None:
            self.exceeded_ms += now_ms - self._exceeded_since_ms
            self._exceeded_since_ms = None

    def exceeding_ms(self) -> int:
        """How long memory has currently been above maxmemory; 0 if it is below."""
        return 0 if self._exceeded_since_ms is None else self._samples[-1][0] - self._exceeded_since_ms

    def add_turns(self, count: int, total_us: int, longest_us: int) -> None:
        """Adds the result of the pump's `take_turns`."""
        self.turns += count
        self.turns_us += total_us
        self.longest_turn_us = max(self.longest_turn_us, longest_us)

    def add_step(self, processor_us: int) -> None:
        """Records the duration of a housekeeping step (node/lifecycle/housekeeping.py) if it is the
        longest."""
        self.longest_step_us = max(self.longest_step_us, processor_us)

    def add_sleeps(self, count: int, busy_polls: int, finds: int, busy_polled_us: int) -> None:
        """Adds the result of the pump's `take_sleeps`."""
        self.sleeps += count
        self.busy_polls += busy_polls
        self.finds += finds
        self.busy_polled_us += busy_polled_us

    def reset_statistics(self) -> None:
        """CONFIG RESETSTAT: counts from zero. The peak stays, as with Redis."""
        self._samples.clear()
        self._rates = None
        self._exceeded_since_ms = None
        scripts_in(self._engine).cache.evicted = 0
        self.exceeded_ms = 0
        self.turns = self.turns_us = self.longest_turn_us = self.longest_step_us = 0
        self.sleeps = self.busy_polls = self.finds = self.busy_polled_us = 0
        for reset in self.on_reset:
            reset()

    @cached_property
    def timed_commands(self) -> tuple[Command, ...]:
        """All but EXEC and scripts: the commands that those run count their own time."""
        parents = [row for row in self._engine.registry.commands() if not row.name.startswith(_RUN_OTHERS)]
        return (*parents, *(child for row in parents for child in (row.children or {}).values()))

    def process(self) -> ProcessSample:
        """Read at most once between two samples."""
        if self._process is None:
            self._process = ProcessSample(sys.getallocatedblocks(), os.sysconf("SC_PHYS_PAGES") * _PAGE_BYTES)
        return self._process

    def rates(self) -> Rates:
        """The rates per second over the stored samples."""
        if self._rates is None:
            self._rates = self._compute_rates()
        return self._rates

    def _compute_rates(self) -> Rates:
        if not self._samples:
            return Rates()
        (first_ms, first), (last_ms, last) = self._samples[0], self._samples[-1]
        seconds = (last_ms - first_ms) / 1000
        if seconds <= 0:
            return Rates()
        rates = Rates(*((new - old) / seconds for old, new in zip(first, last, strict=True)))
        turns = last.turns - first.turns
        return rates._replace(turn_us=(last.turn_us - first.turn_us) / turns if turns else 0.0)
