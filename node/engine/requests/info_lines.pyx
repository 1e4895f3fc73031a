"""The inner loops of INFO. They are compiled because many clients ask for all 200 lines on each new connection."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.unicode cimport PyUnicode_DATA, PyUnicode_FindChar, PyUnicode_GET_LENGTH
from libc.math cimport llrintl
from libc.stdint cimport int64_t, uint8_t, uint64_t

from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.span cimport Span, int64_to_bytes
from node.engine.requests.registry cimport Command

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object text)

cdef enum:
    FIRST_BYTES = 1024  # the most that malloc has at hand
    DIGITS_MAX = 24


cdef inline int _append_text(Buf *lines, str text) except -1:
    cdef bytes encoded
    if PyUnicode_IS_ASCII(text):
        return buf_append(lines, PyUnicode_DATA(text), PyUnicode_GET_LENGTH(text))
    encoded = text.encode("utf-8", "surrogateescape")
    return buf_append(lines, <const char *> encoded, len(encoded))


cdef inline int _append_number(Buf *lines, int64_t number) except -1:
    if number == 0:  # as most fields are
        return buf_append(lines, b"0", 1)
    buf_reserve(lines, DIGITS_MAX)
    lines.used_bytes += int64_to_bytes(number, lines.data + lines.used_bytes)
    return 0


cdef int _append_value(Buf *lines, object value) except -1:
    cdef int overflow = 0
    cdef int64_t number
    if type(value) is int or type(value) is bool:
        number = PyLong_AsLongLongAndOverflow(value, &overflow)
        if not overflow:
            return _append_number(lines, number)
    return _append_text(lines, value if type(value) is str else f"{value}")


cdef int _append_decimal(Buf *lines, double value, int places) except -1:
    """An f-string gives the same, but computes it with big integers."""
    cdef uint8_t *point
    cdef int64_t scale = 1, scaled
    cdef int _place
    if not (0 <= value < 1e9 and 1 <= places <= 6):
        return _append_text(lines, format(value, f".{places}f"))
    for _place in range(places):
        scale *= 10
    scaled = llrintl(<long double> value * scale)
    _append_number(lines, scaled // scale)
    _append_number(lines, scale + scaled % scale)  # the leading 1 keeps the zeros, and makes way for the point
    point = lines.data + lines.used_bytes - places - 1
    point[0] = c"."
    return 0


cdef int _append_human(Buf *lines, double size) except -1:
    cdef const char *unit = b"BKMGTP"
    while size >= 1024 and unit[1]:
        size /= 1024
        unit += 1
    if unit[0] == c"B":
        _append_number(lines, <int64_t> size)
    else:
        _append_decimal(lines, size, 2)
    return buf_append(lines, unit, 1)


cdef inline int _append_name(Buf *lines, str name) except -1:
    _append_text(lines, name)
    return buf_append(lines, b":", 1)


@cython.final
cdef class Lines:
    """Collects the lines of INFO. `bytes` returns them."""

    def __cinit__(self):
        buf_reserve(&self._text, FIRST_BYTES)

    def __dealloc__(self):
        buf_free(&self._text)

    def __bytes__(self):
        return self.text()

    cdef bytes text(self):
        return PyBytes_FromStringAndSize(<const char *> self._text.data, self._text.used_bytes)

    cdef int put(self, Span piece) except -1:
        return buf_append(&self._text, piece.at, piece.len_bytes)

    cdef int number(self, str name, int64_t value) except -1:
        _append_name(&self._text, name)
        _append_number(&self._text, value)
        return buf_append(&self._text, b"\r\n", 2)

    cdef int decimal(self, str name, double value, int places=2) except -1:
        _append_name(&self._text, name)
        _append_decimal(&self._text, value, places)
        return buf_append(&self._text, b"\r\n", 2)

    cdef int percent(self, str name, double share) except -1:
        _append_name(&self._text, name)
        _append_decimal(&self._text, 100 * share, 2)
        return buf_append(&self._text, b"%\r\n", 3)

    cdef int size(self, str name, int64_t size_bytes) except -1:
        self.number(name, size_bytes)
        _append_text(&self._text, name)
        return self.human("_human", size_bytes)

    cdef int human(self, str name, int64_t size_bytes) except -1:
        _append_name(&self._text, name)
        _append_human(&self._text, <double> size_bytes)
        return buf_append(&self._text, b"\r\n", 2)

    cdef int field(self, str name, object value) except -1:
        _append_name(&self._text, name)
        _append_value(&self._text, value)
        return buf_append(&self._text, b"\r\n", 2)

    cdef int count(self, str label, int64_t number) except -1:
        _append_text(&self._text, label)
        return _append_number(&self._text, number)

    cdef int word(self, str label, object text) except -1:
        _append_text(&self._text, label)
        if type(text) is bytes:
            return buf_append(&self._text, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        return _append_text(&self._text, <str?> text)

    cdef int command(self, str name, int64_t calls, double spent_us, int64_t rejected, int64_t failed) except -1:
        self.word("cmdstat_", name)
        self.count(":calls=", calls)
        self.count(",usec=", llrintl(spent_us))
        _append_text(&self._text, ",usec_per_call=")
        _append_decimal(&self._text, spent_us / max(calls, 1), 2)
        self.count(",rejected_calls=", rejected)
        self.count(",failed_calls=", failed)
        return buf_append(&self._text, b"\r\n", 2)

    cpdef add(self, object fields):
        """Adds finished lines, or a line for each pair of name and value. A bool is 1 or 0, other values are as in an f-string."""
        if type(fields) is bytes:
            buf_append(&self._text, PyBytes_AS_STRING(fields), PyBytes_GET_SIZE(fields))
        else:
            for name, value in fields:
                self.field(<str?> name, value)

    cpdef add_section(self, str title, object fields, bint optional):
        """Like `add`, below a title. An `optional` section without fields is left out."""
        cdef Py_ssize_t begin = self._text.used_bytes, body
        _append_text(&self._text, "\r\n# " if begin else "# ")
        _append_text(&self._text, title)
        buf_append(&self._text, b"\r\n", 2)
        body = self._text.used_bytes
        self.add(fields)
        if optional and self._text.used_bytes == body:
            self._text.used_bytes = begin


def finished(object fields):
    """The lines that `Lines.add` makes of them."""
    cdef Lines lines
    if type(fields) is bytes:
        return fields
    lines = Lines()
    lines.add(fields)
    return lines.text()


def sections_text(node, tuple rows not None):
    """The text of these sections. A row has the title, a function of `node` that gives the fields, and `optional`."""
    cdef Lines lines = Lines()
    cdef tuple row
    for row in rows:
        lines.add_section(row[0], row[1](node), row[2])
    return lines.text()


def split_lines(bytes lines not None):
    """The name and the value of each of these finished lines."""
    cdef str text = lines.decode("utf-8", "surrogateescape")
    cdef Py_ssize_t begin = 0, colon, end
    cdef list fields = []
    while (end := PyUnicode_FindChar(text, "\r", begin, len(text), 1)) >= 0:
        colon = PyUnicode_FindChar(text, ":", begin, end, 1)
        if colon >= 0:
            fields.append((text[begin:colon], text[colon + 1 : end]))
        begin = end + 2
    return fields


def decimal(double value, int places=2):
    """A number with so many decimal places."""
    cdef Lines lines = Lines()
    _append_decimal(&lines._text, value, places)
    return lines.text().decode()


def human(double size_bytes):
    """Bytes for people, as Redis writes them: `1.61M`."""
    cdef Lines lines = Lines()
    _append_human(&lines._text, size_bytes)
    return lines.text().decode()


def total_ticks(tuple commands not None):
    """The time that these commands have taken together, in ticks."""
    cdef Command command
    cdef uint64_t ticks = 0
    for command in commands:
        ticks += command.ticks
    return ticks


def commandstats_lines(list commands not None, double ticks_per_us):
    """The section `commandstats`."""
    cdef Lines lines = Lines()
    cdef Command command
    cdef double spent_us
    for command in commands:
        if command.calls or command.rejected or command.failed:
            spent_us = command.ticks / ticks_per_us if ticks_per_us else 0
            lines.command(command.name, command.calls, spent_us, command.rejected, command.failed)
    return lines.text()


def latency_line(Command command not None, list percents not None, double ticks_per_us):
    """A command's line in the section `latencystats`, if it has one. The `percents` are texts, as they were configured."""
    cdef list classes = command.latencies()
    if not (percents and classes):
        return b""

    cdef Lines lines = Lines()
    _append_text(&lines._text, "latency_percentiles_usec_")
    _append_name(&lines._text, command.name)
    for at, percent in enumerate(percents):
        _append_text(&lines._text, f",p{percent}=" if at else f"p{percent}=")
        _append_decimal(&lines._text, percentile_us(classes, float(percent), ticks_per_us), 3)
    buf_append(&lines._text, b"\r\n", 2)
    return lines.text()


cpdef double percentile_us(list classes, double percent, double ticks_per_us) except -1:
    """The latency at this percentile of `Command.latencies`, to within an eighth; 0.0 if no call was timed."""
    cdef uint64_t bound = 0, calls, total = 0, seen = 0
    for each in classes:
        total += <uint64_t> each[1]

    for each in classes:
        bound, calls = each
        seen += calls
        if seen >= total * percent / 100:
            break
    return bound / ticks_per_us if ticks_per_us > 0 else 0


def histogram_us(Command command not None, double ticks_per_us):
    """A cumulative histogram: the calls within each bound in us at which the count grows.

    The bounds are Redis's: 1.024 us and its doublings, cut to whole microseconds.
    """
    cdef dict within = {}
    cdef uint64_t bound, calls, seen = 0, bound_ns = 1024
    if command.timings == NULL or ticks_per_us <= 0:
        return within

    for bound, calls in command.latencies():
        while bound * 1000.0 > bound_ns * ticks_per_us:
            bound_ns *= 2
        seen += calls
        within[bound_ns // 1000] = seen
    return within


cpdef double ratio(double part, double whole) noexcept:
    """part / whole, or 0 if whole is 0."""
    return part / whole if whole else 0.0
