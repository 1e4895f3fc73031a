"""The session mix of `grapevine bench shapes` on a full shard that compresses, beside Redis and Valkey.

Each server has the memory for the same plain hashes. The one that compresses holds more of them, so it also
answers more reads with a whole hash. Its replica has the same limit, and compresses too.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Final

from bench.harness.deployments import SHAPES, SHARDS, Deployment, deployed
from bench.harness.mixes import MIXES, NUMBER, drawn_numbers, key_numbers, write_requests
from bench.harness.paired import OURS, alternate, to_better_peer
from bench.harness.probe import Probe
from bench.harness.servers import OTHER_INSTALLATION, Kind, with_settings
from bench.harness.turns import access, probe_turns
from bench.harness.values import Value
from bench.shape_rows import LOADS

MIX: Final = MIXES["sessions"]
OFF: Final = OTHER_INSTALLATION
SPREAD: Final = 5  # times the keys that fit plain: more than compression holds
VARIANTS: Final = 5_000  # far more than a dictionary holds
READS_PER_WRITE: Final = MIX.shares[0][0] // MIX.shares[1][0]
TURN_REQUESTS: Final = {"pipelined": 8_000, "fifty": 2_000}  # by load
WARM_TURNS: Final = 10
ROUNDS_MAX: Final = 60
LIMIT_S: Final = 10.0


def own_sessions() -> list[Value]:
    """The hashes of the mix itself. They are mostly random hexadecimal digits."""
    chance = random.Random(1)
    made = (map(str.encode, MIX.create(chance)) for _ in range(VARIANTS))
    return [Value((name, *rest)) for name, _, *rest in made]


def _write_loads(directory: Path, hashes: Sequence[Value], room_bytes: int) -> None:
    """Writes the probe's files: `held` fills the memory, `all` writes every key, and `load` is the mix."""
    held = max(int(room_bytes / fmean(each.size_bytes for each in hashes)), 1)
    chance, key = random.Random(0), (MIX.prefix + NUMBER).encode()
    numbers = key_numbers(MIX, SPREAD * held, SHARDS[0])
    writes = [(each.words[0], key, *each.words[1:]) for each in hashes[:VARIANTS]]
    reads = [(b"HGETALL", key)] * (READS_PER_WRITE * len(writes))
    write_requests(directory / "held", writes, numbers[:held])
    write_requests(directory / "all", writes, numbers[::-1])  # the popular keys come last, and stay
    write_requests(directory / "load", [*writes, *reads], drawn_numbers(MIX, numbers, chance))


def _fill(server: Deployment, probe: Probe, directory: Path) -> None:
    run = partial(probe.run, server.port, fill=True, connections=4, pipeline=32, **access(server))
    server.refill(partial(run, mix=str(directory / "held")))
    if server.name == OURS:
        server.compress()
    run(mix=str(directory / "all"))


def _compare(servers: Sequence[Deployment], probe: Probe, directory: Path, load: str) -> dict[str, float]:
    connect = partial(
        probe_turns,
        mix=str(directory / "load"),
        connections=LOADS[load].connections,
        pipeline=LOADS[load].pipeline,
        seed=list(LOADS).index(load),
    )
    with ExitStack() as stack:
        turns = {
            each.name: partial(stack.enter_context(connect(each, probe)), TURN_REQUESTS[load])
            for each in servers
        }
        alternate(turns, lambda turn: turn.cpu_us, WARM_TURNS)
        before = [each.counters() for each in servers]
        taken = alternate(turns, lambda turn: turn.cpu_us, ROUNDS_MAX, LIMIT_S)
    costs = {name: [turn.cpu_us for turn in each] for name, each in taken.items()}
    found = {}
    if ratio := to_better_peer(costs):
        found = {"to the better peer": ratio.value, "at most": ratio.high or ratio.value}
    for server, counters in zip(servers, before, strict=True):
        title, counted = {OURS: "on", OFF: "off"}.get(server.name, server.name), server.counters() - counters
        found[f"{title} us"] = fmean(costs[server.name])
        found[f"{title} hits"] = counted["keyspace_hits"] / (
            counted["keyspace_hits"] + counted["keyspace_misses"]
        )
    return found


def session_mix(
    directory: Path, kinds: Sequence[Kind], sources: Mapping[str, Sequence[Value]], room_bytes: int
) -> Iterator[tuple[str, dict[str, float]]]:
    """For each source of hashes and each load, the processor time of a request and the hit ratio.

    Args:
        kinds: ours first.
    Raises:
        ServerFailed, CommandRefused, LoadFailed: a server did not do its work.
    """
    probe = Probe(directory)
    # The peers count the backlog against maxmemory as it fills.
    peers = [with_settings(each, {"repl-backlog-size": "1mb"}) for each in kinds[1:]]
    with deployed([kinds[0], replace(kinds[0], name=OFF), *peers], SHAPES["shard"], directory) as servers:
        for name, hashes in sources.items():
            _write_loads(directory, hashes, room_bytes)
            for server in servers:
                _fill(server, probe, directory)
            for load in TURN_REQUESTS:
                yield f"{name}, {load}", _compare(servers, probe, directory, load)
