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
    voter.voters_changed(NOW_MS)
    assert voter.wait_ms("s", "b", NOW_MS + 1) == LEASE_MS - 1
    voter.ask("a", 2, SHARD, NOW_MS, 10, (1, NOW_MS))
    assert voter.wait_ms("s", "b", NOW_MS) == 10
