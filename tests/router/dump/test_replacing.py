"""A dump destroys only an older dump of the same data, and gives way only if the nodes have all of it."""

import errno
import os
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import Mock

import pytest

from client.errors import Failed
from node.engine.data.hidden_databases import ARRIVING
from node.engine.data.keyspace import Keyspace
from node.engine.data.rdb import SLOTS_ARRIVING, SnapshotWriter
from node.replication.history import StreamPosition
from node.snapshots.disk import Files, FreshFile
from router.dump import record as record_module
from router.dump import room
from router.dump.conversion import SlotsMoving
from router.dump.history import DataHistory, read_history, write_history
from router.dump.node_files import find_node_files
from router.dump.record import cannot_write_dump, install, read_dump_record, stamp_of
from router.dump.replacing import give_way, pass_other_file, with_later_dump
from tests.support.dump_files import FILES, HISTORY, NAME, DropInFiles, fetched_rdb, point, rdb


@pytest.fixture
def drop_in(tmp_path):
    made = DropInFiles(tmp_path)
    made.save("monday", 10)
    return made


@pytest.fixture
def dumped(drop_in):
    drop_in.install_dump("monday", 10)
    return drop_in


def dumps(drop_in):
    """The days in the dump and in the copies beside it, by their suffixes."""
    return {name.removeprefix(NAME): day for name, day in drop_in.days().items() if name.startswith(NAME)}


def leave_free(monkeypatch, free_bytes):
    monkeypatch.setattr(room, "free_bytes_at", lambda _: free_bytes)


async def test_a_dump_has_the_latest_file_of_each_shard_and_replaces_the_last_one(dumped):
    dumped.save("tuesday", 20)
    dumped.save("monday", 10, port=7001)
    dumped.save("friday", 5, port=7002, shard="b")
    dumped.change_record(is_outdated=True, is_disputed=True, loading="x", trouble="full", failures=2)
    write_history(dumped.directory, DataHistory(passed="x", first_restore="backup"))

    assert await dumped.write_dump(shards=2, is_counted=True) == []
    assert dumps(dumped) == {"": "friday tuesday"}
    record = dumped.record
    assert record.own == (stamp_of(dumped.dump),)
    assert record.node_files == {
        f"node-{each}": stamp_of(dumped.snapshot(each)) for each in (7000, 7001, 7002)
    }
    assert (record.is_outdated, record.is_disputed, record.loading) == (False, False, "")
    assert (record.trouble, record.failures, record.saves) == ("", 0, 1)
    assert read_history(dumped.directory) == DataHistory(
        {"a": point(20), "b": point(5)}, first_restore="backup"
    )


async def test_lastsave_is_the_time_of_the_oldest_shard_and_never_goes_back(drop_in):
    drop_in.save("friday", 5, port=7001, shard="b")
    for port, moment_s in ((7000, 3000), (7001, 2000)):
        os.utime(drop_in.snapshot(port), (moment_s, moment_s))
    for before_s, after_s in ((1000, 2000), (2500, 2500)):
        drop_in.change_record(saved_s=before_s)
        await drop_in.write_dump(shards=2)
        assert (drop_in.record.saved_s, drop_in.record.saves) == (after_s, 0)
        assert isinstance(drop_in.record.saved_s, int)
        assert drop_in.record.took_s < 1000


@pytest.mark.parametrize(("key", "shards", "error"), [("b", 3, Failed), ("a", 2, SlotsMoving)])
async def test_a_part_of_the_data_never_becomes_the_dump(dumped, key, shards, error):
    dumped.save("friday", 5, port=7001, shard="b", key=key)
    before = dumped.record
    with pytest.raises(error):
        await dumped.write_dump(shards)
    assert (dumps(dumped), dumped.record) == ({"": "monday"}, before)


