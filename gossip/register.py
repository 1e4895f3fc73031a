"""Registers: small values that only a majority of the voters can change (CASPaxos, arXiv 1802.07000).

A register has no log and no leader. To change one, any member picks a ballot and asks the voters to *promise*
it. Their replies reveal the highest accepted value. The proposer applies its change to that value and asks
the voters to *accept* the result. A value that a majority has accepted is decided for ever: every later round
finds it, because any two majorities share a voter. Each change raises the value's version by one.

    proposer                         voter (each)
      | -- prepare(ballot) ----------> | promised := ballot, persist
      | <- promise(accepted so far) -- |
      |  new = change(highest accepted)
      | -- accept(ballot, new) ------> | accepted := new, persist       (or declined, by `may_change`)
      | <- accepted ------------------ |
      v decided: gossip gets `Learned`, the caller gets `Decided`

`Registers` is one member's voter and proposer, without I/O. Every call returns actions *to be carried out in
order*. If a `PersistVotes` fails, no later action may run and the object must not be used again, because its
memory is ahead of the disk. Messages to this member are handled internally, so a cluster of one needs no
network.

A round that changes nothing may skip the accept phase. But then a value that only a minority accepted can
still be decided later. So the unchanged value is rewritten where a caller relies on a change having failed:
after our own unconfirmed change, for the slot map, which a primary reads after its predecessor, and in a
repair read. It is also rewritten when a member repeats a read or a refused change, because only an accept
frees the voters. A register that was never written has nothing to rewrite, so do not poll one.

**A leftover** is an undecided value that should not win any more: the promotion of a candidate that has given
up. Paxos lets a proposer build on *any* quorum of its promises. So a round that finds a leftover waits for a
quorum without it, which proves that it was not decided, and overwrites it. Only otherwise is it completed.

**Changing the voters** uses joint consensus, as in Raft. While the register `voters` names both the old and
the new set, every quorum needs a majority of each. The change has three steps. If the member that drives it
dies, another member can continue from any step:

    {voters: old, joining: new}   decided by a majority of `old`
    every register is read and rewritten under that joint set, so a majority of `new` holds it
    {voters: new, joining: ()}    decided by the joint quorum

Version n+1 of `voters` is an instance of single-decree Paxos among the set of version n. A voter that has
seen set n answers `Stale` to any request that uses an earlier set. That makes the second step final: the
majority of `old` that listed its registers will never again support a round that ignores `new`.

Rejected: CASPaxos's own method, which adds one acceptor at a time with unequal quorums. To grow from one
voter to three it passes through a set of two, which fails if either voter fails.

A lost disk is harmless, because the process gets a new member id. A restored old copy of the disk would break
promises. To detect that, `serial` counts a member's persisted votes, and the other members remember the
highest serial that it announced (detector.py). A member that returns with a lower serial is stopped.
"""

from __future__ import annotations

import random as random_module
from collections import deque
from collections.abc import Callable, Mapping
from functools import cached_property

from gossip.acceptor import Acceptor, MayChange, always
from gossip.chunked_table import ChunkedTable
from gossip.messages import RegisterNews, encode_news
from gossip.proposal import (
    BALLOTS_RESERVED,
    COPIES_AT_ONCE,
    DECLINED_FLOOR_MS,
    EVENTS,
    INVENTORY,
    PROPOSALS_MAX,
    QUICK_ASKS,
    READ_ROUNDS,
    TABLE,
    VALUE_BYTES_MAX,
    Action,
    Change,
    ChangeRefused,
    Decided,
    Learned,
    NoMajority,
    PersistVotes,
    Promised,
    Proposal,
    ProposalFailed,
    RegisterError,
    SendVote,
    Timing,
    VoterChange,
)
from gossip.topology import SLOTS_REGISTER
from gossip.votes import (
    VOTERS,
    VOTERS_MAX,
    ZERO_BALLOT,
    Accept,
    Accepted,
    Ballot,
    Conflict,
    Declined,
    ListNames,
    Message,
    MessageError,
    Names,
    Plain,
    Prepare,
    Promise,
    Reply,
    Stale,
    Value,
    VoteRequest,
    VoterSet,
    freeze,
)

__all__ = [  # re-exported, so that callers need only this module
    "INVENTORY",
    "PROPOSALS_MAX",
    "TABLE",
    "Action",
    "Change",
    "ChangeRefused",
    "Decided",
    "Learned",
    "NoMajority",
    "PersistVotes",
    "Promised",
    "Proposal",
    "ProposalFailed",
    "RegisterError",
    "Registers",
    "SendVote",
    "Timing",
]  # fmt: skip


