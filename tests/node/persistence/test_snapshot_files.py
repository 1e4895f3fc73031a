"""dump.rdb: written, loaded, exchanged with redis-server, and refused where it is damaged."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from node.engine.requests.reply import Status
from tests.node.persistence.parts import Lasting, LastingRedis, write_everything
from tests.support.peers import SYSTEM, needs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
needs_redis = [
    pytest.mark.oracle,
    needs(SYSTEM),
]


def oracle(function: object) -> object:
    for mark in needs_redis:
        function = mark(function)
    return function


def test_data_outlives_the_process(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a", "save=3600 1").start() as node:
        write_everything(node, seed=1)
        before = node.call(b"DEBUG", b"DIGEST")
        assert node.call(b"DEBUG", b"RELOAD") == Status(b"OK")
        assert node.call(b"DEBUG", b"DIGEST") == before
        assert node.terminate() == 0
        node.start()
        assert node.call(b"DEBUG", b"DIGEST") == before
        assert int(node.info("rdb_last_load_keys_loaded")) > 0
        assert node.call(b"DEBUG", b"AUDIT") == Status(b"OK")


@oracle
@pytest.mark.parametrize("seed", [1, 2, 3])
@pytest.mark.long
def test_redis_and_we_load_each_others_files(tmp_path: Path, seed: int) -> None:
    with LastingRedis(tmp_path / "redis").start() as theirs, Lasting(tmp_path / "ours") as ours:
        write_everything(theirs, seed)
        theirs.call(b"SAVE")
        before = theirs.call(b"DEBUG", b"DIGEST")
        shutil.copy(tmp_path / "redis" / "dump.rdb", tmp_path / "ours")
        ours.start()
        mine = ours.call(b"DEBUG", b"DIGEST")
        ours.call(b"SAVE")
        theirs.kill()
        shutil.copy(tmp_path / "ours" / "dump.rdb", tmp_path / "redis")
        theirs.start()
        assert theirs.call(b"DEBUG", b"DIGEST") == before
        ours.kill()
        ours.start()
        assert ours.call(b"DEBUG", b"DIGEST") == mine


@pytest.mark.long
def test_a_file_that_is_cut_or_damaged_ends_the_start_and_stays(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a").start() as node:
        for number in range(20):
            node.call(b"SET", b"key:%d" % number, b"value %d" % number)
        node.call(b"SAVE")
        node.kill()
        file = tmp_path / "a" / "dump.rdb"
        good = file.read_bytes()
        flipped = bytearray(good)
        flipped[len(good) // 2] ^= 4
        for bad in (
            good[:-1],
            good[:-9],
            good[: len(good) // 2],
            b"",
            bytes(flipped),
            b"REDIS0099\x63\x01k" + good[9:],
        ):
            file.write_bytes(bad)
            (tmp_path / "a" / "log").unlink()
            assert node.spawn().wait(30) == 1
            last = node.log.splitlines()[-1]
            assert last.startswith(f"grapevine node: cannot load {file}: "), node.log
            assert "dbfilename" in last
            assert file.read_bytes() == bad


def test_a_killed_process_leaves_the_old_file(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a").start() as node:
        node.call(b"SET", b"old", b"1")
        node.call(b"SAVE")
        with node.wire() as wire:
            wire.pipeline([[b"SET", b"%d" % number, b"v" * 1000] for number in range(50_000)])
            wire.call(b"BGSAVE")
            # The whole save can pass between two looks.
            wait_until(lambda: (tmp_path / "a" / "dump.rdb.new").exists() or node.info("rdb_saves") == "2")
        node.kill()
        node.start()
        assert node.call(b"DBSIZE") in (1, 50_001)


def test_rules_save_and_commands_answer(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a").start() as node:
        assert node.call(b"CONFIG", b"GET", b"save") == [b"save", b"3600 1 300 100 60 10000"]
        assert not (tmp_path / "a" / "dump.rdb").exists()
        node.call(b"CONFIG", b"SET", b"save", b"1 2")
        node.call(b"SET", b"a", b"1")
        node.call(b"SET", b"b", b"1")
        wait_until(lambda: node.info("rdb_saves") == "1")
        assert node.info("rdb_changes_since_last_save") == "0"
        node.call(b"CONFIG", b"SET", b"save", b"")
        with node.wire() as wire:
            begun, refused = wire.pipeline([[b"BGSAVE"], [b"BGSAVE", b"SCHEDULE"]])
            assert begun == b"+Background saving started\r\n"
            assert refused == b"-ERR Background save already in progress\r\n"
        wait_until(lambda: node.info("rdb_bgsave_in_progress") == "0")
        assert abs(int(node.info("rdb_last_save_time")) - int(node.call(b"LASTSAVE"))) <= 0  # type: ignore[call-overload]


@pytest.mark.extended
def test_without_a_directory_to_write_to_writes_stop_until_it_is_back(tmp_path: Path) -> None:
    directory = tmp_path / "a"
    with Lasting(directory, "save=1 1").start() as node:
        (directory / "dump.rdb.new").mkdir()  # whoever runs the tests may write anywhere else
        node.call(b"SET", b"a", b"1")
        wait_until(lambda: node.info("rdb_last_bgsave_status") == "err")
        wait_until(lambda: str(node.call(b"SET", b"a", b"2")).find("MISCONF") >= 0)
        assert node.call(b"GET", b"a") in (b"1", b"2")
        assert "ERR" in str(node.call(b"SAVE"))
        for stops in (b"no", b"yes"):
            node.call(b"CONFIG", b"SET", b"stop-writes-on-bgsave-error", stops)
            assert ("MISCONF" in str(node.call(b"SET", b"a", b"2"))) == (stops == b"yes")
            assert ("MISCONF" in str(node.call(b"PING"))) == (stops == b"yes")
        (directory / "dump.rdb.new").rmdir()
        wait_until(lambda: node.info("rdb_last_bgsave_status") == "ok")
        wait_until(lambda: "MISCONF" not in str(node.call(b"SET", b"a", b"2")))
