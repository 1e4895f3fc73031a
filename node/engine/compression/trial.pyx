"""Estimates what compression would gain, from a sample of the keys. It changes nothing.

The sizes come from many keys, and the ratio from fewer values. Those go through dictionaries of their own, which are made as the
real ones are, so only the later half of them counts.
"""

from libc.stdint cimport int64_t

from node.engine.compression.dictionaries cimport EXPANSION_MAX, PLAIN_PARTS, SHRINKS, Attempt, Dictionaries
from node.engine.compression.texts cimport TEXT_BYTES_MIN, is_candidate
from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.entry cimport Entry, entry_key, is_compressed
from node.engine.memory.table cimport word_entry
from node.engine.structures.compressed cimport compressed_plain_bytes

from node.engine.compression.zstd import load_zstd

cdef enum:
    HANDS = 16
    KEYS_MAX = 16384
    WORK_MAX = 3 << 20  # about 30 ms
    STEP_WORK = 16384
    KEY_WORK = 32


cdef class Trial:
    cdef Keyspace keyspace
    cdef KeySampler sampler
    cdef Dictionaries dictionaries
    cdef bint evicts
    cdef int64_t key_count
    cdef int64_t work
    # Sums over the sampled keys.
    cdef int64_t candidate_bytes
    cdef int64_t compressed_bytes  # the plain size of those that are compressed already
    cdef list tries  # after each tried value: the sums of the sizes before and after

    def __init__(self, Keyspace keyspace not None, int64_t limit_bytes, bint evicts):
        load_zstd()
        self.keyspace, self.evicts, self.tries = keyspace, evicts, [(0, 0)]
        self.sampler = KeySampler(keyspace, 0, keyspace.shown_count, False, HANDS)
        self.dictionaries = Dictionaries(keyspace, True)
        self.dictionaries.limit_bytes = limit_bytes or <int64_t> keyspace.wanted_bytes()

    def step(self):
        cdef int64_t end_work = self.work + STEP_WORK, left
        cdef int index, count
        require_open()
        while self.work < end_work:
            count = self.sampler.take(0)
            left = min(self.sampler.key_count, <int64_t> KEYS_MAX) - self.key_count
            if left <= 0:
                return False
            for index in range(min(<int64_t> count, left)):
                self._add(self.sampler.found[index].place, word_entry(self.sampler.found[index].word), end_work)
        return True

    cdef int _add(self, int place, Entry *entry, int64_t end_work) except -1:
        cdef int64_t before_bytes, after_bytes
        cdef Attempt attempt
        cdef Key key
        self.key_count += 1
        self.work += KEY_WORK
        if is_compressed(entry):
            self.compressed_bytes += compressed_plain_bytes(entry)
        if not is_candidate(self.keyspace, place, entry, TEXT_BYTES_MIN):
            return 0
        before_bytes = after_bytes = <int64_t> self.keyspace.entry_held_bytes(entry)
        self.candidate_bytes += before_bytes
        if self.work < min(end_work + STEP_WORK, <int64_t> WORK_MAX):  # a sample of large values would make the step long
            key = self.keyspace.locate(entry_key(entry))
            self.dictionaries.attempt(place, &key, entry, &attempt)
            self.work += attempt.work
            if attempt.verdict == SHRINKS:
                after_bytes = attempt.entry_bytes
            before_sum, after_sum = self.tries[len(self.tries) - 1]
            self.tries.append((before_sum + before_bytes, after_sum + after_bytes))
        return 0

    def factor(self):
        cdef double used_bytes = self.keyspace.wanted_bytes(), saved_bytes = self.keyspace.reclaim.compressed.saved_bytes
        cdef double scale = <double> self.sampler.key_count / max(self.key_count, <int64_t> 1)
        cdef double candidate_bytes = min(self.candidate_bytes * scale, used_bytes), saving_bytes, saving_share, factor
        (early_before, early_after), (before, after) = self.tries[(len(self.tries) - 1) // 2], self.tries[len(self.tries) - 1]
        saving_bytes = candidate_bytes * (1 - (after - early_after) / (before - early_before)) if before > 0 else 0
        if saving_bytes + saved_bytes <= 0 or used_bytes <= saving_bytes:
            return 1.0
        factor = (used_bytes + saved_bytes) / (used_bytes - saving_bytes)
        if self.evicts:  # the strings that stay plain save nothing
            saving_share = (saving_bytes + saved_bytes) / max(candidate_bytes + self.compressed_bytes * scale, saving_bytes + saved_bytes)
            factor *= 1 - saving_share / PLAIN_PARTS
        return min(max(factor, 1.0), <double> EXPANSION_MAX)
