"""XNACK: a consumer gives pending entries back to its group (structures/released.pxd).

Older replicas do not know the command. They receive an XCLAIM for each entry, by the consumer that holds released entries.

Source: https://redis.io/docs/latest/commands/xnack/
"""

from libc.stdint cimport INT32_MAX, INT64_MAX, int64_t

from node.engine.commands.common cimport check_type
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.stream_claims cimport no_group
from node.engine.commands.stream_ids cimport ID_BYTES_MAX, STRICT, id_at, id_text, read_id, stream_of
from node.engine.data.keyspace cimport Edit, Key
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.memory.span cimport span_bytes, span_is, span_to_int64
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.structures.groups cimport (
    StreamConsumer,
    StreamGroup,
    StreamPending,
    group_consumer,
    group_consumer_add,
    group_pending,
    pending_add,
    pending_assign,
    pending_deliver,
    stream_group,
)
from node.engine.structures.released cimport next_position, released_name
from node.engine.structures.stream cimport Stream, StreamEntry, stream_find
from node.engine.structures.stream_id cimport StreamId

cdef struct Release:
    int first  # the ids are argv[first:end]
    int end
    int64_t count  # the new delivery count; -1: derive it from the old one
    bint silent  # the last delivery does not count
    bint force


# Returns the error for the client, or None.
cdef bytes _read_options(Session s, Release *release):
    cdef int64_t number = 0
    cdef int index = 4
    if span_is(s.argv[3], "FATAL"):
        release.count = INT64_MAX
    elif span_is(s.argv[3], "SILENT"):
        release.silent = True
    elif not span_is(s.argv[3], "FAIL"):
        return b"ERR mode must be SILENT, FAIL, or FATAL"
    while index < s.argc:
        if span_is(s.argv[index], "IDS") and index + 1 < s.argc:
            if not span_to_int64(s.argv[index + 1], &number) or not 1 <= number <= INT32_MAX:
                return b"ERR numids must be a positive integer"
            release.first = index + 2
            if number > s.argc - release.first:
                return b"ERR number of IDs doesn't match numids"
            index = release.end = release.first + <int> number
        elif span_is(s.argv[index], "RETRYCOUNT") and index + 1 < s.argc:
            if not span_to_int64(s.argv[index + 1], &release.count):
                return b"ERR value is not an integer or out of range"
            if release.count < 0:
                return b"ERR Invalid RETRYCOUNT value, must be >= 0"
            index += 2
        elif span_is(s.argv[index], "FORCE"):
            release.force = True
            index += 1
        else:
            return b"ERR Unrecognized XNACK option '%b'" % span_bytes(s.argv[index])
    return None if release.first else b"ERR syntax error, expected IDS keyword"


# Replicates one release as XCLAIM. FORCE is omitted for an entry that was already pending, so that a replica keeps it pending
# even if the stream's entry is deleted (stream_claims.pyx).
cdef int _effect(Session s, const StreamPending *pending, bint is_new) except -1:
    cdef char text[ID_BYTES_MAX]
    s.effect(12 if is_new else 11)
    s.effect_arg_word("XCLAIM")
    s.effect_arg(s.argv[1])
    s.effect_arg(s.argv[2])
    s.effect_arg(released_name())
    s.effect_arg_word("0")
    s.effect_arg(id_text(pending.id, text))
    s.effect_arg_word("TIME")
    s.effect_arg_int64(pending.delivered_ms)
    s.effect_arg_word("RETRYCOUNT")
    s.effect_arg_int64(pending.count)
    s.effect_arg_word("JUSTID")
    return s.effect_arg_word("FORCE") if is_new else 0


# Returns False if the entry is not pending and FORCE does not add it.
cdef bint _release(Session s, Stream *stream, StreamGroup *group, StreamId id, const Release *release) except -1:
    cdef StreamPending *pending = group_pending(group, id)
    cdef bint is_new = pending == NULL
    cdef StreamConsumer *holder
    cdef StreamEntry entry
    cdef int64_t count = release.count, position
    if is_new and not (release.force and stream_find(stream, id, &entry)):
        return False
    holder = group_consumer(group, released_name())
    if holder == NULL:
        holder = group_consumer_add(s.keyspace.store.heap, stream, group, released_name(), 0)
    if count < 0:
        count = 0 if is_new else max(pending.count, <int64_t> release.silent) - release.silent
    position = next_position(holder)
    if is_new:
        pending = pending_add(s.keyspace.store.heap, stream, group, holder, id, position, count)
    else:
        pending_assign(s.keyspace.store.heap, stream, group, pending, holder)
        pending_deliver(s.keyspace.store.heap, stream, group, pending, position, count)
    s.changed_unwatched(1)
    _effect(s, pending, is_new)
    return True


cdef int _xnack(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Release release = Release(0, 0, -1, False, False)
    cdef StreamGroup *group
    cdef StreamId id
    cdef Edit edit
    cdef int index
    cdef int64_t released = 0
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    group = NULL if entry == NULL else stream_group(stream_of(entry), s.argv[2])
    if group == NULL:
        return no_group(s, key.name, s.argv[2], b"")
    error = _read_options(s, &release)
    if error is not None:
        return s.reply_error_bytes(error)
    for index in range(release.first, release.end):  # validate all ids before anything changes
        checkpoint(LOOKUP_WORK)
        if not id_at(s, index, 0, STRICT, &id):
            return 0
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    if release.end - release.first > 1:
        begin_effects(s)
    try:
        for index in range(release.first, release.end):
            checkpoint(4 * LOOKUP_WORK)
            read_id(s.argv[index], 0, STRICT, &id, NULL)
            released += _release(s, stream_of(entry), group, id, &release)
    finally:
        s.keyspace.end_edit(&edit)
    return s.reply_int64(released)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xnack", <void *> _xnack)
