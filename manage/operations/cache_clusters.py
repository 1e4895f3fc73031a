"""Cache clusters: the nodes of replication groups, and single ones."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from deploy.spec.plan import MEMCACHED
from manage.groups import CacheNode, clusters_of, joining_members, members_of, plan_of
from manage.operations.creation import MEMCACHED_NODES_MAX, cache_cluster
from manage.operations.replicas import add_replica, remove_replica
from manage.operations.replication_groups import change, change_access, end, find_group, want_snapshot
from manage.operations.request import Handlers, Request, check_available, check_changeable, new_id, read_tags
from manage.operations.responses import cache_cluster as response
from manage.state import Group, Restart
from manage.wire.faults import Fault, bad_combination, bad_value
from manage.wire.model import Values

LONGEST: Final = 50


def _all(request: Request) -> Iterator[tuple[Group, list[CacheNode]]]:
    for group in request.state.groups.values():
        if group.serverless:
            continue
        for members in clusters_of(group, plan_of(group, request.reconciler.settings)).values():
            yield group, members
        for member in joining_members(group, request.reconciler.settings):
            yield group, [member]


def find_cluster(request: Request, cluster_id: str = "") -> tuple[Group, list[CacheNode]]:
    """The cache cluster of this id, or the one that the request names, and its nodes.

    Raises:
        Fault: there is none, or more than one.
    """
    cluster_id = cluster_id or request.name("CacheClusterId")
    found = _with_id(request, cluster_id)
    if len(found) > 1:  # 0.6.0 allowed that, and automatic scaling can cause it
        raise Fault(
            "InvalidCacheClusterStateFault",
            f"{' and '.join(group.id for group, _ in found)} each have a cache cluster {cluster_id}: remove"
            " one with DecreaseReplicaCount, or change the replication group instead",
        )
    return found[0]


def _with_id(request: Request, cluster_id: str) -> list[tuple[Group, list[CacheNode]]]:
    found = [(group, members) for group, members in _all(request) if members[0].id == cluster_id]
    if not found:
        raise Fault("CacheClusterNotFoundFault", f"CacheCluster {cluster_id} not found.")
    return found


def create(request: Request) -> Values:
    cluster_id = new_id(request.text("CacheClusterId"), "CacheClusterId", LONGEST)
    if cluster_id in request.state.groups or any(each[0].id == cluster_id for _, each in _all(request)):
        raise Fault("CacheClusterAlreadyExistsFault", f"Cache cluster {cluster_id} already exists.")
    if request.text("ReplicationGroupId"):
        group = find_group(request)
        member = add_replica(request, group, cluster_id)
        request.state.tags[f"cluster:{cluster_id}"] = read_tags(request.list("Tags"))
        return {"CacheCluster": response(request, group, [member], with_nodes=False)}
    group = cache_cluster(request, cluster_id)
    request.state.groups[cluster_id] = group
    request.tag("cluster", cluster_id)
    members = members_of(group, plan_of(group, request.reconciler.settings))
    return {"CacheCluster": response(request, group, members, with_nodes=False)}


def describe(request: Request) -> Values:
    with_nodes = request.flag("ShowCacheNodeInfo")
    if request.text("CacheClusterId"):
        found = _with_id(request, request.name("CacheClusterId"))
    else:
        only_single = request.flag("ShowCacheClustersNotInReplicationGroups")
        found = [
            (group, members)
            for group, members in _all(request)
            if request.lists(group) and (group.alone or not only_single)
        ]
    return {"CacheClusters": [response(request, *each, with_nodes=with_nodes) for each in found]}


def modify(request: Request) -> Values:
    group, members = find_cluster(request)
    if not group.alone:
        raise Fault(
            "InvalidCacheClusterStateFault",
            f"{members[0].id} belongs to the replication group {group.id}: modify the group instead",
        )
    if not group.failure:
        check_changeable(request, group, "InvalidCacheClusterStateFault")
    change_access(request, group)
    _resize(request, group, members)
    change(request, group)
    request.reconciler.settle(group)
    return {"CacheCluster": response(request, group, members, with_nodes=False)}


def _resize(request: Request, group: Group, members: list[CacheNode]) -> None:
    """Another number of memcached nodes. Each takes its part of the cache with it when it goes."""
    wanted, leaving = group.wanted_shape[0], request.list("CacheNodeIdsToRemove")
    if (count := request.number("NumCacheNodes", wanted)) == wanted and not leaving:
        return
    if group.engine != MEMCACHED:
        raise bad_value(f"NumCacheNodes: a cache cluster of {group.engine} has one node")
    if not 1 <= count <= MEMCACHED_NODES_MAX:
        raise bad_value(f"NumCacheNodes is {count}: choose 1 to {MEMCACHED_NODES_MAX}")
    there = {f"{each.number:04d}": each for each in members}
    if unknown := sorted(set(leaving) - there.keys()):
        raise bad_value(f"CacheNodeIdsToRemove: {unknown[0]} is not one of {', '.join(there)}")
    going = max(0, group.shards - count)
    if len(set(leaving)) != going:
        raise bad_combination(
            f"to go from {group.shards} nodes to {count}, list {going} CacheNodeIdsToRemove"
        )
    last = sorted(there)[len(there) - going :]
    if request.reconciler.settings.kubernetes is not None and sorted(set(leaving)) != last:
        raise bad_value(f"CacheNodeIdsToRemove: only the last pods can be removed: {', '.join(last)}")
    group.leaving = sorted(there[each].number for each in set(leaving))
    group.target = count, 0


def delete(request: Request) -> Values:
    group, members = find_cluster(request)
    if not group.alone:
        remove_replica(request, group, members[0].id)
        if name := request.text("FinalSnapshotIdentifier"):
            want_snapshot(request, group, name).member = members[0].id
    else:
        end(request, group, request.text("FinalSnapshotIdentifier"), "InvalidCacheClusterStateFault")
    return {"CacheCluster": response(request, group, members, with_nodes=False)}


def reboot(request: Request) -> Values:
    """The nodes start once more. Each has its data again from its replica, if there is one."""
    group, members = find_cluster(request)
    check_available(group, "InvalidCacheClusterStateFault", members[0].id)
    numbers = {f"{each.number:04d}": each.address.host for each in members}
    observed = request.reconciler.observed[group.id]
    for number in request.list("CacheNodeIdsToReboot"):
        if number not in numbers:
            raise bad_value(f"CacheNodeIdsToReboot: {number} is not one of {', '.join(numbers)}")
        group.restarts.append(Restart(numbers[number], observed.nodes[numbers[number]].pid))
    request.reconciler.settle(group)
    return {"CacheCluster": response(request, group, members, with_nodes=True)}


HANDLERS: Final[Handlers] = {
    "CreateCacheCluster": create,
    "DescribeCacheClusters": describe,
    "ModifyCacheCluster": modify,
    "DeleteCacheCluster": delete,
    "RebootCacheCluster": reboot,
}
