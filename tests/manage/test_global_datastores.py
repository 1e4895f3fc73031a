"""Global datastores and migrations: boto3 with real clusters, and the reconciler through crashes."""

from pathlib import Path

import pytest
import redis
from botocore.exceptions import ClientError

from client.ports import free_port
from manage.settings import ManagerSettings
from manage.wire.faults import Fault
from tests.manage.local import PATIENCE_S, running_manager, wait_status
from tests.manage.world import Driver, World
from tests.node.follow.clusters import Peer
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.extended

SETTINGS = ManagerSettings(Path("/nowhere"), "secret", other_regions=("west",))
TOKEN = "ExampleToken1234!"
STORE = {"GlobalReplicationGroupId": "gvine-shop"}
NOW = STORE | {"ApplyImmediately": True}
FIRST = {
    "ReplicationGroupId": "first",
    "ReplicationGroupDescription": "d",
    "CacheNodeType": "cache.t4g.micro",
}
SECOND = STORE | {"ReplicationGroupId": "second", "ReplicationGroupDescription": "d"}
THIRD = SECOND | {"ReplicationGroupId": "third"}
CREATE = {"GlobalReplicationGroupIdSuffix": "shop", "PrimaryReplicationGroupId": "first"}
FAILOVER = STORE | {"PrimaryRegion": "west", "PrimaryReplicationGroupId": "second"}
LEAVE = STORE | {"ReplicationGroupId": "first", "ReplicationGroupRegion": "local"}


@pytest.fixture(scope="module")
def manager(tmp_path_factory):
    with running_manager(tmp_path_factory.mktemp("regions") / "managed", "--other-region", "west") as running:
        yield running


def events(client):
    return "\n".join(each["Message"] for each in client.describe_events()["Events"])


@pytest.mark.slow
@pytest.mark.long
def test_a_global_datastore_keeps_its_data_through_every_operation(manager):
    home, west = manager.client(), manager.client(region="west")
    data = {f"key:{number}": b"1" for number in range(100)}

    def settled():
        def poll():
            (found,) = west.describe_global_replication_groups(ShowMemberInfo=True)["GlobalReplicationGroups"]
            return found["Status"] == "available" and found

        return wait_until(poll, within_s=PATIENCE_S, describe=lambda: events(home) + manager.log())

    def connect(name):
        at = wait_status(home, name, "available")["ConfigurationEndpoint"]
        ca = str(manager.directory / "tls" / "ca.crt")
        return redis.RedisCluster(at["Address"], at["Port"], password=TOKEN, ssl=True, ssl_ca_certs=ca)

    def check_direction(primary, secondary):
        roles = {each["Role"]: each["ReplicationGroupId"] for each in settled()["Members"]}
        assert roles == {"PRIMARY": primary, "SECONDARY": secondary}
        with connect(primary) as source, connect(secondary) as copy:
            count = source.incr("count")
            wait_until(lambda: copy.get("count") == b"%d" % count)
            assert copy.mget_nonatomic(list(data)) == list(data.values())
            with pytest.raises(redis.ReadOnlyError):
                copy.set("count", 0)
            with pytest.raises(redis.exceptions.NoPermissionError):
                copy.execute_command("FOLLOW", "STOP", target_nodes="primaries")

    home.create_replication_group(
        **FIRST, ClusterMode="enabled", TransitEncryptionEnabled=True, AuthToken=TOKEN
    )
    with connect("first") as first:
        first.mset_nonatomic(data)
    assert (
        home.create_global_replication_group(**CREATE)["GlobalReplicationGroup"]["Status"] == "primary-only"
    )
    west.create_replication_group(**SECOND)
    (second,) = west.describe_replication_groups()["ReplicationGroups"]
    assert ":west:" in second["ARN"]
    check_direction("first", "second")

    home.increase_node_groups_in_global_replication_group(**NOW, NodeGroupCount=2)
    assert (
        len(settled()["GlobalNodeGroups"]) == len(wait_status(west, "second", "available")["NodeGroups"]) == 2
    )
    home.rebalance_slots_in_global_replication_group(**NOW)
    settled()
    home.failover_global_replication_group(**FAILOVER)
    check_direction("second", "first")
    west.decrease_node_groups_in_global_replication_group(**NOW, NodeGroupCount=1)
    assert len(settled()["GlobalNodeGroups"]) == 1
    west.modify_global_replication_group(**NOW, CacheNodeType="cache.t4g.small")
    check_direction("second", "first")

    west.disassociate_global_replication_group(**LEAVE)
    with connect("first") as first:
        assert first.incr("count") == 4
        assert first.info()["maxmemory"] > 1 << 30
    west.delete_global_replication_group(**STORE, RetainPrimaryReplicationGroup=False)
    wait_until(lambda: not west.describe_replication_groups()["ReplicationGroups"])
    assert home.describe_global_replication_groups()["GlobalReplicationGroups"] == []


