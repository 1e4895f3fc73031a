"""Which data a start loads."""

import errno
import shutil
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from client.errors import Failed
from deploy.backups import start_data
from deploy.backups.dump_at_start import DumpAtStart
from deploy.local.life import Stage
from deploy.local.wanted_cluster import UpOptions
from gossip.state import STATE_FILE
from node.backups.dump_label import NOWHERE
from node.config.config import Config
from node.snapshots.disk import Files
from router.dump import room
from router.dump.history import read_history, write_history
from router.dump.record import read_dump_record, stamp_of
from tests.deploy.backups.drop_in.launcher import (
    FORMER_FILES,
    NODE_FILES,
    PORTS,
    flipped,
    until_ready,
    write_log,
)
from tests.support.dump_files import NAME, fetched_rdb, node_rdb, point, rdb


def test_a_backup_in_the_dumps_place_is_loaded_again_after_a_kill_and_the_nodes_data_is_kept_once(drop_in):
    drop_in.put(drop_in.dump, rdb("backup"))
    for _ in range(2):
        assert drop_in.loads() == NAME
        assert "which is gone" not in drop_in.said
        assert "was replaced" not in drop_in.said
        assert drop_in.days() == {NAME: "backup"} | dict.fromkeys([*NODE_FILES, FORMER_FILES[1]], "monday")

    drop_in.dump.unlink()
    assert drop_in.loads() == ""
    assert "which is gone" in drop_in.said


@pytest.mark.parametrize(
    "content",
    [flipped(rdb("backup")), rdb("backup")[:-9], b"nonsense", rdb("")],
    ids=["flipped", "cut", "nonsense", "empty"],
)
@pytest.mark.parametrize("is_named", [False, True])
def test_a_damaged_or_empty_file_replaces_nothing_unasked(drop_in, content, is_named):
    path = drop_in.home / "backup.rdb" if is_named else drop_in.dump
    drop_in.put(path, content)
    if is_named and content == rdb(""):
        assert drop_in.loads(restore=(path,)) == path.name
    else:
        assert str(path) in drop_in.refusal(restore=(path,) * is_named)


def test_a_load_that_was_interrupted_is_not_repeated_from_a_damaged_file(drop_in):
    drop_in.put(path := drop_in.home / "backup.rdb", flipped(rdb("backup")))
    drop_in.change_record(loading=str(path))
    assert str(path) in drop_in.refusal()


@pytest.mark.parametrize("harm", ["flip", "cut", "of redis", "no state"])
def test_files_that_no_node_can_serve_are_kept_and_the_dump_stands_in(drop_in, harm):
    for path in map(drop_in.snapshot, PORTS):
        content = path.read_bytes()
        harmed = {"flip": flipped(content), "cut": content[:-9] + bytes(9), "of redis": rdb("monday")}
        drop_in.put(path, harmed.get(harm, content))
        if harm == "no state":
            path.with_name(STATE_FILE).unlink()

    assert drop_in.loads() == NAME
    assert set(drop_in.days()) == {NAME, *FORMER_FILES}


@pytest.mark.parametrize("obstacle", ["no checksum", "unreadable state"])
def test_a_sound_file_stays_with_its_node(drop_in, obstacle):
    for path in map(drop_in.snapshot, PORTS):
        drop_in.put(path, node_rdb("tuesday", 20, summed=False))
        if obstacle == "unreadable state":
            path.with_name(STATE_FILE).write_text("nonsense")
    assert drop_in.loads() == ""
    assert set(drop_in.days()) == {NAME, *NODE_FILES}


@pytest.mark.parametrize("has_stopped", [True, False])
def test_an_older_file_of_a_replica_is_kept_if_it_came_after_the_stop(drop_in, has_stopped):
    drop_in.save("sunday", 5, PORTS[1])
    if not has_stopped:
        drop_in.change_record(stopped_files=None)
    assert drop_in.loads() == ""
    assert drop_in.days()[(FORMER_FILES if has_stopped else NODE_FILES)[1]] == "sunday"


