"""Lists a cluster's ports, and checks them before a start, so that a conflict gives one clear error."""

import os
import socket
from collections.abc import Container, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from client.login import PASSWORD_VARIABLE, Login, acting_as
from client.ports import BUS_OFFSET, LOCAL_HOST, can_bind, is_free
from client.text import some
from client.topology import Address, EndpointPorts
from deploy.processes import PROC, command_line
from deploy.spec.plan import (
    ENDPOINT_PARAMETERS,
    PORT_MAX,
    PROXY_PORT,
    ClusterPlan,
    ProcessPlan,
    is_beside_bus,
)
from deploy.spec.users import config_of_members
from node.config.service_parameters import LOCAL_PORT

ROUTER_PORT: Final = 6379
ROUTER_PORTS_TRIED: Final = 100
PROBE_TIMEOUT_MS: Final = 1_000  # another program on the port may never reply
FOR_CLIENTS: Final = {
    PROXY_PORT: "plain clients",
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

    def is_free(self) -> bool:
        host, port = self.address
        if not 0 < port <= PORT_MAX:  # the routers' ports for HTTP count down
            return False
        return can_bind(port, socket.SOCK_STREAM, host) if self.purpose else is_free(port, host)


def listeners(plan: ClusterPlan) -> Iterator[Listener]:
    """Every port of the cluster. The members' come first. Raises ConfigError."""
    config = plan.config()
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


def choose_router_port(avoid: Sequence[int]) -> int:
    """The first free port from 6379 on that collides with no node's port or bus port.

    Raises:
        PortTaken: none of the next hundred ports is free.
    """
    for port in range(ROUTER_PORT, ROUTER_PORT + ROUTER_PORTS_TRIED):
        collides = port in avoid or is_beside_bus(port, avoid)
        if not collides and is_free(port):
            return port
    raise PortTaken(
        f"no free port for the router from {ROUTER_PORT} to {ROUTER_PORT + ROUTER_PORTS_TRIED - 1}: "
        "choose one with --router-port, or use --no-router"
    )


async def check_ports(plan: ClusterPlan, running: Container[str] = (), held: Container[int] = ()) -> None:
    """Raises PortTaken unless every port of the plan has one use, and is free or held by its own process.

    Routers that share their ports would silently share them with the routers of another cluster too.

    Args:
        running: the names of the processes that already run.
        held: ports that the cluster has already.
    """
    every = [each for each in listeners(plan) if each.option != LOCAL_PORT]  # the router waits for that one
    _refuse_collisions(every)
    needed = [each for each in every if not any(holder.name in running for holder in each.holders)]
    _check_addresses(each.address.host for each in needed)

    taken = next((each for each in needed if each.address.port not in held and not each.is_free()), None)
    if taken is None:
        return
    address, option = taken.address, taken.option
    if taken.purpose:
        raise PortTaken(
            f"port {address.port} is taken by another program, and is needed for {taken.purpose}: stop it or"
            f" choose another {option}"
        )

    # Say who has it, because the remedy depends on that.
    view = (await observe_all([address], PROBE_TIMEOUT_MS))[address]
    if isinstance(view, str) and "WRONGPASS" in view:  # only a copy of our cluster knows the members' login
        password = config_of_members(plan).text("requirepass") or os.environ.get(PASSWORD_VARIABLE, "")
        with acting_as(Login(password=password)):
            view = (await observe_all([address], PROBE_TIMEOUT_MS))[address]

    if isinstance(view, NodeView) and view.cluster:
        name = "Grapevine" if view.version else "Redis"
        directory = cluster_directory(view.pid)
        stop = f"stop it with grapevine down --dir {directory}" if directory else "stop it"
        raise PortTaken(
            f"a {name} cluster is already running on port {address.port} (process {view.pid}): "
            f"use it, {stop}, or choose another {option}"
        )

    if isinstance(view, NodeView):
        who = f"a {'Grapevine node' if view.version else 'Redis server'} (process {view.pid})"
    elif can_bind(address.port, socket.SOCK_STREAM, address.host):
        who = f"another program on its bus port {address.port + BUS_OFFSET}"
    else:
        who = "another program"
    if address.port in plan.own_ports:
        raise PortTaken(f"port {address.port}, a router's own port, is taken by {who}: stop it")
    where = "" if address.host == LOCAL_HOST else f" of {address.host}"
    raise PortTaken(f"port {address.port}{where} is taken by {who}: stop it or choose another {option}")


def _refuse_collisions(every: Iterable[Listener]) -> None:
    users: dict[Address, Listener] = {}
    for each in every:
        for port in each.ports:
            other = users.setdefault(each.address._replace(port=port), each)
            if other is not each:
                raise PortTaken(
                    f"port {port} is needed for {other.use_of(port)} and for {each.use_of(port)}: choose"
                    f" another {each.option}"
                )


def has_running_router(plan: ClusterPlan, running: Container[str]) -> bool:
    """Whether a router holds the ports for clients. `running`: the names of the processes that run."""
    return any(each.name in running for each in plan.router_processes())


def _check_addresses(hosts: Iterable[str]) -> None:
    """Raises PortTaken for an address of `--host` that this machine does not have."""
    if missing := [host for host in dict.fromkeys(hosts) if not can_bind(0, socket.SOCK_STREAM, host)]:
        raise PortTaken(
            f"--host gives each process its own address, and this machine does not have {some(missing)}. To"
            " serve other machines from this one, omit --host and use --auth --set bind=0.0.0.0. For a"
            " cluster on several machines, use grapevine apply"
        )


def cluster_directory(pid: int) -> str:
    """The directory of the cluster that a launcher started this process for; '' when none did."""
    words = command_line(pid)
    if "up" in words:  # a fork may have the launcher's command line, so use its log's path
        directory = Path(os.path.realpath(PROC / str(pid) / "fd" / "1")).parent.parent
    elif "--dir" in words[:-1]:
        directory = Path(words[words.index("--dir") + 1]).parent
    else:
        return ""
    return str(directory) if (directory / "cluster.json").exists() else ""
