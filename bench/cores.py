"""What non-cluster clients get from several routers, and what each request costs, beside one Redis.

The first rows give every process the same small CPU quota. That stands in for a machine with more cores.
"""

import argparse
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any, Final

from bench import exchanges
from bench.exchange_rows import EXCHANGES, PASSWORD, SPREAD, VALUE, Exchange, Step
from bench.exchanges import Endpoint, Load, launched_behind_proxy, lone_server, pids_of
from bench.harness import load
from bench.harness.cgroups import cpu_quota, own_cgroup
from bench.harness.client import CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.markdown import table
from bench.harness.measure import resident_bytes, resting_cpu_ns
from bench.harness.paired import OURS, Ratio, alternate, ratio_of
from bench.harness.servers import OTHER_INSTALLATION
from chaos.launching import ServerFailed

ROUNDS: Final = 20
QUOTA: Final = 0.1  # of one core, so that eight processes and the client fit on two
QUOTA_SHARDS: Final = 4
QUOTA_ROUTERS: Final = {"routers-4": 4, "routers-1": 1}
QUOTA_ROUNDS: Final = 6
QUOTA_REQUESTS: Final = 20_000
REST_S: Final = 2
KEYS: Final = 10_000
MB: Final = 1 << 20
_MEMORY: Final = "each router's memory, MB"

_GET: Final = load.Case("get", 50, 1, len(VALUE), KEYS, login=("default", PASSWORD))
_CROWD: Final = replace(_GET, connections=200)
_INFO: Final = Exchange("INFO at a cluster's node, without a pipeline", (Step("INFO", "# Server"),), SPREAD)

Figures = dict[str, Any]


def _drive(case: load.Case, port: int, requests: int) -> float:
    """Returns the requests a second. The caller measures the processor time, which several processes use."""
    return load.run(case, port, os.getpid(), requests).requests_per_s


def _fill(port: int) -> None:
    _drive(replace(_GET, command="set", pipeline=16), port, 5 * KEYS)


@contextmanager
def _getting(case: load.Case, port: int) -> Iterator[Load]:
    def run(count: int) -> None:
        _drive(case, port, count)

    _fill(port)
    yield run


@dataclass(frozen=True, slots=True)
class Row:
    """A cost that is compared with Redis's.

    Attributes:
        load_at: makes the load for a port.
        count: the requests or exchanges of one turn.
        at_node: the client talks to a node, and only that one counts.
        subscribes: it needs a cluster of its own, whose nodes have yet to ask for channels.
    """

    title: str
    load_at: Callable[[int], AbstractContextManager[Load]]
    count: int = exchanges.EXCHANGES_PER_TURN
    shards: int = exchanges.SHARDS
    at_node: bool = False
    subscribes: bool = False


_RESULT: Final = Row("a Celery result", partial(exchanges.exchanging, EXCHANGES["result"]), subscribes=True)
_SPREAD_RESULT: Final = replace(
    _RESULT,
    title="a Celery result, sharded",
    load_at=partial(exchanges.exchanging, replace(EXCHANGES["result"], database=SPREAD)),
)
ROWS: Final = {
    "get-50": Row("GET, 50 connections", partial(_getting, _GET), 40_000),
    "get-1": Row("GET, one connection", partial(_getting, replace(_GET, connections=1)), 8_000),
    "get-16": Row(
        "GET, 50 connections, pipelines of 16", partial(_getting, replace(_GET, pipeline=16)), 320_000
    ),
    "result": _RESULT,
    "result-24": replace(_RESULT, title="a Celery result, with 24 nodes", shards=24),
    "spread-result": _SPREAD_RESULT,
    "spread-result-24": replace(_SPREAD_RESULT, title="a Celery result, sharded, with 24 nodes", shards=24),
    "scan": Row(EXCHANGES["scan"].title, partial(exchanges.exchanging, EXCHANGES["scan"]), 2_000),
    "info": Row(_INFO.title, partial(exchanges.exchanging, _INFO), 2_000, at_node=True),
}
NAMES: Final = (*QUOTA_ROUTERS, *ROWS)


