"""Chooses a replication group's primary, reader and Sentinel ports: requested, previous, or free ones."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from client.ports import LOCAL_HOST
from client.topology import EndpointPorts
from deploy.spec.options import NOWHERE
from deploy.spec.plan import ENDPOINT_PARAMETERS, PORT_MAX, PlanError

if TYPE_CHECKING:
    from deploy.spec.facts import Ports
    from deploy.spec.plan import ClusterPlan

USUAL: Final = EndpointPorts(primary=6379, reader=6380, sentinel=26379)
TRIED: Final = 200


def choose_endpoints(
    asked: EndpointPorts, known: EndpointPorts, plan: ClusterPlan, machine: Ports
) -> EndpointPorts:
    """The ports of the router's endpoints.

    Args:
        asked: the ports in the options; 0 where none was given.
        known: the ports of the last start, which clients have in their configuration.
        plan: the rest of the group's description. Its settings may name ports too; 0 closes one.
    Raises:
        PlanError: ports are given without a router, an option contradicts a setting, or no port is free.
    """
    if not plan.router_port:
        if asked != NOWHERE:
            raise PlanError("--no-router: the primary, reader and Sentinel ports need a router")
        return NOWHERE

    nodes = range(plan.port, plan.port + plan.shards * (1 + plan.replicas))
    named = _ports_in_settings(asked, plan)
    taken = {plan.router_port, *asked.ports(), *known.ports(), *(() if plan.host else nodes)}
    taken.update(port for port in named if port)

    usual_ports = USUAL.ports()
    if plan.host:  # the primary endpoint uses the nodes' port, on the router's address
        usual_ports = plan.port, plan.port + 1, USUAL.sentinel

    chosen = []
    for setting, wanted, before, usual in zip(named, asked.ports(), known.ports(), usual_ports, strict=True):
        port = setting
        if port is None:
            port = wanted or before or _free_port(usual, taken, plan.host or LOCAL_HOST, machine)
        taken.add(port)
        chosen.append(port)
    return EndpointPorts(*chosen)


def _ports_in_settings(asked: EndpointPorts, plan: ClusterPlan) -> list[int | None]:
    """The port that --set gives each endpoint, or None. At the router, --set overrides all else."""
    settings = plan.settings.values
    ports: list[int | None] = []
    for name, option in zip(ENDPOINT_PARAMETERS, asked.ports(), strict=True):
        value = settings.get(name)
        if value is None:
            ports.append(None)
            continue

        if not value.isdecimal() or int(value) > PORT_MAX:
            raise PlanError(f"--set {name}={value}: choose a port up to {PORT_MAX}, or 0 for none")
        if option not in (0, int(value)):
            raise PlanError(
                f"--{name.removeprefix('router-')} {option} contradicts --set {name}={value}: use --set"
                f" {name}={option} instead"
            )
        ports.append(int(value))
    return ports


def _free_port(first: int, taken: set[int], host: str, machine: Ports) -> int:
    for port in range(first, min(first + TRIED, PORT_MAX + 1)):
        if port not in taken and machine.can_bind(port, host):
            return port
    raise PlanError(
        f"no port is free for clients from {first} on: choose the ports yourself (grapevine up --help)"
    )
