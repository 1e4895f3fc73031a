"""Which data a drop-in starts with, on real processes. tests/deploy/drop_in has the cheaper cases."""

import os
import shutil
import signal
import subprocess
from unittest.mock import Mock

import pytest
from redis import Redis

from client.topology import Address
from deploy.backups.restore import RestoreWish, restore
from deploy.local.spawn import grapevine_argv
from node.backups.restore_order import RestoreOrder
from tests.cluster.asking import last
from tests.cluster.dumping import DropIn, day_at, day_in, dump_of_redis, write_day
from tests.cluster.killed_start import killed_starts
from tests.cluster.local import grapevine, kill_leftovers
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs

pytestmark = [pytest.mark.slow, pytest.mark.long, needs(SYSTEM)]

ALONE = ("--replicas", "0")


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(tmp_path)
    yield made
    kill_leftovers(made.directory)


def write_log(drop_in, day, *options):
    logging = ("--dir", str(drop_in.home), "--appendonly", "yes", "--appendfsync", "always")
    with RedisServer(*logging, *options) as redis:
        write_day(redis.port, day)


def names_in(folder):
    return {each.name for each in folder.iterdir()} - {"cluster", "redis.conf"}


def test_a_takeover_leaves_nothing_old_for_redis_a_job_or_a_node(drop_in):
    write_log(drop_in, "logged")
    drop_in.configure("appendonly yes")
    said = " ".join(drop_in.start().split())
    assert "--to FILE.rdb" in said
    assert "grapevine node" in said
    assert day_at(drop_in.port) == "logged"
    assert names_in(drop_in.home) == {
        "appendonlydir.before-grapevine",
        "dump.rdb.before-grapevine",
        drop_in.marker.name,
    }

    refused = grapevine("node", str(drop_in.home / "redis.conf"), "--port", str(drop_in.port + 4))
    assert refused.returncode == 1
    assert f"delete {drop_in.marker}" in " ".join(refused.stderr.split())

    write_day(drop_in.port, "back")
    assert drop_in.run("backup", "--no-encryption", "--to", str(drop_in.old_dump)).returncode == 0
    assert day_in(drop_in.old_dump) == "back"


def test_after_a_trial_the_owner_chooses(drop_in):
    trial = ("--router-port", str(drop_in.port + 4), *ALONE)
    with RedisServer("--dir", str(drop_in.home)) as redis:
        for _ in range(2):
            assert "trial" in drop_in.start(*trial)
            assert day_at(drop_in.port + 4) == "move"
            drop_in.stop()
            write_day(redis.port, "later")
            assert last(redis.port, "SAVE") == "OK"
        assert names_in(drop_in.home) == {"dump.rdb"}

    assert f"--restore {drop_in.old_dump}" in drop_in.refusal()
    options = ("--router-port", str(drop_in.port), "--restore", str(drop_in.old_dump))
    drop_in.start(*options)
    assert day_at(drop_in.port) == "later"
    assert drop_in.marker.exists()

    write_day(drop_in.port, "own")
    drop_in.stop()
    assert "--restore is not repeated" in drop_in.start(*options)
    assert day_at(drop_in.port) == "own"


@pytest.mark.parametrize("options", [(), ("--shards", "2", *ALONE, "--at-rest-encryption")])
def test_a_log_that_redis_has_written_later_is_moved_away_or_restored(drop_in, options):
    drop_in.configure("appendonly yes")
    drop_in.start(*options)
    log = drop_in.home / "appendonlydir"
    for day, is_wanted in (("unwanted", False), ("wanted", True)):
        write_day(drop_in.port, "own")
        drop_in.stop()
        write_log(drop_in, day, "--save", "")
        assert f"--restore {log}" in drop_in.refusal()

        if not is_wanted:
            log.rename(drop_in.home / "away")
        drop_in.start(*("--restore", str(log)) * is_wanted)
        assert day_at(drop_in.port) == (day if is_wanted else "own")

    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert day_at(drop_in.port) == "wanted"


