"""The commands on the expiry of hash fields, as Redis 7.4 and 8.0 document them.

The grammar is the union of Redis 8.6's (options may follow the fields) and Valkey 9's (XX with GT or LT; HSETEX NX or XX), because
these servers replicate a command with the options as the client wrote them.

Replicas receive absolute times, not durations: HPEXPIREAT, after an HSET if the field also got a value (Redis 7.4 does not know
HSETEX). A field that is deleted because its expiry is in the past is replicated as HDEL. A replica stores the expiry that its
primary sends, even if that time has already passed.

Sources: https://redis.io/docs/latest/commands/hexpire/ and the pages of the others.
"""

from libc.stdint cimport INT64_MAX, int64_t, uint8_t

from node.engine.commands.common cimport find_typed, read_key
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.requests.call cimport EFFECTS_PENDING, EFFECTS_SINGLE
from node.engine.memory.entry cimport TYPE_HASH, Entry, entry_type
from node.engine.data.hashes cimport (
    FIELD_KEEP_EXPIRY,
    FIELD_NO_EXPIRY,
    hash_expiry,
    hash_get,
    hash_put,
    hash_remove,
    hash_set_expiry,
)
from node.engine.data.keyspace cimport Key
from node.engine.requests.expiry_options cimport ANY_TIME, AT_MS, AT_SECONDS, IN_MS, IN_SECONDS, expiry_time, expiry_unit
from node.engine.requests.registry cimport Registry
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_bytes, span_is, span_to_int64

cdef enum:
    KEEP = 16
    ONLY_NEW = 32  # FNX
    ONLY_OLD = 64  # FXX
    PERSIST = 128
    IF_NX = 256
    IF_XX = 512
    IF_GT = 1024
    IF_LT = 2048

cdef struct Options:
    int flags
    int time_index  # index in argv; 0: no time was given
    int first  # the fields are argv[first:end]
    int end

cdef enum:
    NO_SUCH_FIELD = -2
    NO_EXPIRY = -1
    CONDITION_NOT_MET = 0
    EXPIRY_SET = 1
    FIELD_DELETED = 2

# Redis stores field expiries in 46 bits, which reach the year 4199. A Valkey primary may send later times.
cdef int64_t MOMENT_MAX_MS = 0x3FFFFFFFFFFF


# --- helpers -------------------------------------------------------------------------------------------

cdef int _flag(Span word) noexcept:
    if span_is(word, "NX"):
        return IF_NX
    if span_is(word, "XX"):
        return IF_XX
    if span_is(word, "GT"):
        return IF_GT
    if span_is(word, "LT"):
        return IF_LT
    if span_is(word, "FNX"):
        return ONLY_NEW
    if span_is(word, "FXX"):
        return ONLY_OLD
    if span_is(word, "KEEPTTL"):
        return KEEP
    return PERSIST if span_is(word, "PERSIST") else expiry_unit(word)


cdef inline bint _contradictory(int flags) noexcept:
    return (flags & IF_NX != 0 and flags & (IF_XX | IF_GT | IF_LT) != 0) or (flags & IF_GT != 0 and flags & IF_LT != 0)


# Returns the error for the client, NULL if there is none. The arguments are those of _parse.
cdef const char *_read_options(Session s, int index, int each, int allowed, Options *options) noexcept:
    cdef int64_t count = 0
    cdef int flag
    options.flags = options.time_index = options.first = options.end = 0
    while index < s.argc:
        if options.first == 0 and index + 1 < s.argc and span_is(s.argv[index], "FIELDS"):
            if not span_to_int64(s.argv[index + 1], &count) or count < 1:
                if allowed & IF_GT:  # Redis words it differently for HEXPIRE
                    return "ERR Parameter `numFields` should be greater than 0"
                return "ERR Number of fields must be a positive integer"
            options.first = index + 2
            if count > (s.argc - options.first) // each:
                break
            index = options.end = options.first + <int> count * each
            continue
        flag = _flag(s.argv[index]) & allowed
        if s.apply_stream:  # Valkey accepts and replicates an option twice; the last one counts
            options.flags &= ~flag
        if flag & (ANY_TIME | KEEP | PERSIST) and options.flags & (ANY_TIME | KEEP | PERSIST):
            if allowed & PERSIST:
                return "ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified"
            return "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
        if flag & (ONLY_NEW | ONLY_OLD) and options.flags & (ONLY_NEW | ONLY_OLD):
            return "ERR Only one of FXX or FNX arguments can be specified"
        options.flags |= flag
        if flag == 0 or _contradictory(options.flags):
            break
        index += 1
        if flag & ANY_TIME:
            options.time_index = index
            index += 1
    if options.first == 0:
        return "ERR Mandatory argument FIELDS is missing or not at the right position"
    if index != s.argc:
        return "ERR The `numfields` parameter must match the number of arguments"
    return NULL


