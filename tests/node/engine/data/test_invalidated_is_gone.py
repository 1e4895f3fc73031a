"""What was invalidated is gone and the rest stays: after any number of tags, and for leases and WATCH."""

from __future__ import annotations

import struct

import pytest

from node.engine.data.tag_metadata import invalidate, invalidated, learn_invalidated, tag_meta_of
from node.engine.requests.reply import NULL_ARRAY
from tests.support import memcached
from tests.support.engines import BEGAN_MS, Clocked, answers
from tests.support.oracle import decoded
from tests.support.protocol import request

GENERATION_TAGS = 131_072
KEYS = [b"page:%d" % number for number in range(3_000)]


def with_tagged_keys() -> Clocked:
    ours = Clocked()
    ours.pipeline([[b"SET", key, b"v", b"TAGS", b"1", b"kept"] for key in KEYS])
    answers(ours, "SET gone v TAGS 1 g|SET stale v TAGS 1 s|INVALIDATE GONE g|INVALIDATE STALE s")
    return ours


def assert_only_the_invalidated_is_affected(ours: Clocked, keys: list[bytes] = KEYS) -> None:
    assert ours.value(b"EXISTS", *keys) == len(keys)
    assert ours.value(b"GET", keys[0], b"LEASE", b"1")[1] == b"fresh"
    assert ours.value(b"GET", b"stale", b"LEASE", b"1")[1] == b"stale"
    assert ours.value(b"EXISTS", b"gone") == 0


def other_tags(batch: int) -> list[list[bytes]]:
    tags = [b"%d" % number for number in range(3 * GENERATION_TAGS + 2_000)]
    return [tags[at : at + batch] for at in range(0, len(tags), batch)]


@pytest.mark.parametrize("batch", [1_000, 3 * GENERATION_TAGS])
def test_keys_outlive_any_number_of_other_invalidations_without_background_work(batch: int) -> None:
    ours = with_tagged_keys()
    for tags in [*other_tags(batch), [b"one more"], [b"and another"]]:
        invalidate(ours.engine.keyspace, tags, False)
    assert_only_the_invalidated_is_affected(ours)
    assert len(invalidated(ours.engine.keyspace)) <= 24 * (2 * GENERATION_TAGS + batch)


def test_they_do_so_while_a_log_is_replayed() -> None:
    ours = with_tagged_keys()
    log = ours.connect()
    log.start_applying(0)
    for at, tags in enumerate(other_tags(1_000)):
        records = b"".join(struct.pack("<3Q", hash(tag) % 2**64 | 1, BEGAN_MS + 9 + at, 0) for tag in tags)
        log.feed(request([b"PING", b"\0invalidated " + records]))
    assert (
        struct.unpack_from("<3Q", invalidated(ours.engine.keyspace))[1] > BEGAN_MS + 9
    )  # some are discarded
    assert_only_the_invalidated_is_affected(ours)


def test_keys_that_move_behind_the_sweep_stay() -> None:
    ours, names = with_tagged_keys(), list(KEYS)
    for at, tags in enumerate(other_tags(1_000)):
        invalidate(ours.engine.keyspace, tags, False)
        for index in range(at % 30, len(names), 30):
            assert ours.call(b"RENAME", names[index], b"%d:%d" % (at, index)) == b"+OK\r\n"
            names[index] = b"%d:%d" % (at, index)
    assert_only_the_invalidated_is_affected(ours, names)


def test_another_members_floor_counts_only_if_we_have_missed_what_it_forgot() -> None:
    ours = with_tagged_keys()
    version = invalidate(ours.engine.keyspace, [b"other"], False)
    assert learn_invalidated(ours.engine.keyspace, struct.pack("<3Q", 0, version, version)) == b""
    assert_only_the_invalidated_is_affected(ours)
    assert learn_invalidated(ours.engine.keyspace, struct.pack("<3Q", 0, version + 1, version + 1))
    assert ours.value(b"EXISTS", *KEYS) == 0


def test_a_key_that_migrates_stays_stale_where_the_invalidation_is_unknown() -> None:
    ours, other = with_tagged_keys(), Clocked()
    label = tag_meta_of(ours.engine.keyspace, 0, b"stale")
    assert other.call(b"RESTORE", b"k", b"0", ours.value(b"DUMP", b"stale"), b"LABEL", label) == b"+OK\r\n"
    assert other.value(b"GET", b"k", b"LEASE", b"1")[1] == b"stale"


