"""What Redis 8.8 adds: errors and events beside the peer, and what replicas and files get."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from node.engine.data.audit import audit
from node.engine.data.digest import digest
from node.engine.data.field_expiry import expire_fields
from node.engine.requests.reply import Reply
from node.engine.requests.session import Session
from tests.support import newer_oracle
from tests.support.collections_oracle import Family, Rolled, script
from tests.support.engines import Clocked, answers, commands, effects_since
from tests.support.oracle import Ours, RedisServer, Wire, compare, decoded, fresh
from tests.support.peers import needs
from tests.support.protocol import request, split_replies
from tests.support.seeds import seeds

pytestmark = pytest.mark.oracle

PENDING = "|".join(f"XADD s {number} f v" for number in range(1, 6))
PENDING += "|XGROUP CREATE s g 0|XREADGROUP GROUP g c STREAMS s >"
RELEASE = "XNACK s g FAIL IDS 2 4 2|XDEL s 5|XNACK s g SILENT IDS 1 5"


@pytest.fixture(scope="module")
def server() -> Iterator[RedisServer]:
    with RedisServer(peer="redis-8.8") as running:
        yield running


@pytest.fixture
def peer(server: RedisServer, ours: Ours) -> Iterator[Wire]:
    with server.connect() as wire:
        fresh(ours, wire, 2)
        yield wire


def claimed(ours: Ours) -> list[bytes]:
    """The ids that another consumer gets at once, in their order."""
    (((_key, entries),),) = answers(ours, "XREADGROUP GROUP g d CLAIM 999999 STREAMS s >")
    return [entry[0] for entry in entries]


def applied(ours: Ours) -> Ours:
    """A node that has applied the stream of effects, as a replica or a restart from the AOF does."""
    replica = Ours()
    link = Session(replica.engine)
    link.start_applying(0)
    link.feed(b"".join(map(request, effects_since(ours.engine, 0))))
    assert not link.closing
    return replica


def heard(raw: bytes) -> list[Reply]:
    return [decoded(message)[2:] for message in split_replies(raw)[:-1]]


@needs("redis-8.8")
def test_errors_and_limits_equal_the_peers(ours: Ours, peer: Wire) -> None:
    options = "BYINT 1 BYFLOAT 1|BYINT x y|BYFLOAT x|BYFLOAT inf|ENX|ENX PERSIST|EX 0|EX|LBOUND x|UBOUND 1.5"
    options += "|BYFLOAT 1 LBOUND nan|BYFLOAT 1 UBOUND x|LBOUND 2 UBOUND 1|SATURATE SATURATE|KEEPTTL"
    releases = "X IDS 1 1|FAIL IDS 0 1|FAIL IDS 2 1|FAIL IDS 1 x|FAIL IDS 1 1 2|FAIL FORCE FORCE FORCE"
    releases += "|FAIL IDS 2 1 +|FAIL IDS 1 1 RETRYCOUNT -1|FAIL RETRYCOUNT x IDS 1 1|FAIL FORCE IDS 1 9"
    lines = [
        *(PENDING, "XNACK none g FAIL IDS 1 1", "XNACK s none FAIL IDS 1 1", "INCREX s"),
        *(f"INCREX n {each}" for each in options.split("|")),
        *(f"XNACK s g {each}" for each in releases.split("|")),
        f"XPENDING s g|EXISTS n|SET n {2**63 - 1}|INCREX n|INCREX n SATURATE|INCREX n UBOUND -5 SATURATE",
        "SET n 1e4932|INCREX n BYFLOAT 1 UBOUND -1e4932 SATURATE|INCREX n BYFLOAT 1e4932 SATURATE",
        "SET n inf|INCREX n BYFLOAT 1|XNACK n g FAIL IDS 1 1",
    ]
    for words in commands("|".join(lines)):
        assert ours.call(*words) == peer.call(*words), words


@pytest.mark.parametrize("family", newer_oracle.REDIS_8_8, ids=lambda family: family.name)
def test_replicas_get_the_same_data_from_commands_of_redis_7(family: Family, theirs: Wire) -> None:
    for seed in seeds(10):
        ours = Ours()
        ours.engine.effects.activate()
        ours.pipeline(
            [step for step in script(family, Rolled(seed), 80, 80).steps if not isinstance(step, int)]
        )
        effects = effects_since(ours.engine, 0)
        assert not [reply for reply in theirs.pipeline([[b"FLUSHALL"], *effects]) if b"-ERR" in reply]
        if family.name != "increx":  # some of its keys expire meanwhile
            assert digest(applied(ours).engine.keyspace) == digest(ours.engine.keyspace)
        assert not audit(ours.engine.keyspace)


@pytest.mark.parametrize(
    "line",
    [
        "INCREX k BYINT 9 UBOUND 7 SATURATE EX 500",
        "INCREX k BYFLOAT 0.1 PERSIST",
        "INCREX k EX 500 ENX",
        "INCREX k EXAT 1",
        "DEL k|INCREX k PX 500000 ENX",
    ],
)
def test_a_redis_7_replica_has_the_value_and_expiry_of_increx(ours: Ours, theirs: Wire, line: str) -> None:
    ours.engine.effects.activate()
    answers(ours, f"SET k 5 EX 100|{line}")
    theirs.pipeline(effects_since(ours.engine, 0))
    for words in commands("GET k|PEXPIRETIME k"):
        assert ours.call(*words) == theirs.call(*words)


def test_increx_keeps_the_tags_of_its_key(ours: Ours) -> None:
    *_, before, _, after = answers(ours, "SET k 1 TAGS 1 t|INCREX k EX 100|GET k|INVALIDATE GONE t|GET k")
    assert (before, after) == (b"2", None)


def test_a_large_counted_union_reaches_a_redis_7_replica(ours: Ours, theirs: Wire) -> None:
    ours.engine.effects.activate()
    ours.call(b"SADD", b"a", *(b"%d" % number for number in range(300)))
    answers(ours, "ZADD z 9 7 9 x|ZUNIONSTORE z 2 a z WEIGHTS 0.1 2 AGGREGATE COUNT")
    theirs.pipeline(effects_since(ours.engine, 0))
    compare(ours, theirs, commands("ZRANGE z 0 -1 WITHSCORES"))


@pytest.mark.parametrize("event", ["replica", "restore", "copy"])
def test_released_entries_keep_their_state_and_order(ours: Ours, event: str) -> None:
    ours.engine.effects.activate()
    answers(ours, f"{PENDING}|{RELEASE}")
    if event == "replica":
        ours = applied(ours)
    elif event == "restore":
        ours.call(b"RESTORE", b"s", b"0", ours.value(b"DUMP", b"s"), b"REPLACE")
    else:
        answers(ours, "COPY s t|RENAME t s")
    summary, deleted, _ = answers(ours, "XPENDING s g|XPENDING s g 5 5 1|XNACK s g FAIL IDS 1 1")
    assert summary == [5, b"1-0", b"5-0", [[b"c", b"2"]]]
    assert deleted == [[b"5-0", b"", -1, 0]]
    assert claimed(ours) == [b"4-0", b"2-0", b"1-0"]


@needs("redis-8.8")
def test_released_entries_of_the_peers_format_stay_released(ours: Ours, peer: Wire) -> None:
    peer.pipeline(commands(f"{PENDING}|{RELEASE}"))
    ours.call(b"RESTORE", b"s", b"0", decoded(peer.call(b"DUMP", b"s")))
    compare(ours, peer, commands("XPENDING s g|XINFO GROUPS s|XINFO STREAM s FULL"))
    assert claimed(ours) == [b"4-0", b"2-0"]


def test_a_release_wakes_a_waiting_consumer(ours: Ours) -> None:
    answers(ours, PENDING)
    waiter = ours.connect()
    assert waiter.feed(b"XREADGROUP GROUP g d BLOCK 0 CLAIM 999999 STREAMS s >\r\n") == b""
    answers(ours, "XNACK s g FAIL IDS 1 3")
    assert b"3-0" in waiter.feed(b"")


@needs("redis-8.8")
@pytest.mark.parametrize(
    "line",
    [
        "SET a 1|SET a 2|SET a 3 NX|SETEX a 100 1|SETEX a 100 2|GETSET a 1|MSET b 1 b 2|APPEND a 1|INCR a",
        "RPUSH l 2 1|SET a 1|SORT l STORE a|SORT l STORE a|SORT none STORE a|SET l 1|BITOP NOT l l",
        "SADD s 1|SET a 1|SUNIONSTORE a s|SINTERSTORE a s|ZUNIONSTORE a 1 s|ZRANGESTORE s a 0 -1",
        "SET a 1|SADD s 1|COPY a b|COPY s b REPLACE|RENAME a b|RENAMENX b c|PFADD p 1|PFMERGE p p",
        "SET a 1|SADD s 1|EVAL \"redis.call('restore', 's', 0, redis.call('dump', 'a'), 'replace')\" 0",
        "INCREX n|INCREX n EX 100|INCREX n BYFLOAT 1 PERSIST|INCREX n UBOUND 0|INCREX n EXAT 1",
        "HSET h a 1 bb 2 a 3|HMSET h c 1|HSETNX h d 1|HINCRBY h a 1|HINCRBYFLOAT h a 1",
        "HSET h a 1 b 2 c 3|HDEL h a x b|HDEL h c",
        "HSET h a 1 b 2 c 3|HEXPIRE h 100 FIELDS 2 x a|HPERSIST h FIELDS 2 a b|HEXPIRE h 0 FIELDS 1 a",
        "HSET h a 1 b 2|HGETEX h EX 100 FIELDS 2 x a|HGETEX h PERSIST FIELDS 1 a|HGETDEL h FIELDS 3 b x a",
        "HSETEX h PX 0 FIELDS 2 a 1 b 2|HSETEX h EX 100 FIELDS 1 a 1|HSETEX h PX 0 FIELDS 1 b 1",
        "HSET 'h\nx' 'a\nb' 1|HSET h '' 1",
    ],
)
def test_events_equal_the_peers(ours: Ours, server: RedisServer, peer: Wire, line: str) -> None:
    ours.engine.observer.notify("g$lshzxetdKEnocSTIV")
    subscriber = ours.connect()
    subscriber.feed(b"PSUBSCRIBE *\r\n")
    with server.connect() as listener:
        listener.call(b"PSUBSCRIBE", b"*")
        peer.call(b"CONFIG", b"SET", b"notify-keyspace-events", b"AKEnocSTIV")
        compare(ours, peer, commands(line))
        wanted = listener.call(b"PING")
        while not wanted.endswith(b"pong\r\n$0\r\n\r\n"):
            wanted += listener.receive()
    assert heard(subscriber.feed(b"PING\r\n")) == heard(wanted) != []


def test_what_has_expired_is_announced_and_not_overwritten() -> None:
    ours = Clocked()
    ours.engine.observer.notify("gxhocnET")
    answers(ours, "HSETEX h PX 5 FIELDS 1 f 1|PSETEX a 5 v|SADD b 1|PEXPIRE b 5")
    subscriber = ours.connect()
    subscriber.feed(b"PSUBSCRIBE *\r\n")
    ours.advance(10)
    answers(ours, "PSETEX a 5 w|SET b v")
    expire_fields(ours.engine.keyspace, 100)
    events = [
        b"%b %b" % (channel.partition(b":")[2], text) for channel, text in heard(subscriber.feed(b"PING\r\n"))
    ]
    assert b"|".join(events) == b"expired a|new a|expire a|expired b|new b|hexpired h|hexpired 1:h|1:f|del h"


@needs("redis-8.8")
def test_cjson_keeps_empty_arrays_on_request(ours: Ours, peer: Wire) -> None:
    for code in (
        "cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[], {}, [1, null]]'))",
        "cjson.decode_array_with_array_mt(true) local t = cjson.decode('[1]') t[1] = nil t.x = 1"
        " return cjson.encode(t)",
        "cjson.decode_array_with_array_mt(false) return cjson.encode(cjson.decode('[]'))",
        "return cjson.encode(setmetatable({}, {__is_cjson_array = true}))",
    ):
        assert ours.call(b"EVAL", code.encode(), b"0") == peer.call(b"EVAL", code.encode(), b"0")


@pytest.mark.parametrize("policy", ["allkeys-lrm", "volatile-lrm"])
def test_lrm_evicts_what_is_only_read(ours: Ours, policy: str) -> None:
    ours.engine.evictor.set_policy(policy)
    ours.engine.evictor.set_limit(1 << 20)
    answers(ours, "SET read 1 EX 900|SET written 1 EX 900|SET prolonged 1 EX 900|SET lasting 1")
    for batch in range(300):
        ours.pipeline([[b"SETEX", b"%d:%d" % (batch, each), b"900", b"v" * 400] for each in range(50)])
        answers(ours, "GET read|TOUCH read|APPEND written x|EXPIRE prolonged 900")
    kept = answers(ours, "EXISTS read|STRLEN written|EXISTS prolonged|EXISTS lasting")
    assert kept == [0, 301, 1, int(policy == "volatile-lrm")]
