"""Runs a `grapevine` command, and causes one fault just before one of its steps.

A step is whatever changes something: a command to a node, an order to the launcher, a signal, or a file that
is put in place. The first question after such a change is a step too, so that a fault can meet the change
while it takes effect.
"""

from __future__ import annotations

import errno
import os
import resource
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from threading import Timer
from typing import Any, Final

from client.connection import Connection, ConnectionLost
from client.resp import ErrorReply, Reply
from deploy import cli, processes
from deploy.local import record
from node.lifecycle.launcher_link import LauncherLink
from node.snapshots.disk import FreshFile

FAULTS: Final = ("step-fails", "refusal", "tool-killed", "failover", "full-disk")
FULL_S: Final = 3.0
HIT: Final = "interrupted before: "
_CHANGES: Final = {b"BACKUP", b"SHUTDOWN", b"SAVE", b"BGREWRITEAOF"}
_CLUSTER_CHANGES: Final = {b"SHAPE", b"FORGET", b"REPLICATE", b"RESET", b"MIGRATESLOTS", b"APPLY"}
_MAIN: Final = (
    "import sys; sys.path.insert(0, sys.argv[1]); from chaos.lifecycle.interruption import main;"
    " sys.exit(main(sys.argv[2:]))"
)


def faults_of(operation: str) -> tuple[str, ...]:
    """The faults that an operation can meet. If the order of `down` fails, it sends a signal."""
    return FAULTS[2:] if operation == "down" else FAULTS


@dataclass(frozen=True, slots=True)
class Interruption:
    """One fault of FAULTS.

    Attributes:
        step: counts from 1. A command with fewer steps runs undisturbed.
        victim: the process that a failover kills, or whose disk fills for FULL_S.
    """

    fault: str
    step: int
    victim: int

    def program(self) -> list[str]:
        """The command line that stands for `grapevine`."""
        root = Path(__file__).resolve().parents[2]
        return [sys.executable, "-P", "-c", _MAIN, str(root), self.fault, str(self.step), str(self.victim)]


class _Steps:
    def __init__(self, interruption: Interruption) -> None:
        self._interruption = interruption
        self._count = 0
        self._has_changed = False

    def fails(self, name: str, *, changes: bool = True) -> bool:
        """Counts a step, and causes the fault if it is due. Returns whether the step itself must fail."""
        counts, self._has_changed = changes or self._has_changed, changes
        self._count += counts
        if not counts or self._count != self._interruption.step:
            return False
        os.write(1, f"{HIT}{name}\n".encode())
        fault, victim = self._interruption.fault, self._interruption.victim
        if fault in ("tool-killed", "failover"):
            with suppress(ProcessLookupError):  # the command has stopped that node
                os.kill(os.getpid() if fault == "tool-killed" else victim, signal.SIGKILL)
        elif fault == "full-disk":
            _limit_files(victim, 0)
            relief = Timer(FULL_S, _limit_files, (victim, resource.RLIM_INFINITY))
            relief.daemon = False  # made in one of trio's threads, it would end with the command
            relief.start()
        return fault in ("step-fails", "refusal")

    def watch(self, owner: object, name: str) -> None:
        """Makes each call of a function that writes a file, or sends an order or a signal, a step."""
        real: Callable[..., Any] = getattr(owner, name)

        def step(*arguments: Any, **options: Any) -> Any:
            if self.fails(name):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real(*arguments, **options)

        setattr(owner, name, step)

    def watch_effect(self, owner: object, name: str) -> None:
        """Makes only the first question after each call of a function a step."""
        real: Callable[..., Any] = getattr(owner, name)

        def change(*arguments: Any, **options: Any) -> Any:
            self._has_changed = True
            return real(*arguments, **options)

        setattr(owner, name, change)

    def watch_commands(self) -> None:
        real = Connection.pipeline

        async def step(connection: Connection, commands: Sequence[bytes], **options: Any) -> list[Reply]:
            words = commands[0].split(b"\r\n")[2:8:2] if commands else []
            changes = bool(words) and (words[0] in _CHANGES or not _CLUSTER_CHANGES.isdisjoint(words))
            if words[:1] != [b"AUTH"] and self.fails(b" ".join(words[:2]).decode(), changes=changes):
                if self._interruption.fault == "refusal":
                    return [ErrorReply("ERR refused for a test")] * len(commands)
                connection.abandon()
                raise ConnectionLost(f"{connection.address} closed the connection")
            return await real(connection, commands, **options)

        Connection.pipeline = step  # type: ignore[method-assign, assignment]


def _limit_files(pid: int, size_bytes: int) -> None:
    with suppress(ProcessLookupError):  # the command has stopped that node
        resource.prlimit(pid, resource.RLIMIT_FSIZE, (size_bytes, resource.RLIM_INFINITY))


def main(argv: Sequence[str]) -> int:
    """Takes the fault, the step, the victim and the command's words. Returns the command's exit status."""
    steps = _Steps(Interruption(argv[0], int(argv[1]), int(argv[2])))
    steps.watch_commands()
    steps.watch(record, "replace_file")
    steps.watch(FreshFile, "finish")
    steps.watch(LauncherLink, "ask")
    if argv[0] in ("step-fails", "refusal"):  # a signal to a process of our own cannot fail
        steps.watch_effect(processes, "_deliver")
    else:
        steps.watch(processes, "_deliver")
    return cli.main(argv[3:])
