# The check of each request of a connection beyond maxclients. node/network/overflow.py has the rules.
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session


cdef inline bint is_on_trial(Session session) except -1:
    return session.notes is not None and "overflow" in session.notes


# The error with which a connection that is on trial ends; None if it may run the request in argv.
cdef inline bytes overflow_refusal(Session session, Command command):
    cdef bytes refusal = session.notes["overflow"](session, command, session.arguments())
    if refusal is not None:
        session.closing = True
    return refusal
