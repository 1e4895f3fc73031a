"""Keeps copies apart in a cluster without a wanted shape: two replicas swap their shards in turn. No I/O.

placement_repair.py chooses the two. The replica of the crowded shard moves first, and the other when that one
is in sync, so only a shard that was at risk anyway lacks a copy. Each shard ends with as many replicas as the
operator gave it. Nodes without a role stay as they are, because they may be meant for a new shard.

Half a swap looks like shards that the operator has made unequal. So every replica remembers the swap that was
due before. If the second replica restarts in between, the shards stay unequal, unless one has no replica left
(node/cluster/replica_migration.py).
"""

from __future__ import annotations

from typing import NamedTuple

from client.inspection.placement import Place
from gossip.topology import Topology
from node.slots.placement_repair import Copy, next_repair
from node.version import is_at_least


class Swap(NamedTuple):
    """The replica `going` leaves the shard `crowded` for `other`, from which `coming` replaces it."""

    going: str
    coming: str
    crowded: str
    other: str


class ReplicaSwap:
    """One replica's view of the swap that is due or under way."""

    def __init__(self) -> None:
        self._swap: Swap | None = None

    def is_half_done(self, topology: Topology) -> bool:
        """Whether the first replica has moved, and the second is still to."""
        swap = self._swap
        if swap is None:
            return False
        there = {each.id: each for each in topology.replicas_of(swap.other) if each.usable}
        is_possible = swap.coming in there and there[swap.coming].movable
        return is_possible and swap.going in there and bool(topology.ranges_of(swap.crowded))

    def next_move(self, topology: Topology) -> tuple[str, str] | None:
        """The ids of the replica that should move now, and of its new primary."""
        swap = self._swap
        if swap is not None and self.is_half_done(topology):
            primary = topology.primary_of(swap.crowded)
            if primary is None or not primary.usable or swap.going not in topology.shards[swap.other].in_sync:
                return None
            return swap.coming, primary.id

        copies = _copies_at_rest(topology)
        if not copies:  # keep the swap: the first replica may be leaving its shard at this moment
            return None
        repair, self._swap = next_repair(copies), None
        if repair is None:
            return None
        going, coming = topology.members[repair.going.id], topology.members[repair.coming.id]
        self._swap = Swap(going.id, coming.id, going.shard_id, coming.shard_id)
        return going.id, repair.coming.shard


def _copies_at_rest(topology: Topology) -> list[Copy]:
    """The nodes of the shards with slots; none while one is down, lags, or is too old to do its part."""
    owners = {shard_id for _, _, shard_id in topology.ranges()}
    copies = []
    for _, member in sorted(topology.members.items()):
        shard = topology.shards.get(member.shard_id)
        if shard is None or shard.id not in owners or member.status == "left":
            continue
        if not (member.usable and member.id in shard.in_sync and is_at_least(member.version, (0, 9))):
            return []
        copies.append(Copy(member.id, Place(member.machine, member.zone), shard.primary, member.movable))
    return copies
