# SELECT among requests that are under way.
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef bint try_select(Pipeline client) except -1
cdef int send_on_carrier(Pipeline client, Command command, int routing, bint reads, Span raw) except -1