class Registers:
    """One member's voter, its proposals, and the decided values that it knows.

    Args:
        member_id: this member's id. It is new if no state file exists, so a lost disk means a new member.
        voter_set: the initial set: this member alone, or the set that it received on joining.
        random: seeded source for back-off.
        may_change: our voter calls it before it accepts a change; it enforces leases.
        is_unwanted: given a register and undecided content, whether that is a leftover.
    """

    def __init__(
        self,
        member_id: str,
        voter_set: VoterSet,
        random: random_module.Random,
        *,
        timing: Timing | None = None,
        may_change: MayChange = always,
        is_unwanted: Callable[[str, Plain], bool] = lambda _register, _data: False,
    ) -> None:
        self.member_id = member_id
        self.timing = timing or Timing()
        self.acceptor = Acceptor(voter_set, may_change, busy_timeout_ms=self.timing.round_timeout_ms * 2 // 3)
        self.decided: dict[str, Value] = {VOTERS: voter_set.as_value()}
        self.serial = 0
        """How often a vote or a reservation of ballots was persisted, across all restarts."""
        self.accepted_by: dict[str, tuple[str, ...]] = {}
        """By register: the voters that accepted our last change, for reports."""
        self.answer_count = 0
        """How many requests of our proposals were answered, without repetitions. It shows progress."""
        self.sparing = False
        """Set in a large cluster, where repetitions and repairs could keep busy voters from ever catching up.

        A silent voter is then soon asked less often. One `read` runs at a time, and it writes only if needed.
        """
        self.repeat_ms_min = 0
        """The least time between two repetitions of a request (voter_delay.py)."""

        self._random = random
        self._is_unwanted = is_unwanted

        self._counter = 0  # of our newest ballot
        self._counter_reserved = 0  # ballots up to here need no disk write
        self._next_id = 1

        self._unconfirmed: dict[str, int] = {}  # by register: our version that a minority may have accepted
        self._read_ms: dict[str, int] = {}  # by register: when we last skipped the accept phase

        self._active: dict[str, Proposal] = {}  # by register
        self._waiting: dict[str, deque[Proposal]] = {}  # by register: the proposals behind the active one
        self._voter_change: VoterChange | None = None
        self._actions: list[Action] = []
        self._to_self: deque[Message] = deque()
        self._saved_values: ChunkedTable[Plain] = ChunkedTable()  # `decided` at the last `durable_state`
        self._unsaved_values = dict(self.decided)  # what we have learned since then

    # -- the public interface

    @property
    def voter_set(self) -> VoterSet:
        return self.acceptor.voter_set

    @property
    def is_voter(self) -> bool:
        return self.member_id in self.voter_set.everyone()

    @property
    def proposal_count(self) -> int:
        return len(self._active) + sum(len(queue) for queue in self._waiting.values())

    def undecided(self) -> dict[str, Value]:
        """The values that our voter accepted and that are newer than the decided values we know."""
        return {
            name: ledger.accepted
            for name, ledger in self.acceptor.ledgers.items()
            if ledger.accepted is not None and self._is_news(name, ledger.accepted)
        }

    def settled_version(self, register: str) -> int | None:
        """The version of the decided value that we know, or 0.

        None if a newer one may be decided without anybody asking again: our voter has accepted it, we are
        proposing, or our requests to accept it may still be on their way.
        """
        decided = self.decided.get(register)
        version = 0 if decided is None else decided.version
        ledger = self.acceptor.ledgers.get(register)
        accepted = 0 if ledger is None or ledger.accepted is None else ledger.accepted.version
        is_open = register in self._active or max(accepted, self._unconfirmed.get(register, 0)) > version
        return None if is_open else version

    def wake_ms(self) -> int | None:
        """When to call `tick` next; None if no proposal is running."""
        if not self._active:
            return None
        return min(proposal.wake_ms for proposal in self._active.values())

    def propose(
        self,
        register: str,
        change: Change,
        now_ms: int,
        *,
        timeout_ms: int | None = None,
        stops: bool = False,
    ) -> tuple[int, list[Action]]:
        """Starts a change of a register. Ends with `Decided` or `ProposalFailed` for the returned id.

        A member's proposals for one register run one after the other, so that they do not compete.

        Args:
            stops: pause after a quorum has promised, emit `Promised`, and wait for `go_on`. This suits a
                change whose second phase is costly for the caller. Nothing is decided during the pause, and a
                competing proposal wins.
        """
        if register in (VOTERS, INVENTORY):
            raise ValueError(f"'{register}' is not changed by a plain proposal; use change_voters")

        proposal = self._new_proposal(register, change, self._deadline(now_ms, timeout_ms))
        proposal.stops = stops
        self._enqueue(proposal, now_ms)
        return proposal.id, self._finish(now_ms)

    def go_on(self, proposal_id: int, now_ms: int) -> list[Action]:
        """Continues a proposal that was started with `stops`. It collects new promises if necessary."""
        for proposal in list(self._active.values()):
            if proposal.id == proposal_id:
                proposal.stops = False
                if proposal.state == "promised":
                    self._ask_to_accept(proposal, now_ms)
        return self._finish(now_ms)

    def prolong(self, proposal_id: int, deadline_ms: int) -> None:
        """Moves a running proposal's deadline to `deadline_ms`, if that is later."""
        for proposal in self._active.values():
            if proposal.id == proposal_id:
                proposal.prolong(deadline_ms)

    def read(self, register: str, now_ms: int) -> list[Action]:
        """Reads the decided value. This completes or overwrites a value that was accepted but never learned.

        No caller waits for the read (see repair.py); it ends with `Decided` or `ProposalFailed` under its own
        id. It does nothing if a local proposal for the register is running, and a later proposal replaces it.
        """
        waits = self.sparing and any(each.gives_way for each in self._active.values())
        if register not in self._active and not waits:
            proposal = self._new_proposal(register, lambda data: data, self._deadline(now_ms, None))
            proposal.gives_way = True
            proposal.must_write = not self.sparing or register in self.undecided()
            self._enqueue(proposal, now_ms)
        return self._finish(now_ms)

    def change_voters(
        self, voters: tuple[str, ...], expected_version: int, now_ms: int, *, timeout_ms: int | None = None
    ) -> tuple[int, list[Action]]:
        """Starts or continues the change of the voter set to `voters`.

        Args:
            expected_version: the version of the set that `voters` was computed from. The change fails with
                `ChangeRefused` if another change came first.
        """
        if not voters or len(voters) > VOTERS_MAX or len(frozenset(voters)) != len(voters):
            raise ValueError(f"a voter set has 1 to {VOTERS_MAX} different members")

        change_id = self._take_id()
        deadline_ms = self._deadline(now_ms, timeout_ms)

        if self._voter_change is not None:
            error = ChangeRefused("a change of the voter set is under way here already")
            self._actions.append(ProposalFailed(change_id, VOTERS, error))
            return change_id, self._finish(now_ms)

        change = VoterChange(change_id, voters, expected_version, deadline_ms)
        self._voter_change = change

        first = self._new_proposal(VOTERS, lambda data: self._to_joint(change, data), deadline_ms)
        first.part_of = change
        self._enqueue(first, now_ms)
        return change_id, self._finish(now_ms)

    def cancel(self, proposal_id: int, now_ms: int) -> list[Action]:
        """Abandons a proposal, which may still be decided. Changes of the voter set keep running."""
        for register, queue in list(self._waiting.items()):
            self._waiting[register] = deque(item for item in queue if item.id != proposal_id)
        for proposal in list(self._active.values()):
            if proposal.id == proposal_id and proposal.part_of is None:
                self._next_in_queue(proposal, now_ms)
        return self._finish(now_ms)

    def receive(self, sender: str, message: Message, now_ms: int) -> list[Action]:
        """Handles a message from another member. The shell has authenticated `sender`."""
        self._dispatch(sender, message, now_ms)
        return self._finish(now_ms)

    def tick(self, now_ms: int) -> list[Action]:
        """Advances the proposals whose timers are due."""
        for proposal in list(self._active.values()):
            # An earlier proposal of this loop may have ended this one.
            if proposal.wake_ms <= now_ms and self._active.get(proposal.register) is proposal:
                self._apply(proposal, "timer", self.member_id, None, now_ms)
        return self._finish(now_ms)

    def learn(self, register: str, value: Value, now_ms: int) -> list[Action]:
        """Adopts a decided value from gossip, if it is newer than the one we know."""
        self._learn(register, value)
        return self._finish(now_ms)

    def move_to(self, voter_set: VoterSet, decided: Mapping[str, Value], now_ms: int) -> list[Action]:
        """Switches to the registers of a cluster that we join, and discards all our earlier votes.

        The caller guarantees that this member owns nothing that the old registers govern.
        """
        ended = [*self._active.values(), *(each for queue in self._waiting.values() for each in queue)]
        self._active.clear()
        self._waiting.clear()  # first, so that `_end` starts no queued proposal with the old voters
        for proposal in ended:
            self._end(proposal, ChangeRefused("this member just joined another cluster"))

        self._voter_change = None
        self._unconfirmed.clear()
        self._read_ms.clear()
        self.acceptor.forget_all()
        self.acceptor.voter_set = voter_set
        self._replace_decided({})

        for register in sorted(decided):
            self._learn(register, decided[register])
        self._persist()
        return self._finish(now_ms)

    def reserve(self) -> None:
        """Reserves ballots, so that our first proposal needs no extra disk write.

        Call it before the state file is written and before any message is sent.
        """
        self._counter_reserved = self._counter + BALLOTS_RESERVED

    def durable_state(self) -> dict[str, Plain]:
        """Plain data for the state file; `restore` takes it back."""
        learned = {register: value.to_wire() for register, value in self._unsaved_values.items()}
        self._saved_values = self._saved_values.updated(learned)
        self._unsaved_values = {}
        return {
            "acceptor": self.acceptor.durable_state(),
            "counter_reserved": self._counter_reserved,
            "serial": self.serial,
            "decided": self._saved_values,
        }

    def restore(self, state: Mapping[str, Plain]) -> None:
        """Restores the state of our previous run.

        Raises:
            MessageError: `state` is not a result of `durable_state`.
        """
        acceptor, decided = state.get("acceptor"), state.get("decided")
        reserved, serial = state.get("counter_reserved"), state.get("serial", 0)

        if not isinstance(acceptor, Mapping) or not isinstance(decided, Mapping):
            raise MessageError("the registers' state is damaged: no acceptor or no decided values")
        if not isinstance(reserved, int) or reserved < 0:
            raise MessageError("the registers' state is damaged: no ballot counter")
        if not isinstance(serial, int) or serial < 0:
            raise MessageError("the registers' state is damaged: no serial")

        self.serial = serial
        self.acceptor.restore(acceptor)
        # The previous run may have sent any ballot up to the reservation.
        self._counter = self._counter_reserved = reserved
        self._replace_decided({register: Value.from_wire(item) for register, item in decided.items()})

    def _replace_decided(self, values: Mapping[str, Value]) -> None:
        self.decided = {**values, VOTERS: self.voter_set.as_value()}
        self._saved_values = ChunkedTable()
        self._unsaved_values = dict(self.decided)

    # -- rounds

    def _persist(self, register: str = "") -> None:
        self.serial += 1
        self._actions.append(PersistVotes(register))

    def _finish(self, now_ms: int) -> list[Action]:
        """Delivers our messages to ourselves, and returns the actions of this call."""
        while self._to_self:
            self._dispatch(self.member_id, self._to_self.popleft(), now_ms)
        actions, self._actions = self._actions, []
        return actions

    def _dispatch(self, sender: str, message: Message, now_ms: int) -> None:
        """Gives a request to our voter, and a reply to the proposal that it answers."""
        if isinstance(message, VoteRequest):
            before = self.voter_set
            reply, changed = self.acceptor.handle(message, now_ms)
            if changed:
                self._persist(message.register)
            if self.voter_set is not before:
                self._note_voter_set()
            self._send(sender, reply)
            return

        proposal = self._active.get(message.register)
        if not isinstance(message, Reply) or proposal is None or sender not in proposal.voter_set.everyone():
            return

        # Even an answer to an earlier round shows which voters run, and who our rivals are.
        proposal.contention.answered(sender)
        if isinstance(message, Conflict):
            proposal.contention.lost_to(message.promised.member_id, sender, now_ms)
        if message.ballot != proposal.ballot:
            return  # an answer to a round that is over

        self.answer_count += sender not in proposal.delays_ms
        proposal.note_delay(sender, now_ms)
        self._apply(proposal, EVENTS[type(message)], sender, message, now_ms)

    def _apply(self, proposal: Proposal, event: str, sender: str, reply: Reply | None, now_ms: int) -> None:
        self.handlers[TABLE[proposal.state, event]](proposal, sender, reply, now_ms)

    @cached_property
    def handlers(self) -> Mapping[str, Callable[[Proposal, str, Reply | None, int], None]]:
        """The method for each reaction in TABLE."""
        return {
            "ignore": self._on_ignore,
            "start": self._on_start,
            "ask_gate": self._on_ask_gate,
            "skip_gate": self._on_skip_gate,
            "wait_at_gate": self._on_wait_at_gate,
            "pass_gate": self._on_pass_gate,
            "ask_again": self._on_ask_again,
            "count_promise": self._on_count_promise,
            "count_accepted": self._on_count_accepted,
            "count_names": self._on_count_names,
            "count_against": self._on_count_against,
            "note_ballot": self._on_note_ballot,
            "renew": self._on_renew,
            "rest": self._on_rest,
        }

    def _on_ignore(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        pass

    def _on_start(self, proposal: Proposal, _sender: str, _reply: Reply | None, now_ms: int) -> None:
        """Starts a new round with an unused ballot."""
        if now_ms >= proposal.deadline_ms:
            self._give_up(proposal, now_ms)
            return

        ours = self.acceptor.ledgers.get(proposal.register)
        if ours is not None:  # outbid our own voter's promise
            self._counter = max(self._counter, ours.promised.counter)
        self._counter += 1

        # A ballot must never be used twice, not even after a restart.
        if self._counter > self._counter_reserved:
            self._counter_reserved = self._counter + BALLOTS_RESERVED
            self._persist()

        proposal.ballot = Ballot(self._counter, self.member_id)
        proposal.voter_set = self.voter_set
        proposal.value = proposal.refusal = None
        proposal.adopted = proposal.is_outbid = proposal.completes_leftover = False
        proposal.attempts += 1

        request: VoteRequest
        if proposal.register == INVENTORY:
            proposal.state = "listing"
            request = ListNames(INVENTORY, proposal.ballot, proposal.voter_set)
        else:
            proposal.state = "preparing"
            request = Prepare(proposal.register, proposal.ballot, proposal.voter_set)

        # Among several rivals we ask one voter first, at which all take turns (contention.py).
        proposal.gate = proposal.contention.gate(
            proposal.voter_set.everyone(), self.timing.round_timeout_ms, now_ms
        )
        if proposal.gate:
            proposal.state = "queueing"
            proposal.request = request
            proposal.replies = {}
            proposal.phase_began_ms = now_ms
            proposal.round_ends_ms = min(now_ms + self.timing.round_timeout_ms, proposal.deadline_ms)
            self._on_ask_gate(proposal, self.member_id, None, now_ms)
        else:
            self._begin_phase(proposal, request, now_ms)

    def _on_ask_gate(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert proposal.request is not None
        if now_ms >= proposal.round_ends_ms:
            self._on_skip_gate(proposal, sender, reply, now_ms)
            return

        proposal.wake_ms = min(now_ms + max(1, self.timing.round_timeout_ms // 4), proposal.round_ends_ms)
        self._send(proposal.gate, proposal.request)

    def _on_skip_gate(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        proposal.contention.silent(proposal.gate)
        self._on_start(proposal, sender, reply, now_ms)

    def _on_wait_at_gate(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert isinstance(reply, Conflict)
        self._on_note_ballot(proposal, sender, reply, now_ms)
        if reply.promised > proposal.ballot:  # our ballot was too low: the gate may be free
            self._on_start(proposal, sender, reply, now_ms)
        else:
            self._on_rest(proposal, sender, reply, now_ms)

    def _on_pass_gate(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert proposal.request is not None
        proposal.state = "preparing"
        self._begin_phase(proposal, proposal.request, now_ms)
        self._on_count_promise(proposal, sender, reply, now_ms)

    def _begin_phase(self, proposal: Proposal, request: VoteRequest, now_ms: int) -> None:
        proposal.request = request
        proposal.replies = {}
        proposal.against = {}
        proposal.declined = 0
        proposal.decliners.clear()
        proposal.delays_ms.clear()
        proposal.asks = 0

        proposal.phase_began_ms = now_ms
        proposal.round_ends_ms = proposal.deadline_ms
        self._ask(proposal, now_ms)

    def _ask(self, proposal: Proposal, now_ms: int) -> None:
        """Sends the request to every voter that has not agreed yet. Requests are idempotent.

        Our own voter always gets it, because the repetition keeps it from admitting a competing round.
        """
        assert proposal.request is not None
        proposal.asks += 1
        asks_per_round = 1 if self.sparing and proposal.asks > QUICK_ASKS else QUICK_ASKS
        pause_ms = max(1, self.repeat_ms_min, self.timing.round_timeout_ms // asks_per_round)
        proposal.wake_ms = min(now_ms + pause_ms, proposal.round_ends_ms)

        for member in proposal.voter_set.everyone():
            if member == self.member_id or member not in proposal.replies:
                self._send(member, proposal.request)

    def _on_ask_again(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        is_promised = proposal.voter_set.has_quorum(proposal.replies) and not proposal.against
        if now_ms < proposal.round_ends_ms:
            self._ask(proposal, now_ms)
        elif is_promised and now_ms < proposal.deadline_ms:  # the silent voters may hold the leftover too
            self._end_prepare(proposal, now_ms)
        else:
            self._on_rest(proposal, sender, reply, now_ms)

    def _on_count_promise(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert isinstance(reply, Promise)
        proposal.replies[sender] = reply
        if not proposal.voter_set.has_quorum(proposal.replies):
            return

        # A quorum without the leftover proves that it was not decided, so we build on that quorum.
        voters, holders = proposal.voter_set, self._holders_of_leftovers(proposal)
        others = {voter: promise for voter, promise in proposal.replies.items() if voter not in holders}
        if holders and voters.has_quorum(others):
            proposal.replies, proposal.must_write = others, True

        # Otherwise the silent voters may still give us such a quorum. If they cannot, the leftover is
        # completed.
        proposal.completes_leftover = self._is_leftover(proposal.register, self._highest_accepted(proposal))
        if proposal.completes_leftover and voters.has_quorum(set(voters.everyone()) - holders):
            proposal.await_others(self.timing.round_timeout_ms, now_ms)
        else:
            self._end_prepare(proposal, now_ms)

    def _holders_of_leftovers(self, proposal: Proposal) -> set[str]:
        return {
            voter
            for voter, promise in proposal.replies.items()
            if isinstance(promise, Promise) and self._is_leftover(proposal.register, promise.accepted)
        }

    def _is_leftover(self, register: str, value: Value | None) -> bool:
        return (
            value is not None and self._is_news(register, value) and self._is_unwanted(register, value.data)
        )

    def _end_prepare(self, proposal: Proposal, now_ms: int) -> None:
        if proposal.stops:
            proposal.state, proposal.wake_ms = "promised", proposal.deadline_ms
            self._actions.append(Promised(proposal.id))
        else:
            self._ask_to_accept(proposal, now_ms)

    def _ask_to_accept(self, proposal: Proposal, now_ms: int) -> None:
        base = self._highest_accepted(proposal)

        # The module's docstring says when an unchanged value must be rewritten.
        unconfirmed = self._unconfirmed.get(proposal.register, 0)
        outranks_ours = not proposal.gives_way and 0 < base.version < unconfirmed
        proposal.must_write |= outranks_ours
        proposal.must_write |= proposal.register == SLOTS_REGISTER and not proposal.gives_way

        is_repeated = base.version > 0 and self._repeats_read(proposal, now_ms)
        proposal.must_write |= is_repeated

        successor: Value | None
        try:
            successor = self._successor(proposal, base)
        except ChangeRefused as refusal:
            must_decide_first = outranks_ours or is_repeated or self._is_news(proposal.register, base)
            if not must_decide_first:
                self._read_ms[proposal.register] = now_ms
                self._fail(proposal, refusal, now_ms)
                return

            # The register holds a newer value than we knew, and perhaps no member knows that it was accepted.
            # Decide it first. Otherwise every retry would be refused, and the members that it affects would
            # wait. Or a minority may hold our earlier attempt, which must not win after this refusal.
            successor, proposal.refusal = base, refusal

        if successor is None:
            self._read_ms[proposal.register] = now_ms
            self._decide(proposal, base, now_ms)
            return

        # From here on a minority may hold our value, even if the round fails.
        if successor is not base and proposal.register != VOTERS:
            self._unconfirmed[proposal.register] = successor.version

        proposal.value = successor
        proposal.state = "accepting"
        proposal.unknown = proposal.unknown or proposal.refusal is None
        accept = Accept(proposal.register, proposal.ballot, proposal.voter_set, successor)
        self._begin_phase(proposal, accept, now_ms)

    def _repeats_read(self, proposal: Proposal, now_ms: int) -> bool:
        """Only an accept ends a voter's reservation, so repeated reads or refusals keep all others out."""
        read_ms = self._read_ms.get(proposal.register)
        is_recent = read_ms is not None and now_ms - read_ms < 2 * self.timing.round_timeout_ms
        return is_recent and not proposal.gives_way and proposal.register != VOTERS

    def _is_news(self, register: str, value: Value) -> bool:
        """Whether `value` is newer than our decided one. Always False for the voter set."""
        known = self.decided.get(register)
        return register != VOTERS and value.version > (0 if known is None else known.version)

    def _highest_accepted(self, proposal: Proposal) -> Value:
        """The value with the highest ballot among the promises. No decided value is newer."""
        best_ballot, best = ZERO_BALLOT, Value(0, None)
        for promise in proposal.replies.values():
            assert isinstance(promise, Promise)
            if promise.accepted is None or promise.accepted_ballot is None:
                continue
            if promise.accepted_ballot > best_ballot:
                best_ballot, best = promise.accepted_ballot, promise.accepted
        return best

    def _successor(self, proposal: Proposal, base: Value) -> Value | None:
        """The value to propose in this round; None if nothing changes and `base` is already decided."""
        if proposal.register == VOTERS:
            current = proposal.voter_set.as_value()
            # Another member's change may be decided already, so it must be completed before ours.
            if base.version == current.version + 1:
                proposal.adopted = True
                return base

            data = freeze(proposal.change(current.data))
            return None if data == current.data else Value(current.version + 1, data)

        data = freeze(proposal.change(base.data))
        if data != base.data:
            if len(encode_news(RegisterNews(proposal.register, 0, data))) > VALUE_BYTES_MAX:
                raise ChangeRefused(f"'{proposal.register}' would exceed {VALUE_BYTES_MAX} bytes: shorten it")
            return Value(base.version + 1, data)

        is_decided = base == self.decided.get(proposal.register)
        if base.version == 0 or (is_decided and not proposal.must_write):
            return None
        return base  # unchanged, but perhaps only a minority accepted it: rewriting it decides it

    def _on_count_accepted(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert isinstance(reply, Accepted)
        assert proposal.value is not None
        proposal.replies[sender] = reply
        if not proposal.voter_set.has_quorum(proposal.replies):
            return

        if not proposal.adopted:
            self._decide(proposal, proposal.value, now_ms)
            return

        self._learn(VOTERS, proposal.value)  # we completed another member's change; now retry our own
        self._on_start(proposal, self.member_id, None, now_ms)

    def _on_count_names(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        assert isinstance(reply, Names)
        proposal.replies[sender] = reply
        if proposal.voter_set.has_quorum(proposal.replies):
            names: set[str] = set()
            for answer in proposal.replies.values():
                assert isinstance(answer, Names)
                names.update(answer.names)
            self._decide(proposal, Value(proposal.voter_set.version, tuple(sorted(names - {VOTERS}))), now_ms)

    def _on_count_against(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        """Handles a voter's conflict or refusal. The round continues while a quorum is still possible."""
        self._on_note_ballot(proposal, sender, reply, now_ms)
        if sender in proposal.replies:
            return  # it has already agreed; this reply is to a repeated request

        if isinstance(reply, Declined):
            proposal.decliners.add(sender)
            if proposal.completes_leftover and proposal.voter_set.has_quorum(proposal.decliners):
                self._on_rest(proposal, sender, reply, now_ms)  # their promises will rule it out
                return

            # The old primary still has a lease, which may expire at any moment: retry soon.
            wait_ms = min(self.timing.declined_timeout_ms, DECLINED_FLOOR_MS << min(proposal.declined, 8))
            proposal.declined += 1
            proposal.wake_ms = min(proposal.wake_ms, now_ms + wait_ms)
            return

        proposal.against[sender] = None
        able = [member for member in proposal.voter_set.everyone() if member not in proposal.against]
        if not proposal.voter_set.has_quorum(able):
            self._on_rest(proposal, sender, reply, now_ms)
            return

        # Live voters will answer soon. Later attempts wait longer, in case the network is slow.
        proposal.await_others(self.timing.declined_timeout_ms * min(proposal.attempts, 8), now_ms)

    def _on_note_ballot(self, proposal: Proposal, sender: str, reply: Reply | None, _now_ms: int) -> None:
        if isinstance(reply, Conflict):
            self._counter = max(self._counter, reply.promised.counter)
            proposal.is_outbid |= reply.promised > proposal.ballot
            proposal.reasons[sender] = f"promised to {reply.promised.member_id[:8]}"
        else:
            assert isinstance(reply, Declined)
            proposal.reasons[sender] = reply.reason

    def _on_renew(self, proposal: Proposal, sender: str, reply: Reply | None, now_ms: int) -> None:
        """Our voter set is outdated. Adopts the set in the reply and restarts the round at once."""
        assert isinstance(reply, Stale)
        self._learn(VOTERS, reply.voter_set.as_value())
        if self.voter_set.version > proposal.voter_set.version:
            self._on_start(proposal, sender, reply, now_ms)
        else:  # same version, different content: that voter belongs to another cluster
            proposal.reasons[sender] = f"answers for another voter set {reply.voter_set.version}"

    def _on_rest(self, proposal: Proposal, _sender: str, _reply: Reply | None, now_ms: int) -> None:
        if now_ms >= proposal.deadline_ms:
            self._give_up(proposal, now_ms)
            return

        # Each attempt reserves some voters for us, so the backoff must be able to outlast that reservation.
        cap_ms = max(self.timing.backoff_cap_ms, self.timing.round_timeout_ms * 4 // 3)
        span_ms = min(cap_ms, self.timing.backoff_floor_ms << min(proposal.attempts - 1, 16))
        if proposal.gate:  # the gate may have promised to us: retry before its reservation expires
            span_ms = min(span_ms, self.timing.round_timeout_ms // 3)

        if proposal.gate != self.member_id:
            self.acceptor.let_others_in(proposal.register, proposal.ballot)

        has_rival = self.sparing or proposal.is_outbid
        if has_rival and proposal.gives_way and proposal.attempts >= READ_ROUNDS:
            self._next_in_queue(proposal, now_ms)  # the rival's round repairs the register too
            return

        proposal.state = "resting"
        proposal.wake_ms = min(now_ms + 1 + round(span_ms * self._random.random()), proposal.deadline_ms)

    # -- how proposals begin and end

    def _deadline(self, now_ms: int, timeout_ms: int | None) -> int:
        return now_ms + (self.timing.proposal_timeout_ms if timeout_ms is None else timeout_ms)

    def _take_id(self) -> int:
        self._next_id += 1
        return self._next_id - 1

    def _new_proposal(self, register: str, change: Change, deadline_ms: int) -> Proposal:
        return Proposal(self._take_id(), register, change, deadline_ms)

    def _enqueue(self, proposal: Proposal, now_ms: int) -> None:
        running = self._active.get(proposal.register)
        # This proposal's round repairs the register too.
        if running is not None and running.gives_way:
            del self._active[proposal.register]

        if self.proposal_count >= PROPOSALS_MAX:
            error = ChangeRefused(
                f"this member already has {PROPOSALS_MAX} changes under way; try again later"
            )
            self._end(proposal, error)
        elif proposal.register in self._active:
            self._waiting.setdefault(proposal.register, deque()).append(proposal)
        else:
            self._active[proposal.register] = proposal
            self._on_start(proposal, self.member_id, None, now_ms)

    def _give_up(self, proposal: Proposal, now_ms: int) -> None:
        error = NoMajority(
            proposal.register,
            proposal.voter_set,
            proposal.replies,
            proposal.reasons,
            unknown=proposal.unknown,
        )
        self._fail(proposal, error, now_ms)

    def _decide(self, proposal: Proposal, value: Value, now_ms: int) -> None:
        if proposal.register not in (VOTERS, INVENTORY) and value.version > 0:
            self._learn(proposal.register, value, ours=True)
        elif proposal.register == VOTERS and proposal.value is not None:
            self._learn(VOTERS, value, ours=True)

        if proposal.state == "accepting":
            self._unconfirmed.pop(proposal.register, None)
            self.accepted_by[proposal.register] = tuple(sorted(proposal.replies))

        if proposal.refusal is not None:
            self._fail(proposal, proposal.refusal, now_ms)
            return

        self._next_in_queue(proposal, now_ms)
        if proposal.part_of is None:
            self._actions.append(Decided(proposal.id, proposal.register, value))
        else:
            self._advance_voter_change(proposal.part_of, proposal, value, now_ms)

    def _fail(self, proposal: Proposal, error: RegisterError, now_ms: int) -> None:
        self._next_in_queue(proposal, now_ms)
        self._end(proposal, error)

    def _end(self, proposal: Proposal, error: RegisterError) -> None:
        change = proposal.part_of
        if change is None:
            self._actions.append(ProposalFailed(proposal.id, proposal.register, error))
        elif self._voter_change is change:  # other parts may fail later; only the first error is reported
            self._voter_change = None
            self._actions.append(ProposalFailed(change.id, VOTERS, error))

    def _next_in_queue(self, proposal: Proposal, now_ms: int) -> None:
        self._active.pop(proposal.register, None)
        queue = self._waiting.get(proposal.register)
        if not queue:
            self._waiting.pop(proposal.register, None)
            return

        following = queue.popleft()
        self._active[proposal.register] = following
        self._on_start(following, self.member_id, None, now_ms)

    def _learn(self, register: str, value: Value, *, ours: bool = False) -> None:
        if register == VOTERS:
            if self.acceptor.learn_voter_set(VoterSet.from_value(value)):
                self._persist()
                self._note_voter_set(ours=ours)
            return

        known = self.decided.get(register)
        if known is None or value.version > known.version:
            self.decided[register] = self._unsaved_values[register] = value
            self._actions.append(Learned(register, value, ours))

    def _note_voter_set(self, *, ours: bool = False) -> None:
        value = self.voter_set.as_value()
        self.decided[VOTERS] = self._unsaved_values[VOTERS] = value
        self._actions.append(Learned(VOTERS, value, ours))

    def _send(self, to: str, message: Message) -> None:
        if to == self.member_id:
            self._to_self.append(message)
        else:
            self._actions.append(SendVote(to, message))

    # -- changing the voter set

    def _to_joint(self, change: VoterChange, data: Plain) -> Plain:
        """The first step's change: the old set and the new one together."""
        current = self.voter_set
        assert isinstance(data, Mapping)
        if current.joining == change.target or (not current.joining and current.voters == change.target):
            return data  # the change is already under way, or complete

        if current.joining:
            raise ChangeRefused(f"the voter set is changing already (set {current.version})")
        if current.version != change.expected_version:
            raise ChangeRefused(
                f"the voter set is {current.version} by now, expected {change.expected_version}"
            )

        return {"voters": current.voters, "joining": change.target}

    def _to_final(self, change: VoterChange, data: Plain) -> Plain:
        """The third step's change: the new set alone."""
        current = self.voter_set
        if current.version == change.joint_version:
            return {"voters": current.joining, "joining": ()}
        if not current.joining and current.voters == change.target:
            return data  # another member completed it
        raise ChangeRefused(f"the voter set is {current.version} by now, expected {change.joint_version}")

    def _advance_voter_change(self, change: VoterChange, done: Proposal, value: Value, now_ms: int) -> None:
        """Starts what follows `done`: joint set, list of the registers, a rewrite of each, final set."""
        if self._voter_change is not change:
            return  # another part of the change has already failed

        if done.register == VOTERS:
            if not self.voter_set.joining:
                self._voter_change = None
                self._actions.append(Decided(change.id, VOTERS, self.voter_set.as_value()))
                return

            change.joint_version = self.voter_set.version
            self._add_part(change, INVENTORY, lambda data: data, now_ms)
            return

        if done.register == INVENTORY:
            assert isinstance(value.data, tuple)
            change.names_left = [name for name in value.data if isinstance(name, str)]
        else:
            change.copies_running -= 1
            if change.names_left:  # a retry would start over, so only a lack of progress may end the change
                change.deadline_ms = max(change.deadline_ms, self._deadline(now_ms, None))

        # A part can fail at once, which ends the change. So that is checked after each.
        while change.names_left and change.copies_running < COPIES_AT_ONCE and self._voter_change is change:
            change.copies_running += 1
            self._add_part(change, change.names_left.pop(), lambda data: data, now_ms)

        if not change.names_left and change.copies_running == 0 and self._voter_change is change:
            self._add_part(change, VOTERS, lambda data: self._to_final(change, data), now_ms)

    def _add_part(self, change: VoterChange, register: str, function: Change, now_ms: int) -> None:
        part = self._new_proposal(register, function, change.deadline_ms)
        part.part_of = change
        part.must_write = True
        self._enqueue(part, now_ms)
