"""Chooses the own ports of the routers that share a local cluster's ports for clients."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET, LOCAL_HOST, claim_port, is_free
from deploy.local.ports import PortTaken, has_running_router, ports_of
from deploy.spec.plan import (
    OWN_PORTS_OFFSET,
    PORT_MAX,
    ClusterPlan,
    PlanError,
    check_router_count,
)

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord

PORTS_TRIED: Final = 500


def router_count(record: ClusterRecord) -> int:
    """The value of --routers."""
    return len(record.own_ports) or 1


def candidate_ports(router_port: int) -> range:
    """Where the own ports of the routers that share this port may lie."""
    first = router_port + OWN_PORTS_OFFSET
    return range(first, min(first + PORTS_TRIED, PORT_MAX - BUS_OFFSET + 1))


def own_ports_for(plan: ClusterPlan, count: int) -> tuple[int, ...]:
    """The own ports of this many routers. The oldest routers stay.

    Raises:
        PlanError: the cluster cannot have this number.
        PortTaken: too few ports are free.
    """
    check_router_count(count)
    if plan.kind.is_memcached:
        raise PlanError(f"--routers {count}: with --engine memcached, up --threads gives a cache more cores")
    if not plan.router_port:
        raise PlanError(f"--routers {count}: the cluster has no router; start it with up --router-port")

    ports = plan.own_ports[:count]
    while len(ports) < count:
        ports += (_next_port(replace(plan, own_ports=ports)),)
    return ports


def _next_port(plan: ClusterPlan) -> int:
    """Claims the port, so that no cluster that starts at the same time chooses it too."""
    tried = candidate_ports(plan.router_port)
    taken = ports_of(plan)
    for port in tried:
        if _suits(port, plan, taken) and (plan.host or claim_port(port)):
            return port
    raise PortTaken(f"too few ports from {tried.start} on are free for the routers")


def _suits(port: int, plan: ClusterPlan, taken: set[int]) -> bool:
    is_unused = taken.isdisjoint((port, port + BUS_OFFSET)) and port not in plan.node_ports
    return is_unused and is_free(port, plan.host or LOCAL_HOST)


def with_free_own_ports(record: ClusterRecord, directory: Path) -> ClusterRecord:
    """Replaces the own ports that were taken while the routers were stopped. Raises PortTaken."""
    plan = replace(record, own_ports=()).plan(directory)
    taken = ports_of(plan)
    ports = list(record.own_ports)
    for index, port in enumerate(record.own_ports):
        if not _suits(port, plan, taken):
            ports[index] = _next_port(replace(plan, own_ports=tuple(ports)))
    return replace(record, own_ports=tuple(ports))


def with_routers(
    record: ClusterRecord, asked: int | None, directory: Path, running: Container[str]
) -> ClusterRecord:
    """The record for `up --routers`. Raises as `own_ports_for`.

    Args:
        asked: None keeps the number.
        running: the names of the processes that already run.
    """
    known = router_count(record)
    runs = has_running_router(record.plan(directory), running)
    if asked is not None:
        check_router_count(asked)
    if asked is None or asked == known:
        # A router that scaling has left alone has kept its own port until now.
        return replace(record, own_ports=()) if known == 1 and not runs else record
    if asked < known or runs:  # the members must forget a router that goes
        raise PlanError(
            f"--routers {asked}: the cluster in {directory} has {known}; leave the option out, and then run"
            f" grapevine scale --routers {asked} --dir {directory}"
        )
    return replace(record, own_ports=own_ports_for(record.plan(directory), asked))
