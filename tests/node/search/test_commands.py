"""The FT commands on a real node, as redis-py's ft() sends and reads them."""

from __future__ import annotations

import string
import struct
from collections.abc import Iterator
from typing import Any

import pytest
from redis import Redis
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest, Desc
from redis.commands.search.field import NumericField, TagField, TextField, VectorField
from redis.commands.search.index_definition import IndexDefinition, IndexType
from redis.commands.search.query import Query
from redis.exceptions import NoPermissionError, ResponseError

from tests.support.oracle import NodeServer

VECTOR = {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"}
ORIGIN = {"q": struct.pack("<2f", 0, 0)}
# Without a protocol, redis-py speaks RESP3 and converts the replies to the same objects.
PROTOCOLS = pytest.mark.parametrize("client", [2, None], indirect=True)


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    with NodeServer() as server:
        yield server.port


@pytest.fixture
def client(port: int, request: pytest.FixtureRequest) -> Iterator[Redis]:
    with Redis(port=port, protocol=getattr(request, "param", 2)) as client:
        fields = [
            TagField("brand"),
            NumericField("cents", as_name="price", sortable=True),
            TextField("title"),
        ]
        definition = IndexDefinition(prefix=["item:"])
        client.ft("i").create_index([*fields, VectorField("v", "HNSW", VECTOR)], definition=definition)
        for n in range(6):
            item = {"brand": "xy"[n % 2], "cents": n, "title": f"Red shoe {n}", "v": struct.pack("<2f", n, 0)}
            client.hset(f"item:{n}", mapping=item)
        yield client
        for name in client.execute_command("FT._LIST"):
            client.ft(name).dropindex(delete_documents=True)


def test_a_sharp_s_is_no_double_s(client: Redis) -> None:
    for number, brand in enumerate(("Groß", "Gross", "GRO\u1e9e")):
        client.hset(f"item:{number}", "brand", brand)
    found = [client.ft("i").search(f"@brand:{{{each}}}").total for each in ("gross", "groß")]
    assert found == [1, 2]


@PROTOCOLS
def test_redis_py_reads_searches(client: Redis) -> None:
    search = client.ft("i").search
    knn = Query("(@brand:{x} @price:[1 9])=>[KNN 5 @v $q AS d]").return_fields("d", "price", "missing")
    assert [(doc.id, doc.d, doc.price) for doc in search(knn, ORIGIN).docs] == [
        ("item:2", "4", "2"),
        ("item:4", "16", "4"),
    ]
    (doc,) = search(Query("*=>[KNN 1 @v $q]"), ORIGIN).docs
    assert (doc["__v_score"], doc.cents, doc.title) == ("0", "0", "Red shoe 0")
    page = search(Query('"red shoe"').sort_by("price", asc=False).paging(1, 2).no_content())
    assert (page.total, [doc.id for doc in page.docs]) == (6, ["item:4", "item:3"])
    near = Query("@v:[VECTOR_RANGE 4 $q]=>{$YIELD_DISTANCE_AS: d}").sort_by("d", asc=False)
    assert [doc.d for doc in search(near, ORIGIN).docs] == ["4", "1", "0"]
    counted = search(Query("-@brand:{x}").paging(0, 0))
    assert (counted.total, counted.docs) == (3, [])


@PROTOCOLS
def test_redis_py_reads_aggregations_and_info(client: Redis) -> None:
    request = AggregateRequest("*").group_by("@brand", reducers.sum("@price").alias("s")).sort_by(Desc("@s"))
    assert client.ft("i").aggregate(request).rows == [
        [b"brand", b"y", b"s", b"9"],
        [b"brand", b"x", b"s", b"6"],
    ]
    (row,) = client.ft("i").aggregate(AggregateRequest("*").load().filter("@price > 4")).rows
    assert b"Red shoe 5" in row
    info = client.ft("i").info()
    assert (info["index_name"], info["num_docs"], info["state"]) == ("i", 6, "ready")
    words = [word if isinstance(word, str) else word.decode() for word in info["attributes"][1]]
    assert words == ["identifier", "cents", "attribute", "price", "type", "NUMERIC", "SORTABLE"]


def test_json_documents_return_their_text_or_paths(client: Redis) -> None:
    fields = [
        TagField("$.tags[*]", as_name="tag", separator=";"),
        VectorField("$.v", "FLAT", VECTOR, as_name="v"),
    ]
    client.ft("j").create_index(fields, definition=IndexDefinition(index_type=IndexType.JSON))
    client.json().set("doc", "$", {"tags": ["a,b", "c"], "v": [3, 4]})
    assert client.ft("j").search("@tag:{a,b}").docs[0].json == '{"tags":["a,b","c"],"v":[3,4]}'
    query = (
        Query("*=>[KNN 1 @v $q AS d]").return_fields("d", "tag", "id").return_field("$.v", as_field="point")
    )
    (doc,) = client.ft("j").search(query, ORIGIN).docs
    assert (doc.d, doc.tag, doc.point) == ("25", "a,b", "[3,4]")
    assert client.ft("j").search(Query("*").return_field(".v", as_field="point")).docs[0].point == "[3,4]"


def test_errors_have_the_words_that_clients_match(client: Redis) -> None:
    with pytest.raises(ResponseError, match="Index already exists"):
        client.ft("i").create_index([TagField("a")])
    with pytest.raises(ResponseError, match=r"Index with name 'no' not found.*Unknown index name"):
        client.ft("no").info()
    with pytest.raises(ResponseError, match="the only option is DD"):
        client.execute_command("FT.DROPINDEX", "i", "KEEPDOCS")
    with pytest.raises(ResponseError, match=r"NaN|finite"):
        client.ft("i").search("*=>[KNN 1 @v $q]", {"q": struct.pack("<2f", float("nan"), 0)})


def test_a_long_aggregation_ends_with_its_own_error_or_the_timeout(client: Redis) -> None:
    client.eval("for n = 6, 999 do redis.call('HSET', 'item:' .. n, 'cents', n) end", 0)
    with pytest.raises(ResponseError, match="the time format"):
        client.execute_command("FT.AGGREGATE", "i", "*", "FILTER", "timefmt(@price, '%99Y')")
    with pytest.raises(ResponseError, match=r"(?i)timeout"):
        client.execute_command("FT.AGGREGATE", "i", "*", "FILTER", "1" + "+1" * 500, "TIMEOUT", 20)


def test_transactions_and_scripts_find_their_own_writes(client: Redis) -> None:
    with client.pipeline() as both:
        both.hset("item:9", "brand", "z").execute_command("FT.SEARCH", "i", "@brand:{z}", "RETURN", 0)
        assert both.execute() == [1, [1, b"item:9"]]
    script = """redis.call('HSET', KEYS[1], 'brand', 'z')
        return redis.call('FT.AGGREGATE', 'i', '@brand:{z}', 'GROUPBY', 0, 'REDUCE', 'COUNT', 0, 'AS', 'n')"""
    assert client.eval(script, 1, "item:8") == [1, [b"n", b"2"]]


@pytest.mark.parametrize(
    ("rules", "reads", "deletes"),
    [
        (["~item:*"], True, True),
        (["%R~it*"], True, False),
        (["%W~*"], False, False),
        (["~item:1*", "~item:", "~item:?", "~item:\\*"], False, False),
        (["(+get ~*)"], False, False),
        (["(+@search %R~item:*)"], True, False),
    ],
)
def test_a_user_needs_access_to_the_whole_prefix(
    client: Redis, port: int, rules: list[str], reads: bool, deletes: bool
) -> None:
    client.execute_command("ACL", "SETUSER", "u", "reset", "on", ">p", "+@search", "+eval", *rules)
    client.acl_log_reset()
    with Redis(port=port, username="u", password="p", protocol=2) as user:

        def allowed(*words: Any) -> bool:
            try:
                user.execute_command(*words)
            except NoPermissionError:
                return False
            return True

        assert user.execute_command("FT._LIST") == [b"i"] * reads
        for line in (
            "FT.SEARCH i *",
            "FT.AGGREGATE i *",
            "FT.INFO i",
            "FT.CREATE k PREFIX 1 item: SCHEMA a TAG",
        ):
            assert allowed(*line.split()) == reads, line
        assert allowed("EVAL", "return redis.call('FT.SEARCH', 'i', '*')", 0) == reads
        assert not allowed("FT.CREATE", "wider", "PREFIX", 2, "item:", "secret:", "SCHEMA", "a", "TAG")
        assert allowed("FT.DROPINDEX", "i", "DD") == deletes
    assert client.exists("item:0") != deletes
    assert "item:* secret:*" in [entry["object"] for entry in client.acl_log()]


@pytest.mark.parametrize("on_json", [False, True])
@pytest.mark.parametrize("separator", [*(string.punctuation.replace("_", "")), " "])
def test_an_escaped_separator_is_part_of_the_word(client: Redis, separator: str, on_json: bool) -> None:
    word = f"mem\\{separator}ann"
    texts = {"a": word, "b": f"{word}\\{separator}marie", "c": "mem ann", "d": f"x {word.upper()}. y"}
    kind, path = ("JSON", "$.p") if on_json else ("HASH", "p")
    client.execute_command("FT.CREATE", "e", "ON", kind, "PREFIX", 1, "e:", "SCHEMA", path, "AS", "p", "TEXT")
    for name, text in texts.items():
        client.json().set(f"e:{name}", "$", {"p": text}) if on_json else client.hset(f"e:{name}", "p", text)

    def found(query: str, **parameters: str) -> str:
        return "".join(sorted(doc.id[2:] for doc in client.ft("e").search(Query(query), parameters).docs))

    assert found(f"@p:{word}") == found(f'@p:"{word}"') == found(word) == found("@p:$w", w=word) == "ad"
    assert found(f"@p:{word}*") == "abd"
    assert found(f"@p:{word}\\{separator}*") == "b"
    assert found(f'@p:"x {word} y"') == "d"
    assert found("@p:ann") == "c"
