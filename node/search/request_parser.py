"""Parses FT.SEARCH and FT.AGGREGATE into plans, and caches the plans."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from node.engine.requests.reply import CommandError
from node.engine.search.filters import SCORERS
from node.search import aggregation
from node.search.aggregation import (
    REDUCERS,
    REDUCERS_WITH_NUMBER,
    ROWS_MAX,
    Apply,
    FilterRows,
    GroupBy,
    Limit,
    Reducer,
    SortBy,
    Stage,
)
from node.search.cursors import IDLE_MS_MAX
from node.search.expressions import Expression, ExpressionParser
from node.search.highlighting import Highlight, Marking, Summary, read_highlight, read_summary
from node.search.plain_queries import Wording, plain_query, wording_of
from node.search.query import And, Filter, Keys, Knn, Query
from node.search.query_parser import SLOP_MAX, QueryParser, between, circle, float32_vector
from node.search.schema import Field, GeoField, NumericField, Schema, TextField, VectorField
from node.search.schema_parser import read_language
from node.search.text_parser import NEEDS_VERSION_2, NOTHING
from node.search.words import NAME, TEXT_BYTES_MAX, Parameters, Words, quoted, to_number

PAGE: Final = 10  # the results of FT.SEARCH, and the rows after a SORTBY stage, without LIMIT
RESULTS_MAX: Final = 10_000  # in one reply
STAGES_MAX: Final = 64
COLUMNS_MAX: Final = 128
TIMEOUT_MS: Final = 50_000
TIMEOUT_MS_MAX: Final = 60_000
CACHED_PLANS_MAX: Final = 256
CACHED_BYTES_MAX: Final = 2_048  # of a request, without its vector
_TOO_MANY_COLUMNS: Final = f"a request loads at most {COLUMNS_MAX} fields"

KEY: Final = -1
DISTANCE: Final = -2
FIGURES: Final = -3  # and below: the figures at the start of a hit's content
SCORE: Final = b"__score"
CURSOR_ROWS: Final = 1_000
RELATIVE_SCORER: Final = "BM25STD.NORM"  # the shards compute BM25STD


class Column(NamedTuple):
    """A value of a result. `source` is KEY, DISTANCE, one of FIGURES, or a position in `Plan.identifiers`."""

    name: bytes
    source: int
    numeric: bool


class Plan(msgspec.Struct, frozen=True):
    """A parsed request, without its vector.

    Attributes:
        vector_position: the position of the vector among the arguments; 0 without one.
        reusable: whether the plan is the same for every vector.
        partial: SOMESHARDS was given.
        identifiers: the hash fields or JSON paths of the columns. Equals `query.load` unless that is None.
        offset, count, content, sort_keys: FT.SEARCH's LIMIT, NOCONTENT (False) and WITHSORTKEYS.
        scores: WITHSCORES.
        relative_scores: each score is divided by the highest.
        payloads: WITHPAYLOADS. No key has one, because FT.CREATE refuses PAYLOAD_FIELD.
        marking: HIGHLIGHT and SUMMARIZE.
        cursor: the COUNT and MAXIDLE of WITHCURSOR.
        wording: set if the plan serves other words too.
        stages: FT.AGGREGATE's pipeline.
    """

    query: Query
    vector_position: int
    vector_field: VectorField | None
    reusable: bool
    timeout_ms: int
    partial: bool
    identifiers: tuple[bytes, ...]
    columns: tuple[Column, ...]
    offset: int = 0
    count: int = 0
    content: bool = True
    sort_keys: bool = False
    stages: tuple[Stage, ...] = ()
    scores: bool = False
    further_distances: int = 0
    cursor: tuple[int, int] | None = None
    payloads: bool = False
    relative_scores: bool = False
    marking: Marking | None = None
    wording: Wording | None = None

    @property
    def figure_count(self) -> int:
        """The score and the further distances, with which a hit's content begins."""
        return bool(self.query.scorer) + self.further_distances

    def bind(self, args: list[bytes]) -> Query:
        """The query with the vector of this request. Raises CommandError if its length is wrong."""
        if self.vector_field is None:
            return self.query
        return replace(self.query, vector=float32_vector(self.vector_field, args, self.vector_position))


