"""memcached's meta commands, in which one-letter flags select what to return and what to change.

    mg <key> <flags>*                 HD <flags>*  or  VA <bytes> <flags>* CRLF <value>  or  EN
    ms <key> <bytes> <flags>* ...     HD, NS, EX or NF
    md, ma, mn, me

    b       the key is in base64
    q       omit the reply in the usual case
    k O     return the key; return this opaque token
    c f h   return the cas; the client flags; whether the item was read before
    l s t v return the idle time; the size; the remaining TTL; the value
    T N R   set the TTL; create a missing item; ask a client to recache if the TTL is below this
    C E     require this cas; store this new cas
    I       mark the item as stale instead of deleting or refusing it
    M F J D the mode; the client flags; the initial value; the delta

An item that is about to expire, is stale, or was just created by a miss is served to all clients. One client gets the flag W and
must recache it. The others get Z until it has done so.

Source: https://github.com/memcached/memcached/blob/master/doc/protocol.txt
"""

from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memset

from node.engine.data.items cimport cas_of, client_flags_of, next_cas, put_item, put_notes, settle_cas, write_uint64
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE, Key
from node.engine.memcached.classic cimport (
    NO_NUMBER,
    add,
    effect_put,
    expire,
    note_fetched,
    note_missing_number,
    remove,
    write_value,
    store,
)
from node.engine.memcached.conversation cimport (
    BAD_FORMAT,
    EXISTS,
    NOT_FOUND,
    NOT_STORED,
    STORED,
    VERB_ADD,
    VERB_APPEND,
    VERB_META_ARITHMETIC,
    VERB_META_CHANGE,
    VERB_META_DEBUG,
    VERB_META_DELETE,
    VERB_META_GET,
    VERB_META_SET,
    VERB_PREPEND,
    VERB_REPLACE,
    VERB_SET,
    Memcached,
    MemcachedSession,
    MetaFlags,
    Outcome,
    Verb,
    expires_at,
)
from node.engine.memcached.words cimport (
    from_base64,
    to_base64,
    word_is,
    word_to_int32,
    word_to_uint32,
    word_to_uint64,
)
from node.engine.memory.buf cimport buf_append, buf_append_span, buf_reserve
from node.engine.memory.entry cimport (
    ENTRY_FETCHED,
    ENTRY_ITEM_STATE,
    ENTRY_STALE,
    ENTRY_TOKEN_SENT,
    TYPE_STRING,
    Entry,
    entry_bytes,
    entry_expiry_ms,
    entry_string,
    entry_type,
)
from node.engine.memory.span cimport Span, span_of
from node.engine.structures.recency cimport HEAT_CLOCK, HEAT_TURNOVER, USE_READ, heat_idle
from node.engine.data.entries cimport note_use

cdef enum:
    WORDS_MAX = 19  # per line
    OPAQUE_BYTES_MAX = 32  # including the letter O
    CLOCK_MS = 1024  # heat_idle's unit

cdef const char *BAD_TOKEN = b"CLIENT_ERROR bad token in command line format"
cdef const char *OPAQUE_TOO_LONG = b"CLIENT_ERROR opaque token too long"


# --- reading the flags -------------------------------------------------------------------------------------

cdef int _first_flag(MemcachedSession s) noexcept:
    return 3 if s.request.verb == VERB_META_SET else 2


cdef int _past_flags(MemcachedSession s) noexcept:
    return s.argc - 1 if s.request.has_value else s.argc


