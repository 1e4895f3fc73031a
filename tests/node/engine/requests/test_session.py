"""The session: bytes in, replies out, in any split; errors end where they should; transactions."""

from __future__ import annotations

import socket
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from client.resp import encode_command
from node.commands.transactions import COMMANDS as TRANSACTIONS
from node.engine.requests import basics
from node.engine.requests.engine import Engine
from node.engine.requests.reply import (
    BLOCKED,
    NULL_ARRAY,
    CommandError,
    Failure,
    Push,
    Reply,
    Status,
    Verbatim,
)
from node.engine.requests.session import Session
from tests.node.engine.requests.parts import make
from tests.support.oracle import Ours, RedisServer


@pytest.fixture
def engine() -> Engine:
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    basics.install(engine.registry)
    for spec in TRANSACTIONS:
        engine.add_command(spec)
    for name, arity in (("ping", -1), ("echo", 2), ("select", 2)):
        engine.add_command(make(name, arity, None))
    engine.add_command(make("args", -1, lambda _session, args: args))
    return engine


# ------------------------------------------------------------------------------------------------ parsing


@given(
    words=st.lists(st.lists(st.binary(max_size=40), min_size=1, max_size=5), min_size=1, max_size=6),
    cuts=st.lists(st.integers(0, 10_000), max_size=8),
)
def test_replies_do_not_depend_on_how_the_bytes_are_split(words: list[list[bytes]], cuts: list[int]) -> None:
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    engine.add_command(make("args", -1, lambda _session, args: args))
    stream = b"".join(encode_command(b"args", *line) for line in words)
    expected = b"".join(encode_command(b"args", *line) for line in words)
    whole = Session(engine).feed(stream)
    assert whole == expected
    places = sorted({cut % (len(stream) + 1) for cut in cuts} | {0, len(stream)})
    session = Session(engine)
    assert b"".join(session.feed(stream[a:b]) for a, b in pairwise(places)) == expected
    single = Session(engine)
    assert b"".join(single.feed(stream[i : i + 1]) for i in range(len(stream))) == expected


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"args a b\r\n", [b"args", b"a", b"b"]),
        (b"args a b\n", [b"args", b"a", b"b"]),
        (b"  args   a\t\r\n", [b"args", b"a"]),
        (b'args "a b" c\r\n', [b"args", b"a b", b"c"]),
        (b"args \"\\x41\\n\\\"\\\\\" 'it\\'s'\r\n", [b"args", b'A\n"\\', b"it's"]),
        (b'args ""\r\n', [b"args", b""]),
    ],
)
def test_inline_commands_are_parsed(engine: Engine, line: bytes, words: list[bytes]) -> None:
    assert Session(engine).feed(line) == encode_command(*words)


@pytest.mark.parametrize("empty", [b"\r\n", b"\n", b"*0\r\n", b"*-1\r\n", b"   \r\n"])
def test_empty_requests_are_skipped(engine: Engine, empty: bytes) -> None:
    assert Session(engine).feed(empty + encode_command(b"PING")) == b"+PONG\r\n"


@pytest.mark.parametrize(
    ("stream", "error"),
    [
        (b"*abc\r\n", b"-ERR Protocol error: invalid multibulk length\r\n"),
        (b"*2147483648\r\n", b"-ERR Protocol error: invalid multibulk length\r\n"),
        (b"*99999999999999999999\r\n", b"-ERR Protocol error: invalid multibulk length\r\n"),
        (b"*1\r\n:4\r\n", b"-ERR Protocol error: expected '$', got ':'\r\n"),
        (b"*1\r\n$-1\r\n", b"-ERR Protocol error: invalid bulk length\r\n"),
        (b"*1\r\n$x\r\n", b"-ERR Protocol error: invalid bulk length\r\n"),
        (b"*1\r\n$536870913\r\n", b"-ERR Protocol error: invalid bulk length\r\n"),
        (b'args "open\r\n', b"-ERR Protocol error: unbalanced quotes in request\r\n"),
        (b'args "a"b\r\n', b"-ERR Protocol error: unbalanced quotes in request\r\n"),
        (b"x" * 70_000, b"-ERR Protocol error: too big inline request\r\n"),
        (b"*" + b"1" * 70_000, b"-ERR Protocol error: too big mbulk count string\r\n"),
        (b"*1\r\n$" + b"1" * 70_000, b"-ERR Protocol error: too big bulk count string\r\n"),
    ],
)
def test_a_broken_stream_is_answered_once_and_closed(engine: Engine, stream: bytes, error: bytes) -> None:
    session = Session(engine)
    assert session.feed(encode_command(b"PING") + stream) == b"+PONG\r\n" + error
    assert session.closing
    assert session.feed(encode_command(b"PING")) == b""


