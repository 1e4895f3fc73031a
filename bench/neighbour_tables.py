"""The tables of bench/neighbours.py, for the terminal and for the results page."""

from collections.abc import Callable, Mapping, Sequence
from operator import getitem
from typing import Any, Final

from bench.harness.markdown import table
from client.text import many

type Run = Mapping[str, Any]

COSTS: Final = {
    "rate_kept": "share of its rate that a waiting client keeps during a save",
    "save_cpu_s": "CPU seconds of a save by the rules",
    "save_mb": "MB that this save writes",
    "workers_cpu_s": "CPU seconds for the returning workers",
}


def neighbour_tables(runs: Sequence[Run]) -> list[str]:
    """The lines of both tables. Each cell has the servers in the order of `runs`."""
    sizes_mb = sorted({run["size_mb"] for run in runs})
    names = dict.fromkeys(row["beside"] for row in runs[0]["rows"])
    counts = sorted({row["connections"] for row in runs[0]["rows"]})

    def cells(figure: Callable[..., float], *which: object) -> list[str]:
        return [
            " / ".join(_rounded(figure(run, *which)) for run in runs if run["size_mb"] == size_mb)
            for size_mb in sizes_mb
        ]

    tails = [[name, *(each for count in counts for each in cells(_tail_ms, name, count))] for name in names]
    costs = [[title, *cells(getitem, field)] for field, title in COSTS.items()]
    costs.append(
        ["seconds of a BGSAVE beside the GETs", *cells(lambda run: _row(run, "BGSAVE", counts[0])["took_s"])]
    )

    columns = [f"{size_mb:,} MB, {many(count, 'client')}" for count in counts for size_mb in sizes_mb]
    return [
        *table(["p99.9 of GET in ms, beside", *columns], tails),
        *table(["cost", *(f"{size_mb:,} MB" for size_mb in sizes_mb)], costs),
    ]


def _row(run: Run, name: str, count: int) -> Run:
    rows: Sequence[Run] = run["rows"]
    return next(row for row in rows if (row["beside"], row["connections"]) == (name, count))


def _tail_ms(run: Run, name: str, count: int) -> float:
    return float(_row(run, name, count)["p99.9_us"]) / 1000


def _rounded(figure: float) -> str:
    return f"{figure:,.0f}" if figure >= 10 else f"{figure:.1f}" if figure >= 1 else f"{figure:.2f}"
