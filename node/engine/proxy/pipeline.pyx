"""Multiplexes clients' requests over a few node connections, and returns the replies in each client's order.

    client 1   GET a   SET b 1   GET c                 backend A   GET a (1)  GET x (2)  GET c (1)
               |       |         |                     backend B   SET b 1 (1)
               first ------------ next                             oldest ------ newest

A client copies each complete request unchanged to the output of the Backend (backends.pyx) for its slot, and both record it in a
ring. The reply to a client's oldest request goes straight to its output, and other replies wait in `early`. This path creates no
Python objects. A request's first large argument is not copied, but sent from the block that received it.

A transaction is one request, and so is a question to all primaries (gathering.pyx). A reply of the router itself, such as PONG or
QUEUED, waits in `own_replies` behind the last request before it.

A WATCH whose end has not arrived, a command that has to wait, or one that Python handles *runs alone*: the ring is empty, and the
client is blocked until the reply. So its retries cannot meet the client's other requests.

A request is resent if a node refused it (its slot has moved, or there was a failover) or its connection broke. It keeps its place
in the client's order. Meanwhile no new request is taken from this client, or two writes to one key could be reordered. For the
same reason, requests on old routes are answered before any is sent on new routes, and a node refuses the requests for a slot that
are already on their way behind a refused one (requests/routers.pyx).

After a close, a library resends its whole *pipeline*: the requests that it has sent without awaiting a reply. So once a write of a
pipeline is answered, the others get replies too, if only errors. Nothing marks a pipeline's end. We take it for ended when all is
answered, unless the client is known to pipeline writes, and its input is so large that a library may have cut it (`note_piece`).

All queues are bounded. A client has a window of requests in flight (window.pxd). The window is smaller if replies are large,
because the client may not read them. Further requests wait.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_drop_front, buf_free
from node.engine.memory.pages cimport LARGE_BYTES, begin_spending, buf_move, end_spending, move_to_bytes
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.memory.value cimport value_pin, value_span, value_unpin
from node.engine.proxy.backends cimport Requester, Backend, Pool
from node.engine.proxy.borrowed cimport NodeWait
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.proxy.window cimport WINDOW_FIRST, WINDOW_MAX, window_answered, window_sent
from node.engine.requests.registry cimport Command
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.resp cimport resp_bulk, resp_prefixed
from node.engine.requests.routers cimport EXECUTED_BYTES, begins, is_marked, is_refusal_reply
from node.engine.requests.session cimport Session
from node.engine.sockets.poller cimport EPOLLIN
from node.engine.sockets.pump cimport Pump
from node.engine.sockets.tcp_state cimport is_closed

from node.engine.proxy.backends import SILENT, UNKNOWN, UNSENT
from node.engine.requests.phrases import ErrorCause
from node.engine.requests.reply import UNBLOCK_NOTE

cdef enum:
    REPLIES_BYTES_MAX = 16 * 1024 * 1024  # the limit on the estimated size of one client's outstanding replies
    REPLY_BYTES = 128 * 1024  # the initial estimate of a reply's size, so a new client has few requests in flight
    KEPT_BYTES = 64 * 1024  # empty buffers up to this size are kept for reuse
    OWN_BYTES_MAX = 1024 * 1024  # of the router's replies that wait for a node's
    HELD_PUSHES_MAX = 1024  # beyond that, one message invalidates everything

    SLOT_GROUP = 64  # a client's writes are recorded per group of this many slots
    REPORTS_SUCCESS = 1  # in Request.hot, which no script uses. A field of its own would cost every reply a test

INVALIDATE_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"
OUTCOME_UNKNOWN = ErrorCause.NODE_FAILED.encoded(b"the node did not answer: whether it has executed the command is unknown")
NOT_EXECUTED = b"-TRYAGAIN the router closes this connection, and has not executed the command\r\n"
cdef bytes DROPPED = b"-ERR the reply exceeds client-output-buffer-limit\r\n"

# These errors say that a command has not run, for a reason that can arise between two attempts.
cdef tuple DENIALS = (
    b"-BUSY ", b"-CLUSTERDOWN ", b"-EXECABORT ", b"-MISCONF ", b"-NOAUTH ", b"-NOPERM ", b"-NOREPLICAS ", b"-OOM ", b"-WRONGPASS ",
)
cdef bytes MAY_HAVE_RUN = b" (whether an earlier attempt was executed is unknown)\r\n"


def after_loss(bytes reply not None):
    """The reply for a write that was resent after a broken connection. If a node refuses it now, the first attempt may have run."""
    cdef bint is_denial = reply.startswith(DENIALS) or ErrorCause.NO_CONNECTION.explains(reply)
    if is_denial and not reply.endswith(MAY_HAVE_RUN):
        return reply[:-2] + MAY_HAVE_RUN
    return reply


# Whether a split command's replies would exceed the output limit with more_bytes. If so, the pump closes the client.
cdef bint _overflows(Pipeline client, Py_ssize_t more_bytes) except -1:
    if not client.flooded and client.pump is not None:
        if 0 < client.pump.output_hard_limit_bytes < client.early_bytes + more_bytes:
            client.close_reason = client.pump.reply_refusal(client, client.early_bytes + more_bytes)
            client.flooded = True
            client._speak()
    return client.flooded


# Whether a script has used a key of another slot without declaring it. These are Redis's words, which have no code.
cdef bint _is_script_crossslot(Span reply) noexcept:
    return begins(reply, b"-ERR Script attempted to access ", 32)


cdef int _note_error(Pipeline client, Request *request, Span reply) except -1:
    if _is_script_crossslot(reply):
        client._report_crossslot("eval")
    elif begins(reply, b"-NOSCRIPT ", 10) and client.pool.scripts is not None:
        client.pool.scripts.on_missing(whole_request(client, request))
    return 0


# Whether it takes no more replies. Those of a dismissed client may have been replaced by errors.
cdef inline bint _is_disconnected(Pipeline client) noexcept:
    return client.closing and (client.fd < 0 or client.is_dismissed) and client.pump is not None


cdef void _drop_value(Pipeline client, Request *request) noexcept:
    if request.value != NULL:
        client.kept_value_bytes -= <Py_ssize_t> request.value.len_bytes
        value_unpin(&client.engine.keyspace.store.values, request.value)
        request.value = NULL


cdef inline int _write_early(Pipeline client, Span reply) except -1:
    if reply.len_bytes < LARGE_BYTES:
        return client._write_reply(reply)

    begin_spending(reply)
    try:
        return client._write_reply(reply)
    finally:
        end_spending()


# Answers the command that runs alone, with bytes that nobody else reads afterwards.
cdef inline int _finish_with_own(Pipeline client, bytes reply) except -1:
    if len(reply) < LARGE_BYTES:
        client.finish(reply)
        return 0

    begin_spending(span_of(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply)))
    try:
        client.finish(reply)
    finally:
        end_spending()
    return 0


cdef bytes whole_request(Pipeline client, Request *request):
    cdef bytes kept = span_bytes(span_of(client.kept.data + (request.at_bytes - client.kept_from), request.len_bytes))
    if request.value == NULL:
        return kept
    return b"".join((kept[:request.value_at], span_bytes(value_span(request.value)), kept[request.value_at:]))


def report_success(Pipeline client not None):
    """Has Pool.scripts told if the script that the client has just sent succeeds (router/proxy/proven_scripts.py)."""
    client.requests[(client.next - 1) & (client.room - 1)].hot = REPORTS_SUCCESS


# For a request whose `hot` is set.
cdef int _learn_from(Pipeline client, Request *request, Span reply) except -1:
    if request.hot != REPORTS_SUCCESS:
        client.pool.hot.fill(request.hot, request.writes, reply, client.engine.monotonic_ms)
        return 0

    if not request.reads and client.pool.hot is not None:
        client.pool.hot.wrote(request.slot)
    if reply.at[0] != 45:
        client.pool.scripts.proven.on_success(whole_request(client, request))
    return 0


# The node's reply to a request that has run; otherwise None. One that has overtaken a refused request is in the state RETRY.
cdef bytes _own_reply(Pipeline client, Request *request):
    cdef Span kept = span_of(client.early.data + request.reply_at, request.reply_bytes)
    if request.state == SENT or request.state == DEFERRED:
        return None
    reply = span_bytes(kept)
    return None if request.state == RETRY and (is_refusal_reply(kept) or reply in (UNSENT, UNKNOWN, SILENT)) else reply


# Whether the whole reply to a write waits for an earlier one.
cdef bint _has_waiting_write(Pipeline client) except -1:
    cdef uint64_t number
    cdef Request *request
    cdef Request *head
    cdef bint is_whole
    for number in range(client.first, client.next):
        request = &client.requests[number & (client.room - 1)]
        head = &client.requests[(number - request.back) & (client.room - 1)]
        is_whole = request.join == ROUTING_OWN or head.missing == 0
        if is_whole and not (request.muted or request.reads) and _own_reply(client, request) is not None:
            return True
    return False


cdef inline bint _pipelines_writes(Pipeline client) noexcept:
    return client.has_pipelined or (client.first_write_end != 0 and client.next - client.pipeline_first > 1)


# Whether input that arrives now may be the next piece of its pipeline. A client that awaits each reply sends no pieces.
cdef inline bint _may_go_on(Pipeline client) noexcept:
    return _pipelines_writes(client) and client.engine.monotonic_ms - client.read_ms < PIECE_GAP_MS


# Writes the reply to the oldest request, and the router's replies around it.
cdef int _write_among_own_replies(Pipeline client, Request *request, Span reply) except -1:
    if request.ahead_bytes:
        client._write_own_replies(request.ahead_bytes)
    if not request.muted:
        client._write_reply(reply)
    if request.own_bytes:
        client._write_or_pass_on(request.own_bytes, client.first + 1)
    return 0


cdef class FirstAttempt:
    """The compiled attempt of a command that runs alone. If it meets an error or a broken connection, Python goes on from it."""

    def __cinit__(self, Backend backend not None, list words not None, bint has_borrowed):
        self.backend, self.words, self.has_borrowed = backend, words, has_borrowed
        self.sent_ms = backend.engine.monotonic_ms
        self.replies = []

    cdef bint concludes(self, Pipeline client) except -1:
        """Called if no reply was an error. Returns False if Python must go on all the same."""
        raise NotImplementedError


cdef class Pipeline(Requester):
    def __del__(self):  # not in __dealloc__, where the keyspace may already be freed
        cdef uint64_t number
        self.drop_pins()
        for number in range(self.first, self.next):
            _drop_value(self, &self.requests[number & (self.room - 1)])

    def __dealloc__(self):
        free(self.requests)
        buf_free(&self.kept)
        buf_free(&self.early)
        buf_free(&self.own_replies)

    def join(self, Pump pump, Pool pool not None):
        """Sets its pump, and the pool whose connections it uses. Call this before the pump adopts it."""
        self.pump = pump
        self.enter(pool)
        self.window.size = WINDOW_FIRST
        self.reply_guess = REPLY_BYTES
        self.tried_count_max = WINDOW_MAX

    cpdef enter(self, Pool pool):
        """Switches to the connections and the database of this pool. With requests under way, only selection.pyx may."""
        pool.was_entered = True
        self.pool, self.proxy_layout, self.database = pool, pool.layout, pool.database
        if self.key_prefix is None or self.key_prefix.text != pool.prefix:  # some clients select their database before each request
            self.prefix = pool.prefix
        self.home = -1 if self.key_prefix is None else <int> self.key_prefix.slot

    cdef Py_ssize_t forwarding_bytes(self) noexcept:
        cdef Py_ssize_t kept_bytes = self.kept.used_bytes + self.kept_value_bytes
        cdef Py_ssize_t reply_bytes = self.early.used_bytes + self.own_replies.used_bytes
        return kept_bytes + reply_bytes + <Py_ssize_t> ((self.next - self.first) * sizeof(Request))

    # -------------------------------------------------------------------------------------------- requests

    cdef bint _has_window(self) noexcept:
        cdef int64_t unanswered = <int64_t> (self.next - self.first)
        return unanswered < self.window.size and unanswered * self.reply_guess <= REPLIES_BYTES_MAX

    cdef int _may_ask(self) except -1:
        """Returns TAKEN if the client may send one more request, and otherwise WAITS."""
        if not Pipeline._has_window(self):
            return self._wait_for_replies((self.next - self.first) // 2)
        if self.routes != self.pool.version:
            if self.first != self.next:
                return self._wait_for_replies(0)
            self.routes = self.pool.version
        return TAKEN

    cdef int _choose_connection(self, int slot, bint writes) except -1:
        """Decides whether the next request takes the bypass. Returns WAITS if it could overtake an earlier one, and otherwise TAKEN."""
        cdef bint takes_bypass = not writes and (self.writes_end <= self.first or self.first == self.next)
        if self.pool.bypass(slot) is None:
            return TAKEN
        if takes_bypass != self.takes_bypass:
            if self.first != self.next:
                return self._wait_for_replies(0)
            self.takes_bypass = takes_bypass
        if writes:
            self.writes_end = self.next + 1
        return TAKEN

    cdef int _count(self, Command command) except -1:
        self.command = command
        self.command_count += 1
        self.engine.counters.commands += 1
        return TAKEN

    cdef Request *_begin(self, int slot, bint reads) except NULL:
        """Adds a request to the ring. Its bytes begin at the current end of `kept`."""
        cdef Request *moved
        cdef Request *request
        cdef uint64_t room
        cdef uint64_t number
        if self.next - self.first == self.room:
            room = self.room * 2 if self.room else 4
            moved = <Request *> calloc(room, sizeof(Request))
            if moved == NULL:
                raise MemoryError("no memory for a client's requests")
            for number in range(self.first, self.next):
                moved[number & (room - 1)] = self.requests[number & (self.room - 1)]
            free(self.requests)
            self.requests = moved
            self.room = room
        request = &self.requests[self.next & (self.room - 1)]
        memset(request, 0, sizeof(Request))
        request.at_bytes = self.kept_from + self.kept.used_bytes
        request.slot = slot
        request.reads = reads
        request.parts = 1
        request.missing = 1
        request.muted = self.reply_mode != REPLIES_ON
        if not reads:
            self.written[slot >> 12] |= <uint64_t> 1 << (slot // SLOT_GROUP & 63)
            self.all_writes_end = self.next + 1
            if self.first_write_end == 0 and not request.muted:
                self.first_write_end = self.next + 1
        self.next += 1
        return request

    cdef int _send_one(self, int slot, bint reads, Span raw) except -1:
        cdef Backend backend = self.pool.find(slot, reads, self)
        if backend is None or backend.is_full():
            return self._wait_for_room(slot)
        if not reads and self.pool.hot is not None:
            self.pool.hot.wrote(slot)
        return self._send_to(backend, slot, reads, raw)

    cdef int _send_to(self, Backend backend, int slot, bint reads, Span raw) except -1:
        cdef Request *request = self._begin(slot, reads)
        if self.lead is not None:
            self._keep_lead(request)
            self.lead = None
        self._keep_request(raw)
        request.len_bytes = <Py_ssize_t> (self.kept_from + self.kept.used_bytes - request.at_bytes)
        self._hand_over(self.next - 1, backend)
        if self.reply_mode == REPLIES_SKIP:
            self.reply_mode = REPLIES_ON
        return TAKEN

    cdef int _keep_request(self, Span raw) except -1:
        """Appends the request to `kept`, in the form that the node will receive."""
        cdef Request *request
        cdef Value *value
        cdef int index
        if self.parser.unquoted.used_bytes == 0 and self.parser.arrived.used_bytes == 0:
            return buf_append_span(&self.kept, raw)
        for index in range(1, self.argc):  # re-encode an inline command, or one with a separately received argument
            value = self.argument_value(index)
            if value != NULL:
                request = &self.requests[(self.next - 1) & (self.room - 1)]
                self._keep_words(0, index)
                resp_prefixed(&self.kept, 36, <int64_t> value.len_bytes)
                request.value, request.value_at = value, <Py_ssize_t> (self.kept_from + self.kept.used_bytes - request.at_bytes)
                value_pin(value)
                self.kept_value_bytes += <Py_ssize_t> value.len_bytes
                buf_append(&self.kept, b"\r\n", 2)
                return self._keep_words(index + 1, self.argc - index - 1)
        return self._keep_words(0, self.argc)

    cdef int _keep_part(self, int first, int words) except -1:
        raise NotImplementedError

    cdef int _keep_lead(self, Request *request) except -1:
        request.lead_count += 1
        return buf_append(&self.kept, PyBytes_AS_STRING(self.lead), PyBytes_GET_SIZE(self.lead))

    cdef int _keep_words(self, int first, int count) except -1:
        """Appends `count` arguments from `first` on to `kept`. If `first` is 0, writes the header of all of them too."""
        cdef int index
        if first == 0:
            resp_prefixed(&self.kept, 42, self.argc)
        for index in range(first, first + count):
            resp_bulk(&self.kept, self.argv[index])
        return 0

    cdef int _hand_over(self, uint64_t number, Backend backend) except -1:
        cdef Request *request = &self.requests[number & (self.room - 1)]
        cdef Span words = span_of(self.kept.data + (request.at_bytes - self.kept_from), request.len_bytes)
        if request.lead_count:
            backend.put_led(self, number, words, request.lead_count, request.value, request.value_at)
        else:
            backend.put(self, number, False, words, request.value, request.value_at)
        request.state = SENT
        window_sent(&self.window, number, <int> (number - self.first), self.engine.monotonic_ms)
        self.in_flight += 1
        return 0

    cdef int _send_deferred(self) except -1:
        raise NotImplementedError

    cdef bint _takes_back(self, uint64_t number, Span outcome) except -1:
        raise NotImplementedError

    @property
    def crossslot_error(self):
        """Redis's error for keys of several slots, with the command that makes the client's database whole."""
        remedy = self.engine.database_layout.crossslot_remedy(self.database_number)
        return f"CROSSSLOT Keys in request don't hash to the same slot: {remedy}".encode()

    @property
    def state_at_nodes(self):
        """What node connections remember for it. CLIENT LIST shows that."""
        return None if self.pool.state_of is None else self.pool.state_of(self)

    cpdef wrote_to(self, int slot):
        """Records that the client wrote to this slot with a command that ran alone."""
        self.written[slot >> 12] |= <uint64_t> 1 << (slot // SLOT_GROUP & 63)

    def take_written(self):
        """The slots that it has written to since the last call: a bitmap with one bit for each SLOT_GROUP slots."""
        groups = 0
        for index in reversed(range(4)):
            groups = groups << 64 | self.written[index]
            self.written[index] = 0
        return groups

    # ------------------------------------------------------------------------------------------- pipelines

    cdef int note_piece(self, Py_ssize_t len_bytes) except -1:
        """Takes note of a read that begins with a new request. It may begin a new pipeline."""
        cdef int64_t start_bytes = self.input_bytes - len_bytes
        cdef bint is_cut = max(start_bytes - self.piece_start_bytes, len_bytes) >= PIECE_BYTES
        cdef bint is_answered = self.first == self.next and not self.blocked and self.out.used_bytes == self.out_sent
        self.piece_start_bytes = start_bytes

        if is_answered and not (is_cut and _may_go_on(self)):
            self.has_pipelined = _pipelines_writes(self)
            self.pipeline_first = self.next
            self.first_write_end = 0
            self.has_written_alone = False
        return 0

    @property
    def may_send_more(self):
        """Whether its pipeline has a write, and its last input may have been a piece that others follow."""
        cdef bint is_large = self.input_bytes - self.piece_start_bytes >= PIECE_BYTES
        return (self.first_write_end != 0 or self.has_written_alone) and is_large and _may_go_on(self)

    cdef bint owes_all_replies(self) noexcept:
        """Whether a write of its present pipeline has been answered, and the client waits for the rest."""
        if not (self.has_written_alone or 0 < self.first_write_end <= self.first):
            return False
        return (self.is_dismissed or not self.leaves) and not is_closed(self.fd)

    @property
    def would_repeat_write(self):
        """Whether a close would make it resend a write that has run. Its reply may still wait for an earlier one."""
        return self.owes_all_replies() or _has_waiting_write(self)

    # ------------------------------------------------------------------------------- the router's replies

    cdef bint _may_answer_ahead(self) noexcept:
        """Whether the router may answer the request in argv now, and `_keep_in_turn` its reply."""
        if self.first == self.next:
            return True

        # A listener's messages could get among that reply, and a large argument could halt with half of it written.
        if self.listens or self.parser.arrived.used_bytes > 0:
            return False
        return self.own_replies.used_bytes - self.own_at + self.parser.at_bytes < OWN_BYTES_MAX

    cdef int _keep_in_turn(self, Py_ssize_t mark) except -1:
        """Moves the output from `mark` on behind the requests under way."""
        cdef Py_ssize_t len_bytes = self.out.used_bytes - mark
        if self.first == self.next:
            return 0

        self.out.used_bytes = mark
        buf_append(&self.own_replies, self.out.data + mark, len_bytes)
        self.requests[(self.next - 1) & (self.room - 1)].own_bytes += <uint32_t> len_bytes
        return 0

    cdef int _write_own_replies(self, Py_ssize_t len_bytes) except -1:
        buf_append(&self.out, self.own_replies.data + self.own_at, len_bytes)
        self.own_at += len_bytes

        if self.own_at * 2 > self.own_replies.used_bytes:
            buf_drop_front(&self.own_replies, self.own_at)
            self.own_at = 0
        if self.own_replies.used_bytes == 0 and self.own_replies.cap_bytes > KEPT_BYTES:
            buf_free(&self.own_replies)
        return 0

    cdef int _write_or_pass_on(self, Py_ssize_t len_bytes, uint64_t next_number) except -1:
        """Writes the router's replies that follow a node's. Ahead of a transaction, they wait for the reply to its EXEC.

        After a close, libraries resend a transaction only if no part of it was answered.
        """
        cdef Request *following = &self.requests[next_number & (self.room - 1)]
        if next_number == self.next or following.lead_count < 2:
            return self._write_own_replies(len_bytes)
        following.ahead_bytes = <uint32_t> len_bytes
        return 0

    cdef int take_step(self) except -1:
        """A reply that is built in steps waits for its turn."""
        return Session.take_step(self) if self.first == self.next else self._wait_for_replies(0)

    def encoded(self, reply):
        """A reply of node.engine.requests.reply, other than an error, in this client's protocol."""
        cdef Py_ssize_t mark = self.out.used_bytes
        try:
            self.reply_value(reply)
            return span_bytes(span_of(self.out.data + mark, self.out.used_bytes - mark))
        finally:
            self.rewind(mark)

    # --------------------------------------------------------------------------- commands that run alone

    cdef int _attempt(self, FirstAttempt attempt, Py_ssize_t count) except -1:
        """Sends the `count` commands in `kept` in one piece, and blocks the client."""
        attempt.backend.put_together(self, 0, False, span_of(self.kept.data, self.kept.used_bytes), count)
        attempt.missing = count
        self.routes = self.pool.version
        self.attempt, self.blocked = attempt, True
        return 0

    cdef int _attempt_answered(self, bytes reply, bint has_failed) except -1:
        cdef FirstAttempt attempt = self.attempt
        if attempt.replies and attempt.replies[len(attempt.replies) - 1] == reply:
            reply = attempt.replies[len(attempt.replies) - 1]  # a long transaction gets the same one for each command
        attempt.replies.append(reply)
        attempt.has_failed |= has_failed
        attempt.missing -= 1
        if attempt.missing > 0:
            return 0
        if not attempt.has_failed and attempt.concludes(self):
            self.attempt = None
            _finish_with_own(self, attempt.replies[len(attempt.replies) - 1])
            return 0
        self.pool.on_failed_attempt(self, self.command.name, attempt.words)
        return 0

    def take_attempt(self):
        """Returns the command's failed first attempt, or None. The caller now answers for the connection that it borrowed."""
        attempt, self.attempt = self.attempt, None
        return attempt

    cpdef NodeWait begin_wait(self, list words):
        """Lets CLIENT UNBLOCK and the end of its input stop this blocking command, until that is answered."""
        if self.node_wait is None:
            self.node_wait = NodeWait(words)
            if self.notes is None:
                self.notes = {}
            self.notes[UNBLOCK_NOTE] = self.node_wait.unblock
        return self.node_wait

    def end_wait(self):
        """Takes `begin_wait` back."""
        if self.node_wait is not None:
            self.node_wait = None
            del self.notes[UNBLOCK_NOTE]

    def stop_waiting(self):
        """Called when the command has been answered or the client has disconnected."""
        cdef FirstAttempt attempt = self.attempt
        Session.stop_waiting(self)
        self.in_python = None
        if self.node_wait is not None:
            self.end_wait()
        if attempt is not None and _is_disconnected(self):
            self.attempt = None
            if attempt.has_borrowed:  # its command must not pop anything
                attempt.backend.drop("its client has gone")

    # --------------------------------------------------------------------------------------------- waiting

    cdef int _wait_for_replies(self, uint64_t wake_at) except -1:
        """Pauses the client until at most `wake_at` requests are unanswered."""
        self.waits = True
        self.wake_at = wake_at
        return WAITS

    cdef int _wait_for_room(self, int slot) except -1:
        """Pauses the client until the slot's node has a connection with room. Closes it or replies with an error if that takes too long."""
        if self.waits_ms == 0:  # a new wait
            self.pending_error = None
        cdef bytes text = self.pending_error or self.pool.unavailable_reason(slot)
        if text is not None:
            if self.first != self.next:
                return self._wait_for_replies(0)
            if self.in_waiting:  # it must leave this list, or no other pool would take it into its own
                self.pool.wake()
            if self.pool.closes_in_outage is not None and self.pool.closes_in_outage(self, b"-" + text):
                self.is_dismissed = True
                self.close_after_reply(text.decode("latin-1"))
            else:
                self._refuse(text)
            return TAKEN
        if self.waits_ms == 0:
            self.waits_ms = max(self.engine.monotonic_ms, 1)
        self.waits_slot = slot
        if not self.in_waiting:
            self.in_waiting = True
            self.pool.waiting.append(self)
        return WAITS

    def go_on(self):
        """Takes up the request that Pool.holds or a leaver has held."""
        self.waits = False
        if self.waker is not None:
            self.waker(self)

    def refuse(self, bytes text not None):
        """Makes the client's next request fail with this error, because it has waited too long for a node."""
        self.pending_error = text
        if self.waker is not None:
            self.waker(self)

    cdef bint has_work(self) except -1:
        """Whether a request that it has sent is still to be run or answered."""
        if self.is_dismissed:
            return self.first != self.next or self.blocked or (self.waiting_bytes() > 0 and self.owes_all_replies())
        return (
            self.first != self.next or self.waits or self.in_waiting or self.in_ready or self.more or self.blocked or self.stalled
        )

    cdef bint leave(self) except -1:
        """Handles a client that closed its sending side: its requests run, and it gets the replies. False if none are pending."""
        if not self.has_work() and self.out.used_bytes == self.out_sent:
            return False
        self.leaves = True
        self._set_reading(False)  # end of input would be reported as readable forever
        if self.node_wait is not None:  # as at a node, it does not wait on: it may be gone
            self.node_wait.stop()
        self._end_if_answered()
        return True

    cdef bint dismiss(self, str reason) except -1:
        """Takes no further request, and closes after the replies to those under way. False if no reply is pending."""
        self.is_dismissed = True
        self.close_reason = self.close_reason or reason
        return self.leave()

    @property
    def is_unlisted(self):
        """CLIENT LIST and CLIENT KILL leave it out."""
        return self.is_dismissed

    cdef int release_replies(self) except -1:
        """If the client would repeat a write, answers all requests under way, with errors for those that lack a reply.

        The client must be closed next.
        """
        cdef Request *request
        cdef uint64_t number
        cdef bytes reply
        self.deferred_count = 0
        if not self.would_repeat_write:
            return 0

        if self.blocked and self.steps is None:  # the close ends its attempt or its task
            self.blocked = self.is_corked = False
            return self._write_reply(span_of_bytes(OUTCOME_UNKNOWN))

        for number in range(self.first, self.next):
            request = &self.requests[number & (self.room - 1)]
            if request.state == ANSWERED:
                continue
            reply = _own_reply(self, request) or (OUTCOME_UNKNOWN if request.state == SENT or request.was_lost else NOT_EXECUTED)
            if request.state == RETRY:
                self._forget_reply(request)
            self._settle(number, span_of_bytes(reply))
        return 0

    cdef int _end_if_answered(self) except -1:
        if not self.has_work():
            self.closing = True
            self._speak()
        return 0

    cdef int run_buffered(self, int command_budget) except -1:
        Session.run_buffered(self, command_budget)
        if self.leaves:
            self._end_if_answered()
        return 0

    cdef int _set_reading(self, bint more) except -1:
        """Pauses or resumes reading from the client's socket."""
        if self.read_paused != more or self.pump is None or self.fd < 0 or (more and self.leaves):
            return 0
        self.read_paused = not more
        return self.pump._want(self, self.interest | EPOLLIN if more else self.interest)

    # --------------------------------------------------------------------------------------------- replies

    cdef int answered(self, uint64_t number, Span reply) except -1:
        """Called by a Backend with the reply to one of this client's requests."""
        cdef Request *request
        if _is_disconnected(self):
            return 0
        if self.attempt is not None:
            return self._attempt_answered(span_bytes(reply) if reply.len_bytes < LARGE_BYTES else move_to_bytes(reply), reply.at[0] == 45)
        request = &self.requests[number & (self.room - 1)]
        self.in_flight -= 1
        window_answered(&self.window, number, self.engine.monotonic_ms)
        self.reply_guess = max(reply.len_bytes, self.reply_guess - (self.reply_guess >> 3))
        if number < self.tried_end and self._takes_back(number, reply):
            return self._retry_if_settled()

        if is_refusal_reply(reply) or (self.retry_count and self._overtook(number)):
            if request.helped:
                self.pool.hot.refused(request.hot, self.engine.monotonic_ms)
            request.state = RETRY
            self.retry_count += 1
            self._keep_reply(request, reply)
        else:
            if request.hot != 0 and not request.helped:
                _learn_from(self, request, reply)
            elif not request.reads and self.pool.hot is not None:
                self.pool.hot.wrote(request.slot)  # a later read on another connection may have overtaken the write
            if reply.at[0] == 45:
                _note_error(self, request, reply)
            self._settle(number, reply)
            if self.deferred_count:
                self._send_deferred()
        return self._retry_if_settled() if self.retry_count else 0

    cdef bint _overtook(self, uint64_t number) noexcept:
        """Whether a node executed this request after refusing an earlier one for the same slot. Fences make that rare."""
        cdef int slot = self.requests[number & (self.room - 1)].slot
        cdef uint64_t other
        cdef Request *request
        for other in range(self.first, number):
            request = &self.requests[other & (self.room - 1)]
            if request.state == RETRY and request.slot == slot:
                return True
        return False

    cdef int lost(self, uint64_t number, bytes why) except -1:
        """Called by a Backend whose connection broke before it answered this request."""
        cdef Request *request
        if _is_disconnected(self):
            return 0
        if self.attempt is not None:
            return self._attempt_answered(why, True)
        request = &self.requests[number & (self.room - 1)]
        self.in_flight -= 1
        if number < self.tried_end and self._takes_back(number, span_of_bytes(why)):
            return self._retry_if_settled()

        request.state = RETRY
        request.was_lost |= why != UNSENT
        self.retry_count += 1
        self._keep_reply(request, span_of(PyBytes_AS_STRING(why), PyBytes_GET_SIZE(why)))
        return self._retry_if_settled()

    cdef int _retry_if_settled(self) except -1:
        if self.retry_count and self.in_flight == 0:
            self.takes_bypass = False  # reads and writes are resent together
            if self.retry_ms == 0:
                self.retry_ms = max(self.engine.monotonic_ms, 1)
            self.pool.on_retry(self)
        return 0

    cdef int _keep_reply(self, Request *request, Span reply) except -1:
        cdef Buf moved
        cdef Request *other
        cdef uint64_t number
        if self.early.used_bytes > KEPT_BYTES and self.early_bytes * 2 < self.early.used_bytes:
            memset(&moved, 0, sizeof(Buf))
            for number in range(self.first, self.next):
                other = &self.requests[number & (self.room - 1)]
                if other.reply_bytes > 0:
                    buf_append(&moved, self.early.data + other.reply_at, other.reply_bytes)
                    other.reply_at = moved.used_bytes - other.reply_bytes
            buf_free(&self.early)
            self.early = moved
        request.reply_at = self.early.used_bytes
        request.reply_bytes = reply.len_bytes
        self.early_bytes += reply.len_bytes
        buf_move(&self.early, reply)
        if self.pump is not None and self.pump._weighs:  # measure now, because no send will do it until the earlier replies arrive
            self.pump._weigh(self)
        return 0

    cdef int _settle(self, uint64_t number, Span reply) except -1:
        """Writes the final reply to a request, or buffers it until all earlier requests are answered."""
        cdef Request *request = &self.requests[number & (self.room - 1)]
        cdef Request *head
        cdef bytes error
        if reply.at[0] == 45:
            error = span_bytes(reply)
            if is_marked(span_of(reply.at + 1, reply.len_bytes - 1)):
                error = b"-" + error[1 + EXECUTED_BYTES:]
            elif request.was_lost and not request.reads:
                error = after_loss(error)
            reply = span_of(PyBytes_AS_STRING(error), PyBytes_GET_SIZE(error))
            if request.join == ROUTING_OWN:
                self._count_error(error)
        if number == self.first and request.join == ROUTING_OWN:
            if self.pump is not None:
                self.pump._lend(self)
            if request.own_bytes | request.ahead_bytes:
                _write_among_own_replies(self, request, reply)
            elif not request.muted:
                self._write_reply(reply)
            _drop_value(self, request)
            self.first += 1
        else:
            request.state = ANSWERED
            if request.join != ROUTING_OWN and _overflows(self, reply.len_bytes):
                reply = span_of(<const char *> DROPPED, len(DROPPED))
            self._keep_reply(request, reply)
            head = &self.requests[(number - request.back) & (self.room - 1)]
            head.missing -= 1
            if head.missing > 0 or number - request.back != self.first:
                return 0
        self._flush()
        self._speak()
        return self._go_on_if_answered()

    cdef int _flush(self) except -1:
        """Writes the buffered replies that are next in order, and drops their requests."""
        cdef Request *head
        cdef Request *request = NULL
        cdef uint32_t index
        if self.pump is not None:
            self.pump._lend(self)
        while self.first != self.next:
            head = &self.requests[self.first & (self.room - 1)]
            if head.missing > 0:
                break
            if head.ahead_bytes:
                self._write_own_replies(head.ahead_bytes)
            if not head.muted:
                if head.join == ROUTING_OWN:
                    _write_early(self, span_of(self.early.data + head.reply_at, head.reply_bytes))
                else:
                    self._write_joined(head)
            for index in range(head.parts):
                request = &self.requests[(self.first + index) & (self.room - 1)]
                self.early_bytes -= request.reply_bytes
                request.reply_bytes = 0
            if request.own_bytes:  # of the last part
                self._write_or_pass_on(request.own_bytes, self.first + head.parts)
            _drop_value(self, head)
            self.first += head.parts
        if self.held_pushes is not None:
            self._release_pushes()
        return self._forget_answered()

    cdef int _release_pushes(self) except -1:
        cdef Py_ssize_t count = 0
        for number, message in () if self.holds_pushes else self.held_pushes:
            if number > self.first:
                break
            self.write(message)
            count += 1
        self.held_pushes = self.held_pushes[count:] or None
        return 0

    def invalidate(self, bytes message not None):
        """Sends an invalidation after the replies that have arrived before it, and that may have the old value."""
        cdef bint has_waiting_reply = self.early_bytes > 0 or self.gathered_end > self.first or self.holds_pushes
        if self.held_pushes is None and not has_waiting_reply:
            self.write(message)
        elif self.held_pushes is None or len(self.held_pushes) >= HELD_PUSHES_MAX:
            self.held_pushes = [(self.next, message if self.held_pushes is None else INVALIDATE_ALL)]
        else:
            self.held_pushes.append((self.next, message))

    def hold_pushes(self, bint holds):
        """Makes `invalidate` wait while Python collects the parts of a reply."""
        self.holds_pushes = holds
        if self.held_pushes is not None:
            self._release_pushes()

    @property
    def taken_bytes(self):
        """The part of `input_bytes` that it has turned into requests."""
        return self.input_bytes - self.waiting_bytes()

    cdef int _write_reply(self, Span reply) except -1:
        if self.out.cap_bytes - self.out.used_bytes < reply.len_bytes:
            return buf_move(&self.out, reply)
        return buf_append_span(&self.out, reply)

    cdef int _write_joined(self, Request *head) except -1:
        raise NotImplementedError

    cdef int _count_error(self, bytes reply) except -1:
        return self.count_error(reply[1:-2])

    cdef int _report_crossslot(self, str name) except -1:
        if self.pool.handle_in_python is not None:
            self.pool.handle_in_python(self, "crossslot", [name.encode()])
        return 0

    cdef int _forget_answered(self) except -1:
        """Frees the buffer space of requests and replies that are no longer needed."""
        cdef Py_ssize_t done_bytes
        if self.early_bytes == 0:
            self.early.used_bytes = 0
            if self.early.cap_bytes > KEPT_BYTES:
                buf_free(&self.early)
        if self.first == self.next:
            self.retry_ms = 0
            self.kept_from += self.kept.used_bytes
            self.kept.used_bytes = 0
            if self.kept.cap_bytes > KEPT_BYTES:
                buf_free(&self.kept)
            return 0
        done_bytes = <Py_ssize_t> (self.requests[self.first & (self.room - 1)].at_bytes - self.kept_from)
        if done_bytes > KEPT_BYTES and done_bytes * 2 > self.kept.used_bytes:
            buf_drop_front(&self.kept, done_bytes)
            self.kept_from += done_bytes
        return 0

    cdef int _speak(self) except -1:
        self.is_corked = False
        if self.pump is not None and self.pump._running:
            self.pump._queue_replies(self)
        elif self.waker is not None:
            self.waker(self)
        return 0

    cdef int _go_on_if_answered(self) except -1:
        if self.leaves and self.waiting_bytes() > 0 and self.waker is not None:
            self.waker(self)  # this reply may have come while its requests are taken, so only `run_buffered` can tell the end
        elif self.leaves:
            self._end_if_answered()

        if self.waits and self.next - self.first <= self.wake_at and self.retry_count == 0:
            self.waits = False
            if self.waker is not None:
                self.waker(self)
        return 0

    # ---------------------------------------------------------------------------------------- from Python

    def to_resend(self):
        """Returns the refused or lost requests in order, as (number, slot, whether it only reads, request, why).

        `why` is the node's error, UNSENT, UNKNOWN or SILENT. Any other reply means that the request was executed before an
        earlier one that was refused.
        """
        cdef Request *request
        cdef uint64_t number
        found = []
        for number in range(self.first, self.next):
            request = &self.requests[number & (self.room - 1)]
            if request.state == RETRY:
                found.append(
                    (
                        number,
                        request.slot,
                        request.reads,
                        whole_request(self, request),
                        span_bytes(span_of(self.early.data + request.reply_at, request.reply_bytes)),
                    )
                )
        return found

    @property
    def is_carried(self):
        """Whether it has sent SELECT among the requests under way (selection.pyx)."""
        return self.carried_end > self.first

    def database_of(self, uint64_t number):
        """The number of the database for which it has sent this request."""
        return database_of(self, self._lost_request(number))

    def is_gathered(self, uint64_t number):
        """Whether this request must get its reply from Python, because it cannot simply be resent."""
        return self._lost_request(number).is_gathered

    def is_watched(self, uint64_t number):
        """Whether this request is a WATCH or its transaction, which must not be resent."""
        return self._lost_request(number).is_watched != 0

    def resend(self, uint64_t number):
        """Resends a request to its slot's current node. Returns False if there is no connection to that node."""
        cdef Request *request = self._lost_request(number)
        cdef Backend backend = self.pool.find(request.slot, request.reads, self)
        if backend is None:
            return False
        self._forget_reply(request)
        if not request.reads and self.pool.hot is not None:
            self.pool.hot.wrote(request.slot)
        self._hand_over(number, backend)
        return True

    def answer(self, uint64_t number, bytes reply not None):
        """Completes a request that awaits a retry, with a reply obtained elsewhere or with a final error."""
        cdef Request *request = self._lost_request(number)
        self._forget_reply(request)
        if not request.reads and self.pool.hot is not None:
            self.pool.hot.wrote(request.slot)
        self._settle(number, span_of(PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply)))
        if self.deferred_count:
            self._send_deferred()
        if self.retry_count == 0 and self.waker is not None:
            self.waker(self)

    cdef Request *_lost_request(self, uint64_t number) except NULL:
        cdef Request *request
        if not self.first <= number < self.next:
            raise ValueError(f"there is no request {number}")
        request = &self.requests[number & (self.room - 1)]
        if request.state != RETRY:
            raise ValueError(f"request {number} needs not be sent again")
        return request

    cdef int _forget_reply(self, Request *request) except -1:
        self.early_bytes -= request.reply_bytes
        request.reply_bytes = 0
        request.state = SENT
        self.retry_count -= 1
        return 0
