"""What value-compression gains and costs, on three full shards with replicas: `grapevine bench compression`.

    keys      the keys held with each source and with random values, and the CPU time of writing them
    mix       CPU time of the session mix on a full shard, beside Redis and Valkey
    traces    misses and CPU time of a cache-aside client without a pipeline, beside Redis and Valkey
    pauses    the longest write, read and background step of one node, while one source replaces another
    drift     one node's resident memory meanwhile

`grapevine bench instructions` counts the cost of a node that does not compress.
"""

import argparse
import gc
import math
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import cycle
from pathlib import Path
from statistics import fmean
from typing import Final, NamedTuple

import trio

from bench.compression_mix import own_sessions, session_mix
from bench.eviction import DEFAULT_POLICY, PEER_POLICIES, TRACE_HELP, our_cache, peer_cache, traces_of
from bench.harness.cache_aside import CacheAside, fresh_keys
from bench.harness.client import Client, CommandRefused
from bench.harness.load import LoadFailed
from bench.harness.measure import peak_resident_bytes, reset_peak_resident, resident_bytes, resting_cpu_ns
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, newest_kinds
from bench.harness.traces import BadTrace, Trace
from bench.harness.values import SOURCE_HELP, Value, read_values, string
from chaos.launching import ServerFailed
from client.inspection.cluster_view import ClusterView
from client.inspection.discovery import members_at
from client.resp import encode_command
from client.topology import Address
from deploy.advice.compression import compression_advice
from deploy.advice.hit_ratio import hit_ratio_advice
from node.config.config import Config
from node.engine.requests.session import Session
from node.server import Node

REQUESTS: Final = 100_000
MEGABYTES: Final = 30  # of all primaries
BATCH: Final = 200
BATCH_BYTES_MAX: Final = 1 << 19
FLOOD_TURNS: Final = 30
TURN_REQUESTS: Final = 2_000
TRACE_PARTS: Final = 10  # the cache holds this part of a trace's objects, without compression
ENTRY_OVERHEAD_BYTES: Final = 100
TURNOVERS: Final = 6  # the plain size of the writes, in limits: more than any node holds
DRIFT_TURNOVERS: Final = 3
DRIFT_ROOMS: Final = 4  # its node is larger than the cluster, so that fixed buffers hardly count
RANDOM: Final = "random"
READS: Final = {b"SET": "GET", b"HSET": "HGETALL", b"JSON.SET": "JSON.GET"}

Figures = dict[str, float]
Rows = Iterator[tuple[str, Figures]]


class Plan(NamedTuple):
    """What the parts measure. `kinds` has ours first, and `room_bytes` is that of the loaded primaries."""

    sources: dict[str, list[Value]]
    traces: Sequence[Trace]
    kinds: Sequence[Kind]
    room_bytes: int


class Entrant(NamedTuple):
    """A cluster, and how it is set up for a trace. `compression` is None for a peer."""

    title: str
    cache: CacheAside
    policy: str
    compression: str | None


def _noise() -> list[bytes]:
    chance = random.Random(1)
    return [chance.randbytes(1_000) for _ in range(20_000)]


def _mean_bytes(values: Sequence[Value]) -> float:
    return fmean(each.size_bytes for each in values)


def _pids(nodes: Sequence[Client]) -> list[int]:
    return [int(each.info("server")["process_id"]) for each in nodes]


def _begin(cache: CacheAside, policy: str, room_bytes: int, compression: str | None) -> None:
    """Empties the cache. `compression` is None for a peer."""
    cache.empty(policy, room_bytes, b"v" * 1_000)
    if compression is not None:
        cache.configure("value-compression", compression)
    cache.ask_primaries("CONFIG", "RESETSTAT")


def _with_keys(values: Sequence[Value], total_bytes: int) -> list[tuple[bytes, Value]]:
    """The values in turn, each with a new key."""
    keys = fresh_keys(math.ceil(total_bytes / _mean_bytes(values)))
    return [(value.padded(key), value) for key, value in zip(keys, cycle(values))]


def _flood(cache: CacheAside, pairs: Sequence[tuple[bytes, Value]]) -> None:
    batch = min(BATCH, math.ceil(BATCH_BYTES_MAX / _mean_bytes([value for _, value in pairs])))
    for start in range(0, len(pairs), batch):
        batches: dict[Client, list[bytes]] = {}
        for key, value in pairs[start : start + batch]:
            batches.setdefault(cache.primary_of(key), []).extend(value.writes(key))
        for client, commands in batches.items():
            client.ask(commands)


def _advice(cache: CacheAside) -> Figures:
    """What `grapevine advise` foresees."""
    members = trio.run(members_at, Address("127.0.0.1", next(iter(cache.nodes))))
    found = trio.run(compression_advice, ClusterView.of(members).shards(), hit_ratio_advice(members).total)
    foreseen = {} if found is None else {"advised factor": found.factor, "advised hits": found.hit_ratio}
    return {name: value for name, value in foreseen.items() if value is not None}


