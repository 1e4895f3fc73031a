"""Estimates what compression would gain, and what keeps it from gaining more. It changes nothing.

A survey of many keys gives the sizes. It sorts the values into groups by namespace, type and size, and chooses some of each group for
a try, because a few large values can be most of the memory. The tries go through dictionaries of their own, which are made as the real
ones are, so a group's first tries do not count.
"""

cimport cython
from libc.stdint cimport int64_t, uint64_t

from node.engine.compression.dictionaries cimport EXPANSION_MAX, PLAIN_PARTS, SHRINKS, TRY_WORK, Attempt, Dictionaries
from node.engine.compression.texts cimport (
    HAS_FAILED, HAS_FIELD_TTLS, IN_USE, IS_INDEXED, NO_OBSTACLE, OTHER_TYPE, TEXT_BYTES_MIN, TOO_LARGE, TOO_SMALL, Obstacle, is_candidate,
    obstacle,
)
from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Database, Key, Keyspace
from node.engine.memory.checkpoints cimport require_open
from node.engine.memory.entry cimport Entry, entry_key, entry_type, is_compressed
from node.engine.memory.span cimport span_bytes, span_of
from node.engine.memory.table cimport table_find, word_entry
from node.engine.structures.compressed cimport compressed_saved_bytes

from collections import Counter, deque

from node.engine.compression.zstd import load_zstd
from node.engine.namespaces.limits import DEFAULT

cdef enum:
    HANDS = 16
    KEYS_MAX = 16384
    WORK_MAX = 4 << 20  # about 40 ms
    THOROUGH_WORK_MAX = 24 << 20
    STEP_WORK = 16384
    KEY_WORK = 32
    GROUP_TRIES = 128  # beyond half of WORK_MAX, only the groups that have fewer get more
    GROUP_SIZE_RATIO = 8  # of its largest value to its smallest
    WARMING_PARTS = 3  # of a group's tries
    POOR_PARTS = 4  # a group that saves less than this part counts as incompressible

OBSTACLE_NAMES = {
    OTHER_TYPE: "other-type",
    TOO_SMALL: "too-small",
    TOO_LARGE: "too-large",
    HAS_FIELD_TTLS: "field-ttl",
    IS_INDEXED: "indexed",
    HAS_FAILED: "incompressible",
}


# Similar values. The sizes are sums over the surveyed keys.
@cython.final
cdef class _Group:
    cdef str namespace
    cdef int64_t candidate_bytes
    cdef int64_t compressed_bytes  # the plain size of those that are compressed already
    cdef int64_t saved_bytes  # by those
    cdef int chosen_count
    cdef int tried_count
    # Of the tries that count.
    cdef int64_t before_bytes
    cdef int64_t after_bytes


cdef int _size_class(int64_t size_bytes) noexcept:
    cdef int size_class = 0
    while size_bytes >= GROUP_SIZE_RATIO:
        size_bytes //= GROUP_SIZE_RATIO
        size_class += 1
    return size_class


