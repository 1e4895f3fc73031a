"""Formats groups and nodes as API responses."""

from __future__ import annotations

from collections.abc import Sequence

from client.topology import Address
from deploy.spec.plan import MEMCACHED
from manage.catalogue import CATALOGUE
from manage.group_reconciler import GroupReconciler
from manage.groups import DURABILITY, CacheNode, members_of, node_group_id, plan_of, primary_of
from manage.observed_group import ObservedGroup
from manage.operations.request import Request, moment
from manage.state import Group
from manage.wire.model import Values

UNOBSERVED = ObservedGroup()


def replication_group(request: Request, group: Group) -> Values:
    """The shape `ReplicationGroup`."""
    reconciler = request.reconciler
    plan = plan_of(group, reconciler.settings)
    members = members_of(group, plan)
    observed = reconciler.observed.get(group.id, UNOBSERVED)
    response: Values = {
        "ReplicationGroupId": group.id,
        "Description": group.description,
        "Status": group.status,
        "MemberClusters": [each.id for each in members],
        "NodeGroups": [
            _node_group(group, shard, [each for each in members if each.shard == shard], observed, reconciler)
            for shard in range(group.shards)
        ],
        "AutomaticFailover": _switch(_fails_over(group)),
        "SnapshottingClusterId": group.echoed.get("SnapshottingClusterId"),
        "Durability": group.durability or None,
        "EffectiveDurability": group.durability if group.durability in DURABILITY else "disabled",
        **encryption(group),
        "MultiAZ": _switch(group.multi_az and group.replicas),
        "ClusterEnabled": group.cluster_mode,
        "ClusterMode": "enabled" if group.cluster_mode else "disabled",
        "ARN": request.arn("replicationgroup", group.id, region=group.region),
        "UserGroupIds": group.user_groups,
        "LogDeliveryConfigurations": _log_delivery(group),
        "ReplicationGroupCreateTime": moment(group.created_s),
        # A group of 0.5 may have the field without a disk. Terraform would replace it if the answer changed.
        "DataTiering": _switch(group.node_type in CATALOGUE.disks or group.echoed.get("DataTieringEnabled")),
        **_common(group),
    }
    if (datastore := request.state.datastores.get(group.datastore)) is not None:
        response["GlobalReplicationGroupInfo"] = {
            "GlobalReplicationGroupId": datastore.id,
            "GlobalReplicationGroupMemberRole": "PRIMARY" if datastore.primary == group.id else "SECONDARY",
        }
    if group.cluster_mode:
        response["ConfigurationEndpoint"] = endpoint(plan.router_address(plan.router_port))
    return response


def _fails_over(group: Group) -> bool:
    """As it was asked for, if the group's shape allows it. AWS requires it of every sharded group."""
    is_possible = group.replicas or group.cluster_mode
    return bool(is_possible and group.echoed.get("AutomaticFailoverEnabled", group.replicas))


def _switch(value: object) -> str:
    return "enabled" if value else "disabled"


def _common(group: Group) -> Values:
    """The fields that replication groups and cache clusters share."""
    return {
        "CacheNodeType": group.node_type,
        "Engine": group.engine,
        "PendingModifiedValues": _pending(group),
        "AutoMinorVersionUpgrade": group.minor_upgrades,
        "SnapshotRetentionLimit": group.snapshot_days,
        "SnapshotWindow": group.snapshot_window,
        "AuthTokenEnabled": bool(group.tokens),
        "AuthTokenLastModifiedDate": moment(group.tokens_s),
        "TransitEncryptionEnabled": group.tls or group.offers_tls,
        "TransitEncryptionMode": "required" if group.tls else "preferred" if group.offers_tls else None,
        "AtRestEncryptionEnabled": group.encrypts,
        **{name: group.echoed.get(name, "ipv4") for name in ("NetworkType", "IpDiscovery")},
    }


def _log_delivery(group: Group) -> list[Values]:
    return [
        each | {"Status": "active"} for each in group.echoed.get("LogDeliveryConfigurations", {}).values()
    ]


def encryption(group: Group) -> Values:
    """Of its files."""
    key = group.echoed.get("KmsKeyId") or None
    kind = "sse-kms" if key else "sse-elasticache" if group.encrypts else "none"
    return {"KmsKeyId": key, "StorageEncryptionType": kind}


def _cluster_status(group: Group, member: CacheNode) -> str:
    """The waiters of cache clusters end at `restore-failed`, and know no `create-failed`."""
    if member.id in group.joining:
        return "creating"
    if member.address.host in group.departing:
        return "deleting"
    return "restore-failed" if group.status == "create-failed" and group.restore else group.status


def _pending(group: Group) -> Values:
    """The requested changes that are still pending."""
    if group.tls_target is None:
        return {}
    mode = {"TransitEncryptionMode": group.tls_target} if group.tls_target else {}
    return {"TransitEncryptionEnabled": bool(group.tls_target)} | mode


