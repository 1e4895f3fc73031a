"""Moves replicas, so that no machine or zone has all copies of a shard. For `scale` and `rebalance`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final

import trio

from client.call import call_ok
from client.errors import Failed
from client.inspection.app_hosts import servers_among
from client.inspection.cluster_checks import crowded_shards
from client.inspection.discovery import discover
from client.inspection.health import SPARES_ALLOWED, find_troubles
from client.inspection.node_view import NodeView, observe_all
from client.settings import parameters
from client.slot_moves import Interrupted
from client.topology import Address
from deploy.operations.rolling import HEALTHY_S, POLL_S, LoadingWatch, is_in_sync, is_loading, wait_healthy
from node.slots.placement_repair import Copy, next_repair

if TYPE_CHECKING:
    from deploy.local.report import Reporter

ROLE_MS: Final = 15_000  # a node waits for a vote before it changes its shard


async def repair_placement(address: Address, reporter: Reporter, stop: trio.Event, *, dry_run: bool) -> None:
    """Repairs what it can in the cluster of this member, and warns of the rest.

    Raises:
        Failed: a replica does not get in sync.
        Interrupted: `stop` was set.
    """
    _, seen = await discover(address)
    views = [each for each in seen.values() if isinstance(each, NodeView)]
    if not any(crowded_shards(views)):
        return
    if troubles := find_troubles(seen, SPARES_ALLOWED):
        _warn(views, reporter, f"No replica moves while the cluster is not healthy: {'; '.join(troubles)}")
        return
    names = {each.id: each.address for each in views}
    nodes, no_swap = _copies(views), await _why_no_swap(views)
    for _ in views:  # the members choose roles too, and may undo a repair
        repair = next_repair(nodes, may_swap=not no_swap)
        if repair is None:
            break
        if stop.is_set():
            raise Interrupted
        going, coming, stand_in = repair.going, repair.coming, repair.stand_in
        steps = [*([(stand_in, coming)] if stand_in else []), (coming, going)]
        if repair.swaps:
            reporter.note(
                f"the replicas {names[going.id]} and {names[coming.id]} swap their shards, to keep copies"
                " apart. Both shards lack a replica until the data is copied"
            )
        else:
            for new, old in steps:
                reporter.note(f"{names[new.id]} replaces the replica {names[old.id]}, to keep copies apart")
        if dry_run:
            moved = repair.shards_after()
            nodes = [replace(each, shard=moved.get(each.id, each.shard)) for each in nodes]
            continue
        if repair.swaps:
            await _replicate({names[going.id]: coming.shard, names[coming.id]: going.shard}, reporter, stop)
        else:
            for new, old in steps:
                await replace_replica(names[new.id], old.shard, names[old.id], reporter, stop)
        views = list((await wait_healthy(servers_among(views))).values())
        nodes = _copies(views)
    if dry_run:
        shards = {each.id: each.shard for each in nodes}
        views = [replace(each, primary_id=shards[each.id]) if each.id in shards else each for each in views]
    why = f"No replica swaps its shard, because {no_swap}. " if no_swap else ""
    _warn(
        views, reporter, f"{why}Add a node on another machine or in another zone, and run grapevine rebalance"
    )


async def replace_replica(
    newcomer: Address, primary_id: str, leaving: Address, reporter: Reporter, stop: trio.Event
) -> None:
    """Makes a node a replica. When it is in sync, another leaves that shard. Raises as `repair_placement`."""
    await _replicate({newcomer: primary_id}, reporter, stop)
    await call_ok(leaving, "CLUSTER", "REPLICATE", "NO", "ONE", timeout_ms=ROLE_MS)


async def _replicate(primaries: dict[Address, str], reporter: Reporter, stop: trio.Event) -> None:
    """Gives these nodes new primaries, and waits until they are in sync."""
    for address, primary_id in primaries.items():
        await call_ok(address, "CLUSTER", "REPLICATE", primary_id, timeout_ms=ROLE_MS)
    for address in primaries:
        deadline_s = trio.current_time() + HEALTHY_S
        loading = LoadingWatch()
        while True:
            view = (await observe_all([address], ROLE_MS))[address]
            if loading.sees_progress({address: view}):
                deadline_s = trio.current_time() + HEALTHY_S
            elif isinstance(view, NodeView) and await _is_ready_replica(view):
                break
            if stop.is_set():
                raise Interrupted
            if trio.current_time() > deadline_s:
                raise Failed(f"{address} does not get in sync with its new primary: see its log")
            reporter.progress(f"waiting for {address} to be in sync")
            await trio.sleep(POLL_S)


def _copies(views: Collection[NodeView]) -> list[Copy]:
    """Leaves out the shards without slots, which scaling is about to fill or to dissolve."""
    owners = {each.id for each in views if each.owned}
    followed = {each.primary_id for each in views}
    return [
        Copy(each.id, each.place, each.id if each.owned else each.primary_id)
        for each in sorted(views, key=lambda each: each.address)
        if each.role != "router"
        and (each.primary_id in owners if each.primary_id else each.owned or each.id not in followed)
    ]


async def _why_no_swap(views: Sequence[NodeView]) -> str:
    """'' if every shard with replicas accepts writes while one of them is missing."""
    for primary in views:
        if primary.owned and (replicas := sum(each.primary_id == primary.id for each in views)):
            try:
                values = await parameters(primary.address)
            except Failed as error:
                return f"writes may need every replica ({error})"
            quorum = int(values["write-quorum"]) - 1 if values["write-durability"] != "async" else 0
            if max(quorum, int(values["min-replicas-to-write"])) >= replicas:
                return "writes need every replica"
    return ""


def _warn(views: Sequence[NodeView], reporter: Reporter, remedy: str) -> None:
    for each in crowded_shards(views):
        reporter.note(f"warning: {each.text}. {remedy}")


async def _is_ready_replica(view: NodeView) -> bool:
    return bool(view.primary_id) and view.link_up and not is_loading(view) and await is_in_sync(view)
