# Takes a client's requests, and routes each in the way that its command's row names. Without I/O.
from libc.stdint cimport uint32_t, uint64_t

from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline

# A client's latest writes of one kind, which a message must not overtake.
cdef struct Writes:
    uint64_t end  # one more than the number of the last one
    int slot  # of all that are unanswered, or SEVERAL_SLOTS


cdef class Client(Pipeline):
    """A client without cluster support, which sees the whole cluster as one server."""
    cdef public bint subscribed  # all its commands go to Pool.handle_in_python
    cdef Writes writes
    cdef Writes function_calls

    cdef bint _is_paused(self, uint32_t flags) except -1
    cdef int _next(self, Span input, Py_ssize_t *taken_bytes) except -1
