"""Checks a session's command, and runs or queues it.

The order of the checks is Redis's (processCommand in its server.c), because clients see which error
comes first: name, arity, permissions, route, refusals (replicas, role, loading), pause, then the call. admission.pxd has the
checks that scripts and woken commands share.

A check returns a refusal: None if the command may go on, an error, or WAIT if it must stay in the input for now. A mode is a state
that most requests do not meet, such as a transaction or a pause. Without `has_modes` (dispatch.pxd), their steps are skipped.
"""

from libc.stdint cimport uint32_t

from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.requests.call cimport is_client
from node.engine.requests.admission cimport cannot_serve
from node.engine.requests.authorization cimport forbids
from node.engine.requests.votes cimport awaits_vote
from node.engine.requests.engine cimport PAUSE_ALL, PAUSE_WRITE, PAUSED_BY_FAILOVER, Engine
from node.engine.requests.leases cimport with_lease
from node.engine.requests.placement cimport FROM_CLIENT
from node.engine.requests.overflow cimport is_on_trial, overflow_refusal
from node.engine.requests.registry cimport (
    DATABASES_SELECT,
    FLAG_ADMIN,
    FLAG_ALLOW_BUSY,
    FLAG_DENYOOM,
    FLAG_HASHES,
    FLAG_LOADING,
    FLAG_MAY_REPLICATE,
    FLAG_MOVABLEKEYS,
    FLAG_NOT_QUEUED,
    FLAG_NO_MULTI,
    FLAG_PUBSUB,
    FLAG_READONLY,
    FLAG_STALE,
    FLAG_WHILE_FAILING_OVER,
    FLAG_WHILE_HALTED,
    FLAG_WHILE_PAUSED,
    FLAG_WHILE_SUBSCRIBED,
    FLAG_WHOLE_DATABASE,
    FLAG_WRITE,
    Command,
    is_http,
    unknown_command,
    unknown_subcommand,
)
from node.engine.requests.routers cimport fence_refusal, fence_slot, is_router, select_for_router
from node.engine.requests.routing cimport route_transaction
from node.engine.requests.transaction cimport is_queued

import re

cdef enum:
    RUNS_SCRIPT = FLAG_MAY_REPLICATE | FLAG_MOVABLEKEYS  # EVAL, EVALSHA and FCALL have both
    USES_DATA = FLAG_WRITE | FLAG_READONLY | FLAG_MOVABLEKEYS
    WHILE_HALTED_BYTES_MAX = 4096  # a larger request could be long work itself
    MEMCACHED_LINE_BYTES = 1024  # enough for an `mg` with all its flags

cdef bytes WAIT = b""

# `get`, `gets`, `bget`, an `mg` that neither touches nor creates its item, and the four gets of the binary protocol.
cdef object MEMCACHED_READ = re.compile(rb" *(gets? |bget |mg +[^ \n]+( +[^TN \n][^ \n]*)* *\n)|\x80[\x00\x09\x0c\x0d]")


cdef int dispatch_command(Session session, Command command, bint has_modes) except -1:
    cdef uint32_t flags
    cdef bytes refusal
    if not _is_resolved(session, command):
        return _resolve(session, command, has_modes)
    session.active_ms = session.engine.monotonic_ms

    if has_modes:
        if session.apply_stream:
            session.applied.call(session, command)
            return DISPATCHED
        if progress.halted:
            return _dispatch_in_halt(session, command)

    if not _authorize(session, command):
        return DISPATCHED

    flags = command.flags
    if has_modes:
        if session.engine.withholds_data and _uses_data(command, flags) and not flags & FLAG_LOADING:
            return session._reject(command, b"LOADING Redis is loading the dataset in memory")
        if flags & FLAG_ADMIN and session.is_metered and "members_only" in command.spec.internal_flags:
            session.is_metered = False  # it passes on what a client has asked of another member
        if _waits_for_disk(session, command):
            return STALLED
        flags = _request_flags(session, command)
        if session.engine.pauses[PAUSED_BY_FAILOVER].mode != PAUSE_NONE and _waits_for_role(session, command, flags):
            return STALLED
        if _ends_transaction(session, command):
            refusal = _route_refusal_of_exec(session)  # it comes before other refusals, because another node may accept it
            if refusal is not None:
                return _send_exec_away(session, command, refusal)
        if _only_listens(session, command):  # a subscriber's error ranks above those about the state of the data
            flags |= FLAG_STALE | FLAG_LOADING

    refusal = cannot_serve(session, command, flags, FROM_CLIENT)
    if refusal is None and (has_modes or session.notes is not None):  # a fence is no mode: any refusal can set one
        refusal = _session_refusal(session, command, flags)
    if refusal is not None:
        return session._reject(command, refusal) if refusal else STALLED

    if has_modes and _joins_transaction(session, command):
        return _queue(session, command, flags)
    return _run(session, command, has_modes)


