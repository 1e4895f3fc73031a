"""The replies that the router knows without a node, for commands that otherwise run alone.

    WAIT again, without a write in between     the last count, if this request had arrived by then
    a question about tracking, or a setting    what Python has answered before (router/proxy/connection_commands.py)
    that is in force already

Rejected: 0 for a WAIT for no copy right behind a write. That write may change nothing, and Redis then counts all its replicas.
"""


cdef bytes known_reply(Pipeline client, Command command):
    """The encoded reply to the command in argv; None if it is not known."""
    if client.lead is not None or client.is_redirected:
        return None

    rule = command.spec.proxy
    if rule == "connection":
        return client.pool.answers.get(tuple(client.arguments()))
    return _repeated_count(client) if rule == "written_shards" else None


cdef bytes _repeated_count(Pipeline client):
    if client.last_count is None or client.written[0] | client.written[1] | client.written[2] | client.written[3]:
        return None

    words, reply, input_bytes = client.last_count
    return reply if input_bytes == client.input_bytes and words == client.arguments() else None
