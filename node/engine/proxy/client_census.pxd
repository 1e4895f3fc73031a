# The census of a router that forwards requests.
from node.engine.requests.session cimport Session
from node.engine.sockets.census cimport Census


cdef class ClientCensus(Census):
    cdef set _holders  # the clients that waited or watched when they were last counted
    cdef set _changed_holders
    cdef set _asked  # the borrowed connections that were in use

    cdef bint _counted(self, Session session) except -1
    cdef int forget(self, Session session) except -1
