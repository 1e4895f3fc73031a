"""docs/operate/elasticache-api.md on a real Kubernetes: the manager is a pod, its clusters are others,
and so are clients.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.config import Config

from tests.kubernetes.cluster import MANIFESTS
from tests.kubernetes.namespace import Namespace
from tests.manage.local import KEY, SECRET, LocalManager, wait_status
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.kubernetes]

TYPE = "cache.t4g.micro"
PATIENCE_S = 240.0


@contextmanager
def forwarded(made: Namespace) -> Iterator[Any]:
    """boto3's client of the manager's API, through `kubectl port-forward`."""
    words = [*made.command(), "port-forward", "pod/grapevine-manage-0", ":4566"]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        port = re.search(r":(\d+) ->", process.stdout.readline())
        assert port is not None
        yield boto3.client(
            "elasticache", endpoint_url=f"http://127.0.0.1:{port[1]}", region_name="local",
            aws_access_key_id=KEY, aws_secret_access_key=SECRET,
            config=Config(retries={"max_attempts": 2}, read_timeout=30),
        )  # fmt: skip
        process.terminate()


@pytest.fixture(scope="module")
def namespace(kubeconfig: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Namespace]:
    with ExitStack() as ends:
        directory = tmp_path_factory.mktemp("user")
        made = Namespace(kubeconfig, directory)
        ends.callback(made.close)
        keys = directory / "credentials"
        keys.write_text(f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {SECRET}\n")
        made.kubectl("create", "secret", "generic", "grapevine-manage", f"--from-file=credentials={keys}")
        made.apply(MANIFESTS / "manage")
        made.wait_ready()
        made.start_client()
        yield made


@pytest.fixture
def aws(namespace: Namespace) -> Iterator[Any]:
    with forwarded(namespace) as client:
        yield client


def at(endpoint: dict[str, Any]) -> tuple[str, ...]:
    return ("redis-cli", "-h", endpoint["Address"], "-p", str(endpoint["Port"]))


def available(aws: Any, group_id: str) -> Any:
    return wait_status(aws, group_id, "available", PATIENCE_S)


def test_a_group_lives_as_pods(namespace: Namespace, aws: Any) -> None:
    group = {"ReplicationGroupId": "prod"}
    aws.create_replication_group(
        **group, ReplicationGroupDescription="Production", CacheNodeType=TYPE, NumCacheClusters=2
    )
    (shard,) = available(aws, "prod")["NodeGroups"]
    primary, reader = at(shard["PrimaryEndpoint"]), at(shard["ReaderEndpoint"])
    assert namespace.client(*primary, "set", "greeting", "hello") == "OK\n"
    wait_until(lambda: namespace.client(*reader, "get", "greeting") == "hello\n")

    aws.test_failover(**group, NodeGroupId="0001")
    (after,) = available(aws, "prod")["NodeGroups"]
    roles = [
        {each["CacheClusterId"]: each["CurrentRole"] for each in one["NodeGroupMembers"]}
        for one in (shard, after)
    ]
    assert roles[0] != roles[1]
    assert namespace.client(*primary, "get", "greeting") == "hello\n"

    aws.increase_replica_count(**group, NewReplicaCount=2, ApplyImmediately=True)
    assert len(available(aws, "prod")["MemberClusters"]) == 3
    aws.decrease_replica_count(**group, NewReplicaCount=1, ApplyImmediately=True)
    assert len(available(aws, "prod")["MemberClusters"]) == 2
    wait_until(lambda: "prod-grapevine-2" not in namespace.kubectl("get", "pvc", "-o", "name"))

    family = {"CacheParameterGroupFamily": "redis7", "Description": ""}
    aws.create_cache_parameter_group(CacheParameterGroupName="own", **family)
    pairs = [{"ParameterName": "maxmemory-policy", "ParameterValue": "allkeys-lru"}]
    aws.modify_cache_parameter_group(CacheParameterGroupName="own", ParameterNameValues=pairs)
    aws.modify_replication_group(**group, CacheParameterGroupName="own", CacheNodeType="cache.t4g.small")
    available(aws, "prod")
    assert "maxmemory_policy:allkeys-lru" in namespace.client(*primary, "info", "memory")
    assert namespace.client(*primary, "get", "greeting") == "hello\n"

    aws.delete_replication_group(**group, FinalSnapshotIdentifier="last")
    aws.get_waiter("replication_group_deleted").wait(**group, WaiterConfig={"Delay": 1, "MaxAttempts": 120})
    selector = "--selector=app.kubernetes.io/instance=prod"
    wait_until(lambda: namespace.kubectl("get", "all,pvc,secret,configmap", selector, "-o", "name") == "")

    aws.create_replication_group(
        ReplicationGroupId="again", ReplicationGroupDescription="", SnapshotName="last", NumCacheClusters=1
    )
    (shard,) = available(aws, "again")["NodeGroups"]
    assert namespace.client(*at(shard["PrimaryEndpoint"]), "get", "greeting") == "hello\n"


def test_a_sharded_group_with_tls_outlives_its_manager(namespace: Namespace, aws: Any) -> None:
    group, token = {"ReplicationGroupId": "sharded"}, "ExampleToken1234!"
    aws.create_replication_group(
        **group, ReplicationGroupDescription="", CacheNodeType=TYPE, NumNodeGroups=2, ReplicasPerNodeGroup=1,
        TransitEncryptionEnabled=True, AuthToken=token,
    )  # fmt: skip
    entry = at(available(aws, "sharded")["ConfigurationEndpoint"])
    client = (*entry, "-c", "--tls", "--insecure", "--no-auth-warning", "-a", token)
    assert namespace.client(*client, "set", "greeting", "hello") == "OK\n"
    namespace.kubectl("delete", "pod", "grapevine-manage-0")
    assert namespace.client(*client, "get", "greeting") == "hello\n"
    namespace.kubectl("rollout", "status", "statefulset/grapevine-manage", "--timeout=50s")
    with forwarded(namespace) as anew:
        wanted = {"NodeGroupCount": 3, "ApplyImmediately": True}
        available(anew, "sharded")
        anew.modify_replication_group_shard_configuration(**group, **wanted)
        assert len(available(anew, "sharded")["NodeGroups"]) == 3
        assert namespace.client(*client, "get", "greeting") == "hello\n"


def test_memcached_nodes_come_and_go(namespace: Namespace, aws: Any) -> None:
    cluster = {"CacheClusterId": "mem"}
    aws.create_cache_cluster(**cluster, CacheNodeType=TYPE, Engine="memcached", NumCacheNodes=2)

    def nodes() -> int:
        aws.get_waiter("cache_cluster_available").wait(
            **cluster, WaiterConfig={"Delay": 1, "MaxAttempts": 200}
        )
        (found,) = aws.describe_cache_clusters(**cluster, ShowCacheNodeInfo=True)["CacheClusters"]
        entry = found["ConfigurationEndpoint"]
        script = "printf 'config get cluster\\r\\nquit\\r\\n' >&3; cat <&3"
        ask = f"exec 3<>/dev/tcp/{entry['Address']}/{entry['Port']}; {script}"
        reported = namespace.client("bash", "-c", ask)
        for each in found["CacheNodes"]:
            assert each["Endpoint"]["Address"] in reported
        return reported.count("|11211")

    assert nodes() == 2
    aws.modify_cache_cluster(**cluster, NumCacheNodes=3)
    assert nodes() == 3
    aws.modify_cache_cluster(**cluster, NumCacheNodes=1, CacheNodeIdsToRemove=["0002", "0003"])
    assert nodes() == 1


def test_a_serverless_cache_is_one_server_for_any_client(namespace: Namespace, aws: Any) -> None:
    aws.create_user(
        UserId="app", UserName="app", Engine="valkey", AccessString="on ~app:* +@all", Passwords=["a" * 16]
    )
    aws.create_user_group(UserGroupId="team", Engine="valkey", UserIds=["default", "app"])
    aws.create_serverless_cache(ServerlessCacheName="easy", Engine="valkey", UserGroupId="team")
    found: list[Any] = []

    def is_available() -> bool:
        found[:] = aws.describe_serverless_caches(ServerlessCacheName="easy")["ServerlessCaches"]
        return bool(found[0]["Status"] == "available")

    wait_until(is_available, "the cache", within_s=PATIENCE_S, describe=namespace.troubles)
    tls = ("--tls", "--insecure", "--no-auth-warning", "--user", "app", "-a", "a" * 16)
    assert namespace.client(*at(found[0]["Endpoint"]), *tls, "set", "app:1", "hello") == "OK\n"
    reader = at(found[0]["ReaderEndpoint"])
    wait_until(lambda: namespace.client(*reader, *tls, "get", "app:1") == "hello\n")
    assert namespace.client(*reader, *tls, "get", "other").startswith("NOPERM")


def test_a_manager_elsewhere_reaches_pods_through_the_api_server(
    namespace: Namespace, tmp_path: Path
) -> None:
    manager = LocalManager(tmp_path / "managed")
    manager.start("--kubernetes", "--namespace", namespace.name, KUBECONFIG=str(namespace.kubeconfig))
    try:
        aws = manager.client()
        one = {"CacheClusterId": "one"}
        aws.create_cache_cluster(**one, CacheNodeType=TYPE, Engine="redis", Port=6400)
        aws.get_waiter("cache_cluster_available").wait(**one, WaiterConfig={"Delay": 1, "MaxAttempts": 200})
        (found,) = aws.describe_cache_clusters(**one, ShowCacheNodeInfo=True)["CacheClusters"]
        assert namespace.client(*at(found["CacheNodes"][0]["Endpoint"]), "set", "greeting", "hello") == "OK\n"
        aws.create_snapshot(**one, SnapshotName="monday")
        aws.get_waiter("cache_cluster_available").wait(**one, WaiterConfig={"Delay": 1, "MaxAttempts": 200})
        (snapshot,) = aws.describe_snapshots(SnapshotName="monday")["Snapshots"]
        assert snapshot["SnapshotStatus"] == "available"
    finally:
        manager.end()


def test_a_manager_elsewhere_backs_up_nodes_that_go_by_name(namespace: Namespace, tmp_path: Path) -> None:
    manager = LocalManager(tmp_path / "managed")
    manager.start("--kubernetes", "--namespace", namespace.name, KUBECONFIG=str(namespace.kubeconfig))
    try:
        aws, group = manager.client(), {"ReplicationGroupId": "named"}
        aws.create_replication_group(
            **group, ReplicationGroupDescription="", CacheNodeType=TYPE, NumNodeGroups=2,
            ReplicasPerNodeGroup=1,
        )  # fmt: skip
        entry = at(available(aws, "named")["ConfigurationEndpoint"])
        assert f".named-grapevine.{namespace.name}.svc." in namespace.client(*entry, "get", "greeting")
        assert namespace.client(*entry, "-c", "set", "greeting", "hello") == "OK\n"

        aws.create_snapshot(**group, SnapshotName="monday")
        available(aws, "named")
        (snapshot,) = aws.describe_snapshots(SnapshotName="monday")["Snapshots"]
        assert snapshot["SnapshotStatus"] == "available"
    finally:
        manager.end()
