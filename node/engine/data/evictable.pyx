"""Refuses a large value that cannot fit beside the keys without a TTL. A volatile-* policy would evict all others in vain.

The evictor's guard compares a value with the whole limit while the write runs. This check runs before the write and uses a lower
bound on the value's size, so it never refuses a value that would fit. It sums the keys with a TTL until they suffice, which costs
less than evicting them.

Rejected: a counter of the bytes with a TTL, which every write would pay for. And a tighter guard, which would stop an SADD or
a BF.MADD halfway.
"""

from libc.math cimport M_LN2, log
from libc.stdint cimport uint32_t, uint64_t

from node.engine.data.keyspace cimport SLOT_COUNT, Database, Key
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, Entry
from node.engine.memory.scores cimport span_to_double
from node.engine.memory.span cimport span_is, span_to_int64
from node.engine.memory.table cimport GATHER_MAX

cdef enum:
    LARGE_BYTES_MIN = 1048576  # as the evictor's guard
    PLACE_BYTES = 16  # the most that a key's slot in its table takes


cdef Entry *_find(Keyspace keyspace, int database, Span name) except? NULL:
    cdef Key key = keyspace.locate(name)
    checkpoint(ITEM_WORK + name.len_bytes)
    return keyspace.find_key(database, &key)


cdef int64_t _largest_bytes(Keyspace keyspace, int database, const Span *names, int64_t count) except -1:
    cdef int64_t index, largest_bytes = 0
    cdef Entry *entry
    for index in range(count):
        entry = _find(keyspace, database, names[index])
        if entry != NULL:
            largest_bytes = max(largest_bytes, <int64_t> keyspace.entry_held_bytes(entry))
    return largest_bytes


# 0 if the word is no number: the command reports that itself.
cdef inline int64_t _number(Span word) noexcept:
    cdef int64_t number = 0
    return number if span_to_int64(word, &number) and number > 0 else 0


cdef int64_t _bloom_bytes(int64_t capacity, double error_rate) noexcept:
    return <int64_t> min(-capacity * log(error_rate) / (8 * M_LN2 * M_LN2), 1e18) if 0 < error_rate < 1 else 0


cdef int64_t result_bytes(Keyspace keyspace, int database, const Span *argv, int argc) except -1:
    cdef Span name = argv[0]
    cdef double error_rate = keyspace.limits.bloom_error_rate
    cdef int64_t most = 0
    cdef int index
    if span_is(name, "SETRANGE"):
        return _number(argv[2]) if argv[3].len_bytes > 0 else 0
    if span_is(name, "SETBIT"):
        return _number(argv[2]) // 8
    if span_is(name, "BITFIELD"):
        for index in range(2, argc - 2):
            if span_is(argv[index], "SET") or span_is(argv[index], "INCRBY"):
                most = max(most, _number(argv[index + 2]) // 8)
        return most
    if span_is(name, "BF.RESERVE"):
        return _bloom_bytes(_number(argv[3]), error_rate) if span_to_double(argv[2], &error_rate) else 0
    if span_is(name, "BF.INSERT") and _find(keyspace, database, argv[1]) == NULL:
        for index in range(2, argc - 1):
            if span_is(argv[index], "ITEMS"):
                break
            if span_is(argv[index], "CAPACITY"):
                most = _number(argv[index + 1])
            elif span_is(argv[index], "ERROR") and not span_to_double(argv[index + 1], &error_rate):
                return 0
        return _bloom_bytes(most, error_rate)
    if span_is(name, "COPY"):
        return _largest_bytes(keyspace, database, argv + 1, 1)
    if span_is(name, "BITOP"):
        return _largest_bytes(keyspace, database, argv + 3, argc - 3) // 3 * 2  # a string that grew has spare room
    if span_is(name, "SUNIONSTORE"):
        return _largest_bytes(keyspace, database, argv + 2, argc - 2)
    if span_is(name, "ZUNIONSTORE"):
        return _largest_bytes(keyspace, database, argv + 3, min(_number(argv[2]), <int64_t> argc - 3))
    return 0


# Returns the bytes that evicting the keys with a TTL would free. It stops counting at `enough_bytes`.
cdef int64_t _evictable_bytes(Keyspace keyspace, int64_t enough_bytes) except -1:
    cdef Entry *found[GATHER_MAX]
    cdef Database *database
    cdef int64_t total_bytes = 0 if keyspace.indexer is None else <int64_t> keyspace.indexer.used_bytes()
    cdef uint64_t slot, cursor
    cdef uint32_t count, index
    cdef int number
    for number in range(keyspace.shown_count):
        slot = cursor = 0
        while slot < SLOT_COUNT and total_bytes < enough_bytes:
            database = keyspace.databases[number]
            if database == NULL or database.expiry_count == 0:
                break
            count = 0
            if database.table[slot].root.count > 0 and database.table[slot].root.next_expiry_ms != 0:
                count = keyspace.walk(number, &cursor, found)
            else:
                cursor = 0
            for index in range(count):
                if found[index].flags & ENTRY_HAS_EXPIRY:
                    total_bytes += <int64_t> keyspace.entry_held_bytes(found[index]) + PLACE_BYTES
            if cursor == 0 or cursor >> 32 != slot:
                slot += 1
                cursor = slot << 32
            checkpoint(ITEM_WORK * count + 1)
    return total_bytes


cdef bytes volatile_refusal(Keyspace keyspace, int database, const Span *argv, int argc, int64_t limit_bytes):
    cdef int64_t value_bytes = 0, replaced_bytes = 0, lasting_bytes = 0, lack_bytes
    cdef Entry *entry
    cdef int index, step
    if keyspace.tier is not None and keyspace.tier.has_room():  # the other values can move to disk
        return None
    for index in range(1, argc):
        value_bytes += argv[index].len_bytes
    if argc > 2 and argv[0].len_bytes > 3:
        value_bytes = max(value_bytes, result_bytes(keyspace, database, argv, argc))
    if not LARGE_BYTES_MIN < value_bytes < limit_bytes:  # the guard refuses what exceeds the whole limit
        return None
    index = 2 if span_is(argv[0], "COPY") or span_is(argv[0], "BITOP") or span_is(argv[0], "MSETEX") else 1
    step = 2 if span_is(argv[0], "MSET") or span_is(argv[0], "MSETEX") else 3 if span_is(argv[0], "JSON.MSET") else argc
    while index < argc:
        entry = _find(keyspace, database, argv[index])
        if entry != NULL:
            replaced_bytes += <int64_t> keyspace.entry_held_bytes(entry)
            if not entry.flags & ENTRY_HAS_EXPIRY:  # keys with a TTL are counted as evictable below
                lasting_bytes += <int64_t> keyspace.entry_held_bytes(entry)
        index += step
    lack_bytes = <int64_t> keyspace.wanted_bytes() + value_bytes - lasting_bytes - limit_bytes
    if value_bytes - replaced_bytes <= LARGE_BYTES_MIN or lack_bytes <= 0:
        return None
    lack_bytes -= _evictable_bytes(keyspace, lack_bytes)
    if lack_bytes <= 0:
        return None
    return b"OOM command not allowed: the value does not fit into what the keys without a TTL leave (%d bytes)." % max(
        value_bytes - lack_bytes, <int64_t> 0
    )
