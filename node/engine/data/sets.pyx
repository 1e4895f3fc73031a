"""Sets: a run of members inline in the key's entry, in one of two orders, or a table of members.

    intset      | -5 | 7 | 300 | ...       integers only, ascending and of one size (intset.pyx); the entry has ENTRY_SORTED
    listpack    | member | member | ...    a run (run.pyx) in insertion order
    hashtable   Members (members.pyx): one entry per member; 24 bytes for a 16-byte member

The names and the conversion thresholds are Redis's: set-max-intset-entries for integers, set-max-listpack-entries and -value for
other sets, and a table above those.
"""

from libc.string cimport memcpy, memmove

from node.engine.memory.alloc cimport heap_give
from node.engine.memory.buf cimport Buf, buf_append, buf_free, buf_reserve
from node.engine.memory.checkpoints cimport ITEM_WORK, LOOKUP_WORK, checkpoint_quietly
from node.engine.memory.entry cimport (
    ENCODING_NONE,
    ENCODING_OBJECT,
    ENTRY_SORTED,
    TYPE_SET,
    entry_encoding,
    entry_key,
    entry_mutable_bytes,
    entry_object,
    entry_run,
    fits_entry,
)
from node.engine.data.keyspace cimport EXPIRY_KEEP, EXPIRY_NONE, Edit
from node.engine.structures.intset cimport (
    intset_at,
    intset_find,
    intset_merge,
    intset_merged_bytes,
    intset_of,
    intset_write,
    sort_numbers,
)
from node.engine.structures.members cimport (
    members_count,
    members_empty_some,
    members_find,
    members_new,
    members_put,
    members_remove,
    members_reserve,
    members_walk,
)
from node.engine.memory.run cimport (
    RUN_INTEGER,
    Item,
    count_run_work,
    item_bytes,
    item_of,
    item_of_int64,
    item_text,
    item_write,
    run_append,
    run_count,
    run_find,
    run_next,
    run_skip,
)
from node.engine.memory.span cimport int64_to_bytes, span_of, span_to_int64
from node.engine.data.splice cimport splice_run

cdef enum:
    NUMBERS_AT_HAND = 32  # SADD of so many integers needs no allocation

# The offsets of the members between two that are removed.
cdef struct Stretch:
    Py_ssize_t begin
    Py_ssize_t end


# --- reading ----------------------------------------------------------------------------------------------

cdef Members *set_members(Entry *entry) noexcept nogil:
    return <Members *> entry_object(entry) if entry_encoding(entry) == ENCODING_OBJECT else NULL


cdef bint set_intset(Entry *entry, Intset *intset) noexcept nogil:
    if not _is_intset(entry):
        return False
    intset[0] = intset_of(entry_run(entry))
    return True


cdef inline bint _is_intset(const Entry *entry) noexcept nogil:
    return entry_encoding(entry) != ENCODING_OBJECT and entry.flags & ENTRY_SORTED != 0


cdef int64_t set_count(Entry *entry) noexcept nogil:
    cdef Members *members = set_members(entry)
    if members != NULL:
        return members_count(members)
    return intset_of(entry_run(entry)).count if _is_intset(entry) else run_count(entry_run(entry))


# Returns the member's element in a small set; NULL: not there.
cdef const uint8_t *_find_in_run(Entry *entry, Span member) noexcept nogil:
    cdef Item item = item_of(member)
    cdef Py_ssize_t index = 0
    cdef Intset intset
    if not set_intset(entry, &intset):
        return run_find(entry_run(entry), &item, 0, 1, &index)
    if item.kind != RUN_INTEGER or not intset_find(&intset, item.integer, &index):
        return NULL
    return intset.at + index * intset.element_bytes


cdef bint set_has(Keyspace keyspace, Entry *entry, Span member) noexcept:
    cdef Members *members = set_members(entry)
    if members != NULL:
        return members_find(&keyspace.store, members, member) != NULL
    return _find_in_run(entry, member) != NULL


cdef void elements_begin(Entry *entry, Elements *elements) noexcept:
    cdef Span run
    elements_begin_members(set_members(entry), elements)
    if elements.members == NULL:
        run = entry_run(entry)
        elements.at = run.at
        elements.end = run.at + run.len_bytes


cdef void elements_begin_members(Members *members, Elements *elements) noexcept:
    elements.members = members
    elements.cursor = 0
    elements.walked = False
    elements.count = 0
    elements.index = 0


cdef bint elements_next(Elements *elements, Span *member) noexcept:
    cdef Item item
    if elements.members == NULL:
        if elements.at == elements.end:
            return False
        elements.at = run_next(elements.at, elements.end, &item)
        member[0] = item_text(&item, elements.digits)
        return True
    while elements.index == elements.count:
        if elements.walked:
            return False
        elements.count = members_walk(elements.members, &elements.cursor, elements.found)
        elements.index = 0
        elements.walked = elements.cursor == 0
    member[0] = entry_key(elements.found[elements.index])
    elements.index += 1
    return True


