"""The rules for sharing index definitions, and for a complete result across shards."""

import random
from collections.abc import Generator

import pytest

from gossip.register import ChangeRefused
from gossip.search_register import NO_INDEXES, SearchIndexes
from gossip.topology import ShardView
from node.search.catalog import (
    CATALOG_BYTES_MAX,
    Definition,
    creating,
    decode,
    dropping,
    in_register,
    overlaid,
    restoring,
)
from node.search.gathering import Gathering, ShardAnswer, pack, unpack
from tests.support.seeds import seeds

FIRST, SECOND = Definition(0, b"i", b"schema", b"1"), Definition(0, b"i", b"schema", b"2")


def finished(steps: Generator):
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value


@pytest.mark.parametrize("change", [creating(FIRST), dropping(FIRST), restoring({SECOND.key: SECOND})])
@pytest.mark.parametrize("initial", [{}, {FIRST.key: FIRST}])
def test_a_repeated_vote_changes_nothing_and_older_voters_accept_it(change, initial) -> None:
    data = in_register(change, initial)(None)
    assert in_register(change, initial)(data) == data
    assert decode(SearchIndexes.from_data(data).catalog) == change(initial)
    assert ShardView.from_data("search", data) == ShardView("search")


def test_a_member_with_a_stale_view_neither_replaces_nor_drops_nor_revives_an_index() -> None:
    data = in_register(creating(SECOND), {})(None)
    with pytest.raises(ChangeRefused, match="already exists"):
        in_register(creating(FIRST), {})(data)
    assert in_register(dropping(FIRST), {})(data) == data
    empty = in_register(dropping(SECOND), {})(data)
    assert in_register(lambda catalog: catalog, {FIRST.key: FIRST})(empty) == empty


def test_a_catalog_too_large_for_a_vote_is_refused() -> None:
    with pytest.raises(ChangeRefused, match="256 KiB"):
        creating(Definition(0, b"i", bytes(CATALOG_BYTES_MAX), b""))({})


def test_no_change_puts_an_unreadable_catalog_into_the_register() -> None:
    large = Definition(0, b"i", bytes(CATALOG_BYTES_MAX), b"")
    with pytest.raises(ChangeRefused, match="256 KiB"):
        in_register(lambda catalog: overlaid(catalog, {large.key: large}), {})(NO_INDEXES.to_data())


def test_hits_keep_their_order_on_the_wire() -> None:
    hits = [(b"%d" % number, 0.5, None, (b"v", None)) for number in range(1_234)]
    assert finished(unpack(finished(pack(ShardAnswer((), hits=hits.copy()))))).hits == hits


@pytest.mark.parametrize("key_by_key", [False, True])
def test_every_key_is_found_once_whenever_its_slot_moves(key_by_key: bool) -> None:
    for seed in seeds(300):
        assert search_during_move(random.Random(seed), key_by_key) == [b"x", b"y"], seed


def search_during_move(chance: random.Random, key_by_key: bool) -> list[bytes]:
    """Slot 2 moves from shard a to b. A state: the keys of each, the shards that claim it, and a mark."""
    if key_by_key:
        between = [("xy", "", "a", 1), ("xy", "x", "a", 1), ("y", "x", "a", 1), ("", "xy", "ab", 1)]
    else:
        between = [chance.choice([("", "", "", 0), ("xy", "xy", "ab", 0)])]
    states = [("xy", "", "a", 0), *between, ("", "xy", "b", 0)]

    def ask(shard: str) -> ShardAnswer:
        while len(states) > 1 and chance.random() < 0.4:
            del states[0]
        at, (*keys, owners, marked) = "ab".index(shard), states[0]
        ranges = ((at, at), (2, 2)) if shard in owners else ((at, at),)
        hits = [(key.encode(), 0.0, None, ()) for key in keys[at]]
        return ShardAnswer(ranges, ("b",) if marked and shard == "a" else (), len(hits), hits)

    gathering = Gathering()
    while not gathering.covers(0b111):
        gathering = Gathering()
        while shards := gathering.unanswered("ab"):
            gathering.record({shard: ask(shard) for shard in chance.sample(shards, len(shards))})
    results = finished(gathering.results())
    assert sum(each.total for each in results) == 2
    return sorted(hit[0] for each in results for hit in each.hits)


def test_marks_left_in_both_directions_do_not_stop_searches() -> None:
    gathering = Gathering()
    answers = {"a": ShardAnswer(((0, 0),), ("b",)), "b": ShardAnswer(((1, 1),), ("a",))}
    for _ in range(5):
        gathering.record({shard: answers[shard] for shard in gathering.unanswered("ab")})
    assert (gathering.unanswered("ab"), gathering.covers(0b11)) == ([], True)
