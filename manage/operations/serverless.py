"""Serverless caches: one address for any client, and as many node groups behind it as data and load need.

Such a cache is a sharded group with a proxying router (docs/use/proxy-mode.md), TLS, and bounds
between which it scales.
"""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any, Final

from manage.catalogue import CATALOGUE
from manage.groups import READER_OFFSET, plan_of, storage_limits_gb
from manage.operations.creation import checked_window, replication_group, set_options
from manage.operations.replication_groups import change_engine, end, want_snapshot
from manage.operations.request import Handlers, Request, check_available, check_changeable, moment, new_id
from manage.operations.responses import encryption, endpoint
from manage.operations.snapshots import copy_snapshot, remove_snapshot, want_export
from manage.operations.users import find_user_group
from manage.scaling import NODE_GROUPS, SERVERLESS, target_key
from manage.state import Group, ScalableTarget, Snapshot
from manage.wire.faults import Fault, bad_value
from manage.wire.model import Values

LONGEST: Final = 40
NODE_TYPE: Final = "cache.m6g.large"
NODE_GROUPS_MAX: Final = 32
TRACKED: Final = {
    "ElastiCacheDatabaseMemoryUsagePercentage": 70.0,
    "ElastiCachePrimaryEngineCPUUtilization": 70.0,
}
_STATUS: Final = {"snapshotting": "modifying"}  # AWS's serverless caches have no such word


def _describe(request: Request, group: Group) -> Values:
    plan = plan_of(group, request.reconciler.settings)
    version = CATALOGUE.find_version(group.engine, group.engine_version)
    return {
        "ServerlessCacheName": group.id,
        "Description": group.description,
        "CreateTime": moment(group.created_s),
        "Status": _STATUS.get(group.status, group.status),
        "Engine": group.engine,
        "MajorEngineVersion": version.full.partition(".")[0],
        "FullEngineVersion": version.full,
        "CacheUsageLimits": group.usage_limits or None,
        "SecurityGroupIds": group.security_groups,
        "Endpoint": endpoint(plan.router_address(plan.router_port)),
        "ReaderEndpoint": endpoint(plan.router_address(plan.router_port + READER_OFFSET)),
        "ARN": request.arn("serverlesscache", group.id),
        "UserGroupId": next(iter(group.user_groups), None),
        "SubnetIds": group.echoed.get("SubnetIds", []),
        "ConnectionType": group.echoed.get("ConnectionType"),
        **encryption(group),
        "SnapshotRetentionLimit": group.snapshot_days,
        "DailySnapshotTime": group.snapshot_window.partition("-")[0],
        "NetworkType": group.echoed.get("NetworkType", "ipv4"),
    }


def _find(request: Request) -> Group:
    name = request.text("ServerlessCacheName").lower()
    group = request.state.groups.get(name)
    if group is None or not group.serverless:
        raise Fault("ServerlessCacheNotFoundFault", f"Serverless cache {name} not found.")
    return group


def _window(time: str) -> str:
    """The hour that begins then."""
    window = f"{time}-{(int(time[:2]) + 1) % 24:02d}{time[2:]}" if time[:2].isdecimal() else time
    return checked_window(window)


def _version_of(request: Request, engine: str) -> str:
    """The newest version with the MajorEngineVersion of the request; '' if it names none."""
    major = request.text("MajorEngineVersion")
    newest = {
        each.version.partition(".")[0]: each.version for each in CATALOGUE.engines if each.engine == engine
    }
    if major and newest and major not in newest:
        raise bad_value(f"MajorEngineVersion is {major!r}: for {engine} choose from {', '.join(newest)}")
    return newest.get(major, "")


def create(request: Request) -> Values:
    name = new_id(request.text("ServerlessCacheName"), "ServerlessCacheName", LONGEST)
    if name in request.state.groups:
        raise Fault("ServerlessCacheAlreadyExistsFault", f"Serverless cache {name} already exists.")
    engine = request.text("Engine").lower()
    version = CATALOGUE.find_version(engine, _version_of(request, engine))
    wanted: dict[str, Any] = {
        "ReplicationGroupDescription": request.text("Description"),
        "CacheNodeType": NODE_TYPE,
        "Engine": engine,
        "EngineVersion": version.version,
        "KmsKeyId": request.text("KmsKeyId"),
        "CacheParameterGroupName": f"default.{version.family}.cluster.on",
        "ReplicasPerNodeGroup": 1,
        "TransitEncryptionEnabled": True,
    }
    if not version.cluster_mode:
        raise bad_value(f"Engine {engine}: serverless caches support only redis or valkey")
    if request.text("UserGroupId"):
        wanted["UserGroupIds"] = [request.text("UserGroupId")]
    if request.text("DailySnapshotTime"):
        wanted["SnapshotWindow"] = _window(request.text("DailySnapshotTime"))
    arns = request.list("SnapshotArnsToRestore")
    if len(arns) > 1 or any(each.startswith("arn:aws:s3:") for each in arns):
        wanted["SnapshotArns"] = arns
    elif arns:
        wanted["SnapshotName"] = arns[0].rpartition(":")[2]
    group = replication_group(replace(request, arguments=wanted), name)
    group.serverless = True
    set_options(request, group)
    request.state.groups[name] = group
    request.tag("serverlesscache", name)
    _limit(request, group)
    return {"ServerlessCache": _describe(request, group)}


