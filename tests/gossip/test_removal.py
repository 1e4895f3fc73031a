"""A member that was removed in its absence stays outside, whatever has happened until it returns."""

from dataclasses import replace
from random import Random

import pytest

from gossip.member_role import MemberRole
from gossip.members import MemberStatus
from gossip.topology import SLOTS_REGISTER
from tests.gossip.village import led_by, settled, status, usual_config, village
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SEEDS = "m3 m0 m1"


class FormerPrimary(MemberRole):
    def may_go(self):
        return False


async def lose_a_member(here):
    """Returns the id of m3, which is dead and has no vote."""
    first, *_ = await here.with_voters(3, 3)
    await first.propose("shard/s", led_by(first.id))
    await first.propose(SLOTS_REGISTER, lambda _: ((0, 16383, "s"),))
    lost = await here.start("m3", join="m0")
    await until(lambda: all(status(each, lost) == "alive" for each in here.services.values()))
    await here.stop("m3")
    await until(lambda: status(first, lost) in ("dead", "unknown"))
    return lost.id


async def hours_pass(here, lost):
    lists = [each.core.detector.members for each in here.services.values()]
    await until(lambda: all(each.status_of(lost) is MemberStatus.UNKNOWN for each in lists))


async def all_restart(here, lost):
    names = list(here.services)
    for name in names:
        await here.stop(name)
    for name in names:
        await here.start(name, join=SEEDS)
    await until(lambda: all(each.core.company for each in here.services.values()))


async def a_member_joins(here, lost):
    new = await here.start(f"m{len(here.ports)}", join=SEEDS)
    await until(lambda: status(here.services["m0"], new) == "alive")


EVENTS = (hours_pass, all_restart, a_member_joins)


@pytest.mark.parametrize(
    "seed",
    [pytest.param(each, marks=pytest.mark.long if each else pytest.mark.extended) for each in range(12)],
)
async def test_removed_means_removed(tmp_path, seed):
    rng = Random(seed)
    before, after = (rng.sample(EVENTS, rng.randrange(3)) for _ in range(2))
    forgetful = replace(usual_config(), dead_keep_ms=1)  # in place of an hour
    async with village(tmp_path, forgetful if hours_pass in before + after else None) as here:
        lost = await lose_a_member(here)
        for event in before:
            await event(here, lost)
        for each in here.services.values():  # as `grapevine remove` does for one that is no longer listed
            await each.remove(lost)
        for event in after:
            await event(here, lost)
        first = here.services["m0"]
        back = await here.start("m3", join=rng.choice([SEEDS, "m0 m1"]))
        back.act_as(rng.choice([MemberRole(), FormerPrimary()]))
        await until(lambda: back.cluster_id != first.cluster_id or status(first, lost) == "alive")
        await a_member_joins(here, lost)  # its first seed is the removed member
        assert list(back.topology.members) == [lost], (before, after)
        assert status(first, lost) in ("left", "unknown")

        await first.meet("127.0.0.1", back.bus_port)
        await until(lambda: all(status(each, lost) == "alive" for each in here.services.values()))


async def test_a_member_that_joined_after_the_removal_turns_it_away(tmp_path):
    async with village(tmp_path) as here:
        lost = await lose_a_member(here)
        await here.services["m0"].remove(lost)
        new = await here.start("new", join="m0")
        await until(lambda: settled(new, 3))
        for name in ("m0", "m1", "m2"):
            await here.stop(name)
        back = await here.start("m3", join="new")
        await until(lambda: back.cluster_id != new.cluster_id)
        assert status(new, lost) == "unknown"


@pytest.mark.extended
@pytest.mark.parametrize(("offset", "stays"), [(-1, True), (0, False)])
async def test_an_in_sync_copy_stays_only_if_its_primary_has_no_data(tmp_path, offset, stays):
    async with village(tmp_path) as here:
        lost = await lose_a_member(here)
        first, *others = here.services.values()
        first.core.update_offset(offset)
        await first.propose("shard/s", lambda old: {**old, "in_sync": (first.id, lost)})
        await first.remove(lost)
        await until(lambda: all(lost in each.topology.shards["s"].in_sync for each in others))
        back = await here.start("m3")
        back.update_self(shard_id="s")
        await until(lambda: back.cluster_id != first.cluster_id or status(first, lost) == "alive")
        assert (back.cluster_id == first.cluster_id) == stays
