"""Checks a cluster's ports before a start, so that a conflict gives one clear error."""

import os
import socket
from collections.abc import Container, Iterable
from pathlib import Path
from typing import Final

from client.inspection.node_view import NodeView, observe_all
from client.login import PASSWORD_VARIABLE, Login, acting_as
from client.ports import BUS_OFFSET, LOCAL_HOST, can_bind, claim_port, is_free, reserve_ports
from client.text import some
from client.topology import Address
from deploy.local.access.password import read_password
from deploy.processes import PROC, command_line
from deploy.spec.listeners import Listener, PortTaken, listeners
from deploy.spec.plan import (
    PORT_MAX,
    ClusterPlan,
)
from deploy.spec.users import config_of_members
from node.config.service_parameters import LOCAL_PORT

PROBE_TIMEOUT_MS: Final = 1_000  # another program on the port may never reply


class _ThisMachine:
    """The Ports of deploy/spec/facts.py."""

    def can_bind(self, port: int, host: str) -> bool:
        return can_bind(port, socket.SOCK_STREAM, host)

    def suits_member(self, port: int, host: str) -> bool:
        return is_free(port, host)

    def claim(self, port: int) -> bool:
        return claim_port(port)

    def reserve(self, count: int) -> range:
        return reserve_ports(count)


THIS_MACHINE: Final = _ThisMachine()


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

    taken = next((each for each in needed if each.address.port not in held and not _is_free(each)), None)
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
        config = config_of_members(plan, read_password(plan.directory))
        password = config.text("requirepass") or os.environ.get(PASSWORD_VARIABLE, "")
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


def _is_free(listener: Listener) -> bool:
    host, port = listener.address
    if not 0 < port <= PORT_MAX:  # the routers' ports for HTTP count down
        return False
    return can_bind(port, socket.SOCK_STREAM, host) if listener.purpose else is_free(port, host)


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
