"""A primary with a lease and without links to its in-sync replicas hands the shard to one of them.

With `quorum` such a primary can acknowledge nothing, and no replica can be elected against its lease. Every
member of the in-sync set has all acknowledged writes, so the successor need not catch up first.

The successor must have kept up with this primary earlier. So two nodes that cannot reach each other swap
roles only once.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import MemberView, ShardView, best_successor, shard_register
from node.cluster.shard_register import step_down_change

if TYPE_CHECKING:
    from node.cluster.primary_parts import PrimaryParts

log = logging.getLogger("grapevine.cluster")

TIMEOUT_LEASES: Final = 2  # by then a replica has reconnected if it can, and a dead one is suspected


class IsolatedPrimary:
    """Detects that in-sync replicas cannot reach this primary, and hands the shard over."""

    def __init__(self, node: PrimaryParts) -> None:
        self._node = node
        self._unlinked_since_ms: dict[str, int] = {}
        self._stepping_down = False

    def tick(self, now_ms: int) -> None:
        """Starts the handover when it is due."""
        node = self._node
        unlinked = self._unlinked()
        since_ms = {each.id: self._unlinked_since_ms.get(each.id, now_ms) for each in unlinked}
        self._unlinked_since_ms = since_ms

        due_ms = now_ms - TIMEOUT_LEASES * node.service.config.lease_ms
        able = [each for each in unlinked if each.status == "alive" and each.promotable]
        successors = [each for each in able if since_ms[each.id] <= due_ms]

        for member in unlinked:
            node.service.report_broken(member.id)  # starts direct and indirect probes
        if successors:
            successor = best_successor(successors)
            self._stepping_down = node.background_jobs.start_own(
                partial(self._step_down, node.election.shard, successor.id)
            )

    def _unlinked(self) -> list[MemberView]:
        """The live in-sync replicas that block our writes and are not connected to us."""
        node = self._node
        blocking = node.durability.blocking_copies
        if not blocking or self._stepping_down or not node.serving.has_lease:
            return []

        attached = {replica.member_id for replica in node.replication.feeder.source.attached()}
        return [
            member
            for member in node.topology.replicas_of(node.election.shard.id)
            if member.id in blocking - attached and member.usable and member.offset >= 0
        ]

    async def _step_down(self, shard: ShardView, successor: str) -> None:
        node = self._node
        log.warning(
            "shard %s: in-sync replicas cannot reach this primary; handing over to %s", shard.id, successor
        )

        change = step_down_change(node.id, successor, shard, floor=node.topology.epoch, with_data=True)
        try:
            await node.service.propose(shard_register(shard.id), change, half_way=self._release_lease)
        except (ChangeRefused, NoMajority) as error:
            log.warning("shard %s: handing over failed: %s", shard.id, error)
        finally:
            self._stepping_down = False
            node.service.lease_wanted = True

    async def _release_lease(self) -> None:
        if not self._node.durability.blocking_copies:
            raise ChangeRefused("its writes are blocked no longer")
        self._node.service.release_lease()
