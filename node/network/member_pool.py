"""Asks other members over kept connections. A request has its own, so a slow one does not delay the next."""

from __future__ import annotations

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final

import trio

from client.connection import Connection, ConnectionLost, NoAnswer, NotConnected
from client.resp import ErrorReply, Reply
from node.network.connection_pool import ConnectionPool
from node.network.member_requests import open_member

if TYPE_CHECKING:
    from client.topology import Address
    from node.config.config import Config

CONNECT_MS: Final = 1_000
IDLE_S: Final = 60.0


class _NotPermitted(Exception):
    """Ends a connection, so that the next one logs in with the current credentials."""

    def __init__(self, reply: ErrorReply) -> None:
        self.reply = reply


@dataclass(slots=True)
class _Member:
    turns: trio.Semaphore
    requests: dict[trio.CancelScope, bool] = field(default_factory=dict)  # whether each has been sent
    used_s: float = 0.0


class MemberPool:
    """Logs in with `masteruser` and `masterauth`, over TLS if the members use it.

    Args:
        connections_max: to each member, at least 1. Further requests wait in order.
        new_meter: makes the `Connection.on_received` of each request.
    """

    def __init__(
        self,
        config: Config,
        connections_max: int,
        new_meter: Callable[[], Callable[[int], object] | None] = lambda: None,
    ) -> None:
        self._config = config
        self._connections_max = connections_max
        self._new_meter = new_meter
        self._pool = ConnectionPool[Connection]()
        self._members: dict[Address, _Member] = {}

    async def ask(
        self, address: Address, *words: bytes | int, timeout_ms: float = inf, repeatable: bool = False
    ) -> Reply:
        """Sends a command and returns its reply, which may be an error.

        Args:
            timeout_ms: for each attempt's reply.
            repeatable: it may go a second time although the member may have run it.
        Raises:
            NotConnected: the last attempt has not reached the member. ConnectionLost: it may have.
            Exception: whatever the meter raises.
        """
        if address not in self._members:
            self._members[address] = _Member(trio.Semaphore(self._connections_max))
        member = self._members[address]
        member.used_s = trio.current_time()
        scope = trio.CancelScope()

        async def exchange(connection: Connection, _is_new: bool) -> Reply:
            if connection.closed_by_peer:
                raise NotConnected(f"{address} closed the connection")
            member.requests[scope] = True
            return await self._request(connection, words, timeout_ms)

        dial = partial(open_member, self._config, address, CONNECT_MS)
        harmless = (_NotPermitted, NoAnswer if repeatable else NotConnected)
        member.requests[scope] = False
        try:
            with scope:
                async with member.turns:
                    return await self._pool.ask(address, dial, exchange, repeat_after=harmless)
        except _NotPermitted as refusal:
            return refusal.reply
        finally:
            was_sent = member.requests.pop(scope)
            if scope.cancel_called:  # the reply may have come all the same
                self._pool.close(address)
        raise (ConnectionLost if was_sent else NotConnected)(f"{address} has failed")

    async def _request(
        self, connection: Connection, words: tuple[bytes | int, ...], timeout_ms: float
    ) -> Reply:
        connection.on_received = self._new_meter()
        try:
            reply = await connection.request(*words, timeout_ms=timeout_ms)
        finally:
            connection.on_received = None

        if isinstance(reply, ErrorReply) and reply.code in ("NOAUTH", "NOPERM"):
            raise _NotPermitted(reply)
        return reply

    def keep(self, alive: Container[Address]) -> None:
        """Closes unused connections, and fails the requests to all but these members."""
        for address, member in list(self._members.items()):
            if address not in alive or (not member.requests and trio.current_time() > member.used_s + IDLE_S):
                del self._members[address]
                self._pool.close(address)
                for scope in member.requests:
                    scope.cancel()