@pytest.mark.parametrize("version", [BEGAN_MS + 86_400_000, 2**64 - 1])
def test_invalidate_works_however_far_the_version_is_ahead_of_the_clock(version: int) -> None:
    ours, replica = Clocked(), Clocked()
    ours.engine.effects.activate()
    offset, stream = ours.engine.effects.offset, replica.connect()
    stream.start_applying(0)
    ours.call(b"SET", b"x", b"1")
    ours.call(
        b"RESTORE", b"y", b"0", ours.value(b"DUMP", b"x"), b"LABEL", struct.pack("<QqQ", version, -1, 7)
    )
    for number in range(5):
        answers(ours, f"SET k{number} v TAGS 1 t|INVALIDATE GONE t|SET kept v TAGS 1 t")
    stream.feed(ours.engine.effects.read(offset, 1 << 20))
    for each in (ours, replica):
        assert answers(each, "EXISTS k0 k1 k2 k3 k4|EXISTS kept y") == [0, 2]


ENDINGS = [
    "DEL k", "SET other v|DEL other k", "UNLINK k", "GETDEL k", "DELEX k", "DELEX k IFNE x", "DELIFEQ k old",
    "EXPIRE k 0", "PEXPIRE k -1", "EXPIREAT k 1", "PEXPIREAT k 1", "GETEX k EXAT 1", "GETEX k PXAT 1",
    "SUNIONSTORE k none", "FLUSHDB", "FLUSHALL", "FLUSHALL ASYNC", "SWAPDB 0 1", "SWAPDB 1 0",
    "ZUNIONSTORE k 1 none", "ZRANGESTORE k none 0 -1", "SORT none STORE k", "BITOP OR k none",
    "GEORADIUS none 0 0 1 m STORE k", "SET k v PXAT 1",
    "MULTI|GETDEL k|EXEC", "EVAL \"return redis.call('GETDEL', 'k')\" 0",
]  # fmt: skip
HARMLESS = [
    "GET k", "GETEX k EX 60", "EXPIRE k 60", "GET k LEASE 5", "SET k x LEASE wrong", "DEL other",
    "SELECT 1|DEL k|FLUSHDB|SELECT 0", "SWAPDB 1 2",
]  # fmt: skip


@pytest.fixture(scope="module")
def clocked() -> Clocked:
    return Clocked()


def stores_after(ours: Clocked, before: str, meanwhile: str, options: str = "") -> bool:
    lease = answers(ours, f"FLUSHALL|{before}|GET k LEASE 10000")[-1][2]
    answers(ours, meanwhile)
    return answers(ours, f"SET k new {options} LEASE {lease.decode()}") != [None]


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("before", ["PING", "SET k old TAGS 1 t|INVALIDATE STALE t"])
def test_every_deletion_ends_a_lease_even_if_the_key_is_missing(clocked: Clocked, before, ending) -> None:
    assert not stores_after(clocked, before, ending)


@pytest.mark.parametrize("ending", ["JSON.DEL k", "JSON.FORGET k $", "RESTORE k 1 DUMPED ABSTTL REPLACE"])
def test_so_do_those_that_take_a_type_or_a_payload(clocked: Clocked, ending: str) -> None:
    *_, dumped, (_, _, lease) = answers(clocked, "FLUSHALL|SET other v|DUMP other|GET k LEASE 10000")
    clocked.value(*(dumped if word == b"DUMPED" else word for word in ending.encode().split()))
    assert answers(clocked, f"SET k new LEASE {lease.decode()}") == [None]


@pytest.mark.parametrize(
    ("line", "ends"),
    [("delete k", True), ("md k", True), ("flush_all", True), ("set k 0 -1 1|x", True),
     ("ms k 1 T-1|x", True), ("touch k -1", True), ("gat -1 k", True), ("mg k T-1", True),
     ("touch k 60", False), ("gat 0 k", False), ("mg k T60", False), ("mg k v", False), ("get k", False)],
)  # fmt: skip
def test_so_do_those_of_memcached(line: str, ends: bool) -> None:
    ours = memcached.Ours()
    client = ours.redis()
    lease = decoded(client.feed(b"GET k LEASE 10000\r\n"))[2]
    assert b"ERROR" not in ours.connect().feed(line.replace("|", "\r\n").encode() + b"\r\n")
    assert (client.feed(b"SET k new LEASE %b\r\n" % lease) != b"+OK\r\n") == ends


