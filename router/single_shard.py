"""Finds the primary and replicas of a one-shard cluster, for clients without cluster support. No I/O."""

from __future__ import annotations

from dataclasses import dataclass

from foundation.slots import SLOT_COUNT
from gossip.topology import MemberView, ShardView, Topology


@dataclass(frozen=True, slots=True)
class PrimaryAddress:
    """The decided primary and its address."""

    member_id: str
    host: str
    port: int
    tls_port: int = 0

    def port_for(self, *, secure: bool) -> int:
        """The port for a TLS (`secure`) or plain connection."""
        return (self.tls_port or self.port) if secure else self.port


def only_shard(topology: Topology) -> ShardView | None:
    """The shard that owns every slot; None while there is none, or when there are several."""
    ranges = topology.ranges()
    if len(ranges) != 1 or ranges[0][:2] != (0, SLOT_COUNT - 1):
        return None
    return topology.shards.get(ranges[0][2])


def shard_count(topology: Topology) -> int:
    """How many shards own slots."""
    return len({shard_id for _, _, shard_id in topology.ranges()})


def address_of(member: MemberView) -> PrimaryAddress:
    return PrimaryAddress(member.id, member.host, member.port, member.tls_port)


def current_primary(topology: Topology) -> PrimaryAddress | None:
    """The primary that should receive writes now."""
    shard = only_shard(topology)
    primary = None if shard is None else topology.members.get(shard.primary)
    if shard is None or primary is None:
        return None
    return address_of(primary)


def readable(topology: Topology, shard: ShardView | None = None) -> tuple[MemberView, ...]:
    """The live in-sync replicas that have a complete copy, of this shard or else the only one."""
    shard = shard or only_shard(topology)
    if shard is None:
        return ()
    return tuple(
        replica
        for replica in topology.replicas_of(shard.id)
        if replica.usable and replica.offset >= 0 and replica.id in shard.in_sync
    )


def nearest_first(replicas: tuple[MemberView, ...], zone: str, load: dict[str, int]) -> list[MemberView]:
    """Sorts replicas for a new reader: those in the router's zone first, then by fewest readers."""
    return sorted(replicas, key=lambda each: (each.zone != zone, load.get(each.id, 0), each.id))
