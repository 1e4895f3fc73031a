"""The queue of updates to gossip. Each is retransmitted a limited number of times.

Every outgoing packet carries as many updates ("news") as fit. The least transmitted go first, so new updates
overtake old ones. An update replaces any older update about the same subject. It is dropped after `limit`
transmissions. With lambda * log10(n + 1) transmissions it almost certainly reaches every member, and the
state exchange covers the rest.

Routine updates (new members, a member's new shard, decided values) come in floods when a large cluster forms
or scales. Only ROUTINE_MAX of them are kept. Beyond that, `overflowed` requests state exchanges, whose cost
does not depend on the number of updates. Routine updates never displace accusations or refutations.

Rejected: a heap. The queue is short and is sorted once per packet, and in an idle cluster it is empty.
"""

from collections.abc import Hashable
from dataclasses import dataclass
from typing import Final

ROUTINE_MAX: Final = 20
"""About two datagrams."""


@dataclass(slots=True)
class _Entry[Item]:
    item: Item
    size_bytes: int
    sent: int
    order: int


class Broadcast[Item]:
    """The queue. One entry per subject; at most `entries_max` entries."""

    def __init__(self, entries_max: int) -> None:
        self._entries_max = entries_max
        self._entries: dict[Hashable, _Entry[Item]] = {}
        self._routine: dict[Hashable, None] = {}  # oldest first
        self._order = 0
        self.overflowed = False
        """Set when routine news was dropped. The caller resets it when it schedules state exchanges."""

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def only_routine(self) -> bool:
        return len(self._routine) == len(self._entries)

    @property
    def least_sent(self) -> int:
        """The lowest transmission count in the queue."""
        return min((entry.sent for entry in self._entries.values()), default=0)

    def add(self, subject: Hashable, item: Item, size_bytes: int, *, routine: bool = False) -> None:
        """Queues `item`, replacing any older item about `subject`."""
        self._order += 1

        # An update that replaces an accusation or a refutation must not be dropped in a flood either.
        routine = routine and (subject in self._routine or subject not in self._entries)
        self._remove(subject)

        if routine:
            if len(self._routine) >= ROUTINE_MAX:
                self._remove(next(iter(self._routine)))
                self.overflowed = True
            self._routine[subject] = None

        if len(self._entries) >= self._entries_max:
            self._remove(max(self._entries, key=self._staleness))
        self._entries[subject] = _Entry(item, size_bytes, 0, self._order)

    def clear(self) -> None:
        """Empties the queue."""
        self._entries.clear()
        self._routine.clear()

    def take(self, room_bytes: int, limit: int) -> list[Item]:
        """The items for one packet: as many as fit, least transmitted first, and newest first among equals.

        An item that does not fit stays queued, and smaller items after it may still be taken. Each call sorts
        the queue once.
        """
        if not self._entries:
            return []

        taken: list[Item] = []
        spent: list[Hashable] = []
        for subject in sorted(self._entries, key=self._staleness):
            entry = self._entries[subject]
            if entry.size_bytes > room_bytes:
                continue

            room_bytes -= entry.size_bytes
            entry.sent += 1
            taken.append(entry.item)
            if entry.sent >= limit:
                spent.append(subject)

        for subject in spent:
            self._remove(subject)
        return taken

    def _remove(self, subject: Hashable) -> None:
        self._entries.pop(subject, None)
        self._routine.pop(subject, None)

    def _staleness(self, subject: Hashable) -> tuple[int, int]:
        entry = self._entries[subject]
        return (entry.sent, -entry.order)
