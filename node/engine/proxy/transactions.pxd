# Queues a transaction, and makes the first attempt of WATCH and EXEC.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int queue(Pipeline client, Command command) except -1
cdef bint try_exec(Pipeline client) except -1
cdef bint try_watch(Pipeline client, Command command) except -1
cdef int end_watch(Pipeline client) except -1
