"""Lets a cluster whose owner has not chosen a persistence keep its data through a stop, as Redis does.

Its nodes write no snapshot by themselves. But a node that has one keeps it current, and saves when it ends.
So a stop begins with a first snapshot of each primary, and goes on like that of any cluster that saves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from client.inspection.node_view import NodeView, observe_all
from client.save_request import save_now
from deploy.local.last_save import ASK_MS
from deploy.local.own_members import own_views

if TYPE_CHECKING:
    from client.topology import Address
    from deploy.local.plan import ClusterPlan


async def find_unsaved_primaries(plan: ClusterPlan) -> dict[Address, str]:
    """The names of the primaries that need a first snapshot. Memcached's nodes save nothing."""
    if plan.kind.is_memcached:
        return {}

    names = {plan.address_of(each.port): each.name for each in plan.nodes()}
    views = own_views(plan, await observe_all(names, ASK_MS))
    return {view.address: names[view.address] for view in views if _needs_first_snapshot(view)}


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
