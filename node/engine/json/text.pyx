"""Parses JSON text (RFC 8259) into the stored form, and prints it again.

Both keep their own stack and can stop anywhere, even inside a string, so a large document need not block other clients.
A number is stored in the spelling that RedisJSON prints. Bytes above 127 pass unchecked, and the last of two equal names wins.
"""

cimport cython
from cpython.conversion cimport Py_DTSF_ADD_DOT_0, PyOS_double_to_string
from cpython.mem cimport PyMem_Free
from libc.math cimport isinf
from libc.stdint cimport INT64_MAX
from libc.stdio cimport snprintf
from libc.stdlib cimport atoi, calloc, free, strtod
from libc.string cimport memchr, memcmp, memcpy, memmove, memset, strchr, strlen

from node.engine.json.layout cimport (
    ARRAY, DEPTH_MAX, DOCUMENT_BYTES_MAX, HEAD_BYTES_MAX, NUMBER, NUMBER_BYTES_MAX, OBJECT, STRING, TAG_FALSE, TAG_NULL, TAG_TRUE,
    after, content_of, kind_of, skip, write_head,
)
from node.engine.memory.buf cimport buf_append, buf_append_span, buf_free, buf_reserve
from node.engine.memory.characters cimport (
    UTF8_BYTES_MAX, hex_value, is_high_surrogate, is_low_surrogate, join_surrogates, write_utf8,
)
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint
from node.engine.memory.hashing cimport HashKey, hash_key_of, hash_span
from node.engine.memory.span cimport int64_to_bytes, span_equal, span_of, span_to_int64

from os import urandom

from node.engine.requests.reply import CommandError

cdef extern from *:
    bint __builtin_add_overflow(int64_t a, int64_t b, int64_t *result)
    bint __builtin_mul_overflow(int64_t a, int64_t b, int64_t *result)

cdef enum:
    LINEAR_NAMES_MAX = 64  # a larger object gets a hash set to find duplicates
    EXACT_DIGITS_MAX = 15  # a double gives back every decimal number with so many digits

# What the parser expects next. FIRST_ also allows the closing bracket.
cdef enum:
    VALUE, FIRST_VALUE, NAME, FIRST_NAME, COLON, SEPARATOR, REST_OF_STRING, REST_OF_NAME

cdef const char *ESCAPE_LETTERS = b'"\\bfnrt/'
cdef const char *ESCAPED_BYTES = b'"\\\b\f\n\r\t/'
cdef const char *HEX_DIGITS = b"0123456789abcdef"
cdef double[23] POWERS_OF_TEN = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22
]
cdef bytes SECRET = urandom(16)  # a random key, so that clients cannot choose names that collide; no result depends on it
cdef HashKey HASH_KEY = hash_key_of(SECRET)


cdef int refuse_size() except -1:
    raise CommandError(b"LIMIT Document size limit is exceeded")


cdef int refuse_depth() except -1:
    raise CommandError(b"ERR recursion limit exceeded")


cdef inline int _put_byte(Buf *out, uint8_t byte) except -1:
    return buf_append(out, &byte, 1)


cdef int put_scalar(Buf *out, int kind, Span text) except -1:
    buf_reserve(out, HEAD_BYTES_MAX + text.len_bytes)
    out.used_bytes += write_head(out.data + out.used_bytes, kind, <uint32_t> text.len_bytes, 0)
    return buf_append_span(out, text)


cdef inline int _long_head_bytes(int kind) noexcept:
    return 9 if kind >= ARRAY else 5


cdef Py_ssize_t open_value(Buf *out, int kind) except -1:
    buf_reserve(out, HEAD_BYTES_MAX)
    out.used_bytes += _long_head_bytes(kind)
    return out.used_bytes - _long_head_bytes(kind)


cdef void close_value(Buf *out, Py_ssize_t start, int kind, uint32_t count) noexcept:
    cdef int room_bytes = _long_head_bytes(kind)
    cdef uint32_t len_bytes = <uint32_t> (out.used_bytes - start - room_bytes)
    cdef int head_bytes = write_head(out.data + start, kind, len_bytes, count)
    if head_bytes < room_bytes:
        memmove(out.data + start + head_bytes, out.data + start + room_bytes, len_bytes)
        out.used_bytes -= room_bytes - head_bytes


