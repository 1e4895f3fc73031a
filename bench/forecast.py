"""INFO hitratio against real runs at half and twice the memory: `grapevine bench forecast`.

A cache-aside client replays each trace three times on a cluster of three shards, and then a mix with sizes,
TTLs and deletions. The client knows the exact reason of each miss. The forecast is read at the proxy.
"""

import argparse
import random
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Final

from bench.eviction import DEFAULT_POLICY, PARTS, REQUESTS, SEED, TRACE_HELP, Case, traces_of
from bench.harness.cache_aside import BATCH, CacheAside, fresh_keys
from bench.harness.client import Client, CommandRefused
from bench.harness.cluster import grapevine_cluster
from bench.harness.load import LoadFailed
from bench.harness.result_files import write_figures
from bench.harness.servers import grapevine_kind
from bench.harness.traces import BadTrace, Trace, zipf_trace
from chaos.launching import ServerFailed
from client.resp import encode_command
from node.monitoring.hit_ratio import REASONS

SHARDS: Final = 3
PERCENTS: Final = (50, 200)
MIX_REQUESTS: Final = 100_000
MIX_READS_PER_S: Final = 5_000  # a fixed pace, so that a TTL spans as many reads in each run
MIX_SIZES_BYTES: Final = (50, 100, 200, 500, 1_000, 4_000)
MIX_TTLS_MS: Final = (500, 2_000, 8_000, 3_600_000)
MIX_DELETIONS: Final = 2  # in each batch

Outcomes = Counter[str]  # the reads by "hits" and the fields of REASONS


def _play_trace(cache: CacheAside, case: Case) -> Outcomes:
    new = case.trace.object_count
    hits = cache.replay(fresh_keys(new), case.trace.requests, case.value)
    return Counter(hits=hits.count(1), misses_new=new, misses_evicted=hits.count(0) - new)


def _play_mix(proxy: Client, trace: Trace) -> Outcomes:
    chance, keys = random.Random(SEED), fresh_keys(trace.object_count)
    kinds = {key: (chance.choice(MIX_SIZES_BYTES), chance.choice(MIX_TTLS_MS)) for key in keys}
    ends: dict[bytes, tuple[float, str]] = {}  # when and why a key is gone, however much memory there is
    outcomes: Outcomes = Counter()
    began_s = time.monotonic()
    for start in range(0, len(trace.requests), BATCH):
        time.sleep(max(0, began_s + start / MIX_READS_PER_S - time.monotonic()))
        batch = list(dict.fromkeys(keys[number] for number in trace.requests[start : start + BATCH]))
        replies = proxy.ask([encode_command("GET", key) for key in batch])
        missed = [key for key, reply in zip(batch, replies, strict=True) if reply is None]
        outcomes["hits"] += len(batch) - len(missed)
        now_s, writes = time.monotonic(), []
        for key in missed:
            end_s, reason = ends.get(key, (0, "misses_new"))
            outcomes[reason if end_s <= now_s else "misses_evicted"] += 1
            size_bytes, ttl_ms = kinds[key]
            writes.append(encode_command("SET", key, b"v" * size_bytes, "PX", ttl_ms))
            ends[key] = now_s + ttl_ms / 1000, "misses_expired"
        for key in chance.choices(batch, k=MIX_DELETIONS):
            writes.append(encode_command("DEL", key))
            ends[key] = now_s, "misses_deleted"
        proxy.ask(writes)
    return outcomes


def _compare(
    cache: CacheAside, proxy: Client, case: Case, policy: str, play: Callable[[], Outcomes]
) -> dict[str, float]:
    """Real and forecast hit ratios, and the largest error in the share of a reason."""
    row = {}
    for percent in (*PERCENTS, 100):
        cache.empty(policy, case.room_bytes * percent // 100, case.value)
        outcomes = play()
        row[f"real {percent}"] = outcomes["hits"] / outcomes.total()
    fields = proxy.info("hitratio")
    if fields["hit_ratio_status"] != "ok":
        raise BadTrace(f"{case.trace.name} is too short for a forecast")
    row |= {f"forecast {percent}": float(fields[f"hit_ratio_at_{percent}pct"]) for percent in PERCENTS}
    misses = outcomes.total() - outcomes["hits"]
    row["reasons"] = max(abs(int(fields[name]) - outcomes[name]) for name in REASONS) / misses
    return row


def measure(
    directory: Path, traces: Sequence[Trace], mix_requests: int, policy: str = DEFAULT_POLICY
) -> dict[str, dict[str, float]]:
    """Prints and returns the figures of each trace and of the mix. The cache holds a fifth of the objects.

    Raises:
        BadTrace, ServerFailed, LoadFailed, CommandRefused: a trace is too short, or a server has failed.
    """
    rows: dict[str, dict[str, float]] = {}
    with (
        grapevine_cluster(directory, ["router-mode=proxy"], shards=SHARDS, replicas=0) as (node_port, _),
        CacheAside(node_port) as cache,
        closing(Client(node_port + SHARDS)) as proxy,  # the port after those of the nodes
    ):
        cases = [Case(trace, PARTS[-1]) for trace in traces]
        plays = [(case.trace.name, case, partial(_play_trace, cache, case)) for case in cases]
        mix = zipf_trace(mix_requests, SEED)
        plays.append(("mix with TTLs and sizes", Case(mix, PARTS[-1]), partial(_play_mix, proxy, mix)))
        for name, case, play in plays:
            row = rows[name] = _compare(cache, proxy, case, policy, play)
            print(
                name.ljust(24),
                *(f"{title}: {ratio:5.1%}" for title, ratio in row.items()),
                sep="  ",
                flush=True,
            )
    errors = [
        100 * abs(row[f"forecast {at}"] - row[f"real {at}"]) for row in rows.values() for at in PERCENTS
    ]
    print(f"error of the forecasts, in points: mean {mean(errors):.1f}, worst {max(errors):.1f}")
    return rows


def main(words: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="grapevine bench forecast", description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("traces", nargs="*", metavar="TRACE", help=f"{TRACE_HELP} (default: a Zipf distribution)")
    add("--requests", type=int, default=REQUESTS, help=f"the most of each trace; default {REQUESTS:,}")
    add("--policy", default=DEFAULT_POLICY, help=f"default {DEFAULT_POLICY}")
    add("--json", type=Path, help="where to write the results")
    options = parser.parse_args(words)
    if options.requests < 1:
        parser.error("--requests must be at least 1")
    try:
        traces = traces_of(options.traces, options.requests)
        with tempfile.TemporaryDirectory(prefix="grapevine-forecast-") as name:
            rows = measure(Path(name), traces, min(options.requests, MIX_REQUESTS), options.policy)
    except (BadTrace, ServerFailed, LoadFailed, CommandRefused) as failure:
        print(f"grapevine bench forecast: {failure}", file=sys.stderr)
        return 1
    if options.json is not None:
        write_figures(options.json, {"policy": options.policy, "hit_ratios": rows}, [grapevine_kind()])
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
