"""JSON values in queries, on a real node. The oracle is Python on the same documents."""

import json
import random
import shlex
from collections import Counter

import pytest
from redis import Redis

from node.search.json_scalars import typed
from tests.support.oracle import NodeServer

NUMBERS = [0, -1.5, 5, 5.0, 9, 100, 2000, 1e21, None]
CHOICES = {
    "price": NUMBERS,
    "sold": [*NUMBERS, 0.1234567890123456, 2**53, 2**53 + 1],
    "active": [True, False, None],
    "label": ["9", "100", "0", "null", "false", "", None],
    "words": [[], [None], ["red", None], "red", None],
}
SCHEMA = (
    "$.price AS price NUMERIC SORTABLE INDEXMISSING $.words AS words TEXT INDEXMISSING"
    " $.active AS active TAG INDEXMISSING $.label AS label TAG INDEXMISSING"
)
# A path with a descent is loaded in steps, by other code.
SOURCES = ["@price", "$.sold", "$..sold", "@active", "$..active", "@label", "$..label"]


@pytest.fixture(scope="module")
def shop():
    chance, documents = random.Random(1), {}
    with NodeServer() as server, Redis(port=server.port, protocol=2, decode_responses=True) as client:

        def send(line):
            connection.send_command(*shlex.split(line))
            return connection.read_response()

        connection = client.connection_pool.get_connection()
        send(f"FT.CREATE i ON JSON SCHEMA {SCHEMA}")
        for number in range(160):  # each key twice, so that records are replaced
            key = f"k{number % 80:02}"
            documents[key] = {
                name: chance.choice(of) for name, of in CHOICES.items() if chance.random() < 0.8
            }
            send(f"JSON.SET {key} $ '{json.dumps(documents[key])}'")
            send("FT.SEARCH i * LIMIT 0 0")
        yield send, dict(sorted(documents.items()))


@pytest.mark.parametrize("source", SOURCES)
def test_stages_see_the_type_of_each_value(shop, source):
    send, documents = shop
    name = source.lstrip("@$.")
    stored = {key: each[name] for key, each in documents.items() if name in each}
    values = {key: value for key, value in stored.items() if value is not None}
    empty = [key for key in documents if key not in values]
    load = f"FT.AGGREGATE i * LOAD 4 @__key {source} AS x"

    def keys(stages):
        return [row[1] for row in send(f"{load} {stages}")[1:]]

    def kept(condition):
        return sorted(keys(f"FILTER '{condition}'"))

    def parsed(text):
        return text if text is None or name == "label" else json.loads(text)

    for direction in ("ASC", "DESC"):
        ordered = sorted(values, key=values.get, reverse=direction == "DESC") + empty
        pages = [keys(f"SORTBY 3 @x {direction} @__key LIMIT {offset} 30") for offset in (0, 30, 60, 90)]
        assert [key for page in pages for key in page] == ordered
    assert kept("@x") == [key for key in values if values[key]]
    assert kept("exists(@x)") == list(stored)
    assert kept("@x == NULL") == empty
    for bound in set(values.values()):
        literal = int(bound) if name == "active" else f'"{bound}"'
        assert kept(f"@x > {literal}") == [key for key in values if values[key] > bound]

    rows = send(load)
    assert {row[1]: parsed(row[3]) for row in rows[1:] if row[2:]} == stored
    assert send(f"{load} WITHCURSOR") == [rows, 0]
    groups = send(f"{load} GROUPBY 1 @x REDUCE COUNT 0")[1:]
    assert {parsed(row[1]): int(row[3]) for row in groups} == Counter(map(values.get, documents))
    (row,) = send(f"{load} GROUPBY 0 REDUCE COUNT_DISTINCT 1 @x REDUCE RANDOM_SAMPLE 2 @x 99")[1:]
    assert (int(row[1]), sorted(map(parsed, row[3]))) == (len(set(values.values())), sorted(values.values()))


def test_booleans_add_up_and_equal_their_texts(shop):
    send, documents = shop
    count = sum(each.get("active") is True for each in documents.values())
    assert send("FT.AGGREGATE i * GROUPBY 0 REDUCE SUM 1 @active AS n") == [1, ["n", str(count)]]
    assert send("""FT.AGGREGATE i * FILTER '@active == "true"'""")[0] == count


@pytest.mark.parametrize("name", ["price", "words", "active", "label"])
def test_null_and_an_empty_array_are_not_missing(shop, name):
    send, documents = shop
    found = send(f"FT.SEARCH i 'red ismissing(@{name})' NOCONTENT LIMIT 0 99")[1:]
    missing = [key for key, each in documents.items() if name not in each]
    assert sorted(found) == [key for key in missing if "red" in (documents[key].get("words") or ())]
    assert sorted(send(f"FT.SEARCH i ismissing(@{name}) NOCONTENT LIMIT 0 99")[1:]) == missing


@pytest.mark.parametrize("query", ["''", "' '", "@label:{none}"])
def test_empty_input_gives_no_rows(shop, query):
    send, _ = shop
    assert send(f"FT.SEARCH i {query}") == [0]
    assert send(f"FT.AGGREGATE i {query} GROUPBY 0 REDUCE COUNT 0") == [0]


def test_a_string_may_begin_with_the_mark():
    assert typed(b"\xff\xffnull") == b"\xffnull"


@pytest.mark.parametrize(
    "path",
    [
        "$[?(@.active==true)].name",
        "$..[?(@.active==true)].name",
        "$.pets[*][?(@.age!=1)].name",
        "$.owners[*,*][?(@.active)].name",
        "$name",
    ],
)
def test_the_path_of_an_index_means_what_it_did_in_0_12(shop, path):
    send, _ = shop
    pets = [{"name": "bob"}, {"name": "ann", "age": 2}]
    owners = {"first": {"name": "bob"}, "second": {"name": "ann", "active": True}}
    send(f"FT.CREATE old ON JSON PREFIX 1 old: SCHEMA {path} AS name TAG")
    send(f"JSON.SET old:1 $ '{json.dumps({'active': True, 'name': 'ann', 'pets': pets, 'owners': owners})}'")
    try:
        assert send("FT.SEARCH old @name:{ann} RETURN 1 name") == [1, "old:1", ["name", "ann"]]
        assert send("FT.SEARCH old @name:{bob}") == [0]
    finally:
        send("FT.DROPINDEX old")
        send("DEL old:1")
