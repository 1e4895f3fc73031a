"""No write reaches a node after its client has given up on it.

Each kind of write is held in each place, and its client leaves in each way. The nodes are scripted.
"""

from __future__ import annotations

import socket
import struct
import time
from contextlib import suppress

import pytest
import trio

from client.ports import free_port
from node.engine.proxy.departures import HELD_S
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.waiting import until

TIMEOUT_S = 0.15  # of the clients
WRITES = {
    "plain": "SET k v",
    "split": "MSET k v j v",
    "split in Python": "MSETEX 2 k v j v EX 9",
    "transaction": "MULTI|SET k v|EXEC",
    "batch": "MULTI|SET k v|SET j v|EXEC",
    "behind a read": "GET k|MULTI|SET k v|EXEC",
    "watched": "WATCH k|MULTI|SET k v|EXEC",
    "script": "EVAL return 1 k",
    "pop": "BRPOP k 0",
    "for all primaries": "FLUSHALL",
    "long pipeline": "|".join(["SET k " + "v" * 1000] * 1000),
    "memcached": "set k 0 0 1|v",
    "memcached for all primaries": "flush_all",
}


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    made = Cluster()
    made.memcached_port = free_port()
    await made.start(nursery, tmp_path, "router-timeout-ms=60000", f"memcached-port={made.memcached_port}")
    await made.send("BLPOP k 0|GET k")  # opens the node connections
    await made.outcome(2)
    yield made
    await made.client.stream.aclose()
    made.router.pump.close_all()


async def connected(cluster, kind):
    """A new client's socket and session."""
    port = cluster.memcached_port if "memcached" in kind else cluster.router.ports.port
    sock = socket.create_connection(("127.0.0.1", port))
    address, sessions = f"127.0.0.1:{sock.getsockname()[1]}", cluster.router.pump.sessions
    await until(lambda: any(each.address == address for each in sessions.values()))
    return sock, next(each for each in sessions.values() if each.address == address)


def encoded(kind):
    return WRITES[kind].replace("|", "\r\n").encode() + b"\r\n"


def close(sock):
    """As a client that has read its replies so far. Unread ones would make it a reset."""
    with suppress(BlockingIOError):
        sock.recv(4096, socket.MSG_DONTWAIT)
    sock.close()


async def refusing(cluster):
    cluster.replies["a"] = [b"-MOVED 1 127.0.0.1:%d\r\n" % cluster.ports["b"]] * 20_000


async def frozen(cluster):
    cluster.frozen = {"a"}


async def dead(cluster):
    cluster.kill("a")
    await until(lambda: cluster.router.pump.client_count == len(cluster.router.pump.sessions))


async def paused(cluster):
    await cluster.send("CLIENT PAUSE 60000 WRITE")
    await cluster.outcome()


async def times_out(sock, _session):
    await trio.sleep(TIMEOUT_S)
    close(sock)


async def resets(sock, _session):
    await trio.sleep(HELD_S + TIMEOUT_S)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


async def does_not_wait(sock, session):
    sock.shutdown(socket.SHUT_WR)
    with sock, trio.move_on_after(HELD_S + 2 * TIMEOUT_S):
        await until(lambda: session.fd < 0)


async def stays(_sock, _session):
    await trio.sleep(TIMEOUT_S)


async def successor_gets(cluster, kind, hold, leave):
    """Whether the write reaches the next primary."""
    sock, session = await connected(cluster, kind)
    with sock:
        await hold(cluster)
        await trio.to_thread.run_sync(sock.sendall, encoded(kind))
        await until(lambda: session.input_bytes == len(encoded(kind)) or session.fd < 0)
        await leave(sock, session)
        await cluster.send("PING")  # the router has had a turn
        await cluster.outcome()
        cluster.promote("b")
        cluster.kill("a")
        await cluster.send("CLIENT UNPAUSE")
        await until(lambda: session.fd < 0 or "b" in cluster.received)
        await cluster.send("EXISTS k")  # behind all that was sent for the client
        await cluster.outcome(2)
    return "b" in cluster.received


@pytest.mark.parametrize(
    "leave",
    [
        pytest.param(times_out, marks=pytest.mark.extended),
        *(pytest.param(each, marks=pytest.mark.long) for each in (resets, does_not_wait)),
    ],
)
@pytest.mark.parametrize("hold", [refusing, frozen, dead, paused])
@pytest.mark.parametrize("kind", WRITES)
async def test_a_held_write_ends_with_its_client(cluster, kind, hold, leave):
    assert not await successor_gets(cluster, kind, hold, leave)


@pytest.mark.parametrize("hold", [refusing, frozen, dead, paused])
@pytest.mark.parametrize("kind", ["transaction", "long pipeline"])
async def test_the_write_of_a_client_that_stays_reaches_the_successor(cluster, kind, hold):
    assert await successor_gets(cluster, kind, hold, stays)


@pytest.mark.parametrize("waits", [True, False])
@pytest.mark.parametrize("kind", ["plain", "transaction", "pop", "memcached"])
async def test_a_router_that_stood_still_runs_only_what_was_not_given_up(cluster, kind, waits):
    sock, session = await connected(cluster, kind)
    cluster.received.clear()
    with sock:
        sock.sendall(encoded(kind), socket.MSG_MORE * (not waits))  # then it leaves together with the close
        time.sleep(TIMEOUT_S * waits)  # noqa: ASYNC251 - stops the router too
        sock.shutdown(socket.SHUT_WR)
        time.sleep(TIMEOUT_S * (not waits))  # noqa: ASYNC251
        await until(lambda: session.fd < 0)
    assert cluster.received == ([] if waits else ["a"])


async def test_a_write_that_is_taken_but_not_sent_when_the_router_stops_is_dropped(cluster):
    sock, session = await connected(cluster, "plain")
    cluster.received.clear()
    session.feed(encoded("plain"))  # as if the process were stopped in the middle of a turn
    time.sleep(TIMEOUT_S)  # noqa: ASYNC251
    close(sock)
    await until(lambda: session.fd < 0)
    await cluster.send("EXISTS k")
    await cluster.outcome()
    assert cluster.received == []


@pytest.mark.extended
async def test_a_write_in_a_stuck_connection_is_not_delivered_later(cluster):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        cluster.ports["b"] = listener.getsockname()[1]
        cluster.promote("b")
        node, _ = await trio.to_thread.run_sync(listener.accept)
    with node:
        greeting = await trio.to_thread.run_sync(node.recv, 4096)
        node.sendall(b"+OK\r\n" * greeting.count(b"*"))
        sock, session = await connected(cluster, "plain")
        request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n%b\r\n" % bytes(1_000_000)
        await trio.to_thread.run_sync(sock.sendall, request)
        await until(lambda: session.in_flight)
        await trio.sleep(1.5)  # the kernel probes the full window
        sock.close()
        await until(lambda: session.fd < 0)
        with pytest.raises(ConnectionResetError), node.makefile("rb") as arrived:
            arrived.read(len(request))
