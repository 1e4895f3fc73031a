"""A namespace evicts only its own keys, or refuses writes; and nothing evicts protected keys."""

import itertools
import random

import pytest

from node.config.parameters import EVICTION_POLICIES
from node.engine.namespaces.limits import DEFAULT, Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.memcached.listener import make_memcached
from tests.support.namespace_engine import OK, assert_exact, settle, shared, statistics, write

EVICTING = [name for name in EVICTION_POLICIES if name != "noeviction"]
FLOOD = Limits("flood", 0, (b"f:",), 200_000)
JOBS = Limits("jobs", 0, (b"j:",), 50_000, evicts=False)
TTL = b"EX 999"


@pytest.mark.parametrize("other_count", [500, 12_000], ids=["dense", "sparse"])
@pytest.mark.parametrize("policy", EVICTING)
def test_a_flood_evicts_only_its_own_keys(policy, other_count):
    ours = shared(FLOOD, policy=policy)
    write(ours, b"other:", range(other_count), TTL)
    write(ours, b"f:lasting", range(50))
    for first in range(0, 8000, 100):
        assert write(ours, b"f:", range(first, first + 100), TTL) == {OK}
        assert statistics(ours)["flood"]["bytes"] <= FLOOD.quota_bytes + 200
    found = statistics(ours)
    assert found["flood"]["bytes"] > FLOOD.quota_bytes - 200
    assert found["flood"]["evictions"] + found["flood"]["keys"] == 8050
    assert found[DEFAULT]["keys"] == other_count
    lasting = ours.value(b"EXISTS", *(b"f:lasting%d" % number for number in range(50)))
    assert lasting == 50 if policy.startswith("volatile") else lasting < 10
    assert_exact(ours)


@pytest.mark.parametrize("policy", ["allkeys-s3fifo", "allkeys-lru"])
@pytest.mark.extended
def test_a_small_namespace_beside_a_flood_hits_like_a_cache_of_its_own(policy):
    weights = list(itertools.accumulate(rank**-0.9 for rank in range(1, 20_001)))
    trace = random.Random(1).choices(range(20_000), cum_weights=weights, k=40_000)

    def hit_ratio(ours, floods):
        for at in range(0, len(trace), 20):
            missed = [each for each in trace[at : at + 20] if not ours.engine.keyspace.get(0, b"c:%d" % each)]
            write(ours, b"c:", missed, len_bytes=1000)
            write(ours, b"f:", range(2 * at, 2 * at + 40 * floods))
        return ours.engine.keyspace.hits / len(trace)

    beside = shared(Limits("cache", 0, (b"c:",), 2 << 20), FLOOD._replace(quota_bytes=2 << 20), policy=policy)
    alone = shared(policy=policy, maxmemory=2 << 20)
    assert hit_ratio(beside, True) == pytest.approx(hit_ratio(alone, False), abs=0.01)


@pytest.mark.parametrize("policy", EVICTING)
def test_protected_keys_fill_the_node_and_the_others_go_on(policy):
    ours = shared(JOBS._replace(quota_bytes=0), FLOOD, policy=policy, maxmemory=1 << 20)
    replies = set()
    for first in range(0, 10_000, 500):
        replies |= write(ours, b"j:", range(first, first + 500), TTL)
        for prefix in (b"other:", b"f:"):
            assert write(ours, prefix, range(first, first + 500), TTL) == {OK}
    (refusal,) = replies - {OK}
    assert refusal.startswith(b"-OOM ")
    assert b"namespace 'jobs'" in refusal
    found = statistics(ours)
    assert found["jobs"]["keys"] + found["jobs"]["refusals"] == 10_000
    assert found["jobs"]["bytes"] > 900_000
    assert found[DEFAULT]["keys"] + found["flood"]["keys"] > 100


def test_a_namespace_over_existing_keys_evicts_when_it_has_counted():
    ours = shared()
    write(ours, b"f:", range(10_000))
    write(ours, b"j:", range(10_000))
    set_namespaces(ours.engine, [FLOOD, JOBS])
    while statistics(ours)["flood"]["counting"]:
        assert ours.engine.keyspace.evicted == 0
        write(ours, b"f:", [0])
    settle(ours)
    assert statistics(ours)["flood"]["bytes"] <= FLOOD.quota_bytes
    assert statistics(ours)["jobs"]["keys"] == 10_000


@pytest.fixture
def full():
    ours = shared(JOBS, JOBS._replace(name="jobs1", database=1), FLOOD)
    ours.feed(b"RPUSH j:queue a b c\r\nRPUSH list 1\r\nSET text v\r\nSADD set m\r\nSELECT 1\r\n")
    write(ours, b"j:", range(1000))
    ours.feed(b"SELECT 0\r\n")
    write(ours, b"j:", range(1000))
    return ours


