"""Merging and aggregation, from the results of shards to the reply. SQLite is the oracle for pipelines."""

from __future__ import annotations

import random
import shlex
import sqlite3
from contextlib import closing
from typing import Any

import pytest

from node.engine.requests.reply import CommandError
from node.search import aggregation, merging, replies
from node.search.expressions import FUNCTIONS, OPERATORS
from node.search.query import ShardResult
from node.search.request_parser import parse_aggregate, parse_search
from node.search.schema_parser import parse_schema

SCHEMA = parse_schema(
    b"i SCHEMA t TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2".split()
)
_chance = random.Random(1)
TABLE = [
    (_chance.choice(["a", "ab", "b", "é", None]), _chance.choice([*range(-9, 30), None])) for _ in range(200)
]


def finish(steps: merging.Steps[Any]) -> Any:
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


def steps_of(pipeline: str, table: list[Any]) -> merging.Steps[Any]:
    plan = parse_aggregate(SCHEMA, [word.encode() for word in shlex.split(f"FT i * LOAD 2 t n {pipeline}")])
    hits = [(b"k", 0.0, None, tuple(None if v is None else str(v).encode() for v in row)) for row in table]
    return replies.aggregate_reply(
        plan, True, [ShardResult(len(part), part) for part in (hits[:70], hits[70:])]
    )


def rows_of(pipeline: str, table: list[Any] = TABLE) -> list[dict[bytes, Any]]:
    return [row[b"extra_attributes"] for row in finish(steps_of(pipeline, table))[b"results"]]


@pytest.mark.parametrize(
    ("pipeline", "sql"),
    [
        ("SORTBY 1 @n", "n FROM r ORDER BY n NULLS LAST LIMIT 10"),
        ("SORTBY 4 @t DESC @n ASC LIMIT 0 999", "t, n FROM r ORDER BY t DESC NULLS LAST, n NULLS LAST"),
        ("SORTBY 3 @n DESC @t MAX 20 LIMIT 15 9", "t, n FROM r ORDER BY n DESC, t NULLS LAST LIMIT 15, 5"),
        (
            "APPLY @n*2-1 AS m FILTER '@m>9 && @t==\"a\"' LIMIT 2 9",
            "n*2-1 m FROM r WHERE m>9 AND t='a' LIMIT 2, 9",
        ),
        ("SCORER TFIDF LIMIT 65 10", "t, n FROM r LIMIT 65, 10"),
        (
            "GROUPBY 1 @t REDUCE COUNT 0 AS c REDUCE SUM 1 n AS s REDUCE MIN 1 @n AS l REDUCE MAX 1 @n+1 AS h"
            " REDUCE AVG 1 @n AS a REDUCE COUNT_DISTINCT 1 @n AS d REDUCE FIRST_VALUE 4 @n BY @n DESC AS f"
            " SORTBY 1 @t",
            "t, count(*) c, sum(n) s, min(n) l, max(n+1) h, printf('%.12g', avg(n)) a, count(DISTINCT n) d,"
            " max(n) f FROM r GROUP BY t ORDER BY t NULLS LAST",
        ),
        ("GROUPBY 2 @t @n GROUPBY 0 REDUCE COUNT 0 AS c", "count(*) c FROM (SELECT DISTINCT t, n FROM r)"),
    ],
)
def test_a_pipeline_gives_the_rows_of_sql(pipeline: str, sql: str) -> None:
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE r (t TEXT, n INTEGER)")
        database.executemany("INSERT INTO r VALUES (?, ?)", TABLE)
        cursor = database.execute(f"SELECT {sql}")
        expected = [[None if value is None else str(value).encode() for value in row] for row in cursor]
    assert [
        [row.get(each[0].encode()) for each in cursor.description] for row in rows_of(pipeline)
    ] == expected


def test_lists_are_distinct_and_a_large_mean_does_not_spoil_the_deviation() -> None:
    table = [("a", 10**12 + 1), ("b", 10**12 + 3), ("a", 10**12 + 5), (None, None)]
    rows = rows_of("GROUPBY 0 REDUCE TOLIST 1 @t REDUCE STDDEV 1 @n AS s", table)
    assert rows == [{b"__generated_aliastolistt": (b"a", b"b"), b"s": b"2"}]


