"""memcached's binary protocol: a header of 24 bytes, then extras, key and value.

    magic  opcode  key length  extras length  0  status  body length  opaque  cas
    1      1       2           1              1  2       4            4       8

Each opcode maps to a verb of the text protocol, so a request passes the same checks and changes the data in the same way
(classic.pyx). Its words are the verb's name, the key and the value. A quiet opcode omits the reply that its client expects.

Source: https://github.com/memcached/memcached/wiki/BinaryProtocolRevamped
"""

from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcpy, strlen

from node.engine.data.items cimport cas_of, client_flags_of, next_cas, put_item, settle_cas, write_uint64
from node.engine.data.keyspace cimport Key
from node.engine.memcached.classic cimport (
    add,
    effect_put,
    note_fetched,
    note_missing_number,
    read,
    remove,
    write_bytes,
    store,
    touch,
)
from node.engine.memcached.conversation cimport (
    ANSWERED,
    BINARY_HEADER_BYTES,
    BINARY_REQUEST,
    EXISTS,
    FRAME_BROKEN,
    FRAME_DONE,
    FRAME_MORE,
    NOT_FOUND,
    STALLED,
    STORED,
    VERB_ADD,
    VERB_APPEND,
    VERB_ASK,
    VERB_DECR,
    VERB_DELETE,
    VERB_FLUSH_ALL,
    VERB_GAT,
    VERB_GET,
    VERB_INCR,
    VERB_LOG_IN,
    VERB_NOOP,
    VERB_PREPEND,
    VERB_QUIT,
    VERB_REFUSED,
    VERB_REPLACE,
    VERB_SET,
    VERB_TOUCH,
    VERB_VERSION,
    Memcached,
    MemcachedSession,
    Outcome,
    Request,
    Verb,
    expires_at,
)
from node.engine.memcached.words cimport KEY_BYTES_MAX, word_is, word_to_uint64
from node.engine.memory.buf cimport Buf, buf_append, buf_append_span, buf_reserve
from node.engine.memory.entry cimport TYPE_STRING, Entry, entry_string, entry_type
from node.engine.memory.span cimport Span, span_bytes, span_of
from node.engine.requests.authorization cimport must_log_in

cdef enum:
    RESPONSE = 0x81
    SASL_BYTES_MAX = 4096

cdef enum:  # statuses
    SUCCESS = 0
    KEY_NOT_FOUND = 0x01
    KEY_EXISTS = 0x02
    VALUE_TOO_LARGE = 0x03
    INVALID_ARGUMENTS = 0x04
    ITEM_NOT_STORED = 0x05
    NOT_A_NUMBER = 0x06
    AUTH_FAILURE = 0x20
    UNKNOWN_COMMAND = 0x81
    OUT_OF_MEMORY = 0x82
    TEMPORARY_FAILURE = 0x86

cdef enum:  # traits of an opcode: the parts of its request, and the form of its reply
    HAS_KEY = 1
    HAS_VALUE = 2
    OPTIONAL = 4  # the key or the extras may be missing
    QUIET = 8
    ECHOES_KEY = 16

cdef enum:
    SASL_LIST_MECHANISMS = 0x20

cdef struct Opcode:
    Verb verb  # VERB_REFUSED: unknown
    const char *name
    int extras_bytes
    int traits

cdef Opcode OPCODES[256]
cdef const char *STATUS_TEXTS[256]
cdef uint32_t NO_INITIAL_VALUE = 0xFFFFFFFFU  # as the expiry of an increment, it means: do not create the key


cdef void _define(int code, int quiet_code, Verb verb, const char *name, int extras_bytes, int traits) noexcept:
    OPCODES[code] = Opcode(verb, name, extras_bytes, traits)
    if quiet_code:
        OPCODES[quiet_code] = Opcode(verb, name, extras_bytes, traits | QUIET)


