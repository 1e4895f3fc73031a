"""From any placement and shape, the planner comes to rest with each shard on several machines."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from gossip.shape import Shape
from node.slots.shape_planner import PlannedNode, next_step
from tests.support.seeds import seeds


def any_cluster(rng: Random, zones: int) -> tuple[dict[str, PlannedNode], Shape]:
    old, new = (Shape(rng.randint(1, 4), rng.randint(1, 2)) for _ in range(2))
    count, machines = max(old.nodes, new.nodes) + rng.choice((0, 0, 1, 3)), rng.randint(2, 5)
    leaving = rng.sample(range(count), count - new.nodes) if rng.random() < 0.6 else []
    nodes = {}
    for at, number in enumerate(rng.sample(range(count), count)):
        machine = rng.randrange(machines)
        nodes[str(at)] = PlannedNode(
            str(at), str(at), number, str(at % old.shards) if old.shards <= at < old.nodes else "",
            tuple(range(at, 24, old.shards)) if at < old.shards else (), f"z{machine % zones}",
            spare=at in leaving, machine=f"m{machine}",
        )  # fmt: skip
    return nodes, new


def advance(nodes: dict[str, PlannedNode], shape: Shape, rng: Random) -> bool:
    """Carries out one part of the next step. Returns False if there is none."""

    def change(node_id, **fields):
        nodes[node_id] = replace(nodes[node_id], **fields)

    def followers(primary):
        return [each.id for each in nodes.values() if each.primary_id == primary]

    step = next_step(sorted(nodes.values(), key=lambda each: each.number), shape)
    if step.successors:
        old, new = step.successors[0]
        for each in followers(old):
            change(each, primary_id=new)
        change(new, primary_id="", slots=nodes[old].slots)
        change(old, primary_id=new, slots=())
    elif step.parts or step.repair:
        node_id, primary = step.repair or rng.choice(step.parts)
        for each in followers(node_id):
            change(each, primary_id="", behind=False)
        change(node_id, primary_id=primary, behind=bool(primary))
    elif step.waiting_for:
        change(rng.choice([each.id for each in nodes.values() if each.behind]), behind=False)
    for move in step.moves:
        change(move.source, slots=tuple(sorted({*nodes[move.source].slots} - {*move.slots})))
        change(move.target, slots=tuple(sorted((*nodes[move.target].slots, *move.slots))))
    return not step.done or step.repair is not None


def check(seed: int, zones: int) -> None:
    rng = Random(seed)
    nodes, shape = any_cluster(rng, zones)
    assert not all(advance(nodes, shape, rng) for _ in range(100)), f"seed {seed} does not come to rest"
    staying = [each for each in nodes.values() if not each.spare]
    shards = [
        [each for each in staying if one.id in (each.id, each.primary_id)] for one in staying if one.slots
    ]
    assert [len(each) > shape.replicas for each in shards] == [True] * shape.shards, seed
    if len(staying) - max(Counter(each.machine for each in staying).values()) >= shape.shards:
        assert all(len({each.machine for each in copies}) > 1 for copies in shards), seed


@pytest.mark.parametrize("zones", [1, 2, 3])
def test_any_placement_is_repaired(zones: int) -> None:
    for seed in seeds(150):
        check(seed, zones)


def test_missing_nodes_never_dissolve_a_shard() -> None:
    staying, leaving = PlannedNode("a", "a", 0, slots=(0,)), PlannedNode("b", "b", 1, slots=(1,), spare=True)
    assert "more nodes that stay" in next_step([staying, leaving], Shape(2, 1)).waiting_for
    assert next_step([staying, leaving, PlannedNode("c", "c", 2, "a")], Shape(2, 1)).parts == (("c", ""),)
