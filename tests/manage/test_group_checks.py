"""Requests that would do other things than their callers mean."""

from contextlib import nullcontext
from dataclasses import replace

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from manage.managed_cluster import InProcessApi, ManagedCluster
from manage.manager import Manager
from manage.metrics_store import MetricsStore
from manage.state import encode
from manage.step_executor import StepExecutor
from manage.wire.faults import Fault
from tests.manage.groups import FEWER, MODIFY, MORE, PAIR, SHARDED, SHARDS, TYPE, Prod
from tests.manage.sequences.targets import Nodes


def warnings(prod):
    return " ".join(each.message for each in prod.reconciler.state.events if "Warning" in each.message)


def described(prod, name="prod"):
    prod.settle()
    return prod.call("DescribeReplicationGroups", ReplicationGroupId=name)["ReplicationGroups"][0]


def filled(megabytes):
    prod = Prod(SHARDED, Nodes())
    prod.ask(MODIFY, CacheNodeType="cache.t4g.small")
    prod.world.held_bytes["prod"] = megabytes << 20
    prod.settle()
    return prod


def test_a_node_type_that_is_too_small_needs_consent():
    prod = filled(600)
    with pytest.raises(Fault, match=r"does not fit.*grapevine:accept=scale-down"):
        prod.ask(MODIFY, CacheNodeType=TYPE)
    consent = [{"Key": "grapevine:accept", "Value": "scale-down"}]
    prod.call("AddTagsToResource", ResourceName=described(prod)["ARN"], Tags=consent)
    prod.ask(MODIFY, CacheNodeType=TYPE)
    assert "does not fit" in warnings(prod)


@pytest.mark.parametrize(
    ("megabytes", "operation", "arguments", "warns"),
    [
        (500, MODIFY, {"CacheNodeType": TYPE}, False),
        (2_000, MODIFY, {"SnapshotRetentionLimit": 1}, False),
        (600, SHARDS, {"NodeGroupCount": 2}, False),
        (600, SHARDS, {"NodeGroupCount": 1}, True),
    ],
)
def test_only_a_request_that_takes_needed_memory_warns(megabytes, operation, arguments, warns):
    prod = filled(megabytes)
    prod.ask(operation, **arguments)
    assert ("does not fit" in warnings(prod)) == warns


def test_one_full_node_group_does_not_count_for_the_empty_ones():
    prod = filled(1_200)
    nodes = prod.reconciler.observed["prod"].nodes
    nodes |= {host: replace(node, needed_bytes=0) for host, node in nodes.items() if node.shard}
    prod.ask(SHARDS, NodeGroupCount=1)
    assert not warnings(prod)


@pytest.mark.parametrize(
    ("name", "asked", "warns"),
    [
        ("scale", {"shards": "2", "replicas": "1"}, False),
        ("scale", {"shards": "1", "replicas": "1"}, True),
        ("parameter", {"name": "reserved-memory-percent", "value": "75"}, True),
    ],
)
async def test_the_console_warns_before_it_asks(name, asked, warns):
    prod = filled(600)
    state, its_settings = prod.reconciler.state, prod.reconciler.settings
    manager = Manager(state, its_settings, StepExecutor(its_settings, prod.world), MetricsStore(None))
    manager.reconciler.observed = prod.reconciler.observed
    before = encode(state)

    action = await ManagedCluster("prod", manager, prod.world, InProcessApi(manager)).plan(name, asked, {})
    assert ("does not fit" in action.text) == warns
    assert encode(state) == before


@pytest.mark.parametrize(("polled_mb", "present_mb"), [(1, 600), (600, 1)])
async def test_a_smaller_node_type_is_judged_by_what_the_nodes_hold_now(polled_mb, present_mb, tmp_path):
    prod, present = filled(polled_mb), filled(present_mb).reconciler.observed["prod"]

    class Executor(StepExecutor):
        async def observe(self, plan):
            return present

    its_settings = replace(prod.reconciler.settings, directory=tmp_path)
    manager = Manager(
        prod.reconciler.state, its_settings, Executor(its_settings, prod.world), MetricsStore(None)
    )
    manager.reconciler.observed = prod.reconciler.observed
    fits = present_mb < polled_mb
    with nullcontext() if fits else pytest.raises(Fault, match="does not fit"):
        await manager.perform("elasticache", MODIFY, {"ReplicationGroupId": "prod", "CacheNodeType": TYPE})
    assert (manager.reconciler.state.groups["prod"].node_type == TYPE) == fits


