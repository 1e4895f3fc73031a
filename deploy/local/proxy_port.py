"""What a new local cluster gets for plain clients: a port at its router, and room to spread any database.

Both are ordinary settings in cluster.json, so a cluster from an earlier version stays as it is.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.ports import BUS_OFFSET, LOCAL_HOST, can_bind, claim_port, reserve_ports
from deploy.local.plan import PROXY_PORT, PlanError, last_settings, proxy_port_in

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord

USUAL_PORT: Final = 6378
DATABASES_LIMIT: Final = "spread-databases-limit"
DATABASES: Final = 16


def with_room_to_spread(record: ClusterRecord) -> ClusterRecord:
    """A new cluster's record, in which each database can be spread."""
    given = last_settings(record.settings)
    is_redis_cluster = not record.plain and record.engine == "redis" and record.routers <= 1
    if not is_redis_cluster or DATABASES_LIMIT in given:
        return record
    return replace(record, settings=(f"{DATABASES_LIMIT}={DATABASES}", *record.settings))


def with_proxy_port(
    record: ClusterRecord, named: Sequence[str], *, is_new: bool, any_port: bool
) -> ClusterRecord:
    """The record with a port for plain clients that is free.

    Args:
        named: the settings of this start. A port among them stays, even if it is taken.
        is_new: otherwise the cluster gets a port only in place of one that another program has taken.
        any_port: do not prefer USUAL_PORT.
    """
    given = last_settings(record.settings)
    if PROXY_PORT in last_settings(named) or not record.router_port:
        return record

    host = record.host or LOCAL_HOST
    before = proxy_port_in(record.settings)
    if is_new:
        has_other_entrance = record.plain or record.routers > 1
        if has_other_entrance or _would_refuse_clients(given):
            return record
    elif not before or _is_ours(before, record):
        return record

    if any_port or not _is_ours(USUAL_PORT, record):
        port = reserve_ports(1).start
        while collides(port, record) or not can_bind(port, socket.SOCK_STREAM, host):
            port = reserve_ports(1).start
    else:
        port = USUAL_PORT

    others = (each for each in record.settings if PROXY_PORT not in last_settings([each]))
    return replace(record, settings=(f"{PROXY_PORT}={port}", *others))


def _would_refuse_clients(given: Mapping[str, str]) -> bool:
    """Whether a proxy with these settings would refuse all clients."""
    renames = given.get("rename-command") or given.get("rename-commands")
    return bool(renames) or given.get("tls-auth-clients-user", "off") != "off"


def _is_ours(port: int, record: ClusterRecord) -> bool:
    """Claims the port, so that no cluster that starts at the same time chooses it too."""
    host = record.host or LOCAL_HOST
    is_free = not collides(port, record) and can_bind(port, socket.SOCK_STREAM, host)
    return is_free and (bool(record.host) or claim_port(port))


def collides(port: int, record: ClusterRecord) -> bool:
    """Whether the cluster has this port for something else than plain clients."""
    nodes = record.ports or range(record.port, record.port + record.shards * (1 + record.replicas) + 1)
    members = {record.router_port, *record.own_ports, *nodes}
    taken = {*members, *(each + BUS_OFFSET for each in members), record.memcached_port}
    for name, value in last_settings(record.settings).items():
        is_other_port = name.endswith("-port") and name != PROXY_PORT
        if is_other_port and value.isdecimal():
            taken.update(range(int(value), int(value) + (len(members) if name == "http-port" else 1)))
    return port in taken


def refuse_other_layout(before: Sequence[str], changes: Sequence[str]) -> None:
    """Raises PlanError if these changes to an existing cluster's settings could hide keys."""
    name = "spread-databases"
    wanted = last_settings(changes).get(name)
    if wanted is not None and wanted.split() != last_settings(before).get(name, "").split():
        raise PlanError(
            f"{name}={wanted}: the cluster must check its keys first. While it runs, use grapevine config set"
            f" {name}"
        )
