"""The forecast of an engine, against real engines of other sizes and a client that knows why it misses."""

import random
from collections import Counter
from functools import cache

import pytest

from bench.harness.traces import exact_lru_ratio, zipf_trace
from node.config.parameters import EVICTION_POLICIES
from node.engine.data.active_expiry import expire_keys
from node.engine.forecast.forecast import set_forecast
from node.engine.forecast.window import PERIOD_MS, PERIODS
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.requests.engine import Engine
from node.memcached.listener import make_memcached
from node.monitoring.hit_ratio import CURVE, REASONS, combine, namespace_fields, node_fields
from tests.support.collections_oracle import Rolled, families, script
from tests.support.engines import Clocked, answers
from tests.support.namespace_engine import all_keys, shared, write
from tests.support.oracle import COLD

MB = 1 << 20
VALUE = b"v" * 300


@cache
def trace():
    return zipf_trace(60_000, seed=1)


def started(policy="allkeys-lru", maxmemory=MB, limits=()):
    engine = Engine(cluster=True, hash_key=b"k" * 16, clock_ms=1)
    engine.evictor.set_policy(policy)
    engine.evictor.set_limit(maxmemory)
    set_namespaces(engine, limits)
    set_forecast(engine, True)
    return engine


def fields(engine):
    return node_fields(engine.keyspace.forecast.report())


def figures(engine, *names):
    return [float(fields(engine)[name]) for name in names]


def settle(engine):
    while engine.keyspace.forecast.work_some():
        pass


def advance(engine, by_ms):
    engine.keyspace.set_clock_ms(engine.keyspace.now_ms + by_ms)


def store(engine, key, value=VALUE, expiry_ms=-1):
    """Writes as a client would, which a full node may refuse."""
    if engine.keyspace.namespaces is not None:
        engine.keyspace.namespaces.work_some()
    while engine.evictor.evict_some():
        pass
    if engine.evictor.evicts or not 0 < engine.evictor.limit_bytes < engine.keyspace.memory()["used_bytes"]:
        engine.keyspace.set(0, key, value, expiry_ms)


def fetch(engine, numbers, prefix=b"k"):
    for number in numbers:
        if engine.keyspace.get(0, key := b"%b%d" % (prefix, number)) is None:
            store(engine, key)


def play_mix(engine):
    """A read a millisecond, with sizes, TTLs and deletions. Returns the exact reasons of the misses."""
    keyspace, reasons, ends = engine.keyspace, Counter(), {}
    for now_ms, number in enumerate(trace().requests, 1):
        keyspace.set_clock_ms(now_ms)
        if keyspace.get(0, key := b"%c%d" % (b"abc"[number % 3], number)) is None:
            end_ms, reason = ends.get(key, (0, "misses_new"))
            reasons[reason if end_ms < now_ms else "misses_evicted"] += 1
            ends[key] = now_ms + (3_000, 10_000, 30_000, 10**6)[number % 4], "misses_expired"
            store(engine, key, b"v" * (50, 100, 200, 400, 900)[number % 5], ends[key][0])
        if now_ms % 50 == 0:
            keyspace.delete(0, key)
            ends[key] = 0, "misses_deleted"
            expire_keys(keyspace, 10**6)
    return reasons


