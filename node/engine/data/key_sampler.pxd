# Samples that are even over keys, whatever their slots and databases. See key_sampler.pyx.
cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.keyspace cimport Keyspace

cdef enum:
    HANDS_MAX = 64
    SEVERAL_KEYS_MIN = 1024

# A position among the keys. It holds no pointer, so it stays valid whatever happens to the tables.
cdef struct Hand:
    int place  # in Keyspace.databases
    uint32_t slot
    uint32_t position  # of the segment, as for table_segment_at
    uint32_t bucket
    uint64_t ways  # a mask of the bucket's ways that it has not passed

cdef struct Sampled:
    uint64_t word  # the entry's word in its table
    int place
    uint32_t slot


@cython.final
cdef class KeySampler:
    cdef Sampled found[HANDS_MAX]  # the last sample; valid until a table changes
    cdef int64_t key_count  # of the keys that the last sample was taken from
    cdef readonly int64_t searched_buckets  # a measure of the work so far, for callers that limit it
    cdef Keyspace _keyspace
    cdef int _first_place
    cdef int _end_place
    cdef bint _expiring_only
    cdef Hand _hands[HANDS_MAX]
    cdef int _hand_count
    cdef uint64_t _random_state
    cdef int64_t _lap_key_count  # `key_count` at the start of the lap
    cdef int64_t _lap_left  # keys

    # Takes one key from each hand, or all keys if there are fewer, and returns their number. found[0] comes from hand `first`,
    # modulo that number. With `first` 0, the first `key_count` keys after `restart` are all the keys.
    cdef int take(self, uint32_t first) except -1
    # As `sample_count` calls of `take`, at less cost, or as one among few keys. `into` needs room for one sample more.
    cdef int take_several(self, uint32_t first, int sample_count, Sampled *into) except -1
    cdef void restart(self) noexcept  # the next sample begins a lap
