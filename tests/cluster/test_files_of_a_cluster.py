"""The files of whole clusters: on a full disk, after a scale, with a password, and under other names."""

import time

import pytest

from tests.cluster.local import grapevine, running_cluster, up
from tests.node.persistence.bad_disks import fill, small_disk
from tests.node.persistence.parts import Lasting
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.long
def test_down_does_not_kill_a_primary_that_cannot_save(tmp_path):
    with (
        small_disk(tmp_path / "disk") as disk,
        running_cluster(
            disk / "cluster", shards=1, replicas=0, settings=("save=3600 1", "appendonly=no"), secured=False
        ) as cluster,
    ):
        words = ("down", "--dir", str(cluster.directory))
        cluster.node(cluster.port).set("kept", 1)
        ballast = fill(disk)
        for _ in range(2):
            refused = grapevine(*words)
            assert refused.returncode == 1
            assert "cannot save its data and keeps running" in refused.stdout + refused.stderr
        ballast.unlink()
        assert grapevine(*words).returncode == 0
        assert up(cluster).returncode == 0
        assert cluster.node(cluster.port).get("kept") == b"1"

        for name in ("dbfilename", "appendfilename", "appenddirname"):
            refused = grapevine("restart", "--dir", str(cluster.directory), "--set", f"{name}=other")
            assert refused.returncode == 1
            assert "would not find its data on disk" in refused.stdout + refused.stderr

        fill(disk)
        forced = grapevine(*words, "--force")
        assert forced.returncode == 0
        assert "is lost" in forced.stdout + forced.stderr


@pytest.mark.long
def test_logs_are_restored_after_a_scale(tmp_path):
    wanted = {b"key:%d" % number: b"old" for number in range(600)}
    settings = ("appendonly=yes", "cluster-databases=2")
    with running_cluster(tmp_path / "old", shards=1, replicas=0, settings=settings) as cluster:
        with cluster.client() as client:
            client.mset_nonatomic(wanted)
        scaled = grapevine("scale", "--dir", str(cluster.directory), "--shards", "2")
        assert scaled.returncode == 0, scaled.stdout + scaled.stderr
        with cluster.client() as client:
            for key in list(wanted)[:100]:
                client.delete(key)
                del wanted[key]
            wanted |= dict.fromkeys(list(wanted)[:250], b"new")
            client.mset_nonatomic(dict(list(wanted.items())[:250]))
    logs = [str(path) for path in cluster.directory.glob("node-*/appendonlydir")]
    with Lasting(tmp_path / "new").start() as node:
        restored = grapevine("restore", "--port", str(node.port), "--from", *logs)
        assert restored.returncode == 0, restored.stdout + restored.stderr
        assert f"restored {len(wanted)} keys" in restored.stdout + restored.stderr
        assert node.call(b"MGET", *wanted) == list(wanted.values())


@pytest.mark.extended
def test_a_cluster_with_a_password_takes_automatic_backups(tmp_path):
    with running_cluster(tmp_path, shards=2, replicas=0) as cluster:
        window = "-".join(time.strftime("%H:%M", time.gmtime(time.time() + by_s)) for by_s in (-3600, 3600))
        nodes = [cluster.node(port) for port in cluster.ports]
        for node in nodes:
            node.config_set("snapshot-window", window, "snapshot-retention-limit", 1)
        wait_until(
            lambda: all(node.execute_command("BACKUP", "LIST") for node in nodes),
            "a backup on each primary",
            describe=cluster.logs,
        )


@pytest.mark.extended
@pytest.mark.parametrize("command", [("restart", "--set", "save="), ("config", "set", "save=", "--yes")])
def test_no_snapshot_returns_after_saves_are_turned_off(tmp_path, command):
    with running_cluster(
        tmp_path, shards=1, replicas=0, settings=("appendonly=no",), secured=False
    ) as cluster:
        where = ("--dir", str(cluster.directory))
        cluster.node(cluster.port).set("price", "old")
        assert cluster.node(cluster.port).save()
        done = grapevine(*command, *where)
        assert done.returncode == 0, done.stdout + done.stderr
        assert cluster.node(cluster.port).set("price", "new", get=True) == b"old"

        assert grapevine("down", "--yes", *where).returncode == 0
        assert grapevine("up", "--detach", *where).returncode == 0
        assert cluster.node(cluster.port).get("price") is None
