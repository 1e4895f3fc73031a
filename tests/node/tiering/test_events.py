"""What happens in a node's life, with five times as much data as RAM."""

import shutil

import pytest
import redis

from node.engine.requests.reply import Status
from tests.node.persistence.parts import LastingRedis
from tests.node.tiering.parts import HOT, PATIENCE_S, Tiered, undisturbed
from tests.support.long_commands import peak_bytes
from tests.support.oracle import RedisServer
from tests.support.tiering import MB, fill, fill_with_all_types, is_cold, tiering, value_of, wrong_values
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
# The room is for everything but the keys. Only the long run has more data than that.
SIZES = pytest.mark.parametrize(
    ("ram_mb", "room_mb"), [(2, 64), pytest.param(12, 32, marks=pytest.mark.long)]
)


def sized(directory, ram_mb, *settings):
    return Tiered(directory, f"maxmemory={ram_mb}mb", "tiering-max-bytes=256mb", *settings)


def write_until(node, is_over):
    """Overwrites cold values, but no more than the backlog holds, and reads the hot ones."""
    for seed in range(1, 13):
        fill_with_all_types(node.client, 100_000, seed=seed, first=seed * 25)
        assert not wrong_values(node.client, HOT)
    wait_until(is_over, within_s=PATIENCE_S, describe=lambda: node.log)


@pytest.mark.extended
@SIZES
def test_snapshots_a_rewrite_a_full_sync_and_restarts(tmp_path, ram_mb, room_mb):
    with (
        sized(tmp_path / "primary", ram_mb, "appendonly=yes").start() as node,
        sized(tmp_path / "replica", ram_mb).start() as replica,
    ):
        fill_with_all_types(node.client, 5 * ram_mb * MB)
        empty_bytes = peak_bytes(replica.pid)
        with undisturbed(node.client, node.pid, room_mb * MB):
            node.until("aof_rewrite_in_progress", "0")
            node.client.config_resetstat()
            replica.ask(f"REPLICAOF 127.0.0.1 {node.port}")
            node.ask("BGREWRITEAOF")
            node.ask("BGSAVE SCHEDULE")
            write_until(
                node,
                lambda: node.info("rdb_saves") != "0" and replica.info("master_link_status") == "up",
            )
            node.until("aof_rewrite_in_progress", "0")
            node.until("rdb_bgsave_in_progress", "0")
        assert node.info("rdb_last_bgsave_status") == node.info("aof_last_bgrewrite_status") == "ok"
        assert node.info("sync_full") == "1"
        replica.until_copy_of(node)
        assert peak_bytes(replica.pid) < empty_bytes + (ram_mb + room_mb) * MB
        digest = node.digest()
        node.client.save()
        for source in ("the AOF", "the snapshot"):
            assert node.terminate() == 0
            if source == "the snapshot":
                shutil.rmtree(node.directory / "appendonlydir")
            node.start()
            assert peak_bytes(node.pid) < empty_bytes + (ram_mb + room_mb) * MB, source
            assert node.digest() == digest, source
        replica.until_copy_of(node)


@pytest.mark.long
def test_a_replica_takes_a_second_copy_and_then_takes_over(tmp_path):
    with sized(tmp_path / "a", 12).start() as node, sized(tmp_path / "b", 12).start() as replica:
        fill_with_all_types(node.client, 60 * MB)
        fill_with_all_types(replica.client, 60 * MB, "old")
        limit_bytes = peak_bytes(replica.pid) + 24 * MB
        replica.client.config_set("memory-limit", limit_bytes)
        replica.ask("CONFIG SET repl-diskless-load swapdb")
        replica.ask(f"REPLICAOF 127.0.0.1 {node.port}")
        replica.until_copy_of(node)
        replica.ask("REPLICAOF NO ONE")
        assert replica.digest() == node.digest()
        fill_with_all_types(replica.client, 20 * MB, seed=1)
        assert peak_bytes(replica.pid) <= limit_bytes
        assert tiering(replica.client)["stored_bytes"] < 70 * MB


@pytest.mark.oracle
def test_redis_reads_the_snapshot_and_takes_a_migrated_key(tmp_path):
    with Tiered(tmp_path / "ours").start() as node:
        count = fill_with_all_types(node.client, 10 * MB)
        node.client.delete(*node.client.scan_iter(count=10_000, _type="ReJSON-RL"))
        node.client.save()
        theirs = LastingRedis(tmp_path / "theirs")
        shutil.copy(node.directory / "dump.rdb", theirs.directory)
        with theirs.start():
            assert theirs.call(b"DBSIZE") == node.client.dbsize() > count * 0.8
            for line in (
                "GET data:0",
                "LRANGE data:1 0 -1",
                "ZRANGE data:3 0 -1",
                "HGETALL data:4",
                "XRANGE data:5 - +",
            ):
                assert theirs.call(*line.encode().split()) == node.call(*line.encode().split())
        with RedisServer() as server, server.connect() as wire:
            key = next(key for number in range(7, count, 7) if is_cold(node.client, key := f"data:{number}"))
            node.ask(f"MIGRATE 127.0.0.1 {server.port} {key} 0 60000")
            assert wire.call(b"STRLEN", key.encode()) == b":4000\r\n"


