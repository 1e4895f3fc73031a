"""Formats and parses floating-point numbers.

Output is the shortest decimal that reads back as the same double: 0.1, not 0.10000000000000001. Whole numbers up to 2**62 have no
exponent. Others are laid out as by Redis 7.2's fpconv.

Input that is not plain is parsed by strtod, which also accepts leading blanks, hexadecimal, "inf" and "nan". Redis's commands
differ in which of these they refuse, and we match each one.
"""

from libc cimport errno
from libc.math cimport HUGE_VAL, fabs, isinf, isnan, ldexp, signbit
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.stdlib cimport free, malloc, strtod
from libc.string cimport memcpy, memset

from node.engine.memory.characters cimport is_space
from node.engine.memory.span cimport Span, int64_to_bytes
from node.engine.memory.uint128 cimport uint128_t

cdef extern from "Python.h":
    char *PyOS_double_to_string(double value, char format_code, int precision, int flags, int *type) except NULL
    void PyMem_Free(void *block)

cdef extern from "stdio.h" nogil:
    int snprintf(char *into, size_t room, const char *format, ...)

cdef extern from *:
    int __builtin_clzll(uint64_t word) noexcept nogil

cdef enum:
    COPY_BYTES = 128  # longer numbers are copied to the heap
    FRACTION_BITS_MAX = 120  # ten times such a fraction still fits into 128 bits
    PLAIN_DIGITS_MAX = 19  # so many fit into 64 bits


# --- out -------------------------------------------------------------------------------------------------

cdef inline Py_ssize_t _write_word(const char *word, uint8_t *out) noexcept nogil:
    cdef Py_ssize_t at = 0
    while word[at] != 0:
        out[at] = <uint8_t> word[at]
        at += 1
    return at


cdef inline Py_ssize_t _write_special(double value, uint8_t *out) noexcept nogil:
    if isnan(value):
        return _write_word("nan", out)
    return _write_word("inf" if value > 0 else "-inf", out)


# Splits Python's repr of a finite, nonzero number into its significant digits and the power of ten of the last digit. Returns the
# number of digits.
cdef int _digits(const char *text, uint8_t *digits, int *power) noexcept nogil:
    cdef int count = 0, places = 0, exponent = 0
    cdef bint behind_point = False, negative = False
    while text[0] != 0 and text[0] != 101:  # e
        if text[0] == 46:
            behind_point = True
        elif text[0] != 45:
            if count > 0 or text[0] != 48:
                digits[count] = <uint8_t> text[0]
                count += 1
            places += behind_point
        text += 1
    if text[0] == 101:
        text += 1
        negative = text[0] == 45
        text += 1
        while text[0] != 0:
            exponent = exponent * 10 + text[0] - 48
            text += 1
    power[0] = (-exponent if negative else exponent) - places
    while count > 1 and digits[count - 1] == 48:
        count -= 1
        power[0] += 1
    return count


# The same for a positive number with a fraction, in exact integer arithmetic, which is several times as fast. Digits are taken
# until they stand nearer to this double than to its neighbours (Steele and White, 1990). 0: the number is out of reach.
cdef int _fraction_digits(double value, uint8_t *digits, int *power) noexcept nogil:
    cdef uint64_t bits, significand
    cdef uint128_t one, rest, margin = 1
    cdef int shift, count = 0
    cdef uint8_t digit
    memcpy(&bits, &value, 8)
    significand = bits & ((<uint64_t> 1 << 52) - 1)
    shift = 1076 - <int> (bits >> 52)  # the unit is half the distance to a neighbour
    if significand == 0 or not 1 < shift <= FRACTION_BITS_MAX:  # below a power of two, the neighbour is nearer
        return 0

    one = <uint128_t> 1 << shift
    rest = (significand | <uint64_t> 1 << 52) << 1
    if rest >= one:
        count = <int> int64_to_bytes(<int64_t> (rest >> shift), digits)
        rest &= one - 1

    power[0] = 0
    while True:
        rest *= 10
        margin *= 10
        digit = <uint8_t> (rest >> shift)
        rest &= one - 1
        power[0] -= 1
        if rest < margin or one - rest < margin:
            break
        digits[count] = 48 + digit
        count += count > 0 or digit > 0

    # Rounding up cannot carry, because the shorter number would have ended the loop.
    digits[count] = 48 + digit + (2 * rest + (digit & 1) > one)  # a tie goes to the even digit
    return count + 1


