"""Lifeguard's local health score: how likely it is that a failed probe is this member's own fault.

A member that is starved of processor time sees all other members fall silent. So it keeps a score of evidence
against itself. The score rises with failed probes, helpers that send not even a nack, suspicions of this
member, and late timers. Each answered probe lowers it. The member's timeouts are multiplied by score + 1, so
a slow member waits longer and healthy members stay fast.

Source: Lifeguard (arXiv 1707.00788), "local health multiplier". We add late timers as evidence, because they
prove that this process was not scheduled.

We also add a run of false alarms about other members. In an overloaded cluster, each accusation and its
refutation cost all members processor time and so cause the next ones. Only longer timeouts end that.
"""

from dataclasses import dataclass
from typing import Final

FALSE_ALARMS_FREE: Final = 3
"""This many refuted accusations in a row prove nothing."""
FALSE_ALARM_INTERVALS: Final = 5
"""One of them is forgotten in this many probe intervals."""


@dataclass  # without slots, so that INFO can watch it
class Awareness:
    """A saturating counter in 0..limit. 0 is healthy."""

    limit: int
    score: int = 0
    _calm_ms: int = 0  # when all false alarms are forgotten

    def worse(self, by: int = 1) -> None:
        """Raises the score. `by` is at least 0."""
        self.score = min(self.limit, self.score + by)

    def false_alarm(self, now_ms: int, probe_interval_ms: int) -> None:
        """Another member has refuted an accusation."""
        each_ms = FALSE_ALARM_INTERVALS * probe_interval_ms
        has_used_allowance = self._calm_ms - now_ms > (FALSE_ALARMS_FREE - 1) * each_ms
        if has_used_allowance:
            self.worse(self.limit)
        else:
            self._calm_ms = max(self._calm_ms, now_ms) + each_ms

    def better(self) -> None:
        """A probe was answered in time."""
        self.score = max(0, self.score - 1)

    def stretch_ms(self, duration_ms: int) -> int:
        """Scales a timeout by our current score."""
        return duration_ms * (self.score + 1)
