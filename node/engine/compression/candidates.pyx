"""Finds the values to compress next, and estimates how much is plain.

Where candidates are many, a sample of the keys has one. Where they are few, as among tiny keys, they come from a ring of the keys that
were last written or made plain. Only the others are searched for, in one lap over the keys. After that lap the ring has them all, and
nobody searches until it has lost some.

A value that a command needs plain again soon after its compression is hot: it is probably edited all the time. It is passed over for
the next few hundred compressions, unless a write would be refused for it.

Rejected: a queue of all plain values, which takes memory in proportion, and choosing the coldest values, which saves less than a sixth
of the work.
"""

cimport cython
from libc.string cimport memset

from node.engine.compression.dictionaries cimport AWAITS_DICTIONARY, PLAIN_PARTS, SHRINKS
from node.engine.compression.key_ring cimport is_noted, ring_add, ring_find, ring_remove, ring_take
from node.engine.compression.texts cimport IN_USE, obstacle, text_bytes
from node.engine.data.backlog cimport COMPRESSING_PARTS
from node.engine.data.key_sampler cimport Sampled
from node.engine.data.keyspace cimport Database
from node.engine.data.victims cimport word_by_hash
from node.engine.memory.entry cimport ENCODING_LARGE, ENCODING_OBJECT, entry_encoding, entry_key
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.table cimport word_entry, word_is_compressed

cdef enum:
    HANDS = 16
    SAMPLES_MAX = 6  # before the ring has its turn, if so many are likely to have a candidate
    SURVEY_KEYS = 4096  # the estimate is a mean over about this many sampled keys
    SURVEY_VALUES = 8  # or over as many as it takes to meet so many candidates: a few large ones can be most of the memory
    SURVEY_KEYS_MIN = 512
    STALE_PARTS = 16  # it begins anew if this part of the keys has changed since the last sample


cdef inline bint _is_hot(Candidates self, int place, uint64_t hash) noexcept:
    return self.hot_bytes > 0 and is_noted(&self._recent[hash % RECENT_KEYS], place, hash)


cdef inline void _cool(Candidates self, Noted *recent) noexcept:
    if recent.len_bytes > 0:
        ring_add(&self._ring, recent[0])
        self.hot_bytes -= recent.len_bytes
        recent.len_bytes = 0


cdef inline void _drop(Candidates self, int place, uint64_t hash) noexcept:
    cdef Noted *noted
    if _is_hot(self, place, hash):
        _cool(self, &self._recent[hash % RECENT_KEYS])
    noted = ring_find(&self._ring, place, hash)
    if noted != NULL:
        ring_remove(&self._ring, noted)


# A request or a reply holds a large value for a moment, and so does the command that stores it.
cdef inline bint _is_in_use(Candidates self, int place, Entry *entry) noexcept:
    if entry_encoding(entry) not in (ENCODING_LARGE, ENCODING_OBJECT):
        return False
    return obstacle(self._keyspace, place, entry, self._packer.len_bytes_min) == IN_USE


cdef inline bint _has_searched_all(Candidates self) noexcept:
    if self._ring.lost_bytes > self.limit_bytes // COMPRESSING_PARTS:
        self._ring.lost_bytes = self._fruitless_keys = 0
    return self._fruitless_keys > 2 * self._sampler.key_count + HANDS  # that includes a whole lap