_define(0x00, 0x09, VERB_GET, b"get", 0, HAS_KEY)
_define(0x0C, 0x0D, VERB_GET, b"get", 0, HAS_KEY | ECHOES_KEY)
_define(0x1D, 0x1E, VERB_GAT, b"gat", 4, HAS_KEY)
_define(0x23, 0x24, VERB_GAT, b"gat", 4, HAS_KEY | ECHOES_KEY)
_define(0x1C, 0, VERB_TOUCH, b"touch", 4, HAS_KEY)
_define(0x01, 0x11, VERB_SET, b"set", 8, HAS_KEY | HAS_VALUE)
_define(0x02, 0x12, VERB_ADD, b"add", 8, HAS_KEY | HAS_VALUE)
_define(0x03, 0x13, VERB_REPLACE, b"replace", 8, HAS_KEY | HAS_VALUE)
_define(0x0E, 0x19, VERB_APPEND, b"append", 0, HAS_KEY | HAS_VALUE)
_define(0x0F, 0x1A, VERB_PREPEND, b"prepend", 0, HAS_KEY | HAS_VALUE)
_define(0x04, 0x14, VERB_DELETE, b"delete", 0, HAS_KEY)
_define(0x05, 0x15, VERB_INCR, b"incr", 20, HAS_KEY)
_define(0x06, 0x16, VERB_DECR, b"decr", 20, HAS_KEY)
_define(0x07, 0x17, VERB_QUIT, b"quit", 0, 0)
_define(0x08, 0x18, VERB_FLUSH_ALL, b"flush_all", 4, OPTIONAL)
_define(0x0A, 0, VERB_NOOP, b"noop", 0, 0)
_define(0x0B, 0, VERB_VERSION, b"version", 0, 0)
_define(0x10, 0, VERB_ASK, b"stats", 0, HAS_KEY | OPTIONAL)
_define(SASL_LIST_MECHANISMS, 0, VERB_LOG_IN, b"sasl", 0, 0)
_define(0x21, 0, VERB_LOG_IN, b"sasl", 0, HAS_KEY | HAS_VALUE)
_define(0x22, 0, VERB_LOG_IN, b"sasl", 0, HAS_KEY | HAS_VALUE)

STATUS_TEXTS[<int> KEY_NOT_FOUND] = b"Not found"
STATUS_TEXTS[<int> KEY_EXISTS] = b"Data exists for key."
STATUS_TEXTS[<int> VALUE_TOO_LARGE] = b"Too large."
STATUS_TEXTS[<int> INVALID_ARGUMENTS] = b"Invalid arguments"
STATUS_TEXTS[<int> ITEM_NOT_STORED] = b"Not stored."
STATUS_TEXTS[<int> NOT_A_NUMBER] = b"Non-numeric server-side value for incr or decr"
STATUS_TEXTS[<int> AUTH_FAILURE] = b"Auth failure."
STATUS_TEXTS[<int> UNKNOWN_COMMAND] = b"Unknown command"


cdef inline uint64_t _number(const uint8_t *at, int len_bytes) noexcept nogil:
    cdef uint64_t value = 0
    cdef int index
    for index in range(len_bytes):
        value = value << 8 | at[index]
    return value


cdef inline void _put_number(uint8_t *at, int len_bytes, uint64_t value) noexcept nogil:
    cdef int index
    for index in range(len_bytes):
        at[index] = <uint8_t> (value >> 8 * (len_bytes - 1 - index))


# --- reading -----------------------------------------------------------------------------------------------

cdef bint _is_well_formed(const Opcode *opcode, Py_ssize_t extras_bytes, Py_ssize_t key_bytes, Py_ssize_t value_bytes) noexcept:
    if extras_bytes != opcode.extras_bytes and not (extras_bytes == 0 and opcode.traits & OPTIONAL):
        return False
    if opcode.traits & HAS_KEY:
        if key_bytes == 0 and not opcode.traits & OPTIONAL:
            return False
    elif key_bytes:
        return False
    if opcode.verb == VERB_LOG_IN and value_bytes > SASL_BYTES_MAX:
        return False
    return value_bytes == 0 or opcode.traits & HAS_VALUE


