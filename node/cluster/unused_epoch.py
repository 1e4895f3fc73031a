"""Finds out whether a deposed primary's successor has failed before it ever served. No I/O.

With `async`, a copy of an earlier epoch may not campaign, because it could lack any number of writes. But
every write needs a lease from a majority of the voters. If a majority has granted none since the deposed
primary's epoch, its copy lacks nothing. The voters say so in their answers to a pre-vote.
"""

from gossip.membership import Membership
from gossip.pre_vote import Verdict
from gossip.register import Change, ChangeRefused
from gossip.votes import Plain
from node.cluster.election import Election, ElectionState


class UnusedEpoch:
    """Keeps `Election.unused_epoch` up to date."""

    def __init__(self, election: Election, service: Membership) -> None:
        self._election = election
        self._service = service
        self._refuted: tuple[str, int] | None = None  # a shard and an epoch that may have had a lease

    @property
    def is_asking(self) -> bool:
        """Whether it needs the pre-vote to go on."""
        shard = self._election.shard
        needs_proof = self._election.copy.is_deposed and not shard.quorum
        if not needs_proof or self._refuted == (shard.id, shard.epoch):
            return False

        primary = self._service.topology.members.get(shard.primary)
        return primary is None or not primary.usable

    def tick(self) -> bool:
        """Asks the voters if need be. Returns True if their answers have just become a proof."""
        election = self._election
        shard = self._election.shard
        if election.state == ElectionState.STANDING:  # `guard` takes over
            return False

        verdict: Verdict = "open"
        if self.is_asking:
            self._service.pre_vote(shard)
            verdict = self._service.no_lease_since(shard, election.copy.epoch)
        # No majority is left that could give the proof, so we stop asking about this epoch.
        if verdict == "no":
            self._refuted = (shard.id, shard.epoch)

        was_proven = election.unused_epoch == shard.epoch
        election.unused_epoch = shard.epoch if verdict == "yes" else None
        return verdict == "yes" and not was_proven

    def guard(self, change: Change) -> Change:
        """Makes each round of a deposed primary's campaign check the proof. Returns other changes as given.

        The successor may wake up, serve and fail while the proposal waits for the voters.
        """
        shard = self._election.shard
        copy = self._election.copy
        if not copy.is_deposed:
            return change

        def guarded(data: Plain) -> Plain:
            changed = change(data)
            if changed != data and self._service.no_lease_since(shard, copy.epoch) != "yes":
                raise ChangeRefused(f"primary {shard.primary[:8]} may have taken writes that this node lacks")
            return changed

        return guarded
