"""One search index on one node: translates schemas and queries for node/engine/search. No I/O.

Both may come from another member or from a file, so everything that compiled code relies on is checked here.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from node.engine.data.database_layout import Place
from node.engine.requests.engine import Engine
from node.engine.requests.queries import QueryMemory
from node.engine.requests.reply import CommandError
from node.engine.search import documents, filters
from node.engine.search.evaluation import Search, make_current
from node.engine.search.graphs import HeldPiece
from node.engine.search.indexer import Index
from node.engine.search.number_types import NUMBER_BYTES
from node.search import query as clauses
from node.search.languages import stemmer
from node.search.merging import Pace
from node.search.query import Filter, IndexStats, Knn, Query, ShardResult, WordStatistics
from node.search.schema import Field, GeoField, NumericField, Schema, TagField, TextField, VectorField

if TYPE_CHECKING:
    from node.engine.json.documents import PathReader

STEP_NS: Final = 350_000
CLAUSES_PER_STEP: Final = 100
TAG_VALUES_MAX: Final = 100_000
RANGE_EF: Final = 64  # candidates kept on the way to a range
# What the engine can take. The parsers set lower limits for clients.
_DEPTH_MAX: Final = 256
_DIMENSIONS_MAX: Final = 65_536
_M_MAX: Final = 4_096
_COUNT_MAX: Final = 1 << 30
_TEXT_FIELDS_MAX: Final = 64
_WEIGHT_MAX: Final = 1_000
_TAG_BYTES: Final = 128  # a bytes object in a set


class LocalIndex:
    """Follows the keys of a database, by its number, until `drop`. Housekeeping does the background work.

    Attributes:
        place: where that database had its keys when the index was made.

    Raises:
        CommandError: see `check_schema`; or there is no such database.
    """

    def __init__(self, engine: Engine, database: int, schema: Schema) -> None:
        self.place = Place(database, engine.database_layout.is_whole(database))
        self.schema = schema
        self._keyspace = engine.keyspace
        self._json = schema.key_type == "JSON"
        self._index = Index(
            engine,
            database,
            self.place.whole,
            self._json,
            schema.prefixes,
            _fields(schema),
            schema.ignored_words,
            _stemmer(schema),
        )

    def drop(self) -> None:
        """Ends the index at once. Its memory is freed in the background."""
        self._index.drop()

    def has_type(self, name: bytes) -> bool:
        """Whether this key exists, and has the type that the index covers."""
        return self._index.has_type(name)

    def stats(self) -> IndexStats:
        """The figures for FT.INFO."""
        self._index.backfill_some()
        return IndexStats(*self._index.statistics())

    def graph_pieces(self) -> Iterator[tuple[int, bytes]]:
        """Pieces of the HNSW graphs, each with its field. The index may change or end between two."""
        for field in range(len(self.schema.fields)):
            id: int | None = 0
            while id is not None:
                piece, id = self._index.graph_piece(field, id)
                yield field, piece

    def take_graph(self, field: int, pieces: list[bytes]) -> None:
        """Uses saved pieces instead of linking the vectors again, as far as they suit the keys."""
        with suppress(MemoryError):  # linking needs less memory
            self._index.take_graph(field, [HeldPiece(self._keyspace, piece) for piece in pieces])

    def search(self, query: Query, partial: bool = False) -> Generator[None, None, ShardResult]:
        """Evaluates a query. Yields after each step of about STEP_NS, and may be closed there.

        Args:
            partial: during a backfill, answer from the keys indexed so far instead of completing it first.

        Raises:
            CommandError: the query does not suit the schema, the index was dropped, or maxmemory
                stops the backfill.
        """
        while True:  # again if the database is flushed or replaced meanwhile
            search = yield from self._prepared(query, partial)
            while search.step(STEP_NS):
                yield
            if search.hits is not None:
                return ShardResult(search.total, search.hits)

    def word_statistics(self, query: Query, partial: bool = False) -> Generator[None, None, WordStatistics]:
        """This shard's part of what the query's scores depend on. Runs in steps and fails like `search`."""
        search = yield from self._prepared(query, partial)
        return WordStatistics(*search.word_statistics())

    def tag_values(self, query: Query, partial: bool) -> Generator[None, None, ShardResult]:
        """The tags of `query.sort_by`, as keys of hits. Runs and fails like `search`, or with too many."""
        search = yield from self._prepared(Query(load=()), partial)
        tags, pace, memory, id = {b""}, Pace(), QueryMemory(), 0
        while (section := search.tags_of(query.sort_by or 0, id)) is not None:
            id += 1
            if new := set(section.split(b"\xff")) - tags:
                memory.add(sum(map(len, new)) + _TAG_BYTES * len(new))
                tags |= new
                if len(tags) > TAG_VALUES_MAX + 1:
                    raise CommandError(f"ERR the field has more than {TAG_VALUES_MAX} different tags")
            if pace.due():
                yield
                while not make_current(self._index, partial, STEP_NS):
                    yield
        plain = (
            tag.replace(documents.EMPTY_TERM, b"").replace(b"\xfe\x01", b"\xff").replace(b"\xfe\x00", b"\xfe")
            for tag in tags
            if tag
        )
        return ShardResult(0, [(tag, 0.0, None, ()) for tag in plain])

    def _prepared(self, query: Query, partial: bool) -> Generator[None, None, Search]:
        while not make_current(self._index, partial, STEP_NS):
            yield
        try:
            search, count = self._begin(query, partial), 0
            for cost in () if query.filter is None else _add_filter(search, query.filter, 0):
                if (count := count + cost) >= CLAUSES_PER_STEP:
                    count = 0
                    yield
            if query.scorer:
                if query.scorer not in filters.SCORERS:
                    raise CommandError("ERR this node does not know the scorer")
                known = query.statistics
                statistics = None if known is None else (known.documents, known.length, known.frequencies)
                search.score_by(query.scorer, self.schema.score, statistics)
        except OverflowError:
            raise CommandError("ERR a number in the query is out of range") from None
        return search

    def _begin(self, query: Query, partial: bool) -> Search:
        load: tuple[bytes | PathReader, ...] = query.load or ()
        if self._json:
            paths = (b"$",) if query.load is None else tuple(query.load)
            load = tuple(_reader(path, query.marks_types) for path in paths)
        if query.limit < 0:
            raise CommandError("ERR the limit must not be negative")
        limit, nearest = query.limit, query.nearest
        if isinstance(nearest, Knn):
            if not (0 < nearest.count <= _COUNT_MAX and 0 <= nearest.ef_runtime <= _COUNT_MAX):
                raise CommandError("ERR the number of neighbours or EF_RUNTIME is out of range")
            search = Search(self._index, partial, min(limit, nearest.count), load, query.load is None)
            search.nearest(nearest.field, query.vector, nearest.count, nearest.ef_runtime, nearest.exact)
        else:
            search = Search(self._index, partial, limit, load, query.load is None)
            search.ranked, search.descending = query.ranked, query.descending or query.ranked
            if nearest is not None:
                if not (nearest.radius >= 0 and nearest.epsilon >= 0):
                    raise CommandError("ERR the radius and EPSILON must not be negative")
                search.within(nearest.field, query.vector, nearest.radius, nearest.epsilon, RANGE_EF)
        if self._json:
            search.field_reader = _field_reader(paths, query.marks_types)
        if query.sort_by is not None:
            search.sort_by(query.sort_by)
        return search


def check_schema(schema: Schema) -> None:
    """Checks that an index can be built from a schema.

    Raises:
        CommandError: a JSON path cannot be parsed, or a number is out of range.
    """
    _fields(schema)
    _stemmer(schema)


def _stemmer(schema: Schema) -> Callable[[bytes], bytes] | None:
    stems = any(isinstance(field, TextField) and not field.no_stem for field in schema.fields)
    return stemmer(schema.language) if stems and schema.version > 1 else None


def _fields(schema: Schema) -> tuple[documents.Field, ...]:
    fields, ranks = [], schema.version > 1
    if ranks and (len(schema.fields) > _TEXT_FIELDS_MAX or not 0 <= schema.score <= 1):
        raise CommandError("ERR the index has too many fields, or its SCORE is out of range")
    for field in schema.fields:
        built = _field(field, _reader(field.identifier) if schema.key_type == "JSON" else None, ranks)
        built.indexes_empty, built.marks_presence = field.index_empty, ranks
        built.sortable = field.sortable
        built.unicode_separators = schema.version >= 3
        built.sorts_folded = ranks and not field.keeps_case and not getattr(field, "case_sensitive", False)
        fields.append(built)
    return tuple(fields)


def _field(field: Field, reader: PathReader | None, ranks: bool) -> documents.Field:
    match field:
        case NumericField():
            return documents.Field("NUMERIC", field.identifier, reader)
        case GeoField():  # a point that no query matches serves only for sorting, by its text
            return documents.Field("TAG" if field.no_index else "GEO", field.identifier, reader)
        case TextField():
            if not 0 <= field.weight <= _WEIGHT_MAX:
                raise CommandError(f"ERR WEIGHT is {field.weight}, it must be 0 to {_WEIGHT_MAX}")
            # Text that no query matches is one long tag, so that its words stay out of the scores.
            kind = "TAG" if field.no_index else "WORDS" if ranks else "TEXT"
            built = documents.Field(kind, field.identifier, reader)
            built.weight, built.stems = field.weight, not field.no_stem
            return built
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
            if field.number_type not in NUMBER_BYTES:
                raise CommandError("ERR this node does not know the TYPE of the vector")
            number_type = list(NUMBER_BYTES).index(field.number_type)
            built.set_vector(field.dimensions, field.metric, m, field.ef_construction, number_type)
            return built


@lru_cache(maxsize=256)
def _reader(path: bytes, marks_types: bool = False) -> PathReader:
    from node.engine.json.documents import PathReader  # noqa: PLC0415 - hashes do not need it

    return PathReader(path, marks_types)


@lru_cache(maxsize=16)
def _field_reader(paths: tuple[bytes, ...], marks_types: bool) -> object:
    from node.engine.json.request import FieldReader  # noqa: PLC0415 - hashes do not need it

    return FieldReader(paths, marks_types)


def _add_filter(search: Search, clause: Filter, depth: int) -> Iterator[int]:
    """Yields the cost of each piece of work, in clauses."""
    if depth > _DEPTH_MAX:
        raise CommandError(f"ERR the filter is nested more than {_DEPTH_MAX} deep")
    operands: tuple[Filter, ...]
    match clause:  # the most frequent come first, and without the slow patterns for attributes
        case clauses.Word():
            search.add_words(clause.fields, clause.forms)
            yield 1
            return
        case clauses.And():
            group, operands = search.open_group(filters.AND), clause.operands
        case clauses.Or():
            group, operands = search.open_group(filters.OR), clause.operands
        case clauses.Near(operands, slop, in_order):
            group = search.open_group(filters.AND, 1, slop, in_order)
        case clauses.Not(operand):
            group, operands = search.open_group(filters.NOT), (operand,)
        case clauses.Optionally(operand):
            group, operands = search.open_group(filters.OPTIONAL), (operand,)
        case clauses.Weighted(operand, weight):
            if not 0 <= weight <= _WEIGHT_MAX:
                raise CommandError("ERR a weight is out of range")
            group, operands = search.open_group(filters.AND, weight), (operand,)
        case _:
            yield from _add_leaf(search, clause)
            yield 1
            return
    for operand in operands:
        yield from _add_filter(search, operand, depth + 1)
    search.close_group(group)
    yield 1


def _add_leaf(search: Search, clause: Filter) -> Iterator[int]:
    match clause:
        case clauses.NumericRange(field, low, high):
            search.add_range(field, low, high)
        case clauses.TagMatch(field, tags, prefixes):
            group = search.open_group(filters.OR)
            for at, tag in enumerate(tags + prefixes):
                search.add_terms(field, tag, at >= len(tags))
                yield 1
            search.close_group(group)
        case clauses.Pattern(fields, pattern, edits):
            search.add_words(fields, ())
            while search.expand(pattern, min(edits, 3), STEP_NS):
                yield CLAUSES_PER_STEP
            yield CLAUSES_PER_STEP // 2
        case clauses.TextMatch(field, phrase, prefix):
            search.add_terms(field, phrase, prefix)
        case clauses.TagPattern(field, pattern):
            search.add_tag_pattern(field, pattern)
        case clauses.Circle(field, longitude, latitude, radius_m):
            search.add_circle(field, longitude, latitude, radius_m)
        case clauses.Within(field, vector, radius):
            search.add_distance(field, vector, radius)
        case clauses.Present(field):
            search.add_present(field)
        case clauses.Keys(names):
            group = search.open_group(filters.OR)
            for name in names:
                search.add_key(name)
                yield 1
            search.close_group(group)
