"""One search index on one node: translates schemas and queries for node/engine/search. No I/O.

Both may come from another member or from a file, so everything that compiled code relies on is checked here.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError
from node.engine.search import documents, filters
from node.engine.search.evaluation import Search, make_current
from node.engine.search.indexer import Index
from node.search.query import (
    And,
    Filter,
    IndexStats,
    Knn,
    Not,
    NumericRange,
    Query,
    ShardResult,
    TagMatch,
    TextMatch,
)
from node.search.schema import Field, NumericField, Schema, TagField, TextField, VectorField

if TYPE_CHECKING:
    from node.engine.json.documents import PathReader

STEP_NS: Final = 350_000
CLAUSES_PER_STEP: Final = 100
RANGE_EF: Final = 64  # candidates kept on the way to a range
# What the engine can take. The parsers set lower limits for clients.
_DEPTH_MAX: Final = 256
_DIMENSIONS_MAX: Final = 65_536
_M_MAX: Final = 4_096
_COUNT_MAX: Final = 1 << 30


class LocalIndex:
    """Follows the keys of a database, by its number, until `drop`. Housekeeping does the background work.

    Raises:
        CommandError: see `check_schema`; or there is no such database.
    """

    def __init__(self, engine: Engine, database: int, schema: Schema) -> None:
        self.database = database
        self.schema = schema
        self._json = schema.key_type == "JSON"
        self._index = Index(engine, database, self._json, schema.prefixes, _fields(schema))

    def drop(self) -> None:
        """Ends the index at once. Its memory is freed in the background."""
        self._index.drop()

    def stats(self) -> IndexStats:
        """The figures for FT.INFO."""
        self._index.backfill_some()
        return IndexStats(*self._index.statistics())

    def search(self, query: Query, partial: bool = False) -> Generator[None, None, ShardResult]:
        """Evaluates a query. Yields after each step of about STEP_NS, and may be closed there.

        Args:
            partial: during a backfill, answer from the keys indexed so far instead of completing it first.

        Raises:
            CommandError: the query does not suit the schema, the index was dropped, or maxmemory
                stops the backfill.
        """
        while True:  # again if the database is flushed or replaced meanwhile
            while not make_current(self._index, partial, STEP_NS):
                yield
            try:
                search = self._begin(query, partial)
                if query.filter is not None:
                    for count, _ in enumerate(_add_filter(search, query.filter, 0), 1):
                        if count % CLAUSES_PER_STEP == 0:
                            yield
            except OverflowError:
                raise CommandError("ERR a number in the query is out of range") from None
            while search.step(STEP_NS):
                yield
            if search.hits is not None:
                return ShardResult(search.total, search.hits)

    def _begin(self, query: Query, partial: bool) -> Search:
        load: tuple[bytes | PathReader, ...] = query.load or ()
        if self._json:
            paths = (b"$",) if query.load is None else tuple(query.load)
            load = tuple(map(_reader, paths))
        if query.limit < 0:
            raise CommandError("ERR the limit must not be negative")
        limit, nearest = query.limit, query.nearest
        if isinstance(nearest, Knn):
            if not (0 < nearest.count <= _COUNT_MAX and 0 <= nearest.ef_runtime <= _COUNT_MAX):
                raise CommandError("ERR the number of neighbours or EF_RUNTIME is out of range")
            search = Search(self._index, partial, min(limit, nearest.count), load, query.load is None)
            search.nearest(nearest.field, query.vector, nearest.count, nearest.ef_runtime)
        else:
            search = Search(self._index, partial, limit, load, query.load is None)
            search.descending = query.descending
            if nearest is not None:
                if not (nearest.radius >= 0 and nearest.epsilon >= 0):
                    raise CommandError("ERR the radius and EPSILON must not be negative")
                search.within(nearest.field, query.vector, nearest.radius, nearest.epsilon, RANGE_EF)
        if self._json:
            search.field_reader = _field_reader(paths)
        if query.sort_by is not None:
            search.sort_by(query.sort_by)
        return search


def check_schema(schema: Schema) -> None:
    """Checks that an index can be built from a schema.

    Raises:
        CommandError: a JSON path cannot be parsed, or a number is out of range.
    """
    _fields(schema)


def _fields(schema: Schema) -> tuple[documents.Field, ...]:
    json = schema.key_type == "JSON"
    return tuple(_field(each, _reader(each.identifier) if json else None) for each in schema.fields)


def _field(field: Field, reader: PathReader | None) -> documents.Field:
    match field:
        case NumericField():
            return documents.Field("NUMERIC", field.identifier, reader)
        case TextField():
            return documents.Field("TEXT", field.identifier, reader)
        case TagField():
            if len(field.separator) > 1:
                raise CommandError("ERR SEPARATOR must be one character")
            separator = field.separator[0] if field.separator else -1
            return documents.Field("TAG", field.identifier, reader, separator, field.case_sensitive)
        case VectorField():
            for option, value, least, most in (
                ("DIM", field.dimensions, 1, _DIMENSIONS_MAX),
                ("M", field.m, 2, _M_MAX),
                ("EF_CONSTRUCTION", field.ef_construction, 1, _COUNT_MAX),
            ):
                if not least <= value <= most:
                    raise CommandError(f"ERR {option} is {value}, it must be {least} to {most}")
            built = documents.Field("VECTOR", field.identifier, reader)
            m = field.m if field.algorithm == "HNSW" else 0
            built.set_vector(field.dimensions, field.metric, m, field.ef_construction)
            return built


@lru_cache(maxsize=256)
def _reader(path: bytes) -> PathReader:
    from node.engine.json.documents import PathReader  # noqa: PLC0415 - hashes do not need it

    return PathReader(path)


@lru_cache(maxsize=16)
def _field_reader(paths: tuple[bytes, ...]) -> object:
    from node.engine.json.request import FieldReader  # noqa: PLC0415 - hashes do not need it

    return FieldReader(paths)


def _add_filter(search: Search, clause: Filter, depth: int) -> Iterator[None]:
    """Yields after each clause that it has added."""
    if depth > _DEPTH_MAX:
        raise CommandError(f"ERR the filter is nested more than {_DEPTH_MAX} deep")
    if isinstance(clause, NumericRange):
        search.add_range(clause.field, clause.low, clause.high)
    elif isinstance(clause, TextMatch):
        search.add_terms(clause.field, clause.phrase, clause.prefix)
    elif isinstance(clause, TagMatch):
        group = search.open_group(filters.OR)
        for at, tag in enumerate(clause.tags + clause.prefixes):
            search.add_terms(clause.field, tag, at >= len(clause.tags))
            yield
        search.close_group(group)
    elif isinstance(clause, Not):
        group = search.open_group(filters.NOT)
        yield from _add_filter(search, clause.operand, depth + 1)
        search.close_group(group)
    else:
        group = search.open_group(filters.AND if isinstance(clause, And) else filters.OR)
        for operand in clause.operands:
            yield from _add_filter(search, operand, depth + 1)
        search.close_group(group)
    yield