@pytest.mark.parametrize("meanwhile", HARMLESS)
def test_other_commands_leave_the_lease_of_a_missing_key(clocked: Clocked, meanwhile: str) -> None:
    assert stores_after(clocked, "PING", meanwhile)


@pytest.mark.parametrize(("key", "ends"), [("{db1}:k", True), ("{db2}:k", False)])
def test_a_flush_under_a_prefix_ends_that_prefixs_leases(key: str, ends: bool) -> None:
    ours = Clocked()
    lease = answers(ours, f"GET {key} LEASE 10000")[0][2]
    assert ours.converse(b"CLIENT PREFIX {db1}:\r\nFLUSHDB\r\n") == b"+OK\r\n" * 2
    assert (answers(ours, f"SET {key} v LEASE {lease.decode()}") == [None]) == ends


@pytest.mark.parametrize("staled", ["EX 600 TAGS 1 t|INVALIDATE STALE t", "PX 1 STALE 600000 TAGS 1 t"])
@pytest.mark.parametrize("leased", [True, False])
def test_keepttl_stores_a_fresh_value_with_the_old_tags(clocked: Clocked, staled: str, leased: bool) -> None:
    answers(clocked, f"FLUSHALL|SET k old {staled}")
    clocked.advance(2)
    _, state, lease = answers(clocked, "GET k LEASE 10000")[0]
    assert state == b"stale"
    answers(clocked, "SET k new KEEPTTL" + f" LEASE {lease.decode()}" * leased)
    assert answers(clocked, "GET k LEASE 1|TTL k") == [[b"new", b"fresh", None], 600]
    assert answers(clocked, "INVALIDATE GONE t|EXISTS k")[1] == 0


@pytest.mark.parametrize("write", ["SET k new", "MSETEX 1 k new", "MSETEX 2 other v k new"])
def test_every_keepttl_stores_a_fresh_value_on_the_replica_too(write: str) -> None:
    ours, replica = Clocked(), Clocked()
    ours.engine.effects.activate()
    offset, stream = ours.engine.effects.offset, replica.connect()
    stream.start_applying(0)
    answers(ours, f"SET k old EX 600 TAGS 1 t|INVALIDATE STALE t|{write} KEEPTTL")
    stream.feed(ours.engine.effects.read(offset, 1 << 20))
    for each in (ours, replica):
        assert answers(each, "GET k LEASE 1|TTL k") == [[b"new", b"fresh", None], 600]
        assert answers(each, "INVALIDATE GONE t|EXISTS k")[1] == 0


def test_keepttl_hides_no_invalidation_during_the_lease(clocked: Clocked) -> None:
    stale = "SET k old EX 600 TAGS 1 t|INVALIDATE STALE t"
    assert not stores_after(clocked, stale, "INVALIDATE GONE t", "KEEPTTL")
    assert stores_after(clocked, stale, "INVALIDATE STALE t", "KEEPTTL")
    assert answers(clocked, "GET k LEASE 1")[0][:2] == [b"new", b"stale"]


@pytest.mark.parametrize("touch", ["PING", "HGET h lock", "HSET other f v"])
@pytest.mark.parametrize(
    ("fields", "before_ms", "after_ms", "aborts"),
    [("lock me", 0, 101, True), ("lock me data 1", 0, 101, True), ("lock me data 1", 0, 99, False),
     ("lock me data 1", 101, 101, False), ("lock me", 101, 101, False)],
)  # fmt: skip
def test_watch_sees_a_field_expire(clocked: Clocked, touch, fields, before_ms, after_ms, aborts) -> None:
    answers(clocked, f"FLUSHALL|HSET h {fields}|HPEXPIRE h 100 FIELDS 1 lock")
    clocked.advance(before_ms)
    answers(clocked, "WATCH h")
    clocked.advance(after_ms)
    assert (answers(clocked, f"{touch}|MULTI|PING|EXEC")[-1] is NULL_ARRAY) == aborts
