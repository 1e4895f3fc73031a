# Reads requests from sockets. Large values are received directly into their final blocks.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.sockets.outflow cimport Outflow
from node.engine.requests.session cimport Session

cdef enum:
    READ_BYTES = 64 * 1024


cdef class Inflow(Outflow):
    cdef public int64_t query_buffer_limit_bytes
    cdef public int commands_per_turn
    cdef bint _queues_slow_clients
    cdef bint _turn_is_long  # this turn has already done its share of long work
    cdef bint _is_overtime  # a request of this turn has halted, so the turn begins no other
    cdef void *_reader  # borrowed: the session whose input is being executed; NULL: none
    cdef uint64_t _slow_ticks  # a slice that ends after this tick counts as slow
    cdef uint8_t *_readbuf  # owned; twice READ_BYTES. The turns of a halt use the second half
    cdef object _deferred  # deque of the sessions with `deferred_events`, the longest waiting first
    cdef list _over_limit  # sessions that passed client-query-buffer-limit in this turn

    cdef int _begin_slice(self, Session session) except -1
    cdef int _run_ready(self, object queue, int64_t budget_us) except -1
    cdef bint _queue_if_slow(self, Session session) except -1
    cdef int _defer(self, Session session, uint32_t events) except -1
    cdef int _limit_input(self) except -1
    cdef int _starve(self, Session session, object error) except -1
    cdef int _readable(self, Session session) except -1
    cdef bint _leaves(self, Session session) except -1
    cdef bint _outlives(self, Session session) except -1
    cdef int _read_rest(self, Session session) except -1
    cdef ssize_t _receive_argument(self, Session session, Py_ssize_t *asked_bytes) except? -2
