"""Replies of all primaries become one."""

from __future__ import annotations

import pytest

from client.topology import Address
from node.engine.proxy.scan_steps import AT_TARGET, scan_slot, scanned
from router.proxy.attempts import redirection
from router.proxy.dedicated_connections import shortened, waits
from router.proxy.fan_out import join_of


@pytest.mark.parametrize(
    ("line", "replies", "joined"),
    [
        (b"DBSIZE", [b":1\r\n", b":0\r\n", b":41\r\n"], b":42\r\n"),
        (b"dbsize", [b":1\r\n", b"-NOPERM no\r\n"], b"-NOPERM no\r\n"),
        (b"KEYS *", [b"*1\r\n$1\r\na\r\n", b"*0\r\n", b"*1\r\n$1\r\nb\r\n"], b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        (b"FLUSHALL", [b"+OK\r\n", b"+OK\r\n"], b"+OK\r\n"),
        (b"RANDOMKEY", [b"$-1\r\n", b"$1\r\na\r\n", b"$-1\r\n"], b"$1\r\na\r\n"),
        (b"RANDOMKEY", [b"$-1\r\n", b"$-1\r\n"], b"$-1\r\n"),
        (b"SCRIPT EXISTS a b", [b"*2\r\n:0\r\n:0\r\n", b"*2\r\n:1\r\n:0\r\n"], b"*2\r\n:1\r\n:0\r\n"),
        (b"SCRIPT KILL", [b"-NOTBUSY no\r\n", b"+OK\r\n"], b"+OK\r\n"),
        (b"SCRIPT KILL", [b"-NOTBUSY no\r\n", b"-UNKILLABLE no\r\n"], b"-UNKILLABLE no\r\n"),
        (
            b"PUBSUB NUMSUB a a",
            [b"*4\r\n" + b"$1\r\na\r\n:1\r\n" * 2] * 2,
            b"*4\r\n" + b"$1\r\na\r\n:2\r\n" * 2,
        ),
        (
            b"PUBSUB NUMSUB a",
            [b"*2\r\n$1\r\na\r\n:1\r\n", b"*2\r\n$1\r\na\r\n:2\r\n"],
            b"*2\r\n$1\r\na\r\n:3\r\n",
        ),
    ],
)
def test_clients_get_one_merged_reply_from_all_primaries(
    line: bytes, replies: list[bytes], joined: bytes
) -> None:
    join = join_of(line.split())
    assert join is not None
    assert join(replies) == joined


def test_any_node_answers_what_all_know() -> None:
    assert join_of([b"CONFIG", b"GET", b"maxmemory"]) is None


def test_a_walk_takes_the_slots_in_order_and_each_from_its_node() -> None:
    def reply(cursor: int) -> bytes:
        text = b"%d" % cursor
        return b"*2\r\n$%d\r\n%b\r\n*1\r\n$1\r\nk\r\n" % (len(text), text)

    assert scan_slot(b"0") == 0
    assert scan_slot(b"%d" % (100 << 32 | 77)) == 100
    assert scan_slot(b"%d" % (AT_TARGET | 100 << 32)) == 100
    assert scan_slot(b"x") is None
    assert scan_slot(b"9" * 5_000) is None
    assert scan_slot(b"%d" % (16_384 << 32)) is None
    assert scanned(reply(50 << 32 | 7), 100) == reply(50 << 32 | 7)
    assert scanned(reply(0), 100) == reply(101 << 32)  # the node has no more
    assert scanned(reply(200 << 32), 100) == reply(101 << 32)  # it goes on behind slots of another one
    assert scanned(reply(0), 16_383) == reply(0)
    assert scanned(b"-ERR syntax error\r\n", 100) == b"-ERR syntax error\r\n"


def test_redirections() -> None:
    assert redirection(b"-ASK 1 127.0.0.1:7000\r\n") == Address("127.0.0.1", 7000)
    assert redirection(b"-MOVED 1 ::1:7000\r\n") == Address("::1", 7000)
    assert redirection(b"-ASK 1 ?\r\n") is None
    assert redirection(b"-ERR no\r\n") is None


@pytest.mark.parametrize(
    ("line", "later"),
    [
        ("BLPOP a b 5", "BLPOP a b 3.000"), ("BLPOP a 0", "BLPOP a 0"), ("BLPOP a 1", "BLPOP a 0.001"),
        ("BLMPOP 5 1 a LEFT", "BLMPOP 3.000 1 a LEFT"), ("BLPOP a x", "BLPOP a x"),
        ("XREAD BLOCK 5000 STREAMS s $", "XREAD BLOCK 3000 STREAMS s $"),
    ],
)  # fmt: skip
def test_the_rest_of_the_time(line: str, later: str) -> None:
    assert shortened([word.encode() for word in line.split()], 2.0) == later.encode().split()


def test_streams_are_read_without_waiting_unless_it_is_said() -> None:
    assert not waits([b"XREAD", b"STREAMS", b"block", b"0"])
    assert waits([b"XREAD", b"COUNT", b"1", b"BLOCK", b"0", b"STREAMS", b"s", b"0"])
    assert waits([b"BLPOP", b"k", b"0"])
