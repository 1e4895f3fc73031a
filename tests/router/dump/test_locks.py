"""The dump's locks exclude each other within a process, and those that routers of 0.12 take."""

import os
import subprocess
import sys
from contextlib import ExitStack

import trio
from trio.testing import wait_all_tasks_blocked

from router.dump.locks import LOCK_FILE, DumpLocks, Lock

# Takes every free lock as 0.12 does, prints their numbers, and keeps them until its input ends.
OLD_ROUTER = """
import contextlib, fcntl, struct, sys
with open(sys.argv[1], "r+b") as file:
    for lock in range(4):
        with contextlib.suppress(BlockingIOError):
            fcntl.fcntl(file, 37, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, lock, 1, 0))  # F_OFD_SETLK
            print(lock, end="")
    print(flush=True)
    sys.stdin.read()
"""


def test_a_lock_outlasts_the_other_uses_of_its_file(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path)
    locks, same = DumpLocks(tmp_path), DumpLocks(tmp_path / "link")
    with ExitStack() as stack:
        assert locks.try_take(Lock.WRITING, stack)
        with ExitStack() as inner:
            assert not same.try_take(Lock.WRITING, inner)
            assert same.try_take(Lock.REQUESTED, inner)
        assert list(filter(same.is_held, Lock)) == [Lock.WRITING]

        words = [sys.executable, "-S", "-c", OLD_ROUTER, tmp_path / LOCK_FILE]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            assert other.stdout.readline() == b"123\n"
            assert all(map(locks.is_held, Lock))
            assert not locks.try_take(Lock.REQUESTED, stack)
    assert not any(map(locks.is_held, Lock))


async def test_take_waits_for_the_holder_and_leaves_no_descriptor_open(tmp_path):
    locks, descriptors = DumpLocks(tmp_path), len(os.listdir("/proc/self/fd"))
    with ExitStack() as second:
        async with trio.open_nursery() as waiting:
            with ExitStack() as first:
                await locks.take(Lock.WRITING, first)
                waiting.start_soon(locks.take, Lock.WRITING, second)
                await wait_all_tasks_blocked()
                assert waiting.child_tasks
        assert locks.is_held(Lock.REQUESTED, Lock.WRITING)
    assert len(os.listdir("/proc/self/fd")) <= descriptors
    assert (tmp_path / LOCK_FILE).stat().st_mode & 0o777 == 0o600


def test_each_lock_is_one_byte_for_other_processes(tmp_path):
    with ExitStack() as stack:
        assert DumpLocks(tmp_path).try_take(Lock.REQUESTED, stack)
        words = [sys.executable, "-S", "-c", OLD_ROUTER, tmp_path / LOCK_FILE]
        assert subprocess.run(words, input=b"", capture_output=True, check=True).stdout == b"023\n"
