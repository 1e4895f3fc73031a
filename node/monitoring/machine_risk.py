"""Whether the loss of one machine would stop the cluster, as one member sees it. No I/O.

`grapevine status` asks all members for the same answer (client/inspection/machine_loss.py).
"""

from __future__ import annotations

from collections.abc import Set

from client.inspection.placement import lost_majority, lost_shard, real_machine, unplaced
from gossip.topology import MemberView, Topology


def is_at_risk(topology: Topology, lost_machines: Set[str]) -> bool | None:
    """None if that is unknown, or if all nodes were put on one machine.

    Args:
        lost_machines: those of the dead nodes that the topology no longer lists.
    """
    members = [each for each in topology.members.values() if each.status != "left"]
    running = [each for each in members if each.usable]
    machines = {each.machine for each in members if each.kind == "node"} | lost_machines
    if len(set(map(real_machine, machines))) < 2:
        return None
    if unplaced({each.id: (each.machine_name, each.host) for each in running}):
        return None

    leaders = {
        shard_id: {real_machine(each.machine) for each in _leaders(topology, shard_id)}
        for shard_id in topology.shards
        if topology.ranges_of(shard_id)
    }
    voters = topology.voters
    voting = [real_machine(each.machine) for each in running if each.id in voters]
    return bool(lost_shard(leaders) or lost_majority(voting, len(voters)))


def _leaders(topology: Topology, shard_id: str) -> list[MemberView]:
    """The running primary, and the replicas that could replace it."""
    in_sync = topology.shards[shard_id].in_sync
    able = [each for each in topology.replicas_of(shard_id) if each.promotable and each.id in in_sync]
    return [each for each in (topology.primary_of(shard_id), *able) if each is not None and each.usable]
