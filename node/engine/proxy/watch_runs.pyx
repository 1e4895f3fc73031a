"""A WATCH needs a connection of its own only while its client thinks. One whose end has arrived with it joins the pipeline.

Its *run* reaches to that end, and has only plain commands for its slot.

    it ends with UNWATCH or DISCARD    the watch can decide nothing, so the router answers WATCH
    it ends with EXEC                  the run goes to the shared connection without a gap, so the watch meets no other client

The node breaks a watch that it has refused, and ROUTER-TRY behind the run ends it in any case (requests/router_tries.pyx). Neither
WATCH nor its transaction is resent: if that has not run, it fails as if a key had changed (router/proxy/retries.py).
"""

from libc.stdint cimport uint32_t

from node.engine.memory.buf cimport buf_append_span
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.checks cimport is_permitted, slot_of_keys
from node.engine.proxy.lookup cimport next_command, takes_runs
from node.engine.proxy.pipeline cimport ALONE, ROUTING_EXEC, ROUTING_WATCH, TAKEN, WAITS, Request, routing_of
from node.engine.proxy.publishing cimport note_unanswered, note_write
from node.engine.proxy.request_sizes cimport UNCHECKED_BYTES
from node.engine.proxy.tried_pops cimport end_run, is_plain, may_send_run, only_reads, run_backend, send_tried
from node.engine.requests.metering cimport count_request
from node.engine.requests.registry cimport FLAG_NEEDS_ROUTER, FLAG_NO_MULTI

cdef enum:
    RUN_COUNT_MAX = 128  # requests. A run does not heed its client's window

cdef enum End:
    OPEN  # it has not arrived, or another kind of request comes first
    DROPPED
    EXECUTED


cdef int try_watch_run(Pipeline client, Publisher *publisher, Command command, Span input, Py_ssize_t *taken_bytes) except -1:
    """For the WATCH in argv, which begins `input`. Returns TAKEN, WAITS or ALONE. Sets `taken_bytes` if it has taken the whole run."""
    cdef int slot = slot_of_keys(client, command) if _may_join(client, command) else -1
    if slot < 0:
        return ALONE
    if client.node_watch is not None:
        return _confirm(client, command) if _is_in_force(client) else ALONE
    if client.parser.at_bytes == input.len_bytes:
        return ALONE

    cdef End end = _find_end(client, slot, input)
    next_command(client, input, UNCHECKED_BYTES)  # argv has the WATCH again
    if end == DROPPED:
        return _confirm(client, command)

    cdef Backend backend = run_backend(client, slot) if end == EXECUTED and may_send_run(client) else None
    if backend is None:
        return ALONE
    if client._may_ask() == WAITS:
        return WAITS

    try:
        taken_bytes[0] = _send_run(client, publisher, backend, command, slot, input)
    except BaseException:
        client.closing = True  # a part of its input is sent, and would be taken again
        backend.drop("its node may be watching keys")
        raise
    return TAKEN


cdef bint _may_join(Pipeline client, Command command) except -1:
    if client.transaction is not None or client.watches_alone or client.listens or client.parser.at_bytes > UNCHECKED_BYTES:
        return False
    return takes_runs(client) and client._may_answer_ahead() and is_permitted(client, command)


# Whether the client watches all keys in argv already.
cdef bint _is_in_force(Pipeline client) except -1:
    cdef int index
    for index in range(1, client.argc):
        if span_bytes(client.argv[index]) not in client.node_watch.keys:
            return False
    return client.node_watch.pool is client.pool


cdef int _confirm(Pipeline client, Command command) except -1:
    cdef Py_ssize_t mark = client.out.used_bytes
    client.reply_ok()
    client._keep_in_turn(mark)
    return client._count(command)


cdef inline Command _command_at(Pipeline client, Span input, Py_ssize_t at_bytes):
    return next_command(client, span_of(input.at + at_bytes, input.len_bytes - at_bytes), UNCHECKED_BYTES - at_bytes)


cdef End _find_end(Pipeline client, int slot, Span input) except *:
    cdef Py_ssize_t at_bytes = client.parser.at_bytes
    cdef int queued_count = -1  # before MULTI
    cdef Command command
    for _ in range(RUN_COUNT_MAX):
        command = _command_at(client, input, at_bytes)
        if command is None or input.at[at_bytes] != c"*" or not is_permitted(client, command):  # a node gets no inline command
            return OPEN
        at_bytes += client.parser.at_bytes

        if command.first_key > 0:
            if not _belongs(client, command, slot, queued_count >= 0):
                return OPEN
            queued_count += queued_count >= 0
        elif command.name == "multi" and queued_count < 0:
            queued_count = 0
        elif command.name == ("unwatch" if queued_count < 0 else "discard"):
            return DROPPED
        else:
            return EXECUTED if queued_count > 0 and routing_of(client.pool, command) == ROUTING_EXEC else OPEN
    return OPEN


# Whether the command in argv, which has keys, may be in the run.
cdef bint _belongs(Pipeline client, Command command, int slot, bint is_queued) except -1:
    cdef int routing = routing_of(client.pool, command)
    if is_queued and command.flags & (FLAG_NO_MULTI | FLAG_NEEDS_ROUTER):
        return False
    return (is_plain(command, routing) or (routing == ROUTING_WATCH and not is_queued)) and slot_of_keys(client, command) == slot


# Returns the length of the run.
cdef Py_ssize_t _send_run(Pipeline client, Publisher *publisher, Backend backend, Command command, int slot, Span input) except -1:
    cdef Py_ssize_t at_bytes = 0
    while command.first_key > 0:  # up to MULTI
        _send_ahead(client, publisher, backend, command, slot, span_of(input.at + at_bytes, client.parser.at_bytes))
        at_bytes += client.parser.at_bytes
        command = _count_next(client, command, input, at_bytes)

    cdef Py_ssize_t start_bytes = at_bytes
    cdef Py_ssize_t mark = client.out.used_bytes
    cdef uint32_t lead_count = 0
    while routing_of(client.pool, command) != ROUTING_EXEC:
        client.reply_simple(<const char *> "QUEUED" if lead_count else <const char *> "OK")
        lead_count += 1
        at_bytes += client.parser.at_bytes
        command = _count_next(client, command, input, at_bytes)
    client._keep_in_turn(mark)

    at_bytes += client.parser.at_bytes
    _send_transaction(client, backend, slot, span_of(input.at + start_bytes, at_bytes - start_bytes), lead_count)
    note_unanswered(client, &publisher.writes, slot)
    client._count(command)
    end_run(backend)
    return at_bytes


# Counts a command, and parses the one behind it. The caller of `try_watch_run` meters the first.
cdef Command _count_next(Pipeline client, Command command, Span input, Py_ssize_t at_bytes):
    client._count(command)
    count_request(client)
    return _command_at(client, input, at_bytes)


cdef int _send_ahead(Pipeline client, Publisher *publisher, Backend backend, Command command, int slot, Span raw) except -1:
    if routing_of(client.pool, command) == ROUTING_WATCH:
        send_tried(client, backend, slot, True, raw).is_watched = True
        return 0

    client._send_to(backend, slot, only_reads(command), raw)
    return note_write(client, publisher, command, slot)


cdef int _send_transaction(Pipeline client, Backend backend, int slot, Span raw, uint32_t lead_count) except -1:
    cdef Request *request = client._begin(slot, False)
    buf_append_span(&client.kept, raw)
    request.len_bytes = raw.len_bytes
    request.lead_count = lead_count
    request.is_watched = True

    if client.pool.hot is not None:
        client.pool.hot.wrote(slot)
    return client._hand_over(client.next - 1, backend)
