"""One numbered database: 16,384 slot tables in 710 KiB of address space, of which only touched pages cost memory.

Counters answer common questions without a walk. They hold the number of entries in total, per slot (in the slot's table) and per
group of 64 slots, the same three for the entries with an expiry, and a lower bound on the expiry times in each group.
This module does not read values. It does keep a separate table of the names of large hashes with expiring fields. Each name's
expiry is the earliest time at which one of those fields can expire (data/field_expiry.pyx).

Parts. Whole databases lie within a node's database, each in one slot (whole_databases.pyx). Each is a *part* with its own
counts and tables of names, and all other keys are the *plain* part. So a part can be counted and flushed without a walk
(data/flushing.pyx). A slot may hold plain keys too, about one in 16,384. A whole database lists these *neighbours*.

    slot 3  | a  b                     |
    slot 9  | {db1}:x  {db1}:y  ...  c |      part 1: its count, and the neighbour c

Parts follow from the names alone. They do not depend on the layout, which a replica or a loading node may not know yet.
"""

from libc.stdio cimport snprintf
from libc.stdlib cimport calloc, free
from libc.string cimport memset
from posix.mman cimport MAP_ANONYMOUS, MAP_FAILED, MAP_PRIVATE, PROT_READ, PROT_WRITE, mmap, munmap

from node.engine.structures.whole_databases cimport NO_DATABASE, WHOLE_DATABASES_MAX, named_database
from node.engine.memory.entry cimport (
    ENCODING_NONE,
    ENCODING_OBJECT,
    ENTRY_HAS_EXPIRY,
    TYPE_HASH,
    TYPE_SET,
    TYPE_STREAM,
    entry_encoding,
    entry_key,
    entry_type,
)
from node.engine.memory.hashing cimport slot_of_span
from node.engine.structures.members cimport members_count, members_new, members_put, members_remove
from node.engine.memory.span cimport span_of
from node.engine.memory.table cimport GATHER_MAX, table_gather, word_entry

cdef extern from *:
    const bint GRAPEVINE_PLAIN_MALLOC  # set in the sanitizer build, which detects overruns of malloc'ed blocks


