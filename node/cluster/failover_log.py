"""Completes election records with facts from other members, and logs each record once.

The election creates the records (failover_record.py). CLUSTER FAILOVER-LOG returns them.
"""

from __future__ import annotations

import json
import logging

from gossip.membership import Membership
from gossip.topology import shard_register
from node.cluster.election import Election
from node.cluster.failover_record import FailoverRecord

log = logging.getLogger("grapevine.cluster")


class FailoverLog:
    """Completes and logs the election records of one node."""

    def __init__(self, election: Election, service: Membership) -> None:
        self._election = election
        self._service = service
        self._unserved: FailoverRecord | None = None  # an election that we won, until our first lease

    def update(self, now_ms: int, unix_ms: int, *, serves: bool) -> None:
        """Logs the elections that have ended. A won election is logged when we start to serve.

        Args:
            serves: we lead and have a lease.
        """
        for record in self._election.take_ended():
            record.unix_ms = unix_ms - (now_ms - record.noticed_ms)
            if record.won and record.campaigned_ms >= 0:
                record.accepted_by = self._service.accepted_by(shard_register(record.shard_id))
            if record.won:
                self._unserved = record
            else:
                _write(record)

        is_complete = serves or not self._election.leads
        if self._unserved is not None and is_complete:
            if serves:
                self._unserved.served_ms = now_ms
            _write(self._unserved)
            self._unserved = None

    def returned(self, member_id: str, dropped_bytes: int) -> None:
        """Records how many unreplicated bytes the old primary discarded when it returned as a replica."""
        won = [record for record in self._election.failover_records if record.won]
        if not won or won[-1].old_primary != member_id:
            return

        record = won[-1]
        record.discarded_bytes = dropped_bytes
        if dropped_bytes:
            log.info(
                "shard %s: %s came back and drops %d bytes of the stream that no other node has",
                record.shard_id,
                member_id,
                dropped_bytes,
            )


def _write(record: FailoverRecord) -> None:
    """Logs the fields of CLUSTER FAILOVER-LOG as one JSON object."""
    log.info("failover %s", json.dumps(dict(record.fields())))
    if record.missing:
        log.warning("shard %s epoch %d: lost %s", record.shard_id, record.new_epoch, record.lost)
