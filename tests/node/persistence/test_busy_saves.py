"""A save that clients outrun hurries, or begins again."""

import threading

import pytest
import trio

from client.call import connect
from client.resp import ErrorReply
from node.snapshots.paced_snapshot import open_snapshots
from node.snapshots.saving import HURRY_FILL
from tests.support.in_process import call, start_node
from tests.support.waiting import LIMIT_S, until

SETTINGS = (
    "save=3600 1",
    "rdbcompression=no",
    "enable-debug-command=yes",
    "repl-backlog-size=1mb",
    "client-output-buffer-limit=replica 8mb 0 0",
)
TOTAL_BYTES = 24 << 20
CHANGES = {
    "strings": "redis.call('SETRANGE', key, 0, ARGV[1])",
    "hashes": "for n = 1, redis.call('HLEN', key) do redis.call('HSET', key, n, ARGV[1]:rep(500)) end",
}


class HeldDisk:
    """While `is_free` is not set, the node's writes wait."""

    def __init__(self, node, monkeypatch):
        self.is_free = threading.Event()
        self.waiting_count = 0
        self._write = node.files.write
        monkeypatch.setattr(node.files, "write", self.write)

    def write(self, fd, pieces):
        self.waiting_count += 1
        self.is_free.wait(LIMIT_S)
        self._write(fd, pieces)


def info(node, name):
    return dict(node.persistence.info_fields())[name]


async def write_all(address, value_bytes=64 << 10):
    async with connect(address, LIMIT_S * 1000) as client:
        for number in range(TOTAL_BYTES // value_bytes):
            reply = await client.request("SET", f"key:{number}", bytes(value_bytes))
            assert not isinstance(reply, ErrorReply), reply


async def outrun(address, is_done, change=CHANGES["strings"]):
    """Changes all keys in one request, again and again. Returns the digest of each state."""
    script = f"for _, key in ipairs(redis.call('KEYS', '*')) do {change} end"
    digests = []
    async with connect(address, LIMIT_S * 1000) as client:
        with trio.fail_after(LIMIT_S):
            while not is_done():
                digests.append(await client.request("DEBUG", "DIGEST"))
                assert await client.request("EVAL", script, 0, len(digests)) is None
        return [*digests, await client.request("DEBUG", "DIGEST")]


async def write_hashes(address, count):
    script = "for n = 1, ARGV[1] do redis.call('HSET', KEYS[1], n, string.rep('v', 1000)) end"
    async with connect(address, LIMIT_S * 1000) as client:
        for number in range(count):
            assert await client.request("EVAL", script, 1, number, TOTAL_BYTES // 1000 // count) is None


async def test_a_save_that_is_overrun_begins_again(nursery, tmp_path, monkeypatch, caplog):
    node, address = await start_node(nursery, tmp_path, *SETTINGS)
    await write_all(address)
    disk = HeldDisk(node, monkeypatch)
    await call(address, "BGSAVE")
    await until(lambda: disk.waiting_count)

    await write_all(address)
    disk.is_free.set()
    await until(lambda: not info(node, "rdb_bgsave_in_progress"))

    assert "the save begins again" in caplog.text
    assert (info(node, "rdb_last_bgsave_status"), info(node, "rdb_changes_since_last_save")) == ("ok", 0)


@pytest.mark.parametrize(
    ("kind", "write", "size"),
    [
        ("strings", write_all, 64 << 10),
        ("strings", write_all, 2 << 20),
        ("hashes", write_hashes, 24),
        ("hashes", write_hashes, 1),
    ],
)
async def test_a_save_that_is_always_outrun_ends_with_one_moment(nursery, tmp_path, kind, write, size):
    node, address = await start_node(nursery, tmp_path, *SETTINGS)
    await write(address, size)
    await call(address, "BGSAVE")
    digests = await outrun(address, lambda: not info(node, "rdb_bgsave_in_progress"), CHANGES[kind])

    assert info(node, "rdb_last_bgsave_status") == "ok"
    assert await call(address, "DEBUG RELOAD NOSAVE") == b"OK"
    assert await call(address, "DEBUG DIGEST") in digests
    assert not list(tmp_path.rglob("*.overflow"))


async def test_a_base_of_the_log_that_is_always_outrun_ends(nursery, tmp_path, caplog):
    node, address = await start_node(nursery, tmp_path, *SETTINGS)
    await write_all(address)
    await call(address, "CONFIG SET appendonly yes")
    await outrun(address, lambda: info(node, "aof_rewrites"))

    assert "the rewrite of the log begins again" in caplog.text
    assert (info(node, "aof_last_bgrewrite_status"), info(node, "grapevine_disk_failure")) == ("ok", "")


@pytest.mark.parametrize("value_bytes", [64 << 10, 2 << 20])
async def test_old_values_fill_the_buffer_of_a_save(nursery, tmp_path, monkeypatch, value_bytes):
    node, address = await start_node(nursery, tmp_path, "rdbcompression=no")
    await write_all(address, value_bytes)
    disk = HeldDisk(node, monkeypatch)
    await call(address, "BGSAVE")
    await until(lambda: disk.waiting_count)
    (snapshot,) = open_snapshots(node.engine)
    assert snapshot.fill < HURRY_FILL / 2

    await write_all(address, value_bytes)
    assert snapshot.fill > HURRY_FILL
    disk.is_free.set()
