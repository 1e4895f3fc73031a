# Finds the command of a router's client. Each caller gets a copy, because the compiler does not inline a function with two callers.
from cpython.object cimport PyObject

from node.engine.memory.span cimport span_bytes
from node.engine.requests.authorization cimport must_log_in
from node.engine.requests.leases cimport with_lease
from node.engine.requests.registry cimport FLAG_NO_AUTH, Command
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
