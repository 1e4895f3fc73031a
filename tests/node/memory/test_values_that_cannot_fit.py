"""A write whose value cannot fit is refused before it changes or evicts anything."""

import pytest

from node.commands import all_commands
from node.engine.requests.session import Session
from tests.support.at_the_limit import SKETCHES, is_move
from tests.support.oracle import Ours
from tests.support.protocol import request

MB = 1 << 20
LIMIT = 2 * MB
BIG = b"x" * (LIMIT + 1)
FAR = b"%d" % (8 * LIMIT * 2)  # as a bit, twice the limit
NAMES = [b"%04d" % number + b"n" * 1000 for number in range(2500)]
FLOATS = b"\0\0\x80?" * 16_000

# The sources of COPY and its like. They were stored before the limit was lowered.
SOURCES = {
    b"string": [[b"SET", b"string", BIG]],
    b"set": [[b"SADD", b"set", *NAMES]],
    b"zset": [[b"ZADD", b"zset", *(word for name in NAMES for word in (b"1", name))]],
    b"geo": [[b"GEOADD", b"geo", *(word for name in NAMES for word in (b"1", b"1", name))]],
    b"list": [[b"RPUSH", b"list", *NAMES]],
    b"hash": [[b"HSET", b"hash", *(word for name in NAMES for word in (name, b"1"))]],
    b"stream": [[b"XADD", b"stream", b"*", b"f", name] for name in NAMES],
    b"bloom": [[b"BF.RESERVE", b"bloom", b"0.01", b"3000000"]],
    b"json": [[b"JSON.SET", b"json", b"$", b'"%b"' % BIG]],
    b"vectors": [[b"VADD", b"vectors", b"FP32", FLOATS, b"%d" % number, b"NOQUANT"] for number in range(40)],
    b"few": [[b"RPUSH", b"few", *[b"1"] * 100], [b"SET", b"part:1", b"x" * 50_000]],
    b"paths": [[b"JSON.SET", b"paths", b"$", b"[%b]" % b",".join([b'{"a":[],"s":""}'] * 100)]],
    b"almost": [[b"SET", b"almost", b"x" * (LIMIT * 3 // 4)]],
    b"full": [
        [b"BF.RESERVE", b"full", b"0.000000001", b"100", b"EXPANSION", b"32768"],
        [b"BF.MADD", b"full", *NAMES[:100]],
    ],
}  # fmt: skip
PART = b'"%b"' % (b"x" * 50_000)

# Few bytes ask for much memory.
AMPLIFIERS = [
    [b"SETRANGE", b"new", b"%d" % (2 * LIMIT), b"x"],
    [b"SETRANGE", b"new", b"200000000", b"x"],
    [b"SETRANGE", b"almost", b"%d" % LIMIT, b"x"],
    [b"APPEND", b"almost", b"x" * (LIMIT // 2)],
    [b"SETBIT", b"new", FAR, b"1"],
    [b"BITFIELD", b"new", b"SET", b"u8", b"0", b"1", b"SET", b"u8", FAR, b"1"],
    [b"BITOP", b"NOT", b"new", b"string"],
    [b"BF.RESERVE", b"new", b"0.01", b"11000000"],
    [b"BF.INSERT", b"new", b"CAPACITY", b"11000000", b"ITEMS", b"a"],
    [b"BF.ADD", b"full", b"one more"],
    [b"BF.MADD", b"full", b"one more", b"and more"],
    *([b"COPY", name, b"new"] for name in list(SOURCES)[:10]),
    [b"SUNIONSTORE", b"new", b"set"],
    [b"SINTERSTORE", b"new", b"set"],
    [b"SDIFFSTORE", b"new", b"set"],
    [b"ZUNIONSTORE", b"new", b"1", b"zset"],
    [b"ZINTERSTORE", b"new", b"1", b"zset"],
    [b"ZDIFFSTORE", b"new", b"1", b"zset"],
    [b"ZRANGESTORE", b"new", b"zset", b"0", b"-1"],
    [b"GEOSEARCHSTORE", b"new", b"geo", b"FROMLONLAT", b"1", b"1", b"BYRADIUS", b"1", b"km"],
    [b"GEORADIUS", b"geo", b"1", b"1", b"1", b"km", b"STORE", b"new"],
    [b"GEORADIUSBYMEMBER", b"geo", NAMES[0], b"1", b"km", b"STORE", b"new"],
    [b"SORT", b"few", b"GET", b"part:*", b"STORE", b"new"],
    [b"JSON.SET", b"paths", b"$[*].s", PART],
    [b"JSON.MSET", b"paths", b"$[*].s", PART],
    [b"JSON.MERGE", b"paths", b"$[*].s", PART],
    [b"JSON.STRAPPEND", b"paths", b"$[*].s", PART],
    [b"JSON.ARRAPPEND", b"paths", b"$[*].a", PART],
    [b"JSON.ARRINSERT", b"paths", b"$[*].a", b"0", PART],
]


def ready(sources):
    """A node that has these keys, and a limit that evicts none of them by itself."""
    ours = Ours()
    ours.engine.effects.activate()
    for name in sources:
        assert not any(reply.startswith(b"-") for reply in ours.pipeline(SOURCES[name]))
    return ours


def guarded(ours, words):
    """Runs a command in a script that may pass the limit: so the sources can be larger than it, and stay."""
    ours.engine.evictor.set_policy("noeviction")
    ours.engine.evictor.set_limit(LIMIT)
    script = b"#!lua flags=allow-oom\nreturn redis.pcall(unpack(ARGV))"
    reply = ours.call(b"EVAL", script, b"0", *words)
    ours.engine.evictor.set_limit(0)
    return reply


def state(ours):
    effects = ours.engine.effects
    return ours.call(b"DEBUG", b"DIGEST"), ours.call(b"DBSIZE"), effects.offset, effects.breaks


@pytest.mark.parametrize("words", AMPLIFIERS, ids=lambda words: b" ".join(words)[:32].decode())
def test_few_bytes_that_ask_for_too_much_change_nothing(words):
    ours = ready(name for name in SOURCES if name in words)
    before = state(ours)
    assert (
        guarded(ours, words).removeprefix(b"*1\r\n").startswith(b"-OOM command not allowed: the value does")
    )
    assert state(ours) == before
    if words[2] != b"200000000":
        assert not ours.call(*words).startswith(b"-")  # the limit alone was the reason


@pytest.mark.parametrize("name", list(SOURCES)[:10])
def test_a_payload_is_judged_by_what_it_becomes(name):
    ours = ready([name])
    payload = ours.value(b"DUMP", name)
    before = state(ours)
    assert guarded(ours, [b"RESTORE", name, b"0", payload, b"REPLACE"]).startswith(b"-OOM ")
    assert state(ours) == before


def full_cache():
    ours = Ours()
    ours.engine.evictor.set_policy("allkeys-lru")
    ours.engine.evictor.set_limit(LIMIT)
    ours.pipeline([[b"SET", b"%d" % key, b"v"] for key in range(1000)])
    return ours


def test_every_write_that_may_need_memory_refuses_arguments_that_cannot_fit():
    ours = full_cache()
    before = state(ours)
    rows = [row for row in all_commands() if "denyoom" in row.flags]
    rows = [row for row in rows if row.group not in SKETCHES and not is_move(row)]
    assert len(rows) >= 65
    for row in rows:
        reply = ours.call(row.name.encode(), *[b"1"] * (abs(row.arity) - 2), BIG)
        assert reply.startswith(b"-OOM command not allowed: the value does not fit into 'maxmemory'"), (
            row.name
        )
    assert state(ours) == before


def test_the_rest_of_a_transaction_runs_and_no_key_is_evicted():
    ours = full_cache()
    *_, reply = ours.pipeline([[b"MULTI"], [b"SETBIT", b"new", FAR, b"1"], [b"INCR", b"n"], [b"EXEC"]])
    assert reply.startswith(b"*2\r\n-OOM ")
    assert reply.endswith(b":1\r\n")
    assert ours.value(b"DBSIZE") == 1001


def test_a_value_that_fits_still_evicts():
    ours = full_cache()
    for key in (b"a", b"b"):
        assert ours.value(b"SETRANGE", key, b"%d" % (LIMIT // 2), b"x") == LIMIT // 2 + 1
    ours.call(b"PING")
    assert ours.engine.keyspace.evicted > 0


LARGE = 3 * MB
BESIDE_LASTING_KEYS = [
    [b"SET", b"new", bytes(LARGE)],
    [b"SET", b"new", bytes(LARGE), b"EX", b"100"],
    [b"MSET", b"a", b"1", b"new", bytes(LARGE)],
    [b"RPUSH", b"new", *[bytes(LARGE // 100)] * 100],
    [b"SETRANGE", b"new", b"%d" % LARGE, b"x"],
    [b"SETBIT", b"new", b"%d" % (8 * LARGE), b"1"],
    [b"BITFIELD", b"new", b"SET", b"u8", b"%d" % (8 * LARGE), b"1"],
    [b"BF.RESERVE", b"new", b"0.01", b"2600000"],
    [b"BF.INSERT", b"new", b"CAPACITY", b"2600000", b"ITEMS", b"a"],
    [b"COPY", b"string", b"new"],
    [b"BITOP", b"NOT", b"new", b"string"],
    [b"SUNIONSTORE", b"new", b"set"],
    [b"ZUNIONSTORE", b"new", b"1", b"set"],
]


def volatile_cache(policy, volatile_bytes):
    """Full, with some 5 MB that have no TTL."""
    ours = ready([b"set"])
    ours.call(b"SET", b"string", bytes(LARGE))
    ours.call(b"SELECT", b"1")
    ours.pipeline([[b"SETEX", b"%d" % key, b"999", bytes(4000)] for key in range(volatile_bytes // 4000)])
    ours.call(b"SELECT", b"0")
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(ours.engine.keyspace.memory()["used_bytes"])
    return ours


@pytest.mark.parametrize("words", BESIDE_LASTING_KEYS, ids=lambda words: f"{words[0].decode()}-{len(words)}")
def test_a_value_must_fit_beside_the_keys_without_a_ttl(words):
    ours = volatile_cache("volatile-lru", MB)
    before = state(ours)
    assert b"does not fit into what the keys without a TTL leave" in ours.call(*words)
    assert state(ours) == before
    assert not volatile_cache("volatile-lru", LARGE + MB).call(*words).startswith(b"-")


@pytest.mark.parametrize("kind", ["lru", "lfu", "random", "ttl", "s3fifo"])
def test_under_each_volatile_policy_a_large_value_can_be_changed_and_replaced(kind):
    ours = volatile_cache(f"volatile-{kind}", MB // 2)
    assert ours.call(b"SET", b"new", bytes(LARGE)).startswith(b"-OOM")
    for words in (
        [b"SETRANGE", b"string", b"%d" % (LARGE - 1), b"x"],
        [b"SET", b"string", bytes(LARGE)],
        [b"MSET", b"a", b"1", b"string", bytes(LARGE)],
    ):
        assert not ours.call(*words).startswith(b"-")


@pytest.mark.parametrize("from_file", [False, True], ids=["replica", "log"])
def test_what_a_primary_took_is_applied(from_file):
    ours = full_cache()
    link = Session(ours.engine)
    link.start_applying(0, from_file)
    link.feed(request([b"SETBIT", b"a", FAR, b"1"]) + request([b"SET", b"b", BIG]))
    assert not link.applied_failure
    assert ours.engine.keyspace.size(0) == 1002
