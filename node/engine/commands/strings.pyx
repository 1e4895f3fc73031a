"""The string commands, except bitmaps and HyperLogLog.

Each function reads s.argv, changes the keyspace and writes one reply. Replicas receive the outcome: a relative
expiry as PXAT, and a float increment as a SET of the sum. So a replica's clock and rounding do not matter.
A command that writes no such effect is replicated verbatim.
"""

from libc.stdint cimport INT32_MAX, INT64_MAX, INT64_MIN, int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memset

from node.engine.commands.common cimport check_type, effect_delete, read_key
from node.engine.memory.checkpoints cimport checkpoint, checkpoint_quietly
from node.engine.memory.long_copy cimport copy_long
from node.engine.memory.decimals cimport DECIMAL_BYTES_MAX, is_finite, parse_decimal, write_decimal
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENTRY_TAGGED,
    TYPE_STRING,
    Entry,
    entry_encoding,
    entry_expiry_ms,
    entry_int64,
    entry_mutable_bytes,
    entry_string,
    entry_string_bytes,
    entry_type,
    is_plain_string,
)
from node.engine.data.items cimport client_flags_of, has_notes, put_item
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE, Key
from node.engine.data.tag_metadata cimport state_of
from node.engine.commands.field_expiry cimport begin_effects
from node.engine.commands.string_conditions cimport check_condition, condition_of
from node.engine.commands.tags cimport read_tags, write_tag_meta
from node.engine.requests.expiry_options cimport ABSOLUTE, ANY_TIME, IN_MS, IN_SECONDS, SECONDS, expiry_time, expiry_unit
from node.engine.requests.leases cimport Lease, leases_of
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.structures.recency cimport USE_READ
from node.engine.data.entries cimport note_use
from node.engine.memory.span cimport Span, int64_to_bytes, span_bytes, span_is, span_of, span_to_int64
from node.engine.memory.value cimport VALUE_BYTES_MIN, Value
from node.engine.structures.tags cimport TAG_META_FRESH, TagMetadata, tag_meta_find

cdef enum:
    ONLY_NEW = 16  # NX
    ONLY_OLD = 32  # XX
    WANT_OLD = 64  # GET
    KEEP_EXPIRY = 128
    NO_EXPIRY = 256  # PERSIST


# --- helpers -------------------------------------------------------------------------------------------

# Stores argv[index] as the key's value. A large argument that was received into its own block is stored without a copy.
cdef inline int _put(Session s, Key *key, int index, int64_t expire_ms) except -1:
    if s.argv[index].len_bytes < VALUE_BYTES_MIN:
        s.keyspace.put_string(s.database, key, s.argv[index], expire_ms)
        return 0
    return _put_large(s, key, index, expire_ms)


cdef int _put_large(Session s, Key *key, int index, int64_t expire_ms) except -1:
    cdef Value *value = s.argument_value(index)
    if value == NULL:
        s.keyspace.put_string(s.database, key, s.argv[index], expire_ms)
    else:
        s.keyspace.put_value(s.database, key, value, expire_ms)
    return 0


# The options that only SET has, as indexes into argv; 0: not given.
cdef struct Beside:
    int condition  # IF_* flags
    int operand_index
    int stale_index
    int lease_index
    int tags_index
    int tag_count


# Parses one such option at argv[index]. Returns its number of words; 0: it is not one of them; -2: the error is written.
cdef int _parse_beside(Session s, int index, Beside *beside) except -1:
    cdef int64_t count = 0
    cdef int condition = condition_of(s.argv[index])
    if index + 1 >= s.argc:
        return 0

    if condition and beside.condition in (0, condition):  # as with EX, a repeated option overrides the earlier one
        beside.condition = condition
        beside.operand_index = index + 1
    elif span_is(s.argv[index], "STALE") and beside.stale_index == 0:
        beside.stale_index = index + 1
    elif span_is(s.argv[index], "LEASE") and beside.lease_index == 0:
        beside.lease_index = index + 1
    elif span_is(s.argv[index], "TAGS") and beside.tags_index == 0:
        if not s.int64_at(index + 1, &count):
            return -2
        if count < 1 or count > s.argc - index - 2:
            s.reply_error("ERR TAGS needs a count followed by that many tags")
            return -2
        beside.tags_index = index + 2
        beside.tag_count = <int> count
        return 2 + <int> count
    else:
        return 0
    return 2


