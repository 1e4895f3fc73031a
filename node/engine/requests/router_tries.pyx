"""ROUTER-TRY runs a blocking command if that need not wait, so that a proxy can send it on a shared connection (proxy/tried_pops.pyx).

    ROUTER-TRY BLPOP q 0    its reply; SKIPPED if it would wait
    SET done 1              SKIPPED, like every request, once a tried command has not succeeded
    ROUTER-TRY              ends the client's *run*: the next requests are served again

ROUTER-TRY WATCH begins a run that has its transaction too (proxy/watch_runs.pyx). Nothing is skipped if that WATCH fails, but EXEC
then aborts. The end of the run also ends the watch, so that it cannot meet another client's transaction.

It is no command of the table, because its end must never be refused.
"""

from cpython.object cimport PyObject

from node.engine.memory.buf cimport buf_append
from node.engine.requests.dispatch cimport DISPATCHED, STALLED, dispatch_command
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.routers cimport fence_refusal, is_router
from node.engine.requests.transaction cimport Watch

cdef enum:
    TRIED_BYTES_MAX = 128 * 1024  # twice what a proxy tries. The limits on a request's size do not look into ROUTER-TRY

cdef bytes SKIPPED = b"-SKIPPED a blocking command has to wait\r\n"


cdef int dispatch_try(Session session, Command command) except -1:
    """Like `dispatch_command`."""
    if command is None and session.argc == 1 and span_is(session.argv[0], "ROUTER-TRY") and _may_try(session):
        return _end_run(session)
    if skips_requests(session):
        return _skip(session)
    if not _may_try(session) or not _is_short(session):
        return dispatch_command(session, command, True)

    if session.argc > 1 and span_is(session.argv[1], "WATCH"):
        return _watch(session, _unwrap(session))

    # A pop must not lie in a pause, where the node cannot see that its client leaves.
    if session.engine.pause_mode != PAUSE_NONE and session.engine.review_pauses() != PAUSE_NONE:
        return _skip(session)

    # It must not overtake a refused request. Only a cluster node would find its slot, so any fence counts.
    if fence_refusal(session, True) is not None:
        return _skip(session)
    return _try(session, _unwrap(session))


cdef bint _may_try(Session session) except -1:
    return type(session) is Session and is_router(session) and session.transaction is None


cdef bint _is_short(Session session) noexcept:
    cdef Py_ssize_t len_bytes = 0
    cdef int index
    for index in range(session.argc):
        len_bytes += session.argv[index].len_bytes + 1
    return len_bytes <= TRIED_BYTES_MAX


# Leaves the tried command in argv, and returns its row; None if it has none.
cdef Command _unwrap(Session session):
    session.argv += 1
    session.argc -= 1
    session.first_key_index = 0

    cdef void *found = session.engine.registry.find(session.argv[0]) if session.engine.renamed is None else session.find_renamed()
    if found == NULL:
        return None
    if session.key_prefix is not None:
        session.argv = session.key_prefix.put(<Command> <PyObject *> found, session.argv, session.argc)
    return <Command> <PyObject *> found


cdef int _try(Session session, Command command) except -1:
    cdef long long rejected = 0 if command is None else command.rejected
    if dispatch_command(session, command, True) == STALLED:
        return STALLED

    if session.waiting is not None:
        session.blocked = False
        session.stop_waiting()
        command.calls -= 1  # the proxy sends it again
        session.engine.counters.commands -= 1
        return _skip(session)

    # The proxy sends a refused command again too, so nothing may run behind it.
    if _has_failed(session, command, rejected):
        _begin_skipping(session)
    return DISPATCHED


cdef int _watch(Session session, Command command) except -1:
    cdef long long rejected = 0 if command is None else command.rejected
    if dispatch_command(session, command, True) == STALLED:
        return STALLED

    if _has_failed(session, command, rejected):
        if session.watching is None:
            session.watching = Watch(session.engine)
        session.watching.broken = True
    return DISPATCHED


# `rejected` is the command's count before the dispatch. The output may begin with an invalidation, which an eviction has pushed.
cdef bint _has_failed(Session session, Command command, long long rejected) except -1:
    if command is None or command.rejected != rejected:
        return True
    return session.out.used_bytes > session.call_mark and session.out.data[session.call_mark] == c"-"


cdef int _begin_skipping(Session session) except -1:
    if session.notes is None:
        session.notes = {}
    session.notes["skips"] = True
    return 0


cdef int _skip(Session session) except -1:
    _begin_skipping(session)
    buf_append(&session.out, <const char *> SKIPPED, len(SKIPPED))  # no error of a client, so it is not counted
    return DISPATCHED


cdef int _end_run(Session session) except -1:
    if skips_requests(session):
        del session.notes["skips"]
        session.notes = session.notes or None  # the hot path looks no further
    if session.watching is not None:
        session.unwatch()
    session.reply_ok()
    return DISPATCHED
