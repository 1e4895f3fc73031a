"""The first attempt of an FT command that only reads, on a borrowed connection. The others: router/proxy/search.py."""

from node.engine.proxy.backends cimport Backend
from node.engine.proxy.borrowed cimport borrow, give_back
from node.engine.proxy.pipeline cimport FirstAttempt, Pipeline
from node.engine.requests.queued cimport append_text


def try_search(Pipeline client not None, int slot, list words not None):
    """Sends a command that runs alone to the slot's owner. Returns False if no connection is idle."""
    cdef Backend backend = borrow(client.pool, slot)
    if backend is None:
        return False

    append_text(&client.kept, words)
    client._attempt(SearchAttempt(backend, words, True), 1)
    client._forget_answered()
    return True


cdef class SearchAttempt(FirstAttempt):
    cdef bint concludes(self, Pipeline client) except -1:
        give_back(self.backend)
        return True
