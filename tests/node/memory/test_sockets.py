"""The bound on the sockets of a container."""

import os
import socket
from contextlib import ExitStack

from node.memory.sockets import PROCESSES_MAX, count_sockets, processes_beside


def test_it_covers_the_open_sockets():
    with ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(socket.socket())
        assert count_sockets([str(os.getpid())]) >= 300


def test_an_older_kernel_gives_the_size_of_the_table_and_an_ended_process_has_none(tmp_path):
    (tmp_path / "7").mkdir()
    (tmp_path / "7/fd").touch()
    (tmp_path / "7/status").write_text("Name:\tpython\nFDSize:\t256\nGroups:\t0\n")
    assert count_sockets(["7", "8"], tmp_path) == 256


def test_the_processes_of_a_large_cgroup_are_not_visited(tmp_path):
    (tmp_path / "cgroup.procs").write_text("7\n8\n")
    assert processes_beside(tmp_path) == ["7", "8"]
    (tmp_path / "cgroup.procs").write_text("7\n" * (PROCESSES_MAX + 1))
    assert processes_beside(tmp_path) == ["self"]
