"""Warnings in a router's log about clients that lose work. The launcher repeats them on its screen."""

from __future__ import annotations

import logging
from collections.abc import Hashable
from typing import Final

from client.inspection.crossslot import HINT_MARK

REPEAT_S: Final = 3_600

log = logging.getLogger("grapevine.router")


class Hints:
    """Logs one line an hour for each of a bounded number of topics."""

    def __init__(self) -> None:
        self._given_s: dict[Hashable, float] = {}

    def give(self, topic: Hashable, text: str, now_s: float) -> None:
        """`text` has no double quote, which would end it in a structured log."""
        if topic not in self._given_s or abs(now_s - self._given_s[topic]) >= REPEAT_S:
            self._given_s[topic] = now_s
            log.warning("%s%s", HINT_MARK, text)
