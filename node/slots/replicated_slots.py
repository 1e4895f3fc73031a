"""Tells replicas, in the stream, which slots the data at that offset belongs to. No I/O.

A replica learns the slot map from gossip, and the keys from the stream, and either may come first. So it
answers for a slot only while both say that the slot is its shard's. It redirects the others to its primary.
Otherwise it would report keys as missing that have not arrived yet, or have just left.

The note is a REPLCONF capa, which redis-server ignores. Before the first one, the slot map decides.
The last one outlasts a failover, because the next primary may gain a slot before its replicas are linked.
Data from disk may be older than a slot's arrival, so it answers only for the slots of which it has keys.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

Ranges = tuple[tuple[int, int], ...]

_NOTE: Final = (b"REPLCONF", b"capa", b"slots-1", b"capa")
_RANGE: Final = re.compile(rb"(\d{1,5})-(\d{1,5})")


class ReplicatedSlots:
    """Both sides of the note.

    Attributes:
        heard: the slots that our stream has named last, as a replica or a primary; None if it has named none.
        stored: the slots that had keys on our disk; None once a primary has confirmed or replaced that data.
    """

    def __init__(self) -> None:
        self.heard: Ranges | None = None
        self.stored: Ranges | None = None
        self._told: Ranges | None = None
        self._told_to: frozenset[int] = frozenset()

    @property
    def held(self) -> Ranges | None:
        """The slots that a replica's data is known to cover; None if the slot map decides."""
        return self.stored if self.heard is None else self.heard

    def tell(self, own: Ranges, readers: frozenset[int]) -> list[bytes]:
        """The command that a primary must append to its stream now; empty if there is no news.

        Args:
            readers: the session ids of the members that will read the stream from here on.
        """
        is_news = not readers <= self._told_to or self._told not in (None, own)
        self._told_to = readers
        self.heard = own
        if not is_news:
            return []
        self._told = own
        return [*_NOTE, b",".join(b"%d-%d" % each for each in own)]

    def hear(self, text: bytes) -> None:
        """Takes the last word of such a command."""
        self.heard = tuple(sorted((int(first), int(last)) for first, last in _RANGE.findall(text)))

    def lacking(self, own: Ranges) -> Iterator[tuple[int, int]]:
        """The parts of a replica's slots, in ascending order, for which its data cannot answer."""
        if self.held is None:
            return
        held = list(reversed(self.held))
        for first, last in own:
            at = first
            while at <= last:
                if held and held[-1][1] < at:
                    held.pop()
                elif held and held[-1][0] <= at:
                    at = held[-1][1] + 1
                else:
                    end = min(last, held[-1][0] - 1) if held else last
                    yield at, end
                    at = end + 1
