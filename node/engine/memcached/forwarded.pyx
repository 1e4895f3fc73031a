"""Runs a memcached request that a router has forwarded to the key's node, wrapped in one Redis command.

    MEMCACHED <request> [<key>]         a bulk string: the reply for the memcached client
                                        an error: nothing was executed; MOVED and similar errors give the router the reason

This lets a router use the same connections, redirections and logins for memcached clients as for Redis clients. Each connection has
a guest: a memcached session that checks and runs the forwarded requests. The key is repeated as a separate argument, so that code
that knows only Redis's protocol can find it.

MEMCACHED needs a login like any command. It needs no permission of its own, because the guest admits the request inside it as the
connection's user.
"""

from libc.stdint cimport uint64_t

from node.engine.memcached.conversation cimport UNDECIDED, Memcached, MemcachedSession
from node.engine.memory.buf cimport buf_append
from node.engine.memory.span cimport Span
from node.engine.requests.registry cimport FLAG_WRITE, Registry
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport resp_prefixed
from node.engine.requests.routers cimport fence
from node.engine.requests.session cimport Session

from node.engine.requests.reply import HOST_NOTE

cdef extern from "Python.h":
    const Py_ssize_t PY_SSIZE_T_MAX

cdef str GUEST = "memcached"  # in Session.notes


cdef class Guest(MemcachedSession):
    cdef bytes refused  # the refusal as a Redis error
    cdef bint wrote  # the reply has to wait until the request's write is committed

    cdef int _refuse(self, bytes text) except -1:
        self.refused = text
        return 0

    cdef int hold_reply(self, Py_ssize_t mark, uint64_t offset) except -1:
        # The router's connection holds the reply instead.
        self.wrote |= self.command.flags & FLAG_WRITE != 0
        return 0


cdef Guest _guest_of(Session s):
    """Returns the connection's guest, created on first use. None: this process holds no data."""
    cdef Guest guest = None if s.notes is None else s.notes.get(GUEST)
    if guest is None:
        port = getattr(s.engine.context, "memcached", None)
        if port is None:
            return None
        guest = Guest(s.engine, address=s.address, local_address=s.local_address)
        guest.shared = <Memcached?> port.protocol
        guest.notes = {HOST_NOTE: s.id}
        if s.notes is None:
            s.notes = {}
        s.notes[GUEST] = guest
    return guest


cdef int _memcached(Session s) except -1:
    cdef Guest guest = _guest_of(s)
    cdef Span request = s.argv[1]
    cdef Py_ssize_t taken_bytes = 0, mark = s.out.used_bytes
    if guest is None:
        return s.reply_error("ERR this process does not serve memcached requests")
    guest.user = s.user
    guest.authenticated = s.authenticated
    guest.asking = s.asking
    guest.protocol = UNDECIDED  # the connection carries the requests of many clients
    guest.refused = None
    guest.wrote = False
    guest.stalled = False
    guest.rewind(0)  # discard any output that a failed request has left
    if s.engine.slot_calls != NULL and s.first_key_index > 0:  # undo this count: the guest counts the request itself
        s.engine.slot_calls[s.first_key.slot] -= 1
    guest._process(request.at, request.len_bytes, &taken_bytes, 1)
    guest.swallow_bytes = 0  # the router does not send a value that is too large, so there is nothing to skip
    if s.postponed_bytes > 0:  # the guest has tried to deliver them, in the middle of this command
        s.engine.waiters.due = True
    if guest.stalled:
        guest.refused = b"TRYAGAIN what was asked for has to wait"
    if guest.refused is not None:
        fence(s, guest.refused)
        return s.reply_error_bytes(guest.refused)
    if taken_bytes == 0 or guest.closing:
        del s.notes[GUEST]
        return s.reply_error("ERR incomplete memcached request")
    resp_prefixed(&s.out, 36, guest.out.used_bytes + guest.pinned_bytes)
    if guest.pins.used_bytes > 0:  # large values are sent from their own blocks, without a copy
        guest.move_pins(0, PY_SSIZE_T_MAX, s.out.used_bytes)
        buf_append(&s.pins, guest.pins.data, guest.pins.used_bytes)
        s.pinned_bytes += guest.pinned_bytes
        guest.pins.used_bytes = 0
        guest.pinned_bytes = 0
    buf_append(&s.out, guest.out.data, guest.out.used_bytes)
    guest.out.used_bytes = 0
    buf_append(&s.out, b"\r\n", 2)
    if guest.wrote and s.reply_mode == REPLIES_ON:  # if the wait fails, the error must say that the request may not be sent again
        s.hold(mark, s.engine.gate.written, True)
    return 0


def install(Registry registry not None):
    """Registers the MEMCACHED command. The registry matches it to its spec by name."""
    registry.add_compiled(b"memcached", <void *> _memcached)
