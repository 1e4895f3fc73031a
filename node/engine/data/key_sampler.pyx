"""Samples that are even over keys, for eviction, tiering and statistics.

Picture all keys of all databases on a circle, in the order of their tables. Several hands stand on it, the same number of keys
apart. A sample takes the next key of each hand. When each hand has reached the start of the next, the lap is over, and the hands
are set again from a random key.

        database 0                                       database 3
    | slots 0 - 5460 | slot 9000, with half of the keys | all slots |
       ^       ^       ^       ^       ^       ^       ^       ^

So a lap meets every key once, and each sample draws on the slots and databases in proportion to their keys. The second property
matters as much as the first. Keys of one slot or database are often alike, and a sample of only hot keys costs a hot key.
Within a slot, the order is that of a keyed hash, which says nothing about a key's use.

A hand reads the table line that it read for the last sample, so a sample costs less than as many random draws.

Rejected: neighbouring buckets from a random slot. A shard owns only some slots, and one slot may hold half of the keys.
"""

cimport cython
from libc.stdlib cimport llabs

from node.engine.memory.entry cimport entry_key
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.span cimport span_bytes
from node.engine.memory.table cimport (
    DIRECTORY, Segment, Table, __builtin_ctzll, __builtin_prefetch, match_tag, table_segment_at, word_entry, word_has_expiry,
)
from node.engine.structures.database cimport GROUP_SLOTS, Database

cdef enum:
    DRIFT_PARTS = 8  # a lap ends early when the number of keys has changed by this part, because the hands are uneven then

cdef extern from *:
    const uint64_t ALL_WAYS "0x0080808080808080ULL"  # as match_tag marks them


cdef inline int64_t _in_database(const Database *database, bint expiring_only) noexcept:
    return 0 if database == NULL else database.expiry_count if expiring_only else database.count