# Parses `FIELDS count field...` and the `allowed` flags around it, from argv[index] on. Each field takes `each` arguments.
# On failure the error is written.
cdef bint _parse(Session s, int index, int each, int allowed, Options *options) except -1:
    cdef const char *error = _read_options(s, index, each, allowed, options)
    if error != NULL:
        s.reply_error(error)
    return error == NULL


cdef int _invalid_expiry(Session s) except -1:
    cdef bytes text = b"ERR invalid expire time in '%s' command" % s.command.name.encode()
    return s.reply_error(text)


# Parses argv[index], in the unit given by `flags`, into an absolute time. On failure the error is written and 0 returned.
cdef bint _moment(Session s, int index, int flags, int64_t *when_ms) except -1:
    cdef int64_t value = 0
    if not s.int64_at(index, &value):
        return False
    if value < 0:
        s.reply_error("ERR invalid expire time, must be >= 0")
        return False
    if not expiry_time(value, flags, s.keyspace.now_ms, INT64_MAX if s.apply_stream else MOMENT_MAX_MS, when_ms):
        _invalid_expiry(s)
        return False
    return True


# Returns whether a field with this expiry must be deleted at once. Only a primary decides that.
cdef inline bint _is_past(Session s, int64_t when_ms) noexcept:
    return when_ms <= s.keyspace.now_ms and not s.keyspace.replica_mode and not s.keyspace.keeps_expired and not s.apply_stream


cdef int effect_field_expiry(Session s, Span key, Span field, int64_t when_ms) except -1:
    s.effect(6)
    s.effect_arg_word("HPEXPIREAT")
    s.effect_arg(key)
    s.effect_arg_int64(when_ms)
    s.effect_arg_word("FIELDS")
    s.effect_arg_word("1")
    return s.effect_arg(field)


cdef bint begin_effects(Session s) noexcept:
    if s.transaction_effects != EFFECTS_SINGLE:
        return False
    s.transaction_effects = EFFECTS_PENDING
    return True


# Tells listeners that an event concerns the fields argv[first:end:step].
cdef int _name_fields(Session s, const char *event, int first, int end, int step) except -1:
    cdef int index
    if s.engine.keys_observed:
        s.engine.observer.did_to_fields(s, event, [span_bytes(s.argv[index]) for index in range(first, end, step)])
    return 0


# Reports an event for those fields, from argv[first] on, that have this result.
cdef int _did_to_some(Session s, const char *event, int first, list results, int result) except -1:
    cdef int index
    if s.engine.keys_observed:
        s.did_besides(event, s.argv[1])
        fields = [span_bytes(s.argv[first + index]) for index in range(len(results)) if results[index] == result]
        s.engine.observer.did_to_fields(s, event, fields)
    return 0


# Begins the effect that names `count` of the fields.
cdef int _effect_fields(Session s, const char *word, Key *key, int64_t when_ms, int count) except -1:
    s.effect(5 + count if when_ms >= 0 else 2 + count)
    s.effect_arg_word(word)
    s.effect_arg(key.name)
    if when_ms >= 0:
        s.effect_arg_int64(when_ms)
        s.effect_arg_word("FIELDS")
        s.effect_arg_int64(count)
    return 0


# Replicates the outcome for the fields from argv[first] on; results[i] belongs to field i. Deletions are written first, which is
# safe because they do not affect the other fields' expiries.
cdef int _effects(Session s, Key *key, int first, int64_t when_ms, list results) except -1:
    cdef int deleted = results.count(FIELD_DELETED), updated = results.count(EXPIRY_SET), index
    if deleted > 0:
        _did_to_some(s, "hdel", first, results, FIELD_DELETED)
        _effect_fields(s, "HDEL", key, -1, deleted)
        for index in range(len(results)):
            if results[index] == FIELD_DELETED:
                s.effect_arg(s.argv[first + index])
    if updated > 0:
        _did_to_some(s, "hexpire", first, results, EXPIRY_SET)
        _effect_fields(s, "HPEXPIREAT", key, when_ms, updated)
        for index in range(len(results)):
            if results[index] == EXPIRY_SET:
                s.effect_arg(s.argv[first + index])
    return 0


