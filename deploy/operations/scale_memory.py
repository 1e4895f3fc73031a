"""Holds what `grapevine scale` and `rebalance` would add against the memory of the cluster's container.

The nodes say how much is free, because the command may run outside that container.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final

from client.connection import TIMEOUT_MS
from client.errors import Failed
from client.inspection.node_view import NodeView, observe_all
from client.inspection.slot_weights import slot_sizes
from client.slot_moves import BATCH_SLOTS
from deploy.container import PROCESS_BYTES, Container
from node.slots.reconciler import MOVES_AT_ONCE

if TYPE_CHECKING:
    from deploy.spec.plan import ClusterPlan
    from node.slots.shape_planner import PlannedNode
    from node.slots.slot_balance import Move

MOVE_BYTES: Final = 24 << 20  # for the tables, streams and snapshots of a move, even of empty slots


async def check_new_processes(plan: ClusterPlan, count: int) -> None:
    """Raises Failed if `count` more processes without data would take the memory of keys."""
    views = await observe_all(map(plan.address_of, plan.node_ports), TIMEOUT_MS)
    infos = [each.info for each in views.values() if isinstance(each, NodeView)]  # all see one container
    if (container := _container_of(infos)) is not None:
        _require(container, count, 0)


async def check_new_shape(
    views: Collection[NodeView],
    nodes: Sequence[PlannedNode],
    moves: Sequence[Move],
    *,
    new_nodes: int,
    replicas: int,
) -> str:
    """Returns a warning if nodes that never evict lack the room for a change, or ''.

    Args:
        views: of the container's present nodes.
        nodes, moves: as planned.
        replicas: of each shard, afterwards.
    Raises:
        Failed: new nodes do not fit, or keys would be evicted.
    """
    if (container := _container_of([view.info for view in views])) is None:
        return ""

    held_bytes = sum(map(_ram_bytes, views))
    copy_bytes = sum(_ram_bytes(view) for view in views if view.owned)
    moving_bytes = await _moving_bytes(views, nodes, moves)
    more_bytes = max(0, (1 + replicas) * (copy_bytes + moving_bytes) - held_bytes)
    if moves and any(view.keys for view in views):
        more_bytes += min(MOVE_BYTES, held_bytes)

    if new_nodes > 0:
        _require(container, new_nodes, more_bytes)
    if not moves or more_bytes <= container.free_bytes:
        return ""

    shortage = (
        f"moving the slots takes {more_bytes >> 20} MB more for a while, and {container} leaves"
        f" {container.free_bytes >> 20} MB"
    )
    if any(map(_may_evict, views)):
        raise Failed(
            f"{shortage}, so keys would be evicted. Nothing was changed. Raise the limit first, or shrink the"
            " cache by a lower maxmemory"
        )
    return f"warning: {shortage}. Writes and slots may be refused unless you raise it first"


async def check_moves(
    views: Collection[NodeView], nodes: Sequence[PlannedNode], moves: Sequence[Move]
) -> str:
    """`check_new_shape` for any cluster that keeps its nodes. Pods have a container each, and pass."""
    data_nodes = [view for view in views if view.role != "router"]
    if any(view.info.get("memory_limit_scope") != "shared" for view in data_nodes):
        return ""

    replicas = max(view.replicas_online for view in data_nodes)
    return await check_new_shape(data_nodes, nodes, moves, new_nodes=0, replicas=replicas)


def _ram_bytes(view: NodeView) -> int:
    """Compressed values and those on disk stay so in a copy."""
    return view.number("used_memory")


def _may_evict(view: NodeView) -> bool:
    return view.keys > 0 and view.number("maxmemory") > 0 and view.info["maxmemory_policy"] != "noeviction"


def _require(container: Container, processes: int, data_bytes: int) -> None:
    needed_bytes = processes * PROCESS_BYTES + data_bytes
    if needed_bytes > container.free_bytes:
        copies = f", and {data_bytes >> 20} MB for copies of the data" if data_bytes >> 20 else ""
        raise Failed(
            f"{container} leaves {container.free_bytes >> 20} MB, and this needs {needed_bytes >> 20} MB:"
            f" {PROCESS_BYTES >> 20} MB for each new process{copies}. Nothing was changed. Raise the limit"
            " first, for example with docker update --memory"
        )


def _container_of(infos: Collection[Mapping[str, str]]) -> Container | None:
    """As the fullest node sees it, with the reserves counted as used. None if it has no limit."""
    seen = []
    for info in infos:
        if info.get("memory_limit_source") != "cgroup":
            return None

        limit_bytes = int(info["memory_limit"])
        own_part_bytes = int(info["memory_limit_for_data"]) - int(info["used_memory"])
        # Even in a full container, an empty node may grow a little.
        held_bytes = int(info["used_memory_rss"]) + int(info["mem_account_outside"])
        used_bytes = max(limit_bytes - own_part_bytes * len(infos), held_bytes)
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
        largest_batches.append(round(_ram_bytes(sources[move.source]) * weight / totals[move.source]))
    return sum(sorted(largest_batches)[-MOVES_AT_ONCE:])
