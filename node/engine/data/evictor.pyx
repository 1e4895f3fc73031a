"""Evicts keys when memory is at its limit.

The policies are Redis's ten, sampled as in Redis, plus allkeys-s3fifo and volatile-s3fifo (recency.pyx explains how a queue
fits into 24 bits). key_sampler.pyx takes the samples, evenly over the keys of all slots and databases, and victims.pyx chooses
among them. With namespaces, namespaces/quotas.pyx takes their place.

With tiering, values move to disk first (tiering/spiller.pyx). Keys are evicted only when that is impossible. With
compression, values are compressed first (compression/compressor.pyx), and the hot ones too before a write is refused.

A write is refused before its first change, or it runs to its end, and the next commands evict to make up for it. That cannot
work for a value that does not fit at all. So until the first change (`lift_guard` in entries.pxd), the heap refuses to grow by more
than the limit, and the keyspace shows each large value to `judge` before it stores it. Both see true sizes, for every type and command.
After the first change, a write adds only what its arguments hold, and those were measured before it began (call.pyx).
If a write that must run to its end leaves a key above the whole limit, that key is evicted first.
A primary's stream and a file being loaded are never guarded.

Source: https://redis.io/docs/latest/develop/reference/eviction/ and https://s3fifo.com
"""

from libc.stdint cimport INT64_MAX, int64_t, uint64_t

from node.engine.memory.checkpoints cimport require_open
from node.engine.data.backlog cimport COMPRESSING_PARTS, backlog_after_step
from node.engine.data.evictable cimport evictable_bytes, exceeds
from node.engine.memory.alloc cimport Heap
from node.engine.structures.recency cimport HEAT_CLOCK, HEAT_FREQUENCY, HEAT_QUEUE, HEAT_TURNOVER, heat_change
from node.engine.data.entries cimport BEFORE_EVICTING, BEFORE_REFUSING, FOR_A_COPY, SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER, Urgency
from node.engine.data.key_sampler cimport HANDS_MAX
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.data.victims cimport Victims, evict_giants
from node.engine.structures.reclaim cimport reclaim_waits
from node.engine.memory.table cimport table_find, word_entry

from node.engine.data.entries import DoesNotFit

cdef enum:
    EVICTIONS_PER_CALL = 64  # one step. requests/room.pyx repeats it to keep pace
    INDEXED_EVICTIONS_PER_CALL = 12  # a key takes longer to leave a search index
    FREED_PER_CALL = 500  # how many entries of a flushed database are freed in place of one eviction
    FREED_ELEMENTS = 100  # and how many elements of removed collections
    UNFREED_PARTS = 32  # once those take this part of the limit
    GUARDED_BYTES_MIN = 1048576  # a write may always take this much of maxmemory: tables and arenas come in large steps
    LEAP_PARTS = 8  # after the memory has leapt by this part of the limit, one key may exceed all of it
    OVERHEAD_PARTS = 32  # 1/32 of the limit is reserved for tables, besides the largest value
    SMALL_WRITE_BYTES = 262144  # what a write may allocate beside its arguments: a few arenas

# How a step of making room has ended.
cdef enum Ending:
    HAS_ROOM
    FREES  # there is more to evict, move or free
    FREES_FLUSHED  # nobody waits for that: the keys may have begun to count again, as a snapshot let go of them
    COMPRESSES
    AWAITS_DISK
    EXHAUSTED

# What a refusal adds under the default policy and under ours. Redis's other policies keep Redis's text.
ADVICE = dict.fromkeys(
    ("volatile-lru", "volatile-s3fifo"), b" Keys without a TTL are kept: maxmemory-policy allkeys-s3fifo evicts them too."
)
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


# The background frees large values, but it must not fall behind their eviction. Returns whether some were freed.
cdef inline bint _free_removed(Evictor evictor) except -1:
    cdef uint64_t used_bytes = evictor.keyspace.store.heap.used_bytes
    if used_bytes - evictor._left_bytes <= <uint64_t> evictor.limit_bytes // UNFREED_PARTS:
        return False
    if evictor.keyspace.reclaim.condemned_bytes + evictor.keyspace.store.values.condemned_bytes > 0:
        evictor.keyspace.free_some(FREED_ELEMENTS)
    return evictor.keyspace.store.heap.used_bytes < used_bytes


