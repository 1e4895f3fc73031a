"""Compresses strings in place of evicting them, or of refusing writes.

Commands never see a compressed value (packer.pyx): `Entries.find` makes it plain again, and the commands that only read get a brief
copy. Snapshots get copies too, so files and replicas never see it either.

Above the limit, the compressor takes the plain strings that a sampler meets, until they are down to an eighth of the limit. Then keys
are evicted. One in eight reads of a compressed value leaves it plain, so the hot values gather in that eighth. A read never costs a
key: what it has added is made up for by compressing another value.

The sampler also estimates the size of the plain strings. Rejected: a counter, which every write would pay for, and choosing the
coldest values, which saves less than a sixth of the work.
"""

cimport cython
from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.compression.dictionaries cimport EXPANSION_MAX, INCOMPRESSIBLE, PLAIN_PARTS, SHRINKS, Dictionaries
from node.engine.compression.packer cimport Packer, is_short_string, now_ns
from node.engine.compression.texts cimport TEXT_BYTES_MIN, text_bytes
from node.engine.data.entries cimport (
    BEFORE_EVICTING, FOR_A_COPY, SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER, BaseCompressor, Urgency,
)
from node.engine.data.key_sampler cimport KeySampler, Sampled
from node.engine.data.keyspace cimport Database, Key, Keyspace
from node.engine.memory.alloc cimport Heap
from node.engine.memory.checkpoints cimport progress, require_open
from node.engine.memory.entry cimport Entry, entry_compressed, entry_key, is_compressed
from node.engine.memory.table cimport GATHER_MAX, table_find, word_entry, word_is_compressed
from node.engine.structures.compressed cimport CompressedCounts, compressed_saved_bytes, entry_saved_bytes

from node.engine.compression.trial import Trial
from node.engine.compression.zstd import load_zstd

# Work is counted in bytes of compressed text, of about 10 ns each.
cdef enum:
    CALL_WORK = 98304
    EXTRA_WORK_MAX = 4 << 20  # to keep pace with a series of large writes
    EXTRA_WORK_PER_BYTE = 8  # that they have added
    BACKGROUND_WORK = 32768
    KEY_WORK = 24
    WORK_NS = 10

cdef enum:
    HANDS = 16
    SURVEY_KEYS = 4096  # the estimate is a mean over about this many sampled keys
    SURVEY_STRINGS = 8  # or over as many as it takes to meet so many strings: a few large ones can be most of the memory
    SURVEY_KEYS_MIN = 512
    SURVEY_EVERY = 4  # calls, while it says that too little is plain
    SURVEY_EVERY_IDLE = 32  # while it says that hardly anything is
    MANY_EVICTIONS = 8  # between two calls: the new values are far larger than most. Each eviction then adds a sample
    SURVEY_SAMPLES_MAX = 64
    STALE_PARTS = 16  # it begins anew if this part of the keys has changed since the last sample
    KEPT_PLAIN_PARTS = 8  # of the reads
    # Parts of the limit.
    SEARCH_PARTS = 256  # memory may exceed it by this much during a search for values
    BEHIND_PARTS = 16  # if the last call has left it further above, the next does extra work
    ROOM_PARTS = 32  # further below it, every read leaves its value plain
    TRIAL_MS = 60_000
    TRIAL_MS_MIN = 1000  # if the number of keys has changed by a quarter
    TIDY_MS = 100


