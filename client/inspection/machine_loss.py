"""Answers whether a cluster goes on serving all its data after any one machine or zone fails. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple
from urllib.parse import unquote

from client.inspection.cluster_view import build_rows
from client.inspection.node_view import NodeView, Views
from client.inspection.placement import lost_majority, lost_shard, real_machine, unplaced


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
    named = {str(each.address): (each.info.get("machine", ""), each.announced_host) for each in views}
    if len(views) > 1 and (unknown := unplaced(named)):
        others = f" and {len(unknown) - 1} more" if len(unknown) > 1 else ""
        return MachineLoss(None, f"the parameter machine names none at {min(unknown)}{others}")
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


def loss_trouble(members: Views, loss: MachineLoss) -> str:
    """The problem of a cluster that does not survive; '' also if all its nodes were put on one machine."""
    if loss.is_survived is not False or len(_machines_of_nodes(members)) < 2:
        return ""
    return (
        f"the loss of one machine would stop the cluster: {loss.why}. It needs members on three machines,"
        " and each shard on two: bring back what is down, or add a witness or a replica"
    )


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


def _machines_of_nodes(members: Views) -> set[str]:
    """Of those that answer, and of those that are dead for so long that they are no longer listed."""
    views = [each for each in members.values() if isinstance(each, NodeView)]
    running = {_machine(each) for each in views if each.role != "router"}

    names = {name for each in views for name in each.info.get("grapevine_lost_machines", "").split(",")}
    lost = {real_machine(unquote(name)) for name in names if name}
    return running | lost


def _lost_shard(members: Views, views: Sequence[NodeView], place_of: Callable[[NodeView], str]) -> str:
    numbers = {row.id: row.shard for row in build_rows(members)}
    primary_ids = dict.fromkeys(line.id for view in views for line in view.lines if line.slots)

    leaders = {}
    for primary_id in primary_ids:
        copies = [each for each in views if each.id == primary_id or _can_replace(each, primary_id)]
        leaders[str(numbers.get(primary_id, "?"))] = set(map(place_of, copies))
    return lost_shard(leaders)


def _lost_majority(views: Sequence[NodeView], place_of: Callable[[NodeView], str]) -> str:
    running = [place_of(each) for each in views if each.number("grapevine_is_voter")]
    return lost_majority(running, max(each.number("grapevine_voters") for each in views))


def _machine(view: NodeView) -> str:
    return real_machine(view.place.machine)


def _zone(view: NodeView) -> str:
    return view.place.zone


def _can_replace(view: NodeView, primary_id: str) -> bool:
    is_able = view.link_up and not view.loading and view.info.get("grapevine_promotable") != "0"
    return view.primary_id == primary_id and is_able


def _about_routers(views: Sequence[NodeView]) -> str:
    machines = {_machine(each) for each in views if each.role == "router"}
    return f", but only {min(machines)} has a router" if len(machines) == 1 else ""
