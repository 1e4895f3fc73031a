"""What a new local cluster gets for plain clients: a port at its router, and room to spread any database.

Both are ordinary settings in cluster.json, so a cluster from an earlier version stays as it is.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from client.ports import LOCAL_HOST
from deploy.spec.listeners import ports_of
from deploy.spec.plan import PROXY_PORT, ClusterPlan, PlanError
from deploy.spec.settings import SharedSettings
from node.config.retired import PREFIX_DATABASES, decides_keys

if TYPE_CHECKING:
    from deploy.spec.facts import Ports

USUAL_PORT: Final = 6378
DATABASES_LIMIT: Final = "spread-databases-limit"
DATABASES: Final = 16


def with_room_to_spread(plan: ClusterPlan) -> ClusterPlan:
    """A new cluster in which each database can be spread."""
    if plan.plain or plan.is_memcached or plan.settings.has(DATABASES_LIMIT):
        return plan
    return _with_default(plan, DATABASES_LIMIT, DATABASES)


def with_proxy_port(plan: ClusterPlan, machine: Ports, *, is_new: bool, any_port: bool) -> ClusterPlan:
    """The plan with a port for plain clients that is free.

    Args:
        is_new: otherwise the cluster gets a port only in place of one that another program has taken.
        any_port: do not prefer USUAL_PORT.
    """
    if not plan.router_port:
        return plan

    taken = ports_of(plan, without=PROXY_PORT)

    def is_free(port: int) -> bool:
        return port not in taken and machine.can_bind(port, plan.host or LOCAL_HOST)

    def claim(port: int) -> bool:
        return is_free(port) and (bool(plan.host) or machine.claim(port))

    has_other_entrance = plan.plain or plan.is_threaded
    if is_new and (has_other_entrance or _would_refuse_clients(plan.settings)):
        return plan
    if not is_new and (not plan.proxy_port or claim(plan.proxy_port)):
        return plan

    port = USUAL_PORT
    if any_port or not claim(port):
        port = machine.reserve(1).start
        while not is_free(port):
            port = machine.reserve(1).start
    return _with_default(plan, PROXY_PORT, port)


def _with_default(plan: ClusterPlan, name: str, value: int) -> ClusterPlan:
    return replace(plan, settings=SharedSettings((f"{name}={value}", *plan.settings.without({name}))))


def _would_refuse_clients(settings: SharedSettings) -> bool:
    """Whether a proxy with these settings would refuse all clients."""
    renames = settings.get("rename-command") or settings.get("rename-commands")
    return bool(renames) or settings.get("tls-auth-clients-user", "off") != "off"


def refuse_other_layout(before: SharedSettings, changes: SharedSettings) -> None:
    """Raises PlanError if these changes to an existing cluster's settings could hide keys."""
    name = "spread-databases"
    if decides_keys(PREFIX_DATABASES, before.values):  # the setting must take its place
        return
    if changes.has(name) and changes.get(name).split() != before.get(name).split():
        raise PlanError(
            f"{name}={changes.get(name)}: the cluster must check its keys first. While it runs, use grapevine"
            f" config set {name}"
        )
