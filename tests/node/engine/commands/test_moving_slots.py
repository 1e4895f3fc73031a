"""Slots on their way from one engine to another: a picture, then what has changed, and all of it is there."""

from __future__ import annotations

import random

import pytest

from client.resp import encode_command
from node.commands import all_commands
from node.engine.commands.slot_writer import SlotWriter
from node.engine.compiled_commands import install_compiled
from node.engine.data.audit import audit
from node.engine.data.database_layout import DatabaseLayout
from node.engine.data.digest import digest
from node.engine.data.flushing import FEW_KEYS
from node.engine.requests.engine import Engine
from node.engine.requests.session import Session
from node.engine.requests.slot_changes import SlotChanges
from node.engine.requests.slot_import import arriving_session
from node.memcached.listener import make_memcached
from node.slot_databases import filled_slots, shift_slots
from tests.support.seeds import seeds

NOW_MS = 1_700_000_000_000
SLOTS = range(16384)


def engine(hash_key: bytes, databases: int = 1) -> Engine:
    made = Engine(cluster=True, cluster_databases=databases, hash_key=hash_key, clock_ms=NOW_MS)
    install_compiled(made.registry)
    for spec in all_commands():
        made.add_command(spec)
    made.set_owners([b"here:1"])
    made.set_slot_range(0, SLOTS.stop - 1, 0)
    made.set_self_owner(0, True)
    made.effects.activate()
    return made


def random_command(rng: random.Random) -> tuple[bytes, ...]:
    """Of every type, some with a time to live; keys that end in 9 are large."""
    number = rng.randrange(60)
    key = b"%s:%d" % (rng.choice((b"s", b"l", b"h", b"z", b"t", b"x")), number)
    some = [b"%d" % rng.randrange(10_000) for _ in range(700 if number % 10 == 9 else 3)]
    kind = key[:1]
    if rng.random() < 0.08:
        return rng.choice(((b"DEL", key), (b"PEXPIREAT", key, b"%d" % (NOW_MS + rng.randrange(1, 10**6)))))
    if kind == b"s":
        return rng.choice(
            ((b"SET", key, b"v" * rng.randrange(20_000)), (b"APPEND", key, b"more"), (b"INCR", key))
        )
    if kind == b"l":
        return rng.choice(((b"RPUSH", key, *some), (b"LPOP", key), (b"LSET", key, b"0", b"new")))
    if kind == b"t":
        return rng.choice(((b"SADD", key, *some), (b"SREM", key, *some[:50]), (b"SPOP", key)))
    if kind == b"z":
        pairs = [word for member in some for word in (b"%.3f" % rng.random(), member)]
        return rng.choice(((b"ZADD", key, *pairs), (b"ZPOPMIN", key)))
    if kind == b"h":
        pairs = [word for field in some for word in (field, b"v" + field)]
        lapse = (b"HPEXPIRE", key, b"%d" % rng.randrange(10**5, 10**6), b"FIELDS", b"1", some[0])
        return rng.choice(((b"HSET", key, *pairs), (b"HDEL", key, *some[:50]), lapse))
    return rng.choice(((b"XADD", key, b"*", b"f", some[0]), (b"XTRIM", key, b"MAXLEN", b"5"),
                        (b"XGROUP", b"CREATE", key, some[0], b"0", b"MKSTREAM")))  # fmt: skip


