"""deploy/local/reshaping.py, driven as a cluster would be: every command is carried out, until nothing is
left."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field, replace

import pytest

from client.inspection.node_view import NodeView
from client.topology import Address, NodeLine
from deploy.local.reshaping import (
    ScaleStep,
    dead_nodes,
    foresee,
    missed_replicas,
    next_step,
    nodes_of,
    shortages,
)
from foundation.slots import SLOT_COUNT, slot_ranges
from gossip.shape import Shape


def places(ports: Iterable[int]) -> dict[int, Address]:
    return {port: Address("h", port) for port in ports}


@dataclass
class Model:
    """Nodes by port: whom they follow, and what they own."""

    follows: dict[int, int | None] = field(default_factory=dict)
    slots: dict[int, set[int]] = field(default_factory=dict)
    behind: set[int] = field(default_factory=set)
    dead: set[int] = field(default_factory=set)

    def view(self, port: int) -> NodeView:
        primary = self.follows[port]
        lines = tuple(
            NodeLine(
                str(each), Address("h", each), frozenset(["fail"] if each in self.dead else []),
                "" if follows is None else str(follows), "up",
                tuple(slot_ranges(sorted(self.slots.get(each, ())))),
            )
            for each, follows in self.follows.items()
        )  # fmt: skip
        return NodeView(
            address=Address("h", port), cluster=True, id=str(port), pid=port,
            role="primary" if primary is None else "replica",
            primary_id="" if primary is None else str(primary),
            serving=True, slots_failing=0, loading=False, link_up=port not in self.behind, replicas_online=0,
            memory_bytes=0, uptime_s=0, version="", routers=(), lines=lines, ranges=(),
        )  # fmt: skip

    def views(self) -> dict[int, NodeView]:
        return {port: self.view(port) for port in self.follows if port not in self.dead}

    def step(self, shape: Shape, zones: dict[int, str]) -> ScaleStep:
        return next_step(self.views(), places(self.follows), shape, zones, self.dead)

    def carry_out(self, step: ScaleStep) -> None:
        for _ in range(step.start):
            self.follows[max(self.follows) + 1] = None
        for command in step.commands:
            assert not self.slots.get(command.port)
            if command.words[1] == "RESET":
                self.follows[command.port] = None
                continue
            assert self.follows[int(command.words[2])] is None
            self.follows[command.port] = int(command.words[2])
            self.behind.add(command.port)
        if step.waiting_for:
            self.behind.clear()
        for move in step.moves:
            moved = set(move.slots)
            assert moved <= self.slots[int(move.source)]
            self.slots[int(move.source)] -= moved
            self.slots.setdefault(int(move.target), set()).update(moved)
        for port in step.retire:
            assert not self.slots.get(port)
            del self.follows[port]


def cluster(shards: int, replicas: int) -> Model:
    model = Model()
    for index in range(shards * (1 + replicas)):
        model.follows[7000 + index] = None if index < shards else 7000 + index % shards
    for shard in range(shards):
        model.slots[7000 + shard] = set(
            range(shard * SLOT_COUNT // shards, (shard + 1) * SLOT_COUNT // shards)
        )
    return model


@pytest.mark.parametrize("zones", [(), ("a", "b", "c")])
@pytest.mark.parametrize(
    "shapes",
    [((3, 1), (6, 1), (2, 1)), ((1, 0), (4, 2), (3, 0)), ((6, 1), (2, 2), (6, 0)), ((2, 3), (8, 0), (1, 1))],
)
@pytest.mark.extended
def test_any_shape_is_reached_from_any_other(
    shapes: tuple[tuple[int, int], ...], zones: tuple[str, ...]
) -> None:
    model = cluster(*shapes[0])
    for shards, replicas in shapes[1:]:
        shape = Shape(shards, replicas)
        for _ in range(50):
            places = {port: zones[port % 3] if zones else "" for port in model.follows}
            step = model.step(shape, places)
            if step.done:
                break
            model.carry_out(step)
        assert step.done, step
        assert len(model.follows) == shape.nodes
        owners = [port for port, slots in model.slots.items() if slots]
        assert len(owners) == shards
        assert sorted(slot for port in owners for slot in model.slots[port]) == list(range(SLOT_COUNT))
        for owner in owners:
            assert list(model.follows.values()).count(owner) == replicas
        assert 7000 in model.follows


def test_a_node_that_never_joined_goes_when_it_is_not_wanted_any_more() -> None:
    model = cluster(3, 0)
    views = {port: model.view(port) for port in model.follows}
    step = next_step(views, places([7000, 7001, 7002, 7003]), Shape(3, 0), {})
    assert step == ScaleStep(retire=(7003,))


def test_a_member_that_is_silent_is_waited_for() -> None:
    model = cluster(3, 0)
    views = {port: model.view(port) for port in (7000, 7001)}
    assert next_step(views, places([7000, 7001, 7002]), Shape(2, 0), {}).waiting_for == "node-7002 to answer"


@pytest.mark.parametrize("shape", [Shape(3, 1), Shape(4, 1), Shape(2, 1), Shape(3, 0), Shape(2, 2)])
@pytest.mark.parametrize("dead", [{7003}, {7005}, {7003, 7004}])
@pytest.mark.extended
def test_a_dead_replica_goes_last_when_the_others_have_the_shape(shape: Shape, dead: set[int]) -> None:
    model = cluster(3, 1)
    model.dead = dead
    for _ in range(50):
        if (step := model.step(shape, {})).retire:
            break
        model.carry_out(step)
    assert dead <= set(step.retire)
    assert not model.behind
    model.carry_out(step)
    assert model.step(shape, {}).done
    assert len(model.follows) == shape.nodes
    owners = [port for port, slots in model.slots.items() if slots]
    assert [list(model.follows.values()).count(port) for port in owners] == [shape.replicas] * shape.shards


def test_a_dead_owner_of_slots_is_waited_for() -> None:
    model = cluster(3, 1)
    model.dead = {7000}
    assert model.step(Shape(2, 1), {}) == ScaleStep(waiting_for="node-7000 to answer")


def test_a_node_is_not_dead_while_one_member_hears_it() -> None:
    model = cluster(2, 1)
    hearing = model.view(7000)
    model.dead = {7003}
    assert [line.id for line in dead_nodes(model.views().values())] == ["7003"]
    assert dead_nodes([hearing, model.view(7001), model.view(7002)]) == []


@pytest.mark.parametrize(
    ("dead", "shape", "missed"),
    [(7003, Shape(2, 1), True), (7003, Shape(2, 0), False), (7003, Shape(4, 1), False),
     (7005, Shape(2, 1), False)],
)  # fmt: skip
def test_slots_do_not_move_to_a_shard_that_misses_a_replica(dead: int, shape: Shape, missed: bool) -> None:
    model = cluster(3, 1)
    model.dead = {dead}
    views = model.views()
    _, moves = foresee(nodes_of(views, {}), shape)
    assert missed_replicas(views.values(), moves, shape.replicas) == [f"h:{dead}"] * missed


@pytest.mark.parametrize(
    ("used_mb", "policy", "shards", "said"),
    [
        (9, "allkeys-lru", 1, ""),
        (15, "allkeys-lru", 1, "about 30.0 MB do not fit into the 20.0 MB of h:1, so it will evict about 10"),
        (15, "noeviction", 1, "so it will refuse slots"),
        (15, "volatile-lru", 1, "MB, or refuse slots and writes if too few keys have a TTL"),
        (20, "allkeys-lru", 3, ""),
    ],
)
def test_a_shard_that_would_overflow_is_named(used_mb: int, policy: str, shards: int, said: str) -> None:
    model = Model({1: None, 2: None}, {1: set(range(8192)), 2: set(range(8192, SLOT_COUNT))})
    facts = {"data_bytes": used_mb << 20, "data_bytes_max": 20 << 20, "info": {"maxmemory_policy": policy}}
    views = {port: replace(model.view(port), **facts) for port in (1, 2)}
    nodes, moves = foresee(nodes_of(views, {}), Shape(shards, 0))
    found = shortages(nodes, moves, views.values(), [1.0] * SLOT_COUNT)
    assert [said in each for each in found] == [True] * bool(said)


@pytest.mark.parametrize(("evict", "said"), [("yes", "evict the rest"), ("no", "refuse writes")])
def test_a_quota_that_would_overflow_is_named(evict: str, said: str) -> None:
    model = Model({1: None, 2: None}, {1: set(range(8192)), 2: set(range(8192, SLOT_COUNT))})
    others = "".join(
        f"{name}=0," for name in ["keys", "hits", "misses", "writes", "evictions", "expirations", "refusals"]
    )
    info = {"namespace_a": f"{others}counting=0,bytes={3 << 20},maxmemory={4 << 20},evict={evict}"}
    views = {port: replace(model.view(port), info=info) for port in (1, 2)}
    nodes, moves = foresee(nodes_of(views, {}), Shape(1, 0))
    (found,) = shortages(nodes, moves, views.values(), [1.0] * SLOT_COUNT)
    assert found.endswith(f"'a' do not fit into its quota of 4.0 MB on h:1, so it will {said}")


def test_large_slots_count_by_their_size() -> None:
    model = Model({1: None, 2: None}, {1: set(range(8192)), 2: set(range(8192, SLOT_COUNT))})
    views = {port: replace(model.view(port), data_bytes=15 << 20, data_bytes_max=20 << 20) for port in (1, 2)}
    nodes, moves = foresee(nodes_of(views, {}), Shape(3, 0))
    moving = {move.slots[0] for move in moves}
    assert shortages(nodes, moves, views.values(), [1e9 if at in moving else 1.0 for at in range(SLOT_COUNT)])
