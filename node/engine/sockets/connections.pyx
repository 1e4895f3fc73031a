"""Accepts and closes client sockets and their sessions.

The pump owns a session's socket from `adopt` to `close`. A closed session is kept alive until the end of the turn, because
pending epoll events may still hold its address.

A TLS handshake costs as much as hundreds of commands. So clients in their handshake (*newcomers*) are in a separate epoll set. If
a thousand connect at once, the pump serves a few per turn, after the established clients.
"""

import os
from collections import deque

from cpython.object cimport PyObject
from libc.errno cimport EAGAIN, EMFILE, ENFILE, ENOBUFS, ENOMEM, errno
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.span cimport int64_to_bytes
from node.engine.requests.call cimport is_client
from node.engine.requests.engine cimport Engine
from node.engine.sockets.channels cimport Channel, channel_at, is_channel, socket_close, socket_send
from node.engine.sockets.kept_replies cimport stop_keeping
from node.engine.sockets.poller cimport EPOLLIN, LISTENER_TAG, Poller
from node.engine.requests.pubsub cimport has_own_subscriptions
from node.engine.requests.session cimport Session
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us
from node.engine.sockets.tls cimport TlsContext, TlsStream, tls_end, tls_read_ahead

from node.engine.requests.phrases import ErrorCause


cdef extern from "sys/socket.h" nogil:
    int accept4(int fd, void *address, unsigned int *address_len, int flags)
    int setsockopt(int fd, int level, int option, const void *value, unsigned int value_len)
    int getpeername(int fd, void *address, unsigned int *address_len)
    int getsockname(int fd, void *address, unsigned int *address_len)
    struct sockaddr_storage:
        unsigned short ss_family
    enum:
        AF_INET6
        AF_UNIX
        SOCK_NONBLOCK
        SOCK_CLOEXEC
        SOL_SOCKET
        SO_KEEPALIVE

cdef extern from "netinet/in.h" nogil:
    struct sockaddr_in:
        uint16_t sin_port
        unsigned char sin_addr
    struct sockaddr_in6:
        uint16_t sin6_port
        unsigned char sin6_addr
    enum:
        IPPROTO_TCP

cdef extern from "arpa/inet.h" nogil:
    const char *inet_ntop(int family, const void *address, char *into, unsigned int room)
    uint16_t ntohs(uint16_t number)

cdef extern from "sys/un.h" nogil:
    struct sockaddr_un:
        char sun_path[108]

cdef extern from "netinet/tcp.h" nogil:
    enum:
        TCP_NODELAY
        TCP_KEEPIDLE
        TCP_KEEPINTVL
        TCP_KEEPCNT

cdef enum:
    ACCEPTS_PER_TURN = 64
    ACCEPTS_US = 500  # the time per turn for accepting, which delays established clients
    KEEPALIVE_S_MAX = 32767  # the kernel refuses more
    KEEPALIVE_PROBES = 3
    UNAUTHENTICATED_TIMEOUT_MS = 10000
    UNAUTHENTICATED_CHECK_MS = 1000


LOCAL = ("127.", "[::1]", "unixsocket", "/")
cdef tuple local_prefixes = LOCAL
DENIED = (
    b"-DENIED This server asks for no password and serves its own machine only: it runs in protected mode, or has not reached its"
    b" cluster yet to learn the users. On its machine, set a password (requirepass, or grapevine up --auth). If a firewall keeps"
    b" strangers out, you can instead start it with --set protected-mode=no, or send CONFIG SET protected-mode no.\r\n"
)
NOT_ALLOWED = ErrorCause.NOT_ALLOWED.encoded(b"is in none of the networks of client-allow")
FULL = b"-ERR max number of clients reached\r\n"


cdef inline uint64_t _tag_of(Session session) noexcept:
    return <uint64_t> <void *> <PyObject *> session


cdef inline void _set_option(int fd, int level, int option, int value) noexcept:
    setsockopt(fd, level, option, &value, sizeof(int))  # a Unix socket refuses those of TCP


cdef void _set_tcp_options(int fd, int keepalive_s) noexcept:
    _set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1)
    _set_option(fd, SOL_SOCKET, SO_KEEPALIVE, keepalive_s > 0)
    if keepalive_s > 0:
        keepalive_s = min(keepalive_s, <int> KEEPALIVE_S_MAX)
        _set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, keepalive_s)
        _set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, max(1, keepalive_s // <int> KEEPALIVE_PROBES))
        _set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, KEEPALIVE_PROBES)


