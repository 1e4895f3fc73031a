# Divides a transaction with keys of several slots, and joins the replies.
from node.engine.proxy.pipeline cimport Pipeline, Request
from node.engine.proxy.publishing cimport Publisher

cdef int try_batch(Pipeline client, Publisher *publisher) except -1
cdef int write_batch(Pipeline client, Request *head) except -1
