"""The pump of a forwarding router. It tells clients from node connections, and can pause reading from a client.

The requests of a client that has closed still run, unless it has given up on them (departures.pyx).
"""

from cpython.object cimport PyObject
from libc.stdint cimport INT32_MAX, int64_t, uint32_t, uint64_t
from posix.unistd cimport dup

from node.engine.proxy.backends cimport PendingRequest, Backend
from node.engine.proxy.departures cimport Departures
from node.engine.proxy.tcp_relay cimport Carried, CarriedNode
from node.engine.proxy.tcp_state cimport FIONREAD, SHUT_RDWR, TCP_CLOSE, TIOCOUTQ, queued_bytes, read_tcp_info, reset_at_close, tcp_info
from node.engine.proxy.forwarding cimport Client
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport shutdown, socket_receive
from node.engine.sockets.connections cimport Connections
from node.engine.sockets.inflow cimport Inflow
from node.engine.sockets.poller cimport EPOLLERR, EPOLLHUP, EPOLLIN
from node.engine.sockets.pump cimport Pump


cdef enum:
    REST_BYTES = 16384  # the step in which the input of a reset connection is read


def unread_bytes(int fd):
    """The input that waits in a socket."""
    return queued_bytes(fd, FIONREAD)


def undelivered_bytes(int fd):
    """The output that is still on its way, after the socket's sending side was closed."""
    cdef tcp_info info
    if not read_tcp_info(fd, &info) or info.tcpi_state == TCP_CLOSE:
        return 0
    return max(queued_bytes(fd, TIOCOUTQ) - 1, 0)  # the close counts as one byte


cdef inline bint _leads_to_node(Session session) noexcept:
    return isinstance(session, (Backend, CarriedNode))


# Whether its rate limit keeps input in its socket. We cannot tell then how long it has waited for its replies.
cdef bint _is_held_back(Client client) except -1:
    cdef bint is_limited = client.limit_queue is not None and client.user.rate_limit is not None
    return is_limited and not client.waits_unheard and not client.leaves and not client.interest & EPOLLIN


