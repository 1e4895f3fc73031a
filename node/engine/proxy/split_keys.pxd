# Splits a command with keys in several slots, and joins the replies.
from node.engine.proxy.pipeline cimport Pipeline, Request
from node.engine.requests.key_positions cimport KeyPositions
from node.engine.requests.registry cimport Command

cdef bint needs_all_keys(Pipeline client, Command command) except -1
cdef int split(Pipeline client, Command command, int routing) except -1
cdef int send_parts(Pipeline client, KeyPositions keys, bint reads, int routing) except -1
cdef int keep_part(Pipeline client, int first, int words) except -1
cdef int write_joined(Pipeline client, Request *head) except -1
