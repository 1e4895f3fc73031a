"""Application Auto Scaling of replication groups: bounds for node groups and replicas, target tracking."""

from __future__ import annotations

import hashlib
from typing import Final

from deploy.spec.plan import REPLICAS_MAX, SHARDS_MAX
from manage.operations.request import Handlers, Request, moment, tag_handlers
from manage.scaling import METRICS, NODE_GROUPS, REPLICAS, RESOURCE, target_key
from manage.settings import ACCOUNT
from manage.state import ScalableTarget
from manage.wire.faults import Fault
from manage.wire.model import Values

MOST: Final = {NODE_GROUPS: SHARDS_MAX, REPLICAS: REPLICAS_MAX}
SERVICE: Final = "application-autoscaling"
_SCHEDULED: Final = "ScheduledScalingSuspended"
_SUSPENDED: Final = ("DynamicScalingInSuspended", "DynamicScalingOutSuspended")


def _invalid(message: str) -> Fault:
    return Fault("ValidationException", message)


def _arn(request: Request, kind: str, name: str) -> str:
    return f"arn:aws:{SERVICE}:{request.reconciler.settings.region}:{ACCOUNT}:{kind}/{name}"


def _id_of(target: ScalableTarget) -> str:
    """The end of its ARN: the model allows letters and digits there."""
    return hashlib.sha256(target_key(target.resource, target.dimension).encode()).hexdigest()[:36]


def _tagged(request: Request) -> str:
    found = request.text("ResourceARN").rpartition("/")[2]
    if found not in map(_id_of, request.state.scalable_targets.values()):
        raise Fault("ResourceNotFoundException", f"there is no target {request.text('ResourceARN')}", 404)
    return found


def _is_ours(request: Request) -> bool:
    return request.text("ServiceNamespace") == "elasticache"


def _target(request: Request) -> ScalableTarget:
    """The one that a request names. Raises a Fault if there is none."""
    key = target_key(request.text("ResourceId"), request.text("ScalableDimension"))
    if not _is_ours(request) or key not in request.state.scalable_targets:
        raise Fault(
            "ObjectNotFoundException", f"there is no scalable target {key}: see RegisterScalableTarget"
        )
    return request.state.scalable_targets[key]


def register(request: Request) -> Values:
    """Creates a target, or updates the given fields."""
    resource, dimension = request.text("ResourceId"), request.text("ScalableDimension")
    if not _is_ours(request) or dimension not in MOST:
        raise _invalid(f"ScalableDimension: choose {NODE_GROUPS} or {REPLICAS} of elasticache")
    group = request.state.groups.get(resource.removeprefix(RESOURCE))
    if not resource.startswith(RESOURCE) or group is None or not group.is_replication_group:
        raise _invalid(f"ResourceId is {resource!r}: write {RESOURCE}ID of an existing replication group")
    if dimension == NODE_GROUPS and not group.cluster_mode:
        raise _invalid(f"cluster mode of {group.id} is disabled, so it has one node group")
    known = request.state.scalable_targets.get(target_key(resource, dimension))
    if known is None and not {"MinCapacity", "MaxCapacity"} <= request.arguments.keys():
        raise _invalid("MinCapacity and MaxCapacity: a new target needs both")
    least = request.number("MinCapacity", known.least if known else 1)
    most = request.number("MaxCapacity", known.most if known else 1)
    if not 1 <= least <= most <= MOST[dimension]:
        raise _invalid(
            f"MinCapacity {least}, MaxCapacity {most}: choose 1 to {MOST[dimension]}, with MinCapacity"
            " <= MaxCapacity"
        )
    target = known or ScalableTarget(resource, dimension, least, most, request.now_s)
    target.least, target.most = least, most
    suspended = request.arguments.get("SuspendedState") or {}
    target.stays_large = suspended.get(_SUSPENDED[0], target.stays_large)
    target.stays_small = suspended.get(_SUSPENDED[1], target.stays_small)
    request.state.scalable_targets[target_key(resource, dimension)] = target
    if known is None:
        request.state.tags.pop(f"scalable-target:{_id_of(target)}", None)  # of an earlier one
    request.tag("scalable-target", _id_of(target))
    target.echoed |= {"RoleARN": request.text("RoleARN")} if request.text("RoleARN") else {}
    target.echoed[_SCHEDULED] = suspended.get(_SCHEDULED, target.echoed.get(_SCHEDULED, False))
    return {"ScalableTargetARN": _arn(request, "scalable-target", _id_of(target))}


def deregister(request: Request) -> Values:
    target = _target(request)
    del request.state.scalable_targets[target_key(target.resource, target.dimension)]
    return {}


