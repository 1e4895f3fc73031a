"""What a request says comes back as it was said, and reaches the nodes in their own words."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from manage.groups import plan_of, wanted_of
from manage.kubernetes.manifests import CONFIGURATION, KEYS, USERS, objects_of
from manage.operations.costs import costs_by_group
from manage.operations.node_checks import problem_of
from manage.operations.request import Request
from manage.parameters import families, offered
from manage.settings import Kubernetes, ManagerSettings
from manage.state import ManagerState, decode, encode
from manage.topics import WAITING_MAX, publish
from manage.wire.documents import read_document
from manage.wire.faults import Fault
from manage.wire.model import AwsService
from node.config.config import Config
from tests.manage.served import served
from tests.manage.world import CLOUDWATCH, Driver, World

TYPE = {"CacheNodeType": "cache.t4g.micro"}
PROD = {"ReplicationGroupId": "prod"}
GROUP = {**PROD, **TYPE, "ReplicationGroupDescription": "d", "NumCacheClusters": 2}


@pytest.fixture
def driver():
    return Driver(World(), ManagerSettings(Path("/nowhere"), "secret"))


def do(driver, operation, **fields):
    driver.call(operation, **fields)
    driver.settle()


def group(driver):
    return driver.call("DescribeReplicationGroups")["ReplicationGroups"][0]


def tags(driver, cluster):
    found = driver.call("ListTagsForResource", ResourceName=f"arn:aws:elasticache:local:0:cluster:{cluster}")
    return {each["Key"] for each in found["TagList"]}


def test_fields_that_terraform_compares_come_back(driver):
    requested = {"KmsKeyId": "key", "NetworkType": "dual_stack", "IpDiscovery": "ipv6", "Durability": "sync"}
    log = {"LogType": "slow-log", "LogFormat": "json"}
    do(
        driver,
        "CreateCacheSubnetGroup",
        CacheSubnetGroupName="App",
        CacheSubnetGroupDescription="",
        SubnetIds=["a"],
    )
    more = {
        "LogDeliveryConfigurations": [log],
        "CacheSubnetGroupName": "APP",
        "AutomaticFailoverEnabled": False,
    }
    do(driver, "CreateReplicationGroup", **GROUP, **requested, **more)
    assert (requested | {"AtRestEncryptionEnabled": True, "AutomaticFailover": "disabled"}).items() < group(
        driver
    ).items()
    assert group(driver)["LogDeliveryConfigurations"] == [log | {"Status": "active"}]
    assert list(driver.reconciler.state.subnet_groups) == ["app"]
    assert driver.world.clusters["prod"].config.parameters["write-durability"] == "fsync"
    do(
        driver,
        "ModifyReplicationGroup",
        **PROD,
        MultiAZEnabled=True,
        LogDeliveryConfigurations=[log | {"Enabled": False}],
    )
    assert (group(driver)["MultiAZ"], group(driver)["LogDeliveryConfigurations"]) == ("enabled", [])
    with pytest.raises(Fault, match="ClusterMode"):
        driver.call("ModifyReplicationGroup", **PROD, ClusterMode="compatible")

    requested = {"SubnetIds": ["a"], "KmsKeyId": "key", "MajorEngineVersion": "6", "Engine": "redis"}
    assert (
        requested.items()
        < driver.call("CreateServerlessCache", ServerlessCacheName="s", **requested)[
            "ServerlessCache"
        ].items()
    )
    requested = {"Engine": "memcached", "EngineVersion": "1.6.12", "NumCacheNodes": 2, **TYPE}
    made = driver.call("CreateCacheCluster", CacheClusterId="m", AZMode="cross-az", **requested)[
        "CacheCluster"
    ]
    assert (requested | {"PreferredAvailabilityZone": "Multiple"}).items() < made.items()


@pytest.mark.parametrize(
    ("family", "name", "value", "at_the_node"),
    [
        ("redis7", "notify-keyspace-events", "Ex", "notify-keyspace-events xE"),
        ("redis7", "hash-max-ziplist-entries", "9", "hash-max-listpack-entries 9"),
        ("redis7", "timeout", "1", "maxmemory-policy volatile-lru"),
        ("redis7", "client-output-buffer-limit-pubsub-soft-limit", "7", "pubsub 33554432 7 60"),
        ("redis7", "rename-commands", "FLUSHALL wipe", "rename-commands flushall wipe"),
        ("memcached1.6", "max_item_size", "2097152", "item-size-max 2097152"),
        ("memcached1.6", "idle_timeout", "5", "timeout 5"),
        ("memcached1.6", "error_on_memory_exhausted", "1", "maxmemory-policy noeviction"),
        ("memcached1.6", "memcached_connections_overhead", "12", f"maxmemory {500 << 20}"),
    ],
)
def test_a_parameter_keeps_its_spelling_and_has_its_effect(driver, family, name, value, at_the_node):
    own, pair = {"CacheParameterGroupName": "Own"}, {"ParameterName": name, "ParameterValue": value}
    do(driver, "CreateCacheParameterGroup", **own, CacheParameterGroupFamily=family, Description="")
    do(driver, "CreateCacheCluster", CacheClusterId="one", Engine=family.rstrip("1.67"), **own, **TYPE)
    before = driver.world.clusters["one"].config.parameters
    do(driver, "ModifyCacheParameterGroup", **own, ParameterNameValues=[pair])
    (response,) = driver.call("DescribeCacheParameters", **own, Source="user")["Parameters"]
    assert pair.items() < response.items()
    assert any(
        at_the_node in " ".join(each) for each in driver.world.clusters["one"].config.parameters.items()
    )
    do(driver, "ResetCacheParameterGroup", **own, ParameterNameValues=[pair])
    assert driver.world.clusters["one"].config.parameters == before


def test_a_prefix_that_is_a_pattern_is_refused_unless_it_is_stored(driver, tmp_path):
    own, line = {"CacheParameterGroupName": "own"}, "a PREFIX sess:*"
    do(driver, "CreateCacheParameterGroup", **own, CacheParameterGroupFamily="redis7", Description="")
    pair = {"ParameterName": "namespace", "ParameterValue": line}
    with pytest.raises(Fault, match='write "sess:"'):
        driver.call("ModifyCacheParameterGroup", **own, ParameterNameValues=[pair])

    do(
        driver,
        "CreateReplicationGroup",
        ReplicationGroupId="one",
        ReplicationGroupDescription="",
        **TYPE,
        **own,
    )
    state = driver.reconciler.state
    group = state.groups["one"]
    state.parameter_groups["own"].values = {"namespace": line}  # as 0.13 has left them
    group.told = replace(group.told, parameters={**group.told.parameters, "namespace": line})

    # Nothing is to be changed, and pods of 0.13 get no word that they cannot read.
    assert wanted_of(state, group) == group.told
    assert problem_of(state, group) == ""

    settings = ManagerSettings(tmp_path, "secret", kubernetes=Kubernetes("caches", "grapevine:test", "fast"))
    objects = objects_of(
        plan_of(group, settings), group.told, {}, settings.kubernetes, reserves=False, restores=False
    )
    (text,) = (each["data"][CONFIGURATION] for each in objects if each["kind"] == "ConfigMap")
    (tmp_path / CONFIGURATION).write_text(text.replace(KEYS, str(tmp_path)))
    (tmp_path / USERS).touch()
    assert Config.load(tmp_path / CONFIGURATION).text("namespace") == line


@pytest.mark.parametrize("family", families())
def test_a_node_accepts_every_parameter_that_is_offered(driver, family):
    do(
        driver,
        "CreateCacheParameterGroup",
        CacheParameterGroupName="all",
        CacheParameterGroupFamily=family,
        Description="",
    )
    do(driver, "CreateCacheCluster", CacheClusterId="one", **TYPE)
    state = driver.reconciler.state
    state.parameter_groups["all"].values = {
        name: each.kind.show(each.default) for name, each in offered(family).items()
    }
    state.groups["one"].parameter_group = "all"
    settings = wanted_of(state, state.groups["one"]).parameters
    assert Config.load(None, [f"{name}={value}" for name, value in settings.items()]).given == settings.keys()


def test_groups_of_an_older_manager_keep_their_subnet_group(driver):
    do(driver, "CreateReplicationGroup", **GROUP, CacheSubnetGroupName="app")
    state = decode(encode(driver.reconciler.state).replace(b'"app"', b'"App"'))
    assert [state.groups["prod"].subnet_group] == list(state.subnet_groups) == ["app"]


@pytest.mark.parametrize(
    ("operation", "fields", "reason"),
    [
        ("CreateSnapshot", {"SnapshotName": "s", "KmsKeyId": "key"}, "encrypted only if"),
        ("DecreaseReplicaCount", {"NewReplicaCount": 0, "ApplyImmediately": True}, "sync needs a replica"),
        ("DecreaseReplicaCount", {"ReplicasToRemove": ["prod-002"], "ApplyImmediately": True}, "sync needs"),
        ("DecreaseReplicaCount", {"ReplicasToRemove": ["prod-002"], "ApplyImmediately": False}, "at once"),
        (
            "IncreaseReplicaCount",
            {
                "ReplicaConfiguration": [{"NodeGroupId": "0002", "NewReplicaCount": 2}],
                "ApplyImmediately": True,
            },
            "every node group",
        ),
    ],
)
def test_a_change_that_would_break_a_promise_is_refused(driver, operation, fields, reason):
    do(driver, "CreateReplicationGroup", **GROUP, Durability="sync")
    with pytest.raises(Fault, match=reason):
        driver.call(operation, **PROD, **fields)


def test_nodes_have_the_tags_and_the_snapshots_of_their_group(driver):
    do(driver, "CreateReplicationGroup", **GROUP, Tags=[{"Key": "first"}])
    for resource, key in (("cluster:prod-001", "own"), ("replicationgroup:prod", "later")):
        do(
            driver,
            "AddTagsToResource",
            ResourceName=f"arn:aws:elasticache:local:0:{resource}",
            Tags=[{"Key": key}],
        )
    assert tags(driver, "prod-001") - {"own"} == tags(driver, "prod-002") == {"first", "later"}
    do(driver, "CreateSnapshot", CacheClusterId="prod-002", SnapshotName="monday")
    found = [
        driver.call("DescribeSnapshots", CacheClusterId=f"prod-00{each}")["Snapshots"] for each in (1, 2)
    ]
    assert list(map(len, found)) == [0, 1]


def test_concurrent_replica_additions_and_removals_all_complete(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    for name in "abc":
        driver.call("CreateCacheCluster", CacheClusterId=name, **PROD)
    driver.settle()
    assert group(driver)["MemberClusters"] == ["prod-001", "prod-002", "a", "b", "c"]
    driver.call("DecreaseReplicaCount", **PROD, ReplicasToRemove=["prod-002"], ApplyImmediately=True)
    do(driver, "DeleteCacheCluster", CacheClusterId="b")
    assert (group(driver)["MemberClusters"], group(driver)["Status"]) == (["prod-001", "a", "c"], "available")
    with pytest.raises(Fault, match="CacheNodeType"):
        driver.call("CreateCacheCluster", CacheClusterId="d", CacheNodeType="cache.t4g.small", **PROD)


def test_a_group_that_is_being_deleted_takes_no_new_replica(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    driver.call("CreateCacheCluster", CacheClusterId="a", **PROD)
    driver.reconciler.failed["prod"] = None  # only a change that fails lets the deletion in
    driver.call("DeleteReplicationGroup", **PROD)
    with pytest.raises(Fault, match="is deleting"):
        driver.call("CreateCacheCluster", CacheClusterId="b", **PROD)
    removed = driver.call("DeleteCacheCluster", CacheClusterId="prod-002")
    assert removed["CacheCluster"]["CacheClusterStatus"] == "deleting"


def test_a_metric_without_a_name_is_no_internal_error(driver):
    def ask(**metric):
        queries = [{"Id": "a", "MetricStat": {"Metric": metric, "Period": 60, "Stat": "Sum"}}]
        start, end = (datetime.fromtimestamp(each, UTC) for each in (0, 60))
        return driver.call(
            "GetMetricData", CLOUDWATCH, MetricDataQueries=queries, StartTime=start, EndTime=end
        )

    assert ask(Namespace="other")["MetricDataResults"][0]["Values"] == []
    with pytest.raises(Fault, match="needs a MetricName"):
        ask(Namespace="AWS/ElastiCache")


def test_the_services_beside_elasticache_keep_tags(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    with served(driver) as client:
        sns, scaling, first = client("sns"), client("application-autoscaling"), [{"Key": "a", "Value": "1"}]
        topic = {"ResourceArn": sns.create_topic(Name="t", Tags=first)["TopicArn"]}
        assert sns.list_tags_for_resource(**topic)["Tags"] == first
        made = scaling.register_scalable_target(
            ServiceNamespace="elasticache", ResourceId="replication-group/prod", MinCapacity=1, MaxCapacity=2,
            ScalableDimension="elasticache:replication-group:Replicas", Tags={"a": "1"},
        )  # fmt: skip
        target = {"ResourceARN": made["ScalableTargetARN"]}
        scaling.tag_resource(**target, Tags={"b": "2"})
        scaling.untag_resource(**target, TagKeys=["a"])
        assert scaling.list_tags_for_resource(**target)["Tags"] == {"b": "2"}


def test_no_message_is_dropped_below_the_limit():
    state = ManagerState()
    for number in range(WAITING_MAX + 1):
        publish(state, 0.0, "arn:aws:sns:local:0:t", "", str(number))
    assert (len(state.messages), state.messages[0].text) == (WAITING_MAX, "1")


def test_costs_are_shown_by_group(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    driver.samples.use("1970-01-02", [("node", "cache.t4g.micro", "prod", 10), ("backup", "", "gone", 2)])
    driver.samples.use("1969-12-31", [("backup", "", "prod", 99)])
    assert costs_by_group(Request(driver.reconciler, {}, driver.now_s))["groups"] == [
        {"id": "gone", "backup": 0.17, "total": 0.17},
        {"id": "prod", "node": 0.08, "total": 0.08, "hourly": 0.016},
    ]


def test_a_serverless_cache_has_room_for_its_snapshot(driver):
    do(driver, "CreateReplicationGroup", **GROUP, NumNodeGroups=3)
    do(driver, "CreateSnapshot", **PROD, SnapshotName="large")
    arns = ["arn:aws:elasticache:local:000000000000:snapshot:large"]
    do(
        driver,
        "CreateServerlessCache",
        ServerlessCacheName="easy",
        Engine="valkey",
        SnapshotArnsToRestore=arns,
    )
    assert driver.world.clusters["easy"].plan.shards == 3


def test_the_longest_name_of_a_snapshot_gets_a_folder(driver, tmp_path):
    do(driver, "CreateReplicationGroup", **GROUP)
    do(driver, "CreateSnapshot", **PROD, SnapshotName="s" * 255)
    (snapshot,) = driver.reconciler.state.snapshots.values()
    (tmp_path / f"{snapshot.folder}.partial").mkdir()


def test_an_inactive_topic_gets_no_events_until_it_is_active_again(driver):
    arn = "arn:aws:sns:local:000000000000:caches"
    do(driver, "CreateReplicationGroup", **GROUP, NotificationTopicArn=arn)

    def shown():
        return driver.call("DescribeCacheClusters")["CacheClusters"][0].get("NotificationConfiguration")

    for number, status in enumerate(("inactive", "inactive", "active", "inactive")):
        do(driver, "ModifyReplicationGroup", **PROD, NotificationTopicStatus=status)
        do(driver, "ModifyReplicationGroup", **PROD, ReplicationGroupDescription="other")
        driver.reconciler.state.messages.clear()
        do(driver, "CreateSnapshot", **PROD, SnapshotName=f"s{number}")
        assert bool(driver.reconciler.state.messages) == (status == "active")
        assert shown() == {"TopicArn": arn, "TopicStatus": status}
    do(driver, "ModifyReplicationGroup", **PROD, NotificationTopicArn="", NotificationTopicStatus="inactive")
    assert shown() is None


def test_a_member_is_found_by_its_cluster_id(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    operation = "ListAllowedNodeTypeModifications"
    assert driver.call(operation, CacheClusterId="prod-002") == driver.call(operation, **PROD)


def test_the_id_of_a_new_primary_may_have_capitals(driver):
    do(driver, "CreateReplicationGroup", **GROUP)
    do(driver, "ModifyReplicationGroup", **PROD, PrimaryClusterId="Prod-002")
    assert group(driver)["NodeGroups"][0]["NodeGroupMembers"][1]["CurrentRole"] == "primary"


def test_a_minimum_of_storage_raises_the_default_maximum(driver):
    limits = {"DataStorage": {"Minimum": 60, "Unit": "GB"}}
    driver.call("CreateServerlessCache", ServerlessCacheName="easy", Engine="valkey", CacheUsageLimits=limits)
    (target,) = driver.reconciler.state.scalable_targets.values()
    assert (target.least, target.most) == (10, 10)


def test_costs_reach_to_the_end_of_the_calendar_but_not_day_by_day(driver):
    def hours(start, granularity):
        period = {"Start": start, "End": "9999-12-31"}
        asked = {"TimePeriod": period, "Granularity": granularity, "Metrics": ["UsageQuantity"]}
        found = driver.call("GetCostAndUsage", AwsService("ce"), **asked)["ResultsByTime"]
        return [float(each["Total"]["UsageQuantity"]["Amount"]) for each in found]

    for day in ("11-14", "11-30", "12-01", "12-30", "12-31"):
        driver.samples.use(f"9999-{day}", [("node", "cache.t4g.micro", "prod", 1.0)])
    assert hours("9999-11-15", "MONTHLY") == [1, 2]
    assert hours("9999-12-29", "DAILY") == [0, 1]
    with pytest.raises(Fault, match="MONTHLY"):
        hours("9000-01-01", "DAILY")


@pytest.mark.parametrize("time", [b"1798000000000", b"1e300"])
def test_a_time_beyond_the_calendar_is_refused(time):
    with pytest.raises(Fault, match="seconds"):
        read_document("json", CLOUDWATCH.operation("GetMetricData").input_shape, b'{"StartTime": %b}' % time)


def test_costs_are_summed_by_dimension(driver):
    driver.samples.use(
        "2026-12-01", [("node", "", "b", 1.0), ("node", "", "a", 2.0), ("backup", "", "b", 4.0)]
    )
    period, by = {"Start": "2026-12-01", "End": "2026-12-02"}, [{"Key": "RESOURCE_ID"}]
    asked = {"TimePeriod": period, "Granularity": "DAILY", "Metrics": ["UsageQuantity"], "GroupBy": by}
    (day,) = driver.call("GetCostAndUsage", AwsService("ce"), **asked)["ResultsByTime"]
    found = [(each["Keys"], float(each["Metrics"]["UsageQuantity"]["Amount"])) for each in day["Groups"]]
    assert found == [(["a"], 2), (["b"], 5)]


def test_parameter_groups_do_not_offer_what_only_tests_use():
    assert not [name for name in offered("redis7") if name.startswith(("debug-halts", "debug-tiering"))]
