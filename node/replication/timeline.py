"""Remembers where a growing offset stood a moment ago, so that a lag can be judged by time. No I/O."""

from __future__ import annotations

from collections import deque
from typing import Final

STEP_MS: Final = 10  # the shortest time between two samples, which bounds their number


class Timeline:
    """Samples of one offset, which begins at `first`."""

    def __init__(self, first: int = 0) -> None:
        self._first = first
        self._samples: deque[tuple[int, int]] = deque()  # (time in ms, offset), oldest first

    def note(self, offset: int, now_ms: int, *, keep_ms: int) -> None:
        """Records the present offset. `keep_ms` is how far back `at` will be asked."""
        samples = self._samples
        if not samples or now_ms - samples[-1][0] >= STEP_MS:
            samples.append((now_ms, offset))
        while samples and samples[0][0] <= now_ms - keep_ms:
            _, self._first = samples.popleft()

    def at(self, time_ms: int) -> int:
        """The last offset that was recorded by this time."""
        earlier = (offset for noted_ms, offset in reversed(self._samples) if noted_ms <= time_ms)
        return next(earlier, self._first)
