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
from deploy.backups.dump_at_start import WANTED_FILE, DumpAtStart
from deploy.backups.dump_at_stop import DumpAtStop, dump_trouble, is_writing_dump
from deploy.backups.start_data import for_new_drop_in
from deploy.local.drop_in import preset_beside
from deploy.local.first_start import mark_opened
from deploy.local.life import Stage
from deploy.local.record import ClusterRecord
from deploy.local.wanted_cluster import UpOptions
from gossip.saved_state import SavedState
from gossip.state import STATE_FILE, encode_state
from node.backups.dump_label import NOWHERE
from node.config.config import Config
from node.snapshots.disk import Files
from router.dump import room
from router.dump.history import read_history, write_history
from router.dump.locks import LOCK_FILE, DumpLocks, Lock
from router.dump.record import read_dump_record, stamp_of
from tests.support.dump_files import NAME, DropInFiles, fetched_rdb, node_rdb, point, rdb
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
    assert drop_in.loads() == ""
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
    drop_in.put(drop_in.dump, rdb("backup"))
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

    start.undo_first_start(new.cluster())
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
