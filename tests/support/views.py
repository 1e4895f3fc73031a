"""Hand-made views of a cluster, for tests of code that only decides."""

from __future__ import annotations

from dataclasses import replace

from client.inspection.node_view import NodeView, parse_view
from client.topology import Address, NodeLine, SlotRange
from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.version import GRAPEVINE_VERSION


def topology_of(shards, ranges, *, free="", voters="a", wish=None, version=1, **changes) -> Topology:
    """Members are letters: `{"s": "ab"}` is the shard s with the primary a and the replica b.

    Args:
        free: members without a shard.
        changes: other fields of members, as in `b={"status": "dead"}`.
    """
    homes = {name: shard for shard, names in {**shards, "": free}.items() for name in names}
    members = {
        name: replace(
            MemberView(name, name, 7000, 17000, shard_id=shard, version=GRAPEVINE_VERSION),
            **changes.get(name, {}),
        )
        for name, shard in homes.items()
    }
    return Topology.build(
        version=version, cluster_id="c" * 40, members=members, ranges=tuple(ranges), wish=wish,
        shards={shard: ShardView(shard, names[0], tuple(names), 1) for shard, names in shards.items()},
        voter_set=VoterSet(1, tuple(voters)),
    )  # fmt: skip


def node_views(addresses: list[Address], last_slot: int = 8191) -> list[NodeView]:
    """Four healthy nodes: a primary with the slots up to `last_slot`, another one, and their replicas."""
    slots = ((0, last_slot), (last_slot + 1, 16383))
    ranges = tuple(SlotRange(*each, addresses[at], ()) for at, each in enumerate(slots))
    lines = tuple(
        NodeLine(
            f"n{at}", address, frozenset(), f"n{at - 2}" if at > 1 else "", "connected", slots[at : at + 1]
        )
        for at, address in enumerate(addresses)
    )
    return [
        replace(
            parse_view(line.address, {}, {"cluster_state": "ok"}, ranges, lines),
            id=line.id, primary_id=line.primary_id, role="replica" if line.primary_id else "primary",
            replicas_online=0 if line.primary_id else 1,
        )
        for line in lines
    ]  # fmt: skip
