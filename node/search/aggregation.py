"""The stages of FT.AGGREGATE. Each takes the rows of the one before it, in steps."""

from __future__ import annotations

import math
import random
from array import array
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import product
from typing import Any, Final

from node.engine.requests.queries import QueryMemory
from node.engine.requests.reply import CommandError
from node.engine.requests.steps import Steps
from node.search.expressions import Expression, Row, Value, as_number
from node.search.merging import Pace, drain, sort, sort_key, truncate

ROWS_MAX: Final = 100_000
COMPUTED_BYTES_MAX: Final = 128 << 20
_VALUE_BYTES: Final = 64  # a Python object and the reference to it


class Run(Pace):
    """The time and the memory of one aggregation."""

    __slots__ = ("_memory",)

    def __init__(self) -> None:
        super().__init__()
        self._memory = QueryMemory()

    def keep(self, value: Value) -> Value:
        """Counts a value that a stage stores. Raises CommandError when all of them exceed a limit."""
        size_bytes = _VALUE_BYTES
        if isinstance(value, bytes):
            size_bytes += len(value)
        elif isinstance(value, tuple):
            size_bytes += len(value) * _VALUE_BYTES
        elif value is not None and math.isnan(value):
            value = math.nan  # NaNs are one key of a dict only if they are one object
        self._memory.add(size_bytes)
        if self._memory.held_bytes > COMPUTED_BYTES_MAX:
            raise CommandError(
                f"ERR the aggregation computes more than {COMPUTED_BYTES_MAX} bytes; narrow the query"
            )
        return value

    def keep_items(self, value: Value) -> Steps[Value]:
        """Counts what a list holds, at any depth. Rows share lists, but a reply has a copy for each use."""
        for item in value if isinstance(value, tuple) else ():
            yield from self.keep_items(self.keep(item))
            if self.due():
                yield
        return value


def _items(value: Value) -> tuple[Value, ...]:
    """The items of a list, or the value itself. An empty list is a missing value."""
    return (value or (None,)) if isinstance(value, tuple) else (value,)


# A reducer computes one value from the rows of a group.
type Reducer = Callable[[list[Row], Run], Steps[Value]]


def count(rows: list[Row], _run: Run) -> Steps[Value]:
    yield from ()
    return float(len(rows))


def _fold(
    start: Any, add: Callable[[Any, float], Any], result: Callable[[Any], float] = float
) -> Callable[[Expression, list[Row], Run], Steps[Value]]:
    """A reducer over the values that are numbers."""

    def reduce(expression: Expression, rows: list[Row], run: Run) -> Steps[Value]:
        state = start
        for row in rows:
            if (number := as_number(expression(row))) is not None:
                state = add(state, number)
            if run.due():
                yield
        return result(state)

    return reduce


def _welford(state: tuple[int, float, float], number: float) -> tuple[int, float, float]:
    """Updates the count, the mean and the sum of squared deviations without cancellation."""
    seen, mean, squares = state
    new_mean = mean + (number - mean) / (seen + 1)
    return seen + 1, new_mean, squares + abs((number - mean) * (number - new_mean))


def _distinct(expression: Expression, rows: list[Row], run: Run) -> Steps[tuple[Value, ...]]:
    seen: dict[Value, None] = {}
    for row in rows:
        for item in _items(expression(row)):
            if item is not None and item not in seen:
                seen[run.keep(item)] = None
                yield from run.keep_items(item)
            if run.due():
                yield
    return tuple(seen)


def _count_distinct(expression: Expression, rows: list[Row], run: Run) -> Steps[Value]:
    return float(len((yield from _distinct(expression, rows, run))))


def first_value(
    expression: Expression, by: Expression | None, descending: bool, rows: list[Row], run: Run
) -> Steps[Value]:
    """The value in the first row, or in the row that sorts first `by` another expression."""
    first = rows[0]
    if by is not None:
        least = sort_key(by(first), descending)
        for row in rows:
            if (key := sort_key(by(row), descending)) < least:
                first, least = row, key
            if run.due():
                yield
    return (yield from run.keep_items(expression(first)))


def quantile(expression: Expression, share: float, rows: list[Row], run: Run) -> Steps[Value]:
    """The least number that at least this share of the numbers does not exceed."""
    numbers = []
    for row in rows:
        if (number := as_number(expression(row))) is not None:
            numbers.append(number)
        if run.due():
            yield
    rank = max(1, math.ceil(share * len(numbers)))
    ordered = yield from sort(numbers, lambda number: sort_key(number, False), rank)
    return ordered[-1] if ordered else math.nan


