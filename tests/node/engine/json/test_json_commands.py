"""Replies, errors, limits and storage of JSON documents."""

from __future__ import annotations

import json
import struct

import pytest

from node.engine.commands.slot_writer import SlotWriter
from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.rdb import Decoder, SnapshotWriter
from node.engine.json.documents import PathReader
from tests.node.engine.json.lines import ask, requests
from tests.support.halts import Intruders
from tests.support.oracle import Ours

DOCUMENT = '{"n":1,"x":2.50,"s":"é","t":true,"a":[1,{"p":1,"q":[2]},3.0],"o":{"n":9,"a":[],"it\'s":null}}'
TOO_DEEP = "-ERR recursion limit exceeded"
TOO_LARGE = "-LIMIT Document size limit is exceeded"

REPLIES = r"""
GET k x => 2.5
GET k .n .o.n => {".n":1,".o.n":9}
GET k n NOESCAPE $.z => {"n":[1],"$.z":[]}
GET k INDENT _ NEWLINE / SPACE ~ $.a[1] => [/_{/__"p":~1,/__"q":~[/___2/__]/_}/]
GET k SPACE => -ERR wrong number of arguments for 'json.get' command
GET k .z; GET k .a[3]; GET k .a[-9] => -ERR Path does not exist; -ERR Path does not exist; 1
GET k $.o['it\'s',"\u006e"] => [null,9]
GET k $.a[?(@>=$.x&&!(@==4))]; GET k $.a[*][?(@==1)] => [3.0]; [1]
GET k $.a[?(@.q[?(@==2)])].p; GET k $.a[?(@.q[*]==2)].p => [1]; [1]
GET k $[?(@.s>'e')].n; GET k $[?(@.n==9)].n => []; [9]
GET k $.o[?(@!=null)]; GET k $.o[?(@.z!=1)]; GET k $.o[?(@>=@)] => [9,[]]; [9,[],null]; [9,null]
GET k $ FORMAT EXPAND => -ERR FORMAT argument is not supported. The path to a member of this name is .format
GET k $..[0,0] => [1,1,2,2]
SET k $['\d'] 9223372036854775808; TYPE k ["\\d"] => +OK; integer
SET k $ref 1; GET k $['$ref'] => +OK; [1]
SET k n [1E2,-0,1e+21,0.0000010,12e-6,"\u001F"]; GET k n => +OK; [100.0,-0.0,1e21,1e-6,0.000012,"\u001f"]
GET none => $-1
GET string => -Existing key has wrong Redis type
MGET k none string $..n => *3 [1,9] $-1 $-1
MGET k .z => *1 $-1
SET k $.*.z 7; SET k $.*.p 7 XX; SET k $.a[3] 7 => -Err wrong static path; $-1; -ERR array index out of range
SET k $.a[?(@.p==1)].p 2 XX; SET k $.a[?(@.p==1)].p 3 XX => +OK; $-1
SET k .n 2 NX; SET k .z 2 XX; SET k .z 2 NX; GET k z => $-1; $-1; +OK; 2
SET k $.y.z 1; SET k $.n.z 1; MERGE k $.y.z 1 => $-1; $-1; $-1
SET none .a 1; SET none .a 1 XX => -ERR new objects must be created at the root; $-1
MSET new $ {} new .a 1; GET new => +OK; {"a":1}
MSET k .n 5 k .y.z 1; MSET k .n 6 k .a[3] 1; GET k n => +OK; -ERR array index out of range; 5
MERGE new $ {"a":null}; MERGE new $.c {"d":null}; GET new => +OK; +OK; {"a":null,"c":{"d":null}}
MERGE k $.o {"n":null}; MERGE k $.o.a null; GET k o => +OK; +OK; {"a":null,"it's":null}
DEL k $..n; FORGET k; DEL k => :2; :1; :0
DEL k $..*; GET k => :6; $-1
DEL k $[?(@.z)]; TOGGLE k $[0] => :0; *0
CLEAR k $.*; GET k $.* => :4; [0,0,"é",true,[],{}]
TYPE k $.* => *6 integer number string boolean array object
NUMINCRBY k $.a[*] 0.5; NUMMULTBY k ..n 2 => [1.5,null,3.5]; 18
NUMINCRBY k n 9007199254740992 => 9007199254740993
NUMINCRBY k n 9223372036854775807; NUMMULTBY k n -1 => 9223372036854775808; -9223372036854775808
NUMINCRBY k n 18446744073709551614; NUMINCRBY k n 1 => 18446744073709551615; -ERR numeric overflow
NUMMULTBY k n -1; NUMMULTBY k n 9223372036854775809 => -1; -ERR numeric overflow
SET k a [9223372036854775807,9223372036854775808]; ARRINDEX k a 9223372036854775808 => +OK; :1
SET k $ true; TOGGLE k => +OK; -ERR wrong number of arguments for 'json.toggle' command
SET k $ [[0,[1,2]]]; ARRPOP k $..*; GET k => +OK; *5 [1] $-1 2 $-1 $-1; [[0]]
SET k $ {"a":{"a":{}}}; MERGE k $..a {"x":1}; GET k => +OK; +OK; {"a":{"a":{"x":1},"x":1}}
SET k $ {"a":{"a":{"a":1}}}; MERGE k $..a {"a":null,"x":1}; GET k => +OK; +OK; {"a":{"x":1}}
MERGE k $..* {"n":2} => -ERR the patch for one match changes another match within it: merge them one by one
NUMMULTBY k x 2; NUMINCRBY k n 1.0; TYPE k n => 5.0; 2.0; number
SET k n 19.99; NUMINCRBY k n 0; NUMMULTBY k n 2; GET k n => +OK; 19.99; 39.98; 39.98
SET k n 0.1; NUMINCRBY k n 0.2; NUMINCRBY k n 1e16 => +OK; 0.30000000000000004; 1e16
NUMMULTBY k $..n 1e308; GET k n => -ERR result is not a number; 1
NUMINCRBY k s 1 => -ERR Path does not exist or does not contains a number
TOGGLE k t; TOGGLE k $['t','n'] => false; *2 :1 $-1
STRAPPEND k s "ab"; STRLEN k $.s => :4; *1 :4
STRAPPEND k s 1 => -WRONGTYPE wrong type of path value - expected string
STRLEN none; ARRLEN none $ => $-1; -ERR could not perform this operation on a key that doesn't exist
ARRAPPEND k ..a 1 2; ARRLEN k $..a; ARRLEN k ..a => :2; *2 :5 :2; :5
ARRINSERT k $..a 2 0; ARRLEN k a => -ERR index out of bounds; :3
ARRPOP k $..a => *2 3.0 $-1
ARRTRIM k a 0 -1; ARRTRIM k a -1 9; GET k a => :3; :1; [3.0]
ARRINDEX k a 3; ARRINDEX k a 3.0; ARRINDEX k a 3.0 0 -1; ARRINDEX k a 1 -2 => :-1; :2; :-1; :-1
ARRINDEX k a {"q":[2],"p":1}; ARRINDEX k a 1 1 => :1; :-1
OBJKEYS k $.a[:2]; OBJLEN k; OBJLEN k z => *2 $-1 *2 p q; :6; $-1
RESP k a[1] => *5 +{ p :1 q *2 +[ :2
DEBUG DEPTH k; DEBUG FIELDS k a; DEBUG MEMORY k $.s => :4; :6; *1 :3
"""


