"""A node that loads a snapshot uses its HNSW graphs, as far as they suit the keys."""

import struct
from random import Random

import pytest

from client.connection import Connection
from client.resp import encode_command
from node.engine.data.accounts import HeapAccounts
from node.search.local_index import LocalIndex
from node.search.query import Knn, Query
from node.search.schema import Schema, VectorField
from node.search_hooks import search_service
from node.server import Node
from tests.node.engine.search.search_model import SearchNode, pack, search
from tests.support.in_process import TIMEOUT_MS, call, start_node
from tests.support.live_files import copy_files
from tests.support.waiting import until

COUNT = 600


def vector(number: int) -> bytes:
    random = Random(number)
    return pack(*(random.random() for _ in range(8)))


def indexed(numbers: dict[int, int], number_type: str = "FLOAT32") -> tuple[SearchNode, LocalIndex]:
    """`numbers` has the seed of the vector for each key. No vector is linked yet."""
    node = SearchNode()
    for key, seed in numbers.items():
        node.run("HSET", key, "v", vector(seed))
    dimensions = 8 if number_type == "FLOAT32" else 32
    options = {"algorithm": "HNSW", "dimensions": dimensions, "metric": "COSINE", "number_type": number_type}
    field = VectorField(identifier=b"v", name=b"v", m=6, **options)
    return node, LocalIndex(node.engine, 0, Schema(name=b"i", fields=(field,)))


def work(node: SearchNode) -> int:
    """Does the background work, and returns the number of its steps."""
    steps = 0
    while node.engine.keyspace.indexer.work_some():
        steps += 1
    node.settle()
    return steps


def saved(number_type: str = "FLOAT32") -> tuple[list[bytes], int]:
    node, index = indexed({number: number for number in range(COUNT)}, number_type)
    steps = work(node)
    return [piece for _, piece in index.graph_pieces()], steps


def check_found(index: LocalIndex, numbers: dict[int, int]) -> None:
    for key, seed in numbers.items():
        assert search(index, Query(None, Knn(0, 1, 40), vector(seed), load=())).hits[0][0] == b"%d" % key


@pytest.mark.parametrize("number_type", ["FLOAT32", "UINT8"])
def test_a_saved_graph_spares_the_linking(number_type: str) -> None:
    pieces, linking_steps = saved(number_type)
    node, index = indexed({number: number for number in range(COUNT)}, number_type)
    index.take_graph(0, list(pieces))
    assert work(node) < linking_steps / 3
    assert sum(len(piece) for _, piece in index.graph_pieces()) == sum(map(len, pieces))


@pytest.mark.parametrize("end", ["adopted", "dropped", "flushed"])
def test_a_saved_graph_is_used_memory_until_its_end_and_evicts_nothing(end: str) -> None:
    pieces = saved()[0]
    node, index = indexed({number: number for number in range(COUNT)})
    before = HeapAccounts(node.engine.keyspace)
    index.take_graph(0, pieces)
    after = HeapAccounts(node.engine.keyspace)
    assert after.used - before.used >= sum(map(len, pieces))
    assert after.wanted == before.wanted
    if end == "dropped":
        index.drop()
    elif end == "flushed":
        node.run("FLUSHALL")
    work(node)
    after = HeapAccounts(node.engine.keyspace)
    assert after.used == after.wanted


@pytest.mark.parametrize("changed", [20, 400])
def test_keys_that_differ_from_the_saved_graph_are_found_too(changed: int) -> None:
    numbers = {key: key + COUNT * (key < changed) * 2 for key in range(10, COUNT + 10)}
    node, index = indexed(numbers)
    index.take_graph(0, saved()[0])
    work(node)
    check_found(index, numbers)


def test_a_missing_vector_with_too_many_links_costs_less_than_linking_anew() -> None:
    pieces, linking_steps = saved()
    numbers = {number: number for number in range(COUNT)}
    node, index = indexed(numbers)
    head = struct.pack("=4I", COUNT, 0, 1, 0)  # two layers, and no key
    links = struct.pack("=10001I", 10_000, *(each % COUNT for each in range(10_000)))

    index.take_graph(0, [*pieces, head + links + links])

    assert work(node) < linking_steps
    check_found(index, numbers)


