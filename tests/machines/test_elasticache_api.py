"""The recipes of docs/operate/elasticache-api.md, word for word with the aws CLI, in a network namespace."""

import shutil
import time
from contextlib import ExitStack, closing, contextmanager

import boto3
import pytest

from chaos.hosts import HUB, inside
from tests.machines.recipes import commands
from tests.support import s3_store
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.machines,
    pytest.mark.skipif(not shutil.which("aws"), reason="the aws CLI is not installed"),
]

API = "http://127.0.0.1:4566"
CLI = "redis-cli -h 127.64.0.1 --tls --cacert .managed/tls/ca.crt --no-auth-warning"
WITH_TOKEN = f"{CLI} -a ExampleToken1234!"


@contextmanager
def managing(station, command="grapevine manage"):
    """Runs the manager, and the page's first block, which creates the group `prod`."""
    _, endpoint, key, *create = commands("elasticache-api", "ElastiCache API")
    with station.serving(command, "ready ("):
        station.run(f"{endpoint}\n{key}\n")
        assert station.succeeds(*create).endswith("OK\n")
        yield


def settled(station):
    """Waits as the user of AWS would, because a group takes one change at a time."""

    def states():
        found = {each["Status"] for each in api.describe_replication_groups()["ReplicationGroups"]}
        return found | {each["CacheClusterStatus"] for each in api.describe_cache_clusters()["CacheClusters"]}

    secret = (station.home / ".managed/owner.key").read_text().strip()
    keys = {"aws_access_key_id": "owner", "aws_secret_access_key": secret}
    with inside(HUB), closing(boto3.client("elasticache", "local", endpoint_url=API, **keys)) as api:
        wait_until(lambda: states() == {"available"} or time.sleep(1), within_s=240, describe=states)


def follow(station, lines):
    for line in lines:
        station.run(f"{line}\n")
        if line.startswith("aws elasticache") and "-user" not in line.split()[2]:
            settled(station)


def test_groups_and_their_changes(station):
    with managing(station):
        follow(station, commands("elasticache-api", "More commands"))
        follow(station, commands("elasticache-api", "Auto scaling"))
        assert station.run(f"{WITH_TOKEN} get greeting") == "hello\n"


def test_tokens(station):
    with managing(station):
        follow(station, commands("elasticache-api", "Tokens instead of passwords"))
        assert "hello" not in station.run(f"{WITH_TOKEN} get greeting")


def test_a_migration_and_a_second_region(station):
    with (
        station.serving("redis-server --port 6390 --save ''", "Ready to accept"),
        managing(station, "grapevine manage --other-region west"),
    ):
        station.succeeds("redis-cli -p 6390 set moved yes", f"{WITH_TOKEN} flushall")
        query = "--replication-group-id prod --query 'ReplicationGroups[0].ARN' --output text"
        arn = station.run(f"aws elasticache describe-replication-groups {query}").strip()
        export, test, start, complete, tag = commands("elasticache-api", "Online migration", {"$ARN": arn})
        follow(station, [export, tag, test])
        station.run(start)
        wait_until(
            lambda: "in sync" in station.run("aws elasticache describe-events", quiet=True), within_s=120
        )
        follow(station, [complete])
        assert station.run(f"{WITH_TOKEN} get moved") == "yes\n"
        *join, fail_over = commands("elasticache-api", "Global datastores")
        follow(station, join)
        station.run(
            "aws elasticache wait replication-group-available --region west --replication-group-id prod-west"
        )
        station.run(fail_over)
        wait_until(lambda: "READONLY" in station.run(f"{WITH_TOKEN} set a 1", quiet=True), within_s=120)
        assert station.run(f"{WITH_TOKEN} get moved") == "yes\n"


@s3_store.needs_store
def test_snapshots_and_the_backup_of_the_manager(station, tmp_path):
    (station.home / ".aws").mkdir()
    keys = f"aws_access_key_id={s3_store.KEY}\naws_secret_access_key={s3_store.SECRET}\n"
    (station.home / ".aws/credentials").write_text(f"[store]\n{keys}")
    values = {"DIR": ".managed", "NEW": "new", "/backups/": f"{station.home}/"}
    backup, restore = commands("elasticache-api", "Backup of the manager", values)
    with ExitStack() as stack:
        with inside(HUB):
            store = f"http://127.0.0.1:{stack.enter_context(s3_store.seaweedfs(tmp_path))}"
        manage, *copy = commands("elasticache-api", "Snapshots in S3", {"https://s3.example.com": store})
        stack.enter_context(managing(station, f"env {manage}"))
        follow(
            station, ["aws elasticache create-snapshot --replication-group-id prod --snapshot-name monday"]
        )
        station.run(copy[0])
        wait_until(
            lambda: "Export of snapshot" in station.run("aws elasticache describe-events", quiet=True),
            within_s=120,
        )
        follow(station, copy[1:])
        query = "--query 'ReplicationGroups[0].NodeGroups[0].PrimaryEndpoint.Address' --output text"
        host = station.run(f"aws elasticache describe-replication-groups --replication-group-id copy {query}")
        assert station.run(f"redis-cli -h {host.strip()} get greeting") == "hello\n"
        station.succeeds(backup, restore)
    assert "monday" in (station.home / "new/state.json").read_text()
