"""A real node with more data than memory."""

import socket
import tempfile

import pytest
import redis
import trio

from client.resp import encode_command
from node.config.config import Config
from node.server import Node
from tests.support.tiering import MB, fill, is_cold, tiered_node, tiering, value_of, wrong_values
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
KEYS = range(20_000)


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    with tiered_node(tmp_path_factory.mktemp("tiering")) as client:
        yield client


@pytest.fixture
def node(shared):
    shared.execute_command(
        "CONFIG SET debug-tiering no debug-tiering-delay-ms 0 maxmemory 4mb tiering-max-bytes 64mb",
        *("maxmemory-policy", "noeviction"),
    )
    shared.flushall()
    wait_until(lambda: tiering(shared)["stored_values"] == 0)
    shared.config_resetstat()
    return shared


def cold_keys(node, count):
    """Numbers of keys whose values are on the disk itself, and not in a segment that waits in RAM."""
    return [number for number in range(1000) if is_cold(node, f"key:{number}")][:count]


@pytest.mark.extended
@pytest.mark.parametrize(
    "policy",
    [
        "allkeys-s3fifo",
        *(
            pytest.param(each, marks=pytest.mark.long)
            for each in ("noeviction", "allkeys-lru", "volatile-lfu")
        ),
    ],
)
def test_five_times_the_ram_is_kept_and_hot_values_stay(node, policy):
    node.config_set("maxmemory-policy", policy)
    hot = range(200)
    for first in range(0, len(KEYS), 500):
        fill(node, KEYS[first : first + 500])
        assert not wrong_values(node, hot)
    assert sum(is_cold(node, f"key:{number}") for number in hot) == 0
    assert not wrong_values(node, KEYS)
    assert node.info("stats")["evicted_keys"] == 0
    assert node.info("memory")["used_memory_dataset"] < 4.5 * MB


@pytest.mark.long
def test_reading_unchanged_values_writes_little(node):
    fill(node, KEYS)
    assert not wrong_values(node, KEYS)
    node.config_resetstat()
    assert not wrong_values(node, KEYS)
    assert tiering(node)["written_bytes"] < tiering(node)["spilled_bytes"] / 4


@pytest.mark.long
def test_overwrites_keep_the_file_within_its_limit(node):
    for round_number in range(8):
        fill(
            node,
            [number for number in range(30_000) if round_number == 0 or hash((number, round_number)) % 2],
        )
    assert not wrong_values(node, range(30_000))
    assert tiering(node)["compacted_segments"] > 0
    assert node.tier_file.stat().st_size <= 64 * MB


@pytest.mark.extended
def test_a_full_disk_refuses_writes_and_keeps_every_key(node):
    node.config_set("tiering-max-bytes", "16mb")
    with pytest.raises(redis.OutOfMemoryError):
        fill(node, KEYS)
    assert tiering(node)["state"] == "full"
    assert node.dbsize() > 13_000
    assert len(wrong_values(node, KEYS)) == len(KEYS) - node.dbsize()


@pytest.mark.long
def test_a_full_disk_evicts_no_more_than_needed(node):
    node.execute_command("CONFIG SET tiering-max-bytes 16mb maxmemory-policy allkeys-lru")
    fill(node, range(50_000))
    assert node.dbsize() > 12_500
    assert len(wrong_values(node, range(49_000, 50_000))) < 10


@pytest.mark.long
def test_a_lower_limit_evicts_and_shrinks_the_file(node):
    fill(node, range(40_000))
    node.execute_command("CONFIG SET tiering-max-bytes 20mb maxmemory-policy allkeys-lru")
    wait_until(lambda: node.tier_file.stat().st_size <= 20 * MB, within_s=60)
    assert len(wrong_values(node, range(40_000))) == 40_000 - node.dbsize() < 28_000


@pytest.mark.long
def test_keys_that_fill_the_ram_are_evicted(node):
    node.execute_command("CONFIG SET maxmemory 2mb maxmemory-policy allkeys-lru")
    fill(node, range(60_000), 100)
    assert node.info("stats")["evicted_keys"] > 0
    assert node.dbsize() > 20_000


def test_large_values_move_too(node):
    node.config_set("maxmemory", "8mb")
    sizes = [20_000, 600_000, 1_100_000, 3 * MB] * 5
    for number, len_bytes in enumerate(sizes):
        fill(node, [number], len_bytes)
    assert all(node.get(f"key:{number}") == value_of(number, size) for number, size in enumerate(sizes))


@pytest.mark.extended
def test_a_snapshot_has_every_value_and_warms_none(node):
    fill(node, KEYS[:8000])
    digest = node.execute_command("DEBUG", "DIGEST")
    node.save()
    assert tiering(node)["fetched_values"] == 0
    node.execute_command("DEBUG", "RELOAD")
    assert node.execute_command("DEBUG", "DIGEST") == digest
    assert node.info("memory")["used_memory_dataset"] < 4.5 * MB


@pytest.mark.parametrize(
    ("change", "reply"),
    [(("SET", "KEY", "new"), b"$3\r\nnew\r\n"), (("DEL", "KEY"), b"$-1\r\n"), (("FLUSHALL",), b"$-1\r\n")],
)
@pytest.mark.extended
def test_a_change_during_a_read_wins_and_nobody_waits_for_the_reader(node, change, reply):
    fill(node, KEYS[:8000])
    key = f"key:{cold_keys(node, 1)[0]}"
    node.config_set("maxmemory", "8mb")
    node.config_set("debug-tiering-delay-ms", 3_600_000)
    with socket.create_connection(("127.0.0.1", node.port), 30) as reader:
        reader.sendall(encode_command(b"GET", key.encode()))
        reader.shutdown(socket.SHUT_WR)
        wait_until(lambda: tiering(node)["commands_waited_for_reads"] == 1)
        node.execute_command(*(key if word == "KEY" else word for word in change))
        node.config_set("debug-tiering-delay-ms", 0)
        assert reader.recv(100) == reply


def test_a_directory_in_ram_gets_a_warning(caplog):
    with tempfile.TemporaryDirectory(dir="/dev/shm") as place:
        config = Config.load(None, [f"tiering-dir={place}", "tiering-max-bytes=16mb", "maxmemory=8mb"])

        async def open_once():
            async with (tier := Node(config).tiering).opened():
                return dict(tier.info_fields())

        assert trio.run(open_once)["tiering_dir_in_memory"] == 1
    assert "file system in RAM" in caplog.text
