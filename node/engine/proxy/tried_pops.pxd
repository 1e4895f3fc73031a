# Blocking commands in a pipeline.
from libc.stdint cimport uint64_t

from node.engine.memory.span cimport Span
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.pipeline cimport Pipeline, Request
from node.engine.requests.registry cimport Command

cdef int try_pops(Pipeline client, Command command, Span input, Py_ssize_t *taken_bytes) except -1
cdef bint takes_back(Pipeline client, uint64_t number, Span outcome) except -1

# The run of a WATCH uses these too.
cdef bint may_send_run(Pipeline client) except -1
cdef Backend run_backend(Pipeline client, int slot)
cdef bint is_plain(Command command, int routing) noexcept
cdef bint only_reads(Command command) noexcept
cdef Request *send_tried(Pipeline client, Backend backend, int slot, bint reads, Span raw) except NULL
cdef int end_run(Backend backend) except -1
