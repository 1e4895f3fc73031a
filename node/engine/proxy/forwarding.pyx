"""Multiplexes clients' requests over a few node connections, and returns the replies in each client's order.

    client 1   GET a   SET b 1   GET c                 backend A   GET a (1)  GET x (2)  GET c (1)
               |       |         |                     backend B   SET b 1 (1)
               first ------------ next                             oldest ------ newest

A Client copies each complete request unchanged to the output of the Backend (backends.pyx) for its slot, and both record it in a
ring. The reply to a client's oldest request goes straight to its output, and other replies wait in `early`. This path creates no
Python objects. A request's first large argument is not copied, but sent from the block that received it.

A command with keys in several slots is split into one request per key. The replies are joined when the last one arrives.

A request is resent if a node refused it (its slot has moved, or there was a failover) or its connection broke. It keeps its place
in the client's order. Meanwhile no new request is taken from this client, or two writes to one key could be reordered. For the
same reason, requests on old routes are answered before any is sent on new routes, and a node refuses the requests for a slot that
are already on their way behind a refused one (requests/routers.pyx).

All queues are bounded. A client has a window of requests in flight (window.pxd). The window is smaller if replies are large,
because the client may not read them. Further requests wait, and at most RECEIVED_BYTES of them are read.
"""

from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memset

from node.engine.data.whole_databases cimport named_database
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_drop_front, buf_free
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64
from node.engine.memory.value cimport value_pin, value_span, value_unpin
from node.engine.proxy.backends cimport Requester, Backend, Pool
from node.engine.proxy.hot cimport Hot
from node.engine.proxy.window cimport WINDOW_FIRST, window_answered, window_sent
from node.engine.requests.authorization cimport forbids, must_log_in, permits, unauthenticated_limits
from node.engine.requests.engine cimport PAUSE_ALL, PAUSE_NONE, PAUSE_WRITE
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.leases cimport with_lease
from node.engine.requests.registry cimport (
    FLAG_MAY_REPLICATE,
    FLAG_MOVABLEKEYS,
    FLAG_NO_AUTH,
    FLAG_NO_MULTI,
    FLAG_PUBSUB,
    FLAG_READONLY,
    FLAG_WRITE,
    Command,
)
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.resp cimport (
    PARSE_BROKEN,
    PARSE_EMPTY,
    PARSE_MORE,
    Parser,
    parser_drop_arrived,
    parser_restart,
    parser_step,
    resp_bulk,
    resp_prefixed,
)
from node.engine.requests.routers cimport EXECUTED_BYTES, begins, is_marked, is_refusal_reply
from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES, Session
from node.engine.requests.transaction cimport Transaction, is_queued
from node.engine.sockets.poller cimport EPOLLIN
from node.engine.sockets.pump cimport Pump

import re

from node.engine.proxy.backends import UNSENT
from node.engine.requests.databases import name_refusal
from node.engine.requests.reply import NO_REPLY

cdef enum:
    REPLIES_BYTES_MAX = 16 * 1024 * 1024  # the limit on the estimated size of one client's outstanding replies
    REPLY_BYTES = 128 * 1024  # the initial estimate of a reply's size, so a new client has few requests in flight
    RECEIVED_BYTES = 64 * 1024  # the most input that is buffered for a waiting client
    KEPT_BYTES = 64 * 1024  # empty buffers up to this size are kept for reuse
    LOOKAHEAD_BYTES = 1024  # of waiting requests, searched for a subscription
    HELD_PUSHES_MAX = 1024  # beyond that, one message invalidates everything

    SLOT_GROUP = 64  # a client's writes are recorded per group of this many slots

cdef enum:  # results of _slot
    NO_KEYS = -1
    SEVERAL = -2

