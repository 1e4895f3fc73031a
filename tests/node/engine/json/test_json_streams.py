"""What JSON writes mean in a stream or a log. The documents of REPLAYED are those that release 0.12 had."""

from __future__ import annotations

import pytest

from node.engine.requests.followed_stream import REDISJSON_NOTE, applying_session
from tests.node.engine.json.lines import ask, requests
from tests.support.oracle import Ours
from tests.support.protocol import request

# Each line has a document, a write, and the document after it.
REPLAYED = """
{"o":{"n":1}} | SET k $.o[?(@.n==1)].n 2 | {"o":{"n":2}}
{"n":1} | SET k $[?(@.n==1)] [] | []
[{"n":1},[{"n":1}]] | SET k $[*][?(@.n==1)] 0 | [0,[{"n":1}]]
{"ann":{"active":true},"bob":{"n":1}} | DEL k $[*,*][?(!@.active)] | {"ann":{"active":true}}
[1,2,"a",null,{}] | DEL k $[?(@!=1)] | [1,"a",null,{}]
[[1],[2],3] | DEL k $[?(@!=$[0])] | [[1],3]
[[1],[2]] | DEL k $[?(@<=$[0])] | [[2]]
{"a":{"n":1}} | NUMINCRBY k $..[?(@==1)] 1 | {"a":{"n":1}}
[1,[1]] | NUMINCRBY k $..[?(@==1)] 1 | [2,[2]]
{"a":[1]} | SET k $.a.. 2 | {"a":2}
[{"a@":1}] | SET k $[+00]a@ 2 | [{"a@":2}]
true | TOGGLE k | false
{"a":{"a":{}}} | MERGE k $..a {"x":1} | {"a":{"a":{},"x":1}}
[9223372036854775808] | NUMINCRBY k $[0] 1 | [9.223372036854776e+18]
[[1],[1,2]] | SET k $[*][-2] 0 | [[1],[0,2]]
{"a":1,"$a":2} | SET k $a 3 | {"a":3,"$a":2}
[{"a":1},{}] | SET k $[*].a 2 | [{"a":2},{"a":2}]
[{},{}] | SET k $[*].a 2 NX | [{"a":2},{"a":2}]
[{"a":1},{}] | MSET k $[*].a 2.0e0 | [{"a":2.0e0},{"a":2.0e0}]
{"n":1,"o":{"n":1}} | DEL k $..[?(@.n==1)] | {"n":1}
{"a":1} | DEL k a | {}
["a",true,2.5,2,[1],null] | CLEAR k $[*] | ["",false,0.0,0,[],null]
{"a":1,"b":2} | MERGE k $.a null | {"b":2}
{"a":1} | MERGE k $.b {"c":null,"d":1} | {"a":1,"b":{"d":1}}
[{"a":1},{}] | MERGE k $[*].a null | [{},{}]
[1,2,3] | ARRTRIM k $ -2 1 | [1,2]
[1,2,3] | ARRTRIM k $ 0 -9 | []
[] | ARRINSERT k $ -1 1 | [1]
[] | ARRAPPEND k $ 2.50 1E2 -0 123456789012345678901 | [2.50,1E2,-0,123456789012345678901]
[1.5,9223372036854775807] | NUMINCRBY k $[*] 1.5 | [3,9.223372036854776e+18]
[9223372036854775807] | NUMINCRBY k $[0] 1 | [9.223372036854776e+18]
[1e16,1e-7,2.5] | NUMMULTBY k $[*] 2 | [20000000000000000,2e-07,5]
"""
EXPIRE = "PEXPIREAT k 4000000000000"


def replica_of(stream: bytes) -> Ours:
    replica = Ours()
    link = replica.connect()
    link.start_applying(0)
    link.feed(stream)
    assert not link.applied_failure
    return replica


def state_of(ours: Ours) -> tuple[str, str]:
    return ask(ours, "JSON.GET k"), ask(ours, "PEXPIRETIME k")


