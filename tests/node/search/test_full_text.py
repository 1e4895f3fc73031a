"""Words, scores, hybrid search and the commands around them, on a server and on a cluster."""

import re
import shlex
import struct
from itertools import product

import msgspec
import pytest
import trio

from client.connection import Connection
from client.resp import ErrorReply, encode_command
from client.topology import Address
from node.search.catalog import Definition
from node.search.cursors import CURSORS_MAX
from node.search.local_index import LocalIndex
from node.search.schema import decode_schema, encode_schema
from node.search.schema_parser import parse_schema
from node.search_hooks import search_service
from tests.node.follow.clusters import start_ours
from tests.support.in_process import TIMEOUT_MS, call, start_node

CREATE = (
    "FT.CREATE i SCHEMA title TEXT WEIGHT 5 body TEXT INDEXEMPTY code TEXT NOSTEM t TAG INDEXEMPTY"
    " INDEXMISSING at GEO n NUMERIC v VECTOR FLAT 6 TYPE FLOAT16 DIM 1 DISTANCE_METRIC L2"
)
DOCUMENTS = {
    "a": {"title": "Red shoes", "body": "for the running of races", "t": "Sport", "at": "13.4,52.5"},
    "b": {"title": "blue hat", "body": "goes with a red leather shoe", "t": "", "at": "2.35,48.86"},
    "c": {"title": "Zebra socks", "body": "", "code": r"shoes ann\-marie covid-19"},
    "d": {"title": "apple", "body": "red red red", "t": "fruit,Transport"},
}
MATCHES = {
    "shoe": "ab",
    "shoes": "abc",
    "shoe VERBATIM": "b",
    "@code:shoe": "",
    "@title|body:run": "a",
    "'red AND shoe'": "ab",
    "the": "",
    "'\"red shoes\"'": "a",
    "'\"running races\"'": "a",
    "-red": "c",
    "sho*": "abc",
    "*ocks": "c",
    "*eath*": "b",
    "\"w'h?t'\"": "b",
    "%aple%": "d",
    "%%zbr%%": "c",
    "'red shoe' SLOP 0": "a",
    "'shoe red' SLOP 1": "ab",
    "'shoe red' INORDER": "",
    "'hat ~zebra'": "b",
    r"'ann\-marie'": "c",
    "ann": "",
    "covid-19": "c",
    "'red, hat?'": "b",
    "red INFIELDS 1 title": "a",
    "\"@body:'shoe red'\"": "b",
    "\"@body:'shoe red'\" DIALECT 2": "",
    "red INKEYS 2 a c": "a",
    "'@title:red races' DIALECT 1": "",
    "'@title:red races' DIALECT 2": "a",
    "'-red hat' DIALECT 1": "acd",
    "@t:{*port}": "ad",
    "@t:{*RUI*}": "d",
    "'@t:{\"\"}'": "b",
    "'@body:\"\"'": "c",
    "ismissing(@t)": "c",
    "'@at:[13 52 100 km]'": "a",
    "* GEOFILTER at 8 50 900 km": "ab",
    "* FILTER n (1 +inf": "cd",
}


def half(number: float) -> bytes:
    return struct.pack("<e", number)


async def send(address: Address, line: str, *more: object) -> object:
    """Follows one redirection."""
    connection = await Connection.open(address, TIMEOUT_MS)
    try:
        (reply,) = await connection.pipeline(
            [encode_command(*shlex.split(line), *more)], timeout_ms=TIMEOUT_MS
        )
    finally:
        connection.abandon()
    if isinstance(reply, ErrorReply) and reply.code == "MOVED":
        return await send(Address(address.host, int(reply.text.rpartition(":")[2])), line, *more)
    return reply


async def fill(address: Address) -> Address:
    assert await send(address, CREATE) == b"OK"
    for number, (key, fields) in enumerate(DOCUMENTS.items()):
        pairs = [word for pair in fields.items() for word in pair]
        assert await send(address, f"HSET {key} n {number} v", half(number), *pairs) == len(fields) + 2
    return address


