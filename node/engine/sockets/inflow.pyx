"""Reads and executes requests, socket by socket.

All sessions share one read buffer, and most requests are executed directly from it. A session needs its own input buffer only
while it holds an incomplete command. Memory for an argument is allocated as its bytes arrive. A large argument is received into
the block that becomes its key's value.
"""

from collections import deque

from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.span cimport span_of
from node.engine.requests.call cimport is_client
from node.engine.requests.map_refresh cimport redirects_once
from node.engine.requests.metering cimport count_work, is_own_traffic
from node.engine.requests.rate_limits cimport note_closed
from node.engine.requests.registry cimport FLAG_WHILE_HALTED
from node.engine.requests.resp cimport parser_wanted_bytes
from node.engine.requests.routers cimport is_router
from node.engine.requests.session cimport OUTPUT_PAUSE_BYTES, Session, waits_briefly
from node.engine.sockets.channels cimport channel_input_ended, is_channel, socket_receive
from node.engine.sockets.leaving cimport outlasts_close, wants_no_reply, withdraw_pop
from node.engine.sockets.outflow cimport goes_on_soon, why_broken
from node.engine.sockets.poller cimport EPOLLIN
from node.engine.sockets.tcp_state cimport is_closed
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us, processor_ticks
from node.engine.sockets.tls cimport TLS_RECORD_BYTES, tls_receive, tls_unread

from node.engine.requests.rate_limits import is_dead_flood
from node.engine.requests.reply import CLOSED_BY_PEER, RESET_BY_PEER


cdef extern from "sys/socket.h" nogil:
    struct iovec:
        void *iov_base
        size_t iov_len
    struct msghdr:
        iovec *msg_iov
        size_t msg_iovlen
    ssize_t recvmsg(int fd, msghdr *message, int flags)
    enum:
        MSG_DONTWAIT

cdef enum:
    READ_BYTES_MAX = 1024 * 1024  # per session and turn
    HEAD_BYTES = 8 * 1024  # enough of a request for its large argument to get its own block (session.pyx)
    SLICE_US = 500  # per session and turn; the running command may overrun it
    SLOW_US = 100  # a quick request takes only a few microseconds
    READY_PER_TURN = 64  # each may cost a send when the turn ends
    ABANDONED_MS = 5000  # a client that has closed its side gets a reply in steps only if that is ready within this time


# Reads up to asked_bytes[0]. With TLS it reads one record, and sets asked_bytes[0] to the record size.
cdef inline ssize_t receive(Session session, void *into, Py_ssize_t *asked_bytes) noexcept:
    if session.tls == NULL:
        return socket_receive(session.fd, into, <size_t> asked_bytes[0])
    asked_bytes[0] = TLS_RECORD_BYTES
    return tls_receive(session.tls, into, TLS_RECORD_BYTES)


