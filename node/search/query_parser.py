"""Parses the query language. The grammar is that of dialect 2:

query  = union ["=>[KNN" count @field $vector {option value} "]" [attributes]]
union  = terms {"|" terms}
terms  = term [attributes] {term [attributes]}
term   = "*" | ("-" | "~") term | "(" union ")" | text | "ismissing(" @field ")"
       | @field {"|" field} ":" (tags | range | circle | term) | @field comparison number

In dialect 1, adjacent words form one term, and "|" binds more tightly than the blank between other terms.
"""

from __future__ import annotations

import re
from math import inf, nextafter
from typing import Final

from msgspec.structs import replace

from node.engine.requests.reply import CommandError
from node.engine.search.number_types import NUMBER_BYTES, to_float32
from node.search.query import (
    And,
    Circle,
    Filter,
    Knn,
    Near,
    Not,
    NumericRange,
    Optionally,
    Or,
    Present,
    TagMatch,
    TagPattern,
    VectorRange,
    Weighted,
    Within,
)
from node.search.schema import GeoField, NumericField, Schema, TagField, TextField, VectorField
from node.search.schema_parser import EF_MAX, WEIGHT_MAX
from node.search.text_parser import (
    NEEDS_VERSION_2,
    NOTHING,
    STOP_WORD,
    WILDCARD,
    Scope,
    TextParser,
    literally,
    stored_form,
)
from node.search.words import NAME, NUMBER, STRING, Parameters, quoted, to_integer, to_number, unescape

TAGS_MAX: Final = 1_024
NEIGHBOURS_MAX: Final = 10_000
TAG_PATTERN_BYTES_MAX: Final = 256  # in all. A key is checked at once, at the cost of this times its tags
VECTOR_RANGES_MAX: Final = 8
SLOP_MAX: Final = 1_000_000
UNITS_M: Final = {b"m": 1.0, b"km": 1000.0, b"mi": 1609.34, b"ft": 0.3048}

_TAG_WORD: Final = re.compile(rb"(?:[^\s\\|{}*]++|\\.)++", re.DOTALL)
_PLAIN_TAGS: Final = re.compile(rb"(?:[-\w]++\s*+\|\s*+){1,%d}" % (TAGS_MAX - 1))
# Punctuation without a meaning separates words, and so does the hyphen in "covid-19".
_SEPARATORS: Final = re.compile(rb"(?:[\s,.!#^&+<>/?`\x00-\x1f\x7f]|=(?!>)|(?<=\w)-(?=\d))++")
_IS_MISSING: Final = re.compile(rb"ismissing\s*\(", re.IGNORECASE)
_OTHER_FIELD: Final = re.compile(rb"\|\s*@?")
_COMPARISON: Final = re.compile(rb"[=!]=|[<>]=?")
_ATTRIBUTES: Final = re.compile(rb"=>\s*\{")
_KNN: Final = re.compile(rb"\[\s*KNN\b", re.IGNORECASE)
_VECTOR_RANGE: Final = re.compile(rb"\[\s*VECTOR_RANGE\b", re.IGNORECASE)


def float32_vector(field: VectorField, args: list[bytes], position: int) -> bytes:
    """The argument in FLOAT32. Raises CommandError if its length does not suit the field."""
    vector, needed_bytes = args[position], field.dimensions * NUMBER_BYTES[field.number_type]
    if len(vector) != needed_bytes:
        raise CommandError(
            f"ERR Bad argument {position}: the query vector has {len(vector)} bytes, but the"
            f" field needs {needed_bytes} ({field.dimensions} {field.number_type} numbers)"
        )
    return vector if field.number_type == "FLOAT32" else to_float32(vector, field.number_type)


def circle(field: int, longitude: float, latitude: float, radius: float, unit: bytes) -> Circle | None:
    """None if a value is out of range."""
    if abs(longitude) <= 180 and abs(latitude) <= 90 and 0 <= radius < inf and unit.lower() in UNITS_M:
        return Circle(field, longitude, latitude, radius * UNITS_M[unit.lower()])
    return None


