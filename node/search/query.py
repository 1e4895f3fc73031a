"""A parsed query, and the result of one shard.

Both are sent between members: never rename a field, and give a new field a default. A `field` is a position
in `Schema.fields`. The parser has checked its kind and substituted all parameters.
"""

from __future__ import annotations

import msgspec


class TagMatch(msgspec.Struct, frozen=True, tag="tag"):
    """The key has one of `tags`, or a tag that starts with one of `prefixes`. The index folds the case."""

    field: int
    tags: tuple[bytes, ...]
    prefixes: tuple[bytes, ...] = ()


class NumericRange(msgspec.Struct, frozen=True, tag="numeric"):
    """`low <= value <= high`. The parser turns an exclusive bound into the next floating-point number."""

    field: int
    low: float
    high: float


class TextMatch(msgspec.Struct, frozen=True, tag="text"):
    """For an index of version 1: the words of `phrase` occur next to each other, in order.

    With `prefix`, the last word may go on. A phrase without words matches nothing.
    """

    field: int
    phrase: bytes
    prefix: bool = False


class Word(msgspec.Struct, frozen=True, tag="word"):
    """One of the fields has one of `forms`: folded words, or stems after their mark. Each one scores."""

    fields: tuple[int, ...]
    forms: tuple[bytes, ...]


class Pattern(msgspec.Struct, frozen=True, tag="pattern"):
    """One of the fields has a word that fits the folded pattern, or that is at most `edits` away from it."""

    fields: tuple[int, ...]
    pattern: bytes
    edits: int = 0


class TagPattern(msgspec.Struct, frozen=True, tag="tag-pattern"):
    """The key has a tag that fits the pattern, which is folded if the field is."""

    field: int
    pattern: bytes


class Circle(msgspec.Struct, frozen=True, tag="circle"):
    """The key has a point within the radius."""

    field: int
    longitude: float
    latitude: float
    radius_m: float


class Within(msgspec.Struct, frozen=True, tag="within"):
    """A further VECTOR_RANGE, which is checked for each key. `vector` is in FLOAT32."""

    field: int
    vector: bytes
    radius: float


class Present(msgspec.Struct, frozen=True, tag="present"):
    """The key has the field."""

    field: int


class Keys(msgspec.Struct, frozen=True, tag="keys"):
    """The key is one of these."""

    names: tuple[bytes, ...]


class Near(msgspec.Struct, frozen=True, tag="near"):
    """All filters match, with at most `slop` other words between theirs. -1 allows any number."""

    operands: tuple[Filter, ...]
    slop: int
    in_order: bool


class Optionally(msgspec.Struct, frozen=True, tag="optional"):
    """Every key matches. Those that match the filter get its score."""

    operand: Filter


class Weighted(msgspec.Struct, frozen=True, tag="weighted"):
    """The filter, with its score multiplied."""

    operand: Filter
    weight: float


class And(msgspec.Struct, frozen=True, tag="and"):
    """All of two or more filters match."""

    operands: tuple[Filter, ...]


class Or(msgspec.Struct, frozen=True, tag="or"):
    """At least one of the filters matches. Without any, no key does."""

    operands: tuple[Filter, ...]


class Not(msgspec.Struct, frozen=True, tag="not"):
    """The filter does not match. This includes keys that lack the field."""

    operand: Filter


type _Leaf = TagMatch | TagPattern | NumericRange | TextMatch | Word | Pattern | Circle | Within
type Filter = _Leaf | Present | Keys | And | Or | Not | Near | Optionally | Weighted


class Knn(msgspec.Struct, frozen=True, tag="knn"):
    """The `count` (at least 1) nearest keys that match the filter. `ef_runtime` may be less than `count`.

    With `exact`, every key that matches is measured.
    """

    field: int
    count: int
    ef_runtime: int
    exact: bool = False


class VectorRange(msgspec.Struct, frozen=True, tag="range"):
    """All keys that match the filter and have a distance of at most `radius`."""

    field: int
    radius: float
    epsilon: float


class WordStatistics(msgspec.Struct, frozen=True):
    """What scores depend on: the documents, their total length, and how many have each word of a query."""

    documents: int = 0
    length: int = 0
    frequencies: dict[bytes, int] = {}


class Query(msgspec.Struct, frozen=True):
    """What each shard evaluates.

    Attributes:
        filter: None matches every key of the index.
        vector: the point that `nearest` measures from: little-endian FLOAT32 of the right length.
        limit: a shard returns its first `limit` hits; 0 only counts. With `Knn` it equals `count`.
        sort_by: a TAG, NUMERIC or TEXT field; keys that lack it come last in both directions. If None, hits
            are ordered by distance, or without `nearest` in any order that repeats while no key changes.
            `Knn` always keeps the nearest keys and only fills in `Hit.sort_value`.
        load: the hash fields or JSON paths to return. None means all fields of a hash, or the path `$`.
        scorer: empty if no score is needed.
        statistics: those of all shards. None: this shard's own.
        marks_types: loaded JSON values have the form that json_scalars.py describes.
    """

    filter: Filter | None = None
    nearest: Knn | VectorRange | None = None
    vector: bytes = b""
    limit: int = 10
    sort_by: int | None = None
    descending: bool = False
    load: tuple[bytes, ...] | None = None
    scorer: str = ""
    statistics: WordStatistics | None = None
    marks_types: bool = False

    @property
    def ranked(self) -> bool:
        """Whether hits are ordered by falling score, which is their sort value."""
        return bool(self.scorer) and self.sort_by is None and self.nearest is None


# Plain tuples are cheap, and the garbage collector skips them: (key, distance, sort_value, content).
#   distance: 0.0 without `Query.nearest`.
#   sort_value: a float for NUMERIC, the stored bytes for TAG and TEXT; None if missing or without `sort_by`.
#   content: one value for each of `Query.load`, None if missing. If `load` is None: name, value, name, value.
#       A JSON path gives its first match: a string without quotes, anything else as JSON text.
#       Before these come the score, if there is a scorer, and the distance of each `Within`, as text.
type Hit = tuple[bytes, float, float | bytes | None, tuple[bytes | None, ...]]


class ShardResult(msgspec.Struct, frozen=True):
    """`total` counts all matches (with `Knn`: the hits). `hits` are the first `Query.limit`, in order."""

    total: int
    hits: list[Hit]


class IndexStats(msgspec.Struct, frozen=True):
    """One shard's figures for FT.INFO.

    Attributes:
        records: indexed field values.
        failures: values that could not be indexed, such as a vector of another length.
        backfill_progress: 0 to 1; exactly 1 when all keys that existed before the index are in it.
        pending: written keys that wait to be indexed.
        words: different words and stems.
    """

    documents: int = 0
    records: int = 0
    failures: int = 0
    memory_bytes: int = 0
    backfill_progress: float = 1.0
    pending: int = 0
    words: int = 0
