"""The whole of it: boto3, a manager, real clusters, redis-py."""

from __future__ import annotations

import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import botocore.session
import pytest
import redis
from botocore.model import ServiceId
from botocore.signers import RequestSigner
from redis.cluster import RedisCluster

from client.ports import free_port
from node.persistence.file_keys import MAGIC
from tests.manage.local import KEY, SECRET, LocalManager, running_manager, wait_status
from tests.manage.served import TOKEN, TYPE, at
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def manager(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalManager]:
    with running_manager(tmp_path_factory.mktemp("manage") / "managed") as running:
        yield running


@pytest.fixture(scope="module")
def aws(manager: LocalManager) -> Any:
    return manager.client()


@pytest.fixture(scope="module")
def tls(manager: LocalManager) -> dict[str, Any]:
    return {"ssl": True, "ssl_ca_certs": str(manager.directory / "tls" / "ca.crt")}


def test_a_group_keeps_its_data_through_failover_and_restore(
    manager: LocalManager, aws: Any, tls: dict[str, Any]
) -> None:
    made = aws.create_replication_group(
        ReplicationGroupId="prod", ReplicationGroupDescription="Production", NumCacheClusters=2,
        CacheNodeType=TYPE,
        Engine="redis", EngineVersion="7.0", CacheParameterGroupName="default.redis7",
        CacheSubnetGroupName="app",
        SecurityGroupIds=["sg-12345678"], MultiAZEnabled=True, AutomaticFailoverEnabled=True,
        TransitEncryptionEnabled=True, AtRestEncryptionEnabled=True, AuthToken=TOKEN,
        Tags=[{"Key": "Environment", "Value": "Production"}],
    )  # fmt: skip
    assert made["ReplicationGroup"]["Status"] == "creating"
    group = wait_status(aws, "prod", "available")
    (shard,) = group["NodeGroups"]
    with pytest.raises(redis.AuthenticationError):
        at(shard["PrimaryEndpoint"], **tls).ping()
    primary = at(shard["PrimaryEndpoint"], password=TOKEN, **tls)
    primary.set("greeting", "hello")
    assert primary.wait(1, 5000) == 1
    assert at(shard["ReaderEndpoint"], password=TOKEN, **tls).get("greeting") == b"hello"
    with pytest.raises(redis.ResponseError, match="no permissions"):
        primary.config_set("maxmemory", "1")
    assert primary.info("memory")["maxmemory"] == 512 << 20

    aws.modify_replication_group(
        ReplicationGroupId="prod", AuthToken="another" + TOKEN, ApplyImmediately=True
    )
    wait_status(aws, "prod", "available")
    for password in (TOKEN, "another" + TOKEN):
        assert at(shard["PrimaryEndpoint"], password=password, **tls).ping()

    leader = next(each for each in shard["NodeGroupMembers"] if each["CurrentRole"] == "primary")
    aws.test_failover(ReplicationGroupId="prod", NodeGroupId="0001")
    (shard,) = wait_status(aws, "prod", "available")["NodeGroups"]
    roles = {each["CacheClusterId"]: each["CurrentRole"] for each in shard["NodeGroupMembers"]}
    assert roles[leader["CacheClusterId"]] == "replica"
    events = aws.describe_events(SourceType="replication-group")["Events"]
    assert any("Failover from primary node" in each["Message"] for each in events)

    aws.delete_replication_group(ReplicationGroupId="prod", FinalSnapshotIdentifier="last")
    aws.get_waiter("replication_group_deleted").wait(ReplicationGroupId="prod", WaiterConfig={"Delay": 1})
    assert not (manager.directory / "groups" / "prod").exists()
    (file,) = (manager.directory / "snapshots").glob("last.*/*.rdb")
    assert file.read_bytes().startswith(MAGIC)
    aws.create_replication_group(
        ReplicationGroupId="again", ReplicationGroupDescription="", SnapshotName="last", NumCacheClusters=1
    )
    group = wait_status(aws, "again", "available")
    assert group["AtRestEncryptionEnabled"]
    (shard,) = group["NodeGroups"]
    assert at(shard["PrimaryEndpoint"]).get("greeting") == b"hello"


def test_a_sharded_group_outlives_its_manager(manager: LocalManager, aws: Any) -> None:
    aws.create_replication_group(
        ReplicationGroupId="sharded", ReplicationGroupDescription="Sharded", CacheNodeType=TYPE,
        Engine="redis",
        NumNodeGroups=2, ReplicasPerNodeGroup=0, CacheParameterGroupName="default.redis7.cluster.on",
    )  # fmt: skip
    manager.end(signal.SIGKILL)
    manager.start()
    group = wait_status(aws, "sharded", "available")
    entry = group["ConfigurationEndpoint"]
    client = RedisCluster(host=entry["Address"], port=entry["Port"], socket_timeout=30)
    manager.end(signal.SIGKILL)
    for number in range(50):
        assert client.set(f"key:{number}", number)
    manager.start()
    assert client.get("key:7") == b"7"
    client.close()
    assert wait_status(aws, "sharded", "available")["ClusterEnabled"]