@pytest.mark.parametrize(("key", "is_served"), [("a", True), ("b", False)])
async def test_a_slot_that_is_arriving_must_be_served_in_another_file(dumped, key, is_served):
    keyspace = Keyspace(cluster=True, hidden=2, clock_ms=0)
    keyspace.set(ARRIVING, key.encode(), b"<arriving>")
    facts = StreamPosition(HISTORY, 5, 0, "b", 1).facts() | {SLOTS_ARRIVING: b"1"}
    with SnapshotWriter(keyspace, facts, limit_bytes=1 << 20) as writer:
        while writer.step(1 << 20):
            pass
        dumped.put(dumped.snapshot(7001), writer.take())

    dumped.save("tuesday", 20)
    with nullcontext() if is_served else pytest.raises(SlotsMoving):
        await dumped.write_dump(shards=2)
    assert dumps(dumped) == {"": "tuesday" if is_served else "monday"}


@pytest.mark.parametrize(
    ("offsets", "is_kept"),
    [
        ({}, True),
        ({"a": 9}, True),
        ({"a": 10}, False),
        ({"a": 20}, False),
        ({"a": 21}, True),
        ({"other": 15}, True),
    ],
)
async def test_a_file_in_its_place_is_kept_unless_it_lies_between_two_dumps(dumped, offsets, is_kept):
    dumped.put(dumped.dump, fetched_rdb("copied", **offsets))
    dumped.save("tuesday", 20)
    notes = await dumped.write_dump()
    assert dumps(dumped) == {"": "tuesday"} | ({".copied-in": "copied"} if is_kept else {})
    assert [f"{dumped.dump}.copied-in" in each for each in notes] == [True] * is_kept


@pytest.mark.parametrize("keeps_path", [True, False])
async def test_the_file_of_redis_is_kept_once(tmp_path, keeps_path):
    drop_in = DropInFiles(tmp_path, keeps_path=keeps_path)
    drop_in.save("monday", 10)
    assert drop_in.dump == drop_in.record.places(drop_in.directory)[keeps_path]
    assert len(replace(drop_in.record, redis_path="").places(drop_in.directory)) == 1
    drop_in.put(tmp_path / NAME, rdb("move"))
    drop_in.put(drop_in.dump, rdb("move"))
    drop_in.change_record(original=(original := stamp_of(tmp_path / NAME)))
    assert drop_in.record.has_foreign_file(drop_in.directory) != keeps_path

    (note,) = await drop_in.write_dump()
    kept = f"{drop_in.dump}.{'before-grapevine' if keeps_path else 'copied-in'}"
    assert kept in note
    assert ("warning" in note) != keeps_path
    assert drop_in.record.original == (None if keeps_path else original)
    assert not drop_in.record.has_foreign_file(drop_in.directory)


def test_files_that_are_copied_in_stay_few(dumped):
    for day in ("first", "second", "third", "fourth"):
        dumped.put(dumped.dump, rdb(day))
        dumped.install_dump("monday", 10)
    assert sorted(dumps(dumped).values()) == ["first", "fourth", "monday", "third"]


@pytest.mark.parametrize("dies_at", ["replace", "sync_directory"])
def test_after_a_kill_in_a_save_the_record_knows_the_dump(dumped, dies_at):
    def die(*_):
        raise KeyboardInterrupt

    for day in ("tuesday", "friday"):
        file = FreshFile(dying := Files(), dumped.dump)
        file.write([rdb(day)])
        setattr(dying, dies_at, die)
        with pytest.raises(KeyboardInterrupt):
            install(dumped.directory, file, dumped.record, dumped.record)
        file.discard()
        assert dumps(dumped) == {"": "monday" if dies_at == "replace" else day}
        assert not dumped.record.has_foreign_file(dumped.directory)


@pytest.mark.parametrize(
    ("fails_at", "days"), [("replace", ["copied"]), ("sync_directory", ["copied", "new"])]
)
def test_a_save_that_fails_never_costs_the_file_that_was_copied_in(drop_in, fails_at, days):
    def fail(*_):
        raise OSError(errno.EIO, "broken")

    drop_in.put(drop_in.dump, rdb("copied"))
    file = FreshFile(failing := Files(), drop_in.dump)
    file.write([rdb("new")])
    setattr(failing, fails_at, fail)
    with pytest.raises(OSError, match="broken"):
        install(drop_in.directory, file, drop_in.record, drop_in.record)
    file.discard()
    assert sorted(dumps(drop_in).values()) == days


