"""Sends commands to one node over a short-lived connection.

    call(address, "DBSIZE")                    one command; an error reply is returned
    call_ok(address, "CONFIG", "SET", ...)     one command that must succeed
    async with connect(address) as node: ...   several commands, or a pipeline

All three use the credentials (login.py) and the TLS settings (tls.py) of the current task.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from client.connection import TIMEOUT_MS, Connection, NoAnswer
from client.errors import Failed, reason_of
from client.resp import ErrorReply, Reply
from client.topology import Address

PROMOTION_TIMEOUT_S: Final = 10.0
POLL_INTERVAL_S: Final = 0.1


class Refused(Failed):
    """A request got an error reply, or no reply."""


@asynccontextmanager
async def connect(address: Address, timeout_ms: float = TIMEOUT_MS) -> AsyncIterator[Connection]:
    """Opens a connection, and closes it at the end of the block.

    Args:
        timeout_ms: for connecting, and for each request that has no timeout of its own.
    Raises:
        NotConnected: the node is unreachable or rejects the password.
    """
    connection = await Connection.open(address, timeout_ms)
    try:
        yield connection
    finally:
        connection.abandon()


async def call(address: Address, *words: bytes | str | int, timeout_ms: float = TIMEOUT_MS) -> Reply:
    """Sends one command and returns its reply, which may be an `ErrorReply`.

    Args:
        timeout_ms: for connecting, and again for the reply.
    Raises:
        NoAnswer: `NotConnected` if nothing was sent, `ConnectionLost` if the command may have run.
    """
    async with connect(address, timeout_ms) as connection:
        return await connection.request(*words)


async def call_ok(address: Address, *words: bytes | str | int, timeout_ms: float = TIMEOUT_MS) -> Reply:
    """Like `call`, for a command that must succeed.

    Raises:
        Refused: no reply, or an error reply. The message quotes only the first two words of the command,
            because the others may be secret.
    """
    try:
        reply = await call(address, *words, timeout_ms=timeout_ms)
    except NoAnswer as error:
        raise Refused(reason_of(error)) from None
    if isinstance(reply, ErrorReply):
        raise Refused(f"{address} answers {' '.join(map(str, words[:2]))} with: {reply.text}")
    return reply


async def promote(address: Address) -> None:
    """Starts a planned failover, and waits up to PROMOTION_TIMEOUT_S for the replica to become primary.

    The wait matters to a caller that retries: each CLUSTER FAILOVER restarts the failover.

    Raises:
        Refused: as `call_ok`.
    """
    await call_ok(address, "CLUSTER", "FAILOVER")
    with trio.move_on_after(PROMOTION_TIMEOUT_S):
        while True:
            match await call_ok(address, "ROLE"):
                case [b"master", *_]:
                    return
            await trio.sleep(POLL_INTERVAL_S)
