"""A candidate's record of one election. It serves reports only; no decision depends on it.

    suspected    gossip delivered the first accusation of the primary
    noticed      we concluded that the primary has failed
    campaigned   we stopped the stream and proposed ourselves
    decided      a majority of the voters accepted and persisted the change
    served       we got a lease and can serve clients

A loss is known only if the old primary had announced a higher offset than we have, or if it returns and
requests an offset that we do not have (`discarded_bytes`). Its silence proves nothing: an idle primary only
sends a ping every few seconds.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

ANSWERS_MAX: Final = 5  # only the last failed attempts are kept; each text names up to seven voters
UNKNOWN: Final = -1
HANDED_OVER: Final = "its predecessor handed over"
FORCED: Final = "a person asked for it (CLUSTER FAILOVER FORCE)"
RECOVERED: Final = "a person recovered the cluster (grapevine recover)"


@dataclass(slots=True)
class FailoverRecord:
    """One election, from this member's point of view.

    Attributes:
        epoch: the epoch to be replaced.
        new_epoch: our epoch, if we won.
        rivals: (member id, announced offset, in sync) of the other replicas when we noticed the failure.
        accusers: the members that accused the old primary, and when each accusation arrived.
        answers: why the last few attempts failed, with the voters' replies.
        accepted_by: the voters that accepted the promotion.
        primary_offset: the last offset that the old primary announced; -1 if unknown.
        silent_ms: how long the old primary had been silent when we campaigned.
        discarded_bytes: how much of its stream the old primary discarded on its return; -1 if unknown.
        missing: the writes that the new primary may lack because its copy was not current; otherwise ''.
        given_up: the members of the shard that could not be asked for their copies.
        *_ms: times since this machine booted; -1 if the step was not reached.
        unix_ms: the wall-clock time when we noticed the failure.
    """

    shard_id: str
    epoch: int
    old_primary: str
    reason: str
    noticed_ms: int
    rank: int
    offset: int
    rivals: tuple[tuple[str, int, bool], ...]
    quorum: bool = False
    primary_offset: int = UNKNOWN
    accusers: dict[str, int] = field(default_factory=dict)
    unix_ms: int = UNKNOWN
    campaigned_ms: int = UNKNOWN
    silent_ms: int = UNKNOWN
    attempts: int = 0
    answers: list[str] = field(default_factory=list)
    decided_ms: int = UNKNOWN
    new_epoch: int = UNKNOWN
    accepted_by: tuple[str, ...] = ()
    served_ms: int = UNKNOWN
    ended_ms: int = UNKNOWN
    outcome: str = ""
    discarded_bytes: int = UNKNOWN
    missing: str = ""
    given_up: tuple[str, ...] = ()

    def note_answer(self, why: str) -> None:
        """Records why an attempt failed."""
        self.outcome = why
        self.answers.append(why)
        del self.answers[:-ANSWERS_MAX]

    @property
    def won(self) -> bool:
        """Whether this member became primary."""
        return self.new_epoch != UNKNOWN

    @property
    def lost(self) -> str:
        """Describes the writes that were lost, or may have been."""
        if not self.won:
            return "nothing by this node: it did not become primary"
        if self.missing:
            given_up = f"; unreachable and given up: {', '.join(self.given_up)}" if self.given_up else ""
            return f"possibly {self.missing}{given_up}"

        known = self._known_loss
        if self.quorum:
            return "nothing acknowledged (quorum)" + (f"; unacknowledged: {known}" if known else "")
        if known:
            return known

        if self.campaigned_ms < 0 and self.reason not in (FORCED, RECOVERED):
            return "nothing: it handed over"
        if self.discarded_bytes == 0:
            return "nothing known: the old primary came back with no write that this node lacks"
        if self.primary_offset < 0:
            return "nothing known; the old primary's last writes may not have been replicated"
        return "nothing known: this node has all that the old primary had announced"

    @property
    def _known_loss(self) -> str:
        if self.discarded_bytes > 0:
            return f"{self.discarded_bytes} bytes of the stream, dropped when the old primary came back"
        if self.primary_offset > self.offset:
            return f"at least {self.primary_offset - self.offset} bytes that the old primary had announced"
        return ""

    def fields(self) -> Iterator[tuple[str, str | int]]:
        """The fields of CLUSTER FAILOVER-LOG, in order."""
        first_ms = min(self.accusers.values(), default=self.noticed_ms)
        yield "time", self.unix_ms
        yield "shard", self.shard_id
        yield "outcome", self.outcome or "under way"
        yield "reason", self.reason
        yield "old-primary", self.old_primary
        yield "old-epoch", self.epoch
        yield "new-epoch", self.new_epoch

        yield "durability", "quorum" if self.quorum else "async"
        yield "lost", self.lost
        yield "discarded-bytes", self.discarded_bytes
        yield "offset", self.offset
        yield "old-primary-offset", self.primary_offset
        yield "silent-ms", self.silent_ms

        accusers = (f"{name}@{at_ms - self.noticed_ms:+d}ms" for name, at_ms in self.accusers.items())
        rivals = (
            f"{name}@{offset}{'' if in_sync else ' (not in sync)'}" for name, offset, in_sync in self.rivals
        )
        yield "accusers", " ".join(accusers)
        yield "rank", self.rank
        yield "rivals", " ".join(rivals)

        yield "attempts", self.attempts
        yield "answers", " | ".join(self.answers)
        yield "accepted-by", " ".join(self.accepted_by)

        # A successor that was handed the shard has not campaigned, and a loser has not served.
        vote_began_ms = self.campaigned_ms if self.campaigned_ms >= 0 else self.noticed_ms
        finished_ms = self.served_ms if self.served_ms >= 0 else self.ended_ms
        yield "suspected-for-ms", max(0, self.noticed_ms - first_ms)
        yield "waited-ms", _between(self.noticed_ms, self.campaigned_ms)
        yield "voted-ms", _between(vote_began_ms, self.decided_ms)
        yield "served-after-ms", _between(self.decided_ms, self.served_ms)
        yield "took-ms", _between(self.noticed_ms, finished_ms)


def _between(begin_ms: int, end_ms: int) -> int:
    return end_ms - begin_ms if begin_ms >= 0 and end_ms >= 0 else UNKNOWN
