"""Makes docs/reference/results.md and its plots from figures: `python -m bench.results_page DIR`.

DIR is what `grapevine bench all --out DIR` wrote. Its files are copied to docs/reference/results, without the
single samples. Without DIR, the page is made again from there. A section that DIR lacks keeps its figures.
The README's table of CPU time is made with the page.
"""

import argparse
import json
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from statistics import mean
from typing import Any, Final

from bench import (
    cores,
    exchange_tables,
    failover,
    large_drop_in,
    rate_limits,
    readme_table,
    sentinel_table,
    shape_tables,
)
from bench.harness import plots
from bench.harness.markdown import table
from bench.harness.paired import Ratio
from bench.neighbour_tables import neighbour_tables

PAGE: Final = Path(__file__).resolve().parent.parent / "docs/reference/results.md"
KEPT: Final = PAGE.with_suffix("")
README: Final = PAGE.parents[2] / "README.md"
BEGIN: Final = "<!-- From here on made by python -m bench.results_page -->"
END: Final = "<!-- End of what bench.results_page makes -->"
Data = dict[str, Any]
# Text of a section, and its plots by file name.
Part = tuple[list[str], dict[str, str]]
SERVERS: Final = ("grapevine", "redis", "valkey")
TRACE_CREDITS: Final = {
    (
        "web07",
        "web12",
        "orm-busy",
        "orm-night",
    ): "The web and orm traces are by headissue GmbH (cache2k, CC BY 4.0).",
    ("scarab-recs",): "scarab-recs is by Scarab Research.",
}
PERCENTILES: Final = ("50", "75", "90", "95", "99", "99.5", "99.9", "99.95", "99.99", "100")


def _size(value_bytes: int) -> str:
    for unit, size in (("MB", 1 << 20), ("KB", 1 << 10)):
        if value_bytes >= size:
            return f"{value_bytes // size} {unit}"
    return f"{value_bytes} B"


def _facts(name: str, data: Data) -> str:
    machine = data["machine"]
    versions = ", ".join(f"{server} {version}".strip() for server, version in data["versions"].items())
    quick = "; **a quick run, too noisy to quote**" if data.get("quick") else ""
    priority = "; at a real-time priority" if machine.get("real_time") else ""
    return (
        f"*`{name}`, {data['when'][:10]}; {machine['cpu']}, {machine['cores']} cores;"
        f" {versions}{priority}{quick}*"
    )


def _cell(figures: Data, name: str, digits: int, scale: float = 1.0) -> str:
    """One figure of each server, in the order of SERVERS."""
    return "/".join(f"{figures[server][name] * scale:.{digits}f}" for server in SERVERS if server in figures)


def compare_part(data: Data) -> Part:
    rows = []
    bars = []
    for case in data["cases"]:
        middle = case["medians"]
        name = f"{case['command'].upper()} {_size(case['value_bytes'])}"
        rows.append(
            [
                name, f"{case['connections']}x{case['pipeline']}", _cell(middle, "requests_per_s", 0, 1e-3),
                _cell(middle, "p99_ms", 2), _cell(middle, "cpu_us_per_request", 1),
                str(Ratio(**case["cpu_to_redis"])) if case.get("cpu_to_redis") else "-",
            ]
        )  # fmt: skip
        if case["value_bytes"] == 64:
            label = f"{name}, {case['connections']} conn., pipeline {case['pipeline']}"
            bars.append((label, {server: middle[server]["cpu_us_per_request"] for server in middle}))
    text = [
        "Latencies are those of a whole pipeline. *Floor* in the plot is a C loop that only answers `+OK`.",
        "",
        *table(["", "connections x pipeline", "thousand/s", "p99 ms", "CPU us", "CPU to Redis"], rows),
        "![server CPU per request](results/cpu.svg)",
        "",
    ]
    return text, {"cpu.svg": plots.bars("Server CPU per request, us (64-byte values)", bars)}


def shapes_part(data: Data) -> Part:
    return shape_tables.page_lines(data), {}


def rate_limits_part(data: Data) -> Part:
    return rate_limits.page_lines(data), {}


def sentinel_part(data: Data) -> Part:
    return sentinel_table.page_lines(data), {}


def large_part(data: Data) -> Part:
    return large_drop_in.page_lines(data), {}


