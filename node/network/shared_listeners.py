"""The listeners on ports that this router shares with others (SO_REUSEPORT), and how it leaves them.

The kernel picks a listener for each connection at its first packet, and resets those that wait at a listener
that closes. So a router that leaves first drops such packets, accepts what has arrived, and closes then. A
client whose packet was dropped repeats it after a second, and reaches another router.

A socket filter drops them. Current kernels allow that only with CAP_NET_ADMIN. Without it, the listener asks
for the highest TTL (RFC 5082), which ordinary packets lack. That spares the handshakes that have begun, but
their connections inherit the demand, and must be freed of it.
"""

from __future__ import annotations

import logging
import os
import select
import socket
import struct
from array import array
from contextlib import suppress
from typing import Final

import trio

log = logging.getLogger("grapevine.router")

HANDSHAKE_S: Final = 0.005  # for the connections that have begun
ACCEPT_S: Final = 1.0
_SO_ATTACH_FILTER: Final = 26
_SO_DETACH_FILTER: Final = 27
_TTL_MAX: Final = 255
_MIN_TTL: Final = {  # IP_MINTTL and IPV6_MINHOPCOUNT
    socket.AF_INET: (socket.IPPROTO_IP, 21),
    socket.AF_INET6: (socket.IPPROTO_IPV6, 73),
}
_INSTRUCTION: Final = struct.Struct("HBBI")  # of classic BPF: code, two jumps, operand
_DROP_SYN: Final = (
    (0x30, 0, 0, 13),  # load the flags of the TCP header
    (0x45, 0, 1, 0x02),  # skip one unless SYN is set
    (0x06, 0, 0, 0),  # drop
    (0x06, 0, 0, 0xFFFF_FFFF),  # pass
)


class SharedListeners:
    """Those of this process."""

    def __init__(self) -> None:
        self._listeners: list[socket.socket] = []

    def add(self, listener: socket.socket) -> None:
        """Remembers a listener until it is closed."""
        self._listeners = [*self._open(), listener]

    async def leave(self) -> None:
        """Sends all new connections to the other routers. The caller must go on accepting meanwhile."""
        unfiltered = [each for each in self._open() if not _attach_filter(each)]
        try:
            for listener in unfiltered:
                _demand_highest_ttl(listener)
            with trio.move_on_after(ACCEPT_S):
                await trio.sleep(HANDSHAKE_S)
                while any(map(_has_waiting_client, self._open())):  # noqa: ASYNC110 - the pump has no event
                    await trio.sleep(HANDSHAKE_S)
        finally:
            for listener in self._open():
                with suppress(OSError):  # a router that is cut off has shut it down
                    listener.shutdown(socket.SHUT_RDWR)
                with suppress(OSError):  # the next router may inherit this socket
                    listener.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)
                with suppress(OSError):
                    listener.setsockopt(*_MIN_TTL[listener.family], 0)
            if unfiltered:
                _accept_any_ttl()

    def _open(self) -> list[socket.socket]:
        return [each for each in self._listeners if each.fileno() >= 0]


def _attach_filter(listener: socket.socket) -> bool:
    """Returns False if the kernel refuses it."""
    program = array("B", b"".join(_INSTRUCTION.pack(*each) for each in _DROP_SYN))
    pointer, _ = program.buffer_info()
    try:
        listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", len(_DROP_SYN), pointer))
    except OSError:
        return False
    return True


def _demand_highest_ttl(listener: socket.socket) -> None:
    try:
        listener.setsockopt(*_MIN_TTL[listener.family], _TTL_MAX)
    except OSError as error:  # some sandboxes lack this too
        log.info("a client that connects just now may be reset: %s", error)


def _accept_any_ttl() -> None:
    """At all sockets of this process, because the pump, the relays and TLS each accept their own."""
    try:
        descriptors = os.listdir("/proc/self/fd")
    except OSError as error:
        log.warning("a client that has connected just now may get no reply: %s", error)
        return

    for descriptor in descriptors:
        with suppress(OSError):  # it is no socket, or is closed
            borrowed = socket.socket(fileno=int(descriptor))
            try:
                if borrowed.family in _MIN_TTL:
                    borrowed.setsockopt(*_MIN_TTL[borrowed.family], 0)
            finally:
                borrowed.detach()


def _has_waiting_client(listener: socket.socket) -> bool:
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    return any(events & select.POLLIN for _, events in poll.poll(0))


SHARED: Final = SharedListeners()
