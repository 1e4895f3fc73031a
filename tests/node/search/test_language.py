"""The parsers of the FT commands: what they produce, and where their errors point."""

from __future__ import annotations

import re
import shlex
from math import inf, nextafter

import pytest
from msgspec.structs import replace

from node.engine.requests.reply import CommandError
from node.search.query import And, Filter, Knn, Not, NumericRange, Or, TagMatch, TextMatch, VectorRange
from node.search.request_parser import CACHED_PLANS_MAX, PlanCache, parse_aggregate, parse_search
from node.search.schema_parser import parse_schema

VECTOR = "v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
SCHEMA = parse_schema(f"i SCHEMA t TAG number AS n NUMERIC x TEXT y TEXT {VECTOR}".encode().split())
A, B, C = (TagMatch(0, (tag,)) for tag in (b"a", b"b", b"c"))


def request(query: str, options: str = "PARAMS 6 q abcd five 5 odd a|b}*") -> list[bytes]:
    return [word.encode() for word in ("FT", "i", query, *shlex.split(options))]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (" ( * ) | @t:{a}", None),
        ("@t:{a} @t:{b} | @t:{c}", Or((And((A, B)), C))),
        ("-@t:{a} (@t:{b}|@t:{c}) *", And((Not(A), Or((B, C))))),
        (
            r'@t:{ new york | a\|b\\ | "x}" | é\  | pre* }',
            TagMatch(0, (b"new york", b"a|b\\", b"x}", "é ".encode()), (b"pre",)),
        ),
        ("@t:{$odd}", TagMatch(0, (b"a|b}*",))),
        ("@t:{$odd $odd | x $odd y }", TagMatch(0, (b"a|b}* a|b}*", b"x a|b}* y"))),
        ("@t:{under  $5 | $odd z*}", TagMatch(0, (b"under  $5",), (b"a|b}* z",))),
        ("@n:[(1 $five]", NumericRange(1, nextafter(1, inf), 5)),
        ("@n:[-INF (1e3]", NumericRange(1, -inf, nextafter(1000, 0))),
        ("@n:[(inf +inf]", NumericRange(1, inf, -inf)),
        ("@n:[5]", NumericRange(1, 5, 5)),
        ("@n>=5", NumericRange(1, 5, inf)),
        ("@n != 5", Not(NumericRange(1, 5, 5))),
        ('@x:("my-index" -b*)', And((TextMatch(2, b"my-index"), Not(TextMatch(2, b"b", True))))),
        ("@x:a b", And((TextMatch(2, b"a"), Or((TextMatch(2, b"b"), TextMatch(3, b"b")))))),
    ],
)
def test_a_query_means_what_dialect_2_says(text: str, expected: Filter | None) -> None:
    """test_full_text.py has the words of version 2."""
    schemas = [replace(SCHEMA, version=1), *[SCHEMA] * ("@x" not in text)]
    assert all(parse_search(schema, request(text)).query.filter == expected for schema in schemas)


