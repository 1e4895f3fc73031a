"""The times of day by which the nodes may expire keys.

The machine's clock can step during a run, as it does when a virtual machine moves to another host. A node
then keeps its time for a while, or takes the new one (docs/operate/clocks.md). So each node's time lies
between the earliest and the latest setting that the clock has had. Without a step, those are the same.
"""

from __future__ import annotations

import time
from typing import Final


class Clock:
    """Notices each step that lasts from one reading to the next."""

    def __init__(self) -> None:
        self._lowest_ns = self._highest_ns = time.time_ns() - _steady_ns()

    def earliest_ms(self) -> int:
        """No node's Unix time is before this."""
        return self._read()[0] // 1_000_000

    def latest_ms(self) -> int:
        """No node's Unix time is after this."""
        return self._read()[1] // 1_000_000

    def latest_us(self) -> int:
        """For stream ids, which must grow."""
        return self._read()[1] // 1_000

    @property
    def steps_ms(self) -> int:
        """How far the earliest and the latest time are apart."""
        return (self._highest_ns - self._lowest_ns) // 1_000_000

    def _read(self) -> tuple[int, int]:
        wall_ns = time.time_ns()  # first, so that a stall between the two cannot look like a step forward
        steady_ns = _steady_ns()
        self._lowest_ns = min(self._lowest_ns, wall_ns - steady_ns)
        self._highest_ns = max(self._highest_ns, wall_ns - steady_ns)
        return steady_ns + self._lowest_ns, steady_ns + self._highest_ns


def _steady_ns() -> int:
    """Like the nodes' steady clock, it counts while the machine sleeps."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


CLOCK: Final = Clock()
