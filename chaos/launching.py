"""Starts and stops the servers of tests, chaos runs and benchmarks: one process, or a local cluster."""

import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from client.ports import LOCAL_HOST
from deploy.local.record import ClusterRecord, existing_record
from deploy.local.spawn import describe_exit, grapevine_argv, last_line

READY_S: Final = 60.0  # for a busy machine; a quick one needs a tenth of a second
STOP_S: Final = 30.0
COMMAND_S: Final = 120.0
POLL_INTERVAL_S: Final = 0.02
LOG_CHARACTERS_SHOWN: Final = 8_000
PING: Final = b"*1\r\n$4\r\nPING\r\n"


class ServerFailed(Exception):
    """A server did not start or stop. The text ends with its own last words."""


class ServerProcess(subprocess.Popen[bytes]):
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
                if self.poll() is not None:
                    raise self._failure(describe_exit(self.returncode))
                if time.monotonic() > deadline_s:
                    raise self._failure(f"does not answer for {within_s:.0f} s")
                time.sleep(POLL_INTERVAL_S)
        except BaseException:
            self.kill_and_wait()
            raise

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

    def __exit__(self, *_: object) -> None:
        if not self.stop():
            raise self._failure(f"does not stop for {STOP_S:.0f} s")

    def _failure(self, what: str) -> ServerFailed:
        error = ServerFailed(f"{self.name} {what}: {last_line(self.log)}")
        error.add_note(self.log.read_text(errors="replace")[-LOG_CHARACTERS_SHOWN:])  # for a traceback
        return error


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
