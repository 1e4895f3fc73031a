"""Builds the engine's redirection table from the topology.

The engine knows owners by index: a list of endpoints, and an index (or none) for each slot. A router owns no
slot, so every slot that has an owner becomes `MOVED slot host:port`, and a slot without one CLUSTERDOWN.

A slot is routed to the primary that the shard's register names, even while gossip considers it suspect or
dead. Any other node would refuse the write, and a client that is sent to a dead address notices at once and
retries. Rejected: answering CLUSTERDOWN for such a slot until a replica is promoted. Clients treat that as
final more often than a refused connection.
"""

from dataclasses import dataclass
from typing import Protocol

from foundation.slots import SLOT_COUNT
from gossip.topology import MemberView, Topology
from node.network.endpoints import redirection

UNASSIGNED = -1


class RoutingTable(Protocol):
    """The part of the engine that routes; see node/engine/requests/engine.pyx."""

    def set_owners(self, endpoints: list[bytes], secure_endpoints: list[bytes] | None = None) -> None: ...
    def set_slot_range(self, first: int, last: int, owner: int) -> None: ...


@dataclass(frozen=True, slots=True)
class Redirections:
    """The owners' endpoints by index, and the slot ranges with their owner's index.

    Slots outside these ranges have no owner. `secure_endpoints` are for TLS clients.
    """

    endpoints: tuple[bytes, ...]
    ranges: tuple[tuple[int, int, int], ...]
    secure_endpoints: tuple[bytes, ...]

    def install(self, table: RoutingTable) -> None:
        """Replaces the whole content of `table`. It does not await, so no command sees a partial table."""
        # Unassign all slots first, so that an old index never points into the new list of endpoints.
        table.set_slot_range(0, SLOT_COUNT - 1, UNASSIGNED)
        table.set_owners(list(self.endpoints), list(self.secure_endpoints))
        for first, last, owner in self.ranges:
            table.set_slot_range(first, last, owner)


def owners_of(topology: Topology) -> tuple[dict[str, MemberView], tuple[tuple[int, int, int], ...]]:
    """The primaries by shard, in the order of their indexes, and the slot ranges with their owner's index."""
    shards = sorted({shard for _, _, shard in topology.ranges()})
    owners = {shard: primary for shard in shards if (primary := topology.primary_of(shard)) is not None}
    index_of = {shard: index for index, shard in enumerate(owners)}
    ranges = ((first, last, index_of[shard]) for first, last, shard in topology.ranges() if shard in owners)
    return owners, tuple(ranges)


def redirections_of(topology: Topology, preferred: str = "ip") -> Redirections:
    """Builds the routes of `topology`.

    Args:
        preferred: how redirections name members (node/network/endpoints.py).
    """
    owners, ranges = owners_of(topology)
    return Redirections(
        tuple(redirection(each, preferred) for each in owners.values()),
        ranges,
        tuple(redirection(each, preferred, secure=True) for each in owners.values()),
    )
