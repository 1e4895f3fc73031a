"""A running drop-in's dump has the data of all shards, or the last one stays and the save says so."""

import errno
import time
from contextlib import ExitStack
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from client.call import connect
from client.errors import Failed
from client.ports import free_port
from node.config.config import Config
from node.lifecycle.stop_mark import mark_stopping
from router.dump import room, writer
from router.dump import saver as module
from router.dump.history import read_history
from router.dump.locks import DumpLocks, Lock
from router.dump.node_files import find_node_files, latest_position, stamps_of
from router.dump.record import RECORD_FILE, stamp_of
from router.dump.saver import RETRY_S, RETRY_S_MAX, Saver
from router.dump.writer import DumpWriter
from tests.node.follow.clusters import run
from tests.router.dump.running import NO_RULES, RULES, RunningDropIn, day_in
from tests.support.dump_files import FILES, NAME, rdb
from tests.support.waiting import until


class Saving(RunningDropIn):
    """The first node stands in for the router: it knows the same members, users and rules."""

    async def start(self, nursery, *settings, **options):
        await super().start(nursery, *settings, **options)
        self.saver = Saver(self.nodes[0], self.directory, FILES, nursery.start_soon)
        self.locks = DumpLocks(self.directory)
        return self

    async def request(self):
        """A client's SAVE. Returns why it has failed, or ''."""
        save = await self.saver.request()
        await save.ended.wait()
        return save.trouble

    def router_that_sees(self, *members):
        """Each of them is the node with some changes. The router is the first."""
        node = self.nodes[0]
        (real,) = node.cluster.topology.members.values()
        topology = SimpleNamespace(members={at: replace(real, **each) for at, each in enumerate(members)})
        return SimpleNamespace(cluster=SimpleNamespace(id=0, topology=topology), users=node.users)

    async def node_saves(self, number=0):
        await run(self.addresses[number], "SAVE")

    async def assert_current(self, day):
        found = await find_node_files(self.directory, NAME, FILES)
        assert [day_in(self.dump), *self.saved_days()] == [day] * (1 + len(self.nodes))
        assert self.dump.read_bytes().count(f"<{day}>".encode()) == 2
        assert (self.record.node_files, self.record.trouble) == (stamps_of(found), "")
        assert read_history(self.directory).dumped == latest_position(found)
        assert not self.saver.is_saving()


@pytest.fixture
async def lone(nursery, tmp_path):
    return await Saving(tmp_path).start(nursery)


@pytest.fixture
async def two(nursery, tmp_path):
    return await Saving(tmp_path).start(nursery, shards=2)


@pytest.fixture
def last_step(monkeypatch):
    """`reached` is set when a new dump is complete, but not in its place. It goes on after `resumed`."""
    step = SimpleNamespace(reached=trio.Event(), resumed=trio.Event())
    real = writer.with_later_dump

    async def pause(*arguments):
        step.reached.set()
        await step.resumed.wait()
        return await real(*arguments)

    monkeypatch.setattr(writer, "with_later_dump", pause)
    return step


@pytest.fixture
def ticks(monkeypatch):
    """A function that returns when `follow_nodes` has made a whole round since the call."""
    beats = Mock(side_effect=lambda now_ms, _: now_ms + 1)
    monkeypatch.setattr(module, "next_beat_ms", beats)

    async def wait():
        count = beats.call_count
        await until(lambda: beats.call_count >= count + 2)

    return wait


def leave_free(monkeypatch, free_bytes):
    monkeypatch.setattr(room, "free_bytes_at", lambda _: free_bytes)


# ---- a client's save


async def test_a_save_gives_the_dump_and_each_node_the_same_moment(two):
    two.change_record(is_outdated=True)
    began_s = int(time.time())
    assert await two.request() == ""
    await two.assert_current("monday")
    assert (two.save_counts(), two.record.saves) == ([1, 1], 1)
    assert began_s <= two.record.saved_s <= time.time()
    assert 0 <= two.record.took_s <= time.time() - began_s


