"""Lazy freeing: deleted data becomes invisible in one step, and its memory is freed in the background.

A collection of ten million members takes seconds to free, and so does a database. The command that deletes, expires, replaces
or flushes one only hands it over. Each call of `Keyspace.free_some` then frees a bounded number of blocks. Small
collections are freed at once: that is as quick as handing them over.

    entry --> its block is free at once
         \\-> large collection --> condemned --> freed, unless a snapshot reads it: then it waits
         \\-> large string --> freed once the replies that share it have been sent (value.pyx)
    database --> cleared --> entry by entry, in the order of slots and hashes

Memory that waits here counts as free for maxmemory (condemned_bytes, and a cleared database as long as snapshots read it).
Otherwise a large DEL would be followed by evictions.

Every step must be short, whatever the size of the data. So each segment of a table is freed as soon as its entries are
(table_leave), rather than all segments together at the end.
"""

from libc.stdint cimport uint32_t

from node.engine.memory.alloc cimport block_arena, heap_give
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.structures.compressed cimport count_compressed
from node.engine.structures.database cimport GROUP_SLOTS, Part, database_free
from node.engine.memory.entry cimport (
    ENCODING_LARGE, ENCODING_OBJECT, entry_bytes, entry_cold, entry_encoding, entry_object, entry_value, is_cold, is_ready,
)
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.structures.large cimport object_count, object_free_some
from node.engine.structures.members cimport Members
from node.engine.structures.tier_space cimport tier_release
from node.engine.memory.table cimport GATHER_MAX, Table, __builtin_prefetch, table_dismantle, table_gather, table_leave, word_entry
from node.engine.memory.value cimport value_leave, values_free_some

cdef enum:
    FREED_AT_ONCE = 64  # elements of a collection, keys of a database; a larger one is freed in the background
    WAITING_MAX = 16  # cleared databases; beyond this number, each flush does some of the freeing itself
    FREED_BY_CLEARING = 20000  # the most entries or empty slots that a flush frees itself: 0.2 to 0.7 ms
    UNMAPPED_BYTES = 4194304  # the bytes of very large strings that one step unmaps: about 0.3 ms
    ALL_AT_ONCE = 1 << 20
    GROWTH_BYTES_MAX = 8388608  # how much the heap may grow between two background steps while deleted values wait
    FREED_TOGETHER = 1024

# The keyspace that has queued a value since the last background step, and the size of its heap at that moment.
cdef const Reclaim *_queuing = NULL
cdef uint64_t _queuing_bytes = 0


# No background step runs inside a script or transaction, so one that replaces large values in a loop frees the earlier ones
# itself. It frees only as much as it has allocated meanwhile: deleting alone stays quick.
cdef void _keep_pace(Reclaim *reclaim) noexcept nogil:
    global _queuing, _queuing_bytes
    cdef Store *store = reclaim.store
    cdef int64_t budget
    if _queuing != reclaim or (reclaim.condemned == NULL and store.values.condemned == NULL):
        _queuing, _queuing_bytes = reclaim, store.heap.used_bytes
    while store.heap.used_bytes > _queuing_bytes + GROWTH_BYTES_MAX:
        budget = FREED_TOGETHER
        if not (values_free_some(&store.values, UNMAPPED_BYTES) or _free_condemned(reclaim, &budget)):
            _queuing_bytes = store.heap.used_bytes
        checkpoint_quietly(FREED_TOGETHER * LOOKUP_WORK)


cdef void reclaim_entry(Reclaim *reclaim, Entry *entry) noexcept nogil:
    if entry_encoding(entry) == ENCODING_OBJECT:
        _keep_pace(reclaim)
        reclaim_object(reclaim, <Object *> entry_object(entry))
    elif entry_encoding(entry) == ENCODING_LARGE:
        if entry_value(entry).mapped:
            _keep_pace(reclaim)
        value_leave(&reclaim.store.values, entry_value(entry))
    elif not is_ready(entry):
        if is_cold(entry):
            tier_release(reclaim.tier_space, entry_cold(entry))
        else:
            count_compressed(&reclaim.compressed, entry, -1)
    heap_give(reclaim.store.heap, entry, entry_bytes(entry))


# The garbage collector may call this anywhere, so it must not halt or free other values.
cdef void reclaim_object(Reclaim *reclaim, Object *value) noexcept nogil:
    cdef int64_t budget = FREED_AT_ONCE * 2
    if value.reading == 0 and object_count(value) <= FREED_AT_ONCE and not object_free_some(reclaim.store, value, &budget):
        return
    value.next_condemned = reclaim.condemned
    reclaim.condemned = value
    reclaim.condemned_bytes += value.used_bytes


cdef uint32_t _waiting(const Reclaim *reclaim) noexcept nogil:
    cdef const Database *database = reclaim.cleared
    cdef uint32_t count = 0
    while database != NULL and count <= WAITING_MAX:
        count += database.pins == 0
        database = database.next_cleared
    return count