# ------------------------------------------------------------------------------------------ name and arity

cdef inline bint _names_subcommand(Session session, Command command) noexcept:
    return command.children is not None and session.argc > 1


# Whether this is the row that answers the request.
cdef inline bint _is_resolved(Session session, Command command) noexcept:
    if command is None or _names_subcommand(session, command):
        return False
    return session.argc == command.arity if command.arity > 0 else session.argc >= -command.arity


# Dispatches the request again with its proper row, or refuses it if there is none.
cdef int _resolve(Session session, Command command, bint has_modes) except -1:
    cdef Command proper
    if command is None and _is_router_select(session):
        select_for_router(session)
        return DISPATCHED
    if command is None:
        return _refuse_unknown(session)

    if _names_subcommand(session, command):
        proper = command.children.get(span_bytes(session.argv[1]).lower())
        if proper is None:
            return session._refuse(unknown_subcommand(command, session.argv))
    else:
        proper = with_lease(session.engine, command, session.argv, session.argc)
        if proper is None:
            return session._reject(command, b"ERR wrong number of arguments for '%b' command" % command.name.encode("ascii"))
    return dispatch_command(session, proper, has_modes)


cdef bint _is_router_select(Session session) except -1:
    if session.argc not in (2, 3) or not span_is(session.argv[0], "ROUTER-SELECT"):
        return False
    return type(session) is Session and is_router(session) and session.transaction is None and not session.running_script_or_multi


cdef int _refuse_unknown(Session session) except -1:
    if session.apply_stream or not is_http(session.argv[0]):
        return session._refuse(unknown_command(session.argv, session.argc))
    session.engine.log_http_client(session.address)
    session.closing = True
    session.close_reason = "it speaks HTTP"
    return DISPATCHED


# --------------------------------------------------------------------------------------------- permissions

# Returns False after it has refused the command.
cdef inline bint _authorize(Session session, Command command) except -1:
    return (session.authenticated and not session.user.limited) or _authorize_by_rules(session, command)


cdef bint _authorize_by_rules(Session session, Command command) except -1:
    cdef Engine engine = session.engine
    cdef bint in_transaction = session.transaction is not None
    cdef int database = session.transaction.database if in_transaction and session.transaction.database >= 0 else session.database
    cdef bytes refusal = forbids(session, command, database, in_transaction, session)

    # Patterns may be slow, and no clock is read for a refused, queued or brief command.
    if progress.work_left < 0 and engine.tick_source != NULL and engine.tick_source() >= session.slice_end_ticks:
        session.slice_end_ticks = 0

    if refusal is not None:
        session._reject(command, refusal)
    return refusal is None


# ------------------------------------------------------------------------------------------------ refusals

cdef inline bint _waits_for_disk(Session session, Command command) except -1:
    return session.keyspace.tier is not None and session.keyspace.tier.parks(session, command)


# The node holds its clients until it knows that it may serve (node/cluster/serving.py). Only then is a route or a refusal final.
cdef bint _waits_for_role(Session session, Command command, uint32_t flags) except -1:
    if not is_client(session) or session.running_script_or_multi or flags & (FLAG_PUBSUB | FLAG_WHILE_FAILING_OVER):
        return False
    if session.engine.review_pauses() == PAUSE_NONE:
        return False
    if session.engine.reads_when_down and session.engine.cluster and flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY:
        return False
    return _uses_data(command, flags) or _ends_transaction(session, command)


cdef inline bint _uses_data(Command command, uint32_t flags) noexcept:
    return flags & USES_DATA != 0 or command.first_key > 0


# A script and an EXEC are judged by what they contain.
cdef inline uint32_t _request_flags(Session session, Command command) except? 0:
    if command.flags & RUNS_SCRIPT == RUNS_SCRIPT and session.engine.registry.scripts is not None:
        # Only these cases need the script's own flags. Otherwise its own checks suffice, which saves a lookup.
        if session.readonly_mode or session.transaction is not None or session.engine.pause_mode != PAUSE_NONE:
            return session.engine.registry.scripts.command_flags(session, command)
    if _ends_transaction(session, command):
        return session.transaction.exec_flags(command.flags)
    return command.flags


cdef inline bint _may_publish(Command command) noexcept:
    return command.flags & FLAG_MAY_REPLICATE != 0 and command.flags & (FLAG_PUBSUB | FLAG_MOVABLEKEYS) != 0