# Sets one field's expiry, or deletes the field if that time has passed. Returns EXPIRY_SET or FIELD_DELETED.
cdef int _expire_field(Session s, Key *key, Entry **entry, Span field, int64_t when_ms) except -3:
    cdef bint removed = False
    if _is_past(s, when_ms):
        entry[0] = hash_remove(s.keyspace, s.database, key, entry[0], field, &removed)
        return FIELD_DELETED
    entry[0] = hash_set_expiry(s.keyspace, s.database, key, entry[0], field, when_ms)
    return EXPIRY_SET


# --- HEXPIRE and its variants --------------------------------------------------------------------------

cdef inline bint _condition_met(int flags, int64_t old_ms, int64_t when_ms) noexcept:
    if old_ms == FIELD_NO_EXPIRY:
        return flags & (IF_XX | IF_GT) == 0
    return not (flags & IF_NX or (flags & IF_GT and when_ms <= old_ms) or (flags & IF_LT and when_ms >= old_ms))


cdef int _expire(Session s, int unit) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t when_ms = 0, old_ms = 0
    cdef Options options
    cdef int index, changed = 0
    cdef list results = []
    if not find_typed(s, &key, TYPE_HASH, &entry) or not _moment(s, 2, unit, &when_ms):
        return 0
    if not _parse(s, 3, 1, IF_NX | IF_XX | IF_GT | IF_LT, &options):
        return 0
    for index in range(options.first, options.end):
        checkpoint(LOOKUP_WORK)
        if entry == NULL or not hash_expiry(s.keyspace, entry, s.argv[index], &old_ms):
            results.append(NO_SUCH_FIELD)
        elif not _condition_met(options.flags, old_ms, when_ms):
            results.append(CONDITION_NOT_MET)
        else:
            results.append(_expire_field(s, &key, &entry, s.argv[index], when_ms))
            changed += 1
    s.reply_array(options.end - options.first)
    for index in range(options.end - options.first):
        checkpoint(LOOKUP_WORK)
        s.reply_int64(results[index])
    if changed > 0:
        s.changed(changed)
        _effects(s, &key, options.first, when_ms, results)
    return 0


cdef int _hexpire(Session s) except -1:
    return _expire(s, IN_SECONDS)


cdef int _hpexpire(Session s) except -1:
    return _expire(s, IN_MS)


cdef int _hexpireat(Session s) except -1:
    return _expire(s, AT_SECONDS)


cdef int _hpexpireat(Session s) except -1:
    return _expire(s, AT_MS)


cdef int _hpersist(Session s) except -1:
    cdef Options options
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t old_ms = 0
    cdef int index, changed = 0
    cdef list results = []
    if not find_typed(s, &key, TYPE_HASH, &entry):
        return 0
    if not _parse(s, 2, 1, 0, &options):
        return 0
    s.reply_array(s.argc - 4)
    for index in range(4, s.argc):
        checkpoint(LOOKUP_WORK)
        if entry == NULL or not hash_expiry(s.keyspace, entry, s.argv[index], &old_ms):
            results.append(NO_SUCH_FIELD)
        elif old_ms == FIELD_NO_EXPIRY:
            results.append(NO_EXPIRY)
        else:
            entry = hash_set_expiry(s.keyspace, s.database, &key, entry, s.argv[index], FIELD_NO_EXPIRY)
            results.append(EXPIRY_SET)
            changed += 1
        s.reply_int64(results[index - 4])
    if changed > 0:
        s.changed(changed)
        _effect_persist(s, &key, 4, results)
    return 0


# --- reading expiries ----------------------------------------------------------------------------------

