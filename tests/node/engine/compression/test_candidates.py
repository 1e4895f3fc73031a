"""Which values a full node compresses, and when it stops trying."""

import random

import pytest

from node.engine.namespaces.limits import Limits
from node.memory.compression import info_fields
from tests.support.namespace_engine import OK, shared, write
from tests.support.records import record, writes

LIMIT = 2 << 20
PLAIN_KEYS = LIMIT // 950  # about what fits without compression

pytestmark = pytest.mark.slow


def node_with(*limits, policy="allkeys-lru"):
    return shared(*limits, policy=policy, maxmemory=LIMIT, settings=["value-compression=yes"])


def figure(node, name):
    return dict(info_fields(node.engine))[f"compression_{name}"]


@pytest.mark.parametrize("among", ["records", "tiny keys"])
def test_a_hash_that_is_edited_all_the_time_stays_plain(among):
    node = node_with(policy="noeviction")
    node.call(b"HSET", b"hot", b"data", b"".join(map(record, range(20))))
    write(node, b"tiny", range(LIMIT // 40), len_bytes=1)
    node.engine.evictor.set_policy("allkeys-lru")
    others = writes(range(5_000)) if among == "records" else [[b"INCR", b"n%d" % at] for at in range(5_000)]
    node.pipeline([each for other in others for each in ([b"HINCRBY", b"hot", b"count", b"1"], other)])
    assert node.engine.keyspace.evicted > 0
    assert node.value(b"HLEN", b"hot") == 2
    assert 0 < figure(node, "decompressions") < 30


def test_it_seldom_tries_random_values_and_soon_notices_records():
    node, chance = node_with(), random.Random(1)
    noise = [[b"SET", b"r%d" % number, chance.randbytes(900)] for number in range(4 * PLAIN_KEYS)]
    node.pipeline(noise[:-PLAIN_KEYS])
    node.call(b"CONFIG", b"RESETSTAT")
    node.pipeline(noise[-PLAIN_KEYS:])
    assert 0 < figure(node, "failures") < PLAIN_KEYS // 20
    node.pipeline(writes(range(PLAIN_KEYS)))
    assert figure(node, "values") > PLAIN_KEYS // 2


@pytest.mark.parametrize("kept_by", ["policy", "namespace"])
def test_batches_are_not_refused_while_compression_can_make_room(kept_by):
    node = (
        node_with(policy="noeviction")
        if kept_by == "policy"
        else node_with(Limits("k", 0, (b"k",), 0, False))
    )
    for first in range(0, 2 * PLAIN_KEYS, 200):
        pairs = [word for _, *pair in writes(range(first, first + 200)) for word in pair]
        assert node.call(b"MSET", *pairs) == OK
        assert node.engine.keyspace.memory()["used_bytes"] < LIMIT + 250_000
