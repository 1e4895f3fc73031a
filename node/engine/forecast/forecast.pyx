"""Connects a sample of the keys to the keyspace, and replaces it when it has become invalid.

A replica has no sample: its primary's evictions and expiries all arrive as DEL. Nor has a node that loads its data. Keys that came
without a write are found by a walk in the background, because they take room even if no client ever asks for them.
"""

from cpython.bytearray cimport PyByteArray_AS_STRING
from cpython.set cimport PySet_GET_SIZE
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memset

from node.engine.data.entries cimport BaseForecast
from node.engine.data.keyspace cimport SLOT_COUNT, Key, Keyspace
from node.engine.forecast.key_sample cimport SAMPLED_BELOW_MAX, KeySample
from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.entry cimport Entry, entry_key
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch
from node.engine.requests.engine cimport Engine
from node.engine.structures.recency cimport USE_READ, Use

import logging

from node.engine.forecast.window import Counts, Figures, Window
from node.engine.namespaces.limits import DEFAULT

cdef enum:
    WALKED_PER_STEP = 256  # keys
    ALL_SLOTS = -1
    HOT_VOTES = 32  # a key that leads the sampled reads by this many is hot: only one in this many of its hits is played
    THIN_MS = 600_000  # a sample that stays too thin for this long is replaced

log = logging.getLogger("grapevine.node")


