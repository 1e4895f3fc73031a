# The commands that subscribe and unsubscribe and follow each other in a client's input.
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport Command


cdef class SubscriptionRun:
    cdef int kind
    cdef list steps  # for each command: its row, whether it subscribes, and its names
    cdef dict added  # its keys are the names that the client has only afterwards
    cdef dict removed  # and only before. One of the two is empty
    cdef Py_ssize_t len_bytes  # in the input

    cdef bint _take(self, Pipeline client, Command command) except -1
    cdef bytes refusal(self, Pipeline client)
    cdef int answer(self, Pipeline client, bytes error) except -1


cdef SubscriptionRun read_run(Pipeline client, Command command, Span input)
