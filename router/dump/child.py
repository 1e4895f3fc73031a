"""Runs work in a forked child, so that the clients of this process do not wait for it.

A thread would hold the interpreter's lock. A new interpreter would take 20 MB, and might find another version
of our code on the disk. A router holds no data, so its fork takes about a millisecond.
"""

from __future__ import annotations

import faulthandler
import gc
import json
import logging
import os
import signal
import socket
import threading
import traceback
import warnings
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Final, NoReturn

import trio

from client.errors import Failed
from node.memory.guests import become_guest

log = logging.getLogger("grapevine.router")

type Work = Callable[[], Awaitable[str]]

CRASH_PREFIX: Final = b"Fatal Python error: "  # as faulthandler begins


async def run_in_child(work: Work, descriptors: Collection[int]) -> str:
    """Returns what `work` returns. The child ends when this task is cancelled, or this process ends.

    Args:
        work: may block, and must not log or use threads. This process sees none of its changes in memory.
        descriptors: those that it uses. The child closes all others.
    Raises:
        Failed, OSError: `work` has raised it, or the child could not start or was killed.
    """
    ours, theirs = socket.socketpair()
    with ours:
        with theirs, warnings.catch_warnings():
            warnings.simplefilter("ignore", DeprecationWarning)  # it takes no lock of our other threads
            if (pid := os.fork()) == 0:
                ours.close()  # also makes sure that the child has a free descriptor
                _live(work, theirs, descriptors)
        report = await _await_report(pid, trio.SocketStream(trio.socket.from_stdlib_socket(ours)))

    line, line_end, stack = report.partition(b"\n")
    if line.startswith(CRASH_PREFIX):
        text = f"the process that converts the data has crashed: {line.removeprefix(CRASH_PREFIX).decode()}"
        log.error("%s\n%s", text, stack.decode(errors="replace").strip())
        raise Failed(f"{text}; please report this, with the stack in the router's log")

    match json.loads(line) if line_end else None:
        case ["done", str(result)]:
            return result
        case ["failed", message]:
            raise Failed(message)
        case ["oserror", number, message]:
            raise OSError(number, message)
    raise Failed("the process that converts the data has ended early, perhaps for lack of memory")


async def _await_report(pid: int, stream: trio.SocketStream) -> bytes:
    try:
        return b"".join([bytes(piece) async for piece in stream])
    except BaseException:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        raise
    finally:
        with trio.CancelScope(shield=True), suppress(ChildProcessError):  # as process 1, we reap any child
            await stream.aclose()
            await trio.to_thread.run_sync(os.waitpid, pid, 0)


# --- inside the child -------------------------------------------------------------------------------------


def _live(work: Work, parent: socket.socket, descriptors: Collection[int]) -> NoReturn:
    try:
        gc.freeze()  # the collector would copy the shared pages, and close descriptors that are reused
        signal.set_wakeup_fd(-1)
        _close_others({0, 1, 2, parent.fileno(), *descriptors})

        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # the parent decides
            signal.signal(number, signal.SIG_IGN)
        become_guest()

        # At a crash the parent gets the stack. The walk of the C stack could fault and hide the cause.
        faulthandler.enable(parent, all_threads=False, c_stack=False)

        # This thread is inside the parent's event loop, so it cannot run another.
        threading.Thread(target=_work, args=(work, parent)).start()
        parent.recv(1)  # returns when the parent has ended
    except Exception:  # noqa: BLE001 (the child must never return into the parent's code)
        os.write(2, traceback.format_exc().encode())
    finally:
        os._exit(1)


def _close_others(kept: set[int]) -> None:
    for descriptor in set(map(int, os.listdir("/proc/self/fd"))) - kept:
        with suppress(OSError):  # that of the listing itself
            os.close(descriptor)


def _work(work: Work, parent: socket.socket) -> NoReturn:
    try:
        parent.sendall(json.dumps(_outcome(work)).encode() + b"\n")
    finally:
        os._exit(0)


def _outcome(work: Work) -> list[object]:
    try:
        return ["done", trio.run(work)]
    except Failed as error:
        return ["failed", str(error)]
    except OSError as error:
        return ["oserror", error.errno, error.strerror]
    except Exception as error:  # noqa: BLE001 (a bug, which the parent reports)
        os.write(2, traceback.format_exc().encode())
        return ["failed", f"the process that converts the data has crashed: {error!r}"]