def test_without_dir_the_marker_leads_to_the_data(drop_in, tmp_path_factory):
    drop_in.start(*ALONE)
    write_day(drop_in.port, "own")
    drop_in.stop()

    elsewhere = tmp_path_factory.mktemp("elsewhere")
    words = grapevine_argv([*drop_in.words, "--detach"])
    subprocess.run(words, cwd=elsewhere, capture_output=True, check=True)
    assert day_at(drop_in.port) == "own"
    assert list(elsewhere.iterdir()) == []
    drop_in.stop()

    first = drop_in.directory
    drop_in.directory = drop_in.home / "moved"
    assert f"--dir {first}" in drop_in.refusal()
    drop_in.directory.rename(drop_in.home / "unused")
    first.rename(drop_in.directory)
    assert (
        "which is gone"
        in subprocess.run(words, cwd=elsewhere, capture_output=True, text=True, check=False).stderr
    )

    try:
        drop_in.start()
        assert day_at(drop_in.port) == "own"
    finally:
        drop_in.stop()


def test_instances_may_share_a_dir_and_the_folder_of_their_logs(drop_in):
    write_log(drop_in, "ours")
    drop_in.configure("appendonly yes")
    other = ("--dbfilename", "a.rdb", "--appendfilename", "a.aof", "--appendonly", "yes")
    with RedisServer("--dir", str(drop_in.home), *other) as neighbour:
        write_day(neighbour.port, "theirs")
        assert "warning" not in drop_in.start(*ALONE)

    assert day_at(drop_in.port) == "ours"
    assert {each.name[:5] for each in (drop_in.home / "appendonlydir").iterdir()} == {"a.aof"}


@pytest.mark.parametrize(
    "harm", [lambda path: path.write_bytes(b"REDIS"), lambda path: shutil.rmtree(path.parent)]
)
def test_a_backup_replaces_the_nodes_damaged_files(drop_in, harm):
    drop_in.start("--shards", "2", *ALONE)
    write_day(drop_in.port, "saved")
    drop_in.fetch_dump(backup := drop_in.home / "backup.rdb")
    drop_in.stop()

    harm(drop_in.snapshots[0])
    assert drop_in.up().returncode == 1
    drop_in.start("--restore", str(backup))
    assert day_at(drop_in.port) == "saved"


def test_forming_anew_is_repeated_after_a_failure(drop_in):
    drop_in.start("--shards", "2", *ALONE)
    drop_in.stop()
    dump_of_redis(backup := drop_in.home / "backup.rdb", "restored")
    obstacle = drop_in.snapshots[0].with_name("dump.rdb.new")
    shutil.rmtree(obstacle.parent)
    obstacle.mkdir(parents=True)

    assert "cannot load" in drop_in.up("--restore", str(backup)).stderr
    obstacle.rmdir()
    assert "add --restore" in drop_in.refusal()
    drop_in.start("--restore", str(backup))
    assert day_at(drop_in.port) == "restored"


def test_a_backup_that_cannot_be_loaded_costs_no_data(drop_in):
    drop_in.start(*ALONE)
    backup = drop_in.home / "backup.rdb"
    drop_in.stop()
    backup.write_bytes(drop_in.original[:-20])
    assert "leave --restore out" in drop_in.refusal("--restore", str(backup))

    with RedisServer("--databases", "32") as redis:
        _, folder = last(redis.port, "SELECT 31|SET a 1|SAVE|CONFIG GET dir")
        shutil.copy(f"{folder}/dump.rdb", backup)
    assert drop_in.up("--restore", str(backup)).returncode == 1
    drop_in.start()
    assert day_at(drop_in.port) == "move"


def test_a_snapshot_outlasts_a_command_that_turns_saves_off_but_not_an_edit(drop_in):
    drop_in.start()
    for restarts in (False, True):
        with Redis(port=drop_in.port) as client:
            client.config_set("save", "")
        write_day(drop_in.port, "unsaved")
        assert not restarts or drop_in.run("restart", "--yes").returncode == 0
        write_day(drop_in.port, "unsaved")
        drop_in.stop()

        drop_in.start()
        assert day_at(drop_in.port) == "move"

    drop_in.configure('save ""')
    for day in ("move", None):
        drop_in.stop()
        drop_in.start()
        assert day_at(drop_in.port) == day
        write_day(drop_in.port, "unsaved")


