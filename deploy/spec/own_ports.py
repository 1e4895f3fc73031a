"""Chooses the own ports of the routers that share a local cluster's ports for clients.

All of it raises PlanError if the cluster cannot have that many routers, and PortTaken for too few free ports.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET, LOCAL_HOST
from deploy.spec.listeners import PortTaken, ports_of
from deploy.spec.plan import OWN_PORTS_OFFSET, PORT_MAX, ClusterPlan, PlanError, check_router_count

if TYPE_CHECKING:
    from deploy.spec.facts import Ports

PORTS_TRIED: Final = 500


def candidate_ports(router_port: int) -> range:
    """Where the own ports of the routers that share this port may lie."""
    first = router_port + OWN_PORTS_OFFSET
    return range(first, min(first + PORTS_TRIED, PORT_MAX - BUS_OFFSET + 1))


def with_router_count(plan: ClusterPlan, count: int, machine: Ports) -> ClusterPlan:
    """The oldest routers stay."""
    check_router_count(count)
    if plan.is_memcached:
        raise PlanError(f"--routers {count}: with --engine memcached, up --threads gives a cache more cores")
    if not plan.router_port:
        raise PlanError(f"--routers {count}: the cluster has no router; start it with up --router-port")

    plan = replace(plan, own_ports=plan.own_ports[:count])
    while len(plan.own_ports) < count:
        plan = replace(plan, own_ports=(*plan.own_ports, _next_port(plan, machine)))
    return plan


def with_free_own_ports(plan: ClusterPlan, machine: Ports) -> ClusterPlan:
    """Replaces the own ports that were taken while the routers were stopped."""
    if not plan.own_ports:
        return plan

    taken = ports_of(replace(plan, own_ports=()))
    ports = list(plan.own_ports)
    for index, port in enumerate(plan.own_ports):
        if not _suits(port, plan, taken, machine):
            ports[index] = _next_port(replace(plan, own_ports=tuple(ports)), machine)
    return replace(plan, own_ports=tuple(ports))


def with_routers_at_start(plan: ClusterPlan, asked: int | None, machine: Ports, *, runs: bool) -> ClusterPlan:
    """For `up --routers`.

    Args:
        asked: None keeps the number.
        runs: a router is running.
    """
    known = plan.router_count
    if asked is not None:
        check_router_count(asked)
    if asked is None or asked == known:
        # A router that scaling has left alone has kept its own port until now.
        return replace(plan, own_ports=()) if known == 1 and not runs else plan
    if asked < known or runs:  # the members must forget a router that goes
        raise PlanError(
            f"--routers {asked}: the cluster in {plan.directory} has {known}; leave the option out, and then"
            f" run grapevine scale --routers {asked} --dir {plan.directory}"
        )
    return with_router_count(plan, asked, machine)


def _next_port(plan: ClusterPlan, machine: Ports) -> int:
    tried = candidate_ports(plan.router_port)
    taken = ports_of(plan)
    for port in tried:
        if _suits(port, plan, taken, machine) and (plan.host or machine.claim(port)):
            return port
    raise PortTaken(f"too few ports from {tried.start} on are free for the routers")


def _suits(port: int, plan: ClusterPlan, taken: set[int], machine: Ports) -> bool:
    is_unused = taken.isdisjoint((port, port + BUS_OFFSET)) and port not in plan.node_ports
    return is_unused and machine.suits_member(port, plan.host or LOCAL_HOST)