@pytest.mark.parametrize(
    "line",
    [
        *(b"SET j:new v", b"RPUSH j:queue d", b"MSET a v j:new v", b"MSETEX 2 a v j:new v EX 5"),
        *(b"RENAME text j:new", b"COPY text j:new", b"COPY text j:new DB 1", b"MOVE j:queue 1"),
        *(b"LMOVE list j:queue LEFT LEFT", b"SMOVE set j:new m", b"BITOP NOT j:new text"),
        *(b"SUNIONSTORE j:new set", b"ZUNIONSTORE j:new 1 set", b"SORT list STORE j:new"),
        *(b"XGROUP CREATE j:new g $ MKSTREAM", b"JSON.MSET a $ 1 j:new $ 1", b"BF.ADD j:new x"),
        b"MULTI\r\nSET a v\r\nSELECT 1\r\nSET j:new v\r\nEXEC",
        b"EVAL \"redis.call('SET', 'j:new', 1)\" 0",
        b"EVAL \"redis.call('SET', 'a', 1) redis.call('SET', KEYS[1], 1)\" 1 j:new",
    ],
)
def test_every_way_into_a_full_namespace_is_refused(full, line):
    changes = full.engine.keyspace.changes
    assert b"-OOM command not allowed: namespace 'jobs" in full.feed(line + b"\r\n")
    assert full.engine.keyspace.changes == changes


@pytest.mark.parametrize(
    "line",
    [
        *(b"SET other v", b"LPOP j:queue", b"DEL j:1 j:2", b"EXPIRE j:1 5", b"RENAME j:1 j:new"),
        *(b"LMOVE j:queue j:busy LEFT LEFT", b"RPOPLPUSH j:queue list", b"COPY j:1 other"),
        *(b"COPY j:1 j:1 DB 2", b"BITOP NOT other j:1", b"SORT j:queue ALPHA STORE other"),
        b"EVAL \"redis.call('RPOPLPUSH', KEYS[1], 'j:busy') redis.call('SET', 'j:lock', 1)\" 1 j:queue",
    ],
)
def test_a_full_namespace_can_be_read_and_emptied(full, line):
    changes = full.engine.keyspace.changes
    assert not full.feed(line + b"\r\n").startswith(b"-")
    assert full.engine.keyspace.changes > changes


def test_the_workers_of_a_full_queue_can_note_what_they_take():
    ours = shared(JOBS._replace(quota_bytes=400_000))
    assert ours.pipeline([[b"LPUSH", b"j:queue", bytes(1000)]] * 500)[-1].startswith(b"-OOM")
    assert b"-OOM" not in ours.feed(b"SET j:lock 1\r\nRPOP j:queue\r\nHSET j:taken 1 %b\r\n" % (b"j" * 1000))
    write(ours, b"j:", range(1000))
    assert statistics(ours)["jobs"]["bytes"] <= 400_000 * 33 // 32 + 200


@pytest.mark.parametrize("prefixes", [b"PREFIX 1 f:", b""], ids=["own", "shared"])
def test_an_index_counts_for_the_namespace_of_its_keys(prefixes):
    ours, chance = shared(FLOOD._replace(quota_bytes=1 << 20)), random.Random(1)
    assert ours.feed(b"FT.CREATE i %b SCHEMA body TEXT\r\n" % prefixes) == OK
    ours.pipeline([[b"HSET", b"other:%d" % number, b"body", b"word"] for number in range(500)])
    before_bytes = ours.engine.keyspace.memory()["used_bytes"]
    for number in range(1500):
        ours.call(b"HSET", b"f:%d" % number, b"body", chance.randbytes(160).hex(" ", 4).encode())
    settle(ours)
    assert 0.8 < (ours.engine.keyspace.memory()["used_bytes"] - before_bytes) / (1 << 20) < 1.2
    assert statistics(ours)[DEFAULT]["keys"] == 500
    assert ours.call(b"DEBUG", b"AUDIT") == ours.call(b"FT.DROPINDEX", b"i") == OK
    assert_exact(ours)


def test_writers_in_turn_share_an_index_evenly():
    ours = shared(*(Limits(name, 0, (name.encode(),)) for name in "abc"))
    ours.feed(b"FT.CREATE i SCHEMA body TEXT\r\n")
    ours.pipeline([[b"HSET", b"%c%d" % (b"abc"[at % 3], at), b"body", b"w%d" % at] for at in range(1800)])
    settle(ours)
    sizes = [statistics(ours)[name]["bytes"] for name in "abc"]
    assert max(sizes) < 1.3 * min(sizes)


