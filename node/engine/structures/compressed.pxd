# Counts the compressed values of a keyspace. compression/ creates them; a freed entry only subtracts itself here.
from libc.stdint cimport int64_t, uint32_t

from node.engine.memory.entry cimport Entry, is_compressed

cdef enum:
    DICTIONARIES_MAX = 1024  # a CompressedWord has ten bits for the number
    SHORT_STRING_BYTES_MAX = 65535

cdef struct CompressedCounts:
    int64_t value_count
    int64_t saved_bytes  # what they would take beyond their present size if they were plain
    int64_t short_saved_bytes  # the part of that which short strings save. No search index makes those plain
    uint32_t users[DICTIONARIES_MAX]  # the values that need each dictionary


# These take a compressed entry.
cdef void count_compressed(CompressedCounts *counts, const Entry *entry, int sign) noexcept nogil
cdef int64_t compressed_plain_bytes(const Entry *entry) noexcept nogil  # the memory that it would use if it were plain
cdef int64_t compressed_saved_bytes(const Entry *entry) noexcept nogil

# The memory that a block of this length uses, if it has no spare room.
cdef int64_t rounded_bytes(size_t len_bytes) noexcept nogil


cdef inline int64_t entry_saved_bytes(const Entry *entry) noexcept nogil:
    return compressed_saved_bytes(entry) if is_compressed(entry) else 0
