"""The replicas of a managed group move apart by themselves, unless the request or a parameter forbids it."""

from dataclasses import replace

import pytest
import redis

from manage.group_reconciler import SWAP_S
from manage.groups import PROCESS_USER, members_of, plan_of
from manage.settings import ManagerSettings
from tests.manage.groups import MODIFY, SHARDED, TYPE, Prod
from tests.manage.local import running_manager, wait_status
from tests.support.waiting import wait_until

ALLOWED = "cluster-allow-replica-migration"
TWO = {"NumNodeGroups": 2, "ReplicasPerNodeGroup": 1}


@pytest.mark.parametrize(
    ("zones", "allowed"),
    [("aa bb", "no"), ("ab cc", "no"), ("ab ab", None), ("ab ba", None), ("aa aa", None)],
)
def test_copies_stay_in_one_zone_if_the_request_says_so(zones, allowed):
    named = [{"PrimaryAvailabilityZone": a, "ReplicaAvailabilityZones": [b]} for a, b in zones.split()]
    assert Prod(TWO | {"NodeGroupConfiguration": named}).group.told.parameters.get(ALLOWED) == allowed


def test_a_parameter_group_pins_the_replicas():
    prod, own = Prod(SHARDED | {"EngineVersion": "7.1"}), {"CacheParameterGroupName": "own"}
    prod.call("CreateCacheParameterGroup", **own, CacheParameterGroupFamily="redis7", Description="")
    for name, value in (("cluster-enabled", "yes"), (ALLOWED, "no")):
        values = [{"ParameterName": name, "ParameterValue": value}]
        prod.call("ModifyCacheParameterGroup", **own, ParameterNameValues=values)
    prod.ask(MODIFY, **own, ApplyImmediately=True)
    prod.settle()
    assert prod.group.told.parameters[ALLOWED] == "no"


def test_names_follow_a_whole_swap_at_once_and_half_of_one_late():
    prod = Prod(TWO)
    reconciler, old = prod.reconciler, prod.reconciler.observed["prod"]
    replicas = [host for host, node in old.nodes.items() if node.role == "replica"]

    def names(*shards, later_s=0):
        moved = {at: replace(old.nodes[at], shard=shard) for at, shard in zip(replicas, shards, strict=True)}
        observed = replace(old, nodes=old.nodes | moved)
        reconciler.on_observed(prod.group, observed=observed, now_s=prod.now_s + later_s)
        members = members_of(prod.group, plan_of(prod.group, reconciler.settings))
        return [each.id for host in replicas for each in members if each.address.host == host]

    assert names(1, 1) == ["prod-0001-002", "prod-0002-002"]
    assert names(1, 0) == names(1, 1) == ["prod-0002-002", "prod-0001-002"]
    assert names(1, 1, later_s=SWAP_S) == ["prod-0002-002", "prod-0002-003"]


@pytest.mark.slow
@pytest.mark.long
def test_a_running_group_moves_its_replicas_apart(tmp_path):
    with running_manager(tmp_path / "manager") as manager:
        api = manager.client()
        api.create_replication_group(
            ReplicationGroupId="prod", ReplicationGroupDescription="", CacheNodeType=TYPE, **TWO
        )
        wait_status(api, "prod", "available")
        login = {
            "username": PROCESS_USER,
            "password": ManagerSettings(manager.directory, "").secret_of("prod"),
        }

        def hosts():
            clusters = api.describe_cache_clusters(ShowCacheNodeInfo=True)["CacheClusters"]
            clusters.sort(key=lambda each: each["CacheClusterId"])
            return [each["CacheNodes"][0]["Endpoint"]["Address"] for each in clusters]

        def ask(host, *words):
            with redis.Redis(host, manager.cache_port, **login) as node:
                return node.execute_command(*words)

        first, going, second, coming = before = hosts()
        ask(first, "SET", "b", 1)
        for host, machine in zip(before, "aabc", strict=True):
            ask(host, "CONFIG", "SET", "machine", machine, "zone", "one")
        wait_until(lambda: hosts() == [first, coming, second, going], within_s=90, describe=manager.log)
        wait_status(api, "prod", "available")
        assert [ask(host, "DBSIZE") for host in (first, coming, second, going)] == [1, 1, 0, 0]


@pytest.mark.slow
@pytest.mark.long
def test_scaling_keeps_the_zones_that_the_request_has_named(tmp_path):
    named = [{"PrimaryAvailabilityZone": zone, "ReplicaAvailabilityZones": [zone] * 2} for zone in "ab"]
    prod = {"ReplicationGroupId": "prod"}
    with running_manager(tmp_path / "manager") as manager:
        api = manager.client()
        api.create_replication_group(
            **prod, ReplicationGroupDescription="", CacheNodeType=TYPE, NumNodeGroups=2,
            ReplicasPerNodeGroup=2, NodeGroupConfiguration=named,
        )  # fmt: skip
        wait_status(api, "prod", "available")
        api.decrease_replica_count(**prod, NewReplicaCount=1, ApplyImmediately=True)
        wait_status(api, "prod", "available")
        (group,) = api.describe_replication_groups(**prod)["ReplicationGroups"]
        members = [each["NodeGroupMembers"] for each in group["NodeGroups"]]
        zones = ["".join(node["PreferredAvailabilityZone"] for node in each) for each in members]
        assert zones == ["aa", "bb"]
