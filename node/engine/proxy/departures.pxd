# Drops the requests of a client that has given up on them.
from libc.stdint cimport int64_t

from node.engine.proxy.backends cimport Backend
from node.engine.proxy.forwarding cimport Client
from node.engine.proxy.tcp_relay cimport Carried
from node.engine.requests.session cimport Session
from node.engine.sockets.pump cimport Pump

cdef enum:
    HELD_MS = 750  # the longest that a request waits in the router, if its client has closed or may have


cdef class Departures:
    cdef Pump _pump
    cdef int64_t _active_ms  # when the pump last read or sent
    cdef int64_t _woke_ms  # when it last did so after a gap, in which the process was idle or stopped
    cdef dict _backlogged  # the clients with much waiting input -> their oldest request at the last `review`
    cdef set _held  # those of them that made no progress
    cdef Py_ssize_t _share_bytes  # how much input each of those may have waiting

    cdef bint drops_input(self, Session session) except -1
    cdef bint drops_output(self, Backend backend) except -1
    cdef bint drops_client(self, Client client) except -1
    cdef bint drops_relayed(self, Carried client) except -1
    cdef int read_on(self, Client client) except -1
    cdef int review(self) except -1
