"""The socket from a replica to its primary. It reports events to `Replicator`, which decides.

One task connects and reads, one connection at a time. When the stream begins, the socket and its TLS state
move into the pump, and the task waits for the next `dial`.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import Protocol

import trio

from client.host_names import resolving
from foundation.facilities import IfSupported
from node.engine.requests.session import Session
from node.engine.sockets.pump import Pump
from node.engine.sockets.tls import TlsContext, TlsStream
from node.network.member_connection import MemberConnection
from node.network.tcp_health import link_timeout_options, retransmit_every_second
from node.replication.actions import Cause


class WireEvents(Protocol):
    """Receives the events of the connection."""

    def connected(self) -> None: ...

    def received(self, data: bytes) -> None: ...

    def broken(self, cause: Cause, text: str) -> None: ...


class Sockets:
    """Implements replicator.Wire with real sockets. Start `run` as a task.

    Args:
        tls: returns the TLS context for a new connection, or None for plain TCP.
    """

    def __init__(self, pump: Pump, tls: Callable[[], TlsContext | None] = lambda: None) -> None:
        self._pump = pump
        self._tls = tls
        self._wanted: tuple[str, int, int, int] | None = None
        self._woken = trio.Event()
        self._scope: trio.CancelScope | None = None  # cancels the current connection
        self._connection: MemberConnection | None = None
        self._outgoing = b""
        self._is_held = False
        self._stirred = trio.Event()  # a held connection has something to do

    def dial(self, host: str, port: int, connect_timeout_ms: int, timeout_ms: int) -> None:
        self._wanted = (host, port, connect_timeout_ms, timeout_ms)
        self._woken.set()

    def send(self, data: bytes) -> None:
        self._outgoing += data
        self._stirred.set()

    def hold(self, is_held: bool) -> None:
        self._is_held = is_held
        self._stirred.set()

    def hang_up(self) -> None:
        self._wanted = None
        if self._scope is not None:
            self._scope.cancel()

    def adopt(self, session: Session, received: bytes) -> None:
        connection, self._connection = self._connection, None
        assert connection is not None
        self._stirred.set()
        self._pump.link = session
        self._pump.adopt(connection.plain.detach(), session, received, connection.tls)

    def close(self, session: Session, reason: str) -> None:
        self._pump.close(session, reason)

    async def run(self, events: WireEvents) -> None:
        """Makes each requested connection and reads from it, until cancelled."""
        while True:
            await self._woken.wait()
            self._woken = trio.Event()
            wanted, self._wanted = self._wanted, None
            if wanted is None:
                continue
            with trio.CancelScope() as scope:
                self._scope = scope
                self._outgoing, self._is_held = b"", False
                await self._converse(wanted, events)
            self._scope = None

    async def _converse(self, wanted: tuple[str, int, int, int], events: WireEvents) -> None:
        # An await may return normally even though `hang_up` was called meanwhile. Its result must then be
        # ignored, so each await is followed by checkpoint_if_cancelled.
        try:
            plain = await _connect(*wanted)
        except OSError as error:
            await trio.lowlevel.checkpoint_if_cancelled()
            events.broken(*_cause_of(error))
            return
        try:
            with plain:
                await trio.lowlevel.checkpoint_if_cancelled()
                context = self._tls()
                tls = None if context is None else TlsStream(context, plain.fileno())
                with MemberConnection(plain, tls) as connection:
                    self._connection = connection
                    await connection.begin()
                    await trio.lowlevel.checkpoint_if_cancelled()
                    events.connected()
                    await self._listen(connection, events.received)
                if self._connection is not None:
                    events.broken(Cause.RESET, "closed the connection")
        except OSError as error:
            await trio.lowlevel.checkpoint_if_cancelled()
            events.broken(Cause.RESET, f"ended the connection: {error.strerror or error}")
        finally:
            self._connection = None

    async def _listen(self, connection: MemberConnection, on_data: Callable[[bytes], None]) -> None:
        """Sends and receives until the primary closes the connection or the pump takes it over."""
        while self._connection is not None:
            outgoing, self._outgoing = self._outgoing, b""
            await connection.send(outgoing)
            await trio.lowlevel.checkpoint_if_cancelled()
            if self._is_held:
                await self._stirred.wait()
                self._stirred = trio.Event()
                continue

            data = await connection.receive()
            await trio.lowlevel.checkpoint_if_cancelled()
            if not data:
                return
            on_data(data)


def _set_timeout(connection: trio.socket.SocketType, timeout_ms: int) -> None:
    for option in link_timeout_options(timeout_ms) if timeout_ms else ():
        with IfSupported():
            connection.setsockopt(*option)


async def _connect(host: str, port: int, connect_timeout_ms: int, timeout_ms: int) -> trio.socket.SocketType:
    """A connected socket to the first address of `host` that answers.

    Raises:
        OSError: of the last address tried; gaierror when the name has none.
    """
    with resolving(host):
        addresses = await trio.socket.getaddrinfo(host, port, type=trio.socket.SOCK_STREAM)
    failure = OSError(errno.EADDRNOTAVAIL, f"{host} has no address")
    for family, kind, protocol, _, address in addresses:
        connection = trio.socket.socket(family, kind, protocol)
        try:
            _set_timeout(connection, connect_timeout_ms)
            await connection.connect(address)
            _set_timeout(connection, timeout_ms)
            retransmit_every_second(connection.fileno())
            connection.setsockopt(trio.socket.IPPROTO_TCP, trio.socket.TCP_NODELAY, 1)
        except OSError as error:
            connection.close()
            failure = error
        except BaseException:
            connection.close()
            raise
        else:
            return connection
    raise failure


def _cause_of(error: OSError) -> tuple[Cause, str]:
    if error.errno == errno.ECONNREFUSED:
        return Cause.REFUSED, "refused the connection"
    if error.errno == errno.ECONNRESET:
        return Cause.RESET, "reset the connection attempt"
    return Cause.UNREACHABLE, f"cannot be reached: {error.strerror or error}"
