"""Decides which replica moves to a primary that has no replica left, and when. No I/O.

Among the shards that can spare a replica, the shard with the most replicas gives up its replica with the
lowest id. Every member computes the same answer from the same topology, so only one replica moves. Topologies
can differ for a moment, so the replica waits first. If two still move at once, no harm is done and neither
moves back.

Source: https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/ (replica migration)
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from gossip.topology import MemberView, Topology

WAIT_MS: Final = 5000  # a replica that restarts is back by then; Redis waits as long


def destination(topology: Topology, member_id: str, barrier: int) -> str:
    """The primary that this member should replicate instead of its own; '' when it stays.

    Args:
        barrier: how many replicas that have caught up must remain in the shard that it leaves.
    """
    me = topology.members.get(member_id)
    if me is None or topology.shard_led_by(member_id) is not None or me.shard_id not in topology.shards:
        return ""
    if not _can_spare(topology, me.shard_id, barrier):
        return ""

    replicas = {shard_id: _working(topology, shard_id) for shard_id in topology.shards}
    orphans = sorted(
        shard_id
        for shard_id in topology.shards
        if not replicas[shard_id] and topology.ranges_of(shard_id) and _led(topology, shard_id)
    )
    spare = [
        shard_id
        for shard_id in topology.shards
        if _can_spare(topology, shard_id, barrier) and _led(topology, shard_id)
    ]
    if not orphans or not spare:
        return ""

    giver = min(spare, key=lambda shard_id: (-len(replicas[shard_id]), shard_id))
    if giver != me.shard_id or min(replica.id for replica in replicas[giver]) != member_id:
        return ""
    return topology.shards[orphans[0]].primary


def _working(topology: Topology, shard_id: str) -> list[MemberView]:
    return [replica for replica in topology.replicas_of(shard_id) if replica.usable]


def _can_spare(topology: Topology, shard_id: str, barrier: int) -> bool:
    """Whether enough copies stay without the replica with the lowest id. A living one may still be empty."""
    working = sorted(replica.id for replica in _working(topology, shard_id))
    return bool(working) and len(set(working[1:]).intersection(topology.shards[shard_id].in_sync)) >= barrier


def _led(topology: Topology, shard_id: str) -> bool:
    primary = topology.primary_of(shard_id)
    return primary is not None and primary.usable


@dataclass(slots=True)
class ReplicaMigration:
    """Delays the move of one replica."""

    _wanted: str = ""
    _since_ms: int = 0
    _last_topology: tuple[int, int] | None = None  # version of the topology, barrier

    def tick(self, topology: Topology, member_id: str, barrier: int, now_ms: int) -> str:
        """Returns the primary to move to now, or ''. The destination must be unchanged for WAIT_MS."""
        # `destination` walks all shards, so its answer "stay" is kept until the topology changes.
        if self._last_topology == (topology.version, barrier) and not self._wanted:
            return ""
        self._last_topology = (topology.version, barrier)

        wanted = destination(topology, member_id, barrier)
        if wanted != self._wanted:
            self._wanted = wanted
            self._since_ms = now_ms

        if not wanted or now_ms - self._since_ms < WAIT_MS:
            return ""
        self._since_ms = now_ms  # if the move fails, retry after another wait
        return wanted
