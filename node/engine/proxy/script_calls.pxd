from node.engine.memory.span cimport Span
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command


cdef int send_script(Pipeline client, Command command, int slot, bint reads, Span raw) except -1
cdef bint prepare_queued_script(Pipeline client, Command command, Backend backend, list words) except -1
