"""Hot keys: found in what a primary overhears, answered by its replicas for as long as they were told."""

from __future__ import annotations

import random

from foundation.slots import slot_of
from node.cluster.hot_keys import COLD_TICKS, KEYS_MAX, SAMPLED_KEYS_MAX, HotKeys
from node.engine.requests.hot_keys import hot_word
from tests.support.oracle import Ours
from tests.support.protocol import request

KEEP_MS = 100


def test_a_key_that_a_quarter_wants_is_hot_until_hardly_any_do() -> None:
    keys, chance = HotKeys(), random.Random(1)
    others = [b"key:%d" % number for number in range(1_000)]
    mixed = [b"hot" if number % 3 == 0 else chance.choice(others) for number in range(SAMPLED_KEYS_MAX)]
    keys.tick(others[:SAMPLED_KEYS_MAX])
    assert list(keys) == []
    keys.tick(mixed)
    assert list(keys) == [b"hot"]
    for _ in range(100):
        keys.tick([*others[:200], *[b"hot"] * 10])  # the replicas take the rest
    assert list(keys) == [b"hot"]
    for _ in range(COLD_TICKS):
        assert list(keys) == [b"hot"]
        keys.tick(others[:200])
    assert list(keys) == []


def test_there_are_never_many() -> None:
    keys = HotKeys()
    for number in range(100):
        keys.tick([b"key:%d" % number] * SAMPLED_KEYS_MAX)
        assert len(keys) <= KEYS_MAX
    keys.tick([b"k" * 100_000] * SAMPLED_KEYS_MAX)
    assert b"k" * 100_000 not in list(keys)


def test_what_is_overheard_ends_by_itself() -> None:
    node = Ours()
    node.call(b"SET", b"a", b"1")
    assert node.engine.observer.sample_keys(3) == []
    node.pipeline(
        [(b"SET", b"a", b"2"), (b"GET", b"a"), (b"MGET", b"a", b"b"), (b"STRLEN", b"a"), (b"PING",)]
    )
    node.pipeline([(b"GET", b"c")] * 5)
    assert node.engine.observer.sample_keys(0) == [b"a", b"a", b"c"]
    node.call(b"GET", b"a")
    assert node.engine.observer.sample_keys(0) == []


def replica() -> Ours:
    """Of a shard that has all slots; its primary is elsewhere."""
    node = Ours("cluster-enabled=yes")
    node.engine.set_owners([b"10.0.0.1:7000"])
    node.engine.set_slot_range(0, 16_383, 0)
    node.engine.set_serving(True)
    node.engine.set_self_owner(0, False)
    return node


def test_a_replica_answers_for_a_hot_key_in_its_time_only() -> None:
    node = replica()
    link, client = node.connect(), node.connect()
    link.start_applying(0)
    link.feed(request((b"SET", b"hot", b"v")) + request((b"SET", b"cold", b"v")))
    now_ms = 1_700_000_000_000
    moved = b"-MOVED %d 10.0.0.1:7000\r\n"

    def get(key: bytes, at_ms: int) -> bytes:
        node.engine.set_clock_ms(at_ms, at_ms)
        return client.feed(request((b"GET", key)))

    assert get(b"hot", now_ms) == moved % slot_of(b"hot")
    link.feed(request((b"PING", hot_word([b"other", b"hot"], now_ms, KEEP_MS))))
    assert get(b"hot", now_ms) == b"$1\r\nv\r\n"
    assert get(b"hot", now_ms + KEEP_MS - 1) == b"$1\r\nv\r\n"
    assert get(b"cold", now_ms) == moved % slot_of(b"cold")
    assert client.feed(request((b"SET", b"hot", b"w"))) == moved % slot_of(b"hot")
    assert client.feed(request((b"MGET", b"hot", b"hot"))) == moved % slot_of(b"hot")
    assert client.feed(request((b"GET", b"hot", b"LEASE", b"1000"))) == moved % slot_of(b"hot")
    assert get(b"hot", now_ms + KEEP_MS) == moved % slot_of(b"hot")
    assert node.engine.observer.answered == 2


def test_a_word_that_comes_late_or_from_a_clock_ahead_gives_no_more_time() -> None:
    node = replica()
    link, client = node.connect(), node.connect()
    link.start_applying(0)
    now_ms = 1_700_000_000_000
    get = request((b"GET", b"hot"))
    node.engine.set_clock_ms(now_ms, now_ms)
    link.feed(request((b"PING", hot_word([b"hot"], now_ms - KEEP_MS, KEEP_MS))))
    assert client.feed(get).startswith(b"-MOVED")
    link.feed(request((b"PING", hot_word([b"hot"], now_ms + 3_600_000, KEEP_MS))))
    assert client.feed(get) == b"$-1\r\n"
    node.engine.set_clock_ms(now_ms + KEEP_MS, now_ms + KEEP_MS)
    assert client.feed(get).startswith(b"-MOVED")


def test_damaged_and_later_words_are_passed_over() -> None:
    node = replica()
    link, client = node.connect(), node.connect()
    link.start_applying(0)
    node.engine.set_clock_ms(1_000, 1_000)
    whole = hot_word([b"hot"], 1_000, KEEP_MS)
    for word in (whole[:9], whole[:-1], whole + b"x", whole + bytes(8 * KEYS_MAX), b"\0hot", b"\0hot "):
        link.feed(request((b"PING", word)))
        assert client.feed(request((b"GET", b"hot"))).startswith(b"-MOVED"), word
    assert link.applied_failure == ""


def test_a_client_cannot_make_a_key_hot() -> None:
    node = replica()
    node.engine.set_clock_ms(1_000, 1_000)
    client = node.connect()
    word = hot_word([b"hot"], 1_000, KEEP_MS)
    assert client.feed(request((b"PING", word))) == b"$%d\r\n%b\r\n" % (len(word), word)
    assert client.feed(request((b"GET", b"hot"))).startswith(b"-MOVED")
