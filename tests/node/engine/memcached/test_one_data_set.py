"""Memcached and Redis clients on one data set: values, flags and cas, here, on replicas and in files."""

from __future__ import annotations

import re

import pytest

from node.engine.commands.dump import known_to_memcached
from node.engine.data.audit import audit
from node.engine.data.rdb import Decoder, SnapshotWriter
from tests.support.memcached import NOW_MS, Ours, cas_in
from tests.support.protocol import request

LARGE = b"large " * 10_000


def redis(ours: Ours, *words: bytes) -> bytes:
    return ours.redis().feed(request(words))


def stored(value: bytes, key: bytes = b"k", flags: int = 7, exptime: int = 0) -> bytes:
    return b"set %b %d %d %d\r\n%b\r\n" % (key, flags, exptime, len(value), value)


@pytest.fixture
def ours() -> Ours:
    made = Ours()
    yield made
    assert not made.errors
    assert audit(made.engine.keyspace) == []


@pytest.mark.parametrize("value", [b"", b"17", b"value", LARGE])
def test_redis_and_memcached_clients_share_keys(ours: Ours, value: bytes) -> None:
    client = ours.connect()
    assert client.feed(stored(value)) == b"STORED\r\n"
    assert redis(ours, b"GET", b"k") == b"$%d\r\n%b\r\n" % (len(value), value)
    assert client.feed(b"get k\r\n") == b"VALUE k 7 %d\r\n%b\r\nEND\r\n" % (len(value), value)
    redis(ours, b"SET", b"k", value)
    assert client.feed(b"get k\r\n") == b"VALUE k 0 %d\r\n%b\r\nEND\r\n" % (len(value), value)


def test_keys_of_other_types_are_a_miss(ours: Ours) -> None:
    client = ours.connect()
    redis(ours, b"RPUSH", b"k", b"x")
    assert client.feed(b"get k\r\nmg k v\r\n") == b"END\r\nEN\r\n"
    assert (
        client.feed(b"delete k\r\nincr k 1\r\ntouch k 1\r\nmd k\r\nma k\r\n")
        == b"NOT_FOUND\r\n" * 3 + b"NF\r\n" * 2
    )
    assert (
        client.feed(b"replace k 0 0 1\r\nx\r\nappend k 0 0 1\r\nx\r\nadd k 0 0 1\r\nx\r\n")
        == b"NOT_STORED\r\n" * 3
    )
    assert client.feed(b"cas k 0 0 1 1\r\nx\r\n") == b"NOT_FOUND\r\n"
    assert redis(ours, b"TYPE", b"k") == b"+list\r\n"
    assert client.feed(stored(b"x")) == b"STORED\r\n"
    assert redis(ours, b"TYPE", b"k") == b"+string\r\n"


WRITES = (
    (b"SET", b"k", b"17"),
    (b"SET", b"k", b"17", b"KEEPTTL"),
    (b"APPEND", b"k", b"1"),
    (b"SETRANGE", b"k", b"1", b"1"),
    (b"SETBIT", b"k", b"7", b"1"),
    (b"INCR", b"k"),
    (b"INCRBYFLOAT", b"k", b"1"),
    (b"GETSET", b"k", b"17"),
    (b"MSET", b"k", b"17"),
    (b"BITFIELD", b"k", b"SET", b"u8", b"0", b"49"),
)


@pytest.mark.parametrize(
    ("write", "value"),
    [
        pytest.param(write, value, id=f"{write[0].decode().lower()}-{len(value)}")
        for write in WRITES
        for value in (b"17", b"1" * 20_000)
        if len(value) < 20 or not write[0].startswith(b"INCR")  # the large value is no number
    ],
)
def test_cas_changes_with_every_write(ours: Ours, write: tuple[bytes, ...], value: bytes) -> None:
    client = ours.connect()
    for begin in (lambda: client.feed(stored(value)), lambda: redis(ours, b"SET", b"k", value)):
        begin()
        first = cas_in(client.feed(b"gets k\r\n"))
        assert cas_in(client.feed(b"gets k\r\n")) == first
        redis(ours, *write)
        assert client.feed(b"cas k 0 0 1 %b\r\nx\r\n" % first) == b"EXISTS\r\n"
        second = cas_in(client.feed(b"gets k\r\n"))
        assert second != first
        assert client.feed(b"cas k 0 0 1 %b\r\nx\r\n" % second) == b"STORED\r\n"


