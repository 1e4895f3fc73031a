"""A command counts all its work at checkpoints, so that it halts in time for the node's lease."""

import tracemalloc
from itertools import pairwise

import pytest

from node.engine.memory.checkpoints import in_steps, set_debug_halts
from tests.support.engines import Clocked, answers, commands

COUNT = 5000
MEMBERS = [b"%d" % number for number in range(COUNT)]


def halts(ours, line, work):
    """Runs a command with a halt after each `work`. Returns the offset of the effects at each."""
    set_debug_halts(work)
    try:
        return [ours.engine.effects.offset for _ in in_steps(lambda: ours.pipeline(commands(line)))]
    finally:
        set_debug_halts(0)


@pytest.mark.parametrize(
    "line",
    [
        "SINTERCARD 2 a b",
        "SDIFF a b",
        "SDIFFSTORE t a none",
        "SUNIONSTORE t a b",
        "ZINTERCARD 2 a z",
        "ZDIFF 2 z a",
        "ZRANGESTORE t z 0 -1",
    ],
)
def test_long_members_count_by_their_size(line):
    ours = Clocked()
    ours.call(b"SADD", b"a", *(member.ljust(20_000) for member in MEMBERS[:20]))
    answers(ours, "COPY a b|ZUNIONSTORE z 1 a")
    assert len(halts(ours, line, 20_000)) >= 20


def test_the_difference_of_many_sets_takes_linear_work():
    ours = Clocked()
    ours.call(b"SADD", b"a", *MEMBERS)
    ours.pipeline([[b"SADD", member, member] for member in MEMBERS[:100]])
    line = "SDIFF a " + b" ".join(MEMBERS[:100]).decode()
    assert sorted(answers(ours, line)[0], key=int) == MEMBERS[100:]
    assert len(halts(ours, line, 1)) < 5 * COUNT


@pytest.mark.parametrize("prefix", [b"", b"m"], ids=["intset", "listpack"])
def test_the_difference_from_a_small_set_takes_linear_work_and_keeps_its_order(prefix):
    members = [prefix + member for member in MEMBERS[:128]]
    ours = Clocked()
    ours.call(b"SADD", b"a", *members)
    ours.pipeline([[b"SADD", member, member] for member in members[::2]])

    line = "SDIFF a " + b" ".join(members[::2]).decode()
    assert answers(ours, line)[0] == members[1::2]
    assert len(halts(ours, line, 1)) < 10 * len(members)


@pytest.fixture
def long_runs():
    """An intset, and a set, a hash and a sorted set whose runs have about 100,000 bytes."""
    ours = Clocked()
    for name in ("set-max-intset", "set-max-listpack", "hash-max-listpack", "zset-max-listpack"):
        ours.engine.keyspace.set_collection_limit(f"{name}-entries", 100_000)

    names = [member.rjust(49, b"m") for member in MEMBERS[:2000]]
    ours.call(b"SADD", b"i", *(b"%d" % (2**20 + number) for number in range(25_000)))
    ours.call(b"SADD", b"s", *names)
    ours.call(b"HSET", b"h", *(word for name in names for word in (name, b"0")))
    ours.call(b"ZADD", b"z", *(word for name in names for word in (b"0", name)))
    return ours


@pytest.mark.parametrize(
    ("line", "pass_count"),
    [
        ("ZLEXCOUNT z - [a", 1),
        ("SRANDMEMBER s 2", 2),
        ("SPOP s 5", 2),
        ("HRANDFIELD h 2", 2),
        ("ZRANDMEMBER z -2", 2),
    ],
)
def test_every_pass_over_a_run_counts(long_runs, line, pass_count):
    transaction = "|".join(["MULTI", *[line] * 20, "EXEC"])
    assert len(halts(long_runs, transaction, pass_count * 90_000)) >= 19


def test_closing_the_gaps_in_an_intset_counts(long_runs):
    transaction = "|".join(["MULTI", *["SPOP i 50"] * 20, "EXEC"])
    assert len(halts(long_runs, transaction, 50_000)) >= 19


@pytest.mark.parametrize(
    "line", ["SUNION a a", "SDIFF a" + " none" * 20, "ZUNION 1 a", "ZINTER 1 a", "ZDIFF 1 a"]
)
def test_temporary_results_do_not_pile_up_within_a_transaction(line):
    ours = Clocked()
    ours.call(b"SADD", b"a", *MEMBERS)
    before_bytes = ours.engine.keyspace.memory()["used_bytes"]
    answers(ours, f"MULTI|{line}|EXEC")
    assert ours.engine.keyspace.memory()["used_bytes"] == before_bytes


@pytest.fixture
def filled():
    ours = Clocked()
    ours.pipeline([[b"XADD", b"s", b"*", b"f", b"v"]] * COUNT)
    answers(ours, "XGROUP CREATE s g 0|XREADGROUP GROUP g c STREAMS s >")
    ours.call(b"GEOADD", b"g", *(word for member in MEMBERS for word in (b"1", b"1." + member, member)))
    answers(ours, "HSETEX h EX 100 FIELDS 1 f v")
    return ours


@pytest.mark.parametrize(
    "line",
    [
        "XTRIM s MAXLEN 0 DELREF",
        "XREADGROUP GROUP g d CLAIM 0 STREAMS s >",
        "GEOSEARCHSTORE t g BYPOLYGON 3 0 0 5 0 1 5",
        "HSETEX h KEEPTTL FIELDS 1000" + " f v" * 1000,
    ],
    ids=lambda line: line.split()[0],
)
def test_a_command_halts_among_its_effects(filled, line):
    filled.engine.effects.activate()
    offsets = [0, *halts(filled, line, 10_000), filled.engine.effects.offset]
    assert max(after - before for before, after in pairwise(offsets)) < offsets[-1] / 3


def test_places_are_sorted_with_halts(filled):
    line = "GEOSEARCH g FROMLONLAT 1 1 BYRADIUS 500 km"
    assert len(halts(filled, line + " ASC", 10_000)) > len(halts(filled, line, 10_000))


def test_claim_halts_among_deleted_entries(filled):
    line = "XREADGROUP GROUP g d CLAIM 0 STREAMS s >"
    answers(filled, "XTRIM s MAXLEN 0")
    assert len(halts(filled, line, 1)) >= 2 * COUNT  # the first one also orders them by time
    assert len(halts(filled, line, 1)) >= COUNT


def test_randomkey_halts_among_the_keys_of_other_prefixes():
    ours = Clocked()
    ours.call(b"MSET", *MEMBERS)
    ours.session.prefix = b"{p}"
    assert len(halts(ours, "RANDOMKEY", 1)) > 100


def test_many_random_members_need_no_collection_of_their_ranks(filled):
    """Python cannot halt while it sorts, grows or frees one."""
    tracemalloc.start()
    try:
        reply = filled.call(b"ZRANDMEMBER", b"g", b"%d" % (COUNT // 2))
        assert tracemalloc.get_traced_memory()[1] < 5 * len(reply)
    finally:
        tracemalloc.stop()


def test_trimming_acknowledged_entries_counts_every_group():
    ours = Clocked()
    ours.pipeline([[b"XADD", b"s", b"*", b"f", b"v"]] * 100)
    ours.pipeline([[b"XGROUP", b"CREATE", b"s", name, b"$"] for name in MEMBERS[:1000]])
    assert len(halts(ours, "XTRIM s MAXLEN 0 ACKED", 10_000)) >= 100
