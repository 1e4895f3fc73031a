"""Where a start puts the dump."""

import os
import shutil
from contextlib import ExitStack
from dataclasses import replace
from unittest.mock import Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.errors import Failed
from deploy.backups.dump_at_start import WANTED_FILE, DumpAtStart
from deploy.backups.dump_at_stop import is_writing_dump
from deploy.local.first_start import mark_opened
from deploy.local.life import Stage
from deploy.local.wanted_cluster import UpOptions
from node.config.config import Config
from router.dump import room
from router.dump.history import read_history
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.record import read_dump_record, stamp_of
from tests.deploy.backups.drop_in.launcher import NODE_FILES, PORTS, stopped_on_monday, until_ready
from tests.support.dump_files import NAME, rdb
from tests.support.in_process import start_node


@pytest.mark.parametrize(
    ("has_file", "names_dir", "is_writable", "wish", "keeps_path"),
    [
        (True, False, True, None, True),
        (False, True, True, None, True),
        (False, False, True, None, False),
        (False, True, False, None, False),
        (True, True, True, False, False),
        (False, False, True, True, True),
    ],
)
def test_where_a_new_drop_in_keeps_its_dump(
    new, monkeypatch, has_file, names_dir, is_writable, wish, keeps_path
):
    monkeypatch.chdir(new.home)
    monkeypatch.setattr(os, "access", lambda *_: is_writable)  # root may write anywhere
    if has_file:
        new.put(new.dump, rdb("move"))

    lines = [f"port {new.port}", *[f"dir {new.home}"] * names_dir]
    start = new.start(Stage.CREATING, lines=lines, keeps_dump_path=wish)
    assert (new.record.keeps_path, new.record.original) == (keeps_path, stamp_of(new.dump))
    assert (start.data.choice.load is not None) == has_file
    assert read_history(new.directory).keeps_path == keeps_path


def test_a_dump_of_redis_that_we_cannot_keep_current_demands_a_choice(new, monkeypatch):
    monkeypatch.setattr(os, "access", lambda *_: False)
    new.put(new.dump, rdb("move"))
    with pytest.raises(Failed, match="--no-keep-dump-path"):
        new.start(Stage.CREATING)


@pytest.mark.parametrize(
    ("settings", "keeps_path"), [((), False), (("dbfilename=other.rdb",), True), (("requirepass=x",), False)]
)
async def test_a_server_at_the_port_of_redis_keeps_its_file(new, nursery, settings, keeps_path):
    _, address = await start_node(nursery, new.home, f"dir={new.home}", *settings)
    new.port = address.port
    await trio.to_thread.run_sync(new.start, Stage.CREATING)
    assert (new.record.keeps_path, (new.directory / WANTED_FILE).exists()) == (keeps_path, not keeps_path)


@pytest.mark.parametrize("wish", [None, True])
def test_a_trial_at_another_port_leaves_the_path_to_a_redis_that_may_return(new, wish):
    new.put(new.dump, rdb("move"))
    start = new.start(Stage.CREATING, new.port + 1, keeps_dump_path=wish)
    assert (new.record.keeps_path, start.data.choice.load.path) == (bool(wish), new.dump)
    assert read_history(new.directory).keeps_path == bool(wish)  # 0.12 would take the path at once
    assert (new.directory / WANTED_FILE).exists() != bool(wish)


def test_a_dump_returns_to_its_path_after_a_time_without_one(drop_in):
    drop_in.start(router_port=drop_in.port + 1, has_dump=False)
    drop_in.start(router_port=drop_in.port + 1, has_dump=True)
    assert drop_in.record.keeps_path


@pytest.mark.parametrize("wish", [None, True])
def test_a_neighbour_that_does_not_tell_its_file_counts_as_its_owner(new, monkeypatch, wish):
    monkeypatch.setattr("deploy.backups.dump_place._servers_in", lambda _: [(12, 0)])
    new.start(Stage.CREATING, keeps_dump_path=wish)
    assert new.record.keeps_path == bool(wish)


