"""What a client may do while its report is being built, and what others may do."""

import socket
from contextlib import ExitStack

import pytest

from client.topology import parse_fields
from node.commands.client import listing_steps
from node.engine.requests import steps
from node.engine.requests.replies import encode_text
from node.engine.requests.reply import ROUTER_NAME, CommandError, Status, Verbatim
from tests.support.protocol import request, split_replies

REPORTS = [
    *(b"ACL LIST", b"ACL CAT read", b"COMMAND LIST FILTERBY PATTERN *", b"COMMAND DOCS client set"),
    *(b"INFO modules cluster databases",),
]
CROWD = 300  # their list has several pieces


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


def test_a_router_gets_a_report_at_once(ours, client):
    [session] = ours.pump.sessions.values()
    session.feed(request([b"CLIENT", b"SETNAME", ROUTER_NAME]))
    assert b"# Keyspace" in session.feed(request([b"INFO", b"ALL"]))


def test_a_router_gets_a_long_client_list_in_steps(ours, client):
    [session] = ours.pump.sessions.values()
    session.feed(request([b"CLIENT", b"SETNAME", ROUTER_NAME]))
    session.feed(request([b"CLIENT", b"LIST", b"ID", *[b"%d" % session.id] * CROWD]))
    assert session.steps is not None


def test_users_may_be_deleted_while_info_lists_them(ours, client):
    names = [b"user%d" % number for number in range(50)]
    ours.pipeline([[b"ACL", b"SETUSER", name] for name in names])
    [session] = ours.pump.sessions.values()

    session.feed(request([b"INFO", b"users"]))
    assert session.steps is not None
    ours.call(b"ACL", b"DELUSER", *names)
    client.shutdown(socket.SHUT_WR)
    serve_until_closed(ours)
    with client.makefile("rb") as replies:
        assert replies.read() == b"$0\r\n\r\n"  # none of them has sent a request


@pytest.mark.parametrize("before", [b"", b"PING\r\n"])
@pytest.mark.parametrize("resp", [2, 3])
def test_a_long_text_is_sent_like_a_short_one(ours, resp, before):
    """Its buffer becomes the output only if no other reply is waiting there."""
    pieces = [b"first\n", b"", b"x" * 100_000, b"last\n"]
    outputs = []
    for reply in (Verbatim(b"txt", b"".join(pieces)), steps.at_once(encode_text(pieces, resp))):
        session = ours.connect()
        session.set_protocol(resp)
        if before:
            session.block()
            session.unblock(Status(b"PONG"))
        session.block()
        session.unblock(reply)
        outputs.append(session.take_output())

    assert outputs[0] == outputs[1]
    assert len(outputs[0]) > 100_000


def test_unfinished_client_lists_share_the_memory_for_clients(ours, client):
    [own] = ours.pump.sessions.values()
    pairs = [socket.socketpair() for _ in range(CROWD)]
    with ExitStack() as stack:
        for near, far in pairs:
            stack.enter_context(near)
            ours.pump.adopt(far.detach(), ours.connect())
        ours.pump.set_budget(1 << 20, 1 << 20)

        listings = [listing_steps(own, [b"CLIENT", b"LIST"]) for _ in range(20)]
        with pytest.raises(CommandError, match="exceed the memory for clients"):
            list(zip(*listings, strict=True))
        for each in listings:
            each.close()

        again = [listing_steps(own, [b"CLIENT", b"LIST"]) for _ in range(5)]
        assert len(list(zip(*again, strict=True))) > CROWD


def test_one_client_list_cannot_multiply_a_long_name_beyond_the_memory_for_clients(ours, client):
    [session] = ours.pump.sessions.values()
    session.feed(request([b"CLIENT", b"SETNAME", b"n" * 100_000]))
    ours.pump.set_budget(1 << 20, 1 << 20)

    with pytest.raises(CommandError, match="exceed the memory for clients"):
        steps.at_once(listing_steps(session, [b"CLIENT", b"LIST", b"ID", *[b"%d" % session.id] * 100]))


def test_a_handover_waits_for_the_writes_behind_an_info(ours, client):
    [session] = ours.pump.sessions.values()
    session.feed(request([b"INFO", b"ALL"]))
    assert session.steps is not None
    send(client, b"INCR n")

    backlog = ours.pump.backlog()
    while backlog := ours.pump.backlog(backlog):
        ours.pump.run(0, 0)
    assert ours.value(b"GET", b"n") == b"1"


def test_the_counters_of_info_are_those_at_its_request(ours, client):
    [session] = ours.pump.sessions.values()
    session.feed(request([b"INFO", b"everything"]))
    assert session.steps is not None
    ours.call(b"SET", b"later", b"1")
    client.shutdown(socket.SHUT_WR)
    serve_until_closed(ours)

    with client.makefile("rb") as replies:
        fields = parse_fields(replies.read())
    assert fields["total_commands_processed"] == "1"
    assert not {"db0", "cmdstat_set"} & fields.keys()
