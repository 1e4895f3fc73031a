"""Joins the INFO of the primaries with the router's own. router/proxy/info_rules.py says how for each field.

It reads the text where it lies, because an object for each of a report's 200 fields would cost more than the node's whole reply.
"""

cimport cython
from libc.stdint cimport int64_t, uint8_t
from libc.stdlib cimport strtod, strtoll
from libc.string cimport memchr, memcmp, strlen

from node.engine.memory.span cimport Span, span_bytes, span_of, span_to_int64
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.requests.info_lines cimport Lines, ratio

cdef extern from "<string.h>" nogil:
    void *memmem(const void *text, size_t text_bytes, const void *wanted, size_t wanted_bytes)

cdef enum Rule:
    NOT_JOINED
    SUM
    COUNTER
    SMALLEST
    LARGEST
    WORST

cdef dict RULES = {"sum": SUM, "counter": COUNTER, "smallest": SMALLEST, "largest": LARGEST, "worst": WORST}


# ------------------------------------------------------------------------------------------------- reading

cdef struct Line:
    Span whole  # with its line end
    Span name
    Span value


cdef inline bint _same(Span one, Span other) noexcept:
    return one.len_bytes == other.len_bytes and memcmp(one.at, other.at, <size_t> one.len_bytes) == 0


cdef inline Span _behind(Span text, Py_ssize_t skipped_bytes) noexcept:
    return span_of(text.at + skipped_bytes, text.len_bytes - skipped_bytes)


# The position of `wanted` in `text`, or the length of `text`.
cdef inline Py_ssize_t _find(Span text, const char *wanted) noexcept:
    cdef const uint8_t *found = <const uint8_t *> memmem(text.at, <size_t> text.len_bytes, wanted, strlen(wanted))
    return text.len_bytes if found == NULL else found - text.at


# Takes the next field from the front of `text`, and passes over any other line. Returns False at the end.
cdef bint _next_field(Span *text, Line *line) noexcept:
    cdef const uint8_t *end
    cdef const uint8_t *colon
    while (end := <const uint8_t *> memchr(text.at, c"\n", <size_t> text.len_bytes)) != NULL:
        line.whole = span_of(text.at, end + 1 - text.at)
        text[0] = _behind(text[0], line.whole.len_bytes)

        colon = <const uint8_t *> memchr(line.whole.at, c":", <size_t> line.whole.len_bytes)
        if colon != NULL and end[-1] == c"\r":
            line.name = span_of(line.whole.at, colon - line.whole.at)
            line.value = span_of(colon + 1, end - 2 - colon)
            return True
    return False


def sections_of(bytes reply not None):
    """The lines of each section in an encoded reply to INFO, by its name. It is empty for any other reply."""
    cdef dict sections = {}
    cdef Span rest = span_of_bytes(reply)
    cdef Py_ssize_t end
    if not reply.startswith((b"$", b"=")):
        return sections

    while (end := _find(rest, "# ")) < rest.len_bytes:
        rest = _behind(rest, end + 2)
        end = _find(rest, "\r\n")
        name = span_bytes(span_of(rest.at, end)).decode("latin-1").lower()
        rest = _behind(rest, end)

        # An empty line ends each section. For the last one, the end of the reply looks the same.
        end = _find(rest, "\r\n\r\n")
        if end == rest.len_bytes:
            break
        sections[name] = span_bytes(span_of(rest.at + 2, end))
        rest = _behind(rest, end + 4)
    return sections


def value_in(bytes lines not None, bytes name not None):
    """The value of a field in these lines; None if they lack it."""
    cdef Span rest = span_of_bytes(lines)
    cdef Line line
    while _next_field(&rest, &line):
        if _same(line.name, span_of_bytes(name)):
            return span_bytes(line.value)
    return None


# ------------------------------------------------------------------------------------------------- joining

@cython.final
cdef class Field:
    """A name of one section, and what the last `add_up` has found for it."""

    cdef str name
    cdef bytes word  # the same name
    cdef Rule rule
    cdef bint is_added  # it is shown even if the router has no such line
    cdef bint is_written

    cdef Py_ssize_t count  # of the reports that have it
    cdef bint has_text  # a value is no number
    cdef bint has_zero
    cdef int64_t number
    cdef Span text  # the first value that names a problem, or else the first
    cdef bint has_problem

    cdef void add(self, Span value) noexcept:
        cdef bint is_problem = value.len_bytes > 0 and not _same(value, span_of(<const char *> b"ok", 2))
        if self.count == 0 or (is_problem and not self.has_problem):
            self.text = value
            self.has_problem = is_problem

        cdef int64_t number = 0
        if self.rule == WORST or not span_to_int64(value, &number):
            self.has_text = True
        elif self.count == 0:
            self.number = number
        elif self.rule == SMALLEST:
            self.number = min(self.number, number)
        elif self.rule == LARGEST:
            self.number = max(self.number, number)
        else:
            self.number += number

        self.has_zero |= number == 0
        self.count += 1


