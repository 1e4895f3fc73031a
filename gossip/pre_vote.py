"""Pre-vote: a candidate asks the voters whether they would elect it, before it changes anything.

A real election has a cost even if it fails. The candidate stops replicating, and a minority of the voters may
accept it and then refuse the live primary its lease. A pre-vote has neither cost, and needs no disk write.

A pre-vote is a lease request for 0 ms. Each voter replies how long it would still decline another primary.
The verdict is:

    yes    a majority replies 0
    no     the time rose at so many voters that no majority is left: the primary is renewing its lease
    open   anything else: a lease is running out, or the voters are unreachable

Safety never depends on the verdict, because voters check the lease again when they accept.

Source: Ongaro, "Consensus: Bridging Theory and Practice", section 9.6.
"""

from dataclasses import dataclass
from typing import Final, Literal

from gossip.votes import VoterSet

type Verdict = Literal["open", "yes", "no"]

FIRST_PAUSE_MS: Final = 5  # about the time a voter needs to check whether the primary's process has ended
PAUSE_MS: Final = 40
LONG_PAUSE_MS: Final = 150  # after a verdict, or after two leases without one


@dataclass(frozen=True, slots=True)
class _Answer:
    sent_ms: int
    received_ms: int
    wait_ms: int
    renewed: bool
    leased_epoch: int


class PreVote:
    """One candidacy against `primary`, which leads the shard in `epoch`.

    Attributes:
        verdict: reflects the newest replies, so it may change in any direction.
        due_ms: when to ask again.
        proposal_id, proposed_ms: the running proposal that followed a yes, if any, and its start.
    """

    def __init__(self, shard_id: str, epoch: int, primary: str, lease_ms: int, now_ms: int) -> None:
        self.shard_id = shard_id
        self.epoch = epoch
        self.verdict: Verdict = "open"
        self.due_ms = self._began_ms = now_ms
        self.proposal_id: int | None = None
        self.proposed_ms = 0

        self._primary = primary
        self._lease_ms = lease_ms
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

    def asked(self, now_ms: int, pause_ms_min: int = 0) -> None:
        """Notes that a request is sent to all voters. Replies older than a lease stop counting.

        Args:
            pause_ms_min: the least wait for their answers before they are asked again.
        """
        urgent = self.verdict == "open" and now_ms - self._began_ms < 2 * self._lease_ms
        self.due_ms = now_ms + max(pause_ms_min, self._pause_ms if urgent else LONG_PAUSE_MS)
        self._pause_ms = min(PAUSE_MS, 2 * self._pause_ms)

        oldest_ms = now_ms - self._lease_ms
        self._answers = {voter: each for voter, each in self._answers.items() if each.received_ms > oldest_ms}

    def answered(self, voter: str, sent_ms: int, wait_ms: int, now_ms: int, leased_epoch: int = -1) -> None:
        """Records a reply to the request sent at `sent_ms`, unless a newer reply has arrived."""
        last = self._answers.get(voter)
        oldest_ms = self._began_ms if last is None else last.sent_ms + 1
        if not oldest_ms <= sent_ms <= now_ms:
            return

        # The wait only falls while a lease runs out, so a rise shows that the primary has renewed it.
        renewed = last is not None and wait_ms > 0 and (last.renewed or wait_ms > last.wait_ms)
        self._answers[voter] = _Answer(sent_ms, now_ms, wait_ms, renewed, leased_epoch)

        # We ask again at the moment when this voter's grant ends.
        if wait_ms > 0:
            self.due_ms = min(self.due_ms, now_ms + wait_ms)

    def no_lease_since(self, epoch: int, voters: VoterSet, now_ms: int) -> Verdict:
        """Whether a majority has granted no lease for a later epoch; `no` if none can be left to say so.

        A reply counts for one lease from its request, because we may have stood still before we read it.
        """
        oldest_ms = now_ms - self._lease_ms
        recent = {voter: answer for voter, answer in self._answers.items() if answer.sent_ms > oldest_ms}
        sure = {voter for voter, answer in recent.items() if 0 <= answer.leased_epoch <= epoch}
        if voters.has_quorum(sure):
            return "yes"

        silent = set(voters.everyone()) - recent.keys() - {self._primary}
        return "open" if voters.has_quorum(sure | silent) else "no"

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
