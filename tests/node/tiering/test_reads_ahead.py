"""With all values on disk, each command's values are read before it runs, and no others."""

import socket

import pytest

from client.ports import free_port
from client.topology import parse_fields
from tests.fuzz.grammar import KEYS
from tests.node.tiering.parts import Tiered
from tests.support import memcached_packets as packets
from tests.support.protocol import parse_reply
from tests.support.tiering import KEYED_ROWS, building, drawn_commands, type_for

pytestmark = pytest.mark.slow
MOVE = [[b"CONFIG", b"SET", b"debug-tiering", mode] for mode in (b"yes", b"no")]
RESET = [b"CONFIG", b"RESETSTAT"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    port = free_port()
    with Tiered(
        tmp_path_factory.mktemp("node"), "maxmemory=64mb", f"memcached-port={port}"
    ).start() as started:
        started.memcached_port = port
        yield started


@pytest.fixture
def wire(node):
    with node.wire() as opened:
        yield opened


def cold_keys(name):
    building_all = [words for key in KEYS[:6] for words in building(name, key, 3)]
    return [[b"DEL", *KEYS], *building_all, *MOVE, RESET]


def counted(wire, before=(), commands=()):
    """The replies to the commands, the values that they fetched, and those of them that held the thread."""
    *replies, info = wire.pipeline([*before, *commands, [b"INFO", b"tiering"]])[len(before) :]
    fields = parse_fields(parse_reply(info)[0])
    return replies, int(fields["tiering_fetched_values"]), int(fields["tiering_blocking_fetches"])


@pytest.mark.extended
@pytest.mark.parametrize("count", [2, pytest.param(20, marks=pytest.mark.long)])
def test_no_command_holds_the_thread_for_a_read(wire, count):
    held, reading = [], set()
    for row in KEYED_ROWS:
        for number, words in enumerate(drawn_commands(row, count)):
            queued = number % 2 or "blocking" in row.flags  # nothing blocks in a transaction
            commands = [[b"MULTI"], words, [b"EXEC"], [b"UNWATCH"]] if queued else [words, [b"UNWATCH"]]
            _, fetched, blocking = counted(wire, cold_keys(type_for(row)), commands)
            held += [words] * bool(blocking)
            reading |= {row.name} if fetched else set()
    assert held == []
    assert len(reading) > len(KEYED_ROWS) * 0.6


@pytest.mark.parametrize(
    ("name", "line", "fetched"),
    [
        ("list", "BLMOVE a b LEFT RIGHT 0", 2), ("list", "BLMPOP 0 2 a b LEFT", 2),
        ("list", "BLPOP a b 0", 2), ("list", "SORT a ALPHA STORE b", 2), ("list", "COPY a b REPLACE", 2),
        ("list", "RENAME a b", 2), ("zset", "ZUNIONSTORE a 2 b c", 3), ("zset", "BZMPOP 0 1 a MIN", 1),
        ("set", "SINTERCARD 2 a b", 2), ("stream", "XREAD BLOCK 0 STREAMS a b 0 0", 2),
        ("stream", "XINFO STREAM a", 1), ("stream", "XREADGROUP GROUP g c STREAMS a >", 1),
        ("json", "JSON.MGET a b $", 2), ("string", "SET a v GET", 1), ("string", "SET a v IFEQ w", 1),
        ("string", "GET a LEASE 100", 1),
        ("string", "EVAL return{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])} 2 a b", 2),
    ],
)  # fmt: skip
def test_commands_with_several_keys_read_them_ahead(wire, name, line, fetched):
    (reply,), *counts = counted(wire, cold_keys(name), [line.encode().split()])
    assert not reply.startswith(b"-")
    assert 0 < counts[0] <= fetched
    assert counts[1] == 0


@pytest.mark.parametrize(
    "line",
    [
        "DEL a b", "UNLINK a", "EXISTS a", "TYPE a", "TTL a", "PTTL a", "EXPIRETIME a", "EXPIRE a 99",
        "PEXPIREAT a 1", "PERSIST a", "STRLEN a", "SET a v", "SET a v KEEPTTL XX", "SETNX a v", "SETEX a 9 v",
        "MSET a v b w", "MSETNX a v", "TOUCH a", "TAG a t", "SCAN 0 TYPE string", "KEYS *", "RANDOMKEY",
        "DBSIZE", "WATCH a", "OBJECT IDLETIME a", "OBJECT TIER a", "MEMORY USAGE a", "FLUSHALL", "SWAPDB 0 0",
    ],
)  # fmt: skip
def test_a_command_that_needs_no_value_reads_none(wire, line):
    (reply,), *counts = counted(wire, cold_keys("string"), [line.encode().split()])
    assert not reply.startswith(b"-")
    assert counts == [0, 0]


def test_sort_reads_ahead_and_a_script_reads_an_undeclared_key_at_once(wire):
    sort, script = b"SORT list BY nosort GET *".split(), [b"EVAL", b"return redis.call('GET', 'c')", b"0"]
    before = [[b"RPUSH", b"list", b"a", b"b"], *cold_keys("string")]
    replies, _, blocking = counted(wire, before, [sort, script])
    value = building("string", b"", 3)[0][2]
    assert ([parse_reply(reply)[0] for reply in replies], blocking) == ([[value, value], value], 1)


@pytest.mark.parametrize(
    ("line", "reply", "fetched"),
    [
        ("get a b", "VALUE a 7 2|10|VALUE b 7 2|10|END", 2), ("gets a", "VALUE a 7 2 CAS|10|END", 1),
        ("gat 99 a b", "VALUE a 7 2|10|VALUE b 7 2|10|END", 2), ("mg a v f c", "VA 2 f7 cCAS|10", 1),
        ("cas a 0 0 1 CAS|x", "STORED", 1), ("append a 0 0 1|x", "STORED", 1), ("incr a 1", "11", 1),
        ("touch a 99", "TOUCHED", 1), ("ms a 1 CCAS|x", "HD", 1), ("ms a 1 MA|x", "HD", 1),
        ("md a CCAS", "HD", 1), ("ma a v", "VA 2|11", 1), ("set a 0 0 1|x", "STORED", 0),
        ("add a 0 0 1|x", "NOT_STORED", 0), ("replace a 0 0 1|x", "STORED", 0), ("delete a", "DELETED", 0),
        ("ms a 1|x", "HD", 0), ("ms a 1 ME|x", "NS", 0), ("ms a 1 MR|x", "HD", 0), ("ms a 1 I|x", "HD", 0),
    ],
)  # fmt: skip
def test_memcached_items_keep_flags_and_cas_values(node, wire, line, reply, fetched):
    with (
        socket.create_connection(("127.0.0.1", node.memcached_port), 60) as connection,
        connection.makefile("rwb") as file,
    ):

        def ask(text):
            file.write(text.replace("|", "\r\n").encode() + b"\r\nmn\r\n")
            file.flush()
            return "|".join(iter(lambda: file.readline().decode().removesuffix("\r\n") or "MN", "MN"))

        cas = ask("set a 7 0 2|10|set b 7 0 2|10|mg a c").rpartition(" c")[2]
        wire.pipeline([*MOVE, RESET])
        assert ask(line.replace("CAS", cas)) == reply.replace("CAS", cas)
    assert counted(wire)[1:] == (fetched, 0)


@pytest.mark.parametrize("opcode", ["GET", "APPEND", "SET", "DELETE"])
def test_binary_requests_are_read_ahead_too(node, wire, opcode):
    with (
        socket.create_connection(("127.0.0.1", node.memcached_port), 60) as connection,
        connection.makefile("rb") as file,
    ):

        def ask(request):
            connection.sendall(request)
            head = file.read(24)
            return packets.packets(head + file.read(int.from_bytes(head[8:12])))[0]

        cas = ask(packets.packet(packets.SET, key=b"a", extras=bytes(8), value=b"10")).cas
        wire.pipeline([*MOVE, RESET])
        parts = {"GET": {}, "SET": {"extras": bytes(8), "value": b"x", "cas": cas}, "DELETE": {"cas": cas}}
        assert (
            ask(
                packets.packet(getattr(packets, opcode), key=b"a", **parts.get(opcode, {"value": b"x"}))
            ).status
            == 0
        )
    assert counted(wire)[1:] == (1, 0)
