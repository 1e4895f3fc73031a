"""The core of every load writer: it numbers the writes, paces them, and records their outcomes. No I/O.

A shell waits until `next_ms`, sends write `number`, and calls `ended`. writers.py has the shell for trio, and
bench/harness/writer.py those for a thread and a process.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from chaos.workloads.history import History, Write
from client.connection import WriteOutcome, WriteResult

PAUSE_AFTER_FAILURE_MS: Final = 10.0  # limits the resolution of gaps, and the load on a failing shard
ACKNOWLEDGED: Final = WriteResult(WriteOutcome.ACKNOWLEDGED)

# The key and the value of the write with this number.
type Entry = Callable[[int], tuple[bytes, bytes]]


@dataclass(slots=True)
class WriterCore:
    """One writer, which sends one write at a time.

    Attributes:
        history: the record. Writers in the same thread can share one.
        every_ms: the time from the start of one write to the start of the next; 0 for no pause.
        catch_up_ms: how much of a delay the writer makes up for. A burst makes gaps look shorter, so this is
            only for a load that must keep its rate.
        repeats: a write that was not acknowledged is sent again, with the same number.
        entry: gives the record its keys and values, which the search for losses needs.
        group: the slot group of all its writes.
        number: the number of the next write.
        next_ms: when the next write is due, on the shell's clock.
    """

    history: History = field(default_factory=History)
    every_ms: float = 0.0
    catch_up_ms: float = 0.0
    repeats: bool = False
    entry: Entry | None = None
    group: int = 0
    number: int = field(default=1, init=False)
    next_ms: float = field(default=-math.inf, init=False)
    _planned_ms: float = field(default=-math.inf, init=False)  # before `next_ms` if a failure delays it

    def start(self, first_ms: float) -> None:
        """Plans the next write for this time. A writer that starts again continues its numbers."""
        self.next_ms = self._planned_ms = first_ms

    def ended(self, result: WriteResult, began_ms: float, ended_ms: float) -> None:
        """Records the outcome of write `number`, and plans the next write.

        Raises:
            HistoryFull: the history has reached its limit.
        """
        key, value = self.entry(self.number) if self.entry else (b"", b"")
        self.history.add(
            Write(key, value, self.group, began_ms, ended_ms, result.outcome, result.detail, self.number)
        )
        if result.outcome is WriteOutcome.ACKNOWLEDGED:
            self.number += 1
            self.next_ms = self._planned_ms = max(
                self._planned_ms + self.every_ms, ended_ms - self.catch_up_ms
            )
        else:
            self.number += not self.repeats
            self.next_ms = ended_ms + PAUSE_AFTER_FAILURE_MS
            self._planned_ms = max(self._planned_ms, self.next_ms - self.catch_up_ms)
