"""Plays the events of the sampled keys in the miniatures, and counts where their outcomes differ from the real ones.

Clients react to the real cache, so their writes are corrected as for a cache-aside client. A miniature that misses where the real
cache hits gets the key at once, with its last TTL. One that hits where the real cache misses is spared the commands that fill
the key, a DEL before them too. A key therefore has an expiry of its own in each cache. A new TTL brings no key back.

The rate only falls, since a key that joined the sample later would have no history. It falls when the sample spends more
instructions than it has earned, when it is larger than needed, and to make room for records. A record outlives its key, to tell the
reason of a later miss.
"""

from cpython.bytes cimport PyBytes_AS_STRING
from libc.stdint cimport UINT32_MAX, uint16_t
from libc.stdlib cimport calloc, free
from libc.string cimport strcmp

from node.engine.data.entries cimport EXPIRY_NONE, GONE_EVICTED, GONE_EXPIRED
from node.engine.data.evictor cimport Evictor
from node.engine.forecast.miniatures cimport SAMPLED_KEYS_MIN
from node.engine.forecast.records cimport ALL_SIZES, NEVER, REAL, Record, find_record, holds, rank_at, record_at
from node.engine.memory.checkpoints cimport progress
from node.engine.memory.entry cimport entry_expiry_ms
from node.engine.requests.registry cimport KEY_READ, Command
from node.engine.requests.replies cimport Replies
from node.engine.structures.recency cimport USE_READ, USE_UNCHANGED, USE_WRITE

cdef enum:
    TICK_SHIFT = 4  # a tick has 16 ms, so NEVER is a year away
    FILL_TICKS = 64  # a write that follows a miss, or another such write, within this time is a part of filling the key
    BUDGET_BYTES_MIN = 1 << 20
    BUDGET_PARTS = 100  # of maxmemory
    AMPLE_KEYS = 4096  # with more present keys, the rate falls to CHEAP_BELOW, because they overflow the processor's cache
    CHEAP_BELOW = 1 << 26
    HISTORY_PARTS = 24  # the rate falls until present keys have this part of the records; then the oldest records go instead
    THINNED_PARTS = 16  # the rate falls by this part at a time
    ACCURATE_KEYS = 96  # with maxmemory, the sample keeps this many present keys whatever they cost
    # A sampled key stands for many. A giant one would fill a miniature alone, so it counts with at most a part of it.
    GIANT_BYTES_MIN = 1 << 18
    GIANT_PARTS = 16

# The budget of instructions. Those that are spent were counted with callgrind.
cdef enum:
    SPENT_PER_EVENT = 200
    EARNED_PER_ACCESS = 28  # to any key; 2 % of a pipelined GET without sockets
    EARNED_PER_MS = 3_000  # about 0.1 % of a core, so that a quiet node keeps a large sample
    CREDIT_MAX = 32_000_000
    SETTLED_TOGETHER = 1_000_000

# Record.history: what has happened since the real cache got the key.
cdef enum:
    WAS_READ
    NEVER_READ
    UNKNOWN  # the key is older than its record


cdef inline uint32_t _tick_of(KeySample sample, int64_t when_ms) noexcept:
    return <uint32_t> min(max(when_ms - sample.began_ms, <int64_t> 0) >> TICK_SHIFT, <int64_t> NEVER - 1)


cdef inline uint32_t _now(KeySample sample) noexcept:
    return _tick_of(sample, sample.keyspace.now_ms)


cdef inline int _namespace_of(KeySample sample, int database, const Key *key) noexcept:
    return 0 if sample.namespaces is None else sample.keyspace.namespaces.number_of(database, key)


