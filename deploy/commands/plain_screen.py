"""The output that needs no terminal. A launcher that writes to a log saves the megabytes of rich with it."""

import re
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, TextIO

from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.cluster_view import Row
from client.inspection.finding import Finding
from client.topology import BadView
from deploy.commands.common_options import DIRECTORY
from deploy.local.access.client_options import ClientOptions
from gossip.shape import ShapeError
from node.config.config import ConfigError

# Without a terminal, progress is printed at most this often. An unchanged line is repeated less often.
PLAIN_PROGRESS_S: Final = 1.0
PLAIN_REPEAT_S: Final = 15.0

FAILURES: Final = (Failed, NoAnswer, BadView, ConfigError, ShapeError, OSError)
"""The errors whose text is meant for the user."""


class PlainScreen:
    """Prints what `grapevine up` has to say, as plain lines. `Screen` adds all that a terminal can show."""

    def __init__(self) -> None:
        self.asks = False
        self.with_target: Callable[[str], str] = str  # completes the commands that a message suggests
        self.farewell = ""  # the line after the table of a cluster that has become ready
        self.directory = DIRECTORY  # that cluster's
        self._has_changed = False
        self._plain_at = -PLAIN_PROGRESS_S
        self._plain_text = ""

    def progress(self, text: str, part: float | None = None) -> None:
        text += "" if part is None else f" ({part:.0%})"
        now = time.monotonic()
        if now - self._plain_at >= (PLAIN_REPEAT_S if text == self._plain_text else PLAIN_PROGRESS_S):
            self._plain_at, self._plain_text = now, text
            self.note(text)

    def note(self, text: str) -> None:
        _say(self.with_target(text), sys.stdout)

    def ready(self, rows: Sequence[Row], hints: Sequence[str], *, plain: bool = False) -> None:
        self.quiet()
        self.table(rows, plain=plain)

        labels = {hint.split()[0] for hint in hints}
        for line in ClientOptions.of(self.directory).exports(self.directory):
            if line.split()[0] not in labels:  # the launcher knows better
                self.note(line)
        for line in hints:
            self.note(line)

        self.note(f"browser  grapevine console --dir {shlex.quote(str(self.directory))}")
        self.note(self.farewell)

    def failed(self, text: str) -> None:
        _say(f"grapevine: {self._failure(text)}", sys.stderr)

    def begin_changes(self) -> None:
        """For a command of several operations: from now on, one that refuses speaks only for itself."""
        self._has_changed = True

    def _failure(self, text: str) -> str:
        if self._has_changed:
            text = re.sub(r"([Nn]othing) (was changed)", r"\1 more \2", text)
        return self.with_target(text)

    def warn(self, text: str) -> None:
        """Prints a warning on standard error, so that it cannot get into a script's input."""
        _say(f"warning: {self.with_target(text)}", sys.stderr)

    def accepts(self, findings: Sequence[Finding]) -> bool:
        """Warns of what a change will do, and then calls `goes_on`."""
        for each in findings:
            self.warn(str(each))
        return not findings or self.goes_on(destroys=any(each.destroys for each in findings))

    def goes_on(self, *, destroys: bool = False) -> bool:
        """Asks a person, unless --yes has answered. A script goes on only if that destroys no data."""
        self.quiet()
        needs_answer = self.asks and (destroys or _is_at_terminal())
        return not needs_answer or self.confirm("go on")

    def confirm(self, verb: str) -> bool:
        """Asks whether to do something, such as `delete`. Reports a failure unless the user types yes."""
        if not _is_at_terminal():  # a script's input may never end
            self.failed(f"nothing was changed. To {verb}, add --yes")
            return False

        with suppress(EOFError):
            if input(f"{verb.capitalize()}? Type yes: ").strip().lower() == "yes":
                return True
        self.failed("nothing was changed")
        return False

    def quiet(self) -> None:
        """Ends the progress line, which only a terminal has."""

    def table(self, rows: Sequence[Row], *, plain: bool = False) -> None:
        """Prints the members. `plain`: cluster mode is disabled, so shards and slots are omitted."""
        headings, lines = member_cells(rows, plain=plain)
        if states := unusual_states(rows):
            headings.append("state")
            for row, cells in zip(rows, lines, strict=True):
                cells.append(states.get(row, "ok"))
        self.rows(headings, lines)

    def rows(self, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
        """Prints a table of texts."""
        widths = [max(map(len, column)) for column in zip(headings, *rows, strict=True)]
        texts = [
            " " + "  ".join(map(str.ljust, cells, widths, strict=False)).rstrip()
            for cells in (headings, *rows)
        ]
        self.note("\n".join(["", *texts, ""]))


def member_cells(rows: Sequence[Row], *, plain: bool) -> tuple[list[str], list[list[str]]]:
    """The headings and the lines of the members' table. The last column has the pid."""
    named = any(row.node != row.address for row in rows)  # on several machines, the address is the name
    # A pod's address says nothing about where it runs.
    places = ["pod", "machine", "zone"] if any(row.pod for row in rows) else []
    headings = ["node", "role", *([] if plain else ["shard", "slots"]), *["address"] * named, *places, "pid"]

    lines = []
    for row in rows:
        part = [] if plain else [str(row.shard or ""), row.slots]
        place = [row.pod, row.machine, row.zone] if places else []
        lines.append([row.node, row.role, *part, *[row.address] * named, *place, str(row.pid or "")])
    return headings, lines


def unusual_states(rows: Sequence[Row]) -> dict[Row, str]:
    """The states of the members that are not ok."""
    return {row: row.state.removeprefix(f"{row.address}: ") for row in rows if row.state != "ok"}


def _is_at_terminal() -> bool:
    return sys.stdin is not None and sys.stdin.isatty() and sys.stdout.isatty()


def _say(text: str, stream: TextIO) -> None:
    with suppress(OSError):  # the reader has gone, or the output's disk is full; the work continues
        print(text, file=stream, flush=True)