def _chosen(request: Request) -> list[ScalableTarget]:
    resources = request.list("ResourceIds") or (
        [request.text("ResourceId")] if request.text("ResourceId") else []
    )
    return [
        each
        for each in request.state.scalable_targets.values()
        if _is_ours(request)
        and each.resource.startswith(RESOURCE)
        and (not resources or each.resource in resources)
        and request.text("ScalableDimension", each.dimension) == each.dimension
    ]


def _named(target: ScalableTarget) -> Values:
    return {
        "ServiceNamespace": "elasticache",
        "ResourceId": target.resource,
        "ScalableDimension": target.dimension,
    }


def describe_targets(request: Request) -> Values:
    found = [
        _named(each)
        | {
            "MinCapacity": each.least,
            "MaxCapacity": each.most,
            "RoleARN": each.echoed.get("RoleARN", f"arn:aws:iam::{ACCOUNT}:role/local"),
            "CreationTime": moment(each.created_s),
            "SuspendedState": dict(zip(_SUSPENDED, (each.stays_large, each.stays_small), strict=True))
            | {_SCHEDULED: each.echoed.get(_SCHEDULED, False)},
            "ScalableTargetARN": _arn(request, "scalable-target", _id_of(each)),
        }
        for each in _chosen(request)
    ]
    return {"ScalableTargets": found}


def put_policy(request: Request) -> Values:
    """Target tracking: a metric of a node group, or of a replica, is kept near a value."""
    target = _target(request)
    wanted = request.arguments.get("TargetTrackingScalingPolicyConfiguration")
    if wanted is None or request.text("PolicyType", "TargetTrackingScaling") != "TargetTrackingScaling":
        raise _invalid("PolicyType: choose TargetTrackingScaling, with its configuration")
    metric = (wanted.get("PredefinedMetricSpecification") or {}).get("PredefinedMetricType", "")
    if metric not in METRICS:
        raise _invalid(f"PredefinedMetricType: choose {', '.join(METRICS)}")
    if (METRICS[metric][1] == "replica") != (target.dimension == REPLICAS):
        raise _invalid(f"{metric} cannot be used to scale {target.dimension.rpartition(':')[2]}")
    if not 0 < wanted["TargetValue"] <= 100:
        raise _invalid(f"TargetValue is {wanted['TargetValue']}: it must be a percentage")
    name = request.text("PolicyName")
    others = [each for key, each in target.policies.items() if key != name]
    if any(each["PredefinedMetricSpecification"]["PredefinedMetricType"] == metric for each in others):
        raise _invalid(f"another policy of {target.resource} has {metric} already")
    target.policies[name] = wanted
    return {"PolicyARN": _policy_arn(request, target, name), "Alarms": []}


def _policy_arn(request: Request, target: ScalableTarget, name: str) -> str:
    return _arn(request, "scalingPolicy", f"{target.resource}/{target.dimension}:policyName/{name}")


def describe_policies(request: Request) -> Values:
    names = request.list("PolicyNames")
    found: list[Values] = [
        _named(target)
        | {
            "PolicyARN": _policy_arn(request, target, name),
            "PolicyName": name,
            "PolicyType": "TargetTrackingScaling",
            "TargetTrackingScalingPolicyConfiguration": wanted,
            "Alarms": [],
            "CreationTime": moment(target.created_s),
        }
        for target in _chosen(request)
        for name, wanted in target.policies.items()
        if not names or name in names
    ]
    return {"ScalingPolicies": found}


def delete_policy(request: Request) -> Values:
    if _target(request).policies.pop(request.text("PolicyName"), None) is None:
        raise Fault("ObjectNotFoundException", f"there is no policy {request.text('PolicyName')}")
    return {}


def describe_activities(request: Request) -> Values:
    """Newest first."""
    found = [
        {
            "ActivityId": each.id,
            "ServiceNamespace": "elasticache",
            "ResourceId": each.resource,
            "ScalableDimension": each.dimension,
            "Description": each.description,
            "Cause": each.cause,
            "StartTime": moment(each.start_s),
            "EndTime": moment(each.end_s),
            "StatusCode": "Successful" if each.end_s else "InProgress",
        }
        for each in reversed(request.state.scaling_activities)
        if _is_ours(request)
        and each.resource.startswith(RESOURCE)
        and request.text("ResourceId", each.resource) == each.resource
        and request.text("ScalableDimension", each.dimension) == each.dimension
    ]
    return {"ScalingActivities": found}


HANDLERS: Final[Handlers] = {
    **tag_handlers("scalable-target", _tagged, as_map=True),
    "RegisterScalableTarget": register,
    "DeregisterScalableTarget": deregister,
    "DescribeScalableTargets": describe_targets,
    "PutScalingPolicy": put_policy,
    "DescribeScalingPolicies": describe_policies,
    "DeleteScalingPolicy": delete_policy,
    "DescribeScalingActivities": describe_activities,
}
