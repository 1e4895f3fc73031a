"""Each namespace's keys and bytes equal a recount, whatever happens to the keys."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.engine.data.active_expiry import expire_keys
from node.engine.namespaces.limits import DEFAULT, Limits
from node.engine.namespaces.namespaces import set_namespaces
from node.engine.requests.engine import Engine
from tests.support.collections_oracle import Rolled, families, script
from tests.support.engines import answers
from tests.support.namespace_engine import assert_exact, owner, shared, statistics, write
from tests.support.oracle import COLD
from tests.support.seeds import seeds

TEXT = st.lists(st.sampled_from([b"a", b"b", b"\0", b"\xff", b"longer:text"]), max_size=4).map(b"".join)
BY_LETTER = [Limits(chr(letter), 0, (bytes([letter]),)) for letter in b"abdhklsz"] + [
    Limits("one", 1, (b"",))
]


@given(st.sets(TEXT, min_size=1, max_size=12), st.lists(TEXT, max_size=20))
def test_the_longest_prefix_wins(prefixes, names):
    limits = [Limits(str(number), 0, (prefix,)) for number, prefix in enumerate(prefixes)]
    engine = Engine(hash_key=b"k" * 16, clock_ms=1, databases=1)
    set_namespaces(engine, limits)
    for name in [*names, *(prefix[:-1] + b"?" for prefix in prefixes)]:
        engine.keyspace.reset_statistics()
        engine.keyspace.get(0, name)
        assert engine.keyspace.namespaces.statistics()[owner(limits, 0, name)]["misses"] == 1


@pytest.mark.parametrize("settings", [(), COLD], ids=["ram", "disk"])
@pytest.mark.parametrize("family", families().values(), ids=families())
def test_random_commands_keep_the_counts_exact(family, settings):
    ours = shared(*BY_LETTER, settings=settings)
    for seed in seeds(4):
        drawn = script(family, Rolled(seed), 100, 100)
        ours.session = ours.connect()
        for name, value in drawn.settings.items():
            ours.call(b"CONFIG", b"SET", name, value)
        for step in drawn.steps:
            if isinstance(step, int):
                ours.advance(step)
                expire_keys(ours.engine.keyspace, 1000)
            else:
                ours.call(*step)
        assert_exact(ours, seed)


@pytest.mark.parametrize("tag", [b"", b"{one slot}"])
def test_the_count_is_exact_while_tables_change_and_slots_move(tag):
    engine = Engine(cluster=True, hash_key=b"k" * 16, clock_ms=1)
    keyspace, chance = engine.keyspace, random.Random(1)
    ours = type("Node", (), {"engine": engine})
    names = [b"%c%b%d" % (b"abc"[number % 3], tag, number) for number in range(30_000)]
    for name in names[:12_000]:
        keyspace.set(0, name, b"v")
    set_namespaces(engine, BY_LETTER[:2])
    assert statistics(ours)["a"]["counting"] == 1
    for step in range(16):
        for name in chance.sample(names, 4000):
            keyspace.set(0, name, b"v" * step) if step % 6 < 3 else keyspace.delete(0, name)
        if step in (1, 15):
            slots = {keyspace.slot_of(name) for name in names[:200]}
            for source, target in ((0, 2), (2, 0)):
                for slot in slots:
                    keyspace.shift_slot(source, target, slot)
        keyspace.namespaces.work_some()
    assert_exact(ours)
    keyspace.shift_slot(0, 1, keyspace.filled_slots(0)[0])
    assert statistics(ours)["a"]["counting"] == 0
    assert_exact(ours)


def test_whole_databases_come_and_go():
    ours = shared(*BY_LETTER)
    keyspace = ours.engine.keyspace
    for event in (
        lambda: keyspace.swap(0, 1),
        keyspace.set_aside,
        keyspace.take_back,
        keyspace.set_aside,
        keyspace.drop_aside,
        lambda: keyspace.clear(0),
    ):
        write(ours, b"a", range(100))
        event()
        write(ours, b"b", range(10))
        assert_exact(ours, event)


def test_events_are_counted_once_and_survive_a_new_definition():
    ours = shared(Limits("a", 0, (b"a",)), Limits(DEFAULT, 0, (b"ax",)))
    answers(ours, "HSET a1 f 1 g 2 h 3|MSET a2 v a3 v ax v|DEL a3 a4|PEXPIRE a2 5|HGET a1 f|GET ax")
    ours.advance(10)
    answers(ours, "GET a2")
    set_namespaces(ours.engine, [Limits("b", 0, (b"ax",)), Limits("a", 0, (b"a",))])
    found = statistics(ours)
    assert found["a"].items() >= {"keys": 1, "writes": 5, "hits": 1, "misses": 1, "expirations": 1}.items()
    assert (found[DEFAULT]["hits"], found[DEFAULT]["keys"], found["b"]["keys"]) == (1, 0, 1)
    with pytest.raises(ValueError, match="database 99"):
        set_namespaces(ours.engine, [Limits("c", 99, (b"",))])
    assert statistics(ours) == found
