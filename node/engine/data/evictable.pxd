# Whether eviction can make room for a large value under a volatile-* policy. See evictable.pyx.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport Span

# A lower bound on the size of the result, for short commands that can create a large value. 0: unknown.
cdef int64_t result_bytes(Keyspace keyspace, int database, const Span *argv, int argc) except -1
# The error for a write whose value cannot fit beside the keys without a TTL, or None. It has checkpoints.
cdef bytes volatile_refusal(Keyspace keyspace, int database, const Span *argv, int argc, int64_t limit_bytes)


# A limit too small for any key is exceeded even without keys. Applications test their handling of OOM with `maxmemory 1`.
cdef inline bint exceeds(uint64_t used_bytes, int64_t limit_bytes) noexcept:
    return limit_bytes > 0 and max(used_bytes, <uint64_t> 8) > <uint64_t> limit_bytes