cdef class SectionJoin:
    """Joins one section, whose names must not depend on the data. Call `add_up` and then `lines`, without a pause.

    Args:
        rule_of: returns the rule for a field's name.
        added: the beginnings of the names that only the primaries report.
    """

    cdef object rule_of
    cdef tuple added
    cdef list fields
    cdef dict by_name
    cdef Py_ssize_t next  # where the search for a name begins, since reports have nearly the same order
    cdef list reports  # they own the bytes of Field.text

    def __init__(self, rule_of, tuple added=()):
        self.rule_of = rule_of
        self.added = added
        self.fields = []
        self.by_name = {}

    cdef Field _field(self, Span name):
        cdef Field field
        for _ in range(len(self.fields)):
            if self.next >= len(self.fields):
                self.next = 0
            field = <Field> self.fields[self.next]
            self.next += 1
            if _same(name, span_of_bytes(field.word)):
                return field

        field = Field()
        field.word = span_bytes(name)
        field.name = field.word.decode("latin-1")
        field.rule = self._rule(field.name)
        field.is_added = field.name.startswith(self.added)
        self.fields.append(field)
        self.by_name[field.name] = field
        return field

    cdef Rule _rule(self, str name) except *:
        return RULES.get(self.rule_of(name), NOT_JOINED)

    def add_up(self, list present not None, list former not None):
        """Reads this section's lines of each primary. Of the `former` ones, only the counters count."""
        cdef Field field
        for field in self.fields:
            field.count = field.number = 0
            field.has_text = field.has_zero = field.is_written = False

        self.reports = present + former
        for report in present:
            self._read(span_of_bytes(report), False)
        for report in former:
            self._read(span_of_bytes(report), True)

    cdef int _read(self, Span rest, bint is_former) except -1:
        cdef Line line
        cdef Field field
        while _next_field(&rest, &line):
            field = self._field(line.name)
            if field.rule == COUNTER or not is_former:
                field.add(line.value)
        return 0

    cpdef int64_t total(self, str name) except? -1:
        """The joined value of a number; 0 if no primary has it."""
        cdef Field field = self.by_name.get(name)
        return 0 if field is None else field.number

    def lines(self, bytes own not None, dict known not None, dict further not None):
        """The router's `own` lines with the joined values, and then the lines that it lacks.

        Args:
            known: values that replace any other.
            further: likewise, but they are also shown if no report has such a line.
        """
        cdef Lines lines = Lines()
        cdef Span rest = span_of_bytes(own)
        cdef Line line
        cdef Field field
        cdef dict given = known | further if further else known
        while _next_field(&rest, &line):
            if not self._write(lines, self._field(line.name), given):
                lines.put(line.whole)

        for field in self.fields:
            if field.is_added and field.count and not field.is_written and not self._write(lines, field, given):
                _write_text(lines, field)

        for name, value in further.items():
            field = self.by_name.get(name)
            if field is None or not field.is_written:
                lines.field(name, value)
        return lines.text()

    # Returns False, and writes nothing, for a field that is neither given nor joined.
    cdef bint _write(self, Lines lines, Field field, dict given) except -1:
        field.is_written = True
        if given and field.name in given:
            lines.field(field.name, given[field.name])
        elif field.rule == NOT_JOINED or field.count == 0:
            return False
        elif field.has_text:
            _write_text(lines, field)
        else:
            lines.number(field.name, field.number)
        return True


cdef int _write_text(Lines lines, Field field) except -1:
    lines.put(span_of_bytes(field.word))
    lines.put(span_of(<const char *> b":", 1))
    lines.put(field.text)
    return lines.put(span_of(<const char *> b"\r\n", 2))


