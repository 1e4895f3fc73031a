"""COMMANDLOG, HOTKEYS, import mode, REDIRECT and the filters of CLIENT LIST, beside Redis 8 and Valkey 9."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.engine.data.active_expiry import expire_keys
from node.engine.data.field_expiry import expire_fields
from tests.support.engines import answers, commands, effects_since
from tests.support.oracle import NodeServer, Ours, RedisServer, Server, Wire, compare, decoded
from tests.support.peers import needs
from tests.support.waiting import wait_until


@pytest.fixture(scope="module")
def node() -> Iterator[Server]:
    with NodeServer() as server:
        yield server


@pytest.fixture(scope="module")
def valkey() -> Iterator[Server]:
    with RedisServer(peer="valkey-9") as server:
        yield server


def last(wire: Wire, line: str):
    return decoded(wire.pipeline(commands(line))[-1])


@needs("valkey-9")
@pytest.mark.parametrize(
    "line",
    [
        "CONFIG GET commandlog*|COMMANDLOG GET x slow|COMMANDLOG GET 1 x|COMMANDLOG LEN x|BGSAVE CANCEL",
        "CLIENT LIST NOT-ID 0|CLIENT LIST IDLE 0|CLIENT KILL IDLE x|CLIENT LIST FLAGS Z"
        "|CLIENT KILL NOT-CAPA x"
        "|CLIENT LIST DB 16|CLIENT LIST NOT-DB x|CLIENT KILL NOT-USER x|CLIENT LIST NAME|CLIENT CAPA unknown",
        "FLUSHALL|CLIENT IMPORT-SOURCE ON|CLIENT IMPORT-SOURCE OFF|CONFIG SET import-mode yes"
        "|CLIENT IMPORT-SOURCE ON|SET k 1 PXAT 1|INCR k|TTL k|SET j 1|PEXPIREAT j 5|KEYS *"
        "|EVAL \"return redis.call('INCR', 'j')\" 0|CLIENT IMPORT-SOURCE OFF|GET k|KEYS *|RANDOMKEY|DBSIZE"
        "|CONFIG SET import-mode no|MGET k j|DBSIZE",
    ],
)
def test_replies_equal_valkeys(node: Server, valkey: Server, line: str) -> None:
    with node.connect() as ours, valkey.connect() as theirs:
        compare(ours, theirs, commands(line))


@needs("valkey-9")
def test_client_filters_select_the_same_connections_as_valkeys(node: Server, valkey: Server) -> None:
    def selections(server: Server) -> Iterator[object]:
        with server.connect() as first, server.connect() as second:
            one = last(first, "CLIENT SETNAME a|CLIENT SETINFO LIB-NAME x|CLIENT SETINFO LIB-VER 1|CLIENT ID")
            two = last(second, "CLIENT SETNAME b|SELECT 2|CLIENT CAPA redirect|CLIENT NO-TOUCH ON|CLIENT ID")
            negatable = (
                f"ID {one}|ID {one} {two}|NAME b|LIB-NAME x|LIB-VER 1|DB 2|CAPA r|FLAGS T|FLAGS N|FLAGS Tx"
                f"|IP 127.0.0.1|IP 127.0.0|TYPE normal|TYPE primary|USER default"
                f"|LADDR 127.0.0.1:{server.port}"
            ).split("|")
            others = ("IDLE 999", "MAXAGE 999", "SKIPME yes", f"ID {one} {two} DB 0")
            for options in (*negatable, *(f"NOT-{each}" for each in negatable), *others):
                (listed,) = first.pipeline(commands(f"CLIENT LIST {options}"))
                yield options.split()[0], re.findall(rb" name=(\w+)", listed)
            yield last(first, f"CLIENT KILL ID {one} {two} NOT-DB 1"), second.ended()

    assert list(selections(node)) == list(selections(valkey))


@needs("valkey-9")
def test_large_requests_and_replies_are_logged_as_by_valkey(node: Server, valkey: Server) -> None:
    def logged(server: Server) -> list:
        with server.connect() as wire:
            for words in ([b"SET", b"big", b"x" * (3 << 20)], [b"GET", b"big"], [b"STRLEN", b"big"]):
                wire.call(*words)
            entries = last(wire, "COMMANDLOG GET -1 large-request") + last(
                wire, "COMMANDLOG GET 5 large-reply"
            )
            assert last(wire, "COMMANDLOG RESET large-reply|COMMANDLOG LEN large-reply") == 0
            assert last(wire, "COMMANDLOG LEN large-request") == 1
            return [entry[2:4] for entry in entries]

    assert logged(node) == logged(valkey)


def test_the_large_reply_of_a_blocked_command_is_logged() -> None:
    ours = Ours("commandlog-reply-larger-than=100")
    waiting = ours.connect()
    waiting.feed(b"BLPOP queue 0\r\n")
    _, (entry,) = answers(ours, f"RPUSH queue {'x' * 100}|COMMANDLOG GET -1 large-reply")
    assert entry[2:4] == [len(waiting.take_output()), [b"BLPOP", b"queue", b"0"]]


def test_the_command_log_is_bounded_and_shows_no_password() -> None:
    ours = Ours("commandlog-request-larger-than=0", "commandlog-large-request-max-len=3")
    answers(ours, "PING|AUTH secret|AUHT secret|ACL SETUSER u >secret|ACL SETUSR u >secret")
    (entries,) = answers(ours, "COMMANDLOG GET -1 large-request")
    assert len(entries) == 3
    assert "secret" not in repr(entries)


def test_import_mode_neither_expires_nor_evicts(ours: Ours) -> None:
    engine = ours.engine
    engine.set_import_mode(True)
    answers(ours, "CLIENT IMPORT-SOURCE ON|SET k 1 PXAT 1|HSET h f 1|HPEXPIREAT h 1 FIELDS 1 f")
    ours.call(b"RESTORE", b"r", b"1", ours.value(b"DUMP", b"k"), b"ABSTTL")
    expire_keys(engine.keyspace, 100)
    expire_fields(engine.keyspace, 100)
    engine.evictor.set_policy("allkeys-lru")
    engine.evictor.set_limit(1)
    assert ours.call(b"SET", b"more", b"v").startswith(b"-OOM")
    assert ours.connect().feed(b"GET k\r\nHGET h f\r\n") == b"$-1\r\n" * 2
    assert answers(ours, "GET k|GET r|HGET h f") == [b"1"] * 3


def test_replicas_agree_when_another_client_writes_an_expired_key_in_import_mode(ours: Ours) -> None:
    ours.engine.set_import_mode(True)
    answers(ours, "SET k 5 PXAT 1")
    ours.engine.effects.activate()
    assert answers(ours, "INCR k|TTL k") == [1, -1]
    assert effects_since(ours.engine, 0) == commands("SELECT 0|DEL k|INCR k")


def test_failover_redirects_capable_clients_to_the_new_primary(node: Server) -> None:
    with NodeServer() as old, old.connect() as wire, old.connect() as waiting, node.connect() as new:
        redirect = b"-REDIRECT 127.0.0.1:%d\r\n" % node.port
        last(new, f"REPLICAOF 127.0.0.1 {old.port}")
        wait_until(lambda: b"state=online" in wire.call(b"INFO"))
        assert last(new, "SET k v").text.startswith(b"READONLY")
        last(waiting, "CLIENT CAPA redirect")
        waiting.send(b"BLPOP queue 0\r\n")
        wait_until(lambda: b"blocked_clients:1" in wire.call(b"INFO"))
        with old.connect() as queued:
            last(queued, "CLIENT CAPA redirect|MULTI|GET k")
            assert wire.pipeline(commands("CLIENT CAPA redirect|SET k v|FAILOVER|SET k w"))[-1] == redirect
            assert last(new, "SETNX k w") == 0  # it is the primary by the time a client is sent there
            assert queued.call(b"EXEC") == waiting.receive() == redirect
        replies = wire.pipeline(commands("GET k|EVAL 'return 1' 0|PING|READONLY|GET k|DEL k"))
        assert replies == [redirect, redirect, b"+PONG\r\n", b"+OK\r\n", b"$1\r\nv\r\n", redirect]


def test_bgsave_cancel_leaves_no_file_and_no_error(tmp_path: Path) -> None:
    with NodeServer("--dir", str(tmp_path)) as server, server.connect() as wire:
        assert last(wire, "MULTI|BGSAVE|BGSAVE CANCEL|EXEC")[1].text == b"Background saving cancelled"
        wait_until(lambda: b"rdb_bgsave_in_progress:0" in wire.call(b"INFO"))
        assert b"rdb_last_bgsave_status:ok" in wire.call(b"INFO")
        assert [each.suffix for each in tmp_path.glob("*rdb*")] == [".lock"]


@needs("redis-8")
def test_hotkeys_reports_and_refuses_as_redis_does(node: Server) -> None:
    wrong = ("", "METRICS 0", "METRICS 2 CPU", "METRICS 1 x", "METRICS 2 NET NET")
    options = ("COUNT 65", "COUNT", "DURATION 0", "SAMPLE 0", "SLOTS 1 1")
    starts = [f"HOTKEYS START {each}" for each in (*wrong, *(f"METRICS 1 CPU {each}" for each in options))]
    line = (
        "FLUSHALL|HOTKEYS GET|HOTKEYS STOP|HOTKEYS START METRICS 2 CPU NET COUNT 3|HOTKEYS START"
        "|HOTKEYS RESET"
        "|MSET a 1 b 2|GET a|GET a|GET c|SETBIT slow 80000000 1|EVAL \"return redis.call('GET', 'c')\" 1 b"
        "|HOTKEYS STOP|GET a"
    )
    with RedisServer(peer="redis-8") as server, server.connect() as theirs, node.connect() as ours:
        for words in commands("|".join([*starts, line])):
            compare(ours, theirs, [words])
        (mine,), (its,) = (last(side, "HELLO 3|HOTKEYS GET") for side in (ours, theirs))
        compare(ours, theirs, commands("HOTKEYS RESET|HOTKEYS GET"))
    assert list(mine) == list(its)
    for name in (b"tracking-active", b"selected-slots", b"by-net-bytes"):
        assert mine[name] == its[name]
    assert b"slow" in mine[b"by-cpu-time-us"]


def test_hotkeys_finds_a_late_hot_key_among_many_and_ends_after_its_duration(ours: Ours) -> None:
    answers(ours, "HELLO 3|HOTKEYS START METRICS 1 NET SAMPLE 2 DURATION 100")
    ours.feed(b"".join(b"GET %d\r\n" % number for number in range(20_000)))
    ours.feed(b"".join(b"GET hot\r\n" if at % 100 == 0 else b"GET x%d\r\n" % at for at in range(20_000)))
    ours.engine.set_clock_ms(ours.engine.now_ms, ours.engine.monotonic_now_ms + 200_000)
    (report,) = decoded(ours.session.feed(b"HOTKEYS GET\r\n"))
    assert (report[b"tracking-active"], report[b"collection-duration-ms"]) == (0, 100_000)
    assert report[b"by-net-bytes"][:2] == [b"hot", pytest.approx(100 * 25, rel=0.3)]  # half of 200 calls


@pytest.fixture
def primary() -> Ours:
    """In cluster mode, with the slots of `b` (3300) and `c` (7365)."""
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"127.0.0.1:1"])
    ours.engine.set_slot_range(0, 8000, 0)
    ours.engine.set_self_owner(0, True)
    return ours


def test_hotkeys_ranks_only_the_selected_slots(primary: Ours) -> None:
    start = "HOTKEYS START METRICS 1 NET SLOTS"
    for wrong in ("0", "2 1", "2 1 1", "1 16384", "1 8001", "1 1 SLOTS 1 2"):
        assert b"slot" in answers(primary, f"{start} {wrong}")[0].text.lower()
    (report,) = answers(primary, f"HELLO 3|{start} 3 3300 2 1|MULTI|GET b|EXEC|GET c|HOTKEYS GET")[-1]
    assert report[b"selected-slots"] == [[1, 2], [3300]]
    assert report[b"by-net-bytes"] == [b"b", report[b"net-bytes-all-commands-selected-slots"]]


def test_shutdown_safe_spares_a_primary_with_slots_unless_forced(primary: Ours) -> None:
    assert primary.call(b"SHUTDOWN", b"SAFE").startswith(b"-ERR Errors trying to SHUTDOWN")
    assert primary.stopped is None
    primary.feed(b"SHUTDOWN SAFE FORCE\r\n")
    assert primary.stopped is not None
