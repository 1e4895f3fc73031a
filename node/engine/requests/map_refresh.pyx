"""Makes a cluster client reload its slot map: its next request gets a MOVED that names this same node.

The client repeats the request, and its application sees nothing. node/cluster/silent_failovers.py says when that is needed.

A redirect has side effects, which these rules keep small:

- Many libraries pass a MOVED inside a pipeline on to the application, so it waits for a request that comes alone. Only ioredis gets
  it for a short pipeline too, which it repeats if all replies are the same error.
- A request that comes back has lost its place. So a read is preferred, and on a shared connection the requests that are already on
  their way get MOVED too.
- Libraries limit their redirects. So a request that comes back is served, also on another connection of a pool. It cannot be told
  from another caller's request with the same bytes, so all those of its host and library are *spared*, beyond the last reminder.
  A further reminder reaches a client with its next different request.
"""

from cpython.object cimport PyObject
from libc.stdint cimport int64_t
from libc.string cimport memset

from node.engine.memory.buf cimport buf_append
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.requests.call cimport is_client
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.key_positions cimport listed_keys
from node.engine.requests.registry cimport FLAG_ADMIN, FLAG_ASKING, FLAG_PUBSUB, FLAG_READONLY, Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport PARSE_DONE, Parser, parser_free, parser_restart, parser_step

from node.engine.requests.routing import own_endpoint

cdef enum:
    NOT_OURS = -1
    READS_ONLY_MS = 300  # how long the MOVED waits for a read
    RETURN_MS = 1000  # how long a redirected request may take to come back
    SPARED_MS = 15_000  # longer than the reminders of one failover
    SPARED_MAX = 65_536  # no redirect is given that could not be remembered
    INPUT_BYTES_MAX = 8000  # more may be the beginning of a longer pipeline
    PAUSE_MS = 2  # input after a shorter pause may be its end

cdef str STALE_NOTE = "stale map"
cdef bytes ABORTED = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
cdef tuple REPEAT_PIPELINES = (b"ioredis", b"iovalkey")
cdef tuple SHARE_CONNECTIONS = (*REPEAT_PIPELINES, b"node-redis", b"Lettuce")
# By default these keep their map for a minute or more. The other libraries that name themselves time out, and reload the map then.
cdef tuple WAIT_LONG = (*SHARE_CONNECTIONS, b"go-redis")

cdef dict redirects = {}  # the time of the redirect, by the hash of a request with its host and library


cdef class Mark:
    cdef int64_t since_ms
    cdef bytes moved  # the error, once the session has got it


# The requests of one read.
cdef class Batch:
    cdef list replies  # None stands for MOVED
    cdef int slot  # of the first request with a key
    cdef list hashes  # of the requests with keys, as in `redirects`
    cdef bint writes


def mark_stale(sessions, int64_t now_ms):
    """Arranges the MOVED for the applications among these sessions that may need it."""
    cdef Session session
    for request in [each for each, at_ms in redirects.items() if now_ms - at_ms >= SPARED_MS]:
        del redirects[request]

    for session in sessions:
        if type(session) is not Session or not is_client(session) or not session.is_metered or session.name.startswith(b"grapevine-"):
            continue
        if not session.library_name or session.library_name.startswith(WAIT_LONG):
            _mark(session)


cdef int _mark(Session session) except -1:
    cdef Mark mark = Mark()
    mark.since_ms = session.engine.monotonic_ms
    if session.notes is None:
        session.notes = {}
    session.notes.setdefault(STALE_NOTE, mark)
    return 0


def unmark(sessions):
    """Takes `mark_stale` back."""
    cdef Session session
    for session in sessions:
        if session.notes is not None and session.notes.pop(STALE_NOTE, False) and not session.notes:
            session.notes = None  # the hot path looks no further


