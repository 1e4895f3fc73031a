"""Containers. A counted one is a cgroup's files in a mount namespace, with its processes' real memory.

Nothing is killed at its limit. `peak_bytes` shows whether the kernel would have.
"""

import os
import shutil
import subprocess
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from bench.harness.cgroups import memory_cgroup, own_cgroup
from deploy.local.spawn import grapevine_argv

ENTER = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /sys/fs/cgroup && exec "$@"']


def anonymous_bytes(pid):
    """With its part of the pages that forks share."""
    with suppress(OSError, ValueError):  # it has ended
        words = Path("/proc", pid, "smaps_rollup").read_text().split()
        return int(words[words.index("Pss_Anon:") + 1]) << 10
    return 0


class Container:
    def __init__(self, directory):
        self.peak_bytes = 0
        self._directory = directory
        self._older = set(os.listdir("/proc"))
        directory.mkdir()
        (directory / "memory").symlink_to(".")  # where version 1 is mounted

    def limit(self, limit_mb):
        self.peak_bytes = 0
        self._write("memory.max", str(limit_mb << 20))
        self.count()

    def grapevine(self, *words):
        command = [*ENTER, self._directory, *grapevine_argv(list(map(str, words)))]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)

    def count(self):
        pids = list(filter(self._holds, set(os.listdir("/proc")) - self._older))
        used_bytes = sum(map(anonymous_bytes, pids))
        self.peak_bytes = max(self.peak_bytes, used_bytes)
        self._write("cgroup.procs", "\n".join(pids))
        self._write("memory.stat", f"anon {used_bytes}\n")

    def _holds(self, pid):
        with suppress(OSError):  # it has ended
            return Path("/proc", pid, "root/sys/fs/cgroup").samefile(self._directory)
        return False

    def _write(self, name, text):
        new = self._directory / f"new-{threading.get_ident()}"
        new.write_text(text)
        new.rename(self._directory / name)


@contextmanager
def real_container(limit_mb):
    """The directory of a new cgroup below ours."""
    if own_cgroup() is None:
        pytest.skip("needs a memory cgroup that it may write to")
    with memory_cgroup(own_cgroup(), limit_mb << 20) as group:
        yield group


@contextmanager
def counted_container(directory):
    if (
        not shutil.which("unshare")
        or subprocess.run([*ENTER, directory.parent, "true"], check=False).returncode
    ):
        pytest.skip("needs a mount namespace")

    container = Container(directory)
    done = threading.Event()

    def keep_counting():
        while not done.wait(0.01):
            container.count()

    thread = threading.Thread(target=keep_counting)
    thread.start()
    try:
        yield container
    finally:
        done.set()
        thread.join()
