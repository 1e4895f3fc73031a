# Sends replies to clients, and the effects stream to replicas.
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.sockets.arrivals cimport Arrivals
from node.engine.sockets.connections cimport Connections
from node.engine.requests.engine cimport PAUSE_NONE, PAUSED_BY_FAILOVER
from node.engine.requests.session cimport Session, waits_briefly


cdef enum:
    SPARE_BUFFERS = 64

# Returns the close reason for a connection whose read or write has just failed.
cdef str why_broken(Session session)


cdef class Outflow(Connections):
    cdef public int64_t output_hard_limit_bytes  # 0: none
    cdef public int64_t output_soft_limit_bytes
    cdef public double output_soft_limit_s
    cdef public int64_t pubsub_hard_limit_bytes  # the output limits for clients with subscriptions
    cdef public int64_t pubsub_soft_limit_bytes
    cdef public double pubsub_soft_limit_s
    cdef readonly int64_t clients_limit_bytes  # maxmemory-clients; 0: none
    cdef int64_t _budget_room_bytes  # the memory that memory-limit leaves for one reply; 0: no such limit
    cdef bint _weighs  # one of these two limits is set, so sessions' sizes are measured
    cdef public object on_growth  # callable(): the process has grown by the step of `set_budget`
    cdef int64_t _growth_step_bytes
    cdef int64_t _least_bytes  # the lowest `_memory_bytes` since `set_budget`
    cdef Buf _spare[SPARE_BUFFERS]  # empty output buffers, lent to the next sessions that reply
    cdef int _spare_count
    cdef int64_t _next_warning_ms  # the earliest time for the next warning about a client over a buffer limit
    cdef int64_t _skipped_warnings
    cdef public bint throttled  # writers wait for a replica (node/replication/throttling.py)
    cdef dict _waiting_writers  # session -> its `command_count` when it began to wait in line; the longest waiting first
    cdef Arrivals _arrivals
    cdef dict _withheld  # client whose replies wait, as for the next lease -> the error that it gets if none comes, or None

    cdef int _lend(self, Session session) noexcept
    cdef int _take_back(self, Session session) noexcept
    cdef int _after(self, Session session) except -1
    cdef int _send_replies(self) except -1
    cdef int _withhold_replies(self) except -1
    cdef int _send(self, Session session) except -1
    cdef ssize_t _send_pieces(self, Session session, Py_ssize_t limit_bytes, Py_ssize_t budget_bytes) noexcept
    cdef int _go_on(self, Session session) except -1
    cdef bint _limit_output(self, Session session) except -1
    cdef bint _has_limits(self, Session session) except -1
    cdef int _close_over_limit(self, Session session, str reason) except -1
    cdef bint _is_client(self, Session session) except -1
    cdef bint _takes_errors(self, Session session) except -1
    cdef int _weigh(self, Session session) except -1
    cdef int64_t _memory_bytes(self) except -1
    cdef int _limit_memory(self) except -1
    cdef int _evict(self, Session session, str reason) except -1
    cdef int _compact(self, Session session) except -1
    cdef int _send_feeds(self) except -1
    cdef int _send_feed(self, Session session) except -1


# Whether clients wait until this node knows that it may serve them (node/cluster/serving.py).
cdef inline bint holds_clients(Outflow outflow) noexcept:
    return outflow.engine.pauses[PAUSED_BY_FAILOVER].mode != PAUSE_NONE


# Whether the session waits with others, which go on in the order of their arrival.
cdef inline bint waits_in_line(Outflow outflow, Session session) noexcept:
    return session.stalled and (outflow.throttled or holds_clients(outflow))


# Whether the session's next command waits, but not for long. Its further input stays in the socket, and survives its end.
cdef inline bint goes_on_soon(Outflow outflow, Session session) noexcept:
    return waits_briefly(session) or waits_in_line(outflow, session)