class PlanCache:
    """Recent plans. A request that differs from an earlier one only in its vector or words is not parsed."""

    def __init__(self, parse: Callable[[Schema, list[bytes]], Plan]) -> None:
        self._parse = parse
        self._plans: dict[tuple[bytes, bytes, int], tuple[Schema, list[bytes], Plan]] = {}
        self._worded: dict[tuple[bytes, ...], tuple[Schema, Wording, Plan]] = {}

    def plan(self, schema: Schema, args: list[bytes]) -> Plan:
        if len(args[2]) > CACHED_BYTES_MAX:
            return self._parse(schema, args)
        if plain := plain_query(schema, args[2]):
            shape = args[1], plain["scope"] or b"", *args[3:]
            known = self._worded.get(shape)
            if known is not None and known[0] is schema and (found := known[1].filter(plain["words"])):
                return replace(known[2], query=replace(known[2].query, filter=found))
        key = args[1], args[2], len(args)
        if (cached := self._plans.get(key)) is not None:
            its_schema, its_args, plan = cached
            if its_schema is schema and its_args == _without_vector(args, plan):
                return plan
        plan = self._parse(schema, args)
        rest = _without_vector(args, plan)
        if plan.reusable and sum(map(len, rest)) <= CACHED_BYTES_MAX:
            if plan.wording is None:
                _keep(self._plans, key, (schema, rest, plan))
            else:
                _keep(self._worded, shape, (schema, plan.wording, plan))
        return plan


def _keep[K, V](cache: dict[K, V], key: K, value: V) -> None:
    cache[key] = value
    if len(cache) > CACHED_PLANS_MAX:
        del cache[next(iter(cache))]


def _without_vector(args: list[bytes], plan: Plan) -> list[bytes]:
    rest = args.copy()
    rest[plan.vector_position] = b""
    return rest


