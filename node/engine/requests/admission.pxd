# The admission of a request. Every protocol and route turns a request into a Call with a user, a row of the command table and
# arguments, and then asks two questions:
#
#     forbids (authorization.pxd)    May this user do that? Login and ACL rules.
#     cannot_serve                   Can this node do it now? Slot, role, memory and the state of its data.
#
# The order of the checks is Redis's, because clients see which error comes first. The function is inline, so a caller pays only for
# the checks of its own origin.
from libc.stdint cimport uint32_t

from node.engine.data.entries cimport BEFORE_EVICTING, BEFORE_REFUSING, FOR_A_COPY, Urgency
from node.engine.data.evictable cimport exceeds
from node.engine.data.evictor cimport EVICT_NOTHING
from node.engine.memory.checkpoints cimport progress
from node.engine.requests.call cimport Call
from node.engine.requests.placement cimport FROM_CLIENT, Origin, misplaced
from node.engine.requests.registry cimport FLAG_DENYOOM, FLAG_LOADING, FLAG_MAY_REPLICATE, FLAG_STALE, FLAG_WRITE, Command
from node.engine.requests.authorization cimport no_data_error
from node.engine.requests.room cimport end_overdue_slice, overdraws_node, waits_for_room


# Returns the error, or None if the command may run. An empty result means that it must wait; only a client's request can.
cdef inline bytes cannot_serve(Call call, Command command, uint32_t flags, Origin origin):
    cdef bytes refusal = misplaced(call, command, flags, origin)
    if refusal is not None:
        return refusal
    if flags & (FLAG_WRITE | FLAG_MAY_REPLICATE) and call.keyspace.namespaces is not None and _makes_room(call):
        refusal = call.keyspace.namespaces.admit(call, command)
        if refusal is not None:
            return refusal
    if exceeds(call.keyspace.store.heap.used_bytes, call.engine.evictor.limit_bytes):
        refusal = _make_room(call, command, flags)
        if refusal is not None:
            return refusal
        if origin == FROM_CLIENT and command.growth and overdraws_node(call, command):  # a script asks before its first change
            return memory_refusal(call, command)
    # PING reveals no data. If it failed, liveness probes would restart the replica before its full sync could finish.
    if call.engine.stale and not flags & FLAG_STALE and command.name != "ping":
        return no_data_error()
    if origin == FROM_CLIENT and call.engine.loading and not flags & FLAG_LOADING:
        return b"LOADING Redis is loading the dataset in memory"
    return None


# Not inside EXEC and scripts. Eviction ran before them, and half of their work is worse than slightly exceeding a limit.
cdef inline bint _makes_room(Call call) noexcept:
    return not call.keyspace.replica_mode and not call.running_script_or_multi


# Returns as `cannot_serve` does.
cdef inline bytes _make_room(Call call, Command command, uint32_t flags):
    cdef bint has_room = True
    if not _makes_room(call):
        if call.keyspace.compressor is not None:
            call.keyspace.compressor.keep_up(_urgency(call))
        return None
    if call.engine.waiting_for_room is None or not call.engine.evictor.is_behind:  # otherwise the pump is at it
        has_room = call.engine.make_room()
        if call.keyspace.compressor is not None and progress.work_left < 0:
            end_overdue_slice(call)
    # A tier lets the writer wait before it fetches values, which would be moved out again here.
    if call.engine.evictor.is_behind and call.keyspace.tier is None:
        if waits_for_room(call, command, flags):
            return b""
        has_room = not call.engine.evictor.is_exhausted
    return memory_refusal(call, command) if not has_room and flags & FLAG_DENYOOM else None


# How far compression goes where nothing may be evicted. If keys are evicted after the request, the hot values stay plain.
cdef inline Urgency _urgency(Call call) noexcept:
    if call.keyspace.replica_mode:
        return FOR_A_COPY
    return BEFORE_REFUSING if call.engine.evictor.policy == EVICT_NOTHING else BEFORE_EVICTING


# The error for a write while memory is full.
cdef inline bytes memory_refusal(Call call, Command command):
    cdef bytes refusal = None if call.keyspace.namespaces is None else call.keyspace.namespaces.refusal(call, command, True)
    return call.engine.evictor.refusal if refusal is None else refusal