def cores_part(data: Data) -> Part:
    return cores.page_lines(data), {}


def exchanges_part(data: Data) -> Part:
    return exchange_tables.page_lines(data), {}


def commands_table(data: Data) -> list[str]:
    pipelines = sorted({case["pipeline"] for case in data["cases"]})
    cells: dict[str, dict[int, str]] = {}
    for case in data["cases"]:
        rates = _cell(case["medians"], "requests_per_s", 0, 1e-3)
        cells.setdefault(case["name"], {})[case["pipeline"]] = rates
    rows = [[name, *(row.get(pipeline, "-") for pipeline in pipelines)] for name, row in cells.items()]
    text = table(["thousand/s", *(f"pipeline {pipeline}" for pipeline in pipelines)], rows)
    return [*text, f"Not measured: {', '.join(data['missing'])}.", ""] if data.get("missing") else text


def commands_part(data: Data) -> Part:
    bars: list[tuple[str, dict[str, float]]] = []
    for case in data["cases"]:
        ratios = case["ratios"].get("redis", {})
        if not ratios:
            continue
        found = {f"pipeline {case['pipeline']}": ratios["requests_per_s"]["median"] or 0.0}
        if bars and bars[-1][0] == case["name"]:
            bars[-1][1].update(found)
        else:
            bars.append((case["name"], found))
    text = commands_table(data)
    if not bars:
        return text, {}
    text += ["![ratios of throughput](results/commands.svg)", ""]
    picture = plots.bars("Requests per second, Grapevine divided by Redis", bars, reference=1.0)
    return text, {"commands.svg": picture}


def scripts_part(data: Data) -> Part:
    return commands_table(data), {}


def messages_part(data: Data) -> Part:
    return commands_table(data), {}


def memcached_part(data: Data) -> Part:
    names = list(data["cases"][0]["requests_per_s"])
    rows = [
        [f"{case['command']}, pipeline {case['pipeline']}"]
        + [
            f"{case['requests_per_s'][name] / 1000:.0f}/{case['cpu_us_per_request'][name]:.2f}"
            for name in names
        ]
        for case in data["cases"]
    ]
    taken = ", ".join(f"{name} {size:.0f}" for name, size in data["bytes_per_item"].items())
    return [
        "Cells show thousand requests per second, and CPU us per request of all server processes."
        " 50 connections, 16-byte keys, 64-byte values.",
        "",
        *table(["", *names], rows),
        f"Resident bytes for each such item: {taken}.",
        "",
    ], {}


def proxies_part(data: Data) -> Part:
    rows = [
        [
            f"{row['command'].upper()} {_size(row['value_bytes'])}",
            f"{row['connections']}x{row['pipeline']}",
            str(Ratio(**row["ratio"])) if row["ratio"] else "-",
            "/".join(f"{us:.1f}" for us in row["cpu_us"].values()),
        ]
        for row in data["rows"]
    ]  # fmt: skip
    peer = f"twemproxy {data['twemproxy']}'s" if data["twemproxy"] else "twemproxy's, which was not installed"
    return [
        f"The proxy's processor time per request, divided by {peer}, with the 95% interval."
        " Each has three shards behind it, and redis-benchmark in front.",
        "",
        *table(["", "connections x pipeline", "ratio", "CPU us, proxy/twemproxy"], rows),
    ], {}


# The column headings for the servers of the section `routes`.
ROUTES: Final = {
    "node": "node",
    "grapevine": "proxy",
    "endpoint": "primary endpoint",
    "redis": "Redis",
    "nutcracker": "twemproxy and Redis",
}


def routes_part(data: Data) -> Part:
    measured = [server for server in ROUTES if any(server in case["medians"] for case in data["cases"])]
    rows = [
        [f"{case['command'].upper()}, pipeline {case['pipeline']}"]
        + [
            f"{middle['requests_per_s'] / 1000:.0f}/{middle['cpu_us_per_request']:.1f}"
            if (middle := case["medians"].get(server))
            else "-"
            for server in measured
        ]
        for case in data["cases"]
    ]
    return [
        "Cells show thousand requests per second, and CPU us per request of the first hop."
        " 50 connections, 64-byte values.",
        "",
        *table(["", *(ROUTES[server] for server in measured)], rows),
    ], {}


def _percentiles(phase: Data) -> list[float]:
    return [phase["gets"]["percentiles_us"][percent] for percent in PERCENTILES]