def test_memcached_nodes_come_and_go_and_clients_find_them(aws: Any) -> None:
    aws.create_cache_cluster(
        CacheClusterId="mem", CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=2, Port=free_port()
    )

    def nodes() -> list[str]:
        aws.get_waiter("cache_cluster_available").wait(CacheClusterId="mem", WaiterConfig={"Delay": 1})
        (found,) = aws.describe_cache_clusters(CacheClusterId="mem", ShowCacheNodeInfo=True)["CacheClusters"]
        entry = found["ConfigurationEndpoint"]
        with socket.create_connection((entry["Address"], entry["Port"]), timeout=30) as client:
            client.sendall(b"config get cluster\r\n")
            described = client.recv(4096).decode().splitlines()[2].split()
        ends = [each["Endpoint"] for each in found["CacheNodes"]]
        assert [each.split("|")[1:] for each in described] == [
            [end["Address"], str(end["Port"])] for end in ends
        ]
        return [each["CacheNodeId"] for each in found["CacheNodes"]]

    assert nodes() == ["0001", "0002"]
    aws.modify_cache_cluster(CacheClusterId="mem", NumCacheNodes=3)
    assert nodes() == ["0001", "0002", "0003"]
    aws.modify_cache_cluster(CacheClusterId="mem", NumCacheNodes=2, CacheNodeIdsToRemove=["0002"])
    assert nodes() == ["0001", "0003"]


def test_alarms_reach_a_file(manager: LocalManager) -> None:
    cloudwatch = manager.client("cloudwatch")
    arn = manager.client("sns").create_topic(Name="alerts")["TopicArn"]
    cloudwatch.put_metric_alarm(
        AlarmName="high-cpu", MetricName="CPUUtilization", Namespace="AWS/ElastiCache", Statistic="Average",
        Period=300,
        Threshold=80, ComparisonOperator="GreaterThanThreshold", EvaluationPeriods=1,
        Dimensions=[{"Name": "CacheClusterId", "Value": "prod-001"}], AlarmActions=[arn],
    )  # fmt: skip
    cloudwatch.set_alarm_state(AlarmName="high-cpu", StateValue="ALARM", StateReason="a test")
    file: Path = manager.directory / "topics" / "alerts.jsonl"
    wait_until(file.exists, "the file of the topic")
    wait_until(lambda: r"ALARM: \"high-cpu\"" in file.read_text(), "the alarm")


def test_costs_have_the_form_of_cost_explorer(manager: LocalManager) -> None:
    described = manager.client("ce").get_cost_and_usage(
        TimePeriod={"Start": "2026-12-01", "End": "2026-12-31"}, Granularity="MONTHLY",
        Metrics=["BlendedCost"], GroupBy=[{"Type": "DIMENSION", "Key": "SERVICE"}],
    )  # fmt: skip
    (month,) = described["ResultsByTime"]
    assert month["TimePeriod"] == {"Start": "2026-12-01", "End": "2026-12-31"}


def token(user: str, group_id: str, secret: str = SECRET) -> str:
    """As applications make it."""
    session = botocore.session.get_session()
    session.set_credentials(KEY, secret)
    signer = RequestSigner(
        ServiceId("elasticache"), "local", "elasticache", "v4", session.get_credentials(),
        session.get_component("event_emitter"),
    )  # fmt: skip
    url = f"https://{group_id}/?Action=connect&User={user}"
    request = {"method": "GET", "url": url, "body": {}, "headers": {}, "context": {}}
    signed = signer.generate_presigned_url(request, "connect", expires_in=900, region_name="local")
    return str(signed).removeprefix("https://")


@pytest.fixture(scope="module")
def plain(aws: Any) -> Any:
    """A node group of a replication group that was made without TLS."""
    aws.create_replication_group(
        ReplicationGroupId="open", ReplicationGroupDescription="", CacheNodeType=TYPE, NumCacheClusters=2
    )
    (node_group,) = wait_status(aws, "open", "available")["NodeGroups"]
    return node_group


def test_a_presigned_request_is_a_password(aws: Any, plain: Any) -> None:
    rules = "on ~app:* +@all"
    aws.create_user(
        UserId="app", UserName="app", Engine="redis", AccessString=rules, AuthenticationMode={"Type": "iam"}
    )
    aws.create_user_group(UserGroupId="team", Engine="redis", UserIds=["default", "app"])
    aws.modify_replication_group(ReplicationGroupId="open", UserGroupIdsToAdd=["team"])
    wait_status(aws, "open", "available")
    for endpoint in (plain["PrimaryEndpoint"], plain["NodeGroupMembers"][0]["ReadEndpoint"]):
        client = at(endpoint, username="app", password=token("app", "open"))
        client.get("app:greeting")
        with pytest.raises(redis.exceptions.NoPermissionError):
            client.get("greeting")
        for wrong in (token("app", "open", "guessed"), token("app", "other"), token("default", "open"), "x"):
            with pytest.raises(redis.AuthenticationError):
                at(endpoint, username="app", password=wrong).ping()


@pytest.mark.long
def test_a_group_switches_to_tls_under_load(aws: Any, plain: Any, tls: dict[str, Any]) -> None:
    endpoint = plain["PrimaryEndpoint"]
    at(endpoint).set("greeting", "hello")

    def go_over(mode: str) -> None:
        aws.modify_replication_group(
            ReplicationGroupId="open", TransitEncryptionEnabled=True, TransitEncryptionMode=mode
        )
        assert wait_status(aws, "open", "available")["TransitEncryptionMode"] == mode

    go_over("preferred")
    assert at(endpoint).get("greeting") == at(endpoint, **tls).get("greeting") == b"hello"
    go_over("required")
    assert at(endpoint, **tls).get("greeting") == b"hello"
    with pytest.raises(redis.ConnectionError):
        at(endpoint).ping()
