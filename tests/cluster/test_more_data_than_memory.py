"""Clusters with five times as much data as RAM, through moves, failover, backups and a slow disk."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from node.engine.data.digest import digest
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import Decoder
from tests.cluster.local import grapevine, running_cluster
from tests.support.long_commands import peak_bytes
from tests.support.tiering import MB, fill, fill_with_all_types, is_cold, value_of, wrong_values
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]
RAM_BYTES = 12 * MB
ROOM_BYTES = 28 * MB  # for everything but the keys
SETTINGS = ("tiering-dir=tier", "tiering-max-bytes=256mb", f"maxmemory={RAM_BYTES}", "appendonly=no")
PATIENCE_S = 300


def tiered(directory, replicas=0):
    return running_cluster(directory, shards=1, replicas=replicas, settings=SETTINGS, secured=False)


def command(cluster, *words):
    done = grapevine(*map(str, words), timeout_s=PATIENCE_S)
    assert done.returncode == 0, done.stdout + done.stderr + cluster.logs()


def primary(cluster):
    return cluster.node(cluster.primaries()[0].port, socket_timeout=PATIENCE_S)


def whole_digest(cluster):
    """Computed from snapshots: DEBUG DIGEST holds the thread while it reads the disk, and costs the lease."""
    total = 0
    for address in cluster.primaries():
        cluster.node(address.port, socket_timeout=PATIENCE_S).save()
        copy = Keyspace(cluster=True)
        Decoder(copy, keep_expired=True).feed(
            (cluster.directory / f"node-{address.port}" / "dump.rdb").read_bytes()
        )
        total += digest(copy)
    assert total
    return total % (1 << 64)


@contextmanager
def within_budget(cluster):
    """Gives the empty nodes a `memory-limit`, and checks that those which still run have kept it."""
    limits = {}
    for port in cluster.ports:
        limits[cluster.pid(port)] = limit_bytes = peak_bytes(cluster.pid(port)) + RAM_BYTES + ROOM_BYTES
        cluster.node(port).config_set("memory-limit", limit_bytes)
    yield
    assert all(peak_bytes(pid) <= limit for pid, limit in limits.items() if os.path.exists(f"/proc/{pid}"))
    assert "Traceback" not in cluster.logs(100_000)


def test_slots_move_there_and_back_and_a_replica_takes_over(tmp_path):
    with tiered(tmp_path, replicas=1) as cluster, within_budget(cluster):
        port = cluster.primaries()[0].port
        fill_with_all_types(primary(cluster), 5 * RAM_BYTES)
        for number in range(4):
            primary(cluster).set(f"large:{number}", value_of(number, 2 * MB))
            primary(cluster).sadd(f"members:{number}", *range(20_000))
        fill_with_all_types(primary(cluster), RAM_BYTES, "later")
        fill(primary(cluster), range(200))
        assert not wrong_values(primary(cluster), [*range(200)] * 4)
        before = whole_digest(cluster)
        command(cluster, "scale", "--shards", 2, "--dir", tmp_path)
        assert whole_digest(cluster) == before
        for address in cluster.primaries():
            assert cluster.node(address.port).info("memory")["used_memory_dataset"] < RAM_BYTES * 1.1
        own = cluster.node(port).keys("key:*")
        assert own
        assert not any(is_cold(cluster.node(port), key) for key in own)
        hot = {each.port: cluster.node(each.port).keys("key:*") for each in cluster.primaries()}
        for each, keys in hot.items():
            node = cluster.node(each)
            assert all(node.get(key) for key in keys * 4)
        command(cluster, "scale", "--shards", 1, "--dir", tmp_path)
        assert whole_digest(cluster) == before
        port = cluster.primaries()[0].port
        node = cluster.node(port)
        assert [key for key in hot[port] if is_cold(node, key)] == []

        cluster.whole(PATIENCE_S)
        os.kill(cluster.pid(cluster.primaries()[0].port), signal.SIGKILL)
        wait_until(lambda: cluster.whole(PATIENCE_S).primaries()[0].address.port != port, within_s=PATIENCE_S)
        assert whole_digest(cluster) == before


def test_a_backup_is_restored_and_a_cluster_is_followed(tmp_path):
    with ExitStack() as stack:
        source, target = (stack.enter_context(tiered(tmp_path / name)) for name in ("source", "target"))
        for cluster in (source, target):
            stack.enter_context(within_budget(cluster))
        node = source.node(source.port, socket_timeout=PATIENCE_S)
        fill_with_all_types(primary(source), 5 * RAM_BYTES)
        fill(node, range(200))
        command(source, "backup", "--port", source.port, "--to", tmp_path / "backup")
        command(target, "restore", "--port", target.port, "--from", tmp_path / "backup")
        assert whole_digest(target) == whole_digest(source)

        fill_with_all_types(primary(source), RAM_BYTES, seed=1)
        assert not wrong_values(node, range(200))
        command(target, "follow", f"redis://127.0.0.1:{source.port}", "--port", target.port, "--replace")
        wanted = whole_digest(source)
        wait_until(lambda: whole_digest(target) == wanted, within_s=PATIENCE_S)
        assert not any(is_cold(node, f"key:{number}") for number in range(200))


@pytest.mark.failure_detection
def test_a_slow_disk_costs_no_lease(tmp_path):
    with tiered(tmp_path, replicas=1) as cluster, ThreadPoolExecutor() as pool:
        port = cluster.primaries()[0].port
        node, other = (cluster.node(port, socket_timeout=PATIENCE_S) for _ in range(2))
        node.execute_command("CONFIG SET maxmemory 2mb")
        fill(node, range(12_000))
        node.rpush("{key:7}list", "7")
        assert is_cold(node, "key:7")
        node.config_set("debug-tiering-delay-ms", 5000)
        assert node.eval("return redis.call('GET', 'key:7')", 0) == value_of(7)
        read = pool.submit(node.get, "key:8")
        while not read.done():
            other.incr("other")
        assert read.result() == value_of(8)
        node.config_set("debug-tiering-delay-ms", 0)

        command(cluster, "scale", "--shards", 2, "--dir", tmp_path)
        node.config_set("debug-tiering-delay-ms", 1500)
        command(cluster, "scale", "--shards", 1, "--dir", tmp_path)
        node.config_set("debug-tiering-delay-ms", 0)
        assert cluster.primaries()[0].port == port
        assert not wrong_values(node, range(12_000))
