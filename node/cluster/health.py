"""`cluster_state` as one member computes it: slot coverage, live primaries, and contact with the voters.

client/inspection/health.py reads these values through CLUSTER INFO, and /readyz reads them directly.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from foundation.slots import SLOT_COUNT
from gossip.membership import Membership
from gossip.removal import was_removed
from gossip.topology import ShardView, Topology
from node.cluster.patience import patience_ms
from node.config.config import Config

# A member has lost contact with the majority after this many lease periods without news of it. In a quiet
# cluster of 60 members, gossip takes up to 2 lease periods to carry a primary's contact to the last member.
MAJORITY_LEASES: Final = 3
UNANSWERED_INTERVALS: Final = 40  # of probes. A busy member stretches its pause between two up to ninefold


class ClusterHealth:
    """What this member tells others about the cluster. No I/O.

    Args:
        full_coverage: whether an unassigned slot takes the whole cluster down
            (cluster-require-full-coverage).
    """

    def __init__(self, service: Membership, config: Config, *, full_coverage: bool = True) -> None:
        self.service = service
        self.full_coverage = full_coverage
        self._config = config
        self._patient_until_ms: dict[str, int] = {}  # for each primary that gossip holds dead
        self._noted_version = -1

    @property
    def id(self) -> str:
        return self.service.id

    @property
    def topology(self) -> Topology:
        return self.service.topology

    @property
    def reaches_majority(self) -> bool:
        """Whether this member is in recent contact with a majority of the voters."""
        return self._is_recent(self.service.majority_heard_ms())

    @property
    def noted_majority_ends_ms(self) -> int:
        """Until then, the last noted contact is recent enough for `reaches_majority`."""
        return self.service.core.detector.majority_ms + int(MAJORITY_LEASES * self.service.config.lease_ms)

    def _is_recent(self, contact_ms: int) -> bool:
        silence_ms = self.service.now_ms() - contact_ms
        return silence_ms <= MAJORITY_LEASES * self.service.config.lease_ms and not self.topology.replaced

    @property
    def is_in_touch(self) -> bool:
        """Whether it also gets answers. The voters' messages may arrive at a member whose own do not."""
        if not self.reaches_majority:
            return False
        # A member that is a majority by itself needs nobody's answer.
        if self.topology.voter_set.has_quorum({self.id}):
            return True

        answer_ms = self.service.last_answer_ms()
        limit_ms = UNANSWERED_INTERVALS * self.service.config.probe_interval_ms
        return answer_ms > 0 and self.service.now_ms() - answer_ms <= limit_ms

    @property
    def node_timeout_ms(self) -> int:
        """How long clients wait for the majority to come back."""
        return self._config.integer("cluster-node-timeout")

    @property
    def is_cut_off(self) -> bool:
        """Whether the majority has been away for longer than a hiccup, or was never reached."""
        if self.reaches_majority:
            return False

        heard_ms = self.service.majority_heard_ms()
        is_overdue = self.service.now_ms() - heard_ms > self.node_timeout_ms
        return is_overdue or not heard_ms or bool(self.topology.replaced)

    @property
    def covered(self) -> bool:
        """Whether enough slots have an owner to serve any."""
        return not self.full_coverage or self.topology.slots_assigned() == SLOT_COUNT

    @property
    def only_redirects(self) -> bool:
        """Whether this member was removed, and only redirects clients using its last slot map."""
        return self.service.core.before_removal is not None

    @property
    def is_removed(self) -> bool:
        """Whether this member was removed, perhaps before its restart, and has joined no cluster since."""
        is_alone = len(self.topology.members) == 1 and not self.topology.ranges()
        return self.only_redirects or (is_alone and was_removed(self.service.core.saved_state()))

    def note_dead_primaries(self) -> None:
        """Begins the patience with primaries that have fallen silent. Call it with each new topology."""
        topology = self.topology
        if topology.version == self._noted_version:
            return
        self._noted_version = topology.version

        before = self._patient_until_ms
        self._patient_until_ms = {}
        for shard in topology.shards.values():
            primary = topology.members.get(shard.primary)
            if primary is None or primary.status != "dead":
                continue

            self._patient_until_ms[primary.id] = before.get(primary.id) or self._end_of_patience_ms(shard)

            # There is no patience with a process that has ended, so find out whether it has.
            if primary.id not in before and not self.service.has_ended(primary.id):
                self.service.check_port(primary.id)

    def prolong_patience(self) -> None:
        """No patience is used up while we await the majority. Call it a few times a second."""
        if not self._patient_until_ms or self.reaches_majority or self.is_cut_off:
            return

        for member_id in filter(self._is_patient_with, self._patient_until_ms):
            if (shard := self.topology.shard_led_by(member_id)) is not None:
                self._patient_until_ms[member_id] = self._end_of_patience_ms(shard)

    def _end_of_patience_ms(self, shard: ShardView) -> int:
        """A candidate's patience begins when the lease has ended, and its election may take another."""
        return self.service.now_ms() + 2 * self.service.config.lease_ms + patience_ms(self._config, shard)

    def _is_patient_with(self, member_id: str) -> bool:
        is_early = self.service.now_ms() < self._patient_until_ms.get(member_id, 0)
        return is_early and not self.service.has_ended(member_id)

    def as_shown(self, topology: Topology) -> Topology:
        """The topology for clients and operators: while it has patience, a silent primary is only suspect.

        Clients drop the connections to a failed node, and would send their unanswered writes again.
        """
        self.note_dead_primaries()  # a request may see a new topology before its watcher does

        members = (
            topology.members.get(each) for each in self._patient_until_ms if self._is_patient_with(each)
        )
        spared = [replace(each, status="suspect") for each in members if each and each.status == "dead"]
        return topology.with_members(spared) if spared else topology

    @property
    def served(self) -> bool:
        """Whether every slot has a live primary. Always True if full coverage is not required.

        If not, `cluster_state` is `fail`, as in Redis. Unlike in Redis, the other shards keep serving.
        """
        if not self.full_coverage:
            return True
        topology = self.as_shown(self.topology)
        primaries = (topology.primary_of(shard_id) for _, _, shard_id in topology.ranges())
        return all(primary is not None and primary.usable for primary in primaries)

    @property
    def ok(self) -> bool:
        """`cluster_state` of CLUSTER INFO."""
        return self.covered and self.served and self.reaches_majority

    def moving(self) -> Iterator[str]:
        """Our migrating and importing slots, in the format of CLUSTER NODES."""
        return iter(())
