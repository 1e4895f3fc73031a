"""A start serves neither a snapshot that has been left behind, nor a part of a damaged log."""

import shutil

import pytest
import trio

from deploy.local.stopping import finds_data_again
from node.persistence.loading import LoadError
from node.persistence.log_loading import scan_increments
from node.snapshots.disk import Files
from tests.support.in_process import call, pipeline, start_node


@pytest.mark.parametrize(
    ("settings", "commands", "is_current"),
    [
        ((), ["SAVE"], True),
        ((), ["PING"], True),
        (("save=",), ["SAVE"], False),
        ((), ["SAVE", "CONFIG SET appendonly no"], True),
    ],
)
async def test_a_stop_saves_unless_save_is_empty(nursery, tmp_path, settings, commands, is_current):
    node, address = await start_node(nursery, tmp_path, *settings)
    await pipeline(address, "SET price old", *commands)
    assert await finds_data_again(address) == is_current

    await call(address, "SET price new")
    assert await node.persistence.finish()
    assert any(b"new" in each.read_bytes() for each in tmp_path.glob("*/dump.rdb")) == is_current


async def test_so_does_one_that_a_start_has_found_and_a_flush_replaces_it(nursery, tmp_path):
    first, address = await start_node(nursery, tmp_path)
    await pipeline(address, "SET price old", "SAVE")

    (folder := tmp_path / "second").mkdir()
    shutil.copy(first.persistence.path, folder)
    second, address = await start_node(nursery, tmp_path, f"dir={folder}")
    await second.loaded.wait()
    assert await pipeline(address, "GET price", "FLUSHALL") == [b"old", b"OK"]
    assert await second.persistence.finish()
    assert b"price" not in second.persistence.path.read_bytes()


@pytest.mark.parametrize("has_last_marks", [True, False])
async def test_no_damage_in_a_log_costs_a_later_command(nursery, tmp_path, has_last_marks):
    node, address = await start_node(nursery, tmp_path, "appendonly=yes", "appendfsync=always")
    await node.loaded.wait()
    for number in range(4):
        await call(address, f"SET key:{number} value")
    (log,) = tmp_path.glob("*/*/*.incr.aof")
    whole = log.read_bytes()
    if not has_last_marks:  # as after a kill
        whole += b"*3\r\n$3\r\nSET\r\n$5\r\nkey:4\r\n$1\r\nv\r\n" * 2

    path = tmp_path / "damaged.aof"
    for at in range(whole.rindex(b"*3\r\n") - len("\r\n")):
        await trio.lowlevel.checkpoint()
        path.write_bytes(whole[:at] + b"?" + whole[at + 1 :])
        try:
            (scan,) = scan_increments(Files(), [path], truncated=True, corrupt_tail_bytes=0)
        except LoadError:
            continue
        assert scan.good_bytes == len(whole), at
