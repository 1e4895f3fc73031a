"""Transactions, gathered questions and the router's own replies take their places in a pipeline."""

import pytest

from client.resp import encode_command
from foundation.slots import slot_of
from node.engine.proxy.backends import UNKNOWN, UNSENT
from router.proxy.fan_out import total
from tests.support.proxy_nodes import Nodes, keys_of_all

A, B, C = (key.decode() for key in keys_of_all())
SLOTS = [slot_of(key) for key in keys_of_all()]
QUEUED = b"+OK\r\n+QUEUED\r\n+QUEUED\r\n"
TRANSACTION = f"MULTI|INCR {A}|INCR {A}|EXEC"


def encoded(lines):
    return b"".join(encode_command(*line.split()) for line in lines.split("|"))


@pytest.fixture
def nodes():
    made = Nodes()
    made.pool.gatherers = {"dbsize": lambda client, _: client.gather(SLOTS, total)}
    return made


def sent(nodes):
    return [backend.take_output() for backend in nodes.backends]


def test_nothing_waits_for_a_transaction_or_a_reply_of_the_router(nodes):
    client = nodes.client()
    assert client.feed(encoded(f"INCR {B}|PING|{TRANSACTION}|ECHO x|MGET {A} {C}|PING")) == b""
    assert sent(nodes) == [encoded(f"{TRANSACTION}|MGET {A}"), encoded(f"INCR {B}"), encoded(f"MGET {C}")]

    nodes.backends[2].feed(b"*1\r\n$1\r\nc\r\n")
    nodes.backends[0].feed(QUEUED + b"*2\r\n:1\r\n:2\r\n*1\r\n$1\r\n2\r\n")
    assert client.take_output() == b""
    nodes.backends[1].feed(b":7\r\n")
    assert client.take_output() == (
        b":7\r\n+PONG\r\n" + QUEUED + b"*2\r\n:1\r\n:2\r\n$1\r\nx\r\n*2\r\n$1\r\n2\r\n$1\r\nc\r\n+PONG\r\n"
    )


@pytest.mark.parametrize("before", [f"INCR {B}", "PUBLISH news 1"])
def test_a_transaction_with_a_message_waits_for_earlier_writes_and_messages(nodes, before):
    client = nodes.client()
    client.feed(encoded(f"{before}|MULTI|INCR {A}|PUBLISH news 2|EXEC"))
    assert b"".join(sent(nodes)) == encoded(before)


def test_a_message_waits_for_a_transaction_at_another_node(nodes):
    nodes.client().feed(encoded(f"MULTI|INCR {B}|EXEC|PUBLISH news 1"))
    assert sent(nodes)[0] == b""
    nodes.backends[1].feed(b"+OK\r\n+QUEUED\r\n*1\r\n:1\r\n")
    assert sent(nodes)[0] == encoded("PUBLISH news 1")


def test_an_aborted_transaction_names_its_own_cause(nodes):
    client = nodes.client()
    client.feed(encoded(f"{TRANSACTION}|{TRANSACTION}"))
    aborted = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
    nodes.backends[0].feed(b"+OK\r\n-OOM full\r\n-ERR second\r\n" + aborted + QUEUED + aborted)
    assert (
        client.take_output()
        == b"-EXECABORT Transaction discarded because of: OOM full\r\n" + QUEUED + aborted
    )


@pytest.mark.parametrize(
    "replies",
    [
        b"+OK\r\n-MOVED 1 node:2\r\n+QUEUED\r\n-EXECABORT errors\r\n",
        b"+OK\r\n-OOM full\r\n-MOVED 1 node:2\r\n-EXECABORT errors\r\n",
        QUEUED + b"-MOVED 1 node:2\r\n",
    ],
)
def test_a_refused_transaction_is_resent_whole(nodes, replies):
    client = nodes.client()
    assert client.feed(encoded(f"{TRANSACTION}|PING")) == QUEUED
    sent(nodes)
    nodes.backends[0].feed(replies)
    [(number, *unanswered)] = client.to_resend()
    assert unanswered == [SLOTS[0], False, encoded(TRANSACTION), b"-MOVED 1 node:2\r\n"]

    assert client.resend(number)
    assert sent(nodes)[0] == encoded(TRANSACTION)
    nodes.backends[0].feed(QUEUED + b"*2\r\n:1\r\n:2\r\n")
    assert client.take_output() == b"*2\r\n:1\r\n:2\r\n+PONG\r\n"


