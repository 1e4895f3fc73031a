"""node/slots/slot_export.py: who can have a part in a move of slots."""

from __future__ import annotations

from dataclasses import replace

import pytest

from client.errors import Failed
from client.inspection.node_view import NodeView, parse_view
from client.topology import Address
from deploy.operations.rebalancing import check_versions
from gossip.topology import MemberView, ShardView, Topology
from gossip.votes import VoterSet
from node.slots.move_rules import too_old
from node.slots.slot_balance import Move
from node.version import GRAPEVINE_VERSION

MEMBERS = {
    name: MemberView(name, "10.0.0.1", 7000 + number, 17000, shard_id=shard, version=GRAPEVINE_VERSION)
    for number, (name, shard) in enumerate({"a": "s", "b": "t", "c": "t", "d": "u", "e": ""}.items())
}
SHARDS = {
    shard: ShardView(shard, primary, (primary,), 1) for shard, primary in (("s", "a"), ("t", "b"), ("u", "d"))
}


def topology(**versions: str) -> Topology:
    members = {
        name: replace(view, version=versions.get(name, view.version)) for name, view in MEMBERS.items()
    }
    return Topology.build(
        version=1, cluster_id="c" * 40, members=members, shards=SHARDS, ranges=((0, 16383, "s"),),
        voter_set=VoterSet(1, ("a",)),
    )  # fmt: skip


@pytest.mark.parametrize(
    ("versions", "named"),
    [
        ({}, ""),
        ({"d": "0.1.0"}, ""),  # of a shard that has no part in it
        ({"a": "0.1.0"}, "Member a (10.0.0.1:7000) runs Grapevine 0.1.0"),
        ({"c": "0.1.9"}, "Member c (10.0.0.1:7002) runs Grapevine 0.1.9"),  # a replica of the target
        ({"b": "0.3.0", "c": "1.0"}, ""),
        ({"c": "nonsense"}, ""),
    ],
)
def test_a_member_that_is_too_old_is_named(versions: dict[str, str], named: str) -> None:
    problem = too_old(topology(**versions), "a", "b")
    assert problem.startswith(named) if named else problem == ""


def test_a_node_without_a_shard_counts_as_itself() -> None:
    assert "Member e " in too_old(topology(e="0.1.0"), "a", "e")
    assert too_old(topology(d="0.1.0"), "a", "e") == ""


def test_the_plan_names_it_before_anything_moves() -> None:
    def view(port: int, version: str) -> NodeView:
        found = parse_view(Address("h", port), {"role": "master", "grapevine_version": version}, {}, (), ())
        return replace(found, id=str(port))

    views = {
        Address("h", port): view(port, version) for port, version in ((1, "0.1.0"), (2, GRAPEVINE_VERSION))
    }
    with pytest.raises(Failed, match=r"h:1 runs 0\.1\.0"):
        check_versions([Move("1", "2", (5,))], views)