def _stall_note(runs: list[Data]) -> list[str]:
    """A warning if GETs waited long while the server had nothing else to do."""
    longest_ms = max((each["quiet"]["gets"]["percentiles_us"]["100"] for each in runs), default=0) / 1000
    if longest_ms < 50:
        return []
    return [
        f"This run had stalls of up to {longest_ms:.0f} ms even in quiet phases. Waits of that length"
        " may come from the machine.",
        "",
    ]


DROP_IN_PAUSES: Final = """### A drop-in beside routine work

Each cell shows the drop-in, and then Redis {}. Both have one shard, a replica and 500 idle clients.
The clients send 2,000 GETs a second on a schedule, and no writes.
A report is asked for once a second, and its first call counts. The backup
is `redis-cli --rdb`. The 2,000 returning workers connect at once, and each sends `INFO`. In place of the
console, Redis answers `INFO ALL`. The costs count all processes of the drop-in, but only Redis's primary.
"""


def pauses_part(data: Data) -> Part:
    rows = []
    series: dict[str, dict[str, list[float]]] = {}
    for each in data["pauses"]:
        quiet, busy = each["quiet"]["gets"]["percentiles_us"], each["disturbed"]["gets"]["percentiles_us"]
        rows.append(
            [
                each["server"], each["what"], f"{each['seconds']:.1f}", f"{quiet['99.9']:,.0f}",
                f"{busy['99.9']:,.0f}", f"{each['extra_share']:.1%}",
            ]
        )  # fmt: skip
        lines = series.setdefault(each["what"], {})
        lines[f"{each['server']} quiet"] = _percentiles(each["quiet"])
        lines[each["server"]] = _percentiles(each["disturbed"])
    text = table(["server", "during", "seconds", "quiet p99.9 us", "p99.9 us", "extra memory"], rows)
    text += _stall_note(data["pauses"])
    for server, missing in data["missing"].items():
        text += [f"Not measured: {what} of {server}.\n" for what in missing]
    pictures = {}
    for what, lines in series.items():
        name = f"{what.replace(' ', '-')}.svg"
        pictures[name] = plots.lines(
            f"Latency of GET during a {what} of 1 GB, by percentile", PERCENTILES, lines, "us"
        )
        text += [f"![latency during a {what}](results/{name})", ""]

    if drop_in := data.get("drop_in"):
        text += [
            DROP_IN_PAUSES.format(drop_in["versions"].get("redis", "")),
            *neighbour_tables(drop_in["runs"]),
        ]
    return text, pictures


def storm_part(data: Data) -> Part:
    runs: dict[str, list[list[str]]] = {}
    series: dict[str, list[float]] = {}
    for each in data["storms"]:
        tails = [f"{each[phase]['gets']['percentiles_us']['99.9']:,.0f}" for phase in ("quiet", "storm")]
        runs.setdefault(each["server"], []).append([f"{each['seconds']:.2f}", *tails])
        series[f"{each['server']} quiet"] = _percentiles(each["quiet"])
        series[each["server"]] = _percentiles(each["storm"])

    rows = [[server, *map(" / ".join, zip(*figures, strict=True))] for server, figures in runs.items()]
    text = [
        "A client sends GETs before and during the expiry. A cell shows every run, and the picture the last.",
        "",
    ]
    text += table(["server", "all gone after s", "p99.9 before, us", "p99.9 during, us"], rows)
    text += _stall_note(data["storms"])
    title = "Latency of GET while a million keys expire, by percentile"
    picture = plots.lines(title, PERCENTILES, series, "us")
    return [*text, "![latency while keys expire](results/storm.svg)", ""], {"storm.svg": picture}


def memory_part(data: Data) -> Part:
    rows = [
        [row["shape"], *(f"{row['bytes'][name]:.1f}" if name in row["bytes"] else "-" for name in SERVERS)]
        for row in data["slopes"]
    ]
    empty = ", ".join(
        f"{name} {cost['resident_bytes'] / (1 << 20):.0f} MB" for name, cost in data["empty"].items()
    )
    text = [
        "The growth of resident memory per added entry, with a new server for each row.",
        "",
        *table(["bytes per entry", "Grapevine", "Redis", "Valkey"], rows),
        f"An empty server takes: {empty}.",
        "",
        "![bytes per entry](results/memory.svg)",
        "",
    ]
    # Large values would dwarf the other bars.
    bars = [
        (row["shape"], row["bytes"])
        for row in data["slopes"]
        if 0 < max(row["bytes"].values(), default=0) < 1000
    ]
    return text, {"memory.svg": plots.bars("Resident bytes per entry", bars)}


