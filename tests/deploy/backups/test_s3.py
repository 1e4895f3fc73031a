"""Backups to and from a real S3-compatible store, also when it fails in the middle."""

from __future__ import annotations

import itertools
import json
import random
import shutil
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import redis
import trio
from botocore.exceptions import ClientError
from botocore.retries.standard import ExponentialBackoff

from client.connection import Connection
from client.errors import Failed
from deploy.backups.backup import save
from deploy.backups.backup_files import files_with, find_source
from deploy.backups.kept_backups import copy
from deploy.backups.missing_keys import restore_missing
from deploy.backups.restore import RestoreWish, fill, restore
from deploy.backups.verify import verify
from deploy.commands.backups import stored_listing
from manage import buckets
from manage.settings import ManagerSettings
from manage.wire.faults import Fault
from node.backups import object_store, offsite, offsite_job, scheduler
from node.backups.local_backup import make_kept
from node.backups.object_store import ObjectStore, StoreError
from node.backups.restore_order import INTO_EMPTY, RestoreOrder
from node.backups.s3_backup import S3Target, inspect_backup
from node.config.config import Config
from node.persistence.file_keys import FileKeys
from tests.cluster.backups import DEBUG, digest, restored
from tests.cluster.local import grapevine, running_cluster
from tests.manage.local import running_manager, wait_status
from tests.support.in_process import call, start_node
from tests.support.manifests import WHOLE
from tests.support.s3_store import BUCKET, FaultyProxy, needs_store, seaweedfs, store_at, using
from tests.support.waiting import until, wait_until

pytestmark = [pytest.mark.slow, needs_store, pytest.mark.extended]

LARGE = random.Random(1).randbytes(6 << 20)  # two parts
DAY_S = 86_400
PREFIXES = itertools.count()
in_thread = trio.to_thread.run_sync


@pytest.fixture(scope="module")
def store_port(tmp_path_factory):
    with seaweedfs(tmp_path_factory.mktemp("store")) as port:
        yield port


@pytest.fixture(scope="module")
def store(store_port):
    """A client that bypasses the proxy."""
    return store_at(store_port)


@pytest.fixture(scope="module")
def shared_proxy(store_port):
    made = FaultyProxy(store_port)
    with using(made.port):
        yield made, store_at(made.port)
    made.close()


@pytest.fixture(autouse=True)
def proxy(shared_proxy, monkeypatch):
    """Commands in this process share one client, and retry without pauses."""
    made, client = shared_proxy
    made.fault, made.requests = lambda _: "", []
    monkeypatch.setattr(ExponentialBackoff, "delay_amount", lambda *_: 0)
    monkeypatch.setattr(object_store, "PAUSE_S", 0)
    for module in (
        "deploy.backups.backup_directory",
        "deploy.backups.backup_files",
        "deploy.backups.kept_backups",
    ):
        monkeypatch.setattr(f"{module}.ObjectStore", lambda: client)
    for module in (offsite_job, buckets):
        monkeypatch.setattr(module, "ObjectStore", lambda: client)
    return made


@pytest.fixture
def url():
    return BUCKET / f"test {next(PREFIXES)}+ü" / "monday"


@pytest.fixture
def key_file(tmp_path):
    (tmp_path / "key").touch(0o600)
    (tmp_path / "key").write_text("ab" * 32 + "\n")
    return str(tmp_path / "key")


@pytest.fixture
async def node(nursery, tmp_path):
    """The address of a node with one key."""
    _, address = await start_node(nursery, tmp_path, "rdbcompression=no")
    await ask(address, "SET", "key", "small")
    return address


async def ask(address, *words):
    connection = await Connection.open(address)
    try:
        return await connection.request(*words, timeout_ms=60_000)
    finally:
        connection.abandon()


async def load(address, *places, key_file=""):
    """Replaces the node's data, and returns its key."""
    await call(address, "FLUSHALL")
    await fill(address, await in_thread(find_source, places, files_with(key_file)), Mock())
    return await ask(address, "GET", "key")


