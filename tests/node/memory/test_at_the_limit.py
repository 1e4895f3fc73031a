"""On a full node, refused means unchanged: random requests, and the cases that they cannot make up."""

import pytest

from node.engine.namespaces.limits import Limits
from tests.support.at_the_limit import LIMIT, problems
from tests.support.engines import Clocked, answers
from tests.support.feature_pairs import PAIRS, pair_problems
from tests.support.long_runs import KINDS, run_problems
from tests.support.namespace_engine import shared, write
from tests.support.seeds import seeds


@pytest.mark.slow
@pytest.mark.parametrize("first", [0, pytest.param(8, marks=pytest.mark.extended)])
def test_random_requests(first):
    assert [each for seed in range(first, first + 8) for each in problems(seed)] == []


@pytest.mark.long
@pytest.mark.known_failure(
    "a large VADD is refused, though it fits",
    match=r"^\[\('refused, though its result fits[^)]*vadd[^)]*\)\]",
    run_seed=[151377],
)
def test_more_random_requests():
    found = [each for seed in seeds(100, first=100) for each in problems(seed)]
    assert found == [], str(found)


@pytest.mark.extended
@pytest.mark.parametrize("compression", ["value", "debug"])
@pytest.mark.parametrize("count", [2, pytest.param(12, marks=pytest.mark.long)])
def test_random_requests_with_compression(count, compression):
    assert [each for seed in seeds(count) for each in problems(seed, compression=compression)] == []


@pytest.mark.extended
@pytest.mark.parametrize(("seed", "compression"), [(15, ""), (17, "value"), (8, "debug")])
def test_a_long_run_of_one_kind_of_write(seed, compression):
    assert run_problems(seed, compression) == []


@pytest.mark.long
@pytest.mark.parametrize("compression", ["", "value"])
def test_long_runs_of_every_kind_of_write(compression):
    assert [each for seed in seeds(len(KINDS)) for each in run_problems(seed, compression)] == []


@pytest.mark.long
def test_every_pair_of_features():
    assert [each for seed in seeds(3 * len(PAIRS)) for each in pair_problems(seed)] == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("features", "policy", "kind", "row", "form"),
    [
        (("compression", "late index"), "allkeys-lru", "hash", "hget", "alone"),
        (("compression", "late index"), "noeviction", "hash", "expire", "alone"),
        (("compression", "index of new names"), "noeviction", "json", "rename", "alone"),
        (("compression", "tags"), "noeviction", "hash", "hexpire", "transaction"),
        (("compression", "tags"), "volatile-lru", "hash", "hpexpire", "script"),
        (("quota", "tags"), "allkeys-lru", "small hash", "hexpire", "alone"),
    ],
)
def test_pairs_of_features_that_meet_at_the_limit(features, policy, kind, row, form):
    assert pair_problems(0, features=features, policy=policy, kind=kind, row=row, form=form) == []


def test_an_overdrawn_node_refuses_what_grows_and_takes_what_frees():
    ours = shared(policy="noeviction", maxmemory=LIMIT)
    answers(ours, "HSET h a 1 b 2|VADD v VALUES 1 1 e|XADD s 1-1 f v|XGROUP CREATE s g 0")
    write(ours, b"key", range(3000))
    ours.engine.evictor.set_limit(1)
    for line in ("HEXPIRE h 9 FIELDS 1 a", "HGETEX h EX 9 FIELDS 1 a", "VSETATTR v e {}", "TAG h t"):
        assert "OOM" in repr(answers(ours, line))
    freeing = "HDEL h a|EXPIRE h 9|RENAME h i|XREADGROUP GROUP g c STREAMS s >|XACK s g 1-1|VREM v e|DEL i"
    assert "OOM" not in repr(answers(ours, freeing))


@pytest.mark.parametrize(
    "line",
    [
        *("HPERSIST h", "HGETEX h", "HGETEX h PERSIST", "HGETEX h PXAT 1", "HGETEX h EX 0"),
        *("HEXPIRE h 0", "HPEXPIRE h 0", "HEXPIREAT h 1", "HPEXPIREAT h 1"),
    ],
)
def test_an_overdrawn_node_takes_field_commands_that_leave_no_ttl(line):
    ours = shared(policy="noeviction", maxmemory=LIMIT)
    answers(ours, "HSET h a 1 b 2")
    write(ours, b"key", range(3000))
    ours.engine.evictor.set_limit(1)
    assert "OOM" not in repr(answers(ours, f"{line} FIELDS 1 a"))
    for growing in ("HEXPIREAT h 9999999999", "HGETEX h EXAT 9999999999", "HPEXPIRE h 1"):
        assert "OOM" in repr(answers(ours, f"{growing} FIELDS 1 b"))


