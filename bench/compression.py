"""What value-compression gains and costs, on three full shards with replicas: `grapevine bench compression`.

    keys      the keys held with each file of records, and with random values, with and without compression
    traces    misses and CPU time of a cache-aside client without a pipeline, beside Redis and Valkey
    drift     one node's resident memory while one kind of records replaces another
    pauses    the longest SET and background step meanwhile, on one node

`grapevine bench instructions` counts the cost of a node that does not compress.
"""

import argparse
import gc
import random
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import count
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

import trio

from bench.eviction import DEFAULT_POLICY, PEER_POLICIES, TRACE_HELP, our_cache, peer_cache, traces_of
from bench.harness.cache_aside import CacheAside, fresh_keys
from bench.harness.client import Client, CommandRefused
from bench.harness.measure import peak_resident_bytes, reset_peak_resident, resident_bytes, resting_cpu_ns
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, newest_kinds
from bench.harness.traces import BadTrace, Trace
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
TURN_REQUESTS: Final = 2_000
TRACE_PARTS: Final = 10  # the cache holds this part of a trace's objects, without compression
ENTRY_OVERHEAD_BYTES: Final = 100
TURNOVERS: Final = 5  # the plain size of the writes, in limits: more than any node holds
DRIFT_TURNOVERS: Final = 3
DRIFT_ROOMS: Final = 4  # its node is larger than the cluster, so that fixed buffers hardly count
RANDOM: Final = "random"

Figures = dict[str, float]


class Entrant(NamedTuple):
    """A cluster, and how it is set up for a trace. `compression` is None for a peer."""

    title: str
    cache: CacheAside
    policy: str
    compression: str | None


def read_records(path: Path) -> list[bytes]:
    """Each line of the file, in a fixed random order. Raises BadTrace."""
    try:
        records = list(filter(None, path.read_bytes().splitlines()))
    except OSError as error:
        raise BadTrace(f"cannot read {path}: {error}") from None
    if not records:
        raise BadTrace(f"{path} has no records")
    random.Random(1).shuffle(records)
    return records


def _pids(nodes: Sequence[Client]) -> list[int]:
    return [int(each.info("server")["process_id"]) for each in nodes]


def _begin(cache: CacheAside, policy: str, room_bytes: int, compression: str | None) -> None:
    """Empties the cache. `compression` is None for a peer."""
    cache.empty(policy, room_bytes, b"v" * 1_000)
    if compression is not None:
        cache.configure("value-compression", compression)
    cache.ask_primaries("CONFIG", "RESETSTAT")


def _flood(cache: CacheAside, records: Sequence[bytes], total_bytes: int) -> int:
    """Writes the records in turn, to new keys. Returns the number of writes."""
    keys = fresh_keys(int(total_bytes / mean(map(len, records))))
    for start in range(0, len(keys), BATCH):
        batches: dict[Client, list[bytes]] = {}
        for at, key in enumerate(keys[start : start + BATCH], start):
            command = encode_command("SET", key, records[at % len(records)])
            batches.setdefault(cache.primary_of(key), []).append(command)
        for client, commands in batches.items():
            client.ask(commands)
    return len(keys)


def _advice(cache: CacheAside) -> Figures:
    """What `grapevine advise` foresees."""
    members = trio.run(members_at, Address("127.0.0.1", next(iter(cache.nodes))))
    found = trio.run(compression_advice, ClusterView.of(members).shards(), hit_ratio_advice(members).total)
    foreseen = {} if found is None else {"advised factor": found.factor, "advised hits": found.hit_ratio}
    return {name: value for name, value in foreseen.items() if value is not None}


def keys_held(cache: CacheAside, records: Sequence[bytes], room_bytes: int) -> Figures:
    """The keys and the primaries' CPU time with compression, each divided by that without."""
    found: Figures = {"record bytes": mean(map(len, records))}
    runs = []
    for compression in ("no", "yes"):
        _begin(cache, DEFAULT_POLICY, room_bytes, compression)
        pids = _pids(cache.primaries)
        began_ns = resting_cpu_ns(pids)
        _flood(cache, records, TURNOVERS * room_bytes)
        runs.append((cache.key_count(), resting_cpu_ns(pids) - began_ns))
        found |= _advice(cache) if compression == "no" else {}
    return found | {"keys": runs[1][0] / runs[0][0], "pipelined CPU": runs[1][1] / runs[0][1]}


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
    room_bytes = int(trace.object_count / TRACE_PARTS * (mean(map(len, records)) + ENTRY_OVERHEAD_BYTES))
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


def drift(directory: Path, sources: Sequence[Sequence[bytes]], limit_bytes: int, compression: str) -> Figures:
    """The peak of a stand-alone node's resident memory beyond the empty process, in limits."""
    with our_cache(directory, 0) as cache:
        _begin(cache, DEFAULT_POLICY, limit_bytes, compression)
        (pid,) = _pids(cache.primaries)
        empty_bytes = resident_bytes(pid)
        reset_peak_resident(pid)
        for records in sources:
            _flood(cache, records, DRIFT_TURNOVERS * limit_bytes)
        return {"resident": (peak_resident_bytes(pid) - empty_bytes) / limit_bytes}


