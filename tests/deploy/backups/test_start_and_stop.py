"""What the start and the stop of a drop-in do with its files. No process runs."""

import errno
import os
import shutil
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from client.errors import Failed
from client.ports import free_port
from deploy.backups import dump_at_start, start_data
from deploy.backups.data_choice import Choice, DataFile
from deploy.backups.data_survey import examine_file
from deploy.backups.dump_at_start import WANTED_FILE, DumpAtStart
from deploy.backups.dump_at_stop import DumpAtStop, dump_trouble, is_writing_dump
from deploy.backups.start_data import for_new_drop_in, for_other_cluster
from deploy.local.drop_in import preset_beside
from deploy.local.first_start import mark_opened
from deploy.local.life import Stage
from deploy.local.plan import PlanError
from deploy.local.record import ClusterRecord
from deploy.local.wanted_cluster import UpOptions
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, encode_state
from node.backups.dump_label import NOWHERE
from node.config.config import Config
from node.snapshots.disk import Files
from router.dump import room
from router.dump.history import DataHistory, read_history, write_history
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.record import DumpRecord, Stamp, read_dump_record, stamp_of, write_dump_record
from tests.deploy.backups.parts import key_file
from tests.support.dump_files import FILES, NAME, DropInFiles, fetched_rdb, node_rdb, point, rdb
from tests.support.in_process import start_node
from tests.support.waiting import LIMIT_S

PORTS = (7000, 7001)
NODE_FILES = [f"cluster/node-{each}/{NAME}" for each in PORTS]
FORMER_FILES = [f"cluster/former-node-{each}/{NAME}" for each in PORTS]


class Launcher(DropInFiles):
    """The launcher's steps around a primary and its replica."""

    def __init__(self, home, **options):
        super().__init__(home, **options)
        self.port = free_port()  # of Redis
        self.settings = ()
        self.said = ""

    def known(self, router_port=0):
        settings = (*preset_beside(self.settings), *self.settings)
        return ClusterRecord(1, 1, PORTS[0], router_port or self.port, formed=True, settings=settings)

    def run_until(self, day, offset):
        """Both nodes have saved that day, and have ended."""
        for port in PORTS:
            self.save(day, offset, port)
            state = SavedState(False, f"{port}" * 10, "c" * 40, registers={}, shard_id="a")
            self.snapshot(port).with_name(STATE_FILE).write_bytes(encode_state(state.to_plain()))

    def cluster(self, failure=""):
        return SimpleNamespace(plan=self.known().plan(self.directory), reporter=Mock(), failure=failure)

    def stop(self, *shutdown, saves=True, failure=""):
        cluster = self.cluster(failure)
        trio.run(
            DumpAtStop().after_nodes_end, cluster, SimpleNamespace(shutdown=shutdown or None, saves=saves)
        )
        self.said = "\n".join(each.args[0] for each in cluster.reporter.note.call_args_list)

    def start(self, origin=Stage.STARTING, router_port=0, lines=None, **options):
        """Returns after the files are prepared. A refusal must have changed none."""
        conf = self.home / "redis.conf"
        conf.write_text("\n".join(lines or [f"port {self.port}", f"dir {self.home}"]))
        options = UpOptions(self.directory, **{"drop_in": True, "config_file": conf, **options})
        known = self.known(router_port)
        start = DumpAtStart(options, known.plan(self.directory), Config.load(None, known.settings), origin)

        before = self.days()
        if origin is Stage.CREATING:
            start.examine(None, for_new_drop_in(options, Config.load(conf, ()), is_retry=False))
        else:
            start.examine(known, None)
        assert self.days() == before

        start.prepare(reporter := Mock())
        self.said = "\n".join([*start.notes, *(each.args[0] for each in reporter.note.call_args_list)])
        return start

    def loads(self, **options):
        """The file that a start loads, by its path below `home`; '' for those of the nodes."""
        start = self.start(**options)
        assert start.holds_clients == start.loads_backup == bool(self.record.loading)
        return self.record.loading.removeprefix(f"{self.home}/")

    def refusal(self, **options):
        before = self.days(), self.record
        with pytest.raises(Failed) as caught:
            self.start(**options)
        assert (self.days(), self.record) == before
        return str(caught.value)


