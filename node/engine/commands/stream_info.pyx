"""XINFO: reports on a stream, its groups and their consumers."""

from libc.stdint cimport UINT64_MAX, int64_t, uint32_t

from node.engine.commands.common cimport check_type, read_key
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.structures.groups cimport (
    NOT_KNOWN,
    StreamConsumer,
    StreamGroup,
    StreamPending,
    consumer_name,
    cursor_pending,
    group_consumer,
    group_consumer_at,
    group_name,
    pending_seek,
    stream_group,
    stream_group_at,
)
from node.engine.data.keyspace cimport Key
from node.engine.structures.ordered cimport Ordered, OrderedCursor, ordered_next
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport span_bytes, span_is, span_of
from node.engine.structures.released cimport holds_released, released_name, shown_consumer, shown_delivered_ms
from node.engine.structures.stream cimport Stream
from node.engine.commands.stream_claims cimport has_holes, no_group_of
from node.engine.structures.stream_id cimport id_compare, id_of
from node.engine.structures.stream_idempotency cimport Idempotency
from node.engine.structures.stream_position cimport entries_up_to
from node.engine.commands.stream_ids cimport close_array, reply_id, reply_range, stream_of


cdef int _name(Session s, bytes word) except -1:
    return s.reply_bulk(span_of(<const char *> word, len(word)))


cdef int _number(Session s, bytes name, int64_t value) except -1:
    _name(s, name)
    return s.reply_int64(value)


# The stream at argv[2]; NULL when the error is written.
cdef Stream *_stream_at(Session s) except? NULL:
    cdef Key key = s.key_at(2)
    cdef Entry *entry = read_key(s, &key)
    if entry == NULL:
        s.reply_error("ERR no such key")
        return NULL
    return stream_of(entry) if check_type(s, entry, TYPE_STREAM) else NULL


cdef int _misused(Session s) except -1:
    return s.reply_error_bytes(
        b"ERR unknown subcommand or wrong number of arguments for '%b'. Try XINFO HELP." % span_bytes(s.argv[1])
    )


# Writes the group's entries-read and its lag, the number of undelivered entries. An unknown value is null.
cdef int _reply_progress(Session s, const Stream *stream, const StreamGroup *group) except -1:
    cdef int64_t read = group.entries_read
    _name(s, b"entries-read")
    if read == NOT_KNOWN:
        s.reply_null()
    else:
        s.reply_int64(read)
    _name(s, b"lag")
    if stream.length == 0:
        return s.reply_int64(0)
    if id_compare(group.last_id, stream.first_id) < 0 and id_compare(stream.deleted_id, stream.first_id) < 0:
        return s.reply_int64(stream.length)  # trimmed entries will never be delivered
    if read == NOT_KNOWN or has_holes(stream, group.last_id):
        read = entries_up_to(stream, group.last_id)
    return s.reply_null() if read == NOT_KNOWN else s.reply_int64(max(<int64_t> stream.added - read, <int64_t> 0))


cdef inline int64_t _consumer_count(const StreamGroup *group) noexcept:
    return <int64_t> group.consumers.count - (group_consumer(group, released_name()) != NULL)


cdef int _consumers(Session s) except -1:
    cdef Stream *stream = _stream_at(s)
    cdef StreamGroup *group
    cdef StreamConsumer *consumer
    cdef uint32_t index
    if stream == NULL:
        return 0
    group = stream_group(stream, s.argv[3])
    if group == NULL:
        return no_group_of(s, s.argv[2], s.argv[3])
    s.reply_array(_consumer_count(group))
    for index in range(group.consumers.count):
        consumer = group_consumer_at(group, index)
        if holds_released(consumer):
            continue
        s.reply_map(4)
        _name(s, b"name")
        s.reply_bulk(consumer_name(consumer))
        _number(s, b"pending", <int64_t> consumer.pending.count)
        _number(s, b"idle", max(s.keyspace.now_ms - consumer.seen_ms, <int64_t> 0))
        _number(s, b"inactive", -1 if consumer.active_ms == -1 else max(s.keyspace.now_ms - consumer.active_ms, <int64_t> 0))
    return 0


cdef int _groups(Session s) except -1:
    cdef Stream *stream = _stream_at(s)
    cdef StreamGroup *group
    cdef uint32_t index
    if stream == NULL:
        return 0
    s.reply_array(stream.groups.count)
    for index in range(stream.groups.count):
        group = stream_group_at(stream, index)
        s.reply_map(6)
        _name(s, b"name")
        s.reply_bulk(group_name(group))
        _number(s, b"consumers", _consumer_count(group))
        _number(s, b"pending", <int64_t> group.pending.count)
        _name(s, b"last-delivered-id")
        reply_id(s, group.last_id)
        _reply_progress(s, stream, group)
    return 0


