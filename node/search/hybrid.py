"""FT.HYBRID: parses it into a search for words and one for vectors, and fuses their results."""

from __future__ import annotations

import time
from typing import Final, NamedTuple

from msgspec.structs import replace

from node.engine.requests.reply import CommandError, Reply
from node.engine.requests.steps import Steps
from node.search.aggregation import ROWS_MAX, Limit, Run, aggregate
from node.search.cursors import Cursor, Cursors
from node.search.expressions import Row
from node.search.merging import Pace, drain, sort
from node.search.query import Hit, Knn, Query, ShardResult, VectorRange
from node.search.query_parser import NEIGHBOURS_MAX
from node.search.replies import as_texts, flat, merged, row_of
from node.search.request_parser import PAGE, RESULTS_MAX, SCORE, Pipeline, Plan
from node.search.schema import Schema, VectorField
from node.search.schema_parser import EF_MAX
from node.search.text_parser import NEEDS_VERSION_2
from node.search.words import TEXT_BYTES_MAX, Words

KEY: Final = b"__key"
_YIELD: Final = b"YIELD_SCORE_AS"
_FIRST_PAGE: Final = Limit(0, PAGE)
_OPTIONS: Final = frozenset(
    b"YIELD_SCORE_AS COMBINE LOAD FILTER APPLY LIMIT SORTBY GROUPBY WITHCURSOR PARAMS TIMEOUT DIALECT"
    b" ALLSHARDS SOMESHARDS".split()
)


class Fusion(NamedTuple):
    """COMBINE. RRF adds 1 / (constant + rank) of both searches; LINEAR weighs their scores."""

    linear: bool = False
    window: int = 20
    constant: float = 60
    weights: tuple[float, float] = (0.3, 0.7)


class HybridPlan(NamedTuple):
    """Attributes:
    sides: the search for words, and that for vectors. The first has the stages.
    score_names: those of both sides' scores, if the request wants them, and of the fused score.
    hidden: the properties that stages may use but the reply leaves out.
    """

    sides: tuple[Plan, Plan]
    metric: str
    fusion: Fusion
    score_names: tuple[bytes | None, bytes | None, bytes]
    hidden: tuple[bytes, ...]
    page: Limit


