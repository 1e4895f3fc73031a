"""Decides how a follower stores the names of a source whose databases are of other kinds. No I/O.

A link copies a set of slots, and a translated key changes its slot. So only one side's slots can count:

    one server -> cluster    the slots of the translated names
    cluster -> group         the slots of the source's names
    cluster -> cluster       both, so no name may change. We copy the source's setting (databases_copy.py)
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from foundation.slots import slot_of
from node.engine.data.translation import Translation
from node.engine.structures.whole_databases import home_of

if TYPE_CHECKING:
    from node.engine.data.database_layout import DatabaseLayout
    from node.engine.requests.engine import Engine
    from node.follow.source_map import Report


@dataclass(frozen=True, slots=True)
class Names:
    """
    Attributes:
        source_whole, target_whole: the whole databases of each side; both empty if names are not translated.
        must_stay: both sides have shards, so a key that needs another name cannot be copied.
    """

    source_whole: frozenset[int] = frozenset()
    target_whole: frozenset[int] = frozenset()
    must_stay: bool = False

    @property
    def translation(self) -> Translation | None:
        is_needed = self.source_whole != self.target_whole
        return Translation(self.source_whole, self.target_whole) if is_needed else None

    @property
    def into_group(self) -> bool:
        return bool(self.source_whole) and not self.must_stay

    @property
    def into_cluster(self) -> bool:
        return bool(self.target_whole) and not self.must_stay

    @property
    def label(self) -> str:
        """Marks a copy that was made with these names. It is empty if no name changes."""
        return "" if self.must_stay else ",".join(map(str, sorted(self.source_whole | self.target_whole)))

    def can_continue(self, label: str) -> bool:
        """Whether a stream may go on in a copy with this label.

        Version 0.8 wrote no label. It refused keys of our whole databases, but kept a source's stored names.
        """
        return label == self.label or (not label and self.into_cluster)

    def slot_at_source(self, number: int, name: bytes) -> int:
        """Of a key in our group."""
        return home_of(number) if number in self.source_whole else slot_of(name)

    def slot_in_stream(self, database: int, name: bytes) -> int:
        """The slot that decides which link copies this key of the source."""
        return home_of(database) if self.into_cluster and database in self.target_whole else slot_of(name)


UNCHANGED: Final = Names()


def names_for(source: Report, engine: Engine) -> Names:
    """For the layouts that both sides have now."""
    if engine.cluster and source.spread_databases:
        return UNCHANGED
    return _between(source.layout, engine.database_layout if engine.cluster else None, source.cluster)


@lru_cache(maxsize=8)  # a link asks before each batch
def _between(source: DatabaseLayout | None, ours: DatabaseLayout | None, has_shards: bool) -> Names:
    source_whole, target_whole = (frozenset(each.whole if each else ()) for each in (source, ours))
    if source_whole == target_whole:
        return UNCHANGED
    return Names(source_whole, target_whole, must_stay=has_shards and ours is not None)