async def test_a_save_has_no_write_from_after_its_beginning_and_admits_no_second_one(lone, last_step):
    save = await lone.saver.request()
    assert lone.saver.is_saving()
    await save.begun.wait()
    await lone.write("tuesday")
    await last_step.reached.wait()
    assert await lone.saver.request() is None
    assert (lone.dump.exists(), save.ended.is_set()) == (False, False)

    save.began_s -= 100
    assert 100 <= lone.saver.running_s < 200
    last_step.resumed.set()
    await save.ended.wait()
    await lone.assert_current("monday")
    assert lone.saver.running_s == 0


async def test_without_rules_a_save_still_has_one_moment_and_names_the_file_that_it_keeps(
    nursery, tmp_path, monkeypatch, caplog
):
    def put_in_place(*arguments):
        held.append(lone.locks.is_held(Lock.FINISHING))
        return real(*arguments)

    lone, held, real = await Saving(tmp_path).start(nursery, NO_RULES), [], writer.put_in_place
    monkeypatch.setattr(writer, "put_in_place", put_in_place)
    monkeypatch.setattr(writer, "readers_of", Mock(side_effect=AssertionError("a second snapshot")))
    monkeypatch.setattr(writer, "time", Mock(wraps=time, **{"time.return_value": 2**32}))
    lone.put(lone.dump, rdb("backup"))
    assert (await lone.request(), held, lone.record.saved_s) == ("", [True], 2**32)
    assert day_in(kept := lone.home / f"{NAME}.copied-in") == "backup"
    assert str(kept) in caplog.text


async def test_a_request_just_before_lastsave_moves_gets_a_save_of_its_own(lone, nursery):
    with ExitStack() as other_router:
        for lock in (Lock.REQUESTED, Lock.FINISHING):
            assert lone.locks.try_take(lock, other_router)
        nursery.start_soon(lone.request)
        await lone.write("tuesday")
    await until(lambda: lone.record.saves)
    assert day_in(lone.dump) == "tuesday"


async def test_a_save_waits_for_the_router_that_is_writing(lone):
    with ExitStack() as other_router:
        assert lone.locks.try_take(Lock.WRITING, other_router)
        assert lone.saver.is_saving()
        save = await lone.saver.request()
        await lone.write("tuesday")
        assert not save.begun.is_set()
        lone.change_record(saves=7)
    await save.ended.wait()
    assert (day_in(lone.dump), lone.record.saves) == ("tuesday", 8)


async def test_a_node_that_saves_again_meanwhile_makes_the_next_dump_due(lone, monkeypatch):
    async def fill_and_save(*arguments):
        note = await fill_dump(*arguments)
        await lone.write("tuesday")
        await lone.node_saves()
        return note

    fill_dump = writer.fill_dump
    monkeypatch.setattr(writer, "fill_dump", fill_and_save)
    assert await lone.request() == ""
    assert (day_in(lone.dump), lone.saver.is_saving()) == ("monday", True)
    later = latest_position(await find_node_files(lone.directory, NAME, FILES))
    assert all(later[shard].is_after(point) for shard, point in read_history(lone.directory).dumped.items())

    await lone.saver.catch_up()
    await lone.assert_current("tuesday")


@pytest.mark.parametrize("is_noticed_early", [True, False])
async def test_a_cancelled_save_replaces_nothing(lone, last_step, nursery, monkeypatch, is_noticed_early):
    async def resume_when_cancelled():
        await until(lambda: lone.locks.is_held(Lock.CANCELLING))
        last_step.resumed.set()

    if not is_noticed_early:
        monkeypatch.setattr(module, "WANTED_INTERVAL_S", 1000)
        nursery.start_soon(resume_when_cancelled)
    save = await lone.saver.request()
    await last_step.reached.wait()

    assert await lone.saver.cancel()
    assert "it was cancelled" in save.trouble
    assert (list(lone.home.glob(f"{NAME}*")), lone.record.saves, lone.record.failures) == ([], 0, 0)
    assert not await lone.saver.cancel()