@pytest.mark.parametrize(
    ("text", "nearest", "name"),
    [
        ("@t:{a}=>[knn 3 @v $q]", Knn(4, 3, 10), b"__v_score"),
        ("(@t:{a}) => [KNN $five @v $q EF_RUNTIME $five AS d]", Knn(4, 5, 5), b"d"),
        ("@t:{a}=>[KNN 1 @v $q]=>{$EF_RUNTIME: 7; $YIELD_DISTANCE_AS: d}", Knn(4, 1, 7), b"d"),
        (
            "(@v:[VECTOR_RANGE .5 $q]=>{$yield_distance_as: d; $EPSILON: 1} @t:{a})",
            VectorRange(4, 0.5, 1),
            b"d",
        ),
    ],
)
def test_a_vector_clause_keeps_its_options(text: str, nearest: Knn | VectorRange, name: bytes) -> None:
    plan = parse_search(SCHEMA, request(text))
    query = plan.bind(request(text))
    assert (query.filter, query.nearest, query.vector, plan.columns[0].name) == (A, nearest, b"abcd", name)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("-^", "expected @field"),
        ("@t:{a} ^@number:[1 2]", "Unknown field 'number'"),
        ("@t:^[1 2]", "a TAG field takes"),
        ("@t:{a^", "expected '}'"),
        ("@t:{a|^}", "expected a tag"),
        ("@t:{^''}", "INDEXEMPTY"),
        ("@n:[1 ^nan]", "expected a number"),
        ("@n:[^$no 1]", "No such parameter 'no'"),
        ('@x:^"a', "closing quote"),
        ("@t:{" + "*abcdef|" * 40 + "^*a}", "exceed 256 bytes"),
        ("%%fix^%", "expected '%%'"),
        ("^@x|t:a", "only TEXT fields"),
        ("^ismissing(@t)", "INDEXMISSING"),
        ("a=>{$phonetic: ^true}", "not supported"),
        ("a^)", "expected the end"),
        ("*=>[KNN ^10001 @v $q]", "from 1 to 10000"),
        ("*=>[KNN 1 ^@t $q]", "needs a VECTOR"),
        ("*=>[KNN 1 @v $q ^AS t]", "already has this name"),
        ("*=>[KNN 1 @v $q HYBRID_POLICY ^ANY]", "not supported"),
        ("^a | @v:[VECTOR_RANGE 1 $q]", "inside a union"),
        ("^-(a @v:[VECTOR_RANGE 1 $q])", "negating"),
        ("@v:[VECTOR_RANGE 1 $q]=>[KNN 1 @v ^$q]", "more than one"),
        ("(" * 65 + "^" + "(" * 9_000, "64 levels"),
        ("@n>1 " * 256 + "^@n>1", "256 terms"),
        ("@t:{" + "a|" * 1_024 + "^a}", "1024 tags"),
    ],
    ids=lambda value: value[:30],
)
def test_an_error_in_a_query_names_the_offset(text: str, problem: str) -> None:
    with pytest.raises(CommandError, match=f"offset {text.index('^')} of the query.*{re.escape(problem)}"):
        parse_search(SCHEMA, request(text.replace("^", "")))


@pytest.mark.parametrize(
    "line",
    [
        *("create i ^SCHEMA", "create i ON ^SET", "create i PREFIX ^9 a", "create i ^TEMPORARY 1"),
        *(
            "create i SCHEMA a ^GEOSHAPE",
            "create i SCHEMA a TAG b AS ^a TAG",
            "create i SCHEMA a TAG ^NOSTEM",
        ),
        *(
            "create i SCHEMA a TEXT WEIGHT ^-2",
            "create i SCHEMA a TAG SEPARATOR ^ab",
            "create i LANGUAGE ^chinese",
        ),
        *("create i SCHEMA v VECTOR FLAT 2 TYPE ^FLOAT8", "create i SCHEMA v VECTOR FLAT 2 ^M 4"),
        *("create i SCHEMA v VECTOR HNSW 2 DIM ^0", "create i SCHEMA v VECTOR HNSW 2 DIM ^4"),
        *(
            "search i * SCORER ^HAMMING",
            "search i * DIALECT ^5",
            "search i * LIMIT 0 ^10001",
            "search i * SORTBY ^v",
        ),
        *("search i * PARAMS 1 ^a", "search i * PARAMS 4 a 1 ^a 2", "search i * RETURN 2 a ^AS"),
        *(
            "aggregate i * WITHCURSOR COUNT ^0",
            "aggregate i * FILTER ^@nothing",
            "aggregate i * APPLY ^abs(1,2) AS a",
        ),
        *("aggregate i * GROUPBY 1 @t SORTBY 1 ^@n", "aggregate i * GROUPBY 0 REDUCE COUNT 1 ^@n"),
        *("aggregate i * GROUPBY 0 REDUCE ^HLL 0", "aggregate i * GROUPBY 0 ^LOAD *"),
        *(
            "aggregate i * FILTER ^" + "!" * 5_000,
            "aggregate i * FILTER ^1" + "+1" * 512,
            "search i ^" + "a" * 20_000,
        ),
    ],
    ids=lambda value: value[:50],
)
def test_an_error_in_a_command_names_the_argument(line: str) -> None:
    args = line.replace("^", "").encode().split()
    parsers = {
        b"create": lambda _, args: parse_schema(args[1:]),
        b"search": parse_search,
        b"aggregate": parse_aggregate,
    }
    with pytest.raises(CommandError, match=rf"argument {line.partition('^')[0].count(' ')}\b"):
        parsers[args[0]](SCHEMA, args)


