"""Gives a change that some voters have accepted, and no member has learned, its one outcome.

A change is decided as soon as a majority of the voters has accepted it, but only its proposer learns that. If
the proposer is cut off at that moment and never retries, the cluster is stuck. Those voters refuse a lease to
the primary that all members still believe in, and no member has a reason to propose. One round with the
identity change (CASPaxos's read) fixes that: it finds the highest accepted value, has it accepted again, and
learns it. A promotion that only a minority has accepted is overwritten instead (register.py).

A register is in doubt for these reasons:

    accepted   our voter accepted a newer version than the one we know as decided
    unknown    one of our proposals ended with an unknown outcome
    leaseless  the register names us as primary, but no majority grants us the lease
    lapsed     our lease is back after a lease period or more, in which voters may have accepted a candidate

Each of these is normal for a few ms during a decision, so we wait for one lease. We add up to half a lease at
random, because several voters notice at once and their rounds would conflict. The first to finish gossips the
value, which settles the others' doubts. The wait doubles between attempts, because a read cannot fix every
cause: a majority may be unreachable.

With slow voters a decision takes longer than a lease, and a read would outbid it. So the wait begins again at
each sign that another member is at work on the register, and grows with the time of our own disk writes.
Both have a limit, because that member may never succeed.

Rejected: telling the voters which accepted values are decided. That costs a message to each voter for every
change. The same partition would lose it, so this repair would still be needed.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from random import Random
from typing import Final, Literal

type Reason = Literal["accepted", "unknown", "leaseless", "lapsed"]

DOUBLINGS_MAX: Final = 4
GIVE_WAY_LEASES_MAX: Final = 20
WRITES_PER_ROUND: Final = 3  # a promise and an acceptance, behind a write that was running
SLOW_LEASES_MAX: Final = 5


@dataclass(slots=True)
class _Doubt:
    due_ms: int
    postponed_ms: int = 0  # since the last read
    attempts: int = 0
    reasons: dict[Reason, None] = field(default_factory=dict)


class Repair:
    """Schedules one member's repair reads. It has at most one entry per known register.

    Args:
        delay_ms: how long to wait for a doubt to settle by itself: one lease.
    """

    def __init__(self, delay_ms: int, rng: Random) -> None:
        self._delay_ms = delay_ms
        self._rng = rng
        self._slow_until_ms = 0
        self._doubts: dict[str, _Doubt] = {}

    def doubt(self, register: str, reason: Reason, now_ms: int) -> None:
        """Notes a reason to suspect an unlearned decision. Repeating the call is harmless."""
        doubt = self._doubts.get(register)
        if doubt is None:
            doubt = self._doubts[register] = _Doubt(now_ms + self._first_wait_ms())
        doubt.reasons[reason] = None

    def _first_wait_ms(self) -> int:
        return self._delay_ms + self._rng.randrange(self._delay_ms // 2 + 1)

    def give_way(self, register: str, now_ms: int) -> None:
        """Postpones the read of a register on which another member is working."""
        doubt = self._doubts.get(register)
        if doubt is not None and doubt.due_ms < now_ms + self._delay_ms:
            self._postpone(doubt, now_ms + self._first_wait_ms())

    def note_write(self, took_ms: int, now_ms: int) -> None:
        """Notes how long a write of our state file has taken, or has taken so far."""
        if took_ms >= self._delay_ms // 2:
            self._slow_until_ms = now_ms + min(WRITES_PER_ROUND * took_ms, SLOW_LEASES_MAX * self._delay_ms)

    def _postpone(self, doubt: _Doubt, due_ms: int) -> None:
        if doubt.postponed_ms < GIVE_WAY_LEASES_MAX * self._delay_ms:
            doubt.postponed_ms += due_ms - doubt.due_ms
            doubt.due_ms = due_ms

    def settle(self, register: str, reasons: Iterable[Reason]) -> None:
        """Removes these reasons. A register without reasons needs no read."""
        doubt = self._doubts.get(register)
        if doubt is None:
            return
        for reason in reasons:
            doubt.reasons.pop(reason, None)
        if not doubt.reasons:
            del self._doubts[register]

    def clear(self) -> None:
        """Drops all doubts, after we joined another cluster."""
        self._doubts.clear()

    def next_due_ms(self) -> int | None:
        """When the next read is due; None if there is no doubt."""
        if not self._doubts:
            return None
        return min(doubt.due_ms for doubt in self._doubts.values())

    def due(self, now_ms: int) -> list[str]:
        """The registers to read now. Each is due again later, unless its doubts are settled."""
        found: list[str] = []
        for register, doubt in self._doubts.items():
            # While our own disk is slow, a decision may simply not have finished yet.
            if doubt.due_ms <= now_ms < self._slow_until_ms:
                self._postpone(doubt, self._slow_until_ms + self._rng.randrange(self._delay_ms))

            if doubt.due_ms <= now_ms:
                found.append(register)

                span_ms = self._delay_ms << min(doubt.attempts, DOUBLINGS_MAX)
                doubt.attempts += 1
                doubt.postponed_ms = 0
                doubt.due_ms = now_ms + span_ms + self._rng.randrange(span_ms + 1)
        return found
