"""The application's connections, and its notes of what went wrong on them."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import redis
from redis import exceptions

from chaos.lifecycle.application.terms import Harm, Server

TIMEOUT_S: Final = 1.0
STALL_S: Final = 3.0  # after a timeout, the failover that the same stall has caused may take this long
# redis-py takes the code off the errors for which it has a class.
_REFUSAL_CLASSES: Final = (exceptions.ClusterDownError, exceptions.TryAgainError, exceptions.OutOfMemoryError)
_REFUSAL_CODES: Final = ("CLUSTERDOWN", "TRYAGAIN", "OOM", "NOREPLICAS", "MISCONF", "BUSY")
_FENCE_CODES: Final = ("READONLY", "NOREPLICAS", "UNBLOCKED")


def is_unanswered(error: redis.RedisError) -> bool:
    """Whether the connection failed or timed out."""
    is_broken = isinstance(error, redis.ConnectionError | redis.TimeoutError)
    return is_broken and not isinstance(error, redis.AuthenticationError)


def may_have_run(error: redis.RedisError) -> bool:
    """Whether the request's outcome is unknown."""
    return is_unanswered(error) or any(sign in str(error) for sign in ("UNKNOWN", "is unknown"))


def is_temporary(error: redis.RedisError) -> bool:
    """Whether a failure of the server explains the error."""
    is_refusal = isinstance(error, _REFUSAL_CLASSES) or any(code in str(error) for code in _REFUSAL_CODES)
    return is_refusal or may_have_run(error)


def is_fenced(error: redis.RedisError) -> bool:
    """Whether the server has handed its writes to another one."""
    return isinstance(error, exceptions.ReadOnlyError) or any(code in str(error) for code in _FENCE_CODES)


@dataclass(frozen=True, slots=True)
class Mishap:
    """An attempt that failed, at a time of the monotonic clock."""

    at_s: float
    error: redis.RedisError


class Client(redis.Redis):
    """redis-py with its default retries, which would hide the attempts that failed.

    Attributes:
        doubts: the attempts outside pipelines that were sent, and may or may not have run.
    """

    def __init__(self, server: Server, database: int) -> None:
        super().__init__(
            server.host,
            server.port,
            database,
            server.password,
            socket_timeout=TIMEOUT_S,
            ssl=server.ca_file is not None,
            ssl_ca_certs=server.ca_file,
            decode_responses=True,
        )
        self.doubts: list[Mishap] = []

    def point_at(self, server: Server) -> None:
        """Gives all connections another address and password. No thread may use the client meanwhile."""
        pool: Any = self.connection_pool
        access = {"host": server.host, "port": server.port, "password": server.password}
        pool.disconnect()
        pool.connection_kwargs.update(access)
        for connection in (*pool._available_connections, *pool._in_use_connections):
            for name, value in access.items():
                setattr(connection, name, value)

    def parse_response(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super().parse_response(*arguments, **options)  # type: ignore[no-untyped-call]
        except redis.RedisError as error:
            if may_have_run(error):
                self.doubts.append(Mishap(time.monotonic(), error))
            raise


class Journal:
    """Attributes:
    faults: the first broken promise of each part of the application.
    counts: what happened within the promises, for the report.
    """

    def __init__(self, server: Server, harm: Harm) -> None:
        self.server, self.harm = server, harm
        self.faults: dict[str, str] = {}
        self.counts = Counter[str]()
        self._clients: list[Client] = []
        self._connections: list[Any] = []

    def client(self, database: int) -> Client:
        """A new client, for one thread."""
        self._clients.append(Client(self.server, database))
        return self._clients[-1]

    def connection(
        self, database: int, timeout_s: float, port: int = 0, login: tuple[str, str] | None = None
    ) -> Any:
        """A bare connection of redis-py, which opens when it is used. It stays with the first server."""
        server = self.server
        username, password = login or (None, server.password)
        kind: Any = (
            partial(redis.SSLConnection, ssl_ca_certs=server.ca_file) if server.ca_file else redis.Connection
        )
        connection = kind(
            host=server.host,
            port=port or server.port,
            db=database,
            username=username,
            password=password,
            socket_timeout=timeout_s,
            decode_responses=True,
        )
        self._connections.append(connection)
        return connection

    def point_at(self, server: Server) -> None:
        """Moves all clients to a server with the same databases and TLS."""
        self.server = server
        for client in self._clients:
            client.point_at(server)

    def close(self) -> None:
        """Ends all connections."""
        for client in self._clients:
            client.close()
        for connection in self._connections:
            connection.disconnect()

    def may_lose_keys(self, database: int) -> bool:
        """Whether the event may delete keys of this database that have no TTL."""
        return Harm.LOST_CACHE in self.harm and database == self.server.cache_database

    def timeouts_s(self) -> list[float]:
        """When a client gave up waiting for a reply."""
        doubts = (doubt for client in self._clients for doubt in client.doubts)
        return [each.at_s for each in doubts if isinstance(each.error, redis.TimeoutError)]

    def excused(self, mishaps: Iterable[Mishap], harm: Harm) -> list[Mishap]:
        """The mishaps that may do this harm: all if the event may, and otherwise those during a stall.

        A busy machine can freeze a server during a planned operation, and that costs replies at any Redis.
        """
        return [each for each in mishaps if harm in self.harm or self.is_in_stall(each.at_s)]

    def is_in_stall(self, at_s: float) -> bool:
        """Whether a client timed out around this time of the monotonic clock."""
        return any(-TIMEOUT_S <= at_s - timeout_s <= STALL_S for timeout_s in self.timeouts_s())
