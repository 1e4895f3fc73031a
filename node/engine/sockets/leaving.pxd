# Which held requests of a client still run after it has closed.
from node.engine.requests.session cimport Session


cdef bint outlasts_close(Session session) except -1
cdef int withdraw_pop(Session session) except -1
cdef bint wants_no_reply(Session session) except -1
cdef bint begins_with_pop(Session session) except -1