def test_a_fetched_dump_counts_by_its_position(drop_in):
    drop_in.put(drop_in.dump, fetched_rdb("fetched", a=15))
    drop_in.run_until("tuesday", 20)
    drop_in.change_record(stopped_files=None)
    assert (drop_in.loads(), "was replaced" in drop_in.said) == ("", False)
    drop_in.run_until("monday", 10)
    assert drop_in.loads() == NAME


@pytest.mark.parametrize(
    ("settings", "offset", "is_empty"), [(("save=",), 10, True), (("save=",), 11, False), ((), 10, False)]
)
def test_without_rules_the_data_ends_with_the_dump(drop_in, settings, offset, is_empty):
    drop_in.settings = settings
    drop_in.run_until("monday", offset)
    drop_in.dump.unlink()
    assert drop_in.loads() == ""
    assert drop_in.days() == dict.fromkeys(FORMER_FILES if is_empty else NODE_FILES, "monday")


@pytest.mark.parametrize("move", ["option", "dir"])
def test_a_start_that_moves_the_dump_and_fails_has_not_removed_it(drop_in, move):
    drop_in.settings = ("save=",)
    (other := drop_in.home / "other").mkdir()
    lines = [f"port {drop_in.port}", f"dir {other}"]
    options = {"keeps_dump_path": False} if move == "option" else {"lines": lines}

    for _ in range(3):  # none gets as far as its first dump
        assert drop_in.loads(**options) == ""
        assert drop_in.days() == dict.fromkeys([NAME, *NODE_FILES], "monday")
        assert "was removed" not in drop_in.said


def test_the_same_restore_is_done_once(drop_in):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    start = drop_in.start(restore=(backup,))
    assert drop_in.record.loading == str(backup)
    assert read_history(drop_in.directory).restored == {}  # until it is loaded

    write_history(drop_in.directory, start.data.history())
    drop_in.change_record(loading="")
    assert drop_in.loads(restore=(backup,)) == ""
    drop_in.put(backup, rdb("another"))
    assert drop_in.loads(restore=(backup,)) == backup.name


def test_a_file_of_a_node_is_restored_from_where_it_is_kept(drop_in):
    (link := drop_in.home / "link").symlink_to(drop_in.snapshot().parent)
    assert drop_in.loads(restore=(link / NAME,)) == FORMER_FILES[0]
    assert NODE_FILES[0] not in drop_in.days()


@pytest.mark.parametrize("harm", ["command", "base", "manifest"])
@pytest.mark.parametrize("has_second", [True, False])
def test_a_damaged_log_gives_way_only_to_another_log(drop_in, harm, has_second):
    drop_in.settings = ("appendonly=yes",)
    drop_in.change_record(stopped_files=None)
    commands = b"nonsense\r\n*1\r\n$4\r\nPING\r\n" * (harm == "command")
    log = write_log(drop_in, PORTS[0], commands, flipped(node_rdb("logged", 30)) * (harm == "base"))
    if harm == "manifest":
        (log / "appendonly.aof.manifest").write_text("nonsense")

    if has_second:
        sound = write_log(drop_in, PORTS[1], b"")
        assert drop_in.loads() == ""
        assert (log.exists(), sound.exists()) == (False, True)
        assert len(list(drop_in.directory.glob("former-node-7000/appendonlydir/*"))) == 3
    else:
        assert f"move {log} away" in drop_in.refusal()


def first_copies(start):
    return start.data.found.nodes[0].copies


@pytest.mark.parametrize("is_switched", [True, False])
@pytest.mark.parametrize("has_snapshot", [True, False])
def test_a_log_from_before_a_pause_gives_way_to_the_snapshot(drop_in, monkeypatch, is_switched, has_snapshot):
    drop_in.settings = ("appendonly=yes",)
    monkeypatch.setattr(
        start_data, "settings_at_load", lambda _: {"appendonly": "yes"} if is_switched else {}
    )
    for port in PORTS:
        log = write_log(drop_in, port, b"")
        shutil.copy(log / "appendonly.aof.manifest", log / "appendonly.aof.outdated")
        if not has_snapshot:
            drop_in.snapshot(port).unlink()

    usable = [each.is_log for each in first_copies(drop_in.start()) if not each.damage]
    assert usable == [not has_snapshot]
    assert log.exists() == (is_switched or not has_snapshot)  # a node that is switched skips it itself


