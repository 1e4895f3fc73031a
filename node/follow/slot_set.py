"""Sets of slots as integers with one bit per slot. They are compared and intersected for every batch."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from foundation.slots import SLOT_COUNT

type SlotSet = int
ALL_SLOTS: Final[SlotSet] = (1 << SLOT_COUNT) - 1
# Every shard of a source sends what belongs to its whole cluster. The copy comes from this slot's owner.
CLUSTER_WIDE_SLOT: Final = 0


def contains(slots: SlotSet, slot: int) -> bool:
    return bool(slots >> slot & 1)


def from_ranges(ranges: Iterable[tuple[int, int]]) -> SlotSet:
    """Both ends are included. Raises ValueError for an invalid range."""
    slots = 0
    for first, last in ranges:
        if not 0 <= first <= last < SLOT_COUNT:
            raise ValueError(f"{first}-{last} is not a range of slots")
        slots |= (2 << last) - (1 << first)
    return slots


def from_words(words: Iterable[str]) -> SlotSet:
    """Reads words such as `5` and `10-20`. Raises ValueError for others."""
    parts = (word.partition("-") for word in words)
    return from_ranges((int(first), int(last or first)) for first, _, last in parts)


def to_text(slots: SlotSet) -> str:
    return " ".join(f"{start}-{end - 1}" for start, end in _spans(slots))


def members(slots: SlotSet) -> list[int]:
    return [slot for span in _spans(slots) for slot in range(*span)]


def union(sets: Iterable[SlotSet]) -> SlotSet:
    slots = 0
    for each in sets:
        slots |= each
    return slots


def _spans(slots: SlotSet) -> list[tuple[int, int]]:
    return [run.span() for run in re.finditer("1+", f"{slots:b}"[::-1])]