def test_a_new_dump_that_was_removed_replaces_nothing(dumped):
    file = FreshFile(Files(), dumped.dump)
    file.beside.unlink()
    with pytest.raises(Failed, match="was removed"):
        install(dumped.directory, file, dumped.record, dumped.record)
    file.discard()
    assert dumps(dumped) == {"": "monday"}


def test_the_mode_outlasts_a_job_that_moves_the_dump_away(dumped):
    dumped.dump.chmod(0o440)
    dumped.install_dump("monday", 10)
    dumped.dump.unlink()
    dumped.install_dump("monday", 10)
    assert dumped.dump.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize("change", ["head", "tail", "size"])
def test_a_stamp_tells_large_files_apart(tmp_path, change):
    content = bytes(3 * record_module.SAMPLE_BYTES)
    changed = {"head": b"x" + content[1:], "tail": content[:-1] + b"x", "size": content + b"\0"}[change]
    (tmp_path / "one").write_bytes(content)
    (tmp_path / "other").write_bytes(changed)
    assert stamp_of(tmp_path / "one").digest != stamp_of(tmp_path / "other").digest


@pytest.mark.parametrize("content", ["", "[]", '{"format": 2}', '{"format": 1, "unknown": 1}', None])
@pytest.mark.parametrize(
    ("name", "read"), [("redis-dump.json", read_dump_record), ("data-history.json", read_history)]
)
def test_a_record_that_cannot_be_read_does_not_pass_for_none(tmp_path, name, read, content):
    if content is None:
        (tmp_path / name).mkdir()
    else:
        (tmp_path / name).write_text(content)
    with pytest.raises(Failed, match=name):
        read(tmp_path)


@pytest.mark.parametrize(
    ("content", "is_passed"),
    [
        (None, False),
        (rdb("copied"), True),
        (fetched_rdb("old", a=9), True),
        (fetched_rdb("new", a=11), False),
    ],
    ids=["ours", "of Redis", "older", "later"],
)
async def test_a_save_of_the_nodes_overtakes_a_file_that_was_copied_in(dumped, content, is_passed):
    if content is not None:
        dumped.put(dumped.dump, content)
    await pass_other_file(dumped.directory, dumped.record, FILES)
    passed = stamp_of(dumped.dump).digest if is_passed else ""
    assert read_history(dumped.directory) == DataHistory({"a": point(10)}, passed=passed)


@pytest.mark.parametrize(
    "obstacle",
    ["", "later save", "older file", "lost shard", "no history", "loading", "copied in", "room", "no use"],
)
async def test_the_dump_gives_way_only_if_the_nodes_have_its_data_and_need_its_space(
    drop_in, monkeypatch, obstacle
):
    drop_in.save("friday", 5, port=7001, shard="b")
    drop_in.install_dump("monday", 10)
    write_history(drop_in.directory, DataHistory({"a": point(10), "b": point(5)}))
    leave_free(monkeypatch, {"room": 10_000, "no use": -10_000}.get(obstacle, 100))
    match obstacle:
        case "later save" | "older file":
            drop_in.save("sunday", 11 if obstacle == "later save" else 9)
        case "lost shard":
            drop_in.snapshot(7001).unlink()
        case "no history":
            write_history(drop_in.directory, DataHistory())
        case "loading":
            drop_in.change_record(loading=str(drop_in.dump))
        case "copied in":
            drop_in.put(drop_in.dump, rdb("copied" * 100))

    before = replace(drop_in.record, failures=1)
    trouble = await give_way(drop_in.directory, before, FILES)
    assert bool(trouble) == (not drop_in.dump.exists()) == (obstacle in ("", "later save"))
    if trouble:
        assert drop_in.record == replace(before, own=(), trouble=trouble, failures=0)


