"""The commands on a stream's entries; those of consumer groups are in stream_readers.pyx and stream_claims.pyx.

Replicas receive the outcome: XADD with the generated id, and a trim with an exact threshold. So the result on a replica depends
neither on its clock nor on its node boundaries.
"""

from libc.stdint cimport UINT64_MAX, int64_t, uint32_t, uint64_t

from node.engine.commands.common cimport check_type, read_key
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.data.keyspace cimport EXPIRY_NONE, Edit, Key
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_is
from node.engine.structures.stream cimport (
    Stream,
    stream_append,
    stream_edge,
    stream_new,
)
from node.engine.structures.stream_id cimport StreamId, id_compare, id_increment, id_is_zero, id_of
from node.engine.commands.stream_ids cimport (
    ID_BYTES_MAX,
    STRICT,
    close_array,
    id_at,
    id_text,
    range_at,
    read_id,
    reply_id,
    reply_range,
    stream_of,
)
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.stream_deletion cimport (
    NOT_GIVEN,
    TRIM_ID,
    TRIM_LENGTH,
    TRIM_NONE,
    Trim,
    references_of,
    trim_front,
    trim_with_effects,
)
from node.engine.commands.stream_producers cimport (
    MessageId,
    identify_message,
    read_message_id,
    record_message,
    reply_if_duplicate,
)

cdef enum:
    ENTRY_BYTES_MAX = 1 << 30  # the total of an entry's fields and values


# --- XADD and XTRIM --------------------------------------------------------------------------------------

# Parses the options from argv[2] on. Returns the index of XADD's id, or the index after the last option; 0: the error is written.
cdef int _read_options(
    Session s, bint adding, Trim *trim, MessageId *message, bint *no_new, StreamId *id, bint *id_given, bint *automatic
) except -1:
    cdef int index = 2, taken
    cdef bint limited = False, by_length
    cdef Span word
    message.producer.len_bytes = 0
    trim.strategy = TRIM_NONE
    trim.references = NOT_GIVEN
    trim.roughly = False
    trim.longest = 0
    trim.least = id_of(0, 0)
    trim.most = 0
    trim.operator_index = 0
    trim.threshold_index = 0
    no_new[0] = False
    id_given[0] = False
    automatic[0] = True
    while index < s.argc:
        word = s.argv[index]
        by_length = span_is(word, "MAXLEN")
        if adding and word.len_bytes >= 1 and word.at[0] == 42 and (word.len_bytes == 1 or word.at[1] == 0):
            break
        if (by_length or span_is(word, "MINID")) and index + 1 < s.argc:
            if trim.strategy != TRIM_NONE:
                s.reply_error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")
                return 0
            trim.roughly = False
            if index + 2 < s.argc and (span_is(s.argv[index + 1], "~") or span_is(s.argv[index + 1], "=")):
                trim.roughly = span_is(s.argv[index + 1], "~")
                index += 1
            index += 1
            if by_length:
                if not s.int64_at(index, &trim.longest):
                    return 0
                if trim.longest < 0:
                    s.reply_error("ERR The MAXLEN argument must be >= 0.")
                    return 0
            elif not id_at(s, index, 0, STRICT, &trim.least):
                return 0
            trim.strategy = TRIM_LENGTH if by_length else TRIM_ID
            trim.operator_index = index - 1
            trim.threshold_index = index
        elif span_is(word, "LIMIT") and index + 1 < s.argc:
            index += 1
            if not s.int64_at(index, &trim.most):
                return 0
            if trim.most < 0:
                s.reply_error("ERR The LIMIT argument must be >= 0.")
                return 0
            limited = True
        elif adding and span_is(word, "NOMKSTREAM"):
            no_new[0] = True
        elif trim.references == NOT_GIVEN and references_of(word) != NOT_GIVEN:
            trim.references = references_of(word)
        elif adding and (span_is(word, "IDMP") and index + 2 < s.argc or span_is(word, "IDMPAUTO") and index + 1 < s.argc):
            taken = read_message_id(s, index, message)
            if taken == 0:
                return 0
            index += taken
        elif adding:
            if not read_id(word, 0, STRICT, id, automatic):
                s.reply_error("ERR Invalid stream ID specified as stream command argument")
                return 0
            if message.producer.len_bytes > 0 and not s.apply_stream:
                s.reply_error("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")
                return 0
            id_given[0] = True
            break
        else:
            s.reply_syntax_error()
            return 0
        index += 1
    if trim.most > 0 and trim.strategy == TRIM_NONE:
        s.reply_error("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy")
        return 0
    if not adding and trim.strategy == TRIM_NONE:
        s.reply_error("ERR syntax error, XTRIM must be called with a trimming strategy")
        return 0
    if limited and not trim.roughly and not s.apply_stream:
        s.reply_error("ERR syntax error, LIMIT cannot be used without the special ~ option")
        return 0
    if s.apply_stream:
        trim.most = 0
    elif trim.roughly and not limited:  # a default LIMIT bounds the work of one command
        trim.most = min(100 * s.keyspace.limits.stream_chunk_entries, <int64_t> 1000000)
        if trim.most <= 0:
            trim.most = 10000
    return index


