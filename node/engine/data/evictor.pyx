"""Evicts keys when memory is at its limit.

The policies are Redis's ten, sampled as in Redis, plus allkeys-s3fifo and volatile-s3fifo (recency.pyx explains how a queue
fits into 24 bits). key_sampler.pyx takes the samples, evenly over the keys of all slots and databases.

With tiering, values move to disk first (tiering/spiller.pyx). Keys are evicted only when that is impossible.

A write may exceed the limit, and the next commands evict to make up for it. That cannot work for a value that does not fit at
all, so the heap refuses such a value while the write runs (`guard`). The heap knows the true size for every type and command,
which a per-command estimate would not. A primary's stream and a file being loaded are never guarded.

Source: https://redis.io/docs/latest/develop/reference/eviction/ and https://s3fifo.com
"""

from libc.stdint cimport INT64_MAX, int64_t, uint32_t, uint64_t

from node.engine.memory.checkpoints cimport require_open
from node.engine.data.evictable cimport exceeds
from node.engine.memory.alloc cimport Heap
from node.engine.memory.entry cimport Entry, entry_expiry_ms, entry_key, entry_recency, entry_set_recency
from node.engine.memory.hashing cimport hash_span
from node.engine.structures.recency cimport (
    HEAT_CLOCK,
    HEAT_FREQUENCY,
    HEAT_QUEUE,
    HEAT_TURNOVER,
    QUEUE_MAIN,
    QUEUE_TICKS,
    QUEUE_USE,
    QUEUE_USES,
    Heat,
    heat_change,
    heat_end,
    heat_frequency,
    heat_join,
    heat_remember,
)
from node.engine.data.entries cimport GONE_EVICTED, GONE_EXPIRED, SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER
from node.engine.data.key_sampler cimport HANDS_MAX, KeySampler, Sampled
from node.engine.data.keyspace cimport Database, Key, Keyspace
from node.engine.structures.reclaim cimport reclaim_waits
from node.engine.memory.span cimport Span, span_bytes
from node.engine.memory.table cimport __builtin_prefetch, table_find, word_entry

cdef enum:
    EVICTIONS_PER_CALL = 64  # the most that one command does; housekeeping does the rest
    INDEXED_EVICTIONS_PER_CALL = 12  # a key takes longer to leave a search index
    FREED_PER_CALL = 500  # how many entries of a flushed database are freed in one step
    QUEUE_TRIES = 32  # the most samples taken to find the old end of a queue
    UNLUCKY_TRIES = 8  # after this many samples without an entry of the small queue, its count is taken to be wrong
    GUARDED_BYTES_MIN = 1048576  # a write may always take this much of maxmemory: tables and arenas come in large steps
    OVERHEAD_PARTS = 32  # 1/32 of the limit is reserved for tables, besides the largest value
    SMALL_WRITE_BYTES = 262144  # what a write may allocate beside its arguments: a few arenas

POLICIES = {
    "noeviction": (EVICT_NOTHING, False, HEAT_CLOCK),
    "allkeys-lru": (EVICT_LRU, False, HEAT_TURNOVER),
    "volatile-lru": (EVICT_LRU, True, HEAT_TURNOVER),
    "allkeys-lrm": (EVICT_LRU, False, HEAT_TURNOVER),
    "volatile-lrm": (EVICT_LRU, True, HEAT_TURNOVER),
    "allkeys-lfu": (EVICT_LFU, False, HEAT_FREQUENCY),
    "volatile-lfu": (EVICT_LFU, True, HEAT_FREQUENCY),
    "allkeys-random": (EVICT_RANDOM, False, HEAT_CLOCK),
    "volatile-random": (EVICT_RANDOM, True, HEAT_CLOCK),
    "volatile-ttl": (EVICT_TTL, True, HEAT_CLOCK),
    "allkeys-s3fifo": (EVICT_S3FIFO, False, HEAT_QUEUE),
    "volatile-s3fifo": (EVICT_S3FIFO, True, HEAT_QUEUE),
}


