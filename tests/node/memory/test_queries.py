"""Running queries have one account, and fail at its limit."""

import gc
import struct
import tracemalloc
from contextlib import contextmanager

import pytest

from node.engine.requests.queries import QUERIES, QueryMemory
from node.engine.requests.reply import CommandError
from node.engine.requests.session import Session
from tests.support.oracle import Ours
from tests.support.protocol import request

LIMIT = 256 << 10
REFUSAL = b"OOM the running queries need more than 'memory-limit' leaves them (262144 bytes)"
COUNT = 1000
TEXT = b"x" * 500
POINT = struct.pack("<2f", 1, 1)
NUMBERS = b"[%b]" % b",".join([b"1"] * 40_000)
LONG = b'"%b"' % (b"x" * 2 * LIMIT)


@contextmanager
def limited(limit_bytes=LIMIT):
    gc.collect()  # other tests' leftovers
    gc.disable()  # a cycle must not be what keeps a query's memory
    QUERIES.limit_bytes = limit_bytes
    try:
        yield
        assert QUERIES.used_bytes == 0
    finally:
        QUERIES.limit_bytes = 0
        gc.enable()


@pytest.fixture(scope="module")
def ours():
    ours = Ours()
    schema = b"SCHEMA t TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    commands = [
        b"FT.CREATE hashes PREFIX 1 h: %b" % schema,
        b"FT.CREATE documents ON JSON PREFIX 1 j: SCHEMA $.n AS n NUMERIC",
        b"JSON.SET numbers $ %b" % NUMBERS,
        b"JSON.SET j:long $ {\"n\":-1,\"t\":%b}" % LONG,
        b"HSET h:long n -1 other %b" % LONG,
        b"JSON.SET few $ [%b]" % b",".join([b"{}"] * 100),
    ]  # fmt: skip
    commands = [each.split() for each in commands]
    for n in range(COUNT):
        commands += [
            [b"HSET", b"h:%d" % n, b"t", TEXT, b"n", b"%d" % n, b"v", struct.pack("<2f", n, 1)],
            [b"JSON.SET", b"j:%d" % n, b"$", b'{"n":%d,"t":"%b"}' % (n, TEXT)],
            [b"VADD", b"vectors", b"VALUES", b"2", b"%d" % n, b"1", b"%d" % n, b"SETATTR", b'"%b"' % TEXT],
        ]
    assert not any(reply.startswith(b"-") for reply in ours.pipeline(commands))
    return ours


def words_of(line):
    return [word.replace(b"~", b" ") if word != b"POINT" else POINT for word in line.split()]


SEARCHES = [
    b"FT.SEARCH hashes @n:[0~999] LIMIT 0 1000",
    b"FT.SEARCH hashes * NOCONTENT LIMIT 0 1000",
    b"FT.SEARCH hashes * RETURN 1 t SORTBY t LIMIT 999 1",
    b"FT.SEARCH hashes *=>[KNN~1000~@v~$p] PARAMS 2 p POINT LIMIT 0 1000",
    b"FT.SEARCH hashes @n:[-1~-1]",
    b"FT.SEARCH hashes @n:[-1~-1] RETURN 1 other",
    b"FT.SEARCH documents @n:[0~999] LIMIT 0 1000",
    b"FT.SEARCH documents @n:[-1~-1]",
    b"FT.SEARCH documents @n:[-1~-1] RETURN 1 $..t",
    b"FT.AGGREGATE hashes * LOAD 1 t GROUPBY 1 @t REDUCE COUNT 0",
    b"FT.AGGREGATE hashes @n:[0~20] LOAD 1 t" + b"".join(b" APPLY upper(@t) AS u%d" % n for n in range(30)),
]
OTHERS = [
    b"VSIM vectors VALUES 2 1 1 COUNT 1000 WITHATTRIBS",
    b"JSON.GET j:long",
    b"JSON.GET numbers INDENT %b $" % (b"." * 20),
    b"JSON.MGET j:long $",
    b"JSON.MGET j:long .",
    b"JSON.TYPE numbers $[*]",
    b"JSON.GET numbers $[::-1]",
    b"JSON.NUMINCRBY numbers $[0:6000] 1",
    b"JSON.SET numbers $[*] 2",
    b"JSON.SET new $ %b" % LONG,
    b"JSON.MSET j:long $.a 1",
    b'JSON.MERGE few $[*] {"a":"%b"}' % (TEXT * 10),
    b"JSON.DEL numbers $[20000:]",
]


