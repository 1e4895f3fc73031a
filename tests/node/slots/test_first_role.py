"""The part that a new pod takes in a cluster that is no longer as it was formed."""

import pytest

from gossip.shape import Shape
from node.slots.first_role import Assignment, part_of
from tests.support.views import topology_of

HALVES = ((0, 8191, "s"), (8192, 16383, "t"))
DEAD = {"status": "dead"}


@pytest.mark.parametrize("ranges", [((0, 99, "s"), (101, 16383, "t")), ((0, 0, "s"), (16383, 16383, "t"))])
def test_a_pod_never_claims_a_range_of_which_some_slots_have_an_owner(ranges):
    assert part_of("d", topology_of({"s": "ac", "t": "b"}, ranges, free="d"), Shape(2, 1)) == Assignment(
        primary="b"
    )


def test_a_missing_shard_is_founded_in_another_zone_before_anybody_becomes_a_replica():
    topology = topology_of({"s": "a"}, HALVES[:1], free="bc", c={"zone": "other"})
    assert part_of("c", topology, Shape(2, 1)) == Assignment(slots=range(8192, 16384))
    assert "the other shards" in part_of("b", topology, Shape(2, 1)).waits_for


def test_dead_nodes_count_neither_as_pods_nor_as_copies():
    assert "1 have joined" in part_of("a", topology_of({}, (), free="ab", b=DEAD), Shape(2, 0)).waits_for
    assert (
        part_of("e", topology_of({"s": "ac", "t": "bd"}, HALVES, free="e", d=DEAD), Shape(2, 1)).primary
        == "b"
    )


def test_the_node_of_a_shard_without_slots_is_free():
    assert part_of("d", topology_of({"s": "ac", "t": "b", "u": "d"}, HALVES), Shape(2, 1)).primary == "b"


def test_pods_that_come_together_spread_over_the_shards():
    topology = topology_of({"s": "a", "t": "b"}, HALVES, free="cd", b={"shard_id": ""})
    for shards, primaries in ((1, ["a", "b"]), (2, ["a", "b"]), (3, ["", "a"])):
        assert [part_of(name, topology, Shape(shards, 1)).primary for name in "cd"] == primaries
