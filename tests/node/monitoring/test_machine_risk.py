"""The metric behind the alarm about the loss of a machine."""

import pytest

from node.monitoring.machine_risk import is_at_risk
from tests.support.views import topology_of

ALL_SLOTS = [(0, 16383, "s")]
WITNESS = {"kind": "router"}
DEAD = {"status": "dead"}


@pytest.mark.parametrize(
    ("voters", "changes", "lost", "answer"),
    [
        ("abw", {}, "", False),
        ("abw", {"w": WITNESS | DEAD}, "", True),
        ("a", {"w": WITNESS | DEAD}, "", True),
        ("abw", {"w": WITNESS | {"host": "a"}}, "", True),
        ("abw", {"b": DEAD}, "", True),
        ("abw", {"b": {"promotable": False}}, "", True),
        ("abw", {"b": {"machine_name": "unknown"}}, "", None),
        ("abw", {"b": {"host": "a"}}, "", None),
        ("abw", {"a": {"host": "127.0.0.1"}, "b": {"host": "127.0.0.2"}}, "", None),
        ("abw", {"b": {"host": "a"}}, "c", True),
    ],
)
def test_a_shard_with_a_replica_and_a_witness(voters, changes, lost, answer):
    topology = topology_of({"s": "ab"}, ALL_SLOTS, free="w", voters=voters, **{"w": WITNESS, **changes})
    assert is_at_risk(topology, set(lost)) is answer


def test_each_shard_with_slots_needs_a_second_machine():
    shards = {"s": "ab", "t": "c"}
    assert is_at_risk(topology_of(shards, ALL_SLOTS, voters="abc"), set()) is False
    assert is_at_risk(topology_of(shards, [(0, 9, "s"), (10, 16383, "t")], voters="abc"), set()) is True
