"""A cluster whose processes can write nothing any more: it goes on, and catches up when there is room.

The limit on file sizes refuses every byte, also where a full disk leaves the room that was set aside.
"""

import json
import os
import resource
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pytest
import redis

from deploy.local.adoption import find_running
from deploy.local.record import read_record
from deploy.processes import ProcessKey, is_alive
from tests.cluster.local import grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def allow_writing(pids: Iterable[int], *, allowed: bool) -> None:
    for pid in pids:
        _, hard = resource.prlimit(pid, resource.RLIMIT_FSIZE)
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (hard if allowed else 0, hard))


def running(directory: Path) -> dict[str, ProcessKey]:
    record = read_record(directory)
    assert record is not None
    return find_running(record.plan(directory), record)


@pytest.mark.extended
def test_a_cluster_that_cannot_write_goes_on(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=1, settings=("appendonly=no", "save=")) as cluster:
        wait_until(
            lambda: (reported := read_record(tmp_path)) is not None and reported.formed,
            "record of a formed cluster",
        )
        record = read_record(tmp_path)
        assert record is not None
        assert record.launcher is not None
        launcher = record.launcher
        before = running(tmp_path)
        primary = cluster.primaries()[0].port
        replica = next(port for port in cluster.ports if port != primary)
        cluster.node(primary).set("before", "there")
        allow_writing([launcher.pid, *(key.pid for key in before.values())], allowed=False)

        os.kill(before[f"node-{replica}"].pid, signal.SIGKILL)
        wait_until(lambda: not is_alive(before[f"node-{replica}"]), "end of the replica")
        cluster.whole()  # the launcher started another, which cannot write either
        assert is_alive(launcher)
        now = running(tmp_path)
        assert {name for name in now if now[name] != before[name]} == {f"node-{replica}"}
        assert cluster.node(primary).set("meanwhile", "there")
        assert read_record(tmp_path) == record, "which could not be written"

        allow_writing([launcher.pid, *(key.pid for key in now.values())], allowed=True)
        log = tmp_path / "launcher.log"
        wait_until(
            lambda: f"{tmp_path} can be written again" in log.read_text(),
            "the record",
            describe=log.read_text,
        )
        written = read_record(tmp_path)
        assert written is not None
        assert {each.name: each.key for each in written.started} == now
        assert f"cannot write to --dir {tmp_path} (File too large" in log.read_text()

        os.kill(now[f"node-{primary}"].pid, signal.SIGKILL)  # the voters vote again
        cluster.close()
        cluster.whole()
        with cluster.client() as client:
            assert [client.get("before"), client.get("meanwhile")] == [b"there", b"there"]


@pytest.mark.long
def test_writes_move_away_from_a_full_disk_and_the_tools_say_why(tmp_path: Path) -> None:
    with running_cluster(tmp_path) as cluster, cluster.node(cluster.proxy_port) as proxy:
        written: list[str] = []

        def every_shard_takes_writes() -> bool:
            with suppress(redis.ResponseError):
                for _ in range(30):
                    proxy.set(key := f"k{len(written)}", "v")
                    written.append(key)
                return True
            return False

        def troubles() -> list[str]:
            return json.loads(grapevine("status", "--dir", str(tmp_path), "--json").stdout)["troubles"]

        assert every_shard_takes_writes()
        assert troubles() == []
        old = next(each.port for each in cluster.primaries() if cluster.node(each.port).info("keyspace"))
        pid = cluster.pid(old)
        allow_writing([pid], allowed=False)
        wait_until(lambda: every_shard_takes_writes() and cluster.node(old).info()["role"] == "slave")
        assert all(map(proxy.exists, written))
        reason = f"127.0.0.1:{old} cannot write its files: cannot write the AOF: File too large"
        wait_until(lambda: troubles() == [reason], describe=troubles)
        restart = grapevine("restart", "--dir", str(tmp_path), "--yes")
        assert restart.returncode == 1
        assert reason in " ".join((restart.stdout + restart.stderr).split())
        allow_writing([pid], allowed=True)
        wait_until(lambda: troubles() == [], describe=troubles)
        assert cluster.node(old).info()["role"] == "slave"


@pytest.mark.long
def test_scale_names_the_node_that_cannot_save_its_new_slots(tmp_path: Path) -> None:
    settings = ("appendonly=no", "save=3600 1")
    with running_cluster(tmp_path, shards=2, replicas=0, settings=settings) as cluster:
        with cluster.node(cluster.proxy_port) as proxy:
            proxy.mset(dict.fromkeys(map(str, range(1000)), "v"))
        pids = [cluster.pid(port) for port in cluster.ports]
        for pid in pids:  # the small state files still fit
            resource.prlimit(pid, resource.RLIMIT_FSIZE, (4096, resource.RLIM_INFINITY))

        refused = grapevine("scale", "--dir", str(tmp_path), "--shards", "1", "--yes")
        said = " ".join((refused.stdout + refused.stderr).split())
        assert refused.returncode == 1
        assert "cannot write its files" in said
        assert "File too large): free or repair its disk" in said

        allow_writing(pids, allowed=True)
        wait_until(lambda: grapevine("status", "--dir", str(tmp_path)).returncode == 0)
        assert grapevine("scale", "--dir", str(tmp_path), "--shards", "1", "--yes").returncode == 0
        with cluster.node(cluster.proxy_port) as proxy:
            assert proxy.dbsize() == 1000
