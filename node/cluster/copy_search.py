"""A returning primary asks the members of its shard what they hold, and logs whom it waits for."""

from __future__ import annotations

import logging
from typing import Final

from gossip.membership import Membership
from node.cluster.election import Election

log = logging.getLogger("grapevine.cluster")

PROBE_INTERVAL_MS: Final = 200


class CopySearch:
    """Gathers the news from which the election chooses the best copy."""

    def __init__(self, election: Election, service: Membership) -> None:
        self._election = election
        self._service = service
        self._probe_due_ms = 0
        self._logged_why_not = ""

    def tick(self, now_ms: int) -> None:
        """Probes the other members of the shard. Their replies report which data they have."""
        shard_id = self._election.shard.id
        why_not = self._election.why_not

        if why_not and why_not != self._logged_why_not:
            log.warning(
                "shard %s waits: %s. Bring them back, or give their data up with CLUSTER FAILOVER TAKEOVER"
                " (see also missing-copy-timeout-ms)",
                shard_id,
                why_not,
            )
        self._logged_why_not = why_not

        if now_ms >= self._probe_due_ms:
            self._probe_due_ms = now_ms + PROBE_INTERVAL_MS
            for member in self._service.topology.replicas_of(shard_id):
                self._service.probe(member.id)
