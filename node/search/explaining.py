"""The text of FT.EXPLAIN: a parsed query, one clause to a line."""

from __future__ import annotations

from collections.abc import Iterator

from node.search import query as clauses
from node.search.languages import STEM_MARK
from node.search.query import Filter, Knn, Query
from node.search.schema import Schema


def explain(schema: Schema, query: Query) -> bytes:
    """Stems have a `+` before them, as in Redis."""
    lines = [b"<WILDCARD>"] if query.filter is None else list(_lines(schema, query.filter))
    if (nearest := query.nearest) is not None:
        reach = b"KNN %d" % nearest.count if isinstance(nearest, Knn) else b"RANGE %g" % nearest.radius
        lines = [*_group(b"VECTOR @%b %b" % (schema.fields[nearest.field].name, reach), lines)]
    return b"".join(line + b"\n" for line in lines)


def _group(title: bytes, lines: list[bytes]) -> Iterator[bytes]:
    yield title + b" {"
    yield from (b"  " + line for line in lines)
    yield b"}"


def _lines(schema: Schema, clause: Filter) -> Iterator[bytes]:  # noqa: C901 (a table)
    def names(*fields: int) -> bytes:
        return b"@" + b"|".join(schema.fields[at].name for at in fields)

    def group(title: bytes, *operands: Filter) -> Iterator[bytes]:
        return _group(title, [line for operand in operands for line in _lines(schema, operand)])

    match clause:
        case clauses.And(operands):
            yield from group(b"INTERSECT", *operands)
        case clauses.Or(operands):
            yield from group(b"UNION", *operands) if operands else (b"<NOTHING>",)
        case clauses.Near(operands, slop, in_order):
            yield from group(b"INTERSECT SLOP %d%b" % (slop, b" INORDER" * in_order), *operands)
        case clauses.Not(operand):
            yield from group(b"NOT", operand)
        case clauses.Optionally(operand):
            yield from group(b"OPTIONAL", operand)
        case clauses.Weighted(operand, weight):
            yield from group(b"WEIGHT %g" % weight, operand)
        case clauses.Word(fields, forms):
            yield names(*fields) + b":" + b"|".join(forms).replace(STEM_MARK, b"+")
        case clauses.Pattern(fields, pattern, edits):
            yield names(*fields) + b":" + b"%" * edits + pattern + b"%" * edits
        case clauses.TextMatch(field, phrase, prefix):
            yield b'%b:"%b"%b' % (names(field), phrase, b"*" * prefix)
        case clauses.TagMatch(field, tags, prefixes):
            yield b"TAG %b:{%b}" % (names(field), b" | ".join([*tags, *(each + b"*" for each in prefixes)]))
        case clauses.TagPattern(field, pattern):
            yield b"TAG %b:{%b}" % (names(field), pattern)
        case clauses.NumericRange(field, low, high):
            yield b"NUMERIC {%r <= %b <= %r}" % (low, names(field), high)
        case clauses.Circle(field, longitude, latitude, radius_m):
            yield b"GEO %b:{%r,%r --> %r m}" % (names(field), longitude, latitude, radius_m)
        case clauses.Within(field, _, radius):
            yield b"VECTOR %b RANGE %g" % (names(field), radius)
        case clauses.Present(field):
            yield b"EXISTS " + names(field)
        case clauses.Keys(keys):
            yield b"KEYS {%b}" % b" | ".join(keys)
