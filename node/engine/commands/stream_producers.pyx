"""Idempotent producers: XADD's IDMP and IDMPAUTO, XCFGSET and XIDMPRECORD.

Replicas receive a plain XADD and an XIDMPRECORD, so their entries never depend on their own clock or parameters. A duplicate
is not replicated.

Source: https://redis.io/docs/latest/develop/data-types/streams/idempotency/, and the replies and payloads of redis-server 8.6.
"""

from libc.stdint cimport int64_t

from node.engine.commands.common cimport check_type
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.stream_ids cimport ID_BYTES_MAX, STRICT, id_at, id_text, reply_id, stream_of
from node.engine.data.keyspace cimport Edit
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_free
from node.engine.memory.entry cimport TYPE_STREAM, Entry
from node.engine.memory.span cimport span_is, span_of
from node.engine.memory.xxh3 cimport xxh3_128
from node.engine.requests.registry cimport Registry
from node.engine.structures.stream cimport StreamEntry, stream_find
from node.engine.structures.stream_id cimport id_compare
from node.engine.structures.stream_idempotency cimport (
    DURATION_S_MAX,
    RECORDS_MAX,
    Idempotency,
    IdempotencyRecord,
    idempotency_add,
    idempotency_clear,
    idempotency_find,
    idempotency_free_some,
    idempotency_new,
)


cdef int read_message_id(Session s, int index, MessageId *message) except -1:
    cdef bint automatic = span_is(s.argv[index], "IDMPAUTO")
    if message.producer.len_bytes > 0:
        s.reply_error("ERR syntax error, IDMP/IDMPAUTO specified multiple times")
    elif s.argv[index + 1].len_bytes == 0:
        s.reply_error_bytes(b"ERR syntax error, %b requires a non-empty producer ID" % (b"IDMPAUTO" if automatic else b"IDMP"))
    elif not automatic and s.argv[index + 2].len_bytes == 0:
        s.reply_error("ERR syntax error, IDMP requires a non-empty idempotent ID")
    else:
        message.producer = s.argv[index + 1]
        message.iid = span_of(NULL, 0) if automatic else s.argv[index + 2]
        return 1 if automatic else 2
    return 0


# Computes the same 16 bytes as Redis 8.6, because the two servers exchange records. The order of the pairs does not matter.
cdef int _digest_fields(Session s, int first, uint64_t *digest) except -1:
    cdef uint64_t low, high, name_bytes
    cdef uint64_t sum_low = 0, sum_high = 0, xor_low = 0, xor_high = 0
    cdef Buf pair = Buf(NULL, 0, 0)
    cdef int index
    try:
        for index in range(first, s.argc, 2):
            name_bytes = <uint64_t> s.argv[index].len_bytes
            pair.used_bytes = 0
            buf_append_span(&pair, s.argv[index])
            buf_append(&pair, &name_bytes, 8)
            buf_append_span(&pair, s.argv[index + 1])
            xxh3_128(span_of(pair.data, pair.used_bytes), &low, &high, True)
            sum_low += low
            sum_high += high
            xor_low ^= low
            xor_high ^= high
    finally:
        buf_free(&pair)
    digest[0] = sum_low ^ (xor_high << 1 | xor_high >> 63)
    digest[1] = sum_high ^ (xor_low << 1 | xor_low >> 63)
    return 0


cdef int identify_message(Session s, int first, MessageId *message) except -1:
    if message.iid.len_bytes == 0:
        _digest_fields(s, first, message.digest)
        message.iid = span_of(message.digest, sizeof(message.digest))
    message.hash = <uint32_t> s.keyspace.locate(message.iid).hash
    return 0


cdef const IdempotencyRecord *_find(Session s, const Stream *stream, const MessageId *message) noexcept:
    if stream == NULL or stream.idempotency == NULL:
        return NULL
    return idempotency_find(stream.idempotency, message.producer, message.iid, message.hash, s.keyspace.now_ms)


cdef bint reply_if_duplicate(Session s, Stream *stream, const MessageId *message, bint id_given) except -1:
    cdef const IdempotencyRecord *record
    if s.apply_stream:  # Redis has decided already: it sends a new entry with its id, and a duplicate with *
        if id_given:
            return False
        s.reply_null()
    else:
        record = _find(s, stream, message)
        if record == NULL:
            return False
        reply_id(s, record.id)
    if stream != NULL and stream.idempotency != NULL:
        stream.idempotency.info.duplicates += 1
    return True


# Returns the stream's idempotency data, created with the node's parameters if missing. Schedules a sweep unless one is scheduled.
cdef Idempotency *_open(Session s, Key *key, Stream *stream) except NULL:
    cdef Idempotency *state = stream.idempotency
    cdef int64_t budget = 1
    if state == NULL:
        state = idempotency_new(
            s.keyspace.store.heap, &stream.head, s.keyspace.limits.idempotency_duration_s, s.keyspace.limits.idempotency_records
        )
    try:
        if state.record_count == 0:
            s.keyspace.note_idempotent(s.keyspace.open_database(s.database), key.name)
        stream.idempotency = state
    finally:
        if stream.idempotency == NULL:
            idempotency_free_some(state, &budget)
    return state