def test_client_caching_goes_with_the_next_transaction_only(nodes):
    nodes.pool.leads = {b"yes": encoded("CLIENT CACHING YES")}
    client = nodes.client()
    client.feed(encoded(f"GET {B}|CLIENT CACHING yes|{TRANSACTION}|GET {A}"))
    assert sent(nodes)[0] == encoded(f"CLIENT CACHING YES|{TRANSACTION}|GET {A}")

    nodes.backends[1].feed(b"$-1\r\n")
    nodes.backends[0].feed(b"+OK\r\n" + QUEUED + b"*0\r\n$-1\r\n")
    assert client.take_output() == b"$-1\r\n+OK\r\n" + QUEUED + b"*0\r\n$-1\r\n"


@pytest.mark.parametrize(("before", "waits"), [(f"GET {A}", False), (f"INCR {A}", True)])
def test_a_question_about_data_passes_reads_but_no_write(nodes, before, waits):
    nodes.client().feed(encoded(f"{before}|DBSIZE|GET {B}"))
    assert (b"GET" not in sent(nodes)[1]) == waits


@pytest.mark.parametrize(("line", "waits"), [("COMMAND GETKEYS GET k", False), ("TIME", True)])
def test_of_the_routers_own_answers_only_the_time_awaits_a_write(nodes, line, waits):
    nodes.client().feed(encoded(f"INCR {A}|{line}|GET {B}"))
    assert (b"GET" not in sent(nodes)[1]) == waits


def test_a_long_transaction_waits_for_earlier_requests(nodes):
    nodes.client().feed(encoded(f"GET {A}|MULTI|" + f"INCR {A}|" * 1001 + "EXEC"))
    assert sent(nodes)[0] == encoded(f"GET {A}")


def test_later_requests_wait_for_a_long_transaction(nodes):
    transaction = "MULTI|" + f"INCR {A}|" * 1001 + "EXEC"
    nodes.client().feed(encoded(f"{transaction}|SET {A} 1"))
    assert sent(nodes)[0] == encoded(transaction)


def test_only_so_many_replies_of_the_router_wait(nodes):
    client, text = nodes.client(), "x" * 1000
    client.feed(encoded(f"GET {A}") + encoded(f"ECHO {text}") * 3000)
    assert client.query_buffered_bytes > 1_900_000

    nodes.backends[0].feed(b"$-1\r\n")
    assert client.feed(b"") == b"$-1\r\n" + b"$1000\r\n%b\r\n" % text.encode() * 3000


def test_reads_pass_a_gathered_question_and_writes_wait_for_it(nodes):
    client = nodes.client()
    client.feed(encoded(f"DBSIZE|GET {A}|INCR {A}"))
    assert sent(nodes) == [encoded(f"DBSIZE|GET {A}"), encoded("DBSIZE"), encoded("DBSIZE")]

    for backend, reply in zip(nodes.backends, (b":1\r\n$-1\r\n", b":2\r\n", b":4\r\n"), strict=True):
        backend.feed(reply)
    assert client.feed(b"") == b":7\r\n$-1\r\n"
    assert sent(nodes)[0] == encoded(f"INCR {A}")


@pytest.mark.parametrize("failure", [b"-LOADING wait\r\n", UNKNOWN])
def test_python_gets_a_question_that_one_primary_has_failed_and_those_behind_it(nodes, failure):
    client = nodes.client()
    client.feed(encoded("DBSIZE|DBSIZE"))
    sent(nodes)
    nodes.backends[0].feed(b":1\r\n:1\r\n")
    nodes.backends[2].feed(b":1\r\n:1\r\n")
    if failure == UNKNOWN:
        nodes.backends[1].fail()
    else:
        nodes.backends[1].feed(failure + b":1\r\n")

    (first, slot, _, request, why), (second, *_) = client.to_resend()
    assert (slot, request, client.is_gathered(first), nodes.refused) == (
        SLOTS[1],
        encoded("DBSIZE"),
        True,
        [client],
    )
    assert why == (UNSENT if failure == UNKNOWN else failure)  # without a pump, nothing counts as sent
    client.answer(second, b":4\r\n")
    client.answer(first, b":3\r\n")
    assert client.take_output() == b":3\r\n:4\r\n"


def test_a_join_that_raises_fails_only_its_question(nodes):
    errors = []
    nodes.engine.on_python_error = errors.append
    client = nodes.client()
    client.feed(encoded("DBSIZE"))
    for backend in nodes.backends:
        backend.feed(b"+no number\r\n")

    assert ([type(each) for each in errors], nodes.refused) == ([ValueError], [client])
    assert not any(backend.closing for backend in nodes.backends)
