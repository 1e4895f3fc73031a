"""Tunnels: one socket between a router and a node carries the connections of many clients, as channels (channels.pyx).

    client --- Carried <-> Carried ---+                +--- Session
    client --- Carried <-> Carried ---+==== tunnel ====+--- Session
                     router                                  node

System calls are most of the cost of a request. A turn reads and sends once per tunnel, however many clients it serves. Each client
still has its own session at the node, and nobody parses its bytes on the way.

A tunnel is not a session, so nothing that lists, limits or closes clients applies to it. If it ends, all its channels end.

After a cut, TCP delivers requests whose clients have timed out, closed and sent them again. So a node that gets late input asks the
router which clients have left meanwhile, and drops their requests, as it does after a lapsed lease (leaving.pyx). The router names
them only if it has seen the tunnel lose its packets, because requests that have only waited for a busy node must run.

A reply that a cut has caught would come late too. The router fetches it over another connection (kept_replies.pyx).

Rejected: resetting the tunnel when a client gives up. That would close all other clients, and double their writes.
Also rejected: sharing a session for simple commands, as the proxy does. CLIENT LIST, CLIENT KILL, WAIT, the limits of clients and TLS
would no longer work as at the node. Passing the client's socket to the node would work only on one machine.
"""

from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, EINTR, errno
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy, memmove
from posix.unistd cimport close

from node.engine.memory.checkpoints cimport progress
from node.engine.memory.span cimport Span, span_of
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport (
    ACCEPTED,
    ANSWERED,
    ASKED,
    BUFFERED,
    FRAME_BYTES_MAX,
    NO_CHANNEL,
    NO_EFFECT,
    OPENED,
    channel_accept,
    channel_at,
    channel_close,
    channel_events,
    channel_release,
    channel_report_left,
    first_ready,
    is_channel,
    move_to_end,
    multiplexer_answer,
    multiplexer_apply,
    multiplexer_begin,
    multiplexer_free,
    multiplexer_lose,
    multiplexer_open,
    multiplexer_sent,
    socket_end,
    socket_receive,
    socket_send,
)
from node.engine.sockets.poller cimport EPOLLIN, EPOLLOUT, NEWCOMERS_TAG
from node.engine.sockets.tcp_state cimport FIONREAD, queued_bytes
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us
from node.engine.sockets.tls cimport TLS_RECORD_BYTES, TlsStream, tls_end, tls_read_ahead, tls_receive, tls_send, tls_unread

cdef enum:
    IN_BYTES = 4 * FRAME_BYTES_MAX  # the most that a turn reads from one tunnel
    KEPT_MS = 250  # how long the kept input of clients that have left may hold up the others


cdef inline uint64_t _tag_of(int fd) noexcept:
    return <uint64_t> fd << 8 | TUNNEL_TAG


cdef inline Session _session_of(Channel *channel):
    """None if the pump does not serve this channel."""
    if channel.fd < 0 or channel.tag == 0 or channel.tag & 1:
        return None
    return <Session> <PyObject *> <void *> channel.tag


cdef inline int64_t _now_ms() noexcept:
    return clock_us(CLOCK_BOOTTIME) // 1000  # the engine's clock stands still between turns, and during a script


