"""Connections to pods that this machine does not reach, all through one program in the cluster's network.

`kubectl port-forward` would not do: it ends when its pod refuses a connection, as each victim does. TLS stays
between the harness and the member.
"""

import errno
import json
import math
import os
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Final

import trio

from chaos.faults.processes import Refused
from chaos.places import relay_agent
from chaos.places.place import Remote, running
from chaos.places.relay_agent import BEAT, CLOSE, DATA, HEADER, OPEN, PIECE_BYTES, SILENCE_S, frame

PROGRAM: Final = Path(relay_agent.__file__)
BEAT_S: Final = 2.0

type Frame = tuple[int, bytes]


class RelayLost(Exception):
    """The relay has ended. What the writers saw after that says nothing about the cluster."""


class Relay:
    """`keys`: the files `password` and `ca.crt` of its pod, if it has them."""

    def __init__(self, remote: Remote, nursery: trio.Nursery, keys: Mapping[str, str]) -> None:
        self.keys = keys
        self._remote, self._nursery = remote, nursery
        self._numbers = count(1)
        self._inboxes: dict[int, trio.MemorySendChannel[Frame]] = {}
        # One task sends, so that a cancelled request leaves no half of a frame.
        self._outbox, self._unsent = trio.open_memory_channel[bytes](math.inf)
        for task in (self._send, self._receive, self._beat):
            nursery.start_soon(task)

    async def connect(self, host: str, port: int) -> trio.SocketStream:
        """A `Detour`. Raises OSError."""
        number = next(self._numbers)
        self._inboxes[number], inbox = trio.open_memory_channel[Frame](math.inf)
        self._outbox.send_nowait(frame(number, OPEN, f"{host} {port}".encode()))
        try:
            kind, content = await inbox.receive()
            if kind != OPEN:
                code = int(content or errno.ECONNRESET)
                raise OSError(code, os.strerror(code))
        except BaseException:
            self._close(number)
            raise

        near, far = map(trio.SocketStream, trio.socket.socketpair())
        self._nursery.start_soon(self._carry, number, inbox, far)
        return near

    def _close(self, number: int) -> None:
        del self._inboxes[number]
        self._outbox.send_nowait(frame(number, CLOSE))

    async def _carry(
        self, number: int, inbox: trio.MemoryReceiveChannel[Frame], stream: trio.SocketStream
    ) -> None:
        async def to_pod() -> None:
            with suppress(trio.BrokenResourceError):
                while data := await stream.receive_some(PIECE_BYTES):
                    self._outbox.send_nowait(frame(number, DATA, data))
            nursery.cancel_scope.cancel()

        async with stream, trio.open_nursery() as nursery:
            nursery.start_soon(to_pod)
            with suppress(trio.BrokenResourceError):
                while (arrived := await inbox.receive())[0] == DATA:
                    await stream.send_all(arrived[1])
            nursery.cancel_scope.cancel()
        self._close(number)

    async def _send(self) -> None:
        async for first in self._unsent:
            waiting = self._unsent.statistics().current_buffer_used
            await self._remote.send(
                b"".join([first, *(self._unsent.receive_nowait() for _ in range(waiting))])
            )

    async def _receive(self) -> None:
        try:
            while True:
                with trio.fail_after(SILENCE_S):
                    number, kind, size = HEADER.unpack(await self._remote.read(HEADER.size))
                    content = await self._remote.read(size)
                if number in self._inboxes:
                    self._inboxes[number].send_nowait((kind, content))
        except (Refused, trio.TooSlowError) as error:
            reason = str(error) or f"it is silent for {SILENCE_S:.0f} s"
            raise RelayLost(f"the connection to the pods is lost: {reason}") from None

    async def _beat(self) -> None:
        while True:
            self._outbox.send_nowait(frame(0, BEAT))
            await trio.sleep(BEAT_S)


@asynccontextmanager
async def relaying(command: Sequence[str]) -> AsyncGenerator[Relay]:
    """`command` runs PROGRAM. Raises Refused if it does not start, and RelayLost if it ends."""
    async with running(command) as remote:
        keys = json.loads(await remote.answer())
        async with trio.open_nursery() as nursery:
            yield Relay(remote, nursery, keys)
            nursery.cancel_scope.cancel()
