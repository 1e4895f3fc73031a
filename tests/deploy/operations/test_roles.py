"""No shard of a new or grown cluster has two copies on one machine, if that can be avoided."""

from dataclasses import replace

import pytest

from deploy.operations.roles import first_roles, next_trade
from foundation.slots import SLOT_COUNT
from gossip.shape import Shape
from node.slots.shape_planner import PlannedNode, next_step

LAYOUTS = [(hosts, each, replicas) for hosts in (2, 3, 4, 5) for each in (1, 2, 3, 4) for replicas in (1, 2)
           if hosts > replicas and hosts * each % (1 + replicas) == 0]  # fmt: skip


def nodes_on(hosts, each):
    return [PlannedNode(f"{h}:{n}", f"{h}:{n}", 10 * n + h, zone=str(h)) for n in range(each) for h in hosts]


def following(nodes, primaries):
    return [replace(node, primary_id=primaries.get(node.id, node.primary_id)) for node in nodes]


def formed(hosts, each, replicas):
    nodes = nodes_on(range(hosts), each)
    roles = first_roles(nodes, Shape(len(nodes) // (1 + replicas), replicas))
    slots = {primary: tuple(range(first, last + 1)) for primary, (first, last) in roles.slots.items()}
    return following([replace(node, slots=slots.get(node.id, ())) for node in nodes], roles.replicas)


def zones_of_shards(nodes):
    leaders = [node.id for node in nodes if not node.primary_id]
    return [len({node.zone for node in nodes if each in (node.id, node.primary_id)}) for each in leaders]


@pytest.mark.parametrize(("hosts", "each", "replicas"), LAYOUTS)
def test_a_new_cluster(hosts, each, replicas):
    nodes = formed(hosts, each, replicas)
    assert sorted(slot for node in nodes for slot in node.slots) == list(range(SLOT_COUNT))
    assert zones_of_shards(nodes) == [1 + replicas] * (len(nodes) // (1 + replicas))


@pytest.mark.parametrize(("hosts", "each", "replicas"), [(3, 2, 1), (3, 4, 1), (4, 2, 1), (3, 3, 2)])
def test_a_machine_is_added(hosts, each, replicas):
    nodes = formed(hosts, each, replicas) + nodes_on([hosts], each)
    shape = Shape(len(nodes) // (1 + replicas), replicas)
    while trade := next_trade(nodes, shape):
        assert trade.freed.primary_id == trade.primary.id
        nodes = following(nodes, {trade.newcomer.id: trade.primary.id, trade.freed.id: ""})
    nodes = following(nodes, dict(next_step(nodes, shape).parts))
    assert zones_of_shards(nodes) == [1 + replicas] * shape.shards
