"""Processor time of every command at a node, a drop-in and a sharded database, the worst row first.

Every primary has a replica, as have the peers, and all run on one core. Memcached's rows have no replicas.
"""

import argparse
import os
import signal
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from bench.harness.client import Client, CommandRefused, MemcachedClient
from bench.harness.deployments import SHAPES, deployed
from bench.harness.measure import resting_cpu_ns
from bench.harness.paired import alternate
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, installed_kind, memcached_kind, newest_kinds, running, with_settings
from bench.harness.sites import peer_cluster
from bench.sweep_rows import REPLY, Family, Row, Trips, all_rows, clearing, plain_gets, with_serial
from chaos.launching import ServerFailed, grapevine, launched
from client.ports import free_port, free_ports
from client.resp import encode_bulk

NODE: Final = "node"
INTERFACES: Final = (NODE, "drop-in", "spread")
OTHER: Final = "other "  # before the interfaces of another installation
PEERS: Final = ("redis", "valkey", "memcached")
NODE_RATIO_MAX: Final = 1.2
BEYOND_HOP_MAX: Final = 2.0

ROUNDS: Final = 5  # the median of so many turns, because periodic work costs as much as hundreds of calls
ROW_S: Final = 1.0
ALL_ROWS_S: Final = 120.0
SLOW_ROW_S: Final = 3.0  # no further round begins after this
OPERATIONS_MAX: Final = 1_000  # in a turn
SETTINGS: Final = {"enable-debug-command": "yes", "save": ""}
CLUSTER_PORTS: Final = 16


class Endpoint(NamedTuple):
    """A port, and all processes that work for it."""

    port: int
    pids: Sequence[int]


type Endpoints = dict[str, Endpoint]  # by the name of a peer or an interface


# --- servers ------------------------------------------------------------------------------------------------


