"""The data commands of Redis 8 and Valkey 9: replies beside the peer, events, and what replicas receive."""

import random
import re

import pytest

from node.commands import find_command
from tests.support import newer_oracle
from tests.support.engines import answers, commands, effects_since
from tests.support.oracle import Ours, RedisServer, Wire, compare
from tests.support.peers import needs, peers

POLYGON = "BYPOLYGON 3 0 0 5 0 1 5"
DATA = "SET k v|SET j other|HSET h a b|GEOADD g 1 1 a 2 1.5 7 50 50 far"


@pytest.mark.parametrize("peer", peers(*newer_oracle.PEERS))
@pytest.mark.extended
def test_random_sequences_differ_only_for_known_reasons(peer: str) -> None:
    _known, unknown = newer_oracle.run(peer, sequences=8)
    assert unknown == []


@needs("redis-8")
def test_replies_equal_redis_8(ours: Ours) -> None:
    line = (
        f"{DATA}|SET h v IFEQ v|SET h v IFNE v GET|SET k v IFDEQ x|SET none v IFDEQ x|SET k v IFEQ x IFEQ v"
        "|SET k v IFEQ v IFNE x|SET k v IFEQ|DELEX h IFEQ v|DELEX k IF v|DELEX none IF v|DELEX k IFEQ"
        "|DELEX k IFDNE x|DIGEST h|DELEX h|COMMAND GETKEYSANDFLAGS SET k v IFEQ x"
        "|COMMAND GETKEYSANDFLAGS DELEX k|COMMAND GETKEYSANDFLAGS DELEX k IFEQ x|BITOP diff d k"
    )
    chance = random.Random(1)
    with RedisServer(peer="redis-8") as server, server.connect() as theirs:
        compare(ours, theirs, commands(line))
        for size in (*range(260), 1023, 1024, 1025, 1088, 2048, 2049, 100_000):  # every branch of XXH3
            compare(ours, theirs, [[b"SET", b"k", chance.randbytes(size)], [b"DIGEST", b"k"]])
        for operation in ("DIFF", "DIFF1", "ANDOR", "ONE"):  # operands that end in different blocks
            sizes = {b"a": 20_000, b"b": 8192, b"c": 70_001}
            compare(ours, theirs, [[b"SET", key, chance.randbytes(size)] for key, size in sizes.items()])
            compare(ours, theirs, commands(f"BITOP {operation} b a b c none|GET b"))


@needs("valkey-9")
def test_replies_equal_valkey_9(ours: Ours) -> None:
    line = (
        f"{DATA}|DELIFEQ h v|SET k v IFEQ v NX|GEOSEARCH g {POLYGON} ASC WITHDIST"
        f"|GEOSEARCH g {POLYGON} FROMMEMBER a|GEOSEARCH g FROMMEMBER a {POLYGON}|GEOSEARCH g {POLYGON}00"
        "|GEOSEARCH g BYPOLYGON x 0 0 5 0|GEOSEARCH g BYPOLYGON 9223372036854775807 0 0 5 0"
        "|ZSCAN g 0 NOSCORES|ZSCAN none 0 NOSCORES|SCRIPT SHOW x|SCRIPT LOAD 'return 1'"
        "|SCRIPT SHOW E0E1F9FABFC9D4800C877A703B823AC0578FF8DB|SHUTDOWN FAILOVER"
        "|EVAL \"return server.call('GET', 'k')\" 0"
    )
    with RedisServer(peer="valkey-9") as server, server.connect() as theirs:
        compare(ours, theirs, commands(line))


def test_a_polygon_around_the_world_finds_each_place_once(ours: Ours) -> None:
    world = "BYPOLYGON 4 -180 -85 180 -85 180 85.05112878 -180 85"
    _, found = answers(ours, f"GEOADD g -179 -80 a 179 80 b 0 0 c 179 -80 d|GEOSEARCH g {world}")
    assert sorted(found) == [b"a", b"b", b"c", b"d"]


@pytest.mark.oracle
@pytest.mark.parametrize(
    ("line", "events"),
    [
        ("SET k w IFEQ v EX 100", "set expire"),
        ("SET k w IFNE ex", "set"),
        ("SET k w IFEQ x", ""),
        ("DELEX k IFDEQ f7042be43fb80714", "del"),
        ("DELEX k IFNE v", ""),
        ("DELIFEQ k v", "del"),
        ("BITOP ONE k k j", "set"),
        ("BITOP DIFF k none none", "del"),
        (f"GEOSEARCHSTORE g g {POLYGON} STOREDIST", "geosearchstore"),
        (f"GEOSEARCHSTORE k none {POLYGON}", "del"),
    ],
)
def test_subscribers_and_a_redis_7_replica_follow(ours: Ours, theirs: Wire, line: str, events: str) -> None:
    ours.engine.effects.activate()
    answers(ours, DATA)
    ours.engine.observer.notify("Egz$")
    subscriber = ours.connect()
    subscriber.feed(b"PSUBSCRIBE *\r\n")
    answers(ours, line)
    assert re.findall(r"__:(\S+)", subscriber.feed(b"PING\r\n").decode()) == events.split()
    assert b"-ERR" not in b"".join(theirs.pipeline(effects_since(ours.engine, 0)))
    compare(ours, theirs, commands("GET k|PEXPIRETIME k|ZRANGE g 0 -1 WITHSCORES"))
    (words,) = commands(line)
    assert not find_command(words).may_retry(words)  # a second run could give another result
