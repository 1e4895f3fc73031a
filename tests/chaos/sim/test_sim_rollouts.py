"""Members that are told to stop, alone or together, leave a majority of the voters behind."""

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


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(3))
def test_the_successor_may_stop_at_any_moment(seed) -> None:
    for delay_ms in (*range(seed % 4, 80, 4), 100, 130, 160):
        Rollouts(seed, (1, 2, 2)).stop_primary_and_successor(delay_ms)


@pytest.mark.extended
def test_nodes_and_routers_roll_out_and_back_side_by_side() -> None:
    Rollouts(1, (1, 1, 2)).run(["rollback"])


@pytest.mark.extended
@pytest.mark.parametrize("routers", [2, 5])
@pytest.mark.parametrize("routine", [Rollouts.return_last_node, Rollouts.return_without_last_router])
def test_a_part_of_a_stopped_cluster_returns(routine, routers) -> None:
    routine(Rollouts(1, (1, 1, routers)))


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(4))
@pytest.mark.known_failure("no client writes to the shard", match="^write-gap", seed=[4, 17, 20, 10889049])
def test_series_of_routines(seed: int) -> None:
    rollouts = Rollouts(seed)
    rollouts.run()
    rollouts.stop_and_start_all()
