"""Joins the INFO of the primaries with the router's own. router/proxy/info_rules.py says how for each field.

It reads the text where it lies, because an object for each of a report's 200 fields would cost more than the node's whole reply.
"""

cimport cython
from libc.stdint cimport INT64_MAX, int64_t, uint8_t
from libc.stdlib cimport strtoll
from libc.string cimport memchr, memcmp, memset, strlen

from node.engine.memory.buf cimport Buf, buf_append, buf_free
from node.engine.memory.span cimport Span, span_bytes, span_equal, span_of, span_to_int64
from node.engine.proxy.frames cimport span_of_bytes
from node.engine.requests.info_lines cimport Lines, ratio

QUICK_REPORTS_MAX = 4  # all sections of so many primaries are one step

cdef enum:
    DIGITS_MAX = 18

cdef enum Rule:
    NOT_JOINED
    KNOWN  # the caller may give its value
    SUM
    COUNTER
    SMALLEST
    LARGEST
    WORST

cdef dict RULES = {
    "one_server": KNOWN, "clients": KNOWN, "derived": KNOWN,
    "sum": SUM, "counter": COUNTER, "smallest": SMALLEST, "largest": LARGEST, "worst": WORST,
}


# ------------------------------------------------------------------------------------------------- reading

cdef struct Line:
    Span whole  # with its line end
    Span name
    Span value


cdef inline Span _word(const char *word) noexcept:
    return span_of(word, strlen(word))


cdef inline bint _begins(Span text, const char *word) noexcept:
    return text.len_bytes >= <Py_ssize_t> strlen(word) and memcmp(text.at, word, strlen(word)) == 0


cdef inline Span _behind(Span text, Py_ssize_t skipped_bytes) noexcept:
    return span_of(text.at + skipped_bytes, text.len_bytes - skipped_bytes)


# The position of `wanted` in `text`, or the length of `text`.
cdef Py_ssize_t _find(Span text, const char *wanted) noexcept:
    cdef const uint8_t *end = text.at + text.len_bytes
    cdef const uint8_t *at = text.at
    while (at := <const uint8_t *> memchr(at, wanted[0], <size_t> (end - at))) != NULL:  # memmem would first fill a table
        if _begins(span_of(at, end - at), wanted):
            return at - text.at
        at += 1
    return text.len_bytes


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


# The value of a field; its `at` is NULL if the lines lack it.
cdef Span _value(Span rest, Span name) noexcept:
    cdef Line line
    while _next_field(&rest, &line):
        if span_equal(line.name, name):
            return line.value
    return span_of(NULL, 0)


# 0 if the lines lack this field.
cdef int64_t _number(bytes lines, const char *name) except? -1:
    cdef int64_t number = 0
    return number if span_to_int64(_value(span_of_bytes(lines), _word(name)), &number) else 0


# The number behind the label in a line's value; 0 without one. The line's end stops strtoll.
cdef int64_t _count(Span value, const char *label) noexcept:
    cdef Py_ssize_t at = _find(value, label)
    return 0 if at == value.len_bytes else strtoll(<const char *> value.at + at + strlen(label), NULL, 10)


# The position of the next heading, which follows an empty line; the length of `text` if there is none.
cdef Py_ssize_t _next_heading(Span text) noexcept:
    cdef const uint8_t *end = text.at + text.len_bytes
    cdef const uint8_t *at = text.at
    while (at := <const uint8_t *> memchr(at, c"#", <size_t> (end - at))) != NULL:
        if at - text.at >= 4 and memcmp(at - 4, b"\r\n\r\n", 4) == 0:
            return at - text.at
        at += 1
    return text.len_bytes


# The one of `names` that is this title in lower case; None if there is none.
cdef str _name_of(Span title, tuple names):
    cdef str name
    cdef Py_ssize_t at
    for name in names:
        if len(name) == title.len_bytes:
            for at in range(title.len_bytes):
                if <Py_UCS4> name[at] != <Py_UCS4> (title.at[at] | 32):
                    break
            else:
                return name
    return None


def sections_of(bytes reply not None, tuple names not None):
    """The lines of each of these sections in an encoded reply to INFO, by name. None for any other reply."""
    cdef Span rest = span_of_bytes(reply)
    cdef Py_ssize_t title_end, end
    if not (_begins(rest, "$") or _begins(rest, "=")):
        return None

    # An empty line ends each section. For the last one, the end of the reply looks the same.
    cdef dict sections = dict.fromkeys(names, b"")
    rest = _behind(rest, _find(rest, "# "))
    while rest.len_bytes > 0:
        title_end, end = _find(rest, "\r\n"), _next_heading(rest)
        name = _name_of(span_of(rest.at + 2, title_end - 2), names)
        if name is not None and end - title_end > 4:
            sections[name] = span_bytes(span_of(rest.at + title_end + 2, end - title_end - 4))
        rest = _behind(rest, end)
    return sections


