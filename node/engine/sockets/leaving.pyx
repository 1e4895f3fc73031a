"""Which held requests of a client still run after it has closed, at nodes and at the proxy.

Redis would have run them at once, so they run. It too drops what CLIENT PAUSE holds. A blocking pop is withdrawn with all behind it, as
if it had been waiting for its key: nobody would get what it takes.

A primary that is out of reach is the exception. It holds requests for so long that clients time out and send them again, so it drops
those of a closed client. Only a client that has asked for no reply is sure not to repeat.
"""

import re

from cpython.object cimport PyObject
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append, buf_free
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.registry cimport FLAG_BLOCKING, FLAG_WRITE, Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport PARSE_DONE, PARSE_EMPTY, Parser, parser_free, parser_restart, parser_step
from node.engine.requests.session cimport waits_briefly

from node.engine.requests.engine import PAUSE_OWNERS_BY_NAME

cdef enum:
    NO_POP = -1
    SEARCHED_BYTES = 16 * 1024  # of held input, for a request without a reply
    POP_FLAGS = FLAG_BLOCKING | FLAG_WRITE

cdef int PAUSED_BY_CLIENT = PAUSE_OWNERS_BY_NAME.index("client")
cdef object REPLIES_OFF = re.compile(rb"(?i)client(?: +|\r\n\$5\r\n)reply(?: +|\r\n\$[34]\r\n)(?:off|skip)\r?\n")
# `noreply`, a meta command with the flag q, and the quiet writes of the binary protocol.
cdef object MEMCACHED_QUIET = re.compile(rb" noreply *\r?\n|(?m:^)m[sda] +\S+ (?:[^\n]* )?q\s|\A\x80[\x11-\x16\x18-\x1a]")


def asks_for_no_reply(bytes requests not None):
    """Whether this input, in either protocol, turns a reply off. A value with the same words counts too."""
    if REPLIES_OFF.search(requests) is not None:
        return True
    return not requests.startswith(b"*") and MEMCACHED_QUIET.search(requests) is not None


cdef bint wants_no_reply(Session session) except -1:
    """Whether the client has turned replies off, or does so in its held input."""
    cdef Py_ssize_t held_bytes = min(session.inbuf.used_bytes - session.in_at, <Py_ssize_t> SEARCHED_BYTES)
    if session.reply_mode != REPLIES_ON:
        return True
    return held_bytes > 0 and asks_for_no_reply(span_bytes(span_of(session.inbuf.data + session.in_at, held_bytes)))


cdef bint outlasts_close(Session session) except -1:
    """Whether the session's next request is held, and will run without its client."""
    if not _may_wait_long(session):
        return session.stalled
    if not session.waits_for_limit and session.engine.pauses[PAUSED_BY_CLIENT].mode != PAUSE_NONE:
        return False
    return session.steps is not None or not begins_with_pop(session)


cdef bint begins_with_pop(Session session) except -1:
    """Whether the session's next request is a blocking pop."""
    return _find_pop(session, 1) != NO_POP


cdef int withdraw_pop(Session session) except -1:
    """Ends the held input of a node's closed client before its first blocking pop."""
    cdef Py_ssize_t at
    if type(session) is not Session or not _may_wait_long(session):  # a memcached value may look like a pop
        return 0
    at = _find_pop(session, session.waiting_bytes())
    if at != NO_POP:
        session.inbuf.used_bytes = session.in_at + at
    return 0


cdef inline bint _may_wait_long(Session session) noexcept:
    return session.stalled and (session.waits_for_limit or not waits_briefly(session))


# The offset in the waiting input of the first blocking pop that begins within these bytes. In a transaction, a pop does not block.
cdef Py_ssize_t _find_pop(Session session, Py_ssize_t within_bytes) except -2:
    cdef Span held = span_of(session.inbuf.data + session.in_at, session.inbuf.used_bytes - session.in_at)
    cdef bint is_queued = session.transaction is not None
    cdef Py_ssize_t at = 0
    cdef Parser parser
    memset(&parser, 0, sizeof(Parser))
    try:
        if session.parser.arrived.used_bytes > 0:  # the large arguments of the first request are not in the input
            buf_append(&parser.arrived, session.parser.arrived.data, session.parser.arrived.used_bytes)
        while at < min(within_bytes, held.len_bytes):
            parser_restart(&parser)
            outcome = parser_step(&parser, span_of(held.at + at, held.len_bytes - at), &session.engine.limits)
            if outcome == PARSE_DONE:
                if not is_queued and _is_pop(session, parser.argv[0]):
                    return at
                is_queued = _queues_after(parser.argv[0], is_queued)
            elif outcome != PARSE_EMPTY:
                break
            at += parser.at_bytes
            buf_free(&parser.arrived)
        return NO_POP
    finally:
        parser_free(&parser)


cdef bint _is_pop(Session session, Span name) except -1:
    cdef void *found = session.engine.registry.find(name)
    return found != NULL and (<Command> <PyObject *> found).flags & POP_FLAGS == POP_FLAGS


cdef bint _queues_after(Span name, bint is_queued) noexcept:
    if is_queued:
        return not (span_is(name, "EXEC") or span_is(name, "DISCARD") or span_is(name, "RESET"))
    return span_is(name, "MULTI")