cdef class Tunnel:
    """One end of a tunnel. `Tunnels` creates it."""

    def __cinit__(self, Outflow pump not None, bint opens):
        self._fd = -1
        self._pump = pump
        self._kept = []
        self._in = <uint8_t *> malloc(IN_BYTES)
        if self._in == NULL:
            raise MemoryError("no memory for a tunnel")
        multiplexer_begin(&self._multiplexer, -1, pump.poller.wake_fd, opens)
        self._multiplexer.now_ms = self._multiplexer.silent_ms = _now_ms()

    def __dealloc__(self):
        if self._tls != NULL:
            tls_end(self._tls)
        if self._fd >= 0:
            close(self._fd)
        multiplexer_free(&self._multiplexer)
        free(self._in)

    @property
    def channel_count(self):
        return self._multiplexer.count

    def open(self, int port, int port_fd, bint secure):
        """Asks the node for a channel. Wait for `on_answer` or `on_close` before the pump adopts it.

        Args:
            port: the source port in the client's address at the node.
            port_fd: a socket that is bound to this port. The channel owns it, even if this call fails.
            secure: the channel leads to the node's TLS port.

        Returns:
            The channel's descriptor, or None if the tunnel is closed or full.
        """
        self._multiplexer.now_ms = _now_ms()
        cdef int fd = multiplexer_open(&self._multiplexer, port, port_fd, secure)
        if fd < 0:
            close(port_fd)
            return None
        self._flush()
        return fd

    def note_cut(self):
        """Call it at the router, again and again, while the socket loses its packets. Set `has_left` first."""
        self._cut_ms = _now_ms()

    def keep_replies(self):
        """Call it at the node, before the tunnel has sent anything."""
        self._sent = KeptReplies(self._fd, self._tls != NULL, 0)

    def replies_from(self, int64_t offset_bytes):
        """What the node has sent from that offset on; empty if that is not kept."""
        return b"" if self._sent is None else self._sent.fetch(offset_bytes)

    @property
    def known_bytes(self):
        """How much of the node's output the router has, from the socket or fetched."""
        return self.received_bytes + self._fetched_bytes

    def add_fetched(self, int64_t offset_bytes, bytes fetched not None):
        """Takes as much of a result of `replies_from` as it has room for. The next turn delivers it.

        Args:
            offset_bytes: where it begins, at `known_bytes` or before.
        """
        cdef int64_t at = self.known_bytes - offset_bytes
        cdef int64_t new_bytes = min(len(fetched) - at, IN_BYTES - TLS_RECORD_BYTES - self._in_bytes)  # that turn also reads
        if self._fd < 0 or at < 0 or new_bytes <= 0:
            return

        memcpy(self._in + self._in_bytes, <const char *> fetched + at, <size_t> new_bytes)
        self._in_bytes += new_bytes
        self._fetched_bytes += new_bytes
        self._readable, self._multiplexer.idle = True, False
        self._pump.interrupt()

    def close(self, str reason not None):
        """Sends what the socket takes at once, and closes it. Does nothing if it is closed."""
        if self._fd < 0:
            return
        self._flush()
        if self._sent is not None:
            self._sent.release()
            self._sent = None
        if self._tls != NULL:
            tls_end(self._tls)
        close(self._fd)
        self._fd, self._tls, self._readable, self._blocked = -1, NULL, False, False
        self._has_leavers |= self._multiplexer.holds
        multiplexer_lose(&self._multiplexer)
        if self.on_close is not None:
            self.on_close(reason)

    cdef int _receive(self) except -1:
        cdef ssize_t got
        cdef bint ended
        while True:
            if self._tls == NULL:
                got = socket_receive(self._fd, self._in + self._in_bytes, <size_t> (IN_BYTES - self._in_bytes))
            else:
                got = tls_receive(self._tls, self._in + self._in_bytes, TLS_RECORD_BYTES)
            ended = got == 0 or (got < 0 and errno != EAGAIN and errno != EINTR)
            self._readable = got > 0 and self._tls != NULL and (got == TLS_RECORD_BYTES or tls_unread(self._tls))
            if got > 0:
                self._add_received(got)
            if not self._readable or IN_BYTES - self._in_bytes < TLS_RECORD_BYTES:
                break
        try:
            self._apply_frames()
        except MemoryError:
            self.close("there is no memory for its input")
        if ended:
            self.close("the other side has closed it")
        return 0

    cdef void _add_received(self, Py_ssize_t got_bytes) noexcept:
        cdef Py_ssize_t skipped_bytes = min(got_bytes, self._fetched_bytes)
        if skipped_bytes:
            memmove(self._in + self._in_bytes, self._in + self._in_bytes + skipped_bytes, <size_t> (got_bytes - skipped_bytes))
        self._fetched_bytes -= skipped_bytes
        self._in_bytes += got_bytes - skipped_bytes
        self.received_bytes += got_bytes

    cdef int _apply_frames(self) except -1:
        cdef Py_ssize_t at = 0, frame_bytes
        cdef Effect effect
        cdef Channel *channel
        while self._fd >= 0:
            frame_bytes = multiplexer_apply(&self._multiplexer, span_of(self._in + at, self._in_bytes - at), &effect, &channel)
            if frame_bytes < 0:
                self.close("the other side has sent an invalid frame")
            if frame_bytes <= 0:
                break
            at += frame_bytes
            if effect != NO_EFFECT:
                self._act(effect, channel)
        self._in_bytes -= at
        memmove(self._in, self._in + at, <size_t> self._in_bytes)

        # The answer lets requests run. Their replies might not fit into a socket that still waits for TCP.
        if self._is_asked and self._fetched_bytes == 0 and self._fd >= 0:
            self._is_asked = False
            self._answer()
        return 0

    cdef int _act(self, Effect effect, Channel *channel) except -1:
        cdef int fd = -1 if channel == NULL else channel.fd
        cdef bint adopted = False
        if effect == BUFFERED:
            if self._pump._weighs and _session_of(channel) is not None:
                self._pump._weigh(_session_of(channel))
        elif effect == ASKED:
            self._is_asked = True
        elif effect == ANSWERED:
            self._has_leavers = True
        elif effect == OPENED:
            try:
                adopted = self.on_open(fd, channel.secure)
            finally:
                if channel_at(fd) == channel:  # the pump closes a channel that it fails to adopt
                    if adopted:
                        channel_accept(channel)
                    else:
                        channel_close(fd)
        else:
            self.on_answer(fd, effect == ACCEPTED)
        return 0

    cdef int _answer(self) except -1:
        cdef Channel *channel
        cdef int number
        cdef int64_t late_ms = self._multiplexer.asked_about_ms
        if self._cut_ms > 0 and self._cut_ms >= late_ms:
            for number in range(self._multiplexer.numbers_end):
                channel = self._multiplexer.channels[number]
                # What was sent before the cut has come in time. What was sent after it has waited for this answer.
                if channel == NULL or channel.sent_ms < late_ms:
                    continue
                session = _session_of(channel)
                if channel.fd < 0 or (session is not None and self.has_left(session)):
                    channel_report_left(channel)
        multiplexer_answer(&self._multiplexer)
        return 0

    cdef int _drop_late_input(self) except -1:
        cdef Channel *channel
        cdef int number
        cdef Session session
        cdef list leavers = []
        self._has_leavers = False
        for number in range(self._multiplexer.numbers_end):
            channel = self._multiplexer.channels[number]
            if channel != NULL and channel.has_left:
                channel_release(channel)
                leavers.append(_session_of(channel))

        for session in leavers:
            if session is not None:
                self._pump.drop_given_up(session, "it has left while a network partition held its requests")
                self._kept.append(session)
        self._kept_until_ms = self._multiplexer.now_ms + KEPT_MS
        return 0

    cdef int _awaits_kept(self) except -1:
        """Whether kept writes are still queued in the pump. They would overwrite the newer ones of other channels."""
        cdef Session session
        if self._multiplexer.now_ms < self._kept_until_ms:
            for session in self._kept:
                if session.fd >= 0 and session.in_ready:
                    return True
        self._kept.clear()
        return False

    cdef int _flush(self) except -1:
        cdef Multiplexer *multiplexer = &self._multiplexer
        cdef Py_ssize_t done_bytes = 0
        cdef ssize_t sent
        cdef Span piece
        cdef bint blocked = False
        while done_bytes < multiplexer.out_bytes and not blocked:
            if self._tls == NULL:
                sent = socket_send(self._fd, multiplexer.out + done_bytes, <size_t> (multiplexer.out_bytes - done_bytes))
            else:
                sent = tls_send(self._tls, multiplexer.out + done_bytes, <size_t> (multiplexer.out_bytes - done_bytes))
            if sent > 0:
                if self._sent is not None:
                    piece = span_of(multiplexer.out + done_bytes, sent)
                    self._sent.add(&piece, 1, sent, self._pump.engine.monotonic_ms)
                done_bytes += sent
            elif errno == EAGAIN:
                blocked = True
            elif errno != EINTR:  # the last replies may still be unread, so leave it to the reading side to close
                socket_end(self._fd)
                done_bytes = multiplexer.out_bytes
        multiplexer_sent(multiplexer, done_bytes)
        if blocked != self._blocked:
            self._pump.poller.change(self._fd, <uint32_t> (EPOLLIN | EPOLLOUT if blocked else EPOLLIN), _tag_of(self._fd))
            self._blocked = blocked
        return 0


