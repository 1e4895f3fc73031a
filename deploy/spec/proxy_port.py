"""What a new local cluster gets for plain clients: a port at its router, and room to spread any database.

Both are ordinary settings in cluster.json, so a cluster from an earlier version stays as it is.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from client.ports import LOCAL_HOST, can_bind, claim_port, reserve_ports
from deploy.local.ports import ports_of
from deploy.spec.plan import PROXY_PORT, ClusterKind, PlanError
from deploy.spec.settings import by_key, key_of

if TYPE_CHECKING:
    from deploy.local.record import ClusterRecord

USUAL_PORT: Final = 6378
DATABASES_LIMIT: Final = "spread-databases-limit"
DATABASES: Final = 16


def with_room_to_spread(record: ClusterRecord) -> ClusterRecord:
    """A new cluster's record, in which each database can be spread."""
    given = by_key(record.settings)
    if record.plain or record.kind.is_memcached or DATABASES_LIMIT in given:
        return record
    return replace(record, settings=(f"{DATABASES_LIMIT}={DATABASES}", *record.settings))


def with_proxy_port(
    record: ClusterRecord, directory: Path, named: Sequence[str], *, is_new: bool, any_port: bool
) -> ClusterRecord:
    """The record with a port for plain clients that is free.

    Args:
        named: the settings of this start. A port among them stays, even if it is taken.
        is_new: otherwise the cluster gets a port only in place of one that another program has taken.
        any_port: do not prefer USUAL_PORT.
    """
    plan = record.plan(directory)
    if PROXY_PORT in by_key(named) or not plan.router_port:
        return record

    taken = ports_of(plan, without=PROXY_PORT)

    def claim(port: int) -> bool:
        """No cluster that starts at the same time may choose it too."""
        is_free = port not in taken and can_bind(port, socket.SOCK_STREAM, plan.host or LOCAL_HOST)
        return is_free and (bool(plan.host) or claim_port(port))

    has_other_entrance = plan.plain or plan.kind is ClusterKind.THREADS
    if is_new and (has_other_entrance or _would_refuse_clients(plan.values)):
        return record
    if not is_new and (not plan.proxy_port or claim(plan.proxy_port)):
        return record

    port = USUAL_PORT
    if any_port or not claim(port):
        port = reserve_ports(1).start
        while port in taken or not can_bind(port, socket.SOCK_STREAM, plan.host or LOCAL_HOST):
            port = reserve_ports(1).start

    others = (each for each in record.settings if key_of(each) != PROXY_PORT)
    return replace(record, settings=(f"{PROXY_PORT}={port}", *others))


def _would_refuse_clients(given: Mapping[str, str]) -> bool:
    """Whether a proxy with these settings would refuse all clients."""
    renames = given.get("rename-command") or given.get("rename-commands")
    return bool(renames) or given.get("tls-auth-clients-user", "off") != "off"


def refuse_other_layout(before: Sequence[str], changes: Sequence[str]) -> None:
    """Raises PlanError if these changes to an existing cluster's settings could hide keys."""
    name = "spread-databases"
    wanted = by_key(changes).get(name)
    if wanted is not None and wanted.split() != by_key(before).get(name, "").split():
        raise PlanError(
            f"{name}={wanted}: the cluster must check its keys first. While it runs, use grapevine config set"
            f" {name}"
        )