cdef class Forecast(BaseForecast):
    cdef Engine engine
    cdef Keyspace keyspace
    cdef KeySample sample  # None while the node is passive, or has had no memory for one
    cdef object window
    cdef tuple settings  # what the sample is valid for
    cdef object namespaces
    cdef bint is_passive
    cdef int64_t ample_ms  # when the sample was last not too thin
    cdef dict walks  # (database, slot or ALL_SLOTS) -> cursor
    # Many databases or slots go at once. They are marked, and one pass over the sample serves them all.
    cdef bint has_marks
    cdef bytearray changed_databases
    cdef uint8_t departed_slots[SLOT_COUNT]
    # A majority vote (Boyer and Moore) finds a key that has most of the sampled reads. It hits at every size.
    cdef uint64_t hot_key
    cdef int hot_votes
    cdef int skipped_hits_left

    def __init__(self, Engine engine not None):
        self.engine, self.keyspace = engine, engine.keyspace
        self.changed_databases = bytearray(self.keyspace.shown_count)

    # --- what the keyspace reports -----------------------------------------------------------------------

    cdef void read(self, int database, const Key *key, Entry *entry) noexcept:
        if key.hash + database == self.hot_key and self.skipped_hits_left > 0 and entry != NULL:
            self.skipped_hits_left -= 1
        else:
            self._play_read(database, key, entry)

    # A method of its own, so that a skipped hit saves no registers.
    cdef void _play_read(self, int database, const Key *key, Entry *entry) noexcept:
        if key.hash + database != self.hot_key:
            self.hot_votes -= 1
            if self.hot_votes <= 0:
                self.hot_key, self.hot_votes, self.skipped_hits_left = key.hash + database, 1, 0
        elif self.hot_votes < HOT_VOTES:
            self.hot_votes += 1
        elif entry != NULL:
            self.hot_votes, self.skipped_hits_left = 2 * HOT_VOTES, HOT_VOTES - 1
        if self._is_ready():
            self.sample.read(database, key, entry)

    cdef void used(self, int database, const Key *key, Entry *entry, Use use, bint counts) noexcept:
        if (key.hash + database != self.hot_key or self.skipped_hits_left == 0 or use != USE_READ) and self._is_ready():
            self.sample.used(database, key, entry, use, counts)

    cdef void written(self, int database, const Key *key, Entry *entry) noexcept:
        if self._is_ready():
            self.sample.written(database, key, entry)

    cdef void removed(self, int database, const Key *key, Entry *entry, int why) noexcept:
        if self._is_ready():
            self.sample.removed(database, key, entry, why)

    cdef void database_changes(self, int number) noexcept:
        self.has_marks = True
        PyByteArray_AS_STRING(self.changed_databases)[number] = True

    cdef int slot_shifted(self, int source, int target, uint32_t slot) except -1:
        if source < self.keyspace.shown_count:
            self.has_marks = self.departed_slots[slot] = True
        if target < self.keyspace.shown_count and self.sample is not None:
            self.walks[target, slot] = <uint64_t> slot << 32
        return 0

    # --- keeping the sample valid ------------------------------------------------------------------------

    # A database that changes its kind arrives in replica mode, piece by piece. A new sample after each would walk all keys again.
    cdef inline bint _is_passive(self) noexcept:
        return self.keyspace.replica_mode | self.engine.loading or (self.is_passive and PySet_GET_SIZE(self.engine.changing_databases) > 0)

    cdef inline bint _is_ready(self) noexcept:
        if self.has_marks or self.namespaces is not self.keyspace.namespaces or self.is_passive != self._is_passive():
            self.review()
        return self.sample is not None

    cdef void review(self) noexcept:
        self.namespaces, self.is_passive = self.keyspace.namespaces, self._is_passive()
        try:
            evictor = self.engine.evictor
            have_quotas = [each.quota_bytes > 0 for each in self._limits()]
            settings = (self.is_passive, self.namespaces, have_quotas, evictor.policy_name, evictor.maxmemory_bytes)
            if settings != self.settings:
                self.settings = settings
                self._start_afresh()
            if self.has_marks and self.sample is not None:
                self.sample.drop_marked(self.changed_databases, self.departed_slots)
                self._walk_later([number for number, changed in enumerate(self.changed_databases) if changed])
        except Exception:  # it must not fail the client's command
            self.sample = None
            log.exception("the hit ratio forecast has failed: it is off until hit-ratio-forecast is set to no and to yes again")
        if self.has_marks:
            self.has_marks = False
            memset(PyByteArray_AS_STRING(self.changed_databases), 0, self.keyspace.shown_count)
            memset(self.departed_slots, 0, SLOT_COUNT)

    cdef tuple _limits(self):
        return () if self.namespaces is None else self.namespaces.limits

    cdef int _start_afresh(self) except -1:
        self.sample, self.window, self.walks = None, None, {}
        self.ample_ms = self.keyspace.now_ms
        self.sampled_below = SAMPLED_BELOW_MAX  # also while passive, so that the first events of a new primary are noticed
        self.keyspace.choose_reported()
        if not self.is_passive:
            self.sample = KeySample(self.engine.evictor)
            self._walk_later(range(self.keyspace.shown_count))
            self._open_window()
        return 0

    cdef int _walk_later(self, object databases) except -1:
        for number in databases:
            if self.keyspace.count(number) > 0:
                self.walks[number, ALL_SLOTS] = 0
        return 0

    cdef int _walk_some(self) except -1:
        cdef Entry *found[GATHER_MAX]
        cdef int database, slot, walked = 0
        cdef uint32_t index, count
        cdef uint64_t cursor
        cdef Key key
        (database, slot), cursor = self.walks.popitem()
        while walked < WALKED_PER_STEP:
            key.slot = <uint32_t> (cursor >> 32)
            count = self.keyspace.walk(database, &cursor, found)
            for index in range(count):
                __builtin_prefetch(found[index])
            for index in range(count):
                key.name = entry_key(found[index])
                key.hash = hash_span(&self.keyspace.store.hash_key, key.name)
                self.sample.found(database, &key, found[index])
            if cursor == 0 or (slot != ALL_SLOTS and <int> (cursor >> 32) != slot):
                return 0
            walked += count + 1
        self.walks[database, slot] = cursor
        return 0

    def work_some(self):
        require_open()
        if self.sample is not None:
            if not self.sample.is_too_thin():
                self.ample_ms = self.keyspace.now_ms
            if self.keyspace.now_ms - self.ample_ms > THIN_MS or not self.sample.is_clock_valid():
                self.settings = None
        self.review()
        if self.sample is None:
            return False
        self.sample.compressible_share = 0
        if self.keyspace.compressor is not None and self.sample.maxmemory_bytes > 0:
            self.sample.compressible_share = self.keyspace.compressor.compressible_bytes / (self.sample.data_bytes() + 1.0)
        if self.keyspace.now_ms >= self.window.due_ms:
            self.window.advance(self.keyspace.now_ms, self._totals())
        if self.walks:
            self._walk_some()
        return bool(self.walks)

    # --- figures -----------------------------------------------------------------------------------------

    # The figures of each namespace, with counts since an arbitrary time.
    cdef dict _totals(self):
        if self.namespaces is None:
            real = {DEFAULT: {"hits": self.keyspace.hits, "misses": self.keyspace.misses, "bytes": self.sample.data_bytes()}}
            real[DEFAULT]["refusals"] = self.engine.errors_by_code.get(b"OOM", 0) + self.engine.event_counts["memcached_refusals"]
        else:
            real = self.namespaces.statistics()
        numbers = {each.name: number for number, each in enumerate(self._limits(), 1)} | {DEFAULT: 0}
        totals = {}
        for name, number in numbers.items():
            seen, exact = self.sample.outcomes_of(number), real[name]
            sampled = [seen[field] for field in ("sampled_reads", "evictions", "eviction_ages_s", "misses", "gains")]
            counts = Counts(exact["hits"], exact["misses"], exact["refusals"], *sampled)
            unread_bytes = exact["bytes"] * seen["unread_bytes"] // (seen["present_bytes"] or 1)
            estimated_bytes = int(seen["present_bytes"] * self.sample.weight)
            totals[name] = Figures(counts, seen["record_count"], exact["bytes"], unread_bytes, estimated_bytes)
        return totals

    cdef int _open_window(self) except -1:
        self.window = Window(self.keyspace.now_ms, self._totals())
        return 0

    def report(self):
        self.review()
        if self.sample is None:
            return None
        return self.window.report(self.keyspace.now_ms, self._totals(), self.sample.base_bytes())

    def problems(self):
        return [] if self.sample is None else self.sample.problems()

    def reset_statistics(self):
        if self._is_ready():
            self._open_window()

    @property
    def held_bytes(self):
        return 0 if self.sample is None else self.sample.held_bytes + self.window.held_bytes


def set_forecast(Engine engine not None, bint is_on):
    if not is_on:
        engine.keyspace.forecast = None
        engine.keyspace.choose_reported()
        return
    if engine.keyspace.forecast is None:
        engine.keyspace.forecast = Forecast(engine)
    (<Forecast> engine.keyspace.forecast).review()
