# Makes a user's clients wait in turn above its rate limit. See rate_limits.pyx.
from node.engine.requests.engine cimport Engine
from node.engine.requests.metering cimport count_request
from node.engine.requests.registry cimport Command
from node.engine.requests.session cimport Session

# Both are for a session whose user has a limit. They return True if they have stalled it: its request then stays in the input.
cdef bint command_must_wait(Session session, Command command) except -1
cdef bint must_wait(Session session, bint uses_data) except -1

cdef int note_closed(Session session) except -1
cpdef int serve_limit_queues(Engine engine) except -1


# Call it when a request has left the input, and not before: a login counts for the new user.
cdef inline void note_taken(Session session) noexcept:
    count_request(session)
    session.has_token = False
