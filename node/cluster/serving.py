"""Tells the engine whether clients are served, held or refused. No I/O.

A primary serves only under its lease. When the lease lapses, the primary cannot know whether it is replaced,
so it holds requests, blocked clients and unsent replies, and leaves its data as it is. A new lease in the
same epoch proves that no other node has led, and releases them all. A higher epoch or `cluster-node-timeout`
ends the wait: requests are redirected or refused, and clients with an unsent reply are closed.

If the voters do not answer, the primary counts as out of reach. A client that closes then has probably timed
out and will repeat, so its held requests are dropped. A primary that has only stood still gets its next lease
at once, and drops nothing.
"""

from __future__ import annotations

import enum
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final

from node.cluster.election import Election
from node.cluster.health import ClusterHealth
from node.cluster.patience import STEP_MS_MAX
from node.cluster.proxy_connections import ProxyConnections
from node.engine.data.tag_metadata import has_tag_metadata
from node.engine.memory.checkpoints import stop_halted
from node.engine.requests.engine import Engine
from node.halting import STOP_AFTER_MS
from node.network.background_jobs import BackgroundJobs
from node.replication.failover_command import FOREVER_MS
from node.replication.manager import ReplicationManager
from node.replication.source import SyncStage

LEARN_MS: Final = 250  # how long a new primary holds clients while it fetches missed tag invalidations
RELEARN_INTERVAL_MS: Final = 500
RELEARN_INTERVAL_MAX_MS: Final = 8_000


class State(enum.Enum):
    """What a node knows about its right to serve."""

    LEADING = "a primary with a lease"
    LEARNING = "a primary with a new lease, which fetches the tag invalidations that it has missed"
    HANDING_OVER = "a primary in a planned failover"
    LAPSED = "a primary that waits for its first or next lease"
    FOLLOWING = "any other node, in contact with a majority of the voters"
    OUT_OF_TOUCH = "such a node that waits for that contact"
    CUT_OFF = "either wait has lasted for cluster-node-timeout, and clients are refused"


class Held(enum.Enum):
    """The requests that wait."""

    NONE = enum.auto()
    DATA = enum.auto()  # INFO, probes and the handshakes of replicas are answered
    ALL = enum.auto()


class Replies(enum.Enum):
    """What becomes of the replies that had not left when a lease ended."""

    SEND = enum.auto()
    KEEP = enum.auto()
    DROP = enum.auto()


TABLE: Final[Mapping[State, tuple[Held, Replies]]] = {
    State.LEADING: (Held.NONE, Replies.SEND),
    State.LEARNING: (Held.ALL, Replies.SEND),
    State.HANDING_OVER: (Held.ALL, Replies.KEEP),
    State.LAPSED: (Held.DATA, Replies.KEEP),
    State.FOLLOWING: (Held.NONE, Replies.DROP),
    State.OUT_OF_TOUCH: (Held.DATA, Replies.DROP),
    State.CUT_OFF: (Held.NONE, Replies.DROP),
}


