"""Checks whether a router is the bottleneck, by its processor time. For `status` and `advise`.

One thread of a router handles all its requests, so it is at its limit when that thread uses a whole core.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views, observe_all
from client.text import some
from client.topology import Address, is_loopback
from client.units import percent
from deploy.installed import CONTAINERS_MACHINE, INSTALLED
from deploy.local.ports import cluster_directory
from deploy.local.record import ClusterRecord, RecordError, read_record
from deploy.spec.plan import ROUTERS_MAX

BUSY: Final = 0.8  # of one core
GLANCE_S: Final = 0.1  # shows that the routers have room, without delaying the command
MEASURE_S: Final = 1.0  # more, so that a short burst does not count


async def check_router_load(members: Views) -> list[Finding]:
    """Measures the routers from these views on. It takes MEASURE_S longer only if one looks busy."""
    routers = [each for each in members.values() if isinstance(each, NodeView) and each.role == "router"]
    if not routers:
        return []
    await trio.sleep(GLANCE_S)
    if all(map(_has_room, (await loads_since(routers)).values())):
        return []
    await trio.sleep(MEASURE_S)
    return judge_loads(routers, await loads_since(routers))


async def loads_since(routers: Sequence[NodeView]) -> dict[Address, float]:
    """The part of a core that each router has used since its view. Silent and restarted ones are left out."""
    views = await observe_all(each.address for each in routers)
    loads = {}
    for before in routers:
        now = views[before.address]
        if isinstance(now, NodeView) and now.info.get("run_id") == before.info.get("run_id"):
            # By the router's clock, because this process may have had to wait for a core.
            elapsed_s = (now.number("server_time_usec") - before.number("server_time_usec")) / 1e6
            if elapsed_s > 0:
                loads[before.address] = (now.busy_s - before.busy_s) / elapsed_s
    return loads


def judge_loads(routers: Sequence[NodeView], loads: Mapping[Address, float]) -> list[Finding]:
    """One finding for all routers whose load, as a part of one core, is at the limit."""
    busy = [each for each in routers if loads.get(each.address, 0) >= BUSY]
    if not busy:
        return []
    names = some([str(each.address) for each in busy])
    used = percent(min(1, *(loads[each.address] for each in busy)))
    if len(busy) == 1:
        text = f"the router {names} is the bottleneck: it uses {used} of a core, and cannot use a second one"
    else:
        text = f"the routers {names} are the bottleneck: each uses at least {used} of its one core"

    how = _how_to_add(busy[0], routers)
    if any(map(_has_room, loads.values())):
        return [
            Finding(text, f"Others have headroom: {_how_to_spread(busy[0], routers, loads)}. For more, {how}")
        ]
    return [Finding(text, f"To add a router, {how}")]


def _how_to_spread(busy: NodeView, routers: Sequence[NodeView], loads: Mapping[Address, float]) -> str:
    """Clients cannot choose among the routers behind one port."""
    idle = {
        (each.address.host, each.client_port) for each in routers if _has_room(loads.get(each.address, 1))
    }
    if (busy.address.host, busy.client_port) in idle:
        return "a connection stays with its router, so let the busiest clients open more connections"
    return "spread the connections over all routers"


def _has_room(load: float) -> bool:
    return load < BUSY / 2


def _how_to_add(busy: NodeView, routers: Sequence[NodeView]) -> str:
    """The command for one more router, by what has started this one."""
    if busy.number("grapevine_pod"):
        return f"run helm upgrade with --set router.replicaCount={len(routers) + 1}"
    if busy.info.get("machine") == CONTAINERS_MACHINE:
        return "move to machines with grapevine apply and routers = 2, because containers cannot share a port"

    count = sum(each.address.host == busy.address.host for each in routers)
    directory = cluster_directory(busy.pid) if is_loopback(busy.address.host) else ""
    if record := _record_in(directory):
        if record.routers > 1:
            return f"start a new cache with grapevine up --engine memcached --threads {record.routers + 1}"
        count = record.router_count  # with those that are down, and without those started by hand
    if count >= ROUTERS_MAX:
        return f"start it on another machine, because {ROUTERS_MAX} can share a port at most"

    if busy.info.get("config_file", "").startswith(f"{INSTALLED}/"):
        return f"set routers = {count + 1} in the cluster's file, and run grapevine apply"
    scale = f"grapevine scale --routers {count + 1}"
    if directory:
        return f"run {scale} --dir {shlex.quote(directory)}"
    return f"start another one. For a cluster of grapevine up, run {scale} --dir DIR on its machine"


def _record_in(directory: str) -> ClusterRecord | None:
    try:
        return read_record(Path(directory)) if directory else None
    except RecordError:  # it may belong to another user
        return None