@pytest.mark.parametrize(
    ("stream", "error"),
    [
        (b"*11\r\n", b"-ERR Protocol error: unauthenticated multibulk length\r\n"),
        (b"*1\r\n$16385\r\n", b"-ERR Protocol error: unauthenticated bulk length\r\n"),
        (b"*1\r\n$-1\r\n", b"-ERR Protocol error: invalid bulk length\r\n"),
    ],
)
def test_unauthenticated_clients_cannot_send_large_requests(
    engine: Engine, stream: bytes, error: bytes
) -> None:
    engine.default_user.open = False
    session = Session(engine)
    assert session.feed(stream) == error
    assert session.closing
    knows = Session(engine)
    knows.authenticated = True
    assert knows.feed(b"*11\r\n$16385\r\n") == b""


def test_announced_lengths_allocate_nothing(engine: Engine) -> None:
    session = Session(engine)
    assert session.feed(b"*1000000\r\n$536870912\r\nabc") == b""
    assert session.query_capacity_bytes < 4096


@given(st.binary(max_size=200))
def test_noise_never_escapes(noise: bytes) -> None:
    engine = Engine(hash_key=b"k" * 16, clock_ms=1_000)
    engine.add_command(make("ping", -1, lambda _session, _args: Status(b"PONG")))
    session = Session(engine)
    reply = session.feed(noise)
    assert reply == b"" or reply[:1] in b"+-"
    assert Session(engine).feed(b"PING\r\n") == b"+PONG\r\n"


# ------------------------------------------------------------------------------------------------ replies


@pytest.mark.parametrize(
    ("value", "resp2", "resp3"),
    [
        (None, b"$-1\r\n", b"_\r\n"),
        (NULL_ARRAY, b"*-1\r\n", b"_\r\n"),
        (True, b":1\r\n", b"#t\r\n"),
        (-7, b":-7\r\n", b":-7\r\n"),
        (-(2**63), b":-9223372036854775808\r\n", b":-9223372036854775808\r\n"),
        (1.5, b"$3\r\n1.5\r\n", b",1.5\r\n"),
        (float("-inf"), b"$4\r\n-inf\r\n", b",-inf\r\n"),
        (b"ab", b"$2\r\nab\r\n", b"$2\r\nab\r\n"),
        (Status(b"OK"), b"+OK\r\n", b"+OK\r\n"),
        (Failure(b"ERR no"), b"-ERR no\r\n", b"-ERR no\r\n"),
        (Verbatim(b"txt", b"hi"), b"$2\r\nhi\r\n", b"=6\r\ntxt:hi\r\n"),
        ([1, [b"a"]], b"*2\r\n:1\r\n*1\r\n$1\r\na\r\n", b"*2\r\n:1\r\n*1\r\n$1\r\na\r\n"),
        ({b"k": 1}, b"*2\r\n$1\r\nk\r\n:1\r\n", b"%1\r\n$1\r\nk\r\n:1\r\n"),
        ({b"b", b"a"}, b"*2\r\n$1\r\na\r\n$1\r\nb\r\n", b"~2\r\n$1\r\na\r\n$1\r\nb\r\n"),
        (Push([b"m"]), b"*1\r\n$1\r\nm\r\n", b">1\r\n$1\r\nm\r\n"),
    ],
)
def test_python_replies_become_bytes(engine: Engine, value: Reply, resp2: bytes, resp3: bytes) -> None:
    engine.add_command(make("value", 1, lambda _session, _args: value))
    session = Session(engine)
    assert session.feed(b"value\r\n") == resp2
    session.set_protocol(3)
    assert session.feed(b"value\r\n") == resp3


