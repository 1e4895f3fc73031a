"""Which writes WAIT speaks of, and which changes of a shard put them in doubt."""

from itertools import product

import pytest

from gossip.topology import ShardView
from gossip.votes import MessageError
from node.cluster.shard_register import promotion, renewal, step_down_change
from node.slots.slot_register import new_epoch
from router.proxy.unconfirmed_writes import Demand, UnconfirmedWrites, failed_shards, groups_of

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


def test_a_router_that_skips_epochs_still_finds_each_failure():
    for steps in product(PLANNED + UNPLANNED, repeat=3):
        views = [FIRST]
        for step in steps:
            change = step(views[-1], "b" if views[-1].primary == "a" else "a")
            views.append(ShardView.from_data("s", change(views[-1].to_data())))
        for at, seen in enumerate(views):
            has_failed = any(step in UNPLANNED for step in steps[at:])
            assert list(failed_shards({"s": seen}, {"s": views[-1]})) == ["s"] * has_failed


def test_a_register_of_an_older_member_vouches_only_for_its_epoch():
    data = {"primary": "b", "in_sync": ["b"], "epoch": 4}
    assert [ShardView.from_data("s", data).has_writes_of(epoch) for epoch in (3, 4)] == [False, True]
    with pytest.raises(MessageError, match="no epoch"):
        ShardView.from_data("s", data | {"intact": "3"})


@pytest.mark.parametrize("after", [{}, {"s": ShardView("s", epoch=4)}])
def test_a_new_or_dissolved_shard_has_not_failed(after):
    assert not list(failed_shards({"s": ShardView("s")}, {"s": FIRST}))
    assert not list(failed_shards({"s": FIRST}, after))


def test_groups_cover_both_ends_of_a_range():
    assert groups_of([(63, 64), (65, 65), (256, 319)]) == 0b10011
    assert groups_of([(0, 16_383)]) == 2**256 - 1


def test_a_confirmation_settles_only_demands_that_are_no_higher():
    record = UnconfirmedWrites()
    record.add(0b001)
    record.confirm(Demand(1))
    record.add(0b010)
    record.add(0b100)
    record.note_failure("s", 0b001)
    found = [record.lacking(each) for each in (Demand(1), Demand(2), Demand(0, 1, 0), Demand(1, 0, 1))]
    assert [(each.groups, each.is_doubtful) for each in found] == [(0b110, False), *[(0b111, True)] * 3]
    assert record.groups == 0b111
    record.note_failure("t", 0b010)
    assert record.lacking(Demand(1)).is_doubtful


def test_the_disk_of_a_failed_primary_settles_nothing():
    record = UnconfirmedWrites()
    record.add(1)
    record.confirm(Demand(0, own_disk=1))
    record.note_failure("s", 1)
    assert record.lacking(Demand(0, own_disk=1)).is_doubtful


def test_an_importing_shard_may_have_lost_only_the_writes_before_its_failure():
    record = UnconfirmedWrites()
    record.add(0b01)
    record.note_failure("target", 0)
    record.add(0b10)
    writes = record.lacking(Demand(1))
    writes.note_holder("target", 0b10)
    writes.note_holder("source", 0b11)
    assert not writes.is_doubtful
    writes.note_holder("target", 0b01)
    assert writes.is_doubtful