# Whether its requests fill most of the read buffer on average. What is read there of a large argument must be copied again.
cdef inline bint _sends_large_requests(Session session) noexcept:
    return 0 < session.command_count * (READ_BYTES * 3 // 4) < session.input_bytes


# Whether input is buffered in OpenSSL, where epoll does not see it.
cdef inline bint _has_hidden_input(Session session) noexcept:
    return session.tls != NULL and tls_unread(session.tls)


# Whether the session's steps build a report that it would also get if it asked during the halt.
cdef bint _steps_despite_halt(Session session) except -1:
    if session.stalled or session.command is None or not session.command.flags & FLAG_WHILE_HALTED:
        return False
    # The halted request may be sending to the others.
    return is_client(session) and session.subscriptions is None and session.tracking is None and not session.monitors


# A stalled session leaves the queue until `resume`.
cdef int _continue_steps(Inflow inflow, Session session) except -1:
    cdef uint64_t began_ticks = processor_ticks()
    if progress.halted:
        return session.take_step() if _steps_despite_halt(session) else session.wait_for_halt()
    if session in inflow._leaving and inflow.engine.monotonic_ms - max(session.active_ms, inflow.engine.halt_ended_ms) > ABANDONED_MS:
        inflow.close(session, CLOSED_BY_PEER)
    if not session.stalled and session.fd >= 0:
        session.take_step()
        count_work(session, began_ticks, processor_ticks())
    return 0


# A closed client that has waited finishes its pipeline before those that were resumed after it, because they may be its retries.
cdef inline bint _keeps_place(Inflow inflow, Session session, object queue) except -1:
    if not session.more or session.in_ready or queue is not inflow._ready or session not in inflow._leaving:
        return False
    return session.out.used_bytes - session.out_sent + session.pinned_bytes <= OUTPUT_PAUSE_BYTES


# No event announces input that is buffered in OpenSSL. Its deferred one is dropped while the session's input is paused.
# Returns whether the pause has ended. The socket must then be read at once: its event might only come in the next halt.
cdef bint _resume_input(Inflow inflow, Session session) except -1:
    cdef bint resumes = session.input_paused and not goes_on_soon(inflow, session)
    if resumes:
        session.input_paused = False
        inflow._want(session, session.interest | EPOLLIN)
    if _has_hidden_input(session) and session not in inflow._newcomers:
        inflow._defer(session, EPOLLIN)
    return resumes


# Returns whether the input stays in the socket for now, and arranges for a later read.
cdef inline bint _postpone_reading(Inflow inflow, Session session) except -1:
    if session.slow and inflow._queue_if_slow(session):
        return True

    # The client sends faster than we execute. Leave the rest in the socket, so that TCP slows it down.
    if session.in_ready and (session.more or session.apply_stream):
        if _has_hidden_input(session):
            inflow._defer(session, EPOLLIN)
        return True

    if progress.halted and (session.parser.arriving != NULL or session.waiting_bytes() >= READ_BYTES):
        session.wait_for_halt()
    if session.waits_for_halt or (goes_on_soon(inflow, session) and session.waiting_bytes() >= READ_BYTES):
        session.input_paused = True
        inflow._want(session, session.interest)
        return True
    return False


# Reads once into one of three places, and executes the requests that are then complete. Returns what recv(2) does, with its errno.
cdef inline ssize_t _read(Inflow inflow, Session session, Py_ssize_t *asked_bytes) except -2:
    if session.parser.arriving != NULL:
        return _read_into_argument(inflow, session, asked_bytes)
    if session.inbuf.used_bytes == session.in_at:
        return _read_into_shared_buffer(inflow, session, asked_bytes)
    return _read_into_own_buffer(inflow, session, asked_bytes)


cdef inline ssize_t _read_into_argument(Inflow inflow, Session session, Py_ssize_t *asked_bytes) except -2:
    cdef ssize_t got = inflow._receive_argument(session, asked_bytes)
    if got <= 0:
        return got

    session.input_bytes += got
    if session.parser.arriving == NULL and not session.in_ready:
        session.run_buffered(inflow.commands_per_turn)
    return got


cdef inline ssize_t _read_into_shared_buffer(Inflow inflow, Session session, Py_ssize_t *asked_bytes) except -2:
    cdef ssize_t got
    cdef Py_ssize_t consumed
    asked_bytes[0] = HEAD_BYTES if _sends_large_requests(session) else READ_BYTES
    got = receive(session, inflow._readbuf, asked_bytes)
    if got <= 0:
        return got

    session.input_bytes += got  # first: the proxy orders requests by it
    if session.notes is not None and redirects_once(session, span_of(inflow._readbuf, got)):
        return got

    consumed = session.process(inflow._readbuf, got, inflow.commands_per_turn)
    if consumed < got and session.fd >= 0:
        session.keep(inflow._readbuf + consumed, got - consumed)
    return got


cdef inline ssize_t _read_into_own_buffer(Inflow inflow, Session session, Py_ssize_t *asked_bytes) except -2:
    cdef ssize_t got
    cdef Py_ssize_t have = session.inbuf.used_bytes - session.in_at
    # Reserve room for the rest of the current argument, but at most double what has arrived, because the announced length is untrusted.
    cdef Py_ssize_t room = min(parser_wanted_bytes(&session.parser, have), have)
    room = max(room, READ_BYTES if _sends_large_requests(session) else READ_BYTES // 4)
    buf_reserve(&session.inbuf, room)

    asked_bytes[0] = min(session.inbuf.cap_bytes - session.inbuf.used_bytes, max(room, READ_BYTES), READ_BYTES_MAX)
    got = receive(session, session.inbuf.data + session.inbuf.used_bytes, asked_bytes)
    if got <= 0:
        return got

    session.input_bytes += got
    session.inbuf.used_bytes += got
    if not session.in_ready:
        session.run_buffered(inflow.commands_per_turn)
    return got


cdef inline void _count_read(Inflow inflow, Session session, ssize_t read_bytes) noexcept:
    session.active_ms = session.read_ms = inflow.engine.monotonic_ms
    if is_own_traffic(session):
        session.user.counters.input_bytes += read_bytes
    inflow.engine.counters.net_input_bytes += read_bytes
    inflow.engine.counters.socket_reads += 1
    if session.apply_stream:
        inflow.engine.counters.net_repl_input_bytes += read_bytes


# Keep reading a large argument while data is available, because an epoll round per part costs as much as the part.
cdef inline bint _reads_again(Session session, bint got_all_asked) except -1:
    cdef bint is_stopped = session.fd < 0 or session.closing or session.blocked
    cdef bint has_backlog = session.in_ready or session.more
    cdef bint has_input
    if is_stopped or has_backlog or progress.halted:
        return False

    has_input = _has_hidden_input(session) or (got_all_asked and _is_within_argument(session))
    return has_input and processor_ticks() < session.slice_end_ticks


cdef inline bint _is_within_argument(Session session) except -1:
    cdef Py_ssize_t have = session.inbuf.used_bytes - session.in_at
    return session.parser.arriving != NULL or (have != 0 and parser_wanted_bytes(&session.parser, have) > 0)


cdef int _end_input(Inflow inflow, Session session, bint is_broken) except -1:
    if not is_broken and inflow._leaves(session):
        return inflow._after(session)
    inflow.close(session, why_broken(session) if is_broken else CLOSED_BY_PEER)
    return 0


# Notes whether the session has taken too much time or holds too much input.
cdef inline int _end_slice(Inflow inflow, Session session) except -1:
    cdef Py_ssize_t held_bytes
    session.slow = (
        processor_ticks() >= inflow._slow_ticks
        and inflow._queues_slow_clients
        and not session.apply_stream  # replication must keep up, however many clients there are
        and session not in inflow._newcomers  # handshakes have a queue of their own
    )
    inflow._turn_is_long |= session.slow

    held_bytes = session.waiting_bytes() + (0 if session.transaction is None else session.transaction.queued_bytes)
    if held_bytes > inflow.query_buffer_limit_bytes and inflow._has_limits(session):
        inflow._over_limit.append(session)
    return 0


cdef class Inflow(Outflow):
    def __cinit__(self):
        self.query_buffer_limit_bytes = 1 << 30
        self.commands_per_turn = 1000
        self._reads_ahead = True
        self._queues_slow_clients = True
        self._slow_ticks = UINT64_MAX
        self._deferred = deque()
        self._over_limit = []
        self._readbuf = <uint8_t *> malloc(2 * READ_BYTES)
        if self._readbuf == NULL:
            raise MemoryError("no memory for the read buffer")

    def __dealloc__(self):
        free(self._readbuf)

    cdef int _begin_slice(self, Session session) except -1:
        cdef uint64_t ticks
        self._reader = <void *> session
        if self.engine.tick_source != NULL:
            ticks = processor_ticks()
            session.slice_end_ticks = ticks + <uint64_t> (SLICE_US * self.engine.ticks_per_us)
            self._slow_ticks = ticks + <uint64_t> (SLOW_US * self.engine.ticks_per_us)
        return self.census.note(session)

    cdef int _run_ready(self, object queue, int64_t budget_us) except -1:
        """Runs queued sessions that have work without a socket event. Returns how many ran. The rest stay queued."""
        cdef Session session
        cdef int64_t deadline_us = clock_us(CLOCK_BOOTTIME) + budget_us
        cdef int most = <int> min(len(queue), READY_PER_TURN)
        cdef int count = 0
        cdef bint read_due
        while count < most and queue and not self._is_overtime:  # the turns of a halt also take from this queue
            session = queue.popleft()
            if session.in_halt:
                queue.append(session)
                most -= 1
                continue
            read_due = session.read_due
            session.in_ready = session.read_due = False
            session.waits_for_halt &= session.stalled
            count += 1
            if session.fd >= 0:
                try:
                    self._begin_slice(session)
                    if session.steps is not None:
                        _continue_steps(self, session)
                    else:
                        session.run_buffered(self.commands_per_turn)
                    if _keeps_place(self, session, queue):
                        session.in_ready = True
                        queue.appendleft(session)
                    self._after(session)
                    if session.fd >= 0:
                        read_due |= _resume_input(self, session)
                    if read_due and session.fd >= 0 and not self._is_overtime:
                        session.slow = False
                        self._readable(session)
                except MemoryError as error:
                    self._starve(session, error)
            if clock_us(CLOCK_BOOTTIME) >= deadline_us:
                break
        return count

    cdef bint _queue_if_slow(self, Session session) except -1:
        """Queues a slow client's input with the long work if the turn is already long. Returns whether it is queued."""
        # A blocked client's input is probably a disconnect, which must be noticed before the client is served.
        if session.slow and self._turn_is_long and not session.in_ready and not session.blocked:
            session.in_ready = session.read_due = True
            self._unfinished.append(session)
        return session.read_due

    cdef int _defer(self, Session session, uint32_t events) except -1:
        """A later turn handles these events, before any new ones."""
        if not session.deferred_events:
            self._deferred.append(session)
        session.deferred_events |= events
        return 0

    cdef int _limit_input(self) except -1:
        """Closes the clients that sent too much. It runs after the turn's replies, so the error follows earlier replies."""
        cdef Session session
        while self._over_limit:
            session = self._over_limit.pop()
            if session.fd >= 0:
                self.engine.counters.query_limit_disconnections += 1
                advice = "read replies while sending" if session.more else "send less at once"
                self._close_over_limit(
                    session,
                    f"input that is not executed yet exceeds client-query-buffer-limit ({self.query_buffer_limit_bytes} bytes):"
                    f" {advice}, or raise the limit",
                )
        return 0

    cdef int _starve(self, Session session, object error) except -1:
        """Closes a client when there is no memory for its input, and discards that input. Other clients are not affected."""
        buf_free(&session.inbuf)  # free this first, because the next steps need memory too
        session.in_at = 0
        session.drop_arguments()
        self.engine.counters.unexpected_errors += 1
        if self.engine.on_python_error is not None:
            self.engine.on_python_error(error)
        self.close(session, "no memory for what the client sends")
        return 0

    cdef int _readable(self, Session session) except -1:
        """Reads from a socket and executes the requests."""
        cdef ssize_t got
        cdef Py_ssize_t asked
        cdef Py_ssize_t left = READ_BYTES_MAX  # then other clients come first
        if _postpone_reading(self, session):
            return 0

        self._begin_slice(session)
        self._lend(session)
        while True:
            got = _read(self, session, &asked)
            if got <= 0:
                break
            _count_read(self, session, got)
            left -= got
            if left <= 0 or not _reads_again(session, got >= asked):
                break

        if got == 0 or (got < 0 and errno not in (EAGAIN, EINTR)):
            return _end_input(self, session, got < 0)
        if session.fd < 0:
            return 0

        _end_slice(self, session)
        if got > 0 and _has_hidden_input(session):
            self._defer(session, EPOLLIN)
        return self._after(session)

    cdef bint _leaves(self, Session session) except -1:
        """Handles a client that closed its sending side: its commands still run, and it gets the replies before we close.

        Returns False if no replies are pending. A blocked client is dropped, because we cannot tell whether it still reads."""
        if not is_client(session):
            return False
        if session.out.used_bytes == session.out_sent and not (session.in_ready or session.more or outlasts_close(session)):
            return False
        self._leaving.setdefault(session, False)
        withdraw_pop(session)
        note_closed(session)
        self._want(session, session.interest)
        return True

    def close(self, Session session not None, str reason="", bytes last_output=None):
        """Like Connections.close, but a client whose connection was reset stays until its held requests have run.

        A client that sends and closes is reset by its first reply. Redis would have run all its requests by then.
        """
        if reason != RESET_BY_PEER or not self._outlives(session):
            Outflow.close(self, session, reason, last_output)

    def drop_closed_clients(self, str reason):
        """Discards the held requests of the clients that have closed, unless they have asked for no reply."""
        cdef Session session
        for session in list(self.sessions.values()):
            if not session.stalled or waits_briefly(session) or not is_client(session):
                continue
            has_closed = channel_input_ended(session.fd) if is_channel(session.fd) else is_closed(session.fd)
            if (has_closed or session in self._leaving) and not wants_no_reply(session):
                self.close(session, reason)

    def drop_given_up(self, Session session not None, str reason):
        """Closes a client whose input has come too late, without running that input, unless it has asked for no reply."""
        if session.fd < 0 or session.closing or session in self._newcomers:  # a TLS handshake hides what follows it
            return
        try:
            self._read_rest(session)  # it may ask for that only now, and what is kept must be queued before newer input
        except MemoryError as error:
            self._starve(session, error)
            return
        if not wants_no_reply(session):
            self.close(session, reason)

    def dismiss(self, Session session not None, str reason):
        """Closes a client that has done nothing wrong. A proxy first awaits the replies to its requests under way."""
        self.close(session, reason)

    cdef bint _outlives(self, Session session) except -1:
        cdef bint is_blocked = session.blocked and session.steps is None  # a command that takes steps is only slow
        cdef bint is_resumed = session.in_ready and not is_blocked and session.waiting_bytes() > 0
        if session.fd < 0 or session.closing or session in self._newcomers or not is_client(session):
            return False
        if is_router(session):  # it resets a connection whose requests it sends again
            return False
        if not (is_resumed or outlasts_close(session)):
            return False
        self._read_rest(session)
        if is_dead_flood(session):
            return False
        self._leaving[session] = True
        withdraw_pop(session)
        note_closed(session)
        self.poller.remove(session.fd)
        self._queue_replies(session)
        return True

    cdef int _read_rest(self, Session session) except -1:
        """Takes the input that is left in the socket of a client that has closed. A later turn runs it."""
        cdef Py_ssize_t asked_bytes = READ_BYTES
        cdef ssize_t got
        while session.waiting_bytes() < self.query_buffer_limit_bytes:
            got = receive(session, self._readbuf, &asked_bytes)
            if got <= 0:
                break
            session.input_bytes += got
            _count_read(self, session, got)
            session.keep(self._readbuf, got)
            self._wake(session)
        return 0

    cdef ssize_t _receive_argument(self, Session session, Py_ssize_t *asked_bytes) except? -2:
        """Receives more of a large argument into its final block. The last read also fetches the input after it."""
        cdef iovec pieces[2]
        cdef msghdr message
        cdef uint8_t *at
        cdef Py_ssize_t room
        cdef bint to_its_end
        cdef ssize_t got
        if session.tls != NULL:  # read a whole record, or part of it would stay unnoticed in OpenSSL
            asked_bytes[0] = READ_BYTES
            got = receive(session, self._readbuf, asked_bytes)
            if got > 0:
                session.keep(self._readbuf, got)
            return got
        session.argument_room(&at, &room, &to_its_end)
        room = min(room, READ_BYTES_MAX)
        pieces[0].iov_base = at
        pieces[0].iov_len = <size_t> room
        pieces[1].iov_base = self._readbuf
        pieces[1].iov_len = READ_BYTES
        memset(&message, 0, sizeof(msghdr))
        message.msg_iov = pieces
        message.msg_iovlen = 2 if to_its_end and room < READ_BYTES_MAX else 1
        asked_bytes[0] = room + (READ_BYTES if message.msg_iovlen == 2 else 0)
        if is_channel(session.fd):
            asked_bytes[0] = room
            got = socket_receive(session.fd, at, <size_t> room)
        else:
            got = recvmsg(session.fd, &message, MSG_DONTWAIT)
        if got > 0:
            session.argument_received(min(<Py_ssize_t> got, room))
            if got > room:
                buf_append(&session.inbuf, self._readbuf, got - room)
        return got
