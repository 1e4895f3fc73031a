"""Answers whether a cluster goes on serving all its data after any one machine or zone fails. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from client.inspection.cluster_view import build_rows
from client.inspection.node_view import NodeView, Views
from client.ports import LOCAL_HOST
from gossip.machine import UNKNOWN_MACHINE


class MachineLoss(NamedTuple):
    """`is_survived` is None if the members do not tell enough. `why` is a clause for people."""

    is_survived: bool | None
    why: str

    def __str__(self) -> str:
        answer = {True: "yes", False: "no", None: "unknown"}[self.is_survived]
        return f"can I lose a machine? {answer}: {self.why}"


def machine_loss(members: Views) -> MachineLoss:
    """Judges the members as they are now, so one that does not answer counts as lost already."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    if len(views) > 1 and (unplaced := _unplaced(views)):
        others = f" and {len(unplaced) - 1} more" if len(unplaced) > 1 else ""
        return MachineLoss(None, f"the parameter machine names none at {min(unplaced)}{others}")
    machines = sorted({_machine(each) for each in views})
    if len(machines) < 2:
        return MachineLoss(False, "all members that answer run on one")
    if why := _lost_shard(members, views, _machine):
        return MachineLoss(False, why)
    if any("grapevine_is_voter" not in each.info for each in views):
        return MachineLoss(None, "every shard would keep a copy, but not all members say whether they vote")
    if why := _lost_majority(views, _machine):
        return MachineLoss(False, why)
    return MachineLoss(True, f"any one of {len(machines)}{_about_routers(views)}")


def zone_loss(members: Views) -> str:
    """The same question and answer for a zone, as one line."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    zones = {_zone(each) for each in views}
    if "" in zones:
        answer = "unknown: not all members know their zone"
    elif len(zones) < 2:
        answer = "no: all members that answer run in one"
    elif why := _lost_shard(members, views, _zone) or _lost_majority(views, _zone):
        answer = f"no: {why}"
    else:
        answer = f"yes: any one of {len(zones)}"
    return f"can I lose a zone? {answer}"


def _lost_shard(members: Views, views: Sequence[NodeView], place_of: Callable[[NodeView], str]) -> str:
    """Names a place and a shard that would be lost with it; '' for none."""
    numbers = {row.id: row.shard for row in build_rows(members)}
    primary_ids = dict.fromkeys(line.id for view in views for line in view.lines if line.slots)
    for place in sorted(set(map(place_of, views))):
        left = [each for each in views if place_of(each) != place]
        for primary_id in primary_ids:
            if not any(each.id == primary_id or _can_replace(each, primary_id) for each in left):
                return f"without {place}, shard {numbers.get(primary_id, '?')} has no copy that can lead"
    return ""


def _lost_majority(views: Sequence[NodeView], place_of: Callable[[NodeView], str]) -> str:
    """Names a place without which the voters are no majority; '' for none."""
    voters = max(each.number("grapevine_voters") for each in views)
    for place in sorted(set(map(place_of, views))):
        votes = sum(each.number("grapevine_is_voter") for each in views if place_of(each) != place)
        if 2 * votes <= voters:
            return f"without {place}, {votes} of {voters} voters are no majority"
    return ""


def _unplaced(views: Sequence[NodeView]) -> list[str]:
    """The members that may be on any machine. An address cannot be compared with the others' names."""
    has_names = any(each.place.machine != each.announced_host for each in views)
    unknown = (UNKNOWN_MACHINE, "") if has_names else (UNKNOWN_MACHINE,)
    return [str(each.address) for each in views if each.info.get("machine", "") in unknown]


def _machine(view: NodeView) -> str:
    """All loopback addresses belong to one machine."""
    return LOCAL_HOST if view.place.machine.startswith("127.") else view.place.machine


def _zone(view: NodeView) -> str:
    return view.place.zone


def _can_replace(view: NodeView, primary_id: str) -> bool:
    is_able = view.link_up and not view.loading and view.info.get("grapevine_promotable") != "0"
    return view.primary_id == primary_id and is_able


def _about_routers(views: Sequence[NodeView]) -> str:
    machines = {_machine(each) for each in views if each.role == "router"}
    return f", but only {min(machines)} has a router" if len(machines) == 1 else ""