def test_a_broken_handler_is_reported_and_answered(engine: Engine) -> None:
    seen: list[BaseException] = []
    engine.on_python_error = seen.append

    def broken(_session: Session, _args: list[bytes]) -> Reply:
        raise KeyError("lost")

    engine.add_command(make("broken", 1, broken))
    session = Session(engine)
    assert (
        session.feed(b"broken\r\nping\r\n")
        == b"-ERR internal error in 'broken': the log has the details\r\n+PONG\r\n"
    )
    assert isinstance(seen[0], KeyError)


def test_refusals_of_a_handler_are_replies(engine: Engine) -> None:
    def refusing(_session: Session, _args: list[bytes]) -> Reply:
        raise CommandError("ERR not today")

    engine.add_command(make("refusing", 1, refusing))
    assert Session(engine).feed(b"refusing\r\n") == b"-ERR not today\r\n"


# ------------------------------------------------------------------------------------------------ dispatch


def test_unknown_commands_and_wrong_arity_as_redis_says_it(engine: Engine) -> None:
    session = Session(engine)
    assert session.feed(encode_command(b"nope", b"a", b"b")) == (
        b"-ERR unknown command 'nope', with args beginning with: 'a' 'b' \r\n"
    )
    assert session.feed(encode_command(b"echo")) == b"-ERR wrong number of arguments for 'echo' command\r\n"


def test_names_match_in_any_case(engine: Engine) -> None:
    assert Session(engine).feed(b"PiNg\r\n") == b"+PONG\r\n"


def test_subcommands_reach_their_handlers(engine: Engine) -> None:
    child = make("tool|help", 2, lambda _session, args: args[1])
    engine.add_command(make("tool", -2, None, subcommands=(child,)))
    session = Session(engine)
    assert session.feed(b"tool HELP\r\n") == b"$4\r\nHELP\r\n"
    assert session.feed(b"tool what\r\n") == b"-ERR unknown subcommand 'what'. Try TOOL HELP.\r\n"
    assert session.feed(b"tool\r\n") == b"-ERR wrong number of arguments for 'tool' command\r\n"
    assert session.feed(b"tool help me\r\n") == b"-ERR wrong number of arguments for 'tool|help' command\r\n"


def test_a_blocked_client_waits_and_others_do_not(engine: Engine) -> None:
    engine.add_command(make("wait", 1, lambda _session, _args: BLOCKED))
    waiting, other = Session(engine), Session(engine)
    assert waiting.feed(b"wait\r\nping\r\n") == b""
    assert other.feed(b"ping\r\n") == b"+PONG\r\n"
    waiting.unblock(7)
    assert waiting.feed(b"") == b":7\r\n+PONG\r\n"


def test_a_late_reply_that_cannot_be_encoded_fails_only_its_command(engine: Engine) -> None:
    engine.add_command(make("wait", 1, lambda _session, _args: BLOCKED))
    engine.on_python_error = None
    waiting = Session(engine)
    waiting.feed(b"wait\r\nping\r\n")
    waiting.unblock([1, object()])
    assert waiting.feed(b"") == b"-ERR internal error in 'wait': the log has the details\r\n+PONG\r\n"


def test_reply_off_and_skip(engine: Engine) -> None:
    def mode(session: Session, args: list[bytes]) -> Reply:
        session.set_reply_mode(args[1].decode())
        return Status(b"OK")

    engine.add_command(make("mode", 2, mode))
    session = Session(engine)
    assert session.feed(b"mode skip\r\nping\r\nping\r\n") == b"+PONG\r\n"
    assert session.feed(b"mode off\r\nping\r\nnope\r\n") == b""
    assert session.feed(b"mode on\r\n") == b"+OK\r\n"