async def test_a_node_that_has_failed_gets_the_space_of_the_dump(dumped):
    assert not await give_way(dumped.directory, dumped.record, FILES)
    assert await give_way(dumped.directory, dumped.record, FILES, has_node_failed=True)


async def test_without_room_our_last_dump_stays(dumped, monkeypatch):
    dumped.save("tuesday", 20)
    leave_free(monkeypatch, 0)
    with pytest.raises(Failed, match="no room"):
        await dumped.write_dump()
    assert dumps(dumped) == {"": "monday"}


@pytest.mark.parametrize("suffix", ["", ".before-grapevine", ".copied-in"])
async def test_without_room_for_the_first_dump_no_job_finds_old_data(drop_in, monkeypatch, suffix):
    if suffix:
        drop_in.put(drop_in.dump, rdb("move"))
    drop_in.change_record(original=stamp_of(drop_in.dump) if "before" in suffix else None, failures=1)
    write_history(drop_in.directory, DataHistory(passed="x"))
    leave_free(monkeypatch, 0)

    assert "no room" in (await drop_in.write_dump())[0]
    assert dumps(drop_in) == ({suffix: "move"} if suffix else {})
    record = drop_in.record
    assert (record.own, record.original, record.failures, "no room" in record.trouble) == ((), None, 0, True)
    assert read_history(drop_in.directory) == DataHistory()


async def test_a_dump_elsewhere_that_is_left_out_does_not_forget_the_file_of_redis(tmp_path, monkeypatch):
    drop_in = DropInFiles(tmp_path, keeps_path=False)
    drop_in.save("monday", 10)
    drop_in.change_record(original=(original := stamp_of(drop_in.snapshot())))
    leave_free(monkeypatch, 0)
    await drop_in.write_dump()
    assert drop_in.record.original == original


@pytest.mark.parametrize("do_nodes_run", [True, False])
async def test_only_running_nodes_need_room_beside_the_dump(drop_in, monkeypatch, do_nodes_run):
    leave_free(monkeypatch, drop_in.snapshot().stat().st_size)
    await drop_in.write_dump(do_nodes_run=do_nodes_run)
    assert drop_in.dump.exists() != do_nodes_run


async def test_a_dump_stops_for_a_node_that_is_saving_on_a_tight_disk(dumped, monkeypatch):
    dumped.save("tuesday", 20)
    dumped.put(dumped.snapshot().with_name(f"{NAME}.new"), b"begun")
    leave_free(monkeypatch, room.MARGIN_BYTES - 1)
    with pytest.raises(room.Crowding):
        await dumped.write_dump()
    assert dumps(dumped) == {"": "monday"}

    leave_free(monkeypatch, room.MARGIN_BYTES)
    await dumped.write_dump()
    with pytest.raises(room.Crowding):
        room.check_crowding(dumped.directory, dumped.record, room.MARGIN_BYTES + 1)


async def test_the_room_counts_each_node_and_its_unfinished_file(dumped, monkeypatch):
    dumped.put(dumped.snapshot(7001).with_name(f"{NAME}.new"), b"begun")
    leave_free(monkeypatch, 1000)
    size_bytes = dumped.snapshot().stat().st_size
    found = await find_node_files(dumped.directory, NAME, FILES)
    assert room.measure_room(dumped.directory, dumped.record, found) == room.Room(
        1005, size_bytes, dumped.dump.stat().st_size, (size_bytes, size_bytes)
    )


async def test_a_file_that_is_no_dump_is_kept_too(dumped):
    dumped.put(dumped.dump, b"<nonsense>")
    await dumped.write_dump()
    assert dumps(dumped) == {"": "monday", ".copied-in": "nonsense"}


async def test_a_dump_of_redis_that_a_start_has_loaded_is_ours(dumped):
    dumped.put(dumped.dump, rdb("loaded"))
    dumped.change_record(own=(stamp_of(dumped.dump),))
    await pass_other_file(dumped.directory, dumped.record, FILES)
    assert read_history(dumped.directory).passed == ""