# Parses the flags into s.meta. Returns the error message, or NULL.
cdef const char *_parse(MemcachedSession s) except? NULL:
    cdef MetaFlags *meta = &s.meta
    cdef uint64_t seen[2]
    cdef Span word, rest
    cdef uint8_t letter
    cdef int index
    cdef Py_ssize_t key_bytes
    cdef const char *wrong = NULL
    cdef bint opaque_too_long = False
    memset(meta, 0, sizeof(MetaFlags))
    meta.delta = 1
    seen[0] = seen[1] = 0
    for index in range(_first_flag(s), _past_flags(s)):
        word = s.argv[index]
        rest = span_of(word.at + 1, word.len_bytes - 1)
        letter = word.at[0]
        if letter >= 127 or seen[letter >> 6] >> (letter & 63) & 1:
            return b"CLIENT_ERROR duplicate flag"
        seen[letter >> 6] |= <uint64_t> 1 << (letter & 63)
        if letter == c'b':
            key_bytes = from_base64(s.argv[1], s.binary_key)
            if key_bytes < 0:
                wrong = b"CLIENT_ERROR error decoding key"
            else:
                s.argv[1] = span_of(s.binary_key, key_bytes)
            meta.key_binary = True
        elif letter == c'N':
            meta.vivify = True
            if not word_to_int32(rest, &meta.vivify_exptime):
                wrong = BAD_TOKEN
        elif letter == c'T':
            meta.has_exptime = True
            if not word_to_int32(rest, &meta.exptime):
                wrong = BAD_TOKEN
        elif letter == c'R':
            meta.has_recache = True
            if not word_to_int32(rest, &meta.recache_exptime):
                wrong = BAD_TOKEN
        elif letter == c'v':
            meta.value = True
        elif letter == c'u':
            meta.no_update = True
        elif letter == c'q':
            s.meta_quiet = True
        elif letter == c'I':
            meta.stale = True
        elif letter == c'F':
            if not word_to_uint32(rest, &meta.client_flags):
                wrong = BAD_FORMAT if wrong == NULL else wrong
        elif letter == c'C':
            meta.has_cas = True
            if not word_to_uint64(rest, &meta.cas):
                wrong = BAD_TOKEN
        elif letter == c'E':
            meta.has_new_cas = True
            if not word_to_uint64(rest, &meta.new_cas):
                wrong = BAD_TOKEN
        elif letter == c'M':
            if rest.len_bytes != 1:
                wrong = b"CLIENT_ERROR incorrect length for M token"
            else:
                meta.mode = <char> rest.at[0]
        elif letter == c'J':
            if not word_to_uint64(rest, &meta.initial):
                wrong = b"CLIENT_ERROR invalid numeric initial value"
        elif letter == c'D':
            if not word_to_uint64(rest, &meta.delta):
                wrong = b"CLIENT_ERROR invalid numeric delta value"
        elif letter == c'O':
            if word.len_bytes > OPAQUE_BYTES_MAX:
                opaque_too_long = True
        elif letter not in (c'P', c'L', c'c', c'f', c'h', c'k', c'l', c's', c't'):
            return b"CLIENT_ERROR invalid flag"
    return OPAQUE_TOO_LONG if wrong == NULL and opaque_too_long else wrong


cdef bint _read_flags(MemcachedSession s) except -1:
    """Parses the flags after the key. 0: they are invalid, and the error is written."""
    cdef Verb verb = s.request.verb
    cdef const char *wrong
    s.meta_quiet = False
    if verb == VERB_META_DEBUG:
        memset(&s.meta, 0, sizeof(MetaFlags))
        if s.argc > 2 and word_is(s.argv[2], b"b", 1):
            s.meta.key_binary = True
            s.argv[1] = span_of(s.binary_key, from_base64(s.argv[1], s.binary_key))
            if s.argv[1].len_bytes == 0:
                s.write_line(BAD_FORMAT)
                return False
        return True
    if _past_flags(s) > WORDS_MAX:
        s.write_line(b"CLIENT_ERROR options flags are too long" if verb == VERB_META_GET else b"CLIENT_ERROR options flags too long")
        return False
    wrong = _parse(s)
    if wrong != NULL:
        if (verb == VERB_META_DELETE or verb == VERB_META_ARITHMETIC) and wrong != OPAQUE_TOO_LONG:
            wrong = b"CLIENT_ERROR invalid or duplicate flag"
        s.write_line(wrong)
        return False
    if verb == VERB_META_GET and (s.meta.has_exptime or s.meta.vivify):
        s.request.verb = VERB_META_CHANGE
    return True


