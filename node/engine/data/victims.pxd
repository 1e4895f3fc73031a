# Chooses keys by the eviction policy, and deletes them. See victims.pyx.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.evictor cimport Evictor
from node.engine.data.key_sampler cimport HANDS_MAX, SEVERAL_KEYS_MIN, KeySampler, Sampled
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.table cimport Bucket, Segment, Table, __builtin_ctzll, hash_tag, match_tag, table_segment

cdef enum:
    BATCH_VICTIMS = 8
    BATCH_SAMPLES = 4

# A chosen key. It holds no pointer that is followed, so it may outlive its entry.
cdef struct Victim:
    Sampled sampled
    uint64_t hash
    uint64_t state  # its recency and expiry when it was chosen


cdef class Victims:
    cdef Keyspace keyspace
    cdef KeySampler sampler
    cdef Sampled found[(2 * BATCH_SAMPLES + 1) * HANDS_MAX]
    cdef int64_t key_count  # of the keys that `found` was taken from
    cdef Victim _chosen[BATCH_VICTIMS]  # the coldest is the last
    cdef int _chosen_count
    cdef double _small_share  # S3-FIFO: the part of the recently sampled keys that was in the small queue

    cdef bint evict_one(self, Evictor evictor) except -1  # 0: no key is eligible

    # A subclass overrides these to evict among some of the keys.
    cdef int take(self, int samples) except -1  # sets `found` and `key_count`, and returns the number of keys found
    cdef bint claim(self, int database, const Key *key, bint leaves_ghost) noexcept  # 0: the key must stay


# Evicts the keys that alone exceed the limit, if the policy may evict them. No other eviction could make room for them.
cdef int evict_giants(Victims victims, Evictor evictor) except -1


# The number of keys that `take` should find.
cdef inline int sample_size(int samples, int64_t key_count) noexcept:
    return samples * BATCH_SAMPLES if key_count >= SEVERAL_KEYS_MIN else <int> min(<int64_t> samples, key_count)


# Finds a word by the hash alone, without reading an entry. With `wanted` 0 it may, very seldom, be that of another key.
cdef inline uint64_t *word_by_hash(Table *table, uint64_t hash, uint64_t wanted) noexcept:
    cdef Segment *segment = table_segment(table, hash)
    cdef uint64_t window = (hash << segment.depth) >> 48, matches
    cdef uint32_t index = <uint32_t> ((window * segment.bucket_count) >> 16), _probed
    cdef uint64_t *word = <uint64_t *> &segment.line
    cdef Bucket *bucket
    if segment.bucket_count == 0:
        return word if segment.count == 1 and word[0] >> 48 == window and (wanted == 0 or word[0] == wanted) else NULL
    for _probed in range(segment.bucket_count):
        bucket = &segment.line[index]
        matches = match_tag(bucket.control, hash_tag(hash))
        while matches != 0:
            word = &bucket.word[__builtin_ctzll(matches) >> 3]
            if word[0] >> 48 == window and (wanted == 0 or word[0] == wanted):
                return word
            matches &= matches - 1
        if bucket.control >> 56 == 0:
            break
        index = index + 1 if index + 1 < segment.bucket_count else 0
    return NULL
