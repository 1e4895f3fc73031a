from libc cimport errno
from libc.math cimport HUGE_VAL, fabsl, signbit
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from node.engine.memory.span cimport int64_to_bytes
from node.engine.memory.uint128 cimport uint128_t

cdef extern from "stdlib.h" nogil:
    long double strtold(const char *text, char **end)

cdef extern from "stdio.h" nogil:
    int snprintf(char *into, size_t room, const char *format, ...)

cdef enum:
    FRACTION_BITS = 71  # such a fraction times 10**17 still fits into 128 bits
    HIGH_BITS = 35  # it is converted in two halves, because a conversion to 128 bits is slow
    LOW_BITS = 36


cdef bint parse_decimal(Span text, long double *value) noexcept nogil:
    cdef char copy[DECIMAL_BYTES_MAX]
    cdef char *end
    if text.len_bytes == 0 or text.len_bytes >= DECIMAL_BYTES_MAX:
        return False
    memcpy(copy, text.at, <size_t> text.len_bytes)
    copy[text.len_bytes] = 0
    if copy[0] == 32 or (copy[0] >= 9 and copy[0] <= 13):
        return False
    errno.errno = 0  # through the module: a bare name would be a local variable
    value[0] = strtold(copy, &end)
    if end != copy + text.len_bytes or __builtin_isnan(value[0]):
        return False
    if errno.errno == errno.ERANGE and (value[0] == HUGE_VAL or value[0] == -HUGE_VAL or value[0] == 0):
        return False
    return True


# A conversion from long double takes ten times as long on x86-64, and coordinates are doubles.
ctypedef fused Real:
    double
    long double


# Splits a number that is not negative into its whole part and the bits of its fraction. False: that would not be exact.
cdef inline bint _split(Real value, int64_t *whole, uint128_t *fraction) noexcept nogil:
    cdef int64_t high, low
    if not value < 1e18:
        return False

    whole[0] = <int64_t> value
    value = (value - whole[0]) * (<int64_t> 1 << HIGH_BITS)
    high = <int64_t> value
    value = (value - high) * (<int64_t> 1 << LOW_BITS)
    low = <int64_t> value

    fraction[0] = <uint128_t> high << LOW_BITS | <uint64_t> low
    return value == low


# printf works with numbers of any length, and takes ten times as long.
cdef Py_ssize_t write_places(long double value, int places, char *into) noexcept nogil:
    cdef uint128_t fraction, one = <uint128_t> 1 << FRACTION_BITS
    cdef int64_t whole, digits, scale = 1
    cdef Py_ssize_t point_at = signbit(value) != 0
    cdef int _place
    cdef long double magnitude = fabsl(value)
    cdef double narrow = <double> magnitude
    if not (_split(narrow, &whole, &fraction) if narrow == magnitude else _split(magnitude, &whole, &fraction)):
        return snprintf(into, DECIMAL_BYTES_MAX, "%.*Lf", places, value)

    for _place in range(places):
        scale *= 10
    fraction *= <uint64_t> scale
    digits = <int64_t> (fraction >> FRACTION_BITS)
    digits += 2 * (fraction & (one - 1)) + <uint64_t> (digits & 1) > one  # a tie goes to the even digit
    if digits == scale:
        whole, digits = whole + 1, 0

    into[0] = c'-'
    point_at += int64_to_bytes(whole, <uint8_t *> into + point_at)
    int64_to_bytes(scale + digits, <uint8_t *> into + point_at)  # a leading 1 keeps the zeros, and becomes the point
    into[point_at] = c'.'
    return point_at + 1 + places


cdef Py_ssize_t write_decimal(long double value, char *into) noexcept nogil:
    cdef Py_ssize_t len_bytes = write_places(value, 17, into)
    # The text always has a decimal point, which stops this loop.
    while into[len_bytes - 1] == 48:
        len_bytes -= 1
    if into[len_bytes - 1] == 46:
        len_bytes -= 1
    if len_bytes == 2 and into[0] == 45 and into[1] == 48:
        into[0] = 48
        len_bytes = 1
    return len_bytes