def test_replies(ours: Ours) -> None:
    for line in REPLIES.strip().splitlines():
        for setup in ("FLUSHALL", "SET string 1", f"JSON.SET k $ {DOCUMENT}"):
            assert ask(ours, setup) == "+OK"
        commands, expected = line.split(" => ")
        assert "; ".join(ask(ours, f"JSON.{each}") for each in commands.split("; ")) == expected, commands


def test_invalid_text_is_refused_with_its_place(ours: Ours) -> None:
    for text, (reason, line, column) in {
        "": ("EOF while parsing a value", 1, 0),
        "[1,\n]": ("expected value", 2, 1),
        "[01]": ("expected `,` or `]`", 1, 3),
        "{a:1}": ("key must be a string", 1, 2),
        "NaN": ("expected value", 1, 1),
        "[1e999]": ("number out of range", 1, 6),
        "1" * 2000: ("number too long", 1, 1),
        r'"a\ud800b"': ("lone surrogate", 1, 3),
        r'"\udc00"': ("lone surrogate", 1, 2),
        '"\t"': ("control character in a string", 1, 2),
        "{}\0": ("trailing characters", 1, 3),
    }.items():
        assert ask(ours, f"JSON.SET k $ {text}") == f"-{reason} at line {line} column {column}"
    assert ask(ours, "EXISTS k") == ":0"


