# Keeps the writes of clients that have closed ahead of later requests, or drops them with their failed primary.
from libc.stdint cimport int64_t, uint64_t

from node.engine.proxy.pipeline cimport Pipeline
from node.engine.proxy.request_keys cimport RequestKeys
from node.engine.sockets.pump cimport Pump

cdef enum:
    GIVES_UP_MS = 80  # just below the shortest timeout that clients use


cdef class Leaver:
    cdef Pipeline client
    cdef uint64_t number  # in the order of the closes, from 1
    cdef RequestKeys writes
    cdef list followers  # callables that wake those who wait for it


cdef class Departures:
    cdef Pump _pump
    cdef readonly uint64_t count  # of all leavers so far
    cdef dict leavers  # client -> Leaver, the earliest first
    cdef dict _by_name  # an item of RequestKeys.names -> the leavers that write it, the earliest first
    cdef int64_t _failed_ms[16384]  # when each slot's primary was last replaced without a handover
    cdef public bint has_other_routers  # so a client that gives up here may write again there
    cdef int64_t _reviewed_ms  # 0: no review is due
    cdef int64_t _resumed_ms  # when this router last went on after a standstill

    cdef bint may_have_gone_on(self, Pipeline client) except -1
    cdef bint _has_missed_review(self) noexcept
    cdef bint add(self, Pipeline client) except -1
    cdef int remove(self, Pipeline client) except -1
    cdef int note_progress(self, Pipeline client) except -1
    cdef bint holds(self, Pipeline client, RequestKeys keys, bint is_shared) except -1
    cdef int note_failure(self, object ranges) except -1
    cdef int note_out_of_reach(self, object ranges, object pool) except -1
    cdef bint has_met_failure(self, Pipeline client, RequestKeys writes) except -1
    cdef int review(self) except -1
    cdef list _names_in_common(self, RequestKeys keys)
    cdef Leaver _last_ahead(self, Pipeline client, RequestKeys keys, uint64_t last_number, bint is_shared)


# The only cost for a request while no closed client has a write under way.
cdef inline bint may_be_held(Pipeline client) except -1:
    return client.departures is not None and len((<Departures> client.departures)._by_name) > 0
