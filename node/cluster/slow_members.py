"""Finds the members of an in-sync set that hold heavy writers back, although the quorum is met. No I/O.

With `quorum`, writers wait for their replies. A slow member therefore never misses its timeout: it sets the
pace of the shard. It trails the replicas that the quorum needs, by many bytes and most of the time.

Under heavy writes a far member looks the same. Only leaving the set tells them apart: a slow one falls
behind, and a far one returns at once. That one is then left alone for TRUST_MS.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

PERIOD_MS: Final = 5_000  # one verdict covers this time
TRAIL_BYTES_MIN: Final = 16 << 10
TRAIL_SHARE_MIN: Final = 3 / 4  # of the period, so that a few stalls do not count
DELAY_MS_MIN: Final = 20  # what it adds to a write, on average; another zone adds far less
RETURN_MS: Final = 10_000
TRUST_MS: Final = 600_000


@dataclass(slots=True)
class _Period:
    began_ms: int
    began_offset: int
    noted_ms: int
    trailed_ms: int = 0
    trailed_byte_ms: int = 0

    def note(self, trail_bytes: int, now_ms: int) -> None:
        passed_ms = now_ms - self.noted_ms
        self.noted_ms = now_ms
        if trail_bytes >= TRAIL_BYTES_MIN:
            self.trailed_ms += passed_ms
            self.trailed_byte_ms += trail_bytes * passed_ms

    def was_slow(self, offset: int) -> bool:
        delay_ms = self.trailed_byte_ms / max(1, offset - self.began_offset)  # Little's law
        share = self.trailed_ms / (self.noted_ms - self.began_ms)
        return share >= TRAIL_SHARE_MIN and delay_ms >= DELAY_MS_MIN


class SlowMembers:
    """The verdicts of one primary.

    Attributes:
        found: the members that were slow in their last period.
    """

    def __init__(self) -> None:
        self.found: set[str] = set()
        self._periods: dict[str, _Period] = {}
        self._left_ms: dict[str, int] = {}  # when a member that was found slow left the set
        self._trusted_until_ms: dict[str, int] = {}  # for those that returned at once

    def note(self, offsets: Mapping[str, int], replicas_needed: int, now_ms: int) -> None:
        """Takes the acknowledged offsets of the connected members. `replicas_needed` is at least 1."""
        for name in self._periods.keys() - offsets.keys():
            del self._periods[name]
            if name in self.found:
                self.found.remove(name)
                self._left_ms[name] = now_ms

        # The quorum is met at the offset of the slowest among the fastest `replicas_needed`.
        fastest = sorted(offsets.values())[-replicas_needed:]
        needed_offset = min(fastest, default=0)

        for name, offset in offsets.items():
            # A member that returns at once was far away, and not slow.
            if name in self._left_ms and now_ms - self._left_ms.pop(name) < RETURN_MS:
                self._trusted_until_ms[name] = now_ms + TRUST_MS

            period = self._periods.setdefault(name, _Period(now_ms, offset, now_ms))
            period.note(needed_offset - offset, now_ms)
            if now_ms - period.began_ms >= PERIOD_MS:
                self._periods[name] = _Period(now_ms, offset, now_ms)
                self.found.discard(name)
                if period.was_slow(offset) and now_ms >= self._trusted_until_ms.get(name, 0):
                    self.found.add(name)