def peers_part(data: Data) -> Part:
    groups = [
        (f"{row['command']}, pipeline {row['pipeline']}", row["cpu_us_per_request"]) for row in data["rows"]
    ]
    picture = plots.bars("Server CPU per request, us", groups)
    text = [
        "One client process, 50 connections, values of 64 bytes."
        " memcached gets `mg`, because it spends a system call on each reply to `get`.",
        "",
        "![server CPU per request](results/peers.svg)",
        "",
    ]
    return text, {"peers.svg": picture}


def _means(rows: Data) -> dict[str, float]:
    return {title: mean(row[title] for row in rows.values()) for title in next(iter(rows.values()))}


def _ratio_table(rows: Data) -> list[str]:
    titles = list(next(iter(rows.values())))
    return table(
        ["", *titles], [[name, *(f"{row[title]:.1%}" for title in titles)] for name, row in rows.items()]
    )


def eviction_part(data: Data) -> Part:
    traces, held = data["traces"], data["keys_held"].values()
    requests_max = max(each["requests"] for each in traces.values())
    authors = [text for names, text in TRACE_CREDITS.items() if not traces.keys().isdisjoint(names)]
    ours, *peers = next(iter(held))
    shares = [row[peer] / row[ours] for row in held for peer in peers]

    text = [
        "A cache-aside client replays traces against three shards with a replica each. Every cluster has the"
        " same memory beyond what it uses when empty, for about 1/50 or 1/5 of the objects."
        + (f" The peers hold {min(shares):.0%} to {max(shares):.0%} as many keys." if shares else ""),
        "Each column names its `allkeys-` policy, none of which is a default.",
        "The peers' LRU counts seconds, which is coarse for a replay at full speed. So *exact lru* is a model"
        " with a perfect order, and as many keys as the cluster that holds the most.",
        "",
        *_ratio_table({**data["hit_ratios"], "**mean**": _means(data["hit_ratios"])}),
        "![hit ratios](results/eviction.svg)",
        "",
        f"The replay takes up to {requests_max:,} requests from the start of each trace."
        " [Benchmarking](../internals/benchmarking.md#hit-ratios) has the command and the traces' source.",
        *authors,
        "",
        f"The mean in other topologies with equal memory, without replicas, on the first"
        f" {data['shape_requests']:,} requests. The last has half of its keys under one hash tag.",
        "",
        *_ratio_table({"hits": _means(data["shapes"]), "hits in RAM, with tiering": _means(data["tiering"])}),
        f"After an event, on {data['events']['case']}. A turnover lasts until the run without an event has"
        " missed as many keys as the cache holds. A successor does not know the hot keys at first."
        " The four shards share the memory of the three.",
        "",
        *_ratio_table(data["events"]["hit_ratios"]),
    ]

    groups = [
        (name, {title: ratio * 100 for title, ratio in row.items()})
        for name, row in data["hit_ratios"].items()
    ]
    return text, {"eviction.svg": plots.bars("Hit ratio, %", groups)}


