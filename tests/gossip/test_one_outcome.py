"""A promotion that some voters have accepted is soon completed or overwritten, however slow they are."""

from itertools import permutations

import pytest

from gossip.acceptor import Acceptor
from gossip.messages import LeaseGrant, LeaseRequest
from gossip.register import ProposalFailed, SendVote
from gossip.topology import ShardView
from gossip.votes import Accept, Ballot, Prepare, Value, VoteRequest, VoterSet
from tests.gossip.voting import ME, House, P, Q, shard

REGISTER = "shard/s"
A, B = "c" * 40, "d" * 40
FIVE = VoterSet(2, (ME, P, Q, A, B))
PROMOTION = Value(2, shard(Q, 2))


class Voters(House):
    """Our member and four other voters, of which `holders` have accepted the promotion of Q."""

    def __init__(self, *holders: str, primary: str = P) -> None:
        super().__init__()
        self.decided = Value(1, shard(primary, 1))
        self.voting.move_to(FIVE, {REGISTER: self.decided})
        self.acceptors = {each: Acceptor(FIVE) for each in FIVE.voters} | {ME: self.voting.registers.acceptor}
        self.requests: dict[str, VoteRequest] = {}
        self.has_failed = False
        accept = Accept(REGISTER, Ballot(0, "later"), FIVE, PROMOTION)
        for name, acceptor in self.acceptors.items():
            acceptor.begin_with({REGISTER: self.decided})
            if name in holders and name != ME:
                acceptor.handle(accept, self.now_ms)
        if ME in holders:
            self.voting.on_message(Q, accept.to_wire())

    def run(self, span_ms: int, answering: tuple[str, ...] = ()) -> None:
        """Every 10 ms, these voters answer their newest request in this order."""
        for _ in range(span_ms // 10):
            self.now_ms += 10
            self.voting.tick(self.now_ms)
            for action in self.voting.actions():
                self.has_failed |= isinstance(action, ProposalFailed)
                if isinstance(action, SendVote) and isinstance(action.message, VoteRequest):
                    self.requests[action.to] = action.message
            for voter in answering:
                if request := self.requests.pop(voter, None):
                    reply, _ = self.acceptors[voter].handle(request, self.now_ms)
                    self.voting.on_message(voter, reply.to_wire())

    def read(self) -> None:
        self.voting.queue(self.voting.registers.read(REGISTER, self.now_ms))

    def grant(self, granted_ms: int) -> None:
        """A majority answers our lease request or pre-vote."""
        assert self.voting.renewals(self.now_ms, 0)
        for voter in (A, B):
            self.voting.on_grant(LeaseGrant("s", 1, self.now_ms, granted_ms, 0), voter, self.now_ms)

    def all_hold(self, value: Value) -> bool:
        return all(each.ledgers[REGISTER].accepted == value for each in self.acceptors.values())


@pytest.mark.parametrize("holders", [(ME,), (Q,), (ME, Q), (A, Q), (ME, A, Q), (A, B, Q)])
def test_only_a_majority_makes_a_promotion_win_whoever_answers_first(holders: tuple[str, ...]) -> None:
    for order in permutations((P, Q, A, B)):
        voters = Voters(*holders)
        voters.read()
        voters.run(20, order)
        assert voters.all_hold(PROMOTION if len(holders) >= 3 else voters.decided)


def test_a_promotion_that_a_silent_voter_may_have_decided_is_completed() -> None:
    voters = Voters(ME, A, Q)
    voters.run(2_000, (P, A, B))
    assert voters.voting.decided[REGISTER] == PROMOTION


def test_slow_voters_get_more_time_to_rule_it_out() -> None:
    voters = Voters(ME, Q)
    voters.read()
    voters.run(1_000)
    voters.run(1_500, (Q, A))
    voters.run(20, (P, Q, A, B))
    assert voters.all_hold(voters.decided)


def test_late_voters_that_decline_it_rule_it_out() -> None:
    voters = Voters(ME, Q)
    for voter in (P, A, B):
        voters.acceptors[voter].may_change = lambda _register, data: data == voters.decided.data
    voters.read()
    voters.run(500, (Q, A))
    voters.run(100, (P, Q, A, B))
    assert voters.all_hold(voters.decided)


def test_a_primary_whose_lease_had_lapsed_overwrites_what_it_never_heard_of() -> None:
    voters = Voters(Q, primary=ME)
    voters.voting.track_lease("s", 1, voters.now_ms)
    voters.grant(1_000)
    assert voters.voting.repair.next_due_ms() is None
    voters.now_ms += 2_000
    for _ in range(4):
        voters.grant(1_000)
        voters.run(500, (A, B, P, Q))
    assert voters.all_hold(voters.decided)
    assert voters.voting.repair.next_due_ms() is None


@pytest.mark.parametrize("sign", ["pre-vote", "round"])
def test_a_read_gives_way_to_a_candidate_but_not_for_ever(sign: str) -> None:
    voters = Voters(ME)
    for step in range(50):
        assert step > 40 or not voters.requests
        if sign == "pre-vote":
            voters.voting.answer(LeaseRequest("s", 1, voters.now_ms, 0), Q, 1, voters.now_ms)
        else:
            voters.voting.on_message(Q, Prepare(REGISTER, Ballot(1, Q), FIVE).to_wire())
        voters.run(500)
    assert voters.requests


@pytest.mark.parametrize(("delay_s", "wins"), [(20, True), (31, False)])
def test_a_candidate_keeps_its_round_while_the_voters_say_yes(delay_s: int, wins: bool) -> None:
    voters = Voters()
    voters.voting.run_pre_vote(ShardView.from_data("s", voters.decided.data), voters.now_ms)
    voters.grant(0)
    voters.voting.propose(REGISTER, lambda _data: shard(ME, 2), None)
    for _ in range(delay_s):
        voters.run(1_000)
        voters.grant(0)
    assert voters.requests[A].ballot == Ballot(1, ME)
    voters.run(20, (A, B))
    assert (voters.voting.decided[REGISTER].version == 2) == wins != voters.has_failed


def test_a_voter_with_a_slow_disk_gives_the_proposer_more_time() -> None:
    voters = Voters(ME)
    voters.voting.repair.note_write(1_500, voters.now_ms)
    voters.run(4_490)
    assert not voters.requests
    voters.run(1_020)
    assert voters.requests


def test_slow_promises_leave_time_for_slow_acceptances() -> None:
    voters = Voters()
    voters.voting.propose(REGISTER, lambda _data: shard(P, 2), None)
    for _phase in range(2):
        voters.run(4_000)
        voters.run(10, (A, B))
    assert voters.voting.decided[REGISTER].version == 2
