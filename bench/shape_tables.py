"""The figures of `grapevine bench shapes` as Markdown: their part of results.md, and the README's table."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any, Final

from bench.harness.deployments import SHAPES
from bench.harness.load import PROGRAM
from bench.harness.markdown import table
from bench.harness.mixes import APPLICATIONS, MIXES
from bench.harness.paired import NOT_SETTLED, OURS, PEERS, PRECISION, Ratio, ratio_of, to_better_peer
from bench.harness.servers import OTHER_INSTALLATION
from bench.shape_rows import LOADS, SAME_OPENSSL, Cost, Row

Costs = Mapping[Row, Cost]
Versions = Mapping[str, str]
LEGEND: Final = (
    "Parentheses hold the 95% interval; one that includes 1 is a tie. A ratio is **bold** above 1, and has a"
    f" `{NOT_SETTLED}` where the rounds ended before the interval was within {PRECISION:.0%}."
)
SHARD: Final = "one of three shards, full and evicting, with a replica and a password"
README_LOSSES: Final = 4
CREDITS: Final = (
    "The applications are written for this benchmark after the descriptions of the *playbook* suites in"
    " [redis-benchmarks-specification](https://github.com/redis/redis-benchmarks-specification), with fewer"
    " keys and another kind of rate limiter. Twitter's clusters are drawn from the mean sizes, operations,"
    " TTLs and skew in [cache-trace](https://github.com/twitter/cache-trace)'s statistics for March 2020."
    " No trace is replayed."
)


def _costs(data: Mapping[str, Any]) -> Costs:
    return {cost.row: cost for cost in (Cost(**each) for each in data["costs"])}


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


def _means_us(cost: Cost) -> dict[str, float]:
    return {name: fmean(rounds) for name, rounds in cost.cpu_us.items()}


def _title(row: Row) -> str:
    return MIXES[row.mix].title + ("" if row.shape == "shard" else f" on {SHAPES[row.shape].title}")


def _table(costs: Costs, versions: Versions, *, shards: bool) -> list[str]:
    lines = []
    for row, cost in costs.items():
        if SHAPES[row.shape].shard != shards or row.client:
            continue
        cells = {"": _title(row), "connections": LOADS[row.load].title, "ratio": _ratio(cost)}
        if not shards:
            cells[f"with {PROGRAM}"] = _ratio(costs.get(replace(row, client=PROGRAM)))
        if OTHER_INSTALLATION in versions:
            cells[f"of {_named(OTHER_INSTALLATION, versions)}"] = _ratio(cost, OTHER_INSTALLATION)
        cells |= {"CPU us": _each(_means_us(cost), 1), "thousand/s": _each(cost.requests_per_s, 0, 1e-3)}
        if shards:
            cells["hits %"] = _each(cost.hit_ratio, 0, 100)
            cells["evictions per 1,000"] = _each(cost.evictions, 0, 1000)
        lines.append(cells)
    return table([*lines[0]], [[*cells.values()] for cells in lines]) if lines else ["Not measured.", ""]


def _tls(costs: Costs, versions: Versions) -> list[str]:
    measured = [cost for row, cost in costs.items() if row.shape == "tls" and cost.cpu_us]
    if not measured:
        return []
    loaded = {name: version for cost in measured for name, version in cost.openssl.items()}
    others = [name for name in (*PEERS, SAME_OPENSSL) if name in loaded]
    rows = [
        [
            MIXES[cost.row.mix].title, LOADS[cost.row.load].title, cost.row.client or "ours",
            *(_shown(ratio_of(cost.cpu_us[OURS], cost.cpu_us.get(name, ()))) for name in others),
        ]
        for cost in measured
    ]  # fmt: skip
    libraries = "; ".join(f"{_named(name, versions)} has {version}" for name, version in loaded.items())
    return [
        "### TLS",
        "",
        f"With TLS the servers' versions of OpenSSL are compared too: {libraries}.",
        "",
        *table(["", "connections", "client", *(f"to {_named(name, versions)}" for name in others)], rows),
        f"The SETs are measured on open connections. A whole run of {PROGRAM} also pays for its handshakes,"
        " so its ratio lies between that of the SETs and that of connecting: the shorter the run, the nearer"
        " to the second. The ratio to a peer with Grapevine's OpenSSL shows how much is due to that library.",
        "",
    ]


def page_lines(data: Mapping[str, Any]) -> list[str]:
    """The section of the results page."""
    costs, versions = _costs(data), data["versions"]
    mixes = [[mix.title, mix.about, f"{mix.held:,}", f"{mix.skew:g}"] for mix in APPLICATIONS.values()]
    return [
        f"A ratio is Grapevine's CPU time for a request, divided by that of the better peer. {LEGEND}",
        "",
        "### A full shard",
        "",
        f"The load goes to {SHARD}. Redis and Valkey run in cluster mode and evict by LRU, and Grapevine by"
        " its default policy. All four processes count, but only while the load runs."
        " Each server's `maxmemory` is what it needs for about the same keys. Hits and evictions"
        " differ with the policy, and because the peers count their clients' buffers against that limit."
        " TLS is for clients only.",
        "",
        *_table(costs, versions, shards=True),
        *table(["mix", "requests", "keys held", "Zipf exponent"], mixes),
        CREDITS,
        "",
        "### A stand-alone node",
        "",
        "Every full node evicts by LRU.",
        "",
        *_table(costs, versions, shards=False),
        *_tls(costs, versions),
    ]


def _losses(costs: Costs, shown: Sequence[Row]) -> list[list[str]]:
    """The other rows in which Grapevine costs more with either client, the worst first."""
    ratios = {row: ratio.value for row, cost in costs.items() if (ratio := to_better_peer(cost.cpu_us))}
    worst: dict[Row, Row] = {}
    for row in sorted(ratios, key=lambda row: -ratios[row]):
        if round(ratios[row], 2) > 1 and row not in shown:
            worst.setdefault(replace(row, client=""), row)
    return [[_title(row), LOADS[row.load].title, _ratio(costs[row])] for row in worst.values()]


def readme_lines(data: Mapping[str, Any]) -> list[str]:
    """GET and SET on a full shard, and the other rows that Grapevine loses by most."""
    costs, versions, machine = _costs(data), data["versions"], data["machine"]
    peers = " and ".join(_named(peer, versions) for peer in PEERS if peer in versions)
    headline = [
        row
        for row in costs
        if row.shape == "shard" and row.mix in ("set", "get") and row.load in ("fifty", "pipelined")
    ]
    rows = [[f"{_title(row)} on a full shard", LOADS[row.load].title, _ratio(costs[row])] for row in headline]
    losses = _losses(costs, headline)
    left_out = len(losses[README_LOSSES:])
    return [
        f"CPU time per request, divided by that of the better of {peers}, with its 95% interval"
        f" ({machine['cpu']}, {machine['cores']} cores). **Bold** is where Grapevine loses."
        + (" The results have smaller losses too." if left_out else ""),
        "",
        *table(["work", "connections", "ratio"], rows + losses[:README_LOSSES]),
    ]