cdef int _refuse_frame(Request *request, uint16_t status, Py_ssize_t swallow_bytes) noexcept:
    """Consumes only the header. With a negative `swallow_bytes`, the connection is closed after the reply."""
    request.verb = VERB_REFUSED
    request.status = status
    request.swallow_bytes = max(swallow_bytes, 0)
    request.bad_value = swallow_bytes < 0
    return FRAME_DONE


cdef int _frame(MemcachedSession s, Span input, Request *request) except -1:
    cdef const uint8_t *header = input.at
    cdef const uint8_t *extras = header + BINARY_HEADER_BYTES
    cdef const Opcode *opcode
    cdef Py_ssize_t extras_bytes, key_bytes, body_bytes, value_bytes
    cdef Span *words
    if header[0] != BINARY_REQUEST:
        return FRAME_BROKEN
    if input.len_bytes < BINARY_HEADER_BYTES:
        return FRAME_MORE
    opcode = &OPCODES[header[1]]
    key_bytes = <Py_ssize_t> _number(header + 2, 2)
    extras_bytes = header[4]
    body_bytes = <Py_ssize_t> _number(header + 8, 4)
    value_bytes = body_bytes - key_bytes - extras_bytes
    words = s.begin_request(request, 3)
    request.header = header
    request.len_bytes = BINARY_HEADER_BYTES
    request.status = SUCCESS
    if value_bytes < 0:
        return _refuse_frame(request, UNKNOWN_COMMAND, -1)
    if key_bytes > KEY_BYTES_MAX:
        return _refuse_frame(request, INVALID_ARGUMENTS, -1)
    if opcode.verb == VERB_REFUSED:
        return _refuse_frame(request, UNKNOWN_COMMAND, body_bytes)
    if not _is_well_formed(opcode, extras_bytes, key_bytes, value_bytes):
        return _refuse_frame(request, INVALID_ARGUMENTS, -1)
    request.len_bytes += extras_bytes + key_bytes
    if input.len_bytes < request.len_bytes:
        return FRAME_MORE
    request.verb = opcode.verb
    request.client_flags = <uint32_t> _number(extras, 4) if extras_bytes == 8 else 0
    request.exptime = <int64_t> _number(extras + extras_bytes - 4, 4) if extras_bytes else 0
    request.number = _number(header + 16, 8)
    words[0] = span_of(opcode.name, <Py_ssize_t> strlen(opcode.name))
    words[1] = span_of(extras + extras_bytes, key_bytes)
    request.argc = 2 if key_bytes else 1
    if opcode.traits & HAS_VALUE:
        if opcode.verb != VERB_LOG_IN and s.is_too_large(key_bytes, request.client_flags, value_bytes):
            request.status = VALUE_TOO_LARGE
            request.swallow_bytes = value_bytes
        elif input.len_bytes < request.len_bytes + value_bytes:
            return FRAME_MORE
        else:
            words[2] = span_of(header + request.len_bytes, value_bytes)
            request.argc = 3
            request.len_bytes += value_bytes
    if opcode.verb <= VERB_DELETE:
        request.key = s.keyspace.locate(words[1])
        request.located = True
    return FRAME_DONE


# --- replies -----------------------------------------------------------------------------------------------

cdef int _head(
    Buf *out, const uint8_t *asked, uint16_t status, int extras_bytes, Py_ssize_t key_bytes, Py_ssize_t value_bytes, uint64_t cas
) except -1:
    """`asked`: the header of the request."""
    cdef uint8_t *at
    buf_reserve(out, BINARY_HEADER_BYTES)
    at = out.data + out.used_bytes
    at[0] = RESPONSE
    at[1] = asked[1]
    _put_number(at + 2, 2, <uint64_t> key_bytes)
    at[4] = <uint8_t> extras_bytes
    at[5] = 0
    _put_number(at + 6, 2, status)
    _put_number(at + 8, 4, <uint64_t> (extras_bytes + key_bytes + value_bytes))
    memcpy(at + 12, asked + 12, 4)
    _put_number(at + 16, 8, cas)
    out.used_bytes += BINARY_HEADER_BYTES
    return 0


cdef int _packet(Buf *out, const uint8_t *asked, uint16_t status, bytes key, bytes value) except -1:
    _head(out, asked, status, 0, len(key), len(value), 0)
    buf_append(out, <const char *> key, len(key))
    return buf_append(out, <const char *> value, len(value))


