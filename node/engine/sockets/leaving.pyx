"""Which held requests of a client still run after it has closed, at nodes and at the proxy.

Redis would have run them at once, so they run. It too drops what CLIENT PAUSE holds. A blocking command is withdrawn, as if it had
been waiting for its key: nobody would get what it pops.
"""

import re

from cpython.object cimport PyObject

from node.engine.memory.span cimport span_bytes, span_of
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.registry cimport FLAG_BLOCKING, Command
from node.engine.requests.session cimport waits_briefly

from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME

cdef enum:
    NAME_WITHIN_BYTES = 48

cdef int PAUSED_BY_CLIENT = PAUSE_OWNERS_BY_NAME.index("client")
cdef object NAME = re.compile(rb"(?:\*\d+\r\n\$\d+\r\n)?(\w*)")


cdef bint outlasts_close(Session session) except -1:
    """Whether the session's next request is held, and will run without its client."""
    if not session.stalled:
        return False
    if waits_briefly(session):
        return not (session.waits_for_limit and _may_block(session))
    return session.engine.pauses[PAUSED_BY_CLIENT].mode == PAUSE_NONE and not _may_block(session)


cdef bint _may_block(Session session) except -1:
    cdef Py_ssize_t len_bytes = min(session.inbuf.used_bytes - session.in_at, <Py_ssize_t> NAME_WITHIN_BYTES)
    cdef bytes name = NAME.match(span_bytes(span_of(session.inbuf.data + session.in_at, len_bytes)))[1]
    cdef void *found = session.engine.registry.find(span_of(<const char *> name, len(name)))
    return found != NULL and session.transaction is None and (<Command> <PyObject *> found).flags & FLAG_BLOCKING != 0