def test_an_invalid_path_is_refused_with_its_offset(ours: Ours) -> None:
    ask(ours, 'JSON.SET k $ {"a":[1,{"a":2}]}')
    for marked in (
        *("^", "$..^", "..^", "$.a..^", "$[?(@..^)]", "$.a[1]^a", "$.*^a", "$.a^*", "$.a^,b", "$.^{a}"),
        *("$.a[0^1]", "$.a[^+1]"),
        "$.a[^",
        "$..^.a",
        "$[1^x]",
        "$[::^0]",
        "$['a^",
        "$[?(@.a>^)]",
        "$[?(@.a^=~'x')]",
        "$[?(@.a^]",
    ):
        for command in ("DEL k ^", "SET k ^ 5", "MSET k ^ 5", "MERGE k ^ null", "CLEAR k ^", "GET k ^"):
            reply = ask(ours, f"JSON.{command.replace('^', marked.replace('^', ''))}")
            assert reply.startswith(f"-Error occurred at position {marked.index('^')}, "), marked
    assert ask(ours, "JSON.GET k") == '{"a":[1,{"a":2}]}'


@pytest.mark.parametrize("count", [1, 100_000])
def test_only_utf_8_enters_a_document(ours: Ours, count: int) -> None:
    valid = ("€" * count).encode()
    assert ours.call(b"JSON.SET", b"k", b"$", b'{"a":"%b"}' % valid) == b"+OK\r\n"

    for invalid in (b"\xff", b"\xc0\x80", b"\xed\xa0\x80", b"\xe2\x82"):
        for path, text in ((b"$", b'"%b%b"' % (valid, invalid)), (b"$['%b']" % invalid, b"1")):
            assert ours.call(b"JSON.SET", b"k", path, text) == b"-Couldn't parse as UTF-8 string\r\n"
    assert ours.value(b"JSON.GET", b"k") == b'{"a":"%b"}' % valid


def test_the_last_duplicate_wins_in_objects_of_any_size(ours: Ours) -> None:
    for count in (1, 63, 64, 65, 3000):
        text = "{" + ",".join(f'"m{number % count}":{number}' for number in range(count + 2)) + "}"
        ask(ours, f"JSON.SET k $ {text}")
        assert ask(ours, "JSON.GET k") == json.dumps(json.loads(text), separators=(",", ":"))
        assert ask(ours, "JSON.OBJLEN k") == f":{count}"


def test_limits_bind_clients_but_not_replicas(ours: Ours) -> None:
    replica = Ours("json.max-document-size=10")
    link = replica.connect()
    ours.engine.effects.activate()
    link.start_applying(ours.engine.effects.offset)
    deep = "[" * 1000 + "]" * 1000
    assert ask(ours, f"JSON.SET k $ {deep}") == TOO_DEEP
    ask(ours, "CONFIG SET json.max-path-limit 1000 json.max-document-size 20000")
    assert ask(ours, f"JSON.SET k $ {deep}") == "+OK"
    assert ask(ours, "JSON.ARRAPPEND k ..* []") == ask(ours, f"JSON.SET k [0] {deep}") == TOO_DEEP
    assert ask(ours, f'JSON.ARRAPPEND k ..* "{"x" * 20}"') == TOO_LARGE
    assert ask(ours, f'JSON.SET k $ "{"x" * 20000}"') == TOO_LARGE
    assert ask(ours, "JSON.GET k") == deep
    assert ask(ours, "JSON.ARRAPPEND k ..* 1") == ":1"
    link.feed(ours.engine.effects.read(link.applied_offset, 1 << 20))
    assert ask(replica, "JSON.GET k") == ask(ours, "JSON.GET k")


