# What INFO reports about all connections, and how much memory they hold.
from libc.stdint cimport int64_t

from node.engine.requests.session cimport Session

# What a session holds outside the keyspace's heap: buffers, queued commands, subscriptions, watched keys, prefixes.
cdef Py_ssize_t buffer_bytes(Session session) except -1
# Those, and the large values in the heap that it sends or receives. `shared`: also the values that keys still own.
cdef Py_ssize_t session_bytes(Session session, bint shared) except -1


cdef class Census:
    cdef set sessions  # those that may be anything but an idle, ordinary client
    # Sums over the sessions as they were last weighed; kept only while there is a limit.
    cdef int64_t evictable_bytes  # what maxmemory-clients limits
    cdef int64_t all_buffer_bytes

    cdef inline int note(self, Session session) except -1:
        if not session.in_census:
            self.sessions.add(session)
            session.in_census = True
        return 0

    cdef int weigh(self, Session session, bint evictable) except -1
    cdef void unweigh(self, Session session) noexcept
