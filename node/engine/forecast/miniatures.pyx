"""Miniature simulations (Waldspurger et al., ATC 2017): a cache for a sample of the keys, scaled down like the sample, hits about
as often as the whole cache.

The scale is measured: a full node's miniature at 100 % gets as many bytes as the sampled keys have in the real cache. So tables,
indexes and the luck of the sample need no estimate. A quota is scaled in the same way, and grows with the simulated size.

The policies share no code with victims.pyx, so a fault there shows as a gap between the real and the simulated hit ratio. LRU and
S3-FIFO are exact here, and a hit reorders nothing: a key that was used moves when it reaches the old end. LFU and TTL sample, because
their exact forms would evict each new key at once.
"""

from libc.stdint cimport INT64_MAX, UINT32_MAX, uint8_t
from libc.stdlib cimport calloc, free

from node.engine.data.evictor cimport EVICT_LFU, EVICT_LRU, EVICT_NOTHING, EVICT_RANDOM, EVICT_S3FIFO, EVICT_TTL, Evictor
from node.engine.forecast.records cimport NEVER, holds, rank_at, record_at
from node.engine.namespaces.accounts cimport Account, Accounts
from node.engine.structures.recency cimport FREQUENCY_NEW

cdef enum:
    INSERTION_INSTRUCTIONS = 200
    EVICTION_INSTRUCTIONS = 550
    SAMPLES = 16
    REFUSING_PARTS = 10  # a cache that cannot evict exceeds its limit by at most this part
    SMALL_PARTS = 10  # S3-FIFO's small queue has this part of the keys
    USES_MAX = 3
    PROMOTING_USES = 2


# It has a state of its own, because drawing from the keyspace's would change which real keys are evicted.
cdef inline uint64_t _random32(Miniatures caches) noexcept:
    caches.random_state = caches.random_state * 6364136223846793005ULL + 1442695040888963407ULL
    return caches.random_state >> 32


cdef inline Group *_group_of(Miniatures caches, const Record *record) noexcept:
    return caches.rules[record.namespace].group


cdef inline Ranking *_queue_in(Group *group, const Record *record, int cache) noexcept:
    return &group.queues[cache][record.in_main >> cache & 1]


cdef inline uint32_t _queued_count(const Group *group, int cache) noexcept:
    return group.queues[cache][0].count + group.queues[cache][1].count


cdef inline void _count_bytes(Miniatures caches, const Record *record, int cache, int64_t grown_bytes) noexcept:
    cdef Group *group = _group_of(caches, record)
    while group != NULL:
        group.used_bytes[cache] += grown_bytes
        group = group.outer


cdef void _enqueue(Miniatures caches, Record *record, int cache) noexcept:
    cdef Group *group = _group_of(caches, record)
    caches.stamp += 1
    while group != NULL:
        group.joins[cache] += 1
        caches.rank(_queue_in(group, record, cache), record, caches.stamp)
        group = group.outer


cdef void _dequeue(Miniatures caches, Record *record, int cache) noexcept:
    cdef Group *group = _group_of(caches, record)
    while group != NULL:
        caches.unrank(_queue_in(group, record, cache), record)
        group = group.outer


cdef Group *_add_group(Miniatures caches, void *account) noexcept:
    cdef Group *group = &caches.groups[caches.group_count]
    cdef int cache
    caches.group_count += 1
    if account != NULL:
        group.account, group.outer = account, caches.groups
    for cache in range(SIZE_COUNT):
        group.queues[cache][0].column = group.queues[cache][1].column = cache if account == NULL else REAL + 1 + cache
    return group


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


# The coldest among some random keys.
cdef Record *_sampled_victim(Miniatures caches, const Ranking *queue, int cache) noexcept:
    cdef Record *coldest = NULL
    cdef Record *record
    cdef int _drawn, warmth, lowest = NEVER
    for _drawn in range(1 if caches.policy == EVICT_RANDOM else SAMPLES):
        record = record_at(caches, queue, 1 + <uint32_t> (_random32(caches) * queue.count >> 32))
        warmth = <int> record.expiry[cache] if caches.policy == EVICT_TTL else max(record.uses[cache] - _decay(caches, record), 0)
        if warmth < lowest:
            coldest, lowest = record, warmth
    return coldest


cdef Record *_s3fifo_victim(Miniatures caches, Group *group, int cache) noexcept:
    cdef Ranking *small = &group.queues[cache][0]
    cdef Ranking *main = &group.queues[cache][1]
    cdef Record *record
    while _queued_count(group, cache) > 0:
        # In a tiny miniature, the small queue's only key is the one that has just come.
        if main.count > 0 and (small.count * SMALL_PARTS < small.count + main.count or small.count == 1):
            record = record_at(caches, main, 1)
            if record.uses[cache] == 0:
                return record
            record.uses[cache] -= 1
        else:
            record = record_at(caches, small, 1)
            if record.uses[cache] < PROMOTING_USES:
                record.ghosts |= 1 << cache
                record.expiry[cache] = _group_of(caches, record).joins[cache]
                return record
            _dequeue(caches, record, cache)
            record.uses[cache] = 0
            record.in_main |= 1 << cache
        _enqueue(caches, record, cache)
    return NULL


# The key that the caller must evict, or NULL.
cdef Record *_victim(Miniatures caches, Group *group, int cache) noexcept:
    cdef Ranking *queue = &group.queues[cache][0]
    if caches.policy == EVICT_S3FIFO:
        return _s3fifo_victim(caches, group, cache)
    if queue.count == 0:
        return NULL
    if caches.policy != EVICT_LRU:
        return _sampled_victim(caches, queue, cache)
    while record_at(caches, queue, 1).last_use > rank_at(queue, 1):
        caches.rank(queue, record_at(caches, queue, 1), record_at(caches, queue, 1).last_use)
    return record_at(caches, queue, 1)


