"""Lists the ports that a local cluster opens."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from client.errors import Failed
from client.ports import BUS_OFFSET
from client.topology import Address, EndpointPorts
from deploy.spec.plan import ENDPOINT_PARAMETERS, PROXY_PORT, ClusterPlan, ProcessPlan
from node.config.service_parameters import LOCAL_PORT

ROUTER_PORT: Final = 6379
FOR_CLIENTS: Final = {
    PROXY_PORT: "non-cluster clients",
    "router-primary-port": "the primary",
    "router-reader-port": "readers",
    "sentinel-port": "Sentinel clients",
    LOCAL_PORT: "local clients",
}
"""The parameters that give the routers a further port, each with its purpose."""


class PortTaken(Failed):
    """A port or address that the cluster needs is unavailable; the text says which, why, and what to do."""


@dataclass(frozen=True, slots=True)
class Listener:
    """A port that the cluster opens.

    Attributes:
        holders: the processes that have it, or share it.
        option: what moves it.
        purpose: who connects there; '' for a member's port, which has a bus port above it.
    """

    address: Address
    holders: tuple[ProcessPlan, ...]
    option: str
    purpose: str = ""

    @property
    def ports(self) -> tuple[int, ...]:
        return (self.address.port,) if self.purpose else (self.address.port, self.address.port + BUS_OFFSET)

    def use_of(self, port: int) -> str:
        name = self.holders[0].name
        return self.purpose or (name if port == self.address.port else f"the bus of {name}")


def listeners(plan: ClusterPlan) -> Iterator[Listener]:
    """Every port of the cluster. The members' come first. Raises ConfigError."""
    config = plan.config
    routers = tuple(plan.router_processes())
    if plan.own_ports:
        yield Listener(plan.router_address(plan.router_port), routers, "--router-port")
    for process in plan.processes():
        option = "--router-port" if process.kind == "router" else "--port"
        yield Listener(plan.client_address_of(process.port), (process,), option)

    for process in plan.processes() if config.integer("http-port") else ():
        port = config.integer("http-port") + plan.http_offset(process)
        yield Listener(
            plan.client_address_of(process.port)._replace(port=port), (process,), "http-port", "HTTP"
        )

    if plan.memcached_port:
        yield Listener(
            plan.router_address(plan.memcached_port), routers, "--memcached-port", "memcached clients"
        )
    endpoints = dict(zip(ENDPOINT_PARAMETERS, (plan.endpoints or EndpointPorts()).ports(), strict=True))
    for name, purpose in FOR_CLIENTS.items() if routers else ():
        if port := config.integer(name) if name in config.given else endpoints.get(name, 0):
            yield Listener(plan.router_address(port), routers, name, purpose)


def ports_of(plan: ClusterPlan, *, without: str = "") -> set[int]:
    """The numbers of all `listeners`, except those that this option moves. Raises ConfigError."""
    return {port for each in listeners(plan) if each.option != without for port in each.ports}
