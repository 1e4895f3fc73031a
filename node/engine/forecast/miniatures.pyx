"""Miniature simulations (Waldspurger et al., ATC 2017): a cache for a sample of the keys, scaled down like the sample, hits about
as often as the whole cache.

The scale is measured: a full node's miniature at 100 % gets as many bytes as the sampled keys have in the real cache. So tables,
indexes and the luck of the sample need no estimate. A quota is scaled in the same way, and grows with the simulated size.

The policies share no code with victims.pyx, so a fault there shows as a gap between the real and the simulated hit ratio. LRU, TTL
and S3-FIFO are exact here. A hit never reorders a queue: a key that was used moves when it reaches the old end.
"""

from libc.stdint cimport INT64_MAX, uint8_t
from libc.stdlib cimport calloc, free

from node.engine.data.evictor cimport EVICT_LFU, EVICT_LRU, EVICT_NOTHING, EVICT_RANDOM, EVICT_S3FIFO, EVICT_TTL, Evictor
from node.engine.forecast.records cimport NEVER, holds, rank_at, record_at
from node.engine.namespaces.accounts cimport Account, Accounts
from node.engine.structures.recency cimport FREQUENCY_NEW

cdef enum:
    LFU_SAMPLES = 16
    SMALL_PARTS = 10  # S3-FIFO's small queue has this part of the keys
    USES_MAX = 3
    PROMOTING_USES = 2


# It has a state of its own, because drawing from the keyspace's would change which real keys are evicted.
cdef inline uint64_t _random32(Miniatures caches) noexcept:
    caches.random_state = caches.random_state * 6364136223846793005ULL + 1442695040888963407ULL
    return caches.random_state >> 32


cdef inline Group *_group_of(Miniatures caches, const Record *record) noexcept:
    return caches.rules[record.namespace].group


cdef inline Ranking *_queue_of(Miniatures caches, const Record *record, int cache) noexcept:
    return &_group_of(caches, record).queues[cache][record.in_main >> cache & 1]


cdef inline void _count_bytes(Miniatures caches, const Record *record, int cache, int64_t grown_bytes) noexcept:
    caches.used_bytes[cache] += grown_bytes
    _group_of(caches, record).used_bytes[cache] += grown_bytes


cdef void _enqueue(Miniatures caches, Record *record, int cache) noexcept:
    caches.stamp += 1
    _group_of(caches, record).joins[cache] += 1
    caches.rank(_queue_of(caches, record, cache), cache, record, record.expiry[cache] if caches.policy == EVICT_TTL else caches.stamp)


# What the record's LFU counters have lost since its last use.
cdef inline int _decay(Miniatures caches, const Record *record) noexcept:
    cdef uint32_t idle_minutes = (caches.keyspace.heat.minute - record.last_use) & 0xFFFF
    return idle_minutes // caches.keyspace.heat.decay_minutes if idle_minutes and caches.keyspace.heat.decay_minutes else 0


