# A run of ascending integers that all have the same size. intset.pyx has the reasons.
from libc.stdint cimport int16_t, int64_t, uint8_t

from node.engine.memory.buf cimport Buf
from node.engine.memory.run cimport wide_integer
from node.engine.memory.span cimport Span

# A view of such a run. Valid until the run changes.
cdef struct Intset:
    const uint8_t *at
    Py_ssize_t count
    Py_ssize_t element_bytes  # 1, 2, 3, 4, 5 or 9, with the head


cdef inline int64_t intset_at(const Intset *intset, Py_ssize_t rank) noexcept nogil:
    cdef const uint8_t *at = intset.at + rank * intset.element_bytes
    if intset.element_bytes == 1:
        return at[0]
    if intset.element_bytes == 2:
        return <int16_t> (at[0] << 11 | at[1] << 3) >> 3
    return wide_integer(at, intset.element_bytes)


cdef Intset intset_of(Span run) noexcept nogil
# Whether it holds the number. `rank` gets its place, or the place at which to insert it.
cdef bint intset_find(const Intset *intset, int64_t number, Py_ssize_t *rank) noexcept nogil
# The same for ascending numbers. The search begins at `rank`, and costs the logarithm of how far it gets.
cdef bint intset_seek(const Intset *intset, int64_t number, Py_ssize_t *rank) noexcept nogil

# --- writing. `numbers` ascend, and there is at least one. ---------------------------------------------------
# The size of the run after intset_merge.
cdef Py_ssize_t intset_merged_bytes(const Intset *intset, const int64_t *numbers, Py_ssize_t count) noexcept nogil
# Adds numbers that the run lacks. It has old_bytes, and room for intset_merged_bytes.
cdef void intset_merge(uint8_t *run, Py_ssize_t old_bytes, const int64_t *numbers, Py_ssize_t count) noexcept nogil
# Makes a run in an empty buffer.
cdef int intset_write(Buf *run, const int64_t *numbers, Py_ssize_t count) except -1

# Sorts any numbers and drops the repeated ones. Returns how many remain.
cdef Py_ssize_t sort_numbers(int64_t *numbers, Py_ssize_t count) except -1
