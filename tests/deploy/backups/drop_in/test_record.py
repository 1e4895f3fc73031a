"""The record that a start leaves."""

import errno
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from deploy.backups import dump_at_start
from deploy.local.life import Stage
from router.dump import room
from router.dump.history import DataHistory, read_history, write_history
from router.dump.record import read_dump_record, stamp_of
from tests.deploy.backups.drop_in.launcher import (
    PORTS,
    stopped_on_monday,
    until_ready,
)
from tests.deploy.backups.parts import key_file
from tests.support.dump_files import NAME, fetched_rdb, point, rdb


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