cdef double double_of(const uint8_t *number, bint exact) noexcept:
    cdef Span text = content_of(number)
    cdef char terminated[NUMBER_BYTES_MAX + 1]
    cdef bint negative = text.at[0] == c'-'
    cdef uint64_t digits = 0
    cdef Py_ssize_t at, places = 0
    for at in range(negative, text.len_bytes):
        if text.at[at] == c'.':
            places = text.len_bytes - at - 1
        elif text.at[at] > c'9' or digits >> (49 if exact else 60) or places > 22:
            memcpy(terminated, text.at, <size_t> text.len_bytes)
            terminated[text.len_bytes] = 0
            return strtod(terminated, NULL)
        else:
            digits = digits * 10 + (text.at[at] - c'0')
    # Below 2**53 both operands are exact, so the quotient is rounded correctly.
    return (-<double> digits if negative else <double> digits) / POWERS_OF_TEN[places]


cdef bint is_integer(const uint8_t *number) noexcept:
    cdef Span text = content_of(number)
    cdef int64_t ignored
    cdef Py_ssize_t at
    if span_to_int64(text, &ignored):
        return True

    for at in range(text.len_bytes):
        if not c'0' <= text.at[at] <= c'9':
            return False
    return text.len_bytes < 20 or (text.len_bytes == 20 and memcmp(text.at, b"18446744073709551615", 20) <= 0)


# The spelling is Python's, except that an exponent has no plus and no padding, and that 1e-5 is still written out.
cdef int put_double(Buf *out, double number) except -1:
    cdef char *shortest = PyOS_double_to_string(number, c'r', 0, Py_DTSF_ADD_DOT_0, NULL)
    cdef char *exponent = strchr(shortest, c'e')
    cdef char *digits = shortest + (number < 0)
    cdef char[40] text
    cdef int power = 0
    if exponent != NULL:
        power, exponent[0] = atoi(exponent + 1), 0

    if power == -5:
        snprintf(text, sizeof(text), "%.*s0.0000%c%s", <int> (number < 0), shortest, digits[0], digits + 1 + (digits[1] == c'.'))
    elif power != 0:
        snprintf(text, sizeof(text), "%s%c%d", shortest, c'e', power)
    else:
        memcpy(text, shortest, strlen(shortest) + 1)
    PyMem_Free(shortest)
    return put_scalar(out, NUMBER, span_of(text, <Py_ssize_t> strlen(text)))


cdef int put_exact_result(Buf *out, const uint8_t *left, const uint8_t *right, bint multiply) except -1:
    cdef int64_t a, b, exact
    cdef uint8_t text[24]
    if not (span_to_int64(content_of(left), &a) and span_to_int64(content_of(right), &b)):
        return NOT_INTEGERS
    if __builtin_mul_overflow(a, b, &exact) if multiply else __builtin_add_overflow(a, b, &exact):
        return OVERFLOWS

    put_scalar(out, NUMBER, span_of(text, int64_to_bytes(exact, text)))
    return EXACT


# The first quote, backslash or control character, or `end`.
cdef inline const uint8_t *_plain_until(const uint8_t *at, const uint8_t *end) noexcept:
    cdef uint64_t word, ones = 0x0101010101010101ULL
    while end - at >= 8:
        memcpy(&word, at, 8)
        if ((word - ones * 32) | ((word ^ ones * 34) - ones) | ((word ^ ones * 92) - ones)) & ~word & ones * 128:
            break
        at += 8
    while at < end and at[0] >= c' ' and at[0] != c'"' and at[0] != c'\\':
        at += 1
    return at


# --- names -----------------------------------------------------------------------------------------------

@cython.final
cdef class Names:
    def __dealloc__(self):
        free(self.slots)

    cdef uint64_t *_slot(self, const uint8_t *base, Span name, uint32_t hash) noexcept:
        cdef uint32_t at = hash & (self.capacity - 1)
        while self.slots[at] != 0:
            if base != NULL and self.slots[at] >> 32 == hash and span_equal(content_of(base + <uint32_t> self.slots[at]), name):
                break
            at = (at + 1) & (self.capacity - 1)
        return &self.slots[at]

    cdef uint32_t find(self, const uint8_t *base, Span name) noexcept:
        return <uint32_t> self._slot(base, name, <uint32_t> hash_span(&HASH_KEY, name))[0] if self.count else 0

    cdef bint put(self, const uint8_t *base, const uint8_t *name) except -1:
        cdef Span text = content_of(name)
        cdef uint32_t at, old_capacity = self.capacity, hash = <uint32_t> hash_span(&HASH_KEY, text)
        cdef uint64_t *old = self.slots
        cdef uint64_t *slot
        cdef bint known
        if self.count * 4 >= old_capacity * 3:
            slot = <uint64_t *> calloc(old_capacity * 2 or 16, 8)
            if slot == NULL:
                raise MemoryError("no memory for the names of a JSON object")
            self.slots = slot
            self.capacity = old_capacity * 2 or 16
            for at in range(old_capacity):
                if old[at] != 0:
                    self._slot(NULL, text, <uint32_t> (old[at] >> 32))[0] = old[at]
            free(old)
        slot = self._slot(base, text, hash)
        known = slot[0] != 0
        slot[0] = <uint64_t> hash << 32 | <uint64_t> (name - base)
        self.count += not known
        return known