async def test_an_automatic_save_gives_way_to_a_client_who_needs_a_later_moment(lone, last_step, nursery):
    lone.change_record(is_outdated=True)
    nursery.start_soon(lone.saver.catch_up)
    await last_step.reached.wait()
    await lone.write("tuesday")

    save = await lone.saver.request()
    await save.begun.wait()
    last_step.resumed.set()
    await save.ended.wait()
    await lone.assert_current("tuesday")
    assert lone.record.saves == 1


async def test_without_a_record_nothing_is_written(lone, nursery, ticks):
    (lone.directory / RECORD_FILE).unlink()
    save = await lone.saver.request()
    await save.begun.wait()
    assert save.trouble
    nursery.start_soon(lone.saver.follow_nodes)
    await ticks()
    assert (lone.dump.exists(), lone.saver.is_saving()) == (False, False)


# ---- the other ways to the snapshots


async def test_the_nodes_files_are_used_only_if_all_nodes_can_save_them_here(lone):
    for others, own_host, can in (
        ({}, "127.0.0.1", True),
        ({"host": "127.1.0.2"}, "127.0.0.1", True),
        ({"host": "here"}, "here", True),
        ({"host": "elsewhere"}, "here", False),
        ({"port": 1}, "127.0.0.1", False),
        ({"port": 1, "kind": "router"}, "127.0.0.1", True),
        ({"port": 1, "status": "dead"}, "127.0.0.1", True),
    ):
        router = lone.router_that_sees({"host": own_host}, others)
        assert DumpWriter(router, lone.directory, FILES, lone.locks)._can_save_together() == can, others


async def test_otherwise_a_node_sends_its_snapshot_and_saves_too(lone, monkeypatch, last_step):
    monkeypatch.setattr(DumpWriter, "_can_save_together", lambda _: False)
    save = await lone.saver.request()
    await last_step.reached.wait()
    assert save.begun.is_set()
    last_step.resumed.set()
    await save.ended.wait()
    await lone.assert_current("monday")

    lone.file_of(0, ".new").mkdir()
    await lone.write("tuesday")
    assert "cannot write its own snapshot" in await lone.request()
    monkeypatch.setattr(writer, "begin_save", AsyncMock(side_effect=Failed("it refuses")))
    assert "it refuses" in await lone.request()
    assert day_in(lone.dump) == "monday"


async def test_a_client_does_not_wait_for_a_node_that_is_busy_with_another_backup(lone, monkeypatch):
    monkeypatch.setattr(DumpWriter, "_can_save_together", lambda _: False)
    monkeypatch.setattr("node.backups.attempts.RETRY_INTERVAL_S", 0.01)
    async with connect(lone.addresses[0]) as other_backup:
        await other_backup.request("BACKUP", "PREPARE")
        save = await lone.saver.request()
        await save.begun.wait()
    await save.ended.wait()
    await lone.assert_current("monday")
    assert lone.save_counts() == [1]


async def test_a_restricted_member_converts_what_the_nodes_have_saved(lone, monkeypatch):
    monkeypatch.setattr(lone.nodes[0].users, "member_may_run", lambda _: False)
    await lone.node_saves()
    await lone.write("tuesday")
    assert await lone.request() == ""
    await lone.assert_current("monday")
    assert lone.record.saves == 1


@pytest.mark.parametrize("is_tight_at_first", [True, False])
async def test_on_a_tight_disk_the_nodes_save_first_and_the_last_dump_stays(
    lone, monkeypatch, is_tight_at_first
):
    def free_bytes_at(_path):
        return 0 if is_tight_at_first or lone.saved_days() == ["tuesday"] else 1 << 30

    assert await lone.request() == ""
    await lone.write("tuesday")
    monkeypatch.setattr(room, "free_bytes_at", free_bytes_at)
    save = await lone.saver.request()
    await save.begun.wait()
    assert not save.ended.is_set()
    await save.ended.wait()
    assert "no room" in save.trouble
    assert (day_in(lone.dump), lone.saved_days(), lone.save_counts()) == ("monday", ["tuesday"], [2])


