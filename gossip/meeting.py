"""Decides which of two clusters joins the other at CLUSTER MEET. Both sides reach the same result.

A member that is alone and owns no slots may adopt another cluster's id, because nothing depends on its own.
No other clusters are merged. Merging two clusters that both own slots would give each key two owners, and a
reused address must never cause that by accident.

    asker \\ answerer     empty and alone         anything else
    empty and alone      the lower id is kept    the asker adopts the answerer's id
    anything else        the answerer adopts     refused, naming both clusters

An answerer that is itself joining another cluster replies BUSY, because its answer would be outdated a moment
later. The asker retries.

A removed member is empty and alone too, but only an operator brings it back. The `--join` of a member that
restarts may still name it, so it replies BUSY to such an automatic meeting. An asker that is empty and alone
may still found a cluster with it, unless there are other seeds, which lead to the real cluster.

Keeping the lower id makes two members that meet each other at the same moment choose the same cluster.
"""

from dataclasses import dataclass

SAME = "same"
ADOPT_MINE = "adopt-mine"
ADOPTING_YOURS = "adopting-yours"
BUSY = "busy"
REFUSED = "refused"
REPLACED = "belongs to a cluster that a recovery has replaced: start it with an empty directory"


@dataclass(frozen=True, slots=True)
class MeetingSide:
    """The state of one of two clusters that meet.

    Attributes:
        alone: no other member is listed or joining.
        owns_slots: some slot of the cluster is assigned.
        moving: its member is joining another cluster.
        replaced: a recovery has replaced it, so it takes no new members.
        removed: its only member was removed from another cluster.
        misplaced: its member runs among those of another cluster, which a new member is looking for.
        has_several_seeds: its member's `join` names several members.
    """

    cluster: str
    alone: bool
    owns_slots: bool
    moving: bool = False
    replaced: bool = False
    removed: bool = False
    misplaced: bool = False
    has_several_seeds: bool = False

    @property
    def free(self) -> bool:
        """Whether it may give up its cluster id."""
        return self.alone and not self.owns_slots


def judge_meeting(asker: MeetingSide, answerer: MeetingSide, *, automatic: bool = False) -> tuple[str, str]:
    """Returns the verdict from the answerer's point of view, and an explanation for operators or ''.

    Args:
        automatic: the asker is trying its seeds; no operator has asked for this meeting.
    """
    if asker.cluster == answerer.cluster:
        return SAME, ""

    if answerer.replaced:  # not REFUSED: a joining member must try its other seeds
        return BUSY, f"that member {REPLACED}"
    if answerer.misplaced and asker.free:
        return BUSY, "that member has the directory of another cluster than its neighbours"
    if answerer.moving:
        return BUSY, ""

    may_found = asker.free and not (asker.has_several_seeds or answerer.has_several_seeds)
    if answerer.free and answerer.removed and automatic and not may_found:
        return BUSY, "that member was removed from its cluster: CLUSTER MEET adds it again"

    if asker.free and answerer.free:
        return (ADOPT_MINE if answerer.cluster < asker.cluster else ADOPTING_YOURS), ""
    if asker.free:
        return ADOPT_MINE, ""
    if answerer.free:
        return ADOPTING_YOURS, ""

    return REFUSED, (
        f"cluster {asker.cluster} {_describe(asker)} and cluster {answerer.cluster} {_describe(answerer)}: "
        "two clusters are never merged. Reset the members of one of them, then let them join one by one"
    )


def _describe(side: MeetingSide) -> str:
    slots = "owns slots" if side.owns_slots else "owns no slots"
    members = "has one member" if side.alone else "has other members"
    return f"{slots} and {members}"
