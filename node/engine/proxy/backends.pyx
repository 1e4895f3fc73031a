"""A router's connections to the nodes, each shared by many clients.

A node replies in request order, so a Backend matches replies to clients with a ring. Clients wait while a Backend has more than
QUEUE_BYTES_MAX to send. This path creates no Python objects.

On a node with data tiering, a request may wait for the disk, and so would all requests behind it. Such a node gets several
connections, its *lanes*. A client takes an idle lane, and holds it until its requests there are answered.

A primary that throttles writes stops reading the shared connection at the first write. Such a node gets a second shared connection,
its *bypass*, for reads. A client's requests in flight to it are all on one of the two, so that they keep their order.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from cpython.object cimport PyObject
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memchr

from node.engine.memory.buf cimport buf_append, buf_append_span, buf_drop_front, buf_free, buf_reserve
from node.engine.memory.pages cimport LARGE_BYTES, begin_spending, end_spending, move_to_bytes
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.memory.value cimport value_bytes, value_pin
from node.engine.proxy.frames cimport FRAME_BROKEN, FRAME_MORE, frame_reset, frame_step, span_of_bytes
from node.engine.requests.engine cimport Engine
from node.engine.requests.replies cimport Pin
from node.engine.requests.routers cimport begins, is_refusal_reply
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport socket_end
from node.engine.sockets.pump cimport Pump

from node.engine.requests.phrases import ErrorCause, reply_lost
from node.engine.requests.routers import AUDIT_NOTICE, CRASH_NOTICE, FLUSH_NOTICE, NO_LEASE_NOTICE, NOTICE, THROTTLE_NOTICE

cdef enum:
    QUEUE_BYTES_MAX = 8 * 1024 * 1024  # the limit on one backend's unsent requests
    QUEUE_MAX = 65536  # the limit on one backend's unanswered requests

UNSENT = b"UNSENT"  # in place of a reply: the connection broke before the whole request was sent
UNKNOWN = b"UNKNOWN"  # the connection broke, and the node may have executed the request
SILENT = b"SILENT"  # like UNKNOWN, but we closed the connection after a timeout
CRASH_NOTE = "crash"  # in Session.notes: the node has crashed in a request of this connection

cdef bytes LOST_MARK = ErrorCause.REPLY_LOST.mark
cdef bytes RESUME = b"*3\r\n$5\r\nHELLO\r\n$6\r\nROUTER\r\n$6\r\nRESUME\r\n"


cpdef bytes aborted_by(bytes error):
    """The reply to EXEC if a node has given this error for a command to which the router has answered QUEUED."""
    return b"-EXECABORT Transaction discarded because of: " + error[1:]


cdef int _pin(Backend backend, Value *value, Py_ssize_t at_bytes) except -1:
    cdef Pin pin
    if backend.pin_at * 2 >= backend.pins.used_bytes:  # a busy connection may never have sent them all
        buf_drop_front(&backend.pins, backend.pin_at)
        backend.pin_at = 0
    pin.at_bytes, pin.value, pin.from_byte, pin.len_bytes = at_bytes, value, value_bytes(value), <Py_ssize_t> value.len_bytes
    buf_append(&backend.pins, &pin, sizeof(Pin))
    value_pin(value)
    backend.pinned_bytes += pin.len_bytes
    backend.written_bytes += pin.len_bytes
    return 0


# Whether the first line has the cause REPLY_LOST. Every error passes here, so it creates no object.
cdef bint _is_lost_reply(Span reply) except -1:
    cdef const uint8_t *end = <const uint8_t *> memchr(reply.at, 13, <size_t> reply.len_bytes) if begins(reply, b"-ERR ", 5) else NULL
    cdef Py_ssize_t mark_bytes = len(LOST_MARK)
    return end != NULL and end - reply.at > mark_bytes and begins(span_of(end - mark_bytes, mark_bytes), LOST_MARK, mark_bytes)


cdef int _on_lost_reply(Backend backend, Span *reply) except -1:
    cdef PendingRequest *pending = &backend.pending[backend.first & (backend.room - 1)]
    cdef bytes error = span_bytes(reply[0]).partition(b"\r\n")[0]
    reply.len_bytes = len(error) + 2  # the end of a skipped reply may follow

    if pending.who != NULL and not pending.calls:
        (<object> <PyObject *> pending.who).on_lost_reply(pending.number, error)
    return 0


cdef int _report_loss(PendingRequest *pending, bytes why) except -1:
    if pending.who == NULL:
        return 0
    who = <object> <PyObject *> pending.who
    pending.who = NULL
    Py_DECREF(who)

    if pending.calls:
        who(why)
        return 0
    return (<Requester> who).lost(pending.number, why)


cdef inline Span _buffered(Backend backend) noexcept:
    return span_of(backend.inbuf.data + backend.in_at, backend.inbuf.used_bytes - backend.in_at)


# What is as far from its end as this unfinished value, but lacks the part of a string that has arrived.
cdef bytes _without_content(Span unfinished):
    cdef bytes start = span_bytes(span_of(unfinished.at, min(unfinished.len_bytes, <Py_ssize_t> 32)))
    head, line_end, _ = start.partition(b"\r\n")
    if not line_end:
        return span_bytes(unfinished)

    cdef Py_ssize_t missing_bytes = len(head) + 2 + int(head[1:]) + 2 - unfinished.len_bytes
    return b"$%d\r\n" % (missing_bytes - 2) if missing_bytes >= 2 else b"$0\r\n\r"


cdef class Requester(Session):
    cdef int answered(self, uint64_t number, Span reply) except -1:
        raise NotImplementedError

    cdef int lost(self, uint64_t number, bytes why) except -1:
        raise NotImplementedError


cdef class Backend(Session):
    def __dealloc__(self):
        free(self.pending)

    def join(self, Pump pump, Pool pool=None):
        """Sets its pump, and the pool that shares it. Call this before the pump adopts it."""
        self.pump = pump
        self.pool = pool
        self.heard_ms = self.engine.monotonic_ms
        self.scripts = set()
        self.token = ""
        self.authenticated = True  # it is no client that has yet to log in

    def resume(self):
        """Lifts the node's fences. The first call turns fences and notices on, so the node must know them."""
        self.fences = True
        self.resumed_at = self.next
        self.put(None, 0, False, span_of_bytes(RESUME))
        if self.pool is not None:
            self.pool.version += 1  # each client now awaits its replies, one of which may be a refusal

    def half_close(self):
        """Closes the sending side after the requests so far. The node then closes, unless it can answer without waiting."""
        if self.out.used_bytes > self.out_sent:
            self.on_drained = Backend.half_close
        elif self.fd >= 0:
            self.on_drained = None
            socket_end(self.fd)

    cdef int drop(self, str reason) except -1:
        """Closes it now."""
        self.closing = True
        if self.pump is not None:
            self.pump.close(self, reason)
        return 0

    @property
    def is_unlisted(self):
        """CLIENT LIST and CLIENT KILL leave it out."""
        return True

    def mark_stuck(self):
        """Keeps further requests in the router, where their outcome stays known, until the node answers."""
        self.is_stuck = self.first != self.next
        self.was_full = True

    cdef bint is_full(self) noexcept:
        if self.is_stuck or (self.is_ahead_of_socket and self.pool is not None):
            return True
        return self.out.used_bytes - self.out_sent + self.pinned_bytes > QUEUE_BYTES_MAX or self.next - self.first >= QUEUE_MAX

    # ------------------------------------------------------------------------------------------- asking

    cdef int put(self, object who, uint64_t number, bint calls, Span request, Value *value=NULL, Py_ssize_t value_at=0) except -1:
        cdef PendingRequest *pending
        if self.next - self.first == self.room:
            self._grow()
        if self.pump is not None:
            self.pump._lend(self)
        if value != NULL:  # allocate first, so that a request is queued whole or not at all
            buf_reserve(&self.pins, sizeof(Pin))
        buf_append_span(&self.out, request)
        if value != NULL:
            _pin(self, value, self.out.used_bytes - request.len_bytes + value_at)
        self.written_bytes += request.len_bytes
        if self.first == self.next:
            self.heard_ms = self.engine.monotonic_ms
        pending = &self.pending[self.next & (self.room - 1)]
        pending.who = NULL
        if who is not None:
            Py_INCREF(who)
            pending.who = <void *> <PyObject *> who
        pending.number = number
        pending.calls = calls
        pending.end_bytes = self.written_bytes
        self.next += 1
        self.was_full |= self.is_full()
        if self.pump is not None and self.pump._running:
            self.pump._queue_replies(self)
        elif self.waker is not None:
            self.waker(self)
        return 0

    cdef int put_together(self, object who, uint64_t number, bint calls, Span requests, Py_ssize_t count) except -1:
        while self.next - self.first + <uint64_t> count > self.room:  # allocate first, so that each reply has its place
            self._grow()
        for _ in range(count):
            self.put(who, number, calls, requests)
            requests.len_bytes = 0
        return 0

    cdef int put_led(
        self, Requester who, uint64_t number, Span request, Py_ssize_t lead_count, Value *value, Py_ssize_t value_at
    ) except -1:
        while self.next - self.first + <uint64_t> lead_count >= self.room:
            self._grow()
        self.put(None, 0, False, request, value, value_at)
        self.put_together(None, 0, False, span_of(NULL, 0), lead_count - 1)
        return self.put(who, number, False, span_of(NULL, 0))

    cdef int _grow(self) except -1:
        cdef uint64_t room = self.room * 2 if self.room else 8
        cdef uint64_t number
        cdef PendingRequest *pending = <PendingRequest *> calloc(room, sizeof(PendingRequest))
        if pending == NULL:
            raise MemoryError("no memory for what a node is asked")
        for number in range(self.first, self.next):
            pending[number & (room - 1)] = self.pending[number & (self.room - 1)]
        free(self.pending)
        self.pending = pending
        self.room = room
        return 0

    def ask(self, bytes request not None, done, int replies=1, uint64_t client_id=0):
        """Sends a request, or several in one piece.

        Args:
            done: called with each raw reply, or with UNSENT, UNKNOWN or SILENT if the connection broke.
            replies: the number of replies to expect.
            client_id: the client for which they are sent, if any.
        """
        self.put_together(done, client_id, True, span_of_bytes(request), replies)

    def say(self, bytes request not None):
        """Sends a request that has no ordinary reply, such as SUBSCRIBE."""
        self.write(request)
        self.written_bytes += len(request)

    # ----------------------------------------------------------------------------------------- answering

    cdef Py_ssize_t process(self, const uint8_t *data, Py_ssize_t len_bytes, int command_budget) except -1:
        """Delivers the complete replies at the front of `data`, and returns the number of bytes consumed."""
        cdef Py_ssize_t at = min(self.fetched_bytes, len_bytes)
        cdef Py_ssize_t size
        cdef int outcome
        if at:
            self.fetched_bytes -= at
            self.is_ahead_of_socket = self.fetched_bytes > 0
            self.was_full = True  # it has counted as full
        self.more = False
        try:
            while at < len_bytes and not self.closing:
                outcome = frame_step(&self.frame, span_of(data + at, len_bytes - at))
                if outcome == FRAME_MORE:
                    break
                if outcome == FRAME_BROKEN:
                    self.closing = True
                    self.close_reason = "what it answered is no reply"
                    break
                size = self.frame.at_bytes
                frame_reset(&self.frame)
                self._on_reply(span_of(data + at, size))
                at += size
        except Exception as error:  # a bug or no memory; close, so that no client gets the wrong reply
            self.closing = True
            self.close_reason = "an internal error: the log has the details"
            self.engine.counters.unexpected_errors += 1
            if self.engine.on_python_error is not None:
                self.engine.on_python_error(error)
        if self.first == self.next:
            self.was_full |= self.is_wanted
            self.holder, self.is_wanted = NULL, False
        if self.was_full and self.pool is not None and not self.is_full():
            self.was_full = False
            self.pool.wake()
        return at

    cdef int run_buffered(self, int command_budget) except -1:
        if self.inbuf.used_bytes < LARGE_BYTES:
            return Session.run_buffered(self, command_budget)

        begin_spending(_buffered(self))
        try:
            return Session.run_buffered(self, command_budget)
        finally:
            end_spending()

    @property
    def skips_reply(self):
        return self.frame.values > 0 and _is_lost_reply(_buffered(self))

    def skip_reply(self, str reason not None):
        """Frees what has arrived of an unfinished reply. When the rest has passed, its request gets an error. Call it after each read.

        The error takes the place of the bytes that were scanned, so the search for the reply's end goes on as before.
        """
        cdef Span buffered = _buffered(self)
        if self.fetched_bytes or frame_step(&self.frame, buffered) != FRAME_MORE:
            return

        cdef bytes error = b"-%b\r\n" % reply_lost(reason)
        cdef bytes kept = error + _without_content(span_of(buffered.at + self.frame.at_bytes, buffered.len_bytes - self.frame.at_bytes))
        buf_free(&self.inbuf)
        self.in_at, self.frame.at_bytes = 0, len(error)
        buf_append_span(&self.inbuf, span_of_bytes(kept))

    @property
    def received_bytes(self):
        """How much of its node's output it has, from its socket or fetched."""
        return self.input_bytes + max(self.fetched_bytes - (self.inbuf.used_bytes - self.in_at), 0)

    def deliver_fetched(self, int64_t offset_bytes, bytes fetched not None):
        """Delivers the complete replies in a piece of its node's output that has come by another way.

        Args:
            offset_bytes: where the piece begins, at `received_bytes` or before.
        """
        cdef Py_ssize_t delivered_bytes = self.fetched_bytes
        cdef bytes buffered, undelivered
        if self.closing or self.skips_reply or not offset_bytes <= self.received_bytes < offset_bytes + len(fetched):
            return

        # The buffered input stays, and is skipped together with what the socket brings.
        buffered = span_bytes(span_of(self.inbuf.data + self.in_at, self.inbuf.used_bytes - self.in_at)) if self.inbuf.used_bytes else b""
        undelivered = buffered[delivered_bytes:] + fetched[self.received_bytes - offset_bytes:]

        self.fetched_bytes, self.is_ahead_of_socket = 0, True
        frame_reset(&self.frame)
        delivered_bytes += self.process(<const uint8_t *> PyBytes_AS_STRING(undelivered), len(undelivered), 0)
        frame_reset(&self.frame)
        self.fetched_bytes, self.is_ahead_of_socket = delivered_bytes, delivered_bytes > 0
        if self.closing:
            self.drop(self.close_reason or "")

    cdef int _on_reply(self, Span reply) except -1:
        cdef PendingRequest *pending
        cdef PendingRequest taken
        if reply.at[0] == 62 and self.pool is not None and begins(reply, NO_LEASE_NOTICE, len(NO_LEASE_NOTICE)):
            self.mark_stuck()
            self.pool.on_no_lease(self)
            return 0  # the timeout goes on

        self.is_stuck = False
        self.heard_ms = self.engine.monotonic_ms
        if reply.at[0] == 62 or self.first == self.next:
            if self.fences and begins(reply, NOTICE, len(NOTICE)):
                self._on_notice(span_bytes(reply))
            elif self.fences and begins(reply, AUDIT_NOTICE, len(AUDIT_NOTICE)):
                self._on_audit_notice(span_bytes(reply))
            elif self.fences and begins(reply, THROTTLE_NOTICE, len(THROTTLE_NOTICE)):
                if self.pool is not None:
                    self.pool.on_throttle_notice(self)
            elif self.fences and begins(reply, FLUSH_NOTICE, len(FLUSH_NOTICE)):
                if self.pool is not None:
                    self.pool.scripts.on_flush_mark(self.address, int(span_bytes(reply)[len(FLUSH_NOTICE):]))
            elif self.fences and begins(reply, CRASH_NOTICE, len(CRASH_NOTICE)):
                self.notes = {**(self.notes or {}), CRASH_NOTE: True}
                self.closing = True  # the node waits for that
                self.close_reason = "its node has crashed"
            elif self.on_push is not None:
                self.on_push(span_bytes(reply))
            elif reply.at[0] != 62:
                self.closing = True
                self.close_reason = "it sent a reply without a request"
            return 0
        if reply.at[0] == 45:
            self._on_error(&reply)
        pending = &self.pending[self.first & (self.room - 1)]
        taken = pending[0]
        pending.who = NULL
        self.first += 1
        self.answered_bytes = taken.end_bytes
        self.last_clients[1] = self.last_clients[0]
        if taken.who == NULL:
            self.last_clients[0] = 0
            return 0
        who = <object> <PyObject *> taken.who
        Py_DECREF(who)
        if taken.calls:
            self.last_clients[0] = <int64_t> taken.number
            who(move_to_bytes(reply))
            return 0
        self.last_clients[0] = (<Requester> who).id
        return (<Requester> who).answered(taken.number, reply)

    cdef int _on_error(self, Span *reply) except -1:
        """Lifts the fences after a refusal. Replaces the reply to an aborted EXEC with its cause, which came for an earlier command."""
        if _is_lost_reply(reply[0]):
            return _on_lost_reply(self, reply)

        cdef bint is_refused = is_refusal_reply(reply[0])
        if is_refused and self.fences and self.first > self.resumed_at:
            self.resume()

        cdef PendingRequest *pending = &self.pending[self.first & (self.room - 1)]
        cdef bint follows_error = self.lead_error is not None and self.lead_error_end == pending.end_bytes
        cdef bint follows_refusal = follows_error and is_refusal_reply(span_of_bytes(self.lead_error))
        if pending.who == NULL:
            if not follows_error or (is_refused and not follows_refusal):
                self.lead_error = span_bytes(reply[0])
                self.lead_error_end = pending.end_bytes
        elif follows_error and begins(reply[0], b"-EXECABORT ", 11):
            if not follows_refusal:
                self.lead_error = aborted_by(self.lead_error)
            reply[0] = span_of_bytes(self.lead_error)
        return 0

    cdef int _on_notice(self, bytes notice) except -1:
        """Tells the node which client sent the request that it has logged."""
        cdef bytes request
        token, behind = notice[len(NOTICE):].replace(b":", b"").split()
        client = None if self.pump is None else self.pump.sessions.get(self.last_clients[1 if int(behind) else 0])
        if client is None:
            return 0
        words = (b"HELLO", b"ROUTER", b"CLIENT", token, client.address.encode("utf-8", "surrogateescape"), client.name)
        request = b"*6\r\n" + b"".join([b"$%d\r\n%b\r\n" % (len(word), word) for word in words])
        return self.put(None, 0, False, span_of_bytes(request))

    def _on_audit_notice(self, bytes notice):
        """Logs what the last request's script or transaction has run, with the client's address."""
        name, user, database, text = [line[1:] for line in notice[len(AUDIT_NOTICE):].decode("ascii").splitlines()]
        client = None if self.pump is None else self.pump.sessions.get(self.last_clients[0])
        self.engine.context.audit.add(name, bytes.fromhex(user), "" if client is None else client.address, int(database), text)

    def fail(self, bytes why=UNKNOWN):
        """The connection has ended: notifies every request that awaits a reply.

        Args:
            why: UNKNOWN or SILENT, for the requests that the node may have received.
        """
        cdef PendingRequest *pending
        while self.first != self.next:
            pending = &self.pending[self.first & (self.room - 1)]
            self.first += 1
            _report_loss(pending, why if pending.end_bytes <= self.output_bytes else UNSENT)

    def withdraw_after(self, int64_t received_bytes):
        """Reports the requests that begin behind these bytes as UNSENT. The node must have promised not to run them.

        Requests that were sent in one piece stay together. Nothing more may be asked on this connection.
        """
        cdef uint64_t number = self.first
        cdef uint64_t kept_end
        cdef int64_t start_bytes = self.answered_bytes
        cdef int64_t end_bytes
        while number != self.next:
            end_bytes = self.pending[number & (self.room - 1)].end_bytes
            if end_bytes > start_bytes >= received_bytes:
                break
            start_bytes = end_bytes
            number += 1

        kept_end = number
        while number != self.next:
            _report_loss(&self.pending[number & (self.room - 1)], UNSENT)
            number += 1
        self.next = max(kept_end, self.first)

    @property
    def owed(self):
        """The number of unanswered requests."""
        return self.next - self.first