class _Request:
    """The part that both commands share. PARAMS may come last, so the query is parsed after the options."""

    def __init__(self, schema: Schema, args: list[bytes], query_position: int = 2) -> None:
        self.schema = schema
        self.fields = {field.name: field for field in schema.fields}
        self.words = Words(args, query_position)
        self.parameters = Parameters(args)
        self.parser = QueryParser(schema, self.words.take("the query", TEXT_BYTES_MAX), self.parameters)
        self.columns: dict[bytes, Column] = {}
        self._identifiers: dict[bytes, int] = {}
        self._timeout_ms, self._partial = TIMEOUT_MS, False
        self.scorer, self.scores, self.relative_scores = "BM25STD", False, False

    def read_option(self, option: bytes) -> None:  # noqa: C901 (a table)
        words = self.words
        match option:
            case b"PARAMS":
                self.parameters.read(words)
            case b"DIALECT":
                self.parser.dialect = words.integer("DIALECT", 1, 4)
            case b"TIMEOUT":
                self._timeout_ms = words.integer("TIMEOUT", 0, TIMEOUT_MS_MAX) or TIMEOUT_MS_MAX
            case b"ALLSHARDS" | b"SOMESHARDS":
                self._partial = option == b"SOMESHARDS"
            case b"CONSISTENT":
                pass  # every query behaves this way
            case b"VERBATIM":
                self.parser.language, self.parser.synonyms = None, False
            case b"EXPANDER":
                if (expander := words.keyword("a name")) == b"SYNONYM":
                    self.parser.language = None
                elif expander == b"SBSTEM":
                    self.parser.synonyms = False
                elif expander != b"DEFAULT":
                    raise words.error("not supported; expected DEFAULT, SBSTEM or SYNONYM")
            case b"NOSTOPWORDS":
                self.parser.stop_words = frozenset()
            case b"SCORER" if self.schema.version > 1:
                scorer, known = words.keyword("a name").decode("latin-1"), (*SCORERS[1:], RELATIVE_SCORER)
                if scorer not in known:
                    raise words.error(f"not supported; expected one of {', '.join(known)}")
                self.relative_scores = scorer == RELATIVE_SCORER
                self.scorer = "BM25STD" if self.relative_scores else scorer
            case b"WITHSCORES" | b"ADDSCORES" | b"SCORER" | b"LANGUAGE" | b"SLOP" | b"INORDER" if (
                self.schema.version == 1
            ):
                raise words.error(f"this option {NEEDS_VERSION_2}")
            case b"WITHSCORES" | b"ADDSCORES":
                self.scores = True
            case b"LANGUAGE":
                language = read_language(words)
                self.parser.language = self.parser.language and language
            case b"SLOP":
                self.parser.slop = -1 if words.accept(b"-1") else words.integer("SLOP", 0, SLOP_MAX)
            case b"INORDER":
                self.parser.in_order = True
            case _:
                raise words.error("this option is not supported")

    def read_columns(self, listed: Words) -> None:
        while listed:
            source = listed.take("a field")
            if source not in self.fields:
                source = source.removeprefix(b"@")
            self.add_column(source, listed.take("a name") if listed.accept(b"AS") else source)
            if self.has_too_many_columns:
                raise listed.error(_TOO_MANY_COLUMNS)

    @property
    def has_too_many_columns(self) -> bool:
        return max(len(self.columns), len(self._identifiers)) > COLUMNS_MAX

    def add_column(self, source: bytes, name: bytes) -> None:
        field = self.fields.get(source)
        if source == self.parser.distance_name:
            position = DISTANCE
        elif source in self.parser.further_distance_names:
            position = FIGURES - self.scores - self.parser.further_distance_names.index(source)
        elif source == SCORE and self.scores:
            position = FIGURES
        elif source == b"__key":
            position = KEY
        elif field is None and self.schema.key_type == "JSON" and not source.startswith((b"$", b".")):
            return  # neither a field nor a path, so no document has it; redisvl asks for `id`
        else:
            identifier = source if field is None else field.identifier
            position = self._identifiers.setdefault(identifier, len(self._identifiers))
        self.columns[name] = Column(name, position, isinstance(field, NumericField) or position < KEY)

    def add_distance(self) -> None:
        for name in filter(None, (self.parser.distance_name, *self.parser.further_distance_names)):
            self.add_column(name, name)

    def plan(self, query: Query, *, load_all: bool) -> Plan:
        if load_all and self.schema.key_type == "JSON":
            self.add_column(b"$", b"$")
            load_all = False
        nearest, identifiers = self.parser.nearest, tuple(self._identifiers)
        if self.parser.dialect > 2 and self.schema.key_type == "JSON" and identifiers:
            raise CommandError("ERR DIALECT 3 and 4 are not supported for returning JSON; use DIALECT 2")
        field = None if nearest is None else self.schema.fields[nearest.field]
        limit = nearest.count if isinstance(nearest, Knn) else query.limit
        return Plan(
            query=replace(query, nearest=nearest, limit=limit, load=None if load_all else identifiers),
            vector_position=self.parser.vector_position,
            vector_field=field if isinstance(field, VectorField) else None,
            further_distances=len(self.parser.further_distance_names),
            reusable=self.parser.vector_position not in self.parameters.substituted,
            timeout_ms=self._timeout_ms,
            partial=self._partial,
            relative_scores=self.relative_scores,
            identifiers=identifiers,
            columns=tuple(self.columns.values()),
        )


def parse_search(schema: Schema, args: list[bytes]) -> Plan:
    """Parses a whole FT.SEARCH command, or raises a CommandError that names the position."""
    return _Search(schema, args).parse()


