"""Compares a string with a value or a digest: DELEX, DELIFEQ, DIGEST and the conditions of SET.

Replicas receive a plain DEL or SET, which older versions understand.
"""

from libc.stdint cimport uint8_t, uint64_t

from node.engine.commands.common cimport effect_delete, read_key
from node.engine.data.keyspace cimport Key
from node.engine.memory.entry cimport TYPE_STRING, entry_string, entry_type
from node.engine.memory.span cimport span_equal, span_of
from node.engine.memory.xxh3 cimport xxh3_64
from node.engine.requests.registry cimport Registry

cdef enum:
    DIGEST_CHARS = 16


# `out` has room for DIGEST_CHARS and a NUL.
cdef void _write_digest(Span value, const char *digits, char *out) noexcept nogil:
    cdef uint64_t digest = xxh3_64(value, True)
    cdef int at
    for at in range(DIGEST_CHARS):
        out[at] = digits[digest >> (60 - 4 * at) & 15]
    out[DIGEST_CHARS] = 0


cdef bint check_condition(Session s, Entry *entry, int condition, Span operand, bint *holds) except -1:
    cdef uint8_t scratch[24]
    cdef char digest[DIGEST_CHARS + 1]
    cdef bint equal
    if entry == NULL:
        equal = False
    elif entry_type(entry) != TYPE_STRING:
        s.reply_wrong_type()
        return False
    elif condition & IF_VALUE:
        equal = span_equal(entry_string(entry, scratch), operand)
    elif operand.len_bytes == DIGEST_CHARS:
        _write_digest(entry_string(entry, scratch), "0123456789ABCDEF", digest)
        equal = span_is(operand, digest)
    else:
        s.reply_error("ERR must be exactly 16 hexadecimal characters")
        return False
    holds[0] = not equal if condition & IF_NOT else equal
    return True


# The operand is the last argument. Condition 0 always holds.
cdef int _delete_if(Session s, Key *key, Entry *entry, int condition) except -1:
    cdef bint holds = True
    if condition and not check_condition(s, entry, condition, s.argv[s.argc - 1], &holds):
        return 0
    if (entry != NULL and not holds) or not s.keyspace.remove(s.database, key):
        return s.reply_int64(0)
    s.changed(1)
    effect_delete(s, key.name)
    return s.reply_int64(1)


cdef int _delex(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef int condition = 0
    if s.argc != 2 and s.argc != 4:
        return s.reply_error("ERR wrong number of arguments for 'delex' command")
    entry = s.keyspace.find(s.database, &key)
    if entry != NULL and s.argc == 4:
        if entry_type(entry) != TYPE_STRING:
            return s.reply_error("ERR Key should be of string type if conditions are specified")
        condition = condition_of(s.argv[2])
        if condition == 0:
            return s.reply_error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return _delete_if(s, &key, entry, condition)


cdef int _delifeq(Session s) except -1:
    cdef Key key = s.key_at(1)
    return _delete_if(s, &key, s.keyspace.find(s.database, &key), IF_VALUE)


cdef int _digest(Session s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read_key(s, &key)
    cdef uint8_t scratch[24]
    cdef char digest[DIGEST_CHARS + 1]
    if entry == NULL:
        return s.reply_null()
    if entry_type(entry) != TYPE_STRING:
        return s.reply_wrong_type()
    _write_digest(entry_string(entry, scratch), "0123456789abcdef", digest)
    return s.reply_bulk(span_of(digest, DIGEST_CHARS))


def install(Registry registry not None):
    """Registers this module's functions. The registry matches them to specs by name."""
    registry.add_compiled(b"delex", <void *> _delex)
    registry.add_compiled(b"delifeq", <void *> _delifeq)
    registry.add_compiled(b"digest", <void *> _digest)