cdef Names _names_between(const uint8_t *base, const uint8_t *at, const uint8_t *end):
    cdef Names names = Names.__new__(Names)
    while at < end:
        checkpoint(LOOKUP_WORK)
        names.put(base, at)
        at = skip(at, 2)
    return names


cdef Names names_of(const uint8_t *value):
    return _names_between(value, content_of(value).at, after(value))


# --- parsing ---------------------------------------------------------------------------------------------

cdef int _invalid(Parser p, const char *reason) except -1:
    cdef Py_ssize_t at, line = 1, column = 0
    for at in range(min(p.at + 1, p.text.len_bytes)):
        checkpoint(1)
        column += 1
        if p.text.at[at] == c'\n':
            line, column = line + 1, 0
    raise CommandError(b"%b at line %d column %d" % (reason, line, column))


cdef inline Level *_innermost(Parser p) noexcept:
    return <Level *> (p.levels.data + p.levels.used_bytes) - 1


cdef inline uint8_t _peek(Parser p) noexcept:
    return p.text.at[p.at] if p.at < p.text.len_bytes else 0


cdef inline bint _accept(Parser p, uint8_t byte) noexcept:
    if _peek(p) != byte:
        return False
    p.at += 1
    return True


cdef inline int _digits(Parser p) except -1:
    cdef Py_ssize_t at = p.at, end = min(p.text.len_bytes, p.at + NUMBER_BYTES_MAX + 1)
    while at < end and c'0' <= p.text.at[at] <= c'9':
        at += 1
    if at == p.at:
        _invalid(p, "invalid number")
    p.at = at
    return 0


# Whether a number with a point and no exponent is plainly spelled as its double is. That spares most numbers the conversion.
cdef inline bint _is_shortest(Span text) noexcept:
    cdef const uint8_t *digits = text.at + (text.at[0] == c'-')
    cdef const uint8_t *end = text.at + text.len_bytes
    if end - digits > EXACT_DIGITS_MAX + 1 or ((end - 1)[0] == c'0' and (end - 2)[0] != c'.'):
        return False
    return end - digits < 7 or memcmp(digits, b"0.00000", 7) != 0


cdef int _number(Parser p) except -1:
    cdef Py_ssize_t start = p.at, stored = p.out.used_bytes
    cdef bint has_point, has_exponent
    _accept(p, c'-')
    if not _accept(p, c'0'):
        _digits(p)
    has_point = _accept(p, c'.')
    if has_point:
        _digits(p)
    has_exponent = _accept(p, c'e') or _accept(p, c'E')
    if has_exponent:
        if not _accept(p, c'+'):
            _accept(p, c'-')
        _digits(p)

    cdef Span text = span_of(p.text.at + start, p.at - start)
    if text.len_bytes > NUMBER_BYTES_MAX:
        p.at = start
        _invalid(p, "number too long")
    put_scalar(&p.out, NUMBER, text)
    if not has_exponent and (_is_shortest(text) if has_point else is_integer(p.out.data + stored)):
        return 0
    if p.keeps_spelling and not has_exponent and text.len_bytes < 300:
        return 0

    cdef double number = double_of(p.out.data + stored, True)
    if isinf(number):
        p.at -= 1
        _invalid(p, "number out of range")
    if p.keeps_spelling:
        return 0
    p.out.used_bytes = stored
    put_double(&p.out, number)
    p.has_respelled |= not span_equal(content_of(p.out.data + stored), text)
    return 0


cdef int _keyword(Parser p, const char *word, int len_bytes, uint8_t tag) except -1:
    if p.text.len_bytes - p.at < len_bytes or memcmp(p.text.at + p.at, word, len_bytes) != 0:
        _invalid(p, "expected value")
    p.at += len_bytes
    return _put_byte(&p.out, tag)