class Servers:
    """Starts the servers of a family when a row first needs them. They end with `stack`."""

    def __init__(self, interfaces: Sequence[str], also: str | None, stack: ExitStack) -> None:
        """Raises ServerFailed if there is no peer, or `also` is no installation."""
        ours, *self._peers = newest_kinds()
        if not self._peers:
            raise ServerFailed("it needs redis-server or valkey-server to compare with")
        self._installations: list[tuple[str, Kind, str | None]] = [("", ours, None)]
        if also is not None:
            self._installations.append((OTHER, installed_kind(also), also))

        self.kinds = [*self._peers, *(kind for _, kind, _ in self._installations)]
        self._interfaces = interfaces
        self._stack = stack
        self._started: dict[Family, Endpoints] = {}

    def of(self, family: Family) -> Endpoints:
        """Raises ServerFailed."""
        if family not in self._started:
            start = {"redis": self._for_redis, "cluster": self._for_cluster, "memcached": self._for_memcached}
            self._started[family] = dict(start[family]())
        return self._started[family]

    def _for_redis(self) -> Iterator[tuple[str, Endpoint]]:
        for kind in self._peers:
            yield kind.name, self._replicated(kind)

        for prefix, kind, program in self._installations:
            yield prefix + NODE, self._replicated(kind)  # it stands in for a peer that lacks a command
            if "drop-in" in self._interfaces:
                yield prefix + "drop-in", self._cluster(program, "--router-port={}", "--drop-in")
            if "spread" in self._interfaces:
                port = "--set=router-proxy-port={}"
                yield prefix + "spread", self._cluster(program, port, "--set=router-split-batches=yes")

    def _for_cluster(self) -> Iterator[tuple[str, Endpoint]]:
        """The first of three shards without replicas. A drop-in has no cluster commands."""
        for kind in self._peers:
            site = self._stack.enter_context(peer_cluster(kind, 3, self._directory()))
            yield kind.name, Endpoint(site.port, [site.pid])

        for prefix, _, program in self._installations:
            proxy, shard = self._launch(program, "--set=router-proxy-port={}", "--replicas=0")
            yield prefix + NODE, shard
            if "spread" in self._interfaces:
                yield prefix + "spread", proxy

    def _for_memcached(self) -> Iterator[tuple[str, Endpoint]]:
        if (memcached := memcached_kind()) is not None:
            self.kinds.append(memcached)
            server = self._stack.enter_context(running(memcached, self._directory()))
            yield memcached.name, Endpoint(server.port, [server.pid])

        for prefix, kind, program in self._installations:
            port = free_port()
            with_port = with_settings(kind, {"memcached-port": port})
            server = self._stack.enter_context(running(with_port, self._directory()))
            yield prefix + NODE, Endpoint(port, [server.pid])
            if "spread" in self._interfaces:
                yield prefix + "spread", self._cluster(program, "--memcached-port={}", "--replicas=0")

    def _directory(self) -> Path:
        return Path(self._stack.enter_context(tempfile.TemporaryDirectory(prefix="grapevine-bench-")))

    def _replicated(self, kind: Kind) -> Endpoint:
        kinds = [with_settings(kind, SETTINGS)]
        [pair] = self._stack.enter_context(deployed(kinds, SHAPES["replica"], self._directory()))
        pair.finished_cpu_ns()  # waits for the full sync
        return Endpoint(pair.port, pair.pids)

    def _cluster(self, program: str | None, port_option: str, *options: str) -> Endpoint:
        return self._launch(program, port_option, *options)[0]

    def _launch(self, program: str | None, port_option: str, *options: str) -> tuple[Endpoint, Endpoint]:
        """A cluster's port for plain clients, which `port_option` sets, and its first node."""
        ports = free_ports(CLUSTER_PORTS)
        plain, router = ports[:2]
        node = ports[4]  # the router may use the ports behind its own, and the other nodes those behind this
        directory = self._directory()
        words = [f"--port={node}", f"--router-port={router}", port_option.format(plain), *options]
        words += (f"--set={name}={value}" for name, value in SETTINGS.items())
        if "--drop-in" in options:  # so that it takes over no dump.rdb of the current directory
            (conf := directory / "redis.conf").write_text(f'dir "{directory}"\n')
            words.append(f"--config={conf}")

        run = partial(grapevine, program=program)
        record = self._stack.enter_context(launched(directory / "cluster", words, run, force=True))
        pids = {each.port: each.key.pid for each in record.started}
        return Endpoint(plain, [*pids.values()]), Endpoint(node, [pids[node]])


@contextmanager
def _on_one_core() -> Iterator[None]:
    """Pins this process to one core, and with it the servers that it starts.

    A wake-up on another core costs as much as several GETs, and would fall on the servers at random.
    """
    allowed = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(allowed)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, allowed)


# --- one row ------------------------------------------------------------------------------------------------


class _Turns:
    """A row at one endpoint. Its methods raise CommandRefused."""

    def __init__(self, row: Row, endpoint: Endpoint, turn_s: float, stack: ExitStack) -> None:
        """Prepares the row, and finds how many operations make a turn. `stack` undoes that."""
        self._row = row
        self._pids = endpoint.pids
        self._connect = partial(MemcachedClient if row.family == "memcached" else Client, endpoint.port)
        self._ask_aside(clearing(row.family))

        self._client = stack.enter_context(self._connect())
        replies = self._client.ask(row.setup)
        if row.undo:
            stack.callback(self._ask_aside, row.undo)

        last_reply = replies[-1] if replies else None
        placeholder = encode_bulk(REPLY)
        argument = encode_bulk(last_reply or b"")
        self._trips = [[each.replace(placeholder, argument) for each in trip] for trip in row.trips]

        self._run(self._refilled(1))  # the first call may import a module, or open a connection
        before_ns = resting_cpu_ns(self._pids) + time.process_time_ns()
        self._run(self._refilled(1))
        took_ns = resting_cpu_ns(self._pids) + time.process_time_ns() - before_ns
        self._count = min(2 + int(turn_s * 1e9 / took_ns), OPERATIONS_MAX)

    def take(self) -> float:
        """One turn. Returns the processor time of an operation, in us."""
        first, *others = self._refilled(self._count)
        self._run([first])  # the other servers' turns have emptied the processor's caches

        before_ns = resting_cpu_ns(self._pids)
        self._run(others)
        return (resting_cpu_ns(self._pids) - before_ns) / 1000 / len(others)

    def _refilled(self, count: int) -> Sequence[Trips]:
        """So many operations, whose keys are ready."""
        if not self._row.refill:
            return [self._trips] * count
        self._client.ask([each for number in range(count) for each in with_serial(self._row.refill, number)])
        return [[with_serial(trip, number) for trip in self._trips] for number in range(count)]

    def _run(self, operations: Sequence[Trips]) -> None:
        for trips in operations:
            if self._row.reconnects:
                self._ask_aside(*trips)
                continue
            for trip in trips:
                self._client.ask(trip)

    def _ask_aside(self, *trips: Sequence[bytes]) -> None:
        with self._connect() as client:
            for trip in trips:
                client.ask(trip)


