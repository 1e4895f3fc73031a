"""XREAD and XREADGROUP.

A delivery to a group is replicated as its outcome: an XCLAIM for each entry that became pending, and XGROUP SETID for the
group's position. A blocked command runs the same function again once a key has changed or, with CLAIM, once a pending entry
may have been idle for long enough.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t

from node.engine.commands.common cimport check_type, read_key
from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.structures.groups cimport (
    StreamConsumer,
    StreamGroup,
    StreamPending,
    cursor_pending,
    group_consumer,
    group_consumer_add,
    group_index_by_time,
    group_pending,
    pending_add,
    pending_assign,
    pending_deliver,
    pending_seek,
    stream_group,
)
from node.engine.data.keyspace cimport Edit, Key
from node.engine.structures.ordered cimport OrderedCursor, ordered_at, ordered_next
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_is, span_of, span_to_int64
from node.engine.structures.released cimport shown_delivered_ms
from node.engine.structures.stream cimport Stream, StreamEntry, StreamWalk, stream_edge, stream_find, stream_walk_from, stream_walk_next
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.stream_claims cimport (
    advance_group,
    effect_claim,
    effect_consumer,
    effect_group,
    no_group,
)
from node.engine.structures.stream_id cimport StreamId, id_compare, id_decrement, id_increment, id_of
from node.engine.commands.stream_ids cimport (
    ID_BYTES_MAX,
    STRICT,
    close_array,
    id_at,
    id_text,
    reply_entry,
    reply_id,
    reply_id_and_fields,
    reply_range,
    stream_of,
)

from node.engine.requests.reply import BLOCKED, NULL_ARRAY, CommandError

cdef enum:
    DOES_NOT_WAIT = -1
    DOES_NOT_CLAIM = -1
    CLAIM_POLL_MS = 100

# The parsed arguments of one command.
cdef struct Reading:
    bint grouped
    Span group
    Span consumer
    bint no_ack
    int64_t count  # 0: all
    int64_t wait_ms  # 0: block for ever; DOES_NOT_WAIT: do not block
    int64_t min_idle_ms  # DOES_NOT_CLAIM without the CLAIM option
    int first  # index in argv of the first key
    int streams  # number of keys; as many ids follow them


# Parses a timeout in milliseconds. On failure the error is written and 0 returned.
cdef bint _wait_at(Session s, int index, int64_t *wait_ms) except -1:
    if not span_to_int64(s.argv[index], wait_ms):
        s.reply_error("ERR timeout is not an integer or out of range")
        return False
    if wait_ms[0] < 0:
        s.reply_error("ERR timeout is negative")
        return False
    if s.waiting is None and wait_ms[0] > INT64_MAX - s.keyspace.now_ms:
        s.reply_error("ERR timeout is out of range")
        return False
    return True


cdef bint _min_idle_at(Session s, int index, Reading *reading) except -1:
    if not reading.grouped:
        s.reply_error("ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.")
    elif not span_to_int64(s.argv[index], &reading.min_idle_ms):
        s.reply_error("ERR min-idle-time is not an integer or out of range")
    elif reading.min_idle_ms < 0:
        s.reply_error("ERR min-idle-time must be a positive integer")
    else:
        return True
    return False


cdef bint _read_words(Session s, Reading *reading) except -1:
    cdef int index = 1
    cdef int more
    cdef Span word
    reading.group = span_of(NULL, 0)
    reading.consumer = span_of(NULL, 0)
    reading.no_ack = False
    reading.count = 0
    reading.wait_ms = DOES_NOT_WAIT
    reading.min_idle_ms = DOES_NOT_CLAIM
    reading.first = 0
    cdef bint named = False
    while index < s.argc:
        word = s.argv[index]
        more = s.argc - index - 1
        if span_is(word, "BLOCK") and more > 0:
            index += 1
            if not _wait_at(s, index, &reading.wait_ms):
                return False
        elif span_is(word, "COUNT") and more > 0:
            index += 1
            if not s.int64_at(index, &reading.count):
                return False
            reading.count = max(reading.count, <int64_t> 0)
        elif span_is(word, "STREAMS") and more > 0:
            reading.first = index + 1
            if more % 2 != 0:
                s.reply_error_bytes(
                    b"ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified."
                )
                return False
            reading.streams = more // 2
            break
        elif span_is(word, "GROUP") and more >= 2:
            if not reading.grouped:
                s.reply_error("ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.")
                return False
            reading.group = s.argv[index + 1]
            reading.consumer = s.argv[index + 2]
            named = True
            index += 2
        elif span_is(word, "CLAIM") and more > 0:
            index += 1
            if not _min_idle_at(s, index, reading):
                return False
        elif span_is(word, "NOACK"):
            if not reading.grouped:
                s.reply_error("ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.")
                return False
            reading.no_ack = True
        else:
            s.reply_syntax_error()
            return False
        index += 1
    if reading.first == 0:
        s.reply_syntax_error()
        return False
    if reading.grouped and not named:
        s.reply_error("ERR Missing GROUP option for XREADGROUP")
        return False
    return True


# Parses the id for the stream at argv[index]. The client wants the entries above `above` or, if `fresh` is set, those never
# delivered to the group. 0: the error is written.
cdef bint _wanted(Session s, const Reading *reading, int index, Entry *entry, StreamId *above, bint *fresh) except -1:
    cdef Span word = s.argv[index + reading.streams]
    cdef Stream *stream = stream_of(entry)
    fresh[0] = False
    if word.len_bytes == 1 and word.at[0] == 36:
        if reading.grouped:
            s.reply_error(
                "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
                "by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty "
                "result set."
            )
            return False
        above[0] = id_of(0, 0) if stream == NULL else stream.last_id
        return True
    if word.len_bytes == 1 and word.at[0] == 43:
        if reading.grouped:
            s.reply_error(
                "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer "
                "by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty "
                "result set."
            )
            return False
        above[0] = id_of(0, 0) if stream == NULL else stream_edge(stream, False)
        if above.ms != 0 or above.seq != 0:
            id_decrement(above)
        return True
    if word.len_bytes == 1 and word.at[0] == 62:
        if not reading.grouped:
            s.reply_error(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option."
            )
            return False
        fresh[0] = True
        above[0] = id_of(UINT64_MAX, UINT64_MAX)
        return True
    if not id_at(s, index + reading.streams, 0, STRICT, above):
        return False
    fresh[0] = reading.grouped and above.ms == UINT64_MAX and above.seq == UINT64_MAX
    return True


# Validates all arguments before any stream is read. 0: the error is written.
cdef bint _check(Session s, const Reading *reading) except -1:
    cdef int index
    cdef Key key
    cdef Entry *entry
    cdef StreamId above
    cdef bint fresh
    for index in range(reading.first, reading.first + reading.streams):
        key = s.key_at(index)
        entry = read_key(s, &key)
        if not check_type(s, entry, TYPE_STREAM):
            return False
        if reading.grouped and (entry == NULL or stream_group(stream_of(entry), reading.group) == NULL):
            no_group(s, key.name, reading.group, b" in XREADGROUP with GROUP option")
            return False
        if not _wanted(s, reading, index, entry, &above, &fresh):
            return False
    return True


# --- CLAIM -----------------------------------------------------------------------------------------------

cdef inline int64_t _idle_ms(Session s, const StreamPending *pending) noexcept:
    return max(s.keyspace.now_ms - max(shown_delivered_ms(pending), <int64_t> 0), <int64_t> 0)


# Returns the ms until a pending entry may become claimable; 0: one is claimable now. Deleted entries are never claimed.
cdef int64_t _claimable_in_ms(Session s, const Reading *reading, const Stream *stream, const StreamGroup *group) except -1:
    cdef OrderedCursor cursor
    cdef StreamEntry entry
    cdef int64_t left_ms
    cdef bint more = ordered_at(&group.by_time, 0, &cursor)
    while more:
        checkpoint(LOOKUP_WORK)
        left_ms = reading.min_idle_ms - _idle_ms(s, cursor_pending(&cursor))
        if left_ms > 0 or stream_find(stream, cursor_pending(&cursor).id, &entry):
            return max(left_ms, <int64_t> 0)
        more = ordered_next(&cursor)
    return max(reading.min_idle_ms, <int64_t> CLAIM_POLL_MS)  # poll, because a delivery to another consumer does not wake this client


# Whether the group has an entry to claim. If not, a command that blocks runs again when it may have one.
cdef bint _can_claim(Session s, const Reading *reading, Key *key, Entry *entry, StreamGroup *group) except -1:
    cdef Edit edit
    cdef int64_t left_ms
    if group.by_time.count != group.pending.count:
        s.keyspace.begin_edit(s.database, key, entry, &edit)
        try:
            group_index_by_time(s.keyspace.store.heap, stream_of(entry), group)
        finally:
            s.keyspace.end_edit(&edit)
    left_ms = _claimable_in_ms(s, reading, stream_of(entry), group)
    # The timer, unlike a client's write, also fires while this node must not write.
    if left_ms == 0 and s.waiting is not None and (s.engine.paused or s.engine.stale):
        left_ms = CLAIM_POLL_MS
    if left_ms > 0 and reading.wait_ms != DOES_NOT_WAIT:
        s.engine.waiters.touch_later(s.database, span_bytes(key.name), s.engine.monotonic_ms, left_ms)
    return left_ms == 0


cdef int _deliver_again(Session s, Stream *stream, StreamGroup *group, StreamPending *pending) except -1:
    return pending_deliver(
        s.keyspace.store.heap, stream, group, pending, s.keyspace.now_ms, pending.count + (pending.count < INT64_MAX)
    )


cdef int _reply_with_history(Session s, const StreamEntry *entry, int64_t idle_ms, int64_t deliveries) except -1:
    s.reply_array(4)
    reply_id_and_fields(s, entry)
    s.reply_int64(idle_ms)
    return s.reply_int64(deliveries)


# Transfers idle entries to the consumer, the longest idle first. Returns how many.
cdef int64_t _claim(
    Session s, const Reading *reading, Key *key, Stream *stream, StreamGroup *group, StreamConsumer *consumer
) except -1:
    cdef Buf claimed = Buf(NULL, 0, 0)  # collected first, because a delivery reorders the index
    cdef OrderedCursor cursor
    cdef StreamPending *pending
    cdef StreamEntry entry
    cdef int64_t replied = 0, index
    cdef bint more = ordered_at(&group.by_time, 0, &cursor)
    try:
        while more and (reading.count == 0 or replied < reading.count):
            checkpoint(LOOKUP_WORK)
            pending = cursor_pending(&cursor)
            if _idle_ms(s, pending) < reading.min_idle_ms:
                break
            if stream_find(stream, pending.id, &entry):
                buf_append(&claimed, &pending, sizeof(StreamPending *))
                _reply_with_history(s, &entry, _idle_ms(s, pending), pending.count)
                replied += 1
            more = ordered_next(&cursor)
        for index in range(replied):
            checkpoint(LOOKUP_WORK)
            pending = (<StreamPending **> claimed.data)[index]
            pending_assign(s.keyspace.store.heap, stream, group, pending, consumer)
            _deliver_again(s, stream, group, pending)
            effect_claim(s, key.name, group, pending)
    finally:
        buf_free(&claimed)
    consumer.active_ms = s.keyspace.now_ms
    return replied


# --- delivering ------------------------------------------------------------------------------------------

cdef int _begin_stream(Session s, Span name) except -1:
    if s.resp == 2:
        s.reply_array(2)
    return s.reply_name(name)


# Delivers new entries to a consumer, after `replied` claimed ones. Returns the total of both.
cdef int64_t _deliver(
    Session s, const Reading *reading, Key *key, Stream *stream, StreamGroup *group, StreamConsumer *consumer, int64_t replied
) except -1:
    cdef StreamId least = group.last_id
    cdef StreamWalk walk
    cdef StreamPending *pending
    id_increment(&least)
    stream_walk_from(stream, least, &walk)
    while stream_walk_next(&walk):
        if id_compare(walk.id, group.last_id) > 0:
            advance_group(stream, group, walk.id)
        if reading.min_idle_ms == DOES_NOT_CLAIM:
            reply_entry(s, &walk.entry)
        else:
            _reply_with_history(s, &walk.entry, 0, 0)
        if not reading.no_ack:
            pending = group_pending(group, walk.id)
            if pending == NULL:
                pending = pending_add(s.keyspace.store.heap, stream, group, consumer, walk.id, s.keyspace.now_ms, 1)
            else:  # the entry is still pending, because XGROUP SETID moved the group back
                pending_assign(s.keyspace.store.heap, stream, group, pending, consumer)
                pending_deliver(s.keyspace.store.heap, stream, group, pending, s.keyspace.now_ms, 1)
            consumer.active_ms = s.keyspace.now_ms
            effect_claim(s, key.name, group, pending)
        replied += 1
        if replied == reading.count:
            break
    effect_group(s, key.name, group)
    return replied


# Writes the consumer's pending entries above an id. Returns their number.
cdef int64_t _history(
    Session s, const Reading *reading, Key *key, Stream *stream, StreamGroup *group, StreamConsumer *consumer, StreamId above
) except -1:
    cdef OrderedCursor cursor
    cdef StreamPending *pending
    cdef StreamEntry entry
    cdef int64_t replied = 0
    cdef bint more
    id_increment(&above)
    more = pending_seek(&consumer.pending, above, &cursor)
    while more and (reading.count == 0 or replied < reading.count):
        pending = cursor_pending(&cursor)
        if stream_find(stream, pending.id, &entry):
            reply_entry(s, &entry)
            _deliver_again(s, stream, group, pending)
            effect_claim(s, key.name, group, pending)
        else:
            s.reply_array(2)
            reply_id(s, pending.id)
            s.reply_null_array()
        replied += 1
        more = ordered_next(&cursor)
    return replied


# Reads one stream for XREADGROUP. 0: no reply was written for this stream.
cdef bint _read_for_group(Session s, const Reading *reading, int index, Entry *entry) except -1:
    cdef Key key = s.key_at(index)
    cdef Stream *stream = stream_of(entry)
    cdef StreamGroup *group = stream_group(stream, reading.group)
    cdef StreamConsumer *consumer
    cdef StreamId above
    cdef bint fresh
    cdef bint serves, has_new, claims
    cdef Edit edit
    cdef Py_ssize_t mark
    cdef int64_t replied
    _wanted(s, reading, index, entry, &above, &fresh)
    has_new = fresh and stream.length > 0 and id_compare(stream_edge(stream, False), group.last_id) > 0
    claims = fresh and reading.min_idle_ms != DOES_NOT_CLAIM and _can_claim(s, reading, &key, entry, group)
    serves = not fresh or has_new or claims
    consumer = group_consumer(group, reading.consumer)
    if consumer != NULL:
        consumer.seen_ms = s.keyspace.now_ms
        if not serves:
            return False
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    try:
        if consumer == NULL:
            consumer = group_consumer_add(s.keyspace.store.heap, stream, group, reading.consumer, s.keyspace.now_ms)
            s.changed_unwatched(1)
            effect_consumer(s, key.name, group, consumer)
        if not serves:
            return False
        _begin_stream(s, key.name)
        mark = s.out.used_bytes
        s.changed_unwatched(1)
        s.effect_written = True  # never replicate the command verbatim, even if it writes no effect
        if fresh:
            replied = _claim(s, reading, &key, stream, group, consumer) if claims else 0
            if has_new and (reading.count == 0 or replied < reading.count):
                replied = _deliver(s, reading, &key, stream, group, consumer, replied)
        else:
            replied = _history(s, reading, &key, stream, group, consumer, above)
        close_array(s, mark, replied, 42)
    finally:
        s.keyspace.end_edit(&edit)
    return True


cdef bint _read_plainly(Session s, const Reading *reading, int index, Entry *entry) except -1:
    cdef Stream *stream = stream_of(entry)
    cdef StreamId above
    cdef bint fresh
    cdef Py_ssize_t mark
    _wanted(s, reading, index, entry, &above, &fresh)
    if stream.length == 0 or id_compare(stream_edge(stream, False), above) <= 0:
        return False
    _begin_stream(s, s.argv[index])
    mark = s.out.used_bytes
    id_increment(&above)
    close_array(s, mark, reply_range(s, stream, above, id_of(UINT64_MAX, UINT64_MAX), reading.count, False), 42)
    return True


cdef int _read(Session s, bint grouped) except -1:
    cdef Reading reading
    cdef Py_ssize_t mark = s.out.used_bytes
    cdef int index
    cdef int64_t replied = 0
    cdef Key key
    cdef Entry *entry
    reading.grouped = grouped
    if not _read_words(s, &reading) or not _check(s, &reading):
        return 0
    for index in range(reading.first, reading.first + reading.streams):
        key = s.key_at(index)
        entry = s.keyspace.find(s.database, &key)
        if entry == NULL:
            continue
        if _read_for_group(s, &reading, index, entry) if grouped else _read_plainly(s, &reading, index, entry):
            replied += 1
    if replied > 0:
        return close_array(s, mark, replied, 42 if s.resp == 2 else 37)
    if reading.wait_ms == DOES_NOT_WAIT:
        return s.reply_null_array()
    return _wait(s, &reading)


# Blocks until a key changes. `$` and `+` are replaced by their current ids for the next run.
cdef int _wait(Session s, const Reading *reading) except -1:
    cdef int index
    cdef Key key
    cdef Stream *stream
    cdef char text[ID_BYTES_MAX]
    cdef Span word
    words = []
    keys = []
    for index in range(s.argc):
        word = s.argv[index]
        if index >= reading.first + reading.streams and word.len_bytes == 1 and word.at[0] == 36:
            key = s.key_at(index - reading.streams)
            stream = stream_of(s.keyspace.find(s.database, &key))
            word = id_text(id_of(0, 0) if stream == NULL else stream.last_id, text)
        elif index >= reading.first + reading.streams and word.len_bytes == 1 and word.at[0] == 43:
            word = id_text(id_of(0, 0), text)  # the stream is empty
        words.append(span_bytes(word))
        if reading.first <= index < reading.first + reading.streams:
            keys.append(span_bytes(word))
    try:
        value = s.block_on(
            keys, reading.wait_ms, TYPE_STREAM, on_timeout=NULL_ARRAY, words=words, also_when_gone=reading.grouped
        )
    except CommandError as error:
        value = error.failure
    if value is BLOCKED:
        s.blocked = True
        return 0
    return s.reply_value(value)


cdef int _xread(Session s) except -1:
    return _read(s, False)


cdef int _xreadgroup(Session s) except -1:
    begin_effects(s)
    return _read(s, True)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xread", <void *> _xread)
    registry.add_compiled(b"xreadgroup", <void *> _xreadgroup)
