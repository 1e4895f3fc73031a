"""A real redis-server as the primary or replica of a node."""

from __future__ import annotations

import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path

import trio

from client.ports import free_port
from client.topology import parse_fields
from tests.node.replication.parts import Client, clients
from tests.support.peers import SYSTEM, program
from tests.support.waiting import until

DISKLESS = ("--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "0")


@asynccontextmanager
async def redis_server(directory: Path, *options: str, peer: str = SYSTEM) -> AsyncIterator[int]:
    """A real redis-server; gives its port."""
    port = free_port()
    command = [program(peer), "--port", str(port), "--dir", str(directory), "--save", "", *options]
    async with trio.open_nursery() as nursery:
        run = partial(
            trio.run_process,
            command,
            stdin=subprocess.DEVNULL,
            capture_stdout=True,
            check=False,
            deliver_cancel=_terminate,
        )
        process = await nursery.start(run)

        async def answers() -> bool:
            assert process.poll() is None
            with suppress(OSError):
                async with clients(port) as (client,):
                    return await client(b"PING") == b"PONG"
            return False

        await until(answers, "redis-server answers")
        try:
            yield port
        finally:
            nursery.cancel_scope.cancel()


async def _terminate(process: trio.Process) -> None:
    process.terminate()
    with trio.move_on_after(5):
        await process.wait()
        return
    process.kill()


async def info(client: Client, section: bytes = b"replication") -> dict[str, str]:
    text = await client(b"INFO", section)
    assert isinstance(text, bytes)
    return parse_fields(text)


async def eventually(client: Client, field: str, value: str) -> None:
    async def holds() -> bool:
        return (await info(client)).get(field) == value

    await until(holds, f"{field}:{value}")