def stopped_on_monday(home, **options):
    made = Launcher(home, **options)
    made.run_until("monday", 10)
    made.install_dump("monday", 10)
    made.change_record(stopped_files=made.record.node_files)
    return made


@pytest.fixture
def drop_in(tmp_path):
    return stopped_on_monday(tmp_path)


@pytest.fixture
def new(tmp_path):
    made = Launcher(tmp_path)
    shutil.rmtree(made.directory)
    made.directory.mkdir()
    return made


def flipped(content):
    return content[:-12] + bytes([content[-12] ^ 1]) + content[-11:]


# ---- the stop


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


# ---- which data a start loads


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


def write_log(drop_in, port, commands, base=None):
    folder = drop_in.snapshot(port).with_name("appendonlydir")
    drop_in.put(folder / "appendonly.aof.1.base.rdb", base or node_rdb("logged", 30))
    drop_in.put(folder / "appendonly.aof.1.incr.aof", commands)
    lines = "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n"
    drop_in.put(folder / "appendonly.aof.manifest", lines.encode())
    return folder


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


# ---- with the nodes


@pytest.fixture
def nodes(drop_in, monkeypatch):
    """They load any file as the day `loaded`. `saves` has the ports that were asked to save."""
    made = SimpleNamespace(saves=[], failing=0, load=AsyncMock())

    async def save_now(address):
        made.saves.append(address.port)
        drop_in.save("loaded", 20, address.port)
        return address.port != made.failing

    monkeypatch.setattr(dump_at_start, "save_now", save_now)
    monkeypatch.setattr(dump_at_start, "replace_all", made.load)
    return made


async def until_ready(drop_in, start):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(start.run, drop_in.cluster())
        await wait_all_tasks_blocked()
        await start.before_clients(drop_in.cluster())
        with trio.fail_after(LIMIT_S):
            await start.before_ready(drop_in.cluster())
        nursery.cancel_scope.cancel()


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


# ---- the dump's place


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


# ---- what a start remembers, also of earlier versions


def digest_of(path):
    return examine_file(path, FILES).digest


def redis_with_log(drop_in):
    """The lines of a Redis that has a log, and that log."""
    drop_in.put(drop_in.home / "appendonlydir/appendonly.aof.manifest", b"")
    return [f"port {drop_in.port}", f"dir {drop_in.home}", "appendonly yes"], drop_in.home / "appendonlydir"


def test_the_backup_of_the_first_start_is_not_loaded_again_at_the_next_boot(new):
    start = new.start(Stage.CREATING, restore=(new.home / "backup",))
    history = read_history(new.directory)
    assert (history.first_restore, history.restored) == (f"{new.home}/backup", {f"{new.home}/backup": ""})
    assert (start.holds_clients, start.record, new.record.is_outdated) == (True, new.record, False)
    assert (new.directory / "for-redis").is_dir()

    new.run_until("monday", 10)
    assert new.loads(restore=(new.home / "backup",)) == ""
    assert read_history(new.directory).first_restore == history.first_restore


@pytest.mark.parametrize(
    ("mark", "formed", "first"),
    [("first", True, "first"), ("first", False, "first"), (None, True, ""), (None, False, "named")],
)
def test_without_a_history_the_first_backup_is_that_of_the_mark_or_of_an_unfinished_start(
    drop_in, monkeypatch, mark, formed, first
):
    monkeypatch.setattr(start_data, "choose_data", lambda _: Choice())
    if mark:
        mark_opened(drop_in.directory, mark)
    options, known = UpOptions(drop_in.directory, restore=(Path("named"),)), drop_in.known()
    found = for_other_cluster(options, replace(known, formed=formed)).found
    assert (found.is_new, found.first_restore) == (False, first)
    assert for_other_cluster(options, None).found.is_new


@pytest.mark.parametrize("has_original", [True, False])
def test_a_mark_with_the_path_of_redis_stands_for_that_one_file(drop_in, has_original):
    mark_opened(drop_in.directory, "backup")
    found = drop_in.start().data.found
    assert (found.first_restore, found.restored) == ("backup", {})

    write_history(drop_in.directory, DataHistory())
    mark_opened(drop_in.directory, str(drop_in.dump))
    drop_in.change_record(original=Stamp("of-redis", 0) if has_original else None)
    found = drop_in.start().data.found
    assert (found.first_restore, found.restored) == ("", {str(drop_in.dump): "of-redis" * has_original})


