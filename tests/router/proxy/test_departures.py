"""The writes of a client that has closed run ahead of later ones, unless their primary fails.

Each kind of write is held in each place, and its client leaves in each way. The nodes are scripted.
"""

from __future__ import annotations

import os
import socket
import ssl
import struct
import time
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from client.ports import free_port
from client.resp import encode_command
from node.engine.proxy.forwarding import Client
from tests.router.proxy.scripted_nodes import Cluster
from tests.support.certificates import Authority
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
    "behind SELECT": "GET j|SELECT 0|SET k v",
    "script": "EVAL return 1 k",
    "pop": "BRPOP k 0",
    "for all primaries": "FLUSHALL",
    "long pipeline": "|".join(["SET k " + "v" * 1000] * 1000),
    "memcached": "set k 0 0 1|v",
    "large": "*3|$3|SET|$1|k|$300000|" + "v" * 300_000,
    "memcached behind a read": "get j|version|set k 0 0 1|v",
    "memcached for all primaries": "flush_all",
}


@pytest.fixture
async def cluster(nursery, tmp_path, monkeypatch):
    monkeypatch.setattr("node.acl.cluster_users.CONFIRM_S", 0)
    made = Cluster()
    made.memcached_port = free_port()
    await made.start(
        nursery,
        tmp_path,
        "router-timeout-ms=60000",
        "router-split-batches=yes",
        f"memcached-port={made.memcached_port}",
    )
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


def reset(sock):
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


def half_close(sock):
    sock.shutdown(socket.SHUT_WR)


def stay(_sock):
    pass


@asynccontextmanager
async def held(cluster, kind, hold, leave):
    """The session of a client that has sent a write, and left while that was held."""
    sock, session = await connected(cluster, kind)
    with sock:
        await hold(cluster)
        await trio.to_thread.run_sync(sock.sendall, encoded(kind))
        await until(lambda: session.input_bytes == len(encoded(kind)) or session.fd < 0)
        leave(sock)
        await until(lambda: leave is stay or session.leaves or session.fd < 0)
        yield session


async def successor_gets(cluster, kind, hold, leave):
    """Whether the write reaches the next primary after a failure."""
    async with held(cluster, kind, hold, leave) as session:
        cluster.promote("b")
        cluster.kill("a")
        await cluster.send("CLIENT UNPAUSE")
        await until(lambda: session.fd < 0 or "b" in cluster.received)
        await cluster.send("EXISTS k")  # behind all that was sent for the client
        await cluster.outcome(2)
    return "b" in cluster.received


LEAVES = [
    pytest.param(close, marks=pytest.mark.extended),
    *(pytest.param(each, marks=pytest.mark.long) for each in (reset, half_close)),
]


@pytest.mark.parametrize("leave", LEAVES)
@pytest.mark.parametrize("hold", [refusing, frozen, dead, paused])
@pytest.mark.parametrize("kind", WRITES)
async def test_the_write_of_a_closed_client_ends_with_its_primary(cluster, kind, hold, leave):
    assert not await successor_gets(cluster, kind, hold, leave)


@pytest.mark.parametrize("hold", [refusing, frozen, dead, paused])
@pytest.mark.parametrize("kind", ["transaction", "long pipeline"])
async def test_the_write_of_a_client_that_stays_reaches_the_successor(cluster, kind, hold):
    assert await successor_gets(cluster, kind, hold, stay)


@pytest.mark.parametrize("leave", [close, *LEAVES[1:]])
@pytest.mark.parametrize("kind", [each for each in WRITES if each != "pop"])
async def test_a_handover_keeps_the_write_of_a_closed_client_ahead_of_a_later_one(cluster, kind, leave):
    async with held(cluster, kind, refusing, leave) as session:
        await cluster.send("APPEND k later")
        cluster.promote("b", by_plan=True)
        assert await cluster.outcome() == 1
        await until(lambda: session.fd < 0)
    *earlier, last = cluster.commands["b"]
    assert (last, bool(set(earlier) - {b"GET", b"WATCH"})) == (b"APPEND", True)


async def test_closed_clients_keep_their_order_and_hold_up_no_other_key(cluster):
    await refusing(cluster)
    names = [b"SADD", b"LPUSH", b"APPEND", b"RPUSH", b"SET"] * 4
    for name in names:
        sock, session = await connected(cluster, "plain")
        with sock:
            sock.sendall(b"%b k v\r\n" % name)
        await until(lambda session=session: session.leaves)
    await cluster.send("EXISTS {k}other")
    assert await cluster.outcome() == b"OK"
    cluster.promote("b", by_plan=True)
    await until(lambda: len(cluster.commands["b"]) == len(names))
    assert cluster.commands["b"] == names


