# Five small caches that run the node's eviction policy on the sampled keys. See miniatures.pyx.
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.keyspace cimport Keyspace
from node.engine.forecast.records cimport REAL, SIZE_COUNT, Ranking, Record, Records

cpdef enum:
    SAMPLED_KEYS_MIN = 32  # fewer records give no forecast, so nothing is evicted among them

# The keys under one limit: all keys of the node, or those of a namespace with a quota. The latter are in both groups.
cdef struct Group:
    void *account  # the namespace's Account, borrowed from `Miniatures.namespaces`; NULL for the node
    Group *outer  # the node's group; NULL for that one
    int64_t used_bytes[REAL + 1]
    Ranking queues[SIZE_COUNT][2]  # the evictable keys. Only S3-FIFO uses the second, as its main queue
    uint32_t joins[SIZE_COUNT]  # how often a key has entered a queue

# How the keys of a namespace are evicted.
cdef struct Rule:
    Group *group  # the innermost
    bint evicts


cdef class Miniatures(Records):
    cdef Keyspace keyspace
    cdef object namespaces
    cdef int namespace_count  # with the default one
    cdef Rule *rules  # owned; by namespace
    cdef Group *groups  # owned; the first is the node's
    cdef int group_count
    cdef int policy
    cdef bint volatile_only
    cdef int64_t maxmemory_bytes
    cdef double compressible_share  # of the memory in use: what compression will free before anything is evicted
    cdef Ranking absent  # the records that no cache holds, the oldest first
    cdef Ranking expiring  # other records, by a lower bound on their expiries. Both rankings share a column
    cdef uint64_t stamp  # orders events
    cdef uint64_t random_state
    cdef int64_t spent_instructions  # an estimate, which the subclass adds to and resets

    cdef int64_t data_bytes(self) noexcept  # what the node holds
    cdef int64_t base_bytes(self) noexcept  # maxmemory; without one, or with tiering, what the node holds
    # These three also serve REAL, which only counts bytes and expires.
    cdef void insert(self, Record *record, int cache, uint32_t expiry) noexcept
    cdef void remove(self, Record *record, int cache) noexcept
    cdef void set_expiry(self, Record *record, int cache, uint32_t expiry) noexcept
    cdef void resize(self, Record *record, uint32_t size_bytes) noexcept
    cdef void touch(self, Record *record, int caches) noexcept
    # Evicts after the record has grown or was inserted. A cache among `inserted` that cannot evict refuses it.
    cdef void make_room(self, Record *record, int inserted) noexcept