cdef inline int _traits(MemcachedSession s) noexcept:
    return OPCODES[s.header[1]].traits


cdef int _succeed(MemcachedSession s, uint64_t cas) except -1:
    return 0 if _traits(s) & QUIET else _head(&s.out, s.header, SUCCESS, 0, 0, 0, cas)


cdef int _fail(MemcachedSession s, uint16_t status) except -1:
    cdef Py_ssize_t len_bytes = <Py_ssize_t> strlen(STATUS_TEXTS[status])
    _head(&s.out, s.header, status, 0, 0, len_bytes, 0)
    return buf_append(&s.out, STATUS_TEXTS[status], len_bytes)


cdef int translate(Buf *out, const uint8_t *asked, bytes text) except -1:
    if text.startswith(b"SERVER_ERROR out of memory"):
        return _packet(out, asked, OUT_OF_MEMORY, b"", b"Out of memory allocating item")
    if text.startswith(b"SERVER_ERROR "):
        text = text[13:].rstrip()
        status = AUTH_FAILURE if text.startswith((b"NOPERM", b"NOAUTH", b"WRONGPASS")) else TEMPORARY_FAILURE
        return _packet(out, asked, status, b"", text)
    if text.startswith((b"ERROR", b"CLIENT_ERROR")):  # `stats` was given an unknown group
        return _packet(out, asked, KEY_NOT_FOUND, b"", STATUS_TEXTS[<int> KEY_NOT_FOUND])
    if text.startswith(b"PREFIX "):
        _packet(out, asked, SUCCESS, b"detailed", text)
    for line in text.split(b"\r\n"):
        if line.startswith(b"STAT "):
            name, _blank, value = line[5:].partition(b" ")
            _packet(out, asked, SUCCESS, name, value)
    return 0 if OPCODES[asked[1]].traits & QUIET else _packet(out, asked, SUCCESS, b"", b"")


cdef list text_words(const Request *request, const Span *words):
    if request.verb == VERB_FLUSH_ALL:
        return [b"flush_all", b"%d" % min(request.exptime, <int64_t> 0x7FFFFFFF)]
    return [b"stats", *(span_bytes(words[1]).split() if request.argc > 1 else ())]


cdef tuple plain_login(Span mechanism, Span payload):
    parts = span_bytes(payload).split(b"\0", 2)
    return (parts[1], parts[2]) if word_is(mechanism, b"PLAIN", 5) and len(parts) == 3 else None


# --- requests without a key --------------------------------------------------------------------------------

cdef int _log_in(MemcachedSession s) except -1:
    # A memcached without SASL does not know these commands. Clients that have credentials then go on without a login.
    cdef bint offered = s.shared.has_logins is None or s.shared.has_logins()
    if s.header[1] == SASL_LIST_MECHANISMS:
        return _packet(&s.out, s.header, SUCCESS, b"", b"PLAIN") if offered else _fail(s, UNKNOWN_COMMAND)
    s.shared.counters.auth_cmds += 1
    login = plain_login(s.argv[1], s.argv[2])
    if login is None or s.shared.log_in is None or not s.shared.log_in(s, *login):
        s.shared.counters.auth_errors += 1
        return _fail(s, AUTH_FAILURE if offered else UNKNOWN_COMMAND)
    return _packet(&s.out, s.header, SUCCESS, b"", b"Authenticated")


cdef int _end(MemcachedSession s, str reason) except -1:
    s.closing = True
    s.close_reason = reason
    return ANSWERED