@pytest.mark.parametrize("line", SEARCHES + OTHERS, ids=lambda line: line[:60].decode())
def test_a_query_above_the_limit_fails_and_changes_nothing(ours, line):
    changes = ours.engine.keyspace.changes
    with limited():
        assert ours.call(*words_of(line)).startswith(b"-" + REFUSAL)
    assert ours.engine.keyspace.changes == changes
    with limited(100 * LIMIT):
        assert not ours.call(*words_of(line)).startswith(b"-")


@pytest.mark.parametrize(
    "stages",
    [
        b"LOAD 1 other FILTER concat(%b)" % b",".join([b"upper(@other)"] * 50),
        b"WITHCURSOR LOAD 150" + b"".join(b" other AS a%d" % n for n in range(50)),
    ],
    ids=["arguments", "cursor"],
)
def test_one_row_cannot_multiply_a_long_value(ours, stages):
    line = b"FT.AGGREGATE hashes @n:[-1~-1] "
    ours.call(*words_of(line))
    tracemalloc.start()
    try:
        with limited(5 * len(LONG)):
            assert ours.call(*words_of(line + stages)).startswith(b"-OOM")
        assert tracemalloc.get_traced_memory()[1] < 10 * len(LONG)
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("resp", [b"2", b"3"])
@pytest.mark.parametrize("line", SEARCHES[:4] + SEARCHES[-2:], ids=lambda line: line[:60].decode())
def test_the_account_covers_the_python_objects_of_a_search(ours, line, resp):
    """Beside the copy in the reply, for which the budget leaves room."""
    session, wanted = ours.connect(), []
    session.feed(request([b"HELLO", resp]))
    QUERIES.on_shortage = lambda wanted_bytes: (
        wanted.append(wanted_bytes),
        setattr(QUERIES, "limit_bytes", wanted_bytes + 8192),
    )
    try:
        with limited(1):
            tracemalloc.start()
            reply_bytes = len(session.feed(request(words_of(line))))
            _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
        QUERIES.on_shortage = None
    assert peak_bytes - reply_bytes < 1.5 * wanted[-1]


def test_queries_share_the_limit_and_small_ones_always_run(ours):
    with limited():
        first, second = QueryMemory(), QueryMemory()
        first.add(LIMIT - 100_000)
        second.add(100_000)
        for line in (b"FT.SEARCH hashes @n:[0~999]", b"VSIM vectors ELE 1", b"JSON.GET j:1"):
            assert not ours.call(*words_of(line)).startswith(b"-")
        with pytest.raises(CommandError, match="memory-limit"):
            second.add(1)
        first.add(100_000)
        del first


def test_a_replica_applies_what_its_primary_took():
    ours = Ours()
    link = Session(ours.engine)
    link.start_applying(0, False)
    with limited():
        link.feed(request([b"JSON.SET", b"a", b"$", NUMBERS]) + request([b"JSON.SET", b"a", b"$[*]", b"2"]))
    assert not link.applied_failure
    assert ours.value(b"JSON.GET", b"a", b"$[-1]") == b"[2]"


def test_an_index_follows_its_keys_whatever_the_limit():
    ours = Ours()
    ours.call(b"JSON.SET", b"a", b"$", NUMBERS)
    with limited():
        ours.call(*b"FT.CREATE i ON JSON SCHEMA $[*] AS n NUMERIC".split())
        assert ours.value(b"FT.SEARCH", b"i", b"@n:[1 1]", b"NOCONTENT") == [1, b"a"]
