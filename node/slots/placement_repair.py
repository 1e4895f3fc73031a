"""Chooses the replicas that move, so that no machine or zone has all copies of a shard. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from client.inspection.placement import MACHINE, ZONE, Place, failure_domains, shared_domains


@dataclass(frozen=True, slots=True)
class Copy:
    """A node. `shard` is the id of its primary, its own if it leads, and '' if it has no role."""

    id: str
    place: Place
    shard: str
    movable: bool = True


@dataclass(frozen=True, slots=True)
class Repair:
    """`coming` takes the place of the replica `going` in its shard.

    Attributes:
        stand_in: if `coming` is a replica too, this node without a role replaces it first. Without one, the
            two replicas swap their shards, which each lack a replica until they have copied the data.
    """

    going: Copy
    coming: Copy
    stand_in: Copy | None = None

    @property
    def swaps(self) -> bool:
        return bool(self.coming.shard) and self.stand_in is None

    @property
    def first_move(self) -> tuple[Copy, str]:
        """A node and its new shard, if nodes move in turn. Only the crowded shard ever lacks a copy."""
        if not self.coming.shard:
            return self.coming, self.going.shard
        return self.stand_in or self.going, self.coming.shard

    def shards_after(self) -> dict[str, str]:
        """The new shard of each node that moves."""
        moved = {self.coming.id: self.going.shard, self.going.id: self.coming.shard if self.swaps else ""}
        return moved | ({self.stand_in.id: self.coming.shard} if self.stand_in else {})


def next_repair(nodes: Sequence[Copy], *, may_swap: bool = True) -> Repair | None:
    """A repair after which fewer shards depend on one machine, or else on one zone; None if there is none.

    One that keeps every shard's replicas is preferred.
    """
    domains = failure_domains([each.place for each in nodes])
    shards: dict[str, list[Copy]] = {}
    for node in nodes:
        shards.setdefault(node.shard, []).append(node)
    free = list({each.place: each for each in shards.pop("", []) if each.movable}.values())
    replicas = [each for each in nodes if each.movable and each.shard not in ("", each.id)]

    def risk(moved: Mapping[str, str], concerned: Sequence[Copy]) -> tuple[int, int]:
        places: dict[str, list[Place]] = {}
        for each in concerned:
            places.setdefault(moved.get(each.id, each.shard), []).append(each.place)
        shared = [kind for shard in places if shard for kind in shared_domains(places[shard], domains)]
        return shared.count(MACHINE), shared.count(ZONE)

    def candidates() -> Iterator[Repair]:
        crowded = [each for each in replicas if any(risk({}, shards[each.shard]))]
        crowded.sort(key=lambda each: risk({}, shards[each.shard]), reverse=True)
        yield from (Repair(going, coming) for going in crowded for coming in free)
        for stand_in in (*free, *([None] if may_swap else [])):
            for going in crowded:
                yield from (Repair(going, each, stand_in) for each in replicas if each.shard != going.shard)

    for repair in candidates():
        concerned = [*shards[repair.going.shard], *shards.get(repair.coming.shard, [repair.coming])]
        concerned += [repair.stand_in] if repair.stand_in else []
        if risk(repair.shards_after(), concerned) < risk({}, concerned):
            return repair
    return None