# Parses the options of SET and MSETEX (`setting`) or of GETEX. Only SET passes `beside` and accepts GET.
# On failure the error is written and 0 returned.
cdef bint _parse_options(Session s, int from_index, bint setting, Beside *beside, int *flags, int *time_index) except -1:
    cdef int index = from_index
    cdef int found = 0
    cdef int unit, words
    cdef Span word
    cdef bint has_operand, has_other_expiry

    time_index[0] = 0
    while index < s.argc:
        word = s.argv[index]
        has_operand = index + 1 < s.argc
        if setting and span_is(word, "NX") and not found & ONLY_OLD:
            found |= ONLY_NEW
        elif setting and span_is(word, "XX") and not found & ONLY_NEW:
            found |= ONLY_OLD
        elif beside != NULL and span_is(word, "GET"):
            found |= WANT_OLD
        elif setting and span_is(word, "KEEPTTL") and not found & ANY_TIME:
            found |= KEEP_EXPIRY
        elif not setting and span_is(word, "PERSIST") and not found & ANY_TIME:
            found |= NO_EXPIRY
        else:
            unit = expiry_unit(word)
            if unit == 0 and beside != NULL:
                words = _parse_beside(s, index, beside)
                if words == -2:
                    return False
                if words > 0:
                    index += words
                    continue

            # Only one kind of expiry option is allowed. If it is repeated, the last value counts.
            has_other_expiry = found & (KEEP_EXPIRY | NO_EXPIRY) or found & ANY_TIME & ~unit
            if unit == 0 or not has_operand or has_other_expiry:
                s.reply_syntax_error()
                return False
            found |= unit
            index += 1
            time_index[0] = index
        index += 1

    flags[0] = found
    return True


cdef int _invalid_expiry(Session s, const char *name) except -1:
    cdef bytes text = b"ERR invalid expire time in '%s' command" % <bytes> name
    return s.reply_error(text)


# Parses argv[index], in the unit given by `flags`, into an absolute time. On failure the error is written and 0 returned.
cdef bint _moment(Session s, int index, int flags, const char *name, int64_t *when_ms) except -1:
    cdef int64_t value = 0
    if not s.int64_at(index, &value):
        return False
    if value <= 0 or not expiry_time(value, flags, s.keyspace.now_ms, INT64_MAX, when_ms):
        _invalid_expiry(s, name)
        return False
    return True


cdef int _effect_set(Session s, Key *key, Span value, int64_t expire_ms) except -1:
    cdef int word_count = 5
    if expire_ms == EXPIRY_NONE:
        word_count = 3
    elif expire_ms == EXPIRY_KEEP:
        word_count = 4

    s.effect(word_count)
    s.effect_arg_word("SET")
    s.effect_arg(key.name)
    s.effect_arg(value)

    if expire_ms == EXPIRY_KEEP:
        s.effect_arg_word("KEEPTTL")
    elif expire_ms != EXPIRY_NONE:
        s.effect_arg_word("PXAT")
        s.effect_arg_int64(expire_ms)
    return 0