class _Search(_Request):
    """Reads the options first, and resolves their fields when the query has named its distances."""

    def __init__(self, schema: Schema, args: list[bytes]) -> None:
        super().__init__(schema, args)
        self._offset = 0
        self._count = PAGE
        self._content = True
        self._descending = False
        self._sort_keys = False
        self._payloads = False
        self._returned: list[Words] = []
        self._sorted_by: Words | None = None
        self._conditions: list[Filter] = []
        self._highlight: Highlight | None = None
        self._summary: Summary | None = None

    def parse(self) -> Plan:
        while self.words:
            self._read_own_option(self.words.keyword())
        query = self._query()

        content = self._content and (not self._returned or any(self._returned))
        if content:
            self._add_columns(query.sort_by)
        plan = self.plan(query, load_all=content and not self._returned)

        has_best = plan.query.ranked or isinstance(plan.query.nearest, Knn)
        if self.relative_scores and self.scores and not has_best:
            raise CommandError(
                f"ERR {RELATIVE_SCORER} cannot go with SORTBY or VECTOR_RANGE; use FT.AGGREGATE"
            )

        marking = self._marking(plan)
        return replace(
            plan,
            payloads=self._payloads,
            wording=wording_of(self.schema, self.parser, query.filter) if marking is None else None,
            marking=marking,
            scores=self.scores,
            offset=self._offset,
            count=self._count,
            content=content,
            sort_keys=self._sort_keys,
        )

    def _read_own_option(self, option: bytes) -> None:
        words = self.words
        match option:
            case b"NOCONTENT":
                self._content = False
            case b"RETURN":
                self._returned.append(words.counted("RETURN"))
            case b"LIMIT":
                self._offset = words.integer("the offset of LIMIT", 0, ROWS_MAX)
                self._count = words.integer("the count of LIMIT", 0, RESULTS_MAX)
            case b"SORTBY":
                self._sorted_by = Words(words.args, words.at)
                words.take("a field")
                self._descending = words.descending()
            case b"WITHSORTKEYS":
                self._sort_keys = True
            case b"WITHPAYLOADS":
                self._payloads = True
            case b"HIGHLIGHT":
                self._highlight = read_highlight(words, _marked_fields(self))
            case b"SUMMARIZE":
                self._summary = read_summary(words, _marked_fields(self))
            case b"WITHCOUNT" | b"WITHOUTCOUNT":
                pass  # the total is always counted
            case b"FILTER" | b"GEOFILTER" | b"INKEYS":
                self._conditions.append(_condition(self, option))
            case b"INFIELDS":
                self.parser.default_scope = _text_positions(self, "INFIELDS")
            case _:
                self.read_option(option)

    def _query(self) -> Query:
        matching = self.parser.parse()
        if self._conditions:
            matching = And((*filter(None, [matching]), *self._conditions))

        has_order = self._sorted_by is not None or self.parser.nearest is not None
        ranks = self.parser.has_words and self._count > 0 and not has_order
        return Query(
            matching,
            limit=self._offset + self._count if self._count else 0,
            sort_by=None if self._sorted_by is None else _sort_field(self, self._sorted_by),
            descending=self._descending,
            scorer=self.scorer if ranks or self.scores else "",
        )

    def _add_columns(self, sort_by: int | None) -> None:
        for listed in self._returned:
            self.read_columns(listed)
        if not self._returned:
            self.add_distance()
            if sort_by is not None:
                name = self.schema.fields[sort_by].name
                self.add_column(name, name)

    def _marking(self, plan: Plan) -> Marking | None:
        if not (self._highlight or self._summary):
            return None
        names = _text_names(self.schema, plan)
        return Marking(self.schema, plan.query.filter, names, self._highlight, self._summary)


def _text_positions(request: _Request, option: str) -> tuple[int, ...]:
    listed, positions = request.words.counted(option), []
    while listed:
        positions.append(_position(request, listed, TextField))
    return tuple(positions)


def _marked_fields(request: _Request) -> frozenset[int]:
    if request.schema.version == 1:
        raise request.words.error(f"this option {NEEDS_VERSION_2}")
    if not request.schema.highlights:
        raise request.words.error("the index was created with NOHL or NOOFFSETS")
    return frozenset(_text_positions(request, "FIELDS") if request.words.accept(b"FIELDS") else ())


def _text_names(schema: Schema, plan: Plan) -> dict[bytes, frozenset[int]]:
    """The names under which the reply has TEXT fields, and their positions."""
    sources = {at: field.identifier for at, field in enumerate(schema.fields) if isinstance(field, TextField)}
    texts = {each: frozenset(at for at in sources if sources[at] == each) for each in sources.values()}
    names = dict(texts) if plan.query.load is None else {}
    for name, source, _ in plan.columns:
        if source >= 0 and plan.identifiers[source] in texts:
            names[name] = texts[plan.identifiers[source]]
    if schema.key_type == "JSON" and plan.content and not names:
        raise CommandError("ERR on JSON, HIGHLIGHT and SUMMARIZE need a TEXT field in RETURN")
    return names


def _position(request: _Request, words: Words, kind: type[Field]) -> int:
    field = request.fields.get(words.take("a field").removeprefix(b"@"))
    if not isinstance(field, kind):
        raise words.error(f"not a {kind.__struct_config__.tag} field of the index")
    return request.schema.fields.index(field)