# Uses mmap, because calloc zeroes recycled memory and would thereby touch every page.
cdef Database *database_new(int number) noexcept nogil:
    cdef Database *database
    cdef void *mapped
    if GRAPEVINE_PLAIN_MALLOC:
        database = <Database *> calloc(1, sizeof(Database))
    else:
        mapped = mmap(NULL, sizeof(Database), PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
        database = NULL if mapped == MAP_FAILED else <Database *> mapped
    if database != NULL:
        database.number = number
        database.plain.whole = NO_DATABASE
    return database


cdef void database_free(Database *database) noexcept nogil:
    cdef Part *part
    while database.plain.next != NULL:
        part = database.plain.next
        database.plain.next = part.next
        free(part)

    if GRAPEVINE_PLAIN_MALLOC:
        free(database)
    else:
        munmap(database, sizeof(Database))


# --- parts ---------------------------------------------------------------------------------------------------

cdef inline int _whole_of(Span name) noexcept nogil:
    cdef int whole = named_database(name)
    return whole if whole < WHOLE_DATABASES_MAX else NO_DATABASE


cdef uint32_t _home_of(int whole) noexcept nogil:
    cdef char tag[16]
    return slot_of_span(span_of(tag, snprintf(tag, sizeof(tag), "db%d", whole)))


cdef inline Part *_in_slot(Database *database, uint32_t slot, int whole) noexcept nogil:
    cdef Part *part = database.slot_parts[slot]
    while part != NULL and part.whole != whole:
        part = part.next_in_slot
    return part


cdef Part *database_named_part(Database *database, Span name) noexcept nogil:
    cdef int whole = _whole_of(name)
    cdef Part *part = NULL if whole == NO_DATABASE else _in_slot(database, slot_of_span(name), whole)
    return &database.plain if part == NULL else part


cdef Part *database_whole_part(Database *database, int whole) noexcept nogil:
    return NULL if database == NULL else _in_slot(database, _home_of(whole), whole)


cdef Part *database_open_part(Store *store, Database *database, Span name) except NULL:
    cdef Part *part = database_part(database, name)
    if part != &database.plain or _whole_of(name) == NO_DATABASE:
        return part

    part = <Part *> calloc(1, sizeof(Part))
    if part == NULL:
        raise MemoryError("no memory for a whole database")
    part.whole = _whole_of(name)
    part.slot = slot_of_span(name)

    database_add_part(database, part)
    _list_neighbours(store, database, part)
    return part


cdef void database_add_part(Database *database, Part *part) noexcept nogil:
    cdef Part *before = &database.plain
    while before.next != NULL and before.next.whole < part.whole:
        before = before.next
    part.next = before.next
    before.next = part

    part.next_in_slot = database.slot_parts[part.slot]
    database.slot_parts[part.slot] = part


# Takes the parts of a slot out of the database, and returns the first. They stay linked by `next_in_slot`.
cdef Part *_take_parts(Database *database, uint32_t slot) noexcept nogil:
    cdef Part *first = database.slot_parts[slot]
    cdef Part *before = &database.plain
    if first == NULL:
        return NULL

    database.slot_parts[slot] = NULL
    while before.next != NULL:
        if before.next.slot == slot:
            before.next = before.next.next
        else:
            before = before.next
    return first


cdef void _add_parts(Database *database, Part *part) noexcept nogil:
    cdef Part *following
    while part != NULL:
        following = part.next_in_slot
        database_add_part(database, part)
        part = following


cdef void database_put_table(Database *database, uint32_t slot, const Table *table, int64_t expiry_count) noexcept nogil:
    cdef uint32_t group = slot // GROUP_SLOTS
    cdef int64_t due_ms = table.root.next_expiry_ms
    database.table[slot] = table[0]
    database.count += table.root.count
    database.group_count[group] += table.root.count

    database_count_expiries(database, slot, expiry_count)
    if due_ms != 0 and (database.group_expiry_ms[group] == 0 or due_ms < database.group_expiry_ms[group]):
        database.group_expiry_ms[group] = due_ms


cdef void database_forget_table(Database *database, uint32_t slot) noexcept nogil:
    database.count -= database.table[slot].root.count
    database.group_count[slot // GROUP_SLOTS] -= database.table[slot].root.count
    database_count_expiries(database, slot, -<int64_t> database.slot_expiry_count[slot])
    memset(&database.table[slot], 0, sizeof(Table))


cdef void database_move_slot(Database *source, Database *target, uint32_t slot) noexcept nogil:
    database_put_table(target, slot, &source.table[slot], source.slot_expiry_count[slot])
    database_forget_table(source, slot)

    cdef Part *moved = _take_parts(source, slot)
    _add_parts(source, _take_parts(target, slot))  # these are empty, and suit any empty slot
    _add_parts(target, moved)


cdef int64_t database_plain_count(const Database *database, uint32_t slot) noexcept nogil:
    cdef int64_t count = database.table[slot].root.count
    cdef const Part *part = database.slot_parts[slot]
    while part != NULL:
        count -= part.count
        part = part.next_in_slot
    return count


cdef inline int64_t _listed_count(const Part *part) noexcept nogil:
    return 0 if part.neighbours == NULL else members_count(part.neighbours)


# A name that finds no room is left out, and the part is then crowded until that key is deleted.
cdef void _add_neighbour(Store *store, Part *part, Span name) noexcept nogil:
    cdef uint64_t used_bytes_max = store.heap.used_bytes_max
    store.heap.used_bytes_max = 0  # the guard of the running write is meant for its value
    if part.neighbours == NULL:
        part.neighbours = members_new(store, TYPE_SET, sizeof(Members))
    if part.neighbours != NULL and _listed_count(part) < NEIGHBOURS_MAX:
        members_put(store, part.neighbours, name, ENCODING_NONE, span_of(NULL, 0), 0, -1)
    store.heap.used_bytes_max = used_bytes_max


cdef void _list_neighbours(Store *store, Database *database, Part *part) noexcept nogil:
    cdef uint64_t words[GATHER_MAX]
    cdef uint32_t position = 0, count, index
    cdef int64_t plain_count = database_plain_count(database, part.slot)
    cdef Span name

    while plain_count > 0 and database.table[part.slot].root.count <= NEIGHBOURS_MAX:  # a longer walk would hold the thread
        count = table_gather(&database.table[part.slot], position, words, GATHER_MAX, &position)
        for index in range(min(count, <uint32_t> GATHER_MAX)):
            name = entry_key(word_entry(words[index]))
            if _whole_of(name) == NO_DATABASE:
                _add_neighbour(store, part, name)
        if position == 0:
            break
    part.is_crowded = _listed_count(part) != plain_count


cdef inline int _has_expiry(const Entry *entry) noexcept nogil:
    return entry != NULL and entry.flags & ENTRY_HAS_EXPIRY != 0


cdef void database_count_key(Store *store, Database *database, uint32_t slot, Entry *old, Entry *fresh) noexcept nogil:
    cdef Part *part = database.slot_parts[slot]
    if part == NULL:
        return

    cdef Span name = entry_key(fresh if old == NULL else old)
    cdef int whole = _whole_of(name)
    if whole != NO_DATABASE:
        part = _in_slot(database, slot, whole)
        part.count += (fresh != NULL) - (old != NULL)
        part.expiry_count += _has_expiry(fresh) - _has_expiry(old)
        return

    cdef int64_t plain_count = database_plain_count(database, slot) - (fresh == NULL)
    while part != NULL:
        if old == NULL:
            _add_neighbour(store, part, name)
        elif fresh == NULL and part.neighbours != NULL:
            members_remove(store, part.neighbours, name)
        part.is_crowded = _listed_count(part) != plain_count
        part = part.next_in_slot


# --- tables of names -----------------------------------------------------------------------------------------

cdef int database_note_fields(Store *store, Database *database, Span name, int64_t when_ms) except -1:
    cdef Part *part = database_part(database, name)
    if part.hashes_with_expiry == NULL:
        if when_ms == 0:
            return 0
        part.hashes_with_expiry = members_new(store, TYPE_SET, sizeof(Members))
        if part.hashes_with_expiry == NULL:
            raise MemoryError("no memory for the names of hashes with fields that expire")
    if when_ms == 0:
        members_remove(store, part.hashes_with_expiry, name)
    elif members_put(store, part.hashes_with_expiry, name, ENCODING_NONE, span_of(NULL, 0), 0, when_ms) == NULL:
        raise MemoryError(f"no memory for a name of {name.len_bytes} bytes")
    return 0


cdef int database_note_stream(Store *store, Database *database, Span name, int64_t when_ms) except -1:
    cdef Part *part = database_part(database, name)
    if part.idempotent == NULL:
        part.idempotent = members_new(store, TYPE_SET, sizeof(Members))
        if part.idempotent == NULL:
            raise MemoryError("no memory for the names of streams with idempotency data")
    if members_put(store, part.idempotent, name, ENCODING_NONE, span_of(NULL, 0), 0, when_ms) == NULL:
        raise MemoryError(f"no memory for a name of {name.len_bytes} bytes")
    return 0


cdef void database_forget_fields(Store *store, Database *database, Entry *entry) noexcept nogil:
    if entry_encoding(entry) != ENCODING_OBJECT:
        return

    cdef Part *part = database_part(database, entry_key(entry))
    if part.hashes_with_expiry != NULL and entry_type(entry) == TYPE_HASH:
        members_remove(store, part.hashes_with_expiry, entry_key(entry))
    if part.idempotent != NULL and entry_type(entry) == TYPE_STREAM:
        members_remove(store, part.idempotent, entry_key(entry))
