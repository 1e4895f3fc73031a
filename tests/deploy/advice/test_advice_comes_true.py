"""What `advise` says of an engine, beside what the engine then does."""

import json
import random
import re

import pytest

from client.inspection.node_view import parse_view
from client.topology import Address
from deploy.advice.compression import advice_from
from deploy.advice.hit_ratio import hit_ratio_advice
from node.config.config import SetError
from node.engine.compression.trial import Trial
from node.engine.forecast.forecast import set_forecast
from node.engine.namespaces.limits import Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.memcached.listener import make_memcached
from node.monitoring.hit_ratio import node_fields
from tests.support.engines import Clocked, info
from tests.support.records import record, writes

LIMIT = 2 << 20

pytestmark = pytest.mark.slow


def node_with(compression="no", namespaces=()):
    node = Clocked(f"value-compression={compression}", f"maxmemory={LIMIT}", hash_key=b"h" * 16)
    node.engine.evictor.set_policy("allkeys-s3fifo")
    node.engine.evictor.set_limit(LIMIT)
    set_namespaces(node.engine, namespaces)
    set_forecast(node.engine, True)
    return node


def advice_of(node):
    fields = info(node) | node_fields(node.engine.keyspace.forecast.report())
    view = parse_view(Address("127.0.0.1", 1), fields, None, (), ())
    words = node.value(b"MEMORY", b"COMPRESSION", b"DETAILS")
    trial = dict(zip(map(bytes.decode, words[::2]), words[1::2], strict=True))
    measured = hit_ratio_advice({view.address: view})
    return advice_from([(view, trial)], measured.total, measured.namespaces)


