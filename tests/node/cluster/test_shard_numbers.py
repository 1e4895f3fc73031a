"""A shard keeps its number while slots move at random, also for members that start in between."""

from dataclasses import replace
from random import Random
from types import SimpleNamespace

import pytest

from foundation.slots import SLOT_COUNT
from gossip.settings_register import NO_SETTINGS, Settings
from node.cluster.shard_numbers import ShardNumbers
from tests.support.seeds import seeds

PIECES = 8


def topology(owners, settings):
    size = SLOT_COUNT // PIECES
    ranges = tuple((at * size, (at + 1) * size - 1, owner) for at, owner in enumerate(owners) if owner)
    return SimpleNamespace(
        ranges=lambda: ranges, settings=settings, slots_assigned=lambda: size * len(ranges)
    )


@pytest.mark.parametrize("seed", seeds(10))
def test_numbers_stay(seed):
    rng, leader, settings = Random(seed), ShardNumbers(), NO_SETTINGS
    owners = [""] * PIECES
    for at in rng.sample(range(PIECES), PIECES):  # a cluster forms in any order
        owners[at] = "ab"[2 * at // PIECES]
        leader.follow(topology(owners, settings))
    assert (leader.by_shard, leader.are_stored) == ({"a": 1, "b": 2}, True)
    for step in range(50):
        before = dict(leader.by_shard)
        owners[rng.randrange(PIECES)] = rng.choice([*owners, f"new-{step}"])
        leader.follow(topology(owners, settings))
        if not leader.are_stored:
            settings = Settings.from_data(
                replace(settings.changed({}), shard_numbers=leader.by_shard).to_data()
            )
        late = ShardNumbers()
        late.follow(topology(owners, settings))
        assert late.by_shard == leader.by_shard
        assert all(before.get(shard, number) == number for shard, number in late.by_shard.items())
        assert len(set(late.by_shard.values())) == len(set(owners))
