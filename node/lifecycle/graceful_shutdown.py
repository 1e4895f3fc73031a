"""Graceful shutdown on SIGTERM, SIGINT or SHUTDOWN: the node hands its work over before it exits.

    a primary with an in-sync replica   hands its shard over, as with CLUSTER FAILOVER; redirects its clients
                                        for a moment, then closes their connections
    a primary whose replicas all lag    first pauses writes, and waits while one connects or comes closer
    any other primary                   pauses writes until its online replicas have caught up
    a replica                           disconnects: its primary continues without it. With `quorum` it
                                        first confirms the writes that have run, while new ones wait
    every member                        stays while the majority depends on it (gossip/vote_handover.py)

The primary writes the successor into the shard's register. Its normal duties (primary_duties.py,
planned_failover.py) do the rest, so all handovers take the same path. A replica that is shutting down leaves
its primary before its last save (ReplicationManager.freeze), so a handover to it is called off. If the vote
is too far along for that, it leads, and hands the shard on.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import MemberView, ShardView, best_successor
from node.cluster.election import ElectionState
from node.cluster.time_limits import SEEN_MS
from node.engine.requests.rate_limits import suspend_limits
from node.network.background_jobs import pause
from node.replication.failover_command import FOREVER_MS
from node.replication.last_writes import LastWrites
from node.replication.source import Replica, SyncStage

if TYPE_CHECKING:
    from node.cluster.shard_role import ShardRole
    from node.engine.requests.engine import Engine
    from node.replication.manager import ReplicationManager

log = logging.getLogger("grapevine.cluster")

POLL_INTERVAL_MS: Final = 2
GIVE_AWAY_MS: Final = 3000  # after that, writes wait: the shutdown may end before the handover does
PROGRESS_MS: Final = 20_000  # later steps of a handover do not prolong the shutdown: they may be retries
# Time for active clients to get MOVED. The others find their connection closed, and lose nothing.
REDIRECT_MS: Final = 100
NEAR_MS: Final = 250  # a replica that catches up in this time gets the shard without an earlier pause
LAGGING_MS: Final = 1000  # one that disconnects sooner is shutting down with us
FOLLOW_MS: Final = 1000  # for the replicas to connect to a new primary
CONFIRM_MS: Final = 1000  # for the primary to let a replica go


class Departure:
    """One attempt of a node to leave its work to others.

    Args:
        shard_role: None for a stand-alone node.
        on_progress: called when a replica has come closer to the last write, while none has it, and
            after each step of the handover.

    Attributes:
        loss: after `run`, why a failover may lose acknowledged writes of our shard; '' if it does not.
    """

    def __init__(
        self,
        engine: Engine,
        replication: ReplicationManager,
        shard_role: ShardRole | None,
        on_progress: Callable[[], None] = lambda: None,
    ) -> None:
        self.loss = ""
        self._engine = engine
        self._replication = replication
        self._feeder = replication.feeder
        self._shard_role = shard_role
        self._on_progress = on_progress
        self._pause = pause if shard_role is None else shard_role.background_jobs.pause

    async def run(self, *, keeps_vote: bool = False) -> None:
        """Returns when the process may exit. It may never return, so the caller sets a deadline.

        Args:
            keeps_vote: the whole cluster is known to stop.
        """
        if self._shard_role is None or keeps_vote:
            await self._leave_data()
            await self._confirm_writes()
            return

        service = self._shard_role.service
        service.set_stopping(True)
        await self._leave_data()
        is_replica = not self._shard_role.election.leads
        try:
            await self._confirm_writes()
        finally:
            if self._replication.ending:  # not after SHUTDOWN ABORT, which has resumed replication
                self._replication.freeze()  # or our primary could hand the shard to us while we wait

        if is_replica:
            await self._shard_role.background_jobs.within(GIVE_AWAY_MS, self._until_voted(self._shard_role))
            if self._shard_role.election.leads:
                await self._leave_data()

        progress = _VotingProgress(self._shard_role, self._on_progress)
        while not service.may_stop:
            progress.check()
            await self._pause(POLL_INTERVAL_MS)

    async def _until_voted(self, role: ShardRole) -> None:
        """Waits while a vote may still make us the primary of an epoch that the other copies miss."""
        while _staying_copies(role):
            shard = role.topology.shards.get(role.election.shard.id, role.election.shard)
            is_named = role.id in (shard.successor, shard.primary) and role.election.follows
            if not (is_named or role.election.forced or role.election.state is ElectionState.STANDING):
                return
            await self._pause(POLL_INTERVAL_MS)

    async def _until_followed(self, role: ShardRole) -> None:
        """Right after a promotion, waits for a replica. Only a copy of our epoch can be elected after us."""
        record = next((each for each in reversed(role.election.failover_records) if each.won), None)
        while record is not None and role.service.now_ms() < record.decided_ms + FOLLOW_MS:
            others = _staying_copies(role)
            online = {each.member_id for each in self._heirs() if each.stage is SyncStage.ONLINE}
            if not others or others & online:
                return
            await self._pause(POLL_INTERVAL_MS)

    async def _confirm_writes(self) -> None:
        """With `quorum`, a write that has run at our primary may get its reply only if we confirm it."""
        role = self._shard_role
        if role is not None and role.election.shard.quorum:
            self._replication.replicator.ask_to_leave()
            await role.background_jobs.within(CONFIRM_MS, self._until_let_go())

    async def _until_let_go(self) -> None:
        while self._replication.replicator.session is not None:
            await self._pause(POLL_INTERVAL_MS)

    async def _leave_data(self) -> None:
        replication, role = self._replication, self._shard_role
        replication.ending = True
        if role is not None and role.election.leads:
            await self._until_followed(role)
            is_near = await role.background_jobs.within(NEAR_MS, self._until_safe(self._last_writes()))
            if not is_near or self._expected():
                log.info("no replica has the last writes: new ones wait until one has caught up")
                await self._pass_writes_on()
            await self._hand_over(role)
        if not replication.is_replica:
            await self._drain()
            # A replica that has just crashed must be voted out before the last writes get their replies.
            holds_replies = self._engine.gate.waiting_count > 0
            while holds_replies and role is not None and role.durability.expects_commit:
                await self._pause(POLL_INTERVAL_MS)
            for member in self._absent():
                log.warning("replica %s is not connected, and may lack the last writes", member.id)

    async def _hand_over(self, role: ShardRole) -> None:
        giving_away = _GivingAway(role, self._on_progress)
        if not await role.background_jobs.within(GIVE_AWAY_MS, giving_away.run()):
            if role.election.leads and not role.handing_over:
                await self._pass_writes_on()
            self._engine.pause(FOREVER_MS, False, "shutdown")
            await giving_away.run(needs_voters=True)
        if not role.election.leads:
            self._on_progress()
            self._resume_writes()
            await role.background_jobs.pause(REDIRECT_MS)

    def _absent(self) -> list[MemberView]:
        """Our shard's replicas, if none is connected and none is known to have all acknowledged writes."""
        role = self._shard_role
        if role is None or not role.election.leads or role.election.shard.quorum:
            return []
        replicas = role.topology.replicas_of(role.election.shard.id)
        connected = {each.member_id for each in self._feeder.source.attached()}
        if any(each.id in connected or max(0, each.offset) >= self._engine.gate.written for each in replicas):
            return []
        return list(replicas)

    def _expected(self) -> list[MemberView]:
        """The absent replicas that would be elected. One that has just left in sync is stopping with us."""
        role = self._shard_role
        running = [each for each in self._absent() if each.status == "alive" and each.promotable]
        return [each for each in running if role is not None and role.durability.has_lagged(each.id)]

    async def _until_connected(self) -> None:
        try:
            while self._expected():
                await self._pause(POLL_INTERVAL_MS)
        finally:
            if expected := self._expected():
                self.loss = f"replica {expected[0].host}:{expected[0].port} runs, but is not connected"

    def _heirs(self) -> list[Replica]:
        """The replicas that may lead after us; without any, all that read the stream."""
        attached = [each for each in self._feeder.source.attached() if not each.plain_sync]
        members = {} if self._shard_role is None else self._shard_role.topology.members
        ours = [each for each in attached if each.member_id in members]
        promotable = [each for each in ours if members[each.member_id].promotable]
        return promotable or ours or [each for each in attached if each.stage is SyncStage.ONLINE]

    def _last_writes(self) -> LastWrites:
        # The question is a part of the stream. A replica that has stopped before us would lack it, and our
        # next start has no backlog to send it from.
        if any(self._feeder.source.attached()):
            self._feeder.ask_offsets()
        return LastWrites(self._heirs(), self._replication.offset)

    def _has_heir(self, writes: LastWrites) -> bool:
        return any(each.session_id in self._feeder.source.replicas for each in writes.heirs)

    async def _until_safe(self, writes: LastWrites) -> None:
        while not writes.are_safe and self._has_heir(writes):
            if writes.have_advanced(self._feeder.lags()):
                self._on_progress()
            await self._pause(POLL_INTERVAL_MS)

    async def _pass_writes_on(self) -> None:
        """Pauses writes, and waits until one heir has them all."""
        self._engine.pause(FOREVER_MS, False, "shutdown")
        await self._until_connected()
        writes, role = self._last_writes(), self._shard_role
        if role is None or role.election.shard.quorum or not any(each.member_id for each in writes.heirs):
            await self._until_safe(writes)  # no failover follows, or it loses no acknowledged write
            return
        began_ms, written_offset = role.service.now_ms(), self._engine.gate.written
        try:
            await self._until_safe(writes)
        finally:
            if self._has_heir(writes) or role.service.now_ms() - began_ms >= LAGGING_MS:
                self.loss = writes.loss(written_offset)

    def _resume_writes(self) -> None:
        """After a handover, the writers that have waited are redirected."""
        self.loss = ""  # a heir that we had given up may have returned
        self._engine.unpause("shutdown")
        suspend_limits(self._engine)
        self._replication.pump.resume_stalled()

    async def _drain(self) -> None:
        """Waits until every online replica has all writes. Logs those that are behind at the deadline."""
        source, offset = self._feeder.source, self._replication.offset
        try:
            await self._pass_writes_on()
            while source.behind(offset):
                await self._pause(POLL_INTERVAL_MS)
        finally:
            for replica in source.behind(offset):
                where, lacks = f"{replica.address}:{replica.port}", offset - replica.ack_offset
                log.warning("replica %s has not confirmed the last %d bytes", where, lacks)


