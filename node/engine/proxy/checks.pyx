"""What the router finds out about the request in argv, whatever its way: its slot, and whether it may run."""

from node.engine.memory.hashing cimport slot_of_span
from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.authorization cimport forbids, permits
from node.engine.requests.key_positions cimport KeyPositions, find_keys, listed_keys
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_MOVABLEKEYS, FLAG_PUBSUB, FLAG_WRITE, Command
from node.engine.requests.transaction cimport NO_SLOT, SEVERAL_SLOTS


cdef int slot_of_keys(Pipeline client, Command command) except -3:
    """Returns the slot of all keys in argv, or NO_SLOT, or SEVERAL_SLOTS."""
    cdef KeyPositions keys
    cdef int index
    cdef int slot
    if client.home >= 0 and not command.flags & FLAG_PUBSUB:
        return client.home
    if not find_keys(command, client.argv, client.argc, &keys):
        slots = {slot_of_span(client.argv[<int> place]) for place in listed_keys(command, client.argv, client.argc)}
        return SEVERAL_SLOTS if len(slots) > 1 else slots.pop() if slots else NO_SLOT
    if keys.first == 0:
        return NO_SLOT
    slot = <int> slot_of_span(client.argv[keys.first])
    index = keys.first + keys.step
    while index <= keys.last:
        if <int> slot_of_span(client.argv[index]) != slot:
            return SEVERAL_SLOTS
        index += keys.step
    return slot


# Whether a command that Python handles may write. We do not look for its keys.
cdef bint may_write(Command command) except -1:
    return command.flags & (FLAG_WRITE | FLAG_MOVABLEKEYS | FLAG_MAY_REPLICATE) != 0 or command.name == "exec"


# The error for a command that no node checks right away; None if it may run.
cdef bytes refusal_of(Pipeline client, Command command, bint queued):
    cdef Span *words = client.argv
    if client.authenticated and not client.user.limited:
        return None
    if client.key_prefix is not None:  # ACL rules apply to the prefixed names
        client.argv = client.key_prefix.put(command, words, client.argc)
    refusal = forbids(client, command, client.database, queued, client)
    client.argv = words
    return refusal


# Whether the user's rules are sure to allow the request of a client that has logged in. Unlike `refusal_of`, it logs no denial.
cdef bint is_permitted(Pipeline client, Command command) except -1:
    cdef Span *words = client.argv
    cdef bint permitted
    if not client.user.limited:
        return True
    if client.key_prefix is not None:
        client.argv = client.key_prefix.put(command, words, client.argc)
    permitted = permits(client, command, client.database)
    client.argv = words
    return permitted
