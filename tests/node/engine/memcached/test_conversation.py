"""How a conversation goes: pieces, pipelines, bad input, passwords, time."""

from __future__ import annotations

import pytest

from tests.support.memcached import Ours
from tests.support.protocol import request

TALK = (
    b"set a 1 0 5\r\nvalue\r\nget a\r\nset b 0 0 20000 noreply\r\n" + b"b" * 20_000 + b"\r\n"
    b"gets a b\r\nadd a 0 0 1\r\nx\r\nappend b 0 0 3\r\nend\r\n"
    b"ms c 17000 c F5\r\n" + b"c" * 17_000 + b"\r\n"
    b"mg c v s\r\nset d 0 0 3\r\nwrong\r\nversion\r\nmn\r\n"
    b"set e 0 0 2000000\r\n" + b"e" * 2_000_000 + b"\r\n"
    b"get e\r\nget " + b"a " * 3_000 + b"\r\ndelete a\r\nget a b\r\n"
)  # fmt: skip


def _without_cas(answer: bytes) -> bytes:
    from tests.support.memcached import comparable

    return comparable(answer)


def test_pieces_add_up() -> None:
    whole = _without_cas(Ours().connect().feed(TALK))
    assert whole.startswith(b"STORED\r\nVALUE a 1 5\r\nvalue\r\nEND\r\nVALUE a 1 5 CAS\r\n")
    assert b"SERVER_ERROR object too large for cache\r\nEND\r\n" in whole
    for size in (1_000, 4_097, 17_003, 100_001):
        ours = Ours()
        session = ours.connect()
        answer = b"".join(session.feed(TALK[at : at + size]) for at in range(0, len(TALK), size))
        assert _without_cas(answer) == whole, size
        assert not ours.errors
    small = TALK[:200]
    session = Ours().connect()
    assert b"".join(session.feed(small[at : at + 1]) for at in range(len(small))) == Ours().connect().feed(
        small
    )


def test_a_client_that_speaks_something_else_is_hung_up_on() -> None:
    for data in (b"x" * 3_000, b"set " + b"k" * 3_000, b"POST / HTTP/1.1\r\nget k\r\n"):
        session = Ours().connect()
        assert session.feed(data) == b""
        assert session.closing, data


def test_quit_ends_the_conversation() -> None:
    session = Ours().connect()
    assert session.feed(b"version\r\nquit\r\nversion\r\n").startswith(b"VERSION 1.6.")
    assert session.closing


def test_items_have_a_limit() -> None:
    session = Ours(item_size_max=2_000).connect()
    assert session.feed(b"set k 0 0 1\r\nx\r\nset k 0 0 1990\r\n" + b"y" * 1990 + b"\r\n") == (
        b"STORED\r\nSERVER_ERROR object too large for cache\r\n"
    )
    assert session.feed(b"get k\r\n") == b"END\r\n", "the old value is not taken for the new one"


def test_memcached_expiry_times_are_honoured() -> None:
    ours = Ours()
    session = ours.connect()
    session.feed(b"set soon 0 10 1\r\nx\r\nset late 0 0 1\r\nx\r\nflush_all 60\r\n")
    ours.pass_time(9_000)
    assert session.feed(b"get soon\r\n") == b"VALUE soon 0 1\r\nx\r\nEND\r\n"
    ours.pass_time(2_000)
    assert session.feed(b"get soon\r\nget late\r\n") == b"END\r\nVALUE late 0 1\r\nx\r\nEND\r\n"
    ours.pass_time(50_000)
    assert session.feed(b"get late\r\n") == b"END\r\n"
    assert session.feed(b"set late 0 0 1\r\nx\r\nget late\r\n").endswith(b"x\r\nEND\r\n")