cdef class ProxyPump(Pump):
    cdef public int64_t descriptors_max  # for clients, and for the node connections that each serve one of them
    cdef public object on_hang_up  # callable(fd) that takes over the socket of each closed client; None: it is closed
    cdef Departures _departures
    cdef Py_ssize_t _node_count  # the sessions that lead to a node
    cdef bint _reads_clients

    def __cinit__(self):
        self.descriptors_max = INT32_MAX
        self._departures = Departures(self)
        self._reads_clients = True
        self._reads_ahead = False
        self._queues_slow_clients = False  # a long read here is a node's replies to many clients

    # ------------------------------------------------------------------------------------------ the budget

    @property
    def client_count(self):
        """The connections that count towards maxclients."""
        return len(self.sessions) - self._node_count

    @property
    def spare_descriptors(self):
        """What is left of `descriptors_max`. It is negative if shared node connections use the reserve."""
        return self.descriptors_max - len(self.sessions)

    def adopt(self, int fd, Session session not None, bytes received=b"", tls=None):
        Pump.adopt(self, fd, session, received, tls)
        self._node_count += _leads_to_node(session)

    cdef int _release(self, Session session) except -1:
        self._node_count -= _leads_to_node(session)
        return Pump._release(self, session)

    cdef Py_ssize_t _free_places(self) except? -1:
        return min(Pump._free_places(self) + self._node_count, self.descriptors_max - len(self.sessions) + len(self.overflow_sessions))

    # -------------------------------------------------------------------------------------------- draining

    def refuse_connections(self):
        """Ends all listeners. The kernel then refuses new clients, so they try another router at once."""
        for fd in list(self._listeners):
            self.unlisten(fd)
            shutdown(fd, SHUT_RDWR)

    def stop_reading_clients(self):
        """Reads nothing more from the proxy's clients. The requests that were read still run, with all retries."""
        self._reads_clients = False

    def works_for(self, Client client not None):
        """Whether a request of this client is still to be run or answered."""
        return client.has_work()

    def end_input(self, Session session not None):
        """Treats a client as if it had closed its sending side: a wait ends, and it is closed after its last reply."""
        if not ((<Client> session).leave() if isinstance(session, Client) else (<Carried?> session).end_of_input()):
            self.close(session, "the server is stopping")
        self.interrupt()

    cdef int _hang_up(self, Session session, str reason) except -1:
        cdef int fd = dup(session.fd)
        if fd >= 0:
            self.poller.remove(session.fd)  # the copy would keep it there
        Pump.close(self, session, reason)
        if fd >= 0:
            self.on_hang_up(fd)
        return 0

    # --------------------------------------------------------------------------------- reading and closing

    def review_departures(self):
        """Looks for held clients that have left. Call it several times a second."""
        self._read_clocks()  # an idle pump makes no turns
        self._departures.review()

    cdef int _want(self, Session session, uint32_t events) except -1:
        cdef Carried carried
        if isinstance(session, Client):
            if (<Client> session).is_gone:
                return 0
            if (<Client> session).read_paused or not self._reads_clients:
                events &= ~<uint32_t> EPOLLIN
        elif isinstance(session, Carried):
            carried = <Carried> session
            if carried.read_paused:
                events &= ~<uint32_t> EPOLLIN
            if carried.parked:
                if not events & EPOLLIN:
                    return 0
                carried.parked = False
                carried.interest = EPOLLIN
                self.poller.add(carried.fd, <uint64_t> <void *> <PyObject *> carried)
        return Connections._want(self, session, events)

    cdef int _event(self, Session session, uint32_t events) except -1:
        cdef Carried carried
        if events & EPOLLHUP and not events & (EPOLLIN | EPOLLERR) and isinstance(session, Carried):
            carried = <Carried> session
            if carried.read_paused and not carried.input_ended:
                carried.parked = True
                self.poller.remove(carried.fd)  # otherwise epoll would report the hangup until the other side has room
                return 0
        if not self._reads_clients and isinstance(session, Client):
            events &= ~<uint32_t> EPOLLIN
            self._want(session, session.interest)
        if events & EPOLLIN and self._departures.drops_input(session):
            return 0
        Pump._event(self, session, events)
        if self._departures._held and session in self._departures._held:
            self._departures.read_on(<Client> session)
        if 0 < self._budget_room_bytes < session.inbuf.used_bytes - session.in_at and isinstance(session, Backend):
            self._give_up_reply(session)
        return 0

    def close(self, Session session not None, str reason="", bytes last_output=None):
        """Like Pump.close, but a client whose connection was reset stays until its requests have run.

        A client that sends and closes is reset by its first reply. A node would have run all its requests by then.
        """
        if reason == "connection reset" and isinstance(session, Client) and self._outlives(<Client> session):
            return
        if isinstance(session, Backend) and (<Backend> session).first != (<Backend> session).next:
            reset_at_close(session.fd)  # its requests are resent or given up, so they must not arrive later
        if self.on_hang_up is None or last_output is not None or _leads_to_node(session) or session in self._newcomers:
            Pump.close(self, session, reason, last_output)
        else:
            self._hang_up(session, reason)

    cdef bint _outlives(self, Client client) except -1:
        cdef ssize_t got = 0
        if client.fd < 0 or client.closing or client in self._newcomers:
            return False
        if client.is_gone:
            return True
        if self._departures.drops_client(client) or _is_held_back(client):
            return False
        while self._reads_clients and client.tls == NULL and client.waiting_bytes() < self.query_buffer_limit_bytes:
            got = socket_receive(client.fd, self._readbuf, REST_BYTES)
            if got <= 0:
                break
            client.keep(self._readbuf, got)
        if not client.has_work() and client.waiting_bytes() == 0:
            return False
        client.is_gone = True
        self.poller.remove(client.fd)
        self._wake(client)
        return client.leave()

    cdef int _send(self, Session session) except -1:
        if isinstance(session, Client):
            if (<Client> session).is_gone:
                session.out_sent = session.out.used_bytes
            elif (<Client> session).is_corked and not session.closing and not session.flooded:
                return 0
        elif isinstance(session, Backend) and self._departures.drops_output(<Backend> session):
            return 0
        return Pump._send(self, session)

    def may_idle(self, Session session not None):
        """The nodes time the clients that are relayed to them."""
        if isinstance(session, Client):
            return (<Client> session).listens or (<Client> session).has_work()
        return isinstance(session, (Backend, Carried)) or Pump.may_idle(self, session)

    def _give_up_reply(self, Backend backend):
        """Closes a backend whose arriving reply is too large to copy. The client is closed first, or its request would be resent."""
        cdef PendingRequest *pending = NULL if backend.first == backend.next else &backend.pending[backend.first & (backend.room - 1)]
        reason = f"a node's reply exceeds what the router's memory-limit leaves ({self._budget_room_bytes} bytes)"
        if pending != NULL and pending.who != NULL and not pending.calls and (<Session> <PyObject *> pending.who).fd >= 0:
            self._evict(<Session> <PyObject *> pending.who, reason)
        self.close(backend, reason)

    cdef bint _has_limits(self, Session session) except -1:
        # A Backend's input is the replies for many clients. Backends and relays have their own flow control.
        return not isinstance(session, (Backend, Carried))

    cdef bint _is_client(self, Session session) except -1:
        return not isinstance(session, Backend)

    cdef bint _takes_errors(self, Session session) except -1:
        return not isinstance(session, Carried)  # its output may end in the middle of a reply

    cdef bint _leaves(self, Session session) except -1:
        if isinstance(session, Client):
            return not self._departures.drops_client(<Client> session) and (<Client> session).leave()
        if isinstance(session, CarriedNode):
            return (<Carried> session).end_of_input()
        if isinstance(session, Carried):
            return not self._departures.drops_relayed(<Carried> session) and (<Carried> session).end_of_input()
        if isinstance(session, Backend):  # the node will send no more replies
            return False
        return Inflow._leaves(self, session)
