"""Graceful shutdown on SIGTERM, SIGINT or SHUTDOWN: the node hands its work over before it exits.

    a primary with an in-sync replica   hands its shard over, as with CLUSTER FAILOVER; redirects its clients
                                        for a moment, then closes their connections
    any other primary                   pauses writes until its online replicas have caught up
    a replica                           disconnects: its primary continues without it

The primary writes the successor into the shard's register. Its normal duties (shard_role.py,
planned_failover.py) do the rest, so all handovers take the same path. A replica that is shutting down leaves
its primary before its last save (ReplicationManager.freeze), so a handover to it is called off.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView
from node.cluster.planned_failover import SEEN_MS
from node.replication.source import SyncStage

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.replication.manager import ReplicationManager

log = logging.getLogger("grapevine.cluster")

POLL_INTERVAL_MS: Final = 2
GIVE_AWAY_MS: Final = 3000  # after that, replicas only catch up, and elect a primary once we have exited
# Time for active clients to get MOVED. The others find their connection closed, and lose nothing.
REDIRECT_MS: Final = 100


async def depart(replication: ReplicationManager, shard_role: ShardRole | None) -> None:
    """Returns when the process may exit. It may never return, so the caller sets a deadline.

    Args:
        shard_role: None for a stand-alone node.
    """
    replication.ending = True
    if shard_role is not None and shard_role.election.leads:
        await hand_over(shard_role)
    await replication.drain()


async def hand_over(shard_role: ShardRole) -> None:
    """Hands this primary's shard to an in-sync replica, if one takes it within GIVE_AWAY_MS."""
    await shard_role.background_jobs.within(GIVE_AWAY_MS, _GivingAway(shard_role).run())
    if not shard_role.election.leads:
        await shard_role.background_jobs.pause(REDIRECT_MS)


class _GivingAway:
    """Nominates successors until another member leads our shard, or no candidate is left."""

    def __init__(self, shard_role: ShardRole) -> None:
        self._shard_role = shard_role
        self._tried: set[str] = set()
        self._asking = False  # a nomination is being proposed to the voters

    async def run(self) -> None:
        shard_role = self._shard_role
        while shard_role.election.leads:
            if not self._go_on(shard_role.election.shard):
                log.info("shard %s: no copy in sync could take over", shard_role.election.shard.id)
                return
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)
        while shard_role.clients_paused:
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)

    def _go_on(self, shard: ShardView) -> bool:
        """Nominates the next successor if needed. Returns False when no candidate is left."""
        if self._shard_role.handing_over:  # a promoted successor has closed its link, so check the topology
            successor = self._shard_role.topology.members.get(self._shard_role.successor)
            return successor is not None and successor.usable
        copies = self._copies(shard)
        if self._asking or self._shard_role.successor in copies:
            return bool(copies)  # in a full shutdown, the replicas and the voters are all gone
        successors = [name for name in copies if name in shard.in_sync and name not in self._tried]
        if successors:
            successor_id = max(successors, key=lambda name: (copies[name], name))
            self._tried.add(successor_id)
            self._asking = self._shard_role.background_jobs.start_own(
                partial(self._nominate, shard, successor_id), urgent=True
            )
        coming = copies.keys() - self._tried  # just caught up, and about to enter the in-sync set
        return self._asking or bool(coming)

    def _copies(self, shard: ShardView) -> dict[str, int]:
        """The acknowledged offset of each online replica that could take over, by member id."""
        members = self._shard_role.topology.members
        return {
            replica.member_id: replica.ack_offset
            for replica in self._shard_role.replication.feeder.source.attached()
            if replica.stage is SyncStage.ONLINE
            and replica.shard_id == shard.id
            and replica.member_id in members
            and members[replica.member_id].usable
            and (members[replica.member_id].promotable or replica.member_id == shard.successor)
        }

    async def _nominate(self, shard: ShardView, successor: str) -> None:
        log.info("handing shard %s over to %s before shutdown", shard.id, successor)
        try:
            await self._shard_role.nominate(successor, shard)
            await self._shard_role.background_jobs.within(SEEN_MS, self._until_seen(successor))
        except (ChangeRefused, NoMajority) as error:
            log.info("shard %s: %s", shard.id, error)
        finally:
            self._asking = False

    async def _until_seen(self, successor: str) -> None:
        """Waits until the local topology shows the nomination, since the primary acts only on that view."""
        shard_role = self._shard_role
        shard_role.observe()
        while shard_role.election.leads and shard_role.successor != successor:
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)
            shard_role.observe()
        shard_role.wake()
