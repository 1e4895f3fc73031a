"""A preloaded process that forks nodes and routers, so that they start quickly and share memory.

    launcher ── {"words": ["node", ...], "log": path} ──> fork server ── fork ──> node
             <── {"pid": 7} ── {"ended": 7, "status": 0} ──

The launcher loads the program first, so that it shares those pages too. Threads do not survive a fork, so it
forks the server before it starts any, and the server has none.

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
from importlib import import_module
from pathlib import Path
from typing import Any, Final, Self

import trio

from deploy.local.adoption import Adopted
from deploy.local.heap_gaps import fill_gaps
from deploy.local.loaded_files import LoadedFiles
from deploy.local.spawn import grapevine_argv
from deploy.processes import ProcessKey, identify, show_own_arguments
from gossip.sealing import load_cipher
from node.engine.data.accounts import trim_malloc
from node.lifecycle.preload import AT_START_OR_NEVER, preload

MESSAGE_BYTES_MAX: Final = 128 << 10
LAUNCHERS: Final = (signal.SIGINT, signal.SIGTERM)  # meant for the launcher and the nodes, not this server
PROGRAM: Final = ("deploy.cli", "node.server", "router.server")
ON_DEMAND: Final = ("console.pages", *AT_START_OR_NEVER)


class Forked(Adopted):
    """A process that the fork server started, and whose exit status it reports."""

    def __init__(self, pid: int) -> None:
        super().__init__(identify(pid) or ProcessKey(pid, -1, ""))  # if it has ended, no process matches
        self._ended = trio.Event()

    def ended(self, status: int | None) -> None:
        """Records the exit. `status` is None if the fork server died and could not report it."""
        self.returncode = status
        self._ended.set()

    async def watch(self) -> None:
        """Waits for the exit directly, after the fork server has died."""
        self.ended(await super().wait())

    async def wait(self) -> int | None:
        await self._ended.wait()
        return self.returncode


class ForkServerDied(OSError):
    """The fork server has died, so no more processes can be forked."""


class ForkServer:
    """The launcher's handle on the fork server. Call `fork` before any thread starts, then run `run`."""

    def __init__(self, end: socket.socket, files: LoadedFiles | None) -> None:
        self._end = end  # the launcher's end of the socket pair
        self._files = files  # the code that the server has loaded; None: it is never outdated
        self._children: dict[int, Forked] = {}  # the running ones, by pid
        self._early: dict[int, int] = {}  # exit statuses that arrived before `start` had returned
        self._asking = trio.Lock()  # one request at a time, because answers do not name theirs
        self._answers, self._answered = trio.open_memory_channel[dict[str, Any]](1)

    @classmethod
    def fork(cls, private_fds: Sequence[int] = (), *, outlives_upgrade: bool = True) -> Self:
        """Loads the program, and forks the server.

        Args:
            private_fds: descriptors that must close when the caller dies, so no child may inherit them.
            outlives_upgrade: it is never outdated, so it also loads what a process imports only on demand.
        """
        for module in (*PROGRAM, *(ON_DEMAND if outlives_upgrade else ())):
            import_module(module)
        load_cipher()
        kept = preload()
        files = None if outlives_upgrade else LoadedFiles(each.path for each in kept.values())
        fill_gaps()
        trim_malloc()  # the server would keep the pages that the imports have freed
        gc.freeze()  # otherwise the collector would write to shared pages

        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        sys.stdout.flush()
        sys.stderr.flush()
        if os.fork() == 0:
            ours.close()
            for descriptor in {*private_fds, *_inherited_fds()}:
                os.close(descriptor)
            with contextlib.suppress(ConnectionError):  # the launcher was killed
                _serve(theirs)
            os._exit(0)
        theirs.close()
        return cls(ours, files)

    def is_outdated(self) -> bool:
        """Whether a new process would run other code than a fork."""
        return self._files is not None and self._files.have_changed()

    async def run(self) -> None:
        """Receives the server's replies and exit reports, until cancelled."""
        stream = trio.socket.from_stdlib_socket(self._end)
        self._end.setblocking(False)
        with contextlib.suppress(ConnectionResetError):  # the server died with unread requests
            while data := await stream.recv(MESSAGE_BYTES_MAX):
                message = json.loads(data)
                if "ended" not in message:
                    await self._answers.send(message)
                elif child := self._children.pop(message["ended"], None):
                    child.ended(message["status"])
                else:
                    self._early[message["ended"]] = message["status"]

        # The server has died, and reports no more exits.
        await self._answers.aclose()
        async with trio.open_nursery() as nursery:
            for child in self._children.values():
                nursery.start_soon(child.watch)

    async def start(self, words: Sequence[str], log: Path) -> Forked:
        """Forks `grapevine WORDS` in its own session. Its output is appended to `log`.

        Raises:
            OSError: it could not be started.
        """
        async with self._asking:
            try:
                self._end.send(json.dumps({"words": list(words), "log": str(log)}).encode())
                answer = await self._answered.receive()
            except trio.EndOfChannel, ConnectionError:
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


