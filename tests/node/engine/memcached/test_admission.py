"""A delayed flush_all runs as its caller, and a forwarded write counts as a write."""

import pytest

from node.engine.requests.acl import Selector, User
from tests.support.memcached import Ours
from tests.support.protocol import request

ITEM = b"VALUE k 0 1\r\nx\r\nEND\r\n"


@pytest.fixture
def ours():
    found = Ours()
    found.connect().feed(b"set k 0 0 1\r\nx\r\n")
    return found


def client(ours, user):
    session = ours.connect()
    session.user, session.authenticated = user, True
    return session


def left_after_the_delay(ours):
    ours.pass_time(1000)
    ours.shared.tick()
    return client(ours, User(b"root")).feed(b"get k\r\n")


def test_a_delayed_flush_runs_although_a_password_is_needed(ours):
    ours.engine.default_user.open = False
    assert client(ours, User(b"root")).feed(b"flush_all 1\r\n") == b"OK\r\n"
    assert left_after_the_delay(ours) == b"END\r\n"


def test_a_delayed_flush_needs_the_permission_when_it_runs(ours, caplog):
    user = User(b"leaver")
    assert client(ours, user).feed(b"flush_all 1\r\n") == b"OK\r\n"
    user.allow(())
    assert left_after_the_delay(ours) == ITEM
    assert "a delayed flush_all was refused" in caplog.text


@pytest.mark.parametrize("line", [b"flush_all\r\n", b"flush_all 1000\r\n"])
def test_a_refused_flush_does_not_cancel_a_delayed_one(ours, line):
    client(ours, User(b"root")).feed(b"flush_all 1\r\n")
    assert (
        client(ours, User(b"other", [Selector(commands=b"")])).feed(line).startswith(b"SERVER_ERROR NOPERM")
    )
    assert left_after_the_delay(ours) == b"END\r\n"


@pytest.mark.parametrize(("line", "error"), [(b"delete k\r\n", b"-WROTE\r\n"), (b"get k\r\n", b"-READ\r\n")])
def test_a_held_reply_to_a_router_says_whether_the_request_wrote(ours, line, error):
    session = ours.redis()
    ours.engine.effects.activate()
    ours.engine.gate.close(ours.engine.effects.offset)
    assert session.feed(request([b"SET", b"other", b"1"]) + request([b"MEMCACHED", line, b"k"])) == b""
    assert session.end_held(b"WROTE", b"READ") == 2
    assert session.take_output() == b"-WROTE\r\n" + error


def test_a_flush_that_was_due_on_a_replica_does_not_run_after_its_promotion(ours):
    assert ours.connect().feed(b"flush_all 1\r\n") == b"OK\r\n"
    for ours.engine.read_only in (True, False):
        assert left_after_the_delay(ours) == ITEM