# Returns 1 if a string of have_bytes + more_bytes is within the size limit. Otherwise writes the error.
cdef bint _fits(Session s, int64_t have_bytes, int64_t more_bytes) except -1:
    cdef int64_t limit = s.engine.limits.bulk_len_max
    if s.apply_stream or (have_bytes <= limit and more_bytes <= limit - have_bytes):
        return True
    s.reply_error("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
    return False


# --- whole values ----------------------------------------------------------------------------------------

cdef int _get(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.read_stored(s.database, &key, not s.no_touch)
    if entry == NULL:
        return s.reply_null()
    if not is_plain_string(entry):
        return _reply_compressed(s, &key, entry) if check_type(s, entry, TYPE_STRING) else 0
    return s.reply_entry_string(entry)


cdef inline int _reply_string_or_null(Session s, Entry *entry) except -1:
    return s.reply_null() if entry == NULL else s.reply_entry_string(entry)


cdef int _reply_compressed(Session s, Key *key, Entry *entry) except -1:
    cdef Entry *copy = NULL
    entry = s.keyspace.compressor.read(s.database, key, entry, &copy)
    try:
        return s.reply_entry_string(entry)
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)


# Builds tag metadata from SET's options, and extends `expire_ms` by the STALE period. On failure the error is written and 0 returned.
cdef bint _read_tag_meta(Session s, const Beside *beside, int flags, int64_t *expire_ms, TagMetadata *tag_meta) except -1:
    cdef int64_t stale_ms = 0
    tag_meta.version = s.keyspace.tags.version
    tag_meta.fresh_until_ms = -1
    tag_meta.tag_count = 0

    if beside.stale_index > 0:
        if expire_ms[0] == EXPIRY_NONE:
            s.reply_error("ERR STALE needs one of EX, PX, EXAT or PXAT")
            return False
        if not s.int64_at(beside.stale_index, &stale_ms):
            return False
        if stale_ms < 0 or stale_ms > (INT64_MAX - expire_ms[0]) // 1000:
            _invalid_expiry(s, "set")
            return False

        tag_meta.fresh_until_ms = expire_ms[0]
        expire_ms[0] += stale_ms * 1000 if flags & SECONDS else stale_ms

    return read_tags(s, beside.tags_index, beside.tag_count, tag_meta)


# Releases the client's lease, and returns whether it was still valid. The value gets the tag version from the lease's start.
cdef bint _has_lease(Session s, const Beside *beside, bint inherits_from_nothing, TagMetadata *tag_meta) except -1:
    cdef bytes name = span_bytes(s.argv[1])
    cdef Lease lease = leases_of(s.engine).held.get((s.database, name))

    # If the old value has gone, so have the TTL and the tags that KEEPTTL was to keep. One of those tags may be the reason.
    cdef bint lost_old_value = inherits_from_nothing and lease is not None and any(lease.watch.places.values())
    given_back = leases_of(s.engine).give_back(s.database, name, span_bytes(s.argv[beside.lease_index]))
    if given_back is None or lost_old_value:
        return False
    tag_meta.version = lease.version
    return True


# For KEEPTTL: the new value gets the old one's tags, and its time of freshness if that is not over. 0: there is nothing to write.
cdef bint _inherits_tags(Session s, Key *key, const Entry *old, TagMetadata *tag_meta) noexcept:
    cdef uint64_t version = tag_meta.version
    if old == NULL or not old.flags & ENTRY_TAGGED or s.apply_stream:  # a primary sends the outcome after the SET
        return False

    tag_meta_find(&s.keyspace.store, s.keyspace.databases[s.database], key.name, tag_meta)
    tag_meta.version = version
    if tag_meta.fresh_until_ms < s.keyspace.now_ms:
        tag_meta.fresh_until_ms = -1
    return True


cdef int _set(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int flags = 0
    cdef int time_index = 0
    cdef int64_t expire_ms = EXPIRY_NONE
    cdef Entry *entry
    cdef Beside beside
    cdef TagMetadata tag_meta
    cdef bint tagged = False
    cdef bint holds = True
    cdef bint is_refused

    if s.argc == 3:  # by far the most frequent form
        _put(s, &key, 2, EXPIRY_NONE)
        s.changed(1)
        return s.reply_ok()

    memset(&beside, 0, sizeof(Beside))
    if not _parse_options(s, 3, True, &beside, &flags, &time_index):
        return 0
    if beside.condition and flags & (ONLY_NEW | ONLY_OLD):
        return s.reply_syntax_error()
    if time_index > 0 and not _moment(s, time_index, flags, "set", &expire_ms):
        return 0

    tagged = beside.stale_index > 0 or beside.tags_index > 0
    if tagged or beside.lease_index > 0 or flags & KEEP_EXPIRY:
        if not _read_tag_meta(s, &beside, flags, &expire_ms, &tag_meta):
            return 0

    # Only GET and a condition need the old value, which may have to come from disk.
    if flags & WANT_OLD:
        entry = read_key(s, &key)
    elif beside.condition:
        entry = s.keyspace.find(s.database, &key)
    else:
        entry = s.keyspace.find_key(s.database, &key)
    if beside.condition and not check_condition(s, entry, beside.condition, s.argv[beside.operand_index], &holds):
        return 0

    if flags & WANT_OLD:
        if not check_type(s, entry, TYPE_STRING):
            return 0
        _reply_string_or_null(s, entry)

    is_refused = not holds or (flags & ONLY_NEW and entry != NULL) or (flags & ONLY_OLD and entry == NULL)
    if not is_refused and beside.lease_index > 0:
        is_refused = not _has_lease(s, &beside, flags & KEEP_EXPIRY and entry == NULL, &tag_meta)
    if is_refused:
        return 0 if flags & WANT_OLD else s.reply_null()

    if flags & KEEP_EXPIRY:
        expire_ms = EXPIRY_KEEP
        tagged = tagged or _inherits_tags(s, &key, entry, &tag_meta)

    _put(s, &key, 2, expire_ms)
    s.changed(1)
    if tagged:
        begin_effects(s)
    _effect_set(s, &key, s.argv[2], expire_ms)
    if tagged:
        write_tag_meta(s, &key, &tag_meta)
    return 0 if flags & WANT_OLD else s.reply_ok()


cdef int _setnx(Session s) except -1:
    cdef Key key = s.key_at(1)
    if s.keyspace.find_key(s.database, &key) != NULL:
        return s.reply_int64(0)
    _put(s, &key, 2, EXPIRY_NONE)
    s.changed(1)
    return s.reply_int64(1)


cdef int _set_for(Session s, int unit, const char *name) except -1:
    cdef Key key = s.key_at(1)
    cdef int64_t expire_ms = 0
    if not _moment(s, 2, unit, name, &expire_ms):
        return 0

    _put(s, &key, 3, expire_ms)
    s.changed(1)
    _effect_set(s, &key, s.argv[3], expire_ms)
    return s.reply_ok()


cdef int _setex(Session s) except -1:
    return _set_for(s, IN_SECONDS, "setex")


cdef int _psetex(Session s) except -1:
    return _set_for(s, IN_MS, "psetex")


cdef int _getset(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    if not check_type(s, entry, TYPE_STRING):
        return 0

    _reply_string_or_null(s, entry)
    _put(s, &key, 2, EXPIRY_NONE)
    s.changed(1)
    return _effect_set(s, &key, s.argv[2], EXPIRY_NONE)


cdef int _getdel(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    if entry == NULL:
        s.keyspace.remove(s.database, &key)  # ends a lease
        return s.reply_null()
    if not check_type(s, entry, TYPE_STRING):
        return 0

    s.reply_entry_string(entry)
    s.keyspace.remove(s.database, &key)
    s.changed(1)
    return effect_delete(s, key.name)


# GETEX key LEASE ms: replies with the value, its state, and a token if this client is to recompute the value.
cdef int _get_leased(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int64_t life_ms = 0
    cdef bytes token = None
    cdef bint fresh

    if not s.int64_at(3, &life_ms):
        return 0
    if life_ms <= 0:
        return s.reply_error("ERR a lease takes a positive number of milliseconds")

    entry = read_key(s, &key)
    if not check_type(s, entry, TYPE_STRING):
        return 0

    fresh = entry != NULL and state_of(s.keyspace, s.database, entry) == TAG_META_FRESH
    if not fresh:
        token = leases_of(s.engine).take(s.database, span_bytes(key.name), life_ms)

    s.reply_array(3)
    _reply_string_or_null(s, entry)

    if fresh:
        s.reply_bulk(span_of(<const char *> b"fresh", 5))
    elif entry != NULL:
        s.reply_bulk(span_of(<const char *> b"stale", 5))
    else:
        s.reply_bulk(span_of(<const char *> b"missing", 7))
    return s.reply_null() if token is None else s.reply_bulk(span_of(<const char *> token, len(token)))


cdef int _getex(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int flags = 0
    cdef int time_index = 0
    cdef int64_t expire_ms = 0
    cdef int64_t now_in_unit
    cdef Entry *entry
    cdef bint deletes_expired = not s.keyspace.replica_mode and not s.keyspace.keeps_expired

    if s.argc == 4 and span_is(s.argv[2], "LEASE"):
        return _get_leased(s)
    if s.argc == 4 and span_is(s.argv[2], "RELEASE"):
        leases_of(s.engine).give_back(s.database, span_bytes(s.argv[1]), span_bytes(s.argv[3]))
        return _get(s)

    if not _parse_options(s, 2, False, NULL, &flags, &time_index):
        return 0

    entry = read_key(s, &key)
    if entry == NULL:
        if flags & ABSOLUTE and span_to_int64(s.argv[time_index], &expire_ms):
            now_in_unit = s.keyspace.now_ms // 1000 if flags & SECONDS else s.keyspace.now_ms
            if 0 < expire_ms <= now_in_unit:
                s.keyspace.remove(s.database, &key)  # ends a lease
        return s.reply_null()

    if not check_type(s, entry, TYPE_STRING):
        return 0
    if time_index > 0 and not _moment(s, time_index, flags, "getex", &expire_ms):
        return 0

    s.reply_entry_string(entry)
    if flags & ABSOLUTE and expire_ms <= s.keyspace.now_ms and deletes_expired:
        s.keyspace.remove(s.database, &key)
        s.changed(1)
        return effect_delete(s, key.name)

    if time_index > 0:
        s.keyspace.set_expiry(s.database, &key, entry, expire_ms)
        s.changed(1)
        s.effect(3)
        s.effect_arg_word("PEXPIREAT")
        s.effect_arg(key.name)
        return s.effect_arg_int64(expire_ms)

    if flags & NO_EXPIRY and entry_expiry_ms(entry) != EXPIRY_NONE:
        s.keyspace.set_expiry(s.database, &key, entry, EXPIRY_NONE)
        s.changed(1)
        s.effect(2)
        s.effect_arg_word("PERSIST")
        return s.effect_arg(key.name)
    return 0


cdef int _mget(Session s) except -1:
    cdef Key key
    cdef Entry *entry
    cdef Entry *copy
    cdef int index

    s.reply_array(s.argc - 1)
    for index in range(1, s.argc):
        key = s.key_at(index)
        entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
        try:
            if entry == NULL or entry_type(entry) != TYPE_STRING:
                s.reply_null()
            else:
                s.reply_entry_string(entry)
        finally:
            if copy != NULL:
                s.keyspace.free_copy(copy)
    return 0


cdef int _put_pairs(Session s) except -1:
    cdef Key key
    cdef int index
    for index in range(1, s.argc, 2):
        key = s.key_at(index)
        _put(s, &key, index + 1, EXPIRY_NONE)
    return s.changed((s.argc - 1) // 2)


cdef int _mset(Session s) except -1:
    if s.argc % 2 == 0:
        return s.reply_error("ERR wrong number of arguments for 'mset' command")
    _put_pairs(s)
    return s.reply_ok()


cdef int _msetnx(Session s) except -1:
    cdef Key key
    cdef int index
    if s.argc % 2 == 0:
        return s.reply_error("ERR wrong number of arguments for 'msetnx' command")

    for index in range(1, s.argc, 2):
        key = s.key_at(index)
        if s.keyspace.find_key(s.database, &key) != NULL:
            return s.reply_int64(0)

    _put_pairs(s)
    return s.reply_int64(1)


cdef int _msetex(Session s) except -1:
    cdef Key key
    cdef int64_t count = 0, expire_ms = EXPIRY_NONE
    cdef int flags = 0, time_index = 0, index, end
    cdef TagMetadata tag_meta
    cdef bint tagged, exists

    if not span_to_int64(s.argv[1], &count) or not 1 <= count <= INT32_MAX:
        return s.reply_error("ERR invalid numkeys value")
    if 2 * count > s.argc - 2:
        return s.reply_error("ERR wrong number of key-value pairs")

    end = 2 + 2 * <int> count
    if not _parse_options(s, end, True, NULL, &flags, &time_index):
        return 0
    if time_index > 0 and not _moment(s, time_index, flags, "msetex", &expire_ms):
        return 0
    if flags & KEEP_EXPIRY:
        expire_ms = EXPIRY_KEEP

    if flags & (ONLY_NEW | ONLY_OLD):
        for index in range(2, end, 2):
            key = s.key_at(index)
            exists = s.keyspace.find_key(s.database, &key) != NULL
            if (flags & ONLY_NEW and exists) or (flags & ONLY_OLD and not exists):
                return s.reply_int64(0)

    # Not every replica knows MSETEX, so it is replicated as a transaction of SETs.
    if count > 1:
        begin_effects(s)

    for index in range(2, end, 2):
        key = s.key_at(index)
        tag_meta.version = s.keyspace.tags.version
        # The lookup deletes an expired key, whose expiry the new value must not inherit.
        tagged = flags & KEEP_EXPIRY and _inherits_tags(s, &key, s.keyspace.find_key(s.database, &key), &tag_meta)

        _put(s, &key, index + 1, expire_ms)
        s.changed(1)
        if tagged:
            begin_effects(s)
        _effect_set(s, &key, s.argv[index + 1], expire_ms)
        if tagged:
            write_tag_meta(s, &key, &tag_meta)
    return s.reply_int64(1)


# --- parts of values -------------------------------------------------------------------------------------

cdef int _append(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Span more = s.argv[2]
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef uint8_t scratch[24]
    cdef Py_ssize_t old_bytes
    if not check_type(s, entry, TYPE_STRING):
        return 0

    if entry == NULL:
        _put(s, &key, 2, EXPIRY_NONE)
        s.changed(1)
        return s.reply_int64(more.len_bytes)

    old_bytes = entry_string(entry, scratch).len_bytes
    if not _fits(s, old_bytes, more.len_bytes):
        return 0

    entry = s.keyspace.resize_string(s.database, &key, entry, old_bytes + more.len_bytes)
    copy_long(entry_mutable_bytes(entry) + old_bytes, more.at, <size_t> more.len_bytes)
    s.changed(1)
    return s.reply_int64(old_bytes + more.len_bytes)


cdef int _strlen(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.peek_key(s.database, &key)
    if entry == NULL:
        return s.reply_int64(0)

    if not s.no_touch:
        note_use(s.keyspace, s.database, &key, entry, USE_READ)
    if not check_type(s, entry, TYPE_STRING):
        return 0
    return s.reply_int64(entry_string_bytes(entry))


cdef int _getrange(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef int64_t first = 0, last = 0
    cdef Entry *entry
    cdef Entry *copy

    if not s.int64_at(2, &first) or not s.int64_at(3, &last):
        return 0

    entry = s.keyspace.read_briefly(s.database, &key, not s.no_touch, &copy)
    try:
        return _reply_range(s, entry, first, last)
    finally:
        if copy != NULL:
            s.keyspace.free_copy(copy)


cdef inline int _reply_range(Session s, Entry *entry, int64_t first, int64_t last) except -1:
    cdef int64_t len_bytes
    cdef Span value
    cdef uint8_t scratch[24]

    if entry == NULL:
        return s.reply_bulk(span_of(NULL, 0))
    if not check_type(s, entry, TYPE_STRING):
        return 0

    value = entry_string(entry, scratch)
    len_bytes = value.len_bytes
    if first < 0 and last < 0 and first > last:
        return s.reply_bulk(span_of(NULL, 0))

    # Negative offsets count from the end. len_bytes is not negative, so the sums cannot overflow.
    if first < 0:
        first += len_bytes
    if last < 0:
        last += len_bytes
    first = max(first, <int64_t> 0)
    last = max(last, <int64_t> 0)
    last = min(last, len_bytes - 1)

    if first > last:
        return s.reply_bulk(span_of(NULL, 0))
    return s.reply_entry_part(entry, span_of(value.at + first, <Py_ssize_t> (last - first + 1)))


cdef int _setrange(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Span patch = s.argv[3]
    cdef int64_t offset = 0, old_bytes = 0, new_bytes
    cdef Entry *entry
    cdef uint8_t scratch[24]

    if not s.int64_at(2, &offset):
        return 0
    if offset < 0:
        return s.reply_error("ERR offset is out of range")

    entry = s.keyspace.find(s.database, &key)
    if not check_type(s, entry, TYPE_STRING):
        return 0

    if entry != NULL:
        old_bytes = entry_string(entry, scratch).len_bytes
    if patch.len_bytes == 0:
        return s.reply_int64(old_bytes)

    if not _fits(s, offset, patch.len_bytes):
        return 0
    new_bytes = max(old_bytes, offset + patch.len_bytes)
    entry = s.keyspace.resize_string(s.database, &key, entry, <Py_ssize_t> new_bytes)
    copy_long(entry_mutable_bytes(entry) + offset, patch.at, <size_t> patch.len_bytes)
    s.changed(1)
    return s.reply_int64(new_bytes)


# --- numbers ---------------------------------------------------------------------------------------------

cdef int _add(Session s, int64_t by) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef int64_t value = 0
    cdef uint8_t scratch[24]
    cdef Span result

    if entry != NULL:
        if not check_type(s, entry, TYPE_STRING):
            return 0
        if entry_encoding(entry) == ENCODING_INT:
            value = entry_int64(entry)
        elif not span_to_int64(entry_string(entry, scratch), &value):
            return s.reply_not_integer()

    if (by < 0 and value < INT64_MIN - by) or (by > 0 and value > INT64_MAX - by):
        return s.reply_error("ERR increment or decrement would overflow")
    value += by

    if entry != NULL and has_notes(entry):
        result = span_of(scratch, int64_to_bytes(value, scratch))
        put_item(s.keyspace, s.database, &key, result, NULL, EXPIRY_KEEP, client_flags_of(entry), 0)
    else:
        s.keyspace.put_int64(s.database, &key, value, EXPIRY_KEEP)
    s.changed(1)
    return s.reply_int64(value)


cdef int _incr(Session s) except -1:
    return _add(s, 1)


cdef int _decr(Session s) except -1:
    return _add(s, -1)


cdef int _incrby(Session s) except -1:
    cdef int64_t by = 0
    if not s.int64_at(2, &by):
        return 0
    return _add(s, by)


cdef int _decrby(Session s) except -1:
    cdef int64_t by = 0
    if not s.int64_at(2, &by):
        return 0
    if by == INT64_MIN:
        return s.reply_error("ERR decrement would overflow")
    return _add(s, -by)


cdef int _incrbyfloat(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef long double value = 0, by = 0
    cdef uint8_t scratch[24]
    cdef char text[DECIMAL_BYTES_MAX]
    cdef Span result

    if entry != NULL:
        if not check_type(s, entry, TYPE_STRING):
            return 0
        if entry_encoding(entry) == ENCODING_INT:
            value = <long double> entry_int64(entry)
        elif not parse_decimal(entry_string(entry, scratch), &value):
            return s.reply_error("ERR value is not a valid float")

    if not parse_decimal(s.argv[2], &by):
        return s.reply_error("ERR value is not a valid float")
    value += by
    if not is_finite(value):
        return s.reply_error("ERR increment would produce NaN or Infinity")

    result = span_of(text, write_decimal(value, text))
    s.keyspace.put_raw(s.database, &key, result, EXPIRY_KEEP)
    s.changed(1)
    _effect_set(s, &key, result, EXPIRY_KEEP)
    return s.reply_bulk(result)


# --- the longest common subsequence ----------------------------------------------------------------------

cdef enum:
    LCS_COLUMNS = 65536  # columns computed between two checkpoints


cdef Span _string_at(Session s, int index, uint8_t *scratch, bint *ok) except *:
    cdef Key key = s.key_at(index)
    cdef Entry *entry = read_key(s, &key)
    ok[0] = entry == NULL or entry_type(entry) == TYPE_STRING
    if entry == NULL or not ok[0]:
        return span_of(NULL, 0)
    return entry_string(entry, scratch)


# lengths[i * (len(right) + 1) + j] = length of the longest subsequence common to left[:i] and right[:j].
cdef void _fill_lengths(Span left, Span right, uint32_t *lengths) noexcept nogil:
    cdef Py_ssize_t row, column, first, end
    cdef Py_ssize_t width = right.len_bytes + 1
    cdef uint32_t *above
    cdef uint32_t *here

    for column in range(width):
        lengths[column] = 0
        if column % LCS_COLUMNS == 0 and checkpoint_quietly(2 * min(width, <Py_ssize_t> LCS_COLUMNS)):
            return

    for row in range(1, left.len_bytes + 1):
        above = lengths + (row - 1) * width
        here = above + width
        here[0] = 0
        end = 1
        while True:
            first, end = end, min(end + LCS_COLUMNS, width)
            if checkpoint_quietly(4 + 2 * (end - first)):
                return
            for column in range(first, end):
                if left.at[row - 1] == right.at[column - 1]:
                    here[column] = above[column - 1] + 1
                else:
                    here[column] = max(above[column], here[column - 1])
            if end == width:
                break


cdef int _lcs(Session s) except -1:
    cdef uint8_t left_scratch[24]
    cdef uint8_t right_scratch[24]
    cdef bint left_ok = True, right_ok = True
    cdef Span left, right
    cdef bint want_indexes = False, want_length = False, want_match_lengths = False
    cdef int64_t shortest = 0
    cdef int index = 3
    cdef uint64_t table_bytes
    cdef uint32_t *lengths

    # The second lookup may delete an expired entry, but never the live entry that the first one returned.
    left = _string_at(s, 1, left_scratch, &left_ok)
    right = _string_at(s, 2, right_scratch, &right_ok)
    if not left_ok or not right_ok:
        return s.reply_error("ERR The specified keys must contain string values")

    while index < s.argc:
        if span_is(s.argv[index], "IDX"):
            want_indexes = True
        elif span_is(s.argv[index], "LEN"):
            want_length = True
        elif span_is(s.argv[index], "WITHMATCHLEN"):
            want_match_lengths = True
        elif span_is(s.argv[index], "MINMATCHLEN") and index + 1 < s.argc:
            index += 1
            if not s.int64_at(index, &shortest):
                return 0
        else:
            return s.reply_syntax_error()
        index += 1

    if want_indexes and want_length:
        return s.reply_error("ERR If you want both the length and indexes, please just use IDX.")
    if left.len_bytes >= 0xFFFFFFFE or right.len_bytes >= 0xFFFFFFFE:
        return s.reply_error("ERR String too long for LCS")

    # Both factors are below 2**32, so the product cannot overflow. Four times the product could, so the limit is divided instead.
    table_bytes = <uint64_t> (left.len_bytes + 1) * <uint64_t> (right.len_bytes + 1)
    if table_bytes > <uint64_t> s.engine.limits.bulk_len_max // sizeof(uint32_t):
        return s.reply_error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    if 0 < <uint64_t> s.engine.client_room_bytes < table_bytes * sizeof(uint32_t):
        return s.reply_error("ERR Insufficient memory, transient memory for LCS exceeds the memory for clients")

    lengths = <uint32_t *> malloc(table_bytes * sizeof(uint32_t))
    if lengths == NULL:
        return s.reply_error("ERR Insufficient memory, failed allocating transient memory for LCS")
    try:
        _fill_lengths(left, right, lengths)
        checkpoint(0)
        if want_length:
            return s.reply_int64(lengths[table_bytes - 1])
        return _reply_lcs(s, left, right, lengths, want_indexes, want_match_lengths, shortest)
    finally:
        free(lengths)


# Walks the table backwards from its last corner. Where left and right agree the byte belongs to the
# subsequence; a run of such steps is one match.
cdef int _reply_lcs(
    Session s, Span left, Span right, uint32_t *lengths, bint want_indexes, bint want_match_lengths, int64_t shortest
) except -1:
    cdef Py_ssize_t width = right.len_bytes + 1
    cdef Py_ssize_t row = left.len_bytes, column = right.len_bytes
    cdef Py_ssize_t total = lengths[row * width + column]
    cdef Py_ssize_t left_of = total
    cdef Py_ssize_t run = 0  # length of the current match, which starts at (row, column)
    cdef bytes common = bytes(total)
    cdef char *into = common

    matches = []
    while row > 0 and column > 0:
        checkpoint(4)
        if left.at[row - 1] == right.at[column - 1]:
            row -= 1
            column -= 1
            left_of -= 1
            into[left_of] = <char> left.at[row]
            run += 1
            if row > 0 and column > 0:
                continue
            _note_match(matches, row, column, run, shortest)
            run = 0
        else:
            if run > 0:
                _note_match(matches, row, column, run, shortest)
                run = 0
            if lengths[(row - 1) * width + column] > lengths[row * width + column - 1]:
                row -= 1
            else:
                column -= 1

    if not want_indexes:
        return s.reply_bulk(span_of(<const char *> common, total))

    s.reply_map(2)
    s.reply_bulk(span_of(<const char *> b"matches", 7))
    s.reply_array(len(matches))
    for first_left, first_right, count in matches:
        s.reply_array(3 if want_match_lengths else 2)
        for first in (first_left, first_right):
            s.reply_array(2)
            s.reply_int64(first)
            s.reply_int64(first + count - 1)
        if want_match_lengths:
            s.reply_int64(count)

    s.reply_bulk(span_of(<const char *> b"len", 3))
    return s.reply_int64(total)


cdef int _note_match(list matches, Py_ssize_t row, Py_ssize_t column, Py_ssize_t run, int64_t shortest) except -1:
    if run >= shortest:
        matches.append((row, column, run))
    return 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"get", <void *> _get)
    registry.add_compiled(b"set", <void *> _set)
    registry.add_compiled(b"setnx", <void *> _setnx)
    registry.add_compiled(b"setex", <void *> _setex)
    registry.add_compiled(b"psetex", <void *> _psetex)
    registry.add_compiled(b"getset", <void *> _getset)
    registry.add_compiled(b"getdel", <void *> _getdel)
    registry.add_compiled(b"getex", <void *> _getex)
    registry.add_compiled(b"mget", <void *> _mget)
    registry.add_compiled(b"mset", <void *> _mset)
    registry.add_compiled(b"msetnx", <void *> _msetnx)
    registry.add_compiled(b"msetex", <void *> _msetex)
    registry.add_compiled(b"append", <void *> _append)
    registry.add_compiled(b"strlen", <void *> _strlen)
    registry.add_compiled(b"getrange", <void *> _getrange)
    registry.add_compiled(b"substr", <void *> _getrange)
    registry.add_compiled(b"setrange", <void *> _setrange)
    registry.add_compiled(b"incr", <void *> _incr)
    registry.add_compiled(b"decr", <void *> _decr)
    registry.add_compiled(b"incrby", <void *> _incrby)
    registry.add_compiled(b"decrby", <void *> _decrby)
    registry.add_compiled(b"incrbyfloat", <void *> _incrbyfloat)
    registry.add_compiled(b"lcs", <void *> _lcs)