def test_one_client_is_told_to_renew() -> None:
    ours = Ours()
    session = ours.connect()
    assert session.feed(b"mg k N30 v t\r\nmg k N30 v\r\n") == b"VA 0 t30 W\r\n\r\nVA 0 Z\r\n\r\n"
    session.feed(b"ms k 1 T30\r\nx\r\n")
    ours.pass_time(20_000)
    assert session.feed(b"mg k R15 t\r\nmg k R15\r\n") == b"HD t10 W\r\nHD Z\r\n"
    assert session.feed(b"md k I T30\r\nmg k v\r\nmg k v\r\n") == b"HD\r\nVA 1 X W\r\nx\r\nVA 1 Z X\r\nx\r\n"


def test_meta_commands_tell_about_an_item() -> None:
    ours = Ours()
    session = ours.connect()
    assert session.feed(b"ms bmV3 3 b F5 T60 k Ox\r\nabc\r\nmg new h f s t\r\nget new\r\n").startswith(
        b"HD kbmV3 b Ox\r\nHD h0 f5 s3 t60\r\nVALUE new 5 3\r\n"
    )
    ours.pass_time(10_000)
    assert (
        session.feed(b"mg new h l t u\r\nmg new l\r\nmg new l\r\n") == b"HD h1 l9 t50\r\nHD l9\r\nHD l0\r\n"
    )
    assert session.feed(
        b"ms new 1 E77 c\r\nx\r\nms new 1 C77 c E78\r\ny\r\nmd new C77\r\nmd new C78\r\n"
    ) == (b"HD c77\r\nHD c78\r\nEX\r\nHD\r\n")
    assert session.feed(b"ma n N0 J5 v\r\nma n D10 v c E9\r\nma n MD D100 v q\r\nget n\r\n") == (
        b"VA 1\r\n5\r\nVA 2 c9\r\n15\r\nVALUE n 0 1\r\n0\r\nEND\r\n"
    )
    assert session.feed(b"me n\r\nme missing\r\n").startswith(b"ME n exp=-1 la=0 cas=")


def test_refusals_are_in_memcacheds_words() -> None:
    ours = Ours()
    session = ours.connect()
    ours.engine.read_only = True
    assert session.feed(b"set k 0 0 1\r\nx\r\n").startswith(b"SERVER_ERROR READONLY")
    ours.engine.read_only = False
    ours.engine.evictor.set_policy("noeviction")
    ours.engine.evictor.set_limit(1)
    ours.redis().feed(request([b"SET", b"a", b"b"]))
    assert session.feed(b"set k 0 0 1\r\nx\r\n") == b"SERVER_ERROR out of memory storing object\r\n"
    assert session.feed(b"set k 0 0 1 noreply\r\nx\r\nget k\r\n") == b"END\r\n"
    assert session.feed(b"mg k N0\r\nget k\r\n") == b"EN\r\nEND\r\n"


def test_requests_wait_for_the_end_of_a_pause() -> None:
    ours = Ours()
    session = ours.connect()
    ours.engine.pause(ours.engine.monotonic_now_ms + 1_000, False, "client")
    assert session.feed(b"get k\r\nset k 0 0 1\r\nx\r\nget k\r\n") == b"END\r\n"
    ours.pass_time(2_000)
    session.resume()
    assert session.feed(b"") == b"STORED\r\nVALUE k 0 1\r\nx\r\nEND\r\n"


@pytest.mark.parametrize("right", [True, False])
def test_a_password_is_the_first_value(right: bool) -> None:
    ours = Ours()
    ours.engine.default_user.open = False
    asked = []

    def log_in(session: object, name: bytes, password: bytes) -> bool:
        asked.append((name, password))
        session.authenticated = right
        return right

    ours.shared.log_in = log_in
    session = ours.connect()
    assert session.feed(b"get k\r\n") == b"CLIENT_ERROR unauthenticated\r\n"
    answer = session.feed(b"set auth 0 0 11\r\ndefault abc\r\nget k\r\n")
    assert asked == [(b"default", b"abc")]
    expected = (
        b"STORED\r\nEND\r\n"
        if right
        else b"CLIENT_ERROR authentication failure\r\nCLIENT_ERROR unauthenticated\r\n"
    )
    assert answer == expected
