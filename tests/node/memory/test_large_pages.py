"""A node on a kernel with 16 KB pages, as some arm64 machines have. A preloaded library imitates it."""

import mmap
import os
import subprocess
import sys

import pytest
import redis

from chaos.launching import ServerProcess
from client.ports import free_ports
from tests.support.waiting import wait_until

# The kernel rejects an unaligned start and rounds a length up. Only one large mapping is imitated.
KERNEL = r"""
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>
#define PAGE 16384L
#define UP(n) (((n) + PAGE - 1) & -PAGE)
static long base, size, left;
int getpagesize(void) { return PAGE; }
int madvise(long at, long n, int advice) { return at % PAGE ? -1 : syscall(SYS_madvise, at, UP(n), advice); }
long mmap64(long at, long n, int access, int flags, int fd, long offset) {
    if (n < 17000000 || base) return syscall(SYS_mmap, at, n, access, flags, fd, offset);
    left = size = UP(n);
    return base = UP(syscall(SYS_mmap, at, size + PAGE, access, flags, fd, offset));
}
int munmap(long at, long n) {
    if (at < base || at >= base + size) return syscall(SYS_munmap, at, n);
    if (at % PAGE) return -1;
    left -= UP(n);
    if (at == base) size = 0, fprintf(stderr, "leaked %ld bytes\n", left);
    return syscall(SYS_munmap, at, UP(n));
}
"""

pytestmark = [pytest.mark.slow, pytest.mark.skipif(mmap.PAGESIZE != 4096, reason="pages are really larger")]


@pytest.fixture
def client(tmp_path):
    library, log, port = tmp_path / "kernel.so", tmp_path / "log", free_ports(1).start
    subprocess.run(
        ["cc", "-std=gnu23", "-shared", "-fPIC", "-xc", "-o", library, "-"], input=KERNEL.encode(), check=True
    )
    words = [sys.executable, "-m", "node", f"--port={port}", f"--dir={tmp_path}"]
    environment = {**os.environ, "LD_PRELOAD": str(library)}
    with ServerProcess("the node", words, log, env=environment) as process:
        process.wait_ready(lambda: "ready" in log.read_text())
        with redis.Redis("127.0.0.1", port, socket_timeout=30) as client:
            yield client
        process.kill()


@pytest.mark.extended
def test_growing_sets_keep_their_members(client):
    each = "local n = 0 for i = 1, 60000 do n = n + redis.call(ARGV[1], 's' .. i % 7, 'm' .. i) end return n"
    assert [client.eval(each, 0, command) for command in ("sadd", "sismember")] == [60_000] * 2


@pytest.mark.extended
def test_a_large_value_is_unmapped_completely(client, tmp_path):
    client.setrange("key", 17_000_000, "x")
    client.delete("key")
    wait_until(lambda: "leaked" in (tmp_path / "log").read_text())
    assert "leaked 0 bytes" in (tmp_path / "log").read_text()
