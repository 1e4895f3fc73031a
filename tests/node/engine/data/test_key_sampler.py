"""Samples are even over keys, whatever their slots and databases. So a shard hits as often as one node."""

from __future__ import annotations

from collections import Counter
from functools import cache
from itertools import count, islice

import pytest

from bench.harness.traces import zipf_trace
from foundation.slots import SLOT_COUNT, slot_of
from node.engine.data.active_expiry import expire_keys
from node.engine.data.audit import audit
from node.engine.data.evictor import POLICIES, Evictor
from node.engine.data.key_sampler import KeySampler
from node.engine.data.keyspace import Keyspace
from node.engine.data.survey import average_ttl_ms

NOW_MS = 1_000_000
LATER_MS = 2_000_000
HANDS = 16
VALUE = b"v" * 200


def new_keyspace() -> Keyspace:
    return Keyspace(cluster=True, hash_key=b"k" * 16, clock_ms=NOW_MS)


@cache
def owned(first: int, last: int, key_count: int, step: int = 1) -> list[bytes]:
    """Keys in every `step`th slot of this range."""
    names = (b"key:%d" % number for number in count())
    return list(islice((name for name in names if slot_of(name) in range(first, last + 1, step)), key_count))


def tagged(tag: bytes, key_count: int) -> list[bytes]:
    return [b"{%b}%d" % (tag, number) for number in range(key_count)]


