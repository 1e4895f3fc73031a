"""manage/group_reconciler.py: whatever happens between two steps, what was asked for comes about, and nothing
is left over."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from manage.groups import plan_of, wanted_of
from manage.scaling import Scaler
from manage.settings import Kubernetes, ManagerSettings
from manage.steps import ApplyConfig
from node.config.persistence_parameters import DEFAULT_SAVE_RULES
from node.version import GRAPEVINE_VERSION
from tests.manage.world import AUTO_SCALING, Driver, World

SETTINGS = ManagerSettings(Path("/somewhere"), "secret")
TYPE = "cache.t4g.micro"


def create(driver: Driver, group_id: str = "prod", **more: object) -> None:
    driver.call(
        "CreateReplicationGroup",
        ReplicationGroupId=group_id,
        ReplicationGroupDescription="of a test",
        CacheNodeType=TYPE,
        **{"NumCacheClusters": 3, **more},
    )


def status(driver: Driver, group_id: str = "prod") -> str:
    (group,) = driver.call("DescribeReplicationGroups", ReplicationGroupId=group_id)["ReplicationGroups"]
    return str(group["Status"])


def life(driver: Driver) -> None:
    """Everything that can be asked of a group, one after another."""
    create(driver)
    assert status(driver) == "creating"
    driver.settle()
    assert status(driver) == "available"
    driver.call(
        "CreateCacheParameterGroup",
        CacheParameterGroupName="own",
        CacheParameterGroupFamily="redis7",
        Description="",
    )
    driver.call("ModifyReplicationGroup", ReplicationGroupId="prod", CacheParameterGroupName="own")
    driver.call(
        "ModifyCacheParameterGroup",
        CacheParameterGroupName="own",
        ParameterNameValues=[{"ParameterName": "timeout", "ParameterValue": "300"}],
    )
    assert status(driver) == "modifying"
    driver.settle()
    assert status(driver) == "available"
    driver.call("CreateSnapshot", ReplicationGroupId="prod", SnapshotName="monday")
    assert status(driver) == "snapshotting"
    driver.settle()
    assert status(driver) == "available"
    driver.call("TestFailover", ReplicationGroupId="prod", NodeGroupId="0001")
    assert status(driver) == "modifying"
    driver.settle()
    assert status(driver) == "available"
    driver.call("DecreaseReplicaCount", ReplicationGroupId="prod", NewReplicaCount=1, ApplyImmediately=True)
    assert status(driver) == "modifying"
    driver.settle()
    assert status(driver) == "available"
    create(driver, "other", NumCacheClusters=1)
    driver.call("DeleteReplicationGroup", ReplicationGroupId="prod", FinalSnapshotIdentifier="last")
    assert status(driver) == "deleting"
    driver.settle()


def changes(driver: Driver) -> None:
    """What began with one thing and shall be another."""
    create(driver, NumCacheClusters=2)
    mem = {"CacheClusterId": "mem"}
    driver.call("CreateCacheCluster", **mem, CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=3)
    driver.settle()
    driver.call("ModifyCacheCluster", **mem, NumCacheNodes=2, CacheNodeIdsToRemove=["0002"])
    for mode in ("preferred", "required"):
        driver.call("ModifyReplicationGroup", ReplicationGroupId="prod", TransitEncryptionMode=mode)
        driver.settle()
    driver.reconciler.state.groups["prod"].launcher_version = "0.1.0"
    driver.call("RebootCacheCluster", CacheClusterId="prod-002", CacheNodeIdsToReboot=["0001"])
    driver.settle()


def boundaries(of: Callable[[Driver], None]) -> int:
    driver = Driver(World(), SETTINGS)
    of(driver)
    return driver.boundaries


@pytest.mark.extended
@pytest.mark.parametrize("half", [False, True], ids=["between steps", "within a step"])
def test_a_restarted_manager_finishes_after_a_crash_at_any_step(*, half: bool) -> None:
    count = boundaries(life)
    assert count > 40
    for dies_at in range(1, count + 1):
        world = World()
        driver = Driver(world, SETTINGS, dies_at=dies_at, half=half)
        life(driver)
        assert driver.boundaries >= dies_at
        assert list(world.clusters) == ["other"], dies_at
        assert set(world.snapshots) == {"monday", "last"}, dies_at
        assert [each.status for each in driver.reconciler.state.snapshots.values()] == ["available"] * 2
        assert list(driver.reconciler.state.groups) == ["other"]


@pytest.mark.extended
@pytest.mark.parametrize("half", [False, True], ids=["between steps", "within a step"])
def test_a_restarted_manager_finishes_pending_changes(*, half: bool) -> None:
    for dies_at in range(1, boundaries(changes) + 1):
        world = World()
        driver = Driver(world, SETTINGS, dies_at=dies_at, half=half)
        changes(driver)
        assert [each.status for each in driver.reconciler.state.groups.values()] == ["available"] * 2
        assert world.clusters["prod"].mode == "required"
        assert list(world.clusters["mem"].pids) == ["127.64.2.2", "127.64.2.4"]


def test_processes_get_the_requested_configuration() -> None:
    world = World()
    driver = Driver(world, SETTINGS)
    create(driver, AuthToken="ExampleToken1234!", TransitEncryptionEnabled=True)
    driver.settle()
    group = driver.reconciler.state.groups["prod"]
    config = world.clusters["prod"].config
    assert config == wanted_of(driver.reconciler.state, group)
    assert config.parameters["maxmemory"] == str(512 << 20)
    assert "nopass" not in config.users["default"]
    driver.call("ModifyReplicationGroup", ReplicationGroupId="prod", CacheNodeType="cache.t4g.small")
    driver.settle()
    assert world.clusters["prod"].config.parameters["maxmemory"] == str(int(1.37 * (1 << 30)))


def test_a_group_is_not_available_while_a_node_is_missing() -> None:
    world = World()
    driver = Driver(world, SETTINGS)
    create(driver)
    driver.settle()
    cluster = world.clusters["prod"]
    host, pid = cluster.pids.popitem()
    driver.settle()
    assert status(driver) == "modifying"
    cluster.pids[host] = pid + 100
    driver.settle()
    assert status(driver) == "available"


def test_a_cluster_that_stopped_is_started_again() -> None:
    world = World()
    driver = Driver(world, SETTINGS)
    create(driver)
    driver.settle()
    world.clusters["prod"].launched = False
    world.clusters["prod"].pids.clear()
    driver.settle()
    assert status(driver) == "available"
    assert world.clusters["prod"].launched


def test_parameters_that_are_read_at_the_start_wait_for_a_reboot() -> None:
    driver = Driver(World(), SETTINGS)
    driver.call(
        "CreateCacheParameterGroup",
        CacheParameterGroupName="own",
        CacheParameterGroupFamily="redis7",
        Description="",
    )
    create(driver, CacheParameterGroupName="own")
    driver.settle()
    driver.call(
        "ModifyCacheParameterGroup",
        CacheParameterGroupName="own",
        ParameterNameValues=[{"ParameterName": "databases", "ParameterValue": "4"}],
    )
    driver.settle()

    def apply_status(cluster_id: str) -> str:
        (cluster,) = driver.call("DescribeCacheClusters", CacheClusterId=cluster_id)["CacheClusters"]
        return str(cluster["CacheParameterGroup"]["ParameterApplyStatus"])

    assert apply_status("prod-001") == "pending-reboot"
    driver.call("RebootCacheCluster", CacheClusterId="prod-001", CacheNodeIdsToReboot=["0001"])
    driver.settle()
    assert apply_status("prod-001") == "in-sync"
    assert apply_status("prod-002") == "pending-reboot"


def test_groups_have_addresses_of_their_own() -> None:
    driver = Driver(World(), SETTINGS)
    for number in range(4):
        create(driver, f"g{number}")
    driver.settle()
    groups = driver.reconciler.state.groups.values()
    plans = [plan_of(group, SETTINGS) for group in groups]
    hosts = [plan.address_of(each.port).host for plan in plans for each in plan.processes()]
    assert len(set(hosts)) == len(hosts) == 4 * 4
    driver.call("DeleteReplicationGroup", ReplicationGroupId="g1")
    driver.settle()
    create(driver, "g4")
    assert driver.reconciler.state.groups["g4"].place == 1


def test_names_stay_when_a_group_is_scaled() -> None:
    driver = Driver(World(), SETTINGS)
    parameters = "default.redis7.cluster.on"
    create(
        driver,
        NumCacheClusters=0,
        NumNodeGroups=2,
        ReplicasPerNodeGroup=1,
        CacheParameterGroupName=parameters,
    )
    driver.settle()

    def members() -> list[str]:
        (group,) = driver.call("DescribeReplicationGroups")["ReplicationGroups"]
        assert group["Status"] == "available"
        return list(group["MemberClusters"])

    before = members()
    for count in (3, 1):
        operation = "ModifyReplicationGroupShardConfiguration"
        driver.call(operation, ReplicationGroupId="prod", NodeGroupCount=count, ApplyImmediately=True)
        driver.settle()
        assert len(members()) == 2 * count
        assert set(before[: 2 * count]) <= set(members())


def test_a_state_file_of_version_0_2_still_works() -> None:
    kept = Path(__file__).with_name("released.json").read_bytes()
    driver = Driver(World(), SETTINGS, disk=kept)
    driver.settle()
    assert status(driver) == "available"
    (prod,) = driver.call("DescribeReplicationGroups")["ReplicationGroups"]
    assert (prod["TransitEncryptionMode"], prod["AtRestEncryptionEnabled"]) == ("required", False)
    (snapshot,) = driver.call("DescribeSnapshots")["Snapshots"]
    assert (snapshot["SnapshotName"], snapshot["SnapshotStatus"]) == ("monday", "available")
    assert len(driver.call("DescribeCacheClusters")["CacheClusters"]) == 3
    assert driver.call("DescribeUsers", UserId="app")["Users"][0]["Authentication"]["Type"] == "password"


# --- maintenance -------------------------------------------------------------------------------------

SUNDAY_S = 1_735_449_000.0  # 05:10 UTC


def own_parameters(driver: Driver, name: str, value: str) -> None:
    driver.call(
        "ModifyCacheParameterGroup",
        CacheParameterGroupName="own",
        ParameterNameValues=[{"ParameterName": name, "ParameterValue": value}],
    )


def with_own_parameters(**more: object) -> Driver:
    driver = Driver(World(), SETTINGS)
    driver.call(
        "CreateCacheParameterGroup",
        CacheParameterGroupName="own",
        CacheParameterGroupFamily="redis7",
        Description="",
    )
    create(driver, CacheParameterGroupName="own", **more)
    driver.settle()
    return driver


def test_nodes_with_older_parameters_start_again_in_the_window_primaries_last() -> None:
    driver = with_own_parameters()
    own_parameters(driver, "databases", "4")
    driver.settle()
    cluster = driver.world.clusters["prod"]
    primary = cluster.primaries[0]
    assert cluster.restarted == []
    driver.now_s = SUNDAY_S
    driver.settle()
    assert status(driver) == "available"
    assert driver.reconciler.state.groups["prod"].outdated == []
    assert sorted(cluster.restarted) == sorted(cluster.pids)
    assert cluster.restarted[-1] == primary


def test_a_new_version_comes_in_the_window_or_when_it_is_asked_for() -> None:
    driver = with_own_parameters()
    cluster = driver.world.clusters["prod"]
    cluster.versions = dict.fromkeys(cluster.pids, "0.1.0")
    driver.settle()

    def update() -> tuple[str, str]:
        (action,) = driver.call("DescribeUpdateActions", ReplicationGroupIds=["prod"])["UpdateActions"]
        return action["UpdateActionStatus"], action["NodesUpdated"]

    assert update() == ("not-applied", "0/3")
    assert cluster.restarted == []
    (known,) = driver.call("DescribeServiceUpdates")["ServiceUpdates"]
    driver.call(
        "BatchApplyUpdateAction", ServiceUpdateName=known["ServiceUpdateName"], ReplicationGroupIds=["prod"]
    )
    driver.settle()
    assert update() == ("complete", "3/3")
    assert len(cluster.restarted) == 3
    cluster.versions = dict.fromkeys(cluster.pids, "0.1.0")
    driver.reconciler.renewed.clear()
    driver.now_s = SUNDAY_S
    driver.step()  # which sees them
    driver.settle()
    assert len(cluster.restarted) == 6


def test_maintenance_never_restarts_the_only_copy_of_data() -> None:
    driver = with_own_parameters(NumCacheClusters=1)
    own_parameters(driver, "databases", "4")
    driver.now_s = SUNDAY_S
    driver.settle()
    assert driver.world.clusters["prod"].restarted == []
    own_parameters(driver, "appendonly", "yes")
    driver.settle()
    assert len(driver.world.clusters["prod"].restarted) == 1


def test_a_launcher_of_another_version_is_replaced_before_it_starts_anything() -> None:
    driver = Driver(World(), SETTINGS)
    create(driver)
    driver.settle()
    group = driver.reconciler.state.groups["prod"]
    group.launcher_version = "0.1.0"
    driver.call("RebootCacheCluster", CacheClusterId="prod-002", CacheNodeIdsToReboot=["0001"])
    driver.settle()
    assert len(driver.world.clusters["prod"].restarted) == 1
    assert driver.reconciler.state.groups["prod"].launcher_version == GRAPEVINE_VERSION


def test_topics_get_group_events_in_aws_format() -> None:
    driver = Driver(World(), SETTINGS)
    create(driver, NotificationTopicArn="arn:aws:sns:local:000000000000:caches")
    driver.settle()
    driver.call("CreateSnapshot", ReplicationGroupId="prod", SnapshotName="monday")
    driver.settle()
    driver.call("TestFailover", ReplicationGroupId="prod", NodeGroupId="0001")
    driver.settle()
    driver.call("DecreaseReplicaCount", ReplicationGroupId="prod", NewReplicaCount=1, ApplyImmediately=True)
    driver.settle()
    driver.call("DeleteReplicationGroup", ReplicationGroupId="prod")
    driver.settle()
    messages = driver.reconciler.state.messages
    assert {each.topic for each in messages} == {"caches"}
    found = [next(iter(json.loads(each.text).items())) for each in messages]
    assert found == [
        *(("ElastiCache:CacheClusterProvisioningComplete", f"prod-00{number}") for number in (1, 2, 3)),
        ("ElastiCache:CreateReplicationGroupComplete", "prod"),
        ("ElastiCache:SnapshotComplete", "prod"),
        ("ElastiCache:FailoverComplete", "prod"),
        ("ElastiCache:CacheNodeReplaceComplete", "prod-001"),
        ("ElastiCache:ReplicationGroupDecreaseReplicaCountFinished", "prod"),
        ("ElastiCache:DeleteCacheClusterComplete", "prod"),
    ]


def test_two_primaries_at_once_cause_no_failover_event() -> None:
    driver = Driver(World(), SETTINGS)
    create(driver)
    driver.settle()
    group = driver.reconciler.state.groups["prod"]
    observed = driver.reconciler.observed["prod"]
    both = {host: replace(node, role="primary") for host, node in observed.nodes.items()}
    driver.reconciler.on_observed(group, observed=replace(observed, nodes=both), now_s=driver.now_s)
    driver.settle()
    assert not any("Failover" in each.message for each in driver.reconciler.state.events)


# --- scaling between bounds --------------------------------------------------------------------------


def test_node_groups_follow_their_load_between_bounds() -> None:
    driver = Driver(World(), SETTINGS)
    create(
        driver, NumCacheClusters=0, NumNodeGroups=2, ReplicasPerNodeGroup=1,
        CacheParameterGroupName="default.redis7.cluster.on",
    )  # fmt: skip
    driver.settle()
    named = {
        "ServiceNamespace": "elasticache",
        "ResourceId": "replication-group/prod",
        "ScalableDimension": "elasticache:replication-group:NodeGroups",
    }
    driver.call("RegisterScalableTarget", AUTO_SCALING, **named, MinCapacity=1, MaxCapacity=4)
    metric = {"PredefinedMetricType": "ElastiCachePrimaryEngineCPUUtilization"}
    tracking = {"TargetValue": 60.0, "PredefinedMetricSpecification": metric, "ScaleInCooldown": 60}
    driver.call(
        "PutScalingPolicy", AUTO_SCALING, **named, PolicyName="load", PolicyType="TargetTrackingScaling",
        TargetTrackingScalingPolicyConfiguration=tracking | {"ScaleOutCooldown": 60},
    )  # fmt: skip
    scaler = Scaler()

    def minutes(count: int, load: float) -> int:
        """How many node groups there are after so many minutes with this load."""
        for _ in range(count):
            driver.now_s = (driver.now_s // 60 + 1) * 60
            (group,) = driver.call("DescribeReplicationGroups")["ReplicationGroups"]
            measured = {name: {"EngineCPUUtilization": load} for name in group["MemberClusters"]}
            driver.samples.add(int(driver.now_s // 60) - 1, measured)
            scaler.decide(driver.reconciler, driver.now_s)
            driver.settle()
        (group,) = driver.call("DescribeReplicationGroups")["ReplicationGroups"]
        return len(group["NodeGroups"])

    assert minutes(10, 50.0) == 2
    assert minutes(10, 90.0) == 4  # three would do for a while; more than four are not allowed
    assert minutes(30, 5.0) == 1
    (newest, *_) = driver.call("DescribeScalingActivities", AUTO_SCALING, ServiceNamespace="elasticache")[
        "ScalingActivities"
    ]
    assert newest["StatusCode"] == "Successful"
    driver.call("DeregisterScalableTarget", AUTO_SCALING, **named)
    assert minutes(10, 90.0) == 1


def test_a_group_with_an_unfit_replica_is_available_and_keeps_its_primary() -> None:
    driver = Driver(World(), SETTINGS)
    create(driver)
    driver.settle()
    cluster = driver.world.clusters["prod"]
    cluster.unfit, before = ("a replica cannot write its files",), dict(cluster.primaries)
    for _ in range(12):
        driver.step()
    assert status(driver) == "available"
    assert any(cluster.unfit[0] in each["Message"] for each in driver.call("DescribeEvents")["Events"])
    driver.call(
        "ModifyReplicationGroup",
        ReplicationGroupId="prod",
        PrimaryClusterId="prod-002",
        ApplyImmediately=True,
    )
    driver.settle()
    assert cluster.primaries == before
    cluster.unfit = ()
    driver.settle()
    assert cluster.primaries != before


def test_maintenance_waits_until_every_replica_could_take_over() -> None:
    driver = with_own_parameters()
    cluster = driver.world.clusters["prod"]
    cluster.unfit = ("a replica cannot write its files",)
    own_parameters(driver, "databases", "4")
    driver.settle()
    driver.now_s = SUNDAY_S
    driver.settle()
    assert (status(driver), cluster.restarted) == ("available", [])


@pytest.mark.parametrize("has_pods", [False, True])
def test_an_older_group_begins_to_save_but_a_pod_only_once_it_has_seen_its_volume(has_pods: bool) -> None:
    kubernetes = Kubernetes("caches", "grapevine:test", "fast") if has_pods else None
    driver = Driver(World(), replace(SETTINGS, kubernetes=kubernetes))
    create(driver)
    driver.settle()
    group = driver.reconciler.state.groups["prod"]
    assert group.told is not None
    assert "save" not in group.told.parameters

    group.told = replace(group.told, parameters=group.told.parameters | {"save": ""})
    step = driver.reconciler.next_step(group)
    assert isinstance(step, ApplyConfig)
    assert step.parameters == ({} if has_pods else {"save": DEFAULT_SAVE_RULES})

    driver.settle()
    assert (status(driver), bool(group.outdated)) == ("available", has_pods)
