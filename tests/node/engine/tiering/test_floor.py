"""Keys are evicted only while no value can move to disk, and a disk without free blocks counts as full."""

import os
import tempfile

import pytest

from node.engine.data.audit import audit
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.tiering.disk import Disk
from node.engine.tiering.tier import Tier
from tests.support.namespace_engine import OK, shared, write
from tests.support.oracle import COLD, Ours
from tests.support.tiering import value_of

LIMIT = 1 << 20


def tiered(policy="allkeys-lru", disk_bytes=64 << 20):
    """Its background never runs, as on a machine that is too busy for it."""
    ours = shared(policy=policy, maxmemory=LIMIT)
    with tempfile.TemporaryFile() as file:
        Tier(ours.engine, Disk(os.dup(file.fileno()), align_bytes=512), disk_bytes)
    return ours


@pytest.mark.parametrize("how", ["deleted", "overwritten"])
def test_an_old_measure_of_what_cannot_move_evicts_nothing(how):
    ours = tiered()
    write(ours, b"small:", range(20_000), len_bytes=40)  # too small to move
    keyspace = ours.engine.keyspace
    assert keyspace.evicted > 0
    names = keyspace.scan(0, 0, 1 << 20)[1]
    ours.call(b"DEL", *names[: len(names) // 4 if how == "deleted" else 0], b"none")
    if how == "overwritten":
        ours.call(b"MSET", *(word for name in names[::2] for word in (name, bytes(100))))
    evicted = keyspace.evicted
    assert write(ours, b"large:", range(600), len_bytes=1000) == {OK}
    assert keyspace.evicted == evicted
    assert audit(keyspace) == []


def test_a_disk_without_free_blocks_is_full_until_values_are_deleted():
    ours = tiered("noeviction", 32 << 20)
    tier = ours.engine.keyspace.tier
    replies = [ours.call(b"SETRANGE", b"%d" % number, b"600000", b"x") for number in range(40)]
    assert replies[-1].startswith(b"-OOM")
    assert tier.is_full
    assert tier.stored_bytes < tier.capacity_bytes * 3 // 4
    ours.call(b"DEL", *(b"%d" % number for number in range(20)))
    assert not tier.is_full


@pytest.mark.parametrize("target", [b"new", b"1"])
@pytest.mark.parametrize("how", [b"AND", b"OR", b"XOR", b"ONE", b"DIFF", b"DIFF1", b"ANDOR"])
def test_bitop_reads_one_value_at_a_time_with_the_same_result(how, target):
    results = []
    for ours in (Ours(), Ours(*COLD)):
        for name, len_bytes in enumerate((9000, 70_000, 20_000, 3)):
            ours.call(b"SET", b"%d" % name, value_of(name, len_bytes))
        for names in ([b"0", b"1", b"2"], [b"3", b"none", b"1", b"1", b"0"], [b"1", b"1", b"1"]):
            results.append(ours.pipeline([[b"BITOP", how, target, *names], [b"GET", target]]))
    assert results[:3] == results[3:]


def test_a_cold_value_can_be_replaced_near_a_quota():
    ours = tiered()
    set_namespaces(ours.engine, [Limits("s", 0, (b"s:",), 4_150_000, evicts=False)])
    assert {ours.call(b"SET", b"s:%d" % (number % 10), bytes(400_000)) for number in range(20)} == {OK}


def test_bitop_leaves_its_operands_on_disk():
    ours, names = tiered(), [b"day:%d" % number for number in range(100)]
    ours.pipeline([[b"SETBIT", name, b"800000", b"1"] for name in names])
    assert ours.value(b"BITOP", b"OR", b"any", *names) == 100_001
    assert ours.engine.keyspace.memory()["used_bytes"] < 2 * LIMIT


def test_a_read_of_a_value_that_stays_on_disk_is_a_use():
    ours, names = tiered("allkeys-lfu"), [b"key:%d" % number for number in range(300)]
    ours.engine.evictor.set_frequency(0, 0)  # every use counts
    write(ours, b"key:", range(300), len_bytes=10_000)
    ours.call(b"MGET", *names)
    assert {ours.value(b"OBJECT", b"FREQ", name) for name in names} == {6}