@pytest.mark.slow
@needs(SYSTEM)
def test_a_migration_moves_a_redis_server_into_a_group(manager):
    api, target = manager.client(), {"ReplicationGroupId": "target"}
    api.create_replication_group(**FIRST | target)
    at = wait_status(api, "target", "available")["NodeGroups"][0]["PrimaryEndpoint"]

    def source(port):
        return target | {"CustomerNodeEndpointList": [{"Address": "127.0.0.1", "Port": port}]}

    def expect(text):
        wait_until(lambda: text in events(api), text, describe=lambda: events(api))

    with (
        RedisServer("--repl-diskless-sync-delay", "0", "--shutdown-timeout", "0") as server,
        redis.Redis("127.0.0.1", server.port) as old,
        redis.Redis(at["Address"], at["Port"]) as new,
    ):
        old.set("early", 1)
        api.test_migration(**source(free_port()))
        expect("Test migration failed: cannot use")
        api.test_migration(**source(server.port))
        expect("Test migration succeeded")
        api.start_migration(**source(server.port))
        with pytest.raises(ClientError, match="AlreadyUnderMigration"):
            api.start_migration(**source(server.port))
        expect("target is in sync")
        api.complete_migration(**target, Force=True)
        wait_status(api, "target", "available")
        assert new.incr("early") == 2

        api.start_migration(**source(server.port))
        expect("1 keys, which following would replace")
        new.flushall()
        api.start_migration(**source(server.port))
        wait_until(lambda: events(api).count("target is in sync") == 2)
        old.set("last", 1)
        api.complete_migration(**target)
        expect("Migration completed")
        assert (new.get("early"), new.incr("last")) == (b"1", 2)
        with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
            old.set("late", 1)
        assert "cmdstat_auth" not in old.info("commandstats")  # the manager's password stays at home


@pytest.mark.slow
@needs("redis-8.8")
def test_a_migration_accepts_the_problems_that_a_tag_names(manager):
    api, target = manager.client(), {"ReplicationGroupId": "tagged"}
    api.create_replication_group(**FIRST | target)
    arn = wait_status(api, "tagged", "available")["ARN"]

    def expect(text):
        wait_until(lambda: text in events(api), text, describe=lambda: events(api))

    def tag(name, value):
        api.add_tags_to_resource(ResourceName=arn, Tags=[{"Key": f"grapevine:{name}", "Value": value}])

    with (
        Peer("redis-8.8") as server,
        redis.Redis("127.0.0.1", server.port) as old,
    ):
        source = target | {"CustomerNodeEndpointList": [{"Address": "127.0.0.1", "Port": server.port}]}
        old.execute_command("ARSET", "a", 1, "x")
        api.start_migration(**source)
        expect("[command:arset]")
        tag("accept", "command:arset")
        tag("skip-types", "array")
        api.start_migration(**source)
        expect("tagged is in sync")
        expect("left behind: 'a'")
        api.complete_migration(**target)
        wait_status(api, "tagged", "available")


def two_regions(**crash):
    driver = Driver(World(), SETTINGS, **crash)
    driver.call("CreateReplicationGroup", **FIRST)
    driver.settle()
    driver.call("CreateGlobalReplicationGroup", **CREATE)
    driver.call("CreateReplicationGroup", region="west", **SECOND)
    driver.settle()
    return driver


def writable(driver):
    return [name for name, each in driver.world.clusters.items() if not each.source and not each.fenced]


