"""Plans the next step from the current cluster to the desired shape. No I/O.

The plan depends only on the observed state, so any member can resume it after an interruption. The steps are:

    nodes join -> new shards get replicas -> slots move -> empty shards release their nodes -> nodes leave

At every moment each slot has an owner that keeps its replicas, and each node either has a role in a shard or
is empty. The members carry out the steps themselves (reconciler.py). `grapevine scale` watches the plan to
start and stop processes.

The copies of a shard go to different machines and zones. If one of them has all copies anyway, the plan moves
one replica (placement_repair.py). The shard that then has one too many frees the one that helps most.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache
from itertools import chain, pairwise

from client.inspection.placement import MACHINE, ZONE, Place, failure_domains, shared_domains
from client.text import many, some
from foundation.slots import SLOT_COUNT
from gossip.shape import Shape, Wish
from gossip.topology import ShardView, Topology
from node.slots.placement_repair import Copy, next_repair
from node.slots.slot_balance import Move, plan_moves


@dataclass(frozen=True, slots=True)
class PlannedNode:
    """A node, as the planner sees it.

    Attributes:
        number: if some nodes must leave, those with the lowest numbers stay.
        primary_id: its primary; '' if it has none.
        behind: it is a replica that is not in sync yet.
        spare: it is going to be removed, so it must get no role.
        orphaned: its shard has been dissolved, but it still has a copy of that shard's data.
        promotable: False with `replica-priority 0`.
        last_choice: its disk fails or has failed lately.
        needs_replica: it is a primary that commits nothing without a replica, not even a slot's handover.
        machine: '' for all nodes or none. Without machines, only zones keep copies apart.
        pinned: it does not move just to keep copies apart.
    """

    name: str
    id: str
    number: int
    primary_id: str = ""
    slots: tuple[int, ...] = ()
    zone: str = ""
    behind: bool = False
    spare: bool = False
    orphaned: bool = False
    promotable: bool = True
    last_choice: bool = False
    needs_replica: bool = False
    machine: str = ""
    pinned: bool = False

    @property
    def place(self) -> Place:
        return Place(self.machine, self.zone)


@dataclass(frozen=True, slots=True)
class ShapeStep:
    """The next scaling step, with one kind of action. Scaling is done when there is nothing to do or wait
    for.

    Attributes:
        missing: how many more nodes are needed.
        successors: (primary id, replica id) for each replica that takes over from a departing primary.
        parts: (node id, its new primary's id) for each node that changes its role; '' makes it leave its
            shard.
        moves: the slot moves, in order.
        waiting_for: the condition that must hold before the next step.
        free: the ids of the nodes that the shape does not need.
        repair: (node id, its new primary's id) of a move that keeps copies apart. The node may decline.
    """

    missing: int = 0
    successors: tuple[tuple[str, str], ...] = ()
    parts: tuple[tuple[str, str], ...] = ()
    moves: tuple[Move, ...] = ()
    waiting_for: str = ""
    free: tuple[str, ...] = ()
    repair: tuple[str, str] | None = None

    @property
    def done(self) -> bool:
        return not (self.missing or self.successors or self.parts or self.moves or self.waiting_for)

    def __str__(self) -> str:
        """Describes the step for operators; '' if scaling is done."""
        if self.waiting_for:
            return f"waits for {self.waiting_for}"
        if self.successors:
            return f"{many(len(self.successors), 'shard')} to fail over from departing nodes"
        if self.parts:
            return f"{many(len(self.parts), 'node')} to change role"
        if self.moves:
            return f"{many(sum(len(move.slots) for move in self.moves), 'slot')} to move"
        return f"{many(self.missing, 'more node')} needed" if self.missing else ""


def nodes_in(topology: Topology, spare: Collection[str] = ()) -> list[PlannedNode]:
    """The live nodes of a topology. Every member numbers them in the same way."""
    members = [each for each in topology.members.values() if each.kind == "node" and each.usable]
    nodes = []
    for number, member in enumerate(sorted(members, key=lambda each: (each.port, each.id))):
        led, shard = topology.shard_led_by(member.id), topology.shards.get(member.shard_id)
        follows = "" if led is not None or shard is None else _leader_of(topology, shard)
        ranges = () if led is None else topology.ranges_of(led.id)
        nodes.append(
            PlannedNode(
                f"{member.host}:{member.port}",
                member.id,
                number,
                follows,
                _slots_in(ranges),
                member.zone,
                behind=bool(follows) and shard is not None and member.id not in shard.in_sync,
                spare=member.id in spare,
                orphaned=led is None and shard is not None and not follows,
                promotable=member.promotable,
                last_choice=member.last_choice,
                needs_replica=led is not None and led.quorum and len(led.in_sync) > 1,
                machine=member.machine,
                pinned=member.pinned,
            )
        )
    return nodes


@lru_cache(maxsize=128)  # every topology change needs the slots of all shards
def _slots_in(ranges: tuple[tuple[int, int], ...]) -> tuple[int, ...]:
    return tuple(chain.from_iterable(_all_slots()[first : last + 1] for first, last in ranges))


@cache
def _all_slots() -> tuple[int, ...]:
    """All slot numbers, so that the cached tuples share their int objects."""
    return tuple(range(SLOT_COUNT))


def _leader_of(topology: Topology, shard: ShardView) -> str:
    """The primary of the shard's replicas; '' if there is none.

    A shard without slots may have elected a member that has since left it to lead another shard.
    """
    led = topology.shard_led_by(shard.primary) if shard.primary else None
    return shard.primary if led is not None and led.id == shard.id else ""


def due(topology: Topology, wish: Wish) -> ShapeStep:
    """The next step towards the desired shape."""
    for shard_id in dict.fromkeys(shard_id for _, _, shard_id in topology.ranges()):
        primary = topology.primary_of(shard_id)
        if primary is None or not primary.usable:
            return ShapeStep(waiting_for=f"shard {shard_id[:8]} to have a primary")
    if not topology.ranges():
        return ShapeStep(waiting_for="slots to be assigned")
    return next_step(nodes_in(topology, wish.spare), wish.shape, settled=wish.settled)


def primaries_of(nodes: Sequence[PlannedNode], shape: Shape) -> list[PlannedNode]:
    """The nodes that should be primaries in this shape; fewer than its shards while nodes are missing.

    Primaries with slots are chosen first, by lowest number. Next come primaries that already have replicas.
    Last come nodes without a shard, from the zones and machines with the fewest primaries. A shard with a
    departing primary counts as long as one of its replicas stays.
    """
    staying: dict[str, list[int]] = {}
    for node in nodes:
        if not node.spare:
            staying.setdefault(node.primary_id or node.id, []).append(node.number)
    followed = {node.primary_id for node in nodes if not node.spare}
    free = [node for node in nodes if not node.primary_id]
    leaders = [node for node in free if node.id in staying and (node.slots or node.id in followed)]
    leaders = [node for node in leaders if node.slots or not node.spare]
    leaders.sort(key=lambda node: (not node.slots, min(staying[node.id])))
    chosen = leaders[: shape.shards]
    leading = {node.id for node in leaders}
    others = [node for node in free if node.id not in leading and not node.spare]
    while others and len(chosen) < shape.shards:
        zones, machines = Counter(node.zone for node in chosen), Counter(node.machine for node in chosen)
        best = min(
            others,
            key=lambda node: (
                not node.promotable,
                node.last_choice,
                zones[node.zone],
                machines[node.machine],
                node.number,
            ),
        )
        others.remove(best)
        chosen.append(best)
    return chosen


def first_slots(shards: int) -> list[range]:
    """The slots of each shard of a new cluster."""
    bounds = [number * SLOT_COUNT // shards for number in range(shards + 1)]
    return [range(first, end) for first, end in pairwise(bounds)]


def moves_to(nodes: Sequence[PlannedNode], primaries: Sequence[PlannedNode]) -> list[Move]:
    """The moves that spread all slots evenly over these primaries."""
    owned = {node.id: node.slots for node in nodes if node.slots}
    wanted = sorted(primaries, key=lambda node: node.number)  # a fixed order keeps the plan stable
    counts = [len(node.slots) for node in wanted]
    if max(counts) - min(counts) <= 1 and owned.keys() <= {node.id for node in wanted}:
        return []
    return plan_moves(owned, [node.id for node in wanted])


def next_step(nodes: Sequence[PlannedNode], shape: Shape, *, settled: bool = False) -> ShapeStep:
    """Computes the next step. If nodes are missing, it plans as much as the present nodes allow.

    Args:
        settled: slots need not be spread evenly, as long as each shard has some.
    """
    if orphans := [node.id for node in nodes if node.orphaned]:
        return ShapeStep(parts=tuple((each, "") for each in orphans))
    staying = [node for node in nodes if not node.spare]
    missing = max(0, shape.nodes - len(staying))
    if missing:  # that costs replicas, but never a shard: the others may have no room for its data
        there = min(shape.shards, sum(bool(node.slots) for node in nodes))
        if 0 < len(staying) < there:
            return ShapeStep(
                missing=missing, waiting_for="more nodes that stay, or a topology with fewer shards"
            )
        shape = Shape(max(1, there, len(staying) // (1 + shape.replicas)), shape.replicas)
    primaries = primaries_of(nodes, shape)
    if not primaries:
        return ShapeStep(missing=missing, waiting_for="a node that stays")
    successors = _successors(nodes, primaries)
    if isinstance(successors, str):
        return ShapeStep(waiting_for=successors)
    if successors:
        return ShapeStep(successors=successors)
    if len(primaries) < shape.shards:  # there are enough nodes, but too many are replicas
        return ShapeStep(parts=_given_up(staying, shape.shards - len(primaries)))
    return _step_with(primaries, nodes, shape, missing, settled=settled)


def _step_with(
    primaries: Sequence[PlannedNode],
    nodes: Sequence[PlannedNode],
    shape: Shape,
    missing: int,
    *,
    settled: bool,
) -> ShapeStep:
    """The next step once the primaries are in office: they get their replicas, and then their slots."""
    leading = {node.id for node in primaries}
    busy = {node.id for node in nodes if node.slots and node.id not in leading}
    following, free = _replicas(nodes, primaries, busy, shape.replicas)
    lacking = [node for node in primaries for _ in range(shape.replicas - len(following[node.id]))]
    followed = {node.primary_id for node in nodes}
    lacking += [node for node in nodes if node.id in busy and node.needs_replica and node.id not in followed]
    syncing = {
        node.primary_id for each in following.values() for node in each if node.behind and node.machine
    }
    at_hand = [node for node in free if not node.spare and (node.behind or node.primary_id not in syncing)]
    if parts := new_replicas(lacking, at_hand, following):
        return ShapeStep(parts=parts)
    behind = [node.name for each in following.values() for node in each if node.behind]
    if behind:
        return ShapeStep(waiting_for=f"{some(behind)} to be in sync")
    repair = None if missing or lacking else _repair(primaries, following, at_hand)
    if repair and _is_dispensable(repair[0], nodes, following):
        return ShapeStep(parts=(repair,))
    if busy or not settled or not all(node.slots for node in primaries):
        moves = moves_to(nodes, primaries)
        if moves:
            return ShapeStep(moves=tuple(moves))
    return ShapeStep(missing=missing, free=tuple(node.id for node in free), repair=repair)


def _repair(
    primaries: Sequence[PlannedNode], following: dict[str, list[PlannedNode]], free: Sequence[PlannedNode]
) -> tuple[str, str] | None:
    """A node and its new primary, as the first move towards fewer shards on one machine or in one zone."""
    placed = [*primaries, *chain.from_iterable(following.values())]
    if not placed[0].machine:
        return None
    by_id = {node.id: node for node in (*placed, *free)}
    shards = {node.id: node.primary_id or node.id for node in placed}
    copies = [
        Copy(node.id, node.place, shards.get(node.id, ""), node.promotable and not node.pinned)
        for node in by_id.values()
    ]
    repair = next_repair(copies)
    if repair is None:
        return None
    mover, primary_id = repair.first_move
    return None if by_id[mover.id].primary_id == primary_id else (mover.id, primary_id)


def _is_dispensable(
    node_id: str, nodes: Sequence[PlannedNode], following: dict[str, list[PlannedNode]]
) -> bool:
    """Whether a shard can lend this replica for now: it has no slots yet, or still has a departing copy."""
    primary_id = next((node.primary_id for node in chain(*following.values()) if node.id == node_id), None)
    return any(
        (node.id == primary_id and not node.slots)
        or (node.primary_id == primary_id and node.spare and not node.behind)
        for node in nodes
    )


def _clash(node: PlannedNode, copies: Collection[PlannedNode]) -> tuple[bool, bool]:
    """Whether another of these copies is on the node's machine, and whether one is in its zone."""
    others = [each for each in copies if each is not node]
    return any(each.machine == node.machine for each in others), any(
        each.zone == node.zone for each in others
    )


def new_replicas(
    lacking: Sequence[PlannedNode], free: Sequence[PlannedNode], following: dict[str, list[PlannedNode]]
) -> tuple[tuple[str, str], ...]:
    """Assigns free nodes to shards, away from their other copies. Returns (replica, primary) ids.

    Args:
        lacking: each primary once for every replica that it needs.
        following: the present replicas, by their primary's id.
    """
    copies = {each.id: [each, *following.get(each.id, ())] for each in lacking}
    waiting = list(free)
    pairs: list[tuple[PlannedNode, str]] = []
    for primary in lacking[: len(free)]:
        near = copies[primary.id]
        replica = min(waiting, key=lambda node: (_clash(node, near), node.number))
        waiting.remove(replica)
        for index, (other, leader) in enumerate(pairs):  # an earlier shard may have a better node to trade
            clash = _clash(replica, near)
            if leader != primary.id and _clash(other, near) < clash:
                rest = [each for each in copies[leader] if each is not other]
                if _clash(replica, rest) < clash:
                    copies[leader] = [*rest, replica]
                    pairs[index], replica = (replica, leader), other
        near.append(replica)
        pairs.append((replica, primary.id))
    return tuple((replica.id, leader) for replica, leader in pairs)


def _successors(
    nodes: Sequence[PlannedNode], primaries: Sequence[PlannedNode]
) -> tuple[tuple[str, str], ...] | str:
    """(primary id, successor id) for each departing primary whose shard stays; or what to wait for."""
    found = []
    for primary in primaries:
        if primary.spare:
            copies = [node for node in nodes if node.primary_id == primary.id and not node.spare]
            if copies and not any(node.promotable for node in copies):
                return f"a replica of {primary.name} that may be promoted (replica-priority)"
            whole = [node for node in copies if node.promotable and not node.behind]
            if not whole:
                return f"{some([node.name for node in copies])} to be in sync"
            found.append((primary.id, min(whole, key=lambda node: (node.last_choice, node.number)).id))
    return tuple(found)


def _replicas(
    nodes: Sequence[PlannedNode], primaries: Sequence[PlannedNode], busy: set[str], replicas: int
) -> tuple[dict[str, list[PlannedNode]], list[PlannedNode]]:
    """The replicas that each primary keeps, by its id, and the nodes that are free for something else.

    Args:
        busy: the primaries that must still give slots away. They and their replicas are not free yet.
    """
    kept: dict[str, list[PlannedNode]] = {}
    staying: dict[str, list[PlannedNode]] = {}
    for node in nodes:
        if not node.spare:
            staying.setdefault(node.primary_id, []).append(node)
    shards = [[primary, *staying.get(primary.id, ())] for primary in primaries]
    domains = failure_domains([node.place for node in nodes if not node.spare])
    needy = [each for each in shards if len(each) <= replicas]
    needy = needy or [each for each in shards if replicas and _crowding(each, domains)]
    for primary, *mine in shards:
        mine.sort(key=lambda node: (node.zone == primary.zone != "", node.number))
        # Even if the shape has no replicas: a primary that needs one could take no slots without it.
        count = max(replicas, 1) if busy and primary.needs_replica else replicas
        while primary.machine and 0 < count < len(mine):
            mine.remove(_surplus(primary, mine, [each for each in needy if each[0] is not primary], domains))
        kept[primary.id] = mine[:count]
    placed = {node.id for each in kept.values() for node in each} | set(kept) | busy
    return kept, [node for node in nodes if node.id not in placed and node.primary_id not in busy]


def _crowding(copies: Sequence[PlannedNode], domains: Collection[str]) -> int:
    """How bad it is where a shard's copies are. One shard on a machine is worse than two in a zone each."""
    shared = shared_domains([each.place for each in copies], domains) if len(copies) > 1 else domains
    return 3 * (MACHINE in shared) + (ZONE in shared)


def _surplus(
    primary: PlannedNode,
    replicas: Sequence[PlannedNode],
    needy: Sequence[Sequence[PlannedNode]],
    domains: Collection[str],
) -> PlannedNode:
    """The replica that its shard misses least, and that helps one of the `needy` shards most."""

    def merit(node: PlannedNode) -> tuple[bool, int, int, tuple[bool, bool], int]:
        rest = [primary, *(each for each in replicas if each is not node)]
        gains = (_crowding(each, domains) - _crowding([*each, node], domains) for each in needy)
        loss = _crowding(rest, domains)
        return not node.pinned, max(gains, default=0) - loss, -loss, _clash(node, rest), node.number

    return max(replicas, key=merit)


def _given_up(nodes: Sequence[PlannedNode], count: int) -> tuple[tuple[str, str], ...]:
    """Picks `count` replicas to leave their shards, from the shards with the most replicas."""
    parts = []
    replicas = [node for node in nodes if node.primary_id]
    for _ in range(min(count, len(replicas))):
        copies = Counter(node.primary_id for node in replicas)
        one = max(replicas, key=lambda node: (copies[node.primary_id], node.number))
        replicas.remove(one)
        parts.append((one.id, ""))
    return tuple(parts)
