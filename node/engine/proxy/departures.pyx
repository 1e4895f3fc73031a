"""Drops the requests of a client that has given up on them, so that no old write lands after that client's retry.

A client that times out closes its connection, and goes on over a new one, perhaps to another router. Other clients close as soon
as they have sent their requests, and expect them to run. The silence before the close tells the two apart.

    where the write is                            it is dropped
    refused by a node, or lost with a connection  after any close (`has_left`)
    in the client's input, or with Python         after a timeout. After any close, if it meets a pause or lacks a node for HELD_MS
    in the queue of a rate limit                  after a timeout
    unread or unsent, as the router stood still   after a timeout
    in a node connection that is stuck            after a timeout, with that connection

A close arrives behind the client's input. So the router reads on while it holds a long pipeline. If that is too long to keep, the
client counts as closed.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t, uint64_t

from node.engine.proxy.backends cimport PendingRequest
from node.engine.proxy.tcp_relay cimport CarriedNode
from node.engine.proxy.tcp_state cimport FIONREAD, SHUT_RDWR, is_closed, is_stuck, queued_bytes, reset_at_close, tcp_info
from node.engine.requests.rate_limits cimport WAITED_MS, has_given_up
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_WRITE
from node.engine.sockets.channels cimport Channel, channel_at, is_channel, shutdown
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us

cdef enum:
    HELD_INPUT_BYTES = 16 * 1024 * 1024  # of all held clients together
    FULL_SOCKET_BYTES = 32 * 1024  # behind this much unread input, a close may not have arrived

HELD_S = HELD_MS / 1000.0
GAVE_UP = "it has left while the router held its requests"
cdef str ABANDONED = "it holds a write whose client has timed out"


def has_left(Client client not None):
    """Whether the client has closed, or may have. None of its writes may then be sent again."""
    cdef tcp_info info
    if client.leaves or client.closing or is_closed(client.fd, &info):
        return True
    return client.read_paused and client.out.used_bytes == client.out_sent and _quiet_ms(client) >= HELD_MS


def has_left_unread(int fd, int64_t held_ms):
    """Whether a client that was accepted `held_ms` ago, and not read since, has given up or may have."""
    return _has_timed_out(fd) or (held_ms >= HELD_MS and queued_bytes(fd, FIONREAD) >= FULL_SOCKET_BYTES)


cdef inline int64_t _quiet_ms(Session session) noexcept:
    return session.engine.monotonic_ms - session.active_ms


cdef bint _has_timed_out(int fd) noexcept:
    cdef tcp_info info
    cdef int64_t silent_ms
    if not is_closed(fd, &info):
        return False
    silent_ms = min(info.tcpi_last_data_recv, info.tcpi_last_data_sent)
    return silent_ms >= HELD_MS or silent_ms - info.tcpi_last_ack_recv >= WAITED_MS  # the close was the last acknowledgement


# For a client whose close has just been read. The kernel cannot time a reset, a Unix socket or the farewell of TLS.
cdef bint _closed_late(Session session) noexcept:
    return _quiet_ms(session) >= HELD_MS or (_quiet_ms(session) >= WAITED_MS and _has_timed_out(session.fd))


cdef bint _awaits_reply(Client client) except -1:
    return client.has_work() and (client.first == client.next or not client.requests[client.first & (client.room - 1)].muted)


cdef bint _has_waited_in_vain(Client client) except -1:
    return has_given_up(client) if client.waits_for_limit else _awaits_reply(client) and _closed_late(client)


cdef inline bint _is_paused(Client client) noexcept:
    return client.stalled and not client.waits_for_limit


# A client that only waits for its rate limit gets further replies, and the next one shows whether it has closed.
cdef bint _waits_for_cluster(Client client) except -1:
    return client.has_work() and not (client.waits_for_limit and client.first == client.next)


cdef bint _writes_in_python(Client client) except -1:
    if not client.blocked:
        return False
    return client.command is None or client.command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0 or client.command.name == "exec"


cdef bint _may_be_writing(Client client) except -1:
    return client.all_writes_end > client.first or _writes_in_python(client)


cdef bint _lacks_node(Client client) except -1:
    cdef int owner = client.engine.slot_owner[client.waits_slot]
    if client.waits_ms == 0 or client.engine.monotonic_ms - client.waits_ms < HELD_MS:
        return False
    return not 0 <= owner < len(client.pool.backends) or client.pool.backends[owner] is None


# The clients with an unanswered request on this connection that ends after `from_bytes`.
cdef set _clients_of(Backend backend, int64_t from_bytes):
    cdef set clients = set()
    cdef uint64_t number = backend.next
    cdef PendingRequest *pending
    while number > backend.first:
        number -= 1
        pending = &backend.pending[number & (backend.room - 1)]
        if pending.end_bytes <= from_bytes:
            break
        if pending.who != NULL:
            sender = backend.pump.sessions.get(pending.number) if pending.calls else <object> <PyObject *> pending.who
            if isinstance(sender, Client):
                clients.add(sender)
    return clients


# The shared connections to silent nodes that may still have to deliver a request of this client.
cdef list _stuck_with(Client client):
    cdef Backend first, backend
    cdef list found = []
    for first in client.pool.backends:
        for backend in () if first is None else first.lanes or (first,):
            if backend.first != backend.next and client.engine.monotonic_ms - backend.heard_ms >= WAITED_MS:
                if client in _clients_of(backend, 0 if is_stuck(backend.fd) else backend.output_bytes):
                    found.append(backend)
    return found


cdef inline void _note_activity(Departures departures, int64_t now_ms) noexcept:
    if now_ms - departures._active_ms >= WAITED_MS:
        departures._woke_ms = now_ms
    departures._active_ms = now_ms


cdef class Departures:
    """Applies these rules for one pump. A method named `drops_...` returns whether it has closed the connection."""

    def __cinit__(self, Pump pump not None):
        self._pump = pump
        self._backlogged = {}
        self._held = set()

    cdef bint drops_input(self, Session session) except -1:
        """Call it before each read. Only a client's first read after a gap asks the kernel."""
        cdef int64_t now_ms = session.engine.monotonic_ms
        _note_activity(self, now_ms)
        if now_ms - self._woke_ms > HELD_MS or (session.active_ms >= self._woke_ms and session.input_bytes > 0):
            return False
        if not isinstance(session, (Client, Carried)) or isinstance(session, CarriedNode):
            return False
        if not _has_timed_out(session.fd) or queued_bytes(session.fd, FIONREAD) == 0:
            return False
        self._pump.close(session, GAVE_UP)
        return True

    cdef bint drops_output(self, Backend backend) except -1:
        """Call it before each send to a node, because the process may have been stopped since it took the requests."""
        cdef Client client
        cdef int64_t now_ms = clock_us(CLOCK_BOOTTIME) // 1000
        _note_activity(self, now_ms)
        if self._woke_ms < backend.active_ms:
            return False
        for client in _clients_of(backend, backend.output_bytes):
            if not client.leaves and now_ms - client.active_ms >= WAITED_MS and _may_be_writing(client) and _has_timed_out(client.fd):
                self._pump.close(backend, ABANDONED)
                return True
        return False

    cdef bint drops_client(self, Client client) except -1:
        """Call it when a client of the proxy has closed. If it stays, it still gets the replies in flight."""
        cdef bint has_timed_out = not client.leaves and _has_waited_in_vain(client)
        stuck = _stuck_with(client) if has_timed_out and _may_be_writing(client) else ()
        if stuck or _is_paused(client) or (has_timed_out and (client.waiting_bytes() > 0 or _writes_in_python(client))):
            self._pump.close(client, GAVE_UP)
        for backend in stuck:
            self._pump.close(backend, ABANDONED)
        return client.fd < 0

    cdef bint drops_relayed(self, Carried client) except -1:
        """Call it when a relayed client has closed. The router cannot tell its writes from its reads."""
        cdef Carried node = client.other
        cdef Channel *channel
        cdef int fd
        if node is None or not _closed_late(client):
            return False
        fd = node.fd
        channel = channel_at(fd) if is_channel(fd) else NULL
        if channel != NULL and channel.multiplexer != NULL and not channel.multiplexer.lost:
            fd = channel.multiplexer.socket_fd
        if client.has_last_word and is_stuck(fd):
            reset_at_close(fd)
            shutdown(fd, SHUT_RDWR)  # a tunnel then closes itself
        elif node.out.used_bytes == node.out_sent:
            return False
        self._pump.close(node, ABANDONED)
        self._pump.close(client, GAVE_UP)
        return True

    cdef int read_on(self, Client client) except -1:
        """Resumes the reading of a held client, up to its share."""
        if client.waiting_bytes() < self._share_bytes and self._backlogged.get(client) == client.first:
            client._set_reading(True)
        return 0

    cdef int review(self) except -1:
        """Finds the clients that are held. Call it several times a second."""
        cdef Client client
        cdef dict before = self._backlogged
        cdef list gone = []
        self._backlogged = {}
        for session in self._pump.sessions.values():
            if not isinstance(session, Client):
                continue
            client = <Client> session
            if (client.leaves and _is_paused(client)) or (_lacks_node(client) and has_left(client)):
                gone.append(client)
            elif (client.read_paused or client in self._held) and not client.leaves and _waits_for_cluster(client):
                self._backlogged[client] = client.first
        for client in gone:
            self._pump.close(client, GAVE_UP)
        self._held = {each for each, first in self._backlogged.items() if before.get(each) == first}
        self._share_bytes = min(HELD_INPUT_BYTES // max(len(self._held), 1), self._pump.query_buffer_limit_bytes // 2)
        for client in self._held:
            self.read_on(client)
        return 0
