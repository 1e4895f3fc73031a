"""A pump on real sockets, in the test's process."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import trio

from node.command_table import CommandSpec, command
from node.engine.requests.reply import Reply


def make(
    name: str, arity: int, handler: Callable[..., Reply] | None, flags: str = "loading stale", **more: Any
) -> CommandSpec:
    return command(name, arity, flags, group="test", summary="-", since="1.0.0", handler=handler, **more)


async def receive_exactly(stream: trio.SocketStream, count: int) -> bytes:
    data = b""
    with trio.fail_after(60):
        while len(data) < count:
            piece = await stream.receive_some(count - len(data))
            if not piece:
                raise EOFError(f"ended after {len(data)} of {count} bytes")
            data += piece
    return data