# Why this session may not run a command that the node could serve.
cdef inline bytes _session_refusal(Session session, Command command, uint32_t flags):
    fence = None if session.notes is None else session.notes.get("fence")  # routers.pyx
    cdef bytes refusal = None if fence is None else fence.refusal(session, command)
    if refusal is None:
        refusal = overflow_refusal(session, command) if is_on_trial(session) else fence_refusal(session, _may_publish(command))
    if refusal is not None:
        return refusal

    if _only_listens(session, command):
        return (
            b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed"
            b" in this context" % command.name.encode("ascii")
        )
    if session.monitors and flags & (FLAG_WRITE | FLAG_READONLY | FLAG_MAY_REPLICATE):
        return b"ERR Replica can't interact with the keyspace"
    return WAIT if _is_paused(session, command, flags) or _waits_for_channels(session, command) else None


# Whether the node must first learn of the channels that routers withhold (withheld_channels.pyx).
cdef inline bint _waits_for_channels(Session session, Command command) except -1:
    cdef Engine engine = session.engine
    cdef uint32_t flags = command.flags
    if _ends_transaction(session, command) and session.transaction.some_flags & RUNS_SCRIPT:  # a queued function has only one of them
        flags |= FLAG_MAY_REPLICATE
    if not flags & (FLAG_MAY_REPLICATE | FLAG_PUBSUB) or not engine.cluster or session.running_script_or_multi:
        return False
    if not flags & FLAG_MAY_REPLICATE:  # PUBSUB shows the routers' channels at the owner of slot 0
        if engine.slot_owner[0] != engine.self_owner or not command.name.startswith("pubsub|"):
            return False
    elif command.first_key > 0 or command.name == "memcached":  # these may replicate, but use no ordinary channel
        return False
    return engine.observer.pubsub.withheld.holds(session, command.name)


# In RESP2 a subscriber could not tell the replies of most commands from messages.
cdef inline bint _only_listens(Session session, Command command) noexcept:
    cdef bint is_subscriber = session.subscriptions is not None and session.resp == 2
    return is_subscriber and not session.running_script_or_multi and not command.flags & FLAG_WHILE_SUBSCRIBED


cdef inline bint _is_paused(Session session, Command command, uint32_t flags) except -1:
    cdef int pause_mode
    # Never pause inside EXEC. The transaction was admitted as a whole, and its reply has begun.
    if session.engine.pause_mode == PAUSE_NONE or not is_client(session) or session.running_script_or_multi:
        return False

    pause_mode = session.engine.review_pauses()
    if command.flags & FLAG_WHILE_PAUSED:
        return False
    if command.flags & FLAG_WHILE_FAILING_OVER and session.engine.pauses[PAUSED_BY_FAILOVER].mode != PAUSE_NONE:
        return False
    return pause_mode == PAUSE_ALL or (pause_mode == PAUSE_WRITE and _is_write(session, command, flags))


# Whether a pause of writes holds this request. MEMCACHED has the flags of a write, whichever request it wraps.
cdef bint _is_write(Session session, Command command, uint32_t flags) except -1:
    if command.name == "memcached":
        line = span_bytes(span_of(session.argv[1].at, min(session.argv[1].len_bytes, <Py_ssize_t> MEMCACHED_LINE_BYTES)))
        return not is_memcached_read(line)
    return flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0


def is_memcached_read(bytes request not None):
    """Whether a pause of writes lets it pass. A proxy asks too: what only a node held would block a shared connection."""
    return MEMCACHED_READ.match(request, 0, MEMCACHED_LINE_BYTES) is not None


# -------------------------------------------------------------------------------------------- transactions

cdef inline bint _ends_transaction(Session session, Command command) except -1:
    return session.transaction is not None and command.flags & FLAG_NOT_QUEUED != 0 and command.name == "exec"


cdef inline bint _joins_transaction(Session session, Command command) except -1:
    return session.transaction is not None and is_queued(command)


cdef bytes _route_refusal_of_exec(Session session):
    cdef bytes refusal = route_transaction(session, session.transaction, session.route_modes()) if session.engine.cluster else None
    if refusal is None and session.engine.read_only:
        return session.redirection(session.transaction.some_flags, True)
    return refusal


# Unlike `_reject`, it does not wrap the error in EXECABORT, so the client can follow it.
cdef int _send_exec_away(Session session, Command command, bytes refusal) except -1:
    if refusal == WAIT:
        return STALLED
    command.rejected += 1
    fence_slot(session, refusal, session.transaction.slot)
    session.discard_transaction()
    return session._refuse(refusal)


cdef inline bint _uses_all_keys(Command command) except -1:
    return command.flags & FLAG_WHOLE_DATABASE != 0 or command.spec.group == "search"