def _condition(request: _Request, option: bytes) -> Filter:
    """The older way to narrow a search: by an option instead of a clause of the query."""
    words = request.words
    if option == b"INKEYS":
        listed = words.counted("INKEYS")
        return Keys(tuple(listed.args[listed.at :]))
    position = _position(request, words, NumericField if option == b"FILTER" else GeoField)
    numbers, excluded = [], []
    for _ in range(2 if option == b"FILTER" else 3):
        word = words.take("a number")
        excluded.append(option == b"FILTER" and word.startswith(b"("))
        if (number := to_number(word[excluded[-1] :])) is None:
            raise words.error("expected a number")
        numbers.append(number)
    found: Filter | None
    if option == b"FILTER":
        found = between(position, numbers[0], numbers[1], excluded[0], excluded[1])
    elif (found := circle(position, numbers[0], numbers[1], numbers[2], words.take("a unit"))) is None:
        raise words.error("expected a longitude, a latitude, a radius, and m, km, mi or ft")
    return NOTHING if request.schema.fields[position].no_index else found


def _sort_field(request: _Request, words: Words) -> int | None:
    name = words.take("a field").removeprefix(b"@")
    if name == request.parser.distance_name:
        return None
    field = request.fields.get(name)
    if (
        field is None
        or isinstance(field, VectorField)
        or (isinstance(field, GeoField) and not field.no_index)
    ):
        raise words.error("SORTBY needs the distance's name, or a TAG, NUMERIC or TEXT field of the index")
    return request.schema.fields.index(field)


def parse_aggregate(schema: Schema, args: list[bytes]) -> Plan:
    """Parses a whole FT.AGGREGATE command, or raises a CommandError that names the position."""
    return Pipeline(schema, args).parse()