def test_changes_by_redis_clients_keep_the_flags(ours: Ours) -> None:
    client = ours.connect()
    client.feed(stored(b"17"))
    assert redis(ours, b"INCR", b"k") == b":18\r\n"
    assert client.feed(b"get k\r\n") == b"VALUE k 7 2\r\n18\r\nEND\r\n"
    redis(ours, b"APPEND", b"k", b"x" * 20_000)
    redis(ours, b"RENAME", b"k", b"l")
    assert client.feed(b"get l\r\n").startswith(b"VALUE l 7 20002\r\n")
    redis(ours, b"COPY", b"l", b"k")
    redis(ours, b"EXPIRE", b"k", b"100")
    assert client.feed(b"get k\r\n").startswith(b"VALUE k 7 20002\r\n")


def test_object_encoding_is_that_of_redis(ours: Ours) -> None:
    client = ours.connect()
    for value, name in ((b"17", b"int"), (b"x", b"embstr"), (b"x" * 45, b"raw")):
        client.feed(stored(value))
        assert redis(ours, b"OBJECT", b"ENCODING", b"k") == b"$%d\r\n%b\r\n" % (len(name), name)


CHANGES = (
    stored(b"small")
    + stored(LARGE, b"large", 9)
    + stored(b"gone soon", b"soon", 1, 100)
    + b"set n 2 0 2\r\n10\r\nincr n 5\r\nappend k 0 0 2\r\n!!\r\nprepend large 0 0 1\r\n<\r\n"
    + b"touch soon 500\r\n"
    + b"ms stale 1 F3\r\nx\r\nmd stale I\r\nms gone 1\r\nx\r\nmd gone\r\nmg made N30 v\r\ngat 60 k\r\n"
)
LOOK = b"gets k large soon n\r\nmg stale v f c t\r\nmg gone v\r\nmg made c t\r\n"


def test_replicas_have_flags_and_cas(ours: Ours) -> None:
    replica = Ours()
    replica.engine.keyspace.replica_mode = True
    ours.engine.effects.activate()
    link = replica.redis()
    link.start_applying(ours.engine.effects.offset)
    begin = ours.engine.effects.offset
    redis(ours, b"SET", b"plain", b"x")
    ours.connect().feed(CHANGES)
    stream = ours.engine.effects.read(begin, 1 << 20)
    for at in range(0, len(stream), 77):
        assert link.feed(stream[at : at + 77]) == b""
    assert link.applied_offset == ours.engine.effects.offset
    assert replica.connect().feed(LOOK) == ours.connect().feed(LOOK)
    assert not replica.errors
    assert audit(replica.engine.keyspace) == []


def test_a_break_between_a_note_and_its_write_loses_nothing(ours: Ours) -> None:
    replica = Ours()
    ours.engine.effects.activate()
    begin = ours.engine.effects.offset
    ours.connect().feed(stored(b"x"))
    stream = ours.engine.effects.read(begin, 1 << 20)
    note_end = stream.index(b"*3\r\n")
    first = replica.redis()
    first.start_applying(begin)
    first.feed(stream[: note_end + 7])
    again = replica.redis()
    again.start_applying(first.applied_offset)
    again.feed(stream[first.applied_offset - begin :])
    assert replica.connect().feed(b"get k\r\n") == b"VALUE k 7 1\r\nx\r\nEND\r\n"


def test_snapshots_have_flags_and_cas(ours: Ours) -> None:
    ours.connect().feed(CHANGES)
    redis(ours, b"SET", b"plain", b"x")
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        while writer.step(1 << 16):
            pass
        written = writer.take()
    other = Ours()
    decoder = Decoder(other.engine.keyspace, keep_expired=False)
    decoder.feed(written)
    assert decoder.done
    assert other.connect().feed(LOOK) == ours.connect().feed(LOOK)
    assert other.connect().feed(b"get plain\r\n") == b"VALUE plain 0 1\r\nx\r\nEND\r\n"


@pytest.mark.parametrize("value", [b"value", LARGE])
def test_migrate_takes_flags_and_cas_along(ours: Ours, value: bytes) -> None:
    ours.connect().feed(stored(value))
    known = known_to_memcached(ours.engine.keyspace, 0, b"k")
    assert known is not None
    assert known[0] == 7
    payload = redis(ours, b"DUMP", b"k").partition(b"\r\n")[2][:-2]
    other, replica = Ours(), Ours()
    other.engine.effects.activate()
    options = (b"IDLETIME", b"%d" % known[0], b"IDLETIME", b"%d" % known[1], b"IDLETIME", b"0")
    assert redis(other, b"RESTORE", b"k", b"0", payload, *options) == b"+OK\r\n"
    link = replica.redis()
    link.start_applying(0)
    link.feed(other.engine.effects.read(0, 1 << 20))
    for there in (other, replica):
        assert there.connect().feed(b"gets k\r\n") == ours.connect().feed(b"gets k\r\n")
    assert redis(other, b"RESTORE", b"l", b"0", payload, *options[4:]) == b"+OK\r\n"
    assert known_to_memcached(other.engine.keyspace, 0, b"l") is None


