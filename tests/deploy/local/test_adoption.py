"""A cluster outlives its launcher: `status` says so, `up` takes it over, `down` ends it all."""

import json
import os
import signal
from pathlib import Path
from typing import Any

import pytest
import trio

from client.ports import free_ports
from deploy.local.adoption import Adopted, find_running, holder
from deploy.local.record import ClusterRecord, read_record
from deploy.processes import ProcessKey, identify, is_alive, send_signal
from gossip.state import StateDirectory
from tests.cluster.local import LocalCluster, grapevine, process, running_cluster
from tests.support.waiting import wait_until


def known(directory: Path) -> ClusterRecord:
    record = read_record(directory)
    assert record is not None
    return record


def running(directory: Path) -> dict[str, ProcessKey]:
    record = known(directory)
    return find_running(record.plan(directory), record)


def kill(key: ProcessKey) -> None:
    assert send_signal(key, signal.SIGKILL)
    wait_until(lambda: not is_alive(key), "end of a process")


def kill_launcher(directory: Path) -> None:
    launcher = known(directory).launcher
    assert launcher is not None
    kill(launcher)


def status(cluster: LocalCluster) -> tuple[int, dict[str, Any]]:
    done = grapevine("status", "--port", str(cluster.port), "--json")
    reported: dict[str, Any] = json.loads(done.stdout)
    assert done.returncode == (0 if reported["healthy"] else 1), done.stderr
    return done.returncode, reported


def test_a_running_node_is_found_by_its_directory_lock(tmp_path: Path) -> None:
    assert holder(tmp_path) is None
    with StateDirectory(tmp_path):
        me = holder(tmp_path)
        assert me is not None
        assert me == identify(os.getpid())
    assert holder(tmp_path) is None


@pytest.mark.slow
async def test_an_adopted_process_can_be_awaited_and_stopped() -> None:
    async with trio.open_nursery() as nursery:
        started = await trio.lowlevel.open_process(["sleep", "60"])
        key = identify(started.pid)
        assert key is not None
        adopted = Adopted(key)
        with trio.fail_after(20):
            nursery.start_soon(started.wait)
            adopted.terminate()
            await adopted.wait()
        adopted.kill()  # it has gone: nothing happens
    assert started.returncode == -signal.SIGTERM


@pytest.mark.slow
@pytest.mark.long
def test_up_takes_a_running_cluster_over(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, restart=False) as cluster:
        with cluster.client() as client:
            for number in range(100):
                client.set(f"key:{number}", number)
        assert status(cluster)[1]["launcher_died"] is False
        kill_launcher(tmp_path)
        before = running(tmp_path)
        assert len(before) == 5
        code, reported = status(cluster)
        assert (code, reported["troubles"], reported["launcher_died"]) == (0, [], True)
        table = grapevine("status", "--port", str(cluster.port))
        assert f"grapevine up --dir {tmp_path}" in table.stdout

        replica = f"node-{cluster.port + 2}"
        kill(before[replica])
        code, reported = status(cluster)
        assert code == 1
        assert reported["troubles"] == [f"1 of 5 members do not answer: {replica}"]

        other_router = grapevine("up", "--dir", str(tmp_path), "--no-router", "--detach")
        assert other_router.returncode == 1
        assert f"still runs on port {cluster.router_port}" in other_router.stderr
        again = grapevine("up", "--dir", str(tmp_path), "--detach")
        assert again.returncode == 0, again.stderr
        assert "4 running processes" in again.stdout
        after = running(tmp_path)
        assert {name for name in before if before[name] != after[name]} == {replica}
        assert status(cluster)[1]["healthy"]
        with cluster.client() as client:
            assert [client.get(f"key:{number}") for number in range(100)] == [b"%d" % n for n in range(100)]

        adopted = f"node-{cluster.port + 3}"
        kill(after[adopted])
        wait_until(lambda: running(tmp_path).get(adopted, after[adopted]) != after[adopted], "a new process")
        cluster.whole()
        everybody = running(tmp_path)
        stopped = grapevine("down", "--dir", str(tmp_path))
        assert stopped.returncode == 0, stopped.stderr
        assert len(everybody) == 5
        assert not any(is_alive(key) for key in everybody.values())


@pytest.mark.slow
@pytest.mark.parametrize("with_launcher", [True, False])
@pytest.mark.long
def test_down_ends_a_node_that_was_started_by_hand(tmp_path: Path, with_launcher: bool) -> None:
    directory = tmp_path / "cluster"
    with running_cluster(directory, shards=1, restart=False, secured=False) as cluster:
        port = cluster.port + 1
        kill(running(directory)[f"node-{port}"])
        if not with_launcher:
            kill_launcher(directory)
        words = ["node", "--cluster", "--port", str(port), "--dir", str(directory / f"node-{port}")]
        with process(*words, log=tmp_path / "log") as by_hand:
            cluster.whole()
            assert running(directory)[f"node-{port}"].pid == by_hand.pid
            stopped = grapevine("down", "--dir", str(directory))
            assert stopped.returncode == 0, stopped.stderr
            assert by_hand.wait(30) == 0
        assert running(directory) == {}


@pytest.mark.slow
@pytest.mark.long
def test_a_failed_start_decides_nothing(tmp_path: Path) -> None:
    """Neither the first one the shape of the cluster, nor a later one its parameters."""
    port = free_ports(4).start
    words = ["up", "--dir", str(tmp_path), "--no-router", "--detach"]
    failed = grapevine(
        *words,
        "--port",
        str(port),
        "--shards",
        "3",
        "--replicas",
        "0",
        "--set",
        f"gossip-key-file={tmp_path}/none",
    )
    assert failed.returncode == 1
    assert "none cannot be read: No such file" in failed.stderr
    assert len(failed.stderr.splitlines()) == 1
    try:
        works = grapevine(*words, "--port", str(port), "--shards", "1", "--replicas", "1")
        assert works.returncode == 0, works.stderr
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
        assert grapevine(*words, "--set", f"gossip-key-file={tmp_path}/none").returncode == 1
        again = grapevine(*words)
        assert again.returncode == 0, again.stderr
        assert [each.name for each in known(tmp_path).plan(tmp_path).processes()] == [
            f"node-{port}", f"node-{port + 1}",
        ]  # fmt: skip
    finally:
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
