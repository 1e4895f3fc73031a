# What the forecast knows of each sampled key, and priority queues of these records.
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

cdef enum:
    SIZE_COUNT = 5  # the simulated caches are numbered from 0, the smallest first
    REAL = 5  # the number of the real cache
    ALL_SIZES = 31  # a set of caches has one bit for each number
    NEVER = 0x7FFFFFFF  # as an expiry

# Times are ticks of the sample's clock.
cdef struct Record:
    uint64_t hash
    uint16_t next  # in its bucket, or among the free records
    uint16_t database
    uint16_t slot
    uint16_t namespace
    uint64_t last_use  # LRU: a stamp. LFU: a minute
    uint8_t uses[SIZE_COUNT]  # the counters of S3-FIFO or LFU
    uint8_t holders  # the caches that hold the key
    uint8_t in_main  # S3-FIFO: those that have it in the main queue
    uint8_t ghosts  # S3-FIFO: those that have evicted it from the small queue
    uint8_t spared  # those that hit at the last real miss, and so would not get the writes that follow
    uint8_t reason  # why the real cache lacks it
    uint8_t history
    uint8_t is_taken
    uint16_t places[2 * SIZE_COUNT + 1]  # in rankings, of which each uses one column; 0: in none
    uint32_t expiry[SIZE_COUNT + 1]  # a ghost has its group's `joins` at the eviction instead
    uint32_t ttl  # as last given; NEVER: none
    uint32_t written_at  # while the real cache lacks the key: the time of the last miss
    uint32_t size_bytes

# A binary min-heap. An item is rank << 16 | the record's number.
cdef struct Ranking:
    uint64_t *items  # owned; from index 1
    uint16_t count
    uint16_t room
    int column  # of Record.places


cdef class Records:
    cdef Record *records  # owned; from index 1. Pages above `touched_count` are untouched
    cdef uint16_t *buckets  # owned
    cdef uint32_t bucket_mask
    cdef int count_max
    cdef int count
    cdef int touched_count
    cdef uint16_t first_free
    cdef readonly int64_t held_bytes

    cdef Record *take(self, int database, uint64_t hash) noexcept  # a zeroed record. `count` must be below `count_max`
    cdef void give(self, Record *record) noexcept
    # Adds the record, or changes its rank. Without memory it stays out.
    cdef void rank(self, Ranking *ranking, Record *record, uint64_t rank) noexcept
    cdef void unrank(self, Ranking *ranking, Record *record) noexcept  # does nothing if it has no place


cdef inline Record *find_record(Records table, int database, uint64_t hash) noexcept:
    cdef uint16_t number = bucket_of(table, database, hash)[0]
    while number != 0:
        if table.records[number].hash == hash and table.records[number].database == database:
            return &table.records[number]
        number = table.records[number].next
    return NULL


cdef inline uint16_t *bucket_of(Records table, int database, uint64_t hash) noexcept:
    return &table.buckets[((hash >> 32) + database) & table.bucket_mask]


cdef inline Record *record_at(Records table, const Ranking *ranking, uint32_t place) noexcept:
    return &table.records[<uint16_t> ranking.items[place]]


cdef inline uint64_t rank_at(const Ranking *ranking, uint32_t place) noexcept:
    return ranking.items[place] >> 16


cdef inline bint holds(const Record *record, int cache) noexcept:
    return record.holders >> cache & 1
