"""The time without a poll and the tail of a steady client's GETs: a node and a shard's primary beside Redis.

Each server has a replica. They take turns, in which one connection sends RATE_PER_S GETs a second.
docs/internals/benchmarking.md explains the columns.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import astuple, dataclass
from pathlib import Path
from statistics import median
from typing import Final

from bench.exchanges import newest_redis
from bench.harness.client import Client, CommandRefused
from bench.harness.deployments import SHAPES, SHARDS, Deployment, Shape, deployed
from bench.harness.load import LoadFailed
from bench.harness.measure import cpu_ns
from bench.harness.mixes import NUMBER, write_requests
from bench.harness.probe import Probe
from bench.harness.servers import grapevine_kind, installed_kind
from bench.harness.stretches import Recorder
from bench.neighbours import EXPORTER
from chaos.launching import ServerFailed
from client.resp import encode_command
from foundation.slots import slot_of

RATE_PER_S: Final = 2_000
KEYS: Final = 500_000
VALUE_BYTES: Final = 200
ROUNDS: Final = 5
TURN_S: Final = 2
WARM_S: Final = 0.5  # an idle node beats less often, and notices the load only at its next beat
SAVE_POLL_S: Final = 0.1
SAVE_S_MAX: Final = 90.0
REDIS: Final = "Redis"
PRIMARY: Final = Shape("a shard's primary", replica=True, shard=True)
HEAD: Final = (
    f"{'beside':10}{'server':18}{'no poll, ms/s':>14}{'CPU, ms/s':>11}{'wait p99.9, us':>16}"
    f"{'p99, us':>9}{'/ Redis':>9}{'p99.9, us':>11}"
)


@dataclass(frozen=True, slots=True)
class Tail:
    """The figures of one turn, or the median of each.

    Attributes:
        unpolled_ms: in each second, the thread's processor time in long stretches between two polls.
        cpu_ms: in each second, that of the whole process, with the requests.
        wait_us: the p99.9 of a request's wait for a poll, computed from all stretches.
        p99_us, p999_us: the latency that the client has seen.
    """

    unpolled_ms: float
    cpu_ms: float
    wait_us: float
    p99_us: float
    p999_us: float


def _rest(_client: Client) -> None:
    time.sleep(TURN_S)


def _export(client: Client) -> None:
    """Asks what redis_exporter does, once a second."""
    for _ in range(TURN_S):
        for line in EXPORTER:
            client.ask([encode_command(*line.split())])
        time.sleep(1)


def _save(client: Client) -> None:
    client.ask([encode_command("BGSAVE")])
    deadline_s = time.monotonic() + SAVE_S_MAX
    while (info := client.info("persistence"))["rdb_bgsave_in_progress"] != "0":
        if time.monotonic() > deadline_s:
            raise ServerFailed(f"BGSAVE has not ended within {SAVE_S_MAX:.0f} s")
        time.sleep(SAVE_POLL_S)

    if info["rdb_last_bgsave_status"] != "ok":
        raise ServerFailed("BGSAVE has failed: is the temporary directory full?")


BESIDE: Final[dict[str, Callable[[Client], None]]] = {"nobody": _rest, "exporter": _export, "bgsave": _save}


class Load:
    """The keys and the GETs. All keys are in the first shard, so that every server gets the same."""

    def __init__(self, directory: Path, key_count: int) -> None:
        self._probe = Probe(directory)
        self.recorder = Recorder(directory)
        self._sets, self._gets = directory / "sets", directory / "gets"

        numbers = (at for at in range(sys.maxsize) if slot_of(b"key:%012d" % at) in SHARDS[0])
        held = [next(numbers) for _ in range(key_count)]
        write_requests(self._sets, [("SET", f"key:{NUMBER}", "v" * VALUE_BYTES)], held)
        write_requests(self._gets, [("GET", f"key:{NUMBER}")], held)

    def fill(self, server: Deployment) -> None:
        options = {"mix": str(self._sets), **_login(server)}
        server.refill(lambda: self._probe.run(server.port, fill=True, pipeline=64, connections=4, **options))

    def take_turn(self, server: Deployment, beside: Callable[[Client], None]) -> Tail:
        options = {"mix": str(self._gets), **_login(server)}
        with self._probe.start(server.port, rate=RATE_PER_S, connections=1, **options) as client:
            time.sleep(WARM_S)
            client.end_phase("warm")
            before, before_ns = self.recorder.read(server.port), cpu_ns(server.pids[0])

            beside(server.primary)

            used_ms = (cpu_ns(server.pids[0]) - before_ns) / 1e6
            stretches = self.recorder.read(server.port).since(before)
            phase = client.end_phase("turn")

        seconds, seen_us = phase.seconds, phase.gets.percentiles_us
        wait_us = stretches.wait_us(0.001, seconds)
        return Tail(stretches.long_ms / seconds, used_ms / seconds, wait_us, seen_us["99"], seen_us["99.9"])


def _login(server: Deployment) -> dict[str, str]:
    login = server.shape.login
    return {} if login is None else {"user": login[0], "password": login[1]}


def measure(
    names: Sequence[str], directory: Path, *, rounds: int, key_count: int, also: str | None = None
) -> dict[str, dict[str, Tail]]:
    """Measures and prints these rows of BESIDE. Returns each one's medians by server.

    Args:
        also: the `grapevine` command of another installation.
    Raises:
        CommandRefused, LoadFailed, OSError, ServerFailed: Redis is missing, or a server or a load has failed.
    """
    load = Load(directory, key_count)
    ours = {"": grapevine_kind()} | ({"other ": installed_kind(also)} if also else {})
    wanted = {REDIS: (newest_redis(), SHAPES["replica"])}
    for prefix, kind in ours.items():
        wanted |= {f"{prefix}node": (kind, SHAPES["replica"]), f"{prefix}primary": (kind, PRIMARY)}

    with ExitStack() as stack:
        servers = {}
        for title, (kind, shape) in wanted.items():
            (servers[title],) = stack.enter_context(
                deployed([load.recorder.recorded(kind)], shape, directory)
            )
            load.fill(servers[title])

        print(HEAD)
        return {name: _measure_row(name, load, servers, rounds) for name in names}


def _measure_row(name: str, load: Load, servers: dict[str, Deployment], rounds: int) -> dict[str, Tail]:
    titles = list(servers)
    turns: dict[str, list[Tail]] = {title: [] for title in titles}
    for _ in range(rounds):
        for title in titles:
            turns[title].append(load.take_turn(servers[title], BESIDE[name]))
        titles.append(titles.pop(0))

    row = {title: Tail(*map(median, zip(*map(astuple, each), strict=True))) for title, each in turns.items()}
    for title, tail in row.items():
        print(
            f"{name:10}{title:18}{tail.unpolled_ms:14.1f}{tail.cpu_ms:11.1f}{tail.wait_us:16.0f}"
            f"{tail.p99_us:9.0f}{tail.p99_us / row[REDIS].p99_us:9.2f}{tail.p999_us:11.0f}",
            flush=True,
        )
    return row


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench tails", description=__doc__.partition("\n")[0])
    parser.add_argument(
        "rows", nargs="*", choices=BESIDE, metavar="BESIDE", help=f"default: {', '.join(BESIDE)}"
    )
    parser.add_argument("--rounds", type=int, default=ROUNDS, help="default: %(default)s")
    parser.add_argument("--keys", type=int, default=KEYS, help="default: %(default)s")
    parser.add_argument("--also", metavar="PROGRAM", help="the grapevine command of another installation")
    options = parser.parse_args(words)
    if min(options.rounds, options.keys) < 1:
        parser.error("--rounds and --keys must be at least 1")

    try:
        with tempfile.TemporaryDirectory(prefix="grapevine-bench-") as directory:
            names = options.rows or list(BESIDE)
            measure(names, Path(directory), rounds=options.rounds, key_count=options.keys, also=options.also)
    except (CommandRefused, LoadFailed, ServerFailed, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
