"""Starts and stops the Grapevine processes of tests, chaos runs and benchmarks, and their peers.

ServerProcess     a server with a log
AttachedProcess   a process whose output the caller reads or shares
ForkedServer      under trio: a server that must return quickly after a kill
grapevine         a command that must succeed
run_command       under trio: a command that may fail or be interrupted
launched          a local cluster
"""

import math
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, AnyStr, Final, Self

import trio

from client.ports import LOCAL_HOST
from deploy.local.fork_server import Forked, ForkServer
from deploy.local.record import ClusterRecord, existing_record
from deploy.local.spawn import describe_exit, grapevine_argv, last_line

READY_S: Final = 60.0  # for a busy machine; a quick one needs a tenth of a second
STOP_S: Final = 30.0
SIGNAL_S: Final = 5.0  # under trio, between the signals that end a process
COMMAND_S: Final = 120.0
POLL_INTERVAL_S: Final = 0.02
LOG_CHARACTERS_SHOWN: Final = 8_000
PING: Final = b"*1\r\n$4\r\nPING\r\n"


class ServerFailed(Exception):
    """A server did not start or stop. The text ends with its own last words."""


class _Process(subprocess.Popen[AnyStr]):
    def stop(self, within_s: float = STOP_S) -> bool:
        """Ends it by SIGTERM, even if it is frozen. Returns False if it had to be killed."""
        self.send_signal(signal.SIGCONT)
        self.terminate()
        try:
            self.wait(within_s)
        except subprocess.TimeoutExpired:
            self.kill_and_wait()
            return False
        return True

    def kill_and_wait(self) -> None:
        """Ends it as a crash would. Its ports are free on return."""
        self.kill()
        self.wait()


class ServerProcess(_Process[bytes]):
    """A server, ours or another, that appends its output to a log. A `with` block stops it at its end."""

    def __init__(self, name: str, argv: Sequence[str], log: Path, **options: Any) -> None:
        """Starts it, and waits for nothing. `name` is for errors, and `options` are those of Popen."""
        self.name = name
        self.log = log
        with log.open("ab") as output:
            super().__init__(list(argv), stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)

    def wait_ready(self, is_ready: Callable[[], object], within_s: float = READY_S) -> None:
        """Asks `is_ready` until it holds. Whatever ends the wait before that, the process is killed.

        Raises:
            ServerFailed: it has ended, or is not ready in time.
        """
        deadline_s = time.monotonic() + within_s
        try:
            while not is_ready():
                self.check_running()
                if time.monotonic() > deadline_s:
                    raise self._failure(f"does not answer for {within_s:.0f} s")
                time.sleep(POLL_INTERVAL_S)
        except BaseException:
            self.kill_and_wait()
            raise

    def check_running(self) -> None:
        """Raises ServerFailed if it has ended."""
        if self.poll() is not None:
            raise self._failure(describe_exit(self.returncode))

    def __exit__(self, *_: object) -> None:
        if not self.stop():
            raise self._failure(f"does not stop for {STOP_S:.0f} s")

    def _failure(self, what: str) -> ServerFailed:
        error = ServerFailed(f"{self.name} {what}: {last_line(self.log)}")
        error.add_note(self.log.read_text(errors="replace")[-LOG_CHARACTERS_SHOWN:])  # for a traceback
        return error


class AttachedProcess(_Process[str]):
    """A process without a log. A `with` block awaits its end, or stops it if the block has failed."""

    def __init__(self, argv: Sequence[str], **options: Any) -> None:
        """Starts it. `options` are those of Popen; by default it has no input, and pipes carry text."""
        super().__init__(list(argv), **{"stdin": subprocess.DEVNULL, "text": True, **options})

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        try:
            if failure is None:
                self.wait(COMMAND_S)
        finally:
            self.stop()
            super().__exit__(None, None, None)


