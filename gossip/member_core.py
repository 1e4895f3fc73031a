"""Connects the gossip cores of one member, without I/O.

    envelope --> Detector --actions--> datagrams, port checks, exchanges
         |         ^ news
         +-----> Voting --actions--> disk first, then messages, then news, then the proposer's result
    tick, calls    |
                   +--> Topology: a new snapshot, and the lease that it implies

Events go in with the current time, and `actions` returns the work to do. The trio shell (service.py) carries
it out with sockets, timers and a disk, and the simulator with simulated ones. This core decides the order, so
the simulator tests the same order that runs in production:

- Messages before timers: the driver delivers all received messages, then calls `tick`.
- Disk before network: a reply that depends on a vote is sent only after `persisted`. All votes queued by then
  share one write, because the newest state includes them all.
- One topology is published for each batch of messages, not for each update.

Rejected: a work queue and a task for each core, which the simulator would have had to imitate.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from operator import attrgetter
from random import Random
from typing import Final

from foundation.timer_alignment import on_beat
from gossip import meeting
from gossip.actions import (
    Announce,
    CheckPort,
    Concluded,
    CopyChanged,
    Deliver,
    Dropped,
    DuplicateFound,
    ExchangeWith,
    FetchFrom,
    HalfWay,
    IncarnationRaised,
    MemberChanged,
    Persist,
    RegisterReceived,
    Removed,
    RolledBack,
    Send,
    SendNotice,
    VotersTended,
)
from gossip.config import GossipConfig
from gossip.detector import Detector
from gossip.exchange import as_news, as_value
from gossip.former_members import LEAP, LOST, REMOVED
from gossip.member_role import MemberRole
from gossip.members import PRESENT, MemberStatus
from gossip.messages import (
    INTEGER_MAX,
    Ack,
    Address,
    Claim,
    Envelope,
    LeaseGrant,
    LeaseRelease,
    LeaseRequest,
    Left,
    MemberRecord,
    Meta,
    News,
    Ping,
    RegisterNews,
    RegisterRound,
)
from gossip.pacing import SMALL_CLUSTER, TokenBucket, pause_ms
from gossip.recovery_register import RECOVERY_REGISTER
from gossip.register import Action as RegisterAction
from gossip.register import Change, Decided, Learned, Promised, ProposalFailed, RegisterError
from gossip.register import PersistVotes as RegisterPersist
from gossip.register import SendVote as RegisterSend
from gossip.removal import dismissal, farewell, is_counted_on, served_shard
from gossip.saved_state import SavedState
from gossip.topology import SHARD_PREFIX, SLOTS_REGISTER, ShardView, Topology, is_shard_register
from gossip.views import Views, check_content
from gossip.vote_handover import RollCall, StoppingMembers, spare_votes
from gossip.voters import VoterPolicy
from gossip.votes import VOTERS, Message, MessageError, Value, VoterSet
from gossip.voting import Voting, void

TIMER_SLACK_MS: Final = 20
"""Timers due within this time fire in the current wake-up, so an idle member wakes less often."""
KNOWN_TRIED_AT_START: Final = 3
STATE_SYNCS_AT_ONCE: Final = 4
"""The topologies published without delay: enough for another shard's failover, which causes four."""
VOTES: Final = (LeaseRequest, LeaseGrant, RegisterRound)


type Action = (
    Send
    | SendNotice
    | Deliver
    | Persist
    | CheckPort
    | ExchangeWith
    | FetchFrom
    | MemberChanged
    | RolledBack
    | DuplicateFound
    | Removed
    | Learned
    | Announce
    | HalfWay
    | Concluded
    | VotersTended
    | Dropped
)


