# Helpers shared by the bitmap and bitfield commands.
from libc.stdint cimport int64_t

from node.engine.memory.entry cimport Entry
from node.engine.data.keyspace cimport Key
from node.engine.requests.session cimport Session
from node.engine.memory.span cimport Span, span_of, span_slice


# Parses a bit offset. If `width` is given, #n is also accepted and means the n-th field of that width. On failure writes the error.
cdef bint bit_offset(Session s, Span word, int width, int64_t *offset) except -1

# Returns the key's string, writable and long enough for last_bit. Sets `grew` if the string was missing or shorter.
cdef Entry *writable_bits(Session s, Key *key, Entry *entry, int64_t last_bit, bint *grew) except NULL


# Returns up to want_bytes of a value, starting at from_byte. The span is empty beyond the value's end.
cdef inline Span part_of(Span value, Py_ssize_t from_byte, Py_ssize_t want_bytes) noexcept nogil:
    cdef Span part = span_of(NULL, 0)
    if from_byte < value.len_bytes:
        span_slice(value, from_byte, min(want_bytes, value.len_bytes - from_byte), &part)
    return part