def _under_quota(routers: int, redis: Endpoint, directory: Path, rounds: int) -> Figures:
    parent = own_cgroup("cpu")
    if parent is None:
        raise LoadFailed("a CPU quota needs a cgroup that this user may write to: run it as root")
    options = ("--routers", str(routers)) if routers > 1 else ()
    with launched_behind_proxy(directory, QUOTA_SHARDS, *options) as (port, record), ExitStack() as stack:
        ports = {OURS: port, "redis": redis.port}
        for each in ports.values():
            _fill(each)
        for pid in (redis.pid, *pids_of(record, "router"), *pids_of(record, "node")):
            stack.enter_context(cpu_quota(parent, pid, QUOTA))

        turns = {name: partial(_drive, _CROWD, each, QUOTA_REQUESTS) for name, each in ports.items()}
        rates = alternate(turns, lambda rate: 1 / rate, min(rounds, QUOTA_ROUNDS))
        return {
            "ratio": asdict(ratio_of(rates[OURS], rates["redis"]) or Ratio(0)),
            "per_s": [fmean(rates[name]) for name in ports],
            "router_bytes": [resident_bytes(pid) for pid in pids_of(record, "router")],
        }


@contextmanager
def _doors(directory: Path, shards: int, program: str | None) -> Iterator[tuple[Endpoint, Endpoint]]:
    """A cluster's proxy, and its first node."""
    with launched_behind_proxy(directory, shards, program=program) as (port, record):
        node = next(each for each in record.started if each.kind == "node")
        proxy = Endpoint(port, pids_of(record, "router")[0], pids_of(record, "node"))
        yield proxy, Endpoint(node.port, node.key.pid)


def _rest_cost(endpoint: Endpoint, turns: Sequence[exchanges.Turn]) -> float:
    """The microseconds that the nodes use without any client, in the time of one exchange."""
    if not endpoint.node_pids:
        return 0
    before_ns = resting_cpu_ns(endpoint.node_pids)
    time.sleep(REST_S)
    share = (resting_cpu_ns(endpoint.node_pids) - before_ns) / 1e9 / REST_S
    return share * fmean(turn.elapsed_us for turn in turns)


def _costs(
    names: Sequence[str], redis: Endpoint, directory: Path, rounds: int, also: str | None
) -> Iterator[tuple[str, Figures]]:
    """These rows of ROWS, on one cluster with the first row's number of shards."""
    programs = {OURS: None} if also is None else {OURS: None, OTHER_INSTALLATION: also}
    with ExitStack() as stack:
        doors = {
            server: stack.enter_context(_doors(directory / server, ROWS[names[0]].shards, program))
            for server, program in programs.items()
        }
        for name in names:
            row = ROWS[name]
            endpoints = {server: node if row.at_node else proxy for server, (proxy, node) in doors.items()}
            turns = exchanges.take_turns(row.load_at, row.count, {**endpoints, "redis": redis}, rounds)
            for server, endpoint in endpoints.items():
                figures = exchanges.figures_of(turns[server], turns["redis"])
                figures["at_rest"] = _rest_cost(endpoint, turns[server]) / figures["redis_us"]
                figures["router_bytes"] = [] if row.at_node else [resident_bytes(endpoint.pid)]
                yield name if server == OURS else f"{name}, the other", figures


