"""Chooses the values that move to disk, by the statistics of the eviction policy.

A sweep is one lap of a sampler over all keys (data/key_sampler.pyx). Most entries of a tiered node are cold, and the sweep skips them
by a bit in their words, without reading them. Of each 32 candidates, the coldest four move.

A sweep also measures the RAM that cannot move. Keys are evicted on the strength of that figure, so every doubt counts as movable: what
has come or moved since, and what the running sweep finds.

Rejected: measuring the movable bytes instead. Each write changes them.

The `volatile-*` policies limit only what is evicted: any value may move. A policy without statistics moves the least recently used.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, uint32_t

from node.engine.data.entries cimport SPILL_DONE, SPILL_IMPOSSIBLE
from node.engine.data.key_sampler cimport Sampled
from node.engine.memory.buf cimport buf_free, buf_reserve
from node.engine.memory.entry cimport (
    TYPE_HASH, TYPE_JSON, TYPE_STRING, ColdWord, entry_key, entry_recency, entry_set_recency, entry_string_bytes, entry_type,
)
from node.engine.memory.span cimport span_of
from node.engine.memory.table cimport __builtin_prefetch, table_find, word_entry, word_is_cold
from node.engine.structures.database cimport Database, database_forget_fields
from node.engine.structures.recency cimport (
    HEAT_CLOCK, HEAT_FREQUENCY, HEAT_QUEUE, QUEUE_USE, QUEUE_USES, Heat, heat_age, heat_frequency,
)
from node.engine.structures.tier_space cimport tier_retain
from node.engine.tiering.codec cimport can_move, cold_twin, encode, movable_bytes, replace_entry
from node.engine.tiering.value_log cimport BODY_AT

cdef enum:
    VALUE_BYTES_MIN = 64  # a cold entry is 12 bytes larger than the key alone, and its record 32 bytes larger than key and value
    CANDIDATES_PER_SPILL = 8
    SPILLED_BYTES_MAX = 256 << 10  # per sample, unless the first value is larger
    KEPT_BUFFER_BYTES = 256 << 10


cdef uint64_t _coldness(Heat *heat, const Entry *entry) noexcept:
    if heat.kind == HEAT_FREQUENCY:
        return 255 - heat_frequency(heat, entry)
    if heat.kind == HEAT_QUEUE:
        return <uint64_t> (QUEUE_USES - (entry_recency(entry) & QUEUE_USES)) << 8 | heat_age(heat, entry)
    return ((heat.clock if heat.kind == HEAT_CLOCK else heat.tick) - entry_recency(entry)) & 0xFFFFFF


cdef class Spiller:
    def __cinit__(self, Keyspace keyspace not None, ValueLog log not None):
        self._keyspace, self._log = keyspace, log
        self._sampler = KeySampler(keyspace, 0, 2 * keyspace.database_count, False, HAND_COUNT)
        self.value_bytes_min = VALUE_BYTES_MIN
        self.fixed_bytes = UNKNOWN_BYTES

    def __dealloc__(self):
        buf_free(&self._record)

    def set_any_size(self, bint any_size):
        self.value_bytes_min = 0 if any_size else VALUE_BYTES_MIN

    cdef bint may_move(self, Keyspace keyspace, int place, Entry *entry) noexcept:
        if not can_move(entry) or movable_bytes(entry) < self.value_bytes_min:
            return False
        if keyspace.indexer is None or (entry_type(entry) != TYPE_HASH and entry_type(entry) != TYPE_JSON):
            return True
        return place >= keyspace.database_count or not keyspace.indexer.covers(place, entry)

    cdef int spill_key(self, Keyspace keyspace, int place, Key *key) except -1:
        cdef Database *database = keyspace.databases[place]
        cdef uint64_t *word = table_find(&database.table[key.slot], key.hash, key.name)
        cdef Entry *entry = word_entry(word[0])
        cdef Entry *twin
        cdef Buf *record = &self._record
        cdef ColdWord cold = ColdWord(0, 0, <uint32_t> entry_string_bytes(entry) if entry_type(entry) == TYPE_STRING else 0)
        cdef int outcome = SPILL_DONE
        record.used_bytes = 0
        buf_reserve(record, BODY_AT)
        record.used_bytes = BODY_AT
        encode(record, entry)
        if self._log.find_copy(key.hash, span_of(record.data + BODY_AT, record.used_bytes - BODY_AT), &cold):
            self.reused_count += 1
        else:
            outcome = self._log.append(record, &cold, False)
        if record.cap_bytes > KEPT_BUFFER_BYTES:
            buf_free(record)
        if outcome != SPILL_DONE:
            return outcome
        twin = cold_twin(keyspace, entry, cold)
        tier_retain(self._log.space, &cold)
        self.spilled_count += 1
        self.spilled_bytes += cold.record_bytes
        self._moved_bytes += cold.record_bytes
        database_forget_fields(&keyspace.store, database, entry)
        replace_entry(keyspace, database, key, word, twin)
        return SPILL_DONE

    # --- choosing ----------------------------------------------------------------------------------------

    cdef bint is_at_floor(self, int64_t limit_bytes, int64_t floor_bytes) noexcept:
        cdef int64_t full_bytes = max(<int64_t> self._keyspace.wanted_bytes(), limit_bytes)
        if self.fixed_bytes == UNKNOWN_BYTES or max(full_bytes - self.fixed_bytes, self._moved_bytes) >= floor_bytes:
            return False
        return <double> self._swept_bytes * self._sampler.key_count <= 2.0 * floor_bytes * self._swept_count

    cdef void forget_sweep(self) noexcept:
        self.fixed_bytes = UNKNOWN_BYTES
        self._begin_sweep()

    cdef void _begin_sweep(self) noexcept:
        self._swept_count = self._swept_bytes = 0
        self._sampler.restart()

    cdef int sweep(self, int64_t key_count) except -1:
        cdef int64_t count, seen = 0
        self._sample_count = 0
        while self._sample_count < SAMPLE_COUNT and seen < key_count:
            if self._swept_count == 0:
                self._began_bytes = <int64_t> self._keyspace.wanted_bytes()
            count = self._sampler.take(0)
            key_count = min(key_count, self._sampler.key_count)
            count = max(min(count, self._sampler.key_count - self._swept_count), <int64_t> 0)  # no key counts twice in a sweep
            self._consider(<int> count)
            seen += count
            self._swept_count += count
            if self._swept_count >= self._sampler.key_count:
                self.fixed_bytes = max(min(self._began_bytes, <int64_t> self._keyspace.wanted_bytes()) - self._swept_bytes, <int64_t> 0)
                self._moved_bytes = 0
                self._begin_sweep()
        return self._sample_count

    # Adds the sampler's first keys to the candidates, if their values can move.
    cdef void _consider(self, int count) noexcept:
        cdef Keyspace keyspace = self._keyspace
        cdef Sampled *found = self._sampler.found
        cdef Entry *entry
        cdef int index, place
        for index in range(count):
            if not word_is_cold(found[index].word):
                __builtin_prefetch(word_entry(found[index].word))
        for index in range(count):
            entry, place = word_entry(found[index].word), found[index].place
            if word_is_cold(found[index].word) or not self.may_move(keyspace, place, entry):
                continue
            self._swept_bytes += movable_bytes(entry)
            # No client reads the databases of arriving slots, or the old copy during a full sync.
            self._sample[self._sample_count] = Candidate(
                entry, place, UINT64_MAX if place >= keyspace.shown_count else _coldness(&keyspace.heat, entry)
            )
            self._sample_count += 1

    cdef int spill_coldest(self) except -1:
        cdef int64_t began_bytes = self.spilled_bytes
        cdef int index, best, outcome, _round
        cdef Entry *entry
        cdef Key key
        cdef bint all_used = False
        for _round in range(max(self._sample_count // CANDIDATES_PER_SPILL, 1)):
            best = -1
            for index in range(self._sample_count):
                if self._sample[index].entry != NULL and (best < 0 or self._sample[index].coldness > self._sample[best].coldness):
                    best = index
            if best < 0 or self.spilled_bytes - began_bytes > SPILLED_BYTES_MAX:
                break
            entry = self._sample[best].entry
            for index in range(self._sample_count):  # a sweep that came full circle may have met it twice
                if self._sample[index].entry == entry:
                    self._sample[index].entry = NULL
            all_used = self._keyspace.heat.kind == HEAT_QUEUE and entry_recency(entry) & QUEUE_USES != 0
            key = self._keyspace.locate(entry_key(entry))
            outcome = self.spill_key(self._keyspace, self._sample[best].place, &key)
            if outcome != SPILL_DONE:
                if outcome == SPILL_IMPOSSIBLE and (self._log.write_error != 0 or self._log.blocks.is_capped):
                    _spill_unchanged(self)
                return outcome if _round == 0 else SPILL_DONE
        for index in range(self._sample_count if all_used else 0):  # S3-FIFO's counts fall as its queue goes round
            entry = self._sample[index].entry
            if entry != NULL and entry_recency(entry) & QUEUE_USES != 0:
                entry_set_recency(entry, entry_recency(entry) - QUEUE_USE)
        return SPILL_DONE

    # Returns 1 if a value has moved.
    cdef int spill_all(self) except -1:
        cdef int64_t spilled_count = self.spilled_count
        self._begin_sweep()  # only a whole sweep shows that no value is left
        while self.sweep(INT64_MAX) > 0 and self.spill_coldest() == SPILL_DONE:
            self._begin_sweep()
        return self.spilled_count > spilled_count


# While the disk takes no writes, only values whose old records still exist can move. Otherwise reads alone would fill the RAM.
cdef int _spill_unchanged(Spiller spiller) except -1:
    cdef Entry *entry
    cdef Key key
    cdef int index, later
    for index in range(spiller._sample_count):
        entry = spiller._sample[index].entry
        if entry != NULL:
            for later in range(index, spiller._sample_count):
                if spiller._sample[later].entry == entry:
                    spiller._sample[later].entry = NULL
            key = spiller._keyspace.locate(entry_key(entry))
            spiller.spill_key(spiller._keyspace, spiller._sample[index].place, &key)
    return 0
