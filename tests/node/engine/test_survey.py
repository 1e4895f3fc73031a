"""Figures that are found when INFO asks: beside what a plain count says."""

import random

import pytest

from node.engine.data.keyspace import Keyspace
from node.engine.data.survey import average_ttl_ms, pending_objects, spared_bytes

NOW_MS = 1_700_000_000_000


@pytest.fixture
def keyspace() -> Keyspace:
    return Keyspace(hash_key=bytes(16), clock_ms=NOW_MS)


@pytest.mark.parametrize("cluster", [False, True])
def test_the_mean_of_a_few_is_exact(cluster: bool) -> None:
    keyspace = Keyspace(cluster=cluster, databases=1, hash_key=bytes(16), clock_ms=NOW_MS)
    assert average_ttl_ms(keyspace, 0) == 0
    for number in range(3000):
        keyspace.set(0, b"stays:%d" % number, b"v")
    assert average_ttl_ms(keyspace, 0) == 0
    for number in range(100):
        keyspace.set(0, b"goes:%d" % number, b"v", NOW_MS + 1000 * (number + 1))
    for _ in range(5):  # wherever the last one ended
        assert average_ttl_ms(keyspace, 0) == 50_500
    keyspace.set_clock_ms(NOW_MS + 50_000)  # those whose time is over count no more
    assert average_ttl_ms(keyspace, 0) == 25_500
    keyspace.set_clock_ms(NOW_MS + 200_000)
    assert average_ttl_ms(keyspace, 0) == 0


def test_the_mean_of_many_is_near(keyspace: Keyspace) -> None:
    chance = random.Random(7)
    for number in range(30_000):
        keyspace.set(3, b"%d" % number, b"v", NOW_MS + chance.randrange(1, 2_000_000))
    readings = []
    for passed_ms in range(20):  # the clock chooses the sample
        keyspace.set_clock_ms(NOW_MS + passed_ms)
        readings.append(average_ttl_ms(keyspace, 3))
    assert max(readings) - min(readings) > 1000
    assert sum(readings) / 20 == pytest.approx(1_000_000, rel=0.05)
    assert average_ttl_ms(keyspace, 0) == 0
    with pytest.raises((IndexError, ValueError)):
        average_ttl_ms(keyspace, 16)


def test_what_waits_to_be_freed_is_counted_until_it_is(keyspace: Keyspace) -> None:
    assert (pending_objects(keyspace), spared_bytes(keyspace)) == (0, 0)
    for number in range(5000):
        keyspace.set(0, b"%d" % number, b"v")
    keyspace.clear(0)
    assert pending_objects(keyspace) == 5000
    while keyspace.free_some(1000):
        pass
    assert pending_objects(keyspace) == 0