# No key can be evicted, so the hot values are compressed too.
cdef Ending _last_resort(Evictor evictor) except? EXHAUSTED:
    if evictor.keyspace.compressor is None or evictor.policy == EVICT_NOTHING:
        return EXHAUSTED
    return EXHAUSTED if evictor.keyspace.compressor.make_room(evictor.limit_bytes, BEFORE_REFUSING) == SPILL_IMPOSSIBLE else COMPRESSES


# Only its primary deletes keys, so a copy can only compress. Returns SPILL_*.
cdef int _step_of_copy(Evictor evictor) except -1:
    evictor.accept_excess()
    return SPILL_IMPOSSIBLE if evictor.keyspace.compressor is None else evictor.keyspace.compressor.keep_up(FOR_A_COPY)


# It begins with the memory in use in `_left_bytes`.
cdef inline Ending _step(Evictor evictor) except? EXHAUSTED:
    cdef Keyspace keyspace = evictor.keyspace
    cdef bint has_freed_flushed = False, may_compress = keyspace.compressor is not None
    cdef Urgency urgency = BEFORE_REFUSING if evictor.policy == EVICT_NOTHING else BEFORE_EVICTING
    cdef int spilled, _count
    for _count in range(EVICTIONS_PER_CALL if keyspace.indexer is None else INDEXED_EVICTIONS_PER_CALL):
        if not exceeds(evictor._left_bytes, evictor.limit_bytes):
            return HAS_ROOM
        if reclaim_waits(&keyspace.reclaim):
            keyspace.free_some(FREED_PER_CALL)
            has_freed_flushed = True
        elif not _free_removed(evictor):
            if may_compress and keyspace.compressor.make_room(evictor.limit_bytes, urgency) != SPILL_IMPOSSIBLE:
                return COMPRESSES
            may_compress = False
            spilled = SPILL_IMPOSSIBLE if keyspace.tier is None else keyspace.tier.spill()
            if spilled == SPILL_LATER:
                return AWAITS_DISK
            if spilled != SPILL_DONE and (
                spilled != SPILL_IMPOSSIBLE or evictor.policy == EVICT_NOTHING or keyspace.keeps_expired or not evictor.evict_one()
            ):
                return FREES_FLUSHED if has_freed_flushed else _last_resort(evictor)
        evictor._left_bytes = keyspace.wanted_bytes()
    return FREES_FLUSHED if has_freed_flushed else FREES


