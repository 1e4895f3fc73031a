"""router/tcp_relay.py: what is carried arrives whole, and connections end as they would without it."""

import random
import socket
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from node.engine.proxy.pump import ProxyPump
from node.engine.requests.engine import Engine
from node.event_loop import drive_pump
from router.tcp_relay import TcpRelay
from tests.support.waiting import until


@asynccontextmanager
async def carrying() -> AsyncIterator[TcpRelay]:
    pump = ProxyPump(Engine(hash_key=b"k" * 16, clock_ms=1))
    async with trio.open_nursery() as nursery:
        await nursery.start(drive_pump, pump)
        yield TcpRelay(pump)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def carried(carrier: TcpRelay, label: object = "label"):
    """A client's and a server's end, with the carrier between them."""
    client, accepted = socket.socketpair()
    dialled, server = socket.socketpair()
    carrier.carry(accepted, dialled, label)
    with client, server:
        client.setblocking(False)
        server.setblocking(False)
        yield trio.socket.from_stdlib_socket(client), trio.socket.from_stdlib_socket(server)


async def receive_all(sock, pause=None) -> bytes:
    parts = []
    while data := await sock.recv(100_000):
        parts.append(data)
        if pause is not None:
            await trio.sleep(pause)
    return b"".join(parts)


async def send_all(sock, data: bytes) -> None:
    while data:
        data = data[await sock.send(data) :]


async def test_passes_on_both_ways_what_a_slow_receiver_takes_late() -> None:
    asked, answered = random.Random(1).randbytes(3_000_000), random.Random(2).randbytes(2_000_000)
    async with carrying() as carrier, carried(carrier) as (client, server):
        heard = {}

        async def hear(name, sock, pause) -> None:
            heard[name] = await receive_all(sock, pause)

        async def say(sock, data) -> None:
            await send_all(sock, data)
            sock.shutdown(socket.SHUT_WR)

        with trio.fail_after(20):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(hear, "server", server, 0.001)
                nursery.start_soon(hear, "client", client, None)
                nursery.start_soon(say, client, asked)
                nursery.start_soon(say, server, answered)
        assert heard == {"server": asked, "client": answered}
        await until(lambda: carrier.count == 0, "the pair is forgotten")


async def test_answers_come_after_the_client_has_said_its_last_word() -> None:
    async with carrying() as carrier, carried(carrier) as (client, server):
        await send_all(client, b"PING\r\n")
        client.shutdown(socket.SHUT_WR)
        with trio.fail_after(5):
            assert await receive_all(server) == b"PING\r\n"
            await send_all(server, b"+PONG\r\n")
            server.close()
            assert await receive_all(client) == b"+PONG\r\n"


async def test_cuts_whom_it_is_told_and_nobody_else() -> None:
    async with (
        carrying() as carrier,
        carried(carrier, "old") as old,
        carried(carrier, "new") as new,
    ):
        await until(lambda: carrier.load == {"old": 1, "new": 1}, "both are carried")
        carrier.cut(lambda label: label == "old")
        with trio.fail_after(5):
            assert await receive_all(old[0]) == b"" == await receive_all(old[1])
            await send_all(new[0], b"x")
            assert await new[1].recv(10) == b"x"
        assert carrier.load == {"new": 1}


async def test_a_slow_server_learns_at_once_that_a_held_client_has_died() -> None:
    async with carrying() as carrier, carried(carrier) as (client, server):
        await send_all(server, b"x")
        await client.recv(1, socket.MSG_PEEK)  # it stays unread, so the close is a reset
        held_rounds = 0
        while held_rounds < 10:
            held_rounds += 1
            with trio.move_on_after(0.02):
                await client.send(bytes(100_000))
                held_rounds = 0
        client.close()
        with pytest.raises(ConnectionError):
            await until(partial(send_all, server, b"x"), "a reply fails")


async def test_ends_the_client_when_the_server_dies() -> None:
    async with carrying() as carrier, carried(carrier) as (client, server):
        await send_all(client, b"x")
        server.close()  # with something unread: a reset where it is TCP
        with trio.fail_after(5):
            with suppress(ConnectionError):
                assert await receive_all(client) == b""
            await until(lambda: carrier.count == 0, "the pair is forgotten")


@asynccontextmanager
async def turn_by_turn():
    """A pump that the test runs itself, and a client's and a server's end. The server's takes little."""
    pump = ProxyPump(Engine(hash_key=b"k" * 16, clock_ms=1))
    client, accepted = socket.socketpair()
    dialled, server = socket.socketpair()
    dialled.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
    TcpRelay(pump).carry(accepted, dialled, "label")
    with client, server:
        yield pump, client, server
        pump.close_all()


@pytest.mark.parametrize("first_bytes", [1, 3_000, 20_000, 70_000])
async def test_later_bytes_never_overtake_waiting_ones_and_all_are_counted(first_bytes: int) -> None:
    rng, sent, received = random.Random(first_bytes), b"", b""
    async with turn_by_turn() as (pump, client, server):
        for size in (first_bytes, *[100] * 200):  # each finds room in the socket, whether bytes wait or not
            sent += (data := rng.randbytes(size))
            client.sendall(data)
            pump.run(0, 0)
            with suppress(BlockingIOError):
                received += server.recv(1 << 20, socket.MSG_DONTWAIT)
        assert received == sent
        assert sorted(each.output_bytes for each in pump.sessions.values()) == [0, len(sent)]
        assert pump.engine.statistics()["net_output_bytes"] == len(sent)


async def test_a_client_that_only_receives_is_not_idle() -> None:
    async with turn_by_turn() as (pump, _, server):
        await trio.sleep(0.005)
        server.sendall(b"message")
        pump.run(0, 0)
        assert [each.active_ms > each.created_ms for each in pump.sessions.values()] == [True, True]


async def test_the_last_reply_arrives_though_the_next_request_cannot_be_sent() -> None:
    async with turn_by_turn() as (pump, client, server):
        client.sendall(b"PING\r\n")
        server.sendall(b"+OK\r\n")
        server.close()
        await until(lambda: pump.run(0, 0) is False and not pump.sessions)
        client.settimeout(30)
        assert (client.recv(100), client.recv(100)) == (b"+OK\r\n", b"")


async def test_the_last_reply_arrives_though_it_is_read_a_turn_after_the_failed_send() -> None:
    """More sockets are ready than one turn reads, and the clients' come first."""
    async with turn_by_turn() as (pump, *first):
        with ExitStack() as stack:
            ends = [first]
            for _ in range(150):
                (client, accepted), (dialled, server) = socket.socketpair(), socket.socketpair()
                TcpRelay(pump).carry(accepted, dialled, "label")
                ends.append([stack.enter_context(client), stack.enter_context(server)])
            for client, _ in ends:
                client.sendall(b"PING\r\n")
            for _, server in ends:
                server.sendall(b"+OK\r\n")
                server.close()
            await until(lambda: pump.run(0, 0) is False and not pump.sessions)
            assert {client.recv(100) for client, _ in ends} == {b"+OK\r\n"}