cdef inline bint _is_stale(Candidates self) noexcept:
    return self._keyspace.changes - self._surveyed_changes > <uint64_t> (self._sampler.key_count // STALE_PARTS + HANDS)


cdef void _age_survey(Candidates self) noexcept:
    cdef double window = 0 if _is_stale(self) else self._sampler.key_count
    self._surveyed_changes = self._keyspace.changes
    if self._surveyed_values > SURVEY_VALUES:
        window = min(window, max(self._surveyed_keys * SURVEY_VALUES / self._surveyed_values, <double> SURVEY_KEYS))
    if self._surveyed_keys > window:
        self._surveyed_values *= window / self._surveyed_keys
        self._surveyed_bytes *= window / self._surveyed_keys
        self._surveyed_keys = window


# Takes a sample for the estimate. With `chooses`, it returns its first candidate that is not hot.
cdef Entry *_sample(Candidates self, bint chooses) except? NULL:
    cdef int index, count = self._sampler.take(0)
    cdef Sampled *sampled
    cdef Entry *chosen = NULL
    cdef Entry *entry
    cdef uint64_t hash
    _age_survey(self)
    self.work += HANDS * KEY_WORK
    self._surveyed_keys += count
    self._fruitless_keys += HANDS
    for index in range(count):
        sampled = &self._sampler.found[index]
        entry = word_entry(sampled.word)
        if word_is_compressed(sampled.word) or not self._packer.is_candidate(sampled.place, entry):
            continue
        self._surveyed_bytes += text_bytes(entry)
        self._surveyed_values += 1
        if not chooses and self._fruitless_keys == 0:
            continue
        hash = hash_span(&self._keyspace.store.hash_key, entry_key(entry))
        if _is_hot(self, sampled.place, hash):
            continue
        if chooses:
            chosen, self.place, chooses = entry, sampled.place, False
        elif ring_find(&self._ring, sampled.place, hash) == NULL:
            self._fruitless_keys = 0
    return chosen


cdef Entry *_oldest(Candidates self) noexcept:
    cdef Noted noted = ring_take(&self._ring)
    cdef Database *database = self._keyspace.databases[noted.place]
    cdef uint64_t *word = NULL if database == NULL else word_by_hash(&database.table[noted.slot], noted.hash, 0)
    self.work += KEY_WORK
    if word == NULL:
        return NULL
    if self._packer.is_candidate(noted.place, word_entry(word[0])):
        self.place = noted.place
        return word_entry(word[0])
    if _is_in_use(self, noted.place, word_entry(word[0])):
        self._ring.lost_bytes += noted.len_bytes
    return NULL


@cython.final
cdef class Candidates:
    def __init__(self, Packer packer not None):
        self._packer, self._keyspace = packer, packer.keyspace
        self._sampler = KeySampler(self._keyspace, 0, self._keyspace.database_count, False, HANDS)

    cdef void forget(self) noexcept:
        memset(&self._ring, 0, sizeof(KeyRing))
        memset(self._recent, 0, sizeof(self._recent))
        self._surveyed_keys = self._surveyed_values = self._surveyed_bytes = 0
        self._fruitless_keys = self.hot_bytes = 0

    cdef void written(self, int place, const Key *key, Entry *entry) noexcept:
        cdef Noted *recent = &self._recent[key.hash % RECENT_KEYS]
        if entry == NULL or not (self._packer.is_candidate(place, entry) or _is_in_use(self, place, entry)):
            _drop(self, place, key.hash)
        elif _is_hot(self, place, key.hash):
            self.hot_bytes += text_bytes(entry) - recent.len_bytes
            recent.len_bytes = text_bytes(entry)
            if self.hot_bytes * PLAIN_PARTS > self.limit_bytes:
                _cool(self, recent)
        else:
            ring_add(&self._ring, Noted(key.hash, place, key.slot, text_bytes(entry)))

    cdef bint unpacked(self, int place, const Key *key, Entry *entry, bint was_needed) noexcept:
        cdef Noted *recent = &self._recent[key.hash % RECENT_KEYS]
        if was_needed and recent.hash == key.hash and recent.len_bytes == 0:
            recent[0] = Noted(key.hash, place, key.slot, text_bytes(entry))
            self.hot_bytes += recent.len_bytes
        self.written(place, key, entry)
        return _is_hot(self, place, key.hash)

    cdef void tried(self, int place, uint64_t hash, int verdict) noexcept:
        _drop(self, place, hash)
        if verdict == SHRINKS:
            _cool(self, &self._recent[hash % RECENT_KEYS])
            self._recent[hash % RECENT_KEYS].hash = hash
        elif verdict == AWAITS_DICTIONARY:
            self._fruitless_keys = 0

    cdef Entry *next(self, bint takes_hot) except? NULL:
        cdef bint are_many = self._surveyed_values * HANDS * SAMPLES_MAX > self._surveyed_keys
        cdef Entry *entry
        cdef int index, _count
        for _count in range(0 if _has_searched_all(self) else SAMPLES_MAX if are_many else 1):
            entry = _sample(self, True)
            if entry != NULL:
                return entry
        if takes_hot and self.has_none(False):
            for index in range(RECENT_KEYS):
                _cool(self, &self._recent[index])
        return _oldest(self) if self._ring.len_bytes > 0 else NULL

    cdef bint has_none(self, bint takes_hot) noexcept:
        return self._ring.len_bytes == 0 and not (takes_hot and self.hot_bytes > 0) and _has_searched_all(self)

    cdef int survey(self) except -1:
        _sample(self, False)
        return 0

    cdef bint has_estimate(self) noexcept:
        if _has_searched_all(self):
            return True
        return self._surveyed_keys >= max(min(self._sampler.key_count, <int64_t> SURVEY_KEYS_MIN), <int64_t> 1) and not _is_stale(self)

    cdef double plain_bytes(self) noexcept:
        cdef double known_bytes = self._ring.len_bytes + self.hot_bytes
        if self._surveyed_keys == 0 or _has_searched_all(self):
            return known_bytes
        return max(self._surveyed_bytes * self._sampler.key_count / self._surveyed_keys, known_bytes)
