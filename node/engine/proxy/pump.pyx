"""The pump of a forwarding router. It tells clients from node connections, and can pause reading from a client.

The requests of a client that has closed still run, unless their primary fails (departures.pyx).

A client that the router closes gets the reply to every write that has run, and then to the rest of that pipeline (pipeline.pyx).
"""

import os

from cpython.object cimport PyObject
from libc.errno cimport errno
from libc.stdint cimport INT32_MAX, int64_t, uint32_t, uint64_t
from posix.unistd cimport dup

from node.engine.proxy.backends cimport PendingRequest, Backend
from node.engine.proxy.checks cimport may_write
from node.engine.proxy.client_census cimport ClientCensus
from node.engine.proxy.departures cimport GIVES_UP_MS, Departures
from node.engine.proxy.held_input cimport HeldInput
from node.engine.proxy.tcp_relay cimport Carried, CarriedNode
from node.engine.sockets.tcp_state cimport (
    FIONREAD,
    SHUT_RDWR,
    TCP_CLOSE,
    TIOCOUTQ,
    is_closed,
    listen,
    queued_bytes,
    read_tcp_info,
    reset_at_close,
    tcp_info,
)
from node.engine.proxy.forwarding cimport Client
from node.engine.requests.session cimport Session
from node.engine.sockets.channels cimport shutdown
from node.engine.sockets.connections cimport Connections
from node.engine.sockets.inflow cimport Inflow
from node.engine.sockets.poller cimport EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLRDHUP
from node.engine.sockets.pump cimport Pump
from node.engine.sockets.ticks cimport CLOCK_BOOTTIME, clock_us

from node.engine.memory.resident import may_take
from node.engine.proxy.departures import PRIMARY_FAILED
from node.engine.requests.rate_limits import is_dead_flood
from node.engine.requests.reply import CLOSED_BY_PEER, RESET_BY_PEER

cdef enum:
    DISMISSAL_MS = 1000  # how long a dismissed client's requests may take
    LAST_REPLIES_MS = 5000  # and how long it may then take to read its replies
    TURN_MS = 20  # longer than a turn takes
    JUDGED_BYTES = 1 << 20  # an arriving reply of more must fit into memory-limit


def has_closed(int fd):
    """Whether the peer has closed its side of a TCP connection, or reset it."""
    return is_closed(fd)


def discard_at_close(int fd):
    """Makes a socket discard what it has not delivered when it closes, or when its process dies.

    The kernel would otherwise deliver that after a cut, when a client has long since written again.
    """
    reset_at_close(fd, True)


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


cdef inline bint _is_plain(Session session) noexcept:
    return isinstance(session, Client) and not (<Client> session).is_redirected


cdef inline bint _has_got_all(Session session) except -1:
    cdef Client client = session if isinstance(session, Client) else None
    return client is not None and client.is_dismissed and not client.is_gone and client.out.used_bytes == client.out_sent


cdef set _clients_with_unsent(Backend backend):
    cdef set clients = set()
    cdef PendingRequest *pending
    cdef uint64_t number
    for number in range(backend.first, backend.next):
        pending = &backend.pending[number & (backend.room - 1)]
        if pending.end_bytes > backend.output_bytes and pending.who != NULL and not pending.calls:
            clients.add(<object> <PyObject *> pending.who)
    return clients


# Whether Python copies this reply to a read. A node has found room only for the reply itself.
cdef bint _is_copied_read(Pump pump, PendingRequest *pending) except -1:
    cdef Session client = pump.sessions.get(pending.number) if pending != NULL and pending.calls else None
    return client is not None and client.command is not None and not may_write(client.command)


