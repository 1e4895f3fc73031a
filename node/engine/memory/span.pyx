from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy


cdef bint span_to_int64(Span span, int64_t *value) noexcept nogil:
    cdef const uint8_t *at = span.at
    cdef Py_ssize_t left = span.len_bytes
    cdef bint negative = False
    cdef uint64_t total = 0
    cdef uint64_t limit = 9223372036854775807
    cdef uint64_t digit
    if left <= 0 or left > 20:
        return False
    if left == 1 and at[0] == 48:
        value[0] = 0
        return True
    if at[0] == 45:
        negative = True
        limit = 9223372036854775808ULL
        at += 1
        left -= 1
        if left == 0:
            return False
    if at[0] < 49 or at[0] > 57:
        return False
    if left > 19:
        return False

    # Nineteen digits cannot overflow 64 bits without a sign.
    while left > 0:
        digit = <uint64_t> at[0] - 48
        if digit > 9:
            return False
        total = total * 10 + digit
        at += 1
        left -= 1
    if total > limit:
        return False

    if negative:
        value[0] = <int64_t> (<uint64_t> 0 - total)
    else:
        value[0] = <int64_t> total
    return True


cdef extern from *:
    """
    static const char DIGIT_PAIRS[] =
        "00010203040506070809101112131415161718192021222324252627282930313233343536373839404142434445464748495051525354555657585960"
        "616263646566676869707172737475767778798081828384858687888990919293949596979899";
    """
    const char *DIGIT_PAIRS


cdef inline Py_ssize_t _digit_count(uint64_t number) noexcept nogil:
    cdef Py_ssize_t count = 1
    while number >= 10000:
        number //= 10000
        count += 4
    return count + (number >= 10) + (number >= 100) + (number >= 1000)


cdef Py_ssize_t int64_to_bytes(int64_t value, uint8_t *out) noexcept nogil:
    cdef Py_ssize_t len_bytes
    cdef uint64_t left
    cdef uint8_t *at
    if 0 <= value < 1000:  # the lengths of most keys and values
        if value >= 100:
            out[0] = 48 + <uint8_t> (<uint32_t> value // 100)
            memcpy(out + 1, DIGIT_PAIRS + 2 * (<uint32_t> value % 100), 2)
            return 3
        if value >= 10:
            memcpy(out, DIGIT_PAIRS + 2 * value, 2)
            return 2
        out[0] = 48 + <uint8_t> value
        return 1

    left = <uint64_t> 0 - <uint64_t> value if value < 0 else <uint64_t> value
    len_bytes = (value < 0) + _digit_count(left)
    out[0] = 45  # the first digit of a positive number overwrites it

    at = out + len_bytes
    while left >= 10:
        at -= 2
        memcpy(at, DIGIT_PAIRS + 2 * (left % 100), 2)
        left //= 100
    if left > 0:
        out[value < 0] = 48 + <uint8_t> left
    return len_bytes


cdef bytes span_bytes(Span span):
    return PyBytes_FromStringAndSize(<const char *> span.at, span.len_bytes)
