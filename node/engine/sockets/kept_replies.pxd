# A node's copy of the replies that are on their way to a router.
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.requests.session cimport Session


cdef class KeptReplies:
    cdef int fd
    cdef Buf buffer  # owned; `release` frees it
    cdef int64_t end_bytes  # where the copy ends, in all that was sent on the socket
    cdef int64_t gap_bytes  # sent behind the copy, and not kept
    cdef Py_ssize_t record_bytes  # no TLS record so far was larger; 0 without TLS

    cdef int add(self, const Span *pieces, int count, Py_ssize_t sent_bytes, int64_t now_ms) except -1  # after each send
    cdef bytes fetch(self, int64_t offset_bytes)
    cdef int release(self) except -1  # before the socket closes


# The same for a session, if `keep_replies` was called for it. `limit_bytes` is as for Replies.gather.
cdef int keep_sent(Session session, Py_ssize_t limit_bytes, Py_ssize_t sent_bytes) except -1  # before the output moves on
cdef int stop_keeping(Session session) except -1
cdef Py_ssize_t kept_memory_bytes() noexcept  # of all sockets
