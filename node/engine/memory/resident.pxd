from libc.stdint cimport int64_t


# Where the running script or transaction began. A replica applies either in one piece, so their writes add up.
cdef struct Unit:
    int64_t first_held_bytes  # of the heap
    int64_t first_offset  # of the stream
    int64_t reviewed_bytes  # the heap plus the stream, when the limits were last computed

cdef Unit unit


cdef inline void begin_unit(int64_t held_bytes, int64_t offset) noexcept:
    unit.first_held_bytes = held_bytes
    unit.first_offset = offset
    unit.reviewed_bytes = held_bytes + offset