# A client that fills and flushes in a loop could queue databases faster than they are freed, and even an empty one takes half a
# megabyte. So a small database is freed at once, and if many are waiting, the flush itself works on freeing the newest.
cdef void reclaim_database(Reclaim *reclaim, Database *database) noexcept nogil:
    cdef int64_t budget = FREED_BY_CLEARING
    cdef uint32_t slot = 0
    database.number = -1
    database.next_cleared = reclaim.cleared
    reclaim.cleared = database
    while database.pins > 0 and slot < SLOT_COUNT:
        if slot % GROUP_SLOTS == 0 and database.group_count[slot // GROUP_SLOTS] == 0:
            slot += GROUP_SLOTS
        else:
            database.pinned_bytes += database.table[slot].used_bytes
            slot += 1
    if database.pins == 0 and (database.count <= FREED_AT_ONCE or _waiting(reclaim) > WAITING_MAX):
        _free_cleared(reclaim, &budget)


cdef uint64_t reclaim_pinned_bytes(const Reclaim *reclaim) noexcept nogil:
    cdef const Database *database = reclaim.cleared
    cdef uint64_t total = 0
    while database != NULL:
        if database.pins > 0:
            total += database.pinned_bytes
        database = database.next_cleared
    return total


cdef bint reclaim_waits(const Reclaim *reclaim) noexcept nogil:
    cdef const Database *database = reclaim.cleared
    while database != NULL and database.pins > 0:
        database = database.next_cleared
    return database != NULL


cdef bint _free_names(Store *store, Members **names, int64_t *budget) noexcept nogil:
    if names[0] != NULL and not object_free_some(store, &names[0].head, budget):
        names[0] = NULL
    return names[0] != NULL


cdef bint _free_parts(Store *store, Database *database, int64_t *budget) noexcept nogil:
    cdef Part *part = &database.plain
    while part != NULL:
        if (
            _free_names(store, &part.hashes_with_expiry, budget)
            or _free_names(store, &part.idempotent, budget)
            or _free_names(store, &part.tag_metadata, budget)
            or _free_names(store, &part.neighbours, budget)
        ):
            return True
        part = part.next
    return False


# Frees about budget_entries of the first cleared database that no snapshot reads.
cdef bint _free_cleared(Reclaim *reclaim, int64_t *budget_entries) noexcept nogil:
    cdef Database **link = &reclaim.cleared
    cdef Database *database
    cdef Table *table
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t found, index, following
    while link[0] != NULL and link[0].pins > 0:
        link = &link[0].next_cleared
    database = link[0]
    if database == NULL:
        return False
    while budget_entries[0] > 0 and database.free_slot < SLOT_COUNT:
        table = &database.table[database.free_slot]
        budget_entries[0] -= 1
        # Ask the group first: even reading a table that was never used is a page fault.
        if database.free_slot % GROUP_SLOTS == 0 and database.group_count[database.free_slot // GROUP_SLOTS] == 0:
            database.free_slot += GROUP_SLOTS
            continue
        if table.root.count == 0 and table.root.bucket_count == 0:
            database.free_slot += 1
            continue
        found = table_gather(table, database.free_position, words, GATHER_MAX, &following)
        found = min(found, <uint32_t> GATHER_MAX)
        reclaim.freed_objects += found
        for index in range(found):  # the cache misses of one bucket overlap
            __builtin_prefetch(word_entry(words[index]))
            __builtin_prefetch(block_arena(word_entry(words[index])))
        for index in range(found):
            reclaim_entry(reclaim, word_entry(words[index]))
        budget_entries[0] -= found
        table_leave(reclaim.store, table, database.free_position, following)
        database.free_position = following
        if following == 0:
            table_dismantle(reclaim.store, table)
            database.free_slot += 1
    if database.free_slot < SLOT_COUNT or _free_parts(reclaim.store, database, budget_entries):
        return True
    link[0] = database.next_cleared
    database_free(database)
    # The remaining databases may be pinned by snapshots, and then cannot be freed yet.
    return link[0] != NULL and link[0].pins == 0


# Frees about budget_elements of the deleted large collections, skipping those that a snapshot still reads. 0: nothing more
# can be freed now.
cdef bint _free_condemned(Reclaim *reclaim, int64_t *budget_elements) noexcept nogil:
    cdef Object **link = &reclaim.condemned
    cdef Object *value
    cdef Object *following
    cdef bint freed = False
    while link[0] != NULL and budget_elements[0] > 0:
        value = link[0]
        if value.reading != 0:
            budget_elements[0] -= 1
            link = &value.next_condemned
            continue
        freed = True
        following = value.next_condemned
        reclaim.condemned_bytes -= value.used_bytes
        if object_free_some(reclaim.store, value, budget_elements):
            reclaim.condemned_bytes += value.used_bytes
            return True
        link[0] = following
        reclaim.freed_objects += 1
    # If pinned collections use up the whole budget, the collections after them in the list have to wait too.
    return freed and link[0] != NULL


cdef bint reclaim_some(Reclaim *reclaim, int64_t budget_elements) noexcept nogil:
    global _queuing
    cdef int64_t left = budget_elements
    cdef Object *newest
    cdef bint more = _free_condemned(reclaim, &left)
    _queuing = NULL
    newest = reclaim.condemned
    # Call this even if the budget is spent: it reports whether work remains. It may also add collections to `condemned`.
    more = _free_cleared(reclaim, &left) or more or reclaim.condemned != newest
    return values_free_some(&reclaim.store.values, UNMAPPED_BYTES) or more


cdef void reclaim_all(Reclaim *reclaim) noexcept nogil:
    cdef int64_t budget
    while reclaim.cleared != NULL or reclaim.condemned != NULL:
        if reclaim.cleared != NULL:
            reclaim.cleared.pins = 0
        if reclaim.condemned != NULL:
            reclaim.condemned.reading = 0
        budget = ALL_AT_ONCE
        _free_cleared(reclaim, &budget)
        _free_condemned(reclaim, &budget)
