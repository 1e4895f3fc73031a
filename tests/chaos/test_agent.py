"""chaos/faults/agent.py: it signals only the process that holds the connection, and each freeze ends."""

import os
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.faults.agent import Socket, sockets_in
from chaos.faults.hand import PROGRAM
from chaos.launching import AttachedProcess
from chaos.places.place import python_words
from tests.support.waiting import wait_until

SERVER = """
import socket, sys
listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
connection = listener.accept()
print(flush=True)
sys.stdin.read()
"""
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}


@contextmanager
def serving(*before):
    """Yields a process, and the ends of a connection to it."""
    with AttachedProcess([*before, sys.executable, "-I", "-S", "-c", SERVER], **PIPES) as process:
        port = int(process.stdout.readline())
        with socket.create_connection(("127.0.0.1", port)) as connection:
            process.stdout.readline()
            yield process, [f"127.0.0.1:{port}", f"127.0.0.1:{connection.getsockname()[1]}"]
        process.kill()


def agent(pid, ends, *before):
    return AttachedProcess([*before, sys.executable, *python_words(PROGRAM, str(pid), *ends)], **PIPES)


def is_stopped(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


@pytest.mark.skipif(sys.byteorder != "little", reason="the table has the machine's byte order")
def test_the_table_of_sockets():
    mapped = "0000000000000000FFFF00000100007F"
    table = (
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n"
        "   0: 0100007F:1B58 00000000:0000 0A 00000000:00000000 00:00000000 00000000  1000        0 81923 1\n"
        f"  1: {mapped}:1B58 {'0' * 24}01000000:D431 01 00000000:00000000 00:00000000 00000000 0 0 81999 1\n"
    )
    assert sockets_in(table) == [
        Socket(("127.0.0.1", 7000), ("0.0.0.0", 0), "81923"),
        Socket(("127.0.0.1", 7000), ("::1", 54321), "81999"),
    ]


def test_it_kills_the_holder_of_the_connection_and_no_other():
    with serving() as (member, ends), serving() as (bystander, other_ends):
        for pid, claimed in ((bystander.pid, ends), (member.pid, [ends[0], other_ends[1]])):
            with agent(pid, claimed) as refusing:
                assert "another process" in refusing.communicate("kill\n")[1]
        assert (member.poll(), bystander.poll()) == (None, None)

        with agent(member.pid, ends) as killing:
            assert killing.communicate("kill\n")[0].split() == ["agent", "ready", "agent", "killed"]
        assert (member.wait(30), bystander.poll()) == (-signal.SIGKILL, None)


def test_a_process_that_has_ended_since_the_proof_gets_no_signal():
    with serving() as (member, ends), agent(member.pid, ends) as late:
        assert "agent ready\n" in late.stdout
        member.kill_and_wait()
        assert "has ended by itself" in late.communicate("kill\n")[1]


@pytest.mark.slow
@pytest.mark.parametrize("end", ["time", "input", "SIGTERM", "SIGKILL", "SIGSTOP"])
def test_a_freeze_ends_whatever_happens_to_the_agent(end):
    with serving() as (member, ends), agent(member.pid, ends) as freezing:
        print("freeze", 500 if end in ("time", "SIGSTOP") else 60_000, file=freezing.stdin, flush=True)
        os.waitpid(member.pid, os.WUNTRACED)
        if end == "input":
            freezing.stdin.close()
        elif end != "time":
            freezing.send_signal(signal.Signals[end])

        wait_until(lambda: not is_stopped(member.pid), "the end of the freeze", within_s=10)
        freezing.kill()


@pytest.mark.skipif(os.geteuid() != 0, reason="a namespace of processes needs root")
def test_process_1_of_a_container_is_refused():
    with serving("unshare", "--pid", "--fork", "--mount-proc", "--kill-child") as (outside, ends):
        first = Path(f"/proc/{outside.pid}/task/{outside.pid}/children").read_text().strip()
        with agent(1, ends, "nsenter", "--pid", "--mount", "--target", first) as refusing:
            assert "shareProcessNamespace" in refusing.communicate("kill\n")[1]
