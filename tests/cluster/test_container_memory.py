"""A drop-in never takes its container to the limit, and a command in it costs no keys."""

import random
import shutil
import time
from contextlib import suppress
from itertools import permutations
from pathlib import Path

import pytest
import redis

from bench import small_drop_in
from bench.harness.cgroups import kill_count, own_cgroup
from deploy.local.record import existing_record
from tests.cluster.local import kill_leftovers
from tests.support.container import counted_container, real_container
from tests.support.drop_in_container import DropIn, surviving
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.long]

MB = 1 << 20


@pytest.fixture
def drop_in(tmp_path):
    with counted_container(tmp_path / "cgroup") as container:
        made = DropIn(container, tmp_path / "cluster")
        with made.client:
            yield made
        kill_leftovers(made.directory)


def fill(client, size_mb, value):
    for batch in range(size_mb * MB // len(value) // 50):
        client.mset({f"{batch}:{number}": value for number in range(50)})
        time.sleep(0.003)  # the container's count must keep up


def test_the_processes_of_an_empty_drop_in_share_their_code(tmp_path):
    assert small_drop_in.empty_bytes(tmp_path, "Pss_Anon") < 140 * MB  # each by itself, they take 157 MB


@pytest.mark.skipif(own_cgroup() is None, reason="needs a memory cgroup that it may write to")
def test_the_smallest_drop_in_keeps_its_data_through_a_crash_and_a_restart(tmp_path):
    figures = small_drop_in.routine(own_cgroup(), tmp_path, 192 * MB)
    assert figures["data, MB"] >= 12  # 6 less if each member loads the cipher of the bus by itself
    assert figures["keys"] == figures["keys after a crash"] == figures["keys after a restart"]
    assert figures["killed by the kernel"] == 0


def test_a_real_container_without_room_for_data_gets_a_message(tmp_path):
    made = DropIn(None, tmp_path / "cluster")
    with made.client, real_container(128) as group:
        try:
            done = made.up_in(group)
        finally:
            kill_leftovers(made.directory)
        assert kill_count(group) == 0
    assert (done.returncode, "memory limit of 128 MB is too small" in done.stderr) == (1, True), done


def test_a_small_container_gets_a_message_or_no_replica(drop_in):
    for limit_mb in (32, 112):  # on a busy machine, the count can lack the 18 MB of the latest fork
        drop_in.container.limit(limit_mb)
        assert f"memory limit of {limit_mb} MB" in drop_in.run(drop_in.up, 1)
        assert drop_in.container.peak_bytes < limit_mb * MB

    drop_in.container.limit(200)
    assert "without a replica" in drop_in.run(drop_in.up)
    assert drop_in.client.set("a", 1)
    assert "Nothing was changed" in drop_in.run("scale --replicas 1", 1)
    assert drop_in.container.peak_bytes < 200 * MB

    drop_in.container.limit(400)
    drop_in.run("scale --replicas 1")
    assert (drop_in.client.incr("a"), drop_in.client.wait(1, 0)) == (2, 1)


@needs(SYSTEM)
def test_data_that_fits_once_is_served_and_a_lower_limit_harms_no_file(drop_in, tmp_path):
    with RedisServer() as server, redis.Redis(port=server.port) as peer:
        fill(peer, 130, bytes(2000))  # the file is far smaller
        keys = peer.dbsize()
        peer.save()
        dump = shutil.copy(Path(peer.config_get("dir")["dir"], "dump.rdb"), tmp_path / "old.rdb")

    drop_in.container.limit(256)
    assert "Raise the limit to 3" in drop_in.run(f"{drop_in.up} --restore {dump} --dry-run")

    drop_in.container.limit(400)
    assert "without a replica" in drop_in.run(f"{drop_in.up} --restore {dump}")
    drop_in.run("down")
    assert drop_in.container.peak_bytes < 400 * MB

    drop_in.container.limit(180)
    output = drop_in.run(drop_in.up, 1)
    assert "does not fit into the container" in output
    assert "Raise the limit to 3" in output
    assert "outdated" not in (drop_in.directory / "launcher.log").read_text()

    drop_in.container.limit(400)
    assert "Raise the limit" not in drop_in.run(drop_in.up)
    assert drop_in.client.dbsize() == keys


def test_commands_in_a_full_cache_evict_nothing(drop_in, tmp_path):
    drop_in.container.limit(400)
    drop_in.run(f"{drop_in.up} --set maxmemory=1gb --set maxmemory-policy=allkeys-lru")
    assert existing_record(drop_in.directory).replicas == 1
    fill(drop_in.client, 120, random.Random(0).randbytes(4000))
    wait_until(lambda: drop_in.client.info()["evicted_keys"] > 0)
    drop_in.run(f"backup --to {tmp_path}/a.rdb")  # the nodes need a little memory for their snapshots
    keys = drop_in.client.dbsize()

    for change in ("--shards 2", "--replicas 2", "--routers 2"):
        assert "Nothing was changed" in drop_in.run(f"scale {change}", 1)
    drop_in.run("status")
    drop_in.run(f"restore --from {tmp_path}/a.rdb --replace --dry-run")
    assert drop_in.client.dbsize() > 0.99 * keys  # without its room, one command would take a quarter

    assert drop_in.client.save()
    drop_in.run("status")  # meanwhile the nodes measure their memory
    assert drop_in.client.dbsize() > 0.99 * keys
    drop_in.run("down")
    assert drop_in.container.peak_bytes < 400 * MB


def test_no_move_evicts_from_a_full_cache(drop_in):
    drop_in.container.limit(350)
    drop_in.run(
        f"{drop_in.up} --shards 2 --replicas 0 --set maxmemory=1gb --set maxmemory-policy=allkeys-lru"
    )
    fill(drop_in.client, 150, random.Random(0).randbytes(4000))
    drop_in.run("status")
    keys = drop_in.client.dbsize()

    moves = ("database spread 0 --watch 0", "rebalance --by memory", "scale --shards 1")
    for move in moves:
        assert "Nothing was changed" in drop_in.run(f"{move} --yes", 1)
        assert drop_in.client.dbsize() > 0.98 * keys, move

    drop_in.container.limit(600)
    keys = drop_in.client.dbsize()
    for move in moves:
        drop_in.run(f"{move} --yes")
        assert drop_in.client.dbsize() == keys, move


def test_compressed_values_count_as_they_are_stored(drop_in):
    drop_in.container.limit(340)
    settings = "--set value-compression=yes --set maxmemory=30mb --set maxmemory-policy=allkeys-lru"
    drop_in.run(f"{drop_in.up} --replicas 0 {settings}")
    fill(drop_in.client, 250, b"grapes " * 1000)
    assert drop_in.client.info("everything")["compression_saved_bytes"] > 70 * MB
    keys = drop_in.client.dbsize()

    drop_in.run("scale --replicas 1")
    assert drop_in.client.wait(1, 10_000) == 1
    assert drop_in.client.dbsize() > 0.98 * keys
    assert drop_in.container.peak_bytes < 340 * MB


def test_a_cluster_that_has_run_in_a_tight_container_starts_again(drop_in):
    drop_in.container.limit(600)
    drop_in.run(f"{drop_in.up} --replicas 1")
    drop_in.run("down")

    with real_container(176) as group:
        done = drop_in.up_in(group)
        drop_in.run("down")
        assert done.returncode == 0, done.stderr

    drop_in.container.limit(112)
    assert "too small" in drop_in.run(drop_in.up, 1)
    drop_in.run(f"{drop_in.up} --set memory-limit=0")


def test_the_kernel_kills_no_node_whose_data_does_not_fit(drop_in):
    drop_in.container.limit(900)
    drop_in.run(drop_in.up)
    fill(drop_in.client, 130, bytes(20_000))  # a piece of the file grows eightyfold
    drop_in.run("down")

    for limit_mb in (230, 243, 256):
        with real_container(limit_mb) as group:
            done = drop_in.up_in(group)
            kill_leftovers(drop_in.directory)

            assert kill_count(group) == 0
            assert "does not fit into the container" in done.stderr


PARTS_THAT_FIT_ALONE = (
    "local all = {} for at = 1, ARGV[1] * 0.46 do all[at] = string.rep('x', 1e6) .. at end",
    "redis.call('SETRANGE', KEYS[1], ARGV[1] * 1.4e5, 'x')",
)
GREEDY_SCRIPTS = [
    "return #string.rep('x', ARGV[1] * 1e6)",
    "local all = {} for at = 1, ARGV[1] * 1e3 do all[at] = string.rep('x', 1e3) .. at end",
    "local all, one = {}, string.rep('x', 1e6) for at = 1, ARGV[1] do all[at] = one end return all",
    "local all, one = {}, string.rep('x', 1e6) for at = 1, ARGV[1] do all[at] = one end cjson.encode(all)",
    "local all, one = {}, string.rep('x', 1e6) for at = 1, ARGV[1] do all[at] = one end cmsgpack.pack(all)",
    "redis.call('SET', KEYS[1], 1) redis.call('SETRANGE', KEYS[1], ARGV[1] * 1e6, 'x')",
    "local one = string.rep('x', 1e6) for at = 1, ARGV[1] do redis.call('RPUSH', KEYS[1], one) end",
    "local one = string.rep('x', 1e3) for at = 1, ARGV[1] * 1e3 do redis.call('SET', at, one) end",
    "for at = 1, ARGV[1] do redis.call('SETRANGE', at, 1e6, 'x') end",
    "redis.call('SET', KEYS[1], 1) redis.call('SETRANGE', KEYS[1], ARGV[1] * 4e5, 'x')",
    "local one = string.rep('x', 1e6) for at = 1, ARGV[1] do redis.call('SET', KEYS[1], one) end",
    "redis.call('SET', KEYS[1], string.rep('x', ARGV[1] * 1e5))",
    "redis.call('SET', KEYS[1], string.rep('x', ARGV[1] * 1.4e5))",
    *map(" ".join, permutations(PARTS_THAT_FIT_ALONE)),
]


@pytest.mark.parametrize("script", GREEDY_SCRIPTS, ids=range(len(GREEDY_SCRIPTS)))
def test_a_proven_script_cannot_make_the_kernel_kill_its_node(drop_in, script):
    """Such a node could not tell its router, which would let a retry through to the last copy."""
    with surviving(drop_in):
        drop_in.client.eval(script, 1, "grown", 1)
        with suppress(redis.ResponseError):  # it may be refused
            drop_in.client.eval(script, 1, "grown", 500)


@pytest.mark.parametrize(("script_count", "key_count"), [(200, 200), (600, 600), (600, 1)])
def test_a_transaction_of_small_scripts_cannot_either(drop_in, script_count, key_count):
    with surviving(drop_in):
        transaction = drop_in.client.pipeline()
        for number in range(script_count):
            transaction.eval("redis.call('SET', KEYS[1], string.rep('x', 5e5))", 1, number % key_count)
            transaction.incr("between")
        assert transaction.execute(raise_on_error=False)[:2] == [None, 1]


def test_a_script_does_not_answer_for_the_plain_writes_of_its_transaction(drop_in):
    with surviving(drop_in):
        assert drop_in.client.wait(1, 20_000) == 1
        transaction = drop_in.client.pipeline()
        for number in range(300):
            transaction.set(number, bytes(100_000))
        transaction.eval("return redis.call('GET', KEYS[1])", 1, "kept").incr("kept").decr("kept")
        assert transaction.execute()[-3:] == [b"1", 2, 1]