class MemberCore:
    """The core of one member.

    Every public method that takes `now_ms` may produce actions. `now_ms` must not decrease, and must keep
    counting while the machine sleeps. The driver must write `saved_state()` to disk before `start`.

    Args:
        saved_state: the content of our state file.
        meta: the metadata that we announce.
        rng: the random source of the cores.
    Raises:
        MessageError: the registers of `saved_state` are damaged.

    Attributes:
        topology: the newest snapshot. Its offsets may be older than those of `fresh_topology`.
        company: we have received a message from another member of our cluster since we started.
        rolled_back: our state file was an old copy. We no longer vote, and the driver must stop the process.
        role: the callbacks of the node or router that we run in.
        before_removal: the last topology of the cluster that removed us, until we join or found another.
            None if we were absent, and so have no clients to redirect.
        roll_call: None unless our process is about to exit.
    """

    def __init__(
        self, saved_state: SavedState, meta: Meta, config: GossipConfig, rng: Random, now_ms: int
    ) -> None:
        self.id = saved_state.member_id
        self.cluster_id = saved_state.cluster_id
        self.config = config
        self.meta = meta

        self.company = False
        self.before_removal: Topology | None = None
        self.role = MemberRole()
        self.roll_call: RollCall | None = None
        self._stopping = StoppingMembers(config)
        self._now_ms = now_ms

        # Grants are not saved, so after a restart we wait for the longest lease that we may have granted.
        self._forgot_until_ms = (
            0 if saved_state.fresh else now_ms + max(saved_state.lease_ms, config.lease_ms)
        )

        # A new incarnation outdates every claim about our previous run.
        self.detector = Detector(
            self.id, meta, saved_state.incarnation + 1, config, Random(rng.getrandbits(64)), now_ms
        )

        self.voting = Voting(
            self.id,
            config,
            Random(rng.getrandbits(64)),
            self._forgot_until_ms,
            now_ms=lambda: self._now_ms,
            is_gone=self._found_gone,
            lease_moved=self._lease_moved,
        )

        if saved_state.registers is not None:
            self.voting.restore(saved_state.registers)
        self.voting.registers.reserve()

        self._saved_incarnation = saved_state.incarnation
        for record in saved_state.former:
            self.detector.members.former.add(record, now_ms)
        self.detector.resume(saved_state.members, now_ms)
        self.detector.actions()  # discarded: there are no observers yet
        self._from_state_file = frozenset(each.member for each in saved_state.members)

        self._policy = VoterPolicy(wanted=config.voters_wanted)
        self._lease_wanted = True

        self._out: list[Action] = []
        self._after_disk: list[RegisterAction] | None = None
        """The actions that wait for the running write of the state file; None if no write is running."""
        self._disk_asked_ms = now_ms
        self.last_write_ms = 0  # how long the last write of the state file took
        self._serial_asked = self.voting.registers.serial  # the serial of the newest requested write
        self.detector.serial = self._serial_asked
        self.rolled_back = False

        self._unsaved = True  # the state file lacks something that could be relearned
        self._save_wanted = False  # write it even if no vote waits
        self._saved_ms = now_ms

        self._maintenance_due_ms: int | None = None
        self._voters_asked: tuple[int, tuple[str, ...]] | None = None  # our proposal: id and new voters

        self._vitals_revision = self.detector.vitals_revision
        self._stale = True  # a new topology is needed now
        self._outdated = False  # a new topology is needed as soon as `_state_syncs` allows
        self._state_syncs = TokenBucket(STATE_SYNCS_AT_ONCE)
        self._voters_sound_in = 0  # the last topology version that needed no change of voters
        self._registers_moved = False

        self._views = Views()
        self._apply_registers()
        self.topology = self._build(None, 1)

    # -- queries ----------------------------------------------------------------------------------------

    def fresh_topology(self) -> Topology:
        """The newest topology with the newest offsets.

        Cost: nothing, unless an offset moved since the last call (then a copy of the member table).
        """
        if self._vitals_revision != self.detector.vitals_revision:
            self._vitals_revision = self.detector.vitals_revision
            if self._stale:
                self.topology = self._build(self.topology, self.topology.version)
            else:
                self.topology = self._views.with_vitals(self.detector, self.topology)
        return self.topology

    def next_due_ms(self) -> int:
        """When to call `tick` next, unless something else happens before."""
        due_ms = self.detector.next_due_ms()
        voting_ms = self.voting.next_due_ms()
        if voting_ms is not None and voting_ms < due_ms:
            due_ms = voting_ms

        if self._maintenance_due_ms is not None and self._maintenance_due_ms < due_ms:
            due_ms = self._maintenance_due_ms
        if self._outdated and self._state_syncs.due_ms < due_ms:
            due_ms = self._state_syncs.due_ms

        return due_ms if self.roll_call is None else min(due_ms, self.roll_call.due_ms)

    def quiet(self, now_ms: int) -> bool:
        """Whether no time-critical work is pending: no news, suspicion, proposal or expiring lease."""
        voting = self.voting
        lease_ends_soon = voting.held.valid_until_ms < now_ms + self.config.lease_ms // 4
        if voting.held.shard_id and lease_ends_soon:
            return False
        return self.detector.quiet and voting.registers.proposal_count == 0

    def settled_version(self, register: str) -> int | None:
        """See Registers. Also None while `topology` may lag behind the registers, or we may not vote."""
        is_behind = self._after_disk is not None or self._registers_moved or self._stale
        if is_behind or self.rolled_back or self.topology.replaced:
            return None
        return self.voting.registers.settled_version(register)

    def majority_heard_ms(self, now_ms: int) -> int:
        """When a majority of the voters was last known to be reachable; 0 if never."""
        self._see(now_ms)
        self._note_majority()
        return self.detector.majority_ms

    def forgetful(self, now_ms: int) -> bool:
        """Whether our voter still declines new primaries, as leases granted before our restart may run."""
        return now_ms < self._forgot_until_ms

    def saved_state(self) -> SavedState:
        """The state that must survive a restart.

        Its `lease_ms` also covers leases granted before our last restart, which may have been longer.
        """
        return SavedState(
            fresh=False,
            member_id=self.id,
            cluster_id=self.cluster_id,
            incarnation=self.detector.incarnation,
            members=self.detector.records()[1:],  # the first is our own
            registers=self.voting.registers.durable_state(),
            shard_id=self.meta.shard_id,
            lease_ms=max(self.config.lease_ms, self._forgot_until_ms - self._now_ms),
            address=self.meta.bus_address,
            former=self.detector.members.former.aged(self._now_ms, REMOVED, LOST),
        )

    def records(self) -> tuple[MemberRecord, ...]:
        """Our own record, those of the listed members, and those of the removed ones."""
        return self.detector.records() + self.detector.members.former.aged(self._now_ms, REMOVED)

    def half(self) -> tuple[tuple[MemberRecord, ...], tuple[RegisterNews, ...]]:
        """Our half of a state exchange."""
        return self.records(), as_news(self.voting.decided)

    def meeting_side(self) -> meeting.MeetingSide:
        """Our cluster's side of a meeting, from the member list and the slot map alone."""
        alone = all(member.status is MemberStatus.LEFT for member in self.detector.members)
        owns_slots = bool(self.topology.ranges())
        removed = alone and self.detector.incarnation >= LEAP  # only a removal raises it that far
        return meeting.MeetingSide(
            self.cluster_id, alone, owns_slots, replaced=self.topology.replaced, removed=removed
        )

    # -- events -----------------------------------------------------------------------------------------

    def start(self, now_ms: int) -> None:
        """Announces this member's start, and contacts the members that it knew before."""
        self._see(now_ms)
        self._plan_maintenance(now_ms)
        self.detector.announce(now_ms)

        known = list(self.detector.members)
        if len(known) <= SMALL_CLUSTER:
            tried = known[:KNOWN_TRIED_AT_START]
        else:  # an exchange grows with the cluster, and all members may be starting
            tried = self.detector.neighbours()[:1]
        for member in tried:
            self._out.append(ExchangeWith(member.meta.bus_address))

        self._stale = True

    def on_message(self, envelope: Envelope, source: Address, now_ms: int) -> None:
        """Handles a message of our cluster, received by UDP or TCP.

        Raises:
            PeerError: its content is invalid.
        """
        self._see(now_ms)

        if (removal := self._dismissal(envelope.news)) is not None:
            # After an absence, only the cluster's state tells whether it still counts on our data
            # (removal.py).
            needs_state = removal.was_absent and self.meta.shard_id
            self._out.append(ExchangeWith(source) if needs_state else removal)
            return

        self.detector.receive(envelope, source, now_ms)
        message, sender = envelope.message, envelope.sender
        if sender == self.id:
            return
        self.company = True

        votes = isinstance(message, VOTES)
        if votes and self.topology.replaced:
            return
        if votes and (self.rolled_back or self.detector.has_forgotten(envelope)):
            return  # a rolled-back member must not vote; a merely reordered message counts as lost

        if isinstance(message, LeaseRequest):
            answer = self.voting.answer(message, sender, envelope.vitals.incarnation, now_ms)
            self._out.append(Send(source, self.detector.envelope(answer)))
        elif isinstance(message, LeaseGrant):
            self.detector.answered(sender, now_ms)
            # A slow grant shows that the voters are busy, which makes the detector more patient.
            if now_ms - message.sent_ms > self.config.probe_total_timeout_ms:
                self.detector.answered_late(sender, now_ms)
            self.voting.on_grant(message, sender, now_ms)
        elif isinstance(message, LeaseRelease):
            self.voting.on_release(message, sender, envelope.vitals.incarnation, now_ms)
        elif isinstance(message, RegisterRound):
            self.voting.on_message(sender, message.payload)
        elif isinstance(message, (Ping, Ack)):
            if message.stopping:
                self._stopping.note(self.topology.members.get(sender), now_ms)
            if self.roll_call is not None and isinstance(message, Ack):
                self.roll_call.on_ack(message, sender, envelope.vitals.registers_sum)

    def take(
        self, teller: str, records: tuple[MemberRecord, ...], registers: tuple[RegisterNews, ...], now_ms: int
    ) -> None:
        """Merges the other member's half of a state exchange."""
        self._see(now_ms)
        for news in registers:
            self.learn(news)

        # The registers came first, because they decide whether a removal may take our copy away.
        if removal := self._dismissal(records):
            newest = self._build(None, 0)
            if not (removal.was_absent and is_counted_on(self.id, newest, records)):
                self._out.append(replace(removal, served=served_shard(self.meta.shard_id, newest, records)))
                return

        self.company = self.company or teller != self.id

        revision = self.detector.members.former.revision
        self.detector.merge(records, teller, now_ms)
        self._unsaved |= self.detector.members.former.revision != revision

    def tick(self, now_ms: int) -> None:
        """Does the due work of every core.

        Work that is due within TIMER_SLACK_MS is done now too, because a wake-up costs more than the work.
        """
        self._see(now_ms)
        soon_ms = now_ms + TIMER_SLACK_MS

        due_ms = self.detector.next_due_ms()
        if due_ms <= soon_ms:
            self._note_majority()
            self.detector.tick(max(now_ms, due_ms))

        voting_ms = self.voting.next_due_ms()
        if (voting_ms is not None and voting_ms <= soon_ms) or self.voting.held.over(now_ms):
            self._tick_voting(now_ms)

        if self._maintenance_due_ms is not None and self._maintenance_due_ms <= soon_ms:
            self._plan_maintenance(now_ms)
            self._maintain(now_ms)

    def _tick_voting(self, now_ms: int) -> None:
        self.voting.repair.note_write(self.disk_wait_ms(now_ms), now_ms)
        self.voting.tick(now_ms)

        # A primary whose renewal is overdue may have failed, so it is probed before its turn.
        for primary in self.voting.granted.silences(now_ms):
            self.detector.report_silent(primary, now_ms)

        renewal = self.voting.renewals(now_ms, TIMER_SLACK_MS)
        if renewal is not None:
            request, voters = renewal
            self._apply_detector()  # the detector's actions go first
            envelope = self.detector.envelope(request)
            for voter in voters:
                self._send_to(voter, envelope)

    def disk_wait_ms(self, now_ms: int) -> int:
        """For how long our votes and proposals have been waiting for the state file; 0 if they are not."""
        return 0 if self._after_disk is None else now_ms - self._disk_asked_ms

    def persisted(self, now_ms: int) -> None:
        """Called when the state for `Persist` is on disk. Releases the actions that waited for it."""
        self._see(now_ms)
        self.last_write_ms = self.disk_wait_ms(now_ms)
        self.voting.repair.note_write(self.last_write_ms, now_ms)

        batch, self._after_disk = self._after_disk or [], None
        self.detector.serial = self._serial_asked  # we announce only a serial that is on disk
        self._finish(batch)

    def checked(self, check: CheckPort, refused: bool, now_ms: int) -> None:
        """Handles a certain result of CheckPort. `refused` means that the process has ended."""
        self._see(now_ms)
        self.detector.checked(check.member, check.incarnation, refused, now_ms)

    def datagram_refused(self, address: Address, now_ms: int) -> None:
        """Handles an ICMP port unreachable from `address`."""
        self._see(now_ms)
        self.detector.datagram_refused(address, now_ms)

    def propose(
        self, register: str, change: Change, timeout_ms: int | None, now_ms: int, *, stops: bool = False
    ) -> int:
        """Starts to change a register. `Concluded` with the returned id ends it. See Membership.propose.

        Args:
            stops: emit `HalfWay` after the promises, and wait for `go_on` before anything can be decided.
        """
        self._see(now_ms)
        return self.voting.propose(register, change, timeout_ms, stops=stops)

    def go_on(self, proposal_id: int, now_ms: int) -> None:
        """Continues a proposal that was started with `stops`."""
        self._see(now_ms)
        self.voting.go_on(proposal_id)

    def change_voters(self, voters: tuple[str, ...], expected_version: int, now_ms: int) -> int:
        """As `propose`, for the voter set."""
        self._see(now_ms)
        return self.voting.change_voters(voters, expected_version)

    def cancel(self, proposal_id: int, now_ms: int) -> None:
        """Abandons a proposal. It may still be decided."""
        self._see(now_ms)
        self.voting.cancel(proposal_id)

    def notify(self, register: str, members: Iterable[str], now_ms: int) -> None:
        """Sends the newest known value of a register to these members at once."""
        self._see(now_ms)
        value = self.voting.decided.get(register)
        if value is not None:
            for member in members:
                self._notify(member, register, value)

    def update_offset(self, offset: int) -> None:
        """Sets our replication offset, which every outgoing message carries."""
        if offset != self.detector.offset:
            self.detector.update_offset(offset)
            self._vitals_revision = -1  # makes `fresh_topology` take the new offset

    def update_stored(self, stored: tuple[int, int]) -> None:
        """Sets the epoch and offset of the data from our disk, which every outgoing message carries."""
        if stored != self.detector.stored:
            self.detector.stored = stored
            self._vitals_revision = -1

    def update_meta(self, meta: Meta, now_ms: int) -> None:
        """Updates this member's metadata, and gossips a change at once."""
        self._see(now_ms)
        if meta != self.meta:
            self.meta = meta
            self._unsaved = True
            self.detector.update_self(meta, now_ms)

    def report_broken(self, member_id: str, now_ms: int) -> None:
        """Reports evidence that the member may have failed."""
        self._see(now_ms)
        self.detector.report_broken(member_id, now_ms)

    def probe(self, member_id: str, now_ms: int) -> None:
        """Asks the member for its offsets."""
        self._see(now_ms)
        self.detector.probe(member_id, now_ms)

    def ask_if_busy(self, member_id: str, now_ms: int) -> tuple[int, bool]:
        """See Detector."""
        self._see(now_ms)
        return self.detector.ask_if_busy(member_id, now_ms)

    def check_port(self, member_id: str, now_ms: int) -> None:
        """Asks the member's machine whether its process has ended."""
        self._see(now_ms)
        self.detector.check_port(member_id, now_ms)

    def leave(self, now_ms: int) -> None:
        """Announces that this member leaves permanently."""
        self._see(now_ms)
        self.detector.leave(now_ms)

    def set_stopping(self, stopping: bool, now_ms: int) -> None:
        """Begins the roll call before our process exits, or calls it off."""
        self._see(now_ms)
        self.detector.stopping = stopping
        self.roll_call = RollCall(self.id, self.config, now_ms) if stopping else None

    def is_stopping(self, member_id: str) -> bool:
        """Whether another member has said that its process is about to exit."""
        return member_id in self._stopping.among(self.topology.members, self._now_ms)

    @property
    def lease_wanted(self) -> bool:
        """Whether we ask for leases when the register names us primary."""
        return self._lease_wanted

    def want_lease(self, wanted: bool, now_ms: int) -> None:
        """Sets `lease_wanted`, with immediate effect."""
        self._see(now_ms)
        self._lease_wanted = wanted
        self._update_lease()

    def release_lease(self, now_ms: int) -> None:
        """Gives up the lease, stops renewing it and notifies the voters."""
        self._see(now_ms)
        self._lease_wanted = False

        message = self.voting.release(now_ms)
        if message is not None:
            envelope = self.detector.envelope(message)
            for voter in self.voting.voter_set.everyone():
                self._send_to(voter, envelope)

    # -- removal: see removal.py -------------------------------------------------------------------------

    def dismiss(self, member_id: str, now_ms: int) -> bool:
        """Announces a member's permanent removal to all, including that member. False if it is unknown."""
        listed = self.detector.members.get(member_id)
        record = self.detector.members.former.get(member_id) if listed is None else listed.record(now_ms)
        if record is None:
            return False

        self._see(now_ms)
        if record.status != "left":
            self.detector.merge((farewell(record),), self.id, now_ms)

        # The member itself is told at once, so that it goes or refutes.
        gone = self.detector.members.get(member_id)
        if gone is not None:
            envelope = self.detector.envelope(News(), (Left(gone.id, gone.incarnation),))
            self._out.append(Send(gone.meta.bus_address, envelope))
        return True

    def _lease_moved(self) -> None:
        self.role.lease_moved()

    def _dismissal(self, claims: Iterable[Claim | MemberRecord]) -> Removed | None:
        """Our removal, if these claims hold one that we do not refuse at once."""
        removal = dismissal(self.id, self.detector.incarnation, self._saved_incarnation, claims)
        return removal if removal is not None and (removal.was_absent or self.role.may_go()) else None

    def depart(self, removal: Removed, now_ms: int) -> bool:
        """Forgets all members and our shard after a removal. The caller must then `move` to a new cluster.

        Returns False if we have already departed, have refuted the removal, or our role must stay.
        """
        is_refuted = removal.incarnation <= self.detector.incarnation
        if is_refuted or not (removal.was_absent or self.role.may_go()):
            return False

        self._see(now_ms)
        if not removal.was_absent:
            # Our clients are redirected by the last topology that we had as a member.
            last = self.fresh_topology()
            self.before_removal = last.with_members([replace(last.members[self.id], shard_id="")])

        self.detector.members.clear()
        self.update_meta(replace(self.meta, shard_id=""), now_ms)

        # Refute the removal locally. With an incarnation above it, we can later join a cluster again.
        mine = replace(self.detector.records()[0], status="left", incarnation=removal.incarnation)
        self.detector.merge((mine,), self.id, now_ms)
        return True

    def move(
        self,
        cluster_id: str,
        records: tuple[MemberRecord, ...],
        voters: VoterSet,
        decided: dict[str, Value],
        now_ms: int,
    ) -> None:
        """Joins another cluster. The first of `records` describes the member that sent them."""
        self._see(now_ms)
        self.cluster_id = cluster_id

        # Votes and news that are still queued belong to the old cluster.
        if self._after_disk is not None:
            self._after_disk = void(self._after_disk)
        self.detector.news.clear()

        self.voting.move_to(voters, decided)
        self._apply_registers()
        self._stale = True

        if records:
            self.before_removal = None  # also if this is the cluster that removed us
            self.detector.merge(records, records[0].member, now_ms)
        self.detector.announce(now_ms)

    # -- recovery: see recovery_plan.py -----------------------------------------------------------------

    def enter_recovered(
        self, records: tuple[MemberRecord, ...], decided: Mapping[str, Value], cluster_id: str, now_ms: int
    ) -> None:
        """Leaves our cluster for the one that a recovery makes of its survivors, and keeps our shard."""
        registers = dict(decided)
        voters = VoterSet.from_value(registers.pop(VOTERS))
        former_id, former = self.cluster_id, list(self.detector.members)

        self.detector.members.clear()
        self.move(cluster_id, records, voters, registers, now_ms)
        if self.id in voters.everyone():
            self.voting.registers.acceptor.begin_with(registers)
        self._publish()  # no later event may see the old cluster's topology

        for member in former:  # a member that is only paused finds the notice when it resumes
            if member.id not in self.topology.members:
                self._send_notice(member.id, member.meta.bus_address, former_id)

    def on_replaced_message(self, envelope: Envelope, source: Address, cluster_id: str) -> None:
        """Answers a datagram from one of `topology.recovery.predecessors` with the notice."""
        if not isinstance(envelope.message, News):  # two notices must not answer each other
            self._send_notice(envelope.sender, source, cluster_id)

    def _send_notice(self, member_id: str, address: Address, cluster_id: str) -> None:
        recovery, version = self.topology.recovery, self.voting.decided[RECOVERY_REGISTER].version
        assert recovery is not None
        news = RegisterNews(RECOVERY_REGISTER, version, recovery.notice_for(member_id).to_data())

        # Use another sender id, or the receiver would take the notice as a sign that we are still its member.
        envelope = replace(self.detector.envelope(News(), (news,)), sender=recovery.cluster_id)
        self._out.append(SendNotice(address, envelope, cluster_id))

    # -- acting -----------------------------------------------------------------------------------------

    def actions(self, now_ms: int) -> list[Action]:
        """Returns the actions to carry out now, in order, and empties the queue."""
        self._see(now_ms)
        # Each step may make work for the others, so all are repeated until none has any.
        while self._apply_detector() or self._apply_voting() or self._publish() or self._call_roll():
            pass
        out, self._out = self._out, []
        return out

    def _see(self, now_ms: int) -> None:
        # A hot path: 3 times faster than `max`.
        self._now_ms = now_ms if now_ms > self._now_ms else self._now_ms

    def _apply_detector(self) -> bool:
        """Processes the detector's actions. Returns whether there were any."""
        wanted = self.detector.actions()
        if not wanted:
            return False

        for action in wanted:
            if isinstance(action, Send):  # the common case
                self._out.append(action)
            elif isinstance(action, RegisterReceived):
                self.learn(action.news)
            elif isinstance(action, FetchFrom):
                if self._registers_moved:  # update our sum first, so that we do not fetch values we have
                    self._apply_registers()
                if action.registers_sum > self.detector.registers_sum:
                    self._out.append(action)
            elif isinstance(action, CopyChanged):  # routers choose replicas only on a new topology version
                self._outdated = True
            elif isinstance(action, IncarnationRaised):
                self._stale = self._unsaved = True
            elif isinstance(action, RolledBack):
                if not self.rolled_back:
                    self.rolled_back = True
                    self._out.append(action)
            else:
                if isinstance(action, MemberChanged):
                    self._note_change(ours=self._is_sibling(action.member))
                self._out.append(action)
        return True

    def _apply_voting(self) -> bool:
        """Processes one batch of register actions. Those after a `PersistVotes` wait for the disk.

        Those before it are sent at once. So our own voter writes while the other voters are being asked,
        which saves each of our rounds the time of one disk write.
        """
        if self._after_disk is not None:
            return False

        batch = self.voting.actions()
        if not batch and not self._save_wanted:
            return False

        persists = (at for at, action in enumerate(batch) if isinstance(action, RegisterPersist))
        first = next(persists, len(batch))
        self._finish(batch[:first])

        has_votes = first < len(batch)
        if has_votes or self._save_wanted:
            self._save_wanted = self._unsaved = False
            self._after_disk, self._disk_asked_ms = batch[first:], self._now_ms
            self._serial_asked = self.voting.registers.serial
            self._out.append(Persist())
            return True
        return bool(batch)

    def _finish(self, batch: list[RegisterAction]) -> None:
        """Turns register actions that need not wait for the disk any more into our own."""
        for action in batch:
            if isinstance(action, RegisterSend):
                self._deliver_to(action.to, action.message)
            elif isinstance(action, Learned):
                self._learned(action)
                if action.ours:
                    self._notify_primary(action.register, action.value)
                    self._notify_voters(action.register, action.value)
            elif isinstance(action, Promised):
                self._out.append(HalfWay(action.proposal_id))
            elif isinstance(action, Decided):
                self._conclude(action.proposal_id, action.value, None)
            elif isinstance(action, ProposalFailed):
                self._conclude(action.proposal_id, None, action.error)

    def _notify_primary(self, register: str, value: Value) -> None:
        """Sends a shard value that our round decided directly to the shard's primary.

        It may be a new primary that clients wait for, or one that must hand over. Gossip could take three
        rounds to reach it.
        """
        if not is_shard_register(register):
            return
        primary = ShardView.from_data(register.removeprefix(SHARD_PREFIX), value.data).primary
        if primary not in ("", self.id):
            self._notify(primary, register, value)

    def _notify_voters(self, register: str, value: Value) -> None:
        """Sends a decided value directly to the voters, the routers and our shard, in a large cluster.

        Gossip may be slow there. Each voter that accepted the value without learning the decision would start
        a repair round (repair.py), and routers and replicas must act on it. In a flood the hubs get a new
        slot map too, because all others hear of it only from them.

        A voter set is sent in a cluster of any size: a new voter that misses it cannot take part in votes.
        """
        is_large = pause_ms(len(self.detector.members)) > 0
        if register != VOTERS and not is_large:
            return

        told = set(self.voting.voter_set.everyone())
        if register == SLOTS_REGISTER and self.detector.is_catching_up:
            told.update(hub.id for hub in self.detector.hubs())

        for member in self.detector.members.all_present():
            if member.id in told or member.meta.kind == "router" or self._is_sibling(member.id):
                self._notify(member.id, register, value)

    def _notify(self, member: str, register: str, value: Value) -> None:
        news = RegisterNews(register, value.version, value.data)
        listed = self.detector.members.get(member)
        if listed is not None:  # `Deliver`, because a large slot map needs TCP
            self._out.append(Deliver(listed.meta.bus_address, self.detector.envelope(News(), (news,))))

    def _conclude(self, proposal_id: int, value: Value | None, error: RegisterError | None) -> None:
        if self._voters_asked is not None and self._voters_asked[0] == proposal_id:
            self._out.append(VotersTended(self._voters_asked[1], error))
            self._voters_asked = None
        else:
            self._out.append(Concluded(proposal_id, value, error))

    def _send_to(self, member: str, envelope: Envelope) -> None:
        listed = self.detector.members.get(member)
        if listed is not None:
            self._out.append(Send(listed.meta.bus_address, envelope))

    def _deliver_to(self, member: str, message: Message) -> None:
        listed = self.detector.members.get(member)
        if listed is not None:
            # The voter may have missed our release, and would then decline our successor (lease.py).
            if (release := self.voting.release_before(message)) is not None:
                self._send_to(member, self.detector.envelope(release))
            envelope = self.detector.envelope(RegisterRound(message.to_wire()))
            self._out.append(Deliver(listed.meta.bus_address, envelope))

    # -- decided values ---------------------------------------------------------------------------------

    def learn(self, news: RegisterNews) -> None:
        """Adopts a decided value from a peer. An invalid value is dropped and counted."""
        if news.data is None:
            return  # too big for a datagram; the sender's sum of versions makes us fetch it
        known = self.voting.decided.get(news.name)
        if known is not None and known.version == news.version and known.data == news.data:
            return  # a duplicate, which is the common case

        try:
            value = as_value(news)
            check_content(news.name, value)
            newer = self.voting.learn(news.name, value)
        except MessageError as error:
            self._out.append(Dropped("malformed", str(error)))
            return

        if newer:
            self._registers_moved = True
            self._note_change(ours=self._concerns_us(news.name, value))

    def _learned(self, learned: Learned) -> None:
        """Gossips a newer decided value, whether we learned it or decided it ourselves."""
        value = learned.value
        if learned.register == VOTERS:  # this action has waited for the disk
            self.voting.saved_voters_version = value.version

        self._registers_moved = True
        self._note_change(ours=learned.ours or self._concerns_us(learned.register, value))
        self.detector.spread_register(RegisterNews(learned.register, value.version, value.data), self._now_ms)
        self._out.append(learned)

    def _apply_registers(self) -> None:
        """Passes the registers to the detector. Observers get them with the next topology."""
        self._registers_moved = False
        decided = self.voting.decided
        self.detector.has_slot_map = SLOTS_REGISTER in decided
        self.detector.set_decided(
            self.voting.voter_set.everyone(),
            min(INTEGER_MAX, sum(map(attrgetter("version"), decided.values()))),
            max([shard.epoch for shard in self._views.shards(decided).values()], default=0),
            self._is_named,
        )

    def _is_named(self, member: str) -> bool:
        """Whether the member is a voter, a primary or in an in-sync set."""
        shards = self._views.shards(self.voting.decided).values()
        return member in self.detector.voters or any(member in (s.primary, *s.in_sync) for s in shards)

    def _note_change(self, *, ours: bool) -> None:
        """Marks the topology as outdated. Changes that affect only other shards may wait (pacing.py)."""
        self._unsaved = self._outdated = True
        self._stale = self._stale or ours

    def _concerns_us(self, register: str, value: Value) -> bool:
        """Whether we must act on this value at once. Only the registers of other shards may wait."""
        if not is_shard_register(register):
            return True
        shard = ShardView.from_data(register.removeprefix(SHARD_PREFIX), value.data)
        return shard.id in (self.meta.shard_id, self.voting.held.shard_id) or shard.primary == self.id

    def _is_sibling(self, member: str) -> bool:
        listed = self.detector.members.get(member)
        return listed is not None and listed.meta.shard_id == self.meta.shard_id != ""

    def _publish(self) -> bool:
        """Publishes a new topology if one is due, and updates the lease. Returns whether it did."""
        if self._registers_moved:
            self._apply_registers()

        # A change that concerns us is published at once. Others wait for their turn (pacing.py).
        if not self._stale:
            if not self._outdated or self._now_ms < self._state_syncs.due_ms:
                return False
            self._state_syncs.spend(len(self.detector.members), self._now_ms)

        self._stale = self._outdated = False
        self.voting.registers.sparing = len(self.detector.members) > SMALL_CLUSTER
        self._vitals_revision = self.detector.vitals_revision
        self.topology = self._build(self.topology, self.topology.version + 1)

        # The old cluster's topology is of no more use once our new cluster has members or shards.
        moved = self.before_removal is not None and self.before_removal.cluster_id != self.cluster_id
        if moved and (len(self.detector.members) or self.topology.shards):
            self.before_removal = None

        self._update_lease()
        self._out.append(Announce(self.topology))
        return True

    def _update_lease(self) -> None:
        """Requests a lease for the shard whose register names us as primary, if `lease_wanted`."""
        wanted = self._lease_wanted and not self.topology.replaced
        led = self.topology.shard_led_by(self.id) if wanted else None
        shard_id, epoch = ("", 0) if led is None else (led.id, led.epoch)
        self.voting.track_lease(shard_id, epoch, self._now_ms)

    def _build(self, predecessor: Topology | None, version: int) -> Topology:
        voting = self.voting
        return self._views.build(
            self.detector, voting.decided, voting.voter_set, self.cluster_id, predecessor, version
        )

    # -- maintenance ------------------------------------------------------------------------------------

    def _note_majority(self) -> None:
        """Updates the time of our last contact with a majority, from lease grants and voters' messages."""
        voters = self.voting.voter_set
        self.detector.majority_there(self.voting.held.majority_granted_ms())

        heard_ms: dict[str, int] = {}
        for voter in voters.everyone():
            listed = self.detector.members.get(voter)
            if voter == self.id:
                heard_ms[voter] = self._now_ms
            elif listed is not None and listed.status in PRESENT:
                heard_ms[voter] = listed.heard_ms

        reached_ms = voters.reached_ms(heard_ms)
        if reached_ms is not None:
            self.detector.majority_there(reached_ms)

    def _found_gone(self, member_id: str) -> bool:
        """Whether we have proof that the process has ended. If not, starts a check for the next attempt."""
        if self.detector.has_refused_evidence(member_id):
            return True
        self.detector.check_port(member_id, self._now_ms)
        return False

    def _plan_maintenance(self, now_ms: int) -> None:
        due_ms = now_ms + max(self.config.maintenance_interval_ms, self.config.probe_interval_ms)
        self._maintenance_due_ms = on_beat(due_ms, self.config.beat_ms, TIMER_SLACK_MS)

    def _maintain(self, now_ms: int) -> None:
        """Periodically saves the state that could be relearned, and grows or repairs the voter set."""
        interval_ms = self.config.save_interval_ms + 4 * pause_ms(len(self.detector.members))
        if self._unsaved and now_ms - self._saved_ms >= interval_ms:
            self._saved_ms = now_ms
            self._save_wanted = True  # `_apply_voting` starts the write

        if self._voters_asked is not None or self.topology.replaced:
            return

        # Members that stop hand their votes over themselves (vote_handover.py), and must get none back.
        some_stop = self._stopping.among(self.topology.members, now_ms) or self.roll_call is not None
        if some_stop and not self.voting.voter_set.joining:
            return

        # The same topology gives the same answer, unless a member is gone: then the time matters too.
        gone_since_ms = {member.id: member.since_ms for member in self.detector.members.all_gone()}
        if self._voters_sound_in == self.topology.version and not gone_since_ms:
            return

        wish = self.topology.wish
        spare = () if wish is None else wish.spare
        wanted = self.voting.voters_due(self.topology.members, gone_since_ms, self._policy, spare)
        if wanted is None:
            self._voters_sound_in = self.topology.version
        elif self.voting.voter_set.joining or self._has_running_majority(wanted):
            version = self.voting.voter_set.version
            self._voters_asked = (self.voting.change_voters(wanted, version), wanted)

    def _has_running_majority(self, voters: tuple[str, ...]) -> bool:
        """A change to voters that do not answer blocks every decision, and cannot be taken back.

        Our state file lists members as alive that stopped just before us, so those must speak first.
        """
        unheard = self._from_state_file - {each.id for each in self.detector.members if each.heard_ms}
        return spare_votes(voters, set(voters) - unheard) >= 0

    def _call_roll(self) -> bool:
        """Advances the roll call, if we stop. Returns whether it has begun a change of the voters."""
        call, topology = self.roll_call, self.topology
        if call is None:
            return False

        stopping = self._stopping.among(topology.members, self._now_ms)
        voters = topology.voter_set.as_value()
        for ping in call.review(topology, stopping, self.detector.registers_sum, self._now_ms):
            self._send_to(ping.target, self.detector.envelope(ping, as_news({VOTERS: voters})))

        if call.wanted is None or self._voters_asked is not None:
            return False
        self._voters_asked = (self.voting.change_voters(call.wanted, voters.version), call.wanted)
        return True
