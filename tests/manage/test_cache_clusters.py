"""Single nodes, replicas, messages and the manager's backup, with real processes and boto3's waiters."""

import base64
import signal
import ssl
from contextlib import closing
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
import redis
from botocore.exceptions import WaiterError
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding
from pymemcache import Client

from tests.cluster.local import grapevine
from tests.manage.local import running_manager
from tests.manage.served import TOKEN, TYPE, at
from tests.manage.subscriber import received_messages

pytestmark = pytest.mark.slow
PROD = {"ReplicationGroupId": "prod"}


@pytest.fixture(scope="module")
def manager(tmp_path_factory):
    with running_manager(tmp_path_factory.mktemp("manage") / "managed") as running:
        yield running


@pytest.fixture(scope="module")
def aws(manager):
    return manager.client()


def wait(aws, waiter, **which):
    aws.get_waiter(waiter).wait(**which, WaiterConfig={"Delay": 0.2, "MaxAttempts": 450})


def endpoint_of(aws, cluster):
    wait(aws, "cache_cluster_available", CacheClusterId=cluster)
    (found,) = aws.describe_cache_clusters(CacheClusterId=cluster, ShowCacheNodeInfo=True)["CacheClusters"]
    return found["CacheNodes"][0]["Endpoint"]


@pytest.mark.extended
def test_single_nodes_have_the_protection_that_was_asked_for(manager, aws):
    secure = {"CacheNodeType": TYPE, "TransitEncryptionEnabled": True}
    own = {"CacheParameterGroupName": "own"}

    def rename(pairs):
        values = [{"ParameterName": "rename-commands", "ParameterValue": pairs}]
        aws.modify_cache_parameter_group(**own, ParameterNameValues=values)

    aws.create_cache_parameter_group(**own, CacheParameterGroupFamily="redis7", Description="d")
    rename("echo say")
    for wrong in ("nothing say", "echo get", "echo a keys a", "auth login"):
        with pytest.raises(aws.exceptions.InvalidParameterValueException):
            rename(wrong)
    aws.create_cache_cluster(CacheClusterId="one", Engine="redis", AuthToken=TOKEN, **own, **secure)
    aws.create_cache_cluster(CacheClusterId="mem", Engine="memcached", **secure)
    one, mem, ca = endpoint_of(aws, "one"), endpoint_of(aws, "mem"), str(manager.directory / "tls" / "ca.crt")
    for lacking in ({"password": TOKEN}, {"ssl": True, "ssl_ca_certs": ca}):
        with at(one, **lacking) as client, pytest.raises(redis.ConnectionError):
            client.ping()
    with at(one, password=TOKEN, ssl=True, ssl_ca_certs=ca) as client:
        assert client.info()["maxmemory_policy"] == "volatile-lru"
        assert client.execute_command("SAY", "x") == b"x"
    context = ssl.create_default_context(cafile=ca)
    with closing(Client((mem["Address"], mem["Port"]), tls_context=context, timeout=30)) as client:
        assert client.set("key", "value", noreply=False)


@pytest.mark.extended
def test_a_broken_snapshot_file_ends_the_waiter(manager, aws):
    (manager.directory / "buckets" / "b").mkdir(parents=True)
    (manager.directory / "buckets" / "b" / "dump.rdb").write_bytes(b"REDIS0009\xfe\x00\x00\x03ke")
    aws.create_cache_cluster(
        CacheClusterId="bad", CacheNodeType=TYPE, SnapshotArns=["arn:aws:s3:::b/dump.rdb"]
    )
    with pytest.raises(WaiterError, match="restore-failed"):
        endpoint_of(aws, "bad")
    aws.delete_cache_cluster(CacheClusterId="bad")
    wait(aws, "cache_cluster_deleted", CacheClusterId="bad")


@pytest.mark.extended
def test_subscribers_get_signed_messages_and_links_that_work(manager):
    sns = manager.client("sns")
    confirmation, greeting, _ = received_messages(sns, "2")
    with urlopen(greeting["SigningCertURL"]) as page:
        key = x509.load_pem_x509_certificate(page.read()).public_key()
    names = ("Message", "MessageId", "Subject", "Timestamp", "TopicArn", "Type")
    text = "".join(f"{name}\n{greeting[name]}\n" for name in names).encode()
    key.verify(base64.b64decode(greeting["Signature"]), text, padding.PKCS1v15(), hashes.SHA256())
    for forged in (
        confirmation["SubscribeURL"] + "0",
        f"{manager.url}/subscription?Action=ListSubscriptions&Version=2010-03-31",
    ):
        with pytest.raises(HTTPError) as refused:
            urlopen(forged)
        refused.value.close()
    for link, left in ((confirmation["SubscribeURL"], 1), (greeting["UnsubscribeURL"], 0)):
        urlopen(link).close()
        assert len(sns.list_subscriptions()["Subscriptions"]) == left


@pytest.mark.long
def test_a_group_keeps_its_data_through_replicas_tokens_and_the_loss_of_its_manager(tmp_path):
    def pings(password):
        with at(endpoint_of(aws, "prod-001"), password=password, protocol=2) as client:
            try:
                return client.ping()
            except redis.AuthenticationError:
                return False

    directory, backup = tmp_path / "managed", str(tmp_path / "backup")
    with running_manager(directory, "--stop-clusters") as manager:
        aws = manager.client()
        aws.create_replication_group(
            **PROD, ReplicationGroupDescription="d", CacheNodeType=TYPE, NumCacheClusters=2
        )
        wait(aws, "replication_group_available", **PROD)
        with at(endpoint_of(aws, "prod-001")) as client:
            client.set("key", "value")
        aws.create_cache_cluster(CacheClusterId="reader", **PROD)
        reader = endpoint_of(aws, "reader")
        aws.delete_cache_cluster(CacheClusterId="prod-002", FinalSnapshotIdentifier="last")
        wait(aws, "cache_cluster_deleted", CacheClusterId="prod-002")
        assert endpoint_of(aws, "reader") == reader
        for strategy, without in (("ROTATE", True), ("SET", False)):
            aws.modify_replication_group(**PROD, AuthToken=TOKEN, AuthTokenUpdateStrategy=strategy)
            assert (pings(TOKEN), pings(None)) == (True, without)

        assert grapevine("manage", "--dir", str(directory), "--backup", backup).returncode == 0
        manager.end(signal.SIGTERM)
        restore = ("manage", "--dir", str(directory), "--network", manager.network, "--restore", backup)
        assert "exists" in grapevine(*restore).stderr
        directory.rename(tmp_path / "lost")
        assert "prod: starts from snapshot last" in grapevine(*restore).stdout
        manager.start()
        with at(endpoint_of(aws, "reader"), password=TOKEN) as client:
            assert (client.get("key"), pings(None)) == (b"value", False)
        aws.delete_replication_group(**PROD)
        wait(aws, "replication_group_deleted", **PROD)
