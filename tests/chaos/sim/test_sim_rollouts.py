"""Members that are told to stop, alone or together, leave a majority of the voters behind."""

from functools import partial

import pytest

from chaos.sim.checkers import Violation
from chaos.sim.rollouts import Rollouts
from tests.support.seeds import seeds

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("routine", "shape"),
    [("fewer-routers", (1, 1, 5)), ("wrong-image", (1, 1, 1)), ("all-but-one-copy", (1, 1, 2))],
)
def test_the_rest_serves_only_if_votes_are_handed_over(routine, shape) -> None:
    Rollouts(1, shape).run([routine])
    with pytest.raises(Violation, match="for service after"):
        Rollouts(1, shape, keeps_votes=True).run([routine])


@pytest.mark.parametrize("delay_ms", [0, 4, 16, 24, 35, 40, 50])
def test_another_replica_takes_over_if_the_successor_stops_before_the_vote(delay_ms) -> None:
    Rollouts(1, (1, 2, 2)).stop_primary_and_successor(delay_ms)


@pytest.mark.parametrize("delay_ms", [6, 18])
def test_a_successor_that_stops_gives_the_shard_back_to_a_primary_that_stays(delay_ms) -> None:
    Rollouts(1, (1, 1, 3)).stop_invited_successor(delay_ms)


@pytest.mark.parametrize("write_quorum", [pytest.param(1, marks=pytest.mark.extended), 2])
@pytest.mark.parametrize(
    ("routine", "delay_ms"),
    [
        (Rollouts.stop_primary_and_successor, 15),
        (Rollouts.stop_replica_then_primary, 200),
        (Rollouts.cut_off_invited_successor, 1),
    ],
)
def test_a_handover_answers_the_writes_that_wait_for_a_lost_replica(routine, delay_ms, write_quorum) -> None:
    routine(Rollouts(1, (1, 1 + write_quorum, 2), durability="quorum", write_quorum=write_quorum), delay_ms)


@pytest.mark.extended
@pytest.mark.parametrize("write_quorum", [1, 2])
@pytest.mark.parametrize("keeps_votes", [False, True])
def test_a_shard_that_stops_answers_the_writes_that_have_run(keeps_votes, write_quorum) -> None:
    rollouts = Rollouts(1, (1, 2, 2), durability="quorum", write_quorum=write_quorum, keeps_votes=keeps_votes)
    rollouts.stop_all_copies(200)


@pytest.mark.extended
@pytest.mark.parametrize("write_quorum", [1, 2])
@pytest.mark.parametrize("keeps_votes", [False, True])
@pytest.mark.parametrize("primary_turn", [0, 1, 2])
def test_the_copies_may_stop_in_any_order(primary_turn, keeps_votes, write_quorum) -> None:
    rollouts = Rollouts(1, (1, 2, 2), durability="quorum", write_quorum=write_quorum, keeps_votes=keeps_votes)
    rollouts.stop_copies_in_turn(primary_turn, 200)


@pytest.mark.extended
@pytest.mark.parametrize("delay_ms", [20, 200, 450])
def test_a_primary_that_stops_answers_the_writes_that_wait_for_a_crashed_replica(delay_ms) -> None:
    Rollouts(1, (1, 1, 5), durability="quorum").kill_replica_then_stop_primary(delay_ms)


@pytest.mark.long
@pytest.mark.parametrize("delay_ms", [0, 5, 30])
def test_a_replica_that_stops_while_it_joins_lets_no_write_run(delay_ms) -> None:
    Rollouts(1, (1, 1, 1), durability="quorum", write_quorum=2).stop_joining_replica(delay_ms)


@pytest.mark.extended
@pytest.mark.parametrize("overdue_ms", [500, 8_000])
def test_a_handover_waits_until_a_silent_replica_is_out_of_the_set(overdue_ms) -> None:
    Rollouts(1, (1, 2, 2), durability="quorum", write_quorum=2, overdue_ms=overdue_ms).cut_off_bystander()


@pytest.mark.extended
@pytest.mark.parametrize("delay_ms", [0, 3, 12])
def test_the_mode_may_become_quorum_during_a_handover(delay_ms) -> None:
    Rollouts(1, (1, 2, 2)).switch_to_quorum_in_handover(delay_ms)


@pytest.mark.extended
def test_a_primary_hands_over_if_its_disk_fails_as_it_stops() -> None:
    Rollouts(1, (1, 2, 2)).stop_primary_whose_disk_fails()


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
def test_a_replica_may_be_lost_at_any_moment_of_a_handover_with_quorum(seed) -> None:
    copies = 1 + seed % 2
    start = partial(Rollouts, seed, (1, 1 + copies, 2), durability="quorum", write_quorum=copies)
    for delay_ms in range(seed % 4, 60, 4):
        start().stop_primary_and_bystander(delay_ms)
    for delay_ms in (0, 10, 100, 450, 550, 650):
        start().stop_replica_then_primary(delay_ms)


def test_a_whole_cluster_stops_quickly_if_the_voters_exit_during_a_handover() -> None:
    Rollouts(10, (1, 2, 2)).stop_and_start_all(limit_ms=1_000)


@pytest.mark.long
@pytest.mark.parametrize(
    ("seed", "durability"), list(zip(seeds(3), ("async", "quorum", "async"), strict=True))
)
@pytest.mark.parametrize(
    ("routine", "shape", "window_ms"),
    [
        (Rollouts.stop_primary_and_successor, (1, 2, 2), 80),
        (Rollouts.stop_invited_successor, (1, 1, 3), 32),
        (Rollouts.stop_candidate, (1, 2, 2), 40),
    ],
)
def test_the_successor_may_stop_at_any_moment(routine, shape, window_ms, seed, durability) -> None:
    for delay_ms in (*range(seed % 4, window_ms, 4), 100, 130, 160):
        routine(Rollouts(seed, shape, durability=durability), delay_ms)


@pytest.mark.extended
def test_nodes_and_routers_roll_out_and_back_side_by_side() -> None:
    Rollouts(1, (1, 1, 2)).run(["rollback"])


@pytest.mark.extended
@pytest.mark.parametrize("routers", [2, 5])
@pytest.mark.parametrize("routine", [Rollouts.return_last_node, Rollouts.return_without_last_router])
def test_a_part_of_a_stopped_cluster_returns(routine, routers) -> None:
    routine(Rollouts(1, (1, 1, routers)))


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
def test_routines_answer_every_write_with_quorum(seed: int) -> None:
    Rollouts(seed, (1, 2, 2), durability="quorum").run(["all-but-one-copy", "drain", "rollout"])


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(4))
def test_series_of_routines(seed: int) -> None:
    rollouts = Rollouts(seed)
    rollouts.run()
    rollouts.stop_and_start_all()