def test_only_the_very_file_of_redis_counts_as_its_own(dumped):
    dumped.change_record(original=stamp_of(dumped.snapshot()))
    dumped.put(dumped.dump, rdb("copied"))
    assert dumped.record.has_foreign_file(dumped.directory)
    dumped.dump.unlink()
    assert not dumped.record.has_foreign_file(dumped.directory)


def test_a_snapshot_counts_as_dumped_until_its_node_saves_again(dumped):
    assert dumped.record.has_dumped(stamp_of(dumped.snapshot()))
    dumped.save("tuesday", 20)
    assert not dumped.record.has_dumped(stamp_of(dumped.snapshot()))


def test_a_second_kill_does_not_make_the_dump_a_stranger(dumped):
    """The first one came just after the rename, so the record names an old dump first."""
    dumped.change_record(own=(stamp_of(dumped.snapshot()), *dumped.record.own))
    file = FreshFile(dying := Files(), dumped.dump)
    file.write([rdb("tuesday")])
    dying.replace = Mock(side_effect=KeyboardInterrupt)
    with pytest.raises(KeyboardInterrupt):
        install(dumped.directory, file, dumped.record, dumped.record)
    file.discard()
    assert not dumped.record.has_foreign_file(dumped.directory)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_a_new_dump_has_the_owner_of_the_last(dumped):
    os.chown(dumped.dump, 12, 34)
    dumped.install_dump("tuesday", 20)
    assert (dumped.dump.stat().st_uid, dumped.dump.stat().st_gid) == (12, 34)


@pytest.mark.parametrize(("owner", "name"), [(Files, "keep"), (os, "chown")])
def test_a_dump_that_the_disk_has_not_taken_replaces_nothing(dumped, monkeypatch, owner, name):
    monkeypatch.setattr(owner, name, Mock(side_effect=OSError(errno.EIO, "broken")))
    with pytest.raises(OSError, match="broken") as caught:
        dumped.install_dump("tuesday", 20)
    assert dumps(dumped)[""] == "monday"
    assert cannot_write_dump(NAME, caught.value) == cannot_write_dump(NAME, Failed("broken"))


async def test_a_node_without_a_file_needs_the_room_of_the_largest(drop_in):
    drop_in.save("wednesday" * 9, 5, port=7001, shard="b")
    drop_in.snapshot(7002).parent.mkdir()
    small, large = (drop_in.snapshot(each).stat().st_size for each in (7000, 7001))
    found = await find_node_files(drop_in.directory, NAME, FILES)
    assert room.measure_room(drop_in.directory, drop_in.record, found).saves_bytes == (small, large, large)
    assert room.measure_room(drop_in.directory, drop_in.record, []).saves_bytes == (small, large, 0)


def test_any_node_that_is_saving_stops_the_dump_on_a_tight_disk(dumped, monkeypatch):
    dumped.save("monday", 10, port=7001)
    leave_free(monkeypatch, 0)
    room.check_crowding(dumped.directory, dumped.record, 0)
    dumped.put(dumped.snapshot().with_name(f"{NAME}.new"), b"begun")
    with pytest.raises(room.Crowding):
        room.check_crowding(dumped.directory, dumped.record, 0)


async def test_a_dump_that_a_job_has_moved_away_frees_no_room(dumped):
    dumped.dump.unlink()
    assert not await give_way(dumped.directory, dumped.record, FILES, has_node_failed=True)


def test_a_file_at_the_path_of_redis_is_abandoned_only_if_our_dump_is_elsewhere(dumped):
    elsewhere = replace(dumped.record, keeps_path=False)
    assert (dumped.record.abandoned_path, elsewhere.abandoned_path) == ("", str(dumped.dump))
    dumped.dump.unlink()
    assert elsewhere.abandoned_path == ""


async def test_a_dump_that_a_job_has_moved_away_leaves_the_record_as_it_is(dumped):
    dumped.dump.unlink()
    assert dumped.record.own
    assert await with_later_dump(dumped.directory, dumped.record, FILES, {}) == dumped.record
