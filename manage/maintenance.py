"""Restarts nodes with outdated parameters or versions during the maintenance window.

Nodes restart one by one, replicas first. A primary hands over first (node/lifecycle/graceful_shutdown.py), so
no write is lost. A node with neither a replica nor persistence waits for RebootCacheCluster.
"""

from __future__ import annotations

from manage.group_reconciler import GroupReconciler
from manage.groups import outlives_restart
from manage.observed_group import ObservedGroup
from manage.state import Group, Restart
from manage.windows import in_weekly_window
from node.version import GRAPEVINE_VERSION


def maintain(reconciler: GroupReconciler, now_s: float) -> None:
    """Starts the next restart in each group that is in its window or being updated."""
    for group in reconciler.state.groups.values():
        observed = reconciler.observed.get(group.id)
        if group.status != "available" or observed is None or observed.unfit:
            continue
        is_open = in_weekly_window(group.maintenance_window, now_s)
        due = set(group.outdated) if is_open else set()
        if group.updating or (is_open and group.minor_upgrades):
            due |= {
                host
                for host in outdated_processes(observed)
                if (host, GRAPEVINE_VERSION) not in reconciler.renewed
            }
        host = next_restart(group, observed, due)
        node = observed.process(host)
        if node is None:
            group.updating = False
            continue
        reconciler.renewed.add((host, GRAPEVINE_VERSION))  # restart only once per version
        group.restarts.append(Restart(host, node.pid))
        reconciler.note(group, now_s, f"Maintenance: restarting the process at {host}")
        reconciler.settle(group)


def outdated_processes(observed: ObservedGroup) -> list[str]:
    """The addresses of processes whose version differs from the manager's."""
    processes = (*observed.nodes.items(), *observed.routers.items())
    return [host for host, node in processes if node.version != GRAPEVINE_VERSION]


def next_restart(group: Group, observed: ObservedGroup, due: set[str]) -> str:
    """The next address to restart (replicas, then primaries, then the router), or ''."""
    nodes = sorted((node.role == "primary", host) for host, node in observed.nodes.items() if host in due)
    if nodes and outlives_restart(group):
        return nodes[0][1]
    return next((host for host in observed.routers if host in due), "")
