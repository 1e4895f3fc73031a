"""Floods of news and contention for one register."""

import pytest

from chaos.sim.formation import LIMIT_MS, Formation
from chaos.sim.membership import Network
from gossip.broadcast import ROUTINE_MAX, Broadcast
from gossip.contention import TURN_ROUNDS_MAX, Contention
from gossip.members import Status
from gossip.pacing import SMALL_CLUSTER, TokenBucket, pause_ms

VOTERS = ("a", "b", "c")


@pytest.mark.slow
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
    assert network.run(4_000, lambda: network.everybody_sees(1, Status.DEAD))
    network.run(5_000)
    assert network.all_alive()


def test_passes_wait_only_after_a_burst_in_a_large_cluster() -> None:
    small, large = TokenBucket(3), TokenBucket(3)
    for _ in range(3):
        assert large.due_ms <= 1_000
        small.spend(SMALL_CLUSTER, 1_000)
        large.spend(180, 1_000)
    assert (small.due_ms, large.due_ms) == (1_000, 1_000 + pause_ms(180))