async def test_the_files_of_some_shards_never_become_the_dump(lone, monkeypatch):
    monkeypatch.setattr(lone.nodes[0].users, "member_may_run", lambda _: False)
    monkeypatch.setattr(writer, "primary_addresses", lambda _: lone.addresses * 2)
    await lone.node_saves()
    assert "a shard has no snapshot" in await lone.request()
    assert not lone.dump.exists()


async def test_a_snapshot_for_the_dump_is_not_sent_to_a_tight_disk(lone, monkeypatch):
    await lone.node_saves()
    lone.change_record(node_files={"node": stamp_of(lone.file_of(0))}, failures=1)
    await lone.write("tuesday")
    leave_free(monkeypatch, 0)
    await lone.saver.catch_up()
    assert (lone.dump.exists(), "no room" in lone.record.trouble) == (False, True)


# ---- following the nodes


async def test_the_dump_follows_the_file_of_a_lone_shard_without_asking_it(lone):
    await lone.saver.catch_up()
    assert not lone.dump.exists()

    await lone.node_saves()
    await lone.write("tuesday")
    lone.change_record(loading="backup")
    await lone.saver.catch_up()
    assert not lone.dump.exists()

    lone.change_record(loading="")
    await lone.saver.catch_up()
    await lone.assert_current("monday")
    assert (lone.save_counts(), lone.record.saves) == ([1], 1)


async def test_the_file_of_a_replica_makes_no_dump_due(lone):
    lone.save("sunday", 1, port=7000)
    assert not lone.saver.is_saving()
    lone.file_of(0).parent.unlink()  # as with --host, where no port names a directory
    assert lone.saver.is_saving()


@pytest.mark.parametrize("can_save_together", [True, False])
async def test_the_save_of_one_shard_makes_all_save_for_the_dump(
    nursery, tmp_path, monkeypatch, can_save_together
):
    two = await Saving(tmp_path).start(nursery, NO_RULES, shards=2)
    if not can_save_together:
        monkeypatch.setattr(DumpWriter, "_can_save_together", lambda _: False)
    await two.node_saves(1)
    await two.saver.catch_up()
    await two.assert_current("monday")
    assert two.save_counts() == [1, 1 + can_save_together]


@pytest.mark.parametrize(("rules", "saved"), [(RULES, "monday"), (NO_RULES, "")])
async def test_a_dump_that_is_merely_outdated_moves_no_lastsave_and_obeys_the_rules(
    nursery, tmp_path, rules, saved
):
    lone = await Saving(tmp_path).start(nursery, rules)
    lone.change_record(is_outdated=True, saved_s=5000)
    await lone.saver.catch_up()
    assert (day_in(lone.dump), lone.saved_days(), lone.saver.is_saving()) == ("monday", [saved], False)
    assert lone.record.saved_s == (int(lone.file_of(0).stat().st_mtime) if saved else 5000)


async def test_catching_up_includes_the_dump_that_another_router_is_writing(lone):
    async with trio.open_nursery() as waiting:
        with ExitStack() as other_router:
            await lone.locks.take(Lock.WRITING, other_router)
            waiting.start_soon(lone.saver.catch_up)
            await lone.write("tuesday")
            assert waiting.child_tasks


async def test_a_file_that_is_later_than_its_primary_makes_no_dump_due_again(lone):
    """The node that has written it has lost an election."""
    lone.save("sunday", 1 << 30, port=7000, shard=lone.nodes[0].cluster.election.shard.id)
    lone.change_record(node_files={"node-7000": stamp_of(lone.snapshot())})
    assert await lone.request() == ""
    assert lone.record.has_dumped(stamp_of(lone.snapshot()))


