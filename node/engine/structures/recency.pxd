# Access statistics for eviction: the 24 recency bits of an entry's header, in one of four layouts.
#
#     HEAT_CLOCK     | time of the last access, in 1,024 ms (wraps after 199 days)     24 |
#     HEAT_TURNOVER  | tick of the last access                                         24 |
#     HEAT_FREQUENCY | minute of the last decay                16 | logarithmic counter 8 |
#     HEAT_QUEUE     | main 1 | uses 2 | tick when it joined its queue                  21 |
#
# CLOCK serves OBJECT IDLETIME under policies that ignore age. TURNOVER serves the lru policies, FREQUENCY the lfu policies and
# OBJECT FREQ (as in Redis), and QUEUE the s3fifo policies. After a policy change at run time, an entry's old bits are meaningless
# until its next access. Until then the entry counts as last used at the time of the change.
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from node.engine.memory.entry cimport Entry, entry_recency, entry_set_recency

cdef enum:
    HEAT_CLOCK = 0
    HEAT_FREQUENCY = 1
    HEAT_QUEUE = 2
    HEAT_TURNOVER = 3

# What a command does to an existing key.
cdef enum Use:
    USE_READ
    USE_WRITE  # a new value, or an edit
    USE_TTL  # a new TTL for the same value
    USE_UNCHANGED  # a write that changes nothing: SADD of a member, SETNX of a held lock

cdef enum:
    CHECKPOINTS_MAX = 512

# Maps ticks to time: `tick` is the first tick at time `clock`.
cdef struct Checkpoint:
    uint32_t clock
    uint32_t tick

cdef enum:
    QUEUE_MAIN = 0x800000
    QUEUE_USE = 0x200000  # the unit of the two-bit use counter
    QUEUE_USES = 0x600000
    QUEUE_TICKS = 0x1FFFFF
    FREQUENCY_NEW = 5  # a new entry's counter; above 0, so that a new entry is not at once the first to be evicted

cdef struct Heat:
    int kind
    bint only_writes  # the lrm policies: a use that changes nothing leaves the bits alone
    bint changed  # entries may have bits of another kind, from before `changed_clock`
    uint32_t changed_clock
    uint32_t clock  # now, in 1,024 ms
    uint32_t minute  # now, 16 bits
    uint32_t log_factor  # lfu-log-factor
    uint32_t decay_minutes  # lfu-decay-time; 0: no decay
    uint64_t random_state
    uint32_t tick  # advances once per 2**tick_shift new keys; in HEAT_TURNOVER also once per second
    uint32_t joins_in_tick
    int tick_shift
    # --- HEAT_TURNOVER ---
    Checkpoint checkpoints[CHECKPOINTS_MAX]  # older ones lie further apart
    int checkpoint_count
    # --- HEAT_QUEUE ---
    uint32_t fill_ticks  # for this long, writes to a new key are a part of filling it
    uint32_t *ghosts  # owned: fingerprint << 16 | tick, in sets of 4; NULL until something was evicted
    uint64_t ghost_sets  # a power of two
    int64_t ghost_life  # in joins: the number of evictable entries, in all databases, at the last eviction


cdef void heat_set_clock(Heat *heat, int64_t now_ms) noexcept nogil
cdef void heat_change(Heat *heat, int kind, bint empty) noexcept nogil  # `empty`: there are no entries yet
cdef void heat_free(Heat *heat) noexcept nogil
cdef void heat_touch_counter(Heat *heat, Entry *entry) noexcept nogil
cdef uint32_t heat_frequency(const Heat *heat, const Entry *entry) noexcept nogil  # after decay
# Initializes the bits of a new key's entry. live_count, the number of entries, sets the pace of the ticks.
cdef void heat_begin(Heat *heat, Entry *entry, uint64_t hash, int64_t live_count) noexcept nogil
cdef void heat_join(Heat *heat, Entry *entry, bint main) noexcept nogil  # enqueues the entry as the newest, with a use count of 0
cdef void heat_remember(Heat *heat, uint64_t hash, int64_t live_count) noexcept nogil  # records an evicted key as a ghost
cdef uint32_t heat_idle(const Heat *heat, const Entry *entry) noexcept nogil  # in 1,024 ms; CLOCK and TURNOVER
cdef void heat_set_idle(const Heat *heat, Entry *entry, uint32_t idle) noexcept nogil  # the inverse of heat_idle
cdef void heat_set_frequency(const Heat *heat, Entry *entry, uint32_t frequency) noexcept nogil
cdef uint32_t heat_age(const Heat *heat, const Entry *entry) noexcept nogil  # ticks since the entry joined its queue


# Only `note_use` (data/entries.pxd) calls this. Returns whether the policy counts the use.
cdef inline bint heat_use(Heat *heat, Entry *entry, Use use) noexcept nogil:
    cdef uint32_t bits
    if heat.kind == HEAT_QUEUE:
        bits = entry_recency(entry)
        # A TTL comes with a read or a write, which counts. By itself it only keeps a key in the main queue.
        if use == USE_TTL and bits & (QUEUE_MAIN | QUEUE_USES) != QUEUE_MAIN:
            return False
        if use != USE_READ and bits & QUEUE_USES == 0 and (heat.tick - bits) & QUEUE_TICKS <= heat.fill_ticks:
            return False
        if bits & QUEUE_USES != QUEUE_USES:
            entry_set_recency(entry, bits + QUEUE_USE)
    elif heat.only_writes and (use == USE_READ or use == USE_UNCHANGED):
        return False
    elif heat.kind == HEAT_FREQUENCY:
        heat_touch_counter(heat, entry)
    else:
        entry_set_recency(entry, heat.clock if heat.kind == HEAT_CLOCK else heat.tick)
    return True