def test_without_a_history_the_files_of_redis_count_as_replaced(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    lines, log = redis_with_log(drop_in)
    drop_in.put(tmp_path / NAME, rdb("changed"))
    drop_in.change_record(original=Stamp("of-redis", 0))
    assert drop_in.start(lines=lines).data.found.replaces == (digest_of(log), "of-redis")
    assert f"{tmp_path / NAME} has changed" in drop_in.said

    drop_in.put(log / "appendonly.aof.manifest", b"later")
    drop_in.start(lines=lines)
    assert f"{log} has changed" in drop_in.said


def test_a_restore_replaces_the_present_files_of_redis_that_we_can_read(drop_in):
    lines, log = redis_with_log(drop_in)
    write_history(drop_in.directory, DataHistory(replaces=("earlier",)))
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    data = drop_in.start(lines=lines, restore=(backup,)).data
    unreadable = replace(data.found, of_redis=(*data.found.of_redis, DataFile(log, damage="unreadable")))
    assert replace(data, found=unreadable).history().replaces == (digest_of(log),)
    assert start_data._replaced_before_history(drop_in.record, [None, DataFile(log)]) == ()


def test_a_shard_of_the_last_dump_is_known_by_its_node_after_its_files_are_lost(drop_in):
    write_history(drop_in.directory, DataHistory())
    drop_in.run_until("tuesday", 20)
    assert drop_in.start().data.found.dumped == {"a": NOWHERE}

    write_history(drop_in.directory, DataHistory())
    drop_in.change_record(node_files={"node-7000": Stamp("gone", 0)})
    drop_in.snapshot().with_name(STATE_FILE).unlink()
    assert drop_in.start().data.found.dumped == {}


def test_a_stop_that_has_found_no_files_has_written_no_final_dump(drop_in):
    drop_in.change_record(stopped_files={}, node_files={})
    assert not drop_in.start().data.found.is_dump_final


def test_a_router_elsewhere_serves_no_data(drop_in, monkeypatch):
    monkeypatch.setattr("deploy.local.member_states._outsiders", lambda _: [SimpleNamespace(kind="router")])
    assert not drop_in.start().data.found.has_other_members


def test_what_is_known_of_one_place_says_nothing_of_a_file_in_another(drop_in):
    drop_in.put(path := drop_in.home / "other" / NAME, rdb("other"))
    drop_in.change_record(is_disputed=True)
    assert drop_in.loads(lines=[f"port {drop_in.port}", f"dir {path.parent}"]) == f"other/{NAME}"


def test_the_file_of_redis_is_loaded_if_it_is_copied_into_the_place_of_our_dump(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    for path in (tmp_path / NAME, drop_in.dump):
        drop_in.put(path, rdb("redis"))
    assert drop_in.loads() == f"cluster/for-redis/{NAME}"


def test_a_dump_that_moves_to_the_path_does_not_load_what_redis_has_left_there(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    drop_in.dump.unlink()
    drop_in.put(tmp_path / NAME, rdb("redis"))
    assert drop_in.loads(keeps_dump_path=True) == ""


def test_a_restore_needs_no_dump(drop_in):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    drop_in.dump.unlink()
    assert drop_in.loads(restore=(backup,)) == backup.name


def test_the_damage_of_the_dump_is_not_that_of_a_backup_which_was_restored_before(drop_in):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    write_history(drop_in.directory, DataHistory(restored={"another name": digest_of(backup)}))
    drop_in.put(drop_in.dump, flipped(rdb("copied")))
    assert drop_in.refusal(restore=(backup,)).endswith("To start without it, move that file away")


@pytest.mark.parametrize("has_file", [True, False])
def test_a_refusal_gives_the_whole_command_that_loads_the_dump(drop_in, has_file):
    drop_in.put(drop_in.dump, rdb(""))
    text = drop_in.refusal(**{} if has_file else {"config_file": None})
    conf = f" --drop-in --config {drop_in.home}/redis.conf" * has_file
    assert text.endswith(f"run: grapevine up --dir {drop_in.directory} --restore {drop_in.dump}{conf}")

    drop_in.put(drop_in.dump, b"nonsense")
    assert drop_in.refusal().endswith("move that file away")


@pytest.mark.parametrize("has_file", [True, False])
def test_the_nodes_files_are_found_by_the_names_that_they_have_now(drop_in, has_file):
    """A start with --config renames them later. Any other one has done so already."""
    known = drop_in.known()
    plan = replace(known, settings=(*known.settings, "dbfilename=new.rdb")).plan(drop_in.directory)
    options = UpOptions(drop_in.directory, config_file=Path("redis.conf") if has_file else None)
    data = start_data.for_stopped_drop_in(
        options, known, plan, None, before=drop_in.record, now=drop_in.record
    )
    assert [bool(each.copies) for each in data.found.nodes] == [has_file] * 2


# ---- a new drop-in among other files


def choice_for_new(drop_in, *settings, is_retry=False, **options):
    redis = Config.load(None, [f"dir={drop_in.home}", *settings])
    return for_new_drop_in(UpOptions(drop_in.directory, **options), redis, is_retry=is_retry).choice


def test_a_directory_of_redis_that_is_missing_does_not_pass_for_an_empty_one(new):
    with pytest.raises(PlanError, match="cannot look for Redis's data"):
        choice_for_new(new, f"dir={new.home}/unmounted")
    assert choice_for_new(new, f"dir={new.home}/unmounted", restore=(Path("backup"),)).takes_restore


def test_without_a_dbfilename_the_folder_of_the_dump_is_no_data(drop_in):
    assert choice_for_new(drop_in, "dbfilename=", is_retry=True).load is None


def test_a_first_start_that_is_repeated_may_write_over_its_own_files(drop_in):
    assert choice_for_new(drop_in, is_retry=True).load.path == drop_in.dump


@pytest.mark.parametrize("record", ["lost", "of another dump", "of a save that was killed"])
def test_a_dump_in_our_directory_counts_unless_the_record_calls_it_a_copy(tmp_path, record):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    is_copy = record == "of a save that was killed"
    drop_in.change_record(own=(Stamp("another", 0), *drop_in.record.own * is_copy))
    if record == "lost":
        (drop_in.directory / "redis-dump.json").unlink()
    load = choice_for_new(drop_in, is_retry=True).load
    assert (load and load.path) == (None if is_copy else drop_in.dump)


def test_the_owner_chooses_between_such_a_dump_and_the_data_of_redis(new):
    new.put(ours := new.directory / "for-redis" / NAME, fetched_rdb("ours", a=1))
    new.put(new.dump, rdb("redis"))
    with pytest.raises(Failed, match=f"To start with the dump, add --restore {ours}$"):
        choice_for_new(new)


@pytest.mark.parametrize("is_trial", [True, False])
def test_a_new_cluster_takes_nothing_over_from_the_records_of_an_earlier_one(drop_in, is_trial):
    for port in PORTS:
        drop_in.snapshot(port).unlink()
    write_history(drop_in.directory, DataHistory(has_dump=False))
    drop_in.start(Stage.CREATING, drop_in.port + is_trial)
    record = drop_in.record
    assert (record.own, record.node_files, record.original) == ((), {}, stamp_of(drop_in.dump))
    assert record.keeps_path != is_trial


def test_a_new_cluster_does_not_delete_the_dump_that_it_is_about_to_load(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    for port in PORTS:
        drop_in.snapshot(port).unlink()
    mark_opened(drop_in.directory, "")
    assert drop_in.start(Stage.CREATING, has_dump=False).data.choice.load.path == drop_in.dump
    assert drop_in.dump.exists()


@pytest.mark.parametrize("origin", [Stage.CREATING, Stage.STARTING])
def test_without_a_file_or_a_recorded_path_redis_has_saved_in_the_present_directory(new, monkeypatch, origin):
    monkeypatch.chdir(new.home)
    recorded = f"{new.home}/earlier/{NAME}" * (origin is Stage.CREATING)
    for drop_in, path in ((False, recorded), (True, str(new.dump))):
        write_dump_record(new.directory, DumpRecord(NAME, recorded))
        new.start(origin, config_file=None, drop_in=drop_in, keeps_dump_path=False)
        assert (new.record.redis_path, read_history(new.directory).restored) == (path, {})


@pytest.mark.parametrize("options", [{"keeps_dump_path": True}, {"has_dump": True}])
def test_only_a_drop_in_with_a_dbfilename_has_a_dump(new, options):
    new.settings = ("dbfilename=",)
    option = "--dump" if "has_dump" in options else "--keep-dump-path"
    with pytest.raises(Failed, match=f"^{option} needs --drop-in"):
        new.start(Stage.STARTING, **options)


def test_another_cluster_reads_no_file_of_a_drop_in_and_holds_no_clients(drop_in):
    (drop_in.directory / "redis-dump.json").write_text("nonsense")
    options = UpOptions(drop_in.directory, config_file=drop_in.home / "missing", restore=(Path("backup"),))
    plan = replace(drop_in.known(), settings=()).plan(drop_in.directory)
    start = DumpAtStart(options, plan, Config.load(None, ()), Stage.CREATING)
    start.examine(None, None)
    assert (start.data.choice.takes_restore, start.holds_clients) == (True, False)


# ---- the record that a start leaves


def test_a_dump_that_was_due_stays_due_and_keeps_its_mode(drop_in):
    drop_in.dump.chmod(0o604)
    drop_in.change_record(is_outdated=True)
    drop_in.snapshot(PORTS[1]).unlink()
    assert not drop_in.start().defers_replicas
    assert (drop_in.record.is_outdated, drop_in.record.took_s) == (True, -1)
    drop_in.dump.unlink()
    drop_in.start()
    assert drop_in.record.access.mode == 0o604


def test_a_dump_that_is_set_aside_is_due_again(drop_in):
    drop_in.run_until("sunday", 5)
    assert drop_in.loads() == ""
    assert (drop_in.dump.exists(), drop_in.record.is_outdated) == (False, True)


@pytest.mark.parametrize("has_dump", [True, False])
def test_running_routers_without_a_record_get_one_unless_they_have_no_dump(drop_in, has_dump):
    (drop_in.directory / "redis-dump.json").unlink()
    write_history(drop_in.directory, history := DataHistory({"a": point(10)}, has_dump=has_dump))
    drop_in.start(Stage.ADOPTING, keeps_dump_path=not has_dump)
    record = read_dump_record(drop_in.directory)
    assert (record and record.is_outdated, read_history(drop_in.directory)) == (has_dump or None, history)


def test_running_routers_keep_their_path_and_only_another_file_there_is_named(drop_in):
    (other := drop_in.home / "other").mkdir()
    assert drop_in.start(Stage.ADOPTING, lines=[f"dir {other}"]).record == drop_in.record
    assert drop_in.said == f"dump     {drop_in.dump}, in Redis's form"

    drop_in.put(drop_in.dump, rdb("backup"))
    drop_in.change_record(loading=str(drop_in.dump))
    drop_in.start(Stage.ADOPTING)
    assert "was replaced" not in drop_in.said


@pytest.mark.parametrize("options", [{"config_file": None}, {"has_dump": False}])
def test_a_wish_for_the_path_waits_for_a_start_that_can_look_for_redis(tmp_path, options):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    (wish := drop_in.directory / dump_at_start.WANTED_FILE).touch()
    drop_in.start(**options)
    assert (wish.exists(), read_history(drop_in.directory).keeps_path) == (True, False)
    drop_in.start(has_dump=True)
    assert (wish.exists(), drop_in.record.keeps_path) == (False, True)
    drop_in.start(keeps_dump_path=False)
    assert not wish.exists()


def test_a_dump_that_moves_to_the_path_names_its_neighbours_once_and_leaves_no_old_one(tmp_path, monkeypatch):
    monkeypatch.setattr("deploy.backups.dump_place._servers_in", lambda _: [(12, 0)])
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    drop_in.change_record(directory="its name before a move")
    drop_in.put(tmp_path / NAME, rdb("redis"))
    for is_first in (True, False):
        drop_in.start(keeps_dump_path=True)
        assert ("another Redis" in drop_in.said, f"deleted {drop_in.dump}" in drop_in.said) == (is_first,) * 2
        assert (drop_in.dump.exists(), drop_in.record.original) == (False, stamp_of(tmp_path / NAME))


def test_a_start_follows_the_file_of_a_redis_that_goes_on_beside_it(tmp_path):
    drop_in = stopped_on_monday(tmp_path, keeps_path=False)
    drop_in.put(tmp_path / NAME, rdb("redis"))
    drop_in.start()
    assert drop_in.record.original == stamp_of(tmp_path / NAME)


def test_without_a_dump_a_start_says_so_and_asks_no_redis(drop_in, monkeypatch):
    monkeypatch.setattr("deploy.backups.dump_place._servers_in", lambda _: [(12, drop_in.port)])
    drop_in.dump.unlink()
    drop_in.start(has_dump=False)
    assert ("dump     none" in drop_in.said, "no longer changes" in drop_in.said) == (True, False)
    drop_in.put(drop_in.dump, fetched_rdb("monday", a=10))
    drop_in.start()
    assert f"{drop_in.dump} no longer changes" in drop_in.said


def test_on_a_full_disk_a_start_goes_on_and_the_dump_gives_way_to_the_log(drop_in, monkeypatch):
    drop_in.settings = ("save=", "appendonly=yes")
    monkeypatch.setattr(room, "free_bytes_at", lambda _: 100)
    monkeypatch.setattr(dump_at_start, "write_history", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    drop_in.start()
    assert not drop_in.dump.exists()
    for text in (f"cannot write in {drop_in.directory}: full", "Redis's own log no longer changes"):
        assert text in drop_in.said


@pytest.mark.parametrize("reason", ["", "log", "key"])
def test_a_loaded_file_is_written_anew_if_it_is_plain_or_could_lose_against_a_log(drop_in, nodes, reason):
    settings = {"log": "appendonly=yes", "key": f"encryption-key-file={key_file(drop_in.home / 'keys', 'a')}"}
    drop_in.settings = (settings.get(reason, "hz=10"),)
    drop_in.put(drop_in.dump, rdb("backup"))
    trio.run(until_ready, drop_in, drop_in.start())
    assert (drop_in.record.is_outdated, len(nodes.saves)) == (bool(reason), 2)
    assert ("encrypted, so" in drop_in.said) == (reason == "key")


def test_a_launcher_that_finds_a_load_unfinished_repeats_it(drop_in, nodes):
    drop_in.put(drop_in.dump, rdb("backup"))
    drop_in.start()
    trio.run(until_ready, drop_in, drop_in.start(Stage.ADOPTING))
    assert (nodes.load.call_count, drop_in.record.loading) == (1, "")


def test_without_a_dump_the_last_one_stays_until_a_load_has_ended(drop_in, nodes):
    drop_in.put(backup := drop_in.home / "backup.rdb", rdb("backup"))
    start = drop_in.start(restore=(backup,), has_dump=False)
    assert drop_in.dump.exists()
    trio.run(start.before_clients, cluster := drop_in.cluster())
    assert (drop_in.dump.exists(), len(nodes.saves)) == (False, 2)
    assert cluster.reporter.note.call_args.args[0].startswith(f"deleted {drop_in.dump}")


def test_a_job_that_moves_the_loaded_file_away_gets_a_new_dump(drop_in, nodes):
    drop_in.put(drop_in.dump, rdb("backup"))
    nodes.load.side_effect = lambda *_: drop_in.dump.unlink()
    trio.run(until_ready, drop_in, drop_in.start())
    assert drop_in.days()[NAME] == "loaded"


def test_lastsave_moves_before_the_clients_come_and_a_failure_is_only_a_warning(drop_in, nodes, monkeypatch):
    start = drop_in.start()
    monkeypatch.setattr(dump_at_start, "time", SimpleNamespace(time=lambda: 2**32))
    trio.run(start.before_clients, drop_in.cluster())
    assert drop_in.record.saved_s == 2**32

    drop_in.snapshot().unlink()
    nodes.failing = PORTS[0]
    trio.run(start.before_clients, cluster := drop_in.cluster())
    assert "node-7000 cannot save" in cluster.reporter.note.call_args.args[0]


def test_only_a_start_without_routers_lets_the_dump_give_way(drop_in, monkeypatch):
    monkeypatch.setattr(dump_at_start, "give_way", give_way := AsyncMock(return_value=""))
    (drop_in.directory / dump_at_start.RECORD_FILE).unlink()
    drop_in.start(Stage.ADOPTING)
    give_way.assert_not_called()

    drop_in.start()
    give_way.assert_called_once()
