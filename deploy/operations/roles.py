"""Chooses roles that the members cannot choose by themselves, for `grapevine scale --url`. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

from client.inspection.node_view import NodeView
from deploy.local.reshaping import nodes_of
from gossip.shape import Shape
from node.slots.shape_planner import PlannedNode, first_slots, next_step, primaries_of


@dataclass(frozen=True, slots=True)
class FirstRoles:
    """The roles in a new cluster, by member id.

    Attributes:
        slots: the first and last slot of each primary.
        replicas: the primary of each replica.
    """

    slots: dict[str, tuple[int, int]]
    replicas: dict[str, str]


@dataclass(frozen=True, slots=True)
class Trade:
    """`newcomer` becomes a replica of `primary`. When it is in sync, `freed` leaves that shard."""

    newcomer: PlannedNode
    primary: PlannedNode
    freed: PlannedNode


def planned_nodes(views: Iterable[NodeView], *, hosts_as_zones: bool = False) -> list[PlannedNode]:
    """The nodes, numbered so that each machine's first node comes before any second one.

    Args:
        hosts_as_zones: a node without a zone is in the zone of its machine.
    """
    numbered = dict(enumerate(sorted(views, key=lambda view: (view.address.port, view.address.host))))
    zones = {
        number: view.info.get("availability_zone") or (view.place.machine if hosts_as_zones else "")
        for number, view in numbered.items()
    }
    return nodes_of(numbered, zones)


def first_roles(nodes: Sequence[PlannedNode], shape: Shape) -> FirstRoles:
    """Roles for at least `shape.nodes` nodes that have none. Copies of a shard go to different zones."""
    primaries = primaries_of(nodes, shape)
    ranges = zip(primaries, first_slots(shape.shards), strict=False)
    slots = {node.id: (each[0], each[-1]) for node, each in ranges}
    return FirstRoles(slots, dict(next_step(nodes, shape).parts))


def next_trade(nodes: Sequence[PlannedNode], shape: Shape) -> Trade | None:
    """A trade that keeps the members from putting two copies of a shard into one zone; None if none helps.

    The members build a new shard from the nodes without a role, which may all be on one new machine.
    """
    now = _crowding(_foreseen(nodes, shape))
    if not now:
        return None
    by_id = {node.id: node for node in nodes}
    followed = {node.primary_id for node in nodes}
    idle = {node.zone: node for node in nodes if not (node.slots or node.primary_id or node.id in followed)}
    for newcomer in idle.values():
        for freed in nodes:
            primary = by_id.get(freed.primary_id)
            if primary is None or not primary.slots or freed.zone == newcomer.zone:
                continue
            traded = _with_primaries(nodes, {newcomer.id: primary.id, freed.id: ""})
            if _crowding(_foreseen(traded, shape)) < now:
                return Trade(newcomer, primary, freed)
    return None


def _foreseen(nodes: Sequence[PlannedNode], shape: Shape) -> list[PlannedNode]:
    """The nodes after the members have handed out roles."""
    return _with_primaries(nodes, dict(next_step(nodes, shape, settled=True).parts))


def _with_primaries(nodes: Sequence[PlannedNode], primaries: dict[str, str]) -> list[PlannedNode]:
    return [replace(node, primary_id=primaries[node.id]) if node.id in primaries else node for node in nodes]


def _zones_by_primary(nodes: Sequence[PlannedNode]) -> dict[str, list[str]]:
    zones: dict[str, list[str]] = {}
    for node in nodes:
        zones.setdefault(node.primary_id or node.id, []).append(node.zone)
    return zones


def _crowding(nodes: Sequence[PlannedNode]) -> int:
    """The number of copies that are in the same zone as another copy of their shard."""
    return sum(len(zones) - len(set(zones)) for zones in _zones_by_primary(nodes).values())
