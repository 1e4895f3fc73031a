"""The hosts of chaos/hosts.py for tests, and redis-py connections to what runs there."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import pytest
import redis

from chaos.hosts import HUB, bridged, inside
from chaos.lifecycle.machine import Unavailable

PORT: Final = 7000


@contextmanager
def machines(count: int) -> Iterator[None]:
    """Numbers 1 to `count` on one bridge. Skips the test where they cannot be made."""
    with ExitStack() as stack:
        try:
            stack.enter_context(bridged(count))
        except Unavailable as error:
            pytest.skip(str(error))
        yield


class _Connection(redis.Connection):
    """Connects from its namespace every time. redis-py also reconnects after a LOADING reply."""

    namespace = HUB

    def _connect(self) -> socket.socket:
        with inside(self.namespace):
            return super()._connect()


def connect(stack: ExitStack, address: str, port: int = PORT, namespace: int = HUB) -> redis.Connection:
    """Made from `namespace` with the first command; closed with the stack."""
    connection = _Connection(host=address, port=port, socket_timeout=2, decode_responses=True)
    connection.namespace = namespace
    stack.callback(connection.disconnect)
    return connection


def holds(connection: redis.Connection, *words: str | int, wanted: str) -> bool:
    """Whether the answer to a command contains that; an error, or none, does not."""
    try:
        connection.send_command(*words)
        return wanted in str(connection.read_response())
    except redis.ConnectionError, redis.TimeoutError:
        connection.disconnect()
    except redis.ResponseError:
        pass
    return False