def test_a_plan_is_reused_only_if_nothing_but_the_vector_differs() -> None:
    cache, text = PlanCache(parse_search), "@t:{$t}=>[KNN 1 @v $q]"
    plan = cache.plan(SCHEMA, request(text, "PARAMS 4 t a q 1111"))
    again = request(text, "PARAMS 4 t a q 2222")
    assert cache.plan(SCHEMA, again) is plan
    assert plan.bind(again).vector == b"2222"
    with pytest.raises(CommandError, match="has 3 bytes, but the field needs 4"):
        plan.bind(request(text, "PARAMS 4 t a q 222"))
    other = request(text, "PARAMS 4 t b q 2222")
    assert cache.plan(SCHEMA, other).query.filter == B
    recreated = parse_schema(f"i SCHEMA {VECTOR} t TAG".encode().split())
    assert cache.plan(recreated, other).query.filter == TagMatch(1, (b"b",))
    for both in ("1111", "2222"):
        plan = cache.plan(SCHEMA, request("@t:{$q}=>[KNN 1 @v $q]", f"PARAMS 2 q {both}"))
        assert plan.query.filter == TagMatch(0, (both.encode(),))


@pytest.mark.parametrize(
    "options",
    [
        *(
            "",
            "VERBATIM",
            "NOSTOPWORDS",
            "LANGUAGE german",
            "DIALECT 1",
            "INFIELDS 1 y",
            "SORTBY n",
            "SLOP 1",
        ),
        *("INORDER", "INKEYS 1 k", "FILTER n 1 2", "HIGHLIGHT", "WITHSCORES LIMIT 5 5 RETURN 1 x"),
    ],
)
def test_a_plan_that_served_other_words_equals_a_fresh_one(options: str) -> None:
    stemless = parse_schema(b"i STOPWORDS 1 red SCHEMA n NUMERIC x TEXT NOSTEM y TEXT NOINDEX".split())
    texts = ("shoe", "Red  SHOES", "the", "the | of", "a|running |ÄPFEL", "the shoes", "w ismissing", "x y|z")
    cache, queries = PlanCache(parse_search), [*texts, *(f"@{f}:({text})" for text in texts for f in "xy")]
    for schema in (SCHEMA, stemless, replace(SCHEMA, synonyms=((b"g", (b"shoes", b"boots")),))):
        for args in [request(query, options) for query in queries * 2]:
            served, fresh = cache.plan(schema, args), parse_search(schema, args)
            assert replace(served, marking=None) == replace(fresh, marking=None), args
            assert fresh.marking is None or served.wording is None


def test_other_words_are_not_parsed_again() -> None:
    parsed: list[bytes] = []
    cache = PlanCache(lambda schema, args: parsed.append(args[2]) or parse_search(schema, args))
    for query in ("red", "red shoes", "blue|hat", "@x:(red)", "@x:(blue | hat)", "red -hat"):
        cache.plan(SCHEMA, request(query, "LIMIT 0 5"))
    assert parsed == [b"red", b"@x:(red)", b"red -hat"]


def test_distinct_queries_do_not_fill_the_memory() -> None:
    cache = PlanCache(parse_search)
    plans = [cache.plan(SCHEMA, request(f"@n>{n}", "")) for n in range(CACHED_PLANS_MAX + 1)]
    assert cache.plan(SCHEMA, request("@n>1", "")) is plans[1]
    assert cache.plan(SCHEMA, request("@n>0", "")) is not plans[0]
