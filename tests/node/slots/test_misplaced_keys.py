"""Keys in another shard's slot are dropped only when that shard is known to have them."""

from dataclasses import replace

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from gossip.topology import SLOTS_REGISTER, ShardView, shard_register
from node.backups.manager import check_keys_placed
from node.cluster.shard_role import ShardRole
from node.engine.requests.reply import CommandError
from node.network.background_jobs import JOBS_MAX
from node.slots.slot_register import emptying
from node.snapshots.slot_marks import IMPORTING, MIGRATING
from tests.node.slots.two_shards import AFTER, BEFORE, OTHER_SLOT, SLOT

ALL_GONE = ((0, 16383, "t"),)
BOTH = frozenset({SLOT, OTHER_SLOT})
MARK = (MIGRATING, SLOT, "b")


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


@given(st.sets(st.integers(0, 16383)), st.integers(1, 300))
def test_the_register_forgets_no_emptied_slot(slots, step):
    slots |= set(range(0, 16384, step))
    shard = ShardView("s", "a", ("a",), 1)
    after = ShardView.from_data("s", emptying("a", shard, dict.fromkeys(slots, True))(shard.to_data()))
    assert after.emptied_slots() == slots
    assert len(after.emptied) < 5_000


@pytest.mark.parametrize(
    ("event", "stays"),
    [
        (lambda shards: None, False),
        (lambda shards: shards.at("IMPORTS", lambda: b"-LOADING\r\n"), False),
        (lambda shards: shards.target.manual_moves.mark(IMPORTING, SLOT, "a"), True),
        (lambda shards: shards.at("IMPORTS", lambda: b"-ERR syntax error\r\n"), True),
        (lambda shards: setattr(shards.target, "has_lease", False), True),
        (lambda shards: shards.at(SLOTS_REGISTER, lambda: shards.source.manual_moves.mark(*MARK)), True),
    ],
    ids=["called off", "target loads", "goes on", "older target", "target in doubt", "begun again"],
)
async def test_a_mark_from_a_file_stays_unless_its_move_has_ended(shards, autojump_clock, event, stays):
    event(shards)
    shards.source.manual_moves.replace([MARK])
    await trio.sleep(5)
    assert shards.source.call("SET {k}new 1") == (f"-ASK {SLOT} b:7000" if stays else "+OK")


async def test_a_backup_waits_while_keys_are_at_a_shard_without_slots(shards):
    shards.source.manual_moves.mark(*MARK)
    check_keys_placed(shards.source)
    shards.change_slots(((0, 16383, "s"),))
    with pytest.raises(CommandError, match=f"TRYAGAIN keys of slot {SLOT}"):
        check_keys_placed(shards.source)
