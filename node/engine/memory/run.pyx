"""A sequence of packed elements, the encoding of small hashes, sets, sorted sets and lists.

    0xxxxxxx                       an integer from 0 to 127
    10LLLLLL bytes                 a text of up to 63 bytes
    110xxxxx x                     an integer from -4,096 to 4,095
    1110LLLL L bytes               a text of up to 4,095 bytes
    F0 LLLL bytes                  a text; its length is a u32, little endian
    F1 xx  F2 xxx  F3 xxxx  F4 xxxxxxxx      integers of 16, 24, 32, 64 bits, little endian
    F5 xxxxxxxx                    a double (scores that are not integers)

A text that is a canonical decimal is stored as that integer and reads back the same. It takes its shortest form, so equal texts
have equal elements, except in an intset (intset.pyx), which widens them.

A run has no header and no back lengths. It is stored inside its key's entry, whose length field bounds it, and small collections
are read from the front anyway. The element heads are those of Redis's listpack, which needs 7 more bytes plus one per element. A
typical five-field hash is 10 % smaller here.

Source of the heads: the listpack specification, https://github.com/antirez/listpack
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp

from node.engine.memory.buf cimport buf_reserve
from node.engine.memory.span cimport span_bytes, span_equal


cdef Item item_of_double(double value) noexcept nogil:
    cdef Item item
    cdef uint64_t bits
    item.text = span_of(NULL, 0)
    item.real = value
    item.integer = 0
    item.kind = RUN_DOUBLE
    memcpy(&bits, &value, 8)
    if value > -9e15 and value < 9e15 and bits != <uint64_t> 1 << 63:
        item.integer = <int64_t> value
        if <double> item.integer == value:
            item.kind = RUN_INTEGER
    return item


cdef uint8_t *item_write(uint8_t *at, const Item *item) noexcept nogil:
    cdef uint32_t len_bytes
    cdef Py_ssize_t integer_bytes
    if item.kind == RUN_INTEGER:
        integer_bytes = item_bytes(item)
        integer_write(at, item.integer, integer_bytes)
        return at + integer_bytes
    if item.kind == RUN_DOUBLE:
        at[0] = 0xF5
        memcpy(at + 1, &item.real, 8)
        return at + 9
    len_bytes = <uint32_t> item.text.len_bytes
    if len_bytes <= 63:
        at[0] = <uint8_t> (0x80 | len_bytes)
        at += 1
    elif len_bytes <= 4095:
        at[0] = <uint8_t> (0xE0 | (len_bytes >> 8))
        at[1] = <uint8_t> len_bytes
        at += 2
    else:
        at[0] = 0xF0
        memcpy(at + 1, &len_bytes, 4)
        at += 5
    if len_bytes > 0:
        memcpy(at, item.text.at, len_bytes)
    return at + len_bytes


cdef int run_append(Buf *run, const Item *item) except -1:
    buf_reserve(run, RUN_HEAD_BYTES_MAX + (item.text.len_bytes if item.kind == RUN_TEXT else 0))
    run.used_bytes = item_write(run.data + run.used_bytes, item) - run.data
    return 0


cdef bint item_equal(const Item *left, const Item *right) noexcept nogil:
    if left.kind != right.kind:
        return False
    if left.kind == RUN_INTEGER:
        return left.integer == right.integer
    if left.kind == RUN_DOUBLE:
        return left.real == right.real
    return span_equal(left.text, right.text)


cdef Py_ssize_t run_count(Span run) noexcept nogil:
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    cdef Py_ssize_t count = 0
    count_run_work(run.len_bytes)
    while at < end:
        at = run_skip(at)
        count += 1
    return count


cdef const uint8_t *run_find(Span run, const Item *wanted, Py_ssize_t from_index, Py_ssize_t step, Py_ssize_t *index) noexcept nogil:
    # Encode the wanted element once and compare bytes, because equal texts have equal encodings.
    cdef uint8_t head[RUN_HEAD_BYTES_MAX]
    cdef uint8_t last_byte
    cdef Item bare = wanted[0]
    cdef Py_ssize_t head_bytes, text_bytes = 0, at_index = 0, index_of_byte, _skipped
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    if wanted.kind == RUN_TEXT:
        text_bytes = wanted.text.len_bytes
        head_bytes = item_bytes(wanted) - text_bytes
        if head_bytes == 1:
            head[0] = <uint8_t> (0x80 | text_bytes)
        elif head_bytes == 2:
            head[0] = <uint8_t> (0xE0 | (text_bytes >> 8))
            head[1] = <uint8_t> text_bytes
        else:
            head[0] = 0xF0
            for index_of_byte in range(4):
                head[1 + index_of_byte] = <uint8_t> (text_bytes >> (8 * index_of_byte))
    else:
        head_bytes = item_write(head, &bare) - head
    last_byte = wanted.text.at[text_bytes - 1] if text_bytes > 0 else head[head_bytes - 1]
    count_run_work(run.len_bytes)
    for _skipped in range(from_index):
        if at == end:
            return NULL
        at = run_skip(at)
        at_index += 1
    while at < end:
        if (
            at[0] == head[0]
            and end - at >= head_bytes + text_bytes
            and at[head_bytes + text_bytes - 1] == last_byte  # members often have one length and prefix
            and (head_bytes == 1 or memcmp(at, head, head_bytes) == 0)
            and (text_bytes == 0 or memcmp(at + head_bytes, wanted.text.at, text_bytes) == 0)
        ):
            index[0] = at_index
            return at
        for _skipped in range(step):
            if at >= end:
                return NULL
            at = run_skip(at)
        at_index += step
    return NULL


cdef const uint8_t *run_at(Span run, Py_ssize_t index) noexcept nogil:
    cdef const uint8_t *at = run.at
    cdef const uint8_t *end = run.at + run.len_bytes
    while index > 0 and at < end:
        at = run_skip(at)
        index -= 1
    count_run_work(at - run.at)
    return at if at < end else NULL


def pack(elements):
    """Encodes a run from bytes (texts) and floats (doubles). For tests and tools."""
    cdef bytes room
    cdef Item item
    parts = []
    for element in elements:
        if isinstance(element, float):
            item = item_of_double(element)
        else:
            item = item_of(span_of(<const char *> element, len(element)))
        room = bytes(item_bytes(&item))
        item_write(<uint8_t *> <char *> room, &item)
        parts.append(room)
    return b"".join(parts)


def unpack(bytes run):
    """Decodes the elements of a run. Raises ValueError if the bytes are not a valid run."""
    cdef const uint8_t *at = <const uint8_t *> <const char *> run
    cdef const uint8_t *end = at + len(run)
    cdef uint8_t scratch[24]
    cdef Item item
    elements = []
    while at != end:
        at = run_next(at, end, &item)
        if at == NULL:
            raise ValueError("these bytes are no run of packed elements")
        elements.append(item.real if item.kind == RUN_DOUBLE else span_bytes(item_text(&item, scratch)))
    return elements


def find(bytes run, bytes wanted, Py_ssize_t from_index=0, Py_ssize_t step=1):
    """The index of the first element equal to `wanted` at from_index, from_index + step ...; -1: there is none."""
    cdef Item item = item_of(span_of(<const char *> wanted, len(wanted)))
    cdef Py_ssize_t index = -1
    if run_find(span_of(<const char *> run, len(run)), &item, from_index, step, &index) == NULL:
        return -1
    return index
