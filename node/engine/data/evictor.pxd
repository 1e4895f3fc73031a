# Evicts keys when memory is at its limit.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.memory.span cimport Span

cdef enum:
    EVICT_NOTHING = 0
    EVICT_LRU = 1
    EVICT_LFU = 2
    EVICT_S3FIFO = 3
    EVICT_RANDOM = 4
    EVICT_TTL = 5


cdef class Evictor:
    cdef readonly int64_t limit_bytes  # the lower of the next two; 0: none
    cdef readonly int64_t maxmemory_bytes
    cdef readonly int64_t ceiling_bytes  # what memory-limit leaves for keys now
    cdef int64_t held_bytes_max  # the heap holds this much when the process reaches memory-limit; 0: none
    cdef uint64_t value_bytes_max  # a larger value would evict every other key, and then itself
    cdef readonly bytes refusal  # the error for a write above the limit
    cdef readonly str policy_name
    cdef public object on_evicted  # callable(database, key), called while `watched` is not empty
    cdef public dict watched  # the engine's: (database, key) -> sessions
    cdef Keyspace keyspace
    cdef int policy  # always EVICT_NOTHING without maxmemory
    cdef int named_policy  # that of policy_name. Quotas use it without maxmemory too
    cdef bint has_quotas
    cdef bint volatile_only
    cdef int heat_kind  # the HEAT_* statistic that the policy uses
    cdef int samples
    cdef object victims  # the Victims for the policy
    cdef bint is_exhausted  # the last `make_room` could free nothing

    # Returns 1 if memory is under the limit or this call made progress, and 0 if nothing can be evicted.
    cdef bint make_room(self) except -1
    # Whether a write that needs memory was refused, or would have been, when the running request was admitted.
    cdef bint refuses_writes(self) noexcept
    # Limits what the write with these arguments may allocate, until `unguard`. 0: the arguments alone cannot fit.
    cdef bint guard(self, const Span *argv, int argc) noexcept
    cdef bint unguard(self) noexcept  # 1: an allocation was refused
    cdef bytes too_large(self)  # the error for either case
    cdef bint evict_one(self) except -1
