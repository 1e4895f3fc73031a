"""memcached's classic text commands: get, set and their variants.

A key that holds another type than a string counts as a miss for reads and updates. `add` does not overwrite such a key, but
`set` does, like Redis's SET.

Replicas and the AOF receive Redis commands, which any replica can apply. The metadata that those commands cannot express
precedes them as a note (data/items.pyx).
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memmove

from node.engine.data.items cimport (
    NOTE_BYTES_MAX,
    cas_of,
    client_flags_of,
    next_cas,
    put_item,
    put_notes,
    settle_cas,
    write_note,
    write_uint64,
)
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE, Key
from node.engine.memcached.conversation cimport (
    EXISTS,
    NOT_FOUND,
    NOT_STORED,
    STORED,
    VERB_ADD,
    VERB_APPEND,
    VERB_CAS,
    VERB_DECR,
    VERB_DELETE,
    VERB_GAT,
    VERB_GATS,
    VERB_GET,
    VERB_GETS,
    VERB_INCR,
    VERB_PREPEND,
    VERB_REPLACE,
    VERB_SET,
    VERB_TOUCH,
    Memcached,
    MemcachedSession,
    Outcome,
    Verb,
    expires_at,
)
from node.engine.memcached.words cimport word_is, word_to_uint64
from node.engine.memory.buf cimport buf_append, buf_reserve
from node.engine.memory.checkpoints cimport checkpoint_reply
from node.engine.memory.entry cimport (
    ENCODING_ITEM,
    ENCODING_LARGE,
    ENTRY_FETCHED,
    TYPE_STRING,
    Entry,
    entry_encoding,
    entry_expiry_ms,
    entry_mutable_bytes,
    entry_string,
    entry_type,
    entry_value,
)
from node.engine.memory.span cimport Span, span_of
from node.engine.memory.value cimport Value, value_pin
from node.engine.requests.replies cimport Pin

cdef enum:
    NUMBER_TEXT_MAX = 20

cdef const char *NO_NUMBER = b"CLIENT_ERROR cannot increment or decrement non-numeric value"


cdef const char *OUTCOMES[4]
OUTCOMES[<int> STORED] = b"STORED"
OUTCOMES[<int> NOT_STORED] = b"NOT_STORED"
OUTCOMES[<int> EXISTS] = b"EXISTS"
OUTCOMES[<int> NOT_FOUND] = b"NOT_FOUND"


# --- effects -----------------------------------------------------------------------------------------------

cdef int effect_put(MemcachedSession s, Key *key, const Entry *entry) except -1:
    cdef uint8_t note[NOTE_BYTES_MAX]
    cdef uint8_t scratch[24]
    cdef int64_t expire_ms = entry_expiry_ms(entry)
    s.changed(1)
    if not s.engine.effects.active:
        s.effect_written = True
        return 0
    if expire_ms != EXPIRY_NONE and expire_ms < s.keyspace.now_ms:  # already expired, so replicate a DEL instead of a SET
        s.effect(2)
        s.effect_arg_word("DEL")
        return s.effect_arg(key.name)
    s.effect(2)
    s.effect_arg_word("PING")
    s.effect_arg(span_of(note, write_note(entry, note)))
    s.effect(3 if expire_ms == EXPIRY_NONE else 5)
    s.effect_arg_word("SET")
    s.effect_arg(key.name)
    s.effect_arg(entry_string(entry, scratch))
    if expire_ms != EXPIRY_NONE:
        s.effect_arg_word("PXAT")
        s.effect_arg_int64(expire_ms)
    return 0


cdef int remove(MemcachedSession s, Key *key) except -1:
    s.keyspace.remove(s.database, key)
    s.changed(1)
    s.effect(2)
    s.effect_arg_word("DEL")
    return s.effect_arg(key.name)


cdef Entry *expire(MemcachedSession s, Key *key, Entry *entry, int64_t expire_ms) except NULL:
    entry = s.keyspace.set_expiry(s.database, key, entry, expire_ms)
    s.changed(1)
    s.effect(2 if expire_ms == EXPIRY_NONE else 3)
    s.effect_arg_word("PERSIST" if expire_ms == EXPIRY_NONE else "PEXPIREAT")
    s.effect_arg(key.name)
    if expire_ms != EXPIRY_NONE:
        s.effect_arg_int64(expire_ms)
    return entry


# `entry` is NULL after a miss.
cdef int touch(MemcachedSession s, Key *key, Entry *entry) except -1:
    cdef int64_t expire_ms = expires_at(s.keyspace.now_ms, s.request.exptime)
    cdef bint deletes = expire_ms != EXPIRY_NONE and expire_ms <= s.keyspace.now_ms
    if entry != NULL:
        if deletes:
            return remove(s, key)
        expire(s, key, entry, expire_ms)
    elif deletes and s.keyspace.find_key(s.database, key) == NULL:  # a key of another type stays
        s.keyspace.remove(s.database, key)  # ends a lease
    return 0


# --- reading -----------------------------------------------------------------------------------------------

cdef Entry *read(MemcachedSession s, Key *key) except? NULL:
    cdef Entry *entry = s.keyspace.read(s.database, key)
    return entry if entry != NULL and entry_type(entry) == TYPE_STRING else NULL


cdef void note_fetched(Entry *entry) noexcept:
    if entry_encoding(entry) == ENCODING_ITEM or entry_encoding(entry) == ENCODING_LARGE:
        entry.flags |= ENTRY_FETCHED


cdef int write_bytes(MemcachedSession s, const Entry *entry) except -1:
    cdef uint8_t scratch[24]
    cdef Span text = entry_string(entry, scratch)
    cdef Pin pin
    if checkpoint_reply(text.len_bytes):
        return 0
    if entry_encoding(entry) != ENCODING_LARGE or text.len_bytes < 2:
        return buf_append(&s.out, text.at, text.len_bytes)
    # Send the value from its own block, without a copy (replies.pyx). A pin cannot end a reply, so the last byte is copied.
    buf_reserve(&s.pins, sizeof(Pin))
    pin.at_bytes = s.out.used_bytes
    pin.value = entry_value(entry)
    pin.from_byte = text.at
    pin.len_bytes = text.len_bytes - 1
    buf_append(&s.out, text.at + pin.len_bytes, 1)
    buf_append(&s.pins, &pin, sizeof(Pin))
    value_pin(pin.value)
    s.pinned_bytes += pin.len_bytes
    return 0


cdef int write_value(MemcachedSession s, const Entry *entry) except -1:
    write_bytes(s, entry)
    return buf_append(&s.out, b"\r\n", 2)


cdef int _write_item(MemcachedSession s, Span name, const Entry *entry, bint with_cas, uint64_t cas) except -1:
    cdef uint8_t scratch[24]
    cdef uint8_t *at
    buf_reserve(&s.out, name.len_bytes + 80)
    at = s.out.data + s.out.used_bytes
    memcpy(at, b"VALUE ", 6)
    memcpy(at + 6, name.at, <size_t> name.len_bytes)
    at += 6 + name.len_bytes
    at[0] = 32
    at = write_uint64(client_flags_of(entry), at + 1)
    at[0] = 32
    at = write_uint64(<uint64_t> entry_string(entry, scratch).len_bytes, at + 1)
    if with_cas:
        at[0] = 32
        at = write_uint64(cas, at + 1)
    at[0] = 13
    at[1] = 10
    s.out.used_bytes = at + 2 - s.out.data
    return write_value(s, entry)


cdef int _get(MemcachedSession s) except -1:
    cdef bint with_cas = s.request.verb == VERB_GETS
    cdef Entry *entry
    cdef Entry *copy
    cdef Key key
    cdef int index
    for index in range(1, s.argc):
        key = s.key_at(index)
        entry = s.keyspace.read_briefly(s.database, &key, True, &copy)
        try:
            if copy != NULL and with_cas and entry_type(copy) == TYPE_STRING and cas_of(copy) == 0:
                entry = s.keyspace.find(s.database, &key)  # its first cas value must be stored with it
            _answer_get(s, &key, entry, with_cas)
            if copy != NULL and entry == copy and copy.flags & ENTRY_FETCHED:
                entry = s.keyspace.find_key(s.database, &key)
                if entry != NULL:
                    entry.flags |= ENTRY_FETCHED
        finally:
            if copy != NULL:
                s.keyspace.free_copy(copy)
    return buf_append(&s.out, b"END\r\n", 5)


cdef inline int _answer_get(MemcachedSession s, Key *key, Entry *entry, bint with_cas) except -1:
    cdef uint64_t cas = 0
    s.shared.counters.cmd_get += 1
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        s.shared.counters.get_misses += 1
        if word_is(key.name, b"AmazonElastiCache:cluster", 25) and s.shared.ask is not None:
            _write_endpoint(s)
        return 0
    s.shared.counters.get_hits += 1
    if with_cas:
        cas = settle_cas(s.keyspace, s.database, key, &entry)
    note_fetched(entry)
    return _write_item(s, key.name, entry, with_cas, cas)


# Clients older than `config get cluster` discover the nodes with a `get` of a special key.
cdef int _write_endpoint(MemcachedSession s) except -1:
    cdef bytes text = s.shared.ask(s, [b"get", b"AmazonElastiCache:cluster"])
    return buf_append(&s.out, <const char *> text, len(text))


cdef int _gat(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read(s, &key)
    cdef bint with_cas = s.request.verb == VERB_GATS
    cdef uint64_t cas = 0
    s.shared.counters.cmd_touch += 1
    if entry == NULL:
        s.shared.counters.touch_misses += 1
        return touch(s, &key, NULL)
    s.shared.counters.touch_hits += 1
    if with_cas:
        cas = settle_cas(s.keyspace, s.database, &key, &entry)
    note_fetched(entry)
    _write_item(s, key.name, entry, with_cas, cas)
    return touch(s, &key, entry)


# --- storing -----------------------------------------------------------------------------------------------

cdef int _set_whole(
    MemcachedSession s, Key *key, int value_at, int64_t expire_ms, uint32_t client_flags, uint64_t cas, Entry **stored
) except -1:
    cdef Value *value = NULL
    if expire_ms != EXPIRY_NONE and expire_ms != EXPIRY_KEEP and expire_ms <= s.keyspace.now_ms:
        stored[0] = NULL  # the value has already expired
        if s.keyspace.find_key(s.database, key) != NULL:
            return remove(s, key)
        s.keyspace.remove(s.database, key)  # ends a lease
        return 0
    if s.parser.arrived.used_bytes > 0:
        value = s.argument_value(value_at)
    stored[0] = put_item(s.keyspace, s.database, key, s.argv[value_at], value, expire_ms, client_flags, cas)
    s.shared.counters.total_items += 1
    return effect_put(s, key, stored[0])


# Prepends or appends `more` to a string, and keeps its flags and expiry.
cdef int _extend(MemcachedSession s, Key *key, Entry *entry, Span more, bint in_front, uint64_t cas, Entry **stored) except -1:
    cdef uint8_t scratch[24]
    cdef Py_ssize_t old_bytes = entry_string(entry, scratch).len_bytes
    cdef uint8_t *text
    entry = s.keyspace.resize_string(s.database, key, entry, old_bytes + more.len_bytes)
    text = entry_mutable_bytes(entry)
    if in_front:
        memmove(text + more.len_bytes, text, <size_t> old_bytes)
        memcpy(text, more.at, <size_t> more.len_bytes)
    else:
        memcpy(text + old_bytes, more.at, <size_t> more.len_bytes)
    stored[0] = put_notes(s.keyspace, s.database, key, client_flags_of(entry), cas, 0)
    s.shared.counters.total_items += 1
    return effect_put(s, key, stored[0])


cdef Outcome store(
    MemcachedSession s, Key *key, Verb verb, int value_at, int64_t expire_ms, uint32_t client_flags, bint has_cas,
    uint64_t want_cas, uint64_t new_cas, Entry **stored,
) except *:
    cdef Entry *entry = NULL
    cdef uint8_t scratch[24]
    s.shared.counters.cmd_set += 1
    if verb != VERB_SET or has_cas:
        if has_cas or verb == VERB_APPEND or verb == VERB_PREPEND:
            entry = s.keyspace.find(s.database, key)
        else:
            entry = s.keyspace.find_key(s.database, key)
        if verb == VERB_ADD:
            if entry != NULL:
                return NOT_STORED
        elif entry == NULL or entry_type(entry) != TYPE_STRING:
            if has_cas and verb != VERB_APPEND and verb != VERB_PREPEND:
                s.shared.counters.cas_misses += 1
                return NOT_FOUND
            return NOT_STORED
        elif has_cas:
            if settle_cas(s.keyspace, s.database, key, &entry) != want_cas:
                s.shared.counters.cas_badval += 1
                return EXISTS
            s.shared.counters.cas_hits += 1
    if new_cas == 0:
        new_cas = next_cas(s.keyspace)
    if verb == VERB_APPEND or verb == VERB_PREPEND:
        if entry_string(entry, scratch).len_bytes + s.argv[value_at].len_bytes + key.name.len_bytes + 59 > s.shared.item_size_max:
            return NOT_STORED
        _extend(s, key, entry, s.argv[value_at], verb == VERB_PREPEND, new_cas, stored)
    else:
        _set_whole(s, key, value_at, expire_ms, client_flags, new_cas, stored)
    return STORED


cdef int _store(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *stored = NULL
    cdef Outcome outcome = store(
        s, &key, s.request.verb, s.argc - 1, expires_at(s.keyspace.now_ms, s.request.exptime), s.request.client_flags,
        s.request.verb == VERB_CAS, s.request.number, 0, &stored,
    )
    if outcome == STORED:
        return buf_append(&s.out, b"STORED\r\n", 8)
    return s.write_line(OUTCOMES[<int> outcome])


# --- numbers -----------------------------------------------------------------------------------------------

# Increments or decrements a numeric string. Writes the result to `into` and returns its length; 0: the string is not a number.
cdef Py_ssize_t add(
    MemcachedSession s, Key *key, Entry *entry, bint up, uint64_t by, uint64_t new_cas, uint8_t *into, Entry **stored
) except -1:
    cdef uint8_t scratch[24]
    cdef Span text = entry_string(entry, scratch)
    cdef uint64_t value = 0
    while text.len_bytes > 0 and text.at[text.len_bytes - 1] == 32:  # memcached pads a number that has become shorter with blanks
        text.len_bytes -= 1
    if not word_to_uint64(text, &value):
        return 0
    if up:
        value += by
    else:
        value = value - by if value > by else 0
    text = span_of(into, write_uint64(value, into) - into)
    stored[0] = put_item(
        s.keyspace, s.database, key, text, NULL, EXPIRY_KEEP, client_flags_of(entry),
        next_cas(s.keyspace) if new_cas == 0 else new_cas,
    )
    effect_put(s, key, stored[0])
    if up:
        s.shared.counters.incr_hits += 1
    else:
        s.shared.counters.decr_hits += 1
    return text.len_bytes


cdef void note_missing_number(MemcachedSession s, bint up) noexcept:
    if up:
        s.shared.counters.incr_misses += 1
    else:
        s.shared.counters.decr_misses += 1


cdef int _arithmetic(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef Entry *stored
    cdef uint8_t text[NUMBER_TEXT_MAX]
    cdef bint up = s.request.verb == VERB_INCR
    cdef Py_ssize_t text_bytes
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        note_missing_number(s, up)
        return s.write_line(b"NOT_FOUND")
    text_bytes = add(s, &key, entry, up, s.request.number, 0, text, &stored)
    if text_bytes == 0:
        return s.write_line(NO_NUMBER)
    buf_append(&s.out, text, text_bytes)
    return buf_append(&s.out, b"\r\n", 2)


# --- the rest ----------------------------------------------------------------------------------------------

cdef int _touch(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read(s, &key)
    s.shared.counters.cmd_touch += 1
    if entry == NULL:
        s.shared.counters.touch_misses += 1
        touch(s, &key, NULL)
        return s.write_line(b"NOT_FOUND")
    s.shared.counters.touch_hits += 1
    touch(s, &key, entry)
    return s.write_line(b"TOUCHED")


cdef int _delete(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find_key(s.database, &key)
    if entry == NULL:
        s.keyspace.remove(s.database, &key)  # ends a lease
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        s.shared.counters.delete_misses += 1
        return s.write_line(b"NOT_FOUND")
    s.shared.counters.delete_hits += 1
    remove(s, &key)
    return s.write_line(b"DELETED")


def install(Memcached memcached not None):
    """Registers the handlers of the classic commands."""
    cdef Verb verb
    memcached.answer(VERB_GET, <void *> _get)
    memcached.answer(VERB_GETS, <void *> _get)
    memcached.answer(VERB_GAT, <void *> _gat)
    memcached.answer(VERB_GATS, <void *> _gat)
    for verb in (VERB_SET, VERB_ADD, VERB_REPLACE, VERB_APPEND, VERB_PREPEND, VERB_CAS):
        memcached.answer(verb, <void *> _store)
    memcached.answer(VERB_INCR, <void *> _arithmetic)
    memcached.answer(VERB_DECR, <void *> _arithmetic)
    memcached.answer(VERB_TOUCH, <void *> _touch)
    memcached.answer(VERB_DELETE, <void *> _delete)
