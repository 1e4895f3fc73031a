"""Relays bytes between two connections without parsing, to give a changing node a fixed address.

    client ---- Carried <-> Carried ---- node

Each side's input is sent on at once, and what the socket does not take waits in the other side's output. While a receiver is slow,
its sender is not read. A half-close is passed on, and replies still flow in the other direction.

The node's side is a socket, or a channel of a tunnel (sockets/tunnels.pyx), which halves the system calls.
"""

import socket

from libc.errno cimport ECONNRESET, EPIPE, errno
from libc.stdint cimport uint8_t

from node.engine.memory.buf cimport buf_append
from node.engine.proxy.pipeline cimport PIECE_BYTES, PIECE_GAP_MS
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport channel_at, socket_end, socket_send
from node.engine.sockets.poller cimport EPOLLIN
from node.engine.sockets.pump cimport Pump
from node.engine.sockets.tcp_state cimport is_closed

cdef enum:
    UNREAD_BYTES_MAX = 256 * 1024  # above this much unsent output, reading from the sender pauses


# Sends from the pump's read buffer, without a copy. Returns the bytes that need not wait. If that is 0 after an error, the pump's
# send fails too.
cdef Py_ssize_t _send_at_once(Carried session, const uint8_t *data, Py_ssize_t len_bytes) except -1:
    cdef ssize_t sent
    if session.out.used_bytes > 0:  # earlier bytes go first
        return 0
    if session.pump._withheld and session in session.pump._withheld:
        return 0
    sent = socket_send(session.fd, data, <size_t> len_bytes)
    if sent < 0 and (errno == EPIPE or errno == ECONNRESET) and not session.input_ended:
        return len_bytes  # closing now would lose the peer's last reply; the end of its input closes the connection
    if sent <= 0:
        return 0
    session.output_bytes += sent
    session.active_ms = session.engine.monotonic_ms
    session.engine.counters.net_output_bytes += sent
    session.engine.counters.socket_writes += 1
    return sent


cdef class Carried(Session):
    def pair(self, Pump pump not None, Carried other not None):
        """Pairs two connections. Call it on one of them, before the pump adopts them."""
        self.pump = other.pump = pump
        self.other, other.other = other, self
        self.authenticated = other.authenticated = True  # only the node knows, and closes the client if it has not logged in

    cdef Py_ssize_t process(self, const uint8_t *data, Py_ssize_t len_bytes, int command_budget) except -1:
        cdef Carried other = self.other
        cdef Py_ssize_t sent
        self.more = False
        self.last_read_bytes = len_bytes
        if other is None or other.fd < 0:
            return len_bytes
        sent = _send_at_once(other, data, len_bytes)
        if sent == len_bytes:
            return len_bytes
        self.pump._lend(other)
        buf_append(&other.out, data + sent, len_bytes - sent)
        self.pump._queue_replies(other)
        if other.out.used_bytes - other.out_sent > UNREAD_BYTES_MAX:
            self._set_reading(False)
            other.on_drained = _drained
        return len_bytes

    @property
    def may_send_more(self):
        """Whether its last input may have been a piece of a pipeline that others follow (pipeline.pyx)."""
        return self.last_read_bytes >= PIECE_BYTES and self.engine.monotonic_ms - self.read_ms < PIECE_GAP_MS

    cdef bint end_of_input(self) except -1:
        """Passes a half-close on to the other side. Returns False if that side is already closed."""
        if self.other is None or self.other.fd < 0:
            return False
        self.input_ended = True
        self._set_reading(False)
        self.other.on_drained = _drained
        self.pump._queue_replies(self.other)  # triggers on_drained, even if there is no output
        return True

    cdef int _update_interest(self) except -1:
        """Called when this side's output has drained. Resumes the other side's reading, or passes on its half-close."""
        cdef Carried other = self.other
        self.on_drained = None
        if other is None:
            return 0
        if not other.input_ended:
            return other._set_reading(True)
        if self.input_ended and other.out.used_bytes == other.out_sent:
            self.pump.close(self, "both sides have said all")
            return 0
        socket_end(self.fd)
        return 0

    cdef int _set_reading(self, bint more) except -1:
        if self.read_paused != more or self.fd < 0 or (more and self.input_ended):
            return 0
        self.read_paused = not more
        return self.pump._want(self, self.interest | EPOLLIN if more else self.interest)

    def part(self):
        """Called when this connection has closed. Closes the other one once its output is sent.

        Returns False if the two were already separated."""
        cdef Carried other = self.other
        if other is None:
            return False
        self.other = None
        other.other = None
        other.on_drained = None
        # A reset has cut off the input that we could not take. Only a close tells a slow node to keep the rest ahead of the retries.
        is_cut_short = isinstance(other, CarriedNode) and self.read_paused and not self.input_ended
        if other.out.used_bytes > other.out_sent and not is_cut_short:
            other.close_after_reply("the other side has gone")
        else:
            self.pump.close(other, "the other side has gone")
        return True


cdef class CarriedNode(Carried):
    """The side of a pair that leads to the node."""

    @property
    def port(self):
        """The port by which the node knows this client."""
        if channel_at(self.fd) != NULL:
            return channel_at(self.fd).port
        sock = socket.socket(fileno=self.fd)
        try:
            return sock.getsockname()[1]
        finally:
            sock.detach()


def has_client_left(CarriedNode side not None):
    """Whether the client of this pair has closed, even if some of its input is still unread.

    Only its socket tells that, because a handover or a drain also ends the input of a client that still waits.
    """
    return side.other is None or is_closed(side.other.fd)


def _drained(Carried session):
    session._update_interest()
