"""A full node holds more hashes, documents and pages, also beside an index or an older replica."""

import json
import random

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.replication.link import COMPRESSION_CAPABILITY
from node.replication.older_compression import RETURN_MS, OlderCompression
from node.replication.source import Replica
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


def replica(*capabilities, port=7000):
    return Replica(1, "", 0, port=port, member_id="m", capabilities=frozenset(capabilities))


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


@pytest.mark.parametrize("kind", ["session", "page"])
def test_an_older_replica_gets_only_what_it_can_hold(kind):
    node = fill(node_with(), kind)
    older, compressor = OlderCompression(node.engine), node.engine.keyspace.compressor
    assert "Upgrade it" in older.refusal(replica(), 0)
    redis = Replica(1, "", 0, port=7000)
    for other in (replica(COMPRESSION_CAPABILITY), replica(port=0), redis):
        assert older.refusal(other, 0) is None
    older.note([], RETURN_MS - 1)
    while compressor.value_count:
        rest(node)
    assert older.refusal(replica(), 0) is None
    fill(node, kind)
    assert compressor.plain_bytes <= 1.01 * LIMIT
    older.note([replica(COMPRESSION_CAPABILITY)], RETURN_MS)
    fill(node, kind)
    assert compressor.plain_bytes > 2 * LIMIT


def test_a_demoted_primary_compresses_all_that_its_successor_may_send():
    node = node_with()
    older, keyspace = OlderCompression(node.engine), node.engine.keyspace
    older.note([replica()], 0)
    for is_replica, compressed_count in ((False, 0), (True, 1)):
        node.call(b"HSET", b"zeros", b"f", bytes(900))
        keyspace.replica_mode = is_replica
        older.note([], 1)
        keyspace.compressor.compress_all()
        assert keyspace.compressor.value_count == compressed_count


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_writes_go_on_beside_an_older_replica_that_can_never_fit(policy):
    node = node_with(policy)
    node.pipeline(list(map(KINDS["session"], range(1_500))))
    older = OlderCompression(node.engine)

    def is_admitted():
        for _ in range(100):
            if older.refusal(replica(), 0) is None:
                return True
            rest(node)
        return False

    assert not is_admitted()
    assert node.call(*KINDS["session"](1_500)) == b":2\r\n"
    node.engine.evictor.set_policy("allkeys-lru")
    assert is_admitted()
