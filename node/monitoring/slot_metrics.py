"""Metrics of slots: their size distribution, the largest and the busiest.

The slots are scanned in small batches, so that clients do not wait.
"""

from __future__ import annotations

from heapq import nlargest
from typing import TYPE_CHECKING, Final

from foundation.slots import SLOT_COUNT
from node.engine.requests.steps import Steps
from node.monitoring.prometheus_format import Exposition, Tally
from node.slot_databases import used_databases

if TYPE_CHECKING:
    from node.engine.requests.engine import Engine

TOGETHER: Final = 64  # slots per batch, which takes a fraction of a millisecond
NAMED: Final = 10  # how many of the largest and of the busiest slots are listed
KEY_BOUNDS: Final = tuple(4**power for power in range(12))  # 1 to 4 million keys
BYTE_BOUNDS: Final = tuple(1024 * 4**power for power in range(12))  # 1 KB to 4 GB


class SlotMetrics:
    """Counts the commands of each slot from now on."""

    def __init__(self, engine: Engine) -> None:
        self._keyspace = engine.keyspace
        self._calls = engine.count_slot_calls()
        self._before = [0] * SLOT_COUNT

    def add_to(self, out: Exposition, *, leads: bool) -> Steps[None]:
        """Adds the metrics of this node's slots.

        Args:
            leads: False for a replica, which reports only commands, so that sums count each key once.
        """
        keys, sizes = Tally(KEY_BOUNDS), Tally(BYTE_BOUNDS)
        heavy: list[tuple[int, int, int]] = []
        busy: list[tuple[int, int, int]] = []
        for first in range(0, SLOT_COUNT, TOGETHER):
            yield
            part = range(first, first + TOGETHER)
            busy = nlargest(NAMED, [*busy, *self._busy(part)])
            if leads and (used := used_databases(self._keyspace)):
                heavy = nlargest(NAMED, [*heavy, *self._filled(used, part, keys, sizes)])
        out.histogram("grapevine_slot_keys", keys, "Non-empty slots, by number of keys.")
        out.histogram("grapevine_slot_bytes", sizes, "Non-empty slots, by memory used.")
        for size, count, slot in heavy:
            text = "Memory used by the largest slots."
            out.add("grapevine_heavy_slot_bytes", size, text=text, slot=str(slot))
            out.add("grapevine_heavy_slot_keys", count, text="Keys in the largest slots.", slot=str(slot))
        for _, calls, slot in busy:
            text = "Commands for the slots that were busiest since the last scrape."
            out.add("grapevine_hot_slot_commands_total", calls, "counter", text, slot=str(slot))

    def _busy(self, part: range) -> list[tuple[int, int, int]]:
        """(commands since the last scrape, total commands, slot) for each slot with new commands."""
        found = []
        for slot, calls in zip(part, self._calls[part.start : part.stop].tolist(), strict=True):
            if calls != self._before[slot]:
                found.append((calls - self._before[slot], calls, slot))
                self._before[slot] = calls
        return found

    def _filled(self, used: list[int], part: range, keys: Tally, sizes: Tally) -> list[tuple[int, int, int]]:
        """(bytes, keys, slot) for each slot that has keys in the databases `used`."""
        found = []
        for slot in part:
            if count := sum(self._keyspace.slot_size(number, slot) for number in used):
                size = sum(self._keyspace.slot_bytes(number, slot) for number in used)
                keys.add(count)
                sizes.add(size)
                found.append((size, count, slot))
        return found
