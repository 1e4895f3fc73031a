# Keeps a client's messages behind its earlier writes, without a round trip for each.
from libc.stdint cimport uint64_t

from node.engine.memory.span cimport Span
from node.engine.proxy.pipeline cimport Pipeline
from node.engine.requests.registry cimport FLAG_MAY_REPLICATE, FLAG_PUBSUB, FLAG_WRITE, Command
from node.engine.requests.transaction cimport SEVERAL_SLOTS

cdef enum:
    SEVERAL_OWNERS = -2

# What to do with a request that may publish.
cdef enum:
    SEND = 0
    DEFER = 1
    WAIT = 2

# A client's latest writes of one kind, which a message must not overtake.
cdef struct Writes:
    uint64_t end  # one more than the number of the last one
    int slot  # of all that are unanswered, or SEVERAL_SLOTS
    int owner  # of their slots, as in Engine.slot_owner, or SEVERAL_OWNERS

cdef struct Publisher:
    Writes writes
    Writes function_calls
    uint64_t cleared  # while messages are deferred: none of them, and no unanswered write, has a lower number


cdef int way_to_publish(Pipeline client, Publisher *publisher, Command command, int routing, int key_slot, int slot) except -1
cdef int defer(Pipeline client, Publisher *publisher, int slot, Span raw) except -1
cdef int send_deferred(Pipeline client, Publisher *publisher) except -1
cdef int sole_owner(Pipeline client) except -3


cdef inline int note_write(Pipeline client, Publisher *publisher, Command command, int slot) except -1:
    """Call it after a request has been sent. `slot` may be SEVERAL_SLOTS."""
    if not command.flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) or command.flags & FLAG_PUBSUB:
        return 0
    if not command.flags & FLAG_WRITE and command.name == "fcall":
        return note_unanswered(client, &publisher.function_calls, slot)
    return note_unanswered(client, &publisher.writes, slot)


cdef inline int note_unanswered(Pipeline client, Writes *writes, int slot) except -1:
    """The last request in the ring is one of these writes."""
    cdef int owner = client.engine.slot_owner[slot] if slot >= 0 else sole_owner(client)
    if writes.end > client.first:
        slot = slot if writes.slot == slot else SEVERAL_SLOTS
        owner = owner if writes.owner == owner else SEVERAL_OWNERS
    writes[0] = Writes(client.next, slot, owner)
    return 0
