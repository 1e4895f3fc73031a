"""Which changes of a shard's register count as a failure of its primary."""

from dataclasses import replace
from itertools import product

import pytest

from gossip.topology import ShardView
from gossip.votes import MessageError
from node.cluster.shard_register import promotion, renewal, step_down_change
from node.slots.slot_register import new_epoch
from router.failures import failed_shards
from tests.support.views import topology_of

BEFORE = topology_of({"s": "ab", "t": "c"}, [(0, 99, "s"), (100, 16_383, "t")])
FIRST = ShardView("s", "a", ("a", "b"), epoch=3, quorum=True, synced=True)
PLANNED = (
    lambda shard, other: step_down_change(shard.primary, other, shard, floor=9, with_data=True, drained=True),
    lambda shard, _: new_epoch(shard.primary, shard),
)
UNPLANNED = (
    lambda shard, other: step_down_change(shard.primary, other, shard, with_data=True),
    lambda shard, other: promotion(other, shard),
    lambda shard, _: renewal(shard.primary, shard),
)


def failed(before, now):
    return failed_shards(replace(BEFORE, shards=before), replace(BEFORE, shards=now))


def test_a_router_that_skips_epochs_still_finds_each_failure():
    for steps in product(PLANNED + UNPLANNED, repeat=3):
        views = [FIRST]
        for step in steps:
            change = step(views[-1], "b" if views[-1].primary == "a" else "a")
            views.append(ShardView.from_data("s", change(views[-1].to_data())))
        for at, seen in enumerate(views):
            has_failed = any(step in UNPLANNED for step in steps[at:])
            assert failed({"s": seen}, {"s": views[-1]}) == ["s"] * has_failed


def test_a_register_of_an_older_member_vouches_only_for_its_epoch():
    data = {"primary": "b", "in_sync": ["b"], "epoch": 4}
    assert [ShardView.from_data("s", data).has_writes_of(epoch) for epoch in (3, 4)] == [False, True]
    assert failed({"s": FIRST}, {"s": ShardView.from_data("s", data)}) == ["s"]
    with pytest.raises(MessageError, match="no epoch"):
        ShardView.from_data("s", data | {"intact": "3"})


@pytest.mark.parametrize("after", [{}, {"s": ShardView("s", epoch=4)}])
def test_a_new_or_dissolved_shard_has_not_failed(after):
    assert not failed({"s": ShardView("s")}, {"s": FIRST})
    assert not failed({"s": FIRST}, after)
