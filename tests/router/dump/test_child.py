"""The child that converts: its results, its failures, and its end."""

import errno
import gc
import os
import resource
import signal
import socket
import subprocess
import sys
import threading
from contextlib import suppress

import pytest
import trio

from client.errors import Failed, NotYet
from node.memory.guests import is_guest
from router.dump.child import run_in_child


async def test_it_leaves_signals_to_its_parent_and_is_the_kernels_first_victim():
    async def work():
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            os.kill(os.getpid(), number)
        return f"{is_guest()} {standard_files()}"

    def standard_files():
        return [os.fstat(each).st_ino for each in range(3)]

    assert await run_in_child(work, []) == f"True {standard_files()}"


async def test_a_child_that_cannot_prepare_itself_says_why_and_ends(capfd, monkeypatch):
    monkeypatch.setattr("router.dump.child.become_guest", lambda: 1 / 0)
    with pytest.raises(Failed, match="ended early"):
        await run_in_child(trio.lowlevel.checkpoint, [])
    assert "ZeroDivisionError" in capfd.readouterr().err


async def test_a_special_failure_becomes_a_plain_one():
    async def work():
        raise NotYet("later")

    with pytest.raises(Failed, match=r"^later$") as raised:
        await run_in_child(work, [])
    assert raised.type is Failed


@pytest.mark.parametrize("error", [Failed("no"), OSError(errno.ENOSPC, "full")])
async def test_a_failure_keeps_its_type_and_text(error):
    async def work():
        raise error

    with pytest.raises(type(error)) as raised:
        await run_in_child(work, [])
    assert (raised.type, raised.value.args) == (type(error), error.args)


@pytest.mark.parametrize(
    ("end", "text"),
    [(lambda: os.kill(os.getpid(), signal.SIGKILL), "ended early"), (lambda: 1 / 0, "ZeroDivision")],
)
async def test_a_kill_or_a_bug_is_a_failure(capfd, end, text):
    async def work():
        end()

    with pytest.raises(Failed, match=text):
        await run_in_child(work, [])
    assert ("Traceback" in capfd.readouterr().err) == (text == "ZeroDivision")


@pytest.mark.parametrize(
    ("number", "cause"), [(signal.SIGSEGV, "Segmentation fault"), (signal.SIGABRT, "Aborted")]
)
async def test_a_crash_is_named_and_its_stack_is_logged(caplog, number, cause):
    async def crashing_work():
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        signal.raise_signal(number)

    with pytest.raises(Failed, match=f"has crashed: {cause}; please report"):
        await run_in_child(crashing_work, [])
    assert "in crashing_work" in caplog.text


async def test_it_holds_no_client_open_and_ends_when_it_is_cancelled():
    ours, theirs = trio.socket.socketpair()
    client, served = socket.socketpair()

    async def work():
        os.write(theirs.fileno(), b"%d" % os.getpid())
        threading.Event().wait()

    with ours, theirs, client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_in_child, work, [theirs.fileno()])
            pid = int(await ours.recv(20))
            os.kill(pid, signal.SIGSTOP)  # it cannot end by itself now
            served.close()
            assert client.recv(1, socket.MSG_DONTWAIT) == b""
            nursery.cancel_scope.cancel()

    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


def test_it_ends_with_a_killed_parent():
    program = """if True:
        import os, time, trio
        from router.dump.child import run_in_child
        async def work():
            os.kill(os.getppid(), 9)
            time.sleep(100)
        trio.run(run_in_child, work, [])
    """
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=60, check=False)
    assert done.returncode == -signal.SIGKILL  # the child held the output's pipe too


async def test_it_collects_no_garbage_of_its_parent_which_could_close_a_descriptor():
    inherited = [[]]

    async def work():
        return str(any(each is inherited for each in gc.get_objects()))

    assert await run_in_child(work, []) == "False"


async def test_it_starts_with_the_last_two_descriptors(monkeypatch):
    async def work():
        return "done"

    def fork_at_the_limit():
        if (pid := fork()) == 0:
            limit = 1 + max(map(int, os.listdir("/proc/self/fd")))
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
            with suppress(OSError):
                while True:
                    os.dup(0)
        return pid

    fork = os.fork
    monkeypatch.setattr(os, "fork", fork_at_the_limit)
    assert await run_in_child(work, []) == "done"
