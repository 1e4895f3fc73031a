# A proxy's blocking commands on a connection that its clients share.
from node.engine.memory.span cimport span_is
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session

cdef int dispatch_try(Session session, Command command) except -1


cdef inline bint skips_requests(Session session) except -1:
    return session.notes is not None and "skips" in session.notes


# Whether `dispatch_try` takes the request in argv.
cdef inline bint concerns_try(Session session, Command command) except -1:
    return skips_requests(session) or (command is None and span_is(session.argv[0], "ROUTER-TRY"))
