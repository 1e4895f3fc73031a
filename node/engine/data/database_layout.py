"""Which databases of a cluster are spread, and which are whole.

    spread    uses all shards. Database N is the nodes' database N.
    whole     lives in one slot, under a prefix in the nodes' database 0 (structures/whole_databases.pyx).

So a key is stored in one of two places for each number, and the layout says which of them clients reach.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final, NamedTuple

from node.engine.structures.whole_databases import database_of

NONE: Final = "none"  # the value of `spread-databases` that makes all databases whole


class Place(NamedTuple):
    """Where keys are stored: under the prefix of database `number` if `whole`, else in that node database."""

    number: int
    whole: bool

    @property
    def kind(self) -> str:
        return "whole" if self.whole else "spread"

    @property
    def node_database(self) -> int:
        return 0 if self.whole else self.number

    @property
    def command(self) -> str:
        """The command that brings the database here, with its keys."""
        return f"grapevine database {self.kind} {self.number}"


class FlushScope(NamedTuple):
    """One database among those that share a node database.

    Attributes:
        wholes: the numbers of whole databases.
        spares: it has all keys except theirs. Otherwise it has only theirs.
    """

    wholes: frozenset[int]
    spares: bool

    @classmethod
    def of_whole(cls, number: int) -> FlushScope:
        return cls(frozenset({number}), spares=False)

    def covers(self, whole: int) -> bool:
        """Whether it has the keys with this database's prefix. -1 stands for the keys without one."""
        return (whole in self.wholes) != self.spares

    @property
    def command(self) -> list[bytes]:
        """Its flush, as the stream and the AOF have it (node/engine/commands/flush.pyx)."""
        return [b"FLUSHDB", b"ASYNC", b"EXCEPT" if self.spares else b"ONLY", *_words_of(self.wholes)]

    def has(self, name: bytes) -> bool:
        """Whether it has the key with this stored name."""
        return self.covers(database_of(name))


@dataclass(frozen=True, slots=True)
class DatabaseLayout:
    """
    Attributes:
        count: the number of databases. Those that are not in `spread` are whole.
        isolated: the cluster has set `spread-databases`, or the port is `router-proxy-port`. Key patterns of
            users then also apply to the names that clients use in a whole database.
        zero_is_own: a router of 0.13 has put the client into a database that it takes for 0.
        reserved: a database that is changing its kind, and so may have keys in both places.
    """

    count: int
    spread: frozenset[int]
    isolated: bool = False
    zero_is_own: bool = False
    reserved: int | None = None

    @classmethod
    def parse(cls, count: int, text: str, *, isolated: bool = True) -> DatabaseLayout:
        """From a value of `spread-databases`. Raises ValueError unless it is numbers, or NONE."""
        spread = frozenset(() if text == NONE else map(int, text.split()))
        return cls(max(count, max(spread, default=0) + 1), spread, isolated)

    @property
    def text(self) -> str:
        """As a value of `spread-databases`."""
        return " ".join(map(str, sorted(self.spread))) or NONE

    @property
    def whole(self) -> list[int]:
        """The numbers of the whole databases."""
        return [number for number in range(self.count) if number not in self.spread]

    def is_whole(self, number: int) -> bool:
        return 0 <= number < self.count and number not in self.spread

    @property
    def prefixed(self) -> list[int]:
        """The numbers whose prefix takes a key out of a spread database 0."""
        return [number for number in range(self.count) if self.is_prefixed(number)]

    def around_wholes(self) -> FlushScope:
        """The keys that a client without a prefix has in the nodes' database 0."""
        return _around_wholes(self)

    def around(self, numbers: tuple[int, ...]) -> FlushScope:
        """The same, at a node that has keys only with the prefixes of these numbers."""
        return _around(self, numbers)

    def is_prefixed(self, number: int) -> bool:
        return self.is_whole(number) or number == self.reserved

    def with_kind(self, place: Place) -> DatabaseLayout:
        """The layout in which this place's database has that kind."""
        numbers = {place.number}
        return replace(self, spread=self.spread - numbers if place.whole else self.spread | numbers)

    def is_of_whole(self, name: bytes) -> bool:
        """Whether this key of the nodes' database 0 belongs to a whole database."""
        return self.is_prefixed(database_of(name))

    def is_surplus(self, node_database: int, name: bytes) -> bool:
        """Whether this stored key is in that place of the reserved database which clients do not use."""
        whole = node_database == 0 and self.is_of_whole(name)
        number = database_of(name) if whole else node_database
        return number == self.reserved and whole != self.is_whole(number)

    def scope_of(self, place: Place) -> FlushScope | None:
        """The keys of this place in the nodes' database 0; None if it has a node database to itself."""
        if place.whole:
            return FlushScope.of_whole(place.number)
        return None if place.number else FlushScope(frozenset(self.prefixed), spares=True)

    def for_flush(self, cluster: DatabaseLayout) -> DatabaseLayout:
        """The layout whose whole databases FLUSHDB of database 0 spares.

        While the cluster has no setting, any number above 0 may be whole at some router.
        """
        return self if cluster.isolated else replace(self, spread=frozenset({0}))

    def command_for(self, number: int, *, whole: bool) -> str:
        """The command that gives this database that kind, and leaves the others as they are."""
        text = self.with_kind(Place(number, whole)).text
        return "grapevine config set spread-databases " + (f'"{text}"' if " " in text else text)

    def crossslot_remedy(self, number: int) -> str:
        """What to do about CROSSSLOT in this database."""
        if self.is_whole(number):
            return f"database {number} is whole, so a request cannot use it together with another database"
        command = Place(number, whole=True).command
        return f"database {number} is spread. To use any keys together, run: {command}"

    def cannot_take(self, number: int) -> str:
        """Why a following cluster cannot copy this database from a cluster in which it has the other kind."""
        command = self.command_for(number, whole=not self.is_whole(number))
        kind, other = ("whole", "spread") if self.is_whole(number) else ("spread", "whole")
        return f"it has keys in database {number}, which is {kind} here, and must be {other}: run {command}"

    def reader_of(self, place: Place) -> Place | None:
        """The database in which clients find the keys of this place; None if they are hidden."""
        if place.whole and self.is_whole(place.number):
            return place
        number = 0 if place.whole else place.number  # without a whole database, its prefix means nothing
        return Place(number, whole=False) if number in self.spread else None

    def displaced(self, used: Iterable[Place], new: DatabaseLayout) -> list[Place]:
        """The databases of this layout that would lose keys under `new`, if these places hold keys."""
        readers = {self.reader_of(place) for place in used if self.reader_of(place) != new.reader_of(place)}
        return sorted(each for each in readers if each is not None)


@lru_cache(maxsize=8)
def _around_wholes(layout: DatabaseLayout) -> FlushScope:
    return FlushScope(frozenset(layout.prefixed), spares=True)


@lru_cache(maxsize=8)
def _around(layout: DatabaseLayout, numbers: tuple[int, ...]) -> FlushScope:
    return FlushScope(frozenset(filter(layout.is_prefixed, numbers)), spares=True)


@lru_cache(maxsize=8)
def _words_of(numbers: frozenset[int]) -> tuple[bytes, ...]:
    return tuple(b"%d" % number for number in sorted(numbers))