def test_a_path_can_select_a_million_values_but_cannot_run_forever(ours: Ours) -> None:
    ask(ours, f"JSON.SET k $ [{'1,' * 999_999}1]")
    assert ask(ours, f'JSON.SET k $[*] "{"x" * 10000}"') == TOO_LARGE
    assert ask(ours, "JSON.DEL k $[*]") == ":1000000"
    ask(ours, f"JSON.SET k $ {'[' * 60}{']' * 60}")
    for path in ("[0,0]" * 50 + ".a", "..a" * 21, "[?" + "(" * 100, ".a" * 70000):
        assert ask(ours, f"JSON.GET k ${path}").startswith("-LIMIT ")


def test_memory_stays_near_the_size_of_the_text(ours: Ours) -> None:
    for item in ("0", "[]", "[0]", '""', '{"a":1}', "0.123456789", DOCUMENT):
        for text_bytes in (1000, 20000):
            text = f"[{','.join([item] * (text_bytes // len(item)))}]"
            ask(ours, f"JSON.SET k $ {text}")
            assert int(ask(ours, "MEMORY USAGE k")[1:]) <= 1.5 * len(text), item


def test_a_document_keeps_its_expiry_while_it_grows_and_shrinks(ours: Ours) -> None:
    ask(ours, "JSON.SET k $ []")
    ask(ours, "EXPIRE k 1000")
    items = [f'"{str(number) * 900}"' for number in range(30)]
    for item in items:
        ask(ours, f"JSON.ARRINSERT k $ 0 {item}")
    assert not audit(ours.engine.keyspace)
    assert [ask(ours, "JSON.ARRPOP k") for _ in items] == items
    assert int(ask(ours, "TTL k")[1:]) > 0
    assert int(ask(ours, "MEMORY USAGE k")[1:]) < 100


def test_a_snapshot_has_the_document_as_it_was_at_its_start(ours: Ours) -> None:
    ask(ours, f"JSON.SET k $ [{','.join([DOCUMENT] * 3000)}]")
    ask(ours, f"JSON.SET small $ {DOCUMENT}")
    before, loaded = digest(ours.engine.keyspace), Ours().engine.keyspace
    decoder = Decoder(loaded, keep_expired=True)
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        more = True
        while more:
            ask(ours, "JSON.ARRPOP k . 0")
            more = writer.step(8192)
            decoder.feed(writer.take())
    assert digest(loaded) == before != digest(ours.engine.keyspace)
    assert not audit(ours.engine.keyspace)


@pytest.mark.parametrize(("library", "expected"), [("redis-py", "*1 ,3.5"), ("GlidePy", "3.5")])
def test_resp3_replies_suit_the_client(ours: Ours, library: str, expected: str) -> None:
    for setup in ("HELLO 3", f"CLIENT SETINFO LIB-NAME {library}", f"JSON.SET k $ {DOCUMENT}"):
        ask(ours, setup)
    assert ask(ours, "JSON.NUMINCRBY k x 1") == expected


def test_an_index_reads_scalars_vectors_and_text(ours: Ours) -> None:
    ask(ours, 'JSON.SET k $ {"v":[1,-0.12345678901234567,2e-3],"t":["a\\n",true,{}]}')
    where = (ours.engine.keyspace, 0, b"k")
    assert PathReader(b"$.v").vector(*where) == struct.pack("3f", 1, -0.12345678901234567, 2e-3)
    assert PathReader(b"$.t").vector(*where) == b""
    assert PathReader(b"$.*").scalars(*where) == [1, -0.12345678901234567, 2e-3, b"a\n", True, None]
    texts = [PathReader(path).text(*where) for path in (b"$.t[0]", b"$.t[2]", b"$.z")]
    assert texts == [b"a\n", b"{}", None]


def test_a_snapshot_serves_clients_while_it_measures_a_large_document(ours: Ours) -> None:
    ask(ours, f"JSON.SET k $ [{'1,' * 500_000}1]")
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        assert all(writer.step(8192) for _ in range(10))
        assert b"[1,1" not in writer.take()