def quota(name, percent):
    return Limits(name, 0, (name.encode(),), LIMIT * percent // 100)


def noise(number):
    return random.Random(number).randbytes(900)


def fields_of(number):
    return [str(word).encode() for pair in json.loads(record(number)).items() for word in pair]


def page(number):
    return b"".join(map(record, range(number, number + 90)))


KINDS = {
    "small hashes": (12_000, lambda at: [b"HSET", *fields_of(at % 999)]),
    "hash tables": (5_000, lambda at: [b"HSET", b"a", record(at % 999), b"b", record(at % 998), b"c", b"1"]),
    "documents": (12_000, lambda at: [b"JSON.SET", b"$", record(at % 999)]),
    "pages": (150, lambda at: [b"SET", page(at)]),
    "a few pages among noise": (9_000, lambda at: [b"SET", noise(at) if at % 60 else page(at % 999)]),
}


def write(node, count, command):
    for at in range(count):
        name, *rest = command(at)
        assert not node.call(name, b"k%d" % at, *rest).startswith(b"-")


@pytest.mark.extended
@pytest.mark.parametrize("kind", KINDS)
def test_each_kind_of_value_gains_what_was_foreseen(kind):
    off, on = node_with("no"), node_with("yes")
    for node in (off, on):
        write(node, *KINDS[kind])
    held = on.engine.keyspace.compressor.plain_bytes / LIMIT
    assert held > 1.3
    assert advice_of(off).factor == pytest.approx(held, rel=0.2)


# Each has namespaces, and for each prefix the number of keys that the application asks for, and their values.
SHARINGS = {
    "all at a quota": ([quota("a", 50)], {b"a": (9_000, record)}),
    "a few keys beside a quota": ([quota("a", 50)], {b"a": (9_000, record), b"b": (50, record)}),
    "quotas fill the node": (
        [quota("a", 50), quota("b", 50)],
        {b"a": (5_000, record), b"b": (5_000, record)},
    ),
    "quotas exceed the node": (
        [quota("a", 80), quota("b", 80)],
        {b"a": (5_000, record), b"b": (5_000, record)},
    ),
    "records at a quota leave room for noise": (
        [quota("a", 40)],
        {b"a": (7_000, record), b"b": (4_000, noise)},
    ),
    "noise at a quota": ([quota("a", 40)], {b"a": (6_000, noise), b"b": (6_000, record)}),
    "a cache beside protected keys": (
        [Limits("a", 0, (b"a",), evicts=False)],
        {b"a": (900, record), b"b": (9_000, record)},
    ),
}


def hit_ratio_of(node, prefixes):
    """Runs a cache-aside client until the node is warm, and measures it then."""
    keys = [
        (b"%b%d" % (name, at), at, value) for name, (count, value) in prefixes.items() for at in range(count)
    ]
    chance, keyspace = random.Random(1), node.engine.keyspace
    for count in (20_000, 15_000):
        node.call(b"CONFIG", b"RESETSTAT")
        for key, at, value in chance.choices(keys, k=count):
            if node.feed(b"GET %b\r\n" % key) == b"$-1\r\n":
                node.call(b"SET", key, value(at % 999))
    return keyspace.hits / (keyspace.hits + keyspace.misses)


@pytest.mark.extended
@pytest.mark.parametrize("sharing", SHARINGS)
def test_namespaces_gain_the_keys_and_hits_that_were_foreseen(sharing):
    namespaces, prefixes = SHARINGS[sharing]
    off, on = node_with("no", namespaces), node_with("yes", namespaces)
    before, after = hit_ratio_of(off, prefixes), hit_ratio_of(on, prefixes)
    advice = advice_of(off)
    assert advice.factor == pytest.approx(on.engine.keyspace.size(0) / off.engine.keyspace.size(0), rel=0.15)
    assert (advice.hit_ratio or before) == pytest.approx(after, abs=0.08)
    assert ("a quota limits `a`" in advice.sentence) == (namespaces[0].quota_bytes > 0)


def test_a_quota_can_be_why_compression_would_not_pay():
    node = node_with(namespaces=[quota("k", 20)])
    node.pipeline(writes(range(900)))
    assert advice_of(node).sentence.startswith("Compression would not pay: a quota limits `k`")
    assert node.call(b"MEMORY", b"COMPRESSION", b"MORE") == b"-ERR syntax error\r\n"


@pytest.mark.parametrize(
    ("count", "command", "why"),
    [
        (900, lambda at: [b"RPUSH", record(at)], "types other than"),
        (9_000, lambda _: [b"SET", bytes(100)], "values below 128 bytes"),
        (1, lambda _: [b"SET", bytes(1_200_000)], "values above 1 MB"),
        (
            900,
            lambda at: [b"HSETEX", b"EX", b"99", b"FIELDS", b"1", b"f", record(at)],
            "hashes with field TTLs",
        ),
        (900, lambda at: [b"SET", noise(at)], "values that hardly shrink"),
        (900, lambda at: [b"HSET", b"t", record(at)], "search indexes"),
    ],
)
def test_it_says_why_compression_would_not_pay(count, command, why):
    node = node_with()
    if why == "search indexes":
        assert node.feed(b"FT.CREATE i SCHEMA n NUMERIC\r\n") == b"+OK\r\n"
    write(node, count, command)
    assert re.search(rf"would not pay.* memory, [\d.]+% is in {why}", advice_of(node).sentence)


def test_a_trial_outlives_the_keys_that_it_has_chosen():
    node = node_with()
    node.pipeline(writes(range(900)))
    trial = Trial(node.engine.keyspace, LIMIT, True)
    assert all(trial.step() for _ in range(5))
    node.call(b"FLUSHALL")
    while trial.step():
        pass
    assert trial.factor() == 1


@pytest.mark.parametrize("keeps_keys", [True, False])
def test_the_refusal_to_turn_it_off_names_sizes_that_work(keeps_keys):
    node = node_with("yes")
    write(node, 9_000, lambda at: [b"SET", record(at % 999)])
    keyspace, evictor, off = node.engine.keyspace, node.engine.evictor, ("value-compression", "no")
    with pytest.raises(SetError) as refusal:
        node.config.set_many([off])
    larger, smaller = re.findall(r"maxmemory=(\w+)", str(refusal.value))
    key_count = keyspace.size(0)
    for settings in (
        [[("maxmemory", larger), off]]
        if keeps_keys
        else [[("maxmemory", smaller)], [("maxmemory", str(LIMIT)), off]]
    ):
        node.config.set_many(settings)
        evictor.set_limit(node.config.integer("maxmemory"))
        while evictor.evict_some():
            pass
    for _ in range(1_000):
        if keyspace.compressor is not None:
            keyspace.compressor.work_some()
    assert keyspace.compressor is None
    assert (keyspace.size(0) == key_count) == keeps_keys
    assert 0.7 < keyspace.memory()["used_bytes"] / evictor.limit_bytes <= 1


SCRIPT = """EVAL "redis.call('INCR', KEYS[1]) return redis.call('INCR', KEYS[1])" 1 @"""


@pytest.mark.parametrize(
    ("fill", "use", "is_read"),
    [
        *(("SET @ 1", each, True) for each in ("EXISTS @", "TTL @", "TYPE @", "INCR @", "SET @ 1 NX")),
        *(
            ("SET @ 1", each, True)
            for each in ("SET @ 2 GET", "CLIENT NO-TOUCH ON|GET @", "MULTI|DECR @|EXEC")
        ),
        *(("SET @ 1", each, False) for each in ("SET @ 2", "SET @ 1", "APPEND @ 2", "EXPIRE @ 99")),
        *(("RPUSH @ a b", each, True) for each in ("LPOP @", "BRPOP @ 1", "LMPOP 1 @ LEFT")),
        *(("set @ 0 0 1|1", each, True) for each in ("incr @ 1", "mg @ u", "add @ 0 0 1|1")),
        ("set @ 0 0 1|1", "set @ 0 0 1|2", False),
        ("HSET @ a 1", "HINCRBY @ a 1", True),
        ("HSET @ a 1", "HSET @ a 1|HSET @ b 1", False),
        ("XADD @ * a 1|XGROUP CREATE @ g 0", "XREADGROUP GROUP g c STREAMS @ >", True),
        (SCRIPT, SCRIPT, True),
    ],
)
def test_a_key_is_read_by_any_command_that_tells_of_it(fill, use, is_read):
    node = node_with()
    session = make_memcached(node.engine)(node.engine) if fill.islower() else node.session
    for text, unread in ((fill, 1), (use, 0 if is_read else 1)):
        for at in range(100):
            session.feed(f"{text}|".replace("@", f"k{at}").replace("|", "\r\n").encode())
        assert float(node_fields(node.engine.keyspace.forecast.report())["never_read_ratio"]) == unread
        node.advance(100)