cdef bint redirects_once(Session session, Span received) except -1:
    """Answers all of this input with MOVED, if the session is marked and its client can repeat it. Returns whether it did."""
    cdef Mark mark = session.notes.get(STALE_NOTE)
    cdef Batch batch = None
    cdef bytes output
    if mark is None:
        return False

    if received.len_bytes <= INPUT_BYTES_MAX and _is_between_requests(session):
        batch = _batch_of(session, received)
    if batch is None or not _is_due(session, mark, batch):
        if mark.moved is not None:
            unmark([session])
        return False

    if mark.moved is None:
        mark.moved = b"-MOVED %d %b\r\n" % (batch.slot, own_endpoint(session))
        mark.since_ms = session.engine.monotonic_ms
    output = b"".join([reply or mark.moved for reply in batch.replies])
    buf_append(&session.out, <const char *> output, len(output))
    redirects.update(dict.fromkeys(batch.hashes, session.engine.monotonic_ms))

    if not session.library_name.startswith(SHARE_CONNECTIONS):
        unmark([session])
    return True


cdef bint _is_due(Session session, Mark mark, Batch batch) except -1:
    cdef int64_t now_ms = session.engine.monotonic_ms
    if not redirects.keys().isdisjoint(batch.hashes) or len(redirects) >= SPARED_MAX:
        return False
    if mark.moved is not None:
        return now_ms - mark.since_ms < RETURN_MS

    if batch.writes and now_ms - mark.since_ms < READS_ONLY_MS:
        return False
    if len(batch.replies) == 1:
        return True
    return session.library_name.startswith(REPEAT_PIPELINES) and now_ms - session.active_ms >= PAUSE_MS


cdef bint _is_between_requests(Session session) except -1:
    if session.blocked or session.stalled or session.closing or session.steps is not None or session.engine.pause_mode != PAUSE_NONE:
        return False
    if session.transaction is not None or session.watching is not None or session.asking or session.key_prefix is not None:
        return False
    return session.authenticated and session.reply_mode == REPLIES_ON and session.subscriptions is None


# None unless all requests are complete, and for this primary's keys.
cdef Batch _batch_of(Session session, Span rest):
    cdef Batch batch = Batch()
    cdef bint is_queued = False
    cdef Parser parser
    batch.replies = []
    batch.hashes = []
    batch.slot = NOT_OURS
    memset(&parser, 0, sizeof(Parser))
    try:
        while rest.len_bytes > 0:
            parser_restart(&parser)
            if parser_step(&parser, rest, &session.engine.limits) != PARSE_DONE:
                return None

            if span_is(parser.argv[0], "EXEC") if is_queued else span_is(parser.argv[0], "MULTI"):
                batch.replies.append(ABORTED if is_queued else b"+OK\r\n")
                is_queued = not is_queued
            elif not _add_request(batch, session, parser.argv, <int> parser.argc, span_of(rest.at, parser.at_bytes)):
                return None
            rest = span_of(rest.at + parser.at_bytes, rest.len_bytes - parser.at_bytes)
    finally:
        parser_free(&parser)
    return None if is_queued or batch.slot == NOT_OURS else batch


# Returns False if it is no request for this primary's keys.
cdef bint _add_request(Batch batch, Session session, const Span *argv, int argc, Span encoded) except -1:
    cdef void *found = session.engine.registry.find(argv[0])
    cdef Command command = None if found == NULL else <Command> <PyObject *> found
    cdef int slot
    if command is None or command.children is not None or argc < abs(command.arity):
        return False
    if command.flags & (FLAG_ADMIN | FLAG_ASKING | FLAG_PUBSUB):
        return False

    places = listed_keys(command, argv, argc)
    if not places:
        return False
    slot = <int> slot_of_span(argv[<int> places[0]])
    if not (session.engine.is_primary and session.engine.slot_owner[slot] == session.engine.self_owner >= 0):
        return False

    if batch.slot == NOT_OURS:
        batch.slot = slot
    batch.hashes.append(hash((session.address.rpartition(":")[0], session.library_name, span_bytes(encoded))))
    batch.writes |= not command.flags & FLAG_READONLY
    batch.replies.append(None)
    return True
