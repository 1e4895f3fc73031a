# What users' figures and rate limits need to know of memcached's requests and replies, at nodes and routers.
from node.engine.memcached.conversation cimport BINARY_HEADER_BYTES, VERB_FLUSH_ALL, VERB_GET, VERB_LIST, VERB_LOG_IN, VERB_QUIT, Request
from node.engine.memory.span cimport Span
from node.engine.requests.metering cimport count_failure
from node.engine.requests.rate_limits cimport must_wait
from node.engine.requests.routers cimport begins
from node.engine.requests.session cimport Session


# Returns True if its user's rate limit has stalled the session.
cdef inline bint request_must_wait(Session session, Request *request) except -1:
    if session.user.rate_limit is None or request.verb == VERB_LOG_IN or request.verb == VERB_QUIT:
        return False
    return must_wait(session, VERB_GET <= request.verb <= VERB_FLUSH_ALL or request.verb == VERB_LIST)


cdef inline void count_if_error(Session session, Span reply) noexcept:
    cdef bint is_error
    if reply.len_bytes >= BINARY_HEADER_BYTES and reply.at[0] == 0x81:
        is_error = reply.at[7] not in (0, 1, 2, 5)  # the statuses of success, not found, exists and not stored
    else:
        is_error = begins(reply, b"ERROR", 5) or begins(reply, b"CLIENT_ERROR", 12) or begins(reply, b"SERVER_ERROR", 12)
    if is_error:
        count_failure(session)