def _node_group(
    group: Group, shard: int, members: list[CacheNode], observed: ObservedGroup, reconciler: GroupReconciler
) -> Values:
    plan = plan_of(group, reconciler.settings)
    first, last = plan.slot_range(shard)
    primary = observed.nodes.get(primary_of(members, observed, shard))
    response: Values = {
        "NodeGroupId": node_group_id(shard),
        "Status": group.status,
        "NodeGroupMembers": [_member(group, each, observed) for each in members],
    }
    if group.cluster_mode:
        response["Slots"] = primary.slots.replace(" ", ",") if primary is not None else f"{first}-{last}"
    elif plan.endpoints is not None:
        response["PrimaryEndpoint"] = endpoint(plan.router_address(plan.endpoints.primary))
        response["ReaderEndpoint"] = endpoint(plan.router_address(plan.endpoints.reader))
    return response


def _member(group: Group, member: CacheNode, observed: ObservedGroup) -> Values:
    response: Values = {
        "CacheClusterId": member.id,
        "CacheNodeId": "0001",
        "PreferredAvailabilityZone": zone_of(member, observed),
    }
    if not group.cluster_mode:
        node = observed.nodes.get(member.address.host)
        response["ReadEndpoint"] = endpoint(member.address)
        response["CurrentRole"] = node.role if node is not None else None
    return response


def zone_of(member: CacheNode, observed: ObservedGroup) -> str:
    """Where it runs, or was to run."""
    node = observed.nodes.get(member.address.host)
    return node.zone if node is not None and node.zone else member.zone


def endpoint(address: Address) -> Values:
    return {"Address": address.host, "Port": address.port}


def cache_cluster(
    request: Request, group: Group, members: Sequence[CacheNode], *, with_nodes: bool
) -> Values:
    """The shape `CacheCluster`. `members`: its nodes."""
    first = members[0]
    restarted = {each.host for each in group.restarts}
    is_restarted = any(each.address.host in restarted for each in members)
    observed = request.reconciler.observed.get(group.id, UNOBSERVED)
    zones = {zone_of(each, observed) for each in members}
    outdated = [f"{each.number:04d}" for each in members if each.address.host in group.outdated]
    response: Values = {
        "CacheClusterId": first.id,
        "EngineVersion": CATALOGUE.find_version(group.engine, group.engine_version).full,
        "CacheClusterStatus": "rebooting cluster nodes" if is_restarted else _cluster_status(group, first),
        "NumCacheNodes": len(members),
        "PreferredAvailabilityZone": zones.pop() if len(zones) == 1 else "Multiple",
        "CacheClusterCreateTime": moment(group.created_s),
        "PreferredMaintenanceWindow": group.maintenance_window,
        "CacheSecurityGroups": [
            {"CacheSecurityGroupName": each, "Status": "active"}
            for each in group.echoed.get("CacheSecurityGroupNames", ())
        ],
        "CacheParameterGroup": {
            "CacheParameterGroupName": group.shown_parameter_group,
            "ParameterApplyStatus": "pending-reboot" if outdated else "in-sync",
            "CacheNodeIdsToReboot": outdated,
        },
        "CacheSubnetGroupName": group.subnet_group or None,
        "SecurityGroups": [{"SecurityGroupId": each, "Status": "active"} for each in group.security_groups],
        "ReplicationGroupId": None if group.alone else group.id,
        "ARN": request.arn("cluster", first.id, region=group.region),
        "ReplicationGroupLogDeliveryEnabled": not group.alone and bool(_log_delivery(group)),
        "LogDeliveryConfigurations": _log_delivery(group) if group.alone else [],
        **_common(group),
    }
    if topic := group.topic or group.echoed.get("InactiveTopic"):
        status = "active" if group.topic else "inactive"
        response["NotificationConfiguration"] = {"TopicArn": topic, "TopicStatus": status}
    if group.engine == MEMCACHED:
        response["ConfigurationEndpoint"] = endpoint(first.address)
    if with_nodes:
        response["CacheNodes"] = [_node(request, group, each) for each in members]
    return response


def _node(request: Request, group: Group, member: CacheNode) -> Values:
    observed = request.reconciler.observed.get(group.id, UNOBSERVED)
    is_there = member.address.host in observed.nodes
    return {
        "CacheNodeId": f"{member.number:04d}",
        "CacheNodeStatus": group.status if is_there or group.status != "available" else "modifying",
        "CacheNodeCreateTime": moment(group.created_s),
        "Endpoint": endpoint(member.address),
        "ParameterGroupStatus": "pending-reboot" if member.address.host in group.outdated else "in-sync",
        "CustomerAvailabilityZone": zone_of(member, observed),
    }
