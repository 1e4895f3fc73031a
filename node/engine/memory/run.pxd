# A *run* is a sequence of packed elements, the encoding of small collections. run.pyx shows the layout.
from libc.stdint cimport int16_t, int32_t, int64_t, uint8_t, uint32_t
from libc.string cimport memcpy

from node.engine.memory.buf cimport Buf
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.span cimport Span, int64_to_bytes, span_of, span_to_int64

cdef enum:
    RUN_HEAD_BYTES_MAX = 9  # the longest head, and the longest element without text

cdef enum:
    RUN_TEXT = 0
    RUN_INTEGER = 1
    RUN_DOUBLE = 2

# A decoded element. `text` points into the run.
cdef struct Item:
    int kind  # RUN_*
    Span text  # RUN_TEXT
    int64_t integer  # RUN_INTEGER
    double real  # RUN_DOUBLE


# Counts a pass over a run's bytes towards the next checkpoint. With raised limits, one pass may take milliseconds.
cdef inline void count_run_work(Py_ssize_t len_bytes) noexcept nogil:
    progress.work_left -= len_bytes


# Decodes an integer that takes 3, 4, 5 or 9 bytes with its head. Each copy has a fixed size, so that it is one instruction.
cdef inline int64_t wide_integer(const uint8_t *at, Py_ssize_t element_bytes) noexcept nogil:
    cdef int16_t short_word
    cdef int32_t word
    cdef int64_t long_word
    if element_bytes == 3:
        memcpy(&short_word, at + 1, 2)
        return short_word
    if element_bytes == 4:
        memcpy(&word, at, 4)
        return word >> 8
    if element_bytes == 5:
        memcpy(&word, at + 1, 4)
        return word
    memcpy(&long_word, at + 1, 8)
    return long_word


# Encodes an integer in 1, 2, 3, 4, 5 or 9 bytes, which must be enough for it.
cdef inline void integer_write(uint8_t *at, int64_t number, Py_ssize_t element_bytes) noexcept nogil:
    if element_bytes == 1:
        at[0] = <uint8_t> number
    elif element_bytes == 2:
        at[0] = <uint8_t> (0xC0 | ((number >> 8) & 0x1F))
        at[1] = <uint8_t> number
    elif element_bytes == 3:
        at[0] = 0xF1
        memcpy(at + 1, &number, 2)
    elif element_bytes == 4:
        at[0] = 0xF2
        memcpy(at + 1, &number, 3)
    elif element_bytes == 5:
        at[0] = 0xF3
        memcpy(at + 1, &number, 4)
    else:
        at[0] = 0xF4
        memcpy(at + 1, &number, 8)


# Decodes the element at `at`, and returns the start of the next one. Returns NULL if the element is invalid or extends past
# `end`, which in our own runs means corruption. The caller must check for at == end first.
cdef inline const uint8_t *run_next(const uint8_t *at, const uint8_t *end, Item *item) noexcept nogil:
    cdef uint8_t head = at[0]
    cdef uint32_t len_bytes
    cdef Py_ssize_t integer_bytes
    if head < 0x80:
        item.kind = RUN_INTEGER
        item.integer = head
        return at + 1
    if head < 0xC0:
        len_bytes = head & 0x3F
        at += 1
    elif head < 0xE0:
        if end - at < 2:
            return NULL
        item.kind = RUN_INTEGER
        item.integer = ((head & 0x1F) << 8) | at[1]
        if item.integer >= 4096:
            item.integer -= 8192
        return at + 2
    elif head < 0xF0:
        if end - at < 2:
            return NULL
        len_bytes = (<uint32_t> (head & 0x0F) << 8) | at[1]
        at += 2
    elif head == 0xF0:
        if end - at < 5:
            return NULL
        memcpy(&len_bytes, at + 1, 4)
        at += 5
    elif head <= 0xF4:
        integer_bytes = 9 if head == 0xF4 else head - 0xEE
        if end - at < integer_bytes:
            return NULL
        item.kind = RUN_INTEGER
        item.integer = wide_integer(at, integer_bytes)
        return at + integer_bytes
    elif head == 0xF5:
        if end - at < 9:
            return NULL
        item.kind = RUN_DOUBLE
        memcpy(&item.real, at + 1, 8)
        return at + 9
    else:
        return NULL
    if end - at < <Py_ssize_t> len_bytes:
        return NULL
    item.kind = RUN_TEXT
    item.text = span_of(at, len_bytes)
    return at + len_bytes


