"""The child that converts: its results, its failures, and its end."""

import errno
import os
import signal
import socket
import subprocess
import sys
import threading

import pytest
import trio

from client.errors import Failed, NotYet
from router.dump.child import NICENESS, run_in_child


@pytest.mark.parametrize("is_urgent", [False, True])
async def test_it_has_a_lower_priority_unless_it_is_urgent(is_urgent):
    async def work():
        return str(os.nice(0))

    expected = min(19, os.nice(0) + NICENESS * (not is_urgent))
    assert await run_in_child(work, [], is_urgent=is_urgent) == str(expected)


@pytest.mark.parametrize("error", [Failed("no"), NotYet("later"), OSError(errno.ENOSPC, "full")])
async def test_a_failure_keeps_its_type_and_text(error):
    async def work():
        raise error

    with pytest.raises(type(error)) as raised:
        await run_in_child(work, [], failures=[NotYet])
    assert (raised.type, raised.value.args) == (type(error), error.args)


@pytest.mark.parametrize(
    ("end", "text"),
    [(lambda: os.kill(os.getpid(), signal.SIGKILL), "ended early"), (lambda: 1 / 0, "ZeroDivision")],
)
async def test_a_kill_or_a_bug_is_a_failure(end, text):
    async def work():
        end()

    with pytest.raises(Failed, match=text):
        await run_in_child(work, [])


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
