# What eviction could free. See evictable.pyx.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.keyspace cimport Keyspace

# The bytes that evicting the keys with a TTL would free. It stops counting at `enough_bytes`, and may halt.
cdef int64_t evictable_bytes(Keyspace keyspace, int64_t enough_bytes) except -1


# A limit too small for any key is exceeded even without keys. Applications test their handling of OOM with `maxmemory 1`.
cdef inline bint exceeds(uint64_t used_bytes, int64_t limit_bytes) noexcept:
    return limit_bytes > 0 and max(used_bytes, <uint64_t> 8) > <uint64_t> limit_bytes