def test_documents_larger_than_the_replication_window_can_move(ours: Ours) -> None:
    for key in "abc":
        ask(ours, f'JSON.SET {key} $ "{"x" * 60_000}"')
    target, more = Ours(), True
    writer = SlotWriter(ours.engine.keyspace, range(16384), limit_bytes=50_000)
    for key in "abc":  # a write queues the document, so that each directly follows the previous one
        ask(ours, f'JSON.STRAPPEND {key} "x"')
    while more:
        more = writer.step(25_000)
        target.feed(writer.take())
    assert [ask(target, f"JSON.STRLEN {key}") for key in "abc"] == [":60000"] * 3


def test_a_file_may_hold_a_document_whose_text_exceeds_512_mib(ours: Ours) -> None:
    ask(ours, "JSON.SET k $ [false]")
    with SnapshotWriter(ours.engine.keyspace, {}, limit_bytes=1 << 26) as writer:
        writer.step(1 << 20)
        head, found, _ = writer.take().partition(b"\x07[false]")
    decoder = Decoder(Ours().engine.keyspace, keep_expired=True)
    decoder.feed(head + struct.pack(">BI", 0x80, 600 << 20) + b"[false,")
    assert found
    assert not decoder.done


def test_an_mset_that_does_not_fit_changes_nothing(ours: Ours) -> None:
    ours.engine.evictor.set_limit(4 << 20)
    ask(ours, f"JSON.SET large $ [{'0,' * 99}0]")
    assert ask(ours, f'JSON.MSET small $ 1 large $[*] "{"x" * 100_000}"').startswith("-OOM")
    assert ask(ours, "EXISTS small") == ":0"
    assert ask(ours, f'JSON.MSET small $ 1 large $[*] "{"x" * 10_000}"') == "+OK"


@pytest.mark.parametrize("line", ['MERGE k $ {"0":{%s}}', 'MERGE k $ {"z":1}', 'SET new $ {%s,"0":1}'])
def test_work_on_the_members_of_an_object_can_halt(ours: Ours, line: str) -> None:
    members = ",".join(f'"{number}":0' for number in range(200))
    ask(ours, f"JSON.SET k $ {{{members}}}")
    ours.intruders = Intruders(ours)
    assert ask(ours, "JSON." + line.replace("%s", members)) == "+OK"
    assert ours.intruders.halt_count >= 200


def test_an_mset_needs_no_room_for_the_small_documents_that_it_replaces(ours: Ours) -> None:
    for number in range(400):
        ask(ours, f'JSON.SET k{number} $ [0,"{"x" * 7000}"]')
    ours.engine.evictor.set_ceiling(1 << 30, 2 << 20)
    assert ask(ours, "JSON.MSET " + " ".join(f"k{number} [0] 1" for number in range(400))) == "+OK"
    assert ask(ours, "JSON.MGET k0 k399 [0]") == "*2 1 1"


def stream_of(ours: Ours, line: str) -> bytes:
    ours.engine.effects.activate()
    ask(ours, "SET first 1")  # so that SELECT is out of the way
    offset = ours.engine.effects.offset
    assert not ask(ours, line).startswith("-")
    return ours.engine.effects.read(offset, 1 << 20)


@pytest.mark.parametrize("line", ["JSON.SET k $ [2]", "JSON.MSET k . [2]"])
def test_a_write_at_the_root_keeps_the_expiry_and_tells_replicas(ours: Ours, line: str) -> None:
    ask(ours, "JSON.SET k $ [1]")
    ask(ours, "PEXPIREAT k 4000000000000")
    expected = "MULTI; JSON.SET k $ [2]; PEXPIREAT k 4000000000000; EXEC"
    assert stream_of(ours, line) == requests(expected)
    assert ask(ours, "PEXPIRETIME k") == ":4000000000000"