def random_sample(expression: Expression, size: float, rows: list[Row], run: Run) -> Steps[Value]:
    """The values of `size` rows that have one, or of all if there are fewer."""
    having = []
    for row in rows:
        if expression(row) is not None:
            having.append(row)
        if run.due():
            yield
    values = []
    for row in random.sample(having, min(int(size), len(having))):
        values.append(run.keep(expression(row)))
        yield from run.keep_items(values[-1])
        if run.due():
            yield
    return tuple(values)


# The reducers that take an expression and a number, with the highest number.
REDUCERS_WITH_NUMBER: Final = {b"QUANTILE": (quantile, 1), b"RANDOM_SAMPLE": (random_sample, 1_000)}
# The reducers that take one expression.
REDUCERS: Final[dict[bytes, Callable[[Expression, list[Row], Run], Steps[Value]]]] = {
    b"SUM": _fold(0.0, lambda total, number: total + number),
    b"MIN": _fold(math.inf, min),
    b"MAX": _fold(-math.inf, max),
    b"AVG": _fold((0, 0.0), lambda s, number: (s[0] + 1, s[1] + number), lambda s: s[1] / max(s[0], 1)),
    b"STDDEV": _fold((0, 0.0, 0.0), _welford, lambda s: math.sqrt(s[2] / (s[0] - 1)) if s[0] > 1 else 0.0),
    b"COUNT_DISTINCT": _count_distinct,
    b"COUNT_DISTINCTISH": _count_distinct,
    b"TOLIST": _distinct,
}


@dataclass(frozen=True, slots=True)
class Apply:
    """APPLY expression AS name."""

    expression: Expression
    name: bytes

    def __call__(self, rows: list[Row], run: Run) -> Steps[list[Row]]:
        for row in rows:
            row[self.name] = yield from run.keep_items(run.keep(self.expression(row)))
            if run.due():
                yield
        return rows


@dataclass(frozen=True, slots=True)
class FilterRows:
    """FILTER expression. Zero, an empty string and a missing value are false."""

    expression: Expression

    def __call__(self, rows: list[Row], run: Run) -> Steps[list[Row]]:
        kept = []
        for row in drain(rows):
            if self.expression(row):
                kept.append(row)
            if run.due():
                yield
        return kept


@dataclass(frozen=True, slots=True)
class Limit:
    """LIMIT offset count."""

    offset: int
    count: int

    def __call__(self, rows: list[Row], _run: Run) -> Steps[list[Row]]:
        kept = rows[self.offset : self.offset + self.count]
        yield from truncate(rows, 0)
        return kept


@dataclass(frozen=True, slots=True)
class SortBy:
    """SORTBY: expressions, each with whether it descends; and the count of MAX."""

    keys: tuple[tuple[Expression, bool], ...]
    count: int

    def __call__(self, rows: list[Row], run: Run) -> Steps[list[Row]]:
        def key(row: Row) -> tuple[Any, ...]:
            parts: tuple[Any, ...] = ()
            for expression, descending in self.keys:
                parts += sort_key(run.keep(expression(row)), descending)
            return parts

        return sort(rows, key, self.count)


@dataclass(frozen=True, slots=True)
class GroupBy:
    """GROUPBY: the properties that form a group, and the reducers with the names of their results."""

    names: tuple[bytes, ...]
    reducers: tuple[tuple[bytes, Reducer], ...]

    def __call__(self, rows: list[Row], run: Run) -> Steps[list[Row]]:
        # A group is a chain of positions. With a list for each, the garbage collector would pause long.
        last: dict[tuple[Value, ...], int] = {}
        previous, placed = array("i"), list[Row]()
        for row in drain(rows):
            own = tuple(map(row.get, self.names))
            for values in _combinations(own, run) if tuple in map(type, own) else (own,):
                previous.append(last.get(values, -1))
                last[values] = len(placed)
                placed.append(row)
                if run.due():
                    yield
        groups = []
        while last:
            values, position = last.popitem()
            members = []
            while position >= 0:
                members.append(placed[position])
                position = previous[position]
                if run.due():
                    yield
            members.reverse()
            yield from run.keep_items(values)
            group = dict(zip(self.names, values, strict=True))
            for name, reducer in self.reducers:
                group[name] = run.keep((yield from reducer(members, run)))
            groups.append(group)
            members.clear()
        yield from truncate(placed, 0)
        groups.reverse()
        return groups


def _combinations(values: tuple[Value, ...], run: Run) -> Iterable[tuple[Value, ...]]:
    """A row with a list is in the group of each item."""
    for chosen in product(*map(_items, values)):
        run.keep(chosen)
        yield chosen


type Stage = Apply | FilterRows | Limit | SortBy | GroupBy


def aggregate(rows: list[Row], stages: Iterable[Stage], run: Run) -> Steps[list[Row]]:
    """Runs the stages. Raises CommandError if they compute too much."""
    for stage in stages:
        rows = yield from stage(rows, run)
    return rows