def failing(pattern, fault, times=sys.maxsize):
    """A fault for the first so many requests that contain all words of `pattern`."""
    seen = itertools.count()
    return lambda request: fault if all(w in request for w in pattern.split()) and next(seen) < times else ""


def names(store, url):
    return sorted(each.url.name for each in store.below(url)[0])


def refusal(*places, key_file=""):
    reporter = Mock()
    assert verify(places, None, reporter, key_file) == 1
    (text,) = reporter.failed.call_args.args
    assert "\n" not in text
    return text


STEPS = ("GET list-type", "POST ?uploads", "PUT partNumber", "POST uploadId", "HEAD", "PUT manifest.json")


@pytest.mark.parametrize("fault", ["503", "drop", "lose"])
async def test_a_backup_survives_one_fault_at_every_step(node, url, proxy, store, fault):
    faults = [failing(step, fault, 1) for step in STEPS]
    proxy.fault = lambda request: "".join(each(request) for each in faults)
    await save(node, url, Mock())
    assert not any(each(step) for each, step in zip(faults, STEPS, strict=True)), "a fault was not met"
    assert await load(node, url) == b"small"
    assert store.unfinished_uploads(url) == []


@pytest.mark.parametrize("fault", ["507", "gone"])
@pytest.mark.parametrize("step", STEPS)
async def test_a_store_that_keeps_failing_has_no_backup_and_takes_the_next(
    node, url, proxy, store, step, fault
):
    if fault == "gone":  # it does not even answer the requests that clean up
        proxy.fault = lambda _: "drop" if any(map(failing(step, "drop"), proxy.requests)) else ""
    else:
        proxy.fault = failing(step, fault)
    with pytest.raises(StoreError, match=r"^cannot (list|read|write) s3://backups/.* at 127.0.0.1: .*\Z"):
        await save(node, url, Mock())
    proxy.fault = lambda _: ""
    assert str(url) in await in_thread(refusal, url)
    if fault != "gone" and "manifest" not in step:
        assert (names(store, url), store.unfinished_uploads(url)) == ([], [])
    manifest = await save(node, url, Mock())
    assert names(store, url) == ["manifest.json", manifest.shards[0].file]
    assert store.unfinished_uploads(url) == []


@pytest.mark.parametrize("encrypted", [False, True])
async def test_large_files_travel_in_parts_and_continue_after_faults(
    node, url, proxy, store, key_file, encrypted
):
    key_file = key_file if encrypted else ""
    await ask(node, "SET", "key", LARGE)
    proxy.fault = failing("partNumber=2", "flip")
    with pytest.raises(StoreError, match="cannot write"):
        await save(node, url, Mock(), key_file)
    proxy.fault = failing("partNumber=2", "drop", 1)
    manifest = await save(node, url, Mock(), key_file)
    stored = b"".join(store.read(url / manifest.shards[0].file, 1 << 20))
    assert (LARGE[:100] in stored) != encrypted
    proxy.fault = failing("GET .rdb", "cut", 8)
    assert await load(node, url, key_file=key_file) == LARGE
    for fault in ("flip", "500"):
        faults = iter(["cut"])
        proxy.fault = lambda request, a=faults, b=fault: next(a, b) if ".rdb" in request else ""
        with pytest.raises(Failed, match=manifest.shards[0].file):
            await load(node, url, key_file=key_file)

        async def is_empty():
            return await call(node, "DBSIZE") == 0

        await until(is_empty)


@pytest.fixture
def patient(monkeypatch):
    """A client of the proxy without a limit of attempts."""
    monkeypatch.delenv("AWS_MAX_ATTEMPTS")
    return ObjectStore()


@pytest.mark.parametrize("fault", ["500", "503", "drop", "cut"])
def test_many_shards_outlast_more_failures_than_botocore_allows(url, proxy, store, patient, fault):
    store.create(url, b"x")  # half of it is nothing, so a download that is cut gains no ground
    proxy.fault = failing("GET", fault, 200)
    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(lambda _: list(patient.read(url, 10)), range(8))) == [[b"x"]] * 8
    assert len(proxy.requests) == 208


