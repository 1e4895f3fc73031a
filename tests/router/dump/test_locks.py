"""The dump's locks exclude each other within a process, and those that routers of 0.11 take."""

import subprocess
import sys
from contextlib import ExitStack

from router.dump.locks import LOCK_FILE, DumpLocks, Lock

# Takes every free lock as 0.11 does, prints their numbers, and keeps them until its input ends.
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
