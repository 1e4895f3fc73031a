"""Invalidations that a shard learns from another remove the keys that they apply to, and no others."""

from hypothesis import given, settings
from hypothesis import strategies as st

from node.engine.data.tag_metadata import invalidate, invalidated, sweep_tag_metadata, tag_meta_of
from node.shard_state import Target, learn_tags, receive_with_slots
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


def send_tags(source, target, *, fetches_tags):
    texts = [invalidated(source.engine.keyspace)]
    receive_with_slots(target.engine, b"TAGS", texts, Target(is_new=False, fetches_tags=fetches_tags))


@settings(max_examples=30)
@given(INVALIDATIONS, st.booleans())
def test_valid_keys_survive_their_move(invalidations, is_new):
    source, target = Ours(), Ours()
    run(invalidations, source, target)
    write_keys(source)
    if is_new:
        learn_tags(target.engine, invalidated(source.engine.keyspace), was_absent=True)
    else:
        assert target.call(b"SET", b"own", b"v", b"TAGS", b"1", b"other") == b"+OK\r\n"

    send_tags(source, target, fetches_tags=False)
    for key in TAGS:
        label = tag_meta_of(source.engine.keyspace, 0, key)
        target.call(b"RESTORE", key, b"0", source.value(b"DUMP", key), b"LABEL", label)

    assert target.value(b"EXISTS", *TAGS) == len(TAGS)
    assert not learn_tags(source.engine, invalidated(target.engine.keyspace), was_absent=True)


@settings(max_examples=30)
@given(INVALIDATIONS)
def test_a_move_that_overtakes_the_fetch_removes_what_was_missed(invalidations):
    source, target = Ours(), Ours()
    write_keys(target)
    run(invalidations, source, target)
    send_tags(source, target, fetches_tags=True)
    assert set(target.value(b"KEYS", b"*")) == set(TAGS) - {tag for tag, _ in invalidations}


def test_a_missed_invalidation_applies_to_the_value_of_an_open_lease():
    other, ours = Ours(), Ours()
    run([(b"x", False), (b"y", True)], other, ours)
    *_, lease = ours.value(b"GET", b"page", b"LEASE", b"60000")
    learn_tags(ours.engine, invalidated(other.engine.keyspace), was_absent=True)
    assert not ours.call(b"SET", b"page", b"v", b"TAGS", b"1", b"x", b"LEASE", lease).startswith(b"-")
    assert ours.value(b"EXISTS", b"page") == 0