def _staying_copies(role: ShardRole) -> set[str]:
    """The other members that could lead our shard and do not stop. A primary that hands over may be one."""
    shard_id = role.election.shard.id
    copies = (role.topology.primary_of(shard_id), *role.topology.replicas_of(shard_id))
    running = {each.id for each in copies if each and each.status == "alive" and each.promotable}
    return {each for each in running - {role.id} if not role.service.core.is_stopping(each)}


async def hand_over(shard_role: ShardRole) -> None:
    """Hands this primary's shard to an in-sync replica, if one takes it within GIVE_AWAY_MS."""
    await shard_role.background_jobs.within(GIVE_AWAY_MS, _GivingAway(shard_role).run())
    if not shard_role.election.leads:
        await shard_role.background_jobs.pause(REDIRECT_MS)


class _VotingProgress:
    """Reports each vote that we get or cast, and each step of a handover, for PROGRESS_MS."""

    def __init__(self, role: ShardRole, on_progress: Callable[[], None]) -> None:
        self._role, self._on_progress = role, on_progress
        self._until_ms = role.service.now_ms() + PROGRESS_MS
        self._seen = self._position()

    def _position(self) -> tuple[int, int, str, bool]:
        role, registers = self._role, self._role.service.core.voting.registers
        return registers.answer_count, registers.serial, role.duties.successor, role.handing_over

    def check(self) -> None:
        position = self._position()
        if position != self._seen and self._role.service.now_ms() < self._until_ms:
            self._seen = position
            self._on_progress()


