"""node/slots/shape_planner.py, driven as members would: each step is carried out until nothing is left."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from foundation.slots import SLOT_COUNT
from gossip.shape import Shape
from node.slots.shape_planner import PlannedNode, ShapeStep, next_step
from tests.support.seeds import seeds


class Model:
    """Nodes by id. What is not safe is an error at once."""

    def __init__(self, shards: int, replicas: int) -> None:
        self.nodes = {f"n{number:02}": PlannedNode("", f"n{number:02}", number) for number in range(shards)}
        for number, node in enumerate(list(self.nodes.values())):
            slots = range(number * SLOT_COUNT // shards, (number + 1) * SLOT_COUNT // shards)
            self.nodes[node.id] = replace(node, slots=tuple(slots))
        for number in range(shards, shards * (1 + replicas)):
            self.add(number, f"n{number % shards:02}")

    def add(self, number: int, primary: str = "") -> None:
        self.nodes[f"n{number:02}"] = PlannedNode("", f"n{number:02}", number, primary)

    def change(self, node: str, **what: object) -> None:
        self.nodes[node] = replace(self.nodes[node], **what)  # type: ignore[arg-type]

    def carry_out(self, step: ShapeStep, rng: random.Random) -> None:
        """Some of it: others come too late, and look again."""
        for node in self.nodes.values():
            if node.behind:
                self.change(node.id, behind=False)
        for primary, successor in step.successors:
            assert self.nodes[successor].primary_id == primary
            assert not self.nodes[successor].behind
            for node in list(self.nodes.values()):
                if node.primary_id == primary:
                    self.change(node.id, primary_id=successor)
            self.change(successor, primary_id="", slots=self.nodes[primary].slots)
            self.change(primary, primary_id=successor, slots=())
        for node_id, primary in rng.sample(step.parts, rng.randint(min(1, len(step.parts)), len(step.parts))):
            assert not self.nodes[node_id].slots
            self.change(node_id, primary_id=primary, behind=bool(primary))
        for move in rng.sample(step.moves, min(len(step.moves), 2)):
            moved = set(move.slots[: rng.choice((100, 1_024))])
            source, target = self.nodes[move.source], self.nodes[move.target]
            assert moved <= set(source.slots)
            assert not target.spare
            self.change(source.id, slots=tuple(sorted(set(source.slots) - moved)))
            self.change(target.id, slots=tuple(sorted(set(target.slots) | moved)))
        assert sum(len(node.slots) for node in self.nodes.values()) == SLOT_COUNT

    def settle(self, shape: Shape, rng: random.Random) -> ShapeStep:
        for _ in range(400):
            step = next_step(list(self.nodes.values()), shape)
            if step.done or not (step.successors or step.parts or step.moves or step.waiting_for):
                return step
            self.carry_out(step, rng)
        raise AssertionError(step)

    def copies(self) -> list[int]:
        """How many replicas that count each shard has."""
        counted = [node.primary_id for node in self.nodes.values() if not node.spare]
        return sorted(counted.count(node.id) for node in self.nodes.values() if node.slots)


def test_a_departing_primary_hands_over_only_to_a_promotable_replica() -> None:
    primary = PlannedNode("p", "p", 0, slots=tuple(range(16384)), spare=True)
    barred, other = PlannedNode("b", "b", 1, "p", promotable=False), PlannedNode("o", "o", 2, "p")
    assert next_step([primary, barred, other], Shape(1, 1)).successors == (("p", "o"),)
    assert "replica-priority" in next_step([primary, barred], Shape(1, 0)).waiting_for


@pytest.mark.parametrize("seed", seeds(6))
def test_pods_come_and_go(seed: int) -> None:
    rng = random.Random(seed)
    model = Model(3, 1)
    for number in range(6, 12):
        model.add(number)
        step = model.settle(Shape(6, 1), rng)
        assert step.missing == 11 - number
        assert len(model.copies()) == (number + 1) // 2, "two that wait become a shard"
    assert model.copies() == [1] * 6
    for number in range(4, 12):
        model.change(f"n{number:02}", spare=True)
    assert model.settle(Shape(2, 1), rng).done
    assert model.copies() == [1, 1]
    assert not any(node.slots for node in model.nodes.values() if node.spare)
    model.nodes = {node.id: node for node in model.nodes.values() if not node.spare}
    assert model.settle(Shape(2, 1), rng).done


def test_a_node_that_is_missing_for_a_moment_changes_nothing() -> None:
    model = Model(3, 1)
    del model.nodes["n05"]
    assert next_step(list(model.nodes.values()), Shape(3, 1)) == ShapeStep(missing=1)


def test_uneven_shares_stay_once_the_shape_was_reached() -> None:
    model = Model(2, 0)
    first, second = (model.nodes[each].slots for each in ("n00", "n01"))
    model.change("n00", slots=first[:100])
    model.change("n01", slots=first[100:] + second)
    nodes = list(model.nodes.values())
    assert next_step(nodes, Shape(2, 0), settled=True).done
    assert next_step(nodes, Shape(2, 0)).moves
    assert next_step([*nodes, PlannedNode("", "n02", 2)], Shape(3, 0), settled=True).moves, "one has none"


def test_a_shard_whose_nodes_all_go_gives_its_slots_away() -> None:
    model = Model(2, 1)
    for each in ("n01", "n03"):
        model.change(each, spare=True)
    step = model.settle(Shape(1, 1), random.Random(1))
    assert step.done
    assert set(step.free) == {"n01", "n03"}
    assert len(model.nodes["n00"].slots) == SLOT_COUNT


def test_a_member_that_has_a_copy_of_a_shard_that_ended_drops_it_before_anything_else() -> None:
    model = Model(2, 0)
    model.add(2)
    model.change("n02", orphaned=True)
    assert next_step(list(model.nodes.values()), Shape(3, 0)) == ShapeStep(parts=(("n02", ""),))


@pytest.mark.parametrize("needs_replica", [False, True])
def test_a_surplus_shard_that_cannot_commit_alone_gets_a_replica_first(needs_replica: bool) -> None:
    model = Model(2, 1)
    del model.nodes["n03"]
    model.add(4)
    model.change("n01", needs_replica=needs_replica)
    step = next_step(list(model.nodes.values()), Shape(1, 1))
    assert step.parts == (("n04", "n01"),) * needs_replica
    assert model.settle(Shape(1, 1), random.Random(1)).done


def test_a_surplus_shard_does_not_get_the_replica_that_another_cannot_commit_without() -> None:
    """The replica has the lowest number, so whichever shard has it stays: it would go back and forth."""
    model = Model(2, 1)
    del model.nodes["n03"]
    model.change("n02", number=-1)
    for each in ("n00", "n01"):
        model.change(each, needs_replica=True)
    assert not next_step(list(model.nodes.values()), Shape(1, 0)).parts
    assert model.settle(Shape(1, 0), random.Random(1)).free == ("n01", "n02")
