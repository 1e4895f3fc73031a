"""Tells a local cluster's processes from a neighbour that has taken the port of one that is down."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from client.errors import Failed
from client.inspection.discovery import OF_ANOTHER_CLUSTER
from client.inspection.node_view import NodeView, observe_all
from client.topology import Address
from deploy.local.adoption import holder
from deploy.local.ports import cluster_directory
from deploy.spec.plan import ClusterPlan


async def refuse_neighbours(plan: ClusterPlan) -> None:
    """For an operation that sends orders to the nodes' ports. Raises Failed if a neighbour has one."""
    for address, view in (await observe_all(map(plan.address_of, plan.node_ports))).items():
        if _is_neighbour(plan, view):
            raise Failed(f"{address}: {OF_ANOTHER_CLUSTER}. Stop that cluster, so that our node can start")


def own_views(plan: ClusterPlan, views: Mapping[Address, NodeView | str]) -> list[NodeView]:
    """Those that have answered, without the neighbours."""
    return [each for each in views.values() if isinstance(each, NodeView) and not _is_neighbour(plan, each)]


async def first_own(plan: ClusterPlan, addresses: Sequence[Address]) -> Address | None:
    """The first member that answers, or else the first that is silent. None if all are neighbours."""
    silent = None
    for address in addresses:
        view = (await observe_all([address]))[address]
        if _is_neighbour(plan, view):
            continue
        if isinstance(view, NodeView) and not view.removed:
            return address
        silent = silent or address
    return silent


def _is_neighbour(plan: ClusterPlan, view: NodeView | str) -> bool:
    if isinstance(view, str):
        return False

    try:
        directory = cluster_directory(view.pid)
    except PermissionError:  # another user's directory, so only the locks can tell
        return not _holds_lock(plan, view.pid)
    if not directory or Path(directory).resolve() == plan.directory.resolve():
        return False
    return not _holds_lock(plan, view.pid)  # the directory may have been moved, or be mounted twice


def _holds_lock(plan: ClusterPlan, pid: int) -> bool:
    holders = (holder(plan.process_directory(each)) for each in plan.processes())
    return any(each is not None and each.pid == pid for each in holders)
