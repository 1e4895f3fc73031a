"""Chooses the own ports of the routers that share a local cluster's ports for clients."""

from __future__ import annotations

import socket
from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET, LOCAL_HOST, can_bind, claim_port, is_free
from deploy.local.plan import (
    MEMCACHED,
    OWN_PORTS_OFFSET,
    PORT_MAX,
    PlanError,
    check_router_count,
    last_settings,
    proxy_port_in,
)
from deploy.local.ports import PortTaken, has_running_router
from deploy.local.proxy_port import collides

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


def own_ports_for(record: ClusterRecord, count: int) -> tuple[int, ...]:
    """The own ports of this many routers. The oldest routers stay.

    Raises:
        PlanError: the cluster cannot have this number.
        PortTaken: too few ports are free.
    """
    check_router_count(count)
    if record.engine == MEMCACHED or record.routers > 1:
        raise PlanError(f"--routers {count}: with --engine memcached, up --threads gives a cache more cores")
    if not record.router_port:
        raise PlanError(f"--routers {count}: the cluster has no router; start it with up --router-port")

    ports = list(record.own_ports[:count])
    while len(ports) < count:
        _check_http_port(record, len(ports))
        ports.append(_next_port(replace(record, own_ports=tuple(ports))))
    return tuple(ports)


def _check_http_port(record: ClusterRecord, index: int) -> None:
    """Raises PortTaken if this new router could not start. It would fail each later `up` too."""
    first = last_settings(record.settings).get("http-port", "")
    has_pages = first.isdecimal() and int(first) > 0
    if not (index and has_pages):
        return

    port = int(first) - index
    host = record.host or LOCAL_HOST
    is_usable = port >= 1 and not collides(port, record) and can_bind(port, socket.SOCK_STREAM, host)
    if not is_usable:
        raise PortTaken(
            f"further routers count their http-port down from {first}, and port {port} is taken: free it, or"
            " set another http-port"
        )


def _next_port(record: ClusterRecord) -> int:
    """Claims the port, so that no cluster that starts at the same time chooses it too."""
    tried = candidate_ports(record.router_port)
    for port in tried:
        if _suits(port, record) and (record.host or claim_port(port)):
            return port
    raise PortTaken(f"too few ports from {tried.start} on are free for the routers")


def _suits(port: int, record: ClusterRecord) -> bool:
    for_clients = {proxy_port_in(record.settings), *(record.endpoints.ports() if record.endpoints else ())}
    if any(collides(each, record) or each in for_clients for each in (port, port + BUS_OFFSET)):
        return False
    return is_free(port, record.host or LOCAL_HOST)


def with_free_own_ports(record: ClusterRecord) -> ClusterRecord:
    """Replaces the own ports that were taken while the routers were stopped. Raises PortTaken."""
    ports = list(record.own_ports)
    others = replace(record, own_ports=())
    for index, port in enumerate(record.own_ports):
        if not _suits(port, others):
            ports[index] = _next_port(replace(record, own_ports=tuple(ports)))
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
    return replace(record, own_ports=own_ports_for(record, asked))
