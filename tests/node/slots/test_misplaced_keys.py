"""Keys in another shard's slot are dropped only when that shard is known to have them."""

from dataclasses import replace

import pytest
import trio

from gossip.topology import SLOTS_REGISTER, shard_register
from node.cluster.background_jobs import JOBS_MAX
from node.cluster.shard_role import ShardRole
from node.slots.slot_marks import IMPORTING
from tests.node.slots.two_shards import AFTER, BEFORE, OTHER_SLOT, SLOT

ALL_GONE = ((0, 16383, "t"),)
BOTH = frozenset({SLOT, OTHER_SLOT})


def take_over_late(shards, emptied, ranges):
    """The source begins a term with keys from before these slots left."""
    source = shards.topology.shards["s"]
    shards.registers[shard_register("s")] = replace(source, epoch=2, emptied=emptied).to_data()
    shards.change_slots(ranges)


@pytest.mark.parametrize("gone", [set(), {SLOT}, BOTH])
async def test_only_keys_of_slots_that_left_with_their_keys_are_dropped(shards, autojump_clock, gone):
    node = shards.source
    for _ in range(JOBS_MAX):
        node.background_jobs.start_own(trio.sleep_forever)
    take_over_late(shards, " ".join(map(str, gone)), ALL_GONE)
    assert node.misplaced_keys.slots() == BOTH - gone
    await trio.sleep(1)
    assert set(node.engine.keyspace.filled_slots(0)) == BOTH - gone
    assert node.routes.importing == dict.fromkeys(BOTH - gone, "b")


async def test_the_register_follows_a_slot_that_leaves_empty_and_comes_back(shards, autojump_clock):
    shards.source.call("DEL k")
    for ranges, emptied in ((AFTER, {SLOT}), (BEFORE, set()), (AFTER, {SLOT})):
        shards.change_slots(ranges)
        await trio.sleep(1)
        assert shards.topology.shards["s"].emptied_slots() == emptied
    shards.source.manual_moves.mark(IMPORTING, SLOT, "b")
    await trio.sleep(1)
    assert not shards.topology.shards["s"].emptied


@pytest.mark.parametrize(
    "event",
    [
        lambda shards: shards.registers.update({SLOTS_REGISTER: BEFORE}),
        lambda shards: shards.registers.update({SLOTS_REGISTER: BEFORE[1:]}),
        lambda shards: setattr(shards.source.election, "leads", False),
    ],
    ids=["ours after all", "no owner", "replaced"],
)
async def test_nothing_is_dropped_on_an_outdated_view(shards, autojump_clock, event):
    shards.at(SLOTS_REGISTER, lambda: event(shards))
    take_over_late(shards, str(SLOT), AFTER)
    await trio.sleep(1)
    assert shards.source.key_counts() == (2, 0, 0)


async def test_outdated_keys_wait_for_a_majority(shards, autojump_clock):
    take_over_late(shards, str(SLOT), AFTER)
    for shards.majority, served in ((False, 2), (True, 1)):
        await trio.sleep(1)
        assert shards.source.key_counts()[0] == served


async def test_a_slot_is_marked_once_and_as_soon_as_its_owner_has_a_primary(shards):
    importing = shards.source.routes.importing
    shards.change_shard("t", primary="")
    shards.change_slots(AFTER)
    assert importing == {}
    shards.change_shard("t", primary="e")
    assert importing.pop(SLOT) == "e"
    shards.publish()
    assert importing == {}


async def test_a_primary_without_slots_may_not_leave_with_the_only_copy_of_a_key(shards):
    shards.change_slots(ALL_GONE)
    for slot in BOTH:
        assert not ShardRole.may_go(shards.source)
        shards.source.imports.dismiss([slot])
    assert ShardRole.may_go(shards.source)
