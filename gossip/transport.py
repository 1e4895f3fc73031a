"""Sends and receives UDP datagrams and TCP frames. Part of the trio shell.

Datagrams go through one non-blocking UDP socket on the bus port, frames through TCP connections to the
same port number. The UDP socket asks the kernel to report ICMP errors (IP_RECVERR): "port unreachable" from
a peer's machine is the quickest sign that its process may have ended, and it costs nothing. A firewall can
send the same, so proof needs kernel.py.

A frame is four bytes of big-endian length and that many bytes. If an error, a timeout or a cancellation
interrupts a frame, the connection is unusable and must be closed.
"""

import errno
import ipaddress
import select
import socket
import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import chain, islice
from typing import Final

import trio

from foundation.facilities import IfSupported
from gossip import kernel
from gossip.errors import PeerError
from gossip.messages import Address

LENGTH_BYTES: Final = 4
ERRORS_PER_CALL: Final = 64
# Linux socket options that the socket module does not name.
IP_RECVERR: Final = 11
IPV6_RECVERR: Final = 25
RECEIVE_BUFFER_BYTES: Final = 1 << 20
"""The requested size; the kernel may grant less. It holds the datagrams of a pause of half a second."""


def family_of(host: str) -> socket.AddressFamily:
    """The address family of an IP literal.

    Raises:
        ValueError: `host` is not an IP address.
    """
    return socket.AF_INET6 if ipaddress.ip_address(host).version == 6 else socket.AF_INET


async def resolve(host: str, *, like: str | None = "0.0.0.0") -> list[str]:
    """All IP addresses of `host`, at least one; itself when it is one already.

    Args:
        like: an IP address. Those of its family come first. None keeps the resolver's order.
    Raises:
        OSError: it cannot be resolved.
    """
    try:
        family_of(host)
    except ValueError:
        try:
            found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)
        except UnicodeError:
            raise OSError(f"{host!a} is not a host name") from None

        addresses = dict.fromkeys(str(each[4][0]) for each in found)
        if like is None:
            return list(addresses)
        return sorted(addresses, key=lambda each: (":" in each) != (":" in like))
    return [host]


@lru_cache(maxsize=4096)
def _is_literal(host: str, family: socket.AddressFamily) -> bool:
    try:
        return family_of(host) is family
    except ValueError:
        return False


class Datagrams:
    """The UDP socket. It runs no task. The caller must `close` it.

    Raises (construction):
        OSError: the address cannot be bound.
    """

    def __init__(self, host: str, port: int) -> None:
        self._family = family = family_of(host)
        self._socket = socket.socket(family, socket.SOCK_DGRAM)
        try:
            self._socket.setblocking(False)
            with IfSupported():  # otherwise only a probe's timeout shows a closed port
                if family == socket.AF_INET:
                    self._socket.setsockopt(socket.IPPROTO_IP, IP_RECVERR, 1)
                else:
                    self._socket.setsockopt(socket.IPPROTO_IPV6, IPV6_RECVERR, 1)

            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
            self._socket.bind((host, port))
            self.port: int = self._socket.getsockname()[1]

            # The name lets members on this machine prove that our process has ended (kernel.py).
            self._name = kernel.reserve((host, self.port))
        except BaseException:
            self._socket.close()
            raise

        self.unreachable: list[Address] = []
        """The addresses that caused an ICMP port unreachable. The shell empties the list."""

    def fileno(self) -> int:
        return self._socket.fileno()

    async def wait_readable(self) -> None:
        """Returns when a datagram or an error report is there. A checkpoint."""
        await trio.lowlevel.wait_readable(self._socket)

    def receive(self, bytes_max: int, count_max: int) -> Iterator[tuple[bytes, Address]]:
        """Yields the waiting datagrams, at most `count_max`.

        An oversized datagram is cut to `bytes_max` + 1 bytes, so that the caller can detect it.
        """
        for _ in range(count_max):
            try:
                data, source = self._socket.recvfrom(bytes_max + 1)
            except BlockingIOError:
                return
            except OSError:  # the kernel reports each kind of ICMP error with another errno
                self._read_errors()
                continue

            address = (source[0], source[1])
            kernel.NEIGHBOURS.spoke(address)
            yield data, address

    def send(self, data: bytes, address: Address) -> bool:
        """Sends a datagram. Returns False if it was lost (a full buffer, no route), which is allowed.

        Nothing is sent unless the host is an IP literal of our family. Such an address came from a peer, and
        resolving a name here would block the event loop.
        """
        if not _is_literal(address[0], self._family):
            return False

        kernel.NEIGHBOURS.spoken_to(address)
        for _ in range(2):  # the first try may only report a pending error about another peer
            try:
                self._socket.sendto(data, address)
            except BlockingIOError:
                return False
            except OSError:
                self._read_errors()
            else:
                return True
        return False

    def close(self) -> None:
        self._socket.close()
        if self._name is not None:
            self._name.close()

    def _read_errors(self) -> None:
        """Reads the socket's queue of ICMP errors, and notes the addresses whose port was closed."""
        for _ in range(ERRORS_PER_CALL):
            try:
                _data, ancillary, _flags, about = self._socket.recvmsg(0, 512, socket.MSG_ERRQUEUE)
            except OSError:
                return  # empty: EAGAIN, or the report that was pending on the socket itself

            for _level, kind, report in ancillary:
                if kind in (IP_RECVERR, IPV6_RECVERR) and len(report) >= 4:
                    (code,) = struct.unpack_from("=I", report)
                    if code == errno.ECONNREFUSED and isinstance(about, tuple) and len(about) >= 2:
                        self.unreachable.append((about[0], about[1]))


