"""Records how far each slot has been copied, and passes that to our replicas. No I/O.

After each batch the primary writes a checkpoint into its own stream:

    REPLCONF capa follow-1 capa <offsets> [capa <layout> [capa <names>]]

Redis and older members ignore it. The layout (slots, histories, addresses) rarely changes and is usually left
out. A promoted replica resumes from its last checkpoint, unless its data has changed since.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

from node.follow.slot_set import SlotSet, from_words, to_text

CHECKPOINT: Final = (b"REPLCONF", b"capa", b"follow-1")
NOT_RESUMABLE: Final = -1


@dataclass(slots=True)
class Copied:
    """Slots that hold the source's data up to `offset` of `history`, where `database` was selected.

    Attributes:
        complete_until_ms: Unix time before which all writes have arrived.
        names: the label of the Names that it was made with.
    """

    slots: SlotSet
    history: str
    address: str
    offset: int
    database: int
    complete_until_ms: int
    names: str = ""


class Positions:
    """Disjoint groups of copied slots. `since`: that of the FollowSetting."""

    def __init__(self, since: int, groups: Sequence[Copied] = ()) -> None:
        self.since = since
        self.groups = list(groups)
        self._layout = b""  # empty when outdated

    def resumable(self, slots: SlotSet, histories: Collection[str]) -> Copied | None:
        """The group with most of these slots that a server with these histories may continue."""
        found = [each for each in self.covering(slots) if each.offset >= 0 and each.history in histories]
        return max(found, key=lambda each: (each.slots & slots).bit_count(), default=None)

    def covering(self, slots: SlotSet) -> list[Copied]:
        return [each for each in self.groups if each.slots & slots]

    def lowest_offsets(self) -> dict[str, int]:
        """For each history; NOT_RESUMABLE if the offset of some slot is unknown."""
        return {each.history: each.offset for each in sorted(self.groups, key=lambda each: -each.offset)}

    def record(self, copied: Copied) -> None:
        """Sets the position of these slots. Others of their group stay behind and need a full sync."""
        for index, each in enumerate(self.groups):
            if (each.slots, each.history, each.address) == (copied.slots, copied.history, copied.address):
                self.groups[index] = copied
                if each.names != copied.names:
                    self._layout = b""
                return
        self.void(copied.slots)
        self.forget(copied.slots)
        if copied.slots:
            self.groups.append(copied)
            self._layout = b""

    def void(self, slots: SlotSet) -> None:
        """The groups with these slots keep their age, but cannot be resumed."""
        stale: dict[str, Copied] = {}
        live = []
        for each in self.groups:
            if each.offset >= 0 and not each.slots & slots:
                live.append(each)
                continue
            merged = stale.setdefault(each.history, replace(each, offset=NOT_RESUMABLE))
            merged.slots |= each.slots
            merged.complete_until_ms = min(merged.complete_until_ms, each.complete_until_ms)
        self.groups, self._layout = [*live, *stale.values()], b""

    def forget(self, slots: SlotSet) -> None:
        """These slots hold no known copy."""
        if self.covering(slots):
            self.groups = [replace(each, slots=rest) for each in self.groups if (rest := each.slots & ~slots)]
            self._layout = b""

    def checkpoint(self, *, with_layout: bool) -> list[bytes]:
        """The command for our stream. It always has a layout that has changed."""
        if not self._layout:
            rows = [(to_text(each.slots), each.history, each.address) for each in self.groups]
            self._layout, with_layout = json.dumps([self.since, rows]).encode(), True
        offsets = b"%d" % zlib.crc32(self._layout) + b"".join(
            b" %d,%d,%d" % (each.offset, each.database, each.complete_until_ms) for each in self.groups
        )
        words = [*CHECKPOINT, b"capa", offsets]
        if with_layout:
            words += [b"capa", self._layout]
            if any(each.names for each in self.groups):
                words += [b"capa", ";".join(each.names for each in self.groups).encode()]
        return words


class LastCheckpoint:
    """The last checkpoint in this node's data. `changes` is always `Keyspace.changes`."""

    def __init__(self) -> None:
        self._offsets = self._layout = self._names = b""
        self.changes = -1

    def note(self, words: Sequence[bytes], changes: int) -> None:
        self._offsets, self.changes = words[4], changes
        if len(words) > 6:
            self._layout, self._names = words[6], b"".join(words[8:9])

    def positions(self, since: int, changes: int) -> Positions:
        """The positions that a new primary starts with; none if the checkpoint is missing or outdated."""
        checksum, *offsets = self._offsets.split(b" ")
        if checksum != b"%d" % zlib.crc32(self._layout):
            return Positions(since)
        written_since, rows = json.loads(self._layout)
        if written_since != since:
            return Positions(since)
        groups, labels = [], iter(self._names.decode().split(";"))
        for (slots, history, address), numbers in zip(rows, offsets, strict=True):
            offset, database, until_ms = map(int, numbers.split(b","))
            offset = offset if changes == self.changes else NOT_RESUMABLE
            groups.append(
                Copied(
                    from_words(slots.split()), history, address, offset, database, until_ms, next(labels, "")
                )
            )
        return Positions(since, groups)
