"""The figures of the last hours, for the cluster and each shard. Pure: the caller supplies polls and time."""

from __future__ import annotations

import math
from array import array
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from client.inspection.cluster_view import build_rows, missing_shards
from client.inspection.failover_history import ElectionReport
from client.inspection.node_view import NodeView, Views
from client.text import many
from console.members import (
    Sample,
    SampleRates,
    between,
    client_count,
    failovers_of,
    hit_ratio,
    percentile,
    samples_of,
)
from node.engine.requests.steps import Steps

KEPT_S: Final = 6 * 3_600
INTERVAL_S: Final = 10
MEMBERS_PER_INTERVAL: Final = 30  # a larger cluster is polled less often, which bounds work and memory
POINTS_MAX: Final = KEPT_S // INTERVAL_S
SHOWN_POINTS_MAX: Final = 360
MARKS_MAX: Final = 200
ELECTIONS_MAX: Final = 20
CLUSTER: Final = ""  # in place of a shard's id
ACCOUNTS: Final = (
    "keys", "indexes", "old_copy", "fragmentation", "clients", "replication", "snapshots", "scripts",
    "queries", "namespaces", "forecast", "process",
)  # fmt: skip
FROM_HISTOGRAM: Final = ("requests_s", "p50_us", "p99_us")
FIGURES: Final = (
    *FROM_HISTOGRAM, "hit_ratio", "evictions_s", "clients", "lag_bytes", "keys", "memory_bytes",
    *(f"account_{name}" for name in ACCOUNTS),
)  # fmt: skip
PEAKS: Final = frozenset({"p99_us", "lag_bytes"})  # merged points keep their highest, not their mean

Json = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Point:
    """FIGURES by shard id and for CLUSTER. NaN stands for an unknown figure."""

    unix_s: float
    figures: Mapping[str, Sequence[float]]