@pytest.fixture(params=[0, pytest.param(3, marks=pytest.mark.extended)], ids=["server", "cluster"])
async def address(nursery, tmp_path, request) -> Address:
    if request.param:
        return await fill((await start_ours(nursery, tmp_path, request.param)).address)
    return await fill((await start_node(nursery, tmp_path))[1])


def pairs(flat: list) -> dict:
    return dict(zip(flat[::2], flat[1::2], strict=True))


async def test_queries_match_and_rank_alike_on_any_number_of_shards(address: Address) -> None:
    for query, keys in MATCHES.items():
        total, *found = await send(address, f"FT.SEARCH i {query} NOCONTENT")
        assert (total, b"".join(sorted(found)).decode()) == (len(keys), keys), query
    # "red" is in 3 of 4 documents. They weigh 12, 14, 15 and 8 words; it counts 5, 1, 0 and 3 times.
    scores = pairs((await send(address, "FT.SEARCH i red NOCONTENT WITHSCORES"))[1:])
    assert list(scores) == [b"a", b"d", b"b"]
    assert list(map(float, scores.values())) == pytest.approx([0.634691, 0.605505, 0.336981], rel=1e-5)
    relative = "FT.SEARCH i red NOCONTENT WITHSCORES SCORER BM25STD.NORM"
    _, key, score = await send(address, f"{relative} LIMIT 2 1")
    assert (key, float(score)) == (b"b", pytest.approx(0.336981 / 0.634691, rel=1e-5))
    assert "cannot go with SORTBY" in (await send(address, f"{relative} SORTBY n")).text
    best = await send(address, "FT.AGGREGATE i red ADDSCORES SCORER BM25STD.NORM LIMIT 0 1")
    assert best == [1, [b"__score", b"1"]]
    far = await send(address, "FT.AGGREGATE i hat APPLY 'floor(geodistance(@at, 13.4, 52.5) / 1000)' AS km")
    assert pairs(far[1])[b"km"] == b"876"
    assert await send(address, "FT.SEARCH i * NOCONTENT SORTBY title") == [4, b"d", b"b", b"a", b"c"]
    rows = await send(address, "FT.AGGREGATE i '(~red)=>[KNN 2 @v $q AS d]' ADDSCORES PARAMS 2 q", half(2.25))
    assert rows[1:] == [[b"d", b"0.0625", b"__score", b"0"], [b"d", b"0.5625", b"__score", rows[2][3]]]
    assert float(rows[2][3]) == pytest.approx(float(scores[b"d"]))
    both = "@v:[VECTOR_RANGE 1 $p] AND @v:[VECTOR_RANGE 1 $q]=>{$YIELD_DISTANCE_AS: e}"
    found = await send(address, f"FT.SEARCH i '{both}' RETURN 1 e PARAMS 4 p", half(0), "q", half(1.5))
    assert found == [1, b"b", [b"e", b"0.25"]]

    hybrid = "FT.HYBRID i SEARCH red VSIM @v $q KNN 2 K 2"
    fused = pairs(await send(address, f"{hybrid} PARAMS 2 q", half(2.25)))
    assert [(row[1], float(row[3])) for row in fused[b"results"]] == [
        (b"d", pytest.approx(2 / 62)),
        *((key, pytest.approx(1 / rank)) for key, rank in ((b"a", 61), (b"c", 61), (b"b", 63))),
    ]
    for narrowed in ("@n:[0,1]", "1 @n:[0,1]", "3 @n:[0,1] POLICY ADHOC"):
        linear = f"{hybrid} FILTER {narrowed} COMBINE LINEAR 6 ALPHA 0 BETA 2 YIELD_SCORE_AS s LOAD 1 @n"
        fused = pairs(await send(address, f"{linear} LIMIT 0 1 PARAMS 2 q", half(2)))
        assert (fused[b"total_results"], fused[b"results"]) == (3, [[b"n", b"1", b"s", b"1"]])