INVALIDATE_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"
cdef object SUBSCRIPTION = re.compile(rb"\*\d+\r\n\$(?:9\r\n|10\r\n[psPS])(?i:subscribe)\r\n")
cdef bytes DROPPED = b"-ERR the reply exceeds client-output-buffer-limit\r\n"
cdef bytes NO_PREFIX = b"ERR CLIENT PREFIX does not work through a router: SELECT a whole database instead"
cdef bytes NO_PASSWORD = (
    b"ERR requirepass would reach the primaries only, and leave this router and the replicas open:"
    b" use ACL SETUSER default >PASSWORD"
)
# The router applies these parameters to itself too (router/proxy/config_set.py), which it cannot do in a transaction.
GUARDS = frozenset(("client-allow", "http-allow", "cluster-allow", "protected-mode", "tls-auth-clients", "spread-databases"))
# A transaction runs on a node connection that clients share. These commands would change it for all of them.
cdef frozenset CHANGES_CONNECTION = frozenset((
    "auth", "hello", "monitor", "asking", "readonly", "readwrite", "replconf",
    "subscribe", "psubscribe", "ssubscribe", "unsubscribe", "punsubscribe", "sunsubscribe",
    "client|capa", "client|import-source", "client|no-evict", "client|no-touch", "client|prefix", "client|reply",
    "client|setinfo", "client|setname", "client|tracking",
))
# These are meant for the router or its clients, of which a node knows nothing.
cdef frozenset ACTS_ON_ROUTER = frozenset(("client|kill", "client|list", "client|pause", "client|unblock", "client|unpause", "debug"))
cdef frozenset WHOLE_DATABASE = frozenset(("dbsize", "flushdb", "keys", "randomkey", "scan"))


def after_loss(bytes reply not None):
    """The reply for a write that was resent after a broken connection. If a node refuses it now, the first attempt may have run."""
    if reply.startswith((b"-CLUSTERDOWN ", b"-EXECABORT ", b"-MISCONF ", b"-NOREPLICAS ", b"-OOM ")):
        return reply[:-2] + b" (whether an earlier attempt was executed is unknown)\r\n"
    return reply


# Whether a command that Python handles may write. We do not look for its keys.
cdef inline bint _may_write(Command command) except -1:
    return command.flags & (FLAG_WRITE | FLAG_MOVABLEKEYS | FLAG_MAY_REPLICATE) != 0 or command.name == "exec"


# The ACL check for commands that no node checks right away.
cdef bytes _forbids(Client client, Command command, bint queued):
    cdef Span *words = client.argv
    if client.authenticated and not client.user.limited:
        return None
    if client.key_prefix is not None:  # ACL rules apply to the prefixed names
        client.argv = client.key_prefix.put(command, words, client.argc)
    refusal = forbids(client, command, client.database, queued, client)
    client.argv = words
    return refusal


# No node checks a read that the router's cache answers. If this check fails, the node gets the request and decides.
cdef bint _may_read_cached(Client client, Command command) except -1:
    cdef Span *words = client.argv
    cdef bint permitted
    if not client.user.limited:
        return True
    if client.key_prefix is not None:
        client.argv = client.key_prefix.put(command, words, client.argc)
    permitted = permits(client, command, client.database)
    client.argv = words
    return permitted


# Whether any copy of a hot key can answer this read.
cdef bint _may_go_in_turn(Command command) except -1:
    return 0 < command.first_key == command.last_key and (command.arity > 0 or "has_cursor" not in command.spec.internal_flags)


# Whether the client awaits the reply to a write to this slot. Until then, a cached reply or a replica may be older than that write.
cdef bint _awaits_write(Client client, int slot) noexcept:
    cdef uint64_t number
    cdef Request *request
    for number in range(client.first, client.all_writes_end):
        request = &client.requests[number & (client.room - 1)]
        if request.slot == slot and not request.reads:
            return True
    return False


cdef bint _sets_password(Client client, Command command) except -1:
    cdef int index
    if command.name == "config|set":
        for index in range(2, client.argc, 2):
            if span_is(client.argv[index], "REQUIREPASS"):
                return True
    return False


cdef bint _sets_a_guard(Client client, Command command) except -1:
    if command.name == "config|set":
        for name in client.arguments()[2::2]:
            if name.lower().decode("latin-1") in GUARDS:
                return True
    return False


# Whether the one node that runs a transaction would give this command a wrong result.
cdef bint _needs_the_router(Client client, Command command) except -1:
    if command.name in CHANGES_CONNECTION or command.name in ACTS_ON_ROUTER:
        return True
    if len(client.pool.backends) <= 1 or command.first_key > 0:
        return False
    if command.name in WHOLE_DATABASE:
        return client.home < 0
    return client.pool.needs_all_shards is not None and client.pool.needs_all_shards(client.arguments())


# Whether a split command's replies would exceed the output limit with more_bytes. If so, the pump closes the client.
cdef bint _overflows(Client client, Py_ssize_t more_bytes) except -1:
    if not client.flooded and client.pump is not None:
        if 0 < client.pump.output_hard_limit_bytes < client.early_bytes + more_bytes:
            client.close_reason = client.pump.reply_refusal(client, client.early_bytes + more_bytes)
            client.flooded = True
            client._speak()
    return client.flooded