def test_a_key_that_moves_with_its_slot_passes_the_quota():
    ours = shared(JOBS, settings=["cluster-enabled=yes"])
    engine = ours.engine
    engine.set_owners([b"127.0.0.1:1"])
    engine.set_slot_range(0, 16383, 0)
    engine.set_self_owner(0, True)
    engine.set_serving(True)
    write(ours, b"j:", range(1000))
    words = (b"RESTORE-ASKING", b"j:new", b"0", ours.value(b"DUMP", b"j:1"))
    assert ours.call(*words).startswith(b"-OOM")
    engine.set_importing(engine.keyspace.slot_of(b"j:new"), True)
    assert ours.call(*words) == OK


def test_memcached_clients_meet_the_quota(full):
    client = make_memcached(full.engine)(full.engine)
    assert client.feed(b"set j:new 0 0 1\r\nv\r\n") == b"SERVER_ERROR out of memory storing object\r\n"
    assert client.feed(b"mg j:new N30\r\n") == b"EN\r\n"
    assert client.feed(b"set f:new 0 0 1\r\nv\r\n") == b"STORED\r\n"
    assert statistics(full)["flood"]["writes"] == 1


def test_one_large_value_cannot_break_a_quota():
    ours = shared(JOBS, FLOOD)
    assert b"does not fit into the quota" in ours.call(b"SET", b"f:1", b"v" * 300_000)
    assert b"does not fit into the quota" in ours.call(b"SETRANGE", b"f:1", b"300000", b"v")
    assert [ours.call(b"SET", b"j:1", b"v" * 30_000) for _ in range(2)] == [OK, OK]
    assert b"at its quota" in ours.call(b"APPEND", b"j:1", b"v" * 30_000)
    assert b"at its quota" in ours.call(b"MSET", b"j:2", b"v" * 15_000, b"j:3", b"v" * 15_000)


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_a_policy_that_evicts_nothing_refuses_at_the_quota(policy):
    ours = shared(FLOOD, policy=policy)
    (refusal,) = write(ours, b"f:", range(2000)) - {OK}
    assert b"namespace 'flood' is at its quota" in refusal
    ours.engine.evictor.set_policy("allkeys-lru")
    assert write(ours, b"f:", range(2000)) == {OK}


def test_a_write_that_changes_nothing_does_not_open_a_full_namespace_to_a_script(full):
    limiter = b"redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, 1) redis.call('ZADD', KEYS[1], 2, 'm')"
    assert b"namespace 'jobs' is at its quota" in full.call(b"EVAL", limiter, b"1", b"j:new")
    assert full.value(b"EXISTS", b"j:new") == 0


@pytest.mark.parametrize("by_script", [False, True], ids=["MSET", "EVAL"])
def test_eviction_keeps_up_with_commands_that_add_many_keys(by_script):
    ours = shared(FLOOD)
    script = b"for number = ARGV[1], ARGV[1] + 199 do redis.call('SET', 'f:' .. number, 'v') end"
    for first in range(0, 20_000, 200):
        pairs = [word for number in range(first, first + 200) for word in (b"f:%d" % number, b"v")]
        ours.call(*([b"EVAL", script, b"0", b"%d" % first] if by_script else [b"MSET", *pairs]))
    assert statistics(ours)["flood"]["bytes"] == pytest.approx(FLOOD.quota_bytes, rel=0.05)


@pytest.mark.parametrize("samples", [1, 2])
def test_few_samples_find_victims_beside_a_protected_database(samples):
    ours = shared(Limits("queue", 1, (b"",), evicts=False), policy="allkeys-lru", maxmemory=8 << 20)
    ours.engine.evictor.set_samples(samples)
    ours.call(b"SELECT", b"1")
    write(ours, b"j:", range(40_000))
    ours.call(b"SELECT", b"0")
    assert write(ours, b"other:", range(50_000)) == {OK}


def test_a_large_write_leaves_a_long_search_for_victims_to_the_background():
    ours = shared(FLOOD)
    write(ours, b"other:", range(100_000), len_bytes=1)
    write(ours, b"f:", range(1000))
    set_namespaces(ours.engine, [FLOOD._replace(quota_bytes=1000)])
    assert ours.call(b"SET", b"large", b"v" * 300_000) == OK
    assert statistics(ours)["flood"]["keys"] > 900
    settle(ours)
    assert statistics(ours)["flood"]["bytes"] <= 1000
