"""What the stop of a drop-in writes."""

from contextlib import ExitStack
from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.errors import Failed
from deploy.backups.dump_at_stop import DumpAtStop, dump_trouble, is_writing_dump
from router.dump import room
from router.dump.history import read_history
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.record import stamp_of
from tests.deploy.backups.drop_in.launcher import NODE_FILES
from tests.support.dump_files import NAME, rdb


def test_a_stop_writes_the_dump_and_the_next_start_changes_nothing(drop_in):
    drop_in.run_until("tuesday", 20)
    drop_in.stop()
    days = dict.fromkeys([NAME, *NODE_FILES], "tuesday")
    assert drop_in.days() == days
    assert f"also in {drop_in.dump}" in drop_in.said
    assert drop_in.record.stopped_files == drop_in.record.node_files != {}

    drop_in.change_record(trouble="full", failures=2, saves=3)
    assert drop_in.loads() == ""
    assert drop_in.days() == days
    assert "warning" not in drop_in.said
    record = drop_in.record
    assert (record.stopped_files, record.is_outdated) == (None, False)
    assert (record.trouble, record.failures, record.saves) == ("", 0, 0)


@pytest.mark.parametrize("obstacle", ["nosave", "loading", "one shard is old"])
def test_a_stop_leaves_the_dump_unless_all_shards_have_saved_for_it(drop_in, obstacle):
    drop_in.save("friday", 5, port=7002, shard="b")
    drop_in.install_dump("monday", 10)
    drop_in.run_until("tuesday", 20)
    if obstacle != "one shard is old":
        drop_in.save("sunday", 6, port=7002, shard="b")
    drop_in.change_record(loading="backup" * (obstacle == "loading"))

    drop_in.stop(*["nosave"] * (obstacle == "nosave"))
    assert drop_in.days()[NAME] == "monday"
    assert ("is outdated" in drop_in.said) == (obstacle == "one shard is old")


@pytest.mark.parametrize(
    ("saves", "failure", "warns"), [(True, "", True), (True, "x", False), (False, "", False)]
)
def test_a_stop_without_new_snapshots_leaves_a_backup_for_the_next_start(drop_in, saves, failure, warns):
    drop_in.put(drop_in.dump, rdb("backup"))
    drop_in.stop(saves=saves, failure=failure)
    assert ("is outdated" in drop_in.said) == warns
    assert drop_in.loads() == NAME


def test_a_file_that_the_last_save_has_overtaken_is_not_loaded_even_if_the_dump_fails(drop_in):
    drop_in.put(drop_in.dump, rdb("backup"))
    drop_in.run_until("tuesday", 20)
    (drop_in.home / f"{NAME}.grapevine-partial").mkdir()
    assert dump_trouble(drop_in.directory) == ""
    with pytest.raises(Failed, match="cannot write"):
        drop_in.stop()
    assert "cannot write" in dump_trouble(drop_in.directory)
    assert (drop_in.record.failures, drop_in.record.stopped_files["node-7000"]) == (
        1,
        stamp_of(drop_in.snapshot()),
    )

    assert drop_in.loads() == ""
    assert drop_in.days() == dict.fromkeys(NODE_FILES, "tuesday") | {f"{NAME}.set-aside": "backup"}
    assert drop_in.record.is_outdated


def test_the_save_of_one_shard_overtakes_it_too(drop_in):
    drop_in.put(drop_in.dump, rdb("backup"))
    drop_in.save("friday", 5, port=7002, shard="b")
    drop_in.stop(failure="a node was killed")
    assert "is outdated" in drop_in.said
    assert read_history(drop_in.directory).passed == stamp_of(drop_in.dump).digest
    assert set(drop_in.record.stopped_files) == {"node-7000", "node-7001", "node-7002"}


@pytest.mark.parametrize("has_room", [True, False])
def test_nodes_that_have_ended_need_no_room(drop_in, monkeypatch, has_room):
    drop_in.dump.unlink()
    drop_in.run_until("tuesday", 20)
    monkeypatch.setattr(room, "free_bytes_at", lambda _: drop_in.snapshot().stat().st_size * has_room)
    drop_in.stop()
    assert drop_in.dump.exists() == ("also in" in drop_in.said) == has_room
    assert ("no room" in drop_in.said) != has_room


async def test_a_stop_waits_for_the_dump_that_a_router_is_writing(drop_in):
    assert not is_writing_dump(drop_in.directory)
    assert not (drop_in.directory / LOCK_FILE).exists()
    last_save = SimpleNamespace(shutdown=None, saves=True)
    async with trio.open_nursery() as nursery:
        with ExitStack() as stack:
            assert DumpLocks(drop_in.directory).try_take(Lock.WRITING, stack)
            nursery.start_soon(DumpAtStop().after_nodes_end, drop_in.cluster(), last_save)
            await wait_all_tasks_blocked()
            assert is_writing_dump(drop_in.directory)
            assert DumpLocks(drop_in.directory).is_held(Lock.CANCELLING)
            drop_in.change_record(saves=7)
    assert (drop_in.record.saves, is_writing_dump(drop_in.directory)) == (7, False)


@pytest.mark.parametrize(
    ("failures", "has_dump", "is_reported"), [(1, False, True), (0, True, True), (0, False, False)]
)
def test_a_dump_that_has_given_way_is_no_failure_of_the_stop(drop_in, failures, has_dump, is_reported):
    drop_in.change_record(trouble="full", failures=failures, own=drop_in.record.own * has_dump)
    assert bool(dump_trouble(drop_in.directory)) == is_reported
    assert dump_trouble(drop_in.home) == ""