class Serving:
    """The lease and the pauses of one node.

    Args:
        on_lease: called when the lease expiry in the engine has changed.

    Attributes:
        state: as of the last `serve_or_not`.
        handing_over: a planned failover is holding our clients. Topology changes are ignored until it ends.
            Call `serve_or_not` after a change.
        refuses_relays: a planned failover wants the routers to hold the clients of their primary endpoints.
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
        self._engine = engine
        self._replication = replication
        self._election = election
        self._health = health
        self._service = health.service
        self._jobs = jobs
        self._on_lease = on_lease

        self.handing_over = False
        self.refuses_relays = False
        self.awaits_replicas = False
        self.state = State.FOLLOWING
        self._held = Held.NONE  # what the engine has last been told to hold
        self._epoch = 0  # of the replies that the pump may withhold
        self._leaseless_since_ms = 0  # when we noticed that we lead without a lease; 0 otherwise
        self._unanswered_ms = 0  # for how long we have run and waited for a lease since then
        self._judged_ms = 0  # the time of `state`

        self.proxies = ProxyConnections(replication.pump.sessions)
        self.learn_missed: Callable[[], Awaitable[bool]] | None = None
        self._learns = False  # a job fetches the missed tag invalidations
        self._holds_tags = False  # and clients wait for it
        self._served_until_ms = 0  # the end of our last lease

        replication.pump.on_lease_check = self.serve_or_not
        # See invariant 4 in election.py.
        replication.feeder.may_be_deposed = lambda: election.shard.quorum and not self.has_lease

    @property
    def has_lease(self) -> bool:
        """Whether the engine has a valid lease. The engine's view is the one that affects clients."""
        return self.state is State.LEADING and self._service.now_ms() < self._engine.lease_until_ms

    @property
    def clients_paused(self) -> bool:
        """Whether clients wait for a step of our own, and not for the voters."""
        return self._held is Held.ALL

    def await_replicas(self) -> None:
        """With `quorum`, lets a primary that has restarted serve only once its in-sync set is back."""
        self.awaits_replicas = self._election.leads_from_disk and self._lacks_replica

    def mind_replicas(self, *, refuses_writes: bool) -> None:
        """Ends that wait. After write-quorum-timeout-ms, a replica is voted out or writes are refused."""
        if not self.awaits_replicas:
            return

        if refuses_writes or not self._lacks_replica:
            self.awaits_replicas = False
            self.serve_or_not()

    @property
    def _lacks_replica(self) -> bool:
        shard = self._election.shard
        replicas = self._replication.feeder.source.attached()
        present = {shard.primary, *(each.member_id for each in replicas if each.stage is SyncStage.ONLINE)}
        return self._election.leads and shard.quorum and not present.issuperset(shard.in_sync)

    def serve_or_not(self) -> None:
        """Works out the state, and applies its row of TABLE."""
        now_ms = self._service.now_ms()
        lease_ms = self._service.lease_valid_until_ms() if self._election.leads else 0

        # Tags may have been invalidated without us while we had no lease.
        is_lease_after_gap = lease_ms > now_ms >= self._served_until_ms
        self._note_lease(lease_ms, now_ms)
        if is_lease_after_gap:
            self._begin_to_learn()

        self._mind_closed_clients(now_ms)
        self.state = self._state_at(lease_ms, now_ms)
        held, replies = TABLE[self.state]

        self._give_lease(lease_ms, now_ms)
        if why := self._why_down():
            self._engine.set_serving(False, b"The cluster is down: " + why)
        else:
            self._engine.set_serving(True)

        self._mind_stream()
        # Clients are released last, so that their requests meet the new state.
        self._settle(replies)
        self._hold(held)

    def _mind_closed_clients(self, now_ms: int) -> None:
        """It goes by the state until now, so that it runs a last time before the clients are released."""
        step_ms = now_ms - self._judged_ms
        self._judged_ms = now_ms
        if self.state is not State.LAPSED:
            self._unanswered_ms = 0
            return

        # In a longer step we stood still ourselves, which says nothing about the voters.
        if step_ms <= STEP_MS_MAX:
            self._unanswered_ms += step_ms
        if self._unanswered_ms >= self._service.config.lease_ms // 2:
            self.drop_abandoned_writes("it has left while this primary had no lease")

    def drop_abandoned_writes(self, reason: str) -> None:
        """Drops the held writes of the clients that have closed, here or at a proxy. They may repeat them."""
        self._replication.pump.drop_closed_clients(reason)
        self.proxies.fence_all()

    def _mind_stream(self) -> None:
        """What we add to the stream after a successor's promotion forks it, and costs full syncs."""
        feeder = self._replication.feeder
        feeder.may_have_successor = self.state in (State.LAPSED, State.HANDING_OVER)
        if not feeder.may_have_successor:
            feeder.unseal(leads=self._election.leads)

    def _note_lease(self, lease_ms: int, now_ms: int) -> None:
        self._served_until_ms = lease_ms
        self._replication.pump.lease_check_ms = lease_ms if lease_ms > now_ms else 0

        needs_lease = self._election.leads and not self.handing_over
        if lease_ms > now_ms or not needs_lease:
            self._leaseless_since_ms = 0
            self._replication.feeder.no_lease = ""
        elif not self._leaseless_since_ms:  # not the lease's end: after a pause we have not asked yet
            self._leaseless_since_ms = now_ms

    def _state_at(self, lease_ms: int, now_ms: int) -> State:
        health = self._health
        if self.handing_over:
            return State.HANDING_OVER
        if lease_ms > now_ms:
            return State.LEARNING if self._holds_tags else State.LEADING

        if self._election.leads:
            limit_ms = max(health.node_timeout_ms, self._service.config.lease_ms)  # a first lease takes time
            is_overdue = now_ms - self._leaseless_since_ms >= limit_ms
            return State.CUT_OFF if is_overdue or health.topology.replaced else State.LAPSED

        # The replicas of a group serve reads without the voters, as those of a stand-alone Redis do.
        if health.reaches_majority or not self._engine.cluster:
            return State.FOLLOWING
        return State.CUT_OFF if health.is_cut_off else State.OUT_OF_TOUCH

    def _give_lease(self, lease_ms: int, now_ms: int) -> None:
        engine = self._engine

        # 0 would turn the lease check off. A primary without a lease gets 1, which has expired.
        until_ms = max(1, lease_ms) if self._election.leads else 0
        if until_ms != engine.lease_until_ms:
            engine.lease_until_ms = until_ms
            if not engine.cluster and until_ms > now_ms:
                engine.stale = False  # the pump set it when we were cut off
            self._on_lease()

    def _why_down(self) -> bytes:
        """Why every request for data is refused; b'' if that is not so. The engine itself checks a lease."""
        if self._health.topology.replaced:
            return b"a recovery has replaced it with another one"
        if self._election.is_returning:
            return b"this primary came back and looks for its newest data"
        if self.awaits_replicas:
            return b"this primary came back and awaits its replicas"
        if not self._health.covered and not self._health.only_redirects:
            return b"some slots have no owner"
        if not self._election.leads and not self._health.reaches_majority:
            return b"this node reaches no majority of voters"
        return b""

    def _settle(self, replies: Replies) -> None:
        # After a change of the epoch another node may have led, and may lack the writes that they confirm.
        is_new_epoch = self._epoch != self._election.shard.epoch
        self._epoch = self._election.shard.epoch

        if replies is Replies.DROP or is_new_epoch:
            self._replication.pump.drop_replies()
        elif replies is Replies.SEND:
            self._replication.pump.release_replies()

    def _hold(self, held: Held) -> None:
        before = self._held
        self._held = held
        if held is before:
            return

        self._engine.unpause()
        if held is not Held.NONE:
            self._engine.pause(FOREVER_MS, held is Held.ALL)

        if before is not Held.NONE:
            self._replication.pump.resume_stalled()

    def mind_lease(self, now_ms: int, patience_ms: int) -> None:
        """Lets a replica take over if this primary has had no lease for `patience_ms`, or one lease at least.

        A primary that cannot reach the voters may still look alive, because gossip reaches it through its
        replicas. So it disconnects them with NOLEASE, and one that reaches the voters campaigns.
        """
        if not self._leaseless_since_ms or self._replication.feeder.no_lease:
            return

        if now_ms - self._leaseless_since_ms >= max(self._service.config.lease_ms, patience_ms):
            self._replication.feeder.send_away(
                "this primary has no lease: it cannot reach a majority of the voters"
            )

    def during_halt(self) -> None:
        """All that the role does while a long request is halted. Everything else waits for its end."""
        engine = self._engine
        ours = self._election.shard
        shard = self._health.topology.shards.get(ours.id)
        if shard is None:
            return

        # The request gets our renewals, because its reply is UNKNOWN if the engine's lease ends first.
        admitted_with_lease = self._election.leads and engine.monotonic_now_ms < engine.lease_until_ms
        lease_ms = self._service.lease_valid_until_ms()
        now_ms = self._service.now_ms()
        is_renewed = shard.epoch == ours.epoch and lease_ms > engine.lease_until_ms
        if admitted_with_lease and is_renewed:
            engine.lease_until_ms = lease_ms
            # After a gap, `serve_or_not` must still see it, and fetch the missed tag invalidations.
            if now_ms < self._served_until_ms:
                self._note_lease(lease_ms, now_ms)

        primary = self._health.topology.members.get(shard.primary)
        has_failed = primary is None or not primary.usable
        if shard.epoch != ours.epoch or has_failed:
            stop_halted(b"TRYAGAIN the request was stopped: its shard changes its primary", STOP_AFTER_MS)

    def _begin_to_learn(self) -> None:
        """Starts to fetch the tag invalidations that we missed, so that we do not serve invalidated keys.

        Clients wait for that if we have tagged keys.
        """
        if self.learn_missed is None or self._learns or not self._engine.cluster:
            return
        self._learns = self._jobs.start_own(partial(self._learn, self.learn_missed), urgent=True)
        self._holds_tags = self._learns and self._must_learn

    @property
    def _must_learn(self) -> bool:
        return has_tag_metadata(self._engine.keyspace)

    async def _learn(self, learn_missed: Callable[[], Awaitable[bool]]) -> None:
        learned = False

        async def learn() -> None:
            nonlocal learned
            learned = await learn_missed()

        # Clients wait only for the first attempt, and only briefly.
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
