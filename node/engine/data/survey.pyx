"""Keyspace statistics for INFO that have no running counter. They are computed on request, in bounded time.

The mean TTL and the share of expired keys come from a sample of the keys with a TTL (key_sampler.pyx).
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.memory.checkpoints cimport progress
from node.engine.structures.database cimport Database, Part, database_first_part
from node.engine.memory.entry cimport Entry, entry_expiry_ms, entry_key
from node.engine.data.key_sampler cimport KeySampler
from node.engine.data.keyspace cimport Keyspace
from node.engine.structures.members cimport members_count
from node.engine.structures.object cimport Object
from node.engine.memory.table cimport GATHER_MAX, __builtin_prefetch, word_entry
from node.engine.memory.value cimport Value
from node.engine.structures.whole_databases cimport named_database

from node.engine.structures.whole_databases import home_of

cdef enum:
    ENTRIES_MAX = 500  # entries read per call; each cache miss costs 100 ns
    WHOLE_ENTRIES_MAX = 256  # the same for each whole database
    ALL_WHOLES_ENTRIES_MAX = 4096  # and for all of them together, although each gets one step of a walk
    BUCKETS_MAX = 4096  # buckets visited per call, after the first sample
    HANDS = 16
    PENDING_MAX = 10000  # counting stops here for each kind, because a higher number would tell no more

cdef struct Survey:
    int64_t entries
    int64_t stale  # sampled entries that have expired but are not deleted yet
    double total_ms


def average_ttl_ms(Keyspace keyspace not None, int number):
    """Estimates the mean TTL of a database's expiring keys from up to 500 of them; 0 if there are none.

    Args:
        number: the database number.
    """
    cdef Survey survey = _survey(keyspace, number)
    return 0 if survey.entries == survey.stale else round(survey.total_ms / (survey.entries - survey.stale))


def whole_average_ttl_ms(Keyspace keyspace not None, int number, int whole_count):
    """The same for one of so many whole databases, from the first keys of its slot."""
    cdef int64_t entries_max = min(WHOLE_ENTRIES_MAX, 1 + ALL_WHOLES_ENTRIES_MAX // whole_count)
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t slot = home_of(number)
    cdef uint64_t cursor = slot << 32
    cdef int64_t seen = 0, sampled = 0, left_ms
    cdef double total_ms = 0
    cdef uint32_t count, index
    if keyspace.count_in_slot(0, <uint32_t> slot) == 0 or progress.halted:
        return 0

    while seen < entries_max:
        count = keyspace.walk(0, &cursor, found)
        seen += count
        for index in range(count):
            left_ms = entry_expiry_ms(found[index]) - keyspace.now_ms
            if left_ms > 0 and named_database(entry_key(found[index])) == number:
                sampled += 1
                total_ms += <double> left_ms
        if cursor >> 32 != slot or cursor == 0:
            break
    return round(total_ms / sampled) if sampled else 0


def stale_share(Keyspace keyspace not None):
    """The share of keys with a time to live that have expired and are not deleted yet: 0 to 1, from a sample."""
    cdef Survey survey
    cdef double stale = 0, expiring = 0
    cdef int number
    for number in range(keyspace.shown_count):
        survey = _survey(keyspace, number)
        if survey.entries > 0:
            expiring += keyspace.databases[number].expiry_count
            stale += <double> keyspace.databases[number].expiry_count * survey.stale / survey.entries
    return stale / expiring if expiring > 0 else 0.0


def expiring_hashes(Keyspace keyspace not None, int number):
    """The number of hashes with expiring fields."""
    keyspace.check_database(number)
    cdef Part *part = database_first_part(keyspace.databases[number])
    cdef int64_t count = 0
    while part != NULL:
        count += _expiring_hashes_of(part)
        part = part.next
    return count


cdef inline int64_t _expiring_hashes_of(const Part *part) noexcept:
    return 0 if part.hashes_with_expiry == NULL else members_count(part.hashes_with_expiry)


def count_wholes(Keyspace keyspace not None, int number):
    """As `count_keys`, for each whole database whose prefix some keys of this node database have."""
    keyspace.check_database(number)
    cdef Part *part = database_first_part(keyspace.databases[number])
    cdef dict counts = {}
    while part != NULL:
        if part.count > 0:
            counts[part.whole] = (part.count, part.expiry_count, _expiring_hashes_of(part))
        part = part.next
    return counts


def filled_wholes(Keyspace keyspace not None, int number):
    """The numbers in `count_wholes`, as a tuple."""
    keyspace.check_database(number)
    cdef Part *part = database_first_part(keyspace.databases[number])
    cdef list numbers = []
    while part != NULL:
        if part.count > 0:
            numbers.append(part.whole)
        part = part.next
    return tuple(numbers)


def count_keys(Keyspace keyspace not None):
    """For each database that has keys: their number, those that expire, and hashes whose fields do."""
    cdef dict counts = {}
    cdef int number
    for number in range(keyspace.shown_count):
        if keyspace.count(number):
            counts[number] = (keyspace.count(number), keyspace.expiring(number), expiring_hashes(keyspace, number))
    return counts


def lazyfreed_objects(Keyspace keyspace not None):
    """How many large collections and keys of flushed databases were freed."""
    return keyspace.reclaim.freed_objects


cdef Survey _survey(Keyspace keyspace, int number) except *:
    cdef Survey survey = Survey(0, 0, 0)
    cdef KeySampler sampler
    cdef int64_t wanted, left_ms
    cdef int index, count
    keyspace.check_database(number)
    if keyspace.databases[number] == NULL or keyspace.databases[number].expiry_count == 0 or progress.halted:
        return survey
    wanted = min(keyspace.databases[number].expiry_count, <int64_t> ENTRIES_MAX)
    sampler = KeySampler(keyspace, number, number + 1, True, HANDS)
    while survey.entries < wanted and sampler.searched_buckets < BUCKETS_MAX:
        count = <int> min(<int64_t> sampler.take(0), wanted - survey.entries)
        survey.entries += count
        for index in range(count):
            __builtin_prefetch(word_entry(sampler.found[index].word))
        for index in range(count):
            left_ms = entry_expiry_ms(word_entry(sampler.found[index].word)) - keyspace.now_ms
            survey.stale += left_ms <= 0
            survey.total_ms += <double> max(left_ms, <int64_t> 0)
    return survey


def pending_objects(Keyspace keyspace not None):
    """The number of deleted values that wait to be freed in the background.

    It counts large collections and strings (up to 10,000 of each), and the keys of flushed databases."""
    cdef Object *collection = keyspace.reclaim.condemned
    cdef Value *string = keyspace.store.values.condemned
    cdef Database *database = keyspace.reclaim.cleared
    cdef int64_t collections = 0, strings = 0, keys = 0
    while collection != NULL and collections < PENDING_MAX:
        collections += 1
        collection = collection.next_condemned
    while string != NULL and strings < PENDING_MAX:
        strings += 1
        string = string.next_condemned
    while database != NULL:
        keys += database.count
        database = database.next_cleared
    return collections + strings + keys


def spared_bytes(Keyspace keyspace not None):
    """The part of the used memory that maxmemory does not count, because it is about to be freed."""
    return keyspace.store.heap.used_bytes - keyspace.wanted_bytes()
