"""One index on one node: memory, backfill, slots, and searches that use the graph."""

from __future__ import annotations

import gc
import math
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from node.engine.data.hidden_databases import ARRIVED, ARRIVING, SERVED
from node.engine.requests.reply import CommandError
from node.engine.requests.slot_import import arriving_session
from node.lifecycle.housekeeping import Housekeeping
from node.search.local_index import LocalIndex
from node.search.query import And, Filter, Keys, Knn, Not, NumericRange, Query, TagMatch, VectorRange
from node.search.schema import NumericField, Schema, TagField, VectorField
from tests.fuzz.guide import Guide
from tests.node.engine.search.search_model import SearchNode, check_result, pack, read_documents, search
from tests.support.protocol import request


def schema_of(dimensions: int = 4) -> Schema:
    vector = VectorField(
        identifier=b"v", name=b"v", algorithm="HNSW", dimensions=dimensions, metric="L2", ef_construction=20
    )
    tag, number = TagField(identifier=b"t", name=b"t"), NumericField(identifier=b"n", name=b"n")
    return Schema(name=b"index", fields=(vector, tag, number))


def fill(node: SearchNode, count: int, dimensions: int = 4, first: int = 0) -> None:
    random = Random(first)
    for n in range(first, first + count):
        vector = pack(*(random.random() for _ in range(4))) * (dimensions // 4)
        assert node.run("HSET", f"k{n}", "v", vector, "t", n % 10, "n", n) == 3


def filled(count: int) -> tuple[SearchNode, LocalIndex]:
    """The index is created after the keys, and its backfill has not begun."""
    node = SearchNode()
    fill(node, count)
    return node, LocalIndex(node.engine, 0, schema_of())


def keys(index: LocalIndex, clause: Filter | None = None) -> set[bytes]:
    return {hit[0] for hit in search(index, Query(clause, limit=10_000, load=())).hits}


def test_every_way_of_filtering_finds_the_nearest_live_keys() -> None:
    node, index = filled(1500)
    node.settle()
    middle = pack(0.5, 0.5, 0.5, 0.5)
    for hit in search(index, Query(None, Knn(0, 6, 40), middle)).hits:
        node.run("PEXPIRE", hit[0], 1)
    node.wait(5)
    queries = [
        Query(clause, nearest, middle)
        for clause in (None, TagMatch(1, (b"3",)), NumericRange(2, 0, 1300), Not(NumericRange(2, 3, 2000)))
        for nearest in (Knn(0, 10, 60), VectorRange(0, 0.15, 0.2))
    ]
    results = [search(index, each) for each in queries]
    documents = read_documents(node, index.schema)
    for query, result in zip(queries, results, strict=True):
        check_result(index.schema, documents, query, result)


def test_a_search_completes_the_backfill_in_steps_unless_partial_results_are_wanted() -> None:
    _, index = filled(2000)
    assert 0 < index.stats().backfill_progress < 0.2
    assert 0 < search(index, Query(), partial=True).total < 400
    steps: list[int] = []
    assert search(index, Query(), lambda: steps.append(1)).total == 2000
    assert len(steps) > 5
    stats = index.stats()
    assert (stats.documents, stats.records, stats.backfill_progress, stats.pending) == (2000, 6000, 1, 0)


def test_a_running_search_survives_a_flush_and_reports_a_drop() -> None:
    node, index = filled(1000)
    node.settle()
    everything = Query(None, Knn(0, 1000, 10), pack(0, 0, 0, 0), 1000)

    def flush() -> None:
        node.run("FLUSHALL")
        fill(node, 1)
        node.settle()

    assert search(index, everything, flush).total == 1
    fill(node, 1000, first=1)
    with pytest.raises(CommandError, match="dropped"):
        search(index, everything, index.drop)


def test_a_running_search_does_not_answer_from_a_half_loaded_replica() -> None:
    node, index = filled(1000)
    node.settle()

    def begin_full_sync() -> None:
        node.engine.loading = True
        node.engine.keyspace.clear(-1)

    with pytest.raises(CommandError, match="LOADING"):
        search(index, Query(limit=1000), begin_full_sync)


def test_a_key_with_a_bad_value_is_counted_and_left_out_until_it_is_mended() -> None:
    node, index = filled(1)
    node.settle()
    bad = [("v", pack(1, 2, 3)), ("v", pack(1, 2, 3, math.inf)), ("n", "nan"), ("t", bytes(1 << 20))]
    for failures, (name, value) in enumerate(bad, 1):
        node.run("HSET", "k0", name, value)
        assert (keys(index), index.stats().failures) == (set(), failures)
        node.run("HDEL", "k0", name, "other")
        node.run("HSET", "k0", "kept", 1)
        assert keys(index) == {b"k0"}
    with pytest.raises(CommandError, match="NaN"):
        search(index, Query(None, Knn(0, 1, 1), pack(0, 0, 0, math.nan)))


def test_a_vector_whose_bytes_spell_an_integer_is_found() -> None:
    node = SearchNode()
    index = LocalIndex(node.engine, 0, schema_of(1))
    for vector in (b"1234", b"1234", b"9999", b"abcd", b"1239"):
        node.run("HSET", "k", "v", vector)
        assert search(index, Query(None, Knn(0, 1, 1), vector, load=())).hits == [(b"k", 0, None, ())]
        node.settle()


def test_the_index_of_hashes_does_not_store_vectors_a_second_time() -> None:
    node = SearchNode()
    fill(node, 500, 384)
    before_bytes = node.used_bytes
    index = LocalIndex(node.engine, 0, schema_of(384))
    assert len(keys(index)) == 500
    node.run("PEXPIRE", "k1", 1000)
    node.run("PERSIST", "k1")
    assert node.used_bytes - before_bytes == index.stats().memory_bytes < 500 * 384
    index.drop()
    node.engine.evictor.set_policy("allkeys-lru")
    node.engine.evictor.set_limit(before_bytes)
    node.settle()
    assert (node.used_bytes, node.run("DBSIZE")) == (before_bytes, 500)


def test_the_backfill_stops_at_maxmemory_and_continues_when_there_is_room() -> None:
    node, index = filled(1500)
    limit_bytes = node.used_bytes + 100_000
    node.engine.evictor.set_limit(limit_bytes)
    node.settle()
    assert node.used_bytes < limit_bytes + 50_000
    with pytest.raises(CommandError, match="OOM the index is incomplete"):
        keys(index)
    assert 0 < search(index, Query(), partial=True).total < 1500
    node.engine.evictor.set_policy("allkeys-lru")
    for first in (2000, 3000):
        node.settle()
        assert 0.9 * limit_bytes < node.used_bytes <= limit_bytes
        assert keys(index) == set(node.run("KEYS", "*"))
        fill(node, 300, first=first)


def test_a_mass_expiry_leaves_no_backlog_for_the_next_search() -> None:
    node, index = filled(1000)
    node.settle()
    for n in range(1000):
        node.run("PEXPIRE", f"k{n}", 1)
    node.wait(5)
    housekeeping = Housekeeping(node.engine, now_ms=0, work_us=lambda: 0, clock_us=lambda: 0)
    while housekeeping.step():
        assert index.stats().pending < 60
    assert node.run("DBSIZE") == 0


def test_a_key_whose_content_is_returned_counts_as_used() -> None:
    node, index = filled(2)
    node.wait(100_000)
    search(index, Query(TagMatch(1, (b"0",))))
    assert node.run("OBJECT", "IDLETIME", "k0") == 0 < node.run("OBJECT", "IDLETIME", "k1")


def test_only_served_keys_of_our_slots_are_found() -> None:
    node = SearchNode("cluster-enabled=yes")
    engine, keyspace = node.engine, node.engine.keyspace
    engine.set_owners([b"127.0.0.1:1", b"127.0.0.1:2"])
    engine.set_self_owner(0, True)
    engine.set_slot_range(0, 16383, 1)
    index, slot = LocalIndex(engine, 0, schema_of()), keyspace.slot_of(b"k")
    old, new = TagMatch(1, (b"old",)), TagMatch(1, (b"new",))

    def arrive(tag: bytes) -> None:
        arriving_session(engine, ARRIVING).feed(request((b"HSET", b"k", b"t", tag, b"v", bytes(16))))

    arrive(b"old")
    assert (keys(index), index.stats().documents) == (set(), 0)
    keyspace.shift_slot(ARRIVING, ARRIVED, slot)
    engine.set_slot_range(slot, slot, 0)
    assert keys(index) == set()
    keyspace.shift_slot(ARRIVED, SERVED, slot)
    assert (keys(index), index.stats().documents) == ({b"k"}, 1)
    arrive(b"new")
    keyspace.shift_slot(ARRIVING, ARRIVED, slot)
    assert (keys(index, old), keys(index, new)) == ({b"k"}, set())
    keyspace.shift_slot(SERVED, ARRIVING, slot)
    assert keys(index) == set()
    keyspace.shift_slot(ARRIVED, SERVED, slot)
    assert (keys(index, old), keys(index, new)) == (set(), {b"k"})
    keyspace.delete(ARRIVING, b"k")
    assert keys(index, new) == {b"k"}
    engine.set_slot_range(slot, slot, 1)
    assert keys(index) == set()
    engine.set_importing(slot, True)
    assert keys(index) == {b"k"}
    node.settle()


def test_a_count_skips_keys_of_an_arriving_slot_whose_fields_expire() -> None:
    node = SearchNode("cluster-enabled=yes")
    engine = node.engine
    engine.set_owners([b"127.0.0.1:1", b"127.0.0.1:2"])
    engine.set_self_owner(0, True)
    engine.set_slot_range(0, 16383, 0)
    index, slot = LocalIndex(engine, 0, schema_of()), engine.keyspace.slot_of(b"k")
    engine.set_slot_range(slot, slot, 1)
    arriving = arriving_session(engine, ARRIVING)
    for number in range(3000):
        key, value = b"{k}%d" % number, 1_700_000_000 + number % 1000
        assert node.run("HSET", f"{{here}}{number}", "n", value) == 1
        arriving.feed(b"HSET %b n %d x 1\r\nHPEXPIREAT %b 9999999999999 FIELDS 1 x\r\n" % (key, value, key))
    node.settle()
    assert search(index, Query(NumericRange(2, 1_700_000_100, math.inf), limit=10, load=())).total == 2700


def test_an_engine_is_collected_together_with_its_indexes_and_searches() -> None:
    node, index = filled(500)
    node.settle()
    cycle: list[object] = [steps := index.search(Query(None, Knn(0, 500, 10), bytes(16), 500))]
    cycle.append(cycle)
    next(steps)
    address, kind = id(node.engine.keyspace), type(node.engine.keyspace)
    del node, index, steps, cycle
    gc.collect()
    assert not [each for each in gc.get_objects() if type(each) is kind and id(each) == address]


REFUSED_MEMORY = """
import contextlib, resource
from tests.node.engine.search.test_local_index import *

node = SearchNode()
fill(node, 3000, 16)
keyspace, index = node.engine.keyspace, LocalIndex(node.engine, 0, schema_of(16))
index.stats()
fillers = [b"filler%d" % n for n in range(4000)]
limits = resource.getrlimit(resource.RLIMIT_AS)
mapped = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (mapped + (3 << 20), limits[1]))
with contextlib.suppress(MemoryError):
    for name in fillers:
        keyspace.set(1, name, bytes(7900))
refusals = 0
for n, name in enumerate(fillers[:300]):
    keyspace.delete(1, name)
    keyspace.delete(0, b"k%d" % n)
    keyspace.indexer.work_some()
    try:
        search(index, Query())
    except MemoryError:
        refusals += 1
resource.setrlimit(resource.RLIMIT_AS, limits)
assert refusals > 10, refusals
query = Query(TagMatch(1, (b"1",)), Knn(0, 300, 300), bytes(64), 300)
check_result(index.schema, read_documents(node, index.schema), query, search(index, query))
assert len(keys(index)) == 2700
index.drop()
node.settle()
"""


@pytest.mark.extended
@pytest.mark.skipif(Guide().informed, reason="the sanitizers cannot run with a limit on address space")
def test_the_index_is_complete_again_after_the_system_refused_memory() -> None:
    root = Path(__file__).parents[4]
    done = subprocess.run([sys.executable, "-c", REFUSED_MEMORY], cwd=root, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()


def test_named_keys_are_found_without_a_walk_over_the_index() -> None:
    _, index = filled(3000)
    names = Keys((b"none", b"k3", *(b"k%d" % n for n in range(40))))
    assert keys(index, And((TagMatch(1, (b"3",)), names))) == {b"k3", b"k13", b"k23", b"k33"}
    steps: list[int] = []
    assert search(index, Query(names, load=()), lambda: steps.append(1)).total == 40
    assert len(steps) <= 1
