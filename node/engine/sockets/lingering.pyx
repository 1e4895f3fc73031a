"""Lingering close: a client that is disconnected for a buffer limit can still read why.

Such a client is in the middle of sending, or is not reading. A plain close would reset the connection and lose the error. So the
session and its memory are freed at once, but the socket stays open for a while to send the last output and discard input.
"""

from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport uint64_t

from node.engine.sockets.channels cimport socket_close, socket_end, socket_receive, socket_send
from node.engine.sockets.poller cimport EPOLLIN, EPOLLOUT, LINGERING_TAG
from node.engine.sockets.tls cimport tls_end, tls_send

cdef enum:
    LINGER_MS = 5000
    SOCKETS_MAX = 16  # they do not count toward maxclients, so they use the process's reserve of descriptors
    STEP_BYTES = 65536

cdef char discarded[STEP_BYTES]


cdef class _Socket:
    """The socket is closed when this object is freed."""

    cdef int fd
    cdef void *tls  # owned; NULL for a plain socket, or once all output is sent
    cdef bytes output
    cdef Py_ssize_t sent_bytes
    cdef int64_t until_ms

    def __dealloc__(self):
        if self.tls != NULL:
            tls_end(self.tls)
        socket_close(self.fd)


cdef inline uint64_t _tag_of(int fd) noexcept:
    return <uint64_t> fd << 8 | LINGERING_TAG


cdef inline bint _failed(ssize_t result) noexcept:
    return result == 0 or (result < 0 and errno != EAGAIN and errno != EINTR)


cdef int _end_output(Poller poller, _Socket socket) except -1:
    if socket.tls != NULL:
        tls_end(socket.tls)
        socket.tls = NULL
    socket_end(socket.fd)
    poller.change(socket.fd, EPOLLIN, _tag_of(socket.fd))
    return 0


cdef class Lingering:
    def __cinit__(self, Poller poller not None):
        self.poller = poller
        self.sockets = {}

    cdef int add(self, int fd, void *tls, bytes output, int64_t now_ms) except -1:
        cdef _Socket socket = _Socket()
        socket.fd = fd
        socket.tls = tls
        socket.output = output
        socket.until_ms = now_ms + LINGER_MS
        try:
            self.poller.change(fd, EPOLLIN | EPOLLOUT, _tag_of(fd))
        except FileNotFoundError:  # the pump stops watching a socket whose client is gone, so nobody would read the output
            return 0
        if len(self.sockets) >= SOCKETS_MAX:
            del self.sockets[next(iter(self.sockets))]
        self.sockets[fd] = socket
        if not output:
            _end_output(self.poller, socket)
        return self.serve(fd)

    cdef int serve(self, int fd) except -1:
        cdef _Socket socket = self.sockets.get(fd)
        cdef const char *rest
        cdef size_t rest_bytes
        cdef ssize_t sent
        if socket is None:  # closed earlier in this turn
            return 0
        rest = <const char *> socket.output + socket.sent_bytes
        rest_bytes = min(len(socket.output) - socket.sent_bytes, STEP_BYTES)
        if rest_bytes > 0:
            if socket.tls == NULL:
                sent = socket_send(fd, rest, rest_bytes)
            else:
                sent = tls_send(socket.tls, rest, rest_bytes)
            if _failed(sent):
                del self.sockets[fd]
                return 0
            socket.sent_bytes += max(sent, 0)
            if socket.sent_bytes == len(socket.output):
                _end_output(self.poller, socket)
        if _failed(socket_receive(fd, discarded, STEP_BYTES)):
            del self.sockets[fd]
        return 0

    cdef int expire(self, int64_t now_ms) except -1:
        if self.sockets:
            self.sockets = {fd: each for fd, each in self.sockets.items() if (<_Socket> each).until_ms > now_ms}
        return 0
