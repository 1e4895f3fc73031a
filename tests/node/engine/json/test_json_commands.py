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
from tests.support.halts import Intruders
from tests.support.oracle import Ours
from tests.support.protocol import request

DOCUMENT = '{"n":1,"x":2.50,"s":"é","t":true,"a":[1,{"p":1,"q":[2]},3.0],"o":{"n":9,"a":[],"it\'s":null}}'
PARSE = "SYNTAXERR Failed to parse JSON string due to syntax error at offset "
TOO_DEEP = "-LIMIT Document path nesting limit is exceeded"
TOO_LARGE = "-LIMIT Document size limit is exceeded"


def ask(ours: Ours, line: str) -> str:
    """The reply on one line, without the lengths of strings."""
    lines = ours.call(*line.encode().split(b" ")).decode().split("\r\n")[:-1]
    return " ".join(each for each in lines if not (each.startswith("$") and each[1:].isdigit()))


REPLIES = r"""
GET k x => 2.50
GET k .n .o.n => {".n":1,".o.n":9}
GET k n NOESCAPE $.z => {"n":[1],"$.z":[]}
GET k INDENT _ NEWLINE / SPACE ~ $.a[1] => [/_{/__"p":~1,/__"q":~[/___2/__]/_}/]
GET k SPACE => -SYNTAXERR Command syntax error
GET k .z => -NONEXISTENT JSON path does not exist
GET k .a[3] => -OUTOFBOUNDARIES Array index is out of bounds
GET k $.o['it\'s',"\u006e"] => [null,9]
GET k $.a[*][?(@>=$.x&&!(@==4))] => [3.0]
GET k $.a[?(@.q[?(@==2)])].p => [1]
GET k $[?(@.s>'e')].n => [1]
GET k $.o.*[?(@.n)].n => [9]
GET k $.a[1].. => [{"p":1,"q":[2]},[2]]
SET k $['\d'] 9223372036854775808; TYPE k ["\\d"] => +OK; +number
GET none => $-1
GET string => -WRONGTYPE Not a JSON document key
MGET k none $..n => *2 [1,9] $-1
MGET k .z => *1 $-1
SET k $.*.z 7; GET k $..z => +OK; [7]
SET k .n 2 NX; SET k .z 2 XX; SET k .z 2 NX; GET k z => $-1; $-1; +OK; 2
SET k $.y.z 1 => -NONEXISTENT JSON path does not exist
SET none .a 1 => -SYNTAXERR A new Valkey key's path must be root
MSET new $ {} new .a 1; GET new => +OK; {"a":1}
MSET k .n 5 k .y.z 1; GET k n => -NONEXISTENT JSON path does not exist; 1
MERGE new $ {"a":null,"b":1}; MERGE new $.c {"d":null}; GET new => +OK; +OK; {"b":1,"c":{}}
DEL k $..n; FORGET k; DEL k => :2; :1; :0
DEL k $[?(@.n)]; TOGGLE k $[0] => :0; *0
CLEAR k $.o.* => :1
TYPE k $.* => *6 +integer +number +string +boolean +array +object
NUMINCRBY k $.a[*] 0.5; NUMMULTBY k ..n 2 => [1.5,null,3.5]; 18
NUMINCRBY k n 9007199254740992 => 9007199254740993
NUMINCRBY k n 9223372036854775807 => 9.223372036854776e+18
SET k n 19.99; NUMINCRBY k n 0; NUMMULTBY k n 2; GET k n => +OK; 19.99; 39.98; 39.98
SET k n 0.1; NUMINCRBY k n 0.2; NUMINCRBY k n 1e16 => +OK; 0.30000000000000004; 10000000000000000
NUMMULTBY k $..n 1e308; GET k n => -OVERFLOW Multiplication would overflow; 1
NUMINCRBY k s 1 => -WRONGTYPE JSON element is not a number
TOGGLE k t; TOGGLE k $['t','n'] => false; *2 :1 $-1
STRAPPEND k s "ab"; STRLEN k $.s; STRAPPEND k s 1 => :4; *1 :4; -WRONGTYPE Value is not a string
ARRAPPEND k ..a 1 2; ARRLEN k $..a => :5; *2 :5 :2
ARRINSERT k $..a 2 0; ARRLEN k a => -OUTOFBOUNDARIES Array index is out of bounds; :3
ARRPOP k $..a => *2 3.0 $-1
ARRTRIM k a 0 -1; ARRTRIM k a -1 -1; GET k a => :3; :1; [3.0]
ARRINDEX k a 3; ARRINDEX k a {"q":[2],"p":1}; ARRINDEX k a 1 1 => :2; :1; :-1
OBJKEYS k $.a[:2]; OBJLEN k => *2 *0 *2 p q; :6
RESP k a[1] => *3 +{ *2 p :1 *2 q *2 +[ :2
DEBUG DEPTH k; DEBUG FIELDS k a; DEBUG MEMORY k $.s => :4; :6; *1 :3
"""