# --- the large form -----------------------------------------------------------------------------------------

cdef Members *set_begin(Keyspace keyspace) except NULL:
    cdef Members *members = members_new(&keyspace.store, TYPE_SET, sizeof(Members))
    if members == NULL:
        raise MemoryError("no memory for a set")
    return members


cdef int set_put(Keyspace keyspace, Members *members, Span member) except -1:
    if not fits_entry(member.len_bytes):
        raise OverflowError(f"a member of {member.len_bytes} bytes: 4 GiB is the limit")
    if members_put(&keyspace.store, members, member, ENCODING_NONE, span_of(NULL, 0), 0, -1) == NULL:
        raise MemoryError(f"no memory for a member of {member.len_bytes} bytes")
    return 0


cdef void set_drop(Keyspace keyspace, Members *members) noexcept:
    cdef int64_t budget = 0x7FFFFFFFFFFFFFFF
    members_empty_some(&keyspace.store, members, &budget)
    heap_give(keyspace.store.heap, members, sizeof(Members))


cdef Entry *set_make_large(Keyspace keyspace, int database, Key *key, Entry *entry) except NULL:
    cdef Members *members
    cdef Elements elements
    cdef Span member
    if entry_encoding(entry) == ENCODING_OBJECT:
        return entry
    members = set_begin(keyspace)
    try:
        members_reserve(&keyspace.store, members, set_count(entry))
        elements_begin(entry, &elements)
        while elements_next(&elements, &member):
            checkpoint_quietly(LOOKUP_WORK + member.len_bytes)
            set_put(keyspace, members, member)
    except BaseException:
        set_drop(keyspace, members)
        raise
    return keyspace.put_object(database, key, &members.head, EXPIRY_KEEP)


# --- adding ---------------------------------------------------------------------------------------------------

# Creates an empty set in the encoding that suits `count` members, judging by the first.
cdef Entry *_create(Keyspace keyspace, int database, Key *key, Span first, int count) except NULL:
    cdef Entry *entry
    cdef bint sorted = item_of(first).kind == RUN_INTEGER and count <= keyspace.limits.set_sorted_members
    if not sorted and count > keyspace.limits.set_run_members:
        return keyspace.put_object(database, key, &set_begin(keyspace).head, EXPIRY_NONE)
    entry = keyspace.put_run(database, key, TYPE_SET, span_of(NULL, 0), EXPIRY_NONE)
    if sorted:
        entry.flags |= ENTRY_SORTED
    return entry


cdef Entry *set_add(
    Keyspace keyspace, int database, Key *key, Entry *entry, const Span *members, int count, int64_t *added
) except NULL:
    cdef bint fresh = entry == NULL
    cdef int index = 0
    cdef bint one = False
    added[0] = 0
    if fresh:
        entry = _create(keyspace, database, key, members[0], count)
    elif entry_encoding(entry) != ENCODING_OBJECT and count > (
        keyspace.limits.set_sorted_members if _is_intset(entry) else keyspace.limits.set_run_members
    ):
        entry = set_make_large(keyspace, database, key, entry)
    try:
        if _is_intset(entry):
            entry = _add_numbers(keyspace, database, key, entry, members, count, &index, added)
        while index < count and entry_encoding(entry) != ENCODING_OBJECT:
            checkpoint_quietly(LOOKUP_WORK)
            entry = _add_to_run(keyspace, database, key, entry, members[index], &one)
            if entry_encoding(entry) != ENCODING_OBJECT:  # otherwise the set was converted, and this member is still to be added
                added[0] += one
                index += 1
        if index < count:
            added[0] += _add_to_members(keyspace, database, key, entry, members + index, count - index)
    except BaseException:
        if fresh and added[0] == 0:  # an empty set must never remain in the keyspace
            keyspace.remove(database, key)
        raise
    return entry


cdef int64_t _add_to_members(
    Keyspace keyspace, int database, Key *key, Entry *entry, const Span *wanted, int count
) except -1:
    cdef Members *members = <Members *> entry_object(entry)
    cdef int64_t before = members_count(members)
    cdef int index
    cdef Edit edit
    keyspace.begin_edit(database, key, entry, &edit)
    try:
        for index in range(count):
            checkpoint_quietly(LOOKUP_WORK + wanted[index].len_bytes)
            set_put(keyspace, members, wanted[index])
    finally:
        keyspace.end_edit(&edit)
    return members_count(members) - before