cdef int _effect_settings(Session s, Key *key, const Idempotency *state) except -1:
    s.effect(6)
    s.effect_arg_word("XCFGSET")
    s.effect_arg(key.name)
    s.effect_arg_word("IDMP-DURATION")
    s.effect_arg_int64(state.info.duration_s)
    s.effect_arg_word("IDMP-MAXSIZE")
    return s.effect_arg_int64(state.info.records_max)


cdef int record_message(Session s, Key *key, Stream *stream, const MessageId *message, StreamId id) except -1:
    cdef Idempotency *state = _open(s, key, stream)
    cdef char text[ID_BYTES_MAX]
    if state.info.added == 0:  # a replica may have other parameters
        _effect_settings(s, key, state)
    idempotency_add(state, message.producer, message.iid, message.hash, id)
    s.effect(5)
    s.effect_arg_word("XIDMPRECORD")
    s.effect_arg(key.name)
    s.effect_arg(message.producer)
    s.effect_arg(message.iid)
    return s.effect_arg(id_text(id, text))


# NULL: the error is written.
cdef Entry *_existing_stream(Session s, Key *key) except? NULL:
    cdef Entry *entry = s.keyspace.find(s.database, key)
    if entry == NULL:
        s.reply_error("ERR no such key")
    return entry if check_type(s, entry, TYPE_STREAM) else NULL


cdef int _xidmprecord(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef const IdempotencyRecord *record
    cdef MessageId message
    cdef StreamEntry found
    cdef StreamId id
    cdef Edit edit
    if not id_at(s, 4, 0, STRICT, &id):
        return 0
    message.producer = s.argv[2]
    message.iid = s.argv[3]
    if message.producer.len_bytes == 0:
        return s.reply_error("ERR producer ID must be non-empty")
    if message.iid.len_bytes == 0:
        return s.reply_error("ERR idempotent ID must be non-empty")
    entry = _existing_stream(s, &key)
    if entry == NULL:
        return 0
    identify_message(s, s.argc, &message)
    # A replica may still have a record that has expired on its primary.
    if not s.apply_stream:
        if not stream_find(stream_of(entry), id, &found):
            return s.reply_error("ERR No such message in stream")
        record = _find(s, stream_of(entry), &message)
        if record != NULL:
            if id_compare(record.id, id) == 0:
                return s.reply_ok()
            return s.reply_error("ERR IID already exists for this producer with a different stream ID")
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    begin_effects(s)
    try:
        record_message(s, &key, stream_of(entry), &message, id)
    finally:
        s.keyspace.end_edit(&edit)
    s.changed_unwatched(1)
    return s.reply_ok()


# Reads argv[index] into `value`, which is 0 until then. 0: the error is written.
cdef bint _setting_at(Session s, int index, bytes name, int64_t most, bytes unit, int64_t *value) except -1:
    if value[0] != 0:
        s.reply_error_bytes(b"ERR %b specified multiple times" % name)
    elif s.int64_at(index, value):
        if 1 <= value[0] <= most:
            return True
        s.reply_error_bytes(b"ERR %b must be between 1 and %d %b" % (name, most, unit))
    return False


cdef int _xcfgset(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = _existing_stream(s, &key)
    cdef int64_t duration_s = 0, records_max = 0
    cdef Idempotency *state
    cdef Edit edit
    cdef int index
    if entry == NULL:
        return 0
    if s.argc == 2:
        return s.reply_error("ERR At least one parameter must be specified")
    for index in range(2, s.argc, 2):
        if span_is(s.argv[index], "IDMP-DURATION") and index + 1 < s.argc:
            if not _setting_at(s, index + 1, b"IDMP-DURATION", DURATION_S_MAX, b"seconds", &duration_s):
                return 0
        elif span_is(s.argv[index], "IDMP-MAXSIZE") and index + 1 < s.argc:
            if not _setting_at(s, index + 1, b"IDMP-MAXSIZE", RECORDS_MAX, b"entries", &records_max):
                return 0
        else:
            return s.reply_syntax_error()
    s.keyspace.begin_edit(s.database, &key, entry, &edit)
    try:
        state = _open(s, &key, stream_of(entry))
        duration_s = duration_s or state.info.duration_s
        records_max = records_max or state.info.records_max
        if duration_s != state.info.duration_s or records_max != state.info.records_max:
            idempotency_clear(state)
            state.info.duration_s = duration_s
            state.info.records_max = records_max
    finally:
        s.keyspace.end_edit(&edit)
    s.changed_unwatched(1)
    _effect_settings(s, &key, state)
    return s.reply_ok()


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"xcfgset", <void *> _xcfgset)
    registry.add_compiled(b"xidmprecord", <void *> _xidmprecord)