def test_patience_ends_and_a_refusal_needs_none(url, proxy, patient, monkeypatch):
    monkeypatch.setattr(object_store, "PATIENCE_S", 0.1)
    for fault, is_repeated in (("503", True), ("403", False), ("507", False)):
        proxy.fault, proxy.requests = failing("PUT", fault), []
        with pytest.raises(StoreError, match="cannot write"):
            patient.create(url, b"x")
        assert (len(proxy.requests) > 1) == is_repeated


def test_a_conflict_at_a_conditional_write_is_retried(url, proxy, store, patient):
    proxy.fault = failing("PUT", "409", 3)
    patient.create(url, b"x")
    assert list(store.read(url, 10)) == [b"x"]


def test_the_profiles_limit_of_attempts_counts(url, proxy, tmp_path, monkeypatch):
    monkeypatch.delenv("AWS_MAX_ATTEMPTS")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    (tmp_path / "config").write_text("[default]\nmax_attempts = 4\n")
    proxy.fault = failing("GET", "503")
    with pytest.raises(StoreError):
        ObjectStore().below(url)
    assert len(proxy.requests) == 4


async def test_keys_are_replaced_only_when_the_store_is_needed_no_more(
    node, url, proxy, key_file, tmp_path, monkeypatch
):
    await save(node, url, Mock(), key_file)
    await ask(node, "SET", "key", "newer")
    reporter, wish = Mock(), RestoreWish(RestoreOrder(replaces=True, databases=frozenset({0})))
    replace_keys = partial(in_thread, partial(restore, node, [url], None, reporter, key_file, wish=wish))

    proxy.fault = failing("GET .rdb", "503")
    assert (await replace_keys(), await ask(node, "GET", "key")) == (1, b"newer")
    proxy.fault = lambda _: ""
    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "TemporaryFile", lambda **more: (tmp_path / "gone" / "file").open("wb"))
        assert (await replace_keys(), await ask(node, "GET", "key")) == (1, b"newer")
    assert reporter.failed.call_args.args[0].endswith("TMPDIR chooses its place. Nothing was changed")

    proxy.requests.clear()
    proxy.fault = lambda _: "drop" if any(".rdb" in each for each in proxy.requests[:-1]) else ""
    assert (await replace_keys(), await ask(node, "GET", "key")) == (0, b"small")


@pytest.mark.parametrize("disk", [Mock(return_value=Mock(free=100)), Mock(side_effect=FileNotFoundError)])
async def test_a_backup_that_would_fill_the_disk_is_read_from_the_store(
    node, url, key_file, monkeypatch, disk
):
    await save(node, url, Mock(), key_file)
    await ask(node, "SET", "key", "newer")
    monkeypatch.setattr(shutil, "disk_usage", disk)
    monkeypatch.setattr(tempfile, "TemporaryFile", Mock(side_effect=AssertionError))

    reporter = Mock()
    wish = RestoreWish(RestoreOrder(replaces=True))
    assert await in_thread(partial(restore, node, [url], None, reporter, key_file, wish=wish)) == 0
    assert await ask(node, "GET", "key") == b"small"
    assert "the load depends on the store" in reporter.note.call_args_list[0].args[0]


async def test_missing_keys_come_from_an_encrypted_backup(node, url, key_file):
    await save(node, url, Mock(), key_file)
    await ask(node, "DEL", "key")
    assert (
        await in_thread(partial(restore_missing, node, [url], None, Mock(), key_file, order=INTO_EMPTY)) == 0
    )
    assert await ask(node, "GET", "key") == b"small"


