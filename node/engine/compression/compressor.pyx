"""Compresses values in place of evicting them, or of refusing writes.

Commands never see a compressed value (packer.pyx): `Entries.find` makes it plain again, and the commands that only read get a brief
copy. Snapshots get copies too, so files and replicas never see it either.

Above the limit, the compressor takes plain values (candidates.pyx), until they are down to an eighth of the limit. Then keys
are evicted. A compressed value that is soon read again stays plain, so the hot values gather in that eighth. A read never costs a
key: what it has added is made up for by compressing another value.

Work that saves nothing, a search or a failed try, is paid from a credit. Each saved byte adds much to it, and each written byte a
little. So where values do not shrink, the compressor rests, and tries just often enough to notice a change.
"""

cimport cython
from libc.stdint cimport int64_t, uint16_t, uint32_t, uint64_t

from node.engine.compression.candidates cimport KEY_WORK, Candidates
from node.engine.compression.dictionaries cimport EXPANSION_MAX, INCOMPRESSIBLE, PLAIN_PARTS, SHRINKS, Dictionaries
from node.engine.compression.packer cimport Packer, now_ns
from node.engine.compression.texts cimport TEXT_BYTES_MIN
from node.engine.data.backlog cimport COMPRESSING_PARTS
from node.engine.data.entries cimport (
    BEFORE_EVICTING, FOR_A_COPY, SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER, BaseCompressor, Urgency,
)
from node.engine.data.keyspace cimport Database, Key, Keyspace
from node.engine.memory.alloc cimport Heap
from node.engine.memory.checkpoints cimport progress, require_open
from node.engine.memory.entry cimport Entry, entry_compressed, entry_key, is_compressed
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.table cimport GATHER_MAX, table_find, word_entry
from node.engine.structures.compressed cimport CompressedCounts, compressed_saved_bytes, entry_saved_bytes

from node.engine.compression.trial import Trial
from node.engine.compression.zstd import load_zstd

# Work is counted in bytes of compressed text, of about 10 ns each.
cdef enum:
    STEP_WORK = 32768
    CATCHING_UP_STEPS = 128  # at once, where no writer can wait
    BACKGROUND_WORK = 32768
    WORK_NS = 10
    CREDIT_WORK_MAX = 1 << 20
    FAILURE_WORK = 768  # besides the try: where all values fail, a sample reads each of its entries
    CREDIT_PER_SAVED_BYTE = 32
    EXCESS_BYTES_PER_CREDIT = 128
    CREDITED_BYTES_MAX = 131072  # of the excess that one step finds

