"""Real connections to the source. Their TLS settings are independent of those between our members."""

from __future__ import annotations

import ssl
from typing import Final

import trio

from client.tls import Stream, close_at_once, open_stream, trusting, using_tls
from client.topology import Address
from node.config.config import Config
from node.follow.connection import REPLY_MS, Pipe

RECEIVE_BYTES: Final = 64 << 10
CONTEXT_S: Final = 60.0  # then certificate files are read again


class SourceSockets:
    """`dial` implements connection.Dial."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._cached: tuple[str, float, ssl.SSLContext] | None = None

    async def dial(self, address: Address, tls: str) -> Pipe:
        with trio.move_on_after(REPLY_MS / 1000):
            try:
                with using_tls(await self._context(tls) if tls else None):
                    return _SocketPipe(await open_stream(*address))
            except (OSError, ValueError) as error:
                raise OSError(f"it cannot be reached: {error}") from None
        raise OSError(f"it cannot be reached within {REPLY_MS} ms")

    async def _context(self, tls: str) -> ssl.SSLContext:
        if self._cached is None or self._cached[0] != tls or trio.current_time() > self._cached[1]:
            context = await trio.to_thread.run_sync(self._build, tls)
            self._cached = tls, trio.current_time() + CONTEXT_S, context
        return self._cached[2]

    def _build(self, tls: str) -> ssl.SSLContext:
        text = self._config.text
        if tls == "system":
            context = trusting()
        elif tls == "own":
            context = trusting(text("tls-ca-cert-file"), text("tls-ca-cert-dir"))
        else:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False  # as with every private CA, see `trusting`
            context.load_verify_locations(cadata=tls)
        prefix = "tls-client" if text("tls-client-cert-file") else "tls"
        if certificate := text(f"{prefix}-cert-file"):
            key = text(f"{prefix}-key-file") or None
            context.load_cert_chain(certificate, key, lambda: text(f"{prefix}-key-file-pass"))
        return context


class _SocketPipe:
    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    async def send(self, data: bytes) -> None:
        try:
            with trio.fail_after(REPLY_MS / 1000):
                await self._stream.send_all(data)
        except (trio.BrokenResourceError, trio.TooSlowError) as error:
            raise OSError("the connection broke") from error

    async def receive(self, limit_ms: int) -> bytes:
        with trio.move_on_after(limit_ms / 1000):
            try:
                data = await self._stream.receive_some(RECEIVE_BYTES)
            except trio.BrokenResourceError as error:
                raise OSError(f"the connection broke: {error.__cause__ or error}") from error
            if not data:
                raise OSError("it closed the connection")
            return bytes(data)
        return b""

    def close(self) -> None:
        close_at_once(self._stream)
