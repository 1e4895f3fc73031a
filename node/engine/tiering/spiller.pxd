# Chooses values and moves them to disk.
from libc.stdint cimport int64_t, uint64_t

from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.buf cimport Buf
from node.engine.memory.entry cimport Entry
from node.engine.tiering.value_log cimport ValueLog

cdef enum:
    SAMPLE_COUNT = 32
    HAND_COUNT = 16
    UNKNOWN_BYTES = -1

cdef struct Candidate:
    Entry *entry
    int place  # in Keyspace.databases
    uint64_t coldness


cdef class Spiller:
    cdef uint64_t value_bytes_min
    cdef int64_t fixed_bytes  # the RAM that could not move, as of the last full sweep; or UNKNOWN_BYTES
    cdef int64_t _moved_bytes  # since then
    cdef int64_t _began_bytes  # the RAM in use when the running sweep began
    cdef int64_t spilled_count
    cdef int64_t spilled_bytes
    cdef int64_t reused_count  # the part of spilled_count that needed no write
    cdef Keyspace _keyspace
    cdef ValueLog _log
    cdef Buf _record
    cdef Candidate _sample[SAMPLE_COUNT + HAND_COUNT]
    cdef int _sample_count
    cdef KeySampler _sampler
    cdef int64_t _swept_count
    cdef int64_t _swept_bytes

    cdef bint may_move(self, Keyspace keyspace, int place, Entry *entry) noexcept
    cdef int spill_key(self, Keyspace keyspace, int place, Key *key) except -1  # `may_move` must hold. Returns SPILL_*
    cdef int sweep(self, int64_t key_count) except -1  # looks at up to this many keys, and returns the number of candidates
    cdef int spill_coldest(self) except -1  # of the sample just taken. Returns SPILL_*
    cdef int spill_all(self) except -1
    cdef bint is_at_floor(self, int64_t limit_bytes, int64_t floor_bytes) noexcept  # whether less than `floor_bytes` can move
    cdef void forget_sweep(self) noexcept
    cdef void _begin_sweep(self) noexcept
    cdef void _consider(self, int count) noexcept