def keys_held(off: CacheAside, on: CacheAside, values: Sequence[Value], room_bytes: int) -> Figures:
    """The keys and the primaries' CPU time with compression, each divided by that without."""
    _begin(off, DEFAULT_POLICY, room_bytes, "no")
    _begin(on, DEFAULT_POLICY, room_bytes, "yes")
    pairs = _with_keys(values, TURNOVERS * room_bytes)
    pids, spent_ns = {cache: _pids(cache.primaries) for cache in (off, on)}, {off: 0, on: 0}
    turn = math.ceil(len(pairs) / FLOOD_TURNS)
    for start in range(0, len(pairs), turn):
        for cache in (off, on):
            began_ns = resting_cpu_ns(pids[cache])
            _flood(cache, pairs[start : start + turn])
            spent_ns[cache] += resting_cpu_ns(pids[cache]) - began_ns
    return {
        "record bytes": _mean_bytes(values),
        "keys": on.key_count() / off.key_count(),
        **_advice(off),
        "pipelined CPU": spent_ns[on] / spent_ns[off],
    }


def _hits(cache: CacheAside, pairs: Iterable[tuple[bytes, bytes]]) -> int:
    hit_count = 0
    for key, record in pairs:
        client = cache.primary_of(key)
        [value] = client.ask([encode_command("GET", key)])
        if value is None:
            client.ask([encode_command("SET", key, record)])
        elif value != record:
            raise ServerFailed(f"{key!r} has come back with another value")
        hit_count += value is not None
    return hit_count


def replay(entrants: Sequence[Entrant], trace: Trace, records: Sequence[bytes]) -> dict[str, Figures]:
    """For each entrant, the hit ratio and the CPU time of all its nodes for a request, in us.

    The entrants take short turns, so that changes of the machine's speed meet all of them.

    Raises:
        ServerFailed: a read returns another value than was written.
    """
    room_bytes = int(trace.object_count / TRACE_PARTS * (fmean(map(len, records)) + ENTRY_OVERHEAD_BYTES))
    for each in entrants:
        _begin(each.cache, each.policy, room_bytes, each.compression)
    keys, request_count = fresh_keys(trace.object_count), len(trace.requests)
    pids = {each.title: _pids(list(each.cache.nodes.values())) for each in entrants}
    found = {each.title: {"hits": 0.0, "us": 0.0} for each in entrants}
    for start in range(0, request_count, TURN_REQUESTS):
        numbers = trace.requests[start : start + TURN_REQUESTS]
        pairs = [(keys[number], records[number % len(records)]) for number in numbers]
        for each in entrants:
            began_ns = resting_cpu_ns(pids[each.title])
            found[each.title]["hits"] += _hits(each.cache, pairs) / request_count
            found[each.title]["us"] += (resting_cpu_ns(pids[each.title]) - began_ns) / 1000 / request_count
    for each in entrants:
        found[each.title] |= _advice(each.cache) if each.compression == "no" else {}
    return found


def drift(directory: Path, sources: Sequence[Sequence[Value]], limit_bytes: int, compression: str) -> Figures:
    """The peak of a stand-alone node's resident memory beyond the empty process, in limits."""
    with our_cache(directory, 0) as cache:
        _begin(cache, DEFAULT_POLICY, limit_bytes, compression)
        (pid,) = _pids(cache.primaries)
        empty_bytes = resident_bytes(pid)
        reset_peak_resident(pid)
        for values in sources:
            _flood(cache, _with_keys(values, DRIFT_TURNOVERS * limit_bytes))
        return {"resident": (peak_resident_bytes(pid) - empty_bytes) / limit_bytes}


