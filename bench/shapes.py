"""Processor time per request beside Redis and Valkey, in the topologies and with the mixes that people run.

A row is TOPOLOGY/MIX/LOAD, with /redis-benchmark at its end for that client instead of ours. A TOPOLOGY alone
means its SETs. A pattern such as 'shard/*/pipelined' chooses among the published rows.

The ratio is ours divided by the better peer's, with its 95% interval. A question mark follows it if a limit
ended the row before the interval was within 5%.
"""

import argparse
import json
import math
import random
import sys
import tempfile
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Final

from bench.harness.client import CommandRefused
from bench.harness.deployments import SHAPES, SHARDS, Deployment, deployed
from bench.harness.load import Case, LoadFailed
from bench.harness.measure import commit, openssl_version
from bench.harness.mixes import MIXES, write_mix
from bench.harness.paired import OURS, PEERS, alternate, to_better_peer
from bench.harness.probe import Probe
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, installed_kind, newest_kinds
from bench.harness.turns import TakeTurn, Turn, access, probe_turns, redis_benchmark_turns
from bench.shape_rows import LOADS, PUBLISHED, Cost, Row, kept_costs, select
from chaos.launching import ServerFailed
from client.resp import encode_command
from deploy.local.access.certificates import make_certificates
from deploy.local.access.tls_files import ca_file

SECONDS: Final = 0.05
ROUNDS: Final = 200
MINUTES: Final = 9.0
WARM_TURNS: Final = 3
# The peers shrink the buffers of new clients within this time. Under a limit that is set earlier, they gain
# room for thousands of keys and evict nothing.
SHRINK_S: Final = 2.0
MAKE_ROOM_S: Final = 1.0  # under a new limit, the peers first evict many keys to hold their replies
SETUP_S: Final = 3.0  # about what a row takes besides its rounds
SHARES_MAX: Final = 1.15  # a row may take more than its share of the time left, because others end early
FAILED: Final = "failed: "
FAILURES: Final = (CommandRefused, LoadFailed, ServerFailed, OSError)


@dataclass(frozen=True, slots=True)
class Limits:
    """The length of the slowest server's turn, the most rounds of a row, and the time for all rows."""

    turn_s: float = SECONDS
    rounds: int = ROUNDS
    total_s: float = MINUTES * 60


class TurnFailed(LoadFailed):
    """One server could not do a row."""

    def __init__(self, server: str, error: Exception) -> None:
        super().__init__(f"{server}: {error}")
        self.server = server


@contextmanager
def _blaming(server: str) -> Iterator[None]:
    try:
        yield
    except FAILURES as error:
        raise TurnFailed(server, error) from error


def _take(server: str, take: TakeTurn, requests: int) -> Turn:
    with _blaming(server):
        return take(requests)


def _key_count(row: Row) -> int:
    return MIXES[row.mix].held * (MIXES[row.mix].spread if SHAPES[row.shape].evicting else 1)