async def test_a_download_by_another_tool_is_a_backup_directory(node, url, store, key_file, tmp_path):
    await save(node, url, Mock(), key_file)
    assert "it is encrypted with key" in await in_thread(refusal, url)
    (tmp_path / "copy").mkdir()
    for name in names(store, url):
        (tmp_path / "copy" / name).write_bytes(b"".join(store.read(url / name, 1 << 20)))
    assert await load(node, tmp_path / "copy", key_file=key_file) == b"small"
    (tmp_path / "copy" / "manifest.json").unlink()
    assert "was never finished" in refusal(tmp_path / "copy", key_file=key_file)


async def test_snapshot_files_of_other_servers_are_restored_by_key_or_prefix(node, url, store, tmp_path):
    await save(node, tmp_path / "local", Mock())
    store.create(url / "dump.rdb", (tmp_path / "local" / "shard-1.rdb").read_bytes())
    assert await load(node, url) == await load(node, url / "dump.rdb") == b"small"
    assert "neither a backup nor" in await in_thread(refusal, url / "dump.rdb", url / "other.rdb")


async def test_nothing_is_overwritten(node, url, store, proxy):
    slow = S3Target(store, url, FileKeys())
    proxy.fault = failing("PUT manifest.json", "501", 1)  # a store without conditional writes
    await save(node, url, Mock())
    before = names(store, url)
    for place in (url, BUCKET / url.key.partition("/")[0]):
        with pytest.raises(Failed, match="already exists"):
            await save(node, place, Mock())
    slow.begin()
    slow.create(slow.file_name(1), 0).finish()
    with pytest.raises(Failed, match="another backup was written"):
        slow.commit(WHOLE)
    slow.discard()
    with pytest.raises(StoreError, match="already exists"):
        store.create(url / "manifest.json", b"{}")
    assert names(store, url) == before
    assert await load(node, url) == b"small"


async def test_a_listing_shows_what_can_be_restored(node, url, store, capsys):
    await make_kept([node], "kept")
    assert await in_thread(copy, node, "kept", url / "a", Mock(), "") == 0
    for name, lost in (("b", ""), ("c", "manifest.json")):
        manifest = await save(node, url / name, Mock())
        store.delete(url / name / (lost or manifest.shards[0].file))
    survivors = replace(WHOLE, shards=(), lost_slots="0-16383")
    store.create(url / "d" / "manifest.json", survivors.to_text().encode())
    assert await in_thread(partial(stored_listing, url, Mock(), "", as_json=True)) == 0
    states = {each["name"][-1]: each["state"].split()[0] for each in json.loads(capsys.readouterr().out)}
    assert states == {"a": "whole", "b": "missing", "c": "unfinished", "d": "lacks"}
    assert "is missing, with slots" in await in_thread(refusal, url / "b")
    assert await load(node, url / "a") == b"small"


@pytest.mark.parametrize(
    ("variable", "value", "text"),
    [
        ("AWS_SECRET_ACCESS_KEY", "wrong", "check AWS_ACCESS_KEY_ID"),
        ("AWS_PROFILE", "none", "profile"),
        ("AWS_ENDPOINT_URL_S3", "127.0.0.1:1", "Invalid endpoint"),
        ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1", "check AWS_ENDPOINT_URL_S3"),
    ],
)
def test_wrong_settings_are_explained(monkeypatch, variable, value, text):
    monkeypatch.setenv(variable, value)
    with pytest.raises(StoreError, match=text):
        ObjectStore().below(BUCKET)


