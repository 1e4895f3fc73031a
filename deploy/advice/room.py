"""Foresees whether the data fits while a cluster changes both its shards and its nodes' size. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Final

from client.inspection.node_view import NodeView
from client.units import size
from deploy.local.reshaping import foresee, nodes_of, shortages
from gossip.shape import Shape

TIERING_SHARE: Final = 7 / 8  # of tiering-max-bytes holds values
SAME_ROOM: Final = 0.99  # a full cache must pass while its limits differ only by rounding


@dataclass(frozen=True, slots=True)
class NodeSize:
    """A node's maxmemory (0 for no limit) and tiering-max-bytes."""

    memory_bytes: int
    tiering_bytes: int = 0

    def room_bytes(self, view: NodeView) -> int:
        """The `data_bytes_max` that this node would have; 0 without a limit."""
        in_memory = self.memory_bytes * view.compression_factor
        return self.memory_bytes and int(in_memory + self.tiering_bytes * TIERING_SHARE)


def resize_shortages(
    views: Sequence[NodeView], shards: int, new_size: NodeSize, slot_bytes: Sequence[float]
) -> list[str]:
    """Describes each shard that would lack room at some moment.

    Slots move and nodes restart in no fixed order, so neither more memory nor more shards count yet.

    Args:
        views: the nodes. If shards are removed, those of the first nodes stay.
        slot_bytes: the size of each slot; only needed for fewer shards.
    """
    found, smallest = [], []
    for view in views:
        room_bytes = new_size.room_bytes(view)
        shrinks = room_bytes and (not view.data_bytes_max or room_bytes < SAME_ROOM * view.data_bytes_max)
        smallest.append(replace(view, data_bytes_max=room_bytes) if shrinks else view)
        if shrinks and view.owned and view.data_bytes > room_bytes:
            found.append(f"the {size(view.data_bytes)} of {view.address} do not fit into {size(room_bytes)}")
    if found or shards >= sum(bool(view.owned) for view in views):
        return found
    nodes, moves = foresee(nodes_of(dict(enumerate(views)), {}), Shape(shards, 0))
    return shortages(nodes, moves, smallest, slot_bytes)