class Bench:
    """Measures rows. It keeps the servers and their data for as long as the next row needs the same."""

    def __init__(self, kinds: Sequence[Kind], directory: Path, limits: Limits) -> None:
        make_certificates(directory, ())
        self._kinds, self._directory, self._limits = kinds, directory, limits
        self._probe, self._commit = Probe(directory), commit()
        self._fill, self._load = directory / "fill.mix", directory / "load.mix"
        self._stack = ExitStack()
        self._servers: list[Deployment] = []
        self._shape = self._mix = ""
        self._absent: dict[str, str] = {}
        self._seeds = random.Random(0)

    def stop_servers(self) -> None:
        self._shape = ""
        self._stack.close()

    def measure(self, row: Row, limit_s: float) -> Cost:
        """One row, with about `limit_s` for its rounds. A failure is in the result's `absent`."""
        try:
            self._prepare(row)
            while True:
                try:
                    return self._compare(row, limit_s)
                except TurnFailed as error:
                    if error.server in (OURS, *PEERS):
                        raise
                    self._absent[error.server] = f"{FAILED}{error}"  # the ratio does not need this server
        except FAILURES as error:
            self.stop_servers()
            return Cost(
                row.name, self._commit, absent={kind.name: f"{FAILED}{error}" for kind in self._kinds}
            )

    def _prepare(self, row: Row) -> None:
        shape, mix = SHAPES[row.shape], MIXES[row.mix]
        if self._shape != row.shape:
            self.stop_servers()
            self._servers = self._stack.enter_context(deployed(self._kinds, shape, self._directory))
            self._shape, self._mix = row.shape, ""
        if self._mix == row.mix:
            return
        self._mix, self._absent = row.mix, {}
        write_mix(mix, _key_count(row), SHARDS[0] if shape.shard else None, self._fill, self._load)
        for server in self._servers:
            with _blaming(server.name):
                if mix.needs and not server.primary.knows(mix.needs[1]):
                    self._absent[server.name] = f"no {mix.needs[0]}"
                    continue
                if mix.script:
                    server.primary.ask([encode_command("SCRIPT", "LOAD", mix.script)])
                fill = partial(self._probe.run, server.port, fill=True, mix=str(self._fill), **access(server))
                server.refill(partial(fill, connections=4, pipeline=32))

    def _clients(
        self, row: Row, server: Deployment, seed: int, rate: int
    ) -> AbstractContextManager[TakeTurn]:
        mix, load = MIXES[row.mix], LOADS[row.load]
        if not row.client:
            return probe_turns(
                server, self._probe, mix=str(self._load), connections=load.connections,
                pipeline=load.pipeline, reconnect=mix.reconnects, seed=seed, rate=rate,
            )  # fmt: skip
        case = Case(
            " ".join(mix.words(mix.shares[0][1], random.Random(seed))), load.connections, load.pipeline,
            keys=_key_count(row), cacert=str(ca_file(self._directory)) if server.shape.tls else "",
            login=server.shape.login, reconnects=mix.reconnects,
        )  # fmt: skip
        return redis_benchmark_turns(server, case, self._limits.turn_s)

    def _connect(
        self, row: Row, servers: Sequence[Deployment], stack: ExitStack, rate: int = 0
    ) -> dict[str, TakeTurn]:
        seed = self._seeds.getrandbits(32)  # a repeated sequence would find the keys that it has just written
        clients = {}
        for server in servers:
            with _blaming(server.name):
                clients[server.name] = stack.enter_context(self._clients(row, server, seed, rate))
        return clients

    def _warm_up(self, row: Row, clients: Mapping[str, TakeTurn]) -> tuple[int, float]:
        """How many requests make a turn, and how many the slowest server answers in a second."""
        load = LOADS[row.load]
        requests = fewest = 2 * load.connections * load.pipeline
        for _ in range(WARM_TURNS):
            turns = [_take(name, take, requests) for name, take in clients.items()]
            capacity = min(turn.requests / turn.seconds for turn in turns)
            requests = fewest * math.ceil(capacity * self._limits.turn_s / fewest)
        return requests, capacity

    def _compare(self, row: Row, limit_s: float) -> Cost:
        servers = [server for server in self._servers if server.name not in self._absent]
        with ExitStack() as stack:
            clients = self._connect(row, servers, stack)
            requests, capacity = self._warm_up(row, clients)
            if share := LOADS[row.load].share:
                stack.close()
                clients = self._connect(row, servers, stack, math.ceil(share * capacity))
                requests, _ = self._warm_up(row, clients)
            turns = {name: partial(_take, name, take, requests) for name, take in clients.items()}
            if SHAPES[row.shape].evicting:
                alternate(turns, lambda turn: turn.cpu_us, self._limits.rounds, SHRINK_S)
                for server in servers:
                    with _blaming(server.name):
                        server.tighten()
                alternate(turns, lambda turn: turn.cpu_us, self._limits.rounds, MAKE_ROOM_S)
            before = [server.counters() for server in servers]
            found = alternate(turns, lambda turn: turn.cpu_us, self._limits.rounds, limit_s)
        cost = Cost(row.name, self._commit, absent=dict(self._absent))
        for server, counters in zip(servers, before, strict=True):
            with _blaming(server.name):
                _note(cost, server, found[server.name], server.counters() - counters)
        return cost


def _note(cost: Cost, server: Deployment, turns: Sequence[Turn], counted: Mapping[str, int]) -> None:
    for counter in ("total_error_replies", "sync_full"):
        if counted[counter]:
            raise LoadFailed(f"{counter} of INFO rose by {counted[counter]} under the load")
    name, requests = server.name, sum(turn.requests for turn in turns)
    cost.cpu_us[name] = [round(turn.cpu_us, 3) for turn in turns]
    cost.requests_per_s[name] = round(requests / sum(turn.seconds for turn in turns))
    if server.shape.evicting:
        cost.evictions[name] = round(counted["evicted_keys"] / requests, 5)
        if reads := counted["keyspace_hits"] + counted["keyspace_misses"]:
            cost.hit_ratio[name] = round(counted["keyspace_hits"] / reads, 3)
    if server.shape.tls:
        cost.openssl[name] = openssl_version(server.pids[0])


