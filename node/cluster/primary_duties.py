"""What a primary proposes about its own shard: another in-sync set, or a successor. No I/O."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final, Protocol

from gossip.register import ChangeRefused, NoMajority
from gossip.topology import ShardView, best_successor, shard_register
from node.cluster.election import Action
from node.cluster.fitness import Fitness
from node.cluster.isolated_primary import IsolatedPrimary
from node.cluster.planned_failover import PlannedFailover
from node.cluster.primary_parts import PrimaryParts
from node.cluster.time_limits import NOMINATION_MS, SEEN_MS, STEP_MS
from node.slots.slot_register import in_sync_set, nomination

log = logging.getLogger("grapevine.cluster")

TEND_PAUSE_MS: Final = 500
RETRY_MS: Final = 200  # after a change of the in-sync set has failed


class RoleEvents(Protocol):
    """As in ShardRole."""

    wake: Callable[[], None]

    def observe(self) -> None: ...

    def react(self, actions: Sequence[Action]) -> None: ...


class PrimaryDuties:
    """Runs one such proposal at a time, and tells `role` when one has ended."""

    def __init__(self, node: PrimaryParts, fitness: Fitness, role: RoleEvents) -> None:
        self._node = node
        self._fitness = fitness
        self._role = role
        self._election = node.election
        self._service = node.service
        self._isolation = IsolatedPrimary(node)

        self._chosen = ("", 0)  # the successor and the epoch of a nomination that we could not propose
        self._hands_over = False  # a planned failover is running, even if it holds no clients yet
        self._tending_until_ms = 0  # no proposal starts before this time
        self._next_handover_ms = 0  # and no planned failover before this one
        self._changing_set = False  # a proposal of another in-sync set is running
        self._joins_until_ms = 0  # how long a successor outside the in-sync set is waited for; 0 without one

    @property
    def successor(self) -> str:
        """The replica to which this primary is to hand over; '' if there is none."""
        shard = self._election.shard
        chosen, epoch = self._chosen
        return chosen if chosen and epoch == shard.epoch else shard.successor

    def tick(self, now_ms: int) -> None:
        """Starts what is due. A node that does not lead has nothing to do."""
        self._tend(now_ms)
        self._isolation.tick(now_ms)

    def _tend(self, now_ms: int) -> None:
        """Updates the in-sync set and starts a requested handover, one proposal at a time."""
        if not self._election.leads:
            return

        # These two keep their own time, so they also run while no proposal may start.
        another_set = self._node.durability.tick(self._node.topology)
        is_ready = not self._awaits_joining(now_ms) and now_ms >= self._next_handover_ms
        if now_ms < self._tending_until_ms:
            return

        shard = self._election.shard
        is_handover_due = self.successor and is_ready and not self._hands_over
        if is_handover_due and not self._votes_first:
            failover = PlannedFailover(
                self._node,
                replace(shard, successor=self.successor),
                self._handed_over,
                self._stop_handing_over,
            )
            if not self._node.background_jobs.start_own(failover.run):
                return
            self._hands_over = True

        is_idle = not (self._hands_over or self._changing_set)
        if another_set and is_idle:
            self._tending_until_ms = now_ms + TEND_PAUSE_MS
            self._changing_set = self._node.background_jobs.start_own(lambda: self._change_in_sync(shard))
        elif not self._hands_over and (why := self._why_pass_on(shard, now_ms)):
            self._pass_on(shard, now_ms, why)

    @property
    def _votes_first(self) -> bool:
        """Whether writes wait for a vote on the set. A handover before that would end them with UNKNOWN."""
        durability = self._node.durability
        is_voting = self._changing_set and durability.quorum_wanted
        return (durability.awaits_vote or is_voting) and self._service.can_propose

    def _awaits_joining(self, now_ms: int) -> bool:
        """Whether the successor may still enter the in-sync set, as after a failover or a pause."""
        if not self.successor or self.successor in self._election.shard.in_sync:
            self._joins_until_ms = 0
            return False

        self._joins_until_ms = self._joins_until_ms or now_ms + STEP_MS
        return self._changing_set or now_ms < self._joins_until_ms

    def _why_pass_on(self, shard: ShardView, now_ms: int) -> str:
        """Why our disks make us give the shard to a replica; '' if they do not."""
        if failure := self._fitness.tier_disk.failure:
            return failure

        # With `fsync`, a successor that needs our disk for its quorum could not take writes either.
        is_needed = shard.synced and len(shard.in_sync) <= self._node.durability.copies_min
        return "" if is_needed else self._fitness.data_disk.lasting_failure(now_ms)

    def _pass_on(self, shard: ShardView, now_ms: int, why: str) -> None:
        """Hands over to a promotable replica in sync whose disks work. Without one we keep leading."""
        copies = [each for each in self._node.topology.replicas_of(shard.id) if each.id in shard.in_sync]
        successors = [
            each
            for each in copies
            if each.promotable
            and not each.last_choice
            and each.status == "alive"
            and each.id != self._node.id
        ]

        if successors and not self.successor:
            self._tending_until_ms = now_ms + TEND_PAUSE_MS
            successor = best_successor(successors)
            self._node.background_jobs.start_own(partial(self._nominate, shard, successor.id, why))

    async def _nominate(self, shard: ShardView, successor: str, why: str) -> None:
        log.warning("shard %s: %s; handing over to %s", shard.id, why, successor)
        try:
            await self.nominate(successor, shard)
        except (ChangeRefused, NoMajority) as error:
            log.info("shard %s: %s", shard.id, error)

    async def nominate(self, successor: str, shard: ShardView) -> None:
        """Makes this primary hand `shard` over. Raises as `Membership.propose`."""

        async def propose() -> None:
            await self._service.propose(shard_register(shard.id), nomination(successor, shard))

        # The proposal may be the first write that finds our disk broken. It then never ends.
        jobs = self._node.background_jobs
        is_recorded = self._service.can_propose and await jobs.within(NOMINATION_MS, propose())
        if not is_recorded:
            self._chosen = (successor, shard.epoch)
            self._role.wake()

    async def _change_in_sync(self, shard: ShardView) -> None:
        """Proposes a new in-sync set. Only one such proposal may run at a time.

        A second one would queue behind the first. The first result would then clear the record of both, and
        the second could be decided without commits waiting for its members.
        """
        try:
            wanted = self._node.durability.propose(self._node.topology)
            if wanted is None:
                return

            change = in_sync_set(
                self._node.id,
                shard,
                wanted,
                quorum=self._node.durability.quorum_wanted,
                synced=self._node.durability.synced_wanted,
            )
            decided = await self._service.propose(shard_register(shard.id), change)
        except (ChangeRefused, NoMajority) as error:
            log.info("cannot change the in-sync set of shard %s: %s", shard.id, error)
            self._tending_until_ms = self._service.now_ms() + RETRY_MS
        else:
            self._node.durability.decided(ShardView.from_data(shard.id, decided))
            self._tending_until_ms = 0

            # The handover goes by our topology, which needs a moment to show the new set.
            if self.successor in wanted:
                self._joins_until_ms = self._service.now_ms() + SEEN_MS
        finally:
            self._changing_set = False

        self._role.wake()

    def _handed_over(self, decided: ShardView) -> None:
        """Called when the voters have made our successor the primary."""
        self._node.replication.pump.release_replies()  # it follows us directly, and has all our writes
        self._node.serving.handing_over = False
        self._role.react(self._election.won(decided, self._service.now_ms()))

    def _stop_handing_over(self, pause_ms: int = 0) -> None:
        """Ends a handover, successful or not, and takes the role that the register gives us.

        Args:
            pause_ms: the time until the next attempt.
        """
        self._node.serving.handing_over = False
        self._hands_over = False
        self._chosen = ("", 0)
        self._joins_until_ms = 0
        self._service.lease_wanted = True

        # Writes that wait for a vote on the in-sync set must not wait for a pause too.
        self._tending_until_ms = 0 if self._votes_first else self._service.now_ms() + TEND_PAUSE_MS
        self._next_handover_ms = self._service.now_ms() + pause_ms

        self._role.observe()
        self._node.serving.serve_or_not()
