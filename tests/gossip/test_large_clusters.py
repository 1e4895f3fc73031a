"""Floods of news and contention for one register."""

from random import Random

import pytest

from chaos.sim.formation import LIMIT_MS, Formation
from chaos.sim.membership import Network
from gossip.broadcast import ROUTINE_MAX, Broadcast
from gossip.config import GossipConfig
from gossip.contention import TURN_ROUNDS_MAX, Contention
from gossip.members import MemberStatus
from gossip.pacing import SMALL_CLUSTER, TokenBucket, pause_ms, without_repeats
from gossip.register import Registers, SendVote
from gossip.votes import Ballot, Conflict, VoterSet

VOTERS = ("a", "b", "c")


@pytest.mark.extended
@pytest.mark.parametrize("seed", [0, 3])
def test_forty_members_form_at_once(seed: int) -> None:
    assert Formation(seed).run() < LIMIT_MS


def test_neither_a_silent_gate_nor_a_stuck_rival_holds_a_proposer_up() -> None:
    seen = Contention()
    for voter in VOTERS:
        seen.answered(voter)
    seen.lost_to("x", "a", 0)
    assert seen.gate(VOTERS, 300, 0) == ""
    seen.lost_to("y", "c", 0)
    assert seen.gate(VOTERS, 300, 0) == "a"
    late_ms = TURN_ROUNDS_MAX * 300 + 1
    seen.lost_to("x", "a", late_ms)
    assert seen.gate(VOTERS, 300, late_ms) == ""
    seen.lost_to("y", "a", late_ms)
    seen.silent("a")
    assert seen.gate(VOTERS, 300, late_ms) == "b"


def test_routine_news_never_pushes_a_denial_out() -> None:
    news: Broadcast[str] = Broadcast(1_000)
    news.add("m", "denial", 1)
    news.add("m", "its new shard, which denies as well", 1, routine=True)
    for number in range(3 * ROUTINE_MAX):
        news.add(number, "arrival", 1, routine=True)
    assert news.overflowed
    assert news.take(1_000, 1) == [*["arrival"] * ROUTINE_MAX, "its new shard, which denies as well"]


@pytest.mark.slow
def test_a_flood_of_arrivals_hides_no_death_and_reaches_everybody() -> None:
    network = Network(60, seed=1, voters=5)
    for number in range(1, 60):
        network.join(number, through=0)
    network.kill(1)
    assert network.run(4_000, lambda: network.everybody_sees(1, MemberStatus.DEAD))
    network.run(5_000)
    assert network.all_alive()


def test_passes_wait_only_after_a_burst_in_a_large_cluster() -> None:
    small, large = TokenBucket(3), TokenBucket(3)
    for _ in range(3):
        assert large.due_ms <= 1_000
        small.spend(SMALL_CLUSTER, 1_000)
        large.spend(180, 1_000)
    assert (small.due_ms, large.due_ms) == (1_000, 1_000 + pause_ms(180))


def test_a_backlog_keeps_the_newest_request_of_everybody() -> None:
    a, b = ("a", 1), ("b", 1)
    backlog = [(b"lease 1", a), (b"lease 1", b), (b"ping", a), (b"lease 2", a)]
    assert sorted(without_repeats(backlog)) == sorted(backlog[1:])


@pytest.mark.parametrize("frozen", [0, 20], ids=["voter", "other"])
def test_long_timings_still_find_a_frozen_member_and_spare_a_busy_one(frozen: int) -> None:
    config = GossipConfig(probe_interval_ms=1_600, probe_timeout_ms=400, lease_ms=4_000)
    network = Network(30, seed=1, config=config, voters=5)
    network.introduce_everybody()
    network.freeze(frozen, 2_000)
    network.run(30_000)
    assert network.deaths() == []
    network.freeze(frozen, 100_000)
    assert network.run(60_000, lambda: network.everybody_sees(frozen, MemberStatus.DEAD))


def proposer(*, sparing: bool) -> Registers:
    registers = Registers("me", VoterSet(1, VOTERS), Random(1))
    registers.sparing = sparing
    return registers


@pytest.mark.parametrize(("sparing", "asks"), [(False, 41), (True, 14)])
def test_silent_voters_of_a_large_cluster_are_asked_less_often(sparing: bool, asks: int) -> None:
    registers = proposer(sparing=sparing)
    _, actions = registers.propose("shard/x", lambda _: 1, 0)
    while (now_ms := registers.wake_ms()) is not None and now_ms <= 10 * registers.timing.round_timeout_ms:
        actions += registers.tick(now_ms)
    assert sum(isinstance(each, SendVote) and each.to == "a" for each in actions) == asks


@pytest.mark.parametrize("sparing", [False, True])
def test_repairs_of_a_large_cluster_take_turns_and_give_way(sparing: bool) -> None:
    registers = proposer(sparing=sparing)
    actions = registers.read("shard/x", 0)
    assert bool(registers.read("shard/y", 0)) != sparing
    for now_ms in (0, 50):
        asked = next(each.message for each in actions if isinstance(each, SendVote))
        for voter in VOTERS:
            registers.receive(voter, Conflict("shard/x", asked.ballot, Ballot(now_ms + 9, "rival")), now_ms)
        actions = registers.tick(now_ms + 50)
    assert registers.proposal_count == (0 if sparing else 1)
