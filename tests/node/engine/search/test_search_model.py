"""Random writes of every kind and random queries, compared with a brute-force search."""

from __future__ import annotations

import json
import math
import os
from random import Random
from typing import Any

import msgspec
import pytest

from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.requests.reply import CommandError
from node.search import local_index
from node.search.local_index import LocalIndex
from node.search.query import And, Filter, Knn, Not, NumericRange, Or, Query, TagMatch, TextMatch, VectorRange
from node.search.schema import NumericField, Schema, TagField, TextField, VectorField
from tests.node.engine.search.search_model import (
    SearchNode,
    check_result,
    matches,
    pack,
    read_documents,
    search,
)
from tests.support.seeds import seeds

SEEDS = seeds(int(os.environ.get("GRAPEVINE_SEARCH_SEEDS", "4")))
HASHES = Schema(
    name=b"hashes",
    prefixes=(b"a:", b"b:"),
    fields=(
        TagField(identifier=b"tag", name=b"tag"),
        TagField(identifier=b"code", name=b"code", separator=b";", case_sensitive=True),
        TextField(identifier=b"text", name=b"text"),
        NumericField(identifier=b"n", name=b"n"),
        VectorField(identifier=b"v", name=b"v", algorithm="HNSW", dimensions=3, metric="L2", m=3),
        VectorField(identifier=b"w", name=b"w", algorithm="FLAT", dimensions=3, metric="COSINE"),
        VectorField(identifier=b"v", name=b"v", algorithm="HNSW", dimensions=3, metric="IP"),
    ),
)
DOCUMENTS = Schema(
    name=b"documents",
    key_type="JSON",
    prefixes=(b"a:", b"c:"),
    fields=tuple(msgspec.structs.replace(each, identifier=b"$." + each.name) for each in HASHES.fields),
)
NAMES = ("tag", "code", "text", "n", "v", "w", "other")
WORDS = [each.encode() for each in ("red", "Red", "re", "r", "reed", "blue", "ÄPFEL", "äpfel", "7", "x y")]
BINARY_WORDS = [*WORDS, b"\xff", b"\xfe\x01", b"re\xffblue", b"\0"]
NUMBERS = (-1e300, -2, -0.0, 0, 1, 1.5, 7, 1e15, 1e15 + 1)


def _vector(random: Random) -> list[int]:
    return [random.randint(-4, 4) for _ in range(3)]


def _text(random: Random, words: list[bytes]) -> bytes:
    text = random.choice([b",", b" , ", b";", b" "]).join(random.choices(words, k=random.randrange(4)))
    return text + b"," + b"long" * 1600 if random.random() < 0.03 else text


def _hash_value(random: Random, name: str, bad_share: float = 0.03) -> object:
    if random.random() < bad_share:
        return random.choice([b"", b"nan", b"short", pack(1, math.nan, 1), pack(1, 2, 3, 4)])
    if name in "vw":
        return pack(*_vector(random))
    return random.choice([*NUMBERS, "inf", "-inf"]) if name == "n" else _text(random, BINARY_WORDS)


def _json_value(random: Random, name: str) -> Any:
    if random.random() < 0.04:
        return random.choice([None, "word", 5, [1, 2]])
    if name in "vw":
        return _vector(random)
    values = [random.choice(NUMBERS) if name == "n" else _text(random, WORDS).decode() for _ in range(2)]
    return random.choice([values, values[0]])


def write(node: SearchNode, random: Random) -> None:
    key, other = (f"{random.choice('aabc')}:{random.randrange(40)}" for _ in range(2))
    name, names = random.choice(NAMES), random.sample(NAMES, random.randint(1, 7))
    pairs = [word for each in names for word in (each, _hash_value(random, each))]
    document = json.dumps({each: _json_value(random, each) for each in names})
    script = "redis.call('DEL', KEYS[1]); redis.call('HSET', KEYS[1], unpack(ARGV))"
    choices: list[list[tuple[object, ...]]] = [
        *[[("HSET", key, *pairs)], [("JSON.SET", key, "$", document)]] * 5,
        [("HDEL", key, *names)],
        [("HINCRBY", key, "n", 1)],
        [("HSETEX", key, "PX", 20, "FIELDS", 1, name, _hash_value(random, name, 0))],
        [("HPERSIST", key, "FIELDS", 1, name)],
        [("JSON.SET", key, f"$.{name}", json.dumps(_json_value(random, name)))],
        [("JSON.NUMINCRBY", key, "$.v[0]", 1)],
        [("JSON.DEL", key, f"$.{name}")],
        [("PEXPIRE", key, random.randrange(40))],
        [("PERSIST", key)],
        [("UNLINK", key, other)],
        [("SET", key, "string", "PX", 5)],
        [("RENAME", key, other)],
        [("COPY", key, other, "REPLACE")],
        [("MOVE", key, 1)],
        [("SELECT", 1), ("MOVE", key, 0), ("SELECT", 0)],
        [("RESTORE", other, 0, node.run("DUMP", key) or b"", "REPLACE")],
        [("TAG", key, name)],
        [("INVALIDATE", "GONE", name)],
        [("EVAL", script, 1, key, *pairs)],
        [("MULTI",), ("HSET", key, *pairs), ("RENAME", key, other), ("EXEC",)],
    ]
    for command in random.choice(choices):
        reply = repr(node.run(*command))
        assert "unknown command" not in reply
        assert "syntax" not in reply


