"""Requests that change or delete a replication group: they do what they say, or they are refused."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import create_autospec

import pytest

from manage.groups import is_open
from manage.managed_cluster import InProcessApi, ManagedCluster
from manage.observed_group import ObservedNode
from manage.steps import Scale, StepOutcome
from manage.wire.faults import Fault
from tests.manage.groups import DELETE, FEWER, MODIFY, MORE, PAIR, SHARDED, SHARDS, SINGLE, TYPE, Prod

TOPIC = "arn:aws:sns:local:000000000000:news"
PREFERRED = {"TransitEncryptionEnabled": True, "TransitEncryptionMode": "preferred"}


@pytest.mark.parametrize(
    ("shape", "operation", "arguments", "text"),
    [
        (PAIR, DELETE, {"RetainPrimaryCluster": True}, "take a snapshot"),
        (PAIR, DELETE, {"FinalSnapshotIdentifier": "a/b"}, "SnapshotName"),
        (SINGLE, "TestFailover", {"NodeGroupId": "0001"}, "no replica"),
        (PAIR, "TestFailover", {"NodeGroupId": "0002"}, "not found"),
        (SINGLE, MODIFY, {"AutomaticFailoverEnabled": True}, "needs a replica"),
        (PAIR, MODIFY, {"PrimaryClusterId": "prod-003"}, "choose from prod-001"),
        (PAIR, MODIFY, {"SnapshotWindow": "5-6"}, "SnapshotWindow"),
        (PAIR, MODIFY, {"SnapshotRetentionLimit": 36}, "0 to 35"),
        (PAIR, MODIFY, {"NotificationTopicArn": "news"}, "NotificationTopicArn"),
        (PAIR, MODIFY, {"CacheNodeType": "cache.r6g.tiny"}, "choose from"),
        (PAIR, MODIFY, {"EngineVersion": "6.2", "CacheParameterGroupName": "default.redis7"}, "is of family"),
        (PAIR, MODIFY, {"CacheParameterGroupName": "default.redis7.cluster.on"}, "cannot change"),
        (PAIR, MODIFY, {"TransitEncryptionEnabled": True}, "preferred first"),
        (SINGLE | PREFERRED, MODIFY, {"TransitEncryptionMode": "required"}, "loses its data"),
        (PREFERRED | {"AuthToken": "a" * 16}, MODIFY, {"TransitEncryptionEnabled": False}, "AuthToken"),
        (PAIR, SHARDS, {"NodeGroupCount": 2}, "is disabled"),
        (SHARDED, SHARDS, {"NodeGroupCount": 0}, "1 to 500"),
        (SHARDED, SHARDS, {"NodeGroupCount": 501}, "1 to 500"),
        (SHARDED, SHARDS, {"NodeGroupCount": 128}, "^256 nodes are too many"),
        (SHARDED, SHARDS, {"NodeGroupCount": 3}, "already"),
        (SHARDED, SHARDS, {"NodeGroupCount": 2, "ApplyImmediately": False}, "must be true"),
        (SHARDED, SHARDS, {"NodeGroupCount": 2, "NodeGroupsToRemove": ["0001"]}, "removed: 0003"),
        (SHARDED, SHARDS, {"NodeGroupCount": 4, "NodeGroupsToRemove": ["0001"]}, "removed: none"),
        (SHARDED, SHARDS, {"NodeGroupCount": 2, "NodeGroupsToRetain": ["0001", "0003"]}, "removed: 0003"),
        (PAIR, MORE, {"NewReplicaCount": 0}, "there are 1"),
        (PAIR, MORE, {"NewReplicaCount": 1}, "already"),
        (PAIR, MORE, {"NewReplicaCount": 6}, "0 to 5"),
        (PAIR, MORE, {}, "specify one"),
        (PAIR, FEWER, {"NewReplicaCount": 2}, "there are 1"),
        (PAIR, FEWER, {"NewReplicaCount": -1}, "0 to 5"),
        (PAIR, FEWER, {"ReplicasToRemove": ["prod-001"]}, "serving as primary"),
    ],
)
def test_a_change_that_cannot_be_made_safely_is_refused(shape, operation, arguments, text):
    prod = Prod(shape)
    with pytest.raises(Fault, match=text):
        prod.ask(operation, **arguments)


@pytest.mark.parametrize(
    ("operation", "arguments", "shape"),
    [
        (SHARDS, {"NodeGroupCount": 1, "NodeGroupsToRetain": ["0001"]}, (1, 1)),
        (SHARDS, {"NodeGroupCount": 2}, (2, 1)),
        (SHARDS, {"NodeGroupCount": 127}, (127, 1)),
        (MORE, {"NewReplicaCount": 5}, (3, 5)),
        (FEWER, {"NewReplicaCount": 0}, (3, 0)),
        ("TestFailover", {"NodeGroupId": "0002"}, None),
        (MODIFY, {"PrimaryClusterId": "prod-0001-002"}, None),
    ],
)
def test_a_group_takes_one_change_at_a_time(operation, arguments, shape):
    prod = Prod(SHARDED)
    prod.ask(operation, **arguments)
    assert prod.group.target == shape
    for second in (MODIFY, DELETE):
        with pytest.raises(Fault, match=r"is modifying: wait until it is available$"):
            prod.ask(second)


def test_accepted_settings_are_kept():
    prod = Prod(PAIR | PREFERRED | {"MultiAZEnabled": True})
    for arguments, fields in (
        ({"ReplicationGroupDescription": "new"}, {"description": "new", "multi_az": True}),
        ({"MultiAZEnabled": False}, {"description": "new", "multi_az": False}),
        ({"MultiAZEnabled": True, "AutomaticFailoverEnabled": True}, {"multi_az": True}),
        ({"SnapshotWindow": "01:00-02:00"}, {"snapshot_window": "01:00-02:00"}),
        ({"SnapshotRetentionLimit": 3}, {"snapshot_days": 3}),
        ({"AutoMinorVersionUpgrade": False}, {"minor_upgrades": False}),
        ({"NotificationTopicArn": TOPIC}, {"topic": TOPIC}),
        ({"NotificationTopicStatus": "inactive"}, {"topic": ""}),
        ({"SecurityGroupIds": ["sg-1"]}, {"security_groups": ["sg-1"]}),
        ({"CacheNodeType": "cache.t4g.small"}, {"node_type": "cache.t4g.small"}),
        ({"TransitEncryptionEnabled": True}, {"offers_tls": True, "tls": False}),
        ({"TransitEncryptionEnabled": False}, {"offers_tls": False, "tls": False}),
        (
            {"Engine": "valkey", "EngineVersion": "7.2", "CacheParameterGroupName": "default.valkey7"},
            {"engine": "valkey", "engine_version": "7.2", "parameter_group": "default.valkey7"},
        ),
    ):
        prod.ask(MODIFY, **arguments)
        prod.settle()
        assert {name: getattr(prod.group, name) for name in fields} == fields


def test_the_final_snapshot_is_taken_before_the_data_goes_and_replaces_no_other():
    prod = Prod(PAIR)
    prod.ask("CreateSnapshot", SnapshotName="old")
    prod.settle()
    with pytest.raises(Fault, match="already exists"):
        prod.ask(DELETE, FinalSnapshotIdentifier="old")
    assert prod.ask(DELETE, FinalSnapshotIdentifier="last")["ReplicationGroup"]["Status"] == "deleting"
    prod.step()
    assert prod.world.snapshots == {"old": 1, "last": 1}
    assert prod.world.clusters["prod"].pids
    prod.settle()
    assert prod.world.clusters == {}


def test_a_snapshot_is_not_deleted_while_it_is_taken():
    prod = Prod(PAIR)
    prod.ask("CreateSnapshot", SnapshotName="new")
    with pytest.raises(Fault) as refusal:
        prod.call("DeleteSnapshot", SnapshotName="new")
    assert refusal.value.name == "InvalidSnapshotStateFault"


def test_a_deletion_hits_only_the_kind_of_thing_that_it_names():
    prod = Prod(PAIR)
    prod.call("CreateCacheCluster", CacheClusterId="one", CacheNodeType=TYPE, Engine="memcached")
    prod.settle()
    for operation, arguments in (
        (DELETE, {"ReplicationGroupId": "one"}),
        ("DeleteCacheCluster", {"CacheClusterId": "prod-001"}),
        ("DeleteCacheCluster", {"CacheClusterId": "one", "FinalSnapshotIdentifier": "last"}),
        ("DeleteServerlessCache", {"ServerlessCacheName": "prod"}),
    ):
        with pytest.raises(Fault):
            prod.call(operation, **arguments)
    assert len(prod.call("DescribeReplicationGroups")["ReplicationGroups"]) == 1


def test_groups_and_cache_clusters_list_their_other_node_types():
    prod, operation = Prod(PAIR), "ListAllowedNodeTypeModifications"
    prod.call("CreateCacheCluster", CacheClusterId="one", CacheNodeType="cache.t4g.small")
    assert "cache.t4g.small" in prod.ask(operation)["ScaleUpModifications"]
    assert TYPE in prod.call(operation, CacheClusterId="One")["ScaleDownModifications"]
    with pytest.raises(Fault, match="not a cache cluster"):
        prod.call(operation, CacheClusterId="none")


def test_a_new_primary_does_not_take_the_number_of_an_old_node_group():
    prod = Prod(SHARDED)
    old = prod.reconciler.observed["prod"]
    prod.ask(SHARDS, NodeGroupCount=6)
    prod.step()
    before = dict(prod.group.numbers)
    new = [host for host in prod.world.clusters["prod"].pids if host not in old.nodes]
    nodes = {
        host: ObservedNode(1, "replica" if at > 2 else "primary", 3 + at % 3) for at, host in enumerate(new)
    }
    prod.reconciler.on_observed(prod.group, observed=replace(old, nodes=old.nodes | nodes), now_s=prod.now_s)
    assert before.items() <= prod.group.numbers.items()
    assert len(set(prod.group.numbers.values())) == 12


@pytest.mark.parametrize("name", ["prod", "easy"])
def test_a_request_that_replaces_a_user_group_leaves_the_cache_closed(name):
    prod, easy = Prod(PAIR), {"ServerlessCacheName": "easy"}
    for team in ("old", "new"):
        prod.call("CreateUserGroup", UserGroupId=team, Engine="valkey")
    prod.ask(MODIFY, UserGroupIdsToAdd=["old"])
    prod.call("CreateServerlessCache", Engine="valkey", UserGroupId="old", **easy)
    prod.settle()
    prod.ask(MODIFY, RemoveUserGroups=True, AuthToken="a" * 16)
    prod.call("ModifyServerlessCache", RemoveUserGroup=True, UserGroupId="new", **easy)
    prod.settle()
    assert not is_open(prod.world.clusters[name].config)


@pytest.fixture
def too_full():
    """A group that scales in, and whose data needs a larger node type for that."""
    prod = Prod(SHARDED)
    perform, small = prod.world.perform, prod.group.told

    def refusing(step):
        is_refused = isinstance(step, Scale) and prod.world.clusters["prod"].config == small
        return StepOutcome("OOM") if is_refused else perform(step)

    prod.world.perform = refusing
    prod.ask(SHARDS, NodeGroupCount=1)
    for _ in range(3):
        prod.step()
    return prod


def test_a_scale_in_that_does_not_fit_says_so_and_takes_a_larger_node_type(too_full):
    too_full.ask(MODIFY, CacheNodeType="cache.t4g.medium")
    too_full.settle()
    assert (too_full.group.status, too_full.group.shards) == ("available", 1)
    assert str(too_full.call("DescribeEvents")).count("OOM") == 1


def test_a_group_whose_change_fails_can_be_deleted_but_not_saved(too_full):
    for operation, arguments in ((DELETE, {"FinalSnapshotIdentifier": "last"}), (MODIFY, PREFERRED)):
        with pytest.raises(Fault, match="is modifying"):
            too_full.ask(operation, **arguments)
        too_full.step()
    too_full.ask(DELETE)
    too_full.settle()
    assert too_full.world.clusters == {}


def test_a_group_that_has_lost_a_node_for_good_can_be_deleted():
    prod = Prod(PAIR)
    prod.world.clusters["prod"].pids.popitem()
    prod.settle()
    prod.ask(DELETE)
    prod.settle()
    assert prod.world.clusters == {}


def test_a_group_with_its_own_parameters_gets_the_node_groups_of_its_snapshot():
    prod, own = Prod(SHARDED), {"CacheParameterGroupName": "own"}
    prod.ask("CreateSnapshot", SnapshotName="old")
    prod.call("CreateCacheParameterGroup", CacheParameterGroupFamily="redis7", Description="", **own)
    sharded = [{"ParameterName": "cluster-enabled", "ParameterValue": "yes"}]
    prod.call("ModifyCacheParameterGroup", ParameterNameValues=sharded, **own)
    prod.settle()
    copy = {"ReplicationGroupId": "copy", "ReplicationGroupDescription": "", "SnapshotName": "old"}
    assert len(prod.call("CreateReplicationGroup", **copy, **own)["ReplicationGroup"]["NodeGroups"]) == 3


def test_a_parameter_with_which_the_nodes_would_not_start_is_refused():
    prod, own = Prod(PAIR), {"CacheParameterGroupName": "own"}
    prod.call("CreateCacheParameterGroup", CacheParameterGroupFamily="redis7", Description="", **own)
    prod.ask(MODIFY, **own)
    fsync = {"ParameterName": "write-durability", "ParameterValue": "fsync"}
    with pytest.raises(Fault, match=r"prod: its nodes would not start: .*needs appendonly yes"):
        prod.call("ModifyCacheParameterGroup", ParameterNameValues=[fsync], **own)
    log = {"ParameterName": "appendonly", "ParameterValue": "yes"}
    prod.call("ModifyCacheParameterGroup", ParameterNameValues=[fsync, log], **own)
    prod.settle()
    assert prod.world.clusters["prod"].config.parameters["write-durability"] == "fsync"


async def test_the_console_gives_no_cluster_the_parameters_of_a_deleted_one():
    prod, api = Prod(SINGLE), create_autospec(InProcessApi, instance=True)
    api.call.side_effect = lambda operation, arguments: prod.call(operation, **arguments)

    async def set_parameter(name, value):
        action = await ManagedCluster("prod", prod, prod.world, api).plan(
            "parameter", {"name": name, "value": value}, {}
        )
        await action.do(None)
        prod.settle()
        return prod.world.clusters["prod"].config.parameters

    assert (await set_parameter("timeout", "77"))["timeout"] == "77"
    prod.ask(DELETE)
    prod.settle()
    prod.ask("CreateReplicationGroup", ReplicationGroupDescription="", CacheNodeType=TYPE, **SINGLE)
    prod.settle()
    parameters = await set_parameter("tcp-keepalive", "88")
    assert (parameters["tcp-keepalive"], parameters.get("timeout")) == ("88", None)
