"""Merges the results of all shards, and sorts, in steps."""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterator
from itertools import chain, islice
from time import perf_counter
from typing import Any, Final

from node.engine.requests.steps import Steps
from node.search.json_scalars import JsonScalar
from node.search.query import Hit, Knn, Query, ShardResult

STEP_S: Final = 0.000_25
_INVERTED: Final = bytes(range(255, -1, -1))


class Pace:
    """Divides a loop into steps: `if pace.due(): yield`."""

    __slots__ = ("_end_s",)

    def __init__(self) -> None:
        self._end_s = 0.0

    def due(self) -> bool:
        if not self._end_s:  # a step begins; the pause before it does not count
            self._end_s = perf_counter() + STEP_S
        elif perf_counter() >= self._end_s:
            self._end_s = 0.0
            return True
        return False


def drain[T](items: list[T]) -> Iterator[T]:
    """Removes the items in order. To free a long list at once would delay other clients."""
    items.reverse()
    while items:
        yield items.pop()


def truncate[T](items: list[T], count: int) -> Steps[None]:
    """Keeps the first `count` items."""
    pace = Pace()
    while len(items) > count:
        items.pop()
        if pace.due():
            yield


def sort_key(value: object, descending: bool) -> tuple[int, Any]:
    """A key that sorts numbers before strings, or all in reverse. Missing values and NaN are always last."""
    if isinstance(value, float) and value == value:  # noqa: PLR0124
        return (1, -value) if descending else (0, value)
    if isinstance(value, JsonScalar):
        return (1, -value.number) if descending else (0, value.number)
    if isinstance(value, bytes):
        # The terminator exceeds every byte, so that a string follows its extensions.
        return (0, value.translate(_INVERTED).decode("latin-1") + "\u0100") if descending else (1, value)
    return 2, 0


def sort[T](items: list[T], key: Callable[[T], tuple[Any, ...]], count: int) -> Steps[list[T]]:
    """The first `count` items in stable order. Empties `items`."""
    pace = Pace()
    heap: list[tuple[Any, ...]] = []
    for position, item in enumerate(items):
        heapq.heappush(heap, (*key(item), position))
        if pace.due():
            yield
    ordered: list[T] = []
    while heap and len(ordered) < count:
        ordered.append(items[heapq.heappop(heap)[-1]])
        if pace.due():
            yield
    yield from truncate(heap, 0)
    yield from truncate(items, 0)
    return ordered


def merge(query: Query, results: list[ShardResult]) -> Steps[tuple[int, list[Hit]]]:
    """Returns the number of matches and the first `query.limit` hits in order. Consumes the results."""
    if len(results) == 1:
        total, hits = results[0].total, results[0].hits
    else:
        total, hits = yield from _interleave(query, results)
    if not isinstance(query.nearest, Knn):
        return total, hits
    if query.sort_by is not None:
        hits = yield from sort(hits, lambda hit: sort_key(hit[2], query.descending), len(hits))
    elif query.descending:
        hits.reverse()
    return len(hits), hits


def _interleave(query: Query, results: list[ShardResult]) -> Steps[tuple[int, list[Hit]]]:
    """Breaks ties by key, as each shard does."""
    runs = [drain(result.hits) for result in results]
    ordered: Iterator[Hit] = chain(*runs)
    if isinstance(query.nearest, Knn):
        ordered = heapq.merge(*runs, key=lambda hit: (hit[1], hit[0]))
    elif query.ranked:
        ordered = heapq.merge(*runs, key=lambda hit: (*sort_key(hit[2], True), hit[0]))
    elif query.sort_by is not None or query.nearest is not None:
        at = 1 if query.sort_by is None else 2
        ordered = heapq.merge(*runs, key=lambda hit: (*sort_key(hit[at], query.descending), hit[0]))
    pace = Pace()
    hits = []
    for hit in islice(ordered, query.limit):
        hits.append(hit)
        if pace.due():
            yield
    for result in results:
        yield from truncate(result.hits, 0)
    return sum(result.total for result in results), hits
