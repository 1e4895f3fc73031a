"""Keeps a copy of the replies that are on their way to a router, which fetches them if a cut catches them.

The kernel has these bytes too, but no call returns them or makes it resend them. router/proxy/caught_replies.py has the reasons.

A proxy's connection has a copy, and so has a tunnel. When its buffer is full, the kernel is asked how much the router's machine has yet
to acknowledge, and the rest goes. Beyond the limits below nothing is kept, and the router waits for TCP.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport malloc
from libc.string cimport memcpy

from node.engine.memory.buf cimport Buf, buf_append_span, buf_drop_front, buf_free
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.replies cimport GATHERED
from node.engine.sockets.tcp_state cimport TIOCOUTQ, queued_bytes, read_tcp_info, tcp_info
from node.engine.sockets.tls cimport TLS_RECORD_BYTES

cdef enum:
    _SEND_BYTES_MAX = 64 * 1024  # copying a larger send would slow down the reads of large values
    _MEMORY_BYTES_MAX = 2 * 1024 * 1024  # for all copies
    BUFFER_BYTES_MIN = 512
    BUFFER_BYTES_MAX = 256 * 1024
    SWEEP_EVERY_MS = 1000  # a sweep costs a system call for each buffer

SEND_BYTES_MAX = _SEND_BYTES_MAX
MEMORY_BYTES_MAX = _MEMORY_BYTES_MAX

cdef dict _kept = {}  # session -> KeptReplies
cdef set _with_buffer = set()  # the KeptReplies that hold memory
cdef Py_ssize_t _memory_bytes = 0
cdef int64_t _next_sweep_ms = 0


cdef class KeptReplies:
    """The copy for one TCP socket, on which `sent_bytes` were sent before."""

    def __cinit__(self, int fd, bint has_tls, int64_t sent_bytes):
        self.fd = fd
        self.record_bytes = 1 if has_tls else 0
        self.end_bytes = sent_bytes

    cdef int add(self, const Span *pieces, int count, Py_ssize_t sent_bytes, int64_t now_ms) except -1:
        cdef int index
        if self.record_bytes:
            self.record_bytes = max(self.record_bytes, min(sent_bytes, <Py_ssize_t> TLS_RECORD_BYTES))

        # What lies before a gap is needed first. So the copy begins anew only when that has arrived.
        if self.gap_bytes and self.buffer.used_bytes:
            _drop_delivered(self, self.gap_bytes + sent_bytes)
        if self.gap_bytes and not self.buffer.used_bytes:
            self.end_bytes += self.gap_bytes
            self.gap_bytes = 0

        if not self.gap_bytes and sent_bytes <= _SEND_BYTES_MAX and _make_room(self, sent_bytes, now_ms):
            for index in range(count):
                buf_append_span(&self.buffer, pieces[index])
                self.end_bytes += pieces[index].len_bytes
                sent_bytes -= pieces[index].len_bytes
        self.gap_bytes += sent_bytes
        return 0

    cdef bytes fetch(self, int64_t offset_bytes):
        """What was sent from that offset on; empty if that is not kept. The router has all before it, so that goes."""
        if not self.end_bytes - self.buffer.used_bytes <= offset_bytes <= self.end_bytes:
            return b""
        buf_drop_front(&self.buffer, self.buffer.used_bytes - (self.end_bytes - offset_bytes))
        return span_bytes(span_of(self.buffer.data, self.buffer.used_bytes)) if self.buffer.used_bytes else b""

    cdef int release(self) except -1:
        return _resize(self, 0)


def keep_replies(Session session not None):
    """Begins to keep what is sent on this connection, if it is one of TCP."""
    cdef tcp_info info
    if session not in _kept and read_tcp_info(session.fd, &info):
        _kept[session] = KeptReplies(session.fd, session.tls != NULL, session.output_bytes)


def replies_from(Session session not None, int64_t offset_bytes):
    """KeptReplies.fetch for this connection."""
    cdef KeptReplies kept = _kept.get(session)
    return b"" if kept is None else kept.fetch(offset_bytes)


def memory_bytes():
    """The memory that all copies take."""
    return _memory_bytes


cdef Py_ssize_t kept_memory_bytes() noexcept:
    return _memory_bytes


cdef int keep_sent(Session session, Py_ssize_t limit_bytes, Py_ssize_t sent_bytes) except -1:
    cdef Span pieces[GATHERED]
    cdef KeptReplies kept = _kept.get(session) if _kept else None
    if kept is None:
        return 0
    return kept.add(pieces, session.gather(limit_bytes, sent_bytes, pieces, GATHERED), sent_bytes, session.engine.monotonic_ms)


cdef int stop_keeping(Session session) except -1:
    cdef KeptReplies kept = _kept.pop(session, None) if _kept else None
    return 0 if kept is None else kept.release()


# Drops what the router can read by itself. `newer_bytes` were sent behind the copy.
cdef void _drop_delivered(KeptReplies kept, Py_ssize_t newer_bytes) noexcept:
    cdef Py_ssize_t needed_bytes = queued_bytes(kept.fd, TIOCOUTQ) - newer_bytes
    if needed_bytes > 0:
        needed_bytes += kept.record_bytes  # the part of a record that has arrived is of no use yet
    buf_drop_front(&kept.buffer, kept.buffer.used_bytes - max(needed_bytes, 0))


# Returns whether the buffer has room for the bytes that were just sent.
cdef bint _make_room(KeptReplies kept, Py_ssize_t sent_bytes, int64_t now_ms) except -1:
    cdef Py_ssize_t wanted_bytes
    if kept.buffer.used_bytes + sent_bytes <= kept.buffer.cap_bytes:
        return True

    # Half of the buffer stays free, so that the kernel is not asked at each send.
    _drop_delivered(kept, sent_bytes)
    wanted_bytes = max(2 * (kept.buffer.used_bytes + sent_bytes), <Py_ssize_t> BUFFER_BYTES_MIN)
    if wanted_bytes > kept.buffer.cap_bytes:
        wanted_bytes = min(max(wanted_bytes, 2 * kept.buffer.cap_bytes), <Py_ssize_t> BUFFER_BYTES_MAX)
        if _memory_bytes + wanted_bytes - kept.buffer.cap_bytes > _MEMORY_BYTES_MAX:
            _sweep(now_ms)
        if _memory_bytes + wanted_bytes - kept.buffer.cap_bytes <= _MEMORY_BYTES_MAX:
            _resize(kept, wanted_bytes)
    return kept.buffer.used_bytes + sent_bytes <= kept.buffer.cap_bytes


# Frees the buffers of the connections that have nothing on its way.
cdef int _sweep(int64_t now_ms) except -1:
    global _next_sweep_ms
    cdef KeptReplies kept
    if now_ms < _next_sweep_ms:
        return 0

    _next_sweep_ms = now_ms + SWEEP_EVERY_MS
    for kept in list(_with_buffer):
        if queued_bytes(kept.fd, TIOCOUTQ) == 0:
            _resize(kept, 0)
    return 0


# 0 frees the buffer. Any other size must hold its content. Without memory, the buffer stays as it is.
cdef int _resize(KeptReplies kept, Py_ssize_t size_bytes) except -1:
    global _memory_bytes
    cdef Buf resized = Buf(NULL, 0, 0)
    if size_bytes == kept.buffer.cap_bytes:
        return 0

    if size_bytes:
        resized = Buf(<uint8_t *> malloc(<size_t> size_bytes), kept.buffer.used_bytes, size_bytes)
        if resized.data == NULL:
            return 0
        _with_buffer.add(kept)
        if resized.used_bytes:
            memcpy(resized.data, kept.buffer.data, <size_t> resized.used_bytes)
    else:
        _with_buffer.discard(kept)

    _memory_bytes += size_bytes - kept.buffer.cap_bytes
    buf_free(&kept.buffer)
    kept.buffer = resized
    return 0
