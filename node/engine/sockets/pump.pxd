# The pump: owns the client sockets in its own epoll set, and serves them in turns.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.files.log_writer cimport LogWriter
from node.engine.sockets.inflow cimport Inflow
from node.engine.sockets.poller cimport Served, epoll_event
from node.engine.sockets.tunnels cimport Tunnels
from node.engine.requests.session cimport Session
from node.engine.memory.smoothed_clock cimport SteadyClock


cdef class Pump(Inflow):
    cdef public double idle_timeout_s  # 0: never
    cdef public int handshake_ms  # the timeout for a TLS handshake
    cdef public LogWriter log  # writes the stream to the AOF; None: no AOF
    cdef public Session link  # the link to our primary, which is notified of our AOF's progress; or None
    cdef public int64_t lease_check_ms  # the first turn from then on calls on_lease_check before it executes anything; 0: never
    cdef public object on_lease_check  # callable(); may pause clients and move engine.lease_until_ms
    cdef public uint64_t stream_check_offset  # the turn that takes the stream this far calls on_stream_check at its end; 0: none
    cdef public object on_stream_check  # callable(); may pause or resume clients
    cdef public object on_certificate  # callable(session, DER bytes), before a TLS client's first command; None: no need
    cdef readonly Tunnels tunnels
    cdef uint64_t _turn_number
    cdef bint _lease_ran  # the unsent replies were made under a lease, so they must leave before its end
    cdef int64_t _catch_up_until_ms  # after a halt: long work yields to the clients that waited, at most until then; 0: it does not
    cdef bint _others_due
    cdef SteadyClock _steady  # the clock for expiry
    cdef int64_t _behind_ms  # the last time when a turn left handshakes waiting; their timeout counts from then

    cdef uint64_t _first_ticks  # the first pair of tick and clock readings, for measuring the tick rate
    cdef int64_t _first_ticks_us

    cdef uint64_t _busy_poll_ticks  # when the last poll returned; 0: there was none
    cdef Served _served  # the work done since the last poll
    cdef int64_t _commands  # the engine's counters at the last poll
    cdef int64_t _answer_bytes
    cdef int64_t _turns  # turns since the last take_turns
    cdef uint64_t _turns_ticks
    cdef uint64_t _longest_ticks

    cdef int _measure_ticks(self) except -1
    cdef int64_t _read_clocks(self) except -1
    cdef int halted_turn(self, bint serves) except -1
    cdef int after_halt(self, int64_t halted_ms) except -1
    cdef int resume_behind_halt(self) except -1
    cdef int _serve_events(self, epoll_event *events, int count, int64_t deadline_us) except -1
    cdef int _turn(self, int timeout_ms) except -1
    cdef bint _serve_deferred(self, int64_t deadline_us) except -1
    cdef int _serve(self, Session session, uint32_t events) except -1
    cdef int _event(self, Session session, uint32_t events) except -1
    cdef int _shake_hands(self) except -1
    cdef bint _identify(self, Session session) except -1
