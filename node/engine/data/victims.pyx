"""Chooses keys by the eviction policy, and deletes them.

Victims are chosen in batches: the coldest 8 of 64 keys are about as cold as the coldest of 16, for half of the work. They are
still deleted one by one, as memory is needed. A victim that was used or changed in the meantime stays.

The samples also tell the size of S3-FIFO's small queue. Rejected: a counter, which a flush, a slot move, a new policy or keys that
may not be evicted all make wrong.
"""

from node.engine.data.entries cimport GONE_EVICTED
from node.engine.data.evictor cimport EVICT_LFU, EVICT_LRU, EVICT_S3FIFO, EVICT_TTL
from node.engine.data.keyspace cimport SLOT_COUNT, Database
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, Entry, entry_expiry_ms, entry_key, entry_recency, entry_set_recency
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.span cimport span_bytes
from node.engine.memory.table cimport GATHER_MAX, table_find, word_entry
from node.engine.structures.recency cimport (
    QUEUE_MAIN, QUEUE_TICKS, QUEUE_USE, QUEUE_USES, Heat, heat_frequency, heat_join, heat_remember,
)

cdef enum:
    QUEUE_TRIES = 32  # the most samples taken to find the old end of a queue
    SMALL_PARTS = 10  # S3-FIFO's small queue has this part of the keys
    SHARE_KEYS = 256  # its share is the mean over about this many sampled keys
    SEARCHED_KEYS_MAX = 65536  # in one slot, for a key that exceeds the limit
    INDEX_BITS = 9  # a rank is a key's coldness above its inverted index, so the first of equally cold keys wins
    INDEX_MASK = 511


cdef inline uint64_t _state_of(const Entry *entry) noexcept:
    return <uint64_t> entry_expiry_ms(entry) << 24 | entry_recency(entry)


# 0: the key is in the queue whose turn it is not.
cdef inline uint64_t _coldness(const Heat *heat, int policy, bint small_turn, const Entry *entry) noexcept:
    cdef uint32_t bits = entry_recency(entry)
    if policy == EVICT_S3FIFO:  # a branch on the queue could not be predicted
        return (((heat.tick - bits) & QUEUE_TICKS) + 1) * ((bits & QUEUE_MAIN != 0) != small_turn)
    if policy == EVICT_LRU:
        return ((heat.tick - bits) & 0xFFFFFF) + 1
    if policy == EVICT_LFU:
        return 256 - heat_frequency(heat, entry)
    if policy == EVICT_TTL:
        return (1ULL << 54) + 1 - min(<uint64_t> entry_expiry_ms(entry), <uint64_t> 1 << 54)
    return 1


# Puts the highest `wanted` ranks into `ranks`, in falling order. Returns the number of keys whose turn it is.
cdef inline int _rank(const Heat *heat, int policy, bint small_turn, const Sampled *found, int count, uint64_t *ranks, int wanted) noexcept:
    cdef int index, at, in_turn = 0
    cdef uint64_t rank
    for at in range(wanted):
        ranks[at] = INDEX_MASK
    for index in range(count):
        rank = _coldness(heat, policy, small_turn, word_entry(found[index].word)) << INDEX_BITS | <uint64_t> (INDEX_MASK - index)
        in_turn += rank > INDEX_MASK
        at = wanted - 1
        if rank > ranks[at]:
            while at > 0 and rank > ranks[at - 1]:
                ranks[at] = ranks[at - 1]
                at -= 1
            ranks[at] = rank
    return in_turn


# S3-FIFO: a key that was used goes to the young end of the main queue. Returns whether it has.
cdef inline bint _is_requeued(Heat *heat, Entry *entry) noexcept:
    cdef uint32_t bits = entry_recency(entry), uses = bits & QUEUE_USES
    if uses <= (0 if bits & QUEUE_MAIN else <uint32_t> QUEUE_USE):
        return False
    heat_join(heat, entry, True)
    if bits & QUEUE_MAIN:
        entry_set_recency(entry, entry_recency(entry) | (uses - QUEUE_USE))
    return True


