"""Lets a cluster whose owner has not chosen a persistence keep its data through a stop, as Redis does.

Its nodes write no snapshot by themselves. But a node that has one keeps it current, and saves when it ends.
So a stop begins with a first snapshot of each primary, and goes on like that of any cluster that saves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import trio

from client.inspection.node_view import observe_all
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
    return {
        view.address: names[view.address]
        for view in views
        if view.owned and view.number("grapevine_rdb_awaits_first_save") and not view.loading
    }


async def take_first_snapshots(plan: ClusterPlan) -> str:
    """Returns the name of a primary that cannot save; '' if there is none."""
    unable: list[str] = []

    async def save(address: Address, name: str) -> None:
        if await save_now(address) is False:
            unable.append(name)

    async with trio.open_nursery() as nursery:
        for address, name in (await find_unsaved_primaries(plan)).items():
            nursery.start_soon(save, address, name)
    return min(unable, default="")
