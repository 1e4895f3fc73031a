"""Limits how much RAM a new search index may fill with values that cannot move to disk.

When such values fill the RAM, the node must evict keys, however empty its disk is. A cold key frees only a few bytes, so that costs
most of the cache. The backfill of an index therefore asks here before it takes a value, and stops while an eighth of the RAM is left.

No counter knows how much can move. So a lap over all keys measures it, in steps. Half of the room that it finds is granted before the
next lap, because the index itself grows too.
"""

cimport cython

from node.engine.data.entries cimport SPILL_DONE, SPILL_IMPOSSIBLE, SPILL_LATER
from node.engine.memory.table cimport word_entry, word_is_cold
from node.engine.tiering.codec cimport movable_bytes
from node.engine.tiering.disk cimport monotonic_ms

cdef enum:
    RESERVE_PARTS = 8  # twice the floor below which the tier lets keys be evicted
    HAND_COUNT = 16
    SAMPLES_PER_STEP = 128
    VALID_MS_MIN = 1000
    PAUSE_MS_MAX = 5000  # between two steps of one measurement
    RESTS = 10  # a measurement holds this many times as long as it took


@cython.final
cdef class PinBudget:
    def __cinit__(self, Keyspace keyspace not None, Spiller spiller not None):
        self._keyspace, self._spiller = keyspace, spiller

    cdef int grant(self, int64_t wanted_bytes, int64_t limit_bytes) except -1:
        cdef int64_t usable_bytes = limit_bytes - limit_bytes // RESERVE_PARTS
        cdef bint is_measured = limit_bytes == self._limit_bytes and monotonic_ms() < self._valid_until_ms
        if limit_bytes > 0 and <int64_t> self._keyspace.wanted_bytes() + wanted_bytes > usable_bytes:
            if not is_measured or (self._granted_bytes > 0 and self._granted_bytes + wanted_bytes > self._room_bytes // 2):
                if not self._measure():
                    return SPILL_LATER
                self._limit_bytes, self._granted_bytes = limit_bytes, 0
                self._room_bytes = usable_bytes - (<int64_t> self._keyspace.wanted_bytes() - self._movable_bytes)
            if wanted_bytes > self._room_bytes:
                return SPILL_IMPOSSIBLE
        self._sampler = None
        self._granted_bytes += wanted_bytes
        return SPILL_DONE

    # Takes one step. 1: the measurement is complete.
    cdef bint _measure(self) except -1:
        cdef Keyspace keyspace = self._keyspace
        cdef KeySampler sampler = self._sampler
        cdef int index, count, _step
        if sampler is None or monotonic_ms() - self._stepped_ms > PAUSE_MS_MAX:  # or its index was dropped meanwhile
            sampler = self._sampler = KeySampler(keyspace, 0, 2 * keyspace.database_count, False, HAND_COUNT)
            self._seen_count = self._movable_bytes = 0
            self._began_ms = monotonic_ms()
        self._stepped_ms = monotonic_ms()
        for _step in range(SAMPLES_PER_STEP):
            count = sampler.take(0)
            for index in range(min(<int64_t> count, sampler.key_count - self._seen_count)):
                if not word_is_cold(sampler.found[index].word):
                    if self._spiller.may_move(keyspace, sampler.found[index].place, word_entry(sampler.found[index].word)):
                        self._movable_bytes += movable_bytes(word_entry(sampler.found[index].word))
            self._seen_count += count
            if self._seen_count >= sampler.key_count:
                self._sampler = None
                self._valid_until_ms = monotonic_ms() + max(RESTS * (monotonic_ms() - self._began_ms), <int64_t> VALID_MS_MIN)
                return True
        return False