cdef class ProxyPump(Pump):
    cdef public int64_t descriptors_max  # for clients, and for the node connections that each serve one of them
    cdef public object on_hang_up  # callable(fd) that takes over the socket of each closed client; None: it is closed
    cdef readonly Departures departures
    cdef HeldInput _held
    cdef dict _dismissed  # client -> the end of its present wait
    cdef readonly Py_ssize_t forwarded_count  # the sessions that are clients of the proxy
    cdef Py_ssize_t _node_count  # the sessions that lead to a node
    cdef bint _reads_clients
    cdef list _suspended  # the listeners that refuse connections for now
    cdef int64_t _sent_ms  # the last send to a node, beside other routers
    cdef int64_t _doubted_until_ms  # the end of the turn that has followed a pause in those sends

    def __cinit__(self):
        self.census = ClientCensus()
        self.descriptors_max = INT32_MAX
        self.departures = Departures(self)
        self._held = HeldInput(self)
        self._dismissed = {}
        self._reads_clients = True
        self._suspended = []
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
        if isinstance(session, Backend):
            reset_at_close(fd, True)  # after a close or a crash its requests are resent or given up, so they must not arrive later
        if isinstance(session, Client):
            (<Client> session).departures = self.departures
        self.forwarded_count += _is_plain(session)

    cdef int _release(self, Session session) except -1:
        self._node_count -= _leads_to_node(session)
        self.forwarded_count -= _is_plain(session)
        if self.departures.leavers and isinstance(session, Client):
            self.departures.remove(<Client> session)
        return Pump._release(self, session)

    cdef Py_ssize_t _free_places(self) except? -1:
        cdef Py_ssize_t uncounted = self._node_count + min(len(self.departures.leavers), self.uncounted_leavers_max)
        return min(Pump._free_places(self) + uncounted, self.descriptors_max - len(self.sessions) + len(self.overflow_sessions))

    # -------------------------------------------------------------------------------------------- draining

    def refuse_connections(self):
        """Ends all listeners. The kernel then refuses new clients, so they try another router at once."""
        for fd in list(self._listeners):
            self.unlisten(fd)
            shutdown(fd, SHUT_RDWR)

    def suspend_listeners(self, spared):
        """Makes the kernel refuse new clients at the TCP ports that forward, except at those with a protocol in `spared`."""
        cdef tcp_info info
        self._suspended = [fd for fd, protocol in self._protocols.items() if protocol not in spared and read_tcp_info(fd, &info)]
        for fd in self._suspended:
            self.poller.remove(fd)
            self._listeners[fd] = True  # so that no tick watches it again
            shutdown(fd, SHUT_RDWR)

    def resume_listeners(self, int backlog):
        """Ends `suspend_listeners`. Raises OSError if another process has taken a port meanwhile."""
        while self._suspended:
            fd = self._suspended.pop()
            if fd in self._listeners:
                if listen(fd, backlog) < 0:
                    raise OSError(errno, f"cannot listen again: {os.strerror(errno)}")
                self._rest(fd)
        self._resume_listening()

    def stop_reading_clients(self):
        """Reads nothing more from the proxy's clients. The requests that were read still run, with all retries."""
        self._reads_clients = False

    def withhold_replies(self, Session session not None):
        """Keeps a client's replies until `send_withheld`."""
        self._withheld.setdefault(session)

    def send_withheld(self, Session session not None):
        """Ends `withhold_replies`."""
        self._withheld.pop(session, None)
        if session.fd >= 0:
            self._queue_replies(session)
            self.interrupt()

    def send_now(self):
        """Offers all clients' replies to their sockets once more, also the withheld ones. For the last moment."""
        cdef Session session
        self._withheld.clear()
        for session in list(self.sessions.values()):
            if isinstance(session, Client) and session.fd >= 0 and session.out.used_bytes > session.out_sent:
                self._send(session)

    def works_for(self, Client client not None):
        """Whether a request of this client is still to be run or answered."""
        return client.has_work()

    def end_input(self, Session session not None):
        """Treats a client as if it had closed its sending side: a wait ends, and it is closed after its last reply."""
        if not ((<Client> session).leave() if isinstance(session, Client) else (<Carried?> session).end_of_input()):
            self.close(session, "the server is stopping")
        self.interrupt()

    def detach(self, Session session not None, str reason):
        """Ends a session, and returns its open socket's descriptor. Without a free one, it closes the socket and returns -1."""
        cdef int fd = dup(session.fd)
        if fd >= 0:
            self.poller.remove(session.fd)  # the copy would keep it there
        Pump.close(self, session, reason)
        return fd

    cdef int _hang_up(self, Session session, str reason) except -1:
        cdef int fd = self.detach(session, reason)
        if fd >= 0:
            self.on_hang_up(fd)
        return 0

    # --------------------------------------------------------------------------------- reading and closing

    def review_departures(self):
        """Looks for held clients that have left. Call it several times a second."""
        self._read_clocks()  # an idle pump makes no turns
        self.departures.review()
        self._held.review()
        for client, due_ms in list(self._dismissed.items()):
            if self.engine.monotonic_ms >= due_ms:
                del self._dismissed[client]
                if client.closing:
                    self.close(client)
                else:
                    self.give_up(client, "")

    def dismiss(self, Session session not None, str reason):
        cdef Client client = session if isinstance(session, Client) else None
        if client is not None and client.node_wait is not None and client.owes_all_replies():
            self.give_up(client, reason)
        elif client is None or client.fd < 0 or client.node_wait is not None or not self._stop_taking(client, reason):
            self.close(session, reason)
        else:
            self._dismissed.setdefault(client, self.engine.monotonic_ms + (LAST_REPLIES_MS if client.closing else DISMISSAL_MS))

    cdef bint _stop_taking(self, Client client, str reason) except -1:
        """Dismisses a client, and returns whether a reply is pending. The rest of a pipeline with a write will get errors."""
        cdef bint has_write = client.first_write_end != 0 or client.has_written_alone
        if has_write and not client.leaves:
            if not self._running:  # during a turn, the read buffer is in use
                self._read_rest(client)
            self._wake(client)
        return client.dismiss(reason)

    def give_up(self, Client client not None, str reason):
        """Like `dismiss`, but awaits no node. If the client would repeat a write, its unanswered requests get errors."""
        if client.fd >= 0 and not client.closing and self._stop_taking(client, reason):
            client.release_replies()
            client.run_buffered(self.commands_per_turn)
        if client.is_corked:  # after a part of a transaction's replies, its library would not resend it
            client.out.used_bytes = client.out_sent

        if client.fd < 0 or client.out.used_bytes == client.out_sent:
            self.close(client, reason)
            return

        client.close_after_reply(reason)
        self._dismissed[client] = self.engine.monotonic_ms + LAST_REPLIES_MS

    def note_out_of_reach(self, ranges, pool=None):
        """Sends no more writes of the clients that have closed so far to these (first slot, last slot).

        Args:
            pool: only its clients are affected. None: all are.
        """
        self.departures.note_out_of_reach(ranges, pool)

    def note_failure(self, ranges):
        """Drops the writes of closed clients to these (first slot, last slot). Call it before they can reach the next primary."""
        cdef Client client
        self._read_clocks()
        self.departures.note_failure(ranges)
        for client in [each for each in self.sessions.values() if isinstance(each, Client)]:
            if not client.has_work() or client.node_wait is not None:
                continue
            if is_closed(client.fd):
                self._take_close(client)
            elif self._held.may_hide_close(client) and self.departures.has_met_failure(client, client.pending_writes()):
                self.dismiss(client, PRIMARY_FAILED)

    def has_left(self, Client client not None):
        """Whether the client has closed, even if the pump has not read that yet."""
        return client.leaves or client.closing or is_closed(client.fd)

    cdef int _take_close(self, Client client) except -1:
        """Reads up to the client's close at once, so that its requests on another connection find these ahead of them."""
        if client.leaves or client.closing or client in self._newcomers or not self._reads_clients:
            return 0
        self._read_rest(client)
        if not self.departures.add(client):
            self.close(client, CLOSED_BY_PEER)
        return 0

    cdef int _after(self, Session session) except -1:
        if self.departures.leavers and isinstance(session, Client) and (<Client> session).leaves:
            self.departures.note_progress(<Client> session)
        return Pump._after(self, session)

    cdef int _want(self, Session session, uint32_t events) except -1:
        cdef Carried carried
        if isinstance(session, Client):
            if (<Client> session).is_gone:
                return 0
            events &= ~<uint32_t> EPOLLRDHUP
            if (<Client> session).read_paused or not self._reads_clients:
                events &= ~<uint32_t> EPOLLIN
                if self._reads_clients and not (<Client> session).leaves and not session.closing:
                    events |= EPOLLRDHUP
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
        if events & EPOLLRDHUP and isinstance(session, Client):
            self._on_client_close(<Client> session, events)
        else:
            Pump._event(self, session, events)
        if self._held.clients and session in self._held.clients:
            self._held.read_on(<Client> session)
        if session.inbuf.used_bytes > JUDGED_BYTES and self._budget_room_bytes and isinstance(session, Backend):
            self._limit_reply(session)
        return 0

    cdef int _on_client_close(self, Client client, uint32_t events) except -1:
        if self.departures.may_have_gone_on(client):  # its last requests must not be forwarded before Departures has judged them
            self._take_close(client)
        if client.fd >= 0:
            Pump._event(self, client, events)
        if client.fd >= 0:
            self._take_close(client)
        if client.fd >= 0:
            self._want(client, client.interest)
        return 0

    def close(self, Session session not None, str reason="", bytes last_output=None):
        """Like Pump.close, but while the router drains, `on_hang_up` takes over the socket."""
        if reason == RESET_BY_PEER and self._outlives(session):
            return
        if isinstance(session, Backend) and (<Backend> session).first == (<Backend> session).next:
            reset_at_close(session.fd, False)  # it has no requests, and TCP repeats only a plain close
        if last_output is None and self.on_hang_up is None and _has_got_all(session):
            last_output = b""  # its unread input would cause a reset, which discards the replies on their way
        if self.on_hang_up is None or last_output is not None or _leads_to_node(session) or session in self._newcomers:
            Pump.close(self, session, reason, last_output)
        else:
            self._hang_up(session, reason)

    cdef bint _outlives(self, Session session) except -1:
        cdef Client client = session if isinstance(session, Client) else None
        if client is None or client.fd < 0 or client.closing or client in self._newcomers:
            return False
        if client.is_gone:
            return client in self.departures.leavers
        if self._reads_clients:
            self._read_rest(client)
        if (not client.has_work() and client.waiting_bytes() == 0) or is_dead_flood(client):
            return False
        client.is_gone = True
        self.poller.remove(client.fd)
        self._wake(client)
        return self.departures.add(client)

    cdef int _send(self, Session session) except -1:
        if isinstance(session, Client):
            if (<Client> session).is_gone:
                session.out_sent = session.out.used_bytes
            elif (<Client> session).is_corked and not session.closing and not session.flooded:
                return 0
        elif isinstance(session, Backend):
            if (<Backend> session).is_withheld or (self.departures.has_other_routers and self._withdraws_late(<Backend> session)):
                return self._withhold(<Backend> session)
        return Pump._send(self, session)

    cdef int _withhold(self, Backend backend) except -1:
        """Closes it once no outcome can be lost. The unsent requests of the other clients then go to a new connection."""
        cdef PendingRequest *oldest = &backend.pending[backend.first & (backend.room - 1)]
        backend.is_withheld = True
        if backend.closing or backend.first == backend.next or oldest.end_bytes > backend.output_bytes:
            self.close(backend, backend.close_reason or "it has the unsent write of a client that has given up")
            return 0
        return self._want(backend, EPOLLIN)

    cdef bint _withdraws_late(self, Backend backend) except -1:
        """Whether a stall in the middle of a turn has left the write of a client that has gone on in this output."""
        cdef int64_t now_ms = clock_us(CLOCK_BOOTTIME) // 1000
        if now_ms - self._sent_ms >= GIVES_UP_MS:
            self._doubted_until_ms = now_ms + TURN_MS
        self._sent_ms = now_ms
        if now_ms > self._doubted_until_ms:
            return False

        cdef Client client
        for client in _clients_with_unsent(backend):
            if is_closed(client.fd) and self.departures.may_have_gone_on(client):
                self._take_close(client)
                if client.is_dismissed:
                    return True
        return False

    def may_idle(self, Session session not None):
        """The nodes time the clients that are relayed to them."""
        if isinstance(session, Client):
            return (<Client> session).listens or (<Client> session).has_work()
        return isinstance(session, (Backend, Carried)) or Pump.may_idle(self, session)

    def _limit_reply(self, Backend backend):
        """Skips an arriving reply for which there is no room. The connection stays, because it has other clients' requests."""
        cdef Py_ssize_t size_bytes = backend.inbuf.used_bytes - backend.in_at
        if backend.fd < 0 or size_bytes == 0:
            return

        cdef bint is_message = backend.first == backend.next or backend.inbuf.data[backend.in_at] == c">"
        cdef PendingRequest *pending = NULL if is_message else &backend.pending[backend.first & (backend.room - 1)]
        cdef bint is_copied = is_message or pending.calls
        cdef Py_ssize_t coming_bytes = JUDGED_BYTES + (size_bytes if is_copied else 0)
        cdef bint is_small = size_bytes + coming_bytes <= self._budget_room_bytes
        if not backend.skips_reply and (is_small or may_take(size_bytes, coming_bytes, is_owed=not _is_copied_read(self, pending))):
            return

        reason = "it exceeds what the router's memory-limit leaves: ask for less at once, or raise the limit"
        if is_message:
            self.close(backend, f"a node has sent a message, and {reason}")
        else:
            backend.skip_reply(reason)
            self._weigh(backend)

    def _forwards_large_request(self, Session session):
        """Closing such a client would free nothing before the node has answered, and leave its write's outcome unknown."""
        cdef Client client = session if isinstance(session, Client) else None
        if client is None or client.in_flight == 0:
            return False

        cdef Py_ssize_t other_bytes = client.waiting_bytes() + client.out.used_bytes + client.early.used_bytes
        return client.kept.used_bytes + client.kept_value_bytes > max(other_bytes, <Py_ssize_t> JUDGED_BYTES)

    def may_lack_reply_to_write(self, Session session not None, bint drops_output):
        cdef Client client = session if isinstance(session, Client) else None
        if client is None:
            return Pump.may_lack_reply_to_write(self, session, drops_output)
        return client.has_sent_write and Pump.may_lack_reply_to_write(self, client, drops_output or client.has_request_under_way)

    cdef bint _has_limits(self, Session session) except -1:
        # A Backend's input is the replies for many clients. Backends and relays have their own flow control.
        return not isinstance(session, (Backend, Carried))

    cdef bint _is_client(self, Session session) except -1:
        return not isinstance(session, Backend)

    cdef bint _takes_errors(self, Session session) except -1:
        return not isinstance(session, Carried)  # its output may end in the middle of a reply

    cdef bint _leaves(self, Session session) except -1:
        if isinstance(session, Client):
            return self.departures.add(<Client> session)
        if isinstance(session, Carried):
            return (<Carried> session).end_of_input()
        if isinstance(session, Backend):  # the node will send no more replies
            return False
        return Inflow._leaves(self, session)