def test_multi_az_rests_while_a_group_has_no_replica():
    prod = Prod(PAIR | {"MultiAZEnabled": True, "AutomaticFailoverEnabled": True})
    for operation, count, shown in ((FEWER, 0, "disabled"), (MORE, 1, "enabled")):
        prod.ask(operation, NewReplicaCount=count)
        assert described(prod)["MultiAZ"] == described(prod)["AutomaticFailover"] == shown
    assert "Multi-AZ is off" in warnings(prod)


@settings(max_examples=15)
@given(st.lists(st.lists(st.sampled_from("abcdef"), min_size=3, max_size=3), min_size=1, max_size=3))
def test_each_node_gets_the_zone_that_is_named_for_it(zones):
    shards = [{"PrimaryAvailabilityZone": each[0], "ReplicaAvailabilityZones": each[1:]} for each in zones]
    groups = described(Prod({"NodeGroupConfiguration": shards, "ReplicasPerNodeGroup": 2}))["NodeGroups"]
    assert [
        [node["PreferredAvailabilityZone"] for node in each["NodeGroupMembers"]] for each in groups
    ] == zones


@settings(max_examples=5)
@given(st.lists(st.permutations("ab"), min_size=2, max_size=3))
@example([["a", "b"], ["a", "b"]])
def test_later_nodes_are_spread_over_the_named_zones(zones):
    shards = [{"PrimaryAvailabilityZone": each[0], "ReplicaAvailabilityZones": each[1:]} for each in zones]
    prod = Prod({"NodeGroupConfiguration": shards, "ReplicasPerNodeGroup": 1})
    prod.ask(SHARDS, NodeGroupCount=len(zones) + 1)
    nodes = [node for each in described(prod)["NodeGroups"] for node in each["NodeGroupMembers"]]
    assert [node["PreferredAvailabilityZone"] for node in nodes].count("a") == len(zones) + 1


@pytest.mark.parametrize(("shape", "shards"), [({}, 3), (PAIR, 1), ({"ClusterMode": "disabled"}, 1)])
def test_a_snapshot_gives_its_shape_to_a_request_without_one(shape, shards):
    prod = Prod(SHARDED)
    prod.ask("CreateSnapshot", SnapshotName="monday")
    prod.settle()
    named = {"ReplicationGroupId": "copy", "ReplicationGroupDescription": "", "SnapshotName": "monday"}
    prod.call("CreateReplicationGroup", **named, **shape)
    copy = described(prod, "copy")
    assert (len(copy["NodeGroups"]), copy["ClusterEnabled"]) == (shards, shards > 1)


@pytest.fixture
def teams():
    """The user groups one and two each have a user of that id, named app. The cache has the first."""
    prod = Prod(PAIR)
    for name in ("one", "two"):
        login = {"UserName": "app", "AccessString": "on ~* +@all", "Passwords": [name * 6]}
        prod.call("CreateUser", UserId=name, Engine="valkey", **login)
        prod.call("CreateUserGroup", UserGroupId=name, Engine="valkey", UserIds=[name])
    prod.ask(MODIFY, UserGroupIdsToAdd=["one"])
    prod.settle()
    return prod


def test_a_second_user_group_locks_nobody_out(teams):
    with pytest.raises(Fault, match="two would lock one out"):
        teams.ask(MODIFY, UserGroupIdsToAdd=["two"])
    teams.ask(MODIFY, UserGroupIdsToAdd=["two"], UserGroupIdsToRemove=["one"])
    assert described(teams)["UserGroupIds"] == ["two"]


def test_a_user_that_is_off_has_no_login_to_lose(teams):
    teams.call("ModifyUser", UserId="one", AccessString="off -@all")
    teams.settle()
    teams.ask(MODIFY, UserGroupIdsToAdd=["two"])
    assert described(teams)["UserGroupIds"] == ["one", "two"]


def test_a_user_that_is_off_takes_nobodys_login(teams):
    teams.call("ModifyUser", UserId="two", AccessString="off -@all", NoPasswordRequired=True)
    with pytest.raises(Fault, match="two would lock one out"):
        teams.ask(MODIFY, UserGroupIdsToAdd=["two"])


def test_a_revocation_that_misses_is_refused_and_a_repeated_one_is_not(teams):
    for mistaken, text in (("app", "its UserId is one"), ("oen", "not found")):
        with pytest.raises(Fault, match=text):
            teams.call("ModifyUserGroup", UserGroupId="one", UserIdsToRemove=[mistaken])
    with pytest.raises(Fault, match="not found"):
        teams.ask(MODIFY, UserGroupIdsToRemove=["oen"])
    teams.call("DeleteUser", UserId="one")
    assert teams.call("ModifyUserGroup", UserGroupId="one", UserIdsToRemove=["one", "two"])["UserIds"] == []