# Adds the leading integers of `members` to an intset in one pass, and sets `taken` to their number. If they do not fit, converts
# the set to its large form without taking any.
cdef Entry *_add_numbers(
    Keyspace keyspace, int database, Key *key, Entry *entry, const Span *members, int count, int *taken, int64_t *added
) except NULL:
    cdef Py_ssize_t old_bytes = entry_run(entry).len_bytes
    cdef Intset intset = intset_of(entry_run(entry))
    cdef int64_t at_hand[NUMBERS_AT_HAND]
    cdef int64_t *numbers = at_hand
    cdef Buf room = Buf(NULL, 0, 0)
    cdef Py_ssize_t new_count = 0, rank
    cdef int index = 0
    if count > NUMBERS_AT_HAND:
        buf_reserve(&room, count * sizeof(int64_t))
        numbers = <int64_t *> room.data

    try:
        while index < count and span_to_int64(members[index], &numbers[new_count]):
            checkpoint_quietly(ITEM_WORK)
            new_count += not intset_find(&intset, numbers[new_count], &rank)
            index += 1
        new_count = sort_numbers(numbers, new_count)

        if new_count > 0:
            if intset.count + new_count > keyspace.limits.set_sorted_members:
                return set_make_large(keyspace, database, key, entry)
            entry = keyspace.resize_run(database, key, entry, intset_merged_bytes(&intset, numbers, new_count))
            intset_merge(entry_mutable_bytes(entry), old_bytes, numbers, new_count)
    finally:
        buf_free(&room)

    taken[0] = index
    added[0] = new_count
    return entry


# Adds a member to a listpack, or a text to an intset. If it does not fit, converts the set to its large form without adding it.
cdef Entry *_add_to_run(Keyspace keyspace, int database, Key *key, Entry *entry, Span member, bint *added) except NULL:
    cdef Item item = item_of(member)
    cdef Py_ssize_t len_bytes = entry_run(entry).len_bytes
    cdef int64_t limit = keyspace.limits.set_run_members
    added[0] = False
    if _find_in_run(entry, member) != NULL:
        return entry

    # An element takes at least one byte, so most sets need not be counted.
    if (len_bytes >= limit and set_count(entry) >= limit) or (
        max(member.len_bytes, _longest_number_bytes(entry)) > keyspace.limits.set_run_value_bytes
    ):
        return set_make_large(keyspace, database, key, entry)

    if _is_intset(entry):
        entry = _make_listpack(keyspace, database, key, entry, &item)
    else:
        entry = splice_run(keyspace, database, key, entry, len_bytes, 0, item_bytes(&item))
        item_write(entry_mutable_bytes(entry) + len_bytes, &item)
    added[0] = True
    return entry


# The longest decimal in an intset is its first or its last. 0 for a listpack, whose members are known to fit.
cdef Py_ssize_t _longest_number_bytes(Entry *entry) noexcept nogil:
    cdef uint8_t digits[24]
    cdef Intset intset
    if not set_intset(entry, &intset) or intset.count == 0:
        return 0
    return max(int64_to_bytes(intset_at(&intset, 0), digits), int64_to_bytes(intset_at(&intset, intset.count - 1), digits))


# Converts an intset to a listpack that ends with `text`. There each integer has its shortest form.
cdef Entry *_make_listpack(Keyspace keyspace, int database, Key *key, Entry *entry, const Item *text) except NULL:
    cdef Intset intset = intset_of(entry_run(entry))
    cdef Buf run = Buf(NULL, 0, 0)
    cdef Py_ssize_t rank
    cdef Item item
    try:
        for rank in range(intset.count):
            checkpoint_quietly(ITEM_WORK)
            item = item_of_int64(intset_at(&intset, rank))
            run_append(&run, &item)
        run_append(&run, text)

        entry = splice_run(keyspace, database, key, entry, 0, entry_run(entry).len_bytes, run.used_bytes)
        memcpy(entry_mutable_bytes(entry), run.data, <size_t> run.used_bytes)
    finally:
        buf_free(&run)

    entry.flags &= <uint8_t> ~ENTRY_SORTED
    return entry


# --- removing -------------------------------------------------------------------------------------------------

cdef Entry *set_remove(Keyspace keyspace, int database, Key *key, Entry *entry, Span member, bint *removed) except? NULL:
    cdef Members *members = set_members(entry)
    cdef Span run
    cdef const uint8_t *at
    cdef Py_ssize_t len_bytes
    cdef Edit edit
    if members != NULL:
        keyspace.begin_edit(database, key, entry, &edit)
        removed[0] = members_remove(&keyspace.store, members, member)
        keyspace.end_edit(&edit)
        if members_count(members) > 0:
            return entry
    else:
        run = entry_run(entry)
        at = _find_in_run(entry, member)
        removed[0] = at != NULL
        if at == NULL:
            return entry
        len_bytes = run_skip(at) - at
        if len_bytes < run.len_bytes:
            return splice_run(keyspace, database, key, entry, at - run.at, len_bytes, 0)
    keyspace.remove(database, key)
    return NULL