@pytest.mark.parametrize(
    ("line", "effects"),
    [
        ("JSON.SET k .o.z 1", "JSON.SET k .o.z 1"),
        ("JSON.ARRAPPEND k $[?(@.n==9)].a 1", 'JSON.ARRAPPEND k $["o"]["a"] 1'),
        ("JSON.DEL k $.a[-9]", 'JSON.DEL k $["a"][0]'),
        ("JSON.DEL k $.o[?(@!=null)]", 'JSON.SET k $["o"] {"it\'s":null}'),
        ("JSON.DEL k $.*", "DEL k"),
        ("JSON.NUMMULTBY k x 2", 'JSON.SET k $["x"] 5.0'),
        ("JSON.MERGE k x null", 'JSON.SET k $["x"] null'),
        ("JSON.CLEAR k $.a[1].*", 'JSON.SET k $["a"][1] {"p":0,"q":[]}'),
    ],
)
def test_replicas_get_a_form_that_both_modules_read_alike(ours: Ours, line: str, effects: str) -> None:
    ask(ours, f"JSON.SET k $ {DOCUMENT}")
    assert stream_of(ours, line) == requests(effects)


# Each line has a write to a large document, and its effects.
SMALL_EFFECTS = """
MSET k $.price 9.90 => SET k $.price 9.9
MSET k $.*.n 2 k $.new 1 => SET k $["z"]["n"] 2; SET k $["a"]["n"] 2; SET k $.new 1
MSET k $.new {} k $.new.n 1 => SET k $.new {}; SET k $.new.n 1
MSET k $.items[0].* 0 => SET k $["items"][0] {"id":0,"t":0}
NUMINCRBY k $.*.n 1 => SET k $["z"]["n"] 2; SET k $["a"]["n"] 2
NUMINCRBY k $.* 1 => SET k $["price"] 2
CLEAR k $['z','a'] => SET k $["z"] {}; SET k $["a"] {}
DEL k $.items[0:2] => DEL k $["items"][1]; DEL k $["items"][0]
MERGE k $.new {"a":null} => SET k $["new"] {"a":null}
ARRTRIM k $.items 0 -2 => ARRTRIM k $["items"] 0 998
ARRTRIM k $.* -1 0 => ARRTRIM k $["items"] 1 0
ARRINSERT k $..* 0 1.50 => ARRINSERT k $["z"]["list"] 0 1.5; ARRINSERT k $["items"] 0 1.5
"""
LARGE = {
    "a": {"n": 1},
    "price": 1,
    "items": [{"id": number, "t": "x" * 100} for number in range(1000)],
    "z": {"n": 1, "list": []},
}


@pytest.mark.parametrize("case", SMALL_EFFECTS.strip().splitlines())
def test_a_small_write_to_a_large_document_has_small_effects(ours: Ours, case: str) -> None:
    line, effects = case.split(" => ")
    expected = "JSON." + effects.replace("; ", "; JSON.")
    ours.call(b"JSON.SET", b"k", b"$", json.dumps(LARGE).encode())
    assert stream_of(ours, f"JSON.{line}") == requests(
        f"MULTI; {expected}; EXEC" if ";" in effects else expected
    )


def test_a_replica_does_not_move_a_document_once_for_each_of_many_matches(ours: Ours) -> None:
    ours.call(b"JSON.SET", b"k", b"$", json.dumps(LARGE).encode())
    assert stream_of(ours, "JSON.DEL k $.items[:500]").count(b"JSON.") == 1


@pytest.mark.parametrize(
    ("line", "left"), [("SET k $ 1", ":1"), ("NUMINCRBY k $.* 1", ":0"), ("MSET k $.* 1", ":0")]
)
def test_only_a_new_document_drops_the_tags_on_both_copies(ours: Ours, line: str, left: str) -> None:
    replica = Ours()
    link = replica.connect()
    ours.engine.effects.activate()
    link.start_applying(ours.engine.effects.offset)
    for each in ("JSON.SET k $ [1,2]", "TAG k t", f"JSON.{line}"):
        assert not ask(ours, each).startswith("-")
    link.feed(ours.engine.effects.read(link.applied_offset, 1 << 20))

    for copy in (ours, replica):
        ask(copy, "INVALIDATE GONE t")
        assert ask(copy, "EXISTS k") == left