@pytest.mark.extended
async def test_aliases_new_fields_tags_and_cursors(address: Address) -> None:
    assert sorted(await send(address, "FT.TAGVALS i t")) == [b"", b"fruit", b"sport", b"transport"]
    assert await send(address, "FT.EXPLAIN i '@body:shoes -@n:[1 2]'") == (
        b"INTERSECT {\n  @body:shoes|+shoe|shoe\n  NOT {\n    NUMERIC {1.0 <= @n <= 2.0}\n  }\n}\n"
    )
    for line in ("FT.CREATE j SCHEMA n NUMERIC", "FT.ALIASADD x j", "FT.ALTER x SCHEMA ADD title TEXT"):
        assert await send(address, line) == b"OK"
    assert await send(address, "FT.SEARCH x shoe NOCONTENT") == [1, b"a"]
    assert "Alias already exists" in (await send(address, "FT.ALIASADD x i")).text
    assert await send(address, "FT.ALIASUPDATE x i") == b"OK"
    info = await send(address, "FT.INFO x")
    assert (info[1], info[8:10], info[38:41:2], info[46]) == (
        b"i",
        [b"num_docs", 4],
        [b"hash_indexing_failures", b"indexing"],
        b"cursor_stats",
    )
    assert await send(address, "FT.ALIASDEL x") == b"OK"
    assert (await send(address, "FT.DROPINDEX x")).text == "Unknown index name"

    reducers = "REDUCE QUANTILE 2 @n 0.5 AS median REDUCE RANDOM_SAMPLE 2 @n 9 AS some"
    row = pairs((await send(address, f"FT.AGGREGATE i * GROUPBY 0 {reducers}"))[1])
    assert (row[b"median"], sorted(row[b"some"])) == (b"1", [b"0", b"1", b"2", b"3"])
    aggregate = "FT.AGGREGATE i * SORTBY 1 @n WITHCURSOR COUNT 3"
    rows, cursor = await send(address, aggregate)
    assert rows == [3, [b"n", b"0"], [b"n", b"1"], [b"n", b"2"]]
    assert "Cursor not found" in (await send(address, f"FT.CURSOR READ j {cursor}")).text
    assert await send(address, f"FT.CURSOR READ i {cursor}") == [[1, [b"n", b"3"]], 0]
    _, cursor = await send(address, f"{aggregate} MAXIDLE 1")
    await trio.sleep(0.002)
    assert "Cursor not found" in (await send(address, f"FT.CURSOR READ i {cursor}")).text


MARKED = {
    "'shoe -hat' HIGHLIGHT RETURN 1 title": b"Red <b>shoes</b>",
    "shoe VERBATIM HIGHLIGHT TAGS [ ] RETURN 3 body AS x": b"goes with a red leather [shoe]",
    "'*eath* %gos% ~a* -zebra' HIGHLIGHT RETURN 1 body": b"<b>goes</b> with a red <b>leather</b> shoe",
    "\"w'h?t*' shoe\" HIGHLIGHT FIELDS 1 title TAGS [ ] RETURN 1 title": b"blue [hat]",
    "'hat shoe' HIGHLIGHT FIELDS 1 title RETURN 1 body": b"goes with a red leather shoe",
    "'@title:red ~@code:run' HIGHLIGHT RETURN 1 body": b"for the running of races",
    r"'ann\-marie' HIGHLIGHT TAGS [ ] RETURN 1 code": rb"shoes [ann\-marie] covid-19",
    "leather SUMMARIZE LEN 3 RETURN 1 body": b"red leather shoe... ",
    "'goes red leather' SUMMARIZE LEN 2 SEPARATOR / HIGHLIGHT TAGS [ ] RETURN 1 body": (
        b"[goes] with/[red] [leather]/"
    ),
    "'goes red leather' SUMMARIZE FRAGS 1 LEN 2 RETURN 1 body": b"red leather... ",
    "hat SUMMARIZE LEN 2 RETURN 1 body": b"goes with",
}