@pytest.mark.parametrize("seed", seeds(12))
def test_a_picture_and_the_changes_make_the_same_data(seed: int) -> None:
    rng = random.Random(seed)
    source, target = engine(b"a" * 16), engine(b"b" * 16)
    client = Session(source)
    for _ in range(400):
        client.feed(encode_command(*random_command(rng)))
    source.effects.reselect()
    offset = source.effects.offset
    writer = SlotWriter(source.keyspace, SLOTS, limit_bytes=1 << 30)
    changes = SlotChanges(source.registry, SLOTS)
    arriving = arriving_session(target, 1)
    more = True
    while more:
        for _ in range(rng.randrange(3)):
            client.feed(encode_command(*random_command(rng)))
        more = writer.step(rng.randrange(1, 5_000))
        arriving.feed(writer.take())
    while offset < source.effects.offset:
        data = source.effects.read(offset, rng.randrange(1, 3_000))
        assert data is not None
        offset += len(data)
        arriving.feed(changes.take(data))
    assert arriving.applied_failure == ""
    assert target.keyspace.size(0) == 0
    assert Session(target).feed(encode_command(b"KEYS", b"*")) == b"*0\r\n"
    for slot in target.keyspace.filled_slots(1):
        assert target.keyspace.shift_slot(1, 0, slot) > 0
    assert target.keyspace.size(1) == 0
    assert audit(target.keyspace) == []
    assert digest(target.keyspace) == digest(source.keyspace)


@pytest.mark.parametrize("databases", [1, 3])
@pytest.mark.parametrize("seed", seeds(3))
def test_every_database_reaches_the_target_and_its_replica(seed: int, databases: int) -> None:
    rng = random.Random(seed)
    source, target, replica = (engine(letter * 16, databases) for letter in (b"a", b"b", b"c"))
    client = Session(source)

    def write() -> None:
        words = random_command(rng)
        key, here, there = words[1], b"%d" % rng.randrange(databases), b"%d" % rng.randrange(databases)
        across = rng.choice(((b"MOVE", key, there), (b"COPY", key, b"{%b}" % key, b"DB", there), (b"PING",)))
        client.feed(encode_command(b"SELECT", here) + encode_command(*words) + encode_command(*across))

    for _ in range(300):
        write()
    source.effects.reselect()
    offset, changed = source.effects.offset, b""
    writer = SlotWriter(source.keyspace, SLOTS, limit_bytes=1 << 30)
    changes, arriving = SlotChanges(source.registry, SLOTS, databases), arriving_session(target, 1)
    follower = Session(replica)
    follower.start_applying(0)

    def send(data: bytes) -> None:
        arriving.feed(data)
        while follower.applied_offset < target.effects.offset:
            follower.feed(target.effects.read(follower.applied_offset, 1 << 30))
            assert follower.applied_failure == arriving.applied_failure == ""

    more = True
    while more:
        write()
        changed += changes.take(source.effects.read(offset, 1 << 30))
        offset = source.effects.offset
        more = writer.step(rng.randrange(1, 5_000))
        send(writer.take())
    send(changed)
    assert filled_slots(target.keyspace) == filled_slots(replica.keyspace) == []
    assert Session(target).feed(b"FLUSHALL\r\n") == b"+OK\r\n"  # spares what is arriving
    for node in (target, replica):
        shift_slots(node, 1, 0, SLOTS)
        assert audit(node.keyspace) == []
        assert digest(node.keyspace) == digest(source.keyspace)


def test_imported_keys_are_replicated() -> None:
    target, replica = engine(b"b" * 16), engine(b"c" * 16)
    arriving = arriving_session(target, 1)
    arriving.feed(encode_command(b"SET", b"a", b"1") + encode_command(b"RPUSH", b"l", b"1", b"2"))
    link = Session(replica)
    link.start_applying(0)
    link.feed(target.effects.read(0, 1 << 20))
    assert replica.keyspace.size(1) == 2
    assert digest(replica.keyspace) == digest(target.keyspace)
    slot = target.keyspace.slot_of(b"a")
    target.keyspace.shift_slot(1, 2, slot)
    link.feed(encode_command(b"CLUSTER", b"SYNCSLOTS", b"SHIFT", b"1", b"2", b"%d" % slot))
    assert digest(replica.keyspace) == digest(target.keyspace)