cdef int _run(MemcachedSession s) except -1:
    cdef Request *request = s.request
    cdef Verb verb = request.verb
    cdef Py_ssize_t mark = s.out.used_bytes
    memcpy(s.header, request.header, BINARY_HEADER_BYTES)
    if request.bad_value:
        _fail(s, request.status)
        return _end(s, "it has sent a malformed request of memcached's binary protocol")
    if must_log_in(s) and verb != VERB_LOG_IN and verb != VERB_VERSION:
        _fail(s, AUTH_FAILURE)
        return _end(s, "it has not logged in")
    if request.status == VALUE_TOO_LARGE and s.drop_too_large() == STALLED:
        return STALLED
    if request.status != SUCCESS:
        return _fail(s, request.status)
    if request.located:
        return s.dispatch_request()
    if verb == VERB_NOOP:
        _succeed(s, 0)
        return s.hold_as_acknowledgement(mark)
    if verb == VERB_VERSION:
        return _packet(&s.out, s.header, SUCCESS, b"", s.shared.version)
    if verb == VERB_LOG_IN:
        return _log_in(s)
    if verb == VERB_QUIT:
        _succeed(s, 0)
        return _end(s, "it said quit")
    if verb == VERB_FLUSH_ALL:
        return s.run_flush()
    return translate(&s.out, s.header, b"ERROR" if s.shared.ask is None else s.shared.ask(s, text_words(request, s.argv)))


# --- requests with a key -----------------------------------------------------------------------------------

cdef int _miss(MemcachedSession s, Span name) except -1:
    if _traits(s) & QUIET:
        return 0
    if not _traits(s) & ECHOES_KEY:
        return _fail(s, KEY_NOT_FOUND)
    _head(&s.out, s.header, KEY_NOT_FOUND, 0, name.len_bytes, 0, 0)
    return buf_append_span(&s.out, name)


cdef int _hit(MemcachedSession s, Key *key, Entry **entry, bint with_value) except -1:
    cdef uint8_t scratch[24]
    cdef uint64_t cas = settle_cas(s.keyspace, s.database, key, entry)
    cdef Py_ssize_t key_bytes = key.name.len_bytes if _traits(s) & ECHOES_KEY else 0
    _head(&s.out, s.header, SUCCESS, 4, key_bytes, entry_string(entry[0], scratch).len_bytes if with_value else 0, cas)
    _put_number(scratch, 4, client_flags_of(entry[0]))
    buf_append(&s.out, scratch, 4)
    buf_append(&s.out, key.name.at, key_bytes)
    if not with_value:
        return 0
    note_fetched(entry[0])
    return write_bytes(s, entry[0])


# Binary clients discover the cluster's nodes with a `get` of a special key.
cdef int _write_endpoint(MemcachedSession s) except -1:
    return translate_value(&s.out, s.header, s.shared.ask(s, [b"get", span_bytes(s.argv[1])]))


cdef int translate_value(Buf *out, const uint8_t *asked, bytes text) except -1:
    cdef int traits = OPCODES[asked[1]].traits
    cdef bytes key, value
    if not text.startswith(b"VALUE "):
        return 0 if traits & QUIET else _packet(out, asked, KEY_NOT_FOUND, b"", STATUS_TEXTS[<int> KEY_NOT_FOUND])
    line, _end_of_line, rest = text.partition(b"\r\n")
    key = line.split()[1] if traits & ECHOES_KEY else b""
    value = rest[:int(line.split()[3])]
    _head(out, asked, SUCCESS, 4, len(key), len(value), 0)
    value = bytes(4) + key + value
    return buf_append(out, <const char *> value, len(value))


