"""Balances the shards of a running cluster, and checks any planned slot moves before they begin."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

import trio

from client.errors import Failed
from client.inspection.cluster_view import slot_text
from client.inspection.discovery import members_at
from client.inspection.health import SPARES_ALLOWED, STATUS, find_troubles
from client.inspection.namespace_usage import node_usage
from client.inspection.node_view import NodeView
from client.inspection.slot_weights import MEASURES, slot_sizes, slot_weights
from client.slot_moves import Interrupted, move_slots
from client.text import some
from client.topology import Address
from deploy.local.interrupts import until_interrupted
from deploy.local.reshaping import dead_nodes, missed_replicas, nodes_of, shortages
from deploy.operations.consent import is_accepted
from deploy.operations.failovers import spread_primaries
from deploy.operations.placement import repair_placement
from deploy.operations.scale_memory import check_moves
from foundation.slots import slot_ranges
from node.slots.shape_planner import PlannedNode
from node.slots.slot_balance import Move, plan_moves

if TYPE_CHECKING:
    from deploy.local.report import InteractiveReporter

RANGES_SHOWN: Final = 6
FIRST_LINK_S: Final = 30  # the wait for a new replica's first copy
POLL_S: Final = 0.2


def rebalance(
    address: Address, reporter: InteractiveReporter, *, by: str, dry_run: bool, use_empty: bool
) -> int:
    """Returns 0 when every shard has its share.

    Args:
        by: one of MEASURES.
        use_empty: nodes without a role also get a share, and become shards.
    """

    async def run(stop: trio.Event) -> int:
        await _balance_slots(address, reporter, stop, by=by, dry_run=dry_run, use_empty=use_empty)
        await repair_placement(address, reporter, stop, dry_run=dry_run)
        await spread_primaries(address, reporter, stop, dry_run=dry_run)
        return 0

    try:
        return trio.run(until_interrupted, run)
    except Interrupted:
        reporter.note("interrupted: the cluster is consistent, and the remaining slots were not moved")
        return 130


async def _balance_slots(
    address: Address,
    reporter: InteractiveReporter,
    stop: trio.Event,
    *,
    by: str,
    dry_run: bool,
    use_empty: bool,
) -> None:
    views = await see(address, needs_slots=False, needs_all=False)
    if any(view.plain for view in views.values()):
        raise Failed("cluster mode is disabled here, so there is one shard: see grapevine enable-cluster")
    nodes = nodes_of(dict(enumerate(views[at] for at in sorted(views))), {})
    wanted = [node for node in nodes if node.slots or (use_empty and not node.primary_id)]
    owned = {node.id: node.slots for node in nodes if node.slots}
    shape = next((view.shape for view in views.values() if view.shape is not None), None)
    if shape is not None and len(wanted) > max(shape.shards, len(owned)):
        raise Failed(
            f"--use-empty would make {len(wanted)} shards, and the cluster would return to its"
            f" target of {shape.shards} shards. Use grapevine scale --shards N, or send CLUSTER SHAPE NONE"
        )

    primaries, measure = [view.address for view in views.values() if view.owned], MEASURES[by]
    weights = await slot_weights(primaries, measure) if measure else None
    moves = plan_moves(owned, [node.id for node in wanted], weights)
    if not moves:
        reporter.note(f"all {len(wanted)} shards are already balanced")
        return

    check_copies(missed_replicas(views.values(), moves))
    crowding = await check_moves(views.values(), nodes, moves)
    await show_moves(reporter, nodes, moves, views)
    if warning := await room_warning(nodes, moves, views.values()) or crowding:
        reporter.note(warning)
        if not await is_accepted(reporter, (), stop, has_warned=True):
            raise Interrupted
    if not dry_run:
        await move_slots(moves, {view.id: at for at, view in views.items()}, reporter, stop)
        reporter.note(f"all {len(wanted)} shards are balanced")


async def room_warning(
    nodes: Sequence[PlannedNode], moves: Sequence[Move], views: Collection[NodeView]
) -> str:
    """Says which shards will evict or refuse keys after these moves; '' if all have room."""
    has_quotas = any(usage.maxmemory for view in views for _, usage in node_usage(view.info))
    if not has_quotas and not any(view.data_bytes_max for view in views):
        return ""
    sources = {move.source for move in moves}
    slot_bytes = await slot_sizes([view.address for view in views if view.id in sources])
    found = shortages(nodes, moves, views, slot_bytes)
    limit = "maxmemory or the quota" if has_quotas else "maxmemory"
    return f"warning: {some(found)}. To keep all keys, raise {limit} first" if found else ""


async def see(
    address: Address,
    *,
    seen: Mapping[Address, NodeView | str] | None = None,
    needs_slots: bool = True,
    needs_all: bool = True,
) -> dict[Address, NodeView]:
    """The views of all members of a healthy cluster.

    Args:
        seen: the members' answers, if the caller has just asked for them.
        needs_slots: a primary without slots also counts as a problem.
        needs_all: a dead replica also counts as a problem. So does a former primary that was replaced.
    Raises:
        Failed: no member answers, or the cluster is unhealthy. No slots should move then.
    """
    seen = seen or await members_at(address)
    with trio.move_on_after(FIRST_LINK_S):
        while _has_new_replica(seen.values()):
            await trio.sleep(POLL_S)
            seen = await members_at(address)

    views = {at: view for at, view in seen.items() if isinstance(view, NodeView)}
    dead = [] if needs_all else dead_nodes(views.values())
    spared = {line.address for line in dead if line.primary_id}
    judged = {at: view for at, view in seen.items() if at not in spared}
    troubles = find_troubles(judged, STATUS if needs_slots else SPARES_ALLOWED)
    troubles += [
        f"{line.address} is down and may have keys that no other node has: bring it back"
        + ("" if line.slots else f", or give them up with CLUSTER FORGET {line.id}")
        for line in dead
        if not line.primary_id
    ]
    if troubles:
        raise Failed(f"the cluster is not healthy, so nothing is moved: {'; '.join(troubles)}")
    return views


def _has_new_replica(seen: Collection[NodeView | str]) -> bool:
    """Whether a node that has just become a replica is on its way to its first link, as on a new machine."""
    views = {view.id: view for view in seen if isinstance(view, NodeView)}
    return any(
        view.info.get("master_link_down_since_seconds") == "-1"
        and "grapevine_link_trouble" not in view.info
        and view.primary_id in views
        for view in views.values()
    )


async def show_moves(
    reporter: InteractiveReporter,
    nodes: Sequence[PlannedNode],
    moves: Sequence[Move],
    views: Mapping[Address, NodeView],
) -> None:
    """Prints the planned moves. Their keys are counted by slot, because a whole database is in one."""
    sources = {move.source for move in moves}
    try:
        keys = await slot_weights([at for at, view in views.items() if view.id in sources], MEASURES["keys"])
    except Failed as error:  # the user may lack the right, and the moves do not need it
        reporter.note(f"cannot count the keys that move: {error}")
        keys = []

    names = {node.id: node.name for node in nodes}
    rows = []
    for move in moves:
        ranges = slot_ranges(move.slots)
        ranges_text = slot_text(ranges[:RANGES_SHOWN]) + (" ..." if len(ranges) > RANGES_SHOWN else "")
        about = f"{sum(keys[slot] for slot in move.slots):.0f}" if keys else "?"
        rows.append((names[move.source], names[move.target], str(len(move.slots)), about, ranges_text))
    reporter.rows(("from", "to", "slots", "keys (about)", "which"), rows)


def check_copies(missed: Sequence[str]) -> None:
    """Raises Failed if `missed_replicas` found any."""
    if missed:
        raise Failed(
            f"slots would move to a shard that lacks a replica, so nothing is moved: bring {some(missed)}"
            " back, or replace it first"
        )