async def test_two_routers_write_one_dump_for_one_save(lone, nursery):
    await lone.node_saves()
    async with trio.open_nursery() as routers:
        for _ in range(2):
            routers.start_soon(Saver(lone.nodes[0], lone.directory, FILES, nursery.start_soon).catch_up)
    assert lone.record.saves == 1


async def test_the_router_follows_the_nodes_unless_the_launcher_is_stopping_them(lone, nursery, ticks):
    await lone.node_saves()
    with mark_stopping(lone.directory):
        nursery.start_soon(lone.saver.follow_nodes)
        await ticks()
        assert not lone.dump.exists()
    await ticks()
    await lone.assert_current("monday")


async def test_a_dump_joins_a_save_that_one_of_two_shards_has_begun(two, nursery, ticks, monkeypatch):
    should_join = DumpWriter(two.nodes[0], two.directory, FILES, two.locks).should_join
    assert not await should_join(two.record)
    two.file_of(1, ".new").touch()
    assert await should_join(two.record)

    for record in (None, replace(two.record, loading="backup"), replace(two.record, failures=1)):
        assert not await should_join(record)
    for owner, name, obstacle in (
        (room, "free_bytes_at", lambda _: -1),
        (DumpWriter, "_can_save_together", lambda _: False),
        (writer, "primary_addresses", lambda _: two.addresses[1:]),
        (two.nodes[0].users, "member_may_run", lambda _: False),
        (two.nodes[0], "config", Config.load(None, [NO_RULES])),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, obstacle)
            assert not await should_join(two.record), name

    nursery.start_soon(two.saver.follow_nodes)
    await ticks()
    await two.assert_current("monday")


# ---- failures


async def test_a_node_that_cannot_save_fails_the_save_and_the_last_dump_stays(lone):
    assert await lone.request() == ""
    await lone.write("tuesday")
    lone.file_of(0, ".new").mkdir()
    for count in (1, 2):
        trouble = await lone.request()
        assert "cannot write its own snapshot" in trouble
        assert (day_in(lone.dump), lone.record.trouble, lone.record.failures) == ("monday", trouble, count)


async def test_a_file_that_was_copied_in_is_overtaken_even_if_the_dump_fails(lone):
    lone.put(lone.dump, rdb("backup"))
    (lone.home / f"{NAME}.grapevine-partial").mkdir()
    assert "cannot write" in await lone.request()
    assert (day_in(lone.dump), lone.saved_days()) == ("backup", ["monday"])
    assert read_history(lone.directory).passed == stamp_of(lone.dump).digest


async def test_a_failed_dump_is_tried_again_later_without_making_the_nodes_save(lone, monkeypatch):
    monkeypatch.setattr(module, "time", clock := Mock(**{"monotonic.return_value": 1000}))
    (obstacle := lone.home / f"{NAME}.grapevine-partial").mkdir()
    assert await lone.request()
    for failures, wait_s in ((1, RETRY_S), (2, 2 * RETRY_S), (100, RETRY_S_MAX)):
        lone.change_record(failures=failures)
        for passed_s in (wait_s - 1, wait_s):
            clock.monotonic.return_value = 1000 + passed_s
            assert lone.saver.is_saving() == (passed_s == wait_s)

    obstacle.rmdir()
    lone.file_of(0).unlink()
    await lone.saver.catch_up()
    assert (day_in(lone.dump), lone.record.failures, lone.saved_days()) == ("monday", 0, [""])


async def test_another_router_tries_a_failed_dump_at_once(lone):
    lone.change_record(failures=1)
    assert lone.saver.is_saving()


async def test_a_damaged_record_is_reported_once_a_minute(tmp_path, autojump_clock, caplog):
    (tmp_path / RECORD_FILE).write_text("nonsense")
    with trio.move_on_after(1.5 * RETRY_S_MAX):
        await Saver(Mock(), tmp_path, FILES, Mock()).follow_nodes()
    assert (caplog.text.count("cannot tell whether"), autojump_clock.current_time()) == (2, 1.5 * RETRY_S_MAX)


