"""Applies this node's role in its shard: whether it serves, leads or replicates. No I/O.

    topology changed --> Election --actions--> replication: replicate, stop, lead
    lease moved             ^                  proposals (which return as won or failed)
    link broken, up         |                  engine: routes, role, whether clients are served or wait
    tick  ------------------+

Every method that is not `async` is atomic, so the engine never sees half of a change. The engine learns of a
lost leadership first, before any other step. It learns of a won leadership only after replication has
switched over.

The driver (member_node.py, or the simulator) calls `observe` when the topology has changed. It calls `tick`
at the time that the last tick returned, and after `wake`. It also runs the jobs: coroutines that wait for
proposals.

This module decides nothing itself. The register names the primary, election.py decides when to propose a
change, and the lease limits how long the primary serves.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from gossip.member_role import MemberRole
from gossip.membership import Membership
from gossip.register import ChangeRefused, NoMajority
from gossip.timer_alignment import IDLE_BEAT_MS, next_beat_ms
from gossip.topology import MemberView, ShardView, best_successor, shard_register
from node.cluster.disk_health import DISTRUST_MAX_MS, DiskHealth
from node.cluster.durability import Durability
from node.cluster.election import (
    Action,
    Detach,
    Election,
    Lead,
    Propose,
    Replicate,
    StopStream,
    Withhold,
)
from node.cluster.endpoints import client_port
from node.cluster.failover_log import FailoverLog
from node.cluster.failover_record import UNKNOWN
from node.cluster.health import ClusterHealth
from node.cluster.isolated_primary import IsolatedPrimary
from node.cluster.planned_failover import PAUSE_MS, POLL_INTERVAL_MS, SEEN_MS, PlannedFailover
from node.cluster.replica_migration import ReplicaMigration
from node.cluster.replies import free_shard_id
from node.cluster.shard_register import promotion, renewal
from node.config.config import Config
from node.engine.data.tag_metadata import has_tag_metadata
from node.engine.memory.checkpoints import stop_halted, when_open
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.halting import STOP_AFTER_MS
from node.persistence.data_files import DataFiles
from node.replication.actions import Cause, Report, Target
from node.replication.events import ReplicationListener
from node.replication.manager import ReplicationManager
from node.slots.misplaced_keys import MisplacedKeys
from node.slots.reconciler import Reconciler
from node.slots.routes import Routes
from node.slots.setslot import ManualMoves
from node.slots.slot_migrations import SlotMigrations
from node.slots.slot_register import founding, in_sync_set, nomination
from node.version import is_at_least
from node.write_refusals import WriteRefusals

if TYPE_CHECKING:
    from node.cluster.background_jobs import BackgroundJobs

log = logging.getLogger("grapevine.cluster")

# The interval between probes for copies, and before retrying a change of the in-sync set.
TICK_MS: Final = 200
SAYS_RELEASED_SINCE: Final = (0, 7)
JOIN_SET_MS: Final = 2_000  # a replica that has just caught up is voted into the in-sync set in this time
TEND_PAUSE_MS: Final = 500
FIRST_LEASE_MS: Final = 250  # a new primary holds clients this long for its first lease, then refuses them
LEARN_MS: Final = 250  # how long a new primary holds clients while it fetches missed tag invalidations
RELEARN_INTERVAL_MS: Final = 500
RELEARN_INTERVAL_MAX_MS: Final = 8_000
# After this many lease periods without a lease, a primary lets a replica take over.
LEASELESS_LEASES: Final = 1


class ShardRole(ClusterHealth, MemberRole, ReplicationListener):
    """Connects one node's election with its replication, lease and slots.

    Args:
        engine, replication, service, config: the node's own.
        rng: random source for waiting times.
        background_jobs: runs the coroutines.
        refusals: the reasons to refuse writes; this role adds "too few copies".
        migrate: makes this node a replica of the given primary, or removes it from its shard ('').
        on_lease: called when the lease expiry in the engine has changed.

    Attributes:
        wake: called when `tick` must run earlier than it last returned. The driver sets it.
        on_route: called when our role, our slots or another decision may have changed.
        files: this node's data on disk. The driver sets it.
        handing_over: a planned failover is holding our clients. Topology changes are ignored until it ends.
        learn_missed: fetches the tag invalidations that we missed while not serving. Returns True if another
            shard answered.
    """

    def __init__(
        self,
        engine: Engine,
        replication: ReplicationManager,
        service: Membership,
        config: Config,
        rng: random.Random,
        background_jobs: BackgroundJobs,
        refusals: WriteRefusals,
        *,
        migrate: Callable[[str], Awaitable[None]],
        on_lease: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__(service, full_coverage=config.flag("cluster-require-full-coverage"))
        self.engine = engine
        self.replication = replication
        self.copy = replication.copy
        self.election = Election(service.id, random.Random(rng.getrandbits(64)), copy=self.copy)
        self.routes = Routes(engine)
        self.durability = Durability(
            engine,
            replication.pump,
            replication,
            config,
            refusals,
            service.id,
            service.now_ms,
            lambda: self.wake(),  # noqa: PLW0108 (it is set later)
        )
        self.files = DataFiles()
        self.handing_over = False
        self._chosen = ("", 0)  # the successor and the epoch of a nomination that we could not propose
        self._hands_over = False  # a planned failover is running, even if it holds no clients yet
        self.wake: Callable[[], None] = lambda: None
        self.on_route: Callable[[], None] = lambda: None
        self.background_jobs, self._migrate, self._on_lease = background_jobs, migrate, on_lease
        self._was_primary = False
        self._failover_log = FailoverLog(self.election, service)
        self._config = config
        self._migration = ReplicaMigration()
        self._paused_until_ms = 0  # clients are paused until this time at the latest
        self._tending_until_ms = self._next_handover_ms = 0
        self._changing_set = False
        self.migrations = SlotMigrations(self)
        self.manual_moves = ManualMoves(self)
        self.misplaced_keys = MisplacedKeys(self)
        self.reconciler = Reconciler(self, migrate, random.Random(rng.getrandbits(64)))
        self._leaseless_since_ms = 0  # since when we have led without a lease; 0 otherwise
        self.learn_missed: Callable[[], Awaitable[bool]] | None = None
        self._learns = self._holds_tags = False
        self._served_until_ms = 0  # the end of our last lease
        self._late_lease_ms = 0  # the expiry of a lease whose late renewal clients are waiting for
        self._isolation = IsolatedPrimary(self)
        self._probe_due_ms = 0
        self._logged_why_not = ""
        self._data_disk = DiskHealth()
        self._tier_disk = DiskHealth(
            DISTRUST_MAX_MS
        )  # a replica reads little, so this one soon looks healthy
        replication.pump.on_lease_check = self._wait_for_late_lease
        # See invariant 4 in election.py.
        replication.feeder.may_be_deposed = lambda: self.election.shard.quorum and not self.has_lease
        service.act_as(self)
        replication.report_to(self)
        config.on_change("cluster-require-full-coverage", lambda _: self._coverage_changed(config))
        config.on_change("tls-replication", lambda _: self._apply_primary_address(), now=False)
        for name in ("replica-priority", "cluster-replica-no-failover"):
            config.after_change(name, self._reconsider_promotion)
        self._announce_promotable()
        replication.identify(member_id=service.id, shard_id="", epoch=0)
        self.route()

    @property
    def ok(self) -> bool:
        if self.election.is_returning:
            return False
        return (
            self.covered
            and self.served
            and (self.has_lease if self.election.leads else self.reaches_majority)
        )

    @property
    def has_lease(self) -> bool:
        """Whether the engine has a valid lease. The engine's view is the one that affects clients."""
        return not self._paused_until_ms and self.service.now_ms() < self.engine.lease_until_ms

    @property
    def clients_paused(self) -> bool:
        return self._paused_until_ms > 0

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    @property
    def why_not_keeping(self) -> str:
        """Why data that moved to this node now would not be safe here; '' if it would be."""
        if self.replication.ending:
            return "it is shutting down"
        return self._tier_disk.failure or self.files.trouble

    @property
    def successor(self) -> str:
        """The replica to which this primary is to hand over; '' if there is none."""
        shard = self.election.shard
        return self._chosen[0] if self._chosen[1] == shard.epoch and self._chosen[0] else shard.successor

    def moving(self) -> Iterator[str]:
        return iter(()) if self.is_replica else self.routes.moving()

    def info_fields(self) -> Iterator[tuple[str, object]]:
        """The section `cluster` of INFO."""
        election = self.election
        yield "grapevine_member_id", self.id
        yield "grapevine_shard_id", election.shard.id
        yield "grapevine_shard_epoch", election.shard.epoch
        yield "grapevine_election_state", election.state
        if election.leads:
            yield "grapevine_has_lease", int(self.has_lease or self.clients_paused)
        yield "grapevine_in_sync", ",".join(election.shard.in_sync)
        yield "grapevine_promotable", int(election.promotable)
        yield "grapevine_last_choice", int(election.last_choice)
        yield "grapevine_why_not_electable", election.why_not
        yield from self.durability.info_fields(election.shard)
        yield "grapevine_failovers_told", len(election.failover_records)

    def loaded(self) -> None:
        """Called when the data from disk is in memory."""
        if self.election.state == "alone":  # the files are another node's
            self.manual_moves.replace(())
        self.observe()
        # Data that is being loaded takes no role, so it takes ours now.
        if self.election.state in ("alone", "leading"):
            self._lead_data()
        elif self.election.is_returning or not self.is_replica:
            self.replication.stand_by(withheld=self.election.is_returning)
        self.route()
        self.wake()

    def _lead_data(self) -> None:
        if not self.copy.is_leading:
            self.replication.become_primary()

    # -- events

    def tick(self, now_ms: int) -> int:
        """Does the work that is due. Returns the latest time for the next call."""
        self.note_data()
        self._mind_disks(now_ms)
        self.election.refresh(self.service.topology)
        verdict = self.service.pre_vote(self.election.shard if self.election.is_candidate else None)
        self._act(self.election.pre_voted(verdict, now_ms))
        self._act(self.election.tick(now_ms))
        if not self.election.is_candidate:
            self.service.pre_vote(None)
        if self.election.is_returning:
            self._search_for_copies(now_ms)
        self._publish()
        self.serve_or_not()
        self.manual_moves.pass_on()  # to replicas that have connected since the last tick
        self._tell_slots()
        self._failover_log.update(now_ms, self.engine.now_ms, serves=self.election.leads and self.has_lease)
        self._tend(now_ms)
        self._mind_lease(now_ms)
        self._isolation.tick(now_ms)
        self._consider_moving(now_ms)
        if self.engine.cluster and self.election.leads and self.has_lease:
            self.migrations.imports.tend(now_ms)
        wake_ms = self.election.wake_ms
        due_ms = next_beat_ms(now_ms, IDLE_BEAT_MS)
        if wake_ms is not None:
            due_ms = min(due_ms, wake_ms)
        shape_ms = self.reconciler.tick(now_ms)
        if shape_ms is not None:
            due_ms = min(due_ms, shape_ms)
        if (tick_ms := self.durability.tick_ms) is not None:
            due_ms = min(due_ms, now_ms + tick_ms)
        return due_ms

    def observe(self) -> None:
        """Acts on the current topology."""
        if self.handing_over:
            return
        self.note_data()
        primary = self.service.topology.members.get(self.election.shard.primary)
        self.election.note_accusers(
            self.service.accusers(self.election.shard.primary),
            self.service.now_ms(),
            is_alive=primary is not None and primary.status == "alive",
        )
        self.react(self.election.observe(self.service.topology, self.service.now_ms()))
        self.route()
        self._apply_primary_address()
        self._publish()
        if self.topology.wish is not None:
            self.wake()

    def link_broken(self, target: Target, report: Report) -> None:
        if not target.member_id:
            return
        if report.cause in (Cause.REFUSED, Cause.RESET, Cause.UNREACHABLE, Cause.SILENT):
            self.service.report_broken(target.member_id, refused=report.cause is Cause.REFUSED)
        # A primary that lost its data counts as failed: it will hand over, or our copy is better. A primary
        # without a lease is alive but cannot reach the voters, so we campaign if we can reach them.
        why = {
            Cause.REFUSED: "its connections were refused",
            Cause.HISTORY_LOST: "it lost its data",
            Cause.LEASELESS: "it has no lease" if self._voters_are_near else "",
        }.get(report.cause, "")
        if why and target.epoch == self.election.shard.epoch:
            self.note_data()
            self.react(self.election.link_refused(self.service.now_ms(), why))
        self.wake()

    @property
    def _voters_are_near(self) -> bool:
        """Whether a majority of the voters was reachable recently, after our primary lost contact."""
        silence_ms = self.service.now_ms() - self.service.majority_heard_ms()
        return silence_ms <= self.service.config.lease_ms * 3 // 2

    def link_up(self, target: Target) -> None:
        del target
        self.election.link_up()
        self.note_data()
        self._publish()
        self.serve_or_not()

    def replica_online(self) -> None:
        self.durability.replica_online()

    def replica_acknowledged(self) -> None:
        self.durability.replica_acknowledged()
        if self.durability.awaits_catch_up:
            self.wake()

    def replica_returned(self, member_id: str, dropped_bytes: int) -> None:
        self._failover_log.returned(member_id, dropped_bytes)

    def lease_moved(self) -> None:
        when_open(self._take_lease)

    def _take_lease(self) -> None:
        self.serve_or_not()
        if self.election.is_candidate:
            self.wake()

    def during_halt(self) -> None:
        """All that this role does while a long request is halted. Everything else waits for its end."""
        engine, ours = self.engine, self.election.shard
        shard = self.topology.shards.get(ours.id)
        if shard is None:
            return
        admitted_with_lease = self.election.leads and engine.monotonic_now_ms < engine.lease_until_ms
        lease_ms, now_ms = self.service.lease_valid_until_ms(), self.service.now_ms()
        if admitted_with_lease and shard.epoch == ours.epoch and lease_ms > engine.lease_until_ms:
            engine.lease_until_ms = lease_ms
            if now_ms < self._served_until_ms:
                self._note_lease(lease_ms, now_ms)
        primary = self.topology.members.get(shard.primary)
        if shard.epoch != ours.epoch or primary is None or not primary.usable:
            stop_halted(b"TRYAGAIN the request was stopped: its shard changes its primary", STOP_AFTER_MS)

    def note_disk(self, *, failed: bool) -> None:
        """Takes the state of the disk that has our cold values. A primary hands over while it is failed."""
        self._tier_disk.note(
            "the disk of its tiering-dir has failed" if failed else "", self.service.now_ms()
        )

    def _mind_disks(self, now_ms: int) -> None:
        self._data_disk.note(self.files.failure, now_ms)
        last_choice = not (self._data_disk.is_trusted(now_ms) and self._tier_disk.is_trusted(now_ms))
        if self.election.last_choice != last_choice:
            self.election.last_choice = last_choice
            self._reconsider_promotion()

    def _coverage_changed(self, config: Config) -> None:
        self.full_coverage = config.flag("cluster-require-full-coverage")
        self.serve_or_not()

    def _announce_promotable(self) -> None:
        config = self._config
        promotable = config.integer("replica-priority") > 0 and not config.flag("cluster-replica-no-failover")
        self.election.promotable = promotable
        self.service.update_self(promotable=promotable, last_choice=self.election.last_choice)

    def _reconsider_promotion(self) -> None:
        self._announce_promotable()
        self.observe()

    def note_data(self) -> None:
        self.replication.link.second_copy.is_counted_on = self.election.shard.quorum
        self.replication.data.note_offset()
        self.election.heard_ms = self.replication.link.heard_ms or UNKNOWN
        if not self.copy.is_current:
            led = self.topology.shard_led_by(self.id)
            self.election.slotless = led is not None and not self.topology.ranges_of(led.id)
            self.election.missing_copy_timeout_ms = self._config.integer("missing-copy-timeout-ms")
        self.election.ending = self.replication.ending

    def _publish(self) -> None:
        self.service.update_self(offset=self.election.announced_offset, stored=self.election.announced_stored)

    async def _carry(self, proposal: Propose) -> None:
        register = shard_register(proposal.shard_id)
        try:
            decided = await self.service.propose(register, proposal.change)
        except (ChangeRefused, NoMajority) as error:
            log.warning("shard %s: %s", proposal.shard_id, error)
            self.react(self.election.failed(str(error), self.service.now_ms()))
        else:
            self.note_data()
            shard = ShardView.from_data(proposal.shard_id, decided)
            self.react(self.election.won(shard, self.service.now_ms()))

    # -- actions of the election

    def _act(self, actions: Sequence[Action]) -> None:
        for action in actions:
            if isinstance(action, Replicate):
                self.replicate(action)
            elif isinstance(action, StopStream):
                self.replication.stop_replicating()
            elif isinstance(action, Propose):
                self.background_jobs.start_own(partial(self._carry, action), urgent=True)
            elif isinstance(action, Lead):
                self._lead(action)
            elif isinstance(action, Withhold):
                self._withhold(action)
            else:
                assert isinstance(action, Detach)
                self._detach()

    def react(self, actions: Sequence[Action]) -> None:
        """Carries out actions outside `tick`, and wakes `tick` so that it recomputes its deadline."""
        self._act(actions)
        if actions or self.election.wake_ms is not None:
            self.wake()

    def replicate(self, action: Replicate) -> None:
        self.routes.replicated.heard = None  # an older primary would never correct it
        self.route()  # first, so that a deposed primary serves nothing more
        self.durability.step_down(f"shard {action.shard_id} epoch {action.epoch} has another primary")
        self.service.lease_wanted = True
        self.service.update_self(shard_id=action.shard_id)
        self.replication.identify(member_id=self.id, shard_id=action.shard_id, epoch=action.epoch)
        primary = self.service.topology.members.get(action.primary)
        if primary is None:
            self.replication.stand_by(withheld=False)
            return
        log.info("shard %s epoch %d: following %s", action.shard_id, action.epoch, primary.id)
        self.replication.replicate(
            primary.host,
            self._stream_port(primary),
            epoch=action.epoch,
            member_id=primary.id,
            shard_id=action.shard_id,
        )

    def _stream_port(self, primary: MemberView) -> int:
        return client_port(primary, secure=self._config.flag("tls-replication"))

    def _apply_primary_address(self) -> None:
        """Reconnects if our primary's address has changed, or if gossip has only now provided it."""
        if self.election.state not in ("following", "waiting"):
            return
        shard = self.election.shard
        primary = self.service.topology.members.get(shard.primary)
        target = self.replication.target
        if primary is None or (
            target is not None
            and (target.host, target.port, target.member_id, target.epoch)
            == (primary.host, self._stream_port(primary), primary.id, shard.epoch)
        ):
            return
        self.replicate(Replicate(shard.id, shard.primary, shard.epoch))

    def _lead(self, action: Lead) -> None:
        self.service.lease_wanted = True
        log.info("shard %s epoch %d: this node is the primary", action.shard_id, action.epoch)
        self.replication.identify(member_id=self.id, shard_id=action.shard_id, epoch=action.epoch)
        self._lead_data()
        self.service.update_self(shard_id=action.shard_id)
        if self.service.lease_valid_until_ms() <= self.service.now_ms():
            self.pause_clients(self.service.now_ms() + FIRST_LEASE_MS)
        self.durability.lead(self.election.shard, self.election.deposed)
        self.note_data()
        self.route()
        self._publish()
        if not self.engine.cluster:
            self._notify_routers()

    def _notify_routers(self) -> None:
        """Notifies the routers at once, as their clients wait for the new primary and gossip is slower."""
        routers = [
            each.id for each in self.topology.members.values() if each.kind == "router" and each.usable
        ]
        self.service.notify(shard_register(self.election.shard.id), routers)

    def _withhold(self, action: Withhold) -> None:
        if not action.new_shard:
            log.warning(
                "shard %s: this primary has no current data in memory, and looks for the most complete copy",
                action.shard_id,
            )
        self.durability.step_down("this primary came back without its memory")
        self.service.update_self(shard_id=action.shard_id)
        self.replication.stand_by(withheld=True)
        self.service.release_lease()
        self.route()

    def _search_for_copies(self, now_ms: int) -> None:
        """Probes the other members of the shard. Their replies report which data they have."""
        shard_id, why_not = self.election.shard.id, self.election.why_not
        if why_not and why_not != self._logged_why_not:
            log.warning(
                "shard %s waits: %s. Bring them back, or give their data up with CLUSTER FAILOVER TAKEOVER"
                " (see also missing-copy-timeout-ms)",
                shard_id,
                why_not,
            )
        self._logged_why_not = why_not
        if now_ms >= self._probe_due_ms:
            self._probe_due_ms = now_ms + TICK_MS
            for member in self.topology.replicas_of(shard_id):
                self.service.probe(member.id)

    def _detach(self) -> None:
        self.route()
        self.durability.step_down("this node left its shard")
        self.service.lease_wanted = True
        self.service.update_self(shard_id="")
        self.replication.identify(member_id=self.id, shard_id="", epoch=0)
        self._lead_data()

    def may_go(self) -> bool:
        """Whether this node may be removed. It may not while it could hold the only copy of some data."""
        election, topology = self.election, self.topology
        if not topology.ranges_of(election.shard.id):
            return not (election.leads and self.misplaced_keys.slots())
        return election.state == "following" and self.copy.is_spare(
            topology.members.get(election.shard.primary)
        )

    def removed(self) -> None:
        when_open(self.forget_shard)

    def forget_shard(self) -> None:
        """Cleans up after this node has left its shard. A former replica deletes its copy."""
        was_replica = self.replication.is_replica
        self.observe()
        if was_replica:
            self.replication.data.discard()
        self.manual_moves.replace(())
        self.route()

    # -- the engine

    def route(self) -> None:
        """Installs the slot owners and our role in the engine, if they have changed."""
        election = self.election
        if not self.engine.cluster:
            self._apply_role()
        # Without cluster mode no slots move, and clients own all databases.
        moving = self.engine.cluster and election.leads
        if moving:
            self.migrations.imports.adopt()
        self.routes.unsettled = self.migrations.withheld() | self.manual_moves.withheld() if moving else set()
        follows = election.state in ("following", "waiting")
        self.routes.apply(self.service.client_topology, election.shard, leads=election.leads, follows=follows)
        if moving and not self.copy.is_loading:
            self.misplaced_keys.check()
            self.manual_moves.inherited_marks.check()
        self.manual_moves.pass_on()
        self._tell_slots()
        self.on_route()
        self.serve_or_not()

    def _tell_slots(self) -> None:
        if self.engine.cluster and self.election.leads and not self.replication.is_replica:
            self.routes.tell_replicas(self.replication.feeder)

    def _apply_role(self) -> None:
        """Makes a non-primary read-only. Without cluster mode there is no slot check to refuse writes."""
        was_primary, self._was_primary = self._was_primary, self.election.leads
        self.engine.read_only = not self.election.leads
        if was_primary and not self.election.leads:  # connected clients would get READONLY for hours
            self.replication.pump.end_clients("another node is the primary now")

    def pause_clients(self, until_ms: int) -> None:
        """Holds commands that would otherwise be refused briefly: during a handover, or without a lease.

        The engine's lease is set to the end of the pause. That is safe because no command runs until then.
        """
        self._paused_until_ms = until_ms
        self.engine.pause(until_ms, True)
        self.serve_or_not()

    def resume_clients(self) -> None:
        """Resumes paused clients. They are served or redirected, as our role requires."""
        if self._paused_until_ms:
            self._paused_until_ms = self._late_lease_ms = 0
            self.serve_or_not()
            self.engine.unpause()
            self.replication.pump.resume_stalled()

    def _wait_for_late_lease(self) -> None:
        """Called around the expiry of our lease. On a slow machine, holds clients until it is renewed."""
        if not self.election.leads or self.handing_over:
            return
        now_ms, lease_ms = self.service.now_ms(), self.service.lease_valid_until_ms()
        until_ms = lease_ms + self.service.lease_grace_ms()
        if until_ms > max(now_ms, lease_ms):
            self._late_lease_ms = lease_ms
            self.pause_clients(max(until_ms, self._paused_until_ms))
        elif now_ms < lease_ms:
            self.replication.pump.lease_check_ms = lease_ms

    def serve_or_not(self) -> None:
        engine, now_ms = self.engine, self.service.now_ms()
        lease_ms = self.service.lease_valid_until_ms() if self.election.leads else 0
        begins = lease_ms > now_ms >= self._served_until_ms
        self._note_lease(lease_ms, now_ms)
        if begins and self._begin_to_serve(now_ms):
            return
        served = lease_ms > max(now_ms, self._late_lease_ms) and not self._holds_tags
        enough = served or now_ms >= self._paused_until_ms or not self.election.leads
        if self._paused_until_ms and enough and not self.handing_over:
            self.resume_clients()
            return
        if lease_ms > now_ms or not self.election.leads:
            self._leaseless_since_ms, self.replication.feeder.no_lease = 0, ""
        # 0 would turn the lease check off. A primary without a lease gets 1, which has expired.
        until_ms = self._paused_until_ms or (max(1, lease_ms) if self.election.leads else 0)
        if until_ms != engine.lease_until_ms:
            engine.lease_until_ms = until_ms
            if not engine.cluster and until_ms > now_ms:
                engine.stale = False  # the pump set it when the last lease expired
            self._on_lease()
        if self.topology.replaced:
            engine.set_serving(False, b"The cluster is down: a recovery has replaced it with another one")
        elif self.election.is_returning:
            engine.set_serving(
                False, b"The cluster is down: this primary came back and looks for its newest data"
            )
        elif not self.covered and not self.only_redirects:
            engine.set_serving(False, b"The cluster is down: some slots have no owner")
        elif not self.election.leads and not self.reaches_majority:
            engine.set_serving(False, b"The cluster is down: this node reaches no majority of voters")
        else:
            engine.set_serving(True)

    def _note_lease(self, lease_ms: int, now_ms: int) -> None:
        if lease_ms != self._served_until_ms:
            # Check early: a lease that ends in the middle of a turn closes that turn's connections.
            early_ms = lease_ms - self.service.config.lease_ms // 5
            self.replication.pump.lease_check_ms = early_ms if early_ms > now_ms else lease_ms
        self._served_until_ms = lease_ms

    def _begin_to_serve(self, now_ms: int) -> bool:
        """Starts to fetch the tag invalidations that we missed, so that we do not serve invalidated keys.

        Returns True if clients wait for that, which they do if we have tagged keys.
        """
        if self.learn_missed is None or self._learns or not self.engine.cluster:
            return False
        self._learns = self.background_jobs.start_own(partial(self._learn, self.learn_missed), urgent=True)
        self._holds_tags = self._must_learn
        if self._holds_tags:
            self.pause_clients(now_ms + 2 * LEARN_MS)  # `_learn` ends the pause earlier
        return self._holds_tags

    @property
    def _must_learn(self) -> bool:
        return has_tag_metadata(self.engine.keyspace)

    async def _learn(self, learn_missed: Callable[[], Awaitable[bool]]) -> None:
        learned = False

        async def learn() -> None:
            nonlocal learned
            learned = await learn_missed()

        await self.background_jobs.within(LEARN_MS, learn())
        self._holds_tags = False
        self.serve_or_not()
        pause_ms = RELEARN_INTERVAL_MS
        while not learned and self.election.leads:
            await self.background_jobs.pause(pause_ms)
            await learn()
            # Silent shards may be overloaded. Without tagged keys, nothing stale is served meanwhile.
            pause_ms = RELEARN_INTERVAL_MS if self._must_learn else min(2 * pause_ms, RELEARN_INTERVAL_MAX_MS)
        self._learns = False

    async def found_shard(self) -> str:
        """Creates a shard with this node as its primary, and returns its id. The node must have no shard.

        Raises:
            ChangeRefused, NoMajority: as `Membership.propose`.
        """
        shard_id = free_shard_id(self.topology, self.id)
        self.election.found(shard_id)
        change = founding(self.id, shard_id, self.topology.epoch + 1)
        await self.service.propose(shard_register(shard_id), change)
        self.service.update_self(shard_id=shard_id)
        self.observe()
        return shard_id

    # -- a replica's duties

    def _consider_moving(self, now_ms: int) -> None:
        """Replica migration: moves this replica to a primary that has lost all its replicas."""
        if self.election.state != "following" or not self._config.flag("cluster-allow-replica-migration"):
            return
        if self.topology.wish is not None:  # the wanted shape assigns the replicas instead
            return
        barrier = self._config.integer("cluster-migration-barrier")
        if self.election.shard.quorum:
            barrier = max(barrier, self._config.integer("write-quorum") - 1)
        primary = self._migration.tick(self.topology, self.id, barrier, now_ms)
        if primary and self.may_go():
            log.info("moving to primary %s, which has no replica left", primary)
            self.background_jobs.start_own(partial(self._migrate, primary))

    async def fail_over(self, mode: str, *, asks_first: bool = False) -> None:
        """CLUSTER FAILOVER: an operator requests that this node leads its shard.

        Args:
            mode: '' asks the primary to hand over. 'force' and 'takeover' bypass the primary, but still need
                a majority of the voters. 'takeover' also promotes a node outside the in-sync set, and an
                empty node if no live member has data. That ends the wait for a copy that is lost for good.
            asks_first: with a mode, a primary that is still there is first asked to hand over. The voters
                would refuse to depose it while it renews its lease.
        Raises:
            CommandError: this node is loading or shutting down, or has no complete copy (for 'takeover':
                while another has).
            ChangeRefused, NoMajority: as `Membership.propose`.
        """
        if self.copy.is_loading or (self.engine.loading and not self.election.is_returning):
            raise CommandError("LOADING Redis is loading the dataset in memory")
        if self.replication.ending:
            raise CommandError("ERR this node is shutting down")
        shard = self.election.shard
        self.election.invited, self.election.stand_in = True, False
        if not mode:
            await self.service.propose(shard_register(shard.id), nomination(self.id, shard))
            return
        if asks_first and await self._ask_to_hand_over():
            return
        shard, takeover, floor = self.election.shard, mode == "takeover", self.topology.epoch
        if not self.replication.copy.is_whole or not (
            self.copy.has_data or (takeover and self.copy.has_keys())
        ):
            holders = self._who_has_data(shard.id) if takeover else []
            if holders or not takeover:
                others = f"; {', '.join(holders)} does" if holders else ""
                raise CommandError(f"ERR this node holds no complete copy of its shard's data{others}")
        change = promotion(self.id, shard, floor=floor, force=True, takeover=takeover)
        if shard.primary == self.id:  # a returning primary: replicas would refuse it in the old epoch
            change = renewal(self.id, shard, floor=floor)
        self.replication.stop_replicating()
        self.election.forced = True
        try:
            decided = await self.service.propose(shard_register(shard.id), change)
        except (ChangeRefused, NoMajority):
            if self.election.state in ("following", "waiting"):  # otherwise a decision arrived meanwhile
                shard = self.election.shard
                self.replicate(Replicate(shard.id, shard.primary, shard.epoch))
            raise
        else:
            self.react(self.election.won(ShardView.from_data(shard.id, decided), self.service.now_ms()))
        finally:
            self.election.forced = False

    async def _ask_to_hand_over(self) -> bool:
        """Runs a planned failover while the primary seems healthy. Returns whether this node leads now.

        Raises:
            NoMajority: as `Membership.propose`.
            CommandError: this node has left its shard, or has begun to shut down.
        """
        shard_id, primary = self.election.shard.id, self.topology.members.get(self.election.shard.primary)
        # An older primary sends FORCE itself, without RELEASED, and then waits for us.
        if primary is None or not is_at_least(primary.version, SAYS_RELEASED_SINCE):
            return False

        async def wait_while(condition: Callable[[], bool]) -> None:
            while self.election.state == "following" and self.replication.link_up and condition():
                await self.background_jobs.pause(POLL_INTERVAL_MS)

        def lags() -> bool:
            return self.id not in self.election.shard.in_sync

        def nominated() -> bool:
            return self.election.shard.successor == self.id

        await self.background_jobs.within(JOIN_SET_MS, wait_while(lags))
        shard = self.election.shard
        if self.election.state == "following" and self.replication.link_up and not lags():
            with suppress(ChangeRefused):  # the shard has changed meanwhile; the forced promotion follows
                await self.service.propose(shard_register(shard.id), nomination(self.id, shard))
                # The topology shows the nomination a moment later. The primary withdraws it if it gives up.
                await self.background_jobs.within(SEEN_MS, wait_while(lambda: not nominated()))
                await self.background_jobs.within(PAUSE_MS, wait_while(nominated))
        if self.election.shard.id != shard_id or self.replication.ending:
            raise CommandError("ERR this node has left its shard meanwhile, or is shutting down")
        return self.election.leads

    def _who_has_data(self, shard_id: str) -> list[str]:
        """The other live members that report a copy of the shard's data."""
        return [
            member.id
            for member in self.topology.members.values()
            if member.shard_id == shard_id
            and member.id != self.id
            and member.usable
            and max(member.offset, member.stored_offset) >= 0
        ]

    # -- a primary's duties

    def _tend(self, now_ms: int) -> None:
        """Updates the in-sync set and starts a requested handover, one proposal at a time."""
        if not self.election.leads:
            return
        another_set = self.durability.tick(self.topology)
        if now_ms < self._tending_until_ms:
            return
        shard = self.election.shard
        if self.successor and not self._hands_over and now_ms >= self._next_handover_ms:
            failover = PlannedFailover(self, replace(shard, successor=self.successor))
            if not self.background_jobs.start_own(failover.run):
                return
            self._hands_over = True
        if another_set and not self._hands_over and not self._changing_set:
            self._tending_until_ms = now_ms + TEND_PAUSE_MS
            self._changing_set = self.background_jobs.start_own(lambda: self._change_in_sync(shard))
        elif not self._hands_over and (why := self._why_pass_on(shard, now_ms)):
            self._pass_on(shard, now_ms, why)

    def _why_pass_on(self, shard: ShardView, now_ms: int) -> str:
        if self.election.stand_in and not self.election.promotable:
            # An older primary that ignores `replica-priority 0` has handed over to us. Refusing would have
            # lost the writes that only we have.
            return "this node is not to be promoted"
        # With `fsync`, a successor that needs our disk for its quorum could not take writes either.
        is_needed = shard.synced and len(shard.in_sync) <= self.durability.copies_min
        return self._tier_disk.failure or ("" if is_needed else self._data_disk.lasting_failure(now_ms))

    def _pass_on(self, shard: ShardView, now_ms: int, why: str) -> None:
        """Hands over to a promotable replica in sync whose disks work. Without one we keep leading."""
        copies = [each for each in self.topology.replicas_of(shard.id) if each.id in shard.in_sync]
        successors = [
            each
            for each in copies
            if each.promotable and not each.last_choice and each.status == "alive" and each.id != self.id
        ]
        if successors and not self.successor:
            self._tending_until_ms = now_ms + TEND_PAUSE_MS
            successor = best_successor(successors)
            self.background_jobs.start_own(partial(self._nominate, shard, successor.id, why))

    async def _nominate(self, shard: ShardView, successor: str, why: str) -> None:
        log.warning("shard %s: %s; handing over to %s", shard.id, why, successor)
        try:
            await self.nominate(successor, shard)
        except (ChangeRefused, NoMajority) as error:
            log.info("shard %s: %s", shard.id, error)

    async def nominate(self, successor: str, shard: ShardView) -> None:
        """Makes this primary hand `shard` over. Raises as `Membership.propose`."""
        if self.service.can_propose:
            await self.service.propose(shard_register(shard.id), nomination(successor, shard))
        else:
            self._chosen = (successor, shard.epoch)
            self.wake()

    def _mind_lease(self, now_ms: int) -> None:
        """Lets a replica take over if this primary has had no lease for a while.

        A primary that cannot reach the voters may still look alive, because gossip reaches it through its
        replicas. So it disconnects them with NOLEASE, and one that reaches the voters campaigns. The voters'
        grants have expired by then, so they accept at once.
        """
        if not self.election.leads or self.handing_over or self.has_lease:
            return
        self._leaseless_since_ms = self._leaseless_since_ms or self._served_until_ms or now_ms
        timeout_ms = max(LEASELESS_LEASES * self.service.config.lease_ms, self.service.lease_grace_ms())
        if now_ms - self._leaseless_since_ms >= timeout_ms and not self.replication.feeder.no_lease:
            self.replication.feeder.send_away(
                "this primary has no lease: it cannot reach a majority of the voters"
            )

    async def _change_in_sync(self, shard: ShardView) -> None:
        """Proposes a new in-sync set. Only one such proposal may run at a time.

        A second one would queue behind the first. The first result would then clear the record of both, and
        the second could be decided without commits waiting for its members.
        """
        try:
            wanted = self.durability.propose(self.topology)
            if wanted is None:
                return
            change = in_sync_set(
                self.id,
                shard,
                wanted,
                quorum=self.durability.quorum_wanted,
                synced=self.durability.synced_wanted,
            )
            decided = await self.service.propose(shard_register(shard.id), change)
        except (ChangeRefused, NoMajority) as error:
            log.info("cannot change the in-sync set of shard %s: %s", shard.id, error)
            self._tending_until_ms = self.service.now_ms() + TICK_MS
        else:
            self.durability.decided(ShardView.from_data(shard.id, decided))
            self._tending_until_ms = 0
        finally:
            self._changing_set = False
        self.wake()

    def handed_over(self, decided: ShardView) -> None:
        """Called when the voters have made our successor the primary."""
        self.handing_over = False
        self.react(self.election.won(decided, self.service.now_ms()))

    def stop_handing_over(self, pause_ms: int = 0) -> None:
        """Ends a handover, successful or not, and takes the role that the register gives us.

        Args:
            pause_ms: the time until the next attempt.
        """
        self.handing_over = self._hands_over = False
        self._chosen = ("", 0)
        self.service.lease_wanted = True
        self._tending_until_ms = self.service.now_ms() + TEND_PAUSE_MS
        self._next_handover_ms = self.service.now_ms() + pause_ms
        self.observe()
        self.resume_clients()
