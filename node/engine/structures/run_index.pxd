# Finds repeated names while a run is being written.
from libc.stdint cimport uint32_t

from node.engine.memory.hashing cimport HashKey
from node.engine.memory.span cimport Span

cdef struct IndexSlot:
    uint32_t hash
    uint32_t place  # the name's offset in the run, plus 1; 0: the slot is free

# Zeroed, it is empty. Its holder must call index_clear.
cdef struct RunIndex:
    IndexSlot *slots  # owned
    size_t slot_count  # 0, or a power of two
    size_t name_count
    int scan_count  # the first few names are found without slots
    Py_ssize_t covered_bytes  # the names before this offset have slots

# Whether the name at `offset`, which is the run's last, also stands before. If so, the caller must cut it off again.
# A name and what belongs to it are `step` elements, 1 or 2. The run may move between two calls, but may only grow at its end.
cdef bint index_repeats(RunIndex *index, const HashKey *key, Span run, Py_ssize_t offset, int step) except -1
# The same for all names that nobody has asked about. Returns the offset of the first that repeats, or else the run's length.
cdef Py_ssize_t index_first_repeat(RunIndex *index, const HashKey *key, Span run, int step) except -1
cdef void index_clear(RunIndex *index) noexcept nogil
