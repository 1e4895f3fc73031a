# Converts between JSON text and the stored form (layout.pxd), in steps.
cimport cython
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.span cimport Span

cdef enum:
    EXACT, OVERFLOWS, NOT_INTEGERS

cdef int put_scalar(Buf *out, int kind, Span text) except -1  # a STRING or NUMBER
# For a value whose length is unknown: open_value returns its offset, and the caller appends the content.
cdef Py_ssize_t open_value(Buf *out, int kind) except -1
cdef void close_value(Buf *out, Py_ssize_t start, int kind, uint32_t count) noexcept
# Unless `exact`, the result may be off in its last bit, which is enough for a float32.
cdef double double_of(const uint8_t *number, bint exact) noexcept
cdef bint is_integer(const uint8_t *number) noexcept  # it is written as one, and fits in 64 bits, signed or unsigned
cdef int put_double(Buf *out, double number) except -1  # appends a finite NUMBER in RedisJSON's spelling
# Appends the sum or product of two integers, if it returns EXACT.
cdef int put_exact_result(Buf *out, const uint8_t *left, const uint8_t *right, bint multiply) except -1
cdef int refuse_size() except -1
cdef int refuse_depth() except -1


# A hash set of the member names of one object. It stores offsets from the object's start (0: none), because the object may move.
@cython.final
cdef class Names:
    cdef uint64_t *slots  # hash << 32 | offset
    cdef uint32_t capacity
    cdef uint32_t count

    cdef uint64_t *_slot(self, const uint8_t *base, Span name, uint32_t hash) noexcept
    cdef uint32_t find(self, const uint8_t *base, Span name) noexcept
    cdef bint put(self, const uint8_t *base, const uint8_t *name) except -1  # True: it replaces an equal name


cdef Names names_of(const uint8_t *value)


# A container that the parser has opened.
cdef struct Level:
    uint32_t start
    uint32_t count
    int kind
    bint has_duplicates
    uint64_t seen[4]  # a Bloom filter of the first names


@cython.final
cdef class Parser:
    cdef Buf out  # each parsed text appends one value
    cdef int depth  # nesting depth of the last text: 0 for a scalar, 1 for []
    cdef int64_t depth_max
    cdef int64_t bytes_max  # the size limit for `out`
    cdef bint keeps_spelling  # of numbers; otherwise all but the integers become doubles
    cdef bint has_respelled  # a number; the caller resets it
    cdef Span text  # borrowed
    cdef Py_ssize_t at
    cdef int state
    cdef Py_ssize_t string_start
    cdef Buf levels
    cdef dict names  # maps Level.start to Names, for large objects

    cdef int begin(self, Span text) except -1
    # Reads about so many bytes. True: more follow. Raises CommandError for invalid text and exceeded limits.
    cdef bint step(self, Py_ssize_t budget_bytes) except -1
    cdef int parse(self, Span text) except -1  # runs `begin` and all steps


@cython.final
cdef class Printer:
    cdef Buf out
    cdef Span indent  # these three are borrowed
    cdef Span newline
    cdef Span space
    cdef int level  # the indentation level
    cdef const uint8_t *at
    cdef const uint8_t *string_end  # NULL outside a string
    cdef bint busy  # a value is begun and not finished
    cdef Buf levels

    cdef void reset(self) noexcept
    cdef void begin(self, const uint8_t *value) noexcept
    # Writes about budget[0] bytes and subtracts them. True: more follow.
    cdef bint step(self, int64_t *budget) except -1
    cdef int write(self, const uint8_t *value) except -1  # runs `begin` and all steps
    # For containers that are not stored, such as the array of a path's matches.
    cdef int open(self, uint8_t bracket) except -1
    cdef int item(self, bint first) except -1
    cdef int name(self, Span text) except -1
    cdef int close(self, uint8_t bracket, bint empty) except -1
