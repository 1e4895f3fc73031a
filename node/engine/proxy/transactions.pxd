# Queues a transaction, and makes the first attempt of WATCH and EXEC.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.proxy.publishing cimport Publisher
from node.engine.requests.registry cimport Command

cdef int queue(Pipeline client, Command command) except -1
cdef int send_transaction(Pipeline client, Publisher *publisher) except -1
cdef bint try_watched_exec(Pipeline client) except -1
cdef bint try_watch(Pipeline client, Command command) except -1
cdef int end_watch(Pipeline client) except -1
