"""Nodes that share out the parts of a cluster among themselves, each by its own look at it."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from foundation.slots import SLOT_COUNT
from gossip.shape import Shape, ShapeError
from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.slots.first_role import part_of


class World:
    """What a majority has decided, and who is there."""

    def __init__(self, shape: Shape) -> None:
        self.shape = shape
        self.members: dict[str, MemberView] = {}
        self.owners: dict[range, str] = {}
        self.seen: Topology | None = None

    def arrive(self, name: str, zone: str = "", **more: object) -> None:
        self.members[name] = MemberView(name, name, 7000, 17000, zone=zone, **more)  # type: ignore[arg-type]

    def poll(self) -> Topology:
        shards = {leader: ShardView(leader, leader, (leader,), 1) for leader in self.owners.values()}
        ranges = ((slots[0], slots[-1], owner) for slots, owner in self.owners.items())
        self.seen = Topology.build(
            version=1, cluster_id="k", members=self.members, shards=shards, ranges=tuple(sorted(ranges)),
            voter_set=VoterSet(1, tuple(self.members), ()), predecessor=self.seen,
        )  # fmt: skip
        return self.seen

    def act(self, name: str, seen: Topology) -> None:
        """One node looks at what may be old, and tries. The register refuses slots that have an owner."""
        if self.members[name].shard_id:
            return
        part = part_of(name, seen, self.shape)
        if part.slots and not any(slot in taken for taken in self.owners for slot in part.slots):
            self.owners[part.slots] = name
            self.members[name] = replace(self.members[name], shard_id=name)
        elif part.primary:
            self.members[name] = replace(self.members[name], shard_id=part.primary)

    def settle(self, rng: random.Random) -> None:
        views = [self.poll()]
        for _ in range(12 * len(self.members)):
            self.act(rng.choice(sorted(self.members)), rng.choice(views[-2:]))
            views.append(self.poll())
        for name in sorted(self.members) * 2:
            self.act(name, self.poll())

    def copies(self) -> dict[str, list[str]]:
        """Zones of the copies of each shard."""
        found: dict[str, list[str]] = {owner: [] for owner in self.owners.values()}
        for each in self.members.values():
            found[each.shard_id].append(each.zone)
        return found


@settings(max_examples=30)
@given(st.integers(1, 6), st.integers(0, 3), st.integers(1, 4), st.integers())
def test_every_slot_gets_an_owner_and_every_shard_its_replicas(
    shards: int, replicas: int, zones: int, seed: int
) -> None:
    rng, world = random.Random(seed), World(Shape(shards, replicas))
    for number in range(world.shape.nodes):
        world.arrive(f"n{number}", f"zone{number % zones}")
    world.settle(rng)
    assert sum(map(len, world.owners)) == SLOT_COUNT
    assert sorted(map(len, world.copies().values())) == [1 + replicas] * shards


@settings(max_examples=30)
@given(st.integers(1, 5), st.integers())
def test_no_zone_has_every_copy_of_a_shard(shards: int, seed: int) -> None:
    world = World(Shape(shards, 1))
    for number in range(2 * shards):
        world.arrive(f"n{number}", "abc"[number % 3])
    # One after the other, each with a fresh look: what a calm start is.
    names = sorted(world.members)
    random.Random(seed).shuffle(names)
    for name in names * 3:
        world.act(name, world.poll())
    assert all(len(set(zones)) == 2 for zones in world.copies().values())


def test_no_pod_claims_slots_before_all_have_joined() -> None:
    world = World(Shape(3, 1))
    for number in range(5):
        world.arrive(f"n{number}")
    world.arrive("router", kind="router")
    part = part_of("n0", world.poll(), world.shape)
    assert "3 shards with 1 replica each need 6 nodes, and 5 have joined" in part.waits_for


def test_a_new_node_follows_the_shard_that_lacks_a_copy() -> None:
    world = World(Shape(2, 1))
    for number in range(4):
        world.arrive(f"n{number}", "ab"[number % 2])
    world.settle(random.Random(1))
    lost = next(each for each in world.members.values() if each.id not in world.owners.values())
    del world.members[lost.id]
    world.arrive("new", lost.zone)
    assert part_of("new", world.poll(), world.shape).primary == lost.shard_id


def test_more_shards_than_have_slots_wait_for_slots() -> None:
    world = World(Shape(1, 0))
    world.arrive("n0")
    world.settle(random.Random(1))
    world.arrive("n1")
    assert "2 shards without replicas are wanted" in part_of("n1", world.poll(), Shape(2, 0)).waits_for


@pytest.mark.parametrize(("shards", "replicas"), [(0, 1), (501, 0), (1, -1), (1, 6)])
def test_a_shape_that_cannot_be_is_refused(shards: int, replicas: int) -> None:
    with pytest.raises(ShapeError, match="choose"):
        Shape(shards, replicas)
