"""EXEC after WATCH fails exactly when it fails with a real server, whatever another client does meanwhile.

Each case is one command of another client. Every key that it names (and the same key in database 1) is
watched by a client of its own, so one run tells of each key whether the command touched it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from node.engine.requests.reply import Status
from node.engine.requests.session import Session
from tests.node.commands.watch_cases import CASES, NEWER_CASES, Side, blocks, lines_of
from tests.support.newer_differences import has_other_events
from tests.support.oracle import Ours, RedisServer, Wire, decoded
from tests.support.peers import version
from tests.support.protocol import Words

pytestmark = [pytest.mark.oracle, pytest.mark.slow]


NAMES = frozenset(
    lines_of("s|s2|t|bit|l|l2|l1|n|st|st2|st1|st3|h|h1|z|z2|z1|g|p|p2|p3|x|x2|none|none2|elsewhere")
)


# Of several clients: "a: WATCH k", one step behind the other.
STORIES = (
    # A key whose time is over is gone, whoever finds out; one that was gone already stays so.
    "b: SET k v PXAT 1|a: WATCH k|b: DEL k|a: EXEC",
    "b: SET k v PXAT 1|a: WATCH k|b: EXISTS k|b: DEL k none|b: SET other v|a: EXEC",
    "b: SET k v PXAT 1|a: WATCH k|b: SETNX k v|a: EXEC",
    "b: SET k v|a: WATCH k|b: EXPIRE k -1|a: EXEC",
    "b: SET k v|a: WATCH k|b: PEXPIREAT k 1|b: SET k v|a: EXEC",
    "a: WATCH k|b: SET k v|b: DEL k|a: EXEC",
    "b: RPUSH k 1|a: WATCH k|b: LPOP k|b: RPUSH k 1|a: EXEC",
    "b: RPUSH k 1|a: WATCH k|c: WATCH k|b: BLPOP none k 1|a: EXEC|a: WATCH k|b: DEL k none|c: EXEC|a: EXEC",
    # What one's own hands did counts, too.
    "a: WATCH k|a: SET k v|a: EXEC",
    "a: WATCH k none|a: SET k v|a: UNWATCH|a: DEL k|a: EXEC",
    "a: WATCH k|a: WATCH k|b: DEL k none|a: EXEC|a: WATCH k|b: SET k v|a: EXEC|b: SET k w|a: EXEC",
    # BITFIELD that overflows leaves a key behind and tells nobody; who deletes it does.
    "a: WATCH k|b: BITFIELD k OVERFLOW FAIL INCRBY u8 0 300|c: WATCH k|b: DEL k|a: EXEC|c: EXEC",
    "a: WATCH k|b: MULTI|b: BITFIELD k OVERFLOW FAIL INCRBY u8 0 300|b: DEL k|b: EXEC|a: EXEC",
    "a: WATCH k|b: BITFIELD k OVERFLOW FAIL INCRBY u8 0 300|b: LPUSH k 1|b: DEL none|a: EXEC",
    # Other databases, and the whole of them.
    "a: SELECT 1|a: WATCH k|b: SET k v|a: EXEC|a: WATCH k|b: MOVE k 1|a: EXEC|a: WATCH k|b: MOVE k 1|a: EXEC",
    "b: SET k v|a: WATCH k|b: COPY k k DB 2|a: EXEC|a: SELECT 2|a: WATCH k|b: COPY k k DB 2 REPLACE|a: EXEC",
    "b: SET k v|a: WATCH k|b: SWAPDB 3 4|a: EXEC|a: WATCH k|b: SWAPDB 0 3|a: EXEC",
    "a: WATCH k|b: FLUSHALL|b: FLUSHDB|a: EXEC|b: SET k v|a: WATCH k|b: FLUSHALL|a: EXEC",
    "b: MULTI|b: SET k v|a: WATCH k|b: DEL none|b: EXEC|a: EXEC",
    "b: MULTI|b: SET k v|a: WATCH k|b: DISCARD|a: EXEC",
    # A command that fails in the midst of a transaction, and the one behind it.
    "b: SET k v|a: WATCH k none|b: MULTI|b: LPUSH k 1|b: DEL none|b: EXEC|a: EXEC",
    "b: SET k v|a: WATCH k none|b: MULTI|b: LPUSH k 1|b: APPEND k x|b: EXEC|a: EXEC",
    # Groups of a stream are no part of what is watched; the stream is.
    "b: XADD k 1-1 a b|a: WATCH k|b: XGROUP CREATE k g 0|b: XREADGROUP GROUP g c STREAMS k >|b: XACK k g 1-1|"
    "a: EXEC|a: WATCH k|b: XDEL k 1-1|a: EXEC",
    "a: WATCH k|b: XGROUP CREATE k g 0 MKSTREAM|a: EXEC|a: WATCH k|b: XGROUP DESTROY k g|a: EXEC|"
    "a: WATCH k|b: DEL k|a: EXEC",
)


@pytest.fixture(scope="module")
def sides(redis_server: RedisServer) -> Iterator[tuple[Side, Side]]:
    with ExitStack() as clients:
        yield Side(Ours(), clients), Side(redis_server, clients)


def _places(line: str) -> list[tuple[int, bytes]]:
    """What a command may touch: the keys that it names, and with another database those there."""
    names = sorted({word.encode() for word in line.split() if word in NAMES})
    databases = (0, 1) if line.startswith(("COPY", "MOVE", "SWAPDB", "FLUSH")) else (0,)
    return [(database, name) for database in databases for name in names]


def _writers(side: Side) -> set[bytes]:
    rows = decoded(side.tell(side.writer, [[b"COMMAND"]])[0])
    assert isinstance(rows, list)
    return {row[0] for row in rows if Status(b"write") in row[2]}  # type: ignore[index, operator]


def _outcome(
    side: Side, line: str, in_transaction: bool
) -> tuple[list[bytes], dict[tuple[int, bytes], bool]]:
    side.begin()
    places = _places(line)
    for place in places:
        side.watch(place)
    words = side.words(line)
    replies = side.tell(side.writer, [[b"MULTI"], words, [b"EXEC"]] if in_transaction else [words])
    return replies, {place: side.survives(place) for place in places}


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.extended
def test_a_command_touches_what_it_touches_in_redis(sides: tuple[Side, Side], in_transaction: bool) -> None:
    known = _writers(sides[1])
    newer = [line for line in lines_of(NEWER_CASES) if line.split()[0].lower().encode() in known]

    different = []
    for line in (*lines_of(CASES), *newer):
        if blocks(line) and not in_transaction:
            continue  # for nothing
        (mine, survived), (its, expected) = (_outcome(side, line, in_transaction) for side in sides)
        if [reply[:1] for reply in mine] != [reply[:1] for reply in its]:
            different.append(f"{line}: replies {mine} {its}")
        for place in survived:
            if survived[place] != expected[place] and not has_other_events(version(), line):
                here = f"{place[1].decode()} in {place[0]}"
                different.append(
                    f"{line}: {here} is touched {'by redis' if survived[place] else 'by us'} only"
                )
    assert not different, "\n".join(different)


def _reported(server: Ours | RedisServer, story: str) -> list[bytes]:
    with ExitStack() as clients:
        side = Side(server, clients)
        side.tell(side.writer, [[b"FLUSHALL"]])
        said = []
        people: dict[str, Session | Wire] = {}
        for step in story.split("|"):
            name, _, line = step.partition(": ")
            if name not in people:
                people[name] = side.connect()
            words: Words = line.encode().split()
            # Who watches has queued nothing yet.
            said += side.tell(
                people[name],
                [[b"MULTI"], [b"PING"], words] if step.endswith(("a: EXEC", "c: EXEC")) else [words],
            )
        for client in people.values():
            side.tell(client, [[b"RESET"]])
    return said


@pytest.mark.parametrize("story", STORIES)
def test_several_clients(redis_server: RedisServer, story: str) -> None:
    assert _reported(Ours(), story) == _reported(redis_server, story)


def test_every_command_that_writes_has_a_case(sides: tuple[Side, Side]) -> None:
    """What a server's own table says of both is what must be asked."""
    asked = {line.split()[0].lower().encode() for line in (*lines_of(CASES), *lines_of(NEWER_CASES))}
    common = _writers(sides[0]) & _writers(sides[1])
    assert {b"set", b"bzmpop"} <= common <= asked