# Returns the start of the next element without decoding this one. Only for trusted runs.
cdef inline const uint8_t *run_skip(const uint8_t *at) noexcept nogil:
    cdef uint8_t head = at[0]
    cdef uint32_t len_bytes
    if head < 0x80:
        return at + 1
    if head < 0xC0:
        return at + 1 + (head & 0x3F)
    if head < 0xE0:
        return at + 2
    if head < 0xF0:
        return at + 2 + ((<uint32_t> (head & 0x0F) << 8) | at[1])
    if head == 0xF0:
        memcpy(&len_bytes, at + 1, 4)
        return at + 5 + len_bytes
    return at + (9 if head >= 0xF4 else head - 0xEE)


# Returns the element as text. An integer is formatted into `scratch` (24 bytes), which must outlive the span. Not for doubles,
# which occur only as scores and have their own formatter.
cdef inline Span item_text(const Item *item, uint8_t *scratch) noexcept nogil:
    if item.kind == RUN_TEXT:
        return item.text
    return span_of(scratch, int64_to_bytes(item.integer, scratch))


# Returns the element for a text: an integer if the text is a canonical decimal. The Item points into `text`.
cdef inline Item item_of(Span text) noexcept nogil:
    cdef int64_t number
    if 0 < text.len_bytes <= 20 and text.at[0] <= c'9' and span_to_int64(text, &number):
        return Item(RUN_INTEGER, text, number, 0)
    return Item(RUN_TEXT, text, 0, 0)


cdef inline Item item_of_int64(int64_t value) noexcept nogil:
    return Item(RUN_INTEGER, span_of(NULL, 0), value, 0)


# The encoded size.
cdef inline Py_ssize_t item_bytes(const Item *item) noexcept nogil:
    cdef int64_t magnitude
    if item.kind == RUN_TEXT:
        return item.text.len_bytes + (1 if item.text.len_bytes <= 63 else 2 if item.text.len_bytes <= 4095 else 5)
    if item.kind == RUN_DOUBLE:
        return 9
    if 0 <= item.integer <= 127:
        return 1

    magnitude = ~item.integer if item.integer < 0 else item.integer
    return 2 if magnitude >> 12 == 0 else 3 if magnitude >> 15 == 0 else 4 if magnitude >> 23 == 0 else 5 if magnitude >> 31 == 0 else 9


cdef Item item_of_double(double value) noexcept nogil  # stored as an integer when that is exact (-0.0 is not)
# Encodes the element, and returns the position after it.
cdef uint8_t *item_write(uint8_t *at, const Item *item) noexcept nogil
cdef int run_append(Buf *run, const Item *item) except -1
cdef bint item_equal(const Item *left, const Item *right) noexcept nogil  # both must come from item_of

# Returns the number of elements. Only for trusted runs, like the next two.
cdef Py_ssize_t run_count(Span run) noexcept nogil
# Finds the first element equal to `wanted` among indices from_index, from_index + step, and so on. Returns its start and sets
# index[0], or returns NULL.
cdef const uint8_t *run_find(Span run, const Item *wanted, Py_ssize_t from_index, Py_ssize_t step, Py_ssize_t *index) noexcept nogil
cdef const uint8_t *run_at(Span run, Py_ssize_t index) noexcept nogil  # NULL if the index is past the end
