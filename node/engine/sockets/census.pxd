# Connection statistics for INFO, and the memory that connections hold.
from libc.stdint cimport int64_t

from node.engine.requests.session cimport Session

# A session's memory outside the keyspace's heap: buffers, queued commands, subscriptions, watched keys, prefixes.
cdef Py_ssize_t buffer_bytes(Session session) except -1
# buffer_bytes, plus the large values that the session is sending or receiving. `shared`: include values that keys still own.
cdef Py_ssize_t session_bytes(Session session, bint shared) except -1


cdef struct Counts:
    Py_ssize_t replication_links, blocked, watching, subscribed
    Py_ssize_t client_bytes, argument_bytes, replica_bytes


cdef class Census:
    cdef set sessions  # those that may have changed since they were counted. All with unsent output or a held request are here
    cdef dict _shares  # session -> the Share with which it was last counted
    cdef Counts _sums  # of the shares
    cdef dict _input_sizes  # size -> the number of shares that have it
    cdef dict _users  # user -> the number of shares that have it
    # Sums of the sessions' last measured sizes. Maintained only while there is a limit.
    cdef int64_t evictable_bytes  # the total that maxmemory-clients limits
    cdef int64_t all_buffer_bytes

    cdef inline int note(self, Session session) except -1:
        if not session.in_census:
            self.sessions.add(session)
            session.in_census = True
        return 0

    cdef int update(self) except -1
    cdef bint _counted(self, Session session) except -1
    cdef int forget(self, Session session) except -1
    cdef int weigh(self, Session session, bint evictable) except -1
    cdef void unweigh(self, Session session) noexcept