@SIZES
def test_expiry_tags_and_a_flush_free_the_disk_without_reading_it(tmp_path, ram_mb, room_mb):
    with sized(tmp_path, ram_mb).start() as node:
        client = node.client
        count = fill_with_all_types(client, 5 * ram_mb * MB)
        with undisturbed(client, node.pid, room_mb * MB):
            client.config_resetstat()
            stored_bytes = tiering(client)["stored_bytes"]
            for first in range(0, count, 300):
                pipeline = client.pipeline(transaction=False)
                for number in range(first, min(count, first + 300)):
                    words = (("PEXPIRE", 1), ("TAG", "red"), ("TAG", "green"))[number % 3]
                    pipeline.execute_command(words[0], f"data:{number}", words[1])
                pipeline.execute()
                assert not wrong_values(client, HOT)
            node.ask("INVALIDATE GONE red")
            wait_until(lambda: client.dbsize() == count // 3 + len(HOT), within_s=PATIENCE_S)
            assert tiering(client)["stored_bytes"] < stored_bytes * 0.45
            assert tiering(client)["fetched_values"] == 0
        client.flushall()
        node.until("tiering_stored_bytes", "0")
        assert node.call(b"DEBUG", b"AUDIT") == Status(b"OK")


@pytest.mark.extended
def test_the_file_shows_no_key_and_no_value_with_encryption(tmp_path):
    (tmp_path / "key").write_text("ab" * 32 + "\n")
    (tmp_path / "key").chmod(0o600)
    with Tiered(tmp_path / "node", f"encryption-key-file={tmp_path / 'key'}").start() as node:
        fill(node.client, range(5000))
        fill(node.client, [5000], 300_000)
        fill_with_all_types(node.client, 4 * MB)
        content = node.file.read_bytes()
        assert len(content) > 5 * MB
        assert not any(
            text in content for text in (b"key:10", b"data:1", value_of(7)[:16], value_of(5000)[:16])
        )
        assert not wrong_values(node.client, range(5000))
        assert not wrong_values(node.client, [5000], 300_000)
        digest = node.digest()
        node.ask("DEBUG RELOAD")
        assert node.digest() == digest


@pytest.mark.extended
def test_an_index_is_built_over_cold_keys(tmp_path):
    with Tiered(tmp_path, "maxmemory=4mb").start() as node:
        pipeline = node.client.pipeline(transaction=False)
        for number in range(400):
            pipeline.hset(f"hash:{number}", mapping={"n": number, "text": "x" * 1000})
            pipeline.execute_command(
                "JSON.SET", f"json:{number}", "$", f'{{"n":{number},"t":"{"x" * 1000}"}}'
            )
        pipeline.execute()
        fill(node.client, range(10_000))
        assert is_cold(node.client, "hash:7") or is_cold(node.client, "hash:8")
        node.ask("FT.CREATE hash ON HASH PREFIX 1 hash: SCHEMA n NUMERIC")
        node.ask("FT.CREATE json ON JSON PREFIX 1 json: SCHEMA $.n AS n NUMERIC")
        for _ in range(2):
            for name in (b"hash", b"json"):
                assert node.call(b"FT.SEARCH", name, b"@n:[0 +inf]", b"LIMIT", b"0", b"0") == [400]
                assert node.call(b"FT.SEARCH", name, b"@n:[7 7]")[1] == name + b":7"
            fill(node.client, range(5_000))
        assert not is_cold(node.client, "json:9")


@pytest.mark.long
def test_many_clients_that_read_many_cold_values_seldom_hold_the_thread(tmp_path):
    """A value that has arrived must stay until the others of its command have."""
    with Tiered(tmp_path, "maxmemory=4mb").start() as node:
        fill(node.client, range(15_000))
        connections = [
            redis.Connection(host="127.0.0.1", port=node.port, socket_timeout=PATIENCE_S) for _ in range(4)
        ]
        for first in range(0, 10_000, 400):
            parts = [range(first + 100 * at, first + 100 * at + 100) for at in range(4)]
            for connection, part in zip(connections, parts, strict=True):
                connection.send_command("MGET", *(f"key:{number}" for number in part))
            for connection, part in zip(connections, parts, strict=True):
                assert connection.read_response() == [value_of(number) for number in part]
        for connection in connections:
            connection.disconnect()
        assert tiering(node.client)["fetched_values"] > 8000
        assert tiering(node.client)["blocking_fetches"] < 200