@pytest.mark.parametrize("has_stopped", [True, False])
@pytest.mark.parametrize("base", ["ours", "of another shard", "commands", "none"])
def test_a_log_is_as_recent_as_its_base_at_least(drop_in, base, has_stopped):
    drop_in.settings = ("appendonly=yes",)
    if not has_stopped:
        drop_in.change_record(stopped_files=None)
    content = node_rdb("logged", 30, "a" if base == "ours" else "b")
    log = write_log(drop_in, PORTS[0], b"*1\r\n$4\r\nPING\r\n" * 2, content)
    if base in ("commands", "none"):
        (log / "base.aof").touch()
        lines = "file base.aof seq 1 type b\n" * (base == "commands")
        (log / "appendonly.aof.manifest").write_text(f"{lines}file appendonly.aof.1.incr.aof seq 1 type i\n")

    copy, snapshot = first_copies(drop_in.start())
    assert (copy.damage, copy.point) == ("", point(30) if base == "ours" else NOWHERE)
    assert (copy.is_copied_in, snapshot.is_copied_in) == (has_stopped and base != "ours", False)


@pytest.mark.parametrize("is_dump_final", [True, False])
def test_the_dump_stands_in_for_the_only_log_only_if_the_stop_has_written_it(drop_in, is_dump_final):
    drop_in.settings = ("appendonly=yes",)
    write_log(drop_in, PORTS[0], b"nonsense\r\n")
    if not is_dump_final:
        drop_in.run_until("tuesday", 20)
        drop_in.stop("nosave")
    with nullcontext() if is_dump_final else pytest.raises(Failed, match="the last snapshot"):
        drop_in.start()


def test_a_backup_does_not_replace_a_log_unasked(drop_in):
    drop_in.settings = ("appendonly=yes",)
    write_log(drop_in, PORTS[0], b"")
    drop_in.put(drop_in.dump, rdb("backup"))
    assert f"--restore {drop_in.dump}" in drop_in.refusal()


def test_a_file_that_is_no_dump_does_not_pass_for_an_empty_one(drop_in):
    drop_in.put(drop_in.dump, b"nonsense")
    assert "To start without it" in drop_in.refusal()


def test_the_copies_stay_few(drop_in):
    for day in ("first", "second", "third", "fourth"):
        drop_in.put(drop_in.dump, rdb(day))
        drop_in.change_record(is_disputed=True)
        assert drop_in.loads() == ""
        assert not drop_in.record.is_disputed
    assert sorted(drop_in.days().values()) == ["first", "fourth", "monday", "monday", "third"]


def test_so_do_those_of_a_node(drop_in):
    for day in ("first", "second", "third", "fourth"):
        drop_in.put(drop_in.snapshot(), rdb(day))
        assert drop_in.loads() == ""
    assert sorted(drop_in.days().values()) == ["first", "fourth", "monday", "monday", "third"]


def test_a_file_has_its_second_name_on_disk_before_it_loses_the_first(drop_in, monkeypatch):
    synced = set()

    def sync(_, folder):
        if drop_in.dump.exists() and drop_in.snapshot().exists():
            synced.add(folder)

    monkeypatch.setattr(Files, "sync_directory", sync)
    drop_in.put(drop_in.snapshot(), rdb("misfit"))
    drop_in.put(drop_in.dump, rdb("passed"))
    drop_in.change_record(is_disputed=True)
    drop_in.start()
    assert drop_in.home.parent not in synced
    assert synced >= {drop_in.home, drop_in.directory, drop_in.directory / "former-node-7000"}


