"""Checks a session's command, and runs or queues it.

The order of the checks is Redis's (processCommand in its server.c), because clients see which error
comes first: name, arity, permissions, route, refusals (replicas, role, loading), pause, then the call. admission.pxd has the
checks that scripts and woken commands share.
"""

from libc.stdint cimport uint32_t

from node.engine.memory.span cimport span_bytes, span_of
from node.engine.requests.admission cimport FROM_CLIENT, cannot_serve
from node.engine.requests.authorization cimport forbids
from node.engine.requests.engine cimport PAUSE_ALL, PAUSE_WRITE, PAUSED_BY_FAILOVER, Engine
from node.engine.requests.leases cimport with_lease
from node.engine.requests.registry cimport (
    DATABASES_SELECT,
    FLAG_ALLOW_BUSY,
    FLAG_DENYOOM,
    FLAG_HASHES,
    FLAG_LOADING,
    FLAG_MAY_REPLICATE,
    FLAG_MOVABLEKEYS,
    FLAG_NO_MULTI,
    FLAG_READONLY,
    FLAG_STALE,
    FLAG_WHILE_HALTED,
    FLAG_WRITE,
    Command,
    is_http,
    unknown_command,
    unknown_subcommand,
)
from node.engine.requests.routers cimport fence_refusal
from node.engine.requests.routing cimport route_transaction
from node.engine.requests.transaction cimport is_queued

import re

cdef enum:
    RUNS_SCRIPT = FLAG_MAY_REPLICATE | FLAG_MOVABLEKEYS  # EVAL, EVALSHA and FCALL have both
    WHILE_HALTED_BYTES_MAX = 4096  # a larger request could be long work itself
    MEMCACHED_LINE_BYTES = 1024  # enough for an `mg` with all its flags

# In RESP2 a client could not tell other replies from messages.
cdef frozenset WHILE_SUBSCRIBED = frozenset(
    (
        "ping", "subscribe", "unsubscribe", "psubscribe", "punsubscribe", "ssubscribe", "sunsubscribe", "quit", "reset",
    )
)

# `get`, `gets`, `bget`, an `mg` that neither touches nor creates its item, and the four gets of the binary protocol.
cdef object MEMCACHED_READ = re.compile(rb" *(gets? |bget |mg +[^ \n]+( +[^TN \n][^ \n]*)* *\n)|\x80[\x00\x09\x0c\x0d]")


# Whether a pause of writes holds this request. MEMCACHED has the flags of a write, whichever request it wraps.
cdef bint _is_write(Session session, Command command, uint32_t flags) except -1:
    if command.name == "memcached":
        line = span_bytes(span_of(session.argv[1].at, min(session.argv[1].len_bytes, <Py_ssize_t> MEMCACHED_LINE_BYTES)))
        return MEMCACHED_READ.match(line) is None
    return flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) != 0


# During a halt: whether this command waits for its end. The others run or get BUSY.
cdef bint _must_wait(Session session, Command command) except -1:
    cdef Py_ssize_t request_bytes = 0
    cdef int index
    if session.engine.busy_error is not None and not command.flags & FLAG_ALLOW_BUSY:
        return False
    if not command.flags & FLAG_WHILE_HALTED or (session.engine.loading and not command.flags & FLAG_LOADING):
        return True
    # The halted request may be sending to these clients.
    if session.subscriptions is not None or session.monitors or session.is_replica:
        return True
    # Some libraries track on every connection. They must be able to end a script, but RESET would change whom it notifies.
    if session.tracking is not None and (session.engine.busy_error is None or command.name == "reset"):
        return True
    for index in range(session.argc):
        request_bytes += session.argv[index].len_bytes + 1
    return request_bytes > WHILE_HALTED_BYTES_MAX or (session.transaction is not None and is_queued(command))


# It bypasses `call`, which evicts, times, propagates and notifies with state that belongs to the halted request.
cdef int _answer_while_halted(Session session, Command command) except -1:
    cdef Py_ssize_t mark = session.out.used_bytes
    if session.engine.busy_error is not None and not command.flags & FLAG_ALLOW_BUSY:
        return session._reject(command, session.engine.busy_error)
    session.command, session.call_mark = command, mark
    session.command_count += 1
    session.engine.commands_in_halt += 1
    command.calls += 1
    session.run_function(command)
    session._end_asking()
    if session.reply_mode != REPLIES_ON and not session.blocked:
        session.mute(mark)
    return DISPATCHED


# Arguments that can never fit abort a transaction. Whether others fit depends on the commands before them.
cdef bytes _queueing_refusal(Session session, Command command):
    cdef Py_ssize_t given_bytes = 0
    cdef int index
    if command.flags & (FLAG_DENYOOM | FLAG_HASHES) != FLAG_DENYOOM:
        return None
    for index in range(1, session.argc):
        given_bytes += session.argv[index].len_bytes
    return session.engine.evictor.size_refusal(given_bytes, 0, 0)


