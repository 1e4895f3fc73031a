from libc.stdint cimport int64_t


# What the running script has added, or all scripts of the running transaction: a replica applies them in one piece.
cdef struct Written:
    int64_t stored_bytes  # to the heap
    int64_t stream_bytes
    int64_t reviewed_bytes  # their sum when the limits were last computed

cdef Written written


cdef inline void forget_written() noexcept:
    written.stored_bytes = written.stream_bytes = written.reviewed_bytes = 0