async def test_retention_counts_only_whole_backups_of_this_cluster(
    nursery, tmp_path, url, store, proxy, monkeypatch
):
    monkeypatch.setattr(scheduler, "run_job", offsite_job.perform)
    _, address = await start_node(nursery, tmp_path)
    now_s = time.time() // DAY_S * DAY_S + 3 * 3600
    config = Config.load(None, ["snapshot-retention-limit=2", f"snapshot-target={url}"])
    schedule = partial(
        scheduler.Scheduler, config, lambda: address, lambda: None, lambda: False, now_s=lambda: now_s
    )
    others = ["automatic-2001-01-01-0123abcd", "manual"]
    for name in others:
        await save(address, url / name, Mock())
    watching, days = schedule(), []
    for fault in ("", "PUT manifest", "", "PUT partNumber", "DELETE", ""):
        proxy.fault = failing(fault, "403") if fault else lambda _: ""
        now_s += DAY_S
        days.append(f"automatic-{datetime.fromtimestamp(now_s, UTC):%Y-%m-%d}")
        await watching.tick()
        assert dict(watching.info_fields())["grapevine_backup_last_status"] == (
            "err" if "PUT" in fault else "ok"
        )
        left = {name for name in days if names(store, url / name)}
        assert left == {
            days[number] for number in ([0], [0, 1], [0, 2], [0, 2], [0, 2, 4], [4, 5])[len(days) - 1]
        }
    assert not any(inspect_backup(store, url / name, FileKeys()).problem for name in others)
    for hours in (0, 2):  # a successor, within the window and after it
        now_s += hours * 3600
        proxy.requests.clear()
        await (successor := schedule()).tick()
        assert dict(successor.info_fields()) == dict(watching.info_fields())
        assert {request.split()[0] for request in proxy.requests} == {"GET"}


async def test_an_unreadable_manifest_stops_no_backup_and_replaces_none(node, url, store, proxy):
    def job(day):
        return offsite.Job(str(url), 2, "", f"automatic-2027-01-0{day}", [(node.host, node.port)])

    for day in (1, 2):
        assert not (await offsite_job.perform(job(day))).error
    proxy.fault = failing("GET 01-02/manifest", "403")
    result = await offsite_job.perform(job(3))
    assert (result.error, ["01-02 does not count" in each for each in result.warnings]) == ("", [True])
    assert all(names(store, url / job(day).name) for day in (1, 2, 3))


async def test_a_cancelled_job_ends_its_process_and_its_upload(node, url, store, proxy):
    job = offsite.Job(str(url), 1, "", "automatic-2027-01-01", [(node.host, node.port)])
    release = threading.Event()
    proxy.fault = lambda request: "drop" if "partNumber" in request and release.wait() else ""
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(offsite.run_job, job)
            await until(lambda: any("partNumber" in each for each in proxy.requests), within_s=120)
            nursery.cancel_scope.cancel()
        await until(lambda: not store.unfinished_uploads(url))
    finally:
        release.set()


@pytest.mark.long
def test_a_new_cluster_starts_from_the_automatic_backup_of_a_lost_one(tmp_path, url, key_file):
    """With passwords, TLS, a log on disk, encrypted files and two shards."""
    now = datetime.now(UTC)
    keys = f"encryption-key-file={key_file}"
    window = f"snapshot-window={now - timedelta(hours=1):%H:%M}-{now + timedelta(hours=1):%H:%M}"
    settings = (*DEBUG, keys, window, f"snapshot-target={url}")
    with running_cluster(tmp_path / "lost", shards=2, replicas=0, settings=settings) as cluster:
        with cluster.client() as client:
            for number in range(50):
                client.set(f"key:{number}", number)
        before, first = digest(cluster), cluster.node(cluster.port)
        first.config_set("snapshot-retention-limit", 1)
        wait_until(
            lambda: first.info("persistence").get("grapevine_backup_last_time"),
            within_s=120,
            describe=cluster.logs,
        )
        done = grapevine("backup", "--port", str(cluster.port), "--to", str(url / "manual"))
        assert done.returncode == 0, done.stderr
        assert not list(cluster.directory.glob("*/backups"))
    listed = grapevine("backups", "--from", str(url), "--json", "--encryption-key-file", key_file)
    found = json.loads(listed.stdout)
    assert [(each["keys"], each["shards"], each["state"]) for each in found] == [(50, 2, "whole")] * 2
    assert "/automatic-" in found[0]["name"]
    with restored(tmp_path / "new", "--set", keys, shards=1, restore=found[0]["name"]) as cluster:
        assert digest(cluster) == before


