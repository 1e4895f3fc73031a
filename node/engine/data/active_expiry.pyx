"""The active expiry cycle: deletes expired keys that no command touches.

`Entries.find` deletes an expired key when a command meets it (lazy expiry). This cycle finds the others. Every segment,
every table and every group of 64 tables keeps a lower bound on its expiry times, so the cycle skips what is not due.
With nothing due, it costs 256 comparisons per database. It never reads an entry without a TTL: a bit in the table marks those with one.

A step ends between two segments, and the next one continues there. So a slot with a million due keys neither stops the node, nor
keeps the other slots and databases waiting for more than one round.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from node.engine.data.entries cimport GONE_EXPIRED
from node.engine.data.keyspace cimport Key, Keyspace
from node.engine.memory.entry cimport ENTRY_TAGGED, Entry, entry_expiry_ms, entry_key
from node.engine.memory.hashing cimport SLOT_COUNT
from node.engine.memory.table cimport (
    BUCKET_WAYS,
    DIRECTORY,
    Segment,
    Table,
    __builtin_prefetch,
    segment_shrink,
    segment_take_out,
    table_segment_at,
    table_shrink,
    word_entry,
    word_has_expiry,
)
from node.engine.structures.database cimport (
    GROUP_SLOTS, Database, database_count_expiries, database_count_key, database_forget_fields, database_has_parts,
)
from node.engine.structures.reclaim cimport reclaim_entry


# Deletes the expired entries of one segment, and returns how many entries it checked.
cdef int64_t _expire_segment(Keyspace keyspace, Database *database, uint32_t slot, uint32_t position) except -1:
    cdef Table *table = &database.table[slot]
    cdef uint32_t following, index
    cdef Segment *segment = table_segment_at(table, position, &following)
    cdef int64_t bound = 0, when, seen = 0
    cdef uint64_t *word
    cdef Entry *entry
    cdef Key key
    cdef int way
    cdef bint single = segment.bucket_count == 0
    for index in range(1 if single else segment.bucket_count):
        if not single and index + 1 < segment.bucket_count:
            for way in range(BUCKET_WAYS):
                if word_has_expiry(segment.line[index + 1].word[way]):
                    __builtin_prefetch(word_entry(segment.line[index + 1].word[way]))
        for way in range(1 if single else BUCKET_WAYS):
            word = <uint64_t *> &segment.line if single else &segment.line[index].word[way]
            if not word_has_expiry(word[0]):  # a free word is 0
                continue
            entry = word_entry(word[0])
            when = entry_expiry_ms(entry)
            seen += 1
            if when >= keyspace.now_ms:
                if bound == 0 or when < bound:
                    bound = when
                continue
            keyspace.announce_gone(database, entry, GONE_EXPIRED)
            keyspace.before_change(database, slot, entry)
            database_count_expiries(database, slot, -1)
            database.count -= 1
            database.group_count[slot // GROUP_SLOTS] -= 1
            database_forget_fields(&keyspace.store, database, entry)
            if database_has_parts(database):
                database_count_key(&keyspace.store, database, slot, entry, NULL)
            if entry.flags & ENTRY_TAGGED:
                keyspace.remove_tag_meta(database, entry)
            if keyspace.namespaces is not None:
                key = keyspace.locate(entry_key(entry))
                keyspace.namespaces.replaced(database.number, &key, entry, NULL, GONE_EXPIRED)
            table.used_bytes -= keyspace.entry_held_bytes(entry)
            segment_take_out(table, segment, word)
            reclaim_entry(&keyspace.reclaim, entry)
            keyspace.expired += 1
    segment.next_expiry_ms = bound
    segment_shrink(&keyspace.store, table, segment)
    return seen + 1


cdef inline bint _is_due(Keyspace keyspace, int64_t bound_ms) noexcept:
    return bound_ms != 0 and bound_ms < keyspace.now_ms


cdef inline int64_t _earlier(int64_t left_ms, int64_t right_ms) noexcept:
    return right_ms if left_ms == 0 or 0 != right_ms < left_ms else left_ms


# Continues in the cursor's slot. 0: the budget ran out before its end.
cdef bint _expire_slot(Keyspace keyspace, Database *database, int64_t *budget_entries) except -1:
    cdef uint32_t slot = keyspace.expire_slot, position = 0, following
    cdef Table *table = &database.table[slot]
    cdef int64_t bound_ms = 0
    while True:
        if _is_due(keyspace, table_segment_at(table, keyspace.expire_position, &following).next_expiry_ms):
            if budget_entries[0] <= 0:
                table_shrink(&keyspace.store, table)
                return False
            budget_entries[0] -= _expire_segment(keyspace, database, slot, keyspace.expire_position)
        keyspace.expire_position = following
        if following == 0:
            break
    while table.root.bucket_count == DIRECTORY:
        bound_ms = _earlier(bound_ms, table_segment_at(table, position, &position).next_expiry_ms)
        if position == 0:
            table.root.next_expiry_ms = bound_ms
            table_shrink(&keyspace.store, table)
            break
    return True


# Continues from the cursor's slot. 0: the budget ran out before the end of the database.
cdef bint _expire_database(Keyspace keyspace, Database *database, int64_t *budget_entries) except -1:
    cdef uint32_t group, end, slot
    cdef int64_t bound_ms
    while keyspace.expire_slot < SLOT_COUNT:
        group = keyspace.expire_slot // GROUP_SLOTS
        end = (group + 1) * GROUP_SLOTS
        if _is_due(keyspace, database.group_expiry_ms[group]):
            for keyspace.expire_slot in range(keyspace.expire_slot, end):
                if _is_due(keyspace, database.table[keyspace.expire_slot].root.next_expiry_ms):
                    if not _expire_slot(keyspace, database, budget_entries):
                        return False
                keyspace.expire_position = 0
            bound_ms = 0
            for slot in range(end - GROUP_SLOTS, end):
                bound_ms = _earlier(bound_ms, database.table[slot].root.next_expiry_ms)
            database.group_expiry_ms[group] = bound_ms
        keyspace.expire_slot, keyspace.expire_position = end, 0
    return True


def expire_keys(Keyspace keyspace not None, int64_t budget_entries):
    """Checks about budget_entries entries and deletes the expired ones. Returns True if the budget ran out."""
    cdef bint is_midway = keyspace.expire_slot != 0 or keyspace.expire_position != 0
    cdef Database *database
    cdef int _left
    if keyspace.replica_mode or keyspace.keeps_expired:
        return False
    for _left in range(keyspace.shown_count + is_midway):  # keys of slots being imported are expired by the sending shard
        database = keyspace.databases[keyspace.expire_database]
        if database != NULL and database.expiry_count > 0 and not _expire_database(keyspace, database, &budget_entries):
            return True
        keyspace.expire_database = (keyspace.expire_database + 1) % keyspace.shown_count
        keyspace.expire_slot = keyspace.expire_position = 0
    return False