def test_long_pipelines_stop_for_unread_replies_and_lose_nothing(engine: Engine) -> None:
    session = Session(engine)
    word = b"x" * 100_000
    count = 200
    assert session.feed(encode_command(b"echo", word) * count) == (b"$100000\r\n%b\r\n" % word) * count


# ------------------------------------------------------------------------------------------- transactions


def test_exec_runs_what_was_queued(engine: Engine) -> None:
    session = Session(engine)
    assert session.feed(b"multi\r\nping\r\necho a\r\nexec\r\n") == (
        b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+PONG\r\n$1\r\na\r\n"
    )
    assert not session.in_transaction


def test_an_error_while_queueing_discards_the_transaction(engine: Engine) -> None:
    session = Session(engine)
    replies = session.feed(b"multi\r\nnope\r\nexec\r\n")
    assert replies.endswith(b"-EXECABORT Transaction discarded because of previous errors.\r\n")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (b"exec\r\n", b"-ERR EXEC without MULTI\r\n"),
        (b"discard\r\n", b"-ERR DISCARD without MULTI\r\n"),
        (b"multi\r\nmulti\r\n", b"+OK\r\n-ERR MULTI calls can not be nested\r\n"),
        (b"multi\r\nwatch a\r\n", b"+OK\r\n-ERR WATCH inside MULTI is not allowed\r\n"),
    ],
)
def test_misplaced_transaction_commands(engine: Engine, line: bytes, error: bytes) -> None:
    assert Session(engine).feed(line) == error


def test_a_watched_key_that_changed_voids_exec(engine: Engine) -> None:
    def touch(session: Session, args: list[bytes]) -> Reply:
        session.engine.keyspace.set(0, args[1], b"v")
        session.mark_changed()
        return Status(b"OK")

    from node.command_table import KeySpec

    engine.add_command(make("touch1", 2, touch, "write", keys=(KeySpec("RW"),)))
    watcher, writer = Session(engine), Session(engine)
    watcher.feed(b"watch k\r\n")
    writer.feed(b"touch1 other\r\n")
    assert watcher.feed(b"multi\r\nping\r\nexec\r\n").endswith(b"*1\r\n+PONG\r\n")
    watcher.feed(b"watch k\r\n")
    writer.feed(b"touch1 k\r\n")
    assert watcher.feed(b"multi\r\nping\r\nexec\r\n").endswith(b"*-1\r\n")
    assert engine.watched == {}


@pytest.mark.parametrize("noticed", [True, False])
def test_exec_runs_all_or_nothing_if_the_clock_revives_a_watched_key(engine: Engine, noticed: bool) -> None:
    engine.keyspace.set(0, b"k", b"v", 2_000)
    engine.keyspace.replica_mode = True  # it stays until the primary says that it goes
    session = Session(engine)
    assert session.feed(b"watch k\r\nmulti\r\nping\r\n") == b"+OK\r\n+OK\r\n+QUEUED\r\n"
    engine.set_clock_ms(2_001)
    if noticed:  # as by CLIENT LIST; the next command is then not kept
        assert session.watch_broken
    assert session.feed(b"echo a\r\n") == b"+QUEUED\r\n"
    engine.set_clock_ms(2_000)
    reply = b"*-1\r\n" if noticed else b"*3\r\n+PONG\r\n$1\r\na\r\n$1\r\nb\r\n"
    assert session.feed(b"echo b\r\nexec\r\n") == b"+QUEUED\r\n" + reply


