"""Adds and removes single replicas as cache clusters, in groups without cluster mode."""

from __future__ import annotations

from deploy.spec.plan import REPLICAS_MAX
from manage.groups import CacheNode, joining_members, members_of, plan_of
from manage.operations.request import Request
from manage.operations.responses import UNOBSERVED
from manage.state import Group
from manage.wire.faults import Fault, bad_combination, bad_value


def _check_changeable(group: Group, fault: str) -> None:
    """Such changes queue up: Terraform asks for all of them at once."""
    if group.cluster_mode:
        raise bad_combination(
            f"{group.id} has cluster mode enabled: give all its node groups another NewReplicaCount"
        )
    if group.status != "available" and not (group.joining or group.departing):
        raise Fault(fault, f"Replication group {group.id} is {group.status}: wait until it is available")


def check_replica_count(group: Group, replicas: int) -> None:
    """Raises a Fault if the group could take no writes with so many."""
    if group.durability == "sync" and not replicas:
        raise bad_combination("Durability sync needs a replica, which confirms each write")


def add_replica(request: Request, group: Group, cluster_id: str) -> CacheNode:
    """CreateCacheCluster with a ReplicationGroupId. The replica is like the other nodes in everything."""
    _check_changeable(group, "InvalidReplicationGroupStateFault")
    if group.deleting:
        raise Fault(
            "InvalidReplicationGroupStateFault",
            f"Replication group {group.id} is deleting, so the replica would never start",
        )
    if group.replicas + len(group.joining) >= REPLICAS_MAX:
        raise Fault("NodeQuotaForClusterExceededFault", f"a group can have at most {REPLICAS_MAX} replicas")
    group.joining.append(cluster_id)
    member = joining_members(group, request.reconciler.settings)[-1]
    inherited = {
        "CacheNodeType": group.node_type, "Engine": group.engine, "EngineVersion": group.engine_version,
        "CacheParameterGroupName": group.parameter_group, "CacheSubnetGroupName": group.subnet_group,
        "Port": group.port, "NumCacheNodes": 1, "AutoMinorVersionUpgrade": group.minor_upgrades,
        "TransitEncryptionEnabled": group.tls, "PreferredAvailabilityZone": member.zone,
    }  # fmt: skip
    for name, value in inherited.items():
        if request.arguments.get(name, value) != value:
            raise bad_combination(f"{name}: the next replica of {group.id} has {value}; leave it out")
    request.reconciler.settle(group)
    return member


def remove_replica(request: Request, group: Group, cluster_id: str) -> None:
    """DeleteCacheCluster of a member, and ReplicasToRemove."""
    _check_changeable(group, "InvalidCacheClusterStateFault")
    members = members_of(group, plan_of(group, request.reconciler.settings))
    staying = {each.id: each.address.host for each in members if each.address.host not in group.departing}
    if cluster_id not in staying:
        raise Fault("InvalidCacheClusterStateFault", f"{cluster_id} is not one of {', '.join(staying)}")
    host = staying[cluster_id]
    node = request.reconciler.observed.get(group.id, UNOBSERVED).nodes.get(host)
    if node is None and not (group.joining or group.departing):
        raise Fault("InvalidCacheClusterStateFault", f"the role of {cluster_id} is not known yet: try again")
    if len(staying) == 1 or (node is not None and node.role == "primary"):
        raise Fault(
            "InvalidCacheClusterStateFault",
            f"{cluster_id} is serving as primary for the replication group {group.id}: promote another node,"
            " or delete the group",
        )
    if request.reconciler.settings.kubernetes is not None and host != max(staying.values()):
        raise bad_value(f"{cluster_id}: only the last pod can be removed, which is {max(staying.values())}")
    check_replica_count(group, len(staying) - 2)
    group.departing.append(host)
    request.reconciler.settle(group)
