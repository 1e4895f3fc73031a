"""Remembers which of a client's writes WAIT and WAITAOF speak of, and whether a failure may have lost one.

A set of slots is a bitmap, with one bit for each SLOT_GROUP slots. So a shard may count as written to because
its neighbour was, which errs on the safe side. No I/O.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

SLOT_GROUP: Final = 64  # as in pipeline.pyx


def groups_of(ranges: Iterable[tuple[int, int]]) -> int:
    """The bitmap of these (first slot, last slot)."""
    groups = 0
    for first, last in ranges:
        groups |= (2 << last // SLOT_GROUP) - (1 << first // SLOT_GROUP)
    return groups


class Demand(NamedTuple):
    """The numbers of copies that a client asks for, or that a reply confirms."""

    replicas: int
    own_disk: int = 0
    replica_disks: int = 0

    def covers(self, other: Demand) -> bool:
        return all(mine >= its for mine, its in zip(self, other, strict=True))


NOTHING: Final = Demand(0)


@dataclass(slots=True)
class Writes:
    """
    Attributes:
        groups: their slots.
        is_doubtful: one of them may be lost.
    """

    groups: int = 0
    is_doubtful: bool = False
    _at_failure: dict[str, int] = field(default_factory=dict)  # `groups` when each shard last failed

    def note_failure(self, shard_id: str, owned: int) -> None:
        """The primary of the shard with the slots `owned` has failed."""
        self._at_failure[shard_id] = self.groups
        self.note_holder(shard_id, owned)

    def note_holder(self, shard_id: str, held: int) -> None:
        """The shard has keys of these slots. If they move key by key, it had some before it owned them."""
        if self._at_failure.get(shard_id, 0) & held:
            self.is_doubtful = True


class UnconfirmedWrites:
    """One client's writes. A confirmation settles them only for demands that are no higher."""

    def __init__(self) -> None:
        self._all = Writes()
        self._recent = Writes()
        self._confirmed = NOTHING  # for all but the recent ones

    @property
    def groups(self) -> int:
        """All slots that it has ever written to."""
        return self._all.groups

    def add(self, groups: int) -> None:
        """It has written to these slots."""
        self._all.groups |= groups
        self._recent.groups |= groups

    def note_failure(self, shard_id: str, owned: int) -> None:
        """See `Writes.note_failure`."""
        self._all.note_failure(shard_id, owned)
        self._recent.note_failure(shard_id, owned)

    def lacking(self, demand: Demand) -> Writes:
        """The writes that are not known to meet this demand."""
        return self._recent if self._confirmed.covers(demand) else self._all

    def confirm(self, demand: Demand) -> None:
        """All writes so far meet this demand. The primary's own disk is no help in a failover."""
        if demand.replicas > 0:
            self._confirmed = demand
            self._recent = Writes()
