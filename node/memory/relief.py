"""The ways to free memory that the checks and a running request have in common."""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, Final

from node.engine.data.accounts import trim_malloc
from node.engine.sockets.pump import boottime_ms
from node.snapshots.paced_snapshot import open_snapshots

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine
    from node.memory.budget import Usage

TRIM_SHARE: Final = 0.1  # malloc_trim visits every free block, so it may use only this share of the time
SLICE_ELEMENTS: Final = 500  # that are freed in one step
WARNING_EVERY_MS: Final = 10_000

log = logging.getLogger("grapevine.memory")


class Relief:
    """Those of one process. It also keeps their warnings from filling the log."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._next_trim_s = 0.0
        self._next_warning_ms: dict[str, int] = {}

    def abandon_snapshots(self, reason: str, usage: Usage) -> None:
        """Only the large ones, if there are any. Values that stay in the heap belong to all of them."""
        snapshots = open_snapshots(self._engine)
        large = [each for each in snapshots if each.waiting_bytes > usage.snapshots // 4]
        for snapshot in large or snapshots:
            self.warn("snapshots", f"{reason}: abandoning snapshots that hold {usage.snapshots} bytes")
            snapshot.abandon(f"{reason}, and too much was written during the snapshot")

    def trim_malloc(self, hurry: bool) -> bool:
        began_s = time.monotonic()
        if began_s < self._next_trim_s and not hurry:
            return False
        trim_malloc()
        self._next_trim_s = began_s + (time.monotonic() - began_s) / TRIM_SHARE
        return True

    def warn(self, topic: str, text: str) -> None:
        now_ms = boottime_ms()
        if now_ms >= self._next_warning_ms.get(topic, 0):
            self._next_warning_ms[topic] = now_ms + WARNING_EVERY_MS * (30 if topic == "data" else 1)
            log.warning("%s (MEMORY DOCTOR shows the accounts)", text)