def run_id_in(dict sections not None):
    """The run_id in a primary's sections; None if they lack it."""
    cdef Span run_id = _value(span_of_bytes(_section(sections, "server")), _word("run_id"))
    return span_bytes(run_id) if run_id.len_bytes else None


def was_reset(dict before not None, dict now not None):
    """Whether CONFIG RESETSTAT has run between two reports of a primary. On two connections, they may swap their order."""
    if not (_section(before, "stats") and _section(now, "stats")):
        return False
    return _has_fallen(before, now, "stats", "total_commands_processed") and not _has_fallen(before, now, "server", "server_time_usec")


cdef bint _has_fallen(dict before, dict now, str section, const char *name) except -1:
    return _number(_section(now, section), name) < _number(_section(before, section), name)


cdef inline bytes _section(dict report, str name):
    return <bytes?> report.get(name, b"")


cdef list _of_each(list reports, str name):
    return [_section(report, name) for report in reports]


# ------------------------------------------------------------------------------------------------- joining

# What the last `add_up` has found for a name.
cdef struct Total:
    Py_ssize_t count  # of the reports that have it
    int64_t number
    Span text  # the first value that names a problem, or else the first
    bint has_text  # a value is no number
    bint has_zero
    bint has_problem
    bint is_written


cdef struct Field:
    Py_ssize_t name_at  # in SectionJoin.words
    Py_ssize_t name_bytes
    Rule rule
    bint is_added  # it is shown even if the router has no such line
    Total total


cdef inline void _add_value(Total *total, Rule rule, Span value) noexcept:
    cdef int64_t number = 0
    cdef bint is_problem = value.len_bytes > 0 and not span_equal(value, _word("ok"))
    if total.count == 0 or (is_problem and not total.has_problem):
        total.text = value
        total.has_problem = is_problem

    if rule < SUM or rule == WORST or not _read_number(value, &number):
        total.has_text = True
    elif total.count == 0:
        total.number = number
    elif rule == SMALLEST:
        total.number = min(total.number, number)
    elif rule == LARGEST:
        total.number = max(total.number, number)
    elif number > 0 and total.number > INT64_MAX - number:  # a limit such as maxmemory may be that high at each primary
        total.number = INT64_MAX
    else:
        total.number += number

    total.has_zero |= number == 0
    total.count += 1


cdef inline bint _read_number(Span value, int64_t *number) noexcept:
    if value.len_bytes == 1 and c"0" <= value.at[0] <= c"9":  # as most values are
        number[0] = value.at[0] - c"0"
        return True
    return span_to_int64(value, number)