cdef class Trial:
    cdef Keyspace keyspace
    cdef KeySampler sampler  # None after the survey
    cdef Dictionaries dictionaries
    cdef bint evicts
    cdef int64_t surveyed_count
    cdef double scale  # the keys that a surveyed one stands for
    cdef int64_t work_max
    cdef int64_t chosen_work
    cdef dict groups
    cdef dict obstacle_bytes
    cdef object chosen  # the group, database and name of each key that waits for its try

    def __init__(self, Keyspace keyspace not None, int64_t limit_bytes, bint evicts, bint is_thorough=False):
        load_zstd()
        self.keyspace, self.evicts, self.work_max = keyspace, evicts, THOROUGH_WORK_MAX if is_thorough else WORK_MAX
        self.groups, self.obstacle_bytes, self.chosen = {}, dict.fromkeys(OBSTACLE_NAMES, 0), deque()
        self.sampler = KeySampler(keyspace, 0, keyspace.shown_count, False, HANDS)
        self.dictionaries = Dictionaries(keyspace, True)
        self.dictionaries.limit_bytes = limit_bytes or <int64_t> keyspace.wanted_bytes()

    def step(self):
        cdef int64_t work = 0
        require_open()
        while work < STEP_WORK:
            if self.sampler is not None:
                self._survey_some()
                work += HANDS * KEY_WORK
            elif self.chosen:
                group, place, name = self.chosen.popleft()
                work += self._try(group, place, name)
            else:
                return False
        return True

    # --- the survey --------------------------------------------------------------------------------------

    cdef int _survey_some(self) except -1:
        cdef int index, count = self.sampler.take(0)
        cdef int64_t left = min(self.sampler.key_count, <int64_t> KEYS_MAX) - self.surveyed_count
        for index in range(min(<int64_t> count, left)):
            self._survey(self.sampler.found[index].place, word_entry(self.sampler.found[index].word))
        if left <= count:
            self.scale = <double> self.sampler.key_count / max(self.surveyed_count, <int64_t> 1)
            self.sampler = None
        return 0

    cdef int _survey(self, int place, Entry *entry) except -1:
        cdef Obstacle found = obstacle(self.keyspace, place, entry, TEXT_BYTES_MIN)
        cdef int64_t size_bytes = <int64_t> self.keyspace.entry_size_bytes(entry)
        cdef _Group group
        self.surveyed_count += 1
        if is_compressed(entry):
            group = self._group_of(place, entry, size_bytes)
            group.compressed_bytes += size_bytes
            group.saved_bytes += compressed_saved_bytes(entry)
        elif found == NO_OBSTACLE or found == IN_USE:
            group = self._group_of(place, entry, size_bytes)
            group.candidate_bytes += size_bytes
            if self.chosen_work + size_bytes < (self.work_max if group.chosen_count < GROUP_TRIES else WORK_MAX // 2):
                self.chosen.append((group, place, span_bytes(entry_key(entry))))
                self.chosen_work += size_bytes + TRY_WORK
                group.chosen_count += 1
        elif found in self.obstacle_bytes:
            self.obstacle_bytes[found] += size_bytes
        return 0

    cdef _Group _group_of(self, int place, Entry *entry, int64_t size_bytes):
        cdef int number = 0
        cdef _Group group
        cdef Key key
        if self.keyspace.namespaces is not None:
            key = self.keyspace.locate(entry_key(entry))
            number = self.keyspace.namespaces.number_of(place, &key)
        identity = (number, entry_type(entry), _size_class(size_bytes))
        group = self.groups.get(identity)
        if group is None:
            group = self.groups[identity] = _Group.__new__(_Group)
            group.namespace = self.keyspace.namespaces.limits[number - 1].name if number else DEFAULT
        return group

    # Returns the work. Commands have run since the survey, so the key may be gone.
    cdef int64_t _try(self, _Group group, int place, bytes name) except -1:
        cdef Database *database = self.keyspace.databases[place]
        cdef Key key = self.keyspace.locate(span_of(<const char *> name, len(name)))
        cdef uint64_t *word = NULL if database == NULL else table_find(&database.table[key.slot], key.hash, key.name)
        cdef int64_t size_bytes
        cdef Attempt attempt
        if word == NULL or not is_candidate(self.keyspace, place, word_entry(word[0]), TEXT_BYTES_MIN):
            group.chosen_count -= 1
            return KEY_WORK
        self.dictionaries.attempt(place, &key, word_entry(word[0]), &attempt)
        group.tried_count += 1
        if group.tried_count * WARMING_PARTS > group.chosen_count:
            size_bytes = <int64_t> self.keyspace.entry_held_bytes(word_entry(word[0]))
            group.before_bytes += size_bytes
            group.after_bytes += attempt.entry_bytes if attempt.verdict == SHRINKS else size_bytes
        return attempt.work

    # --- the outcome -------------------------------------------------------------------------------------

    # Each group, with the share of its candidates' memory that compression would save. One without a try gets the mean.
    cdef list _saving_shares(self):
        cdef _Group group
        cdef double before_bytes = sum([group.before_bytes for group in self.groups.values()])
        cdef double after_bytes = sum([group.after_bytes for group in self.groups.values()])
        cdef double mean = 1 - after_bytes / before_bytes if before_bytes else 0
        return [
            (group, 1 - <double> group.after_bytes / group.before_bytes if group.before_bytes else mean) for group in self.groups.values()
        ]

    def factor(self):
        cdef double used_bytes = self.keyspace.wanted_bytes(), saved_bytes = self.keyspace.reclaim.compressed.saved_bytes
        cdef double candidate_bytes = 0, compressed_bytes = 0, saving_bytes = 0, saving_share, factor
        cdef _Group group
        for group, saving_share in self._saving_shares():
            candidate_bytes += group.candidate_bytes * self.scale
            compressed_bytes += group.compressed_bytes * self.scale
            saving_bytes += group.candidate_bytes * self.scale * saving_share
        if candidate_bytes > used_bytes:  # the sample has had more than its share of large values
            candidate_bytes, saving_bytes = used_bytes, saving_bytes * used_bytes / candidate_bytes
        if saving_bytes + saved_bytes <= 0 or used_bytes <= saving_bytes:
            return 1.0
        factor = (used_bytes + saved_bytes) / (used_bytes - saving_bytes)
        if self.evicts:  # the values that stay plain save nothing
            saving_share = (saving_bytes + saved_bytes) / max(candidate_bytes + compressed_bytes, saving_bytes + saved_bytes)
            factor *= 1 - saving_share / PLAIN_PARTS
        return min(max(factor, 1.0), <double> EXPANSION_MAX)

    def namespace_shares(self):
        cdef _Group group
        savings = Counter()
        for group, saving_share in self._saving_shares():
            savings[group.namespace] += max(group.saved_bytes + group.candidate_bytes * saving_share, 0)
        total = savings.total()
        return {name: saving / total for name, saving in savings.items() if saving}

    def obstacles(self):
        cdef _Group group
        sizes = {found: size_bytes * self.scale for found, size_bytes in self.obstacle_bytes.items()}
        for group, saving_share in self._saving_shares():
            if group.before_bytes and saving_share * POOR_PARTS < 1:
                sizes[HAS_FAILED] += (group.candidate_bytes + group.compressed_bytes) * self.scale
        if self.keyspace.indexer is not None:
            sizes[IS_INDEXED] += self.keyspace.indexer.used_bytes()
        return {OBSTACLE_NAMES[found]: round(size_bytes) for found, size_bytes in sizes.items()}
