"""A running cluster moves replicas apart, with a wanted shape or without, and leaves pinned ones alone."""

from functools import partial

import pytest

from chaos.sim.cluster import Cluster
from chaos.sim.events import Events
from chaos.sim.network import Network, Weather
from chaos.sim.scenario import draw_from
from gossip.shape import SHAPE_REGISTER, Shape, wanting_without
from node.cluster.replica_migration import WAIT_MS
from node.slots.reconciler import REPAIR_MS

pytestmark = pytest.mark.slow
ALLOWED = "cluster-allow-replica-migration"


class Placed:
    """`machines` has a letter for each node: the primaries, then the replicas in turn. A capital pins it."""

    def __init__(self, shards, machines, *, seed=0, wanted=False, durability="async"):
        self.events = events = Events(f"placed {seed}")
        self.network = Network(events, Weather((1, 10)))
        self.cluster = Cluster(
            events, self.network, nodes=len(machines), shards=shards, voters=3, settings=(f"{ALLOWED}=yes",),
            durability=durability,
        )  # fmt: skip
        self.nodes, self._machines = self.cluster.processes(), machines
        assert events.run_until(events.now_ms + 5_000, lambda: not self.cluster.trouble())
        for node, letter in zip(self.nodes, machines, strict=True):
            node.update_self(machine=letter.lower())
            node.configure({ALLOWED: "no" if letter.isupper() else "yes"})
            node.settle()
        if wanted:
            self.nodes[0].ask(SHAPE_REGISTER, wanting_without(Shape(shards, len(machines) // shards - 1), ()))

    def restart(self, number):
        machine = self.cluster.machines[number]
        self.cluster.kill(machine)
        self.cluster.restart(machine, lose_disk=False)
        self.nodes[number] = machine.process
        machine.process.update_self(machine=self._machines[number])
        machine.process.configure({"cluster-migration-barrier": "9"})  # as in a group of the manager
        machine.process.settle()

    def layout(self):
        shards = dict.fromkeys(self.cluster.shards, "")
        for node, letter in zip(self.nodes, self._machines, strict=True):
            shards[node.core.meta.shard_id] += letter
        return " ".join(shards.values())

    def layouts(self, span_ms):
        """Each layout that the cluster has in this time, under clients whose histories are checked."""
        cluster, seen = self.cluster, [self.layout()]
        scenario = {"safety_ms": 1, "liveness_ms": 1, "clients": {"count": 2, "rest_ms": [100, 200]}}
        cluster.start_clients(draw_from("placed", scenario, self.events.rng("options")))
        for _ in range(span_ms // 100):
            self.events.run_until(self.events.now_ms + 100)
            if self.layout() != seen[-1]:
                seen.append(self.layout())
        cluster.stop_clients()
        self.events.run_until(self.events.now_ms + 500)
        cluster.check_copies()
        cluster.check_histories()
        return seen


def test_the_replica_of_the_crowded_shard_moves_first():
    assert Placed(2, "abac").layouts(REPAIR_MS + 3_000) == ["aa bc", "a bac", "ac ba"]


@pytest.mark.long
def test_unequal_shards_keep_their_sizes():
    assert Placed(2, "abaca").layouts(2 * REPAIR_MS + 3_000)[-1] in ("aca ba", "aac ba")


@pytest.mark.long
@pytest.mark.parametrize("wanted", [False, True])
@pytest.mark.parametrize(
    ("shards", "machines", "layouts"),
    [(2, "abAc", ["aA bc"]), (2, "abaC", ["aa bC"]), (3, "abcaCb", ["aa bC cb", "a bC cab", "ab bC ca"])],
)
def test_a_pinned_replica_is_part_of_no_swap(shards, machines, layouts, wanted):
    assert Placed(shards, machines, wanted=wanted).layouts(REPAIR_MS + 3_000) == layouts


@pytest.mark.long
def test_a_replica_that_writes_need_stays():
    assert Placed(2, "abac", durability="quorum").layouts(REPAIR_MS + 3_000) == ["aa bc"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_a_long_sync_is_awaited_and_not_taken_back(seed):
    placed = Placed(2, "abac", seed=seed)
    events = placed.events
    events.run_until(events.now_ms + REPAIR_MS - 100)
    placed.network.part([1], [2])
    events.at(events.now_ms + WAIT_MS + 2_000, lambda: placed.network.part([1], [2], mend=True))
    assert placed.layouts(WAIT_MS + 7_000) == ["aa bc", "a bac", "ac ba"]


def half_swapped(machines):
    """A cluster whose first replica has moved, and cannot reach its new primary for two more seconds."""
    placed = Placed(2, machines)
    events, before, replicas = placed.events, placed.layout(), list(range(2, len(machines), 2))
    events.run_until(events.now_ms + REPAIR_MS - 100)
    placed.network.part([1], replicas)
    assert events.run_until(events.now_ms + 2_000, lambda: placed.layout() != before)
    events.run_until(events.now_ms + 3_000)  # until the state files have the move
    events.at(events.now_ms + 2_000, lambda: placed.network.part([1], replicas, mend=True))
    return placed


@pytest.mark.long
@pytest.mark.parametrize("restarting", [2, 3])
def test_a_swap_outlives_the_restart_of_either_replica(restarting):
    placed = half_swapped("abac")
    placed.restart(restarting)
    assert placed.layouts(2 * REPAIR_MS + 6_000)[-1] == "ac ba"


@pytest.mark.long
@pytest.mark.parametrize("moving", [3, 5])
def test_no_replica_fills_a_gap_that_an_operator_has_filled(moving):
    placed = half_swapped("abacac")
    node = placed.nodes[moving].node.cluster
    node.background_jobs.start_own(partial(node._migrate, placed.nodes[0].id))
    placed.nodes[moving].settle()
    assert [len(each) for each in placed.layouts(6_000)[-1].split()] == [3, 3]
