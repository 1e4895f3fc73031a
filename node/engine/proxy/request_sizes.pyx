"""Refuses a request that is too large for the router, before it is copied, split or turned into Python objects.

The router has the nodes' limits on arguments (requests/request_limits.py). It also needs the memory for its own work, and in a shared
container the memory in which the node receives the request. A node that lacked that would close a connection of many clients.
"""

from cpython.object cimport PyObject

from node.engine.proxy.checks cimport slot_of_keys
from node.engine.proxy.pipeline cimport (
    ROUTING_MERGED,
    ROUTING_ONE,
    ROUTING_PAIRS,
    ROUTING_SCRIPT,
    ROUTING_SUM,
    ROUTING_VALUES,
    routing_of,
)
from node.engine.requests.resp cimport Arrived
from node.engine.requests.transaction cimport SEVERAL_SLOTS

from node.engine.memory.resident import may_take
from node.engine.requests.request_limits import NO_ROOM, size_refusal

cdef enum:
    SMALL_COUNT = 1024
    SMALL_BYTES = 1 << 20  # the reserve of memory-limit holds a request within both

# The memory for one argument, besides its bytes.
cdef enum:
    FRAME_BYTES = 8  # in each copy of the request
    PARSED_BYTES = 32  # in a node's lists of arguments
    SPLIT_BYTES = 320  # a request of its own, and that one's reply
    IN_PYTHON_BYTES = 320
    SUBSCRIPTION_BYTES = 1400
    SHARED_SUBSCRIPTION_BYTES = 800  # at a primary and its replica

cdef tuple SUBSCRIBING = ("subscribe", "psubscribe", "ssubscribe")


cdef bytes refusal_of_size(Pipeline client, Command command):
    cdef Py_ssize_t largest_bytes = 0, total_bytes = 0
    cdef int index
    for index in range(client.argc):
        largest_bytes = max(largest_bytes, client.argv[index].len_bytes)
        total_bytes += client.argv[index].len_bytes
    if client.argc <= SMALL_COUNT and total_bytes <= SMALL_BYTES:
        return None

    cdef int routing = routing_of(client.pool, command)
    cdef bint has_parts = routing in (ROUTING_VALUES, ROUTING_SUM, ROUTING_PAIRS, ROUTING_MERGED)
    cdef bint is_split = has_parts and slot_of_keys(client, command) == SEVERAL_SLOTS
    cdef bint is_forwarded = routing in (ROUTING_ONE, ROUTING_SCRIPT) or (has_parts and not is_split)
    cdef bint in_python = not is_forwarded and (routing == ROUTING_MERGED or not is_split)

    # As at a node, the row of a container has the limits of all its subcommands.
    cdef Command named = <Command> <PyObject *> client.engine.registry.find(client.argv[0])
    refusal = size_refusal(client.engine.context, named.spec, client.argc, largest_bytes, in_python=in_python)
    if refusal is not None or client.transaction is not None:  # a transaction asks for its memory as it grows
        return refusal

    cdef Py_ssize_t encoded_bytes = total_bytes + client.argc * <Py_ssize_t> FRAME_BYTES
    cdef Py_ssize_t at_node_bytes = encoded_bytes + client.argc * <Py_ssize_t> PARSED_BYTES
    cdef Py_ssize_t own_bytes
    if is_forwarded:  # one large argument is sent from the block that received it
        own_bytes = 2 * (encoded_bytes - _first_large_bytes(client))
    elif not in_python:
        own_bytes = 2 * total_bytes + client.argc * <Py_ssize_t> SPLIT_BYTES
    elif command.name in SUBSCRIBING:
        own_bytes = 3 * total_bytes + client.argc * <Py_ssize_t> SUBSCRIPTION_BYTES
        at_node_bytes = 2 * total_bytes + client.argc * <Py_ssize_t> SHARED_SUBSCRIPTION_BYTES
    else:
        own_bytes = 3 * total_bytes + client.argc * <Py_ssize_t> IN_PYTHON_BYTES
    return None if may_take(0, own_bytes, at_node_bytes) else NO_ROOM


# The size of the first argument that has a block of its own; 0 if there is none.
cdef Py_ssize_t _first_large_bytes(Pipeline client) noexcept:
    return 0 if client.parser.arrived.used_bytes == 0 else <Py_ssize_t> (<Arrived *> client.parser.arrived.data).value.len_bytes
