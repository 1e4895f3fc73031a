"""Splits a command with keys in several slots into one request per key, and joins the replies when the last one arrives."""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.structures.whole_databases cimport named_database
from node.engine.memory.buf cimport buf_append, buf_append_span
from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64
from node.engine.proxy.backends cimport Backend
from node.engine.proxy.checks cimport refusal_of
from node.engine.proxy.pipeline cimport ROUTING_PAIRS, ROUTING_SUM, TAKEN, WAITS, Pipeline, Request
from node.engine.requests.authorization cimport permits
from node.engine.requests.key_positions cimport find_keys
from node.engine.requests.registry cimport FLAG_READONLY, FLAG_WRITE, Command
from node.engine.requests.replies cimport REPLIES_ON, REPLIES_SKIP
from node.engine.requests.resp cimport resp_bulk, resp_prefixed

from node.engine.requests.databases import name_refusal


# The position after the last key and its value. `keys.last` of MSET is that of the value.
cdef inline int _groups_end(KeyPositions keys) noexcept:
    return keys.last - (keys.last - keys.first) % keys.step + keys.step


cdef bint needs_all_keys(Pipeline client, Command command) except -1:
    """Whether the command in argv has a condition about all its keys, which no node sees."""
    cdef KeyPositions keys
    cdef int index
    find_keys(command, client.argv, client.argc, &keys)
    for index in range(_groups_end(keys), client.argc if command.flags & FLAG_WRITE else 0):
        if span_is(client.argv[index], "NX") or span_is(client.argv[index], "XX"):
            return True
    return False


cdef int split(Pipeline client, Command command, int routing) except -1:
    """Splits a command into one request per key, or per key-value pair."""
    cdef bint reads = command.flags & (FLAG_READONLY | FLAG_WRITE) == FLAG_READONLY and client.node_watch is None
    cdef KeyPositions keys
    find_keys(command, client.argv, client.argc, &keys)

    # A node would refuse only some parts.
    cdef bint is_forbidden = client.user.limited and not permits(client, command, client.database)
    cdef bytes refusal = None if reads else _refusal_of_keys(client, command, keys)
    if (is_forbidden or refusal is not None) and client.first != client.next:
        return client._wait_for_replies(0)
    if is_forbidden:
        refusal = refusal_of(client, command, False) or refusal
    if refusal is not None:
        client._reject(command, refusal)
        return TAKEN

    client.command = command  # for `keep_part`
    cdef int outcome = send_parts(client, keys, reads, routing)
    return client._count(command) if outcome == TAKEN else outcome


cdef bytes _refusal_of_keys(Pipeline client, Command command, KeyPositions keys):
    if _groups_end(keys) > client.argc:
        return b"ERR wrong number of arguments for '%b' command" % command.name.encode()

    cdef int index = keys.first
    while index <= keys.last:
        if named_database(client.argv[index]) >= 0:
            refusal = name_refusal(client, span_bytes(client.argv[index]))
            if refusal is not None:
                return refusal
        index += keys.step
    return None


cdef int send_parts(Pipeline client, KeyPositions keys, bint reads, int routing) except -1:
    """Sends each of these keys, with its value if it has one, as a separate request."""
    cdef int count = (keys.last - keys.first) // keys.step + 1
    cdef int index
    cdef int slot
    cdef Backend backend
    cdef Request *request
    cdef uint64_t head = client.next
    for index in range(count):  # send all parts or none, because a waiting part would hold up the requests behind it
        slot = <int> slot_of_span(client.argv[keys.first + index * keys.step])
        if client.pool.bypasses is not None and client._choose_connection(slot, not reads) == WAITS:
            return WAITS
        backend = client.pool.find(slot, reads, client)
        if backend is None or backend.is_full():
            return client._wait_for_room(slot)
    for index in range(count):
        slot = <int> slot_of_span(client.argv[keys.first + index * keys.step])
        if not reads and client.pool.hot is not None:
            client.pool.hot.wrote(slot)
        request = client._begin(slot, reads)
        request.back = <uint32_t> index
        request.join = <uint8_t> routing
        if client.lead is not None:
            client._keep_lead(request)
        client._keep_part(keys.first + index * keys.step, keys.step)
        request.len_bytes = <Py_ssize_t> (client.kept_from + client.kept.used_bytes - request.at_bytes)
    request = &client.requests[head & (client.room - 1)]
    request.parts = <uint32_t> count
    request.missing = <uint32_t> count
    for index in range(count):
        request = &client.requests[(head + <uint64_t> index) & (client.room - 1)]
        client._hand_over(head + <uint64_t> index, client.pool.find(request.slot, reads, client))
    client.lead = None
    if client.reply_mode == REPLIES_SKIP:
        client.reply_mode = REPLIES_ON
    return TAKEN


cdef int keep_part(Pipeline client, int first, int words) except -1:
    """Appends the request for the key argv[first] to `kept`."""
    cdef KeyPositions keys
    find_keys(client.command, client.argv, client.argc, &keys)
    cdef int options_at = _groups_end(keys)

    resp_prefixed(&client.kept, 42, keys.first + words + client.argc - options_at)
    resp_bulk(&client.kept, client.argv[0])
    if keys.first > 1:  # the number of keys
        resp_bulk(&client.kept, span_of(b"1", 1))
    client._keep_words(first, words)
    return client._keep_words(options_at, client.argc - options_at)


cdef int write_joined(Pipeline client, Request *head) except -1:
    """Joins the replies to a split command's parts. If any is an error, the first error is the reply."""
    cdef Request *request
    cdef Span reply
    cdef uint32_t index
    cdef int64_t number = 0
    cdef int64_t total = 0
    for index in range(head.parts):
        request = &client.requests[(client.first + index) & (client.room - 1)]
        reply = span_of(client.early.data + request.reply_at, request.reply_bytes)
        if reply.at[0] == 45:
            client._count_error(span_bytes(reply))
            return buf_append_span(&client.out, reply)
        if head.join == ROUTING_SUM and span_to_int64(span_of(reply.at + 1, reply.len_bytes - 3), &number):
            total += number
    if head.join == ROUTING_PAIRS:
        return buf_append(&client.out, client.early.data + head.reply_at, head.reply_bytes)
    if head.join == ROUTING_SUM:
        return resp_prefixed(&client.out, 58, total)
    resp_prefixed(&client.out, 42, head.parts)
    for index in range(head.parts):
        request = &client.requests[(client.first + index) & (client.room - 1)]
        buf_append(&client.out, client.early.data + request.reply_at + 4, request.reply_bytes - 4)  # without *1
    return 0
