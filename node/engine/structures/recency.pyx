"""Recency, frequency and queue positions in 24 bits.

S3-FIFO (Yang et al., SOSP 2023, "FIFO queues are all you need for cache eviction") keeps new keys in a
small queue. Only keys that are used again while there move on to the main queue, so a scan displaces just a
tenth of the cache. Keys evicted from the small queue are remembered as ghosts. If such a key is written
again, it goes straight into the main queue.

Many clients fill a key with several commands: field by field, or SET and then EXPIRE. Such a key has proved nothing yet, so
writes do not count until some more keys have come (the correlated reference period of 2Q: Johnson and Shasha, VLDB 1994).

Linked lists would cost two pointers per entry. Instead, the header records an entry's queue and the tick at which it joined.
The oldest entry is found by sampling, as Redis finds the least recently used. Measured on Zipf, scan and shifting
traces against libcachesim's lists, ten samples lose 0.1 to 0.3 points of hit ratio to exact S3-FIFO,
and gain 1 to 11 points over sampled LRU.

LRU records the last access in the same ticks (TURNOVER). Redis records seconds, which give no order in a cache that
replaces its contents in under a second. On 1,000 entries at 60,000 requests a second, Redis's LRU hits 16 % and
exact LRU hits 20 %.

The tick counts new keys, not time: a cache that turns over in 50 ms and one that takes a week both get 21
bits of useful order. It advances once in 2**tick_shift joins, so that 2**21 ticks are at least 32 turnovers;
when the cache grows, the pace changes but the order of the existing entries does not.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free
from libc.string cimport memmove

from node.engine.memory.entry cimport Entry, entry_recency, entry_set_recency

cdef enum:
    GHOST_WAYS = 4
    FILL_PARTS = 32  # of the keys: about a third of the small queue
    FILL_JOINS_MIN = 32
    FILL_JOINS_MAX = 1024


cdef enum:
    TICKS_24 = 0xFFFFFF
    CLOCK_HALF = 0x800000


cdef void heat_set_clock(Heat *heat, int64_t now_ms) noexcept nogil:
    cdef uint32_t clock = <uint32_t> ((now_ms >> 10) & 0xFFFFFF)
    if clock != heat.clock:
        heat.clock = clock
        if heat.kind == HEAT_TURNOVER:
            # A tick a second keeps OBJECT IDLETIME true when no new keys come.
            heat.tick = (heat.tick + 1) & TICKS_24
            _note_time(heat)
        if heat.changed and _since(heat, heat.changed_clock) > CLOCK_HALF:
            heat.changed = False  # clear the flag before the clock wraps around
    heat.minute = <uint32_t> ((now_ms // 60000) & 0xFFFF)


cdef inline uint32_t _since(const Heat *heat, uint32_t clock) noexcept nogil:
    return (heat.clock - clock) & 0xFFFFFF


cdef void heat_change(Heat *heat, int kind, bint empty) noexcept nogil:
    if heat.kind != kind:
        heat.kind = kind
        heat.changed = not empty
        heat.changed_clock = heat.clock
        if kind == HEAT_TURNOVER:
            _note_time(heat)


cdef inline uint32_t _ticks_since(const Heat *heat, int index) noexcept nogil:
    return (heat.tick - heat.checkpoints[index].tick) & TICKS_24


cdef void _drop_checkpoints(Heat *heat, int first, int count) noexcept nogil:
    heat.checkpoint_count -= count
    memmove(&heat.checkpoints[first], &heat.checkpoints[first + count], (heat.checkpoint_count - first) * sizeof(Checkpoint))


cdef void _note_time(Heat *heat) noexcept nogil:
    cdef int index, chosen = 1
    cdef double closeness, closest = 0
    for index in range(heat.checkpoint_count - 1, 0, -1):
        if _ticks_since(heat, index - 1) < _ticks_since(heat, index):  # the tick has wrapped around since the older ones
            _drop_checkpoints(heat, 0, index)
            break
    if heat.checkpoint_count == CHECKPOINTS_MAX:
        # Drop the one whose neighbours are closest in proportion to their age, so that all idle times have the same relative error.
        for index in range(1, CHECKPOINTS_MAX - 1):
            closeness = _since(heat, heat.checkpoints[index + 1].clock) / (_since(heat, heat.checkpoints[index - 1].clock) + 1.0)
            if closeness > closest:
                chosen, closest = index, closeness
        _drop_checkpoints(heat, chosen, 1)
    heat.checkpoints[heat.checkpoint_count].clock = heat.clock
    heat.checkpoints[heat.checkpoint_count].tick = heat.tick
    heat.checkpoint_count += 1


cdef uint32_t heat_idle(const Heat *heat, const Entry *entry) noexcept nogil:
    cdef uint32_t idle = _idle(heat, entry)
    return min(idle, _since(heat, heat.changed_clock)) if heat.changed else idle


cdef uint32_t _idle(const Heat *heat, const Entry *entry) noexcept nogil:
    cdef uint32_t age
    cdef int low = 0
    cdef int high = heat.checkpoint_count - 1
    cdef int middle
    if heat.kind != HEAT_TURNOVER:
        return _since(heat, entry_recency(entry))
    age = (heat.tick - entry_recency(entry)) & TICKS_24
    # Find the latest checkpoint at or before the access.
    while low < high:
        middle = (low + high + 1) // 2
        if _ticks_since(heat, middle) >= age:
            low = middle
        else:
            high = middle - 1
    if heat.checkpoint_count == 0:
        return 0
    return _since(heat, heat.checkpoints[low].clock)


cdef void heat_set_idle(const Heat *heat, Entry *entry, uint32_t idle) noexcept nogil:
    cdef int index
    cdef uint32_t tick
    if heat.kind == HEAT_CLOCK:
        entry_set_recency(entry, (heat.clock - idle) & 0xFFFFFF)
    elif heat.kind == HEAT_TURNOVER and heat.checkpoint_count > 0:
        tick = heat.checkpoints[0].tick
        for index in range(heat.checkpoint_count):
            if _since(heat, heat.checkpoints[index].clock) < idle:
                break
            tick = heat.checkpoints[index].tick
        entry_set_recency(entry, tick)


cdef void heat_set_frequency(const Heat *heat, Entry *entry, uint32_t frequency) noexcept nogil:
    if heat.kind == HEAT_FREQUENCY:
        entry_set_recency(entry, heat.minute << 8 | frequency)


cdef void heat_free(Heat *heat) noexcept nogil:
    free(heat.ghosts)
    heat.ghosts = NULL
    heat.ghost_sets = 0


cdef inline uint64_t _random(Heat *heat) noexcept nogil:
    heat.random_state ^= heat.random_state << 13
    heat.random_state ^= heat.random_state >> 7
    heat.random_state ^= heat.random_state << 17
    return heat.random_state


cdef uint32_t heat_frequency(const Heat *heat, const Entry *entry) noexcept nogil:
    cdef uint32_t bits = entry_recency(entry)
    cdef uint32_t counter = bits & 0xFF
    cdef uint32_t periods
    if heat.decay_minutes == 0:
        return counter
    periods = ((heat.minute - (bits >> 8)) & 0xFFFF) // heat.decay_minutes
    return 0 if periods > counter else counter - periods


cdef void heat_touch_counter(Heat *heat, Entry *entry) noexcept nogil:
    """Updates the Morris counter as Redis does: the higher the counter, the less likely an access increments it."""
    cdef uint32_t counter = heat_frequency(heat, entry)
    cdef uint64_t warmth = counter - FREQUENCY_NEW if counter > FREQUENCY_NEW else 0
    if counter < 255 and (_random(heat) >> 11) % (warmth * heat.log_factor + 1) == 0:
        counter += 1
    entry_set_recency(entry, heat.minute << 8 | counter)


cdef inline void _count_join(Heat *heat, uint32_t mask) noexcept nogil:
    heat.joins_in_tick += 1
    if heat.joins_in_tick >> heat.tick_shift:
        heat.joins_in_tick = 0
        heat.tick = (heat.tick + 1) & mask


cdef void heat_join(Heat *heat, Entry *entry, bint main) noexcept nogil:
    _count_join(heat, QUEUE_TICKS)
    entry_set_recency(entry, (QUEUE_MAIN if main else 0) | (heat.tick & QUEUE_TICKS))


cdef uint32_t heat_age(const Heat *heat, const Entry *entry) noexcept nogil:
    return (heat.tick - entry_recency(entry)) & QUEUE_TICKS


cdef inline void _keep_pace(Heat *heat, int64_t live_count) noexcept nogil:
    while live_count >> (heat.tick_shift + 16):
        heat.tick_shift += 1


cdef void heat_begin(Heat *heat, Entry *entry, uint64_t hash, int64_t live_count) noexcept nogil:
    cdef bint main = False
    if heat.kind == HEAT_CLOCK:
        entry_set_recency(entry, heat.clock)
    elif heat.kind == HEAT_FREQUENCY:
        entry_set_recency(entry, heat.minute << 8 | FREQUENCY_NEW)
    else:
        _keep_pace(heat, live_count)
        if heat.kind == HEAT_TURNOVER:
            _count_join(heat, TICKS_24)
            entry_set_recency(entry, heat.tick)
            return
        if heat.ghosts != NULL:
            main = _recall(heat, hash)
        heat.fill_ticks = <uint32_t> min(max(live_count // FILL_PARTS, <int64_t> FILL_JOINS_MIN), <int64_t> FILL_JOINS_MAX)
        heat.fill_ticks >>= heat.tick_shift
        heat_join(heat, entry, main)


# A ghost is one word: 16 bits of the hash and the low 16 bits of the tick. That is enough, because a ghost lives for one
# turnover, which is at most 65,536 ticks. 0 marks an empty slot.
cdef inline uint32_t *_ghost_set(Heat *heat, uint64_t hash) noexcept nogil:
    return &heat.ghosts[((hash >> 14) & (heat.ghost_sets - 1)) * GHOST_WAYS]


cdef inline uint32_t _ghost_mark(uint64_t hash) noexcept nogil:
    return <uint32_t> (hash >> 48) | 1


cdef bint _recall(Heat *heat, uint64_t hash) noexcept nogil:
    cdef uint32_t *ways = _ghost_set(heat, hash)
    cdef uint32_t age
    cdef int way
    for way in range(GHOST_WAYS):
        if ways[way] >> 16 == _ghost_mark(hash):
            age = (heat.tick - ways[way]) & 0xFFFF
            ways[way] = 0
            return <uint64_t> age << heat.tick_shift <= <uint64_t> heat.ghost_life
    return False


cdef void heat_remember(Heat *heat, uint64_t hash, int64_t live_count) noexcept nogil:
    cdef uint32_t *ways
    cdef uint32_t age
    cdef uint32_t oldest = 0
    cdef int way
    cdef int chosen = 0
    cdef uint64_t sets = 16
    heat.ghost_life = live_count
    _keep_pace(heat, live_count)
    if heat.ghosts == NULL or heat.ghost_sets * GHOST_WAYS < <uint64_t> live_count // 2:
        while sets * GHOST_WAYS < <uint64_t> live_count:
            sets *= 2
        heat_free(heat)
        heat.ghosts = <uint32_t *> calloc(sets * GHOST_WAYS, sizeof(uint32_t))
        if heat.ghosts == NULL:
            return  # eviction still works without ghosts, at a lower hit ratio
        heat.ghost_sets = sets
    ways = _ghost_set(heat, hash)
    for way in range(GHOST_WAYS):
        if ways[way] == 0:
            chosen = way
            break
        age = (heat.tick - ways[way]) & 0xFFFF
        if age >= oldest:
            oldest = age
            chosen = way
    ways[chosen] = _ghost_mark(hash) << 16 | (heat.tick & 0xFFFF)
