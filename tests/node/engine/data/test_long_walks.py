"""Work on many keys or elements halts at checkpoints, or is left to the background."""

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.data.survey import pending_objects
from node.engine.memory.checkpoints import in_steps
from tests.support.engines import Clocked

NUMBERS = [b"%d" % number for number in range(120_000)]


def halt_count(function):
    return len(list(in_steps(function)))


@pytest.mark.parametrize("now_ms", [1, 9], ids=["live", "expired"])
@pytest.mark.parametrize(
    "walk", [digest, lambda keys: keys.keys_in_slot(0, keys.slot_of(b"a"), 1 << 30)], ids=["digest", "slot"]
)
def test_a_walk_over_many_keys_halts(walk, now_ms):
    keyspace = Keyspace(cluster=True)
    for number in NUMBERS:
        keyspace.set(0, b"{a}" + number, b"v", 5)
    keyspace.set_clock_ms(now_ms)
    assert halt_count(lambda: walk(keyspace)) >= 10


@pytest.mark.parametrize("head", [b"SADD k", b"RPUSH k", b"XADD k *"])
def test_a_digest_halts_within_a_collection(head):
    ours = Clocked()
    ours.call(*head.split(), *NUMBERS)
    assert halt_count(lambda: digest(ours.engine.keyspace)) >= 10


@pytest.mark.parametrize("exists", [False, True])
@pytest.mark.parametrize("name", [b"SADD", b"RPUSH", b"HSET"])
def test_added_elements_count_by_their_size(name, exists):
    ours = Clocked()
    if exists:
        ours.call(name, b"k", b"a", b"b")
    elements = [number.ljust(10_000) for number in NUMBERS[:500]]
    assert halt_count(lambda: ours.call(name, b"k", *elements)) >= 10


def test_a_huge_value_that_is_not_stored_is_freed_in_the_background():
    ours = Clocked()
    keyspace = ours.engine.keyspace
    ours.call(b"SADD", b"k", *NUMBERS)
    assert ours.call(b"RESTORE", b"expired", b"1", ours.value(b"DUMP", b"k"), b"ABSTTL") == b"+OK\r\n"
    assert pending_objects(keyspace) == 1
    while keyspace.free_some(10_000):
        pass
    assert (pending_objects(keyspace), audit(keyspace)) == (0, [])


def test_a_huge_value_that_a_load_leaves_out_is_freed_as_the_load_goes_on():
    ours, keyspace = Clocked(), Keyspace()
    for key in (b"a", b"b", b"c"):
        ours.call(b"SADD", key, *NUMBERS)
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        data = b""
        while writer.step(1 << 20):
            data += writer.take()
        data += writer.take()
    decoder, pending = Decoder(keyspace, keep_expired=True, slots=[0]), set()
    for at in range(0, len(data), 10_000):
        decoder.feed(data[at : at + 10_000])
        pending.add(pending_objects(keyspace))
    assert (decoder.done, pending, audit(keyspace)) == (True, {0, 1}, [])


def test_a_hash_that_does_not_fit_is_freed_in_the_background():
    ours = Clocked()
    ours.engine.evictor.set_limit(1 << 20)
    assert ours.call(b"HSET", b"k", *NUMBERS).startswith(b"-OOM")
    assert (pending_objects(ours.engine.keyspace), audit(ours.engine.keyspace)) == (1, [])


def test_a_walk_over_expired_fields_halts():
    ours = Clocked()
    ours.call(b"HSET", b"k", b"live", b"v", *NUMBERS)
    ours.call(b"HPEXPIRE", b"k", b"1", b"FIELDS", b"60000", *NUMBERS[::2])
    ours.advance(5)
    assert halt_count(lambda: ours.call(b"HKEYS", b"k")) >= 10


def test_the_members_that_a_cut_keeps_count_by_their_size():
    ours = Clocked()
    ours.call(b"ZADD", b"k", *NUMBERS)
    for number in NUMBERS[:500]:
        ours.call(b"ZADD", b"k", b"-1", number.ljust(10_000))
    assert halt_count(lambda: ours.call(b"ZREMRANGEBYRANK", b"k", b"500", b"-1")) >= 10
