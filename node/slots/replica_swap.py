"""Keeps copies apart in a cluster without a wanted shape: two replicas swap their shards in turn. No I/O.

placement_repair.py chooses the two. The replica of the crowded shard moves first, and the other when that one
is in sync, so only a shard that was at risk anyway lacks a copy. Each shard ends with as many replicas as the
operator gave it. Nodes without a role stay as they are, because they may be meant for a new shard.

Half a swap looks like shards that the operator has made unequal. So every replica remembers the swap that was
due before. The second replica may not do its part, because it has restarted or been promoted. Then the first
goes back after a while, and the swap begins anew.
"""

from __future__ import annotations

from typing import NamedTuple

from client.inspection.placement import Place
from gossip.topology import Topology
from node.slots.placement_repair import Copy, next_repair


class Swap(NamedTuple):
    """The replica `going` leaves the shard `crowded` for `other`, from which `coming` replaces it.

    Attributes:
        crowded_replicas, other_replicas: how many the two shards had before.
    """

    going: str
    coming: str
    crowded: str
    other: str
    crowded_replicas: int
    other_replicas: int

    def has_left_gap(self, topology: Topology) -> bool:
        """Whether the first replica has moved, and nobody has evened the two shards out since."""
        there = _replicas(topology, self.other)
        return (
            self.going in there
            and len(there) > self.other_replicas
            and len(_replicas(topology, self.crowded)) < self.crowded_replicas
            and bool(topology.ranges_of(self.crowded))
        )


class ReplicaMove(NamedTuple):
    """A replica's new primary. A move that `completes` a swap is due at once, and any other after a wait."""

    primary_id: str
    completes: bool


class ReplicaSwap:
    """One replica's view of the swap that is due or under way."""

    def __init__(self) -> None:
        self._swap: Swap | None = None

    def is_half_done(self, topology: Topology) -> bool:
        """Whether the first replica has moved, and the second is still to."""
        swap = self._swap
        if swap is None or not swap.has_left_gap(topology):
            return False
        return swap.coming in _replicas(topology, swap.other) and topology.members[swap.coming].movable

    def next_move(self, topology: Topology, me: str) -> ReplicaMove | None:
        """The move that is due for the replica with the id `me`."""
        swap = self._swap
        if swap is not None and swap.has_left_gap(topology):
            primary = topology.primary_of(swap.crowded)
            if primary is None or not primary.usable or swap.going not in topology.shards[swap.other].in_sync:
                return None
            member = topology.members[me]
            may_fill = me in (swap.going, swap.coming) and member.shard_id == swap.other and member.movable
            return ReplicaMove(primary.id, completes=me == swap.coming) if may_fill else None

        copies = _copies_at_rest(topology)
        if not copies:  # keep the swap: the first replica may be leaving its shard at this moment
            return None
        repair, self._swap = next_repair(copies), None
        if repair is None:
            return None
        crowded, other = (topology.members[each.id].shard_id for each in (repair.going, repair.coming))
        sizes = len(_replicas(topology, crowded)), len(_replicas(topology, other))
        self._swap = Swap(repair.going.id, repair.coming.id, crowded, other, *sizes)
        return ReplicaMove(repair.coming.shard, completes=False) if me == repair.going.id else None


def _replicas(topology: Topology, shard_id: str) -> set[str]:
    return {each.id for each in topology.replicas_of(shard_id) if each.usable}


def _copies_at_rest(topology: Topology) -> list[Copy]:
    """The nodes of the shards with slots; none while one is down or lags."""
    owners = {shard_id for _, _, shard_id in topology.ranges()}
    copies = []
    for _, member in sorted(topology.members.items()):
        shard = topology.shards.get(member.shard_id)
        if shard is None or shard.id not in owners or member.status == "left":
            continue
        if not (member.usable and member.id in shard.in_sync):
            return []
        copies.append(Copy(member.id, Place(member.machine, member.zone), shard.primary, member.movable))
    return copies
