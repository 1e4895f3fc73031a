"""The members of a large hash, set or sorted set.

Members use the same table (table.pyx) and the same entries (entry.pyx) as keys, so that a field can expire like a key.
The types differ in what an entry holds besides the member's name:

    set          nothing                              8 + 16 = 24 bytes, and the table's 12, for 16-byte members
    sorted set   the eight bytes of its score         8 + 8 + 16 = 32
    hash         the value; its length stands where a key keeps its recency      8 + 16 + 16 = 40

A sorted set's index points to these entries (ordered.pyx). An entry keeps its address until its member is overwritten or
removed, or compaction moves it.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from node.engine.memory.alloc cimport SMALL_BYTES_MAX, block_arena, heap_block_bytes, heap_give, heap_take
from node.engine.memory.checkpoints cimport LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_INT,
    ENTRY_HAS_EXPIRY,
    ENTRY_HEADER_BYTES,
    entry_bytes,
    entry_encoding,
    entry_expiry_ms,
    entry_key,
    entry_mutable_bytes,
    entry_need,
    entry_set_expiry_ms,
    entry_set_int64,
    entry_set_raw_len,
    entry_word_offset,
    entry_write,
    is_inline,
)
from node.engine.memory.hashing cimport hash_span
from node.engine.memory.moves cimport may_move, move_block, must_move, next_stage
from node.engine.structures.object cimport object_move
from node.engine.memory.table cimport (
    GATHER_MAX,
    __builtin_prefetch,
    table_candidate,
    table_compact,
    table_dismantle,
    table_find,
    table_gather,
    table_held_bytes,
    table_insert,
    table_leave,
    table_note_expiry,
    table_prefetch,
    table_random,
    table_reserve,
    table_take_out,
    word_entry,
    word_replace,
)
from node.engine.structures.salt cimport salted

cdef enum:
    LOOKUP_NS = 150
    PREFETCHED_BYTES_MIN = 1 << 20  # a smaller collection stays in the processor's cache, and hashing twice costs more


cdef Members *members_new(Store *store, int type, size_t struct_bytes) noexcept nogil:
    cdef Members *members = <Members *> heap_take(store.heap, struct_bytes)
    if members == NULL:
        return NULL
    memset(members, 0, struct_bytes)
    store.heap.salt_count += 1
    members.salt = store.heap.salt_count
    members.head.type = <uint8_t> type
    members.head.used_bytes = heap_block_bytes(members, struct_bytes)
    return members


# Returns a copy of the store with this collection's hash key.
cdef inline Store _own(Store *store, const Members *members) noexcept nogil:
    cdef Store own = store[0]
    own.hash_key = salted(own.hash_key, members.salt)
    return own


cdef int64_t members_count(const Members *members) noexcept nogil:
    return members.table.root.count


cdef Entry *members_find(Store *store, Members *members, Span name) noexcept nogil:
    cdef Store own = _own(store, members)
    cdef uint64_t *word = table_find(&members.table, hash_span(&own.hash_key, name), name)
    return NULL if word == NULL else word_entry(word[0])


cdef void members_prefetch(Store *store, Members *members, Entry **named, uint32_t count) noexcept nogil:
    cdef Store own = _own(store, members)
    cdef uint64_t hashes[GATHER_MAX]
    cdef uint64_t *word
    cdef uint32_t index
    if members.head.used_bytes < PREFETCHED_BYTES_MIN:
        return

    for index in range(count):
        hashes[index] = hash_span(&own.hash_key, entry_key(named[index]))
        table_prefetch(&members.table, hashes[index])
    for index in range(count):
        word = table_candidate(&members.table, hashes[index])
        if word != NULL:
            __builtin_prefetch(word_entry(word[0]))


cdef inline void _fill(Entry *entry, int encoding, Span value, int64_t number) noexcept nogil:
    if encoding == ENCODING_INT:
        entry_set_int64(entry, number)
    elif is_inline(encoding) and value.len_bytes > 0:
        memcpy(entry_mutable_bytes(entry), value.at, <size_t> value.len_bytes)


cdef Entry *members_put(
    Store *store, Members *members, Span name, int encoding, Span value, int64_t number, int64_t expiry_ms
) noexcept nogil:
    cdef Table *table = &members.table
    cdef Store own = _own(store, members)
    cdef uint64_t hash = hash_span(&own.hash_key, name)
    cdef uint64_t *word = table_find(table, hash, name)
    cdef uint64_t before_bytes = table.used_bytes
    cdef size_t need = entry_need(encoding, expiry_ms != -1, name.len_bytes, value.len_bytes)
    cdef size_t old_need
    cdef Entry *old = NULL
    cdef Entry *fresh
    if word != NULL:
        old = word_entry(word[0])
        members_before(members, old)
        old_need = entry_bytes(old)
        if entry_encoding(old) == encoding and (expiry_ms != -1) == (old.flags & ENTRY_HAS_EXPIRY != 0):
            # The layout is the same. If the block size is too, overwrite the value in place.
            if need == old_need or (
                need <= SMALL_BYTES_MAX and old_need <= SMALL_BYTES_MAX and (need + 7) >> 3 == (old_need + 7) >> 3
            ):
                if is_inline(encoding):
                    entry_set_raw_len(old, value.len_bytes)
                _fill(old, encoding, value, number)
                if expiry_ms != -1:
                    entry_set_expiry_ms(old, expiry_ms)
                    table_note_expiry(table, hash, expiry_ms)
                return old
    fresh = <Entry *> heap_take(store.heap, need)
    if fresh == NULL:
        return NULL
    entry_write(fresh, members.head.type, encoding, name, expiry_ms, value.len_bytes)
    _fill(fresh, encoding, value, number)
    fresh.epoch = members.head.polarity
    if old == NULL:
        if table_insert(&own, table, hash, fresh) == NULL:
            heap_give(store.heap, fresh, need)
            members.head.used_bytes += table.used_bytes - before_bytes
            return NULL
    else:
        word_replace(word, fresh)
        if old.flags & ENTRY_HAS_EXPIRY:
            members.expiry_count -= 1
        table.used_bytes -= heap_block_bytes(old, old_need)
        heap_give(store.heap, old, old_need)
    table.used_bytes += heap_block_bytes(fresh, need)
    if expiry_ms != -1:
        members.expiry_count += 1
        table_note_expiry(table, hash, expiry_ms)
    members.head.used_bytes += table.used_bytes - before_bytes
    return fresh


cdef Entry *members_set_expiry(Store *store, Members *members, Span name, int64_t expiry_ms) noexcept nogil:
    cdef Table *table = &members.table
    cdef Store own = _own(store, members)
    cdef uint64_t hash = hash_span(&own.hash_key, name)
    cdef uint64_t *word = table_find(table, hash, name)
    cdef Entry *entry = word_entry(word[0])
    cdef bint has = entry.flags & ENTRY_HAS_EXPIRY != 0
    cdef size_t need = entry_bytes(entry), offset = entry_word_offset(entry), fresh_need
    cdef Entry *fresh
    members_before(members, entry)
    if has == (expiry_ms != -1):
        if has:
            entry_set_expiry_ms(entry, expiry_ms)
            table_note_expiry(table, hash, expiry_ms)
        return entry
    fresh_need = need - 8 if has else need + 8
    fresh = <Entry *> heap_take(store.heap, fresh_need)
    if fresh == NULL:
        return NULL
    memcpy(fresh, entry, ENTRY_HEADER_BYTES)
    fresh.flags ^= ENTRY_HAS_EXPIRY
    memcpy(<uint8_t *> fresh + entry_word_offset(fresh), <uint8_t *> entry + offset, need - offset)
    word_replace(word, fresh)
    if has:
        members.expiry_count -= 1
    else:
        members.expiry_count += 1
        entry_set_expiry_ms(fresh, expiry_ms)
        table_note_expiry(table, hash, expiry_ms)
    table.used_bytes += heap_block_bytes(fresh, fresh_need) - heap_block_bytes(entry, need)
    members.head.used_bytes += heap_block_bytes(fresh, fresh_need) - heap_block_bytes(entry, need)
    heap_give(store.heap, entry, need)
    return fresh


cdef bint members_remove(Store *store, Members *members, Span name) noexcept nogil:
    cdef Table *table = &members.table
    cdef Store own = _own(store, members)
    cdef uint64_t hash = hash_span(&own.hash_key, name)
    cdef uint64_t *word = table_find(table, hash, name)
    cdef uint64_t before_bytes = table.used_bytes
    cdef Entry *entry
    cdef size_t need
    if word == NULL:
        return False
    entry = word_entry(word[0])
    members_before(members, entry)
    need = entry_bytes(entry)
    if entry.flags & ENTRY_HAS_EXPIRY:
        members.expiry_count -= 1
    table.used_bytes -= heap_block_bytes(entry, need)
    table_take_out(&own, table, hash, word)
    heap_give(store.heap, entry, need)
    members.head.used_bytes += table.used_bytes - before_bytes
    return True


cdef uint32_t members_walk(Members *members, uint64_t *cursor, Entry **into) noexcept nogil:
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t following = 0
    cdef uint32_t found, index
    if members.table.root.count == 0 or cursor[0] > 0xFFFFFFFFULL:
        cursor[0] = 0
        return 0
    found = table_gather(&members.table, <uint32_t> cursor[0], words, GATHER_MAX, &following)
    found = min(found, <uint32_t> GATHER_MAX)  # it is extremely unlikely that more members fall into one 65,536th of the hash range
    for index in range(found):
        into[index] = word_entry(words[index])
        __builtin_prefetch(into[index])  # so that the cache misses overlap
    cursor[0] = following
    return found


cdef Entry *members_random(Members *members, uint64_t random) noexcept nogil:
    return word_entry(table_random(&members.table, random))


cdef bint members_empty_some(Store *store, Members *members, int64_t *budget) noexcept nogil:
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t found, index, following
    cdef uint64_t before_bytes = members.table.used_bytes
    cdef Entry *entry
    if members.table.root.count > 0:
        while True:
            if budget[0] <= 0:
                return True
            found = table_gather(&members.table, members.free_position, words, GATHER_MAX, &following)
            found = min(found, <uint32_t> GATHER_MAX)
            for index in range(found):  # prefetch each entry and its arena header, so that the cache misses overlap
                entry = word_entry(words[index])
                __builtin_prefetch(entry)
                __builtin_prefetch(block_arena(entry))
            for index in range(found):
                entry = word_entry(words[index])
                members.table.used_bytes -= heap_block_bytes(entry, entry_bytes(entry))
                heap_give(store.heap, entry, entry_bytes(entry))
            table_leave(store, &members.table, members.free_position, following)
            members.head.used_bytes += members.table.used_bytes - before_bytes
            before_bytes = members.table.used_bytes
            budget[0] -= found + 1
            members.free_position = following
            if following == 0:
                break
    table_dismantle(store, &members.table)
    return False


cdef void members_reserve(Store *store, Members *members, int64_t count) noexcept nogil:
    cdef uint64_t before_bytes = members.table.used_bytes
    table_reserve(store, &members.table, <uint32_t> count)
    members.head.used_bytes += members.table.used_bytes - before_bytes


cdef bint members_add_copies(Store *store, Members *members, Entry **entries, uint32_t count) noexcept nogil:
    cdef Table *table = &members.table
    cdef Store own = _own(store, members)
    cdef uint64_t hashes[2 * GATHER_MAX]
    cdef uint64_t before_bytes = table.used_bytes
    cdef uint32_t index, added = 0
    cdef size_t need
    cdef Entry *fresh
    for index in range(count):
        hashes[index] = hash_span(&own.hash_key, entry_key(entries[index]))
        table_prefetch(table, hashes[index])
    for index in range(count):
        need = entry_bytes(entries[index])
        checkpoint_quietly(<int64_t> need)
        fresh = <Entry *> heap_take(store.heap, need)
        if fresh == NULL:
            break
        memcpy(fresh, entries[index], need)
        fresh.epoch = members.head.polarity
        if table_insert(&own, table, hashes[index], fresh) == NULL:
            heap_give(store.heap, fresh, need)
            break
        table.used_bytes += heap_block_bytes(fresh, need)
        if fresh.flags & ENTRY_HAS_EXPIRY:
            members.expiry_count += 1
            table_note_expiry(table, hashes[index], entry_expiry_ms(fresh))
        entries[index] = fresh
        added += 1
    members.head.used_bytes += table.used_bytes - before_bytes
    return added == count


cdef Members *members_copy(Store *store, Members *members) noexcept nogil:
    cdef Members *copied = members_new(store, members.head.type, sizeof(Members))
    cdef Entry *found[2 * GATHER_MAX]
    cdef uint64_t cursor = 0
    cdef uint32_t count
    cdef int64_t budget = 0x7FFFFFFFFFFFFFFF
    if copied == NULL:
        return NULL
    members_reserve(store, copied, members_count(members))
    while True:
        checkpoint_quietly(MEMBERS_BATCH * LOOKUP_WORK)
        count = members_walk(members, &cursor, found)
        while cursor != 0 and count < MEMBERS_BATCH:
            count += members_walk(members, &cursor, found + count)
        if not members_add_copies(store, copied, found, count):
            members_empty_some(store, copied, &budget)
            heap_give(store.heap, copied, sizeof(Members))
            return NULL
        if cursor == 0:
            return copied


cdef uint64_t members_held_bytes(Store *store, Members *members, size_t struct_bytes) noexcept nogil:
    cdef uint64_t held_bytes = heap_block_bytes(members, struct_bytes) + table_held_bytes(&members.table)
    cdef Entry *found[GATHER_MAX]
    cdef uint64_t cursor = 0
    cdef uint32_t count, index
    while True:
        count = members_walk(members, &cursor, found)
        for index in range(count):
            held_bytes += heap_block_bytes(found[index], entry_bytes(found[index]))
        if cursor == 0:
            return held_bytes


cdef bint _move_member(Mover *mover, void *context, uint64_t *word) noexcept:
    word_replace(word, <Entry *> move_block(mover, word_entry(word[0]), entry_bytes(word_entry(word[0]))))
    return False


cdef bint members_compact(Mover *mover, Members **members, Progress *progress) noexcept:
    if progress.stage == 0:
        members[0] = <Members *> object_move(mover, &members[0].head, sizeof(Members))
        next_stage(progress)
    return table_compact(mover, &members[0].table, progress, _move_member, NULL)


cdef Entry *members_move_entry(Store *store, Mover *mover, Members *members, Entry *entry) noexcept nogil:
    cdef Store own
    cdef uint64_t *word
    if not may_move(mover, entry) or not must_move(mover, entry, entry_bytes(entry)):
        mover.stayed_count += 1
        return entry
    own = _own(store, members)
    word = table_find(&members.table, hash_span(&own.hash_key, entry_key(entry)), entry_key(entry))
    mover.budget_ns -= LOOKUP_NS
    entry = <Entry *> move_block(mover, entry, entry_bytes(entry))
    word_replace(word, entry)
    return entry