cdef class Connections:
    def __cinit__(self, Engine engine not None, *, int max_clients=10000):
        self.engine = engine
        self.poller = Poller()
        self.sessions = {}
        self.census = Census()
        self._lingering = Lingering(self.poller)
        self.max_clients = max_clients
        self.priority_clients = set()
        self.overflow_sessions = {}
        self.keepalive_s = 300
        self._listeners = {}
        self._inherited_keepalive_s = {}
        self._secure = {}
        self._protocols = {}
        self._newcomers = set()
        self._ready = deque()
        self._unfinished = deque()
        self._unsent = []
        self._feeds = []
        self._leaving = {}
        self._closed_in_halt = []
        self._graveyard = []

    def fileno(self):
        """The epoll descriptor: readable when there is work."""
        return self.poller.fd

    def listen(self, int fd, TlsContext tls=None, protocol=None):
        """Accepts clients from a listening, non-blocking socket. The caller keeps it open until `unlisten`.

        Args:
            tls: the TLS context, if clients must use TLS.
            protocol: a protocol other than RESP. It is called like Session to create each session, and its
                `refusal(text)` translates a RESP error.
        """
        if protocol is not None:
            self._protocols[fd] = protocol
        if tls is not None:
            self._secure[fd] = tls
        if not self._listeners.get(fd):
            self.poller.add(fd, (<uint64_t> fd << 2) | LISTENER_TAG)
            self._listeners[fd] = True

    def renew_tls(self, int fd, TlsContext tls not None):
        """Replaces the TLS context for this listener's future connections."""
        self._secure[fd] = tls

    def unlisten(self, int fd):
        """Stops accepting from this listener."""
        self._inherited_keepalive_s.pop(fd, None)
        self._secure.pop(fd, None)
        self._protocols.pop(fd, None)
        if self._listeners.pop(fd, None) is not None:
            self.poller.remove(fd)

    def adopt(self, int fd, Session session not None, bytes received=b"", TlsStream tls=None):
        """Takes over a connected, non-blocking socket.

        Args:
            fd: the pump owns and closes it, even if this call fails.
            session: the session for this socket.
            received: bytes that were read from the socket already and belong to the session.
            tls: the connection's TLS state, if it has any.
        """
        cdef bytes data = received
        if session.fd >= 0:
            socket_close(fd)
            raise ValueError("the session has a socket already")
        if tls is not None:
            session.tls = tls.take()
        try:
            self.sessions[session.id] = session
            if session in self._newcomers:
                self.poller.add_newcomer(fd, _tag_of(session))
            else:
                self.poller.add(fd, _tag_of(session))
        except (OSError, MemoryError):
            self.sessions.pop(session.id, None)
            self._newcomers.discard(session)
            if session.tls != NULL:
                tls_end(session.tls)
                session.tls = NULL
            socket_close(fd)
            raise
        session.fd = fd
        session.interest = EPOLLIN
        session.waker = self._wake
        self.census.note(session)
        if data:
            buf_append(&session.inbuf, <const char *> data, len(data))
        if data or session.out.used_bytes > session.out_sent or session.is_feed:
            self._wake(session)

    def close(self, Session session not None, str reason="", bytes last_output=None):
        """Closes a connection now, and discards unsent output. Does nothing if it is already closed.

        Args:
            last_output: the client still gets this, if it reads soon (lingering.pyx).
        """
        if session.fd < 0 or self.sessions.get(session.id) is not session:
            return
        if reason and not session.close_reason:
            session.close_reason = reason
        del self.sessions[session.id]
        if last_output is None and session.input_bytes == 0 and session in self.overflow_sessions:
            self.count_rejection(session.address)
            last_output = FULL  # it may have closed only its sending side
        if last_output is not None and session not in self._newcomers:
            self._lingering.add(session.fd, session.tls, last_output, self.engine.monotonic_ms)
        else:
            if session.tls != NULL:
                tls_end(session.tls)
            self.poller.remove(session.fd)
            socket_close(session.fd)
        self._newcomers.discard(session)
        self.priority_clients.discard(session)
        self.overflow_sessions.pop(session, None)
        self.census.forget(session)
        stop_keeping(session)
        session.tls = NULL
        session.fd = -1
        session.closing = True
        session.waker = None
        if session.is_feed and session in self._feeds:
            self._feeds.remove(session)
        self._leaving.pop(session, None)
        if progress.halted and session.id < self._halt_session_id:
            self._closed_in_halt.append(session)
        else:
            self._release(session)

    cdef int _release(self, Session session) except -1:
        """Frees what a closed session holds, and tells the rest of the node."""
        session.unwatch()
        session.stop_waiting()
        if session.waits_for_limit:
            session.limit_queue.forget(session)
        self.engine.observer.forget(session)
        self._graveyard.append(session)
        buf_free(&session.inbuf)
        session.in_at = 0
        session.drop_arguments()
        if session.applied is not None and not session.applied.from_file:  # the stream resumes before its MULTI
            session.applied.transaction = None
        buf_free(&session.out)
        session.out_sent = 0
        session.drop_pins()
        buf_free(&session.holds)
        session.hold_at = 0
        resume = session.on_resume
        session.on_resume = None
        session.on_drained = None
        for callback in (resume, self.on_close):
            try:
                if callback is not None:
                    callback(session)
            except Exception as error:
                # The clean-up after a client concerns nobody else. That of a replication link concerns the data.
                if not is_client(session) or self.engine.on_python_error is None:
                    raise
                self.engine.on_python_error(error)
        return 0

    def close_all(self, str reason="the server is stopping"):
        for session in list(self.sessions.values()):
            self.close(session, reason)
        self._graveyard.clear()
        self._lingering.sockets.clear()

    @property
    def feeds(self):
        """The sessions of replicas that receive the effects stream."""
        return list(self._feeds)

    def _wake(self, Session session):
        """Schedules a session that has work to execute or send without a socket event."""
        if session.fd < 0:
            return
        self.census.note(session)
        if session.is_feed and session not in self._feeds:
            self._feeds.append(session)
        if session.closing and self._running:  # close it in this turn, so that later commands no longer see it
            self._queue_replies(session)
        elif session.subscriptions is not None and self._running and not has_own_subscriptions(session):
            self._queue_replies(session)  # ahead of the publisher's reply, so that its next message cannot overtake at another node
        if not session.in_ready:
            session.in_ready = True
            (self._ready if session.steps is None else self._unfinished).append(session)
        if not self._running:
            self.poller.wake()

    def interrupt(self):
        """Makes the descriptor readable, so that the next `run` happens soon.

        This is not needed during a run, because each turn ends by checking replicas and released replies."""
        if not self._running:
            self.poller.wake()

    cdef int _queue_replies(self, Session session) except -1:
        """Queues the session's output for the end of the turn."""
        if not session.in_unsent:
            session.in_unsent = True
            self._unsent.append(session)
            self.census.note(session)
        return 0

    cdef int _want(self, Session session, uint32_t events) except -1:
        """Sets the epoll events of the session's socket."""
        if self._leaving and session in self._leaving:
            if self._leaving[session]:  # it is no longer in the epoll set
                return 0
            events &= ~<uint32_t> EPOLLIN  # end of input would be reported as readable forever
        if session.input_paused:
            events &= ~<uint32_t> EPOLLIN
        if session.interest != events:
            if not self._newcomers or session not in self._newcomers:
                self.poller.change(session.fd, events, _tag_of(session))
            session.interest = events
        return 0

    cdef int _accept(self, int listener) except -1:
        """Accepts some of a listener's pending connections. The rest wait for the next turn.

        A connection inherits the listener's TCP options, which saves five system calls. Those that were pending when the options
        were set lack them, so each gets its own until the listener's queue has been empty once."""
        cdef int fd
        cdef int count
        cdef sockaddr_storage peer
        cdef unsigned int peer_bytes
        cdef bint inherits = self._inherited_keepalive_s.get(listener) == self.keepalive_s
        cdef int64_t deadline_us = clock_us(CLOCK_BOOTTIME) + ACCEPTS_US
        cdef TlsContext context = self._secure.get(listener) if self._secure else None
        self._protocol = self._protocols.get(listener) if self._protocols else None
        if not inherits:
            self._inherited_keepalive_s.pop(listener, None)
            _set_tcp_options(listener, self.keepalive_s)
        for count in range(ACCEPTS_PER_TURN):
            if count > 0 and clock_us(CLOCK_BOOTTIME) >= deadline_us:
                return 0
            peer_bytes = sizeof(peer)
            fd = accept4(listener, <void *> &peer, &peer_bytes, SOCK_NONBLOCK | SOCK_CLOEXEC)
            if fd < 0:
                if errno == EAGAIN and not inherits:
                    self._inherited_keepalive_s[listener] = self.keepalive_s
                elif errno in (EMFILE, ENFILE):
                    self._shed_one(listener)
                elif errno in (ENOMEM, ENOBUFS):
                    self._rest(listener)
                return 0
            try:
                address = _address(fd, True) if peer.ss_family == AF_UNIX else _host_and_port(&peer)
            except (OSError, MemoryError):
                self.engine.counters.rejected_connections += 1
                socket_close(fd)
                return 0
            refusal = _refusal(self, address)
            if refusal is not None and not (refusal is FULL and _may_overflow(self)):
                self._refuse(fd, address, refusal, context is not None)
                continue
            if not inherits:
                _set_tcp_options(fd, self.keepalive_s)
            try:
                session = self._begin(fd, address, context)
                if refusal is None:
                    _count_client(self, session)
                else:
                    self.overflow.add(session)
            except (OSError, MemoryError):  # epoll or this process is out of memory
                self.engine.counters.rejected_connections += 1
                return 0
        return 0

    def accept_channel(self, int fd, int listener, int port):
        """Serves a tunnel's channel as if `listener`, which is bound to `port`, had accepted it.

        Returns:
            False if the listener is closed or would refuse the client. The router then connects to it, and so gets the reason.
        """
        if not self._listeners.get(listener) or channel_at(fd) == NULL:
            return False
        channel_at(fd).local_port = port
        self._protocol = self._protocols.get(listener)
        try:
            address = _address(fd, True)
            if _refusal(self, address) is not None:
                return False
            _count_client(self, self._begin(fd, address, self._secure.get(listener)))
        except (OSError, MemoryError):
            return False
        return True

    def has_room(self, str address not None):
        """Whether maxclients and memory-limit allow one more client from this address."""
        return _has_room(self, address)

    def admit(self, Session session not None):
        """Makes a connection beyond maxclients an ordinary one."""
        del self.overflow_sessions[session]
        _count_client(self, session)

    def count_rejection(self, str address not None):
        """Counts a refused connection for INFO."""
        self.engine.counters.rejected_connections += 1
        self.engine.counters.rejected_priority_connections += _has_priority(self, address)

    cdef Py_ssize_t _free_places(self) except? -1:
        cdef Py_ssize_t uncounted = len(self.overflow_sessions) + min(len(self._leaving), self.uncounted_leavers_max)
        return self.max_clients - (len(self.sessions) - uncounted)

    cdef int _refuse(self, int fd, str address, bytes text, bint secure) except -1:
        self.count_rejection(address)
        if self._protocol is not None:
            text = self._protocol.refusal(text)
        if not secure:  # a TLS client could not read plain text
            socket_send(fd, <const char *> text, len(text))
        socket_close(fd)
        return 0

    cdef Session _begin(self, int fd, str address, TlsContext context):
        """Creates the session for an accepted socket. Closes the socket if that fails."""
        cdef Session session
        try:
            session = (self._protocol or Session)(self.engine, address=address, local_address=_address(fd, False))
            session.protocol = self._protocol
            session.is_metered = True
            if context is not None:
                session.tls = context.begin(fd)
                self._newcomers.add(session)
        except (OSError, MemoryError):
            socket_close(fd)
            raise
        self.adopt(fd, session)
        return session

    cdef int _let_in(self, Session session) except -1:
        """Moves a client whose handshake is complete to the main epoll set."""
        self._newcomers.discard(session)
        if self._reads_ahead:
            tls_read_ahead(session.tls)
        self.poller.let_in(session.fd, session.interest, _tag_of(session))
        return 0

    cdef int _shed_one(self, int listener) except -1:
        """Rejects one pending client when descriptors have run out, so that epoll does not spin.

        It frees the spare descriptor, accepts the client and closes it. If another thread or process takes the descriptor first,
        the listener is paused instead."""
        cdef int fd
        self.poller.give_up_spare()
        fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC)
        if fd >= 0:
            self.engine.counters.rejected_connections += 1
            socket_close(fd)
        elif errno != EAGAIN:
            self._rest(listener)
        self.poller.keep_spare()
        return 0

    cdef int _rest(self, int listener) except -1:
        """Pauses a listener until the next `tick`, because accepting fails and epoll would keep reporting it."""
        self.poller.remove(listener)
        self._listeners[listener] = False
        return 0

    cdef int _resume_listening(self) except -1:
        """Resumes the paused listeners on each `tick`, in case the shortage is over."""
        for fd, watched in self._listeners.items():
            if not watched:
                try:
                    self.listen(fd)
                except OSError:  # the shortage continues
                    continue
        self.poller.keep_spare()
        return 0


