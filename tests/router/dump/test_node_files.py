"""A dump is made from the latest file of each shard, or from the very file of its moment."""

import os
from contextlib import ExitStack
from unittest.mock import AsyncMock, Mock

import pytest

from client.errors import Failed, NotYet
from client.resp import ErrorReply
from node.backups.primaries import PrimaryRefuses, close_all, open_all
from node.persistence.manager import IN_PROGRESS
from router.dump import node_files as module
from router.dump.node_files import (
    begin_save,
    begin_saves,
    find_node_files,
    latest_of_shards,
    open_saved,
    snapshot_paths,
    wait_saved,
)
from tests.support.dump_files import FILES, HISTORY, NAME, DropInFiles, node_rdb, point, rdb
from tests.support.in_process import start_scripted


@pytest.fixture
def drop_in(tmp_path):
    return DropInFiles(tmp_path)


def found_in(drop_in):
    return find_node_files(drop_in.directory, NAME, FILES)


def info(saves=0, in_progress=0, status="ok"):
    return f"rdb_saves:{saves}\r\nrdb_bgsave_in_progress:{in_progress}\r\nrdb_last_bgsave_status:{status}"


@pytest.fixture
async def scripted(nursery, monkeypatch):
    """A primary that gives these replies, and must be asked for all of them."""
    monkeypatch.setattr(module, "POLL_INTERVAL_S", 0)
    left = []
    (node,) = await open_all([await start_scripted(nursery, lambda _: left.pop(0))])
    node.facts = {"shard": "a", "epoch": 1, "offset": 20, "history": HISTORY}

    def give(*replies):
        left.extend(replies)
        return node

    yield give
    close_all([node])
    assert left == []


def test_only_the_directories_of_nodes_count(drop_in):
    for name in ("node-7000", "former-node-7001", "router-6379"):
        (drop_in.directory / name).mkdir()
    (drop_in.directory / "node-7002").touch()
    assert snapshot_paths(drop_in.directory, NAME) == (drop_in.snapshot(),)
    assert snapshot_paths(drop_in.home / "missing", NAME) == ()


async def test_the_position_decides_before_the_time_and_a_file_without_a_shard_never_counts(drop_in):
    for port, offset, moment_s in ((7000, 20, 2), (7001, 20, 1), (7002, 10, 3)):
        drop_in.save("monday", offset, port)
        os.utime(drop_in.snapshot(port), (moment_s, moment_s))
    drop_in.put(drop_in.snapshot(7003), rdb("redis"))
    drop_in.put(drop_in.snapshot(7004), b"nonsense")
    found = await found_in(drop_in)
    assert [each.position for each in found] == [(1, 20), (1, 20), (1, 10), (-1, -1), (-1, -1)]
    assert [each.node for each in latest_of_shards(found)] == ["node-7000"]


async def test_a_file_is_read_again_if_it_has_changed_or_could_not_be_read(drop_in, monkeypatch):
    drop_in.save("monday", 10)
    with monkeypatch.context() as patch:
        patch.setattr(module, "read_aux", AsyncMock(return_value=None))
        assert latest_of_shards(await found_in(drop_in)) == []
    assert (await found_in(drop_in))[0].position == (1, 10)
    drop_in.save("tuesday", 20)
    (file,) = await found_in(drop_in)
    assert (file.position, (await found_in(drop_in))[0] is file) == ((1, 20), True)


async def test_the_file_of_the_moment_stays_the_same_while_it_is_open(drop_in, scripted):
    for port, offset in ((7000, 20), (7001, 20), (7002, 21)):
        drop_in.save("monday", offset, port)
    os.utime(drop_in.snapshot(7000), (1, 1))
    drop_in.put(drop_in.snapshot(7003), b"nonsense")
    os.utime(drop_in.snapshot(7003), (2**32, 2**32))
    with ExitStack() as stack:
        file = await open_saved(scripted(info()), drop_in.directory, NAME, FILES, stack)
        drop_in.save("tuesday", 30, 7001)
        assert (file.path, b"<monday>" in os.read(file.descriptor, 1000)) == (drop_in.snapshot(7001), True)
        await (reader := file.reader()).read_head()
        assert reader.position == {"a": point(20)}
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(file.descriptor)


@pytest.mark.parametrize("is_replaced_late", [False, True])
async def test_a_file_of_another_moment_is_not_taken(drop_in, scripted, monkeypatch, is_replaced_late):
    drop_in.save("monday", 20)
    os.utime(drop_in.snapshot(), (1, 1))
    if is_replaced_late:
        monkeypatch.setattr(module, "find_node_files", AsyncMock(return_value=await found_in(drop_in)))
    drop_in.put(drop_in.snapshot(), node_rdb("tuesday", 21))
    with ExitStack() as stack, pytest.raises(NotYet, match="no snapshot of the dump's moment"):
        await open_saved(scripted(info()), drop_in.directory, NAME, FILES, stack)


async def test_a_save_has_ended_when_none_runs_or_the_next_one_does(scripted):
    await wait_saved(scripted(info(1, 1), info(1, 1), info(2, 1)))
    with pytest.raises(Failed, match="cannot write its own snapshot"):
        await wait_saved(scripted(info(1, 1), info(1, 0, "err")))


async def test_a_save_that_is_running_is_too_old_so_another_follows_it(scripted):
    await begin_save(scripted(ErrorReply(IN_PROGRESS), info(1, 1), info(2, 0), "started"))
    with pytest.raises(PrimaryRefuses, match="no permission"):
        await begin_save(scripted(ErrorReply("NOPERM no permission")))


@pytest.mark.parametrize(
    ("count", "steps"),
    [(1, ["SAVE", "check"]), (2, ["trial", "check", "SAVE", "check"])],
)
async def test_no_save_begins_or_counts_while_a_slot_is_divided(monkeypatch, count, steps):
    done = []
    take_moment = AsyncMock(side_effect=lambda _nodes, _hold_ms, option="trial": done.append(option))
    monkeypatch.setattr(module, "take_moment", take_moment)
    monkeypatch.setattr(module, "check_undivided", lambda _: done.append("check"))
    await begin_saves([Mock()] * count, 250)
    assert done == steps
