"""Sends replies to clients, and the effects stream to replicas.

A session borrows an output buffer only while it has output, so idle connections cost just their Session objects. Large values are
not copied into the buffer, but sent directly from their blocks.

Back-pressure: a client that does not read has at most OUTPUT_PAUSE_BYTES plus one reply waiting. Its commands then pause until it
reads, and client-output-buffer-limit closes it if it does not. This module also requeues a paused client once its output has
drained.

Two more limits apply to all clients together. maxmemory-clients is checked at the end of each turn, after replies have been sent.
For memory-limit, the pump only reports growth, and node/memory/ decides. Both close the largest clients first.
They spare a router's connections, which carry the requests of many clients.
"""

import logging
from operator import itemgetter

from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport uint64_t
from libc.string cimport memset

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.pages cimport LARGE_BYTES, release_pages
from node.engine.requests.call cimport is_client, receives_stream
from node.engine.requests.metering cimport is_own_traffic
from node.engine.requests.pubsub cimport has_own_subscriptions
from node.engine.requests.queries cimport query_account
from node.engine.structures.effects cimport NOBODY_READS, READER_FEEDS
from node.engine.requests.engine cimport Engine
from node.engine.sockets.census cimport session_bytes
from node.engine.sockets.channels cimport channel_send, is_channel, socket_send
from node.engine.sockets.kept_replies cimport keep_sent, kept_memory_bytes
from node.engine.sockets.leaving cimport outlasts_close
from node.engine.sockets.poller cimport EPOLLIN, EPOLLOUT
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_WRITE
from node.engine.requests.replies cimport GATHERED
from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES, Session, waits_briefly
from node.engine.memory.span cimport Span, span_bytes
from node.engine.sockets.tcp_state cimport TIOCOUTQ, queued_bytes
from node.engine.sockets.tls cimport EPROTO, TLS_RECORD_BYTES, tls_problem, tls_send, tls_send_pieces

from node.engine.data.accounts import trim_malloc
from node.engine.memory.buf import set_memory_scarce
from node.engine.requests.reply import CLOSED_BY_PEER, RESET_BY_PEER, ROUTER_NAME


cdef extern from "sys/socket.h" nogil:
    struct iovec:
        void *iov_base
        size_t iov_len
    struct msghdr:
        iovec *msg_iov
        size_t msg_iovlen
    ssize_t sendmsg(int fd, const msghdr *message, int flags)
    int setsockopt(int fd, int level, int option, const void *value, unsigned int value_len)
    struct linger:
        int l_onoff
        int l_linger
    enum:
        SOL_SOCKET
        SO_LINGER
        MSG_DONTWAIT
        MSG_NOSIGNAL

cdef enum:
    SESSION_BYTES = 8192  # about what a connection takes without buffers, here and in the kernel
    SPARE_BYTES_MAX = 64 * 1024
    SEND_BYTES_MAX = 1024 * 1024  # per turn, for all sessions with large output together
    SHARE_BYTES = SEND_BYTES_MAX + 1024  # per turn and session; a value of 1 MiB fits with its header
    SMALL_OUTPUT_BYTES = 65 * 1024  # output up to this size never waits for another turn
    LAST_OUTPUT_BYTES_MAX = 2 * 1024 * 1024  # the most output that a client over a limit still gets before its error
    EVICTED_OUTPUT_BYTES_MAX = 64 * 1024  # the same for an evicted client
    TRIMMED_BYTES_MIN = 256 * 1024
    KEPT_STEP_BYTES = 8 * 1024  # below the smallest backlog, or a ring that has grown could not shrink
    WARNING_EVERY_MS = 1000
    READING_MS = 1000  # a client whose socket has taken nothing for this long does not read

log = logging.getLogger("grapevine.engine")

cdef bint was_scarce = False


cdef inline int _note_scarcity(int64_t buffer_bytes, int64_t room_bytes) except -1:
    global was_scarce
    cdef bint is_scarce = 0 < room_bytes < 4 * buffer_bytes
    if is_scarce != was_scarce:
        was_scarce = is_scarce
        set_memory_scarce("clients", is_scarce)
    return 0


cdef inline Py_ssize_t _unread_bytes(Session session) noexcept:
    """The size of the replies that have not been sent yet."""
    return session.out.used_bytes - session.out_sent + session.pinned_bytes


