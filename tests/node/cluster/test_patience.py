"""How long a candidate holds the yes of its pre-vote back."""

import pytest

from node.cluster.patience import STEP_MS_MAX, Evidence, Patience

LEASE_MS, LIMIT_MS = 1_000, 3_050


def wait_ms(patience, began_ms, limit_ms=LIMIT_MS):
    now_ms = began_ms
    while patience.judge("yes", limit_ms, now_ms) == "open":
        assert patience.wake_ms > now_ms
        now_ms = patience.wake_ms
    assert patience.wake_ms is None
    return now_ms - began_ms


@pytest.fixture
def patience():
    """A candidate that has waited for a second, until 2,000 ms."""
    patience = Patience(LEASE_MS)
    for now_ms in range(1_000, 2_001, 100):
        patience.note_candidacy(1)
        assert patience.judge("yes", LIMIT_MS, now_ms) == "open"
    return patience


@pytest.mark.parametrize("limit_ms", [0, 1, LIMIT_MS])
@pytest.mark.parametrize(
    ("evidence", "most_ms"),
    [(Evidence.SILENCE, LIMIT_MS), (Evidence.NO_LEASE, LEASE_MS), (Evidence.DEATH, 0)],
)
def test_the_wait_follows_from_the_evidence(evidence, most_ms, limit_ms):
    patience = Patience(LEASE_MS)
    patience.evidence = evidence
    patience.note_candidacy(1)
    assert patience.judge("open", limit_ms, 100) == "open"
    assert wait_ms(patience, 500, limit_ms) == min(limit_ms, most_ms)


def test_time_without_a_majority_does_not_count(patience):
    assert patience.judge("open", LIMIT_MS, 2_100) == "open"
    assert wait_ms(patience, 60_000) == LIMIT_MS - 1_000


def test_our_own_pause_hardly_counts(patience):
    assert wait_ms(patience, 60_000) == LIMIT_MS - 1_000 - STEP_MS_MAX


def test_a_renewal_refutes_all_evidence(patience):
    patience.evidence = Evidence.DEATH
    assert patience.judge("no", LIMIT_MS, 2_100) == "no"
    assert wait_ms(patience, 2_200) == LIMIT_MS


@pytest.mark.parametrize("epoch", [None, 2])
def test_each_candidacy_begins_anew(patience, epoch):
    patience.evidence = Evidence.DEATH
    patience.note_candidacy(epoch)
    assert wait_ms(patience, 2_100) == LIMIT_MS
