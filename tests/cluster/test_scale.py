"""`grapevine scale` and `grapevine rebalance` on a real cluster, under a client that checks what it wrote."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.launching import AttachedProcess
from deploy.local.record import read_record
from tests.cluster.checked_writer import checked_writer
from tests.cluster.local import HERE, LocalCluster, grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


def owners(cluster: LocalCluster) -> dict[int, int]:
    """How many slots each primary has, by port."""
    record = read_record(cluster.directory)
    assert record is not None
    node = cluster.node(record.plan(cluster.directory).node_ports[0])
    found: dict[int, int] = {}
    for first, last, primary, *_ in node.execute_command("CLUSTER SLOTS"):
        found[primary[1]] = found.get(primary[1], 0) + last - first + 1
    return found


def load_besides_keys(cluster: LocalCluster) -> str:
    """Gives the primaries what they can have besides keys; returns the digest of a script."""
    code = "redis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)"
    for port in owners(cluster):
        node = cluster.node(port)
        node.function_load(f"#!lua name=counted\n{code}")
        digest = node.script_load("return redis.call('GET', KEYS[1])")
    with cluster.client() as client:
        for number in range(200):
            client.execute_command("SET", f"tagged:{number}", "v", "TAGS", 1, "all")
        client.execute_command("INVALIDATE", "GONE", "all", target_nodes=client.get_primaries()[0])
    return str(digest)


def test_a_cluster_grows_and_shrinks_while_a_client_writes(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, replicas=1) as cluster:
        digest = load_besides_keys(cluster)
        with checked_writer(cluster) as writer:
            wait_until(lambda: writer.count > 1_000, "the writer writes")
            output = grapevine("scale", "--shards", "3", "--dir", str(tmp_path), "--dry-run")
            assert "2 nodes start" in output.stdout, output.stdout + output.stderr
            assert len(owners(cluster)) == 2
            grown = grapevine("scale", "--shards", "3", "--dir", str(tmp_path), timeout_s=300)
            assert grown.returncode == 0, grown.stdout + grown.stderr + cluster.logs()
            assert sorted(owners(cluster).values()) == [5461, 5461, 5462]
            for port in owners(cluster):
                assert cluster.node(port).function_list()[0][1] == b"counted", port
                assert cluster.node(port).script_exists(digest) == [True], port
            with cluster.client() as client:
                for number in range(200):  # a third of them is at its new place
                    assert client.fcall("count", 1, f"counted:{number}") == 1
                    assert client.get(f"tagged:{number}") is None, "it was invalidated"
            again = grapevine("scale", "--shards", "3", "--dir", str(tmp_path))
            assert "already" in again.stdout
            shrunk = grapevine("scale", "--shards", "1", "--dir", str(tmp_path), timeout_s=300)
            assert shrunk.returncode == 0, shrunk.stdout + shrunk.stderr + cluster.logs()
            assert list(owners(cluster).values()) == [16384]
        record = read_record(tmp_path)
        assert record is not None
        assert len(record.started) == 3
        assert len(list(tmp_path.glob("node-*"))) == 2
        status = grapevine("status", "--port", str(cluster.port))
        assert status.returncode == 0, status.stdout


@pytest.mark.long
def test_who_interrupts_leaves_a_whole_cluster(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, replicas=0) as cluster:
        with cluster.client() as client:
            for number in range(2_000):
                client.set(f"key:{number}", number)
        scaling = AttachedProcess(
            [sys.executable, "-m", "deploy.cli", "scale", "--shards", "3", "--dir", str(tmp_path)],
            cwd=HERE,
            stdout=subprocess.PIPE,
        )
        with scaling:
            wait_until(lambda: len(owners(cluster)) == 3, "slots move", within_s=60)
            scaling.send_signal(signal.SIGINT)
            output, _ = scaling.communicate(timeout=60)
        assert scaling.returncode in (0, 130), output
        with cluster.client() as client:
            assert all(client.get(f"key:{number}") == str(number).encode() for number in range(2_000))
        back = grapevine("scale", "--shards", "2", "--dir", str(tmp_path), timeout_s=300)
        assert back.returncode == 0, back.stdout + back.stderr
        assert len(owners(cluster)) == 2
        from_afar = ("scale", "-u", f"redis://127.0.0.1:{cluster.port}", "--shards")
        for shards in (1, 2):
            done = grapevine(*from_afar, str(shards), timeout_s=120)
            assert done.returncode == 0, done.stdout + done.stderr
            assert len(owners(cluster)) == shards
        assert "1 more node needed for 3 shards" in grapevine(*from_afar, "3").stderr
        status = json.loads(grapevine("status", "--port", str(cluster.port), "--json").stdout)
        assert status["shape"] == {"shards": 3, "replicas": 0, "to_do": "1 more node needed"}
        with cluster.client() as client:
            assert all(client.get(f"key:{number}") == str(number).encode() for number in range(2_000))


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "after", "moment", "ending"),
    [
        (1, 2, "starting", signal.SIGINT),
        (1, 2, "starting", signal.SIGKILL),
        (1, 2, "slots to move", signal.SIGINT),
        (2, 1, "slots to move", signal.SIGKILL),
        (2, 1, "stopping", signal.SIGKILL),
    ],
)
def test_a_cluster_restarts_and_resumes_wherever_scaling_has_ended(
    tmp_path: Path, before: int, after: int, moment: str, ending: signal.Signals
) -> None:
    here = ("--dir", str(tmp_path))
    scale = ("scale", "--shards", str(after))
    with running_cluster(tmp_path, shards=before, replicas=1) as cluster:
        words = [sys.executable, "-m", "deploy.cli", *scale, *here]
        with AttachedProcess(words, cwd=HERE, stdout=-1) as scaling:
            if any(moment in line for line in scaling.stdout):  # a short step may pass unreported
                scaling.send_signal(ending)
            scaling.communicate(timeout=120)
        for command in (("down",), ("up", "--detach"), scale):
            wait_until(
                lambda up="up" in command: up or not grapevine("status", *here).returncode, within_s=60
            )
            done = grapevine(*command, *here, timeout_s=200)
            assert done.returncode == 0, done.stdout + done.stderr
        assert len(owners(cluster)) == after


@pytest.mark.long
def test_a_cluster_grows_by_itself_when_its_memory_fills(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=1, replicas=0) as cluster:
        with cluster.client() as client:
            for number in range(80):
                client.set(f"key:{number}", b"x" * 100_000)
        bounds = ["--memory", "1mb-5mb", "--load", "0-1000", "--max", "2", "--after", "1"]
        scaling = AttachedProcess(
            [sys.executable, "-m", "deploy.cli", "scale", "--auto", *bounds, "--dir", str(tmp_path)],
            cwd=HERE,
            stdout=subprocess.PIPE,
        )
        with scaling:
            wait_until(
                lambda: list(owners(cluster).values()) == [8192, 8192],
                "another shard has its half",
                within_s=90,
            )
            scaling.send_signal(signal.SIGINT)
            output, _ = scaling.communicate(timeout=60)
        assert scaling.returncode == 130, output
        assert "(at most 5 MB): 1 shard becomes 2" in output
        with cluster.client() as client:
            assert all(client.strlen(f"key:{number}") == 100_000 for number in range(80))


def kill_for_good(cluster: LocalCluster, port: int, witness: int) -> None:
    os.kill(cluster.pid(port), signal.SIGKILL)

    def is_dead() -> bool:
        return "fail" in cluster.node(witness).execute_command("CLUSTER NODES")[f"127.0.0.1:{port}"][
            "flags"
        ].split(",")

    wait_until(is_dead, "the node is declared dead", within_s=60)


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "after", "dies"), [(1, 2, 0), (2, 1, 2)], ids=["the first node", "a needed replica"]
)
def test_a_node_that_is_down_is_replaced(tmp_path: Path, before: int, after: int, dies: int) -> None:
    with running_cluster(tmp_path, shards=before, replicas=1, restart=False, secured=False) as cluster:
        dead, witness = cluster.ports[dies], cluster.ports[1]
        with cluster.client() as client:
            for number in range(500):
                client.set(f"key:{number}", number)
        for port in cluster.ports[:before]:
            assert cluster.node(port).wait(1, 60_000) == 1
        kill_for_good(cluster, dead, witness)
        asking = ("scale", "--shards", str(after), "--dir", str(tmp_path))
        wait_until(lambda: grapevine(*asking, "--dry-run").returncode == 0, "every shard serves", within_s=60)
        from_afar = ("scale", "-u", f"redis://127.0.0.1:{witness}", "--shards", str(after), "--dry-run")
        planned = grapevine(*from_afar)
        if after > before:
            assert "with 1 replica" in planned.stdout, planned.stdout + planned.stderr
        else:
            assert "a shard that lacks a replica" in planned.stderr, planned.stdout + planned.stderr
        done = grapevine(*asking, "--port", str(dead), timeout_s=300)
        assert done.returncode == 0, done.stdout + done.stderr + cluster.logs()
        assert f"node-{dead}" in done.stdout
        assert ("replace them first" in done.stdout) == (after < before)
        record = read_record(tmp_path)
        assert record is not None
        assert dead not in record.ports
        assert len(record.ports) == 2 * after
        assert len(owners(cluster)) == after
        status = grapevine("status", "--port", str(record.ports[0]))
        assert status.returncode == 0, status.stdout
        with cluster.client(record.ports[0]) as client:
            assert all(client.get(f"key:{number}") == str(number).encode() for number in range(500))


@pytest.mark.long
def test_nothing_is_scaled_while_the_only_copy_of_a_shard_is_down(tmp_path: Path) -> None:
    with running_cluster(tmp_path, shards=2, replicas=0, restart=False, secured=False) as cluster:
        kill_for_good(cluster, cluster.ports[0], cluster.ports[1])
        refused = grapevine("scale", "--shards", "1", "--dir", str(tmp_path), timeout_s=60)
        assert refused.returncode == 1
        assert f"127.0.0.1:{cluster.ports[0]} is down and may have keys" in refused.stderr
        assert (tmp_path / f"node-{cluster.ports[0]}").exists()


@pytest.mark.long
def test_a_cluster_that_announces_another_address_scales(tmp_path: Path) -> None:
    settings = ("bind=127.0.0.1 127.0.0.9", "cluster-announce-ip=127.0.0.9")
    with running_cluster(tmp_path, shards=1, replicas=1, settings=settings, secured=False) as cluster:
        cluster.node(cluster.port).set("key", 1)
        for shards, replicas in ((1, 0), (2, 0)):
            done = grapevine("scale", f"--shards={shards}", f"--replicas={replicas}", "--dir", str(tmp_path))
            assert done.returncode == 0, done.stderr
            assert len(read_record(tmp_path).ports) == shards
        with cluster.client() as client:
            assert client.get("key") == b"1"
