# Decimal numbers as INCRBYFLOAT and HINCRBYFLOAT read and write them: in long double.
from node.engine.memory.span cimport Span

cdef enum:
    DECIMAL_BYTES_MAX = 5120  # the longest long double in plain decimals has 4,952 characters

cdef extern from *:
    int __builtin_isnan(long double value) nogil
    int __builtin_isinf(long double value) nogil


cdef inline bint is_finite(long double value) noexcept nogil:
    return not __builtin_isnan(value) and not __builtin_isinf(value)


# Parses the whole text with strtold. Rejects a leading blank, NaN and values out of range.
cdef bint parse_decimal(Span text, long double *value) noexcept nogil
# Writes plain decimals with up to 17 places, without trailing zeros or minus zero. `into` has DECIMAL_BYTES_MAX bytes.
cdef Py_ssize_t write_decimal(long double value, char *into) noexcept nogil
# Writes as printf's "%.*Lf" does, with 1 to 17 places. `into` has DECIMAL_BYTES_MAX bytes.
cdef Py_ssize_t write_places(long double value, int places, char *into) noexcept nogil
