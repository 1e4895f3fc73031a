# Turns one value into its compressed form, and back. See packer.pyx.
cimport cython
from libc.stdint cimport int64_t
from posix.time cimport CLOCK_MONOTONIC, clock_gettime, timespec

from node.engine.compression.dictionaries cimport Dictionaries
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.entry cimport Entry


@cython.final
cdef class Packer:
    cdef Keyspace keyspace
    cdef Dictionaries dictionaries
    cdef Py_ssize_t len_bytes_min
    # Of the last `pack`.
    cdef int64_t work
    cdef int64_t saved_bytes
    # For INFO.
    cdef int64_t compression_count
    cdef int64_t decompression_count
    cdef int64_t failure_count
    cdef int64_t spent_ns

    cdef bint is_candidate(self, int place, Entry *entry) noexcept
    cdef int pack(self, int place, Entry *entry) except -1  # takes a candidate, and returns the Verdict. SHRINKS: the entry is freed
    # These take a compressed entry. A copy is in no table, and the caller passes it to `free_copy`.
    cdef Entry *unpack(self, int place, const Key *key, Entry *entry) except NULL  # returns the entry that has replaced it
    cdef Entry *plain_copy(self, const Entry *entry) except NULL
    # A string or document is inline at any length. A reply would pin a large one, and its limit assumes that pins cost no memory.
    # A hash table may come as a run.
    cdef Entry *brief_copy(self, const Entry *entry) except NULL


cdef inline int64_t now_ns() noexcept:
    cdef timespec now
    clock_gettime(CLOCK_MONOTONIC, &now)
    return <int64_t> now.tv_sec * 1_000_000_000 + now.tv_nsec
