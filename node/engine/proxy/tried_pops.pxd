# Blocking commands in a pipeline.
from libc.stdint cimport uint64_t

from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int try_pops(Pipeline client, Command command, Span input, Py_ssize_t *taken_bytes) except -1
cdef bint takes_back(Pipeline client, uint64_t number, Span outcome) except -1
