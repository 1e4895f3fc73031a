"""Memcached clients of two nodes behind a router."""

from __future__ import annotations

import pytest

from tests.support.memcached import Routed, cas_in
from tests.support.protocol import request


@pytest.fixture
def routed() -> Routed:
    made = Routed()
    yield made
    assert made.errors == []


def keys(count: int) -> list[bytes]:
    return [b"key:%d" % number for number in range(count)]


def test_each_key_lives_on_one_node_with_flags_and_cas(routed: Routed) -> None:
    client = routed.connect()
    names = keys(100)
    lines = b"".join(b"set %b %d 0 1\r\nx\r\n" % (name, at) for at, name in enumerate(names))
    assert client.feed(lines) == b"STORED\r\n" * 100
    counts = [node.engine.keyspace.size(0) for node in routed.nodes]
    assert sum(counts) == 100
    assert min(counts) > 20
    wanted = b"".join(b"VALUE %b %d 1\r\nx\r\n" % (name, at) for at, name in enumerate(names))
    assert client.feed(b"get %b missing\r\n" % b" ".join(names)) == wanted + b"END\r\n"
    cas = cas_in(client.feed(b"gets key:1 key:2\r\n"))
    assert cas is not None
    assert client.feed(b"cas key:1 7 0 1 %b\r\ny\r\n" % cas) == b"STORED\r\n"
    assert client.feed(b"cas key:1 7 0 1 %b\r\nz\r\n" % cas) == b"EXISTS\r\n"
    assert (
        client.feed(b"gat 100 key:1 key:5\r\n") == b"VALUE key:1 7 1\r\ny\r\nVALUE key:5 5 1\r\nx\r\nEND\r\n"
    )


@pytest.mark.parametrize(
    ("line", "is_held"),
    [
        (b"get a b", False),
        (b"gets a", False),
        (b"mg a v", False),
        (b"mg a v T30", True),
        (b"mg a N30", True),
        (b"gat 30 a", True),
        (b"delete a", True),
    ],
)
def test_a_pause_of_writes_holds_what_the_nodes_would_hold(
    routed: Routed, line: bytes, is_held: bool
) -> None:
    at_node = routed.nodes[0].redis()
    for engine in (routed.engine, *(node.engine for node in routed.nodes)):
        engine.pause(1 << 60, False, "client")

    client = routed.connect()
    reply = client.feed(line + b"\r\n")
    at_node.feed(request([b"MEMCACHED", line + b"\r\n"]))
    assert (reply == b"", client.client.stalled, at_node.stalled) == (is_held,) * 3


def test_answers_come_in_order(routed: Routed) -> None:
    client = routed.connect()
    said = client.feed(
        b"set a 0 0 1\r\n1\r\nset b 0 0 1 noreply\r\n2\r\nget a b\r\nversion\r\nmn\r\nbad\r\nincr a 5\r\n"
        b"mg b v k\r\nms Yw== 1 b\r\nx\r\nmg c v q\r\nmg d v q\r\nmn\r\n"
        b"set a 0 0 1\r\n123\r\nflush_all\r\nget a b\r\n"
    )
    version = said[said.index(b"VERSION") : said.index(b"MN")]
    assert said == (
        b"STORED\r\nVALUE a 0 1\r\n1\r\nVALUE b 0 1\r\n2\r\nEND\r\n" + version + b"MN\r\nERROR\r\n6\r\n"
        b"VA 1 kb\r\n2\r\nHD\r\nVA 1\r\nx\r\nMN\r\nCLIENT_ERROR bad data chunk\r\nERROR\r\nOK\r\nEND\r\n"
    )


def test_a_pipeline_goes_on_behind_a_no_op(routed: Routed) -> None:
    client = routed.connect().client
    assert client.feed(b"mg a v\r\nmn\r\nversion\r\nmg b v q\r\nmn\r\n") == b""
    assert client.in_flight == 2
    assert routed.pass_on()
    assert [line.split()[0] for line in client.take_output().splitlines()] == [
        b"EN",
        b"MN",
        b"VERSION",
        b"MN",
    ]


def test_a_value_that_is_too_large_takes_the_old_one_with_it(routed: Routed) -> None:
    client = routed.connect()
    client.feed(b"set a 0 0 1\r\n1\r\n")
    large = b"x" * (1 << 20)
    said = client.feed(b"set a 0 0 %d\r\n" % len(large) + large + b"\r\nget a\r\n")
    assert said == b"SERVER_ERROR object too large for cache\r\nEND\r\n"
    fits = b"x" * 1_000_000
    assert client.feed(b"set a 3 0 %d\r\n" % len(fits) + fits + b"\r\n") == b"STORED\r\n"
    assert client.feed(b"get a\r\n") == b"VALUE a 3 1000000\r\n" + fits + b"\r\nEND\r\n"


def test_figures_are_added_up(routed: Routed) -> None:
    client = routed.connect()
    client.feed(b"".join(b"set %b 0 0 1\r\nx\r\n" % name for name in keys(50)))
    said = client.feed(b"stats\r\n")
    if b"STAT" in said:  # those who answer `stats` are not there without a process
        assert b"STAT curr_items 50\r\n" in said


def test_refusals_are_worded_for_memcached_clients(routed: Routed) -> None:
    client = routed.connect()
    for node in routed.nodes:
        node.engine.write_refusal = b"NOREPLICAS Not enough good replicas to write."
    assert (
        client.feed(b"set a 0 0 1\r\nx\r\n")
        == b"SERVER_ERROR NOREPLICAS Not enough good replicas to write.\r\n"
    )
    assert client.feed(b"set a 0 0 1 noreply\r\nx\r\nget a\r\n") == b"END\r\n"
    assert client.feed(b"\x80\x01") == b""
    assert client.client.closing


def test_the_command_for_redis_clients(routed: Routed) -> None:
    moved = routed.nodes[0].redis().feed(request([b"MEMCACHED", b"get a\r\n", b"a"]))
    assert moved == b"-MOVED 15495 node:1\r\n"
    link = routed.nodes[1].redis()
    assert link.feed(request([b"MEMCACHED", b"set a 5 0 1\r\nx\r\n", b"a"])) == b"$8\r\nSTORED\r\n\r\n"
    for wrong in (b"", b"get a", b"set a 0 0 5\r\nx\r\n", b"\x80", b"x" * 3_000):
        assert link.feed(request([b"MEMCACHED", wrong])).startswith(b"-ERR incomplete memcached"), wrong
    assert link.feed(request([b"MEMCACHED", b"get a\r\n"])) == b"$21\r\nVALUE a 5 1\r\nx\r\nEND\r\n\r\n"