cdef void _prefer_later_expiry(MemcachedSession s) noexcept:
    """Memcached applies flags in their order, so for a new item an N overrides a T that stands before it."""
    cdef int index
    for index in range(s.argc - 1, 1, -1):
        if s.argv[index].at[0] == c'T':
            return
        if s.argv[index].at[0] == c'N':
            s.meta.exptime = s.meta.vivify_exptime
            return


# --- answering ---------------------------------------------------------------------------------------------

cdef int _write_number(MemcachedSession s, char letter, uint64_t value) except -1:
    cdef uint8_t *at
    buf_reserve(&s.out, 32)
    at = s.out.data + s.out.used_bytes
    at[0] = 32
    at[1] = <uint8_t> letter
    s.out.used_bytes = write_uint64(value, at + 2) - s.out.data
    return 0


cdef int _write_value_follows(MemcachedSession s, Py_ssize_t len_bytes) except -1:
    buf_append(&s.out, b"VA ", 3)
    buf_reserve(&s.out, 24)
    s.out.used_bytes = write_uint64(<uint64_t> len_bytes, s.out.data + s.out.used_bytes) - s.out.data
    return 0


cdef int _write_key(MemcachedSession s) except -1:
    if not s.meta.key_binary:
        return buf_append_span(&s.out, s.argv[1])
    return to_base64(s.argv[1], &s.out)


# Writes the flags O and k, which are returned whether or not the key exists.
cdef int _write_echo(MemcachedSession s, Span word) except -1:
    if word.at[0] == c'O':
        buf_append(&s.out, b" ", 1)
        return buf_append_span(&s.out, word)
    if word.at[0] == c'k':
        buf_append(&s.out, b" k", 2)
        _write_key(s)
        if s.meta.key_binary:
            buf_append(&s.out, b" b", 2)
    return 0


