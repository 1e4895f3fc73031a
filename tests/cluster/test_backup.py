"""Backups of a cluster under load, and what comes back: into another number of shards, and what cannot."""

from __future__ import annotations

import json
import os
import random
import re
import resource
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path

import pytest
import redis

from bench.harness.writer import Writer
from chaos.launching import AttachedProcess
from node.backups.manifest import MANIFEST
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from tests.cluster.access import grapevine_options
from tests.cluster.backups import DEBUG, digest, restored
from tests.cluster.local import HERE, LocalCluster, grapevine, running_cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.extended]


@pytest.fixture(scope="module")
def source(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """The cluster that is saved: three shards with a replica each."""
    with running_cluster(tmp_path_factory.mktemp("source"), settings=DEBUG) as running:
        with running.client() as client:
            for number in range(3_000):
                client.set(f"still:{number}", number)
            client.hset("hash", mapping={str(number): number for number in range(2_000)})
            client.rpush("list", *range(2_000))
            client.set("mortal", 1, ex=100_000)
        for port in running.ports[:3]:
            running.node(port).function_load(
                "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
            )
        yield running


@contextmanager
def counting(cluster: LocalCluster, names: str) -> Iterator[list[Writer]]:
    """For each name, a client that writes the keys NAME:1, NAME:2, ... one after the other, to all shards."""

    def write(client: redis.RedisCluster, name: str, number: int) -> None:
        client.set(f"{name}:{number}", "x")

    with ExitStack() as stack:
        writes = [partial(write, stack.enter_context(cluster.client()), name) for name in names]
        writers = [stack.enter_context(Writer(each)) for each in writes]
        wait_until(lambda: all(writer.count > 100 for writer in writers), "writers write")
        yield writers


def save(cluster: LocalCluster, directory: Path) -> None:
    done = grapevine("backup", "--port", str(cluster.port), "--to", str(directory))
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_five_shards_have_what_three_had(source: LocalCluster, tmp_path: Path) -> None:
    before = digest(source)
    save(source, tmp_path / "saved")
    assert json.loads((tmp_path / "saved" / MANIFEST).read_text())["shards"][2]["slots"] == "10922-16383"
    with restored(tmp_path / "new", shards=5, replicas=1, restore=tmp_path / "saved") as cluster:
        assert digest(cluster) == before
        with cluster.client() as client:
            assert client.get("still:77") == b"77"
            assert 90_000 < client.ttl("mortal") <= 100_000
            client.set("still:77", "new")
        for address in cluster.primaries():
            node = cluster.node(address.port)
            assert node.fcall("f", 0) == 7
            assert node.wait(1, 5_000) == 1
            replica = node.info("replication")["slave0"]
            copy = cluster.node(int(replica["port"]))
            assert copy.execute_command("DEBUG", "DIGEST") == node.execute_command("DEBUG", "DIGEST")


@pytest.mark.long
def test_all_shards_are_saved_at_the_same_instant(source: LocalCluster, tmp_path: Path) -> None:
    """What a writer wrote is there up to some number and no further, on whichever shards the keys are."""
    with counting(source, "abcd") as writers:
        for attempt in range(3):
            save(source, tmp_path / str(attempt))
            written = [writer.count for writer in writers]
            wait_until(
                lambda before=written: all(w.count > b for w, b in zip(writers, before, strict=True)),
                "writes go on",
            )
    for attempt in range(3):
        names = keys_in(tmp_path / str(attempt))
        for name, writer in zip("abcd", writers, strict=True):
            mine = f"{name}:".encode()
            numbers = {int(name.removeprefix(mine)) for name in names if name.startswith(mine)}
            assert numbers == set(range(1, len(numbers) + 1))
            assert 100 < len(numbers) <= writer.count


def keys_in(directory: Path) -> list[bytes]:
    """Of all shards of a backup."""
    keyspace = Keyspace(clock_ms=0)
    for path in directory.glob("*.rdb"):
        decoder = Decoder(keyspace, keep_expired=True)
        decoder.feed(path.read_bytes())
        assert decoder.done
    return keyspace.scan(0, 0, 10_000_000)[1]


def test_a_cluster_with_keys_is_left_alone(source: LocalCluster, tmp_path: Path) -> None:
    save(source, tmp_path / "saved")
    before = digest(source)
    refused = grapevine("restore", "--port", str(source.port), "--from", str(tmp_path / "saved"))
    assert refused.returncode == 1
    assert "a backup is restored into an empty cluster" in refused.stderr
    assert digest(source) == before
    with source.client() as client:
        client.set("after", 1)


def test_a_running_cluster_is_filled_or_as_empty_as_before(source: LocalCluster, tmp_path: Path) -> None:
    save(source, tmp_path / "saved")
    damaged = tmp_path / "damaged"
    shutil.copytree(tmp_path / "saved", damaged)
    with (damaged / "shard-2.rdb").open("r+b") as file:
        file.seek(-100, 2)
        byte = file.read(1)
        file.seek(-100, 2)
        file.write(bytes([byte[0] ^ 4]))
    with restored(tmp_path / "new", shards=2, replicas=1) as cluster:
        port = str(cluster.port)
        failed = grapevine("restore", "--port", port, "--from", str(damaged))
        assert failed.returncode == 1
        target, complaint = failed.stderr.splitlines()
        assert target.endswith(f":{port}")
        assert "shard-2.rdb" in complaint
        nodes = [cluster.node(address.port) for address in cluster.primaries()]
        wait_until(lambda: [_size(node) for node in nodes] == [0, 0], "they are empty and serve")
        done = grapevine("restore", "--port", port, "--from", str(tmp_path / "saved"))
        assert done.returncode == 0, done.stderr
        assert digest(cluster) == digest(source)


def _size(node: redis.Redis) -> int:
    try:
        return node.dbsize()
    except redis.BusyLoadingError:
        return -1


def test_automatic_backups_stay_with_their_shards(source: LocalCluster, tmp_path: Path) -> None:
    port = str(source.port)
    now = datetime.now(UTC)
    window = f"{now:%H:%M}-{now + timedelta(hours=2):%H:%M}"
    name = f"automatic-{now:%Y-%m-%d}"
    for node in map(source.node, source.ports):
        node.config_set("snapshot-window", window)
        node.config_set("snapshot-retention-limit", 2)

    def listed() -> list[dict[str, object]]:
        found = grapevine("backups", "--port", port, "--json")
        assert found.returncode == 0, found.stderr
        return json.loads(found.stdout)

    wait_until(  # it is listed as soon as one shard has sealed its part
        lambda: [(each["name"], each["missing"]) for each in listed()] == [(name, [])],
        "it is made on all shards",
        describe=source.logs,
    )
    assert len(list(source.directory.glob(f"*/backups/{name}/shard.rdb"))) == 3
    copied = grapevine("backups", "--port", port, "--copy", name, "--to", str(tmp_path / "copy"))
    assert copied.returncode == 0, copied.stderr
    read = grapevine("restore", "--verify", "--from", str(tmp_path / "copy"))
    assert read.returncode == 0, read.stderr
    part = next(source.directory.glob(f"*/backups/{name}"))
    refused = grapevine("restore", "--verify", "--from", str(part))
    assert refused.returncode == 1
    assert re.search("grapevine backups .*--copy", refused.stderr)


@pytest.fixture
def large(tmp_path: Path) -> Iterator[LocalCluster]:
    """A cluster whose backup takes a moment."""
    with running_cluster(tmp_path / "large", settings=DEBUG) as cluster:
        value = random.Random(1).randbytes(1 << 20)
        with cluster.client() as client:
            for number in range(150):
                client.set(f"large:{number}", value)
        yield cluster


@contextmanager
def saving(cluster: LocalCluster, directory: Path, **options: object) -> Iterator[AttachedProcess]:
    """`grapevine backup` in the midst of its work."""
    access, variables = grapevine_options(cluster.port)
    words = ["backup", "--port", str(cluster.port), "--to", str(directory), *access]
    options["env"] = {**os.environ, **variables}
    pipe = subprocess.PIPE
    with AttachedProcess(
        [sys.executable, "-m", "deploy.cli", *words], cwd=HERE, stdout=pipe, stderr=pipe, **options
    ) as process:
        beside = directory.with_name(f"{directory.name}.partial")
        wait_until(lambda: process.poll() is not None or _bytes_in(beside) > 1 << 20, "data comes")
        yield process


def _bytes_in(directory: Path) -> int:
    with suppress(FileNotFoundError):  # files get other names while we look
        return sum(path.stat().st_size for path in directory.iterdir())
    return 0


@pytest.mark.long
def test_what_goes_wrong_leaves_nothing_behind(large: LocalCluster, tmp_path: Path) -> None:
    with saving(large, tmp_path / "interrupted") as process:
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 130
        assert process.stderr is not None
        assert "Traceback" not in process.stderr.read()

    def no_room() -> None:
        resource.setrlimit(resource.RLIMIT_FSIZE, (5 << 20, 5 << 20))

    with saving(large, tmp_path / "full", preexec_fn=no_room) as process:
        _, said = process.communicate(timeout=60)
        assert process.returncode == 1
        target, error = said.splitlines()
        assert target.startswith("target: ")
        assert "cannot write" in error
    assert sorted(path.name for path in tmp_path.iterdir()) == ["large"]
    save(large, tmp_path / "saved")  # nothing is held, nobody is busy


@pytest.mark.long
def test_a_failover_on_the_way_means_another_moment(large: LocalCluster, tmp_path: Path) -> None:
    before = digest(large)
    with saving(large, tmp_path / "saved") as process:
        os.kill(large.pid(large.primaries()[1].port), signal.SIGKILL)
        out, said = process.communicate(timeout=120)
        assert process.returncode == 0, out + said
    with restored(tmp_path / "new", shards=2, restore=tmp_path / "saved") as cluster:
        assert digest(cluster) == before