# Every request passes `forbids` and `cannot_serve`, with or without modes.
cdef int dispatch_command(Session session, Command command, bint has_modes) except -1:
    cdef Engine engine = session.engine
    cdef Py_ssize_t mark
    cdef uint32_t flags
    cdef int pause_mode
    cdef int database
    cdef bint only_listens = False
    cdef bytes refusal
    if command is None:
        if is_http(session.argv[0]) and not session.apply_stream:
            engine.log_http_client(session.address)
            session.closing = True
            session.close_reason = "it speaks HTTP"
            return DISPATCHED
        return session._refuse(unknown_command(session.argv, session.argc))
    if command.children is not None and session.argc > 1:
        child = command.children.get(span_bytes(session.argv[1]).lower())
        if child is None:
            return session._refuse(unknown_subcommand(command, session.argv))
        command = child
    if (command.arity > 0 and session.argc != command.arity) or session.argc < -command.arity:
        leasing = with_lease(engine, command, session.argv, session.argc)
        if leasing is None:
            return session._reject(
                command, b"ERR wrong number of arguments for '%b' command" % command.name.encode("ascii")
            )
        command = leasing
    flags = command.flags
    session.active_ms = engine.monotonic_ms

    if has_modes:
        if session.apply_stream:
            session.applied.call(session, command)
            return DISPATCHED
        if progress.halted and _must_wait(session, command):
            return session.wait_for_halt()

    if session.user.limited or not session.authenticated:
        database = session.database if session.transaction is None or session.transaction.database < 0 else session.transaction.database
        refusal = forbids(session, command, database, session.transaction is not None, session)
        if progress.work_left < 0 and engine.tick_source != NULL and engine.tick_source() >= session.slice_end_ticks:
            session.slice_end_ticks = 0  # patterns may be slow, and no clock is read for a refused, queued or brief command
        if refusal is not None:
            return session._reject(command, refusal)
    if has_modes:
        if progress.halted:
            return _answer_while_halted(session, command)
        if session.keyspace.tier is not None and session.keyspace.tier.parks(session, command):
            return STALLED
        if flags & RUNS_SCRIPT == RUNS_SCRIPT and engine.registry.scripts is not None:
            # Only these cases need the script's own flags. Otherwise its own checks suffice, which saves a lookup.
            if session.readonly_mode or session.transaction is not None or engine.pause_mode != PAUSE_NONE:
                flags = engine.registry.scripts.command_flags(session, command)
        if session.transaction is not None and command.name == "exec":
            flags = session.transaction.exec_flags(flags)
            refusal = route_transaction(session, session.transaction, session.route_modes()) if engine.cluster else None
            if engine.read_only and refusal is None:
                refusal = session.redirection(session.transaction.some_flags, True)
            if refusal is not None and not refusal:
                return STALLED
            if refusal is not None:  # routing errors come before other refusals, because another node may accept it
                command.rejected += 1
                session.discard_transaction()
                return session._refuse(refusal)
        only_listens = (
            session.subscriptions is not None and session.resp == 2 and not session.running_script_or_multi
            and command.name not in WHILE_SUBSCRIBED
        )
    # A subscriber's error ranks above those about the state of the data.
    refusal = cannot_serve(session, command, flags | FLAG_STALE | FLAG_LOADING if only_listens else flags, FROM_CLIENT)
    if session.notes is not None and refusal is None:  # no mode: the refusal of any command can set a fence
        refusal = fence_refusal(session)
    if refusal is not None:
        return session._reject(command, refusal) if refusal else STALLED
    mark = session.out.used_bytes  # not earlier, because an eviction may have pushed an invalidation
    if has_modes:
        if only_listens:
            return session._reject(
                command,
                b"ERR Can't execute '%b': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed"
                b" in this context" % command.name.encode("ascii"),
            )
        if session.monitors and flags & (FLAG_WRITE | FLAG_READONLY | FLAG_MAY_REPLICATE):
            return session._reject(command, b"ERR Replica can't interact with the keyspace")
        # Never pause inside EXEC. The transaction was admitted as a whole, and its reply has begun.
        if engine.pause_mode != PAUSE_NONE and not session.is_replica and not session.running_script_or_multi:
            pause_mode = engine.review_pauses()
            if pause_mode == PAUSE_ALL or (pause_mode == PAUSE_WRITE and _is_write(session, command, flags)):
                # Two commands bypass a failover pause. The old primary uses ROLE to learn that we know of our promotion.
                # INVALIDATED must pass because two paused primaries may be requesting each other's invalidations.
                if command.name != "client|unpause" and (
                    (command.name != "role" and command.name != "invalidated")
                    or engine.pauses[PAUSED_BY_FAILOVER].mode == PAUSE_NONE
                ):
                    return STALLED
        if session.transaction is not None:
            if is_queued(command):
                if flags & FLAG_NO_MULTI:
                    return session._reject(command, b"ERR Command not allowed inside a transaction")
                refusal = _queueing_refusal(session, command)
                if refusal is not None:
                    return session._reject(command, refusal)
                if session._queues():
                    if engine.cluster and session.first_key_index > 0:
                        session.transaction.note_slot(<int> session.first_key.slot)
                    session.transaction.queue(session.arguments(), flags)
                if command.databases == DATABASES_SELECT:
                    session.transaction.note_select(session.argv[1], engine.usable_databases)
                session.reply_simple("QUEUED")
                return session.mute(mark)
    session.command_count += 1
    session.call(command)
    if has_modes:
        if session.asking and command.name != "asking":
            session._end_asking()
        if session.reply_mode != REPLIES_ON and not session.running_script_or_multi and not session.blocked:
            session.mute(mark)
    if engine.gate.written > engine.gate.committed and not session.running_script_or_multi:
        session.hold_reply(mark, engine.gate.written)
    return DISPATCHED
