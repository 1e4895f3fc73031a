"""The replies that the router knows without a node, for commands that otherwise run alone.

    WAIT for no copy, right behind a write     no replica has confirmed that write yet, as in Redis
    WAIT again, without a write in between     the last count, if this request had arrived by then
    a question about tracking, or a setting    what Python has answered before (router/proxy/connection_commands.py)
    that is in force already
"""

from libc.stdint cimport int64_t

from node.engine.memory.span cimport span_is, span_to_int64

cdef int64_t TIMEOUT_MS_MAX = 10**12  # the node judges a larger one


cdef bytes known_reply(Pipeline client, Publisher *publisher, Command command):
    """The encoded reply to the command in argv; None if it is not known."""
    if client.lead is not None or client.is_redirected:
        return None

    rule = command.spec.proxy
    if rule == "connection":
        return client.pool.answers.get(tuple(client.arguments()))
    if rule != "written_shards":
        return None

    if publisher.writes.end > client.first and _wants_no_copy(client):
        return b":0\r\n" if client.argc == 3 else b"*2\r\n:0\r\n:0\r\n"
    return _repeated_count(client)


cdef bint _wants_no_copy(Pipeline client) noexcept:
    cdef int64_t timeout_ms = 0
    cdef int index
    for index in range(1, client.argc - 1):
        if not span_is(client.argv[index], "0"):
            return False
    return span_to_int64(client.argv[client.argc - 1], &timeout_ms) and 0 <= timeout_ms <= TIMEOUT_MS_MAX


cdef bytes _repeated_count(Pipeline client):
    if client.last_count is None or client.written[0] | client.written[1] | client.written[2] | client.written[3]:
        return None

    words, reply, input_bytes = client.last_count
    return reply if input_bytes == client.input_bytes and words == client.arguments() else None
