"""Decides when writing clients wait, so that a replica or the target of a slot move catches up. No I/O.

A reader of our changes has a buffer with a limit. If clients write faster than it reads, the buffer
overflows, the reader starts again, and fails again. So from half of the limit on, each reader gets a plan: a
line that says how much its buffer may hold. Writers wait while a buffer is above its line.

    fill  1 |
            |            ..--''\\
        1/2 |      .--'''       \\
            |     /              \\
          0 +----'----------------'---- time
               free | snapshot | stream | free

During a snapshot nothing leaves the buffer, so the line rises: the room that is left is spread over the rest
of the snapshot. A part of that room is given out by time, because a replica that loads a file reports no
fraction. During the stream the line falls by half of what the reader takes. Writers then get the other half,
and the plan ends when the reader has caught up.

These rules protect the writers. A replica that they do not wait for is dropped at its limit.

- They wait only for as many replicas as the shard needs, and for those that are furthest ahead.
- They wait for replicas for a limited time, which is renewed after PATIENCE_PERIODS times as long.
- A reader that takes nothing for STALL_MS loses its plan.
- No hold is longer than WAIT_MS_MAX: the writers that are next then get one turn, whatever the lines say. A
  writer further back in the queue waits for several holds.

Rejected: a fixed level at which writers stop. They would stand still for the rest of the snapshot, and the
replica would then stay that far behind for as long as the load lasts.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

STALL_MS: Final = 900
WAIT_MS_MAX: Final = 500
PATIENCE_PERIODS: Final = 10
ACTIVE_MS: Final = 1_000  # waits that are closer together than this count as one period of throttling
HALF_TIME_MS: Final = 10_000  # half of the room that is given out by time is gone after this long

# Fractions of the buffer's limit.
START: Final = 1 / 2
TOP: Final = 15 / 16  # the rest is for the writes of the turn that crosses the line
SLACK: Final = 1 / 64  # a line starts this far above the buffer
MOVE_START: Final = 1 / 16  # the lowest start for a slot move, so that light writers never wait
CAUGHT_UP: Final = 1 / 1024
NEAR: Final = 1 / 32  # a buffer that holds this much, or has only this much room left, may soon stop writers

BY_TIME: Final = 1 / 3  # of the room during a snapshot
WRITERS_SHARE: Final = 1 / 2  # of the bytes that a reader takes from the stream


@dataclass(frozen=True, slots=True)
class Lag:
    """How far one reader is behind.

    Attributes:
        name: for INFO and the log.
        buffered_bytes: what waits for it.
        taken_bytes: a count that grows whenever it makes progress. In the stream, the bytes that it has read.
        copied: the fraction of its snapshot that was sent, 0 to 1; None once it reads the stream.
        must_finish: it cannot end until it has caught up, so a steady lag is not good enough (a slot move).
        is_member: it is a replica that belongs to our cluster. No other replica can stand in for it.
    """

    name: str
    buffered_bytes: int
    taken_bytes: int
    copied: float | None = None
    must_finish: bool = False
    is_member: bool = False


@dataclass(slots=True)
class _Reader:
    taken_bytes: int
    taken_ms: int
    planned: Lag | None = None  # its lag when its plan began
    planned_ms: int = 0

    def room_bytes(self, lag: Lag, limit_bytes: int, now_ms: int) -> float:
        """What writers may add before the next decision. Below 0 they must wait."""
        if lag.taken_bytes != self.taken_bytes:
            self.taken_bytes, self.taken_ms = lag.taken_bytes, now_ms
        free_bytes = START * limit_bytes - lag.buffered_bytes
        if now_ms - self.taken_ms >= STALL_MS:
            self.planned = None
            return max(free_bytes, SLACK * limit_bytes)
        finishing = lag.must_finish and lag.copied is None
        if self.planned is None and free_bytes > 0 and not finishing:
            return free_bytes
        if self.planned is None or (self.planned.copied is None) != (lag.copied is None):
            self.planned, self.planned_ms = lag, now_ms
        line_bytes = _line_bytes(self.planned, lag, limit_bytes, now_ms - self.planned_ms)
        near_bytes = CAUGHT_UP * limit_bytes
        if lag.copied is None and not finishing and lag.buffered_bytes <= near_bytes:
            self.planned = None
            return free_bytes
        return max(line_bytes, near_bytes) - lag.buffered_bytes


def _line_bytes(first: Lag, lag: Lag, limit_bytes: int, passed_ms: int) -> float:
    """What the buffer may hold, by the plan that began at `first`."""
    start_bytes = min(first.buffered_bytes + SLACK * limit_bytes, TOP * limit_bytes)
    if first.copied is None or lag.copied is None:
        start_bytes = max(start_bytes, MOVE_START * limit_bytes)
        return start_bytes - (1 - WRITERS_SHARE) * (lag.taken_bytes - first.taken_bytes)
    by_progress = (lag.copied - first.copied) / (1 - first.copied) if first.copied < 1 else 0.0
    by_time = passed_ms / (passed_ms + HALF_TIME_MS)
    return start_bytes + (TOP * limit_bytes - start_bytes) * ((1 - BY_TIME) * by_progress + BY_TIME * by_time)


def _needed(lags: Mapping[object, Lag], replicas_needed: int) -> list[object]:
    """The keys of all slot moves, and of the replicas that are closest to being good copies."""
    replicas = [key for key, lag in lags.items() if not lag.must_finish]
    replicas.sort(
        key=lambda key: (not lags[key].is_member, lags[key].copied is not None, lags[key].buffered_bytes)
    )
    return [key for key, lag in lags.items() if lag.must_finish] + replicas[:replicas_needed]


class WriteThrottle:
    """The decision for one primary.

    Attributes:
        holds: whether writers wait now. The caller then repeats `decide` every few ms.
        is_near: whether they wait, or may soon have to.
        check_offset: while they do not, call `decide` when the stream reaches this offset; 0: no need.
        is_spent: they have waited for replicas as long as they may in this period.
        activation_count: the periods of throttling so far.
        waited_ms: the total time for which writers were held.
    """

    def __init__(self) -> None:
        self.holds = self.is_near = self.is_spent = False
        self.check_offset = 0
        self.activation_count = 0
        self.waited_ms = 0
        self._readers: dict[object, _Reader] = {}
        self._slowest = ""
        self._began_ms = 0  # of the current wait
        self._held_ms: int | None = None  # when writers were last seen waiting
        self._released_offset = -1
        self._holds_for_replica = False
        self._spent_ms = 0  # the time that writers have waited for replicas in this period
        self._period_began_ms = 0

    def waits_for(self, now_ms: int) -> str:
        """The name of the reader that writers have waited for within the last second; '' if there is none."""
        return self._slowest if self._held_ms is not None and now_ms - self._held_ms < ACTIVE_MS else ""

    def decide(
        self,
        lags: Mapping[object, Lag],
        *,
        limit_bytes: int,
        offset: int,
        now_ms: int,
        replicas_needed: int = 1,
        patience_ms: int = 60_000,
    ) -> None:
        """Updates `holds`, `is_near` and `check_offset`.

        Args:
            lags: all readers, each under a key that stays the same while it is attached.
            limit_bytes: the limit of each reader's buffer.
            offset: the end of our stream.
            replicas_needed: how many replicas must keep up; at least 1.
            patience_ms: the longest total wait for replicas in one period.
        """
        self._readers = {
            key: self._readers.get(key) or _Reader(lag.taken_bytes, now_ms) for key, lag in lags.items()
        }
        self._count_wait(now_ms, patience_ms)
        rooms = {key: self._readers[key].room_bytes(lag, limit_bytes, now_ms) for key, lag in lags.items()}
        needed = _needed(lags, 0 if self.is_spent else replicas_needed)
        slowest = min(needed, key=rooms.__getitem__, default=None)
        room_bytes = rooms[slowest] if needed else limit_bytes
        if self.holds:
            if room_bytes >= 0 or now_ms - self._began_ms >= WAIT_MS_MAX:
                self.holds, self._released_offset = False, offset
        elif room_bytes < 0 and offset != self._released_offset:  # released writers must get their turn
            self.activation_count += not self.waits_for(now_ms)
            self.holds, self._slowest = True, lags[slowest].name
            self._holds_for_replica = not lags[slowest].must_finish
            self._began_ms = self._held_ms = now_ms
        step_bytes = NEAR * limit_bytes
        self.is_near = any(
            lags[key].buffered_bytes >= step_bytes or room_bytes < step_bytes for key in needed
        )
        step_bytes = max(0, min(room_bytes, step_bytes))
        self.check_offset = offset + int(step_bytes) + 1 if lags and not self.holds else 0

    def _count_wait(self, now_ms: int, patience_ms: int) -> None:
        if not self._spent_ms or now_ms - self._period_began_ms >= PATIENCE_PERIODS * patience_ms:
            self._spent_ms, self._period_began_ms = 0, now_ms
        if self.holds:
            assert self._held_ms is not None
            passed_ms, self._held_ms = now_ms - self._held_ms, now_ms
            self.waited_ms += passed_ms
            if self._holds_for_replica:
                self._spent_ms += passed_ms
        self.is_spent = self._spent_ms >= patience_ms