cdef int _code_unit(Parser p) except -1:
    cdef int _, digit, unit = 0
    for _ in range(4):
        digit = hex_value(_peek(p))
        if digit < 0:
            _invalid(p, "invalid escape")
        unit = unit * 16 + digit
        p.at += 1
    return unit


# Reads what follows a backslash.
cdef int _escape(Parser p) except -1:
    cdef const char *letter = <const char *> memchr(ESCAPE_LETTERS, _peek(p), 8)
    cdef Py_ssize_t start = p.at - 1
    cdef int point, low = 0
    cdef uint8_t encoded[UTF8_BYTES_MAX]
    if letter != NULL:
        p.at += 1
        return _put_byte(&p.out, ESCAPED_BYTES[letter - ESCAPE_LETTERS])
    if not _accept(p, c'u'):
        _invalid(p, "invalid escape")
    point = _code_unit(p)
    if is_high_surrogate(point) or is_low_surrogate(point):
        if is_high_surrogate(point) and _accept(p, c'\\') and _accept(p, c'u'):
            low = _code_unit(p)
        if not is_low_surrogate(low):
            p.at = start
            _invalid(p, "lone surrogate")
        point = join_surrogates(point, low)
    return buf_append(&p.out, encoded, write_utf8(encoded, point))


# Continues a string up to `stop`, its end, or the end of one escape.
cdef int _string(Parser p, Py_ssize_t stop) except -1:
    cdef const uint8_t *at = p.text.at + p.at
    cdef Span plain = span_of(at, _plain_until(at, p.text.at + stop) - at)
    cdef bint fresh = p.out.used_bytes == p.string_start
    p.at += plain.len_bytes
    if fresh and _accept(p, c'"'):
        put_scalar(&p.out, STRING, plain)
    else:
        if fresh:
            open_value(&p.out, STRING)
        buf_append_span(&p.out, plain)
        if p.at == stop:
            return 0
        if _accept(p, c'\\'):
            return _escape(p)
        if not _accept(p, c'"'):
            _invalid(p, "control character in a string")
        close_value(&p.out, p.string_start, STRING, 0)
    if p.state == REST_OF_STRING:
        p.state = SEPARATOR
        return 0
    p.state = COLON
    return _check_name(p, _innermost(p), p.out.data + p.string_start)


cdef int _check_name(Parser p, Level *level, const uint8_t *name) except -1:
    cdef const uint8_t *base = p.out.data + level.start
    cdef const uint8_t *other = base + HEAD_BYTES_MAX
    cdef Span text = content_of(name)
    cdef uint8_t bit = <uint8_t> text.len_bytes
    cdef Py_ssize_t at
    if level.count >= LINEAR_NAMES_MAX:
        if level.count == LINEAR_NAMES_MAX:
            p.names[level.start] = _names_between(base, other, name)
        level.has_duplicates |= (<Names> p.names[level.start]).put(base, name)
        return 0
    for at in range(max(text.len_bytes - 4, 0), text.len_bytes):
        bit = <uint8_t> (bit * 37 + text.at[at])
    if level.seen[bit >> 6] >> (bit & 63) & 1:
        while other < name:
            level.has_duplicates |= span_equal(content_of(other), text)
            other = skip(other, 2)
    level.seen[bit >> 6] |= 1ULL << (bit & 63)
    return 0


# Each name keeps its first position and gets its last value.
cdef int _drop_duplicates(Buf *out, Level *level) except -1:
    buf_reserve(out, out.used_bytes - level.start)
    cdef uint8_t *base = out.data + level.start
    cdef uint8_t *end = out.data + out.used_bytes
    cdef const uint8_t *at = base + HEAD_BYTES_MAX
    cdef const uint8_t *member
    cdef Names last = _names_between(base, at, end), written = Names.__new__(Names)
    while at < end:
        checkpoint(LOOKUP_WORK + (skip(at, 2) - at))
        if not written.put(base, at):
            member = base + last.find(base, content_of(at))
            buf_append(out, member, skip(member, 2) - member)
        at = skip(at, 2)
    memmove(base + HEAD_BYTES_MAX, end, <size_t> (out.data + out.used_bytes - end))
    out.used_bytes -= end - base - HEAD_BYTES_MAX
    level.count = last.count
    return 0


