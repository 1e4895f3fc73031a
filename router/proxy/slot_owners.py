"""The proxy's slot map, with the same owner indexes as the engine. No I/O."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from client.topology import Address
from node.network.endpoints import member_address
from router.node_identity import cluster_named_in, is_stranger
from router.routes import owners_of
from router.single_shard import nearest_first, readable

if TYPE_CHECKING:
    from gossip.topology import Topology


@dataclass(frozen=True, slots=True)
class SlotOwners:
    """The slot map of the proxy.

    Attributes:
        owners: the primaries, in the order of the engine's owner indexes.
        readers: for each owner, the node that serves read-only requests.
        helpers: for each owner, the replicas that may serve hot keys.
        replicas: for each owner, its in-sync replicas, or all live ones if it has none.
        slots: for each owner, one of its slots.
        ranges: (first slot, last slot, owner index).
        relieved: the former primaries that have handed over by plan, and so will answer what they got.
        nodes: all that live, also replicas and those without slots.
        dead: the nodes that have failed, and have not left.
        cluster_id: '' before the first topology.
        slotless: the live nodes whose shard has no slots, or that have no shard.
        unheard: the primaries that gossip suspects, or holds dead.
        with_quorum: the primaries that acknowledge a write only when their replicas have it.
        shard_ids: the shards with slots, also those whose primary gossip does not know.
        shard_slots: for each of them, one of its slots.
    """

    owners: tuple[Address, ...] = ()
    readers: tuple[Address, ...] = ()
    helpers: tuple[tuple[Address, ...], ...] = ()
    replicas: tuple[tuple[Address, ...], ...] = ()
    slots: tuple[int, ...] = ()
    ranges: tuple[tuple[int, int, int], ...] = ()
    nodes: frozenset[Address] = frozenset()
    dead: frozenset[Address] = frozenset()
    cluster_id: str = ""
    slotless: frozenset[Address] = frozenset()
    relieved: frozenset[Address] = frozenset()
    unheard: frozenset[Address] = frozenset()
    with_quorum: frozenset[Address] = frozenset()
    shard_ids: tuple[str, ...] = ()
    shard_slots: tuple[int, ...] = ()

    def ranges_of(self, address: Address) -> list[tuple[int, int]]:
        """The first and last slot of each range that this node owns."""
        return [(first, last) for first, last, owner in self.ranges if self.owners[owner] == address]

    def has_stranger_at(self, address: Address, hello: bytes) -> bool:
        """Whether the server that gave this reply to HELLO is not of our cluster."""
        is_dead = address not in self.nodes and address in self.owners
        return bool(self.cluster_id) and is_stranger(
            cluster_named_in(hello), self.cluster_id, is_dead=is_dead
        )

    def owner(self, slot: int) -> Address | None:
        """The address of the slot's owner."""
        for first, last, owner in self.ranges:
            if first <= slot <= last:
                return self.owners[owner]
        return None

    def slot_of_same_shard(self, slot: int, earlier: SlotOwners) -> int:
        """A slot of the shard that `slot` stands for in `earlier.shard_slots`; `slot` if it has none."""
        if earlier is self:
            return slot
        shard_id = earlier.shard_ids[earlier.shard_slots.index(slot)]
        return self.shard_slots[self.shard_ids.index(shard_id)] if shard_id in self.shard_ids else slot


def routes_of(topology: Topology, zone: str, *, helped: bool = False) -> SlotOwners:
    """Builds the slot map, with the same owner indexes as redirections_of (router/routes.py).

    Args:
        zone: the router's zone. Replicas there are preferred.
        helped: replicas serve hot keys.
    """
    owners, ranges = owners_of(topology)

    readers: list[Address] = []
    helpers: list[tuple[Address, ...]] = []
    best_copies: list[tuple[Address, ...]] = []
    for shard_id, primary in owners.items():
        replicas = readable(topology, topology.shards[shard_id])
        nearest = next(iter(nearest_first(replicas, zone, {})), primary)
        readers.append(member_address(nearest))
        helpers.append(tuple(member_address(each) for each in replicas) if helped else ())
        live = (each for each in topology.replicas_of(shard_id) if each.usable)
        best_copies.append(tuple(map(member_address, replicas or live)))

    slots = {owner: first for first, _, owner in reversed(ranges)}
    first_slots = {shard: first for first, _, shard in reversed(topology.ranges())}
    shard_ids = tuple(sorted(first_slots))
    nodes = [each for each in topology.members.values() if each.kind == "node" and each.usable]
    return SlotOwners(
        tuple(map(member_address, owners.values())),
        tuple(readers),
        tuple(helpers),
        tuple(best_copies),
        tuple(slots[each] for each in range(len(owners))),
        ranges,
        cluster_id=topology.cluster_id,
        nodes=frozenset(map(member_address, nodes)),
        dead=frozenset(member_address(each) for each in topology.members.values() if each.status == "dead"),
        slotless=frozenset(member_address(each) for each in nodes if each.shard_id not in owners),
        unheard=frozenset(member_address(each) for each in owners.values() if each.status != "alive"),
        with_quorum=frozenset(
            member_address(owners[each]) for each in owners if topology.shards[each].quorum
        ),
        shard_ids=shard_ids,
        shard_slots=tuple(first_slots[each] for each in shard_ids),
    )
