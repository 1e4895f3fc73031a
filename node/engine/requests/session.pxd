# The protocol state of one client, without I/O: bytes in, replies out.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.requests.replica_apply cimport Applied
from node.engine.memory.buf cimport Buf
from node.engine.requests.blocking cimport Blocking
from node.engine.data.keyspace cimport Key
from node.engine.requests.registry cimport Command
from node.engine.requests.resp cimport Parser
from node.engine.memory.span cimport Span
from node.engine.requests.transaction cimport Transaction, Watch
from node.engine.memory.value cimport Value

cdef enum:
    # Execution pauses while a client has more unread output than this. Input is still read, up to the query buffer limit, so a
    # client that sends everything before it reads does not deadlock. Memory per client is bounded by this size, one reply, and
    # the query buffer limit.
    OUTPUT_PAUSE_BYTES = 4194304

# A command of a pipeline between parsing and execution.
cdef struct Parsed:
    Py_ssize_t start_bytes  # in the input
    Py_ssize_t len_bytes
    Py_ssize_t argv_base
    int argc  # 0: an empty line
    int key_index  # argv index of the key that is already located; 0: none
    void *command  # borrowed from the registry; NULL: unknown
    Key key


cdef class Session(Blocking):
    # --- protocol state --------------------------------------------------------------------------------
    cdef Parser parser
    cdef const uint8_t *input_at  # the input of `process`; valid only while it runs
    cdef Buf inbuf  # bytes that arrived and were not executed yet, from in_at on
    cdef Py_ssize_t in_at
    cdef readonly bint stalled  # CLIENT PAUSE: the command stays in inbuf until the pause ends
    cdef object disk_wait  # what the next command waits or has waited for (tiering/tier.pyx); None: nothing
    cdef bint waits_for_halt  # its next command came during another client's halt and has not run; its socket is left alone
    cdef bint waits_for_room  # it is in Engine.waiting_for_room
    cdef bint in_halt  # its input or output is in use by the halted request, so the pump leaves both alone
    cdef bint more  # stopped because a budget was spent, not because input ran out
    cdef public str close_reason
    cdef Transaction transaction  # from MULTI to EXEC; None outside
    cdef Watch watching  # None: no keys are watched
    cdef Applied applied  # replication state if this is the link to our primary; otherwise None
    cdef public bint is_feed  # a replica's link that gets the effects stream
    cdef readonly uint64_t feed_offset
    cdef public object on_drained  # callable(session): everything written has been sent

    # --- identity ----------------------------------------------------------------------------------------
    cdef readonly int64_t id
    cdef public str address
    cdef public str local_address
    cdef public bytes name
    cdef public bytes library_name
    cdef public bytes library_version
    cdef public bint no_evict
    cdef public bint no_touch
    cdef public bint may_idle  # it holds a backup or a restore, which other shards may keep waiting
    cdef readonly int64_t created_ms  # monotonic
    cdef readonly int64_t active_ms  # monotonic time of the last command or network traffic
    cdef readonly int64_t input_bytes
    cdef readonly int64_t output_bytes
    cdef readonly int64_t command_count
    cdef public dict notes  # per-client state of command families; None until first used

    # --- its user's rate limit (rate_limits.pyx) -----------------------------------------------------------
    cdef readonly bint waits_for_limit  # it is stalled, and in `limit_queue`
    cdef bint has_token  # the limit has admitted its next request
    cdef object limit_queue  # where it waits, or has waited last; or None
    cdef int64_t limit_share  # how many more requests it may run ahead of those that wait there

    # --- pushed messages (listeners.pyx) -------------------------------------------------------------------
    cdef public object subscriptions  # Subscriptions, or None
    cdef public object tracking  # the Tracker of CLIENT TRACKING; None: off
    cdef readonly bint monitors
    cdef readonly bint flooded  # unread pushes exceeded the limit, so the connection will be closed
    cdef bint evicted  # `flooded` because all clients together use too much memory
    cdef Py_ssize_t pushed_bytes  # bytes pushed since the output was last empty
    cdef Py_ssize_t postponed_bytes  # the part of pushed_bytes that waits for the current reply to finish

    # --- owned by the pump -------------------------------------------------------------------------------
    cdef readonly int fd  # -1: no socket
    cdef void *tls  # OpenSSL's part of the connection (sockets/tls.pyx); NULL: plain
    cdef uint32_t interest  # the registered epoll events
    cdef bint in_ready
    cdef bint slow  # its last input took long to execute, so its next input waits behind quick clients
    cdef bint read_due  # it is `in_ready` because such a read was postponed
    cdef bint input_paused  # its socket is not read, because its next command waits for the disk, a halt or a rate limit
    cdef int64_t read_ms  # when input was last read, on the monotonic clock
    cdef bint in_unsent
    cdef bint in_census  # see sockets/census.pyx
    cdef Py_ssize_t counted_bytes  # this session's share of the census totals
    cdef Py_ssize_t counted_buffer_bytes
    cdef uint32_t deferred_events  # epoll events that a turn had no time for
    cdef uint64_t served_turn  # the turn that last handled this session's events
    cdef uint64_t slice_end_ticks  # no further command of a pipeline starts after this
    cdef Py_ssize_t boundary_bytes  # bytes left to send until the next reply boundary
    cdef object protocol  # the protocol of its listener (Connections.listen); None: RESP
    cdef readonly double output_over_since_s

    # --- driving -----------------------------------------------------------------------------------------
    cdef Py_ssize_t process(self, const uint8_t *data, Py_ssize_t len_bytes, int command_budget) except -1
    cdef int _process(
        self, const uint8_t *data, Py_ssize_t len_bytes, Py_ssize_t *consumed_bytes, int command_budget
    ) except -1
    cdef int run_buffered(self, int command_budget) except -1
    # Pushes complete messages, never inside a reply. A client that does not read them is disconnected.
    cdef int push(self, Span message) except -1
    # Buffers incomplete input. The received part of a large argument goes into its own block.
    cdef int keep(self, const uint8_t *data, Py_ssize_t len_bytes) except -1
    cdef int keep_argument(self) except -1  # moves a partly received large argument from inbuf into its own block
    cdef bint _has_argument(self, Py_ssize_t len_bytes) noexcept
    cdef int _begin_argument(self, const uint8_t *data, Py_ssize_t len_bytes) except -1
    # Returns the buffer for the next bytes of the large argument that is arriving.
    cdef int argument_room(self, uint8_t **at, Py_ssize_t *room_bytes, bint *to_its_end) except -1
    cdef int argument_received(self, Py_ssize_t len_bytes) except -1
    cdef Py_ssize_t waiting_bytes(self) noexcept  # input that was not executed yet
    cdef Py_ssize_t forwarding_bytes(self) noexcept  # memory that a router holds for this client, besides input and output
    cdef int drop_arguments(self) noexcept
    # The block that argument `index` is in, if it may become a key's value; otherwise NULL.
    cdef Value *argument_value(self, int index) noexcept
    cdef int _run_batch(self, Parsed *batch, int count, Py_ssize_t *consumed_bytes, int *command_budget) except -1
    cdef int wait_for_halt(self) except -1  # returns 1
    cdef int _write_acknowledgement(self) except -1
    cdef void _end_asking(self) noexcept
    cdef int _refuse(self, bytes text) except -1
    cdef int _reject(self, Command command, bytes text) except -1
    cdef bint _queues(self) except -1
    cdef bint may_read_values(self) except -1  # False: the request reads no value, whatever its command


# Whether its next command will run without anybody's order, unlike one that a pause holds.
cdef inline bint waits_briefly(Session session) noexcept:
    return session.stalled and (
        session.disk_wait is not None or session.waits_for_halt or session.waits_for_limit or session.waits_for_room
    )
