"""Reports a launcher's progress: on the screen, or through a pipe when it is detached.

    launcher in the foreground:   Launcher -> Screen
    detached:                     Launcher -> PipeReporter -> pipe -> relay() -> Screen   until it is ready
                                              PipeReporter -> DIR/launcher.log            notes and errors

Messages in the pipe are JSON objects, one per line: {"progress": text, "part": 0.5}, {"note": text},
{"ready": rows}, {"failed": text}.
"""

import contextlib
import json
import os
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import IO, Final, Protocol

from client.inspection.cluster_view import Row
from client.inspection.finding import Finding

UNSAID_BYTES_MAX: Final = 16_384
# Programs that run a command know these lines of its output by their beginnings.
TARGET_MARK: Final = "target: "
LEFT_OUT_MARK: Final = "left out "  # what a restore has not brought back


class Reporter(Protocol):
    """Receives a launcher's messages."""

    def progress(self, text: str, part: float | None = None) -> None:
        """Shows the current activity, replacing the previous one. `part`: the fraction done, 0 to 1."""

    def note(self, text: str) -> None:
        """Shows a message that stays on the screen."""

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        """The cluster is ready. `hints`: example client commands. `plain`: omit shards and slots."""

    def failed(self, text: str) -> None:
        """The cluster could not be started."""


class InteractiveReporter(Reporter, Protocol):
    """A reporter that can also show a plan and ask the operator whether to go on."""

    def rows(self, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Shows a table of texts."""

    def warn(self, text: str) -> None:
        """Shows a warning, apart from the other messages."""

    def goes_on(self, *, destroys: bool = False) -> bool:
        """After a warning: whether the operator wants to go on. It may block."""

    def accepts(self, findings: Sequence[Finding]) -> bool:
        """Warns of the findings, and calls `goes_on` if there are any."""

    def begin_changes(self) -> None:
        """From now on, an operation that refuses speaks only for itself."""

    def quiet(self) -> None:
        """Ends the progress line."""


class PipeReporter:
    """Sends messages to the process that waits for the launcher, and logs those worth keeping."""

    def __init__(self, descriptor: int) -> None:
        self._pipe: IO[str] | None = os.fdopen(descriptor, "w")  # None once nobody waits for messages
        self._unsaid = b""  # the lines that the log could not take yet

    def _send(self, message: dict[str, object]) -> None:
        if self._pipe is None:
            return
        try:
            print(json.dumps(message), file=self._pipe, flush=True)
        except BrokenPipeError:  # the waiting process has exited; the cluster keeps running
            self._pipe = None

    def progress(self, text: str, part: float | None = None) -> None:
        self._send({"progress": text, "part": part})

    def note(self, text: str) -> None:
        self._log(text)
        self._send({"note": text})

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        self._log("the cluster is ready")
        self._send({"ready": [asdict(row) for row in rows], "hints": list(hints), "plain": plain})
        if self._pipe is not None:
            self._pipe.close()
            self._pipe = None

    def failed(self, text: str) -> None:
        self._log(text)
        self._send({"failed": text})

    def _log(self, text: str) -> None:
        """Writes to standard output. While the disk is full, lines wait in a buffer."""
        line = f"{time.strftime('%Y-%m-%d %H:%M:%S')} {text}\n".encode()
        if len(self._unsaid) + len(line) <= UNSAID_BYTES_MAX:
            self._unsaid += line
        with contextlib.suppress(OSError):  # the next line retries the buffer
            while self._unsaid:
                self._unsaid = self._unsaid[os.write(sys.stdout.fileno(), self._unsaid) :]


def relay(descriptor: int, reporter: Reporter, log: Path) -> bool:
    """Passes the pipe's messages to `reporter`, until the start has ended. Returns whether it has worked."""
    with os.fdopen(descriptor) as pipe:
        for line in pipe:
            message = json.loads(line)
            if "progress" in message:
                reporter.progress(message["progress"], message["part"])
            elif "note" in message:
                reporter.note(message["note"])
            elif "failed" in message:
                reporter.failed(message["failed"])
                return False
            elif "ready" in message:
                reporter.ready(
                    [Row(**row) for row in message["ready"]], message["hints"], plain=message["plain"]
                )
                return True

    reporter.failed(f"the launcher exited without a message: see {log}")
    return False
