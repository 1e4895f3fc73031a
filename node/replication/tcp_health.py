"""Detects a replication link that loses its packets, from the kernel's TCP state.

TCP alone retries for minutes with growing pauses, so a link would stay down long after the network is back.

Rejected: a heartbeat in the stream. It would advance offsets and grow the AOF in an idle cluster. It would
also mistake a peer that runs a long command for a partition, whereas a busy peer's kernel still acknowledges
packets.
"""

import socket
from typing import Final

from node.engine.requests.session import Session
from node.engine.sockets.channels import is_channel_fd

_TCP_INFO_HEAD_BYTES: Final = 4  # of struct tcp_info: state, congestion state, retransmissions, probes


def link_timeout_options(timeout_ms: int) -> list[tuple[int, int, int]]:
    """Socket options that end a connection if a connect, data or a probe is unacknowledged for `timeout_ms`.

    Use them only at the replica's end. At the primary's end they would also drop a replica that reads slowly.
    """
    return [
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms),
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),  # during a full sync a replica sends nothing
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1),
    ]


def tcp_retransmissions(session: Session) -> int:
    """The kernel's count of consecutive unanswered retransmissions to this peer; 0 without TCP."""
    return 0 if is_channel_fd(session.fd) else socket_retransmissions(session.fd)


def socket_retransmissions(fd: int) -> int:
    """The same for an open socket's descriptor."""
    borrowed = socket.socket(fileno=fd)
    try:
        if borrowed.family == socket.AF_UNIX:
            return 0
        _, _, retransmissions, probes = borrowed.getsockopt(
            socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_HEAD_BYTES
        )
    finally:
        borrowed.detach()
    # Packets that a local firewall drops count as probes. Ignore one probe: a full window also causes one.
    return max(retransmissions, probes - 1)