# @n is Thursday, 29 February 2024, 13:14:15 UTC, and @t is missing.
EXPRESSIONS = {
    "1+2*3-4/2-1": b"4", "2^3^2": b"512", "7%4": b"3", "-(1+1)": b"-2", "1/3": b"0.333333333333",
    "1||0&&0": b"1", "!(1<2)": b"0", '"10">9': b"1", '"10">="9"': b"0", "@t<=1": b"0", "@t!=1": b"1",
    "@t==@t": b"1", "@t+1": None, "exists(@t)": b"0", "abs(-2)": b"2", "ceil(1.5)": b"2",
    "log(0)": b"-inf", "log2(8)": b"3", "exp(1000)": b"inf", "sqrt(-1)": b"nan", 'upper("a")': b"A",
    'lower("A")': b"a", 'strlen("é")': b"2", 'startswith("abc","ab")': b"1", 'contains("abab","ab")': b"2",
    'substr("hello",1,3)': b"ell", 'concat("a",1)': b"a1", "timefmt(@n)": b"2024-02-29T13:14:15Z",
    'parsetime("2024-02-29 14:14:15+0100","%F %T%z")-@n': b"0", "@n-minute(@n)": b"15", "@n-hour(@n)": b"855",
    "timefmt(day(@n))": b"2024-02-29T00:00:00Z", "timefmt(month(@n))": b"2024-02-01T00:00:00Z",
    "year(@n)": b"2024", "year(inf)": None, "dayofweek(@n)": b"4", "dayofmonth(@n)": b"29",
    "dayofyear(@n)": b"59", "monthofyear(@n)": b"1", "1" + "+1" * 500: b"501", "1/0": b"nan",
    "floor(-1.5)": b"-2", 'geodistance("13.361389,38.115556",15.087269,37.502669)': b"166274.26",
    "geodistance(1,2,3)": None, 'geodistance("a,b",1,2)': None, "geodistance(0,0,0,inf)": None,
    'format("%s",@t)': b"(null)", "split(@t)": None, "to_number(@t)": None, "to_str(@t)": None,
    "case(@t,1,2)": b"2",
}  # fmt: skip


def test_every_function_and_operator_computes_its_value() -> None:
    found = {text: rows_of(f"APPLY '{text}' AS a", [(None, 1_709_212_455)])[0][b"a"] for text in EXPRESSIONS}
    assert found == EXPRESSIONS
    assert not [name for name in (*FUNCTIONS, *OPERATORS) if name.decode() not in " ".join(EXPRESSIONS)]


@pytest.mark.parametrize("stage", ["APPLY 1 AS a", "FILTER 1", "SORTBY 1 @n", "GROUPBY 0 REDUCE SUM 1 @n"])
def test_every_stage_lets_other_clients_run(stage: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merging, "STEP_S", 0)
    assert len(list(steps_of(stage, TABLE))) >= len(list(steps_of("", TABLE))) + len(TABLE) // 2


@pytest.mark.parametrize(
    ("module", "limit"),
    [(replies, "ROWS_MAX"), (replies, "RESULTS_MAX"), (aggregation, "COMPUTED_BYTES_MAX")],
)
def test_too_much_is_refused_and_not_cut_off(
    module: object, limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, limit, 199)
    with pytest.raises(CommandError, match="199"):
        rows_of("APPLY 1 AS a")


def test_too_many_matches_are_refused_even_if_hits_expired_before_they_were_loaded() -> None:
    plan = parse_aggregate(SCHEMA, b"FT i * GROUPBY 0 REDUCE COUNT 0".split())
    with pytest.raises(CommandError, match="500000 keys match"):
        finish(replies.aggregate_reply(plan, True, [ShardResult(500_000, [(b"k", 0.0, None, ())])]))


def test_stages_cannot_make_rows_wider_than_load_can() -> None:
    with pytest.raises(CommandError, match="at most 128 fields"):
        steps_of("LOAD * GROUPBY 200" + "".join(f" @f{number}" for number in range(200)), [])
    (stage,) = parse_aggregate(SCHEMA, (b"FT i * GROUPBY 200" + b" @t" * 200).split()).stages
    assert stage.names == (b"t",)


def test_a_string_cannot_double_until_the_memory_is_full() -> None:
    with pytest.raises(CommandError, match="concat exceeds"):
        rows_of("APPLY concat(@t,@t) AS t " * 60, [("a", 1)])


@pytest.mark.parametrize(
    ("words", "shards", "expected"),
    [
        ("'*=>[KNN 3 @v $q]'", "ad bc", "3abc"),
        ("'*=>[KNN 3 @v $q AS d]' SORTBY d DESC LIMIT 1 5", "ad bc", "3ba"),
        ("'*=>[KNN 3 @v $q]' SORTBY n", "ad bc", "3cba"),
        ("'@v:[VECTOR_RANGE 9 $q]=>{$AS:d}' SORTBY d DESC", "da cb", "4dcba"),
        ("* SORTBY n DESC", "da bc", "4bcda"),
        ("* SORTBY n DESC WITHSORTKEYS LIMIT 0 2", "da bc", "4b#7c#5"),
        ("* LIMIT 1 2", "da bc", "4ab"),
    ],
)
def test_shards_merge_into_one_order(words: str, shards: str, expected: str) -> None:
    hits = {"a": (1.0, None), "b": (2.0, 7.0), "c": (3.0, 5.0), "d": (4.0, 5.0)}
    plan = parse_search(SCHEMA, [w.encode() for w in shlex.split(f"FT i {words} NOCONTENT PARAMS 2 q abcd")])
    results = [ShardResult(2, [(key.encode(), *hits[key], ()) for key in keys]) for keys in shards.split()]
    total, *keys = finish(replies.search_reply(plan, False, results))
    assert f"{total}{b''.join(keys).decode()}" == expected


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ('format("%s is 100%% %s, %s", @t, @n / 2, lower(@n + "x"))', b"x, y;;z  is 100% 1.5, (null)"),
        ('format("none", @t)', b"none"),
        ("split(@t)", [b"x", b"y;;z"]),
        ('split(@t, ",;", " z")', [b"x", b"y"]),
        ('split(@t, "")', [b"x, y;;z"]),
        ('case(@n > 2, "high", to_number("x"))', b"high"),
        ('case("", to_number("x"), @n)', b"3"),
        ('to_number("4.50") + 1', b"5.5"),
        ('to_str(@n + 7) < "9"', b"1"),
    ],
)
def test_functions_of_text(expression: str, value: object) -> None:
    (row,) = rows_of(f"APPLY '{expression}' AS out", [("x, y;;z ", 3)])
    assert (list(row[b"out"]) if isinstance(value, list) else row[b"out"]) == value