def test_damaged_pieces_and_writes_while_loading_do_no_harm() -> None:
    pieces, random = saved()[0], Random(1)
    for damaged in (False, *[True] * 5):
        numbers = {number: number for number in range(COUNT)}
        node, index = indexed(numbers)
        last = bytearray(pieces[-1])
        for _ in range(3 * damaged):
            last[random.randrange(len(last))] = random.randrange(256)
        index.take_graph(0, [*pieces[:-1], bytes(last)])
        for key in random.sample(range(COUNT), 50):
            node.engine.keyspace.indexer.work_some()
            numbers[key] += COUNT
            node.run("DEL", key) if key % 2 else None
            node.run("HSET", key, "v", vector(numbers[key]))
        work(node)
        check_found(index, numbers)


def graph_of(node: Node) -> bytes:
    index = search_service(node.engine).indexes.built.get((0, b"i"))
    return b"".join(piece for _, piece in index.graph_pieces()) if index else b""


async def test_a_restart_and_a_replica_get_the_graph(nursery, tmp_path, monkeypatch) -> None:
    node, address = await start_node(nursery, tmp_path)
    await call(address, "FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2")
    connection = await Connection.open(address, TIMEOUT_MS)
    writes = [encode_command("HSET", b"%d" % number, "v", vector(number)) for number in range(200)]
    await connection.pipeline(writes, timeout_ms=TIMEOUT_MS)
    connection.abandon()
    await until(lambda: not node.engine.keyspace.indexer.work_some(), "the vectors are linked")
    taken, take_graph = [], LocalIndex.take_graph

    def note(index: LocalIndex, field: int, pieces: list[bytes]) -> None:
        taken.append(b"".join(pieces))
        take_graph(index, field, pieces)

    monkeypatch.setattr(LocalIndex, "take_graph", note)
    assert await call(address, "SAVE") == b"OK"
    directory = copy_files(node.config.text("dir"), tmp_path / "copy")
    restarted, _ = await start_node(nursery, tmp_path, f"dir={directory}")
    replica, replica_address = await start_node(nursery, tmp_path)
    await call(replica_address, f"REPLICAOF 127.0.0.1 {address.port}")
    for other in (restarted, replica):
        await until(
            lambda other=other: len(graph_of(other)) == len(graph_of(node)), "the same links", within_s=15
        )
    assert taken == [graph_of(node)] * 2


def linked(points: dict[int, bytes], pieces: list[bytes] | None = None) -> tuple[SearchNode, LocalIndex]:
    node = SearchNode()
    dimensions = len(next(iter(points.values()))) // 4
    options = {"algorithm": "HNSW", "dimensions": dimensions, "metric": "L2", "ef_construction": 40}
    field = VectorField(identifier=b"v", name=b"v", m=6, **options)
    schema = Schema(name=b"i", fields=(field,))
    index = None if pieces else LocalIndex(node.engine, 0, schema)
    for key, point in points.items():
        node.run("HSET", key, "v", point)
    if index is None:
        index = LocalIndex(node.engine, 0, schema)
        index.take_graph(0, pieces)
    work(node)
    return node, index


def recall(index: LocalIndex, points: dict[int, bytes]) -> float:
    """The share of the keys that a search for their own vector finds, at the default effort."""
    hits = {
        key: search(index, Query(None, Knn(0, 1, 10), each, load=())).hits for key, each in points.items()
    }
    return sum(found[0][0] == b"%d" % key for key, found in hits.items()) / len(points)


SHAPES = {
    "line": lambda key: pack(key, 0),
    "band": lambda key: pack(key // 4, key % 4),
    "cloud": vector,
}


@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize(("stretch", "is_shuffled"), [(4, False), (20, False), (20, True), (100, False)])
def test_keys_that_are_gone_since_the_save_cost_no_more_recall_than_their_deletion(
    shape: str, stretch: int, is_shuffled: bool
) -> None:
    keys = Random(1).sample(range(1200), 1200) if is_shuffled else range(1200)
    points = {key: SHAPES[shape](key) for key in keys}
    kept = {key: point for key, point in points.items() if key // stretch % 12 != 5}
    node, original = linked(points)
    pieces = [piece for _, piece in original.graph_pieces()]
    node.run("DEL", *(points.keys() - kept.keys()))
    work(node)

    _node, loaded = linked(kept, pieces)

    assert recall(loaded, kept) >= recall(original, kept) - 0.002