def test_replies(ours: Ours) -> None:
    for line in REPLIES.strip().splitlines():
        for setup in ("FLUSHALL", "SET string 1", f"JSON.SET k $ {DOCUMENT}"):
            assert ask(ours, setup) == "+OK"
        commands, expected = line.split(" => ")
        assert "; ".join(ask(ours, f"JSON.{each}") for each in commands.split("; ")) == expected, commands


def test_invalid_text_is_refused_with_its_offset(ours: Ours) -> None:
    for text, reason in {
        "": "0: unexpected end",
        "[1,]": "3: expected a value",
        "[01]": "2: expected a comma or the closing bracket",
        "{a:1}": "1: expected a name in double quotes",
        "NaN": "0: expected a value",
        "[1e999]": "1: the number is too large",
        "1" * 2000: "0: the number is too long",
        r'"a\ud800b"': "2: lone surrogate",
        r'"\udc00"': "1: lone surrogate",
        '"\n"': "1: control character in a string",
        "{}\0": "2: text after the value",
    }.items():
        assert ask(ours, f"JSON.SET k $ {text}") == f"-{PARSE}{reason}"
    assert ask(ours, "EXISTS k") == ":0"


def test_an_invalid_path_is_refused_with_its_offset(ours: Ours) -> None:
    ask(ours, "JSON.SET k $ {}")
    for marked in (
        "$.a[^",
        "$..^.a",
        "$[1^x]",
        "$[::^0]",
        "$['a^",
        "$[?(@.a>^)]",
        "$[?(@.a^=~'x')]",
        "$[?(@.a^]",
    ):
        reply = ask(ours, f"JSON.DEL k {marked.replace('^', '')}")
        assert reply.startswith(f"-SYNTAXERR Invalid JSON path at offset {marked.index('^')}: "), marked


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
    assert ask(ours, "JSON.ARRAPPEND k ..* 1") == ":2"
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
        ask(ours, f"JSON.CLEAR {key}")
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


@pytest.mark.parametrize("line", ["MERGE new $ {%s}", 'MERGE k $ {"z":1}', 'SET new $ {%s,"0":1}'])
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


USERS = '{"u":{"a":{"keep":1},"b":{"old":1}},"list":[{"keep":1},{"old":1}],"n":1}'


@pytest.mark.parametrize(
    "path",
    [
        "$.u.*[?(!@.keep)]",
        "$.u[*][?(!@.keep)]",
        ".u.*.[?(!@.keep)]",
        "$.u.*[?(@.old)]",
        "$['list','u'].*[?(!@.keep)]",
        "$.u..*[?(!@.keep)]",
        "$.n.*[?(@>0)]",
        "$.u[?(!@.*[?(@.keep)])]",
    ],
)
def test_a_write_is_refused_if_a_filter_would_test_the_parent_of_its_wildcard(ours: Ours, path: str) -> None:
    ask(ours, f"JSON.SET k $ {USERS}")
    for line in ("DEL k %s", "CLEAR k %s", "TOGGLE k %s", "SET k %s 0", "MSET k %s 0", "MERGE k %s null"):
        assert ask(ours, "JSON." + line % path).startswith("-SYNTAXERR Invalid JSON path: "), line
    assert ask(ours, f"JSON.GET k {path}.n $.n").endswith('"$.n":[1]}')
    assert ask(ours, "JSON.GET k") == USERS


@pytest.mark.parametrize(
    ("path", "count"),
    [("$.list.*[?(!@.keep)]", 1), ("$..*[?(@.old)]", 2), ("$.u.*[?(@.z)]", 0), ("$.u[*,*][?(!@.keep)]", 1)],
)
def test_a_filter_after_a_wildcard_deletes_the_items_that_pass(ours: Ours, path: str, count: int) -> None:
    ask(ours, f"JSON.SET k $ {USERS}")
    assert ask(ours, f"JSON.DEL k {path}") == f":{count}"
    assert ask(ours, "JSON.GET k $..keep") == "[1,1]"


def test_a_replica_ignores_a_wildcard_before_a_filter_as_its_primary_did(ours: Ours) -> None:
    ask(ours, f"JSON.SET k $ {USERS}")
    link = ours.connect()
    link.start_applying(0)
    link.feed(request([b"JSON.DEL", b"k", b"$.u.*[?(!@.keep)]"]))
    assert ask(ours, "JSON.OBJKEYS k") == "*2 list n"
