"""Grants that must not count for a lease, and grants that a voter must not forget."""

import pytest

from gossip.lease import RETRIES_LATER, RETRIES_SOON, LeaseHolder, LeaseVoter
from gossip.topology import ShardView
from gossip.votes import VoterSet

LEASE_MS, MARGIN_MS, NOW_MS = 1_000, 50, 5_000
VOTERS, SHARD = VoterSet(1, ("a", "b", "c")), ShardView("s", "a", ("a",), 2)
GRANT = {"shard_id": "s", "epoch": 2, "sent_ms": NOW_MS, "granted_ms": LEASE_MS, "now_ms": NOW_MS}


@pytest.fixture
def holder():
    """It has asked, and needs one more grant."""
    holder = LeaseHolder("a", LEASE_MS, MARGIN_MS)
    holder.serve("s", 2, VOTERS, NOW_MS)
    assert holder.renewals(NOW_MS) == VOTERS.voters
    holder.granted("a", **GRANT)
    return holder


@pytest.mark.parametrize(
    "change",
    [
        {"shard_id": "t"},
        {"epoch": 1},
        {"epoch": 3},
        {"sent_ms": NOW_MS + 1},
        {"now_ms": NOW_MS + LEASE_MS + 1},
    ],
)
def test_a_grant_for_another_shard_epoch_or_time_does_not_count(holder, change):
    holder.granted("b", **GRANT | change)
    assert (holder.valid_until_ms, holder.majority_granted_ms()) == (0, 0)


def test_a_grant_from_before_a_member_voted_does_not_count(holder):
    holder.granted("d", **GRANT)
    holder.serve("s", 2, VoterSet(2, ("a", "b", "d")), NOW_MS + 1)
    assert (holder.valid_until_ms, holder.next_due_ms()) == (0, NOW_MS + 1)


def test_a_lease_is_never_longer_than_asked_and_ends_with_its_epoch(holder):
    for voter in "bc":
        holder.granted(voter, **GRANT | {"granted_ms": 9 * LEASE_MS, "now_ms": NOW_MS + LEASE_MS})
    end_ms = NOW_MS + LEASE_MS - MARGIN_MS
    assert (holder.over(end_ms - 1), holder.over(end_ms)) == (False, True)
    holder.serve("s", 3, VOTERS, NOW_MS)
    assert (holder.valid_until_ms, holder.majority_granted_ms()) == (0, 0)
    holder.give_back(NOW_MS)
    assert (holder.over(end_ms), holder.renewals(end_ms), holder.next_due_ms()) == (False, (), None)


def test_retries_slow_down_and_pause_so_that_a_minoritys_grants_run_out(holder):
    gaps_ms, now_ms = [], NOW_MS
    for _ in range(RETRIES_SOON + 2 * RETRIES_LATER):
        for voter in "ab":
            holder.answered(voter, now_ms)
        gaps_ms.append(holder.next_due_ms() - now_ms)
        now_ms += gaps_ms[-1]
        assert (holder.renewals(now_ms - 2, 1), holder.renewals(now_ms)) == ((), VOTERS.voters)
    assert gaps_ms == [100] * RETRIES_SOON + ([250] * (RETRIES_LATER - 1) + [2_000]) * 2


def test_a_voter_grants_one_primary_at_a_time():
    voter = LeaseVoter(LEASE_MS, 0)
    for primary, epoch, now_ms, wanted_ms, granted_ms, binds_ms in (
        ("a", 1, 0, 500, 0, 0), ("b", 2, 0, 500, 0, 0), ("a", 2, 0, -1, 0, 0), ("a", 2, 0, 1, 1, 1),
        ("a", 2, 0, 9_000, LEASE_MS, LEASE_MS), ("a", 2, 0, 1, 1, LEASE_MS), ("b", 3, 0, 500, 500, 500),
        ("c", 3, 499, 500, 0, 1), ("c", 3, 500, 500, 500, 500),
    ):  # fmt: skip
        assert voter.ask(primary, epoch, SHARD, now_ms, wanted_ms, (1, now_ms)) == granted_ms
        assert voter.wait_ms("s", "other", now_ms) == binds_ms
    for primary, epoch in (("b", 3), ("c", 2)):
        voter.release("s", primary, epoch, (1, 500), 500)
    assert [voter.holder("s", 999), voter.holder("s", 1_000), voter.holder("s", 999, above=3)] == [
        "c",
        "",
        "",
    ]
    assert voter.wait_ms("s", "c", 999) == 0