async def test_highlights_synonyms_and_the_other_ways_to_read(address: Address) -> None:
    for query, text in MARKED.items():
        total, _, (_, found) = await send(address, f"FT.SEARCH i {query}")
        assert (total, found) == (1, text), query
    _, _, payload, fields = await send(address, "FT.SEARCH i apple HIGHLIGHT WITHPAYLOADS")
    assert (payload, pairs(fields)[b"title"]) == (None, b"<b>apple</b>")
    assert await send(address, "FT.CREATE j NOHL SCHEMA title TEXT at GEO NOINDEX") == b"OK"
    assert await send(address, "FT.SEARCH j * NOCONTENT SORTBY at DESC LIMIT 0 2") == [4, b"b", b"a"]
    assert "NOHL" in (await send(address, "FT.SEARCH j apple SUMMARIZE")).text

    for words in ("head Cap hat", "head bonnet cap", "top cap apple"):
        assert await send(address, f"FT.SYNUPDATE i {words}") == b"OK"
    assert "one word" in (await send(address, "FT.SYNUPDATE i head 'top hat'")).text
    groups = {b"cap": [b"head", b"top"], b"hat": [b"head"], b"bonnet": [b"head"], b"apple": [b"top"]}
    assert pairs(await send(address, "FT.SYNDUMP i")) == groups
    for query, total in (("cap", 2), ("hat", 1), ("cap VERBATIM", 0), ("cap EXPANDER SBSTEM", 0)):
        assert await send(address, f"FT.SEARCH i {query} LIMIT 0 0") == [total]
    found = await send(address, "FT.SEARCH i bonnet HIGHLIGHT RETURN 1 title")
    assert found == [1, b"b", [b"title", b"blue <b>hat</b>"]]

    found = await send(address, "FT.MGET i d nothing a")
    assert [each and pairs(each)[b"title"] for each in found] == [b"apple", None, b"Red shoes"]
    hybrid = "FT.HYBRID i SEARCH red VSIM @v $q KNN 2 K 2 WITHCURSOR COUNT 2 PARAMS 2 q"
    cursors = pairs(await send(address, hybrid, half(2.25)))
    for side, keys, more in ((b"SEARCH", [b"a", b"d"], True), (b"VSIM", [b"c", b"d"], False)):
        (_, *rows), cursor = await send(address, f"FT.CURSOR READ i {cursors[side]}")
        assert ([pairs(row)[b"__key"] for row in rows], bool(cursor)) == (keys, more)


