"""Repeats the router's hints about clients that lose work on the launcher's screen.

They come from its log. Polling the router would need a login, and would show in its clients' figures.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio

from client.inspection.crossslot import HINT_MARK
from deploy.local.logs import LogTail

if TYPE_CHECKING:
    from deploy.local.report import Reporter

LOOK_S: Final = 1
_HINT: Final = re.compile(rf'{HINT_MARK}([^"\n]+)')  # in a structured log, a quote ends the message


async def repeat_hints(log: Path, reporter: Reporter) -> None:
    """Runs until it is cancelled."""
    tail = LogTail(log)
    while True:
        await trio.sleep(LOOK_S)
        for text in _HINT.findall(tail.read()):
            reporter.note(f"warning: {text}")
