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
change, and the lease limits how long the primary serves (serving.py). primary_duties.py has what a primary
proposes itself. The slot moves see this role only as a SlotHost.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from foundation.slots import slot_ranges
from foundation.timer_alignment import next_beat_ms
from gossip.member_role import MemberRole, Workload
from gossip.membership import Membership
from gossip.pre_vote import Verdict
from gossip.register import ChangeRefused, NoMajority
from gossip.topology import MemberView, ShardView, shard_register
from node.cluster.copy_search import CopySearch
from node.cluster.durability import Durability
from node.cluster.election import (
    Action,
    Detach,
    Election,
    ElectionState,
    Lead,
    Propose,
    Replicate,
    StopStream,
    Withhold,
)
from node.cluster.failover_log import FailoverLog
from node.cluster.failover_record import UNKNOWN
from node.cluster.fitness import Fitness
from node.cluster.given_up_copy import GivenUpCopy
from node.cluster.health import ClusterHealth
from node.cluster.patience import Evidence, Patience, patience_ms
from node.cluster.primary_duties import PrimaryDuties
from node.cluster.primary_parts import PrimaryParts
from node.cluster.replica_migration import ReplicaMigration
from node.cluster.serving import Serving
from node.cluster.silent_failovers import Maps, SilentFailovers
from node.cluster.unused_epoch import UnusedEpoch
from node.config.config import Config
from node.config.tls_parameters import asks_members_for_tls
from node.engine.memory.checkpoints import is_halted, when_open
from node.engine.reports.kept import checked, keep_before, keep_until_changed
from node.engine.requests.engine import Engine
from node.engine.requests.map_refresh import mark_stale, unmark
from node.engine.requests.pubsub import announce_takeover
from node.network.endpoints import client_port
from node.persistence.data_files import DataFiles
from node.replication.actions import Cause, Report, Target
from node.replication.events import ReplicationListener
from node.replication.local_copy import Freshness
from node.replication.manager import ReplicationManager
from node.slot_databases import filled_slots
from node.slots.misplaced_keys import MisplacedKeys
from node.slots.reconciler import Reconciler
from node.slots.routes import Routes
from node.slots.setslot import ManualMoves
from node.slots.shard_ids import free_shard_id
from node.slots.slot_migrations import SlotMigrations
from node.slots.slot_register import founding
from node.write_refusals import WriteRefusals

if TYPE_CHECKING:
    from gossip.actions import Removed
    from node.network.background_jobs import BackgroundJobs

log = logging.getLogger("grapevine.cluster")