# Replicates the command with the entry's actual id, and with an approximate (~) threshold replaced by the exact result.
cdef int _effect(Session s, const Stream *stream, const Trim *trim, int id_index, StreamId id) except -1:
    cdef char text[ID_BYTES_MAX]
    cdef int index
    s.effect(s.argc)
    for index in range(s.argc):
        if index == id_index:
            s.effect_arg(id_text(id, text))
        elif trim.roughly and index == trim.operator_index:
            s.effect_arg_word("=")
        elif trim.roughly and index == trim.threshold_index:
            if trim.strategy == TRIM_LENGTH:
                s.effect_arg_int64(stream.length)
            elif stream.length == 0:  # all entries were below the given threshold
                s.effect_arg(id_text(trim.least, text))
            else:
                s.effect_arg(id_text(stream_edge(stream, True), text))
        else:
            s.effect_arg(s.argv[index])
    return 0


# Records and trims after XADD has added the entry `id`, and writes all effects. Returns the number of trimmed entries.
cdef int64_t _finish_adding(
    Session s, Key *key, Stream *stream, const Trim *trim, const MessageId *message, int id_index, StreamId id
) except -1:
    cdef char text[ID_BYTES_MAX]
    cdef int64_t trimmed
    cdef int index
    if trim.references == NOT_GIVEN and message.producer.len_bytes == 0:
        trimmed = trim_front(s, stream, trim)
        _effect(s, stream, trim, id_index, id)
        return trimmed
    begin_effects(s)
    s.effect(2 + s.argc - id_index)
    s.effect_arg_word("XADD")
    s.effect_arg(key.name)
    s.effect_arg(id_text(id, text))
    for index in range(id_index + 1, s.argc):
        s.effect_arg(s.argv[index])
    if message.producer.len_bytes > 0:
        record_message(s, key, stream, message, id)
    return trim_with_effects(s, stream, trim)


# Computes the id of the next entry; 0: it would not be higher than the last id.
cdef bint _next_id(Session s, const Stream *stream, bint id_given, bint automatic, StreamId *id) noexcept:
    cdef StreamId last = id_of(0, 0) if stream == NULL else stream.last_id
    if not id_given:
        if <uint64_t> s.keyspace.now_ms > last.ms:
            id[0] = id_of(<uint64_t> s.keyspace.now_ms, 0)
        else:
            id[0] = last
            id_increment(id)
    elif automatic and last.ms == id.ms:
        if last.seq == UINT64_MAX:
            return False
        id.seq = last.seq + 1
    return id_compare(id[0], last) > 0


