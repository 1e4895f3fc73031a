"""A full node holds more hashes, documents and pages, also beside an index."""

import json
import random

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from tests.support.engines import Clocked
from tests.support.records import record

LIMIT = 1 << 20
INDEX = b"FT.CREATE i PREFIX 1 k SCHEMA seen NUMERIC".split()
KINDS = {
    "session": lambda at: [b"HSET", b"k%d" % at, b"seen", b"%d" % at, b"user", record(at % 500)],
    "small hash": lambda at: [
        *(b"HSET", b"k%d" % at),
        *(str(word).encode() for pair in json.loads(record(at % 500)).items() for word in pair),
    ],
    "document": lambda at: [b"JSON.SET", b"k%d" % at, b"$", record(at % 500)],
    "page": lambda at: [b"SET", b"k%d" % at, b"".join(map(record, range(at, at + 80)))],
}

pytestmark = pytest.mark.slow


def node_with(policy="allkeys-lru"):
    node = Clocked("value-compression=yes", f"maxmemory={LIMIT}", hash_key=b"h" * 16)
    node.engine.evictor.set_policy(policy)
    node.engine.evictor.set_limit(LIMIT)
    return node


def rest(node):
    keyspace = node.engine.keyspace
    for _ in range(3):
        while node.engine.evictor.evict_some() | keyspace.compressor.work_some():
            pass
        while keyspace.indexer is not None and keyspace.indexer.work_some():
            pass


def fill(node, kind="session"):
    node.pipeline(list(map(KINDS[kind], range(60 if kind == "page" else 4_000))))
    rest(node)
    return node


def used_bytes(node):
    return node.engine.keyspace.memory()["used_bytes"]


@pytest.mark.parametrize("kind", KINDS)
def test_it_holds_twice_as_much(kind):
    node = fill(node_with(), kind)
    assert node.engine.keyspace.compressor.plain_bytes > 2.2 * LIMIT
    assert used_bytes(node) <= 1.01 * LIMIT
    assert audit(node.engine.keyspace) == []


def test_reading_and_touching_sessions_costs_no_key():
    node = fill(node_with())
    before = digest(node.engine.keyspace)
    for name in node.value(b"KEYS", b"*"):
        assert node.value(b"HGET", name, b"user") == record(int(name[1:]) % 500)
        assert node.value(b"HSET", name, b"seen", name[1:]) == 0
    assert digest(node.engine.keyspace) == before


def test_a_hash_that_did_not_shrink_is_tried_again_after_a_change():
    node = node_with()
    compressor = node.engine.keyspace.compressor
    for value, compressed_count in ((random.Random(1).randbytes(900), 0), (bytes(900), 1)):
        node.call(b"HSET", b"k", b"f", value)
        compressor.compress_all()
        assert compressor.value_count == compressed_count


@pytest.mark.parametrize("is_replica", [False, True])
def test_a_new_index_that_does_not_fit_stays_near_the_limit(is_replica):
    node = fill(node_with("noeviction"))
    node.engine.evictor.set_limit(0)
    assert node.call(*INDEX) == b"+OK\r\n"
    node.engine.evictor.set_limit(LIMIT * 5 // 4)
    node.engine.keyspace.replica_mode = is_replica
    rest(node)
    assert node.call(b"FT.SEARCH", b"i", b"*").startswith(b"-OOM the index is incomplete")
    assert used_bytes(node) < 1.7 * LIMIT
    node.engine.evictor.set_limit(8 * LIMIT)
    rest(node)
    assert node.value(b"FT.SEARCH", b"i", b"*", b"LIMIT", b"0", b"0") == [node.engine.keyspace.size(0)]
