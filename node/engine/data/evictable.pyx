"""What a volatile-* policy could free. It would evict all those keys in vain for a value that cannot fit beside the others.

The walk sums the keys with a TTL until they suffice, which costs less than evicting them.

Rejected: a counter of the bytes with a TTL, which every write would pay for.
"""

from libc.stdint cimport uint32_t

from node.engine.data.keyspace cimport SLOT_COUNT, Database
from node.engine.memory.checkpoints cimport ITEM_WORK, checkpoint_quietly
from node.engine.memory.entry cimport ENTRY_HAS_EXPIRY, Entry
from node.engine.memory.table cimport GATHER_MAX

cdef enum:
    PLACE_BYTES = 16  # the most that a key's slot in its table takes


cdef int64_t evictable_bytes(Keyspace keyspace, int64_t enough_bytes) except -1:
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
            checkpoint_quietly(ITEM_WORK * count + 1)
    return total_bytes
