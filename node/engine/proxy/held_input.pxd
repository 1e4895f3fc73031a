# Reads on from clients whose long pipelines are held, because a close arrives behind the input.
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.sockets.pump cimport Pump


cdef class HeldInput:
    cdef Pump _pump
    cdef dict _backlogged  # the clients with much waiting input -> their oldest request at the last `review`
    cdef set clients  # those of them that made no progress
    cdef Py_ssize_t _share_bytes  # how much input each of those may have waiting

    cdef int read_on(self, Pipeline client) except -1
    cdef bint may_hide_close(self, Pipeline client) except -1
    cdef int review(self) except -1
