"""Turns the zones that a request names into those of a plan (`ClusterPlan.zones`)."""

from __future__ import annotations

from collections.abc import Sequence

from manage.operations.request import Request


def zones_of_group(request: Request, shards: int, replicas: int) -> list[str]:
    """Of a new replication group."""
    named = [
        [each.get("PrimaryAvailabilityZone", ""), *each.get("ReplicaAvailabilityZones", ())]
        for each in request.list("NodeGroupConfiguration")
    ]
    if preferred := request.list("PreferredCacheClusterAZs"):
        named[:1] = [list(preferred)]
    return _planned(named, shards, replicas) or _of_region(request)


def zones_of_cluster(request: Request, nodes: int) -> list[str]:
    """Of a new cache cluster."""
    named = [*request.list("PreferredAvailabilityZones"), request.text("PreferredAvailabilityZone")]
    usual = _of_region(request)[: None if request.text("AZMode") == "cross-az" else 1]
    return _planned([[zone] for zone in named], nodes, 0) or usual


def _of_region(request: Request) -> list[str]:
    return [f"{request.region or request.reconciler.settings.region}{letter}" for letter in "abc"]


def _planned(named: Sequence[Sequence[str]], shards: int, replicas: int) -> list[str]:
    """`named`: for each shard the zones of its copies, where '' or a missing one leaves us the choice."""
    wanted = {
        (shard, copy): zone for shard, each in enumerate(named) for copy, zone in enumerate(each) if zone
    }
    zones = list(dict.fromkeys(wanted.values()))
    if not zones:
        return []

    places = [(shard, copy) for copy in range(1 + replicas) for shard in range(shards)]
    in_turn = [zones[sum(place) % len(zones)] for place in places]
    exact = [wanted.get(place, zone) for place, zone in zip(places, in_turn, strict=True)]
    if exact == in_turn:
        return zones

    # The next process begins to take turns. It repeats a name, so the plan takes the list process by process.
    names = list(dict.fromkeys(exact))
    return [*exact, names[len(exact) % len(names)]]
