"""Every file that a backup writes, on a disk that is full, writes short, fails a write or fails a flush.

`python -m tests.deploy.backups.test_bad_disks DIRECTORY` is the process that has the faulty system calls.
"""

from __future__ import annotations

import errno
import itertools
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

import pytest
import trio

from client.errors import Failed
from deploy.backups.backup import backup
from deploy.backups.kept_backups import copy
from deploy.backups.verify import verify
from manage.backup import back_up
from manage.state import ManagerState, ManagerStateError, encode, load, save
from node.backups.local_backup import make_kept
from tests.node.persistence.bad_disks import BadDisk, fill, small_disk
from tests.support.in_process import call, start_node

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parents[3]
FILES = {
    "backup": ("target.partial/shard-1.rdb", "target.partial/manifest.json"),
    "copy": ("target.partial/shard-1.rdb", "target.partial/manifest.json"),
    "kept": ("*/backups/automatic-2.partial/shard.rdb", "*/backups/automatic-2.partial/manifest.json"),
    "manager": ("target.partial/secret", "target.partial/tls/ca.crt", "target.partial/.state.json"),
}


class Writers:
    """The four ways to write a backup to `disk`. `attempt` checks what any outcome must leave."""

    async def start(self, nursery, disk: Path, scratch: Path, *, encrypted: bool):
        self.disk, self.target, self.manager, self.key_file = disk, disk / "target", scratch / "manager", ""
        if encrypted:
            self.key_file = str(scratch / "key")
            (scratch / "key").touch(0o600)
            (scratch / "key").write_text("ab" * 32)
        settings = (f"encryption-key-file={self.key_file}", "snapshot-retention-limit=0")
        _, self.address = await start_node(nursery, disk, *settings)
        self.kept = disk / str(self.address.port) / "backups"
        await call(self.address, f"SET key {os.urandom(5000).hex()}")
        await make_kept([self.address], "automatic-1")
        (self.manager / "tls").mkdir(parents=True, exist_ok=True)
        for name in ("secret", "tls/ca.crt"):
            (self.manager / name).write_text("content")
        save(self.manager, encode(ManagerState()))
        return self

    async def attempt(self, writer: str, failing) -> str:
        """Returns the error."""
        with failing:
            error = await self._write(writer)
        left = sorted(path.name for path in (*self.disk.glob("target*"), *self.kept.iterdir()))
        if error:
            assert "\n" not in error
            assert "cannot write" in error
            assert left == ["automatic-1"], error
        elif writer == "manager":
            assert load(self.target) == ManagerState()
            assert (self.target / "tls/ca.crt").read_text() == "content"
        else:
            assert left == (["automatic-2"] if writer == "kept" else ["automatic-1", "target"])
            if writer == "kept":
                (self.kept / "automatic-2").rename(self.kept / "automatic-1")
            else:
                assert verify([self.target], None, mock.Mock(), self.key_file) == 0
        assert verify([self.kept / "automatic-1"], None, mock.Mock(), self.key_file) == 0
        shutil.rmtree(self.target, ignore_errors=True)
        return error

    async def _write(self, writer: str) -> str:
        screen = mock.Mock()
        try:
            if writer == "kept":
                await make_kept([self.address], "automatic-2")
            elif writer == "manager":
                back_up(self.manager, self.target)
            else:
                command = (
                    (backup, self.address) if writer == "backup" else (copy, self.address, "automatic-1")
                )
                status = await trio.to_thread.run_sync(*command, self.target, screen, self.key_file)
                assert status == screen.failed.call_count
        except (Failed, ManagerStateError) as error:
            return str(error)
        return screen.failed.call_args.args[0] if screen.failed.called else ""


@pytest.mark.parametrize("encrypted", [False, True])
async def test_a_disk_that_fills_up_at_any_page(nursery, tmp_path, encrypted):
    @contextmanager
    def leaving(pages):
        ballast = fill(disk)
        os.truncate(ballast, ballast.stat().st_size - pages * 4096)
        yield
        ballast.unlink()

    with small_disk(tmp_path / "disk", "256k") as disk:
        writers = await Writers().start(nursery, disk, tmp_path, encrypted=encrypted)
        for writer in FILES:
            for pages in itertools.count():
                if not (error := await writers.attempt(writer, leaving(pages))):
                    break
                assert "No space left" in error or "disk is full" in error
            assert pages > 3


@pytest.mark.parametrize("writer", FILES)
async def test_each_flush_of_a_file_or_a_directory_may_fail(nursery, tmp_path, writer):
    def failing_at(number):
        flushes = itertools.count()

        def fsync(_descriptor):
            if next(flushes) == number:
                raise OSError(errno.EIO, os.strerror(errno.EIO))

        return mock.patch("os.fsync", fsync)

    writers = await Writers().start(nursery, tmp_path, tmp_path, encrypted=False)
    for number in itertools.count():
        if not await writers.attempt(writer, failing_at(number)):
            break
    assert number >= 5


@pytest.mark.extended
def test_system_calls_that_fail_or_write_short(tmp_path):
    disk = BadDisk(tmp_path / "disk", "eio")
    words = [sys.executable, "-m", "tests.deploy.backups.test_bad_disks", tmp_path]
    done = subprocess.run(
        words, cwd=ROOT, env=os.environ | disk.environment, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


async def _walk_faults(scratch: Path) -> None:
    @contextmanager
    def failing(file, fault):
        os.environ["FAULTY_DIRECTORY"] = str(disk / file.replace("*", str(writers.address.port)))
        control = Path(os.environ["FAULTY_CONTROL"])
        control.symlink_to(fault)
        yield
        control.unlink()

    for encrypted in (False, True):
        disk = scratch / f"disk-{encrypted}"
        disk.mkdir()
        async with trio.open_nursery() as nursery:
            writers = await Writers().start(nursery, disk, scratch, encrypted=encrypted)
            for (writer, files), fault in itertools.product(FILES.items(), ("short", "eio", "fsync")):
                for file in files:
                    error = await writers.attempt(writer, failing(file, fault))
                    assert not error if fault == "short" else "Input/output error" in error, (
                        file,
                        fault,
                        error,
                    )
            nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(_walk_faults, Path(sys.argv[1]))
