# Converts a client's floating-point number to an integer. C leaves that undefined for a number out of range, and processors
# differ. These functions give the results of redis-server on x86-64, its most common platform.

from libc.stdint cimport INT64_MIN, int64_t, uint64_t


cdef inline int64_t truncate_to_int64(double value) noexcept nogil:
    return <int64_t> value if -9223372036854775808.0 <= value < 9223372036854775808.0 else INT64_MIN


cdef inline uint64_t truncate_to_uint64(double value) noexcept nogil:
    if value >= 18446744073709551616.0:
        return 0
    return <uint64_t> value if value >= 0 else <uint64_t> truncate_to_int64(value)
