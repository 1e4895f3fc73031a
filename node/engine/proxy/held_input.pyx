"""Reads on from clients whose long pipelines are held, because a close arrives only behind the input (departures.pyx)."""

cdef enum:
    HELD_INPUT_BYTES = 16 * 1024 * 1024  # of all held clients together


# A client that only waits for its rate limit gets further replies, and the next one shows whether it has closed.
cdef bint _waits_for_cluster(Pipeline client) except -1:
    return client.has_work() and not (client.waits_for_limit and client.first == client.next)


cdef class HeldInput:
    def __cinit__(self, Pump pump not None):
        self._pump = pump
        self._backlogged = {}
        self.clients = set()

    cdef int read_on(self, Pipeline client) except -1:
        """Resumes the reading of a held client, up to its share."""
        if client.waiting_bytes() < self._share_bytes and self._backlogged.get(client) == client.first:
            client._set_reading(True)
        return 0

    cdef bint may_hide_close(self, Pipeline client) except -1:
        return client in self.clients and client.waiting_bytes() >= self._share_bytes

    cdef int review(self) except -1:
        """Finds the clients that are held. Call it several times a second."""
        cdef Pipeline client
        cdef dict before = self._backlogged
        self._backlogged = {}
        for session in self._pump.census.sessions | self.clients:  # the census keeps those that are not being read
            if isinstance(session, Pipeline) and (<Pipeline> session).fd >= 0:
                client = <Pipeline> session
                if (client.read_paused or client in self.clients) and not client.leaves and _waits_for_cluster(client):
                    self._backlogged[client] = client.first
        self.clients = {each for each, first in self._backlogged.items() if before.get(each) == first}
        self._share_bytes = min(HELD_INPUT_BYTES // max(len(self.clients), 1), self._pump.query_buffer_limit_bytes // 2)
        for client in self.clients:
            self.read_on(client)
        return 0
