"""Checks whether a router is the bottleneck, by its processor time. For `status` and `advise`.

One thread of a router handles all its requests, so it is at its limit when that thread uses a whole core.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from typing import Final

import trio

from client.inspection.finding import Finding
from client.inspection.node_view import NodeView, Views, observe_all
from client.topology import Address
from client.units import percent
from deploy.local.ports import cluster_directory, is_here
from deploy.machines.member_config import INSTALLED
from node.slots.shape_planner import some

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
        return [Finding(text, f"Others have room: spread the connections over all routers. For more, {how}")]
    return [Finding(text, f"To add a router, {how}")]


def _has_room(load: float) -> bool:
    return load < BUSY / 2


def _how_to_add(busy: NodeView, routers: Sequence[NodeView]) -> str:
    """The command for one more router, by what has started this one."""
    on_machine = sum(each.place.machine == busy.place.machine for each in routers)
    scale = f"grapevine scale --routers {len(routers) + 1}"
    if busy.number("grapevine_pod"):
        return f"run helm upgrade with --set router.replicaCount={len(routers) + 1}"
    if busy.info.get("config_file", "").startswith(f"{INSTALLED}/"):
        return f"run grapevine setup --routers {on_machine + 1}, and install its files on the machines"
    if is_here(busy.address) and (directory := cluster_directory(busy.pid)):
        return f"run {scale} --dir {shlex.quote(directory)}"
    return f"start another one. For a cluster of grapevine up, run {scale} on its machine"