cdef Py_ssize_t double_to_bytes(double value, uint8_t *out) except -1:
    cdef uint8_t digits[32]
    cdef char *text
    cdef int count, power = 0, exponent, magnitude
    cdef Py_ssize_t at = 0
    if isnan(value) or isinf(value):
        return _write_special(value, out)
    if value >= -4611686018427387904.0 and value <= 4611686018427387904.0 and <double> <int64_t> value == value:
        if value == 0 and signbit(value):
            return _write_word("-0", out)
        return int64_to_bytes(<int64_t> value, out)

    count = _fraction_digits(fabs(value), digits, &power)
    if count == 0:
        text = PyOS_double_to_string(value, c'r', 0, 0, NULL)
        count = _digits(text, digits, &power)
        PyMem_Free(text)

    if value < 0:
        out[0] = 45
        at = 1
    exponent = power + count - 1  # of the first digit
    magnitude = -exponent if exponent < 0 else exponent
    if power >= 0 and magnitude < count + 7:
        memcpy(out + at, digits, count)
        memset(out + at + count, 48, power)
        return at + count + power
    if power < 0 and (power > -7 or magnitude < 4):
        if exponent < 0:
            out[at] = 48
            out[at + 1] = 46
            memset(out + at + 2, 48, magnitude - 1)
            memcpy(out + at + 1 + magnitude, digits, count)
            return at + 1 + magnitude + count
        memcpy(out + at, digits, exponent + 1)
        out[at + exponent + 1] = 46
        memcpy(out + at + exponent + 2, digits + exponent + 1, count - exponent - 1)
        return at + count + 1
    out[at] = digits[0]
    at += 1
    if count > 1:
        out[at] = 46
        memcpy(out + at + 1, digits + 1, count - 1)
        at += count
    out[at] = 101
    out[at + 1] = 45 if exponent < 0 else 43
    return at + 2 + int64_to_bytes(magnitude, out + at + 2)


cdef Py_ssize_t double_to_long_bytes(double value, uint8_t *out) noexcept nogil:
    if isnan(value) or isinf(value):
        return _write_special(value, out)
    if 0 < fabs(value) < 1e17 and <double> <int64_t> value == value:
        return int64_to_bytes(<int64_t> value, out)
    return snprintf(<char *> out, DOUBLE_TEXT_BYTES, "%.17g", value)


# --- in --------------------------------------------------------------------------------------------------

# Calls strtod. `end_bytes` is where it stopped, and `over` is set on overflow or underflow.
cdef int _read(Span text, double *value, Py_ssize_t *end_bytes, bint *over) except -1:
    cdef char local[COPY_BYTES]
    cdef char *copy = local
    cdef char *end
    if text.len_bytes >= COPY_BYTES:
        copy = <char *> malloc(<size_t> text.len_bytes + 1)
        if copy == NULL:
            raise MemoryError(f"no memory to read a number of {text.len_bytes} bytes")
    if text.len_bytes > 0:
        memcpy(copy, text.at, <size_t> text.len_bytes)
    copy[text.len_bytes] = 0
    errno.errno = 0
    value[0] = strtod(copy, &end)
    over[0] = errno.errno == errno.ERANGE and (value[0] == HUGE_VAL or value[0] == -HUGE_VAL or value[0] == 0)
    end_bytes[0] = end - copy
    if copy != local:
        free(copy)
    return 0


# Returns the double that is nearest to the quotient.
cdef inline double _divide(uint64_t number, uint64_t divisor) noexcept nogil:
    cdef uint128_t scaled
    cdef uint64_t quotient
    cdef int shift
    if number <= <uint64_t> 1 << 53:  # both are exact as doubles, so there is only one rounding
        return <double> number / <double> divisor

    # The quotient gets 63 or 64 bits. Its lowest tells the rounding that there is a remainder.
    shift = 63 + __builtin_clzll(number) - __builtin_clzll(divisor)
    scaled = <uint128_t> number << shift
    quotient = <uint64_t> (scaled // divisor)
    quotient |= <uint128_t> quotient * divisor != scaled
    return ldexp(<double> quotient, -shift)


# Reads a number that has only a sign, digits and a point, as most have. False: strtod must decide.
cdef inline bint _read_plain(Span text, double *value) noexcept nogil:
    cdef bint negative = text.len_bytes > 0 and text.at[0] == c'-'
    cdef uint64_t digit, total = 0, divisor = 1
    cdef Py_ssize_t at, point_at = 0
    if not 0 < text.len_bytes - negative <= PLAIN_DIGITS_MAX:
        return False

    for at in range(negative, text.len_bytes):
        digit = <uint64_t> text.at[at] - 48
        if digit <= 9:
            total = total * 10 + digit
            divisor *= 10 if point_at > 0 else 1
        elif text.at[at] == c'.' and point_at == 0 and at > negative:
            point_at = at
        else:
            return False

    value[0] = <double> total if divisor == 1 else _divide(total, divisor)
    if negative:
        value[0] = -value[0]
    return True


cdef bint span_to_double(Span text, double *value) except -1:
    cdef Py_ssize_t end_bytes = 0
    cdef bint over = False
    if _read_plain(text, value):
        return True
    if text.len_bytes == 0 or is_space(text.at[0]):
        return False
    _read(text, value, &end_bytes, &over)
    return end_bytes == text.len_bytes and not over and not isnan(value[0])


cdef bint span_to_bound(Span text, double *value, bint *open) except -1:
    cdef Py_ssize_t end_bytes = 0
    cdef bint over = False
    open[0] = False
    if text.len_bytes > 0 and text.at[0] == 40:
        open[0] = True
        text.at += 1
        text.len_bytes -= 1
    if _read_plain(text, value):
        return True
    _read(text, value, &end_bytes, &over)
    # As in Redis, a zero byte ends the number, and an empty text is 0.
    return (end_bytes == text.len_bytes or text.at[end_bytes] == 0) and not isnan(value[0])
