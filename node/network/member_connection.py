"""A connection to another member, for the greeting before the pump takes over its socket and TLS state."""

from __future__ import annotations

import os
from typing import Final, Self

import trio

from node.engine.sockets.tls import TlsStream
from node.network.member_tls import shake_hands, tls_ready

_RECEIVE_BYTES: Final = 64 << 10


class MemberConnection:
    """A plain or TLS connection. It must be closed after a cancelled call."""

    def __init__(self, plain: trio.socket.SocketType, tls: TlsStream | None) -> None:
        self.plain, self.tls = plain, tls

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_how: object) -> None:
        if self.tls is not None:
            self.tls.close()

    async def begin(self) -> None:
        """Performs the TLS handshake, if any. Raises OSError if it fails."""
        if self.tls is not None:
            await shake_hands(self.tls, self.plain)

    async def send(self, data: bytes) -> None:
        while data:
            if self.tls is None:
                data = data[await self.plain.send(data) :]
            elif (sent := self.tls.send(data)) < 0:
                await tls_ready(self.plain, sent)
            else:
                data = data[sent:]

    def send_at_once(self, data: bytes) -> int:
        """Sends what the socket takes, and returns how much. The rest must go next. Raises OSError."""
        if self.tls is not None:
            return max(self.tls.send(data), 0)
        try:
            return os.write(self.plain.fileno(), data)
        except BlockingIOError:
            return 0

    async def receive(self) -> bytes:
        """Returns the next bytes, or b"" at the end of the stream."""
        if self.tls is None:
            return await self.plain.recv(_RECEIVE_BYTES)
        while isinstance(data := self.tls.receive(), int):
            await tls_ready(self.plain, data)
        await trio.lowlevel.checkpoint()  # yield to other tasks, as TLS may always have more data
        return data
