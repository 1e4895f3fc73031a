"""The pump of a forwarding router. It can pause reading from a client, and runs the requests of a client that has closed."""

from cpython.object cimport PyObject
from libc.stdint cimport uint32_t, uint64_t

from node.engine.proxy.backends cimport PendingRequest, Backend
from node.engine.proxy.tcp_relay cimport Carried
from node.engine.proxy.forwarding cimport Client
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport socket_receive
from node.engine.sockets.connections cimport Connections
from node.engine.sockets.inflow cimport Inflow
from node.engine.sockets.poller cimport EPOLLERR, EPOLLHUP, EPOLLIN
from node.engine.sockets.pump cimport Pump


cdef enum:
    REST_BYTES = 16384  # the step in which the input of a reset connection is read


cdef class ProxyPump(Pump):
    def __cinit__(self):
        self._reads_ahead = False
        self._queues_slow_clients = False  # a long read here is a node's replies to many clients

    cdef int _want(self, Session session, uint32_t events) except -1:
        cdef Carried carried
        if isinstance(session, Client):
            if (<Client> session).is_gone:
                return 0
            if (<Client> session).read_paused:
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
        Pump._event(self, session, events)
        if 0 < self._budget_room_bytes < session.inbuf.used_bytes - session.in_at and isinstance(session, Backend):
            self._give_up_reply(session)
        return 0

    def close(self, Session session not None, str reason="", bytes last_output=None):
        """Like Pump.close, but a client whose connection was reset stays until its requests have run.

        A client that sends and closes is reset by its first reply. A node would have run all its requests by then.
        """
        if reason != "connection reset" or not isinstance(session, Client) or not self._outlives(<Client> session):
            Pump.close(self, session, reason, last_output)

    cdef bint _outlives(self, Client client) except -1:
        cdef ssize_t got = 0
        if client.fd < 0 or client.closing or client in self._newcomers:
            return False
        if client.is_gone:
            return True
        while client.tls == NULL and client.waiting_bytes() < self.query_buffer_limit_bytes:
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
        if isinstance(session, Client) and (<Client> session).is_gone:
            session.out_sent = session.out.used_bytes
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
            return (<Client> session).leave()
        if isinstance(session, Carried):
            return (<Carried> session).end_of_input()
        if isinstance(session, Backend):  # the node will send no more replies
            return False
        return Inflow._leaves(self, session)