class ForkedServer:
    """`grapevine WORDS` as a child of the launcher's fork server, which has imported the code already."""

    def __init__(self, process: Forked, log: Path) -> None:
        self._process = process
        self._log = log

    @classmethod
    async def start(cls, fork_server: ForkServer, words: Sequence[str], log: Path) -> Self:
        """Cannot be cancelled, so that the caller knows every process that it has to stop."""
        with trio.CancelScope(shield=True):
            process = await fork_server.start(words, log)
        return cls(process, log)

    def check_running(self) -> None:
        """Raises ServerFailed if it has ended."""
        if (status := self._process.returncode) is not None:
            raise ServerFailed(f"Grapevine {describe_exit(status)}: {last_line(self._log)}")

    async def wait(self) -> None:
        """Returns when it has ended."""
        await self._process.wait()

    async def stop(self) -> None:
        """Ends it, by force if need be. Cannot be cancelled."""
        await _end(self._process)


async def _end(process: Forked | trio.Process) -> None:
    """A launcher kills its processes on the second SIGINT."""
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGINT, signal.SIGKILL):
        process.send_signal(number)
        with trio.CancelScope(deadline=trio.current_time() + SIGNAL_S, shield=True):
            await process.wait()


def answers(port: int, request: bytes = PING, welcome: bytes = b"+") -> bool:
    """Whether the server at this local port answers `request` with a line that begins with `welcome`."""
    try:
        with socket.create_connection((LOCAL_HOST, port), STOP_S) as link, link.makefile("rb") as replies:
            link.sendall(request)
            return replies.readline().startswith(welcome)
    except OSError:
        return False


def grapevine(words: Sequence[str], program: str | None = None, *, within_s: float = COMMAND_S) -> None:
    """Runs our command, or the `program` of another installation.

    Raises:
        ServerFailed: it fails, or does not end in time.
    """
    argv = [program, *words] if program else grapevine_argv(words)
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=within_s, check=False
        )
    except subprocess.TimeoutExpired:
        raise ServerFailed(f"grapevine {words[0]} took more than {within_s:g} s") from None
    if done.returncode:
        raise ServerFailed(f"grapevine {words[0]}: {(done.stderr or done.stdout).strip()}")


async def run_command(
    argv: Sequence[str],
    *,
    within_s: float,
    interrupt_s: float | None = None,
    env: Mapping[str, str] | None = None,
) -> tuple[int | None, str]:
    """Returns a command's exit status, or None if it is not done in time, and both its outputs as one.

    It gets Ctrl-C after `interrupt_s`. A timeout or a cancellation ends it.
    """
    with TemporaryFile("w+", errors="replace") as output:  # a detached launcher would keep a pipe open
        process = await trio.lowlevel.open_process(
            argv, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=env
        )
        try:
            with trio.move_on_after(within_s):
                with trio.move_on_after(math.inf if interrupt_s is None else interrupt_s):
                    await process.wait()
                process.send_signal(signal.SIGINT)
                await process.wait()
            status = process.returncode
        finally:
            await _end(process)

        output.seek(0)
        return status, output.read()


@contextmanager
def launched(
    directory: Path,
    options: Sequence[str],
    run: Callable[[Sequence[str]], object] = grapevine,
    *,
    force: bool = False,
) -> Iterator[ClusterRecord]:
    """A cluster of `grapevine up OPTIONS` while the block runs. Yields its cluster.json.

    Args:
        run: runs a command as `grapevine` does, for example with another installation.
        force: stop it even if it cannot save its data.
    Raises:
        ServerFailed: it does not start, or does not stop after a block that has succeeded.
    """
    down = ["down", "--dir", str(directory), *(["--force"] if force else [])]
    try:
        run(["up", "--detach", "--dir", str(directory), *options])
        yield existing_record(directory)
    except BaseException as error:
        try:
            run(down)
        except ServerFailed as later:  # the first error says more
            error.add_note(str(later))
        raise
    run(down)
