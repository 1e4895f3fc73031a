"""The text of INFO: its lines, and its sections. It is compiled because many clients ask for all 300 lines on each new connection."""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_FromStringAndSize, PyBytes_GET_SIZE
from cpython.long cimport PyLong_AsLongLongAndOverflow
from cpython.tuple cimport PyTuple_GET_ITEM
from cpython.unicode cimport PyUnicode_DATA, PyUnicode_FindChar, PyUnicode_GET_LENGTH
from libc.math cimport llrintl
from libc.stdint cimport int64_t, uint8_t, uint64_t
from libc.string cimport memcpy, strlen

from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.span cimport Span, int64_to_bytes
from node.engine.requests.registry cimport Command

cdef extern from "Python.h":
    bint PyUnicode_IS_ASCII(object text)

cdef enum:
    FIRST_BYTES = 1024  # the most that malloc has at hand
    SECTION_BYTES = 640  # a little more than the mean of the default sections
    DIGITS_MAX = 24


# --------------------------------------------------------------------------------------------------- lines

cdef inline int _append_text(Buf *lines, str text) except -1:
    cdef bytes encoded
    if PyUnicode_IS_ASCII(text):
        return buf_append(lines, PyUnicode_DATA(text), PyUnicode_GET_LENGTH(text))
    encoded = text.encode("utf-8", "surrogateescape")
    return buf_append(lines, <const char *> encoded, len(encoded))


cdef inline int _append_label(Buf *lines, const char *label) except -1:
    return buf_append(lines, label, strlen(label))


cdef inline int _append_name(Buf *lines, const char *name) except -1:
    return _append_measured_name(lines, name, strlen(name))


cdef inline int _append_measured_name(Buf *lines, const char *name, size_t name_bytes) except -1:
    buf_reserve(lines, name_bytes + 1)
    memcpy(lines.data + lines.used_bytes, name, name_bytes)
    lines.data[lines.used_bytes + name_bytes] = c":"
    lines.used_bytes += name_bytes + 1
    return 0


cdef inline int _append_number(Buf *lines, int64_t number) except -1:
    buf_reserve(lines, DIGITS_MAX)
    if 0 <= number <= 9:  # as most fields are
        lines.data[lines.used_bytes] = <uint8_t> (c"0" + number)
        lines.used_bytes += 1
    else:
        lines.used_bytes += int64_to_bytes(number, lines.data + lines.used_bytes)
    return 0


cdef inline int _append_value(Buf *lines, object value) except -1:
    cdef int overflow = 0
    cdef int64_t number
    if type(value) is int or type(value) is bool:
        number = PyLong_AsLongLongAndOverflow(value, &overflow)
        if not overflow:
            return _append_number(lines, number)
    return _append_text(lines, <str> value if type(value) is str else f"{value}")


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


@cython.final
cdef class Lines:
    """Collects the lines of INFO."""

    def __cinit__(self):
        buf_reserve(&self._text, FIRST_BYTES)

    def __dealloc__(self):
        buf_free(&self._text)

    cdef bytes text(self):
        return PyBytes_FromStringAndSize(<const char *> self._text.data, self._text.used_bytes)

    cdef int put(self, Span piece) except -1:
        return buf_append(&self._text, piece.at, piece.len_bytes)

    cdef int end_line(self) except -1:
        return buf_append(&self._text, b"\r\n", 2)

    cdef int _number(self, const char *name, size_t name_bytes, int64_t value) except -1:
        _append_measured_name(&self._text, name, name_bytes)
        _append_number(&self._text, value)
        return self.end_line()

    cdef int decimal(self, const char *name, double value, int places=2) except -1:
        _append_name(&self._text, name)
        _append_decimal(&self._text, value, places)
        return self.end_line()

    cdef int percent(self, const char *name, double share) except -1:
        _append_name(&self._text, name)
        _append_decimal(&self._text, 100 * share, 2)
        return buf_append(&self._text, b"%\r\n", 3)

    cdef int size(self, const char *name, int64_t size_bytes) except -1:
        self.number(name, size_bytes)
        _append_label(&self._text, name)
        return self.human("_human", size_bytes)

    cdef int human(self, const char *name, int64_t size_bytes) except -1:
        _append_name(&self._text, name)
        _append_human(&self._text, <double> size_bytes)
        return self.end_line()

    cdef int value(self, const char *name, object value) except -1:
        _append_name(&self._text, name)
        _append_value(&self._text, value)
        return self.end_line()

    cdef int field(self, str name, object value) except -1:
        _append_text(&self._text, name)
        buf_append(&self._text, b":", 1)
        _append_value(&self._text, value)
        return self.end_line()

    cdef int count(self, const char *label, int64_t number) except -1:
        _append_label(&self._text, label)
        return _append_number(&self._text, number)

    cdef int word(self, const char *label, object text) except -1:
        _append_label(&self._text, label)
        if type(text) is bytes:
            return buf_append(&self._text, PyBytes_AS_STRING(text), PyBytes_GET_SIZE(text))
        return _append_text(&self._text, <str?> text)

    cdef int command(self, str name, int64_t calls, double spent_us, int64_t rejected, int64_t failed) except -1:
        self.word("cmdstat_", name)
        self.count(":calls=", calls)
        self.count(",usec=", llrintl(spent_us))
        _append_label(&self._text, ",usec_per_call=")
        _append_decimal(&self._text, spent_us / max(calls, 1), 2)
        self.count(",rejected_calls=", rejected)
        self.count(",failed_calls=", failed)
        return self.end_line()

    cpdef add(self, object fields):
        """Adds finished lines, or a line for each pair of name and value. A bool is 1 or 0, other values are as in an f-string."""
        if type(fields) is bytes:
            buf_append(&self._text, PyBytes_AS_STRING(fields), PyBytes_GET_SIZE(fields))
        else:
            for name, value in fields:
                self.field(<str?> name, value)


