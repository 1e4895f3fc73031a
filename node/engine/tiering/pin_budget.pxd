# Limits how much RAM a new search index may fill with values that cannot move to disk.
cimport cython
from libc.stdint cimport int64_t

from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Keyspace
from node.engine.tiering.spiller cimport Spiller


@cython.final
cdef class PinBudget:
    cdef Keyspace _keyspace
    cdef Spiller _spiller
    cdef KeySampler _sampler  # None unless a measurement is running
    cdef int64_t _seen_count
    cdef int64_t _movable_bytes
    cdef int64_t _began_ms
    cdef int64_t _stepped_ms
    # The outcome of the last measurement.
    cdef int64_t _limit_bytes
    cdef int64_t _valid_until_ms
    cdef int64_t _room_bytes
    cdef int64_t _granted_bytes

    # Returns SPILL_DONE if these bytes may be pinned, SPILL_IMPOSSIBLE if not, and SPILL_LATER while it measures.
    cdef int grant(self, int64_t wanted_bytes, int64_t limit_bytes) except -1
    cdef bint _measure(self) except -1