def measure(
    names: Sequence[str], directory: Path, rounds: int, also: str | None = None
) -> dict[str, Figures]:
    """Measures and prints these rows of NAMES, and returns their figures by name.

    Args:
        rounds: the most turns of a server in one row, from 1.
        also: the `grapevine` command of another installation, whose costs are only printed.
    Raises:
        CommandRefused, LoadFailed, ServerFailed: Redis or cgroups are missing, or something has failed.
    """
    rows = {}
    with lone_server(exchanges.newest_redis(), directory / "redis") as redis:
        for name in (each for each in QUOTA_ROUTERS if each in names):
            rows[name] = _under_quota(QUOTA_ROUTERS[name], redis, directory / name, rounds)
            print(
                f"{name} (a quota stands in for more cores)", *_rate_cells(rows[name]), sep=" | ", flush=True
            )
        costs = [name for name in ROWS if name in names]
        groups = [[name] for name in costs if ROWS[name].subscribes]
        groups.append([name for name in costs if not ROWS[name].subscribes])
        for group in filter(None, groups):
            for name, figures in _costs(group, redis, directory / group[0], rounds, also):
                rows[name] = figures
                print(name, *_cost_cells(figures), sep=" | ", flush=True)
    return {name: rows[name] for name in NAMES if name in rows}


def _memory_cell(figures: Figures) -> str:
    return ", ".join(f"{each / MB:.0f}" for each in figures["router_bytes"]) or "-"


def _rate_cells(figures: Figures) -> list[str]:
    rates = "/".join(f"{rate:,.0f}" for rate in figures["per_s"])
    return [str(Ratio(**figures["ratio"])), rates, _memory_cell(figures)]


def _cost_cells(figures: Figures) -> list[str]:
    ratios = figures["ratios"]
    parts = [ratios["router"]["value"], ratios["nodes"]["value"], figures["at_rest"]]
    return [
        str(Ratio(**ratios["both"])),
        *(f"{part:.2f}" if figures["router_bytes"] else "-" for part in parts),
        f"{figures['redis_us']:.1f}",
        _memory_cell(figures),
    ]


def page_lines(data: Figures) -> list[str]:
    """The section of the results."""
    rows = data["rows"]
    rates = [[str(count), *_rate_cells(rows[name])] for name, count in QUOTA_ROUTERS.items() if name in rows]
    costs = [[row.title, *_cost_cells(rows[name])] for name, row in ROWS.items() if name in rows]
    return [
        f"GET from {_CROWD.connections} connections, with {QUOTA_SHARDS} shards. Each router, each node and"
        f" Redis may use {QUOTA:.0%} of a core. That quota stands in for a machine with more cores.",
        "",
        *table(["routers", "requests, divided by Redis's", "a second, Grapevine/Redis", _MEMORY], rates),
        "Processor time without a quota, divided by that of one Redis. The cluster has one router, a password"
        f" and no replicas, and {exchanges.SHARDS} shards unless the row says otherwise. The nodes' time"
        f" includes what they would use at rest meanwhile. A Celery result is `{EXCHANGES['result'].title}`,"
        " with a new key and channel each time. That is only the last step of a Celery job."
        " It uses an unsharded database unless the row says otherwise, and GET and SCAN a"
        " sharded one. With 3 shards, the owner of slot 0 has the unsharded one, so a result concerns one"
        f" node instead of two. Values have {len(VALUE)} bytes.",
        "",
        *table(["", "together", "router", "nodes", "of that at rest", "Redis, us", _MEMORY], costs),
    ]


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench cores", description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"default: all of {', '.join(NAMES)}")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="at most this many (default: %(default)s)")
    parser.add_argument("--also", metavar="PROGRAM", help="the grapevine command of another installation")
    options = parser.parse_args(words)
    if unknown := [name for name in options.rows if name not in NAMES]:
        parser.error(f"no row {unknown[0]} (choose from {', '.join(NAMES)})")
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    print("routers | requests, divided by Redis's | a second | MB of each router")
    print("others | CPU time, divided by Redis's | router | nodes | at rest | Redis, us | MB of the router")
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            measure(options.rows or NAMES, Path(directory), options.rounds, options.also)
    except (CommandRefused, LoadFailed, ServerFailed, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
