"""Snapshots: create, copy, export, describe, delete. Restoring is in creation.py."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from manage.buckets import export_url
from manage.catalogue import CATALOGUE, GIB
from manage.groups import members_of, node_group_id, plan_of
from manage.operations.cache_clusters import find_cluster
from manage.operations.creation import find_snapshot
from manage.operations.replication_groups import (
    claim_snapshot_name,
    find_group,
    snapshot_fault,
    snapshot_key,
    want_snapshot,
)
from manage.operations.request import Handlers, Request, check_available, moment
from manage.snapshots import new_folder
from manage.state import Group, Snapshot
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

MIB: Final = 1 << 20


def _describe(request: Request, snapshot: Snapshot) -> Values:
    group = snapshot.group
    response: Values = {
        "SnapshotName": snapshot.name,
        "SnapshotStatus": snapshot.shown_status,
        "SnapshotSource": snapshot.source,
        "CacheNodeType": group.node_type,
        "Engine": group.engine,
        "EngineVersion": CATALOGUE.find_version(group.engine, group.engine_version).full,
        "NumCacheNodes": 1,
        "CacheClusterCreateTime": moment(group.created_s),
        "PreferredMaintenanceWindow": group.maintenance_window,
        "Port": group.port,
        "CacheParameterGroupName": group.parameter_group,
        "CacheSubnetGroupName": group.subnet_group or None,
        "AutoMinorVersionUpgrade": group.minor_upgrades,
        "SnapshotRetentionLimit": group.snapshot_days,
        "SnapshotWindow": group.snapshot_window,
        "NumNodeGroups": group.shards,
        "AutomaticFailover": "enabled" if group.replicas else "disabled",
        "NodeSnapshots": [_node(request, snapshot, shard) for shard in range(len(snapshot.shard_bytes))],
        "ARN": request.arn("snapshot", snapshot.name),
        "KmsKeyId": snapshot.kms_key or None,
        "CacheClusterId": snapshot.member or None,
        "DataTiering": "enabled" if group.node_type in CATALOGUE.disks else "disabled",
    }
    if group.alone:
        return response | {"CacheClusterId": group.id}
    return response | {"ReplicationGroupId": group.id, "ReplicationGroupDescription": group.description}


def _node(request: Request, snapshot: Snapshot, shard: int) -> Values:
    group = snapshot.group
    primaries = [
        each for each in members_of(group, plan_of(group, request.reconciler.settings)) if each.shard == shard
    ]
    return {
        "CacheClusterId": primaries[0].id if primaries else group.id,
        "NodeGroupId": node_group_id(shard),
        "CacheNodeId": "0001",
        "CacheSize": _size(snapshot.shard_bytes[shard]),
        "CacheNodeCreateTime": moment(group.created_s),
        "SnapshotCreateTime": moment(snapshot.taken_s),
        "NodeGroupConfiguration": {
            "NodeGroupId": node_group_id(shard),
            "Slots": snapshot.shard_slots[shard],
            "ReplicaCount": group.replicas,
        },
    }


def _size(count_bytes: int) -> str:
    return f"{count_bytes / GIB:.1f} GB" if count_bytes >= GIB else f"{-(-count_bytes // MIB)} MB"


def create(request: Request) -> Values:
    if bool(request.text("ReplicationGroupId")) == bool(request.text("CacheClusterId")):
        raise bad_combination("specify a ReplicationGroupId or a CacheClusterId")
    group: Group = find_group(request) if request.text("ReplicationGroupId") else find_cluster(request)[0]
    check_available(group, "InvalidReplicationGroupStateFault")
    snapshot = want_snapshot(request, group, request.text("SnapshotName"))
    snapshot.member = request.name("CacheClusterId")
    request.tag("snapshot", snapshot.name)
    request.reconciler.settle(group)
    return {"Snapshot": _describe(request, snapshot)}


def copy(request: Request) -> Values:
    source = find_snapshot(request, request.text("SourceSnapshotName"))
    if bucket := request.text("TargetBucket"):
        want_export(request, source, bucket, request.text("TargetSnapshotName"))
        return {"Snapshot": _describe(request, source)}
    made = copy_snapshot(request, source, request.text("TargetSnapshotName"))
    request.tag("snapshot", made.name)
    return {"Snapshot": _describe(request, made)}


def want_export(request: Request, source: Snapshot, bucket: str, name: str) -> None:
    """Requests an export. As at AWS, it creates no new snapshot."""
    if not request.reconciler.settings.s3:
        raise bad_value(
            f"to export to the bucket {bucket}, start the manager with --s3 (docs/operate/elasticache-api.md)"
        )
    _check_status(source, source.shown_status)
    if not name:
        raise bad_value("TargetSnapshotName is empty")
    url = str(export_url(bucket, name))
    if any(each.export == url for each in request.state.snapshots.values()):
        raise bad_value(f"another snapshot is being exported to {url}")
    source.export = url


def _check_status(snapshot: Snapshot, status: str) -> None:
    if status != "available":
        text = f"Snapshot {snapshot.name} is {status}, not available"
        raise snapshot_fault(snapshot.group, "InvalidSnapshotStateFault", text)


def copy_snapshot(request: Request, source: Snapshot, name: str) -> Snapshot:
    """Requests a copy of a snapshot."""
    _check_status(source, source.status)
    name = claim_snapshot_name(request, name, "TargetSnapshotName", source.group)
    folder = new_folder(name, request.now_s)
    made = replace(
        source, name=name, folder=folder, source="manual", status="creating", copy_of=source.folder, export=""
    )
    made.kms_key = snapshot_key(request, source.group)
    request.state.snapshots[name] = made
    return made


def describe(request: Request) -> Values:
    if name := request.text("SnapshotName"):
        found = [find_snapshot(request, name)]
    else:
        found = [each for each in request.state.snapshots.values() if not each.group.serverless]
    if group_id := request.text("ReplicationGroupId"):
        found = [each for each in found if each.group.id == group_id.lower() and not each.group.alone]
    if cluster_id := request.name("CacheClusterId"):
        found = [each for each in found if cluster_id == (each.group.id if each.group.alone else each.member)]
    if source := request.text("SnapshotSource"):
        wanted = {"system": "automated", "user": "manual"}.get(source)
        if wanted is None:
            raise bad_value(f"SnapshotSource is {source!r}: choose system or user")
        found = [each for each in found if each.source == wanted]
    return {"Snapshots": [_describe(request, each) for each in found]}


def delete(request: Request) -> Values:
    name = request.text("SnapshotName")
    if (snapshot := request.state.snapshots.get(name)) is None:  # a repeated request must take no other
        raise Fault("SnapshotNotFoundFault", f"Snapshot {name} not found.")
    remove_snapshot(request, snapshot)
    return {"Snapshot": _describe(request, snapshot) | {"SnapshotStatus": "deleting"}}


def remove_snapshot(request: Request, snapshot: Snapshot) -> None:
    """Forgets it; its files go soon after."""
    if snapshot.status != "failed":
        _check_status(snapshot, snapshot.shown_status)
    request.state.forget_snapshot(snapshot.name)


HANDLERS: Final[Handlers] = {
    "CreateSnapshot": create,
    "CopySnapshot": copy,
    "DescribeSnapshots": describe,
    "DeleteSnapshot": delete,
}
