# The order in which the requests of paused clients have arrived.
from node.engine.requests.session cimport Session


cdef class Arrivals:
    cdef object reads  # a deque of (session, its `input_bytes` after a read), the oldest first
    cdef dict _ends  # session -> the end of its last read in `reads` or `_held`
    cdef list _held  # the reads that `next_read` has passed over, because a pause still holds their session
    cdef bint is_due  # a pause has ended, and not all reads have had their turn since

    cdef int note(self, Session session) except -1
    cdef Session next_read(self, Py_ssize_t *later_bytes)
    cdef int begin_round(self) except -1
    cdef int forget_done(self) except -1
    cdef int end_turn(self, Session session) except -1
    cdef int _drop_first(self) except -1
