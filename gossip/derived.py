"""Follows a large table of which only a few entries change at a time. No I/O.

A cluster has a register for each user and shard, and a decision changes one. The tables are compared in C,
with about 30 ns for an entry. Rejected: a list of the changed names, which every writer would have to keep.
A name that one forgets would be a promise that never reaches the disk.
"""

from collections.abc import Callable, Mapping
from itertools import compress
from operator import is_not


def changed_names[V](
    before: Mapping[str, V], after: Mapping[str, V], differs: Callable[[V | None, V], object] = is_not
) -> list[str]:
    """The names in `after` that are new, or whose entry differs. By default, another object does."""
    return list(compress(after, map(differs, map(before.get, after), after.values(), strict=True)))


class Derived[V, R]:
    """A table that is computed from another, entry by entry.

    Args:
        compute: gets a name and its entry, which must be immutable and not None.
        differs: see `changed_names`.
    """

    def __init__(
        self, compute: Callable[[str, V], R], differs: Callable[[V | None, V], object] = is_not
    ) -> None:
        self._compute = compute
        self._differs = differs
        self._source: dict[str, V] = {}
        self._results: dict[str, R] = {}

    def of(self, source: Mapping[str, V]) -> Mapping[str, R]:
        """The result for each entry. An unchanged one keeps its object. The next call changes the mapping."""
        for name in changed_names(self._source, source, self._differs):
            self._results[name] = self._compute(name, source[name])
            self._source[name] = source[name]

        if len(self._source) > len(source):
            for name in self._source.keys() - source.keys():
                del self._source[name], self._results[name]
        return self._results