@pytest.mark.parametrize("case", REPLAYED.strip().splitlines())
def test_a_streams_write_means_what_it_did_in_0_12(case: str) -> None:
    before, write, after = case.split(" | ")
    replica = replica_of(requests(f"JSON.SET k $ {before}; {EXPIRE}; JSON.{write}"))
    assert state_of(replica) == (after, ":4000000000000")


def test_a_stream_may_have_the_empty_path_and_any_bytes() -> None:
    replica = replica_of(request([b"JSON.SET", b"k", b"", b'{"\xff":1,"a":2}']))
    assert replica.value(b"JSON.DEL", b"k", b"$['\xff']") == 1
    assert ask(replica, "JSON.GET k") == '{"a":2}'


@pytest.mark.parametrize("write", ["SET k $ {}", "MSET k $ {}", 'DEL k; JSON.MERGE k $ {"a":null}'])
def test_a_streams_new_document_has_no_expiry(write: str) -> None:
    assert state_of(replica_of(requests(f"JSON.SET k $ 1; {EXPIRE}; JSON.{write}"))) == ("{}", ":-1")


@pytest.mark.parametrize("case", REPLAYED.strip().splitlines())
def test_a_clients_write_gives_a_replica_the_same_document(ours: Ours, case: str) -> None:
    before, write, _ = case.split(" | ")
    ours.engine.effects.activate()
    offset = ours.engine.effects.offset
    for line in (f"JSON.SET k $ {before}", EXPIRE, f"JSON.{write}"):
        ask(ours, line)
    assert state_of(replica_of(ours.engine.effects.read(offset, 1 << 20))) == state_of(ours)


WRITES = """
SET k PATH [2.50]
MSET k PATH 1 k $.b[0] 2
MERGE k PATH null
MERGE k PATH {"z":1}
MERGE k PATH {"a":null,"z":1}
DEL k PATH
CLEAR k PATH
TOGGLE k PATH
NUMINCRBY k PATH 0.5
STRAPPEND k PATH "x"
ARRINSERT k PATH 0 1
ARRPOP k PATH 0
ARRTRIM k PATH -2 -2
ARRTRIM k PATH 1 9
"""


@pytest.mark.parametrize(
    "path", ["$..*", "$..a", "$..[0]", "$.*[1,0]", "$.*[::-1]", "$.*.*", "$..[?(@!=1)]", "$.new"]
)
@pytest.mark.parametrize("write", WRITES.strip().splitlines())
def test_the_effects_of_several_matches_give_the_same_document(ours: Ours, write: str, path: str) -> None:
    ballast = "x" * 5000  # so that the whole document is the dearer form
    document = f'{{"a":[[1,[2],3],{{"a":true}},"s"],"ballast":"{ballast}","b":[1.5,{{"a":[1,2,3]}},[4]]}}'
    ours.engine.effects.activate()
    offset = ours.engine.effects.offset
    for line in (f"JSON.SET k $ {document}", EXPIRE, f"JSON.{write.replace('PATH', path)}"):
        ask(ours, line)
    assert state_of(replica_of(ours.engine.effects.read(offset, 1 << 20))) == state_of(ours)


