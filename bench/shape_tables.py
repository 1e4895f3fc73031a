"""The figures of `grapevine bench shapes` as Markdown: their part of results.md."""

from collections.abc import Mapping
from dataclasses import replace
from statistics import fmean
from typing import Any, Final

from bench.harness.deployments import SHAPES
from bench.harness.load import PROGRAM
from bench.harness.markdown import table
from bench.harness.mixes import APPLICATIONS, MIXES
from bench.harness.paired import NOT_SETTLED, OURS, PEERS, PRECISION, Ratio, to_better_peer
from bench.harness.servers import OTHER_INSTALLATION
from bench.shape_rows import LOADS, Cost, Row, kept_costs

Costs = Mapping[Row, Cost]
Versions = Mapping[str, str]
LEGEND: Final = (
    "Parentheses hold the 95% interval; one that includes 1 is a tie. A ratio is **bold** above 1, and has a"
    f" `{NOT_SETTLED}` where the rounds ended before the interval was within {PRECISION:.0%}."
)
SHARD: Final = "one of three shards, full and evicting, with a replica and a password"
CREDITS: Final = (
    "The applications follow the descriptions of the *playbook* suites in"
    " [redis-benchmarks-specification](https://github.com/redis/redis-benchmarks-specification), with fewer"
    " keys and another rate limiter. Twitter's clusters are drawn from"
    " [cache-trace](https://github.com/twitter/cache-trace)'s statistics for March 2020, and not replayed."
)


def _named(server: str, versions: Versions) -> str:
    return f"{server.partition('-')[0].title()} {versions[server]}"


def _shown(ratio: Ratio | None) -> str:
    return "-" if ratio is None else f"**{ratio}**" if round(ratio.value, 2) > 1 else str(ratio)


def _ratio(cost: Cost | None, server: str = OURS) -> str:
    """The ratio to the better peer, and what a peer lacks."""
    if cost is None:
        return "-"
    if server in cost.absent:
        return cost.absent[server].partition(":")[0]
    ratio = to_better_peer(cost.cpu_us, server)
    lacking = [peer for peer in PEERS if peer in cost.absent]
    if lacking and server == OURS:
        lacks = f"{cost.absent[lacking[0]]} in this build of {' or '.join(map(str.title, lacking))}"
        return f"{_shown(ratio) if ratio else f'{fmean(cost.cpu_us[OURS]):.1f} us'}; {lacks}"
    return _shown(ratio)


def _each(figures: Mapping[str, float], digits: int, scale: float = 1.0) -> str:
    cells = (f"{figures[name] * scale:.{digits}f}" if name in figures else "-" for name in (OURS, *PEERS))
    return "/".join(cells) if figures else "-"


def _rates(requests_per_s: Mapping[str, float]) -> str:
    """In thousands, with at least two significant digits."""
    slowest = min(requests_per_s.values(), default=0)
    return _each(requests_per_s, 0 if slowest >= 10_000 else 1 if slowest >= 1_000 else 2, 1e-3)


def _title(row: Row) -> str:
    return MIXES[row.mix].title + ("" if row.shape == "shard" else f" on {SHAPES[row.shape].title}")


def _table(costs: Costs, versions: Versions, *, shards: bool) -> list[str]:
    lines = []
    several_versions = len({cost.version for cost in costs.values()}) > 1
    for row, cost in costs.items():
        if SHAPES[row.shape].shard != shards or row.client:
            continue
        cells = {"": _title(row), "connections": LOADS[row.load].title, "ratio": _ratio(cost)}
        if not shards:
            cells[f"with {PROGRAM}"] = _ratio(costs.get(replace(row, client=PROGRAM)))
        if OTHER_INSTALLATION in versions:
            cells[f"of {_named(OTHER_INSTALLATION, versions)}"] = _ratio(cost, OTHER_INSTALLATION)
        cells["thousand/s"] = _rates(cost.requests_per_s)
        if shards:
            cells["hits %"] = _each(cost.hit_ratio, 0, 100)
        if several_versions:
            cells["version"] = cost.version
        lines.append(cells)
    return table([*lines[0]], [[*cells.values()] for cells in lines]) if lines else ["Not measured.", ""]


def _tls(costs: Costs) -> list[str]:
    cost = costs.get(Row("tls", "connect", "one"))
    if cost is None or not cost.openssl:
        return []

    versions = "/".join(cost.openssl.get(name, "-") for name in (OURS, *PEERS))
    return [f"Connecting with TLS uses OpenSSL {versions}, with the same configuration at all servers.", ""]


def page_lines(data: Mapping[str, Any]) -> list[str]:
    """The section of the results page."""
    costs, versions = {cost.row: cost for cost in kept_costs(data)}, data["versions"]
    mixes = [[mix.title, mix.about, f"{mix.held:,}", f"{mix.skew:g}"] for mix in APPLICATIONS.values()]
    return [
        f"A ratio is Grapevine's CPU time for a request, divided by that of the better peer. {LEGEND}",
        "",
        "### A full shard",
        "",
        f"The load goes to {SHARD}. Redis and Valkey run in cluster mode and evict by LRU, and Grapevine by"
        " S3-FIFO. All four processes count. Each server's `maxmemory` is what it needs for about"
        " the same keys, but the peers count their clients' buffers against it. TLS is for clients only.",
        "",
        *_table(costs, versions, shards=True),
        *table(["mix", "requests", "keys held", "Zipf exponent"], mixes),
        CREDITS,
        "",
        "### A stand-alone node",
        "",
        "A *full* node evicts by LRU. A *bare* one has no TLS and no files. With an AOF, each write goes to"
        " another thread and back, so that a stalled disk cannot stop the node.",
        "",
        *_table(costs, versions, shards=False),
        *_tls(costs),
    ]