def test_a_dump_that_is_at_the_path_does_not_share_it_with_a_redis(drop_in, monkeypatch):
    monkeypatch.setattr("deploy.backups.dump_place._servers_in", lambda _: [(12, drop_in.port)])
    assert "a Redis still saves" in drop_in.refusal()


def test_a_dump_that_waits_moves_when_the_drop_in_has_the_port_of_redis(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    drop_in.put(tmp_path / NAME, rdb("redis"))
    drop_in.start()
    assert not drop_in.record.keeps_path  # its owner has chosen that
    assert drop_in.dump.exists()

    (drop_in.directory / WANTED_FILE).touch()
    drop_in.start(router_port=drop_in.port + 1)
    assert not drop_in.record.keeps_path

    assert drop_in.loads() == ""
    assert (drop_in.record.keeps_path, drop_in.record.is_outdated) == (True, True)
    assert not drop_in.dump.exists()
    drop_in.dump = tmp_path / NAME
    drop_in.install_dump("monday", 10)
    kept = {f"{NAME}.before-grapevine": "redis"}
    assert drop_in.days() == dict.fromkeys([NAME, *NODE_FILES], "monday") | kept


@pytest.mark.parametrize("is_ours", [True, False])
def test_without_a_dump_only_our_own_is_deleted(drop_in, is_ours):
    if not is_ours:
        drop_in.put(drop_in.dump, rdb("redis"))
        drop_in.change_record(original=stamp_of(drop_in.dump))
    for _ in range(2):
        assert drop_in.start(has_dump=False).record is None
        assert (drop_in.dump.exists(), read_dump_record(drop_in.directory)) == (not is_ours, None)

    drop_in.start(has_dump=True)
    assert (drop_in.record.keeps_path, drop_in.record.loading) == (True, "")


def test_the_dump_keeps_its_place_if_its_record_is_lost(drop_in):
    drop_in.start()
    (drop_in.directory / "redis-dump.json").unlink()
    assert drop_in.loads() == ""
    assert drop_in.record.keeps_path


def test_a_dump_that_leaves_the_path_of_redis_stays_there_for_the_way_back(drop_in):
    drop_in.start(keeps_dump_path=False)
    assert drop_in.days()[NAME] == "monday"
    assert f"{drop_in.dump} no longer changes" in drop_in.said
    assert drop_in.record.is_outdated


@pytest.mark.parametrize("has_dump", [None, False])
def test_a_copy_of_the_directory_leaves_the_dump_to_the_original(drop_in, has_dump):
    original = drop_in.directory
    drop_in.settings = ("save=",)
    drop_in.directory = shutil.copytree(original, drop_in.home / "copy")
    assert "is a copy" in drop_in.refusal()

    before = drop_in.days()
    drop_in.start(keeps_dump_path=False, has_dump=has_dump)
    assert drop_in.days() == before

    drop_in.directory = original.rename(drop_in.home / "moved")
    assert drop_in.loads() == ""
    assert (drop_in.record.keeps_path, drop_in.record.directory) == (True, str(drop_in.directory))


@pytest.mark.parametrize("options", [{"keeps_dump_path": False}, {"has_dump": False}])
def test_the_dump_of_running_routers_stays_as_it_is(drop_in, options):
    assert "running drop-in" in drop_in.refusal(origin=Stage.ADOPTING, **options)

    drop_in.put(drop_in.dump, rdb("backup"))
    before = drop_in.record, drop_in.days()
    drop_in.start(Stage.ADOPTING)
    assert (drop_in.record, drop_in.days()) == before
    assert "was replaced" in drop_in.said


@pytest.mark.parametrize("has_dump", [True, False])
def test_a_first_start_that_fails_gives_redis_its_file_back(new, has_dump):
    new.put(new.dump, rdb("move"))
    start = new.start(Stage.CREATING)
    new.put(new.home / f"{NAME}.before-grapevine", rdb("earlier"))
    new.dump.rename(new.home / f"{NAME}.before-grapevine-2")
    if has_dump:
        new.put(new.dump, rdb("ours"))

    start.undo_first_start(cluster := new.cluster())
    assert cluster.reporter.note.called != has_dump
    assert new.days()[NAME] == ("ours" if has_dump else "move")


def test_a_new_cluster_does_not_write_over_the_files_of_another(drop_in):
    assert "cluster.json is missing" in drop_in.refusal(origin=Stage.CREATING)


def test_a_new_dir_names_the_dump(drop_in):
    drop_in.put(path := drop_in.home / "other" / NAME, rdb("other"))
    assert drop_in.loads(lines=[f"port {drop_in.port}", f"dir {path.parent}"]) == f"other/{NAME}"


def test_the_dump_is_not_set_aside_for_another_name_of_itself(drop_in):
    drop_in.put(drop_in.dump, rdb("backup"))
    (link := drop_in.home / "link.rdb").symlink_to(drop_in.dump)
    assert drop_in.loads(restore=(link,)) == NAME
    assert drop_in.days()[NAME] == "backup"


def test_a_new_drop_in_remembers_which_file_of_redis_it_replaces(new):
    new.put(new.dump, rdb("move"))
    new.start(Stage.CREATING)
    assert read_history(new.directory).replaces == (stamp_of(new.dump).digest,)


@pytest.mark.parametrize("had_clients", [True, False])
def test_the_dump_of_an_earlier_cluster_counts_if_clients_could_write(tmp_path, had_clients):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    for port in PORTS:
        drop_in.snapshot(port).unlink()
    if had_clients:
        mark_opened(drop_in.directory, "")
    load = drop_in.start(Stage.CREATING).data.choice.load
    assert (load and load.path) == (drop_in.dump if had_clients else None)


def test_without_its_file_a_start_in_another_directory_keeps_the_dumps_place(drop_in, monkeypatch):
    drop_in.put(path := drop_in.home / "other" / NAME, rdb("other"))
    monkeypatch.chdir(path.parent)
    assert drop_in.loads(config_file=None) == ""
    assert drop_in.record.redis_path == str(drop_in.dump)


def test_the_first_dump_waits_for_a_router_and_does_not_replace_its_later_one(drop_in, nodes):
    async def race(start):
        async with trio.open_nursery() as nursery:
            with ExitStack() as stack:
                assert DumpLocks(drop_in.directory).try_take(Lock.WRITING, stack)
                await start.before_clients(drop_in.cluster())
                nursery.start_soon(start.run, drop_in.cluster())
                await wait_all_tasks_blocked()
                drop_in.install_dump("later", 30)
                drop_in.change_record(saves=1)

    trio.run(race, drop_in.start())
    assert (drop_in.days(), nodes.saves) == ({NAME: "later"} | dict.fromkeys(NODE_FILES, "monday"), [])


def test_a_start_leaves_the_running_nodes_their_room(drop_in, nodes, monkeypatch):
    start = drop_in.start()
    drop_in.dump.unlink()
    monkeypatch.setattr(room, "free_bytes_at", lambda _: drop_in.snapshot().stat().st_size)
    trio.run(until_ready, drop_in, start)
    assert (drop_in.dump.exists(), "no room" in drop_in.record.trouble, nodes.saves) == (False, True, [])


def test_a_lock_that_we_may_not_see_is_no_dump_to_wait_for(drop_in):
    (drop_in.directory / LOCK_FILE).mkdir()
    assert not is_writing_dump(drop_in.directory)


def test_a_new_proxy_without_a_configuration_of_redis_wants_no_path(new, monkeypatch):
    monkeypatch.chdir(new.home)
    known = new.known()
    config = Config.load(None, known.settings)
    start = DumpAtStart(UpOptions(new.directory), known.plan(new.directory), config, Stage.CREATING)

    start.examine(None, None)
    start.prepare(Mock())
    assert not new.record.keeps_path


def test_a_former_drop_in_starts_without_the_configuration_of_redis(drop_in):
    drop_in.start()
    known, before = replace(drop_in.known(), settings=()), drop_in.days()
    options, config = UpOptions(drop_in.directory), Config.load(None, ())
    start = DumpAtStart(options, known.plan(drop_in.directory), config, Stage.STARTING)

    start.examine(known, None)
    assert not start.holds_clients
    assert drop_in.days() == before