@pytest.mark.parametrize(
    "lines",
    [
        'JSON.SET k $ {"a":2.50,"b":1}',
        'JSON.SET k $ {"a":"x","b":1}; JSON.CLEAR k $.*',
        'JSON.SET k $ {"a":[],"b":1}; JSON.ARRAPPEND k a 1; JSON.MERGE k b null; JSON.MSET k c 1',
        'MULTI; JSON.SET k $ {"a":"x","b":1}; JSON.DEL k $[?(@!=1)]; EXEC',
        "JSON.SET k $ [1]; JSON.DEL k $[0]",
        "JSON.DEL k",
        'JSON.SET k $ {"a":[1]}; JSON.ARRTRIM k a 0 9; JSON.MERGE k $ {}; JSON.MSET k a[0] 2 k b 3 k a[0] 4',
        'JSON.SET k $ {"n":1,"a":[{"x":1},{"x":2}]}; JSON.MSET k n 100 k $.a[*].x 3 k $.a[-1].y 4 k $..x 5',
        'JSON.SET k $ {"n":1,"a":[{"x":1},{"x":2}]}; JSON.MSET k n 100 k $.a[?(@.x==2)].x 3 k a[-1] 4',
    ],
)
def test_a_followed_redisjson_means_what_a_client_does(ours: Ours, lines: str) -> None:
    lines = f"JSON.SET k $ 1; {EXPIRE}; {lines}"
    for line in lines.split("; "):
        ask(ours, line)

    follower = Ours()
    follower.engine.effects.activate()
    offset = follower.engine.effects.offset
    source = applying_session(follower.engine, redisjson_version=81200)
    source.feed(requests(lines))
    assert not source.applied_failure

    replica = replica_of(follower.engine.effects.read(offset, 1 << 20))
    assert state_of(follower) == state_of(replica) == state_of(ours)


@pytest.mark.parametrize(
    "write",
    [
        # With json-auto-create-deep-paths, the source has created `x`.
        *("SET k $.x.y 1", "MERGE k $.x.y 1", "MSET k $.n 2 k $.x.y 1", "NUMINCRBY k $.x.y 1"),
        *("ARRAPPEND k $.x.y 1", "ARRINSERT k $.x 0 1", 'STRAPPEND k $.x "s"', "SET new $.x 1"),
        # The source has made the edit twice.
        *("NUMINCRBY k $.a[0,0] 1", "DEL k $.a[0,0]", "ARRPOP k $['a','a']", "ARRTRIM k $['a','a'] 1 1"),
        # The source has skipped the second triple.
        *("MSET k $.x {} k $.x.y 1", "MSET k $.x 1 k $.x 2"),
        # The source has selected other elements.
        *("MSET k $.a[0] 2 k $.a[?(@==2)] 3", "MSET k $.a [1,2,3] k $.a[-1] 4"),
    ],
)
def test_a_follower_notices_a_write_that_had_another_effect_at_redisjson(write: str) -> None:
    follower, document = Ours(), '{"n":1,"a":[1,2]}'
    source = applying_session(follower.engine, redisjson_version=81200)
    source.feed(requests(f"JSON.SET k $ {document}; JSON.{write}"))
    assert f"refuses the command 'json.{write.split(maxsplit=1)[0].lower()}'" in source.applied_failure
    assert ask(follower, "JSON.GET k") == document


@pytest.mark.parametrize(
    ("write", "document"),
    [("k $.x.y 1", '{"n":1}'), ("k $.x.y 1 k $.n 2", '{"n":2}'), ("k $.n 2 k $.x.y 1", '{"n":2}')],
)
def test_a_follower_skips_the_triples_that_an_older_redisjson_skips(write: str, document: str) -> None:
    follower = Ours()
    follower.engine.effects.activate()
    offset = follower.engine.effects.offset
    source = applying_session(follower.engine, redisjson_version=80800)
    source.feed(requests(f'JSON.SET k $ {{"n":1}}; JSON.MSET {write}'))
    assert not source.applied_failure

    replica = replica_of(follower.engine.effects.read(offset, 1 << 20))
    assert ask(follower, "JSON.GET k") == ask(replica, "JSON.GET k") == document

    # The source adds `x`, although `n` was no object when it selected the path.
    source.feed(requests("JSON.MSET k $.n {} k $.n.x 1"))
    assert "depends on an earlier triple" in source.applied_failure


def test_the_log_of_redis_loads_past_such_writes(ours: Ours) -> None:
    log = ours.connect()
    log.notes = {REDISJSON_NOTE: True}
    log.start_applying(0, from_file=True)
    log.feed(requests('JSON.SET k $ {"a":{"a":1}}; JSON.MSET k $.x.y 1; JSON.MERGE k $..a {"a":2}'))
    assert not log.applied_failure
    assert ask(ours, "JSON.GET k") == '{"a":{"a":2}}'
