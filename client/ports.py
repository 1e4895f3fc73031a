"""Finds free ports for servers on this machine.

Binding port 0 returns an ephemeral port (32,768 and up on Linux). An outgoing connection of any process can
take that port before the server binds it, or while the server restarts. So this module picks ports below the
ephemeral range.
"""

import errno
import os
import socket
from contextlib import ExitStack
from random import SystemRandom
from typing import Final

BUS_OFFSET: Final = 10_000
"""A node's bus port is its client port plus this, as in Redis Cluster."""

LOCAL_HOST: Final = "127.0.0.1"
FIRST: Final = 10_240
COUNT: Final = BUS_OFFSET
"""Client ports end where bus ports begin, so that no bus port of one block is a client port of another."""
_SHARE_VARIABLE: Final = "GRAPEVINE_PORT_SHARE"  # passes `use_port_share` on to child processes


def can_bind(port: int, kind: socket.SocketKind, host: str = LOCAL_HOST) -> bool:
    """Whether a server could bind this port of an address of this machine now."""
    with socket.socket(socket.AF_INET, kind) as probe:
        if kind is socket.SOCK_STREAM:  # as servers do: connections that linger after an end do not count
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError:
            return False
    return True


def is_free(port: int, host: str = LOCAL_HOST) -> bool:
    """Whether a member could bind this port for clients (TCP) and its bus port (TCP and UDP)."""
    return (
        can_bind(port, socket.SOCK_STREAM, host)
        and can_bind(port + BUS_OFFSET, socket.SOCK_STREAM, host)
        and can_bind(port + BUS_OFFSET, socket.SOCK_DGRAM, host)
    )


class _Draw:
    """Goes round the client ports from a random one on: this process gets none twice in a row."""

    def __init__(self) -> None:
        start, _, stop = os.environ.get(_SHARE_VARIABLE, f"0-{COUNT}").partition("-")
        self.restrict(int(start), int(stop))

    def restrict(self, start: int, stop: int) -> None:
        self._start, self._stop = start, stop
        self._next = SystemRandom().randrange(start, stop)

    def block(self, size: int) -> range:
        for _ in range(COUNT):
            if self._next + size > self._stop:
                self._next = self._start
            ports = range(FIRST + self._next, FIRST + self._next + size)
            taken = [port for port in ports if not is_free(port)]
            self._next = (taken[-1] + 1 if taken else ports.stop) - FIRST
            if not taken:
                return ports
        raise OSError(
            f"no {size} free ports in a row between {FIRST} and {FIRST + COUNT - 1} with their bus ports"
            f" {BUS_OFFSET} higher: stop leftover servers"
        )


_draw: Final = _Draw()


def use_port_share(index: int, shares: int) -> None:
    """Restricts this process and its children to part `index`, from 0, of `shares` equal parts of the ports.

    A port is free until its server starts, so processes that draw from one range can get the same port.
    """
    start, stop = COUNT * index // shares, COUNT * (index + 1) // shares
    os.environ[_SHARE_VARIABLE] = f"{start}-{stop}"
    _draw.restrict(start, stop)


def free_ports(count: int) -> range:
    """Adjacent client ports that are free with their bus ports.

    Nothing keeps them free, but only somebody who names such a number gets it.

    Args:
        count: how many, 1 to 1,000.

    Raises:
        ValueError: another count.
        OSError: there is no such block.
    """
    if not 1 <= count <= 1_000:
        raise ValueError(f"count={count}: between 1 and 1000")
    return _draw.block(count)


def free_port() -> int:
    """One of `free_ports`."""
    return free_ports(1).start


def claim_port(port: int) -> bool:
    """Reserves one port as `reserve_ports` does. Returns False if another process has reserved it."""
    with socket.socket(socket.AF_UNIX) as claim:
        if not _claim(claim, port):
            return False
        claim.detach()  # the descriptor stays open
    return True


def _claim(claim: socket.socket, port: int) -> bool:
    try:
        # An abstract address leaves no file, and belongs to the network namespace as a port does.
        claim.bind(f"\0grapevine-port-{port}")
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        return False
    return True


def reserve_ports(count: int) -> range:
    """As `free_ports`, and no other caller of this function gets them until this process exits.

    Servers that start at the same time therefore get different ports, and a restarting node keeps its own.
    """
    for _ in range(COUNT // count):
        ports = free_ports(count)
        with ExitStack() as held:
            claims = [held.enter_context(socket.socket(socket.AF_UNIX)) for _ in ports]
            if not all(map(_claim, claims, ports, strict=False)):
                continue
            for claim in claims:
                claim.detach()  # the descriptor stays open
            return ports
    raise OSError(f"other Grapevine processes have reserved all free ports from {FIRST} on: stop some")
