"""The replies that the router knows without a node, for commands that otherwise run alone.

    WAIT again, without a write in between     the last count, if this request had arrived before that was asked for
    HELLO that changes nothing                 the router's own reply
    a question about tracking, or a setting    what Python has answered before (router/proxy/connection_commands.py)
    that is in force already

Pipeline.last_answer lasts for one turn of its client, and not beyond a command that runs alone. So no wait can outdate it.

Rejected: 0 for a WAIT for no copy right behind a write. That write may change nothing, and Redis then counts all its replicas.
"""

from node.engine.memory.span cimport span_is
from node.engine.proxy.tracking_switch cimport is_paused
from node.engine.requests.authorization cimport must_log_in


cdef bytes known_reply(Pipeline client, Command command):
    """The encoded reply to the command in argv; None if it is not known."""
    if client.lead is not None or client.is_redirected:
        return None

    rule = command.spec.proxy
    if rule == "connection":
        return None if is_paused(client) else client.pool.answers.get(tuple(client.arguments()))
    if rule == "written_shards":
        return None if client.written[0] | client.written[1] | client.written[2] | client.written[3] else _repeated(client)
    return _greeting(client, command) if command.name == "hello" else None


cdef bytes _repeated(Pipeline client):
    if client.last_answer is None:
        return None

    words, reply, input_bytes = client.last_answer
    return reply if input_bytes == client.input_bytes and words == client.arguments() else None


cdef bytes _greeting(Pipeline client, Command command):
    cdef const char *protocol = "2"
    if client.resp == 3:
        protocol = "3"
    if must_log_in(client) or client.argc > 2 or (client.argc == 2 and not span_is(client.argv[1], protocol)):
        return None

    cdef bytes reply = _repeated(client)
    if reply is None:
        words = client.arguments()
        reply = client.encoded(command.spec.handler(client, words))
        client.last_answer = words, reply, client.input_bytes
    return reply