cdef bytes _refusal(Connections connections, str address):
    """The error for a new client that must not be served, or None."""
    if connections.protected_mode and not address.startswith(local_prefixes):
        return DENIED
    if connections.admits is not None and not connections.admits(address):
        return NOT_ALLOWED
    if _has_room(connections, address):
        return None
    _close_unauthenticated(connections)
    return None if _has_room(connections, address) else FULL


cdef bint _has_priority(Connections connections, str address) except -1:
    return connections.has_priority is not None and connections.has_priority(address)


cdef bint _has_room(Connections connections, str address) except -1:
    cdef Py_ssize_t free = connections._free_places()
    cdef Py_ssize_t reserved = 0
    if connections.has_priority is not None:
        reserved = max(connections.reserved_clients - len(connections.priority_clients), 0)
    if 0 < connections.affordable_sessions <= len(connections.sessions):
        free = min(free, reserved)
    return free > reserved or (free > 0 and connections.has_priority(address))


cdef bint _may_overflow(Connections connections) except -1:
    return connections.overflow is not None and connections.overflow.makes_room(connections._protocol)


cdef int _count_client(Connections connections, Session session) except -1:
    connections.engine.counters.connections += 1
    if _has_priority(connections, session.address):
        connections.priority_clients.add(session)
    return 0


