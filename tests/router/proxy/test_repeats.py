"""What the proxy would send again runs twice on a real engine, and must leave the same data."""

from __future__ import annotations

from random import Random

import pytest

from bench.harness.samples import rows
from client.resp import encode_command
from node.engine.data.digest import digest
from router.proxy.repeats import commands_of, footprint_of, is_repeatable, unrepeatable
from tests.support.engines import Clocked
from tests.support.sample_requests import samples

VALUES = (
    "SET @ 12", "RPUSH @ 1 2 3", "SADD @ 1 2 #", "ZADD @ 1 1 2 2 3 #", "HSET @ 1 1 2 #", "PFADD @ 1 #",
    "XADD @ 1-1 1 1; XADD @ 2-1 1 #; XGROUP CREATE @ 1 0; XREADGROUP GROUP 1 1 STREAMS @ >",
    'JSON.SET @ $ {"a":{"a":1}}', "VADD @ VALUES 1 1 1", "GEOADD @ 1 1 1", "SET @ 1 EX 9", "PING",
)  # fmt: skip
WORDS = {"integer": (b"1", b"2", b"-1"), "double": (b"1", b"0.5"), "unix-time": (b"1", b"4000000000")}
TEXTS = (b"1", b"2", b"1-1", b"9-9", b"$", b"$.a", b'{"a":2}', b"-", b"+")
# Valid calls that random words seldom make, and those whose destination is a source.
RARE = (
    "xackdel a 1 IDS 1 1-1; xdelex a IDS 1 1-1; xack a 1 1-1; xsetid a 9-9; "
    "zunionstore a 2 a b; zinterstore a 1 a WEIGHTS 0.5; zdiffstore a 2 b a; zrangestore a a 1 -1; "
    "sdiffstore a b a; zunionstore a 1 b; zinterstore a 1 b; zdiffstore a 1 b; zrangestore a b 1 -1; "
    "json.mset a $ 1 b $.a 2; json.set a $.a 2; msetex 2 a 1 b 2; vadd a VALUES 1 2 2; vsetattr a 1 {}; "
    "zremrangebylex a - +; getex a PXAT 1"
)
REPEATABLE = [spec for spec in rows() if spec.retry and spec.key_specs]


@pytest.fixture(scope="module")
def node():
    return Clocked()


def data_of(node):
    """The digest leaves out a stream's groups and settings."""
    return digest(node.engine.keyspace), node.session.feed(b"XINFO STREAM a FULL\r\nXINFO STREAM b FULL\r\n")


def outcome(node, before, requests):
    """The replies to the requests, and the data afterwards."""
    node.session.feed(b"DEL a b s t\r\n")  # far cheaper than a flush, and mostly enough
    if node.engine.keyspace.size(0):
        node.call(b"FLUSHALL")
    node.session.feed(b"".join(encode_command(*words) for words in before))
    return [node.session.feed(encode_command(*words)) for words in requests], data_of(node)


def commands(line):
    return [each.encode().split() for each in line.split("; ")]


def filled(value):
    return [words for key in "ab" for words in commands(value.replace("@", key).replace("#", key))]


def is_count(reply):
    return reply.startswith((b":", b"*1\r\n:", b"*2\r\n:"))


@pytest.mark.parametrize("spec", REPEATABLE, ids=lambda spec: spec.name)
def test_a_repeatable_command_can_run_twice(node, spec):
    chance, changes = Random(spec.name), 0

    def fill(argument, _number):
        return chance.choice((b"a", b"b") if argument.kind == "key" else WORDS.get(argument.kind, TEXTS))

    drawn = [words for turn in range(30) for words in samples(spec, fill, 1 + turn % 2)]
    requests = chance.sample(drawn, min(len(drawn), 80))
    requests += [words for words in commands(RARE) if words[0].decode() == spec.name]
    requests = list(filter(is_repeatable, map(list, dict.fromkeys(map(tuple, requests)))))
    for before in map(filled, VALUES):
        untouched = outcome(node, before, [])[1]
        for words in requests:
            [first], once = outcome(node, before, [words])
            if once != untouched:
                changes += 1
                second = node.session.feed(encode_command(*words))
                assert data_of(node) == once, (before, words)
                assert first == second or is_count(first), (before, words)
    assert changes or spec.name == "touch"


LINES = (
    "SET a 1", "SET a 2 EX 50", "GET a", "DEL a", "EXISTS a", "TTL a", "EXPIRE a 70", "EXPIRE a -1",
    "PERSIST a", "GETEX a EX 90", "MSET a 3 b 4", "MGET a b", "SETRANGE a 2 x", "SADD s 1", "SADD s 2",
    "SREM s 1", "SCARD s", "SADD t 3", "DEL s", "EXPIRE s 70", "TTL s", "SUNIONSTORE t s",
    "SUNIONSTORE s s t", "SINTERSTORE s t", "SDIFFSTORE t s t", "DBSIZE", "FLUSHDB", "INCR a",
)  # fmt: skip
COUNTS = {b"DEL", b"SADD", b"SREM", b"EXPIRE", b"PERSIST"}


def test_a_repeatable_sequence_can_run_again_from_any_point(node):
    chance, repeated = Random(1), 0
    for _ in range(4_000):
        before, requests = ([line.encode().split() for line in chance.choices(LINES, k=3)] for _ in "ab")
        if is_repeatable(*requests):
            repeated += 1
            replies, data = outcome(node, before, requests)
            for ran in (1, 2, 3):
                again, again_data = outcome(node, [*before, *requests[:ran]], requests)
                assert again_data == data, (before, requests, ran)
                for words, first, second in zip(requests, replies, again, strict=True):
                    assert first == second or words[0] in COUNTS, (before, requests, ran)
    assert repeated > 1_000


