# Multiplexes clients' requests over a few node connections, and returns the replies in each client's order. Without I/O.
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value
from node.engine.proxy.backends cimport Requester, Backend, Pool
from node.engine.proxy.window cimport Window
from node.engine.requests.registry cimport Command
from node.engine.sockets.pump cimport Pump

# How a command is routed. Pool.routings has one such byte per Command.number.
cdef enum:
    ROUTING_OWN = 0  # the router answers it itself
    ROUTING_ONE = 1  # forwarded to the one node that has all its keys
    ROUTING_VALUES = 2  # split into one request per key; the values are joined into one array
    ROUTING_SUM = 3  # split by key; the replies are summed
    ROUTING_PAIRS = 4  # split into key-value pairs; OK if all parts are
    ROUTING_IN_PYTHON = 5  # Pool.handle_in_python answers it
    ROUTING_MERGED = 6  # like ROUTING_IN_PYTHON, unless all its keys are in one slot
    ROUTING_SCRIPT = 7  # like ROUTING_ONE, but Pool.scripts is notified first
    ROUTING_REFUSED = 8  # the router's own answer is an error, so no node may get it

# The outcome of handling the next request in a client's input.
cdef enum:
    TAKEN = 0
    WAITS = 1  # the request stays in the input for now
    OWN = 2  # the router's own Session executes it
    UNFINISHED = 3  # the request is incomplete, or reading has ended

# The states of a forwarded request until its reply is written.
cdef enum:
    SENT = 0
    ANSWERED = 1  # answered, but an earlier request is not
    RETRY = 2  # the node refused it, or its connection broke

cdef struct Request:
    int64_t at_bytes  # its offset in Client.kept, counting the bytes already dropped (kept_from)
    Py_ssize_t len_bytes
    Value *value  # pinned: a large argument that stays in the block that received it, and is missing in `kept`; or NULL
    Py_ssize_t value_at  # its place in the request
    Py_ssize_t reply_at  # in Client.early
    Py_ssize_t reply_bytes
    uint32_t back  # for a part of a split command: its distance from the first part
    uint32_t parts  # in the first part: the number of parts
    uint32_t missing  # in the first part: how many parts have no reply yet
    int32_t slot
    uint8_t state
    uint8_t join  # ROUTING_*
    bint muted  # CLIENT REPLY suppresses its reply
    bint reads  # a replica may serve it
    bint was_lost  # a node may have executed it before its connection broke
    bint led  # Client.lead precedes it, and has its own reply
    uint64_t hot  # the hash of a hot key whose reply is to be cached (hot.pyx); otherwise 0
    uint32_t writes  # the slot's write count when it was sent
    bint helped  # it was sent to a replica instead of the hot key's primary


cdef class Client(Requester):
    """A client without cluster support, which sees the whole cluster as one server."""
    cdef Pump pump  # None: in tests
    cdef public Pool pool  # shared by the clients with the same user and protocol
    cdef public bint subscribed  # all its commands go to Pool.handle_in_python
    cdef Request *requests  # owned ring of `room` entries, a power of two
    cdef uint64_t room
    cdef uint64_t first  # the number of the oldest unanswered request
    cdef uint64_t next
    cdef Buf kept  # the bytes of unanswered requests, in case they must be resent
    cdef int64_t kept_from  # bytes dropped from the front of `kept` so far
    cdef Py_ssize_t kept_value_bytes  # the size of all Request.value
    cdef Buf early  # replies that wait for earlier ones
    cdef Py_ssize_t early_bytes  # the part of `early` that is still needed
    cdef readonly int in_flight
    cdef Window window
    cdef int64_t reply_guess  # the expected reply size, estimated from recent replies
    cdef readonly int retry_count  # requests that must be resent; no new request is taken until they are answered
    cdef readonly int64_t retry_ms  # when retrying began; 0: not retrying
    cdef bint waits  # it waits until at most wake_at replies are missing
    cdef uint64_t wake_at
    cdef readonly int64_t waits_ms  # when it began to wait for a usable node connection; 0: not waiting
    cdef readonly int waits_slot  # the slot that it waits for since then
    cdef bytes pending_error  # the error for its next request, after it has waited too long
    cdef uint64_t routes  # Pool.version when its requests were sent
    cdef uint64_t writes_end  # one more than the number of its last write to a node that has a bypass
    cdef uint64_t all_writes_end  # the same for any node
    cdef bint read_paused  # reading from its socket is paused
    cdef readonly bint leaves  # it has closed its sending side
    cdef readonly bint was_held  # since then, a pause or a retry has delayed its requests
    cdef bint is_gone  # its connection was reset. The requests that have arrived still run, and their replies are dropped
    cdef public bint listens  # it has subscriptions, or monitors
    cdef public bint is_watching  # its reads must come from the primary, where WATCH guards them
    cdef list held_pushes  # (the request that must be answered first, message), in order; None: there are none
    cdef bint holds_pushes  # Python is preparing a reply that later pushes must follow
    cdef public int home  # the one slot of all its keys, regardless of their names; -1: each key has its own
    cdef public bytes lead  # a command sent just before its next request; the reply is discarded
    cdef uint64_t written[4]  # one bit per group of SLOT_GROUP slots that it has written to

    cdef bint has_work(self) except -1
    cdef bint leave(self) except -1
    cdef bint _is_paused(self, uint32_t flags) except -1
    cdef int _end_if_answered(self) except -1
    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1
    cdef int _take(self, Span raw) except -1
    cdef int _may_ask(self) except -1
    cdef int _choose_connection(self, int slot, bint writes) except -1
    cdef int _count(self, Command command) except -1
    cdef int _hand_to_python(self, Command command) except -1
    cdef int _slot(self, Command command) except -3
    cdef int _send_one(self, int slot, bint reads, Span raw) except -1
    cdef int _send_to(self, Backend backend, int slot, bint reads, Span raw) except -1
    cdef int _send_in_turn(self, int slot, Span key, Span raw) except -1
    cdef int _split(self, Command command, int routing) except -1
    cdef int _send_parts(self, int first_key, int words, bint reads, int routing) except -1
    cdef int _queue(self, Command command) except -1
    cdef int _send_hot(self, int slot, Span raw) except -1
    cdef Request *_begin(self, int slot, bint reads) except NULL
    cdef int _keep_request(self, Span raw) except -1
    cdef int _keep_part(self, int first, int words) except -1
    cdef int _keep_words(self, int first, int count) except -1
    cdef int _keep_lead(self, Request *request) except -1
    cdef int _hand_over(self, uint64_t number, Backend backend) except -1
    cdef int _wait_for_replies(self, uint64_t wake_at) except -1
    cdef int _wait_for_room(self, int slot) except -1
    cdef int _set_reading(self, bint more) except -1
    cdef bint _overtook(self, uint64_t number) noexcept
    cdef int _keep_reply(self, Request *request, Span reply) except -1
    cdef int _settle(self, uint64_t number, Span reply) except -1
    cdef int _flush(self) except -1
    cdef int _release_pushes(self) except -1
    cdef int _write_reply(self, Span reply) except -1
    cdef int _write_joined(self, Request *head) except -1
    cdef int _forget_answered(self) except -1
    cdef int _speak(self) except -1
    cdef int _go_on_if_answered(self) except -1
    cdef int _retry_if_settled(self) except -1
    cdef Request *_lost_request(self, uint64_t number) except NULL
    cdef int _forget_reply(self, Request *request) except -1
