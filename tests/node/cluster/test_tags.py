"""Whom a primary asks for the invalidations that it has missed."""

from collections import Counter

import pytest

from node.cluster.tags import ASKED, shards_to_ask
from tests.node.cluster.parts import members


@pytest.mark.parametrize("count", [1, 2, 4, 5, 90])
def test_the_questions_are_spread_evenly_and_reach_every_shard(count):
    shards = [f"{number:03}" for number in range(count)]
    first_questions = Counter(each for ours in shards for each in shards_to_ask(shards, ours, 0))
    assert {first_questions[each] for each in shards} == {min(ASKED, count - 1)}

    asked = []
    for _ in range(-(-count // ASKED)):
        asked += shards_to_ask(shards, shards[count // 2], len(asked))
    assert set(asked) == set(shards) - {shards[count // 2]}


@pytest.mark.slow
async def test_an_answer_that_comes_after_the_step_down_stays_out_of_the_stream(tmp_path):
    async with members(tmp_path) as cluster:
        primary, replica = await cluster.shard(1)
        replica.node.replication.stop_replicating()
        offset = replica.node.replication.offset
        assert await primary.call("INVALIDATE", "GONE", "tag") == b"OK"
        await replica.cluster.tags._learn_from(primary.cluster.election.shard.id, [])
        assert replica.node.replication.offset == offset
