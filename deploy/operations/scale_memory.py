"""Holds what `grapevine scale` would add against the memory of the cluster's container.

The nodes say how much is free, because the command may run outside that container.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from client.call import call
from client.connection import NoAnswer
from client.errors import Failed
from client.inspection.slot_weights import slot_sizes
from client.slot_moves import BATCH_SLOTS
from client.topology import parse_fields
from deploy.container import PROCESS_BYTES, Container
from node.slots.reconciler import MOVES_AT_ONCE

if TYPE_CHECKING:
    from client.inspection.node_view import NodeView
    from deploy.local.plan import ClusterPlan
    from node.slots.shape_planner import PlannedNode
    from node.slots.slot_balance import Move


async def check_new_processes(plan: ClusterPlan, count: int) -> None:
    """Raises Failed if `count` more processes without data would take the memory of keys."""
    if count > 0 and (container := await _container_of(plan)) is not None:
        _require(container, count, 0)


async def check_new_shape(
    plan: ClusterPlan,
    views: Collection[NodeView],
    nodes: Sequence[PlannedNode],
    moves: Sequence[Move],
    *,
    new_nodes: int,
    replicas: int,
) -> str:
    """Raises Failed if a cluster that grows does not fit. Returns a warning for any other, or ''.

    Args:
        views: of the present nodes.
        nodes, moves: as planned.
        replicas: of each shard, afterwards.
    """
    if (container := await _container_of(plan)) is None:
        return ""

    copy_bytes = sum(view.data_bytes for view in views if view.owned)
    copy_bytes += await _moving_bytes(views, nodes, moves)
    more_bytes = max(0, (1 + replicas) * copy_bytes - sum(view.data_bytes for view in views))
    if new_nodes > 0:
        _require(container, new_nodes, more_bytes)
    elif moves and more_bytes > container.free_bytes:  # fewer nodes are the way out of a full container
        return (
            f"warning: the keys that move take {more_bytes >> 20} MB more for a while, and {container} leaves"
            f" {container.free_bytes >> 20} MB. To keep all keys, raise it first"
        )
    return ""


def _require(container: Container, processes: int, data_bytes: int) -> None:
    needed_bytes = processes * PROCESS_BYTES + data_bytes
    if needed_bytes > container.free_bytes:
        copies = f", and {data_bytes >> 20} MB for copies of the data" if data_bytes >> 20 else ""
        raise Failed(
            f"{container} leaves {container.free_bytes >> 20} MB, and this needs {needed_bytes >> 20} MB:"
            f" {PROCESS_BYTES >> 20} MB for each new process{copies}. Nothing was changed. Raise the limit"
            " first, for example with docker update --memory"
        )


async def _container_of(plan: ClusterPlan) -> Container | None:
    """As the fullest node sees it, with the reserves counted as used. None if it has no limit."""
    seen = []
    for address in map(plan.address_of, plan.node_ports):
        try:
            reply = await call(address, "INFO", "memory")
        except NoAnswer:  # the others see the same container
            continue
        info = parse_fields(reply) if isinstance(reply, bytes) else {}
        if info.get("memory_limit_source") != "cgroup":
            return None

        limit_bytes = int(info["memory_limit"])
        own_part_bytes = int(info["memory_limit_for_data"]) - int(info["used_memory"])
        # Even in a full container, an empty node may grow a little.
        held_bytes = int(info["used_memory_rss"]) + int(info["mem_account_outside"])
        used_bytes = max(limit_bytes - own_part_bytes * plan.node_count, held_bytes)
        seen.append(Container(limit_bytes, used_bytes))
    return min(seen, key=lambda each: each.free_bytes, default=None)


async def _moving_bytes(
    views: Collection[NodeView], nodes: Sequence[PlannedNode], moves: Sequence[Move]
) -> int:
    """The most data that is at two shards at once. A whole database moves in one piece."""
    if not moves:
        return 0

    sources = {view.id: view for view in views if any(view.id == move.source for move in moves)}
    weights = await slot_sizes([view.address for view in sources.values()])
    totals = {node.id: sum(weights[slot] for slot in node.slots) or 1 for node in nodes}

    largest_batches = []
    for move in moves:
        batches = (move.slots[at : at + BATCH_SLOTS] for at in range(0, len(move.slots), BATCH_SLOTS))
        weight = max(sum(weights[slot] for slot in batch) for batch in batches)
        largest_batches.append(round(sources[move.source].data_bytes * weight / totals[move.source]))
    return sum(sorted(largest_batches)[-MOVES_AT_ONCE:])
