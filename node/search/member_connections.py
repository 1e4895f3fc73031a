"""Pooled connections to other members. A request has its own, so a slow search does not delay a fast one."""

from __future__ import annotations

from collections.abc import Container
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

import trio

from client.connection import Connection, ConnectionLost, NotConnected
from client.login import Login, acting_as
from client.resp import ErrorReply, Reply
from node.engine.requests.queries import QueryMemory

if TYPE_CHECKING:
    from client.topology import Address
    from node.config.config import Config

CONNECTIONS_MAX: Final = 16  # to each member
CONNECT_MS: Final = 1_000
IDLE_S: Final = 60.0


@dataclass(slots=True)
class _Pool:
    turns: trio.Semaphore = field(default_factory=lambda: trio.Semaphore(CONNECTIONS_MAX))
    idle: list[Connection] = field(default_factory=list)
    requests: dict[trio.CancelScope, bool] = field(default_factory=dict)  # whether each has been sent
    used_s: float = 0.0


class MemberConnections:
    """Logs in with `masteruser` and `masterauth`, over TLS if the members use it."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._pools: dict[Address, _Pool] = {}

    async def ask(self, address: Address, *words: bytes) -> Reply:
        """Sends a command, and repeats it only after a refused login. The caller limits the time.

        Raises:
            NotConnected: the member has not received it. ConnectionLost: it may have.
            CommandError: memory-limit has no room for the reply.
        """
        pool = self._pools.get(address) or self._pools.setdefault(address, _Pool())
        pool.used_s = trio.current_time()
        with trio.CancelScope() as scope:
            pool.requests[scope] = False
            try:
                async with pool.turns:
                    return await self._request(pool, address, words, scope)
            finally:
                sent = pool.requests.pop(scope)
        raise (ConnectionLost if sent else NotConnected)(f"{address} has failed")

    async def _request(
        self, pool: _Pool, address: Address, words: tuple[bytes, ...], scope: trio.CancelScope
    ) -> Reply:
        while True:
            kept = bool(pool.idle)
            connection = pool.idle.pop() if kept else await self._open(address)
            if connection.closed_by_peer:
                connection.abandon()
                if kept:
                    continue
                raise NotConnected(f"{address} closed the connection")
            connection.on_received = QueryMemory().add
            pool.requests[scope] = True
            try:
                reply = await connection.request(*words, timeout_ms=float("inf"))
            finally:
                connection.on_received = None
            refused = isinstance(reply, ErrorReply) and reply.code in ("NOAUTH", "NOPERM")
            if refused or self._pools.get(address) is not pool:
                connection.abandon()  # the next one uses the current credentials
            else:
                pool.idle.append(connection)
            if not (refused and kept):
                return reply

    async def _open(self, address: Address) -> Connection:
        with acting_as(Login(self._config.text("masteruser"), self._config.text("masterauth"))):
            return await Connection.open(address, CONNECT_MS)

    def keep(self, alive: Container[Address]) -> None:
        """Closes unused connections, and fails the requests to all but these members."""
        for address, pool in list(self._pools.items()):
            if address not in alive or (not pool.requests and trio.current_time() > pool.used_s + IDLE_S):
                del self._pools[address]
                for scope in pool.requests:
                    scope.cancel()
                while pool.idle:
                    pool.idle.pop().abandon()
