"""A memcached client's request that a router forwards to the node of its key, as one command of Redis's protocol.

    MEMCACHED <request> [<key>]         a bulk string: what a memcached client is answered
                                        an error: nothing was executed; MOVED and its like tell the router why

So the connections, the redirections and the logins that a router has for Redis clients serve those of memcached, too. Each connection has
a guest, a conversation as at a memcached-port, that checks and runs what comes. The key stands there once more, in words that
whoever knows only Redis's protocol finds.
"""

from libc.stdint cimport uint64_t

from node.engine.memcached.conversation cimport UNDECIDED, Memcached, MemcachedSession
from node.engine.memory.buf cimport buf_append
from node.engine.memory.span cimport Span
from node.engine.requests.registry cimport Registry
from node.engine.requests.resp cimport resp_prefixed
from node.engine.requests.session cimport Session

cdef extern from "Python.h":
    const Py_ssize_t PY_SSIZE_T_MAX

cdef str GUEST = "memcached"  # in Session.notes


cdef class Guest(MemcachedSession):
    cdef bytes refused  # in Redis's words

    cdef int _refuse(self, bytes text) except -1:
        self.refused = text
        return 0

    cdef int hold_reply(self, Py_ssize_t mark, uint64_t offset) except -1:
        return 0  # the connection does


cdef Guest _guest_of(Session s):
    """None: this process holds no data."""
    cdef Guest guest = None if s.notes is None else s.notes.get(GUEST)
    if guest is None:
        port = getattr(s.engine.context, "memcached", None)
        if port is None:
            return None
        guest = Guest(s.engine, address=s.address, local_address=s.local_address)
        guest.shared = <Memcached?> port.protocol
        if s.notes is None:
            s.notes = {}
        s.notes[GUEST] = guest
    return guest


cdef int _memcached(Session s) except -1:
    cdef Guest guest = _guest_of(s)
    cdef Span request = s.argv[1]
    cdef Py_ssize_t taken_bytes = 0
    if guest is None:
        return s.reply_error("ERR this process does not serve memcached requests")
    guest.user = s.user
    guest.authenticated = s.authenticated
    guest.asking = s.asking
    guest.protocol = UNDECIDED  # the connection carries the requests of many clients
    guest.refused = None
    guest.stalled = False
    guest.rewind(0)  # of one that broke
    if s.engine.slot_calls != NULL and s.first_key_index > 0:  # it is counted when the guest runs it
        s.engine.slot_calls[s.first_key.slot] -= 1
    guest._process(request.at, request.len_bytes, &taken_bytes, 1)
    guest.swallow_bytes = 0  # of a value that was too large, and was not sent
    if guest.stalled:
        return s.reply_error("TRYAGAIN what was asked for has to wait")
    if guest.refused is not None:
        return s.reply_error_bytes(guest.refused)
    if taken_bytes == 0 or guest.closing:
        del s.notes[GUEST]
        return s.reply_error("ERR incomplete memcached request")
    resp_prefixed(&s.out, 36, guest.out.used_bytes + guest.pinned_bytes)
    if guest.pins.used_bytes > 0:  # large values go out from where they lie
        guest.move_pins(0, PY_SSIZE_T_MAX, s.out.used_bytes)
        buf_append(&s.pins, guest.pins.data, guest.pins.used_bytes)
        s.pinned_bytes += guest.pinned_bytes
        guest.pins.used_bytes = 0
        guest.pinned_bytes = 0
    buf_append(&s.out, guest.out.data, guest.out.used_bytes)
    guest.out.used_bytes = 0
    return buf_append(&s.out, b"\r\n", 2)


def install(Registry registry not None):
    """Announces this module's function; its spec joins it by name."""
    registry.add_compiled(b"memcached", <void *> _memcached)