@cython.final
cdef class Compressor(BaseCompressor):
    cdef readonly bint is_on
    cdef double trial_factor
    cdef int64_t full_ms  # when compression last gave way to eviction or refusal; 0: never at this limit
    cdef Keyspace keyspace
    cdef CompressedCounts *counts  # the keyspace's
    cdef Packer packer
    cdef Dictionaries dictionaries  # the packer's
    cdef KeySampler sampler
    cdef int64_t limit_bytes
    cdef bint evicts
    cdef int64_t work  # of the running call
    cdef int64_t left_bytes  # in use after the last call
    cdef int64_t owed_bytes  # what values that became plain have added above the limit
    cdef uint64_t random_state
    # The estimate of the plain strings.
    cdef double surveyed_keys
    cdef double surveyed_strings
    cdef double surveyed_bytes
    cdef int64_t surveyed_evictions
    cdef uint64_t surveyed_changes
    cdef uint32_t call_count
    cdef int64_t fruitless_keys  # sampled since a value was last compressed
    cdef int64_t futile_bytes  # in use when `keep_up` has searched all keys in vain; 0: a value has shrunk since
    # The walk that makes all values plain after compression was turned off.
    cdef int walked_place
    cdef uint64_t walked_cursor
    cdef tuple debugged_state
    cdef object trial
    cdef int64_t trial_ms
    cdef int64_t trial_key_count
    cdef uint64_t trial_changes
    cdef int64_t tidied_ms

    def __init__(self, Keyspace keyspace not None):
        load_zstd()
        self.keyspace, self.counts = keyspace, &keyspace.reclaim.compressed
        self.packer = Packer(keyspace)
        self.dictionaries = self.packer.dictionaries
        self.sampler = KeySampler(keyspace, 0, keyspace.database_count, False, HANDS)
        self.random_state, self.trial_factor = keyspace.random_state, 1

    def detach(self):
        self.keyspace.compressor = None

    def set_limit(self, int64_t limit_bytes, bint evicts):
        if limit_bytes != self.limit_bytes:
            self.left_bytes, self.full_ms, self.futile_bytes = <int64_t> self.keyspace.wanted_bytes(), 0, 0
        self.limit_bytes = self.dictionaries.limit_bytes = limit_bytes
        self.evicts = evicts

    def set_short_strings_only(self, bint is_on):
        self.packer.short_strings_only = is_on

    # --- back to plain -----------------------------------------------------------------------------------

    cdef Entry *plain_copy(self, const Entry *entry) except NULL:
        return self.packer.plain_copy(entry)

    cdef inline bint _has_room(self) noexcept:
        return self.limit_bytes == 0 or <int64_t> self.keyspace.wanted_bytes() < self.limit_bytes - self.limit_bytes // ROOM_PARTS

    # Whether a read of a compressed value leaves it plain. Not where the search for another value to compress has become long.
    cdef bint _keeps_plain(self) noexcept:
        if self._has_room() and not self.dictionaries.is_debug:
            return True
        self.random_state = self.random_state * 6364136223846793005ULL + 1442695040888963407ULL  # Knuth's MMIX
        if not self.is_on or (self.random_state >> 33) % KEPT_PLAIN_PARTS != 0:
            return False
        if self.limit_bytes == 0:
            return True
        if <int64_t> self.keyspace.wanted_bytes() > self.limit_bytes + self.limit_bytes // SEARCH_PARTS:
            return False
        return self.surveyed_keys == 0 or not self._is_hardly_any_plain()

    cdef Entry *read(self, int database, Key *key, Entry *entry, Entry **copy) except NULL:
        cdef Heap *heap = self.keyspace.store.heap
        cdef int64_t grown_bytes
        cdef Entry *twin
        if copy != NULL and not self._keeps_plain():
            copy[0] = self.packer.brief_copy(entry)
            return copy[0]
        grown_bytes = max(compressed_saved_bytes(entry), <int64_t> 0)
        twin = self.packer.unpack(database, key, entry)
        if heap.used_bytes_max != 0:  # the running write has not added this
            heap.used_bytes_max += <uint64_t> grown_bytes
        self.owed_bytes = min(self.owed_bytes + grown_bytes, <int64_t> self.keyspace.wanted_bytes() - self.limit_bytes)
        self.owed_bytes, self.fruitless_keys = max(self.owed_bytes, <int64_t> 0), 0
        return twin

    # Turned off, it stops where a value would cost other keys their place. For an older replica, they must give way.
    cdef bint _fits_plain(self, const Entry *entry) noexcept:
        cdef int64_t room_bytes = self.limit_bytes - <int64_t> self.keyspace.wanted_bytes()
        return self.limit_bytes == 0 or room_bytes >= (-self.limit_bytes // SEARCH_PARTS if self.is_on else compressed_saved_bytes(entry))

    # Makes the values plain that must not stay compressed. Returns whether there is more to do.
    cdef bint _decompress_some(self) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef uint32_t index
        cdef int64_t work = 0, value_count = self.counts.value_count
        cdef Key key
        while work < BACKGROUND_WORK:
            work += KEY_WORK
            for index in range(self.keyspace.walk(self.walked_place, &self.walked_cursor, found)):
                work += KEY_WORK
                if not is_compressed(found[index]) or (self.is_on and is_short_string(found[index])):
                    continue
                if not self._fits_plain(found[index]):
                    return self.counts.value_count < value_count
                work += entry_compressed(found[index]).len_bytes
                key = self.keyspace.locate(entry_key(found[index]))
                self.packer.unpack(self.walked_place, &key, found[index])
            if self.walked_cursor == 0:
                self.walked_place = (self.walked_place + 1) % self.keyspace.database_count
                if self.walked_place == 0:
                    return False
        return True

    # --- compressing -------------------------------------------------------------------------------------

    # Returns whether it has compressed the entry, or has come nearer to a dictionary for it.
    cdef bint _compress(self, int place, Entry *entry) except -1:
        cdef int verdict = self.packer.pack(place, entry)
        self.work += self.packer.work
        if verdict == SHRINKS:
            self.owed_bytes = max(self.owed_bytes - self.packer.saved_bytes, <int64_t> 0)
            self.futile_bytes = 0
        return verdict != INCOMPRESSIBLE

    # The estimated size of the strings that could be compressed.
    cdef inline double _plain_bytes(self) noexcept:
        return self.surveyed_bytes * self.sampler.key_count / self.surveyed_keys if self.surveyed_keys > 0 else 0

    cdef inline bint _is_hardly_any_plain(self) noexcept:
        return self._plain_bytes() * PLAIN_PARTS * PLAIN_PARTS <= self.limit_bytes

    cdef inline void _forget_survey(self) noexcept:
        self.surveyed_keys = self.surveyed_strings = self.surveyed_bytes = 0
        self.fruitless_keys = 0

    # Takes a sample for the estimate. With `compresses`, it tries its strings until one shrinks, and returns whether one has.
    cdef bint _sample(self, bint compresses) except -1:
        cdef int index, count = self.sampler.take(0)
        cdef Sampled *found = self.sampler.found
        cdef double window = self.sampler.key_count
        cdef uint32_t candidates = 0
        self.work += HANDS * KEY_WORK
        self.surveyed_changes = self.keyspace.changes
        if self.surveyed_strings > SURVEY_STRINGS:
            window = min(window, max(self.surveyed_keys * SURVEY_STRINGS / self.surveyed_strings, <double> SURVEY_KEYS))
        if self.surveyed_keys > window:
            self.surveyed_strings *= window / self.surveyed_keys
            self.surveyed_bytes *= window / self.surveyed_keys
            self.surveyed_keys = window
        self.surveyed_keys += count
        for index in range(count):
            if not word_is_compressed(found[index].word) and self.packer.is_candidate(found[index].place, word_entry(found[index].word)):
                self.surveyed_bytes += text_bytes(word_entry(found[index].word))
                self.surveyed_strings += 1
                candidates |= 1U << index
        if not compresses:
            return False
        self.fruitless_keys += HANDS
        for index in range(count):
            if candidates >> index & 1:
                if self._compress(found[index].place, word_entry(found[index].word)):
                    self.fruitless_keys = 0
                    return True
                if self.work >= CALL_WORK and candidates >> index > 1:  # the others have not had their turn
                    self.fruitless_keys = 0
                    break
        return False

    cdef inline bint _has_searched_all(self) noexcept:
        return self.fruitless_keys > 2 * self.sampler.key_count + HANDS  # that includes a whole lap

    cdef bint _goes_on(self, Urgency urgency) noexcept:
        if self._has_searched_all():
            return False
        if urgency != FOR_A_COPY and self.owed_bytes == 0 and self.counts.saved_bytes >= (EXPANSION_MAX - 1) * self.limit_bytes:
            return False
        if urgency != BEFORE_EVICTING or self.owed_bytes > 0:
            return True
        return self.surveyed_keys < min(self.sampler.key_count, <int64_t> SURVEY_KEYS_MIN) or (
            self._plain_bytes() * PLAIN_PARTS > self.limit_bytes
        )

    # Keeps the estimate current while it says that there is nothing to do.
    cdef int _survey(self, Urgency urgency) except -1:
        cdef int64_t evicted_count = <int64_t> self.keyspace.evicted - self.surveyed_evictions, left
        self.surveyed_evictions += evicted_count
        self.call_count += 1
        if self.keyspace.changes - self.surveyed_changes > <uint64_t> (self.sampler.key_count // STALE_PARTS + HANDS):
            self._forget_survey()
        if evicted_count >= MANY_EVICTIONS:
            left = min(evicted_count, <int64_t> SURVEY_SAMPLES_MAX)
        else:
            left = self.call_count % (SURVEY_EVERY_IDLE if self._is_hardly_any_plain() else SURVEY_EVERY) == 0
        while self.surveyed_keys == 0 or (left > 0 and not self._goes_on(urgency)):
            self._sample(False)
            if self._has_searched_all() and self._plain_bytes() > 0:
                self._forget_survey()
            left -= 1
            if self.surveyed_keys == 0:
                break
        return 0

    cdef int _make_room(self, int64_t target_bytes, Urgency urgency) except -1:
        cdef int64_t excess_bytes = <int64_t> self.keyspace.wanted_bytes() - target_bytes
        cdef int64_t behind_bytes = self.left_bytes - target_bytes, extra_work = 0
        cdef bint has_advanced = False
        if excess_bytes > behind_bytes > self.limit_bytes // BEHIND_PARTS:
            extra_work = min(EXTRA_WORK_PER_BYTE * (excess_bytes - behind_bytes), <int64_t> EXTRA_WORK_MAX)
        self._survey(urgency)
        while excess_bytes > 0:
            if not self._goes_on(urgency):
                self.owed_bytes, self.full_ms = 0, self.keyspace.now_ms
                return SPILL_IMPOSSIBLE
            if self.work >= CALL_WORK + (extra_work if excess_bytes > self.limit_bytes // BEHIND_PARTS else 0):
                # Memory may stay above the target only as far as the values that are left can make up for it.
                if excess_bytes <= max(self.limit_bytes // SEARCH_PARTS, self.owed_bytes):
                    return SPILL_LATER
                return SPILL_LATER if has_advanced and excess_bytes <= self._plain_bytes() else SPILL_IMPOSSIBLE
            has_advanced |= self._sample(True)
            excess_bytes = <int64_t> self.keyspace.wanted_bytes() - target_bytes
        self.owed_bytes = 0
        return SPILL_DONE

    cdef int make_room(self, int64_t target_bytes, Urgency urgency) except -1:
        if not self.is_on or progress.halted:
            return SPILL_IMPOSSIBLE
        self.work = 0
        try:
            return self._make_room(target_bytes, urgency)
        except MemoryError:  # eviction needs none, and the caller goes on with it
            return SPILL_IMPOSSIBLE
        finally:
            self.left_bytes = <int64_t> self.keyspace.wanted_bytes()
            progress.work_left -= WORK_NS * self.work  # the next checkpoint of a script or transaction counts it

    # A full node's replica or script is above the limit after most writes. If its values do not shrink, each would start a search.
    cdef int keep_up(self, Urgency urgency) except -1:
        cdef int64_t used_bytes = <int64_t> self.keyspace.wanted_bytes()
        cdef int outcome
        if self.limit_bytes == 0 or used_bytes <= self.limit_bytes:
            return SPILL_DONE
        self.futile_bytes = min(self.futile_bytes, used_bytes)
        if used_bytes <= self.futile_bytes + self.limit_bytes // SEARCH_PARTS:
            return SPILL_IMPOSSIBLE
        if self.futile_bytes > 0:
            self.futile_bytes = self.fruitless_keys = 0
        outcome = self.make_room(self.limit_bytes, urgency)
        if outcome == SPILL_IMPOSSIBLE and self._has_searched_all():
            self.futile_bytes = self.left_bytes
        return outcome

    # The new value goes first. A search would be long when nearly all others are compressed, as beside a replica's old copy.
    cdef int loaded(self, int database, Key *key) except -1:
        cdef Database *opened = self.keyspace.databases[database]
        cdef uint64_t *word
        if not self.is_on or opened == NULL or not 0 < self.limit_bytes < <int64_t> self.keyspace.wanted_bytes():
            return 0
        word = table_find(&opened.table[key.slot], key.hash, key.name)
        if word != NULL and self.packer.is_candidate(database, word_entry(word[0])):
            self._compress(database, word_entry(word[0]))
        self.keep_up(FOR_A_COPY)
        return 0

    cdef void database_changes(self, int number, int whole) noexcept:
        self.dictionaries.database_changes(number, whole)
        self.trial = None

    def compress_all(self):
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = 0
        cdef uint32_t index
        cdef int place
        if progress.halted or self.debugged_state == (self.keyspace.changes, self.counts.value_count):
            return
        for place in range(self.keyspace.database_count):
            while True:
                for index in range(self.keyspace.walk(place, &cursor, found)):
                    if self.packer.is_candidate(place, found[index]):
                        self._compress(place, found[index])
                if cursor == 0:
                    break
        self.debugged_state = (self.keyspace.changes, self.counts.value_count)

    # --- the background ----------------------------------------------------------------------------------

    cdef bint _is_trial_due(self) noexcept:
        cdef int64_t age_ms = self.keyspace.now_ms - self.trial_ms, key_count = self.keyspace.total_count()
        if self.limit_bytes == 0 or self.keyspace.changes == self.trial_changes or 0 <= age_ms < TRIAL_MS_MIN:
            return False
        return not 0 <= age_ms < TRIAL_MS or 4 * min(key_count, self.trial_key_count) < 3 * max(key_count, self.trial_key_count)

    def work_some(self):
        require_open()
        if not 0 <= self.keyspace.now_ms - self.tidied_ms < TIDY_MS:
            self.tidied_ms = self.keyspace.now_ms
            self.dictionaries.tidy()
        if not self.is_on and self.counts.value_count == 0:
            self.detach()
            return False
        try:
            if not self.is_on or (self.packer.short_strings_only and self.counts.saved_bytes > self.counts.short_saved_bytes):
                return self._decompress_some()
            return self._try_some()
        except MemoryError:  # both are tried again later
            self.trial = None
            return False

    cdef bint _try_some(self) except -1:
        cdef int64_t began_ns = now_ns()
        if self.trial is None:
            if not self._is_trial_due():
                return False
            self.trial_ms, self.trial_changes = self.keyspace.now_ms, self.keyspace.changes
            self.trial_key_count = self.keyspace.total_count()
            self.trial = Trial(self.keyspace, self.limit_bytes, self.evicts)
        if not self.trial.step():
            self.trial_factor, self.trial = self.trial.factor(), None
        self.packer.spent_ns += now_ns() - began_ns
        return self.trial is not None

    # --- figures -----------------------------------------------------------------------------------------

    @property
    def value_count(self):
        return self.counts.value_count

    @property
    def plain_bytes(self):
        return max(<int64_t> self.keyspace.wanted_bytes() + self.counts.saved_bytes, <int64_t> 0)

    @property
    def short_saved_bytes(self):
        return self.counts.short_saved_bytes

    @property
    def factor(self):
        cdef int64_t used_bytes = <int64_t> self.keyspace.wanted_bytes()
        if self.full_ms and self.keyspace.now_ms - self.full_ms < TRIAL_MS and not self._has_room():  # it needs no estimate
            return max(<double> (used_bytes + self.counts.saved_bytes) / max(used_bytes, <int64_t> 1), 1.0)
        return self.trial_factor

    @property
    def compressible_bytes(self):
        return max(<int64_t> self.keyspace.wanted_bytes() - int(self.plain_bytes / self.factor), 0) if self.is_on else 0

    def saved_in_slot(self, int database, uint32_t slot):
        cdef Entry *found[GATHER_MAX]
        cdef uint64_t cursor = <uint64_t> slot << 32
        cdef uint32_t index
        cdef int64_t total = 0
        self.keyspace.check_database(database)
        while self.keyspace.count_in_slot(database, slot) > 0:
            for index in range(self.keyspace.walk(database, &cursor, found)):
                total += entry_saved_bytes(found[index])
            if cursor == 0 or cursor >> 32 != slot:
                break
        return total

    def statistics(self):
        return {
            "values": self.counts.value_count,
            "saved_bytes": self.counts.saved_bytes,
            "dictionaries": self.dictionaries.count,
            "dictionary_bytes": self.dictionaries.held_bytes,
            "compressions": self.packer.compression_count,
            "decompressions": self.packer.decompression_count,
            "failures": self.packer.failure_count,
            "time_us": self.packer.spent_ns // 1000,
        }

    def reset_statistics(self):
        self.packer.compression_count = self.packer.decompression_count = self.packer.failure_count = self.packer.spent_ns = 0


def set_compression(Keyspace keyspace not None, bint is_on, int64_t limit_bytes, bint evicts, bint is_debug=False):
    cdef Compressor compressor = <Compressor> keyspace.compressor
    require_open()
    if is_on and keyspace.tier is not None:
        raise ValueError("a keyspace with tiering cannot compress")
    if compressor is None:
        if not is_on:
            return
        keyspace.compressor = compressor = Compressor(keyspace)
    compressor.is_on, compressor.dictionaries.is_debug = is_on, is_debug
    compressor.packer.len_bytes_min = 1 if is_debug else TEXT_BYTES_MIN
    compressor.trial = compressor.debugged_state = None
    compressor.set_limit(limit_bytes, evicts)