def timing_part(data: Data) -> Part:
    rows = []
    counts = data["instructions_per_get"]
    if counts is not None:
        rows.append(
            ["instructions per GET, pipeline 32 (callgrind)", *_off_on(counts["off"], counts["on"], 0)]
        )
    for pipeline, runs in data["cpu_us_per_get"].items():
        off, on = (sorted(runs[setting])[len(runs[setting]) // 2] for setting in ("off", "on"))
        rows.append([f"server CPU us per GET, pipeline {pipeline}", *_off_on(off, on, 3)])
    return table(["", "off", "on", "more"], rows), {}


def _off_on(off: float, on: float, digits: int) -> list[str]:
    return [f"{off:.{digits}f}", f"{on:.{digits}f}", f"{on / off - 1:+.1%}"]


def moves_part(data: Data) -> Part:
    rows = []
    times: dict[str, dict[str, float]] = {}
    pauses: dict[str, dict[str, float]] = {}
    for each in data["moves"]:
        paused = each["pause_ms"] is not None
        busy = f", {each['writes_per_s'] / 1000:.0f},000 writes/s" if each["writes_per_s"] > 5_000 else ""
        label = f"{each['what']}, {each['slots']:,} slots{busy}"
        times.setdefault(label, {})[each["server"]] = each["seconds"]
        if paused:
            pauses.setdefault(label, {})[each["server"]] = each["pause_ms"]
        rows.append(
            [
                each["what"], each["server"], f"{each['slots']:,}", f"{each['keys']:,}",
                f"{each['writes_per_s']:,.0f}" if paused else "-", f"{each['seconds']:.2f}",
                f"{each['pause_ms']:.1f}" if paused else "-",
            ]
        )  # fmt: skip
    text = [
        "Two nodes on one machine, 16-byte keys, 64-byte values. *Pause* is the longest wait for a write to"
        " the moving slots. `create` forms three shards from six running nodes.",
        "",
        *table(["", "server", "slots", "keys", "writes/s", "seconds", "pause ms"], rows),
        "![how long slots take to move](results/moves.svg)",
        "",
        "![how long their writers wait](results/moves-pause.svg)",
        "",
    ]
    return text, {
        "moves.svg": plots.bars("Duration of the migration, s", list(times.items())),
        "moves-pause.svg": plots.bars(
            "Longest wait for a write to the migrating slots, ms", list(pauses.items())
        ),
    }


def _outage_table(outages: Sequence[Data]) -> list[str]:
    rows = [
        [
            each["fault"], each["server"], str(each["rounds"]),
            *(f"{each[gap] / 1000:.2f}" for gap in ("gap_median_ms", "gap_worst_ms", "elsewhere_worst_ms")),
            f"{each['missing']} of {each['acknowledged']:,}",
        ]
        for each in sorted(outages, key=lambda one: one["fault"])
    ]  # fmt: skip
    gaps = ["median gap, s", "worst, s", "worst at other shards, s"]
    return table(["fault", "server", "rounds", *gaps, "acknowledged writes lost"], rows)


def outages_part(data: Data) -> Part:
    idle_share = max(each["cpu_share"] for each in data["idle"])
    text = [
        f"The clusters have three shards with a replica each. `grapevine up` took {data['up_s']:.1f} s."
        f" An idle member used at most {idle_share:.1%} of a core.",
        "",
        "Each round [hits one primary](../operate/chaos.md#fault-injection), while cluster clients send 300"
        " writes a second to each shard. *Gap* is the longest time without an acknowledged write to that"
        f" shard. The clients give up on a request after {failover.OP_TIMEOUT_MS:.0f} ms; yours may wait"
        " longer. Redis's primaries stay down until their failover is over, because an earlier restart would"
        " lose their data. Its default node timeout is 15 s.",
        "",
        "### On one machine",
        "",
        "`hand-over` is a planned failover.",
        "",
        *_outage_table(data["outages"]),
    ]

    if across_machines := data["across_machines"]:
        text += [
            "### Across machines",
            "",
            "Three network namespaces stand in for machines, without any added delay. Each has one primary"
            " and another shard's replica, and for Grapevine a router. In `lose-machine`, a firewall drops"
            " all packets to one of them, and then all packets from it. That order spares the last"
            " writes, which [a real loss can take](../operate/failover.md) without quorum writes. *Quorum* is"
            " `write-durability quorum` with `write-quorum 1`, so that the remaining copy takes writes. The"
            " lost machine also has another shard's replica, so with quorum that shard's writes wait for a"
            " moment too.",
            "",
            "Voters on a killed primary's machine [see that it has ended](../internals/elections.md"
            "#a-primary-is-killed). Other voters wait only if they have granted its lease, so the gap depends"
            " on which voters did.",
            "",
            *_outage_table(across_machines),
        ]
    return text, {}


# The file name of each section, its heading, and the function that writes it.
PARTS: Final[Sequence[tuple[str, str, Callable[[Data], Part]]]] = (
    ("compare", "GET and SET", compare_part),
    ("shapes", "CPU time beside Redis and Valkey", shapes_part),
    ("exchanges", "Applications through the proxy", exchanges_part),
    ("cores", "Several routers, and the cost of the hop", cores_part),
    ("rate_limits", "A flood under a rate limit", rate_limits_part),
    ("commands", "redis-benchmark's default list", commands_part),
    ("scripts", "Scripts and functions", scripts_part),
    ("messages", "Pub/sub, client tracking and blocking commands", messages_part),
    ("pauses", "Latency during a snapshot, log rewrite or full sync of 1 GB", pauses_part),
    ("storm", "A million keys expire in the same second", storm_part),
    ("memory", "Memory", memory_part),
    ("peers", "Redis, memcached and Grapevine under one client loop", peers_part),
    ("memcached", "The memcached port", memcached_part),
    ("eviction", "Hit ratios", eviction_part),
    ("timing", "Cost of command timing", timing_part),
    ("proxies", "The proxy beside twemproxy", proxies_part),
    ("routes", "Proxy and primary endpoint", routes_part),
    ("moves", "Slot migration", moves_part),
    ("outages", "Idle cost and failover", outages_part),
    ("sentinel", "A drop-in beside Redis with Sentinel", sentinel_part),
    ("large", "The routine of a large drop-in", large_part),
)
INTRODUCTION: Final = """# Results

Each section compares Grapevine with its peers in one run, with clients and servers on the same machine.
`grapevine bench all NAME` repeats the section NAME, and `results/NAME.json` has more measurements.
[Benchmarking](../internals/benchmarking.md) has the method.

A cell with three values lists Grapevine/Redis/Valkey.
Runs on two cores are noisy: where a time or a rate has no interval, treat differences below 20% as a tie.
The cost of [every single command](../internals/benchmarking.md#every-command) has a benchmark of its own.
"""


def without_samples(data: Data) -> Data:
    """The figures that the page shows; the single runs stay in DIR."""
    return {
        **data,
        **(
            {
                "cases": [
                    {key: value for key, value in case.items() if key != "samples"} for case in data["cases"]
                ]
            }
            if "cases" in data
            else {}
        ),
    }


def take(source: Path, kept: Path) -> list[str]:
    """Copies the figures that are in `source`; returns the names of their sections."""
    taken = []
    kept.mkdir(parents=True, exist_ok=True)
    for name, _, _ in PARTS:
        path = source / f"{name}.json"
        if path.exists():
            data = without_samples(json.loads(path.read_text()))
            (kept / path.name).write_text(json.dumps(data, indent=1) + "\n")
            taken.append(name)
    return taken


def make(kept: Path, page: Path) -> list[str]:
    """Writes the page and its plots; returns the sections without figures."""
    text = [INTRODUCTION]
    missing = []
    for name, heading, part in PARTS:
        path = kept / f"{name}.json"
        if not path.exists():
            missing.append(name)
            continue
        data = json.loads(path.read_text())
        lines, pictures = part(data)
        text += [f"## {heading}", "", _facts(name, data), "", *lines]
        for file, picture in pictures.items():
            (kept / file).write_text(picture)
    page.write_text("\n".join(text).rstrip("\n") + "\n")
    return missing


def with_figures(readme: str, kept: Path) -> str:
    """The text of the README, with the table between its marks made from the kept figures.

    Raises:
        ValueError: a row of the table has no figures.
    """
    sections = {name: json.loads((kept / f"{name}.json").read_text()) for name in readme_table.SECTIONS}
    before, after = readme[: readme.index(BEGIN)], readme[readme.index(END) :]
    return "\n".join([before + BEGIN, "", *readme_table.lines(sections), after])


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m bench.results_page", description=__doc__.partition("\n")[0]
    )
    parser.add_argument(
        "source", type=Path, nargs="?", metavar="DIR", help="what `grapevine bench all` wrote"
    )
    parser.add_argument("--page", type=Path, default=PAGE, help="default: %(default)s")
    options = parser.parse_args(words)
    kept = options.page.with_suffix("")
    if options.source is not None and not take(options.source, kept):
        print(
            f"{options.source}: no figures there (grapevine bench all --out {options.source})",
            file=sys.stderr,
        )
        return 1
    missing = make(kept, options.page)
    if options.page == PAGE and README.exists():
        try:
            README.write_text(with_figures(README.read_text(), kept))
        except ValueError as error:
            print(f"{README} is unchanged: {error}", file=sys.stderr)
            return 1
    print(f"{options.page}" + (f" (no figures: {', '.join(missing)})" if missing else ""))
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
