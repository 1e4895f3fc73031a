# A span is a borrowed range of bytes. Raw pointers are passed between modules as spans.
#
# A span never owns memory, and its provider defines how long it is valid. A Session's argument spans are valid until the command
# returns. An Entry's spans are valid until the next call that may change or move that entry. The functions here check both
# bounds, because lengths come from untrusted input.
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memcmp


cdef struct Span:
    const uint8_t *at  # borrowed; may be NULL only when len_bytes is 0
    Py_ssize_t len_bytes  # never negative


cdef inline Span span_of(const void *at, Py_ssize_t len_bytes) noexcept nogil:
    cdef Span span
    span.at = <const uint8_t *> at
    span.len_bytes = len_bytes if len_bytes > 0 else 0
    return span


cdef inline bint span_equal(Span left, Span right) noexcept nogil:
    return left.len_bytes == right.len_bytes and (
        left.len_bytes == 0 or memcmp(left.at, right.at, <size_t> left.len_bytes) == 0
    )


cdef extern from *:
    """
    #include <stdint.h>
    #include <string.h>
    /* For a few bytes, calling memcmp costs more than comparing them. Reads no byte beyond. */
    static inline int same_short(const uint8_t *left, const uint8_t *right, size_t len_bytes) {
        for (; len_bytes > 8; len_bytes -= 4, left += 4, right += 4)
            if (memcmp(left, right, 4) != 0) return 0;
        if (len_bytes >= 4) return memcmp(left, right, 4) == 0 && memcmp(left + len_bytes - 4, right + len_bytes - 4, 4) == 0;
        return len_bytes == 0 || (left[0] == right[0] && left[len_bytes / 2] == right[len_bytes / 2] && left[len_bytes - 1] == right[len_bytes - 1]);
    }
    """  # noqa: E501
    bint same_short(const uint8_t *left, const uint8_t *right, size_t len_bytes) noexcept


# Compares with an upper-case ASCII word, ignoring the case of the span.
cdef inline bint span_is(Span span, const char *upper_word) noexcept nogil:
    cdef Py_ssize_t index
    cdef uint8_t byte
    for index in range(span.len_bytes):
        byte = span.at[index]
        if byte >= 97 and byte <= 122:
            byte = byte - 32
        if upper_word[index] == 0 or byte != <uint8_t> upper_word[index]:
            return False
    return upper_word[span.len_bytes] == 0


# Cuts [from_byte, from_byte + want_bytes) out of source. Returns 0 and leaves `out` alone when that
# does not lie wholly inside source, 1 otherwise.
cdef inline bint span_slice(Span source, Py_ssize_t from_byte, Py_ssize_t want_bytes, Span *out) noexcept nogil:
    if from_byte < 0 or want_bytes < 0 or from_byte > source.len_bytes:
        return False
    if want_bytes > source.len_bytes - from_byte:
        return False
    out.at = source.at + from_byte
    out.len_bytes = want_bytes
    return True


# Strict decimal as Redis's string2ll: optional '-', no '+', no leading zeros, no blanks, int64 range.
cdef bint span_to_int64(Span span, int64_t *value) noexcept nogil

# Writes value in decimal into out (at least 21 bytes) and returns the length written.
cdef Py_ssize_t int64_to_bytes(int64_t value, uint8_t *out) noexcept nogil

cdef bytes span_bytes(Span span)
