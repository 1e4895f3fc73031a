"""The listeners on ports that this router shares with others (SO_REUSEPORT), and how it leaves them.

The kernel picks a listener for each connection at its first packet, and resets those that wait at a listener
that closes. So a router that leaves first drops such packets, accepts what has arrived, and closes then. A
client whose packet was dropped repeats it after a second, and reaches another router.
"""

from __future__ import annotations

import logging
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
        try:
            for listener in self._open():
                _drop_new_connections(listener)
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

    def _open(self) -> list[socket.socket]:
        return [each for each in self._listeners if each.fileno() >= 0]


def _drop_new_connections(listener: socket.socket) -> None:
    program = array("B", b"".join(_INSTRUCTION.pack(*each) for each in _DROP_SYN))
    pointer, _ = program.buffer_info()
    try:
        listener.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, struct.pack("HP", len(_DROP_SYN), pointer))
    except OSError as error:  # some sandboxes have no socket filters
        log.info("a client that connects just now may be reset: %s", error)


def _has_waiting_client(listener: socket.socket) -> bool:
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    return any(events & select.POLLIN for _, events in poll.poll(0))


SHARED: Final = SharedListeners()
