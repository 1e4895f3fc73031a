"""Paces long background work so that clients keep low latency: computes step sizes and pauses. No I/O.

Two things delay a request during a full sync, or while ten million members are freed. The first is the
current step. So a step takes about `step_us` of processor time, whatever the data looks like: it runs slices
of some ten microseconds until its time is used up. The second is the kernel. A process that never sleeps
loses the processor for milliseconds when others need it (the loading replica, the clients), while one that
sleeps often gets it back at once. So, while clients are busy, steps get only a share of the time:

    credit    grows by `share` of the elapsed time, and shrinks by the duration of each step. It is capped at
              two steps or the gain of one ms, whichever is more.
    a step    may begin while the credit is positive

Clients are busy when they send more than QUIET_COMMANDS per ms. One client that sends requests back to back
is enough. Below that rate (monitoring, a light load), pauses would only leave the node idle. Steps then run
without pauses and last at least OPEN_STEP_US, because a pass of the event loop costs as much as a short step.
While no command comes at all, as before a cluster opens to clients, they last IDLE_STEP_US.

Work can be urgent. During a full sync, client writes fill the backlog that the replica will continue from,
and an overflow would waste the whole sync. So the share and the step grow with the pressure, which is the
projected fill of the backlog at the end. From a pressure of 0.5, steps get all of the time and are eight
times as long, because the turns of such busy clients are long too.

Rejected: a fixed number of bytes per ms. A snapshot of small entries costs ten times as much per byte as one
of large entries. Also rejected: a count estimated from earlier steps. Memory can become fifty times slower
between two steps, when a hypervisor moves the pages. A step of 2,000 elements then took 16 ms.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Final

LONGEST: Final = 8  # at full pressure, a step is this many times longer
BUSY_MS: Final = 10  # clients still count as busy for this long after their last burst
QUIET_COMMANDS: Final = 1.5  # per ms
BURST_COMMANDS: Final = 4  # commands above that rate that make clients count as busy
OPEN_STEP_US: Final = 300
IDLE_MS: Final = 15
IDLE_STEP_US: Final = 1_000


@dataclass(slots=True)
class Throttle:
    """Paces one background job.

    Args:
        step_us: processor time of a step.
        share: the fraction of the time that steps get while clients are busy and there is no pressure; above
            0, at most 1.
        seen_ms: the start time. All times are on one monotonic clock.
        commands: the number of commands executed so far.
    """

    step_us: int
    share: float
    seen_ms: int
    commands: int
    _credit_us: float = 0.0
    _busy_ms: int = 0  # when clients were busy last
    _heard_ms: int = 0  # when a command came last
    _excess: float = 0.0  # commands beyond the quiet rate: a leaky bucket
    _hurry: float = 0.0  # 0 to 1, derived from the pressure

    def __post_init__(self) -> None:
        self._busy_ms = self.seen_ms
        self._heard_ms = self.seen_ms
        self._credit_us = self.step_us

    @property
    def is_open(self) -> bool:
        """Whether clients leave the node idle, as of the last `rest_ms`."""
        return self.seen_ms - self._busy_ms >= BUSY_MS

    @property
    def limit_us(self) -> float:
        """The processor time of a step. The slice that exceeds it is the step's last."""
        factor = 1 + (LONGEST - 1) * self._hurry
        is_idle = self.seen_ms - self._heard_ms >= IDLE_MS
        return max(self.step_us * factor, OPEN_STEP_US * self.is_open, IDLE_STEP_US * is_idle)

    def rest_ms(self, now_ms: int, commands: int, pressure: float) -> int:
        """Returns the ms to wait before the next step; 0 if a step may begin now.

        Args:
            pressure: 0 to 1; from 0.5 on, steps get all of the time. For a full sync, it is the projected
                fill of the replication backlog at the end of the transfer.
        """
        self._hurry = min(1.0, 2 * pressure)
        share = self.share + (1 - self.share) * self._hurry
        arrived, self.commands = commands - self.commands, commands
        if arrived:
            self._heard_ms = now_ms
        self._excess = max(0.0, self._excess + arrived - (now_ms - self.seen_ms) * QUIET_COMMANDS)
        if self._excess > BURST_COMMANDS:
            self._excess = BURST_COMMANDS
            self._busy_ms = now_ms

        earned_us = (now_ms - self.seen_ms) * 1_000 * share
        self.seen_ms = now_ms
        self._credit_us = min(max(2.0 * self.step_us, 1_000 * share), self._credit_us + earned_us)
        if self._credit_us > 0 or self.is_open:
            return 0
        return max(1, math.ceil(-self._credit_us / (1_000 * share)))

    def spent(self, processor_us: int) -> None:
        """Charges the processor time of a step to the credit."""
        self._credit_us = max(self._credit_us, 0.0) - processor_us
