"""Parses the query language (dialect 2).

query  = union ["=>[KNN" count @field $vector {option value} "]" [attributes]]
union  = terms {"|" terms}
terms  = term {term}
term   = "*" | "-" term | "(" union ")" | text | @field ":" (tags | range | term) | @field comparison number
"""

from __future__ import annotations

import re
from math import inf, nextafter
from typing import Final

from node.search.query import And, Filter, Knn, Not, NumericRange, Or, TagMatch, TextMatch, VectorRange
from node.search.schema import NumericField, Schema, TagField, TextField, VectorField
from node.search.schema_parser import EF_MAX, NO_RANKING
from node.search.words import NUMBER, Parameters, Scanner, quoted, to_integer, to_number, unescape

TERMS_MAX: Final = 256
TAGS_MAX: Final = 1_024
NEIGHBOURS_MAX: Final = 10_000

# Blanks inside a tag belong to it.
_TAG: Final = re.compile(rb"(?:\s*+(?:[^\s\\|{}*]++|\\.))++", re.DOTALL)
_PLAIN_TAGS: Final = re.compile(rb"(?:[-\w]++\s*+\|\s*+){1,%d}" % (TAGS_MAX - 1))
_WORD: Final = re.compile(rb"(?:[\w\x80-\xff]++|\\.)(?:[-.,'!?/\w\x80-\xff]++|\\.)*+", re.DOTALL)
_COMPARISON: Final = re.compile(rb"[=!]=|[<>]=?")
_ATTRIBUTES: Final = re.compile(rb"=>\s*\{")
_KNN: Final = re.compile(rb"\[\s*KNN\b", re.IGNORECASE)
_VECTOR_RANGE: Final = re.compile(rb"\[\s*VECTOR_RANGE\b", re.IGNORECASE)