@pytest.mark.parametrize(
    ("left", "later", "waits"),
    [
        ("SELECT 1|FLUSHDB", "SELECT 0|APPEND k later", False),
        ("SELECT 1|SET k v", "SELECT 2|APPEND k later", False),
        ("SET k v", "SELECT 1|FLUSHDB", False),
        ("SELECT 1|FLUSHDB", "SELECT 1|APPEND k later", True),
        ("SELECT 1|SET k v", "SELECT 1|FLUSHDB", True),
        ("SELECT 99|SET k v", "SELECT 0|FLUSHDB", True),
        ("SELECT 1|FLUSHALL", "SELECT 2|APPEND k later", True),
        ("SELECT 1|SET k v", "SELECT 2|FLUSHALL", True),
    ],
)
async def test_a_closed_client_holds_up_only_its_own_database(cluster, monkeypatch, left, later, waits):
    monkeypatch.setitem(WRITES, "left", left)
    selects, write = later.split("|")
    await cluster.send(selects)
    assert await cluster.outcome() == b"OK"

    async with held(cluster, "left", refusing, close) as session:
        follower = next(each for each in cluster.router.pump.sessions.values() if isinstance(each, Client))
        encoded_write = encode_command(*write.split())
        departures = cluster.router.pump.departures
        assert departures.holds_resend(follower, encoded_write, departures.count, lambda: None) == waits
        cluster.promote("b", by_plan=True)
        await until(lambda: session.fd < 0)


async def test_a_refused_pop_of_a_closed_client_takes_nothing(cluster):
    async with held(cluster, "pop", refusing, close) as session:
        cluster.promote("b", by_plan=True)
        await until(lambda: session.fd < 0)
    assert cluster.commands["b"] == []


@pytest.mark.parametrize("kind", ["plain", "behind a read", "watched", "memcached behind a read"])
async def test_a_router_that_stood_still_runs_a_write_ahead_of_its_retry(cluster, kind):
    sock, _ = await connected(cluster, kind)
    cluster.commands["a"].clear()
    with sock:
        sock.sendall(encoded(kind))
        time.sleep(TIMEOUT_S)  # noqa: ASYNC251 - stops the router too
    os.write(cluster.client.stream.socket.fileno(), b"APPEND k later\r\n")
    assert await cluster.outcome() == 1
    assert cluster.commands["a"][-2] in (b"SET", b"EXEC", b"MEMCACHED")
    assert cluster.commands["a"][-1] == b"APPEND"


@pytest.mark.parametrize("kind", ["behind a read", "watched"])
async def test_a_write_that_missed_its_turn_runs_ahead_of_its_retry(cluster, kind):
    sock, late = await connected(cluster, kind)
    busy, session = await connected(cluster, "plain")
    handle, read_bytes = session.pool.handle_in_python, []

    def stand_still(*request):
        """The router has seen the write's input, and no time is left to read it in this turn."""
        session.pool.handle_in_python = handle
        read_bytes.append(late.input_bytes)
        time.sleep(TIMEOUT_S)
        sock.close()
        os.write(cluster.client.stream.socket.fileno(), b"APPEND k later\r\n")
        handle(*request)

    session.pool.handle_in_python = stand_still
    cluster.commands["a"].clear()
    with sock, busy:
        busy.sendall(b"SUBSCRIBE channel\r\n")
        sock.sendall(encoded(kind))
        assert await cluster.outcome() == 1
    assert read_bytes == [0]
    assert [each for each in cluster.commands["a"] if each in (b"EXEC", b"APPEND")] == [b"EXEC", b"APPEND"]


@pytest.mark.parametrize("kind", ["behind a read", "watched"])
async def test_a_client_waits_for_each_closed_one_and_not_only_for_the_first(cluster, kind):
    (follower,) = [each for each in cluster.router.pump.sessions.values() if isinstance(each, Client)]
    for _ in range(3):
        cluster.commands["a"].clear()
        cluster.replies["a"] = [b""]
        sock, session = await connected(cluster, kind)
        with sock:
            sock.sendall(encoded(kind))
            await until(lambda: cluster.commands["a"])
        await until(lambda session=session: session.leaves)
        read_bytes, waiting = follower.input_bytes, cluster.last_stream
        await cluster.send("APPEND k later")
        await until(lambda read_bytes=read_bytes: follower.input_bytes > read_bytes)
        os.write(waiting.socket.fileno(), b"+OK\r\n")
        await cluster.outcome()
        await until(lambda session=session: session.fd < 0)
        assert cluster.commands["a"][-2:] == [b"EXEC", b"APPEND"]