def test_after_a_change_of_voters_a_successor_waits_for_the_old_sets_grants():
    voter = LeaseVoter(LEASE_MS, 0)
    voter.ask("a", 2, SHARD, 0, LEASE_MS, (1, 0))
    voter.voters_changed(3, NOW_MS)
    assert voter.wait_ms("s", "b", NOW_MS + 1) == LEASE_MS - 1
    voter.ask("a", 2, SHARD, NOW_MS, 10, (1, NOW_MS))
    assert voter.wait_ms("s", "b", NOW_MS) == 10


def test_a_former_primary_waits_for_the_old_sets_grants_too():
    voter = LeaseVoter(LEASE_MS, 0)
    voter.ask("a", 2, SHARD, 0, LEASE_MS, (1, 0))
    voter.voters_changed(3, LEASE_MS)
    assert voter.wait_ms("s", "a", LEASE_MS) == LEASE_MS


def test_a_running_grant_does_not_spare_its_holder_the_wait_for_unknown_grants():
    voter = LeaseVoter(LEASE_MS, LEASE_MS // 2)
    assert voter.ask("a", 2, SHARD, 0, LEASE_MS, (1, 0))
    assert voter.wait_ms("s", "a", 0) == LEASE_MS // 2
    voter.voters_changed(3, 1)
    assert voter.wait_ms("s", "a", 1) == LEASE_MS


def test_a_grant_of_an_old_epoch_does_not_end_the_wait_for_former_voters():
    voter = LeaseVoter(LEASE_MS, 0)
    voter.voters_changed(3, 0)
    assert voter.ask("a", 2, SHARD, 0, LEASE_MS, (1, 0))
    voter.release("s", "a", 2, (1, 0), 0)
    assert [voter.wait_ms("s", "c", 0, epoch) for epoch in (2, 3)] == [0, LEASE_MS]


def test_a_primary_that_hears_no_answers_gets_no_longer_lease():
    voter = LeaseVoter(LEASE_MS, 0)
    for now_ms, epoch, confirmed_ms, granted_ms in (
        (100, 2, 0, 1_000),
        (400, 2, 0, 700),
        (1_200, 2, 0, 0),
        (1_300, 2, 400, 1_000),
        (1_400, 3, 400, 1_000),
    ):
        assert voter.ask("a", epoch, SHARD, now_ms, LEASE_MS, (1, now_ms), confirmed_ms) == granted_ms


def test_only_answers_of_voters_to_real_requests_confirm_them(holder):
    for voter, sent_ms, confirmed_ms in (
        ("a", NOW_MS, 0),
        ("d", NOW_MS, 0),
        ("b", NOW_MS + 1, 0),
        ("b", NOW_MS, NOW_MS),
        ("b", 1, NOW_MS),
    ):
        holder.answered(voter, sent_ms)
        assert holder.confirmed_ms == confirmed_ms
    for voters in (VoterSet(2, ("a", "c", "d")), VOTERS):
        holder.serve("s", 2, voters, NOW_MS)
        assert holder.confirmed_ms == 0


@pytest.mark.parametrize(("answers", "gap_ms"), [(False, 250), (True, 2_000)])
def test_a_cut_off_primary_needs_no_pause_if_all_grants_run_out_anyway(holder, answers, gap_ms):
    now_ms = NOW_MS
    for _ in range(RETRIES_SOON + RETRIES_LATER - 1):
        for voter in "abc" if answers or now_ms == NOW_MS else "":
            holder.answered(voter, now_ms)
        holder.renewals(now_ms := holder.next_due_ms())
    assert holder.next_due_ms() - now_ms == gap_ms


def test_a_late_release_does_not_revive_requests_that_were_given_back():
    voter = LeaseVoter(LEASE_MS, 0)
    for sent_ms in (20, 10):
        voter.release("s", "a", 2, (1, sent_ms), 30)
    assert voter.ask("a", 2, SHARD, 30, LEASE_MS, (1, 20)) == 0