@pytest.mark.parametrize(
    ("line", "reply"),
    [
        (b"GET foo", b"$-1\r\n"),
        (b"GET", b"-ERR wrong"),
        (b"MGET foo {foo}b", b"-TRYAGAIN"),
        (b"MULTI|GET foo|SET foo 1|EXEC", b"*2\r\n$-1\r\n+OK\r\n"),
        (b"MULTI|GET foo|DISCARD", b"+OK\r\n"),
        (b"MULTI|GET|GET foo|EXEC", b"-EXECABORT"),
    ],
)
def test_asking_holds_for_one_command_or_a_whole_transaction(line: bytes, reply: bytes) -> None:
    """The replies of a real server that imports the slot."""
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"here:1", b"there:2"])
    ours.engine.set_slot_range(0, 16383, 1)
    ours.engine.set_self_owner(0, True)
    ours.engine.set_importing(ours.engine.keyspace.slot_of(b"foo"), True)
    session = ours.connect()
    session.asking = True
    replies = [session.feed(encode_command(*words.split())) for words in line.split(b"|")]
    assert replies[-1].startswith(reply)
    assert session.feed(encode_command(b"GET", b"foo")).startswith(b"-MOVED")


def test_exec_is_sent_on_rather_than_refused() -> None:
    """A primary that lost its office between MULTI and EXEC: where to go matters more than why not here."""
    ours = Ours("cluster-enabled=yes")
    ours.engine.set_owners([b"here:1", b"there:2"])
    ours.engine.set_slot_range(0, 16383, 0)
    ours.engine.set_self_owner(0, True)
    session = ours.connect()
    session.feed(encode_command(b"MULTI") + encode_command(b"SET", b"foo", b"1"))
    ours.engine.set_slot_range(0, 16383, 1)
    ours.engine.write_refusal = b"CLUSTERDOWN no lease"
    assert session.feed(encode_command(b"EXEC")) == b"-MOVED 12182 there:2\r\n"
    assert not session.in_transaction
    ours.engine.set_slot_range(0, 16383, 0)
    session.feed(encode_command(b"MULTI"))
    ours.engine.write_refusal = None
    session.feed(encode_command(b"SET", b"foo", b"1"))
    ours.engine.write_refusal = b"CLUSTERDOWN no lease"
    assert session.feed(encode_command(b"EXEC")).startswith(b"-EXECABORT")
    assert session.feed(encode_command(b"GET", b"foo")) == b"$-1\r\n"


def test_effects_of_a_transaction_are_wrapped(engine: Engine) -> None:
    def touch(session: Session, _args: list[bytes]) -> Reply:
        session.mark_changed()
        return Status(b"OK")

    engine.add_command(make("touch1", 2, touch, "write"))
    engine.effects.activate()
    session = Session(engine)
    session.feed(b"multi\r\nping\r\ntouch1 a\r\ntouch1 b\r\nexec\r\ntouch1 c\r\nmulti\r\nping\r\nexec\r\n")
    stream = engine.effects.read(0, 10_000)
    assert stream == encode_command(b"SELECT", b"0") + encode_command(b"MULTI") + encode_command(
        b"touch1", b"a"
    ) + encode_command(b"touch1", b"b") + encode_command(b"EXEC") + encode_command(b"touch1", b"c")


@pytest.mark.parametrize("changes", [True, False])
def test_a_command_that_raises_after_a_change_ends_the_history(engine: Engine, changes: bool) -> None:
    def breaks(session: Session, args: list[bytes]) -> Reply:
        if changes:
            session.engine.keyspace.set(0, args[1], b"half")
        raise MemoryError("not enough")

    reported: list[BaseException] = []
    engine.on_python_error = reported.append
    engine.add_command(make("breaks", 2, breaks, "write"))
    engine.effects.activate()
    engine.effects.append(0, [b"before"])
    reached = engine.effects.offset
    watching, session = Session(engine), Session(engine)
    watching.feed(b"watch k\r\n")
    lines = b"breaks k\r\n" * 3 + b"multi\r\nbreaks k\r\nping\r\nexec\r\n"
    oom = b"-OOM out of memory while running 'breaks'\r\n"
    assert session.feed(lines) == oom * 3 + b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n" + oom + b"+PONG\r\n"
    assert engine.effects.can_continue_from(reached) is not changes
    assert watching.watch_broken is changes
    assert [getattr(error, "__notes__", []) for error in reported] == [
        ["it had changed something before: replicas take a new full copy"] if changes else []
    ] * 4
    engine.effects.append(0, [b"after"])
    assert engine.effects.can_continue_from(engine.effects.offset)


