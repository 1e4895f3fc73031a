# The requests on a connection that subscribes at one node. Without I/O.
from libc.stdint cimport int64_t

from node.engine.requests.engine cimport Engine


cdef class UplinkRequests:
    cdef readonly Engine engine
    cdef readonly object address
    cdef public object backend  # a ListeningBackend, or None
    cdef public bint is_in_force
    cdef public bint is_late
    cdef public bint is_offering
    cdef public bytes wanted
    cdef public int64_t waits_since_ms
    cdef readonly object unanswered  # a deque of Request

    cpdef send(self, list commands, done)


cpdef list share_commands(int kind, dict counts)