cdef class Tunnels:
    """The tunnels of one pump. It keeps no reference to the pump, whose descriptors would then stay open until a garbage collection."""

    def __cinit__(self):
        self._all = []

    def adopt(self, Outflow pump not None, int fd, int version, TlsStream tls=None):
        """Returns the router's end of a tunnel that the node has agreed to. It owns the non-blocking socket, even if this fails.

        Args:
            version: of the frames, as agreed.

        Raises:
            OSError: the pump cannot watch the socket.
        """
        cdef Tunnel tunnel
        try:
            tunnel = Tunnel(pump, True)
            pump.poller.add(fd, _tag_of(fd))
        except (OSError, MemoryError):
            close(fd)
            raise
        tunnel._multiplexer.stamps = version >= 2
        return _begin(self, tunnel, fd, NULL if tls is None else tls.take())

    def take_over(self, Outflow pump not None, Session session not None):
        """Returns the node's end of a tunnel on a client's socket, and closes the session. Its output must have been sent."""
        cdef Tunnel tunnel = Tunnel(pump, False)
        cdef int fd = session.fd
        if fd < 0 or is_channel(fd):
            raise ValueError("a tunnel needs a socket")
        pump.poller.change(fd, EPOLLIN, _tag_of(fd))
        _begin(self, tunnel, fd, session.tls)
        session.fd, session.tls = NO_CHANNEL, NULL
        pump.close(session, "it has become a tunnel")
        return tunnel

    def close_all(self, str reason not None):
        for tunnel in list(self._all):
            tunnel.close(reason)

    cdef int add_events(self, epoll_event *events, int count, int room) except -1:
        cdef Tunnel tunnel
        cdef Channel *channel
        cdef Channel *first
        cdef int index, polled = count, end = count + room
        cdef bint newcomers = False
        cdef int64_t now_ms = _now_ms()
        for tunnel in self._all:
            tunnel._multiplexer.idle = False
            tunnel._multiplexer.now_ms = now_ms
        for tunnel in self._all:
            for index in range(polled):
                if events[index].data.u64 == _tag_of(tunnel._fd) and events[index].events != EPOLLOUT:
                    tunnel._readable = True
            if tunnel._readable:
                tunnel._receive()
            # A halted command may point into a session's input, and a new hold hides that input.
            if tunnel._has_leavers and not (progress.halted or tunnel._multiplexer.holds):
                tunnel._drop_late_input()
        for tunnel in self._all:
            if tunnel._kept and tunnel._awaits_kept():
                continue
            newcomers = newcomers or first_ready(&tunnel._multiplexer.newcomers) != NULL
            first = NULL
            while count < end - 1:
                channel = first_ready(&tunnel._multiplexer.ready)
                if channel == NULL or channel == first:
                    break
                if first == NULL:
                    first = channel
                events[count].events, events[count].data.u64 = channel_events(channel), channel.tag
                count += 1
                move_to_end(channel)
        if newcomers:
            events[count].events, events[count].data.u64 = EPOLLIN, NEWCOMERS_TAG
            count += 1
        if self.count > 1:  # another tunnel is first next time
            self._all.append(self._all.pop(0))
        return count

    cdef int next_newcomer(self, epoll_event *into) except -1:
        cdef Tunnel tunnel
        cdef Channel *channel
        for tunnel in self._all:
            channel = first_ready(&tunnel._multiplexer.newcomers)
            if channel != NULL:
                into.events, into.data.u64 = EPOLLIN, channel.tag
                move_to_end(channel)
                return True
        return False

    cdef int newcomers_wait(self) except -1:
        cdef Tunnel tunnel
        for tunnel in self._all:
            if first_ready(&tunnel._multiplexer.newcomers) != NULL:
                return True
        return False

    cdef int tick(self) except -1:
        cdef Tunnel tunnel
        cdef int64_t now_ms = _now_ms()
        for tunnel in self._all:
            if tunnel._multiplexer.is_stamped and not tunnel._readable and queued_bytes(tunnel._fd, FIONREAD) == 0:
                tunnel._multiplexer.silent_ms = now_ms
        return 0

    cdef int flush(self) except -1:
        cdef Tunnel tunnel
        cdef Tunnel finished = None
        cdef Multiplexer *multiplexer
        for tunnel in self._all:
            multiplexer = &tunnel._multiplexer
            tunnel._flush()
            multiplexer.idle = not (
                tunnel._readable
                or (multiplexer.out_bytes > 0 and not tunnel._blocked)
                or first_ready(&multiplexer.ready) != NULL
                or first_ready(&multiplexer.newcomers) != NULL
            )
            if multiplexer.lost and multiplexer.count == 0:
                finished = tunnel
        if finished is not None:
            self._all.remove(finished)
            self.count -= 1
        return 0

    cdef int have_work(self) except -1:
        cdef Tunnel tunnel
        for tunnel in self._all:
            if not tunnel._multiplexer.idle:
                return True
        return False


cdef Tunnel _begin(Tunnels tunnels, Tunnel tunnel, int fd, void *tls):
    tunnel._fd = tunnel._multiplexer.socket_fd = fd
    tunnel._tls = tls
    if tls != NULL:
        tls_read_ahead(tls)
    tunnels._all.append(tunnel)
    tunnels.count += 1
    return tunnel
