# The stored form of a JSON value: one run of bytes without pointers. Only the parser and the editor write it, and it
# never leaves the process, so readers trust it.
#
#     tag 0..127                  a string of that many bytes, unescaped
#     tag 128..223                a number of (tag - 128) characters
#     TAG_NULL, _FALSE, _TRUE
#     TAG_LONG_STRING, _NUMBER    u32 length, then the same
#     TAG_ARRAY, _OBJECT          u8 length of the content, then the items; a member is a string and a value
#     TAG_LONG_ARRAY, _OBJECT     u32 length, u32 number of items, then the same
#
# The short form is used whenever it fits, so equal texts have equal bytes. A reader skips a value of any size in one step.
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcpy

from node.engine.memory.span cimport Span, span_of

cdef enum:
    TAG_NUMBER = 128
    TAG_NULL = 224
    TAG_FALSE = 225
    TAG_TRUE = 226
    TAG_LONG_STRING = 227
    TAG_LONG_NUMBER = 228
    TAG_ARRAY = 229
    TAG_OBJECT = 230
    TAG_LONG_ARRAY = 231
    TAG_LONG_OBJECT = 232

cdef enum:
    NULL_KIND = 0
    BOOLEAN = 1
    NUMBER = 2
    STRING = 3
    ARRAY = 4
    OBJECT = 5

cdef enum:
    HEAD_BYTES_MAX = 9
    NUMBER_BYTES_MAX = 1100  # enough for the exact decimal form of every double
    # Hard limits, which no parameter can raise.
    DOCUMENT_BYTES_MAX = 536870912
    DEPTH_MAX = 2000  # several functions recurse once per level


cdef inline uint32_t read_u32(const uint8_t *at) noexcept nogil:
    cdef uint32_t number
    memcpy(&number, at, 4)
    return number


cdef inline int kind_of(const uint8_t *value) noexcept nogil:
    cdef uint8_t tag = value[0]
    if tag < TAG_NUMBER or tag == TAG_LONG_STRING:
        return STRING
    if tag < TAG_NULL or tag == TAG_LONG_NUMBER:
        return NUMBER
    if tag >= TAG_ARRAY:
        return ARRAY if tag & 1 else OBJECT
    return NULL_KIND if tag == TAG_NULL else BOOLEAN


# The bytes after the head: the text of a string or number, or the items of a container.
cdef inline Span content_of(const uint8_t *value) noexcept nogil:
    cdef uint8_t tag = value[0]
    if tag < TAG_NULL:
        return span_of(value + 1, tag & 127)
    if tag <= TAG_TRUE:
        return span_of(value + 1, 0)
    if tag == TAG_ARRAY or tag == TAG_OBJECT:
        return span_of(value + 2, value[1])
    return span_of(value + (5 if tag < TAG_ARRAY else 9), read_u32(value + 1))


cdef inline const uint8_t *after(const uint8_t *value) noexcept nogil:
    cdef Span content = content_of(value)
    return content.at + content.len_bytes


cdef inline const uint8_t *skip(const uint8_t *value, Py_ssize_t count) noexcept nogil:
    while count > 0:
        value = after(value)
        count -= 1
    return value


cdef inline Py_ssize_t count_of(const uint8_t *container) noexcept nogil:
    cdef const uint8_t *at = container + 2
    cdef Py_ssize_t count = 0
    if container[0] >= TAG_LONG_ARRAY:
        return read_u32(container + 5)
    while at < container + 2 + container[1]:
        at = after(at)
        count += 1
    return count if container[0] == TAG_ARRAY else count // 2


# Writes the head of a number, string or container with len_bytes of content. Returns the head's length.
cdef inline int write_head(uint8_t *into, int kind, uint32_t len_bytes, uint32_t count) noexcept nogil:
    if kind == STRING and len_bytes < TAG_NUMBER:
        into[0] = <uint8_t> len_bytes
        return 1
    if kind == NUMBER and len_bytes < TAG_NULL - TAG_NUMBER:
        into[0] = <uint8_t> (TAG_NUMBER + len_bytes)
        return 1
    if kind >= ARRAY and len_bytes < 256:
        into[0] = TAG_ARRAY if kind == ARRAY else TAG_OBJECT
        into[1] = <uint8_t> len_bytes
        return 2
    memcpy(into + 1, &len_bytes, 4)
    if kind < ARRAY:
        into[0] = TAG_LONG_STRING if kind == STRING else TAG_LONG_NUMBER
        return 5
    into[0] = TAG_LONG_ARRAY if kind == ARRAY else TAG_LONG_OBJECT
    memcpy(into + 5, &count, 4)
    return 9