@dataclass(frozen=True, slots=True)
class Result:
    """The figures of a row, each by the name of a peer or an interface.

    Attributes:
        cpu_us: for one operation.
        refused: the error of each server that has no figure.
        reference: the better peer. Without any that has the command, it is our node.
        ratio: `cpu_us`, divided by that of the reference.
        beyond_hop: at the proxy, `ratio` divided by the same ratio of plain GETs with the same pipelining.
    """

    name: str
    cpu_us: dict[str, float]
    refused: dict[str, str]
    reference: str = ""
    ratio: dict[str, float] = field(default_factory=dict)
    beyond_hop: dict[str, float] = field(default_factory=dict)

    @property
    def share_of_target(self) -> float:
        """That of the worst interface. Above 1, the row misses a target."""
        shares = [self.beyond_hop.get(name, 0) / BEYOND_HOP_MAX for name in INTERFACES]
        return max(self.ratio.get(NODE, 0) / NODE_RATIO_MAX, *shares)


def _costs(row: Row, endpoints: Endpoints, row_s: float) -> Result:
    turns: dict[str, Callable[[], float]] = {}
    refused: dict[str, str] = {}
    with ExitStack() as stack:
        for name, endpoint in endpoints.items():
            try:
                turns[name] = _Turns(row, endpoint, row_s / ROUNDS / len(endpoints), stack).take
            except CommandRefused as error:
                refused[name] = str(error)
        taken = alternate(turns, float, ROUNDS, max(SLOW_ROW_S, 2 * row_s))
    return Result(row.name, {name: median(each) for name, each in taken.items()}, refused)


def sweep(rows: Sequence[Row], servers: Servers, row_s: float) -> Iterator[Result]:
    """Measures each row for about so long. Raises ServerFailed, or CommandRefused if a refusal comes late."""
    gets_us: dict[Row, dict[str, float]] = {}
    for row in rows:
        endpoints = servers.of(row.family)
        costs = _costs(row, endpoints, row_s)
        cpu_us = costs.cpu_us
        reference = min((name for name in PEERS if name in cpu_us), key=cpu_us.__getitem__, default=NODE)
        if reference not in cpu_us:
            yield costs
            continue

        if (gets := plain_gets(row)) not in gets_us:  # many rows share these, so they get more time
            gets_us[gets] = _costs(gets, endpoints, max(row_s, min(5 * row_s, ROW_S))).cpu_us
        hop = {name: each_us / gets_us[gets][reference] for name, each_us in gets_us[gets].items()}
        ratio = {name: cpu_us[name] / cpu_us[reference] for name in cpu_us if name not in (*PEERS, reference)}
        beyond_hop = {name: ratio[name] / hop[name] for name in ratio if not name.endswith(NODE)}
        yield replace(costs, reference=reference, ratio=ratio, beyond_hop=beyond_hop)


# --- the report ---------------------------------------------------------------------------------------------


def _cells(result: Result, prefix: str) -> str:
    def cell(figures: dict[str, float], interface: str) -> str:
        return f"{figures[prefix + interface]:8.2f}" if prefix + interface in figures else f"{'-':>8}"

    at_proxy = (f" |{cell(result.ratio, each)}{cell(result.beyond_hop, each)}" for each in INTERFACES[1:])
    return f" |{cell(result.ratio, NODE)}{''.join(at_proxy)}"