cdef class SectionJoin:
    """Joins one section, whose names must not depend on the data. Call `add_up` and then `lines`, without a pause.

    Args:
        rule_of: returns the rule for a field's name.
        added: the beginnings of the names that only the primaries report.
        is_summed: False if the primaries' lines do not count.
    """

    cdef object rule_of
    cdef tuple added
    cdef bint is_summed
    cdef Buf fields  # a Field for each name that a report has had
    cdef Buf words  # their names, each with a zero byte
    cdef list names  # the same as texts
    cdef dict places  # of each name in those
    cdef Py_ssize_t next  # where the search for a name begins, since reports have nearly the same order

    def __init__(self, rule_of, tuple added=(), *, bint is_summed=True):
        self.rule_of = rule_of
        self.added = added
        self.is_summed = is_summed
        self.names = []
        self.places = {}

    def __dealloc__(self):
        buf_free(&self.fields)
        buf_free(&self.words)

    # The pointer is valid until the next `_place_of`.
    cdef inline Field *_field(self, Py_ssize_t place) noexcept:
        return <Field *> self.fields.data + place

    cdef inline const char *_name(self, const Field *field) noexcept:
        return <const char *> self.words.data + field.name_at

    cdef inline Py_ssize_t _place_of(self, Span name) except -1:
        cdef Py_ssize_t count = len(self.names)
        cdef Field *field
        for _ in range(count):
            if self.next >= count:
                self.next = 0
            field = self._field(self.next)
            self.next += 1
            if span_equal(name, span_of(self._name(field), field.name_bytes)):
                return self.next - 1
        return self._new_field(name)

    cdef Py_ssize_t _new_field(self, Span word) except -1:
        cdef str name = span_bytes(word).decode("latin-1")
        cdef Py_ssize_t place = len(self.names)
        cdef Field field
        memset(&field, 0, sizeof(Field))
        field.name_at, field.name_bytes = self.words.used_bytes, word.len_bytes
        field.rule = self._rule(name)
        field.is_added = name.startswith(self.added)

        # A field exists once `names` has it, so a lack of memory leaves none half made.
        buf_append(&self.words, word.at, word.len_bytes)
        buf_append(&self.words, b"", 1)
        self.fields.used_bytes = place * sizeof(Field)
        buf_append(&self.fields, &field, sizeof(Field))
        self.names.append(name)
        self.places[name] = place
        return place

    cdef Rule _rule(self, str name) except *:
        return RULES.get(self.rule_of(name), NOT_JOINED)

    # Reads this section of each primary, which must outlive `lines`. Of the `former` ones, only the counters count.
    cdef int add_up(self, str section, list present, list former) except -1:
        cdef Py_ssize_t place
        for place in range(len(self.names)):
            memset(&self._field(place).total, 0, sizeof(Total))

        for report in present:
            self._read(span_of_bytes(_section(report, section)), False)
        for report in former:
            self._read(span_of_bytes(_section(report, section)), True)
        return 0

    cdef int _read(self, Span rest, bint is_former) except -1:
        cdef Line line
        cdef Field *field
        self.next = 0
        while _next_field(&rest, &line):
            field = self._field(self._place_of(line.name))
            if field.rule == COUNTER or not is_former:
                _add_value(&field.total, field.rule, line.value)
        return 0

    # The joined value of a number; 0 if no primary has it.
    cdef int64_t total(self, str name) except? -1:
        place = self.places.get(name)
        return 0 if place is None else self._field(place).total.number

    # The router's `own` lines with the joined values, and then the lines that it lacks. The `known` values replace any other.
    cdef bytes lines(self, bytes own, dict known):
        cdef Lines lines = Lines.__new__(Lines)
        cdef Span rest = span_of_bytes(own)
        cdef Line line
        cdef Field *field
        cdef Py_ssize_t place
        self.next = 0
        while _next_field(&rest, &line):
            if not self._write(lines, self._place_of(line.name), known):
                lines.put(line.whole)

        for place in range(len(self.names)):
            field = self._field(place)
            if field.is_added and field.total.count and not field.total.is_written and not self._write(lines, place, known):
                _write_text(lines, self._name(field), field.total.text)
        return lines.text()

    # Returns False, and writes nothing, for a field that is neither known nor joined.
    cdef bint _write(self, Lines lines, Py_ssize_t place, dict known) except -1:
        cdef Field *field = self._field(place)
        field.total.is_written = True
        if field.rule == KNOWN and self.names[place] in known:
            lines.value(self._name(field), known[self.names[place]])
        elif field.rule < SUM or field.total.count == 0:
            return False
        elif field.total.has_text:
            _write_text(lines, self._name(field), field.total.text)
        else:
            lines.number(self._name(field), field.total.number)
        return True


cdef int _write_text(Lines lines, const char *name, Span text) except -1:
    lines.put(_word(name))
    lines.put(_word(":"))
    lines.put(text)
    return lines.end_line()


@cython.final
cdef class MemoryJoin(SectionJoin):
    """The section `memory`, whose sizes for people and whose ratios follow from the sums."""

    cdef int64_t size_bytes  # the last number that was written; its line for people comes next

    cdef Rule _rule(self, str name) except *:
        return SUM if name == "maxmemory" else SectionJoin._rule(self, name)

    cdef bint _write(self, Lines lines, Py_ssize_t place, dict known) except -1:
        cdef Field *field = self._field(place)
        cdef Span name = span_of(self._name(field), field.name_bytes)
        if field.rule == KNOWN:
            return field.total.count > 0 and self._write_derived(lines, name)

        if field.total.has_zero and span_equal(name, _word("maxmemory")):  # one shard without a limit lifts the whole
            field.total.number = 0
        self.size_bytes = field.total.number
        return SectionJoin._write(self, lines, place, known)

    cdef bint _write_derived(self, Lines lines, Span word) except -1:
        cdef const char *name = <const char *> word.at
        if span_equal(_behind(word, max(0, word.len_bytes - 6)), _word("_human")):
            lines.human(name, self.size_bytes)
        elif span_equal(word, _word("used_memory_peak_perc")):
            lines.percent(name, ratio(self.total("used_memory"), self.total("used_memory_peak")))
        elif span_equal(word, _word("used_memory_dataset_perc")):
            lines.percent(name, ratio(self.total("used_memory"), self._known_bytes() - self.total("used_memory_startup")))
        elif span_equal(word, _word("allocator_frag_ratio")):
            lines.decimal(name, ratio(self.total("allocator_active"), self.total("used_memory")) or 1)
        elif span_equal(word, _word("rss_overhead_ratio")):
            lines.decimal(name, ratio(self.total("used_memory_rss"), self.total("allocator_active")) or 1)
        elif span_equal(word, _word("mem_fragmentation_ratio")):
            lines.decimal(name, ratio(self.total("used_memory_rss"), self._known_bytes()))
        else:
            return False
        return True

    cdef int64_t _known_bytes(self) except? -1:
        return self.total("used_memory") + self.total("used_memory_overhead")


