"""Making room keeps pace with what commands add.

A command that finds memory above a limit makes room for one short step. If that has not made up for the commands before it, making
room is behind, and no further write begins until it has caught up. So memory exceeds `maxmemory` or a quota by about one request.

The waiting write stays in its input. The pump makes room in slices, between which it serves reads and renews the lease, and then
resumes the writers in the order in which they came.

A full node still takes the writes that Redis does not mark `denyoom`. Here some of them add much: a field's TTL turns a small or
compressed hash into a plain table. They may overdraw a limit by an eighth, and are then refused like any other write.

Rejected: making all the room at once. One large value can cost millions of tiny keys, and that takes seconds.
"""

from libc.stdint cimport int64_t, uint64_t

from node.engine.data.evictor cimport EVICT_NOTHING, Evictor
from node.engine.data.keyspace cimport Key
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.entry cimport Entry, is_compressed
from node.engine.memory.span cimport span_is, span_to_int64
from node.engine.requests.engine cimport PAUSE_NONE
from node.engine.requests.registry cimport FLAG_DENYOOM, FLAG_MAY_REPLICATE, FLAG_PUBSUB, FLAG_WRITE, GROWS, GROWS_INTO_INDEX
from node.engine.requests.session cimport Session

cdef enum:
    SLICE_US = 250
    READ_GROWTH_PARTS = 32  # of the limit
    OVERDRAFT_PARTS = 8
    OVERDRAFT_BYTES_MIN = 65536  # tables grow in steps, which can be most of a tiny limit


cdef inline bint _quotas_are_behind(Engine engine) noexcept:
    return engine.keyspace.namespaces is not None and engine.keyspace.namespaces.is_behind


cdef inline bint _may_evict(Engine engine) noexcept:
    return engine.pause_mode == PAUSE_NONE and not engine.keyspace.replica_mode and not engine.loading


cdef inline bint _is_behind(Engine engine) noexcept:
    return (engine.evictor.is_behind or _quotas_are_behind(engine)) and _may_evict(engine)


cdef inline uint64_t _slice_end_ticks(Engine engine) noexcept:
    return engine.tick_source() + <uint64_t> (SLICE_US * engine.ticks_per_us)


# Returns whether it has caught up. `end_ticks` 0: it takes as long as it needs.
cdef bint _catch_up(Engine engine, uint64_t end_ticks) except -1:
    while _is_behind(engine):
        if end_ticks != 0 and engine.tick_source() >= end_ticks:
            return False
        if _quotas_are_behind(engine):
            engine.keyspace.namespaces.make_room()
        else:
            engine.make_room()
    return True


cdef inline bint _grows(Engine engine, Command command) noexcept:
    return command.growth == GROWS or (command.growth == GROWS_INTO_INDEX and engine.keyspace.indexer is not None)


