# Tunnels: the sockets that carry channels.
from libc.stdint cimport int64_t, uint8_t

from node.engine.sockets.channels cimport Channel, Effect, Multiplexer
from node.engine.sockets.kept_replies cimport KeptReplies
from node.engine.sockets.outflow cimport Outflow
from node.engine.sockets.poller cimport epoll_event

cdef enum:
    TUNNEL_TAG = 21  # for epoll, beside the poller's tags; plus the descriptor, shifted left by 8


cdef class Tunnel:
    cdef Outflow _pump
    cdef Multiplexer _multiplexer
    cdef int _fd  # owned; -1 once it is closed
    cdef void *_tls  # owned; NULL: plain
    cdef uint8_t *_in  # owned: the start of a frame that is incomplete
    cdef Py_ssize_t _in_bytes
    cdef bint _readable
    cdef bint _blocked  # the socket is full, and is watched for room
    cdef int64_t _cut_ms  # when it last lost its packets
    cdef bint _has_leavers  # some channels have `has_left`
    cdef list _kept  # the sessions of clients that have left, whose late input runs before any newer input
    cdef int64_t _kept_until_ms
    cdef KeptReplies _sent  # at a node whose router may fetch them; otherwise None
    cdef readonly int64_t received_bytes  # from the socket
    cdef Py_ssize_t _fetched_bytes  # the next ones from the socket have come by `add_fetched`, and are skipped
    cdef bint _is_asked  # the node's question about a cut is not answered yet
    cdef public object has_left  # callable(session) -> whether the client behind this session has closed
    cdef public object on_open  # callable(fd, secure) -> whether the pump has adopted the channel
    cdef public object on_answer  # callable(fd, accepted)
    cdef public object on_close  # callable(reason)

    cdef int _receive(self) except -1
    cdef void _add_received(self, Py_ssize_t got_bytes) noexcept
    cdef int _apply_frames(self) except -1
    cdef int _act(self, Effect effect, Channel *channel) except -1
    cdef int _answer(self) except -1
    cdef int _drop_late_input(self) except -1
    cdef int _awaits_kept(self) except -1
    cdef int _flush(self) except -1


cdef class Tunnels:
    cdef list _all  # the open tunnels, and the closed ones that still have channels
    cdef readonly int count

    # Reads the tunnels that have an event among the first `count`, and appends up to `room` events of channels. Returns the new count.
    cdef int add_events(self, epoll_event *events, int count, int room) except -1
    cdef int next_newcomer(self, epoll_event *into) except -1  # as the poller's
    cdef int newcomers_wait(self) except -1
    cdef int tick(self) except -1  # a few times a second: notes which tunnels have nothing to read
    cdef int flush(self) except -1  # sends what the channels have written
    cdef int have_work(self) except -1  # whether there is work that epoll will not report
