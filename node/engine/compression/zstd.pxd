# The system's libzstd. See zstd.pyx. Call `load_zstd` before any of these.
from libc.stdint cimport uint8_t

from node.engine.memory.span cimport Span

cdef enum:
    TEXT_BYTES_MAX = 1048576

# A dictionary in the two forms that the library works with.
cdef struct Digested:
    void *compressing  # owned; NULL: none
    void *decompressing  # owned; NULL: none

# Returns the frame, which is valid until the next call of any function here.
cdef Span zstd_compress(const Digested *dictionary, Span text) except *
cdef int zstd_decompress(const Digested *dictionary, Span frame, uint8_t *into, size_t len_bytes) except -1
# Makes a dictionary of `content`. The samples follow each other in memory, and give it its statistics. 0: they do not suffice.
cdef bint zstd_digest(Digested *dictionary, Span content, const uint8_t *samples, const size_t *sizes, unsigned int count) except -1
cdef size_t zstd_held_bytes(const Digested *dictionary) noexcept
cdef void zstd_free_compressing(Digested *dictionary) noexcept
cdef void zstd_free(Digested *dictionary) noexcept
