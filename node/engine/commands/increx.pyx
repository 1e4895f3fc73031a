"""INCREX: adds to a number within bounds, and sets its expiry in the same step.

Older replicas do not know the command. They receive INCRBY with the amount that was really added, or the SET of a float,
and PEXPIREAT or PERSIST in the same transaction.

Source: https://redis.io/docs/latest/commands/increx/
"""

from libc.float cimport LDBL_MAX
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint8_t
from libc.string cimport memset

from node.engine.commands.field_expiry cimport begin_effects
from node.engine.data.items cimport client_flags_of, has_notes, put_item
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE, Key
from node.engine.memory.decimals cimport DECIMAL_BYTES_MAX, is_finite, parse_decimal, write_decimal
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, TYPE_STRING, Entry, entry_string, entry_type
from node.engine.memory.span cimport Span, int64_to_bytes, span_is, span_of, span_to_int64
from node.engine.requests.expiry_options cimport ANY_TIME, expiry_time, expiry_unit
from node.engine.requests.registry cimport Registry
from node.engine.requests.resp cimport resp_line
from node.engine.requests.session cimport Session

cdef extern from *:
    bint __builtin_add_overflow(int64_t left, int64_t right, int64_t *result) nogil
    bint __builtin_sub_overflow(int64_t left, int64_t right, int64_t *result) nogil

cdef enum:
    BY_INTEGER = 16
    BY_FLOAT = 32
    LOWER = 64
    UPPER = 128
    SATURATE = 256
    PERSIST = 512
    ONLY_WITHOUT_EXPIRY = 1024  # ENX

cdef struct Options:
    int flags
    int lower_index  # in argv; 0: not given
    int upper_index
    int time_index
    int64_t by, lower, upper
    long double float_by, float_lower, float_upper
    int64_t expire_ms


# --- arguments. A function that returns 0 has written the error. -----------------------------------------

cdef bint _refuse(Session s, const char *error) except -1:
    s.reply_error(error)
    return False


# Returns the flag for an option word, or 0 if the word is unknown or conflicts with the flags in `given`.
cdef int _flag(Span word, int given) noexcept:
    if span_is(word, "BYINT") or span_is(word, "BYFLOAT"):
        return 0 if given & (BY_INTEGER | BY_FLOAT) else BY_INTEGER if span_is(word, "BYINT") else BY_FLOAT
    if span_is(word, "LBOUND"):
        return LOWER & ~given
    if span_is(word, "UBOUND"):
        return UPPER & ~given
    if span_is(word, "SATURATE"):
        return SATURATE & ~given
    if span_is(word, "ENX"):
        return 0 if given & PERSIST else ONLY_WITHOUT_EXPIRY & ~given
    if given & (ANY_TIME | PERSIST):
        return 0
    return PERSIST if span_is(word, "PERSIST") and not given & ONLY_WITHOUT_EXPIRY else expiry_unit(word)


cdef bint _read_words(Session s, Options *options) except -1:
    cdef int index = 2, flag
    while index < s.argc:
        flag = _flag(s.argv[index], options.flags)
        options.flags |= flag
        if not flag & (SATURATE | PERSIST | ONLY_WITHOUT_EXPIRY):
            index += 1
        if flag == 0 or index == s.argc:
            return _refuse(s, "ERR syntax error")
        if flag == BY_INTEGER and not span_to_int64(s.argv[index], &options.by):
            return _refuse(s, "ERR Increment is not an integer or out of range")
        if flag == BY_FLOAT and not parse_decimal(s.argv[index], &options.float_by):
            return _refuse(s, "ERR Increment is not a valid float")
        if flag == BY_FLOAT and not is_finite(options.float_by):
            return _refuse(s, "ERR BYFLOAT increment cannot be Infinity")
        if flag == LOWER:
            options.lower_index = index
        elif flag == UPPER:
            options.upper_index = index
        elif flag & ANY_TIME:
            options.time_index = index
        index += 1
    return True


cdef bint _read_bounds(Session s, Options *options) except -1:
    options.lower, options.upper = INT64_MIN, INT64_MAX
    options.float_lower, options.float_upper = -LDBL_MAX, LDBL_MAX
    if options.flags & BY_FLOAT:
        if options.lower_index and not parse_decimal(s.argv[options.lower_index], &options.float_lower):
            return _refuse(s, "ERR LBOUND is not a valid float")
        if options.upper_index and not parse_decimal(s.argv[options.upper_index], &options.float_upper):
            return _refuse(s, "ERR UBOUND is not a valid float")
    elif options.lower_index and not span_to_int64(s.argv[options.lower_index], &options.lower):
        return _refuse(s, "ERR LBOUND is not an integer or out of range")
    elif options.upper_index and not span_to_int64(s.argv[options.upper_index], &options.upper):
        return _refuse(s, "ERR UBOUND is not an integer or out of range")
    if options.lower > options.upper or options.float_lower > options.float_upper:
        return _refuse(s, "ERR LBOUND can't be greater than UBOUND")
    return True


cdef bint _read_expiry(Session s, Options *options) except -1:
    cdef int64_t value = 0
    if options.time_index == 0:
        return not options.flags & ONLY_WITHOUT_EXPIRY or _refuse(s, "ERR ENX flag requires an expiration")
    if not s.int64_at(options.time_index, &value):
        return False
    if value <= 0 or not expiry_time(value, options.flags, s.keyspace.now_ms, INT64_MAX, &options.expire_ms):
        return _refuse(s, "ERR invalid expire time in 'increx' command")
    return True