def finished(object fields):
    """The lines that `Lines.add` makes of them."""
    cdef Lines lines
    if type(fields) is bytes:
        return fields
    lines = Lines()
    lines.add(fields)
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


cpdef double ratio(double part, double whole) noexcept:
    """part / whole, or 0 if whole is 0."""
    return part / whole if whole else 0.0


# ------------------------------------------------------------------------------------------------ sections

@cython.final
cdef class Section:
    """One section of INFO.

    Args:
        write: adds its lines, given the process and a Lines. With `in_steps`, it returns the steps that do so.
        is_optional: it is left out if it has no fields.
        at_the_request: all such sections show the same moment, even if others need steps.
    """

    cdef readonly str name
    cdef bytes heading
    cdef object write
    cdef bint is_optional, at_the_request, in_steps

    def __cinit__(self, str title not None, write, *, bint is_optional=False, bint at_the_request=False, bint in_steps=False):
        self.name = title.lower()
        self.heading = f"# {title}\r\n".encode()
        self.write = write
        self.is_optional = is_optional
        self.at_the_request = at_the_request
        self.in_steps = in_steps

    cdef int add_heading(self, Lines lines) except -1:
        if lines._text.used_bytes:
            lines.end_line()
        return buf_append(&lines._text, PyBytes_AS_STRING(self.heading), PyBytes_GET_SIZE(self.heading))


def sections_text(node, tuple sections not None):
    """The text of these sections, none of which takes steps."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Section section
    cdef Py_ssize_t begin, body
    buf_reserve(&lines._text, SECTION_BYTES * len(sections))
    for section in sections:
        begin = lines._text.used_bytes
        section.add_heading(lines)
        body = lines._text.used_bytes
        section.write(node, lines)
        if section.is_optional and lines._text.used_bytes == body:
            lines._text.used_bytes = begin
    return lines.text()


def lines_at_once(node, tuple sections not None):
    """The result of `lines_by_section`, for sections that are short."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Section section
    cdef dict found = {}
    for section in sections:
        for _ in section.write(node, lines) or ():
            pass
        found[section.name] = _take(lines)
    return found


def lines_by_section(node, tuple sections not None):
    """The steps that give the lines of each of these sections, by its name and in their order."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Section section
    cdef dict found = {}
    for section in sections:
        if section.at_the_request:
            section.write(node, lines)
        found[section.name] = _take(lines)

    for section in sections:
        if section.in_steps:
            yield from section.write(node, lines)
        elif not section.at_the_request:
            section.write(node, lines)
        if lines._text.used_bytes:
            found[section.name] = _take(lines)
            yield
    return found


cdef bytes _take(Lines lines):
    cdef bytes text = lines.text()
    lines._text.used_bytes = 0
    return text


def text_of(dict found not None, dict sections not None):
    """The text of INFO for a result of `lines_by_section`. `sections` has the Section of each name."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Section section
    buf_reserve(&lines._text, SECTION_BYTES * len(found))
    for name, text in found.items():
        section = sections[name]
        if <bytes?> text or not section.is_optional:
            section.add_heading(lines)
            lines.add(text)
    return lines.text()


# ------------------------------------------------------------------------------------------------ commands

def total_ticks(tuple commands not None):
    """The time that these Commands have taken together, in ticks."""
    cdef uint64_t ticks = 0
    cdef Py_ssize_t index
    for index in range(len(commands)):  # a loop variable would write to each of some hundred objects
        ticks += (<Command> PyTuple_GET_ITEM(commands, index)).ticks
    return ticks


def write_latencies(Lines lines not None, Command command not None, list percents not None, double ticks_per_us):
    """Adds a command's line of the section `latencystats`, if it has one. The `percents` are texts, as they were configured."""
    cdef list classes = command.latencies()
    if not (percents and classes):
        return

    lines.word("latency_percentiles_usec_", command.name)
    for at, percent in enumerate(percents):
        if at:
            lines.word(",p", percent)
        else:
            lines.word(":p", percent)
        _append_label(&lines._text, "=")
        _append_decimal(&lines._text, percentile_us(classes, float(percent), ticks_per_us), 3)
    lines.end_line()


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
