# Finds the command of a router's client. Each caller gets a copy, because the compiler does not inline a function with two callers.
from cpython.object cimport PyObject

from node.engine.memory.span cimport Span, span_bytes
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.authorization cimport must_log_in
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.leases cimport with_lease
from node.engine.requests.overflow cimport is_on_trial
from node.engine.requests.registry cimport FLAG_NO_AUTH, Command
from node.engine.requests.replies cimport REPLIES_ON
from node.engine.requests.resp cimport PARSE_DONE, parser_restart, parser_step
from node.engine.requests.session cimport Session


# The row of the request in argv; None if the request is malformed, or needs a login first.
cdef inline Command find_command(Session client):
    cdef Command command
    cdef void *found = client.engine.registry.find(client.argv[0]) if client.engine.renamed is None else client.find_renamed()
    if found == NULL:
        return None
    command = <Command> <PyObject *> found
    if command.children is not None and client.argc > 1:
        command = command.children.get(span_bytes(client.argv[1]).lower())
        if command is None:
            return None
    if 0 < command.arity < client.argc:
        command = with_lease(client.engine, command, client.argv, client.argc) or command
    if (command.arity > 0 and client.argc != command.arity) or client.argc < -command.arity:
        return None
    return None if must_log_in(client) and not command.flags & FLAG_NO_AUTH else command


# Whether the requests behind the one in argv may be taken together with it, because nothing judges or shows them one by one.
cdef inline bint takes_runs(Pipeline client) except -1:
    if client.is_redirected or client.parser.arrived.used_bytes > 0 or client.reply_mode != REPLIES_ON or client.lead is not None:
        return False
    if client.user.rate_limit is not None or is_on_trial(client):
        return False
    return client.engine.pause_mode == PAUSE_NONE and not client.engine.calls_observed


# Parses the first request of `input` into argv, and returns its row. None also if it is incomplete, or longer than `len_bytes_max`.
cdef inline Command next_command(Session client, Span input, Py_ssize_t len_bytes_max):
    input.len_bytes = min(input.len_bytes, len_bytes_max)
    parser_restart(&client.parser)
    if input.len_bytes <= 0 or parser_step(&client.parser, input, &client.engine.limits) != PARSE_DONE:
        return None

    client.argv = client.parser.argv + client.parser.argv_base
    client.argc = <int> client.parser.argc
    return find_command(client)
