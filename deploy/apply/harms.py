"""Finds what the file's parameters and shape would do to the data and the clients. It changes nothing."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views
from client.units import size
from deploy.advice.parameter_checks import RELEVANT, check_parameters
from deploy.advice.room import NodeSize
from deploy.apply.cluster_file import ClusterFile
from deploy.apply.facts import Cluster
from deploy.backups.hand_over import stranded_backups
from deploy.following.way_back import check_outside_replicas
from deploy.local.reshaping import foresee
from deploy.operations.rebalancing import room_warning
from deploy.operations.roles import planned_nodes
from deploy.spec.hiding import RUNNING, hiding_changes
from deploy.spec.settings import SharedSettings
from foundation.slots import SLOT_COUNT
from node.config.config import Config

OVER_LIMIT: Final = 0.05  # a node that is merely full exceeds its limit by less


async def harms_to_members(
    file: ClusterFile, router: Config, seen: Views, settings: Mapping[str, str], *, grows_first: bool
) -> list[Finding]:
    """Compares with the members' own values and sizes. Raises Failed.

    Args:
        router: its new file, with the lines that every member gets besides the user's.
        settings: the cluster's. Those that the file names cannot stay.
        grows_first: the cluster has its new shape before its nodes get lower limits.
    """
    named = {name: text for name, text in file.shared.shown().items() if name in file.named}
    then = {**router.shown(), **settings, **named}
    values = {name: then[name] for name in RELEVANT}
    views = [each for each in seen.values() if isinstance(each, NodeView) and not each.removed]

    spread = {each.address: _grown(each, file.shape.shards) if grows_first else each for each in views}
    found = await check_parameters(spread, values, replicas=file.shape.replicas)
    return [*found, *await _crowding(file, views, values)]


def _grown(view: NodeView, shards: int) -> NodeView:
    """A node as it is once it has given its surplus slots away."""
    slots = sum(last - first + 1 for first, last in view.owned)
    if not slots or 0 < view.data_bytes_max < view.data_bytes * (
        1 - OVER_LIMIT
    ):  # a new policy evicts at once
        return view
    share = min(1, SLOT_COUNT / shards / slots)
    return replace(view, keys=round(view.keys * share), data_bytes=round(view.data_bytes * share))


async def _crowding(file: ClusterFile, views: Sequence[NodeView], values: Mapping[str, str]) -> list[Finding]:
    """Whether the data fits into fewer shards, which have the new limits by then."""
    if file.shape.shards >= sum(bool(each.owned) for each in views):
        return []

    limits = NodeSize(int(values["maxmemory"]), int(values["tiering-max-bytes"]))
    policy = {"maxmemory_policy": values["maxmemory-policy"]}
    then = [
        replace(each, data_bytes_max=limits.room_bytes(each), info={**each.info, **policy}) for each in views
    ]
    staying = {str(each.address) for each in file.members}
    nodes = [replace(each, spare=each.name not in staying) for each in planned_nodes(then)]

    warning = await room_warning(*foresee(nodes, file.shape), then)
    return [Finding(warning.removeprefix("warning: "), destroys=True)] if warning else []


async def harms_by_leaving(file: ClusterFile, cluster: Cluster, seen: Views) -> list[Finding]:
    """What the loss of dead nodes and the move of slots would do, in the words of the steps that do it."""
    hosts = {each.address.host for each in file.members}
    staying = {each.address for each in file.members}
    down: dict[str, list[str]] = {}  # by removal: one for each lost host, and one for the surplus nodes
    for at, each in cluster.members.items():
        is_leaving = at.host not in hosts or (each.kind == "node" and at not in staying)
        if is_leaving and each.kind != "router" and not each.answers:
            down.setdefault("" if at.host in hosts else at.host, []).append(str(at))

    views = [each for each in seen.values() if isinstance(each, NodeView) and not each.removed]
    found = check_outside_replicas(seen, file.shape.shards)
    for _, names in sorted(down.items()):
        found += await stranded_backups(views, sorted(names))
    return found


def harms_by_files(before: Config, after: Config, *, is_stopped: bool) -> list[Finding]:
    """What only a member's present file tells. `is_stopped`: no member can tell the size of its data."""
    hidden = hiding_changes(SharedSettings(before.shared()), SharedSettings(after.shared()), RUNNING)
    found = [Finding(f"{name}: {harm}", destroys=True) for name, harm in hidden.items()]

    old_bytes, limit_bytes = before.integer("maxmemory"), after.integer("maxmemory")
    if is_stopped and limit_bytes and not 0 < old_bytes <= limit_bytes:
        text = f"the nodes may evict keys at their start, because maxmemory falls to {size(limit_bytes)}"
        found.append(Finding(text, destroys=True))
    return found