def test_without_a_file_a_command_that_turns_saves_off_costs_no_snapshot(drop_in, monkeypatch):
    monkeypatch.chdir(drop_in.home)
    ports = ("--router-port", str(drop_in.port), "--port", str(drop_in.node_port))
    words = grapevine_argv(["up", "--drop-in", "--detach", "--dir", str(drop_in.directory), *ports, *ALONE])
    for _ in range(2):
        subprocess.run(words, capture_output=True, check=True)
        assert day_at(drop_in.port) == "move"

        with Redis(port=drop_in.port) as client:
            client.config_set("save", "")
        write_day(drop_in.port, "unsaved")
        drop_in.stop()


def test_a_log_that_was_turned_off_does_not_return(drop_in):
    before = "move"
    for day, lines in (("first", ["appendonly yes"]), ("second", []), ("third", ["appendonly yes"])):
        drop_in.configure(*lines)
        drop_in.start(*ALONE)
        assert (day_at(drop_in.port), drop_in.info()["aof_enabled"]) == (before, len(lines))
        write_day(drop_in.port, before := day)
        drop_in.stop()


@pytest.mark.parametrize("lines", [['save ""'], ["appendonly yes"]], ids=["no rules", "log"])
def test_a_takeover_may_be_killed_at_any_step(drop_in, lines):
    drop_in.configure(*lines)
    if has_log := "appendonly yes" in lines:
        write_log(drop_in, "logged")

    for _ in killed_starts(drop_in.home, [*drop_in.words, *ALONE, "--dir", drop_in.directory], at_least=5):
        drop_in.start(*ALONE)
        assert day_at(drop_in.port) == ("logged" if has_log else "move")
        assert {"dump.rdb", "appendonlydir"}.isdisjoint(names_in(drop_in.home))
        assert drop_in.marker.exists()
        assert drop_in.has_file_with(drop_in.original) or has_log


@pytest.mark.parametrize("repeats", [True, False])
def test_a_restore_may_be_killed_at_any_step(drop_in, repeats):
    drop_in.start("--shards", "2", *ALONE)
    drop_in.stop()
    source = drop_in.old_dump if repeats else drop_in.home / "backup.rdb"
    dump_of_redis(source, "restored")
    options = ("--restore", str(source))

    days = []
    for _ in killed_starts(drop_in.home, [*drop_in.words, *options, "--dir", drop_in.directory], at_least=4):
        drop_in.start(*options * repeats)
        days.append(day_at(drop_in.port))
    assert days == sorted(days)
    assert set(days) == ({"restored"} if repeats else {"move", "restored"})


def test_the_same_command_restores_once(drop_in):
    export = drop_in.home / "export.rdb"
    dump_of_redis(export, "export")
    options = ("--restore", str(export), "--replicas", "0")
    drop_in.start(*options)
    for day, change in (("same", os.utime), ("rewritten", drop_in.fetch_dump), ("gone", os.unlink)):
        change(export)
        write_day(drop_in.port, day)
        drop_in.stop()
        assert "--restore is not repeated" in drop_in.start(*options)
        assert day_at(drop_in.port) == day


def test_every_port_answers_loading_during_a_restore(drop_in):
    drop_in.start()
    ports = (drop_in.port, drop_in.node_port, drop_in.node_port + 1)
    dump_of_redis(backup := drop_in.home / "backup.rdb", "restored")
    replies = []

    def look(text, *_):
        if text.startswith("restoring"):
            replies.extend(last(port, "PING") for port in ports)

    wish = RestoreWish(RestoreOrder(replaces=True))
    assert restore(Address("127.0.0.1", drop_in.port), [backup], None, Mock(progress=look), wish=wish) == 0
    assert {each.split()[0] for each in replies} == {"LOADING"}
    assert [last(port, "PING") for port in ports] == ["PONG"] * 3
    assert day_at(drop_in.port) == "restored"