class HybridParser(Pipeline):
    """`plan_both` parses a whole FT.HYBRID command, or raises a CommandError that names the position."""

    def __init__(self, schema: Schema, args: list[bytes]) -> None:
        words = Words(args, 2)
        if words.keyword("SEARCH") != b"SEARCH":
            raise words.error("expected SEARCH")
        if schema.version == 1:
            raise CommandError(f"ERR FT.HYBRID {NEEDS_VERSION_2}")
        super().__init__(schema, args, 3)
        self._has_limit = True  # the page is cut after the last stage
        self._page = _FIRST_PAGE
        self._score_names: list[bytes | None] = [None, None, None]

    def plan_both(self) -> HybridPlan:
        words = self.words
        while (option := words.keyword("VSIM")) != b"VSIM":
            if option == b"SCORER":
                self.read_option(option)
            elif option == _YIELD:
                self._score_names[0] = words.take("a name")
            else:
                raise words.error("expected SCORER, YIELD_SCORE_AS or VSIM")
        field = self.fields.get(words.take("a field").removeprefix(b"@"))
        if not isinstance(field, VectorField):
            raise words.error("VSIM needs a VECTOR field")
        vector_position = words.at
        vector = words.take("the vector", 1 << 20)
        nearest = self._read_nearest(field)
        vector_filter = b"*"
        while True:
            if words.accept(_YIELD):
                self._score_names[1] = words.take("a name")
            elif vector_filter == b"*" and words.accept(b"FILTER"):
                vector_filter, exact = self._read_filter()
                nearest = replace(nearest, exact=exact) if isinstance(nearest, Knn) else nearest
            else:
                break
        fusion = self._read_fusion() if words.accept(b"COMBINE") else Fusion()
        text_name, vector_name, name = self._score_names
        self._computed |= {KEY, SCORE, *filter(None, self._score_names)}
        plan = self.parse()
        filter_parser = self.parser.with_text(vector_filter)
        matching = filter_parser.parse()
        if self.parser.nearest or filter_parser.nearest or self.scores:
            raise CommandError("ERR FT.HYBRID does not support ADDSCORES, or vector clauses in a query")
        if plan.cursor and (plan.stages or self._page is not _FIRST_PAGE):
            raise CommandError("ERR with WITHCURSOR, FT.HYBRID fuses nothing, and takes no stage or LIMIT")
        if vector.startswith(b"$"):
            vector_position = self.parameters.positions.get(vector[1:], vector_position)
        hidden = [each for each in (KEY, SCORE) if self.loads and each not in self.columns]
        plan = replace(plan, columns=tuple(each for each in plan.columns if each.name != SCORE))
        by_words = replace(plan, query=replace(plan.query, limit=fusion.window, scorer=self.scorer))
        if isinstance(nearest, Knn):
            nearest = replace(nearest, count=min(nearest.count, fusion.window))
        limit = nearest.count if isinstance(nearest, Knn) else fusion.window
        query = Query(
            matching, nearest, limit=limit, load=plan.query.load, marks_types=plan.query.marks_types
        )
        by_vector = replace(plan, query=query, vector_position=vector_position, vector_field=field)
        names = text_name, vector_name, name or SCORE
        hidden += [SCORE] * (name not in (None, SCORE) and SCORE not in self.columns)
        if self._grouped:  # a group has only the properties that the request names
            hidden = []
        return HybridPlan((by_words, by_vector), field.metric, fusion, names, tuple(hidden), self._page)

    def read_limit(self) -> None:
        self._page = Limit(
            self.words.integer("the offset", 0, ROWS_MAX), self.words.integer("the count", 0, RESULTS_MAX)
        )

    def add_column(self, source: bytes, name: bytes) -> None:
        if source == SCORE != name:
            raise CommandError("ERR LOAD cannot rename the score; use YIELD_SCORE_AS")
        super().add_column(KEY if source == SCORE else source, name)  # notes that LOAD has named the score

    def _read_nearest(self, field: VectorField) -> Knn | VectorRange:
        position = self.schema.fields.index(field)
        count, ef, radius, epsilon = PAGE, field.ef_runtime, None, field.epsilon
        method = next((each for each in (b"KNN", b"RANGE") if self.words.accept(each)), None)
        pairs = None if method is None else self.words.counted(method.decode())
        while pairs:
            match method, pairs.keyword():
                case b"KNN", b"K":
                    count = pairs.integer("K", 1, NEIGHBOURS_MAX)
                case b"KNN", b"EF_RUNTIME":
                    ef = pairs.integer("EF_RUNTIME", 1, EF_MAX)
                case b"RANGE", b"RADIUS":
                    radius = pairs.number("RADIUS")
                case b"RANGE", b"EPSILON":
                    epsilon = pairs.number("EPSILON")
                case _, b"YIELD_SCORE_AS":
                    self._score_names[1] = pairs.take("a name")
                case _:
                    raise pairs.error("this option is not supported here")
        if method == b"RANGE" and radius is None:
            raise self.words.error("RANGE needs a RADIUS")
        return Knn(position, count, ef) if radius is None else VectorRange(position, radius, epsilon)

    def _read_filter(self) -> tuple[bytes, bool]:
        """The query, and whether to measure every key that matches it. A count may come first."""
        words, exact = self.words, False
        first = words.take("a query", TEXT_BYTES_MAX)
        if not first.isdigit() or not words or words.args[words.at][:32].upper() in _OPTIONS:
            return first, exact
        words.at -= 1
        listed = words.counted("FILTER", 1)
        query = listed.take("a query", TEXT_BYTES_MAX)
        while listed:
            option = listed.keyword()
            if option == b"BATCH_SIZE":
                listed.integer("BATCH_SIZE", 1)  # a hint: the filter is applied during the search
            elif option == b"POLICY" and (policy := listed.keyword()) in (b"ADHOC", b"ADHOC_BF", b"BATCHES"):
                exact = policy != b"BATCHES"
            else:
                raise listed.error("not supported; expected POLICY ADHOC, POLICY BATCHES or BATCH_SIZE")
        return query, exact

    def _read_fusion(self) -> Fusion:
        method = self.words.keyword("RRF or LINEAR")
        if method not in (b"RRF", b"LINEAR"):
            raise self.words.error("not supported; expected RRF or LINEAR")
        fusion, pairs = Fusion(method == b"LINEAR"), self.words.counted(method.decode())
        while pairs:
            match method, pairs.keyword():
                case _, b"WINDOW":
                    fusion = fusion._replace(window=pairs.integer("WINDOW", 1, RESULTS_MAX))
                case b"RRF", b"CONSTANT":
                    fusion = fusion._replace(constant=pairs.number("CONSTANT"))
                case b"LINEAR", b"ALPHA":
                    fusion = fusion._replace(weights=(pairs.number("ALPHA"), fusion.weights[1]))
                case b"LINEAR", b"BETA":
                    fusion = fusion._replace(weights=(fusion.weights[0], pairs.number("BETA")))
                case _, b"YIELD_SCORE_AS":
                    self._score_names[2] = pairs.take("a name")
                case _:
                    raise pairs.error("this option is not supported here")
        if self.words.accept(_YIELD):
            self._score_names[2] = self.words.take("a name")
        return fusion