@pytest.mark.parametrize(
    "line",
    [
        "SET a 1; GET a; SET a 2",
        "HSET h a 1; EXPIRE h 9; HSET h b 1; EXPIRE h 9",
        "GET a; EXPIRE a 9",
        "GET a; DEL b",
    ],
)
def test_usual_pipelines_are_repeatable(line):
    assert is_repeatable(*commands(line))


@pytest.mark.parametrize(
    ("lines", "repeatable"),
    [
        (["set k 0 0 1", "get k", "delete k"], True), (["get k", "delete k"], False), (["gat 9 k"], True),
        (["gat -1 k"], False), (["mg k v T9"], True), (["mg k v T-1"], False), (["mg k v N9"], False),
        (["mg k v R9"], False), (["touch k 9", "set k 0 0 1"], False), (["incr k 1"], False),
    ],
)  # fmt: skip
def test_memcached_requests(lines, repeatable):
    assert is_repeatable(*([b"memcached", line.encode() + b"\r\n", b"k"] for line in lines)) is repeatable


def memcached(line, key=b"k"):
    return [b"memcached", line.encode("latin-1") + b"\r\n", key]


def described(footprint):
    """What it observes, changes and decides, each as `key:letters`: v value, x expiry, e existence."""
    letters = {"value": "v", "expiry": "x", "existence": "e"}

    def text(aspects):
        keys = sorted({key for key, _ in aspects})
        return ",".join(
            f"{key.decode()}:" + "".join(letter for name, letter in letters.items() if (key, name) in aspects)
            for key in keys
        )

    parts = [text(each) or "-" for each in (footprint.observes, footprint.changes, footprint.decides)]
    return " ".join([*parts, *["once"] * (not footprint.is_repeatable), *["global"] * footprint.is_global])


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        *(
            (line.encode().split(), expected)
            for line, expected in {
                "GET a": "a:v - -", "STRLEN a": "a:v - -", "TTL a": "a:vxe - -", "PING": "- - -",
                "DBSIZE": "- - - global", "DEL a": "- a:vxe a:vxe", "MSET a 1": "- a:vxe a:vxe",
                "SADD a 1": "- a:vxe a:e", "SREM a 1": "- a:vxe -", "INCR a": "a:v a:vxe a:e once",
                "EXPIRE a 9": "a:e a:x -", "EXPIRE a 0": "a:e a:vxe -", "EXPIRE a -1": "a:e a:vxe -",
                "EXPIREAT a 9": "a:e a:vxe -", "EXPIRE -a 9": "-a:e -a:x -", "GETEX a EX 9": "a:ve a:x -",
                "GETEX a EX -1": "a:ve a:vxe -", "RENAME a b": "a:vxe a:vxe,b:vxe b:vxe once",
                "CLUSTERSCAN 0": "- - - global", "NOSUCH a": "- - - once", "GET": "- - - once",
            }.items()
        ),
        *(
            (memcached(line), expected)
            for line, expected in {
                "get k": "k:v - -", "get Ck": "k:v - -", "gat 9 Ck": "k:ve k:x -", "touch k 9": "k:e k:x -",
                "mg Tk v": "k:v - -", "mg k T9": "k:ve k:x -", "mg k N9": "- k:vxe - once",
                "get -k": "k:v - -",
                "ms k 1 T9": "- k:vxe k:vxe", "stats": "- - -", "": "- k:vxe - once", "\x80\x00k": "k:v - -",
            }.items()
        ),
        (memcached("flush_all")[:2], "- - -"),
    ],
)  # fmt: skip
def test_footprints(words, expected):
    assert described(footprint_of(words)) == expected


@pytest.mark.parametrize(
    ("line", "repeatable"),
    [
        ("DBSIZE", True), ("DBSIZE; PING", True), ("GET a; DBSIZE", False), ("DEL a; DBSIZE", False),
        ("DBSIZE; FLUSHDB", False), ("GET a; GET b", True),
    ],
)  # fmt: skip
def test_a_command_on_a_whole_database_is_repeatable_alone(line, repeatable):
    assert is_repeatable(*commands(line)) is repeatable


@pytest.mark.parametrize(
    ("line", "settled", "expected"),
    [
        ("SET a 1; SET b 1; INCR a", (), {0, 2}),  # a second SET would undo the INCR
        ("SET a 1; SET a 2; SET b 1", (1,), {0, 1}),
        ("SET a 1; GET a; SET a 2; GET a", (2,), {0, 1, 2}),
        ("SET b 1; SUNIONSTORE b a; INCR a", (), {0, 1, 2}),
        ("SET a 1; GET a; SET a 2", (), set()),
    ],
)
def test_what_precedes_a_command_that_is_not_repeated_may_not_undo_it(line, settled, expected):
    assert unrepeatable([footprint_of(words) for words in commands(line)], settled) == expected


def test_a_request_is_split_into_the_commands_that_made_it():
    made = [[b"SET", b"\r\n*1\r\n", b"x" * 12], [b"PING"], [b"MGET", *[b""] * 11]]
    assert list(commands_of(b"".join(encode_command(*words) for words in made))) == made
