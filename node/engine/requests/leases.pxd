# Leases against cache stampedes: one client recomputes a key, for a limited time.
from libc.stdint cimport int64_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.requests.engine cimport Engine
from node.engine.requests.registry cimport Command
from node.engine.requests.transaction cimport Watch


cdef class Lease:
    cdef bytes token
    cdef int64_t until_ms  # on the monotonic clock
    cdef uint64_t version  # the tag version when the lease was granted; the value is stored with this version
    cdef Watch watch


cdef class Leases:
    cdef Engine engine
    cdef object held  # an OrderedDict: (database, key) -> Lease, the oldest first
    cdef int64_t held_bytes

    cdef bytes take(self, int database, bytes key, int64_t life_ms)  # returns the token; None if another client holds the lease
    cdef Lease give_back(self, int database, bytes key, bytes token)  # None if the lease was lost meanwhile
    cdef int end(self, int database, bytes key) except -1
    cdef int _tidy(self) except -1


cdef Leases leases_of(Engine engine)
# Called after an arity error. Returns GETEX for a GET with LEASE or RELEASE, and otherwise None.
cdef Command with_lease(Engine engine, Command command, const Span *argv, int argc)
