"""Machines in network namespaces, and redis-py connections to what runs there.

    gv<pid>-0 (the tests, 10.77.0.254)
        br0 --- eth0 of gv<pid>-1 (10.77.0.1) -2 -3 ...

Whoever makes them needs root and iproute2; a test that cannot is skipped.
"""

from __future__ import annotations

import ctypes
import os
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

import pytest
import redis

PORT: Final = 7000
HUB: Final = 0
CLONE_NEWNET: Final = 0x40000000


def name(number: int) -> str:
    return f"gv{os.getpid()}-{number}"


def host(number: int) -> str:
    return f"10.77.0.{number or 254}"


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True, text=True, timeout=30)


@contextmanager
def inside(number: int) -> Iterator[None]:
    """What this thread opens and starts meanwhile lives in that namespace.

    Raises:
        OSError: we may not.
    """
    libc = ctypes.CDLL(None, use_errno=True)

    def enter(descriptor: int) -> None:
        if libc.setns(descriptor, CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "setns")

    ours = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    theirs = os.open(f"/run/netns/{name(number)}", os.O_RDONLY)
    try:
        enter(theirs)
        try:
            yield
        finally:
            enter(ours)
    finally:
        os.close(theirs)
        os.close(ours)


@contextmanager
def machines(count: int) -> Iterator[None]:
    """Numbers 1 to `count` on one bridge; gone afterwards, whatever happened."""
    with ExitStack() as stack:
        try:
            for number in range(count + 1):
                ip("netns", "add", name(number))
                stack.callback(ip, "netns", "del", name(number))
                ip("-n", name(number), "link", "set", "lo", "up")
            hub = ("-n", name(HUB))
            ip(*hub, "link", "add", "br0", "type", "bridge")
            ip(*hub, "addr", "add", f"{host(HUB)}/24", "dev", "br0")
            ip(*hub, "link", "set", "br0", "up")
            for number in range(1, count + 1):
                there, port = ("-n", name(number)), f"v{number}"
                peer = ("peer", "name", "eth0", "netns", name(number))
                ip(*hub, "link", "add", port, "type", "veth", *peer)
                ip(*hub, "link", "set", port, "master", "br0", "up")
                ip(*there, "addr", "add", f"{host(number)}/24", "dev", "eth0")
                ip(*there, "link", "set", "eth0", "up")
            with inside(HUB):
                pass
        except (FileNotFoundError, OSError, subprocess.CalledProcessError) as error:
            detail = getattr(error, "stderr", "") or str(error)
            pytest.skip(f"network namespaces cannot be made here (root and iproute2 are needed): {detail}")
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
    except (redis.ConnectionError, redis.TimeoutError):
        connection.disconnect()
    except redis.ResponseError:
        pass
    return False
