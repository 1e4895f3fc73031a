"""What strangers may send: never a crash, never memory for bytes that did not come, Redis's very replies.

Each conversation is sent whole to a real server and to ours, which must answer the same bytes; then to
ours again cut at every place, which must change nothing.
"""

import re
import tracemalloc
from itertools import pairwise

import pytest
from hypothesis import HealthCheck, assume, example, given, settings
from hypothesis import strategies as st

from tests.support.hostile_requests import CONVERSATIONS, GET, NOT_COMPARED, SET
from tests.support.newer_differences import is_same_conversation
from tests.support.oracle import NodeServer, Ours, RedisServer, Wire
from tests.support.peers import version
from tests.support.protocol import parse_reply, request

hostile = settings(
    max_examples=300, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)


@pytest.mark.oracle
@pytest.mark.parametrize("name", sorted(CONVERSATIONS.keys() - NOT_COMPARED))
def test_answers_are_the_real_servers(ours: Ours, redis_server: RedisServer, name: str) -> None:
    with redis_server.connect() as wire:
        wire.call(b"FLUSHALL")
        theirs = wire.converse(CONVERSATIONS[name])
    assert is_same_conversation(version(), CONVERSATIONS[name], ours.converse(CONVERSATIONS[name]), theirs)


@pytest.mark.parametrize("name", sorted(CONVERSATIONS))
def test_any_split_changes_nothing(ours: Ours, name: str) -> None:
    data = CONVERSATIONS[name]
    whole = ours.converse(data)
    for step in (1, 2, 3, 7):
        ours.call(b"FLUSHALL")
        session = ours.connect()
        replies = b"".join(session.feed(data[at : at + step]) for at in range(0, len(data), step))
        assert replies == whole, step
    for at in range(1, len(data)):
        ours.call(b"FLUSHALL")
        session = ours.connect()
        assert session.feed(data[:at]) + session.feed(data[at:]) == whole, at


@pytest.mark.parametrize(
    ("request_line", "said"),
    [
        (b"POST / HTTP/1.1", b""),
        (b"post /x HTTP/1.0", b""),
        (b"GET / HTTP/1.1\r\nHost: x", b"-ERR wrong number of arguments for 'get' command\r\n"),
        (b"*1\r\n$4\r\nPOST", b""),
        (b"MULTI\r\nhost: x", b"+OK\r\n"),
    ],
)
def test_a_web_page_changes_nothing(
    ours: Ours, caplog: pytest.LogCaptureFixture, request_line: bytes, said: bytes
) -> None:
    """What a page can have a browser send to any port is a request with its own words below."""
    assert ours.converse(request_line + b"\r\nAccept: */*\r\n\r\nSET web-page 1\r\n") == said
    assert ours.value(b"EXISTS", b"web-page") == 0
    ours.converse(b"POST\r\n")
    assert [record.message[:33] for record in caplog.records] == ["Possible SECURITY ATTACK detected"]


_PIECES = st.sampled_from(
    [
        b"*", b"$", b"\r\n", b"\n", b"\r", b"1", b"3", b"-1", b"0", b"PING", b"GET", b"SET", b"k",
        b"*1\r\n", b"*2\r\n",
        b"*3\r\n$3\r\n", b"$4\r\nPING\r\n", b"$1\r\nk\r\n", b'"', b"'", b" ",
        b"\x00", b"\xff", b"*1\r\n$4\r\nPING\r\n",
        b"9223372036854775808", b"\\", b"\\x4", SET, GET,
    ]
)  # fmt: skip
soup = st.one_of(
    st.lists(_PIECES, max_size=12).map(b"".join),
    # Hypothesis also draws the constants of our own source. One that is a request could have any reply.
    st.binary(max_size=40).filter(lambda data: not re.search(rb"(?is)[a-z]{3}.*\n", data)),
    st.tuples(st.just(SET + GET), st.integers(0, len(SET + GET) - 1), st.integers(0, 255)).map(
        lambda spoilt: spoilt[0][: spoilt[1]] + bytes([spoilt[2]]) + spoilt[0][spoilt[1] + 1 :]
    ),
)


@pytest.mark.slow
@pytest.mark.oracle
@hostile
@given(data=soup)
@example(data=b'"\\x4"\r\n')
def test_soup_is_answered_as_by_the_real_server(ours: Ours, redis_server: RedisServer, data: bytes) -> None:
    assume(b"\x00" not in data)  # see NOT_COMPARED
    ours.call(b"FLUSHALL")
    with redis_server.connect() as wire:
        wire.call(b"FLUSHALL")
        theirs = wire.converse(data)
    assert is_same_conversation(version(), data, ours.converse(data), theirs)


@pytest.mark.slow
@hostile
@given(data=soup, cuts=st.lists(st.integers(0, 200), max_size=6))
def test_soup_in_pieces(ours: Ours, data: bytes, cuts: list[int]) -> None:
    ours.call(b"FLUSHALL")
    whole = ours.converse(data)
    ours.call(b"FLUSHALL")
    session = ours.connect()
    places = [0, *sorted(min(cut, len(data)) for cut in cuts), len(data)]
    pieces = [data[start:end] for start, end in pairwise(places)]
    assert b"".join(map(session.feed, pieces)) == whole
    at = 0
    while at < len(whole):  # whatever it is, it is RESP
        _, at = parse_reply(whole, at)