@pytest.mark.parametrize("step", ["PUT 0002.rdb", "POST 0002.rdb?uploadId", "POST 0001.rdb?uploadId"])
def test_an_export_has_all_shards_or_none(saved, url, store, proxy, step):
    settings = Mock(ManagerSettings, snapshot_directory=lambda _: saved)
    snapshot = SimpleNamespace(group=SimpleNamespace(encrypts=False), folder="", export=str(url / "a"))
    request = {"TargetBucket": url.bucket, "TargetSnapshotName": (url / "a").key}
    proxy.fault = failing(step, "500")
    with pytest.raises(StoreError):
        buckets.export_snapshot(settings, snapshot)
    assert (names(store, url), store.unfinished_uploads(url)) == ([], [])
    proxy.fault = lambda _: ""
    buckets.check_store("CopySnapshot", request)
    buckets.export_snapshot(settings, snapshot)
    for number in (1, 2):
        exported = b"".join(store.read(url / f"a-000{number}.rdb", 1 << 20))
        assert exported == (saved / f"shard-{number}.rdb").read_bytes()
    with pytest.raises(Fault, match="already exists"):
        buckets.check_store("CopySnapshot", request)


@pytest.mark.parametrize(
    ("operation", "fields", "text"),
    [
        ("CopySnapshot", {"TargetBucket": "no-bucket", "TargetSnapshotName": "a"}, "create the bucket"),
        ("CopySnapshot", {"TargetBucket": "a b", "TargetSnapshotName": "a"}, "not the name of a bucket"),
        ("CreateCacheCluster", {"SnapshotArns": ["arn:aws:s3:::backups/none.rdb"]}, "does not exist"),
        ("CreateCacheCluster", {"SnapshotArns": ["arn:aws:s3:::backups/../a"]}, "BUCKET/KEY"),
        ("CreateServerlessCache", {"SnapshotArnsToRestore": ["arn:aws:s3:::backups/none"]}, "does not exist"),
    ],
)
def test_the_manager_refuses_what_the_store_lacks(operation, fields, text):
    assert buckets.names_store(operation, fields)
    with pytest.raises(Fault, match=text):
        buckets.check_store(operation, fields)


@pytest.mark.long
def test_the_api_exports_a_snapshot_and_creates_a_group_from_it(tmp_path, proxy):
    def create(name, **more):
        client.create_replication_group(
            ReplicationGroupId=name, ReplicationGroupDescription=name, CacheNodeType="cache.t4g.micro", **more
        )
        endpoint = wait_status(client, name, "available", 300)["NodeGroups"][0]["PrimaryEndpoint"]
        return redis.Redis(endpoint["Address"], endpoint["Port"])

    def wait_available():
        wait_until(
            lambda: client.describe_snapshots()["Snapshots"][0]["SnapshotStatus"] == "available", within_s=120
        )

    export = {"SourceSnapshotName": "monday", "TargetSnapshotName": "api", "TargetBucket": BUCKET.bucket}
    with running_manager(tmp_path / "manager", "--s3") as manager:
        client = manager.client()
        with create("old", AtRestEncryptionEnabled=True) as old:
            old.set("key", "value")
        client.create_snapshot(ReplicationGroupId="old", SnapshotName="monday")
        wait_available()
        for fault, outcome in ((failing("PUT", "403"), "failed: cannot write"), (lambda _: "", "succeeded")):
            proxy.fault = fault
            assert client.copy_snapshot(**export)["Snapshot"]["SnapshotStatus"] == "exporting"
            wait_available()
            assert f"s3://backups/api-*.rdb {outcome}" in json.dumps(
                client.describe_events()["Events"], default=str
            )
        with pytest.raises(ClientError, match="already exists"):
            client.copy_snapshot(**export)
        with create("new", SnapshotArns=["arn:aws:s3:::backups/api-0001.rdb"]) as new:
            assert new.get("key") == b"value"
