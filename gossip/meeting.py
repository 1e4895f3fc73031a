"""Decides which of two clusters joins the other at CLUSTER MEET. Both sides reach the same result.

An empty member that is alone may take another cluster's id; nothing of value is tied to its own. Everything
else
stays apart: merging two clusters that both own slots would give each key two homes, and an address that was
reused must never do that by accident.

    asker \\ answerer     empty and alone         something else
    empty and alone      the lower id goes on    the asker adopts the answerer's
    something else       the answerer adopts     refused, naming both

An answerer that is itself on its way into another cluster says so, and the asker tries again a little later:
what it promised now would be void a moment after.

"The lower id" makes two members that meet each other at the same moment choose the same one.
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
        alone: no other member is listed, and none is on its way in.
        owns_slots: some slot of the cluster is assigned.
        moving: it is on its way into another cluster.
        replaced: a recovery has replaced it, so it takes no new members.
    """

    cluster: str
    alone: bool
    owns_slots: bool
    moving: bool = False
    replaced: bool = False

    @property
    def free(self) -> bool:
        """Nothing is tied to its cluster id."""
        return self.alone and not self.owns_slots


def judge_meeting(asker: MeetingSide, answerer: MeetingSide) -> tuple[str, str]:
    """The verdict, from the answerer's mouth, and for a refusal the text for people ('' otherwise)."""
    if asker.cluster == answerer.cluster:
        return SAME, ""
    if answerer.replaced:  # no refusal: a member that joins must go on to its other seeds
        return BUSY, f"that member {REPLACED}"
    if answerer.moving:
        return BUSY, ""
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
    return ("owns slots" if side.owns_slots else "owns no slots") + (
        " and has one member" if side.alone else " and has other members"
    )