def pauses(plan: Plan) -> Rows:
    """For each source, the longest write, read and background step of an engine in this process, in ms.

    They are processor times, so other work on the machine does not count.
    """
    limit_bytes, chance = plan.room_bytes // 3, random.Random(1)
    engine = Node(Config.load(None, [f"maxmemory={limit_bytes}", "value-compression=yes"])).engine
    session, compressor = Session(engine), engine.keyspace.compressor
    assert compressor is not None

    def timed(name: str, work: Callable[[], object]) -> object:
        began_s = time.thread_time()
        outcome = work()
        longest[name] = max(longest.get(name, 0), 1000 * (time.thread_time() - began_s))
        return outcome

    for name, values in plan.sources.items():
        longest: Figures = {}
        pairs = _with_keys(values, TURNOVERS * limit_bytes)
        gc.freeze()  # or a collection would walk through the values
        for at, (key, value) in enumerate(pairs):
            for command in value.writes(key):
                timed("write ms", partial(session.feed, command))
                # Without a socket, the next command would take all steps at once.
                while timed("step ms", engine.evictor.evict_some):
                    pass
            old_key, old = pairs[chance.randint(0, at)]
            timed("read ms", partial(session.feed, encode_command(READS.get(old.words[0], "DUMP"), old_key)))
            engine.set_clock_ms(time.time_ns() // 1_000_000)
            timed("step ms", compressor.work_some)
        gc.unfreeze()
        yield f"pauses: {name}", longest


def _ours(directory: Path, stack: ExitStack) -> list[Entrant]:
    return [
        Entrant(title, stack.enter_context(our_cache(directory / title, 3, 1)), DEFAULT_POLICY, setting)
        for title, setting in (("off", "no"), ("on", "yes"))
    ]


def _key_rows(directory: Path, plan: Plan) -> Rows:
    with ExitStack() as stack:
        off, on = _ours(directory, stack)
        for name, values in {**plan.sources, RANDOM: list(map(string, _noise()))}.items():
            yield f"keys: {name}", keys_held(off.cache, on.cache, values, plan.room_bytes)


def _mix_rows(directory: Path, plan: Plan) -> Rows:
    """With the mix's own hashes, and with the first source of hashes."""
    given = [(name, values) for name, values in plan.sources.items() if values[0].words[0] == b"HSET"]
    sources = dict([("ten fields", own_sessions()), *given[:1]])
    for title, figures in session_mix(directory, plan.kinds, sources, plan.room_bytes):
        yield f"mix: {title}", figures


def _trace_rows(directory: Path, plan: Plan) -> Rows:
    """With the first source as strings, and the first trace with random values too."""
    records = [b"".join(each.words[1:]) for each in next(iter(plan.sources.values()))]

    def compare(name: str, entrants: Sequence[Entrant], trace: Trace, values: Sequence[bytes]) -> Rows:
        for title, figures in replay(entrants, trace, values).items():
            yield f"{name}: {title}", figures

    with ExitStack() as stack:
        ours, peers = _ours(directory, stack), plan.kinds[1:]
        theirs = {kind.name: stack.enter_context(peer_cache(kind, directory / kind.name)) for kind in peers}
        for trace in plan.traces:
            for policy, beside in zip(PEER_POLICIES, (ours, []), strict=True):
                others = [Entrant(f"{name} {policy}", cache, policy, None) for name, cache in theirs.items()]
                yield from compare(trace.name, [*beside, *others], trace, records)
        yield from compare(f"{plan.traces[0].name}, {RANDOM}", ours, plan.traces[0], _noise())


def _drift_rows(directory: Path, plan: Plan) -> Rows:
    sources, limit_bytes = list(plan.sources.values()), DRIFT_ROOMS * plan.room_bytes
    for compression in ("no", "yes"):
        yield f"drift: {compression}", drift(directory / compression, sources, limit_bytes, compression)


PARTS: Final[dict[str, Callable[[Path, Plan], Rows]]] = {
    "keys": _key_rows,
    "mix": _mix_rows,
    "traces": _trace_rows,
    "pauses": lambda _directory, plan: pauses(plan),
    "drift": _drift_rows,
}


def measure(plan: Plan, parts: Iterable[str]) -> dict[str, object]:
    """Prints and returns the figures of some of PARTS.

    Raises:
        ServerFailed, CommandRefused, LoadFailed: a server did not do its work.
    """
    rows: dict[str, object] = {}
    for part in parts:
        with tempfile.TemporaryDirectory(prefix="grapevine-compression-") as directory:
            for title, figures in PARTS[part](Path(directory), plan):
                cells = ", ".join(f"{name} {value:.3f}" for name, value in figures.items())
                print(title.ljust(44), cells, flush=True)
                rows[title] = figures
    return rows


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench compression", description=__doc__.partition("\n")[0]
    )
    add = parser.add_argument
    add("sources", nargs="+", metavar="SOURCE", help=SOURCE_HELP)
    add("--part", action="append", choices=PARTS, help="what to measure; may be repeated (default: all)")
    add("--trace", action="append", default=[], help=f"{TRACE_HELP}; may be repeated (default: Zipf)")
    add("--requests", type=int, default=REQUESTS, help=f"the most of each trace; default {REQUESTS:,}")
    add("--megabytes", type=int, default=MEGABYTES, help=f"of the loaded primaries; default {MEGABYTES}")
    add("--json", type=Path, help="where to write the results")
    options = parser.parse_args(words)
    if options.requests < 1 or options.megabytes < 1:
        parser.error("--requests and --megabytes must be at least 1")
    kinds = newest_kinds()
    try:
        sources, traces = dict(map(read_values, options.sources)), traces_of(options.trace, options.requests)
        figures = measure(Plan(sources, traces, kinds, options.megabytes << 20), options.part or PARTS)
    except (BadTrace, ServerFailed, CommandRefused, LoadFailed) as failure:
        print(f"grapevine bench compression: {failure}", file=sys.stderr)
        return 1
    if options.json is not None:
        write_figures(options.json, figures, kinds)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