# Shortening the run can fail, so it comes first. The bytes that it cuts off are saved until the gaps are closed.
cdef Entry *set_remove_at(Keyspace keyspace, int database, Key *key, Entry *entry, int64_t *offsets, Py_ssize_t count) except NULL:
    cdef Span run = entry_run(entry)
    cdef Buf stretches = Buf(NULL, 0, 0)
    cdef Buf tail = Buf(NULL, 0, 0)
    cdef Py_ssize_t index, kept_bytes
    cdef Stretch stretch
    sort_numbers(offsets, count)

    try:
        kept_bytes = offsets[0]
        for index in range(count):
            checkpoint_quietly(ITEM_WORK)
            stretch.begin = run_skip(run.at + offsets[index]) - run.at
            stretch.end = offsets[index + 1] if index + 1 < count else run.len_bytes
            buf_append(&stretches, &stretch, sizeof(Stretch))
            kept_bytes += stretch.end - stretch.begin

        buf_append(&tail, run.at + kept_bytes, run.len_bytes - kept_bytes)
        entry = splice_run(keyspace, database, key, entry, kept_bytes, tail.used_bytes, 0)
        _close_gaps(entry, tail.data, offsets[0], <const Stretch *> stretches.data, count)
    finally:
        buf_free(&tail)
        buf_free(&stretches)
    return entry


# Lines the stretches up from `offset` on. What lies beyond the end of the run comes from `tail`.
cdef void _close_gaps(Entry *entry, const uint8_t *tail, Py_ssize_t offset, const Stretch *stretches, Py_ssize_t count) noexcept:
    cdef uint8_t *run = entry_mutable_bytes(entry)
    cdef Py_ssize_t len_bytes = entry_run(entry).len_bytes
    cdef Py_ssize_t index, begin, end, inside_bytes
    count_run_work(len_bytes - offset)

    for index in range(count):
        begin, end = stretches[index].begin, stretches[index].end
        if begin < len_bytes:
            inside_bytes = min(end, len_bytes) - begin
            memmove(run + offset, run + begin, <size_t> inside_bytes)
            offset += inside_bytes
            begin += inside_bytes

        if begin < end:
            memcpy(run + offset, tail + (begin - len_bytes), <size_t> (end - begin))
            offset += end - begin


# --- building a result ----------------------------------------------------------------------------------------

cdef Entry *set_store(Keyspace keyspace, int database, Key *key, Members *members) except NULL:
    cdef Elements elements
    cdef Span member
    cdef Item item
    cdef int64_t count = members_count(members)
    cdef bint integers = count <= keyspace.limits.set_sorted_members
    cdef bint small = count <= keyspace.limits.set_run_members
    cdef Buf packed = Buf(NULL, 0, 0)  # numbers, or a run
    if integers or small:
        elements_begin_members(members, &elements)
        while (integers or small) and elements_next(&elements, &member):
            checkpoint_quietly(ITEM_WORK)
            item = item_of(member)
            integers = integers and item.kind == RUN_INTEGER
            small = small and member.len_bytes <= keyspace.limits.set_run_value_bytes
    if not integers and not small:
        return keyspace.put_object(database, key, &members.head, EXPIRY_NONE)

    try:
        elements_begin_members(members, &elements)
        while elements_next(&elements, &member):
            checkpoint_quietly(ITEM_WORK + member.len_bytes)
            item = item_of(member)
            if integers:
                buf_append(&packed, &item.integer, sizeof(int64_t))
            else:
                run_append(&packed, &item)

        if integers:
            return set_store_numbers(keyspace, database, key, <int64_t *> packed.data, count, EXPIRY_NONE)
        return keyspace.put_run(database, key, TYPE_SET, span_of(packed.data, packed.used_bytes), EXPIRY_NONE)
    finally:
        buf_free(&packed)
        set_drop(keyspace, members)


cdef Entry *set_store_numbers(
    Keyspace keyspace, int database, Key *key, int64_t *numbers, Py_ssize_t count, int64_t expire_ms
) except NULL:
    cdef Buf run = Buf(NULL, 0, 0)
    cdef Entry *entry
    try:
        intset_write(&run, numbers, sort_numbers(numbers, count))
        entry = keyspace.put_run(database, key, TYPE_SET, span_of(run.data, run.used_bytes), expire_ms)
    finally:
        buf_free(&run)

    entry.flags |= ENTRY_SORTED
    return entry