class DatagramSockets:
    """Combines a member's UDP sockets, one for each listening address. The caller must `close` it.

    Raises (construction):
        OSError: an address cannot be bound; nothing is left open.
    """

    def __init__(self, hosts: Sequence[str], port: int) -> None:
        self._sockets: dict[str, Datagrams] = {}
        self._any: select.epoll | None = None
        try:
            for host in dict.fromkeys(hosts):
                self._sockets[host] = Datagrams(host, port)
            if len(self._sockets) > 1:  # the epoll descriptor is readable when any socket is
                self._any = select.epoll()
                for each in self._sockets.values():
                    self._any.register(each.fileno(), select.EPOLLIN)
        except BaseException:
            self.close()
            raise

        self._only = next(iter(self._sockets.values())) if len(self._sockets) == 1 else None

    async def wait_readable(self) -> None:
        """Returns when a datagram or an error report is there. A checkpoint."""
        if self._any is None:
            assert self._only is not None
            await self._only.wait_readable()
        else:
            await trio.lowlevel.wait_readable(self._any.fileno())

    def receive(self, bytes_max: int, count_max: int) -> Iterator[tuple[bytes, Address]]:
        """As `Datagrams.receive`, across all sockets."""
        if self._only is not None:
            return self._only.receive(bytes_max, count_max)
        waiting = (each.receive(bytes_max, count_max) for each in self._sockets.values())
        return islice(chain.from_iterable(waiting), count_max)

    def send(self, data: bytes, address: Address) -> bool:
        """As `Datagrams.send`, from the address at which the receiver can answer."""
        if self._only is not None:
            return self._only.send(data, address)

        best = self._sockets.get(_source_for(address[0]))
        if best is not None:
            return best.send(data, address)
        return any(each.send(data, address) for each in self._sockets.values())  # ends at the first success

    def take_unreachable(self) -> list[Address]:
        """The addresses that caused an ICMP port unreachable since the last call, each once."""
        gone: dict[Address, None] = {}
        for each in self._sockets.values():
            if each.unreachable:
                gone.update(dict.fromkeys(each.unreachable))
                each.unreachable = []
        return list(gone)

    def close(self) -> None:
        if self._any is not None:
            self._any.close()
        for each in self._sockets.values():
            each.close()


@lru_cache(maxsize=4096)
def _source_for(host: str) -> str:
    """The local address that the kernel would use to reach `host`; '' without a route. Sends nothing."""
    try:
        with socket.socket(family_of(host), socket.SOCK_DGRAM) as asked:
            asked.connect((host, 9))
            return str(asked.getsockname()[0])
    except OSError, ValueError:
        return ""


async def connect(address: Address) -> trio.SocketStream:
    """Opens a connection to a member's bus.

    Raises:
        OSError: the connection failed.
        PeerError: the host is not an IP address.
    """
    try:
        family = family_of(address[0])
    except ValueError:  # the host came from a peer, and we resolve no names for peers
        raise PeerError("malformed", f"{address[0]!r} is not an IP address") from None

    connection = trio.socket.socket(family)
    try:
        await connection.connect(address)
        return trio.SocketStream(connection)
    except BaseException:
        connection.close()
        raise


def framed(data: bytes) -> bytes:
    """The frame with this content."""
    return len(data).to_bytes(LENGTH_BYTES, "big") + data


async def send_frame(stream: trio.abc.SendStream, data: bytes) -> None:
    """Sends one frame. If this is cancelled or fails, the caller must close the stream."""
    await stream.send_all(framed(data))


class FrameReader:
    """Reads frames from a stream.

    Args:
        bytes_max: the size limit of a frame. A larger length raises an error before the frame is read.
    """

    def __init__(self, stream: trio.abc.ReceiveStream, bytes_max: int) -> None:
        self._stream = stream
        self._bytes_max = bytes_max
        self._buffer = bytearray()

    async def next(self) -> bytes | None:
        """The next frame, None when the peer closed between two frames.

        Raises:
            PeerError: too long, or closed in the middle of one.
            trio.BrokenResourceError: the connection broke.
        """
        length_bytes = await self._take(LENGTH_BYTES)
        if length_bytes is None:
            return None

        length = int.from_bytes(length_bytes, "big")
        if length > self._bytes_max:
            raise PeerError("size", f"frame of {length} bytes announced, at most {self._bytes_max} are read")

        frame = await self._take(length)
        if frame is None:
            raise PeerError("malformed", "connection closed between a frame's length and its bytes")
        return frame

    async def _take(self, count: int) -> bytes | None:
        """The next `count` bytes; None if the peer has closed before the first."""
        while len(self._buffer) < count:
            data = await self._stream.receive_some(65_536)
            if not data:
                if self._buffer:
                    raise PeerError("malformed", "connection closed in the middle of a frame")
                return None
            self._buffer += data

        taken = bytes(self._buffer[:count])
        del self._buffer[:count]
        return taken
