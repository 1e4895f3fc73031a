"""The role that an unassigned pod takes by itself: at formation, or when no wanted shape has one for it.

Every node asks the planner (shape_planner.py) with the same topology, and takes its own part. No I/O.

    some slots have no owner   the planned primaries claim a range each
    all slots have an owner    the others replicate the shards with the fewest copies

A majority records slot ownership in a register. If two nodes briefly see different topologies, one claim is
rejected and that node retries. A cluster forms only once: its slots keep their owners when addresses change.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import count, islice

from gossip.shape import Shape
from gossip.topology import Topology
from node.slots.shape_planner import PlannedNode, first_slots, new_replicas, nodes_in, primaries_of


@dataclass(frozen=True, slots=True)
class Assignment:
    """A node's next step: claim `slots`, or replicate `primary` (a member id), or wait for `waits_for`."""

    slots: range = range(0)
    primary: str = ""
    waits_for: str = ""


def part_of(me: str, topology: Topology, shape: Shape) -> Assignment:
    """The assignment for the node `me`, which has no role yet."""
    nodes = nodes_in(topology)
    leaders = {topology.shards[shard_id].primary for _, _, shard_id in topology.ranges()}
    if not leaders and len(nodes) < shape.nodes:
        return Assignment(
            waits_for=f"{shape} need {shape.nodes} nodes, and {len(nodes)} have joined: if no more are"
            " starting, change replicas of the StatefulSet, or SHARDS and REPLICAS of its"
            " ConfigMap"
        )
    owners = [node for node in nodes if node.slots]
    free = [replace(node, primary_id="") for node in nodes if leaders.isdisjoint((node.id, node.primary_id))]
    coming = [node.id for node in primaries_of([*owners, *free], shape) if not node.slots]
    ranges = [each for each in first_slots(shape.shards) if not any(map(topology.slot_owner, each))]
    founders = dict(zip(coming, ranges, strict=False))
    if me in founders:
        return Assignment(slots=founders[me])
    if ranges:
        return Assignment(waits_for="the other shards to get their slots")
    coming = coming[: max(0, shape.shards - len(leaders))]
    if me in coming:
        return Assignment(
            waits_for=f"slots: {shape} are wanted, and {len(leaders)} shards have them all. Redistribute"
            " them: grapevine rebalance --host HOST --port PORT --use-empty"
        )
    if not owners:
        return Assignment(waits_for="a primary to replicate")
    primary = _as_replicas([node for node in free if node.id not in coming], owners, nodes).get(me)
    return Assignment(primary=primary) if primary else Assignment(waits_for="the others to see this node")


def _as_replicas(
    free: Sequence[PlannedNode], owners: Sequence[PlannedNode], nodes: Sequence[PlannedNode]
) -> dict[str, str]:
    """The primary of each free node, so that the shards' copies become equally many."""
    following = {owner.id: [node for node in nodes if node.primary_id == owner.id] for owner in owners}
    lacking = (owner for level in count() for owner in owners if len(following[owner.id]) <= level)
    return dict(new_replicas(list(islice(lacking, len(free))), free, following))
