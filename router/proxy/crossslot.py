"""Counts the requests that the proxy refuses because their keys are in several slots.

Some applications swallow the error and lose their work, so the router tells the operator.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from client.inspection.crossslot import LOSES_WORK
from router.hints import Hints

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout

# The proxy adds the remedy, which depends on the client's database.
CROSSSLOT: Final = b"CROSSSLOT Keys in request don't hash to the same slot"


class CrossSlotErrors:
    """The count since the router started, and the last case in each database."""

    def __init__(self) -> None:
        self._count = 0
        self._last: dict[int, tuple[int, str, str]] = {}  # the time, command and remedy; the newest is last
        self._hints = Hints()

    def record(self, command: str, client: str, database: int, layout: DatabaseLayout) -> None:
        """`client`: its address."""
        now_s = int(time.time())
        remedy = layout.crossslot_remedy(database)
        self._count += 1
        self._last.pop(database, None)
        self._last[database] = now_s, command, remedy
        text = f"{command.upper()} of {client} got CROSSSLOT. {LOSES_WORK}: {remedy}"
        self._hints.give(database, text, now_s)

    def info_fields(self, layout: DatabaseLayout) -> Iterator[tuple[str, object]]:
        """The count, and the last case whose remedy has not been applied."""
        yield "grapevine_crossslot_errors", self._count
        for database, (last_s, command, remedy) in reversed(self._last.items()):
            if remedy == layout.crossslot_remedy(database):
                yield "grapevine_crossslot_last_time", last_s
                yield "grapevine_crossslot_last_command", command
                yield "grapevine_crossslot_remedy", remedy
                return