cdef inline uint32_t _size_bytes(KeySample sample, Entry *entry) noexcept:
    cdef uint64_t size_bytes = sample.keyspace.entry_size_bytes(entry) + sizeof(uint64_t)
    if size_bytes > GIANT_BYTES_MIN:
        size_bytes = min(size_bytes, GIANT_BYTES_MIN + <uint64_t> (sample.base_bytes() / sample.weight) // GIANT_PARTS)
    return <uint32_t> min(size_bytes, <uint64_t> UINT32_MAX)


cdef inline void _count_present(KeySample sample, const Record *record, int64_t grown_bytes) noexcept:
    sample.outcomes[record.namespace].present_bytes += grown_bytes
    if record.history == NEVER_READ:
        sample.outcomes[record.namespace].unread_bytes += grown_bytes


# --- keys that leave ---------------------------------------------------------------------------------------

cdef void _remove_real(KeySample sample, Record *record, int reason) noexcept:
    _count_present(sample, record, -<int64_t> record.size_bytes)
    sample.present_count -= 1
    sample.remove(record, REAL)
    record.reason, record.spared = reason, 0


# Removes the key from the caches where its expiry is below `end`. Returns the earliest expiry that is left.
cdef uint32_t _remove_before(KeySample sample, Record *record, uint32_t end, int reason) noexcept:
    cdef uint32_t earliest = NEVER
    cdef int cache
    for cache in range(REAL + 1):
        if not holds(record, cache):
            continue
        if record.expiry[cache] >= end:
            earliest = min(earliest, record.expiry[cache])
        elif cache == REAL:
            _remove_real(sample, record, reason)
        else:
            sample.remove(record, cache)
    return earliest


# No memory would have kept an evicted key beyond its expiry.
cdef inline int _reason_of(KeySample sample, const Record *record) noexcept:
    return <int> MISS_EXPIRED if record.reason == MISS_EVICTED and record.expiry[<int> REAL] < _now(sample) else record.reason


cdef void _delete(KeySample sample, Record *record) noexcept:
    _remove_before(sample, record, UINT32_MAX, MISS_DELETED)
    if _reason_of(sample, record) == MISS_EVICTED:
        record.reason = MISS_DELETED


cdef void _expire_first(KeySample sample) noexcept:
    cdef Record *record = record_at(sample, &sample.expiring, 1)
    cdef uint32_t earliest = _remove_before(sample, record, _now(sample), MISS_EXPIRED)
    if earliest != NEVER:
        sample.rank(&sample.expiring, record, earliest)
    elif record.holders != 0:
        sample.unrank(&sample.expiring, record)


cdef inline void _expire_due(KeySample sample) noexcept:
    while sample.expiring.count > 0 and rank_at(&sample.expiring, 1) < _now(sample):
        _expire_first(sample)


cdef void _forget(KeySample sample, Record *record) noexcept:
    _delete(sample, record)
    sample.unrank(&sample.absent, record)
    sample.outcomes[record.namespace].record_count -= 1
    sample.give(record)


cdef void _set_rate(KeySample sample, uint64_t sampled_below) noexcept:
    cdef int number
    sample.sampled_below = sample.keyspace.forecast.sampled_below = sampled_below
    sample.weight = (UINT32_MAX + 1.0) / max(sampled_below, <uint64_t> 1)
    sample.keyspace.choose_reported()
    for number in range(1, sample.touched_count + 1):
        if sample.records[number].is_taken and <uint32_t> sample.records[number].hash >= sampled_below:
            _forget(sample, &sample.records[number])


cdef void _thin(KeySample sample) noexcept:
    _set_rate(sample, sample.sampled_below * (THINNED_PARTS - 1) // THINNED_PARTS)


cdef void _settle_cost(KeySample sample) noexcept:
    cdef int64_t accesses = sample.keyspace.hits + sample.keyspace.misses + <int64_t> sample.keyspace.changes
    cdef int64_t earned = max(accesses - sample.credited_accesses, <int64_t> 0) * EARNED_PER_ACCESS  # RESETSTAT lowers the counts
    earned += max(sample.keyspace.now_ms - sample.credited_ms, <int64_t> 0) * EARNED_PER_MS
    sample.credit_instructions = min(sample.credit_instructions + earned - sample.spent_instructions, <int64_t> CREDIT_MAX)
    sample.spent_instructions, sample.credited_accesses, sample.credited_ms = 0, accesses, sample.keyspace.now_ms
    if sample.credit_instructions < 0:
        sample.credit_instructions = 0
        if sample.present_count >= (<int> ACCURATE_KEYS if sample.maxmemory_bytes else <int> SAMPLED_KEYS_MIN):
            _thin(sample)


# The last step of a read or write. It may free any record.
cdef inline void _pay(KeySample sample) noexcept:
    sample.spent_instructions += SPENT_PER_EVENT
    if sample.spent_instructions >= SETTLED_TOGETHER:
        _settle_cost(sample)


# --- keys that come ----------------------------------------------------------------------------------------

# NULL: the rate has fallen, and the key is not sampled any more.
cdef Record *_new_record(KeySample sample, int database, const Key *key) noexcept:
    cdef Record *record
    while sample.count == sample.count_max or (sample.present_count > AMPLE_KEYS and sample.sampled_below > CHEAP_BELOW):
        if sample.absent.count > 0 and sample.present_count * HISTORY_PARTS <= sample.count_max:
            _forget(sample, record_at(sample, &sample.absent, 1))
        else:
            _thin(sample)
    if <uint32_t> key.hash >= sample.sampled_below:
        return NULL
    record = sample.take(database, key.hash)
    record.slot, record.namespace = <uint16_t> key.slot, <uint16_t> _namespace_of(sample, database, key)
    sample.outcomes[record.namespace].record_count += 1
    return record


# Gives the key to the miniatures that lack it, and lets all of them evict.
cdef void _fill(KeySample sample, Record *record, uint32_t expiry) noexcept:
    cdef int cache, lacking = ALL_SIZES & ~record.holders
    for cache in range(SIZE_COUNT):
        if lacking >> cache & 1:
            sample.insert(record, cache, expiry)
    sample.make_room(record, lacking)


# Copies the entry's size and expiry to all caches. `history` is for a key that the real cache has lacked.
cdef void _store(KeySample sample, Record *record, Entry *entry, int history) noexcept:
    cdef uint32_t expiry = <uint32_t> NEVER if entry_expiry_ms(entry) == EXPIRY_NONE else _tick_of(sample, entry_expiry_ms(entry))
    cdef uint32_t size_bytes = _size_bytes(sample, entry)
    cdef bint is_new = not holds(record, REAL), has_grown = size_bytes > record.size_bytes
    cdef int cache
    if is_new:
        record.history = history
        sample.present_count += 1
        sample.insert(record, REAL, expiry)
        _count_present(sample, record, record.size_bytes)
    if size_bytes != record.size_bytes:
        _count_present(sample, record, <int64_t> size_bytes - record.size_bytes)
        sample.resize(record, size_bytes)
    if is_new or expiry != record.expiry[<int> REAL]:
        record.ttl = expiry if expiry == NEVER else expiry - min(expiry, _now(sample))
        for cache in range(REAL + 1):
            if (record.holders & ~record.spared) >> cache & 1:
                sample.set_expiry(record, cache, expiry)
    if is_new:
        _fill(sample, record, expiry)
    elif has_grown:
        sample.make_room(record, 0)


# The record of a key that the real cache has, or NULL as from `_new_record`.
cdef Record *_adopt(KeySample sample, int database, const Key *key, Entry *entry) noexcept:
    cdef Record *record = find_record(sample, database, key.hash)
    if record == NULL:
        record = _new_record(sample, database, key)
    if record != NULL and not holds(record, REAL):
        record.written_at, record.spared = NEVER, 0
        sample.touch(record, 0)  # dates the LFU counters
        _store(sample, record, entry, UNKNOWN)
    return record


# --- reads -------------------------------------------------------------------------------------------------

cdef inline void _count_gain(Outcomes *outcomes, int caches, double gain) noexcept:
    cdef int cache
    for cache in range(SIZE_COUNT):
        if caches >> cache & 1:
            outcomes.gains[cache] += gain


cdef void _miss(KeySample sample, Record *record, bint is_repeated) noexcept:
    cdef Outcomes *outcomes = &sample.outcomes[record.namespace]
    if holds(record, REAL):  # it has expired within this tick, or a pause hides it
        if record.expiry[<int> REAL] <= _now(sample):
            _remove_before(sample, record, record.expiry[<int> REAL] + 1, MISS_EXPIRED)
        else:
            _delete(sample, record)
    outcomes.sampled_reads += 1
    outcomes.misses[_reason_of(sample, record)] += sample.weight
    _count_gain(outcomes, record.holders, sample.weight)
    record.spared, record.written_at = record.holders, _now(sample)
    if not is_repeated and not sample.keyspace.heat.only_writes:
        sample.touch(record, record.holders)


cdef inline uint32_t _renewed_expiry(KeySample sample, const Record *record) noexcept:
    return record.ttl if record.ttl == NEVER else min(_now(sample) + record.ttl, <uint32_t> NEVER - 1)


cdef inline void _note_read(KeySample sample, Record *record) noexcept:
    if record.history == NEVER_READ:
        sample.outcomes[record.namespace].unread_bytes -= record.size_bytes
    record.history = WAS_READ


# Whether the running write also tells its client about the key, as INCR, LPOP and a failed SETNX do.
cdef bint _write_reads(KeySample sample, const Record *record, Use use) noexcept:
    cdef Command command = None
    if progress.session != NULL:
        command = (<Replies> progress.session).command
    if command is None:
        return False
    if use == USE_UNCHANGED or command.get_keys is not None:  # a script may do anything, but first it fills the key
        return record.written_at != _now(sample)
    if command.key_run_count == 0 or not command.key_runs[0].access & KEY_READ:
        return False
    # Those two of memcached only need the permission to read.
    return strcmp(PyBytes_AS_STRING(command.word), "set") != 0 and strcmp(PyBytes_AS_STRING(command.word), "append") != 0


cdef inline void _hit(KeySample sample, Record *record, bint is_repeated) noexcept:
    cdef Outcomes *outcomes = &sample.outcomes[record.namespace]
    cdef int lacking = ALL_SIZES & ~record.holders
    sample.read_lacking = sample.read_lacking if is_repeated else 0
    record.spared = 0
    if record.history != UNKNOWN:  # else nothing tells which caches would have held it
        outcomes.sampled_reads += 1
        sample.read_lacking |= lacking
        if sample.read_lacking:
            _count_gain(outcomes, sample.read_lacking, -sample.weight)
    _note_read(sample, record)
    if lacking:
        _fill(sample, record, _renewed_expiry(sample, record))


cdef inline bint _is_filling(KeySample sample, const Record *record) noexcept:
    return record.spared != 0 and _now(sample) - record.written_at <= FILL_TICKS


cdef class KeySample(Miniatures):
    """It is valid for one policy, one maxmemory and one set of namespaces. `keyspace.forecast` must be set."""

    def __init__(self, Evictor evictor not None):
        Miniatures.__init__(self, evictor, max(evictor.maxmemory_bytes // BUDGET_PARTS, <int64_t> BUDGET_BYTES_MIN))
        self.outcomes = <Outcomes *> calloc(self.namespace_count, sizeof(Outcomes))
        if self.outcomes == NULL:
            raise MemoryError("no memory for the counts of the hit ratio forecast")
        self.held_bytes += self.namespace_count * sizeof(Outcomes)
        self.began_ms = self.credited_ms = self.keyspace.now_ms
        self.credit_instructions = CREDIT_MAX
        _set_rate(self, SAMPLED_BELOW_MAX)

    def __dealloc__(self):
        free(self.outcomes)

    cdef void read(self, int database, const Key *key, Entry *entry) noexcept:
        cdef Record *record = find_record(self, database, key.hash)
        cdef int64_t number = self.keyspace.hits + self.keyspace.misses
        cdef bint is_repeated = key.hash == self.read_hash and number == self.read_number + 1
        cdef Outcomes *outcomes
        self.read_hash, self.read_number = key.hash, number
        if entry == NULL:
            self.read_lacking = 0
        _expire_due(self)
        if entry != NULL:
            if record == NULL or not holds(record, REAL):
                record = _adopt(self, database, key, entry)
            if record != NULL:
                _hit(self, record, is_repeated)
        elif record != NULL:
            _miss(self, record, is_repeated)
        else:
            outcomes = &self.outcomes[_namespace_of(self, database, key)]
            outcomes.sampled_reads += 1
            outcomes.misses[<int> MISS_NEW] += self.weight
        _pay(self)

    cdef void used(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept:
        cdef Record *record = find_record(self, database, key.hash)
        if use != USE_READ:
            _expire_due(self)
        if record == NULL or not holds(record, REAL):
            record = NULL if use == USE_WRITE else _adopt(self, database, key, entry)  # `written` follows a write
            if record == NULL:
                return
        if use == USE_READ:
            _note_read(self, record)
            if counts:
                self.touch(record, record.holders & ~(self.read_lacking if key.hash == self.read_hash else 0))
            return
        if record.history == NEVER_READ and _write_reads(self, record, use):
            _note_read(self, record)
        if not _is_filling(self, record):
            record.spared = 0
        if counts:
            self.touch(record, record.holders & ~record.spared)
        if use == USE_WRITE and ALL_SIZES & ~record.holders:
            record.spared &= record.holders
            _fill(self, record, record.expiry[<int> REAL])

    cdef void written(self, int database, const Key *key, Entry *entry) noexcept:
        cdef Record *record = find_record(self, database, key.hash)
        _expire_due(self)
        if record == NULL:
            record = _new_record(self, database, key)
            if record == NULL:
                return
        record.spared &= record.holders
        if not holds(record, REAL):  # a use for the miniatures that still hold the key
            self.touch(record, record.holders & ~record.spared)
        record.written_at = _now(self)
        _store(self, record, entry, NEVER_READ)
        _pay(self)

    cdef void removed(self, int database, const Key *key, Entry *entry, int why) noexcept:
        cdef Record *record = find_record(self, database, key.hash)
        _expire_due(self)
        if record == NULL and entry != NULL:
            record = _adopt(self, database, key, entry)
        if record == NULL or (entry == NULL and _is_filling(self, record)):
            return
        if why != GONE_EVICTED and not (why == GONE_EXPIRED and self.keyspace.is_expired(entry)):  # also an invalidated tag
            _delete(self, record)
        elif why == GONE_EXPIRED:
            _remove_before(self, record, record.expiry[<int> REAL] + 1, MISS_EXPIRED)
        elif holds(record, REAL):
            _remove_real(self, record, MISS_EVICTED)
            if record.written_at <= _now(self):
                self.outcomes[record.namespace].evictions += self.weight
                self.outcomes[record.namespace].eviction_ages_s += self.weight * (_now(self) - record.written_at) * (1 << TICK_SHIFT) / 1000

    cdef void found(self, int database, const Key *key, Entry *entry) noexcept:
        if <uint32_t> key.hash < self.sampled_below:
            _adopt(self, database, key, entry)

    cdef void drop_marked(self, const uint8_t *databases, const uint8_t *slots) noexcept:
        cdef Record *record
        cdef int number
        _expire_due(self)
        for number in range(1, self.touched_count + 1):
            record = &self.records[number]
            if record.is_taken and slots[record.slot]:
                _forget(self, record)
            elif record.is_taken and databases[record.database]:
                _delete(self, record)

    cdef bint is_too_thin(self) noexcept:
        return self.sampled_below < SAMPLED_BELOW_MAX and self.present_count < SAMPLED_KEYS_MIN

    cdef bint is_clock_valid(self) noexcept:
        return self.began_ms <= self.keyspace.now_ms and _now(self) < NEVER // 2

    def problems(self):
        """Recounts the sums over the records, for DEBUG AUDIT."""
        cdef Record *record
        cdef int number, cache
        kept = [self.present_count, *[self.groups[0].used_bytes[cache] for cache in range(REAL + 1)], 0, 0]
        found = [0] * len(kept)
        for number in range(self.namespace_count):
            kept[REAL + 2] += self.outcomes[number].present_bytes
            kept[REAL + 3] += self.outcomes[number].unread_bytes
        for number in range(1, self.touched_count + 1):
            record = &self.records[number]
            for cache in range(REAL + 1 if record.is_taken else 0):
                found[1 + cache] += record.size_bytes * holds(record, cache)
            if record.is_taken and holds(record, REAL):
                found[0] += 1
                found[REAL + 2] += record.size_bytes
                found[REAL + 3] += record.size_bytes if record.history == NEVER_READ else 0
        return [] if kept == found else [f"the forecast's sums are {kept}, its records add up to {found}"]

    def outcomes_of(self, int namespace):
        """The namespace's Outcomes, as a dict."""
        if not 0 <= namespace < self.namespace_count:
            raise IndexError(f"namespace {namespace}: there are {self.namespace_count}")
        _expire_due(self)
        return self.outcomes[namespace]
