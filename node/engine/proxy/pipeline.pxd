# Multiplexes clients' requests over a few node connections, and returns the replies in each client's order. Without I/O.
from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport int32_t, int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span
from node.engine.memory.value cimport Value
from node.engine.proxy.backends cimport Requester, Backend, Pool
from node.engine.proxy.borrowed cimport NodeWait, NodeWatch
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
    ROUTING_AHEAD = 9  # like ROUTING_OWN, but it does not wait for the client's earlier requests
    # Like ROUTING_IN_PYTHON, but the first attempt of the usual case is compiled.
    ROUTING_EXEC = 10
    ROUTING_WATCH = 11
    ROUTING_BLOCKING = 12
    ROUTING_SELECT = 13
    ROUTING_CACHING = 14
    ROUTING_AFTER_WRITES = 15  # like ROUTING_OWN, but it does not wait for the client's earlier reads

# The outcome of handling the next request in a client's input.
cdef enum:
    TAKEN = 0
    WAITS = 1  # the request stays in the input for now
    OWN = 2  # the router's own Session executes it
    UNFINISHED = 3  # the request is incomplete, or reading has ended
    ALONE = 4  # it cannot join the requests under way, and must run alone
    LEADS_RUN = 5  # the requests behind it in the input may be taken together with it

# The states of a forwarded request until its reply is written.
cdef enum:
    SENT = 0
    ANSWERED = 1  # answered, but an earlier request is not
    RETRY = 2  # the node refused it, or its connection broke
    DEFERRED = 3  # a message that is sent when the writes ahead of it are answered (publishing.pyx)

cdef enum:
    NO_ROUTES = 0  # in Pipeline.routes: the next request waits for all earlier ones. No pool has this version

cdef enum:
    PIECE_BYTES = 4096  # libraries send a long pipeline in pieces of at least this size
    PIECE_GAP_MS = 300  # the longest time between two of them, as from a busy or throttled process

cdef struct Request:
    int64_t at_bytes  # its offset in Pipeline.kept, counting the bytes already dropped (kept_from)
    Py_ssize_t len_bytes
    Value *value  # pinned: a large argument that stays in the block that received it, and is missing in `kept`; or NULL
    Py_ssize_t value_at  # its place in the request
    Py_ssize_t reply_at  # in Pipeline.early
    Py_ssize_t reply_bytes
    uint32_t back  # for a part of a split command: its distance from the first part
    uint32_t parts  # in the first part: the number of parts
    uint32_t missing  # in the first part: how many parts have no reply yet
    int32_t slot
    uint8_t state
    uint8_t join  # ROUTING_*
    uint16_t left_database  # one more than the number of its database, if the client has sent SELECT since; otherwise 0
    bint muted  # CLIENT REPLY suppresses its reply
    bint reads  # a replica may serve it
    uint8_t was_lost  # a node may have executed it before its connection broke
    uint8_t is_tried  # it was sent behind ROUTER-TRY (tried_pops.pyx)
    uint8_t is_watched  # it is a WATCH or its transaction, which are never resent (watch_runs.pyx)
    bint is_gathered  # several nodes may answer it (gathering.pyx). After a failure, `slot` is that of the failed part
    uint32_t lead_count  # the commands ahead of its last one, whose replies are discarded: Pipeline.lead, and a transaction's
    uint32_t own_bytes  # of Pipeline.own_replies, which follow its reply
    uint32_t ahead_bytes  # the same, but they precede it: a transaction's OK and QUEUED
    uint64_t hot  # the hash of a hot key whose reply is to be cached (hot.pyx); otherwise 0
    uint32_t writes  # the slot's write count when it was sent
    bint helped  # it was sent to a replica instead of the hot key's primary


cdef inline int routing_of(Pool pool, Command command) noexcept:
    return <uint8_t> PyBytes_AS_STRING(pool.routings)[command.number]


cdef class Pipeline


cdef class FirstAttempt:
    cdef readonly Backend backend
    cdef bint has_borrowed  # `backend` was borrowed for this attempt
    cdef list words  # of the client's command
    cdef readonly int64_t sent_ms
    cdef readonly list replies  # encoded; UNSENT, UNKNOWN or SILENT for those that will never arrive
    cdef Py_ssize_t missing
    cdef bint has_failed

    cdef bint concludes(self, Pipeline client) except -1


