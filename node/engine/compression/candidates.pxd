# Finds the values to compress next. See candidates.pyx.
cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.engine.compression.key_ring cimport KeyRing, Noted
from node.engine.compression.packer cimport Packer
from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.entry cimport Entry

cdef enum:
    KEY_WORK = 24  # to look at a key. Work is counted in bytes of compressed text, of about 10 ns each
    RECENT_KEYS = 256


@cython.final
cdef class Candidates:
    cdef int64_t limit_bytes
    cdef int64_t work  # it only adds to this
    cdef int place  # of the entry that `next` has returned
    cdef int64_t hot_bytes
    cdef Keyspace _keyspace
    cdef Packer _packer
    cdef KeySampler _sampler
    cdef KeyRing _ring
    cdef Noted _recent[RECENT_KEYS]  # by the hash: the last key that was compressed. With a length, it is hot
    cdef int64_t _fruitless_keys  # sampled since a candidate was last unknown
    # The estimate of the plain values.
    cdef double _surveyed_keys
    cdef double _surveyed_values
    cdef double _surveyed_bytes
    cdef uint64_t _surveyed_changes

    cdef void forget(self) noexcept  # values may have become candidates unnoticed
    cdef void written(self, int place, const Key *key, Entry *entry) noexcept  # NULL: removed
    cdef bint unpacked(self, int place, const Key *key, Entry *entry, bint was_needed) noexcept  # returns whether it is hot
    cdef void tried(self, int place, uint64_t hash, int verdict) noexcept

    # Looks for a moment, and may find none. The caller tries the entry at once.
    cdef Entry *next(self, bint takes_hot) except? NULL
    cdef bint has_none(self, bint takes_hot) noexcept  # whether `next` would look in vain, however often

    cdef int survey(self) except -1  # takes a sample for the estimate
    cdef bint has_estimate(self) noexcept
    cdef double plain_bytes(self) noexcept  # the estimated size of the candidates