def report(results: Sequence[Result]) -> Iterator[str]:
    """The table, the figures for the targets, and the refusals, except for commands that a peer lacks."""
    at_proxy = "".join(f" |{each:>8}{'beyond':>8}" for each in INTERFACES[1:])
    yield f"{'better peer, us':>62} |{NODE:>8}{at_proxy}"
    measured = [each for each in results if each.reference]
    for each in sorted(measured, key=lambda each: -each.share_of_target):
        yield f"{each.name:44}{each.reference:9}{each.cpu_us[each.reference]:9.1f}{_cells(each, '')}"
        if OTHER + NODE in each.cpu_us:
            yield f"{'  the other':62}{_cells(each, OTHER)}"

    yield ""
    for interface in INTERFACES:
        target = NODE_RATIO_MAX if interface == NODE else BEYOND_HOP_MAX
        tables = (each.ratio if interface == NODE else each.beyond_hop for each in measured)
        if figures := [table[interface] for table in tables if interface in table]:
            missed = sum(each > target for each in figures)
            yield f"{interface}: median {median(figures):.2f}; {missed} of {len(figures)} rows above {target}"

    subjects: dict[tuple[str, str], dict[str, None]] = defaultdict(dict)
    for each in results:
        for server, error in each.refused.items():
            if server in INTERFACES or (server in PEERS and not _lacks_command(error)):
                subjects[server, error][each.name.partition("/")[0]] = None
    for (server, error), names in sorted(subjects.items()):
        yield f"{server} refuses {' '.join(names)}: {error}"


def _lacks_command(error: str) -> bool:
    return error.startswith(("ERR unknown command", "ERR unknown subcommand"))


def select(patterns: Sequence[str]) -> list[Row]:
    """The rows that match SUBJECT[/SIZE[/LOAD]]; all without a pattern. Raises ValueError if one has none."""
    chosen: dict[str, Row] = {}
    rows = [*all_rows()]
    for pattern in patterns or ["*"]:
        whole = pattern.lower() + "/*" * (2 - pattern.count("/"))
        matching = {row.name: row for row in rows if fnmatchcase(row.name, whole)}
        if not matching:
            raise ValueError(f"no row {pattern} (--list shows all)")
        chosen |= matching
    return [*chosen.values()]


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="grapevine bench sweep", description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("rows", nargs="*", metavar="ROW", help="such as get, 'z*/large' or 'config|get/small/alone'")
    add("--list", action="store_true", help="only print the names of the rows")
    add("--at", action="append", choices=INTERFACES, help="only this interface, beside the node")
    add(
        "--seconds", type=float, help=f"for each row (default: {ROW_S:g}, or {ALL_ROWS_S:g} for all together)"
    )
    add("--also", metavar="PROGRAM", help="the grapevine command of another installation")
    add("--out", type=Path, metavar="DIR", help="write sweep.json there")
    return parser


def main(words: Sequence[str] | None = None) -> int:
    parser = _parser()
    options = parser.parse_args(words)
    try:
        rows = select(options.rows)
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        print(*(row.name for row in rows), sep="\n")
        return 0

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the servers are ended then, too
    results: list[Result] = []
    try:
        with _on_one_core(), ExitStack() as stack:
            servers = Servers(options.at or INTERFACES, options.also, stack)
            for result in sweep(rows, servers, options.seconds or min(ROW_S, ALL_ROWS_S / len(rows))):
                results.append(result)
                if sys.stderr.isatty():
                    print(f"{len(results)} of {len(rows)} rows", end="\r", file=sys.stderr)
    except (CommandRefused, ServerFailed, OSError) as error:
        where = f" at {rows[len(results)].name}" if len(results) < len(rows) else ""
        print(f"{parser.prog}{where}: {error}", file=sys.stderr)
        return 1
    finally:
        if results:
            print(*report(results), sep="\n")

    if options.out is not None:
        write_figures(options.out / "sweep.json", {"rows": [*map(asdict, results)]}, servers.kinds)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