cdef int _close_unauthenticated(Connections connections) except -1:
    """Closes the clients that have not authenticated in time, so that they cannot lock others out."""
    cdef Session session
    cdef int64_t now_ms = connections.engine.monotonic_ms
    if connections.engine.default_user.open or now_ms - connections._unauthenticated_check_ms < UNAUTHENTICATED_CHECK_MS:
        return 0
    connections._unauthenticated_check_ms = now_ms
    for session in list(connections.sessions.values()):
        if not session.authenticated and now_ms - session.created_ms >= UNAUTHENTICATED_TIMEOUT_MS and is_client(session):
            connections.close(session, "it did not authenticate, and new connections need its place")
    return 0


cdef str _channel_address(const Channel *channel, bint of_peer):
    host = _address(channel.multiplexer.socket_fd, of_peer).rpartition(":")[0]
    return f"{host}:{channel.port if of_peer else channel.local_port}"


cdef str _address(int fd, bint of_peer):
    """The "host:port" of one end, as Redis writes it. Both ends of a Unix socket have the listener's path."""
    cdef sockaddr_storage name
    cdef unsigned int len_bytes = sizeof(name)
    cdef bytes path
    if is_channel(fd) and channel_at(fd) != NULL:
        return _channel_address(channel_at(fd), of_peer)
    memset(&name, 0, sizeof(name))
    if (getpeername(fd, <void *> &name, &len_bytes) if of_peer else getsockname(fd, <void *> &name, &len_bytes)) < 0:
        return "?:0"  # the client has already disconnected
    if name.ss_family == AF_UNIX:
        if of_peer:
            return _address(fd, False)
        path = (<sockaddr_un *> &name).sun_path
        return f"{os.path.abspath(os.fsdecode(path)) if path else 'unixsocket'}:0"  # a pair has no path
    return _host_and_port(&name)


cdef str _host_and_port(sockaddr_storage *name):
    cdef char text[64]
    cdef const uint8_t *octets = <const uint8_t *> &(<sockaddr_in *> name).sin_addr
    cdef Py_ssize_t len_bytes = 0
    cdef int index
    if name.ss_family == AF_INET6:
        inet_ntop(AF_INET6, &(<sockaddr_in6 *> name).sin6_addr, text, sizeof(text))
        return f"[{text.decode('ascii')}]:{<int> ntohs((<sockaddr_in6 *> name).sin6_port)}"
    for index in range(4):  # inet_ntop goes through the slow sprintf
        len_bytes += int64_to_bytes(octets[index], <uint8_t *> text + len_bytes)
        text[len_bytes] = c"." if index < 3 else c":"
        len_bytes += 1
    len_bytes += int64_to_bytes(ntohs((<sockaddr_in *> name).sin_port), <uint8_t *> text + len_bytes)
    return text[:len_bytes].decode("ascii")


def count_as_local(hosts):
    """Lets these addresses pass protected mode, in place of those of the last call."""
    global local_prefixes
    local_prefixes = (*LOCAL, *[f"[{host}]:" if ":" in host else f"{host}:" for host in hosts])
