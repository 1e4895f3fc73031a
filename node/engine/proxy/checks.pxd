# What the router finds out about a request, whatever its way.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int slot_of_keys(Pipeline client, Command command) except -3
cdef bint may_write(Command command) except -1
cdef bytes refusal_of(Pipeline client, Command command, bint queued)
cdef bint is_permitted(Pipeline client, Command command) except -1
