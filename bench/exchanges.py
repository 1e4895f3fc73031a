"""The processor time of transactions, queues, messages and logins through the proxy, beside one Redis.

Three shards without replicas and the Redis run at once, all with a password, and take turns.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any, Final

from bench.exchange_rows import EXCHANGES, PASSWORD, WHOLE, Exchange, Step
from bench.harness.client import Client, CommandRefused
from bench.harness.job_queues import JOB_QUEUES
from bench.harness.load import LoadFailed
from bench.harness.measure import resting_cpu_ns
from bench.harness.paired import OURS, Ratio, alternate, ratio_of
from bench.harness.servers import NO_SNAPSHOTS, OTHER_INSTALLATION, Kind, newest_kinds, running
from chaos.launching import ServerFailed, grapevine, launched
from client.ports import free_ports
from client.resp import encode_command
from deploy.local.record import ClusterRecord

TITLES: Final = {name: row.title for rows in (EXCHANGES, JOB_QUEUES) for name, row in rows.items()}
SHARDS: Final = 3
ROUTER_PORTS: Final = 5  # left free for the routers of one cluster
ROUNDS: Final = 20
EXCHANGES_PER_TURN: Final = 400
JOBS_PER_TURN: Final = 48
BLOCKS_WITHIN_S: Final = 0.001  # asking whether a command waits would add to the server's time

Load = Callable[[int], None]  # runs a number of exchanges


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A port for plain clients, the process that has it, and the nodes behind a router."""

    port: int
    pid: int
    node_pids: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class Turn:
    """The cost of one exchange: in the process that the client talks to, in the nodes, and by the clock."""

    front_us: float
    nodes_us: float
    elapsed_us: float


def _logged_in(port: int, database: int) -> Client:
    client = Client(port)
    client.ask([encode_command("AUTH", PASSWORD), encode_command("SELECT", database)])
    return client


