"""The aux field in which a dump in Redis's form says whose data it holds, and how recent that is. No I/O.

A shard's id is unique among all clusters, so a position names the cluster too.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from node.replication.history import StreamPosition

LABEL_FIELD: Final = b"grapevine-dump-1"


class Point(NamedTuple):
    """How far one shard's data has come. `history` is its replication id."""

    epoch: int
    offset: int
    history: str = ""

    def is_after(self, other: Point) -> bool:
        return self[:2] > other[:2]

    def reaches(self, other: Point) -> bool:
        """Two copies of a directory can come equally far with different writes. Their histories differ."""
        return self == other or self.is_after(other)


type Position = Mapping[str, Point]
"""The points of a cluster's shards, by their ids."""

NOWHERE: Final = Point(-1, -1)


def position_of(found: StreamPosition | None) -> Position:
    """The position of a node's own file; empty if that names no shard."""
    if found is None or not found.shard_id:
        return {}
    return {found.shard_id: Point(found.epoch, found.offset, found.id)}


def reaches(position: Position, other: Position) -> bool:
    """Whether `position` is at or after `other` in each shard that both have."""
    return all(position[shard].reaches(other[shard]) for shard in position.keys() & other.keys())


def parse_position(plain: Mapping[str, tuple[int, int, str]]) -> Position:
    """Reads a position from JSON. Raises ValueError, TypeError or AttributeError."""
    return {
        shard: Point(int(epoch), int(offset), str(history))
        for shard, (epoch, offset, history) in plain.items()
    }


@dataclass(frozen=True, slots=True)
class DumpLabel:
    """`replaces`: the digests of Redis's files that a drop-in has taken the place of."""

    position: Position = field(default_factory=dict)
    replaces: tuple[str, ...] = ()

    def to_aux(self) -> dict[bytes, bytes]:
        return {LABEL_FIELD: json.dumps({"position": self.position, "replaces": self.replaces}).encode()}

    @classmethod
    def from_aux(cls, aux: Mapping[bytes, bytes]) -> DumpLabel:
        """Without a valid label, only a node's own file has a position."""
        try:
            plain = json.loads(aux[LABEL_FIELD])
            return cls(parse_position(plain["position"]), tuple(map(str, plain["replaces"])))
        except KeyError, ValueError, TypeError, AttributeError, OverflowError, RecursionError:
            return cls(position_of(StreamPosition.from_facts(aux)))
