"""Counts the requests that the proxy refuses because their keys are in several slots.

Some applications swallow the error and lose their work, so the router tells the operator.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from client.inspection.crossslot import LOSES_WORK, SPLIT_REMEDY
from node.engine.reports.kept import keep_until_changed
from node.engine.requests.reply import CommandError
from router.hints import Hints

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout


class CrossSlot(CommandError):
    """The proxy adds the remedy to Redis's text, because that depends on the client's database.

    Args:
        may_split: it is a transaction that `router-split-batches` would let through.
    """

    def __init__(self, *, may_split: bool = False) -> None:
        super().__init__(b"CROSSSLOT Keys in request don't hash to the same slot")
        self.may_split = may_split


class _Case(NamedTuple):
    time_s: int
    command: str
    remedy: str
    may_split: bool

    @property
    def remedies(self) -> str:
        return f"{self.remedy}. {SPLIT_REMEDY}" if self.may_split else self.remedy


class CrossSlotErrors:
    """The count since the router started, and the last case in each database."""

    def __init__(self) -> None:
        self._count = 0
        self._last: dict[int, _Case] = {}  # the newest is last
        self._hints = Hints()

    def record(
        self, command: str, client: str, database: int, layout: DatabaseLayout, *, may_split: bool = False
    ) -> str:
        """Returns the remedy.

        Args:
            client: its address.
            may_split: `router-split-batches` is off, and might have let the request run.
        """
        case = _Case(int(time.time()), command, layout.crossslot_remedy(database), may_split)
        self._count += 1
        self._last.pop(database, None)
        self._last[database] = case

        text = f"{command.upper()} of {client} got CROSSSLOT. {LOSES_WORK}: {case.remedies}"
        self._hints.give(database, text, case.time_s)
        return case.remedies

    def info_fields(self, layout: DatabaseLayout, *, splits: bool = False) -> Iterator[tuple[str, object]]:
        """The count, and the last case without an applied remedy. `splits`: `router-split-batches` is on."""
        keep_until_changed(self, self._last)
        yield "grapevine_crossslot_errors", self._count
        for database, case in reversed(self._last.items()):
            if case.remedy == layout.crossslot_remedy(database) and not (case.may_split and splits):
                yield "grapevine_crossslot_last_time", case.time_s
                yield "grapevine_crossslot_last_command", case.command
                yield "grapevine_crossslot_remedy", case.remedies
                return
