# The first attempt of a blocking command.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session

cpdef bytes receipt_for(Session client)
cdef bint can_block(Pipeline client, Command command) except -1
cdef bint try_blocking(Pipeline client, Command command) except -1
