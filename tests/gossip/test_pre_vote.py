"""Pre-votes and confirmed lease renewals; also beside members that know neither."""

import pytest

from gossip.messages import LeaseGrant, LeaseRequest
from gossip.register import PersistVotes, ProposalFailed
from gossip.topology import ShardView
from gossip.votes import VOTERS, VoterSet
from tests.gossip.voting import ME, House, P, Q, led_by, shard


def candidate() -> House:
    house = House()
    house.voting.learn(VOTERS, VoterSet(2, (ME, P, Q)).as_value())
    led_by(house, P)
    house.now_ms += 2_000
    house.voting.actions()
    house.voting.run_pre_vote(ShardView("s", P, (P, ME), 1), house.now_ms)
    return house


def verdict_after(house: House, wait_ms: int) -> str:
    """One round, in which our own voter agrees and Q answers so."""
    house.now_ms += 200
    assert house.voting.renewals(house.now_ms, 0) == (LeaseRequest("s", 1, house.now_ms, 0), (P, Q))
    house.voting.on_grant(LeaseGrant("s", 1, house.now_ms, 0, wait_ms), Q, house.now_ms)
    assert house.voting.pre_vote is not None
    return house.voting.pre_vote.verdict


def test_the_verdict_follows_the_lease_and_costs_no_disk_write() -> None:
    house = candidate()
    verdicts = [verdict_after(house, wait_ms) for wait_ms in (900, 700, 900, 700, 0)]
    assert verdicts == ["open", "open", "no", "no", "yes"]
    assert PersistVotes() not in house.voting.actions()


def test_a_voter_that_knows_no_pre_votes_does_not_block_an_election() -> None:
    assert verdict_after(candidate(), -1) == "yes"


@pytest.mark.parametrize(("leased_epoch", "verdict"), [(0, "yes"), (1, "yes"), (2, "no"), (-1, "no")])
def test_only_a_majority_that_reports_its_leases_proves_an_epoch_unused(
    leased_epoch: int, verdict: str
) -> None:
    house = candidate()
    voting, vote = house.voting, house.voting.pre_vote
    assert vote is not None
    assert voting.renewals(house.now_ms, 0)
    assert vote.no_lease_since(1, voting.voter_set, house.now_ms) == "open"
    voting.on_grant(LeaseGrant("s", 1, house.now_ms, 0, 0, leased_epoch), Q, house.now_ms)
    assert vote.no_lease_since(1, voting.voter_set, house.now_ms) == verdict
    assert vote.no_lease_since(1, voting.voter_set, house.now_ms + 1_000) == "open"


def test_former_voters_may_have_granted_a_lease_for_any_known_epoch() -> None:
    house = candidate()
    request = LeaseRequest("s", 1, house.now_ms, 0)
    assert house.voting.answer(request, Q, 1, house.now_ms).leased_epoch == 0
    house.voting.learn(VOTERS, VoterSet(4, (ME, Q, "c" * 40)).as_value())
    assert house.voting.answer(request, Q, 1, house.now_ms).leased_epoch == 1


def test_a_no_ends_the_proposal_that_followed_a_yes() -> None:
    house = candidate()
    assert verdict_after(house, 0) == "yes"
    proposal_id = house.voting.propose("shard/s", lambda _data: shard(ME, 2), None)
    assert verdict_after(house, 900) == "no"
    (failed,) = [action for action in house.voting.actions() if isinstance(action, ProposalFailed)]
    assert failed.proposal_id == proposal_id
    assert "renews its lease" in str(failed.error)
    assert house.voting.registers.proposal_count == 1  # the read that takes the promotion back


def test_a_lease_is_extended_only_after_a_confirmation() -> None:
    house = House()
    led_by(house, P)

    def granted_ms(confirmed_ms: int) -> int:
        house.now_ms += 400
        request = LeaseRequest("s", 1, house.now_ms, 1_000, confirmed_ms)
        return house.voting.answer(request, P, 1, house.now_ms).granted_ms

    assert [granted_ms(confirmed) for confirmed in (5, 5, 5, 5, 5, 6)] == [1_000, 600, 200, 0, 0, 1_000]
    assert [granted_ms(-1), granted_ms(-1)] == [1_000, 1_000], "a primary that cannot confirm"