cdef class Evictor:
    def __cinit__(self, Keyspace keyspace not None):
        self.keyspace = keyspace
        self.samples = 16
        self.set_policy("noeviction")

    def set_policy(self, str name):
        """maxmemory-policy.

        Raises:
            ValueError: no policy has that name.
        """
        require_open()
        if name not in POLICIES:
            raise ValueError(f"maxmemory-policy {name}: choose one of {', '.join(POLICIES)}")
        _, self.volatile_only, self.heat_kind = POLICIES[name]
        self.policy_name = name
        self.keyspace.heat.only_writes = name.endswith("-lrm")
        self._choose_limit()
        self._choose_heat()
        self.set_samples(self.samples)

    @property
    def evicts(self):
        """Whether keys are evicted at the limit. Otherwise writes are refused."""
        return self.policy != EVICT_NOTHING

    @property
    def load_limit_bytes(self):
        """The used memory above which data that is being loaded counts as too much; 0: no limit.

        While a tier has room, values may wait in RAM for the disk."""
        if self.keyspace.tier is None or not self.keyspace.tier.has_room():
            return self.limit_bytes
        return self.limit_bytes + self.limit_bytes // 4

    def _choose_limit(self):
        cdef bint by_ceiling = self.ceiling_bytes > 0 and not 0 < self.maxmemory_bytes <= self.ceiling_bytes
        self.limit_bytes = self.ceiling_bytes if by_ceiling else self.maxmemory_bytes
        self.policy = POLICIES[self.policy_name][0] if self.maxmemory_bytes > 0 else EVICT_NOTHING
        self.value_bytes_max = <uint64_t> max(self.limit_bytes - self.limit_bytes // OVERHEAD_PARTS, <int64_t> GUARDED_BYTES_MIN)
        self.refusal = b"OOM command not allowed when used memory > '%b'." % (b"memory-limit" if by_ceiling else b"maxmemory")

    def _choose_heat(self):
        # Without a limit nothing is evicted and the bits serve OBJECT IDLETIME.
        kind = self.heat_kind if self.maxmemory_bytes > 0 or self.heat_kind == HEAT_FREQUENCY else HEAT_CLOCK
        if kind == HEAT_CLOCK and self.keyspace.tier is not None and self.maxmemory_bytes > 0:
            kind = HEAT_TURNOVER  # values move to disk by their last use, and a second is too coarse for that
        heat_change(&self.keyspace.heat, kind, self.keyspace.total_count() == 0)

    def set_limit(self, int64_t limit_bytes):
        """Sets maxmemory, the limit for keys and values in bytes; 0: no limit."""
        require_open()
        if limit_bytes < 0:
            raise ValueError(f"maxmemory is {limit_bytes}, it must not be negative")
        self.maxmemory_bytes = limit_bytes
        self._choose_limit()
        self._choose_heat()

    def set_ceiling(self, int64_t ceiling_bytes, int64_t room_bytes):
        """Applies the memory budget (node/memory/budget.py).

        Args:
            ceiling_bytes: a limit for keys and values, like maxmemory; 0: there is no budget.
            room_bytes: by how much the heap may grow from now on, even for a moment.
        """
        require_open()
        self.ceiling_bytes = ceiling_bytes
        self.held_bytes_max = max(<int64_t> self.keyspace.held_bytes() + room_bytes, <int64_t> 1) if ceiling_bytes else 0
        self._choose_limit()

    cdef bint guard(self, const Span *argv, int argc) noexcept:
        cdef Heap *heap = self.keyspace.store.heap
        cdef int64_t room_bytes = <int64_t> self.value_bytes_max
        cdef int64_t free_bytes = self.held_bytes_max - <int64_t> heap.held_bytes
        cdef int64_t given_bytes = 0
        cdef int index
        for index in range(1, argc):
            given_bytes += argv[index].len_bytes
        if given_bytes > room_bytes:
            return False
        if self.held_bytes_max:
            # Large arguments are in the heap already, and a string is stored where it arrived.
            if max(given_bytes - <int64_t> self.keyspace.store.values.loose_bytes, <int64_t> 0) + SMALL_WRITE_BYTES > free_bytes:
                return False
            room_bytes = min(room_bytes, free_bytes)
        heap.used_bytes_max = heap.used_bytes + <uint64_t> room_bytes
        heap.block_bytes_max = self.value_bytes_max
        return True

    cdef bint unguard(self) noexcept:
        cdef Heap *heap = self.keyspace.store.heap
        cdef bint refused = heap.refused
        heap.used_bytes_max = 0
        heap.refused = False
        return refused

    cdef bytes too_large(self):
        cdef int64_t free_bytes = self.held_bytes_max - <int64_t> self.keyspace.held_bytes()
        if self.limit_bytes == self.maxmemory_bytes and (self.held_bytes_max == 0 or free_bytes >= self.limit_bytes):
            return b"OOM command not allowed: the value does not fit into 'maxmemory' (%d bytes)." % self.limit_bytes
        return b"OOM command not allowed: the value does not fit into what 'memory-limit' leaves (%d bytes)." % max(
            min(free_bytes, self.limit_bytes), <int64_t> 0
        )

    def set_samples(self, int samples):
        """Sets maxmemory-samples, 1..64. More samples find colder entries, and cost one memory access each."""
        if not 1 <= samples <= HANDS_MAX:
            raise ValueError(f"maxmemory-samples is {samples}, it must be 1 to {HANDS_MAX}")
        self.samples = samples
        self.sampler = KeySampler(self.keyspace, 0, self.keyspace.shown_count, self.volatile_only, samples)

    def set_frequency(self, int log_factor, int decay_minutes):
        """lfu-log-factor and lfu-decay-time."""
        if log_factor < 0 or decay_minutes < 0:
            raise ValueError("lfu-log-factor and lfu-decay-time must not be negative")
        self.keyspace.heat.log_factor = log_factor
        self.keyspace.heat.decay_minutes = decay_minutes

    def reset_statistics(self):
        """Counts the evicted keys from 0."""
        self.keyspace.evicted = 0

    def evict_some(self):
        """Evicts for a bounded time. Returns True if there is more to evict. A replica evicts nothing."""
        cdef Keyspace keyspace = self.keyspace
        cdef uint64_t used_bytes = keyspace.used_bytes()
        cdef int _count
        require_open()
        if self.limit_bytes == 0 or keyspace.replica_mode:
            return False
        if keyspace.tier is not None and keyspace.tier.is_overfull() and self.evicts and not keyspace.keeps_expired:
            for _count in range(INDEXED_EVICTIONS_PER_CALL):
                if not keyspace.tier.is_overfull() or not self.evict_one():
                    return False
            return True
        if not exceeds(keyspace.wanted_bytes(), self.limit_bytes):
            self.is_exhausted = False
            return False
        if not self.make_room():
            return False
        if keyspace.tier is not None and keyspace.used_bytes() >= used_bytes:  # the tier goes on when its disk has caught up
            return False
        return keyspace.wanted_bytes() > <uint64_t> self.limit_bytes

    cdef bint make_room(self) except -1:
        cdef int _count, spilled
        cdef bint progress = False
        self.is_exhausted = False
        for _count in range(EVICTIONS_PER_CALL if self.keyspace.indexer is None else INDEXED_EVICTIONS_PER_CALL):
            if not exceeds(self.keyspace.wanted_bytes(), self.limit_bytes):
                return True
            if reclaim_waits(&self.keyspace.reclaim):
                self.keyspace.free_some(FREED_PER_CALL)
                progress = True
                continue
            spilled = SPILL_IMPOSSIBLE if self.keyspace.tier is None else self.keyspace.tier.spill()
            if spilled == SPILL_LATER:
                return True
            if spilled != SPILL_DONE and (
                spilled != SPILL_IMPOSSIBLE or self.policy == EVICT_NOTHING or self.keyspace.keeps_expired or not self.evict_one()
            ):
                break
            progress = True
        self.is_exhausted = not progress and exceeds(self.keyspace.wanted_bytes(), self.limit_bytes)
        return not self.is_exhausted

    cdef bint refuses_writes(self) noexcept:
        # Being above the limit is not enough: a full cache is there after most writes, and makes room in steps.
        return self.is_exhausted and exceeds(self.keyspace.wanted_bytes(), self.limit_bytes)

    cdef bint evict_one(self) except -1:
        """Deletes one entry; 0 when none is eligible."""
        cdef KeySampler sampler = <KeySampler> self.sampler
        cdef Heat *heat = &self.keyspace.heat
        cdef int count = _take_sample(self.keyspace, sampler)
        cdef int index, _tries, unlucky = 0
        cdef bint small_turn
        cdef Entry *entry
        if count == 0:
            return False
        if self.policy != EVICT_S3FIFO:
            return _drop(self, &sampler.found[_coldest(heat, self.policy, sampler.found, count)])
        for _tries in range(QUEUE_TRIES):
            small_turn = heat.small_count * 10 >= sampler.key_count  # the small queue holds its tenth of the entries
            index = _first_in_queue(heat, small_turn, sampler.found, count)
            if index >= 0:
                entry = word_entry(sampler.found[index].word)
                if not entry_recency(entry) & QUEUE_MAIN:
                    if entry_recency(entry) & QUEUE_USES <= QUEUE_USE:
                        return _drop(self, &sampler.found[index])
                    # Used again while in the small queue: it earned a place in the main one.
                    heat_end(heat, entry)
                    heat_join(heat, entry, True)
                elif entry_recency(entry) & QUEUE_USES:
                    uses = (entry_recency(entry) & QUEUE_USES) - QUEUE_USE
                    heat_join(heat, entry, True)
                    entry_set_recency(entry, entry_recency(entry) | uses)
                else:
                    return _drop(self, &sampler.found[index])
            else:
                unlucky += 1
                if unlucky == UNLUCKY_TRIES:
                    # The count claims many entries, but no sample has one. So the count has drifted, after a policy change or a
                    # flush. By chance alone this happens once in 4,000 times.
                    heat.small_count = heat.small_count // 2
                    unlucky = 0
            count = _take_sample(self.keyspace, sampler)
        return _drop(self, &sampler.found[0])  # everything is hot, so evict any sampled entry


# It begins at a random hand, because the first of equally cold entries is evicted.
cdef inline int _take_sample(Keyspace keyspace, KeySampler sampler) except -1:
    cdef int index, count = sampler.take(<uint32_t> (keyspace.random() >> 32))
    for index in range(count):
        __builtin_prefetch(word_entry(sampler.found[index].word))
    return count


# Returns the index of the oldest sampled entry in the queue whose turn it is, or -1 if there is none.
cdef int _first_in_queue(const Heat *heat, bint small_turn, const Sampled *found, int count) noexcept:
    cdef int index, best = -1
    cdef uint32_t bits, age, oldest = 0
    for index in range(count):
        bits = entry_recency(word_entry(found[index].word))
        # One more than heat_age, or 0 in the other queue. A branch on the queue could not be predicted.
        age = (((heat.tick - bits) & QUEUE_TICKS) + 1) * ((bits & QUEUE_MAIN != 0) != small_turn)
        best = index if age > oldest else best
        oldest = max(age, oldest)
    if best < 0 and not small_turn:
        # All sampled entries are marked as small, yet few are counted, so the marks come from another policy. Take them in
        # any order. Survivors get a correct mark at their next promotion.
        return 0
    return best


cdef int _coldest(const Heat *heat, int policy, const Sampled *found, int count) noexcept:
    cdef int index, best = 0
    cdef uint64_t cold, coldest = 0
    cdef Entry *entry
    if policy == EVICT_RANDOM:
        return 0
    for index in range(count):
        entry = word_entry(found[index].word)
        if policy == EVICT_LRU:
            cold = (heat.tick - entry_recency(entry)) & 0xFFFFFF
        elif policy == EVICT_LFU:
            cold = 255 - heat_frequency(heat, entry)
        else:
            cold = <uint64_t> INT64_MAX - <uint64_t> entry_expiry_ms(entry)
        if cold > coldest:
            coldest = cold
            best = index
    return best


cdef int _drop(Evictor evictor, const Sampled *victim) except -1:
    cdef Keyspace keyspace = evictor.keyspace
    cdef Entry *entry = word_entry(victim.word)
    cdef Database *database = keyspace.databases[victim.place]
    cdef Key key = Key(entry_key(entry), hash_span(&keyspace.store.hash_key, entry_key(entry)), victim.slot)
    cdef uint64_t *word = table_find(&database.table[key.slot], key.hash, key.name)
    if word == NULL:
        raise RuntimeError(f"slot {key.slot}: a sampled entry is not in its table")
    if evictor.watched and keyspace.on_gone is None:
        evictor.on_evicted(database.number, span_bytes(key.name))
    if evictor.policy == EVICT_S3FIFO and not entry_recency(entry) & QUEUE_MAIN:
        heat_remember(&keyspace.heat, key.hash, (<KeySampler> evictor.sampler).key_count)
    keyspace.ending = GONE_EVICTED
    try:
        keyspace.announce_expired(database, entry)
    finally:
        keyspace.ending = GONE_EXPIRED
    keyspace.drop(database, &key, word)
    if keyspace.indexer is not None:
        keyspace.indexer.catch_up(False)  # frees the key's share of the indexes
    keyspace.evicted += 1
    return 1
