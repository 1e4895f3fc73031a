"""Every file that a node writes, on a disk that is full, writes short, fails a write or fails a flush."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from node.engine.requests.reply import Failure, Status
from tests.node.persistence.bad_disks import FAULTS, bad_disk, fill, small_disk
from tests.node.persistence.parts import ROOT, Lasting
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow
OK = Status(b"OK")
LOG = ("appendonly=yes", "appendfsync=always")
REPLACED = {"dump.rdb": b"SAVE", "node.conf": b"CONFIG REWRITE", "users.acl": b"ACL SAVE"}


class OnDisk(Lasting):
    """Keeps its files in `data`, and its output elsewhere."""

    def __init__(self, parent, data, *settings, encrypted=False):
        if encrypted:
            (parent / "key").write_text("ab" * 32 + "\n")
            (parent / "key").chmod(0o600)
            settings = (*settings, f"encryption-key-file={parent / 'key'}")
        super().__init__(parent / "output", *settings)
        self.data = data
        (data / "node.conf").write_text("timeout 0\n")

    def command(self):
        words = [str(self.data) if word == str(self.directory) else word for word in super().command()]
        return [*words, "--config", str(self.data / "node.conf")]


def append(node, count):
    """Appends until that fails; the length that was last acknowledged."""
    length = 0
    with node.wire() as wire:
        for _ in range(count):
            reply = wire.call(b"APPEND", b"text", b"x" * 100)
            if not reply.startswith(b":"):
                break
            length = int(reply[1:])
    return length


def last(data):
    return max(data.glob("appendonlydir/*.incr.aof"))


def wait_writable(node):
    wait_until(lambda: node.call(b"SET", b"probe", b"1") == OK, "writes", describe=lambda: node.log)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("fault", "encrypted"), [*((fault, False) for fault in FAULTS), ("full", True), ("eio", True)]
)
def test_no_file_is_damaged_by_a_failing_disk(tmp_path, fault, encrypted):
    with bad_disk(tmp_path, fault) as disk:
        data = disk.directory
        (data / "users.acl").write_text("user default on nopass ~* &* +@all\n")
        with OnDisk(tmp_path, data, *LOG, f"aclfile={data / 'users.acl'}", encrypted=encrypted) as node:
            node.environment = disk.environment
            node.start()
            append(node, 5)
            assert [node.call(*words.split()) for words in REPLACED.values()] == [OK] * len(REPLACED)
            for _ in range(2):  # a second failure must not cut what was written after the first
                before = {name: (data / name).read_bytes() for name in REPLACED}
                with disk.failing():
                    append(node, 60)
                    for name, words in REPLACED.items():
                        reply = node.call(*words.split())
                        if fault == "short":
                            assert reply == OK
                        else:
                            assert isinstance(reply, Failure), name
                            assert (data / name).read_bytes() == before[name]
                    if fault != "short":
                        assert b"MISCONF" in node.call(b"SET", b"refused", b"1").text
                if fault == "fsync":  # a failed rewrite would be repeated only after five seconds
                    node.call(b"BGREWRITEAOF")
                wait_writable(node)
                length = append(node, 5)
            with disk.failing():
                node.call(b"BGREWRITEAOF")
                wait_until(lambda: node.info("aof_rewrite_in_progress") == "0")
            assert node.info("aof_last_bgrewrite_status") == ("ok" if fault == "short" else "err")
            assert not list(data.rglob("*.new"))
            node.kill()
            node.start()
            assert node.call(b"STRLEN", b"text") == length
            assert not re.search("hole|not loaded", node.log)


WRITE_SMALL_FILES = """
import sys
from pathlib import Path
from deploy.local.access.password import write_process_config
from foundation.durable_files import replace_file
directory, text = Path(sys.argv[1]), sys.argv[2]
for write in (
    lambda: replace_file(directory / "state", text.encode() * 5000),
    lambda: write_process_config(directory / text, text),
):
    try:
        write()
        print("written")
    except OSError:
        print("failed")
"""


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.extended
def test_small_files_are_old_or_new(tmp_path, fault):
    """`replace_file` writes the state, the launcher's record, the key choice and the note of REPLICAOF."""
    with bad_disk(tmp_path, fault) as disk:

        def write(text):
            command = [sys.executable, "-c", WRITE_SMALL_FILES, disk.directory, text]
            return subprocess.check_output(command, cwd=ROOT, env=os.environ | disk.environment).split()

        assert write("old") == [b"written"] * 2
        with disk.failing():
            results = write("new")
        state, config = disk.directory / "state", disk.directory / "new" / "auth.conf"
        assert state.read_bytes() == (b"new" if results[0] == b"written" else b"old") * 5000
        assert "requirepass new\n" in config.read_text() if results[1] == b"written" else not config.exists()