def pauses(sources: Sequence[Sequence[bytes]], limit_bytes: int) -> Figures:
    """The longest SET and the longest background step of an engine in this process, in ms.

    They are processor times, so other work on the machine does not count.
    """
    engine = Node(Config.load(None, [f"maxmemory={limit_bytes}", "value-compression=yes"])).engine
    session, compressor = Session(engine), engine.keyspace.compressor
    assert compressor is not None
    longest = {"SET ms": 0.0, "step ms": 0.0}
    numbers = count()
    gc.freeze()  # or a collection would walk through the records

    def timed(name: str, work: Callable[[], object]) -> None:
        began_s = time.thread_time()
        work()
        longest[name] = max(longest[name], 1000 * (time.thread_time() - began_s))

    for records in sources:
        for at in range(int(TURNOVERS * limit_bytes / mean(map(len, records)))):
            key = b"key:%012d" % next(numbers)
            timed("SET ms", partial(session.feed, encode_command("SET", key, records[at % len(records)])))
            if at % BATCH == 0:
                engine.set_clock_ms(time.time_ns() // 1_000_000)
                timed("step ms", compressor.work_some)
    gc.unfreeze()
    return longest


def _say(title: str, figures: Figures) -> Figures:
    print(title.ljust(44), ", ".join(f"{name} {value:.3f}" for name, value in figures.items()), flush=True)
    return figures


def measure(
    directory: Path,
    sources: dict[str, list[bytes]],
    traces: Sequence[Trace],
    peers: Sequence[Kind],
    room_bytes: int,
) -> dict[str, object]:
    """Prints and returns all figures. The traces use the first source, and the first trace random values too.

    Raises:
        ServerFailed, CommandRefused: a server did not do its work.
    """
    chance, records = random.Random(1), next(iter(sources.values()))
    noise = [chance.randbytes(1_000) for _ in range(20_000)]
    rows: dict[str, object] = {}

    def note(title: str, figures: Figures) -> None:
        rows[title] = _say(title, figures)

    def compare(name: str, entrants: Sequence[Entrant], trace: Trace, values: Sequence[bytes]) -> None:
        for title, figures in replay(entrants, trace, values).items():
            note(f"{name}: {title}", figures)

    with ExitStack() as stack:
        ours = [
            Entrant(title, stack.enter_context(our_cache(directory / title, 3, 1)), DEFAULT_POLICY, setting)
            for title, setting in (("off", "no"), ("on", "yes"))
        ]
        theirs = {kind.name: stack.enter_context(peer_cache(kind, directory / kind.name)) for kind in peers}
        for trace in traces:
            for policy, beside in zip(PEER_POLICIES, (ours, []), strict=True):
                others = [Entrant(f"{name} {policy}", cache, policy, None) for name, cache in theirs.items()]
                compare(trace.name, [*beside, *others], trace, records)
        compare(f"{traces[0].name}, {RANDOM}", ours, traces[0], noise)
        for name, values in {**sources, RANDOM: noise}.items():
            note(f"keys: {name}", keys_held(ours[0].cache, values, room_bytes))
    note("pauses", pauses(list(sources.values()), room_bytes // 3))
    for compression in ("no", "yes"):
        found = drift(directory / compression, list(sources.values()), DRIFT_ROOMS * room_bytes, compression)
        note(f"drift: {compression}", found)
    return rows


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        prog="grapevine bench compression", description=__doc__.partition("\n")[0]
    )
    add = parser.add_argument
    add("records", nargs="+", type=Path, metavar="RECORDS", help="a file with a value on each line")
    add("--trace", action="append", default=[], help=f"{TRACE_HELP}; may be repeated (default: Zipf)")
    add("--requests", type=int, default=REQUESTS, help=f"the most of each trace; default {REQUESTS:,}")
    add("--megabytes", type=int, default=MEGABYTES, help=f"of the three primaries; default {MEGABYTES}")
    add("--json", type=Path, help="where to write the figures")
    options = parser.parse_args(words)
    if options.requests < 1 or options.megabytes < 1:
        parser.error("--requests and --megabytes must be at least 1")
    kinds = newest_kinds()
    try:
        sources = {path.name: read_records(path) for path in options.records}
        traces = traces_of(options.trace, options.requests)
        with tempfile.TemporaryDirectory(prefix="grapevine-compression-") as name:
            figures = measure(Path(name), sources, traces, kinds[1:], options.megabytes << 20)
    except (BadTrace, ServerFailed, CommandRefused) as failure:
        print(f"grapevine bench compression: {failure}", file=sys.stderr)
        return 1
    if options.json is not None:
        write_figures(options.json, figures, kinds)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
