"""`grapevine up`, `status` and `down` with real nodes: what a person at the terminal can rely on."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from chaos.launching import AttachedProcess
from client.ports import free_ports
from deploy.local.record import ClusterRecord, read_record
from deploy.local.spawn import grapevine_argv
from deploy.processes import PROC, ProcessKey, identify, is_alive, send_signal
from tests.cluster.local import LocalCluster, grapevine, kill_leftovers, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with running_cluster(tmp_path_factory.mktemp("up"), shards=2, secured=False) as started:
        yield started


def known(directory: Path) -> ClusterRecord:
    record = read_record(directory)
    assert record is not None
    return record


def keys(directory: Path) -> dict[str, ProcessKey]:
    return {each.name: each.key for each in known(directory).started}


def status(port: int) -> dict[str, Any]:
    done = grapevine("status", "--port", str(port), "--json")
    assert done.stdout, done.stderr
    reported: dict[str, Any] = json.loads(done.stdout)
    return reported


def healthy(port: int, members: int) -> bool:
    reported = status(port)
    return bool(reported["healthy"]) and len(reported["members"]) == members


def test_every_member_is_shown_with_its_process(cluster: LocalCluster) -> None:
    reported = status(cluster.port)
    assert reported["healthy"], reported
    roles = {member["node"]: member["role"] for member in reported["members"]}
    first = cluster.port
    assert roles == {
        f"node-{first}": "primary", f"node-{first + 1}": "primary",
        f"node-{first + 2}": "replica", f"node-{first + 3}": "replica",
        f"router-{cluster.router_port}": "router",
    }  # fmt: skip
    assert [member["slots"] for member in reported["members"] if member["slots"]] == ["0-8191", "8192-16383"]
    assert {member["node"]: member["pid"] for member in reported["members"]} == {
        name: key.pid for name, key in keys(cluster.directory).items()
    }


def test_the_table_is_the_same_from_the_router(cluster: LocalCluster) -> None:
    done = grapevine("status", "--port", str(cluster.router_port))
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith("healthy: 2 shards, 4 nodes, 1 router")
    for port in cluster.ports:
        assert f"127.0.0.1:{port}" in done.stdout
    assert f"router-{cluster.router_port}" in done.stdout


def test_a_second_start_is_refused(cluster: LocalCluster, tmp_path: Path) -> None:
    again = grapevine("up", "--dir", str(cluster.directory))
    assert again.returncode == 1
    assert f"a cluster is already running in {cluster.directory}" in again.stderr
    assert len(again.stderr.splitlines()) == 1
    elsewhere = grapevine("up", "--dir", str(tmp_path), "--port", str(cluster.port + 3), "--no-router")
    assert elsewhere.returncode == 1
    assert f"a Grapevine cluster is already running on port {cluster.port + 3}" in elsewhere.stderr
    assert f"grapevine down --dir {cluster.directory}" in elsewhere.stderr
    assert not (tmp_path / "cluster.json").exists()


def test_a_process_that_dies_is_started_again(cluster: LocalCluster) -> None:
    name = f"node-{cluster.port + 2}"
    before = keys(cluster.directory)[name]
    assert send_signal(before, signal.SIGKILL)
    wait_until(lambda: keys(cluster.directory)[name] != before, "new process in the record")
    wait_until(lambda: healthy(cluster.port, 5), "healthy cluster", describe=lambda: status(cluster.port))
    assert is_alive(keys(cluster.directory)[name])
    assert f"{name} was killed by SIGKILL" in (cluster.directory / "launcher.log").read_text()


def foreground(directory: Path, port: int, *words: str) -> AttachedProcess:
    """`grapevine up` as in a terminal: a process group of its own, whose members Ctrl-C would reach."""
    return AttachedProcess(
        grapevine_argv(["up", "--dir", str(directory), "--port", str(port), "--no-router", *words]),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        process_group=0,
    )


def test_ctrl_c_stops_everything_in_order(tmp_path: Path) -> None:
    launcher = foreground(tmp_path, free_ports(2).start, "--shards", "1")
    assert launcher.stdout is not None
    with launcher:
        seen = ""
        for line in launcher.stdout:
            seen += line
            if "Ctrl-C" in line:
                break
        assert "redis-cli -c -p" in seen, seen
        processes = keys(tmp_path)
        assert len(processes) == 2
        os.killpg(launcher.pid, signal.SIGINT)
        rest = launcher.stdout.read()
        assert launcher.wait(30) == 0, seen + rest
    assert "killed" not in rest
    assert "stopped in" in rest
    assert not any(is_alive(key) for key in processes.values())
    assert known(tmp_path).launcher is None
    primary, replica = sorted(processes)
    ended = {name: (tmp_path / name / "node.log").stat().st_mtime_ns for name in processes}
    assert ended[replica] <= ended[primary], "the primary said its last word before its replica"


def test_an_interrupted_start_leaves_no_process(tmp_path: Path) -> None:
    launcher = foreground(tmp_path, free_ports(6).start)
    with launcher:
        wait_until(
            lambda: read_record(tmp_path) is not None and len(keys(tmp_path)) == 6, "record of six nodes"
        )
        processes = keys(tmp_path)
        os.killpg(launcher.pid, signal.SIGINT)
        assert launcher.wait(30) == 0
    assert not any(is_alive(key) for key in processes.values())


def test_after_down_the_shape_is_remembered(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=1, replicas=0):
        pass
    again = grapevine("down", "--dir", str(tmp_path))
    assert again.returncode == 0
    assert "is not running" in again.stdout
    other = grapevine("up", "--dir", str(tmp_path), "--shards", "2", "--detach")
    assert other.returncode == 1
    assert f"--shards 2: the cluster in {tmp_path} has --shards 1" in other.stderr


@pytest.fixture
def saving(tmp_path: Path) -> Iterator[tuple[int, list[str]]]:
    """A shard with two nodes that saves at its end: its port, and how it is started."""
    port = free_ports(2).start
    words = ["up", "--detach", "--dir", str(tmp_path), "--port", str(port), "--shards", "1", "--no-router"]
    words += ["--set", "save=3600 1"]
    started = grapevine(*words)
    assert started.returncode == 0, started.stderr
    try:
        yield port, words
    finally:
        assert grapevine("down", "--dir", str(tmp_path)).returncode == 0
        assert kill_leftovers(tmp_path) == []


def of_launcher(directory: Path) -> list[ProcessKey]:
    """The launcher and what it has started, whether the record names it or not."""
    launcher = known(directory).launcher
    assert launcher is not None
    children = (PROC / f"{launcher.pid}/task/{launcher.pid}/children").read_text().split()
    found = {launcher.pid: launcher, **{int(pid): identify(int(pid)) for pid in children}}
    found |= {key.pid: key for key in keys(directory).values()}
    return [key for key in found.values() if key is not None]


def test_the_cluster_stops_when_all_processes_are_signalled_together(
    tmp_path: Path, saving: tuple[int, list[str]]
) -> None:
    """As systemd does it."""
    port, words = saving
    with redis.Redis(port=port) as client:
        client.set("k", "v" * 100_000)
    reported = of_launcher(tmp_path)
    assert len(reported) == 4
    for key in reported:
        send_signal(key, signal.SIGTERM)
    log = tmp_path / "launcher.log"
    wait_until(lambda: not any(map(is_alive, reported)), "their end", within_s=30, describe=log.read_text)
    assert "killed" not in log.read_text()
    assert grapevine(*words).returncode == 0
    with redis.Redis(port=port) as client:
        assert client.get("k") == b"v" * 100_000


def test_nodes_stay_supervised_after_the_fork_server_dies(
    tmp_path: Path, saving: tuple[int, list[str]]
) -> None:
    port, _ = saving
    before = keys(tmp_path)
    (template,) = {key.pid: key for key in of_launcher(tmp_path)[1:] if key not in before.values()}.values()
    send_signal(template, signal.SIGKILL)
    wait_until(lambda: not is_alive(template))
    send_signal(before[f"node-{port + 1}"], signal.SIGKILL)
    wait_until(lambda: keys(tmp_path)[f"node-{port + 1}"] != before[f"node-{port + 1}"], "another process")
    wait_until(lambda: healthy(port, 2), "healthy cluster", describe=lambda: status(port))