cdef int _get(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read(s, &key)
    s.shared.counters.cmd_get += 1
    if entry != NULL:
        s.shared.counters.get_hits += 1
        return _hit(s, &key, &entry, True)
    s.shared.counters.get_misses += 1
    if word_is(key.name, b"AmazonElastiCache:cluster", 25) and s.shared.ask is not None:
        return _write_endpoint(s)
    return _miss(s, key.name)


cdef int _touch(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = read(s, &key)
    s.shared.counters.cmd_touch += 1
    if entry == NULL:
        s.shared.counters.touch_misses += 1
        touch(s, &key, NULL)
        return _miss(s, key.name)
    s.shared.counters.touch_hits += 1
    _hit(s, &key, &entry, s.request.verb == VERB_GAT)
    return touch(s, &key, entry)


cdef int _store(MemcachedSession s) except -1:
    cdef Request *request = s.request
    cdef Key key = s.key_at(1)
    cdef Entry *stored = NULL
    cdef Verb verb = request.verb
    cdef bint has_cas = request.number != 0
    cdef uint64_t cas = next_cas(s.keyspace)
    cdef Outcome outcome
    if has_cas and verb != VERB_APPEND and verb != VERB_PREPEND:  # the cas replaces the opcode's own condition
        verb = VERB_SET
    outcome = store(
        s, &key, verb, 2, expires_at(s.keyspace.now_ms, request.exptime), request.client_flags, has_cas, request.number, cas, &stored
    )
    if outcome == STORED:
        return _succeed(s, cas)
    if outcome == EXISTS or verb == VERB_ADD:
        return _fail(s, KEY_EXISTS)
    return _fail(s, KEY_NOT_FOUND if outcome == NOT_FOUND or verb == VERB_REPLACE else ITEM_NOT_STORED)


cdef bint _has_other_cas(MemcachedSession s, Key *key, Entry **entry) except -1:
    return s.request.number != 0 and settle_cas(s.keyspace, s.database, key, entry) != s.request.number


cdef int _delete(MemcachedSession s) except -1:
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key) if s.request.number != 0 else s.keyspace.find_key(s.database, &key)
    if entry == NULL:
        s.keyspace.remove(s.database, &key)  # ends a lease
    if entry == NULL or entry_type(entry) != TYPE_STRING:
        s.shared.counters.delete_misses += 1
        return _fail(s, KEY_NOT_FOUND)
    if _has_other_cas(s, &key, &entry):
        return _fail(s, KEY_EXISTS)
    s.shared.counters.delete_hits += 1
    remove(s, &key)
    return _succeed(s, 0)


cdef int _arithmetic(MemcachedSession s) except -1:
    cdef const uint8_t *extras = s.request.header + BINARY_HEADER_BYTES
    cdef Key key = s.key_at(1)
    cdef Entry *entry = s.keyspace.find(s.database, &key)
    cdef bint up = s.request.verb == VERB_INCR
    cdef uint64_t value = _number(extras + 8, 8)
    cdef uint8_t text[24]
    cdef Py_ssize_t text_bytes
    if entry == NULL and s.request.exptime != NO_INITIAL_VALUE:
        entry = put_item(
            s.keyspace, s.database, &key, span_of(text, write_uint64(value, text) - text), NULL,
            expires_at(s.keyspace.now_ms, s.request.exptime), 0, next_cas(s.keyspace),
        )
        s.shared.counters.total_items += 1
        effect_put(s, &key, entry)
    elif entry == NULL or entry_type(entry) != TYPE_STRING:
        note_missing_number(s, up)
        return _fail(s, KEY_NOT_FOUND)
    elif _has_other_cas(s, &key, &entry):
        return _fail(s, KEY_EXISTS)
    else:
        text_bytes = add(s, &key, entry, up, _number(extras, 8), 0, text, &entry)
        if text_bytes == 0:
            return _fail(s, NOT_A_NUMBER)
        word_to_uint64(span_of(text, text_bytes), &value)
    if _traits(s) & QUIET:
        return 0
    _head(&s.out, s.header, SUCCESS, 0, 0, 8, cas_of(entry))
    _put_number(text, 8, value)
    return buf_append(&s.out, text, 8)


def install(Memcached memcached not None):
    """Registers the functions that read and answer binary requests."""
    cdef Verb verb
    memcached.frame_binary = <void *> _frame
    memcached.run_binary = <void *> _run
    memcached.translate = <void *> translate
    memcached.answer_binary(VERB_GET, <void *> _get)
    memcached.answer_binary(VERB_GAT, <void *> _touch)
    memcached.answer_binary(VERB_TOUCH, <void *> _touch)
    for verb in (VERB_SET, VERB_ADD, VERB_REPLACE, VERB_APPEND, VERB_PREPEND):
        memcached.answer_binary(verb, <void *> _store)
    memcached.answer_binary(VERB_DELETE, <void *> _delete)
    memcached.answer_binary(VERB_INCR, <void *> _arithmetic)
    memcached.answer_binary(VERB_DECR, <void *> _arithmetic)
