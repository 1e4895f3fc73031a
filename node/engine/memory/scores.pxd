# Parses and formats floating-point numbers as clients send and expect them.
from libc.stdint cimport uint8_t

from node.engine.memory.span cimport Span

cdef enum:
    DOUBLE_TEXT_BYTES = 32  # the longest text of a double has 26 characters

# The shortest text that reads back as the same double, as Redis 7.2 writes it. `out` has DOUBLE_TEXT_BYTES.
cdef Py_ssize_t double_to_bytes(double value, uint8_t *out) except -1
# Always formats with 17 significant digits.
cdef Py_ssize_t double_to_long_bytes(double value, uint8_t *out) noexcept nogil
# Parses the whole text. Returns False if it is not a number, or is NaN or out of range.
cdef bint span_to_double(Span text, double *value) except -1
# Parses one end of a score range. A leading `(` sets `open`. More lenient than span_to_double, as in Redis.
cdef bint span_to_bound(Span text, double *value, bint *open) except -1