@pytest.mark.parametrize(
    "announcement",
    [
        b"*1048576\r\n", b"*1048576\r\n$536870912\r\n", b"*1\r\n$536870912\r\n",
        b"*2\r\n$3\r\nGET\r\n$536870000\r\nabc", b"*1000000\r\n$1\r\na\r\n",
    ],
)  # fmt: skip
def test_an_announced_length_costs_no_memory(ours: Ours, announcement: bytes) -> None:
    sessions = [ours.connect() for _ in range(200)]
    tracemalloc.start()
    try:
        for session in sessions:
            assert session.feed(announcement) == b""
        grown = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert grown < 200 * 2000
    assert sum(session.query_capacity_bytes for session in sessions) < 200 * 4096


def test_an_endless_inline_line_is_refused(ours: Ours, redis_server: RedisServer) -> None:
    data = b"x" * (64 * 1024 + 10)
    out = ours.converse(data)
    assert out == b"-ERR Protocol error: too big inline request\r\n"
    with redis_server.connect() as wire:
        assert wire.converse(data) == out


def test_an_endless_header_is_refused(ours: Ours, redis_server: RedisServer) -> None:
    for start in (b"*", b"*1\r\n$"):
        data = start + b"1" * (64 * 1024 + 100)
        with redis_server.connect() as wire:
            own, its = ours.converse(data), wire.converse(data)
        assert own.startswith(b"-ERR Protocol error: too big")
        assert is_same_conversation(version(), data, own, its)


def test_after_a_protocol_error_nothing_more_is_executed(ours: Ours) -> None:
    session = ours.connect()
    assert session.feed(b"*1\r\n$x\r\n" + SET).startswith(b"-ERR Protocol error")
    assert session.closing
    assert session.feed(SET) == b""
    assert ours.value(b"EXISTS", b"k") == 0


def test_other_clients_do_not_notice(ours: Ours) -> None:
    ours.call(b"SET", b"k", b"v")
    for data in CONVERSATIONS.values():
        ours.connect().feed(data)
        assert ours.value(b"PING", b"still here") == b"still here"


def test_a_smaller_bulk_limit_counts_at_once(ours: Ours) -> None:
    ours.engine.set_limits(bulk_len_max=1 << 20)
    assert ours.converse(b"*1\r\n$1048577\r\n") == b"-ERR Protocol error: invalid bulk length\r\n"
    assert ours.converse(b"*1\r\n$1048576\r\n") == b""


@pytest.mark.oracle
def test_commands_in_any_number_of_pieces_over_a_socket(redis_server: RedisServer, ours: Ours) -> None:
    data = b"".join(
        request([b"SET", b"k%d" % n, b"v" * n]) + request([b"GET", b"k%d" % n]) for n in range(40)
    )
    with redis_server.connect() as wire:
        assert isinstance(wire, Wire)
        assert wire.converse(data) == ours.converse(data)


LIMIT_BYTES = 1 << 20  # the smallest proto-max-bulk-len that Redis takes


@pytest.mark.oracle
def test_values_at_and_beyond_the_limit(redis_server: RedisServer, node_server: NodeServer) -> None:
    reported = []
    for server in (node_server, redis_server):
        with server.connect() as mine, server.connect() as other:
            mine.call(b"CONFIG", b"SET", b"proto-max-bulk-len", b"%d" % LIMIT_BYTES)
            try:
                at_limit = b"v" * LIMIT_BYTES
                said = [
                    mine.call(b"SET", b"k", at_limit),
                    mine.call(b"STRLEN", b"k"),
                    mine.call(b"APPEND", b"k", b"w"),
                    mine.call(b"SETRANGE", b"k", b"%d" % (LIMIT_BYTES - 1), b"w"),
                    mine.call(b"SETRANGE", b"k", b"%d" % LIMIT_BYTES, b"w"),
                    mine.call(b"SETRANGE", b"k", b"%d" % LIMIT_BYTES, b""),
                    mine.call(b"SETBIT", b"b", b"%d" % (LIMIT_BYTES * 8 - 1), b"1"),
                    mine.call(b"SETBIT", b"b", b"%d" % (LIMIT_BYTES * 8), b"1"),
                    mine.call(b"GETRANGE", b"k", b"-3", b"-1"),
                ]
                other.send(b"*2\r\n$3\r\nGET\r\n$%d\r\n" % (LIMIT_BYTES + 1))
                said.append(other.receive())
                assert other.ended()
                reported.append([*said, mine.call(b"PING")])
            finally:
                mine.call(b"CONFIG", b"SET", b"proto-max-bulk-len", b"%d" % (512 << 20))
                mine.call(b"DEL", b"k", b"b")
    assert reported[0] == reported[1]
    assert reported[0][-2] == b"-ERR Protocol error: invalid bulk length\r\n"


@pytest.mark.oracle
def test_keys_of_no_and_of_many_bytes(ours: Ours, theirs: Wire) -> None:
    for size in (0, 1, 65_534, 65_535, 65_536, 3_000_000):
        key, other = b"k" * size, b"o" * size
        commands = [
            [b"SET", key, b"v"], [b"GET", key], [b"APPEND", key, b"w"], [b"STRLEN", key],
            [b"EXISTS", key, key], [b"PEXPIRE", key, b"100000"], [b"PERSIST", key],
            [b"OBJECT", b"ENCODING", key], [b"COPY", key, other], [b"RENAME", key, other], [b"GET", other],
            [b"TYPE", other], [b"KEYS", b"*"], [b"DEL", other], [b"DBSIZE"],
        ]  # fmt: skip
        assert ours.pipeline(commands) == theirs.pipeline(commands), size
