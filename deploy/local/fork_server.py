"""A preloaded process that forks nodes and routers, so that they start quickly and share memory.

    launcher ── {"words": ["node", ...], "log": path} ──> fork server ── fork ──> node
             <── {"pid": 7} ── {"ended": 7, "status": 0} ──

Threads do not survive a fork, so the launcher forks the server before it starts any, and the server has none.
Each child generates its own hash key, node id and random seed. The server exits with the launcher; its
children keep running. It ignores SIGTERM, because systemd signals all processes at once and the launcher
still needs the nodes' exit statuses.
"""

from __future__ import annotations

import contextlib
import gc
import json
import logging
import os
import selectors
import signal
import socket
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, Self

import trio

from deploy.local.adoption import Adopted
from deploy.local.processes import identify, send_signal
from node.lifecycle.system_calls import pidfd_open

MESSAGE_BYTES_MAX: Final = 128 << 10
LAUNCHERS: Final = (signal.SIGINT, signal.SIGTERM)  # these are for it and for the nodes


class Forked:
    """A process that the fork server started. Has the part of trio.Process that the launcher uses."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._key = identify(pid)  # None: it has ended already
        self.returncode: int | None = None
        self._ended = trio.Event()

    def ended(self, status: int | None) -> None:
        """`status`: None when nobody is left who could tell it."""
        self.returncode = status
        self._ended.set()

    async def watch(self) -> None:
        """Sees the end itself: the fork server has died."""
        if self._key is not None:
            await Adopted(self._key).wait()
        self.ended(None)

    def terminate(self) -> None:
        self._signal(signal.SIGTERM)

    def kill(self) -> None:
        self._signal(signal.SIGKILL)

    def _signal(self, number: signal.Signals) -> None:
        if self._key is not None:
            send_signal(self._key, number)

    async def wait(self) -> int | None:
        await self._ended.wait()
        return self.returncode


class ForkServerDied(OSError):
    """Nothing can be forked any more."""


class ForkServer:
    """The launcher's end. Make it with `fork`, before anything uses threads; `run` listens to it."""

    def __init__(self, end: socket.socket) -> None:
        self._end = end
        self._children: dict[int, Forked] = {}
        self._early: dict[int, int] = {}  # statuses of those that ended before we knew them
        self._asking = trio.Lock()
        self._answers, self._answered = trio.open_memory_channel[dict[str, Any]](1)

    @classmethod
    def fork(cls) -> Self:
        """Begins to load at once, beside the caller."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        sys.stdout.flush()
        sys.stderr.flush()
        if os.fork() == 0:
            ours.close()
            with contextlib.suppress(ConnectionError):  # the launcher was killed
                _serve(theirs)
            os._exit(0)
        theirs.close()
        return cls(ours)

    async def run(self) -> None:
        """Hears who has ended, until cancelled."""
        stream = trio.socket.from_stdlib_socket(self._end)
        self._end.setblocking(False)
        with contextlib.suppress(ConnectionResetError):  # it died with something unread
            while data := await stream.recv(MESSAGE_BYTES_MAX):
                message = json.loads(data)
                if "ended" not in message:
                    await self._answers.send(message)
                elif child := self._children.pop(message["ended"], None):
                    child.ended(message["status"])
                else:
                    self._early[message["ended"]] = message["status"]
        await self._answers.aclose()
        async with trio.open_nursery() as nursery:
            for child in self._children.values():
                nursery.start_soon(child.watch)

    async def start(self, words: Sequence[str], log: Path) -> Forked:
        """Forks `grapevine WORDS`, in a session of its own; what it says goes to the end of `log`.

        Raises:
            OSError: it could not be started.
        """
        async with self._asking:
            try:
                self._end.send(json.dumps({"words": list(words), "log": str(log)}).encode())
                answer = await self._answered.receive()
            except (trio.EndOfChannel, ConnectionError):
                raise ForkServerDied("the fork server has died") from None
        if "error" in answer:
            raise OSError(answer["error"], os.strerror(answer["error"]), str(log))
        child = Forked(answer["pid"])
        status = self._early.pop(child.pid, None)
        if status is None:
            self._children[child.pid] = child
        else:
            child.ended(status)
        return child


# --- the other process -------------------------------------------------------------------------------


def _serve(launcher: socket.socket) -> None:
    """Never returns."""
    os.setsid()  # Ctrl-C is the launcher's
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # Blocked and not ignored: one that comes to a new process at once reaches it when it can obey.
    signal.pthread_sigmask(signal.SIG_BLOCK, LAUNCHERS)
    import node.server  # noqa: F401, PLC0415
    import router.server  # noqa: F401, PLC0415

    gc.collect()
    gc.freeze()  # the collector would write to pages that all share
    children: dict[int, int] = {}  # pid by the descriptor that tells of its end
    with selectors.EpollSelector() as selector:
        selector.register(launcher, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                descriptor = key.fd
                if descriptor == launcher.fileno():
                    data = launcher.recv(MESSAGE_BYTES_MAX)
                    if not data:
                        os._exit(0)
                    pid = _fork(json.loads(data), launcher, [selector.fileno(), *children])
                    if pid:
                        ended = pidfd_open(pid)
                        children[ended] = pid
                        selector.register(ended, selectors.EVENT_READ)
                else:
                    selector.unregister(descriptor)
                    os.close(descriptor)
                    pid = children.pop(descriptor)
                    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
                    launcher.send(json.dumps({"ended": pid, "status": status}).encode())


def _fork(wanted: dict[str, Any], launcher: socket.socket, ours: Sequence[int]) -> int:
    """The new process's number, which the launcher is told too; 0: there is none. `ours`: descriptors that
    it does not get."""
    try:
        log = os.open(wanted["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        pid = os.fork()
    except OSError as error:
        launcher.send(json.dumps({"error": error.errno}).encode())
        return 0
    if pid == 0:
        launcher.close()
        for descriptor in ours:
            os.close(descriptor)
        _become(wanted["words"], log)
    os.close(log)
    launcher.send(json.dumps({"pid": pid}).encode())
    return pid


def _become(words: list[str], log: int) -> None:
    """A process of the cluster, as if it had been started by name. Never returns."""
    from deploy.cli import main  # noqa: PLC0415 (it is who leads here)

    status = 1
    try:
        os.setsid()
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, LAUNCHERS)
        for stream in (1, 2):
            os.dup2(log, stream)
        null = os.open(os.devnull, os.O_RDONLY)
        os.dup2(null, 0)
        sys.argv = ["grapevine", *words]
        status = main(words)
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else 1
    except BaseException:  # noqa: BLE001 (the interpreter would print it and end, too)
        sys.excepthook(*sys.exc_info())
    finally:
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)
