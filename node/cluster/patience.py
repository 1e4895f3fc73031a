"""Delays the election against a primary that may be alive. No I/O.

With `async`, a failover from a living primary discards its last writes and costs a full sync. So a candidate
holds the yes of its pre-vote back for `failover-patience-ms`. This decides only when it campaigns; safety
rests on the lease.

Only time with a yes counts, in which a majority answers us and the primary does not renew its lease. A blip
or a pause of all machines therefore uses up no patience, and the primary's renewal comes first afterwards.
"""

import enum
from typing import Final

from gossip.pre_vote import Verdict
from gossip.topology import ShardView
from node.config.config import Config

TICK_INTERVAL_MS: Final = 100
STEP_MS_MAX: Final = 500  # in a longer gap between two ticks we stood still, and saw nothing


class Evidence(enum.Enum):
    """What a replica knows about the failure of its primary."""

    SILENCE = "it does not answer"
    NO_LEASE = "it says that it has had no lease for as long as its own patience lasts"
    DEATH = "it refuses connections, has lost its data, or has left"


def patience_ms(config: Config, shard: ShardView) -> int:
    """The patience for this shard's primary. With `quorum` a failover loses nothing, so it needs none."""
    return 0 if shard.quorum else config.integer("failover-patience-ms")


class Patience:
    """The patience of one replica.

    Attributes:
        evidence: against the present primary. The caller sets it.
        wake_ms: when `judge` is next needed; None while no yes is held back.
    """

    def __init__(self, lease_ms: int) -> None:
        self.evidence = Evidence.SILENCE
        self.wake_ms: int | None = None
        self._lease_ms = lease_ms
        self._epoch: int | None = None  # of the primary that we want to replace
        self._waited_ms = 0  # with a yes, in this candidacy
        self._judged_ms = 0  # the time of the last `judge`

    def note_candidacy(self, epoch: int | None) -> None:
        """Notes the epoch whose primary we want to replace, or None. Each candidacy has its own patience."""
        is_another_candidacy = self._epoch not in (None, epoch)
        if epoch is None or is_another_candidacy:
            self._reset()
        self._epoch = epoch

    def _reset(self) -> None:
        self.evidence = Evidence.SILENCE
        self.wake_ms = None
        self._waited_ms = 0

    def judge(self, verdict: Verdict, limit_ms: int, now_ms: int) -> Verdict:
        """Returns the pre-vote's verdict, or `open` for a yes that comes too early.

        Args:
            limit_ms: the patience for silence, at least 0.
        """
        if verdict == "no":
            self._reset()

        # A step counts only if it began and ended with a yes.
        had_yes = self.wake_ms is not None
        if verdict == "yes" and had_yes:
            self._waited_ms += min(now_ms - self._judged_ms, STEP_MS_MAX)
        self._judged_ms = now_ms
        self.wake_ms = None

        left_ms = self._needed_ms(limit_ms) - self._waited_ms
        if verdict != "yes" or left_ms <= 0:
            return verdict
        self.wake_ms = now_ms + min(left_ms, TICK_INTERVAL_MS)
        return "open"

    def _needed_ms(self, limit_ms: int) -> int:
        if self.evidence is Evidence.DEATH:
            return 0
        if self.evidence is Evidence.NO_LEASE:  # after a long blip, its renewal may be on its way
            return min(limit_ms, self._lease_ms)
        return limit_ms
