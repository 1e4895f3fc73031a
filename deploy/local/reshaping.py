"""The next step of `grapevine scale`: node/slots/shape_planner.py, plus starts and stops. No I/O."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView
from client.text import some
from client.topology import Address, NodeLine
from client.units import size
from deploy.local.formation import Command
from gossip.shape import COPIES_MAX, Shape
from node.slots import shape_planner
from node.slots.shape_planner import PlannedNode, moves_to, primaries_of
from node.slots.slot_balance import Move


@dataclass(frozen=True, slots=True)
class ScaleStep:
    """The next action, of one kind only. A step without an action or a wait means that scaling is done.

    Attributes:
        start: the number of nodes to start.
        retire: the ports of nodes to remove, which no shard needs.
        commands: the commands to send.
        moves: the slot migrations, in order.
        waiting_for: the condition to wait for first.
    """

    start: int = 0
    commands: tuple[Command, ...] = ()
    moves: tuple[Move, ...] = ()
    retire: tuple[int, ...] = ()
    waiting_for: str = ""

    @property
    def done(self) -> bool:
        return not (self.start or self.commands or self.moves or self.retire or self.waiting_for)


def nodes_of(views: Mapping[int, NodeView], zones: Mapping[int, str]) -> list[PlannedNode]:
    """The data nodes among the members. Both arguments are keyed by port, or by another node number."""
    return [
        PlannedNode(
            str(view.address),
            view.id,
            port,
            view.primary_id if view.role == "replica" else "",
            tuple(slot for first, last in view.owned for slot in range(first, last + 1)),
            zones.get(port, ""),
            behind=view.loading or not view.link_up,
        )
        for port, view in sorted(views.items())
        if view.role != "router"
    ]


def dead_nodes(views: Collection[NodeView]) -> list[NodeLine]:
    """The nodes that have no view, and that every member which lists them has declared dead."""
    answered = {view.address for view in views}
    lines = [line for view in views for line in view.lines if line.address not in answered]
    doubted = {line.id for line in lines if "fail" not in line.flags}
    return list({line.id: line for line in lines if line.id not in doubted}.values())


def shape_of(views: Collection[NodeView], shards: int | None, planned_replicas: int | None = None) -> Shape:
    """The cluster's wanted shape if one is set, or else its current one.

    Nodes without a role count as replicas only if the requested `shards` keep the present number.

    Args:
        planned_replicas: of each shard, if a launcher can start nodes. Then a shard that has lost a replica
            does not make those of the others a surplus, and neither do spare nodes raise the number.
    """
    wanted = next((view.shape for view in views if view.shape is not None), None)
    if wanted is not None:
        return Shape(wanted.shards, wanted.replicas)

    primaries = sum(bool(view.owned) for view in views)
    others = [view for view in views if view.role != "router" and not view.owned]
    count = sum(bool(view.primary_id) or shards in (None, primaries) for view in others)
    count += len(dead_nodes(views))

    replicas = count // max(1, primaries)
    if planned_replicas is not None:
        counts = Counter(view.primary_id for view in others if view.primary_id)
        replicas = min(planned_replicas, max([math.ceil(count / max(1, primaries)), *counts.values()]))
    return Shape(primaries, min(replicas, COPIES_MAX - 1))


def missed_replicas(
    views: Collection[NodeView], moves: Sequence[Move], replicas: int | None = None
) -> list[str]:
    """The addresses of dead replicas without which moved slots would have too few copies.

    Args:
        replicas: how many each shard is to have; None: all that it has.
    """
    targets = {move.target for move in moves}
    return [
        str(line.address)
        for line in dead_nodes(views)
        if line.primary_id in targets
        and (replicas is None or sum(view.primary_id == line.primary_id for view in views) < replicas)
    ]


def foresee(nodes: Sequence[PlannedNode], shape: Shape) -> tuple[list[PlannedNode], list[Move]]:
    """The future nodes, including those yet to start, and all slot moves. For display only."""
    missing = max(0, shape.nodes - len(nodes))
    coming = [PlannedNode("a new node", f"new-{number}", (1 << 16) + number) for number in range(missing)]
    everybody = [*nodes, *coming]
    return everybody, moves_to(everybody, primaries_of(everybody, shape))


def shortages(
    nodes: Sequence[PlannedNode],
    moves: Sequence[Move],
    views: Collection[NodeView],
    slot_bytes: Sequence[float],
) -> list[str]:
    """Describes each shard that would receive more data than it, or one of its quotas, has room for.

    Args:
        slot_bytes: the size of each slot. Only the proportions within a shard count.
    """
    by_id = {view.id: view for view in views}
    names = {node.id: node.name for node in nodes}
    owned = {node.id: node.slots for node in nodes}
    change: Counter[str] = Counter()
    namespace_change: Counter[tuple[str, str]] = Counter()
    models: dict[str, NodeView] = {}  # a node that is yet to start will be set up like the one that feeds it
    rooms: dict[str, int] = {}

    for move in moves:
        source = by_id[move.source]
        whole = sum(slot_bytes[slot] for slot in owned[move.source])
        part = sum(slot_bytes[slot] for slot in move.slots) / whole if whole else 0
        change[move.source] -= round(source.data_bytes * part)
        change[move.target] += round(source.data_bytes * part)
        for name, usage in node_usage(source.info):
            namespace_change[move.source, name] -= round(usage.bytes * part)
            namespace_change[move.target, name] += round(usage.bytes * part)
        models[move.target] = by_id.get(move.target, source)
        rooms[move.target] = models[move.target].room_for(source)

    found = []
    for target, model in models.items():
        held_bytes = change[target] + (model.data_bytes if target in by_id else 0)
        if change[target] > 0 and 0 < rooms[target] < held_bytes:
            policy = model.info.get("maxmemory_policy", "")
            outcome = f"it will evict about {size(held_bytes - rooms[target])}"
            if policy == "noeviction":
                outcome = "it will refuse slots, and writes"
            elif policy.startswith("volatile-"):
                outcome += ", or refuse slots and writes if too few keys have a TTL"
            elif any(
                "evict=no" in line for name, line in model.info.items() if name.startswith("namespace_")
            ):
                outcome += ", or refuse slots and writes if too many keys are in namespaces with EVICT no"
            found.append(
                f"about {size(held_bytes)} do not fit into the {size(rooms[target])} of"
                f" {names.get(target, 'a new node')}, so {outcome}"
            )

        for name, usage in node_usage(model.info):
            held_bytes = namespace_change[target, name] + (usage.bytes if target in by_id else 0)
            if namespace_change[target, name] > 0 and 0 < usage.maxmemory < held_bytes:
                evicts = usage.evict and model.info.get("maxmemory_policy") != "noeviction"
                found.append(
                    f"about {size(held_bytes)} of namespace '{name}' do not fit into its quota of"
                    f" {size(usage.maxmemory)} on {names.get(target, 'a new node')}, so it will"
                    f" {'evict the rest' if evicts else 'refuse writes'}"
                )
    return found


def next_step(
    views: Mapping[int, NodeView],
    places: Mapping[int, Address],
    shape: Shape,
    zones: Mapping[int, str],
    down: Collection[int] = (),
) -> ScaleStep:
    """Decides the next step from one poll of the cluster.

    Args:
        views: by port; a node that does not answer is missing.
        places, zones: the announced address and the zone of each expected node, by port.
        down: the ports of nodes that are not waited for, unless they own slots. While they stay silent, new
            nodes take their places. They are removed last, when every shard has its replicas in sync.
    """
    removed = [port for port, view in views.items() if view.removed]
    if 0 < len(removed) < len(views):  # it would never join again
        return ScaleStep(retire=tuple(removed))

    owners = {line.address for view in views.values() for line in view.lines if line.slots}
    replaced = [port for port in down if port in places and port not in views and places[port] not in owners]
    ports = sorted(places.keys() - replaced) if views else sorted(places)

    met = {
        line.address for port, view in views.items() for line in view.lines if line.address != places[port]
    }
    strangers = [port for port in ports if places[port] not in met]  # no member knows these
    has_surplus = len(views) > 1 and len(ports) > shape.nodes
    if strangers and has_surplus:
        return ScaleStep(retire=tuple(strangers[: len(ports) - shape.nodes]))

    silent = [f"node-{port}" for port in ports if port not in views]
    if silent:
        return ScaleStep(waiting_for=f"{some(silent)} to answer")
    if len(ports) < shape.nodes:
        return ScaleStep(start=shape.nodes - len(ports))

    ids = {views[port].id for port in ports}
    lonely = [f"node-{port}" for port in ports if not ids <= views[port].known_ids]
    if lonely:
        return ScaleStep(waiting_for=f"{some(lonely)} to meet the others")

    # All nodes run and know each other, so the members' own plan says what is left.
    step = shape_planner.next_step(nodes_of(views, zones), shape)
    port_of = {view.id: port for port, view in views.items()}
    commands = [
        Command(port_of[node], ("CLUSTER", "REPLICATE", primary) if primary else ("CLUSTER", "RESET", "SOFT"))
        for node, primary in step.parts
    ]
    retire = (*(port_of[node] for node in step.free), *replaced) if step.done else ()
    return ScaleStep(0, tuple(commands), step.moves, retire, step.waiting_for)
