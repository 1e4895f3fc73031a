"""Makes a cluster client reload its slot map: its next request gets a MOVED that names this same node.

The client repeats the request, and its application sees nothing. node/cluster/silent_failovers.py says when that is needed.

Many libraries pass a MOVED inside a pipeline on to the application, so it waits for a request that comes alone. Only ioredis gets it
for a pipeline too, which it repeats if all replies are the same error.
"""

from cpython.object cimport PyObject
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_is, span_of
from node.engine.requests.call cimport is_client
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport FLAG_ADMIN, FLAG_ASKING, FLAG_PUBSUB, Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport PARSE_DONE, Parser, parser_free, parser_restart, parser_step

from node.engine.requests.routing import own_endpoint

cdef enum:
    NOT_OURS = -1

cdef str STALE_NOTE = "stale map"
cdef bytes ABORTED = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
cdef tuple REPEAT_PIPELINES = (b"ioredis", b"iovalkey")
# By default these keep their map for a minute or more. The other libraries that name themselves time out, and reload the map then.
cdef tuple WAIT_LONG = (*REPEAT_PIPELINES, b"node-redis", b"Lettuce", b"go-redis")


def mark_stale(sessions):
    """Arranges the MOVED for the applications among these sessions that may need it."""
    cdef Session session
    for session in sessions:
        if type(session) is not Session or not is_client(session) or not session.is_metered or session.name.startswith(b"grapevine-"):
            continue
        if not session.library_name or session.library_name.startswith(WAIT_LONG):
            if session.notes is None:
                session.notes = {}
            session.notes[STALE_NOTE] = True


def unmark(sessions):
    """Takes `mark_stale` back."""
    cdef Session session
    for session in sessions:
        if session.notes is not None and session.notes.pop(STALE_NOTE, False) and not session.notes:
            session.notes = None  # the hot path looks no further


cdef bint redirects_once(Session session, Span received) except -1:
    """Answers all of this input with MOVED, if the session is marked and its client can repeat it. Returns whether it did."""
    cdef bytes output
    if STALE_NOTE not in session.notes or not _is_between_requests(session):
        return False

    replies = _redirections(session, received)
    if not replies or (len(replies) > 1 and not session.library_name.startswith(REPEAT_PIPELINES)):
        return False

    output = b"".join(replies)
    buf_append(&session.out, <const char *> output, len(output))
    unmark([session])
    return True


cdef bint _is_between_requests(Session session) except -1:
    if session.blocked or session.stalled or session.closing or session.steps is not None or session.engine.pause_mode != PAUSE_NONE:
        return False
    if session.transaction is not None or session.watching is not None or session.asking or session.key_prefix is not None:
        return False
    return session.authenticated and session.reply_mode == REPLIES_ON and session.subscriptions is None


# The reply to each request. None unless they are all complete, and for this primary's keys.
cdef list _redirections(Session session, Span rest):
    cdef list replies = []
    cdef bytes moved = None
    cdef bint is_queued = False
    cdef int slot
    cdef Parser parser
    memset(&parser, 0, sizeof(Parser))
    try:
        while rest.len_bytes > 0:
            parser_restart(&parser)
            if parser_step(&parser, rest, &session.engine.limits) != PARSE_DONE:
                return None
            rest = span_of(rest.at + parser.at_bytes, rest.len_bytes - parser.at_bytes)

            if span_is(parser.argv[0], "EXEC") if is_queued else span_is(parser.argv[0], "MULTI"):
                replies.append(ABORTED if is_queued else b"+OK\r\n")
                is_queued = not is_queued
                continue

            slot = _own_slot(session, parser.argv, <int> parser.argc)
            if slot == NOT_OURS:
                return None
            moved = moved or b"-MOVED %d %b\r\n" % (slot, own_endpoint(session))
            replies.append(moved)
    finally:
        parser_free(&parser)
    return None if is_queued or moved is None else replies


cdef int _own_slot(Session session, const Span *argv, int argc) except -2:
    cdef void *found = session.engine.registry.find(argv[0])
    cdef Command command = None if found == NULL else <Command> <PyObject *> found
    cdef int slot
    if command is None or command.children is not None or argc < abs(command.arity):
        return NOT_OURS
    if command.flags & (FLAG_ADMIN | FLAG_ASKING | FLAG_PUBSUB):
        return NOT_OURS

    places = listed_keys(command, argv, argc)
    if not places:
        return NOT_OURS
    slot = <int> slot_of_span(argv[<int> places[0]])
    return slot if session.engine.is_primary and session.engine.slot_owner[slot] == session.engine.self_owner >= 0 else NOT_OURS