def _limit(request: Request, group: Group) -> None:
    """Derives the scaling bounds from the storage limits."""
    group.usage_limits = request.arguments.get("CacheUsageLimits") or group.usage_limits
    least_gb, most_gb = storage_limits_gb(group)
    if not 0 <= least_gb <= most_gb or not most_gb:
        raise bad_value(
            f"CacheUsageLimits: Minimum {least_gb} and Maximum {most_gb}: choose sizes in GB with"
            " Minimum <= Maximum"
        )
    node_gb = CATALOGUE.node_types[NODE_TYPE]
    least, most = (max(1, min(NODE_GROUPS_MAX, math.ceil(gb / node_gb))) for gb in (least_gb, most_gb))
    resource = f"{SERVERLESS}{group.id}"
    target = ScalableTarget(resource, NODE_GROUPS, least, most, request.now_s)
    target.policies = {
        name: {"TargetValue": value, "PredefinedMetricSpecification": {"PredefinedMetricType": name}}
        for name, value in TRACKED.items()
    }
    request.state.scalable_targets[target_key(resource, NODE_GROUPS)] = target


def describe(request: Request) -> Values:
    if request.text("ServerlessCacheName"):
        return {"ServerlessCaches": [_describe(request, _find(request))]}
    found = [each for each in request.state.groups.values() if each.serverless]
    return {"ServerlessCaches": [_describe(request, each) for each in found]}


def modify(request: Request) -> Values:
    group = _find(request)
    check_changeable(request, group, "InvalidServerlessCacheStateFault")
    change_engine(request, group, _version_of(request, request.name("Engine", group.engine)))
    group.description = request.text("Description", group.description)
    set_options(request, group)
    if request.text("DailySnapshotTime"):
        group.snapshot_window = _window(request.text("DailySnapshotTime"))
    if request.flag("RemoveUserGroup"):
        group.user_groups = []
    if request.text("UserGroupId"):
        group.user_groups = [find_user_group(request, request.text("UserGroupId")).id]
    _limit(request, group)
    request.reconciler.settle(group)
    return {"ServerlessCache": _describe(request, group)}


def delete(request: Request) -> Values:
    group = _find(request)
    end(request, group, request.text("FinalSnapshotName"), "InvalidServerlessCacheStateFault")
    return {"ServerlessCache": _describe(request, group)}


# --- snapshots ---------------------------------------------------------------------------------------


def _describe_snapshot(request: Request, snapshot: Snapshot) -> Values:
    version = CATALOGUE.find_version(snapshot.group.engine, snapshot.group.engine_version)
    return {
        "ServerlessCacheSnapshotName": snapshot.name,
        "ARN": request.arn("serverlesssnapshot", snapshot.name),
        "KmsKeyId": snapshot.kms_key or None,
        "SnapshotType": snapshot.source,
        "Status": snapshot.shown_status,
        "CreateTime": moment(snapshot.taken_s or snapshot.asked_s),
        "BytesUsedForCache": str(sum(snapshot.shard_bytes)),
        "ServerlessCacheConfiguration": {
            "ServerlessCacheName": snapshot.group.id,
            "Engine": snapshot.group.engine,
            "MajorEngineVersion": version.full.partition(".")[0],
        },
    }


def _snapshot(request: Request, parameter: str = "ServerlessCacheSnapshotName") -> Snapshot:
    snapshot = request.state.snapshot_named(request.text(parameter))
    if snapshot is None or not snapshot.group.serverless:
        raise Fault("ServerlessCacheSnapshotNotFoundFault", f"Snapshot {request.text(parameter)} not found.")
    return snapshot


def create_snapshot(request: Request) -> Values:
    group = _find(request)
    check_available(group, "InvalidServerlessCacheStateFault")
    snapshot = want_snapshot(request, group, request.text("ServerlessCacheSnapshotName"))
    request.tag("serverlesssnapshot", snapshot.name)
    request.reconciler.settle(group)
    return {"ServerlessCacheSnapshot": _describe_snapshot(request, snapshot)}


def copy(request: Request) -> Values:
    source = _snapshot(request, "SourceServerlessCacheSnapshotName")
    made = copy_snapshot(request, source, request.text("TargetServerlessCacheSnapshotName"))
    request.tag("serverlesssnapshot", made.name)
    return {"ServerlessCacheSnapshot": _describe_snapshot(request, made)}


def export(request: Request) -> Values:
    snapshot = _snapshot(request)
    want_export(request, snapshot, request.text("S3BucketName"), snapshot.name)
    return {"ServerlessCacheSnapshot": _describe_snapshot(request, snapshot)}


def describe_snapshots(request: Request) -> Values:
    if request.text("ServerlessCacheSnapshotName"):
        found = [_snapshot(request)]
    else:
        found = [each for each in request.state.snapshots.values() if each.group.serverless]
    if name := request.text("ServerlessCacheName"):
        found = [each for each in found if each.group.id == name.lower()]
    if kind := request.text("SnapshotType"):
        found = [each for each in found if each.source == kind]
    return {"ServerlessCacheSnapshots": [_describe_snapshot(request, each) for each in found]}


def delete_snapshot(request: Request) -> Values:
    snapshot = _snapshot(request)
    remove_snapshot(request, snapshot)
    return {"ServerlessCacheSnapshot": _describe_snapshot(request, snapshot) | {"Status": "deleting"}}


HANDLERS: Final[Handlers] = {
    "CreateServerlessCache": create,
    "DescribeServerlessCaches": describe,
    "ModifyServerlessCache": modify,
    "DeleteServerlessCache": delete,
    "CreateServerlessCacheSnapshot": create_snapshot,
    "CopyServerlessCacheSnapshot": copy,
    "DescribeServerlessCacheSnapshots": describe_snapshots,
    "DeleteServerlessCacheSnapshot": delete_snapshot,
    "ExportServerlessCacheSnapshot": export,
}