cdef int _xadd(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Trim trim
    cdef StreamId id = id_of(0, 0)
    cdef bint no_new, id_given, automatic, done, made = False
    cdef MessageId message
    cdef int id_index = _read_options(s, True, &trim, &message, &no_new, &id, &id_given, &automatic)
    cdef int first = id_index + 1
    cdef int index
    cdef int64_t text_bytes = 0, trimmed = 0
    cdef Entry *entry
    cdef Stream *stream
    cdef Edit edit
    if id_index == 0:
        return 0
    if s.argc - first < 2 or (s.argc - first) % 2 == 1:
        return s.reply_error("ERR wrong number of arguments for 'xadd' command")
    if id_given and not automatic and id_is_zero(id):
        return s.reply_error("ERR The ID specified in XADD must be greater than 0-0")
    entry = s.keyspace.find(s.database, &key)
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    if entry == NULL and no_new:
        return s.reply_null()
    stream = stream_of(entry)
    if message.producer.len_bytes > 0:
        identify_message(s, first, &message)
        if reply_if_duplicate(s, stream, &message, id_given):
            return 0
    if stream != NULL and stream.last_id.ms == UINT64_MAX and stream.last_id.seq == UINT64_MAX:
        return s.reply_error("ERR The stream has exhausted the last possible ID, unable to add more items")
    if not _next_id(s, stream, id_given, automatic, &id):
        return s.reply_error("ERR The ID specified in XADD is equal or smaller than the target stream top item")
    for index in range(first, s.argc):
        text_bytes += s.argv[index].len_bytes
    if text_bytes > ENTRY_BYTES_MAX:
        return s.reply_error("ERR Elements are too large to be stored")
    if entry == NULL:
        stream = stream_new(s.keyspace.store.heap)
        if stream == NULL:
            raise MemoryError("no memory for a stream")
        entry = s.keyspace.put_object(s.database, &key, &stream.head, EXPIRY_NONE)
        made = True
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    done = stream_append(
        s.keyspace.store.heap, stream, id, s.argv + first, <uint32_t> (s.argc - first) // 2,
        s.keyspace.limits.stream_chunk_bytes, s.keyspace.limits.stream_chunk_entries,
    )
    try:
        if done:
            trimmed = _finish_adding(s, &key, stream, &trim, &message, id_index, id)
    finally:
        s.keyspace.end_edit(&edit)
    if not done:
        if made:
            s.keyspace.remove(s.database, &key)
        raise MemoryError("no memory for a stream's entry")
    s.changed(1)
    if trimmed > 0:
        s.did_besides("xtrim", key.name)
    return reply_id(s, id)


cdef int _xtrim(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Trim trim
    cdef StreamId id
    cdef bint no_new, id_given, automatic
    cdef Entry *entry
    cdef Edit edit
    cdef int64_t removed
    cdef MessageId message
    if _read_options(s, False, &trim, &message, &no_new, &id, &id_given, &automatic) == 0:
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    try:
        if trim.references == NOT_GIVEN:
            removed = trim_front(s, stream_of(entry), &trim)
            if removed > 0:
                _effect(s, stream_of(entry), &trim, s.argc, id_of(0, 0))
        else:
            begin_effects(s)
            removed = trim_with_effects(s, stream_of(entry), &trim)
    finally:
        s.keyspace.end_edit(&edit)
    s.changed(removed)
    return s.reply_int64(removed)


# --- the others ------------------------------------------------------------------------------------------

cdef int _xlen(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_int64(0)
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    return s.reply_int64(stream_of(entry).length)


cdef int _range(Session s, bint backwards) except -1:
    cdef Key key = s.key_at(1)
    cdef StreamId least, most
    cdef int64_t count = -1
    cdef int index = 4
    cdef Entry *entry
    cdef Py_ssize_t mark
    if not range_at(s, 3 if backwards else 2, 2 if backwards else 3, &least, &most):
        return 0
    while index < s.argc:
        if not span_is(s.argv[index], "COUNT") or index + 1 == s.argc:
            return s.reply_syntax_error()
        if not s.int64_at(index + 1, &count):
            return 0
        count = max(count, <int64_t> 0)
        index += 2
    entry = read_key(s, &key)
    if entry == NULL:
        return s.reply_array(0)
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    if count == 0:
        return s.reply_null_array()
    mark = s.out.used_bytes
    return close_array(s, mark, reply_range(s, stream_of(entry), least, most, max(count, <int64_t> 0), backwards), 42)


cdef int _xrange(Session s) except -1:
    return _range(s, False)


cdef int _xrevrange(Session s) except -1:
    return _range(s, True)


cdef int _xsetid(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef StreamId id, deleted = id_of(0, 0)
    cdef int64_t added = -1
    cdef int index = 3
    cdef Entry *entry
    cdef Stream *stream
    cdef Edit edit
    if not id_at(s, 2, 0, STRICT, &id):
        return 0
    while index < s.argc:
        if span_is(s.argv[index], "ENTRIESADDED") and index + 1 < s.argc:
            if not s.int64_at(index + 1, &added):
                return 0
            if added < 0:
                return s.reply_error("ERR entries_added must be positive")
        elif span_is(s.argv[index], "MAXDELETEDID") and index + 1 < s.argc:
            if not id_at(s, index + 1, 0, STRICT, &deleted):
                return 0
            if id_compare(id, deleted) < 0:
                return s.reply_error("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            return s.reply_syntax_error()
        index += 2
    entry = s.keyspace.find(s.database, &key)
    if entry == NULL:
        return s.reply_error("ERR no such key")
    if not check_type(s, entry, TYPE_STREAM):
        return 0
    stream = stream_of(entry)
    if stream.length > 0:
        if id_compare(id, stream_edge(stream, False)) < 0:
            return s.reply_error("ERR The ID specified in XSETID is smaller than the target stream top item")
        if added != -1 and stream.length > added:
            return s.reply_error("ERR The entries_added specified in XSETID is smaller than the target stream length")
    if id_compare(id, stream.deleted_id) < 0:
        return s.reply_error("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    stream.last_id = id
    if added != -1:
        stream.added = <uint64_t> added
    if not id_is_zero(deleted):
        stream.deleted_id = deleted
    s.keyspace.end_edit(&edit)
    s.changed_unwatched(1)
    return s.reply_ok()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xadd", <void *> _xadd)
    registry.add_compiled(b"xtrim", <void *> _xtrim)
    registry.add_compiled(b"xlen", <void *> _xlen)
    registry.add_compiled(b"xrange", <void *> _xrange)
    registry.add_compiled(b"xrevrange", <void *> _xrevrange)
    registry.add_compiled(b"xsetid", <void *> _xsetid)
