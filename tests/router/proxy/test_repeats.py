"""What the proxy would send again runs twice on a real engine, and must give the same replies and data."""

from __future__ import annotations

from random import Random

import pytest

from bench.harness.samples import rows
from client.resp import encode_command
from node.command_facts import WHILE_WAITING
from node.engine.data.digest import digest
from router.proxy.repeats import (
    JUDGED_COUNT_MAX,
    commands_of,
    footprint_of,
    is_repeatable,
    may_repeat,
    unrepeatable,
)
from tests.support.engines import Clocked
from tests.support.sample_requests import samples

VALUES = (
    "SET @ 12", "RPUSH @ 1 2 3", "SADD @ 1 2 #", "ZADD @ 1 1 2 2 3 #", "HSET @ 1 1 2 #", "PFADD @ 1 #",
    "XADD @ 1-1 1 1; XADD @ 2-1 1 #; XGROUP CREATE @ 1 0; XREADGROUP GROUP 1 1 STREAMS @ >",
    'JSON.SET @ $ {"a":{"a":1}}', "VADD @ VALUES 1 1 1", "GEOADD @ 1 1 1", "SET @ 1 EX 9", "PING",
)  # fmt: skip
WORDS = {"integer": (b"1", b"2", b"-1"), "double": (b"1", b"0.5"), "unix-time": (b"1", b"4000000000")}
TEXTS = (b"1", b"2", b"1-1", b"9-9", b"$", b"$.a", b'{"a":2}', b"-", b"+")
RARE = "msetex 2 a 1 b 2; msetex 1 a 1 KEEPTTL"  # valid calls that random words seldom make
REPEATABLE = [spec for spec in rows() if spec.retry not in (None, False, WHILE_WAITING) and spec.key_specs]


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
                assert first == second, (before, words)
    assert changes or spec.name == "touch"


LINES = (
    *["SET a 4 EX 0", "SET a 5 KEEPTTL TAGS 1 t", "SETEX a 0 6"],
    *["SET a 1", "SET a 2 EX 50", "SET a 3 KEEPTTL", "SET b 1", "GET a", "GET b", "TTL a", "STRLEN b"] * 4,
    "GET a", "DEL a", "EXISTS a", "TTL a", "EXPIRE a 70", "EXPIRE a -1",
    "PERSIST a", "GETEX a EX 90", "MSET a 3 b 4", "MGET a b", "SETRANGE a 2 x", "SADD s 1", "SADD s 2",
    "SREM s 1", "SCARD s", "SADD t 3", "DEL s", "EXPIRE s 70", "TTL s", "SUNIONSTORE t s",
    "SUNIONSTORE s s t", "SINTERSTORE s t", "SDIFFSTORE t s t", "DBSIZE", "FLUSHDB", "INCR a",
)  # fmt: skip


def test_a_repeatable_sequence_can_run_again_from_any_point(node):
    chance, repeated = Random(1), 0
    for _ in range(6_000):
        before, requests = ([line.encode().split() for line in chance.choices(LINES, k=3)] for _ in "ab")
        if is_repeatable(*requests):
            repeated += 1
            replies, data = outcome(node, before, requests)
            for ran in (1, 2, 3):
                again, again_data = outcome(node, [*before, *requests[:ran]], requests)
                assert (again, again_data) == (replies, data), (before, requests, ran)
    assert repeated > 1_000


@pytest.mark.parametrize(
    "line",
    [
        "SET a 1; SET a 2; GET a",
        "HGETALL h; TTL h; MGET a b",
        "GET a; SETEX b 9 1",
        "SET a nx; SET b 1 EX 10",
    ],
)
def test_usual_pipelines_are_repeatable(line):
    assert is_repeatable(*commands(line))


@pytest.mark.parametrize(
    ("lines", "repeatable"),
    [
        (["set k 0 0 1", "get k"], True), (["get k", "set k 0 0 1"], False), (["ms k 1 T9", "mg k v"], True),
        (["get Ck"], True), (["mg Tk v"], True), (["\x80\x00k"], True), (["stats"], True),
        (["delete k"], False), (["md k"], False), (["touch k 9"], False), (["gat 9 k"], False),
        (["mg k v T9"], False), (["mg k v N9"], False), (["mg k v R9"], False), (["ms k 1 MA"], False),
        (["incr k 1"], False), ([""], False),
    ],
)  # fmt: skip
def test_memcached_requests(lines, repeatable):
    assert (
        is_repeatable(*([b"memcached", line.encode("latin-1") + b"\r\n", b"k"] for line in lines))
        is repeatable
    )


@pytest.mark.parametrize(
    "line",
    [
        "DEL a", "SADD a 1", "ZREM a 1", "HSET a 1 1", "EXPIRE a 9", "GETEX a EX 1", "XACK a g 1-1",
        "SET a 1 NX", "set a 1 get", "JSON.SET a $[?(@==1)] 2", "BLPOP a 0", "BGSAVE",
        "MULTI; SET a 1; DEL b; EXEC", "NOSUCH a", "GET",
    ],
)  # fmt: skip
def test_a_reply_that_could_change_is_not_asked_for_again(line):
    assert not is_repeatable(*commands(line))


@pytest.mark.parametrize(
    ("line", "repeatable"),
    [
        ("DBSIZE", True), ("DBSIZE; PING", True), ("GET a; DBSIZE", False), ("SET a 1; DBSIZE", False),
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
        ("GET a; SET a 1; GET a; SET a 2", (), {0}),
        ("SET a 1 KEEPTTL; TTL a; SET a 2", (), {1}),
        ("SET a 1 KEEPTTL TAGS 1 t; TTL a; SET a 2", (), {1}),
        ("SET a 1 EX 0; GET a; SET a 2", (), {1}),
        ("MSET a 1 b 1; GET a; SET a 2; INCR b", (), {0, 1, 3}),
        ("SET b 1; SUNIONSTORE b a; INCR a", (), {0, 1, 2}),
        ("SET a 1; GET a; SET a 2", (), set()),
    ],
)
def test_what_precedes_a_command_that_is_not_repeated_may_not_undo_it(line, settled, expected):
    assert unrepeatable([footprint_of(words) for words in commands(line)], settled) == expected


def test_a_request_is_split_into_the_commands_that_made_it():
    made = [[b"SET", b"\r\n*1\r\n", b"x" * 12], [b"PING"], [b"MGET", *[b""] * 11]]
    assert list(commands_of(b"".join(encode_command(*words) for words in made))) == made


def test_a_request_that_is_too_long_to_judge_is_not_repeated() -> None:
    read = encode_command("GET", "k")
    assert may_repeat(read * JUDGED_COUNT_MAX)
    assert not may_repeat(read * (JUDGED_COUNT_MAX + 1))
