"""Applies Application Auto Scaling policies, with the algorithm of `grapevine scale --auto`."""

from __future__ import annotations

import math
import uuid
from collections.abc import Mapping
from typing import Final

from deploy.operations.autoscaling import Autoscaler, Bounds, ScalingPolicy
from manage.group_reconciler import GroupReconciler
from manage.groups import CacheNode, members_of, plan_of
from manage.metrics_store import PERIOD_S
from manage.observed_group import ObservedGroup
from manage.settings import SCALED_NODES_MAX
from manage.state import Group, ManagerState, ScalableTarget, ScalingActivity

NODE_GROUPS: Final = "elasticache:replication-group:NodeGroups"
REPLICAS: Final = "elasticache:replication-group:Replicas"
RESOURCE: Final = "replication-group/"
SERVERLESS: Final = "serverless-cache/"  # they scale without being asked to
ACTIVITIES_MAX: Final = 500
COOLDOWN_S: Final = 600
GROW_AFTER_S: Final = 3 * PERIOD_S
SHRINK_AFTER_S: Final = 15 * PERIOD_S
FULL_PERCENT: Final = 90  # scaling in leaves the node groups at most this full
LOW_SHARE: Final = 0.6  # scale in below this share of the target value

_MEMORY: Final = "DatabaseCapacityUsagePercentage", "primary"  # with data tiering, RAM is always full
# What each predefined metric measures, and of whom.
METRICS: Final[Mapping[str, tuple[str, str]]] = {
    "ElastiCachePrimaryEngineCPUUtilization": ("EngineCPUUtilization", "primary"),
    "ElastiCacheReplicaEngineCPUUtilization": ("EngineCPUUtilization", "replica"),
    "ElastiCacheDatabaseMemoryUsagePercentage": _MEMORY,
    "ElastiCacheDatabaseMemoryUsageCountedForEvictPercentage": _MEMORY,
    "ElastiCacheDatabaseCapacityUsageCountedForEvictPercentage": _MEMORY,
}


def target_key(resource: str, dimension: str) -> str:
    """A target's key in the state."""
    return f"{dimension} {resource}"


def group_of(reconciler: GroupReconciler, resource: str) -> Group | None:
    """None: it was deleted."""
    return reconciler.state.groups.get(resource.partition("/")[2])


class Scaler:
    """Tracks how long each metric has been out of bounds. A restart of the manager resets this."""

    def __init__(self) -> None:
        self._autoscalers: dict[str, tuple[ScalingPolicy, Autoscaler]] = {}

    def decide(self, reconciler: GroupReconciler, now_s: float) -> None:
        """Evaluates each target's last minute, and starts scaling if needed."""
        state = reconciler.state
        for activity in state.scaling_activities:
            group = group_of(reconciler, activity.resource)
            if not activity.end_s and (group is None or group.target is None):
                activity.end_s = now_s
        known, self._autoscalers = self._autoscalers, {}
        for key, target in list(state.scalable_targets.items()):
            group, policy = group_of(reconciler, target.resource), policy_of(target)
            if group is None:
                del state.scalable_targets[key]
                continue
            if policy is None or group.target is not None:
                continue
            scaler = known[key][1] if key in known and known[key][0] == policy else Autoscaler(policy)
            self._autoscalers[key] = policy, scaler
            if group.status != "available" or group.id not in reconciler.observed:
                continue
            decision = scaler.tick(int(now_s * 1000), _readings(reconciler, target, group, now_s))
            present = _capacity(target, group)
            count = min(decision.shards, max(present, _quota(target, group)))
            if count < present and target.dimension == NODE_GROUPS:
                count = min(present, max(count, _shards_for_data(reconciler, group, now_s)))
            if count != present and _may_scale(state, target, now_s, out=count > present):
                del self._autoscalers[key]
                _begin(reconciler, target, group, count, decision.reason, now_s)


def _begin(
    reconciler: GroupReconciler, target: ScalableTarget, group: Group, count: int, reason: str, now_s: float
) -> None:
    is_shards = target.dimension == NODE_GROUPS
    group.target = (count, group.replicas) if is_shards else (group.shards, count)
    what = "node groups" if is_shards else "replicas"
    made = ScalingActivity(
        str(uuid.uuid4()), target.resource, target.dimension, f"Setting {what} to {count}.", reason, now_s
    )
    reconciler.state.scaling_activities.append(made)
    del reconciler.state.scaling_activities[:-ACTIVITIES_MAX]
    reconciler.note(group, now_s, f"Scaling to {count} {what}: {reason}")
    reconciler.settle(group)