def measure(kinds: Sequence[Kind], directory: Path, rows: Sequence[Row], limits: Limits) -> Generator[Cost]:
    """Measures and prints row after row. One that fails does not end the others: see `failures`.

    Raises:
        ServerFailed: the probe does not compile.
    """
    end_s = time.monotonic() + limits.total_s
    least_s = limits.total_s / len(rows) / 3  # slow starts must not leave the last rows without rounds
    bench = Bench(kinds, directory, limits)
    print("us per request", *(f"{each.name} {each.version}" for each in kinds), "rounds", "ratio", sep=" | ")
    try:
        for done, row in enumerate(rows):
            share_s = (end_s - time.monotonic()) / (len(rows) - done + 1)
            cost = bench.measure(row, max((share_s - SETUP_S) * SHARES_MAX, least_s))
            print(line(cost, kinds), flush=True)
            yield cost
    finally:
        bench.stop_servers()


def failures(cost: Cost) -> list[str]:
    """What went wrong in a row. A server that lacks a feature has not failed."""
    return [f"{cost.name} {text}" for text in dict.fromkeys(cost.absent.values()) if text.startswith(FAILED)]


def line(cost: Cost, kinds: Sequence[Kind]) -> str:
    cells = {name: text.partition(":")[0] for name, text in cost.absent.items()}
    cells |= {name: f"{fmean(rounds):.2f}" for name, rounds in cost.cpu_us.items()}
    ends = str(len(cost.cpu_us.get(OURS, ()))), str(to_better_peer(cost.cpu_us) or "-")
    return " | ".join([cost.name, *(cells.get(kind.name, "-") for kind in kinds), *ends])


def save(path: Path, cost: Cost, kinds: Sequence[Kind]) -> None:
    """Adds a row to a result file, or replaces it there. The file's other rows stay."""
    kept = json.loads(path.read_text()) if path.exists() else {}
    cost = replace(cost, version=next(kind.version for kind in kinds if kind.ours))
    costs = {each.name: asdict(each) for each in (*kept_costs(kept), cost)}
    versions = kept.get("versions", {}) | {kind.name: kind.version for kind in kinds}
    write_figures(path, {"versions": versions, "costs": [*costs.values()]}, kinds)


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="grapevine bench shapes",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description=__doc__,
        epilog=f"topologies: {', '.join(SHAPES)}\nmixes: {', '.join(MIXES)}\nloads: {', '.join(LOADS)}",
    )
    add = parser.add_argument
    add("rows", nargs="*", metavar="ROW", help=f"default: the {len(PUBLISHED)} published rows")
    add("--list", action="store_true", help="only print the names of the rows")
    add("--loads", default="", metavar="LOAD,...", help="for a TOPOLOGY alone (default: all)")
    add("--seconds", type=float, default=SECONDS, help="of one turn (default: %(default)s)")
    add("--rounds", type=int, default=ROUNDS, help="the most of one row (default: %(default)s)")
    add("--minutes", type=float, default=MINUTES, help="the rows share this time (default: %(default)s)")
    add(
        "--also", metavar="PROGRAM", help="the grapevine command of another installation, as a further server"
    )
    add("--alone", action="store_true", help="without the peers, as for a profile")
    add("--out", type=Path, metavar="DIR", help="add each row to DIR/shapes.json as soon as it is measured")
    return parser


def main(words: Sequence[str] | None = None) -> int:
    """Returns the exit status: 1 if a row failed on any server."""
    parser = build_parser()
    options = parser.parse_args(words)
    if not all(0 < each < math.inf for each in (options.seconds, options.rounds, options.minutes)):
        parser.error("--seconds, --rounds and --minutes must be above 0")
    try:
        rows = select(options.rows, options.loads.split(",") if options.loads else ())
    except ValueError as error:
        parser.error(str(error))
    if options.list:
        print(*(row.name for row in rows), sep="\n")
        return 0
    status, limits = 0, Limits(options.seconds, options.rounds, options.minutes * 60)
    try:
        kinds = [kind for kind in newest_kinds() if kind.ours or not options.alone]
        kinds += [installed_kind(options.also)] if options.also else []
        with (
            tempfile.TemporaryDirectory() as place,
            closing(measure(kinds, Path(place), rows, limits)) as costs,
        ):
            for cost in costs:
                for text in failures(cost):
                    status = _failed(text)
                if options.out:
                    save(options.out / "shapes.json", cost, kinds)
    except FAILURES as error:
        return _failed(str(error))
    except KeyboardInterrupt:
        return 130
    return status


def _failed(text: str) -> int:
    print(f"grapevine bench shapes: {text}", file=sys.stderr)
    return 1


if __name__ == "__main__":
    raise SystemExit(main())
