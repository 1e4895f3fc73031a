"""Finds out whether a deposed primary's successor has failed before it ever served. No I/O.

With `async`, a copy of an earlier epoch may not campaign, because it could lack any number of writes. But
every write needs a lease from a majority of the voters. If a majority has granted none since the deposed
primary's epoch, its copy lacks nothing. The voters say so in their answers to a pre-vote.
"""

from gossip.membership import Membership
from node.cluster.election import Election


class UnusedEpoch:
    """Keeps `Election.unused_epoch` up to date."""

    def __init__(self, election: Election, service: Membership) -> None:
        self._election, self._service = election, service
        self._refuted: tuple[str, int] | None = None  # a shard and an epoch that may have had a lease

    @property
    def is_asking(self) -> bool:
        """Whether it needs the pre-vote to go on."""
        shard = self._election.shard
        if not self._election.copy.is_deposed or shard.quorum or self._refuted == (shard.id, shard.epoch):
            return False
        primary = self._service.topology.members.get(shard.primary)
        return primary is None or not primary.usable

    def tick(self) -> bool:
        """Asks the voters if need be. Returns True if their answers have just become a proof."""
        election, shard = self._election, self._election.shard
        if election.state == "standing":  # a new lease would end the proposal
            return False
        verdict = self._service.no_lease_since(shard, election.copy.epoch) if self.is_asking else "open"
        if verdict == "no":
            self._refuted = (shard.id, shard.epoch)
        was_proven = election.unused_epoch == shard.epoch
        election.unused_epoch = shard.epoch if verdict == "yes" else None
        return verdict == "yes" and not was_proven
