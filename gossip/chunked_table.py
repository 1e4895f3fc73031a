"""Large tables of which only a few entries change at a time. No I/O.

A cluster has a register for each user and shard, and each vote writes the state file several times. Even a
look at every entry would cost more than the rest of that, because none of them is in the processor's cache.
"""

import zlib
from collections.abc import Callable, Iterator, Mapping
from itertools import chain, compress
from operator import is_not
from typing import Final

CHUNK_COUNT: Final = 32


class ChunkedTable[V](Mapping[str, V]):
    """An immutable mapping. One that `updated` makes of it shares the chunks that have not changed."""

    def __init__(self, chunks: tuple[Mapping[str, V], ...] = ({},) * CHUNK_COUNT) -> None:
        self.chunks = chunks

    def updated(self, entries: Mapping[str, V]) -> ChunkedTable[V]:
        """This table with these new or replaced entries."""
        copies: dict[int, dict[str, V]] = {}
        for name, entry in entries.items():
            number = _chunk_of(name)
            if number not in copies:
                copies[number] = dict(self.chunks[number])
            copies[number][name] = entry
        return ChunkedTable(tuple(map(copies.get, range(CHUNK_COUNT), self.chunks, strict=True)))

    def __getitem__(self, name: str) -> V:
        return self.chunks[_chunk_of(name)][name]

    def __iter__(self) -> Iterator[str]:
        return chain.from_iterable(self.chunks)

    def __len__(self) -> int:
        return sum(map(len, self.chunks))


def _chunk_of(name: str) -> int:
    """Not `hash`, so that a simulation repeats itself."""
    return zlib.crc32(name.encode(errors="surrogatepass")) % CHUNK_COUNT


def changed_names[V](
    before: Mapping[str, V], after: Mapping[str, V], differs: Callable[[V | None, V], object] = is_not
) -> list[str]:
    """The names in `after` that are new, or whose entry differs. By default, another object does."""
    return list(compress(after, map(differs, map(before.get, after), after.values(), strict=True)))
