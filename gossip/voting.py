"""Voting: the registers and the leases of one member.

The registers' actions queue up in order until `actions` returns them. The caller must not carry out any
action that follows a `PersistVotes` before the state file is on disk (member_core.py).

A register is read again after a while if a majority may have accepted a value that no member has learned
(repair.py).

Leases need no disk (see lease.py), but this module ties them to the registers. A voter declines a new primary
while a lease that it granted may be in use. It also grants no lease that contradicts a change it has
accepted.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from random import Random
from typing import Final

from gossip.config import GossipConfig
from gossip.errors import PeerError
from gossip.lease import LeaseHolder, LeaseVoter
from gossip.messages import LeaseGrant, LeaseRelease, LeaseRequest
from gossip.pre_vote import PreVote
from gossip.register import (
    Action,
    Change,
    ChangeRefused,
    Decided,
    Learned,
    NoMajority,
    PersistVotes,
    ProposalFailed,
    Registers,
    SendVote,
    Timing,
)
from gossip.repair import Repair
from gossip.topology import SHARD_PREFIX, MemberView, ShardView, is_shard_register, shard_register
from gossip.views import check_content
from gossip.voter_delay import VoterDelay
from gossip.voters import VoterPolicy, next_voters
from gossip.votes import VOTERS, Accept, Message, MessageError, Plain, Value, VoteRequest, VoterSet, decode

ACTIONS_MAX: Final = 16_384
ELECTION_TIMEOUTS_MAX: Final = 6  # voters whose disks have failed say yes for ever, and never vote
OURS: Final = 0
"""The incarnation in our lease requests to our own voter. It is constant: both end with this process."""


def void(actions: list[Action]) -> list[Action]:
    """Filters the actions that were still pending when we left a cluster.

    Its messages must not reach the next cluster, and its waiting proposals fail.
    """
    left: list[Action] = []
    for action in actions:
        if isinstance(action, PersistVotes | ProposalFailed):
            left.append(action)
        elif isinstance(action, Decided):
            refusal = ChangeRefused("this member just joined another cluster")
            left.append(ProposalFailed(action.proposal_id, action.register, refusal))
    return left


class Voting:
    """One member's registers and leases.

    Args:
        forgot_until_ms: until when leases granted before a restart may still run; 0 on a first start.
        now_ms: returns the time of the current event. The registers call `may_change` without passing a time.
        is_gone: whether our own kernel proves that a member's process has ended. The network never proves it.
        lease_moved: called when the expiry of our lease or the verdict of our pre-vote has changed.
    """

    def __init__(
        self,
        me: str,
        config: GossipConfig,
        rng: Random,
        forgot_until_ms: int,
        *,
        now_ms: Callable[[], int],
        is_gone: Callable[[str], bool],
        lease_moved: Callable[[], None],
    ) -> None:
        self._me = me
        self._config = config
        self._now_ms = now_ms
        self._is_gone = is_gone
        self._lease_moved = lease_moved

        self.registers = Registers(
            me,
            VoterSet(1, (me,)),
            rng,
            timing=Timing(
                round_timeout_ms=config.round_timeout_ms, proposal_timeout_ms=config.propose_timeout_ms
            ),
            may_change=self.may_change,
            is_unwanted=self._deposes_primary,
        )

        self.granted = LeaseVoter(config.lease_ms, forgot_until_ms)
        self._electorate = self.registers.voter_set.voters
        self.held = LeaseHolder(me, config.lease_ms, config.lease_margin_ms, config.beat_ms)
        self.repair = Repair(config.lease_ms, Random(rng.getrandbits(64)))
        self.pre_vote: PreVote | None = None
        self._delay = VoterDelay(config.lease_ms)

        self.saved_voters_version = 0
        """The version of a voter set that is in our state file. No restart takes us back behind it."""
        self._release: LeaseRelease | None = None  # our last one, until we want a lease again
        self._lease_reported_ms = 0

        self._parsed: dict[str, tuple[Value, ShardView]] = {}  # a cache: every lease renewal needs its shard
        self._actions: list[Action] = []
        self.messages_dropped = 0
        """How many register messages were dropped because the disk was far behind. Paxos tolerates that."""

    @property
    def voter_set(self) -> VoterSet:
        return self.registers.voter_set

    @property
    def decided(self) -> Mapping[str, Value]:
        """Every decided value that we know, the voter set's own register included."""
        return self.registers.decided

    def next_due_ms(self) -> int | None:
        """When `tick` is next needed."""
        due_ms: int | None = None
        for other_ms in (
            self.registers.wake_ms(),
            self.held.next_due_ms() if self.pre_vote is None else self.pre_vote.due_ms,
            self.granted.next_silence_ms(),
            self.repair.next_due_ms(),
        ):
            if other_ms is not None and (due_ms is None or other_ms < due_ms):
                due_ms = other_ms
        return due_ms

    def tick(self, now_ms: int) -> None:
        """Advances proposals and reads the registers that are in doubt. `renewals` renews the lease."""
        wake_ms = self.registers.wake_ms()
        if wake_ms is not None and wake_ms <= now_ms:
            self.registers.repeat_ms_min = self._repeat_ms_min(now_ms)
            self.queue(self.registers.tick(now_ms))

        # Voters that refuse us a lease may have accepted a successor that nobody has learned of (repair.py).
        if self.held.over(now_ms):
            self.repair.doubt(shard_register(self.held.shard_id), "leaseless", now_ms)

        for register in self.repair.due(now_ms):
            self.queue(self.registers.read(register, now_ms))

    def _repeat_ms_min(self, now_ms: int) -> int:
        """The voters of a small cluster can answer every repetition, and a lost packet costs less then."""
        return self._delay.majority_ms(self.voter_set, now_ms) if self.registers.sparing else 0

    def track_lease(self, shard_id: str, epoch: int, now_ms: int) -> None:
        """Sets the shard that we lead and need a lease for; '' for none."""
        if self.held.shard_id != shard_id:
            self.repair.settle(shard_register(self.held.shard_id), ("leaseless", "lapsed"))
        if shard_id:
            self.pre_vote = self._release = None

        self.held.serve(shard_id, epoch, self.voter_set, now_ms)
        self._notify_lease()

    def _notify_lease(self) -> None:
        until_ms = self.held.valid_until_ms
        if until_ms != self._lease_reported_ms:
            self._lease_reported_ms = until_ms
            self._lease_moved()

    # -- registers --------------------------------------------------------------------------------------

    def propose(self, register: str, change: Change, timeout_ms: int | None, *, stops: bool = False) -> int:
        """Begins a proposal, which ends with `Decided` or `ProposalFailed`. See `Registers.propose`."""
        proposal_id, actions = self.registers.propose(
            register, change, self._now_ms(), timeout_ms=timeout_ms, stops=stops
        )

        # A proposal that follows a pre-vote is tied to it: `_count_pre_vote` prolongs or ends it.
        vote = self.pre_vote
        if vote is not None and vote.verdict == "yes" and register == shard_register(vote.shard_id):
            vote.proposal_id, vote.proposed_ms = proposal_id, self._now_ms()

        self.queue(actions)
        return proposal_id

    def go_on(self, proposal_id: int) -> None:
        """Continues a proposal that was started with `stops`."""
        self.queue(self.registers.go_on(proposal_id, self._now_ms()))

    def change_voters(self, voters: tuple[str, ...], expected_version: int) -> int:
        """As `propose`, for the voter set; see `Registers.change_voters`."""
        proposal_id, actions = self.registers.change_voters(voters, expected_version, self._now_ms())
        self.queue(actions)
        return proposal_id

    def cancel(self, proposal_id: int) -> None:
        """Abandons a proposal. It may still be decided."""
        self.queue(self.registers.cancel(proposal_id, self._now_ms()))

    def on_message(self, sender: str, payload: Plain) -> None:
        """Handles a register message.

        Raises:
            PeerError: the payload is malformed.
        """
        try:
            message = decode(payload)
            if isinstance(message, VoteRequest):
                self.repair.give_way(message.register, self._now_ms())  # our repair read would outbid it
            self.queue(self.registers.receive(sender, message, self._now_ms()))
        except MessageError as error:
            raise PeerError("malformed", str(error)) from None

    def learn(self, name: str, value: Value) -> bool:
        """Adopts a decided value from another member. Returns True if it was newer than the one we knew.

        Raises:
            MessageError: the value is not valid for this register.
        """
        actions = self.registers.learn(name, value, self._now_ms())
        self.queue(actions)
        return bool(actions)

    def move_to(self, voters: VoterSet, decided: Mapping[str, Value]) -> None:
        """Switches to a cluster that we join, and discards our earlier votes and grants."""
        self._actions = void(self._actions)
        self.granted = LeaseVoter(self._config.lease_ms, 0)
        self._release, self.saved_voters_version = None, 0
        self.repair.clear()

        actions = self.registers.move_to(voters, decided, self._now_ms())
        self._electorate = voters.voters
        self._assume_leases()
        self.queue(actions)

    def restore(self, state: Mapping[str, Plain]) -> None:
        """Takes over the registers of our previous run. Raises MessageError if the state is damaged."""
        self.registers.restore(state)
        self.saved_voters_version = self.voter_set.version
        self._electorate = self.registers.voter_set.voters
        self._assume_leases()

        # Our voter may have accepted values whose outcome it had not learned when it stopped.
        for register in self.registers.acceptor.ledgers:
            self._review(register, self._now_ms())

    def queue(self, actions: list[Action]) -> None:
        """Appends actions to the queue, and updates which registers need repair."""
        now_ms = self._now_ms()
        self._note_electorate(now_ms)

        for action in actions:
            if isinstance(action, PersistVotes | Learned):
                self._review(action.register, now_ms)
            elif isinstance(action, Decided):
                self.repair.settle(action.register, ("unknown", "lapsed"))
            elif (
                isinstance(action, ProposalFailed)
                and isinstance(action.error, NoMajority)
                and action.error.unknown
            ):
                self.repair.doubt(action.register, "unknown", now_ms)

            vote = self.pre_vote
            if (
                vote
                and isinstance(action, Decided | ProposalFailed)
                and action.proposal_id == vote.proposal_id
            ):
                vote.proposal_id = None

            # While the disk is far behind, the queue only grows. A message may be dropped, as the network may
            # drop it.
            if isinstance(action, SendVote) and len(self._actions) >= ACTIONS_MAX:
                self.messages_dropped += 1
            else:
                self._actions.append(action)

    def actions(self) -> list[Action]:
        """Returns the queued actions in order, and empties the queue."""
        actions, self._actions = self._actions, []
        return actions

    def _review(self, register: str, now_ms: int) -> None:
        """Doubts a register while our voter has accepted a newer value than the decided one that we know."""
        ledger = self.registers.acceptor.ledgers.get(register)
        if ledger is None or ledger.accepted is None or register == VOTERS:
            return  # `voters_due` completes changes of the voter set

        decided = self.registers.decided.get(register)
        if decided is None or decided.version < ledger.accepted.version:
            self.repair.doubt(register, "accepted", now_ms)
        else:
            self.repair.settle(register, ("accepted",))

    def _deposes_primary(self, register: str, data: Plain) -> bool:
        """Whether `data` replaces a shard's decided primary, which we are not about to replace ourselves."""
        decided, vote = self.decided.get(register), self.pre_vote
        if decided is None or not is_shard_register(register):
            return False

        shard_id = register.removeprefix(SHARD_PREFIX)
        if vote is not None and vote.shard_id == shard_id and vote.verdict == "yes":
            return False

        proposed = ShardView.from_data(shard_id, data)
        return proposed.primary != ShardView.from_data(shard_id, decided.data).primary

    def voters_due(
        self,
        members: Mapping[str, MemberView],
        gone_since_ms: Mapping[str, int],
        policy: VoterPolicy,
        spare: Collection[str] = (),
    ) -> tuple[str, ...] | None:
        """Returns the voter set that this member should propose according to `policy`, or None.

        Only the live voter with the lowest id proposes. It is harmless if two members both take that role.
        """
        current = self.voter_set
        usable = [voter for voter in current.everyone() if voter in members and members[voter].usable]
        if not usable or min(usable) != self._me:
            return None

        wanted = next_voters(members, current, gone_since_ms, self._now_ms(), policy, spare)
        return None if wanted == current.voters and not current.joining else wanted

    # -- leases -----------------------------------------------------------------------------------------

    def _note_electorate(self, now_ms: int) -> None:
        """Tells the lease voter if the voter set has changed.

        This also runs before each of our voter's answers, because the request itself may have brought the new
        set. A joint set needs no wait: its quorums include a majority of the old voters, which know their
        grants.
        """
        voters = self.registers.voter_set.voters
        if voters != self._electorate:
            self._electorate = voters
            self.granted.voters_changed(self.voter_set.version, now_ms)
            self._release_own_grant(now_ms)
            self._assume_leases()

    def _assume_leases(self) -> None:
        """Every epoch so far may have had a lease from former voters, or one that we have forgotten."""
        if not self.registers.is_voter:
            return
        for register in filter(is_shard_register, (*self.decided, *self.registers.acceptor.ledgers)):
            shard = self.newest_shard(register.removeprefix(SHARD_PREFIX))
            self.granted.note_leased(shard.id, shard.epoch)

    def newest_shard(self, shard_id: str) -> ShardView:
        """The shard as decided or as our voter accepted it, whichever is newer."""
        name = SHARD_PREFIX + shard_id
        newest = self.registers.decided.get(name)
        ledger = self.registers.acceptor.ledgers.get(name)
        accepted = None if ledger is None else ledger.accepted
        if newest is None or (accepted is not None and accepted.version > newest.version):
            newest = accepted
        if newest is None:
            return ShardView(shard_id)

        parsed = self._parsed.get(shard_id)
        if parsed is None or parsed[0] is not newest:
            parsed = self._parsed[shard_id] = (newest, ShardView.from_data(shard_id, newest.data))
        return parsed[1]

    def answer(self, request: LeaseRequest, sender: str, incarnation: int, now_ms: int) -> LeaseGrant:
        """Our voter's answer to a lease request or pre-vote. `incarnation` is the sender's."""
        granted_ms = wait_ms = 0
        leased_epoch = -1
        self._note_electorate(now_ms)

        is_pre_vote = request.lease_ms == 0
        if is_pre_vote:
            wait_ms = self._wait_ms(self.newest_shard(request.shard_id), sender, now_ms)
            # A joining voter has not seen the earlier grants, so it cannot tell.
            if self._me in self._electorate:
                leased_epoch = self.granted.leased_epoch(request.shard_id)
            if wait_ms == 0:
                # The candidate is about to begin a round, which our repair read would outbid.
                self.repair.give_way(shard_register(request.shard_id), now_ms)
        elif self.registers.is_voter:
            shard = self.newest_shard(request.shard_id)
            asked = (incarnation, request.sent_ms)
            granted_ms = self.granted.ask(
                sender, request.epoch, shard, now_ms, request.lease_ms, asked, request.confirmed_ms
            )

        return LeaseGrant(request.shard_id, request.epoch, request.sent_ms, granted_ms, wait_ms, leased_epoch)

    def on_grant(self, grant: LeaseGrant, sender: str, now_ms: int) -> None:
        if self.registers.sparing:
            self._delay.note_answer(sender, grant.sent_ms, now_ms)

        vote = self.pre_vote
        if vote is not None:
            if (grant.shard_id, grant.epoch) == (vote.shard_id, vote.epoch):
                vote.answered(sender, grant.sent_ms, grant.wait_ms, now_ms, grant.leased_epoch)
                self._count_pre_vote(vote)
            return

        self.held.answered(sender, grant.sent_ms)
        if grant.granted_ms > 0:
            # While we had no lease, voters may have accepted a candidate (repair.py).
            had_lapsed = 0 < self.held.valid_until_ms <= now_ms - self._config.lease_ms
            self.held.granted(sender, grant.shard_id, grant.epoch, grant.sent_ms, grant.granted_ms, now_ms)
            self._notify_lease()

            if self.held.valid_until_ms > now_ms:
                register = shard_register(self.held.shard_id)
                self.repair.settle(register, ("leaseless",))
                if had_lapsed and not self.registers.sparing:
                    self.repair.doubt(register, "lapsed", now_ms)

    def renewals(self, now_ms: int, slack_ms: int) -> tuple[LeaseRequest, tuple[str, ...]] | None:
        """Returns the request that is due within `slack_ms`, and the other voters to send it to.

        Our own voter answers it within this call.
        """
        vote, held = self.pre_vote, self.held
        repeat_ms_min = self._repeat_ms_min(now_ms)

        if vote is not None and vote.due_ms <= now_ms:
            vote.asked(now_ms, repeat_ms_min)
            self._count_pre_vote(vote)
            voters = self.voter_set.everyone()
            request = LeaseRequest(vote.shard_id, vote.epoch, now_ms, 0)
        elif voters := held.renewals(now_ms, slack_ms, repeat_ms_min):
            request = LeaseRequest(held.shard_id, held.epoch, now_ms, held.lease_ms, held.confirmed_ms)
        else:
            return None

        if self._me in voters:
            self.on_grant(self.answer(request, self._me, OURS, now_ms), self._me, now_ms)
        return request, tuple(voter for voter in voters if voter != self._me)

    def run_pre_vote(self, shard: ShardView | None, now_ms: int) -> bool:
        """Keeps a pre-vote against the primary of `shard` going; None ends it. True when one begins."""
        vote = self.pre_vote
        if shard is None or self.held.shard_id:
            self.pre_vote = None
        elif vote is None or (vote.shard_id, vote.epoch) != (shard.id, shard.epoch):
            self.pre_vote = PreVote(shard.id, shard.epoch, shard.primary, self._config.lease_ms, now_ms)
            return True
        return False

    def _count_pre_vote(self, vote: PreVote) -> None:
        has_changed = vote.count(self.voter_set)

        if vote.verdict == "yes" and vote.proposal_id is not None:  # the voters are there, however slow
            timeout_ms = self._config.propose_timeout_ms
            latest_ms = vote.proposed_ms + ELECTION_TIMEOUTS_MAX * timeout_ms
            self.registers.prolong(vote.proposal_id, min(self._now_ms() + timeout_ms, latest_ms))

        if not has_changed:
            return
        if vote.verdict == "no" and vote.proposal_id is not None:  # the primary got its lease back first
            proposal_id, register = vote.proposal_id, shard_register(vote.shard_id)
            self.cancel(proposal_id)
            error = NoMajority(
                register, self.voter_set, self.voter_set.everyone(), vote.objections, unknown=True
            )
            self.queue([ProposalFailed(proposal_id, register, error)])
            self.queue(self.registers.read(register, self._now_ms()))  # takes our promotion back
        self._lease_moved()

    def release(self, now_ms: int) -> LeaseRelease | None:
        """Gives up the lease. Returns the message for the voters; None if we had no lease."""
        shard_id, epoch = self.held.shard_id, self.held.epoch
        sent_ms = self.held.give_back(now_ms)
        self.track_lease("", 0, now_ms)
        if not shard_id:
            return None

        self._release = LeaseRelease(shard_id, epoch, sent_ms, self.saved_voters_version)
        self._release_own_grant(now_ms)
        return self._release

    def _release_own_grant(self, now_ms: int) -> None:
        """Our own voter needs no saved voter set, because it forgets the release in a restart."""
        if self._release is not None:
            release = replace(self._release, voters_version=self.voter_set.version)
            self.on_release(release, self._me, OURS, now_ms)

    def release_before(self, message: Message) -> LeaseRelease | None:
        """The release to repeat before `message`, whose receiver may be a new voter or have missed it."""
        release = self._release
        if release is None or not isinstance(message, Accept):
            return None
        if message.register != shard_register(release.shard_id):
            return None
        return replace(release, voters_version=self.saved_voters_version)

    def on_release(self, release: LeaseRelease, sender: str, incarnation: int, now_ms: int) -> None:
        """Handles a primary's release of its lease."""
        asked = (incarnation, release.sent_ms)
        self.granted.release(release.shard_id, sender, release.epoch, asked, now_ms, release.voters_version)

    def may_change(self, register: str, new: Plain) -> bool | str:
        """Returns True if our voter may accept the change, otherwise the reason.

        It declines malformed values, and a new primary while the old one may still serve under our grant.
        """
        try:
            check_content(register, Value(0, new))
        except MessageError as error:
            return str(error)

        if not is_shard_register(register):
            return True
        shard_id = register.removeprefix(SHARD_PREFIX)
        after = ShardView.from_data(shard_id, new)

        now_ms = self._now_ms()
        self._note_electorate(now_ms)

        before = self.newest_shard(shard_id)
        wait_ms = self._wait_ms(before, after.primary, now_ms)
        if not wait_ms:
            return True

        holder = self.granted.holder(shard_id, now_ms) or before.primary
        return (
            f"shard {shard_id} epoch {before.epoch}: the lease of primary {holder} may run {wait_ms} ms more,"
            " and nothing proves from here that its process has ended"
        )

    def _wait_ms(self, shard: ShardView, successor: str, now_ms: int) -> int:
        """How long our voter must still decline `successor` as the shard's primary."""
        # We may have granted a lease for an epoch that we have not learned yet. Its holder is then the real
        # primary, and `shard.primary` is outdated.
        unheard = self.granted.holder(shard.id, now_ms, above=shard.epoch)
        if shard.primary in ("", successor) and unheard in ("", successor):
            return 0

        holder = self.granted.holder(shard.id, now_ms) or shard.primary
        wait_ms = self.granted.wait_ms(shard.id, successor, now_ms, shard.epoch)
        return 0 if wait_ms <= 0 or self._is_gone(holder) else wait_ms