class History:
    """At most POINTS_MAX points and MARKS_MAX marks, none older than KEPT_S, and the latest elections.

    Attributes:
        interval_s: the time from one poll to the next.
    """

    def __init__(self) -> None:
        self.interval_s = INTERVAL_S
        self._points: deque[Point] = deque(maxlen=POINTS_MAX)
        self._marks: dict[tuple[float, str], str] = {}  # the kind, by time and text
        self._won: list[ElectionReport] = []
        self._samples: dict[str, Sample] = {}
        self._shard_names: dict[str, str] = {}
        self._shape = ""
        self._shares: list[int] = []
        self._slots_move = False

    def record(self, members: Views, unix_s: float) -> Steps[None]:
        """Adds one poll. The cluster's charts get a gap while a shard is missing."""
        self.interval_s = INTERVAL_S * max(1, math.ceil(len(members) / MEMBERS_PER_INTERVAL))
        nodes = [each for each in members.values() if isinstance(each, NodeView) and each.role != "router"]
        samples = yield from samples_of(nodes)
        rated = [(each, between(self._samples.get(samples[each.address].run_id), samples[each.address]))
                 for each in nodes]  # fmt: skip
        self._samples = {each.run_id: each for each in samples.values()}

        yield
        numbers = {row.address: row.shard for row in build_rows(members)}
        shards: defaultdict[str, list[tuple[NodeView, SampleRates]]] = defaultdict(list)
        names = {}
        for view, rates in rated:
            # Shards are renumbered when slots move, but keep their ids.
            shard = view.info.get("grapevine_shard_id") or str(view.address)
            shards[shard].append((view, rates))
            number = numbers[str(view.address)]
            if number or not view.cluster:
                names[shard] = f"shard {number}" if view.cluster else str(view.address)
        self._shard_names = names or self._shard_names

        yield
        routed = sum(
            client_count(v) for v in members.values() if isinstance(v, NodeView) and v.role == "router"
        )
        figures = {}
        for shard in names:
            yield
            figures[shard] = _figures(shards[shard])
        yield
        if rated and not missing_shards(members):
            figures[CLUSTER] = _figures(rated, routed)

        yield
        self._points.append(Point(unix_s, figures))
        while self._points[0].unix_s < unix_s - KEPT_S:
            self._points.popleft()
        self._mark(nodes, unix_s)
        self.elections(nodes)

    def elections(self, views: Iterable[NodeView]) -> list[ElectionReport]:
        """The latest elections, newest first. Keeps the won ones, because a restart empties a log."""
        found = {(each.unix_ms, each.node): each for each in self._won}
        found |= {(each.unix_ms, each.node): each for view in views for each in failovers_of(view)}

        # One that is under way has no time yet.
        latest = sorted(found.values(), key=lambda each: (each.unix_ms > 0, -each.unix_ms))
        self._won = [each for each in latest if each.unix_ms > 0 and each.ms("new-epoch")][:ELECTIONS_MAX]
        return latest[:ELECTIONS_MAX]

    def _mark(self, nodes: Sequence[NodeView], unix_s: float) -> None:
        for entry in (each for view in nodes for each in failovers_of(view) if each.ms("new-epoch")):
            at_s, text = entry.unix_ms / 1000, f"{entry.node} became primary"
            if not any(when == at_s and known.startswith(text) for when, known in self._marks):
                shard = self._shard_names.get(entry.text("shard"))  # its name may change later
                self._marks[at_s, f"{text} of {shard}" if shard else text] = "failover"
        if lines := next((view.lines for view in nodes if view.lines), ()):
            shares = sorted(
                sum(last - first + 1 for first, last in each.slots) for each in lines if each.slots
            )
            shape = f"{many(len(shares), 'shard')}, {many(len(lines), 'node')}"
            moved = bool(self._shares) and shares != self._shares
            if self._shape and shape != self._shape:
                self._marks[unix_s, f"from {self._shape} to {shape}"] = "scaling"
            elif moved and not self._slots_move:
                self._marks[unix_s, "slots began to move"] = "scaling"
            self._shape, self._shares, self._slots_move = shape, shares, moved
        recent = sorted(item for item in self._marks.items() if item[0][0] >= unix_s - KEPT_S)
        self._marks = dict(recent[-MARKS_MAX:])

    def to_json(self, shard: str, since_s: float, hidden: Collection[str] = ()) -> Json:
        """The points since a Unix time, merged into at most SHOWN_POINTS_MAX.

        Args:
            shard: a shard's id, or CLUSTER.
            hidden: the figures and kinds of marks that the user may not see.
        """
        points = [each for each in self._points if each.unix_s >= since_s]
        step = max(1, math.ceil(len(points) / SHOWN_POINTS_MAX))
        groups = [points[at : at + step] for at in range(0, len(points), step)]
        series: dict[str, list[float | None]] = {name: [] for name in FIGURES}
        for group in groups:
            known = [each.figures[shard] for each in group if shard in each.figures]
            for at, name in enumerate(FIGURES):
                series[name].append(None if name in hidden else _merged(name, (each[at] for each in known)))
        return {
            "times": [round(group[-1].unix_s) for group in groups],
            "series": series,
            "shards": sorted(self._shard_names.items(), key=lambda item: (len(item[1]), item[1])),
            "marks": [
                {"time_s": unix_s, "kind": kind, "text": text}
                for (unix_s, text), kind in self._marks.items()
                if unix_s >= since_s and kind not in hidden
            ],
        }


def _merged(name: str, values: Iterable[float]) -> float | None:
    known = [value for value in values if not math.isnan(value)]
    if not known:
        return None
    value = max(known) if name in PEAKS else sum(known) / len(known)
    return value if value < 1 else round(value, 2)  # a ratio must not become 0 or 1


def _figures(nodes: Sequence[tuple[NodeView, SampleRates]], router_clients: int = 0) -> Sequence[float]:
    """FIGURES of some nodes. As on the first screen, keys and memory are those of the primaries."""
    primaries = {view.id or str(view.address): view for view, _ in nodes if view.role == "primary"}
    rates = [each for _, each in nodes if each.requests_s is not None]
    latencies: Counter[int] = Counter()
    for each in rates:
        latencies.update(each.latencies)
    lags = [
        primaries[view.primary_id].offset - view.offset for view, _ in nodes if view.primary_id in primaries
    ]

    def total(field: str) -> int | None:
        return sum(view.number(field) for view in primaries.values()) if primaries else None

    found = {
        "requests_s": sum(each.requests_s or 0 for each in rates) if rates else None,
        "p50_us": percentile(latencies, 50),
        "p99_us": percentile(latencies, 99),
        "hit_ratio": hit_ratio(rates),
        "evictions_s": sum(each.evictions_s for each in rates) if rates else None,
        "clients": router_clients + sum(client_count(view) for view, _ in nodes),
        "lag_bytes": max(0, *lags) if lags else None,
        "keys": sum(view.keys for view in primaries.values()) if primaries else None,
        "memory_bytes": total("used_memory"),
        **{f"account_{name}": total(f"mem_account_{name}") for name in ACCOUNTS},
    }
    return array("d", (math.nan if (value := found[name]) is None else value for name in FIGURES))