def test_memcached_metadata_moves_with_its_key() -> None:
    source, target, replica = engine(b"a" * 16), engine(b"b" * 16), engine(b"c" * 16)
    cache = make_memcached(source)(source)
    cache.feed(b"set small 5 0 1\r\nx\r\nset large 6 0 20000\r\n%b\r\n" % (b"x" * 20_000))
    offset = source.effects.offset
    source.effects.reselect()
    writer = SlotWriter(source.keyspace, SLOTS, limit_bytes=1 << 30)
    changes = SlotChanges(source.registry, SLOTS)
    arriving = arriving_session(target, 1)
    while writer.step(1 << 20):
        pass
    arriving.feed(writer.take())
    cache.feed(
        b"set later 7 0 1\r\nx\r\nincr small 1\r\nset small 8 0 1\r\n1\r\nincr small 1\r\ndelete nothing\r\n"
    )
    Session(source).feed(encode_command(b"SET", b"plain", b"x"))
    stream = source.effects.read(offset, 1 << 20)
    for at in range(0, len(stream), 33):
        arriving.feed(changes.take(stream[at : at + 33]))
    assert arriving.applied_failure == ""
    link = Session(replica)
    link.start_applying(0)
    link.feed(target.effects.read(0, 1 << 20))
    wanted = make_memcached(source)(source).feed(b"gets small\r\ngets large\r\ngets later\r\n")
    assert wanted.count(b"VALUE") == 3
    for there in (target, replica):
        for slot in there.keyspace.filled_slots(1):
            there.keyspace.shift_slot(1, 0, slot)
        assert make_memcached(there)(there).feed(b"gets small\r\ngets large\r\ngets later\r\n") == wanted
        assert make_memcached(there)(there).feed(b"get plain\r\n") == b"VALUE plain 0 1\r\nx\r\nEND\r\n"


@pytest.mark.parametrize("seed", seeds(4))
def test_a_flush_beside_a_whole_database_keeps_the_pieces_of_a_move_small(seed: int) -> None:
    rng = random.Random(seed)
    source, target = engine(b"a" * 16), engine(b"b" * 16)
    source.set_database_layout(DatabaseLayout(16, frozenset({0})))
    client = Session(source)
    whole = Session(source)
    whole.prefix = b"{db1}:"
    assert whole.feed(encode_command("SET", "job", "v" * 1_000)) == b"+OK\r\n"
    for name in range(FEW_KEYS + seed % 2):
        client.feed(encode_command("SET", name, "v" * 1_000))
    slots = sorted({*rng.sample(SLOTS, 8_000), source.keyspace.slot_of(b"db1")})
    offset = source.effects.offset
    writer, arriving = SlotWriter(source.keyspace, slots, limit_bytes=1 << 30), arriving_session(target, 1)
    more = writer.step(rng.randrange(1, 100_000))
    assert client.feed(encode_command("FLUSHDB")) == b"+OK\r\n"
    assert (writer.waiting_bytes > 500_000) == (seed % 2 == 0)  # more keys wait in their tables
    while more:
        more = writer.step(5_000)
        piece = writer.take()
        assert len(piece) < 300_000
        arriving.feed(piece)
    assert target.keyspace.size(1) == writer.entry_count
    assert arriving.applied_failure == ""

    changes = SlotChanges(source.registry, slots)
    assert changes.take(source.effects.read(offset, 1 << 30)) == b""
    assert changes.cleared


def test_only_changes_of_the_chosen_slots_are_sent() -> None:
    source = engine(b"a" * 16)
    slot = source.keyspace.slot_of(b"a")
    changes = SlotChanges(source.registry, [slot])
    client = Session(source)
    for words in ([b"SET", b"a", b"1"], [b"SET", b"b", b"1"], [b"MULTI"], [b"INCR", b"a"], [b"EXEC"]):
        client.feed(encode_command(*words))
    stream = source.effects.read(0, 1 << 20)
    assert stream is not None
    wanted = encode_command(b"SET", b"a", b"1") + encode_command(b"INCR", b"a")
    assert b"".join(changes.take(stream[at : at + 1]) for at in range(len(stream))) == wanted
    assert not changes.cleared
    changes.take(encode_command(b"FLUSHALL"))
    assert changes.cleared


