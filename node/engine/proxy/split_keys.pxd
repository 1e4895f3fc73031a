# Splits a command with keys in several slots, and joins the replies.
from node.engine.proxy.pipeline cimport Pipeline, Request
from node.engine.requests.registry cimport Command

cdef int split(Pipeline client, Command command, int routing) except -1
cdef int send_parts(Pipeline client, int first_key, int words, bint reads, int routing) except -1
cdef int keep_part(Pipeline client, int first, int words) except -1
cdef int write_joined(Pipeline client, Request *head) except -1
