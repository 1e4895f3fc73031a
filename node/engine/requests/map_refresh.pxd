# Makes a cluster client reload its slot map.
from node.engine.memory.span cimport Span
from node.engine.requests.session cimport Session


cdef bint redirects_once(Session session, Span received) except -1
