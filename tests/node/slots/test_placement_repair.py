"""Which replicas move when one machine or zone has all copies of a shard."""

from dataclasses import replace
from itertools import product

import pytest

from client.inspection.placement import Place, failure_domains, shared_domains
from node.slots.placement_repair import Copy, next_repair


def cluster(*shards, free="", zones=None):
    """Each shard is the hosts of its copies, the primary's first."""
    places = {host: Place(host, (zones or {}).get(host, "")) for host in "abcd"}
    nodes = [
        Copy(f"{s}.{n}", places[h], f"{s}.0") for s, hosts in enumerate(shards) for n, h in enumerate(hosts)
    ]
    return nodes + [Copy(f"free.{n}", places[host], "") for n, host in enumerate(free)]


def crowded(nodes):
    domains = failure_domains([each.place for each in nodes])
    shards = {each.shard for each in nodes} - {""}
    return sum(bool(shared_domains([n.place for n in nodes if n.shard == s], domains)) for s in shards)


def repaired(nodes, **options):
    repairs = []
    while repair := next_repair(nodes, **options):
        repairs.append(repair)
        assert len(repairs) <= len(nodes)
        moved = repair.shards_after()
        assert not any(each.id == each.shard for each in nodes if each.id in moved), "primaries stay"
        after = [replace(each, shard=moved.get(each.id, each.shard)) for each in nodes]
        assert sorted(each.shard for each in after) == sorted(each.shard for each in nodes)
        nodes = after
    return nodes, repairs


@pytest.mark.parametrize("zones", [None, {"a": "1", "b": "2", "c": "3"}, dict.fromkeys("abc", "1")])
def test_every_placement_of_three_shards_becomes_as_good_as_its_machines_allow(zones):
    for hosts in product("abc", repeat=6):
        nodes, _ = repaired(cluster(hosts[:2], hosts[2:4], hosts[4:], zones=zones))
        most = max(map(hosts.count, "abc"))
        assert crowded(nodes) == (max(0, most - 3) if most < 6 else 0), hosts


def test_two_machines_of_one_zone_count_as_one():
    nodes, repairs = repaired(cluster("ab", "cd", zones={"a": "1", "b": "1", "c": "2", "d": "2"}))
    assert (crowded(nodes), len(repairs)) == (0, 1)


@pytest.mark.parametrize("free", ["a", "b", "c"])
def test_with_a_free_node_no_shard_lacks_a_replica(free):
    nodes, repairs = repaired(cluster("aa", "bc", free=free))
    assert (crowded(nodes), [each.swaps for each in repairs]) == (0, [False])


def test_nothing_moves_if_writes_need_every_replica_or_one_copy_is_elsewhere():
    assert next_repair(cluster("aa", "bb"), may_swap=False) is None
    assert next_repair(cluster("aab", "bba", free="c")) is None
    assert next_repair(cluster("a", "b", free="c")) is None