@cython.final
cdef class CompressionJoin(SectionJoin):
    """The section `compression`. `ratio_text` returns its ratio, given the plain and the saved bytes."""

    cdef object ratio_text

    def __init__(self, rule_of, tuple added, ratio_text):
        SectionJoin.__init__(self, rule_of, added)
        self.ratio_text = ratio_text

    cdef bint _write(self, Lines lines, Py_ssize_t place, dict known) except -1:
        if self.names[place] == "compression_ratio":
            known = {"compression_ratio": self.ratio_text(self.total("compression_plain_bytes"), self.total("compression_saved_bytes"))}
        return SectionJoin._write(self, lines, place, known)


def join_sections(dict sections not None, dict joins not None, list present not None, list former not None, dict known not None):
    """The steps that join each of the router's `sections` that has a SectionJoin, and `cpu`, with the primaries' reports.

    Args:
        known: the values of the fields that no primary decides.
    """
    cdef SectionJoin join
    cdef Py_ssize_t name_count
    for name in list(sections):
        join = joins.get(name)
        if join is None:
            continue

        name_count = len(join.names)
        if join.is_summed:
            join.add_up(name, present, former)
        sections[name] = join.lines(<bytes?> sections[name], known)
        if len(present) + len(former) > QUICK_REPORTS_MAX or len(join.names) > name_count:  # finding rules is slow too
            yield

    # Lettuce and Predis ask for this section alone, and would read from the replicas that it names.
    if "replication" in sections and len(sections) > 1:
        sections["replication"] += _replicas(_of_each(present, "replication"))
    if "cpu" in sections:
        sections["cpu"] = _summed_cpu(_section(sections, "cpu"), _of_each(present + former, "cpu"))


