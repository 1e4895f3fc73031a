"""The inner loops of INFO. They are compiled because many clients ask for all 200 lines on each new connection."""

from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.unicode cimport PyUnicode_DATA, PyUnicode_DecodeUTF8, PyUnicode_GET_LENGTH
from libc.math cimport llrintl
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.span cimport int64_to_bytes
from node.engine.requests.registry cimport Command

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object text)

cdef enum:
    SECTION_BYTES = 4096  # room for the largest usual section
    DIGITS_MAX = 24


cdef inline int _append_text(Buf *lines, str text) except -1:
    cdef bytes encoded
    if PyUnicode_IS_ASCII(text):
        return buf_append(lines, PyUnicode_DATA(text), PyUnicode_GET_LENGTH(text))
    encoded = text.encode("utf-8", "surrogatepass")
    return buf_append(lines, <const char *> encoded, len(encoded))


cdef int _append_value(Buf *lines, object value) except -1:
    cdef int overflow = 0
    cdef int64_t number
    if type(value) is int or type(value) is bool:
        number = PyLong_AsLongLongAndOverflow(value, &overflow)
        if not overflow:
            buf_reserve(lines, DIGITS_MAX)
            lines.used_bytes += int64_to_bytes(number, lines.data + lines.used_bytes)
            return 0
    return _append_text(lines, value if type(value) is str else f"{value}")


def info_lines(fields):
    """Returns a line `name:value` for each pair of `fields`. A bool is written as 1 or 0, any other value as in an f-string."""
    cdef Buf lines = Buf(NULL, 0, 0)
    try:
        buf_reserve(&lines, SECTION_BYTES)
        for name, value in fields:
            _append_value(&lines, name)
            buf_append(&lines, b":", 1)
            _append_value(&lines, value)
            buf_append(&lines, b"\r\n", 2)
        return PyUnicode_DecodeUTF8(<const char *> lines.data, lines.used_bytes, "surrogatepass")
    finally:
        buf_free(&lines)


def decimal(double value, int places=2):
    """A number with so many decimal places. An f-string gives the same, but computes it with big integers."""
    cdef uint8_t text[2 * DIGITS_MAX]
    cdef int64_t scale = 1, scaled
    cdef Py_ssize_t point
    cdef int _place
    if not (0 <= value < 1e9 and 1 <= places <= 6):
        return format(value, f".{places}f")
    for _place in range(places):
        scale *= 10
    scaled = llrintl(<long double> value * scale)
    point = int64_to_bytes(scaled // scale, text)
    int64_to_bytes(scale + scaled % scale, text + point)  # the leading 1 keeps the zeros, and makes way for the point
    text[point] = c"."
    return PyUnicode_DecodeUTF8(<const char *> text, point + 1 + places, NULL)


def total_ticks(tuple commands not None):
    """The time that these commands have taken together, in ticks."""
    cdef Command command
    cdef uint64_t ticks = 0
    for command in commands:
        ticks += command.ticks
    return ticks
