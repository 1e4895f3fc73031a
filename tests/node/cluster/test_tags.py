"""Whom a primary asks for the invalidations that it has missed."""

from collections import Counter

import pytest

from node.cluster.tags import ASKED, shards_to_ask


@pytest.mark.parametrize("count", [1, 2, 4, 5, 90])
def test_the_questions_are_spread_evenly_and_reach_every_shard(count):
    shards = [f"{number:03}" for number in range(count)]
    first_questions = Counter(each for ours in shards for each in shards_to_ask(shards, ours, 0))
    assert {first_questions[each] for each in shards} == {min(ASKED, count - 1)}

    asked = []
    for _ in range(-(-count // ASKED)):
        asked += shards_to_ask(shards, shards[count // 2], len(asked))
    assert set(asked) == set(shards) - {shards[count // 2]}
