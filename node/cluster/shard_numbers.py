"""The numbers by which people know the shards. A shard keeps its number for as long as it has slots. No I/O.

A new cluster's shards are numbered in the order of their slots. Once slots move so that this order would give
other numbers, the primary of slot 0 has the cluster store them (settings.py). A new shard gets the lowest
free one.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from foundation.slots import SLOT_COUNT, numbered

if TYPE_CHECKING:
    from gossip.topology import Topology


class ShardNumbers:
    """One member's view of the numbers. Call `follow` with each topology.

    Attributes:
        by_shard: as this member has seen them develop.
        are_stored: a member that starts now would arrive at the same ones.
    """

    def __init__(self) -> None:
        self.by_shard: Mapping[str, int] = {}
        self.are_stored = True
        self._seen: tuple[object, object] = (None, None)
        self._stored: Mapping[str, int] = {}
        self._is_formed = False

    def follow(self, topology: Topology) -> None:
        ranges = topology.ranges()
        stored = topology.settings.shard_numbers
        if ranges is self._seen[0] and stored is self._seen[1]:
            return

        shards = list(dict.fromkeys(shard_id for _, _, shard_id in ranges))
        derived = numbered(shards, stored)

        # While a cluster forms, its shards get their slots in any order.
        is_news = not self._is_formed or (stored and stored != self._stored)
        self.by_shard = derived if is_news else numbered(shards, self.by_shard)
        self.are_stored = self.by_shard == derived

        self._seen = (ranges, stored)
        self._stored = stored
        self._is_formed = topology.slots_assigned() == SLOT_COUNT or (self._is_formed and bool(ranges))
