# A WATCH whose end is in the same input.
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.proxy.publishing cimport Publisher
from node.engine.requests.registry cimport Command

cdef int try_watch_run(Pipeline client, Publisher *publisher, Command command, Span input, Py_ssize_t *taken_bytes) except -1
