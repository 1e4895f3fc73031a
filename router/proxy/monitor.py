"""Relays the MONITOR output of all primaries to a client, from node connections of its own.

If one of them fails, or a primary appears, lines may be lost. The proxy then closes the client's connection.
MONITOR begins without a silent primary, and ends when that answers again.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from client.resp import encode_command
from node.engine.requests.reply import CommandError
from router.proxy.attempts import Attempts
from router.proxy.node_connections import BROKEN, NodeConnections, send_and_wait

if TYPE_CHECKING:
    from client.topology import Address
    from node.engine.proxy.backends import Backend
    from node.engine.proxy.forwarding import Client
    from node.engine.requests.session import Session
    from node.engine.sockets.pump import Pump
    from router.proxy.silent_primaries import SilentPrimaries


class Monitor:
    """One client's MONITOR."""

    def __init__(self, client: Client, links: NodeConnections, pump: Pump, silent: SilentPrimaries) -> None:
        self.links = links
        self._client = client
        self._pump = pump
        self._silent = silent
        self._backends: dict[Address, Backend] = {}
        self._is_confirmed = False  # the client has its reply, so lines are passed on

    async def begin(self, timeout_ms: int) -> bytes:
        """Starts MONITOR on all primaries, and returns the client's reply. Earlier output is dropped.

        Raises:
            CommandError, LoginRefused: a primary does not take it.
        """
        attempts = Attempts(self.links, timeout_ms)
        while (missing := self._missing()) or not self._backends:
            if missing:
                await self._connect(missing[0])
            elif not await attempts.again():
                raise CommandError(attempts.timed_out(0)[1:-2])
        for backend in list(self._backends.values()):
            [reply] = await send_and_wait(backend, encode_command("MONITOR"))
            if reply.startswith(b"-") and reply not in BROKEN:
                raise CommandError(reply[1:-2])
        self._is_confirmed = True
        self.check_routes()
        return b"+OK\r\n"

    def _missing(self) -> list[Address]:
        return [each for each in self.links.owners if each not in self._silent and each not in self._backends]

    async def _connect(self, address: Address) -> None:
        backend = await self.links.open(address, listens=True)
        if backend is None:
            self._silent.add(address, self.links)
            return
        backend.on_push = self._pass_on
        backend.on_resume = partial(self._on_lost, backend.on_resume)
        self._backends[address] = backend

    def _on_lost(self, also: Callable[[Session], None] | None, session: Session) -> None:
        if also is not None:
            also(session)
        if session in self._backends.values():
            self._close_client()

    def check_routes(self) -> None:
        """Closes the client if a primary is new to it, or is gone. A failed machine closes no connection."""
        gone = self._backends.keys() - self.links.owners
        has_new = self._is_confirmed and self._missing()
        if gone or has_new:
            self._close_client()

    def _close_client(self) -> None:
        self._pump.dismiss(self._client, "a monitored node disconnected: lines may be lost")

    def _pass_on(self, line: bytes) -> None:
        if 0 < self._pump.pubsub_hard_limit_bytes < self._client.output_pending_bytes:
            self._pump.close(self._client, "it does not read its messages")
        elif self._is_confirmed:
            self._client.write(line)

    def end(self) -> None:
        """Closes the node connections."""
        backends = self._backends
        self._backends = {}
        for backend in backends.values():
            self._pump.close(backend, "its client has stopped monitoring")
