"""Nobody can tell that a value was compressed."""

import random

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.memcached.listener import make_memcached
from tests.fuzz.grammar import KEYS
from tests.support.collections_oracle import Rolled, difference, families, paired, script, smaller
from tests.support.drawn_requests import MEMCACHED
from tests.support.engines import Clocked, answers, commands
from tests.support.oracle import COMPRESSED, same
from tests.support.records import record
from tests.support.seeds import seeds
from tests.support.tiering import KEYED_ROWS, building, drawn_commands

FAMILIES = families()
SIZES_BYTES = (1, 127, 900, 9_000, 16_383, 16_384, 65_535, 65_536)
GROUPS = {"string": ("string", "bitmap", "hyperloglog"), "hash": ("hash",), "json": ("json",)}
# A value in each plain encoding: its type, and the number of its elements of 20 bytes.
SHAPES = (("string", 45), ("string", 1_000), ("hash", 9), ("hash", 600), ("json", 9), ("json", 900))


def text(size_bytes):
    return (record(size_bytes) * (size_bytes // 800 + 1))[:size_bytes]


def twins():
    return [Clocked(*settings, hash_key=b"h" * 16) for settings in ((), COMPRESSED)]


def decompressions(node):
    return node.engine.keyspace.compressor.statistics()["decompressions"]


@pytest.mark.oracle
@pytest.mark.parametrize("count", [2, pytest.param(40, marks=pytest.mark.long)])
def test_random_sequences_get_the_replies_of_redis(redis_server, count):
    with paired(settings=COMPRESSED) as pair:
        for family in FAMILIES.values():
            for seed in seeds(count):
                wanted = script(family, Rolled(seed), 50, 50)
                if difference(pair, family, wanted):
                    pytest.fail(f"seed {seed}: " + smaller(pair, family, wanted))
        assert decompressions(pair.ours) > 0
        assert audit(pair.ours.engine.keyspace) == []


@pytest.mark.parametrize(("type_name", "count"), SHAPES)
def test_every_command_replies_as_with_plain_values(type_name, count):
    nodes = twins()
    for row in KEYED_ROWS:
        if row.group not in ("generic", *GROUPS[type_name]) or row.name == "lcs":  # it takes quadratic time
            continue
        for node in nodes:
            node.pipeline([[b"FLUSHALL"], *(building(type_name, key, count)[0] for key in KEYS[:3])])
        for words in drawn_commands(row, 4):
            plain, compressed = (node.call(*words) for node in nodes)
            assert same(words, compressed, plain), (words, compressed[:300], plain[:300])
        assert digest(nodes[0].engine.keyspace) == digest(nodes[1].engine.keyspace), row.name
    assert decompressions(nodes[1]) > 100
    assert audit(nodes[1].engine.keyspace) == []


def test_memcached_clients_see_the_same_values_flags_and_cas():
    nodes, chance = twins(), random.Random(1)
    sessions = [make_memcached(node.engine)(node.engine) for node in nodes]
    lines = (*MEMCACHED, b"set @ 7 0 #\r\n$\r\n", b"mg @ h c f s\r\n", b"lru_crawler metadump all\r\n")
    for _ in range(600):
        key, value = chance.choice((b"a", b"b")), text(chance.choice(SIZES_BYTES))
        line = chance.choice(lines).replace(b"@", key).replace(b"#", b"%d" % len(value)).replace(b"$", value)
        plain, compressed = (session.feed(line) for session in sessions)
        assert compressed == plain, line[:40]
    assert decompressions(nodes[1]) > 100
    assert audit(nodes[1].engine.keyspace) == []


@pytest.mark.parametrize("size_bytes", [*SIZES_BYTES, 1 << 20])
def test_figures_about_one_key_show_its_plain_size(size_bytes):
    questions = [[b"MEMORY", b"USAGE", b"k"], [b"STRLEN", b"k"], [b"OBJECT", b"ENCODING", b"k"]]
    plain, compressed = (
        node.pipeline([[b"SET", b"k", text(size_bytes)], [b"EXPIRE", b"k", b"99"], *questions])
        for node in twins()
    )
    assert compressed == plain


@pytest.mark.parametrize("size_bytes", [9_000, 20_000])
def test_a_value_that_has_grown_loses_only_its_spare_room(size_bytes):
    def usage(node, *writes):
        node.pipeline(writes)
        return node.value(b"MEMORY", b"USAGE", b"k")

    value = text(size_bytes)
    grown = [b"SET", b"k", value[:-10]], [b"APPEND", b"k", value[-10:]]
    plain, compressed = twins()
    assert usage(plain, *grown) > usage(compressed, *grown) == usage(Clocked(), [b"SET", b"k", value])


def test_a_snapshot_gets_the_plain_values_of_its_moment():
    node, chance, twin = Clocked(*COMPRESSED), random.Random(1), Keyspace()
    keys = [b"k%d" % number for number in range(200)]
    node.pipeline([[b"SET", key, text(chance.choice(SIZES_BYTES))] for key in keys])
    node.pipeline([building(name, keys[at], count)[0] for at, (name, count) in enumerate(SHAPES * 10)])
    keyspace, decoder = node.engine.keyspace, Decoder(twin, keep_expired=True)
    wanted, step_count = digest(keyspace), 0
    with SnapshotWriter(keyspace, {}, limit_bytes=1 << 30) as writer:
        while not decoder.done:
            writer.step(20_000)
            decoder.feed(writer.take())
            name, *more = chance.choice(([b"DEL"], [b"GET"], [b"APPEND", b"x"], [b"EXPIRE", b"99"]))
            node.call(name, chance.choice(keys), *more)
            node.call(b"HSET", chance.choice(keys), b"f", b"v")
            step_count += 1
            if step_count == 20:
                node.call(b"FLUSHALL")  # the snapshot still needs the dictionaries
                node.advance(1_000)
                keyspace.compressor.work_some()
    assert step_count > 20
    assert digest(twin) == wanted


@pytest.mark.parametrize("field_count", [2, 9, 60, 1_000])
def test_a_hash_table_keeps_its_order_its_cursors_and_its_size(field_count):
    nodes, chance = twins(), random.Random(field_count)
    values = (b"", b"7", b"007", b"-9223372036854775808", text(70), text(300))
    questions = commands("HGETALL k | HKEYS k | HSCAN k 0 COUNT 3 | MEMORY USAGE k | OBJECT ENCODING k")
    questions += commands("HMGET k 0 f1 ff2 3 03 absent | HLEN k | DUMP k")
    for _ in range(30):
        numbers = chance.sample(range(field_count), chance.randint(1, field_count))
        names = [b"f" * (number % 3) + b"%d" % number for number in numbers]
        pairs = [word for name in names for word in (name, chance.choice(values))]
        change = chance.choice(([b"HSET", b"k", *pairs], [b"HDEL", b"k", *names]))
        plain, compressed = (node.pipeline([change, *questions]) for node in nodes)
        assert compressed == plain
        assert audit(nodes[1].engine.keyspace) == []
    assert decompressions(nodes[1]) > 30


@pytest.mark.parametrize(("type_name", "count"), SHAPES)
def test_a_watched_key_does_not_change(type_name, count):
    node = Clocked(*COMPRESSED)
    node.pipeline(building(type_name, b"k", count))
    assert answers(node, "WATCH k | DUMP k | MULTI | EXISTS k | EXEC")[-1] == [1]
    assert decompressions(node) == 1


@pytest.mark.parametrize(
    ("writes", "compressed_count"),
    [
        ([[b"SET", b"k", bytes(1 << 20)]], 1),
        ([[b"SET", b"k", bytes((1 << 20) + 1)]], 0),
        ([[b"HSET", b"k", b"f", bytes(1_000_000)]], 1),
        ([[b"HSET", b"k", b"f", bytes(1 << 20)]], 0),
        (building("hash", b"k", 1_000), 1),
        (building("hash", b"k", 1_001), 0),
        (commands("HSETEX k EX 99 FIELDS 1 f v"), 0),
        (commands("HSETEX k EX 99 FIELDS 1 f v | HPERSIST k FIELDS 1 f"), 1),
        (commands("FT.CREATE i PREFIX 1 k SCHEMA f TAG | FT.SEARCH i * | HSET k f v | HSET other f v"), 1),
    ],
)
def test_what_is_left_out(writes, compressed_count):
    plain, compressed = nodes = twins()
    for node in nodes:
        node.pipeline([*writes, [b"PING"]])
    assert compressed.engine.keyspace.compressor.value_count == compressed_count
    assert digest(compressed.engine.keyspace) == digest(plain.engine.keyspace)


@pytest.mark.parametrize("size_bytes", [9, 9_000])
@pytest.mark.parametrize(
    ("write", "schema"),
    [
        ("HSET k# n # v 123# text @", "HASH SCHEMA n NUMERIC v"),
        ("""JSON.SET k# $ '{"n":#,"v":[#],"text":"@"}'""", "JSON SCHEMA $.n AS n NUMERIC $.v AS v"),
    ],
)
def test_an_index_that_is_made_later_finds_compressed_values(write, schema, size_bytes):
    nodes = twins()
    lines = [
        *(write.replace("#", str(number)).replace("@", "x" * size_bytes) for number in range(10)),
        f"FT.CREATE i ON {schema} VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 | EXPIRE k3 99",
        "FT.SEARCH i '*=>[KNN 3 @v $q]' PARAMS 2 q 1234 DIALECT 2 | FT.SEARCH i '@n:[2 6]' SORTBY n",
    ]
    plain, compressed = (answers(node, "|".join(lines)) for node in nodes)
    assert compressed == plain
    assert [reply[0] for reply in plain[-2:]] == [3, 5]
    assert decompressions(nodes[1]) == 10


@pytest.mark.parametrize("size_bytes", [5_000, 70_000, 900_000])
def test_long_hashes_and_documents_are_read_whole(size_bytes):
    nodes = twins()
    writes = [
        [b"HSET", b"h", b"f", text(size_bytes), text(5_000), b"-7", b"last", b""],
        [b"JSON.SET", b"j", b"$", b"[%b]" % b",".join([record(1)] * (size_bytes // len(record(1))))],
    ]
    reads = commands("HGET h f | JSON.GET j | HMGET h last f | JSON.MGET j j $[-1] | HGETALL h | JSON.GET h")
    plain, compressed = (node.pipeline([*writes, *reads, *reversed(reads), [b"PING"]]) for node in nodes)
    assert compressed == plain
    assert nodes[1].engine.keyspace.compressor.value_count == 2
    assert audit(nodes[1].engine.keyspace) == []