class Pipeline(_Request):
    """Reads the options first, and compiles the stages when all parameters are known."""

    def __init__(self, schema: Schema, args: list[bytes], query_position: int = 2) -> None:
        super().__init__(schema, args, query_position)
        self.loads = False
        self._loaded: list[Words] = []
        self._cursor: tuple[int, int] | None = None
        self._has_groups = False  # GROUPBY has been read; `_grouped`: it has been compiled
        self._makers: list[Callable[[], Stage]] = []
        self._expressions = ExpressionParser(self.parameters, self._resolve, self._is_loaded)
        self._computed: set[bytes] = set()
        self._grouped = self._load_all = self._has_limit = False

    def parse(self) -> Plan:
        while self.words:
            self._read_stage_or_option()
            if len(self._makers) > STAGES_MAX:
                raise self.words.error(f"a pipeline has at most {STAGES_MAX} stages")

        matching = self.parser.parse()
        self.add_distance()
        if self.scores:
            self.add_column(SCORE, SCORE)
        for listed in self._loaded:
            self.read_columns(listed)

        stages = tuple(make() for make in self._makers)
        if self.has_too_many_columns:  # the stages have added the fields that they use
            raise CommandError(f"ERR {_TOO_MANY_COLUMNS}")

        limit = ROWS_MAX + 1  # the extra row reveals that there are too many
        first = next((stage for stage in stages if not isinstance(stage, Apply)), None)
        if isinstance(first, Limit) and not self.relative_scores:
            limit = min(limit, first.offset + first.count)
        scorer = self.scorer if self.scores else ""
        query = Query(matching, limit=limit, scorer=scorer, marks_types=self.schema.key_type == "JSON")
        return replace(self.plan(query, load_all=self._load_all), stages=stages, cursor=self._cursor)

    def _read_stage_or_option(self) -> None:
        words = self.words
        match words.keyword():
            case b"LOAD":
                if self._has_groups:
                    raise words.error("LOAD must come before GROUPBY")
                self.loads = True
                if words.accept(b"*"):
                    self._load_all = True
                else:
                    self._loaded.append(words.counted("LOAD"))
            case b"SCORER" if self.schema.version == 1:  # redis-py always sends it
                words.take("a name")
            case b"WITHCURSOR":
                self._cursor = self._read_cursor()
            case b"FILTER":
                self._makers.append(partial(self._filter, self._skip_expression()))
            case b"APPLY":
                position = self._skip_expression()
                if words.keyword("AS") != b"AS":
                    raise words.error("expected AS")
                self._makers.append(partial(self._apply, position, words.take("a name")))
            case b"LIMIT":
                self.read_limit()
            case b"SORTBY":
                keys = words.counted("SORTBY", 1)
                count = words.integer("MAX") if words.accept(b"MAX") else 0
                self._makers.append(partial(self._sort_by, keys, count))
            case b"GROUPBY":
                self._has_groups = True
                self._makers.append(partial(self._group_by, words.counted("GROUPBY"), self._read_reducers()))
            case option:
                self.read_option(option)

    def read_limit(self) -> None:
        self._has_limit = True
        self._makers.append(partial(Limit, self.words.integer("the offset"), self.words.integer("the count")))

    def _read_cursor(self) -> tuple[int, int]:
        count, idle_ms = CURSOR_ROWS, IDLE_MS_MAX
        while True:
            if self.words.accept(b"COUNT"):
                count = self.words.integer("COUNT", 1, RESULTS_MAX)
            elif self.words.accept(b"MAXIDLE"):
                idle_ms = min(self.words.integer("MAXIDLE", 1), IDLE_MS_MAX)  # as in Redis
            else:
                return count, idle_ms

    def _skip_expression(self) -> int:
        self.words.take("an expression", TEXT_BYTES_MAX)
        return self.words.at - 1

    def _read_reducers(self) -> list[tuple[bytes, Words, bytes]]:
        words, reducers = self.words, []
        while words.accept(b"REDUCE"):
            function = words.keyword("a reducer")
            if function not in (b"COUNT", b"FIRST_VALUE", *REDUCERS, *REDUCERS_WITH_NUMBER):
                raise words.error("this reducer is not supported")
            arguments = words.counted("REDUCE")
            listed = b",".join(word[:64].lstrip(b"@") for word in arguments.args[arguments.at :])
            name = (
                words.take("a name")
                if words.accept(b"AS")
                else b"__generated_alias" + (function + listed).lower()
            )
            reducers.append((function, arguments, name))
        return reducers

    def _resolve(self, name: bytes) -> bool:
        """Whether rows have this property at the current stage. Fields of the index are loaded on demand."""
        if name in self._computed or self._grouped:
            return name in self._computed
        if name not in self.columns and (name in self.fields or name == b"__key" or self._load_all):
            self.add_column(name, name)
        return name in self.columns

    def _is_loaded(self, name: bytes) -> bool:
        return name in self.columns and name not in self._computed

    def _expression(self, words: Words) -> Expression:
        """An expression, or a property's name, for which clients may leave out the `@`."""
        word = words.take("an expression")
        name = word.removeprefix(b"@")
        plain = (
            name in self.columns or name in self._computed or (NAME.fullmatch(name) and not word.isdigit())
        )
        if plain and self._resolve(name):
            return lambda row: row.get(name)
        return self._expressions.parse(words.at - 1)

    def _filter(self, position: int) -> Stage:
        return FilterRows(self._expressions.parse(position))

    def _apply(self, position: int, name: bytes) -> Stage:
        stage = Apply(self._expressions.parse(position), name)
        self._computed.add(name)
        return stage

    def _sort_by(self, listed: Words, count: int) -> Stage:
        keys = []
        while listed:
            keys.append((self._expression(listed), listed.descending()))
        return SortBy(tuple(keys), count or (sys.maxsize if self._has_limit else PAGE))

    def _group_by(self, listed: Words, reducers: list[tuple[bytes, Words, bytes]]) -> Stage:
        names = []
        while listed:
            names.append(listed.take("a property").removeprefix(b"@"))
            if not self._resolve(names[-1]):
                raise listed.error(f"Property {quoted(names[-1])} not loaded nor in pipeline")
        compiled = {name: self._reducer(function, arguments) for function, arguments, name in reducers}
        self._grouped, self._computed = True, {*names, *compiled}
        return GroupBy(tuple(dict.fromkeys(names)), tuple(compiled.items()))

    def _reducer(self, function: bytes, arguments: Words) -> Reducer:
        reducer: Reducer = aggregation.count
        if function == b"FIRST_VALUE":
            value = self._expression(arguments)
            by = self._expression(arguments) if arguments.accept(b"BY") else None
            reducer = partial(aggregation.first_value, value, by, by is not None and arguments.descending())
        elif function in REDUCERS_WITH_NUMBER:
            reduce, high = REDUCERS_WITH_NUMBER[function]
            reducer = partial(reduce, self._expression(arguments), arguments.number("the number", high))
        elif function != b"COUNT":
            reducer = partial(REDUCERS[function], self._expression(arguments))
        if arguments:
            arguments.take("an argument")
            raise arguments.error(f"{function.decode()} does not take this argument")
        return reducer