# Chooses the next victims, perhaps none. 0: there is no key to choose from.
cdef bint _choose(Victims victims, Evictor evictor, bint takes_any) except -1:
    cdef Heat *heat = &victims.keyspace.heat
    cdef int policy = evictor.named_policy, count = victims.take(evictor.samples), index, in_turn
    cdef int wanted = max(1, min(<int> BATCH_VICTIMS, count // BATCH_SAMPLES)) if victims.key_count >= SEVERAL_KEYS_MIN else 1
    cdef bint small_turn, requeues = policy == EVICT_S3FIFO and not takes_any
    cdef uint64_t ranks[BATCH_VICTIMS]
    cdef uint64_t states[BATCH_VICTIMS]
    cdef Sampled *sampled
    cdef Entry *entry
    if count == 0:
        return False
    if policy == EVICT_S3FIFO:  # with constants, the compiler makes a loop for each case
        small_turn = victims._small_share * SMALL_PARTS >= 1
        in_turn = _rank(heat, EVICT_S3FIFO, small_turn, victims.found, count, ranks, wanted)
        wanted = min(wanted, (2 * in_turn + 2) // 3)
        if takes_any:
            wanted = 1
        victims._small_share += ((in_turn if small_turn else count - in_turn) - victims._small_share * count) / max(
            min(victims.key_count, <int64_t> SHARE_KEYS), <int64_t> count
        )
    elif policy == EVICT_LRU:
        _rank(heat, EVICT_LRU, False, victims.found, count, ranks, wanted)
    else:
        _rank(heat, policy, False, victims.found, count, ranks, wanted)
    for index in range(wanted):
        states[index] = _state_of(word_entry(victims.found[~ranks[index] & INDEX_MASK].word))
    for index in range(wanted - 1, -1, -1):
        sampled = &victims.found[~ranks[index] & INDEX_MASK]
        entry = word_entry(sampled.word)
        # A key may be in the sample twice, and have been requeued already.
        if not requeues or (states[index] == _state_of(entry) and not _is_requeued(heat, entry)):
            victims._chosen[victims._chosen_count] = Victim(
                sampled[0], hash_span(&victims.keyspace.store.hash_key, entry_key(entry)), states[index]
            )
            victims._chosen_count += 1
    return True


cdef bint _drop(Victims victims, Evictor evictor, const Victim *victim) except -1:
    cdef Keyspace keyspace = victims.keyspace
    cdef Database *database = keyspace.databases[victim.sampled.place]
    cdef uint64_t *word = NULL if database == NULL else word_by_hash(&database.table[victim.sampled.slot], victim.hash, victim.sampled.word)
    cdef Entry *entry = word_entry(victim.sampled.word)
    cdef Key key
    if word == NULL or _state_of(entry) != victim.state:
        return False
    key = Key(entry_key(entry), victim.hash, victim.sampled.slot)
    if not victims.claim(database.number, &key, evictor.named_policy == EVICT_S3FIFO and not entry_recency(entry) & QUEUE_MAIN):
        return False
    if evictor.watched and keyspace.on_gone is None:
        evictor.on_evicted(database.number, span_bytes(key.name))
    keyspace.announce_gone(database, entry, GONE_EVICTED)
    keyspace.drop(database, &key, word, GONE_EVICTED)
    if keyspace.indexer is not None:
        keyspace.indexer.catch_up(False)  # frees the key's share of the indexes
    keyspace.evicted += 1
    return True


cdef bint _evict_giant(Victims victims, Evictor evictor, int database, uint32_t slot) except -1:
    cdef Keyspace keyspace = victims.keyspace
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = <uint64_t> slot << 32
    cdef uint32_t index
    cdef Victim victim
    cdef Key key
    while True:
        for index in range(keyspace.walk(database, &cursor, found)):
            if keyspace.entry_held_bytes(found[index]) <= <uint64_t> evictor.limit_bytes:
                continue
            key = keyspace.locate(entry_key(found[index]))
            number = 0 if keyspace.namespaces is None else keyspace.namespaces.number_of(database, &key)
            if number and not (<object> keyspace.namespaces).limits[number - 1].evicts:
                continue
            if found[index].flags & ENTRY_HAS_EXPIRY or not evictor.volatile_only:
                victim.sampled = Sampled(table_find(&keyspace.databases[database].table[slot], key.hash, key.name)[0], database, slot)
                victim.hash, victim.state = key.hash, _state_of(found[index])
                return _drop(victims, evictor, &victim)
        if cursor == 0 or cursor >> 32 != slot:
            return False


cdef int evict_giants(Victims victims, Evictor evictor) except -1:
    cdef Keyspace keyspace = victims.keyspace
    cdef int database
    cdef uint32_t slot
    for database in range(keyspace.shown_count):
        for slot in range(SLOT_COUNT if keyspace.count(database) > 0 else 0):
            while keyspace.bytes_in_slot(database, slot) > evictor.limit_bytes:
                if keyspace.count_in_slot(database, slot) > SEARCHED_KEYS_MAX or not _evict_giant(victims, evictor, database, slot):
                    break
    return 0


cdef class Victims:
    """Evicts from the databases from `first` up to `end`, which is excluded. A change of the policy needs a new object."""

    def __init__(self, Evictor evictor not None, int first, int end):
        self.keyspace, self._small_share = evictor.keyspace, 1
        self.sampler = KeySampler(self.keyspace, first, end, evictor.volatile_only, evictor.samples)

    cdef bint evict_one(self, Evictor evictor) except -1:
        cdef int tries = 0
        while True:
            while self._chosen_count > 0:
                self._chosen_count -= 1
                if _drop(self, evictor, &self._chosen[self._chosen_count]):
                    return True
            # When everything is hot, any sampled key goes.
            if tries > QUEUE_TRIES or not _choose(self, evictor, tries == QUEUE_TRIES):
                return False
            tries += 1

    cdef int take(self, int samples) except -1:
        # It begins at a random hand, because the first of equally cold entries is evicted.
        cdef int count = self.sampler.take_several(<uint32_t> (self.keyspace.random() >> 32), BATCH_SAMPLES, self.found)
        self.key_count = self.sampler.key_count
        return count

    cdef bint claim(self, int database, const Key *key, bint leaves_ghost) noexcept:
        if leaves_ghost:
            heat_remember(&self.keyspace.heat, key.hash, self.key_count)
        return True
