"""manage/operations: what is refused, with which error, and what a describe tells."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from manage.operations import OPERATIONS
from manage.settings import ManagerSettings
from manage.wire.faults import Fault
from tests.manage.world import CLOUDWATCH, ELASTICACHE, Driver, World

SETTINGS = ManagerSettings(Path("/somewhere"), "secret")
GOOD: dict[str, Any] = {
    "ReplicationGroupId": "prod",
    "ReplicationGroupDescription": "of a test",
    "CacheNodeType": "cache.t4g.micro",
}


@pytest.fixture
def driver() -> Driver:
    return Driver(World(), SETTINGS)


@pytest.fixture
def prod(driver: Driver) -> Driver:
    """With a group that is available."""
    driver.call("CreateReplicationGroup", **GOOD, NumCacheClusters=2)
    driver.settle()
    return driver


@pytest.mark.parametrize(
    ("change", "name", "text"),
    [
        ({"ReplicationGroupId": "-x"}, "InvalidParameterValueException", "a letter first"),
        ({"ReplicationGroupId": "a" * 41}, "InvalidParameterValueException", "1 to 40"),
        (
            {"CacheNodeType": "cache.r6g.tiny"},
            "InvalidParameterValueException",
            "choose from cache.r6g.large",
        ),
        ({"Engine": "mysql"}, "InvalidParameterValueException", "choose from redis"),
        ({"EngineVersion": "9.9"}, "InvalidParameterValueException", "choose from 6.2"),
        ({"CacheParameterGroupName": "none"}, "CacheParameterGroupNotFoundFault", "not found"),
        (
            {"NumNodeGroups": 2, "CacheParameterGroupName": "default.redis7"},
            "InvalidParameterCombinationException",
            "cluster.on",
        ),
        ({"AutomaticFailoverEnabled": True}, "InvalidParameterCombinationException", "needs a replica"),
        (
            {"AuthToken": "short", "TransitEncryptionEnabled": True},
            "InvalidParameterValueException",
            "16 to 128",
        ),
        (
            {"AuthToken": "ExampleToken1234!"},
            "InvalidParameterCombinationException",
            "TransitEncryptionEnabled",
        ),
        ({"NumCacheClusters": 7}, "InvalidParameterValueException", "0 to 5"),
        ({"NumNodeGroups": 501}, "InvalidParameterValueException", "1 to 500"),
        ({"Port": 80}, "InvalidParameterValueException", "choose 1024"),
        ({"SnapshotWindow": "5-6"}, "InvalidParameterValueException", "05:00-09:00"),
        ({"PreferredMaintenanceWindow": "sunday"}, "InvalidParameterValueException", "sun:05:00"),
        ({"SnapshotName": "none"}, "SnapshotNotFoundFault", "not found"),
        ({"SnapshotArns": ["arn:aws:s3:::../../etc/passwd"]}, "InvalidParameterValueException", "not exist"),
        ({"UserGroupIds": ["none"]}, "UserGroupNotFoundFault", "not found"),
        ({"Tags": [{"Key": "a"}, {"Key": "a"}]}, "InvalidParameterValueException", "duplicated"),
    ],
)
def test_an_invalid_request_is_refused_and_changes_nothing(
    driver: Driver, change: dict[str, Any], name: str, text: str
) -> None:
    before = driver.disk
    with pytest.raises(Fault) as refusal:
        driver.call("CreateReplicationGroup", **(GOOD | change))
    assert refusal.value.name == name
    assert text in refusal.value.message
    assert driver.disk == before


def test_duplicate_names_and_changes_to_busy_groups_are_refused(driver: Driver) -> None:
    driver.call("CreateReplicationGroup", **GOOD)
    for operation, arguments, name in (
        (
            "CreateReplicationGroup",
            GOOD | {"ReplicationGroupId": "PROD"},
            "ReplicationGroupAlreadyExistsFault",
        ),
        ("ModifyReplicationGroup", {"ReplicationGroupId": "prod"}, "InvalidReplicationGroupStateFault"),
        ("DeleteReplicationGroup", {"ReplicationGroupId": "prod"}, "InvalidReplicationGroupStateFault"),
        ("DescribeReplicationGroups", {"ReplicationGroupId": "none"}, "ReplicationGroupNotFoundFault"),
        (
            "TestFailover",
            {"ReplicationGroupId": "none", "NodeGroupId": "0001"},
            "ReplicationGroupNotFoundFault",
        ),
    ):
        with pytest.raises(Fault) as refusal:
            driver.call(operation, **arguments)
        assert refusal.value.name == name


def test_a_group_is_refused_without_free_memory(driver: Driver) -> None:
    driver.world.memory = 100 << 20
    with pytest.raises(Fault, match="delete a group") as refusal:
        driver.call("CreateReplicationGroup", **GOOD, NumCacheClusters=2)
    assert refusal.value.name == "InsufficientCacheClusterCapacityFault"


def test_overcommitted_memory_causes_a_warning_or_a_refusal() -> None:
    big = GOOD | {"CacheNodeType": "cache.r6g.16xlarge"}
    driver = Driver(World(), SETTINGS)
    driver.call("CreateReplicationGroup", **big)
    events = driver.call("DescribeEvents")["Events"]
    assert any("this machine has 64.0" in each["Message"] for each in events)
    strict = Driver(World(), ManagerSettings(Path("/somewhere"), "secret", strict_capacity=True))
    with pytest.raises(Fault, match="smaller CacheNodeType"):
        strict.call("CreateReplicationGroup", **big)


def test_a_group_of_one_shard_has_a_primary_and_a_reader_endpoint(prod: Driver) -> None:
    (group,) = prod.call("DescribeReplicationGroups")["ReplicationGroups"]
    assert group["MemberClusters"] == ["prod-001", "prod-002"]
    assert not group["ClusterEnabled"]
    (node_group,) = group["NodeGroups"]
    assert node_group["PrimaryEndpoint"] == {"Address": "127.64.0.1", "Port": 6379}
    assert node_group["ReaderEndpoint"] == {"Address": "127.64.0.1", "Port": 6380}
    assert [each["CurrentRole"] for each in node_group["NodeGroupMembers"]] == ["primary", "replica"]


def test_a_sharded_group_has_a_configuration_endpoint(driver: Driver) -> None:
    driver.call(
        "CreateReplicationGroup", **GOOD, NumNodeGroups=3, ReplicasPerNodeGroup=1,
        CacheParameterGroupName="default.redis7.cluster.on",
    )  # fmt: skip
    driver.settle()
    (group,) = driver.call("DescribeReplicationGroups")["ReplicationGroups"]
    assert group["ConfigurationEndpoint"] == {"Address": "127.64.0.1", "Port": 6379}
    assert [each["NodeGroupId"] for each in group["NodeGroups"]] == ["0001", "0002", "0003"]
    assert group["MemberClusters"][:3] == ["prod-0001-001", "prod-0001-002", "prod-0002-001"]


def test_parameters_have_allowed_values(driver: Driver) -> None:
    driver.call(
        "CreateCacheParameterGroup",
        CacheParameterGroupName="own",
        CacheParameterGroupFamily="redis7",
        Description="d",
    )
    for name, value, text in (
        ("timeout", "soon", "integer"),
        ("port", "1", "the manager sets it"),
        ("no-such", "1", "there is no such parameter"),
        ("maxmemory-policy", "none", "must be one of"),
    ):
        with pytest.raises(Fault, match=text):
            driver.call(
                "ModifyCacheParameterGroup", CacheParameterGroupName="own",
                ParameterNameValues=[{"ParameterName": name, "ParameterValue": value}],
            )  # fmt: skip
    with pytest.raises(Fault, match="cannot be changed"):
        driver.call(
            "ModifyCacheParameterGroup", CacheParameterGroupName="default.redis7", ParameterNameValues=[]
        )
    driver.call(
        "ModifyCacheParameterGroup", CacheParameterGroupName="own",
        ParameterNameValues=[{"ParameterName": "maxmemory-policy", "ParameterValue": "allkeys-lru"}],
    )  # fmt: skip
    own = driver.call("DescribeCacheParameters", CacheParameterGroupName="own", Source="user")["Parameters"]
    assert [(each["ParameterName"], each["ParameterValue"]) for each in own] == [
        ("maxmemory-policy", "allkeys-lru")
    ]


def test_users_and_user_groups_follow_the_rules_of_aws(prod: Driver) -> None:
    prod.call(
        "CreateUser",
        UserId="app",
        UserName="app",
        Engine="redis",
        AccessString="on ~app:* +@read",
        Passwords=["x" * 16],
    )
    with pytest.raises(Fault) as refusal:
        prod.call("CreateUserGroup", UserGroupId="team", Engine="redis", UserIds=["app"])
    assert refusal.value.name == "DefaultUserRequired"
    with pytest.raises(Fault, match="Unknown command"):
        prod.call("ModifyUser", UserId="app", AccessString="on +nothing")
    prod.call("CreateUserGroup", UserGroupId="team", Engine="redis", UserIds=["app", "default"])
    prod.call("ModifyReplicationGroup", ReplicationGroupId="prod", UserGroupIdsToAdd=["team"])
    prod.settle()
    rules = prod.world.clusters["prod"].config.users
    assert "~app:*" in rules["app"]
    assert set(rules) == {"app", "default"}
    with pytest.raises(Fault) as refusal:
        prod.call("DeleteUserGroup", UserGroupId="team")
    assert refusal.value.name == "InvalidUserGroupStateFault"


def test_only_existing_resources_have_tags(prod: Driver) -> None:
    arn = "arn:aws:elasticache:eu-west-1:123456789012:replicationgroup:prod"
    prod.call(
        "AddTagsToResource", ResourceName=arn, Tags=[{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]
    )
    assert prod.call("RemoveTagsFromResource", ResourceName=arn, TagKeys=["b"])["TagList"] == [
        {"Key": "a", "Value": "1"}
    ]
    for resource, name in ((arn + "x", "ReplicationGroupNotFoundFault"), ("prod", "InvalidARNFault")):
        with pytest.raises(Fault) as refusal:
            prod.call("ListTagsForResource", ResourceName=resource)
        assert refusal.value.name == name


def test_snapshots_are_copied_and_restored(prod: Driver) -> None:
    prod.call("CreateSnapshot", ReplicationGroupId="prod", SnapshotName="monday")
    with pytest.raises(Fault) as refusal:
        prod.call("DeleteSnapshot", SnapshotName="monday")
    assert refusal.value.name == "InvalidSnapshotStateFault"
    prod.settle()
    prod.call("CreateReplicationGroup", **(GOOD | {"ReplicationGroupId": "again"}), SnapshotName="monday")
    folder = prod.reconciler.state.snapshots["monday"].folder
    assert prod.reconciler.state.groups["again"].restore == [f"/somewhere/snapshots/{folder}"]
    (snapshot,) = prod.call("DescribeSnapshots", ReplicationGroupId="prod")["Snapshots"]
    assert snapshot["NodeSnapshots"][0]["CacheSize"] == "1 MB"


def test_operations_are_those_of_the_model() -> None:
    """A newer model may have more, and an older one lack the newest."""
    offered = {name for service, name in OPERATIONS if service == "elasticache"}
    assert offered - ELASTICACHE.operations <= {"PrepareMigration", "StopMigration"}
    assert len(ELASTICACHE.operations - offered) <= len(ELASTICACHE.operations) // 10


def test_an_alarm_publishes_to_its_topic(prod: Driver) -> None:
    from manage.metrics_collector import ring
    from manage.operations.request import Request

    arn = "arn:aws:sns:local:000000000000:alerts"
    prod.call(
        "PutMetricAlarm", CLOUDWATCH, AlarmName="high-cpu", MetricName="CPUUtilization",
        Namespace="AWS/ElastiCache",
        Statistic="Average", Period=300, Threshold=80.0, ComparisonOperator="GreaterThanThreshold",
        Dimensions=[{"Name": "CacheClusterId", "Value": "prod-001"}], AlarmActions=[arn],
    )  # fmt: skip
    minute = int(prod.now_s // 60)
    ring(Request(prod.reconciler, {}, prod.now_s))
    assert prod.reconciler.state.alarms["high-cpu"].state == "INSUFFICIENT_DATA"
    prod.samples.add(minute - 2, {"prod-001": {"CPUUtilization": 99.0}})
    ring(Request(prod.reconciler, {}, prod.now_s))
    assert prod.reconciler.state.alarms["high-cpu"].state == "ALARM"
    (message,) = prod.reconciler.state.messages
    assert (message.topic, message.subject) == ("alerts", 'ALARM: "high-cpu" in local')


def test_a_cluster_of_memcached_has_several_nodes(driver: Driver) -> None:
    wanted = {"CacheClusterId": "mem", "CacheNodeType": "cache.t4g.micro", "Engine": "memcached"}
    driver.call("CreateCacheCluster", **wanted, NumCacheNodes=3)
    driver.settle()
    (cluster,) = driver.call("DescribeCacheClusters", ShowCacheNodeInfo=True)["CacheClusters"]
    assert [each["CacheNodeId"] for each in cluster["CacheNodes"]] == ["0001", "0002", "0003"]
    assert cluster["ConfigurationEndpoint"]["Port"] == 11211
    assert cluster["CacheParameterGroup"]["CacheParameterGroupName"] == "default.memcached1.6"
    with pytest.raises(Fault, match="no snapshots"):
        driver.call("CreateSnapshot", CacheClusterId="mem", SnapshotName="x")


def test_memcached_nodes_come_and_go_and_the_others_keep_their_ids(driver: Driver) -> None:
    wanted = {"CacheClusterId": "mem", "CacheNodeType": "cache.t4g.micro", "Engine": "memcached"}
    driver.call("CreateCacheCluster", **wanted, NumCacheNodes=3)
    driver.settle()

    def nodes() -> dict[str, str]:
        (cluster,) = driver.call("DescribeCacheClusters", ShowCacheNodeInfo=True)["CacheClusters"]
        assert cluster["CacheClusterStatus"] == "available"
        assert cluster["NumCacheNodes"] == len(cluster["CacheNodes"])
        return {each["CacheNodeId"]: each["Endpoint"]["Address"] for each in cluster["CacheNodes"]}

    before = nodes()
    for count, ids, text in (
        (2, [], "list 1 CacheNodeIdsToRemove"),
        (2, ["0009"], "0009 is not one of"),
        (61, [], "1 to 60"),
    ):
        with pytest.raises(Fault, match=text):
            driver.call(
                "ModifyCacheCluster", CacheClusterId="mem", NumCacheNodes=count, CacheNodeIdsToRemove=ids
            )
    driver.call("ModifyCacheCluster", CacheClusterId="mem", NumCacheNodes=2, CacheNodeIdsToRemove=["0002"])
    driver.settle()
    assert nodes() == {name: before[name] for name in ("0001", "0003")}
    driver.call("ModifyCacheCluster", CacheClusterId="mem", NumCacheNodes=4)
    driver.settle()
    assert list(nodes()) == ["0001", "0002", "0003", "0004"]


def test_tls_must_be_preferred_before_it_is_required(prod: Driver) -> None:
    def modify(**more: Any) -> None:
        prod.call("ModifyReplicationGroup", ReplicationGroupId="prod", **more)

    def response() -> tuple[bool, str | None]:
        (group,) = prod.call("DescribeReplicationGroups")["ReplicationGroups"]
        return group["TransitEncryptionEnabled"], group["TransitEncryptionMode"]

    with pytest.raises(Fault, match="set preferred first"):
        modify(TransitEncryptionEnabled=True)
    modify(TransitEncryptionEnabled=True, TransitEncryptionMode="preferred")
    assert response() == (False, None)
    prod.settle()
    assert response() == (True, "preferred")
    modify(TransitEncryptionEnabled=False)
    prod.settle()
    assert response() == (False, None)
    for mode in ("preferred", "required"):
        modify(TransitEncryptionEnabled=True, TransitEncryptionMode=mode)
        prod.settle()
        assert response() == (True, mode)
    with pytest.raises(Fault, match="cannot be undone"):
        modify(TransitEncryptionMode="preferred")


def test_a_user_with_tokens_is_named_as_its_id() -> None:
    wanted = {
        "UserId": "app", "UserName": "app", "Engine": "redis", "AccessString": "on ~* +@all",
        "AuthenticationMode": {"Type": "iam"},
    }  # fmt: skip
    driver = Driver(World(), SETTINGS)
    with pytest.raises(Fault, match="the same as UserId"):
        driver.call("CreateUser", **(wanted | {"UserName": "other"}))
    driver.call("CreateUser", **wanted)
    driver.call("CreateUserGroup", UserGroupId="team", Engine="redis", UserIds=["app", "default"])
    driver.call("CreateReplicationGroup", **GOOD, UserGroupIds=["team"])
    driver.settle()
    assert driver.world.clusters["prod"].config.token_users == ["app"]
    driver.call("ModifyUser", UserId="app", AuthenticationMode={"Type": "password", "Passwords": ["x" * 16]})
    driver.settle()
    assert driver.world.clusters["prod"].config.token_users == []


def test_a_serverless_cache_has_one_address_and_scales_by_itself(driver: Driver) -> None:
    limits = {"DataStorage": {"Maximum": 20, "Unit": "GB"}}
    driver.call("CreateServerlessCache", ServerlessCacheName="easy", Engine="valkey", CacheUsageLimits=limits)
    driver.settle()
    (cache,) = driver.call("DescribeServerlessCaches")["ServerlessCaches"]
    assert (cache["Status"], cache["CacheUsageLimits"]) == ("available", limits)
    assert (cache["Endpoint"]["Port"], cache["ReaderEndpoint"]["Port"]) == (6379, 6380)
    assert driver.world.clusters["easy"].config.parameters["router-mode"] == "proxy"
    (target,) = driver.reconciler.state.scalable_targets.values()
    assert (target.least, target.most) == (1, 4)
    for operation, key in (
        ("DescribeReplicationGroups", "ReplicationGroups"),
        ("DescribeCacheClusters", "CacheClusters"),
    ):
        assert driver.call(operation)[key] == []
    named = {"ServerlessCacheSnapshotName": "monday"}
    driver.call("CreateServerlessCacheSnapshot", **named, ServerlessCacheName="easy")
    driver.settle()
    (snapshot,) = driver.call("DescribeServerlessCacheSnapshots")["ServerlessCacheSnapshots"]
    assert snapshot["Status"] == "available"
    assert driver.call("DescribeSnapshots")["Snapshots"] == []
    driver.call("ModifyServerlessCache", ServerlessCacheName="easy", DailySnapshotTime="23:30")
    assert driver.reconciler.state.groups["easy"].snapshot_window == "23:30-00:30"
    driver.call("DeleteServerlessCache", ServerlessCacheName="easy")
    driver.settle()
    driver.call(
        "CreateServerlessCache",
        ServerlessCacheName="again",
        Engine="valkey",
        SnapshotArnsToRestore=[snapshot["ARN"]],
    )
    assert driver.reconciler.state.groups["again"].restore
    driver.call("DeleteServerlessCacheSnapshot", **named)
    with pytest.raises(Fault) as refusal:
        driver.call("DescribeServerlessCaches", ServerlessCacheName="easy")
    assert refusal.value.name == "ServerlessCacheNotFoundFault"


def test_a_snapshot_is_exported_only_with_a_store_and_stays_meanwhile(prod: Driver) -> None:
    export = {"SourceSnapshotName": "monday", "TargetSnapshotName": "a", "TargetBucket": "bucket"}
    stored = Driver(World(), replace(SETTINGS, s3=True))
    stored.call("CreateReplicationGroup", **GOOD)
    for each in (prod, stored):
        each.settle()
        each.call("CreateSnapshot", ReplicationGroupId="prod", SnapshotName="monday")
        each.settle()
    with pytest.raises(Fault, match="start the manager with --s3"):
        prod.call("CopySnapshot", **export)
    assert stored.call("CopySnapshot", **export)["Snapshot"]["SnapshotStatus"] == "exporting"
    for operation, fields in (("CopySnapshot", export), ("DeleteSnapshot", {"SnapshotName": "monday"})):
        with pytest.raises(Fault, match="export"):
            stored.call(operation, **fields)
    stored.reconciler.exported("monday", "", 1.0)
    (snapshot,) = stored.call("DescribeSnapshots")["Snapshots"]
    assert snapshot["SnapshotStatus"] == "available"
