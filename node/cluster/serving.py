"""Tells the engine whether clients are served, held or refused. No I/O.

A primary serves only under its lease. It holds its clients where a refusal would be brief: before its first
lease, during a late renewal or a handover, and while it fetches the tag invalidations that it has missed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from node.cluster.election import Election
from node.cluster.health import ClusterHealth
from node.engine.data.tag_metadata import has_tag_metadata
from node.engine.memory.checkpoints import stop_halted
from node.engine.requests.engine import Engine
from node.halting import STOP_AFTER_MS
from node.network.background_jobs import BackgroundJobs
from node.replication.manager import ReplicationManager
from node.replication.source import SyncStage

FIRST_LEASE_MS: Final = 250  # a new primary holds clients this long for its first lease, then refuses them
LEARN_MS: Final = 250  # how long a new primary holds clients while it fetches missed tag invalidations
RELEARN_INTERVAL_MS: Final = 500
RELEARN_INTERVAL_MAX_MS: Final = 8_000
# After this many lease periods without a lease, a primary lets a replica take over.
LEASELESS_LEASES: Final = 1


class Serving:
    """The lease and the pauses of one node.

    Args:
        on_lease: called when the lease expiry in the engine has changed.

    Attributes:
        handing_over: a planned failover is holding our clients. Topology changes are ignored until it ends.
        awaits_replicas: we refuse clients, because a write would run and then not be confirmed.
        learn_missed: fetches the tag invalidations that we missed while not serving. Returns True if another
            shard answered.
    """

    def __init__(
        self,
        engine: Engine,
        replication: ReplicationManager,
        election: Election,
        health: ClusterHealth,
        jobs: BackgroundJobs,
        on_lease: Callable[[], None],
    ) -> None:
        self._engine, self._replication, self._election = engine, replication, election
        self._health, self._service = health, health.service
        self._jobs, self._on_lease = jobs, on_lease
        self.handing_over = self.awaits_replicas = False
        self._paused_until_ms = 0  # clients are paused until this time at the latest
        self._leaseless_since_ms = 0  # since when we have led without a lease; 0 otherwise
        self.learn_missed: Callable[[], Awaitable[bool]] | None = None
        self._learns = self._holds_tags = False
        self._served_until_ms = 0  # the end of our last lease
        self._late_lease_ms = 0  # the expiry of a lease whose late renewal clients are waiting for
        replication.pump.on_lease_check = self._wait_for_late_lease
        # See invariant 4 in election.py.
        replication.feeder.may_be_deposed = lambda: election.shard.quorum and not self.has_lease

    @property
    def has_lease(self) -> bool:
        """Whether the engine has a valid lease. The engine's view is the one that affects clients."""
        return not self._paused_until_ms and self._service.now_ms() < self._engine.lease_until_ms

    @property
    def clients_paused(self) -> bool:
        return self._paused_until_ms > 0

    def await_first_lease(self) -> None:
        """Holds a new primary's clients for a moment, if it has no lease yet."""
        if self._service.lease_valid_until_ms() <= self._service.now_ms():
            self.pause_clients(self._service.now_ms() + FIRST_LEASE_MS)

    def await_replicas(self) -> None:
        """With `quorum`, lets a primary that has restarted serve only once its in-sync set is back."""
        self.awaits_replicas = self._election.leads_from_disk and self._lacks_replica

    def mind_replicas(self, *, refuses_writes: bool) -> None:
        """Ends that wait. After write-quorum-timeout-ms, a replica is voted out or writes are refused."""
        if self.awaits_replicas and (refuses_writes or not self._lacks_replica):
            self.awaits_replicas = False
            self.serve_or_not()

    @property
    def _lacks_replica(self) -> bool:
        shard, replicas = self._election.shard, self._replication.feeder.source.attached()
        present = {shard.primary, *(each.member_id for each in replicas if each.stage is SyncStage.ONLINE)}
        return self._election.leads and shard.quorum and not present.issuperset(shard.in_sync)

    def pause_clients(self, until_ms: int) -> None:
        """Holds commands that would otherwise be refused briefly: during a handover, or without a lease.

        The engine's lease is set to the end of the pause. That is safe because no command runs until then.
        """
        self._paused_until_ms = until_ms
        self._engine.pause(until_ms, True)
        self.serve_or_not()

    def resume_clients(self) -> None:
        """Resumes paused clients. They are served or redirected, as our role requires."""
        if self._paused_until_ms:
            self._paused_until_ms = self._late_lease_ms = 0
            self.serve_or_not()
            self._engine.unpause()
            self._replication.pump.resume_stalled()

    def _wait_for_late_lease(self) -> None:
        """Called around the expiry of our lease. On a slow machine, holds clients until it is renewed."""
        if not self._election.leads or self.handing_over:
            return
        now_ms, lease_ms = self._service.now_ms(), self._service.lease_valid_until_ms()
        until_ms = lease_ms + self._service.lease_grace_ms()
        if until_ms > max(now_ms, lease_ms):
            self._late_lease_ms = lease_ms
            self.pause_clients(max(until_ms, self._paused_until_ms))
        elif now_ms < lease_ms:
            self._replication.pump.lease_check_ms = lease_ms

    def serve_or_not(self) -> None:
        """Gives the engine our lease, and the reason why the cluster is down, if it is."""
        engine, now_ms = self._engine, self._service.now_ms()
        lease_ms = self._service.lease_valid_until_ms() if self._election.leads else 0
        begins = lease_ms > now_ms >= self._served_until_ms
        self._note_lease(lease_ms, now_ms)
        if begins and self._begin_to_serve(now_ms):
            return
        served = lease_ms > max(now_ms, self._late_lease_ms) and not self._holds_tags
        enough = served or now_ms >= self._paused_until_ms or not self._election.leads
        if self._paused_until_ms and enough and not self.handing_over:
            self.resume_clients()
            return
        if lease_ms > now_ms or not self._election.leads:
            self._leaseless_since_ms, self._replication.feeder.no_lease = 0, ""
        # 0 would turn the lease check off. A primary without a lease gets 1, which has expired.
        until_ms = self._paused_until_ms or (max(1, lease_ms) if self._election.leads else 0)
        if until_ms != engine.lease_until_ms:
            engine.lease_until_ms = until_ms
            if not engine.cluster and until_ms > now_ms:
                engine.stale = False  # the pump set it when the last lease expired
            self._on_lease()
        if self._health.topology.replaced:
            engine.set_serving(False, b"The cluster is down: a recovery has replaced it with another one")
        elif self._election.is_returning:
            engine.set_serving(
                False, b"The cluster is down: this primary came back and looks for its newest data"
            )
        elif self.awaits_replicas:
            engine.set_serving(False, b"The cluster is down: this primary came back and awaits its replicas")
        elif not self._health.covered and not self._health.only_redirects:
            engine.set_serving(False, b"The cluster is down: some slots have no owner")
        elif not self._election.leads and not self._health.reaches_majority:
            engine.set_serving(False, b"The cluster is down: this node reaches no majority of voters")
        else:
            engine.set_serving(True)

    def _note_lease(self, lease_ms: int, now_ms: int) -> None:
        if lease_ms != self._served_until_ms:
            # Check early: a lease that ends in the middle of a turn closes that turn's connections.
            early_ms = lease_ms - self._service.config.lease_ms // 5
            self._replication.pump.lease_check_ms = early_ms if early_ms > now_ms else lease_ms
        self._served_until_ms = lease_ms

    def mind_lease(self, now_ms: int) -> None:
        """Lets a replica take over if this primary has had no lease for a while.

        A primary that cannot reach the voters may still look alive, because gossip reaches it through its
        replicas. So it disconnects them with NOLEASE, and one that reaches the voters campaigns. The voters'
        grants have expired by then, so they accept at once.
        """
        if not self._election.leads or self.handing_over or self.has_lease:
            return
        self._leaseless_since_ms = self._leaseless_since_ms or self._served_until_ms or now_ms
        timeout_ms = max(LEASELESS_LEASES * self._service.config.lease_ms, self._service.lease_grace_ms())
        if now_ms - self._leaseless_since_ms >= timeout_ms and not self._replication.feeder.no_lease:
            self._replication.feeder.send_away(
                "this primary has no lease: it cannot reach a majority of the voters"
            )

    def during_halt(self) -> None:
        """All that the role does while a long request is halted. Everything else waits for its end."""
        engine, ours = self._engine, self._election.shard
        shard = self._health.topology.shards.get(ours.id)
        if shard is None:
            return
        admitted_with_lease = self._election.leads and engine.monotonic_now_ms < engine.lease_until_ms
        lease_ms, now_ms = self._service.lease_valid_until_ms(), self._service.now_ms()
        if admitted_with_lease and shard.epoch == ours.epoch and lease_ms > engine.lease_until_ms:
            engine.lease_until_ms = lease_ms
            if now_ms < self._served_until_ms:
                self._note_lease(lease_ms, now_ms)
        primary = self._health.topology.members.get(shard.primary)
        if shard.epoch != ours.epoch or primary is None or not primary.usable:
            stop_halted(b"TRYAGAIN the request was stopped: its shard changes its primary", STOP_AFTER_MS)

    def _begin_to_serve(self, now_ms: int) -> bool:
        """Starts to fetch the tag invalidations that we missed, so that we do not serve invalidated keys.

        Returns True if clients wait for that, which they do if we have tagged keys.
        """
        if self.learn_missed is None or self._learns or not self._engine.cluster:
            return False
        self._learns = self._jobs.start_own(partial(self._learn, self.learn_missed), urgent=True)
        self._holds_tags = self._must_learn
        if self._holds_tags:
            self.pause_clients(now_ms + 2 * LEARN_MS)  # `_learn` ends the pause earlier
        return self._holds_tags

    @property
    def _must_learn(self) -> bool:
        return has_tag_metadata(self._engine.keyspace)

    async def _learn(self, learn_missed: Callable[[], Awaitable[bool]]) -> None:
        learned = False

        async def learn() -> None:
            nonlocal learned
            learned = await learn_missed()

        await self._jobs.within(LEARN_MS, learn())
        self._holds_tags = False
        self.serve_or_not()
        pause_ms = RELEARN_INTERVAL_MS
        while not learned and self._election.leads:
            await self._jobs.pause(pause_ms)
            await learn()
            # Silent shards may be overloaded. Without tagged keys, nothing stale is served meanwhile.
            pause_ms = RELEARN_INTERVAL_MS if self._must_learn else min(2 * pause_ms, RELEARN_INTERVAL_MAX_MS)
        self._learns = False