@pytest.mark.parametrize(("encrypted", "torn"), [(False, False), (True, True)])
@pytest.mark.long
def test_a_node_starts_on_a_full_disk(tmp_path, encrypted, torn):
    settings = (*LOG, "save=")  # as in Redis, a stop would wait for room for its snapshot
    with (
        small_disk(tmp_path / "disk") as data,
        OnDisk(tmp_path, data, *settings, encrypted=encrypted) as node,
    ):
        length = append(node.start(), 10)
        node.kill()
        if torn:
            with last(data).open("ab") as file:
                file.write(b"*3\r\n$3\r\nSE")
        ballast = fill(data)
        assert node.start().terminate() == 0
        assert node.start().call(b"STRLEN", b"text") == length
        assert b"No space left" in node.call(b"SET", b"refused", b"1").text
        ballast.unlink()
        if torn:
            node.call(b"BGREWRITEAOF")
        wait_writable(node)
        length = append(node, 3)
        node.kill()
        assert node.start().call(b"STRLEN", b"text") == length


def test_a_log_begins_where_no_second_copy_of_the_snapshot_fits(tmp_path):
    with small_disk(tmp_path / "disk") as data:
        with OnDisk(tmp_path, data) as node:
            node.start().call(b"SET", b"large", os.urandom(2_500_000))
            assert node.call(b"SAVE") == OK
        (tmp_path / "again").mkdir()
        with OnDisk(tmp_path / "again", data, *LOG) as node:
            assert node.start().call(b"SET", b"k", b"1") == OK
            node.kill()
            assert node.start().call(b"DBSIZE") == 2


@pytest.mark.parametrize("fault", ["full", "eio"])
@pytest.mark.extended
def test_a_node_serves_while_its_text_log_cannot_be_written(tmp_path, fault):
    with bad_disk(tmp_path, fault) as disk:
        file = disk.directory / "text.log"
        with Lasting(tmp_path / "node", f"logfile={file}", f"pidfile={disk.directory / 'pid'}") as node:
            node.environment = disk.environment
            node.start()
            with disk.failing():
                for _ in range(80):  # more lines than the file's last block holds
                    assert node.call(b"SAVE") == OK
            size_bytes = file.stat().st_size
            assert node.call(b"SAVE") == OK
            assert file.stat().st_size > size_bytes


@pytest.mark.extended
def test_a_node_serves_while_a_write_to_the_log_hangs(tmp_path):
    with bad_disk(tmp_path, "hang") as disk, OnDisk(tmp_path, disk.directory, "appendonly=yes") as node:
        node.environment = disk.environment
        node.start()
        append(node, 50)
        with disk.failing():
            length = append(node, 2)
            assert node.call(b"STRLEN", b"text") == length == 5_200
            assert int(node.info("aof_buffer_length")) > 0
        wait_until(lambda: node.info("aof_buffer_length") == "0")
        node.kill()
        assert node.start().call(b"STRLEN", b"text") == length


@pytest.mark.extended
def test_a_rewrite_waits_for_the_last_flush_of_the_old_increment(tmp_path):
    """Until then the writer's size and offsets are those of the old file."""
    settings = ("appendonly=yes", "auto-aof-rewrite-min-size=100kb")
    with bad_disk(tmp_path, "slow-log") as disk, OnDisk(tmp_path, disk.directory, *settings) as node:
        node.environment = disk.environment
        node.start()
        grow = (b"MSET", b"k", b"v" * 120_000, b"k", b"small")
        with disk.failing():
            node.call(*grow)
            wait_until(lambda: list(disk.directory.glob("appendonlydir/*.base.*")), "the base is begun")
            assert node.info("aof_rewrite_in_progress") == "1"
            assert 120_000 < int(node.info("aof_current_size")) < 130_000
        wait_until(lambda: node.info("aof_rewrite_in_progress") == "0")
        assert int(node.info("aof_base_size")) < 10_000
        node.call(*grow)
        wait_until(lambda: node.info("aof_rewrites") == "2", "the next rewrite")


@pytest.mark.extended
def test_a_rewrite_that_waits_for_a_flush_leaves_no_unlisted_base(tmp_path):
    with bad_disk(tmp_path, "slow-log") as disk, OnDisk(tmp_path, disk.directory, "appendonly=yes") as node:
        node.environment = disk.environment
        node.start()
        length = append(node, 3)
        wait_until(lambda: node.info("aof_buffer_length") == "0")
        with disk.failing():
            node.call(b"BGREWRITEAOF")
            wait_until(lambda: list(disk.directory.glob("appendonlydir/*.base.*")), "the base is begun")
            node.kill()
        assert not list(disk.directory.glob("appendonlydir/*.base.rdb"))
        assert node.start().call(b"STRLEN", b"text") == length


