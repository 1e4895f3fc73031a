# Asks several primaries, and joins their replies.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command

cdef int try_gatherer(Pipeline client, Command command) except -1
cdef bint gather(Pipeline client, object slots, object join, object requests, int reply_count, object patience) except -1
