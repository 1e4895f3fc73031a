"""The routine of the largest clusters at a small size, and voters that can barely keep up."""

import pytest

from chaos.sim.largest import LargeCluster, processor_of
from gossip.pacing import SMALL_CLUSTER
from gossip.shape import Shape


@pytest.mark.parametrize(
    "shape", [Shape(7, 1), pytest.param(Shape(30, 1), marks=pytest.mark.long)], ids=["7x1", "30x1"]
)
def test_a_cluster_forms_grows_restarts_and_outlives_a_zone(shape):
    cluster = LargeCluster(shape, seed=1)
    steps = {step.name: step for step in cluster.routine()}

    assert [steps[name].failovers for name in ("form", "scale", "rest")] == [0, 0, 0]
    assert len({shard for _, _, shard in cluster.newest_topology().ranges()}) == shape.shards
    assert steps["lose a zone"].failovers > 0
    assert steps["lose a zone"].took_ms < 8_000


@pytest.mark.parametrize("seed", [1, *(pytest.param(each, marks=pytest.mark.long) for each in range(2, 12))])
def test_busy_voters_work_off_a_backlog(seed):
    """At rest they use a third of their time. Repetitions, probes and accusations must not fill the rest."""
    cluster = LargeCluster(Shape(SMALL_CLUSTER + 4, 0), seed)
    events = cluster.events
    cluster.form()
    voters = cluster.voters()

    for voter in voters:
        processor_of(voter).slowdown = 100
        cluster.pause(voter)
    events.run_until(events.now_ms + 1_500)
    for voter in voters:
        cluster.resume(voter)
    events.run_until(events.now_ms + 7_000)

    for _ in range(10):
        events.run_until(events.now_ms + 200)
        assert cluster.serves_all_slots()
