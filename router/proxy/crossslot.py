"""Counts the requests that the proxy refuses because their keys are in several slots.

Some applications swallow the error and lose their work, so the router tells the operator.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from typing import Final

from client.inspection.crossslot import LOSES_WORK

# The proxy adds the remedy, which depends on the client's database.
CROSSSLOT: Final = b"CROSSSLOT Keys in request don't hash to the same slot"
LOG_INTERVAL_S: Final = 3_600

log = logging.getLogger("grapevine.router")


class CrossSlotErrors:
    """The count since the router started, and the last case."""

    def __init__(self) -> None:
        self._count = 0
        self._last_command = self._remedy = ""
        self._last_s = self._logged_s = 0

    def record(self, command: str, client: str, remedy: str) -> None:
        """`client`: its address. `remedy`: what would help in its database."""
        self._count += 1
        self._remedy = remedy
        self._last_command, self._last_s = command, int(time.time())
        if abs(self._last_s - self._logged_s) >= LOG_INTERVAL_S:
            self._logged_s = self._last_s
            log.warning(
                "refused %s of %s: its keys are in several slots. %s: %s",
                command.upper(),
                client,
                LOSES_WORK,
                remedy,
            )

    def info_fields(self) -> Iterator[tuple[str, object]]:
        yield "grapevine_crossslot_errors", self._count
        if self._count:
            yield "grapevine_crossslot_last_time", self._last_s
            yield "grapevine_crossslot_last_command", self._last_command
            yield "grapevine_crossslot_remedy", self._remedy