cdef class Pipeline(Requester):
    """A client's requests that are under way. Client (forwarding.pyx) decides where each goes."""
    cdef Pump pump  # None: in tests
    cdef public Pool pool  # shared by the clients with the same user and protocol
    cdef readonly bint is_redirected  # it is a cluster client (redirecting.pyx)
    cdef Request *requests  # owned ring of `room` entries, a power of two
    cdef uint64_t room
    cdef uint64_t first  # the number of the oldest unanswered request
    cdef uint64_t next
    cdef Buf kept  # the bytes of unanswered requests, in case they must be resent
    cdef int64_t kept_from  # bytes dropped from the front of `kept` so far
    cdef Py_ssize_t kept_value_bytes  # the size of all Request.value
    cdef Buf early  # replies that wait for earlier ones
    cdef Py_ssize_t early_bytes  # the part of `early` that is still needed
    cdef Buf own_replies  # the router's replies that wait for those of nodes, in order, from own_at on
    cdef Py_ssize_t own_at
    cdef readonly int in_flight
    cdef int deferred_count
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
    cdef uint64_t first_write_end  # one more than the number of the first write in its present pipeline; 0: there is none
    cdef bint has_written_alone  # that pipeline has an answered write that ran alone
    cdef uint64_t pipeline_first  # the number of its first request
    cdef bint has_pipelined  # an earlier pipeline had a write among several requests
    cdef int64_t piece_start_bytes  # the input before the last read that began with a new request
    cdef uint64_t gathered_end  # one more than the number of its last gathered request
    cdef uint64_t barrier_end  # a write waits for the requests with lower numbers
    cdef readonly Pool carrier  # selection.pyx explains it. It holds only while `first` is below `carried_end`
    cdef uint64_t carrier_routes  # like `routes`, for the carrier
    cdef uint64_t carried_end
    cdef uint64_t tried_first  # the numbers of its last run of tried pops. No request is taken while `first` is below `tried_end`
    cdef uint64_t tried_end
    cdef uint64_t returned_first  # from here on, that run's requests are back in the input
    cdef int tried_count_max  # of the requests in its next run; 0: the next pop is known to wait
    cdef public tuple last_answer  # for known_replies.pyx: a request's words, its reply, and `input_bytes` when it was asked; or None
    cdef public bint watches_alone  # its next WATCH runs alone, because the last one in a run has failed
    cdef public object tracking_switch  # None: it does not track, or in a way that cannot pause (tracking_switch.pyx)
    cdef bint read_paused  # reading from its socket is paused
    cdef readonly bint leaves  # it has closed its sending side
    cdef readonly bint is_dismissed  # nothing more of it goes to a node. It is closed when its requests in flight are answered
    cdef bint is_gone  # its connection was reset. The requests that have arrived still run, and their replies are dropped
    cdef object departures  # its pump's (departures.pyx); None: in tests
    cdef uint64_t last_leaver  # the number of the last one that its next request waits for; 0: it waits for none
    cdef list in_python  # the words of each command that Python runs for it; None: there is none
    cdef public bint listens  # it has subscriptions, or monitors
    cdef bint is_corked  # its output waits for a node's next reply. That saves a send, and a transaction is answered whole or not at all
    cdef FirstAttempt attempt  # of the command that runs alone; None: there is none, or Python has it
    cdef public NodeWatch node_watch  # with one, its reads must come from the primary, where WATCH guards them
    cdef readonly NodeWait node_wait  # None: it is in no blocking command
    cdef list held_pushes  # (the request that must be answered first, message), in order; None: there are none
    cdef bint holds_pushes  # Python is preparing a reply that later pushes must follow
    cdef public int home  # the one slot of all its keys, regardless of their names; -1: each key has its own
    cdef public bytes lead  # a command sent just before its next request; the reply is discarded
    cdef uint64_t written[4]  # one bit per group of SLOT_GROUP slots that it has written to

    cpdef enter(self, Pool pool)
    cpdef wrote_to(self, int slot)
    cpdef NodeWait begin_wait(self, list words)
    cdef int _attempt(self, FirstAttempt attempt, Py_ssize_t count) except -1
    cdef int _attempt_answered(self, bytes reply, bint has_failed) except -1
    cdef int _count_error(self, bytes reply) except -1
    cdef int _report_crossslot(self, str name) except -1
    cdef bint has_work(self) except -1
    cdef bint leave(self) except -1
    cdef bint dismiss(self, str reason) except -1
    cdef int take_step(self) except -1
    cdef int release_replies(self) except -1
    cdef int _end_if_answered(self) except -1
    cdef bint _has_window(self) noexcept
    cdef int _may_ask(self) except -1
    cdef int _choose_connection(self, int slot, bint writes) except -1
    cdef int _count(self, Command command) except -1
    cdef int _send_one(self, int slot, bint reads, Span raw) except -1
    cdef int _send_to(self, Backend backend, int slot, bint reads, Span raw) except -1
    cdef Request *_begin(self, int slot, bint reads) except NULL
    cdef int _keep_request(self, Span raw) except -1
    cdef int _keep_part(self, int first, int words) except -1
    cdef int _keep_words(self, int first, int count) except -1
    cdef int _keep_lead(self, Request *request) except -1
    cdef int _hand_over(self, uint64_t number, Backend backend) except -1
    cdef bint _may_answer_ahead(self) noexcept
    cdef int _keep_in_turn(self, Py_ssize_t mark) except -1
    cdef int _write_own_replies(self, Py_ssize_t len_bytes) except -1
    cdef int _write_or_pass_on(self, Py_ssize_t len_bytes, uint64_t next_number) except -1
    cdef int note_piece(self, Py_ssize_t len_bytes) except -1
    cdef bint owes_all_replies(self) noexcept
    cdef int _send_deferred(self) except -1
    cdef bint _takes_back(self, uint64_t number, Span outcome) except -1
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


cdef bytes whole_request(Pipeline client, Request *request)


cdef inline int database_of(Pipeline client, Request *request) except -1:
    return request.left_database - 1 if request.left_database else client.database_number
