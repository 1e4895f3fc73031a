"""Checks a cluster's ports before any process starts, so that a conflict gives one clear error."""

import os
import socket
from collections.abc import Container, Iterable, Sequence
from pathlib import Path
from typing import Final

from client.inspection.node_view import NodeView, observe_all
from client.login import PASSWORD_VARIABLE, Login, acting_as
from client.ports import BUS_OFFSET, LOCAL_HOST, can_bind, is_free
from client.topology import Address
from deploy.local.access.password import shared_config
from deploy.local.access.users import config_of_members
from deploy.local.plan import (
    ENDPOINT_PARAMETERS,
    PORT_MAX,
    PROXY_PORT,
    ClusterPlan,
    is_beside_bus,
    last_settings,
)
from deploy.local.processes import PROC, command_line
from node.slots.shape_planner import some

ROUTER_PORT: Final = 6379
ROUTER_PORTS_TRIED: Final = 100
PROBE_TIMEOUT_MS: Final = 1_000  # another program on the port may never reply
SHARED_PARAMETERS: Final = (PROXY_PORT, "router-primary-port", "router-reader-port")


class PortTaken(Exception):
    """A port or address that the cluster needs is unavailable; the text says which, why, and what to do."""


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


async def check_ports(plan: ClusterPlan, running: Container[str] = ()) -> None:
    """Raises PortTaken unless every port of the plan is free, or held by its own process.

    Args:
        running: the names of the processes that already run.
    """
    wanted = {
        each: plan.client_address_of(each.port) for each in plan.processes() if each.name not in running
    }
    _check_addresses(address.host for address in wanted.values())

    has_router = has_running_router(plan, running)
    if plan.memcached_port and not has_router:
        host = plan.host or LOCAL_HOST
        if not can_bind(plan.memcached_port, socket.SOCK_STREAM, host):
            raise PortTaken(f"port {plan.memcached_port}, for memcached clients, is taken by another program")
    if plan.proxy_port and not has_router:
        host = plan.host or LOCAL_HOST
        if not can_bind(plan.proxy_port, socket.SOCK_STREAM, host):
            raise PortTaken(
                f"port {plan.proxy_port}, for plain clients, is taken: set another router-proxy-port"
            )

    places = [(each.kind, address) for each, address in wanted.items()]
    if plan.own_ports and not has_router:
        check_shared_ports(plan)
        places.insert(0, ("router", plan.router_address(plan.router_port)))
    taken = [(kind, address) for kind, address in places if not is_free(address.port, address.host)]
    if not taken:
        _check_sentinel_port(plan, running)
        return

    # Say who has the first of them, because the remedy depends on that.
    kind, address = taken[0]
    option = "--router-port" if kind == "router" else "--port"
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
    if kind == "router" and address.port in plan.own_ports:
        raise PortTaken(f"port {address.port}, a router's own port, is taken by {who}: stop it")
    where = "" if address.host == LOCAL_HOST else f" of {address.host}"
    raise PortTaken(f"port {address.port}{where} is taken by {who}: stop it or choose another {option}")


def _check_sentinel_port(plan: ClusterPlan, running: Container[str]) -> None:
    """A drop-in's router opens it only after the restore, which can take minutes."""
    router = plan.router()
    if router is None or router.name in running:
        return

    port = last_settings(plan.settings).get("sentinel-port", "")
    is_port = port.isdecimal() and 0 < int(port) <= PORT_MAX
    if is_port and not can_bind(int(port), socket.SOCK_STREAM, plan.client_address_of(router.port).host):
        raise PortTaken(
            f"port {port}, for Sentinel clients, is taken by another program: stop it or choose another"
            " --sentinel-port"
        )


def has_running_router(plan: ClusterPlan, running: Container[str]) -> bool:
    """Whether a router holds the ports for clients. `running`: the names of the processes that run."""
    return any(each.name in running for each in plan.router_processes())


def check_shared_ports(plan: ClusterPlan, held: Container[int] = ()) -> None:
    """Raises PortTaken if a port that the parameters give the routers is taken, or ConfigError.

    Routers that share their ports would silently share them with the routers of another cluster too.

    Args:
        held: the ports that this cluster's routers have already.
    """
    config = shared_config(plan.directory, plan.settings)
    ports = dict(zip(ENDPOINT_PARAMETERS, plan.endpoints.ports(), strict=True)) if plan.endpoints else {}
    ports |= {name: config.integer(name) for name in SHARED_PARAMETERS if name in config.given}
    for name, port in ports.items():
        is_needed = port and port not in held
        if is_needed and not can_bind(port, socket.SOCK_STREAM, plan.host or LOCAL_HOST):
            raise PortTaken(f"port {port} is taken by another program: stop it or set another {name}")


def _check_addresses(hosts: Iterable[str]) -> None:
    """Raises PortTaken for an address of `--host` that this machine does not have."""
    if missing := [host for host in dict.fromkeys(hosts) if not can_bind(0, socket.SOCK_STREAM, host)]:
        raise PortTaken(
            f"--host gives each process its own address, and this machine does not have {some(missing)}. To"
            " serve other machines from this one, omit --host and use --auth --set bind=0.0.0.0. For a"
            " cluster on several machines, use grapevine setup"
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


def is_here(address: Address) -> bool:
    return address.host.startswith("127.") or address.host == "localhost"