cdef int _write_time_left(MemcachedSession s, const Entry *entry) except -1:
    cdef int64_t expiry_ms = entry_expiry_ms(entry)
    if expiry_ms == EXPIRY_NONE:
        return buf_append(&s.out, b" t-1", 4)
    return _write_number(s, c't', <uint64_t> max((expiry_ms - s.keyspace.now_ms + 999) // 1000, <int64_t> 0))


# Writes a reply without an item: a two-letter code, the echoed flags and CRLF.
cdef int _write_code(MemcachedSession s, const char *code) except -1:
    cdef int index
    buf_append(&s.out, code, 2)
    for index in range(_first_flag(s), _past_flags(s)):
        _write_echo(s, s.argv[index])
    return buf_append(&s.out, b"\r\n", 2)


# --- mg ----------------------------------------------------------------------------------------------------

cdef Entry *_mark(MemcachedSession s, Key *key, Entry *entry, uint8_t state) except NULL:
    """Sets a string's item state bits. This may convert the entry, because only a string with notes has space for them."""
    return put_notes(s.keyspace, s.database, key, client_flags_of(entry), cas_of(entry), state)


cdef int _mget(MemcachedSession s) except -1:
    cdef MetaFlags *meta = &s.meta
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.peek(s.database, &key)
    cdef uint8_t scratch[24]
    cdef int64_t now_ms = s.keyspace.now_ms
    cdef int64_t expire_ms = EXPIRY_NONE, recache_ms
    cdef uint64_t idle_s = 0, cas
    cdef bint made = False, wins = False, fetched = False
    cdef uint8_t state
    cdef Span word
    cdef int index
    if entry == NULL and meta.vivify and not s.engine.evictor.refuses_writes() and (
        s.keyspace.namespaces is None or s.keyspace.namespaces.declared_refusal(s) is None
    ):
        expire_ms = expires_at(now_ms, meta.vivify_exptime)
        made = wins = True
        s.shared.counters.total_items += 1
        _prefer_later_expiry(s)
        entry = put_item(
            s.keyspace, s.database, &key, span_of(NULL, 0), NULL, expire_ms, 0,
            meta.new_cas if meta.has_new_cas else next_cas(s.keyspace),
        )
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        s.shared.counters.cmd_get += 1
        s.shared.counters.get_misses += 1
        if entry == NULL and meta.has_exptime and EXPIRY_NONE != expires_at(now_ms, meta.exptime) <= now_ms:
            s.keyspace.remove(s.database, &key)  # ends a lease
        return 0 if s.meta_quiet else _write_code(s, b"EN")
    if meta.has_exptime:
        s.shared.counters.cmd_touch += 1
        s.shared.counters.touch_hits += 1
    else:
        s.shared.counters.cmd_get += 1
        s.shared.counters.get_hits += 1
    state = entry.flags & ENTRY_ITEM_STATE
    fetched = state & ENTRY_FETCHED != 0
    if s.keyspace.heat.kind == HEAT_CLOCK or s.keyspace.heat.kind == HEAT_TURNOVER:
        idle_s = <uint64_t> heat_idle(&s.keyspace.heat, entry) * CLOCK_MS // 1000
    if not meta.no_update:
        note_use(s.keyspace, s.database, &key, entry, USE_READ)
    if meta.value:
        _write_value_follows(s, entry_string(entry, scratch).len_bytes)
    else:
        buf_append(&s.out, b"HD", 2)
    for index in range(2, s.argc):
        word = s.argv[index]
        if word.at[0] == c'T':
            expire_ms = expires_at(now_ms, meta.exptime)
            if expire_ms == EXPIRY_NONE or expire_ms > now_ms:
                entry = expire(s, &key, entry, expire_ms)
        elif word.at[0] == c'R':
            recache_ms = expires_at(now_ms, meta.recache_exptime)
            if not state & ENTRY_TOKEN_SENT and not made and 0 <= entry_expiry_ms(entry) < recache_ms:
                wins = True
        elif word.at[0] == c's':
            _write_number(s, c's', <uint64_t> entry_string(entry, scratch).len_bytes)
        elif word.at[0] == c't':
            _write_time_left(s, entry)
        elif word.at[0] == c'c':
            cas = settle_cas(s.keyspace, s.database, &key, &entry)
            _write_number(s, c'c', cas)
        elif word.at[0] == c'f':
            _write_number(s, c'f', client_flags_of(entry))
        elif word.at[0] == c'l':
            _write_number(s, c'l', idle_s)
        elif word.at[0] == c'h':
            _write_number(s, c'h', 1 if fetched else 0)
        else:
            _write_echo(s, word)
    if state & ENTRY_TOKEN_SENT:
        buf_append(&s.out, b" Z", 2)
    if state & ENTRY_STALE:
        buf_append(&s.out, b" X", 2)
        wins = wins or not state & ENTRY_TOKEN_SENT
    if wins:
        buf_append(&s.out, b" W", 2)
        entry = _mark(s, &key, entry, state | ENTRY_TOKEN_SENT)
    if made:
        effect_put(s, &key, entry)
    if not meta.no_update:
        note_fetched(entry)
    buf_append(&s.out, b"\r\n", 2)
    if meta.value:
        write_value(s, entry)
    if expire_ms != EXPIRY_NONE and expire_ms <= now_ms:
        remove(s, &key)
    return 0


# --- ms ----------------------------------------------------------------------------------------------------

cdef const char *CODES[4]
CODES[<int> STORED] = b"HD"
CODES[<int> NOT_STORED] = b"NS"
CODES[<int> EXISTS] = b"EX"
CODES[<int> NOT_FOUND] = b"NF"


cdef Verb _mode(char letter) noexcept:
    if letter == 0 or letter == c'S' or letter == c's':
        return VERB_SET
    if letter == c'E' or letter == c'e':
        return VERB_ADD
    if letter == c'A' or letter == c'a':
        return VERB_APPEND
    if letter == c'P' or letter == c'p':
        return VERB_PREPEND
    return VERB_REPLACE if letter == c'R' or letter == c'r' else VERB_META_SET


# Our cas values go round within 32 bits (data/items.pyx), so one that is far above another comes from the round before.
cdef bint _is_older(uint64_t cas, uint64_t other) noexcept:
    return cas < other or (cas >> 32 == 0 and cas - other > 1ULL << 31)


# With the I flag, a value whose cas is older than the item's is still stored, and the item is marked as stale.
cdef bint _set_stale(MemcachedSession s, Key *key, Entry **stored) except -1:
    cdef Entry *entry = s.keyspace.find(s.database, key)
    cdef uint8_t state
    cdef uint64_t cas = s.meta.new_cas if s.meta.has_new_cas else next_cas(s.keyspace)
    if entry == NULL or not _is_older(s.meta.cas, cas_of(entry)):
        return False
    state = <uint8_t> (entry.flags & ENTRY_TOKEN_SENT | ENTRY_STALE)
    put_item(s.keyspace, s.database, key, s.argv[s.argc - 1], NULL, EXPIRY_KEEP, s.meta.client_flags, cas)
    stored[0] = put_notes(s.keyspace, s.database, key, s.meta.client_flags, cas, state)
    s.shared.counters.total_items += 1
    effect_put(s, key, stored[0])
    return True


cdef int _mset(MemcachedSession s) except -1:
    cdef MetaFlags *meta = &s.meta
    cdef Key key = s.key_at(1)
    cdef Entry *stored = NULL
    cdef Verb verb = _mode(meta.mode)
    cdef Outcome outcome
    cdef Span word
    cdef uint8_t scratch[24]
    cdef int index
    cdef int64_t exptime = meta.exptime
    if verb == VERB_META_SET:
        return s.write_line(b"CLIENT_ERROR invalid mode for ms M token")
    if meta.vivify and (verb == VERB_APPEND or verb == VERB_PREPEND) and s.keyspace.find(s.database, &key) == NULL:
        verb = VERB_ADD
        exptime = meta.vivify_exptime
    outcome = store(
        s, &key, verb, s.argc - 1, expires_at(s.keyspace.now_ms, exptime), meta.client_flags,
        meta.has_cas and verb != VERB_ADD, meta.cas, meta.new_cas if meta.has_new_cas else 0, &stored,
    )
    if outcome == EXISTS and meta.stale and (verb == VERB_SET or verb == VERB_REPLACE) and _set_stale(s, &key, &stored):
        outcome = STORED
    if outcome == STORED and s.meta_quiet:
        return 0
    buf_append(&s.out, CODES[<int> outcome], 2)
    for index in range(3, s.argc - 1):
        word = s.argv[index]
        if word.at[0] == c'c':
            _write_number(s, c'c', 0 if stored == NULL else cas_of(stored))
        elif word.at[0] == c's':
            _write_number(s, c's', 0 if stored == NULL else <uint64_t> entry_string(stored, scratch).len_bytes)
        else:
            _write_echo(s, word)
    return buf_append(&s.out, b"\r\n", 2)


# --- md ----------------------------------------------------------------------------------------------------

cdef int _mdelete(MemcachedSession s) except -1:
    cdef MetaFlags *meta = &s.meta
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef int64_t expire_ms
    if entry == NULL:
        s.keyspace.remove(s.database, &key)  # ends a lease
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        s.shared.counters.delete_misses += 1
        return _write_code(s, b"NF")
    if meta.has_cas and settle_cas(s.keyspace, s.database, &key, &entry) != meta.cas:
        s.shared.counters.delete_misses += 1
        return _write_code(s, b"EX")
    if meta.stale:
        if meta.has_exptime:
            expire_ms = expires_at(s.keyspace.now_ms, meta.exptime)
            entry = s.keyspace.set_expiry(s.database, &key, entry, expire_ms)
        entry = put_notes(
            s.keyspace, s.database, &key, client_flags_of(entry),
            meta.new_cas if meta.has_new_cas else next_cas(s.keyspace),
            <uint8_t> (entry.flags & ~ENTRY_TOKEN_SENT | ENTRY_STALE),
        )
        effect_put(s, &key, entry)
    else:
        s.shared.counters.delete_hits += 1
        remove(s, &key)
    return 0 if s.meta_quiet else _write_code(s, b"HD")


# --- ma ----------------------------------------------------------------------------------------------------

cdef int _marithmetic(MemcachedSession s) except -1:
    cdef MetaFlags *meta = &s.meta
    cdef Key key = s.key_at(1)
    cdef Entry *entry
    cdef uint8_t text[20]
    cdef Py_ssize_t text_bytes
    cdef uint64_t new_cas = meta.new_cas if meta.has_new_cas else next_cas(s.keyspace)
    cdef bint up = meta.mode in (0, c'I', c'i', c'+')
    cdef bint made = False
    cdef int64_t expire_ms
    cdef int index
    cdef Span word
    if not up and meta.mode not in (c'D', c'd', c'-'):
        return s.write_line(b"CLIENT_ERROR invalid mode for ma M token")
    entry = s.keyspace.find(s.database, &key)
    if entry != NULL and entry_type(entry) != TYPE_STRING:
        return _write_code(s, b"NF")
    if entry == NULL:
        if not meta.vivify:
            note_missing_number(s, up)
            return _write_code(s, b"NF")
        made = True
        s.shared.counters.total_items += 1
        _prefer_later_expiry(s)
        text_bytes = write_uint64(meta.initial, text) - text
        expire_ms = expires_at(s.keyspace.now_ms, meta.vivify_exptime)
        entry = put_item(s.keyspace, s.database, &key, span_of(text, text_bytes), NULL, expire_ms, 0, new_cas)
        effect_put(s, &key, entry)
    else:
        if meta.has_cas and settle_cas(s.keyspace, s.database, &key, &entry) != meta.cas:
            return _write_code(s, b"EX")
        text_bytes = add(s, &key, entry, up, meta.delta, new_cas, text, &entry)
        if text_bytes == 0:
            return s.write_line(NO_NUMBER)
    if meta.has_exptime:
        entry = expire(s, &key, entry, expires_at(s.keyspace.now_ms, meta.exptime))
    if s.meta_quiet and not made:
        return 0
    if meta.value:
        _write_value_follows(s, text_bytes)
    else:
        buf_append(&s.out, b"HD", 2)
    for index in range(2, s.argc):
        word = s.argv[index]
        if word.at[0] == c'c':
            _write_number(s, c'c', cas_of(entry))
        elif word.at[0] == c't':
            _write_time_left(s, entry)
        else:
            _write_echo(s, word)
    buf_append(&s.out, b"\r\n", 2)
    if meta.value:
        buf_append(&s.out, text, text_bytes)
        buf_append(&s.out, b"\r\n", 2)
    return 0


# --- me ----------------------------------------------------------------------------------------------------

cdef int _mdebug(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef int64_t left_s = -1
    cdef uint64_t idle_s = 0
    cdef bytes text
    s.shared.counters.cmd_meta += 1  # memcached counts the other meta commands as gets, sets and so on
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        return s.write_line(b"EN")
    if entry_expiry_ms(entry) != EXPIRY_NONE:
        left_s = (s.keyspace.now_ms - entry_expiry_ms(entry)) // 1000  # negative, as in memcached
    if s.keyspace.heat.kind == HEAT_CLOCK or s.keyspace.heat.kind == HEAT_TURNOVER:
        idle_s = <uint64_t> heat_idle(&s.keyspace.heat, entry) * CLOCK_MS // 1000
    buf_append(&s.out, b"ME ", 3)
    _write_key(s)
    text = b" exp=%d la=%d cas=%d fetch=%b cls=1 size=%d\r\n" % (
        left_s, idle_s, cas_of(entry), b"yes" if entry.flags & ENTRY_FETCHED else b"no", entry_bytes(entry),
    )
    return buf_append(&s.out, <const char *> text, len(text))


def install(Memcached memcached not None):
    """Registers the handlers of the meta commands."""
    memcached.reads_meta = <void *> _read_flags
    memcached.answer(VERB_META_GET, <void *> _mget)
    memcached.answer(VERB_META_CHANGE, <void *> _mget)
    memcached.answer(VERB_META_SET, <void *> _mset)
    memcached.answer(VERB_META_DELETE, <void *> _mdelete)
    memcached.answer(VERB_META_ARITHMETIC, <void *> _marithmetic)
    memcached.answer(VERB_META_DEBUG, <void *> _mdebug)
