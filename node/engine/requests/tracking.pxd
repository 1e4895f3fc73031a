# Client-side caching: tracks which clients may have cached which keys.
from libc.stdint cimport int64_t

from node.engine.memory.buf cimport Buf
from node.engine.requests.session cimport Session


cdef class Tracker:
    """The tracking state of one client. It is `session.tracking` of the client and of the session that runs its scripts."""

    cdef Session session  # None after tracking has ended
    cdef Session redirect  # the session that gets the invalidations instead, or None
    cdef readonly int64_t redirect_id  # 0: no redirect
    cdef readonly bint broken  # the redirect target has disconnected
    cdef readonly bint opt_in
    cdef readonly bint opt_out
    cdef readonly bint no_loop
    cdef readonly bint caching  # CLIENT CACHING: for the next command or transaction
    cdef readonly list prefixes  # the BCAST prefixes; None: only keys that the client has read are tracked


cdef class Tracking:
    cdef readonly dict trackers  # in the order in which tracking began; values are None
    cdef dict readers  # key -> Tracker, or a set of several
    cdef dict broadcasts  # prefix -> dict of Trackers, sorted by prefix
    cdef readonly int64_t item_count  # (key, tracker) pairs in `readers`
    cdef public int64_t key_count_max  # 0: no limit
    cdef dict changed  # (name, whole database, is stored name) that await a broadcast -> the Tracker of the last changer, or None
    cdef Buf message  # owned

    cdef int remember(self, Session reader, bytes key) except -1
    cdef int invalidate(self, int database, bytes key, Tracker changer) except -1
    cdef int _call_back(self, bytes key, Tracker changer) except -1
    cdef int broadcast(self) except -1
    cdef int clear(self) except -1
    cdef int stop(self, Tracker tracker) except -1
    cdef int make_room(self) except -1
    cdef int _invalidate_at(self, Tracker tracker, list keys) except -1
