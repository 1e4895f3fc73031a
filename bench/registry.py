"""Every benchmark by name, and `grapevine bench NAME`, which starts one."""

import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Final

from bench import scripts, sections
from bench.sections import Figures, Workspace

ROOT: Final = Path(__file__).resolve().parents[1]


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A benchmark has a command line of its own, or is a section of `bench all`, or both.

    Attributes:
        module: has `main(words)`, which returns the exit status. Modules in tests/ need a checkout.
        section: measures the figures of results.md. It takes `about_s` on a quiet machine with two cores.
        is_optional: `bench all` runs the section only if it is named.
    """

    title: str
    module: str = ""
    section: Callable[[Workspace], Figures] | None = None
    about_s: int = 0
    is_optional: bool = False


def _section(
    title: str, about_s: int, measure: Callable[[Workspace], Figures], module: str = ""
) -> Benchmark:
    return Benchmark(title, module, measure, about_s)


BENCHMARKS: Final = {
    "all": Benchmark("the sections of docs/reference/results.md that are marked with *", "bench.suite"),
    "compare": _section(
        "GET and SET beside Redis, Valkey and a bare loop", 160, sections.get_and_set, "bench.compare"
    ),
    "shapes": _section(
        "CPU time of a full shard and of other topologies, with applications' mixes",
        540,
        sections.shape_costs,
        "bench.shapes",
    ),
    "exchanges": _section(
        "queues, transactions and messages through the proxy", 45, sections.exchange_costs, "bench.exchanges"
    ),
    "cores": _section(
        "several routers under a CPU quota, and the cost of the hop", 240, sections.core_shares, "bench.cores"
    ),
    "rate_limits": _section(
        "a flood under a rate limit, and another user's latency", 50, sections.limited_flood
    ),
    "commands": _section("redis-benchmark's default list", 335, sections.command_list),
    "scripts": _section(
        "scripts and functions", 50, partial(sections.command_list, named_cases=scripts.cases)
    ),
    "messages": _section("pub/sub, client tracking and blocking commands", 60, sections.message_rates),
    "pauses": _section(
        "saves and full syncs of a node, and a drop-in beside routine work", 1380, sections.save_pauses
    ),
    "storm": _section("a million keys expire in one second", 60, sections.expiry_storm),
    "memory": _section("resident bytes per entry", 110, sections.bytes_per_entry, "bench.memory"),
    "peers": _section("Redis, memcached and Grapevine under one client loop", 25, sections.peer_costs),
    "memcached": _section("the memcached port beside memcached", 60, sections.memcached_port),
    "eviction": _section("hit ratios of full clusters on traces", 160, sections.hit_ratios, "bench.eviction"),
    "timing": _section("cost of command timing", 50, sections.timing_cost),
    "proxies": _section("the proxy beside twemproxy", 90, sections.proxy_costs),
    "routes": _section(
        "one node directly, by its primary endpoint and by the proxy", 110, sections.route_costs
    ),
    "moves": _section("slot migration beside redis-cli --cluster reshard", 80, sections.slot_moves),
    "outages": _section(
        "idle cost, and failover times on one machine and across three", 340, sections.outages
    ),
    "sentinel": Benchmark(
        "a drop-in beside Redis with Sentinel, through kills and restarts",
        section=sections.beside_sentinel,
        about_s=240,
        is_optional=True,
    ),
    "large": Benchmark(
        "a drop-in of 4 GB from take-over to flush; needs 17 GB of memory",
        "bench.large_drop_in",
        sections.large_routine,
        about_s=600,
        is_optional=True,
    ),
    "catch_up": Benchmark("a new replica beside clients that write faster than it reads", "bench.catch_up"),
    "cluster_size": Benchmark("start-up time and idle cost, by number of shards", "bench.cluster_size"),
    "compression": Benchmark("keys held, hits and CPU time with value-compression", "bench.compression"),
    "crowds": Benchmark(
        "thousands of workers or subscribers through a failover", "tests.cluster.crowd_figures"
    ),
    "fairness": Benchmark("the longest wait of one client beside a greedy one", "bench.fairness"),
    "forecast": Benchmark("INFO hitratio against real runs at half and twice the memory", "bench.forecast"),
    "graph_restart": Benchmark("CPU time to restart with an HNSW index", "bench.graph_restart"),
    "growth": Benchmark("the costs that grow with keys, clients or shards, and not in Redis", "bench.growth"),
    "instructions": Benchmark("machine instructions of GET, SET and an evicting SET", "bench.instructions"),
    "kubernetes": Benchmark(
        "write outages of rollouts, drains and a zone failure", "tests.kubernetes.figures"
    ),
    "largest": Benchmark("250 and 500 shards in the simulator, and their voters' load", "bench.largest"),
    "losing": Benchmark(
        "latency while ten million members are deleted, expired or replaced", "bench.large_deletes"
    ),
    "membership": Benchmark("gossip with up to thousands of simulated members", "bench.membership"),
    "memory_limit": Benchmark(
        "peak memory with stalled clients, and survival in a cgroup", "bench.memory_limit"
    ),
    "namespaces": Benchmark("a flood beside Celery, and what namespaces cost", "bench.namespaces"),
    "stalls": Benchmark(
        "how long each command's long requests delay the lease", "tests.cluster.stall_figures"
    ),
    "stand_alone": Benchmark(
        "one client's GET and a Celery job at a node, beside Redis", "bench.stand_alone"
    ),
    "short_connections": Benchmark("CPU time to connect, ask once and close", "bench.short_connections"),
    "kind-pause": Benchmark("the pause while a database becomes sharded or unsharded", "bench.kind_pause"),
    "sweep": Benchmark("CPU time of every command at each interface, beside the better peer", "bench.sweep"),
    "tails": Benchmark("the time without a poll, and the p99 of GET beside routine work", "bench.tails"),
    "text": Benchmark("ranked text search beside tantivy and RediSearch", "bench.text_search"),
    "tiering": Benchmark("values on disk beside memcached's extstore and fio", "bench.tiering"),
    "vectors": Benchmark("vector search beside Redis 8, hnswlib and usearch", "bench.vectors"),
}
SECTIONS: Final = {name: each for name, each in BENCHMARKS.items() if each.section}
DEFAULT_SECTIONS: Final = {name: each for name, each in SECTIONS.items() if not each.is_optional}


def main(words: Sequence[str]) -> int:
    """Runs `grapevine bench WORDS`, and returns the exit status."""
    if not words or words[0] in ("--help", "-h"):
        print("usage: grapevine bench NAME [OPTION ...]    (NAME --help lists the options)\n")
        for name, each in BENCHMARKS.items():
            print(f"  {name:17}{'*' if name in DEFAULT_SECTIONS else ' '} {each.title}")
        return 0 if words else 2
    name, *options = words
    if name not in BENCHMARKS:
        return _refuse(f"unknown benchmark {name}: choose one of {', '.join(BENCHMARKS)}")
    module = BENCHMARKS[name].module
    if not module:
        return main(["all", name, *options])
    if module.startswith("tests."):
        if not (ROOT / "tests").is_dir():
            return _refuse(f"{name} runs only in a checkout, after make test")
        sys.path.insert(0, str(ROOT))
    run: Callable[[Sequence[str]], int] = import_module(module).main
    return run(options)


def _refuse(text: str) -> int:
    print(f"grapevine bench: {text}", file=sys.stderr)
    return 2