@cython.final
cdef class MemoryJoin(SectionJoin):
    """The section `memory`, whose sizes for people and whose ratios follow from the sums."""

    cdef Field size  # the last number that was written; its line for people comes next

    cdef Rule _rule(self, str name) except *:
        return SUM if name == "maxmemory" else SectionJoin._rule(self, name)

    cdef bint _write(self, Lines lines, Field field, dict given) except -1:
        if field.rule == NOT_JOINED:
            return field.count > 0 and self._write_derived(lines, field)

        if field.has_zero and field.name == "maxmemory":  # one shard without a limit lifts the whole
            field.number = 0
        self.size = field
        return SectionJoin._write(self, lines, field, given)

    cdef bint _write_derived(self, Lines lines, Field field) except -1:
        cdef str name = field.name
        cdef Field size = self.size
        self.size = None
        if size is not None and len(name) == len(size.name) + len("_human") and name == size.name + "_human":
            lines.human(name, size.number)
            return True

        if name == "used_memory_peak_perc":
            lines.percent(name, ratio(self.total("used_memory"), self.total("used_memory_peak")))
        elif name == "used_memory_dataset_perc":
            lines.percent(name, ratio(self.total("used_memory"), self._known_bytes() - self.total("used_memory_startup")))
        elif name == "allocator_frag_ratio":
            lines.decimal(name, ratio(self.total("allocator_active"), self.total("used_memory")) or 1)
        elif name == "rss_overhead_ratio":
            lines.decimal(name, ratio(self.total("used_memory_rss"), self.total("allocator_active")) or 1)
        elif name == "mem_fragmentation_ratio":
            lines.decimal(name, ratio(self.total("used_memory_rss"), self._known_bytes()))
        else:
            return False
        return True

    cdef int64_t _known_bytes(self) except? -1:
        return self.total("used_memory") + self.total("used_memory_overhead")


# ----------------------------------------------------------------------------------------------------- cpu

def summed_cpu(bytes own not None, list reports not None):
    """The section `cpu`: the router's `own` times, and those of the primaries' reports."""
    cdef Lines lines = Lines()
    cdef Span rest = span_of_bytes(own)
    cdef Line line
    cdef double total_s
    while _next_field(&rest, &line):
        total_s = strtod(<const char *> line.value.at, NULL)
        for report in reports:
            total_s += _seconds(span_of_bytes(report), line.name)
        lines.decimal(span_bytes(line.name).decode("latin-1"), total_s, 6)
    return lines.text()


# 0 if the report lacks this field. The line's end stops strtod.
cdef double _seconds(Span rest, Span name) noexcept:
    cdef Line line
    while _next_field(&rest, &line):
        if _same(line.name, name):
            return strtod(<const char *> line.value.at, NULL)
    return 0


# -------------------------------------------------------------------------------------------- commandstats

@cython.final
cdef class Calls:
    cdef int64_t calls, spent_us, rejected, failed


# The number behind the label in a line's value; 0 without one. The line's end stops strtoll.
cdef int64_t _count(Span value, const char *label) noexcept:
    cdef Py_ssize_t at = _find(value, label)
    return 0 if at == value.len_bytes else strtoll(<const char *> value.at + at + strlen(label), NULL, 10)


cdef int _add_calls(dict sums, Span rest, object counted) except -1:
    cdef Line line
    cdef Calls row
    while _next_field(&rest, &line):
        name = span_bytes(line.name).removeprefix(b"cmdstat_").decode("latin-1")
        if counted is not None and name not in counted:
            continue

        row = sums.get(name)
        if row is None:
            row = sums[name] = Calls()
        row.calls += _count(line.value, "calls=")
        row.spent_us += _count(line.value, ",usec=")
        row.rejected += _count(line.value, ",rejected_calls=")
        row.failed += _count(line.value, ",failed_calls=")
    return 0


cdef int _subtract_calls(dict sums, Span rest, object counted) except -1:
    cdef Line line
    cdef Calls row
    while _next_field(&rest, &line):
        name = span_bytes(line.name).removeprefix(b"replica_").decode("latin-1")
        row = sums.get(name)
        if row is not None and name in counted:
            row.calls -= _count(line.value, "calls=")
            row.spent_us -= _count(line.value, ",usec=")
    return 0


def summed_commandstats(bytes own not None, list reports not None, bytes of_replicas not None, forwarded not None):
    """The steps that give the section `commandstats`. Of the primaries' lines, only the `forwarded` commands count.

    Args:
        of_replicas: their sections `replicacalls`.
    """
    cdef dict sums = {}
    cdef Lines lines = Lines()
    cdef Calls row
    _add_calls(sums, span_of_bytes(own), None)
    for report in reports:
        yield
        _add_calls(sums, span_of_bytes(report), forwarded)
    _subtract_calls(sums, span_of_bytes(of_replicas), forwarded)

    for name, row in sums.items():
        if row.calls or row.rejected or row.failed:
            lines.command(name, row.calls, row.spent_us, row.rejected, row.failed)
    return lines.text()