FILE_POLL_MS: Final = 20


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
        super().__init__(service, config, full_coverage=config.flag("cluster-require-full-coverage"))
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
        self._was_removed_while_loading = False
        self.wake: Callable[[], None] = lambda: None
        self.on_route: Callable[[], None] = lambda: None
        self.background_jobs = background_jobs
        self._migrate = migrate

        self._was_primary = False  # at the last `route`, without cluster mode
        self._failover_log = FailoverLog(self.election, service)
        self._patience = Patience(service.config.lease_ms)
        self._silent_failovers = SilentFailovers(service.id, service.has_ended)
        self._unheard_primary = ""  # our primary, while gossip holds it dead
        self._relink_ms: int | None = None  # when to hurry the link to a primary that is heard again
        self._announced_slots: tuple[int, tuple[tuple[int, int], ...]] | None = None  # with their epoch
        self._migration = ReplicaMigration()
        self._copy_search = CopySearch(self.election, service)
        self._given_up_copy = GivenUpCopy(self.copy, background_jobs, self.observe)
        self._unused_epoch = UnusedEpoch(self.election, service)

        self.serving = Serving(engine, replication, self.election, self, background_jobs, on_lease)
        self.durability.on_long_wait = self.serving.drop_abandoned_writes
        self.fitness = Fitness(self.election, service, config, self.observe)
        parts = PrimaryParts(
            engine, replication, service, self.election, self.durability, self.serving, background_jobs
        )
        self.duties = PrimaryDuties(parts, self.fitness, self)

        self.migrations = SlotMigrations(self)
        self.misplaced_keys = MisplacedKeys(self, self.migrations)
        self.manual_moves = ManualMoves(self, self.migrations, self.misplaced_keys)
        self.reconciler = Reconciler(
            self,
            self.migrations,
            random.Random(rng.getrandbits(64)),
            join=migrate,
            nominate=self.duties.nominate,
            may_go=self.may_go,
            may_move=self._may_move,
        )

        config.on_change("cluster-allow-replica-migration", lambda allowed: service.set_pinned(not allowed))
        service.act_as(self)
        replication.report_to(self)
        config.on_change("cluster-require-full-coverage", lambda _: self._coverage_changed(config))
        config.on_change("tls-replication", lambda _: self._apply_primary_address(), now=False)

        replication.identify(member_id=service.id, shard_id="", epoch=0)
        self.route()

    @property
    def ok(self) -> bool:
        if self.election.is_returning or self.serving.awaits_replicas:
            return False

        if not (self.covered and self.served):
            return False
        return self.has_lease if self.election.leads else self.reaches_majority

    @property
    def has_lease(self) -> bool:
        return self.serving.has_lease

    @property
    def handing_over(self) -> bool:
        return self.serving.handing_over

    @property
    def login(self) -> tuple[bytes, ...]:
        return self.replication.settings.login

    @property
    def is_replica(self) -> bool:
        return self.replication.is_replica

    @property
    def _leads_slots(self) -> bool:
        """Whether we are a primary in cluster mode."""
        return self.engine.cluster and self.election.leads

    @property
    def why_not_keeping(self) -> str:
        """Why data that moved to this node now would not be safe here; '' if it would be."""
        if self.replication.ending:
            return "it is shutting down"
        return self.fitness.tier_disk.failure or self.files.trouble

    def moving(self) -> Iterator[str]:
        return iter(()) if self.is_replica else self.routes.moving()

    def shown_lease(self) -> bool:
        """`has_lease`, for the fields that INFO keeps."""
        keep_until_changed(self.serving)
        ends_ms = checked(getattr, self.engine, "lease_until_ms")
        if has_lease := self.has_lease:
            keep_before(ends_ms)
        return has_lease

    def info_fields(self) -> list[tuple[str, object]]:
        """The section `cluster` of INFO."""
        election = self.election
        shard = election.shard
        keep_until_changed(self, election)
        fields: list[tuple[str, object]] = [
            ("grapevine_member_id", self.id),
            ("grapevine_shard_id", shard.id),
            ("grapevine_shard_epoch", shard.epoch),
            ("grapevine_election_state", str(election.state)),
        ]

        if election.leads:
            fields.append(("grapevine_has_lease", int(self.shown_lease() or self.serving.clients_paused)))
        fields += [
            ("grapevine_in_sync", ",".join(shard.in_sync)),
            ("grapevine_promotable", int(election.promotable)),
            ("grapevine_last_choice", int(election.last_choice)),
            ("grapevine_why_not_electable", election.why_not),
            *self.durability.info_fields(shard),
            ("grapevine_failovers_told", checked(len, election.failover_records)),
        ]
        return fields

    def loaded(self) -> None:
        """Called when the data from disk is in memory."""
        if self.election.state == ElectionState.ALONE:  # the files are another node's
            self.manual_moves.replace(())
        if self.engine.cluster and self.copy.freshness is Freshness.STORED:
            self.routes.replicated.stored = tuple(slot_ranges(filled_slots(self.engine.keyspace)))
        self.observe()

        # Data that is being loaded takes no role, so it takes ours now.
        if self.election.state in (ElectionState.ALONE, ElectionState.LEADING):
            self._lead_data()
        elif self.election.is_returning or not self.is_replica:
            self.replication.stand_by(withheld=self.election.is_returning)

        # A removal that came during the load has left the deletion to us.
        if self._was_removed_while_loading and self.election.state == ElectionState.ALONE:
            self.replication.data.discard()
        self._was_removed_while_loading = False

        self.route()
        self.wake()

    def _lead_data(self) -> None:
        if not self.copy.is_leading:
            self.replication.become_primary()

    # -- events

    def tick(self, now_ms: int) -> int:
        """Does the work that is due. Returns the latest time for the next call."""
        self.note_data()
        # The slots found on disk count only until a primary has confirmed or replaced that data.
        if self.routes.replicated.stored is not None and self.copy.is_current:
            self.routes.replicated.stored = None
            self.route()
        self.fitness.tick(self.files, now_ms)

        # The election.
        self.election.refresh(self.service.topology)
        if self._unused_epoch.tick():
            self.observe()
        self._act(self.election.pre_voted(self._pre_vote(now_ms), now_ms))
        self._act(self.election.tick(now_ms))
        if not (self.election.is_candidate or self._unused_epoch.is_asking):
            self.service.pre_vote(None)
        if self.election.is_returning:
            self._copy_search.tick(now_ms)

        # What follows from our role.
        self._publish()
        self.serving.serve_or_not()
        self.manual_moves.pass_on()  # to replicas that have connected since the last tick
        self._tell_slots()
        self._failover_log.update(now_ms, self.engine.now_ms, serves=self.election.leads and self.has_lease)

        self.duties.tick(now_ms)
        self.serving.mind_replicas(refuses_writes=self.durability.write_refusal is not None)
        self.serving.mind_lease(now_ms, patience_ms(self._config, self.election.shard))
        self._mind_silent_members(now_ms)
        self._consider_moving(now_ms)
        if self._leads_slots and self.has_lease:
            self.migrations.imports.tend(now_ms)

        # The next call is due at the idle beat, unless one of the parts has an earlier deadline.
        due_ms = next_beat_ms(now_ms, self.service.config.idle_beat_ms)
        for wake_ms in (
            self.election.wake_ms,
            self._patience.wake_ms,
            self._relink_ms,
            self.reconciler.tick(now_ms),
        ):
            if wake_ms is not None:
                due_ms = min(due_ms, wake_ms)
        if (tick_ms := self.durability.tick_ms) is not None:
            due_ms = min(due_ms, now_ms + tick_ms)
        return due_ms

    def _mind_silent_members(self, now_ms: int) -> None:
        self.prolong_patience()
        self.serving.proxies.fence_unheard(self.topology)

        if self._relink_ms is not None and now_ms >= self._relink_ms:
            self._relink_ms = None
            self.replication.replicator.hurry(self.replication.feeder.retransmissions)

        maps = self._silent_failovers.tick(self.topology, now_ms)
        if maps is Maps.STALE and self._leads_slots:
            mark_stale(self.replication.pump.sessions.values(), now_ms)
        elif maps is Maps.HARMLESS:
            unmark(self.replication.pump.sessions.values())

    def _pre_vote(self, now_ms: int) -> Verdict:
        """Runs the pre-vote while we are a candidate. Its yes counts once our patience has ended."""
        if not self.election.is_candidate:
            return "open"

        shard = self.election.shard
        primary = self.topology.members.get(shard.primary)
        if primary is None or primary.status == "left":
            self._patience.evidence = Evidence.DEATH

        return self._patience.judge(self.service.pre_vote(shard), patience_ms(self._config, shard), now_ms)

    def observe(self) -> None:
        """Acts on the current topology."""
        self.serving.proxies.withdraw_unheard_pops(self.service.topology)
        # A planned failover observes the topology itself when it ends.
        if self.handing_over:
            return

        # The election decides our role.
        self.note_data()
        primary = self.service.topology.members.get(self.election.shard.primary)
        self.election.note_accusers(
            self.service.accusers(self.election.shard.primary),
            self.service.now_ms(),
            is_alive=primary is not None and primary.status == "alive",
        )
        self.react(self.election.observe(self.service.topology, self.service.now_ms()))

        # Everything else follows from that role.
        self.route()
        self._apply_primary_address()
        self._plan_relink()
        self._publish()
        self.note_dead_primaries()
        self._silent_failovers.observe(self.topology, self.service.now_ms())

        # With a wanted topology, the change may have made a step of the reconciler due.
        if self.topology.wish is not None:
            self.wake()

    def _plan_relink(self) -> None:
        """When the bus hears our primary again, the link to it need not wait for a retransmission."""
        primary = self.topology.members.get(self.election.shard.primary)
        if primary is None:
            return

        is_back = primary.usable and primary.id == self._unheard_primary
        self._unheard_primary = "" if primary.usable else primary.id
        if is_back:  # it renews its lease first, or its NOLEASE would start an election
            self._relink_ms = self.service.now_ms() + self.service.config.lease_ms // 3
            self.wake()

    def link_broken(self, target: Target, report: Report) -> None:
        if not target.member_id:
            return

        if report.cause in (Cause.REFUSED, Cause.RESET, Cause.UNREACHABLE, Cause.SILENT):
            self.service.report_broken(target.member_id)

        # A primary that lost its data counts as failed: it will hand over, or our copy is better. A primary
        # without a lease is alive but cannot reach the voters, so we campaign if we can reach them.
        why = {
            Cause.REFUSED: "its connections were refused",
            Cause.HISTORY_LOST: "it lost its data",
            Cause.LEASELESS: "it has no lease" if self._voters_are_near else "",
        }.get(report.cause, "")
        is_about_our_primary = target.epoch == self.election.shard.epoch
        if why and is_about_our_primary:
            self.note_data()
            self._patience.evidence = Evidence.NO_LEASE if report.cause is Cause.LEASELESS else Evidence.DEATH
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
        self.serving.serve_or_not()

    def sync_file_loaded(self) -> None:
        self.loaded()
        self._follow_anew()

    def replica_online(self) -> None:
        self.durability.replica_online()

    def replica_leaves(self) -> None:
        if self.election.shard.quorum:
            self.wake()

    def replica_acknowledged(self) -> None:
        self.durability.replica_acknowledged()
        if self.durability.awaits_catch_up:
            self.wake()

    def replica_returned(self, member_id: str, dropped_bytes: int) -> None:
        self._failover_log.returned(member_id, dropped_bytes)

    def workload(self) -> Workload:
        return Workload(is_halted(), self.engine.answers_busy)

    def lease_moved(self) -> None:
        when_open(self._take_lease)

    def _take_lease(self) -> None:
        self.serving.serve_or_not()
        if self.election.is_candidate:
            self.wake()

    def _coverage_changed(self, config: Config) -> None:
        self.full_coverage = config.flag("cluster-require-full-coverage")
        self.serving.serve_or_not()

    def note_data(self) -> None:
        """Brings the facts up to date by which the election judges our copy."""
        self.copy.is_counted_on = self.election.shard.quorum
        self.replication.data.note_offset()
        self.election.heard_ms = self.replication.link.heard_ms or UNKNOWN

        # Only a node without current data has to decide how long it waits for another copy.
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
            decided = await self.service.propose(register, self._unused_epoch.guard(proposal.change))
        except (ChangeRefused, NoMajority) as error:
            log.warning("shard %s: %s", proposal.shard_id, error)
            self.react(self.election.failed(str(error), self.service.now_ms()))
        else:
            self.note_data()
            shard = ShardView.from_data(proposal.shard_id, decided)
            self.react(self.election.won(shard, self.service.now_ms()))

    # -- actions of the election

    def _act(self, actions: Sequence[Action]) -> None:
        self._patience.note_candidacy(self.election.shard.epoch if self.election.is_candidate else None)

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
        self.route()  # first, so that a deposed primary serves nothing more
        self.durability.step_down(f"shard {action.shard_id} epoch {action.epoch} has another primary")

        self.service.lease_wanted = True
        self.service.update_self(shard_id=action.shard_id)
        self.replication.identify(member_id=self.id, shard_id=action.shard_id, epoch=action.epoch)

        # We wait if gossip has no address for the primary yet, or if a full sync would destroy data that must
        # first go into a file. `_apply_primary_address` tries again.
        primary = self.service.topology.members.get(action.primary)
        if primary is None or self._given_up_copy.holds_back(self.election.shard, self.files):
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
        return client_port(primary, secure=asks_members_for_tls(self._config, "tls-replication"))

    def _apply_primary_address(self) -> None:
        """Reconnects if our primary's address has changed, or if gossip has only now provided it."""
        if not self.election.follows:
            return
        shard = self.election.shard
        primary = self.service.topology.members.get(shard.primary)
        if primary is None:
            return

        target = self.replication.target
        wanted = (primary.host, self._stream_port(primary), primary.id, shard.epoch)
        if target is None or (target.host, target.port, target.member_id, target.epoch) != wanted:
            self.replicate(Replicate(shard.id, shard.primary, shard.epoch))

    def _lead(self, action: Lead) -> None:
        self.service.lease_wanted = True
        log.info("shard %s epoch %d: this node is the primary", action.shard_id, action.epoch)
        self.replication.identify(member_id=self.id, shard_id=action.shard_id, epoch=action.epoch)
        self._lead_data()
        self.service.update_self(shard_id=action.shard_id)

        # The rules for writes are in place before `route` lets clients in.
        self.serving.await_replicas()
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
        # A successor then need not wait for the lease to expire.
        self.service.release_lease()
        self.route()

    def _detach(self) -> None:
        self.route()
        self.durability.step_down("this node left its shard")

        self.service.lease_wanted = True
        self.service.update_self(shard_id="")
        self.replication.identify(member_id=self.id, shard_id="", epoch=0)
        self._lead_data()

    def may_go(self) -> bool:
        """Whether this node may be removed. It may not while it could hold the only copy of some data."""
        election = self.election
        topology = self.topology
        # A shard without slots has nothing to lose, except keys of other shards' slots at its primary.
        if not topology.ranges_of(election.shard.id):
            return not (election.leads and self.misplaced_keys.slots())

        # Of a shard with slots, only a replica may go, and only if its primary has the data.
        if election.state != ElectionState.FOLLOWING:
            return False
        is_spare = self.copy.is_spare(topology.members.get(election.shard.primary))
        return is_spare and not self._given_up_copy.holds_back(election.shard, self.files)

    async def keep_data(self, removal: Removed) -> None:
        """Puts off our departure until the copy is in a file, unless the shard is sure to have its data."""
        served = removal.served
        copy = self.copy
        is_spare = served is not None and served.id == copy.shard_id and served.has_writes_of(copy.epoch)
        if is_spare or not removal.was_absent:  # a member that was present has asked `may_go`
            return

        # Following anew now stops the stream, so the copy stays as it is while it is saved.
        self._given_up_copy.is_removed = True
        when_open(self._follow_anew)
        while is_halted() or self._given_up_copy.needs_file(self.files):
            await self.background_jobs.pause(FILE_POLL_MS)

        self._given_up_copy.is_removed = False
        self._follow_anew()  # we may have refuted the removal meanwhile

    def _follow_anew(self) -> None:
        if self.election.follows:
            shard = self.election.shard
            self.replicate(Replicate(shard.id, shard.primary, shard.epoch))

    def removed(self) -> None:
        if self.copy.is_loading:
            self._was_removed_while_loading = True
            return

        # The core keeps its last topology only if we were present at our removal.
        was_absent = self.service.core.before_removal is None
        when_open(partial(self.forget_shard, is_deposed=was_absent))

    def forget_shard(self, *, is_deposed: bool = False) -> None:
        """Cleans up after this node has left its shard. A replica or a deposed primary deletes its copy."""
        was_replica = self.replication.is_replica or is_deposed
        self.observe()

        if was_replica:
            self._lead_data()  # ends the stream, even if our topology does not show yet that we have left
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
            # A former primary may have given these away, so they wait until the voters confirm their owner.
            self.routes.unsettled = self.migrations.withheld() | self.manual_moves.withheld()
        else:
            self.routes.unsettled = set()

        self.routes.apply(
            self.service.client_topology,
            election.shard,
            leads=election.leads,
            follows=election.follows,
            stands=election.is_candidate,
        )

        if moving and not self.copy.is_loading:
            self.misplaced_keys.check()
            self.manual_moves.inherited_marks.check()

        self.manual_moves.pass_on()
        self._tell_slots()
        self._announce_takeover()
        self.on_route()
        self.serving.serve_or_not()

    def _announce_takeover(self) -> None:
        """A successor begins at its nomination, because a router may hear of the decision before it does."""
        topology = self.topology
        shard = topology.shards.get(self.election.shard.id)
        if shard is None or self.id not in (shard.primary, shard.successor):
            self._announced_slots = None
            return

        slots = shard.epoch, topology.ranges_of(shard.id)
        if slots != self._announced_slots:
            self._announced_slots = slots
            # A later takeover needs a higher rank. A nominated successor is ahead of the epoch that it knows,
            # so it ranks between that epoch and the next.
            is_nominated = self.id == shard.successor
            rank = 2 * (topology.epoch + topology.slots_version) + is_nominated
            announce_takeover(self.replication.pump.sessions.values(), rank)

    def _tell_slots(self) -> None:
        if self._leads_slots and not self.replication.is_replica:
            self.routes.tell_replicas(self.replication.feeder)

    def _apply_role(self) -> None:
        """Makes a non-primary read-only. Without cluster mode there is no slot check to refuse writes."""
        was_primary = self._was_primary
        self._was_primary = self.election.leads
        self.engine.read_only = not self.election.leads

        if was_primary and not self.election.leads:  # connected clients would get READONLY for hours
            self.replication.pump.end_clients("another node is the primary now", spares_proxies=True)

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

    def _may_move(self) -> bool:
        """Whether this node may change its shard unasked: the one that it leaves must still take writes."""
        config = self._config
        shard = self.election.shard
        copies_for_writes = 1 + config.integer("min-replicas-to-write")
        copies_for_quorum = shard.quorum * config.integer("write-quorum")
        needed = max(copies_for_writes, copies_for_quorum)

        is_missed = self.id in shard.in_sync and len(shard.in_sync) <= needed and self.replication.is_replica
        return config.flag("cluster-allow-replica-migration") and not is_missed

    def _consider_moving(self, now_ms: int) -> None:
        """Replica migration: moves this replica to a primary that has lost all its replicas."""
        is_allowed = self._config.flag("cluster-allow-replica-migration")
        if self.election.state != ElectionState.FOLLOWING or not is_allowed:
            return
        if self.topology.wish is not None:  # the wanted topology assigns the replicas instead
            return
        if self.reconciler.swap.is_half_done(self.topology):  # its second replica is about to fill the gap
            return

        # With `quorum`, our primary must also keep enough replicas to take writes.
        barrier = self._config.integer("cluster-migration-barrier")
        if self.election.shard.quorum:
            barrier = max(barrier, self._config.integer("write-quorum") - 1)

        primary = self._migration.tick(self.topology, self.id, barrier, now_ms)
        if primary and self.may_go():
            log.info("moving to primary %s, which has no replica left", primary)
            self.background_jobs.start_own(partial(self._migrate, primary))
