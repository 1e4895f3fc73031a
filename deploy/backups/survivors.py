"""Begins the backup of a cluster without a majority of its voters: one snapshot of each shard's best copy.

No primary takes writes then, so the snapshots need no common moment. The copies are those that `grapevine
recover` would choose.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from client.connection import TIMEOUT_MS, NoAnswer
from client.errors import Failed, NotYet
from client.inspection.member_health import majority_problem
from client.inspection.node_view import observe
from client.inspection.survivors import survey_members
from client.topology import Address, BadView
from foundation.slots import SLOT_COUNT
from gossip.recovery_plan import ShardPlan, address_of, copy_of, find_survivors, plan_shards
from node.backups.manifest import joined, slot_set, write_slots
from node.backups.primaries import Primary, all_learn, close_all, open_all

if TYPE_CHECKING:
    from deploy.local.report import Reporter


async def begin_salvage(address: Address, reporter: Reporter) -> list[Primary]:
    """Returns the nodes whose snapshots have begun, and reports what they may lack. The caller closes them.

    The list is empty if the cluster has a majority, or `address` is not a member.

    Raises:
        NotYet: a survivor is loading or unreachable.
        Failed: no survivor has data.
    """
    try:
        if not majority_problem((await observe(address, TIMEOUT_MS)).info):
            return []
    except NoAnswer, BadView:
        return []  # the ordinary backup meets the same error, and explains it
    survey = await survey_members(address)
    survivors = find_survivors(list(survey.reports.values()))
    if survivors.have_majority or any(each.reaches_majority for each in survivors.members):
        return []
    if loading := [address_of(each.record) for each in survivors.reports if copy_of(each).loading]:
        raise NotYet(f"{', '.join(loading)} is loading its data")
    plans = [each for each in plan_shards(survivors) if each.ranges]
    saved = [each for each in plans if _has_data(each)]
    if not saved:
        raise Failed("the cluster has no majority of its voters, and no node that answers has data")
    copies = await open_all([survey.addresses[each.copies[0].id] for each in saved])
    try:
        await all_learn(copies, "BACKUP", "SALVAGE")
    except BaseException:
        close_all(copies)
        raise
    # A restore demands a file for every slot. The first file covers the lost slots, without keys.
    slots = [slot_set(each.ranges) for each in saved]
    lost = set(range(SLOT_COUNT)).difference(*slots)
    slots[0] |= lost
    for copy, own in zip(copies, slots, strict=True):
        copy.facts |= {"slots": write_slots(joined(own)), "lost-slots": write_slots(joined(lost))}
    reporter.note("The cluster has no majority of its voters. This backup has only what the survivors hold:")
    for plan in plans:
        source = f"from {address_of(plan.copies[0].record)}" if _has_data(plan) else "NOT SAVED"
        reporter.note(f"  slots {write_slots(plan.ranges)} {source}; may be missing: {plan.missing}")
    return copies


def _has_data(plan: ShardPlan) -> bool:
    return any(copy_of(each).offset >= 0 or copy_of(each).keys for each in plan.copies[:1])
