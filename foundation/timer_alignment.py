"""Aligns timers that can wait to common moments (beats), so that an idle process wakes less often.

A beat is a multiple of the period on CLOCK_BOOTTIME. So all timers of a process share their wake-ups, and so
do all processes on one machine: a packet that one sends on waking is read by the next in its own wake-up.
Different machines have different clocks, and share no beat.

Rejected: a central timer wheel. It would give the same wake-ups, but every package would depend on it.
"""

from typing import Final

IDLE_BEAT_MS: Final = 400
"""The interval of periodic work in an idle process."""
BEATS_MAX: Final = 5


def stretched_beat_ms(period_ms: int) -> int:
    """The beat of a member whose own timers have this period: 1 to BEATS_MAX times IDLE_BEAT_MS.

    Long timings are meant for a crowded machine, where wake-ups take most of the processor time.
    """
    return max(1, min(BEATS_MAX, period_ms // IDLE_BEAT_MS)) * IDLE_BEAT_MS


def next_beat_ms(now_ms: int, period_ms: int) -> int:
    """The next beat after `now_ms`, at most `period_ms` away."""
    return (now_ms // period_ms + 1) * period_ms


def on_beat(due_ms: int, period_ms: int, late_ms: int) -> int:
    """The beat nearest to `due_ms`, but at most `late_ms` after it.

    A timer that is reset at each wake-up thus stays on its beat, even if the wake-up was slightly early or
    late. A period of 1 changes nothing.
    """
    beat_ms = (due_ms + period_ms // 2) // period_ms * period_ms
    return beat_ms if beat_ms <= due_ms + late_ms else beat_ms - period_ms
