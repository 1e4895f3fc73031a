"""Detects a connection between members that loses its packets, from the kernel's TCP state.

TCP alone retries for minutes with growing pauses, so a link would stay down long after the network is back.

Rejected: a heartbeat in the stream. It would advance offsets and grow the AOF in an idle cluster. It would
also mistake a peer that runs a long command for a partition, whereas a busy peer's kernel still acknowledges
packets.
"""

import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from foundation.facilities import IfSupported
from node.engine.requests.session import Session
from node.engine.sockets.channels import is_channel_fd

LOST_RETRANSMISSIONS: Final = 2  # in a row: the peer is out of reach. One is an ordinary loss
# A short pause between retransmissions uses up the kernel's count in 15 s. This is its usual limit.
USUAL_DEADLINE_MS: Final = 900_000
TCP_RTO_MAX_MS: Final = 44
_RETRANSMISSION_PAUSE_MS: Final = 1_000  # the lowest limit that Linux takes
_PROBE_OPTIONS: Final = (  # one probe a second while the connection is idle
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1),
)
_PROBES_MAX: Final = 127  # the most that Linux takes
# Of struct tcp_info: retransmissions, probes, how often the pause has doubled, resent packets under way.
_LOSSES: Final = struct.Struct("2xBBB31xI")
_LAST_DATA_SENT: Final = struct.Struct("44xI")  # likewise


def link_timeout_options(timeout_ms: int) -> list[tuple[int, int, int]]:
    """Socket options that end a connection if a connect, data or a probe is unacknowledged for `timeout_ms`.

    Use them only at the replica's end. At the primary's end they would also drop a replica that reads slowly.
    """
    # It needs the probes because a replica sends nothing during a full sync.
    return [(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms), *_PROBE_OPTIONS]


def retransmit_every_second(fd: int) -> None:
    """Keeps the pause between retransmissions from doubling, so that the connection goes on soon after a cut.

    Does nothing before Linux 6.15, or if this is no TCP socket.
    """
    if fd < 0 or is_channel_fd(fd):
        return
    with _borrowed(fd) as sock, suppress(OSError):
        sock.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, _RETRANSMISSION_PAUSE_MS)
        if not sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT):
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, USUAL_DEADLINE_MS)


def probe_every_second(fd: int) -> None:
    """Lets an idle connection notice soon after a cut that its peer has reset it meanwhile.

    The connection still outlasts a cut of two minutes. Does nothing if this is no TCP socket.
    """
    with _borrowed(fd) as sock:
        if sock.family != socket.AF_UNIX:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, _PROBES_MAX)
            for option in _PROBE_OPTIONS:
                sock.setsockopt(*option)


@contextmanager
def _borrowed(fd: int) -> Iterator[socket.socket]:
    sock = socket.socket(fileno=fd)
    try:
        yield sock
    finally:
        sock.detach()


def _tcp_info(sock: socket.socket, fields: struct.Struct) -> tuple[int, ...]:
    """An emulator may return only the first bytes. The other fields then read as 0."""
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, fields.size)
    return fields.unpack(info.ljust(fields.size, b"\0"))


def delivered_ago_ms(session: Session) -> int | None:
    """The time since TCP last sent or resent data to this peer. None if it still tries, or does not tell."""
    if session.closing or is_channel_fd(session.fd) or socket_retransmissions(session.fd):
        return None
    with _borrowed(session.fd) as borrowed, IfSupported():
        return _tcp_info(borrowed, _LAST_DATA_SENT)[0] or None  # a sandbox may leave it at 0
    return None


def tcp_retransmissions(session: Session) -> int:
    """The kernel's count of consecutive unanswered retransmissions to this peer; 0 if unknown."""
    return 0 if is_channel_fd(session.fd) else socket_retransmissions(session.fd)


def socket_retransmissions(fd: int) -> int:
    """The same for an open socket's descriptor."""
    retransmissions = probes = doublings = resent = 0
    with _borrowed(fd) as borrowed, IfSupported():
        if borrowed.family == socket.AF_UNIX:
            return 0
        retransmissions, probes, doublings, resent = _tcp_info(borrowed, _LOSSES)

    # If the peer acknowledges part of a packet, the count restarts, but the rest waits for the long pause.
    # A full window doubles the pause too, but resends nothing.
    if resent:
        retransmissions = max(retransmissions, doublings)

    # Packets that a local firewall drops count as probes. Ignore one probe: a full window also causes one.
    return max(retransmissions, probes - 1)
