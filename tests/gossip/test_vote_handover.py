"""The voters after a stop, and when a member may exit. Whole clusters are in chaos/sim/rollouts.py."""

from itertools import combinations

import pytest

from gossip.config import GossipConfig
from gossip.messages import Ack
from gossip.topology import MemberView, Topology
from gossip.vote_handover import RollCall, spare_votes, voters_after_stop
from gossip.votes import VoterSet

CONFIG = GossipConfig()
MEMBERS = {name: MemberView(name, name, 7000, 17000) for name in "abcdefg"}


@pytest.mark.parametrize("voters", [tuple("a"), tuple("abc"), tuple("abcde")])
def test_whoever_stays_is_a_majority_and_a_safe_set_is_left_alone(voters) -> None:
    for staying in (each for count in range(1, 8) for each in combinations(MEMBERS, count)):
        after = voters_after_stop(MEMBERS, voters, staying)
        assert spare_votes(after, staying) >= 0
        assert len(set(after)) == min(len(voters), 2 * len(staying) - 1)
        assert after == voters or spare_votes(voters, staying) <= 0
        assert voters_after_stop(MEMBERS, after, staying) == after


def exit_ms(answering: str, stopping: str = "", turn_ms: int = 10) -> int:
    """When the first of three voters may exit, if none of its proposals succeeds."""
    members = {name: MEMBERS[name] for name in "abc"}
    topology = Topology.build(
        version=1,
        cluster_id="c",
        members=members,
        shards={},
        ranges=(),
        voter_set=VoterSet(2, tuple(members)),
    )
    call, now_ms = RollCall("a", CONFIG, 0), -turn_ms
    while not call.may_stop:
        now_ms += turn_ms
        for ping in call.review(topology, stopping, 0, now_ms):
            if ping.target in answering:
                call.on_ack(Ack(ping.sequence), ping.target, 0)
    return now_ms


def test_a_member_waits_only_while_that_can_help() -> None:
    assert exit_ms("bc") == 10
    assert exit_ms("bc", stopping="bc") == 0
    assert exit_ms("") == CONFIG.lease_ms // 2
    assert exit_ms("bc", stopping="b") == exit_ms("c") == CONFIG.propose_timeout_ms


def test_a_starved_member_waits_longer_for_answers_and_for_the_change() -> None:
    assert exit_ms("", turn_ms=400) > 3 * 400
    assert exit_ms("bc", stopping="b", turn_ms=400) > 2 * CONFIG.propose_timeout_ms
