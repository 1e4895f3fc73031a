"""The requests that a pause has held run in the order of their arrival."""

import socket
from random import Random

import pytest

from client.resp import encode_command
from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME
from node.engine.sockets.pump import boottime_ms
from tests.support.pumped_node import Node
from tests.support.waiting import wait_until


@pytest.fixture
def node():
    with Node() as made:
        yield made


def connect(node, count):
    address = node.listener.getsockname()
    clients = [node.enter_context(socket.create_connection(address)) for _ in range(count)]
    for each in clients:
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    wait_until(lambda: node.run() or len(node.pump.sessions) == count)
    return clients


def send(node, client, request):
    """Returns when the node has read it."""
    expected_bytes = sum(each.input_bytes for each in node.pump.sessions.values()) + len(request)
    client.sendall(request)
    while sum(each.input_bytes for each in node.pump.sessions.values()) < expected_bytes:
        node.pump.run(2_000, 0)


def logged(node, count):
    wait_until(lambda: node.run() or node.ours.call(b"LLEN", b"log") == b":%d\r\n" % count)
    return [int(each) for each in node.ours.call(b"LRANGE", b"log", b"0", b"-1").split(b"\r\n")[2::2]]


@pytest.mark.parametrize("owner", sorted(set(PAUSE_OWNERS_BY_NAME) - {"throttle"}))
def test_the_writes_of_several_connections_keep_their_order(node, owner):
    chance, clients = Random(owner), connect(node, 4)
    node.engine.pause(boottime_ms() + 600_000, False, owner)

    count = 0
    for _ in range(40):
        numbers = range(count, count := count + chance.choice((1, 1, 3, 100)))
        requests = b"".join(encode_command("RPUSH", "log", each) for each in numbers)
        client, cut = chance.choice(clients), chance.randrange(1, len(requests))
        send(node, client, requests[:cut])
        send(node, client, requests[cut:])

    node.engine.unpause(owner)
    assert logged(node, count) == list(range(count))


def test_a_new_write_waits_for_all_that_was_held(node):
    held, late, new = connect(node, 3)
    node.engine.pause(boottime_ms() + 600_000, False, "client")
    send(node, held, b"".join(encode_command("RPUSH", "log", each) for each in range(5_000)))
    send(node, late, encode_command("RPUSH", "log", 5_000))

    node.engine.unpause("client")  # as at its timeout: no tick has resumed the clients yet
    send(node, new, encode_command("RPUSH", "log", 5_001))
    assert logged(node, 5_002) == list(range(5_002))
    assert max(each.query_capacity_bytes for each in node.pump.sessions.values()) < 100_000


def test_a_client_that_blocks_or_is_paused_again_holds_up_no_other(node):
    worker, first, second = connect(node, 3)
    node.engine.pause(boottime_ms() + 600_000, True, "leadership")
    send(node, worker, b"BLPOP jobs 0\r\nRPUSH log 9\r\n")
    send(node, first, b"RPUSH log 0\r\nCLIENT PAUSE 600000 WRITE\r\n")
    send(node, second, b"RPUSH log 1\r\n")
    send(node, first, b"RPUSH log 2\r\n")

    node.engine.unpause("leadership")
    assert logged(node, 1) == [0]
    node.engine.unpause("client")
    assert logged(node, 3) == [0, 1, 2]
