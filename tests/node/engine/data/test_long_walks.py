"""Work on many keys or elements halts at checkpoints, or is left to the background."""

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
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
