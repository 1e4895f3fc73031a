"""A tried command meets the checks that it would meet without ROUTER-TRY."""

from types import SimpleNamespace

import pytest

from node.engine.requests.reply import ROUTER_NAME
from node.engine.requests.routers import resume
from tests.support.engines import Clocked
from tests.support.oracle import request

END = b"ROUTER-TRY\r\n"


@pytest.fixture
def ours():
    ours = Clocked()
    ours.session.name = ROUTER_NAME
    resume(ours.session)
    return ours


@pytest.mark.parametrize("pop", [b"BLPOP q 0", b"BLPOP other q 0", b"BLMPOP 0 1 q LEFT"])
def test_a_pop_does_not_overtake_a_refused_write_without_cluster_mode(ours, pop):
    assert ours.feed(b"RPUSH q old\r\n") == b":1\r\n"
    ours.engine.read_only = True
    assert ours.feed(b"LPUSH q urgent\r\n").startswith(b"-READONLY")
    ours.engine.read_only = False

    tried = b"ROUTER-TRY %b\r\n%b" % (pop, END)
    assert ours.feed(tried).startswith(b"-SKIPPED")

    resume(ours.session)
    assert b"urgent" in ours.feed(b"LPUSH q urgent\r\n" + tried)


def test_a_request_beyond_the_size_limits_cannot_be_tried(ours):
    ours.cluster, ours.config = object(), SimpleNamespace(integer=lambda _name: 1)
    words = [b"RPUSH", b"q", bytes(256_001)]
    assert b"an element above 256000 bytes" in ours.feed(request(words))

    assert ours.feed(request([b"ROUTER-TRY", *words]) + END).startswith(b"-ERR unknown command")
    assert ours.feed(b"LLEN q\r\n") == b":0\r\n"


def test_the_longest_request_that_a_proxy_tries_runs(ours):
    words = [b"BLPOP", *[b"q"] * 32_000, b"0"]  # from an inline command
    assert ours.feed(b"RPUSH q job\r\n") == b":1\r\n"
    assert b"job" in ours.feed(request([b"ROUTER-TRY", *words]) + END)


def test_a_client_cannot_try(ours):
    ours.session.name = b""
    replies = ours.feed(b"RPUSH q job\r\nROUTER-TRY BLPOP q 0\r\n" + END + b"LLEN q\r\n").splitlines()
    assert [reply.split()[0] for reply in replies] == [b":1", b"-ERR", b"-ERR", b":1"]


def test_a_transaction_aborts_behind_a_tried_watch_that_was_refused(ours):
    ours.feed(b"ACL SETUSER default resetkeys ~n\r\n")
    replies = ours.feed(b"ROUTER-TRY WATCH k\r\nMULTI\r\nINCR n\r\nEXEC\r\n" + END).splitlines()
    assert [reply.split()[0] for reply in replies] == [b"-NOPERM", b"+OK", b"+QUEUED", b"*-1", b"+OK"]


def test_no_watch_outlasts_its_run(ours):
    assert ours.feed(b"ROUTER-TRY WATCH k\r\nSET k 1\r\n" + END) == b"+OK\r\n" * 3
    assert ours.feed(b"MULTI\r\nINCR k\r\nEXEC\r\n").endswith(b":2\r\n")


def test_a_tried_watch_that_evicts_another_tracked_key_is_not_broken(ours):
    ours.engine.evictor.set_policy("allkeys-random")
    ours.feed(b"HELLO 3\r\nCLIENT TRACKING ON\r\nSET other 1\r\nGET other\r\n")
    ours.engine.evictor.set_limit(1)

    replies = ours.feed(b"ROUTER-TRY WATCH k\r\nMULTI\r\nEXISTS k\r\nEXEC\r\n" + END)
    assert replies.startswith(b">2\r\n$10\r\ninvalidate\r\n")
    assert replies.endswith(b"+QUEUED\r\n*1\r\n:0\r\n+OK\r\n")
