"""The log of changes: written, loaded, written anew, exchanged with redis-server, cut and damaged."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest

from node.engine.requests.reply import Status
from node.persistence.manifest import LogManifest
from tests.node.persistence.parts import Lasting, LastingRedis, write_everything
from tests.support import foreign_formats as foreign
from tests.support.live_files import read_files
from tests.support.peers import SYSTEM, needs
from tests.support.protocol import request
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
LOG = ("appendonly=yes",)
OK = Status(b"OK")


def files(directory: Path) -> LogManifest:
    return LogManifest.parse((directory / "appendonlydir" / "appendonly.aof.manifest").read_text())


def last(directory: Path) -> Path:
    return directory / "appendonlydir" / files(directory).increments[-1].name


def test_the_writer_shares_the_pumps_processor_only_for_small_writes(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a", *LOG).start() as node, node.wire() as wire:
        threads = Path(f"/proc/{node.info('process_id')}/task")
        for value in [b"small"] * 200 + [b"large" * 20_000]:
            assert wire.call(b"SET", b"key", value) == b"+OK\r\n"
        for thread in threads.iterdir():
            with suppress(ProcessLookupError):  # an idle worker thread may end
                assert os.sched_getaffinity(int(thread.name)) == os.sched_getaffinity(0)


@pytest.mark.parametrize("policy", ["no", "everysec", "always"])
@pytest.mark.long
def test_a_killed_process_loses_nothing(tmp_path: Path, policy: str) -> None:
    with Lasting(tmp_path / "a", *LOG, f"appendfsync={policy}").start() as node:
        write_everything(node, seed=1, steps=100)
        before = node.call(b"DEBUG", b"DIGEST")
        node.kill()
        node.start()
        assert node.call(b"DEBUG", b"DIGEST") == before
        for number in range(3):
            node.call(b"INCR", b"lives")
            node.kill()
            node.start()
            assert node.call(b"GET", b"lives") == b"%d" % (number + 1)
        assert node.call(b"BGREWRITEAOF") == Status(b"Background append only file rewriting started")
        wait_until(lambda: node.info("aof_rewrite_in_progress") == "0")
        assert node.info("aof_last_bgrewrite_status") == "ok"
        assert len(read_files(tmp_path / "a" / "appendonlydir")) == 3
        node.call(b"INCR", b"lives")
        assert node.terminate() == 0
        node.start()
        assert node.call(b"GET", b"lives") == b"4"
        assert node.call(b"DEBUG", b"AUDIT") == OK


@pytest.mark.extended
@pytest.mark.oracle
@needs(SYSTEM)
@pytest.mark.parametrize("seed", [1, 2])
def test_redis_and_we_load_each_others_directories(tmp_path: Path, seed: int) -> None:
    theirs, ours = LastingRedis(tmp_path / "redis", *LOG), Lasting(tmp_path / "ours", *LOG)
    with theirs.start(), ours:
        write_everything(theirs, seed, steps=200)
        before = theirs.call(b"DEBUG", b"DIGEST")
        assert theirs.call(b"CONFIG", b"SET", b"appendfsync", b"always") == OK
        theirs.call(b"SET", b"last", b"1")
        theirs.call(b"DEL", b"last")
        theirs.kill()
        shutil.copytree(tmp_path / "redis" / "appendonlydir", tmp_path / "ours" / "appendonlydir")
        ours.start()
        mine = ours.call(b"DEBUG", b"DIGEST")
        ours.call(b"SET", b"more", b"1")
        ours.call(b"DEL", b"more")
        ours.terminate()
        shutil.rmtree(tmp_path / "redis" / "appendonlydir")
        shutil.copytree(tmp_path / "ours" / "appendonlydir", tmp_path / "redis" / "appendonlydir")
        theirs.start()
        assert theirs.call(b"DEBUG", b"DIGEST") == before
        ours.start()
        assert ours.call(b"DEBUG", b"DIGEST") == mine


@pytest.mark.parametrize(
    ("writer", "document", "expiry_ms"),
    [(b"redis-ver", b'{"a":"x","b":0}', 4_000_000_000_000), (b"valkey-ver", b'{"a":"","b":0}', -1)],
)
def test_json_writes_in_another_servers_log_mean_what_they_did_there(
    tmp_path: Path, writer: bytes, document: bytes, expiry_ms: int
) -> None:
    directory = tmp_path / "a" / "appendonlydir"
    directory.mkdir(parents=True)
    aux = b"\xfa%c%b\x058.0.0" % (len(writer), writer)
    (directory / "appendonly.aof.1.base.rdb").write_bytes(b"REDIS0011" + aux + b"\xff" + bytes(8))
    (directory / "appendonly.aof.1.incr.aof").write_bytes(
        request([b"SELECT", b"0"])
        + request([b"JSON.SET", b"k", b"$", b"1"])
        + request([b"PEXPIREAT", b"k", b"4000000000000"])
        + request([b"JSON.SET", b"k", b"$", b'{"a":"x","b":1}'])
        + request([b"JSON.CLEAR", b"k", b"$.*"])
    )
    (directory / "appendonly.aof.manifest").write_text(
        "file appendonly.aof.1.base.rdb seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i\n"
    )

    with Lasting(tmp_path / "a", *LOG) as node:
        for starts in (1, 2):  # the second also loads what the first has appended
            node.start()
            assert node.call(b"JSON.GET", b"k") == document
            assert node.call(b"PEXPIRETIME", b"k") == expiry_ms
            assert node.call(b"INCR", b"starts") == starts
            node.kill()


def cut(log: bytes) -> bytes:
    return log[:-100]


def rot(log: bytes) -> bytes:
    at = log.index(b"value 7")
    return log[:at] + b"w" + log[at + 1 :]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "keys", "why"), [(cut, 19, "it ends in the middle"), (rot, 7, "the checksum is wrong")]
)
def test_what_was_cut_off_or_damaged_is_kept_beside(
    tmp_path: Path, change: Callable[[bytes], bytes], keys: int, why: str
) -> None:
    directory = tmp_path / "a"
    with Lasting(directory, *LOG, "appendfsync=always").start() as node:
        for number in range(20):
            node.call(b"SET", b"key:%d" % number, b"value %d" % number)
        node.kill()
        path = last(directory)
        bad = change(path.read_bytes())
        path.write_bytes(bad)
        node.settings = (*LOG, "aof-load-truncated=no")
        assert node.spawn().wait(30) == 1
        assert why in node.log.splitlines()[-1]
        assert path.read_bytes() == bad
        node.settings = LOG if change is cut else (*LOG, "aof-load-corrupt-tail-max-size=1mb")
        node.start()
        assert node.call(b"DBSIZE") == keys
        assert why in node.log
        (rest,) = path.parent.glob("*.cut-*")
        assert path.read_bytes() + rest.read_bytes() == bad
        node.kill()
        node.start()
        assert node.call(b"DBSIZE") == keys


@pytest.mark.extended
def test_the_log_goes_on_and_off_while_the_node_runs(tmp_path: Path) -> None:
    directory = tmp_path / "a"
    with Lasting(directory).start() as node:
        node.call(b"SET", b"a", b"1")
        assert node.call(b"CONFIG", b"SET", b"appendonly", b"yes") == OK
        wait_until(lambda: node.info("aof_enabled") == "1" and node.info("grapevine_aof_complete") == "1")
        node.call(b"SET", b"b", b"1")
        assert node.call(b"CONFIG", b"SET", b"appendonly", b"no") == OK
        wait_until(lambda: node.info("aof_enabled") == "0")
        node.call(b"SET", b"c", b"1")
        node.kill()
        node.settings = LOG
        node.start()
        assert sorted(node.call(b"KEYS", b"*")) == [b"a", b"b"]  # type: ignore[call-overload]


@pytest.mark.extended
def test_a_snapshot_is_the_beginning_of_a_log_and_so_is_an_old_one(tmp_path: Path) -> None:
    directory = tmp_path / "a"
    with Lasting(directory).start() as node:
        node.call(b"SET", b"a", b"1")
        node.call(b"SAVE")
        node.kill()
        node.settings = LOG
        node.start()
        node.call(b"SET", b"b", b"1")
        node.kill()
        (directory / "dump.rdb").write_bytes(b"overwritten in place")
        node.start()
        assert node.call(b"DBSIZE") == 2
        node.kill()
        shutil.rmtree(directory / "appendonlydir")
        (directory / "appendonly.aof").write_bytes(b"*3\r\n$3\r\nSET\r\n$3\r\nold\r\n$1\r\n1\r\n")
        node.start()
        assert node.call(b"KEYS", b"*") == [b"old"]
        node.call(b"SET", b"new", b"1")
        node.kill()
        (directory / "appendonly.aof").write_bytes(b"overwritten in place")
        node.start()
        assert node.call(b"DBSIZE") == 2


@pytest.mark.extended
def test_it_is_written_anew_when_it_has_grown(tmp_path: Path) -> None:
    with Lasting(tmp_path / "a", *LOG, "auto-aof-rewrite-min-size=100kb").start() as node:

        def has_rewritten(count: int) -> bool:
            return int(node.info("aof_rewrites")) == count and node.info("aof_rewrite_in_progress") == "0"

        for count in range(1, 7):
            # One write each, because writes during a rewrite raise the size at which the next one starts.
            node.call(b"MSET", b"k", b"v" * 120_000, b"k", b"%d" % count)
            wait_until(partial(has_rewritten, count), f"rewrite {count}")
        assert sum(len(each.data) for each in read_files(tmp_path / "a" / "appendonlydir").values()) < 100_000
        node.kill()
        node.start()
        assert node.call(b"GET", b"k") == b"6"


@pytest.mark.extended
@pytest.mark.parametrize("is_compressed", [False, True])
def test_the_base_of_a_newer_server_loads_unless_it_has_an_unknown_type(
    tmp_path: Path, is_compressed: bool
) -> None:
    def write_base(value: bytes) -> None:
        data = foreign.snapshot(b"\0" + foreign.text(b"v" * 1000), value, head=b"VALKEY082")
        base.write_bytes(
            (foreign.compressed(data) if is_compressed else data) + request([b"SET", b"later", b"1"])
        )

    logs = tmp_path / "a" / "appendonlydir"
    logs.mkdir(parents=True)
    base = logs / "appendonly.aof.1.base.rdb"
    (logs / "appendonly.aof.manifest").write_text(f"file {base.name} seq 1 type b\n")
    with Lasting(tmp_path / "a", *LOG) as node:
        write_base(b"\x17\0")
        before = {each: each.read_bytes() for each in logs.iterdir()}
        assert node.spawn().wait(30) == 1
        assert "key b'k1' in database 0: a path hash" in node.log
        assert {each: each.read_bytes() for each in logs.iterdir()} == before

        write_base(b"\0\1v")
        node.start()
        assert node.call(b"DBSIZE") == 3


@pytest.mark.extended
def test_a_log_with_an_unknown_command_is_refused_by_its_name(tmp_path: Path) -> None:
    logs = tmp_path / "a" / "appendonlydir"
    logs.mkdir(parents=True)
    (logs / "appendonly.aof.manifest").write_text("file appendonly.aof.1.incr.aof seq 1 type i\n")
    (logs / "appendonly.aof.1.incr.aof").write_bytes(b"*2\r\n$5\r\nNEWER\r\n$6\r\nsecret\r\n")
    with Lasting(tmp_path / "a", *LOG) as node:
        assert node.spawn().wait(30) == 1
        assert "refuses the command 'newer'" in node.log
        assert "secret" not in node.log


@pytest.mark.extended
def test_a_log_without_marks_begins_in_database_0(tmp_path: Path) -> None:
    commands = [[b"SET", b"first", b"1"], [b"SELECT", b"3"], [b"SET", b"second", b"2"]]
    (tmp_path / "appendonly.aof").write_bytes(b"".join(map(request, commands)))
    with Lasting(tmp_path, *LOG).start() as node:
        assert node.call(b"KEYS", b"*") == [b"first"]


@pytest.mark.extended
def test_a_single_file_that_cannot_become_a_base_is_named(tmp_path: Path) -> None:
    (tmp_path / "appendonly.aof").write_bytes(request([b"SET", b"k", b"v"]))
    (tmp_path / "appendonlydir").touch()
    with Lasting(tmp_path, *LOG) as node:
        assert node.spawn().wait(30) != 0
        assert "cannot load" in node.log
        assert "Traceback" not in node.log
