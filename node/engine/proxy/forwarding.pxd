# Takes a client's requests, and routes each in the way that its command's row names. Without I/O.
from libc.stdint cimport uint32_t

from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.proxy.publishing cimport Publisher


cdef class Client(Pipeline):
    """A client without cluster support, which sees the whole cluster as one server."""
    cdef public bint subscribed  # all its commands go to Pool.handle_in_python
    cdef object subscription_run  # for Subscribers.take; None: that has taken it
    cdef Publisher publisher

    cdef bint _is_paused(self, uint32_t flags) except -1
    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1
    cdef Py_ssize_t _refuse_all(self, Span input) except -1