cdef int _queue(Session session, Command command, uint32_t flags) except -1:
    cdef Py_ssize_t mark = session.out.used_bytes
    cdef bytes refusal = b"ERR Command not allowed inside a transaction" if flags & FLAG_NO_MULTI else _queueing_refusal(session, command)
    if refusal is not None:
        return session._reject(command, refusal)

    if session._queues():
        if session.engine.cluster and session.first_key_index > 0:
            session.transaction.note_slot(<int> session.first_key.slot)
        elif session.engine.cluster and session.key_prefix is not None and _uses_all_keys(command):
            session.transaction.note_slot(<int> session.key_prefix.slot)  # only the owner of a whole database has them
        session.transaction.queue(session.arguments(), flags)
    if command.databases == DATABASES_SELECT:
        session.transaction.note_select(session.argv[1], session.engine.usable_databases)

    session.reply_simple("QUEUED")
    return session.mute(mark)


# Arguments that can never fit abort a transaction. Whether others fit depends on the commands before them.
cdef bytes _queueing_refusal(Session session, Command command):
    cdef Py_ssize_t given_bytes = 0
    cdef int index
    if command.flags & (FLAG_DENYOOM | FLAG_HASHES) != FLAG_DENYOOM:
        return None
    for index in range(1, session.argc):
        given_bytes += session.argv[index].len_bytes
    return session.engine.evictor.size_refusal(given_bytes, 0, 0)


# ------------------------------------------------------------------------------------------------ the call

cdef inline int _run(Session session, Command command, bint has_modes) except -1:
    cdef Py_ssize_t mark = session.out.used_bytes  # not before the checks, because an eviction may have pushed an invalidation
    session.command_count += 1
    session.call(command)

    if has_modes:
        if session.asking and command.name != "asking":
            session._end_asking()
        if session.reply_mode != REPLIES_ON and not session.running_script_or_multi and not session.blocked:
            session.mute(mark)
        if session.notes is not None and not session.running_script_or_multi and not session.blocked and awaits_vote(session, mark):
            return DISPATCHED

    if session.engine.gate.written > session.engine.gate.committed and not session.running_script_or_multi:
        session.hold_reply(mark, session.engine.gate.written)
    return DISPATCHED


# ---------------------------------------------------------------------------- during another request's halt

cdef int _dispatch_in_halt(Session session, Command command) except -1:
    cdef Command judged = _judged_in_halt(session, command)
    cdef bint is_busy = session.engine.busy_error is not None and not judged.flags & FLAG_ALLOW_BUSY
    if not is_busy and _must_wait(session, judged):
        return session.wait_for_halt()
    if not _authorize(session, command):
        return DISPATCHED
    if is_busy:
        return session._reject(command, session.engine.busy_error)
    return _answer_while_halted(session, command)


# The command whose flags apply. A router logs a client in with GRAPEVINE ACT-AS, and that client must be able to end a script too.
cdef Command _judged_in_halt(Session session, Command command):
    if command.name == "grapevine" and span_is(session.argv[1], "ACT-AS"):
        return session.engine.registry.get("auth")
    return command


# Whether this command waits for the end of the halt.
cdef bint _must_wait(Session session, Command command) except -1:
    cdef Py_ssize_t request_bytes = 0
    cdef int index
    if not command.flags & FLAG_WHILE_HALTED or (session.engine.loading and not command.flags & FLAG_LOADING):
        return True
    if session.argc > 2 and span_is(session.argv[1], "ROUTER") and span_is(session.argv[2], "OFFER"):  # this HELLO compiles a script
        return True
    # The halted request may be sending to these clients.
    if session.subscriptions is not None or session.monitors or not is_client(session):
        return True
    # Some libraries track on every connection. They must be able to end a script, but RESET would change whom it notifies.
    if session.tracking is not None and (session.engine.busy_error is None or command.name == "reset"):
        return True
    for index in range(session.argc):
        request_bytes += session.argv[index].len_bytes + 1
    return request_bytes > WHILE_HALTED_BYTES_MAX or _joins_transaction(session, command)


# It bypasses `call`, which evicts, times, propagates and notifies with state that belongs to the halted request.
cdef int _answer_while_halted(Session session, Command command) except -1:
    cdef Py_ssize_t mark = session.out.used_bytes
    session.command, session.call_mark = command, mark
    session.command_count += 1
    session.engine.commands_in_halt += 1
    command.calls += 1
    session.run_function(command)
    session._end_asking()
    if session.reply_mode != REPLIES_ON and not session.blocked:
        session.mute(mark)
    return DISPATCHED