cdef inline ssize_t transmit(Session session, const void *data, Py_ssize_t len_bytes) noexcept:
    if session.tls == NULL:
        return socket_send(session.fd, data, <size_t> len_bytes)
    return tls_send(session.tls, data, <size_t> len_bytes)


# In a cut, a socket takes megabytes that never arrive. The backlog must keep them for the replica's next connection.
cdef uint64_t _oldest_undelivered(Outflow outflow) except? 0:
    cdef Session session
    cdef uint64_t oldest = NOBODY_READS
    cdef uint64_t in_socket_bytes
    for session in outflow._feeds:
        in_socket_bytes = min(<uint64_t> queued_bytes(session.fd, TIOCOUTQ), session.feed_offset)
        oldest = min(oldest, max(session.feed_offset - in_socket_bytes, outflow.engine.effects.start))
    return oldest


cdef str _unread(Py_ssize_t unread_bytes):
    return (
        f"{unread_bytes} bytes of unread output exceed client-output-buffer-limit and are dropped, though their commands ran:"
        " read faster, ask for less at once, or raise the limit"
    )


cdef str why_broken(Session session):
    if session.tls != NULL and errno == EPROTO:
        return f"no TLS connection came about, or it broke: {tls_problem()}"
    return RESET_BY_PEER


# Compacting copies the unsent bytes in one piece. So a large rest waits until it is a small part of the buffer.
cdef inline bint _worth_compacting(Session session) noexcept:
    cdef Py_ssize_t rest_bytes = session.out.used_bytes - session.out_sent
    if session.out.used_bytes >= LARGE_BYTES:  # its sent part takes no memory
        return session.out_sent > 32 * rest_bytes
    return session.out_sent > max(1 << 20, rest_bytes)


# Records the place of a stalled session among the others.
cdef int _note_place(Outflow outflow, Session session) except -1:
    if waits_in_line(outflow, session) and outflow._waiting_writers.get(session) != session.command_count:
        outflow._waiting_writers.pop(session, None)
        outflow._waiting_writers[session] = session.command_count

    # A throttle lets only a few writes pass at a time, so there the connections take turns instead.
    if not (outflow.throttled or waits_briefly(session)) and is_client(session):
        outflow._arrivals.note(session)
    return 0


cdef inline bint _is_router(Session session) except -1:
    return len(session.name) > 0 and session.name == ROUTER_NAME


# Its commands pause meanwhile, so its buffer only shrinks.
cdef bint _reads_large_reply(Session session) noexcept:
    cdef bint is_reading = session.out_sent + session.pin_sent > 0 and session.engine.monotonic_ms - session.active_ms < READING_MS
    cdef bint is_new = session.in_unsent and session.out_sent == 0
    return (is_reading or is_new) and _unread_bytes(session) > OUTPUT_PAUSE_BYTES and session.pushed_bytes < OUTPUT_PAUSE_BYTES


cdef int _log_closing(Outflow outflow, Session session, str reason) except -1:
    if outflow.engine.monotonic_ms < outflow._next_warning_ms:
        outflow._skipped_warnings += 1
        return 0

    log.warning(
        "closing client id=%d addr=%s name=%s: %s%s", session.id, session.address, session.name.decode("latin-1"), reason,
        f" ({outflow._skipped_warnings} more clients since the last such line)" if outflow._skipped_warnings else "",
    )
    outflow._next_warning_ms = outflow.engine.monotonic_ms + WARNING_EVERY_MS
    outflow._skipped_warnings = 0
    return 0


