# The backlog is the part of an excess over a limit that no command has added: the limit was lowered, or the data has come from
# elsewhere. Writers wait for the rest of the excess (requests/room.pyx), but not for the backlog, which can be gigabytes.
from libc.stdint cimport int64_t

cdef enum:
    BACKLOG_PARTS = 8  # this part of what is freed goes to the backlog, so that it ends under any load
    COMPRESSING_PARTS = 256  # compression may be behind by this part of the limit before anybody waits


cdef inline int64_t backlog_after_step(int64_t backlog_bytes, int64_t excess_bytes, int64_t freed_bytes) noexcept:
    return max(min(backlog_bytes - max(freed_bytes, <int64_t> 0) // BACKLOG_PARTS, excess_bytes), <int64_t> 0)
