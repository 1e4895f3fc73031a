"""A save that clients outrun hurries, or begins again."""

import threading

import pytest
import trio

from client.call import connect
from client.resp import ErrorReply
from node.persistence.manager import OVERRUNS_MAX
from node.snapshots.paced_snapshot import open_snapshots
from node.snapshots.saving import HURRY_FILL
from tests.support.in_process import call, start_node
from tests.support.waiting import LIMIT_S, until

SETTINGS = (
    "save=3600 1",
    "rdbcompression=no",
    "repl-backlog-size=1mb",
    "client-output-buffer-limit=replica 8mb 0 0",
)
TOTAL_BYTES = 24 << 20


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


async def outrun(address, is_done):
    """Changes all keys in one request, again and again."""
    script = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('SETRANGE', key, 0, 'x') end"
    async with connect(address, LIMIT_S * 1000) as client:
        with trio.fail_after(LIMIT_S):
            while not is_done():
                assert await client.request("EVAL", script, 0) is None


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


async def test_a_save_that_is_always_overrun_fails_in_the_end(nursery, tmp_path, caplog):
    node, address = await start_node(nursery, tmp_path, *SETTINGS, "stop-writes-on-bgsave-error=no")
    await write_all(address)
    await call(address, "BGSAVE")
    await outrun(address, lambda: info(node, "rdb_last_bgsave_status") == "err")
    assert caplog.text.count("the save begins again") == OVERRUNS_MAX - 1


async def test_a_base_of_the_log_that_is_overrun_is_no_failure_of_the_disk(nursery, tmp_path):
    node, address = await start_node(nursery, tmp_path, *SETTINGS)
    await write_all(address)
    await call(address, "CONFIG SET appendonly yes")
    await outrun(address, lambda: info(node, "aof_last_bgrewrite_status") == "err")

    assert info(node, "grapevine_disk_failure") == ""
    assert await call(address, "SET a 1") == b"OK"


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
