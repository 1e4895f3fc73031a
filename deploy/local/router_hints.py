"""Repeats the router's hints about clients that lose work on the launcher's screen.

They come from its log. Polling the router would need a login, and would show in its clients' figures.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.crossslot import HINT_MARK

if TYPE_CHECKING:
    from deploy.local.report import Reporter

LOOK_S: Final = 1
READ_BYTES_MAX: Final = 1 << 20
_HINT: Final = re.compile(rf'{HINT_MARK}([^"\n]+)')  # in a structured log, a quote ends the message


class HintReader:
    """Finds the hints that are added to a log, which need not exist yet, and may be rotated."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self._offset = log.stat().st_size if log.exists() else 0

    def read(self) -> list[str]:
        """The hints since the last call."""
        try:
            with self._log.open("rb") as file:
                if file.seek(0, os.SEEK_END) < self._offset:
                    self._offset = 0
                file.seek(self._offset)
                added = file.read(READ_BYTES_MAX)
        except OSError:  # the launcher reports a lost directory, and `status` has the hints too
            return []
        self._offset += len(added)
        return _HINT.findall(added.decode(errors="replace"))


async def repeat_hints(log: Path, reporter: Reporter) -> None:
    """Runs until it is cancelled."""
    reader = HintReader(log)
    while True:
        await trio.sleep(LOOK_S)
        for text in reader.read():
            reporter.note(f"warning: {text}")
