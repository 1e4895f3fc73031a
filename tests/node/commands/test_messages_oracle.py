"""What clients are told unasked is what a real server tells them: events, invalidations, commands."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from node.engine.requests.session import Session
from tests.node.commands.watch_cases import CASES, Side, blocks, lines_of
from tests.support.conversations_oracle import converse
from tests.support.newer_differences import LEAVES_QUOTES_UNESCAPED, has_other_events
from tests.support.oracle import Ours, RedisServer, Wire
from tests.support.peers import version
from tests.support.protocol import Words, request, split_replies
from tests.support.seeds import seeds

pytestmark = [pytest.mark.oracle, pytest.mark.slow]

END = b"$3\r\nend\r\n"


def reported(client: Session | Wire) -> list[bytes]:
    """What it was told since the last time; it speaks RESP3."""
    if isinstance(client, Wire):
        client.send(request([b"PING", b"end"]))
        return list(iter(client.receive, END))
    heard = split_replies(client.take_output() + client.feed(request([b"PING", b"end"])))
    return [each for each in heard if each != END]


@pytest.fixture(scope="module")
def sides(redis_server: RedisServer) -> Iterator[tuple[Side, Side]]:
    ours = Ours()
    with ExitStack() as clients:
        yield Side(ours, clients), Side(redis_server, clients)


# Redis 7.2 says more than 7.0 of these, or other things.
NEWER = ("XREADGROUP", "XCLAIM", "XAUTOCLAIM")


def _told_of(sides: tuple[Side, Side], listen: list[Words], *, transaction: bool = False) -> list[str]:
    """Cases whose messages differ between the two."""
    different = []
    for line in lines_of(CASES):
        if blocks(line) or line.startswith(("SWAPDB", "MIGRATE", *NEWER)):
            continue
        heard = []
        for side in sides:
            side.begin()
            listener = side.connect()
            side.tell(listener, [[b"HELLO", b"3"]])
            side.tell(listener, listen)
            words = side.words(line)
            side.tell(side.writer, [[b"MULTI"], words, [b"EXEC"]] if transaction else [words])
            heard.append(reported(listener))
            side.tell(listener, [[b"RESET"]])
        if heard[0] != heard[1] and not has_other_events(version(), line):
            mine, its = (b" ".join(each).replace(b"\r\n", b" ").decode("latin-1") for each in heard)
            different.append(f"{line}:\n   ours   {mine}\n   redis  {its}")
    return different


@pytest.mark.extended
@pytest.mark.parametrize("classes", ["KEA", "En", "Km"])
def test_keyspace_events(sides: tuple[Side, Side], redis_server: RedisServer, classes: str) -> None:
    ours = sides[0].writer
    assert isinstance(ours, Session)
    with redis_server.connect() as wire:
        wire.call(b"CONFIG", b"SET", b"notify-keyspace-events", classes.encode())
        wire.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"0")  # or some are told of before they are asked for
        ours.engine.observer.notify(classes.replace("A", "g$lshzxetd"))
        try:
            different = _told_of(sides, [[b"PSUBSCRIBE", b"__key*"]])
        finally:
            wire.call(b"DEBUG", b"SET-ACTIVE-EXPIRE", b"1")
            wire.call(b"CONFIG", b"SET", b"notify-keyspace-events", b"")
            ours.engine.observer.notify("")
    assert not different, "\n".join(different)


@pytest.mark.extended
def test_invalidations(sides: tuple[Side, Side]) -> None:
    names = b"s s2 t bit w l l2 l1 n st st2 st1 st3 h h1 z z2 z1 g p p2 p3 x x2 none none2".split()
    different = _told_of(sides, [[b"CLIENT", b"TRACKING", b"ON"], *([b"EXISTS", name] for name in names)])
    assert not different, "\n".join(different)


def _as_shown(raw: bytes) -> list[bytes]:
    """Lines of MONITOR without time and address."""
    return re.findall(rb"\+\d+\.\d{6} \[(\d+) [^\]]+\] (.*)\r\n", raw)


SHOWN: list[Words] = [
    [b"SET", b"a b", b'"\\\n\r\t\a\b\x01\xff\x7f'], [b"get", b""], [b"MULTI"], [b"INCR", b"n"],
    [b"GET", b"n"], [b"EXEC"], [b"CONFIG", b"GET", b"port"], [b"SELECT", b"2"], [b"LPUSH", b"l", b"1"],
    [b"INCR", b"l"], [b"NOSUCH"], [b"GET"], [b"BLPOP", b"l", b"1"], [b"AUTH", b"secret"],
    [b"HELLO", b"2", b"AUTH", b"default", b"secret"],
    [b"CLIENT", b"GETNAME"], [b"PUBLISH", b"a", b"b"], [b"FLUSHALL"], [b"SELECT", b"0"], [b"PING"],
]  # fmt: skip


def test_monitor(sides: tuple[Side, Side]) -> None:
    heard = []
    for side in sides:
        listener = side.connect()
        assert side.tell(listener, [[b"MONITOR"]]) == [b"+OK\r\n"]
        for words in SHOWN:
            side.tell(side.writer, [words])
        side.tell(side.writer, [[b"ECHO", b"last"]])
        if isinstance(listener, Wire):
            raw = b""
            while b'"last"' not in raw:
                raw += listener.receive()
        else:
            raw = listener.take_output()
        if version().is_in(LEAVES_QUOTES_UNESCAPED):
            raw = raw.replace(b"\\", b"")
        heard.append(_as_shown(raw))
    assert heard[0] == heard[1]


@pytest.mark.parametrize("seed", seeds(12))
@pytest.mark.extended
def test_random_conversations(redis_server: RedisServer, seed: int) -> None:
    converse(redis_server, seed, 400)