class QueryParser(Scanner):
    """Parses one query. Within this class a filter of None matches every key.

    Attributes:
        nearest: the query's vector clause, once `parse` has returned.
        vector_position: the position of its vector among the arguments; 0 without one.
        distance_name: the name of the distance in replies; None if they do not include it.
    """

    def __init__(self, schema: Schema, text: bytes, parameters: Parameters) -> None:
        super().__init__(text, "the query", parameters)
        self._fields = schema.fields
        self._terms = self._tags = 0
        self.nearest: Knn | VectorRange | None = None
        self.vector_position = 0
        self.distance_name: bytes | None = None

    def parse(self) -> Filter | None:
        """Returns the filter, or raises a CommandError that names the offset."""
        found = self._union(0, None)
        if self.accept(b"=>"):
            if not self.match(_KNN):
                raise self.error("expected '[KNN'")
            self._knn()
        if self.at < len(self.text):
            raise self.error("expected the end of the query")
        return found

    def _union(self, depth: int, text_field: int | None) -> Filter | None:
        start, nearest = self.at, self.nearest
        operands = [self._intersection(depth, text_field)]
        while self.accept(b"|"):
            operands.append(self._intersection(depth, text_field))
        if len(operands) == 1:
            return operands[0]
        if self.nearest is not nearest:
            raise self.error("VECTOR_RANGE is not supported inside a union", start)
        return None if None in operands else Or(tuple(filter(None, operands)))

    def _intersection(self, depth: int, text_field: int | None) -> Filter | None:
        operands = []
        while True:
            if (term := self._term(depth, text_field)) is not None:
                operands.append(term)
            start = self.at
            if self.match(_ATTRIBUTES):
                raise self.error(f"only vector clauses take attributes, because {NO_RANKING}", start)
            if start == len(self.text) or self.text.startswith((b"|", b")", b"=>"), start):
                return And(tuple(operands)) if len(operands) > 1 else operands[0] if operands else None

    def _count_terms(self, count: int) -> None:
        self._terms += count
        if self._terms > TERMS_MAX:
            raise self.error(f"a query has at most {TERMS_MAX} terms")

    def _term(self, depth: int, text_field: int | None) -> Filter | None:
        self.check_depth(depth)
        self._count_terms(1)
        start, nearest = self.at, self.nearest
        if self.text.startswith(b"@", start):
            return self._field_term(depth)
        if self.accept(b"("):
            found = self._union(depth + 1, text_field)
            self.expect(b")")
            return found
        if self.accept(b"-"):
            found = self._term(depth + 1, text_field)
            if found is None or self.nearest is not nearest:
                raise self.error("negating '*' or VECTOR_RANGE is not supported", start)
            return Not(found)
        if text_field is None and not _WORD.match(self.text, start + 1) and self.accept(b"*"):
            return None
        return self._text(text_field)

    def _text(self, field: int | None) -> Filter:
        start = self.at
        if self.text.startswith((b"*", b"%", b"~", b"w'", b"ismissing("), start):
            raise self.error("suffix, wildcard, fuzzy and optional terms and ismissing are not supported")
        # The engine splits a phrase into words as it splits a document, so it needs the escapes.
        phrase = self.literal(keep_escapes=True)
        if phrase is None and not (phrase := self.match(_WORD)):
            raise self.error(
                "expected a word" if field is not None else "expected @field, a word, '(' or '*'"
            )
        end = self.at
        adjacent = self.text[start:end] == phrase or not self.text[end - 1 : end].isspace()
        prefix = adjacent and self.accept(b"*")
        if prefix and _WORD.match(self.text, end + 1):
            raise self.error("'*' is supported only at the end of a word", end)
        if field is not None:
            return TextMatch(field, phrase, prefix)
        matches = [
            TextMatch(at, phrase, prefix)
            for at, each in enumerate(self._fields)
            if isinstance(each, TextField)
        ]
        if not matches:
            raise self.error("the index has no TEXT field; use @field:{tag} or @field:[low high]", start)
        self._count_terms(len(matches) - 1)
        return Or(tuple(matches)) if len(matches) > 1 else matches[0]

    def _field(self) -> int:
        start = self.at
        self.expect(b"@")
        name = self.name("a field's name")
        for position, field in enumerate(self._fields):
            if field.name == name:
                return position
        raise self.error(f"Unknown field {quoted(name)}", start)

    def _field_term(self, depth: int) -> Filter | None:
        position = self._field()
        field = self._fields[position]
        if isinstance(field, NumericField) and (operator := self.match(_COMPARISON)):
            return self._comparison(position, operator)
        self.expect(b":")
        if isinstance(field, TextField):
            return self._term(depth + 1, position)
        if isinstance(field, TagField):
            return self._tag_list(position)
        if isinstance(field, NumericField):
            return self._range(position)
        if not self.match(_VECTOR_RANGE):
            raise self.error("a VECTOR field takes [VECTOR_RANGE radius $vector]")
        radius = self._distance("the radius")
        self._vector()
        self.expect(b"]")
        self.nearest = VectorRange(position, radius, field.epsilon)
        self._attributes()
        return None

    def _tag_list(self, field: int) -> TagMatch:
        if not self.accept(b"{"):
            raise self.error("a TAG field takes {tag | tag}")
        tags = self.match(_PLAIN_TAGS).replace(b"|", b" ").split()  # a long list of IDs, in one step
        self._tags += len(tags)
        prefixes: list[bytes] = []
        while True:
            self._tags += 1
            if self._tags > TAGS_MAX:
                raise self.error(f"a query has at most {TAGS_MAX} tags")
            if self.text.startswith((b"*", b"w'"), self.at):
                raise self.error("'*' is supported only at the end of a tag")
            start = self.at
            tag = self.literal()
            if tag is None:
                tag = unescape(self.match(_TAG))
            if not tag:
                raise self.error("expected a tag that is not empty", start)
            (prefixes if self.accept(b"*") else tags).append(tag)
            if not self.accept(b"|"):
                self.expect(b"}")
                return TagMatch(field, tuple(tags), tuple(prefixes))

    def _number(self) -> float:
        start = self.at
        value = to_number(self.match(NUMBER) or self.literal() or b"")
        if value is None:
            raise self.error("expected a number", start)
        return value

    def _distance(self, what: str) -> float:
        start = self.at
        if (value := self._number()) < 0:
            raise self.error(f"{what} must not be negative", start)
        return value

    def _integer(self, what: str, high: int) -> int:
        start = self.at
        value = to_integer(self.match(NUMBER) or self.literal() or b"", 1, high)
        if value is None:
            raise self.error(f"{what} must be an integer from 1 to {high}", start)
        return value

    def _range(self, field: int) -> NumericRange:
        if not self.accept(b"["):
            raise self.error("a NUMERIC field takes [low high]")
        above, low = self.accept(b"("), self._number()
        if not above and self.accept(b"]"):
            return NumericRange(field, low, low)
        self.accept(b",")
        below, high = self.accept(b"("), self._number()
        self.expect(b"]")
        return _between(field, low, high, above, below)

    def _comparison(self, field: int, operator: bytes) -> Filter:
        value = self._number()
        low = -inf if operator.startswith(b"<") else value
        high = inf if operator.startswith(b">") else value
        found = _between(field, low, high, operator == b">", operator == b"<")
        return Not(found) if operator == b"!=" else found

    def _vector(self) -> None:
        if self.vector_position:
            raise self.error("more than one KNN or VECTOR_RANGE clause is not supported")
        self.vector_position = self.parameter_position()

    def _knn(self) -> None:
        count = self._integer("the number of neighbours", NEIGHBOURS_MAX)
        start = self.at
        position = self._field()
        field = self._fields[position]
        if not isinstance(field, VectorField):
            raise self.error("KNN needs a VECTOR field", start)
        self._vector()
        self.nearest = Knn(position, count, field.ef_runtime)
        self.distance_name = b"__%b_score" % field.name
        while not self.accept(b"]"):
            self._vector_option(self.at, self.name("EF_RUNTIME, AS or ']'"))
        self._attributes()

    def _attributes(self) -> None:
        if self.match(_ATTRIBUTES):
            while not self.accept(b"}"):
                start = self.at
                self.expect(b"$")
                option = self.name("an attribute's name")
                self.expect(b":")
                self._vector_option(start, option)
                self.accept(b";")

    def _vector_option(self, start: int, option: bytes) -> None:
        self._count_terms(1)
        match option.upper(), self.nearest:
            case b"AS" | b"YIELD_DISTANCE_AS", _:
                self.distance_name = self.literal() or self.name("a name for the distance")
                if any(field.name == self.distance_name for field in self._fields):
                    raise self.error("a field of the index already has this name", start)
            case b"EF_RUNTIME", Knn(field, count):
                self.nearest = Knn(field, count, self._integer("EF_RUNTIME", EF_MAX))
            case b"EPSILON", VectorRange(field, radius):
                self.nearest = VectorRange(field, radius, self._distance("EPSILON"))
            case _:
                raise self.error("this option is not supported here", start)


def _between(field: int, low: float, high: float, above: bool, below: bool) -> NumericRange:
    if (above and low == inf) or (below and high == -inf):
        return NumericRange(field, inf, -inf)  # empty: no number follows infinity
    return NumericRange(
        field, nextafter(low, inf) if above else low, nextafter(high, -inf) if below else high
    )