def test_histories_that_end_one_after_the_other_leave_no_block_out(engine: Engine) -> None:
    def breaks(session: Session, _args: list[bytes]) -> Reply:
        session.engine.keyspace.set(0, b"k", b"half")
        raise MemoryError("not enough")

    engine.add_command(make("breaks", 1, breaks, "write"))
    engine.effects.activate()
    Session(engine).feed(b"breaks\r\n" * 140_000)
    assert (engine.effects.start, engine.effects.offset) == (140_000, 140_000)
    engine.effects.append(0, [b"x"])
    assert engine.effects.read(140_000, 100) == encode_command(b"SELECT", b"0") + encode_command(b"x")


# ---------------------------------------------------------------------------------------- applying a stream


def test_an_applied_stream_is_silent_counted_and_passed_on(engine: Engine) -> None:
    def touch(session: Session, _args: list[bytes]) -> Reply:
        session.mark_changed()
        return Status(b"OK")

    engine.add_command(make("touch1", 2, touch, "write"))
    engine.effects.activate()
    engine.effects.reset(500)
    engine.effects.activate()
    link = Session(engine)
    link.start_applying(500)
    stream = (
        encode_command(b"SELECT", b"3") + encode_command(b"touch1", b"a") + b"\r\n" + encode_command(b"PING")
    )
    half = len(stream) // 2
    assert link.feed(stream[:half]) == b""
    assert link.feed(stream[half:]) == b""
    assert link.applied_offset == engine.effects.offset == 500 + len(stream)
    assert engine.effects.read(500, 10_000) == stream


def test_queueing_a_command_does_not_walk_the_watched_keys() -> None:
    """A lookup would delete the expired key."""
    ours = Ours()
    ours.feed(b"SET k 1 EX 100\r\nWATCH k\r\nMULTI\r\n")
    ours.engine.set_clock_ms(ours.engine.now_ms + 200_000)
    assert ours.session.feed(b"PING\r\n") == b"+QUEUED\r\n"
    assert ours.engine.keyspace.expired == 0
    assert ours.session.feed(b"EXEC\r\n") == b"*-1\r\n"


def test_a_transaction_follows_the_migrated_key_of_a_subcommand() -> None:
    ours = Ours("cluster-enabled=yes")
    engine = ours.engine
    engine.set_owners([b"here:1", b"there:2"])
    engine.set_slot_range(0, 16383, 0)
    engine.set_self_owner(0, True)
    assert ours.feed(b"MULTI\r\nXGROUP CREATE s g 0 MKSTREAM\r\n") == b"+OK\r\n+QUEUED\r\n"
    slot = engine.keyspace.slot_of(b"s")
    engine.set_migrating(slot, 1)
    assert ours.call(b"EXEC") == b"-ASK %d there:2\r\n" % slot


# ------------------------------------------------------------------------------- failures before a command


@pytest.fixture
def failing() -> Session:
    """A client for which there is no memory to find the keys of FAIL."""

    def get_keys(_words: object) -> list[int]:
        raise MemoryError

    ours = Ours()
    ours.engine.add_command(make("fail", 1, lambda _session, _args: 1, "movablekeys", get_keys=get_keys))
    ours.session.prefix = b"{a}"
    return ours.session


def test_a_failure_before_a_command_leaves_other_replies_alone(failing: Session) -> None:
    assert failing.feed(b"PING\r\nPING\r\n") == b"+PONG\r\n" * 2
    assert failing.feed(b"FAIL\r\n").startswith(b"-OOM ")
    assert failing.feed(b"PING\r\nFAIL\r\n").startswith(b"+PONG\r\n-OOM ")