def test_a_transaction_that_overdraws_the_node_still_gives_its_fields_their_ttl():
    ours = shared(policy="noeviction", maxmemory=LIMIT)
    ours.call(b"SET", b"ballast", bytes(LIMIT * 3 // 4))
    writes = [[b"HSET", b"h", b"a", bytes(LIMIT // 2)], b"HEXPIRE h 9 FIELDS 1 a".split()]
    assert ours.pipeline([[b"MULTI"], *writes, [b"EXEC"]])[-1] == b"*2\r\n:1\r\n*1\r\n:1\r\n"


@pytest.mark.parametrize("name", [b"ZADD", b"MSET", b"SADD"])
def test_a_write_whose_arguments_fit_runs_to_its_end(name):
    ours = shared(policy="noeviction", maxmemory=1 << 20)
    words = [word for number in range(60_000) for word in (b"%d" % number, b"m%d" % number)]
    assert not ours.call(name, *[b"key"] * (name != b"MSET"), *words).startswith(b"-")
    assert ours.call(b"SET", b"next", b"1").startswith(b"-OOM")


def test_arguments_that_cannot_fit_abort_a_transaction():
    ours = shared(maxmemory=LIMIT)
    *_, reply = ours.pipeline([[b"MULTI"], [b"INCR", b"n"], [b"RPUSH", b"list", bytes(LIMIT)], [b"EXEC"]])
    assert reply.startswith(b"-EXECABORT")
    assert ours.value(b"DBSIZE") == 0


@pytest.mark.parametrize("marker_count", [1, 100])
def test_evicting_a_scripts_small_keys_does_not_admit_the_next(marker_count):
    ours = shared(policy="volatile-lru", maxmemory=LIMIT)
    script = b"for at = 1, ARGV[1] do redis.call('SETEX', at, 60, 1) end redis.call('RPUSH', 'list', ARGV[2])"
    ours.pipeline([[b"EVAL", script, b"0", b"%d" % marker_count, bytes(20_000)]] * 200)
    assert ours.engine.keyspace.memory()["used_bytes"] < LIMIT + 50_000


def test_a_transaction_may_replace_what_fills_the_node():
    ours, elements = shared(policy="volatile-lru", maxmemory=2 * LIMIT), [bytes(30_000)] * 100
    ours.call(b"RPUSH", b"list", *elements)
    *_, reply = ours.pipeline([[b"MULTI"], [b"DEL", b"list"], [b"RPUSH", b"list", *elements], [b"EXEC"]])
    assert reply == b"*2\r\n:1\r\n:100\r\n"


@pytest.mark.parametrize("form", ["{}", "MULTI|{}|EXEC", 'EVAL "return redis.call(unpack(ARGV))" 0 {}'])
@pytest.mark.parametrize("write", ["COPY p:a p:b", "SETRANGE p:b 1200000 x"])
@pytest.mark.parametrize("quota_bytes", [0, 1_500_000])
def test_a_large_result_of_few_bytes_must_fit_beside_protected_keys(form, write, quota_bytes):
    ours = shared(Limits("p", 0, (b"p:",), quota_bytes, evicts=False), maxmemory=0 if quota_bytes else LIMIT)
    ours.call(b"SET", b"p:a", bytes(1_200_000))
    assert "OOM" in repr(answers(ours, form.format(write)))
    assert ours.value(b"DBSIZE") == 1


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-s3fifo"])
def test_a_key_above_the_whole_limit_is_evicted_first(policy):
    ours = shared(policy=policy, maxmemory=LIMIT)
    write(ours, b"key", range(3000))
    ours.call(b"EVAL", b"redis.call('INCR', 'n') redis.call('SETRANGE', 'giant', 9000000, 'x')", b"0")
    assert answers(ours, "EXISTS giant|DBSIZE") == [0, 3001]


def test_a_full_node_moves_a_job():
    ours = shared(policy="noeviction", maxmemory=100_000)
    ours.call(b"RPUSH", b"jobs", b"a", b"b")
    write(ours, b"key", range(2000))
    assert answers(ours, "LMOVE jobs busy LEFT LEFT|BRPOPLPUSH jobs busy 1") == [b"a", b"b"]


@pytest.mark.parametrize("name", ["HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT"])
@pytest.mark.parametrize("quota_bytes", [0, 100_000])
def test_a_full_node_lets_fields_expire(name, quota_bytes):
    limits = Limits("k", 0, (b"k",), quota_bytes, evicts=False)
    ours = shared(limits, policy="noeviction", maxmemory=0 if quota_bytes else 100_000)
    answers(ours, "HSET k a 1 b 2")
    assert any(reply.startswith(b"-OOM") for reply in write(ours, b"key", range(2000)))
    later = 2 * 10 ** (12 if name.startswith("HP") else 9)
    assert answers(ours, f"{name} k {later} FIELDS 1 a|{name} k 0 FIELDS 1 b") == [[1], [2]]


def test_old_leases_make_way_for_new_ones():
    ours = shared(maxmemory=LIMIT)
    first = answers(ours, "GET first LEASE 99999")[0][-1]
    ours.feed(b"".join(b"GET %d LEASE 99999\r\n" % number for number in range(20_000)))
    last = answers(ours, "GET last LEASE 99999")[0][-1]
    assert len(ours.engine.leases) < 5_000
    for name, token in ((b"first", first), (b"last", last)):
        ours.call(b"SET", name, b"v", b"LEASE", token)
    assert answers(ours, "EXISTS first|EXISTS last") == [0, 1]


def test_an_invalidation_retries_no_blocked_client():
    ours = Clocked()
    answers(ours, "XADD stream 1-1 f v")
    ours.connect().feed(b"XREAD BLOCK 0 STREAMS stream $\r\n")
    hits = ours.engine.keyspace.hits
    answers(ours, "INVALIDATE GONE tag")
    assert ours.engine.keyspace.hits == hits