@contextmanager
def saving_behind_a_cancelled_rewrite(disk, node):
    """During the block, the rewrite's last flush hangs, and a later snapshot is in place."""
    node.environment, node.settings = disk.environment, ("appendonly=yes", "cluster-enabled=yes")
    node.start()
    wait_until(lambda: node.call(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383") == OK)
    wait_until(lambda: node.call(b"SET", b"k", b"in the log") == OK)
    wait_until(lambda: node.info("grapevine_aof_complete") == "1")
    with disk.failing():
        node.call(b"BGREWRITEAOF")
        wait_until(disk.has_held_a_flush)
        assert node.call(b"CONFIG", b"SET", b"appendonly", b"no") == OK
        wait_until(lambda: node.call(b"SET", b"k", b"in the snapshot") == OK)
        node.call(b"BGSAVE")
        wait_until((disk.directory / "dump.rdb").exists)
        yield


@pytest.mark.extended
def test_a_snapshot_marks_the_log_as_outdated_although_a_cancelled_rewrite_ends_later(tmp_path):
    with bad_disk(tmp_path, "slow-base") as disk, OnDisk(tmp_path, disk.directory) as node:
        with saving_behind_a_cancelled_rewrite(disk, node):
            assert node.info("aof_rewrite_in_progress") == "1"
        wait_until(lambda: node.info("aof_rewrite_in_progress") == node.info("rdb_bgsave_in_progress") == "0")
        manifest = disk.directory / "appendonlydir/appendonly.aof.manifest"
        assert ".base." in manifest.read_text()
        assert manifest.with_suffix(".outdated").read_text() == manifest.read_text()


@pytest.mark.extended
def test_a_cancelled_snapshot_waits_for_no_rewrite(tmp_path):
    with (
        bad_disk(tmp_path, "slow-base") as disk,
        OnDisk(tmp_path, disk.directory) as node,
        saving_behind_a_cancelled_rewrite(disk, node),
    ):
        assert isinstance(node.call(b"BGSAVE", b"CANCEL"), Status)
        wait_until(lambda: node.info("rdb_bgsave_in_progress") == "0", "the snapshot ends")


def test_a_refused_shutdown_leaves_a_node_that_saves(tmp_path):
    with small_disk(tmp_path / "disk") as data, OnDisk(tmp_path, data, "save=3600 1").start() as node:
        append(node, 3)
        ballast = fill(data)
        assert b"Errors trying to SHUTDOWN" in node.call(b"SHUTDOWN").text
        assert node.info("grapevine_shutdown") == "refused"
        ballast.unlink()
        assert node.call(b"SAVE") == OK
        node.call(b"CONFIG", b"SET", b"save", b"1 1")
        assert append(node, 1)
        wait_until(lambda: node.info("rdb_saves") == "2", "the save rule")


def test_shutdown_completes_the_log_or_is_refused(tmp_path):
    with small_disk(tmp_path / "disk") as data, OnDisk(tmp_path, data).start() as node:
        length = append(node, 3)
        ballast = fill(data)
        node.call(b"CONFIG", b"SET", b"appendonly", b"yes")
        wait_until(lambda: node.info("aof_last_bgrewrite_status") == "err")
        assert b"Errors trying to SHUTDOWN" in node.call(b"SHUTDOWN").text
        ballast.unlink()
        assert node.terminate() == 0
        node.settings = LOG
        assert node.start().call(b"STRLEN", b"text") == length


@pytest.mark.parametrize("encrypted", [False, True])
@pytest.mark.long
def test_a_hole_of_version_0_5_is_skipped_only_if_nothing_is_missing(tmp_path, encrypted):
    (tmp_path / "disk").mkdir()
    with OnDisk(tmp_path, tmp_path / "disk", *LOG, encrypted=encrypted).start() as node:
        before = append(node, 3)
        path = last(node.data)
        at = path.stat().st_size
        append(node, 1)
        behind = path.stat().st_size
        length = append(node, 3)
        node.kill()
        whole = path.read_bytes()
        path.write_bytes(whole[:at] + bytes(5000) + whole[at:])
        assert node.start().call(b"STRLEN", b"text") == length
        assert node.info("grapevine_aof_dropped_bytes") == "0"
        node.kill()
        for begin in (at, at + 20):  # between two commands, and within one
            damaged = whole[:begin] + bytes(500) + whole[behind:]
            path.write_bytes(damaged)
            assert node.spawn().wait(30) == 1
            assert path.read_bytes() == damaged
        (way_out,) = re.findall(r"aof-load-corrupt-tail-max-size=\d+", node.log.splitlines()[-1])
        node.settings = (*node.settings, way_out)
        assert node.start().call(b"STRLEN", b"text") == before
        assert int(node.info("grapevine_aof_dropped_bytes")) > 0
        assert "DATA LOSS" in node.log


@pytest.mark.long
def test_attempts_to_write_a_base_on_a_full_disk_leave_no_file_open(tmp_path):
    with small_disk(tmp_path / "disk") as data, OnDisk(tmp_path, data) as node:
        node.start().call(b"SET", b"k", b"1")
        (data / "appendonlydir").mkdir()
        fill(data)
        node.call(b"CONFIG", b"SET", b"appendonly", b"yes")
        for failures in range(1, 6):
            wait_until(lambda least=failures: int(node.info("aof_rewrites_consecutive_failures")) >= least)
            node.call(b"BGREWRITEAOF")
        opened = Path(f"/proc/{node.info('process_id')}/fd").iterdir()
        assert sum("incr.aof" in os.path.realpath(each) for each in opened) <= 2
