# CLIENT TRACKING OFF and ON again, without new node connections.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int try_switch(Pipeline client, Command command) except -1
cdef bint is_paused(Pipeline client) noexcept
cdef int end_overdue_pause(Pipeline client) except -1
