"""Hit ratios of a full cluster on traces, beside Redis and Valkey clusters: `grapevine bench eviction`.

A cache-aside client replays each trace. Every cluster gets the same memory beyond what it uses when empty.

    policies    three shards with a replica each, at a fiftieth and a fifth of the trace's objects
    shapes      one node, 3 and 6 shards, and half of the keys in one slot; each also with tiering
    events      the turnovers after a failover of every shard, and after a scale from 3 to 4 shards
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from typing import Final

from bench.harness.cache_aside import SETTLE_S, CacheAside, fresh_keys
from bench.harness.client import CommandRefused
from bench.harness.cluster import grapevine_cluster
from bench.harness.load import LoadFailed
from bench.harness.result_files import write_figures
from bench.harness.servers import Kind, grapevine_kind, in_cluster, newest_kinds, running
from bench.harness.traces import BadTrace, Trace, exact_lru_ratio, read_trace, zipf_trace
from bench.slot_migration import redis_cli
from chaos.launching import ServerFailed, grapevine
from client.resp import encode_command

REQUESTS: Final = 500_000
SHAPE_REQUESTS: Final = 100_000  # of each trace, for the eight runs that compare shapes
SEED: Final = 7
PARTS: Final = (50, 5)  # the cache holds this part of the objects
DEFAULT_POLICY: Final = "allkeys-s3fifo"
PEER_POLICIES: Final = ("allkeys-lru", "allkeys-lfu")
ENTRIES_MIN: Final = 120  # so that each of six shards holds a sample
FEW_ENTRIES: Final = 3_000  # a smaller cache gets larger values, so that a server's buffers hardly count
ENTRY_OVERHEAD_BYTES: Final = 100
TURNOVERS: Final = 3
TIERING: Final = ("tiering-dir=tier", "tiering-max-bytes=2gb", "maxmemory=1gb")
TRACE_HELP: Final = "FILE[:text|int32|int64]: a key on each line, or big-endian numbers; it may be .xz or .gz"

Rows = dict[str, dict[str, float]]


@dataclass(frozen=True, slots=True)
class Case:
    """A trace, and a cache for one in `part` of its objects."""

    trace: Trace
    part: int

    @property
    def name(self) -> str:
        return f"{self.trace.name}, 1/{self.part}"

    @property
    def entry_count(self) -> int:
        return max(self.trace.object_count // self.part, ENTRIES_MIN)

    @property
    def value(self) -> bytes:
        return b"v" * (4_000 if self.entry_count < FEW_ENTRIES else 1_000)

    @property
    def room_bytes(self) -> int:
        return self.entry_count * (len(self.value) + ENTRY_OVERHEAD_BYTES)


def replay(cache: CacheAside, case: Case, policy: str = DEFAULT_POLICY, *, skewed: bool = False) -> bytearray:
    """Empties the cache and replays the whole trace. Returns 1 for each hit, and 0 for each miss."""
    cache.empty(policy, case.room_bytes, case.value)
    cache.ask_primaries("CONFIG", "RESETSTAT")
    keys = fresh_keys(case.trace.object_count, half_in_one_slot=skewed)
    return cache.replay(keys, case.trace.requests, case.value)


def _ratio(hits: bytearray) -> float:
    return hits.count(1) / len(hits)


@contextmanager
def our_cache(
    directory: Path, shards: int, replicas: int = 0, settings: Sequence[str] = ()
) -> Iterator[CacheAside]:
    """A cluster, or with 0 shards a stand-alone node."""
    with ExitStack() as stack:
        if shards:
            port, _ = stack.enter_context(
                grapevine_cluster(directory, settings, shards=shards, replicas=replicas)
            )
        else:
            plain, more = grapevine_kind(), [word for each in settings for word in ("--set", each)]
            kind = Kind(plain.name, plain.version, lambda port, home: [*plain.argv(port, home), *more])
            port = stack.enter_context(running(kind, directory)).port
        yield stack.enter_context(CacheAside(port))


@contextmanager
def peer_cache(kind: Kind, directory: Path) -> Iterator[CacheAside]:
    with ExitStack() as stack:
        ports = [stack.enter_context(running(in_cluster(kind), directory / str(at))).port for at in range(6)]
        redis_cli(
            "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-replicas", "1", "--cluster-yes"
        )
        cache = stack.enter_context(CacheAside(ports[0]))
        cache.configure("repl-backlog-size", "16kb")  # the peers count it against maxmemory as it fills
        yield cache


def compare_policies(
    directory: Path, cases: Sequence[Case], peers: Sequence[Kind], policies: Sequence[str]
) -> tuple[Rows, Rows]:
    """The hit ratios, and the keys held at the end, by case and column."""
    ratios: Rows = {case.name: {} for case in cases}
    held: Rows = {case.name: {} for case in cases}
    for kind in (grapevine_kind(), *peers):
        is_ours = kind not in peers
        started = our_cache(directory / "ours", 3, 1) if is_ours else peer_cache(kind, directory / kind.name)
        with started as cache:
            for policy in policies if is_ours else PEER_POLICIES:
                title = f"{kind.name} {policy.removeprefix('allkeys-')}"
                for case in cases:
                    ratios[case.name][title] = _ratio(replay(cache, case, policy))
                    held[case.name][title] = cache.key_count()
                _say(title, ratios)
    for case in cases:
        ratios[case.name]["exact lru"] = exact_lru_ratio(case.trace, int(max(held[case.name].values())))
    _say("exact lru", ratios)
    return ratios, held


def compare_shapes(directory: Path, cases: Sequence[Case], settings: Sequence[str] = ()) -> Rows:
    """The share of the reads that RAM answers, by case and shape. Without tiering, that is the hit ratio."""
    rows: Rows = {case.name: {} for case in cases}
    for title, shards in (("one node", 0), ("3 shards", 3), ("6 shards", 6), ("half in one slot", 1)):
        with our_cache(directory / str(shards), shards, settings=settings) as cache:
            for case in cases:
                hits = replay(cache, case, skewed=shards == 1)
                fetched = cache.total("tiering", "tiering_fetched_values") if settings else 0
                rows[case.name][title] = (hits.count(1) - fetched) / len(hits)
        _say(title, rows)
    return rows


def _fail_over(cache: CacheAside, _directory: Path) -> None:
    deadline_s = time.monotonic() + SETTLE_S
    for replica in cache.replicas:
        while replica.info("replication")["role"] != "master":
            reply = replica.lines([encode_command("CLUSTER", "FAILOVER")])[0]
            if time.monotonic() > deadline_s:
                raise ServerFailed(f"a replica does not take over: {reply.decode().strip()}")
            time.sleep(0.5)
    cache.discover()


def _scale_out(cache: CacheAside, directory: Path) -> None:
    """The four shards get the memory of the three, so that more memory hides no loss."""
    room_bytes = cache.total("memory", "maxmemory")
    grapevine(["scale", "--dir", str(directory), "--shards", "4"])
    cache.discover()
    cache.configure("maxmemory", room_bytes // 4)


EVENTS: Final[dict[str, Callable[[CacheAside, Path], None]]] = {
    "every shard fails over": _fail_over,
    "scale from 3 to 4 shards": _scale_out,
}


def compare_events(directory: Path, case: Case) -> Rows:
    """The hit ratio in each turnover after an event at a third of the trace, beside a run without one.

    A turnover lasts until that run has missed as many keys as the cache holds.
    """
    requests, first = case.trace.requests, len(case.trace.requests) // 3
    settings = [f"maxmemory-policy={DEFAULT_POLICY}"]  # for the new shard, which no CONFIG SET has reached
    with our_cache(directory, 3, 1, settings) as cache:
        runs = {"no event": replay(cache, case)[first:]}
        misses = [at for at, hit in enumerate(runs["no event"]) if not hit]
        ends = misses[:: cache.key_count()][: TURNOVERS + 1]
        for name, event in EVENTS.items():
            keys = fresh_keys(case.trace.object_count)
            cache.empty(DEFAULT_POLICY, case.room_bytes, case.value)
            cache.replay(keys, requests[:first], case.value)
            event(cache, directory)
            runs[name] = cache.replay(keys, requests[first : first + max(ends, default=0)], case.value)
    rows = {
        name: {f"turnover {at}": _ratio(hits[ends[at - 1] : ends[at]]) for at in range(1, len(ends))}
        for name, hits in runs.items()
    }
    for name, row in rows.items():
        print(name.ljust(26), *(f"{ratio:6.1%}" for ratio in row.values()), flush=True)
    return rows


def _say(title: str, rows: Rows) -> None:
    ratios = [row[title] for row in rows.values()]
    print(title.ljust(26), *(f"{ratio:6.1%}" for ratio in ratios), f" mean {mean(ratios):.1%}", flush=True)


def measure(
    directory: Path,
    traces: Sequence[Trace],
    peers: Sequence[Kind],
    policies: Sequence[str] = (DEFAULT_POLICY,),
) -> dict[str, object]:
    """Prints and returns all figures.

    Raises:
        ServerFailed, LoadFailed, CommandRefused: a server did not do its work.
    """
    cases = [Case(trace, part) for trace in traces for part in PARTS]
    large = [case for case in cases if case.part == PARTS[-1]]
    print("hit ratios of three shards with replicas:", "; ".join(case.name for case in cases))
    ratios, held = compare_policies(directory / "policies", cases, peers, policies)
    short = [Case(trace.cut(SHAPE_REQUESTS), PARTS[-1]) for trace in traces]
    print("hit ratios by topology:", "; ".join(case.name for case in short))
    shapes = compare_shapes(directory / "shapes", short)
    print("reads from RAM with tiering")
    tiered = compare_shapes(directory / "tiering", short, TIERING)
    disturbed = max(large, key=lambda case: case.trace.object_count)
    print(f"hit ratios in the turnovers after an event: {disturbed.name}")
    return {
        "traces": {
            each.name: {"requests": len(each.requests), "objects": each.object_count} for each in traces
        },
        "hit_ratios": ratios,
        "keys_held": held,
        "shape_requests": SHAPE_REQUESTS,
        "shapes": shapes,
        "tiering": tiered,
        "events": {"case": disturbed.name, "hit_ratios": compare_events(directory / "events", disturbed)},
    }


def traces_of(words: Sequence[str], request_count: int, seed: int = SEED) -> list[Trace]:
    """The traces that the words name, or without any a synthetic one. Raises BadTrace."""
    traces = [read_trace(word, request_count) for word in words] or [zipf_trace(request_count, seed)]
    if len({trace.name for trace in traces}) < len(traces):
        raise BadTrace("two traces have the same name")
    return traces


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench eviction", description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("traces", nargs="*", metavar="TRACE", help=f"{TRACE_HELP} (default: a Zipf distribution)")
    add("--requests", type=int, default=REQUESTS, help=f"the most of each trace; default {REQUESTS:,}")
    add("--seed", type=int, default=SEED, help="of the Zipf distribution")
    add(
        "--policy",
        action="append",
        help=f"one of ours to compare; may be repeated (default: {DEFAULT_POLICY})",
    )
    add("--json", type=Path, help="where to write the results")
    options = parser.parse_args(words)
    if options.requests < 1:
        parser.error("--requests must be at least 1")
    kinds = newest_kinds()
    try:
        traces = traces_of(options.traces, options.requests, options.seed)
        with tempfile.TemporaryDirectory(prefix="grapevine-eviction-") as name:
            figures = measure(Path(name), traces, kinds[1:], options.policy or (DEFAULT_POLICY,))
    except (BadTrace, ServerFailed, LoadFailed, CommandRefused) as failure:
        print(f"grapevine bench eviction: {failure}", file=sys.stderr)
        return 1
    if options.json is not None:
        write_figures(options.json, figures, kinds)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