class QueryParser(TextParser):
    """Parses one query. Within this class a filter of None matches every key.

    Attributes:
        dialect: 0 if the command names none. That is dialect 2 with the single quotes of dialect 1.
        slop, in_order: the command's SLOP and INORDER.
        nearest: the query's first vector clause, once `parse` has returned.
        vector_position: the position of its vector among the arguments; 0 without one.
        distance_name: the name of its distance in replies; None if they do not include it.
        further_distance_names: the same for each `Within` of the filter.
    """

    def __init__(self, schema: Schema, text: bytes, parameters: Parameters) -> None:
        super().__init__(schema, text, parameters)
        self._tags = self._tag_pattern_bytes = self._vector_count = 0
        self.dialect, self.slop, self.in_order = 0, -1, False
        self.nearest: Knn | VectorRange | None = None
        self.vector_position = 0
        self.distance_name: bytes | None = None
        self.further_distance_names: list[bytes | None] = []

    def with_text(self, text: bytes) -> QueryParser:
        """A parser with the same options, for another query of the command."""
        other = QueryParser(self._schema, text, self.parameters)
        other.dialect, other.slop, other.in_order = self.dialect, self.slop, self.in_order
        other.language, other.synonyms, other.stop_words = self.language, self.synonyms, self.stop_words
        return other

    def parse(self) -> Filter | None:
        """Returns the filter, or raises a CommandError that names the offset."""
        if not self.text.strip():  # as from an empty search box
            return NOTHING
        found = self._expression(0, None)
        if self.accept(b"=>"):
            if not self.match(_KNN):
                raise self.error("expected '[KNN'")
            self._knn()
        if self.at < len(self.text):
            raise self.error("expected the end of the query")
        return found

    def _expression(self, depth: int, scope: Scope) -> Filter | None:
        return self._intersection(depth, scope) if self.dialect == 1 else self._union(depth, scope)

    def _union(self, depth: int, scope: Scope) -> Filter | None:
        read = self._attributed_term if self.dialect == 1 else self._intersection
        start, vector_count = self.at, self._vector_count
        operands = [read(depth, scope)]
        while self.accept(b"|"):
            operands.append(read(depth, scope))
        if len(operands) == 1:
            return operands[0]
        if self._vector_count != vector_count:
            raise self.error("VECTOR_RANGE is not supported inside a union", start)
        if None in operands:
            return None
        kept = tuple(each for each in operands if each is not None and each is not STOP_WORD)
        return Or(kept) if len(kept) > 1 else kept[0] if kept else STOP_WORD

    def _intersection(self, depth: int, scope: Scope) -> Filter | None:
        read = self._union if self.dialect == 1 else self._attributed_term
        operands = [read(depth, scope)]
        while self.at < len(self.text) and not self.text.startswith((b"|", b")", b"=>"), self.at):
            operands.append(read(depth, scope))
        return self._all_of(operands)

    def _all_of(self, operands: list[Filter | None]) -> Filter | None:
        kept = tuple(each for each in operands if each is not None and each is not STOP_WORD)
        if len(kept) < 2:
            return kept[0] if kept else None if None in operands else STOP_WORD
        return Near(kept, self.slop, self.in_order) if self.slop >= 0 or self.in_order else And(kept)

    def _skip_separators(self) -> None:
        while self._schema.version > 1:
            self._match_words(_SEPARATORS)
            if not self.text.startswith((b"'", b'"'), self.at):
                return
            # An apostrophe inside a word, or without a partner, is no quotation mark.
            inside_word = self.dialect < 2 and self.text[self.at - 1 : self.at].isalnum()
            if self.text.startswith(b'"', self.at) or (STRING.match(self.text, self.at) and not inside_word):
                return
            self.move_to(self.at + 1)

    def _attributed_term(self, depth: int, scope: Scope) -> Filter | None:
        found = self._term(depth, scope)
        self._skip_separators()
        start = self.at
        if not self.match(_ATTRIBUTES):
            return found
        if self._schema.version == 1:
            raise self.error(f"an attribute of a term {NEEDS_VERSION_2}", start)
        weight = 1.0
        slop, in_order = (found.slop, found.in_order) if isinstance(found, Near) else (-1, False)
        while attribute := self._attribute():
            match attribute[1]:
                case b"WEIGHT":
                    if (weight := self._distance("the weight")) > WEIGHT_MAX:
                        raise self.error(f"the weight is at most {WEIGHT_MAX}", attribute[0])
                case b"SLOP":
                    slop = -1 if self.accept(b"-1") else self._integer("the slop", SLOP_MAX, 0)
                case b"INORDER":
                    in_order = self._one_of(b"true", b"false") == b"true"
                case b"PHONETIC":
                    self._one_of(b"false")
                case _:
                    raise self.error("this attribute is not supported here", attribute[0])
        if isinstance(found, (And, Near)):
            found = Near(found.operands, slop, in_order) if slop >= 0 or in_order else And(found.operands)
        return found if found is None or found is STOP_WORD or weight == 1 else Weighted(found, weight)

    def _attribute(self) -> tuple[int, bytes] | None:
        """Reads up to an attribute's value, and returns its offset and name. None at the closing brace."""
        self.accept(b";")
        if self.accept(b"}"):
            return None
        start = self.at
        self._count_terms(1)
        self.expect(b"$")
        name = self.name("an attribute's name")
        self.expect(b":")
        return start, name.upper()

    def _one_of(self, *choices: bytes) -> bytes:
        start = self.at
        word = (self.literal() or self.match(NAME)).lower()
        if word not in choices:
            raise self.error(f"not supported; expected {b' or '.join(choices).decode()}", start)
        return word

    def _term(self, depth: int, scope: Scope) -> Filter | None:
        self.check_depth(depth)
        self._count_terms(1)
        self._skip_separators()
        start, vector_count = self.at, self._vector_count
        if self.text.startswith(b"@", start):
            return self._field_term(depth)
        if self.accept(b"("):
            found = self._expression(depth + 1, scope)
            self.expect(b")")
            return found
        if (negates := self.accept(b"-")) or self.accept(b"~"):
            found = self._term(depth + 1, scope)
            if found is None or self._vector_count != vector_count:
                raise self.error(
                    "negating '*' or VECTOR_RANGE, or making it optional, is not supported", start
                )
            return found if found is STOP_WORD else Not(found) if negates else Optionally(found)
        if self.match(_IS_MISSING):
            return self._missing(start)
        if scope is None and not self._starts_term(start + 1) and self.accept(b"*"):
            return None
        return self._words_term(depth, scope)

    def _words_term(self, depth: int, scope: Scope) -> Filter | None:
        string = STRING.match(self.text, self.at) if self.text.startswith(b"'", self.at) else None
        if string and len(string[0]) > 2 and self.dialect < 2 and self._schema.version > 1:
            whole, self.text = self.text, self.text[: string.end() - 1]  # the quotes only group
            self.move_to(self.at + 1)
            found = self._expression(depth + 1, scope)
            self.text = whole
            self.expect(b"'")
            return found
        operands: list[Filter | None] = [self._text(scope)]
        while self.dialect == 1:
            self._skip_separators()
            is_word = NAME.match(self._blanked, self.at, len(self.text))
            if not is_word or _IS_MISSING.match(self.text, self.at):
                break
            self._count_terms(1)
            operands.append(self._text(scope))
        return self._all_of(operands)

    def _missing(self, start: int) -> Filter:
        position = self._field()
        self.expect(b")")
        if not self._fields[position].index_missing:
            raise self.error("ismissing needs a field with INDEXMISSING", start)
        return Not(Present(position))

    def _field(self, mark: bytes = b"@") -> int:
        start = self.at
        self.expect(mark)
        name = self.name("a field's name")
        for position, field in enumerate(self._fields):
            if field.name == name:
                return position
        raise self.error(f"Unknown field {quoted(name)}", start)

    def _field_term(self, depth: int) -> Filter | None:
        start, position = self.at, self._field()
        field, scope = self._fields[position], [position]
        if isinstance(field, NumericField) and (operator := self.match(_COMPARISON)):
            compared = self._comparison(position, operator)
            return NOTHING if field.no_index else compared
        while self.match(_OTHER_FIELD):
            self._count_terms(1)
            scope.append(self._field(b""))
        self.expect(b":")
        if all(isinstance(self._fields[at], TextField) for at in scope):
            return self._term(depth + 1, tuple(scope))
        if len(scope) > 1:
            raise self.error("only TEXT fields can be joined with '|'", start)
        if isinstance(field, VectorField):
            return self._vector_range(position, field)
        if isinstance(field, TagField):
            found = self._tag_list(position, field)
        else:
            found = self._circle(position) if isinstance(field, GeoField) else self._range(position)
        return NOTHING if field.no_index else found

    def _vector_range(self, position: int, field: VectorField) -> Filter | None:
        if not self.match(_VECTOR_RANGE):
            raise self.error("a VECTOR field takes [VECTOR_RANGE radius $vector]")
        radius = self._distance("the radius")
        first = self.nearest, self.vector_position, self.distance_name
        self.vector_position, self.distance_name = self.parameter_position(), None
        self.expect(b"]")
        self.nearest = VectorRange(position, radius, field.epsilon)
        self._vector_count += 1
        self._attributes()
        if first[0] is None:
            return None
        self.parameters.substituted.add(self.vector_position)
        self.further_distance_names.append(self.distance_name)
        found = Within(position, float32_vector(field, self.parameters.args, self.vector_position), radius)
        self.nearest, self.vector_position, self.distance_name = first
        if self._vector_count > VECTOR_RANGES_MAX:
            raise self.error(f"a query has at most {VECTOR_RANGES_MAX} VECTOR_RANGE clauses")
        return found

    def _circle(self, field: int) -> Circle:
        start = self.at
        if not self.accept(b"["):
            raise self.error("a GEO field takes [longitude latitude radius unit]")
        found = circle(field, self._number(), self._number(), self._number(), self._one_of(*UNITS_M))
        self.expect(b"]")
        if found is None:
            raise self.error("the longitude, the latitude or the radius is out of range", start)
        return found

    def _tag_list(self, position: int, field: TagField) -> Filter:
        if not self.accept(b"{"):
            raise self.error("a TAG field takes {tag | tag}")
        tags = self.match(_PLAIN_TAGS).replace(b"|", b" ").split()  # a long list of IDs, in one step
        self._tags += len(tags)
        prefixes: list[bytes] = []
        patterns: list[TagPattern] = []
        while True:
            self._tags += 1
            if self._tags > TAGS_MAX:
                raise self.error(f"a query has at most {TAGS_MAX} tags")
            start, folds = self.at, not field.case_sensitive
            if self.match(WILDCARD):
                patterns.append(TagPattern(position, self._wildcard(folds=folds)))
            else:
                suffix, is_quoted = self.accept(b"*"), self.text.startswith((b'"', b"'", b"$"), self.at)
                if not (tag := self._tag()) and not (is_quoted and field.index_empty):
                    raise self.error("expected a tag; an empty one needs quotes and INDEXEMPTY", start)
                prefix = self.accept(b"*")
                if suffix:
                    pattern = b"*" + literally(stored_form(tag, folds=folds)) + b"*" * prefix
                    patterns.append(TagPattern(position, pattern))
                else:
                    (prefixes if prefix else tags).append(tag)
            if not self.accept(b"|"):
                self.expect(b"}")
                self._tag_pattern_bytes += sum(len(each.pattern) + 1 for each in patterns)
                if self._tag_pattern_bytes > TAG_PATTERN_BYTES_MAX:
                    raise self.error(
                        f"the tag patterns of a query exceed {TAG_PATTERN_BYTES_MAX} bytes", start
                    )
                listed = TagMatch(position, tuple(tags), tuple(prefixes))
                return Or((*[listed] * bool(tags or prefixes), *patterns)) if patterns else listed

    def _tag(self) -> bytes:
        """Reads a string, or words and parameters. Blanks join them, so `{$a $b}` is one tag."""
        if self.text.startswith((b'"', b"'"), self.at):
            return self.literal() or b""
        tag, start, end = b"", self.at, self.at
        while word := _TAG_WORD.match(self.text, self.at):
            tag += self.text[end : self.at]
            # After the first word, a `$` that names no parameter is text, as in {under $5}.
            if word[0][:1] == b"$" and (self.at == start or word[0][1:] in self.parameters.positions):
                begin = self.at
                tag += self.literal() or b""
                end = begin + len(self.text[begin : self.at].rstrip())
                if end < word.end():
                    raise self.error("expected '}'")
            else:
                tag, end = tag + unescape(word[0]), word.end()
                self.move_to(end)
        return tag

    def _number(self) -> float:
        start = self.at
        negates = self.accept(b"-") if self.text.startswith(b"-$", start) else False
        value = to_number(self.match(NUMBER) or self.literal() or b"")
        if value is None:
            raise self.error("expected a number", start)
        return -value if negates else value

    def _distance(self, what: str) -> float:
        start = self.at
        if (value := self._number()) < 0:
            raise self.error(f"{what} must not be negative", start)
        return value

    def _integer(self, what: str, high: int, low: int = 1) -> int:
        start = self.at
        value = to_integer(self.match(NUMBER) or self.literal() or b"", low, high)
        if value is None:
            raise self.error(f"{what} must be an integer from {low} to {high}", start)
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
        return between(field, low, high, above, below)

    def _comparison(self, field: int, operator: bytes) -> Filter:
        value = self._number()
        low = -inf if operator.startswith(b"<") else value
        high = inf if operator.startswith(b">") else value
        found = between(field, low, high, operator == b">", operator == b"<")
        return Not(found) if operator == b"!=" else found

    def _knn(self) -> None:
        count = self._integer("the number of neighbours", NEIGHBOURS_MAX)
        start = self.at
        position = self._field()
        field = self._fields[position]
        if not isinstance(field, VectorField):
            raise self.error("KNN needs a VECTOR field", start)
        if self.vector_position:
            raise self.error("more than one vector clause is not supported with KNN")
        self.vector_position = self.parameter_position()
        self.nearest = Knn(position, count, field.ef_runtime)
        self.distance_name = b"__%b_score" % field.name
        while not self.accept(b"]"):
            self._count_terms(1)
            self._vector_option(self.at, self.name("EF_RUNTIME, AS or ']'"))
        self._attributes()

    def _attributes(self) -> None:
        if self.match(_ATTRIBUTES):
            while attribute := self._attribute():
                self._vector_option(*attribute)

    def _vector_option(self, start: int, option: bytes) -> None:
        match option.upper(), self.nearest:
            case b"AS" | b"YIELD_DISTANCE_AS", _:
                self.distance_name = self.literal() or self.name("a name for the distance")
                if any(field.name == self.distance_name for field in self._fields):
                    raise self.error("a field of the index already has this name", start)
            case b"EF_RUNTIME", Knn() as knn:
                self.nearest = replace(knn, ef_runtime=self._integer("EF_RUNTIME", EF_MAX))
            case b"HYBRID_POLICY", Knn() as knn:
                if self._one_of(b"batches", b"adhoc_bf") == b"adhoc_bf":
                    self.nearest = replace(knn, exact=True)
            case b"BATCH_SIZE", Knn():
                self._integer("BATCH_SIZE", 2**31)  # a hint: the filter is applied during the search
            case b"EPSILON", VectorRange(field, radius):
                self.nearest = VectorRange(field, radius, self._distance("EPSILON"))
            case _:
                raise self.error("this option is not supported here", start)


def between(field: int, low: float, high: float, above: bool, below: bool) -> NumericRange:
    """`above` and `below` exclude the bounds."""
    if (above and low == inf) or (below and high == -inf):
        return NumericRange(field, inf, -inf)  # empty: no number follows infinity
    return NumericRange(
        field, nextafter(low, inf) if above else low, nextafter(high, -inf) if below else high
    )
