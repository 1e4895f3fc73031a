"""The stream of a primary in a session, without sockets: what is applied, counted and passed on, and when."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from client.resp import encode_command
from node.command_table import command
from node.engine.memory.resident import review_with
from node.engine.requests.engine import Engine
from node.engine.requests.reply import CommandError, Reply
from node.engine.requests.session import Session
from tests.node.replication.parts import PartsNode


@pytest.fixture
def engine() -> Engine:
    node = PartsNode(())
    node.listener.close()
    node.engine.effects.activate()
    node.engine.effects.reset(1000)
    node.engine.keyspace.replica_mode = True
    return node.engine


def applying(engine: Engine) -> Session:
    session = Session(engine)
    session.start_applying(1000)
    return session


SET_A = encode_command(b"SET", b"a", b"1")
SET_B = encode_command(b"SET", b"b", b"2")
MULTI, EXEC = encode_command(b"MULTI"), encode_command(b"EXEC")


def test_the_stream_is_applied_in_silence_counted_and_passed_on(engine: Engine) -> None:
    session = applying(engine)
    stream = (
        encode_command(b"SELECT", b"3") + SET_A + encode_command(b"PING") + encode_command(b"GET", b"nothing")
    )
    for at in range(len(stream)):
        assert session.feed(stream[at : at + 1]) == b""
    assert session.applied_offset == engine.effects.offset == 1000 + len(stream)
    assert engine.effects.read(1000, 1 << 20) == stream
    assert engine.keyspace.get(3, b"a") == b"1"


@pytest.mark.parametrize("piece_bytes", [1, 7, 1000])
def test_a_transaction_is_applied_when_all_of_it_is_there(engine: Engine, piece_bytes: int) -> None:
    session = applying(engine)
    stream = MULTI + SET_A + SET_B + EXEC
    for at in range(0, len(stream) - 1, piece_bytes):
        session.feed(stream[at : min(at + piece_bytes, len(stream) - 1)])
        assert engine.keyspace.size(0) == 0
        assert session.applied_offset == engine.effects.offset == 1000
    assert session.feed(stream[-1:] + SET_A) == b""
    assert engine.keyspace.size(0) == 2
    assert session.applied_offset == engine.effects.offset == 1000 + len(stream + SET_A)
    assert engine.effects.read(1000, 1 << 20) == stream + SET_A


def test_a_break_inside_a_transaction_goes_on_before_it(engine: Engine) -> None:
    session = applying(engine)
    session.feed(SET_A + MULTI + SET_B)
    assert session.applied_offset == 1000 + len(SET_A)
    again = Session(engine)
    again.start_applying(session.applied_offset)
    again.feed(MULTI + SET_B + EXEC)
    assert engine.keyspace.get(0, b"b") == b"2"
    assert engine.effects.read(1000, 1 << 20) == SET_A + MULTI + SET_B + EXEC


@pytest.mark.parametrize("within", [False, True])
@pytest.mark.parametrize("words", [b"NOSUCH secret", b"GET", b"LPUSH a x", b"SET a 1 NEW", b"XGROUP NEW a"])
def test_a_refused_command_ends_the_link_unacknowledged(engine: Engine, words: bytes, within: bool) -> None:
    session = applying(engine)
    session.acks_promptly = True
    wrong = encode_command(*words.split())
    assert session.feed(SET_A + (MULTI + wrong + SET_B + EXEC if within else wrong) + SET_B) == b""
    assert session.closing
    assert engine.keyspace.get(0, b"b") is None
    assert f"refuses the command '{words.split()[0].decode().lower()}'" in session.applied_failure
    assert "secret" not in session.applied_failure


@pytest.mark.parametrize("name", [b"EVAL", b"EVALSHA"])
def test_a_script_in_place_of_its_writes_is_refused_by_name(engine: Engine, name: bytes) -> None:
    session = applying(engine)
    session.feed(encode_command(name, b"return redis.pcall('set', 'a', 'secret')", b"0") + SET_B)
    assert session.applied_failure.endswith("with lua-replicate-commands no")
    assert engine.keyspace.get(0, b"b") is None


def test_a_refusal_is_not_cut_at_an_apostrophe(engine: Engine) -> None:
    def refuses(_session: Session, _args: list[bytes]) -> Reply:
        raise CommandError("ERR it can't take 'secret'")

    engine.add_command(command("no", 1, "write", group="test", summary="-", since="1.0.0", handler=refuses))
    session = applying(engine)
    session.feed(encode_command(b"NO"))
    assert session.applied_failure.endswith("ERR it can't take")


@pytest.mark.parametrize("within", [False, True])
def test_what_raises_ends_the_link_unacknowledged(engine: Engine, within: bool) -> None:
    def breaks(session: Session, args: list[bytes]) -> Reply:
        session.engine.keyspace.set(0, args[1], b"half")
        raise MemoryError("not enough")

    reported: list[BaseException] = []
    engine.on_python_error = reported.append
    engine.add_command(
        command("breaks", 2, "write", group="test", summary="-", since="1.0.0", handler=breaks)
    )
    session = applying(engine)
    session.acks_promptly = True
    assert session.feed(SET_A).startswith(b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n")
    broken = encode_command(b"BREAKS", b"k")
    assert session.feed((MULTI + broken + SET_B + EXEC if within else broken) + SET_B) == b""
    session.acknowledge()
    assert session.take_output() == b""
    assert session.closing
    assert engine.keyspace.get(0, b"b") is None
    assert [str(error) for error in reported] == ["not enough"]
    assert session.applied_failure == (
        "the primary's stream broke 'breaks', so this replica needs a new full copy: not enough"
    )


def test_what_looks_expired_here_is_still_there_for_the_primary(engine: Engine) -> None:
    session = applying(engine)
    engine.set_clock_ms(1_000_000)
    session.feed(encode_command(b"SET", b"a", b"1", b"PXAT", b"999999"))
    reader = Session(engine)
    assert reader.feed(encode_command(b"GET", b"a")) == b"$-1\r\n"
    session.feed(encode_command(b"APPEND", b"a", b"2") + encode_command(b"PERSIST", b"a"))
    assert reader.feed(encode_command(b"GET", b"a")) == b"$2\r\n12\r\n"


def long_transaction() -> bytes:
    small = [encode_command(b"RPUSH", b"list", b"%d" % number + bytes(1000)) for number in range(3000)]
    large = encode_command(b"SET", b"large", bytes(2 << 20))
    return b"".join([MULTI, *small[:1500], b"\n", large, *small[1500:], EXEC])


def test_a_transaction_of_several_pieces_is_applied_in_order(engine: Engine) -> None:
    engine.effects.resize(8 << 20)
    session, stream = applying(engine), long_transaction()
    assert session.feed(stream) == b""

    assert (session.applied_failure, session.applied_offset) == ("", 1000 + len(stream))
    assert engine.effects.read(1000, 8 << 20) == stream
    assert engine.keyspace.get(0, b"large") == bytes(2 << 20)
    for number in (0, 1499, 1500, 2999):
        reply = Session(engine).feed(encode_command(b"LINDEX", b"list", b"%d" % number))
        assert reply.split(b"\r\n")[1] == b"%d" % number + bytes(1000)


def test_a_transaction_that_does_not_fit_ends_the_stream_and_changes_nothing(engine: Engine) -> None:
    session = applying(engine)
    review_with(SimpleNamespace(may_hold=lambda held_bytes, _: held_bytes < 4 << 20))
    try:
        session.feed(long_transaction())
    finally:
        review_with(None)

    assert "does not fit" in session.applied_failure
    assert (session.applied_offset, engine.keyspace.size(0)) == (1000, 0)