# Whether argv[at] is a TTL that deletes at once. `unit_ms` is that of a Unix time, and 0 for a duration.
cdef bint _is_past(Call call, int at, int64_t unit_ms) noexcept:
    cdef int64_t value = 0
    if call.keyspace.keeps_expired or not span_to_int64(call.argv[at], &value):
        return False
    return value <= (call.keyspace.now_ms // unit_ms if unit_ms else 0)


cdef extern from "Python.h":
    int PyUnicode_CompareWithASCIIString(object text, const char *other)  # unlike ==, it cannot raise


cdef bint _is_named(Command command, const char *name) noexcept:
    return PyUnicode_CompareWithASCIIString(command.name, name) == 0


# Whether it is a command for the TTLs of fields that only reads, deletes, or takes a TTL away.
cdef bint _leaves_no_ttl(Call call, Command command) noexcept:
    cdef int64_t field_count = 0
    if call.argc < 5:
        return False
    if _is_named(command, "hexpire") or _is_named(command, "hpexpire"):
        return _is_past(call, 2, 0)
    if _is_named(command, "hexpireat") or _is_named(command, "hpexpireat"):
        return _is_past(call, 2, 1000 if _is_named(command, "hexpireat") else 1)
    if not _is_named(command, "hgetex"):
        return _is_named(command, "hpersist")

    if span_is(call.argv[2], "FIELDS"):  # an option may follow the fields
        return span_to_int64(call.argv[3], &field_count) and field_count == call.argc - 4
    if span_is(call.argv[2], "EXAT"):
        return _is_past(call, 3, 1000)
    if span_is(call.argv[2], "PXAT"):
        return _is_past(call, 3, 1)
    return span_is(call.argv[2], "PERSIST") or _is_past(call, 3, 0)


cdef bint overdraws(Call call, Command command, int64_t used_bytes, int64_t limit_bytes) noexcept:
    if used_bytes - limit_bytes <= max(limit_bytes // OVERDRAFT_PARTS, <int64_t> OVERDRAFT_BYTES_MIN):
        return False
    return _grows(call.engine, command) and not _leaves_no_ttl(call, command)


cdef bint _has_compressed_key(Call call, Command command) except -1:
    cdef Entry *entry
    cdef Key key
    if not 0 < command.first_key < call.argc:
        return False
    key = call.key_at(command.first_key)
    entry = call.keyspace.find_key(call.database, &key)
    return entry != NULL and is_compressed(entry)


cdef bint overdraws_node(Call call, Command command) except -1:
    cdef Evictor evictor = call.engine.evictor
    cdef bint is_full = evictor.refuses_writes()
    if evictor.limit_bytes == 0 or not _grows(call.engine, command):
        return False
    if is_full and evictor.room_refusal(0) is not None:  # memory-limit leaves no overdraft
        return not _leaves_no_ttl(call, command)
    # A transaction that was admitted runs to its end, unless it unpacks values: a few words each could multiply the memory.
    if call.running_script_or_multi and (<Session> call).id >= 0:
        is_full = (is_full or evictor.policy == EVICT_NOTHING) and _has_compressed_key(call, command)
    return is_full and overdraws(call, command, <int64_t> call.keyspace.wanted_bytes(), evictor.limit_bytes)


# Any command on a key may make a compressed value plain. Those wait only once that has added much.
cdef bint _may_add(Engine engine, Command command, uint32_t flags) noexcept:
    if flags & FLAG_DENYOOM or _grows(engine, command) or flags & (FLAG_MAY_REPLICATE | FLAG_PUBSUB) == FLAG_MAY_REPLICATE:
        return True
    if engine.keyspace.compressor is None or not engine.evictor.is_behind or not (command.first_key > 0 or flags & FLAG_WRITE):
        return False
    return engine.keyspace.wanted_bytes() > engine.evictor.behind_bytes + <uint64_t> engine.evictor.limit_bytes // READ_GROWTH_PARTS


cdef void end_overdue_slice(Call call) noexcept:
    if call.engine.tick_source != NULL and call.engine.tick_source() >= (<Session> call).slice_end_ticks:
        (<Session> call).slice_end_ticks = 0


cdef bint waits_for_room(Call call, Command command, uint32_t flags) except -1:
    cdef Session session = <Session> call
    cdef Engine engine = call.engine
    if not _is_behind(engine) or not _may_add(engine, command, flags):
        return False
    if progress.session != NULL:  # the request around this one has waited
        return False
    if session.fd < 0 or engine.tick_source == NULL:  # nobody would resume it
        return not _catch_up(engine, 0)
    if engine.waiting_for_room is None:
        if _catch_up(engine, min(_slice_end_ticks(engine), max(session.slice_end_ticks, <uint64_t> 1))):
            return False
        engine.waiting_for_room = []
    if not session.waits_for_room:
        session.waits_for_room = True
        engine.waiting_for_room.append(session)
    return True


# One writer goes on in each turn. If all did, the first would add more, and then be the first to wait again.
cdef int serve_waiting_writers(Engine engine) except -1:
    cdef uint64_t end_ticks = _slice_end_ticks(engine)
    cdef Session session
    if _may_evict(engine) and not _is_behind(engine):  # the last write has had no step yet
        if engine.keyspace.namespaces is not None:
            engine.keyspace.namespaces.make_room()
        engine.make_room()
    if not _catch_up(engine, end_ticks):
        return 0
    session = engine.waiting_for_room.pop(0)
    if not engine.waiting_for_room:
        engine.waiting_for_room = None
    session.waits_for_room = False
    if session.stalled and session.fd >= 0:
        session.resume()
    return 0