def with_values(bytes own not None, dict values not None):
    """These lines, in which the fields have these values. Those that they lack come last."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Span rest = span_of_bytes(own)
    cdef Line line
    cdef dict unwritten = {name.encode(): value for name, value in values.items()}
    while _next_field(&rest, &line):
        for name in unwritten:
            if span_equal(line.name, span_of_bytes(name)):
                lines.value(name, unwritten.pop(name))
                break
        else:
            lines.put(line.whole)

    for name, value in unwritten.items():
        lines.value(name, value)
    return lines.text()


# --------------------------------------------------------------------------------------------- replication

# The replicas of all shards. Monitors subtract an offset from master_repl_offset, which is a sum.
cdef bytes _replicas(list reports):
    cdef Lines lines = Lines.__new__(Lines)
    cdef int64_t total_offset = 0, others_offset, count = 0
    cdef Span rest
    cdef Line line
    for report in reports:
        total_offset += _number(report, "master_repl_offset")

    for report in reports:
        others_offset = total_offset - _number(report, "master_repl_offset")
        rest = span_of_bytes(report)
        while _next_field(&rest, &line):
            if _begins(line.name, "slave") and _find(line.value, ",offset=") < line.value.len_bytes:
                lines.count("slave", count)
                _add_replica(lines, line.value, others_offset)
                count += 1
    return lines.text()


cdef int _add_replica(Lines lines, Span description, int64_t others_offset) except -1:
    cdef Span head = span_of(description.at, _find(description, ",offset="))
    cdef Span tail = _behind(description, head.len_bytes + 1)
    lines.put(_word(":"))
    lines.put(head)
    lines.count(",offset=", others_offset + _count(tail, "offset="))
    lines.put(_behind(tail, _find(tail, ",")))
    return lines.end_line()


# ----------------------------------------------------------------------------------------------------- cpu

# The router's `own` times, and those of the primaries' reports.
cdef bytes _summed_cpu(bytes own, list reports):
    cdef Lines lines = Lines.__new__(Lines)
    cdef Span rest = span_of_bytes(own)
    cdef Line line
    cdef int64_t total_us
    while _next_field(&rest, &line):
        total_us = _microseconds(line.value)
        for report in reports:
            total_us += _microseconds(_value(span_of_bytes(report), line.name))
        lines.put(line.name)
        lines.decimal("", total_us / 1e6, 6)
    return lines.text()


# INFO gives seconds with six places, so these are its digits without the point.
cdef int64_t _microseconds(Span seconds) noexcept:
    cdef int64_t total = 0
    cdef Py_ssize_t at
    for at in range(min(seconds.len_bytes, DIGITS_MAX)):
        if c"0" <= seconds.at[at] <= c"9":
            total = 10 * total + (seconds.at[at] - c"0")
    return total


# ------------------------------------------------------------------------------------------------ keyspace

@cython.final
cdef class KeyCounts:
    """The sums for one line of the section `keyspace`."""

    cdef int64_t keys, expires, subexpiry
    cdef object ttl_ms  # of all its keys together, which may exceed 64 bits


cdef int _add_keys(dict sums, int64_t number, int sign, Span figures) except -1:
    cdef int64_t expires = sign * _count(figures, ",expires=")
    cdef KeyCounts row = sums.get(number)
    if row is None:
        row = sums[number] = KeyCounts()
        row.ttl_ms = 0

    row.keys += sign * _count(figures, "keys=")
    row.expires += expires
    row.subexpiry += sign * _count(figures, ",subexpiry=")
    if expires:
        row.ttl_ms += <object> expires * <object> _count(figures, ",avg_ttl=")
    return 0


def client_keyspace(list reports not None, layout):
    """The section `keyspace` by the databases that clients select, from the sections `keyspace` and `prefixes` of some nodes.

    A node stores the whole databases within its database 0.
    """
    cdef dict sums = {}
    for name in ("keyspace", "prefixes"):
        for report in reports:
            _add_databases(sums, span_of_bytes(_section(report, name)), name == "prefixes", layout)

    cdef Lines lines = Lines.__new__(Lines)
    cdef KeyCounts row
    for number in sorted(sums):
        row = sums[number]
        if row.keys > 0:
            lines.count("db", number)
            lines.count(":keys=", row.keys)
            lines.count(",expires=", min(max(row.expires, 0), row.keys))
            lines.word(",avg_ttl=", str(max(row.ttl_ms, 0) // row.expires) if row.expires > 0 else "0")
            lines.count(",subexpiry=", row.subexpiry)
            lines.end_line()
    return lines.text()


cdef int _add_databases(dict sums, Span rest, bint is_prefixed, layout) except -1:
    cdef Line line
    cdef int64_t number
    cdef bint is_spread
    spread = layout.spread
    while _next_field(&rest, &line):
        number = _count(line.name, "db")
        is_spread = number in spread
        if is_prefixed and is_spread and number != layout.reserved:  # these are ordinary keys of database 0
            continue

        if is_prefixed != is_spread:  # a whole database has a prefix, and a spread one has none
            _add_keys(sums, number, 1, line.value)
        if is_prefixed and 0 in spread:  # a node counts these keys in its database 0
            _add_keys(sums, 0, -1, line.value)
    return 0


# ------------------------------------------------------------------------------------------------- cluster

def stand_alone_cluster(bytes own not None):
    """The section `cluster` as a stand-alone Redis has it. Our own fields stay, unless they have a colon, at which Ray aborts."""
    cdef Lines lines = Lines.__new__(Lines)
    cdef Span rest = span_of_bytes(own)
    cdef Line line
    lines.number("cluster_enabled", 0)
    while _next_field(&rest, &line):
        if _begins(line.name, "grapevine_") and memchr(line.value.at, c":", <size_t> line.value.len_bytes) == NULL:
            lines.put(line.whole)
    return lines.text()


# -------------------------------------------------------------------------------------------- commandstats

@cython.final
cdef class Calls:
    cdef int64_t calls, spent_us, rejected, failed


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


def summed_commandstats(bytes own not None, list reports not None, forwarded not None):
    """The steps that give the section `commandstats`. Of the primaries' lines, only the `forwarded` commands count."""
    cdef dict sums = {}
    cdef Lines lines = Lines()
    cdef Calls row
    _add_calls(sums, span_of_bytes(own), None)
    for report in reports:
        yield
        _add_calls(sums, span_of_bytes(_section(report, "commandstats")), forwarded)
    for report in reports:
        _subtract_calls(sums, span_of_bytes(_section(report, "replicacalls")), forwarded)

    for name, row in sums.items():
        if row.calls or row.rejected or row.failed:
            lines.command(name, row.calls, row.spent_us, row.rejected, row.failed)
    return lines.text()