def test_a_cas_is_never_given_twice(ours: Ours) -> None:
    """Not by a process that takes over either, whose clock is behind."""
    client = ours.connect()
    seen = set()
    for _ in range(100):
        client.feed(stored(b"x"))
        seen.add(cas_in(client.feed(b"gets k\r\n")))
    assert len(seen) == 100
    last = max(int(each) for each in seen)
    successor = Ours()
    successor.engine.set_clock_ms(NOW_MS - 5_000, 1)
    link = successor.redis()
    link.start_applying(0)
    link.feed(request([b"PING", b"memcached 0 %d 0" % last]) + request([b"SET", b"k", b"x"]))
    successor.connect().feed(stored(b"y"))
    assert int(cas_in(successor.connect().feed(b"gets k\r\n")) or 0) > last


ROUND_ENDS_MS = (NOW_MS >> 22) + 1 << 22


def written_cas(ours: Ours, now_ms: int, count: int = 1) -> list[int]:
    """The cas values of so many writes to one key at this time."""
    ours.engine.set_clock_ms(now_ms, 1)
    replies = ours.connect().feed(b"ms k 1 c\r\nx\r\n" * count)
    return [int(each) for each in re.findall(rb"HD c(\d+)", replies)]


def test_cas_values_have_32_bits_at_any_time_and_beside_those_of_older_releases(ours: Ours) -> None:
    link = ours.redis()
    link.start_applying(0)
    link.feed(request([b"PING", b"memcached 0 %d 0" % (NOW_MS << 20)]) + request([b"SET", b"old", b"x"]))
    times_ms = (NOW_MS, ROUND_ENDS_MS - 1, ROUND_ENDS_MS, NOW_MS + 10**12)
    values = [cas for now_ms in times_ms for cas in written_cas(ours, now_ms, 2000)]
    assert len(set(values)) == 8000
    assert 0 < min(values) <= max(values) < 1 << 32
    assert ours.connect().feed(b"cas old 0 0 1 %d\r\ny\r\n" % (NOW_MS << 20)) == b"STORED\r\n"


def test_a_quiet_node_uses_all_32_bits_of_its_cas_values(ours: Ours) -> None:
    in_one_round = [written_cas(ours, NOW_MS + ms)[0] for ms in range(3000)]
    assert len({cas % 1024 for cas in in_one_round}) == 1024

    a_round_apart = [written_cas(ours, NOW_MS + (rounds << 22))[0] for rounds in range(1, 101)]
    assert len(set(a_round_apart)) > 90


def test_a_restart_without_files_repeats_no_cas(ours: Ours) -> None:
    assert set(written_cas(ours, NOW_MS, 5000)).isdisjoint(written_cas(Ours(), NOW_MS + 100, 5000))


@pytest.mark.parametrize("behind_ms", [0, 5_000])
@pytest.mark.parametrize("now_ms", [NOW_MS, ROUND_ENDS_MS - 1, ROUND_ENDS_MS + 1])
def test_a_successor_repeats_no_cas_of_the_writes_that_it_missed(
    ours: Ours, now_ms: int, behind_ms: int
) -> None:
    ours.engine.effects.activate()
    given = written_cas(ours, now_ms, 10)
    successor = Ours()
    successor.engine.set_clock_ms(now_ms - behind_ms, 1)
    link = successor.redis()
    link.start_applying(0)
    link.feed(ours.engine.effects.read(0, 1 << 20))

    given += written_cas(ours, now_ms, 5000)
    assert set(given).isdisjoint(written_cas(successor, now_ms - behind_ms + 100, 5000))


def test_a_stale_write_is_recognised_across_the_end_of_a_round(ours: Ours) -> None:
    (before,) = written_cas(ours, ROUND_ENDS_MS - 1)
    assert written_cas(ours, ROUND_ENDS_MS + 1)[0] < before
    assert ours.connect().feed(b"ms k 1 I C%d\r\ny\r\nmg k v\r\n" % before) == b"HD\r\nVA 1 X W\r\ny\r\n"


def test_a_hit_of_many_keys_keeps_their_order(ours: Ours) -> None:
    client = ours.connect()
    for number in range(100):
        client.feed(stored(b"%d" % number, b"k%d" % number))
    answer = client.feed(b"get " + b" ".join(b"k%d" % number for number in range(-5, 105)) + b"\r\n")
    assert re.findall(rb"^VALUE k(\d+) ", answer, re.MULTILINE) == [b"%d" % number for number in range(100)]