async def test_a_failure_that_the_disk_does_not_take_is_reported_until_the_next_dump(lone, monkeypatch):
    monkeypatch.setattr(module, "write_dump_record", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    (lone.home / f"{NAME}.grapevine-partial").mkdir()
    trouble = await lone.request()
    assert (lone.saver.record().trouble, lone.saver.record().failures, lone.record.failures) == (
        trouble,
        1,
        0,
    )

    lone.change_record(saves=1)
    assert lone.saver.record() == lone.record
    (lone.directory / RECORD_FILE).unlink()
    assert lone.saver.record() is None


# ---- room for the nodes


@pytest.mark.parametrize(
    ("settings", "stays"), [((RULES,), False), ((NO_RULES, "appendonly=yes"), False), ((NO_RULES,), True)]
)
async def test_the_dump_gives_way_only_to_nodes_that_write_and_lack_the_room(
    nursery, tmp_path, ticks, monkeypatch, settings, stays
):
    lone = await Saving(tmp_path).start(nursery, *settings)
    assert await lone.request() == ""
    nursery.start_soon(lone.saver.follow_nodes)
    await ticks()
    assert lone.dump.exists()

    with ExitStack() as other_router:
        await lone.locks.take(Lock.WRITING, other_router)
        leave_free(monkeypatch, lone.file_of(0).stat().st_size - 1)
        await ticks()
        assert lone.dump.exists()
    await ticks()
    assert lone.dump.exists() == stays


async def test_it_gives_way_to_a_node_that_has_failed_only_if_its_data_exceeds_the_room(
    lone, nursery, ticks, monkeypatch
):
    assert await lone.request() == ""
    await run(lone.addresses[0], "SETRANGE large 100000 x")
    leave_free(monkeypatch, 1000)  # more than the node's last file, and less than its memory
    nursery.start_soon(lone.saver.follow_nodes)
    await ticks()
    assert lone.dump.exists()

    leave_free(monkeypatch, 1 << 40)
    lone.file_of(0, ".new").mkdir()
    await run(lone.addresses[0], "BGSAVE")
    await until(lambda: all(each.last_choice for each in lone.nodes[0].cluster.topology.members.values()))
    await ticks()
    assert lone.dump.exists()

    leave_free(monkeypatch, 1000)
    await ticks()
    assert not lone.dump.exists()


async def test_only_a_living_node_with_a_failing_disk_is_asked_for_its_size(lone, nursery, monkeypatch):
    async def has_failed(*members):
        saver = Saver(lone.router_that_sees(*members), lone.directory, FILES, nursery.start_soon)
        return await saver._has_node_failed(free_bytes=1000)

    full = {"grapevine_disk_failure": "full", "used_memory": "1001"}
    doubted = {"last_choice": True}
    monkeypatch.setattr(
        module, "read_info", AsyncMock(side_effect=[full | {"used_memory": "1000"}, full, full])
    )
    assert await has_failed(doubted, doubted)
    assert not await has_failed({}, doubted | {"status": "dead"})
    assert not await has_failed(doubted | {"port": free_port()})
    with monkeypatch.context() as patch:
        patch.setattr(lone.nodes[0].users, "member_may_run", lambda _: False)
        assert not await has_failed(doubted)
    for recovered in ({"used_memory": "1000"}, {"grapevine_disk_failure": ""}):
        monkeypatch.setattr(module, "read_info", AsyncMock(return_value=full | recovered))
        assert not await has_failed(doubted)


async def test_a_load_that_begins_while_the_room_is_measured_keeps_its_dump(lone, monkeypatch):
    async def begin_load(_free_bytes):
        lone.change_record(loading=str(lone.dump))
        return True

    assert await lone.request() == ""
    monkeypatch.setattr(lone.saver, "_has_node_failed", begin_load)
    await lone.saver._make_room()
    assert lone.dump.exists()
