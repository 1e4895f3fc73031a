"""Invalidations that a shard learns from another remove the keys that they apply to, and no others."""

from hypothesis import given, settings
from hypothesis import strategies as st

from client.resp import encode_command
from node.engine.data.tag_metadata import invalidate, invalidated, sweep_tag_metadata, tag_meta_of
from node.engine.requests.slot_import import arriving_session
from node.shard_state import learn_tags
from node.slot_databases import filled_slots, shift_slots
from node.slots.slot_import import ARRIVING, SERVED
from tests.support.oracle import Ours

TAGS = [b"x", b"y", b"z"]
# Each tag in turn, and whether the second shard hears of it.
INVALIDATIONS = st.lists(st.tuples(st.sampled_from(TAGS), st.booleans()), min_size=1, max_size=6)


def write_keys(shard):
    for tag in TAGS:
        assert shard.call(b"SET", tag, b"v", b"TAGS", b"1", tag) == b"+OK\r\n"


def run(invalidations, first, second):
    for version, (tag, is_heard) in enumerate(invalidations, start=1):
        for shard in (first, second) if is_heard else (first,):
            invalidate(shard.engine.keyspace, [tag], False, version)
            sweep_tag_metadata(shard.engine.keyspace, 1_000)


@settings(max_examples=30)
@given(INVALIDATIONS)
def test_valid_keys_survive_their_move_to_a_new_shard(invalidations):
    source, target = Ours(), Ours()
    run(invalidations, source, target)
    write_keys(source)

    learn_tags(target.engine, invalidated(source.engine.keyspace))
    for key in TAGS:
        label = tag_meta_of(source.engine.keyspace, 0, key)
        target.call(b"RESTORE", key, b"0", source.value(b"DUMP", key), b"LABEL", label)

    assert target.value(b"EXISTS", *TAGS) == len(TAGS)
    assert not learn_tags(source.engine, invalidated(target.engine.keyspace))


@settings(max_examples=30)
@given(INVALIDATIONS)
def test_a_shard_with_keys_removes_those_whose_invalidation_it_missed(invalidations):
    source, target = Ours(), Ours()
    write_keys(target)
    run(invalidations, source, target)
    learn_tags(target.engine, invalidated(source.engine.keyspace))
    assert set(target.value(b"KEYS", b"*")) == set(TAGS) - {tag for tag, _ in invalidations}


def test_a_missed_invalidation_applies_to_the_value_of_an_open_lease():
    other, ours = Ours(), Ours()
    run([(b"x", False), (b"y", True)], other, ours)
    *_, lease = ours.value(b"GET", b"page", b"LEASE", b"60000")
    learn_tags(ours.engine, invalidated(other.engine.keyspace))
    assert not ours.call(b"SET", b"page", b"v", b"TAGS", b"1", b"x", b"LEASE", lease).startswith(b"-")
    assert ours.value(b"EXISTS", b"page") == 0


def test_a_missed_invalidation_applies_to_keys_that_are_being_imported():
    source, target = Ours(), Ours("cluster-enabled=yes")
    keyspace = target.engine.keyspace
    write_keys(source)
    session = arriving_session(target.engine, ARRIVING)
    for key in TAGS:
        label = b"\0label " + tag_meta_of(source.engine.keyspace, 0, key)
        session.feed(encode_command(b"SET", key, b"v") + encode_command(b"TOUCH", key, label))

    run([(b"x", False), (b"y", True)], source, target)
    learn_tags(target.engine, invalidated(source.engine.keyspace))
    shift_slots(target.engine, ARRIVING, SERVED, filled_slots(keyspace, ARRIVING))

    assert [key for key in TAGS if tag_meta_of(keyspace, 0, key)] == [b"z"]