cdef class Outflow(Connections):
    def __cinit__(self):
        self._waiting_writers = {}
        self._arrivals = Arrivals()
        self._withheld = {}

    def __dealloc__(self):
        cdef int index
        for index in range(self._spare_count):
            buf_free(&self._spare[index])

    # ------------------------------------------------------------------------------------- output buffers

    cdef int _lend(self, Session session) noexcept:
        if session.out.data == NULL and self._spare_count > 0:
            self._spare_count -= 1
            session.out = self._spare[self._spare_count]
        return 0

    cdef int _take_back(self, Session session) noexcept:
        if session.out.data == NULL:
            return 0
        if self._spare_count < SPARE_BUFFERS and session.out.cap_bytes <= SPARE_BYTES_MAX:
            session.out.used_bytes = 0
            self._spare[self._spare_count] = session.out
            self._spare_count += 1
            session.out.data = NULL
            session.out.cap_bytes = 0
        else:
            buf_free(&session.out)
        session.out_sent = 0
        return 0

    # -------------------------------------------------------------------------------------------- replies

    cdef int _after(self, Session session) except -1:
        """After execution, queues the session if it has output to send or more to execute."""
        if session.fd < 0:
            return 0
        self.census.note(session)

        if session.stalled:
            _note_place(self, session)

        if (
            session.out.used_bytes > session.out_sent
            or session.closing
            or session.flooded
            or session.on_drained is not None
            or (self._leaving and session in self._leaving)
        ):
            self._queue_replies(session)
        elif session.out.data != NULL:
            self._take_back(session)

        if self._weighs:
            self._weigh(session)
        if session.more and not session.in_ready and _unread_bytes(session) <= OUTPUT_PAUSE_BYTES:
            session.in_ready = True
            self._unfinished.append(session)
        return 0

    cdef int _send_replies(self) except -1:
        """Sends the queued replies, the large ones in turn.

        Rejected: an equal share for each session in every turn. With 50 clients, a value of 1 MB then took 16 sends, and a
        quarter more processor time.
        """
        cdef Session session
        cdef list unsent = self._unsent
        cdef int64_t before_bytes
        cdef int64_t left_bytes = SEND_BYTES_MAX
        cdef bint is_large

        self._unsent = []
        for session in unsent:
            session.in_unsent = False
            is_large = _unread_bytes(session) > SMALL_OUTPUT_BYTES
            if session.in_halt or (is_large and left_bytes <= 0 and session.fd >= 0):
                self._queue_replies(session)  # ahead of those that are served now
            elif self._withheld and session.fd >= 0 and session in self._withheld:
                self._want(session, EPOLLIN)  # `release_replies` queues it again
            elif session.fd >= 0 and not session.waits_for_halt:  # a failed send would discard its waiting commands
                before_bytes = session.output_bytes
                self._send(session)
                if is_large:
                    left_bytes -= session.output_bytes - before_bytes
                if self._weighs:
                    self._weigh(session)
        return 0

    cdef int _send(self, Session session) except -1:
        cdef ssize_t sent
        cdef Py_ssize_t limit = session.sendable_bytes()
        cdef Py_ssize_t left = limit - session.out_sent
        cdef Py_ssize_t budget = SHARE_BYTES
        cdef Py_ssize_t sent_before_bytes = session.out_sent
        cdef int64_t hard_bytes = (
            self.output_hard_limit_bytes if session.subscriptions is None else self.pubsub_hard_limit_bytes
        )

        # If the limit is exceeded however much the socket accepts, start no reply, so that the error can be sent instead.
        if (session.flooded or 0 < hard_bytes < _unread_bytes(session) - budget) and self._limit_output(session):
            return 0

        if session.pinned_bytes > 0:
            left += session.pinned_before(limit)
        while left > 0:
            if session.pinned_bytes > 0:
                sent = self._send_pieces(session, limit, budget)
            else:
                sent = transmit(session, session.out.data + session.out_sent, min(left, budget))
            if sent < 0:
                if errno == EINTR:
                    continue
                if errno == EAGAIN:
                    break
                if not self._leaving.get(session):
                    self.close(session, why_broken(session))
                if not self._leaving.get(session):
                    return 0
                sent = left  # it outlives its connection, and its replies are dropped

            keep_sent(session, limit, sent)
            if session.pinned_bytes > 0:
                session.advance(sent)
            else:
                session.out_sent += sent

            session.output_bytes += sent
            session.active_ms = self.engine.monotonic_ms
            if is_own_traffic(session):
                session.user.counters.output_bytes += sent
            if receives_stream(session):  # replication traffic
                self.engine.counters.net_repl_output_bytes += sent
            else:
                self.engine.counters.net_output_bytes += sent
            self.engine.counters.socket_writes += 1

            session.boundary_bytes -= sent
            left -= sent
            budget -= sent
            if budget <= 0:
                break

        # OpenSSL may hold a record that the socket did not take; it must be offered again.
        if session.boundary_bytes < (0 if session.tls == NULL else TLS_RECORD_BYTES):
            session.boundary_bytes = left

        if left > 0:
            if session.out.used_bytes >= LARGE_BYTES:  # its reader may need the memory, in the same container
                release_pages(session.out.data, sent_before_bytes, session.out_sent)
            if self._limit_output(session):
                return 0
            self._want(session, EPOLLIN | EPOLLOUT)
            if _worth_compacting(session):
                self._compact(session)
            return 0

        if limit < session.out.used_bytes:  # the rest is held, and the gate will requeue the session
            if self._limit_output(session):
                return 0
            self._want(session, EPOLLIN)
            if session.out_sent > SPARE_BYTES_MAX and session.out_sent * 2 > session.out.used_bytes:
                session.shift_output(session.out_sent)
            self._go_on(session)
            return 0

        session.out.used_bytes = 0
        session.out_sent = 0
        session.output_over_since_s = 0
        session.pushed_bytes = 0
        self._take_back(session)
        if session.closing:
            self.close(session)
            return 0

        if not (session.is_feed and session.interest & EPOLLOUT):
            self._want(session, EPOLLIN)
        if session.on_drained is not None:
            session.on_drained(session)
        self._go_on(session)
        if self._leaving and session in self._leaving and not session.in_ready and not outlasts_close(session):
            self.close(session, CLOSED_BY_PEER)
        return 0

    cdef ssize_t _send_pieces(self, Session session, Py_ssize_t limit_bytes, Py_ssize_t budget_bytes) noexcept:
        """Sends replies that contain pinned values, with one system call and without copying."""
        cdef Span spans[GATHERED]
        cdef iovec pieces[GATHERED]
        cdef msghdr message
        cdef int count = session.gather(limit_bytes, budget_bytes, spans, GATHERED)
        cdef int index

        if session.tls != NULL:
            return tls_send_pieces(session.tls, spans, count)
        if is_channel(session.fd):
            return channel_send(session.fd, spans, count)

        for index in range(count):
            pieces[index].iov_base = <void *> spans[index].at
            pieces[index].iov_len = <size_t> spans[index].len_bytes
        memset(&message, 0, sizeof(msghdr))
        message.msg_iov = pieces
        message.msg_iovlen = <size_t> count
        return sendmsg(session.fd, &message, MSG_DONTWAIT | MSG_NOSIGNAL)

    cdef int _go_on(self, Session session) except -1:
        """Requeues a session whose execution was paused by its unread output."""
        if session.in_at < session.inbuf.used_bytes and not session.in_ready and session.more:
            if _unread_bytes(session) <= OUTPUT_PAUSE_BYTES:
                session.in_ready = True
                self._unfinished.append(session)
        return 0

    cdef int _compact(self, Session session) except -1:
        """Drops the sent part of the output buffer."""
        cdef Py_ssize_t rest_bytes = session.out.used_bytes - session.out_sent
        cdef Buf rest

        session.shift_output(session.out_sent)
        if rest_bytes < session.out.cap_bytes // 4:  # move the rest to a smaller buffer
            rest.data = NULL
            rest.used_bytes = 0
            rest.cap_bytes = 0
            try:
                buf_append(&rest, session.out.data, rest_bytes)
            except MemoryError:  # keep the large buffer for now
                return 0
            buf_free(&session.out)
            session.out = rest
        return 0

    cdef bint _limit_output(self, Session session) except -1:
        """client-output-buffer-limit: closes a client that lets its replies pile up. Returns whether it did."""
        cdef Py_ssize_t left_bytes = _unread_bytes(session)
        cdef double now_s = self.engine.monotonic_ms / 1000.0
        cdef bint subscribed = has_own_subscriptions(session)
        cdef int64_t hard_bytes = self.pubsub_hard_limit_bytes if subscribed else self.output_hard_limit_bytes
        cdef int64_t soft_bytes = self.pubsub_soft_limit_bytes if subscribed else self.output_soft_limit_bytes
        cdef double soft_s = self.pubsub_soft_limit_s if subscribed else self.output_soft_limit_s
        cdef bint over = session.flooded or 0 < hard_bytes < left_bytes

        if 0 < soft_bytes < left_bytes:
            if session.output_over_since_s == 0:
                session.output_over_since_s = now_s
            elif now_s - session.output_over_since_s > soft_s:
                over = True
        else:
            session.output_over_since_s = 0

        if not over or receives_stream(session) or not self._has_limits(session):
            return False
        if not session.flooded and not subscribed and session.name == ROUTER_NAME:
            return False  # each reply was checked against the limit as it was built, and the router limits its own clients

        if session.evicted:
            self._evict(session, session.close_reason or self._no_room("the messages for all subscribers", self.engine.client_room_bytes))
            return True
        self.engine.counters.output_limit_disconnections += 1
        has_own_reason = session.flooded and session.close_reason
        self._close_over_limit(session, session.close_reason if has_own_reason else _unread(left_bytes))
        return True

    def reply_refusal(self, Session session not None, Py_ssize_t unread_bytes):
        """Returns which of Redis's limits a reply exceeds that is being built, or None. It closes no connection.

        Args:
            unread_bytes: the session's output so far, including pinned values.
        """
        cdef int64_t hard_bytes = self.output_hard_limit_bytes if session.subscriptions is None else self.pubsub_hard_limit_bytes
        if not self._is_client(session):
            return None
        if 0 < hard_bytes < unread_bytes:
            return _unread(unread_bytes)

        if 0 < self.clients_limit_bytes < unread_bytes and not session.no_evict:
            session.evicted = not _is_router(session)
            return self._no_room(f"{unread_bytes} bytes of output", self.clients_limit_bytes)
        return None

    def _no_room(self, str what, int64_t limit_bytes):
        name = "maxmemory-clients" if limit_bytes == self.clients_limit_bytes else "what memory-limit leaves"
        return f"{what} exceed {name} ({limit_bytes} bytes): ask for less at once, or raise the limit"

    def note_dropped_reply(self, Session session not None, str reason not None):
        """Counts and logs a client that its caller closes without an error, because the reply of its write is too large."""
        if session.evicted:
            self.engine.event_counts["evicted_clients"] += 1
        else:
            self.engine.counters.output_limit_disconnections += 1
        _log_closing(self, session, f"its command has run, and the reply is dropped: {reason}")

    def may_lack_reply_to_write(self, Session session not None, bint drops_output):
        """Whether a client that is closed now could take an error for the reply to a write that has run."""
        cdef bint has_written = session.command is not None and (
            session.command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) or session.command.name == "exec"
        )
        cdef bint only_listens = (session.subscriptions is not None or session.monitors) and not has_written
        return drops_output and not only_listens

    cdef bint _has_limits(self, Session session) except -1:
        """Whether the client buffer limits apply to this session."""
        return not session.apply_stream

    cdef int _close_over_limit(self, Session session, str reason) except -1:
        """Disconnects a client and logs why.

        The client gets its output, or the `boundary_bytes` of it, unless that is too large to keep. The reason follows as an error,
        if that cannot be taken for the reply to a write.
        """
        cdef Span piece
        cdef bytes error = b"-ERR closing the connection: %b\r\n" % reason.encode()
        cdef list pieces = []
        cdef linger reset
        cdef Py_ssize_t kept_bytes_max = EVICTED_OUTPUT_BYTES_MAX if session.evicted else LAST_OUTPUT_BYTES_MAX
        cdef bint is_held = session.holds.used_bytes > session.hold_at or session in self._withheld or session.in_halt

        _log_closing(self, session, reason)
        if not is_held and _unread_bytes(session) <= kept_bytes_max:
            session.boundary_bytes = _unread_bytes(session)

        if session.evicted and (session.boundary_bytes > EVICTED_OUTPUT_BYTES_MAX or not self._takes_errors(session)):
            # After a plain close the kernel would keep megabytes for a client that does not read, and a cgroup counts them.
            reset.l_onoff = 1
            reset.l_linger = 0
            setsockopt(session.fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(linger))
            self.close(session, reason)
            return 0
        if session.fd < 0 or session.boundary_bytes > LAST_OUTPUT_BYTES_MAX or receives_stream(session):
            self.close(session, reason)
            return 0

        while session.gather(session.out.used_bytes, session.boundary_bytes, &piece, 1):
            pieces.append(span_bytes(piece))
            session.advance(piece.len_bytes)
            session.boundary_bytes -= piece.len_bytes
        if not self.may_lack_reply_to_write(session, _unread_bytes(session) > 0):
            pieces.append(error if session.protocol is None else session.protocol.refusal(error))
        self.close(session, reason, b"".join(pieces))
        return 0

    cdef int _withhold_replies(self) except -1:
        """Keeps the unsent replies of clients until `release_replies` or `drop_replies`.

        The lease has ended since their commands were admitted. Another primary may exist by now, so the replies may be wrong.
        """
        cdef Session session
        for session in (*self._unsent, *self._ready):  # a woken client's reply is queued only in the next turn
            if is_client(session) and _unread_bytes(session) > 0:
                self._withheld.setdefault(session)
        return 0

    def release_replies(self):
        """Sends the withheld replies. Call it once it is proven that no other node has led since they were made."""
        cdef Session session
        if self._withheld:
            self.interrupt()
        while self._withheld:
            session, _ = self._withheld.popitem()
            if session.fd >= 0:
                self._queue_replies(session)

    def drop_replies(self):
        """Closes the clients with withheld replies, which tells them that the outcome is unknown."""
        while self._withheld:
            session, error = self._withheld.popitem()
            self.close(session, "the lease ended before the reply could leave", error)

    # ------------------------------------------------------------------------- the memory of all clients

    def limit_clients(self, int64_t limit_bytes):
        """maxmemory-clients, in bytes; 0: no limit. It takes effect with the next turn."""
        self.clients_limit_bytes = limit_bytes
        self._choose_room()

    def set_budget(self, int64_t room_bytes, int64_t step_bytes):
        """Applies the memory budget (node/memory/budget.py).

        Args:
            room_bytes: the limit for one reply, or for the pushes of one turn; 0: there is no budget.
            step_bytes: `on_growth` is called when keys, clients, queries and the backlog have grown by this much.
        """
        self._budget_room_bytes = room_bytes
        self._growth_step_bytes = step_bytes
        self._choose_room()
        self._least_bytes = self._memory_bytes()

    def _choose_room(self):
        cdef Session session
        cdef bint weighed = self._weighs
        limits = [each for each in (self.clients_limit_bytes, self._budget_room_bytes) if each > 0]
        self.engine.client_room_bytes = min(limits, default=0)
        self._weighs = self.engine.client_room_bytes > 0
        _note_scarcity(self.census.all_buffer_bytes, self.engine.client_room_bytes)

        if self._weighs and not weighed:
            self.engine.turn_pushed_bytes = 0
            for session in self.sessions.values():
                self._weigh(session)

    def evict_clients(
        self, int64_t wanted_bytes, str reason not None, *, bint shared=False, bint protected=False, bint spares_passing=False
    ):
        """Closes the clients that hold most memory until `wanted_bytes` are free. Returns the bytes that they held.

        What only passes through a connection that serves many counts as free, so that no smaller client is closed in its place.

        Args:
            reason: for the log and the client.
            shared: count unsent values that their keys still own, although closing the client does not free them.
            protected: also close routers, and clients with CLIENT NO-EVICT.
            spares_passing: so does a large reply that is being read, and a large request that a router has forwarded.
        """
        cdef Session session
        cdef int64_t freed_bytes = 0
        cdef int64_t passing_bytes = 0
        cdef Py_ssize_t held_bytes
        cdef list ranked = []

        for session in self.sessions.values():
            if session.fd >= 0 and session.inbuf.used_bytes == 0 and session.inbuf.data != NULL:
                freed_bytes += session.counted_buffer_bytes
                buf_free(&session.inbuf)  # free the empty buffer instead of closing the client
                self.census.note(session)
                self._weigh(session)
                freed_bytes -= session.counted_buffer_bytes

            if session.fd < 0:
                continue
            if not self._is_client(session) or (not protected and _is_router(session)):
                passing_bytes += 0 if shared else session_bytes(session, False)  # maxmemory-clients has not counted it
            elif spares_passing and (_reads_large_reply(session) or self._forwards_large_request(session)):
                passing_bytes += session_bytes(session, False)
            elif protected or not session.no_evict:
                held_bytes = session_bytes(session, shared)
                if held_bytes > 0:
                    ranked.append((held_bytes, session))

        ranked.sort(key=itemgetter(0), reverse=True)
        for held_bytes, session in ranked:
            if freed_bytes + passing_bytes >= wanted_bytes:
                break
            freed_bytes += held_bytes
            if session.fd >= 0:  # the other end of a relayed connection may have closed it
                self._evict(session, f"it holds {held_bytes} bytes, more than any other client, and {reason}")
        return freed_bytes

    def _forwards_large_request(self, Session session):
        return False

    cdef bint _is_client(self, Session session) except -1:
        """Whether closing this session frees memory without harming others."""
        return is_client(session)

    cdef bint _takes_errors(self, Session session) except -1:
        return True

    cdef int _weigh(self, Session session) except -1:
        if session.fd >= 0:
            self.census.weigh(session, not session.no_evict and self._is_client(session) and not _is_router(session))
        return 0

    cdef int64_t _memory_bytes(self) except -1:
        cdef Engine engine = self.engine
        cdef int64_t buffer_bytes = self.census.all_buffer_bytes + query_account.used_bytes + kept_memory_bytes()
        buffer_bytes += len(self.sessions) * SESSION_BYTES
        return <int64_t> (engine.keyspace.held_bytes() + engine.effects.capacity_bytes) + buffer_bytes

    cdef int _limit_memory(self) except -1:
        """Enforces the memory limits at the end of a turn."""
        cdef int64_t memory_bytes, freed_bytes
        self.engine.turn_pushed_bytes = 0

        if 0 < self.clients_limit_bytes < self.census.evictable_bytes:
            freed_bytes = self.evict_clients(
                self.census.evictable_bytes - self.clients_limit_bytes,
                f"all clients together exceed maxmemory-clients ({self.clients_limit_bytes} bytes)",
                shared=True,
            )
            if freed_bytes >= TRIMMED_BYTES_MIN:  # their growing buffers have left holes in malloc's heap
                trim_malloc()

        _note_scarcity(self.census.all_buffer_bytes, self.engine.client_room_bytes)
        if self._budget_room_bytes:
            memory_bytes = self._memory_bytes()
            self._least_bytes = min(self._least_bytes, memory_bytes)
            if memory_bytes - self._least_bytes >= self._growth_step_bytes:
                self._least_bytes = memory_bytes
                self.on_growth()
        return 0

    cdef int _evict(self, Session session, str reason) except -1:
        self.engine.event_counts["evicted_clients"] += 1
        session.evicted = True
        self._close_over_limit(session, reason)
        session.transaction = None  # free it now, because other objects may keep the session alive
        return 0

    # ----------------------------------------------------------------------------------------- replicas

    cdef int _send_feeds(self) except -1:
        cdef Session session
        cdef uint64_t oldest = NOBODY_READS
        cdef uint64_t kept, step_bytes

        for session in list(self._feeds):
            if session.fd >= 0 and not session.in_halt:
                self._send_feed(session)
            if session.fd >= 0 and session.feed_offset < oldest:
                oldest = session.feed_offset

        # Asking the kernel costs a system call, so the reservation moves in steps.
        kept = self.engine.effects.needed[READER_FEEDS]
        step_bytes = min(self.engine.effects.capacity_bytes // 16, <uint64_t> KEPT_STEP_BYTES)
        if not self.engine.effects.start <= kept <= oldest or oldest - kept > step_bytes:
            self.engine.effects.keep(READER_FEEDS, _oldest_undelivered(self))
        return 0

    cdef int _send_feed(self, Session session) except -1:
        """Sends a replica the backlog after its offset, as far as its socket accepts it."""
        cdef Engine engine = self.engine
        cdef Span piece
        cdef ssize_t sent

        if session.out.used_bytes > session.out_sent:  # the handshake's remaining output goes first
            self._send(session)
            if session.fd < 0 or session.out.used_bytes > session.out_sent:
                return 0

        if session.feed_offset == engine.effects.offset:
            return 0
        if not engine.effects.has(session.feed_offset):
            engine.counters.output_limit_disconnections += 1
            self.close(
                session,
                f"the replica fell behind the backlog (wants {session.feed_offset}, "
                f"oldest is {engine.effects.start}): raise client-output-buffer-limit replica, or repl-backlog-size",
            )
            return 0

        while session.feed_offset < engine.effects.offset:
            piece = engine.effects.peek(session.feed_offset)
            sent = transmit(session, piece.at, piece.len_bytes)
            if sent < 0:
                if errno == EINTR:
                    continue
                if errno == EAGAIN:
                    self._want(session, EPOLLIN | EPOLLOUT)
                    return 0
                self.close(session, RESET_BY_PEER)
                return 0

            session.feed_offset += <uint64_t> sent
            engine.counters.socket_writes += 1
            session.output_bytes += sent
            engine.counters.net_repl_output_bytes += sent

        if session.interest & EPOLLOUT:
            self._want(session, EPOLLIN)
        return 0