cdef class Pool:
    def __cinit__(self, Engine engine not None, bytes routings not None):
        """
        Args:
            routings: one ROUTING_* byte for each Command.number.
        """
        self.engine = engine
        self.routings = routings
        self.version = 1
        self.prefix = b""
        self.successors = {}
        self.leads = {}
        self.answers = {}
        self.gatherers = {}
        self.backends = []
        self.idle = []
        self.helpers = []
        self.unavailable_reasons = []
        self.waiting = []

    def connect(self, list backends not None, list readers=None, bint new_routes=False, list bypasses=None):
        """Sets the connections by owner index, with None for an owner that has none now.

        Args:
            readers: the connections for read-only requests.
            new_routes: slot owners or their addresses have changed.
            bypasses: the connections for reads at nodes that throttle writes.
        """
        if new_routes or bypasses != self.bypasses:
            self.version += 1
        self.backends = backends
        self.readers = readers
        self.bypasses = bypasses
        self.wake()

    cpdef Backend bypass(self, int slot):
        """The bypass of the slot's node; None if it has none."""
        cdef int owner = self.engine.slot_owner[slot]
        return self.bypasses[owner] if self.bypasses is not None and 0 <= owner < len(self.bypasses) else None

    cdef Backend find(self, int slot, bint reads, Requester client):
        cdef int owner = self.engine.slot_owner[slot]
        cdef Backend found = None
        if owner < 0 or owner >= len(self.backends):
            return None
        if reads and self.readers is not None:
            found = <Backend> self.readers[owner]
        if self.bypasses is not None and found is None and client is not None and client.takes_bypass:
            found = <Backend> self.bypasses[owner]
        if found is None:
            found = <Backend> self.backends[owner]
        if found is None or found.closing:
            if self.on_missing is not None:
                self.on_missing(owner)
            return None
        return found if found.lanes is None else self._lane(found, client)

    # The lane that the client holds, or else an idle one. None: it must wait.
    cdef Backend _lane(self, Backend first, Requester client):
        cdef Backend lane, idle = None
        for lane in first.lanes:
            if lane.first != lane.next and lane.holder == <void *> client and client is not None:
                return None if lane.closing or lane.is_wanted else lane  # a request on another lane could overtake the earlier ones
            if idle is None and lane.first == lane.next and not (lane.closing or lane.is_ahead_of_socket):
                idle = lane
        if idle is not None:
            idle.holder = <void *> client
            return idle
        for lane in first.lanes:
            lane.is_wanted = lane.first != lane.next
        self.on_lanes_busy(first)
        return None

    cdef Backend helper(self, int slot, uint32_t turn, Requester client):
        cdef int owner = self.engine.slot_owner[slot]
        cdef list helpers = self.helpers[owner] if 0 <= owner < len(self.helpers) else None
        cdef Backend found
        cdef uint32_t place
        if not helpers:
            return None
        place = turn % <uint32_t> (len(helpers) + 1)
        if place == 0:
            return None
        found = <Backend> helpers[place - 1]
        if found is not None and found.lanes is not None:
            found = self._lane(found, client)
        return None if found is None or found.closing or found.is_full() else found

    def unavailable_reason(self, int slot):
        """Returns the error to send at once for this slot's node, or None if clients should wait for the node."""
        cdef int owner = self.engine.slot_owner[slot]
        return self.unavailable_reasons[owner] if 0 <= owner < len(self.unavailable_reasons) else None

    def backend(self, int slot, bint reads=False, Requester client=None):
        """The connection for the client's next request to this slot, to be used at once; None while there is none."""
        return self.find(slot, reads, client)

    cdef int wake(self) except -1:
        """Wakes the clients that wait for a connection, or for room in one."""
        cdef Requester client
        waiting = self.waiting
        self.waiting = []
        for client in waiting:
            client.in_waiting = False
            if client.waker is not None:
                client.waker(client)
        return 0