@pytest.mark.long
@pytest.mark.parametrize("policy", EVICTION_POLICIES)
def test_each_policy_is_forecast(policy):
    half, same, twice = engines = [started(policy, size) for size in (MB // 2, MB, 2 * MB)]
    _, reasons, _ = map(play_mix, engines)
    real = [figures(each, "hit_ratio_actual")[0] for each in (half, same, twice)]
    assert real[1] - real[0] > 0.04
    assert figures(same, *CURVE[1:3]) == pytest.approx(real[:2], abs=0.02)
    if policy != "noeviction":  # a refused write is not seen
        assert figures(same, CURVE[3]) == pytest.approx(real[2:], abs=0.02)
        exact = [reasons[name] for name in REASONS]
        assert figures(same, *REASONS) == pytest.approx(exact, abs=0.03 * reasons.total())


def test_quotas_grow_with_the_size_and_protected_keys_stay():
    def played(size):
        limits = [Limits("a", 0, (b"a",), size // 10), Limits("kept", 0, (b"kept",), evicts=False)]
        engine = started("allkeys-s3fifo", size, limits)
        for number in range(1_500):
            store(engine, b"kept%d" % number)
        play_mix(engine)
        return {
            name: namespace_fields(fields(engine)[f"hitratio_{name}"]) for name in ("a", "kept", "default")
        }

    half, same, twice = map(played, (MB, 2 * MB, 4 * MB))
    for name in ("a", "default"):
        real = [float(each[name]["hit_ratio_actual"]) for each in (half, same, twice)]
        assert [float(same[name][at]) for at in CURVE[1:4]] == pytest.approx(real, abs=0.025)
    assert (same["kept"]["hit_ratio_status"], same["kept"]["never_read_ratio"]) == ("too_few_reads", "1.0000")


def test_without_maxmemory_the_sizes_are_fractions_of_the_data():
    engine = started(maxmemory=0)
    fetch(engine, range(8_000))
    engine.keyspace.reset_statistics()
    fetch(engine, random.Random(1).choices(range(8_000), k=30_000))
    assert figures(engine, *CURVE) == pytest.approx([0.25, 0.5, 1, 1, 1], abs=0.04)
    assert figures(engine, "hit_ratio_base_bytes") == [engine.keyspace.memory()["used_bytes"]]


def test_evicting_the_wrong_keys_shows_as_a_gap():
    engine = started(maxmemory=300_000)
    engine.evictor.set_samples(1)  # among so few keys, that evicts at random
    fetch(engine, trace().requests)
    actual, simulated = figures(engine, "hit_ratio_actual", "hit_ratio_at_100pct")
    assert simulated == pytest.approx(exact_lru_ratio(trace(), engine.keyspace.size(0)), abs=0.01)
    assert simulated - actual > 0.02


def is_sampled(key):
    engine = started()
    engine.keyspace.get(0, key)
    return fields(engine)["sampled_reads"] == "1"


@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("sampled", [True, False])
@pytest.mark.extended
def test_a_hot_key_skews_nothing(sampled, exists):
    hot = next(key for number in range(999) if is_sampled(key := b"hot%d" % number) == sampled)
    engine = started()
    if exists:
        store(engine, hot)
    for number in trace().requests:
        fetch(engine, [number])
        engine.keyspace.get(0, hot)
    counts = [engine.keyspace.size(0) * quarters // 4 for quarters in (1, 2, 4, 8, 16)]
    exact = [(exact_lru_ratio(trace(), count) + exists) / 2 for count in counts]
    assert figures(engine, *CURVE) == pytest.approx(exact, abs=0.015)
    new = trace().object_count + (0 if exists else len(trace().requests))
    assert figures(engine, "misses_new") == pytest.approx([new], rel=0.05)


@pytest.mark.parametrize(
    ("line", "by_ms", "reason"),
    [
        ("FLUSHALL", 0, "misses_deleted"),
        ("SWAPDB 0 1", 0, "misses_deleted"),
        ("INVALIDATE GONE tag", 0, "misses_deleted"),
        ("PING", 1_001, "misses_expired"),
        ("PING", 9_000, "misses_expired"),
        ("SELECT 1", 0, "misses_new"),
    ],
)
def test_each_way_to_lose_keys_has_its_reason(line, by_ms, reason):
    ours = shared()
    set_forecast(ours.engine, True)
    write(ours, b"k", range(5_000), b"PX 1000 TAGS 1 tag")
    answers(ours, line)
    ours.advance(by_ms)
    expire_keys(ours.engine.keyspace, 2_000)
    ours.feed(b"".join(b"GET k%d\r\n" % number for number in range(5_000)))
    assert figures(ours.engine, reason, *CURVE) == [5_000, 0, 0, 0, 0, 0]


@pytest.mark.parametrize("limits", [[], [Limits("k", 0, (b"k",))], [Limits("k", 0, (b"k",), MB // 2)]])
def test_the_window_counts_refused_writes(limits):
    ours = shared(*limits, policy="noeviction", maxmemory=MB)
    set_forecast(ours.engine, True)
    write(ours, b"k", range(1_999), len_bytes=1_000)
    make_memcached(ours.engine)(ours.engine).feed(b"set k 0 0 1000\r\n%b\r\n" % bytes(1_000))
    assert figures(ours.engine, "hit_ratio_refused_writes")[0] == 2_000 - ours.engine.keyspace.size(0) > 0
    ours.engine.evictor.set_limit(4 * MB)
    assert figures(ours.engine, "hit_ratio_refused_writes") == [0]


def test_with_tiering_the_sizes_include_the_disk():
    ours = shared(maxmemory=100 * MB, settings=COLD)
    set_forecast(ours.engine, True)
    write(ours, b"k", range(1_000), len_bytes=1_000)
    assert ours.engine.keyspace.memory()["used_bytes"] < MB / 2
    assert figures(ours.engine, "hit_ratio_base_bytes", "never_read_bytes") == pytest.approx(
        [MB, MB], rel=0.2
    )


def test_unread_memory_and_the_age_of_evicted_keys():
    engine = started()
    for number in range(20_000):
        advance(engine, 10)
        store(engine, key := b"k%d" % number)
        if number % 4 == 0:
            engine.keyspace.get(0, key)
    found = figures(engine, "never_read_ratio", "never_read_bytes", "eviction_age_seconds")
    assert found == pytest.approx([0.75, 0.75 * MB, engine.keyspace.size(0) / 100], rel=0.08)


@pytest.mark.parametrize("is_walked", [True, False])
def test_a_promoted_replica_starts_afresh_and_its_keys_are_no_misses(is_walked):
    engine = started(maxmemory=0)
    fetch(engine, range(8_000))
    engine.keyspace.replica_mode = True
    assert (fields(engine), engine.keyspace.forecast.held_bytes) == ({"hit_ratio_status": "off"}, 0)
    engine.keyspace.replica_mode = False
    if is_walked:
        settle(engine)
    fetch(engine, [number // 2 for number in range(16_000)])
    assert figures(engine, *CURVE, "misses_new") == pytest.approx([1, 1, 1, 1, 1, 0], abs=0.002)


def test_the_sample_follows_slots():
    engine = started(maxmemory=0)
    keyspace, slot = engine.keyspace, engine.keyspace.slot_of(b"a")
    fetch(engine, range(4_000), b"{b}")
    fetch(engine, [*range(4_000)] * 2, b"{a}")
    for source, target, unread in ((0, keyspace.shown_count, 1), (keyspace.shown_count, 0, 0.5)):
        keyspace.shift_slot(source, target, slot)
        settle(engine)
        assert figures(engine, "never_read_ratio") == pytest.approx([unread], abs=0.04)


@pytest.mark.parametrize(
    "change",
    [
        lambda engine: engine.evictor.set_policy("allkeys-lfu"),
        lambda engine: engine.evictor.set_limit(2 * MB),
        lambda engine: set_namespaces(engine, [Limits("k", 0, (b"k",))]),
        lambda engine: engine.keyspace.reset_statistics(),
    ],
    ids=["policy", "maxmemory", "namespaces", "resetstat"],
)
def test_a_change_empties_the_window(change):
    engine = started()
    fetch(engine, range(8_000))
    assert fields(engine)["hit_ratio_status"] == "ok"
    change(engine)
    assert (fields(engine)["hit_ratio_status"], fields(engine)["sampled_reads"]) == ("too_few_reads", "0")
    assert fields(engine).keys().isdisjoint(CURVE)


def test_old_reads_leave_the_window_when_there_are_enough_new_ones():
    engine = started(maxmemory=0)
    for count in (4_000, *[0] * 10, *[4_000] * (PERIODS - 1)):
        fetch(engine, range(count))
        assert figures(engine, "misses_new") == [4_000]
        advance(engine, PERIOD_MS)
        settle(engine)
    assert figures(engine, "misses_new", "hit_ratio_actual") == [0, 1]


@pytest.mark.parametrize("quota_bytes", [0, 90 * MB])
@pytest.mark.extended
def test_the_rate_follows_the_number_of_keys_within_the_budget(quota_bytes):
    engine = started(maxmemory=100 * MB, limits=[Limits("all", 0, (b"",), quota_bytes)])
    for number in range(450_000):
        advance(engine, 1)
        engine.keyspace.set(0, b"%d" % number, b"", 10**9)
        assert number % 1_000 or engine.keyspace.forecast.held_bytes <= MB
    engine.keyspace.clear(0)
    settle(engine)
    advance(engine, 3_600_000)
    settle(engine)
    fetch(engine, range(8_000))
    assert figures(engine, "sampled_reads") == pytest.approx([1_000], rel=0.1)


@pytest.mark.parametrize(("round_ms", "least", "most"), [(0, 50, 200), (1_000, 900, 1_100)])
def test_only_a_busy_node_lowers_the_rate_for_the_cost(round_ms, least, most):
    engine = started(maxmemory=0)
    for _ in range(90):  # each read misses in two simulations
        advance(engine, round_ms)
        engine.keyspace.reset_statistics()
        fetch(engine, range(8_000))
    assert least < int(fields(engine)["sampled_reads"]) < most


@pytest.mark.parametrize("count", [400, 600])
def test_a_sample_that_a_burst_has_made_too_small_is_replaced(count):
    engine = started(maxmemory=0)
    fetch(engine, [*range(count)] * 1_200)
    assert fields(engine)["hit_ratio_status"] == "too_few_reads"
    advance(engine, 601_000)
    settle(engine)
    fetch(engine, [*range(count)] * 20)
    assert fields(engine)["hit_ratio_status"] == "ok"


def test_an_endless_scan_keeps_a_useful_sample():
    engine = started()
    fetch(engine, range(200_000))
    engine.keyspace.reset_statistics()
    fetch(engine, [*range(5_000)] * 10, b"loop")
    assert figures(engine, CURVE[1], CURVE[4]) == pytest.approx([0, 0.9], abs=0.03)
    assert engine.keyspace.forecast.held_bytes <= MB


def test_shards_count_by_their_reads():
    busy, quiet, idle = engines = [started(limits=[Limits("k", 0, (b"k",))]) for _ in range(3)]
    fetch(busy, trace().requests)
    fetch(quiet, range(20_000))
    combined = combine(map(fields, engines))
    wanted = [0.75 * each for each in figures(busy, *CURVE)]
    for found in (combined, namespace_fields(combined["hitratio_k"])):
        assert [float(found[name]) for name in CURVE] == pytest.approx(wanted, abs=0.001)
        assert int(found["hit_ratio_base_bytes"]) == 3 * MB
    assert combine([fields(busy)]) == fields(busy)
    assert combine([fields(idle)]) == fields(idle)
    assert combine([fields(busy), {"grapevine_version": "0.6.0"}]) == combine([]) == node_fields(None)


@pytest.mark.parametrize("policy", ["allkeys-s3fifo", "allkeys-lfu", "volatile-random"])
def test_the_same_keys_are_evicted_with_and_without_it(policy):
    on, off = started(policy), started(policy)
    set_forecast(off, False)
    assert play_mix(on) == play_mix(off)
    assert all_keys(on.keyspace) == all_keys(off.keyspace)


@pytest.mark.parametrize("family", families().values(), ids=families())
def test_replies_are_the_same_with_and_without_it(family):
    for seed in range(4):  # each hash key samples other keys
        on, off = nodes = [Clocked(hash_key=b"%16d" % seed) for _ in range(2)]
        set_forecast(on.engine, True)
        for step in script(family, Rolled(seed), 60, 60).steps:
            one, other = (each.advance(step) if isinstance(step, int) else each.call(*step) for each in nodes)
            assert one == other, step
        assert on.call(b"DEBUG", b"DIGEST") == off.call(b"DEBUG", b"DIGEST")