def policy_of(target: ScalableTarget) -> ScalingPolicy | None:
    """The autoscaler's policy for a target; None if it has none."""
    bounds = {}
    for wanted in target.policies.values():
        value = wanted["TargetValue"]
        low = 0.0 if wanted.get("DisableScaleIn") else value * LOW_SHARE
        bounds[wanted["PredefinedMetricSpecification"]["PredefinedMetricType"]] = Bounds(low, value)
    if not bounds:
        return None
    return ScalingPolicy(
        bounds, target.least, target.most, GROW_AFTER_S * 1000, SHRINK_AFTER_S * 1000, cool_down_ms=0
    )


def _may_scale(state: ManagerState, target: ScalableTarget, now_s: float, *, out: bool) -> bool:
    """Whether this direction is neither suspended nor in the cooldown of an earlier change."""
    field = "ScaleOutCooldown" if out else "ScaleInCooldown"
    cooldown_s = max(wanted.get(field, COOLDOWN_S) for wanted in target.policies.values())
    return not (target.stays_small if out else target.stays_large) and all(
        now_s - each.end_s >= cooldown_s
        for each in state.scaling_activities
        if (each.resource, each.dimension) == (target.resource, target.dimension)
    )


def _shards_for_data(reconciler: GroupReconciler, group: Group, now_s: float) -> int:
    """The fewest node groups that hold the data. Fewer would evict keys, or refuse their new slots."""
    members = members_of(group, plan_of(group, reconciler.settings))
    percent = _mean(reconciler, reconciler.observed[group.id], members, _MEMORY, now_s)
    return math.ceil(group.shards * (percent or 0) / FULL_PERCENT)


def _capacity(target: ScalableTarget, group: Group) -> int:
    return group.shards if target.dimension == NODE_GROUPS else group.replicas


def _quota(target: ScalableTarget, group: Group) -> int:
    if target.dimension == NODE_GROUPS:
        return SCALED_NODES_MAX // (1 + group.replicas)
    return SCALED_NODES_MAX // group.shards - 1


def _readings(
    reconciler: GroupReconciler, target: ScalableTarget, group: Group, now_s: float
) -> list[Mapping[str, float] | None]:
    """Of each node group, or of the first, second, ... replicas of all of them."""
    observed = reconciler.observed[group.id]
    members = members_of(group, plan_of(group, reconciler.settings))
    places: list[list[CacheNode]] = [[] for _ in range(_capacity(target, group))]
    for shard in range(group.shards):
        replicas = iter(range(len(places)))
        for member in (each for each in members if each.shard == shard):
            if target.dimension == NODE_GROUPS:
                places[shard].append(member)
            elif _role(observed, member) == "replica" and (number := next(replicas, None)) is not None:
                places[number].append(member)
    names = [
        wanted["PredefinedMetricSpecification"]["PredefinedMetricType"] for wanted in target.policies.values()
    ]
    found: list[Mapping[str, float] | None] = []
    for place in places:
        reading = {name: _mean(reconciler, observed, place, METRICS[name], now_s) for name in names}
        measured = {name: value for name, value in reading.items() if value is not None}
        found.append(measured if len(measured) == len(names) else None)
    return found


def _role(observed: ObservedGroup, member: CacheNode) -> str:
    node = observed.nodes.get(member.address.host)
    return node.role if node is not None else ""


def _mean(
    reconciler: GroupReconciler,
    observed: ObservedGroup,
    members: list[CacheNode],
    metric: tuple[str, str],
    now_s: float,
) -> float | None:
    """The mean of the last full minute; None if a node has no sample."""
    metric_name, role = metric
    end_s = now_s // PERIOD_S * PERIOD_S
    asked = [each for each in members if _role(observed, each) == role]
    values = [
        value
        for each in asked
        for _, value in reconciler.samples.read(each.measured_as, metric_name, end_s - PERIOD_S, end_s)
    ]
    return sum(values) / len(values) if asked and len(values) == len(asked) else None
