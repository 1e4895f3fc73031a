# A node's copy of the replies that are on their way to a proxy.
from node.engine.requests.session cimport Session


# Call it for each send, before the output moves on. `limit_bytes` is as for Replies.gather.
cdef int keep_sent(Session session, Py_ssize_t limit_bytes, Py_ssize_t sent_bytes) except -1
cdef int stop_keeping(Session session) except -1
cdef Py_ssize_t kept_memory_bytes() noexcept  # of all connections