# Writes the first `most` pending entries (0: all) as [id, consumer, time, count]. The consumer is included only if `named`.
cdef int _reply_pending(Session s, const Ordered *index, bint named, int64_t most) except -1:
    cdef OrderedCursor cursor
    cdef StreamPending *pending
    cdef int64_t replied = 0
    cdef Py_ssize_t mark = s.out.used_bytes
    cdef bint more = pending_seek(index, id_of(0, 0), &cursor)
    while more and (most == 0 or replied < most):
        pending = cursor_pending(&cursor)
        s.reply_array(4 if named else 3)
        reply_id(s, pending.id)
        if named:
            s.reply_bulk(shown_consumer(pending))
        s.reply_int64(shown_delivered_ms(pending))
        s.reply_int64(pending.count)
        replied += 1
        more = ordered_next(&cursor)
    return close_array(s, mark, replied, 42)


cdef int _reply_group(Session s, const Stream *stream, StreamGroup *group, int64_t most) except -1:
    cdef const StreamConsumer *holder = group_consumer(group, released_name())
    cdef StreamConsumer *consumer
    cdef uint32_t index
    s.reply_map(7 + (holder != NULL))
    _name(s, b"name")
    s.reply_bulk(group_name(group))
    _name(s, b"last-delivered-id")
    reply_id(s, group.last_id)
    _reply_progress(s, stream, group)
    _number(s, b"pel-count", <int64_t> group.pending.count)
    if holder != NULL:  # only after an XNACK, because some clients reject unknown fields
        _number(s, b"nacked-count", <int64_t> holder.pending.count)
    _name(s, b"pending")
    _reply_pending(s, &group.pending, True, most)
    _name(s, b"consumers")
    s.reply_array(_consumer_count(group))
    for index in range(group.consumers.count):
        consumer = group_consumer_at(group, index)
        if holds_released(consumer):
            continue
        s.reply_map(5)
        _name(s, b"name")
        s.reply_bulk(consumer_name(consumer))
        _number(s, b"seen-time", consumer.seen_ms)
        _number(s, b"active-time", consumer.active_ms)
        _number(s, b"pel-count", <int64_t> consumer.pending.count)
        _name(s, b"pending")
        _reply_pending(s, &consumer.pending, False, most)
    return 0


# Writes the first or last entry, or null.
cdef int _reply_edge(Session s, const Stream *stream, bint backwards) except -1:
    if reply_range(s, stream, id_of(0, 0), id_of(UINT64_MAX, UINT64_MAX), 1, backwards) == 0:
        s.reply_null()
    return 0


cdef int _reply_idempotency(Session s, const Idempotency *state) except -1:
    cdef bint used = state != NULL
    _number(s, b"idmp-duration", state.info.duration_s if used else s.keyspace.limits.idempotency_duration_s)
    _number(s, b"idmp-maxsize", state.info.records_max if used else s.keyspace.limits.idempotency_records)
    _number(s, b"pids-tracked", <int64_t> state.producers.count if used else 0)
    _number(s, b"iids-tracked", state.record_count if used else 0)
    _number(s, b"iids-added", <int64_t> state.info.added if used else 0)
    return _number(s, b"iids-duplicates", <int64_t> state.info.duplicates if used else 0)


cdef int _stream(Session s) except -1:
    cdef Stream *stream = _stream_at(s)
    cdef bint full = s.argc > 3
    cdef int64_t most = 10
    cdef uint32_t index
    cdef Py_ssize_t mark
    if stream == NULL:
        return 0
    if full:
        if (s.argc != 4 and s.argc != 6) or not span_is(s.argv[3], "FULL"):
            return _misused(s)
        if s.argc == 6:
            if not span_is(s.argv[4], "COUNT"):
                return _misused(s)
            if not s.int64_at(5, &most):
                return 0
            if most < 0:
                most = 10
    s.reply_map((9 if full else 10) + (6 if full or stream.idempotency != NULL else 0))
    _number(s, b"length", stream.length)
    # There is no radix tree here. Redis's tree has one key per listpack, so report the number of nodes.
    _number(s, b"radix-tree-keys", stream.nodes.count)
    _number(s, b"radix-tree-nodes", <int64_t> stream.nodes.count + 1)
    _name(s, b"last-generated-id")
    reply_id(s, stream.last_id)
    _name(s, b"max-deleted-entry-id")
    reply_id(s, stream.deleted_id)
    _number(s, b"entries-added", <int64_t> stream.added)
    _name(s, b"recorded-first-entry-id")
    reply_id(s, stream.first_id)
    if full or stream.idempotency != NULL:  # not always, because some clients for Redis 7 reject unknown fields
        _reply_idempotency(s, stream.idempotency)
    if not full:
        _number(s, b"groups", stream.groups.count)
        _name(s, b"first-entry")
        _reply_edge(s, stream, False)
        _name(s, b"last-entry")
        return _reply_edge(s, stream, True)
    _name(s, b"entries")
    mark = s.out.used_bytes
    close_array(s, mark, reply_range(s, stream, id_of(0, 0), id_of(UINT64_MAX, UINT64_MAX), most, False), 42)
    _name(s, b"groups")
    s.reply_array(stream.groups.count)
    for index in range(stream.groups.count):
        _reply_group(s, stream, stream_group_at(stream, index), most)
    return 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xinfo|stream", <void *> _stream)
    registry.add_compiled(b"xinfo|groups", <void *> _groups)
    registry.add_compiled(b"xinfo|consumers", <void *> _consumers)
