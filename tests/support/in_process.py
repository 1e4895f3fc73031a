"""Servers on free loopback ports in the test's own process. They start quickly and end with the nursery."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import trio

from client.connection import Connection
from client.login import Login, log_in_as
from client.ports import free_port
from client.resp import ErrorReply, Reply, encode_command
from client.topology import Address
from node.config.config import Config
from node.server import Node
from tests.node.replication.parts import Client
from tests.support import timings

TIMEOUT_MS = 20_000
HANG_UP = object()


async def start_node(nursery: trio.Nursery, directory: Path, *settings: str) -> tuple[Node, Address]:
    """A real node. `settings`: parameters as `name=value`."""
    port = free_port()
    if not {"cluster-enabled=yes", "replication-group=yes"}.isdisjoint(settings):
        settings = (*timings.settings(), *settings)
    node = Node(Config.load(None, [f"port={port}", f"dir={directory / str(port)}", *settings]))
    (directory / str(port)).mkdir(exist_ok=True)

    async def run(task_status: trio.TaskStatus[object]) -> None:
        try:
            await node.run(task_status=task_status)
        finally:
            node.pump.close_all()
            log_in_as(Login())  # a node sets it for its whole process

    await nursery.start(run)
    return node, Address("127.0.0.1", port)


async def pipeline(address: Address, *commands: str) -> list[Reply]:
    """The replies to commands, each with blanks between its words, on a new connection."""
    connection = await Connection.open(address, TIMEOUT_MS)
    try:
        return await connection.pipeline(
            [encode_command(*each.split()) for each in commands], timeout_ms=TIMEOUT_MS
        )
    finally:
        connection.abandon()


async def call(address: Address, command: str) -> Reply:
    return (await pipeline(address, command))[0]


def code_of(reply: Reply) -> Reply:
    """An error's first word; any other reply as it is."""
    return reply.code if isinstance(reply, ErrorReply) else reply


async def start_scripted(nursery: trio.Nursery, answer: Callable[[str], object], port: int = 0) -> Address:
    """A server for failures that a real node cannot be made to have at the right moment.

    Args:
        answer: gets a command as one line and returns the reply (bytes: as they are) or HANG_UP.
    """

    async def converse(stream: trio.SocketStream) -> None:
        reader = Client(stream)
        with suppress(trio.BrokenResourceError):  # the client has closed
            while (reply := answer(b" ".join(await reader.reply()).decode("latin-1"))) is not HANG_UP:
                await stream.send_all(_encode(reply))

    (listener,) = await nursery.start(partial(trio.serve_tcp, converse, port, host="127.0.0.1"))
    return Address(*listener.socket.getsockname())


def _encode(reply: object) -> bytes:
    match reply:
        case ErrorReply():
            return f"-{reply.text}\r\n".encode()
        case bytes():
            return reply
        case int():
            return b":%d\r\n" % reply
        case dict():
            return _encode([word for pair in reply.items() for word in pair])
        case list():
            return b"*%d\r\n" % len(reply) + b"".join(map(_encode, reply))
    return f"${len(reply)}\r\n{reply}\r\n".encode()