cdef int _ttl(Session s, bint moment, bint seconds) except -1:
    cdef Options options
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    cdef int64_t when_ms = 0
    cdef int index
    if entry != NULL and entry_type(entry) != TYPE_HASH:
        return s.reply_wrong_type()
    if not _parse(s, 2, 1, 0, &options):
        return 0
    s.reply_array(s.argc - 4)
    for index in range(4, s.argc):
        if entry == NULL or not hash_expiry(s.keyspace, entry, s.argv[index], &when_ms):
            s.reply_int64(NO_SUCH_FIELD)
        elif when_ms == FIELD_NO_EXPIRY:
            s.reply_int64(NO_EXPIRY)
        else:
            if not moment:
                when_ms = max(when_ms - s.keyspace.now_ms, <int64_t> 0)
            s.reply_int64(when_ms // 1000 + (when_ms % 1000 > 0) if seconds else when_ms)
    return 0


cdef int _httl(Session s) except -1:
    return _ttl(s, False, True)


cdef int _hpttl(Session s) except -1:
    return _ttl(s, False, False)


cdef int _hexpiretime(Session s) except -1:
    return _ttl(s, True, True)


cdef int _hpexpiretime(Session s) except -1:
    return _ttl(s, True, False)


# --- reading and writing with an expiry ------------------------------------------------------------------

# Writes the value of a field, null when there is none. Returns whether there is one.
cdef bint _reply_value(Session s, Entry *entry, Span field) except -1:
    cdef Span value
    cdef uint8_t digits[24]
    if entry == NULL or not hash_get(s.keyspace, entry, field, &value, digits):
        s.reply_null()
        return False
    s.reply_bulk(value)
    return True


cdef int _hgetdel(Session s) except -1:
    cdef Options options
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef bint removed = False
    cdef int index
    cdef list results = []
    if not find_typed(s, &key, TYPE_HASH, &entry):
        return 0
    if not _parse(s, 2, 1, 0, &options):
        return 0
    s.reply_array(s.argc - 4)
    for index in range(4, s.argc):
        checkpoint(LOOKUP_WORK)
        if not _reply_value(s, entry, s.argv[index]):
            results.append(NO_SUCH_FIELD)
            continue
        entry = hash_remove(s.keyspace, s.database, &key, entry, s.argv[index], &removed)
        results.append(FIELD_DELETED)
    if FIELD_DELETED in results:
        s.changed(results.count(FIELD_DELETED))
        _effects(s, &key, 4, -1, results)
    return 0


cdef int _hgetex(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef int64_t when_ms = 0, old_ms = 0
    cdef Options options
    cdef int index
    cdef list results = []
    if not find_typed(s, &key, TYPE_HASH, &entry) or not _parse(s, 2, 1, ANY_TIME | PERSIST, &options):
        return 0
    if options.time_index > 0 and not _moment(s, options.time_index, options.flags, &when_ms):
        return 0
    cdef bint persist = options.flags & PERSIST != 0
    cdef int first = options.first
    s.reply_array(options.end - first)
    for index in range(first, options.end):
        checkpoint(LOOKUP_WORK)
        results.append(NO_SUCH_FIELD)
        if not _reply_value(s, entry, s.argv[index]):
            continue
        if options.time_index > 0:
            results[index - first] = _expire_field(s, &key, &entry, s.argv[index], when_ms)
        elif persist and hash_expiry(s.keyspace, entry, s.argv[index], &old_ms) and old_ms != FIELD_NO_EXPIRY:
            entry = hash_set_expiry(s.keyspace, s.database, &key, entry, s.argv[index], FIELD_NO_EXPIRY)
            results[index - first] = EXPIRY_SET
    if results.count(NO_SUCH_FIELD) < len(results):
        s.changed(len(results) - results.count(NO_SUCH_FIELD))
        if persist:
            _effect_persist(s, &key, first, results)
        else:
            _effects(s, &key, first, when_ms, results)
    return 0


cdef int _effect_persist(Session s, Key *key, int first, list results) except -1:
    cdef int count = results.count(EXPIRY_SET), index
    _did_to_some(s, "hpersist", first, results, EXPIRY_SET)
    s.effect(4 + count)
    s.effect_arg_word("HPERSIST")
    s.effect_arg(key.name)
    s.effect_arg_word("FIELDS")
    s.effect_arg_int64(count)
    for index in range(len(results)):
        if results[index] == EXPIRY_SET:
            s.effect_arg(s.argv[first + index])
    return 0


cdef int _hsetex(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = NULL
    cdef Options options
    cdef int64_t when_ms = FIELD_NO_EXPIRY, old_ms = 0
    cdef bint created = False, there
    if not find_typed(s, &key, TYPE_HASH, &entry):
        return 0
    if not _parse(s, 2, 2, ANY_TIME | KEEP | ONLY_NEW | ONLY_OLD | IF_NX | IF_XX, &options):
        return 0
    cdef int flags = options.flags, time_index = options.time_index, first = options.first, end = options.end, index
    if time_index > 0 and not _moment(s, time_index, flags, &when_ms):
        return 0
    if flags & (IF_XX if entry == NULL else IF_NX):
        return s.reply_int64(0)
    if flags & (ONLY_NEW | ONLY_OLD):
        for index in range(first, end, 2):
            checkpoint(LOOKUP_WORK)
            there = entry != NULL and hash_expiry(s.keyspace, entry, s.argv[index], &old_ms)
            if there == (flags & ONLY_NEW != 0):
                return s.reply_int64(0)
    cdef bint past = time_index > 0 and _is_past(s, when_ms)
    for index in range(first, end, 2):
        checkpoint(LOOKUP_WORK)
        entry = hash_put(
            s.keyspace,
            s.database,
            &key,
            entry,
            s.argv[index],
            s.argv[index + 1],
            FIELD_KEEP_EXPIRY if flags & KEEP else FIELD_NO_EXPIRY if past else when_ms,
            &created,
        )
    _name_fields(s, "hset", first, end, 2)
    if past:  # keyspace events report both the set and the deletion; replicas receive only the deletion
        delete_fields(s, &key, entry, first, end, 2)
        s.did_besides("hdel", key.name)
        return s.reply_int64(1)
    s.changed((end - first) // 2)
    if time_index > 0:
        s.did_besides("hexpire", key.name)
        _name_fields(s, "hexpire", first, end, 2)
    _effect_setex(s, &key, entry, first, end, when_ms, flags & KEEP != 0)
    return s.reply_int64(1)


cdef int delete_fields(Session s, Key *key, Entry *entry, int first, int end, int step) except -1:
    cdef bint removed = False
    cdef list gone = []
    cdef int index
    for index in range(first, end, step):
        checkpoint(LOOKUP_WORK)
        removed = False
        if entry != NULL:
            entry = hash_remove(s.keyspace, s.database, key, entry, s.argv[index], &removed)
        if removed:
            gone.append(index)
    if not gone:
        return 0
    s.changed(len(gone))
    _effect_fields(s, "HDEL", key, -1, <int> len(gone))
    for index in gone:
        s.effect_arg(s.argv[index])
    if s.engine.keys_observed:
        s.engine.observer.did_to_fields(s, "hdel", [span_bytes(s.argv[index]) for index in gone])
    return <int> len(gone)


cdef int _effect_setex(Session s, Key *key, Entry *entry, int first, int end, int64_t when_ms, bint keep) except -1:
    cdef int64_t kept_ms = FIELD_NO_EXPIRY
    cdef int index
    if keep or when_ms >= 0:
        begin_effects(s)
    s.effect(2 + end - first)
    s.effect_arg_word("HSET")
    s.effect_arg(key.name)
    for index in range(first, end):
        s.effect_arg(s.argv[index])
    if when_ms >= 0:
        _effect_fields(s, "HPEXPIREAT", key, when_ms, (end - first) // 2)
        for index in range(first, end, 2):
            s.effect_arg(s.argv[index])
    elif keep:
        for index in range(first, end, 2):
            checkpoint(LOOKUP_WORK)
            if hash_expiry(s.keyspace, entry, s.argv[index], &kept_ms) and kept_ms >= 0:
                effect_field_expiry(s, key.name, s.argv[index], kept_ms)
    return 0


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"hexpire", <void *> _hexpire)
    registry.add_compiled(b"hpexpire", <void *> _hpexpire)
    registry.add_compiled(b"hexpireat", <void *> _hexpireat)
    registry.add_compiled(b"hpexpireat", <void *> _hpexpireat)
    registry.add_compiled(b"hpersist", <void *> _hpersist)
    registry.add_compiled(b"httl", <void *> _httl)
    registry.add_compiled(b"hpttl", <void *> _hpttl)
    registry.add_compiled(b"hexpiretime", <void *> _hexpiretime)
    registry.add_compiled(b"hpexpiretime", <void *> _hpexpiretime)
    registry.add_compiled(b"hgetdel", <void *> _hgetdel)
    registry.add_compiled(b"hgetex", <void *> _hgetex)
    registry.add_compiled(b"hsetex", <void *> _hsetex)