# The parts of a keyspace, as (database, keys).
LAYOUTS = {
    "all slots": lambda: [(0, owned(0, SLOT_COUNT - 1, 5_000))],
    "the first third": lambda: [(0, owned(0, 5460, 5_000))],
    "a sixth in the middle": lambda: [(0, owned(8000, 10_730, 3_000))],
    "scattered slots": lambda: [(0, owned(3, SLOT_COUNT - 1, 2_000, step=7))],
    "half in one slot": lambda: [(0, owned(0, 5460, 5_000)), (0, tagged(b"b", 5_000))],
    "large slots at both ends": lambda: [(0, tagged(b"3560", 9_000)), (0, tagged(b"39296", 700))],
    "databases": lambda: [(0, owned(0, 5460, 300)), (3, tagged(b"b", 4_000)), (15, owned(0, 5460, 5_000))],
    "fewer keys than hands": lambda: [(1, [b"a", b"{a}b", b"c"]), (2, [b"a"])],
    "a few more": lambda: [(0, owned(0, 5460, 21))],
}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_lap_meets_each_key_once_and_each_sample_has_each_parts_share(layout: str) -> None:
    keyspace = new_keyspace()
    parts = {(number, name): at for at, (number, names) in enumerate(LAYOUTS[layout]()) for name in names}
    for number, name in parts:
        keyspace.set(number, name, b"v")
    sizes, sampler = Counter(parts.values()), KeySampler(keyspace, 0, 16, False, HANDS)
    for _lap in range(3):
        met: list[tuple[int, bytes]] = []
        while len(met) < len(parts):
            sample = sampler.sample()
            met += sample
            shares = Counter(parts[each] for each in sample)
            # A large slot amid the others splits them in two, and each piece may be off by one.
            assert all(abs(shares[at] - len(sample) * sizes[at] / len(parts)) < 2 for at in sizes)
        assert sorted(met[: len(parts)]) == sorted(parts)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_keys_with_a_ttl_are_sampled_evenly_however_the_others_are_spread(layout: str) -> None:
    keyspace, expiring = new_keyspace(), set()
    for at, (number, names) in enumerate(LAYOUTS[layout]()):
        for index, name in enumerate(names):
            has_ttl = index % (1, 20, 3)[at] == 0
            keyspace.set(number, name, b"v", LATER_MS if has_ttl else -1)
            expiring |= {(number, name)} if has_ttl else set()
    for name in tagged(b"lasting", 8_000):
        keyspace.set(0, name, b"v")
    sampler, laps = KeySampler(keyspace, 0, 16, True, HANDS), 40
    met: Counter[tuple[int, bytes]] = Counter()
    for _ in range(laps * -(-len(expiring) // HANDS)):
        met.update(sampler.sample())
    assert met.keys() == expiring
    fair = met.total() / len(expiring)
    assert 0.6 * fair < min(met.values()) <= max(met.values()) < 1.4 * fair


def test_hands_survive_whatever_happens_to_the_tables() -> None:
    keyspace = new_keyspace()
    samplers = [KeySampler(keyspace, 0, 16, expiring_only, HANDS) for expiring_only in (False, True)]
    names = [*tagged(b"b", 7_000), *owned(0, 5460, 300)]

    def check() -> None:
        for sampler in samplers:
            assert all(keyspace.exists(*each) for each in sampler.sample())

    for at, name in enumerate(names):
        keyspace.set(0, name, b"v", LATER_MS if at % 2 else -1)
        check()
    keyspace.shift_slot(0, 5, slot_of(b"b"))
    keyspace.swap(0, 1)
    assert not audit(keyspace)
    for name in names:
        keyspace.delete(5, name)
        check()
    keyspace.clear(-1)
    assert [sampler.sample() for sampler in samplers] == [[], []]


def hit_ratio(policy: str, shard_count: int, place_of) -> float:
    """Of a cache-aside client, with 600 KB in all. `place_of` gives an object's (database, key)."""
    shards = [(keyspace, Evictor(keyspace)) for keyspace in (new_keyspace() for _ in range(shard_count))]
    for _, evictor in shards:
        evictor.set_policy(policy)
        evictor.set_limit(600_000 // shard_count)
    trace = TRACE()
    places = [place_of(number) for number in range(trace.object_count)]
    homes = [shards[slot_of(name) * shard_count // SLOT_COUNT] for _, name in places]
    hit_count = 0
    for at, number in enumerate(trace.requests):
        keyspace, evictor = homes[number]
        if keyspace.get(*places[number]) is None:
            keyspace.set(*places[number], VALUE, LATER_MS + at)
            evictor.evict_some()
        else:
            hit_count += 1
    return hit_count / len(trace.requests)


TRACE = cache(lambda: zipf_trace(50_000, seed=1))


@pytest.mark.extended
@pytest.mark.parametrize(
    "policy",
    [
        name if name in ("allkeys-s3fifo", "volatile-lru") else pytest.param(name, marks=pytest.mark.long)
        for name in POLICIES
        if name != "noeviction"
    ],
)
def test_every_shape_hits_within_one_point_of_one_node(policy: str) -> None:
    def plain(number: int) -> tuple[int, bytes]:
        return 0, b"key:%08d" % number

    # Objects are numbered by their first request, so the late ones are the rarely used.
    rare = TRACE().object_count // 2
    wanted = hit_ratio(policy, 1, plain)
    found = {
        "3 shards": hit_ratio(policy, 3, plain),
        "6 shards": hit_ratio(policy, 6, plain),
        "half in one slot": hit_ratio(policy, 1, lambda n: (0, b"{t}:%08d" % n) if n % 2 else plain(n)),
        "rare keys in one slot": hit_ratio(
            policy, 1, lambda n: (0, b"{t}:%08d" % n) if n > rare else plain(n)
        ),
        "rare keys in a database": hit_ratio(policy, 1, lambda n: (7 * (n > rare), plain(n)[1])),
    }
    assert wanted > 0.45
    assert found == pytest.approx(dict.fromkeys(found, wanted), abs=0.01)


def test_the_mean_ttl_weighs_a_large_slot_by_its_keys() -> None:
    keyspace = new_keyspace()
    for names, ttl_ms in ((tagged(b"b", 5_000), 1_000), (owned(0, 5460, 5_000), 3_000)):
        for name in names:
            keyspace.set(0, name, b"v", NOW_MS + ttl_ms)
    assert average_ttl_ms(keyspace, 0) == pytest.approx(2_000, abs=130)


def test_active_expiry_takes_a_large_slot_in_steps() -> None:
    keyspace = new_keyspace()
    for name in tagged(b"b", 40_000):
        keyspace.set(0, name, b"v", NOW_MS + 1)
    keyspace.set(0, b"{b}stays", b"v", LATER_MS)
    keyspace.set_clock_ms(NOW_MS + 2)
    sizes = [keyspace.size(0)]
    while expire_keys(keyspace, 20):
        sizes.append(keyspace.size(0))
    assert max(before - after for before, after in zip(sizes, [*sizes[1:], 1], strict=True)) <= 3_200
    assert keyspace.size(0) == 1
    assert not audit(keyspace)
    keyspace.set_clock_ms(LATER_MS + 1)
    assert not expire_keys(keyspace, 20)
    assert keyspace.size(0) == 0


def test_a_slot_that_always_has_due_keys_keeps_no_other_waiting() -> None:
    keyspace = new_keyspace()
    others = [(0, b"{b}a"), (0, b"39296"), (4, b"a")]
    for place in others:
        keyspace.set(*place, b"v", NOW_MS)
    keyspace.set_clock_ms(NOW_MS + 1)
    for _ in range(10):
        for name in tagged(b"3560", 50):
            keyspace.set(0, name, b"v", NOW_MS)
        expire_keys(keyspace, 20)
    assert (
        keyspace.size(4)
        == keyspace.slot_size(0, slot_of(b"b"))
        == keyspace.slot_size(0, slot_of(b"39296"))
        == 0
    )