@pytest.mark.extended
async def test_a_stuck_connection_outlasts_a_client_that_gives_up(cluster):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        cluster.ports["b"] = listener.getsockname()[1]
        cluster.promote("b", by_plan=True)
        node, _ = await trio.to_thread.run_sync(listener.accept)
    with node, node.makefile("rb") as arrived:
        greeting = await trio.to_thread.run_sync(node.recv, 4096)
        node.sendall(b"+OK\r\n" * greeting.count(b"*"))
        sock, session = await connected(cluster, "large")
        await trio.to_thread.run_sync(sock.sendall, encoded("large"))
        await until(lambda: session.in_flight)
        await cluster.send("LPUSH jobs 1")
        await trio.sleep(1)  # the kernel probes the full window
        sock.close()
        await until(lambda: session.leaves)
        await trio.to_thread.run_sync(lambda: b"jobs\r\n" in arrived)
        node.sendall(b"+OK\r\n+OK\r\n:1\r\n")  # for HELLO ROUTER SHARED, and the two writes
        assert await cluster.outcome() == 1


@pytest.mark.parametrize(
    ("routers", "waits_s", "leave", "runs"),
    [
        (2, TIMEOUT_S, close, False), (2, 2 * TIMEOUT_S, reset, False),
        (2, 0, close, True), (1, TIMEOUT_S, close, True),
    ],
    ids=["timed out", "timed out with a reset", "sends and closes", "no other router"],
)  # fmt: skip
@pytest.mark.parametrize("kind", ["plain", "transaction", "memcached"])
async def test_a_stalled_router_drops_a_write_that_may_have_been_retried(
    cluster, kind, routers, waits_s, leave, runs
):
    cluster.router.pump.departures.has_other_routers = routers > 1
    sock, session = await connected(cluster, kind)
    cluster.received.clear()
    if kind == "memcached":
        cluster.replies["a"] = [b"$8\r\nSTORED\r\n\r\n"]

    sock.sendall(encoded(kind))
    time.sleep(waits_s)  # noqa: ASYNC251 - the router stands still
    leave(sock)
    await until(lambda: session.fd < 0)

    await cluster.send("EXISTS k")  # behind all that was sent for the client
    await cluster.outcome()
    assert bool(cluster.received) == runs


def notify(sock):
    """Closes with TLS's close_notify, and does not await the router's."""
    sock.setblocking(False)
    with suppress(ssl.SSLWantReadError):
        sock.unwrap()
    sock.close()


@pytest.mark.parametrize(
    ("stall", "leave", "runs"),
    [
        ("before the write", ssl.SSLSocket.close, True), ("before the write", notify, True),
        ("before the write", reset, True), ("after the close", ssl.SSLSocket.close, True),
        ("before the close", ssl.SSLSocket.close, False), ("before the close", notify, False),
        ("before the close", reset, False),
    ],
)  # fmt: skip
async def test_a_stall_costs_a_tls_client_its_write_only_if_it_may_have_waited(
    nursery, tmp_path, stall, leave, runs
):
    ca, port, cluster = Authority(tmp_path, "ca"), free_port(), Cluster()
    certificate, key = ca.vouch("server")
    files = (f"tls-cert-file={certificate}", f"tls-key-file={key}", "tls-auth-clients=no")
    await cluster.start(nursery, tmp_path, f"tls-port={port}", *files)
    cluster.router.pump.departures.has_other_routers = True

    def connect():
        context = ssl.create_default_context(cafile=ca.file)
        sock = context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost")
        sock.sendall(b"EXISTS k\r\n")
        assert sock.recv(100) == b"+OK\r\n"
        return sock

    def stand_still(when):
        time.sleep(3 * TIMEOUT_S * (when == stall))

    sock = await trio.to_thread.run_sync(connect)
    await trio.sleep(TIMEOUT_S)  # the reviews have begun
    stand_still("before the write")
    await trio.sleep(TIMEOUT_S / 2)  # and the overdue one has run
    sock.sendall(encoded("plain"))
    stand_still("before the close")
    leave(sock)
    stand_still("after the close")
    await until(lambda: cluster.router.pump.client_count == 1)

    await cluster.send("EXISTS k")
    await cluster.outcome()
    assert bool(cluster.received) == runs
    await cluster.client.stream.aclose()
    cluster.router.pump.close_all()


@pytest.mark.parametrize("stall_s", [0, 2 * TIMEOUT_S])
async def test_an_idle_router_tells_its_rest_from_a_stall(nursery, tmp_path, stall_s):
    cluster = Cluster()
    await cluster.start(nursery, tmp_path)
    cluster.router.pump.departures.has_other_routers = True
    await until(lambda: cluster.router.pump.client_count == 1)

    await cluster.client.stream.send_all(encoded("plain"))
    time.sleep(stall_s)  # noqa: ASYNC251 - the router stands still
    reset(cluster.client.stream.socket)
    await until(lambda: cluster.router.pump.client_count == 0)
    assert cluster.commands["a"] == [b"SET"] * (not stall_s)
    cluster.router.pump.close_all()
