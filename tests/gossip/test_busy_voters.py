"""What a large cluster with long timings still learns about its voters, whom it spares most probes."""

from dataclasses import replace
from random import Random

import pytest

from gossip.detector import Detector
from gossip.members import MemberStatus
from gossip.messages import MemberRecord, News
from tests.gossip.one_detector import CONFIG, ME, START_MS, deliver, meta, quiet, run

SLOW = replace(CONFIG, lease_ms=2_000, probe_interval_ms=800, probe_timeout_ms=200)


def cluster_of(count: int, *, we_vote: bool) -> tuple[Detector, str, tuple[str, ...]]:
    """Our detector, a voter, and all other members."""
    voter, *others = (f"{number:040x}" for number in range(1, count))
    core = Detector(ME, meta(ME), 3, SLOW, Random(1), START_MS)
    core.set_decided((voter, ME) if we_vote else (voter,), 0, 0, lambda _member: False)
    core.merge(
        tuple(MemberRecord("alive", each, 1, meta(each), -1) for each in (voter, *others)), ME, START_MS
    )
    quiet(core)
    return core, voter, tuple(others)


@pytest.mark.parametrize("is_frozen", [True, False])
def test_a_voter_whose_renewal_is_overdue_is_accused_after_a_lease_of_silence(is_frozen: bool) -> None:
    core, voter, others = cluster_of(180, we_vote=True)
    listed = core.members.get(voter)
    assert listed is not None
    deliver(core, voter, News())

    reported_ms = START_MS + SLOW.lease_ms // 2
    run(core, reported_ms, answering=others)
    core.report_silent(voter, reported_ms)
    if not is_frozen:
        deliver(core, voter, News(), now_ms=reported_ms + 1)

    run(core, START_MS + SLOW.lease_ms, answering=others)
    assert listed.status is MemberStatus.ALIVE

    run(core, START_MS + SLOW.lease_ms + 2 * SLOW.probe_interval_ms, answering=others)
    assert listed.status is (MemberStatus.SUSPECT if is_frozen else MemberStatus.ALIVE)


def test_the_answer_to_a_plain_ping_counts_as_a_round_trip() -> None:
    """CLUSTER NODES shows it as the last pong."""
    core, voter, others = cluster_of(20, we_vote=False)
    run(core, START_MS + 40 * SLOW.probe_interval_ms, answering=(voter, *others))
    assert [each.id for each in core.members if not each.answered_ms] == []