# Whether a script has used a key of another slot without declaring it.
cdef bint _is_script_crossslot(Span reply) noexcept:
    return begins(reply, b"-ERR Script attempted to access ", 32)


cdef int _count_error(Client client, bytes reply) except -1:
    return client.engine.count_error(reply[1:-2].split(b" ", 1)[0])


cdef int _report_crossslot(Client client, str name) except -1:
    if client.pool.handle_in_python is not None:
        client.pool.handle_in_python(client, "crossslot", [name.encode()])
    return 0


# Tells of a subscription among the requests that wait, so that other clients' messages do not overtake it.
cdef int _report_subscription(Client client, Span waiting) except -1:
    waiting.len_bytes = min(waiting.len_bytes, <Py_ssize_t> LOOKAHEAD_BYTES)
    if client.pool.handle_in_python is not None and SUBSCRIPTION.search(span_bytes(waiting)) is not None:
        client.pool.handle_in_python(client, "subscribes", [])
    return 0


cdef void _drop_value(Client client, Request *request) noexcept:
    if request.value != NULL:
        client.kept_value_bytes -= <Py_ssize_t> request.value.len_bytes
        value_unpin(&client.engine.keyspace.store.values, request.value)
        request.value = NULL


cdef bytes _whole_request(Client client, Request *request):
    cdef bytes kept = span_bytes(span_of(client.kept.data + (request.at_bytes - client.kept_from), request.len_bytes))
    if request.value == NULL:
        return kept
    return b"".join((kept[:request.value_at], span_bytes(value_span(request.value)), kept[request.value_at:]))


