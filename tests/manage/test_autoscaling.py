"""Application Auto Scaling: what holds a change back, and what ends with a group."""

import pytest

from manage.groups import wanted_of
from manage.scaling import NODE_GROUPS, Scaler
from tests.manage.groups import DELETE, SHARDED, Prod
from tests.manage.world import AUTO_SCALING

TARGET = {
    "ServiceNamespace": "elasticache",
    "ResourceId": "replication-group/prod",
    "ScalableDimension": NODE_GROUPS,
}


class Tracked(Prod):
    """Three node groups with a policy for their CPU."""

    def __init__(self, **policy):
        super().__init__(SHARDED)
        self.scaler = Scaler()
        self.target("RegisterScalableTarget", MinCapacity=1, MaxCapacity=9)
        metric = {"PredefinedMetricType": "ElastiCachePrimaryEngineCPUUtilization"}
        policy |= {"TargetValue": 60.0, "PredefinedMetricSpecification": metric}
        self.target("PutScalingPolicy", PolicyName="load", TargetTrackingScalingPolicyConfiguration=policy)

    def target(self, operation, **arguments):
        return self.call(operation, AUTO_SCALING, **TARGET, **arguments)

    def shards_after(self, minutes, cpu, data_percent=0):
        for _ in range(minutes):
            self.now_s = (self.now_s // 60 + 1) * 60
            (group,) = self.ask("DescribeReplicationGroups")["ReplicationGroups"]
            full = data_percent / self.group.shards
            sample = {"EngineCPUUtilization": cpu, "DatabaseCapacityUsagePercentage": full}
            self.samples.add(int(self.now_s // 60) - 1, dict.fromkeys(group["MemberClusters"], sample))
            self.scaler.decide(self.reconciler, self.now_s)
            self.settle()
        return self.group.shards


@pytest.mark.parametrize(("data_percent", "shards"), [(50, 1), (150, 2), (300, 3)])
def test_an_idle_group_keeps_the_node_groups_that_its_data_needs(data_percent, shards):
    assert Tracked().shards_after(40, 1, data_percent) == shards


def test_each_direction_has_its_own_cooldown_which_outlasts_the_manager():
    prod = Tracked(ScaleOutCooldown=60, ScaleInCooldown=3600)
    assert prod.shards_after(9, 61) == 5
    prod.scaler = Scaler()
    assert prod.shards_after(50, 1) == 5
    assert prod.shards_after(15, 1) == 1


def test_an_activity_ends_without_its_policy():
    prod = Tracked()
    prod.shards_after(4, 61)
    prod.target("DeleteScalingPolicy", PolicyName="load")
    prod.shards_after(1, 61)
    (activity,) = prod.target("DescribeScalingActivities")["ScalingActivities"]
    assert activity["StatusCode"] == "Successful"


def test_a_deleted_group_leaves_no_policy_for_the_next_of_its_name():
    prod = Tracked()
    prod.ask(DELETE)
    prod.settle()
    assert prod.target("DescribeScalingPolicies")["ScalingPolicies"] == []


def test_a_group_grows_only_to_the_node_quota():
    prod = Tracked()
    prod.target("RegisterScalableTarget", MinCapacity=300, MaxCapacity=300)
    assert prod.shards_after(4, 50) == 127


@pytest.mark.parametrize(("sizes", "limit_gb"), [({}, 50), ({"Minimum": 60}, 60), ({"Maximum": 20}, 20)])
def test_a_serverless_cache_at_its_largest_has_its_limit_and_no_more(sizes, limit_gb):
    driver, limits = Prod(SHARDED), {"DataStorage": {**sizes, "Unit": "GB"}}
    driver.call("CreateServerlessCache", ServerlessCacheName="full", Engine="valkey", CacheUsageLimits=limits)
    state = driver.reconciler.state
    shards = state.groups["full"].shards = state.scalable_targets[f"{NODE_GROUPS} serverless-cache/full"].most
    node_bytes = int(wanted_of(state, state.groups["full"]).parameters["maxmemory"])
    assert 0 <= (limit_gb << 30) - node_bytes * shards < shards
