"""Pre-vote: a candidate asks the voters whether they would elect it, before it changes anything.

A real election has a price even when it fails. The candidate stops replicating, and a minority of the voters
may accept it and then refuse the living primary its lease. The question costs neither that nor a disk write.

It is a lease request for 0 ms. Each voter answers how long it would still decline another primary:

    yes    a majority says 0
    no     the time rose at so many voters that no majority is left: the primary renews its lease
    open   anything else; a lease is running out, or the voters cannot be reached

Safety never depends on the verdict: voters check the lease again when they accept. So a voter of a version
that does not answer the question counts as a yes.

Source: Ongaro, "Consensus: Bridging Theory and Practice", section 9.6.
"""

from dataclasses import dataclass
from typing import Final, Literal, TypeAlias

from gossip.votes import VoterSet

Verdict: TypeAlias = Literal["open", "yes", "no"]

FIRST_PAUSE_MS: Final = 5  # a voter needs about so long to ask its kernel whether the primary has ended
PAUSE_MS: Final = 40
LONG_PAUSE_MS: Final = 150  # after a verdict, or after two leases without one


@dataclass(frozen=True, slots=True)
class _Answer:
    sent_ms: int
    received_ms: int
    wait_ms: int
    renewed: bool


class PreVote:
    """One candidacy against `primary`, which leads the shard in `epoch`.

    Attributes:
        verdict: follows the newest answers, so it may change in any direction.
        due_ms: when to ask again.
        proposal_id: of the election that followed a yes, while it runs.
    """

    def __init__(self, shard_id: str, epoch: int, primary: str, lease_ms: int, now_ms: int) -> None:
        self.shard_id, self.epoch = shard_id, epoch
        self.verdict: Verdict = "open"
        self.due_ms = self._began_ms = now_ms
        self.proposal_id: int | None = None
        self._primary, self._lease_ms = primary, lease_ms
        self._pause_ms = FIRST_PAUSE_MS
        self._answers: dict[str, _Answer] = {}

    @property
    def objections(self) -> dict[str, str]:
        """By voter: why it would decline."""
        return {
            voter: "the primary renews its lease" if answer.renewed else "the primary's lease still runs"
            for voter, answer in self._answers.items()
            if answer.wait_ms > 0
        }

    def asked(self, now_ms: int) -> None:
        """The question leaves for all voters. Answers older than a lease stop counting."""
        urgent = self.verdict == "open" and now_ms - self._began_ms < 2 * self._lease_ms
        self.due_ms = now_ms + (self._pause_ms if urgent else LONG_PAUSE_MS)
        self._pause_ms = min(PAUSE_MS, 2 * self._pause_ms)
        oldest_ms = now_ms - self._lease_ms
        self._answers = {voter: each for voter, each in self._answers.items() if each.received_ms > oldest_ms}

    def answered(self, voter: str, sent_ms: int, wait_ms: int, now_ms: int) -> None:
        """The answer to the question that left at `sent_ms`; ignored if a later one has overtaken it."""
        last = self._answers.get(voter)
        if not (self._began_ms if last is None else last.sent_ms + 1) <= sent_ms <= now_ms:
            return
        renewed = last is not None and wait_ms > 0 and (last.renewed or wait_ms > last.wait_ms)
        self._answers[voter] = _Answer(sent_ms, now_ms, wait_ms, renewed)
        if wait_ms > 0:
            self.due_ms = min(self.due_ms, now_ms + wait_ms)

    def count(self, voters: VoterSet) -> bool:
        """Updates the verdict; True if it changed."""
        before = self.verdict
        renewing = {voter for voter, answer in self._answers.items() if answer.renewed}
        if voters.has_quorum(voter for voter, answer in self._answers.items() if answer.wait_ms <= 0):
            self.verdict = "yes"
        elif renewing and not voters.has_quorum(set(voters.everyone()) - renewing - {self._primary}):
            self.verdict = "no"
        else:
            self.verdict = "open"
        return self.verdict != before