# --- inside the fork server --------------------------------------------------------------------------


def _inherited_fds() -> list[int]:
    """What the launcher's parent has left open, such as the lock of `flock`. Ours are not inheritable."""
    found = []
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with contextlib.suppress(OSError):  # that of the listing itself
            if descriptor > 2 and os.get_inheritable(descriptor):
                found.append(descriptor)
    return found


def _serve(launcher: socket.socket) -> None:
    """The fork server's main loop. It never returns."""
    os.setsid()  # Ctrl-C must reach only the launcher
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # Block rather than ignore them: a signal to a new child then stays pending until it can be handled.
    signal.pthread_sigmask(signal.SIG_BLOCK, LAUNCHERS)
    with contextlib.suppress(OSError):  # `pgrep -f "grapevine up"` should find only the launcher
        show_own_arguments(["grapevine fork server"])
    with contextlib.suppress(OSError):  # and so should `killall grapevine`. The children inherit this name
        Path("/proc/self/comm").write_bytes(os.fsencode(Path(sys.executable).name))

    # Python writes a byte to this pipe for each signal that has a handler.
    exits, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGCHLD])

    with selectors.PollSelector() as selector:
        selector.register(launcher, selectors.EVENT_READ)
        selector.register(exits, selectors.EVENT_READ)
        while True:
            for key, _ in selector.select():
                if key.fd == exits:
                    os.read(exits, MESSAGE_BYTES_MAX)
                    _report_exits(launcher)
                elif data := launcher.recv(MESSAGE_BYTES_MAX):
                    _fork(json.loads(data), launcher, [exits, wakeup])
                else:
                    os._exit(0)


def _report_exits(launcher: socket.socket) -> None:
    """One SIGCHLD can stand for several children."""
    with contextlib.suppress(ChildProcessError):  # none is left
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            launcher.send(json.dumps({"ended": pid, "status": os.waitstatus_to_exitcode(status)}).encode())


def _fork(wanted: dict[str, Any], launcher: socket.socket, ours: Sequence[int]) -> None:
    """Forks a child, and sends its pid or the error to the launcher.

    `ours`: the descriptors that the child must close.
    """
    try:
        log = os.open(wanted["log"], os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC, 0o644)
        pid = os.fork()
    except OSError as error:
        launcher.send(json.dumps({"error": error.errno}).encode())
        return

    if pid == 0:
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        launcher.close()
        for descriptor in ours:
            os.close(descriptor)
        _become(wanted["words"], log)

    os.close(log)
    launcher.send(json.dumps({"pid": pid}).encode())


def _become(words: list[str], log: int) -> None:
    """Runs `grapevine WORDS` in the forked child. It never returns."""
    from deploy.cli import main  # noqa: PLC0415 (avoids an import cycle)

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
        with contextlib.suppress(OSError):  # ps then shows the launcher's command line
            show_own_arguments(grapevine_argv(words))
        status = main(words)
    except SystemExit as end:
        status = end.code if isinstance(end.code, int) else 1
    except BaseException:  # noqa: BLE001 (print it and exit, as the interpreter would)
        sys.excepthook(*sys.exc_info())
    finally:
        logging.shutdown()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)