# --- storing ---------------------------------------------------------------------------------------------

# The key's new expiry: a time, EXPIRY_NONE, or EXPIRY_KEEP if it does not change.
cdef int64_t _new_expiry(const Options *options, const Entry *entry) noexcept:
    cdef bint expires = entry != NULL and entry.flags & ENTRY_HAS_EXPIRY != 0
    if options.flags & PERSIST:
        return EXPIRY_NONE if expires else EXPIRY_KEEP
    if options.time_index == 0 or (expires and options.flags & ONLY_WITHOUT_EXPIRY):
        return EXPIRY_KEEP
    return options.expire_ms


cdef int _effect(Session s, const char *name, int argc) except -1:
    s.effect(argc)
    s.effect_arg_word(name)
    return s.effect_arg(s.argv[1])


# `added` is used only for integers.
cdef int _store(Session s, Key *key, Entry *entry, const Options *options, Span value, int64_t added) except -1:
    cdef int64_t expire_ms = _new_expiry(options, entry)
    if 0 <= expire_ms <= s.keyspace.now_ms and not s.keyspace.replica_mode and not s.keyspace.keeps_expired:
        if s.keyspace.remove(s.database, key):
            s.changed(1)
            _effect(s, "DEL", 2)
        return 0
        # Store the value and set the expiry separately, as a replica does. That keeps the key's tags and its memcached flags.
    if options.flags & BY_FLOAT:
        entry = s.keyspace.put_raw(s.database, key, value, EXPIRY_KEEP)
    elif entry != NULL and has_notes(entry):
        entry = put_item(s.keyspace, s.database, key, value, NULL, EXPIRY_KEEP, client_flags_of(entry), 0)
    else:
        entry = s.keyspace.put_string(s.database, key, value, EXPIRY_KEEP)
    if expire_ms != EXPIRY_KEEP:
        s.keyspace.set_expiry(s.database, key, entry, expire_ms)
    s.changed(1)
    if expire_ms != EXPIRY_KEEP:
        begin_effects(s)
    if options.flags & BY_FLOAT:
        s.did_besides("incrbyfloat", key.name)
        _effect(s, "SET", 4)
        s.effect_arg(value)
        s.effect_arg_word("KEEPTTL")
    else:
        s.did_besides("incrby", key.name)
        _effect(s, "INCRBY", 3)
        s.effect_arg_int64(added)
    if expire_ms == EXPIRY_NONE:
        s.did_besides("persist", key.name)
        _effect(s, "PERSIST", 2)
    elif expire_ms != EXPIRY_KEEP:
        s.did_besides("expire", key.name)
        _effect(s, "PEXPIREAT", 3)
        s.effect_arg_int64(expire_ms)
    return 0


# --- adding ----------------------------------------------------------------------------------------------

cdef int _add_integer(Session s, Key *key, Entry *entry, const Options *options) except -1:
    cdef uint8_t digits[24]
    cdef int64_t old = 0, value = 0, added = 0
    cdef bint overflows
    if entry != NULL and not span_to_int64(entry_string(entry, digits), &old):
        return s.reply_not_integer()
    overflows = __builtin_add_overflow(old, options.by, &value)
    if not options.flags & SATURATE and (overflows or not options.lower <= value <= options.upper):
        value = old
    else:
        if overflows:
            value = INT64_MAX if options.by > 0 else INT64_MIN
        value = min(max(value, options.lower), options.upper)
        if __builtin_sub_overflow(value, old, &added):
            return s.reply_error("ERR applied increment would overflow")
        _store(s, key, entry, options, span_of(digits, int64_to_bytes(value, digits)), added)
    s.reply_array(2)
    s.reply_int64(value)
    return s.reply_int64(added)


# In RESP3 the reply is a double, written with all digits of the stored text.
cdef int _reply_float(Session s, long double value) except -1:
    cdef char text[DECIMAL_BYTES_MAX]
    cdef Span digits = span_of(text, write_decimal(value, text))
    return s.reply_bulk(digits) if s.resp == 2 else resp_line(&s.out, 44, digits)


cdef int _add_float(Session s, Key *key, Entry *entry, const Options *options) except -1:
    cdef uint8_t digits[24]
    cdef char text[DECIMAL_BYTES_MAX]
    cdef long double old = 0, value
    if entry != NULL and not parse_decimal(entry_string(entry, digits), &old):
        return s.reply_error("ERR value is not a valid float")
    if not is_finite(old):
        return s.reply_error("ERR value cannot be Infinity")
    value = old + options.float_by
    if not options.flags & SATURATE and not (is_finite(value) and options.float_lower <= value <= options.float_upper):
        value = old
    else:
        value = min(max(value, options.float_lower), options.float_upper)
        if not is_finite(value - old):
            return s.reply_error("ERR applied increment would be Infinity")
        _store(s, key, entry, options, span_of(text, write_decimal(value, text)), 0)
    s.reply_array(2)
    _reply_float(s, value)
    return _reply_float(s, value - old)


cdef int _increx(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef Options options
    memset(&options, 0, sizeof(Options))
    options.by = 1
    if not (_read_words(s, &options) and _read_bounds(s, &options) and _read_expiry(s, &options)):
        return 0
    entry = s.keyspace.find(s.database, &key)
    if entry != NULL and entry_type(entry) != TYPE_STRING:
        return s.reply_wrong_type()
    return _add_float(s, &key, entry, &options) if options.flags & BY_FLOAT else _add_integer(s, &key, entry, &options)


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"increx", <void *> _increx)