cdef inline uint32_t _in_group(const Database *database, uint32_t slot, bint expiring_only) noexcept:
    return database.group_expiry_count[slot // GROUP_SLOTS] if expiring_only else database.group_count[slot // GROUP_SLOTS]


cdef inline uint32_t _in_slot(const Database *database, uint32_t slot, bint expiring_only) noexcept:
    return database.slot_expiry_count[slot] if expiring_only else database.table[slot].root.count


cdef inline Segment *_segment_of(Table *table, const Hand *hand, uint32_t *following) noexcept:
    following[0] = 0
    return table_segment_at(table, hand.position, following) if table.root.bucket_count == DIRECTORY else &table.root


# Returns the word of the hand's next key in this segment, and moves the hand past it. 0: there is none.
cdef inline uint64_t _next_in_segment(const Segment *segment, Hand *hand, bint expiring_only) noexcept:
    cdef uint32_t bucket = hand.bucket
    cdef uint64_t ways = hand.ways, word
    if segment.bucket_count == 0:  # `line` is the word of the only entry, or 0
        word = <uint64_t> segment.line if ways == ALL_WAYS else 0
        hand.ways = 0
        return word if not expiring_only or word_has_expiry(word) else 0
    if expiring_only and segment.next_expiry_ms == 0:
        return 0
    while bucket < segment.bucket_count:
        ways &= ~match_tag(segment.line[bucket].control, 0)
        while ways != 0:
            word = segment.line[bucket].word[__builtin_ctzll(ways) >> 3]
            ways &= ways - 1
            if not expiring_only or word_has_expiry(word):
                hand.bucket, hand.ways = bucket, ways
                __builtin_prefetch(&segment.line[bucket + 1])
                return word
        bucket += 1
        ways = ALL_WAYS
    return 0


cdef inline void _enter(Hand *hand, uint32_t slot, uint32_t position) noexcept:
    hand.slot, hand.position, hand.bucket, hand.ways = slot, position, 0, ALL_WAYS


cdef inline void _enter_next_place(KeySampler sampler, Hand *hand) noexcept:
    hand.place = hand.place + 1 if hand.place + 1 < sampler._end_place else sampler._first_place
    _enter(hand, 0, 0)


# Moves the hand to the next slot with keys, or else to the next database.
cdef inline void _enter_next_slot(KeySampler sampler, const Database *database, Hand *hand, bint expiring_only) noexcept:
    cdef uint32_t slot = hand.slot + 1
    while slot < SLOT_COUNT:
        if _in_slot(database, slot, expiring_only) > 0:
            _enter(hand, slot, 0)
            __builtin_prefetch(database.table[slot].root.line)
            return
        slot = (slot | (GROUP_SLOTS - 1) if _in_group(database, slot, expiring_only) == 0 else slot) + 1
    _enter_next_place(sampler, hand)


# Takes the hand's next keys, into every `stride`th place before `end`, and moves the hand past them. There must be a key.
cdef inline void _next(KeySampler sampler, Hand *kept, bint expiring_only, Sampled *into, const Sampled *end, int stride) noexcept:
    cdef Hand hand = kept[0]  # a copy can stay in registers
    cdef Database *database
    cdef Segment *segment
    cdef uint32_t following, bucket
    cdef uint64_t word
    while into < end:
        database = sampler._keyspace.databases[hand.place]
        if _in_database(database, expiring_only) == 0:
            _enter_next_place(sampler, &hand)
            continue
        segment = _segment_of(&database.table[hand.slot], &hand, &following)
        bucket, word = hand.bucket, 0
        while into < end:
            word = _next_in_segment(segment, &hand, expiring_only)
            if word == 0:
                break
            __builtin_prefetch(word_entry(word))
            into[0] = Sampled(word, hand.place, hand.slot)
            into += stride
        if expiring_only:  # otherwise nearly every bucket has a key
            sampler.searched_buckets += hand.bucket - bucket if word != 0 else segment.bucket_count
        # A small shard has one bucket or none in most slots. Leaving it at once saves the next call a round.
        if word != 0 and (hand.ways != 0 or hand.bucket + 1 < segment.bucket_count or following != 0):
            break
        if following != 0:
            _enter(&hand, hand.slot, following)
        else:
            _enter_next_slot(sampler, database, &hand, expiring_only)
    kept[0] = hand


# Moves the hand past the buckets that hold `count` of the segment's keys on average. If the segment ends before, it returns
# False, and leaves in `count` how many remain.
cdef inline bint _skip_buckets(const Segment *segment, Hand *hand, double *count, double in_segment) noexcept:
    if segment.bucket_count == 0 or in_segment == 0:
        return False

    cdef double in_bucket = in_segment / segment.bucket_count
    cdef double bucket = hand.bucket + count[0] / in_bucket + 0.5
    if bucket >= segment.bucket_count:
        count[0] -= (<double> segment.bucket_count - hand.bucket) * in_bucket
        return False

    hand.bucket, hand.ways = <uint32_t> bucket, ALL_WAYS
    return True


# Moves the hand past `count` keys. It passes databases, groups, slots and segments by their counters. There must be a key.
cdef void _skip(KeySampler sampler, Hand *hand, double count) noexcept:
    cdef bint expiring_only = sampler._expiring_only, at_segment, at_start
    cdef Database *database
    cdef Segment *segment
    cdef uint32_t following, in_slot
    cdef double in_segment
    while count >= 1:
        database = sampler._keyspace.databases[hand.place]
        at_segment = hand.bucket == 0 and hand.ways == ALL_WAYS
        at_start = at_segment and hand.position == 0
        if database == NULL or hand.slot == SLOT_COUNT:
            _enter_next_place(sampler, hand)
            continue
        if at_start and hand.slot == 0 and _in_database(database, expiring_only) <= count:
            count -= _in_database(database, expiring_only)
            _enter_next_place(sampler, hand)
            continue
        if at_start and hand.slot % GROUP_SLOTS == 0 and _in_group(database, hand.slot, expiring_only) <= count:
            count -= _in_group(database, hand.slot, expiring_only)
            hand.slot += GROUP_SLOTS
            continue
        in_slot = _in_slot(database, hand.slot, expiring_only)
        if at_start and in_slot <= count:
            count -= in_slot
            hand.slot += 1
            continue
        segment = _segment_of(&database.table[hand.slot], hand, &following)
        # A segment does not count its expiries. The hash spreads them evenly, so it has its share of the slot's.
        in_segment = <double> segment.count * in_slot / database.table[hand.slot].root.count
        if at_segment and in_segment <= count:
            count -= in_segment
        elif expiring_only and segment != &database.table[hand.slot].root:  # these counts are estimates anyway
            if _skip_buckets(segment, hand, &count, in_segment):
                return
        else:
            while _next_in_segment(segment, hand, expiring_only) != 0:
                count -= 1
                if count < 1:
                    return
        _enter(hand, hand.slot + (following == 0), following)
    if hand.slot == SLOT_COUNT:
        _enter_next_place(sampler, hand)


cdef void _begin_lap(KeySampler sampler, int hand_count) noexcept:
    cdef int64_t total = sampler.key_count
    cdef Hand hand = Hand(sampler._first_place, 0, 0, 0, ALL_WAYS)
    cdef int index
    sampler._random_state = sampler._random_state * 6364136223846793005ULL + 1442695040888963407ULL  # Knuth's MMIX
    _skip(sampler, &hand, <double> ((sampler._random_state >> 24) % <uint64_t> total))
    sampler._hands[0] = hand
    for index in range(1, hand_count):
        _skip(sampler, &hand, <double> (total // hand_count + (index <= total % hand_count)))
        sampler._hands[index] = hand
    sampler._lap_key_count = sampler._lap_left = total


@cython.final
cdef class KeySampler:
    """Samples the databases from `first_place` up to `end_place`, which is excluded.

    Args:
        expiring_only: only keys with a TTL count.
        hand_count: the size of a sample, 1 to 64.
    """

    def __cinit__(self, Keyspace keyspace not None, int first_place, int end_place, bint expiring_only, int hand_count):
        if not 0 <= first_place < end_place <= 2 * keyspace.database_count or not 1 <= hand_count <= HANDS_MAX:
            raise ValueError(f"cannot take samples of {hand_count} keys from the databases {first_place} to {end_place - 1}")
        self._keyspace = keyspace
        self._random_state = keyspace.random_state ^ keyspace.changes ^ <uint64_t> keyspace.now_ms << 20  # no command's draws change
        self._first_place, self._end_place = first_place, end_place
        self._expiring_only, self._hand_count = expiring_only, hand_count

    cdef void restart(self) noexcept:
        self._lap_left = 0

    cdef int take(self, uint32_t first) except -1:
        return self.take_several(first, 1, self.found)

    cdef int take_several(self, uint32_t first, int sample_count, Sampled *into) except -1:
        cdef Database **databases = self._keyspace.databases
        cdef bint expiring_only = self._expiring_only
        cdef int64_t total = 0
        cdef int index, count
        cdef Hand *hand
        for index in range(self._first_place, self._end_place):
            total += _in_database(databases[index], expiring_only)
        self.key_count = total
        if total == 0:
            return 0
        count = <int> min(total, <int64_t> self._hand_count)
        if (
            self._lap_left <= 0
            or count < self._hand_count
            or llabs(total - self._lap_key_count) > self._lap_key_count // DRIFT_PARTS
        ):
            _begin_lap(self, count)
        if total < SEVERAL_KEYS_MIN:
            sample_count = 1
        self._lap_left -= count * sample_count
        hand = &self._hands[first % <uint32_t> count]
        for index in range(count):
            if expiring_only:  # with constants, the compiler makes a loop for each case
                _next(self, hand, True, into + index, into + count * sample_count, count)
            else:
                _next(self, hand, False, into + index, into + count * sample_count, count)
            hand = hand + 1 if hand + 1 < &self._hands[count] else &self._hands[0]
        return count * sample_count

    def sample(self):
        """Takes a sample, and returns the (database, name) of each key."""
        cdef int index
        return [
            (self.found[index].place, span_bytes(entry_key(word_entry(self.found[index].word)))) for index in range(self.take(0))
        ]
