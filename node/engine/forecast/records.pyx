"""The records of the sampled keys, by hash, and priority queues of them.

Their memory comes from malloc and not from the heap of the keys, so it never counts against maxmemory.
"""

from libc.stdlib cimport calloc, free, malloc, realloc
from libc.string cimport memset

cdef enum:
    RECORDS_MAX = 32768  # some events visit all records at once, and more would hardly add accuracy
    RANKED_BYTES = 64  # allowed for each record's bucket and its items in rankings
    SPARE_ITEMS = 4


cdef bint _fit_room(Records table, Ranking *ranking) noexcept:
    cdef uint16_t room = ranking.count + ranking.count // 4 + SPARE_ITEMS
    cdef uint64_t *items = <uint64_t *> realloc(ranking.items, room * sizeof(uint64_t))
    if items == NULL:
        return False
    table.held_bytes += (<int64_t> room - ranking.room) * <int64_t> sizeof(uint64_t)
    ranking.items, ranking.room = items, room
    return True


# Fills the hole at `place` with the item, and restores the heap's order.
cdef void _sift(Record *records, Ranking *ranking, size_t place, uint64_t item) noexcept:
    cdef uint64_t *items = ranking.items
    cdef size_t child, count = ranking.count, column = ranking.column
    while place > 1 and item < items[place // 2]:
        items[place] = items[place // 2]
        records[<uint16_t> items[place]].places[column] = <uint16_t> place
        place //= 2
    while 2 * place <= count:
        child = 2 * place
        if child < count:
            child += items[child + 1] < items[child]
        if item <= items[child]:
            break
        items[place] = items[child]
        records[<uint16_t> items[place]].places[column] = <uint16_t> place
        place = child
    items[place] = item
    records[<uint16_t> item].places[column] = <uint16_t> place


cdef class Records:
    def __init__(self, int64_t budget_bytes):
        self.count_max = <int> min(budget_bytes // <int64_t> (sizeof(Record) + RANKED_BYTES), <int64_t> RECORDS_MAX)
        while <int> self.bucket_mask + 1 < self.count_max:
            self.bucket_mask = 2 * self.bucket_mask + 1
        self.records = <Record *> malloc((self.count_max + 1) * sizeof(Record))
        self.buckets = <uint16_t *> calloc(self.bucket_mask + 1, sizeof(uint16_t))
        if self.records == NULL or self.buckets == NULL:
            raise MemoryError("no memory for the sample of the hit ratio forecast")
        self.held_bytes = (self.bucket_mask + 1) * sizeof(uint16_t)

    def __dealloc__(self):
        free(self.records)
        free(self.buckets)

    cdef Record *take(self, int database, uint64_t hash) noexcept:
        cdef uint16_t *bucket = bucket_of(self, database, hash)
        cdef uint16_t number = self.first_free
        cdef Record *record
        if number != 0:
            self.first_free = self.records[number].next
        else:
            self.touched_count += 1
            self.held_bytes += sizeof(Record)
            number = <uint16_t> self.touched_count
        record = &self.records[number]
        memset(record, 0, sizeof(Record))
        record.hash, record.database, record.next, record.is_taken = hash, <uint16_t> database, bucket[0], True
        bucket[0] = number
        self.count += 1
        return record

    cdef void give(self, Record *record) noexcept:
        cdef uint16_t *link = bucket_of(self, record.database, record.hash)
        cdef uint16_t number = <uint16_t> (record - self.records)
        while link[0] != number:
            link = &self.records[link[0]].next
        link[0] = record.next
        record.next, record.is_taken = self.first_free, False
        self.first_free = number
        self.count -= 1

    cdef void rank(self, Ranking *ranking, Record *record, uint64_t rank) noexcept:
        cdef uint32_t place = record.places[ranking.column]
        if place == 0:
            if ranking.count + 1 >= ranking.room and not _fit_room(self, ranking):
                return
            ranking.count += 1
            place = ranking.count
        _sift(self.records, ranking, place, rank << 16 | <uint64_t> (record - self.records))

    cdef void unrank(self, Ranking *ranking, Record *record) noexcept:
        cdef uint32_t place = record.places[ranking.column]
        if place == 0:
            return
        record.places[ranking.column] = 0
        ranking.count -= 1
        if place <= ranking.count:
            _sift(self.records, ranking, place, ranking.items[ranking.count + 1])
        if ranking.room > ranking.count + ranking.count // 2 + 2 * SPARE_ITEMS:
            _fit_room(self, ranking)