@pytest.mark.parametrize("half", [False, True])
def test_a_manager_that_dies_in_a_failover_leaves_one_primary(half):
    def fail_over(dies_at):
        driver = two_regions(dies_at=dies_at, half=half)
        driver.call("FailoverGlobalReplicationGroup", **FAILOVER)
        driver.settle()
        assert writable(driver) == ["second"], dies_at
        (store,) = driver.call("DescribeGlobalReplicationGroups")["GlobalReplicationGroups"]
        assert store["Status"] == "available", dies_at
        return driver.boundaries

    for dies_at in range(1, fail_over(-1)):
        fail_over(dies_at)


def test_a_primary_that_was_gone_in_a_failover_returns_as_secondary():
    driver = two_regions()
    first = driver.world.clusters["first"]
    first.pids.clear()
    driver.settle()
    driver.call("FailoverGlobalReplicationGroup", **FAILOVER)
    driver.settle()
    assert "second" in writable(driver)
    first.launched = False
    driver.settle()
    assert writable(driver) == ["second"]


def test_a_primary_that_was_not_observed_yet_does_not_count_as_gone():
    driver = two_regions()
    del driver.reconciler.observed["first"]  # as after the manager's restart
    driver.call("FailoverGlobalReplicationGroup", **FAILOVER)
    (store,) = driver.call("DescribeGlobalReplicationGroups", ShowMemberInfo=True)["GlobalReplicationGroups"]
    assert [each["ReplicationGroupId"] for each in store["Members"] if each["Role"] == "PRIMARY"] == ["first"]
    driver.settle()
    assert writable(driver) == ["second"]
    assert "without its last writes" not in str(driver.call("DescribeEvents"))


def test_a_members_parameter_group_goes_with_it():
    """Terraform deletes it after the member, and accepts only that it is deleted or missing."""
    driver = two_regions()
    (node,) = driver.call("DescribeCacheClusters", region="west", CacheClusterId="second-001")[
        "CacheClusters"
    ]
    named = {"CacheParameterGroupName": node["CacheParameterGroup"]["CacheParameterGroupName"]}
    (shown,) = driver.call("DescribeCacheParameterGroups", **named)["CacheParameterGroups"]
    assert (shown["CacheParameterGroupName"], shown["IsGlobal"]) == ("global-datastore-second", True)
    assert driver.call("DescribeCacheParameters", **named)["Parameters"]
    with pytest.raises(Fault):
        driver.call("DeleteCacheParameterGroup", **named)
    leave = STORE | {"ReplicationGroupId": "second", "ReplicationGroupRegion": "west"}
    driver.call("DisassociateGlobalReplicationGroup", **leave)
    with pytest.raises(Fault, match="not found"):
        driver.call("DeleteCacheParameterGroup", **named)


@pytest.mark.parametrize(
    ("operation", "fields", "reason"),
    [
        ("CreateGlobalReplicationGroup", CREATE, "already exists"),
        ("CreateGlobalReplicationGroup", CREATE | {"GlobalReplicationGroupIdSuffix": "b"}, "only one"),
        ("CreateReplicationGroup", THIRD, "another region"),
        ("CreateReplicationGroup", THIRD | {"region": "north", "NumNodeGroups": 2}, "comes from the global"),
        ("CreateCacheCluster", {"region": "west", "CacheClusterId": "c"}, "only replication groups"),
        ("DeleteReplicationGroup", {"ReplicationGroupId": "first"}, "belongs to"),
        ("ModifyReplicationGroup", FIRST | {"CacheNodeType": "cache.t4g.small"}, "belongs to"),
        ("DeleteGlobalReplicationGroup", STORE | {"RetainPrimaryReplicationGroup": True}, "secondaries"),
        ("DisassociateGlobalReplicationGroup", LEAVE, "is the primary"),
        ("FailoverGlobalReplicationGroup", FAILOVER | {"PrimaryRegion": "local"}, "no member"),
        ("RebalanceSlotsInGlobalReplicationGroup", NOW, "one node group"),
        ("CompleteMigration", {"ReplicationGroupId": "first"}, "not under migration"),
    ],
)
def test_a_request_that_would_break_a_datastore_is_refused(operation, fields, reason):
    with pytest.raises(Fault, match=reason):
        two_regions().call(operation, **fields)