class _Clients:
    """The clients of one exchange at one endpoint."""

    def __init__(self, exchange: Exchange, port: int) -> None:
        self._exchange = exchange
        self._port = port
        self._connections: dict[int, list[Client]] = {}
        self._requests = {
            (step, name): [self._encode(step, number, name) for number in range(exchange.clients)]
            for step in (*exchange.prepare, *exchange.steps)
            for name in range(exchange.name_count)
        }

    @staticmethod
    def _encode(step: Step, number: int, name: int) -> list[bytes]:
        commands = step.commands.replace("#", str(number)).replace("@", str(name)).split(";")
        return [encode_command(*command.split()) for command in commands if command]

    def prepare(self) -> None:
        self._connect(partial(_logged_in, self._port, self._exchange.database))
        for step in self._exchange.prepare:
            self._take(step)

    def run(self, count: int) -> None:
        for done in range(count // self._exchange.clients):
            if self._exchange.reconnects:
                self.close()
                self._connect(partial(Client, self._port))
            for step in self._exchange.steps:
                self._take(step, done % self._exchange.name_count)

    def close(self) -> None:
        for connections in self._connections.values():
            for connection in connections:
                connection.close()

    def _connect(self, dial: Callable[[], Client]) -> None:
        for number in {step.connection for step, _ in self._requests}:
            self._connections[number] = [dial() for _ in range(self._exchange.clients)]

    def _take(self, step: Step, name: int = 0) -> None:
        pairs = list(zip(self._connections[step.connection], self._requests[step, name], strict=True))
        for connection, commands in pairs:
            connection.send(commands)
        if step.expected is None:
            time.sleep(BLOCKS_WITHIN_S)
            return
        for connection, commands in pairs:
            reply = connection.receive(len(commands) or 1)[-1]
            if reply is None or not reply.startswith(step.expected.encode()):
                raise LoadFailed(f"{self._exchange.title}: port {self._port} replied {reply!r}")


@contextmanager
def exchanging(exchange: Exchange, port: int) -> Iterator[Load]:
    """The clients of an exchange at this port, as a load."""
    clients = _Clients(exchange, port)
    try:
        clients.prepare()
        yield clients.run
    finally:
        clients.close()


def load_of(name: str, port: int) -> AbstractContextManager[Load]:
    """The load of this row of TITLES."""
    if name in JOB_QUEUES:
        return JOB_QUEUES[name].working(f"redis://:{PASSWORD}@127.0.0.1:{port}/{WHOLE}")
    return exchanging(EXCHANGES[name], port)


@contextmanager
def launched_behind_proxy(
    directory: Path, shards: int, *options: str, program: str | None = None
) -> Iterator[tuple[int, ClusterRecord]]:
    """A cluster with a password and without replicas: its proxy's port, and its record.

    Args:
        options: further ones of `grapevine up`.
        program: the `grapevine` command of another installation.
    """
    node, *ports, proxy = free_ports(shards + ROUTER_PORTS + 1)
    words = ["--port", str(node), "--router-port", str(ports[-ROUTER_PORTS])]
    words += ["--shards", str(shards), "--replicas", "0", NO_SNAPSHOTS, *options]
    words += ["--set", f"router-proxy-port={proxy}", "--set", f"requirepass={PASSWORD}"]
    with launched(directory, words, partial(grapevine, program=program)) as record:
        yield proxy, record


def pids_of(record: ClusterRecord, kind: str) -> list[int]:
    """The process ids of a cluster's nodes or routers."""
    return [each.key.pid for each in record.started if each.kind == kind]


@contextmanager
def _cluster(directory: Path, shards: int, program: str | None = None) -> Iterator[Endpoint]:
    with launched_behind_proxy(directory, shards, program=program) as (port, record):
        yield Endpoint(port, pids_of(record, "router")[0], pids_of(record, "node"))


@contextmanager
def lone_server(kind: Kind, directory: Path) -> Iterator[Endpoint]:
    """One Redis or stand-alone node with the password."""
    with running(kind, directory) as server:
        with Client(server.port) as client:
            client.ask([encode_command("CONFIG", "SET", "requirepass", PASSWORD)])
        yield Endpoint(server.port, server.pid)


def _turn(endpoint: Endpoint, load: Load, count: int) -> Turn:
    front_before_ns = resting_cpu_ns([endpoint.pid])
    nodes_before_ns = resting_cpu_ns(endpoint.node_pids)
    began_ns = time.monotonic_ns()
    load(count)
    elapsed_ns = time.monotonic_ns() - began_ns
    front_ns = resting_cpu_ns([endpoint.pid]) - front_before_ns
    nodes_ns = resting_cpu_ns(endpoint.node_pids) - nodes_before_ns
    return Turn(*(each_ns / 1000 / count for each_ns in (front_ns, nodes_ns, elapsed_ns)))


def take_turns(
    load_at: Callable[[int], AbstractContextManager[Load]],
    count: int,
    endpoints: dict[str, Endpoint],
    rounds: int,
) -> dict[str, list[Turn]]:
    """Each endpoint's turns, of `count` exchanges of the load that `load_at` makes for its port."""
    with ExitStack() as stack:
        turns = {}
        for server, endpoint in endpoints.items():
            load = stack.enter_context(load_at(endpoint.port))
            load(count)  # opens the connections that steady work keeps
            turns[server] = partial(_turn, endpoint, load, count)
        return alternate(turns, lambda turn: turn.front_us + turn.nodes_us, rounds)


def figures_of(ours: Sequence[Turn], redis: Sequence[Turn]) -> dict[str, Any]:
    """One row of the result file."""
    redis_us = [turn.front_us for turn in redis]
    costs_us = {
        "router": [turn.front_us for turn in ours],
        "nodes": [turn.nodes_us for turn in ours],
        "both": [turn.front_us + turn.nodes_us for turn in ours],
    }
    return {
        "ratios": {part: asdict(ratio_of(each, redis_us) or Ratio(0)) for part, each in costs_us.items()},
        "redis_us": fmean(redis_us),
        "per_s": [1e6 / fmean(turn.elapsed_us for turn in turns) for turns in (ours, redis)],
    }


def _line(name: str, figures: dict[str, Any]) -> str:
    ratios = "".join(f"{Ratio(**each)!s:22}" for each in figures["ratios"].values())
    rates = " / ".join(f"{each:,.0f}" for each in figures["per_s"])
    return f"{name:14}{ratios}{figures['redis_us']:<10.1f}{rates}"


def compared_kinds() -> list[Kind]:
    """Grapevine, and the newest Redis that is installed."""
    return [kind for kind in newest_kinds() if kind.name != "valkey"]


def newest_redis() -> Kind:
    """The Redis of `compared_kinds`. Raises ServerFailed if none is installed."""
    redis = compared_kinds()[-1]
    if redis.ours:
        raise ServerFailed("redis-server is not installed (Debian, Ubuntu: apt-get install redis-server)")
    return redis


def measure(
    names: Sequence[str], directory: Path, rounds: int, also: str | None = None, shards: int = SHARDS
) -> dict[str, object]:
    """Measures and prints these rows of TITLES, and returns their figures by name.

    Args:
        rounds: the most turns of a server in one row, from 1.
        also: the `grapevine` command of another installation, whose figures are only printed.
    Raises:
        CommandRefused, LoadFailed, ServerFailed: Redis is missing, or a server or a load has failed.
    """
    redis = newest_redis()
    rows: dict[str, object] = {}
    with ExitStack() as stack:
        endpoints = {
            OURS: stack.enter_context(_cluster(directory / OURS, shards)),
            "redis": stack.enter_context(lone_server(redis, directory / "redis")),
        }
        if also is not None:
            endpoints[OTHER_INSTALLATION] = stack.enter_context(_cluster(directory / "other", shards, also))
        print(f"Processor time, divided by that of Redis {redis.version}")
        print(f"{'':14}{'router':22}{'nodes':22}{'both':22}{'Redis us':10}a second: we / Redis")
        for name in names:
            if name in JOB_QUEUES and not JOB_QUEUES[name].is_installed():
                print(f"{name:14}not measured: {JOB_QUEUES[name].remedy}")
                continue
            count = JOBS_PER_TURN if name in JOB_QUEUES else EXCHANGES_PER_TURN
            turns = take_turns(partial(load_of, name), count, endpoints, rounds)
            rows[name] = figures = figures_of(turns[OURS], turns["redis"])
            print(_line(name, figures), flush=True)
            if also is not None:
                print(_line("  the other", figures_of(turns[OTHER_INSTALLATION], turns["redis"])))
    return rows


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench exchanges", description=__doc__.partition("\n")[0])
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"default: all of {', '.join(TITLES)}")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="at most this many (default: %(default)s)")
    parser.add_argument("--shards", type=int, default=SHARDS, help="default: %(default)s")
    parser.add_argument("--also", metavar="PROGRAM", help="the grapevine command of another installation")
    options = parser.parse_args(words)
    if unknown := [name for name in options.rows if name not in TITLES]:
        parser.error(f"no row {unknown[0]} (choose from {', '.join(TITLES)})")
    if min(options.rounds, options.shards) < 1:
        parser.error("--rounds and --shards must be at least 1")
    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            measure(
                options.rows or list(TITLES), Path(directory), options.rounds, options.also, options.shards
            )
    except (CommandRefused, LoadFailed, ServerFailed, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