async def test_highlights_are_bounded_and_mark_what_matched(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    await send(address, "FT.CREATE i SCHEMA t TEXT NOSTEM")
    words = ["".join(each) for length in (1, 2, 3) for each in product("xyé", repeat=length)]
    for word in words:
        await send(address, f"HSET {word} t {word} all {word}")
    await send(address, "HSET all t", " ".join(words))
    for term in ("x*", "*é", "*xy*", "w'?*y'", "w'é?'", "w'x*x*'", "%x%", "%xé%", "%%xyxy%%", "%%%xxxxx%%%"):
        found = pairs((await send(address, "FT.SEARCH i", term, "HIGHLIGHT", "LIMIT", 0, 99))[1:])
        assert set(re.findall(b"<b>(.*?)</b>", found.pop(b"all")[1])) == set(found), term
    await send(address, "HSET wide t", "q" * 600)
    assert (await send(address, "FT.SEARCH i qq* HIGHLIGHT"))[2][1] == b"<b>%b</b>" % (b"q" * 600)
    await send(address, "HSET long t", "z " * 5_000)
    assert "exceeds" in (await send(address, "FT.SEARCH i z HIGHLIGHT TAGS", "<" * 1024, ">" * 1024)).text


async def test_forgotten_cursors_are_bounded(nursery, tmp_path) -> None:
    address = await fill((await start_node(nursery, tmp_path))[1])
    aggregate = "FT.AGGREGATE i * WITHCURSOR COUNT 1"
    cursors = [(await send(address, aggregate))[1] for _ in range(CURSORS_MAX)]
    assert "no capacity for another cursor" in (await send(address, aggregate)).text
    assert await send(address, f"FT.CURSOR DEL i {cursors[0]}") == b"OK"
    assert (await send(address, aggregate))[1] > 0


async def check_version_1(address: Address) -> None:
    await send(address, "HSET a title 'the shoes'")
    for query, total in (("shoe", 0), ("shoes", 1), ("the", 1), ("the-shoes", 1)):
        assert await send(address, f"FT.SEARCH i {query} LIMIT 0 0") == [total]
    assert pairs(await send(address, "FT.INFO i"))[b"index_version"] == 1
    for query in ("shoes WITHSCORES", "%shoes%", "shoes SLOP 1"):
        assert "needs an index of version 2" in (await send(address, f"FT.SEARCH i {query}")).text


async def test_a_stored_index_of_version_1_matches_as_it_did(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    field = {"type": "TEXT", "identifier": b"title", "name": b"title", "sortable": False, "no_stem": False}
    stored = msgspec.msgpack.encode({"name": b"i", "key_type": "HASH", "prefixes": [b""], "fields": [field]})
    assert search_service(node.engine).load(msgspec.msgpack.encode([Definition(0, b"i", stored, b"1")])) == []
    await check_version_1(address)


def test_version_1_refuses_a_schema_that_it_would_match_differently() -> None:
    for fields, readable in ((b"t TAG", True), (b"t TEXT", False), (b"t TAG INDEXEMPTY", False)):
        schema = parse_schema([b"i", b"SCHEMA", *fields.split()])
        assert decode_schema(encode_schema(schema)) == schema
        assert isinstance(msgspec.msgpack.decode(encode_schema(schema)), dict) == readable


SEPARATORS = "\u00a0\u202f\u3000\u2018\u2019\u201c\u201d\u201e\u00bb\u2013\u2014\u2026\u00bf\u3002\uff0c"


async def test_spaces_and_punctuation_outside_ascii_separate_words(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    await send(address, "FT.CREATE i SCHEMA t TEXT NOSTEM g TAG")
    await send(address, "HSET other t", "red")
    for mark in SEPARATORS:
        await send(address, "HSET a t", f"{mark}red{mark}caf\u00e9{mark} x\\{mark}y", "g", f"p{mark}q")
        for query, total in (
            *(("caf\u00e9", 1), ("red", 2), (f"caf\u00e9{mark}red", 1), (f"{mark}red{mark}", 2), ("x", 0)),
            *((f'"red{mark}caf\u00e9"', 1), (f'"caf\u00e9{mark}red"', 0), (f"x\\{mark}y", 1)),
            *(("none | red", 2), (f"none | red{mark}caf\u00e9", 1), (f"@g:{{p{mark}q}}", 1), ("@g:{p}", 0)),
        ):
            assert await send(address, "FT.SEARCH i", query, "LIMIT", 0, 0) == [total], query
        marked = await send(address, "FT.SEARCH i", "caf\u00e9", "RETURN", 1, "t", "HIGHLIGHT")
        assert marked[2][1].decode().startswith(f"{mark}red{mark}<b>caf\u00e9</b>{mark}")
    await send(address, "HSET a t", "mi\u200ckhaham")  # a joiner, as in Persian
    assert await send(address, "FT.SEARCH i mi LIMIT 0 0") == [0]


async def check_version_2(address: Address) -> None:
    await send(address, "HSET a title", "red\u00a0hat")
    for query, total in (("red", 0), ("red\u00a0hat", 1)):
        assert await send(address, "FT.SEARCH i", query, "LIMIT", 0, 0) == [total]
    assert pairs(await send(address, "FT.INFO i"))[b"index_version"] == 2


async def test_a_stored_index_of_version_2_matches_as_it_did(nursery, tmp_path) -> None:
    node, address = await start_node(nursery, tmp_path)
    field = {"type": "TEXT", "identifier": b"title", "name": b"title"}
    stored = msgspec.msgpack.encode([{"name": b"i", "fields": [field], "version": 2}])
    assert search_service(node.engine).load(msgspec.msgpack.encode([Definition(0, b"i", stored, b"1")])) == []
    assert await call(address, "FT.ALTER i SCHEMA ADD more TEXT") == b"OK"
    await check_version_2(address)


async def test_the_filter_of_vsim_follows_the_options_of_the_request(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    await send(address, CREATE)
    await send(address, "HSET a title 'red shoes' v 00")
    for query in ("\"'shoes red'\" DIALECT 2", "shoe VERBATIM", "'shoes red' INORDER"):
        text, *options = shlex.split(query)
        for given, total in (([], 1), (options, 0)):
            reply = await send(address, "FT.HYBRID i SEARCH nothing VSIM @v 00 FILTER", text, *given)
            assert pairs(reply)[b"total_results"] == total, query


async def test_an_alias_can_be_deleted_after_an_index_took_its_name(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    for command in (CREATE, "FT.ALIASADD j i", "FT.CREATE j SCHEMA t TAG", "FT.ALIASDEL j"):
        assert await send(address, command) == b"OK"
    assert pairs(await send(address, "FT.INFO i"))[b"aliases"] == []


async def test_no_query_answers_after_its_primary_has_stepped_down(nursery, tmp_path, monkeypatch) -> None:
    node, address = await start_node(nursery, tmp_path)
    await send(address, CREATE)
    prepare = LocalIndex._prepared

    def step_down(*args):
        node.engine.gate.open()
        return prepare(*args)

    monkeypatch.setattr(LocalIndex, "_prepared", step_down)
    for command in ("FT.SEARCH i *", "FT.AGGREGATE i *", "FT.MGET i a", "FT.TAGVALS i t"):
        node.engine.gate.close(0)
        assert "not confirmed" in str(await send(address, command)), command


async def test_a_text_is_marked_for_every_field_that_indexes_it(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    await send(address, "FT.CREATE i SCHEMA t TEXT t AS exact TEXT NOSTEM")
    await send(address, "HSET a t 'shoe shoes'")
    for query, text in (
        ("shoe HIGHLIGHT", b"[shoe] [shoes]"),
        ("@t:shoe HIGHLIGHT FIELDS 1 t", b"[shoe] [shoes]"),
        ("@exact:shoe HIGHLIGHT", b"[shoe] shoes"),
    ):
        assert await send(address, f"FT.SEARCH i {query} TAGS [ ]") == [1, b"a", [b"t", text]], query


async def test_numbers_in_nested_lists_have_twelve_digits(nursery, tmp_path) -> None:
    address = (await start_node(nursery, tmp_path))[1]
    await send(address, "FT.CREATE i SCHEMA n NUMERIC")
    await send(address, "HSET a n 1")
    command = "FT.AGGREGATE i * APPLY @n/3 AS s" + " GROUPBY 0 REDUCE RANDOM_SAMPLE 2 @s 1 AS s" * 3
    rows = [1, [b"s", [[[b"0.333333333333"]]]]]
    assert await send(address, command) == rows
    assert await send(address, f"{command} WITHCURSOR") == [rows, 0]


async def test_a_hybrid_search_shows_the_key_that_it_groups_by(address: Address) -> None:
    line = "FT.HYBRID i SEARCH red VSIM @v $q LOAD 1 @n GROUPBY 1 @__key REDUCE SUM 1 @n AS s PARAMS 2 q"
    rows = pairs(await send(address, line, half(0)))[b"results"]
    assert sorted(pairs(row)[b"__key"] for row in rows) == [b"a", b"b", b"c", b"d"]


async def test_a_radius_has_the_precision_of_a_distance(address: Address) -> None:
    near, wide = "@v:[VECTOR_RANGE 0.999999999999 $q]", "@v:[VECTOR_RANGE 9 $q]"
    for query in (near, f"{near} {wide}", f"{wide} {near}"):
        assert (await send(address, f"FT.SEARCH i '{query}' NOCONTENT PARAMS 2 q", half(0)))[0] == 2, query