def hybrid_reply(plan: HybridPlan, maps: bool, started_s: float, *results: list[ShardResult]) -> Steps[Reply]:
    """The reply from all shards' results of both searches. `started_s` is from `time.monotonic`."""
    fusion, pace = plan.fusion, Pace()
    found: dict[bytes, Row] = {}
    fused: dict[bytes, float] = {}
    for side, side_plan in enumerate(plan.sides):
        _, hits = yield from merged(side_plan, results[side])
        for rank, hit in enumerate(drain(hits), 1):
            key = hit[0]
            score = _score(plan, side, hit)
            if key not in found:
                found[key], fused[key] = row_of(side_plan, hit), 0.0
            fused[key] += fusion.weights[side] * score if fusion.linear else 1 / (fusion.constant + rank)
            if name := plan.score_names[side]:
                found[key][name] = score
            found[key] |= {KEY: key, SCORE: fused[key], plan.score_names[2]: fused[key]}
            if pace.due():
                yield
    keys = yield from sort(list(found), lambda key: (-fused[key], key), len(found))
    run = Run()  # counts the computed values until the reply is complete
    rows = yield from aggregate([found.pop(key) for key in keys], plan.sides[0].stages, run)
    total, items = len(rows), list[Reply]()
    for row in drain((yield from plan.page(rows, run))):
        for name in plan.hidden:
            row.pop(name, None)
        yield from as_texts(row, pace)
        items.append(row if maps else flat(row))
    reply: dict[bytes, Reply] = {b"total_results": total, b"results": items, b"warnings": ()}
    reply[b"execution_time"] = (time.monotonic() - started_s) * 1000
    return reply if maps else flat(reply)


def hybrid_cursors_reply(
    plan: HybridPlan, maps: bool, cursors: Cursors, owner: tuple[object, ...], *results: list[ShardResult]
) -> Steps[Reply]:
    """The reply with WITHCURSOR: a cursor over the rows of each search, or 0 if it has none."""
    filled, pace = [], Pace()
    for side, side_plan in enumerate(plan.sides):
        assert side_plan.cursor is not None
        filled.append(Cursor(owner, *side_plan.cursor))
        _, hits = yield from merged(side_plan, results[side])
        for hit in drain(hits):
            score = _score(plan, side, hit)
            filled[-1].add({**row_of(side_plan, hit), KEY: hit[0], plan.score_names[side] or SCORE: score})
            if pace.due():
                yield
    first = cursors.keep(filled[0])
    try:
        reply: dict[bytes, Reply] = {b"SEARCH": first, b"VSIM": cursors.keep(filled[1]), b"warnings": ()}
    except CommandError:
        if first:
            cursors.take(owner, first)
        raise
    return reply if maps else flat(reply)


def _score(plan: HybridPlan, side: int, hit: Hit) -> float:
    """The score of the words, or the similarity: 1 for the same vector, and less for a distant one."""
    if side == 0:
        return float(hit[2] or 0)
    return 1 / (1 + hit[1]) if plan.metric == "L2" else 1 - hit[1] / 2
