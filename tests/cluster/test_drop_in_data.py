"""Which copy of the data a drop-in starts with, on real files. test_data_choice.py walks all combinations."""

import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from client.topology import Address
from deploy.backups.restore import RestoreWish, restore
from node.backups.restore_order import RestoreOrder
from tests.cluster import two_versions
from tests.cluster.asking import last
from tests.cluster.dumping import DropIn, day_at, day_in, dump_of_redis, write_day
from tests.cluster.local import kill_leftovers
from tests.cluster.two_versions import NEW, OLD, needs_release
from tests.support.oracle import RedisServer
from tests.support.peers import SYSTEM, needs

pytestmark = [pytest.mark.slow, pytest.mark.long, needs(SYSTEM)]


@pytest.fixture
def drop_in(tmp_path):
    made = DropIn(tmp_path)
    yield made
    kill_leftovers(made.directory)


def flip_a_bit(path):
    content = bytearray(path.read_bytes())
    content[-12] ^= 1
    path.write_bytes(content)


def remove_directory(path):
    shutil.rmtree(path.parent)


@pytest.mark.parametrize(
    "options", [(), ("--replicas", "0", "--at-rest-encryption")], ids=["replica", "encrypted"]
)
def test_the_dump_stands_in_for_the_nodes_files(drop_in, options):
    drop_in.start(*options)
    for harm in (flip_a_bit, os.unlink, remove_directory):
        write_day(drop_in.port, harm.__name__)
        drop_in.stop()
        for path in drop_in.snapshots:
            harm(path)
        assert "the nodes have no usable data" in drop_in.start()
        assert day_at(drop_in.port) == harm.__name__

    write_day(drop_in.port, "last")
    drop_in.stop()
    assert "warning" not in drop_in.start()
    assert day_at(drop_in.port) == "last"


def test_a_damaged_log_gives_way_only_to_data_that_is_as_new(drop_in):
    drop_in.configure("appendonly yes", "appendfsync always")
    drop_in.start()
    logs = [each.with_name("appendonlydir") for each in drop_in.snapshots]
    write_day(drop_in.port, "logged")
    assert last(drop_in.port, "SET a 1|WAITAOF 1 1 0") == [1, 1]
    drop_in.signal_all(signal.SIGKILL)

    (logs[0] / "appendonly.aof.manifest").write_text("nonsense")
    assert f"{logs[0]} is kept as" in drop_in.start()
    assert day_at(drop_in.port) == "logged"
    drop_in.stop()
    assert "is kept as" not in drop_in.start()
    drop_in.signal_all(signal.SIGKILL)

    for log in logs:
        flip_a_bit(max(log.glob("*.base.rdb")))
    assert "To start with the last snapshot" in drop_in.up().stderr


@pytest.mark.parametrize("filler", [b"\0", b"x"], ids=["hole", "garbage"])
def test_damage_in_the_middle_of_the_only_log_costs_nothing_after_a_stop(drop_in, filler):
    drop_in.configure("appendonly yes", "appendfsync always")
    drop_in.start("--replicas", "0")
    for day in range(100):
        write_day(drop_in.port, day)
    drop_in.stop()

    with max(drop_in.directory.glob("node-*/*/*.incr.aof")).open("r+b") as file:
        file.seek(2000)
        file.write(filler * 500)
    assert "appendonlydir is kept as" in drop_in.start()
    assert day_at(drop_in.port) == "99"


def test_forming_anew_is_repeated_after_a_failure(drop_in):
    drop_in.start("--replicas", "0")
    write_day(drop_in.port, "later")
    drop_in.stop()
    obstacle = drop_in.snapshots[0].with_name("dump.rdb.new")
    remove_directory(obstacle)
    obstacle.mkdir(parents=True)

    assert "cannot load" in drop_in.up().stderr
    obstacle.rmdir()
    assert drop_in.run("up", "--detach").returncode == 0
    assert day_at(drop_in.port) == "later"