# The chance of a refusal grows with the excess. Room comes seldom in a miniature, so a hard limit would lock hot keys out for too long.
cdef inline bint _refuses(Miniatures caches, int64_t used_bytes, double limit_bytes) noexcept:
    return used_bytes - limit_bytes > limit_bytes / REFUSING_PARTS * _random32(caches) / UINT32_MAX


# Brings the group under its limit in each cache. `headroom` is the real limit divided by the real use.
cdef void _enforce(Miniatures caches, Group *group, double headroom, Record *record, int inserted) noexcept:
    cdef double limit_bytes = group.used_bytes[<int> REAL] * max(headroom, 1.0) / 4
    cdef Record *victim
    cdef int cache
    for cache in range(SIZE_COUNT):
        while group.used_bytes[cache] > limit_bytes + record.size_bytes // 2:  # rounds to the nearest number of keys
            victim = _victim(caches, group, cache)
            if victim == NULL:
                if inserted >> cache & 1 and holds(record, cache) and _refuses(caches, group.used_bytes[cache], limit_bytes):
                    caches.remove(record, cache)
                break
            caches.remove(victim, cache)
            caches.spent_instructions += EVICTION_INSTRUCTIONS
        limit_bytes *= 2


cdef class Miniatures(Records):
    def __init__(self, Evictor evictor not None, int64_t budget_bytes):
        cdef Account account
        self.keyspace, self.namespaces = evictor.keyspace, evictor.keyspace.namespaces
        self.policy, self.volatile_only, self.maxmemory_bytes = evictor.named_policy, evictor.volatile_only, evictor.maxmemory_bytes
        accounts = [] if self.namespaces is None else (<Accounts> self.namespaces).accounts[self.keyspace.shown_count:]
        has_quotas = any([account.quota_bytes != INT64_MAX for account in accounts])
        Records.__init__(self, budget_bytes * 3 // 4 if has_quotas else budget_bytes)  # their queues take the rest
        self.namespace_count = 1 if self.namespaces is None else 1 + len(self.namespaces.limits)
        self.rules = <Rule *> calloc(self.namespace_count, sizeof(Rule))
        self.groups = <Group *> calloc(self.namespace_count, sizeof(Group))
        if self.rules == NULL or self.groups == NULL:
            raise MemoryError("no memory for the simulations of the hit ratio forecast")
        self.held_bytes += self.namespace_count * (sizeof(Rule) + sizeof(Group))
        self.absent.column = self.expiring.column = REAL
        self.rules[0] = Rule(_add_group(self, NULL), self.policy != EVICT_NOTHING)
        for account in accounts:
            self.rules[account.number] = Rule(self.groups, account.evicts and self.policy != EVICT_NOTHING)
            if account.quota_bytes != INT64_MAX:
                self.rules[account.number].group = _add_group(self, <void *> account)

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

    cdef int64_t data_bytes(self) noexcept:
        cdef uint64_t disk_bytes = 0 if self.keyspace.reclaim.tier_space == NULL else self.keyspace.reclaim.tier_space.live_bytes
        return <int64_t> (self.keyspace.wanted_bytes() + disk_bytes)

    cdef int64_t base_bytes(self) noexcept:
        return self.maxmemory_bytes if self.maxmemory_bytes > 0 and self.keyspace.tier is None else self.data_bytes()

    cdef void insert(self, Record *record, int cache, uint32_t expiry) noexcept:
        cdef Group *group = _group_of(self, record)
        if record.holders == 0:
            self.unrank(&self.absent, record)
        record.holders |= 1 << cache
        self.spent_instructions += INSERTION_INSTRUCTIONS
        _count_bytes(self, record, cache, record.size_bytes)
        if cache != REAL:
            record.uses[cache] = FREQUENCY_NEW if self.policy == EVICT_LFU else 0
        if record.ghosts >> cache & 1:
            record.ghosts ^= 1 << cache
            if group.joins[cache] - record.expiry[cache] <= _queued_count(group, cache):
                record.in_main |= 1 << cache
        Miniatures.set_expiry(self, record, cache, expiry)

    cdef void remove(self, Record *record, int cache) noexcept:
        if cache != REAL:
            _dequeue(self, record, cache)
        record.holders &= ~(1 << cache)
        record.in_main &= record.holders
        _count_bytes(self, record, cache, -<int64_t> record.size_bytes)
        if record.holders == 0:
            self.stamp += 1
            self.unrank(&self.expiring, record)
            self.rank(&self.absent, record, self.stamp)

    cdef void set_expiry(self, Record *record, int cache, uint32_t expiry) noexcept:
        cdef uint32_t place = record.places[<int> REAL]
        record.expiry[cache] = expiry
        if expiry != NEVER and (place == 0 or expiry < rank_at(&self.expiring, place)):
            self.rank(&self.expiring, record, expiry)
        if cache == REAL or not self.rules[record.namespace].evicts:
            return
        if self.volatile_only and expiry == NEVER:
            _dequeue(self, record, cache)
        elif record.places[cache] == 0:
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
        if self.count < SAMPLED_KEYS_MIN:
            return
        if group.account != NULL:
            headroom = (<Account> group.account).quota_bytes / ((<Account> group.account).tally.used_bytes + 1.0)
            _enforce(self, group, headroom, record, inserted)
        _enforce(self, self.groups, self.base_bytes() / (self.data_bytes() * (1 - self.compressible_share) + 1.0), record, inserted)