def test_a_failure_to_queue_a_command_aborts_the_transaction(failing: Session) -> None:
    failing.feed(b"MULTI\r\nSET a 1\r\nFAIL\r\n")
    assert failing.feed(b"EXEC\r\n").startswith(b"-EXECABORT ")


def test_the_reply_to_a_failure_can_be_skipped(failing: Session) -> None:
    assert failing.feed(b"CLIENT REPLY SKIP\r\nFAIL\r\nPING\r\n") == b"+PONG\r\n"


def test_a_client_without_replies_hears_of_the_keys_that_it_evicts() -> None:
    ours = Ours()
    ours.engine.evictor.set_policy("allkeys-random")
    ours.feed(b"HELLO 3\r\nCLIENT TRACKING ON\r\nSET k 1\r\nGET k\r\nCLIENT REPLY OFF\r\n")
    ours.engine.evictor.set_limit(1)
    assert ours.feed(b"GET other\r\n") == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"


# ------------------------------------------------------------------------------------ the primary's stream


@pytest.mark.parametrize("from_file", [False, True])
def test_a_stream_may_have_longer_values_than_a_client_may_send(from_file: bool) -> None:
    ours = Ours()
    ours.engine.set_limits(bulk_len_max=1 << 20)
    link = ours.connect()
    link.start_applying(0, from_file)
    link.feed(encode_command(b"SET", b"k", bytes(2 << 20)))
    assert ours.value(b"STRLEN", b"k") == 2 << 20


def test_a_log_that_cannot_be_parsed_is_a_failure(engine: Engine) -> None:
    loader = Session(engine)
    loader.start_applying(0, True)
    loader.feed(b"*1\r\n$x\r\n")
    assert loader.applied_failure == "Protocol error: invalid bulk length"


def test_a_monitor_of_a_replica_sees_the_primarys_writes() -> None:
    ours = Ours()
    ours.call(b"MONITOR")
    link = ours.connect()
    link.start_applying(0)
    near, far = socket.socketpair()
    with near:
        ours.pump.adopt(far.detach(), link)
        link.feed(encode_command(b"SET", b"k", b"1"))
        ours.pump.close_all()
    assert ours.session.take_output().endswith(b'[0 127.0.0.1:1] "SET" "k" "1"\r\n')


@pytest.mark.parametrize("refused", [b"GET", b"NOTHING", b"MULTI\r\nGET\r\nEXEC"])
def test_a_refused_command_uses_up_client_caching(redis_server: RedisServer, refused: bytes) -> None:
    sent = b"HELLO 3\r\nCLIENT TRACKING ON OPTOUT\r\nCLIENT CACHING NO\r\n%b\r\n" % refused
    sent += b"GET cached\r\nSET cached 1\r\nDEL cached\r\nQUIT\r\n"
    with socket.create_connection(("127.0.0.1", redis_server.port), 30) as peer, peer.makefile("rb") as file:
        peer.sendall(sent)
        assert b"invalidate" in file.read()
    assert b"invalidate" in Ours().converse(sent)


@pytest.mark.parametrize("mode", [b"SKIP", b"OFF"])
def test_errors_without_a_reply_are_counted(mode: bytes) -> None:
    ours = Ours()
    assert ours.converse(b"CLIENT REPLY %b\r\nGET\r\nCLIENT REPLY ON\r\n" % mode) == b"+OK\r\n"
    assert ours.engine.errors_by_code == {b"ERR": 1}


def test_a_key_that_never_changes_forgets_the_readers_that_have_left() -> None:
    ours = Ours()
    ours.feed(b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET k\r\n")
    for _ in range(100):
        ours.converse(b"CLIENT TRACKING ON\r\nGET k\r\nRESET\r\n")
    assert ours.engine.observer.tracking.item_count < 10
    assert b"invalidate" in ours.feed(b"SET k 1\r\n")
    assert ours.engine.observer.tracking.item_count == 0