@pytest.mark.parametrize("shards", ["1", "2"])
def test_a_fetched_dump_in_the_dumps_place_counts_as_a_save(drop_in, shards):
    drop_in.old_dump.unlink()
    drop_in.start("--replicas", "0", "--shards", shards)
    write_day(drop_in.port, "first")
    drop_in.fetch_dump(backup := drop_in.home / "backup")
    write_day(drop_in.port, "fetched")
    drop_in.fetch_dump(drop_in.old_dump)
    write_day(drop_in.port, "stopped")
    drop_in.stop()
    assert "warning" not in drop_in.start()
    assert day_at(drop_in.port) == "stopped"
    assert list(drop_in.home.glob("dump.rdb.*")) == []

    write_day(drop_in.port, "unsaved")
    drop_in.fetch_dump(drop_in.old_dump)
    drop_in.signal_all(signal.SIGKILL)
    drop_in.start()
    assert day_at(drop_in.port) == "unsaved"

    drop_in.stop()
    shutil.copy(backup, drop_in.old_dump)
    drop_in.start()
    assert day_at(drop_in.port) == "first"


def test_a_new_directory_takes_the_dump_until_redis_writes_its_log_again(drop_in):
    logging = ("--dir", str(drop_in.home), "--appendonly", "yes", "--appendfsync", "always")
    with RedisServer(*logging) as redis:
        write_day(redis.port, "move")
    drop_in.configure("appendonly yes")
    for before, day in (("move", "second"), ("second", "third")):
        drop_in.start("--replicas", "0")
        assert day_at(drop_in.port) == before
        write_day(drop_in.port, day)
        drop_in.stop()
        drop_in.directory = drop_in.home / day

    with RedisServer(*logging) as redis:
        write_day(redis.port, "back")
    refusal = drop_in.up().stderr
    assert f"--restore {drop_in.old_dump}" in refusal
    assert f"--restore {drop_in.home}/appendonlydir" in refusal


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


@pytest.mark.parametrize("replicas", ["0", "1"])
def test_a_router_that_has_moved_is_no_member_elsewhere(drop_in, replicas):
    drop_in.start("--replicas", replicas)
    moved = ("up", "--detach", "--drop-in", "--router-port", str(drop_in.port + 4))
    for _ in range(2):
        drop_in.stop()
        for path in drop_in.snapshots:
            path.unlink()
        assert drop_in.run(*moved).returncode == 0
        assert day_at(drop_in.port + 4) == "move"
    assert len(list(drop_in.directory.glob("router-*"))) == 1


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


def test_the_dump_can_be_turned_off_and_on(drop_in):
    drop_in.start("--replicas", "0")
    drop_in.stop()
    for day, options in (("off", ["--no-dump"]), ("still", [])):
        assert "dump     none" in drop_in.start(*options)
        write_day(drop_in.port, day)
        assert last(drop_in.port, "SAVE") == "OK"
        drop_in.stop()
        assert not drop_in.old_dump.exists()

    drop_in.start("--dump")
    drop_in.stop()
    assert day_in(drop_in.old_dump) == "still"


def test_it_takes_over_beside_a_redis_with_another_dbfilename(drop_in):
    with RedisServer("--dir", str(drop_in.home), "--dbfilename", "other.rdb"):
        assert "warning" not in drop_in.start("--replicas", "0")


@needs_release
def test_a_directory_of_the_last_release_follows_the_same_rule(tmp_path):
    with ExitStack() as stack:
        server = two_versions.DropIn(stack, tmp_path / "redis", replicas=0)
        port, dump, export = server.router[1], server.folder / "dump.rdb", tmp_path / "export.rdb"
        dump_of_redis(export, "export")
        server.create(OLD, options=("--keep-dump-path", "--restore", export))
        write_day(port, "fetched")
        subprocess.run(["redis-cli", "-p", str(port), "--rdb", dump], capture_output=True, check=True)
        write_day(port, "later")

        assert "--restore is not repeated" in server.cold_start(NEW)
        assert day_at(port) == "later"
        assert day_in(dump) == "later"

        server.run(NEW, "down")
        server.create(OLD)
        write_day(port, "back")
        server.run(OLD, "down")
        next(server.home.glob("node-*/dump.rdb")).unlink()
        server.up(NEW)
        assert day_at(port) == "back"
