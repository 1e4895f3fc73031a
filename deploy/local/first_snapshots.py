"""Lets a cluster whose owner has not chosen a persistence keep its data through a stop, as Redis does.

Its nodes write no snapshot by themselves. But a node that has one keeps it current, and saves when it ends.
So a stop begins with a first snapshot of each primary, and goes on like that of any cluster that saves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from client.call import call
from client.connection import NoAnswer
from client.errors import Obstacle, obstacle_of
from client.inspection.node_view import NodeView, observe_all
from client.resp import ErrorReply
from client.save_request import save_now
from deploy.local.last_save import ASK_MS
from deploy.local.own_members import own_views
from deploy.local.plan import ClusterKind, saves_only_at_stop

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.plan import ClusterPlan


async def find_unsaved_primaries(plan: ClusterPlan) -> dict[Address, str]:
    """The names of the primaries that need a first snapshot. Memcached's nodes save nothing."""
    if plan.kind.is_memcached:
        return {}

    names = {plan.address_of(each.port): each.name for each in plan.nodes()}
    seen = await observe_all(names, ASK_MS)
    unsaved = [view.address for view in own_views(plan, seen) if _needs_first_snapshot(view)]

    # During a long script a node tells nothing about itself, so the configuration decides.
    if plan.kind is not ClusterKind.DROP_IN and saves_only_at_stop(plan.settings):
        unsaved += [at for at, view in seen.items() if isinstance(view, str) and await _is_busy(at, view)]
    return {address: names[address] for address in unsaved}


async def _is_busy(address: Address, reason: str) -> bool:
    if obstacle_of(reason) is not Obstacle.OTHER:
        return False

    try:
        reply = await call(address, "PING", timeout_ms=ASK_MS)
    except NoAnswer:
        return False
    return isinstance(reply, ErrorReply) and reply.code == "BUSY"


def _needs_first_snapshot(view: NodeView) -> bool:
    is_ending = view.info.get("grapevine_shutdown") == "saving"
    is_serving = bool(view.owned) and not view.loading and not is_ending
    return is_serving and bool(view.number("grapevine_rdb_awaits_first_save"))


async def take_first_snapshots(plan: ClusterPlan) -> str:
    """Returns the name of a primary that cannot save; '' if there is none."""
    for _ in range(2):  # a failover during the snapshots brings a primary without one
        unsaved = await find_unsaved_primaries(plan)
        if not unsaved:
            return ""

        async with trio.open_nursery() as nursery:
            for address in unsaved:
                nursery.start_soon(save_now, address)

    unable = await find_unsaved_primaries(plan)
    return min(unable.values(), default="")