@pytest.mark.parametrize(
    ("expression", "problem"),
    [
        ('format("%s %s", 1)', "Not enough arguments"),
        ('format("%d", 1)', "Unknown format specifier"),
        ('format("50%")', "Unknown format specifier"),
        ('format("%s%s", @t, @t)', "exceeds"),
        ("split(@t, @t)", "exceeds"),
        ("to_number(@t)", "cannot convert"),
        ("case(1, 2)", "must be 3"),
    ],
)
def test_functions_of_text_refuse(expression: str, problem: str) -> None:
    with pytest.raises(CommandError, match=problem):
        rows_of(f"APPLY '{expression}' AS out", [("x" * 40_000, 3)])


def test_a_row_is_in_the_group_of_each_item_of_a_list(monkeypatch: pytest.MonkeyPatch) -> None:
    pipeline = "APPLY split(@t) AS p GROUPBY 1 @p REDUCE SUM 1 @n AS s"
    rows = rows_of(pipeline, [("a,b", 1), ("b", 2), (",", 4), (None, 8)])
    assert {row[b"p"]: row[b"s"] for row in rows} == {b"a": b"1", b"b": b"3", None: b"12"}
    monkeypatch.setattr(aggregation, "COMPUTED_BYTES_MAX", 100_000)
    with pytest.raises(CommandError, match="computes more"):
        rows_of("APPLY split(@t) AS p APPLY @p AS q GROUPBY 2 @p @q", [("a," * 100, 1)])


def test_a_reducer_over_empty_lists_lets_other_clients_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(merging, "STEP_S", 0)
    plain, reduced = (
        len(list(steps_of(f"GROUPBY 0 {reducer}", [(",", 1)] * 200)))
        for reducer in ("", "REDUCE TOLIST 1 split(@t)")
    )
    assert reduced >= plain + 100


_SAMPLE = "APPLY 'split(\"a,a,a,a\")' AS p GROUPBY 1 @p REDUCE RANDOM_SAMPLE 2 @t 4 AS t "
_SPREAD = f"APPLY 'split(\"{','.join(map(str, range(40)))}\")' AS p "


@pytest.mark.parametrize(
    "pipeline",
    [
        _SAMPLE * 6,
        _SAMPLE * 2 + "APPLY @t AS u " * 10,
        _SAMPLE + _SPREAD + "GROUPBY 1 @p REDUCE FIRST_VALUE 1 @t",
        _SAMPLE * 2 + _SPREAD + "GROUPBY 1 @p REDUCE TOLIST 1 @t",
        _SAMPLE * 2 + _SPREAD + "GROUPBY 2 @p @t",
    ],
    ids=["sample", "apply", "first", "tolist", "group"],
)
def test_a_shared_list_counts_as_often_as_the_reply_would_have_it(
    pipeline: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aggregation, "COMPUTED_BYTES_MAX", 1_000_000)
    table = [("x" * 10_000, 1)]
    assert rows_of(_SAMPLE * 2 + _SPREAD, table)
    with pytest.raises(CommandError, match="computes more"):
        rows_of(pipeline, table)


@pytest.mark.parametrize(
    ("condition", "kept"),
    [('@t!="x" && to_number(@t)>1', [b"2"]), ('@t=="x" || to_number(@t)>1', [b"x", b"2"])],
)
def test_a_left_operand_that_decides_skips_the_right_one(condition: str, kept: list[bytes]) -> None:
    assert [row[b"t"] for row in rows_of(f"FILTER '{condition}'", [("x", 0), ("1", 0), ("2", 0)])] == kept


@pytest.mark.parametrize(
    "stage", ["GROUPBY 1 @x GROUPBY 0 REDUCE COUNT 0", "GROUPBY 0 REDUCE COUNT_DISTINCT 1 @x"]
)
def test_every_nan_is_the_same_value(stage: str) -> None:
    assert rows_of(f"APPLY @n*0 AS x {stage} AS c", [("a", "inf")] * 3) == [{b"c": b"1"}]