cdef enum:
    SURVEY_EVERY = 4  # steps, while the estimate says that too little is plain
    SURVEY_EVERY_IDLE = 32  # while it says that hardly anything is
    MANY_EVICTIONS = 8  # between two steps: the new values are far larger than most. Each eviction then adds a sample
    SURVEY_SAMPLES_MAX = 64
    KEPT_PLAIN_PARTS = 64  # of the other reads, for hot values that are too many for `read_keys`
    READ_KEYS_MIN = 64
    READ_KEYS_MAX = 16384
    VALUES_PER_READ_KEY = 512  # with more read keys, lukewarm values would crowd out the hot ones
    # Parts of the limit.
    BEHIND_PARTS = 16  # further above it, `keep_up` takes several steps
    REST_PARTS = 16  # the longest rest lasts until about this much was written
    FOLLOWED_PARTS = 8  # further below it, writes are not followed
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
    cdef Candidates candidates
    cdef int64_t limit_bytes
    cdef bint evicts
    cdef int64_t work  # of the running step
    cdef int64_t credit_work
    cdef int64_t left_bytes  # in use after the last `keep_up`
    cdef int64_t owed_bytes  # what values that became plain have added above the limit
    cdef uint64_t random_state
    cdef uint16_t read_keys[READ_KEYS_MAX]  # by the hash: the fingerprint of the last key whose compressed value was read
    cdef int64_t surveyed_evictions
    cdef uint32_t step_count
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
        self.candidates = Candidates(self.packer)
        self.random_state, self.trial_factor = keyspace.random_state, 1

    def detach(self):
        self._follow_writes(False)
        self.keyspace.compressor = None

    def set_limit(self, int64_t limit_bytes, bint evicts):
        if limit_bytes != self.limit_bytes:
            self.left_bytes, self.full_ms = <int64_t> self.keyspace.wanted_bytes(), 0
        self.limit_bytes = self.dictionaries.limit_bytes = self.candidates.limit_bytes = limit_bytes
        self.evicts = evicts

    # --- back to plain -----------------------------------------------------------------------------------

    cdef Entry *plain_copy(self, const Entry *entry) except NULL:
        return self.packer.plain_copy(entry)

    cdef inline bint _has_room(self) noexcept:
        return self.limit_bytes == 0 or <int64_t> self.keyspace.wanted_bytes() < self.limit_bytes - self.limit_bytes // ROOM_PARTS

    # Notes a read of a compressed value.
    cdef bint _is_read_often(self, const Key *key) noexcept:
        cdef uint64_t count = <uint64_t> min(READ_KEYS_MIN + self.counts.value_count // VALUES_PER_READ_KEY, <int64_t> READ_KEYS_MAX)
        cdef uint16_t *last = &self.read_keys[(key.hash >> 32) * count >> 32]
        if last[0] == <uint16_t> key.hash:
            last[0] = 0
            return True
        last[0] = <uint16_t> key.hash
        self.random_state = self.random_state * 6364136223846793005ULL + 1442695040888963407ULL  # Knuth's MMIX
        return (self.random_state >> 33) % KEPT_PLAIN_PARTS == 0

    # Whether a read of a compressed value leaves it plain. Not where the search for another value to compress has become long.
    cdef bint _keeps_plain(self, const Key *key) noexcept:
        if self._has_room() and not self.dictionaries.is_debug:
            return True
        if not self.is_on or not self._is_read_often(key):
            return False
        if self.limit_bytes == 0:
            return True
        if <int64_t> self.keyspace.wanted_bytes() > self.limit_bytes + self.limit_bytes // COMPRESSING_PARTS:
            return False
        return not self.candidates.has_estimate() or not self._is_hardly_any_plain()

    cdef Entry *read(self, int database, Key *key, Entry *entry, Entry **copy) except NULL:
        cdef Heap *heap = self.keyspace.store.heap
        cdef int64_t grown_bytes
        cdef Entry *twin
        if copy != NULL and not self._keeps_plain(key):
            copy[0] = self.packer.brief_copy(entry)
            return copy[0]
        grown_bytes = max(compressed_saved_bytes(entry), <int64_t> 0)
        twin = self.packer.unpack(database, key, entry)
        if heap.used_bytes_max != 0:  # the running write has not added this
            heap.used_bytes_max += <uint64_t> grown_bytes
        if self.follows_writes and self.candidates.unpacked(database, key, twin, copy == NULL) and self._is_hardly_any_plain():
            return twin  # only its own compression could make up for it, again and again
        self.owed_bytes = max(min(self.owed_bytes + grown_bytes, <int64_t> self.keyspace.wanted_bytes() - self.limit_bytes), <int64_t> 0)
        return twin

    # No value becomes plain where it would cost other keys their place.
    cdef bint _fits_plain(self, const Entry *entry) noexcept:
        cdef int64_t room_bytes = self.limit_bytes - <int64_t> self.keyspace.wanted_bytes()
        return self.limit_bytes == 0 or room_bytes >= compressed_saved_bytes(entry)

    # Makes values plain after compression was turned off. Returns whether there is more to do.
    cdef bint _decompress_some(self) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef uint32_t index
        cdef int64_t work = 0, value_count = self.counts.value_count
        cdef Key key
        while work < BACKGROUND_WORK:
            work += KEY_WORK
            for index in range(self.keyspace.walk(self.walked_place, &self.walked_cursor, found)):
                work += KEY_WORK
                if not is_compressed(found[index]):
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

    cdef int _compress(self, int place, Entry *entry) except -1:
        cdef uint64_t hash = hash_span(&self.keyspace.store.hash_key, entry_key(entry))
        cdef int verdict = self.packer.pack(place, entry)
        self.candidates.tried(place, hash, verdict)
        self.work += self.packer.work
        if verdict == SHRINKS:
            self.owed_bytes = max(self.owed_bytes - self.packer.saved_bytes, <int64_t> 0)
            self._add_credit(CREDIT_PER_SAVED_BYTE * self.packer.saved_bytes)
        elif verdict == INCOMPRESSIBLE:
            self._add_credit(-self.packer.work - FAILURE_WORK)
        return 0

    cdef inline void _add_credit(self, int64_t work) noexcept:
        cdef int64_t debt_max = self.limit_bytes // (REST_PARTS * EXCESS_BYTES_PER_CREDIT)
        self.credit_work = max(min(self.credit_work + work, <int64_t> CREDIT_WORK_MAX), -debt_max)

    cdef inline void _pay_for_search(self) noexcept:
        self._add_credit(-self.candidates.work)
        self.work += self.candidates.work
        self.candidates.work = 0

    cdef void _follow_writes(self, bint follows) noexcept:
        if follows != self.follows_writes:
            self.follows_writes, self.credit_work = follows, CREDIT_WORK_MAX
            self.candidates.forget()
            self.keyspace.choose_reported()

    cdef void written(self, int database, const Key *key, Entry *entry) noexcept:
        if 0 <= database < self.keyspace.database_count:
            self.candidates.written(database, key, entry)

    cdef inline bint _is_hardly_any_plain(self) noexcept:
        return (self.candidates.plain_bytes() - self.candidates.hot_bytes) * PLAIN_PARTS * PLAIN_PARTS <= self.limit_bytes

    cdef bint _goes_on(self, Urgency urgency) noexcept:
        if self.candidates.has_none(urgency != BEFORE_EVICTING):
            return False
        if urgency != FOR_A_COPY and self.owed_bytes == 0 and self.counts.saved_bytes >= (EXPANSION_MAX - 1) * self.limit_bytes:
            return False
        if urgency != BEFORE_EVICTING or self.owed_bytes > 0:
            return True
        return not self.candidates.has_estimate() or self.candidates.plain_bytes() * PLAIN_PARTS > self.limit_bytes

    # Whether it does nothing for lack of credit. It does not rest where that would cost a write, or a key for a read.
    cdef inline bint _rests(self, Urgency urgency, int64_t excess_bytes) noexcept:
        if self.credit_work > 0 or self.owed_bytes > 0:
            return False
        return urgency == BEFORE_EVICTING or (urgency == FOR_A_COPY and excess_bytes <= self.limit_bytes // COMPRESSING_PARTS)

    # Keeps the estimate current while it says that there is nothing to do.
    cdef int _survey(self, Urgency urgency) except -1:
        cdef int64_t evicted_count = <int64_t> self.keyspace.evicted - self.surveyed_evictions, left
        self.surveyed_evictions += evicted_count
        self.step_count += 1
        if evicted_count >= MANY_EVICTIONS:
            left = min(evicted_count, <int64_t> SURVEY_SAMPLES_MAX)
        else:
            left = self.step_count % (SURVEY_EVERY_IDLE if self._is_hardly_any_plain() else SURVEY_EVERY) == 0
        while left > 0 and self.credit_work > 0 and not self._goes_on(urgency):
            self.candidates.survey()
            self._pay_for_search()
            left -= 1
        return 0

    # Memory may stay above the target only as far as the values that are left promise to make up for it.
    cdef bint _is_promising(self, Urgency urgency, int64_t excess_bytes) noexcept:
        if excess_bytes <= max(self.limit_bytes // COMPRESSING_PARTS, self.owed_bytes):
            return True
        return self.credit_work > 0 and (urgency != BEFORE_EVICTING or excess_bytes <= self.candidates.plain_bytes())

    cdef int _step(self, int64_t target_bytes, Urgency urgency) except -1:
        cdef int64_t excess_bytes = <int64_t> self.keyspace.wanted_bytes() - target_bytes
        cdef Entry *entry
        self._survey(urgency)
        while excess_bytes > 0:
            if self._rests(urgency, excess_bytes) or not self._goes_on(urgency):
                self.owed_bytes, self.full_ms = 0, self.keyspace.now_ms
                return SPILL_IMPOSSIBLE
            if self.work >= STEP_WORK:
                return SPILL_LATER if self._is_promising(urgency, excess_bytes) else SPILL_IMPOSSIBLE
            entry = self.candidates.next(urgency != BEFORE_EVICTING)
            self._pay_for_search()
            if entry != NULL:
                self._compress(self.candidates.place, entry)
                excess_bytes = <int64_t> self.keyspace.wanted_bytes() - target_bytes
        self.owed_bytes = 0
        return SPILL_DONE

    cdef int make_room(self, int64_t target_bytes, Urgency urgency) except -1:
        cdef int64_t excess_bytes = <int64_t> self.keyspace.wanted_bytes() - target_bytes
        if not self.is_on or progress.halted:
            return SPILL_IMPOSSIBLE
        self._follow_writes(True)
        self._add_credit(1 + min(excess_bytes, <int64_t> CREDITED_BYTES_MAX) // EXCESS_BYTES_PER_CREDIT)
        self.work = 0
        if self._rests(urgency, excess_bytes):
            return SPILL_IMPOSSIBLE
        try:
            return self._step(target_bytes, urgency)
        except MemoryError:  # eviction needs none, and the caller goes on with it
            return SPILL_IMPOSSIBLE
        finally:
            progress.work_left -= WORK_NS * self.work  # the next checkpoint of a script or transaction counts it

    # A replica's stream, a script or a transaction cannot wait for room. Far above the limit, each command makes up for the last.
    cdef int keep_up(self, Urgency urgency) except -1:
        cdef int64_t allowed_bytes = max(self.left_bytes, self.limit_bytes + self.limit_bytes // BEHIND_PARTS), work = 0
        cdef int outcome = SPILL_DONE
        self.left_bytes = <int64_t> self.keyspace.wanted_bytes()
        while 0 < self.limit_bytes < self.left_bytes and work < CATCHING_UP_STEPS * STEP_WORK:
            outcome = self.make_room(self.limit_bytes, urgency)
            self.left_bytes = <int64_t> self.keyspace.wanted_bytes()
            work += self.work
            if outcome != SPILL_LATER or self.left_bytes <= allowed_bytes:
                break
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
        self._follow_writes(False)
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
        if self.limit_bytes == 0 or <int64_t> self.keyspace.wanted_bytes() < self.limit_bytes - self.limit_bytes // FOLLOWED_PARTS:
            self._follow_writes(False)
        if not self.is_on and self.counts.value_count == 0:
            self.detach()
            return False
        try:
            if not self.is_on:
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
    compressor._follow_writes(False)
    compressor.set_limit(limit_bytes, evicts)