cdef class Evictor(WriteGuard):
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
        self.named_policy, self.volatile_only, self.heat_kind = POLICIES[name]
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

    def _excess_bytes(self):
        return max(<int64_t> self.keyspace.wanted_bytes() - self.limit_bytes, <int64_t> 0) if self.limit_bytes else 0

    def accept_excess(self):
        """Leaves what is above the limit now to the background, so that no writer waits for it."""
        require_open()
        self._backlog_bytes, self.is_behind = self._excess_bytes(), False

    def accept_growth(self, int64_t grown_bytes):
        """Like `accept_excess`, for this much that has just come from elsewhere. Writers still wait for their own excess."""
        require_open()
        self._backlog_bytes = min(self._backlog_bytes + max(grown_bytes, <int64_t> 0), self._excess_bytes())

    def _choose_limit(self):
        cdef bint by_ceiling = self.ceiling_bytes > 0 and not 0 < self.maxmemory_bytes <= self.ceiling_bytes
        cdef int64_t excess_bytes = self._excess_bytes()
        self.limit_bytes = self.ceiling_bytes if by_ceiling else self.maxmemory_bytes
        self._backlog_bytes = max(self._backlog_bytes + self._excess_bytes() - excess_bytes, 0)
        self.policy = self.named_policy if self.maxmemory_bytes > 0 else EVICT_NOTHING
        self.value_bytes_max = <uint64_t> max(self.limit_bytes - self.limit_bytes // OVERHEAD_PARTS, <int64_t> GUARDED_BYTES_MIN)
        if self.limit_bytes == 0:
            self.value_bytes_max = INT64_MAX
        self.guards = self.limit_bytes > 0 or self.has_quotas
        self.refusal = b"OOM command not allowed when used memory > '%b'." % (b"memory-limit" if by_ceiling else b"maxmemory")
        if self.policy != EVICT_NOTHING:
            self.refusal += ADVICE.get(self.policy_name, b"")
        if self.keyspace.compressor is not None:
            self.keyspace.compressor.set_limit(self.limit_bytes, self.evicts)

    def _choose_heat(self):
        # Without a limit nothing is evicted and the bits serve OBJECT IDLETIME.
        kind = self.heat_kind if self.maxmemory_bytes > 0 or self.has_quotas or self.heat_kind == HEAT_FREQUENCY else HEAT_CLOCK
        if kind == HEAT_CLOCK and self.keyspace.tier is not None and self.maxmemory_bytes > 0:
            kind = HEAT_TURNOVER  # values move to disk by their last use, and a second is too coarse for that
        heat_change(&self.keyspace.heat, kind, self.keyspace.total_count() == 0)

    def set_limit(self, int64_t limit_bytes):
        """Sets maxmemory, the limit for keys and values in bytes; 0: no limit."""
        require_open()
        if limit_bytes < 0:
            raise ValueError(f"maxmemory is {limit_bytes}, it must not be negative")
        self.maxmemory_bytes, self._left_bytes = limit_bytes, self.keyspace.wanted_bytes()
        self._choose_limit()
        self._choose_heat()

    def set_has_quotas(self, bint has_quotas):
        """Says whether a namespace has a quota, so that the policy is needed without maxmemory too."""
        require_open()
        self.has_quotas = has_quotas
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

    cdef bytes room_refusal(self, int64_t need_bytes):
        cdef int64_t free_bytes = self.held_bytes_max - <int64_t> self.keyspace.store.heap.held_bytes
        return self.too_large() if self.held_bytes_max and max(need_bytes, <int64_t> 0) + SMALL_WRITE_BYTES > free_bytes else None

    cdef bytes size_refusal(self, int64_t size_bytes, int64_t grown_bytes, int64_t held_bytes):
        cdef Keyspace keyspace = self.keyspace
        cdef int64_t lack_bytes
        if <uint64_t> size_bytes > self.value_bytes_max:
            return self.too_large()
        if grown_bytes <= GUARDED_BYTES_MIN or not self.volatile_only or self.maxmemory_bytes == 0:
            return None
        if keyspace.tier is not None and keyspace.tier.has_room():  # the other values can move to disk
            return None
        lack_bytes = <int64_t> keyspace.wanted_bytes() - held_bytes + grown_bytes - self.limit_bytes
        if keyspace.compressor is not None:
            lack_bytes -= <int64_t> keyspace.compressor.compressible_bytes
        lack_bytes -= evictable_bytes(keyspace, lack_bytes)
        if lack_bytes <= 0:
            return None
        return b"OOM command not allowed: the value does not fit into what the keys without a TTL leave (%d bytes)." % max(
            size_bytes - lack_bytes, <int64_t> 0
        )

    cdef bytes value_refusal(self, int database, Key *key, int64_t size_bytes, int64_t held_bytes):
        cdef Keyspace keyspace = self.keyspace
        cdef uint64_t *word = table_find(&keyspace.open_database(database).table[key.slot], key.hash, key.name)
        cdef int64_t grown_bytes = size_bytes - (0 if word == NULL else <int64_t> keyspace.entry_size_bytes(word_entry(word[0])))
        cdef bytes refusal
        if self._must_finish or grown_bytes <= 0:
            return None
        refusal = self.size_refusal(size_bytes, grown_bytes, held_bytes)
        if refusal is None and keyspace.namespaces is not None:
            refusal = keyspace.namespaces.value_refusal(database, key, size_bytes, grown_bytes, held_bytes)
        return refusal

    cdef int judge(self, int database, Key *key, int64_t size_bytes, int64_t held_bytes) except -1:
        cdef bytes refusal = self.value_refusal(database, key, size_bytes, held_bytes)
        if refusal is not None:
            raise DoesNotFit(refusal)
        return 0

    cdef void guard(self, bint must_finish) noexcept:
        cdef Heap *heap = self.keyspace.store.heap
        cdef int64_t room_bytes = INT64_MAX if must_finish else <int64_t> self.value_bytes_max
        heap.block_bytes_max = <uint64_t> room_bytes
        if self.held_bytes_max:
            room_bytes = min(room_bytes, self.held_bytes_max - <int64_t> heap.held_bytes)
        heap.used_bytes_max = heap.used_bytes + <uint64_t> room_bytes
        self.keyspace.guard, self._must_finish = <void *> self, must_finish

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
        self.victims = Victims(self, 0, self.keyspace.shown_count)
        if self.keyspace.namespaces is not None:
            self.keyspace.namespaces.policy_changed()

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
            return _step_of_copy(self) == SPILL_LATER
        if keyspace.tier is not None and keyspace.tier.is_overfull() and self.evicts and not keyspace.keeps_expired:
            for _count in range(INDEXED_EVICTIONS_PER_CALL):
                if not keyspace.tier.is_overfull() or not self.evict_one():
                    return False
            return True
        if not exceeds(keyspace.wanted_bytes(), self.limit_bytes):
            self.is_exhausted, self.is_behind, self._backlog_bytes = False, False, 0
            return False
        if not self.make_room():
            return False
        if keyspace.tier is not None and keyspace.used_bytes() >= used_bytes:  # the tier goes on when its disk has caught up
            return False
        return keyspace.wanted_bytes() > <uint64_t> self.limit_bytes

    cdef bint make_room(self) except -1:
        cdef Keyspace keyspace = self.keyspace
        cdef uint64_t used_bytes = keyspace.store.heap.used_bytes, wanted_bytes = keyspace.wanted_bytes()
        cdef uint64_t leap_bytes = max(self._left_bytes, <uint64_t> self.limit_bytes) + <uint64_t> self.limit_bytes // LEAP_PARTS
        cdef bint was_behind = self.is_behind
        cdef int64_t excess_bytes
        cdef Ending ending
        if keyspace.replica_mode:
            return _step_of_copy(self) != SPILL_IMPOSSIBLE
        self.is_behind, self._left_bytes = False, wanted_bytes
        if wanted_bytes > leap_bytes and self.policy != EVICT_NOTHING and not keyspace.keeps_expired and keyspace.tier is None:
            evict_giants(<Victims> self.victims, self)
            self._left_bytes = keyspace.wanted_bytes()
        ending = _step(self)
        self.is_exhausted = ending == EXHAUSTED
        if ending == HAS_ROOM:
            self._backlog_bytes = 0
            return True

        self._left_bytes = keyspace.wanted_bytes()
        excess_bytes = <int64_t> self._left_bytes - self.limit_bytes
        self._backlog_bytes = backlog_after_step(self._backlog_bytes, excess_bytes, <int64_t> (wanted_bytes - self._left_bytes))
        if ending == COMPRESSES:
            self.is_behind = excess_bytes > self._backlog_bytes + self.limit_bytes // COMPRESSING_PARTS
        elif ending == FREES and (self._left_bytes < wanted_bytes or keyspace.store.heap.used_bytes < used_bytes):
            self.is_behind = excess_bytes > self._backlog_bytes
        if not was_behind:
            self.behind_bytes = wanted_bytes
        return not self.is_exhausted

    cdef bint refuses_writes(self) noexcept:
        # Being above the limit is not enough: a full cache is there after most writes, and makes room in steps.
        return self.is_exhausted and exceeds(self.keyspace.wanted_bytes(), self.limit_bytes)

    cdef bint evict_one(self) except -1:
        """Deletes one entry; 0 when none is eligible."""
        if self.keyspace.namespaces is not None:
            return self.keyspace.namespaces.evict_one()
        return (<Victims> self.victims).evict_one(self)
