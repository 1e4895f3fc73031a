"""The figures of one trouble, and their rows in Markdown. No I/O."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

COLUMNS: Final = (
    *("trouble".ljust(38), "client ", "writes", "errors", "closed", "timeouts", "lost writes ", "lost jobs"),
    *("longest wait", "failovers    ", "full syncs", "doubled", "on healthy", "after heal", "new primary"),
)


@dataclass(frozen=True, slots=True)
class Harm:
    """What one kind of client saw.

    Attributes:
        acknowledged: writes to the cache, or the pushes of a producer.
        errors, closed, timeouts: requests that got an error reply, a closed or refused connection, no reply.
        lost_span_s: from the first lost write to the last.
        lost_jobs: acknowledged, and neither delivered nor in their queue.
        lost_on_healthy, lost_without_failover: the lost writes on such shards.
        doubled: the extra copies of jobs.
        wait_s: the longest time in which some shard acknowledged no write.
        after_heal_s, new_primary_s: see Course. A client that reads no reply has none of the three times.
        reasons: the most frequent failures, with their counts.
    """

    acknowledged: int = 0
    errors: int = 0
    closed: int = 0
    timeouts: int = 0
    lost_writes: int = 0
    lost_span_s: float = 0
    lost_jobs: int = 0
    lost_on_healthy: int = 0
    lost_without_failover: int = 0
    doubled: int = 0
    doubled_on_healthy: int = 0
    wait_s: float | None = None
    after_heal_s: float | None = None
    new_primary_s: float | None = None
    reasons: Mapping[str, int] = field(default_factory=dict)

    @property
    def failed(self) -> int:
        return self.errors + self.closed + self.timeouts

    @property
    def lost(self) -> int:
        return self.lost_writes + self.lost_jobs


@dataclass(frozen=True, slots=True)
class Row:
    """One kind of client, and its cluster. `failovers_s` count from the start of the trouble."""

    harm: Harm
    failovers_s: Sequence[float]
    full_syncs: int

    def cells(self) -> list[object]:
        harm, failovers_s = self.harm, self.failovers_s
        return [
            harm.acknowledged,
            harm.errors,
            harm.closed,
            harm.timeouts,
            f"{harm.lost_writes} ({harm.lost_span_s:.1f} s)" if harm.lost_writes else 0,
            harm.lost_jobs,
            seconds(harm.wait_s),
            f"{len(failovers_s)}, at {min(failovers_s):.1f} s" if failovers_s else 0,
            self.full_syncs,
            harm.doubled,
            harm.doubled_on_healthy,
            seconds(harm.after_heal_s),
            seconds(harm.new_primary_s),
        ]


def seconds(time_s: float | None) -> str:
    """A time as the table shows it."""
    if time_s is None:
        return "-"
    return "never" if time_s == math.inf else f"{time_s:.1f} s"


def heading() -> str:
    """The first two lines of the table."""
    return _line(COLUMNS) + _line(["-" * len(column) for column in COLUMNS])


def lines(title: str, rows: Mapping[str, Row]) -> str:
    """One line for each kind of client. The first has the title."""
    return "".join(
        _line(["" if at else title, client, *row.cells()]) for at, (client, row) in enumerate(rows.items())
    )


def _line(cells: Sequence[object]) -> str:
    padded = (str(cell).ljust(len(column)) for cell, column in zip(cells, COLUMNS, strict=True))
    return f"| {' | '.join(padded)} |\n"