def upheaval(node: SearchNode, random: Random) -> None:
    keyspace = node.engine.keyspace
    match random.randrange(14):
        case 0:
            node.run(random.choice(["FLUSHALL", "FLUSHDB"]))
        case 1:
            node.run("SWAPDB", 0, 1)
        case 2:
            node.engine.evictor.set_policy("allkeys-random")
            node.engine.evictor.set_limit(node.used_bytes * 9 // 10)
            node.engine.evictor.evict_some()
            node.engine.evictor.set_limit(0)
        case 3 | 4 as outcome:  # a full sync that succeeds or fails
            with SnapshotWriter(keyspace, {}, limit_bytes=1 << 30) as writer:
                while writer.step(1 << 30):
                    pass
                snapshot = writer.take()
            keyspace.set_aside()
            node.settle()
            Decoder(keyspace, keep_expired=True).feed(snapshot)
            (keyspace.drop_aside if outcome == 3 else keyspace.take_back)()
        case 5 | 6 | 7:
            node.settle()


def _filter(random: Random, depth: int = 0) -> Filter:
    match random.randrange(6 if depth < 3 else 3):
        case 0:
            tags, prefixes = (tuple(random.choices(BINARY_WORDS, k=random.randrange(k))) for k in (3, 2))
            return TagMatch(random.randrange(2), tags, prefixes)
        case 1:
            return TextMatch(2, b" ".join(random.choices(BINARY_WORDS, k=random.randint(1, 2))), depth == 1)
        case 2:
            return NumericRange(3, random.choice([*NUMBERS, -math.inf]), random.choice([*NUMBERS, math.inf]))
        case 3:
            return Not(_filter(random, depth + 1))
        case kind:
            operands = tuple(_filter(random, depth + 1) for _ in range(random.randint(2, 3)))
            return And(operands) if kind == 4 else Or(operands)


def random_query(random: Random, schema: Schema) -> Query:
    limit, field = random.choice([0, 1, 5, 200]), random.randint(4, 6)
    radius = random.choice([0.4321, 20.5])
    kinds: list[Knn | VectorRange | None] = [None, Knn(field, limit or 3, 1), VectorRange(field, radius, 0.5)]
    return Query(
        filter=_filter(random) if random.random() < 0.8 else None,
        nearest=random.choice(kinds),
        vector=pack(*_vector(random)),
        limit=limit,
        sort_by=random.choice([None, None, None, 0, 2, 3]),
        descending=random.random() < 0.5,
        load=random.choice([None, (), (b"n", b"other") if schema is HASHES else (b"$", b"$.none")]),
    )


def compare(node: SearchNode, index: LocalIndex, random: Random) -> None:
    queries = [Query(limit=200), *(random_query(random, index.schema) for _ in range(6))]
    results = [search(index, each) for each in queries]  # first: reading the keys deletes expired ones
    documents = read_documents(node, index.schema)
    for query, result in zip(queries, results, strict=True):
        check_result(index.schema, documents, query, result)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.extended
def test_searches_on_a_primary_and_its_replica_show_exactly_the_keys(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    monkeypatch.setattr(local_index, "STEP_NS", 500 if seed % 2 else local_index.STEP_NS)
    primary, replica = nodes = [SearchNode(hash_key=random.randbytes(16)) for _ in range(2)]
    effects, offset = primary.engine.effects, 0
    effects.activate()
    replica.engine.keyspace.replica_mode = True
    link = replica.connect()
    link.start_applying(0)
    indexes = [(node, LocalIndex(node.engine, 0, each)) for node in nodes for each in (HASHES, DOCUMENTS)]
    for _ in range(16):
        for _ in range(50):
            write(primary, random)
        upheaval(primary, random)
        link.feed(effects.read(offset, 1 << 30) or b"")
        offset = effects.offset
        for node in nodes:
            node.wait(15)
        for node, index in indexes:
            compare(node, index, random)
    for node, index in indexes:
        node.settle()
        index.drop()
    for node in nodes:
        node.engine.keyspace.clear(-1)
        node.settle()
        assert (node.used_bytes, node.engine.keyspace.indexer) == (0, None)


@pytest.mark.parametrize("seed", SEEDS)
def test_writes_between_steps_neither_hide_other_keys_nor_show_a_key_twice(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    random = Random(seed)
    monkeypatch.setattr(local_index, "STEP_NS", 6_000)
    node = SearchNode(hash_key=random.randbytes(16))
    for number in range(30):
        node.run("HSET", f"a:fixed{number}", *(w for n in NAMES for w in (n, _hash_value(random, n, 0))))
    fixed = read_documents(node, HASHES)
    index = LocalIndex(node.engine, 0, HASHES)
    for _ in range(30):
        query = msgspec.structs.replace(random_query(random, HASHES), limit=500)
        keys = [hit[0] for hit in search(index, query, lambda: write(node, random)).hits]
        assert len(keys) == len(set(keys))
        wanted = {key for key, (values, _) in fixed.items() if matches(HASHES, query.filter, values)}
        assert fixed.keys() & keys == wanted if query.nearest is None else fixed.keys() & keys <= wanted
        node.wait(10)
    node.settle()
    compare(node, index, random)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_damaged_query_from_a_member_is_answered_or_refused(seed: int) -> None:
    random = Random(seed)
    node = SearchNode()
    indexes = [LocalIndex(node.engine, 0, each) for each in (HASHES, DOCUMENTS)]
    for _ in range(100):
        write(node, random)
    refused = 0
    for index in indexes * 400:
        data = bytearray(msgspec.msgpack.encode(random_query(random, index.schema)))
        data[random.choice([at for at, byte in enumerate(data) if byte < 97])] = random.randrange(256)
        try:
            query = msgspec.msgpack.decode(data, type=Query)
        except msgspec.DecodeError, UnicodeDecodeError:
            continue
        try:
            assert len(search(index, query).hits) <= query.limit
        except CommandError:
            refused += 1
    assert refused > 0
    node.settle()
