# What INFO keeps between two requests. See kept.pyx.
cimport cython
from libc.stdint cimport int64_t, uint16_t, uint64_t

from node.engine.requests.info_lines cimport Lines

cdef enum:
    OWNERS_MAX = 16


@cython.final
cdef class Kept:
    cdef bint is_kept
    cdef bint is_described, is_refused  # `keep_until_changed` was called, and `do_not_keep`
    cdef uint64_t seen_changes  # `all_changes` when the owners were last found unchanged
    cdef int64_t ends_ms
    cdef object value
    cdef list checks  # of Live, each with the result that the value relies on
    cdef object compute
    cdef uint64_t owners_changes  # the sum of the counters at `places`
    cdef int owner_count
    cdef uint16_t places[OWNERS_MAX]

    cpdef object get(self)
    cdef bint _holds(self) except -1
    cdef int _renew(self) except -1


@cython.final
cdef class Part:
    cdef readonly tuple sources
    cdef list kept  # the pieces of each source

    cdef int write(self, Lines lines) except -1
