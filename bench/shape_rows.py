"""The rows of `grapevine bench shapes`: which exist, which are published, and what is kept of one."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from itertools import product
from typing import Any, Final

from bench.harness.deployments import SHAPES
from bench.harness.load import PROGRAM
from bench.harness.mixes import APPLICATIONS, MIXES
from bench.harness.paired import OURS


@dataclass(frozen=True, slots=True)
class Load:
    """With a `share`, requests come at a fixed rate: that part of what the slowest server can answer."""

    title: str
    connections: int
    pipeline: int = 1
    share: float = 0.0


LOADS: Final = {
    "one": Load("1", 1),
    "fifty": Load("50", 50),
    "pipelined": Load("50, pipeline 16", 50, 16),
    "tenth": Load("50, at 10% of capacity", 50, share=0.1),
    "half": Load("50, at 50% of capacity", 50, share=0.5),
    "batch": Load("1, pipeline 16", 1, 16),
}


@dataclass(frozen=True, slots=True)
class Row:
    """Keys of SHAPES, MIXES and LOADS. `client` is redis-benchmark, or empty for our own."""

    shape: str
    mix: str
    load: str
    client: str = ""

    @property
    def name(self) -> str:
        return f"{self.shape}/{self.mix}/{self.load}/{self.client}".rstrip("/")


@dataclass(slots=True)
class Cost:
    """The figures of one row, each by the server's name.

    Attributes:
        cpu_us: for one request, in each round.
        hit_ratio: absent if nothing was read.
        evictions: for one request.
        absent: why a server has no figures.
        version: of Grapevine. A file can hold the rows of several runs.
    """

    name: str
    commit: str
    cpu_us: dict[str, list[float]] = field(default_factory=dict)
    requests_per_s: dict[str, float] = field(default_factory=dict)
    hit_ratio: dict[str, float] = field(default_factory=dict)
    evictions: dict[str, float] = field(default_factory=dict)
    openssl: dict[str, str] = field(default_factory=dict)
    absent: dict[str, str] = field(default_factory=dict)
    version: str = ""

    @property
    def row(self) -> Row:
        return Row(*self.name.split("/"))


def kept_costs(data: Mapping[str, Any]) -> list[Cost]:
    """The rows of a result file. A row without a version of its own gets the file's."""
    costs = [Cost(**each) for each in data.get("costs", ())]
    for cost in costs:
        cost.version = cost.version or data["versions"].get(OURS, "")
    return costs


def _rows(shape: str, mixes: Sequence[str], loads: Sequence[str], *, checked: bool = False) -> list[Row]:
    return [Row(shape, *each) for each in product(mixes, loads, ("", PROGRAM) if checked else ("",))]


_BOTH: Final = ("fifty", "pipelined")
PUBLISHED: Final = (
    *_rows("shard", ["set"], ["one", "half"]),
    *_rows("shard", ["set", "get", *APPLICATIONS], _BOTH),
    *_rows("shard-tls-aof", ["set"], _BOTH),
    *_rows("aof", ["set"], ["one"], checked=True),
    *_rows("tls", ["set"], _BOTH, checked=True),
    *_rows("tls", ["connect"], ["one"]),
    *_rows("evicting", ["set"], ["pipelined"], checked=True),
    *_rows("bare", ["info", "wait"], ["batch"], checked=True),
    *_rows("bare", ["connect"], ["one"], checked=True),
    *_rows("bare", ["set", "get"], _BOTH),
    *_rows("bare", ["set-64kb", "get-64kb", "set-1mb", "get-1mb"], ["fifty"]),
)


def select(words: Sequence[str], loads: Sequence[str] = ()) -> list[Row]:
    """The rows that a command line names, with those of one shape and mix together.

    Args:
        words: each is a shape, which means its SETs; the name of a row; or a pattern for published rows.
        loads: for the shapes; empty: all. With neither words nor loads, the published rows are meant.
    Raises:
        ValueError: there is no such row.
    """
    rows: list[Row] = []
    for word in words or (SHAPES if loads else ["*"]):
        if word in SHAPES:
            rows += _rows(word, ["set"], loads or [*LOADS])
        elif matches := [row for row in PUBLISHED if fnmatchcase(row.name, word)]:
            rows += matches
        elif word.count("/") in (2, 3):
            rows.append(Row(*word.split("/")))
        else:
            raise ValueError(f"unknown: {word}")
    for row in rows:
        if not (
            row.shape in SHAPES and row.mix in MIXES and row.load in LOADS and row.client in ("", PROGRAM)
        ):
            raise ValueError(f"unknown: {row.name}")
        simple = row.mix in ("set", "get", "connect", "info", "wait")
        if row.client and (SHAPES[row.shape].shard or LOADS[row.load].share or not simple):
            raise ValueError(f"{row.name}: {PROGRAM} sends one small command to one node, at no fixed rate")
        if MIXES[row.mix].reconnects and row.load not in ("one", "fifty"):
            raise ValueError(f"{row.name}: a connection for each request needs the load one or fifty")
    shapes, mixes = [row.shape for row in rows], [(row.shape, row.mix) for row in rows]
    return sorted(
        dict.fromkeys(rows), key=lambda row: (shapes.index(row.shape), mixes.index((row.shape, row.mix)))
    )