@pytest.mark.parametrize("number", [errno.EBUSY, errno.EIO])
def test_only_a_mounted_file_may_keep_its_first_name(drop_in, monkeypatch, number):
    def unlink(path, **options):
        if path == drop_in.dump:
            raise OSError(number, "refused")
        real_unlink(path, **options)

    drop_in.put(drop_in.dump, rdb("passed"))
    drop_in.change_record(is_disputed=True)
    real_unlink = Path.unlink
    monkeypatch.setattr(Path, "unlink", unlink)
    with nullcontext() if number == errno.EBUSY else pytest.raises(OSError, match="refused"):
        drop_in.start()
    assert drop_in.record.is_disputed == (number == errno.EIO)


def test_a_linked_log_loses_only_its_link(drop_in):
    drop_in.settings = ("appendonly=yes",)
    log = write_log(drop_in, PORTS[0], b"nonsense\r\n")
    log.symlink_to(elsewhere := log.rename(drop_in.home / "elsewhere"))
    assert drop_in.loads() == ""
    assert (log.exists(), len(list(elsewhere.iterdir()))) == (False, 3)


@pytest.mark.parametrize(("settings", "stays"), [((), False), (("save=",), True)])
def test_on_a_full_disk_the_dump_gives_way_to_nodes_that_save(drop_in, monkeypatch, settings, stays):
    drop_in.settings = settings
    monkeypatch.setattr(room, "free_bytes_at", lambda _: 100)
    drop_in.start()
    assert drop_in.dump.exists() == stays


@pytest.mark.parametrize("is_named", [True, False])
def test_a_load_is_forgotten_only_when_every_node_has_saved_it(drop_in, nodes, is_named):
    drop_in.put(path := drop_in.home / "backup.rdb" if is_named else drop_in.dump, rdb("backup"))
    start = drop_in.start(restore=(path,) * is_named)
    nodes.failing = PORTS[1]
    with pytest.raises(Failed, match="node-7001 cannot save"):
        trio.run(start.before_clients, drop_in.cluster())
    assert drop_in.record.loading == str(path)

    nodes.failing = 0
    trio.run(until_ready, drop_in, start)
    assert (nodes.saves, nodes.load.call_args.args[0].port) == ([*PORTS, *PORTS], PORTS[0])
    assert (drop_in.record.loading, drop_in.record.own) == ("", (stamp_of(drop_in.dump),))
    assert drop_in.days()[NAME] == ("loaded" if is_named else "backup")
    history = read_history(drop_in.directory)
    assert (history.dumped, bool(history.restored)) == ({"a": point(20)}, is_named)


@pytest.mark.parametrize("has_snapshot", [True, False])
def test_without_a_load_only_a_primary_without_a_snapshot_saves_for_the_first_dump(
    drop_in, nodes, has_snapshot
):
    start = drop_in.start()
    drop_in.dump.unlink()
    for port in PORTS[has_snapshot:]:
        drop_in.snapshot(port).unlink()
    trio.run(until_ready, drop_in, start)
    assert nodes.saves == [PORTS[0]] * (not has_snapshot)
    assert drop_in.days()[NAME] == ("monday" if has_snapshot else "loaded")


@pytest.mark.parametrize(
    "setting", ["hz=10", "appendonly=yes", "write-durability=quorum", "min-replicas-to-write=1"]
)
def test_clients_come_before_the_replica_only_if_a_snapshot_keeps_the_promise(new, setting):
    new.settings = (setting,)
    assert new.start(Stage.CREATING).defers_replicas == (setting == "hz=10")


def test_another_cluster_has_no_dump_and_no_start_chooses_its_data(drop_in):
    for path in drop_in.record.places(drop_in.directory):
        drop_in.put(path, rdb("backup"))
    before = drop_in.days()
    known = replace(drop_in.known(), settings=())
    for origin in (Stage.STARTING, Stage.CREATING):
        start = DumpAtStart(
            UpOptions(drop_in.directory), known.plan(drop_in.directory), Config.load(None, ()), origin
        )
        start.examine(known, None)
        start.prepare(Mock())
        assert (start.record, start.data.choice.load, start.defers_replicas) == (None, None, False)
    assert (drop_in.days(), read_dump_record(drop_in.directory)) == (before, None)