cdef int _close(Parser p) except -1:
    cdef Level *level = _innermost(p)
    if level.kind == OBJECT and level.count > LINEAR_NAMES_MAX:
        del p.names[level.start]
    if level.has_duplicates:
        _drop_duplicates(&p.out, level)
    close_value(&p.out, level.start, level.kind, level.count)
    p.levels.used_bytes -= sizeof(Level)
    p.state = SEPARATOR
    return 0


cdef int _value(Parser p, uint8_t byte) except -1:
    cdef Level level
    if p.levels.used_bytes > 0:
        _innermost(p).count += 1
    p.state = SEPARATOR
    if _accept(p, c'"'):
        p.string_start = p.out.used_bytes
        p.state = REST_OF_STRING
    elif byte == c'-' or c'0' <= byte <= c'9':
        _number(p)
    elif _accept(p, c'[') or _accept(p, c'{'):
        memset(&level, 0, sizeof(Level))
        level.kind = ARRAY if byte == c'[' else OBJECT
        level.start = <uint32_t> open_value(&p.out, level.kind)
        buf_append(&p.levels, &level, sizeof(Level))
        p.state = FIRST_VALUE if byte == c'[' else FIRST_NAME
        p.depth = max(p.depth, <int> (p.levels.used_bytes // sizeof(Level)))
        if p.depth > p.depth_max:
            refuse_depth()
    elif byte == c't':
        _keyword(p, "true", 4, TAG_TRUE)
    elif byte == c'f':
        _keyword(p, "false", 5, TAG_FALSE)
    else:
        _keyword(p, "null", 4, TAG_NULL)
    return 0


cdef int _separator(Parser p) except -1:
    if p.levels.used_bytes == 0:
        _invalid(p, "trailing characters")
    cdef bint in_array = _innermost(p).kind == ARRAY
    if _accept(p, c','):
        p.state = VALUE if in_array else NAME
        return 0
    if not _accept(p, c']' if in_array else c'}'):
        if in_array:
            _invalid(p, "expected `,` or `]`")
        _invalid(p, "expected `,` or `}`")
    return _close(p)


@cython.final
cdef class Parser:
    def __cinit__(self):
        self.depth_max = DEPTH_MAX
        self.bytes_max = DOCUMENT_BYTES_MAX
        self.names = {}

    def __dealloc__(self):
        buf_free(&self.out)
        buf_free(&self.levels)

    cdef int begin(self, Span text) except -1:
        self.text = text
        self.at = self.depth = self.levels.used_bytes = 0
        self.state = VALUE
        self.names.clear()
        return buf_reserve(&self.out, min(text.len_bytes, self.bytes_max) + 64)

    cdef bint step(self, Py_ssize_t budget_bytes) except -1:
        cdef Py_ssize_t stop = min(self.at + budget_bytes, self.text.len_bytes)
        cdef uint8_t byte
        while self.at < stop:
            byte = self.text.at[self.at]
            if self.state >= REST_OF_STRING:
                _string(self, stop)
            elif byte in b" \n\r\t":
                self.at += 1
            elif self.state == SEPARATOR:
                _separator(self)
            elif self.state == COLON:
                if not _accept(self, c':'):
                    _invalid(self, "expected `:`")
                self.state = VALUE
            elif (self.state == FIRST_VALUE and _accept(self, c']')) or (self.state == FIRST_NAME and _accept(self, c'}')):
                _close(self)
            elif self.state <= FIRST_VALUE:
                _value(self, byte)
            elif _accept(self, c'"'):
                self.string_start = self.out.used_bytes
                self.state = REST_OF_NAME
            else:
                _invalid(self, "key must be a string")
        if self.at < self.text.len_bytes:
            if self.out.used_bytes > self.bytes_max + HEAD_BYTES_MAX * (self.depth + 1):  # open heads may still shrink
                refuse_size()
            return True
        if self.state != SEPARATOR or self.levels.used_bytes > 0:
            _invalid(self, "EOF while parsing a value")
        if self.out.used_bytes > self.bytes_max:
            refuse_size()
        return False

    cdef int parse(self, Span text) except -1:
        self.begin(text)
        while self.step(1 << 20):
            pass
        return 0


# --- printing --------------------------------------------------------------------------------------------

cdef struct Printing:
    const uint8_t *end
    uint32_t done  # the number of names and values written
    bint is_object


cdef int _put_escaped(Buf *out, const uint8_t *at, const uint8_t *end) except -1:
    cdef const uint8_t *special
    cdef const char *known
    while at < end:
        special = _plain_until(at, end)
        buf_append(out, at, special - at)
        if special == end:
            break
        known = <const char *> memchr(ESCAPED_BYTES, special[0], 7)
        _put_byte(out, c'\\')
        if known != NULL:
            _put_byte(out, ESCAPE_LETTERS[known - ESCAPED_BYTES])
        else:
            buf_append(out, b"u00", 3)
            _put_byte(out, HEX_DIGITS[special[0] >> 4])
            _put_byte(out, HEX_DIGITS[special[0] & 15])
        at = special + 1
    return 0


cdef int _break_line(Printer p) except -1:
    cdef int _
    if p.out.used_bytes + p.level * p.indent.len_bytes > DOCUMENT_BYTES_MAX:
        raise CommandError(b"LIMIT The reply would exceed 512 MiB")
    buf_append_span(&p.out, p.newline)
    for _ in range(p.level if p.indent.len_bytes else 0):
        buf_append_span(&p.out, p.indent)
    return 0


# Writes a closing bracket, or the punctuation before the next value and that value's beginning.
cdef inline int _print_next(Printer p) except -1:
    cdef Printing *inner
    cdef Printing opened
    if p.levels.used_bytes > 0:
        inner = <Printing *> (p.levels.data + p.levels.used_bytes) - 1
        if p.at == inner.end:
            p.levels.used_bytes -= sizeof(Printing)
            return p.close(c'}' if inner.is_object else c']', inner.done == 0)
        if inner.is_object and inner.done & 1:
            _put_byte(&p.out, c':')
            buf_append_span(&p.out, p.space)
        else:
            p.item(inner.done == 0)
        inner.done += 1
    cdef Span content = content_of(p.at)
    cdef int tag = p.at[0], kind = kind_of(p.at)
    p.at = content.at
    if kind == STRING:
        p.string_end = content.at + content.len_bytes
        return _put_byte(&p.out, c'"')
    if kind == NUMBER:
        p.at += content.len_bytes
        return buf_append_span(&p.out, content)
    if kind >= ARRAY:
        opened = Printing(content.at + content.len_bytes, 0, kind == OBJECT)
        buf_append(&p.levels, &opened, sizeof(Printing))
        return p.open(c'{' if kind == OBJECT else c'[')
    if tag == TAG_NULL:
        return buf_append(&p.out, b"null", 4)
    return buf_append(&p.out, b"true", 4) if tag == TAG_TRUE else buf_append(&p.out, b"false", 5)


@cython.final
cdef class Printer:
    def __dealloc__(self):
        buf_free(&self.out)
        buf_free(&self.levels)

    cdef void reset(self) noexcept:
        self.indent.len_bytes = self.newline.len_bytes = self.space.len_bytes = 0
        self.out.used_bytes = self.level = 0
        self.busy = False

    cdef void begin(self, const uint8_t *value) noexcept:
        self.at = value
        self.string_end = NULL
        self.levels.used_bytes = 0
        self.busy = True

    cdef bint step(self, int64_t *budget) except -1:
        cdef Py_ssize_t start = self.out.used_bytes
        cdef const uint8_t *end
        while self.busy and self.out.used_bytes - start < budget[0]:
            if self.string_end == NULL:
                _print_next(self)
            if self.string_end != NULL:
                end = self.at + min(<int64_t> (self.string_end - self.at), budget[0])
                _put_escaped(&self.out, self.at, end)
                self.at = end
                if end < self.string_end:
                    break
                self.string_end = NULL
                _put_byte(&self.out, c'"')
            self.busy = self.levels.used_bytes > 0
        budget[0] -= self.out.used_bytes - start
        return self.busy

    cdef int write(self, const uint8_t *value) except -1:
        cdef int64_t budget = INT64_MAX
        self.begin(value)
        return self.step(&budget)

    cdef int open(self, uint8_t bracket) except -1:
        self.level += 1
        return _put_byte(&self.out, bracket)

    cdef int item(self, bint first) except -1:
        if not first:
            _put_byte(&self.out, c',')
        return _break_line(self) if self.newline.len_bytes | self.indent.len_bytes else 0

    cdef int name(self, Span text) except -1:
        _put_byte(&self.out, c'"')
        _put_escaped(&self.out, text.at, text.at + text.len_bytes)
        buf_append(&self.out, b'":', 2)
        return buf_append_span(&self.out, self.space)

    cdef int close(self, uint8_t bracket, bint empty) except -1:
        self.level -= 1
        if not empty:
            self.item(True)
        return _put_byte(&self.out, bracket)