def test_a_command_that_cannot_be_applied_is_reported() -> None:
    arriving = arriving_session(engine(b"b" * 16), 1)
    arriving.feed(encode_command(b"SET", b"a", b"x") + encode_command(b"INCR", b"a"))
    assert "incr" in arriving.applied_failure


def test_clients_wait_for_slots_that_are_held() -> None:
    source = engine(b"a" * 16)
    client = Session(source)
    client.feed(encode_command(b"SET", b"a", b"1"))
    slot = source.keyspace.slot_of(b"a")
    source.set_clock_ms(NOW_MS, 100)
    source.hold_slots([(slot, slot)], False, 1_000)
    assert client.feed(encode_command(b"GET", b"a")) == b"$1\r\n1\r\n"
    assert client.feed(encode_command(b"SET", b"b", b"2")) == b"+OK\r\n"
    assert client.feed(encode_command(b"INCR", b"a")) == b""
    assert client.stalled
    source.hold_slots([(slot, slot)], True, 1_000)
    other = Session(source)
    assert other.feed(encode_command(b"GET", b"a")) == b""
    source.release_slots([(slot, slot)])
    client.resume()
    assert client.feed(b"") == b":2\r\n"
    source.hold_slots([(slot, slot)], True, 1_000)
    source.set_clock_ms(NOW_MS, 2_000)
    assert client.feed(encode_command(b"GET", b"a")).startswith(b"-TRYAGAIN")


def test_what_a_slot_costs_is_counted_when_somebody_wants_to_know() -> None:
    source = engine(b"a" * 16)
    client = Session(source)
    slot = source.keyspace.slot_of(b"a")
    assert source.slot_costs(slot) is None
    source.measure_slots(True)
    request = encode_command(b"SET", b"a", b"1")
    client.feed(request)
    assert source.slot_costs(slot) == (0, len(request), len(b"+OK\r\n"))
    source.measure_slots(False)
    assert source.slot_costs(slot) is None


@pytest.mark.parametrize("write", [b"SET", b"RPUSH"])
def test_a_key_that_expired_at_time_zero_arrives_expired(write: bytes) -> None:
    source, target = engine(b"a" * 16), engine(b"b" * 16)
    Session(source).feed(encode_command(write, b"k", b"v"))
    assert source.keyspace.expire_at(0, b"k", 0)  # as memcached's `md k I T-1` leaves it
    writer, arriving = SlotWriter(source.keyspace, SLOTS, limit_bytes=1 << 30), arriving_session(target, 1)
    assert not writer.step(1 << 20)
    arriving.feed(writer.take())
    assert arriving.applied_failure == ""
    assert not target.keyspace.exists(1, b"k")


def test_arriving_keys_cause_no_notifications() -> None:
    target, replica = engine(b"a" * 16), engine(b"b" * 16)
    subscribers = [Session(target), Session(replica)]
    for each in subscribers:
        each.engine.observer.notify("KE$n")
        assert b"psubscribe" in each.feed(encode_command(b"PSUBSCRIBE", b"*"))
    arriving_session(target, 1).feed(encode_command(b"SET", b"k", b"1"))
    link = Session(replica)
    link.start_applying(0)
    link.feed(target.effects.read(0, 1 << 20))
    assert replica.keyspace.exists(1, b"k")
    assert [each.take_output() for each in subscribers] == [b"", b""]


@pytest.mark.parametrize("data", [b"SET a 1\r\n", b"*1\r\n$x\r\n"])
def test_a_damaged_stream_of_changes_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="no stream of commands"):
        SlotChanges(engine(b"a" * 16).registry, SLOTS).take(data)
