# Plays the events of the sampled keys in the miniatures, and counts the outcomes. See key_sample.pyx.
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from node.engine.data.keyspace cimport Key
from node.engine.forecast.miniatures cimport Miniatures
from node.engine.forecast.records cimport SIZE_COUNT
from node.engine.memory.entry cimport Entry
from node.engine.structures.recency cimport Use

cdef enum:
    SAMPLED_BELOW_MAX = 1 << 29  # an eighth of the keys

cdef enum:
    MISS_NEW
    MISS_EVICTED
    MISS_EXPIRED
    MISS_DELETED
    REASON_COUNT

# The figures of one namespace. Doubles are estimates for all keys: an event counts with the sample's weight at its time.
cdef struct Outcomes:
    int64_t sampled_reads
    double gains[SIZE_COUNT]  # simulated hits minus real hits
    double misses[<int> REASON_COUNT]
    double evictions
    double eviction_ages_s
    int64_t record_count
    int64_t present_bytes
    int64_t unread_bytes


cdef class KeySample(Miniatures):
    cdef Outcomes *outcomes  # owned; by namespace
    cdef uint64_t sampled_below
    cdef double weight  # the keys that a sampled key stands for
    cdef int present_count  # the records that the real cache holds
    cdef int64_t began_ms
    cdef int64_t credit_instructions  # what it may spend before the rate falls
    cdef int64_t credited_ms
    cdef int64_t credited_accesses
    # The last sampled read. Reads of one key that follow each other are one request, and have the same outcome.
    cdef uint64_t read_hash
    cdef int64_t read_number  # among all reads of the node
    cdef int read_lacking  # the miniatures that missed

    cdef void read(self, int database, const Key *key, Entry *entry) noexcept
    cdef void used(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept
    cdef void written(self, int database, const Key *key, Entry *entry) noexcept
    cdef void removed(self, int database, const Key *key, Entry *entry, int why) noexcept
    cdef void found(self, int database, const Key *key, Entry *entry) noexcept  # a key that may have come without a write
    # Deletes the keys of the marked databases, and forgets those of the marked slots. Each array has one byte for each number.
    cdef void drop_marked(self, const uint8_t *databases, const uint8_t *slots) noexcept
    cdef bint is_too_thin(self) noexcept  # the node has far fewer keys than the rate was chosen for
    cdef bint is_clock_valid(self) noexcept