class _GivingAway:
    """Nominates successors until another member leads our shard, or no candidate is left."""

    def __init__(self, shard_role: ShardRole, on_progress: Callable[[], None] = lambda: None) -> None:
        self._shard_role = shard_role
        self._progress = _VotingProgress(shard_role, on_progress)
        self._tried: set[str] = set()
        self._asking = False  # a nomination is being proposed to the voters

    async def run(self, *, needs_voters: bool = False) -> None:
        """Can continue after a cancelled call. `needs_voters`: gives up if their majority is dead."""
        shard_role = self._shard_role
        while shard_role.election.leads:
            self._progress.check()
            if needs_voters and not (shard_role.reaches_majority or self._has_voters()):
                log.info("shard %s: no majority is left for a handover", shard_role.election.shard.id)
                return
            if not self._go_on(shard_role.election.shard):
                log.info("shard %s: no copy in sync could take over", shard_role.election.shard.id)
                return
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)
        while shard_role.serving.clients_paused:
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)

    def _has_voters(self) -> bool:
        topology = self._shard_role.topology
        voters = (topology.members.get(each) for each in topology.voter_set.everyone())
        return topology.voter_set.has_quorum([each.id for each in voters if each and each.usable])

    def _go_on(self, shard: ShardView) -> bool:
        """Nominates the next successor if needed. Returns False when no candidate is left."""
        if self._shard_role.handing_over:  # a promoted successor has closed its link, so check the topology
            successor = self._shard_role.topology.members.get(self._shard_role.duties.successor)
            return successor is not None and successor.usable and not self._has_stopped_last(successor)
        copies = self._copies(shard)
        if self._asking or self._shard_role.duties.successor in copies:
            return bool(copies)  # in a full shutdown, the replicas and the voters are all gone
        successors = [name for name in copies if name in shard.in_sync and name not in self._tried]
        if successors:
            members = self._shard_role.topology.members
            successor_id = best_successor(
                replace(members[name], offset=copies[name]) for name in successors
            ).id
            self._tried.add(successor_id)
            self._asking = self._shard_role.background_jobs.start_own(
                partial(self._nominate, shard, successor_id), urgent=True
            )
        coming = copies.keys() - self._tried  # just caught up, and about to enter the in-sync set
        return self._asking or bool(coming)

    def _has_stopped_last(self, successor: MemberView) -> bool:
        """Whether it has exited, and no copy stays. With the voters gone, gossip is slow to call it dead."""
        has_exited = successor.status == "suspect" and self._shard_role.service.core.is_stopping(successor.id)
        return has_exited and not _staying_copies(self._shard_role)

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
            await self._shard_role.duties.nominate(successor, shard)
            await self._shard_role.background_jobs.within(SEEN_MS, self._until_seen(successor))
        except (ChangeRefused, NoMajority) as error:
            log.info("shard %s: %s", shard.id, error)
            if isinstance(error, NoMajority):  # that says nothing about this successor
                self._tried.discard(successor)
        finally:
            self._asking = False

    async def _until_seen(self, successor: str) -> None:
        """Waits until the local topology shows the nomination, since the primary acts only on that view."""
        shard_role = self._shard_role
        shard_role.observe()
        while shard_role.election.leads and shard_role.duties.successor != successor:
            await shard_role.background_jobs.pause(POLL_INTERVAL_MS)
            shard_role.observe()
        shard_role.wake()
