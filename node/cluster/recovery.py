"""A member's part in a recovery from a lost majority (gossip/recovery_plan.py). No I/O.

The simulator calls the same functions as CLUSTER RECOVERY.
"""

from __future__ import annotations

import logging

from gossip.messages import NOTHING_STORED
from gossip.recovery_messages import DataCopy, RecoveryOrder, SurvivorReport
from gossip.register import ChangeRefused
from node.cluster.health import MAJORITY_LEASES, ClusterHealth
from node.cluster.shard_role import ShardRole

log = logging.getLogger("grapevine.cluster")


def survivor_report(member: ClusterHealth) -> SurvivorReport:
    """Reports this member's view of the cluster and, for a node, its data."""
    service = member.service
    since_ms = max(0, service.now_ms() - MAJORITY_LEASES * service.config.lease_ms)
    return SurvivorReport(
        service.cluster_id,
        service.core.detector.records(),
        dict(service.core.voting.decided),
        service.core.voting.registers.undecided(),
        tuple(link.member_id for link in service.links() if link.heard_ms > since_ms),
        member.reaches_majority,
        data_copy(member) if isinstance(member, ShardRole) else None,
    )


def data_copy(role: ShardRole) -> DataCopy:
    role.note_data()
    election = role.election
    keyspace = role.engine.keyspace
    epoch, offset = role.copy.position
    key_count = sum(map(keyspace.size, range(keyspace.shown_count))) if role.replication.copy.is_whole else 0

    return DataCopy(
        election.shard.id,
        epoch,
        offset,
        key_count,
        from_disk=role.copy.stored != NOTHING_STORED,
        loading=role.copy.is_loading,
        copies_min=role.durability.copies_min if role.durability.quorum_wanted else 1,
    )


def enter_recovered(member: ClusterHealth, order: RecoveryOrder) -> None:
    """Moves this member into the recovered cluster, if necessary. The caller waits for the state file.

    Raises:
        ChangeRefused: the order is not for this member, or the cluster has a majority again.
    """
    service = member.service
    recovery = order.recovery
    if service.cluster_id == recovery.cluster_id:
        return  # a second run finishes the first, and repeats its order

    if service.cluster_id not in recovery.predecessors or service.id not in recovery.survivors:
        raise ChangeRefused("not applied: the recovery was planned for another cluster or other members")
    if member.reaches_majority and not order.begun:
        raise ChangeRefused("not applied: this member reaches a majority of the voters")

    log.warning(
        "recovery: leaving cluster %s for cluster %s, with %d survivors",
        service.cluster_id,
        recovery.cluster_id,
        len(recovery.survivors),
    )
    service.enter_recovered(order.records, order.decided, recovery.cluster_id)

    if isinstance(member, ShardRole):
        member.replication.feeder.drop_all("this node has entered a recovered cluster")
        member.observe()
