"""Node connections that serve one client at a time, while it watches keys or waits in a blocking command.

The compiled path takes only idle connections. Python opens and closes them (router/proxy/spare_connections.py).
"""

from node.engine.proxy.backends cimport Backend, Pool
from node.engine.requests.session cimport Session

STUCK = "it waits for TCP's next retransmission"


cdef Backend borrow(Pool pool, int slot):
    """An idle connection to the slot's owner; None if there is none."""
    cdef int owner = pool.engine.slot_owner[slot]
    cdef list idle = pool.idle[owner] if 0 <= owner < len(pool.idle) else None
    cdef Backend backend
    while idle:
        backend = idle.pop()
        if backend.is_ahead_of_socket:
            backend.drop(STUCK)
        if not backend.closing:
            return backend
    return None


cdef int give_back(Backend backend) except -1:
    """The next borrower must find no WATCH on it, and no command that waits."""
    backend.idle_list.append(backend)
    return 0


cdef bint may_send(Session client, str name) except -1:
    """Whether the nodes let the client's user run this command without arguments, which the router adds by itself."""
    return not client.user.limited or not client.user.check(client.engine.registry.get(name), [name.encode()])[0]


cdef class NodeWatch:
    """A client's WATCH."""

    def __cinit__(self, Backend backend not None, Pool pool not None, int slot, keys, bint is_moved=False):
        self.backend, self.pool, self.slot, self.keys, self.is_moved = backend, pool, slot, set(keys), is_moved


cdef class NodeWait:
    """A client's blocking command, over all its attempts."""

    def __cinit__(self, list words not None):
        self.words = words
        self.backends = []

    def stop(self):
        """Ends the wait. A node that has already run the command still answers it."""
        self.is_stopped = True
        for backend in self.backends:
            backend.half_close()

    def unblock(self, bint with_error):
        """CLIENT UNBLOCK."""
        self.unblocked_with_error = with_error
        self.stop()
