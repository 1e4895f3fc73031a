"""The id of a member's shard, also before the member has founded it."""

from __future__ import annotations

import hashlib

from gossip.topology import Topology


def shard_id_of(topology: Topology, member_id: str) -> str:
    """A member's shard. A member without one is shown with the id of the shard that it would found."""
    led = topology.shard_led_by(member_id)
    if led is not None:
        return led.id
    member = topology.members.get(member_id)
    if member is not None and member.shard_id in topology.shards:
        return member.shard_id
    return free_shard_id(topology, member_id)


def free_shard_id(topology: Topology, founder: str) -> str:
    """The id of the next shard that this member would found. Every member computes the same id.

    It is the founder's own id, unless a shard that it founded earlier already has that id.
    """
    shard_id = founder
    while shard_id in topology.shards:
        shard_id = hashlib.sha1(shard_id.encode(), usedforsecurity=False).hexdigest()
    return shard_id
