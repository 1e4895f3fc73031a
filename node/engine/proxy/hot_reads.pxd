# Routes the reads that may be of hot keys.
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int send_read(Pipeline client, Command command, int slot, Span raw) except -1
