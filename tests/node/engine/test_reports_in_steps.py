"""What a client may do while its report is being built, and what others may do."""

import socket

import pytest

from node.engine.requests import steps
from tests.support.protocol import request, split_replies

REPORTS = [b"ACL LIST", b"ACL CAT read", b"COMMAND LIST", b"COMMAND DOCS client set"]


@pytest.fixture
def client(ours, monkeypatch):
    """A socket at the node's pump. Each step of its reports is a slice."""
    monkeypatch.setattr(steps, "SLICE_S", 0)
    monkeypatch.setattr(steps, "SLICE_S_MAX", 0)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        near = socket.create_connection(listener.getsockname(), timeout=10)
        far, _ = listener.accept()
    far.setblocking(False)
    ours.pump.adopt(far.detach(), ours.connect())
    with near:
        yield near
    ours.pump.close_all()


def send(client, *lines):
    client.sendall(b"".join(request(line.split()) for line in lines))


def serve_until_closed(ours):
    while ours.pump.sessions:
        ours.pump.run(1000, 0)
    assert ours.errors == []


@pytest.mark.parametrize("report", REPORTS)
def test_a_half_closed_client_gets_the_replies_that_it_wants_in_order(ours, client, report):
    send(client, report, b"CLIENT REPLY SKIP", report, b"MULTI", report, b"EXEC")
    client.shutdown(socket.SHUT_WR)
    serve_until_closed(ours)

    whole = ours.call(*report.split())
    with client.makefile("rb") as replies:
        assert split_replies(replies.read()) == [whole, b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n" + whole]


@pytest.mark.parametrize("report", REPORTS)
def test_the_writes_behind_a_report_run_though_their_client_has_closed(ours, client, report):
    send(client, b"INCR n", report, b"INCR n", report, b"INCR n")
    client.close()
    serve_until_closed(ours)
    assert ours.value(b"GET", b"n") == b"3"


def test_the_users_are_listed_as_they_were_at_the_request(ours, client):
    names = [b"user%d" % number for number in range(50)]
    ours.pipeline([[b"ACL", b"SETUSER", name] for name in names])
    before = ours.call(b"ACL", b"LIST")
    [session] = ours.pump.sessions.values()

    session.feed(request([b"ACL", b"LIST"]))
    assert session.steps is not None
    ours.pipeline([[b"ACL", b"SETUSER", names[-1], b"on"], [b"ACL", b"DELUSER", *names]])
    client.shutdown(socket.SHUT_WR)
    serve_until_closed(ours)
    with client.makefile("rb") as replies:
        assert replies.read() == before
