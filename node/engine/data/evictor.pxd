# Evicts keys when memory is at its limit.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.entries cimport WriteGuard
from node.engine.data.keyspace cimport Key, Keyspace

cdef enum:
    EVICT_NOTHING = 0
    EVICT_LRU = 1
    EVICT_LFU = 2
    EVICT_S3FIFO = 3
    EVICT_RANDOM = 4
    EVICT_TTL = 5


cdef class Evictor(WriteGuard):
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
    cdef bint is_exhausted  # the last `make_room` has found nothing more to free
    cdef uint64_t _left_bytes  # what it has left in use
    cdef bint is_behind  # it has not made up for all that commands have added, and can go on
    cdef uint64_t behind_bytes  # in use when it fell behind
    cdef int64_t _backlog_bytes  # the part of the excess that no command has added
    cdef bint guards  # there is a limit or a quota
    cdef bint _must_finish  # see `guard`

    # Returns 1 if memory is under the limit or there is more to evict, and 0 if nothing is left to evict.
    cdef bint make_room(self) except -1
    # Whether a write that needs memory was refused, or would have been, when the running request was admitted.
    cdef bint refuses_writes(self) noexcept
    # The error if memory-limit leaves too little to store this much, or None.
    cdef bytes room_refusal(self, int64_t need_bytes)
    # The error if no eviction could make room for a value of this size that adds `grown_bytes`, or None. `held_bytes`: see `judge`.
    cdef bytes size_refusal(self, int64_t size_bytes, int64_t grown_bytes, int64_t held_bytes)
    # Limits what a write may allocate and store, until its first change or `unguard`. With `must_finish`, only memory-limit does.
    cdef void guard(self, bint must_finish) noexcept
    cdef bint unguard(self) noexcept  # 1: an allocation was refused
    cdef bytes too_large(self)  # the error for that
    # The checks of a guarded write's first change, for a later one that is a step of its own. Returns the error, or None.
    cdef bytes value_refusal(self, int database, Key *key, int64_t size_bytes, int64_t held_bytes)
    cdef bint evict_one(self) except -1