cdef class Client(Requester):
    def __del__(self):  # not in __dealloc__, where the keyspace may already be freed
        cdef uint64_t number
        self.drop_pins()
        for number in range(self.first, self.next):
            _drop_value(self, &self.requests[number & (self.room - 1)])

    def __dealloc__(self):
        free(self.requests)
        buf_free(&self.kept)
        buf_free(&self.early)

    def join(self, Pump pump, Pool pool not None):
        """Sets its pump, and the pool whose connections it uses. Call this before the pump adopts it."""
        self.pump = pump
        self.pool = pool
        self.home = -1
        self.window.size = WINDOW_FIRST
        self.reply_guess = REPLY_BYTES

    cdef Py_ssize_t forwarding_bytes(self) noexcept:
        cdef Py_ssize_t kept_bytes = self.kept.used_bytes + self.kept_value_bytes
        return kept_bytes + self.early.used_bytes + <Py_ssize_t> ((self.next - self.first) * sizeof(Request))

    # -------------------------------------------------------------------------------------------- requests

    cdef int _process(
        self, const uint8_t *data, Py_ssize_t len_bytes, Py_ssize_t *consumed_bytes, int command_budget
    ) except -1:
        cdef Py_ssize_t taken_bytes
        cdef int outcome
        cdef bint waits = False
        while consumed_bytes[0] < len_bytes:
            if self.retry_count:
                self._wait_for_replies(0)
            if self.closing or self.blocked or self.stalled or self.retry_count:
                waits = True
                break
            if command_budget <= 0 or self.out.used_bytes - self.out_sent > OUTPUT_PAUSE_BYTES:
                self.more = True
                if self.engine.ticks_mark >= self.slice_end_ticks:
                    _report_subscription(self, span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]))
                break
            taken_bytes = 0
            outcome = self._next(span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]), &taken_bytes)
            consumed_bytes[0] += taken_bytes
            if outcome != TAKEN:
                waits = outcome == WAITS
                break
            command_budget -= 1
            if command_budget & 15 == 0 and self.engine.tick_source != NULL:
                self.engine.ticks_mark = self.engine.tick_source()  # forwarded commands are not timed
            if self.engine.ticks_mark >= self.slice_end_ticks:
                command_budget = 0
        if waits:
            if self.blocked or self.in_waiting or (self.waits and self.wake_at == 0):
                _report_subscription(self, span_of(data + consumed_bytes[0], len_bytes - consumed_bytes[0]))
            if len_bytes - consumed_bytes[0] > RECEIVED_BYTES:
                self._set_reading(False)
        elif self.read_paused:
            self._set_reading(True)
        return 0

    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1:
        """Takes one request from the front of the input. TAKEN, WAITS or UNFINISHED."""
        cdef Parser *parser = &self.parser
        cdef Py_ssize_t size
        cdef int outcome = parser_step(parser, input, &unauthenticated_limits if must_log_in(self) else &self.engine.limits)
        if outcome == PARSE_MORE:
            return UNFINISHED
        size = parser.at_bytes
        if outcome == PARSE_EMPTY:
            taken_bytes[0] = size
            parser_restart(parser)
            return TAKEN
        if outcome == PARSE_BROKEN:
            parser_restart(parser)
            if self.first != self.next:  # answer its earlier requests first
                return self._wait_for_replies(0)
            self.input_at = input.at
            Session._process(self, input.at, input.len_bytes, taken_bytes, 1)  # finds the same fault, and writes the error
            return UNFINISHED
        self.argv = parser.argv + parser.argv_base
        self.argc = <int> parser.argc
        outcome = self._take(span_of(input.at, size))
        if outcome == WAITS:
            parser_restart(parser)
            return WAITS
        if self.lead is not None and self.transaction is None and not self.blocked:
            if not span_is(self.argv[0], "CLIENT") and not span_is(self.argv[0], "MULTI"):
                self.lead = None  # a command that reaches no node uses up CLIENT CACHING too
        if outcome == OWN:
            parser_restart(parser)
            self.input_at = input.at
            Session._process(self, input.at, size, taken_bytes, 1)
            return TAKEN
        taken_bytes[0] = size
        self.waits_ms = 0
        if parser.arrived.used_bytes > 0:
            parser_drop_arrived(parser, &self.keyspace.store.values)
        parser_restart(parser)
        return TAKEN

    cdef int _take(self, Span raw) except -1:
        """Routes the request in argv."""
        cdef Command command
        cdef int slot
        cdef uint8_t routing
        cdef bint reads
        cdef int outcome
        cdef void *found = self.engine.registry.find(self.argv[0])
        if found != NULL:
            command = <Command> <PyObject *> found
            if command.children is not None and self.argc > 1:
                command = command.children.get(span_bytes(self.argv[1]).lower())
            if command is not None and 0 < command.arity < self.argc:
                command = with_lease(self.engine, command, self.argv, self.argc) or command
        if (
            found == NULL
            or command is None
            or (command.arity > 0 and self.argc != command.arity)
            or self.argc < -command.arity
            or (must_log_in(self) and not command.flags & FLAG_NO_AUTH)
        ):
            return OWN if self.first == self.next else self._wait_for_replies(0)  # the Session writes the error
        routing = <uint8_t> PyBytes_AS_STRING(self.pool.routings)[command.number]
        if self.engine.pause_mode != PAUSE_NONE and command.name != "client|unpause":
            if self._is_paused(self.transaction.some_flags if self.transaction is not None and command.name == "exec" else command.flags):
                return WAITS
        if self.transaction is not None and is_queued(command):
            return self._queue(command)
        if self.pool.changing and not command.flags & FLAG_READONLY and self.pool.holds(self, command.name, _may_write(command)):
            return self._wait_for_replies(0)
        if routing == ROUTING_IN_PYTHON or self.subscribed:
            return self._hand_to_python(command)
        if routing == ROUTING_OWN or routing == ROUTING_REFUSED:
            if self.first == self.next and command.name == "client|prefix":  # the selected database decides it
                self._reject(command, NO_PREFIX)
                return TAKEN
            return OWN if self.first == self.next else self._wait_for_replies(0)
        if self._may_ask() == WAITS:
            return WAITS
        slot = self._slot(command)
        if slot == SEVERAL:
            if routing == ROUTING_MERGED:
                return self._hand_to_python(command)
            if routing != ROUTING_ONE and routing != ROUTING_SCRIPT:
                return self._split(command, routing)
            if self.first != self.next:
                return self._wait_for_replies(0)
            command.rejected += 1
            self._refuse(self.crossslot_error)
            _report_crossslot(self, command.name)
            return TAKEN
        if slot == NO_KEYS:
            # Any node can answer it. PUBLISH counts the subscribers of its node, and the proxy's are at the owner of slot 0.
            slot = 0 if command.flags & FLAG_PUBSUB else <int> (self.id & 16383)
        reads = command.flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY and not self.is_watching
        if self.pool.bypasses is not None and self._choose_connection(slot, not reads or command.flags & FLAG_MAY_REPLICATE != 0) == WAITS:
            return WAITS
        if routing == ROUTING_SCRIPT and self.pool.scripts is not None:
            self.pool.scripts.asked_for(self.pool.find(slot, reads, self), command.name, span_bytes(self.argv[1]))
        if not reads or not self.pool.uses_hot or self.pool.hot is None or self.listens:
            outcome = self._send_one(slot, reads, raw)
        elif self.pool.hot.keep_ms > 0 and self.argc == 2 and command.name == "get" and _may_read_cached(self, command):
            outcome = self._send_hot(slot, raw)
        elif self.pool.hot.replica_ms > 0 and _may_go_in_turn(command):
            outcome = self._send_in_turn(slot, self.argv[command.first_key], raw)
        else:
            outcome = self._send_one(slot, reads, raw)
        return self._count(command) if outcome == TAKEN else outcome

    cdef bint _is_paused(self, uint32_t flags) except -1:
        """Stalls the client if CLIENT PAUSE holds a command with these flags."""
        cdef int mode = self.engine.review_pauses()
        self.stalled = mode == PAUSE_ALL or (mode == PAUSE_WRITE and flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0)
        self.was_held |= self.stalled and self.leaves
        return self.stalled

    cdef int _may_ask(self) except -1:
        """Returns TAKEN if the client may send one more request, and otherwise WAITS."""
        cdef int64_t unanswered = <int64_t> (self.next - self.first)
        if unanswered >= self.window.size or unanswered * self.reply_guess > REPLIES_BYTES_MAX:
            return self._wait_for_replies(<uint64_t> unanswered // 2)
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

    cdef int _send_hot(self, int slot, Span raw) except -1:
        """Answers a GET from the hot-key cache, or forwards it."""
        cdef Hot hot = self.pool.hot
        cdef Span answer
        cdef uint64_t hash = 0
        cdef Request *request
        cdef int outcome
        if not hot.lookup(<void *> self.pool, self.argv[1], slot, self.engine.monotonic_ms, &answer, &hash):
            outcome = self._send_one(slot, True, raw)
            if outcome == TAKEN and hash != 0 and self.first != self.next:  # a refused request is not in the ring
                request = &self.requests[(self.next - 1) & (self.room - 1)]
                request.hot = hash
                request.writes = hot.writes_to(slot)
            return outcome
        if _awaits_write(self, slot):
            return self._send_one(slot, True, raw)
        hot.answered += 1
        self._begin(slot, True)
        if self.reply_mode == REPLIES_SKIP:
            self.reply_mode = REPLIES_ON
        self._settle(self.next - 1, answer)
        return TAKEN

    cdef int _send_in_turn(self, int slot, Span key, Span raw) except -1:
        """Forwards a read of one key, to a replica if the key is hot."""
        cdef Hot hot = self.pool.hot
        cdef uint64_t hash = 0
        cdef uint32_t turn = hot.turn(<void *> self.pool, key, slot, self.engine.monotonic_ms, &hash)
        cdef Backend helper = None if turn == 0 or _awaits_write(self, slot) else self.pool.helper(slot, turn, self)
        cdef Request *request
        if helper is None:
            return self._send_one(slot, True, raw)
        self._send_to(helper, slot, True, raw)
        hot.spread += 1
        request = &self.requests[(self.next - 1) & (self.room - 1)]
        request.helped = True
        request.hot = hash
        return TAKEN

    cdef int _hand_to_python(self, Command command) except -1:
        if self.first != self.next:
            return self._wait_for_replies(0)
        refusal = _forbids(self, command, self.transaction is not None)
        if refusal is None and _sets_password(self, command):
            refusal = NO_PASSWORD
        if refusal is not None:
            self._reject(command, refusal)
            return TAKEN
        if self.pool.hot is not None and _may_write(command):
            self.pool.hot.wrote(-1)
        self._count(command)
        self.engine.python_calls += 1
        self.blocked = True
        self.pool.handle_in_python(self, command.name, self.arguments())
        return TAKEN

    cdef int _slot(self, Command command) except -3:
        """Returns the slot of all keys in argv, or NO_KEYS, or SEVERAL."""
        cdef KeyPositions keys
        cdef int index
        cdef int slot
        if self.home >= 0 and not command.flags & FLAG_PUBSUB:
            return self.home
        if not find_keys(command, self.argv, self.argc, &keys):
            slots = {slot_of_span(self.argv[<int> place]) for place in listed_keys(command, self.argv, self.argc)}
            return SEVERAL if len(slots) > 1 else slots.pop() if slots else NO_KEYS
        if keys.first == 0:
            return NO_KEYS
        slot = <int> slot_of_span(self.argv[keys.first])
        index = keys.first + keys.step
        while index <= keys.last:
            if <int> slot_of_span(self.argv[index]) != slot:
                return SEVERAL
            index += keys.step
        return slot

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

    cdef int _keep_lead(self, Request *request) except -1:
        request.led = True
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
        if request.led:
            backend.put(None, 0, False, words, request.value, request.value_at)  # sends the lead and the request together
            backend.put(self, number, False, span_of(NULL, 0))
        else:
            backend.put(self, number, False, words, request.value, request.value_at)
        request.state = SENT
        window_sent(&self.window, number, <int> (number - self.first), self.engine.monotonic_ms)
        self.in_flight += 1
        return 0

    cdef int _split(self, Command command, int routing) except -1:
        """Splits a command into one request per key, or per key-value pair."""
        cdef int words = 2 if routing == ROUTING_PAIRS else 1
        cdef bint reads = command.flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY and not self.is_watching
        cdef int outcome, index
        cdef bytes refusal = None
        if self.user.limited and not permits(self, command, self.database):  # a node would refuse only some parts
            if self.first != self.next:
                return self._wait_for_replies(0)
            refusal = _forbids(self, command, False)
        if refusal is None and routing == ROUTING_PAIRS and self.argc % 2 == 0:
            if self.first != self.next:
                return self._wait_for_replies(0)
            refusal = b"ERR wrong number of arguments for 'mset' command"
        for index in range(1, 0 if reads else self.argc):
            if refusal is None and named_database(self.argv[index]) >= 0 and (index - 1) % words == 0:
                refusal = name_refusal(self, span_bytes(self.argv[index]))
                if refusal is not None and self.first != self.next:
                    return self._wait_for_replies(0)
        if refusal is not None:
            self._reject(command, refusal)
            return TAKEN
        outcome = self._send_parts(1, words, reads, routing)
        return self._count(command) if outcome == TAKEN else outcome

    cdef int _send_parts(self, int first_key, int words, bint reads, int routing) except -1:
        """Sends each key from argv[first_key] on as a separate request of `words` arguments."""
        cdef int count = (self.argc - first_key) // words
        cdef int index
        cdef int slot
        cdef Backend backend
        cdef Request *request
        cdef uint64_t head = self.next
        for index in range(count):  # send all parts or none, because a waiting part would hold up the requests behind it
            slot = <int> slot_of_span(self.argv[first_key + index * words])
            if self.pool.bypasses is not None and self._choose_connection(slot, not reads) == WAITS:
                return WAITS
            backend = self.pool.find(slot, reads, self)
            if backend is None or backend.is_full():
                return self._wait_for_room(slot)
        for index in range(count):
            slot = <int> slot_of_span(self.argv[first_key + index * words])
            if not reads and self.pool.hot is not None:
                self.pool.hot.wrote(slot)
            request = self._begin(slot, reads)
            request.back = <uint32_t> index
            request.join = <uint8_t> routing
            if self.lead is not None:
                self._keep_lead(request)
            self._keep_part(first_key + index * words, words)
            request.len_bytes = <Py_ssize_t> (self.kept_from + self.kept.used_bytes - request.at_bytes)
        request = &self.requests[head & (self.room - 1)]
        request.parts = <uint32_t> count
        request.missing = <uint32_t> count
        for index in range(count):
            request = &self.requests[(head + <uint64_t> index) & (self.room - 1)]
            self._hand_over(head + <uint64_t> index, self.pool.find(request.slot, reads, self))
        self.lead = None
        if self.reply_mode == REPLIES_SKIP:
            self.reply_mode = REPLIES_ON
        return TAKEN

    cdef int _keep_part(self, int first, int words) except -1:
        """Appends the request for the key argv[first] to `kept`."""
        resp_prefixed(&self.kept, 42, 1 + words)
        resp_bulk(&self.kept, self.argv[0])
        return self._keep_words(first, words)

    cdef int _queue(self, Command command) except -1:
        """Checks a command between MULTI and EXEC as a node would, and queues it."""
        cdef Py_ssize_t mark = self.out.used_bytes
        cdef bytes refusal = _forbids(self, command, True)
        cdef int slot
        self.command_count += 1
        if refusal is None and command.flags & FLAG_NO_MULTI:
            refusal = b"ERR Command not allowed inside a transaction"
        if refusal is None and _sets_password(self, command):
            refusal = NO_PASSWORD
        if refusal is None and <uint8_t> PyBytes_AS_STRING(self.pool.routings)[command.number] == ROUTING_REFUSED:
            refusal = b"ERR '%b' does not work through a router: send it to each primary" % command.name.encode()
        if refusal is None and (_needs_the_router(self, command) or _sets_a_guard(self, command)):
            refusal = b"ERR '%b' inside MULTI does not work through a router: send it on its own" % command.name.encode()
        if refusal is not None:
            self._reject(command, refusal)
            return TAKEN
        slot = self._slot(command)
        if slot == SEVERAL and not command.spec.splits_by_key:  # otherwise EXEC finds out whether it is in a batch
            self._reject(command, self.crossslot_error)
            _report_crossslot(self, command.name)
            return TAKEN
        if self._queues():
            if slot != NO_KEYS:
                self.transaction.note_slot(slot)
            self.transaction.queue(self.arguments(), command.flags)
        self.reply_simple("QUEUED")
        self.mute(mark)
        return TAKEN

    def take_transaction(self):
        """Ends the transaction for EXEC, and returns its contents.

        Returns:
            The slot of its keys (-1: no keys, -2: several slots), and the commands as lists of words.
        """
        cdef Transaction transaction = self.transaction
        self.transaction = None
        if transaction.slot >= 0:
            self.wrote_to(transaction.slot)
        return transaction.slot, transaction.queued

    @property
    def crossslot_error(self):
        """Redis's error for keys of several slots, with the command that makes the client's database whole."""
        remedy = self.engine.database_layout.crossslot_remedy(self.database_number)
        return f"CROSSSLOT Keys in request don't hash to the same slot: {remedy}".encode()

    @property
    def state_at_nodes(self):
        """What node connections remember for it. CLIENT LIST shows that."""
        return None if self.pool.state_of is None else self.pool.state_of(self)

    @property
    def is_idle(self):
        """Whether it has no request under way and no open transaction."""
        return self.first == self.next and not self.blocked and not self.in_waiting and self.transaction is None

    def unwatch(self):
        """Its WATCH is on a node connection, which Python holds."""
        if self.pool is not None and self.pool.handle_in_python is not None:
            self.pool.handle_in_python(self, "unwatched", [])

    def wrote_to(self, int slot):
        """Records that the client wrote to this slot over a dedicated connection."""
        self.written[slot >> 12] |= <uint64_t> 1 << (slot // SLOT_GROUP & 63)

    def has_written(self, int first, int last):
        """Whether the client has written to any slot group that overlaps first..last."""
        cdef int group
        for group in range(first // SLOT_GROUP, last // SLOT_GROUP + 1):
            if self.written[group >> 6] >> (group & 63) & 1:
                return True
        return False

    @property
    def queued(self):
        """The commands since MULTI, as lists of words."""
        return [] if self.transaction is None else self.transaction.queued

    @property
    def transaction_aborted(self):
        """Whether EXEC will refuse: a command could not be queued."""
        return self.transaction is not None and self.transaction.broken

    # --------------------------------------------------------------------------------------------- waiting

    cdef int _wait_for_replies(self, uint64_t wake_at) except -1:
        """Pauses the client until at most `wake_at` requests are unanswered."""
        self.waits = True
        self.wake_at = wake_at
        return WAITS

    cdef int _wait_for_room(self, int slot) except -1:
        """Pauses the client until the slot's node has a connection with room. Replies with an error if that takes too long."""
        if self.waits_ms == 0:  # a new wait
            self.pending_error = None
        cdef bytes text = self.pending_error or self.pool.unavailable_reason(slot)
        if text is not None:
            if self.first != self.next:
                return self._wait_for_replies(0)
            if self.in_waiting:  # it must leave this list, or no other pool would take it into its own
                self.pool.wake()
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
        """Takes up the request that Pool.holds has held."""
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
        return (
            self.first != self.next or self.waits or self.in_waiting or self.in_ready or self.more or self.blocked or self.stalled
        )

    cdef bint leave(self) except -1:
        """Handles a client that closed its sending side: its requests run, and it gets the replies. False if none are pending."""
        if not self.has_work() and self.out.used_bytes == self.out_sent:
            return False
        self.leaves = True
        self.was_held |= self.stalled or self.retry_ms != 0
        self._set_reading(False)  # end of input would be reported as readable forever
        if self.blocked:
            self.engine.python_calls += 1
            self.pool.handle_in_python(self, "leaves", [])
        self._end_if_answered()
        return True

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
        if self.closing and self.fd < 0 and self.pump is not None:
            return 0  # the client has disconnected
        request = &self.requests[number & (self.room - 1)]
        self.in_flight -= 1
        window_answered(&self.window, number, self.engine.monotonic_ms)
        self.reply_guess = max(reply.len_bytes, self.reply_guess - (self.reply_guess >> 3))
        if is_refusal_reply(reply) or (self.retry_count and self._overtook(number)):
            if request.helped:
                self.pool.hot.refused(request.hot, self.engine.monotonic_ms)
            request.state = RETRY
            self.retry_count += 1
            self._keep_reply(request, reply)
        else:
            if request.hot != 0 and not request.helped:
                self.pool.hot.fill(request.hot, request.writes, reply, self.engine.monotonic_ms)
            elif not request.reads and self.pool.hot is not None:
                self.pool.hot.wrote(request.slot)  # a later read on another connection may have overtaken the write
            if reply.at[0] == 45 and _is_script_crossslot(reply):
                _report_crossslot(self, "eval")
            self._settle(number, reply)
        return self._retry_if_settled()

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
        if self.closing and self.fd < 0 and self.pump is not None:
            return 0
        request = &self.requests[number & (self.room - 1)]
        self.in_flight -= 1
        request.state = RETRY
        request.was_lost |= why != UNSENT
        self.retry_count += 1
        self._keep_reply(request, span_of(PyBytes_AS_STRING(why), PyBytes_GET_SIZE(why)))
        return self._retry_if_settled()

    cdef int _retry_if_settled(self) except -1:
        if self.retry_count and self.in_flight == 0:
            self.was_held |= self.leaves
            self.takes_bypass = False  # reads and writes are resent together
            if self.retry_ms == 0:
                self.retry_ms = max(self.engine.monotonic_ms, 1)
            self.engine.python_calls += 1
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
        buf_append_span(&self.early, reply)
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
                _count_error(self, error)
        if number == self.first and request.join == ROUTING_OWN:
            if self.pump is not None:
                self.pump._lend(self)
            if not request.muted:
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
        cdef Request *request
        cdef uint32_t index
        if self.pump is not None:
            self.pump._lend(self)
        while self.first != self.next:
            head = &self.requests[self.first & (self.room - 1)]
            if head.missing > 0:
                break
            if not head.muted:
                if head.join == ROUTING_OWN:
                    self._write_reply(span_of(self.early.data + head.reply_at, head.reply_bytes))
                else:
                    self._write_joined(head)
            for index in range(head.parts):
                request = &self.requests[(self.first + index) & (self.room - 1)]
                self.early_bytes -= request.reply_bytes
                request.reply_bytes = 0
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
        if self.held_pushes is None and self.early_bytes == 0 and not self.holds_pushes:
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
        return buf_append_span(&self.out, reply)

    cdef int _write_joined(self, Request *head) except -1:
        """Joins the replies to a split command's parts. If any is an error, the first error is the reply."""
        cdef Request *request
        cdef Span reply
        cdef uint32_t index
        cdef int64_t number = 0
        cdef int64_t total = 0
        for index in range(head.parts):
            request = &self.requests[(self.first + index) & (self.room - 1)]
            reply = span_of(self.early.data + request.reply_at, request.reply_bytes)
            if reply.at[0] == 45:
                _count_error(self, span_bytes(reply))
                return buf_append_span(&self.out, reply)
            if head.join == ROUTING_SUM and span_to_int64(span_of(reply.at + 1, reply.len_bytes - 3), &number):
                total += number
        if head.join == ROUTING_PAIRS:
            return buf_append(&self.out, b"+OK\r\n", 5)
        if head.join == ROUTING_SUM:
            return resp_prefixed(&self.out, 58, total)
        resp_prefixed(&self.out, 42, head.parts)
        for index in range(head.parts):
            request = &self.requests[(self.first + index) & (self.room - 1)]
            buf_append(&self.out, self.early.data + request.reply_at + 4, request.reply_bytes - 4)  # without *1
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
        if self.pump is not None and self.pump._running:
            self.pump._queue_replies(self)
        elif self.waker is not None:
            self.waker(self)
        return 0

    cdef int _go_on_if_answered(self) except -1:
        if self.leaves:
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
                        _whole_request(self, request),
                        span_bytes(span_of(self.early.data + request.reply_at, request.reply_bytes)),
                    )
                )
        return found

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

    def finish(self, bytes reply not None):
        """Answers the request that was passed to Pool.handle_in_python, with an encoded reply."""
        cdef Py_ssize_t mark = self.out.used_bytes
        if not self.blocked or self.closing:
            return
        if self.pool.hot is not None and (self.command is None or _may_write(self.command)):
            self.pool.hot.wrote(-1)  # the write went over a separate connection
        if reply.startswith(b"-"):
            _count_error(self, reply)
        buf_append(&self.out, PyBytes_AS_STRING(reply), PyBytes_GET_SIZE(reply))
        self.mute(mark)
        self.unblock(NO_REPLY)