cdef void _touch_counters(Miniatures caches, Record *record, int touched) noexcept:
    cdef int cache, decay = _decay(caches, record)
    # A counter rises with the probability 1 / ((counter - FREQUENCY_NEW) * log_factor + 1). One draw serves all caches.
    cdef uint64_t odds = 0xFFFFFFFFULL // (_random32(caches) | 1) - 1, factor = caches.keyspace.heat.log_factor
    cdef uint64_t rising_max = min(FREQUENCY_NEW + odds // factor, <uint64_t> 254) if factor else 254
    record.last_use = caches.keyspace.heat.minute
    for cache in range(SIZE_COUNT):
        if decay:
            record.uses[cache] = <uint8_t> max(record.uses[cache] - decay, 0)
        if record.uses[cache] <= rising_max:
            record.uses[cache] += touched >> cache & 1


# The least frequently used among some random keys of the groups from `first` on, which have `count` keys.
cdef Record *_sampled_victim(Miniatures caches, int cache, Group *first, uint32_t count) noexcept:
    cdef Record *coldest = NULL
    cdef Record *record
    cdef Group *group
    cdef uint32_t place
    cdef int _drawn, frequency, lowest = 256
    for _drawn in range(LFU_SAMPLES if caches.policy == EVICT_LFU else 1):
        group, place = first, <uint32_t> (_random32(caches) * count >> 32)
        while place >= group.queues[cache][0].count:
            place -= group.queues[cache][0].count
            group += 1
        record = record_at(caches, &group.queues[cache][0], place + 1)
        frequency = max(record.uses[cache] - _decay(caches, record), 0)
        if frequency < lowest:
            coldest, lowest = record, frequency
    return coldest


# The key to evict from these groups, or NULL.
cdef Record *_victim(Miniatures caches, int cache, Group *first, int group_count) noexcept:
    cdef uint32_t small_count = 0, count = 0
    cdef Ranking *queue
    cdef Ranking *oldest
    cdef Record *record
    cdef int index, is_main
    for index in range(group_count):
        small_count += first[index].queues[cache][0].count
        count += first[index].queues[cache][0].count + first[index].queues[cache][1].count
    if count > 0 and (caches.policy == EVICT_LFU or caches.policy == EVICT_RANDOM):
        return _sampled_victim(caches, cache, first, count)
    while True:
        # In a tiny miniature, the small queue's only key is the one that has just come.
        is_main, oldest = small_count * SMALL_PARTS < count or small_count == 1 < count, NULL
        for index in range(group_count):
            queue = &first[index].queues[cache][is_main]
            if queue.count > 0 and (oldest == NULL or rank_at(queue, 1) < rank_at(oldest, 1)):
                oldest = queue
        if oldest == NULL:
            return NULL
        record = record_at(caches, oldest, 1)
        if caches.policy == EVICT_LRU and record.last_use > rank_at(oldest, 1):
            caches.rank(oldest, cache, record, record.last_use)
        elif caches.policy != EVICT_S3FIFO or record.uses[cache] < (1 if is_main else <int> PROMOTING_USES):
            return record
        elif is_main:
            record.uses[cache] -= 1
            _enqueue(caches, record, cache)
        else:
            caches.unrank(oldest, cache, record)
            small_count -= 1
            record.uses[cache] = 0
            record.in_main |= 1 << cache
            _enqueue(caches, record, cache)


cdef bint _evict_one(Miniatures caches, int cache, Group *first, int group_count) noexcept:
    cdef Record *victim = _victim(caches, cache, first, group_count)
    if victim == NULL:
        return False
    if caches.policy == EVICT_S3FIFO and not victim.in_main >> cache & 1:
        victim.ghosts |= 1 << cache
        victim.expiry[cache] = _group_of(caches, victim).joins[cache]
    caches.remove(victim, cache)
    return True


# Brings `used_bytes` of these groups under their limit in each cache. `headroom` is the real limit divided by the real use.
cdef inline void _enforce(
    Miniatures caches, Group *first, int group_count, const int64_t *used_bytes, double headroom, Record *record, int inserted
) noexcept:
    cdef double limit_bytes = used_bytes[<int> REAL] * max(headroom, 1.0) / 4
    cdef int cache
    for cache in range(SIZE_COUNT):
        while used_bytes[cache] > limit_bytes:
            if not _evict_one(caches, cache, first, group_count):
                if inserted >> cache & 1 and holds(record, cache):
                    caches.remove(record, cache)
                break
        limit_bytes *= 2


cdef class Miniatures(Records):
    def __init__(self, Evictor evictor not None, int64_t budget_bytes):
        cdef Account account
        Records.__init__(self, budget_bytes)
        self.keyspace, self.namespaces = evictor.keyspace, evictor.keyspace.namespaces
        self.policy, self.volatile_only, self.maxmemory_bytes = evictor.named_policy, evictor.volatile_only, evictor.maxmemory_bytes
        accounts = [] if self.namespaces is None else (<Accounts> self.namespaces).accounts[self.keyspace.shown_count:]
        self.namespace_count = 1 if self.namespaces is None else 1 + len(self.namespaces.limits)
        self.rules = <Rule *> calloc(self.namespace_count, sizeof(Rule))
        self.groups = <Group *> calloc(self.namespace_count, sizeof(Group))
        if self.rules == NULL or self.groups == NULL:
            raise MemoryError("no memory for the simulations of the hit ratio forecast")
        self.held_bytes += self.namespace_count * (sizeof(Rule) + sizeof(Group))
        self.group_count = 1
        self.rules[0] = Rule(self.groups, self.policy != EVICT_NOTHING)
        for account in accounts:
            self.rules[account.number] = Rule(self.groups, account.evicts and self.policy != EVICT_NOTHING)
            if account.quota_bytes != INT64_MAX:
                self.rules[account.number].group = &self.groups[self.group_count]
                self.groups[self.group_count].account = <void *> account
                self.group_count += 1

    def __dealloc__(self):
        cdef int index, cache
        for index in range(self.group_count):
            for cache in range(SIZE_COUNT):
                free(self.groups[index].queues[cache][0].items)
                free(self.groups[index].queues[cache][1].items)
        free(self.groups)
        free(self.rules)
        free(self.absent.items)
        free(self.expiring.items)

    cpdef int64_t data_bytes(self) noexcept:
        cdef uint64_t disk_bytes = 0 if self.keyspace.reclaim.tier_space == NULL else self.keyspace.reclaim.tier_space.live_bytes
        return <int64_t> (self.keyspace.wanted_bytes() + disk_bytes)

    cpdef int64_t base_bytes(self) noexcept:
        return self.maxmemory_bytes if self.maxmemory_bytes > 0 and self.keyspace.tier is None else self.data_bytes()

    cdef void insert(self, Record *record, int cache, uint32_t expiry) noexcept:
        cdef Group *group = _group_of(self, record)
        if record.holders == 0:
            self.unrank(&self.absent, REAL, record)
        record.holders |= 1 << cache
        _count_bytes(self, record, cache, record.size_bytes)
        if cache != REAL:
            record.uses[cache] = FREQUENCY_NEW if self.policy == EVICT_LFU else 0
        if record.ghosts >> cache & 1:
            record.ghosts ^= 1 << cache
            if group.joins[cache] - record.expiry[cache] <= group.queues[cache][0].count + group.queues[cache][1].count:
                record.in_main |= 1 << cache
        Miniatures.set_expiry(self, record, cache, expiry)

    cdef void remove(self, Record *record, int cache) noexcept:
        if cache != REAL:
            self.unrank(_queue_of(self, record, cache), cache, record)
        record.holders &= ~(1 << cache)
        record.in_main &= record.holders
        _count_bytes(self, record, cache, -<int64_t> record.size_bytes)
        if record.holders == 0:
            self.stamp += 1
            self.unrank(&self.expiring, REAL, record)
            self.rank(&self.absent, REAL, record, self.stamp)

    cdef void set_expiry(self, Record *record, int cache, uint32_t expiry) noexcept:
        cdef uint32_t place = record.places[<int> REAL]
        record.expiry[cache] = expiry
        if expiry != NEVER and (place == 0 or expiry < rank_at(&self.expiring, place)):
            self.rank(&self.expiring, REAL, record, expiry)
        if cache == REAL or not self.rules[record.namespace].evicts:
            return
        if self.volatile_only and expiry == NEVER:
            self.unrank(_queue_of(self, record, cache), cache, record)
        elif record.places[cache] == 0 or self.policy == EVICT_TTL:
            _enqueue(self, record, cache)

    cdef void resize(self, Record *record, uint32_t size_bytes) noexcept:
        cdef int cache
        for cache in range(REAL + 1):
            if holds(record, cache):
                _count_bytes(self, record, cache, <int64_t> size_bytes - record.size_bytes)
        record.size_bytes = size_bytes

    cdef void touch(self, Record *record, int caches) noexcept:
        cdef int cache
        if self.policy == EVICT_S3FIFO:
            for cache in range(SIZE_COUNT):
                if record.uses[cache] < USES_MAX:
                    record.uses[cache] += caches >> cache & 1
        elif self.policy == EVICT_LFU:
            _touch_counters(self, record, caches)
        elif caches != 0:
            self.stamp += 1
            record.last_use = self.stamp

    cdef void make_room(self, Record *record, int inserted) noexcept:
        cdef Group *group = _group_of(self, record)
        cdef double headroom
        if group.account != NULL:
            headroom = (<Account> group.account).quota_bytes / ((<Account> group.account).tally.used_bytes + 1.0)
            _enforce(self, group, 1, group.used_bytes, headroom, record, inserted)
        _enforce(self, self.groups, self.group_count, self.used_bytes, self.base_bytes() / (self.data_bytes() + 1.0), record, inserted)
