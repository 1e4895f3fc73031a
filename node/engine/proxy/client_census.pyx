"""The census of a router that forwards requests. It tells the proxy's periodic work where something has happened.

So that work looks at no client and no node connection that is at rest, and a request pays nothing for it.
"""

from cpython.object cimport PyObject
from libc.stdint cimport uint64_t

from node.engine.proxy.backends cimport Backend, PendingRequest
from node.engine.proxy.pipeline cimport Pipeline


cdef class ClientCensus(Census):
    def __cinit__(self):
        self._holders = set()
        self._changed_holders = set()
        self._asked = set()

    cdef bint _counted(self, Session session) except -1:
        cdef Backend backend
        if isinstance(session, Backend):
            backend = <Backend> session
            if backend.idle_list is not None:
                self._asked.add(backend)
            return backend.pool is not None and backend.first != backend.next

        if not isinstance(session, Pipeline):
            return False

        cdef Pipeline client = <Pipeline> session
        if client.node_wait is not None or client.node_watch is not None:
            self._holders.add(client)
            self._changed_holders.add(client)
        else:
            _release(self, client)
        # The task of a blocked client may begin a wait or a watch at any time.
        return client.read_paused or client.in_waiting or (client.blocked and client.node_wait is None)

    cdef int forget(self, Session session) except -1:
        _release(self, session)
        self._asked.discard(session)
        return Census.forget(self, session)

    def take_changed_holders(self):
        """The clients whose blocking command or WATCH may have begun or ended since the last call. Some have closed."""
        self.update()
        changed, self._changed_holders = self._changed_holders, set()
        return changed

    def take_asked(self):
        """The borrowed connections that have got a request or a reply since the last call."""
        self.update()
        asked, self._asked = self._asked, set()
        return asked

    def busy_pools(self):
        """The pools in which a shared connection owes a reply, or a client waits for one to take its request."""
        cdef set pools = set()
        self.update()
        for session in self.sessions:
            if isinstance(session, Backend) and (<Backend> session).pool is not None:
                pools.add((<Backend> session).pool)
            elif isinstance(session, Pipeline) and (<Pipeline> session).in_waiting:
                pools.add((<Pipeline> session).pool)
        return pools


cdef int _release(ClientCensus census, Session client) except -1:
    if client in census._holders:
        census._holders.remove(client)
        census._changed_holders.add(client)
    return 0


def borrower_id(Backend backend not None):
    """The id of the client that awaits a reply on this connection; 0 if there is none."""
    cdef PendingRequest *pending
    cdef uint64_t number
    for number in range(backend.first, backend.next):
        pending = &backend.pending[number & (backend.room - 1)]
        if pending.who != NULL:
            return pending.number if pending.calls else (<Session> <PyObject *> pending.who).id
    return 0
