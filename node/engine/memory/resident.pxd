from libc.stdint cimport int64_t


# What the running script has added, or all scripts of the running transaction: a replica applies them in one piece.
cdef struct Written:
    int64_t stored_bytes  # to the heap
    int64_t stream_bytes
    int64_t reviewed_bytes  # their sum when the limits were last computed

cdef Written written

# Call it between the commands of one request, with the heap's size. It compacts if their waste would fill the memory.
cdef int tidy_if_crowded(int64_t heap_bytes) except -1


cdef inline void forget_written() noexcept:
    written.stored_bytes = written.stream_bytes = written.reviewed_bytes = 0
